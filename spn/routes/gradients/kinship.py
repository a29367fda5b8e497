"""What the arcs alone show about the stamps that a token may have.

These facts only spare :mod:`spn.routes.gradients.moves` some choices. The safe answers are that a
token may be blank, and that any two tokens may have the same stamps.
"""

from __future__ import annotations

from fractions import Fraction
from functools import cached_property

from spn.core import budget
from spn.core.expr.linear import linear_form
from spn.core.expr.nodes import constant
from spn.core.grouping import group_pairs
from spn.core.net.model import ArcKind, transition_index
from spn.core.net.names import get_array, get_arrays
from spn.routes.gradients.stamps import StampGraph


class Kinship:
    """The facts about the places of one net with all its replicas."""

    def __init__(self, graph: StampGraph) -> None:
        self.graph = graph

    def may_share(self, p: str, q: str) -> bool:
        """Return whether a token in each of two places may have got its stamps from one firing."""
        return not self._origins[p].isdisjoint(self._origins[q])

    @cached_property
    def _origins(self) -> dict[str, set[tuple[str, bool]]]:
        """The reads whose stamps can reach each place, unfinished or finished."""
        graph = self.graph
        budget.spend(5 * len(graph.reads) * len(graph.arcs))
        pairs = (
            (stage[0], (read, stage[1]))
            for read in graph.reads
            for stage in graph.search_forwards(graph.list_first_stages(read))
            if stage in graph.stages
        )
        origins = group_pairs(pairs)
        return {p: set(origins[p]) for p in graph.carriers}

    @cached_property
    def always_stamped(self) -> set[str]:
        """The places in which every token has stamps. This is a greatest fixed point."""
        graph = self.graph
        # A whole array counts, because equal workers may change places.
        primed = get_arrays(p.name for p in graph.net.places if p.initial)
        stamped = {p for p in graph.carriers if get_array(p) not in primed}
        if graph.net.roles.local_update:  # Such a place may drop the stamps of other workers.
            stamped -= graph.gradient_places
        while True:
            budget.spend(5 * len(graph.arcs))
            outputs = (
                (t, q) for t, arcs in graph.arcs.items() for q in arcs.outputs if q in stamped
            )
            blank = {q for t, q in outputs if not self._stamps_all(t, q, stamped)}
            if not blank:
                return stamped
            stamped -= blank

    def _stamps_all(self, t: str, q: str, stamped: set[str]) -> bool:
        """Return whether all tokens that a firing adds to q have stamps, if those in some places do."""
        graph = self.graph
        arcs = graph.arcs[t]
        moved = {p for p in arcs.flushed if q in graph.moves.get((t, p), ())}
        if not moved <= stamped:
            return False
        only_moved = dict.fromkeys(moved, Fraction(1)), Fraction(0)
        if moved and moved.isdisjoint(arcs.inputs) and linear_form(arcs.outputs[q]) == only_moved:
            return True
        if q not in graph.list_stamped_outputs(t):
            return False
        if t in graph.reads or t in graph.updates:
            return t in graph.reads
        sources = {p for p, n in arcs.inputs.items() if constant(n) and not arcs.drops_input(p)}
        transition = graph.net.transitions[transition_index(graph.net)[t]]
        tested = {
            a.place for a in transition.arcs if a.kind is ArcKind.TEST and constant(a.multiplicity)
        }
        tested.difference_update(arcs.inputs)
        sources.update(p for p in arcs.flushed if p in tested and (t, p) not in graph.cancelling)
        if not any(map(arcs.drops_input, arcs.inputs)):
            sources.update(p for p in graph.list_tested(t) if p in tested and p not in arcs.flushed)
        return not sources.isdisjoint(stamped)
