"""The kinds of claims and of techniques, by which a search selects its stages."""

from enum import Flag, auto

from spn.statespace.graph_checker import SAFETY

# In a net with faults, `progress` means that training continues once the faults cease. The stages
# treat this as a claim of its own, because those that use the delays may let a fault win every race.
RECOVERY = "progress after faults"
# Claims about the runs of the net as it is.
RUN_CLAIMS = (*SAFETY, "live", "reversible", "home", "leads", "progress")
# Claims that can be read off the untimed reachability graph.
GRAPH_CLAIMS = (*RUN_CLAIMS, RECOVERY)
# The markings show neither stopped workers nor ages, so these need the graph of an extended net.
EXTENDED_CLAIMS = ("survives", "max_staleness")
ALL_CLAIMS = (*GRAPH_CLAIMS, *EXTENDED_CLAIMS)


class Technique(Flag):
    """The kinds of stages, by which a caller restricts a search. ``~Technique.SMT`` omits one."""

    STRUCTURE = auto()  # arguments from the arcs, and linear programs
    UNFOLDING = auto()  # needed by every stage that reads the unfolded net
    SMALL_GRAPH = auto()  # exploration that gives up early
    ABSTRACT_GRAPH = auto()  # exploration that merges equal workers and large counts
    FULL_GRAPH = auto()  # exploration up to the limit on states
    FAIRNESS = auto()
    TIMING = auto()  # arguments from the values of the delays
    CIRCUITS = auto()
    SINGLE_SIZES = auto()
    FIRST_SMT = auto()  # the first attempt at a proof from invariants
    LAST_SMT = auto()  # longer attempts, when all else has failed
    SMT = FIRST_SMT | LAST_SMT


ALL_TECHNIQUES = ~Technique(0)
