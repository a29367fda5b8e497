"""Exact probabilities of reaching each recurrent class.

They are available if the transient markings form a Markov chain: in each of them, either all
enabled transitions are memoryless or only one is enabled.

The marking after each firing then follows the embedded jump chain. With P its probabilities among
the transient markings and e the initial distribution, the expected visits v solve v (I - P) = e.
The probability of a class is the flow from these visits into it. Unlike counting replications, this
gives the right weight even to a class with the probability 1e-7.
"""

import math
import warnings

import numpy as np
lazy from scipy.sparse import csc_matrix, eye
lazy from scipy.sparse.linalg import MatrixRankWarning, spsolve

from spn.core.arrays import Floats
from spn.core.distributions.families import Exponential
from spn.core.errors import SpnError
from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import constant
from spn.core.grouping import index_items
from spn.core.net import semantics
from spn.core.net.model import Marking, Memory, Timed, initial_marking
from spn.core.net.queues import has_shared_queue
from spn.core.net.semantics import Rules
from spn.simulation.estimators.recurrent_classes import MarkingGraph
from spn.structural.token_identity import find_shared_servers

# The probabilities must sum to 1 within this tolerance, or they are simulated instead. It is a
# judgement: far above rounding errors, and far below sampling errors.
SUM_TOLERANCE = 1e-9


def absorption_probabilities(graph: MarkingGraph) -> Floats | None:
    """Return the probability of each closed class, or None if it cannot be computed exactly."""
    if graph.evadable:
        return None
    rules = semantics.rules(graph.net)
    class_index = graph.class_of()
    transient = [marking for marking in graph.successors if marking not in class_index]
    probabilities = np.zeros(len(graph.closed))
    if len(probabilities) == 1:
        return np.ones(1)
    initial = initial_marking(graph.net)
    if initial in class_index:
        probabilities[class_index[initial]] = 1.0
        return probabilities
    if has_shared_queue(graph.net) or find_shared_servers(graph.net):
        return None  # The next marking depends on the order of arrival.
    steps = []
    for marking in transient:
        try:
            step = _successor_distribution(rules, marking)
        except SpnError:
            return None
        if step is None:
            return None
        steps.append(step)
    for step, count in zip(steps, _visits(transient, steps).tolist(), strict=True):
        for successor, p in step.items():
            if successor in class_index:
                probabilities[class_index[successor]] += count * p
    if not abs(probabilities.sum() - 1) < SUM_TOLERANCE:
        return None  # the system is too ill-conditioned
    return np.asarray(probabilities / probabilities.sum(), dtype=np.float64)


def entry_markings(graph: MarkingGraph, number: int) -> list[Marking]:
    """Return the markings through which a closed class can be entered."""
    inside = graph.closed[number].markings
    initial = initial_marking(graph.net)
    if initial in inside:
        return [initial]
    entries: set[Marking] = set()
    for marking, successors in graph.successors.items():
        if marking not in inside:
            entries |= inside.intersection(successors)
    return sorted(entries)


def _visits(transient: list[Marking], steps: list[dict[Marking, float]]) -> Floats:
    """Solve v (I - P) = e for the expected number of visits to each transient marking."""
    number = index_items(transient)
    inside = [
        (number[successor], i, p)
        for i, after in enumerate(steps)
        for successor, p in after.items()
        if successor in number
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


def _successor_distribution(rules: Rules, marking: Marking) -> dict[Marking, float] | None:
    """Return the distribution of the next marking, or None if it depends on the clocks."""
    candidates = [(t, float(w)) for t, w in semantics.enabled_immediates(rules, marking)]
    if not candidates:
        rates = {
            t: rate * semantics.running_clocks(rules, t, marking)
            for t, rate in semantics.clock_rates(rules, marking).items()
        }
        candidates = _race(rules, {t: rate for t, rate in rates.items() if rate > 0})
    total = sum(w for _, w in candidates)
    if not 0 < total < math.inf:
        return None
    after: dict[Marking, float] = {}
    for t, w in candidates:
        successor = semantics.fire(rules, t, marking)
        after[successor] = after.get(successor, 0.0) + w / total
    return after


def _race(rules: Rules, rates: dict[int, float]) -> list[tuple[int, float]]:
    """Return the competing transitions with their weights, or nothing if those are unknown."""
    if len(rates) == 1:
        return [(next(iter(rates)), 1.0)]
    unit_rates = {
        t: memoryless_rate(transition)
        for t in rates
        if isinstance(transition := rules.transitions[t].transition, Timed)
    }
    if None in unit_rates.values():
        return []
    return [(t, rate * (unit_rates[t] or 0.0)) for t, rate in rates.items()]


def memoryless_rate(t: Timed) -> float | None:
    """Return the rate of a clock at speed 1, or None if it is not memoryless.

    Even an exponential delay has a memory if it is repeated with the same work, is scaled by the
    marking in which it started, or follows a latency.
    """
    if not isinstance(t.distribution, Exponential):
        return None
    scale = constant(fold(t.scale))
    delayed = t.transfer is not None and t.transfer.latency > 0
    if t.memory is Memory.REPEAT or scale is None or not scale > 0 or delayed:
        return None
    return float(t.distribution.rate / scale)
