"""Distribution functions of token delays and first-passage times."""

import math
from collections.abc import Callable, Mapping
from dataclasses import replace
from fractions import Fraction
from itertools import pairwise
from numbers import Real
from typing import Any

import numpy as np

from spn.core import budget
from spn.core.errors import AnalysisError, make_error, require
from spn.core.expr.nodes import Node, exact
from spn.core.formatting import number
from spn.core.measure import Delay, Given, Measure, Passage
from spn.core.model import validate_model
from spn.core.note import GROWTH_KINDS, NoteKind
from spn.core.result import Estimate, Result
from spn.core.result_table import ResultTable, split_result
from spn.experiments.histogram import assert_sums_to_one
from spn.experiments.transient import check_points, choose_time_unit, merge_point_notes, round_up
from spn.io.loading import ModelSource, load_if_path
from spn.simulation.estimators.transient import mean_of
from spn.simulation.resuming import resumes_simulation
from spn.solvers import Simulation, solve
from spn.solvers.auto.methods import AUTO
from spn.solvers.auto.options import check_targets

END_PERCENTILES = (99, 75, 25, 5)  # the first finite one ends the default range
END_PRECISION = 0.1  # It only chooses the times, so the caller's target does not apply to it.
DEFAULT_HALF_WIDTH = 0.01
SMALL_PROBABILITY = 0.2  # A smaller one needs only the half-width that this one would.


@budget.limited
@resumes_simulation
def cdf(
    model: ModelSource,
    of: str,
    *,
    until: float | None = None,
    points: int = 40,
    method: str = AUTO,
    **options: Any,
) -> ResultTable:
    """Compute the cumulative distribution function of a time.

    Parameters
    ----------
    model : Model or path
        The model.
    of : str
        A delay such as ``"time from push to update"``, or ``"time until #queue == 0"``. A delay
        may end in a window, such as ``over 10 min..11 min``.
    until : float, optional
        Last time in seconds; by default beyond the 99th percentile, and such that the times are
        round numbers. They are shown in the unit of the model's first measure that is a time.
    points : int
        Number of equally spaced times.
    method, **options
        As for :func:`spn.solve`. Simulated probabilities are accurate to ±0.01 by default. A
        ``precision`` is relative, but probabilities below 0.2 need only the half-width that it
        gives at 0.2, or the option ``absolute``.

    Returns
    -------
    ResultTable
        The measure ``probability`` over the coordinate ``time``. ``details["beyond"]`` is the
        probability of a time beyond the last, which includes an infinite one.

    Raises
    ------
    AnalysisError
        If `of` is not a time, or `until` is omitted and the time is almost always 0 or infinite.

    Examples
    --------
    >>> model = spn.parse("place up = 1  timed fail : up -> ~ exp(rate = 1/s)")
    >>> round(spn.cdf(model, "time until #up == 0", until=1)["probability"][-1], 4)
    0.6321
    """
    model = load_if_path(model)
    # Unlike a mean, a quantile can be about all jobs.
    query = mean_of(validate_model(model), of, "quantile(0.5, {})")
    if not isinstance(query, Delay | Passage):
        help = "for example 'time from push to update' or 'time until #queue == 0'"
        raise make_error(AnalysisError, "E0705", f"expected a time, got {of}", help=help)
    query = replace(query, quantile=None)
    check_points(points)
    is_valid = until is None or (isinstance(until, Real) and 0 < until < math.inf)
    require(is_valid, "until", "a positive, finite number of seconds", until)

    def evaluate(bodies: Mapping[str, Node], **targets: Any) -> Result:
        chosen = options | targets if method in (AUTO, Simulation.name) else options
        measures = tuple(Measure(name=name, body=body) for name, body in bodies.items())
        return solve(replace(model, measures=measures, properties=(), sweeps=()), method, **chosen)

    is_automatic = until is None
    if until is None:
        with budget.share(0.5):
            until = _choose_end(query, of, evaluate)
    unit, size = choose_time_unit(model, until)
    step = exact(until) / (points - 1)
    if is_automatic:
        step = round_up(step / size) * exact(size)
    times = {f"P(T <= {number(float(k * step))} s)": k * step for k in range(points)}
    bodies = {name: replace(query, within=t) for name, t in times.items()}
    check_targets(options)
    # The curve starts at 0, where no run could reach a relative precision.
    precision = options.get("precision")
    absolute = DEFAULT_HALF_WIDTH if precision is None else precision * SMALL_PROBABILITY
    # The value at time 0 is often constant, which a simulation would take long to confirm.
    targets = {"absolute": absolute, "precise_for": list(times)[1:]}
    result = evaluate(bodies, **targets | options)
    result = _remove_dips(merge_point_notes(result, list(times)))
    result = replace(result, measures={name: _clip(e) for name, e in result.measures.items()})
    beyond = _find_remainder(result)
    period = (
        result.name_horizon(model.unitless) if isinstance(query, Delay) and not query.window else ""
    )
    table = split_result(
        result, "probability", {name: {"time": float(t)} for name, t in times.items()}
    )
    return replace(table, units={"time": (unit, size)}).annotate(
        f"Cumulative distribution of the {of}{period and f', for the jobs that start in {period}'}.",
        method=result.method,
        times=table["time"],
        shares=table["probability"],
        beyond=beyond,
        half_widths=[e.error for e in result.measures.values()],
    )


def _remove_dips(result: Result) -> Result:
    """Make a curve monotone, since control variates correct only some of its points."""
    if result.method != Simulation.name:
        return result
    heights = np.minimum(np.maximum.accumulate([result[name] for name in result.measures]), 1.0)
    points = zip(result.measures.items(), heights.tolist(), strict=True)
    return replace(result, measures={name: replace(e, value=x) for (name, e), x in points})


def _find_remainder(result: Result) -> float:
    """Return the probability beyond a curve, and check that it completes a distribution."""
    points = [Estimate(value=0.0), *result.measures.values()]
    # A curve that falls anywhere, or passes 1, makes the sizes of its steps sum to more than one.
    steps = [
        replace(b, value=abs(b.value - a.value), error=2 * ((a.error or 0) + (b.error or 0)))
        for a, b in pairwise(points)
    ]
    remainder = max(1 - points[-1].value, 0.0)
    assert_sums_to_one(steps, result, remainder)
    return remainder


def _clip(estimate: Estimate) -> Estimate:
    """Cut off the part of a probability's confidence interval that lies outside [0, 1]."""
    if estimate.confidence and estimate.error and (estimate.low < 0 or estimate.high > 1):
        return replace(estimate, interval=(max(estimate.low, 0.0), min(estimate.high, 1.0)))
    return estimate


def _choose_end(query: Delay | Passage, text: str, evaluate: Callable[..., Result]) -> float:
    """Return a time a little beyond a high percentile, or raise AnalysisError if there is none."""
    if isinstance(query, Delay) and query.counts_losses:  # The curve ends with the last arrivals.
        query = replace(query, given=Given.END)
    for percentile in END_PERCENTILES:
        quantile = replace(query, quantile=Fraction(percentile, 100))
        try:
            result = evaluate({text: quantile}, precision=END_PRECISION, absolute=None)
        except AnalysisError as error:
            # Over a horizon, a high percentile can be that of jobs which never end.
            if error.diagnostics[0].code != "E0628" or percentile == END_PERCENTILES[-1]:
                raise
            continue
        if result.interrupted:
            raise KeyboardInterrupt
        if 0 < result[text] < math.inf:
            return 1.1 * result[text]
        for note in result.notes:
            if note.kind in (*GROWTH_KINDS, NoteKind.NO_JOBS) and text in note.measures:
                message = f"the {text} has no distribution: {note.message}"
                raise make_error(AnalysisError, "E0628", message)
    message = f"the {text} is almost always 0 or infinite"
    raise make_error(AnalysisError, "E0705", message, help="set the option until")
