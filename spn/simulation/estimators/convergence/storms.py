"""Rule 6: the net recovers from a backlog that is not far beyond those of its runs.

If clients retry while the server still works on their abandoned calls, a long queue creates more
work. A burst then starts a *storm* that sustains itself. Until that burst, which may take hours of
simulated time, all statistics of a run look stationary.

A trial therefore blocks the service of such a queue until it is several times as long as in the runs.
The real net then continues from that marking. If the queue does not return to its usual length within
the length of a run, the runs show only the calm before a storm.
"""

import math
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cached_property

import numpy as np

from spn.core.errors import SpnError
from spn.core.expr.nodes import ONE, as_node, places_of
from spn.core.grouping import group_pairs
from spn.core.immutable import immutable
from spn.core.net.model import INFINITE, Marking, Timed, place_index, with_marking
from spn.core.net.names import name_arrays
from spn.core.net.timers import group_declared_arms, job_input
from spn.core.note import NoteKind
from spn.simulation.engines.protocol import Engine, StopReason
from spn.simulation.estimators.activity import Activity
from spn.simulation.estimators.convergence.facts import (
    LONG_QUEUE,
    PATIENCE,
    NetFacts,
    Problem,
    Severity,
    evaluate_or_zero,
)
from spn.simulation.estimators.convergence.trials import TRIALS, compile_net
from spn.structural.bounds import bounds

# All these values are judgements.
# The backlog of a trial exceeds the median this many times as far as the peak of the runs does. That
# peak is one of some hundred samples, so an exponential tail gets there once in about 10^12.
REACH = 5
# If the runs already have timeouts or a slower service, a long queue is much likelier than that.
REACH_WITH_FEEDBACK = 7
GROWING = (
    2  # factor on the tokens at the end of a trial, from which its storm is taken to be endless
)
RUNAWAY = 10  # factor at which a trial ends early
MIN_RECOVERY_FIRINGS = 20_000
LOOK_SHARE = 0.05  # of its firings so far, after which a trial looks at its backlog again
MIN_SLOWDOWN = 0.99  # of the work per second; `speed 1 / #q` with `servers inf` may round below 1
MAX_QUEUES = 4


@immutable()
class FeedbackQueue:
    """The places of a queue, the transitions that serve it, and those that add to its load."""

    places: tuple[int, ...]
    services: frozenset[int]
    causes: tuple[int, ...]


def find_feedback_queues(facts: NetFacts) -> list[FeedbackQueue]:
    """Return the queues whose jobs return after a timeout, or whose service slows down as they grow."""
    net = facts.net
    feedback = (
        (facts.families[i], i)
        for i, t in facts.timed.items()
        if _slows_down(t) or (job_input(t) and not _is_service(t))
    )
    queues = []
    for members in group_pairs(feedback).values():
        places = {job_input(net.transitions[i]) for i in members}
        services = {i for place in places for i in facts.graph.consumers[place]}
        services = {i for i in services if i not in facts.timed or _is_service(facts.timed[i])}
        if not services or (
            services.isdisjoint(members) and not places & facts.graph.reach(members)
        ):
            continue
        # Abandoned work is in the same line, but in a place of its own.
        timers = {facts.timed[i].timer for i in services if i in facts.timed} - {""}
        places.update(job_input(t) for name in timers for t in group_declared_arms(net)[name])
        services.update(i for i, t in facts.timed.items() if t.timer in timers)
        indices = tuple(sorted(place_index(net)[place] for place in places))
        queues.append(FeedbackQueue(indices, frozenset(services), tuple(members)))
    return queues[:MAX_QUEUES]


def _is_service(t: Timed) -> bool:
    return t.servers != INFINITE or t.transfer is not None or _slows_down(t)


def _slows_down(t: Timed, length: int = LONG_QUEUE) -> bool:
    """Return whether a transition does less work for a queue than for a shorter one, as in thrashing."""
    if (t.speed is ONE and t.scale is ONE) or not (place := job_input(t)):
        return False
    read = {*places_of(t.speed), *places_of(t.scale)}

    def compute_capacity(tokens: int) -> float:
        marking = dict.fromkeys(read, 1) | {place: tokens}
        servers = tokens if t.servers == INFINITE else min(tokens, t.servers)
        work = evaluate_or_zero(t.scale, marking) or 1.0
        return servers * evaluate_or_zero(t.speed, marking) / work

    shorter = (compute_capacity(2**k) for k in range(length.bit_length()))
    return place in read and compute_capacity(length) < MIN_SLOWDOWN * max(shorter, default=0.0)


class StormCheck:
    """Applies the rule to the successive samples of one simulation."""

    def __init__(self, facts: NetFacts) -> None:
        self.facts = facts
        self._tried: dict[FeedbackQueue, float] = {}  # the largest backlog; inf if it is the limit
        self._endless: set[FeedbackQueue] = set()  # those whose storm keeps growing
        self._storms: dict[FeedbackQueue, int] = {}  # a backlog from which a trial did not return

    @cached_property
    def _queues(self) -> list[FeedbackQueue]:
        return find_feedback_queues(self.facts)

    def find_problems(self, runs: Sequence[Activity]) -> Iterator[Problem]:
        """Yield a problem for each queue in which some run has not yet met the storm that can come."""
        for queue in self._queues:
            names = [self.facts.net.places[p].name for p in queue.places]
            measures = self.facts.affected(*(("place", name) for name in names))
            if not (measures and self._awaits_storm(queue, runs)):
                continue
            message = (
                f"the values may show only the calm before a storm: the net does not recover from a "
                f"long queue in {name_arrays(names)}; lower the load, keep the queue shorter, or set a "
                "horizon to get the values for that time"
            )
            # The storm may come by itself. If it stays limited, it may also end again, so that long
            # enough runs sample both states.
            is_early = sum(run.firings.sum() for run in runs) < PATIENCE
            growth = math.inf if queue in self._endless and not is_early else 2
            problem = Problem(Severity.UNSAMPLED, message, measures, growth=growth)
            growing = tuple(
                x for x in names if queue in self._endless and x not in bounds(self.facts.net).most
            )
            yield replace(problem, kind=NoteKind.STORM, subjects=growing)

    def _awaits_storm(self, queue: FeedbackQueue, runs: Sequence[Activity]) -> bool:
        """Return whether a storm starts from a backlog that some run has never had."""
        places = np.array(queue.places)
        initial = sum(self.facts.net.places[p].initial for p in places)
        calm = []
        for run in runs:
            backlog = initial + np.array([changes[places].sum() for changes in run.token_changes])
            early, late = np.array_split(backlog, 2)
            if late.min() <= np.median(early):  # A queue that only grows is left to the drift rule.
                calm.append((float(backlog.max()), float(np.median(backlog)), run))
        if not calm:
            return False
        peak, usual, run = min(calm, key=lambda x: x[:2])
        highest = max(x[0] for x in calm)
        has_begun = any(
            _slows_down(self.facts.timed[i], int(highest))
            if i in queue.services
            else any(run.firings[i] for run in runs)
            for i in queue.causes
        )
        target = usual + (REACH_WITH_FEEDBACK if has_begun else REACH) * max(1.0, highest - usual)
        if queue not in self._storms and target > self._tried.get(queue, 0):
            self._tried[queue] = target
            with suppress(
                SpnError
            ):  # The service may be what keeps the net from an invalid marking.
                self._try_backlog(queue, run, target, peak, usual)
        return self._storms.get(queue, 0) > peak

    def _try_backlog(
        self, queue: FeedbackQueue, run: Activity, target: float, peak: float, usual: float
    ) -> None:
        """Fill a queue up to `target` if there is room, and record a storm if it does not recover."""
        net = self.facts.net
        firings = max(MIN_RECOVERY_FIRINGS, int(run.firings.sum()))
        transitions = tuple(
            replace(t, guard=as_node(0)) if i in queue.services else t
            for i, t in enumerate(net.transitions)
        )
        start = with_marking(replace(net, transitions=transitions), tuple(map(int, run.marking)))
        fullest: Marking = ()
        backlog = 0
        for engine in _run_in_steps(compile_net(start).trajectory(0), firings):
            if (tokens := _count_backlog(queue, engine)) > backlog:
                fullest = engine.marking
                backlog = tokens
            if backlog >= target:
                break
        else:
            self._tried[queue] = math.inf  # The queue cannot get any longer.
        if backlog <= peak:
            return
        simulator = compile_net(with_marking(net, fullest))
        for trial in range(TRIALS):
            for engine in _run_in_steps(simulator.trajectory(trial), firings):
                growth = sum(engine.marking) / sum(fullest)
                if _count_backlog(queue, engine) <= usual or growth > RUNAWAY:
                    break
            if _count_backlog(queue, engine) > usual:
                self._storms[queue] = backlog
                if growth > GROWING:
                    self._endless.add(queue)
                return


def _count_backlog(queue: FeedbackQueue, engine: Engine) -> int:
    marking = engine.marking
    return sum(marking[p] for p in queue.places)


def _run_in_steps(engine: Engine, firings: int) -> Iterator[Engine]:
    """Yield a run at growing intervals, until it has made `firings` or stands still."""
    reason = StopReason.FIRINGS
    while engine.firings < firings and reason is StopReason.FIRINGS:
        reason = engine.run(1 + int(LOOK_SHARE * engine.firings), math.inf)
        yield engine
