"""Races between independent clocks that start together.

If S is the joint survival function of the others, clock i wins by time t with probability E[S(X_i);
X_i <= t]. This is a sum over atoms plus Gauss quadrature between singularities. Exponential clocks
are merged into one rate.
"""

import math
from collections import defaultdict

import numpy as np

from spn.core.arrays import Floats
from spn.core.distributions.base import Distribution
from spn.core.distributions.leaves import Leaf, leaves
from spn.core.immutable import immutable
lazy from spn.core.distributions.order_statistics import breakpoints, doublings, integrate, mean_of

# Breakpoints of the exponential survival function, in multiples of its mean.
RATES = np.array([0.01, 0.1, 0.5, 1.0, 2.0, 4.0, 8.0, 16.0, 38.0])
TINY = 1e-300  # stands for a positive probability that underflows
TIE = 1e-15  # relative difference below which two atoms coincide


@immutable(kw_only=True)
class Runner:
    """A competitor whose time is `factor` times a sample of `distribution`."""

    distribution: Distribution
    factor: float = 1.0
    priority: int = 1

    def survival(self, t: Floats) -> Floats:
        """Return P(T > t) for the scaled firing time T."""
        return self.distribution.survival(t / self.factor)

    def atoms(self) -> list[tuple[float, float]]:
        """Return the (time, probability) pairs of all discrete components."""
        atoms: list[tuple[float, float]] = []
        for leaf in leaves(self.distribution):
            for v, p in leaf.distribution.atoms() or ():
                atoms.append(
                    (
                        self.factor * (float(leaf.shift) + float(leaf.scale) * float(v)),
                        leaf.prob * p,
                    )
                )
        return atoms

    def has_atoms(self) -> bool:
        """Return whether any component is discrete."""
        return len(self.smooth()) < len(leaves(self.distribution))

    def kinks(self) -> list[float]:
        """Return the finite endpoints of the continuous components."""
        endpoints = [
            (leaf, float(x))
            for leaf in self.smooth()
            for x in leaf.distribution.support()
            if np.isfinite(x)
        ]
        return [self.factor * (float(leaf.shift) + float(leaf.scale) * x) for leaf, x in endpoints]

    def support(self) -> Floats:
        """Return the shortest and the longest possible firing time."""
        return self.factor * np.asarray(self.distribution.support())

    def smooth(self) -> list[Leaf]:
        """Return the continuous components."""
        return [leaf for leaf in leaves(self.distribution) if leaf.distribution.atoms() is None]


@immutable(kw_only=True)
class Race:
    """General clocks whose ties are decided by priority, and exponential clocks of total `rate`."""

    runners: tuple[Runner, ...]
    rate: float = 0.0

    def ties(self) -> bool:
        """Return whether two clocks of equal priority share an atom."""
        seen: dict[int, set[float]] = defaultdict(set)
        for r in self.runners:
            own = {round(t, 15 - math.ceil(math.log10(t))) if t else 0.0 for t, p in r.atoms() if p}
            if seen[r.priority] & own:
                return True
            seen[r.priority] |= own
        return False

    def survival(self, t: Floats, but: int | None = None, *, is_atom: bool = False) -> Floats:
        """Return the probability that no clock other than `but` has expired by `t`.

        Priorities decide ties only if `t` is an atom of `but`, since continuous delays never tie.
        """
        probability = np.exp(-self.rate * t)
        for k, r in enumerate(self.runners):
            if k != but:
                side = 0
                if but is not None and is_atom and r.has_atoms():
                    side = int(np.sign(r.priority - self.runners[but].priority))
                probability = probability * r.survival(t + side * (TIE * t + 1e-300))
        return probability

    def corners(self) -> Floats:
        """Return ascending breakpoints of the survival function, up to a negligible tail."""
        points = self._places()
        return np.append(points, doublings(self.survival, float(points[-1]), self._scale()))

    def _places(self) -> Floats:
        own = [r.factor * breakpoints([r.distribution]) for r in self.runners]
        return np.unique(
            np.concatenate([*own, RATES / self.rate if self.rate else np.zeros(0), np.zeros(1)])
        )

    def _scale(self) -> float:
        """Return the smallest median, or the exponential mean if that is smaller."""
        return (
            min(
                [
                    1 / self.rate if self.rate else math.inf,
                    *(r.factor * float(r.distribution.quantile(0.5)) for r in self.runners),
                ]
            )
            or 1.0
        )

    def mean(self) -> tuple[float, float]:
        """Return the mean duration of the race and its estimated error."""
        if len(self.runners) == 1 and not self.rate:
            return self.runners[0].factor * self.runners[0].distribution.mean(), 0.0
        if not self.runners:
            return (1 / self.rate if self.rate else math.inf), 0.0
        return mean_of(self.survival, self._places(), self._scale())

    def first(self) -> tuple[Floats, float]:
        """Return the winning probability of each general clock, and the largest error.

        A clock that can win gets at least TINY, because it may decide where the net ends up.
        """
        if len(self.runners) == 1 and not self.rate:
            return np.ones(1), 0.0
        wins = [self._first(k) for k in range(len(self.runners))]
        return np.array([p for p, _ in wins]), max((e for _, e in wins), default=0.0)

    def _first(self, k: int) -> tuple[float, float]:
        runner = self.runners[k]
        atoms = runner.atoms()
        times = np.array([t for t, _ in atoms])
        total = (
            float(np.array([p for _, p in atoms]) @ self.survival(times, k, is_atom=True))
            if atoms
            else 0.0
        )
        error = 0.0
        for leaf in runner.smooth():
            levels = np.unique(
                np.clip(leaf.distribution.cdf(_inside(self.corners(), runner, leaf)), 0.0, 1.0)
            )
            points = np.unique(np.concatenate([[0.0], levels, [1.0]]))
            part, part_error = integrate(
                lambda u, leaf=leaf: self.survival(_time(u, runner, leaf), k)[None, :],  # type: ignore[misc]  # lambda defaults
                points,
            )
            total = total + leaf.prob * float(part[0])
            error = error + leaf.prob * float(part_error[0])
        return TINY if total < TINY and self._can_win(k) else total, error

    def _can_win(self, k: int) -> bool:
        own = self.runners[k]
        shortest = own.support()[:1]
        return all(
            r.support()[1] > shortest[0] * (1 + 1e3 * TIE)
            or (
                shortest[0] in dict(own.atoms())
                and Race(runners=(own, r)).survival(shortest, but=0, is_atom=True)[0] > 0
            )
            for r in self.runners[:k] + self.runners[k + 1 :]
        )


def _inside(t: Floats, runner: Runner, leaf: Leaf) -> Floats:
    return (t / runner.factor - float(leaf.shift)) / float(leaf.scale)


def _time(u: Floats, runner: Runner, leaf: Leaf) -> Floats:
    inner = leaf.distribution.quantile(np.clip(u, 0.0, np.nextafter(1.0, 0.0)))
    return runner.factor * (float(leaf.shift) + float(leaf.scale) * inner)
