"""Transition and place statistics of a long run, for the convergence checks.

The checks need the counters of a run after its warm-up, whose length is known only later. Keeping
the counters of every batch would take too much memory for a large net. So they are stored at
geometrically spaced points, and a summary starts at the first such point after the warm-up.
"""

from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

from spn.core.arrays import Floats
from spn.core.immutable import immutable
from spn.core.net.model import Net, initial_marking
from spn.simulation.engines.protocol import Counter
from spn.simulation.estimators.intervals import regroup

# The ratio of the lengths of the run at two consecutive stored observations, by judgement. A
# summary then starts up to about a quarter later than the warm-up ends.
SPACING = 1.25
STORED = 12  # observations; the oldest is then at about a tenth of the run


@immutable(kw_only=True)
class Activity:
    """The activity of one long run after its warm-up.

    Attributes
    ----------
    duration : float
        Simulated seconds that ``counters`` cover.
    counters : ndarray, shape (counters, transitions)
        See :class:`spn.simulation.engines.protocol.Counter`.
    firings : ndarray, shape (transitions,)
        Firings since time 0.
    end : float
        Simulated seconds since time 0.
    tokens : ndarray, shape (groups, places)
        Mean of the markings at the ends of the batches, for consecutive groups of batches.
    extremes : ndarray, shape (2, 2, places)
        Maxima of the negated and the plain token counts, in the first quarter and in the whole run.
    marking : ndarray, shape (places,)
        The last marking.
    rows, token_changes : sequence of ndarray
        For each batch, including those of the warm-up: its weight and reward totals, and the
        difference between its last marking and the initial one.
    times : sequence of float
        Simulated seconds at the end of each of these batches.
    """

    duration: float
    counters: Floats
    firings: Floats
    end: float
    tokens: Floats
    extremes: Floats
    marking: Floats
    rows: Sequence[Floats]
    token_changes: Sequence[NDArray[np.float32]]
    times: Sequence[float]


class ActivityLog:
    """Observations at the end of each batch of a long run."""

    def __init__(self, net: Net) -> None:
        self._initial = self._marking = np.array(initial_marking(net), dtype=np.float64)
        self._shape = (len(Counter), len(net.transitions))
        self._times: list[float] = []
        # Single precision halves the memory. Storing differences from the initial marking keeps a
        # small change of a large count, such as a credit of 10^10, from being rounded away.
        self._token_changes: list[NDArray[np.float32]] = []
        self._latest: tuple[float, Floats] = (0.0, np.zeros(self._shape))
        self._stored = [self._latest]
        self._stored_firings = 0.0  # of all transitions, in the last stored observation

    def record(self, observation: Floats) -> int:
        """Store an observation, and return the index at which its counters start.

        It comes from :func:`spn.simulation.record.observe`. It begins with the time, and ends with
        the counters and the marking.
        """
        end = len(observation) - len(self._initial)
        start = end - self._shape[0] * self._shape[1]
        latest_firings = self._latest[1][Counter.FIRINGS].sum()
        if latest_firings > SPACING * self._stored_firings:
            self._stored_firings = latest_firings
            self._stored = [*self._stored[1 - STORED :], self._latest]
        self._latest = float(observation[0]), observation[start:end].reshape(self._shape)
        self._marking = observation[end:]
        self._times.append(self._latest[0])
        self._token_changes.append((self._marking - self._initial).astype(np.float32))
        return start

    def count_firings(self, transition: int) -> float:
        """Return the firings of a transition up to the last observation."""
        return float(self._latest[1][Counter.FIRINGS, transition])

    def time_after(self, batches: int) -> float:
        """Return the simulated seconds at the end of this many batches."""
        return self._times[batches - 1] if batches else 0.0

    def merge(self) -> None:
        """Keep every second observation, after batches were joined in pairs."""
        self._times = self._times[1::2]
        self._token_changes = self._token_changes[1::2]

    def summarise(self, rows: Sequence[Floats], warm_up: int, groups: int) -> Activity:
        """Return the activity after `warm_up` of the batches `rows`, in `groups` parts."""
        earliest = self.time_after(warm_up)
        start, before = next(
            (stored for stored in self._stored if stored[0] >= earliest), self._stored[-1]
        )
        end, counters = self._latest
        markings = np.array(self._token_changes, dtype=np.float64)
        markings += self._initial
        return Activity(
            duration=end - start,
            counters=counters - before,
            firings=counters[Counter.FIRINGS],
            end=end,
            tokens=regroup(markings[warm_up:], groups) / ((len(markings) - warm_up) // groups),
            extremes=np.array(
                [
                    (-part.min(axis=0), part.max(axis=0))
                    for part in (markings[: len(markings) // 4], markings)
                ]
            ),
            marking=self._marking,
            rows=tuple(rows),
            token_changes=tuple(self._token_changes),
            times=tuple(self._times),
        )
