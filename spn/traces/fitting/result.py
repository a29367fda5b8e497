"""What a fit returns."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from typing import Any

from spn.core.display import NotebookDisplay
from spn.core.distributions.base import Distribution, Style
from spn.core.result import value_to_json
from spn.traces.fitting.independence import Independence

_FIGURES = ("ks", "p_value", "ad", "ad_p_value", "cross_validated")


@dataclass(frozen=True, slots=True, kw_only=True)
class Alternative:
    """One family tried: its distribution and figures, or ``note``, why it could not be fitted.

    Criteria are per whole sample; lower is better. ``cv`` is the distribution's. ``ad`` (the
    Anderson-Darling statistic), the p-values of ``ks`` and ``ad`` and ``cross_validated`` (mean
    log-density per duration left out of the fit) only where they were asked for.
    """

    family: str
    distribution: Distribution | None = None
    parameters: int = 0
    log_likelihood: float = math.nan
    aicc: float = math.inf
    bic: float = math.inf
    ks: float = math.nan
    cv: float = math.nan
    ad: float = math.nan
    p_value: float | None = None
    ad_p_value: float | None = None
    cross_validated: float = math.nan
    note: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Fit(NotebookDisplay):
    """A distribution fitted to durations in seconds.

    ``parameters``: those of ``distribution`` by name. ``n``, ``mean``, ``cv``: of the durations
    used. ``log_likelihood``, ``aicc``, ``bic``: nan for a discrete distribution, which has no
    density. ``ks``: Kolmogorov-Smirnov distance, ``ad``: Anderson-Darling statistic, with
    ``p_value`` and ``ad_p_value`` by parametric bootstrap, since the parameters were estimated from
    the same durations; None where there is none. ``cross_validated``: see :class:`Alternative`.
    ``alternatives``: every family tried, best first. ``reason``: why this one. ``warnings``: what
    to know before trusting it. ``independence``: None where there are too few durations. ``zeros``:
    how many durations of 0 the distribution holds as a mass there; figures of fit are then those of
    the others. ``censored``: how many were cut short; ``mean`` and ``cv`` are then those of the
    distribution. ``source``: file and operation. ``matches_mean``: ``distribution`` is the estimate
    rescaled to the sample mean.
    """

    distribution: Distribution
    family: str
    parameters: Mapping[str, Any]
    n: int
    mean: float
    cv: float
    log_likelihood: float
    aicc: float
    bic: float
    ks: float
    p_value: float | None
    criterion: str
    reason: str
    alternatives: tuple[Alternative, ...] = ()
    warnings: tuple[str, ...] = ()
    source: str = ""
    seed: int = 0
    ad: float = math.nan
    ad_p_value: float | None = None
    cross_validated: float = math.nan
    independence: Independence | None = None
    zeros: int = 0
    censored: int = 0
    method: str = "likelihood"
    matches_mean: bool = False

    def describe(self) -> str:
        """One line: the distribution, what it was fitted to, and how well."""
        origin = f" of {self.source}" if self.source else ""
        sample = f"{self.n} duration{'' if self.n == 1 else 's'}{origin}"
        return (
            f"{_spelled(self.distribution)} from {sample}: mean {self.mean:.6g} s, cv "
            f"{self.cv:.4g}; {self._quality()}"
        )

    def literal(self) -> str:
        """The distribution as model text that reads back to the last digit: ``lognormal(mean=0.18
        s, cv=0.08)``.
        """
        return self.distribution.literal("s")

    def to_dict(self) -> dict[str, Any]:
        """Plain data for JSON; nan and infinities as the strings ``"nan"``, ``"inf"``, ``"-inf"``,
        as everywhere.
        """
        return {
            "family": self.family,
            "distribution": self.distribution.describe(),
            "literal": self.literal(),
            "parameters": {k: value_to_json(v) for k, v in self.parameters.items()},
            **{
                k: value_to_json(getattr(self, k))
                for k in ("n", "mean", "cv", "log_likelihood", "aicc", "bic", *_FIGURES)
            },
            "distribution_mean": value_to_json(self.distribution.mean()),
            "distribution_cv": value_to_json(self.distribution.cv()),
            "zeros": self.zeros,
            "censored": self.censored,
            "independence": None
            if self.independence is None
            else {k: value_to_json(v) for k, v in asdict(self.independence).items()},
            "method": self.method,
            "criterion": self.criterion,
            "reason": self.reason,
            "alternatives": [_row(a) for a in self.alternatives],
            "warnings": list(self.warnings),
            "source": self.source,
            "seed": self.seed,
        }

    def __repr__(self) -> str:
        lines = [f"Fit: {self.describe()}", f"  {self.reason}"]
        if self.alternatives:
            lines.append(f"  {'family':<17} {'AICc':>14} {'BIC':>14} {'KS':>8}  distribution")
            lines += [
                f"  {a.family:<17} {a.aicc:>14.2f} {a.bic:>14.2f} {a.ks:>8.4f}  "
                f"{_spelled(a.distribution)}"
                for a in self.alternatives
                if a.distribution
            ]
            lines += [f"  {a.family:<17} {a.note}" for a in self.alternatives if not a.distribution]
        return "\n".join([*lines, *(f"  warning: {w}" for w in self.warnings)])

    def _quality(self) -> str:
        if self.p_value is None:
            return f"KS distance {self.ks:.4f}"
        return f"KS distance {self.ks:.4f}, p {self.p_value:.3f} by parametric bootstrap"


def _spelled(distribution: Distribution) -> str:
    """The distribution as a model would hold it, to six digits."""
    return distribution.spelling(Style(unit="s"))


def _row(a: Alternative) -> dict[str, Any]:
    figures = {
        k: value_to_json(getattr(a, k)) for k in ("log_likelihood", "aicc", "bic", "cv", *_FIGURES)
    }
    return {
        "family": a.family,
        "distribution": a.distribution.describe() if a.distribution else None,
        "literal": a.distribution.literal("s") if a.distribution else None,
        "parameters": a.parameters,
        **figures,
        "note": a.note,
    }
