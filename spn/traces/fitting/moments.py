"""Phase-type distributions with a given mean and coefficient of variation."""

import math

from spn.core.distributions.base import Distribution
from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.erlang import Erlang
from spn.core.distributions.exponential import Exponential
from spn.core.distributions.hyperexponential import balanced
from spn.core.distributions.mixture import Mixture
from spn.core.errors import DataError, make_error
from spn.core.expr.nodes import exact

ROUNDING = 1e-9


def match_moments(mean: float, cv: float) -> Distribution:
    """Construct a phase-type or constant distribution with the given moments.

    Parameters
    ----------
    mean : float
        Positive mean.
    cv : float
        Non-negative coefficient of variation.

    Returns
    -------
    Distribution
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
        return Deterministic(value=exact(float(mean)))
    if abs(square - 1) < ROUNDING:
        return Exponential(rate=1 / mean)
    if square > 1:
        return balanced(mean, cv)
    return _erlangs(mean, square)


def _erlangs(mean: float, square: float) -> Distribution:
    k = math.ceil(1 / square - ROUNDING / square)
    # At cv^2 = 1/k, up to rounding, p is 0 and the mixture reduces to Erlang(k).
    p = (k * square - math.sqrt(max(0.0, k * (1 + square) - k * k * square))) / (1 + square)
    p = min(1.0, max(0.0, p)) if p > ROUNDING else 0.0
    rate = (k - p) / mean
    if p == 0:
        return Erlang(k=k, rate=rate)
    parts = ((p, Erlang(k=k - 1, rate=rate)), (1 - p, Erlang(k=k, rate=rate)))
    return Mixture(parts=parts)
