"""Maximum-likelihood fits to histograms, whose durations are known only to lie in intervals.

The counts are multinomial. Twice the negative log-likelihood is, up to a constant, the sum of the
squared deviance residuals (McCullagh and Nelder, Generalized Linear Models, 2nd ed. (1989), section
2.4), so a solver for least squares finds the maximum. If the sum of the durations was recorded,
only distributions with that mean are searched.
"""

import math
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from itertools import combinations
from pathlib import Path

import numpy as np
lazy from scipy.optimize import least_squares
lazy from scipy.special import kl_div

from spn.core import budget
from spn.core.arrays import Floats
from spn.core.distributions.base import ZERO, Distribution
from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.lognormal import Lognormal
from spn.core.distributions.mixture import Mixture
from spn.core.errors import DataError, make_error
from spn.core.expr.dimensions import TIME
from spn.core.formatting import count, percent, quantity
from spn.traces.fitting.candidates import MAX_KS, make_unfitted_error, score_candidate
from spn.traces.fitting.censored import SEARCHED, estimate_by_search
from spn.traces.fitting.censored_fit import KS_CRITICAL, NO_SUPPORT, build_fit, choose_unskipped
from spn.traces.fitting.errors import FitError
from spn.traces.fitting.families import ESTIMATED
from spn.traces.fitting.identifiability import MIN_OBSERVED, find_mean_beyond
from spn.traces.fitting.maxima import match_mean
from spn.traces.fitting.options import FitOptions
from spn.traces.fitting.result import REQUESTED, Alternative, Fit
from spn.traces.tables.buckets import Buckets, read_buckets
from spn.traces.tables.sheet import Sheet

FAMILIES = (*SEARCHED, "mix_lognormal")
MIN_OCCUPIED = 3  # Any spread, however small, suits two neighbouring buckets.
MAX_COMPONENTS = 3
MAX_EVALUATIONS = 60  # steps of one search
MAX_MISFIT = 0.02  # difference of the cumulative shares that gets no warning
MAX_ASSUMED_MEAN = 0.05  # share of the mean beyond the last limit that gets no warning
MAX_OPEN_SHARE = 0.25  # of the durations, beyond which the choice of a family decides the mean
_UNFIT = 1e6  # the residual of invalid parameters


def fit_buckets(sheet: Sheet, name: str | None, options: FitOptions, is_file: bool) -> Fit:
    """Fit a family to a histogram, or select one. Raise DataError if the counts do not suffice."""
    buckets = read_buckets(sheet, name, "" if is_file else "s")
    source = [buckets.metric, Path(sheet.path).name if is_file else ""]
    if options.kind not in ("auto", *FAMILIES) or options.method == "moments":
        what = options.kind + " by moments" * (options.method == "moments")
        help = f"use the likelihood, with one of {', '.join(FAMILIES)}"
        raise make_error(DataError, "E0812", f"{what} cannot be fitted to buckets", help=help)
    positive = _drop_zeros(buckets)
    if (occupied := np.count_nonzero(positive.counts)) < MIN_OCCUPIED:
        mean = "…" if buckets.mean is None else quantity(buckets.mean, TIME, 4)
        raise make_error(
            DataError,
            "E0810",
            f"the positive durations lie in {count(int(occupied), 'bucket')}, which shows no shape",
            help=f"record finer buckets, or assume a distribution such as exp(mean = {mean})",
        )
    names = FAMILIES if options.kind == "auto" else (options.kind,)
    candidates = sorted(
        (_fit_family(family, positive) for family in names),
        key=lambda a: getattr(a, options.criterion),
    )
    chosen, reason = candidates[0], REQUESTED
    if options.kind == "auto":
        single_bic = min(a.bic for a in candidates if a.family != "mix_lognormal")
        candidates = [replace(a, note=_find_flaw(a, positive, single_bic)) for a in candidates]
        chosen, reason = choose_unskipped(candidates, options.criterion)
    if chosen.distribution is None:
        raise make_unfitted_error(chosen)
    whole = replace(chosen, distribution=_add_zeros(chosen.distribution, buckets))
    return replace(
        build_fit(whole, round(buckets.counts.sum()), reason, candidates, options),
        warnings=(*buckets.warnings, *_check_fit(chosen, positive, options.kind == "auto")),
        source=options.source or " in ".join(filter(None, source)),
        matches_mean=buckets.mean is not None,
        buckets=buckets,
    )


def resample_buckets(fitted: Fit, rng: np.random.Generator) -> Distribution:
    """Repeat a fit on counts that are drawn from its own, or raise ValueError."""
    buckets = fitted.buckets
    assert buckets is not None
    drawn = replace(buckets, counts=rng.multinomial(fitted.n, buckets.shares).astype(float))
    if buckets.mean is not None:  # It varies about as much as its lower bound does.
        drawn = replace(drawn, mean=buckets.mean * drawn.bound_mean()[0] / buckets.bound_mean()[0])
    positive = _drop_zeros(drawn)
    if fitted.family != "mix_lognormal":
        return _add_zeros(_estimate(fitted.family, positive), drawn)
    start = fitted.distribution
    if buckets.limits[0] == 0 and buckets.counts[0] and isinstance(start, Mixture):
        start = start.parts[1][1]
    assert isinstance(start, Mixture)
    parts = [(p, math.exp(d.mu), d.sigma) for p, d in start.parts if isinstance(d, Lognormal)]
    return _add_zeros(_maximise(positive, _build_mixture, *_list_arguments(parts)), drawn)


def _drop_zeros(buckets: Buckets) -> Buckets:
    if buckets.limits[0] > 0:
        return buckets
    mean = buckets.mean and buckets.mean / float(buckets.shares[1:].sum())
    return replace(buckets, limits=buckets.limits[1:], counts=buckets.counts[1:], mean=mean)


def _add_zeros(distribution: Distribution, buckets: Buckets) -> Distribution:
    p = float(buckets.shares[0]) if buckets.limits[0] == 0 else 0.0
    return (
        Mixture(parts=((p, Deterministic(value=ZERO)), (1 - p, distribution)))
        if p
        else distribution
    )


def _fit_family(name: str, buckets: Buckets) -> Alternative:
    if name != "mix_lognormal":
        return _score(name, buckets, partial(_estimate, name, buckets))
    # A mixture must leave a degree of freedom, or it would fit any counts.
    most = min(MAX_COMPONENTS, (int(np.count_nonzero(buckets.counts)) - 1) // 3)
    mixtures = [
        _score(name, buckets, partial(_maximise, buckets, _build_mixture, *start))
        for size in range(2, most + 1)
        for start in _list_starts(buckets, size)
    ]
    lacking = Alternative(family=name, note="tried from 7 occupied buckets on")
    return min(mixtures, key=lambda a: (bool(_find_flaw(a, buckets)), a.bic), default=lacking)


def _score(name: str, buckets: Buckets, estimate: Callable[[], Distribution]) -> Alternative:
    try:
        distribution = estimate()
    except ValueError as error:
        return Alternative(family=name, note=str(error))
    distance = np.abs(distribution.cdf(buckets.limits[:-1]) - np.cumsum(buckets.shares)[:-1]).max()
    return score_candidate(
        name,
        distribution,
        ESTIMATED[name].parameters(distribution),
        _compute_likelihood(buckets, distribution),
        round(buckets.counts.sum()),
        float(distance),
    )


def _estimate(family: str, buckets: Buckets) -> Distribution:
    middles = _find_middles(buckets)
    mean = float(buckets.shares @ middles)
    cv = min(1.0, math.sqrt(buckets.shares @ (middles / mean - 1) ** 2)) or 1.0
    likelihood = partial(_compute_likelihood, buckets)
    return estimate_by_search(family, 1 / mean, partial(_maximise, buckets), likelihood, cv)


def _find_middles(buckets: Buckets) -> Floats:
    """Return a value in each bucket. The outer ones count as no wider than their neighbours."""
    edges = np.pad(buckets.limits[:-1], 1, "reflect", reflect_type="odd").clip(0)
    return np.asarray((edges[:-1] + edges[1:]) / 2)


def _list_starts(buckets: Buckets, size: int) -> list[list[float]]:
    """Return arguments of `_build_mixture`, from splitting the histogram in several ways."""
    logs = np.log(_find_middles(buckets))[buckets.counts > 0]
    shares = buckets.shares[buckets.counts > 0]
    # A narrow peak within wide tails is no split.
    median = math.exp(np.average(logs, weights=shares))
    starts = [_list_arguments([(1, median, 0.5 * (k + 1)) for k in range(size)])]
    for cuts in combinations((0.25, 0.5, 0.75), size - 1):
        parts = []
        for rows in np.split(np.arange(len(logs)), [round(cut * len(logs)) for cut in cuts]):
            centre = np.average(logs[rows], weights=shares[rows])
            variance = np.average((logs[rows] - centre) ** 2, weights=shares[rows])
            parts.append((shares[rows].sum(), math.exp(centre), math.sqrt(variance + 0.1)))
        starts.append(_list_arguments(parts))
    return starts


def _list_arguments(parts: Sequence[tuple[float, float, float]]) -> list[float]:
    return [x for p, median, sigma in parts for x in (p / parts[0][0], median, sigma)][1:]


def _build_mixture(*arguments: float) -> Distribution:
    """Build a mixture from the weight, median and sigma of each part. The first weight is 1."""
    parts = np.reshape((1.0, *arguments), (-1, 3))
    parts[:, 0] /= parts[:, 0].sum()
    return Mixture(
        parts=tuple((p, Lognormal(mu=math.log(x), sigma=sigma)) for p, x, sigma in parts.tolist())
    )


def _compute_likelihood(buckets: Buckets, distribution: Distribution) -> float:
    return float(buckets.counts @ np.log(buckets.expect_shares(distribution)))


def _maximise(buckets: Buckets, build: Callable[..., Distribution], *start: float) -> Distribution:
    """Maximise the likelihood over the positive arguments of `build`."""
    observed = buckets.shares

    def build_at(logs: Floats) -> Distribution:
        distribution = build(*(start * np.exp(logs)).tolist())
        return match_mean(distribution, buckets.mean) if buckets.mean else distribution

    def find_residuals(logs: Floats) -> Floats:
        budget.check()
        try:
            expected = buckets.expect_shares(build_at(logs))
        except ValueError, ArithmeticError:
            return np.full(len(observed), _UNFIT)
        deviances = np.nan_to_num(np.abs(kl_div(observed, expected)), nan=_UNFIT)
        return np.asarray(np.sign(observed - expected) * np.sqrt(deviances))

    optimum = least_squares(
        find_residuals, np.zeros(len(start)), gtol=1e-12, max_nfev=MAX_EVALUATIONS
    )
    if optimum.cost >= _UNFIT:
        raise FitError("its likelihood of these counts is 0")
    return build_at(optimum.x)


def _find_flaw(a: Alternative, buckets: Buckets, single_bic: float = math.inf) -> str:
    """Say why a candidate must not be chosen automatically, or return ""."""
    if a.distribution is None:
        return a.note
    low, high = buckets.bound_mean()
    if not low <= a.distribution.mean() <= high * 1.001:
        return "the buckets rule out its mean"
    if isinstance(a.distribution, Mixture):
        if a.bic >= single_bic:
            return NO_SUPPORT
        # A component in the open bucket has the same likelihood wherever it is placed.
        observed = min(float(part.cdf(buckets.limits[-2])) for _, part in a.distribution.parts)
        if buckets.mean is None and observed < MIN_OBSERVED:
            return "one of its components lies beyond the last limit"
    return ""


def _check_fit(chosen: Alternative, buckets: Buckets, is_automatic: bool) -> list[str]:
    """Return warnings, or raise DataError if a family that was not asked for is only a guess."""
    assert chosen.distribution is not None
    problems = []  # each with its remedy, and whether it is grave
    if chosen.ks > max(MAX_MISFIT, KS_CRITICAL / math.sqrt(buckets.counts.sum())):
        text = f"the cumulative shares differ from {chosen.family} by up to {chosen.ks:.3f}"
        problems.append((text, "fit each kind of request separately", chosen.ks > MAX_KS))
    last, share = float(buckets.limits[-2]), float(buckets.shares[-1])
    assumed = find_mean_beyond(chosen.distribution, last)
    # A fit whose tail is too light assumes little, but leaves out durations that weigh.
    is_weighty = share * last > MAX_ASSUMED_MEAN * chosen.distribution.mean()
    is_missed = is_weighty and float(chosen.distribution.survival(last)) < share / 2
    if buckets.mean is None and share and (is_weighty or assumed > MAX_ASSUMED_MEAN):
        text = (
            f"the open last bucket leaves the mean undetermined: {percent(share, 2)} of the "
            f"durations exceed {quantity(last, TIME, 4)} by an unknown time"
        )
        is_guess = is_missed or assumed > 0.5 or share > MAX_OPEN_SHARE
        problems.append((text, "record longer buckets or the sum", is_guess))
    if chosen.note:
        text = f"no family fits the buckets: the best is {chosen.family}, but {chosen.note}"
        problems.append((text, "fit each kind of request separately", True))
    if buckets.shares[0] > 0.5:
        text = (
            f"{percent(buckets.shares[0], 3)} of the durations lie in the first bucket, where their "
            "shape is assumed"
        )
        problems.append((text, "record shorter buckets", False))
    for text, remedy, is_grave in problems:
        if is_grave and is_automatic:
            help = f"{remedy}, or name a family to use it anyway"
            raise make_error(DataError, "E0812", text, help=help)
    return [f"{text}; {remedy}" for text, remedy, _ in problems]
