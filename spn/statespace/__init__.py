"""State spaces: exploration, vanishing elimination, unboundedness."""

from spn.statespace.explore import explore
from spn.statespace.space import Limits, Rates, StateSpace

__all__ = ["Limits", "Rates", "StateSpace", "explore"]
