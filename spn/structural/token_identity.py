"""Where the clocks or the order of single tokens matter, and the warnings about such places."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import permutations, product

from spn.core.errors import Diagnostic, Severity
from spn.core.expr.nodes import tokens
from spn.core.net.enabling import enabling_condition
from spn.core.net.model import (
    INFINITE,
    INPUT,
    OUTPUT,
    ArcKind,
    Net,
    Order,
    Transition,
    cached_by_net,
    find_arc_places,
    immediate_transitions,
    timed_transitions,
)
from spn.core.net.queues import find_fifo_inputs, list_queue_rivals
from spn.core.net.token_clocks import (
    ClockedPlace,
    chooses_tokens,
    find_clocked_places,
    find_identity_places,
    is_ageing,
)
from spn.structural.bounds import bounds, refilled_once
from spn.structural.gradient_arcs import name_arrays
from spn.structural.incidence import constant
from spn.structural.proof import prove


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
                severity=Severity.WARNING,
            )


def check_queue_weights(net: Net) -> Iterator[Diagnostic]:
    """Warn about unequal weights of transitions that fire in order of arrival."""
    if len({t.weight for t in net.transitions if t.name in find_fifo_inputs(net)}) < 2:
        return
    for t, u in list_queue_rivals(net):
        if t.weight != u.weight and _may_meet(net, t, u):
            yield Diagnostic(
                code="W0320",
                message=f"{t.name} and {u.name} fire in order of arrival, so their weights only "
                "break ties",
                span=u.span,
                help="remove the weights, or remove `order fifo` if the weights should choose",
                severity=Severity.WARNING,
            )
            return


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
                    )
                    return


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
            )
            return


def describe_choices(net: Net) -> Iterator[str]:
    """Say which immediate transitions compete, and what decides between them."""
    queued = {t.name for pair in list_queue_rivals(net) for t in pair}
    if names := [t.name for t in net.transitions if t.name in queued]:
        yield f"These transitions serve in order of arrival: {name_arrays(names)}."
    for (resource, _), rivals in _group_by_resource(immediate_transitions(net)).items():
        names = [t.name for t in rivals]
        if not find_fifo_inputs(net).keys() >= set(names):
            yield f"These transitions compete for {resource} at random, by weight: {name_arrays(names)}."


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


def check_inherited_clocks(net: Net) -> Iterator[Diagnostic]:
    """Warn if a queued job replaces a finished one at once, and so continues its timeout."""
    for clocked in find_clocked_places(net):
        place = clocked.place.name
        for t, admit in product(clocked.per_token, immediate_transitions(net)):
            inherited = [u.name for u in clocked.ageing if u is not t and u.name not in t.resets]
            released = find_arc_places(t, OUTPUT)
            needed = find_arc_places(admit, INPUT)
            takes_next_job = needed & released and needed - released
            if inherited and takes_next_job and place in find_arc_places(admit, OUTPUT):
                yield Diagnostic(
                    code="W0310",
                    message=f"{admit.name} can refill {place} in the instant in which {t.name} "
                    f"fires, so the new token continues the old one's clock of {inherited[0]}",
                    span=admit.span,
                    help=f"to start new clocks, make {admit.name} timed, with ~ det(0 s) servers 1",
                    severity=Severity.WARNING,
                )
                break


def check_abandoned_service(net: Net) -> Iterator[Diagnostic]:
    """Warn if a job in service can leave its queue, so that the next job continues its clock."""
    rivals = defaultdict(list)
    for t in timed_transitions(net):
        inputs = [a for a in t.arcs if a.kind is INPUT]
        if (
            len(inputs) == 1
            and constant(inputs[0]) == 1
            and chooses_tokens(net, t, inputs[0].place)
        ):
            rivals[inputs[0].place].append(t)
    for place, group in rivals.items():
        for t, u in permutations(group, 2):
            is_inherited = u.servers != INFINITE and is_ageing(u) and u.name not in t.resets
            if is_inherited and _may_exceed(net, place, 1):
                yield Diagnostic(
                    code="W0310",
                    message=f"when {t.name} takes a token of {place}, the clock of {u.name} runs "
                    "on for the next token",
                    span=u.span,
                    help="move the jobs in service to a place of their own by a transition with "
                    "~ det(0 s) servers 1, and write `servers inf` on both transitions; with one "
                    f"server, add `resets {u.name}` to {t.name} instead",
                    severity=Severity.WARNING,
                )
                break


def may_leave_tokens(net: Net, t: Transition, place: str) -> bool:
    """Return whether a place may hold more tokens than a transition takes from it."""
    taken = sum(constant(a) or 1 for a in t.arcs if a.kind is INPUT and a.place == place)
    return _may_exceed(net, place, taken)


def _may_exceed(net: Net, place: str, count: int) -> bool:
    most = bounds(net).most.get(place)
    if (most is not None and most <= count) or refilled_once(net, {place}):
        return False
    return prove(net, tokens(place) <= count) is None
