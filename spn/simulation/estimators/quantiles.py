"""Confidence intervals for quantiles.

For independent times, the interval lies between two order statistics with binomial ranks. It is
valid for any distribution, including atoms and infinite values. For long-run distributions, a
confidence band of the distribution function at some cut points is inverted.

A *cut* is a value x at which P(X <= x) is estimated. Suppose that the cuts 0, 1 and 2 give 0.20 ±
0.01, 0.48 ± 0.05 and 0.60 ± 0.05. The median is then estimated as 2. It may also be 1, whose
interval contains the *level* 0.5, but it is significantly above 0.

References
----------
H. A. David and H. N. Nagaraja, Order Statistics, 3rd ed., 2003, section 7.1.
"""

import math
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace

import numpy as np

from spn.core.arrays import Floats
from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import (
    COMPARISONS,
    LOGICAL,
    Binary,
    BinaryOp,
    Call,
    Conditional,
    Function,
    Node,
    Number,
    Tokens,
    Unary,
)
from spn.core.immutable import immutable
from spn.core.measure import Measure, evaluate_measure
from spn.core.special import binomial_cdf, student
from spn.simulation.estimators.intervals import Interval
from spn.simulation.options import SimulationOptions

SLACK = 1e-12  # rounding tolerance of a distribution function
CLOSE = 1e-9  # relative tolerance for non-integer values
# Times that a run is assumed to test its stopping rule. This is generous, since samples grow
# geometrically.
MAX_LOOKS = 100
# Cuts across one range of values, by judgement. Each is a reward that slows the run down, but with
# fewer, more restarts are needed to locate a quantile.
MAX_CUTS = 24
OUTER_CUTS = 4  # at growing distances beyond the observed values, in case the pilot missed some
INTEGER_OPS = frozenset(
    {BinaryOp.ADD, BinaryOp.SUB, BinaryOp.MUL, BinaryOp.IDIV, *COMPARISONS, *LOGICAL}
)


@immutable(kw_only=True)
class QuantileInterval(Interval):
    """An interval from ``low`` to ``high``; ``half_width`` is its longer side.

    If the distribution function equals the level at a jump, no sample separates the two adjacent
    values. ``share`` is then the error of the distribution function relative to min(level, 1 -
    level). Otherwise it is infinite.
    """

    low: float
    high: float
    share: float = math.inf

    def relative(self) -> float:
        """Return the smaller of the relative half-width and ``share``."""
        return min(Interval.relative(self), self.share)


def evaluate_at_quantile(measure: Measure, quantile: float) -> float:
    """Evaluate a measure such as ``2 * quantile(0.9, #q)``, whose only atom is a quantile."""
    return evaluate_measure(measure.body, lambda _: quantile)


def spanning_interval(
    value: float,
    ends: Iterable[float],
    *,
    confidence: float,
    samples: int,
    share: float = math.inf,
    source: Interval | None = None,
) -> QuantileInterval:
    """Build the interval that spans ``ends``, with the variance components of ``source``."""
    points = [*ends, value]
    if any(math.isnan(x) for x in points):
        points = [math.nan]
    low = min(points)
    high = max(points)
    # The comparison avoids inf - inf for an infinite quantile.
    sides = [abs(value - x) if value != x else 0.0 for x in (low, high)]
    return QuantileInterval(
        value=value,
        half_width=max(sides),
        confidence=confidence,
        samples=samples,
        parts=source.parts if source is not None else (),
        gain=source.gain if source is not None else 1.0,
        low=low,
        high=high,
        share=share,
    )


def confirm_single_value(
    estimate: Callable[[float], QuantileInterval], options: SimulationOptions
) -> QuantileInterval:
    """Return ``estimate(confidence)``, at a higher confidence if it contains only one value.

    Such an interval meets any target, so a run stops the first time that it occurs. Next to a jump
    of the distribution function, repeated tests would often stop on the wrong side. The Bonferroni
    correction prevents that.
    """
    interval = estimate(options.confidence)
    if options.replications is None and math.isclose(interval.low, interval.high, rel_tol=CLOSE):
        confirmed = estimate(1 - (1 - options.confidence) / MAX_LOOKS)
        return replace(confirmed, confidence=options.confidence)
    return interval


# --- independent times ----------------------------------------------------------------------------


def ranks(n: int, level: float, confidence: float) -> tuple[int, int, int]:
    """Return the 1-based ranks of the sample quantile and of its two confidence limits.

    Ranks 0 and n + 1 mean that the interval is unbounded on that side. Each side misses the
    quantile with probability at most (1 - confidence) / 2.
    """
    below = binomial_cdf(n, level)  # P(B <= k)
    tail = (1 - confidence) / 2
    low = int(np.searchsorted(below, tail, side="right"))
    high = int(np.searchsorted(below, 1 - tail, side="left")) + 1
    return min(n, max(1, math.ceil(n * level * (1 - SLACK)))), low, high


def order_statistic_interval(
    times: Floats, level: float, confidence: float, function: Callable[[float], float]
) -> QuantileInterval:
    """Estimate a function of a quantile from independent times in [0, inf]."""
    n = len(times)
    ordered = np.sort(times)
    middle, low, high = ranks(n, level, confidence)
    inside = np.unique(ordered[max(low, 1) - 1 : min(high, n)]).tolist()
    outside = []
    if low < 1:
        outside.append(0.0)
    if high > n:
        outside.append(math.inf)
    relative_error = math.inf
    # Between two adjacent atoms, the interval may never shrink; see `QuantileInterval.share`.
    if len(inside) <= 2 and not outside:
        relative_error = (
            student(confidence, math.inf)
            * math.sqrt(level * (1 - level) / n)
            / min(level, 1 - level)
        )
    ends = [function(x) for x in (*outside, *inside)]
    return spanning_interval(
        function(float(ordered[middle - 1])),
        ends,
        confidence=confidence,
        samples=n,
        share=relative_error,
    )


# --- long-run distributions -----------------------------------------------------------------------


def is_integer_valued(node: Node) -> bool:
    """Return whether a marking expression provably takes only integer values."""
    match fold(node):
        case Number(value=v):
            return float(v).is_integer()
        case Tokens():
            return True
        case Unary(operand=x):
            return is_integer_valued(x)
        case Binary(op=op, left=a, right=b):
            return (
                op in COMPARISONS
                or op in LOGICAL
                or (op in INTEGER_OPS and is_integer_valued(a) and is_integer_valued(b))
            )
        case Conditional(then=a, otherwise=b):
            return is_integer_valued(a) and is_integer_valued(b)
        case Call(function=f, arguments=args):
            return f in (Function.FLOOR, Function.CEIL) or (
                f in (Function.ABS, Function.MIN, Function.MAX)
                and all(map(is_integer_valued, args))
            )
    return False


@immutable()
class Support:
    """The values of an expression: all of them if ``complete``, else those observed.

    If ``is_integer`` is set, any other integer is considered possible too, and otherwise any number.
    Those numbers are resolved to the relative ``resolution``.
    """

    values: tuple[float, ...]
    is_integer: bool
    complete: bool
    resolution: float = 1e-3

    def inside(self, low: float, high: float) -> list[float]:
        """Choose cuts in an open interval: evenly spaced, and geometric towards an infinite end."""
        observed = [x for x in self.values if low < x < high]
        if self.complete:
            return _thin(observed)
        if self.is_integer:
            return _choose_integer_cuts(observed, low, high)
        return self._choose_real_cuts(_thin(observed), low, high)

    def _choose_real_cuts(self, observed: list[float], low: float, high: float) -> list[float]:
        """Cut at and just below each observed value, which reveals others between them."""
        finite = [x for x in (low, *observed, high) if math.isfinite(x)]
        first = finite[0]
        last = finite[-1]
        size = max(abs(first), abs(last))
        cuts = [*observed, *(_just_below(x) for x in (*observed, high) if x in self.values)]
        if not cuts and last - first > self.resolution * size:
            cuts = np.linspace(first, last, MAX_CUTS)[1:-1].tolist()
        scale = max(last - first, size / 4) or 1.0
        steps = [scale * 4**k for k in range(OUTER_CUTS)]
        if math.isinf(low):
            cuts += [first - step for step in steps]
        if math.isinf(high):
            cuts += [last + step for step in steps]
        return sorted(x for x in cuts if low < x < high)

    def lowest_above(self, x: float) -> float:
        """Return a lower bound on all possible values above ``x``."""
        following = self.after(x)
        return following if self.complete or self.is_integer or x >= _just_below(following) else x

    def after(self, x: float) -> float:
        """Return the next known value above ``x``, or ``x`` if there is none."""
        if self.is_integer and not self.complete and math.isfinite(x):
            return x + 1
        return next((v for v in self.values if v > x), x)


def _choose_integer_cuts(observed: list[float], low: float, high: float) -> list[float]:
    first = low + 1 if math.isfinite(low) else min(observed, default=high)
    last = high - 1 if math.isfinite(high) else max(observed, default=low)
    cuts: list[float] = []
    if first <= last:
        cuts = np.unique(np.round(np.linspace(first, last, MAX_CUTS))).tolist()
    # If only one value was observed, its size is the only hint at the scale.
    scale = max(1.0, last - first, abs(last) / 4)
    steps = [math.ceil(scale * 2**k) for k in range(OUTER_CUTS)]
    if math.isinf(low):
        cuts = [first - step for step in reversed(steps)] + cuts
    if math.isinf(high):
        cuts += [last + step for step in steps]
    return cuts


def _just_below(x: float) -> float:
    """Return a cut that excludes `x`, although comparisons with it have the tolerance CLOSE."""
    return x - (3 * CLOSE * abs(x) or 1e-300)


def _thin(values: Sequence[float]) -> list[float]:
    """Return at most MAX_CUTS values with evenly spaced ranks, including the first and last."""
    if len(values) <= MAX_CUTS:
        return list(values)
    return [
        values[i] for i in sorted({round(k) for k in np.linspace(0, len(values) - 1, MAX_CUTS)})
    ]


@immutable(kw_only=True)
class LevelCrossing:
    """Where a confidence band crosses a level.

    ``at`` is the first cut whose estimate reaches the level, ``below`` the last that is
    significantly below it, and ``reached`` the first that significantly reaches it. Missing cuts
    are infinite.
    """

    at: float
    below: float
    reached: float


def crossing(cuts: Sequence[float], shares: Sequence[Interval], level: float) -> LevelCrossing:
    """Locate a level, given the distribution function ``shares`` at increasing ``cuts``."""
    pairs = list(zip(cuts, shares, strict=True))
    threshold = level - SLACK
    at = next((x for x, s in pairs if s.value >= threshold), math.inf)
    reached = next((x for x, s in pairs if s.value - s.half_width >= threshold), math.inf)
    return LevelCrossing(
        at=at,
        below=max(
            (x for x, s in pairs if s.value + s.half_width < threshold and x < at),
            default=-math.inf,
        ),
        reached=reached,
    )
