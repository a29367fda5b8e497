"""Registry of distribution families by their names in the model language.

``FAMILIES`` holds the parametric families. The composite distributions ``mix``, ``shift`` and
``scale`` have their own syntax and are built with :class:`Mixture`, :class:`Shifted` and
:class:`Scaled`. All constructors raise ValueError for invalid parameters.
"""

from spn.core.distributions import (
    beta,
    coxian,
    deterministic,
    empirical,
    erlang,
    exponential,
    gamma,
    hyperexponential,
    hypoexponential,
    lognormal,
    normal,
    pareto,
    phase_type,
    replay,
    triangular,
    uniform,
    weibull,
)
from spn.core.distributions.beta import Beta
from spn.core.distributions.coxian import Coxian
from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.empirical import Empirical
from spn.core.distributions.erlang import Erlang
from spn.core.distributions.exponential import Exponential
from spn.core.distributions.family import Family, Form, Parameter, Role, Shape
from spn.core.distributions.gamma import Gamma
from spn.core.distributions.hyperexponential import HyperExponential
from spn.core.distributions.hypoexponential import HypoExponential
from spn.core.distributions.lognormal import Lognormal
from spn.core.distributions.mixture import Mixture
from spn.core.distributions.normal import TruncatedNormal
from spn.core.distributions.pareto import Pareto
from spn.core.distributions.phase_type import PhaseTypeDistribution
from spn.core.distributions.scaled import Scaled
from spn.core.distributions.shifted import Shifted
from spn.core.distributions.triangular import Triangular
from spn.core.distributions.uniform import Uniform
from spn.core.distributions.weibull import Weibull

FAMILIES: dict[str, Family] = {
    module.FAMILY.name: module.FAMILY
    for module in (
        exponential,
        deterministic,
        uniform,
        erlang,
        gamma,
        hyperexponential,
        hypoexponential,
        coxian,
        phase_type,
        weibull,
        lognormal,
        pareto,
        normal,
        triangular,
        beta,
        empirical,
        replay,
    )
}

__all__ = [
    "FAMILIES",
    "Beta",
    "Coxian",
    "Deterministic",
    "Empirical",
    "Erlang",
    "Exponential",
    "Family",
    "Form",
    "Gamma",
    "HyperExponential",
    "HypoExponential",
    "Lognormal",
    "Mixture",
    "Parameter",
    "Pareto",
    "PhaseTypeDistribution",
    "Role",
    "Scaled",
    "Shape",
    "Shifted",
    "Triangular",
    "TruncatedNormal",
    "Uniform",
    "Weibull",
]
