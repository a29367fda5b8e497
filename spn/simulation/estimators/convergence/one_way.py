"""Rule 5: no change that is never undone is still under way.

A pool opens a connection at each new record of demand, and closes none. Records become ever rarer,
so a run looks stationary between two of them, and the pool hides in token counts that fluctuate.
The firings show it nevertheless: in a steady state, the effects of the transitions cancel, so each
belongs to a T-semiflow of those that fire. A transition that belongs to none is *one-way*. It moves
a weighted sum of token counts, its *level*, that the others leave alone: here ``#idle + #busy``.

A one-way transition is a problem for a measure if it has fired since the first batch, if the measure
varies with its level, and if it can fire again. The first condition asks for runs that are at least
64 times as long as the change. The second spares the pool's throughput, and the third a full pool.

A pool that starts large may not have grown at all in a short run. If slightly other speeds make such
a transition fire, the runs continue for a bounded number of firings, so that it gets its chance.

A leak has no effect until the spare capacity is used up. A trial therefore hastens it to its end, and
the runs continue if the net behaves differently there.
"""

import math
from collections.abc import Iterator, Mapping, Sequence, Set
from functools import cache, partial

import numpy as np

from spn.core.arrays import Floats
from spn.core.grouping import group_pairs
from spn.core.net.model import INPUT, OUTPUT, Net, count_nodes, find_arc_places
from spn.simulation.engines.protocol import Counter
from spn.simulation.estimators.activity import Activity
from spn.simulation.estimators.convergence.facts import (
    MIN_RARE_EVENTS,
    PATIENCE,
    RUN_LONGER,
    NetFacts,
    Problem,
    Severity,
)
from spn.simulation.estimators.convergence.trials import (
    can_fire_again,
    can_fire_soon,
    ends_elsewhere,
    start_run,
)
from spn.simulation.estimators.intervals import Function
from spn.structural.algebra import StepBudget, StepLimitError, kernel, product
from spn.structural.incidence import incidence
from spn.structural.semiflows import Limits, extreme_rays

# All these values are judgements.
FADING = 0.5  # of its mean rate; a transition that is slower after the warm-up may be one-way
ALGEBRA_SECONDS = 0.1  # nominal; enough for some thousands of transitions
# Standard errors of the slope of a measure against a level. A false alarm only doubles the run.
MIN_SLOPE_SCORE = 3.0
MAX_WAITING = 8  # families of such transitions that are examined
PILOT_FIRINGS = 50_000  # in each half of the run of `has_one_way_change`
MAX_PILOT_TRANSITIONS = 500  # In a larger net, most transitions would look rare in that run.


class OneWayCheck:
    """Applies the rule to the successive samples of one simulation."""

    def __init__(self, facts: NetFacts) -> None:
        self.facts = facts
        self._weights: dict[tuple[Set[int], Set[int]], dict[tuple[int, ...], Floats]] = {}
        self._may_continue: dict[tuple[tuple[int, ...], float], bool] = {}  # by level
        self._imminent: dict[Set[int], list[tuple[int, frozenset[str]]]] = {}  # by the fired ones
        self._leaks: dict[tuple[Set[int], Set[int]], list[tuple[int, ...]]] = {}
        self._is_draining: dict[tuple[tuple[int, ...], float], bool] = {}  # by level

    def find_problems(
        self, runs: Sequence[Activity], functions: Mapping[str, Function], *, disagree: bool = False
    ) -> Iterator[Problem]:
        """Yield a problem for each measure that a one-way transition is still moving.

        Runs that `disagree` may have finished a change at different times. They must then continue
        too, or they would be mistaken for different recurrent classes.
        """
        facts = self.facts
        total = np.sum([run.firings for run in runs], axis=0)
        late = np.sum([run.counters[Counter.FIRINGS] for run in runs], axis=0)
        late_share = sum(run.duration for run in runs) / sum(run.end for run in runs)
        key = fired, rare = _classify(facts, total, late, late_share)
        if key not in self._weights:
            self._weights[key] = _find_levels(facts, fired, rare) if rare else {}

        # A long net that is still filling has hundreds of such transitions, and as many measures.
        evaluate = cache(partial(_evaluate_batches, runs, functions))
        moving: set[str] = set()
        for members, weights in self._weights[key].items():
            levels = [np.array(run.token_changes) @ weights for run in runs]
            if all(level[0] == level[-1] for level in levels):
                continue
            affected = sorted(facts.affected(*facts.graph.elements(members)) - moving)
            if not affected:
                continue
            effects = self._find_effects(np.array(list(map(evaluate, affected))), levels)
            if not effects.any():
                continue
            ends = {(members, level[-1]): run for level, run in zip(levels, runs, strict=True)}
            for state in ends.keys() - self._may_continue.keys():
                marking = tuple(map(int, ends[state].marking))
                self._may_continue[state] = can_fire_again(facts, members, fired, marking)
            if not (disagree or any(self._may_continue[state] for state in ends)):
                continue
            for name, effect in zip(affected, effects.tolist(), strict=True):
                if effect:
                    moving.add(name)
                    message = (
                        f"{name} is still {'rising' if effect > 0 else 'falling'}, because "
                        f"{facts.family_name(members[0])} fires now and then, and nothing undoes "
                        f"it; {RUN_LONGER}"
                    )
                    yield Problem(Severity.UNSAMPLED, message, frozenset([name]), math.inf)

    def find_imminent(self, runs: Sequence[Activity]) -> Iterator[Problem]:
        """Yield a problem for each one-way transition that a short run may only just have missed."""
        total = self.facts.pool(np.sum([run.firings for run in runs], axis=0))
        firings = sum(run.firings.sum() for run in runs)
        if total.all() or firings >= PATIENCE:
            return
        fired = frozenset(np.flatnonzero(total).tolist())
        if fired not in self._imminent:
            self._imminent[fired] = list(_list_imminent(self.facts, fired, runs[0]))
        for i, measures in self._imminent[fired]:
            message = f"{self.facts.family_name(i)} may yet fire, and nothing would undo it"
            yield Problem(Severity.UNSAMPLED, f"{message}; {RUN_LONGER}", measures)

    def find_leaks(self, runs: Sequence[Activity]) -> Iterator[Problem]:
        """Yield a problem for each one-way transition that is still using up something needed."""
        facts = self.facts
        total = np.sum([run.firings for run in runs], axis=0)
        counters = np.sum([run.counters for run in runs], axis=0)
        late_share = sum(run.duration for run in runs) / sum(run.end for run in runs)
        fired, rare = _classify(facts, total, counters[Counter.FIRINGS], late_share)
        # These have had a chance, and so are certain to fire one day. A timeout may never expire.
        chances = counters[Counter.OFFERS] + counters[Counter.CLOCK_TIME] * facts.is_memoryless
        everything = frozenset(range(len(total)))
        unusual = rare | (everything - fired)
        key = unusual, unusual & (fired | frozenset(np.flatnonzero(chances).tolist()))
        if key not in self._leaks:
            levels = _find_levels(facts, everything, unusual) if key[1] else {}
            self._leaks[key] = [x for x in levels if not key[1].isdisjoint(x)][:MAX_WAITING]
        for members in self._leaks[key]:
            if not (measures := facts.affected(*facts.graph.elements(members))):
                continue
            slowest = min(runs, key=lambda run: run.firings[list(members)].sum())
            state = members, float(slowest.firings[list(members)].sum())
            if state not in self._is_draining:
                self._is_draining[state] = ends_elsewhere(facts, members, slowest)
            if self._is_draining[state]:
                message = (
                    f"the net will behave differently once {facts.family_name(members[0])}, which "
                    f"nothing undoes, has fired often enough; {RUN_LONGER}"
                )
                yield Problem(Severity.UNSAMPLED, message, measures, math.inf)

    def _find_effects(self, values: Floats, levels: Sequence[Floats]) -> Floats:
        """Regress each row of `values` on the levels of the batches; return the slopes that matter."""
        is_defined = np.isfinite(values)
        n = is_defined.sum(axis=1)
        x = np.where(is_defined, np.concatenate([level[1:] for level in levels]), 0.0)
        y = np.where(is_defined, values, 0.0)
        with np.errstate(divide="ignore", invalid="ignore"):  # A level may never have varied.
            mean = y.sum(axis=1) / n
            x = (x - (x.sum(axis=1) / n)[:, None]) * is_defined
            y = (y - mean[:, None]) * is_defined
            squares = (x * x).sum(axis=1)
            slope = (x * y).sum(axis=1) / squares
            error = np.sqrt(((y - slope[:, None] * x) ** 2).sum(axis=1) / (n - 2) / squares)
            is_large = abs(slope) * np.ptp(x, axis=1) > self.facts.negligible * abs(mean)
            return np.where((n > 2) & is_large & (abs(slope) > MIN_SLOPE_SCORE * error), slope, 0.0)


def _evaluate_batches(
    runs: Sequence[Activity], functions: Mapping[str, Function], name: str
) -> list[float]:
    """Return a measure in each batch but the first, which holds all effects of the initial marking."""
    return [functions[name](row[1:] / row[0]) for run in runs for row in run.rows[1:]]


def has_one_way_change(net: Net) -> bool:
    """Return whether a short run of a small net ends with a one-way transition that can still fire."""
    if count_nodes(net)[1] > MAX_PILOT_TRANSITIONS:
        return False
    facts = NetFacts(net.unfold(), (), precision=0.0)
    run = start_run(facts.net, 0)
    run.run(PILOT_FIRINGS, math.inf)
    early = run.counters()[Counter.FIRINGS].copy()
    run.run(PILOT_FIRINGS, math.inf)
    total = run.counters()[Counter.FIRINGS]
    fired, rare = _classify(facts, total, total - early, 0.5)
    one_way = _find_levels(facts, fired, rare)
    return any(can_fire_again(facts, members, fired, run.marking) for members in one_way)


def _classify(
    facts: NetFacts, total: Floats, late: Floats, late_share: float
) -> tuple[Set[int], Set[int]]:
    """Return the transitions that have fired, and those of them that are rare or fading.

    Of the `total` firings, the `late` ones occurred in the last `late_share` of the runs.
    """
    total = facts.pool(total)
    is_rare = facts.pool(late) < np.maximum(MIN_RARE_EVENTS, FADING * late_share * total)
    fired = frozenset(np.flatnonzero(total).tolist())
    return fired, fired.intersection(np.flatnonzero(is_rare).tolist())


def _find_levels(facts: NetFacts, fired: Set[int], rare: Set[int]) -> dict[tuple[int, ...], Floats]:
    """Return each family of one-way transitions among the `rare`, with the weights of its level."""
    columns = [c for c in incidence(facts.net).columns if c.transition in fired]
    places = range(len(facts.net.places))
    steady = [c.changes for c in columns if c.transition not in rare]
    columns = [c for c in columns if c.transition in rare]
    try:
        # Frequent transitions undo each other, so only the effects on their invariants count.
        clock = StepBudget(ALGEBRA_SECONDS)
        invariants = kernel(steady, places, clock)
        clock.spend(len(invariants) * len(columns))
        effects = [{k: product(y, c.changes) for k, c in enumerate(columns)} for y in invariants]
        cycles = extreme_rays(effects, range(len(columns)), Limits(seconds=ALGEBRA_SECONDS))
        undone = {k for cycle in cycles.vectors for k in cycle}
        if cycles.stopped or len(undone) == len(columns):
            return {}
        invariants = kernel([*steady, *(columns[k].changes for k in undone)], places, clock)
    except StepLimitError:
        return {}
    one_way = (c for k, c in enumerate(columns) if k not in undone)
    levels = {}
    for family in group_pairs((facts.families[c.transition], c) for c in one_way).values():
        weights = np.zeros(len(places))
        for y in invariants:
            direction = np.sign(sum(product(y, c.changes) for c in family))
            weights[list(y)] += direction * np.array(list(y.values()), dtype=np.float64)
        levels[tuple(c.transition for c in family)] = weights
    return levels


def _list_imminent(
    facts: NetFacts, fired: Set[int], run: Activity
) -> Iterator[tuple[int, frozenset[str]]]:
    """Yield the one-way transitions that were nearly enabled, and the measures of their levels."""
    net = facts.net
    marking = tuple(map(int, run.marking))
    supplied = {p.name for p, tokens in zip(net.places, marking, strict=True) if tokens}
    supplied.update(*(find_arc_places(net.transitions[i], OUTPUT) for i in fired))
    # Those with a running clock, such as rare failures, are left to the rule for events.
    waiting = (
        i
        for i, t in enumerate(net.transitions)
        if i not in fired and not run.counters[Counter.CLOCK_TIME, i]
        if find_arc_places(t, INPUT) <= supplied
    )
    for family in [*group_pairs((facts.families[i], i) for i in waiting).values()][:MAX_WAITING]:
        for members, weights in _find_levels(facts, {*fired, *family}, set(family)).items():
            measures = facts.measuring(
                *(("place", net.places[p].name) for p in weights.nonzero()[0])
            )
            if measures and can_fire_soon(facts, members, marking):
                yield members[0], measures
