"""Firing-time distributions, with the singularities that panel methods must resolve."""

import math
from dataclasses import replace
from fractions import Fraction
from functools import cached_property

import numpy as np

from spn.core.arrays import Floats
from spn.core.distributions.base import Distribution
from spn.core.distributions.leaves import leaves
from spn.core.distributions.triangular import Triangular
from spn.core.expr.nodes import exact
from spn.core.immutable import immutable
from spn.solvers.mrp.race import Runner

HALVINGS = 50  # of panels towards a place where a density is unbounded, or its derivatives are


@immutable(kw_only=True, slots=False)
class FiringTime:
    """The distribution of the time until a clock expires, unless it is preempted.

    Attributes
    ----------
    atoms : tuple
        (value, probability) pairs.
    edges, rough : tuple of Fraction
        Other non-smooth points of the CDF, and those among them with a fractional power.
    end : float
        The effective end of the support.
    step : float
        A panel length that resolves the CDF.
    """

    runner: Runner
    atoms: tuple[tuple[Fraction, float], ...]
    edges: tuple[Fraction, ...]
    rough: tuple[Fraction, ...]
    end: float
    step: float

    def smooth(self, x: Floats) -> Floats:
        """Return the continuous part of the CDF."""
        total = np.zeros_like(x)
        for leaf in self.runner.smooth():
            total += leaf.prob * leaf.distribution.cdf(
                np.maximum((x / self.runner.factor - float(leaf.shift)) / float(leaf.scale), 0.0)
            )
        return total

    def below(self, x: Floats) -> Floats:
        """Return the CDF."""
        return self.smooth(x) + sum(p * (x >= float(v)) for v, p in self.atoms)

    @cached_property
    def smooth_from(self) -> float:
        """The age beyond which the CDF needs no panel boundaries."""
        return float(self.breaks(0.0, math.inf).max(initial=0.0))

    def breaks(self, low: float, high: float) -> Floats:
        """Return panel boundaries within an interval, graded towards singularities."""
        points = [float(x) for x in (*self.edges, *(v for v, _ in self.atoms))]
        for edge in map(float, self.rough):
            away = self.step * 2.0 ** -np.arange(HALVINGS)
            points += [*(edge + away).tolist(), *(edge - away).tolist()]
        return np.array(sorted({x for x in points if low < x < high}))


def firing_time(distribution: Distribution, factor: Fraction) -> FiringTime:
    """Describe `factor` times a distribution with a finite mean."""
    runner = Runner(distribution=distribution, factor=float(factor))
    atoms = _atoms(distribution, factor)
    edges = _edges(runner)
    step, end = _extent(runner)
    end = max([end, *(float(x) for x, _ in atoms)])
    firing = FiringTime(runner=runner, atoms=atoms, edges=edges, rough=(), end=end, step=step)
    return replace(firing, rough=tuple(x for x in edges if _is_rough(firing, float(x))))


def _atoms(distribution: Distribution, factor: Fraction) -> tuple[tuple[Fraction, float], ...]:
    masses: dict[Fraction, float] = {}
    for leaf in leaves(distribution):
        for v, prob in leaf.distribution.atoms() or ():
            value = factor * (
                Fraction(exact(leaf.shift)) + Fraction(exact(leaf.scale)) * Fraction(exact(v))
            )
            masses[value] = masses.get(value, 0.0) + leaf.prob * prob
    return tuple((v, prob) for v, prob in sorted(masses.items()) if prob > 0)


def _edges(runner: Runner) -> tuple[Fraction, ...]:
    modes = [
        runner.factor * (float(leaf.shift) + float(leaf.scale) * leaf.distribution.mode)
        for leaf in runner.smooth()
        if isinstance(leaf.distribution, Triangular)
    ]
    return tuple(
        sorted(
            {Fraction(exact(float(x))).limit_denominator(10**9) for x in (*runner.kinks(), *modes)}
        )
    )


def _extent(runner: Runner) -> tuple[float, float]:
    """Return the panel length and the effective end of the support."""
    step = math.inf
    end = 0.0
    levels = np.array([0.01, 0.1, 0.5, 0.9, 1 - 1e-15])
    for leaf in runner.smooth():
        scale = runner.factor * float(leaf.scale)
        shift = runner.factor * float(leaf.shift)
        q01, q10, q50, q90, longest = leaf.distribution.quantile(levels).tolist()
        end = max(end, shift + scale * longest * 1.05)
        step = min(step, scale * min(0.4 * (q90 - q10), 0.8 * (q50 - q10), 0.7 * (q50 - q01)))
    return step, end


def _is_rough(firing: FiringTime, edge: float) -> bool:
    """Return whether the CDF behaves like a fractional power at `edge`."""
    for side in (1.0, -1.0):
        near = edge + side * firing.step * np.array([1e-3, 2e-3, 4e-3])
        change = np.abs(firing.smooth(near) - firing.smooth(np.array([edge])))
        if (change > 1e-15).all():
            powers = np.diff(np.log2(change))
            if abs(powers[1] - round(float(powers[1]))) > 0.02 or abs(powers[1] - powers[0]) > 0.02:
                return True
    return False
