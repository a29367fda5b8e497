"""Histograms of a marking expression, over time or at the firings of a transition."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import asdict, replace
from itertools import pairwise
from typing import Any

import numpy as np

from spn.core.errors import AnalysisError, make_error
from spn.core.expr.nodes import Binary, BinaryOp, Number, Operators, exact
from spn.core.expr.text import to_text
from spn.core.formatting import number
from spn.core.immutable import immutable
from spn.core.measure import Average, Measure
from spn.core.model import Model, validate_model
from spn.core.result_table import ResultTable, split_result
from spn.io.loading import ModelSource, load_if_path
from spn.simulation.control import Control
from spn.simulation.estimators.recurrent_classes import marking_graph
from spn.simulation.estimators.support import SupportFinder
from spn.simulation.estimators.transient import mean_of
from spn.simulation.run import resolve_seed, simulate

DEFAULT_BINS = 40
PRECISION = 0.002  # target half-width of the confidence interval of each probability
TOLERANCE = 1e-9  # relative tolerance for non-integer values


def histogram(
    model: ModelSource,
    of: str | Operators,
    *,
    bins: Sequence[float] | int | None = None,
    precision: float = PRECISION,
    **options: Any,
) -> ResultTable:
    """Estimate the distribution of a marking expression by simulation.

    Parameters
    ----------
    model : Model or path
        The model.
    of : str or expression
        For example ``"#q + 2*#r"``, ``spn.tokens("q")``, or ``"#q | serve"`` for the markings in
        which ``serve`` fires.
    bins : int or sequence of float, optional
        The maximum number of bins (default 40), or their edges. Each value gets its own bin if
        there are few enough. Values outside the edges get two further bins.
    precision : float, default 0.002
        Absolute target half-width of each probability.
    **options
        Passed to :func:`spn.simulate`.

    Returns
    -------
    ResultTable
        The ``probability`` of each bin, whose edges are in ``details["bins"]``.
        The long-run distribution, or the distribution up to ``horizon`` if that is given.

    Raises
    ------
    ModelError
        If `of` is not a valid expression. See :func:`spn.simulate` for other errors.

    Examples
    --------
    >>> import spn
    >>> model = spn.parse("place a  timed on : !a -> a ~ det(3 s)  timed off : a -> ~ det(1 s)")
    >>> [round(p, 2) for p in spn.histogram(model, "#a", seed=1)["probability"]]
    [0.75, 0.25]
    """
    model = load_if_path(model)
    bins = bins.tolist() if isinstance(bins, np.ndarray) else bins
    _check_bins(bins)
    average, text = _parse_expression(validate_model(model), of)
    options = {**options, "seed": resolve_seed(options.get("seed"), options.get("checkpoint"))}
    ranges = _choose_bins(model, average, bins, options)
    measures = tuple(
        Measure(name=f"bin {k}", body=_share(average, r)) for k, r in enumerate(ranges)
    )
    result = simulate(
        replace(model, measures=measures, properties=()), absolute=precision, **options
    )
    estimates = list(result.measures.values())
    filled = [k for k, e in enumerate(estimates) if e.value != 0] or [0, len(ranges) - 1]
    used = range(filled[0], filled[-1] + 1)
    result = replace(result, notes=tuple(n for n in result.notes if not n.startswith("bin ")))
    table = split_result(
        result, "probability", {f"bin {k}": {text: _label(ranges[k])} for k in used}
    )
    return table.annotate(
        f"Distribution of {text} over {f'the firings of {average.given}' if average.given else 'time'}.",
        expression=text,
        given=average.given,
        bins=[
            asdict(ranges[k]) | {"share": estimates[k].value, "half_width": estimates[k].error}
            for k in used
        ],
    )


def _check_bins(bins: object) -> None:
    if bins is None or (isinstance(bins, int) and not isinstance(bins, bool) and bins >= 1):
        return
    edges = list(bins) if isinstance(bins, Sequence) and not isinstance(bins, str) else []
    numbers = all(isinstance(x, int | float) and math.isfinite(x) for x in edges)
    if not edges or not numbers or any(a >= b for a, b in pairwise(edges)):
        raise make_error(
            AnalysisError,
            "E0705",
            f"bins must be a positive integer or increasing edges, got {bins!r}",
        )


def _parse_expression(model: Model, of: str | Operators) -> tuple[Average, str]:
    """Return the mean of the requested expression, and its text."""
    body = mean_of(model, of)
    if not isinstance(body, Average):
        raise make_error(
            AnalysisError,
            "E0705",
            f"a histogram requires a marking expression, got {of!r}",
            help="for example '#q'",
        )
    validate_model(replace(model, measures=(Measure(name="the histogram", body=body),)))
    return body, of if isinstance(of, str) else to_text(body.value)


# --- bins -----------------------------------------------------------------------------------------


@immutable()
class _Range:
    low: float
    high: float
    single: bool = False


def _choose_bins(
    model: Model, average: Average, bins: Sequence[float] | int | None, options: dict[str, Any]
) -> list[_Range]:
    """Choose the bins: from the given edges, one per value, or of equal width."""
    if isinstance(bins, Sequence):
        return [_Range(a, b) for a, b in pairwise([-math.inf, *map(float, bins), math.inf])]
    max_bins = bins or DEFAULT_BINS
    control = Control(n_jobs=1, max_seconds=options.get("max_seconds", 60.0), max_firings=math.inf)
    horizon = options.get("horizon")
    engine = options.get("engine", "auto")
    trial = SupportFinder(
        model.net, average.value, average.given, options["seed"], horizon, control, engine
    )
    support = trial.support(marking_graph(model.net))
    low = support.values[0]
    high = support.values[-1]
    values = (
        [float(x) for x in range(round(low), round(high) + 1)]
        if support.is_integer and high - low < max_bins
        else list(support.values)
    )
    if len(values) <= max_bins and (support.complete or support.is_integer):
        singles = [_Range(x, x, single=True) for x in values]
        return (
            singles
            if support.complete
            else [_Range(-math.inf, low), *singles, _Range(high + 1, math.inf)]
        )
    width = (high - low) / max_bins or 1.0
    if support.is_integer:
        width = math.ceil((high - low + 1) / max_bins)
    edges = [
        low + k * width for k in range(max_bins + 1) if k == 0 or low + (k - 1) * width <= high
    ]
    return [_Range(a, b) for a, b in pairwise([-math.inf, *edges, math.inf])]


def _share(average: Average, r: _Range) -> Average:
    """Build the measure P(low <= expression < high), or P(expression = low) if ``r.single``."""
    e = average.value
    if r.single:
        slack = 0.0 if r.low.is_integer() else TOLERANCE * abs(r.low)
        low = Binary(BinaryOp.GE, e, _number(r.low - slack))
        high = Binary(BinaryOp.LE, e, _number(r.low + slack))
        return Average(
            Binary(BinaryOp.EQ, e, _number(r.low))
            if not slack
            else Binary(BinaryOp.AND, low, high),
            average.given,
        )
    above = Binary(BinaryOp.GE, e, _number(r.low))
    below = Binary(BinaryOp.LT, e, _number(r.high))
    if math.isinf(r.low):
        return Average(below, average.given)
    return Average(
        above if math.isinf(r.high) else Binary(BinaryOp.AND, above, below), average.given
    )


def _number(x: float) -> Number:
    return Number(exact(0.0 if math.isinf(x) else x))


def _label(b: _Range) -> str:
    if b.single:
        return number(b.low)
    if math.isinf(b.low):
        return f"< {number(b.high)}"
    return f">= {number(b.low)}" if math.isinf(b.high) else f"{number(b.low)} to < {number(b.high)}"
