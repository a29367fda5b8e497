"""The timed state graph of a net with discrete delays, its closed classes and averages.

Most states have one successor, and a class of such states is a cycle. States with several
successors (forks) form a small Markov chain. It is solved in rational arithmetic if that is cheap,
and otherwise in double precision.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from fractions import Fraction

import numpy as np

from spn.core import budget
from spn.core.arrays import split_by_label
from spn.core.errors import LimitExceededError, SpnError, make_error
from spn.core.graphs import find_reachable
from spn.core.grouping import index_items
from spn.core.immutable import immutable
from spn.core.net.model import Net
from spn.solvers.deterministic.steps import (
    ONE,
    TANGIBLE,
    ZERO,
    Departure,
    LargeStateError,
    State,
    Steps,
    TooManyStatesError,
)
from spn.solvers.deterministic.unboundedness import Growth, growing_places, saturate
from spn.solvers.markov.longrun import LongRun, long_run
from spn.statespace.components import closed, strong_components
from spn.statespace.space import compressed

BRANCHES_PER_STATE = 20  # that cost as much; delays with many values give few but dense states
GROWTH_CHECK_STATES = 2_000  # states explored before testing for unbounded growth
MAX_WORK = 100_000  # products of an elimination in rational numbers

Weight = Fraction | float


@immutable()
class Graph:
    """Timed states in breadth-first order.

    The branches of ``after[i]`` lead to ``targets[i]``. If `growth` is set, the graph describes
    only the long run, with the growing places saturated.
    """

    states: tuple[State, ...]
    after: tuple[Departure, ...]
    targets: tuple[tuple[int, ...], ...]
    steps: Steps
    growth: Growth | None = None

    @property
    def tangible(self) -> int:
        """The number of tangible states."""
        return sum(s.kind == TANGIBLE for s in self.states)


def explore(net: Net, max_states: int, *, growing: bool = False) -> Graph:
    """Build the state graph, or raise TooManyStatesError.

    With `growing`, places that grow without bound are saturated, which leaves the states of the
    long run.
    """
    steps = Steps(net, max_states)
    search = _Search(steps, steps.first(), frozenset())
    if growing and not search.expand(min(max_states, GROWTH_CHECK_STATES)):
        places = growing_places(net, search.states)
        endless = _Search(steps, saturate(search.states[-1], places), places)
        if places and endless.expand(min(max_states, GROWTH_CHECK_STATES)):
            g = endless.graph()
            growth = _growth(g, net, places, endless.gains)
            if growth is not None:
                return replace(g, growth=growth)
    if not search.expand(max_states):
        raise search.too_large or TooManyStatesError(search.states[-1])
    return search.graph()


class _Search:
    """Breadth-first search with saturated `places`, whose token changes go into `gains`."""

    def __init__(self, steps: Steps, first: State, places: frozenset[int]) -> None:
        self.steps = steps
        self.places = places
        self.states = [first]
        self.number = {first: 0}
        self.branches = 0
        self.too_large: LargeStateError | None = None
        self.after: list[Departure] = []
        self.targets: list[tuple[int, ...]] = []
        self.gains: list[tuple[Mapping[int, int], ...]] = []

    def expand(self, max_states: int) -> bool:
        """Continue the search up to a state limit. Return whether it is complete."""
        while len(self.after) < len(self.states):
            budget.spend(50)
            if max(len(self.states), self.branches // BRANCHES_PER_STATE) > max_states:
                return False
            at = len(self.after)
            try:
                step = self.steps.after(self.states[at])
            except LargeStateError as error:  # The long run may still be known if places grow.
                self.too_large = error
                return False
            self.after.append(step)
            self.branches += len(step.branches)
            self.targets.append(tuple(self._index(b.state) for b in step.branches))
            held = self.states[at].marking
            self.gains.append(
                tuple({i: b.state.marking[i] - held[i] for i in self.places} for b in step.branches)
            )
        return True

    def _index(self, s: State) -> int:
        if self.places:
            s = saturate(s, self.places)
        if s not in self.number:
            self.number[s] = len(self.states)
            self.states.append(s)
        return self.number[s]

    def graph(self) -> Graph:
        return Graph(tuple(self.states), tuple(self.after), tuple(self.targets), self.steps)


def _growth(
    g: Graph, net: Net, places: frozenset[int], gains: Sequence[Sequence[Mapping[int, int]]]
) -> Growth | None:
    """Return the growth rates of saturated places, if all grow and there is one class."""
    recurrent = classes(g)
    if len(recurrent) > 1:
        return None
    (c,) = recurrent
    time = length(g, c)
    more = {}
    for place in places:
        gained: Weight = ZERO
        for i, v in zip(c.states, c.visits, strict=True):
            gained = gained + v * sum(
                (
                    b.probability * gain[place]
                    for b, gain in zip(g.after[i].branches, gains[i], strict=True)
                ),
                ZERO,
            )
        if not time or gained <= 0:
            return None
        more[net.places[place].name] = float(gained / time)
    return Growth(more=more)


@immutable(kw_only=True)
class Class:
    """A closed class, with its absorption probability and relative visit frequencies."""

    states: tuple[int, ...]
    probability: Weight
    visits: tuple[Weight, ...]

    @property
    def exact(self) -> bool:
        """Whether the class was solved entirely in rational arithmetic."""
        return isinstance(self.probability, Fraction) and all(
            isinstance(v, Fraction) for v in self.visits
        )


def classes(g: Graph) -> tuple[Class, ...]:
    """Return the closed classes in order of discovery."""
    indptr = np.concatenate([[0], np.cumsum([len(t) for t in g.targets])]).astype(np.int64)
    columns = np.array([j for row in g.targets for j in row], dtype=np.int64)
    count, label = strong_components(indptr, columns)
    sources = np.repeat(np.arange(len(g.states)), np.diff(indptr))
    groups = split_by_label(label, count)
    final = [
        tuple(x.tolist())
        for x, is_closed in zip(groups, closed(count, label, sources, columns), strict=True)
        if is_closed
    ]
    final.sort(key=lambda c: c[0])
    visits = [_visits(g, c) for c in final]
    probabilities = [ONE] if len(final) == 1 else _class_probabilities(g, final)
    return tuple(
        Class(states=c, probability=p, visits=v)
        for c, p, v in zip(final, probabilities, visits, strict=True)
    )


# --- visits within a class ------------------------------------------------------------------------


def _visits(g: Graph, c: Sequence[int]) -> tuple[Weight, ...]:
    forks = [i for i in c if len(g.targets[i]) > 1]
    if not forks:
        return (ONE,) * len(c)
    flow: dict[int, Weight] = dict(
        zip(forks, stationary_visits(_fork_chain(g, forks), len(forks)), strict=True)
    )
    return _spread(g, c, flow)


def _fork_chain(g: Graph, forks: Sequence[int]) -> list[dict[int, Fraction]]:
    """Return the transition probabilities between forks, indexed by position in `forks`."""
    place = index_items(forks)
    cache: dict[int, int] = {}
    rows = []
    for i in forks:
        row: dict[int, Fraction] = {}
        for b, j in zip(g.after[i].branches, g.targets[i], strict=True):
            end = _next_stop(g, j, place, cache)
            if end in place:
                row[place[end]] = row.get(place[end], ZERO) + b.probability
        rows.append(row)
    return rows


def _next_stop(g: Graph, i: int, stops: Mapping[int, object], cache: dict[int, int]) -> int:
    """Follow a path to the first stop, to its end, or to the smallest state of its cycle."""
    path: list[int] = []
    seen: set[int] = set()
    while i not in stops and i not in cache and i not in seen and g.targets[i]:
        path.append(i)
        seen.add(i)
        (i,) = g.targets[i]
    end = cache.get(i, i)
    if i in seen:
        end = min(path[path.index(i) :])
    for j in path:
        cache[j] = end
    return end


def stationary_visits(rows: Sequence[Mapping[int, Fraction]], n: int) -> list[Weight]:
    """Return an unnormalised stationary vector, in fractions if that is cheap."""
    exact = _rational_gth(rows)
    if exact is not None:
        return list(exact)
    return [float(x) for x in _solve_in_floats(rows, n, 0).pi]


def _solve_in_floats(rows: Sequence[Mapping[int, Fraction]], size: int, first: int) -> LongRun:
    """Solve a chain from the state `first`. The states after the last row are absorbing."""
    source = np.array([k for k, row in enumerate(rows) for _ in row], dtype=np.int64)
    target = np.array([j for row in rows for j in row], dtype=np.int64)
    probability = np.array([float(p) for row in rows for p in row.values()])
    start = np.zeros(size)
    start[first] = 1.0
    return long_run(compressed(size, source, target, probability), start)


def _rational_gth(rows: Sequence[Mapping[int, Fraction]]) -> list[Fraction] | None:
    """Solve a chain by sparse elimination in fractions. Return None beyond ``MAX_WORK``.

    Source: Grassmann, Taksar and Heyman, Oper. Res. 33 (1985) 1107, doi:10.1287/opre.33.5.1107.
    """
    p = [{j: x for j, x in row.items() if j != i} for i, row in enumerate(rows)]
    before: list[set[int]] = [set() for _ in rows]
    for i, row in enumerate(p):
        for j in row:
            before[j].add(i)
    work = 0
    for k in range(len(p) - 1, 0, -1):
        budget.spend(5 * len(p[k]) * len(before[k]))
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
    visits = [ONE]
    for k in range(1, len(p)):
        visits.append(sum((visits[i] * p[i][k] for i in before[k] if i < k), ZERO))
    return visits


def _spread(g: Graph, c: Sequence[int], flow: dict[int, Weight]) -> tuple[Weight, ...]:
    """Propagate visit frequencies from the forks to all states of a class."""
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
            total[j] = total[j] + total[i] * b.probability
            waiting[j] -= 1
            if not waiting[j]:
                ready.append(j)
    return tuple(total[i] for i in c)


# --- which class ----------------------------------------------------------------------------------


def _class_probabilities(g: Graph, final: Sequence[Sequence[int]]) -> list[Weight]:
    """Return the absorption probability of each closed class from state 0."""
    owner = {i: k for k, c in enumerate(final) for i in c}
    forks = [i for i in range(len(g.states)) if len(g.targets[i]) > 1 and i not in owner]
    stops = {**index_items(forks), **dict.fromkeys(owner, -1)}
    cache: dict[int, int] = {}
    rows: list[dict[int, Fraction]] = []
    for i in forks:
        row: dict[int, Fraction] = {}
        for b, j in zip(g.after[i].branches, g.targets[i], strict=True):
            end = _next_stop(g, j, stops, cache)
            key = len(forks) + owner[end] if end in owner else stops[end]
            row[key] = row.get(key, ZERO) + b.probability
        rows.append(row)
    first = _next_stop(g, 0, stops, cache)
    if first in owner:
        return [ONE if k == owner[first] else ZERO for k in range(len(final))]
    return _absorption(rows, stops[first], len(final))


def _absorption(rows: list[dict[int, Fraction]], first: int, ends: int) -> list[Weight]:
    """Return the probabilities of the absorbing states n, n + 1, ... by restarting there."""
    n = len(rows)
    order = {
        first: 0,
        **{k: at for at, k in enumerate((k for k in range(n + ends) if k != first), start=1)},
    }
    restarts = [{first: ONE}] * ends
    renumbered: list[dict[int, Fraction]] = [{} for _ in order]
    for k, row in enumerate([*rows, *restarts]):
        renumbered[order[k]] = {order[j]: x for j, x in row.items()}
    exact = _rational_gth(_redirect_unreachable(renumbered))
    if exact is None:
        return _float_absorption(rows, first, ends)
    visits = [exact[order[n + e]] for e in range(ends)]
    return [v / sum(visits) for v in visits]


def _redirect_unreachable(rows: list[dict[int, Fraction]]) -> list[dict[int, Fraction]]:
    """Redirect the states that are unreachable from state 0 to state 0."""
    visited = find_reachable([0], rows.__getitem__)
    return [row if k in visited else {0: ONE} for k, row in enumerate(rows)]


def _float_absorption(
    rows: Sequence[Mapping[int, Fraction]], first: int, ends: int
) -> list[Weight]:
    n = len(rows)
    solution = _solve_in_floats(rows, n + ends, first)
    probabilities = {int(c.states[0]) - n: c.probability for c in solution.classes}
    return [probabilities.get(e, 0.0) for e in range(ends)]


# --- averages -------------------------------------------------------------------------------------


def average(
    g: Graph,
    c: Class,
    rate: Callable[[int], Weight] | None,
    firing: Callable[[int, int], Weight] | None,
) -> Weight:
    """Return the mean rate and impulse reward per second in a class.

    The class must be absorbing or take positive time.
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
                    total = total + v * b.probability * firing(i, b.fired)
    return total / time


def length(g: Graph, c: Class) -> Weight:
    """Return the visit-weighted duration of a class. For a cycle this is the period."""
    total: Weight = ZERO
    for i, v in zip(c.states, c.visits, strict=True):
        total = total + v * (g.after[i].wait or ZERO)
    return total


def find_period(g: Graph) -> tuple[Fraction, Fraction | None] | None:
    """Return the length of the transient and the period, or None if the schedule is random.

    The period is None if the schedule ends. Ties that lead to the same state are not random.
    """
    seen: dict[int, Fraction] = {}
    time = ZERO
    i = _next_timed_state(g, 0)
    while i is not None and i not in seen:
        seen[i] = time
        wait = g.after[i].wait
        if wait is None:
            return time, None
        time += wait
        following = {_next_timed_state(g, j) for j in g.targets[i]}
        (i,) = following if len(following) == 1 else (None,)
    return None if i is None else (seen[i], time - seen[i])


def _next_timed_state(g: Graph, i: int) -> int | None:
    """Return the next state in which time passes, or None unless it is unique."""
    reached = find_reachable([i], lambda j: g.targets[j] if g.after[j].wait == 0 else ())
    successors = [j for j in reached if g.after[j].wait != 0]
    return successors[0] if len(successors) == 1 else None


def state_limit_error(net: Net, error: TooManyStatesError, max_states: int) -> SpnError:
    """Build the error for the state limit, naming the fullest places."""
    full = sorted(
        ((k, p) for p, k in zip(net.places, error.state.marking, strict=True) if k),
        key=lambda x: -x[0],
    )[:3]
    marking = ", ".join(f"{p.name}={k}" for k, p in full) or "(empty)"
    if isinstance(error, LargeStateError):
        return make_error(
            LimitExceededError,
            "E0671",
            f"no schedule: a state has more than {error.excess}",
            help="check whether the net grows without bound; otherwise count tokens in larger units",
            notes=(f"its fullest places: {marking}",),
        )
    return make_error(
        LimitExceededError,
        "E0671",
        f"no schedule within {max_states:,} states: markings with remaining times do not repeat "
        "soon "
        "enough",
        help="raise max_states, round the delays to a common unit, or simulate; a net whose "
        "tokens grow without bound has no schedule",
        notes=(f"one of the last markings: {marking}",),
    )
