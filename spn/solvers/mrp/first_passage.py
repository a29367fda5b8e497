"""Mean first-passage times of a Markov regenerative process."""

import math
from dataclasses import replace

import numpy as np

from spn.core.arrays import Flags
from spn.core.immutable import immutable
from spn.solvers.markov.passage import ALMOST_ONE
from spn.solvers.markov.stationary import TOLERANCE
from spn.solvers.markov.transient import TAIL, UNDERFLOW
from spn.solvers.mrp.renewal import GeneralWork, Renewal, concatenate_moves
from spn.solvers.mrp.state_space import Regenerative, Triplets
from spn.solvers.mrp.steady_state import SteadyState, solve_steady_state


@immutable(kw_only=True)
class MeanPassage:
    """The hitting probability, the mean time (infinite unless certain) and the last solution."""

    probability: float
    mean: float
    solved: SteadyState
    error: float = 0.0  # of the mean


def mean_passage(
    process: Regenerative, clocks: list[GeneralWork], target: Flags, tolerance: float = TOLERANCE
) -> MeanPassage:
    """Compute the mean time to reach the absorbing `target` states.

    If targets restart the process at rate r and have stationary probability p, the mean is (1 - p)
    / (p r). A second pass sets r to the inverse of the first estimate, so that p is about one half.
    """
    at_once = float(process.initial[target].sum())
    ends = solve_steady_state(Renewal(process, clocks), tolerance)
    probability = min(1.0, math.fsum(c.probability for c in ends.classes if target[c.states].any()))
    if len(ends.classes) > 1 and any(not target[c.states].any() for c in ends.classes):
        return MeanPassage(probability=min(probability, ALMOST_ONE), mean=math.inf, solved=ends)
    if not target[ends.classes[0].states].any():
        return MeanPassage(probability=0.0, mean=math.inf, solved=ends)
    if at_once >= 1:
        return MeanPassage(probability=1.0, mean=0.0, solved=ends)
    rate = 1.0
    solution = ends
    waiting = math.inf
    for _ in range(2):
        solution = solve_steady_state(
            Renewal(_with_restart(process, target, rate), clocks), tolerance
        )
        share = math.fsum(solution.pi[target].tolist())
        if share * rate < UNDERFLOW:
            return MeanPassage(probability=1.0, mean=math.inf, solved=solution, error=math.inf)
        waiting = math.fsum(solution.pi[~target].tolist()) / (share * rate)
        rate = 1.0 / waiting
    # The flow into the target is all that matters, however small it is among the other flows.
    flow = float(solution.expiries.sum() + solution.pi @ Renewal(process, clocks).exits)
    error = waiting * (solution.absolute_error + 1e3 * TAIL) * flow * waiting
    return MeanPassage(
        probability=1.0, mean=(1.0 - at_once) * waiting, solved=solution, error=error
    )


def _with_restart(process: Regenerative, target: Flags, rate: float) -> Regenerative:
    initial = np.where(target, 0.0, process.initial)
    initial /= initial.sum()
    starts = np.flatnonzero(initial)
    ends = np.flatnonzero(target)
    rows = np.repeat(ends, len(starts))
    columns = np.tile(starts, len(ends))
    restarts = Triplets(rows=rows, columns=columns, values=rate * initial[columns], n=process.n)
    return replace(process, events=concatenate_moves(process.events, restarts))
