"""Whether the clocks of a marking fit into memory: every running clock has a state of its own."""

from __future__ import annotations

from spn.core.errors import AnalysisError, SpnError, make_error
from spn.core.net.model import Transition
from spn.statespace.space import SHARE_OF_MEMORY, available_memory

# of the few trajectories that run side by side, while their blocks are enlarged
BYTES_PER_CLOCK = 1200
ALWAYS = 100_000  # clocks for which there is room on any machine


def most_clocks() -> int:
    """So many clocks of one transition have room."""
    return max(ALWAYS, int(SHARE_OF_MEMORY * available_memory() / BYTES_PER_CLOCK))


def too_many(t: Transition, clocks: int) -> SpnError:
    return make_error(
        AnalysisError,
        "E0707",
        f"{clocks:,} clocks of {t.name} would run at once, too many for the memory of this machine",
        span=t.span,
        help="give it fewer servers, or count tokens in larger lots",
    )
