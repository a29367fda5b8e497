"""The tangible markings of a net with general clocks at once, and the classes of clock ages in
them: at most one age is not known.

An *epoch* begins whenever a clock starts, ends, is suspended or goes on. Clocks that began together
have one age, so that at the beginning of an epoch those alive fall into groups: those just drawn,
of age 0, and older ones. Where all older ones share one age, as where two clocks overlap at a time,
or where a fork starts many and they end one by one, the state is a marking, the clocks of both
groups, and one number: a stochastic state class of one dimension (E. Vicario, L. Sassoli and L.
Carnevali, IEEE Trans. Softw. Eng. 35 (2009) 703, doi:10.1109/TSE.2009.36; A. Horvath, M. Paolieri,
L. Ridi and E. Vicario, Perform. Eval. 69 (2012) 315). Nets in which more ages are unknown at once
are refused, with the transitions and the marking.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

import numpy as np

from spn.core import budget
from spn.core.errors import AnalysisError, NotApplicableError, make_error
from spn.core.measure import FiringRate, Primitive
from spn.core.net import semantics
from spn.core.net.model import Memory, Net, Timed, transition_index
from spn.core.source import position
from spn.solvers.state_classes.semi_markov_space import exponentials, general
from spn.statespace import batch as many
from spn.statespace.explore import absorbing, firing_values, initial_distribution, state_rewards
from spn.statespace.graph import explore_graph
from spn.statespace.space import Floats, Graph, Ints, Limits
from spn.statespace.vanishing import Passages, passages

CODE = "E0694"
HELP = "use --method phase-type, or simulate"
MAX_CLASSES = 3_000
# what the age of the older clocks is after an epoch of length x
NOTHING, FRESH, SAME, GROWN = "nothing", "fresh", "same", "grown"


@dataclass(frozen=True, slots=True, order=True)
class Alive:
    """``count`` clocks of general transition ``owner``, just drawn or ``older``; ``suspended`` ones
    are not enabled.
    """

    owner: int
    older: bool
    suspended: bool
    count: int


Clocks = tuple[Alive, ...]
# how many clocks, by owner, what becomes of their age, and whether they are suspended
_Alive = dict[tuple[int, str, bool], int]


@dataclass(slots=True)
class Class:
    """``clocks`` alive, of which those of the owners in ``ageing`` advance; ``markings``: the
    tangible markings (numbers) it visits.

    ``kept``: triplets of places in ``markings`` and the rate of an exponential firing that leaves
    all clocks alone; ``exits``: the rate of all firings out of each. ``ways``: by cause (the place
    in ``clocks`` of the clock that expires, None for exponential firings), what the age of older
    clocks becomes, and the class that follows: triplets of places in both and chances, or rates.
    """

    clocks: Clocks
    ageing: frozenset[int]
    markings: list[int] = field(default_factory=list)
    place: dict[int, int] = field(default_factory=dict)
    kept: list[tuple[int, int, float]] = field(default_factory=list)
    exits: list[float] = field(default_factory=list)
    ways: dict[tuple[int | None, str, int], list[tuple[int, int, float]]] = field(
        default_factory=lambda: defaultdict(list)
    )

    @property
    def aged(self) -> bool:
        """Whether there are older clocks, so that their age belongs to the state."""
        return any(c.older for c in self.clocks)

    def moving(self) -> list[int]:
        """The places in ``clocks`` of those that advance."""
        return [i for i, c in enumerate(self.clocks) if not c.suspended and c.owner in self.ageing]


@dataclass(frozen=True, slots=True, kw_only=True)
class AgeClasses:
    """``general``: the transitions with clocks, each at its ``speed`` wherever it runs.
    ``initial``: class, place in it, probability. ``flowing`` maps a primitive to its mean per
    second in each tangible marking (n), ``completing`` to what an expiry of each general transition
    adds there (transitions, n). ``dead``, ``stuck``: markings from which nothing leads, as those of
    a :class:`spn.statespace.space.StateSpace`.
    """

    general: tuple[Timed, ...]
    speed: Floats
    classes: list[Class]
    initial: list[tuple[int, int, float]]
    flowing: dict[Primitive, Floats]
    completing: dict[Primitive, Floats]
    markings: Ints
    dead: frozenset[int]
    stuck: frozenset[int]
    vanishing: int


def age_classes(net: Net, wanted: Sequence[Primitive], limits: Limits) -> AgeClasses:
    """Explore a net. AnalysisError E0694 where more than one age is unknown at once, a clock
    changes its speed, or classes are too many.
    """
    return _Explored(net, limits).result(wanted)


class _Explored:
    def __init__(self, net: Net, limits: Limits) -> None:
        self.net, self.limits = net, limits
        self.general = general(net)
        self.plain = exponentials(net, self.general)
        self.graph: Graph = explore_graph(self.plain, limits)
        self.rules = semantics.rules(self.plain)
        self.index = transition_index(net)
        self.owner = {self.index[t.name]: k for k, t in enumerate(self.general)}
        self.tangible = np.flatnonzero(~self.graph.vanishing)
        self.number: Ints = np.cumsum(~self.graph.vanishing) - 1
        self.rows: Ints = np.asarray(self.graph.markings[self.tangible])
        self.running = self._running()
        self.arcs = self._arcs()
        self.speeds = self._speeds()
        self.classes: list[Class] = []
        self.known: dict[tuple[Clocks, frozenset[int]], int] = {}
        self.queue: list[tuple[int, int]] = []

    def _running(self) -> Ints:
        """How many clocks of each general transition run in each tangible marking."""
        b = many.batch(semantics.rules(self.net))
        found = [many.running(b, self.index[t.name], self.rows) for t in self.general]
        return np.array(found, dtype=np.int64).reshape(len(found), len(self.rows))

    def _arcs(self) -> list[list[int]]:
        """The arcs out of each tangible marking."""
        found: list[list[int]] = [[] for _ in self.tangible]
        for a in np.flatnonzero(~self.graph.vanishing[self.graph.source]).tolist():
            found[int(self.number[self.graph.source[a]])].append(a)
        return found

    def _speeds(self) -> Floats:
        """The speed of each general transition's clocks, 0 in the markings in which they do not
        run: (transitions, markings).
        """
        found = np.zeros(self.running.shape)
        for i, arcs in enumerate(self.arcs):
            for a in arcs:
                k = self.owner.get(int(self.graph.transition[a]))
                if k is not None:
                    found[k, i] = float(self.graph.weight[a]) / int(self.running[k, i])
        for t, own in zip(self.general, found, strict=True):
            some = own[own > 0]
            if len(some) and some.max() > some.min() * (1 + 1e-12):
                raise self._refused([t], f"the clock of {t.name} changes its speed", "")
        return found

    def _refused(self, transitions: Sequence[Timed], what: str, where: str) -> AnalysisError:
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

    def result(self, wanted: Sequence[Primitive]) -> AgeClasses:
        firing = [p for p in wanted if isinstance(p, FiringRate)]
        values = firing_values(self.rules, self.graph, firing)
        passing = passages(self.rules, self.graph, values, self.limits.memory)
        start = initial_distribution(self.graph, passing, self.number, len(self.rows))
        initial = []
        for i in np.flatnonzero(start).tolist():
            for chance, after in self._in_line({}, i):
                c, _ = self._class(after, i, [])
                initial.append((c, self._placed(c, i), chance * float(start[i])))
        while self.queue:
            budget.check()
            self._followed(*self.queue.pop(), passing)
        others = [p for p in wanted if not isinstance(p, FiringRate)]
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
        self, firing: Sequence[Primitive], values: Floats, passing: Passages
    ) -> tuple[dict[Primitive, Floats], dict[Primitive, Floats]]:
        """What exponential firings collect per second in each marking, and what each expiry
        collects there.
        """
        flows, ends = (
            np.zeros((len(firing), len(self.rows))),
            np.zeros((len(firing), len(self.general), len(self.rows))),
        )
        for i, arcs in enumerate(self.arcs):
            for a in arcs:
                found = values[a] + passing.rewards[self.graph.target[a]]
                k = self.owner.get(int(self.graph.transition[a]))
                if k is None:
                    flows[:, i] += float(self.graph.weight[a]) * found
                else:
                    ends[:, k, i] = found
        return dict(zip(firing, flows, strict=True)), dict(zip(firing, ends, strict=True))

    def _class(self, alive: _Alive, i: int, told: Sequence[str]) -> tuple[int, str]:
        """The class of a marking entered with these clocks, by owner, age and whether suspended;
        and what became of the age.
        """
        if not self.arcs[i]:
            alive = {}
        ages = sorted({age for _, age, _ in alive if age != NOTHING})
        if len(ages) > 1:
            involved = [
                self.general[k] for k in sorted({k for k, age, _ in alive if age != NOTHING})
            ]
            names = " and ".join(dict.fromkeys(t.name for t in involved))
            marking = semantics.marking_text(self.net, tuple(self.rows[i].tolist()))
            raise self._refused(
                involved,
                f"the clocks of {names} have ages of their own",
                f", in marking {marking}{' '.join(told)}",
            )
        clocks = tuple(
            sorted(
                Alive(k, age != NOTHING, suspended, n) for (k, age, suspended), n in alive.items()
            )
        )
        ageing = frozenset(
            c.owner for c in clocks if not c.suspended and self.speeds[c.owner, i] > 0
        )
        key = clocks, ageing
        if key not in self.known:
            if len(self.classes) >= MAX_CLASSES:
                raise self._refused(
                    list(self.general),
                    f"there are more than {MAX_CLASSES:,} classes of clock ages",
                    "",
                )
            self.known[key] = len(self.classes)
            self.classes.append(Class(clocks=clocks, ageing=ageing))
        return self.known[key], ages[0] if ages else NOTHING

    def _placed(self, c: int, i: int) -> int:
        own = self.classes[c]
        if i not in own.place:
            own.place[i] = len(own.markings)
            own.markings.append(i)
            own.exits.append(0.0)
            self.queue.append((c, i))
        return own.place[i]

    def _followed(self, c: int, i: int, passing: Passages) -> None:
        own, here = self.classes[c], self.classes[c].place[i]
        for a in self.arcs[i]:
            t = int(self.graph.transition[a])
            k = self.owner.get(t)
            if k is None:
                self._exponential(c, here, i, a, list(self._ends(a, passing)))
                continue
            for at in own.moving():
                if own.clocks[at].owner == k:
                    for j, chance in self._ends(a, passing):
                        self._way(c, here, at, self._survivors(own, at, t), j, chance)

    def _exponential(
        self, c: int, here: int, i: int, a: int, ends: Sequence[tuple[int, float]]
    ) -> None:
        own, rate = self.classes[c], float(self.graph.weight[a])
        own.exits[here] += rate
        for j, chance in ends:
            alive = self._survivors(own, None, int(self.graph.transition[a]))
            if own.ageing and self._undisturbed(own, alive, i, j):
                if i != j:
                    own.kept.append((here, self._placed(c, j), rate * chance))
                else:
                    own.exits[here] -= rate * chance
            else:
                self._way(c, here, None, alive, j, rate * chance)

    def _undisturbed(self, own: Class, alive: _Alive, i: int, j: int) -> bool:
        """No clock starts, ends, or begins or ceases to advance."""
        same = sum(alive.values()) == sum(c.count for c in own.clocks) and bool(self.arcs[j])
        speeds = self.speeds[:, i] > 0, self.speeds[:, j] > 0
        return same and bool(
            (self.running[:, i] == self.running[:, j]).all() and (speeds[0] == speeds[1]).all()
        )

    def _way(
        self, c: int, here: int, cause: int | None, alive: _Alive, j: int, weight: float
    ) -> None:
        fired = (
            ""
            if cause is None
            else f", when {self.general[self.classes[c].clocks[cause].owner].name} expires"
        )
        for chance, after in self._in_line(alive, j):
            target, age = self._class(after, j, [fired])
            self.classes[c].ways[cause, age, target].append(
                (here, self._placed(target, j), weight * chance)
            )

    def _ends(self, a: int, passing: Passages) -> Iterator[tuple[int, float]]:
        to = self.graph.target[a : a + 1]
        if not self.graph.vanishing[to[0]]:
            yield int(self.number[to[0]]), 1.0
            return
        for at in passing.spread(to)[1].tolist():
            yield int(self.number[passing.targets[at]]), float(passing.probabilities[at])

    # --- what becomes of the clocks

    def _survivors(self, own: Class, expired: int | None, fired: int) -> _Alive:
        """The clocks alive just after a firing, before they are brought in line, by owner, age and
        whether suspended.
        """
        resets = {self.index[name] for name in self.rules.transitions[fired].transition.resets}
        found: _Alive = {}
        for at, c in enumerate(own.clocks):
            left = c.count - (at == expired)
            if left and self.index[self.general[c.owner].name] not in resets:
                moved = not c.suspended and c.owner in own.ageing
                age = (GROWN if moved else SAME) if c.older else (FRESH if moved else NOTHING)
                key = (c.owner, age, c.suspended)
                found[key] = found.get(key, 0) + left
        return found

    def _in_line(self, alive: _Alive, j: int) -> list[tuple[float, _Alive]]:
        """Clocks in excess are stopped, missing ones go on or are drawn: all ways, with their
        chances.
        """
        found = [(1.0, alive)]
        for k in range(len(self.general)):
            found = [
                (p * q, after)
                for p, now in found
                for q, after in self._adjusted(now, k, int(self.running[k, j]))
            ]
        return found

    def _adjusted(self, now: _Alive, k: int, wanted: int) -> Iterator[tuple[float, _Alive]]:
        """One clock of a transition is chosen at random at a time, until as many run as are
        wanted.
        """
        running = {key: n for key, n in now.items() if key[0] == k and not key[2]}
        suspended = {key: n for key, n in now.items() if key[0] == k and key[2]}
        missing = wanted - sum(running.values())
        if not missing:
            yield 1.0, now
            return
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
            for chance, then in self._adjusted(after, k, wanted):
                yield chance * n / total, then


def _line(t: Timed) -> str:
    span = t.distribution_span or t.span
    return (
        f"line {position(span.source, span.start).line}"
        if span is not None
        else "without a place in a text"
    )
