"""Enabling and firing, as defined by :mod:`spn.core.net.semantics`.

Functions that return a count return -1 if it is undefined in the marking.
"""

from cython import bint, cast, cfunc, exceptval, inline, nogil, pointer
from cython.cimports.libc.math import isnan
from cython.cimports.libc.stdint import int64_t
from cython.cimports.spn.kernels.common import MAX_TOKENS, UNLIMITED, Index
from cython.cimports.spn.kernels.tables import Arc, ArcType, Choice, Condition, Context, Transition

from spn.kernels.expressions import evaluate, evaluate_quantity, execute
from spn.kernels.net import span_size


@cfunc
@inline
@nogil
@exceptval(check=False)
def satisfies(marking: pointer[int64_t], condition: pointer[Condition]) -> bint:
    """Return whether a token count lies in the range that a condition allows."""
    return condition.minimum <= marking[condition.place] <= condition.maximum


@cfunc
@inline
@nogil
@exceptval(check=False)
def enabling_degree(context: pointer[Context], transition: pointer[Transition]) -> int64_t:
    """Return the enabling degree, or -1 if a guard or multiplicity is undefined."""
    if transition.guard >= 0:
        if transition.guard_is_defined:  # A condition is much cheaper, and often fails.
            for i in range(transition.conditions.begin, transition.conditions.end):
                if not satisfies(context.marking, context.net.conditions + i):
                    return 0
        guard = execute(context, transition.guard, context.stack)
        if guard == 0.0 or isnan(guard):
            return 0 if guard == 0.0 else -1
    if transition.variable_enabling:
        return variable_degree(context, transition)
    degree: int64_t = UNLIMITED
    for i in range(transition.conditions.begin, transition.conditions.end):
        condition = context.net.conditions + i
        if not satisfies(context.marking, condition):
            return 0
        if condition.per_clock > 1:
            degree = min(degree, context.marking[condition.place] // condition.per_clock)
        elif condition.per_clock:
            degree = min(degree, context.marking[condition.place])
    return 1 if degree == UNLIMITED else degree


@cfunc
@nogil
@exceptval(check=False)
def running_clocks(context: pointer[Context], t: Index) -> int64_t:
    """Return the enabling degree of ``t``, limited by its number of servers."""
    transition = context.net.transitions + t
    return min(enabling_degree(context, transition), transition.servers)


@cfunc
@nogil
@exceptval(check=False)
def arc_multiplicity(context: pointer[Context], arc: pointer[Arc]) -> int64_t:
    """Combine the multiplicities of parallel arcs. 0 means that the arc is absent."""
    combined: int64_t = 0
    for program in context.net.indices[arc.multiplicities.begin : arc.multiplicities.end]:
        value = evaluate(context, program)
        if not 0.0 <= value <= MAX_TOKENS or value != cast(int64_t, value):
            return -1
        count = cast(int64_t, value)
        if arc.type == ArcType.TEST:
            combined = max(combined, count)
        elif arc.type == ArcType.INHIBITOR and combined > 0 and count > 0:
            combined = min(combined, count)
        else:
            combined = min(combined + count, UNLIMITED)
    return combined


@cfunc
@nogil
@exceptval(check=False)
def variable_degree(context: pointer[Context], transition: pointer[Transition]) -> int64_t:
    """Return the enabling degree under marking-dependent arcs, or -1 if it is undefined."""
    degree: int64_t = UNLIMITED
    for i in range(transition.arcs.begin, transition.arcs.end):
        arc = context.net.arcs + i
        if arc.type >= ArcType.FLUSH:
            if arc.type == ArcType.OUTPUT and arc.capacity < UNLIMITED:
                fits = respects_capacities(context, transition)
                if fits <= 0:
                    return fits
                break
            continue
        count = arc_multiplicity(context, arc)
        tokens = context.marking[arc.place]
        if count < 0:
            return -1
        if 0 < count <= tokens if arc.type == ArcType.INHIBITOR else tokens < count:
            return 0
        if arc.type == ArcType.INPUT and count > 0:
            degree = min(degree, tokens // count)
    return 1 if degree == UNLIMITED else degree


@cfunc
@nogil
@exceptval(check=False)
def respects_capacities(context: pointer[Context], transition: pointer[Transition]) -> Index:
    """Return 1 if firing respects all place capacities, 0 if not, and -1 if undefined."""
    if not read_multiplicities(context, transition):
        return -1
    arcs = context.net.arcs + transition.arcs.begin
    for i in range(span_size(transition.arcs)):
        if arcs[i].type == ArcType.OUTPUT and arcs[i].capacity < UNLIMITED:
            tokens: int64_t = context.marking[arcs[i].place]
            for k in range(i + 1):
                if arcs[k].place == arcs[i].place:
                    tokens = apply_arc(arcs + k, context.multiplicities[k], tokens)
            if tokens > arcs[i].capacity:
                return 0
    return 1


@cfunc
@nogil
@exceptval(check=False)
def read_multiplicities(context: pointer[Context], transition: pointer[Transition]) -> bint:
    """Fill ``context.multiplicities`` before any token moves. Return False if undefined."""
    for i in range(span_size(transition.arcs)):
        arc = context.net.arcs + transition.arcs.begin + i
        moves_tokens: bint = arc.type in (ArcType.INPUT, ArcType.OUTPUT)
        context.multiplicities[i] = arc_multiplicity(context, arc) if moves_tokens else 0
        if context.multiplicities[i] < 0:
            return False
    return True


@cfunc
@inline
@nogil
@exceptval(check=False)
def apply_arc(arc: pointer[Arc], count: int64_t, tokens: int64_t) -> int64_t:
    """Return the token count of a place after one arc has acted on it."""
    if arc.type == ArcType.FLUSH:
        return 0
    return tokens - count if arc.type == ArcType.INPUT else tokens + count


@cfunc
@inline
@nogil
@exceptval(check=False)
def move_tokens(context: pointer[Context], transition: pointer[Transition]) -> bint:
    """Fire an enabled transition. Return False for an invalid multiplicity or an overflow."""
    if transition.variable_effect:
        return move_variable_tokens(context, transition)
    for change in context.net.changes[transition.changes.begin : transition.changes.end]:
        context.marking[change.place] += change.tokens
        if context.marking[change.place] > MAX_TOKENS:
            return False
    return True


@cfunc
@nogil
@exceptval(check=False)
def move_variable_tokens(context: pointer[Context], transition: pointer[Transition]) -> bint:
    """Fire with marking-dependent arcs. Return False if one is undefined or overflows."""
    if not read_multiplicities(context, transition):
        return False
    for i in range(span_size(transition.arcs)):
        arc = context.net.arcs + transition.arcs.begin + i
        tokens = apply_arc(arc, context.multiplicities[i], context.marking[arc.place])
        context.marking[arc.place] = tokens
        if tokens > MAX_TOKENS:
            return False
    return True


@cfunc
@nogil
@exceptval(check=False)
def enabled_immediates(context: pointer[Context], choices: pointer[Choice]) -> Index:
    """List the immediate transitions that may fire, and return their number."""
    net = context.net
    count: Index = 0
    rank: Index = 0
    end: Index = span_size(net.ranked_immediates)
    while rank < end:
        t = net.indices[net.ranked_immediates.begin + rank]
        degree = enabling_degree(context, net.transitions + t)
        if degree < 0:
            return -1
        if degree > 0:
            end = net.transitions[t].priority_end
            choices[count].transition = t
            count += 1
        rank += 1
    return weigh_choices(context, choices, count) if count > 0 else 0


@cfunc
@nogil
@exceptval(check=False)
def weigh_choices(context: pointer[Context], choices: pointer[Choice], count: Index) -> Index:
    """Keep the choices with positive weight and return their number, which is never 0."""
    kept: Index = 0
    for i in range(count):
        t = choices[i].transition
        weight = evaluate_quantity(context, context.net.transitions[t].weight)
        if isnan(weight):
            return -1
        if weight > 0.0:
            choices[kept] = Choice(t, weight)
            kept += 1
    return kept if kept > 0 else -1
