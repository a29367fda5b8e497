"""Word-parallel enabling tests and firings on packed markings.

The required tokens are subtracted from a word whose guard bits are set. A field with too few tokens
borrows from its guard bit and clears it. Inhibitors and capacities use the reverse subtraction. See
L. Lamport, Commun. ACM 18 (1975) 471.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import chain as chained

import numpy as np

from spn.core.compiled import CompiledNet
from spn.core.compiled.net import word
from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import constant, places_of
from spn.core.net.model import INFINITE, Timed
from spn.core.net.semantics import Rules, TransitionRules
from spn.statespace import layout as at
from spn.statespace.packing import Fields, Ints
from spn.statespace.space import Floats

MAX_RATE = 1e300  # keeps the rate finite when multiplied by a clock count


def plain_records(
    r: Rules, net: CompiledNet, distribution: Floats, packing: Fields, *, chain: bool
) -> Ints:
    """Return the flattened transition records of :mod:`spn.statespace.layout`.

    A *plain* transition is timed, has constant speed and multiplicities, and has no guard or flush
    arc. It has one server, or a single input place whose tokens determine its clock count.
    """
    size = at.P_SIZE + 2 * packing.width
    records = np.zeros((max(1, len(r.transitions)), size), dtype=np.int64)
    for t in r.timed:
        record = _record(r, r.transitions[t], float(distribution[t]), packing)
        if record is not None:
            wakes = chain and any(_may_enable(r, t, u) for u in net.dependencies.immediates[t])
            stays = not wakes and _overflow_is_detectable(r.transitions[t], packing)
            records[t] = [*record[: at.P_FIRES], int(stays), *record[at.P_FIRES :]]
    return records.reshape(-1)


def _may_enable(r: Rules, fired: int, t: int) -> bool:
    """Return whether a firing with constant effect may newly enable the immediate ``t``."""
    tr, by = r.transitions[t], r.transitions[fired]
    change: dict[int, int] = {}
    for sign, groups in ((-1, by.inputs), (1, by.outputs)):
        for g in groups:
            change[g.place] = change.get(g.place, 0) + sign * (g.constant or 0)
    moved = {r.net.places[p].name for p, k in change.items() if k}
    arcs = tr.transition.arcs
    read = [a.multiplicity for a in arcs] + (
        [] if tr.transition.guard is None else [tr.transition.guard]
    )
    if any(places_of(e) & moved for e in read):
        return True
    required = {g.place for g in (*tr.inputs, *tr.tests)}
    limiting = {
        g.place
        for g in (*tr.inhibitors, *(g for g in tr.outputs if r.capacities[g.place] is not None))
    }
    return any((k > 0 and p in required) or (k < 0 and p in limiting) for p, k in change.items())


def guards(packing: Fields) -> Ints:
    """Return the mask of guard bits for each word."""
    words = [0] * packing.width
    for w, shift, mask in packing.table.tolist():
        words[w] |= (mask + 1) << shift
    return to_int64(words)


def to_int64(words: Sequence[int]) -> Ints:
    """Convert integers to int64 modulo 2^64."""
    return np.array([w % 2**64 for w in words], dtype=np.uint64).view(np.int64)


def _record(
    r: Rules, tr: TransitionRules, distribution: float, packing: Fields
) -> list[int] | None:
    """Build a record without its P_FIRES word; return None if the transition is not plain."""
    t = tr.transition
    assert isinstance(t, Timed)
    groups = (*tr.inputs, *tr.tests, *tr.inhibitors, *tr.outputs)
    speed = constant(fold(t.speed))
    if (
        t.guard is not None
        or tr.flushes
        or t.transfer is not None
        or speed is None
        or any(g.constant is None for g in groups)
    ):
        return None
    rate = distribution * float(speed)
    present = [g for g in tr.inputs if g.constant]
    counted = t.servers != 1 and bool(present)
    if not 0 < rate < MAX_RATE or (counted and (len(present) > 1 or present[0].constant != 1)):
        return None
    needs: dict[int, int] = {}
    for g in chained(tr.inputs, tr.tests):
        needs[g.place] = max(needs.get(g.place, 0), g.constant or 0)
    limits = _limits(r, tr)
    max_tokens = packing.most.tolist()
    if any(k > max_tokens[p] for p, k in needs.items()) or any(k < 0 for k in limits.values()):
        return None
    place = packing.table[present[0].place].tolist() if counted else [0, 0, 0]
    servers = -1 if t.servers == INFINITE else int(t.servers)
    upper = {p: min(k, limits.get(p, k)) for p, k in enumerate(max_tokens)}
    kind = 2 if counted else 1
    return [
        kind,
        word(rate),
        *place,
        servers,
        int(bool(limits)),
        *_words(needs, packing),
        *_words(upper, packing),
    ]


def _overflow_is_detectable(tr: TransitionRules, packing: Fields) -> bool:
    """Return whether any field overflow caused by a firing stops at the guard bit."""
    return all((g.constant or 0) <= packing.table[g.place, 2] for g in tr.outputs)


def _limits(r: Rules, tr: TransitionRules) -> dict[int, int]:
    """Return the maximum token count per place that inhibitors and capacities allow."""
    limits: dict[int, int] = {}
    for g in tr.inhibitors:
        if g.constant:
            max_tokens = g.constant - 1
            limits[g.place] = min(limits.get(g.place, max_tokens), max_tokens)
    for g in tr.outputs:
        capacity = r.capacities[g.place]
        if capacity is not None:
            taken = sum(i.constant or 0 for i in tr.inputs if i.place == g.place)
            left = capacity - (g.constant or 0) + taken
            limits[g.place] = min(limits.get(g.place, left), left)
    return limits


def _words(tokens: Mapping[int, int], packing: Fields) -> list[int]:
    words = [0] * packing.width
    for p, k in tokens.items():
        w, shift, _ = packing.table[p].tolist()
        words[w] |= k << shift
    numbers: list[int] = to_int64(words).tolist()
    return numbers
