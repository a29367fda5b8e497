"""Links from pairs of bytes and seconds: capacity and latency by a regression that outliers do not
move.
"""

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
ALIKE = 1.1  # sizes within this factor of each other are one size
GROUP = 8  # messages of a size from which their spread is told
OUTLYING = 5.0  # robust deviations
LEVEL, NORMAL = 0.95, 1.959964  # of the intervals, and the normal quantile of it

Interval = tuple[float, float]


@dataclass(frozen=True, slots=True, kw_only=True)
class LinkFit:
    """``capacity`` in bytes/s and ``latency`` in seconds (None where the sizes are too alike to
    tell it), with their intervals at :data:`LEVEL` (None where nothing tells them: of a value that
    was given, of fewer than six pairs of one size). ``n`` pairs; ``outliers``: pairs more than five
    robust deviations off. ``sizes``: the least and the largest message. ``given`` names the one of
    the two that was known beforehand, "" for neither. ``note`` says what the pairs cannot tell.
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
    """seconds = latency + bytes / capacity, by iteratively reweighted least squares with Huber's
    weights of the relative residuals.

    Intervals are those of the M-estimator's asymptotic covariance. With a known ``capacity``
    (bytes/s) the latency is the median of what is left of the times, with a known ``latency``
    (seconds) the capacity is the median rate of what is left; their intervals are those of the
    order statistics. Sizes within a tenth of each other cannot tell latency from capacity, where
    neither is known: latency is then refused (None), and the capacity is the median of bytes over
    seconds, which is the least that it can be. A latency that comes out negative is taken as 0.
    Source: Huber and Ronchetti, Robust Statistics (2009), chapter 7 (the covariance: section 7.6).

    DataError E0810 without pairs; E0813 for values that are not positive, times that do not grow
    with sizes, and known values that the times contradict (shorter than the latency), or both
    known.
    """
    x, y = _pairs(sizes, seconds)
    if capacity is not None and latency is not None:
        raise make_error(
            DataError,
            "E0813",
            "capacity and latency are both given, so that nothing is to be fitted",
            help="give one of them",
        )
    if capacity is not None:
        return _with_capacity(x, y, capacity)
    if latency is not None:
        return _with_latency(x, y, latency)
    if len(x) < 3 or x.max() < ALIKE * x.min():
        return _of_one_size(x, y)
    return _line_fit(x, y)


def _pairs(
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


def _with_capacity(x: Floats, y: Floats, capacity: float) -> LinkFit:
    if not (math.isfinite(capacity) and capacity > 0):
        raise make_error(
            DataError, "E0813", f"the capacity of a link is positive, not {capacity:g}"
        )
    left = y - x / capacity
    found = float(np.median(left))
    note = ""
    if found < 0:
        note = (
            f"the transfers are faster than {capacity:.6g} bytes/s, so that the latency is taken "
            "as 0: is the capacity right?"
        )
    return LinkFit(
        capacity=capacity,
        latency=max(0.0, found),
        n=len(x),
        outliers=_outliers(y / (max(0.0, found) + x / capacity) - 1),
        sizes=_range(x),
        latency_interval=_of_median(left) if found >= 0 else None,
        given="capacity",
        note=note,
    )


def _with_latency(x: Floats, y: Floats, latency: float) -> LinkFit:
    if not (math.isfinite(latency) and latency >= 0):
        raise make_error(
            DataError, "E0813", f"the latency of a link is not negative, as {latency:g} is"
        )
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
        capacity_interval=_of_median(rate),
        given="latency",
    )


def _of_one_size(x: Floats, y: Floats) -> LinkFit:
    rate = x / y
    capacity = float(np.median(rate))
    return LinkFit(
        capacity=capacity,
        latency=None,
        n=len(x),
        outliers=_outliers(y * capacity / x - 1),
        sizes=_range(x),
        capacity_interval=_of_median(rate),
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
            "the times do not grow with the bytes, so that no capacity can be told",
        )
    far_of_latency, far = (NORMAL * math.sqrt(v) for v in np.diag(covariance).tolist())
    return LinkFit(
        capacity=1 / slope,
        latency=latency,
        n=len(x),
        outliers=_outliers((y / (latency + slope * x) - 1) / _spreads(x, y)),
        sizes=_range(x),
        capacity_interval=(1 / (slope + far), 1 / (slope - far) if slope > far else math.inf),
        latency_interval=(max(0.0, latency - far_of_latency), latency + far_of_latency),
    )


def _line(x: Floats, y: Floats) -> tuple[tuple[float, float], Floats]:
    """Intercept and slope, and their covariance. Residuals are relative to the times that the line
    gives (at first to those observed, which alone would favour the short ones), and to the spread
    of the times of the messages of that size: a few bytes take between one and two latencies, ten
    megabytes nearly always the same.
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
        found = np.linalg.lstsq(columns * weight[:, None], weight * target, rcond=None)[0]
        residual = target - columns @ found
        scale = max(1.4826 * float(np.median(np.abs(residual))), 1e-12)
        weight = np.sqrt(np.minimum(1.0, TUNING * scale / np.maximum(np.abs(residual), 1e-300)))
    latency, slope = (found * unit).tolist()
    return (latency, slope), _covariance(columns, residual, scale) * np.outer(unit, unit)


def _spreads(x: Floats, y: Floats) -> Floats:
    """For every pair the robust relative spread of the times of messages of about its size, where
    there are :data:`GROUP` of them for every size; else 1: one spread for all.
    """
    order = np.argsort(x)
    group = np.zeros(len(x), dtype=np.int64)
    group[order] = np.cumsum(np.append(False, x[order][1:] > ALIKE * x[order][:-1]))
    if np.bincount(group).min() < GROUP:
        return np.ones_like(x)
    spread = np.empty_like(x)
    for g in range(group.max() + 1):
        own = y[group == g] * (x[group == g].mean() / x[group == g])
        centre = float(np.median(own))
        spread[group == g] = max(1.4826 * float(np.median(np.abs(own - centre))) / centre, 1e-6)
    return spread


def _covariance(columns: Floats, residual: Floats, scale: float) -> Floats:
    """Of Huber's M-estimator (Huber and Ronchetti 2009, equations 7.81 to 7.83, with their
    correction for small samples).
    """
    n, p = columns.shape
    inside = np.abs(residual) <= TUNING * scale
    share = float(inside.mean())
    psi = np.clip(residual, -TUNING * scale, TUNING * scale)
    correction = 1 + p / n * (1 - share) / share
    factor = correction**2 * float((psi**2).sum()) / (n - p) / share**2
    return np.asarray(factor * np.linalg.pinv(columns.T @ columns))


def _of_median(values: Floats) -> Interval | None:
    """The interval between two order statistics that covers the median with a probability of at
    least :data:`LEVEL` whatever the distribution; None where there are too few (David and Nagaraja,
    Order Statistics, 2003, section 7.1).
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
    return int((centred > OUTLYING * max(1.4826 * float(np.median(centred)), 1e-9)).sum())
