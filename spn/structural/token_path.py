"""The places that tokens traverse between two transitions, and their ordering.

A set S of places is a *token path* from t1 to t2 if t1 adds one token to S, t2 removes one, and no
other transition changes the total. Candidates lie on directed paths from t1 to t2. Only minimal
sets count, which excludes resources that are acquired and released in between. If several remain,
their initial token counts must agree, or the path is ambiguous, and all must be FIFO for the path to be.

If there is no such set, t1 and t2 may add and remove *batches*: any number of tokens, which may
depend on the marking. Each token of a batch has its own delay.

The path is FIFO if it never holds more than one token, or if it is a chain: each place has one
producer and one consumer, which is immediate or single-server. With n initial tokens, the k-th
token that t1 adds is then token k + n of those that t2 removes.

Tokens overtake each other at a transition with several servers. They enter service in order of
arrival, so if no clock is ever discarded, the k-th token of its input place leaves when its k-th
clock expires. On any other path, only the mean delay is determined (Little, Operations Research 9,
1961).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from functools import reduce

from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import ONE, Node, tokens
from spn.core.immutable import immutable
from spn.core.net.model import (
    ArcKind,
    Memory,
    Net,
    Order,
    Timed,
    Transition,
    initial_marking,
    place_index,
    transition_index,
)
from spn.core.net.phase_expansion import is_persistent
from spn.core.net.token_clocks import clocked_input
from spn.structural.incidence import Incidence, constant, express_changes, incidence
from spn.structural.proof import prove

MAX_SETS = 2000  # sets of places looked at
TAKING = (ArcKind.INPUT, ArcKind.FLUSH)
Places = frozenset[str]


@immutable(kw_only=True)
class PathSection:
    """Places that tokens leave by one transition, in order of arrival unless ``parallel``."""

    places: tuple[str, ...]
    transition: str
    parallel: bool = False
    batch: Node = ONE  # the tokens that leave per firing


@immutable(kw_only=True)
class TokenPath:
    """The places of a path in net order, and its ``stages`` in the order in which tokens pass.

    A FIFO path is one stage. If tokens cannot be followed, ``overtaking`` gives the reason.
    """

    places: tuple[str, ...]
    stages: tuple[PathSection, ...] = ()
    overtaking: str = ""
    arrivals: Node = ONE  # the tokens that enter per firing of the first transition

    @property
    def held(self) -> Node:
        """The number of tokens on the path, as an expression."""
        nodes: list[Node] = [tokens(p) for p in self.places]
        return reduce(lambda a, b: a + b, nodes)


class NoTokenPathError(Exception):
    """There is no unambiguous token path; the message gives the reason."""


def find_token_path(net: Net, first: str, second: str) -> TokenPath:
    """Find the path from ``first`` to ``second``, or raise :class:`NoTokenPathError`."""
    if first == second:
        raise NoTokenPathError(f"{first} is at both ends")
    finder = _Finder(net, first, second)
    candidates = _minimal_sets(finder.sets(batches=False) or finder.sets(batches=True))
    if not candidates:
        raise NoTokenPathError(finder.why())
    held = {sum(finder.initial[p] for p in s) for s in candidates}
    batches = {(finder.count_added(first, s), finder.count_removed(second, s)) for s in candidates}
    if len(held) > 1 or len(batches) > 1:
        raise NoTokenPathError(
            f"it is ambiguous which tokens between {first} and {second} move on and which stay"
        )
    candidates.sort(key=lambda s: (len(s), sorted(s)))
    paths = [TokenPath(places=tuple(p.name for p in net.places if p.name in s)) for s in candidates]
    # A counter of the tokens in flight keeps their order even if they themselves do not.
    unordered = [path for path in paths if not _is_fifo(net, path)]
    ((arrivals, departures),) = batches
    shortest = replace(paths[0], arrivals=arrivals)
    if not unordered:
        stage = PathSection(places=shortest.places, transition=second, batch=departures)
        return replace(shortest, stages=(stage,))
    for path in unordered:
        if why := _find_obstacle(net, path):
            return replace(shortest, overtaking=why)
    if sum(len(path.places) > 1 for path in paths) > 1:
        why = "tokens overtake one another on one of several parallel branches"
        return replace(shortest, overtaking=why)
    return replace(shortest, stages=tuple(_list_stages(net, finder, unordered[-1])))


class _Finder:
    def __init__(self, net: Net, first: str, second: str) -> None:
        self.net = net
        self.first = first
        self.second = second
        self.transitions = {t.name: t for t in net.transitions}
        self.takes = {t.name: _places(t, *TAKING) for t in net.transitions}
        self.gives = {t.name: _places(t, ArcKind.OUTPUT) for t in net.transitions}
        index = place_index(net)
        self.initial = {p: initial_marking(net)[i] for p, i in index.items()}
        matrix = incidence(net)
        self.varying = _varying(matrix)
        self.columns = [
            (matrix.transitions[c.transition], {matrix.places[p]: v for p, v in c.changes.items()})
            for c in matrix.columns
        ]
        self.between = self._between()

    def _between(self) -> Places:
        """Return the places on paths between the two transitions that revisit neither."""
        inner = [t for t in self.transitions if t not in (self.first, self.second)]
        onward = _reachable(
            self.gives[self.first],
            lambda p: (q for t in inner if p in self.takes[t] for q in self.gives[t]),
        )
        back = _reachable(
            self.takes[self.second],
            lambda p: (q for t in inner if p in self.gives[t] for q in self.takes[t]),
        )
        return onward & back

    def count_added(self, t: str, places: Places) -> Node:
        """Return the net change that a firing makes to the tokens in a set of places."""
        return express_changes(self.net, places)[transition_index(self.net)[t]]

    def count_removed(self, t: str, places: Places) -> Node:
        """Return the negative of :meth:`count_added`."""
        return fold(-self.count_added(t, places))

    def _list_gains(self, places: Places) -> Iterator[tuple[str, int]]:
        """Yield each column of the incidence matrix that changes a set, as (transition, sum)."""
        for t, changes in self.columns:
            if gain := sum(v for p, v in changes.items() if p in places):
                yield t, gain

    def sets(self, *, batches: bool) -> list[Places]:
        """Return the place sets that conserve tokens between the two transitions."""
        between = self.between if batches else self.between - self.varying
        ends = (self.first, self.second) if batches else (self.second,)
        waiting = deque(frozenset({p}) for p in sorted(self.gives[self.first] & between))
        seen = set(waiting)
        candidates = []
        while waiting and len(seen) < MAX_SETS:
            places = waiting.popleft()
            leaking = next(
                (t for t, gain in self._list_gains(places) if t not in ends and gain < 0), None
            )
            if leaking is None:
                if self._is_path(places, batches=batches):
                    candidates.append(places)
                continue
            for p in sorted((self.gives[leaking] & between) - places):
                more = places | {p}
                if more not in seen:
                    seen.add(more)
                    waiting.append(more)
        return candidates

    def _is_path(self, places: Places, *, batches: bool) -> bool:
        gains = dict(self._list_gains(places))
        if not batches:
            return gains == {self.first: 1, self.second: -1}
        is_one_way = places.isdisjoint(self.takes[self.first] | self.gives[self.second])
        return is_one_way and gains.keys() == {self.first, self.second}

    def why(self) -> str:
        """Explain why no path was found."""
        if not self.between:
            return f"no token goes from {self.first} to {self.second}"
        return (
            f"tokens enter or leave between {self.first} and {self.second}, or are split or merged"
        )


def _places(t: Transition, *kinds: ArcKind) -> Places:
    return frozenset(a.place for a in t.arcs if a.kind in kinds)


def _varying(matrix: Incidence) -> Places:
    """Return the places that some firing changes by a marking-dependent amount."""
    return frozenset(
        matrix.places[p] for c in matrix.columns if c.amount is not None for p in c.changes
    )


def _reachable(start: Iterable[str], after: Callable[[str], Iterable[str]]) -> Places:
    seen = set(start)
    waiting = list(start)
    while waiting:
        new = set(after(waiting.pop())) - seen
        seen |= new
        waiting.extend(new)
    return frozenset(seen)


def _minimal_sets(sets: list[Places]) -> list[Places]:
    """Return the inclusion-minimal sets."""
    return [s for s in sets if not any(other < s for other in sets)]


# --- order ----------------------------------------------------------------------------------------


def _list_consumers(net: Net, places: Iterable[str]) -> list[Transition]:
    return [t for t in net.transitions if not _places(t, *TAKING).isdisjoint(places)]


def _is_parallel(t: Transition) -> bool:
    return isinstance(t, Timed) and t.servers != 1


def _is_fifo(net: Net, path: TokenPath) -> bool:
    if any(map(_is_parallel, _list_consumers(net, path.places))) or _find_obstacle(net, path):
        return prove(net, path.held <= 1) is not None
    return True


def _find_obstacle(net: Net, path: TokenPath) -> str:
    """Return why the tokens on a path cannot be followed, or ""."""
    if why := _branching(net, frozenset(path.places)):
        return why
    reset = {name for t in net.transitions for name in t.resets}
    for t in _list_consumers(net, path.places):
        arcs = [a for a in t.arcs if a.kind in TAKING and a.place in path.places]
        arc = arcs[0]
        if any(other.place != arc.place for other in arcs):
            return f"{t.name} consumes tokens from several places of the path at once"
        takes_one = len(arcs) == 1 and arc.kind is ArcKind.INPUT and constant(arc) == 1
        if _is_parallel(t) and not takes_one:
            return f"{t.name} has several servers that each consume several tokens at once"
        if net.places[place_index(net)[arc.place]].order is Order.RANDOM and not clocked_input(t):
            return f"{t.name} takes the tokens of {arc.place} in random order"
        if isinstance(t, Timed) and t.servers != 1:
            restarts = t.memory is Memory.RESTART and not is_persistent(t, net)
            if restarts or t.name in reset:
                return f"{t.name} has several servers whose work can be interrupted and discarded"
    return ""


def _list_stages(net: Net, finder: _Finder, chain: TokenPath) -> Iterator[PathSection]:
    name = finder.first
    while name != finder.second:
        places = tuple(finder.gives[name].intersection(chain.places))
        (t,) = _list_consumers(net, places)
        name = t.name
        batch = finder.count_removed(name, frozenset(places))
        yield PathSection(places=places, transition=name, parallel=_is_parallel(t), batch=batch)


def _branching(net: Net, places: Places) -> str:
    for p in sorted(places):
        for kinds, what in ((TAKING, "empty"), ((ArcKind.OUTPUT,), "fill")):
            names = [t.name for t in net.transitions if p in _places(t, *kinds)]
            if len(names) > 1:
                return (
                    f"{', '.join(names)} {what} {p}, so tokens can follow paths of different "
                    "lengths"
                )
    return ""
