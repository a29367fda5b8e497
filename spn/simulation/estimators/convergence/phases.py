"""Detection of periodic activities that stay in the phases in which they happened to start.

A rare failure or a tiny random delay shifts such phases for good, so the long run averages over all
of them. A pilot in which a few constant delays are made random shows whether that matters.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from fractions import Fraction
from functools import partial

import numpy as np

from spn.core.compiled import compile_net
from spn.core.distributions.base import Distribution
from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.joint import columns_of
from spn.core.distributions.scaled import Scaled
from spn.core.distributions.uniform import Uniform
from spn.core.errors import SpnError
from spn.core.expr.nodes import places_of
from spn.core.formatting import join_names
from spn.core.net.model import (
    Arc,
    ArcKind,
    Net,
    Timed,
    disable_transitions,
    initial_marking,
    with_marking,
)
from spn.simulation.engines.compiled import CompiledTrajectory
from spn.simulation.engines.protocol import Counter, Floats
from spn.simulation.estimators.activity import Activity
from spn.simulation.estimators.convergence.disturbances import DEVIATIONS, PARTS
from spn.simulation.estimators.convergence.facts import (
    CHECK_FIRINGS,
    FAR,
    IMPOSSIBLE,
    INDICES,
    MIN_RARE_EVENTS,
    MIN_RENEWALS,
    RARE,
    NetFacts,
    Problem,
    Severity,
)
from spn.simulation.estimators.convergence.probes import Probe
from spn.simulation.estimators.convergence.slack import SlackSearch
from spn.simulation.estimators.convergence.timeouts import is_timeout
from spn.simulation.estimators.pilots import average_parts, average_rewards, count_inputs, mix_in
from spn.structural.bounds import bounds
from spn.structural.incidence import constant

SHIFTS = (1e-3, 1e-2)  # probabilities with which the two pilots shift a delay
MIN_COHORT = 8  # concurrent clocks; fewer often meet by chance, so their start is not unusual
MAX_COHORT_CV = 0.1  # A more variable delay disperses a cohort visibly within the shortest run.
MAX_GROWTH = 16  # of the runs, worth waiting for if it mixes the phases
MIN_DIVISOR = 1.25  # tokens that reach a counter for each that it passes on
PILOT_CYCLES = 16
MAX_JOB_KINDS = 4  # classes of transitions whose cycles are examined, the busiest first
DIFFUSION_FIRINGS = CHECK_FIRINGS // 16  # of a pilot, unless it needs more for a cycle in each part
MAX_GAPS = 8192  # between firings, which a pilot observes one by one
MAX_CYCLES = 8000  # of all runs together, after which a lasting cohort is reported


@dataclass(frozen=True, slots=True)
class Phases:
    """Periodic transitions, and the random ones that can influence them."""

    rigid: list[int]
    shifting: set[int]  # can still fire
    initial: set[int]  # cannot fire again
    growth: float  # of the runs, after which the phases would have mixed
    counted: Sequence[int] = ()  # feed a counter that a rare firing shifts by whole periods


def _is_mostly_constant(distribution: Distribution) -> bool:
    """Return whether the middle half of a distribution is almost one value."""
    low, high = distribution.quantile(np.array([0.25, 0.75]))
    return bool(high - low < RARE * high)


def _list_inputs(t: Timed) -> list[Arc]:
    return [arc for arc in t.arcs if arc.kind is ArcKind.INPUT]


def _measure_gaps(engine: CompiledTrajectory, firings: int) -> Floats:
    """Return the time averages of the gap between two firings in the parts of a run."""
    times = [engine.time]
    for _ in range(firings - firings % PARTS):
        engine.run(1, math.inf)
        times.append(engine.time)
    with np.errstate(all="ignore"):  # The net may have stopped.
        gaps = np.diff(times).reshape(PARTS, -1)
        return np.asarray((gaps**2).sum(axis=1) / gaps.sum(axis=1))


class PhaseCheck:
    """Compares a net with variants whose phases mix, and keeps the result for later samples."""

    def __init__(self, facts: NetFacts) -> None:
        self.facts, self._probe = facts, Probe(facts)
        self._slack = SlackSearch(facts).find
        self._pilots: list[Floats] | None = None
        self._length, self._lasting = 0, frozenset[str]()  # of the latest pilots for a cohort
        self._sensitive: frozenset[str] | None = None  # the measures that depend on the phases

    def check(
        self,
        runs: Sequence[Activity],
        counters: Floats,
        max_growth: float,
        estimates: Mapping[str, float],
    ) -> Iterator[Problem]:
        """Report the measures that depend on phases which have not yet mixed."""
        candidates = (self._add_counted(x, counters) for x in self._list_persistent(runs, counters))
        phases = next((x for x in candidates if x.shifting or x.counted), None)
        if phases is None:
            return
        if self._pilots is None:
            self._pilots = self._run_pilots(phases, counters, runs[0])
        if not self._pilots:
            return
        # The plain pilot may have been shifted when the runs have not, or the other way round.
        usual = self._probe.insert(self._pilots[0], estimates)
        change = self._find_lasting_change(usual, *self._pilots[1:])
        names = dict.fromkeys(INDICES.sub("", self.facts.timed[i].name) for i in phases.rigid)
        message = (
            f"the clocks of {join_names(list(names)[:3])} keep their initial phases, which rare or "
            "small random delays change very slowly; set a horizon, or give the delays more variance"
        )
        yield Problem(
            Severity.UNSAMPLED if phases.growth < max_growth else Severity.UNRESOLVABLE,
            message,
            self._probe.select(self._probe.is_large(usual, change)),
        )
        for m, x, size in zip(self.facts.measures, change, abs(usual.mean(axis=0)), strict=True):
            if x and size:
                yield Problem(Severity.BIAS, message, frozenset([m.name]), float(x / size))

    def check_cohort(self, runs: Sequence[Activity], counters: Floats) -> Iterator[Problem]:
        """Report the measures that differ between many clocks that start together or apart.

        The comparison is repeated as the runs grow, since a shared link disperses a cohort much
        faster than its random delays alone would.
        """
        facts, firings = self.facts, counters[Counter.FIRINGS]
        is_narrow = [variance < (MAX_COHORT_CV * mean) ** 2 for mean, variance in facts.moments]
        # The other values of a mostly constant delay may be whole cycles, which disperse nothing.
        jumps = [
            not x and _is_mostly_constant(d)
            for x, d in zip(is_narrow, facts.distributions, strict=True)
        ]
        jumping = {i for i in facts.timed if jumps[facts.distribution_index[i]]}
        narrow = [i for i in facts.timed if is_narrow[facts.distribution_index[i]] or i in jumping]
        clocks = counters[Counter.CLOCK_TIME] / sum(run.duration for run in runs)
        if (size := clocks[narrow].sum()) < MIN_COHORT or self._has_barrier(narrow, size):
            return
        yield from self._allow_for_dispersion(runs, firings, clocks, narrow)
        if self._length and not self._lasting:
            return
        phases = self._find_persistent(runs, counters, narrow, dict.fromkeys(jumping, 0.0))
        if phases is None or not phases.shifting:
            return
        busiest = max(phases.rigid, key=lambda i: clocks[i] * facts.replicas[i])
        cycles = firings[busiest] * facts.replicas[busiest] / clocks.sum()
        cycle = min(firings.sum() / cycles, CHECK_FIRINGS / PILOT_CYCLES)  # in firings
        length = int(cycle * PILOT_CYCLES * max(1, firings.sum() / cycle / PILOT_CYCLES // 16))
        if length >= 1.5 * self._length:
            self._lasting, _ = self._compare_with_dispersed(facts.net, phases.rigid, length)
            self._length = length
        is_early = firings.sum() < max(2 * CHECK_FIRINGS, MAX_CYCLES * cycle)
        yield Problem(
            Severity.UNSAMPLED if is_early or phases.growth < MAX_GROWTH else Severity.UNRESOLVABLE,
            f"the clocks of {INDICES.sub('', facts.timed[busiest].name)} start together and disperse "
            "very slowly; set a horizon, or give the delays more variance",
            self._lasting,
        )

    def check_diffusion(self, runs: Sequence[Activity], counters: Floats) -> Iterator[Problem]:
        """Widen intervals until the random delays of a run have shifted each job by a whole cycle.

        A cycle can be almost constant although its delays are not, if it sums many of them or waits
        for their maximum. A pilot with constant delays shows whether the net keeps a shift.
        """
        if not (regular := self._find_unmixed(runs, counters)):
            return
        facts, (busiest, cycles) = self.facts, next(iter(regular.items()))
        if self._sensitive is None:
            means = {
                i: Deterministic(value=Fraction(facts.moments[k][0]))
                for i, k in facts.distribution_index.items()
                if 0 < 2 * facts.moments[k][0] < math.inf
                and not columns_of(facts.timed[i].distribution)
            }
            cycle = round(counters[Counter.FIRINGS].sum() / len(runs) / cycles)  # in firings
            length = PARTS * cycle * int(np.clip(DIFFUSION_FIRINGS // PARTS // cycle, 1, PARTS))
            net = mix_in(facts.net, means, 1.0)
            self._sensitive, persists = self._compare_with_dispersed(net, list(means), length)
            if persists:
                self._sensitive |= facts.affected(("transition", facts.timed[busiest].name))
        message = (
            f"the jobs of {INDICES.sub('', facts.timed[busiest].name)} start together and drift apart "
            "very slowly; set a horizon, or give the delays more variance"
        )
        yield Problem(Severity.BIAS, message, self._sensitive, slow_start=True)

    def _find_unmixed(self, runs: Sequence[Activity], counters: Floats) -> dict[int, float]:
        """Return the busy transitions whose jobs have drifted by less than a cycle, each with its
        cycles per run. The result is empty unless there are several such jobs.
        """
        facts, firings = self.facts, counters[Counter.FIRINGS] / len(runs)
        clocks = counters[Counter.CLOCK_TIME] / sum(run.duration for run in runs)
        gathered = max(map(count_inputs, facts.net.transitions))
        if gathered > max(MIN_COHORT, clocks.sum()):  # A barrier keeps all clocks together.
            return {}
        sizes = np.bincount(facts.classes)[facts.classes]
        candidates = sorted(
            facts.representatives("transition"), key=lambda i: -clocks[i] * sizes[i]
        )
        regular: dict[int, float] = {}
        members, is_random = set[int](), False
        for i in (i for i in candidates[:MAX_JOB_KINDS] if i in facts.timed and firings[i]):
            route, jobs = self._find_route(i)
            cycles = float(firings[i]) / jobs
            period = runs[0].duration / cycles
            variance = self._sum_variances(firings, route, period) / max(1.0, clocks[route].sum())
            # The maximum of n normal delays has about 1 / (1 + ln n) of their variance.
            spread = math.sqrt(variance / (1 + math.log(max(1, gathered))))
            if spread < period and cycles >= MIN_RENEWALS:
                regular[i], is_random = cycles, is_random or spread > 0
                members.update(route)
        concurrent = clocks[np.isin(facts.classes, facts.classes[[*members]])].sum()
        return regular if is_random and round(concurrent) > 1 else {}

    def _find_route(self, i: int) -> tuple[list[int], int]:
        """Return the timed transitions on the route of the jobs of transition `i`, and the jobs."""
        limits = bounds(self.facts.net)
        inputs = {a.place: constant(a) or 1 for a in _list_inputs(self.facts.timed[i])}
        flows = (flow.weights for flow in limits.flows if inputs.keys() & flow.weights)
        places = {place for weights in flows for place in weights}
        route = [
            j
            for j, t in self.facts.timed.items()
            if j == i or any(a.place in places for a in _list_inputs(t))
        ]
        jobs = (limits.most[p] // k for p, k in inputs.items() if limits.most.get(p, FAR) < FAR)
        return route, max([1, *jobs])

    def _sum_variances(
        self, firings: Floats, indices: Iterable[int], period: float = math.inf
    ) -> float:
        """Return the variance of the total delay of some transitions, at most period² per firing."""
        facts, kinds = self.facts, self.facts.distribution_index
        return math.fsum(
            firings[i] * min(period * period, facts.moments[kinds[i]][1] * facts.time_scale(i) ** 2)
            for i in indices
            if firings[i]
        )

    def _allow_for_dispersion(
        self, runs: Sequence[Activity], firings: Floats, clocks: Floats, narrow: Sequence[int]
    ) -> Iterator[Problem]:
        """Report the bias of runs that end at the same position in a dispersing cohort.

        Its last member falls behind as the maximum of random walks does, which is much more than the
        error of their mean.
        """
        facts, size = self.facts, float(clocks.sum())
        spread = math.sqrt(self._sum_variances(firings, facts.timed) / size / len(runs))
        seconds = runs[0].duration
        busiest = max(narrow, key=lambda i: clocks[i] * facts.replicas[i])
        cycles = firings[busiest] * facts.replicas[busiest] / size / len(runs)
        if 0 < (lag := spread * math.sqrt(2 * math.log(size))) * cycles < seconds / 2:
            measures = facts.affected(("transition", facts.timed[busiest].name))
            # The intervals grow by twice a bias.
            yield Problem(
                Severity.BIAS, "a cohort is still dispersing", measures, lag / seconds / 2
            )

    def _has_barrier(self, periodic: Sequence[int], clocks: float) -> bool:
        """Return whether a transition gathers most of these clocks, so that they stay together."""
        facts = self.facts
        cone = facts.graph.cone(("transition", facts.timed[i].name) for i in periodic)
        return any(
            2 * count_inputs(t) > clocks
            for t in facts.net.transitions
            if ("transition", t.name) in cone
        )

    def _compare_with_dispersed(
        self, net: Net, periodic: Sequence[int], length: int
    ) -> tuple[frozenset[str], bool]:
        """Return the measures that are still different `length` firings after random shifts, and
        whether the gaps between the firings are.
        """
        plain_delays = [i for i in periodic if not columns_of(self.facts.timed[i].distribution)]
        rng, check = np.random.default_rng(0), self.facts.check_time
        variants = net, self._shift(net, plain_delays, 0.5)
        nets = [compile_net(x, self._probe.rewards) for x in variants]
        assert nets[0].ticks == nets[1].ticks  # so they can exchange running clocks
        plain, shifted = (CompiledTrajectory(x, rng, check=check) for x in nets)

        def observe() -> tuple[Floats, Floats]:
            plain.run(length, math.inf)
            values = self._probe.evaluate(average_parts(plain, length, PARTS, check))
            return values, _measure_gaps(plain, min(length, MAX_GAPS))

        try:
            usual, usual_gaps = observe()
            shifted.run(length, math.inf)
            plain.restore(shifted.snapshot(), draws=False)
            other, other_gaps = observe()
        except SpnError:  # With other phases, the net may reach markings that are not defined.
            return frozenset(), False
        change = self._probe.find_change(usual_gaps, other_gaps, DEVIATIONS)
        measures = self._probe.select(self._probe.has_changed(usual, other, DEVIATIONS))
        return measures, bool(change > RARE * usual_gaps.mean())

    def are_drawn_once(self, runs: Sequence[Activity]) -> bool:
        """Return whether a random delay that cannot occur again has set phases that persist."""
        counters = np.sum([run.counters for run in runs], axis=0)
        return any(phases.initial for phases in self._list_persistent(runs, counters))

    def _list_persistent(self, runs: Sequence[Activity], counters: Floats) -> Iterator[Phases]:
        """Yield the phases of the constant delays, and then also of those that skip periods."""
        facts = self.facts
        skipping = {
            i: variance
            for i, t in facts.timed.items()
            if counters[Counter.FIRINGS, i] >= MIN_RARE_EVENTS
            and not columns_of(t.distribution)  # which a pilot cannot replace
            and (variance := facts.lattice_variance(i)) is not None
        }
        for residuals in [{}, skipping] if skipping else [{}]:
            if phases := self._find_persistent(
                runs, counters, sorted({*facts.rigid, *residuals}), residuals
            ):
                yield phases

    def _find_persistent(
        self,
        runs: Sequence[Activity],
        counters: Floats,
        periodic: Sequence[int],
        residuals: Mapping[int, float],
    ) -> Phases | None:
        """Return the periodic transitions, unless there is only one clock or they have mixed.

        `residuals` replace the variances of delays that can last whole cycles longer.
        """
        facts, firings = self.facts, counters[Counter.FIRINGS]
        variances = {
            i: residuals.get(i, facts.moments[k][1]) for i, k in facts.distribution_index.items()
        }
        rigid = [i for i in periodic if firings[i] >= MIN_RARE_EVENTS]
        clocks = counters[Counter.CLOCK_TIME, rigid].sum() / sum(run.duration for run in runs)
        if clocks <= 1 + RARE:
            return None
        cone = facts.graph.cone(("transition", facts.timed[i].name) for i in rigid)
        firable = facts.graph.potentially_firable(runs[0].marking).intersection(facts.timed)
        random = {
            i for i, t in facts.timed.items() if variances[i] and ("transition", t.name) in cone
        }
        period = max(map(facts.mean_delay, rigid))
        # The variance of a phase grows by that of each delay, in units of the period.
        shifts = {
            i: firings[i] * min(1.0, variances[i] * (facts.time_scale(i) / period) ** 2)
            for i in random & firable
        }
        if (mixing := sum(shifts.values())) > (required := MIN_RARE_EVENTS * clocks):
            # Sources keep their phases however random the server is that they feed.
            frequent = [i for i, x in shifts.items() if 2 * x * len(shifts) > mixing]
            mixed = facts.graph.influenced(frequent)
            rest = [i for i in rigid if i not in mixed or self._never_waits(i, runs)]
            overlapped = [i for i in frequent if i not in residuals and i not in periodic]
            if slack := self._slack(firings, overlapped, sorted({*rigid} - {*rest})):
                # The rate of overruns is unknown, so only a pilot can show that they suffice.
                hidden = {
                    i: slack.can_overrun * IMPOSSIBLE * (period / facts.time_scale(i)) ** 2
                    for i in slack.delays
                }
                return self._find_persistent(
                    runs, counters, [*rest, *slack.unaffected], {**residuals, **hidden}
                )
            return self._find_persistent(
                runs, counters, rest, {**residuals, **dict.fromkeys(frequent, 0.0)}
            )
        initial = (random - firable) & facts.graph.potentially_firable(initial_marking(facts.net))
        return Phases(rigid, random & firable, initial, required / max(mixing, RARE))

    def _add_counted(self, phases: Phases, counters: Floats) -> Phases:
        """Add the periodic transitions that feed a counter which a rare firing shifts.

        A counter passes on every n-th token, as in batching and round-robin dispatch.
        """
        facts, graph, firings = self.facts, self.facts.graph, counters[Counter.FIRINGS]
        branches = set(np.flatnonzero(RARE * counters[Counter.OFFERS] > firings).tolist())
        # The places of an invariant are resources that their users share, not streams of tokens.
        resources = {place for flow in bounds(facts.net).flows for place in flow.weights}
        divisors = {}
        for j in set(np.flatnonzero(firings >= MIN_RARE_EVENTS).tolist()) - branches:
            arcs = (a for a in facts.net.transitions[j].arcs if a.kind is not ArcKind.OUTPUT)
            streams = {a.place for a in arcs if a.place not in resources or constant(a) != 1}
            writers = [facts.index[name] for place in streams for name in graph.writers(place)]
            if (divisor := firings[writers].max(initial=0) / firings[j]) > MIN_DIVISOR:
                divisors[j] = divisor
        required = MIN_RARE_EVENTS * max(divisors.values(), default=0.0)
        clocks = (i for i in facts.timed if counters[Counter.CLOCK_TIME, i] and i not in divisors)
        rare = {
            i: expected
            for i in (*branches, *(i for i in clocks if not is_timeout(facts, i, counters)))
            if (expected := facts.expected_firings(i, counters)) < required
        }
        cone = graph.cone(
            ("transition", facts.net.transitions[j].name)
            for j in graph.influenced(rare).intersection(divisors)
        )
        feeding = {i for name, i in facts.index.items() if ("transition", name) in cone}
        if not (counted := sorted(feeding.intersection(phases.rigid).difference(rare))):
            return phases
        growth = required / max(RARE, sum(rare[i] for i in feeding.intersection(rare)))
        return replace(phases, counted=counted, growth=min(phases.growth, growth))

    def _never_waits(self, i: int, runs: Sequence[Activity]) -> bool:
        """Return whether each delay of a constant source has followed the last without a pause."""
        facts, t = self.facts, self.facts.timed[i]
        if i not in facts.rigid or t.transfer or t.servers != 1 or places_of(t.scale / t.speed):
            return False
        return all(
            abs(run.duration / facts.mean_delay(i) - run.counters[Counter.FIRINGS, i]) < 2
            for run in runs
        )

    def _run_pilots(self, phases: Phases, counters: Floats, run: Activity) -> list[Floats]:
        """Return the measures without shifts, and with rare and frequent ones; none on an error."""
        movable = sorted(self.facts.graph.influenced(phases.shifting) & {*phases.rigid})
        unseen = [i for i in phases.shifting if not counters[Counter.FIRINGS, i]]
        skipping = {*phases.counted} - {*movable}
        nets = (
            disable_transitions(self.facts.net, unseen),
            *(self._shift(self.facts.net, movable, p, skipping) for p in SHIFTS),
        )
        # A pilot is too short to fill a large buffer, so it then starts where a run has ended.
        marking, saturation = initial_marking(self.facts.net), self.facts.graph.saturation
        is_read = [saturation[place.name] > 0 for place in self.facts.net.places]
        if (abs(run.marking - marking)[is_read] > FAR).any():
            marking = tuple(map(int, run.marking))
        try:
            return [self._measure(with_marking(net, marking), CHECK_FIRINGS // 16) for net in nets]
        except SpnError:  # With other phases, the net may reach markings that are not defined.
            return []

    def _find_lasting_change(self, usual: Floats, rare: Floats, frequent: Floats) -> Floats:
        """Return the changes that shifts cause whether they are rare or frequent, else 0."""
        find = partial(self._probe.find_change, usual)
        # Few shifts give a noisy average, so the significance can come from the frequent ones.
        change = np.where(find(frequent, 5) > 0, find(rare, 1), find(rare, 5))
        return np.where(3 * change > find(frequent, 0), change, 0.0)

    def _shift(
        self, net: Net, rigid: Sequence[int], probability: float, skipping: Iterable[int] = ()
    ) -> Net:
        """Return the net in which some delays are sometimes random, and others skip a period."""
        timed = self.facts.timed
        unusual: dict[int, Distribution] = {
            i: Uniform(low=0.0, high=2 * timed[i].distribution.mean()) for i in rigid
        }
        unusual |= {i: Scaled(distribution=timed[i].distribution, by=Fraction(2)) for i in skipping}
        return mix_in(net, unusual, probability)

    def _measure(self, net: Net, firings: int) -> Floats:
        """Return the measures in the last four of five parts of a run, shape (4, measures)."""
        averages = average_rewards(net, self._probe.rewards, firings, 5, self.facts.check_time)
        return self._probe.evaluate(averages[1:])
