"""The arcs of an abstract graph whose paths the model's own delays allow.

A clock is *patient* if it is drawn independently and can expire at any sufficiently late time, as a
lognormal one can. Such clocks can expire in any order, each long after the firing before it. Hastened
stages then have time to end in between, whatever their delays, and nobody sees in which order they
do. One other clock may run too, provided that it is the next to expire.
"""

from collections.abc import Collection

import numpy as np

from spn.core import budget
from spn.core.arrays import Flags, Ints
from spn.core.distributions.joint import SharedDraw, columns_of
from spn.core.distributions.leaves import leaves
from spn.core.expr.nodes import constant
from spn.core.net.joint import rows
from spn.core.net.model import Memory, Net, Timed
from spn.statespace.abstraction.stages import Stretch
from spn.statespace.space import Graph
from spn.statespace.witness import FULL_SUPPORT
from spn.structural.token_identity import find_distinct_tokens


def find_timely_arcs(net: Net, stretches: Collection[Stretch], graph: Graph, orbits: Ints) -> Flags:
    """Mark the arcs that the delays of a net allow. `orbits` labels the transitions of equal workers."""
    budget.spend(30 * len(net.transitions) + len(graph.source) // 30)
    # The graph does not say how several entries of a stretch race, or which token has which clock.
    if any(len(x.entries) > 1 for x in stretches) or find_distinct_tokens(net):
        return np.zeros(len(graph.source), dtype=bool)
    partners = {t: {t, *x.hastened} for x in stretches for t in x.kept}
    hastened = {t for x in stretches for t in x.hastened}
    users = {row.name: {t.name for t in row.transitions} for row in rows(net)}

    def count_hurried(t: Timed) -> int:
        """Return 0 for a patient transition, and otherwise whether it has one clock or several."""
        own = partners.get(t.name, {t.name})
        is_independent = all(users[x.row] <= own for x in columns_of(t.distribution))
        if t.name in hastened or (is_independent and _has_long_tail(t)):
            return 0
        return 1 if t.servers == 1 else 2

    hurried = np.zeros(len(net.transitions), np.int64)
    counts = [count_hurried(t) if isinstance(t, Timed) else 0 for t in net.transitions]
    np.maximum.at(hurried, orbits, counts)  # A worker may stand for one with other delays.
    by_arc = hurried[orbits][graph.transition]
    running = np.bincount(graph.source, by_arc, len(graph.vanishing))[graph.source]
    return np.asarray((running == 0) | ((running == 1) & (by_arc == 1)))


def _has_long_tail(t: Timed) -> bool:
    if t.memory is Memory.REPEAT or not constant(t.scale):
        return False
    for leaf in leaves(t.distribution):
        drawn = leaf.distribution
        if isinstance(drawn, SharedDraw):
            drawn = drawn.marginal
        if leaf.scale > 0 and drawn.family in (*FULL_SUPPORT, "pareto"):
            return True
    return False
