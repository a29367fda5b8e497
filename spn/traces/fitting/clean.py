"""Validation of samples, with warnings about zeros and outliers."""

import math
from collections.abc import Sequence
from typing import Any

import numpy as np

from spn.core.arrays import Flags, Floats, Ints
from spn.core.distributions.base import to_floats
from spn.core.errors import DataError, make_error
from spn.core.formatting import count
from spn.core.immutable import immutable
from spn.traces.steps import WARMUP_RATIO, count_warmup

Censoring = Sequence[bool] | Flags | None  # whether each duration was cut short

SMALL_SAMPLE = 30
EQUAL = 1e-9  # relative range within which durations count as one constant
OUTLIER_THRESHOLD = 8.0  # robust standard deviations above the median logarithm
MAX_OUTLIER_FRACTION = 0.05  # more frequent extreme values are treated as a second mode
MAX_LISTED_OUTLIERS = 5
MIN_OUTLIER_SAMPLE = 5
# seconds; moments underflow or overflow outside this range
SMALLEST = 1e-100
LARGEST = 1e100
ZEROS = ("mass", "drop", "error")


@immutable(kw_only=True)
class Sample:
    """A validated sample.

    ``x`` holds the positive durations in input order, ``numbers`` their 1-based input positions and
    ``cut`` the censoring mask, if any. ``zeros`` counts the zero durations, which are modelled as a
    point mass if ``keeps_zeros`` is true.
    """

    x: Floats
    numbers: Ints
    cut: Flags | None
    zeros: int
    keeps_zeros: bool
    warnings: tuple[str, ...]


def clean(durations: Sequence[float] | Floats, censored: Censoring, zeros: str) -> Sample:
    """Validate durations and separate the zeros.

    Raises DataError if there is nothing to fit (E0810), ``zeros`` is invalid (E0811), zeros are
    present but forbidden (E0812), or a value is not a valid duration (E0813).
    """
    if zeros not in ZEROS:
        raise make_error(
            DataError, "E0811", f"no treatment of zeros {zeros!r}", help=" or ".join(ZEROS)
        )
    x = validate_durations(durations)
    cut = validate_censoring(censored, durations)
    positive = x > 0
    if not positive.any():
        raise make_error(
            DataError,
            "E0810",
            "there are no durations to fit" if len(x) == 0 else f"all {len(x)} durations are zero",
        )
    if cut is not None and cut[positive].all():
        raise make_error(
            DataError,
            "E0810",
            f"all {len(x)} durations are censored{'' if cut.all() else ' or 0'}: there is nothing to fit",
            help="record complete ones",
        )
    # A duration that is censored at 0 says nothing.
    n_zeros = int((~positive if cut is None else ~positive & ~cut).sum())
    if n_zeros and zeros == "error":
        raise make_error(
            DataError,
            "E0812",
            f"{n_zeros} of {len(x)} durations are 0",
            help="set zeros to mass to model them, or to drop to omit them (`spn fit --zeros`)",
        )
    chosen = cut[positive] if cut is not None and cut[positive].any() else None
    return Sample(
        x=x[positive],
        numbers=np.flatnonzero(positive) + 1,
        cut=chosen,
        zeros=n_zeros,
        keeps_zeros=zeros == "mass",
        warnings=(_describe_zeros(n_zeros, len(x)),) if n_zeros and zeros == "mass" else (),
    )


def equal(x: Floats, resolution: float) -> bool:
    """Check whether all values are equal up to rounding."""
    return bool(np.ptp(x) <= max(resolution, EQUAL * x.mean()))


def sample_warnings(sample: Sample, resolution: float) -> list[str]:
    """Warn about a small sample and outliers."""
    x = sample.x
    warnings = []
    if len(x) < SMALL_SAMPLE:
        warnings.append(f"only {count(len(x), 'duration')}: parameters and family are uncertain")
    if len(x) >= 10 and not equal(x, resolution):
        complete = slice(None) if sample.cut is None else ~sample.cut
        warnings += outlier_warnings(x[complete], sample.numbers[complete])
    return warnings


def validate_durations(durations: Sequence[float] | Floats) -> Floats:
    """Convert durations to seconds, shape (n,), without masked values; or raise DataError."""
    try:
        x = to_floats(durations.data if isinstance(durations, np.ma.MaskedArray) else durations)
    except TypeError, ValueError:
        message = "durations must be numbers, in seconds, or time differences"
        raise make_error(
            DataError, "E0813", message, help="for timestamps, use numpy.diff"
        ) from None
    if x.squeeze().ndim > 1:
        raise make_error(
            DataError,
            "E0813",
            f"durations must be one-dimensional, got shape {x.shape}",
            help="fit each column separately, or pool them with numpy.ravel",
        )
    x = np.ma.array(x, mask=np.ma.getmask(durations)).compressed()
    invalid = ~np.isfinite(x) | (x < 0)
    if invalid.any():
        bad = np.flatnonzero(invalid)
        text = (
            f"{len(bad)} of {len(x)} durations are negative or not finite, for instance "
            f"{x[bad[0]]:g}, number {bad[0] + 1}"
        )
        raise make_error(
            DataError,
            "E0813",
            text,
            help="give the observed duration and mark it as censored (`spn fit --censored`)",
        )
    out_of_range = (x > 0) & ((x < SMALLEST) | (x > LARGEST))
    if out_of_range.any():
        text = (
            f"{int(out_of_range.sum())} of {len(x)} durations lie beyond {SMALLEST:g} "
            f"s..{LARGEST:g} s, "
            f"for instance {x[out_of_range][0]:g} s"
        )
        raise make_error(DataError, "E0813", text, help="check the unit of the durations")
    return x


def validate_censoring(censored: Censoring, durations: Sequence[float] | Floats) -> Flags | None:
    """Return the flags of the unmasked durations, or None if none is set; or raise DataError."""
    if censored is None:
        return None
    cut = np.asarray(censored)
    n = np.size(durations)
    if cut.shape != (n,) or not np.isin(cut, (0, 1)).all():
        raise make_error(
            DataError, "E0813", f"censored must hold true or false for each of the {n} durations"
        )
    series: list[Any] = [x for x in (censored, durations) if hasattr(x, "iloc")]  # of pandas
    if len(series) == 2 and not series[0].index.equals(series[1].index):
        message = "durations and censored have different indexes"
        raise make_error(DataError, "E0813", message, help="take both from the same sorted table")
    cut = np.ma.array(cut, dtype=bool, mask=np.ma.getmask(durations)).compressed()
    return cut if cut.any() else None


def _describe_zeros(zeros: int, n: int) -> str:
    return (
        f"{zeros} of {n} durations are 0: a constant of 0 with probability {zeros / n:.3g}; "
        "setting zeros to drop leaves them out"
    )


def outlier_warnings(x: Floats, numbers: Ints | None = None) -> list[str]:
    """Warn about a few extremely long durations. ``numbers`` are their positions in the input."""
    numbers = np.flatnonzero(x > 0) + 1 if numbers is None else numbers
    x = x[x > 0]
    if len(x) < MIN_OUTLIER_SAMPLE:
        return []
    log = np.log(x)
    centre = float(np.median(log))
    width = 1.4826 * float(np.median(np.abs(log - centre)))
    # If most values are equal, as with a coarse clock, only a multiple of them is an outlier.
    out = np.flatnonzero(log - centre > (OUTLIER_THRESHOLD * width or math.log(WARMUP_RATIO) * 2))
    if not 0 < len(out) <= max(MAX_OUTLIER_FRACTION * len(x), count_warmup(x), 1):
        return []
    first = "; the first duration may be a warm-up" if out[0] == 0 else ""
    largest = out[np.argsort(-x[out], kind="stable")][:MAX_LISTED_OUTLIERS]
    listing = ", ".join(f"{x[i]:.4g} s at position {numbers[i]}" for i in largest.tolist()) + (
        ", …" if len(out) > MAX_LISTED_OUTLIERS else ""
    )
    return [
        f"kept {count(len(out), 'outlier')} far above the median of {math.exp(centre):.4g} s "
        f"({listing}){first}"
    ]
