"""The measures of a net in the parts of a pilot run."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

import numpy as np
from numpy.typing import NDArray

from spn.core.expr.dimensions import NUMBER
from spn.core.expr.nodes import Tokens
from spn.core.measure import Quantile, Reward, Special, TimeAverage, value
from spn.simulation.engines.protocol import Floats
from spn.simulation.estimators.convergence.facts import NetFacts
from spn.simulation.estimators.convergence.influence import measured_elements

MIN_COMPLEMENT = 1e-6  # far above the rounding of a probability of 1


class Probe:
    """Evaluates the measures from the averages of `rewards`.

    Second moments stand in for a measure that needs a whole distribution.
    """

    def __init__(self, facts: NetFacts) -> None:
        self.facts = facts
        self._proxies = {
            name: list(self._find_proxies(terms))
            for name, terms in facts.terms.items()
            if any(isinstance(term, Special) for term in terms)
        }
        self.rewards = list(
            {r: None for name, terms in facts.terms.items() for r in self._proxies.get(name, terms)}
        )

    def evaluate(self, rows: Floats) -> Floats:
        """Convert averages of shape (parts, rewards) to values of shape (parts, measures)."""
        return np.array(
            [
                [
                    sum(averages[r] for r in self._proxies[m.name])
                    if m.name in self._proxies
                    else value(m.body, self.facts.net, averages)
                    for m in self.facts.measures
                ]
                for averages in (dict(zip(self.rewards, row, strict=True)) for row in rows.tolist())
            ]
        )

    def find_change(self, usual: Floats, other: Floats, deviations: float) -> Floats:
        """Return the differences of the means, or 0 within some standard `deviations` of the parts."""
        with np.errstate(all="ignore"):  # A part may have no firings to divide by.
            change = abs((other - usual).mean(axis=0))
            noise = deviations * np.hypot(usual.std(axis=0), other.std(axis=0))
            return np.where(change > noise, change, 0.0)

    def is_large(self, usual: Floats, change: Floats) -> NDArray[np.bool_]:
        """Return a mask of the changes that exceed half the precision."""
        size = abs(usual.mean(axis=0))
        # A probability near 1, such as an availability, is judged by its complement.
        is_probability = [m.dimension == NUMBER for m in self.facts.measures] & (size <= 1)
        size = np.where(is_probability, np.clip(1 - size, MIN_COMPLEMENT, size), size)
        return np.asarray(change > self.facts.precision / 2 * size)

    def has_changed(self, usual: Floats, other: Floats, deviations: float) -> NDArray[np.bool_]:
        """Return a mask of the measures whose change is significant and large."""
        return self.is_large(usual, self.find_change(usual, other, deviations))

    def insert(self, values: Floats, estimates: Mapping[str, float]) -> Floats:
        """Replace the values of the measures that need no stand-in by their estimates."""
        values = values.copy()
        for k, m in enumerate(self.facts.measures):
            if m.name in estimates and m.name not in self._proxies:
                values[:, k] = estimates[m.name]
        return values

    def select(self, mask: NDArray[np.bool_]) -> frozenset[str]:
        """Return the names of the measures in a mask."""
        return frozenset(m.name for m, x in zip(self.facts.measures, mask, strict=True) if x)

    def _find_proxies(self, terms: Sequence[Reward]) -> Iterator[Reward]:
        for term in (term for term in terms if isinstance(term, Special)):
            if isinstance(term, Quantile) and term.given is None:
                yield TimeAverage(term.value * term.value)
            else:
                elements = measured_elements([term], self.facts.net)
                yield from (
                    TimeAverage(Tokens(p) * Tokens(p)) for kind, p in elements if kind == "place"
                )
