"""Questions about the order in which waiting tokens are served, and its description."""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import islice, product

from spn.core.errors import Diagnostic
from spn.core.expr.nodes import tokens
from spn.core.expr.symbols import conjoin
from spn.core.formatting import join_names
from spn.core.net.enabling import enabling_condition
from spn.core.net.interruptions import count_inputs
from spn.core.net.model import (
    INFINITE,
    INPUT,
    ArcKind,
    Net,
    Timed,
    Transition,
    find_arc_places,
    immediate_transitions,
)
from spn.core.net.names import list_statements, name_alternatives, name_arrays
from spn.core.net.queues import find_fifo_inputs, list_queue_rivals
from spn.core.net.timers import find_timer_places
from spn.core.net.token_clocks import find_clocked_places
from spn.structural.lint.questions import MAX_NAMED, accept, add, ask
from spn.structural.token_identity import is_drained, may_exceed, may_leave_tokens, may_meet
lazy from spn.structural.proof import prove


def check_token_order(net: Net) -> Iterator[Diagnostic]:
    """Ask if the result depends on which token leaves a place that has no ``order``."""
    places = {x.place.name: x for x in (*find_clocked_places(net), *find_timer_places(net))}
    for name, clocked in places.items():
        ageing = [t.name for t in clocked.ageing]
        if clocked.place.order is not None:
            continue
        choosers = [t.name for t in clocked.choosers if may_leave_tokens(net, t, name)]
        if choosers and not is_drained(net, name):
            orders = {"fifo": "the oldest token leaves first"}
            if not any(isinstance(t, Timed) for t in clocked.choosers):  # See E0443.
                orders["lifo"] = "the newest does"
            if all(t.servers == INFINITE for t in clocked.ageing if t.timer):
                orders["random"] = "each is as likely to leave"
            yield ask(
                "W0309",
                f"each token in {name} has its own clock of {join_names(list_statements(ageing))}, "
                f"and the model does not say which token {name_alternatives(choosers)} takes",
                clocked.place.span,
                (name, *choosers, *ageing),
                *((add(f"order {x}", clocked.place), meaning) for x, meaning in orders.items()),
            )


def check_queue_weights(net: Net) -> Iterator[Diagnostic]:
    """Ask about unequal weights of transitions that fire in order of arrival."""
    if len({t.weight for t in net.transitions if t.name in find_fifo_inputs(net)}) < 2:
        return
    reported = set()
    for t, u in list_queue_rivals(net):
        if t.weight != u.weight and u.name not in reported and may_meet(net, t, u):
            reported.add(u.name)
            places = name_arrays(p for x in (t, u) for p in find_fifo_inputs(net)[x.name])
            yield ask(
                "W0320",
                f"{t.name} and {u.name} fire in order of arrival, so their weights only break ties",
                u.span,
                (u.name, t.name),
                ("remove their weights", "the oldest job is served first"),
                (f"remove `order fifo` from {places}", "the weights should choose at random"),
                ("write `priority` in place of `weight`", "one kind is always served first"),
            )


def check_overtaking(net: Net) -> Iterator[Diagnostic]:
    """Ask if jobs in one queue need different amounts of a resource, so that small ones overtake."""
    for small, big, resource in _list_overtakings(net):
        yield ask(
            "W0323",
            _describe_overtaking(small, big, resource),
            small.span,
            (small.name, big.name, resource),
            (
                'let the oldest job reserve the head of the queue, as in the recipe "Strict order"',
                "no job may start before an older one",
            ),
            (accept("W0323", small), "the oldest job that fits starts"),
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


def check_missing_order(net: Net) -> Iterator[Diagnostic]:
    """Ask if jobs with and without ``order fifo`` wait for the same resource."""
    inputs = find_fifo_inputs(net)
    for rivals in _group_by_resource(immediate_transitions(net)).values():
        ordered = [t for t in rivals if t.name in inputs]
        for t, u in product(ordered[:1], (u for u in rivals if u.name not in inputs)):
            own = find_arc_places(u, INPUT) - find_arc_places(t, *ArcKind)
            for place in (p for p in net.places if p.name in own and p.order is None):
                if t.weight == u.weight and may_exceed(net, place.name, 1) and may_meet(net, t, u):
                    yield ask(
                        "W0321",
                        f"{inputs[t.name][0]} has `order fifo` and {place.name} has not, so a coin "
                        f"toss chooses between {t.name} and {u.name}",
                        place.span,
                        (place.name, t.name, u.name),
                        (add("order fifo", place), "both places form one queue"),
                        (add("order random", place), "a coin toss should choose"),
                    )


def describe_choices(net: Net) -> Iterator[str]:
    """Say what decides between competing immediate transitions."""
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
