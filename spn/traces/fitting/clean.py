"""Durations as they come: what of them can be fitted, and what to know before trusting a fit.
Nothing is left out silently.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from spn.core.distributions.base import Floats
from spn.core.errors import DataError, make_error
from spn.traces.fitting.arrays import Flags, Ints
from spn.traces.fitting.independence import Independence

FEW = 30
EQUAL = 1e-9  # relative range within which durations count as one constant
OUTLYING = 8.0  # robust deviations of the logarithm, upwards
RARE = 0.05  # share up to which such durations are outliers and not a second mode
NAMED = 5  # of the outliers
SMALLEST, LARGEST = 1e-100, 1e100  # seconds: beyond them moments leave the range of numbers
ZEROS = ("mass", "drop", "refuse")


@dataclass(frozen=True, slots=True, kw_only=True)
class Sample:
    """Positive durations in their order and their numbers among all, which of them were cut short
    (None: none), how many zeros there were besides and whether these belong into the distribution,
    and remarks.
    """

    x: Floats
    numbers: Ints
    cut: Flags | None
    zeros: int
    keeps_zeros: bool
    warnings: tuple[str, ...]


def clean(
    durations: Sequence[float] | Floats, censored: Sequence[bool] | Flags | None, zeros: str
) -> Sample:
    """DataError: E0810 nothing to fit, E0811 an unknown treatment of zeros, E0813 what is no
    duration, E0812 zeros refused.
    """
    if zeros not in ZEROS:
        raise make_error(
            DataError, "E0811", f"no treatment of zeros {zeros!r}", help=" or ".join(ZEROS)
        )
    x = _numbers(durations)
    cut = _flags(censored, len(x))
    kept = x > 0
    if not kept.any():
        raise make_error(
            DataError,
            "E0810",
            "there are no durations to fit" if len(x) == 0 else f"all {len(x)} durations are zero",
        )
    if cut is not None and cut.all():
        raise make_error(
            DataError,
            "E0810",
            f"all {len(x)} durations were cut short: there is nothing to fit",
            help="record complete ones",
        )
    empty = int(len(x) - kept.sum())
    if empty and zeros == "refuse":
        raise make_error(
            DataError,
            "E0812",
            f"{empty} of {len(x)} durations are 0",
            help="zeros=mass models them, zeros=drop leaves them out",
        )
    chosen = None if cut is None else cut[kept]
    return Sample(
        x=x[kept],
        numbers=np.flatnonzero(kept) + 1,
        cut=chosen,
        zeros=empty,
        keeps_zeros=zeros == "mass",
        warnings=_about_zeros(empty, len(x), zeros),
    )


def equal(x: Floats, resolution: float) -> bool:
    """Whether all are one constant to rounding."""
    return bool(np.ptp(x) <= max(resolution, EQUAL * x.mean()))


def remarks(x: Floats, numbers: Ints, resolution: float, tested: Independence | None) -> list[str]:
    """On too few durations, dependence and outliers, which are called by their ``numbers``."""
    found = (
        [f"only {len(x)} duration{'s' if len(x) > 1 else ''}: parameters and family are uncertain"]
        if len(x) < FEW
        else []
    )
    if len(x) >= 10 and not equal(x, resolution):
        found += [tested.warning()] if tested is not None and tested.doubtful else []
        found += _outliers(x, numbers)
    return found


def _numbers(durations: Sequence[float] | Floats) -> Floats:
    try:
        x = np.asarray(durations, dtype=float).ravel()
    except (TypeError, ValueError):
        raise make_error(DataError, "E0813", "durations must be numbers, in seconds") from None
    wrong = ~np.isfinite(x) | (x < 0)
    if wrong.any():
        bad = np.flatnonzero(wrong)
        text = (
            f"{len(bad)} of {len(x)} durations are negative or not finite, for instance "
            f"{x[bad[0]]:g}, number {bad[0] + 1}"
        )
        raise make_error(
            DataError,
            "E0813",
            text,
            help="a duration that was cut short is given as it is, with censored=",
        )
    far = (x > 0) & ((x < SMALLEST) | (x > LARGEST))
    if far.any():
        text = (
            f"{int(far.sum())} of {len(x)} durations lie beyond {SMALLEST:g} s..{LARGEST:g} s, "
            f"for instance {x[far][0]:g} s"
        )
        raise make_error(DataError, "E0813", text, help="check the unit of the durations")
    return x


def _flags(censored: Sequence[bool] | Flags | None, n: int) -> Flags | None:
    if censored is None:
        return None
    cut = np.asarray(censored)
    if cut.shape != (n,) or not np.isin(cut, (0, 1)).all():
        raise make_error(
            DataError, "E0813", f"censored must hold true or false for each of the {n} durations"
        )
    cut = cut.astype(bool)
    return cut if cut.any() else None


def _about_zeros(zeros: int, n: int, treatment: str) -> tuple[str, ...]:
    if zeros == 0:
        return ()
    if treatment == "drop":
        return (f"{zeros} of {n} durations are 0 and were left out, as asked",)
    return (
        f"{zeros} of {n} durations are 0: a constant of 0 with probability {zeros / n:.3g}; "
        "zeros=drop leaves them out",
    )


def _outliers(x: Floats, numbers: Ints) -> list[str]:
    log = np.log(x)
    centre = float(np.median(log))
    width = 1.4826 * float(np.median(np.abs(log - centre)))
    out = np.flatnonzero(log - centre > OUTLYING * width) if width > 0 else np.array([], dtype=int)
    if not 0 < len(out) <= RARE * len(x):
        return []
    first = ", the first of all among them: a warm-up?" if out[0] == 0 else ""
    largest = out[np.argsort(-x[out], kind="stable")][:NAMED]
    named = ", ".join(f"number {numbers[i]}: {x[i]:.4g} s" for i in largest.tolist()) + (
        ", …" if len(out) > NAMED else ""
    )
    return [
        f"{len(out)} outliers, up to {x.max():.6g} s against a median of {math.exp(centre):.6g} "
        f"s{first}; kept ({named})"
    ]
