"""Packed markings, and their hash table with linear probing."""

from typing import Any

from cython import NULL, bint, cast, cfunc, double, exceptval, inline, nogil, pointer, sizeof, void
from cython.cimports.libc.stdint import int64_t, uint64_t
from cython.cimports.libc.string import memcpy
from cython.cimports.spn.kernels.common import Index, Status, prefetch
from cython.cimports.spn.kernels.search import BLOCK, Field, Search

from spn.kernels.memory import array_data


@cfunc
@inline
@nogil
@exceptval(check=False)
def read_field(words: pointer[uint64_t], field: Field) -> int64_t:
    """Extract one token count from a packed marking."""
    return (words[field.word] >> field.shift) & field.mask


@cfunc
@nogil
@exceptval(check=False)
def unpack_marking(search: pointer[Search], words: pointer[uint64_t]) -> void:
    """Decode a packed marking into ``search.current``."""
    for p in range(search.net.size.places):
        search.current.marking[p] = read_field(words, search.fields[p])


@cfunc
@nogil
@exceptval(check=False)
def pack_marking(
    search: pointer[Search], marking: pointer[int64_t], words: pointer[uint64_t]
) -> bint:
    """Encode a marking into ``words``. Return False if a bit field is too narrow."""
    for w in range(search.width):
        words[w] = 0
    for p in range(search.net.size.places):
        if not fits_field(search, p, marking[p]):
            return False
        words[search.fields[p].word] |= cast(uint64_t, marking[p]) << search.fields[p].shift
    return True


@cfunc
@inline
@nogil
@exceptval(check=False)
def fits_field(search: pointer[Search], place: Index, tokens: int64_t) -> bint:
    """Return whether a token count fits its bit field, and record the overflow if not."""
    if tokens <= search.fields[place].mask:
        return True
    search.status = Status.FIELD_OVERFLOW
    search.progress.overflow_place = place
    search.progress.overflow_tokens = tokens
    return False


@cfunc
@inline
@nogil
@exceptval(check=False)
def hash_words(words: pointer[uint64_t], width: Index) -> uint64_t:
    """Return a 64-bit multiplicative hash of a packed marking."""
    golden_ratio: uint64_t = 0x9E3779B97F4A7C15
    code: uint64_t = 0
    for w in range(width):
        code = (code ^ (code >> 32) ^ words[w]) * golden_ratio
    code = (code ^ (code >> 32)) * golden_ratio
    return code ^ (code >> 29)


@cfunc
@inline
@nogil
@exceptval(check=False)
def equal_words(a: pointer[uint64_t], b: pointer[uint64_t], width: Index) -> bint:
    """Return whether two packed markings are equal."""
    for w in range(width):
        if a[w] != b[w]:
            return False
    return True


@cfunc
@inline
@nogil
@exceptval(check=False)
def make_slot(code: uint64_t, state: Index) -> uint64_t:
    """Pack the upper half of a hash with ``state + 1``, so that 0 marks an empty slot."""
    return (code >> 32 << 32) | (state + 1)


@cfunc
@inline
@nogil
@exceptval(check=False)
def slot_state(slot: uint64_t) -> Index:
    """Return the state number in a hash slot, or -1 if the slot is empty."""
    return cast(Index, slot << 32 >> 32) - 1


@cfunc
@inline
@nogil
@exceptval(check=False)
def probe(search: pointer[Search], code: uint64_t, start: uint64_t) -> uint64_t:
    """Return the next slot that is free or matches the upper half of a hash."""
    position: uint64_t = start & search.slot_mask
    while search.slots[position] != 0 and (search.slots[position] ^ code) >> 32 != 0:
        position = (position + 1) & search.slot_mask
    return position


@cfunc
@nogil
@exceptval(check=False)
def prefetch_successors(search: pointer[Search]) -> void:
    """Hash the successors of a block, then request their slots and the states in them."""
    for i in range(search.n_successors):
        code = hash_words(search.successor_markings + i * search.width, search.width)
        search.successors[i].hash = code
        prefetch(search.slots + (code & search.slot_mask))
    for i in range(search.n_successors):
        code = search.successors[i].hash
        slot = search.slots[probe(search, code, code)]
        if slot != 0:
            prefetch(search.markings + slot_state(slot) * search.width)


@cfunc
@inline
@nogil
@exceptval(check=False)
def find_or_add_state(search: pointer[Search], successor: Index, parent: Index) -> Index:
    """Return the state number of a successor, inserting it if it is new."""
    width = search.width
    code = search.successors[successor].hash
    words = search.successor_markings + successor * width
    position: uint64_t = probe(search, code, code)
    while search.slots[position] != 0:
        state: Index = slot_state(search.slots[position])
        if equal_words(search.markings + state * width, words, width):
            return state
        position = probe(search, code, position + 1)
    state = search.progress.states
    search.progress.states += 1
    search.slots[position] = make_slot(code, state)
    for w in range(width):
        search.markings[state * width + w] = words[w]
    search.parents[state] = parent
    if not search.eliminate:
        search.discovered_by[state] = search.successors[successor].transition
    return state


def fill_hash_table(markings: Any, table: Any, begin: Index, end: Index) -> None:
    """Enter a range of distinct packed markings in a table whose size is a power of two."""
    words = cast(pointer[uint64_t], array_data(markings, 8))
    slots = cast(pointer[uint64_t], array_data(table, 8))
    width: Index = markings.shape[1]
    mask: uint64_t = len(table) - 1
    with nogil:
        for state in range(begin, end):
            if state + BLOCK < end:
                prefetch(slots + (hash_words(words + (state + BLOCK) * width, width) & mask))
            code = hash_words(words + state * width, width)
            position: uint64_t = code & mask
            while slots[position] != 0:
                position = (position + 1) & mask
            slots[position] = make_slot(code, state)


@cfunc
@inline
@nogil
@exceptval(check=False)
def new_successor(search: pointer[Search], t: Index, weight: double) -> pointer[uint64_t]:
    """Append a successor and return the words for its marking, or NULL if there is no room."""
    index = search.n_successors
    if index == search.max_successors:
        search.status = Status.SUCCESSORS_FULL
        return NULL
    search.successors[index].transition = t
    search.successors[index].weight = weight
    search.n_successors += 1
    return search.successor_markings + index * search.width


@cfunc
@nogil
@exceptval(check=False)
def add_successor(
    search: pointer[Search], marking: pointer[int64_t], t: Index, weight: double
) -> bint:
    """Pack and append a successor. Return False if the buffer or a bit field overflows."""
    words = new_successor(search, t, weight)
    return words != NULL and pack_marking(search, marking, words)


@cfunc
@inline
@nogil
@exceptval(check=False)
def copy_marking(
    search: pointer[Search], source: pointer[int64_t], target: pointer[int64_t]
) -> void:
    """Copy an unpacked marking."""
    memcpy(target, source, search.net.size.places * sizeof(int64_t))


@cfunc
@nogil
@exceptval(check=False)
def reject_marking(search: pointer[Search], marking: pointer[int64_t]) -> bint:
    """Record a marking with undefined behaviour, and return False."""
    copy_marking(search, marking, search.invalid_marking)
    search.status = Status.UNDEFINED
    return False
