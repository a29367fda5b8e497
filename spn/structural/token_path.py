"""The places that tokens traverse between two transitions, and their ordering.

A set S of places is a *token path* from t1 to t2 if t1 adds one token to S, t2 removes one, and no
other transition changes the total. Candidates lie on directed paths from t1 to t2. Only minimal
sets count, which excludes resources that are acquired and released in between. If several remain,
their initial token counts must agree, or the path is ambiguous. There is no path either if a join may
take parts of different jobs.

If there is no such set, t1 and t2 may add and remove *batches*: any number of tokens, which may
depend on the marking. Each token of a batch has its own delay.

The mean delay on a path follows from Little's law (Operations Research 9, 1961), in any order of
service. The exact distribution needs tokens that keep their order. They do if the path never holds
more than one, or if it is a chain: each place has one producer and one consumer, which is immediate
or single-server. All other delays are simulated; see :mod:`spn.structural.job_route`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator
from functools import reduce

from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import ONE, Node, tokens
from spn.core.graphs import find_reachable
from spn.core.immutable import immutable
from spn.core.net.model import (
    ArcKind,
    Net,
    Order,
    Timed,
    find_arc_places,
    name_initial_tokens,
    transition_index,
)
from spn.structural.gradient_arcs import collect_arcs
from spn.structural.incidence import Incidence, express_changes, incidence
from spn.structural.proof import prove

MAX_SETS = 2000  # sets of places looked at
TAKING = (ArcKind.INPUT, ArcKind.FLUSH)
Places = frozenset[str]


@immutable(kw_only=True)
class TokenPath:
    """A token path. If it forks, ``branches`` has one set of places for each way through it."""

    net: Net
    branches: tuple[Places, ...]  # the shortest first
    arrivals: Node  # the tokens that enter per firing of the first transition
    departures: Node  # and that leave per firing of the second

    @property
    def places(self) -> tuple[str, ...]:
        """The places of the shortest branch."""
        return tuple(p.name for p in self.net.places if p.name in self.branches[0])

    @property
    def held(self) -> Node:
        """The number of tokens on the path, as an expression."""
        return _count_tokens(self.places)

    @property
    def holds_one_token(self) -> bool:
        """Whether the path is proved to hold at most one token."""
        return prove(self.net, self.held <= 1) is not None

    @property
    def keeps_order(self) -> bool:
        """Whether tokens leave in the order in which they have entered."""
        # A counter of the tokens in flight keeps their order even if they themselves do not.
        return all(_is_chain(self.net, places) for places in self.branches) or self.holds_one_token


class NoTokenPathError(Exception):
    """There is no unambiguous token path; the mean delay must then be simulated."""


def find_token_path(net: Net, first: str, second: str) -> TokenPath:
    """Find the path from ``first`` to ``second``, or raise :class:`NoTokenPathError`."""
    if first == second:
        raise NoTokenPathError
    finder = _Finder(net, first, second)
    candidates = _minimal_sets(finder.sets(batches=False) or finder.sets(batches=True))
    if len({sum(finder.initial[p] for p in s) for s in candidates}) > 1:
        # At a barrier, one set holds a worker's own places, and another the cycles of all other
        # workers, with their initial tokens. Only the first is a chain, and it is the one meant.
        candidates = [s for s in candidates if _is_chain(net, s)]
    held = {sum(finder.initial[p] for p in s) for s in candidates}
    batches = {(finder.count_added(first, s), finder.count_removed(second, s)) for s in candidates}
    if len(held) != 1 or len(batches) != 1:
        raise NoTokenPathError
    if _may_mix_jobs(net, candidates):
        raise NoTokenPathError
    candidates.sort(key=lambda s: (len(s), sorted(s)))
    ((arrivals, departures),) = batches
    # Tokens that enter and leave in equal groups are parts of one job, and must stay together.
    if arrivals == departures != ONE and not _is_chain(net, candidates[0]):
        raise NoTokenPathError
    return TokenPath(net=net, branches=tuple(candidates), arrivals=arrivals, departures=departures)


class _Finder:
    def __init__(self, net: Net, first: str, second: str) -> None:
        self.net = net
        self.first = first
        self.second = second
        self.arcs = collect_arcs(net)
        self.takes = {t: arcs.taken.keys() for t, arcs in self.arcs.items()}
        self.gives = {t: arcs.outputs.keys() for t, arcs in self.arcs.items()}
        self.initial = name_initial_tokens(net)
        matrix = incidence(net)
        self.varying = _varying(matrix)
        self.columns = [
            (matrix.transitions[c.transition], {matrix.places[p]: v for p, v in c.changes.items()})
            for c in matrix.columns
        ]
        self.between = self._between()

    def _between(self) -> Places:
        """Return the places on paths between the two transitions that revisit neither."""
        inner = [t for t in self.arcs if t not in (self.first, self.second)]
        onward = find_reachable(
            self.gives[self.first],
            lambda p: (q for t in inner if p in self.takes[t] for q in self.gives[t]),
        )
        back = find_reachable(
            self.takes[self.second],
            lambda p: (q for t in inner if p in self.gives[t] for q in self.takes[t]),
        )
        return frozenset(onward & back)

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


def _varying(matrix: Incidence) -> Places:
    """Return the places that some firing changes by a marking-dependent amount."""
    return frozenset(
        matrix.places[p] for c in matrix.columns if c.amount is not None for p in c.changes
    )


def _minimal_sets(sets: list[Places]) -> list[Places]:
    """Return the inclusion-minimal sets."""
    return [s for s in sets if not any(other < s for other in sets)]


# --- order ----------------------------------------------------------------------------------------


def _may_mix_jobs(net: Net, branches: list[Places]) -> bool:
    """Return whether a join may take parts of different jobs, because some overtake others.

    Little's law would then understate the delay: 1.15 s instead of 1.5 s for 7 jobs per second that
    each wait for two independent exponential delays of 1 s. A branch of one place is only a counter.
    """
    common = frozenset.intersection(*branches)
    parallel = [places - common for places in branches if len(places - common) > 1]
    if len(parallel) < 2:
        return False
    unordered = next((places for places in parallel if not _is_chain(net, places)), None)
    return unordered is not None and prove(net, _count_tokens(sorted(unordered)) <= 1) is None


def _count_tokens(places: Iterable[str]) -> Node:
    nodes: list[Node] = [tokens(p) for p in places]
    return reduce(lambda a, b: a + b, nodes)


def _is_chain(net: Net, places: Places) -> bool:
    """Return whether tokens pass some places one after another, and never overtake each other."""
    for place in (p for p in net.places if p.name in places):
        producers = [t for t in net.transitions if place.name in find_arc_places(t, ArcKind.OUTPUT)]
        consumers = [t for t in net.transitions if place.name in find_arc_places(t, *TAKING)]
        if len(producers) > 1 or len(consumers) > 1 or place.order is Order.RANDOM:
            return False
        for t in consumers:
            has_several_servers = isinstance(t, Timed) and t.servers != 1
            if has_several_servers or len(find_arc_places(t, *TAKING) & places) > 1:
                return False
    return True
