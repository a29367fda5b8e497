"""Successors in a search that merges markings; see :mod:`spn.statespace.abstraction`.

A count that equals its place's cap means "this many or more". The blocks of interchangeable places
are sorted, so that one marking stands for all that differ only in the names of the workers.
"""

from typing import Any

import cython
from cython import (
    address,
    bint,
    cast,
    cfunc,
    double,
    exceptval,
    inline,
    nogil,
    p_int,
    pointer,
    sizeof,
    void,
)
from cython.cimports.libc.stdint import int64_t, uint8_t
from cython.cimports.spn.kernels.common import Index
from cython.cimports.spn.kernels.search import Abstraction, Cap, Search
from cython.cimports.spn.kernels.tables import ArcType

from spn.kernels.cascades import fire_copy
from spn.kernels.memory import Arena
from spn.kernels.net import load_table
from spn.kernels.state_table import add_successor, copy_marking


@cfunc
@exceptval(check=True)
def load_abstraction(
    arena: Arena, search: pointer[Search], caps: Any, classes: Any, are_rings: Any
) -> void:
    """Copy the caps by place, and for each class the places of each of its blocks."""
    abstraction = address(search.abstraction)
    abstraction.n_caps = len(caps)
    abstraction.caps = cast(pointer[Cap], arena.allocate(len(caps), sizeof(Cap)))
    for i, (place, cap) in enumerate(caps.items()):
        abstraction.caps[i] = Cap(place, cap, 0)
    abstraction.open_caps = cast(p_int, arena.allocate(len(caps), sizeof(cython.int)))
    table = []
    for blocks, is_ring in zip(classes, are_rings, strict=True):
        table += [len(blocks), len(blocks[0]), is_ring]
        for block in blocks:
            table += block
        abstraction.n_blocks += len(blocks)
    abstraction.n_classes = len(classes)
    load_table(arena, table, address(abstraction.classes))
    n_places = search.net.size.places
    abstraction.sorted = cast(pointer[int64_t], arena.allocate(n_places, sizeof(int64_t)))
    abstraction.moved = cast(pointer[int64_t], arena.allocate(n_places, sizeof(int64_t)))
    abstraction.is_active = len(caps) + len(classes) > 0


@cfunc
@nogil
@exceptval(check=False)
def add_merged_firing(search: pointer[Search], t: Index, weight: double) -> bint:
    """Append a successor for each marking that a firing can leave. Return False on failure."""
    abstraction = address(search.abstraction)
    if not fire_copy(search, search.current.marking, t):
        return False
    after = search.after.marking
    n_open: Index = 0
    for i in range(abstraction.n_caps):
        cap = abstraction.caps + i
        if after[cap.place] >= cap.tokens:
            after[cap.place] = cap.tokens
        elif search.current.marking[cap.place] == cap.tokens and not flushes_place(
            search, t, cap.place
        ):
            cap.least = after[cap.place]
            abstraction.open_caps[n_open] = i
            n_open += 1
    # A full place may have held more tokens, so it can be left with any count up to its cap.
    while add_sorted_successor(search, t, weight):
        for k in range(n_open):
            cap = abstraction.caps + abstraction.open_caps[k]
            if after[cap.place] < cap.tokens:
                after[cap.place] += 1
                break
            after[cap.place] = cap.least
        else:
            return True
    return False


@cfunc
@nogil
@exceptval(check=False)
def flushes_place(search: pointer[Search], t: Index, place: Index) -> bint:
    """Return whether a transition has a flush arc at a place."""
    for i in range(search.net.transitions[t].arcs.begin, search.net.transitions[t].arcs.end):
        if search.net.arcs[i].type == ArcType.FLUSH and search.net.arcs[i].place == place:
            return True
    return False


@cfunc
@nogil
@exceptval(check=False)
def add_sorted_successor(search: pointer[Search], t: Index, weight: double) -> bint:
    """Append ``search.after`` with its blocks sorted, and note from where each block has come."""
    abstraction = address(search.abstraction)
    if search.n_successors == search.max_successors:  # This only reports the lack of room.
        return add_successor(search, search.after.marking, t, weight)
    copy_marking(search, search.after.marking, abstraction.sorted)
    order = abstraction.successor_orders + search.n_successors * abstraction.n_blocks
    table = abstraction.classes
    for _ in range(abstraction.n_classes):
        n: Index = table[0]
        size: Index = table[1]
        if table[2]:
            rotate_blocks(abstraction.sorted, table + 3, n, size, order)
        else:
            sort_blocks(abstraction.sorted, table + 3, n, size, order)
        move_blocks(abstraction, table + 3, n, size, order)
        order += n
        table += 3 + n * size
    return add_successor(search, abstraction.sorted, t, weight)


@cfunc
@nogil
@exceptval(check=False)
def sort_blocks(
    marking: pointer[int64_t], places: p_int, n: Index, size: Index, order: pointer[uint8_t]
) -> void:
    """Order the n blocks of a class by insertion, since most firings change only one of them."""
    for k in range(n):
        hole: Index = k
        while hole > 0:
            if (
                compare_blocks(marking, places + k * size, places + order[hole - 1] * size, size)
                <= 0
            ):
                break
            order[hole] = order[hole - 1]
            hole -= 1
        order[hole] = cast(uint8_t, k)


@cfunc
@nogil
@exceptval(check=False)
def rotate_blocks(
    marking: pointer[int64_t], places: p_int, n: Index, size: Index, order: pointer[uint8_t]
) -> void:
    """Order the n blocks of a ring by the rotation that is lexicographically greatest."""
    best: Index = 0
    for shift in range(1, n):
        for k in range(n):
            first = places + (shift + k) % n * size
            difference = compare_blocks(marking, first, places + (best + k) % n * size, size)
            if difference > 0:
                best = shift
            if difference != 0:
                break
    for k in range(n):
        order[k] = cast(uint8_t, (best + k) % n)


@cfunc
@nogil
@exceptval(check=False)
def move_blocks(
    abstraction: pointer[Abstraction], places: p_int, n: Index, size: Index, order: pointer[uint8_t]
) -> void:
    """Bring the tokens of n blocks into an order."""
    marking = abstraction.sorted
    for k in range(n):
        if order[k] != k:
            for j in range(size):
                abstraction.moved[k * size + j] = marking[places[order[k] * size + j]]
    for k in range(n):
        if order[k] != k:
            for j in range(size):
                marking[places[k * size + j]] = abstraction.moved[k * size + j]


@cfunc
@inline
@nogil
@exceptval(check=False)
def compare_blocks(marking: pointer[int64_t], first: p_int, second: p_int, size: Index) -> int64_t:
    """Return the first difference between the token counts of two blocks, or 0."""
    for j in range(size):
        if marking[first[j]] != marking[second[j]]:
            return marking[first[j]] - marking[second[j]]
    return 0
