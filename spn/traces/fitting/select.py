"""Fitting a distribution to durations and choosing its family."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, fields, replace

import numpy as np

from spn.core.distributions.base import Distribution, Floats
from spn.core.distributions.coxian import Coxian
from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.erlang import Erlang
from spn.core.distributions.exponential import Exponential
from spn.core.distributions.family import assign
from spn.core.distributions.hyperexponential import HyperExponential
from spn.core.distributions.hypoexponential import HypoExponential
from spn.core.distributions.mixture import Mixture
from spn.core.errors import DataError, closest_match, make_error
from spn.core.expr.nodes import exact
from spn.traces.fitting.arrays import Flags
from spn.traces.fitting.censored import (
    CENSORED,
    censored_distance,
    censored_likelihood,
    estimate_censored,
)
from spn.traces.fitting.clean import FEW, Sample, clean, equal, remarks
from spn.traces.fitting.cross_validation import cross_validated
from spn.traces.fitting.density import log_density
from spn.traces.fitting.estimate import DISCRETE
from spn.traces.fitting.families import AUTO, ESTIMATED
from spn.traces.fitting.goodness_of_fit import (
    SAMPLES,
    Goodness,
    Steps,
    assess,
    distance,
    grid_of,
    steps_of,
    unrounded,
)
from spn.traces.fitting.independence import independence
from spn.traces.fitting.maxima import STANDARD_ERRORS, find_mismatch, match_mean
from spn.traces.fitting.method_of_moments import MOMENTS, by_moments
from spn.traces.fitting.result import Alternative, Fit
from spn.traces.fitting.smooth import smooth

ALIASES = {
    "deterministic": "det",
    "exponential": "exp",
    "hyperexponential": "hyperexp",
    "constant": "det",
    "smoothed": "smooth",
}
CRITERIA = ("aicc", "bic")
METHODS = ("likelihood", "moments")
LEAST = 5  # durations for a choice of family
FAR, IMPROBABLE = 0.2, 0.01  # KS distance and p-value at which no family will do
STEADY = 0.01  # cv below which the shape of a distribution hardly matters
# difference of a criterion that tells nothing (Burnham and Anderson 2002, section 2.6)
AS_GOOD = 2.0
MANY_PHASES = 20
# durations that all families are fitted to, and how many are drawn from more
MOST, TAKEN = 1_000_000, 200_000

NOT_BY_LIKELIHOOD = {**DISCRETE, "smooth": smooth}


@dataclass(frozen=True, slots=True, kw_only=True)
class _Wish:
    """What the caller asked for, checked."""

    kind: str
    criterion: str
    method: str
    every: bool
    seed: int
    samples: int
    resolution: float
    source: str

    def rng(self) -> np.random.Generator:
        return np.random.default_rng(self.seed)


@dataclass(frozen=True, slots=True)
class _Data:
    """Durations in their order, the steps of their distribution function, the grid of their clock,
    and the durations as they were before it rounded them
    (:func:`spn.traces.fitting.goodness_of_fit.unrounded`), with their steps: what densities are
    fitted to.
    """

    x: Floats
    steps: Steps
    grid: float
    before: Floats
    before_steps: Steps


def _data(x: Floats) -> _Data:
    grid, steps = grid_of(x), steps_of(x)
    before = unrounded(x, grid)
    return _Data(x, steps, grid, before, steps if before is x else steps_of(before))


# of distributions tried far from the durations
@np.errstate(divide="ignore", over="ignore", invalid="ignore", under="ignore")
def fit(
    durations: Sequence[float] | Floats,
    family: str = "auto",
    criterion: str = "aicc",
    *,
    method: str = "likelihood",
    zeros: str = "mass",
    censored: Sequence[bool] | Flags | None = None,
    every: bool = False,
    seed: int = 0,
    samples: int = SAMPLES,
    resolution: float = 0.0,
    source: str = "",
) -> Fit:
    """Fit a distribution to durations in seconds.

    ``family``: auto, or one of those of :data:`spn.traces.fitting.families.ESTIMATED` by maximum
    likelihood (exp, erlang, gamma, lognormal, weibull, normal, uniform, triangular, beta, pareto;
    hyperexp of two branches; hypoexp; coxian, any acyclic phase-type distribution of at most five
    phases, and ph, the same written as a matrix; hyper_erlang; mix_lognormal; shifted_exp,
    shifted_gamma, shifted_lognormal, shifted_weibull: a floor plus a tail), or det (the mean),
    empirical (the durations themselves), smooth (these with a piecewise linear quantile function
    that keeps mean and variance). ``method``: likelihood, or moments, which takes a family that is
    named.

    ``auto`` takes det where all durations are equal (within 1e-9 of the mean or ``resolution``
    seconds); else the family with the lowest ``criterion`` (aicc, Akaike's corrected for small
    samples, or bic), though among those less than 2 above it, which are as good, the one of fewest
    exponential phases up to 20, since exact solvers can take that, or else of fewest parameters;
    and where even that one is far off (KS distance above 0.2 with p below 0.01, cv above 1 %) the
    empirical distribution, with a warning. A constant and an empirical distribution have no
    density, so the criteria cannot weigh them against the others.

    The distribution that ``auto`` returns is rescaled to the sample mean. Families that miss the
    mean or the expected maximum of up to n / 4 durations by more than sampling error are skipped
    (:mod:`spn.traces.fitting.maxima`); if all do, the empirical distribution is used. Likelihoods
    and tests of fit describe the estimate before rescaling. Censored durations are exempt.

    ``zeros``: mass (the default) makes the distribution mix(p: det(0), 1 - p: …) with the share of
    zeros for p; drop leaves them out with a warning; refuse refuses. ``censored``: which durations
    were cut short, so that only a lower bound is known; then exp, erlang, gamma, lognormal, weibull
    and hyperexp are fitted, the distance is that from the product-limit estimate, and there are no
    p-values.

    Of more than 1,000,000 durations ``auto`` compares the families on 200,000 of them, drawn at
    random with ``seed``, and fits the one chosen to all; a warning says so, and the figures of the
    alternatives are those of the 200,000.

    ``samples`` of the parametric bootstrap give the p-values (0: none), drawn with ``seed``; with
    ``every`` the alternatives get theirs and the cross-validated log-likelihood too.
    Raises DataError: E0810 too few, E0811 an unknown word, E0812 a family that cannot be fitted,
    E0813 negative or undefined.
    """
    wish = _Wish(
        kind=_family(family),
        criterion=_word("criterion", criterion, CRITERIA),
        method=_word("method", method, METHODS),
        every=every,
        seed=seed,
        samples=samples,
        resolution=resolution,
        source=source,
    )
    sample = clean(durations, censored, zeros)
    tested = independence(sample.x) if sample.cut is None else None
    warnings = [
        *sample.warnings,
        *(remarks(sample.x, sample.numbers, resolution, tested) if sample.cut is None else []),
    ]
    found = replace(_positive(sample, wish, warnings), independence=tested)
    result = _with_zeros(found, sample) if sample.zeros and sample.keeps_zeros else found
    assign(result.distribution, sample_size=result.n)
    return result


def _positive(sample: Sample, wish: _Wish, warnings: list[str]) -> Fit:
    """The fit to the positive durations."""
    x = sample.x
    if sample.cut is not None:
        return _censored_fit(x, sample.cut, wish, warnings)
    if wish.kind in NOT_BY_LIKELIHOOD or (wish.kind == "auto" and equal(x, wish.resolution)):
        alike = (
            "all durations are equal" if len(x) > 1 else "one duration tells nothing of a spread"
        )
        kind, reason = ("det", alike) if wish.kind == "auto" else (wish.kind, "as asked")
        return _without_density(x, kind, reason, warnings, wish)
    if wish.kind != "auto":
        data = _data(x)
        chosen = (
            _by_moments(wish.kind, data)
            if wish.method == "moments"
            else _estimated(wish.kind, data, wish.criterion)
        )
        if chosen.distribution is None:
            raise make_error(
                DataError,
                "E0812",
                f"{wish.kind} cannot be fitted: {chosen.note}",
                help="try family=auto",
            )
        return _finished(
            data,
            chosen,
            "as asked" + (", by moments" if wish.method == "moments" else ""),
            (),
            warnings,
            wish,
        )
    if wish.method == "moments":
        raise make_error(
            DataError, "E0811", "moments choose no family", help="name one: " + ", ".join(MOMENTS)
        )
    if len(x) < LEAST:
        raise make_error(
            DataError,
            "E0810",
            f"{len(x)} durations are too few to choose a family",
            help=f"record at least {LEAST}, better {FEW}",
        )
    return _chosen(x, warnings, wish)


def _chosen(x: Floats, warnings: list[str], wish: _Wish) -> Fit:
    """The family chosen; of more than :data:`MOST` durations on a sample of :data:`TAKEN` of them,
    and then fitted to all.
    """
    few = len(x) <= MOST
    part = _data(x if few else wish.rng().choice(x, TAKEN, replace=False, shuffle=False))
    tried = sorted(
        (_estimated(name, part, wish.criterion, auto=True) for name in AUTO),
        key=lambda a: getattr(a, wish.criterion),
    )
    chosen, reason = _choose_matching(tried, wish.criterion, part.x)
    if wish.every:
        tried = [_detailed(a, part, wish) for a in tried]
    if chosen is None:
        return _without_density(
            x,
            "empirical",
            reason,
            [*warnings, f"{reason}; the durations themselves are used"],
            wish,
            tuple(tried),
        )
    if few:
        result = _finished(part, chosen, reason, tuple(tried), warnings, wish)
    else:
        told = (
            f"of {len(x)} durations {TAKEN}, drawn at random, were used to compare the families; "
            "the one chosen was fitted to all"
        )
        whole = _data(x)
        result = _finished(
            whole, _to_all(chosen, whole), reason, tuple(tried), [told, *warnings], wish
        )
    if _hopeless(result):
        return _fallback(x, result, wish)
    distribution = match_mean(result.distribution, result.mean)
    return replace(
        result, distribution=distribution, parameters=_parameters(distribution), matches_mean=True
    )


def _choose_matching(
    tried: Sequence[Alternative], criterion: str, x: Floats
) -> tuple[Alternative | None, str]:
    """The preferred family that reproduces the mean and the maxima of ``x``, and the reason."""
    mean, deviation = float(x.mean()), float(x.std())
    remaining = [a for a in tried if a.distribution is not None]
    skipped: list[str] = []
    while any(math.isfinite(a.cv) for a in remaining):
        chosen, reason = _choice(remaining, criterion, deviation / mean)
        assert chosen.distribution is not None
        if abs(chosen.distribution.mean() - mean) > STANDARD_ERRORS * deviation / math.sqrt(len(x)):
            mismatch: str | None = (
                f"its mean is {chosen.distribution.mean():.4g} s, the sample's {mean:.4g} s"
            )
        else:
            mismatch = find_mismatch(match_mean(chosen.distribution, mean), x)
        if mismatch is None:
            return (
                chosen,
                f"skipped {', '.join(skipped)}; of the rest: {reason}" if skipped else reason,
            )
        skipped.append(chosen.family if skipped else f"{chosen.family} ({mismatch})")
        remaining.remove(chosen)
    return None, "no family reproduces the mean and the expected maxima of the sample"


def _to_all(chosen: Alternative, data: _Data) -> Alternative:
    """The family and orders chosen on a part, fitted to all durations; E0812 where these do not
    admit it.
    """
    assert chosen.distribution is not None
    estimator = ESTIMATED[chosen.family]
    try:
        return _with_figures(
            chosen.family,
            estimator.refit(chosen.distribution, data.before),
            estimator.parameters(chosen.distribution),
            data,
        )
    except ValueError as problem:
        raise make_error(
            DataError,
            "E0812",
            f"{chosen.family} cannot be fitted to all durations: {problem}",
            help="name another",
        ) from None


def _family(name: str) -> str:
    kind = ALIASES.get(str(name).lower(), str(name).lower())
    known = ["auto", *ESTIMATED, *NOT_BY_LIKELIHOOD]
    if kind not in known:
        near = closest_match(kind, [*known, *ALIASES])
        raise make_error(
            DataError,
            "E0811",
            f"no family {name!r} can be fitted",
            help=f"did you mean {near}?" if near else ", ".join(known),
        )
    return kind


def _word(what: str, given: str, known: Sequence[str]) -> str:
    if str(given).lower() not in known:
        raise make_error(DataError, "E0811", f"no {what} {given!r}", help=" or ".join(known))
    return given.lower()


# --- one family -----------------------------------------------------------------------------------


def _estimated(name: str, data: _Data, criterion: str, auto: bool = False) -> Alternative:
    estimator = ESTIMATED[name]
    if auto and len(data.x) < estimator.least:
        return Alternative(family=name, note=f"tried from {estimator.least} durations on")
    try:
        distribution = estimator.estimate(data.before, criterion)
        return _with_figures(name, distribution, estimator.parameters(distribution), data)
    except ValueError as problem:
        return Alternative(family=name, note=str(problem))


def _with_figures(
    name: str, distribution: Distribution, parameters: int, data: _Data
) -> Alternative:
    values, counts = data.before_steps
    return _scored(
        name,
        distribution,
        parameters,
        float(log_density(distribution, values) @ counts),
        len(data.x),
        distance(distribution, data.x, data.steps),
    )


def _by_moments(name: str, data: _Data) -> Alternative:
    if name not in MOMENTS:
        return Alternative(
            family=name,
            note=f"there is no fit of {name} by moments; there is one of {', '.join(MOMENTS)}",
        )
    try:
        distribution = by_moments(name, data.x)
        scored = _with_figures(
            name,
            distribution,
            ESTIMATED[name].parameters(distribution) if name != "hyper_erlang" else 3,
            data,
        )
    except ValueError as problem:
        return Alternative(family=name, note=str(problem))
    return (
        scored
        if scored.distribution is not None
        else replace(
            scored, distribution=distribution, ks=distance(distribution, data.x, data.steps)
        )
    )


def _scored(
    name: str, distribution: Distribution, k: int, log_likelihood: float, n: int, ks: float
) -> Alternative:
    if not math.isfinite(log_likelihood):
        return Alternative(family=name, parameters=k, note="its likelihood of these durations is 0")
    return Alternative(
        family=name,
        distribution=distribution,
        parameters=k,
        log_likelihood=log_likelihood,
        aicc=2 * k
        - 2 * log_likelihood
        + (2 * k * (k + 1) / (n - k - 1) if n > k + 1 else math.inf),
        bic=k * math.log(n) - 2 * log_likelihood,
        ks=ks,
        cv=distribution.cv(),
    )


def _detailed(a: Alternative, data: _Data, wish: _Wish) -> Alternative:
    """With p-values and the cross-validated log-likelihood."""
    if a.distribution is None:
        return a
    found = _goodness(a, data, wish)
    distribution, estimator = a.distribution, ESTIMATED[a.family]
    score = cross_validated(
        lambda part: estimator.refit(distribution, part), data.before, wish.rng()
    )
    return replace(a, ad=found.ad, p_value=found.ks_p, ad_p_value=found.ad_p, cross_validated=score)


def _goodness(a: Alternative, data: _Data, wish: _Wish) -> Goodness:
    distribution = a.distribution
    assert distribution is not None

    def refit(drawn: Floats) -> Distribution:
        return (
            by_moments(a.family, drawn)
            if wish.method == "moments"
            else ESTIMATED[a.family].refit(distribution, unrounded(drawn, data.grid))
        )

    return assess(distribution, data.x, refit, wish.rng(), wish.samples, data.grid, data.steps)


def _finished(
    data: _Data,
    chosen: Alternative,
    reason: str,
    alternatives: tuple[Alternative, ...],
    warnings: list[str],
    wish: _Wish,
) -> Fit:
    x = data.x
    if chosen.distribution is None:
        raise make_error(
            DataError,
            "E0812",
            "no family can be fitted to these durations",
            help="; ".join(a.note for a in alternatives),
        )
    known = next(
        (
            a
            for a in alternatives
            if a.family == chosen.family
            and a.p_value is not None
            and a.distribution == chosen.distribution
        ),
        None,
    )
    if known is not None:
        found = Goodness(ks=known.ks, ad=known.ad, ks_p=known.p_value, ad_p=known.ad_p_value)
    else:
        found = _goodness(chosen, data, wish)
    return Fit(
        distribution=chosen.distribution,
        family=chosen.family,
        parameters=_parameters(chosen.distribution),
        n=len(x),
        mean=float(x.mean()),
        cv=float(x.std() / x.mean()),
        log_likelihood=chosen.log_likelihood,
        aicc=chosen.aicc,
        bic=chosen.bic,
        ks=chosen.ks,
        p_value=found.ks_p,
        ad=found.ad,
        ad_p_value=found.ad_p,
        cross_validated=known.cross_validated if known is not None else math.nan,
        criterion=wish.criterion,
        reason=reason,
        alternatives=alternatives,
        warnings=tuple(warnings + _verdict(chosen.ks, found.ks_p)),
        method=wish.method,
        source=wish.source,
        seed=wish.seed,
    )


def _verdict(ks: float, p: float | None) -> list[str]:
    if p is None or p >= IMPROBABLE:
        return []
    size = "far" if ks > FAR else "slightly" if ks < 0.02 else "visibly"
    return [f"the durations differ {size} from this distribution (KS distance {ks:.3f}, p {p:.3f})"]


# --- the choice -----------------------------------------------------------------------------------


def _choice(tried: Sequence[Alternative], criterion: str, cv: float) -> tuple[Alternative, str]:
    """The best family with a variance, or one as good: without one no mean of a queue exists, and
    recorded durations always have one. Of durations that hardly vary the mean counts and not the
    shape: a family of two parameters does.
    """
    finite = [a for a in tried if a.distribution is None or math.isfinite(a.cv)]
    chosen, reason = _among(finite, criterion)
    simple = [a for a in finite if a.distribution is not None and a.parameters <= 2]
    if cv < STEADY and chosen.parameters > 2 and simple:
        return simple[
            0
        ], f"the durations vary by {100 * cv:.2g} %, so that two parameters are enough"
    if tried[0] is not finite[0]:
        gap = getattr(chosen, criterion) - getattr(tried[0], criterion)
        reason += f"; {tried[0].family}, {gap:.2f} lower, has no variance"
    return chosen, reason


def _among(tried: Sequence[Alternative], criterion: str) -> tuple[Alternative, str]:
    """The best family, or one as good: that of the fewest phases which exact solvers can take, or
    else of the fewest parameters.
    """
    best, name = tried[0], criterion.upper().replace("AICC", "AICc")
    equals = [
        a
        for a in tried
        if a.distribution is not None and getattr(a, criterion) - getattr(best, criterion) < AS_GOOD
    ]
    solvable = [(n, a) for a in equals if (n := _phases(a.distribution)) <= MANY_PHASES]
    if solvable:
        phases, chosen = min(solvable, key=lambda pair: (pair[0], pair[1].parameters))
        why = (
            f"exact solvers can take it ({phases} phases)"
            if phases > 1
            else "exact solvers can take it (1 phase)"
        )
    else:
        # the first, which is the best, among those of equally many
        chosen = min(equals, key=lambda a: a.parameters, default=best)
        why = f"it has {chosen.parameters} parameters instead of {best.parameters}"
    if chosen is not best:
        gap = getattr(chosen, criterion) - getattr(best, criterion)
        return chosen, f"{name} only {gap:.2f} above that of {best.family}, and {why}"
    second = next((a for a in tried[1:] if a.distribution is not None), None)
    if second is None:
        return best, "the only family that can be fitted"
    return (
        best,
        f"lowest {name}, {getattr(second, criterion) - getattr(best, criterion):.2f} below "
        f"{second.family}",
    )


def _phases(distribution: Distribution | None) -> int:
    """Phases of the distribution, or more than :data:`MANY_PHASES` where it has none."""
    match distribution:
        case Exponential():
            return 1
        case Erlang(k=k):
            return k
        case HyperExponential(rates=rates) | HypoExponential(rates=rates) | Coxian(rates=rates):
            return len(rates)
        case Mixture(parts=parts):
            return sum(_phases(part) for _, part in parts)
    return MANY_PHASES + 1


def _hopeless(result: Fit) -> bool:
    return (
        result.ks > FAR
        and result.cv > STEADY
        and result.p_value is not None
        and result.p_value < IMPROBABLE
    )


def _fallback(x: Floats, rejected: Fit, wish: _Wish) -> Fit:
    reason = f"no family comes near: the best, {rejected.family}, has KS distance {rejected.ks:.3f}"
    hint = (
        f"{reason}; the durations themselves are used (exact solvers cannot take them; "
        f"family={rejected.family} forces that distribution)"
    )
    own = [w for w in rejected.warnings if not w.startswith("the durations differ")]
    return _without_density(x, "empirical", reason, [*own, hint], wish, rejected.alternatives)


# --- distributions without a likelihood, zeros, censored durations --------------------------------


def _without_density(
    x: Floats,
    name: str,
    reason: str,
    warnings: list[str],
    wish: _Wish,
    tried: tuple[Alternative, ...] = (),
) -> Fit:
    distribution = NOT_BY_LIKELIHOOD[name](x)
    cv = float(x.std() / x.mean()) if np.ptp(x) > 0 else 0.0
    constant = name == "det" and equal(x, 0.0)
    if name == "det" and not constant:
        warnings = [
            *warnings,
            f"a constant leaves out the variation of the durations (cv {cv:.4g})",
        ]
    return Fit(
        distribution=distribution,
        family=name,
        parameters=_parameters(distribution),
        n=len(x),
        mean=float(x.mean()),
        cv=cv,
        log_likelihood=math.nan,
        aicc=math.nan,
        bic=math.nan,
        ks=0.0 if constant else _step_distance(distribution, x),
        p_value=None,
        criterion="",
        reason=reason,
        alternatives=tried,
        warnings=tuple(warnings),
        source=wish.source,
        seed=wish.seed,
    )


def _step_distance(distribution: Distribution, x: Floats) -> float:
    """Also for a distribution of constants and densities, which :func:`distance` would take for
    continuous: from above at every value.
    """
    if (
        distribution.atoms() is not None
        or not isinstance(distribution, Mixture)
        or not any(isinstance(p, Deterministic) for _, p in distribution.parts)
    ):
        return distance(distribution, x)
    values, counts = np.unique(x, return_counts=True)
    after = np.cumsum(counts) / len(x)
    below = np.abs(after - counts / len(x) - distribution.cdf(np.nextafter(values, 0)))
    return float(max(np.abs(after - distribution.cdf(values)).max(), below.max()))


def _with_zeros(found: Fit, sample: Sample) -> Fit:
    """The distribution with its mass at 0; the figures of fit stay those of the positive durations,
    the criteria gain the share of zeros.
    """
    n = found.n + sample.zeros
    p = sample.zeros / n
    chance = sample.zeros * math.log(p) + found.n * math.log1p(-p)
    distribution = Mixture(parts=((p, Deterministic(value=exact(0))), (1 - p, found.distribution)))
    second = (1 - p) * found.mean**2 * (1 + found.cv**2)
    mean = (1 - p) * found.mean
    return replace(
        found,
        distribution=distribution,
        parameters={"zero": p, **found.parameters},
        n=n,
        mean=mean,
        cv=math.sqrt(max(second - mean**2, 0.0)) / mean,
        log_likelihood=found.log_likelihood + chance,
        aicc=found.aicc - 2 * chance + 2,
        bic=found.bic - 2 * chance + math.log(n),
        zeros=sample.zeros,
    )


def _censored_fit(x: Floats, cut: Flags, wish: _Wish, warnings: list[str]) -> Fit:
    if wish.kind != "auto" and wish.kind not in CENSORED:
        text = f"{wish.kind} cannot be fitted to durations that were cut short"
        raise make_error(DataError, "E0812", text, help="one of " + ", ".join(CENSORED))
    if wish.method == "moments":
        raise make_error(
            DataError,
            "E0812",
            "durations that were cut short have no moments to match",
            help="method=likelihood",
        )
    names = CENSORED if wish.kind == "auto" else (wish.kind,)
    tried = sorted(
        (_censored(name, x, cut) for name in names), key=lambda a: getattr(a, wish.criterion)
    )
    chosen, reason = (
        _among(tried, wish.criterion) if wish.kind == "auto" else (tried[0], "as asked")
    )
    if chosen.distribution is None:
        raise make_error(
            DataError,
            "E0812",
            f"{chosen.family} cannot be fitted: {chosen.note}",
            help="try family=auto",
        )
    share = (
        f"{int(cut.sum())} of {len(x)} durations were cut short: only that they are longer is "
        "used; no p-values"
    )
    return Fit(
        distribution=chosen.distribution,
        family=chosen.family,
        parameters=_parameters(chosen.distribution),
        n=len(x),
        mean=chosen.distribution.mean(),
        cv=chosen.distribution.cv(),
        log_likelihood=chosen.log_likelihood,
        aicc=chosen.aicc,
        bic=chosen.bic,
        ks=chosen.ks,
        p_value=None,
        criterion=wish.criterion,
        reason=reason,
        alternatives=tuple(tried) if wish.kind == "auto" else (),
        warnings=(*warnings, share),
        censored=int(cut.sum()),
        source=wish.source,
        seed=wish.seed,
    )


def _censored(name: str, x: Floats, cut: Flags) -> Alternative:
    try:
        distribution = estimate_censored(name, x, cut)
    except ValueError as problem:
        return Alternative(family=name, note=str(problem))
    k = ESTIMATED[name].parameters(distribution)
    complete = int((~cut).sum())
    return _scored(
        name,
        distribution,
        k,
        censored_likelihood(distribution, x, cut),
        complete,
        censored_distance(distribution, x, cut),
    )


def _parameters(distribution: Distribution) -> dict[str, object]:
    return {f.name: getattr(distribution, f.name) for f in fields(distribution) if f.init}
