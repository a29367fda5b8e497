"""On-the-fly elimination of the vanishing markings that follow one firing.

Functions return False after setting ``search.status``. A cascade with a cycle or too many markings
gives ZERO_TIME_LOOP, and is left to :mod:`spn.statespace.vanishing`.
"""

from cython import address, bint, cast, cfunc, double, exceptval, inline, nogil, pointer
from cython.cimports.libc.math import INFINITY
from cython.cimports.libc.stdint import int64_t, uint64_t
from cython.cimports.spn.kernels.common import Index, Status
from cython.cimports.spn.kernels.search import (
    CASCADE_SLOTS,
    MAX_CASCADE,
    MAX_CASCADE_ARCS,
    CascadeArc,
    CascadeNode,
    CascadeSlot,
    Search,
)

from spn.kernels.firing import enabled_immediates, move_tokens
from spn.kernels.state_table import (
    add_successor,
    copy_marking,
    equal_words,
    hash_words,
    reject_marking,
)


@cfunc
@nogil
@exceptval(check=False)
def fire_copy(search: pointer[Search], marking: pointer[int64_t], t: Index) -> bint:
    """Write the marking after a firing to ``search.after``."""
    copy_marking(search, marking, search.after.marking)
    return move_tokens(address(search.after), search.net.transitions + t) or reject_marking(
        search, marking
    )


@cfunc
@nogil
@exceptval(check=False)
def follow_cascade(search: pointer[Search], t: Index, rate: double, emit: bint) -> bint:
    """Build the cascade from ``search.after``; with ``emit``, add its ends as successors."""
    cascade = address(search.cascade)
    cascade.generation += 1
    cascade.n_nodes = cascade.n_arcs = 0
    entry: CascadeArc = CascadeArc(1.0, t, -1, -1)
    if not resolve_target(search, address(entry), t, rate, emit):
        return False
    node: Index = 0
    while node < cascade.n_nodes:
        for i in range(cascade.nodes[node].first_arc, cascade.nodes[node + 1].first_arc):
            arc = cascade.arcs + i
            if not fire_copy(search, cascade_marking(search, node), arc.transition):
                return False
            if not resolve_target(search, arc, t, rate, emit):
                return False
        node += 1
    return cascade.n_nodes == 0 or spread_probability(search, emit)


@cfunc
@inline
@nogil
@exceptval(check=False)
def cascade_marking(search: pointer[Search], node: Index) -> pointer[int64_t]:
    """Return the storage for the marking of a cascade node."""
    return search.cascade.markings + node * search.net.size.places


@cfunc
@nogil
@exceptval(check=False)
def resolve_target(
    search: pointer[Search], arc: pointer[CascadeArc], t: Index, rate: double, emit: bint
) -> bint:
    """Point an arc at ``search.after``, which becomes a successor or a node of the cascade."""
    cascade = address(search.cascade)
    marking = search.after.marking
    n_choices = enabled_immediates(address(search.after), search.choices)
    if n_choices < 0:
        return reject_marking(search, marking)
    if n_choices == 0:
        arc.successor = search.n_successors
        return not emit or add_successor(search, marking, t, rate)
    words = cast(pointer[uint64_t], marking)
    places = search.net.size.places
    position: Index = hash_words(words, places) % CASCADE_SLOTS
    while cascade.slots[position].generation == cascade.generation:
        arc.node = cascade.slots[position].node
        if equal_words(cast(pointer[uint64_t], cascade_marking(search, arc.node)), words, places):
            cascade.nodes[arc.node].waiting += 1
            return True
        position = (position + 1) % CASCADE_SLOTS
    arc.node = cascade.n_nodes
    cascade.slots[position] = CascadeSlot(cascade.generation, arc.node)
    return add_cascade_node(search, n_choices)


@cfunc
@nogil
@exceptval(check=False)
def add_cascade_node(search: pointer[Search], n_choices: Index) -> bint:
    """Add ``search.after`` as a node with one arc per choice. Return False on failure."""
    cascade = address(search.cascade)
    if cascade.n_nodes == MAX_CASCADE or cascade.n_arcs + n_choices > MAX_CASCADE_ARCS:
        search.status = Status.ZERO_TIME_LOOP
        return False
    copy_marking(search, search.after.marking, cascade_marking(search, cascade.n_nodes))
    cascade.nodes[cascade.n_nodes] = CascadeNode(0.0, cascade.n_arcs, 1)
    total: double = 0.0
    for i in range(n_choices):
        total += search.choices[i].weight
    for i in range(n_choices):
        choice = search.choices[i]
        cascade.arcs[cascade.n_arcs] = CascadeArc(choice.weight / total, choice.transition, -1, -1)
        cascade.n_arcs += 1
    cascade.n_nodes += 1
    cascade.nodes[cascade.n_nodes].first_arc = cascade.n_arcs
    return total < INFINITY or reject_marking(search, search.after.marking)


@cfunc
@nogil
@exceptval(check=False)
def spread_probability(search: pointer[Search], emit: bint) -> bint:
    """Compute the probability of each node in topological order (Kahn's algorithm)."""
    cascade = address(search.cascade)
    nodes = cascade.nodes
    order = cascade.order
    nodes[0].probability = 1.0
    order[0] = 0
    ready: Index = 1 if nodes[0].waiting == 1 else 0
    done: Index = 0
    while done < ready:
        node = order[done]
        done += 1
        for i in range(nodes[node].first_arc, nodes[node + 1].first_arc):
            arc = cascade.arcs[i]
            if arc.node >= 0:
                nodes[arc.node].probability += nodes[node].probability * arc.probability
                nodes[arc.node].waiting -= 1
                if nodes[arc.node].waiting == 0:
                    order[ready] = arc.node
                    ready += 1
            elif emit:
                search.successors[arc.successor].weight *= nodes[node].probability * arc.probability
    if done < cascade.n_nodes:
        search.status = Status.ZERO_TIME_LOOP
    return done == cascade.n_nodes
