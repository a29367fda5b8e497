"""Where the clocks or the order of single tokens matter, and the warnings about such places."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import islice, product

from spn.core.errors import Diagnostic, Severity
from spn.core.expr.nodes import tokens
from spn.core.expr.symbols import conjoin
from spn.core.formatting import join_names
from spn.core.grouping import group_pairs
from spn.core.net.enabling import enabling_condition
from spn.core.net.interruptions import count_inputs
from spn.core.net.model import (
    FLUSH,
    INPUT,
    OUTPUT,
    ArcKind,
    Memory,
    Net,
    Order,
    Timed,
    Transition,
    cached_by_net,
    find_arc_places,
    immediate_transitions,
    timed_transitions,
)
from spn.core.net.queues import find_fifo_inputs, list_queue_rivals
from spn.core.net.token_clocks import (
    ClockedPlace,
    clocked_input,
    find_clocked_places,
    find_identity_places,
    is_ageing,
    list_renewals,
)
from spn.structural.bounds import bounds, refilled_once
from spn.structural.gradient_arcs import name_arrays
from spn.structural.incidence import constant
from spn.structural.proof import prove
from spn.structural.restarts import find_restarted_clocks

MAX_NAMED = 3  # transitions in a warning
OWN_PLACES = (
    "let an immediate transition move the jobs in service to a place of their own, or for one "
    'timeout over queue and service, see "Deadline in a queue" in the cookbook'
)


def find_distinct_tokens(net: Net) -> ClockedPlace | None:
    """Return a place that may hold several tokens which must be told apart, or None.

    Methods whose states do not say which token has which clock must decline such a net.
    """
    return next((p for p in find_identity_places(net) if _may_exceed(net, p.place.name, 1)), None)


@cached_by_net
def find_shared_queue(net: Net) -> tuple[str, ...]:
    """Return some places whose order of arrival may decide which transition fires, or ().

    Methods whose states are markings must decline such a net. Transitions that are never enabled
    together, as with a priority that is written as an inhibitor arc, do not count.
    """
    for t, u in list_queue_rivals(net):
        if _may_meet(net, t, u):
            return tuple(
                dict.fromkeys(find_fifo_inputs(net)[t.name] + find_fifo_inputs(net)[u.name])
            )
    return ()


def _may_meet(net: Net, t: Transition, u: Transition) -> bool:
    return prove(net, ~(enabling_condition(t, net) & enabling_condition(u, net))) is None


def check_token_order(net: Net) -> Iterator[Diagnostic]:
    """Warn if the result depends on which token leaves a place that has no ``order``."""
    for clocked in find_clocked_places(net):
        place = clocked.place
        if place.order is not None:
            continue
        if choosers := [t.name for t in clocked.choosers if may_leave_tokens(net, t, place.name)]:
            yield Diagnostic(
                code="W0309",
                message=f"each token in {place.name} has its own clock of "
                f"{', '.join(t.name for t in clocked.ageing)}, and the model does not say which "
                f"token is removed by {', '.join(choosers)}: a random one is assumed",
                span=place.span,
                help="add `order fifo` to the place if the oldest token leaves first, or "
                "`order random` if a random one does",
                nodes=(place.name, *choosers),
                severity=Severity.WARNING,
            )


def check_queue_weights(net: Net) -> Iterator[Diagnostic]:
    """Warn about unequal weights of transitions that fire in order of arrival."""
    if len({t.weight for t in net.transitions if t.name in find_fifo_inputs(net)}) < 2:
        return
    reported = set()
    for t, u in list_queue_rivals(net):
        if t.weight != u.weight and u.name not in reported and _may_meet(net, t, u):
            reported.add(u.name)
            yield Diagnostic(
                code="W0320",
                message=f"{t.name} and {u.name} fire in order of arrival, so their weights only "
                "break ties",
                span=u.span,
                help="remove the weights, or remove `order fifo` if the weights should choose",
                severity=Severity.WARNING,
                nodes=(t.name, u.name),
            )


def check_overtaking(net: Net) -> Iterator[Diagnostic]:
    """Warn if jobs in one queue need different amounts of a resource, so that small ones overtake."""
    for small, big, resource in _list_overtakings(net):
        yield Diagnostic(
            code="W0323",
            message=_describe_overtaking(small, big, resource),
            span=small.span,
            help="for strict order of arrival, let the oldest job reserve the head of the queue, as "
            'in the cookbook\'s recipe "Strict order"; if overtaking is meant, write '
            f"`accept W0323 : {_write_target(small)}`",
            severity=Severity.WARNING,
            nodes=(small.name, big.name, resource),
        )


def _list_overtakings(net: Net) -> Iterator[tuple[Transition, Transition, str]]:
    """Yield each transition that can pass a waiting rival, with that rival and their resource."""
    queues = find_fifo_inputs(net)
    reported = set()
    for pair in list_queue_rivals(net):
        for small, big in (pair, pair[::-1]):
            needed = count_inputs(big)
            scarce = [
                place
                for place, count in count_inputs(small).items()
                if count < needed.get(place, 0) and place not in queues[big.name]
            ]
            if not scarce or small.name in reported:
                continue
            is_waiting = conjoin(
                tokens(place) >= needed.get(place, 1) for place in queues[big.name]
            )
            if prove(net, ~(enabling_condition(small, net) & is_waiting)) is None:
                reported.add(small.name)
                yield small, big, scarce[0]


def _describe_overtaking(small: Transition, big: Transition, resource: str) -> str:
    return (
        f"{small.name} overtakes older jobs of {big.name} while {resource} has fewer than "
        f"{count_inputs(big)[resource]} tokens"
    )


def _write_target(t: Transition) -> str:
    """Return how an ``accept`` statement names a transition together with its replicas."""
    return re.sub(r"(?<=[\[ ])[^][, ]+", "*", t.name) if "[" in t.name else t.name


def check_missing_order(net: Net) -> Iterator[Diagnostic]:
    """Warn if jobs with and without ``order fifo`` wait for the same resource."""
    inputs = find_fifo_inputs(net)
    for rivals in _group_by_resource(immediate_transitions(net)).values():
        ordered = [t for t in rivals if t.name in inputs]
        for t, u in product(ordered[:1], (u for u in rivals if u.name not in inputs)):
            own = find_arc_places(u, INPUT) - find_arc_places(t, *ArcKind)
            for place in (p for p in net.places if p.name in own and p.order is None):
                if (
                    t.weight == u.weight
                    and _may_exceed(net, place.name, 1)
                    and _may_meet(net, t, u)
                ):
                    yield Diagnostic(
                        code="W0321",
                        message=f"{inputs[t.name][0]} has `order fifo` and {place.name} has not, "
                        f"so a coin toss chooses between {t.name} and {u.name}",
                        span=place.span,
                        help=f"add `order fifo` to {place.name} if both form one queue, or "
                        "`order random` to keep the coin toss",
                        severity=Severity.WARNING,
                        nodes=(place.name, t.name, u.name),
                    )


def check_timed_queues(net: Net) -> Iterator[Diagnostic]:
    """Warn if timed transitions take from several fifo places as if these formed one queue."""
    fifo = {p.name for p in net.places if p.order is Order.FIFO}
    takers = (t for t in timed_transitions(net) if find_arc_places(t, INPUT) & fifo)
    for (resource, _), rivals in _group_by_resource(takers).items():
        if len({frozenset(find_arc_places(t, INPUT) & fifo) for t in rivals}) > 1 and _may_meet(
            net, *rivals[:2]
        ):
            yield Diagnostic(
                code="W0322",
                message=f"{rivals[0].name} and {rivals[1].name} are timed, so they race for "
                f"{resource} and do not take turns in order of arrival",
                span=rivals[1].span,
                help=f"let immediate transitions take {resource}, and timed ones give it back",
                severity=Severity.WARNING,
                nodes=(resource, *(t.name for t in rivals)),
            )


def describe_choices(net: Net) -> Iterator[str]:
    """Say what decides between competing immediate transitions, and which clocks restart."""
    queued = {t.name for pair in list_queue_rivals(net) for t in pair}
    if names := [t.name for t in net.transitions if t.name in queued]:
        overtakings = islice(_list_overtakings(net), MAX_NAMED)
        if exceptions := [_describe_overtaking(*overtaking) for overtaking in overtakings]:
            yield (
                f"These transitions serve the oldest job that fits: {name_arrays(names)}. "
                f"That is not a strict order: {'; '.join(exceptions)}."
            )
        else:
            yield f"These transitions serve in order of arrival: {name_arrays(names)}."
    for (resource, _), rivals in _group_by_resource(immediate_transitions(net)).items():
        names = [t.name for t in rivals]
        if not find_fifo_inputs(net).keys() >= set(names):
            yield f"These transitions compete for {resource} at random, by weight: {name_arrays(names)}."
    for memory, group in group_pairs(
        (t.memory, t.name) for t in find_restarted_clocks(net, {})
    ).items():
        yield (
            "These transitions can be interrupted and started again in one instant, with "
            f"`memory {memory}`: {name_arrays(group)}."
        )


def _group_by_resource(
    transitions: Iterable[Transition],
) -> dict[tuple[str, int], list[Transition]]:
    """Group the transitions that join different places with one, by it and by priority."""
    groups = defaultdict(list)
    for t in transitions:
        if len(places := find_arc_places(t, INPUT)) > 1:
            for place in sorted(places):
                groups[place, t.priority].append(t)
    return {
        key: group
        for key, group in groups.items()
        if any(find_arc_places(t, INPUT) != find_arc_places(group[0], INPUT) for t in group)
    }


def check_surviving_clocks(net: Net) -> Iterator[Diagnostic]:
    """Warn if a firing moves a token of a place, and it is unclear which clocks there should end."""
    ageing = filter(is_ageing, timed_transitions(net))
    clocks = group_pairs((place, t) for t in ageing for place in find_arc_places(t, INPUT))
    for mover in net.transitions:
        for place in sorted(clocks.keys() & find_arc_places(mover, INPUT, FLUSH, OUTPUT)):
            if len(clocks[place]) == 1 and clocks[place][0] is mover:
                continue  # a shortcut for most places
            for check in (_check_reset, _check_self_loop, _check_departure):
                others = (t for t in clocks[place] if t is not mover)
                yield from check(net, mover, place, others)
    yield from _check_unowned_clocks(net)


def _check_reset(
    net: Net, mover: Transition, place: str, clocks: Iterable[Timed]
) -> Iterator[Diagnostic]:
    """Warn if a transition that moves one token resets the clocks of all tokens."""
    if not mover.resets or place in find_arc_places(mover, FLUSH):
        return
    for_all_tokens = set(mover.resets).difference(list_renewals(net, mover))
    affected = [t for t in clocks if t.name in for_all_tokens and clocked_input(t)]
    names = _name_first(affected)
    if names and _may_exceed(net, place, 1):
        repair = "delete the `resets`, since each token gets its own clocks anyway"
        if place in find_arc_places(mover, INPUT) & find_arc_places(mover, OUTPUT):
            repair = f"for one token, give {mover.name} a delay, `servers inf` and no other input"
        if any(t.memory is not Memory.RESTART for t in affected):
            repair = "for one token, give each token its own places, in a `for` loop"
        yield _warn_about_clocks(
            f"{mover.name} resets {join_names(names)} for all tokens in {place}, not only for the "
            "one that it moves",
            f"{repair}; if all tokens should start again",
            mover,
            (place, *names),
        )


def _check_self_loop(
    net: Net, mover: Transition, place: str, clocks: Iterable[Timed]
) -> Iterator[Diagnostic]:
    """Warn about a self-loop, which may be a retry or a heartbeat. One with ``resets`` says which."""
    is_loop = place in find_arc_places(mover, INPUT, FLUSH) & find_arc_places(mover, OUTPUT)
    if mover.resets or not is_loop:
        return
    restarting = (t for t in clocks if t.memory is not Memory.RESUME)
    if names := _name_first(t for t in restarting if _may_stay_enabled(net, t, mover)):
        clauses = " or ".join(f"`resets {name}`" for name in names)
        yield _warn_about_clocks(
            f"{mover.name} takes a token of {place} and puts it back, which does not restart "
            f"{join_names(names)}",
            f"if the delay should start again, as for a retry or a watchdog, add {clauses} to "
            f"{mover.name}; if it should run on",
            mover,
            (place, *names),
        )


def _check_departure(
    net: Net, mover: Transition, place: str, clocks: Iterable[Timed]
) -> Iterator[Diagnostic]:
    """Warn if a job in service can leave its queue, so that the next job continues its clock."""
    if not isinstance(mover, Timed) or not _consumes_one(mover, place):
        return
    servers = (t for t in clocks if not clocked_input(t) and t.name not in mover.resets)
    names = _name_first(t for t in servers if _consumes_one(t, place))
    if names and _may_exceed(net, place, 1):
        yield _warn_about_clocks(
            f"when {mover.name} takes a token of {place}, the delay of {join_names(names)} runs on "
            "for the next token",
            f"with one server, add `resets {names[0]}` to {mover.name}; with several, {OWN_PLACES}; "
            "if the delay should run on",
            mover,
            (place, *names),
        )


def _check_unowned_clocks(net: Net) -> Iterator[Diagnostic]:
    """Warn if one of several servers finishes, and stops the timeout of some other job.

    With ``servers 4``, any of four jobs may finish first, but the oldest token leaves a fifo place.
    """
    for clocked in find_clocked_places(net):
        place = clocked.place
        for t in clocked.choosers:
            if not isinstance(t, Timed) or not serves_several(net, t):
                continue
            # A random token suits memoryless servers, and `_check_departure` reports plain pools.
            is_covered = is_ageing(t) and _consumes_one(t, place.name)
            if (
                place.order is None
                or is_covered
                or (place.order is Order.RANDOM and not is_ageing(t))
            ):
                continue
            names = _name_first(clocked.ageing)
            removed = "the oldest" if place.order is Order.FIFO else "a random"
            yield _warn_about_clocks(
                f"{t.name} serves several tokens of {place.name} at once, but whichever it finishes, "
                f"it stops {join_names(names)} for {removed} token",
                f"{OWN_PLACES}; if {removed} token should leave",
                t,
                (place.name, *names),
            )


def serves_several(net: Net, t: Timed) -> bool:
    """Return whether a transition may run several clocks at once."""
    inputs = count_inputs(t)
    if t.servers == 1 or not inputs:
        return False
    return all(_may_exceed(net, place, 2 * count - 1) for place, count in inputs.items())


def _warn_about_clocks(
    message: str, advice: str, mover: Transition, others: tuple[str, ...]
) -> Diagnostic:
    """Create W0310. The advice ends with the case in which the model is right as it is."""
    return Diagnostic(
        code="W0310",
        message=message,
        span=mover.span,
        help=f"{advice}, write `accept W0310 : {_write_target(mover)}`",
        severity=Severity.WARNING,
        nodes=(mover.name, *others),
    )


def _name_first(transitions: Iterable[Transition]) -> list[str]:
    return [t.name for t in islice(transitions, MAX_NAMED)]


def _may_stay_enabled(net: Net, t: Transition, fired: Transition) -> bool:
    """Return whether a transition may be enabled both before and after another one fires."""
    reduced = find_arc_places(fired, INPUT) - find_arc_places(fired, OUTPUT)
    contested = reduced & find_arc_places(t, INPUT, ArcKind.TEST)
    has_tokens_left = all(may_leave_tokens(net, fired, place) for place in contested)
    return has_tokens_left and _may_meet(net, t, fired)


def _consumes_one(t: Transition, place: str) -> bool:
    """Return whether a firing takes one token of a place, and puts back whatever else it takes."""
    returned = find_arc_places(t, OUTPUT)
    taken = [(a.place, constant(a)) for a in t.arcs if a.kind is INPUT and a.place not in returned]
    return taken == [(place, 1)] and place not in find_arc_places(t, FLUSH)


def may_leave_tokens(net: Net, t: Transition, place: str) -> bool:
    """Return whether a place may hold more tokens than a transition takes from it."""
    taken = sum(constant(a) or 1 for a in t.arcs if a.kind is INPUT and a.place == place)
    return _may_exceed(net, place, taken)


def _may_exceed(net: Net, place: str, count: int) -> bool:
    most = bounds(net).most.get(place)
    if (most is not None and most <= count) or refilled_once(net, {place}):
        return False
    return prove(net, tokens(place) <= count) is None
