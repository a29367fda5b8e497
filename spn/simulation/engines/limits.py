"""The limits on the size of one trajectory, which keep a growing net from filling the memory."""

from spn.core.errors import AnalysisError, SpnError, make_error
from spn.core.net.model import Place, Transition

# spn/kernels/common.pxd has the same figures. A clock takes up to 800 bytes in each parallel run.
MAX_CLOCKS = 1_000_000  # of all transitions together, and also the single tokens of one place
MAX_JOBS = 10_000_000  # that are followed in one place


def too_many_clocks_error(t: Transition, clocks: int) -> SpnError:
    """Create the error for the transition that has most clocks when there are too many."""
    return make_error(
        AnalysisError,
        "E0707",
        f"more than {MAX_CLOCKS:,} clocks would run at once, including {clocks:,} clocks of {t.name}",
        span=t.span,
        help="check whether its input grows without bound; otherwise give it fewer servers, or count "
        "tokens in larger units",
    )


def too_many_tokens_error(place: Place, tokens: int) -> SpnError:
    """Create the error for a place with too many tokens that must be told apart."""
    message = (
        f"the {tokens:,} tokens of {place.name} must be told apart, but the limit is {MAX_CLOCKS:,}"
    )
    help = "check whether the place is overloaded, or count tokens in larger units"
    return make_error(AnalysisError, "E0707", message, span=place.span, help=help)


def too_many_jobs_error() -> SpnError:
    """Create the error for a delay whose jobs pile up."""
    message = f"a delay cannot be measured with more than {MAX_JOBS:,} jobs in one place"
    help = "check whether the net is overloaded, or count tokens in larger units"
    return make_error(AnalysisError, "E0707", message, help=help)


def out_of_memory_error() -> SpnError:
    """Create the error for an allocation that has failed within the limits."""
    message = "the state of the simulation does not fit into memory"
    help = "use fewer parallel runs (-O n_jobs=1), or count tokens in larger units"
    return make_error(AnalysisError, "E0707", message, help=help)
