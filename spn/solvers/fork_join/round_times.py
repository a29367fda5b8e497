"""Mean times in a fork-join phase whose tokens do not delay one another."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from fractions import Fraction

from spn.core.distributions.base import Distribution
from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.order_statistics import expected_maximum
from spn.core.distributions.scaled import Scaled
from spn.core.distributions.shifted import Shifted
from spn.core.expr.nodes import Exact, constant
from spn.core.net.model import Net, Timed
from spn.solvers.fork_join.lattice import Largest, Sum, Time, mean_of_largest_time
from spn.structural.rounds import BEGINNING, Join, Path, Phase


@dataclass(frozen=True, slots=True, kw_only=True)
class Timing:
    """Mean times of one phase: ``stages``, how long a token stays in every stage of every branch,
    ``clocks``, how long a clock runs for it; ``meets``, when the last token comes to every join;
    ``error`` of the sum of all.
    """

    stages: tuple[tuple[float, ...], ...]
    clocks: tuple[tuple[float, ...], ...]
    meets: tuple[float, ...]
    error: float


class Times:
    """The times of clocks that run alone, and means of the largest of them."""

    def __init__(self, net: Net) -> None:
        self.capacities = {link.name: link.capacity for link in net.links}
        self.grids = False

    def mean(self, t: Timed | None) -> float:
        """The mean time of a clock, alone on its links; 0 of an immediate."""
        if t is None:
            return 0.0
        return t.distribution.mean() * float(self._by(t)) + (
            float(t.transfer.latency) if t.transfer is not None else 0.0
        )

    def distribution(self, stages: Sequence[Timed | None]) -> Time:
        """The distribution of the time of clocks that run one after another, each alone on its
        links.
        """
        distributions: list[Distribution] = []
        for t in (t for t in stages if t is not None):
            by = self._by(t)
            if t.transfer is not None:
                distributions.append(Deterministic(value=t.transfer.latency))
            if isinstance(t.distribution, Deterministic):
                distributions.append(Deterministic(value=t.distribution.value * by))
            else:
                distributions.append(
                    t.distribution if by == 1 else Scaled(distribution=t.distribution, by=by)
                )
        return one_after_another(distributions)

    def phase(self, p: Phase) -> Timing:
        """Mean times of a phase in which no token waits for another on its way."""
        stages = tuple(tuple(self.mean(s.timed) for s in b.stages) for b in p.branches)
        meets: list[float] = []
        error = 0.0
        for join in p.joins:
            found, off = self._meets(p, join, meets, stages)
            meets.append(found)
            error += off
        return Timing(stages=stages, clocks=stages, meets=tuple(meets), error=error)

    def largest(self, parts: Sequence[tuple[Time, int]]) -> tuple[float, float]:
        """The mean of the largest of so many independent times of each kind, and its error."""
        together: dict[Time, int] = {}
        for part, n in parts:
            together[part] = together.get(part, 0) + n
        distributions = [
            (part, n) for part, n in together.items() if isinstance(part, Distribution)
        ]
        if len(distributions) == len(together):
            return expected_maximum(distributions)
        self.grids = True
        return mean_of_largest_time(list(together.items()))

    def _meets(
        self, p: Phase, join: Join, meets: Sequence[float], stages: Sequence[Sequence[float]]
    ) -> tuple[float, float]:
        """When all tokens of a join are there, on average. The time of the join that they all go
        back to is added.
        """
        began = self.fired(p, join.since, meets)
        if sum(p.branches[k].tokens for k in join.branches) == 1:
            return began + math.fsum(stages[join.branches[0]]), 0.0
        longest, error = self.largest(self._paths(p, join.paths))
        return began + longest, error

    def fired(self, p: Phase, join: int, meets: Sequence[float]) -> float:
        """When a join has fired, on average; 0 for the beginning."""
        return 0.0 if join == BEGINNING else meets[join] + self.mean(p.joins[join].timed)

    def _paths(self, p: Phase, paths: Sequence[Path]) -> list[tuple[Time, int]]:
        """The times of independent paths, and how many there are of each."""
        return [self._path(p, path) for path in paths]

    def _path(self, p: Phase, path: Path) -> tuple[Time, int]:
        if isinstance(path, int):
            b = p.branches[path]
            return self.distribution([s.timed for s in b.stages]), b.tokens
        join = p.joins[path.join]
        clock = [] if join.timed is None else [self.distribution([join.timed])]
        before, after = (
            Largest(parts=tuple(self._paths(p, side))) for side in (join.paths, path.onto)
        )
        return Sum(parts=(before, *clock, after)), 1

    def _by(self, t: Timed) -> Exact:
        """Seconds for one unit of work."""
        factor = work_factor(t)
        if t.transfer is None:
            return factor
        rates = [self.capacities[link] for link in t.transfer.links]
        return factor / min([*rates, t.transfer.cap] if t.transfer.cap is not None else rates)


def one_after_another(distributions: Sequence[Distribution]) -> Time:
    """The distribution of the sum of independent times."""
    fixed: Exact = Fraction(0)
    drawn: list[Distribution] = []
    for distribution in distributions:
        if isinstance(distribution, Deterministic):
            fixed = fixed + distribution.value
        else:
            drawn.append(distribution)
    if not drawn:
        return Deterministic(value=fixed)
    if len(drawn) == 1:
        return drawn[0] if fixed == 0 else Shifted(distribution=drawn[0], by=fixed)
    return Sum(parts=tuple(drawn), shift=fixed)


def work_factor(t: Timed) -> Exact:
    """Return the constant scale of a transition divided by its constant speed."""
    scale, speed = constant(t.scale), constant(t.speed)
    assert scale is not None and speed is not None
    return scale / speed
