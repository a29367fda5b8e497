"""The regenerative method: long runs divided into provably independent cycles.

Entering a marking is a regeneration point if every clock is then new or memoryless and no
suspended clock has an age. :class:`RegenerationChecker` checks this for a step between tangible
markings:

- A transition is memoryless if it is exponential with a constant scale, does not repeat its work
  and has no latency.
- Any other transition with restart memory carries no age if it had no clock before, has none
  after, had only the clock that fired, or is reset by the firing.
- With resume or repeat memory, it must be a single server that just fired, or be reset.
- Nets with correlated joint draws never regenerate, since the marking omits the current row.

The fired transition is not observed, so the conditions must hold for every candidate.

A block runs for a minimum number of firings and then to the next regeneration point. That is a
stopping time, so blocks are independent and, by Wald's equation, give a valid ratio estimator
without a warm-up.

References
----------
W. L. Smith, "Regenerative stochastic processes", Proc. R. Soc. A 232, 1955.
P. J. Haas, Stochastic Petri Nets, 2002, chapter 6.
M. A. Crane and D. L. Iglehart, Operations Research 23, 1975.
D. L. Iglehart, Naval Research Logistics Quarterly 22, 1975.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property, partial
from itertools import pairwise
from typing import Literal

import numpy as np

from spn.core.errors import AnalysisError, SpnError, make_error
from spn.core.net import semantics
from spn.core.net.joint import correlated_rows
from spn.core.net.model import Marking, Memory, Net, Timed, transition_index
from spn.simulation.engines.protocol import Engine, StopReason
from spn.simulation.estimators.absorption import memoryless_rate
from spn.simulation.estimators.batch_means import FIRST_BATCH, STREAMS, Batches, Sample
from spn.simulation.estimators.intervals import regroup
from spn.simulation.executors import ControlFlowError
from spn.simulation.record import RunLog
from spn.simulation.streams import Simulator, Stream

Estimator = Literal["auto", "batches", "regenerative"]
REGENERATIVE = "regenerative"
TRIAL = 3000  # firings of the pilot run
TRIAL_WORK = 100_000  # limit on its firings times the size of the net
MIN_TRIAL = 200
# longest mean cycle, in firings, for which "auto" uses cycles
FREQUENT = 50
RARE = 1000  # the same if the user requests them
CHECK_FIRINGS = 1000  # longest cycle, relative to the mean
GROUPS = 64  # rows of the sample per run
MAX_VANISHING = 1000  # limit of the search through vanishing markings


class NoRegenerationError(ControlFlowError):
    """The net does not regenerate often enough in any marking."""

    def __init__(self, why: str) -> None:
        super().__init__(why)
        self.why = why


class RegenerationChecker:
    """Decides which steps between tangible markings are regeneration points."""

    def __init__(self, net: Net) -> None:
        self._net = net
        timed = {i: t for i, t in enumerate(net.transitions) if isinstance(t, Timed)}
        self.ageing = tuple(i for i, t in timed.items() if memoryless_rate(t) is None)
        self.row = next((row.name for row in correlated_rows(net)), "")
        self._resetters: dict[int, frozenset[int]] = defaultdict(frozenset)  # timed, by target
        for i, t in timed.items():
            for name in t.resets:
                self._resetters[transition_index(net)[name]] |= {i}
        self._running: dict[Marking, dict[int, int] | None] = {}
        self._cache: dict[tuple[Marking, Marking], bool] = {}

    @cached_property
    def rules(self) -> semantics.Rules:
        """The semantics of the net, which a net that is too large for a pilot run never needs."""
        return semantics.rules(self._net)

    def clean(self, before: Marking, after: Marking) -> bool:
        """Return whether the step from ``before`` to ``after`` provably regenerates."""
        if self.row:
            return False
        if not self.ageing:
            return self.tangible(after)
        step = before, after
        if step not in self._cache:
            self._cache[step] = self._prove(before, after)
        return self._cache[step]

    def tangible(self, m: Marking) -> bool:
        """Return whether time passes in a marking."""
        return self._clocks(m) is not None

    def carrier(self, before: Marking, after: Marking) -> str:
        """Return the name of a transition that keeps an age across this step, or ""."""
        return next(
            (
                self.rules.transitions[u].transition.name
                for u in self.ageing
                if self._needs(u, before, after) is not None
            ),
            "",
        )

    def _prove(self, before: Marking, after: Marking) -> bool:
        if not self.tangible(before) or not self.tangible(after):
            return False
        needs = [need for u in self.ageing if (need := self._needs(u, before, after)) is not None]
        if not needs:
            return True
        able = frozenset.intersection(*needs)
        fired = self._may_have_fired(before, after) if able else None
        return fired is not None and fired <= able

    def _needs(self, u: int, before: Marking, after: Marking) -> frozenset[int] | None:
        """Return the transitions whose firing clears the age of ``u``; None if it has none
        anyway.
        """
        t = _timed_transition(self.rules, u)
        ran = self._clocks(before)
        runs = self._clocks(after)
        assert ran is not None and runs is not None
        if t.memory is Memory.RESTART and (ran[u] == 0 or runs[u] == 0):
            return None
        alone = t.servers == 1 if t.memory is not Memory.RESTART else ran[u] == 1
        return self._resetters[u] | {u} if alone else self._resetters[u]

    def _clocks(self, m: Marking) -> dict[int, int] | None:
        """Count the running clocks of the non-memoryless transitions; None in a vanishing
        marking.
        """
        if m not in self._running:
            r = self.rules
            self._running[m] = (
                None
                if semantics.is_vanishing(r, m)
                else {u: semantics.running_clocks(r, u, m) for u in self.ageing}
            )
        return self._running[m]

    def _may_have_fired(self, before: Marking, after: Marking) -> set[int] | None:
        """Return the timed transitions that can cause this step; None if the search is too
        large.
        """
        r = self.rules
        candidates = set()
        for t in r.timed:
            if semantics.enabling_degree(r, t, before) == 0:
                continue
            ends = self._ends(semantics.fire(r, t, before))
            if ends is None:
                return None
            if after in ends:
                candidates.add(t)
        return candidates

    def _ends(self, m: Marking) -> set[Marking] | None:
        """Return the tangible markings that immediate firings can reach from ``m``."""
        seen = {m}
        waiting = [m]
        ends = set()
        while waiting:
            m = waiting.pop()
            chosen = semantics.enabled_immediates(self.rules, m)
            if not chosen:
                ends.add(m)
            new = {semantics.fire(self.rules, t, m) for t, _ in chosen} - seen
            seen |= new
            waiting.extend(new)
            if len(seen) > MAX_VANISHING:
                return None
        return ends


def _timed_transition(r: semantics.Rules, t: int) -> Timed:
    transition = r.transitions[t].transition
    assert isinstance(transition, Timed)
    return transition


@dataclass(frozen=True, slots=True, kw_only=True)
class RegenerationPoint:
    """A regeneration marking and the mean number of firings between regenerations."""

    marking: Marking
    every: float


def find_point(
    simulator: Simulator, entries: RegenerationChecker, *, required: bool = False
) -> RegenerationPoint:
    """Find the most frequent regeneration marking in a pilot run.

    Raises :class:`NoRegenerationError` if its cycles are longer than ``FREQUENT`` firings, or
    ``RARE`` firings if the user requested this method.
    """
    if entries.row:
        raise NoRegenerationError(f"the current row of {entries.row} is not in the marking")
    size = len(simulator.net.places) + len(simulator.net.transitions)
    length = 10 * TRIAL if required else min(TRIAL, TRIAL_WORK // max(1, size))
    if length < MIN_TRIAL:
        raise NoRegenerationError("the net is too large for a short pilot run")
    counts, culprits = _run_pilot(simulator, entries, length)
    if not counts:
        why = f" (clocks of {culprits.most_common(1)[0][0]} keep their age)" if culprits else ""
        raise NoRegenerationError(f"no marking was entered with every clock new or memoryless{why}")
    marking, count = min(counts.items(), key=lambda item: (-item[1], item[0]))
    every = (length - length // 4) / count
    max_cycle = RARE if required else FREQUENT
    if every > max_cycle:
        raise NoRegenerationError(
            f"no marking regenerates more often than once in {every:.0f} firings; {max_cycle} is "
            "the "
            "most"
        )
    return RegenerationPoint(marking=marking, every=every)


def describe_point(net: Net, point: RegenerationPoint) -> str:
    """Describe a regeneration point for the result."""
    where = semantics.marking_text(net, point.marking)
    return (
        f"on entering {where} all clocks are new or memoryless, about every {point.every:.3g} "
        "firings"
    )


def regeneration_error(why: NoRegenerationError) -> SpnError:
    """Build the error for a user who requested the regenerative method."""
    return make_error(
        AnalysisError,
        "E0708",
        f"there are no regenerative estimates: {why.why}",
        help="omit the estimator option, or set it to batches",
    )


def _run_pilot(
    simulator: Simulator, entries: RegenerationChecker, length: int
) -> tuple[Counter[Marking], Counter[str]]:
    """Count regenerations by marking, and the transitions that prevented them, after a warm-up."""
    engine = simulator.trajectory(STREAMS)
    counts: Counter[Marking] = Counter()
    culprits: Counter[str] = Counter()
    if simulator.run(engine, length // 4, np.inf) is StopReason.STILL:
        return counts, culprits
    done = engine.firings
    path = [engine.marking]
    while (
        engine.firings - done < length - length // 4
        and engine.run(1, np.inf) is not StopReason.STILL
    ):
        path.append(engine.marking)
    for (before, after), count in Counter(pairwise(path)).items():
        if entries.clean(before, after):
            counts[after] += count
        elif (
            entries.tangible(before)
            and entries.tangible(after)
            and (name := entries.carrier(before, after))
        ):
            culprits[name] += count
    simulator.control.count(engine.firings - done)
    return counts, culprits


class RegenerativeStream(Stream):
    """A long run divided into blocks of whole regenerative cycles."""

    def __init__(
        self,
        simulator: Simulator,
        number: int,
        batch: int,
        entries: RegenerationChecker,
        point: RegenerationPoint,
        engine: Engine | None = None,
        track: RunLog | None = None,
    ) -> None:
        super().__init__(simulator, number, batch, engine, track)
        self.entries = entries
        self.point = point
        self.begun = 0.0  # time of the first regeneration point

    @property
    def maker(self) -> Callable[[Simulator, int, Engine, RunLog], Stream]:
        """Return a factory for streams with the same regeneration point."""
        return partial(_regenerative, point=self.point)

    def extend(self, count: int, *, simulate: bool = True) -> None:
        """Run until there are ``count`` blocks, discarding the time to the first regeneration."""
        if not self.firings and not self.absorbed:
            first = self.advance_to(0, simulate=simulate)
            if first is None:
                return
            self.last = first
            self.begun = float(first[0])
        super().extend(count, simulate=simulate)

    def complete(self, engine: Engine) -> bool:
        """Advance to the next regeneration point; return False if absorbed."""
        done = engine.firings
        regenerated = _run_to_regeneration(engine, self.entries, self.point)
        self.simulator.control.count(engine.firings - done)
        return regenerated


def _regenerative(
    simulator: Simulator, number: int, engine: Engine, track: RunLog, *, point: RegenerationPoint
) -> Stream:
    return RegenerativeStream(
        simulator, number, 1, RegenerationChecker(simulator.net), point, engine, track
    )


def _run_to_regeneration(
    engine: Engine, entries: RegenerationChecker, point: RegenerationPoint
) -> bool:
    """Fire one transition at a time until the net regenerates; return False if absorbed."""
    before = engine.marking
    limit = engine.firings + int(CHECK_FIRINGS * point.every) + CHECK_FIRINGS
    while engine.firings < limit:
        if engine.run(1, np.inf) is StopReason.STILL:
            return False
        after = engine.marking
        if after == point.marking and entries.clean(before, after):
            return True
        before = after
    raise NoRegenerationError(
        f"a run did not regenerate again in {int(CHECK_FIRINGS * point.every) + CHECK_FIRINGS:,} firings"
    )


class RegenerativeBatches(Batches):
    """Collects blocks of regenerative cycles from long runs."""

    def __init__(
        self, simulator: Simulator, entries: RegenerationChecker, point: RegenerationPoint
    ) -> None:
        self.blocks = [
            RegenerativeStream(simulator, k, FIRST_BATCH, entries, point) for k in range(STREAMS)
        ]
        super().__init__(simulator, None, self.blocks)

    def sample(self) -> Sample | None:
        """Return the current sample, or None if there are too few blocks."""
        n = min(len(s.rows) for s in self.blocks)
        if n < GROUPS // 2:
            return None
        return Sample(
            rows=np.concatenate(
                [regroup(np.array(s.rows[:n]), min(GROUPS, n)) for s in self.blocks]
            ),
            random=any(s.drew for s in self.blocks),
            exposure=float(sum(row[0] for s in self.blocks for row in s.rows[:n])),
            streams=len(self.blocks),
            replications=len(self.blocks),
            batches=n,
            activity=(self.summarise(0),),
            warm_up=float(np.mean([s.begun for s in self.blocks])),
        )
