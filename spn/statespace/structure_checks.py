"""Checks that decide properties from the structure of a net, without listing markings."""

from dataclasses import replace
from fractions import Fraction

from spn.core import budget
from spn.core.expr.evaluate import fold
from spn.core.expr.linear import add_forms, linear_form, scale_form
from spn.core.expr.nodes import Node
from spn.core.model import Property
from spn.core.net.model import Net, initial_marking, name_initial_tokens, name_tokens
from spn.core.result import Verdict
from spn.statespace.graph_checker import safety_condition
from spn.statespace.properties import Exploration, Findings, Pending
from spn.structural.bounds import place_bounds
from spn.structural.incidence import incidence
from spn.structural.marked_graph import (
    describe_circuit,
    empty_circuit,
    is_live_marked_graph,
    precedence_graph,
)
from spn.structural.semiflows import Limits as SearchLimits
lazy from spn.structural.liveness import decide_commoner, inapplicable
lazy from spn.structural.proof import is_conserved, prove

SMALL_GRAPH = 30  # transitions of a marked graph up to which a deadlock gets a firing sequence
SEARCH = SearchLimits(most=200, seconds=1.0)  # for siphons


def check_structure(exploration: Exploration, properties: Pending) -> Findings:
    """Decide properties by circuits, place bounds and the state equation in real numbers."""
    for i, p in properties.items():
        budget.spend(20 * len(exploration.net.places))
        if (verdict := _decide_by_structure(exploration.net, p)) is not None:
            yield i, replace(verdict, untimed=verdict.holds)


def _decide_by_structure(net: Net, p: Property) -> Verdict | None:
    """Decide a property by structural analysis, or return None. The net may be unbounded."""
    is_about_circuits = p.claim in ("bounded", "deadlock_free", "live") or (
        p.claim == "progress" and not net.roles.fault
    )
    if is_about_circuits and (graph := precedence_graph(net)):
        if p.claim == "bounded":
            return _bounded_by_structure(net) or _conclude_from_structure(
                "every place is on a circuit"
            )
        if is_live_marked_graph(net):
            return _conclude_from_structure("every circuit holds a token")
        if len(graph) > SMALL_GRAPH:
            return Verdict(holds=False, reason=describe_circuit(empty_circuit(graph)))
    match p.claim:
        case "invariant":
            refutation = _refute_invariant(net, p)
            return (
                _always_by_structure(net, safety_condition(p)) if refutation is None else refutation
            )
        case "always":
            return _always_by_structure(net, p.conditions[0])
        case "bounded":
            return _bounded_by_structure(net)
    return None


def _always_by_structure(net: Net, condition: Node) -> Verdict | None:
    why = prove(net, condition)
    return None if why is None else _conclude_from_structure(why)


def _conclude_from_structure(argument: str) -> Verdict:
    reason = f"by the structure: {argument}" if argument else "by the structure"
    return Verdict(holds=True, reason=reason, untimed=True, is_structural=True)


def _refute_invariant(net: Net, p: Property) -> Verdict | None:
    """Refute an invariant that is initially false and that no firing changes."""
    left, right = p.conditions
    gap = add_forms(linear_form(fold(left)), scale_form(linear_form(fold(right)), Fraction(-1)))
    if gap is None or not is_conserved(incidence(net), gap[0]):
        return None
    initial = name_initial_tokens(net)
    if sum((w * initial[place] for place, w in gap[0].items()), gap[1]) == 0:
        return None
    return Verdict(
        holds=False,
        reason="it is false initially, and no firing changes it",
        marking=name_tokens(net, initial_marking(net)),
    )


def _bounded_by_structure(net: Net) -> Verdict | None:
    bounds = place_bounds(net, best=False)
    finite = [b for b in bounds if b is not None]
    if len(finite) < len(bounds):
        return None
    most = max(finite, default=0)
    return _conclude_from_structure(f"no place ever holds more than {most:,}" if finite else "")


def check_siphons(exploration: Exploration, properties: Pending) -> Findings:
    """Prove deadlock freedom, or the liveness of a free-choice net, by Commoner's condition."""
    net = exploration.net
    claims = {i: p.claim for i, p in properties.items() if p.claim in ("deadlock_free", "live")}
    if not claims or inapplicable(net):
        return
    conclusion = decide_commoner(net, SEARCH)
    for i, claim in claims.items():
        holds = conclusion.live if claim == "live" else conclusion.deadlock_free
        if holds:
            yield i, _conclude_from_structure("every siphon holds a marked trap")
