"""Log-densities and log-survival functions that remain accurate in the tails."""

import math

import numpy as np
lazy from scipy.special import gammaincc, log_ndtr

from spn.core import budget
from spn.core.arrays import ArrayFunction, Flags, Floats, Ints
from spn.core.distributions.base import Distribution, PhaseType
from spn.core.distributions.beta import Beta
from spn.core.distributions.erlang import Erlang
from spn.core.distributions.exponential import Exponential
from spn.core.distributions.gamma import Gamma
from spn.core.distributions.hyperexponential import HyperExponential
from spn.core.distributions.hypoexponential import HypoExponential
from spn.core.distributions.lognormal import Lognormal
from spn.core.distributions.markovian import Markovian
from spn.core.distributions.mixture import Mixture
from spn.core.distributions.normal import TruncatedNormal
from spn.core.distributions.pareto import Pareto
from spn.core.distributions.scaled import Scaled
from spn.core.distributions.shifted import Shifted
from spn.core.distributions.triangular import Triangular
from spn.core.distributions.uniform import Uniform
from spn.core.distributions.weibull import Weibull
from spn.traces.fitting.errors import FitError

# Higher matrix powers lose too much precision.
MAX_STEPS = 2.0**40
TERMS = 20  # Taylor terms; the remainder is below 1e-18 for arguments up to 1
# Resolution of a survival probability computed as 1 - CDF.
MIN_SURVIVAL = 1e-16


def log_density(distribution: Distribution, x: Floats) -> Floats:
    """Evaluate ln f(x) for x > 0, giving -inf outside the support.

    Raises TypeError for unsupported families.
    """
    budget.check()
    match distribution:
        case Exponential(rate=rate):
            return math.log(rate) - rate * x
        case Gamma(shape=shape, scale=scale):
            return _gamma(shape, scale, x)
        case Erlang(k=k, rate=rate):
            return _gamma(float(k), 1 / rate, x)
        case Lognormal(mu=mu, sigma=sigma):
            log = np.log(x)
            return (
                -log - math.log(sigma) - math.log(2 * math.pi) / 2 - ((log - mu) / sigma) ** 2 / 2
            )
        case Weibull(shape=shape, scale=scale):
            log = np.log(x / scale)
            return math.log(shape / scale) + (shape - 1) * log - np.exp(shape * log)
        case HyperExponential(probs=probs, rates=rates):
            return _add_logarithms(
                [math.log(p * r) - r * x for p, r in zip(probs, rates, strict=True) if p > 0]
            )
        case Shifted(distribution=tail, by=by):
            return _evaluate_on_support(
                x > float(by), x - float(by), lambda y: log_density(tail, y)
            )
        case Scaled(distribution=other, by=by):
            return log_density(other, x / float(by)) - math.log(float(by))
        case Mixture(parts=parts):
            return _add_logarithms([math.log(p) + log_density(part, x) for p, part in parts])
        case Markovian() | HypoExponential():
            return _evaluate_phase_type(distribution.phase_type(), x, density=True)
    return _bounded_log_density(distribution, x)


def _bounded_log_density(distribution: Distribution, x: Floats) -> Floats:
    match distribution:
        case Uniform(low=low, high=high):
            return np.where((x >= low) & (x <= high), -math.log(high - low), -np.inf)
        case Triangular(low=low, mode=mode, high=high):
            with np.errstate(divide="ignore", invalid="ignore"):
                height = np.where(
                    x < mode,
                    (x - low) / (mode - low),
                    (high - x) / (high - mode) if high > mode else 1.0,
                )
                inside = (x >= low) & (x <= high)
                return np.where(
                    inside,
                    math.log(2 / (high - low)) + np.log(np.where(inside, height, 1.0)),
                    -np.inf,
                )
        case Beta(alpha=alpha, beta=beta, low=low, high=high):
            width = high - low
            constant = (
                math.lgamma(alpha + beta) - math.lgamma(alpha) - math.lgamma(beta) - math.log(width)
            )
            inside = (x > low) & (x < high)
            y = np.where(inside, (x - low) / width, 0.5)
            return np.where(
                inside, constant + (alpha - 1) * np.log(y) + (beta - 1) * np.log1p(-y), -np.inf
            )
        case Pareto(alpha=alpha, scale=scale):
            return np.where(
                x >= scale,
                math.log(alpha / scale) - (alpha + 1) * np.log(np.maximum(x, scale) / scale),
                -np.inf,
            )
        case TruncatedNormal(mu=mu, sigma=sigma):
            share = math.erfc(-mu / sigma / math.sqrt(2)) / 2
            return -(((x - mu) / sigma) ** 2) / 2 - math.log(sigma * share * math.sqrt(2 * math.pi))
    raise TypeError(f"no density of {distribution.family}")


def log_survival(distribution: Distribution, x: Floats) -> Floats:
    """Evaluate ln P(X > x) for x > 0, clipped at ln 1e-16 for families without a formula."""
    budget.check()
    match distribution:
        case Exponential(rate=rate):
            return -rate * x
        case Weibull(shape=shape, scale=scale):
            return -((x / scale) ** shape)
        case Lognormal(mu=mu, sigma=sigma):
            return log_ndtr((mu - np.log(x)) / sigma)
        case Gamma() | Erlang():
            shape, scale = (
                (distribution.shape, distribution.scale)
                if isinstance(distribution, Gamma)
                else (float(distribution.k), 1 / distribution.rate)
            )
            return np.log(np.maximum(gammaincc(shape, x / scale), np.finfo(float).tiny))
        case HyperExponential(probs=probs, rates=rates):
            return _add_logarithms(
                [math.log(p) - r * x for p, r in zip(probs, rates, strict=True) if p > 0]
            )
        case Pareto(alpha=alpha, scale=scale):
            return -alpha * np.log(np.maximum(x, scale) / scale)
        case Shifted(distribution=tail, by=by):
            y = np.maximum(x - float(by), np.finfo(float).tiny)
            return np.where(x > float(by), log_survival(tail, y), 0.0)
        case Mixture(parts=parts):
            return _add_logarithms([math.log(p) + log_survival(part, x) for p, part in parts])
        case Markovian() | HypoExponential():
            return _evaluate_phase_type(distribution.phase_type(), x, density=False)
    return np.log(np.maximum(1 - distribution.cdf(x), MIN_SURVIVAL))


def _add_logarithms(terms: list[Floats]) -> Floats:
    """Return the logarithm of a sum, given those of its terms."""
    return np.asarray(np.logaddexp.reduce(terms, axis=0))


def _evaluate_on_support(inside: Flags, y: Floats, f: ArrayFunction) -> Floats:
    values = np.full(len(y), -np.inf)
    values[inside] = f(y[inside])
    return values


def _gamma(shape: float, scale: float, x: Floats) -> Floats:
    """Evaluate the log-density in terms of x / mean to avoid cancellation at large shapes."""
    y = x / (shape * scale)
    constant = shape * math.log(shape) - shape - math.lgamma(shape)
    return constant - math.log(shape * scale) - np.log(y) - shape * (y - 1 - np.log(y))


def _evaluate_phase_type(chain: PhaseType, x: Floats, *, density: bool) -> Floats:
    """Evaluate a phase-type log-density or log-survival function.

    Time is divided into steps of 1 / (fastest rate). Full steps use repeated squaring and the
    remainder uses uniformisation (Jensen 1953). All terms are positive, so there is no
    cancellation. Raises FitError beyond :data:`MAX_STEPS` steps.
    """
    generator = np.array(chain.generator)
    fastest = float(-generator.diagonal().min())
    longest = fastest * float(x.max())
    if longest > MAX_STEPS:
        raise FitError(
            f"the longest duration is {longest:.4g} times the mean of its shortest phase"
        )
    jump = np.eye(len(generator)) + generator / fastest
    last = np.array(chain.exits()) if density else np.ones(len(generator))
    steps, remainder = np.divmod(fastest * x, 1.0)
    cells, cell_index = np.unique(steps.astype(np.int64), return_inverse=True)
    terms = [last]
    for k in range(1, TERMS):
        terms.append(jump @ terms[-1] / k)
    coefficients = (_phase_probabilities(np.array(chain.alpha), jump, cells) @ np.array(terms).T)[
        cell_index
    ]
    values = coefficients[:, -1].copy()
    for k in range(TERMS - 2, -1, -1):
        values = values * remainder + coefficients[:, k]
    with np.errstate(divide="ignore"):
        return np.asarray(np.log(values) - remainder)


def _phase_probabilities(start: Floats, jump: Floats, steps: Ints) -> Floats:
    """Return one row of phase probabilities for each step count."""
    term = np.eye(len(jump)) / math.e
    power = term.copy()
    for k in range(1, TERMS):
        term = term @ jump / k
        power += term
    phases = np.tile(start, (len(steps), 1))
    for bit in range(int(steps.max()).bit_length()):
        taken = (steps >> bit & 1).astype(bool)
        phases[taken] = phases[taken] @ power
        power = power @ power
    return phases


def evaluate_cdf(distribution: Distribution, x: Floats, survival: Floats | None = None) -> Floats:
    """Evaluate P(X <= x) for x > 0.

    Phase-type distributions use the log-survival function, which may be passed as ``survival``, to
    avoid one matrix exponential per point.
    """
    budget.check()
    if isinstance(distribution, Markovian | HypoExponential):
        return -np.expm1(log_survival(distribution, x) if survival is None else survival)
    return distribution.cdf(x)
