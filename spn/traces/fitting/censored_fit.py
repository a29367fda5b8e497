"""Choosing and checking a family for right-censored durations.

:mod:`spn.traces.fitting.censored` has the estimators.
"""

from __future__ import annotations

import math
from dataclasses import replace

import numpy as np

from spn.core.arrays import Flags, Floats
from spn.core.distributions.base import Distribution
from spn.core.errors import DataError, make_error
from spn.traces.fitting.candidates import (
    MAX_KS,
    compare_with_sample,
    get_parameters,
    make_unfitted_error,
    prefer_simplest,
    score_candidate,
)
from spn.traces.fitting.censored import (
    CENSORED,
    censored_distance,
    censored_likelihood,
    complete_kaplan_meier,
    estimate_censored,
    unobserved_share,
)
from spn.traces.fitting.families import ESTIMATED
from spn.traces.fitting.maxima import match_mean
from spn.traces.fitting.options import FitOptions
from spn.traces.fitting.result import REQUESTED, Alternative, Fit

MAX_ASSUMED_TAIL = 0.05  # probability for which a family that fits poorly may supply the values
KS_CRITICAL = 1.63  # times the root of the sample size, at the significance level of 1 %


def fit_censored(x: Floats, cut: Flags, options: FitOptions, warnings: list[str]) -> Fit:
    """Fit positive durations, of which those marked in `cut` are only lower bounds."""
    if options.kind != "auto" and options.kind not in CENSORED:
        text = f"{options.kind} cannot be fitted to censored durations"
        raise make_error(DataError, "E0812", text, help="one of " + ", ".join(CENSORED))
    if options.method == "moments":
        raise make_error(
            DataError,
            "E0812",
            "censored durations have no moments to match",
            help="method=likelihood",
        )
    names = CENSORED if options.kind == "auto" else (options.kind,)
    candidates = sorted(
        (_censored_candidate(name, x, cut) for name in names),
        key=lambda a: getattr(a, options.criterion),
    )
    chosen, reason = (
        prefer_simplest(candidates, options.criterion)
        if options.kind == "auto"
        else (candidates[0], REQUESTED)
    )
    if chosen.distribution is None:
        raise make_unfitted_error(chosen)
    share = (
        f"{int(cut.sum())} of {len(x)} durations are censored and count only as lower bounds; no "
        "p-values"
    )
    fitted = Fit(
        distribution=chosen.distribution,
        family=chosen.family,
        parameters=get_parameters(chosen.distribution),
        n=len(x),
        mean=chosen.distribution.mean(),
        cv=chosen.distribution.cv(),
        log_likelihood=chosen.log_likelihood,
        aicc=chosen.aicc,
        bic=chosen.bic,
        ks=chosen.ks,
        p_value=None,
        criterion=options.criterion,
        reason=reason,
        alternatives=tuple(candidates) if options.kind == "auto" else (),
        warnings=(*warnings, share),
        censored=int(cut.sum()),
        source=options.source,
        seed=options.seed,
    )
    # If most of it comes from the fit itself, the Kaplan-Meier distribution is no standard.
    if options.kind == "auto" and unobserved_share(x, cut) < 0.5:
        fitted = _match_kaplan_meier(fitted, x, cut)
    if fitted.family != chosen.family and unobserved_share(x, cut) <= MAX_ASSUMED_TAIL:
        return fitted
    return replace(
        fitted, warnings=(*fitted.warnings, *_check_censored_fit(chosen, x, cut, options.kind))
    )


def _match_kaplan_meier(fitted: Fit, x: Floats, cut: Flags) -> Fit:
    """Give a fit the Kaplan-Meier mean, or replace it by that estimate if their maxima differ."""
    estimate = complete_kaplan_meier(x, cut, fitted.distribution)
    n = int((~cut).sum())
    sample = estimate.quantile((np.arange(n) + 0.5) / n)
    if mismatch := compare_with_sample(fitted.distribution, sample):
        reason = f"{fitted.family} does not reproduce the sample: {mismatch}"
        warning = f"{reason}; the Kaplan-Meier distribution is used"
        if unobserved_share(x, cut):
            warning += (
                ", and censored durations with too few longer ones are assumed to end as the tail "
                f"of that {fitted.family} does"
            )
        fitted = replace(
            fitted,
            distribution=estimate,
            family="empirical",
            log_likelihood=math.nan,
            aicc=math.nan,
            bic=math.nan,
            ks=0.0,
            reason=reason,
            warnings=(*fitted.warnings, warning),
        )
    distribution = estimate if mismatch else match_mean(fitted.distribution, estimate.mean())
    return replace(
        fitted,
        distribution=distribution,
        parameters=get_parameters(distribution),
        mean=distribution.mean(),
        cv=distribution.cv(),
        matches_mean=not mismatch,
    )


def refit_censored(fitted: Fit, x: Floats, cut: Flags) -> Distribution:
    """Repeat a fit on other positive durations without choosing again, or raise ValueError."""
    if cut.all():
        raise ValueError("all durations drawn are censored")
    if fitted.family == "empirical":
        best, _ = prefer_simplest(list(fitted.alternatives), fitted.criterion)
        return complete_kaplan_meier(x, cut, estimate_censored(best.family, x, cut))
    model = estimate_censored(fitted.family, x, cut)
    if fitted.matches_mean:
        return match_mean(model, complete_kaplan_meier(x, cut, model).mean())
    return model


def _check_censored_fit(chosen: Alternative, x: Floats, cut: Flags, kind: str) -> list[str]:
    """Return warnings about a poor fit, or raise DataError if it is far off and was not asked for."""
    assert chosen.distribution is not None
    warnings = []
    complete = int((~cut).sum())
    if chosen.ks > KS_CRITICAL / math.sqrt(complete):
        text = f"the durations differ from {chosen.family} (KS distance {chosen.ks:.3f})"
        # If most are censored, the Kaplan-Meier estimate itself ends in large jumps.
        if kind == "auto" and chosen.ks > MAX_KS and 2 * complete > len(x):
            help = "fit each mode separately and mix them, or name a family to use it anyway"
            message = f"no family fits the censored durations: {text}"
            raise make_error(DataError, "E0812", message, help=help)
        warnings.append(text)
    mean = chosen.distribution.mean()
    values = chosen.distribution.quantile((np.arange(10_000) + 0.5) / 10_000)
    if mean > 2 * np.minimum(values, x.max()).mean():
        text = f"most of the mean of {chosen.family}, {mean:.3g} s, lies beyond all durations"
        if kind == "auto" and mean > 100 * x.max():
            help = "record with a longer timeout, or name a family whose tail you trust"
            raise make_error(
                DataError, "E0812", f"the data do not bound the mean: {text}", help=help
            )
        warnings.append(f"{text}, so it rests on the choice of the family")
    elif mean < 0.98 * x.mean():
        warnings.append(
            f"the fitted mean is below {x.mean():.4g} s, that of the recorded durations"
        )
    limit = np.median(x[cut])
    observed = (x >= limit).sum()
    expected = len(x) * (1 - float(chosen.distribution.cdf(limit)))
    if observed > 1.25 * expected + 3 * math.sqrt(expected + 1):
        warnings.append(
            f"the tail of {chosen.family} is too light: {observed} durations reach the median of "
            f"the censored ones, but it predicts {expected:.3g}"
        )
    return warnings


def _censored_candidate(name: str, x: Floats, cut: Flags) -> Alternative:
    try:
        distribution = estimate_censored(name, x, cut)
    except ValueError as error:
        return Alternative(family=name, note=str(error))
    k = ESTIMATED[name].parameters(distribution)
    complete = int((~cut).sum())
    return score_candidate(
        name,
        distribution,
        k,
        censored_likelihood(distribution, x, cut),
        complete,
        censored_distance(distribution, x, cut),
    )
