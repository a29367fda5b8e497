"""Mixtures of distributions."""

import math
from dataclasses import field
from typing import ClassVar

import numpy as np

from spn.core.arrays import Floats
from spn.core.distributions.base import Atoms, Components, Distribution, PhaseType, Style
from spn.core.distributions.family import assign, format_probabilities, probabilities
from spn.core.distributions.inversion import invert
from spn.core.distributions.leaves import ONE, ZERO, Leaf, draw, leaves
from spn.core.distributions.random import Source
from spn.core.expr.nodes import Exact
from spn.core.immutable import immutable


@immutable(kw_only=True, enforced=True)
class Mixture(Distribution):
    """Finite mixture of ``(probability, distribution)`` pairs."""

    parts: tuple[tuple[float, Distribution], ...]
    leaves: tuple[Leaf, ...] = field(init=False, repr=False, compare=False)
    family: ClassVar[str] = "mix"

    def __post_init__(self) -> None:
        probs = probabilities("the probabilities of mix", [p for p, _ in self.parts])
        assign(
            self,
            parts=tuple(
                (p, distribution)
                for p, (_, distribution) in zip(probs, self.parts, strict=True)
                if p > 0
            ),
        )
        assign(self, leaves=leaves(self))

    def mean(self) -> float:
        return math.fsum(p * distribution.mean() for p, distribution in self.parts)

    def variance(self) -> float:
        mean = self.mean()
        if not math.isfinite(mean):
            return math.inf
        # A product overflows to infinity, whereas a power would raise an error.
        gaps = ((p, part.variance(), part.mean() - mean) for p, part in self.parts)
        return math.fsum(p * (variance + gap * gap) for p, variance, gap in gaps)

    def cdf(self, x: Floats | float) -> Floats:
        return np.asarray(
            np.minimum(1.0, sum(p * distribution.cdf(x) for p, distribution in self.parts))
        )

    def survival(self, x: Floats | float) -> Floats:
        return np.asarray(
            np.minimum(1.0, sum(p * distribution.survival(x) for p, distribution in self.parts))
        )

    def quantile(self, p: Floats | float) -> Floats:
        """Find quantiles by bisection between the extreme quantiles of the components."""
        ends = np.array([distribution.quantile(p) for _, distribution in self.parts])
        low = ends.min(axis=0)
        high = ends.max(axis=0)
        enough = (self.cdf(low) >= p) | (low == high)
        between = invert(self.cdf, p, np.where(enough, high, low), high)
        return np.where(np.asarray(p) >= 1, high, np.where(enough, low, between))

    def draw(self, rng: Source) -> float:
        return draw(self.leaves, rng)

    def phase_type(self) -> PhaseType | None:
        """Return a block-diagonal representation if every component is phase-type."""
        chains = [distribution.phase_type() for _, distribution in self.parts]
        representations = [c for c in chains if c is not None]
        return (
            _block_diagonal([p for p, _ in self.parts], representations)
            if len(representations) == len(chains)
            else None
        )

    def atoms(self) -> Atoms | None:
        merged: dict[Exact, float] = {}
        for p, distribution in self.parts:
            atoms = distribution.atoms()
            if atoms is None:
                return None
            for value, q in atoms:
                merged[value] = merged.get(value, 0.0) + p * q
        return tuple(sorted(merged.items()))

    def components(self) -> Components:
        return tuple((p, ONE, ZERO, distribution) for p, distribution in self.parts)

    def spelling(self, style: Style) -> str:
        weights = format_probabilities([p for p, _ in self.parts], style)
        texts = (distribution.spelling(style) for _, distribution in self.parts)
        return f"mix({', '.join(f'{p}: {text}' for p, text in zip(weights, texts, strict=True))})"


def _block_diagonal(probs: list[float], chains: list[PhaseType]) -> PhaseType:
    alpha = tuple(p * a for p, chain in zip(probs, chains, strict=True) for a in chain.alpha)
    rows = []
    before = 0
    for chain in chains:
        after = len(alpha) - before - len(chain.alpha)
        rows += [(0.0,) * before + row + (0.0,) * after for row in chain.generator]
        before += len(chain.alpha)
    return PhaseType(alpha=alpha, generator=tuple(rows))
