"""Bootstrap estimates of the uncertainty of fitted parameters."""

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import fields

import numpy as np

from spn.core.arrays import Flags, Floats, Ints
from spn.core.distributions.base import Distribution
from spn.core.errors import DataError, make_error
from spn.core.immutable import immutable
from spn.traces.fitting.bucket_fit import resample_buckets
from spn.traces.fitting.censored_fit import refit_censored
from spn.traces.fitting.clean import Censoring, validate_censoring, validate_durations
from spn.traces.fitting.families import ESTIMATED
from spn.traces.fitting.goodness_of_fit import grid_of, spread_ties
from spn.traces.fitting.independence import Independence, in_blocks, independence, length_of_blocks
from spn.traces.fitting.inputs import Selection
from spn.traces.fitting.maxima import match_mean
from spn.traces.fitting.method_of_moments import by_moments
from spn.traces.fitting.options import NOT_BY_LIKELIHOOD
from spn.traces.fitting.result import Fit
from spn.traces.fitting.select import fit
lazy from spn.core.distributions.mixture import Mixture

REPLICATES = 200
MAX_FAILURE_FRACTION = 0.1
MIN_REPLICATES = 20
MAX_REPLICATES = 100_000


@immutable(kw_only=True)
class Bootstrap:
    """Bootstrap replicates of a fit.

    ``distributions`` all have the family and order of ``fitted``. ``block`` is the block length (1
    for independent resampling), and ``lost`` counts failed replicates that were replaced.
    """

    fitted: Fit
    distributions: tuple[Distribution, ...]
    block: int
    seed: int
    lost: int = 0

    def __len__(self) -> int:
        return len(self.distributions)

    def figures(self) -> dict[str, float]:
        """Return the point estimates, with the same keys as :meth:`values`."""
        return dict(_named_values(self.fitted.distribution))

    def values(self) -> dict[str, Floats]:
        """Return the mean, cv and parameters (``shape``, ``rates[1]``, ...) of each replicate."""
        rows = [dict(_named_values(distribution)) for distribution in self.distributions]
        return {
            name: np.array([row.get(name, math.nan) for row in rows]) for name in self.figures()
        }

    def intervals(self, confidence: float = 0.95) -> dict[str, tuple[float, float]]:
        """Return percentile confidence intervals for :meth:`values`.

        See Efron and Tibshirani, An Introduction to the Bootstrap (1993), chapter 13.
        """
        if not 0 < confidence < 1:
            raise make_error(
                DataError, "E0813", f"confidence must be between 0 and 1, got {confidence!r}"
            )
        tails = ((1 - confidence) / 2, (1 + confidence) / 2)
        quantiles = {
            name: np.quantile(v[np.isfinite(v)], tails)
            for name, v in self.values().items()
            if np.isfinite(v).any()
        }
        return {name: (float(low), float(high)) for name, (low, high) in quantiles.items()}


def bootstrap(
    fitted: Fit,
    durations: Sequence[float] | Floats = (),
    replicates: int = REPLICATES,
    *,
    censored: Censoring = None,
    block: int | None = None,
    seed: int = 0,
) -> Bootstrap:
    """Refit a distribution to samples drawn with replacement.

    Parameters
    ----------
    fitted : Fit
        Original fit. Refits keep its family and order and start from its parameters.
    durations : array_like, shape (n,)
        The original sample in seconds, including any zeros. A fit to buckets needs none.
    replicates : int, optional
        Number of replicates, from 20 to 100,000.
    censored : array_like of bool, shape (n,), optional
        Marks the right-censored durations, as in the original fit.
    block : int, optional
        Block length of the circular bootstrap. The default is 1, or the optimal length for an AR(1)
        process if serial dependence was detected.
    seed : int, optional
        Random seed.

    Returns
    -------
    Bootstrap
        One distribution per replicate.

    Raises
    ------
    DataError
        If over 10 % of refits fail (E0812), or if ``replicates``, ``censored``, ``block`` or the
        sample size is invalid (E0813).

    References
    ----------
    Politis and Romano (1992); Politis and White, Econometric Reviews 23 (2004) 53.
    """
    x = validate_durations(durations)
    cut = validate_censoring(censored, durations)
    cut = np.zeros(len(x), dtype=bool) if cut is None else cut
    if (
        isinstance(replicates, bool)
        or not isinstance(replicates, int)
        or replicates < MIN_REPLICATES
    ):
        raise make_error(
            DataError,
            "E0813",
            f"{replicates!r} replicates are too few for an interval",
            help=f"at least {MIN_REPLICATES}, better 200",
        )
    if replicates > MAX_REPLICATES:
        message = f"{replicates:,} replicates are more than the limit of {MAX_REPLICATES:,}"
        raise make_error(DataError, "E0813", message, help="1,000 suffice for a 95 % interval")
    is_used = select_fitted(fitted, x, cut)
    if is_used.sum() != fitted.n and not fitted.buckets:
        raise make_error(
            DataError, "E0813", f"the fit is to {fitted.n} durations, not to these {len(x)}"
        )
    x, cut = x[is_used], cut[is_used]
    if cut.sum() != fitted.censored:
        message = f"the fit is to {fitted.censored} censored durations, not to {cut.sum()}"
        raise make_error(DataError, "E0813", message, help="pass the same `censored` as to fit")
    if block is None:
        block = _block_length(fitted.independence, fitted.n)
    if not 1 <= block <= fitted.n:
        raise make_error(DataError, "E0813", f"block must be between 1 and {fitted.n}, got {block}")
    rng = np.random.default_rng(seed)
    failures = 0
    distributions: list[Distribution] = []
    while len(distributions) < replicates:
        rows = in_blocks(len(x), block, rng)
        try:
            distributions.append(
                resample_buckets(fitted, rng)
                if fitted.buckets
                else refit_sample(fitted, x[rows], cut[rows])
            )
        except ValueError as error:
            failures += 1
            if failures > max(1, MAX_FAILURE_FRACTION * replicates):
                text = (
                    f"{failures} of {failures + len(distributions)} bootstrap samples cannot be "
                    f"fitted: {error}"
                )
                raise make_error(DataError, "E0812", text, help="record more durations") from None
    return Bootstrap(
        fitted=fitted, distributions=tuple(distributions), block=block, seed=seed, lost=failures
    )


def select_fitted(fitted: Fit, x: Floats, cut: Flags) -> Flags:
    """Mark the durations that a fit describes: all but dropped or censored zeros."""
    return (x > 0) | (~cut & bool(fitted.zeros))


def _block_length(test: Independence | None, n: int) -> int:
    return length_of_blocks(test.correlations[0], n) if test and test.doubtful else 1


def resample_indices(values: Floats, seed: Sequence[int]) -> Ints:
    """Draw the indices of one bootstrap sample, in blocks if the values are autocorrelated."""
    test = independence(np.asarray(values, dtype=float))
    n = len(values)
    return in_blocks(n, _block_length(test, n), np.random.default_rng([*seed, n]))


def refit_resampled(
    fitted: Fit, select: Callable[[], Selection], seed: Sequence[int]
) -> Distribution:
    """Refit to one bootstrap sample of the buckets or of `select()`, or raise DataError (E0812)."""
    try:
        if fitted.buckets:
            return resample_buckets(fitted, np.random.default_rng(seed))
        selected = select()
        rows = resample_indices(selected.durations, seed)
        cut = None if selected.censored is None else selected.censored[rows]
        return refit_sample(fitted, selected.durations[rows], cut)
    except ValueError as error:
        message = f"cannot fit a bootstrap sample: {error}"
        raise make_error(DataError, "E0812", message, help="record more durations") from None


def refit_sample(fitted: Fit, x: Floats, cut: Flags | None = None) -> Distribution:
    """Fit the same family and order to a new sample, or raise ValueError.

    `cut` marks the censored durations. Zeros are dropped unless the original fit has a point mass
    at zero.
    """
    cut = np.zeros(len(x), dtype=bool) if cut is None else cut
    positive = x > 0
    if not fitted.zeros:
        return _refit_positive(fitted, fitted.distribution, x[positive], cut[positive])
    assert isinstance(fitted.distribution, Mixture)
    if not positive.any():
        raise ValueError("all durations drawn are 0")
    tail = _refit_positive(fitted, fitted.distribution.parts[-1][1], x[positive], cut[positive])
    zeros = float((x[positive | ~cut] == 0).mean())  # A duration censored at 0 says nothing.
    return Mixture(parts=((zeros, fitted.distribution.parts[0][1]), (1 - zeros, tail)))


def _refit_positive(fitted: Fit, distribution: Distribution, x: Floats, cut: Flags) -> Distribution:
    if fitted.censored:
        return refit_censored(fitted, distribution, x, cut)
    if fitted.family in NOT_BY_LIKELIHOOD:
        return fit(x, fitted.family, samples=0).distribution
    if fitted.method == "moments":
        return by_moments(fitted.family, x)
    estimate = ESTIMATED[fitted.family].refit(distribution, spread_ties(x, grid_of(x)))
    return match_mean(estimate, float(x.mean())) if fitted.matches_mean else estimate


def _named_values(distribution: Distribution) -> Iterator[tuple[str, float]]:
    """Yield the mean, cv and every numeric parameter with its name."""
    yield "mean", distribution.mean()
    yield "cv", distribution.cv()
    yield from _fields(distribution, "")


def _fields(value: object, name: str) -> Iterator[tuple[str, float]]:
    if isinstance(value, Distribution):
        for key in (f.name for f in fields(value) if f.init):
            yield from _fields(getattr(value, key), f"{name}.{key}" if name else key)
    elif isinstance(value, tuple):
        for i, inner in enumerate(value):
            yield from _fields(inner, f"{name}[{i}]")
    elif not isinstance(value, str):
        yield name, float(value)  # type: ignore[arg-type]  # the rest are numbers
