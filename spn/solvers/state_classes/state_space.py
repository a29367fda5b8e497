"""Stochastic state classes with at most one unknown clock age.

An epoch begins whenever a clock starts, ends, is suspended or resumes. If all older clocks share
one age at that point, the state is a marking, the new and the older clocks, and that age. This
covers two overlapping clocks, and any number that start together. Other nets are rejected.

Sources: E. Vicario, L. Sassoli and L. Carnevali, IEEE Trans. Softw. Eng. 35 (2009) 703,
doi:10.1109/TSE.2009.36; A. Horvath, M. Paolieri, L. Ridi and E. Vicario, Perform. Eval. 69 (2012)
315.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

import numpy as np

from spn.core import budget
from spn.core.arrays import Floats, Ints
from spn.core.errors import AnalysisError, NotApplicableError, SemanticsError, make_error
from spn.core.immutable import immutable
from spn.core.measure import FiringRate, Reward
from spn.core.net import semantics
from spn.core.net.model import Memory, Net, Timed, transition_index
from spn.core.source import position
from spn.solvers.state_classes.semi_markov_space import exponentials, non_exponential
from spn.statespace.batch import ClockCounter
from spn.statespace.explore import absorbing, firing_values, initial_distribution, state_rewards
from spn.statespace.graph import explore_graph
from spn.statespace.properties import is_bounded
from spn.statespace.space import Graph, Limits
from spn.statespace.vanishing import Passages, passages

CODE = "E0694"
HELP = "simulate instead"
MAX_CLASSES = 3_000
# what the age of the older clocks is after an epoch of length x
NOTHING = "nothing"
FRESH = "fresh"
SAME = "same"
GROWN = "grown"


@dataclass(frozen=True, slots=True, order=True)
class ClockGroup:
    """`count` clocks of the general transition `owner` with equal age and status."""

    owner: int
    older: bool
    suspended: bool
    count: int


Clocks = tuple[ClockGroup, ...]
# how many clocks, by owner, what becomes of their age, and whether they are suspended
_ClockCounts = dict[tuple[int, str, bool], int]


@dataclass(slots=True)
class AgeClass:
    """The markings that share a set of active clocks.

    Attributes
    ----------
    ageing : frozenset of int
        The transitions whose clocks advance.
    kept : list
        (source, target, rate) of firings that preserve all clocks, as indices into `markings`.
    exits : list of float
        The total exponential rate out of each marking.
    branches : dict
        Maps (expiring clock or None, age update, next class) to (source, target, weight) entries.
        Weights are probabilities for an expiry and rates otherwise.
    """

    clocks: Clocks
    ageing: frozenset[int]
    markings: list[int] = field(default_factory=list)
    place: dict[int, int] = field(default_factory=dict)
    kept: list[tuple[int, int, float]] = field(default_factory=list)
    exits: list[float] = field(default_factory=list)
    branches: dict[tuple[int | None, str, int], list[tuple[int, int, float]]] = field(
        default_factory=lambda: defaultdict(list)
    )

    @property
    def aged(self) -> bool:
        """Whether there are older clocks, so that their age belongs to the state."""
        return any(c.older for c in self.clocks)

    def moving(self) -> list[int]:
        """Return the indices of the clocks that advance."""
        return [i for i, c in enumerate(self.clocks) if not c.suspended and c.owner in self.ageing]


@immutable(kw_only=True)
class AgeClasses:
    """The state classes of a net with n tangible markings.

    `initial` lists (class, local marking, probability). `flowing` holds each reward per second
    (n,), and `completing` per expiry (general transitions, n). `dead` and `stuck` are the absorbing
    markings.
    """

    general: tuple[Timed, ...]
    speed: Floats
    classes: list[AgeClass]
    initial: list[tuple[int, int, float]]
    flowing: dict[Reward, Floats]
    completing: dict[Reward, Floats]
    markings: Ints
    dead: frozenset[int]
    stuck: frozenset[int]
    vanishing: int


def age_classes(net: Net, requested: Sequence[Reward], limits: Limits) -> AgeClasses:
    """Build the classes. Raise E0694 for two unknown ages, varying speeds or excess size."""
    return _ClassBuilder(net, limits).result(requested)


class _ClassBuilder:
    def __init__(self, net: Net, limits: Limits) -> None:
        self.net = net
        self.limits = limits
        self.general = non_exponential(net)
        self.plain = exponentials(net, self.general)
        try:
            self.graph: Graph = explore_graph(self.plain, limits)
        except SemanticsError as error:
            if sum(map(is_bounded, self.general)) < 2:
                raise
            message = f"{error.diagnostics[0].message}, but the delays may exclude that marking"
            raise make_error(
                NotApplicableError, "E0694", message, help="simulate the net"
            ) from None
        self.rules = semantics.rules(self.plain)
        self.index = transition_index(net)
        self.owner = {self.index[t.name]: k for k, t in enumerate(self.general)}
        self.tangible = np.flatnonzero(~self.graph.vanishing)
        self.number: Ints = np.cumsum(~self.graph.vanishing) - 1
        self.rows: Ints = np.asarray(self.graph.markings[self.tangible])
        self.running = self._running()
        self.arcs = self._arcs()
        self.speeds = self._speeds()
        self.classes: list[AgeClass] = []
        self.class_index: dict[tuple[Clocks, frozenset[int]], int] = {}
        self.queue: list[tuple[int, int]] = []

    def _running(self) -> Ints:
        """Count the running clocks, with shape (general transitions, tangible markings)."""
        clocks = ClockCounter(self.net)
        counts = [clocks.running(self.index[t.name], self.rows) for t in self.general]
        return np.array(counts, dtype=np.int64).reshape(len(counts), len(self.rows))

    def _arcs(self) -> list[list[int]]:
        """Return the arcs out of each tangible marking."""
        outgoing: list[list[int]] = [[] for _ in self.tangible]
        for a in np.flatnonzero(~self.graph.vanishing[self.graph.source]).tolist():
            outgoing[int(self.number[self.graph.source[a]])].append(a)
        return outgoing

    def _speeds(self) -> Floats:
        """Return the clock speeds, with shape (general transitions, tangible markings)."""
        speeds = np.zeros(self.running.shape)
        for i, arcs in enumerate(self.arcs):
            for a in arcs:
                k = self.owner.get(int(self.graph.transition[a]))
                if k is not None:
                    speeds[k, i] = float(self.graph.weight[a]) / int(self.running[k, i])
        for t, own in zip(self.general, speeds, strict=True):
            some = own[own > 0]
            if len(some) and some.max() > some.min() * (1 + 1e-12):
                raise self._error([t], f"the clock of {t.name} changes its speed", "")
        return speeds

    def _error(self, transitions: Sequence[Timed], what: str, where: str) -> AnalysisError:
        first = transitions[0]
        others = tuple(
            f"{t.name}: {t.distribution.describe()}, {_line(t)}" for t in transitions[1:]
        )
        error = make_error(
            NotApplicableError,
            CODE,
            what + where,
            span=first.distribution_span or first.span,
            label=first.distribution.describe(),
            help=HELP,
            notes=others,
        )
        assert isinstance(error, AnalysisError)
        return error

    # --- classes

    def result(self, requested: Sequence[Reward]) -> AgeClasses:
        firing = [p for p in requested if isinstance(p, FiringRate)]
        values = firing_values(self.rules, self.graph, firing)
        passing = passages(self.rules, self.graph, values, self.limits.memory)
        start = initial_distribution(self.graph, passing, self.number, len(self.rows))
        initial = []
        for i in np.flatnonzero(start).tolist():
            for probability, after in self._update_clocks({}, i):
                c, _ = self._class(after, i, [])
                initial.append((c, self._local_index(c, i), probability * float(start[i])))
        while self.queue:
            budget.spend(50)
            self._expand(*self.queue.pop(), passing)
        others = [p for p in requested if not isinstance(p, FiringRate)]
        dead, stuck = absorbing(
            self.rules,
            self.graph.markings.rows(self.tangible),
            np.array([len(arcs) for arcs in self.arcs]),
        )
        flowing, completing = self._rewards(firing, values, passing)
        flowing.update(state_rewards(self.net, self.rows, others))
        return AgeClasses(
            general=self.general,
            speed=self.speeds.max(axis=1, initial=0.0),
            classes=self.classes,
            initial=initial,
            flowing=flowing,
            completing=completing,
            markings=self.rows,
            dead=frozenset(dead.tolist()),
            stuck=frozenset(stuck.tolist()),
            vanishing=int(self.graph.vanishing.sum()),
        )

    def _rewards(
        self, firing: Sequence[Reward], values: Floats, passing: Passages
    ) -> tuple[dict[Reward, Floats], dict[Reward, Floats]]:
        """Return the impulse rewards per second of exponential firings, and per expiry."""
        flows = np.zeros((len(firing), len(self.rows)))
        ends = np.zeros((len(firing), len(self.general), len(self.rows)))
        for i, arcs in enumerate(self.arcs):
            for a in arcs:
                reward = values[a] + passing.rewards[self.graph.target[a]]
                k = self.owner.get(int(self.graph.transition[a]))
                if k is None:
                    flows[:, i] += float(self.graph.weight[a]) * reward
                else:
                    ends[:, k, i] = reward
        return dict(zip(firing, flows, strict=True)), dict(zip(firing, ends, strict=True))

    def _class(self, active: _ClockCounts, i: int, context: Sequence[str]) -> tuple[int, str]:
        """Return the class for entering marking `i` with these clocks, and the age update."""
        if not self.arcs[i]:
            active = {}
        ages = sorted({age for _, age, _ in active if age != NOTHING})
        if len(ages) > 1:
            involved = [
                self.general[k] for k in sorted({k for k, age, _ in active if age != NOTHING})
            ]
            names = " and ".join(dict.fromkeys(t.name for t in involved))
            marking = semantics.marking_text(self.net, tuple(self.rows[i].tolist()))
            raise self._error(
                involved,
                f"the clocks of {names} have independent ages",
                f", in marking {marking}{' '.join(context)}",
            )
        clocks = tuple(
            sorted(
                ClockGroup(k, age != NOTHING, suspended, n)
                for (k, age, suspended), n in active.items()
            )
        )
        ageing = frozenset(
            c.owner for c in clocks if not c.suspended and self.speeds[c.owner, i] > 0
        )
        key = clocks, ageing
        if key not in self.class_index:
            if len(self.classes) >= MAX_CLASSES:
                raise self._error(
                    list(self.general),
                    f"there are more than {MAX_CLASSES:,} classes of clock ages",
                    "",
                )
            self.class_index[key] = len(self.classes)
            self.classes.append(AgeClass(clocks=clocks, ageing=ageing))
        return self.class_index[key], ages[0] if ages else NOTHING

    def _local_index(self, c: int, i: int) -> int:
        own = self.classes[c]
        if i not in own.place:
            own.place[i] = len(own.markings)
            own.markings.append(i)
            own.exits.append(0.0)
            self.queue.append((c, i))
        return own.place[i]

    def _expand(self, c: int, i: int, passing: Passages) -> None:
        own = self.classes[c]
        here = self.classes[c].place[i]
        for a in self.arcs[i]:
            t = int(self.graph.transition[a])
            k = self.owner.get(t)
            if k is None:
                self._exponential(c, here, i, a, list(self._ends(a, passing)))
                continue
            for at in own.moving():
                if own.clocks[at].owner == k:
                    for j, probability in self._ends(a, passing):
                        self._add_branch(c, here, at, self._survivors(own, at, t), j, probability)

    def _exponential(
        self, c: int, here: int, i: int, a: int, ends: Sequence[tuple[int, float]]
    ) -> None:
        own = self.classes[c]
        rate = float(self.graph.weight[a])
        own.exits[here] += rate
        for j, probability in ends:
            active = self._survivors(own, None, int(self.graph.transition[a]))
            if own.ageing and self._undisturbed(own, active, i, j):
                if i != j:
                    own.kept.append((here, self._local_index(c, j), rate * probability))
                else:
                    own.exits[here] -= rate * probability
            else:
                self._add_branch(c, here, None, active, j, rate * probability)

    def _undisturbed(self, own: AgeClass, active: _ClockCounts, i: int, j: int) -> bool:
        """Return whether no clock starts, ends, pauses or resumes."""
        same = sum(active.values()) == sum(c.count for c in own.clocks) and bool(self.arcs[j])
        speeds = self.speeds[:, i] > 0, self.speeds[:, j] > 0
        return same and bool(
            (self.running[:, i] == self.running[:, j]).all() and (speeds[0] == speeds[1]).all()
        )

    def _add_branch(
        self, c: int, here: int, cause: int | None, active: _ClockCounts, j: int, weight: float
    ) -> None:
        fired = (
            ""
            if cause is None
            else f", when {self.general[self.classes[c].clocks[cause].owner].name} expires"
        )
        for probability, after in self._update_clocks(active, j):
            target, age = self._class(after, j, [fired])
            self.classes[c].branches[cause, age, target].append(
                (here, self._local_index(target, j), weight * probability)
            )

    def _ends(self, a: int, passing: Passages) -> Iterator[tuple[int, float]]:
        to = self.graph.target[a : a + 1]
        if not self.graph.vanishing[to[0]]:
            yield int(self.number[to[0]]), 1.0
            return
        for at in passing.spread(to)[1].tolist():
            yield int(self.number[passing.targets[at]]), float(passing.probabilities[at])

    # --- what becomes of the clocks

    def _survivors(self, own: AgeClass, expired: int | None, fired: int) -> _ClockCounts:
        """Return the clocks left by a firing, before enabling is re-evaluated."""
        resets = {self.index[name] for name in self.rules.transitions[fired].transition.resets}
        survivors: _ClockCounts = {}
        for at, c in enumerate(own.clocks):
            left = c.count - 1 if at == expired else c.count
            if left and self.index[self.general[c.owner].name] not in resets:
                moved = not c.suspended and c.owner in own.ageing
                if c.older and moved:
                    age = GROWN
                elif c.older:
                    age = SAME
                elif moved:
                    age = FRESH
                else:
                    age = NOTHING
                key = (c.owner, age, c.suspended)
                survivors[key] = survivors.get(key, 0) + left
        return survivors

    def _update_clocks(self, active: _ClockCounts, j: int) -> list[tuple[float, _ClockCounts]]:
        """Return the outcomes of stopping and starting clocks, with their probabilities."""
        outcomes = [(1.0, active)]
        for k in range(len(self.general)):
            running = sum(n for key, n in active.items() if key[0] == k and not key[2])
            missing = int(self.running[k, j]) - running
            for _ in range(abs(missing)):
                outcomes = [
                    (p * q, after)
                    for p, now in outcomes
                    for q, after in self._adjust(now, k, missing)
                ]
        return outcomes

    def _adjust(
        self, now: _ClockCounts, k: int, missing: int
    ) -> Iterator[tuple[float, _ClockCounts]]:
        """Start a random clock of transition `k` if `missing` is positive, or else stop one."""
        running = {key: n for key, n in now.items() if key[0] == k and not key[2]}
        suspended = {key: n for key, n in now.items() if key[0] == k and key[2]}
        memory = self.general[k].memory
        choices = running if missing < 0 else suspended or {(k, NOTHING, False): 1}
        total = sum(choices.values())
        for key, n in choices.items():
            after = dict(now)
            if key in now and (missing < 0 or suspended):
                after[key] -= 1
                if not after[key]:
                    del after[key]
            other = (key[0], key[1], missing < 0)
            if missing > 0 or memory is Memory.RESUME:
                after[other] = after.get(other, 0) + 1
            yield n / total, after


def _line(t: Timed) -> str:
    span = t.distribution_span or t.span
    return (
        f"line {position(span.source, span.start).line}"
        if span is not None
        else "without a place in a text"
    )
