"""Scoring of fitted families, and the choice among them."""

import math
from collections.abc import Sequence
from dataclasses import fields

from spn.core.arrays import Floats
from spn.core.distributions.base import Distribution
from spn.core.distributions.erlang import Erlang
from spn.core.distributions.exponential import Exponential
from spn.core.distributions.hyperexponential import HyperExponential
from spn.core.distributions.mixture import Mixture
from spn.core.errors import DataError, SpnError, make_error
from spn.core.formatting import count
from spn.traces.fitting.estimate import compute_cv
from spn.traces.fitting.maxima import STANDARD_ERRORS, find_mismatch, match_mean
from spn.traces.fitting.result import Alternative

MAX_KS = 0.2  # distance above which a fit is poor
NEGLIGIBLE_CV = 0.01  # cv below which the shape of a distribution hardly matters
# Smaller differences are not meaningful (Burnham and Anderson 2002, section 2.6).
CRITERION_TOLERANCE = 2.0
MAX_PHASES = 20


def make_unfitted_error(chosen: Alternative) -> SpnError:
    """Return the error for a family that had to be used, but could not be fitted."""
    message = f"{chosen.family} cannot be fitted: {chosen.note}"
    return make_error(DataError, "E0812", message, help="omit the family to have one selected")


def choose_matching(
    candidates: Sequence[Alternative], criterion: str, x: Floats
) -> tuple[Alternative | None, str]:
    """Select a family that reproduces the mean and maxima of ``x``, and give the reason."""
    remaining = [a for a in candidates if a.distribution is not None]
    skipped: list[str] = []
    while any(math.isfinite(a.cv) for a in remaining):
        chosen, reason = _select_family(remaining, criterion, compute_cv(x))
        assert chosen.distribution is not None
        if (mismatch := compare_with_sample(chosen.distribution, x)) is None:
            return (
                chosen,
                f"skipped {', '.join(skipped)}; of the rest: {reason}" if skipped else reason,
            )
        skipped.append(chosen.family if skipped else f"{chosen.family} ({mismatch})")
        remaining.remove(chosen)
    return None, "no family reproduces the mean and the expected maxima of the sample"


def compare_with_sample(distribution: Distribution, x: Floats) -> str | None:
    """Describe how the mean or, once that is matched, an expected maximum differs from ``x``."""
    mean = float(x.mean())
    if abs(distribution.mean() - mean) > STANDARD_ERRORS * float(x.std()) / math.sqrt(len(x)):
        return f"its mean is {distribution.mean():.4g} s, the sample's {mean:.4g} s"
    return find_mismatch(match_mean(distribution, mean), x)


def score_candidate(
    name: str, distribution: Distribution, k: int, log_likelihood: float, n: int, ks: float
) -> Alternative:
    """Compute the information criteria of a distribution with `k` parameters, for `n` durations."""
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


def _select_family(
    candidates: Sequence[Alternative], criterion: str, cv: float
) -> tuple[Alternative, str]:
    """Select a family with finite variance, which finite mean queue lengths require.

    For nearly constant samples only the mean matters, so two parameters suffice.
    """
    finite = [a for a in candidates if a.distribution is None or math.isfinite(a.cv)]
    chosen, reason = prefer_simplest(finite, criterion)
    simple = [a for a in finite if a.distribution is not None and a.parameters <= 2]
    if cv < NEGLIGIBLE_CV and chosen.parameters > 2 and simple:
        return simple[
            0
        ], f"the durations vary by {100 * cv:.2g} %, so that two parameters are enough"
    if candidates[0] is not finite[0]:
        gap = getattr(chosen, criterion) - getattr(candidates[0], criterion)
        reason += f"; {candidates[0].family}, {gap:.2f} lower, has no variance"
    return chosen, reason


def prefer_simplest(candidates: Sequence[Alternative], criterion: str) -> tuple[Alternative, str]:
    """Among statistically tied candidates, prefer fewer phases, then fewer parameters."""
    best = candidates[0]
    name = criterion.upper().replace("AICC", "AICc")
    equals = [
        a
        for a in candidates
        if a.distribution is not None
        and getattr(a, criterion) - getattr(best, criterion) < CRITERION_TOLERANCE
    ]
    solvable = [(n, a) for a in equals if (n := _phases(a.distribution)) <= MAX_PHASES]
    if solvable:
        phases, chosen = min(solvable, key=lambda pair: (pair[0], pair[1].parameters))
        advantage = f"exact solvers support it ({count(phases, 'phase')})"
    else:
        # Candidates are sorted, so ties go to the better score.
        chosen = min(equals, key=lambda a: a.parameters, default=best)
        advantage = f"it has {chosen.parameters} parameters instead of {best.parameters}"
    if chosen is not best:
        gap = getattr(chosen, criterion) - getattr(best, criterion)
        return chosen, f"{name} only {gap:.2f} above that of {best.family}, and {advantage}"
    second = next((a for a in candidates[1:] if a.distribution is not None), None)
    if second is None:
        return best, "the only family that can be fitted"
    return (
        best,
        f"lowest {name}, {getattr(second, criterion) - getattr(best, criterion):.2f} below "
        f"{second.family}",
    )


def _phases(distribution: Distribution | None) -> int:
    """Count the exponential phases; above :data:`MAX_PHASES` for other families."""
    match distribution:
        case Exponential():
            return 1
        case Erlang(k=k):
            return k
        case HyperExponential(rates=rates):
            return len(rates)
        case Mixture(parts=parts):
            return sum(_phases(part) for _, part in parts)
    return MAX_PHASES + 1


def get_parameters(distribution: Distribution) -> dict[str, object]:
    """Return the parameters of a distribution by name."""
    return {f.name: getattr(distribution, f.name) for f in fields(distribution) if f.init}
