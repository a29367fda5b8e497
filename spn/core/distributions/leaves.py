"""Flattening of nested mixtures, shifts and scalings.

The result is a single mixture of *leaves* ``shift + scale * X``, where X is not composite. For a
constant, the shift and scale are folded into its exact value.
"""

from collections.abc import Sequence
from fractions import Fraction

from spn.core.distributions.base import Distribution
from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.family import cumulative
from spn.core.distributions.random import Source
from spn.core.expr.nodes import Exact
from spn.core.immutable import immutable

ONE = Fraction(1)
ZERO = Fraction(0)


@immutable(kw_only=True)
class Leaf:
    """The mixture component ``shift + scale * X``, selected with probability ``prob``."""

    prob: float
    scale: Exact = ONE
    shift: Exact = ZERO
    distribution: Distribution


def leaves(distribution: Distribution) -> tuple[Leaf, ...]:
    """Return the leaves that have positive probability, in source order."""
    # A composite distribution stores its leaves once it is built.
    return getattr(distribution, "leaves", ()) or tuple(
        _flatten(Leaf(prob=1.0, distribution=distribution))
    )


def _flatten(leaf: Leaf) -> list[Leaf]:
    components = leaf.distribution.components()
    if components is None:
        return [_fold_constant(leaf)]
    flat = []
    for prob, scale, shift, distribution in components:
        if prob > 0:
            flat += _flatten(
                Leaf(
                    prob=leaf.prob * prob,
                    scale=scale if leaf.scale is ONE else leaf.scale * scale,
                    shift=leaf.shift if shift is ZERO else leaf.shift + leaf.scale * shift,
                    distribution=distribution,
                )
            )
    return flat


def _fold_constant(leaf: Leaf) -> Leaf:
    if isinstance(leaf.distribution, Deterministic):
        return Leaf(
            prob=leaf.prob,
            distribution=Deterministic(value=leaf.shift + leaf.scale * leaf.distribution.value),
        )
    return leaf


def draw(choice: Sequence[Leaf], rng: Source) -> float:
    """Sample a mixture, using a uniform variate to select the leaf if there are several."""
    leaf = choice[0]
    if len(choice) > 1:
        u = rng.random()
        leaf = next(
            candidate
            for candidate, s in zip(choice, cumulative([c.prob for c in choice]), strict=True)
            if u < s
        )
    return draw_leaf(leaf, rng)


def draw_leaf(leaf: Leaf, rng: Source) -> float:
    """Sample the distribution of a leaf and apply its scale and shift."""
    return float(leaf.shift) + float(leaf.scale) * leaf.distribution.draw(rng)
