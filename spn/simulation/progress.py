"""Progress reports of a simulation, with an estimate of the remaining time."""

import math
import time
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace

from spn.core.formatting import count, number
from spn.core.immutable import immutable
from spn.core.result import Estimate

TICK = 0.25  # seconds between reports
WINDOW = 5.0  # seconds over which the rate of firing is measured


@immutable(kw_only=True)
class Progress:
    """The state of a running simulation.

    Attributes
    ----------
    firings : int
        Firings so far.
    seconds : float
        Elapsed wall-clock time.
    measures : mapping of str to Estimate
        The current estimates.
    growing : tuple of str
        The places that have been found to grow without bound.
    worst, precision : float
        The largest relative half-width and its target. If ``relative`` is False, the largest ratio
        of a half-width to its absolute target, and 1.
    measure : str
        The measure that ``worst`` refers to.
    rate : float
        Recent firings per second, or 0 if not yet known.
    share, left : float
        Estimated fraction of the work done and seconds remaining, or nan.
    allowed : float
        Seconds until the time limit.
    """

    firings: int
    seconds: float
    measures: Mapping[str, Estimate]
    growing: tuple[str, ...] = ()
    worst: float
    precision: float
    relative: bool = True
    measure: str = ""
    rate: float = 0.0
    share: float = math.nan
    left: float = math.nan
    allowed: float = math.inf

    def __str__(self) -> str:
        """Format one line, most important part first because terminals truncate it."""
        speed = (
            f"{number(self.rate / 1e6, 2)} M/s"
            if self.rate >= 1e4
            else f"{self.firings:.3g} firings"
        )
        return ", ".join(part for part in (self._estimate(), self._wait(), speed) if part)

    def _wait(self) -> str:
        if not 0 < self.left < math.inf:
            return ""
        return f"{format_wait(self.left)} to go" + (
            f" but stops in {format_wait(self.allowed)}" if self.allowed < self.left else ""
        )

    def _estimate(self) -> str:
        """Format the least precise measure with its target."""
        if not math.isfinite(self.worst) or self.measure not in self.measures:
            return ""
        v = self.measures[self.measure]
        value = f"{self.measure} {number(v.value / v.unit_factor, 4)} {v.unit}".rstrip()
        if self.relative:
            return f"{value} ±{number(100 * self.worst, 2)} % (target {100 * self.precision:.2g} %)"
        width = (v.half_width or 0.0) / v.unit_factor
        return (
            f"{value} ±{number(width, 2)} (target "
            f"{number(width / self.worst, 2) if self.worst else 'any'})"
        )


def format_wait(seconds: float) -> str:
    """Format a waiting time, such as "8 s", "2 h 10 min" or "4 days"."""
    if seconds < 99.5:
        return f"{max(1, round(seconds))} s"
    minutes = round(seconds / 60)
    if minutes < 100:
        return f"{minutes} min"
    hours, rest = divmod(minutes, 60)
    return f"{hours} h {rest:02d} min" if hours < 48 else count(round(hours / 24), "day")


@dataclass(slots=True)
class Reporter:
    """Passes progress reports to ``show``.

    If the number of replications is fixed, ``goal`` returns the completed and the total number.
    """

    show: Callable[[Progress], None] | None
    limit: float  # seconds after which the run ends anyway
    goal: Callable[[], tuple[int, int]] | None = None
    _latest: Progress | None = None
    _reported_at: float = 0.0
    _history: deque[tuple[float, int]] = field(default_factory=deque)

    def update(self, progress: Progress) -> None:
        """Report new estimates."""
        self._latest = progress
        self._report(progress, progress.firings, progress.seconds)

    def tick(self, firings: int, seconds: float) -> None:
        """Repeat the last estimates with current counts, if a report is due."""
        if self.show is not None and time.monotonic() - self._reported_at >= TICK:
            empty = Progress(firings=0, seconds=0.0, measures={}, worst=math.inf, precision=1.0)
            self._report(self._latest or empty, firings, seconds)

    def _report(self, latest: Progress, firings: int, seconds: float) -> None:
        self._reported_at = time.monotonic()
        rate = self._rate(firings)
        share, left = (
            self._fixed(seconds) if self.goal is not None else _extrapolate(latest, firings, rate)
        )
        allowed = max(0.0, self.limit - seconds)
        if self.show is not None:
            self.show(
                replace(
                    latest,
                    firings=firings,
                    seconds=seconds,
                    rate=rate,
                    share=share,
                    left=left,
                    allowed=allowed,
                )
            )

    def _fixed(self, seconds: float) -> tuple[float, float]:
        assert self.goal is not None
        done, total = self.goal()
        return done / total, seconds * (total / done - 1) if done else math.nan

    def _rate(self, firings: int) -> float:
        """Return the recent number of firings per second."""
        self._history.append((self._reported_at, firings))
        while len(self._history) > 2 and self._reported_at - self._history[0][0] > WINDOW:
            self._history.popleft()
        passed = self._reported_at - self._history[0][0]
        return (firings - self._history[0][1]) / passed if passed >= TICK else 0.0


def _extrapolate(latest: Progress, firings: int, rate: float) -> tuple[float, float]:
    """Estimate the fraction done and the seconds left, as half-widths shrink like 1 / sqrt(n)."""
    if not math.isfinite(latest.worst) or not latest.firings:
        return math.nan, math.nan
    needed = latest.firings * max(1.0, latest.worst / latest.precision) ** 2
    return min(1.0, firings / needed), max(0.0, needed - firings) / rate if rate > 0 else math.nan
