"""The control variates that a simulation accumulates; see :mod:`spn.simulation.estimators.controls`."""

from collections.abc import Mapping, Sequence
from dataclasses import field
from typing import Any

import numpy as np

from spn.core.arrays import Floats
from spn.core.expr.nodes import Node
from spn.core.immutable import immutable
from spn.core.measure import Reward, TimeAverage


@immutable()
class ExcessWork:
    """The remaining time of a transition's clocks in mean delays, plus an offset, if that is positive."""

    transition: str
    offset: Node


type Weight = Node | ExcessWork
type Term = tuple[Weight, int]  # a weight, and the total that it belongs to


@immutable(kw_only=True, eq=False)
class Source:
    """How the randomness of one transition enters the totals.

    Attributes
    ----------
    total : int
        The total without a weight, or -1 if the transition has none.
    terms : sequence of Term
        The totals with a weight.
    count : float
        What a firing adds: 1 for an exponential transition, or 1 / probability for a choice.
    rate : float
        The rate of each clock, if that is subtracted in the event queue too.
    inverse_mean, variance : float
        Otherwise, a draw adds its relative deviation from the mean, which has this variance.
    square : int
        The total of the squared deviations minus their variance, or -1. The next counts the draws.
    hazard : Term or None
        For a transition that ages, the total of its firings minus their summed hazard.
    cells : ndarray or None
        The table of that hazard, with the rows ``start, linear, quadratic, is_used``.
    scale : float
        The factor from the age of a clock, in seconds, to the argument of that table.
    repairs : mapping of int to Term
        For an exponential transition, totals that are also weighted by the remaining time of another.
    """

    total: int = -1
    terms: Sequence[Term] = ()
    count: float = 0.0
    rate: float = 0.0
    inverse_mean: float = 0.0
    variance: float = 0.0
    square: int = -1
    hazard: Term | None = None
    cells: Floats | None = None
    scale: float = 0.0
    repairs: Mapping[int, Term] = field(default_factory=dict)


@immutable(eq=False)
class Controls:
    """The sources of a net by transition index, and the matrix from their totals to the controls."""

    sources: Mapping[int, Source]
    matrix: Floats

    def list_weights(self) -> list[Reward | ExcessWork]:
        """Return the distinct weights as rewards, whose values and integrals the kernel keeps."""
        terms = (
            x for s in self.sources.values() for x in (*s.terms, s.hazard, *s.repairs.values())
        )
        weights = dict.fromkeys(_to_reward(term[0]) for term in terms if term is not None)
        return sorted(weights, key=lambda x: isinstance(x, ExcessWork))


def _to_reward(weight: Weight) -> Reward | ExcessWork:
    return weight if isinstance(weight, ExcessWork) else TimeAverage(weight)


class ControlTables:
    """The records of ``spn/kernels/tables.pxd``. The first `n_measured` rewards are no mere weights."""

    def __init__(
        self,
        controls: Controls,
        rewards: Sequence[Reward | ExcessWork],
        n_measured: int,
        n_transitions: int,
        ticks: int,
    ) -> None:
        self.n_controls = len(controls.matrix)
        self.n_measured = n_measured
        self.n_pools = sum(isinstance(x, ExcessWork) for x in rewards)
        self.sources: list[dict[str, Any]] = []
        self.terms: list[dict[str, Any]] = []
        self.hazards: list[dict[str, Any]] = []
        self._index = {reward: k for k, reward in enumerate(rewards)}
        tables = {id(s.cells): s.cells for s in controls.sources.values() if s.cells is not None}
        self.cells = np.concatenate([np.zeros((0, 4)), *tables.values()])
        self._tables = list(tables)
        nothing = Source()
        for t in range(n_transitions):
            self._add_source(t, controls.sources.get(t, nothing), ticks)

    def _add_source(self, t: int, source: Source, ticks: int) -> None:
        first_term = len(self.terms)
        first_hazard = len(self.hazards)
        self.terms += map(self._encode_term, source.terms)
        if source.hazard is not None and source.cells is not None:
            first_cell = self._tables.index(id(source.cells)) * len(source.cells)
            table = {"transition": t, "first_cell": first_cell, "scale": source.scale / ticks}
            self.hazards.append(self._encode_term(source.hazard) | table | {"repair": -1})
        for repair, term in source.repairs.items():
            link = {"transition": t, "first_cell": 0, "scale": 0.0, "repair": repair}
            self.hazards.append(self._encode_term(term) | link)
        names = ("total", "count", "rate", "inverse_mean", "variance", "square")
        self.sources.append(
            {name: getattr(source, name) for name in names}
            | {
                "terms": {"begin": first_term, "end": len(self.terms)},
                "hazards": {"begin": first_hazard, "end": len(self.hazards)},
            }
        )

    def _encode_term(self, term: Term) -> dict[str, Any]:
        weight, total = term
        return {"weight": self._index[_to_reward(weight)], "total": total}
