"""Choice of thresholds and splitting factors by a fixed-effort pilot run.

Each stage follows excursions from entrance states of the last threshold until they fall below it.
The next threshold is the largest importance that a fraction ``SHARE`` of them reaches, and the
factor is the inverse of that fraction. All thresholds are then crossed about equally often, which
is nearly optimal. The stages end when that fraction hits the rare event. Trial runs of RESTART then
correct the factors. The estimates use none of the pilot's random numbers.

References
----------
M. J. J. Garvels and D. P. Kroese, "A comparison of RESTART implementations", Winter Simulation
Conference, 1998, doi:10.1109/WSC.1998.745040.
"""

import math
from collections.abc import Sequence

import numpy as np

from spn.core.arrays import Floats
from spn.core.immutable import immutable
from spn.simulation.control import SimulationStoppedError
from spn.simulation.engines.protocol import StopReason
from spn.simulation.splitting.path import Path, SavedState
from spn.simulation.splitting.restart import Levels
from spn.simulation.splitting.simulator import SplittingSimulator

SHARE = 0.15  # of excursions that reach the next threshold
FEWEST = 5  # excursions that must reach a threshold
EFFORT = 200  # initial excursions per stage, quadrupled while too few succeed
MAX_EFFORT = 64 * EFFORT
MAX_LEVELS = 100
MAX_PATHS = 10_000  # that a threshold may split into
WARM = 2_000  # firings before the first stage of a long run
WINDOW = 50  # firings per excursion in the first stage of a long run
ENTRANCES = 40  # states from which the excursions of a stage begin
LONG = 20_000  # firings at which an excursion is taken to be over
TRIAL = 200  # roots of a trial
TRIAL_FIRINGS = 2_000_000
FIRST = 2**41  # first random stream of the pilot, far from those of the estimates


@immutable()
class Excursion:
    """The highest importance of an excursion, and whether it hit the rare event."""

    highest: float
    met: bool


class _TrialFinishedError(Exception):
    """The trial has used up its firings."""


class Pilot:
    """Finds the levels for runs up to ``horizon``, which is infinite for long-run averages."""

    def __init__(self, simulator: SplittingSimulator, horizon: float) -> None:
        self.simulator = simulator
        self.horizon = horizon
        self.notes: list[str] = []
        self.random = np.random.default_rng(
            np.random.SeedSequence(simulator.seed, spawn_key=(FIRST,))
        )
        self.firings = 0
        self._streams = FIRST

    def find(self, thresholds: Sequence[float] | None = None) -> Levels:
        """Return thresholds and factors, keeping the thresholds if they are given."""
        levels = (
            self._run_stages()
            if thresholds is None
            else Levels(thresholds=tuple(thresholds), factors=(4,) * len(thresholds))
        )
        for _ in range(2 if thresholds is None else 6):
            levels = self.correct_factors(levels)
        return levels

    def _path(self) -> Path:
        self._streams += 1
        return self.simulator.path(self._streams)

    # --- stages -----------------------------------------------------------------------------------

    def _run_stages(self) -> Levels:
        thresholds: list[float] = []
        shares: list[float] = []
        path = self._path()
        entrances = list[SavedState]()
        while len(thresholds) < MAX_LEVELS:
            low = thresholds[-1] if thresholds else -math.inf
            threshold, met = self._stage(path, entrances, low)
            if met >= SHARE or threshold is None:
                if met == 0:
                    where = f"importance {low:g}" if thresholds else "where it starts"
                    self.notes.append(
                        "the pilot run never reached the rare event and got no further than "
                        f"{where}"
                    )
                shares.append(met or SHARE)
                break
            value, share = threshold
            shares.append(share)
            entrances = self._entrances(path, entrances, low, value)
            thresholds.append(value)
        else:
            self.notes.append(
                f"the pilot set {MAX_LEVELS} thresholds, the maximum, without reaching the rare "
                "event"
            )
            shares.append(SHARE)
        return Levels(
            thresholds=tuple(thresholds), factors=_factors(shares[1 : len(thresholds) + 1])
        )

    def _stage(
        self, path: Path, entrances: list[SavedState], low: float
    ) -> tuple[tuple[float, float] | None, float]:
        """Return the next (threshold, fraction reaching it), and the fraction that hit the
        event.
        """
        effort = EFFORT
        excursions = list[Excursion]()
        while True:
            while len(excursions) < effort:
                excursions.append(self._excursion(path, entrances, low))
            met = sum(e.met for e in excursions) / len(excursions)
            threshold = _next_threshold([e.highest for e in excursions], low)
            if met >= SHARE or threshold is not None or effort >= MAX_EFFORT:
                return threshold, met
            effort *= 4

    def _entrances(
        self, path: Path, entrances: list[SavedState], low: float, value: float
    ) -> list[SavedState]:
        """Collect states in which paths from the threshold ``low`` first reach ``value``."""
        states: list[SavedState] = []
        for _ in range(MAX_EFFORT):
            path, firings = self._start_excursion(path, entrances)
            if not entrances and path.value >= value:
                self._advance(path, value, math.inf, LONG)
            if path.value < value:
                self._advance(path, low, value, firings)
            if path.value >= value:
                states.append(path.keep())
            if len(states) >= ENTRANCES:
                break
        return states

    def _start_excursion(self, path: Path, entrances: list[SavedState]) -> tuple[Path, int]:
        """Position a path at the start of an excursion, and return it with its limit on firings."""
        if entrances:
            path.back(entrances[int(self.random.integers(len(entrances)))])
            return path, LONG
        if math.isinf(self.horizon):
            if path.engine.firings == 0:
                self._advance(path, -math.inf, math.inf, WARM)
            return path, WINDOW
        path = self._path()
        path.advance(-math.inf, math.inf, 0, self.horizon)
        return path, LONG

    def _excursion(self, path: Path, entrances: list[SavedState], low: float) -> Excursion:
        """Follow one path until its importance falls below ``low``."""
        path, firings = self._start_excursion(path, entrances)
        highest = path.value
        before = path.engine.totals()[: self.simulator.width]
        until = path.engine.firings + firings
        while (left := until - path.engine.firings) > 0:
            stop = self._advance(path, low, float(np.nextafter(highest, math.inf)), left)
            if stop is not StopReason.CROSSED or path.value < low:
                break
            highest = path.value
        return Excursion(highest, self._hit_event(path, before))

    def _hit_event(self, path: Path, before: Floats) -> bool:
        return bool((path.engine.totals()[: self.simulator.width] != before).all())

    def _advance(self, path: Path, low: float, high: float, firings: int) -> StopReason:
        before = path.engine.firings
        stop = path.advance(low, high, firings, self.horizon)
        self.firings += path.engine.firings - before
        self.simulator.count_firings(path.engine.firings - before)
        return stop

    # --- trials -----------------------------------------------------------------------------------

    def correct_factors(self, levels: Levels) -> Levels:
        """Adjust the factors after a trial run so that all thresholds are crossed equally often."""
        if len(levels.thresholds) < 2:
            return levels
        hits = self._trial(levels)
        shares = []
        for k, r in enumerate(levels.factors[:-1]):
            seen = hits[k] >= 20 and hits[k + 1] >= 10
            shares.append(hits[k + 1] / hits[k] / r if seen else 1.0 / r)
        return Levels(
            thresholds=levels.thresholds, factors=_factors([*shares, 1.0 / levels.factors[-1]])
        )

    def _trial(self, levels: Levels) -> list[int]:
        """Count the upward crossings of each threshold in a limited trial run."""
        previous = self.simulator.levels
        self.simulator.set_levels(levels)
        tally = self.simulator.tally

        def count_firings(firings: int) -> None:
            self.simulator.count_firings(firings)
            self.firings += firings
            if tally.firings > TRIAL_FIRINGS or tally.roots[0] >= TRIAL:
                raise _TrialFinishedError

        try:
            while True:
                self._streams += 1
                engine = self.simulator.restart(self._streams, count_firings)
                if math.isinf(self.horizon):
                    engine.run(2**62, math.inf)
                else:
                    engine.run(2**62, self.horizon)
                    tally.root(np.zeros(self.simulator.width), engine.reached)
                    if tally.count >= 20 * TRIAL:
                        break
        except _TrialFinishedError:
            pass
        except SimulationStoppedError:
            self.simulator.set_levels(previous)
            raise
        self.simulator.set_levels(previous)
        return tally.hits.tolist()


def _next_threshold(highest: Sequence[float], low: float) -> tuple[float, float] | None:
    """Return the next threshold above ``low`` and the fraction of excursions that reached it."""
    ranked = sorted((h for h in highest if h > low), reverse=True)
    required = math.ceil(SHARE * len(highest))
    lowest = min(highest)
    if low == -math.inf:  # a value that every path reaches is useless as the first threshold
        ranked = [h for h in ranked if h > lowest]
    if len(ranked) >= required:
        value = ranked[required - 1]
    elif len(ranked) >= FEWEST:
        value = ranked[-1]
    else:
        return None
    return value, sum(h >= value for h in highest) / len(highest)


def _factors(shares: Sequence[float]) -> tuple[int, ...]:
    """Round the factors 1 / share to integers without accumulating error in their products."""
    factors: list[int] = []
    target = 1.0
    product = 1.0
    for share in shares:
        target /= share
        factor = min(MAX_PATHS, max(1, round(target / product)))
        factors.append(factor)
        product *= factor
    return tuple(factors)
