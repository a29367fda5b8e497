"""Samples of long runs or replications, and the intervals that they give."""

import math
from collections.abc import Iterator, Sequence
from dataclasses import field, replace
from typing import Protocol

import numpy as np

from spn.core.arrays import Floats
from spn.core.grouping import group_pairs
from spn.core.immutable import immutable
from spn.core.net.model import Marking
from spn.simulation.engines.protocol import Counter
from spn.simulation.estimators.activity import Activity
from spn.simulation.estimators.convergence.facts import MIN_RARE_EVENTS, RULE_OF_THREE
from spn.simulation.estimators.intervals import Function, Interval, averages, interval
from spn.simulation.record import FinalState

# These values are judgements.
# After a warm-up of a quarter, a transient that decays as slowly as 1 / sqrt(t) leaves a bias of
# about this many times the difference between the two halves of the rest.
BIAS_PER_DRIFT = 3.0
CONSTANT_TOLERANCE = 1e-12  # relative difference attributed to rounding
SHARE_TOLERANCE = 1e-6  # by which a share may exceed 1, as the difference of two long integrals
# Control variates are used if they reduce a half-width at least to this share. A smaller gain may
# be chance, and always taking the narrower of two intervals would lower the coverage.
MAX_CONTROLLED_SHARE = 0.85


@immutable(kw_only=True)
class ClassEstimate:
    """A recurrent class with its probability, one of its markings and its averages.

    ``size`` is its number of markings, or 0 if that is unknown.
    """

    probability: float
    marking: Marking
    absorbed: bool
    size: int
    averages: Floats


@immutable(kw_only=True)
class Sample:
    """Observations for :mod:`spn.simulation.estimators.intervals`.

    Attributes
    ----------
    rows : ndarray, shape (n, 1 + rewards)
        Weight and reward totals, with the rows of the ``streams`` runs one after another.
    batches : int
        The batches of each run after its warm-up; 0 for replications.
    warm_up : float
        The mean seconds that were discarded from each run.
    halves : float
        The largest difference between the two halves of the rest, in standard errors.
    warmed : bool
        Whether the warm-up was a minor part and the two ``halves`` of the rest agree.
    forgets_slowly : bool
        Whether the warm-up was longer than a group of batches, which may then be dependent and
        biased too weakly for a test to show it.
    later : ndarray or None
        For long runs, the totals for slightly later starting points, which reveal periodic events.
    first : ndarray or None
        For long runs, the totals of their first batches.
    ends, each
        For replications, the final state and the row of each one.
    exposure : float
        Total observed seconds, or 0 if unknown.
    random : bool
        Whether any random number was drawn. If not, all runs are identical.
    noise : ndarray or None
        The totals of the control variates in each row of ``each``, or else of ``rows``.
    controlled : Sample or None
        The same sample without the noise that control variates explain.
    used_controls : sequence of int
        The control variates that were subtracted there. A small sample cannot support all.
    is_complete : bool
        Whether every transition and every marking of the net has provably occurred often.
    min_episodes : int
        The events that an estimate needs for control variates. A quantile requires none here, since
        it meets its target only with many.
    """

    rows: Floats
    streams: int
    replications: int
    batches: int = 0
    warm_up: float = 0.0
    warmed: bool = True
    forgets_slowly: bool = False
    halves: float = 0.0
    ends: tuple[FinalState, ...] = ()
    each: Floats = field(default_factory=lambda: np.zeros((0, 1)))
    later: Floats | None = None
    first: Floats | None = None
    exposure: float = 0.0
    random: bool = True
    activity: tuple[tuple[Activity, ...], ...] = ()  # of each long run, by recurrent class
    # of the first replications: final time and flattened counters
    mean_activity: Floats | None = None
    disagree: bool = False  # the long runs persistently have different means
    noise: Floats | None = None
    controlled: Sample | None = None
    used_controls: Sequence[int] = ()
    is_complete: bool = False
    min_episodes: int = MIN_RARE_EVENTS

    def averages(self) -> Floats:
        """Return the averages of the rewards."""
        return averages(self.rows)

    def interval(
        self, function: Function, confidence: float, magnitude: Function | None = None
    ) -> Interval:
        """Estimate a function of the averages. ``magnitude`` gives the size of its terms."""
        plain = self._compute_interval(function, confidence, magnitude)
        if self.controlled is None or not 0 < plain.half_width < math.inf:
            return plain
        # A regression on a few episodes fits them, and would hide that the long ones are missing.
        size = self._find_size(function, plain)
        if self.batches and 0 < size**2 < self.min_episodes * plain.parts[0].variance:
            return plain
        narrow = self.controlled.interval(function, confidence, magnitude)
        least = self._bound_missed(function, plain)
        half_width = math.hypot(narrow.half_width, least)
        if not (
            half_width < MAX_CONTROLLED_SHARE * plain.half_width
            and self._is_possible(function, narrow.value)
        ):
            return plain
        # Controls can hide that the batches are too short, so the plain correlation still counts.
        (part,) = narrow.parts
        part = replace(
            part,
            variance=part.variance + plain.parts[0].variance * (least / plain.half_width) ** 2,
            correlation=max(part.correlation, plain.correlation),
        )
        gain = (plain.half_width / half_width) ** 2
        return replace(narrow, half_width=half_width, parts=(part,), gain=gain)

    def _bound_missed(self, function: Function, plain: Interval) -> float:
        """Return the error from what a sample has missed, which no control variate can explain.

        Each missed observation counts as one standard deviation or, if that is more, as one of the
        events that the measure consists of. After 20 losses of data, a second cause that has not
        occurred may still add 15 %. A count of n events has the relative variance 1 / n.

        A complete sample has missed nothing. But the controls are linear and an average is a ratio,
        so an error of the order of the squared relative error remains.
        """
        variance = plain.parts[0].variance
        size = max(abs(plain.value), plain.magnitude)
        if self.is_complete and size:
            return RULE_OF_THREE * variance / size
        observations = self.streams * self.batches or self.replications
        size = self._find_size(function, plain)
        return RULE_OF_THREE * max(
            math.sqrt(variance / observations), variance / size if size else 0.0
        )

    def _find_size(self, function: Function, plain: Interval) -> float:
        """Return the part of an estimate that its events make up. Near 1, these are the exceptions."""
        size = max(abs(plain.value), plain.magnitude)
        is_complement = 0.5 < size < 1 and all(
            function(x) <= 1 + SHARE_TOLERANCE for x in self._list_rates()
        )
        return 1 - size if is_complement else size

    def _list_rates(self) -> Iterator[Floats]:
        return (row[1:] / row[0] for row in self.rows if row[0] > 0)

    def _is_possible(self, function: Function, value: float) -> bool:
        """Return whether a value lies between those of two rows, as a probability below 0 does not."""
        is_above = any(function(x) <= value for x in self._list_rates())
        return is_above and any(function(x) >= value for x in self._list_rates())

    def _compute_interval(
        self, function: Function, confidence: float, magnitude: Function | None
    ) -> Interval:
        size = magnitude(self.averages()) if magnitude is not None else 0.0
        result = interval(
            self.rows, function, confidence, streams=self.streams, magnitude=size, later=self.later
        )
        if not (self.forgets_slowly and result.half_width > 0):
            return result
        # After a long warm-up, estimate the remaining bias from the two halves of the runs.
        totals = self.rows.reshape(self.streams, 2, -1, self.rows.shape[1]).sum(axis=(0, 2))
        early, late = (function(row[1:] / row[0]) for row in totals)
        # MSER favours truncations after which the halves happen to agree, hence the lower limit.
        bias = max(BIAS_PER_DRIFT * abs(late - early), result.half_width)
        return replace(
            result, half_width=result.half_width + (math.inf if math.isnan(bias) else bias)
        )

    def estimate_initial_bias(self, function: Function) -> float:
        """Return the bias of an estimate if the excess of the first batches decays as 1 / sqrt(t).

        The bias of a mean up to time t is then c / sqrt(t). In a run that is 64 times as long as
        its first batch, that batch has 8 times the bias, and differs from the whole by 7 times.
        """
        if self.first is None or not 0 < self.first[0] < self.exposure:
            return 0.0
        excess = abs(function(self.first[1:] / self.first[0]) - function(self.averages()))
        return float(np.nan_to_num(excess / (math.sqrt(self.exposure / self.first[0]) - 1)))

    def constant(self, column: int) -> float | None:
        """Return the value of a reward if it is the same in all rows, else None."""
        rows = self.rows[self.rows[:, 0] > 0]  # A replication may end before any job has finished.
        if not len(rows):
            return None
        values = rows[:, 1 + column] / rows[:, 0]
        return float(values[0]) if np.ptp(values) <= CONSTANT_TOLERANCE * abs(values[0]) else None

    def groups(self) -> list[ClassEstimate]:
        """Return the classes in which the replications ended, most frequent first."""
        members = group_pairs((end.key, k) for k, end in enumerate(self.ends))
        return [
            self._group(numbers)
            for numbers in sorted(members.values(), key=lambda numbers: -len(numbers))
        ]

    def _group(self, numbers: Sequence[int]) -> ClassEstimate:
        end = self.ends[numbers[0]]
        return ClassEstimate(
            probability=len(numbers) / len(self.ends),
            marking=end.marking,
            absorbed=end.absorbed,
            size=end.size,
            averages=averages(self.each[np.array(numbers)]),
        )


class Outcome(Protocol):
    """What the estimators use of a :class:`Sample` or of a mixture of recurrent classes."""

    @property
    def replications(self) -> int: ...
    @property
    def batches(self) -> int: ...
    @property
    def warm_up(self) -> float: ...
    @property
    def warmed(self) -> bool: ...
    @property
    def forgets_slowly(self) -> bool: ...
    @property
    def halves(self) -> float: ...
    def averages(self) -> Floats: ...
    def interval(
        self, function: Function, confidence: float, magnitude: Function | None = None
    ) -> Interval: ...
    @property
    def exposure(self) -> float: ...
    @property
    def streams(self) -> int: ...
    @property
    def random(self) -> bool: ...
    @property
    def activity(self) -> tuple[tuple[Activity, ...], ...]: ...
    @property
    def disagree(self) -> bool: ...
    def constant(self, column: int) -> float | None: ...
    def groups(self) -> list[ClassEstimate]: ...


def get_mean_activity(sample: Outcome) -> tuple[Floats, float] | None:
    """Return the mean counters and seconds of the first replications, or None for long runs."""
    if not isinstance(sample, Sample) or sample.mean_activity is None:
        return None
    counters = np.array(np.split(sample.mean_activity[1:], len(Counter)))
    return counters, float(sample.mean_activity[0])


def sum_activity(sample: Outcome) -> tuple[Floats, float]:
    """Return the total counters and seconds of all long runs or replications."""
    if activity := get_mean_activity(sample):
        return sample.replications * activity[0], sample.replications * activity[1]
    runs = [run for runs in sample.activity for run in runs]
    return np.sum([run.counters for run in runs], axis=0), sum(run.duration for run in runs)


def list_frequent(sample: Outcome) -> set[int]:
    """Return the transitions that have fired so often that the variance reflects them."""
    firings = sum_activity(sample)[0][Counter.FIRINGS]
    return set(np.flatnonzero(firings >= MIN_RARE_EVENTS).tolist())
