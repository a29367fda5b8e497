"""Steady state of a Markov regenerative process (MRP).

The net has exponential transitions and, in each state, at most one active *clock*: the delay of a
transition with a general distribution. A state without a clock is *free*. The future depends on the
age of the clock, so the states alone are no Markov chain. However, the process forgets its past, or
*regenerates*, whenever it enters a free state or a clock starts. The states at these moments form
the *embedded chain*. What happens while one clock runs is its *subordinated chain*, which
:class:`spn.solvers.mrp.renewal.Renewal` solves.

Take a queue with Poisson arrivals, a constant service time and room for two customers. State 0 is
free. A service always starts in state 1, and state 2 is reached only while the clock runs. The
embedded chain thus has the states 0 and 1. Its solution says how often a service starts, and the
subordinated chain says how each service divides its time between the states 1 and 2.

`solve_steady_state` chooses between two algorithms, which follow it in this order:

1. If clocks start in few states, `_solve_explicit` forms the embedded chain. It is solved as a
   continuous-time Markov chain (CTMC) with the same mean holding times, and `_expand_class` then
   distributes the time over all states.
2. Otherwise, `_solve_matrix_free` only multiplies vectors by the embedded chain
   (:mod:`spn.solvers.mrp.embedding`). It uses flexible GMRES, preconditioned by the process with
   exponential clocks (Y. Saad and M. H. Schultz, SIAM J. Sci. Stat. Comput. 7 (1986) 856,
   doi:10.1137/0907058; Y. Saad, SIAM J. Sci. Comput. 14 (1993) 461, doi:10.1137/0914028).

A process may end up in one of several *closed classes*, sets of states that it never leaves. Both
algorithms solve each class, and weight it by the probability of reaching it. Both check their
result with `imbalance`: in the long run, as much flows into each state as out of it.
"""

import math
from dataclasses import replace

import numpy as np

from spn.core import budget
from spn.core.arrays import Floats, Ints, number_members, split_by_label
from spn.core.immutable import immutable
from spn.solvers.markov.longrun import LongRun, count_tiny_exits, long_run, restrict
from spn.solvers.markov.stationary import TOLERANCE
from spn.solvers.mrp.state_space import NO_CLOCK
from spn.statespace.components import closed, strong_components
from spn.statespace.space import Rates, compressed
lazy from spn.solvers.markov.transient import TAIL, UNDERFLOW
lazy from spn.solvers.mrp.embedding import solve_matrix_free
lazy from spn.solvers.mrp.renewal import Renewal, label_components, reachable

# The explicit chain takes one pass through the subordinated chains for each start state of a
# component, and a pass can give an entry for every state. These limit its time and its memory.
MAX_WORK = 3e8  # multiplications
MAX_ENTRIES = 2e7


@immutable(kw_only=True)
class RegenerativeClass:
    """A closed class of `states`, and the `probability` that the process ends up in it.

    `pi` is the fraction of time in each state, and `expiries` the number of clocks per second that
    expire there. Both have shape (n,) for all n states, and are conditional on the class.
    """

    states: Ints
    probability: float
    pi: Floats
    expiries: Floats


@immutable(kw_only=True)
class SteadyState:
    """The long-run behaviour of a process with n states, averaged over its closed classes.

    Attributes
    ----------
    pi, expiries : ndarray, shape (n,)
        The fraction of time in each state, and the clocks per second that expire there.
    residual : float
        The largest relative imbalance of flows, or residual of the equations that were solved.
    error : float
        The estimated L1 error of `pi`, including `cut`.
    cut : float
        The error from truncating the tails of distributions.
    embedded : int
        The number of states of the embedded chain.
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
    renewal: Renewal,
    tolerance: float = TOLERANCE,
    *,
    solver: str = "auto",
    explicit: bool | None = None,
) -> SteadyState:
    """Compute the long-run distribution.

    Parameters
    ----------
    renewal : Renewal
        The process with its subordinated chains.
    tolerance : float, optional
        The accuracy that the result needs to count as converged.
    solver : str, optional
        The method for the CTMC of the explicit algorithm.
    explicit : bool, optional
        Whether to form the embedded chain. By default it is formed if that is cheap.

    Returns
    -------
    SteadyState
        A result that misses the tolerance is returned too, with ``converged=False``.
    """
    label = _label_components(renewal)
    starts = _find_start_states(renewal)
    passes = int(np.bincount(label[starts]).max(initial=0))
    if explicit is None:
        explicit = passes * renewal.work <= MAX_WORK and passes * float(renewal.n) <= MAX_ENTRIES
    if explicit:
        solution = _solve_explicit(renewal, label, starts, passes, tolerance, solver)
        # An exit whose probability underflows makes a set of states look closed. The chain with
        # exponential clocks keeps every exit, and so shows the true classes. If there is only one,
        # the matrix-free algorithm can still solve it.
        closed_classes = _find_closed_classes(exponential_chain(renewal))
        if np.isin([c.states[0] for c in solution.classes], np.concatenate(closed_classes)).all():
            return solution
        if len(closed_classes) > 1:
            return _mark_undetermined(solution)
    return _solve_matrix_free(renewal, tolerance)


def _mark_undetermined(solution: SteadyState) -> SteadyState:
    """Mark a solution that depends on the ratio of probabilities too small to compute."""
    return replace(solution, converged=False, error=1.0, absolute_error=1.0)


def _find_closed_classes(chain: Rates) -> list[Ints]:
    """Return the states of each closed class, in the order of their first states."""
    count, label = strong_components(chain.indptr, chain.columns)
    is_closed = closed(count, label, chain.sources(), chain.columns)
    closed_classes = [
        group for group, end in zip(split_by_label(label, count), is_closed, strict=True) if end
    ]
    return sorted(closed_classes, key=lambda group: int(group[0]))


def _label_components(renewal: Renewal) -> Ints:
    """Label the states that are connected by firings that preserve the clock.

    A running clock never leaves its component, so different components can be solved together.
    """
    internal = renewal.process.kept
    return label_components(internal.rows, internal.columns, renewal.n)


def _find_start_states(renewal: Renewal) -> Ints:
    """Return the states in which a clock can start."""
    process = renewal.process
    is_start = process.initial > 0
    is_start[process.events.columns] = True
    is_start[process.completion.columns] = True
    return np.flatnonzero(is_start & (process.owner != NO_CLOCK))


# --- explicit embedded chain


def _solve_explicit(
    renewal: Renewal, label: Ints, starts: Ints, passes: int, tolerance: float, solver: str
) -> SteadyState:
    """Form the embedded chain as a CTMC, solve its reachable part, and expand each class."""
    holding_times, (sources, targets, rates) = _compute_embedded_rates(
        renewal, label, starts, passes
    )
    states = np.flatnonzero(renewal.free | (holding_times > 0))
    number = number_members(states, renewal.n)
    chain = compressed(len(states), number[sources], number[targets], rates)
    reached = np.flatnonzero(reachable(chain, renewal.process.initial[states] > 0))
    chain = restrict(chain, reached)
    solution = long_run(chain, renewal.process.initial[states][reached], tolerance, solver=solver)
    embedded_states = states[reached]
    classes = [
        _expand_class(
            renewal, embedded_states[c.states], c.solution.pi, c.probability, holding_times
        )
        for c in solution.classes
    ]
    combined = _combine(renewal, classes, solution, tolerance, len(embedded_states))
    # Probabilities below TAIL are inaccurate, so they cannot decide between several exits.
    return _mark_undetermined(combined) if count_tiny_exits(chain, TAIL) > 1 else combined


def _compute_embedded_rates(
    renewal: Renewal, label: Ints, starts: Ints, passes: int
) -> tuple[Floats, tuple[Ints, Ints, Floats]]:
    """Return the holding times, of shape (n,), and the embedded chain as (sources, targets, rates).

    The *holding time* of a start state is the mean time until the next regeneration; it is 0 for
    other states. If that time is 2 s, and the process then is in state j with probability 0.5, the
    rate to j is 0.25/s. A free state keeps its exponential rates.

    Pass k starts a clock in the k-th start state of every component at once. Since components do
    not overlap, the `label` of a state tells from which start its time came.
    """
    process = renewal.process
    free = process.events.where(renewal.free[process.events.rows])
    clocked = process.events.where(~renewal.free[process.events.rows])
    triplets = [(free.rows, free.columns, free.values)]
    holding_times = np.zeros(renewal.n)
    order = np.argsort(label[starts], kind="stable")
    # The position of each start state, in this order, among those of its component.
    rank = np.arange(len(starts)) - np.searchsorted(label[starts][order], label[starts][order])
    for k in range(passes):
        budget.spend_arithmetic(100 * renewal.n)
        chosen = starts[order[rank == k]]
        start_of = np.full(int(label.max()) + 1, -1, dtype=np.int64)
        start_of[label[chosen]] = chosen
        entries = np.zeros((1, renewal.n))
        entries[0, chosen] = 1.0
        times, expiries = (x[0] for x in renewal.spend(entries))
        source = start_of[label]
        inside = (source >= 0) & ~renewal.free
        holding_times += np.bincount(source[inside], times[inside], renewal.n)
        # The process regenerates by a firing that discards the clock, or by the clock's expiry.
        for moves, amount in ((clocked, times), (process.completion, expiries)):
            weight = amount[moves.rows] * moves.values
            is_counted = (weight > UNDERFLOW) & inside[moves.rows]
            triplets.append(
                (
                    source[moves.rows[is_counted]],
                    moves.columns[is_counted],
                    weight[is_counted] / holding_times[source[moves.rows[is_counted]]],
                )
            )
    sources, targets, rates = (np.concatenate(x) for x in zip(*triplets, strict=True))
    return holding_times, (sources, targets, rates)


def _expand_class(
    renewal: Renewal, states: Ints, share: Floats, probability: float, holding_times: Floats
) -> RegenerativeClass:
    """Convert the `share` of time of each embedded state to the time fractions of all states.

    A start state with a share of 0.6 and a holding time of 2 s starts 0.3 clocks per second. The
    subordinated chains say where these clocks spend their time. A free state keeps its share.
    """
    entries = np.zeros(renewal.n)
    clocked = ~renewal.free[states]
    entries[states[clocked]] = share[clocked] / holding_times[states[clocked]]
    pi, expiries = (x[0] for x in renewal.spend(entries[None, :]))
    pi[states[~clocked]] = share[~clocked]
    return _normalise(pi, expiries, probability)


def _normalise(pi: Floats, expiries: Floats, probability: float) -> RegenerativeClass:
    """Scale the times of a class to a sum of 1, which makes its expiries rates per second."""
    total = float(pi.sum())
    return RegenerativeClass(
        states=np.flatnonzero(pi > 0),
        probability=probability,
        pi=pi / total,
        expiries=expiries / total,
    )


def _combine(
    renewal: Renewal,
    classes: list[RegenerativeClass],
    solution: LongRun,
    tolerance: float,
    embedded: int,
) -> SteadyState:
    """Average the classes of the explicit algorithm, and add the truncation to its errors."""
    residual = max([imbalance(renewal, c.pi, c.expiries) for c in classes] + [solution.residual])
    return SteadyState(
        pi=_mix([c.pi for c in classes], classes),
        expiries=_mix([c.expiries for c in classes], classes),
        classes=tuple(classes),
        residual=residual,
        error=solution.error + renewal.cut,
        absolute_error=solution.absolute_error + renewal.cut,
        cut=renewal.cut,
        converged=solution.converged and residual <= tolerance and renewal.cut <= tolerance,
        method=f"embedded chain, {solution.method}",
        embedded=embedded,
    )


def _mix(parts: list[Floats], classes: list[RegenerativeClass]) -> Floats:
    """Average one vector for each class, weighted by the probabilities of the classes."""
    total = np.zeros_like(parts[0])
    for part, c in zip(parts, classes, strict=True):
        total += c.probability * part
    return total


def imbalance(renewal: Renewal, pi: Floats, expiries: Floats) -> float:
    """Return the sum of |inflow - outflow| over the states, relative to the total flow."""
    process = renewal.process
    out = pi * renewal.exits + expiries
    into = process.kept.push(pi) + process.events.push(pi) + process.completion.push(expiries)
    total = float(out.sum())
    return float(np.abs(into - out).sum()) / total if total > 0 else 0.0


# --- matrix-free embedded chain


def _solve_matrix_free(renewal: Renewal, tolerance: float) -> SteadyState:
    """Solve each closed class without forming the embedded chain.

    With several classes, a first solve on the transient states gives the probability of each.
    """
    chain = exponential_chain(renewal)
    closed_classes = _find_closed_classes(chain)
    transient = np.setdiff1d(np.arange(renewal.n), np.concatenate(closed_classes))
    probabilities = np.ones(1)
    parts = []
    if len(closed_classes) > 1:
        absorption = solve_matrix_free(
            renewal, chain, transient, renewal.process.initial, tolerance
        )
        parts.append(absorption)
        reached = renewal.process.initial + absorption.following
        probabilities = np.array([reached[group].sum() for group in closed_classes])
        probabilities /= probabilities.sum()
    classes = []
    for group, probability in zip(closed_classes, probabilities.tolist(), strict=True):
        if len(group) == 1 and renewal.free[group[0]]:  # An absorbing state needs no solve.
            pi = np.zeros(renewal.n)
            pi[group] = 1.0
            classes.append(_normalise(pi, np.zeros(renewal.n), probability))
            continue
        solution = solve_matrix_free(renewal, chain, group, None, tolerance)
        parts.append(solution)
        classes.append(
            _normalise(
                np.maximum(solution.times, 0.0), np.maximum(solution.expiries, 0.0), probability
            )
        )
    residual = max(
        [imbalance(renewal, c.pi, c.expiries) for c in classes] + [x.residual for x in parts]
    )
    error = math.fsum(x.error for x in parts)
    products = sum(x.products for x in parts)
    return SteadyState(
        pi=_mix([c.pi for c in classes], classes),
        expiries=_mix([c.expiries for c in classes], classes),
        classes=tuple(classes),
        residual=residual,
        error=error + renewal.cut,
        absolute_error=error + renewal.cut,
        cut=renewal.cut,
        converged=bool(residual <= tolerance and error <= tolerance and renewal.cut <= tolerance),
        method=f"embedded chain applied {products} times, GMRES preconditioned by exponential "
        "clocks",
        embedded=len(_find_start_states(renewal)) + int(renewal.free.sum()),
    )


def exponential_chain(renewal: Renewal) -> Rates:
    """Build the CTMC in which every clock is exponential with the same mean.

    It has the same moves as the process, and serves to find closed classes and as a preconditioner.
    """
    process = renewal.process
    rate = renewal.expiry_rates()
    rows = np.concatenate([process.kept.rows, process.events.rows, process.completion.rows])
    columns = np.concatenate(
        [process.kept.columns, process.events.columns, process.completion.columns]
    )
    values = np.concatenate(
        [
            process.kept.values,
            process.events.values,
            process.completion.values * rate[process.completion.rows],
        ]
    )
    return compressed(renewal.n, rows, columns, values)
