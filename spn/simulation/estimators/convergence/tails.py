"""Sample sizes needed to observe the tail of a distribution."""

from __future__ import annotations

import numpy as np

from spn.core.distributions.base import Distribution
from spn.core.distributions.leaves import leaves

# Survival probabilities that delimit the cells of a discretised continuous distribution.
CELL_EDGES = np.concatenate([np.linspace(1.0, 0.2, 9), np.geomspace(0.1, 1e-14, 40)])


class Tail:
    """The upper tail of a distribution, discretised from the largest value downwards.

    With a positive `backlog`, each value x is weighted by min(x / mean, backlog), as is the waiting
    time of the tokens that queue up during it.
    """

    def __init__(self, distribution: Distribution, backlog: float = 0.0) -> None:
        cells = []
        for leaf in leaves(distribution):
            atoms = leaf.distribution.atoms()
            if atoms is None:
                values = leaf.distribution.quantile(1 - (CELL_EDGES[1:] + CELL_EDGES[:-1]) / 2)
                probabilities = -np.diff(CELL_EDGES)
            else:
                values, probabilities = np.array(atoms, dtype=np.float64).T
            cells.append(
                [float(leaf.shift) + float(leaf.scale) * values, leaf.prob * probabilities]
            )
        table = np.concatenate(cells, axis=1)
        values, probabilities = table[:, np.argsort(-table[0])]
        # a mean of 0 or an overflow gives nan, which selects no cell
        with np.errstate(all="ignore"):
            if backlog:
                values = values * np.minimum(values / (probabilities @ values), backlog)
            excess = values / (probabilities @ values) - 1
            variance = np.cumsum(probabilities * excess**2)
            self._mean_share = np.cumsum(probabilities * excess)
        self._dominates_variance = variance >= variance[-1] / 2
        self._probability = np.cumsum(probabilities)
        self._critical: dict[float, float] = {}

    def critical_probability(self, negligible: float) -> float:
        """Return the probability of the rarest values that a sample must contain.

        These are the largest values that together carry half of the variance and more than the
        fraction ``negligible`` of the mean. A sample without them is biased and underestimates
        its own error.
        """
        if negligible not in self._critical:  # thousands of replicas ask the same
            critical = self._probability[self._dominates_variance & (self._mean_share > negligible)]
            self._critical[negligible] = float(critical[0]) if len(critical) else 1.0
        return self._critical[negligible]
