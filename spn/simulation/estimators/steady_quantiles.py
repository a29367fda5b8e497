"""Long-run quantiles of a marking expression.

The distribution function is estimated at a few cut points, chosen by a pilot run. When the
confidence band around a quantile contains few cuts but other possible values, the simulation
restarts with finer cuts. Run lengths double between restarts, which bounds the wasted work.
"""

from __future__ import annotations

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
    value,
)
from spn.core.model import Model
from spn.core.net.model import Net, transition_index
from spn.simulation.control import SimulationStoppedError
from spn.simulation.engines.protocol import Counter
from spn.simulation.estimators.averages import AverageEstimation
from spn.simulation.estimators.base import PRECISION, collect_rewards
from spn.simulation.estimators.batch_means import Outcome
from spn.simulation.estimators.intervals import Function, Interval
from spn.simulation.estimators.quantiles import (
    CLOSE,
    LevelCrossing,
    QuantileInterval,
    confirm_single_value,
    crossing,
    is_integer_valued,
    spanning_interval,
)
from spn.simulation.estimators.stopping import DOUBLE, STOP, Decision
from spn.simulation.estimators.support import SupportFinder
from spn.simulation.estimators.value_ranges import MIN_EFFORT
from spn.simulation.streams import EngineChoice, Simulator

ROUNDS = 40  # maximum number of restarts
NEIGHBOURS = 6  # cuts kept on each side of a refined band
# a band with fewer cuts is refined
FEW_CUTS = 8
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
    """Write an expression as offset + step * x, with an integer x if the expression is linear."""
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
    """Return such a probability as a function of the averages; nan without observations."""
    r = ratio(body, net)
    top = rewards.index(r.numerators[0])
    if r.denominators is None:
        return lambda means: float(means[top])
    bottom = rewards.index(r.denominators[0])
    return lambda means: float(means[top] / means[bottom]) if means[bottom] else math.nan


class SteadyStateQuantiles(AverageEstimation):
    """Estimates quantiles of one expression, over time or at the firings of one transition."""

    def _simulator(self, engine: EngineChoice) -> Simulator:
        self.quantiles = {
            m.name: q for m in self.model.measures for q in atoms(m.body) if isinstance(q, Quantile)
        }
        one = next(iter(self.quantiles.values()))
        self.expression, self.offset, self.step = _to_lattice(one.value)
        self.given = one.given
        o = self.options
        self.trial = SupportFinder(
            self.model.net, self.expression, self.given, o.seed, o.horizon, self.control, engine
        )
        self.finer: set[float] = set()
        self.min_firings = 0  # before the next restart
        resolution = (o.precision or PRECISION) / 2
        self.support = replace(self.trial.support(self.graph), resolution=resolution)
        return self._with_cuts(self._start())

    def _start(self) -> list[float]:
        """Return the initial cuts, which extend beyond the observed values if those are
        integers.
        """
        if self.support.complete or not self.support.is_integer:
            return self.support.inside(-math.inf, math.inf)
        least = self.support.values[0] - 1
        return [least, *self.support.inside(least, math.inf)]

    def _with_cuts(self, at: list[float]) -> Simulator:
        """Create a simulator that estimates the distribution function at these cuts."""
        net = self.model.net
        bodies = [at_most(self.expression, x, self.given) for x in at]
        self.rewards = collect_rewards(bodies, Model(name=self.model.name, net=net))
        self.cuts = Cuts(at=tuple(at), shares=tuple(_share(b, net, self.rewards) for b in bodies))
        self.functions = {m.name: self._function(m) for m in self.model.measures}
        self.magnitudes = {}
        return Simulator(net, self.rewards, self.options.seed, self.control, self.trial.engine)

    def _transform(self, m: Measure) -> Callable[[float], float]:
        """Return a measure as a function of its quantile."""
        q = self.quantiles[m.name]
        return lambda x: value(
            m.body, self.model.net, {q: float(self.offset + self.step * exact(x))}
        )

    def _function(self, m: Measure) -> Function:
        level = float(self.quantiles[m.name].level)
        of = self._transform(m)

        def function(means: Floats) -> float:
            shares = [share(means) for share in self.cuts.shares]
            return of(
                next(
                    (x for x, s in zip(self.cuts.at, shares, strict=True) if s >= level - CLOSE),
                    math.nan,
                )
            )

        return function

    # --- the run ----------------------------------------------------------------------------------

    def _sample(self) -> Outcome | None:
        self.begun = self.control.firings
        outcome = super()._sample()
        for _ in range(ROUNDS):
            if outcome is None or not self.finer or self.control.exhausted():
                break
            cuts = list(self.cuts.at)
            begun = self.begun
            reason = self.reason
            self.simulator = self._with_cuts(sorted(self.finer))
            self.begun = self.control.firings
            refined = None
            with suppress(SimulationStoppedError):
                refined = super()._sample()
            if refined is None:  # A limit was reached, so the coarser estimate stands.
                self.simulator = self._with_cuts(cuts)
                self.begun = begun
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

    def _decide(self, sample: Outcome) -> Decision:
        """End a run whose cuts are too coarse, once it is twice as long as the previous one."""
        decision = super()._decide(sample)
        if not self.finer:
            return decision
        firings = self.control.firings - self.begun
        if firings >= self.min_firings:
            self.min_firings = 2 * firings
            return Decision(STOP)  # `_sample` restarts with the finer cuts.
        self.finer = set()
        return Decision(DOUBLE)

    def _estimate(self, sample: Outcome) -> None:
        band = cache(lambda confidence: [sample.interval(f, confidence) for f in self.cuts.shares])
        self.assessment.unseen = {}
        self.assessment.intervals = {}
        for m in self.model.measures:
            estimate = partial(self._quantile, m, band, sample)
            self.assessment.intervals[m.name] = confirm_single_value(estimate, self.options)
        self.finer = self._refine_cuts(band(self.options.confidence))

    def _quantile(
        self, m: Measure, band: Callable[[float], list[Interval]], sample: Outcome, c: float
    ) -> QuantileInterval:
        of = self._transform(m)
        level = float(self.quantiles[m.name].level)
        shares = band(c)
        n = max(s.samples for s in shares)
        if any(math.isnan(s.value) for s in shares):
            if self.given is not None and self.value_ranges.may_vary(FiringRate(self.given), 0.0):
                self.assessment.unseen[m.name] = (FiringRate(self.given),)
            return spanning_interval(math.nan, [], confidence=c, samples=n)
        at = crossing(self.cuts.at, shares, level)
        if math.isinf(at.at):
            return spanning_interval(
                math.inf, [of(self.support.lowest_above(at.below))], confidence=c, samples=n
            )
        low = self.support.lowest_above(at.below)
        near = [x for x in self.cuts.at if low <= x <= at.reached]
        ends = [of(x) for x in (low, *near, at.reached)]
        source = max(
            (s for x, s in zip(self.cuts.at, shares, strict=True) if x in near),
            key=lambda s: s.half_width,
            default=shares[0],
        )
        is_value = self.support.is_integer or low in self.support.values
        adjacent = is_value and math.isfinite(at.reached) and at.reached <= self.support.after(low)
        relative_error = source.half_width / min(level, 1 - level) if adjacent else math.inf
        if (
            sample.random
            and all(s.half_width == 0 and s.value in (0, 1) for s in shares)
            and self._may_change()
        ):
            self.assessment.unseen[m.name] = (TimeAverage(self.expression),)
        return spanning_interval(
            of(at.at), ends, confidence=c, samples=n, share=relative_error, source=source
        )

    @cached_property
    def _thresholds(self) -> list[Node]:
        return []  # The simulator observes only the distribution function.

    def _quantile_samples(self, sample: Outcome) -> Iterator[tuple[str, float, float, float]]:
        if not sample.activity and self.options.horizon is None:
            return  # The weights of absorbing classes may be exact, with no sample to extend.
        firings = observed = max(1.0, self.control.firings - self.begun)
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
        at = [crossing(self.cuts.at, shares, level) for level in levels]
        return (
            {x for c in at for x in self._cuts_around(c)}
            if any(self._is_coarse(c) for c in at)
            else set()
        )

    def _is_coarse(self, c: LevelCrossing) -> bool:
        """Return whether the band contains few cuts although there are values between them."""
        within = [x for x in self.cuts.at if c.below < x < c.reached]
        possible = set(self.support.inside(c.below, c.reached)) - set(within)
        return bool(possible) and (len(within) < FEW_CUTS or math.isinf(c.at))

    def _cuts_around(self, c: LevelCrossing) -> set[float]:
        """Return cuts across the band, some existing ones around it, and the maximum if known."""
        before = [x for x in self.cuts.at if x <= c.below][-NEIGHBOURS:]
        after = [x for x in self.cuts.at if x >= c.reached][:NEIGHBOURS]
        last = self.support.values[-1:] if self.support.complete else ()
        return {*before, *after, *last, *self.support.inside(c.below, c.reached)}
