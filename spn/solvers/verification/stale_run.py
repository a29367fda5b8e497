"""A run that applies an old gradient."""

import math
from collections.abc import Collection, Iterator, Set

from spn.core.immutable import immutable
from spn.core.net.model import Net, index_timed_transitions


@immutable()
class Part:
    """Some firings, by index. They are made `times` times, and `further` times for each repetition."""

    heading: str
    firings: list[int]
    times: int = 1
    further: int = 0


@immutable(kw_only=True)
class StaleRun:
    """A run of the untimed net, whose cycles can be repeated to make the gradient older.

    Attributes
    ----------
    updates, further_updates : int
        The staleness without a repetition, and what each adds at least.
    waiting : set of int
        The timed transitions of which a clock may have to outlast all repetitions of the first cycle.
    overtaking : set of int
        The transitions of which a later clock may expire before an earlier one.
    """

    parts: list[Part]
    updates: int
    further_updates: int = 0
    waiting: Set[int] = frozenset()
    overtaking: Set[int] = frozenset()

    @property
    def staleness(self) -> float:
        """The largest staleness that it can reach."""
        return math.inf if self.further_updates else self.updates

    def count_repetitions(self, staleness: int) -> int:
        """Return how many repetitions reach at least some staleness."""
        if not self.further_updates:
            return 0
        return max(0, -((self.updates - staleness) // self.further_updates))

    def list_parts(self, repetitions: int) -> Iterator[tuple[Part, int]]:
        """Yield the parts that fire anything, each with the number of times that it is made."""
        counted = ((x, x.times + repetitions * x.further) for x in self.parts)
        return ((part, times) for part, times in counted if times and part.firings)


def select_waiting(net: Net, enabled: Set[int], cycle: Collection[int]) -> set[int]:
    """Of the transitions that are enabled throughout a cycle, leave out those whose only clock expires."""
    return {t for t in enabled if t not in cycle or index_timed_transitions(net)[t].servers != 1}
