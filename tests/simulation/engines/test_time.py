"""Simulation time stays accurate over long runs and keeps exact ties."""

import random
from fractions import Fraction

import numpy as np
import pytest
from scipy import stats

import spn
from spn.core.errors import AnalysisError
from spn.core.measure import FiringRate
from spn.simulation.engines import instants
from tests.oracles import simulator as oracle
from tests.simulation.engines.test_agreement import pair

ENGINES = pytest.mark.parametrize("engine", ["python", "compiled"])


def test_sums_of_delays_are_exact() -> None:
    rng = random.Random(1)
    instant, exact = instants.ZERO, Fraction(0)
    for _ in range(5000):
        delay = rng.choice([rng.expovariate(1e-9), float(rng.randrange(10**14))])
        instant, exact = instants.add(instant, delay), exact + Fraction(delay)
    assert instant[0] == float(exact) > 2**53
    assert Fraction(instant[0]) + Fraction(instant[1]) == exact


def test_shared_link_with_constant_think_time() -> None:
    """The finite-source queue has throughput 6.1154379/s. False-alarm probability 1e-4."""
    model = spn.parse("""
        link l(capacity = 8 MB/s)
        place a = 8, b
        timed think : a -> b ~ det(1 s) servers inf
        timed send : b -> a ~ exp(mean = 1 MB) over l
        measure steps = throughput(send)
    """)
    steps = spn.simulate(model, seed=1, precision=0.003, confidence=0.9999).measures["steps"]
    assert abs(steps.value - 6.115437911010544) <= steps.half_width <= 0.003 * steps.value


@pytest.mark.slow
def test_parameter_server_with_measured_durations() -> None:
    """An independent simulation gave 10.506 +- 0.03/s. False-alarm probability below 1e-4."""
    params = {"workers": 8, "step": "empirical([170 ms, 180 ms, 200 ms])", "apply": "det(12 ms)"}
    result = spn.simulate(
        spn.load("intro/async_ps.spn", params=params),
        seed=1,
        precision=0.005,
        precise_for=["steps"],
    )
    assert result.converged
    assert result["steps"] == pytest.approx(10.506, rel=0.015)


TIED_WORK = {
    "transfer": "link l(capacity = 7 MB/s)  timed work : job -> done ~ 2.1 MB over l",
    "latency": "link l(capacity = 10 MB/s)  timed work : job -> done ~ 2 MB over l latency 0.1 s",
    "speed": "timed work : job -> done ~ det(2.1 s) speed 7 * #job",
    "resumed": "timed work : job, !paused -> done ~ det(0.2 s) memory resume",
    "frozen": "timed work : job -> done ~ det(0.6 s) speed 3 * (1 - #paused)",
}


def count_firings(model: spn.Model, engine: str, transition: str) -> float:
    compiled, reference = pair(model.net, 1, [FiringRate(transition)])
    trajectory = reference if engine == "python" else compiled
    trajectory.run(10**6, 1e5)
    return trajectory.totals()[0]


@ENGINES
@pytest.mark.parametrize("work", TIED_WORK)
@pytest.mark.parametrize(("priority", "loser"), [(1, "work"), (3, "timeout")])
def test_priority_decides_ties_after_continuous_delays(
    engine: str, work: str, priority: int, loser: str
) -> None:
    """Each job takes exactly as long as its timeout, including a pause that starts at a random
    time.
    """
    model = spn.parse(f"""
        place done = 1, job, armed capacity 9, paused capacity 9
        timed start : done -> job, armed ~ exp(mean = 1000 s) resets work
        timed pause : armed -> paused ~ uniform(0 s, 0.1 s)
        timed proceed : paused -> ~ det(0.1 s)
        timed timeout : job -> done ~ det(0.3 s) priority 2
        {TIED_WORK[work]} priority {priority}
    """)
    assert count_firings(model, engine, loser) == 0


@ENGINES
@pytest.mark.parametrize("distribution", ["uniform(1 s, 2 s)", "exp(mean = 1 s)"])
@pytest.mark.parametrize("multiplicity", ["1000000000000000", "(1000000000000000 + min(#a, 1))"])
def test_token_overflow_is_an_error(
    monkeypatch, engine: str, distribution: str, multiplicity: str
) -> None:
    model = spn.parse(
        f"place a = 1  timed t : -> {multiplicity}*a ~ {distribution}  measure x = P(#a > 0)"
    )
    monkeypatch.setattr("spn.simulation.estimators.recurrent_classes.BUDGET", 100)
    with pytest.raises(AnalysisError, match=r"E0703.*place a"):
        spn.simulate(model, seed=1, engine=engine)


def random_net(rng: random.Random) -> oracle.Net:
    """Return a ring of places with competing shortcuts, shared links and mixed distributions."""
    size = rng.randint(2, 4)
    arcs = [(p, (p + 1) % size) for p in range(size)] + [
        rng.sample(range(size), 2) for _ in range(rng.randint(0, 2))
    ]
    transitions = []
    for i, (source, target) in enumerate(arcs):
        family = rng.choice(
            ["det", "det", "empirical", "uniform", "exp"] if i else ["uniform", "exp"]
        )
        values = sorted(
            rng.sample(
                [0.1, 0.17, 0.2, 0.3, 0.5, 1.0], {"empirical": 3, "uniform": 2}.get(family, 1)
            )
        )
        servers, link = rng.choice([1, 2, 99, 99]), rng.choice([None, None, 0, 0, 1])
        transitions.append(
            oracle.Transition(
                source,
                target,
                family,
                tuple(values),
                servers,
                link,
                rng.random() < 0.3,
                rng.randint(1, 2),
            )
        )
    return oracle.Net(
        tuple(rng.randint(1, 3) for _ in range(size)),
        (rng.choice([1, 2, 8]), 1.5),
        tuple(transitions),
    )


def model_text(net: oracle.Net) -> str:
    lines = [
        "units none",
        *(f"link l{i}(capacity = {capacity})" for i, capacity in enumerate(net.capacities)),
    ]
    for i, t in enumerate(net.transitions):
        arguments = {"exp": "mean = {}", "empirical": "[{}]"}.get(t.family, "{}").format(
            ", ".join(map(str, t.values))
        )
        link = "" if t.link is None else f"over l{t.link}"
        attributes = (
            f"servers {t.servers} priority {t.priority} memory "
            f"{'resume' if t.resume else 'restart'}"
        )
        lines.append(
            f"timed t{i} : p{t.source} -> p{t.target} ~ {t.family}({arguments}) {link} {attributes}"
        )
        lines.append(f"measure x{i} = throughput(t{i})")
    return "\n".join(
        [
            *lines,
            *(
                f"place p{i} = {tokens}  measure n{i} = E(#p{i})"
                for i, tokens in enumerate(net.tokens)
            ),
        ]
    )


def assert_agrees_with_oracle(seed: int, horizon: float) -> None:
    """Compare the means over a horizon. False-alarm probability about 1e-6 per measure."""
    rng = random.Random(seed)
    net = random_net(rng)
    samples = np.array([oracle.simulate(net, horizon, rng) for _ in range(16)])
    result = spn.simulate(
        spn.parse(model_text(net)), seed=seed, horizon=horizon, replications=128, engine="compiled"
    )
    for (name, estimate), column in zip(result.measures.items(), samples.T, strict=True):
        # If the simulators agree they have the same variance, which the larger sample estimates
        # better.
        error = (
            np.nan_to_num(estimate.half_width, posinf=0)
            / stats.t.ppf(0.975, 63)
            * np.sqrt(1 + 128 / 16)
        )
        tolerance = stats.t.isf(5e-7, 63) * error + 1 / horizon
        assert estimate.value == pytest.approx(column.mean(), abs=tolerance), (
            f"{name} in\n{model_text(net)}"
        )


@pytest.mark.parametrize("seed", [1])
@pytest.mark.as_written
def test_random_nets_agree_with_the_oracle(seed: int) -> None:
    assert_agrees_with_oracle(seed, horizon=200.0)


@ENGINES
@pytest.mark.parametrize(
    ("timing", "tokens", "deadline"),
    [
        ("scaled 1 + #k / 10", 1, "12.1 s"),
        ("scaled 1 + 0.13 * #k", 3, "15.29 s"),
        ("scaled 1 / #k", 11, "1 s"),
        ("speed #k", 11, "1 s"),
    ],
)
def test_variable_scale_or_speed_meets_a_deadline(engine, timing, tokens, deadline):
    """Eleven steps end exactly at the deadline, so the priority decides."""
    for priority, late in ((3, 0), (1, 1)):
        model = spn.parse(f"""
            place todo = 11, k = {tokens}, armed = 1, late
            timed step : todo, ?k -> ~ det(1 s) {timing} servers 1 priority {priority}
            timed check : armed, ?todo -> late ~ det({deadline}) priority 2
        """)
        assert count_firings(model, engine, "check") == late


@pytest.mark.parametrize("method", ["deterministic", "simulate"])
@pytest.mark.parametrize(("priority", "time"), [(3, 1), (1, 10)])
def test_frozen_clock_waits_even_without_work(method, priority, time):
    model = spn.parse(f"""
        place on = 1, off, job = 1
        timed sleep : on -> off ~ det(1 s) priority 2
        timed wake : off -> on ~ det(9 s)
        timed work : job -> ~ det(1 s) speed #on priority {priority}
        measure done = E(time until #job == 0)
    """)
    assert spn.solve(model, method)["done"] == time
