"""Detection of long delays that matter only if several coincide, as hangs do with backup workers.

Such delays are drawn often but nearly always cancelled, so the number of draws does not show whether
a run has sampled their effect.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import suppress
from functools import cache

import numpy as np

from spn.core.compiled import compile_net
from spn.core.errors import SpnError
from spn.core.expr.nodes import Node
from spn.core.net.model import Net
from spn.simulation.engines.compiled import CompiledTrajectory
from spn.simulation.engines.protocol import Counter, Floats
from spn.simulation.estimators.convergence.facts import (
    MIN_FIRINGS,
    MIN_RARE_EVENTS,
    PATIENCE,
    RULE_OF_THREE,
    NetFacts,
    Problem,
    Severity,
)
from spn.simulation.estimators.convergence.observations import repeat_net
from spn.simulation.estimators.convergence.tails import LongPart, find_long_parts
from spn.simulation.estimators.pilots import mix_in

HALVINGS = 8  # of the share of long delays in successive pilots
ROWS = [Counter.STARTS, Counter.FIRINGS, Counter.CLOCK_TIME]


class MaskingCheck:
    """Requires a run to be so long that waits which it has not seen are negligible."""

    def __init__(self, facts: NetFacts) -> None:
        self.facts, self._long_parts = facts, cache(find_long_parts)
        self._waits: dict[tuple[int, float], tuple[float, float]] = {}

    def check(
        self, counters: Floats, duration: float, end: tuple[float, Node | None] | None = None
    ) -> Iterator[Problem]:
        """Yield the problems of runs with these totals over `duration` seconds.

        Replications have an `end`, which is their horizon and the condition that stops them.
        """
        facts = self.facts
        for indices in facts.random_groups:
            i, (starts, firings, clock_time) = indices[0], counters[np.ix_(ROWS, indices)].sum(1)
            if starts <= firings or not (
                clock_time and facts.affected(("transition", facts.timed[i].name))
            ):
                continue
            negligible = facts.precision / 10 * min(duration, clock_time)  # seconds
            for part in self._long_parts(facts.distributions[facts.distribution_index[i]]):
                seconds, draws = part.delay.mean() * facts.time_scale(i), part.probability * starts
                if starts - firings < draws / 2 or min(draws, RULE_OF_THREE) * seconds < negligible:
                    continue
                if (key := (i, part.probability)) not in self._waits:
                    net = (
                        repeat_net(facts.net, *end, duration / starts / 1000) if end else facts.net
                    )
                    waits = seconds, part.probability
                    with suppress(SpnError):  # Many long delays may lead to an undefined marking.
                        waits = self._bound_waits(net, indices, part)
                    self._waits[key] = waits
                seconds, share = self._waits[key]
                waited = clock_time - starts * part.usual * facts.time_scale(i)
                if (
                    min(share * starts, RULE_OF_THREE) * seconds > negligible
                    and waited < MIN_FIRINGS * seconds
                ):
                    message = (
                        f"long delays of {facts.timed[i].name} are usually cancelled, but can hold "
                        f"up the net for {seconds:.3g} s, as when several coincide; simulate "
                        "longer, or use an exact method"
                    )
                    yield facts.problem(i, Severity.UNSAMPLED, message)

    def _bound_waits(self, net: Net, indices: list[int], part: LongPart) -> tuple[float, float]:
        """Return the seconds for which a long clock can run, and a bound on the share that do.

        Pilots draw long delays more often. The probability that at least k of n are long is concave
        on logarithmic axes, so a line through two pilots overestimates it.
        """
        seconds, bound = part.delay.mean() * self.facts.time_scale(indices[0]), part.probability
        starts, firings, clock_time, duration = self._observe(net, indices, part, 1.0)
        clocks, previous = (
            max(1.0, clock_time / (duration or math.inf)),
            clock_time / seconds / max(1.0, starts),
        )
        if not firings and starts > MIN_RARE_EVENTS * clocks:  # A timeout ends them all.
            return clock_time / starts, bound
        for added in 0.5 ** np.arange(1, HALVINGS + 1):
            if added < part.probability:
                break
            starts, _, clock_time, _ = self._observe(net, indices, part, added)
            waits, margin = clock_time / seconds, RULE_OF_THREE * clocks
            if (share := (waits + margin) / max(1.0, starts)) < previous:
                halvings = math.log2(added / part.probability)
                bound = min(bound, share * (share / previous) ** halvings)
            if waits < margin:
                break
            previous = waits / max(1.0, starts)
        return seconds, bound

    def _observe(self, net: Net, indices: list[int], part: LongPart, share: float) -> list[float]:
        """Return the sums of ``ROWS`` and the seconds of a pilot with more long delays."""
        compiled = compile_net(mix_in(net, indices, part.delay, share))
        engine = CompiledTrajectory(compiled, np.random.default_rng(0), check=self.facts.check_time)
        engine.run(PATIENCE // 16, math.inf)
        return [*engine.counters()[np.ix_(ROWS, indices)].sum(axis=1), engine.time]
