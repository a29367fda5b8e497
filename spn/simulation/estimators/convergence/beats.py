"""Detection of almost periodic transitions whose relative phase drifts or diffuses slowly.

A period comes from constant delays, or from a counter, as for a checkpoint every 500 steps.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from fractions import Fraction
from functools import cache
from itertools import chain, combinations, product

import numpy as np

from spn.core.compiled import CompiledNet, compile_net
from spn.core.errors import SpnError
from spn.core.formatting import join_names
from spn.core.net.model import NEEDS, Memory, disable_transitions, initial_marking, with_marking
from spn.simulation.engines.protocol import Counter, Floats
from spn.simulation.estimators.activity import Activity
from spn.simulation.estimators.convergence.facts import (
    CHECK_FIRINGS,
    MAX_PILOTED,
    MIN_RENEWALS,
    RARE,
    NetFacts,
    Problem,
    Severity,
)
from spn.simulation.estimators.convergence.influence import measured_elements
from spn.simulation.estimators.convergence.lattices import fill_skipped
from spn.simulation.estimators.intervals import ROUNDING
from spn.simulation.estimators.pilots import MAX_LOG, WARM_UP, start_pilot
from spn.structural.bounds import bounds
from spn.structural.incidence import constant

MIN_CYCLES, CYCLES = 60, 4000  # over which a phase is observed
MIN_COUNT = 8  # tokens that a transition must wait for to be periodic by counting
JITTER = 0.04  # of a period; a larger one mixes phases within a few hundred cycles
MAX_HARMONIC = 32  # largest denominator of a ratio of periods
MAX_PACED = 256  # timed transitions; a larger net takes too long to compile for several markings
STRIDE = 12  # cycles between observations of a phase, which hides patterns of 2, 3, 4 or 6 firings

MAX_ORDERS = {2: 256, 3: 3}  # multiples in a resonance of two or three exact frequencies
MAX_RESONANT = 8  # distinct frequencies

Beat = tuple[tuple[int, ...], float]  # transitions, and the seconds of a cycle of their phase


class BeatCheck:
    """Finds the beats once, and compares them with the length of the runs."""

    def __init__(self, facts: NetFacts) -> None:
        self.facts = facts
        self._problems: list[tuple[float, Problem]] | None = None

    def check(self, runs: Sequence[Activity], max_growth: float) -> Iterator[Problem]:
        """Report periodic transitions whose relative phase changes slowly compared with the run."""
        if self._problems is None:
            self._problems = list(
                self._describe(chain(self._find_beats(runs), self._find_paced(runs)))
            )
        for seconds, problem in self._problems:
            if (growth := MIN_RENEWALS * seconds / runs[0].duration) > 1:
                yield (
                    problem
                    if growth < max_growth
                    else replace(problem, severity=Severity.UNRESOLVABLE)
                )

    def _describe(self, beats: Iterator[Beat]) -> Iterator[tuple[float, Problem]]:
        facts = self.facts
        cone = cache(lambda term: facts.graph.cone(measured_elements([term], facts.net)))
        for indices, seconds in beats:
            names = [facts.net.transitions[i].name for i in indices]
            measures = frozenset(
                name
                for name, terms in facts.terms.items()
                if any({("transition", t) for t in names} <= cone(term) for term in terms)
            )
            message = (
                f"{join_names(names)} fire periodically and take about {seconds:.2g} s to drift "
                "through one cycle; give their periods more variance, or set a horizon"
            )
            yield seconds, Problem(Severity.UNSAMPLED, message, measures)

    def _find_beats(self, runs: Sequence[Activity]) -> Iterator[Beat]:
        facts, total = self.facts, sum(run.total_firings for run in runs)
        firings = np.array([run.counters[Counter.FIRINGS] for run in runs])
        durations = np.array([[run.duration] for run in runs])
        # A periodic transition has the same rate in all runs, up to a firing at either end.
        deviation = np.abs(firings - durations * firings.sum(axis=0) / durations.sum()).max(axis=0)
        constants = {i for i in facts.rigid if deviation[i] <= 2}
        # Next to a much busier transition, a small variance also takes too long to add up.
        slow = (firings.sum(axis=0) < RARE * firings.sum(axis=0).max()) & (deviation <= 2)
        periodic = [
            i
            for i, t in enumerate(facts.net.transitions)
            if (i in constants or slow[i] or self._is_counter(i))
            and facts.affected(("transition", t.name))
        ]
        # These may skip periods at random. A pilot that shows it is shorter than the runs.
        frequent = set(np.flatnonzero(firings.sum(axis=0) > 2 * MIN_CYCLES).tolist())
        rigid = set(facts.rigid)
        periodic += [
            i
            for i in sorted(frequent.intersection(facts.timed).difference(periodic))
            if (i in rigid or facts.lattice_variance(i) is not None)
            and facts.affected(("transition", facts.timed[i].name))
        ]
        # Long cycles need a longer pilot, especially if few pairs can show that phases diffuse.
        # Rates that agree by chance do not do so in a whole family.
        scatter = np.bincount(facts.families, deviation**2)[facts.families] / facts.replicas
        counts = firings.sum(axis=0)[[i for i in periodic if scatter[i] < 2]]
        counts = counts[(counts > len(runs)) & (MIN_COUNT * counts < firings.sum(axis=0).max())]
        length = CHECK_FIRINGS / 2
        if len(counts) > 1:
            wanted = MIN_CYCLES * np.clip(2 * MAX_PILOTED / len(counts), 1.25, 4)
            length = max(length, wanted * total / counts.min())
        length = int(min(10 * total, length))
        cycles = firings.sum(axis=0) * length / total
        observable = [i for i in periodic if cycles[i] >= MIN_CYCLES][:MAX_PILOTED]
        if observable[1:]:
            yield from self._observe(
                facts.compiled, observable, length / cycles[observable].min(), length
            )
        # A pilot cannot follow a rare transition, but a clock that always runs has a known period.
        clock_time = runs[0].counters[Counter.CLOCK_TIME] / runs[0].duration
        timers = [i for i in periodic if i in constants and math.isclose(clock_time[i], 1)]
        for i, j in combinations(timers[:MAX_PILOTED], 2):
            if not {i, j} <= {*observable}:
                yield (i, j), _slip_period(facts.mean_delay(i), facts.mean_delay(j))

    def _find_paced(self, runs: Sequence[Activity]) -> Iterator[Beat]:
        """Yield the beats of constant work that random events pause or slow down together.

        Such work is periodic only in a net without these events.
        """
        facts, rigid = self.facts, set(self.facts.rigid)
        firings = np.array([run.counters[Counter.FIRINGS] for run in runs])
        totals = firings.sum(axis=0)
        paced = [
            i
            for i in facts.rigid
            if (i in facts.varying_speed or facts.timed[i].memory is Memory.RESUME) and totals[i]
        ][:MAX_PILOTED]
        locked = {
            (i, j)
            for i, j in combinations(paced, 2)
            if abs(firings[:, i] / totals[i] - firings[:, j] / totals[j]).max()
            <= 2 / totals[[i, j]].min()
        }
        random = facts.timed.keys() - rigid
        if not (locked and random) or len(facts.timed) > MAX_PACED:
            return
        net = disable_transitions(facts.net, random)
        # In some of these markings the work is paused.
        for marking in dict.fromkeys(
            [initial_marking(net), *(tuple(map(int, x.marking)) for x in runs)]
        ):
            facts.check_time()
            with suppress(SpnError):  # The changed net may reach markings that are not defined.
                compiled = compile_net(with_marking(net, marking))
                counts = start_pilot(compiled, WARM_UP).counters()[Counter.FIRINGS]
                if counts.sum() >= WARM_UP and (active := [i for i in paced if counts[i] > 1])[1:]:
                    period = WARM_UP / counts[active].min()
                    beats = self._observe(compiled, active, period, CHECK_FIRINGS // 8)
                    yield from (beat for beat in beats if beat[0] in locked)
                    return

    def _is_counter(self, i: int) -> bool:
        """Return whether a transition waits for many tokens in one place."""
        thresholds = self.facts.graph.thresholds
        return any(
            (arc.kind in NEEDS and (constant(arc) or 0) >= MIN_COUNT)
            or (constant(arc) != 1 and thresholds.get(arc.place, 0) >= MIN_COUNT)
            for arc in self.facts.net.transitions[i].arcs
        )

    def _are_consecutive(self, i: int, j: int) -> bool:
        """Return whether one transition passes a single token to the other, which locks their phase."""
        pair = [self.facts.net.transitions[k] for k in (i, j)]
        names = {t.name for t in pair}
        between = (a.place for a in pair[0].arcs if self.facts.graph.writers(a.place) == names)
        return any(bounds(self.facts.net).most.get(place) == 1 for place in between)

    def _observe(
        self, compiled: CompiledNet, transitions: Sequence[int], period: float, length: int
    ) -> Iterator[Beat]:
        """Follow transitions, the slowest of which fires once in `period` firings."""
        engine = start_pilot(compiled, WARM_UP)
        engine.take_log()
        # Counters of one random stream are regular in the number of firings, but not in time.
        clocks = {i: np.zeros((2, 0)) for i in transitions}
        length, done = int(min(length, period * CYCLES)), 0
        while done < length and len(clocks) > 1:
            self.facts.check_time()
            firings = min(length - done, MAX_LOG, done + int(period * MIN_CYCLES) + 1)
            engine.run(firings, math.inf)
            log = engine.take_log()
            for i, earlier in clocks.items():
                (at,) = np.nonzero(log["transition"] == i)
                clocks[i] = np.hstack([earlier, [log["time"][at], done + at]])
            done += firings
            if done >= min(length, period * MIN_CYCLES):
                series = {i: (_regularise(times), counts) for i, (times, counts) in clocks.items()}
                clocks = {i: x for i, x in clocks.items() if any(map(_is_regular, series[i]))}
        units = 1.0, engine.time / (WARM_UP + done)  # seconds
        for i, j in combinations(clocks, 2):
            if self._are_consecutive(i, j):
                continue
            beats = (
                unit * _beat_period(first, second)
                for unit, first, second in zip(units, series[i], series[j], strict=True)
                if _is_regular(first) and _is_regular(second)
            )
            yield (i, j), max(beats, default=0.0)
        yield from _find_resonances({i: times for i, (times, _) in clocks.items()})


def _find_resonances(firing_times: Mapping[int, Floats]) -> Iterator[Beat]:
    """Yield the slowest beat of each pair and triple of exactly periodic transitions.

    A sum of multiples of their frequencies that almost vanishes is the frequency of a beat.
    """
    frequencies = dict[int, float]()
    for i, times in firing_times.items():
        gaps = np.diff(times[::STRIDE])
        if len(gaps) > 2 and np.ptp(gaps) <= 8 * math.ulp(times[-1]) < ROUNDING * gaps.sum():
            frequency = STRIDE / gaps.mean()
            if not np.isclose(frequency, [*frequencies.values()], rtol=ROUNDING, atol=0).any():
                frequencies[i] = frequency
    fastest_first = sorted(frequencies, key=lambda i: -frequencies[i])[:MAX_RESONANT]
    for size, order in MAX_ORDERS.items():
        multiples = np.array([*product({*range(-order, order + 1)} - {0}, repeat=size - 1)])
        for indices in combinations(fastest_first, size):
            *others, slowest = (frequencies[i] for i in indices)
            sums = multiples @ others
            slips = abs(sums - slowest * np.round(sums / slowest))
            slips = slips[slips > 10 * ROUNDING * abs(multiples) @ others]
            if len(slips):
                yield tuple(sorted(indices)), float(1 / slips.min())


def _regularise(times: Floats) -> Floats:
    return times if _is_regular(times) else fill_skipped(times)


def _is_regular(times: Floats) -> bool:
    """Return whether a series of times is almost periodic, apart from a short pattern."""
    gaps = np.diff(times[::STRIDE])
    return len(gaps) > 2 and bool(gaps.std() < JITTER / math.sqrt(STRIDE) * gaps.mean())


def _slip_period(first: float, second: float) -> float:
    """Return the seconds in which two periods slip by a cycle, if one is almost a multiple of the
    other; else 0.
    """
    short, long = sorted((first, second))
    slip = abs(math.remainder(long, short))
    return long * short / slip if ROUNDING * long < slip < RARE * short else 0.0


def _beat_period(first: Floats, second: Floats) -> float:
    """Return the time in which the lag between two series drifts or diffuses by a cycle, or 0."""
    fast, slow = sorted((first, second), key=lambda times: np.diff(times).mean())
    short, long = float(np.diff(fast).mean()), float(np.diff(slow).mean())
    # High harmonics have little effect, and rare transitions could not sample them.
    harmonic = max(2, MAX_HARMONIC * min(len(slow) + MIN_CYCLES, CYCLES) // CYCLES)
    p, q = Fraction(long / short).limit_denominator(harmonic).as_integer_ratio()
    stride = STRIDE if len(slow) > STRIDE * MIN_CYCLES * q else 1
    slow, fast = slow[:: q * stride], fast[:: p * stride]
    phase = slow[: len(fast)] - fast[: len(slow)]
    steps, cycle = np.diff(phase), short / q
    if len(steps) < 8 or np.ptp(phase) <= 1000 * math.ulp(slow[-1]):
        return 0.0
    early, late = (np.mean(half**2) for half in np.array_split(steps, 2))
    # The phase settles, or only jitters: von Neumann's ratio is 2 for independent values.
    if late < RARE * early or late > phase.var() / 4:
        return 0.0
    trend, noise = abs(steps.mean()), steps.std()
    drift = trend / cycle if trend * math.sqrt(len(steps)) > 4 * noise else 0.0
    return float(long * q * stride / max(drift, (noise / cycle) ** 2))
