"""Cross-check of property verdicts against simulated runs of random timed nets.

Safety checks cannot raise a false alarm. The others assume that something possible from every state
of these tiny nets occurs within 15,000 firings, and a possible failure within 300 runs.
That probability has no useful bound for arbitrary nets, so all seeds are fixed.
"""

import math
import random

import numpy as np

from spn.core.compiled import compile_net
from spn.core.errors import SemanticsError
from spn.core.net import semantics
from spn.core.net.model import Marking, Net, initial_marking, transition_index
from spn.core.result import Verdict
from spn.io.loading import parse
from spn.simulation.engines.reference import Trajectory
from spn.solvers.verification.verdicts import ProofSearch
from spn.statespace.space import Limits

CLAIMS = (
    "always #p1 < 2",
    "deadlock_free",
    "bounded",
    "live",
    "reversible",
    "home(#p2 > 0)",
    "leads(#p1 > 0, #p2 > 0)",
)
DISCRETE = (
    "det(1 s)",
    "det(1 s)",
    "det(2 s)",
    "det(3 s)",
    "det(0 s)",
    "empirical([1 s, 3 s])",
    "1 MB over net",
)
CONTINUOUS = (
    "uniform(1 s, 2 s)",
    "uniform(0 s, 4 s)",
    "uniform(3 s, 4 s)",
    "exp(mean = 2 s)",
    "exp(mean = 2 s)",
)
OPTIONS = (
    "",
    "",
    "",
    "memory resume",
    "memory repeat",
    "servers inf",
    "priority 2",
    "resets t0",
    "speed #p0",
)
Run = list[tuple[str, Marking]]


def random_net(seed: int) -> str:
    """Return a ring of three places with extra transitions and a tangible initial marking."""
    rng = random.Random(seed)
    delays = DISCRETE + CONTINUOUS * (seed % 2)
    lines = [f"place p0 = {rng.randint(1, 3)}, p1, p2", "link net(capacity = 1 MB/s)"]
    for i in range(rng.randint(3, 5)):
        source, target = (i, (i + 1) % 3) if i < 3 else (rng.randrange(3), rng.randrange(3))
        inputs = f"p{source}" + rng.choice(
            ["", "", "", "", f", !p{(source + 1) % 3}", f", ?p{(source + 2) % 3}"]
        )
        outputs = (
            f"p{target}" if i < 3 else rng.choice([f"p{target}", f"p{target}", f"2*p{target}", ""])
        )
        if source and rng.random() < 0.15:
            lines.append(f"immediate t{i} : {inputs} -> {outputs}")
        else:
            lines.append(
                f"timed t{i} : {inputs} -> {outputs} ~ {rng.choice(delays)} {rng.choice(OPTIONS)}"
            )
    return "\n".join(lines)


def random_interrupted_net(seed: int) -> str:
    """Return a net in which timed transitions race for tokens that return in the same instant."""
    rng = random.Random(seed)
    delays = tuple(d for d in DISCRETE if d != "det(0 s)") + CONTINUOUS * (seed % 2) * 2
    lines = [
        f"place p0 = {rng.choice([1, 1, 2])}, p1, p2, gone",
        "link net(capacity = 1 MB/s)",
        "immediate back : gone -> p0",
    ]
    moves = [("p0", "p1"), ("p0", "gone"), ("p1", "p2"), ("p2", rng.choice(["p0", "gone"]))]
    moves += rng.sample(
        [("p1", "gone"), ("p0", "p2"), ("p0", "p0"), ("p2", "gone")], rng.randint(0, 1)
    )
    for i, (source, target) in enumerate(moves):
        option = rng.choice(OPTIONS[:-1])
        lines.append(f"timed t{i} : {source} -> {target} ~ {rng.choice(delays)} {option}")
    return "\n".join(lines)


def simulate_run(net: Net, seed: int, firings: int) -> Run:
    run = [("", initial_marking(net))]
    trajectory = Trajectory(compile_net(net), (), np.random.default_rng(seed))
    trajectory.on_firing = lambda t, m, _: run.append((net.transitions[t].name, m))
    trajectory.run(firings, math.inf)
    return run


def replay_witness(net: Net, verdict: Verdict) -> None:
    rules, marking, index = semantics.rules(net), initial_marking(net), transition_index(net)
    for name in verdict.firings:
        assert index[name] in semantics.may_fire(rules, marking)
        marking = semantics.fire(rules, index[name], marking)
    assert {p.name: n for p, n in zip(net.places, marking, strict=True) if n} == verdict.marking


def violations(net: Net, run: Run, firings: int) -> list[bool]:
    """Return for each claim whether a run looks like a counterexample."""
    ended = len(run) <= firings
    start = len(run) - 1 if ended else len(run) // 4
    markings = [m for _, m in run]
    served = max((k for k, m in enumerate(markings) if m[2]), default=-1)
    return [
        any(m[1] >= 2 for m in markings),
        semantics.is_dead(semantics.rules(net), markings[-1]),
        max(map(sum, markings)) > sum(markings[0]) + 1,
        ended or len({t for t, _ in run[start:]}) < len(net.transitions),
        markings[0] not in markings[start:],
        served < start,
        any(m[1] for m in markings[served + 1 : start + 1]),
    ]


def cross_check(
    seed: int, runs: int = 4, firings: int = 400, generate=random_net
) -> list[bool | None]:
    """Assert that verdicts and runs agree on one net, and return the verdicts."""
    text = generate(seed)
    model = parse(text + "".join(f"\nproperty c{i} : {claim}" for i, claim in enumerate(CLAIMS)))
    net = model.net
    try:
        sample = [simulate_run(net, 10_000 + k, firings) for k in range(runs)]
        verdicts = ProofSearch(model, limits=Limits(states=1500)).decide(model.properties)
    except SemanticsError:  # A zero-time loop.
        return []
    observed = np.array([violations(net, run, firings) for run in sample])
    for i, (claim, verdict) in enumerate(zip(CLAIMS, verdicts, strict=True)):
        context = f"seed {seed}, {claim}: {verdict}\n{text}"
        if verdict.holds is False:
            if verdict.marking is not None:
                replay_witness(net, verdict)
            more = (
                violations(net, simulate_run(net, 20_000 + k, firings), firings)[i]
                for k in range(300)
            )
            assert observed[:, i].any() or any(more), context
        elif i < 2:
            assert not observed[:, i].any(), context
        elif verdict.holds and claim == "bounded":
            assert max(sum(m) for run in sample for _, m in run) < 30, context
        elif verdict.holds:
            for k in np.flatnonzero(observed[:, i]).tolist():
                assert not violations(
                    net, simulate_run(net, 10_000 + k, 50 * firings), 50 * firings
                )[i], context
    return [v.holds for v in verdicts]
