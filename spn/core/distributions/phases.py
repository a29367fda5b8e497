"""A duration that consists of consecutive phases, and the time taken by a part of it.

A slow training step is not equally slow in all layers: a stall of the input falls into the first.
:class:`Phases` keeps this by dividing each draw like a recorded step that was about as slow.
"""

from contextvars import ContextVar
from fractions import Fraction
from functools import cached_property, lru_cache
from typing import ClassVar, Literal

import numpy as np

from spn.core.arrays import Floats
from spn.core.distributions.base import ZERO, Atoms, Components, Distribution, Style
from spn.core.distributions.families import Deterministic, Mixture, Scaled
from spn.core.distributions.family import assign
from spn.core.distributions.histogram import Histogram
from spn.core.distributions.joint import Column, SharedDraw, make_column
from spn.core.distributions.random import Source
from spn.core.distributions.replay import require_no_replay
from spn.core.expr.nodes import Exact
from spn.core.immutable import immutable

QUANTILES = 4096  # of the total, which the table of parts has as its rows
FITTING_ROUNDS = 20
# How examples with equal sums are ordered. With NumPy's default, which the checkpoints of 0.8.0 need
# to recognise their model, that depends on the processor.
SORTING = ContextVar[Literal["stable", "quicksort"]]("sorting", default="stable")


@immutable(kw_only=True, slots=False, eq=False, enforced=True)
class Phases(Distribution):
    """The distribution ``total``, with examples of how its draws are divided.

    Parameters
    ----------
    total : Distribution
        The sum of all phases. On its own, this object is that distribution.
    examples : ndarray, shape (steps, phases)
        Recorded durations, of which only the proportions and the order of the sums matter. With 10
        steps, the slowest tenth of the draws is divided like the slowest step.
    """

    total: Distribution
    examples: Floats
    family: ClassVar[str] = "phases"
    __eq__ = object.__eq__
    __hash__ = object.__hash__

    def __post_init__(self) -> None:
        if (self.examples < 0).any() or not (self.examples.sum(axis=1) > 0).all():
            raise ValueError("every step of phases needs durations that add up to more than 0")
        require_no_replay(self.total)
        assign(self, sample_size=self.total.sample_size, lost_order="")

    @cached_property
    def elapsed(self) -> Floats:
        """The time at the start and at the end of each phase, shape (phases + 1, QUANTILES)."""
        levels = (np.arange(QUANTILES) + 0.5) / QUANTILES
        totals = _list_quantiles(self.total, levels)
        # The last row stands for the whole tail, so it gets what the mean still lacks.
        totals[-1] += max(0.0, QUANTILES * self.total.mean() - totals.sum())
        ranked = self.examples[np.argsort(self.examples.sum(axis=1), kind=SORTING.get())]
        example = (levels * len(ranked)).astype(np.intp)
        shares = _fit_shares(ranked, np.bincount(example, totals, len(ranked)).astype(float))
        ends = np.cumsum(shares, axis=1)[example].T * totals
        return np.vstack([np.zeros(QUANTILES), ends])

    @cached_property
    def _progress(self) -> Floats:
        means = np.append(0.0, np.cumsum(self.examples.mean(axis=0)))
        return np.asarray(means / means[-1])

    def time_until(self, fraction: float) -> Floats:
        """Return when this fraction of the mean work is done, shape (QUANTILES,)."""
        last = len(self._progress) - 1
        position = float(np.interp(fraction, self._progress, np.arange(last + 1)))
        phase = min(int(position), last - 1)
        start, end = self.elapsed[phase : phase + 2]
        # The last bits of a matrix product depend on the processor, and a simulation of a shared
        # link amplifies them: with one seed, the README's job gave 8.65 or 8.80 steps/s.
        rounded = np.asarray(start + (position - phase) * (end - start), dtype=np.float32)
        return rounded.astype(np.float64)

    def components(self) -> Components:
        return ((1.0, Fraction(1), ZERO, self.total),)

    def mean(self) -> float:
        return self.total.mean()

    def variance(self) -> float:
        return self.total.variance()

    def cdf(self, x: Floats | float) -> Floats:
        return self.total.cdf(x)

    def survival(self, x: Floats | float) -> Floats:
        return self.total.survival(x)

    def quantile(self, p: Floats | float) -> Floats:
        return self.total.quantile(p)

    def draw(self, rng: Source) -> float:
        return self.total.draw(rng)

    def atoms(self) -> Atoms | None:
        return self.total.atoms()

    def spelling(self, style: Style) -> str:
        return self.total.spelling(style)


def _list_quantiles(distribution: Distribution, levels: Floats) -> Floats:
    """Return quantiles at evenly spaced levels. A mixture merges those of its components."""
    if not isinstance(distribution, Mixture):
        return np.array(distribution.quantile(levels), dtype=np.float64)
    values = np.concatenate([part.quantile(levels) for _, part in distribution.parts])
    weights = np.repeat([p / len(levels) for p, _ in distribution.parts], len(levels))
    order = np.argsort(values, kind=SORTING.get())
    return np.asarray(values[order][np.searchsorted(np.cumsum(weights[order]), levels)])


def _fit_shares(examples: Floats, weights: Floats) -> Floats:
    """Return each example's shares by phase, adjusted so that the phases keep their proportions.

    `weights` is the time that is divided like each example. The method is iterative proportional
    fitting (Deming and Stephan 1940, doi:10.1214/aoms/1177731829).
    """
    wanted = examples.sum(axis=0)
    shares: Floats = examples / examples.sum(axis=1, keepdims=True)
    for _ in range(FITTING_ROUNDS):
        actual = weights @ shares
        shares *= np.divide(wanted, actual, out=np.ones_like(wanted), where=actual > 0)
        shares /= shares.sum(axis=1, keepdims=True)
    return shares


def take_part(distribution: Distribution, start: Exact, end: Exact) -> Distribution:
    """Return the time for the work between two fractions of a draw.

    This is ``end - start`` times the draw, unless the distribution has phases. Parts of a shared
    draw remain correlated.
    """
    if not 0 <= start <= end <= 1:
        got = f"{float(start):g} and {float(end):g}"
        raise ValueError(f"part needs two fractions that increase from 0 to 1, got {got}")
    if start == end:
        return Deterministic(value=ZERO)
    inner = distribution.marginal if isinstance(distribution, SharedDraw) else distribution
    factor: Exact = Fraction(1)
    while isinstance(inner, Scaled):
        factor *= inner.by
        inner = inner.distribution
    if not isinstance(inner, Phases):
        return _scale(distribution, end - start)
    column = _tabulate_part(inner, float(start), float(end))
    if isinstance(distribution, SharedDraw):
        return _scale(column.of(distribution.row, distribution.column), factor)
    return _scale(column.marginal, factor)


def _scale(distribution: Distribution, factor: Exact) -> Distribution:
    if factor == 1:
        return distribution
    if isinstance(distribution, Deterministic):
        return Deterministic(value=distribution.value * factor)
    return Scaled(distribution=distribution, by=factor)


@lru_cache(maxsize=512)
def _tabulate_part(phases: Phases, start: float, end: float) -> Column:
    values = np.maximum(phases.time_until(end) - phases.time_until(start), 0.0)
    return make_column("", "", tuple(values.tolist()), interpolate_quantiles(values))


def interpolate_quantiles(values: Floats) -> Histogram:
    """Return a continuous distribution for values that stand for equal ranges of quantiles."""
    ordered = np.pad(np.sort(values), 1, mode="edge")
    edges = (ordered[1:] + ordered[:-1]) / 2
    return Histogram(edges=edges, masses=np.full(len(values), 1 / len(values)))
