"""Choice by priority and weight among enabled immediate or simultaneously expiring transitions.

Candidates are kept in bit sets by rank. A Fenwick tree over the words (Softw. Pract. Exp. 24 (1994)
327) finds the k-th candidate of a union of disjoint sets in logarithmic time, so candidates are
enumerated only if their weights differ from 1.
"""

import cython
from cython import (
    NULL,
    address,
    bint,
    cast,
    cfunc,
    declare,
    double,
    exceptval,
    inline,
    nogil,
    p_int,
    pointer,
    void,
)
from cython.cimports.libc.math import INFINITY
from cython.cimports.libc.stdint import int8_t, int64_t, uint64_t
from cython.cimports.spn.kernels.common import UNLIMITED, Index
from cython.cimports.spn.kernels.state import TIED, RankSet, Simulation, Stream
from cython.cimports.spn.kernels.tables import Choice, Span, Transition

from spn.kernels.event_queue import is_crowded
from spn.kernels.firing import enabling_degree, weigh_choices
from spn.kernels.net import span_size
from spn.kernels.sampling import random_index, random_uniform
from spn.kernels.tokens import first_entry

DE_BRUIJN = declare(uint64_t, 0x03F79D71B4CB0A89)
BIT_POSITIONS = declare(int8_t[64])
bit_position = declare(Index)
for bit_position in range(64):
    BIT_POSITIONS[(DE_BRUIJN << bit_position) >> 58] = bit_position


@cfunc
@inline
@nogil
@exceptval(check=False)
def count_bits(bits: uint64_t) -> Index:
    """Return the number of set bits."""
    ones = ~cast(uint64_t, 0)
    bits -= (bits >> 1) & (ones // 3)
    bits = (bits & (ones // 5)) + ((bits >> 2) & (ones // 5))
    return (((bits + (bits >> 4)) & (ones // 17)) * (ones // 255)) >> 56


@cfunc
@inline
@nogil
@exceptval(check=False)
def lowest_bit(bits: uint64_t) -> Index:
    """Return the position of the lowest set bit, by de Bruijn multiplication."""
    return BIT_POSITIONS[((bits & (~bits + 1)) * DE_BRUIJN) >> 58]


@cfunc
@inline
@nogil
@exceptval(check=False)
def set_candidate(
    sim: pointer[Simulation],
    candidates: pointer[RankSet],
    transition: pointer[Transition],
    present: bint,
) -> Index:
    """Add or remove a transition, and return the change of the set's size."""
    words = sim.words + candidates.first_word
    word: Index = transition.rank >> 6
    bit: uint64_t = cast(uint64_t, 1) << (transition.rank & 63)
    if (words[word].bits & bit != 0) == present:
        return 0
    change: Index = 1 if present else -1
    words[word].bits ^= bit
    candidates.size += change
    candidates.checksum ^= transition.rank
    if transition.weighted:
        candidates.n_weighted += change
    while word < candidates.n_words - 1:  # the last node would only repeat the size
        words[word].count += change
        word |= word + 1
    return change


@cfunc
@inline
@nogil
@exceptval(check=False)
def find_candidate(
    sim: pointer[Simulation], sets: p_int, n_sets: Index, k: Index, rest: pointer[uint64_t]
) -> Index:
    """Return the rank of candidate ``k``. ``rest`` gets its word without the earlier candidates."""
    word: Index = 0
    step: Index = sim.sets[sets[0]].n_words >> 1
    while step > 0:
        count: Index = 0
        for s in sets[:n_sets]:
            count += sim.words[sim.sets[s].first_word + word + step - 1].count
        skip: Index = count <= k  # a branch here could not be predicted
        word += skip * step
        k -= skip * count
        step >>= 1
    bits: uint64_t = 0
    for s in sets[:n_sets]:
        bits |= sim.words[sim.sets[s].first_word + word].bits
    for _ in range(k):
        bits &= bits - 1
    rest[0] = bits
    return 64 * word + lowest_bit(bits)


@cfunc
@nogil
@exceptval(check=False)
def count_below(sim: pointer[Simulation], candidates: pointer[RankSet], rank: Index) -> Index:
    """Count the candidates with a rank below ``rank``, using the Fenwick tree."""
    words = sim.words + candidates.first_word
    word: Index = rank >> 6
    count: Index = count_bits(words[word].bits & ((cast(uint64_t, 1) << (rank & 63)) - 1))
    while word > 0:
        count += words[word - 1].count
        word &= word - 1
    return count


@cfunc
@nogil
@exceptval(check=False)
def list_candidates(
    sim: pointer[Simulation], sets: p_int, n_sets: Index, ranked: Span, count: Index
) -> void:
    """Write the first ``count`` candidates to ``sim.choices``."""
    bits: uint64_t = 0
    base: Index = 0
    for k in range(count):
        if bits == 0:
            base = find_candidate(sim, sets, n_sets, k, address(bits)) & ~63
        sim.choices[k].transition = sim.net.indices[ranked.begin + base + lowest_bit(bits)]
        bits &= bits - 1


@cfunc
@nogil
@exceptval(check=False)
def resolve_conflict(sim: pointer[Simulation], sets: p_int, n_sets: Index, ranked: Span) -> Index:
    """Choose from the union of non-empty sets. Return -1 if the choice is undefined."""
    by_rank = sim.net.indices + ranked.begin
    rest: uint64_t = 0
    single_priority: bint = sim.net.transitions[by_rank[0]].priority_end == span_size(ranked)
    by_arrival: bint = sim.net.size.queues > 0 and sets[0] != TIED
    if single_priority and n_sets == 1 and sim.streams == NULL and not by_arrival:
        candidates = sim.sets + sets[0]
        if candidates.n_weighted + sim.state.n_undefined == 0:  # no need to find the first one
            k = random_index(address(sim.stream), candidates.size)
            return by_rank[find_candidate(sim, sets, 1, k, address(rest))]
    first = by_rank[find_candidate(sim, sets, n_sets, 0, address(rest))]
    transition = sim.net.transitions + first
    count: Index = 0
    n_weighted: Index = 0
    for s in sets[:n_sets]:
        n_weighted += sim.sets[s].n_weighted
        if transition.priority_end == span_size(ranked):
            count += sim.sets[s].size
        else:
            count += count_below(sim, sim.sets + s, transition.priority_end)
    uniform: bint = not (n_weighted and transition.priority_weighted) and not sim.state.n_undefined
    if count == 1 and (uniform or sets[0] == TIED):
        return first
    if uniform and not by_arrival:
        k = random_index(choice_stream(sim, first), count)
        return by_rank[find_candidate(sim, sets, n_sets, k, address(rest))]
    if uniform and (n_first := list_first_come(sim, sets, n_sets, transition)) > 0:
        k = random_index(choice_stream(sim, sim.choices[0].transition), n_first)
        return sim.choices[k].transition
    list_candidates(sim, sets, n_sets, ranked, count)
    if sim.state.n_undefined:
        for k in range(count):
            if sim.transitions[sim.choices[k].transition].undefined:
                return -1
    count = weigh_choices(address(sim.context), sim.choices, count)
    if by_arrival and count > 1:
        count = keep_first_come(sim, sim.choices, count)
    return -1 if count < 0 else choose_by_weight(sim, sim.choices, count)


@cfunc
@nogil
@exceptval(check=False)
def list_first_come(
    sim: pointer[Simulation], sets: p_int, n_sets: Index, first: pointer[Transition]
) -> Index:
    """List the candidates that need not wait, without visiting those that must.

    This keeps a queue of a thousand workers fast. It needs the oldest token of all queues to be
    unique and to have a taker with the priority of ``first``. Otherwise the result is 0.
    """
    if (
        sim.state.n_heads == 0
        or is_crowded(sim.heads, 0.0)
        or first.queued_rank == first.priority_end
    ):
        return 0
    unqueued: Index = 0
    for s in sets[:n_sets]:
        unqueued += count_below(sim, sim.sets + s, first.queued_rank)
    list_candidates(sim, sets, n_sets, sim.net.ranked_immediates, unqueued)
    count: Index = unqueued
    takers = sim.net.token_places[sim.heads.events[0].item].takers
    for t in sim.net.indices[takers.begin : takers.end]:
        taker = sim.net.transitions + t
        if taker.variable_enabling:  # It may take no token from this place.
            return 0
        if taker.priority_end == first.priority_end and enabling_degree(
            address(sim.context), taker
        ):
            sim.choices[count].transition = t
            count += 1
    return count if count > unqueued else 0


@cfunc
@nogil
@exceptval(check=False)
def keep_first_come(sim: pointer[Simulation], choices: pointer[Choice], count: Index) -> Index:
    """Drop the choices that must wait for an older token in a queue, and count the others."""
    first: int64_t = UNLIMITED
    for i in range(count):
        first = min(first, first_entry(sim, sim.net.transitions + choices[i].transition))
    kept: Index = 0
    for i in range(count):
        if first_entry(sim, sim.net.transitions + choices[i].transition) in (first, UNLIMITED):
            choices[kept] = choices[i]
            kept += 1
    return kept


@cfunc
@nogil
@exceptval(check=False)
def choose_by_weight(sim: pointer[Simulation], choices: pointer[Choice], count: Index) -> Index:
    """Sample a transition in proportion to its weight. Return -1 if the total overflows."""
    if count == 1:
        return choices[0].transition
    total: double = 0.0
    largest: double = 0.0
    for i in range(count):
        total += choices[i].weight
        largest = max(largest, choices[i].weight)
    if total == INFINITY:
        return -1
    for i in range(count):
        if choices[i].weight < 0.1 * largest:  # protocol.UNLIKELY
            sim.transitions[choices[i].transition].offers += 1.0
            sim.transitions[choices[i].transition].expected += choices[i].weight / total
    target = random_uniform(choice_stream(sim, choices[0].transition)) * total
    cumulative: double = 0.0
    for i in range(count - 1):
        cumulative += choices[i].weight
        if target < cumulative:
            return choices[i].transition
    return choices[count - 1].transition


@cfunc
@inline
@nogil
@exceptval(check=False)
def choice_stream(sim: pointer[Simulation], t: Index) -> pointer[Stream]:
    """Return the random stream for choices whose first candidate is ``t``."""
    return select_stream(sim, sim.net.size.transitions + t)


@cfunc
@inline
@nogil
@exceptval(check=False)
def select_stream(sim: pointer[Simulation], index: Index) -> pointer[Stream]:
    """Return stream ``index``, or the single stream if the run has only one."""
    return address(sim.stream) if sim.streams == NULL else sim.streams + index


@cfunc
@nogil
@exceptval(check=False)
def clear_ties(sim: pointer[Simulation]) -> void:
    """Empty the set of tied transitions, so that the next event rebuilds it."""
    tied: cython.int = TIED
    count = sim.sets[TIED].size
    list_candidates(sim, address(tied), 1, sim.net.ranked_timed, count)
    for i in range(count):
        set_tied(sim, sim.choices[i].transition, False)


@cfunc
@nogil
@exceptval(check=False)
def set_tied(sim: pointer[Simulation], t: Index, tied: bint) -> void:
    """Add ``t`` to the transitions that expire now, or remove it."""
    transition = sim.net.transitions + t
    change = set_candidate(sim, address(sim.sets[TIED]), transition, tied)
    if transition.group >= 0:
        sim.groups[transition.group].n_tied += change
