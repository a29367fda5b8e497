"""Triggers: the conditions under which a timed firing causes a measured event.

For ``time until #down >= 2``, a failure is fatal while ``#down + 1 >= 2``. Any such condition gives
a valid control, so a poor guess costs only time.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from itertools import chain, islice

from spn.core.compiled.dependency import all_token_changes
from spn.core.compiled.program import Programs
from spn.core.expr.deficit import deficit, join_conditions
from spn.core.expr.evaluate import evaluate, fold
from spn.core.expr.linear import linear_form
from spn.core.expr.nodes import (
    COMPARISONS,
    LOGICAL,
    ONE,
    Binary,
    BinaryOp,
    Node,
    Number,
    Tokens,
    Unary,
    UnaryOp,
    balanced_tree,
    call,
    children,
    constant,
    exact,
    map_expression,
    places_of,
    rebuild_expression,
    walk,
)
from spn.core.grouping import group_pairs, index_items
from spn.core.net.enabling import enabling_condition
from spn.core.net.model import (
    INPUT,
    OUTPUT,
    Immediate,
    Net,
    Timed,
    find_arc_places,
    immediate_transitions,
)

# The kernel evaluates each condition whenever one of its places changes, so there must be few.
MAX_NODES = 200  # of all conditions together
MAX_TRIGGERS = 64
DISTANCES = (1, 3, 9, 27)  # in tokens; the busier a queue, the further away its overflows begin
MAX_IMMEDIATES = 2  # between a timed firing and the event

type Changes = Mapping[str, int]


def find_empty_places(net: Net) -> set[str]:
    """Return the places that are empty whenever time passes, since one token enables an immediate."""
    places = set()
    for t in immediate_transitions(net):
        match [arc for arc in t.arcs if arc.kind is not OUTPUT]:
            case [arc] if t.guard is None and arc.kind is INPUT and arc.multiplicity == ONE:
                places.add(arc.place)
    return places


def _build_firing_condition(net: Net, t: Immediate) -> Node:
    """Return the condition that an immediate transition is enabled, and no rival of higher priority is."""
    inputs = find_arc_places(t, INPUT)
    rivals = (
        Unary(UnaryOp.NOT, enabling_condition(other, net))
        for other in net.transitions
        if isinstance(other, Immediate)
        and other.priority > t.priority
        and not set(inputs).isdisjoint(find_arc_places(other, INPUT))
    )
    return balanced_tree(BinaryOp.AND, [enabling_condition(t, net), *rivals])


def find_triggers(net: Net, events: Iterable[Node | Immediate]) -> dict[int, Node]:
    """Return for timed transitions the condition under which their firing causes any of the events.

    An event is that a condition comes to hold, or that an immediate transition fires.
    """
    pairs = chain.from_iterable(
        _list_triggers(net, _build_firing_condition(net, x), (x,))
        if isinstance(x, Immediate)
        else _list_triggers(net, x, ())
        for x in events
    )
    found = list(islice(pairs, MAX_TRIGGERS + 1))
    # A trigger that can never hold would distort the distance from the event.
    empty = find_empty_places(net)
    possible = ((t, x) for t, any_time in found if constant(x := _set_empty(any_time, empty)) != 0)
    triggers = {
        t: balanced_tree(BinaryOp.OR, list(dict.fromkeys(conditions)))
        for t, conditions in group_pairs(possible).items()
    }
    size = sum(1 for condition in set(triggers.values()) for _ in walk(condition))
    if len(found) > MAX_TRIGGERS or size > MAX_NODES:
        return {}
    # A condition looks one firing ahead, perhaps to a marking that cannot occur.
    programs = Programs(index_items(p.name for p in net.places))
    return {t: x for t, x in triggers.items() if programs.is_defined(programs.add(x))}


def _set_empty(condition: Node, places: Set[str]) -> Node:
    """Simplify a condition for the markings in which some places are empty."""
    known = map_expression(condition, lambda count: Number(0) if count.place in places else count)
    return _look_ahead(fold(known), {})


def _list_triggers(net: Net, event: Node, later: Sequence[Immediate]) -> Iterator[tuple[int, Node]]:
    """Yield the triggers of a condition, under which the `later` transitions cause an event."""
    places = places_of(event)
    # These transitions and their rivals consume the token that a trigger brings, and cannot bring it.
    contested = {place for t in later for place in find_arc_places(t, INPUT)}
    if next(islice(walk(event), MAX_NODES, None), None) is not None:
        return
    for i, (t, changes) in enumerate(zip(net.transitions, all_token_changes(net), strict=True)):
        own = {place: k for place, k in changes.items() if k is not None and place in places}
        if not (own and _can_become(event, own, truth=True)):
            continue
        if isinstance(t, Timed):
            yield i, _look_ahead(event, own)
        elif len(later) < MAX_IMMEDIATES and contested.isdisjoint(find_arc_places(t, INPUT)):
            earlier = Binary(BinaryOp.AND, _build_firing_condition(net, t), _look_ahead(event, own))
            yield from _list_triggers(net, earlier, (t, *later))


def _find_change(comparison: Node, changes: Changes) -> float | None:
    """Return the change of the left side minus the right side of a linear comparison, or None."""
    if not (isinstance(comparison, Binary) and comparison.op in COMPARISONS):
        return None
    form = linear_form(Binary(BinaryOp.SUB, comparison.left, comparison.right))
    return float(sum(form[0].get(place, 0) * k for place, k in changes.items())) if form else None


def _can_become(condition: Node, changes: Changes, *, truth: bool) -> bool:
    """Return False if a firing evidently cannot give a condition this truth value."""
    if isinstance(condition, Unary) and condition.op is UnaryOp.NOT:
        return _can_become(condition.operand, changes, truth=not truth)
    if isinstance(condition, Binary) and condition.op in LOGICAL:
        return any(_can_become(part, changes, truth=truth) for part in children(condition))
    if isinstance(condition, Binary) and (change := _find_change(condition, changes)) is not None:
        if change == 0 or condition.op in (BinaryOp.EQ, BinaryOp.NE):
            return change != 0
        return ((change > 0) == (condition.op in (BinaryOp.GT, BinaryOp.GE))) == truth
    return not places_of(condition).isdisjoint(changes)


def _look_ahead(node: Node, changes: Changes) -> Node:
    """Return the value of an expression after a firing, in terms of the marking before it."""
    if isinstance(node, Tokens):
        return node + changes[node.place] if node.place in changes else node
    if isinstance(node, Binary) and (change := _find_change(node, changes)) is not None:
        # In this form, the failures of all the disks in a sum share one condition.
        limit = fold(node.right - Number(exact(change))) if change else node.right
        is_certain = (
            isinstance(node.left, Tokens) and node.op is BinaryOp.GE and constant(limit) == 0
        )
        return ONE if is_certain else Binary(node.op, node.left, limit)
    later = rebuild_expression(node, lambda child: _look_ahead(child, changes))
    if isinstance(later, Binary) and later.op in LOGICAL:
        return join_conditions(later.op, [later.left, later.right])
    return fold(later)


def list_approaches(net: Net, triggers: Iterable[Node]) -> list[Node]:
    """Return weights that rise as the marking comes within 1, 3, 9 or 27 tokens of a trigger.

    An overflow is reached in many steps, so the last alone explains little of its noise. With these
    weights, a rare loss needs about 20 times fewer firings.
    """
    conditions = list(dict.fromkeys(triggers))
    distance = deficit(balanced_tree(BinaryOp.OR, conditions)) if conditions else None
    if distance is None:
        return []
    at_start = evaluate(distance, {place.name: place.initial for place in net.places})
    if at_start <= 1:  # The trigger itself then covers the only step.
        return []
    return [call("max", k - distance, 0) for k in DISTANCES if k <= at_start]
