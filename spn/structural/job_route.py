"""The places through which jobs pass from one transition to another, and which token each takes.

``time from A to B`` starts a *job* at each firing of A, and ends it when B takes it. Tokens have no
identity in a net, so the following rules give them one. :mod:`spn.kernels.jobs` applies them.

1. *Job places* lie on a path from A to B that passes neither again, and are not resources. Two
   places are *partners* if a transition has input arcs from both. A job cannot wait for itself, so a
   place that A reaches only through its partners is a resource, such as an idle server.
2. A transition takes the token whose clock has expired. Without a clock for each token it takes the
   oldest, or a random one from a place with ``order random``.
3. Every output to a job place carries the job. A join takes the same job from all its job places.
4. If a firing takes n jobs and puts n tokens into a place, each token gets one job. Otherwise each
   token stands for all of them.
5. A job that leaves by another transition is not part of the result.

Where the net does not determine which job a firing takes, the measure is refused.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from functools import cache, partial

from spn.core import budget
from spn.core.expr.linear import linear_form
from spn.core.expr.nodes import ONE, Tokens, places_of
from spn.core.expr.symbols import UnsupportedError
from spn.core.graphs import find_reachable
from spn.core.grouping import group_pairs
from spn.core.net.model import (
    ArcKind,
    Memory,
    Net,
    Order,
    Place,
    Timed,
    Transition,
    cached_by_net,
    is_reset,
)
from spn.core.net.phase_expansion import is_persistent
from spn.core.net.token_clocks import chooses_tokens, clocked_input, find_clocked_places, is_ageing
from spn.structural.gradient_arcs import collect_arcs
from spn.structural.token_identity import OWN_PLACES, may_leave_tokens, serves_several
from spn.structural.token_path import NoTokenPathError, find_token_path

ONE_JOB_AT_A_TIME = (
    "a net cannot say which parts belong together, so admit one job at a time to the parallel part; "
    "for several jobs at once, make an array of such parts"
)


class JobRoute:
    """The way of jobs from the transition `first` to the transition `second`.

    Use :func:`find_job_route`, which remembers the result.

    Attributes
    ----------
    arcs : dict of str to Arcs
        The arcs of each transition.
    takers : dict of str to list of Transition
        The transitions that remove tokens from each place.
    places : set of str
        The job places; empty if no token goes from `first` to `second`.
    """

    def __init__(self, net: Net, first: str, second: str) -> None:
        self.net = net
        self.first = first
        self.second = second
        self.arcs = collect_arcs(net)
        self.takers = group_pairs((p, t) for t in net.transitions for p in self.arcs[t.name].taken)
        self._givers = group_pairs(
            (p, t.name) for t in net.transitions for p in self.arcs[t.name].outputs
        )
        self.places = self._find_places() if first != second else set()

    # --- 1. job places ----------------------------------------------------------------------------

    def _find_places(self) -> set[str]:
        places = self._find_between({place.name for place in self.net.places})
        while dropped := self._find_resources(places) or self._find_redundant(places):
            places = self._find_between(places - dropped)
        # A single token needs no rules, whatever barriers and counters it passes.
        with suppress(NoTokenPathError):
            path = find_token_path(self.net, self.first, self.second)
            if places != set().union(*path.branches) and path.holds_one_token:
                return set(path.places)
        return places

    def _passes_jobs(self, t: str) -> bool:
        return t not in (self.first, self.second)

    def _list_targets(self, t: str, place: str) -> Iterable[str]:
        """Return the places to which a transition can pass the jobs of one of its inputs.

        A ferry ``flush quay, docked -> #quay*deck, sailing`` moves its passengers only to the deck.
        """
        outputs = self.arcs[t].outputs
        counted = [p for p, count in outputs.items() if place in places_of(count)]
        return counted if counted and place in self.arcs[t].flushed else outputs

    def _leads_on(self, t: str, places: set[str]) -> bool:
        """Return whether a transition ends its jobs or passes them on, rather than being an exit."""
        return t == self.second or (t != self.first and not places.isdisjoint(self.arcs[t].outputs))

    def _find_onward(self, places: set[str], start: Iterable[str] = ()) -> set[str]:
        """Return those of some places that jobs can reach without entering any other.

        Jobs begin at `start`, or else in the outputs of the first transition.
        """

        def follow(place: str) -> Iterator[str]:
            for t in self.takers[place]:
                if self._passes_jobs(t.name):
                    yield from places.intersection(self._list_targets(t.name, place))

        budget.check()
        return set(
            find_reachable(places.intersection(start or self.arcs[self.first].outputs), follow)
        )

    def _find_between(self, places: set[str]) -> set[str]:
        """Return those of some places that lie on a path to the end that uses no other."""
        onward = self._find_onward(places)

        def follow(place: str) -> Iterator[str]:
            for t in filter(self._passes_jobs, self._givers[place]):
                yield from onward.intersection(self.arcs[t].taken)

        return set(find_reachable(onward.intersection(self.arcs[self.second].taken), follow))

    def _find_partners(self, place: str, places: set[str]) -> set[str]:
        partners: set[str] = set()
        for t in self.takers[place]:
            if t.name != self.first and place in self.arcs[t.name].inputs:
                partners |= places.intersection(self.arcs[t.name].inputs)
        return partners - {place}

    def _find_resources(self, places: set[str]) -> set[str]:
        """Return the places that jobs reach only through their partners."""
        resources = set()
        for place in places:
            partners = self._find_partners(place, places)
            if partners and place not in self._find_onward(places - partners):
                resources.add(place)
        return resources

    def _find_redundant(self, places: set[str]) -> set[str]:
        """Return at most one place whose tokens only accompany jobs that are also elsewhere.

        Examples are a server that the first transition releases and the job needs again, a kanban
        card that returns after a join, and a counter that several kinds of job share. A resource
        has more arcs than the queue that waits for it, which decides between two candidates.
        """
        candidates = [
            p.name for p in self.net.places if p.name in places and self._accompanies(p, places)
        ]
        if not candidates:
            return set()
        return {max(candidates, key=lambda p: len(self.takers[p]) + len(self._givers[p]))}

    def _accompanies(self, place: Place, places: set[str]) -> bool:
        """Return whether a place is used like a resource, and no job needs it to reach the end."""
        name = place.name
        others = places - {name}
        # In `idle, flush queue -> batch`, the server has no partner, but returns from the batch.
        # That does not apply to two places that one deadline flushes together.
        needing = (t for t in self.takers[name] if name in self.arcs[t.name].inputs)
        flushed = {p for t in needing for p in self.arcs[t.name].flushed} & others
        if flushed and name not in self._find_onward(places - flushed):
            return self._lies_on_cycle(name, places) and bool(self._find_between(others))
        alone = [t.name for t in self.takers[name] if others.isdisjoint(self.arcs[t.name].inputs)]
        if len(alone) == len(self.takers[name]) or any(self._leads_on(t, places) for t in alone):
            return False
        # In a base-stock system, an order takes a stored part, and not the one that it has caused.
        if place.initial and not any(p.initial for p in self.net.places if p.name in others):
            return True
        if alone:  # Other jobs take its tokens too.
            is_resource = bool(place.initial) or self._is_always_copied(name, places)
        else:
            is_resource = bool(place.initial) and self._lies_on_cycle(name, places)
        if not is_resource:
            return False
        onward = self._find_onward(others)
        leaves_no_dead_end = onward == self._find_between(others)
        return leaves_no_dead_end and self._find_partners(name, places) <= onward

    def _lies_on_cycle(self, place: str, places: set[str]) -> bool:
        passing = (t.name for t in self.takers[place] if self._passes_jobs(t.name))
        following = [output for t in passing for output in self.arcs[t].outputs]
        return bool(following) and place in self._find_onward(places, following)

    def _is_always_copied(self, place: str, places: set[str]) -> bool:
        """Return whether each firing that brings jobs to a place puts as many into another."""
        for t in self._givers[place]:
            outputs = self.arcs[t].outputs
            has_jobs = self._passes_jobs(t) and not places.isdisjoint(self.arcs[t].taken)
            copies = (count for p, count in outputs.items() if p != place and p in places)
            if (has_jobs or t == self.first) and outputs[place] not in copies:
                return False
        return True

    def list_places(self) -> list[Place]:
        """Return the job places in the order of the net."""
        return [place for place in self.net.places if place.name in self.places]

    def must_pass(self, places: Collection[str]) -> bool:
        """Return whether every way to the end leads through one of some places."""
        return not self._find_between(self.places.difference(places))

    def list_exits(self) -> list[str]:
        """Return the transitions by which a job can leave before the end."""
        takers = (t for t in self.arcs if not self.places.isdisjoint(self.arcs[t].taken))
        return [t for t in takers if not self._leads_on(t, self.places)]

    def may_return(self) -> bool:
        """Return whether a job that leaves by another exit can come back to the first transition."""

        def follow(t: str) -> Iterator[str]:
            for place in self.arcs[t].outputs:
                # A resource that the exit releases leads back too, but only together with a job.
                yield from (
                    u.name for u in self.takers[place] if len(self.arcs[u.name].inputs) == 1
                )

        return self.first in find_reachable(self.list_exits(), follow)

    # --- 2. which token leaves --------------------------------------------------------------------

    def is_undisturbed(self, t: Timed) -> bool:
        """Return whether each of several servers keeps one job from start to end.

        The k-th job that enters its place then gets the k-th clock.
        """
        taken = [count for place, count in self.arcs[t.name].inputs.items() if place in self.places]
        return taken == [ONE] and is_persistent(t, self.net) and not is_reset(self.net, t)

    def check_order(self) -> None:
        """Raise UnsupportedError if the net does not say which job some firing takes."""
        self._check_groups()
        for place in self.list_places():
            for t in self.takers[place.name]:
                if place.name not in self.arcs[t.name].inputs:
                    continue
                if not clocked_input(t):
                    self._check_choice(place, t)
                if isinstance(t, Timed) and t.servers != 1 and is_ageing(t):
                    self._check_stopped_clocks(t)

    def _check_groups(self) -> None:
        """Check that tokens which enter and leave in equal groups cannot change their group."""
        given = {n for p, n in self.arcs[self.first].outputs.items() if p in self.places}
        taken = {n for p, n in self.arcs[self.second].inputs.items() if p in self.places}
        if given != taken or ONE in given:
            return
        for place in self.list_places():
            for t in self.takers[place.name]:
                takes_one = self.arcs[t.name].inputs.get(place.name) == ONE
                if isinstance(t, Timed) and t.servers != 1 and takes_one:
                    raise UnsupportedError(
                        f"tokens overtake each other in {t.name}, so {self.second} takes parts of "
                        "different jobs",
                        ONE_JOB_AT_A_TIME,
                    )

    def _check_choice(self, place: Place, t: Transition) -> None:
        """Check a transition whose clocks, if it has any, do not belong to single tokens."""
        name = place.name
        arcs = self.arcs[t.name]
        if name in arcs.flushed or arcs.inputs[name] == Tokens(name):
            return
        if self._is_abandonment(t, name) and may_leave_tokens(self.net, t, name):
            raise UnsupportedError(
                f"the rate of {t.name} depends on the tokens in {name}, as if any job could leave, "
                "but its single clock does not say which",
                f"give {t.name} the rate of one job and `servers inf`, so that each job has its own "
                "clock; jobs in service need a place of their own",
            )
        if place.order is Order.FIFO:
            self._check_overtaken_clocks(name, t)
            return
        advice = f"add `order fifo` to {name} if the oldest job is meant"
        has_other_exits = len(self.takers[name]) > 1
        # A batch that starts when enough jobs wait, or after a timeout, takes the oldest.
        forms_batch = arcs.inputs[name] != ONE and self._leads_on(t.name, self.places)
        if place.order is Order.RANDOM:
            if not isinstance(t, Timed):
                return
            reason = f"{t.name} takes a random job of {name} only when its delay has ended"
            advice = (
                "let an immediate transition move the job to another place when its service starts"
            )
        elif has_other_exits and _reads_count(t, name) and not forms_batch:
            reason = (
                f"{t.name} depends on the tokens in {name}, but does not say which job it takes"
            )
            advice = f"drop jobs before they enter {name}, give waiting jobs their own place, or {advice}"
        elif isinstance(t, Timed) and t.servers == 1 and name in places_of(t.speed):
            reason = (
                f"the rate of {t.name} depends on the tokens in {name}, which may mean one server "
                "that changes its speed, or several servers"
            )
            advice = (
                f"write `servers N` or `servers inf` for several, or add `order fifo` to {name}"
            )
        elif has_other_exits and name in arcs.outputs and len(t.arcs) > 2:
            reason = f"{t.name} takes a job of {name} and puts it back, at the front or at the end"
            advice = (
                f"write ?{name} if the job keeps its turn, or add `order fifo` to {name} if not"
            )
        else:
            return
        if may_leave_tokens(self.net, t, name):
            raise UnsupportedError(reason, advice)

    def _check_overtaken_clocks(self, place: str, t: Transition) -> None:
        """Check that the job which a server finishes is the oldest, whose own clocks then stop."""
        for clocked in (x for x in find_clocked_places(self.net) if x.place.name == place):
            if isinstance(t, Timed) and t in clocked.choosers and serves_several(self.net, t):
                raise UnsupportedError(
                    f"any of the servers of {t.name} may finish first, but the clock of "
                    f"{clocked.ageing[0].name} stops for the oldest job in {place}",
                    OWN_PLACES,
                )

    def _is_abandonment(self, t: Transition, place: str) -> bool:
        """Return whether one clock stands for those of all jobs that may leave a queue unserved.

        Textbooks write the Erlang A queue so, with a rate such as ``#waiting * theta`` or
        ``max(#calls - agents, 0) * theta``. That gives the right markings, but not the right waits.
        """
        if not isinstance(t, Timed) or t.servers != 1 or len(self.takers[place]) == 1:
            return False
        if place not in places_of(t.speed):
            return False
        form = linear_form(t.speed)
        is_proportional = form is not None and form[1] <= 0
        return is_proportional or not self._leads_on(t.name, self.places)

    def _check_stopped_clocks(self, t: Timed) -> None:
        """Check that the simulator never stops or resumes one of several clocks at random."""
        for place in (p for p in self.net.places if p.name in self.arcs[t.name].inputs):
            for other in self.takers[place.name]:
                if other is t or (clocked_input(t) and clocked_input(other)):
                    continue
                if clocked_input(t) and place.order is Order.FIFO:
                    continue
                is_random = (
                    chooses_tokens(self.net, other, place.name) or t.memory is not Memory.RESTART
                )
                if not (is_random and may_leave_tokens(self.net, t, place.name)):
                    continue
                advice = "give waiting jobs their own place, and each server its own transition"
                if clocked_input(t):
                    advice = f"add `order fifo` to {place.name}, so that the oldest job is taken"
                raise UnsupportedError(
                    f"when {other.name} takes a token of {place.name}, a random clock of {t.name} "
                    "stops, so it is not known which job has lost its clock",
                    advice,
                )


def _reads_count(t: Transition, place: str) -> bool:
    """Return whether a transition's condition, weight or rate depends on the tokens in a place."""
    if any(a.place == place and a.kind in (ArcKind.TEST, ArcKind.INHIBITOR) for a in t.arcs):
        return True
    expressions = [
        ONE if t.guard is None else t.guard,
        t.weight,
        t.speed if isinstance(t, Timed) else ONE,
    ]
    return any(place in places_of(expression) for expression in expressions)


@cached_by_net
def _get_routes(net: Net) -> Callable[[str, str], JobRoute]:
    return cache(partial(JobRoute, net))


def find_job_route(net: Net, first: str, second: str) -> JobRoute:
    """Return the route of the jobs that `first` starts and `second` ends."""
    with budget.uncounted():  # Counted work must not depend on what is cached.
        return _get_routes(net)(first, second)
