"""How jobs pass from one transition to another, and by which exits they can leave."""

from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from dataclasses import replace
from functools import cache, cached_property, partial

from spn.core import budget
from spn.core.expr.nodes import ONE, constant
from spn.core.graphs import find_reachable
from spn.core.grouping import group_pairs
from spn.core.measure import Delay
from spn.core.net.model import Arc, ArcKind, Immediate, Net, Place, cached_by_net
from spn.routes.arcs import find_consumers, find_producers
from spn.routes.jobs.moves import JobMove, find_moves
from spn.routes.jobs.places import JobGraph, find_job_places
from spn.routes.jobs.quorums import find_quorums, spans_round
from spn.routes.jobs.token_path import NoTokenPathError, RoundPath, find_token_path


class JobRoute:
    """The way of jobs from the transitions `starts` to the transitions `ends`.

    Use :func:`find_job_route`, which remembers the result.

    Attributes
    ----------
    arcs : dict of str to Arcs
        The arcs of each transition.
    takers : dict of str to list of Transition
        The transitions that remove tokens from each place.
    places : set of str
        The job places; empty if no token goes from a start to an end.
    quorums : list of Quorum
        The quorums on the way.
    """

    def __init__(self, net: Net, starts: tuple[str, ...], ends: tuple[str, ...]) -> None:
        self.net = net
        self.starts = starts
        self.ends = ends
        self.graph = JobGraph(net, starts, ends)
        self.arcs = self.graph.arcs
        self.takers = group_pairs((p, t) for t in net.transitions for p in self.arcs[t.name].taken)
        self.places = self._find_places() if set(starts).isdisjoint(ends) else set()
        self.quorums = find_quorums(self.graph, self.places)

    def _find_places(self) -> set[str]:
        places = find_job_places(self.graph)
        # A single token needs no rules, whatever barriers and counters it passes.
        with suppress(NoTokenPathError):
            path = find_token_path(self.net, self.starts, self.ends)
            if places != set().union(*path.branches) and path.holds_one_token:
                return set(path.places)
        return places

    @cached_property
    def round_path(self) -> RoundPath | None:
        """The path of the jobs, if each start is shown to have at most one on its way."""
        branches = []
        for start in self.starts:
            own = self.graph.find_onward(self.places, self.arcs[start].outputs)
            ends = [t for t in self.ends if not own.isdisjoint(self.arcs[t].taken)]
            if not spans_round(self.net, start, ends, own):
                return None
            branches.append(frozenset(own))
        return RoundPath(net=self.net, branches=tuple(branches), arrivals=ONE, departures=ONE)

    @cached_property
    def moves(self) -> dict[str, JobMove]:
        """What each transition with an arc at a job place does to jobs."""
        return find_moves(self.graph, self.places, self.quorums)

    def list_places(self) -> list[Place]:
        """Return the job places in the order of the net."""
        return [place for place in self.net.places if place.name in self.places]

    def must_pass(self, places: Collection[str]) -> bool:
        """Return whether every way to an end leads through one of some places."""
        return not self.graph.find_between(self.places.difference(places))

    def leads_on(self, t: str) -> bool:
        """Return whether a transition ends its jobs or passes them on, rather than being an exit."""
        return self.graph.leads_on(t, self.places)

    def list_exits(self) -> list[str]:
        """Return the transitions by which a job can leave before its end."""
        return [t for t, move in self.moves.items() if move.may_lose]

    def is_random_branch(self, t: str) -> bool:
        """Return whether a transition takes its jobs by a choice with fixed, positive probabilities."""
        if not self.moves[t].is_exit:
            return False
        place, *_ = self.arcs[t].taken
        entry = Arc(kind=ArcKind.INPUT, place=place)
        branches = self.takers[place]
        return all(
            isinstance(u, Immediate)
            and u.guard is None
            and u.priority == branches[0].priority
            and constant(u.weight)
            and [replace(a, fate=None) for a in u.arcs if a.kind is not ArcKind.OUTPUT] == [entry]
            for u in branches
        )

    def may_return(self) -> bool:
        """Return whether a job that leaves by an exit can come back to a start."""

        def follow(t: str) -> Iterator[str]:
            for place in self.arcs[t].outputs:
                # A resource that the exit releases leads back too, but only together with a job.
                yield from (u for u in self.graph.consumers[place] if len(self.arcs[u].inputs) == 1)

        exits = [t for t in self.list_exits() if self.moves[t].is_exit]
        return not find_reachable(exits, follow).isdisjoint(self.starts)


class StayRoute(JobRoute):
    """The route of jobs that are the stays of tokens in one place."""

    def __init__(self, net: Net, place: str) -> None:
        starts, ends = (
            tuple(find(net).get(place, ())) for find in (find_producers, find_consumers)
        )
        super().__init__(net, starts, ends)
        self.places = {place}
        self.quorums = []

    def _find_places(self) -> set[str]:
        return set()

    @cached_property
    def moves(self) -> dict[str, JobMove]:
        """The moves, in which a stay ends whatever becomes of its token."""
        moves = find_moves(self.graph, self.places, [])
        return {
            t: replace(move, inputs=[], flushes=move.drops, drops=[]) if move.drops else move
            for t, move in moves.items()
        }

    def list_exits(self) -> list[str]:
        """Return no transitions, since each that takes a token ends its stay."""
        return []


def _create_route(net: Net, starts: tuple[str, ...], ends: tuple[str, ...], place: str) -> JobRoute:
    return StayRoute(net, place) if place else JobRoute(net, starts, ends)


@cached_by_net
def _get_routes(net: Net) -> Callable[[tuple[str, ...], tuple[str, ...], str], JobRoute]:
    return cache(partial(_create_route, net))


def find_job_route(net: Net, delay: Delay) -> JobRoute:
    """Return the route of the jobs whose delay is measured."""
    with budget.uncounted():  # Counted work must not depend on what is cached.
        return _get_routes(net)(delay.starts, delay.ends, delay.place)
