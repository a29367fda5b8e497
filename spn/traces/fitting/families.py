"""The families that are fitted by maximum likelihood: how each is estimated, estimated again near a
known distribution, and how much it adapts.

The number of parameters is that of the criteria. An end of the support that is estimated counts as
two: fitted to noise, it raises twice the log-likelihood by a chi-squared variable of two degrees of
freedom, not one (R. V. Hogg, On the distribution of the likelihood ratio, Ann. Math. Statist. 27
(1956) 529). A number of stages counts as one.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace

from spn.core.distributions.base import Distribution, Floats
from spn.core.distributions.mixture import Mixture
from spn.traces.fitting import acyclic_phase_type, bounded, estimate, hyper_erlang, mixtures, shift

END = 2  # parameters that an end of the support counts as
# of the log-likelihood of durations drawn again, which differs by whole units from sample to sample
REFIT_PRECISION = 1e-3


@dataclass(frozen=True, slots=True, kw_only=True)
class Estimator:
    """``estimate``: the distribution for these durations (the criterion chooses orders); ``refit``:
    again for others, from a distribution of the same structure, which keeps its orders;
    ``parameters``: of a distribution of the family; ``least``: durations below which `auto` does
    not try it.
    """

    name: str
    estimate: Callable[[Floats, str], Distribution]
    refit: Callable[[Distribution, Floats], Distribution]
    parameters: Callable[[Distribution], int]
    least: int = 0


def _plain(
    name: str, estimate: Callable[[Floats], Distribution], parameters: int, least: int = 0
) -> Estimator:
    return Estimator(
        name=name,
        estimate=lambda x, criterion: estimate(x),
        refit=lambda distribution, x: estimate(x),
        parameters=lambda distribution: parameters,
        least=least,
    )


def _mixed(
    refit: Callable[[Mixture, Floats], Distribution],
) -> Callable[[Distribution, Floats], Distribution]:
    def again(distribution: Distribution, x: Floats) -> Distribution:
        assert isinstance(distribution, Mixture)
        return refit(distribution, x)

    return again


def _branches(distribution: Distribution) -> int:
    assert isinstance(distribution, Mixture)
    return hyper_erlang.parameters(len(distribution.parts))


def _chain(name: str, fitted: Callable[[Floats, str], Distribution], least: int) -> Estimator:
    return Estimator(
        name=name,
        estimate=fitted,
        refit=acyclic_phase_type.refit,
        parameters=acyclic_phase_type.parameters,
        least=least,
    )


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
_FLOORS = [
    _plain("shifted_exp", shift.shifted_exponential, 1 + END, 30),
    _plain("shifted_gamma", shift.shifted(estimate.gamma), 2 + END, 30),
    _plain("shifted_lognormal", shift.shifted(estimate.lognormal), 2 + END, 30),
    _plain("shifted_weibull", shift.shifted(estimate.weibull), 2 + END, 30),
]
_COMPOSED = [
    _chain("hypoexp", acyclic_phase_type.hypoexponential, 30),
    _chain("coxian", acyclic_phase_type.coxian, 30),
    Estimator(
        name="hyper_erlang",
        estimate=hyper_erlang.hyper_erlang,
        refit=_mixed(hyper_erlang.refit),
        parameters=_branches,
        least=50,
    ),
    Estimator(
        name="mix_lognormal",
        estimate=mixtures.mixed_lognormal,
        refit=_mixed(mixtures.refit),
        parameters=_branches,
        least=50,
    ),
]
ESTIMATED: dict[str, Estimator] = {e.name: e for e in (*_SIMPLE, *_BOUNDED, *_FLOORS, *_COMPOSED)}
AUTO = tuple(ESTIMATED)  # what `auto` tries
# asked for alone: the distribution of coxian, written otherwise
ESTIMATED["ph"] = _chain("ph", acyclic_phase_type.phase_type, 30)
