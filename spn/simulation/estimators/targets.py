"""The half-widths that a simulation accepts if the user has set no target.

Every measure aims at 1 % of its value. That takes a hundred times as many firings for some kinds of
measure as for a mean, and nobody needs those digits. Once a run is no longer cheap, it therefore
settles for the wider intervals below. docs/theory/simulation.md lists them for users.
"""

from spn.core.expr.deficit import deficit
from spn.core.expr.dimensions import NUMBER
from spn.core.expr.nodes import COMPARISONS, LOGICAL, Binary, BinaryOp, Node, walk
from spn.core.measure import (
    AppliedShare,
    Average,
    Delay,
    Discarded,
    Horizon,
    Measure,
    Passage,
    Quantile,
    Staleness,
    Throughput,
    Utilisation,
    atoms,
    reads_age,
)
from spn.core.result import NEAR_ZERO
from spn.simulation.estimators.convergence.facts import LONG_RUN
from spn.simulation.estimators.estimands import PRECISION
from spn.simulation.estimators.intervals import Interval
from spn.simulation.estimators.quantiles import QuantileInterval, is_integer_valued
from spn.simulation.estimators.value_ranges import MIN_EFFORT

# These values are judgements.
TAIL = 0.05  # the most that lies beyond a quantile of the tail
TAIL_PRECISION = 0.03
RARE_PRECISION = 0.1  # of a small share of firings, as for splitting
MAX_EFFORT = 120_000_000  # that such a share may take to reach PRECISION; about ten seconds


def is_fraction(atom: Node, *, means: bool = True) -> bool:
    """Return whether an atom is a probability, a utilisation or, with `means`, any ``E(…)``."""
    if isinstance(atom, Horizon):
        return not atom.total and is_fraction(atom.measure, means=means)
    if isinstance(atom, Staleness) and reads_age(atom.value):  # A time is no fraction.
        return getattr(atom.value, "op", None) in (*COMPARISONS, *LOGICAL)
    if isinstance(atom, Average | Staleness):
        return means or deficit(atom.value) is not None
    if isinstance(atom, Passage):
        return atom.is_probability
    return isinstance(atom, Utilisation | Discarded | AppliedShare) or (
        isinstance(atom, Delay) and atom.within is not None
    )


def _is_tail(atom: Node) -> bool:
    level = atom.level if isinstance(atom, Quantile) else getattr(atom, "quantile", None)
    return level is not None and float(min(level, 1 - level)) <= TAIL


class DefaultTarget:
    """What suffices for one measure, besides the relative half-width PRECISION."""

    def __init__(self, measure: Measure) -> None:
        parts = atoms(measure.body)
        body = measure.body
        is_number = measure.dimension == NUMBER
        self.is_fraction = is_number and all(map(is_fraction, parts))
        is_ratio = any(
            x.op is BinaryOp.DIV and atoms(x.right) for x in walk(body) if isinstance(x, Binary)
        )
        self.is_share = is_number and is_ratio and all(isinstance(x, Throughput) for x in parts)
        self.is_tail = any(map(_is_tail, parts))
        self.is_count = isinstance(body, Quantile) and is_integer_valued(body.value)

    def find_width(self, interval: Interval, effort: int) -> float:
        """Return the widest half-width that is accepted after some effort, or 0 if there is none."""
        size = abs(interval.value)
        if effort < MIN_EFFORT:
            return 0.0
        if self.is_fraction:
            return NEAR_ZERO
        if self.is_share and size * RARE_PRECISION >= NEAR_ZERO:
            return NEAR_ZERO
        if self.is_share and effort >= LONG_RUN:  # A shorter run cannot tell what it will need.
            needed = effort * (interval.relative() / PRECISION) ** 2
            return RARE_PRECISION * size if needed > MAX_EFFORT else 0.0
        has_two_values = (
            isinstance(interval, QuantileInterval) and interval.high == interval.low + 1
        )
        return max(float(self.is_count and has_two_values), self.is_tail * TAIL_PRECISION * size)
