"""The current intervals and convergence problems of a simulation, compared with its target.

The estimator writes an :class:`Assessment` after each sample, and the stopping rule reads it. The
*excess* of a measure is its half-width divided by its target: 8.0 ± 0.12 has the excess 1.5 at a
precision of 1 %. A measure is *relevant* if it must meet the target, as all do unless the option
``precise_for`` selects some.
"""

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

from spn.core.formatting import estimate, number
from spn.core.measure import Measure, Reward, atoms
from spn.core.note import NoteKind
from spn.core.result import NEAR_ZERO, NOT_CONVERGED, Estimate
from spn.simulation.estimators.convergence.facts import LONG_RUN, Problem, Severity
from spn.simulation.estimators.intervals import Interval
from spn.simulation.estimators.quantiles import QuantileInterval, confirm_single_value
from spn.simulation.estimators.targets import DefaultTarget, is_fraction
from spn.simulation.estimators.value_ranges import MIN_EFFORT
from spn.simulation.options import SimulationOptions

# The relative half-width of an estimate of an infinite mean falls at best as 1 / log(n), which is
# still 0.05 for a billion observations. Such an estimate should never reach this width.
# At this width, the mean length of a busy queue is also nearly normal.
MAX_SKEWED_WIDTH = 0.03
# A safety factor on a planned sample size, by judgement. Without it, about every second plan would
# just miss the target.
MARGIN = 1.1
# The most that a sample grows in one step, by judgement. A plan rests on the variance of the
# smaller sample, which can be far too large.
MAX_GROWTH = 4.0


class Assessment:
    """What is known about the measures after the latest sample.

    Parameters
    ----------
    measures : sequence of Measure
        The measures that are estimated together.
    options : SimulationOptions
        They set the target half-widths.
    has_own_rule : bool
        Whether the caller's stopping rule replaces that target.

    Attributes
    ----------
    intervals : dict of str to Interval
        By measure, in base units.
    problems : list of Problem
        The reasons to doubt them.
    unseen : dict of str to tuple of Reward
        By measure, the rewards that were constant in the sample but need not be.
    effort : int
        Firings so far, plus an allowance for setting up each replication.
    probabilities : set of str
        The measures that consist of probabilities and utilisations.
    """

    def __init__(
        self, measures: Sequence[Measure], options: SimulationOptions, *, has_own_rule: bool
    ) -> None:
        self.measures = measures
        self.options = options
        self.has_own_rule = has_own_rule
        self.intervals: dict[str, Interval] = {}
        self.problems: list[Problem] = []
        self.unseen: dict[str, tuple[Reward, ...]] = {}
        self.effort = 0
        self.probabilities = {
            m.name for m in measures if all(is_fraction(a, means=False) for a in atoms(m.body))
        }
        self._defaults = {m.name: DefaultTarget(m) for m in measures if options.default_tolerance}
        self._units = {m.name: float(m.unit_factor) for m in measures}

    def relevant(self) -> dict[str, Interval]:
        """Return the intervals of the measures that must meet the precision target."""
        chosen = self.options.precise_for
        return {name: i for name, i in self.intervals.items() if chosen is None or name in chosen}

    def excess(self, name: str) -> float:
        """Return the ratio of a measure's half-width to its target."""
        interval = self.intervals[name]
        excess = self.options.excess(interval)
        default = self._defaults.get(name)
        width = default.find_width(interval, self.effort) if default else 0.0
        return min(excess, interval.half_width / width) if 0 < width < math.inf else excess

    def worst(self) -> float:
        """Return the largest ratio of a half-width to its target."""
        return max(
            (self.excess(name) for name in self.relevant() if name not in self.unseen), default=0.0
        )

    def blocked(self, severity: Severity) -> set[str]:
        """Return the relevant measures that have a problem of at least this severity."""
        names: set[str] = set()
        for problem in self.problems:
            if problem.severity >= severity:
                names |= problem.measures
        if self.options.precise_for is None:
            return names
        return names.intersection(self.options.precise_for)

    def is_negligible(self, name: str) -> bool:
        """Return whether a measure's whole interval is within the absolute tolerance of 0."""
        interval = self.intervals.get(name)
        return (
            interval is not None
            and name in self._defaults
            and self._defaults[name].is_fraction
            and self.effort >= MIN_EFFORT
            and abs(interval.value) + interval.half_width <= NEAR_ZERO
        )

    def may_hide_infinite_mean(self, name: str) -> bool:
        """Return whether a run could end with an interval too wide to exclude an infinite mean."""
        if self.options.replications is not None:  # The user has chosen the size of the sample.
            return False
        if name in self.probabilities or name in self.unseen or self.is_negligible(name):
            return False
        if self.has_own_rule and isinstance(self.intervals[name], QuantileInterval):
            return False  # Its interval is as reliable as that of the probability behind it.
        may_end = self.excess(name) <= 1 or self.has_own_rule or self.effort >= LONG_RUN
        return may_end and self.intervals[name].relative() > MAX_SKEWED_WIDTH

    def find_bias(self, name: str, *, heavy_tail: bool | None = None) -> float:
        """Return the largest error that any problem may cause in a measure, in base units.

        `heavy_tail` selects only the problems of that kind, or only the others.
        """
        problems = (p for p in self.problems if heavy_tail in (None, p.heavy_tail))
        relative = max((p.bias for p in problems if name in p.measures), default=0.0)
        value = self.intervals[name].value
        if math.isinf(relative):
            return math.inf
        return relative * abs(value) if math.isfinite(value) else 0.0

    def allow_for_bias(self, name: str, bias: float) -> None:
        """Widen an interval by a possible bias."""
        interval = self.intervals[name]
        self.intervals[name] = replace(interval, half_width=interval.half_width + bias)

    def find_causes(self) -> Iterator[Problem]:
        """Yield the most severe problem of each measure that has one to report."""
        explained: set[str] = set()
        for problem in sorted(self.problems, key=lambda p: -p.severity):
            is_allowed_for = problem.heavy_tail or (
                problem.slow_start and problem.severity is Severity.MINOR
            )
            if problem.message and not is_allowed_for and not problem.measures <= explained:
                explained |= problem.measures
                yield problem

    def list_growing(self) -> list[str]:
        """Return the places that grow without bound, and that can affect a measure."""
        certain = (p for p in self.problems if p.kind is NoteKind.NO_STEADY_STATE and p.measures)
        return [place for problem in certain for place in problem.subjects]

    def plan_growth(self, min_growth: float) -> list[float]:
        """Return the factor by which each source of variance must grow to meet all targets.

        A single source must grow by the square of the excess. A net with several recurrent classes
        has several sources, and each may keep an equal part of the target variance. With the excess
        2, sources with 75 % and 25 % of the variance grow by 6 and 2, times the margin. The largest
        factor is at least `min_growth`.
        """
        factors: list[float] = []
        for name, interval in self.relevant().items():
            excess = self.excess(name)
            if not math.isfinite(excess) or not interval.parts:
                continue
            total = math.fsum(part.variance for part in interval.parts)
            shares = [
                len(interval.parts) * part.variance / total if 0 < total < math.inf else 1.0
                for part in interval.parts
            ]
            required = [excess**2 * MARGIN * share for share in shares]
            factors = [max(a, b) for a, b in zip(factors or required, required, strict=True)]
        varying = self.relevant().keys() - self.unseen.keys()
        if not factors or not all(math.isfinite(self.excess(name)) for name in varying):
            return [MAX_GROWTH]  # There is no variance to plan with.
        return [max(n, min_growth) if n == max(factors) else max(n, 1.0) for n in factors]

    def estimates(self) -> dict[str, Estimate]:
        """Return the estimate of each measure."""
        return {m.name: self._estimate(m, self.intervals[m.name]) for m in self.measures}

    def _estimate(self, measure: Measure, interval: Interval) -> Estimate:
        is_provisional = any(
            p.severity >= Severity.UNSAMPLED and measure.name in p.measures for p in self.problems
        )
        remarks = (p.remarks[measure.name] for p in self.problems if measure.name in p.remarks)
        note = (
            next(remarks, NOT_CONVERGED) if is_provisional else self._note(measure.name, interval)
        )
        ends = None
        if self.has_own_rule and isinstance(interval, QuantileInterval) and interval.half_width > 0:
            # A rule may stop at a wide interval, whose upper side is often several times the lower.
            longer_side = max(interval.value - interval.low, interval.high - interval.value)
            allowance = interval.half_width - longer_side
            if math.isfinite(allowance):
                ends = interval.low - allowance, interval.high + allowance
        return Estimate(
            value=interval.value,
            interval=ends,
            kind="statistical",
            error=math.nan if math.isnan(interval.value) else interval.half_width,
            confidence=interval.confidence,
            unit=measure.unit,
            unit_factor=float(measure.unit_factor),
            samples=interval.samples,
            note=note,
            is_provisional=is_provisional,
        )

    def set_quantile(self, name: str, estimate: Callable[[float], QuantileInterval]) -> None:
        """Replace the interval of a measure by one that `estimate` computes from a confidence level."""
        self.intervals[name] = confirm_single_value(estimate, self.options)
        self.unseen.pop(name, None)

    def _note(self, name: str, interval: Interval) -> str:
        if name in self.unseen:
            return "estimate never seen to vary"
        if isinstance(interval, QuantileInterval) and interval.half_width > 0:
            unit = self._units[name]
            width = interval.half_width / unit
            low, high = (
                number(float(estimate(end / unit, width)[0]))
                for end in (interval.low, interval.high)
            )
            return f"from {low} to {high}"
        absolute = self.options.absolute
        misses_absolute = absolute is None or interval.half_width > absolute
        misses_relative = interval.half_width > (self.options.precision or 0.0) * abs(
            interval.value
        )
        if interval.near_zero and misses_relative and misses_absolute:
            return "indistinguishable from 0"
        return ""
