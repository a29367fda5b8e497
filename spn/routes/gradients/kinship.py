"""What the arcs alone show about the stamps that a token may have.

These facts only spare :mod:`spn.routes.gradients.moves` some choices. The safe answers are that a
token may be blank, that any two tokens may have the same stamps, and that any token may leave a place.
"""

from fractions import Fraction
from functools import cached_property

from spn.core import budget
from spn.core.expr.linear import linear_form
from spn.core.expr.nodes import ONE, constant
from spn.core.grouping import group_pairs
from spn.core.net.model import INFINITE, ArcKind, Order, place_index, transition_index
from spn.core.net.names import get_array, get_arrays
from spn.core.net.timers import group_declared_arms, job_input
from spn.core.net.token_clocks import group_per_token
from spn.routes.arcs import find_consumers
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

    @cached_property
    def shuffled(self) -> set[str]:
        """The places whose tokens, with some delays, the simulator lists and takes in its own order."""
        net = self.graph.net
        listed = set()
        waiting = set()  # Their tokens are served in the order of a timer's line.
        for arms in group_declared_arms(net).values():
            places = {p for t in arms for p in (job_input(t), *t.kept_in)}
            listed |= places
            if arms[0].servers != INFINITE:
                waiting |= places
        for p, per_token in group_per_token(net).items():
            takers = [t for t in find_consumers(net)[p] if p in self.graph.arcs[t].inputs]
            if len(takers) > 1 or per_token[0].resets:
                listed.add(p)
        return self.graph.carriers & (waiting | {p for p in listed if not self._keeps_order(p)})

    def _keeps_order(self, p: str) -> bool:
        """Return whether each firing takes the oldest token of a place, or that of its own clock."""

        def takes_one(t: str) -> bool:
            arcs = self.graph.arcs[t]
            is_alone = self.graph.carriers.intersection(arcs.taken) == {p} and p not in arcs.outputs
            return is_alone and arcs.inputs.get(p) == ONE and p not in arcs.flushed

        net = self.graph.net
        is_fifo = net.places[place_index(net)[p]].order is Order.FIFO
        return is_fifo and all(map(takes_one, find_consumers(net)[p]))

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
