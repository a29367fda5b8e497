"""A distribution times a constant."""

from dataclasses import field
from typing import ClassVar

from spn.core.arrays import Floats
from spn.core.distributions.base import Atoms, Components, Distribution, PhaseType, Style, to_floats
from spn.core.distributions.family import Role, assign, format_argument, positive
from spn.core.distributions.leaves import ZERO, Leaf, draw, leaves
from spn.core.distributions.random import Source
from spn.core.expr.nodes import Exact
from spn.core.immutable import immutable


@immutable(kw_only=True, enforced=True)
class Scaled(Distribution):
    """Distribution of ``by * X`` for a positive constant ``by``."""

    distribution: Distribution
    by: Exact
    leaves: tuple[Leaf, ...] = field(init=False, repr=False, compare=False)
    family: ClassVar[str] = "scale"

    def __post_init__(self) -> None:
        positive("the factor of scale", self.by)
        assign(self, leaves=leaves(self))

    def mean(self) -> float:
        return float(self.by) * self.distribution.mean()

    def variance(self) -> float:
        return float(self.by) ** 2 * self.distribution.variance()

    def cdf(self, x: Floats | float) -> Floats:
        return self.distribution.cdf(to_floats(x) / float(self.by))

    def survival(self, x: Floats | float) -> Floats:
        return self.distribution.survival(to_floats(x) / float(self.by))

    def quantile(self, p: Floats | float) -> Floats:
        return float(self.by) * self.distribution.quantile(p)

    def draw(self, rng: Source) -> float:
        return draw(self.leaves, rng)

    def phase_type(self) -> PhaseType | None:
        chain = self.distribution.phase_type()
        if chain is None:
            return None
        by = float(self.by)
        return PhaseType(
            alpha=chain.alpha,
            generator=tuple(tuple(rate / by for rate in row) for row in chain.generator),
        )

    def atoms(self) -> Atoms | None:
        atoms = self.distribution.atoms()
        return None if atoms is None else tuple((self.by * value, p) for value, p in atoms)

    def components(self) -> Components:
        return ((1.0, self.by, ZERO, self.distribution),)

    def spelling(self, style: Style) -> str:
        return (
            f"scale({self.distribution.spelling(style)}, "
            f"{format_argument(self.by, Role.NUMBER, style)})"
        )
