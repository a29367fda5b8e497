"""All states that a net with finitely many delays can reach, as a graph; its closed classes; exact
averages over them.

Most states have one successor: chance enters where a tie, an immediate or a delay has several
outcomes. A class without chance is a cycle, and its averages are sums. In others the visits to the
states with several successors (*forks*) are the stationary vector of a small chain, solved in
rational numbers where that is cheap, else in double precision.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from fractions import Fraction

import numpy as np

from spn.core import budget
from spn.core.errors import (
    LimitExceededError,
    SpnError,
    make_error,
)
from spn.core.net.model import Net
from spn.solvers.deterministic.steps import ONE, TANGIBLE, ZERO, State, Step, Steps
from spn.solvers.deterministic.unboundedness import Growth, gathering, plenty
from spn.solvers.markov.longrun import long_run
from spn.statespace.components import closed, members, strong_components
from spn.statespace.space import compressed

LOOKED_AT = 2_000  # states after which tokens that gather are looked for
MAX_WORK = 100_000  # products of an elimination in rational numbers

Weight = Fraction | float


@dataclass(frozen=True, slots=True)
class Graph:
    """``states`` in the order met; ``after[i]``: what follows state i, its branches leading to the
    states ``targets[i]``. With ``growth``, states of the long run only, with plenty of tokens where
    they gather.
    """

    states: tuple[State, ...]
    after: tuple[Step, ...]
    targets: tuple[tuple[int, ...], ...]
    steps: Steps
    growth: Growth | None = None

    @property
    def tangible(self) -> int:
        return sum(s.kind == TANGIBLE for s in self.states)


class TooMany(Exception):
    """More states than allowed; ``state`` is one of the last met."""

    def __init__(self, state: State) -> None:
        super().__init__()
        self.state = state


def explore(net: Net, most: int, *, growing: bool = False) -> Graph:
    """All states; TooMany beyond ``most`` of them. With ``growing``, places in which tokens gather
    for ever are taken to hold plenty, where that shows after a while, so that the states are those
    of the long run. Errors of markings that mean nothing are those of
    :mod:`spn.core.net.semantics`.
    """
    steps = Steps(net)
    search = _Search(steps, steps.first(), frozenset())
    if growing and not search.to(min(most, LOOKED_AT)):
        places = gathering(net, search.states)
        endless = _Search(steps, plenty(search.states[-1], places), places)
        if places and endless.to(min(most, LOOKED_AT)):
            g = endless.graph()
            growth = _growth(g, net, places, endless.gains)
            if growth is not None:
                return replace(g, growth=growth)
    if not search.to(most):
        raise TooMany(search.states[-1])
    return search.graph()


class _Search:
    """States met in breadth-first order, those in some places up to how many tokens they hold:
    ``gains`` of each branch.
    """

    def __init__(self, steps: Steps, first: State, places: frozenset[int]) -> None:
        self.steps, self.places = steps, places
        self.states = [first]
        self.number = {first: 0}
        self.after: list[Step] = []
        self.targets: list[tuple[int, ...]] = []
        self.gains: list[tuple[Mapping[int, int], ...]] = []

    def to(self, most: int) -> bool:
        """Go on until all states are known, or as many as allowed: then false."""
        while len(self.after) < len(self.states):
            budget.check()
            if len(self.states) > most:
                return False
            at = len(self.after)
            step = self.steps.after(self.states[at])
            self.after.append(step)
            self.targets.append(tuple(self._met(b.state) for b in step.branches))
            held = self.states[at].marking
            self.gains.append(
                tuple({i: b.state.marking[i] - held[i] for i in self.places} for b in step.branches)
            )
        return True

    def _met(self, s: State) -> int:
        if self.places:
            s = plenty(s, self.places)
        if s not in self.number:
            self.number[s] = len(self.states)
            self.states.append(s)
        return self.number[s]

    def graph(self) -> Graph:
        return Graph(tuple(self.states), tuple(self.after), tuple(self.targets), self.steps)


def _growth(
    g: Graph, net: Net, places: frozenset[int], gains: Sequence[Sequence[Mapping[int, int]]]
) -> Growth | None:
    """The mean flow into places taken to hold plenty, None where they do not all gain or there are
    several closed classes.
    """
    found = classes(g)
    if len(found) > 1:
        return None
    (c,) = found
    time = length(g, c)
    more = {}
    for place in places:
        gained: Weight = ZERO
        for i, v in zip(c.states, c.visits, strict=True):
            gained = gained + v * sum(
                (
                    b.chance * gain[place]
                    for b, gain in zip(g.after[i].branches, gains[i], strict=True)
                ),
                ZERO,
            )
        if not time or gained <= 0:
            return None
        more[net.places[place].name] = float(gained / time)
    return Growth(more=more)


@dataclass(frozen=True, slots=True, kw_only=True)
class Class:
    """A closed class: its ``states``; the ``probability`` of ending in it; ``visits`` of each
    state, relative to one another. ``exact`` where they are rational.
    """

    states: tuple[int, ...]
    probability: Weight
    visits: tuple[Weight, ...]

    @property
    def exact(self) -> bool:
        return isinstance(self.probability, Fraction) and all(
            isinstance(v, Fraction) for v in self.visits
        )


def classes(g: Graph) -> tuple[Class, ...]:
    """The closed classes, in the order in which they are met."""
    indptr = np.concatenate([[0], np.cumsum([len(t) for t in g.targets])]).astype(np.int64)
    columns = np.array([j for row in g.targets for j in row], dtype=np.int64)
    count, label = strong_components(indptr, columns)
    sources = np.repeat(np.arange(len(g.states)), np.diff(indptr))
    groups = members(count, label)
    final = [
        tuple(x.tolist())
        for x, shut in zip(groups, closed(count, label, sources, columns), strict=True)
        if shut
    ]
    final.sort(key=lambda c: c[0])
    visits = [_visits(g, c) for c in final]
    chances = [ONE] if len(final) == 1 else _chances(g, final)
    return tuple(
        Class(states=c, probability=p, visits=v)
        for c, p, v in zip(final, chances, visits, strict=True)
    )


# --- visits within a class ------------------------------------------------------------------------


def _visits(g: Graph, c: Sequence[int]) -> tuple[Weight, ...]:
    forks = [i for i in c if len(g.targets[i]) > 1]
    if not forks:
        return (ONE,) * len(c)
    flow: dict[int, Weight] = dict(
        zip(forks, _stationary(_between(g, forks), len(forks)), strict=True)
    )
    return _spread(g, c, flow)


def _between(g: Graph, forks: Sequence[int]) -> list[dict[int, Fraction]]:
    """The chances from fork to fork, by their places in the list; what leads elsewhere is left
    out.
    """
    place = {i: k for k, i in enumerate(forks)}
    known: dict[int, int] = {}
    rows = []
    for i in forks:
        row: dict[int, Fraction] = {}
        for b, j in zip(g.after[i].branches, g.targets[i], strict=True):
            end = _next_stop(g, j, place, known)
            if end in place:
                row[place[end]] = row.get(place[end], ZERO) + b.chance
        rows.append(row)
    return rows


def _next_stop(g: Graph, i: int, stops: Mapping[int, object], known: dict[int, int]) -> int:
    """The first of the stops on the way from a state, or where the way ends or begins to repeat
    (its least state).
    """
    way: list[int] = []
    seen: set[int] = set()
    while i not in stops and i not in known and i not in seen and g.targets[i]:
        way.append(i)
        seen.add(i)
        (i,) = g.targets[i]
    end = known.get(i, i)
    if i in seen:
        end = min(way[way.index(i) :])
    for j in way:
        known[j] = end
    return end


def _stationary(rows: Sequence[Mapping[int, Fraction]], n: int) -> list[Weight]:
    """The stationary vector of an irreducible chain, unscaled: rational where elimination is cheap,
    else in double precision.
    """
    exact = _eliminated(rows)
    if exact is not None:
        return list(exact)
    source = np.array([k for k, row in enumerate(rows) for _ in row], dtype=np.int64)
    target = np.array([j for row in rows for j in row], dtype=np.int64)
    chance = np.array([float(p) for row in rows for p in row.values()])
    start = np.zeros(n)
    start[0] = 1.0
    return [float(x) for x in long_run(compressed(n, source, target, chance), start).pi]


def _eliminated(rows: Sequence[Mapping[int, Fraction]]) -> list[Fraction] | None:
    """By sparse elimination without subtraction, the last state first (Grassmann, Taksar and
    Heyman, Oper. Res. 33 (1985) 1107, doi:10.1287/opre.33.5.1107); None beyond ``MAX_WORK``.
    """
    p = [{j: x for j, x in row.items() if j != i} for i, row in enumerate(rows)]
    before: list[set[int]] = [set() for _ in rows]
    for i, row in enumerate(p):
        for j in row:
            before[j].add(i)
    work = 0
    for k in range(len(p) - 1, 0, -1):
        on = {j: x for j, x in p[k].items() if j < k}
        out = sum(on.values(), ZERO)
        for i in [i for i in before[k] if i < k]:
            share = p[i][k] = p[i][k] / out
            for j, x in on.items():
                if i != j:
                    p[i][j] = p[i].get(j, ZERO) + share * x
                    before[j].add(i)
            work += len(on)
        if work > MAX_WORK:
            return None
    found = [ONE]
    for k in range(1, len(p)):
        found.append(sum((found[i] * p[i][k] for i in before[k] if i < k), ZERO))
    return found


def _spread(g: Graph, c: Sequence[int], flow: dict[int, Weight]) -> tuple[Weight, ...]:
    """From the visits to the forks those to all states: what enters a state is the sum over those
    before it.
    """
    waiting = dict.fromkeys(c, 0)
    for i in c:
        for j in g.targets[i]:
            waiting[j] += 1
    total: dict[int, Weight] = {i: flow.get(i, ZERO) for i in c}
    ready = list(flow)
    while ready:
        i = ready.pop()
        for b, j in zip(g.after[i].branches, g.targets[i], strict=True):
            if j in flow:
                continue
            total[j] = total[j] + total[i] * b.chance
            waiting[j] -= 1
            if not waiting[j]:
                ready.append(j)
    return tuple(total[i] for i in c)


# --- which class ----------------------------------------------------------------------------------


def _chances(g: Graph, final: Sequence[Sequence[int]]) -> list[Weight]:
    """The probability of ending in each closed class, from state 0."""
    owner = {i: k for k, c in enumerate(final) for i in c}
    forks = [i for i in range(len(g.states)) if len(g.targets[i]) > 1 and i not in owner]
    stops = {**{i: k for k, i in enumerate(forks)}, **dict.fromkeys(owner, -1)}
    known: dict[int, int] = {}
    rows: list[dict[int, Fraction]] = []
    for i in forks:
        row: dict[int, Fraction] = {}
        for b, j in zip(g.after[i].branches, g.targets[i], strict=True):
            end = _next_stop(g, j, stops, known)
            key = len(forks) + owner[end] if end in owner else stops[end]
            row[key] = row.get(key, ZERO) + b.chance
        rows.append(row)
    first = _next_stop(g, 0, stops, known)
    if first in owner:
        return [ONE if k == owner[first] else ZERO for k in range(len(final))]
    return _absorbed(rows, stops[first], len(final))


def _absorbed(rows: list[dict[int, Fraction]], first: int, ends: int) -> list[Weight]:
    """The chances of the ends n, n + 1, … from state ``first`` of a chain: as the visits to them
    when it starts anew from each.
    """
    n = len(rows)
    order = {
        first: 0,
        **{k: at for at, k in enumerate((k for k in range(n + ends) if k != first), start=1)},
    }
    anew = [{first: ONE}] * ends
    renumbered: list[dict[int, Fraction]] = [{} for _ in order]
    for k, row in enumerate([*rows, *anew]):
        renumbered[order[k]] = {order[j]: x for j, x in row.items()}
    exact = _eliminated(_reached(renumbered))
    if exact is None:
        return _absorbed_in_doubles(rows, first, ends)
    visits = [exact[order[n + e]] for e in range(ends)]
    return [v / sum(visits) for v in visits]


def _reached(rows: list[dict[int, Fraction]]) -> list[dict[int, Fraction]]:
    """The same chain, in which a state that is never met from state 0 goes there at once."""
    met, work = {0}, [0]
    while work:
        new = [j for j in rows[work.pop()] if j not in met]
        met.update(new)
        work.extend(new)
    return [row if k in met else {0: ONE} for k, row in enumerate(rows)]


def _absorbed_in_doubles(
    rows: Sequence[Mapping[int, Fraction]], first: int, ends: int
) -> list[Weight]:
    n = len(rows)
    source = np.array([k for k, row in enumerate(rows) for _ in row], dtype=np.int64)
    target = np.array([j for row in rows for j in row], dtype=np.int64)
    chance = np.array([float(p) for row in rows for p in row.values()])
    start = np.zeros(n + ends)
    start[first] = 1.0
    found = long_run(compressed(n + ends, source, target, chance), start)
    chances = {int(c.states[0]) - n: c.probability for c in found.classes}
    return [chances.get(e, 0.0) for e in range(ends)]


# --- averages -------------------------------------------------------------------------------------


def average(
    g: Graph,
    c: Class,
    rate: Callable[[int], Weight] | None,
    firing: Callable[[int, int], Weight] | None,
) -> Weight:
    """The mean per second, over a class, of a rate in each state and of what each firing (state,
    transition) brings.

    A class in which nothing moves has the rate of its one state. ZeroTime where no time passes in
    the class.
    """
    if g.after[c.states[0]].wait is None:
        return rate(c.states[0]) if rate is not None else ZERO
    time = length(g, c)
    total: Weight = ZERO
    for i, v in zip(c.states, c.visits, strict=True):
        step = g.after[i]
        if rate is not None and step.wait:
            total = total + v * rate(i) * step.wait
        if firing is not None:
            for b in step.branches:
                if b.fired is not None:
                    total = total + v * b.chance * firing(i, b.fired)
    return total / time


def length(g: Graph, c: Class) -> Weight:
    """The time that the visits of a class take; of a cycle, its period."""
    total: Weight = ZERO
    for i, v in zip(c.states, c.visits, strict=True):
        total = total + v * (g.after[i].wait or ZERO)
    return total


def lead(g: Graph) -> tuple[Fraction, Fraction | None] | None:
    """When a course begins to repeat, and its period (None: it ends in a marking in which nothing
    happens any more). None where chance decides what is met; ties whose outcomes lead to one and
    the same state decide nothing.
    """
    seen: dict[int, Fraction] = {}
    time = ZERO
    i = _next_lasting(g, 0)
    while i is not None and i not in seen:
        seen[i] = time
        wait = g.after[i].wait
        if wait is None:
            return time, None
        time += wait
        following = {_next_lasting(g, j) for j in g.targets[i]}
        (i,) = following if len(following) == 1 else (None,)
    return None if i is None else (seen[i], time - seen[i])


def _next_lasting(g: Graph, i: int) -> int | None:
    """The one state in which time passes that follows in zero time; None where there are several,
    or none.
    """
    found: set[int] = set()
    seen, work = {i}, [i]
    while work:
        j = work.pop()
        if g.after[j].wait != 0:
            found.add(j)
        else:
            new = [k for k in g.targets[j] if k not in seen]
            seen.update(new)
            work.extend(new)
    return found.pop() if len(found) == 1 else None


def growing(net: Net, state: State, most: int) -> SpnError:
    """The refusal where no end of states was found, naming the places that hold most tokens."""
    full = sorted(
        ((k, p) for p, k in zip(net.places, state.marking, strict=True) if k), key=lambda x: -x[0]
    )[:3]
    shown = ", ".join(f"{p.name}={k}" for k, p in full) or "(empty)"
    return make_error(
        LimitExceededError,
        "E0671",
        f"no schedule within {most:,} states: markings with remaining times do not repeat soon "
        "enough",
        help="raise max_states, round the delays to a common unit, or simulate; a net whose "
        "tokens grow without end has no schedule",
        notes=(f"one of the last markings: {shown}",),
    )
