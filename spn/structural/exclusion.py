"""Proofs of deadlock freedom and safety properties from token invariants.

In a dead marking, every transition has an insufficient input, an active inhibitor or a false guard.
With the invariants of :mod:`spn.structural.invariants`, this gives disjunctions of linear
inequalities. If they are infeasible, no dead marking is reachable.

The solver combines integer bound propagation with case splitting (Davis, Logemann and Loveland
1962, CACM 5, 394). For typical nets of workers and barriers, propagation suffices and takes linear
time. The method is sound but incomplete.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import Binary, BinaryOp, Node, Tokens
from spn.core.net.model import Net, place_index
from spn.core.net.semantics import PlaceArcs, TransitionRules, rules
from spn.structural.algebra import StepBudget, StepLimitError
from spn.structural.inequalities import AtLeast, Disjunction, System, prove_infeasible
from spn.structural.invariants import Constraints, basic_constraints, extended_constraints
from spn.structural.proof import negate

# A larger net gets more time, because exploring its markings is no alternative.
SECONDS = 1.0
SECONDS_PER_PLACE = 0.004
MAX_SECONDS = 8.0


def no_dead_marking(net: Net) -> bool:
    """Try to prove that every reachable marking enables a transition."""
    disabling = [_disabling_conditions(net, t) for t in rules(net).transitions]
    return _prove_unreachable(
        net, [alternatives for alternatives in disabling if alternatives is not None]
    )


def always(net: Net, condition: Node) -> bool:
    """Try to prove that a condition holds in every reachable marking."""
    systems = negate(fold(condition), place_index(net))
    return systems is not None and _prove_unreachable(net, [tuple(systems)])


def is_unsatisfiable(condition: Node, index: Mapping[str, int], upper: Sequence[float]) -> bool:
    """Try to prove a condition false for all token counts up to `upper`, ordered as in `index`.

    Conjuncts that are not linear are left out, which only weakens the condition.
    """
    choices = []
    pending = [fold(condition)]
    while pending:
        node = pending.pop()
        if isinstance(node, Binary) and node.op is BinaryOp.AND:
            pending += node.left, node.right
        elif (systems := negate(~node, index)) is not None:
            choices.append(tuple(systems))
    try:
        return prove_infeasible((), choices, upper, StepBudget(SECONDS))
    except StepLimitError:
        return False


def _prove_unreachable(net: Net, choices: Sequence[Disjunction]) -> bool:
    """Try to prove the disjunctions jointly infeasible, using cheap invariants first."""
    seconds = min(MAX_SECONDS, max(SECONDS, SECONDS_PER_PLACE * len(net.places)))

    def refute(constraints: Constraints) -> bool:
        try:
            return prove_infeasible(
                constraints.sums, choices, constraints.most, StepBudget(seconds)
            )
        except StepLimitError:
            return False

    first = basic_constraints(net)
    return refute(first) or (
        (more := extended_constraints(net, first)) is not None and refute(more)
    )


def _disabling_conditions(net: Net, t: TransitionRules) -> Disjunction | None:
    """Express that ``t`` is disabled as a disjunction; None if nonlinear or capacity-limited."""
    if t.bounded or any(
        g.constant is None and not _takes_all(net, g) for g in (*t.inputs, *t.tests, *t.inhibitors)
    ):
        return None
    needs = [(g.place, g.constant) for g in (*t.inputs, *t.tests) if g.constant]
    # An inhibitor of multiplicity #p disables the transition whenever p is marked.
    stops = [(g.place, g.constant or 1) for g in t.inhibitors if g.constant != 0]
    false: Sequence[System] | None = (
        () if t.transition.guard is None else negate(fold(t.transition.guard), place_index(net))
    )
    if false is None:
        return None
    return (
        *((AtLeast({p: -1}, 1 - k),) for p, k in needs),
        *((AtLeast({p: 1}, k),) for p, k in stops),
        *false,
    )


def _takes_all(net: Net, g: PlaceArcs) -> bool:
    """Return whether an arc's multiplicity is the marking of its own place."""
    return len(g.arcs) == 1 and g.arcs[0].multiplicity == Tokens(net.places[g.place].name)
