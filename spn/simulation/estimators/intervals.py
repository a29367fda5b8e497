"""Confidence intervals from batches or replications.

A sample is an array whose rows hold a weight and the totals of the rewards. The weight is the
duration of a batch, or 1 for a replication. A reward is estimated by its column sum over the
total weight, and a measure is a function of these ratios. Standard errors come from the jackknife.

References
----------
R. G. Miller, "The jackknife: a review", Biometrika 61, 1974.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import replace

import numpy as np

from spn.core.arrays import Floats
from spn.core.expr.nodes import ONE, Atom, Binary, BinaryOp, Node, walk
from spn.core.immutable import immutable
from spn.core.measure import (
    Ratio,
    Reward,
    Throughput,
    Utilisation,
    evaluate_measure,
    quotient,
    ratio,
)
from spn.core.net.model import Net

ROUNDING = 1e-12  # rounding error relative to the magnitude of the terms
# A value near zero is judged against this fraction of the magnitude of its terms.
NEARBY = 0.1
MSER = 5  # rows per mean in MSER
MAX_CORRELATED = 0.9  # the correction is unreliable beyond this
UNLIKE = 4.0  # standard errors between a warm-up and the rest
Function = Callable[[Floats], float]  # of the averages of the rewards


@immutable(kw_only=True)
class VarianceComponent:
    """The contribution of one independent source to the variance of an estimate.

    ``freedom`` is its degrees of freedom, ``correlation`` the lag-1 autocorrelation of its rows,
    and ``third`` its third central moment.
    """

    variance: float
    freedom: float
    correlation: float = 0.0
    third: float = 0.0


@immutable(kw_only=True)
class Interval:
    """A Student-t confidence interval from ``samples`` rows.

    For a sum or difference, ``magnitude`` is the size of its terms; otherwise it is 0.
    """

    value: float
    half_width: float
    confidence: float
    samples: int
    magnitude: float = 0.0
    parts: tuple[VarianceComponent, ...] = ()

    @property
    def correlation(self) -> float:
        """The largest lag-1 autocorrelation of any source."""
        return max((p.correlation for p in self.parts if p.variance > 0), default=0.0)

    @property
    def skewness(self) -> float:
        """The skewness of the estimate, which is 1 / sqrt(n) for a count of n rare events."""
        cubed_error = math.fsum(p.variance for p in self.parts) ** 1.5
        # An episode that spans several rows must count as one.
        third = math.fsum(p.third / _effective_fraction(p.correlation) ** 2 for p in self.parts)
        return third / cubed_error if cubed_error > 0 else 0.0

    @property
    def near_zero(self) -> bool:
        """Whether this is a sum or difference that cannot be distinguished from 0.

        Twice the half-width allows for the repeated tests of a sequential procedure.
        """
        return (
            self.magnitude > 0
            and 0 < self.half_width < math.inf
            and abs(self.value) <= 2 * self.half_width
        )

    def relative(self) -> float:
        """Return the half-width relative to the value or, near zero, to a fraction of the terms."""
        if self.half_width == 0:
            return 0.0
        size = max(abs(self.value), NEARBY * self.magnitude) if self.near_zero else abs(self.value)
        return self.half_width / size if size > 0 and math.isfinite(self.half_width) else math.inf

    def with_width(self, half_width: float) -> Interval:
        """Return a copy with another half-width and no variance components."""
        return replace(self, half_width=half_width, parts=())


def unobserved_rate_bound(confidence: float, exposure: float, streams: int) -> float:
    """Return an upper confidence bound on the rate of an event not seen in ``exposure`` seconds.

    For a Poisson event this is the rule of three (Hanley and Lippman-Hand, JAMA 249, 1983). A
    periodic event can be missed once in each of the ``streams`` runs.
    """
    return max(-math.log1p(-confidence), float(streams)) / exposure if exposure > 0 else math.inf


def unobserved_probability_bound(confidence: float, replications: int) -> float:
    """Return an upper confidence bound on the probability of an event that no replication showed.

    This is the exact bound of Clopper and Pearson (Biometrika 26, 1934).
    """
    return float(-math.expm1(math.log1p(-confidence) / replications))


def averages(rows: Floats) -> Floats:
    """Return the column sums of the rewards divided by the total weight."""
    return np.asarray(rows[:, 1:].sum(axis=0) / rows[:, 0].sum())


def measure_function(body: Node, net: Net, rewards: Sequence[Reward]) -> Function:
    """Return a measure as a function of the averages of the rewards; nan if undefined."""

    column = {p: k for k, p in enumerate(rewards)}

    def indexed(r: Ratio) -> tuple[float, list[int], list[int] | None]:
        return (
            r.factor,
            [column[p] for p in r.numerators],
            None if r.denominators is None else [column[p] for p in r.denominators],
        )

    # Keyed by id, because hashing a node is slow.
    ratios = {id(a): indexed(ratio(a, net)) for a in walk(body) if isinstance(a, Atom)}

    def merge_sums(node: Node) -> Node:
        """Make one leaf of a sum of throughputs or utilisations, which may have many terms."""
        if not isinstance(node, Binary):
            return node
        left = merge_sums(node.left)
        right = merge_sums(node.right)
        if node.op is BinaryOp.MUL and left == ONE:
            return right
        if (
            node.op is BinaryOp.ADD
            and isinstance(left, Throughput | Utilisation)
            and isinstance(right, Throughput | Utilisation)
            and ratios[id(left)][0] == ratios[id(right)][0]
        ):
            total = replace(left)
            ratios[id(total)] = (
                ratios[id(left)][0],
                ratios[id(left)][1] + ratios[id(right)][1],
                None,
            )
            return total
        return replace(node, left=left, right=right)

    merged = merge_sums(body)

    def function(means: Floats) -> float:
        values = means.tolist()

        def leaf(atom: Node) -> float:
            factor, numerators, denominators = ratios[id(atom)]
            return quotient(
                factor,
                [values[k] for k in numerators],
                None if denominators is None else [values[k] for k in denominators],
            )

        return evaluate_measure(merged, leaf)

    return function


def interval(
    rows: Floats,
    function: Function,
    confidence: float,
    *,
    streams: int = 1,
    magnitude: float = 0.0,
    later: Floats | None = None,
) -> Interval:
    """Compute the jackknife interval of a function of the averages.

    ``rows`` concatenates ``streams`` independent runs of equal length. See :func:`jackknife` for
    ``later``.
    """
    centre = function(averages(rows))
    part = jackknife(rows, function, centre, streams=streams, later=later)
    return combine_variances(centre, (part,), confidence, samples=len(rows), magnitude=magnitude)


def jackknife(
    rows: Floats,
    function: Function,
    centre: float,
    *,
    streams: int = 1,
    later: Floats | None = None,
) -> VarianceComponent:
    """Estimate the variance of ``function``, whose value for the whole sample is ``centre``.

    ``later`` holds the totals for slightly later starting points. A slow periodic event can occur
    equally often in all rows and show no variance, although the estimate depends on where the runs
    start. The largest such shift therefore counts as at most two standard errors.
    """
    n = len(rows)
    if n < 2:
        return VarianceComponent(variance=math.inf, freedom=1)
    others = rows.sum(axis=0) - rows
    leave_one_out = np.array([function(means) for means in others[:, 1:] / others[:, :1]])
    if not np.isfinite(leave_one_out).all() or not math.isfinite(centre):
        return VarianceComponent(variance=math.nan, freedom=n - 1)
    pseudo = n * centre - (n - 1) * leave_one_out
    variance = float(np.var(pseudo, ddof=1)) / n
    if later is not None:
        shift = max((abs(function(row[1:] / row[0]) - centre) for row in later), default=0.0)
        variance = max(variance, (shift / 2) ** 2) if math.isfinite(shift) else variance
    correlation = _autocorrelation(pseudo.reshape(streams, -1))
    # Batches of a long run are known to be correlated; other rows only count as such beyond the
    # standard error.
    effective = _effective_fraction(
        correlation if later is not None else correlation - 1 / math.sqrt(n)
    )
    return VarianceComponent(
        variance=variance / effective,
        freedom=max(1.0, effective * n - 1),
        correlation=correlation,
        third=_third_moment(pseudo, variance),
    )


def _effective_fraction(correlation: float) -> float:
    """Return the effective sample size per row of a first-order autoregression (Law and Kelton,
    section 4.4).
    """
    r = min(MAX_CORRELATED, max(0.0, correlation))
    return (1 - r) / (1 + r)


def _third_moment(pseudo: Floats, variance: float) -> float:
    """Estimate the third central moment of the mean, shrunk by its standard error."""
    n = len(pseudo)
    if n < 3 or not 0 < variance < math.inf:
        return 0.0
    third = float(((pseudo - pseudo.mean()) ** 3).sum()) / (n * (n - 1) * (n - 2))
    return math.copysign(max(0.0, abs(third) - math.sqrt(6) / n * variance**1.5), third)


def combine_variances(
    centre: float,
    parts: Sequence[VarianceComponent],
    confidence: float,
    *,
    samples: int,
    magnitude: float = 0.0,
) -> Interval:
    """Combine independent variance components into an interval around ``centre``.

    The degrees of freedom follow Satterthwaite (Biometrics Bulletin 2, 1946). A value within the
    rounding error of terms that cancel is set to zero.
    """
    if not math.isfinite(centre):
        magnitude = 0.0
    elif abs(centre) <= ROUNDING * magnitude:
        centre = 0.0
    variance = math.fsum(p.variance for p in parts)
    spread = math.sqrt(variance)
    if not math.isfinite(spread):
        half = math.inf if math.isfinite(centre) else math.nan
    elif spread < 1e-13 * abs(centre) or spread <= ROUNDING * magnitude:
        # Terms that almost cancel, as in a variance of a large count, can hide a real difference.
        is_hidden = spread > 0 and ROUNDING * magnitude > 1e-9 * abs(centre)
        half = ROUNDING * magnitude if is_hidden else 0.0
    else:
        freedom = 1 / math.fsum((p.variance / variance) ** 2 / p.freedom for p in parts)
        half = (
            longer_side(student(confidence, freedom), math.fsum(p.third for p in parts) / spread**3)
            * spread
        )
    return Interval(
        value=centre,
        half_width=half,
        confidence=confidence,
        samples=samples,
        magnitude=magnitude,
        parts=tuple(parts),
    )


def student(confidence: float, freedom: float) -> float:
    """Return the two-sided Student-t quantile."""
    from scipy.special import stdtrit

    return float(stdtrit(freedom, 0.5 + confidence / 2))


def longer_side(quantile: float, skewness: float) -> float:
    """Widen a quantile to cover the longer side of a skewed interval.

    With right-skewed data, a low estimate comes with a low variance estimate, so symmetric
    intervals undercover. The correction is the first Edgeworth term of the t statistic (Hall, The
    Bootstrap and Edgeworth Expansion, 1992, section 2.6).
    """
    return (
        quantile + abs(skewness) * (2 * quantile**2 + 1) / 6
        if math.isfinite(skewness)
        else quantile
    )


def _autocorrelation(series: Floats) -> float:
    """Return the lag-1 autocorrelation pooled over the rows of ``series``; 0 for a constant."""
    centred = series - series.mean()
    square = float((centred**2).sum())
    return float((centred[:, 1:] * centred[:, :-1]).sum()) / square if square > 0 else 0.0


def regroup(rows: Floats, count: int) -> Floats:
    """Sum consecutive rows into ``count`` equal groups, dropping the remainder at the start."""
    size = len(rows) // count
    usable = rows[len(rows) - size * count :]
    return np.asarray(usable.reshape(count, size, rows.shape[1]).sum(axis=1))


def warm_up(rates: Floats) -> int:
    """Return the number of initial rows of ``rates`` (batches, quantities) to discard, by MSER-5.

    For each quantity, take the earliest truncation in the first half whose squared standard error
    is within 5 % of the minimum, provided that the discarded part differs significantly from the
    rest. The result is the largest of these.

    References
    ----------
    White, Cobb and Spratt, "A comparison of five steady-state truncation heuristics", Winter
    Simulation Conference, 2000.
    """
    groups = len(rates) // MSER
    if groups < 4 or rates.shape[1] == 0:
        return 0
    return MSER * _mser_truncation(rates[: groups * MSER].reshape(groups, MSER, -1).mean(axis=1))


def _mser_truncation(rates: Floats) -> int:
    n = len(rates)
    cuts = np.arange(n // 2 + 1)
    left = (n - cuts)[:, None]
    sums = np.cumsum(rates[::-1], axis=0)[::-1][: n // 2 + 1]
    squares = np.cumsum((rates**2)[::-1], axis=0)[::-1][: n // 2 + 1]
    error = np.maximum(squares - sums**2 / left, 0.0) / left**2
    least = error.min(axis=0)
    tiny = 1e-24 * (rates**2).mean(axis=0) / n
    first = (error <= 1.05 * least + tiny).argmax(axis=0)
    return max(
        (
            int(cut)
            for cut, series in zip(first, rates.T, strict=True)
            if cut and _differs(series, int(cut))
        ),
        default=0,
    )


def halves(runs: Sequence[Floats]) -> float:
    """Return the largest difference between the two halves of the runs, in standard errors."""
    middle = len(runs[0]) // 2
    if middle < 2 or runs[0].shape[1] == 1:
        return 0.0  # too little to compare, or nothing is measured
    rates = np.array([run[:, 1:] / run[:, :1] for run in runs])
    early, late = (
        part.reshape(-1, rates.shape[2]) for part in (rates[:, :middle], rates[:, -middle:])
    )
    error = np.sqrt((early.var(axis=0, ddof=1) + late.var(axis=0, ddof=1)) / len(early))
    difference = np.abs(early.mean(axis=0) - late.mean(axis=0))
    varying = error > 1e-10 * np.abs(late.mean(axis=0))
    return float(np.max(difference[varying] / error[varying], initial=0.0))


def _differs(series: Floats, cut: int) -> bool:
    """Return whether the first ``cut`` values have a significantly different mean from the rest."""
    early = series[:cut]
    rest = series[cut:]
    error = float(rest.std(ddof=1)) * math.sqrt(1 / len(early) + 1 / len(rest))
    return abs(float(early.mean() - rest.mean())) > UNLIKE * error


def disagreement(streams: Sequence[Floats]) -> float:
    """Return the p-value of a one-way ANOVA between runs, Bonferroni-corrected over rewards."""
    from scipy.special import fdtrc

    k = len(streams)
    n = len(streams[0])
    if k < 2 or n < 2:
        return 1.0
    rates = np.array([s[:, 1:] / s[:, :1] for s in streams])
    means = rates.mean(axis=1)
    between = n * means.var(axis=0, ddof=1)
    within = rates.var(axis=1, ddof=1).mean(axis=0)
    scale = (rates**2).mean(axis=(0, 1))
    varying = between > 1e-20 * scale
    if not varying.any():
        return 1.0
    with np.errstate(divide="ignore"):
        ratio = between[varying] / within[varying]
    return float(min(1.0, varying.sum() * np.min(fdtrc(k - 1, k * (n - 1), ratio))))
