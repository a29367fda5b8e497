"""Resource limits and periodic unboundedness checks during exploration."""

from collections.abc import Mapping

from spn.core.errors import LimitExceededError, SpnError, make_error
from spn.core.net.semantics import Rules
from spn.statespace.shapes import find_shape
from spn.statespace.space import Limits
from spn.structural.bounds import bounds
lazy from spn.statespace.unboundedness import History, find_growth

# State count at the first unboundedness check. Checks repeat whenever the count doubles.
FIRST_CHECK = 200


class Watch:
    """Monitor of an exploration: poll :meth:`due` often, and then call :meth:`look`.

    ``token_bounds`` holds structural bounds and is computed on demand if omitted. If it covers all
    places, unboundedness checks are skipped.
    """

    def __init__(
        self, rules: Rules, limits: Limits, token_bounds: Mapping[str, int] | None = None
    ) -> None:
        self.rules = rules
        self.limits = limits
        self._token_bounds = token_bounds
        self.next_check = FIRST_CHECK

    @property
    def bounds(self) -> Mapping[str, int]:
        """The structural token bound of each bounded place, computed on first use."""
        if self._token_bounds is None:
            self._token_bounds = bounds(find_shape(self.rules.net)).most
        return self._token_bounds

    @property
    def next_count(self) -> int:
        """The state count at which the next check is required."""
        return min(self.next_check, self.limits.states + 1)

    def due(self, states: int, memory: float) -> bool:
        """Return whether the search has reached its next check or a limit."""
        return states >= self.next_check or self.full(states, memory)

    def full(self, states: int, memory: float) -> bool:
        """Return whether the state or memory limit is exceeded."""
        return states > self.limits.states or memory > self.limits.memory

    def look(self, history: History, memory: float, arcs: int) -> None:
        """Raise an error if the net is provably unbounded or a limit is exceeded."""
        self.next_check = 2 * history.count
        if not self.limits.bounded and len(self.bounds) < len(self.rules.net.places):
            find_growth(self.rules, history)
        if self.full(history.count, memory):
            raise self.too_large(history, arcs)

    def too_large(self, history: History, arcs: int) -> SpnError:
        """Create the error for an exceeded limit, naming the place with the most tokens."""
        most = history.most()
        place = self.rules.net.places[int(most.argmax())]
        size = int(most.max())
        count = history.count
        reason = (
            f"the limit of {self.limits.states:,} states"
            if count > self.limits.states
            else f"{self.limits.memory / 1e9:.2g} GB of memory"
        )
        bound = self.bounds.get(place.name)
        why = (
            f"its structural bound is {bound:,}"
            if bound is not None
            else "if it has no bound the net is unbounded"
        )
        return make_error(
            LimitExceededError,
            "E0602",
            f"the state space is larger than {reason}: {count:,} markings and {arcs:,} firings "
            "found so far",
            span=place.span,
            label=f"grown to {size} tokens so far",
            help="raise the limit, make the model smaller, or simulate it",
            notes=(f"{place.name} has grown to {size} tokens; {why}",),
        )
