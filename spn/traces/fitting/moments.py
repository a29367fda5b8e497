"""Phase-type distributions with a given mean and coefficient of variation."""

from __future__ import annotations

import math
from dataclasses import dataclass

from spn.core.distributions.base import Distribution
from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.erlang import Erlang
from spn.core.distributions.exponential import Exponential
from spn.core.distributions.hyperexponential import balanced
from spn.core.distributions.mixture import Mixture
from spn.core.errors import DataError, make_error
from spn.core.expr.nodes import exact

MANY = 100  # stages from which on the number of states is a worry
ROUNDING = 1e-9


@dataclass(frozen=True, slots=True, kw_only=True)
class Matched:
    """The distribution, its number of exponential stages (0 for a constant), and a warning or
    "".
    """

    distribution: Distribution
    stages: int
    warning: str = ""


def match_moments(mean: float, cv: float) -> Matched:
    """A distribution with exactly this mean and coefficient of variation that exact solvers can
    take.

    cv 0: the constant; below 1: a mixture of Erlang(k-1) and Erlang(k) of one rate, 1/k <= cv^2 <=
    1/(k-1); 1: exponential; above: two exponential branches of balanced means. Source: Tijms,
    Stochastic Models (1994), appendix B. DataError E0813 for a mean that is not positive or a
    negative cv.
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
    # at cv^2 = 1/k, and by rounding just below it, a single Erlang distribution is meant: the root
    # is 0 there and p too
    p = (k * square - math.sqrt(max(0.0, k * (1 + square) - k * k * square))) / (1 + square)
    p = min(1.0, max(0.0, p)) if p > ROUNDING else 0.0
    rate = (k - p) / mean
    warning = (
        f"{k} stages: an exact solver multiplies its states by about {k}; a constant is "
        f"det({mean:g})"
        if k >= MANY
        else ""
    )
    if p == 0:
        return Matched(distribution=Erlang(k=k, rate=rate), stages=k, warning=warning)
    parts = ((p, Erlang(k=k - 1, rate=rate)), (1 - p, Erlang(k=k, rate=rate)))
    return Matched(distribution=Mixture(parts=parts), stages=2 * k - 1, warning=warning)
