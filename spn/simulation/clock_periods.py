"""The periods in which the clocks of one run are active, for Gantt charts."""

import itertools
import math
from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from spn.core.compiled import CompiledNet
from spn.core.distributions.random import Random
from spn.core.expr.nodes import places_of
from spn.core.net.arms import group_alternatives
from spn.core.net.interruptions import list_interruptions
from spn.core.net.model import Memory, Net, Transition, index_timed_transitions, transition_index
from spn.core.net.semantics import count_supplied_clocks, fire, rules, running_clocks
from spn.core.net.timers import find_timers, group_declared_arms
from spn.core.net.token_clocks import list_renewals
from spn.simulation.common_random_numbers import choice_words, synchronised_trajectory
from spn.simulation.control import Control
from spn.simulation.engines.compiled import CompiledTrajectory
from spn.simulation.engines.protocol import StopReason
from spn.simulation.engines.reference import Trajectory
from spn.simulation.engines.state import TransitionClocks
from spn.simulation.streams import Simulator, generator


class ActivePeriod(NamedTuple):
    """A period in seconds in which a timed transition works, until it fires or is disabled."""

    transition: str
    start: float
    end: float
    is_cancelled: bool = False


def record_clocks(
    net: Net,
    seed: int,
    firings: int,
    aliases: Mapping[str, str],
    warmup: int = 0,
    horizon: float = math.inf,
) -> Iterator[ActivePeriod]:
    """Simulate with common random numbers, and yield the clocks that last for some time.

    Clocks that still run after `firings` end there. `aliases` renames shared draws. The first
    `warmup` firings are skipped: time 0 is at their end, and clocks that run then start there.
    The run may also end at any time after `horizon`. All clocks of an ``or`` are those of its first
    arm.
    """
    control = Control(n_jobs=1, max_seconds=math.inf, max_firings=warmup + firings)
    compiled = Simulator(net, (), seed, control).compiled
    if group_declared_arms(net) or find_timers(net):
        return _ClockFollower(compiled, seed, aliases).record(warmup, firings, horizon)
    return _count_clocks(
        net, synchronised_trajectory(compiled, (seed, 0), aliases), warmup, firings
    )


class _ClockFollower(Trajectory):
    """Follows single clocks, since a marking does not say which clocks of a timer run.

    Of the common random numbers, it has only the shared draws.
    """

    def __init__(self, compiled: CompiledNet, seed: int, aliases: Mapping[str, str]) -> None:
        super().__init__(compiled, (), generator(seed, 0))
        for name in compiled.clockwork.joint:
            words = choice_words((seed, 0), f"row {aliases.get(name, name)}")
            self.row_streams[name] = Random(words)
        self._serials = itertools.count()

    def _start_work(self, s: TransitionClocks, work: float, number: int, token: int) -> None:
        # A clock keeps its number in other arms, so no other transition may use the same.
        super()._start_work(s, work, next(self._serials), token)

    def record(self, warmup: int, firings: int, horizon: float) -> Iterator[ActivePeriod]:
        """See :func:`record_clocks`."""
        self.run(warmup, math.inf)
        zero = self.time
        groups = group_alternatives(self.compiled.net).values()
        firsts = {arm: arms[0] for arms in groups for arm in arms}
        starts: dict[tuple[str, int], float] = {}  # by transition and clock
        # The periods of a clock in earlier arms are cancelled if the last one is.
        pending = defaultdict[int, list[ActivePeriod]](list)
        for left in range(firings, -1, -1):
            now = self.time - zero
            running = {
                (firsts.get(s.transition.name, s.transition.name), clock.number): now
                for s in self.stations.values()
                for clock in s.running
            }
            if stopped := [key for key in starts if key not in running]:
                spared = self._find_spared()
                going_on = {number for _, number in running}
                for name, number in stopped:
                    if (start := starts.pop((name, number))) < now:
                        pending[number].append(ActivePeriod(name, start, now))
                    if number not in going_on:
                        for period in pending.pop(number, ()):
                            yield period._replace(is_cancelled=number not in spared)
            starts = running | starts
            if not left or now > horizon or self.run(1, math.inf) is StopReason.STILL:
                break
        yield from itertools.chain(*pending.values())
        yield from (ActivePeriod(name, x, now) for (name, _), x in starts.items() if x < now)

    def _find_spared(self) -> set[int]:
        """Return the clocks whose work is not lost: the one that expired, and those to be resumed."""
        numbers = {self.expired.number} if self.expired else set()
        for s in self.stations.values():
            if s.transition.memory is Memory.RESUME:
                numbers.update(clock.number for clock in (*s.suspended, *s.held.values()))
        for line in self.lines:
            if line.timer.first.memory is Memory.RESUME:
                numbers.update(ticket.kept.number for ticket in line.tickets if ticket.kept)
        return numbers


def _count_clocks(
    net: Net, engine: CompiledTrajectory, warmup: int, firings: int
) -> Iterator[ActivePeriod]:
    """Infer the clocks of a net without timers from the markings of a run."""
    engine.run(warmup, math.inf)  # The log starts in a tangible marking.
    engine.take_log()
    skipped = engine.firings
    zero = engine.time
    marking = engine.marking
    engine.run(firings, math.inf)
    semantics = rules(net)
    timed = index_timed_transitions(net)
    running: dict[int, list[float]] = {t: [] for t in timed}  # the start times
    times = [0.0]  # of the firings
    readers = defaultdict[str, set[int]](set)  # the timed transitions that depend on a place
    for t in timed:
        for place in _list_read_places(net.transitions[t]):
            readers[place].add(t)
    affected = set(timed)
    interruptible = {transition_index(net)[x.transition.name] for x in list_interruptions(net)}

    def stop(t: int, kept: float, *, is_cancelled: bool = True) -> Iterator[ActivePeriod]:
        while len(running[t]) > kept:
            if (start := running[t].pop()) < times[-1]:
                yield ActivePeriod(net.transitions[t].name, start, times[-1], is_cancelled)

    for now, fired, origin in engine.take_log()[["time", "transition", "origin"]].tolist():
        time = now - zero
        if time > times[-1]:  # Clocks start in the marking at the end of an instant.
            for t in sorted(affected):
                wanted = running_clocks(semantics, t, marking)
                yield from stop(t, wanted, is_cancelled=timed[t].memory is not Memory.RESUME)
                running[t] += [times[-1]] * (wanted - len(running[t]))
            affected.clear()
        times.append(time)
        transition = net.transitions[fired]
        if running.get(fired):
            running[fired].sort(key=times[max(0, origin - skipped)].__eq__)
            yield from stop(fired, len(running[fired]) - 1, is_cancelled=False)
            affected.add(fired)
        for name in transition.resets:
            t = transition_index(net)[name]
            affected.add(t)
            if name not in list_renewals(net, transition):
                yield from stop(t, 0)
            elif t != fired and running[t]:
                yield from stop(t, len(running[t]) - 1)
        touched = set[int]().union(*(readers[arc.place] for arc in transition.arcs))
        affected |= touched
        marking = fire(semantics, fired, marking)
        for t in sorted(touched & interruptible):
            supplied = count_supplied_clocks(semantics, t, marking)
            yield from stop(t, supplied, is_cancelled=timed[t].memory is not Memory.RESUME)
    for t in timed:
        yield from stop(t, 0, is_cancelled=False)


def _list_read_places(t: Transition) -> Iterator[str]:
    if t.guard is not None:
        yield from places_of(t.guard)
    for arc in t.arcs:
        yield arc.place
        yield from places_of(arc.multiplicity)
