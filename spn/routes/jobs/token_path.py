"""The places that tokens traverse between two transitions, and their ordering.

A set S of places is a *token path* from t1 to t2 if t1 adds one token to S, t2 removes one, and no
other transition changes the total. Candidates lie on directed paths from t1 to t2. Only minimal
sets count, which excludes resources that are acquired and released in between. If several remain,
their initial token counts must agree, or the path is ambiguous. There is no path either if a join may
take parts of different jobs.

With several transitions at either end, each of them must add or remove one token.

If there is no such set, t1 and t2 may add and remove *batches*: any number of tokens, which may
depend on the marking. Each token of a batch has its own delay.

The mean delay on a path follows from Little's law (Operations Research 9, 1961), in any order of
service. The exact distribution needs tokens that keep their order. They do if the path never holds
more than one, or if it is a chain: each place has one producer and one consumer, which is immediate
or single-server. All other delays are simulated; see :mod:`spn.routes.jobs.route`.
"""

from collections import deque
from collections.abc import Collection, Iterable, Iterator
from itertools import chain

from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import ONE, Node, call, tokens
from spn.core.expr.symbols import add_all, disjoin
from spn.core.graphs import find_reachable
from spn.core.immutable import immutable
from spn.core.net.enabling import enabling_condition
from spn.core.net.model import (
    ArcKind,
    Net,
    Order,
    Timed,
    find_arc_places,
    name_initial_tokens,
    transition_index,
)
from spn.routes.arcs import collect_arcs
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
    arrivals: Node  # the tokens that enter per firing of a start
    departures: Node  # and that leave per firing of an end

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


@immutable(kw_only=True)
class RoundPath(TokenPath):
    """The path of jobs that consist of any number of tokens. Each branch holds at most one job."""

    @property
    def held(self) -> Node:
        """The number of jobs on the path, as an expression."""
        return add_all(call("min", 1, _count_tokens(sorted(places))) for places in self.branches)

    @property
    def holds_one_token(self) -> bool:
        """Whether the path holds at most one job."""
        return len(self.branches) == 1


class NoTokenPathError(Exception):
    """There is no unambiguous token path; the mean delay must then be simulated."""


def find_token_path(net: Net, starts: tuple[str, ...], ends: tuple[str, ...]) -> TokenPath:
    """Find the path from some transitions to others, or raise :class:`NoTokenPathError`."""
    if not set(starts).isdisjoint(ends):
        raise NoTokenPathError
    finder = _Finder(net, starts, ends)
    candidates = _minimal_sets(finder.sets(batches=False) or finder.sets(batches=True))
    if len({sum(finder.initial[p] for p in s) for s in candidates}) > 1:
        # At a barrier, one set holds a worker's own places, and another the cycles of all other
        # workers, with their initial tokens. Only the first is a chain, and it is the one meant.
        candidates = [s for s in candidates if _is_chain(net, s)]
    held = {sum(finder.initial[p] for p in s) for s in candidates}
    added = {finder.count_added(t, places) for t in starts for places in candidates}
    removed = {finder.count_removed(t, places) for t in ends for places in candidates}
    if len(held) != 1 or len(added) != 1 or len(removed) != 1:
        raise NoTokenPathError
    if _may_mix_jobs(net, candidates):
        raise NoTokenPathError
    candidates.sort(key=lambda s: (len(s), sorted(s)))
    (arrivals,) = added
    (departures,) = removed
    # Tokens that enter and leave in equal groups are parts of one job, and must stay together.
    path = candidates[0]
    is_group = arrivals == departures != ONE
    if is_group and not (_is_chain(net, path) or admits_one_job(net, starts, path)):
        raise NoTokenPathError
    return TokenPath(net=net, branches=tuple(candidates), arrivals=arrivals, departures=departures)


class _Finder:
    def __init__(self, net: Net, starts: tuple[str, ...], ends: tuple[str, ...]) -> None:
        self.net = net
        self.starts = starts
        self.ends = ends
        self.arcs = collect_arcs(net)
        self.takes = {t: arcs.taken.keys() for t, arcs in self.arcs.items()}
        self.gives = {t: arcs.outputs.keys() for t, arcs in self.arcs.items()}
        self.first_places = {place for t in starts for place in self.gives[t]}
        self.last_places = {place for t in ends for place in self.takes[t]}
        self.initial = name_initial_tokens(net)
        matrix = incidence(net)
        self.varying = _varying(matrix)
        self.columns = [
            (matrix.transitions[c.transition], {matrix.places[p]: v for p, v in c.changes.items()})
            for c in matrix.columns
        ]
        self.between = self._between()

    def _between(self) -> Places:
        """Return the places on paths from the starts to the ends that revisit neither."""
        inner = [t for t in self.arcs if t not in (*self.starts, *self.ends)]
        onward = find_reachable(
            self.first_places,
            lambda p: (q for t in inner if p in self.takes[t] for q in self.gives[t]),
        )
        back = find_reachable(
            self.last_places,
            lambda p: (q for t in inner if p in self.gives[t] for q in self.takes[t]),
        )
        return frozenset(onward & back).difference(self.net.roles.signal)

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
        """Return the place sets that conserve tokens between the starts and the ends."""
        between = self.between if batches else self.between - self.varying
        removers = (*self.starts, *self.ends) if batches else self.ends
        waiting = deque(frozenset({p}) for p in sorted(self.gives[self.starts[0]] & between))
        seen = set(waiting)
        candidates = []
        while waiting and len(seen) < MAX_SETS:
            places = waiting.popleft()
            # The set must grow by an output of each transition that loses or has not added a token.
            leaking = (t for t, gain in self._list_gains(places) if t not in removers and gain < 0)
            absent = (t for t in self.starts if places.isdisjoint(self.gives[t]))
            unbalanced = next(chain(leaking, absent), None)
            if unbalanced is None:
                if self._is_path(places, batches=batches):
                    candidates.append(places)
                continue
            for p in sorted((self.gives[unbalanced] & between) - places):
                more = places | {p}
                if more not in seen:
                    seen.add(more)
                    waiting.append(more)
        return candidates

    def _is_path(self, places: Places, *, batches: bool) -> bool:
        gains = dict(self._list_gains(places))
        if not batches:
            return gains == dict.fromkeys(self.starts, 1) | dict.fromkeys(self.ends, -1)
        is_entered_once = all(places.isdisjoint(self.takes[t]) for t in self.starts)
        is_left_once = all(places.isdisjoint(self.gives[t]) for t in self.ends)
        return is_entered_once and is_left_once and gains.keys() == {*self.starts, *self.ends}


def _varying(matrix: Incidence) -> Places:
    """Return the places that some firing changes by a marking-dependent amount."""
    return frozenset(
        matrix.places[p] for c in matrix.columns if c.amount is not None for p in c.changes
    )


def _minimal_sets(sets: list[Places]) -> list[Places]:
    """Return the inclusion-minimal sets."""
    return [s for s in sets if not any(other < s for other in sets)]


# --- order ----------------------------------------------------------------------------------------


def admits_one_job(net: Net, starts: Collection[str], places: Collection[str]) -> bool:
    """Return whether the `starts` are proved to fire only while some places are all empty."""
    may_start = disjoin(enabling_condition(t, net) for t in net.transitions if t.name in starts)
    return prove(net, ~may_start | (_count_tokens(sorted(places)) <= 0)) is not None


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
    return add_all(tokens(p) for p in places)


def _is_chain(net: Net, places: Places) -> bool:
    """Return whether tokens pass some places one after another, and never overtake each other."""
    for place in (p for p in net.places if p.name in places):
        producers = [t for t in net.transitions if place.name in find_arc_places(t, ArcKind.OUTPUT)]
        consumers = [t for t in net.transitions if place.name in find_arc_places(t, *TAKING)]
        if len(producers) > 1 or len(consumers) > 1 or place.order in (Order.LIFO, Order.RANDOM):
            return False
        for t in consumers:
            has_several_servers = isinstance(t, Timed) and t.servers != 1
            if has_several_servers or len(find_arc_places(t, *TAKING) & places) > 1:
                return False
    return True
