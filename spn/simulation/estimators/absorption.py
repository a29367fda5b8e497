"""Exact probabilities of reaching each recurrent class.

They are available if the transient markings form a Markov chain: in each of them, either all
enabled transitions are memoryless or only one is enabled.
"""

from __future__ import annotations

import math

import numpy as np

from spn.core.arrays import Floats
from spn.core.distributions.families import Exponential
from spn.core.errors import SpnError
from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import constant
from spn.core.net import semantics
from spn.core.net.model import Marking, Memory, Timed, initial_marking
from spn.core.net.semantics import Rules
from spn.simulation.estimators.recurrent_classes import MarkingGraph

ACCURATE = 1e-9  # tolerance on the sum of the probabilities


def absorption_probabilities(graph: MarkingGraph) -> Floats | None:
    """Return the probability of each closed class, or None if it cannot be computed exactly."""
    if graph.evadable:
        return None
    r = semantics.rules(graph.net)
    class_index = graph.class_of()
    transient = [m for m in graph.successors if m not in class_index]
    probabilities = np.zeros(len(graph.closed))
    if len(probabilities) == 1:
        return np.ones(1)
    first = initial_marking(graph.net)
    if first in class_index:
        probabilities[class_index[first]] = 1.0
        return probabilities
    try:
        steps = {m: _successor_distribution(r, m) for m in transient}
    except SpnError:
        return None
    if any(s is None for s in steps.values()):
        return None
    visits = _visits(transient, [s or {} for s in steps.values()])
    for m, count in zip(transient, visits.tolist(), strict=True):
        for successor, p in (steps[m] or {}).items():
            if successor in class_index:
                probabilities[class_index[successor]] += count * p
    if not abs(probabilities.sum() - 1) < ACCURATE:
        return None  # the system is too ill-conditioned
    return np.asarray(probabilities / probabilities.sum(), dtype=np.float64)


def entry_markings(graph: MarkingGraph, number: int) -> list[Marking]:
    """Return the markings through which a closed class can be entered."""
    inside = graph.closed[number].markings
    first = initial_marking(graph.net)
    targets = {
        s: None
        for m, after in graph.successors.items()
        if m not in inside
        for s in after
        if s in inside
    }
    return [first] if first in inside else sorted(targets)


def _visits(transient: list[Marking], steps: list[dict[Marking, float]]) -> Floats:
    """Solve v (I - P) = e for the expected number of visits to each transient marking."""
    import warnings

    from scipy.sparse import csc_matrix, eye
    from scipy.sparse.linalg import MatrixRankWarning, spsolve

    number = {m: i for i, m in enumerate(transient)}
    inside = [
        (number[s], i, p) for i, after in enumerate(steps) for s, p in after.items() if s in number
    ]
    n = len(transient)
    rows, columns, values = zip(*inside, strict=True) if inside else ((), (), ())
    moves = csc_matrix(
        (np.array(values, dtype=float), (np.array(rows, dtype=int), np.array(columns, dtype=int))),
        shape=(n, n),
    )
    start = np.zeros(n)
    start[0] = 1.0  # the graph begins with the initial marking
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", MatrixRankWarning)  # the caller checks the sum
        return np.asarray(spsolve(csc_matrix(eye(n) - moves), start), dtype=np.float64).reshape(n)


def _successor_distribution(r: Rules, m: Marking) -> dict[Marking, float] | None:
    """Return the distribution of the next marking, or None if it depends on the clocks."""
    chosen = [(t, float(w)) for t, w in semantics.enabled_immediates(r, m)]
    if not chosen:
        rates = {
            t: rate * semantics.running_clocks(r, t, m)
            for t, rate in semantics.clock_rates(r, m).items()
        }
        chosen = _race(r, {t: rate for t, rate in rates.items() if rate > 0})
    total = sum(w for _, w in chosen)
    if not 0 < total < math.inf:
        return None
    after: dict[Marking, float] = {}
    for t, w in chosen:
        s = semantics.fire(r, t, m)
        after[s] = after.get(s, 0.0) + w / total
    return after


def _race(r: Rules, rates: dict[int, float]) -> list[tuple[int, float]]:
    """Return the competing transitions with their weights, or nothing if those are unknown."""
    if len(rates) == 1:
        return [(next(iter(rates)), 1.0)]
    unit_rates = {
        t: memoryless_rate(transition)
        for t in rates
        if isinstance(transition := r.transitions[t].transition, Timed)
    }
    return (
        [(t, rate * (unit_rates[t] or 0.0)) for t, rate in rates.items()]
        if None not in unit_rates.values()
        else []
    )


def memoryless_rate(t: Timed) -> float | None:
    """Return the rate of a clock at speed 1, or None if it is not memoryless."""
    if not isinstance(t.distribution, Exponential):
        return None
    scale = constant(fold(t.scale))
    delayed = t.transfer is not None and t.transfer.latency > 0
    if t.memory is Memory.REPEAT or scale is None or not scale > 0 or delayed:
        return None
    return float(t.distribution.rate / scale)
