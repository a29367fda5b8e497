"""Long-run quantiles of a marking expression.

The distribution function is estimated at a few cut points, chosen by a pilot run. When the
confidence band around a quantile contains few cuts but other possible values, the simulation
restarts with finer cuts. Run lengths double between restarts, which bounds the wasted work.

For the 99th percentile of a queue, the cuts 0, 10, 20, ... may show that it lies between 40 and 50.
The next run adds the cuts 41 to 49. Each P(#q <= cut) is an ordinary time average, so the warm-up
and the convergence rules of averages apply unchanged.
"""

import math
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from fractions import Fraction
from functools import cache, cached_property, partial

from spn.core.arrays import Floats
from spn.core.expr.linear import linear_form
from spn.core.expr.nodes import Binary, BinaryOp, Node, Number, Tokens, balanced_tree, exact
from spn.core.immutable import immutable
from spn.core.measure import (
    Average,
    FiringRate,
    Measure,
    Quantile,
    Reward,
    TimeAverage,
    atoms,
    ratio,
)
from spn.core.net.model import Net, transition_index
from spn.simulation.control import SimulationStoppedError
from spn.simulation.engines.protocol import Counter
from spn.simulation.estimators.averages import AverageEstimation
from spn.simulation.estimators.convergence.facts import Severity
from spn.simulation.estimators.estimands import PRECISION, collect_rewards
from spn.simulation.estimators.intervals import Function, Interval
from spn.simulation.estimators.quantiles import (
    CLOSE,
    LevelCrossing,
    QuantileInterval,
    confirm_single_value,
    crossing,
    evaluate_at_quantile,
    is_integer_valued,
    spanning_interval,
)
from spn.simulation.estimators.samples import Outcome, Sample
from spn.simulation.estimators.stopping import DOUBLE, STOP, Decision
from spn.simulation.estimators.support import SupportFinder
from spn.simulation.estimators.value_ranges import MIN_EFFORT
from spn.simulation.streams import EngineChoice, Simulator

# These limits are judgements.
MAX_RESTARTS = 40  # only a safeguard, since each restart doubles the run
NEIGHBOURS = 6  # cuts kept on each side of a refined band, in case the next run moves it
MIN_BAND_CUTS = 8  # With fewer cuts in a band, their spacing adds noticeably to its width.
MAX_DENOMINATOR = 10**9  # of coefficients, so that their integer multiples stay exact


@immutable(kw_only=True)
class Cuts:
    """Cut points and the functions that estimate the distribution function at each."""

    at: tuple[float, ...]
    shares: tuple[Function, ...]


def at_most(expression: Node, x: float, given: str | None) -> Average:
    """Build the measure P(expression <= x), at the firings of ``given`` if that is set."""
    bound = x if x.is_integer() else x + CLOSE * abs(x)
    return Average(Binary(BinaryOp.LE, expression, Number(exact(bound))), given)


def _to_lattice(expression: Node) -> tuple[Node, Fraction, Fraction]:
    """Write an expression as offset + step * x, with an integer x if the expression is linear.

    Returns x, the offset and the step. For ``0.5 * #a + 1.5 * #b``, x is ``#a + 3 * #b``. No value
    lies between two consecutive integer cuts, so a quantile of x can be found exactly.
    """
    form = None if is_integer_valued(expression) else linear_form(expression)
    if not form or not (weights := {p: Fraction(w) for p, w in form[0].items() if w}):
        return expression, Fraction(0), Fraction(1)
    denominator = math.lcm(*(w.denominator for w in weights.values()))
    if denominator > MAX_DENOMINATOR:
        return expression, Fraction(0), Fraction(1)
    step = Fraction(math.gcd(*(int(w * denominator) for w in weights.values())), denominator)
    terms: list[Node] = [Number(w / step) * Tokens(place) for place, w in weights.items()]
    return balanced_tree(BinaryOp.ADD, terms), Fraction(form[1]), step


def _share(body: Average, net: Net, rewards: Sequence[Reward]) -> Function:
    """Return a probability from `at_most` as a function of the averages; nan without firings."""
    fraction = ratio(body, net)
    numerator = rewards.index(fraction.numerators[0])
    if fraction.denominators is None:
        return lambda means: float(means[numerator])
    denominator = rewards.index(fraction.denominators[0])
    return lambda means: (
        float(means[numerator] / means[denominator]) if means[denominator] else math.nan
    )


class SteadyStateQuantiles(AverageEstimation):
    """Estimates quantiles of one expression, over time or at the firings of one transition.

    Attributes
    ----------
    expression, offset, step
        The measured expression is ``offset + step * expression``. The cuts refer to the latter.
    finer_cuts : set of float
        The cuts for the next run; empty if the current ones suffice.
    firings_at_start : int
        The firings of the pilots and of all runs before the current one.
    """

    def _simulator(self, engine: EngineChoice) -> Simulator:
        self.quantiles = {
            m.name: q for m in self.model.measures for q in atoms(m.body) if isinstance(q, Quantile)
        }
        quantile = next(iter(self.quantiles.values()))
        self.expression, self.offset, self.step = _to_lattice(quantile.value)
        self.given = quantile.given
        options = self.options
        self.support_finder = SupportFinder(
            self.model.net,
            self.expression,
            self.given,
            options.seed,
            options.horizon,
            self.control,
            engine,
        )
        self.finer_cuts: set[float] = set()
        self.min_firings = 0  # before the next restart
        resolution = (options.precision or PRECISION) / 2
        self.support = replace(self.support_finder.support(self.graph), resolution=resolution)
        return self._with_cuts(self._choose_first_cuts())

    def _choose_first_cuts(self) -> list[float]:
        """Return the initial cuts, which extend beyond the values that a pilot has observed."""
        if self.support.complete or not self.support.is_integer:
            return self.support.inside(-math.inf, math.inf)
        least = self.support.values[0] - 1
        return [least, *self.support.inside(least, math.inf)]

    def _with_cuts(self, at: list[float]) -> Simulator:
        """Create a simulator that estimates the distribution function at these cuts."""
        net = self.model.net
        bodies = [at_most(self.expression, x, self.given) for x in at]
        self.estimands.rewards = collect_rewards(bodies, self.model)
        self.cuts = Cuts(at=tuple(at), shares=tuple(_share(b, net, self.rewards) for b in bodies))
        self.estimands.functions = {m.name: self._function(m) for m in self.model.measures}
        self.estimands.magnitudes = {}
        return Simulator(
            net, self.rewards, self.options.seed, self.control, self.support_finder.engine
        )

    def _transform(self, measure: Measure) -> Callable[[float], float]:
        """Return a measure as a function of its quantile."""
        return lambda x: evaluate_at_quantile(measure, float(self.offset + self.step * exact(x)))

    def _function(self, measure: Measure) -> Function:
        """Return the point estimate of a measure as a function of the averages."""
        level = float(self.quantiles[measure.name].level)
        transform = self._transform(measure)

        def function(means: Floats) -> float:
            shares = [share(means) for share in self.cuts.shares]
            for cut, share in zip(self.cuts.at, shares, strict=True):
                if share >= level - CLOSE:
                    return transform(cut)
            return transform(math.nan)

        return function

    # --- the run ----------------------------------------------------------------------------------

    def _sample(self) -> Outcome | None:
        self.firings_at_start = self.control.firings
        outcome = super()._sample()
        for _ in range(MAX_RESTARTS):
            if outcome is None or not self.finer_cuts or self.control.exhausted():
                break
            cuts = list(self.cuts.at)
            firings_at_start = self.firings_at_start
            reason = self.reason
            self.simulator = self._with_cuts(sorted(self.finer_cuts))
            self.firings_at_start = self.control.firings
            refined = None
            with suppress(SimulationStoppedError):
                refined = super()._sample()
            if refined is None:  # A limit was reached, so the coarser estimate stands.
                self.simulator = self._with_cuts(cuts)
                self.firings_at_start = firings_at_start
                self.reason = reason
                break
            outcome = refined
        over = "time" if self.given is None else f"the firings of {self.given}"
        self.reason += (
            f"; quantiles from the distribution over {over} at {len(self.cuts.at)} values"
        )
        return outcome

    def _watched(self) -> list[list[int]]:
        return [[k] for k in range(len(self.rewards))]

    def _watched_by_measure(self) -> dict[str, list[list[int]]]:
        return dict.fromkeys(self.functions, self._watched())

    def _decide(self, sample: Outcome) -> Decision:
        """End a run whose cuts are too coarse, once it is twice as long as the previous one."""
        decision = super()._decide(sample)
        if self.assessment.list_growing() and self.assessment.blocked(Severity.UNRESOLVABLE):
            self.finer_cuts = set()  # An overloaded queue outgrows any cuts.
        if not self.finer_cuts:
            return decision
        firings = self.control.firings - self.firings_at_start
        if firings >= self.min_firings:
            self.min_firings = 2 * firings
            return Decision(STOP)  # `_sample` restarts with the finer cuts.
        self.finer_cuts = set()
        return Decision(DOUBLE)

    def _estimate(self, sample: Outcome) -> None:
        if isinstance(sample, Sample):
            sample = replace(sample, min_episodes=0)
        band = cache(lambda confidence: [sample.interval(f, confidence) for f in self.cuts.shares])
        self.assessment.unseen = {}
        self.assessment.intervals = {}
        for m in self.model.measures:
            estimate = partial(self._quantile, m, band, sample)
            self.assessment.intervals[m.name] = confirm_single_value(estimate, self.options)
        self.finer_cuts = self._refine_cuts(band(self.options.confidence))

    def _quantile(
        self,
        measure: Measure,
        band: Callable[[float], list[Interval]],
        sample: Outcome,
        confidence: float,
    ) -> QuantileInterval:
        """Invert `band`, which gives the intervals at all cuts for a confidence level."""
        transform = self._transform(measure)
        level = float(self.quantiles[measure.name].level)
        shares = band(confidence)
        samples = max(s.samples for s in shares)
        if any(math.isnan(s.value) for s in shares):
            if self.given is not None and self.value_ranges.may_vary(FiringRate(self.given), 0.0):
                self.assessment.unseen[measure.name] = (FiringRate(self.given),)
            return spanning_interval(math.nan, [], confidence=confidence, samples=samples)
        location = crossing(self.cuts.at, shares, level)
        if math.isinf(location.at):  # The quantile lies beyond the last cut.
            return spanning_interval(
                math.inf,
                [transform(self.support.lowest_above(location.below))],
                confidence=confidence,
                samples=samples,
            )
        low = self.support.lowest_above(location.below)
        cuts_in_band = [x for x in self.cuts.at if low <= x <= location.reached]
        ends = [transform(x) for x in (low, *cuts_in_band, location.reached)]
        widest = max(
            (s for x, s in zip(self.cuts.at, shares, strict=True) if x in cuts_in_band),
            key=lambda s: s.half_width,
            default=shares[0],
        )
        # If a place is marked half of the time, no run decides whether its median is 0 or 1. For
        # adjacent values, the target therefore applies to the distribution function instead.
        is_value = self.support.is_integer or low in self.support.values
        adjacent = (
            is_value
            and math.isfinite(location.reached)
            and location.reached <= self.support.after(low)
        )
        relative_error = widest.half_width / min(level, 1 - level) if adjacent else math.inf
        if (
            sample.random
            and all(s.half_width == 0 and s.value in (0, 1) for s in shares)
            and self._may_change()
        ):
            self.assessment.unseen[measure.name] = (TimeAverage(self.expression),)
        return spanning_interval(
            transform(location.at),
            ends,
            confidence=confidence,
            samples=samples,
            share=relative_error,
            source=widest,
        )

    @cached_property
    def _thresholds(self) -> list[Node]:
        return []  # The simulator observes only the distribution function.

    def _quantile_samples(self, sample: Outcome) -> Iterator[tuple[str, float, float, float]]:
        if not sample.activity and self.options.horizon is None:
            return  # The weights of absorbing classes may be exact, with no sample to extend.
        firings = observed = max(1.0, self.control.firings - self.firings_at_start)
        if self.given is not None and sample.activity:
            t = transition_index(self.model.net)[self.given]
            observed = sum(r.counters[Counter.FIRINGS, t] for runs in sample.activity for r in runs)
        for m in self.model.measures:
            level = float(self.quantiles[m.name].level)
            estimate = self.assessment.intervals[m.name].value
            position = -1 if level > 0.5 else 0
            extreme = self.support.values[position] if self.support.complete else None
            # No further sample could move a quantile beyond the extreme value.
            if observed and (extreme is None or estimate != self._transform(m)(extreme)):
                yield m.name, level, observed, self.control.max_firings * observed / firings

    def _may_change(self) -> bool:
        """Return whether an expression that has been constant may still take another value."""
        return self.control.firings < MIN_EFFORT and (
            not self.support.complete or len(self.support.values) > 1
        )

    def _refine_cuts(self, shares: list[Interval]) -> set[float]:
        """Return better cuts if the current ones are too coarse, else an empty set."""
        if any(math.isnan(s.value) for s in shares):
            return set()
        levels = {float(q.level) for q in self.quantiles.values()}
        crossings = [crossing(self.cuts.at, shares, level) for level in levels]
        if not any(map(self._is_coarse, crossings)):
            return set()
        return {cut for location in crossings for cut in self._cuts_around(location)}

    def _is_coarse(self, location: LevelCrossing) -> bool:
        """Return whether the band contains few cuts although there are values between them."""
        within = [x for x in self.cuts.at if location.below < x < location.reached]
        possible = set(self.support.inside(location.below, location.reached)) - set(within)
        return bool(possible) and (len(within) < MIN_BAND_CUTS or math.isinf(location.at))

    def _cuts_around(self, location: LevelCrossing) -> set[float]:
        """Return cuts across the band, some existing ones around it, and the maximum if known."""
        before = [x for x in self.cuts.at if x <= location.below][-NEIGHBOURS:]
        after = [x for x in self.cuts.at if x >= location.reached][:NEIGHBOURS]
        last = self.support.values[-1:] if self.support.complete else ()
        return {*before, *after, *last, *self.support.inside(location.below, location.reached)}
