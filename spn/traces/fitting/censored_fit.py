"""Choosing and checking a family for right-censored durations.

:mod:`spn.traces.fitting.censored` has the estimators.
"""

import math
from collections.abc import Sequence
from dataclasses import replace
from itertools import takewhile

import numpy as np

from spn.core.arrays import Flags, Floats
from spn.core.distributions.base import Distribution
from spn.core.distributions.empirical import Empirical
from spn.core.distributions.mixture import Mixture
from spn.core.errors import DataError, make_error
from spn.core.expr.nodes import exact
from spn.traces.fitting.binning import Groups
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
    MIXTURES,
    censor_late,
    censored_distance,
    censored_likelihood,
    complete_kaplan_meier,
    estimate_censored,
    reestimate_censored,
    unobserved_share,
)
from spn.traces.fitting.families import ESTIMATED
from spn.traces.fitting.goodness_of_fit import grid_of, spread_ties
from spn.traces.fitting.identifiability import find_undetermined, is_mean_extrapolated
from spn.traces.fitting.maxima import match_mean
from spn.traces.fitting.options import RANKED_FAMILIES, FitOptions
from spn.traces.fitting.result import REQUESTED, Alternative, Fit

MAX_ASSUMED_TAIL = 0.05  # probability for which a family that fits poorly may supply the values
MAX_SHORTFALL = 0.02  # relative amount by which a mean may be too low without a warning
NO_SUPPORT = "a single family has a lower BIC"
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
    prepared = _prepare(x, cut) if options.kind in RANKED_FAMILIES else (x, cut)
    names = CENSORED if options.kind == "auto" else (options.kind,)
    candidates = sorted(
        (_censored_candidate(name, x, cut, prepared, options) for name in names),
        key=lambda a: getattr(a, options.criterion),
    )
    if options.kind == "auto":
        candidates = _screen_mixtures(candidates, *prepared)
        chosen, reason = choose_unskipped(candidates, options.criterion)
        doubts = _check_skipped(candidates[0], chosen)
    else:
        chosen, reason = candidates[0], REQUESTED
        doubts = _check_named_mixture(chosen, *prepared)
    if chosen.distribution is None:
        raise make_unfitted_error(chosen)
    fitted = replace(
        build_fit(chosen, len(x), reason, candidates, options),
        warnings=(*warnings, *doubts),
        censored=int(cut.sum()),
    )
    # If most of it comes from the fit itself, the Kaplan-Meier distribution is no standard.
    if options.kind == "auto" and unobserved_share(x, cut) < 0.5:
        fitted = _match_kaplan_meier(fitted, x, cut)
    if fitted.family != chosen.family and unobserved_share(x, cut) <= MAX_ASSUMED_TAIL:
        return fitted
    return replace(
        fitted, warnings=(*fitted.warnings, *_check_censored_fit(chosen, x, cut, options.kind))
    )


def build_fit(
    chosen: Alternative, n: int, reason: str, candidates: Sequence[Alternative], options: FitOptions
) -> Fit:
    """Return the fit to `n` durations whose own moments are unknown."""
    assert chosen.distribution is not None
    return Fit(
        distribution=chosen.distribution,
        family=chosen.family,
        parameters=get_parameters(chosen.distribution),
        n=n,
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
        source=options.source,
        seed=options.seed,
    )


def _prepare(x: Floats, cut: Flags) -> tuple[Floats, Flags]:
    """Remove the artefacts that a mixture would fit: ties from a coarse clock, and late endings."""
    untied = x.copy()
    untied[~cut] = spread_ties(x[~cut], grid_of(x[~cut]))
    return censor_late(untied, cut)


def _screen_mixtures(candidates: Sequence[Alternative], x: Floats, cut: Flags) -> list[Alternative]:
    """Give each mixture that must not be chosen a note that says why.

    AICc now and then accepts a component that fits only noise. That is harmless within the range of
    the data, but here the component would supply the tail. So BIC must support the mixture too.
    """
    single_bic = min(a.bic for a in candidates if a.family not in MIXTURES)
    return [
        replace(
            a, note=find_undetermined(a.distribution, x, cut) if a.bic < single_bic else NO_SUPPORT
        )
        if isinstance(a.distribution, Mixture)
        else a
        for a in candidates
    ]


def choose_unskipped(candidates: Sequence[Alternative], criterion: str) -> tuple[Alternative, str]:
    """Select among the sorted candidates that have no note, and give the reason."""
    chosen, reason = prefer_simplest([a for a in candidates if not a.note] or candidates, criterion)
    skipped = [f"{a.family} ({a.note})" for a in takewhile(lambda a: a.note, candidates)]
    return chosen, f"skipped {', '.join(skipped)}; of the rest: {reason}" if skipped else reason


def _check_skipped(best: Alternative, chosen: Alternative) -> list[str]:
    """Warn if the best score shows a slow mode whose length the data leave open."""
    if best.note in ("", NO_SUPPORT) or best.distribution is None or chosen.distribution is None:
        return []
    if best.distribution.mean() < (1 + MAX_SHORTFALL) * chosen.distribution.mean():
        return []
    return [
        f"the mean may be far too low: {best.family} fits better, but {best.note}; record with a "
        "longer timeout"
    ]


def _check_named_mixture(chosen: Alternative, x: Floats, cut: Flags) -> list[str]:
    mixture = chosen.distribution
    if isinstance(mixture, Mixture) and (note := find_undetermined(mixture, x, cut)):
        return [f"the data do not determine the tail of {chosen.family}: {note}"]
    return []


def _match_kaplan_meier(fitted: Fit, x: Floats, cut: Flags) -> Fit:
    """Give a fit the Kaplan-Meier mean, or replace it by that estimate if their maxima differ."""
    estimate = complete_kaplan_meier(x, cut, fitted.distribution)
    n = int((~cut).sum())
    levels = (np.arange(n) + 0.5) / n
    sample = np.quantile(estimate.values, levels, weights=estimate.weights, method="inverted_cdf")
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
            family="empirical",
            log_likelihood=math.nan,
            aicc=math.nan,
            bic=math.nan,
            ks=math.nan,
            reason=reason,
            warnings=(*fitted.warnings, warning),
        )
    distribution = (
        _to_empirical(estimate) if mismatch else match_mean(fitted.distribution, estimate.mean())
    )
    return replace(
        fitted,
        distribution=distribution,
        parameters=get_parameters(distribution),
        mean=distribution.mean(),
        cv=distribution.cv(),
        matches_mean=not mismatch,
    )


def _to_empirical(estimate: Groups) -> Empirical:
    values = tuple(map(exact, estimate.values.tolist()))
    return Empirical(values=values, weights=tuple(estimate.weights.tolist()))


def refit_censored(fitted: Fit, start: Distribution, x: Floats, cut: Flags) -> Distribution:
    """Repeat a fit on other positive durations without choosing again, or raise ValueError.

    `start` is the fitted distribution of the positive durations.
    """
    if cut.all():
        raise ValueError("all durations drawn are censored")
    family = fitted.family
    if family == "empirical":
        best, _ = choose_unskipped(fitted.alternatives, fitted.criterion)
        assert best.distribution is not None
        family, start = best.family, best.distribution
    prepared = _prepare(x, cut) if fitted.alternatives or family in MIXTURES else (x, cut)
    model = reestimate_censored(family, start, *prepared)
    if fitted.family == "empirical":
        return _to_empirical(complete_kaplan_meier(x, cut, model))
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
    if is_mean_extrapolated(chosen.distribution, float(x.max())):
        text = f"most of the mean of {chosen.family}, {mean:.3g} s, lies beyond all durations"
        if kind == "auto" and mean > 100 * x.max():
            help = "record with a longer timeout, or name a family whose tail you trust"
            raise make_error(
                DataError, "E0812", f"the data do not bound the mean: {text}", help=help
            )
        warnings.append(f"{text}, so it rests on the choice of the family")
    elif mean < (1 - MAX_SHORTFALL) * x.mean():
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


def _censored_candidate(
    name: str, x: Floats, cut: Flags, prepared: tuple[Floats, Flags], options: FitOptions
) -> Alternative:
    estimator = ESTIMATED[name]
    complete = int((~prepared[1]).sum())
    if options.kind == "auto" and complete < estimator.least:
        return Alternative(family=name, note=f"tried from {estimator.least} complete durations on")
    try:
        distribution = estimate_censored(name, *prepared, options.criterion)
    except ValueError as error:
        return Alternative(family=name, note=str(error))
    return score_candidate(
        name,
        distribution,
        estimator.parameters(distribution),
        censored_likelihood(distribution, *prepared),
        complete,
        censored_distance(distribution, x, cut),
    )
