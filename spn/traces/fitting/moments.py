"""Phase-type distributions with a given mean and coefficient of variation."""

from __future__ import annotations

import math

from spn.core.distributions.base import Distribution
from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.erlang import Erlang
from spn.core.distributions.exponential import Exponential
from spn.core.distributions.hyperexponential import balanced
from spn.core.distributions.mixture import Mixture
from spn.core.errors import DataError, make_error
from spn.core.expr.nodes import exact
from spn.core.immutable import immutable

MANY_STAGES = 100  # threshold for the warning about state space size
ROUNDING = 1e-9


@immutable(kw_only=True)
class Matched:
    """A moment match, its number of stages (0 for a constant) and an optional warning."""

    distribution: Distribution
    stages: int
    warning: str = ""


def match_moments(mean: float, cv: float) -> Matched:
    """Construct a phase-type or constant distribution with the given moments.

    Parameters
    ----------
    mean : float
        Positive mean.
    cv : float
        Non-negative coefficient of variation.

    Returns
    -------
    Matched
        A constant for cv = 0; a mixture of Erlang(k-1) and Erlang(k) with a common rate for
        1/k <= cv^2 <= 1/(k-1); an exponential for cv = 1; otherwise a balanced hyperexponential.

    Raises
    ------
    DataError
        If an argument is out of range (E0813).

    References
    ----------
    Tijms, Stochastic Models (1994), appendix B.
    """
    if not (mean > 0 and math.isfinite(mean)) or not (cv >= 0 and math.isfinite(cv)):
        raise make_error(
            DataError,
            "E0813",
            f"a distribution needs a positive mean and a cv that is not negative, not {mean:g} "
            f"and {cv:g}",
        )
    square = cv * cv
    if cv == 0:
        return Matched(distribution=Deterministic(value=exact(float(mean))), stages=0)
    if abs(square - 1) < ROUNDING:
        return Matched(distribution=Exponential(rate=1 / mean), stages=1)
    if square > 1:
        return Matched(distribution=balanced(mean, cv), stages=2)
    return _erlangs(mean, square)


def _erlangs(mean: float, square: float) -> Matched:
    k = math.ceil(1 / square - ROUNDING / square)
    # At cv^2 = 1/k, up to rounding, p is 0 and the mixture reduces to Erlang(k).
    p = (k * square - math.sqrt(max(0.0, k * (1 + square) - k * k * square))) / (1 + square)
    p = min(1.0, max(0.0, p)) if p > ROUNDING else 0.0
    rate = (k - p) / mean
    warning = (
        f"{k} stages: an exact solver multiplies its states by about {k}; a constant is "
        f"det({mean:g})"
        if k >= MANY_STAGES
        else ""
    )
    if p == 0:
        return Matched(distribution=Erlang(k=k, rate=rate), stages=k, warning=warning)
    parts = ((p, Erlang(k=k - 1, rate=rate)), (1 - p, Erlang(k=k, rate=rate)))
    return Matched(distribution=Mixture(parts=parts), stages=2 * k - 1, warning=warning)
