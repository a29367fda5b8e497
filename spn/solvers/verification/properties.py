"""Properties of the timed net.

What the untimed analysis (:mod:`spn.statespace.properties`) leaves undecided is tried on the exact
graph of markings and clocks if all delays are discrete, and then on simulated runs. A run can
refute a property but never prove one.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from fractions import Fraction
from functools import cache, lru_cache, partial

import numpy as np

from spn.core import budget
from spn.core.arrays import Ints
from spn.core.compiled import CompiledNet, compile_net
from spn.core.compiled.clocks import Tolerance, clockwork, is_positive_constant, list_rounded
from spn.core.distributions.arithmetic import is_truncated
from spn.core.distributions.base import Distribution
from spn.core.distributions.capped import Truncated
from spn.core.distributions.families import Uniform
from spn.core.distributions.histogram import atom_values
from spn.core.distributions.leaves import leaves
from spn.core.distributions.triangular import Triangular
from spn.core.errors import AnalysisError
from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import constant, exact, has_power
from spn.core.model import Property
from spn.core.net import semantics
from spn.core.net.interruptions import find_interruptible
from spn.core.net.joint import correlated_rows
from spn.core.net.model import (
    Marking,
    Memory,
    Net,
    Timed,
    change_timed,
    initial_marking,
    name_tokens,
    timed_transitions,
    transition_index,
    with_marking,
)
from spn.core.result import Verdict
from spn.solvers.deterministic.steps import SETTLING, TANGIBLE, State, Steps
from spn.solvers.deterministic.unboundedness import repeatable_from
from spn.solvers.verification.extremes import (
    avoid_tiny_draws,
    change_spread,
    favour_extremes,
    favour_windows,
)
from spn.solvers.verification.fairness import preserves_liveness
from spn.statespace.graph_checker import SAFETY, GraphChecker
from spn.statespace.interruptions import find_shortages, find_survivals
from spn.statespace.monitors import create_monitors
from spn.statespace.packing import pack_markings
from spn.statespace.properties import COMPILE_WORK, IN_TIMED_RUN, Exploration, Findings, Pending
from spn.statespace.space import TINY_SPEED, Graph, Limits
from spn.statespace.unboundedness import path_to, sequence
from spn.statespace.witness import FULL_SUPPORT
from spn.structural.token_identity import find_distinct_tokens, list_essential_timers
lazy from spn.simulation.engines.compiled import CompiledTrajectory
lazy from spn.simulation.engines.protocol import StopReason

SCHEDULE_WORK = 200_000  # timed states times (transitions + clocks)
SHORT_RUNS_WORK = 500_000  # firings times transitions
SHORTEST_RUN = 10  # firings per transition
FIRST_RUNS = 100  # short runs before the long one
SPREADS = (2.0, 1e-4)  # of lognormal delays that replace shared draws in the first runs
CORNERS = 32  # runs in which every delay stays at one end of its range
DEADLINES = 4  # further such runs, in which the longest delays expire early and all others late
LONG_RUN_WORK = 200_000_000  # firings times (places + transitions)
LONGEST_RUN = 10_000_000  # firings, all of which a counterexample lists
SEGMENT = 1_000_000  # token counts that are examined at a time
MAX_COMPILED = 64  # nets that differ in their first tangible marking
WIDER = 16  # factor on the tolerance for ties in the run that confirms a counterexample
PERTURBATION = Fraction(1, 10**9)  # of delays that are not multiples of the simulator's tick

_EXACT_RANGE = (
    "uniform",
    "triangular",
    "total",
    "maximum",
    "pareto",
    "truncated",
)  # families with exact quantiles at 0 and 1

Segment = tuple[Ints, Ints, bool]


def rests_on_underflow(net: Net, verdict: Verdict) -> bool:
    """Return whether a counterexample passes a marking in which a speed is about to round to 0."""
    if verdict.holds is not False or not verdict.firings:
        return False
    decaying = {t.name for t in timed_transitions(net) if has_power(t.speed)}
    if decaying.isdisjoint(verdict.firings):
        return False
    rules = semantics.rules(net)
    index = transition_index(net)
    marking = initial_marking(net)
    for name in verdict.firings:
        if name in decaying and semantics.speed(rules, index[name], marking) < TINY_SPEED:
            return True
        marking = semantics.fire(rules, index[name], marking)
    return False


def check_fairness(exploration: Exploration, properties: Pending) -> Findings:
    """Carry liveness over from the untimed net if the delays cannot starve a transition."""
    net = exploration.net
    checker = exploration.checker
    if checker is None or any(is_truncated(t.distribution) for t in timed_transitions(net)):
        return
    for i, p in properties.items():
        if (
            p.claim == "live"
            and checker.verdict(p).holds
            and preserves_liveness(net, checker.graph)
        ):
            yield i, checker.verdict(p)


def find_losers(net: Net, graph: Graph) -> Iterator[tuple[str, str]]:
    """Yield (b, a) if, with probability 1, transition a ends each clock of b before it expires.

    The single clock of a must run whenever one of b does, and be shorter. Its firing must disable
    or reset b, and nothing may reset or interrupt a alone.
    """
    index = transition_index(net)
    # The clock of an arm may have started in another place, or wait for a server.
    arms = {t.name for timer in list_essential_timers(net) for t in timer.arms.values()}
    ordinary = (t for t in timed_transitions(net) if t.name not in arms)
    ranges = [(t, r) for t in ordinary if (r := _delay_range(t))]
    for b, (shortest, _) in ranges:
        winners = [a for a, (_, longest) in ranges if a.servers == 1 and longest < shortest]
        running = np.zeros(len(graph.vanishing), dtype=bool)
        running[graph.source[graph.transition == index[b.name]]] = True
        if not winners or b.memory is not Memory.RESTART or not running.any():
            continue
        survives = find_survivals(net, graph, b, running)
        for a in winners:
            budget.spend(10 + len(graph.source) // 100)
            if a.name in find_interruptible(net) and survives[find_shortages(net, graph, a)].any():
                continue
            races = (graph.transition == index[a.name]) & running[graph.source]
            if (
                len(np.unique(graph.source[races])) == running.sum()
                and (b.name in a.resets or not survives[graph.target[races]].any())
                and all(
                    b.name in t.resets for t in net.transitions if a.name in t.resets and t != a
                )
            ):
                yield b.name, a.name


def _delay_range(t: Timed) -> tuple[tuple[float | Fraction, int], ...] | None:
    """Return the shortest and longest delay, or None if they are unknown.

    Each has a second entry that moves it inwards if its probability is 0.
    """
    scale = constant(fold(t.scale))
    speed = constant(fold(t.speed))
    if t.transfer or not scale or not speed or is_truncated(t.distribution):
        return None
    ends: list[tuple[float | Fraction, int]] = []
    for leaf in leaves(t.distribution):
        if (atoms := leaf.distribution.atoms()) is not None:
            own = [(value, 0) for value, _ in atoms]
        elif leaf.distribution.family in (*FULL_SUPPORT, *_EXACT_RANGE) and leaf.scale:
            low, high = _find_support(leaf.distribution)
            terms = getattr(leaf.distribution, "terms", ())
            side = 0 if terms and all(atom_values(d) for _, d in terms) else 1
            own = [(low, side), (high, -side)]
        else:
            return None
        ends += [((leaf.shift + leaf.scale * x) * scale / speed, side) for x, side in own]
    return min(ends), max(ends)


def _find_support(distribution: Distribution) -> list[float | Fraction]:
    """Return the ends of a continuous distribution as the fractions that a model would state."""
    if distribution.family == "normal":  # Its quantile at 0 is rounded if the mean is large.
        return [Fraction(0), math.inf]
    if isinstance(distribution, Uniform | Triangular | Truncated):
        ends = [distribution.low, distribution.high]
    else:  # Sums of ends have rounding errors.
        ends = [float(f"{x:.15g}") for x in distribution.support()]
    simple = [x if math.isinf(x) else Fraction(x).limit_denominator(10**6) for x in ends]
    return [y if float(y) == x else exact(x) for x, y in zip(ends, simple, strict=True)]


def check_schedule(exploration: Exploration, properties: Pending) -> Findings:
    """Decide properties on the graph of markings and remaining delays."""
    net = exploration.net
    delays = {t.distribution for t in timed_transitions(net)}
    if any(d.atoms() is None or is_truncated(d) for d in delays):
        return
    if correlated_rows(net) or find_distinct_tokens(net):
        return
    budget.spend(COMPILE_WORK * len(net.transitions))
    steps = Steps(net)
    pending = dict(properties)
    # A short prefix often shows the counterexample, at a fraction of the work.
    for work in (SCHEDULE_WORK // 50, SCHEDULE_WORK):
        if not pending:
            return
        for i, verdict in _check_prefix(steps, dict(pending), exploration.limits, work):
            yield i, verdict
            del pending[i]


def _check_prefix(steps: Steps, properties: Pending, limits: Limits, max_work: int) -> Findings:
    """Yield the verdicts that follow from as much of the schedule as ``max_work`` allows."""
    states, graph, complete = _explore_schedule(steps, limits, max_work)
    if steps.rounded:  # Rounding may create or break ties.
        return
    checker = GraphChecker(steps.rules, graph, "timed states")
    for i, p in properties.items():
        if complete:
            yield i, checker.verdict(p)
        elif p.claim == "bounded":
            path = path_to(
                max(range(len(states)), key=lambda s: sum(states[s].marking)), graph.parent
            )
            if (cycle := repeatable_from(steps, [states[s] for s in path])) is not None:
                firings = [
                    t for t in graph.via[path[cycle[0] + 1 : cycle[1] + 1]].tolist() if t >= 0
                ]
                reason = (
                    f"the timed net can repeat {sequence(steps.rules, firings)} for ever, each "
                    "time with more tokens"
                )
                yield i, Verdict(holds=False, reason=reason)
        elif p.claim in SAFETY and (verdict := checker.verdict(p)).holds is False:
            yield i, verdict


def _explore_schedule(
    steps: Steps, limits: Limits, max_work: int
) -> tuple[list[State], Graph, bool]:
    """Return the timed states in breadth-first order, their graph, and whether it is complete."""
    states = [steps.first()._replace(kind=SETTLING)]  # This kind reports the initial firings too.
    index = {states[0]: 0}
    parents = [-1]
    via = [-1]
    arcs: list[tuple[int, int, int]] = []
    work = 0
    complete = True
    for source, state in enumerate(states):
        cost = _step_cost(steps, state)
        work += cost
        if work > max_work or len(states) > limits.states:
            complete = False
            break
        budget.spend(5 * cost)
        branches = steps.after(state).branches
        if any(max(branch.state.marking, default=0) >= 2**63 for branch in branches):
            complete = False
            break
        for branch in branches:
            fired = -1 if branch.fired is None else branch.fired
            target = index.setdefault(branch.state, len(states))
            if target == len(states):
                states.append(branch.state)
                parents.append(source)
                via.append(fired)
            arcs.append((source, target, fired))
    sources, targets, transitions = np.array(arcs, dtype=np.int64).reshape(-1, 3).T.copy()
    graph = Graph(
        markings=pack_markings(np.array([s.marking for s in states], dtype=np.int64)),
        vanishing=np.array([s.kind != TANGIBLE for s in states]),
        parent=np.array(parents),
        via=np.array(via),
        source=sources,
        target=targets,
        transition=transitions,
        weight=np.ones(len(arcs)),
    )
    return states, graph, complete


def _step_cost(steps: Steps, state: State) -> int:
    """Estimate the work of a step in advance, since simultaneous draws multiply its branches."""
    size = len(steps.rules.transitions) + sum(
        len(own.running) + len(own.suspended) for own in state.clocks
    )
    branches = 1
    if state.kind != TANGIBLE and not semantics.is_vanishing(steps.rules, state.marking):
        for t, own, needed in zip(
            steps.timed, state.clocks, steps.needed(state.marking), strict=True
        ):
            draws = needed if t in state.resets else max(0, needed - len(own.running))
            size += draws**2
            branches *= math.comb(draws + len(steps.atoms[t]) - 1, draws)
    return size * branches


def _plan_runs(net: Net, limits: Limits) -> list[tuple[Callable[[], Net], int]]:
    """Return, for each run, a function that builds its variant of the net, and its firings."""
    size = max(1, len(net.transitions))
    short = SHORTEST_RUN * size
    runs = max(2, min(limits.states, SHORT_RUNS_WORK // size) // (2 * short))
    long = max(
        short, min(LONGEST_RUN, 5 * limits.states, LONG_RUN_WORK // (size + len(net.places)))
    )
    medium = max(short, long // 1000)
    unchanged = cache(lambda: net)
    (extremes, *corners), (windows, *single_windows) = (
        [cache(partial(favour, net, seed)) for seed in range(1 + min(CORNERS, runs // 2))]
        for favour in (favour_extremes, favour_windows)
    )
    corners += [cache(partial(favour_extremes, net, 1, k)) for k in (*range(DEADLINES), size)]
    # Short runs come first because their counterexamples are easier to read.
    plan = [(unchanged if seed % 2 else extremes, short) for seed in range(runs)]
    plan[FIRST_RUNS:FIRST_RUNS] = [*((x, medium) for x in corners), (unchanged, long)]
    if correlated_rows(net):
        plan[:0] = [(cache(partial(change_spread, net, sigma)), short) for sigma in SPREADS] * 4
    return [*plan, *[(windows, short)] * (runs // 2), *((x, medium) for x in single_windows)]


def check_runs(exploration: Exploration, properties: Pending) -> Findings:
    """Look for counterexamples in one long run and many short ones, with fixed seeds."""
    net = exploration.net
    rules = semantics.rules(net)
    monitors = create_monitors(exploration, rules, properties)
    if not monitors:
        return
    budget.spend(COMPILE_WORK * len(net.transitions))
    net = avoid_tiny_draws(net)
    inexact = frozenset(clockwork(net).inexact)
    signs = (1, -1) if inexact or (list_rounded(net) and not _has_fair_ties(net)) else (0,)
    build = lru_cache(maxsize=MAX_COMPILED)(
        lambda variant, sign, marking: _compile_variant(
            with_marking(variant(), marking), inexact, sign
        )
    )
    names = np.array([t.name for t in net.transitions], dtype=object)
    for seed, (variant, length) in enumerate(_plan_runs(net, exploration.limits)):
        firings: list[Ints] = []
        waiting = dict.fromkeys(monitors, False)
        with suppress(AnalysisError):  # The run has outgrown the simulator.
            run, *other = (
                _simulate_run(partial(build, variant, sign), rules, seed, length) for sign in signs
            )
            for fired, markings, final in _common_prefix(run, other[0]) if other else run:
                budget.spend(200 + len(fired) // 5 + markings.size // 100)
                for i, monitor in list(monitors.items()):
                    k, reason, waiting[i] = monitor.scan(markings, final=final, waiting=waiting[i])
                    if reason:
                        del monitors[i]
                        yield (
                            i,
                            Verdict(
                                holds=False,
                                reason=reason + IN_TIMED_RUN,
                                firings=tuple(names[np.concatenate([*firings, fired[:k]])]),
                                marking=name_tokens(net, markings[k].tolist()),
                            ),
                        )
                if not monitors:
                    return
                firings.append(fired)


def _has_fair_ties(net: Net) -> bool:
    """Return whether any transition may win a tie, so that every rounding of it is feasible."""
    timed = list(timed_transitions(net))
    return all(t.priority == timed[0].priority and is_positive_constant(t.weight) for t in timed)


def _compile_variant(net: Net, inexact: frozenset[str], sign: int) -> CompiledNet:
    """Compile one of two nets whose common runs do not depend on rounding."""
    budget.spend(2 * COMPILE_WORK * len(net.transitions))
    compiled = compile_net(perturb_delays(net, inexact, sign))
    if sign >= 0:
        return compiled
    tolerance = Tolerance(WIDER * compiled.clockwork.tolerance.usual, math.inf)
    return replace(compiled, clockwork=replace(compiled.clockwork, tolerance=tolerance))


def perturb_delays(net: Net, names: frozenset[str], sign: int) -> Net:
    """Change the delays of some transitions by slightly more than the simulator's rounding.

    Firing times are linear in the delays as long as the order of firings stays the same. A run that
    occurs for both signs therefore occurs for the true delays. Equal delays stay equal. Of a transfer
    only the latency changes.
    """
    rng = np.random.default_rng(0)
    factors: dict[object, Fraction] = defaultdict(
        lambda: 1 + sign * PERTURBATION * Fraction(1 + rng.random())
    )

    def change(t: Timed) -> Timed:
        if t.transfer is None:
            return replace(t, scale=fold(t.scale * factors[t.distribution, t.scale, t.speed]))
        latency = t.transfer.latency
        return replace(t, transfer=replace(t.transfer, latency=latency * factors[latency]))

    return change_timed(net, names, change)


def _common_prefix(first: Iterator[Segment], second: Iterator[Segment]) -> Iterator[Segment]:
    """Yield the segments of a run as far as another run has the same firings."""
    for (fired, markings, final), (other, _, _) in zip(first, second, strict=False):
        n = min(len(fired), len(other))
        n = int(np.append(np.flatnonzero(fired[:n] != other[:n]), n)[0])
        yield fired[:n], markings[: n + 1], final and n == len(fired)
        if n < max(len(fired), len(other)):
            return


def _simulate_run(
    build: Callable[[Marking], CompiledNet], rules: semantics.Rules, seed: int, length: int
) -> Iterator[Segment]:
    """Yield the segments of a timed run of ``length`` firings.

    Each has its n firings, its n + 1 markings, and whether nothing can fire in the last one.
    ``build`` compiles the net with another initial marking.
    """
    rng = np.random.default_rng(seed)
    initial: list[int] = []
    path = [initial_marking(rules.net)]
    # The simulator does not report the firings that resolve a vanishing initial marking.
    while (choices := semantics.enabled_immediates(rules, path[-1])) and len(initial) < min(
        length, SHORT_RUNS_WORK // len(rules.transitions)
    ):
        budget.spend(10 + len(rules.transitions))
        initial.append(choices[rng.integers(len(choices))][0])
        path.append(semantics.fire(rules, initial[-1], path[-1]))
    if initial:
        yield np.array(initial), np.array(path, dtype=np.int64), False
    if choices:
        return
    engine = CompiledTrajectory(build(path[-1]), rng)
    engine.take_log()
    ending = StopReason.FIRINGS
    while ending is StopReason.FIRINGS and engine.firings < length:
        start = engine.marking
        final = False
        try:
            ending = engine.run(min(length, 1 + SEGMENT // (1 + len(start))), math.inf)
            final = ending is StopReason.STILL and not semantics.may_fire(rules, engine.marking)
        finally:  # A violation can precede an error.
            fired = engine.take_log()["transition"].copy()
            yield fired, engine.replay(start, fired), final


def get_count(p: Property) -> int:
    """Return the number in ``survives`` or ``max_staleness``, for a single net."""
    count = constant(p.compact.conditions[0])
    assert count is not None
    return math.floor(count)
