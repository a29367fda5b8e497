"""State spaces: exploration, vanishing elimination, unboundedness."""

from spn.statespace.space import Limits, Rates, StateSpace
lazy from spn.statespace.explore import explore

__all__ = ["Limits", "Rates", "StateSpace", "explore"]
