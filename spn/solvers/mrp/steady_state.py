"""Steady state of a Markov regenerative process.

If clocks start in few states, the embedded chain is formed explicitly, one row of every
subordinated component per pass. It is then solved as a CTMC with the same mean holding times.

Otherwise it is solved matrix-free by flexible GMRES, preconditioned by the process with exponential
clocks (Y. Saad and M. H. Schultz, SIAM J. Sci. Stat. Comput. 7 (1986) 856, doi:10.1137/0907058; Y.
Saad, SIAM J. Sci. Comput. 14 (1993) 461, doi:10.1137/0914028).
"""

from __future__ import annotations

import math
from dataclasses import replace

import numpy as np

from spn.core import budget
from spn.core.arrays import Floats, Ints
from spn.core.immutable import immutable
from spn.solvers.markov.longrun import LongRun, count_tiny_exits, long_run
from spn.solvers.markov.stationary import TOLERANCE
from spn.solvers.markov.transient import TAIL, UNDERFLOW
from spn.solvers.mrp.embedding import EmbeddedSolution, solve_matrix_free
from spn.solvers.mrp.renewal import Renewal, reachable
from spn.solvers.mrp.state_space import NO_CLOCK
from spn.statespace.components import closed, members, strong_components
from spn.statespace.space import Rates, compressed

MAX_WORK = 3e8  # multiplications allowed for forming the embedded chain
MAX_ENTRIES = 2e7  # and its entries


@immutable(kw_only=True)
class RegenerativeClass:
    """A recurrent class with its absorption probability.

    `pi` and `expiries` (per second) are conditional on the class and indexed by all n states.
    """

    states: Ints
    probability: float
    pi: Floats
    expiries: Floats


@immutable(kw_only=True)
class SteadyState:
    """Long-run probabilities and expiry rates of all states, mixed over the classes.

    `residual` is the worst flow imbalance, `error` the estimated L1 error of `pi`, `cut` the
    truncation error, and `embedded` the size of the embedded chain.
    """

    pi: Floats
    expiries: Floats
    classes: tuple[RegenerativeClass, ...]
    residual: float
    error: float
    absolute_error: float  # of any probability; 0 if all have a small relative error
    cut: float
    converged: bool
    method: str
    embedded: int


def solve_steady_state(
    r: Renewal, tolerance: float = TOLERANCE, *, solver: str = "auto", written: bool | None = None
) -> SteadyState:
    """Compute the long-run distribution.

    `written` selects the explicit or the matrix-free algorithm. By default the size decides.
    """
    label = _parts(r)
    starts = _starts(r)
    rows = int(np.bincount(label[starts]).max(initial=0)) if len(starts) else 0
    if written is None:
        written = rows * r.work <= MAX_WORK and rows * float(r.n) <= MAX_ENTRIES
    if written:
        solution = _solve_explicit(r, label, starts, rows, tolerance, solver)
        # A class that the structure can leave is an artefact of an exit that underflows.
        final = _closed_classes(exponential_chain(r))
        if np.isin([c.states[0] for c in solution.classes], np.concatenate(final)).all():
            return solution
        if len(final) > 1:
            return _undetermined(solution)
    return _solve_implicit(r, tolerance)


def _undetermined(solution: SteadyState) -> SteadyState:
    """Mark a solution that depends on the ratio of probabilities too small to compute."""
    return replace(solution, converged=False, error=1.0, absolute_error=1.0)


def _closed_classes(chain: Rates) -> list[Ints]:
    count, label = strong_components(chain.indptr, chain.columns)
    is_closed = closed(count, label, chain.sources(), chain.columns)
    final = [g for g, end in zip(members(count, label), is_closed, strict=True) if end]
    return sorted(final, key=lambda g: int(g[0]))


def _parts(r: Renewal) -> Ints:
    """Label the connected components under firings that preserve the clock."""
    internal = r.process.kept
    both = compressed(
        r.n,
        np.concatenate([internal.rows, internal.columns]),
        np.concatenate([internal.columns, internal.rows]),
        np.ones(2 * len(internal.rows)),
    )
    return strong_components(both.indptr, both.columns)[1]


def _starts(r: Renewal) -> Ints:
    """Return the states in which a clock can start."""
    p = r.process
    is_start = p.initial > 0
    is_start[p.events.columns] = True
    is_start[p.completion.columns] = True
    return np.flatnonzero(is_start & (p.owner != NO_CLOCK))


# --- explicit embedded chain


def _solve_explicit(
    r: Renewal, label: Ints, starts: Ints, rows: int, tolerance: float, solver: str
) -> SteadyState:
    cycle, steps = _rows(r, label, starts, rows)
    states = np.flatnonzero(r.free | (cycle > 0))
    number = np.full(r.n, -1, dtype=np.int64)
    number[states] = np.arange(len(states))
    chain = compressed(len(states), number[steps[0]], number[steps[1]], steps[2])
    reached = np.flatnonzero(reachable(chain, r.process.initial[states] > 0))
    chain = _restrict(chain, reached)
    solution = long_run(chain, r.process.initial[states][reached], tolerance, solver=solver)
    at = states[reached]
    classes = [
        _class(r, at[c.states], c.solution.pi, c.probability, cycle) for c in solution.classes
    ]
    combined = _combine(r, classes, solution, tolerance, len(at))
    return _undetermined(combined) if count_tiny_exits(chain, TAIL) > 1 else combined


def _rows(
    r: Renewal, label: Ints, starts: Ints, rows: int
) -> tuple[Floats, tuple[Ints, Ints, Floats]]:
    """Return the mean regeneration time of each start state and the embedded rates."""
    p = r.process
    free = p.events.where(r.free[p.events.rows])
    clocked = p.events.where(~r.free[p.events.rows])
    triplets = [(free.rows, free.columns, free.values)]
    cycle = np.zeros(r.n)
    order = np.argsort(label[starts], kind="stable")
    rank = np.arange(len(starts)) - np.searchsorted(label[starts][order], label[starts][order])
    for k in range(rows):
        budget.spend_arithmetic(100 * r.n)
        chosen = starts[order[rank == k]]
        start_of = np.full(int(label.max()) + 1, -1, dtype=np.int64)
        start_of[label[chosen]] = chosen
        entries = np.zeros((1, r.n))
        entries[0, chosen] = 1.0
        times, expiries = (x[0] for x in r.spend(entries))
        source = start_of[label]
        inside = (source >= 0) & ~r.free
        cycle += np.bincount(source[inside], times[inside], r.n)
        for moves, amount in ((clocked, times), (p.completion, expiries)):
            weight = amount[moves.rows] * moves.values
            some = (weight > UNDERFLOW) & inside[moves.rows]
            triplets.append(
                (
                    source[moves.rows[some]],
                    moves.columns[some],
                    weight[some] / cycle[source[moves.rows[some]]],
                )
            )
    from_, to, values = (np.concatenate(x) for x in zip(*triplets, strict=True))
    return cycle, (from_, to, values)


def _restrict(chain: Rates, states: Ints) -> Rates:
    number = np.full(chain.n, -1, dtype=np.int64)
    number[states] = np.arange(len(states))
    inside = number[chain.sources()] >= 0
    return compressed(
        len(states),
        number[chain.sources()[inside]],
        number[chain.columns[inside]],
        chain.values[inside],
    )


def _class(
    r: Renewal, states: Ints, share: Floats, probability: float, cycle: Floats
) -> RegenerativeClass:
    """Convert probabilities of embedded states to time fractions of all states."""
    entries = np.zeros(r.n)
    pi = np.zeros(r.n)
    clocked = ~r.free[states]
    entries[states[clocked]] = share[clocked] / cycle[states[clocked]]
    times, expiries = (x[0] for x in r.spend(entries[None, :]))
    pi[:] = times
    pi[states[~clocked]] = share[~clocked]
    return _normalise(pi, expiries, probability)


def _normalise(pi: Floats, expiries: Floats, probability: float) -> RegenerativeClass:
    total = float(pi.sum())
    return RegenerativeClass(
        states=np.flatnonzero(pi > 0),
        probability=probability,
        pi=pi / total,
        expiries=expiries / total,
    )


def _combine(
    r: Renewal, classes: list[RegenerativeClass], solution: LongRun, tolerance: float, embedded: int
) -> SteadyState:
    residual = max([imbalance(r, c.pi, c.expiries) for c in classes] + [solution.residual])
    return SteadyState(
        pi=_mix([c.pi for c in classes], classes),
        expiries=_mix([c.expiries for c in classes], classes),
        classes=tuple(classes),
        residual=residual,
        error=solution.error + r.cut,
        absolute_error=solution.absolute_error + r.cut,
        cut=r.cut,
        converged=solution.converged and residual <= tolerance and r.cut <= tolerance,
        method=f"embedded chain, {solution.method}",
        embedded=embedded,
    )


def _mix(parts: list[Floats], classes: list[RegenerativeClass]) -> Floats:
    total = np.zeros_like(parts[0])
    for part, c in zip(parts, classes, strict=True):
        total += c.probability * part
    return total


def imbalance(r: Renewal, pi: Floats, expiries: Floats) -> float:
    """Return the sum of |inflow - outflow| over the states, relative to the total flow."""
    p = r.process
    out = pi * r.exits + expiries
    into = p.kept.push(pi) + p.events.push(pi) + p.completion.push(expiries)
    total = float(out.sum())
    return float(np.abs(into - out).sum()) / total if total > 0 else 0.0


# --- matrix-free embedded chain


def _solve_implicit(r: Renewal, tolerance: float) -> SteadyState:
    chain = exponential_chain(r)
    final = _closed_classes(chain)
    inside = np.concatenate(final)
    transient = np.setdiff1d(np.arange(r.n), inside)
    probabilities = np.ones(1)
    parts = []
    if len(final) > 1:
        absorption = solve_matrix_free(r, chain, transient, r.process.initial, tolerance)
        parts.append(absorption)
        reached = r.process.initial + absorption.following
        probabilities = np.array([reached[g].sum() for g in final])
        probabilities /= probabilities.sum()
    classes = []
    for g, probability in zip(final, probabilities.tolist(), strict=True):
        if len(g) == 1 and r.free[g[0]]:
            pi = np.zeros(r.n)
            pi[g] = 1.0
            classes.append(_normalise(pi, np.zeros(r.n), probability))
            continue
        solution: EmbeddedSolution = solve_matrix_free(r, chain, g, None, tolerance)
        parts.append(solution)
        classes.append(
            _normalise(
                np.maximum(solution.times, 0.0), np.maximum(solution.expiries, 0.0), probability
            )
        )
    residual = max([imbalance(r, c.pi, c.expiries) for c in classes] + [p.residual for p in parts])
    error = math.fsum(p.error for p in parts)
    products = sum(p.products for p in parts)
    return SteadyState(
        pi=_mix([c.pi for c in classes], classes),
        expiries=_mix([c.expiries for c in classes], classes),
        classes=tuple(classes),
        residual=residual,
        error=error + r.cut,
        absolute_error=error + r.cut,
        cut=r.cut,
        converged=bool(residual <= tolerance and error <= tolerance and r.cut <= tolerance),
        method=f"embedded chain applied {products} times, GMRES preconditioned by exponential "
        "clocks",
        embedded=len(_starts(r)) + int(r.free.sum()),
    )


def exponential_chain(r: Renewal) -> Rates:
    """Build the CTMC in which every clock is exponential with the same mean."""
    p = r.process
    rate = r.expiry_rates()
    rows = np.concatenate([p.kept.rows, p.events.rows, p.completion.rows])
    columns = np.concatenate([p.kept.columns, p.events.columns, p.completion.columns])
    values = np.concatenate(
        [p.kept.values, p.events.values, p.completion.values * rate[p.completion.rows]]
    )
    return compressed(r.n, rows, columns, values)
