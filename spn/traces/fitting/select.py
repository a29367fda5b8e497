"""Fitting a distribution to durations and choosing its family."""

import inspect
import math
import os
from collections.abc import Sequence
from dataclasses import replace
from typing import Any, Literal, cast

import numpy as np

from spn.core.arrays import Floats
from spn.core.distributions.base import Distribution
from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.family import assign
from spn.core.distributions.mixture import Mixture
from spn.core.errors import DataError, make_error
from spn.core.expr.nodes import exact
from spn.core.files import StrPath
from spn.core.immutable import immutable
from spn.core.keywords import check_keywords
from spn.traces.fitting.bucket_fit import fit_buckets
from spn.traces.fitting.candidates import (
    MAX_KS,
    NEGLIGIBLE_CV,
    choose_matching,
    get_parameters,
    make_unfitted_error,
    score_candidate,
)
from spn.traces.fitting.censored import unobserved_share
from spn.traces.fitting.censored_fit import fit_censored
from spn.traces.fitting.clean import (
    SMALL_SAMPLE,
    Censoring,
    Sample,
    clean,
    equal,
    sample_warnings,
    validate_durations,
)
from spn.traces.fitting.cross_validation import cross_validate
from spn.traces.fitting.density import log_density
from spn.traces.fitting.estimate import compute_cv
from spn.traces.fitting.families import AUTO, ESTIMATED
from spn.traces.fitting.goodness_of_fit import (
    SAMPLES,
    Goodness,
    Steps,
    assess,
    distance,
    grid_of,
    spread_ties,
    steps_of,
)
from spn.traces.fitting.independence import describe_lost_order, independence, judge_order
from spn.traces.fitting.inputs import Selection, select_durations
from spn.traces.fitting.maxima import find_mismatch, match_mean
from spn.traces.fitting.method_of_moments import by_moments
from spn.traces.fitting.options import (
    CRITERIA,
    METHODS,
    NOT_BY_LIKELIHOOD,
    FitOptions,
    check_options,
    resolve_family,
    validate_choice,
)
from spn.traces.fitting.result import REQUESTED, Alternative, Fit
from spn.traces.records import Trace
from spn.traces.tables.buckets import BucketsError
from spn.traces.tables.sheet import TABLE_OPTIONS

LEAST = 5  # minimum sample size for automatic selection
SIGNIFICANCE = 0.01  # for falling back to the empirical distribution
MAX_NAMED_BIAS = 0.05  # relative error of the mean of a requested family that gets no warning
MAX_NAMED_MISFIT = 0.25  # the same for an expected maximum
MAX_MOMENT_RATIO = 1.25  # between the mean squares of a fit and its sample, without a warning
# Very large samples are subsampled to compare the families.
MAX_SELECTION_SIZE = 1_000_000
SUBSAMPLE_SIZE = 200_000


@immutable()
class _Data:
    """A sample with its empirical CDF and clock resolution.

    Densities are fitted to ``untied``, in which ties are spread over their rounding interval.
    """

    x: Floats
    steps: Steps
    grid: float
    untied: Floats
    untied_steps: Steps


def _data(x: Floats) -> _Data:
    grid = grid_of(x)
    steps = steps_of(x)
    untied = spread_ties(x, grid)
    return _Data(x, steps, grid, untied, steps if untied is x else steps_of(untied))


# Poorly fitting candidates overflow and underflow harmlessly.
@np.errstate(divide="ignore", over="ignore", invalid="ignore", under="ignore")
def fit(  # noqa: PLR0913 (one keyword for each option)
    durations: Sequence[float] | Floats | Trace | StrPath,
    family: str = "auto",
    criterion: str = "aicc",
    *,
    name: str | None = None,
    mark: str | None = None,
    method: str = "likelihood",
    zeros: str = "mass",
    censored: Censoring | str | Literal[0] = None,
    draws: str = "",
    every: bool = False,
    seed: int = 0,
    samples: int = SAMPLES,
    resolution: float = 0.0,
    source: str = "",
    **reading: str,
) -> Fit:
    """Fit a distribution to durations.

    Parameters
    ----------
    durations : array_like of shape (n,), DataFrame, Trace or path
        Non-negative durations in recorded order, as seconds or as time differences of Python,
        NumPy or pandas. Masked values are left out. In a DataFrame, as in a file, a heading such
        as ``duration_ms`` gives another unit. The name of a Series does not. Timestamps give the
        times between arrivals. A file or DataFrame with a column ``le`` holds cumulative buckets,
        which are fitted as intervals.
    family : str, optional
        "auto"; exp, erlang, gamma, lognormal, weibull, normal, uniform, triangular, beta, pareto;
        hyperexp (two branches), hyper_erlang, mix_lognormal;
        shifted_exp, shifted_gamma, shifted_lognormal, shifted_weibull;
        det (the mean), empirical, or smooth (piecewise uniform with the sample mean and variance).
    criterion : {"aicc", "bic"}, optional
        Information criterion for selecting the family and order. With a family of fixed order,
        "bic" is an error.
    name : str, optional
        The column of a DataFrame with several, or the operation or phase of a trace, such as
        "compute". For a trace, the default is its only operation or else the whole step.
    mark : str, optional
        Operation that starts each step, for traces without step marks.
    method : {"likelihood", "moments"}, optional
        Estimation method. "moments" requires an explicit family.
    zeros : {"mass", "drop", "error"}, optional
        Model zeros as a point mass, drop them, or raise an error.
    censored : array_like of bool of shape (n,), str or 0, optional
        Marks right-censored durations, or names the column of a table that does. 0 says that all
        are complete. Only exp, erlang, gamma, lognormal, weibull, hyperexp, hyper_erlang and
        mix_lognormal support censoring. The KS distance then uses the Kaplan-Meier estimate and has
        no p-value.
    draws : {"independent"}, optional
        Confirms that a model may draw independently, although the order of the durations matters.
    every : bool, optional
        Compute p-values and the cross-validated log-likelihood for every candidate.
    seed : int, optional
        Seed for the bootstrap and for subsampling.
    samples : int, optional
        Parametric bootstrap replicates for the reported p-values; 0 disables them. The selection
        of a family always uses at least 200.
    resolution : float, optional
        The sample counts as constant if its range is within this many seconds or 1e-9 of its mean.
    source : str, optional
        Description of the data for reports.
    **reading : str
        How to read a file or DataFrame: ``column``, ``unit``, ``where``, ``counts``, ``dates``,
        ``pattern`` and others, as for :func:`spn.read_trace`.

    Returns
    -------
    Fit
        The distribution, with diagnostics and the other candidates.

    Raises
    ------
    DataError
        If the sample is too small (E0810), an option is unknown (E0811), the family cannot be
        fitted (E0812), a duration is negative or not finite (E0813), or `name` is missing or
        unknown (E0804).

    Notes
    -----
    "auto" returns det for a constant sample. Otherwise it considers the families within 2 of the
    lowest criterion. It prefers the fewest exponential phases (up to 20), because exact solvers
    support them, and then the fewest parameters.

    For uncensored data, a family is skipped if it misses the mean or the expected maximum of up to
    n / 4 durations by more than sampling error or 10 % (:mod:`spn.traces.fitting.maxima`). The selected
    distribution is rescaled to the sample mean; fit statistics refer to it before rescaling. The
    empirical distribution is used, with a warning, if all families are skipped or the fit is poor
    (KS distance > 0.2, p < 0.01 and cv > 1 %).

    Above 1,000,000 durations, candidates are scored on a random subsample of 200,000, with a
    warning, and the selected family is refitted to all data.

    Examples
    --------
    >>> result = spn.fit([0.1, 0.2, 0.2, 0.4, 0.6], "exp")
    >>> round(result.distribution.mean(), 3)
    0.3
    """
    check_keywords(
        reading,
        {*inspect.signature(fit).parameters, *TABLE_OPTIONS, "format", "pattern"} - {"reading"},
        "fit",
    )
    if isinstance(censored, str) or (isinstance(censored, int) and not censored):
        reading["censored"] = censored or "0"
        censored = None
    if censored is not None and isinstance(durations, Trace | str | os.PathLike):
        message = "censored cannot be matched with a trace, whose records are sorted by time"
        help = "name the column of a table, or pass an array or a DataFrame"
        raise make_error(DataError, "E0811", message, help=help)
    if censored is not None:
        reading["censored"] = "0"  # The flags answer the reader's questions.
    options = FitOptions(
        kind=resolve_family(family),
        criterion=validate_choice("criterion", criterion, CRITERIA),
        method=validate_choice("method", method, METHODS),
        every=every,
        seed=seed,
        samples=samples,
        resolution=resolution,
        source=source,
    )
    check_options(options, family)
    if "le" in getattr(getattr(durations, "index", None), "names", ()):  # as after groupby("le")
        durations = cast("Any", durations).reset_index()
    try:
        selected = select_durations(durations, name, mark, reading)
    except BucketsError as found:
        if mark or censored is not None or "censored" in reading or zeros != "mass":
            message = "mark, censored and zeros have no effect on buckets"
            raise make_error(DataError, "E0811", message, help="leave them out") from None
        return fit_buckets(found.sheet, name, options, is_file=not hasattr(durations, "columns"))
    options = replace(
        options, resolution=resolution or selected.resolution, source=source or selected.source
    )
    result = _fit_selected(
        selected, selected.censored if censored is None else censored, zeros, options
    )
    lost_order = describe_lost_order(result.order_effect, result.warnings, draws)
    assign(result.distribution, lost_order=lost_order)
    return replace(result, hourly_rates=selected.hourly_rates)


def _fit_selected(selected: Selection, censored: Censoring, zeros: str, options: FitOptions) -> Fit:
    """Fit the positive durations, and add the zeros and the warnings about the sample."""
    sample = clean(selected.durations, censored, zeros)
    series = validate_durations(selected.durations) if sample.keeps_zeros else sample.x
    are_gaps = selected.trace is not None and "arrivals" in selected.trace.about
    warnings = [
        *selected.warnings,
        *sample.warnings,
        *sample_warnings(sample, options.resolution),
    ]
    result = replace(
        _fit_positive(sample, options, warnings),
        independence=independence(series),
        order_effect=judge_order(series, are_gaps=are_gaps),
    )
    if sample.zeros and sample.keeps_zeros:
        result = _with_zeros(result, sample)
    size = result.n - result.censored
    if sample.cut is not None and (share := unobserved_share(sample.x, sample.cut)) * size > 1.5:
        size = round(1 / share)
        warning = (
            f"{share:.1%} of the durations are censored with too few longer ones, so this tail is "
            f"assumed; it affects the mean, and supports only as many workers as {size} durations would"
        )
        result = replace(result, warnings=(*result.warnings, warning))
    assign(result.distribution, sample_size=size)
    return result


def _fit_positive(sample: Sample, options: FitOptions, warnings: list[str]) -> Fit:
    """Fit the positive part of the sample."""
    x = sample.x
    if sample.cut is not None:
        return fit_censored(x, sample.cut, options, warnings)
    if options.kind in NOT_BY_LIKELIHOOD or (
        options.kind == "auto" and equal(x, options.resolution)
    ):
        constant_reason = (
            "all durations are equal"
            if len(x) > 1
            else "the variance cannot be estimated from one duration"
        )
        kind, reason = (
            ("det", constant_reason) if options.kind == "auto" else (options.kind, REQUESTED)
        )
        return _without_density(x, kind, reason, warnings, options)
    if options.kind != "auto":
        data = _data(x)
        chosen = (
            _by_moments(options.kind, data)
            if options.method == "moments"
            else _fit_family(options.kind, data, options.criterion)
        )
        if chosen.distribution is None:
            raise make_unfitted_error(chosen)
        warnings = [*warnings, *_check_named_family(chosen.distribution, x)]
        return _build_fit(
            data,
            chosen,
            REQUESTED + (", by moments" if options.method == "moments" else ""),
            (),
            warnings,
            options,
        )
    if len(x) < LEAST:
        raise make_error(
            DataError,
            "E0810",
            f"{len(x)} positive durations are too few to choose a family",
            help=f"record at least {LEAST}, better {SMALL_SAMPLE}",
        )
    return _fit_auto(x, warnings, options)


def _fit_auto(x: Floats, warnings: list[str], options: FitOptions) -> Fit:
    """Select and fit a family, using a subsample for the selection if necessary."""
    use_all = len(x) <= MAX_SELECTION_SIZE
    part = _data(
        x if use_all else options.rng().choice(x, SUBSAMPLE_SIZE, replace=False, shuffle=False)
    )
    candidates = sorted(
        (_fit_family(name, part, options.criterion, auto=True) for name in AUTO),
        key=lambda a: getattr(a, options.criterion),
    )
    chosen, reason = choose_matching(candidates, options.criterion, part.x)
    if options.every:
        candidates = [_add_diagnostics(a, part, options) for a in candidates]
    if chosen is None:
        return _without_density(
            x,
            "empirical",
            reason,
            [*warnings, f"{reason}; the durations themselves are used"],
            options,
            tuple(candidates),
        )
    if use_all:
        result = _build_fit(part, chosen, reason, tuple(candidates), warnings, options)
    else:
        warning = (
            f"of {len(x)} durations {SUBSAMPLE_SIZE}, drawn at random, were used to compare the "
            "families; "
            "the one chosen was fitted to all"
        )
        warnings = [warning, *warnings]
        full_data = _data(x)
        refitted = _refit_full_sample(chosen, full_data)
        result = _build_fit(full_data, refitted, reason, tuple(candidates), warnings, options)
    if _is_rejected(result, chosen, part, options):
        return _fallback(x, result, warnings, options)
    distribution = match_mean(result.distribution, result.mean)
    return replace(
        result,
        distribution=distribution,
        parameters=get_parameters(distribution),
        matches_mean=True,
        warnings=(*result.warnings, *_check_second_moment(distribution, x)),
    )


def _check_second_moment(distribution: Distribution, x: Floats) -> list[str]:
    """Warn if the mean square, to which the M/G/1 waiting time is proportional, is far from ``x``'s."""
    fitted = math.sqrt(distribution.variance()) / x.mean()
    observed = x.std() / x.mean()
    if not abs(math.log((1 + fitted**2) / (1 + observed**2))) > math.log(MAX_MOMENT_RATIO):
        return []
    return [
        f"the fit has a cv of {fitted:.3g}, the sample {observed:.3g}: queueing delays and barriers "
        "depend on a tail that the sample does not determine; record more durations"
    ]


def _check_named_family(distribution: Distribution, x: Floats) -> list[str]:
    """Warn if a requested family misses the mean or an expected maximum by much."""
    mismatch = None
    if abs(distribution.mean() - x.mean()) > MAX_NAMED_BIAS * x.mean():
        mismatch = f"its mean is {distribution.mean():.4g} s, the sample's {x.mean():.4g} s"
    elif len(x) >= LEAST:
        mismatch = find_mismatch(distribution, x, MAX_NAMED_MISFIT)
    return [f"this family may bias throughputs: {mismatch}"] if mismatch else []


def _refit_full_sample(chosen: Alternative, data: _Data) -> Alternative:
    """Refit a candidate from a subsample to all data, or raise DataError (E0812)."""
    assert chosen.distribution is not None
    estimator = ESTIMATED[chosen.family]
    try:
        return _evaluate_candidate(
            chosen.family,
            estimator.refit(chosen.distribution, data.untied),
            estimator.parameters(chosen.distribution),
            data,
        )
    except ValueError as error:
        raise make_error(
            DataError,
            "E0812",
            f"{chosen.family} cannot be fitted to all durations: {error}",
            help="name another",
        ) from None


def _fit_family(name: str, data: _Data, criterion: str, auto: bool = False) -> Alternative:
    estimator = ESTIMATED[name]
    if auto and len(data.x) < estimator.least:
        return Alternative(family=name, note=f"tried from {estimator.least} durations on")
    try:
        distribution = estimator.estimate(data.untied, criterion)
        return _evaluate_candidate(name, distribution, estimator.parameters(distribution), data)
    except ValueError as error:
        return Alternative(family=name, note=str(error))


def _evaluate_candidate(
    name: str, distribution: Distribution, parameters: int, data: _Data
) -> Alternative:
    values, counts = data.untied_steps
    return score_candidate(
        name,
        distribution,
        parameters,
        float(log_density(distribution, values) @ counts),
        len(data.x),
        distance(distribution, data.x, data.steps),
    )


def _by_moments(name: str, data: _Data) -> Alternative:
    try:
        distribution = by_moments(name, data.x)
        scored = _evaluate_candidate(
            name,
            distribution,
            ESTIMATED[name].parameters(distribution) if name != "hyper_erlang" else 3,
            data,
        )
    except ValueError as error:
        return Alternative(family=name, note=str(error))
    return (
        scored
        if scored.distribution is not None
        else replace(
            scored, distribution=distribution, ks=distance(distribution, data.x, data.steps)
        )
    )


def _add_diagnostics(a: Alternative, data: _Data, options: FitOptions) -> Alternative:
    """Add p-values and the cross-validated log-likelihood to a candidate."""
    if a.distribution is None:
        return a
    goodness = _goodness(a, data, options)
    distribution = a.distribution
    estimator = ESTIMATED[a.family]
    score = cross_validate(
        lambda part: estimator.refit(distribution, part), data.untied, options.rng()
    )
    return replace(
        a, ad=goodness.ad, p_value=goodness.ks_p, ad_p_value=goodness.ad_p, cross_validated=score
    )


def _goodness(a: Alternative, data: _Data, options: FitOptions) -> Goodness:
    distribution = a.distribution
    assert distribution is not None

    def refit(replicate: Floats) -> Distribution:
        return (
            by_moments(a.family, replicate)
            if options.method == "moments"
            else ESTIMATED[a.family].refit(distribution, spread_ties(replicate, data.grid))
        )

    return assess(
        distribution, data.x, refit, options.rng(), options.samples, data.grid, data.steps
    )


def _build_fit(
    data: _Data,
    chosen: Alternative,
    reason: str,
    alternatives: tuple[Alternative, ...],
    warnings: list[str],
    options: FitOptions,
) -> Fit:
    x = data.x
    if chosen.distribution is None:
        raise make_error(
            DataError,
            "E0812",
            "no family can be fitted to these durations",
            help="; ".join(a.note for a in alternatives),
        )
    assessed = next(
        (
            a
            for a in alternatives
            if a.family == chosen.family
            and a.p_value is not None
            and a.distribution == chosen.distribution
        ),
        None,
    )
    if assessed is not None:
        goodness = Goodness(
            ks=assessed.ks, ad=assessed.ad, ks_p=assessed.p_value, ad_p=assessed.ad_p_value
        )
    else:
        goodness = _goodness(chosen, data, options)
    return Fit(
        distribution=chosen.distribution,
        family=chosen.family,
        parameters=get_parameters(chosen.distribution),
        n=len(x),
        mean=float(x.mean()),
        cv=compute_cv(x),
        log_likelihood=chosen.log_likelihood,
        aicc=chosen.aicc,
        bic=chosen.bic,
        ks=chosen.ks,
        p_value=goodness.ks_p,
        ad=goodness.ad,
        ad_p_value=goodness.ad_p,
        cross_validated=assessed.cross_validated if assessed is not None else math.nan,
        criterion=options.criterion,
        reason=reason,
        alternatives=alternatives,
        warnings=tuple(warnings + _fit_warnings(chosen.ks, goodness.ks_p)),
        method=options.method,
        source=options.source,
        seed=options.seed,
    )


def _fit_warnings(ks: float, p: float | None) -> list[str]:
    if p is None or p >= SIGNIFICANCE:
        return []
    if ks > MAX_KS:
        size = "far"
    elif ks < 0.02:
        size = "slightly"
    else:
        size = "visibly"
    return [f"the durations differ {size} from this distribution (KS distance {ks:.3f}, p {p:.3f})"]


def _is_rejected(result: Fit, chosen: Alternative, data: _Data, options: FitOptions) -> bool:
    if not (result.ks > MAX_KS and result.cv > NEGLIGIBLE_CV):
        return False
    p = result.p_value
    # Few replicates cannot give a small p-value, and the selection must not depend on them.
    if options.samples < SAMPLES:
        p = _goodness(chosen, data, replace(options, samples=SAMPLES)).ks_p
    return p is not None and p < SIGNIFICANCE


def _fallback(x: Floats, rejected: Fit, warnings: list[str], options: FitOptions) -> Fit:
    reason = f"no family fits well: the best, {rejected.family}, has KS distance {rejected.ks:.3f}"
    hint = (
        f"{reason}; the durations themselves are used (exact solvers do not support them; name "
        f"the family {rejected.family} to force it)"
    )
    return _without_density(
        x, "empirical", reason, [*warnings, hint], options, rejected.alternatives
    )


def _without_density(
    x: Floats,
    name: str,
    reason: str,
    warnings: list[str],
    options: FitOptions,
    candidates: tuple[Alternative, ...] = (),
) -> Fit:
    distribution = NOT_BY_LIKELIHOOD[name](x)
    cv = compute_cv(x) if np.ptp(x) > 0 else 0.0
    constant = name == "det" and equal(x, 0.0)
    ks = distance(distribution, x) if name == "det" else math.nan  # The others repeat the sample.
    if name == "det" and not constant:
        warnings = [
            *warnings,
            f"a constant leaves out the variation of the durations (cv {cv:.4g})",
        ]
    return Fit(
        distribution=distribution,
        family=name,
        parameters=get_parameters(distribution),
        n=len(x),
        mean=float(x.mean()),
        cv=cv,
        log_likelihood=math.nan,
        aicc=math.nan,
        bic=math.nan,
        ks=0.0 if constant else ks,
        p_value=None,
        criterion=options.criterion if candidates else "",
        reason=reason,
        alternatives=candidates,
        warnings=tuple(warnings),
        source=options.source,
        seed=options.seed,
    )


def _with_zeros(fitted: Fit, sample: Sample) -> Fit:
    """Add a point mass at 0, updating the moments and criteria but not the test statistics."""
    n = fitted.n + sample.zeros
    p = sample.zeros / n
    zero_log_likelihood = sample.zeros * math.log(p) + fitted.n * math.log1p(-p)
    distribution = Mixture(parts=((p, Deterministic(value=exact(0))), (1 - p, fitted.distribution)))
    second = (1 - p) * fitted.mean**2 * (1 + fitted.cv**2)
    mean = (1 - p) * fitted.mean
    return replace(
        fitted,
        distribution=distribution,
        parameters={"zero": p, **fitted.parameters},
        n=n,
        mean=mean,
        cv=math.sqrt(max(second - mean**2, 0.0)) / mean,
        log_likelihood=fitted.log_likelihood + zero_log_likelihood,
        aicc=fitted.aicc - 2 * zero_log_likelihood + 2,
        bic=fitted.bic - 2 * zero_log_likelihood + math.log(n),
        zeros=sample.zeros,
    )
