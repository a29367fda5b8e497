"""Detection of long delays that matter only if several coincide, as hangs do with backup workers.

Such delays are drawn often but nearly always cancelled, so the number of draws does not show whether
a run has sampled their effect. The same holds for a timeout or repair that matters only after several failures.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import cache, partial
from itertools import islice

import numpy as np
from numpy.typing import NDArray

from spn.core.compiled import compile_net
from spn.core.errors import SpnError
from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import Node
from spn.core.net.model import ArcKind, Net
from spn.simulation.engines.compiled import CompiledTrajectory
from spn.simulation.engines.protocol import Counter, Floats
from spn.simulation.estimators.convergence.facts import (
    CHECK_FIRINGS,
    MAX_PILOTED,
    MIN_FIRINGS,
    MIN_RARE_EVENTS,
    RARE,
    RULE_OF_THREE,
    NetFacts,
    Problem,
    Severity,
)
from spn.simulation.estimators.convergence.observations import repeat_net
from spn.simulation.estimators.convergence.tails import LongPart, find_long_parts
from spn.simulation.estimators.pilots import mix_in, temper_weights

SHARES = 0.5 ** np.arange(0.5, 8.5, 0.5)  # of long delays in successive pilots
EXPONENTS = np.arange(1, 10) / 10  # of the weights of branches and failures in successive pilots
UNLIKELY = 0.1  # share of its clocks below which the firings of a transition are exceptions
ROWS = [Counter.STARTS, Counter.FIRINGS, Counter.CLOCK_TIME]


def _extrapolate(pilots: Iterable[tuple[float, float, float]], margin: float) -> float:
    """Bound the events per trial in the net itself, from variants that approach it.

    Each pilot gives the logarithm of the factor by which it favours the causes (in any base), its
    events and its trials. `margin` events may be missing by chance. The probability of at least k of
    n causes is concave on logarithmic axes, so a line through two pilots overestimates it.
    """
    bound, earlier = 1.0, list[tuple[float, float]]()  # distances with the least plausible shares
    with suppress(SpnError):  # A variant may reach an undefined marking.
        for distance, events, trials in pilots:
            if not (events or earlier):
                return 0.0
            noise = 2 * math.sqrt(events)  # which the extrapolation magnifies
            share = (events + margin + noise) / max(1.0, trials)
            for farther, least in (x for x in earlier if share < x[1]):
                bound = min(bound, share * (share / least) ** (distance / (farther - distance)))
            if events < margin:
                break
            earlier.append((distance, (events - noise) / max(1.0, trials)))
    return bound


class MaskingCheck:
    """Requires a run to be so long that waits which it has not seen are negligible."""

    def __init__(self, facts: NetFacts) -> None:
        self.facts, self._long_parts = facts, cache(find_long_parts)
        self._net = facts.net  # of the pilots, which repeats if the runs are replications
        self._waits: dict[tuple[int, float], tuple[float, float]] = {}
        self._expiries: dict[tuple[int, frozenset[int]], float] = {}

    def check(
        self, counters: Floats, duration: float, end: tuple[float, Node | None] | None = None
    ) -> Iterator[Problem]:
        """Yield the problems of runs with these totals over `duration` seconds.

        Replications have an `end`, which is their horizon and the condition that stops them.
        """
        facts = self.facts
        if end and self._net is facts.net:
            pause = duration / max(1.0, counters[Counter.FIRINGS].sum()) / 1000
            self._net = repeat_net(facts.net, *end, pause)
        if not counters[Counter.STARTS].any():
            counters = self._estimate_starts(counters)
        for indices in facts.random_groups:
            yield from islice(self._check_delays(indices, counters, duration), 1)
        starts, firings, _ = counters[ROWS]
        is_cancelled = firings < UNLIKELY * starts
        if not end:  # A clock that a long run has started only a few times is merely pending.
            is_cancelled &= starts * RARE > 1
        if is_cancelled.any():
            waits = (i for i in facts.representatives("transition") if is_cancelled[i])
            for i in islice(waits, MAX_PILOTED):
                yield from self._check_wait(i, counters, is_cancelled)

    def _estimate_starts(self, counters: Floats) -> Floats:
        """Add the clocks started, which the direct method does not count, from the input tokens."""
        arrivals: dict[str, float] = defaultdict(float)
        for t, firings in zip(self.facts.net.transitions, counters[Counter.FIRINGS], strict=True):
            for arc in (arc for arc in t.arcs if arc.kind is ArcKind.OUTPUT):
                arrivals[arc.place] += firings
        counters = counters.copy()
        for i, t in self.facts.timed.items():
            inputs = (arrivals[arc.place] for arc in t.arcs if arc.kind is ArcKind.INPUT)
            counters[Counter.STARTS, i] = min(inputs, default=0) * bool(
                counters[Counter.CLOCK_TIME, i]
            )
        return counters

    def _check_delays(
        self, indices: list[int], counters: Floats, duration: float
    ) -> Iterator[Problem]:
        """Report the long parts of a distribution whose effect the runs have not sampled."""
        facts, i = self.facts, indices[0]
        starts, firings, clock_time = counters[np.ix_(ROWS, indices)].sum(axis=1)
        if starts <= firings or not clock_time:
            return
        negligible = facts.precision / 10 * min(duration, clock_time)  # seconds
        for part in self._long_parts(facts.distributions[facts.distribution_index[i]]):
            seconds, draws = part.delay.mean() * facts.time_scale(i), part.probability * starts
            if starts - firings < draws / 2 or min(draws, RULE_OF_THREE) * seconds < negligible:
                continue
            usual = min(part.usual * facts.time_scale(i), clock_time / starts)
            if (key := (i, part.probability)) not in self._waits:
                self._waits[key] = self._bound_waits(indices, part, usual)
            seconds, share = self._waits[key]
            is_sampled = clock_time - starts * usual >= MIN_FIRINGS * seconds
            if not is_sampled and min(share * starts, draws, RULE_OF_THREE) * seconds > negligible:
                message = (
                    f"long delays of {facts.timed[i].name} are usually cancelled, but can hold "
                    f"up the net for {seconds:.3g} s, as when several coincide; simulate "
                    "longer, or use an exact method"
                )
                yield facts.problem(i, Severity.UNSAMPLED, message)

    def _bound_waits(self, indices: list[int], part: LongPart, usual: float) -> tuple[float, float]:
        """Return the seconds for which a long clock can run, and a bound on the share that do.

        Other clocks run for about `usual` seconds.
        """
        seconds = part.delay.mean() * self.facts.time_scale(indices[0])
        variant = partial(mix_in, self._net, dict.fromkeys(indices, part.delay))
        try:
            starts, firings, clock_time, duration = self._observe(variant(1.0), indices)
        except SpnError:  # Many long delays may lead to an undefined marking.
            return seconds, 1.0
        clocks = max(1.0, clock_time / (duration or math.inf))
        if not firings and starts > MIN_RARE_EVENTS * clocks:  # A timeout ends them all.
            return clock_time / starts, 1.0

        def run_pilots() -> Iterator[tuple[float, float, float]]:
            yield -math.log(part.probability), clock_time / seconds, starts
            for share in SHARES[part.probability < SHARES].tolist():
                trials, _, total, _ = self._observe(variant(share), indices)
                waits = max(0.0, total - trials * usual) / seconds
                yield math.log(share / part.probability), waits, trials

        return seconds, _extrapolate(run_pilots(), RULE_OF_THREE * clocks)

    def _check_wait(
        self, i: int, counters: Floats, is_cancelled: NDArray[np.bool_]
    ) -> Iterator[Problem]:
        """Report a long timeout or repair that runs to its end if several failures coincide."""
        facts, seconds = self.facts, self.facts.mean_delay(i)
        indices = np.flatnonzero(facts.classes == facts.classes[i]).tolist()
        starts, firings, clock_time = counters[np.ix_(ROWS, indices)].sum(axis=1)
        negligible = facts.precision / 10 * clock_time
        if firings >= MIN_RARE_EVENTS or RULE_OF_THREE * seconds <= negligible:
            return
        failures = {
            j: float(counters[Counter.FIRINGS, j] / counters[Counter.STARTS, j])
            for j in facts.memoryless.difference(indices)
            if is_cancelled[j] and counters[Counter.FIRINGS, j]
        }
        if not (failures or counters[Counter.OFFERS].any()):
            return
        if (key := (i, frozenset(failures))) not in self._expiries:
            pilots = self._favour_failures(indices, failures, clock_time / starts)
            self._expiries[key] = _extrapolate(pilots, RULE_OF_THREE)
        if self._expiries[key] * starts * seconds > negligible:
            message = (
                f"{facts.timed[i].name} hardly ever expires, but can hold up the net for "
                f"{seconds:.3g} s, as when several failures coincide; simulate longer, or "
                "use an exact method"
            )
            yield facts.problem(i, Severity.UNSAMPLED, message)

    def _favour_failures(
        self, indices: list[int], failures: Mapping[int, float], usual: float
    ) -> Iterator[tuple[float, float, float]]:
        """Yield pilots for :func:`_extrapolate`, in which all outcomes are likely at first.

        `failures` are timed transitions with their probabilities of winning a race. The clocks of
        `indices` normally run for `usual` seconds.
        """
        for exponent in EXPONENTS.tolist():
            transitions = list(temper_weights(self._net, exponent).transitions)
            for j, probability in failures.items():
                t = self.facts.timed[j]
                transitions[j] = replace(t, speed=fold(t.speed * probability ** (exponent - 1)))
            net = replace(self._net, transitions=tuple(transitions))
            starts, firings, clock_time, _ = self._observe(net, indices)
            # A random clock also expires now and then while nothing waits for it.
            waits = max(0.0, clock_time - starts * usual) / self.facts.mean_delay(indices[0])
            yield 1 - exponent, min(firings, round(waits)), starts

    def _observe(self, net: Net, indices: list[int]) -> list[float]:
        """Return the sums of ``ROWS`` over some transitions, and the seconds of a pilot."""
        rng = np.random.default_rng(0)
        engine = CompiledTrajectory(compile_net(net), rng, check=self.facts.check_time)
        engine.run(CHECK_FIRINGS // 16, math.inf)
        return [*engine.counters()[np.ix_(ROWS, indices)].sum(axis=1), engine.time]
