"""Registry of the families that are fitted by maximum likelihood.

In the information criteria, a stage count is one parameter and an estimated endpoint of the
support is two, because it adds two degrees of freedom to the likelihood-ratio statistic
(R. V. Hogg, On the distribution of the likelihood ratio, Ann. Math. Statist. 27 (1956) 529).
"""

from collections.abc import Callable
from dataclasses import replace

from spn.core.arrays import Floats
from spn.core.distributions.base import Distribution
from spn.core.distributions.mixture import Mixture
from spn.core.immutable import immutable
from spn.traces.fitting import bounded, estimate, hyper_erlang, mixtures, shift
from spn.traces.fitting.estimate import FitFunction

END = 2  # effective number of parameters per endpoint
# Log-likelihood tolerance for bootstrap refits, far below the sampling variation.
REFIT_PRECISION = 1e-3


@immutable(kw_only=True)
class Estimator:
    """Fitting routines for one family.

    Attributes
    ----------
    estimate : callable
        Fits a sample, selecting the order by the given criterion.
    refit : callable
        Fits a new sample with the same order as an existing distribution.
    parameters : callable
        Counts the effective parameters of a fitted distribution.
    least : int
        Minimum sample size for automatic selection.
    """

    name: str
    estimate: Callable[[Floats, str], Distribution]
    refit: Callable[[Distribution, Floats], Distribution]
    parameters: Callable[[Distribution], int]
    least: int = 0


def _plain(name: str, estimate: FitFunction, parameters: int, min_samples: int = 0) -> Estimator:
    return Estimator(
        name=name,
        estimate=lambda x, criterion: estimate(x),
        refit=lambda distribution, x: estimate(x),
        parameters=lambda distribution: parameters,
        least=min_samples,
    )


def _mixture_refitter(
    refit: Callable[[Mixture, Floats], Distribution],
) -> Callable[[Distribution, Floats], Distribution]:
    def refit_mixture(distribution: Distribution, x: Floats) -> Distribution:
        assert isinstance(distribution, Mixture)
        return refit(distribution, x)

    return refit_mixture


def _branches(distribution: Distribution) -> int:
    assert isinstance(distribution, Mixture)
    return hyper_erlang.parameters(len(distribution.parts))


_SIMPLE = [_plain(name, f, parameters) for name, (f, parameters) in estimate.ESTIMATORS.items()]
_BOUNDED = [
    _plain("normal", bounded.normal, 2),
    _plain("uniform", bounded.uniform, 2 * END),
    replace(
        _plain("triangular", bounded.triangular, 1 + 2 * END, 10),
        refit=lambda distribution, x: bounded.triangular(x, REFIT_PRECISION),
    ),
    _plain("beta", bounded.beta, 2 + 2 * END, 10),
    _plain("pareto", bounded.pareto, 1 + END, 30),
]
_SHIFTED = [
    _plain("shifted_exp", shift.shifted_exponential, 1 + END, 30),
    _plain("shifted_gamma", shift.shifted_estimator(estimate.gamma), 2 + END, 30),
    _plain("shifted_lognormal", shift.shifted_estimator(estimate.lognormal), 2 + END, 30),
    _plain("shifted_weibull", shift.shifted_estimator(estimate.weibull), 2 + END, 30),
]
_COMPOSED = [
    Estimator(
        name="hyper_erlang",
        estimate=hyper_erlang.hyper_erlang,
        refit=_mixture_refitter(hyper_erlang.refit),
        parameters=_branches,
        least=50,
    ),
    Estimator(
        name="mix_lognormal",
        estimate=mixtures.mixed_lognormal,
        refit=_mixture_refitter(mixtures.refit),
        parameters=_branches,
        least=50,
    ),
]
ESTIMATED: dict[str, Estimator] = {e.name: e for e in (*_SIMPLE, *_BOUNDED, *_SHIFTED, *_COMPOSED)}
AUTO = tuple(ESTIMATED)  # what `auto` tries
