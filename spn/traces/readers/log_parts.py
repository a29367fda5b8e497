"""The timers of parts of a step on the lines of a log, and in the breakdowns between them."""

import math
import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import numpy as np

from spn.core.arrays import Floats, Ints
from spn.traces.labels import UNIT, UNITS
from spn.traces.parts import PART_NAME, Parts, combine_parts, get_part
from spn.traces.readers.log_formats import DURATIONS, NUMBER, parse_number
from spn.traces.readers.log_series import Series
from spn.traces.statistics import TIMER_TOLERANCE, differentiate_total, is_running_total

_EXCHANGES: Final = ("communication", "gather")
# Megatron gives the minimum and maximum of its ranks, and timm adds a running mean.
_TIMER: Final = re.compile(
    rf"{PART_NAME}[\"' .:=]+(?:\((?P<least>{NUMBER}), )?(?P<value>{NUMBER}) ?(?P<suffix>{UNIT})?"
    rf"(?:/(?:it|iter|step|batch)\b)?(?![%/]|(?<! )\w)(?: *\( *(?P<mean>{NUMBER})s?\))?"
)
_KEYWORD: Final = re.compile(
    r"data|load|batch.gen|(?:fetch|get|next).batch|reader|opt|comm|reduce|sync"
)
_BREAKDOWN: Final = re.compile(r"time \(ms\) \||\.{3}: [(\d]")
_DEEPSPEED: Final = re.compile(r"\| (?:fwd|forward|optimizer_\w+): ")
_DEEPSPEED_UPDATE: Final = re.compile(rf"\| step: ({NUMBER})")


class PartLine(NamedTuple):
    """A timer in the wall-clock breakdown of Megatron or DeepSpeed, which has lines of its own."""

    position: int
    kind: str
    seconds: float
    follows: bool  # whether it is printed after the line of its step
    is_least: bool = False  # whether it is the minimum over the ranks


def find_breakdown(position: int, lower: str) -> Iterator[PartLine]:
    """Yield the timers on a line of a breakdown, which is in lower case."""
    if not (("(ms) |" in lower or "...: " in lower) and _BREAKDOWN.search(lower)):
        return
    follows = not _DEEPSPEED.search(lower)
    for match in _TIMER.finditer(lower):
        kind = get_part(match)
        if follows or kind != "update":  # DeepSpeed's optimizer_step is only a part of its step.
            # The rank that communicates for the shortest time has not waited for others.
            least = match["least"] if kind in _EXCHANGES else None
            seconds = parse_number(least or match["value"]) / 1e3
            yield PartLine(position, kind, seconds, follows, is_least=bool(least))
    if not follows and (update := _DEEPSPEED_UPDATE.search(lower)):
        yield PartLine(position, "update", parse_number(update[1]) / 1e3, follows)


def excludes_waiting(breakdowns: Sequence[PartLine]) -> bool:
    """Return whether communication is timed as the minimum over the ranks."""
    return {timer.is_least for timer in breakdowns if timer.kind in _EXCHANGES} == {True}


def read_parts(series: Series, breakdowns: Sequence[PartLine]) -> Parts:
    """Return the timers on the lines of a series, and those of the breakdowns between them."""
    parts = _read_own_lines(series) | _assign_breakdowns(series.positions, breakdowns)
    return combine_parts(parts, series.positions)


def _read_own_lines(series: Series) -> dict[str, Floats]:
    fields = series.first.fields
    # A number without a unit is in seconds, unless the step is timed in another unit.
    default_unit = "s" if UNITS.get(fields["unit"].lower() or "s") == UNITS["s"] else ""
    has_bare_names = series.timer.is_known_format and "length" not in fields  # as in "data: 0.01"
    values: dict[str, Floats] = defaultdict(lambda: np.full((2, len(series.lines)), math.nan))
    for i, line in enumerate(series.lines):
        lower = line.text.lower()
        for match in _TIMER.finditer(lower) if _KEYWORD.search(lower) else ():
            unit = match["unit"] or match["suffix"]
            if not unit and (match["timer"] or match["prefix"] or has_bare_names):
                unit = default_unit
            if unit:
                column = values[get_part(match)]
                column[0, i] = parse_number(match["value"]) * UNITS[unit] / 1e9
                column[1, i] = parse_number(match["mean"] or "") * UNITS[unit] / 1e9
    return {kind: _convert_to_steps(series, kind, *rows) for kind, rows in values.items()}


def _convert_to_steps(series: Series, kind: str, values: Floats, means: Floats) -> Floats:
    """Convert the numbers of a timer to seconds per step, as those of the series were."""
    clock = series.clock
    is_replaced = clock.seconds is not None and series.seconds is clock.seconds
    if is_replaced and np.isfinite(means).all():
        # The printed steps are not typical, so the running mean is used, as the clock is.
        totals = np.diff(means * (series.steps + 1), prepend=math.nan)[series.valid]
        return np.full(len(values), max(0.0, totals.sum() / series.gaps[series.valid].sum()))
    if series.is_total and is_running_total(values[np.isfinite(values)].tolist()):
        return differentiate_total(values, series.steps)
    if "interval" in series.first.fields:
        return values / np.where(series.gaps > 0, series.gaps, math.nan)
    is_time = bool(series.first.fields.keys() & DURATIONS)
    ratio = clock.stated / clock.elapsed
    factors = [series.gap, 1e3] if series.gap > 1 else [1e3]
    if is_replaced and is_time and np.isclose(ratio, factors, rtol=TIMER_TOLERANCE).any():
        return values / ratio  # The line has sums of several steps, or milliseconds.
    return values * (series.passes if kind == "loading" else 1)


def _assign_breakdowns(positions: Ints, breakdowns: Sequence[PartLine]) -> dict[str, Floats]:
    """Return for each step line the mean of the timers that belong to it."""
    parts = {}
    for kind in {timer.kind for timer in breakdowns}:
        own, _, seconds, follows, _ = map(
            np.array, zip(*(t for t in breakdowns if t.kind == kind), strict=True)
        )
        rows = np.searchsorted(positions, own) - follows
        is_inside = (rows >= 0) & (rows < len(positions))
        counts = np.bincount(rows[is_inside], minlength=len(positions))
        totals = np.bincount(rows[is_inside], seconds[is_inside], len(positions))
        parts[kind] = totals / np.where(counts, counts, math.nan)
    return parts
