"""The limit that memory puts on the number of running clocks."""

from functools import cache

from spn.core.errors import AnalysisError, SpnError, make_error
from spn.core.net.model import Place, Transition
from spn.statespace.space import SHARE_OF_MEMORY, available_memory

# for all parallel trajectories, including copies during growth
BYTES_PER_CLOCK = 1200
MIN_CLOCK_LIMIT = 100_000  # this many clocks fit on any machine


@cache
def max_clocks() -> int:
    """Return how many clocks of one transition fit into memory."""
    return max(MIN_CLOCK_LIMIT, int(SHARE_OF_MEMORY * available_memory() / BYTES_PER_CLOCK))


def too_many_clocks_error(t: Transition, clocks: int) -> SpnError:
    """Create the error for a transition whose concurrent clocks do not fit in memory."""
    return make_error(
        AnalysisError,
        "E0707",
        f"{clocks:,} clocks of {t.name} would run at once, too many for the memory of this machine",
        span=t.span,
        help="give it fewer servers, or count tokens in larger units",
    )


def too_many_tokens_error(place: Place, tokens: int) -> SpnError:
    """Create the error for a place whose tokens must be told apart and do not fit in memory."""
    message = f"the {tokens:,} single tokens of {place.name} do not fit into memory"
    help = "check whether the place is overloaded, or count tokens in larger units"
    return make_error(AnalysisError, "E0707", message, span=place.span, help=help)
