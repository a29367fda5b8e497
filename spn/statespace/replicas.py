"""Structural proofs on a folded net, whose cost does not depend on the number of replicas."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace

from spn.core.distributions.families import Exponential
from spn.core.expr.linear import linear_form
from spn.core.expr.nodes import COMPARISONS, Binary, BinaryOp, Node, Number, Unary, places_of, walk
from spn.core.model import Model, Property
from spn.core.net.folding import Aggregate, assume_equal_markings
from spn.core.net.model import Net, Timed
from spn.statespace.properties import Verdict, decide_by_structure
from spn.structural.symmetry.counts import NotFoldableError
from spn.structural.symmetry.tokens import count_replicas, is_marked_graph


def prove_for_replicas(folded: Model, p: Property) -> Verdict | None:
    """Return the verdict that a property of a folded model holds, or None if no proof is found."""
    for net, claim in _list_sufficient_claims(folded, p):
        if (verdict := decide_by_structure(net, claim)) and verdict.holds:
            return replace(verdict, untimed=True)
    return None


def _list_sufficient_claims(folded: Model, p: Property) -> Iterator[tuple[Net, Property]]:
    if p.claim in ("deadlock_free", "live") and is_marked_graph(folded.net):
        yield folded.net, p  # Each circuit of the whole net maps to circuits of this one.
    is_about_one = any(
        folded.net.folding and place in folded.net.folding.owners
        for c in p.conditions
        for place in places_of(c)
    )
    if p.claim == "always" and not is_about_one and _follows_from_each(p.conditions[0]):
        condition = assume_equal_markings(p.conditions[0])
        net = _project(folded.net)
        if places_of(condition) <= {place.name for place in net.places}:
            yield net, replace(p, conditions=(condition,))
    if p.claim in ("always", "invariant", "deadlock_free"):
        with suppress(NotFoldableError):
            counted = count_replicas(replace(folded, measures=(), properties=(p,)), is_timed=False)
            yield counted.net, counted.properties[0]


def _follows_from_each(node: Node) -> bool:
    """Return whether a condition holds if it does so for copies of any one replica of each class."""
    ops = {part.op for part in walk(node) if isinstance(part, Aggregate)}
    match node:
        case Binary(op=BinaryOp.AND):
            return _follows_from_each(node.left) and _follows_from_each(node.right)
        case Binary(op=BinaryOp.OR, left=Unary(operand=premise)) if _is_universal(premise):
            return _follows_from_each(node.right)
        case Binary(op=op) if op in COMPARISONS - {BinaryOp.NE} and ops == {BinaryOp.ADD}:
            return linear_form(assume_equal_markings(node.left - node.right)) is not None
    return _is_universal(node)


def _is_universal(node: Node) -> bool:
    if isinstance(node, Aggregate):
        return node.op is BinaryOp.AND
    if isinstance(node, Binary) and node.op is BinaryOp.AND:
        return _is_universal(node.left) and _is_universal(node.right)
    return not any(isinstance(part, Aggregate) for part in walk(node))


def _project(folded: Net) -> Net:
    """Return a net that can do all that one replica of each class can, whatever the others do."""
    assert folded.folding is not None
    owners = folded.folding.owners
    unknown = {
        a.place
        for t in folded.transitions
        for a in t.arcs
        if (t.name in owners and a.place not in owners) or not isinstance(a.multiplicity, Number)
    }
    transitions = (
        Timed(
            name=t.name,
            distribution=Exponential(rate=1.0),
            arcs=tuple(a for a in t.arcs if a.place not in unknown),
        )
        for t in folded.transitions
    )
    places = tuple(place for place in folded.places if place.name not in unknown)
    return Net(places=places, transitions=tuple(transitions))
