"""Importance functions, which measure how close a marking is to a rare event.

The default is minus the token deficit of the event's condition, which is 0 exactly where it holds.
For a firing, the condition is that the transition is enabled or, if it is immediate, that the next
timed firing can cause it.
"""

from collections.abc import Iterator

from spn.core.errors import AnalysisError, SpnError, make_error
from spn.core.expr.deficit import deficit
from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import (
    BinaryOp,
    Call,
    Function,
    Node,
    Operators,
    Unary,
    UnaryOp,
    balanced_tree,
    walk,
)
from spn.core.expr.text import to_text
from spn.core.immutable import immutable
from spn.core.measure import (
    Average,
    FiringRate,
    Horizon,
    Measure,
    Passage,
    TimeAverage,
    measure_rewards,
    ratio,
)
from spn.core.model import Model
from spn.core.net import semantics
from spn.core.net.enabling import enabling_condition
from spn.core.net.model import Immediate, Net, Transition, initial_marking, transition_index
from spn.simulation.estimators.controls.triggers import find_triggers
from spn.simulation.estimators.transient import mean_of


@immutable(kw_only=True)
class Importance:
    """An expression that grows towards the rare event, and a description of its origin.

    ``favours_one_route`` is set if the event has alternatives at different distances. The
    expression then follows the nearest, which need not be the most likely.
    """

    node: Node
    how: str
    favours_one_route: bool = False


def parse_importance(model: Model, of: str | Operators) -> Importance:
    """Build the user's importance; raise AnalysisError unless it is a marking expression."""
    body = mean_of(model, of)
    if not isinstance(body, Average) or body.given is not None:
        help = "for instance '#q', or '#q1 + 2*#q2'"
        raise make_error(
            AnalysisError,
            "E0731",
            f"importance must be a marking expression, got {of!r}",
            help=help,
        )
    return Importance(
        node=fold(body.value), how=f"{of if isinstance(of, str) else to_text(body.value)}, as given"
    )


def derive_importance(measure: Measure, net: Net) -> Importance:
    """Derive the importance from the condition in a measure that is initially farthest away.

    Raises AnalysisError E0731 if the measure contains no condition and no throughput.
    """
    candidates = [(c, d) for c in _conditions(measure, net) if (d := deficit(c)) is not None]
    if not candidates:
        help = (
            "give an importance: an expression over markings that is larger the nearer the rare "
            "event is, such as '#q'"
        )
        message = (
            f"no importance can be derived for {measure.name}: it contains no condition and no "
            "firing"
        )
        raise make_error(AnalysisError, "E0731", message, span=measure.span, help=help)
    condition, distance = max(candidates, key=lambda pair: _initial_value(pair[1], net))
    how = (
        f"minus the distance {to_text(distance)} to {to_text(condition)}, derived from "
        f"{measure.name}"
    )
    uneven = any(
        len({_initial_value(alternative, net) for alternative in node.arguments}) > 1
        for node in walk(distance)
        if isinstance(node, Call) and node.function is Function.MIN
    )
    return Importance(node=fold(Unary(UnaryOp.NEGATE, distance)), how=how, favours_one_route=uneven)


def _initial_value(distance: Node, net: Net) -> float:
    try:
        return float(semantics.value(semantics.rules(net), distance, initial_marking(net)))
    except SpnError, ArithmeticError:
        return 0.0


def _conditions(measure: Measure, net: Net) -> Iterator[Node]:
    """Yield the expressions under which the rewards of a measure are non-zero."""
    for p in measure_rewards(measure.body, net):
        inner = ratio(p.measure, net).numerators if isinstance(p, Horizon) else (p,)
        for q in inner:
            match q:
                case TimeAverage(value=v):
                    yield v
                case FiringRate(transition=t):
                    yield from _list_preconditions(net.transitions[transition_index(net)[t]], net)
                case Passage(condition=c):
                    yield c


def _list_preconditions(transition: Transition, net: Net) -> Iterator[Node]:
    """Yield conditions that hold before a transition fires."""
    yield fold(enabling_condition(transition, net))
    # A loss is enabled only for an instant. What lasts is the full buffer that the arrival finds.
    if isinstance(transition, Immediate) and (triggers := find_triggers(net, [transition])):
        yield balanced_tree(BinaryOp.OR, list(dict.fromkeys(triggers.values())))
