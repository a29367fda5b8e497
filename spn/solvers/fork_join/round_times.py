"""Mean times in a fork-join phase whose tokens do not delay one another.

In a phase, tokens move along parallel branches until a final join consumes them all. A stage is one
transition on a branch. See :mod:`spn.solvers.fork_join.rounds`.
"""

import math
from collections.abc import Sequence
from fractions import Fraction

from spn.core.distributions.base import Distribution
from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.order_statistics import expected_maximum
from spn.core.distributions.scaled import Scaled
from spn.core.distributions.shifted import Shifted
from spn.core.expr.nodes import Exact, constant
from spn.core.grouping import sum_pairs
from spn.core.immutable import immutable
from spn.core.net.model import Net, Timed
from spn.solvers.fork_join.lattice import Largest, Sum, Time, mean_of_largest_time
from spn.solvers.fork_join.rounds import BEGINNING, Join, Path, Phase


@immutable(kw_only=True)
class Timing:
    """Mean times of one phase.

    `stages` and `clocks` hold the sojourn and service time per branch and stage. `meets` holds the
    time from the start of the phase to the last arrival at each join, and `error` the sum of the
    numerical errors of those times.
    """

    stages: tuple[tuple[float, ...], ...]
    clocks: tuple[tuple[float, ...], ...]
    meets: tuple[float, ...]
    error: float


class Times:
    """Uncontended service times and their expected maxima."""

    def __init__(self, net: Net) -> None:
        self.capacities = {link.name: link.capacity for link in net.links}
        self.grids = False  # whether any expected maximum was computed on a grid

    def mean(self, t: Timed | None) -> float:
        """Return the mean uncontended delay, or 0 for an immediate transition."""
        if t is None:
            return 0.0
        return t.distribution.mean() * float(self._seconds_per_work(t)) + (
            float(t.transfer.latency) if t.transfer is not None else 0.0
        )

    def distribution(self, stages: Sequence[Timed | None]) -> Time:
        """Return the distribution of the total delay of consecutive uncontended stages."""
        distributions: list[Distribution] = []
        for t in (t for t in stages if t is not None):
            by = self._seconds_per_work(t)
            if t.transfer is not None:
                distributions.append(Deterministic(value=t.transfer.latency))
            if isinstance(t.distribution, Deterministic):
                distributions.append(Deterministic(value=t.distribution.value * by))
            else:
                distributions.append(
                    t.distribution if by == 1 else Scaled(distribution=t.distribution, by=by)
                )
        return sum_distribution(distributions)

    def phase(self, p: Phase) -> Timing:
        """Compute the mean times of a phase without queueing."""
        stages = tuple(tuple(self.mean(s.timed) for s in b.stages) for b in p.branches)
        meets: list[float] = []
        error = 0.0
        for join in p.joins:
            arrival, join_error = self._last_arrival(p, join, meets, stages)
            meets.append(arrival)
            error += join_error
        return Timing(stages=stages, clocks=stages, meets=tuple(meets), error=error)

    def largest(self, parts: Sequence[tuple[Time, int]]) -> tuple[float, float]:
        """Return the expected maximum of independent times, and its numerical error.

        Each pair in `parts` holds a random time and its number of independent copies.
        """
        counts = sum_pairs(parts)
        distributions = [(part, n) for part, n in counts.items() if isinstance(part, Distribution)]
        if len(distributions) == len(counts):
            return expected_maximum(distributions)
        self.grids = True
        return mean_of_largest_time(list(counts.items()))

    def _last_arrival(
        self, p: Phase, join: Join, meets: Sequence[float], stages: Sequence[Sequence[float]]
    ) -> tuple[float, float]:
        """Return the mean last arrival at a join since the start of the phase, and its error."""
        start = self.fired(p, join.since, meets)
        if sum(p.branches[k].tokens for k in join.branches) == 1:
            return start + math.fsum(stages[join.branches[0]]), 0.0
        longest, error = self.largest(self._paths(p, join.paths))
        return start + longest, error

    def fired(self, p: Phase, join: int, meets: Sequence[float]) -> float:
        """Return the mean firing time of a join, or 0 for the start of the phase."""
        return 0.0 if join == BEGINNING else meets[join] + self.mean(p.joins[join].timed)

    def _paths(self, p: Phase, paths: Sequence[Path]) -> list[tuple[Time, int]]:
        """Return the duration and multiplicity of each independent path."""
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

    def _seconds_per_work(self, t: Timed) -> Exact:
        """Return the seconds per unit of work."""
        factor = work_factor(t)
        if t.transfer is None:
            return factor
        rates = [self.capacities[link] for link in t.transfer.links]
        return factor / min([*rates, t.transfer.cap] if t.transfer.cap is not None else rates)


def sum_distribution(distributions: Sequence[Distribution]) -> Time:
    """Return the distribution of a sum of independent times."""
    fixed: Exact = Fraction(0)
    random: list[Distribution] = []
    for distribution in distributions:
        if isinstance(distribution, Deterministic):
            fixed = fixed + distribution.value
        else:
            random.append(distribution)
    if not random:
        return Deterministic(value=fixed)
    if len(random) == 1:
        return random[0] if fixed == 0 else Shifted(distribution=random[0], by=fixed)
    return Sum(parts=tuple(random), shift=fixed)


def work_factor(t: Timed) -> Exact:
    """Return the constant scale of a transition divided by its constant speed."""
    scale = constant(t.scale)
    speed = constant(t.speed)
    assert scale is not None and speed is not None
    return scale / speed
