"""A distribution with a constant added."""

from dataclasses import field
from typing import ClassVar

from spn.core.arrays import Floats
from spn.core.distributions.base import Atoms, Components, Distribution, PhaseType, Style, to_floats
from spn.core.distributions.family import Role, assign, finite, format_argument
from spn.core.distributions.leaves import ONE, Leaf, draw, leaves
from spn.core.distributions.random import Source
from spn.core.expr.nodes import Exact
from spn.core.immutable import immutable


@immutable(kw_only=True, enforced=True)
class Shifted(Distribution):
    """Distribution of ``by + X``; ``by`` may be negative if the sum never is."""

    distribution: Distribution
    by: Exact
    leaves: tuple[Leaf, ...] = field(init=False, repr=False, compare=False)
    family: ClassVar[str] = "shift"

    def __post_init__(self) -> None:
        least = finite("the shift", self.by) + float(self.distribution.quantile(0.0))
        if least < 0:
            raise ValueError(
                f"shift by {float(self.by):g} makes values negative, down to {least:g}"
            )
        assign(self, leaves=leaves(self))

    def mean(self) -> float:
        return float(self.by) + self.distribution.mean()

    def variance(self) -> float:
        return self.distribution.variance()

    def cdf(self, x: Floats | float) -> Floats:
        return self.distribution.cdf(to_floats(x) - float(self.by))

    def survival(self, x: Floats | float) -> Floats:
        return self.distribution.survival(to_floats(x) - float(self.by))

    def quantile(self, p: Floats | float) -> Floats:
        return float(self.by) + self.distribution.quantile(p)

    def draw(self, rng: Source) -> float:
        return draw(self.leaves, rng)

    def phase_type(self) -> PhaseType | None:
        return self.distribution.phase_type() if self.by == 0 else None

    def atoms(self) -> Atoms | None:
        atoms = self.distribution.atoms()
        return None if atoms is None else tuple((self.by + value, p) for value, p in atoms)

    def components(self) -> Components:
        return ((1.0, ONE, self.by, self.distribution),)

    def spelling(self, style: Style) -> str:
        return (
            f"shift({self.distribution.spelling(style)}, "
            f"{format_argument(self.by, Role.WORK, style)})"
        )
