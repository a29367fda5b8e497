"""Selection of the best alternative.

References
----------
Kim and Nelson, "A fully sequential procedure for indifference-zone selection in simulation",
ACM TOMACS 11(3), 2001, doi:10.1145/502109.502111.
"""

import math
from collections.abc import Callable, Sequence
from dataclasses import replace

import numpy as np

from spn.core import budget
from spn.core.arrays import Floats
from spn.core.errors import AnalysisError, RunInterruptedError, make_error
from spn.core.formatting import difference_unit, number, percent, with_unit
from spn.core.result_table import ResultTable, Row
from spn.experiments.leaders import leaders
from spn.experiments.paired import DEFAULT_SECONDS, unseen_variance
from spn.experiments.runner import Context, Point, run


def kim_nelson(
    first_stage: Floats,
    observe: Callable[[list[int], int], Floats | None],
    indifference: float,
    confidence: float,
) -> list[int]:
    """Eliminate alternatives until only the one with the largest mean remains.

    Parameters
    ----------
    first_stage : ndarray, shape (n, k)
        Initial observations of the k alternatives.
    observe : callable
        Given the m remaining alternatives and the number of observations so far, returns further
        observations of shape (any, m), or None to stop.
    indifference, confidence : float
        For normal observations, an alternative that leads by `indifference` is selected with at
        least this probability.

    Returns
    -------
    list of int
        The remaining alternatives; several only if `observe` stopped.
    """
    n, k = first_stage.shape
    eta = ((2 * (1 - confidence) / (k - 1)) ** (-2 / (n - 1)) - 1) / 2
    variances = (first_stage[:, :, None] - first_stage[:, None, :]).var(axis=0, ddof=1)
    columns = first_stage.T
    variances += [[unseen_variance(np.array([a, b]), (1, -1)) for b in columns] for a in columns]
    np.fill_diagonal(variances, 0.0)
    last_stage = 2 * eta * (n - 1) * variances / indifference**2
    active = np.arange(k)
    sums = first_stage.sum(axis=0)
    pending = first_stage[:0]
    while True:
        margin = np.maximum(0.0, indifference / 2 * (last_stage[np.ix_(active, active)] - n))
        keep = (sums[:, None] >= sums[None, :] - margin).all(axis=1)
        active = active[keep]
        sums = sums[keep]
        pending = pending[:, keep]
        if not margin[np.ix_(keep, keep)].any():  # one is left, or all that are left are equal
            return [int(active[0])]
        if not len(pending):
            if (batch := observe(active.tolist(), n)) is None:
                return [int(i) for i in active]
            pending = batch
        sums = sums + pending[0]
        pending = pending[1:]
        n = n + 1


def select_best(
    table: ResultTable, points: Sequence[Point], context: Context, sign: int, indifference: float
) -> ResultTable:
    """Continue the paired replications of ``table = run(points)`` until the best row is known."""

    def observations(stage: ResultTable) -> Floats:
        values = np.array(
            [r.result.details["observations"][table.measure] for r in stage.rows if r.result]
        )
        if not np.isfinite(values).all():
            message = f"{table.measure} is undefined in a replication"
            raise make_error(AnalysisError, "E0705", message, help="use a longer horizon")
        return sign * values.T

    def observe(active: list[int], n: int) -> Floats | None:
        batch = [
            replace(points[i], coordinates={"alternative": i, "first": n}, properties=False)
            for i in active
        ]
        # Growing stages spread the cost of loading the models.
        options = {**context.options, "first": n, "replications": max(len(first_stage), n // 8)}
        try:
            stage = run(batch, context=replace(context, options=options))
        except RunInterruptedError:
            raise
        except AnalysisError:
            return None
        if stage.interrupted:
            raise KeyboardInterrupt
        return observations(stage) if stage.converged else None

    if not table.converged:
        return add_best(table, sign)
    estimate = table.measures[table.measure]
    confidence = estimate.confidence or 0.95
    first_stage = observations(table)
    with budget.limit(DEFAULT_SECONDS if math.isinf(budget.remaining()) else None):
        remaining = kim_nelson(first_stage, observe, indifference, confidence)
    table = _name_best(table, [table.rows[i] for i in remaining])
    if len(remaining) > 1:
        return replace(table, complete=False).annotate("Allow more time or a larger indifference.")
    lead = with_unit(number(indifference / estimate.unit_factor), difference_unit(estimate.unit))
    return table.annotate(
        f"This is right with probability {percent(confidence)} if the best leads by at least {lead}."
    )


def add_best(table: ResultTable, sign: int) -> ResultTable:
    """Name the best row by the intervals in the table. `sign` is 1 to maximise, -1 to minimise."""
    unsolved = [row for row in table.rows if not (row.result and row.result.converged)]
    return _name_best(table, [*leaders(table.rows, table.measure, sign), *unsolved])


def _name_best(table: ResultTable, rows: Sequence[Row]) -> ResultTable:
    names = list(dict.fromkeys(table.label(row.coordinates) for row in rows))
    if len(names) == 1:
        return table.annotate(f"The best alternative is {names[0]}.", best=names[0])
    return table.annotate(f"The best alternative is one of: {'; '.join(names)}.", best=None)
