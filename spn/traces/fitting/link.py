"""Robust estimation of link capacity and latency from transfer sizes and times."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from spn.core.distributions.base import Floats
from spn.core.errors import DataError, make_error

ROUNDS = 50
REFITS = 3
TUNING = 1.345  # of Huber's weights: 95 % efficient for normal residuals
SIZE_RATIO = 1.1  # sizes within this factor of each other are one size
MIN_GROUP_SIZE = 8  # messages of one size needed to estimate their spread
OUTLIER_THRESHOLD = 5.0  # robust deviations
LEVEL, NORMAL = 0.95, 1.959964  # confidence level and its normal quantile

Interval = tuple[float, float]


@dataclass(frozen=True, slots=True, kw_only=True)
class LinkFit:
    """Estimated link parameters.

    Attributes
    ----------
    capacity : float
        Bytes per second.
    latency : float or None
        Seconds; None if the sizes are too similar to identify it.
    n, outliers : int
        Number of transfers, and number more than five robust standard deviations from the fit.
    sizes : tuple of float
        Smallest and largest message in bytes.
    capacity_interval, latency_interval : tuple of float or None
        Confidence intervals at :data:`LEVEL`; None for a fixed value or a median of under six
        values.
    given : str
        Name of the fixed parameter, or "".
    note : str
        Limitations of the estimate.
    """

    capacity: float
    latency: float | None
    n: int
    outliers: int
    sizes: tuple[float, float] = (math.nan, math.nan)
    capacity_interval: Interval | None = None
    latency_interval: Interval | None = None
    given: str = ""
    note: str = ""


def fit_link(
    sizes: Sequence[float] | Floats,
    seconds: Sequence[float] | Floats,
    *,
    capacity: float | None = None,
    latency: float | None = None,
) -> LinkFit:
    """Fit ``seconds = latency + sizes / capacity`` by Huber regression.

    Parameters
    ----------
    sizes, seconds : array_like, shape (n,)
        Bytes and duration of each transfer.
    capacity, latency : float, optional
        Fix at most one parameter, in bytes per second or seconds. The other is then estimated by a
        median, with an interval from order statistics.

    Returns
    -------
    LinkFit
        A negative latency is clipped to 0. If neither parameter is fixed and all sizes are within
        10 %, the latency is None and the capacity is the median rate, which is a lower bound.

    Raises
    ------
    DataError
        If there are no pairs (E0810); or if a value is not positive, time does not increase with
        size, the fixed latency exceeds the times, or both parameters are fixed (E0813).

    Notes
    -----
    Relative residuals are fitted by iteratively reweighted least squares. Intervals use the
    asymptotic covariance (Huber and Ronchetti, Robust Statistics (2009), chapter 7, section 7.6).
    """
    x, y = _validate_pairs(sizes, seconds)
    if capacity is not None and latency is not None:
        raise make_error(
            DataError,
            "E0813",
            "capacity and latency are both given, so that nothing is to be fitted",
            help="give one of them",
        )
    if capacity is not None:
        return _fit_latency(x, y, capacity)
    if latency is not None:
        return _fit_capacity(x, y, latency)
    if len(x) < 3 or x.max() < SIZE_RATIO * x.min():
        return _fit_single_size(x, y)
    return _line_fit(x, y)


def _validate_pairs(
    sizes: Sequence[float] | Floats, seconds: Sequence[float] | Floats
) -> tuple[Floats, Floats]:
    x, y = np.asarray(sizes, dtype=float), np.asarray(seconds, dtype=float)
    if len(x) != len(y) or not len(x):
        raise make_error(
            DataError,
            "E0810",
            f"a link needs pairs of bytes and seconds, not {len(x)} and {len(y)} values",
        )
    if not (np.all(np.isfinite(x) & (x > 0)) and np.all(np.isfinite(y) & (y > 0))):
        raise make_error(DataError, "E0813", "bytes and seconds of a link must be positive")
    return x, y


def _fit_latency(x: Floats, y: Floats, capacity: float) -> LinkFit:
    if not (math.isfinite(capacity) and capacity > 0):
        raise make_error(DataError, "E0813", f"link capacity must be positive, got {capacity:g}")
    overhead = y - x / capacity
    latency = float(np.median(overhead))
    note = ""
    if latency < 0:
        note = (
            f"the transfers are faster than {capacity:.6g} bytes/s, so that the latency is taken "
            "as 0: is the capacity right?"
        )
    return LinkFit(
        capacity=capacity,
        latency=max(0.0, latency),
        n=len(x),
        outliers=_outliers(y / (max(0.0, latency) + x / capacity) - 1),
        sizes=_range(x),
        latency_interval=_median_interval(overhead) if latency >= 0 else None,
        given="capacity",
        note=note,
    )


def _fit_capacity(x: Floats, y: Floats, latency: float) -> LinkFit:
    if not (math.isfinite(latency) and latency >= 0):
        raise make_error(DataError, "E0813", f"link latency must be non-negative, got {latency:g}")
    if np.median(y) <= latency:
        raise make_error(
            DataError,
            "E0813",
            f"half of the transfers take no longer than the latency of {latency:g} s that is given",
        )
    rate = x / np.maximum(y - latency, 1e-12)
    capacity = float(np.median(rate))
    return LinkFit(
        capacity=capacity,
        latency=latency,
        n=len(x),
        outliers=_outliers(y / (latency + x / capacity) - 1),
        sizes=_range(x),
        capacity_interval=_median_interval(rate),
        given="latency",
    )


def _fit_single_size(x: Floats, y: Floats) -> LinkFit:
    rate = x / y
    capacity = float(np.median(rate))
    return LinkFit(
        capacity=capacity,
        latency=None,
        n=len(x),
        outliers=_outliers(y * capacity / x - 1),
        sizes=_range(x),
        capacity_interval=_median_interval(rate),
        note="messages of one size cannot tell a start-up time from the capacity; the capacity "
        "is at least this",
    )


def _line_fit(x: Floats, y: Floats) -> LinkFit:
    (latency, slope), covariance = _line(x, y)
    if latency < 0:
        latency, slope = 0.0, float(np.median(y / x))
    if slope <= 0:
        raise make_error(
            DataError,
            "E0813",
            "the times do not grow with the bytes, so the capacity cannot be estimated",
        )
    latency_margin, slope_margin = (NORMAL * math.sqrt(v) for v in np.diag(covariance).tolist())
    return LinkFit(
        capacity=1 / slope,
        latency=latency,
        n=len(x),
        outliers=_outliers((y / (latency + slope * x) - 1) / _spreads(x, y)),
        sizes=_range(x),
        capacity_interval=(
            1 / (slope + slope_margin),
            1 / (slope - slope_margin) if slope > slope_margin else math.inf,
        ),
        latency_interval=(max(0.0, latency - latency_margin), latency + latency_margin),
    )


def _line(x: Floats, y: Floats) -> tuple[tuple[float, float], Floats]:
    """Estimate the intercept, the slope and their covariance.

    Residuals are scaled by the fitted times, since the observed times (used in the first pass)
    favour short transfers. They are also scaled by the spread for each size, since small messages
    vary more.
    """
    spread, times = _spreads(x, y), y
    for _ in range(REFITS):
        (latency, slope), covariance = _huber(x, y, times * spread)
        times = np.maximum(latency, 0.0) + slope * x
        if not np.all(times > 0):
            break
    return (latency, slope), covariance


def _huber(x: Floats, y: Floats, scales: Floats) -> tuple[tuple[float, float], Floats]:
    unit = np.array([1.0, 1 / x.max()])
    columns, target = np.stack([np.ones_like(x), x], axis=1) * unit / scales[:, None], y / scales
    weight = np.ones_like(x)
    for _ in range(ROUNDS):
        coefficients = np.linalg.lstsq(columns * weight[:, None], weight * target, rcond=None)[0]
        residual = target - columns @ coefficients
        scale = max(1.4826 * float(np.median(np.abs(residual))), 1e-12)
        weight = np.sqrt(np.minimum(1.0, TUNING * scale / np.maximum(np.abs(residual), 1e-300)))
    latency, slope = (coefficients * unit).tolist()
    return (latency, slope), _covariance(columns, residual, scale) * np.outer(unit, unit)


def _spreads(x: Floats, y: Floats) -> Floats:
    """Return the robust relative spread of each transfer's size group.

    All spreads are 1 if any group has fewer than :data:`MIN_GROUP_SIZE` members.
    """
    order = np.argsort(x)
    group = np.zeros(len(x), dtype=np.int64)
    group[order] = np.cumsum(np.append(False, x[order][1:] > SIZE_RATIO * x[order][:-1]))
    if np.bincount(group).min() < MIN_GROUP_SIZE:
        return np.ones_like(x)
    spread = np.empty_like(x)
    for g in range(group.max() + 1):
        scaled_times = y[group == g] * (x[group == g].mean() / x[group == g])
        centre = float(np.median(scaled_times))
        spread[group == g] = max(
            1.4826 * float(np.median(np.abs(scaled_times - centre))) / centre, 1e-6
        )
    return spread


def _covariance(columns: Floats, residual: Floats, scale: float) -> Floats:
    """Return the M-estimator's covariance with the small-sample correction.

    See Huber and Ronchetti (2009), equations 7.81 to 7.83.
    """
    n, p = columns.shape
    inside = np.abs(residual) <= TUNING * scale
    share = float(inside.mean())
    psi = np.clip(residual, -TUNING * scale, TUNING * scale)
    correction = 1 + p / n * (1 - share) / share
    factor = correction**2 * float((psi**2).sum()) / (n - p) / share**2
    return np.asarray(factor * np.linalg.pinv(columns.T @ columns))


def _median_interval(values: Floats) -> Interval | None:
    """Return a distribution-free interval for the median, or None for too few values.

    Coverage is at least :data:`LEVEL` (David and Nagaraja, Order Statistics, 2003, section 7.1).
    """
    ordered, n = np.sort(values), len(values)
    below, k = 0.5**n, 0  # P(Binomial(n, 1/2) <= k - 1) for the next k
    if n > 1000:
        k = math.floor(n / 2 - NORMAL * math.sqrt(n) / 2)
    else:
        while below <= (1 - LEVEL) / 2:
            k += 1
            below += math.comb(n, k) * 0.5**n
    return None if k == 0 else (float(ordered[k - 1]), float(ordered[n - k]))


def _range(x: Floats) -> tuple[float, float]:
    return float(x.min()), float(x.max())


def _outliers(relative: Floats) -> int:
    centred = np.abs(relative - np.median(relative))
    return int((centred > OUTLIER_THRESHOLD * max(1.4826 * float(np.median(centred)), 1e-9)).sum())
