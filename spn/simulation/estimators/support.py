"""The possible values of a marking expression, from the reachability graph or from pilot runs.

Quantiles and histograms estimate the distribution function at a few points, which must be chosen
before the run. This *support* shows where to put them.
"""

import math
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import count, islice

from spn.core.arrays import Floats
from spn.core.errors import SpnError
from spn.core.expr.nodes import Node
from spn.core.measure import FiringRate, Reward, TimeAverage
from spn.core.net import semantics
from spn.core.net.model import Net
from spn.simulation.control import Control, SimulationStoppedError
from spn.simulation.engines.protocol import Engine, StopReason
from spn.simulation.engines.rewards import evaluate_reward
from spn.simulation.estimators.quantiles import Support, is_integer_valued
from spn.simulation.estimators.recurrent_classes import MarkingGraph
from spn.simulation.streams import EngineChoice, Simulator

# A pilot returns to Python after each firing, so it is short, by judgement. If it misses the values
# near a quantile, the estimator restarts with other points.
PILOT_FIRINGS = 4_000
PILOT_RUNS = 2
FIRST_PILOT_STREAM = 2**40  # first random stream of the pilots, far from those of the estimates
# A histogram keeps its bins, so it also needs the values that only late parts of a run or only some
# runs reach. A survey finds them by observing whole runs at growing intervals. Its limits are
# judgements of cost.
SURVEY_RUNS = 100
SURVEY_FIRINGS = 500_000  # No further run starts after these, and one without a horizon ends.
SURVEY_SPACING = 32
MAX_FIRINGS_TO_HORIZON = 20_000_000


@dataclass(slots=True)
class SupportFinder:
    """Finds the values that a marking expression takes.

    If ``given`` names a transition, pilot runs observe the expression only when it fires. With
    ``surveys``, they are followed by runs that are as long as those of an estimate.
    """

    net: Net
    expression: Node
    given: str | None
    seed: int
    horizon: float | None
    control: Control
    engine: EngineChoice
    surveys: bool = False

    def support(self, graph: MarkingGraph | None) -> Support:
        """Return all values if the graph is known, else those observed in pilot runs."""
        if graph is not None:
            rules = semantics.rules(graph.net)
            markings = graph.lasting if self.horizon is None else graph.successors
            try:
                values = {evaluate_reward(rules, self.expression, m) for m in markings}
                return Support(
                    tuple(sorted(values)), is_integer_valued(self.expression), complete=True
                )
            except SpnError:
                pass  # undefined in a marking that may be irrelevant, so use the pilot
        return self._observe()

    def _observe(self) -> Support:
        """Return the values observed in independent pilot runs."""
        expression = self.expression
        transition = self.given
        rewards: Sequence[Reward] = (
            (TimeAverage(expression),)
            if transition is None
            else (FiringRate(transition), FiringRate(transition, expression))
        )
        simulator = Simulator(self.net, rewards, self.seed, self.control, self.engine)
        engines = map(simulator.trajectory, count(FIRST_PILOT_STREAM))
        seen: set[float] = set()
        for engine in islice(engines, PILOT_RUNS):
            seen.update(*islice(self._follow(simulator, engine, math.inf), PILOT_FIRINGS))
        if self.surveys:
            with suppress(SimulationStoppedError):  # The estimate reports a lack of time.
                for engine in islice(engines, SURVEY_RUNS):
                    for values in self._follow(simulator, engine, SURVEY_SPACING):
                        seen |= values
                    if self.control.firings > SURVEY_FIRINGS:
                        break
        return Support(tuple(sorted(seen)) or (0.0,), is_integer_valued(expression), complete=False)

    def _follow(self, simulator: Simulator, engine: Engine, spacing: float) -> Iterator[set[float]]:
        """Yield the values along a run. After n firings, the next n / `spacing` are skipped."""
        end = self.horizon or math.inf
        max_firings = MAX_FIRINGS_TO_HORIZON if self.horizon else SURVEY_FIRINGS
        if self.horizon:  # The initial marking is part of the result.
            yield self._read(engine.rates(), engine.totals())
        ending = StopReason.FIRINGS
        while ending is StopReason.FIRINGS and engine.firings < max_firings:
            simulator.run(engine, int(engine.firings / spacing), end)
            last = engine.totals()
            ending = simulator.run(engine, 1, end)
            yield self._read(engine.rates(), engine.totals() - last)

    def _read(self, rates: Floats, increments: Floats) -> set[float]:
        """Return the value after one firing or, with ``given``, at it if that transition fired."""
        if self.given is None:
            return {float(rates[0])}
        # A difference of running totals has rounding errors, which would make equal values
        # distinct.
        return {float(f"{increments[1]:.12g}")} if increments[0] == 1 else set()
