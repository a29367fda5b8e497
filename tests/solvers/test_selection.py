"""Automatic method selection, applicability errors and result provenance."""

import json
import math
from dataclasses import replace
from fractions import Fraction

import pytest
from scipy.integrate import quad
from scipy.special import gammainc

import spn
from spn.core.distributions.families import Deterministic, Erlang, Lognormal
from spn.core.errors import AnalysisError, SemanticsError
from spn.core.expr.nodes import tokens
from spn.core.measure import Sojourn
from spn.core.model import Model, Parameter
from spn.core.net.builder import NetBuilder
from spn.core.net.model import Net
from spn.core.provenance import canonical, digest
from spn.core.result import Result
from spn.io.loading import load, parse
from spn.solvers import CTMCSolver, simulation, solve
from spn.solvers.auto.methods import METHODS, load_method
from spn.solvers.auto.options import SIMULATION_OPTIONS
from tests.solvers.nets import E, X, model


def pair(distribution, start=1, **options) -> NetBuilder:
    b = NetBuilder("pair")
    b.place("a", start)
    b.place("b")
    b.place("key", start)
    b.timed("work", ("a", "key"), ("b", "key"), distribution=distribution, **options)
    b.timed("rest", "b", "a", rate=1, servers=1)
    return b


def queue() -> NetBuilder:
    b = NetBuilder("open")
    b.place("Q")
    b.timed("arrive", (), "Q", rate=1.1)
    b.timed("serve", "Q", (), rate=1)
    return b


@pytest.fixture
def simulated(monkeypatch):
    """Replace the simulator by a stub that records its options."""
    requested: list[dict] = []

    def compute(m: Model, *, reason: str = "", **options):
        requested.append({"reason": reason, **options})
        return Result(method="simulate", reason=reason, measures={})

    monkeypatch.setattr(simulation, "compute", compute)
    return requested


def test_markov_chain_is_solved_exactly():
    result = solve(model(pair(Erlang(k=2, rate=2.0)), x=X("work")))
    assert (result.method, result.reason) == (
        "ctmc",
        "all distributions are exponential or phase-type",
    )
    assert result["x"] == pytest.approx(0.5, rel=1e-14)


@pytest.mark.parametrize(
    ("net", "reason"),
    [
        (
            pair(Lognormal(mu=0.0, sigma=1.0), servers=3, start=3),
            "3 clocks of work are active at once",
        ),
        (
            pair(Erlang(k=2, rate=1.0), memory="repeat", servers=2, start=2),
            "2 clocks of work are active at once",
        ),
        (
            pair(Erlang(k=2, rate=1.0), scale=1 + tokens("b")),
            "the work of work is scaled by the marking",
        ),
        (queue(), "the net is unbounded: arrive puts ever more tokens into Q"),
    ],
)
def test_simulation_fallback_reports_its_reason(net, reason, simulated):
    assert (
        solve(model(net, x=X(net.build().transitions[0].name)), seed=7, tolerance=1e-9).method
        == "simulate"
    )
    (requested,) = simulated
    assert reason in requested["reason"] and requested["reason"].endswith(": simulated")
    assert requested["seed"] == 7 and "tolerance" not in requested


def test_too_many_states_are_simulated(simulated):
    b = NetBuilder()
    b.place("p", 500)
    b.place("q")
    b.timed("t", "p", "q", rate=1, servers=1)
    b.timed("u", "q", "p", rate=1, servers=1)
    assert solve(model(b, x=X("t")), max_states=100).method == "simulate"
    assert "larger than the limit of 100 states" in simulated[0]["reason"]


def test_a_trap_is_an_error_for_every_method(simulated):
    b = pair(Erlang(k=2, rate=1.0))
    b.place("v")
    b.immediate("there", "b", "v")
    b.immediate("back", "v", "b")
    with pytest.raises(SemanticsError, match="zero-time loop without exit: there, back"):
        solve(model(b, x=X("work")))
    assert not simulated


@pytest.mark.as_written
def test_all_errors_are_reported_together():
    b = NetBuilder()
    b.link("nic", 100)
    b.place("a", 1)
    b.timed("fixed", "a", "a", distribution=Deterministic(value=Fraction(1)))
    b.timed(
        "odd",
        "a",
        "a",
        distribution=Lognormal(mu=0.0, sigma=1.0),
        memory="repeat",
        scale=tokens("a"),
    )
    b.timed("sent", "a", "a", distribution=Erlang(k=2, rate=1.0), over="nic", latency=0.1)
    m = model(b, x=X("odd"))
    assert [d.code for d in CTMCSolver().check(m)] == ["E0610", "E0610", "E0611", "E0612", "E0614"]
    with pytest.raises(AnalysisError) as caught:
        solve(m, method="ctmc")
    assert caught.value.diagnostics == tuple(CTMCSolver().check(m))


def test_an_unbounded_net_with_phases_is_reported_in_the_terms_of_the_model():
    b = NetBuilder()
    b.place("Q")
    b.timed("arrive", (), "Q", rate=1.1)
    b.timed("serve", "Q", (), distribution=Erlang(k=3, rate=3.0), servers=1)
    with pytest.raises(AnalysisError, match="arrive puts ever more tokens into Q") as caught:
        solve(model(b, x=X("serve")), method="ctmc", max_states=1000)
    assert "phase" not in str(caught.value)


@pytest.mark.parametrize(
    ("method", "options", "text"),
    [
        ("cmtc", {}, "did you mean ctmc"),
        ("ctmc", {"tolerence": 1}, "did you mean tolerance"),
        ("ctmc", {"seed": 1}, "seed is not an option of method ctmc, but of simulate"),
    ],
)
def test_unknown_methods_and_options(method, options, text):
    with pytest.raises(AnalysisError, match=text):
        solve(model(queue(), x=X("serve")), method=method, **options)


def test_non_convergence_falls_back_to_simulation(simulated):
    b = NetBuilder()
    b.place("p", 40)
    b.place("q")
    b.timed("work", "p", "q", rate=0.7, servers="inf")
    b.timed("back", "q", "p", rate=0.3, servers="inf")
    m = model(b, x=X("work"))
    result = solve(m, method="ctmc", tolerance=1e-300)
    assert not result.converged and any("not converged" in str(n) for n in result.notes)
    assert solve(m, tolerance=1e-300).method == "simulate"
    assert "ctmc did not converge" in simulated[0]["reason"]


def test_undefined_ratio_is_nan_and_serialisable():
    b = NetBuilder()
    b.place("a", 1)
    b.place("never")
    b.timed("t", "a", "a", rate=1)
    b.timed("lose", "never", "never", rate=1)
    result = solve(model(b, s=Sojourn("a"), lost=Sojourn("never")))
    assert math.isnan(result["lost"]) and result["s"] == math.inf
    assert json.loads(json.dumps(result.to_dict()))["measures"]["lost"]["value"] == "nan"


def test_an_expression_undefined_in_a_marking_of_probability_0_does_not_matter():
    b = NetBuilder()
    b.place("a", 1)
    b.place("b")
    b.place("c")
    b.timed("once", "a", "b", rate=1)
    b.timed("on", "b", "c", rate=1)
    b.timed("off", "c", "b", rate=1)
    from spn.core.measure import Average

    result = solve(model(b, x=Average(1 / (1 - tokens("a")))))
    assert result["x"] == pytest.approx(1)


def test_units_travel_with_the_value():
    m = model(pair(Erlang(k=2, rate=2.0)), x=X("work"))
    m = replace(m, measures=(replace(m.measures[0], unit="1/min", unit_factor=1 / 60),))
    value = solve(m).measures["x"]
    assert (value.unit, value.unit_factor, value.half_width) == ("1/min", 1 / 60, None)


# --- provenance -----------------------------------------------------------------------------------


def test_result_records_provenance():
    m = replace(
        model(pair(Erlang(k=2, rate=2.0)), x=X("work")),
        parameters=(Parameter(name="n", kind="count", value=Fraction(3)),),
    )
    p = solve(m, tolerance=1e-9).provenance
    assert p is not None and p.model == "pair" and p.parameters == {"n": 3.0} and p.seed is None
    assert p.options["tolerance"] == 1e-9 and set(p.versions) >= {
        "python",
        "numpy",
        "scipy",
    }
    assert p.digest == digest(m) and len(p.digest) == 64


def test_digest_is_semantic_and_stable():
    m = model(pair(Erlang(k=2, rate=2.0)), x=X("work"))
    documented = replace(
        m,
        doc="words",
        net=replace(m.net, places=tuple(replace(p, doc="more") for p in m.net.places)),
    )
    assert digest(documented) == digest(m)
    assert digest(model(pair(Erlang(k=2, rate=2.5)), x=X("work"))) != digest(m)
    assert digest(model(pair(Erlang(k=2, rate=2.0)), x=E("a"))) != digest(m)


def test_canonical_text_distinguishes_values():
    values = [
        1,
        1.0,
        "1",
        True,
        None,
        Fraction(1, 2),
        (1,),
        ((1,),),
        {"a": 1},
        Net(name="x"),
        float("nan"),
    ]
    assert len({canonical(v) for v in values}) == len(values)
    assert canonical({"a": 1, "b": 2}) == canonical({"b": 2, "a": 1})


def test_the_table_of_options_is_that_of_the_simulator():
    import inspect

    simulate = pytest.importorskip("spn.simulation").simulate
    if simulate is None:
        pytest.skip("no simulator")
    assert set(inspect.signature(simulate).parameters) - {"model"} == SIMULATION_OPTIONS


def test_the_command_line_knows_the_methods():

    assert [load_method(name).name for name in METHODS] == list(METHODS)


def test_rounds_with_a_shared_last_link_are_exact():
    """Throughputs and times alone: no simulation. The values are those of
    tests/solvers/fork_join/test_contention.py.
    """
    sync = load("models/intro/sync_ps.spn", workers=2)
    steps = replace(
        sync, measures=tuple(m for m in sync.measures if m.name in ("steps", "training", "uplink"))
    )
    result = solve(steps)
    assert (result.method, result.converged) == ("fork-join", True)
    assert result["steps"] == pytest.approx(3.913518, rel=1e-6)
    assert result.residual is not None and result.residual < 1e-9


def test_exactly_solvable_measures_are_not_simulated():
    """Of the synchronous parameter server only how tokens divide between the last link and the
    barrier is drawn; 99.99 % interval.
    """
    result = solve(
        load("models/intro/sync_ps.spn"),
        seed=3,
        precise_for=["steps", "waiting"],
        confidence=0.9999,
        precision=0.05,
    )
    exact = [n for n in result.measures if n != "waiting"]
    assert [n for n, v in result.measures.items() if v.half_width is not None] == ["waiting"]
    assert result.details["exactly"] == dict.fromkeys(exact, "fork-join")
    assert result.measures["steps"].note == "exact"
    assert result.reason.startswith(
        f"{', '.join(exact)} exactly by fork-join; waiting simulated: 4 clocks"
    )


LATE = """units none
place a = 40, b
timed x : a -> b ~ lognormal(mean = 1, cv = 0.5) servers inf
timed y : b -> a ~ exp(rate = 50)  servers 1
measure rate = throughput(y)
measure late = E(#b) at 3
"""


def test_unsupported_measure_leaves_the_others_exact(simulated):
    """A product form gives steady-state values but no transient ones."""
    with pytest.raises(KeyError, match="late"):  # the run that is not made has no values
        solve(parse(LATE))
    assert simulated[0]["reason"].startswith("late simulated: ")


def test_a_barrier_of_many_phases_is_solved_by_order_statistics() -> None:
    """64 workers with a fitted distribution of 156 stages: binomial(219, 64) states; the mean of
    the largest by plain quadrature.
    """
    text = """units none
param workers : count = 64
place idle = workers, done
timed work : idle -> done ~ erlang(156, mean = 1) servers inf
immediate meet : workers*done -> workers*idle
measure rounds = throughput(meet)
"""
    result = solve(parse(text))
    largest = quad(lambda t: 1 - gammainc(156, 156 * t) ** 64, 0, 3, epsabs=1e-13, limit=200)[0]
    assert (result.method, result["rounds"]) == ("fork-join", pytest.approx(1 / largest, rel=1e-11))
    few = solve(parse(text, params={"workers": 2}))
    assert few.method == "ctmc"


def test_digest_depends_on_every_arc():
    arcs = ["p -> q", "q -> p", "2*p -> q", "?p -> q", "p, q ->", "p ->"]
    texts = [f"place p, q immediate t : {a} immediate u : q -> p" for a in arcs]
    texts.append("place p, q immediate t : p -> immediate u : q -> p, q")
    assert len({digest(spn.parse(text)) for text in texts}) == len(texts)
