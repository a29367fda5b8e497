"""Durations gathered into groups with weights: what an iterative estimate runs on before it is
polished on all of them.

Ties become one group without any loss. Where there are more distinct values than groups asked for,
neighbours of the sorted sample go together: quantiles in the middle, and the extremes one by one,
for the tails decide much of a likelihood; and no group is wider than a cell of a logarithmic grid,
so that none lies across a gap. Each group stands at its mean, so that the mean of the sample is
kept.
"""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np

from spn.core.distributions.base import Floats
from spn.traces.fitting.arrays import Ints


@dataclass(frozen=True, slots=True)
class Groups:
    """``values`` ascending, each standing for ``weights`` durations."""

    values: Floats
    weights: Floats

    @property
    def n(self) -> float:
        return float(self.weights.sum())


def grouped(x: Floats, most: int) -> Groups:
    """At most about ``most`` groups of the durations."""
    values, counts = np.unique(x, return_counts=True)
    weights = counts.astype(float)
    if len(values) <= most:
        return Groups(values, weights)
    edges = np.union1d(_cuts(len(values), most // 2), _cells(values, most // 2))
    total = np.add.reduceat(weights, edges)
    return Groups(np.add.reduceat(weights * values, edges) / total, total)


def everything(x: Floats, most: int = 200_000) -> Groups:
    """Every duration with weight one, without sorting; of more than ``most``, so many groups."""
    return Groups(x, np.ones(len(x))) if len(x) <= most else grouped(x, most)


def _cuts(n: int, most: int) -> Ints:
    """Where groups begin among ``n`` sorted values: sizes grow with the distance from the nearer
    end.
    """
    u = np.linspace(-1, 1, most, endpoint=False)
    logistic = 1 / (1 + np.exp(-np.log(n) * u))
    low, high = logistic[0], 1 - logistic[0]
    return np.asarray(np.clip((n * (logistic - low) / (high - low)).astype(np.int64), 0, n - 1))


def _cells(values: Floats, most: int) -> Ints:
    """Where the occupied cells of a logarithmic grid begin."""
    log = np.log(values)
    cell = ((log - log[0]) * (most / (log[-1] - log[0]))).astype(np.int64)
    return np.flatnonzero(np.diff(cell, prepend=-1))
