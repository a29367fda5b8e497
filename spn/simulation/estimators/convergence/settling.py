"""Whether replications are long enough to stand for the long run.

Replications have a common start and a common length, so a slow drift shifts all of them alike, and
their spread does not show it. Both tests here therefore compare each run with itself, which also
removes the differences between recurrent classes. The first uses the two halves of every
replication, and finds a small or rare change. The second uses a few runs that are much longer, and
finds a change that comes late.
"""

import math
from collections.abc import Iterator, Mapping, Sequence

import numpy as np

from spn.core.arrays import Floats
from spn.core.special import student
from spn.simulation.estimators.convergence.facts import RUN_LONGER, Problem, Severity
from spn.simulation.estimators.intervals import ROUNDING, Function, regroup
from spn.simulation.record import FinalState
from spn.simulation.streams import Stream

# Both values are judgements. A false alarm makes the simulation four times as long.
CONFIDENCE = 1 - 1e-4
MIN_HALF_CHANGE = 0.25  # of the precision; such a change can continue for many doublings


class SettlingCheck:
    """Compares early and late averages of the rewards.

    Parameters
    ----------
    functions : mapping of str to callable
        Each measure as a function of the averages.
    groups : mapping of str to list of list of int
        By measure, the groups of rewards whose sums must not change.
    precision : float
        The relative change that matters.
    """

    def __init__(
        self,
        functions: Mapping[str, Function],
        groups: Mapping[str, list[list[int]]],
        precision: float,
    ) -> None:
        self.functions = functions
        self.groups = groups
        self.precision = precision

    def compare_halves(self, means: Floats, ends: Sequence[FinalState]) -> Iterator[Problem]:
        """Report measures that change within the replications, whose averages are `means`."""
        # Absorption is never undone, so even one run that is absorbed after its warm-up counts.
        changes = np.array([e.change for e in ends if e.absorbed and e.change is not None])
        if changes.any():
            yield from self._report(means, changes.sum(axis=0) / len(ends), 0 * changes, 1, 0.0)
        changes = np.array([e.change for e in ends if e.change is not None])
        if len(changes) > 1:
            change = changes.mean(axis=0)
            deviations = (changes - change) / math.sqrt(len(changes))
            # If all replications change alike, their halves may just cut a period differently.
            # Without noise, the longer runs are certain to show any real drift.
            change[np.ptp(changes, axis=0) <= ROUNDING * abs(means)] = 0
            tolerance = MIN_HALF_CHANGE * self.precision
            yield from self._report(means, change, deviations, len(changes) - 1, tolerance)

    def compare_longer(self, streams: Sequence[Stream], length: int) -> Iterator[Problem]:
        """Report measures that differ between the last half of some runs and their first window.

        That window is what a replication measures: `length` firings after as many of warm-up.
        """
        size = math.ceil(length / streams[0].batch)
        count = min(len(s.rows) for s in streams) // size - 1
        if count < 2 or len(streams) < 2:
            return
        runs = [np.array(s.rows[size : size * (count + 1)]) for s in streams]
        totals = np.array([regroup(run, count) for run in runs])
        windows = totals[:, :, 1:] / totals[:, :, :1]
        early = windows[:, 0].mean(axis=0)
        late = windows[:, count // 2 :].mean(axis=(0, 1))
        # The noise is estimated from the steps between windows, less what all runs have in common.
        # A step has twice the variance of a window. Successive steps overlap, so each is worth about
        # two thirds of a degree of freedom.
        steps = np.concatenate(np.diff(windows - windows.mean(axis=0), axis=1))
        freedom = 2 / 3 * (len(runs) - 1) * (count - 1)
        variance_share = (1 + 1 / (count - count // 2)) / len(runs)
        deviations = steps * math.sqrt(variance_share / 3)
        yield from self._report(early, late - early, deviations, freedom, self.precision)

    def _report(
        self, means: Floats, change: Floats, deviations: Floats, freedom: float, tolerance: float
    ) -> Iterator[Problem]:
        """Yield the measures with a significant `change` of more than `tolerance` times the `means`.

        The variance of the change is the sum of the squared rows of `deviations`, over `freedom`.
        """
        quantile = student(CONFIDENCE, freedom)

        def has_changed(group: list[int]) -> bool:
            error = math.sqrt((deviations[:, group].sum(axis=1) ** 2).sum() / freedom)
            allowed = max(quantile * error, max(tolerance, ROUNDING) * abs(means[group].sum()))
            return bool(abs(change[group].sum()) > allowed)

        for name, groups in self.groups.items():
            if any(map(has_changed, groups)):
                rise = self.functions[name](means + change) - self.functions[name](means)
                trend = "rising" if rise > 0 else "falling" if rise < 0 else "changing"
                message = f"{name} is still {trend} when the replications end; {RUN_LONGER}"
                yield Problem(Severity.UNSAMPLED, message, frozenset([name]), math.inf)
