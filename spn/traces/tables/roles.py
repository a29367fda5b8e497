"""What the columns of a table of durations hold: times, operations, ranks and step numbers.

The roles follow from the headings and the first rows.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import field, replace
from functools import cached_property

import numpy as np

from spn.core.arrays import Flags, Floats
from spn.core.immutable import immutable
from spn.traces.classify import by_name
from spn.traces.labels import (
    CELL_UNITS,
    WORK_RATE,
    find_worker_counts,
    is_step_time,
    parse_label,
    rank_counter,
    split_words,
)
from spn.traces.ranks import AXES
from spn.traces.records import MIXED_SIZES, Kind
from spn.traces.statistics import is_running_total, may_be_either
from spn.traces.tables.cells import parse_floats, parse_integers, read_clock
from spn.traces.tables.columns import (
    GROUP_COLUMNS,
    OPERATION_COLUMNS,
    RANK_COLUMNS,
    START,
    Column,
    parse_header,
)
from spn.traces.tables.notation import CLOCK, MISSING, Content, classify_column
from spn.traces.tables.selection import list_conditions
from spn.traces.tables.sheet import Sheet

_CLOCK_NAME = re.compile(
    r"(?i)elapsed|cum|since|stamp|wall|clock|total|relative|(run|up)_?time|start|\bend|_end|"
    r"^(t|ts|(train(ing)?[ _])?time|s|seconds)$"
)
_DURATION_NAME = re.compile(
    r"(?i)dur|dauer|latenc|servic|wait|talk|handl|repair|life|delay|respon|length|between|gap|rtt|"
    r"inter|ttf|ttr|time.to"
)
_INSTANT_WORD = re.compile(
    r"arriv\w*|(start|open|receiv|submit|creat|clos|end|resolv|depart)(e|ed|ted|ure)?|begin|"
    r"timestamp|datetime|ts|when|at|of"
)
_FILLER = re.compile(r"time|date|on|call|job|ticket|request|order|customer|event|local|utc")
_FIRST_DEVICE = re.compile(r"(cuda:|gpu)?0")
_BYTES = re.compile(r"(?i)(?<![kmg])(?<![kmg]i)(?<![kmg]_)bytes|(?<=[a-z]{2}_)bytes")
_MEMORY = re.compile(r"(?i)mem|alloc|peak|rss|reserved|free|used|disk|cache")
_UNIX_TIME = re.compile(r"(1\d{9}(?:\d{3}){0,3})(?:[.,]\d*)?")
_MIN_SORTED = 8  # Fewer rows can be nearly in order by chance.
_MIN_CORRELATION = 0.95  # of ranks; eight rows reach it by chance once in 1,000 times


class Sample:
    """The first rows of a table, by column."""

    def __init__(self, sheet: Sheet) -> None:
        self.sheet = sheet
        self.header = parse_header(sheet.titles)
        self.texts = dict(zip(self.header, sheet.sample, strict=True))
        self.contents = {column: classify_column(texts) for column, texts in self.texts.items()}
        self.conditioned = {column for _, column, *_ in list_conditions(sheet)}  # by ``where``
        self._numbers: dict[Column, Floats] = {}

    def read_numbers(self, column: Column) -> Floats:
        """Return the numbers of a column, or the seconds of its clock, with NaN for other cells."""
        if column not in self._numbers:
            texts = self.texts[column]
            if self.contents[column] is Content.CLOCK:
                clocks = map(CLOCK.fullmatch, texts)
                numbers = np.array([float(read_clock(c)) / 1e9 if c else np.nan for c in clocks])
            elif self.contents[column] is Content.DATE:
                numbers = np.full(len(texts), np.nan)
            else:
                numbers = parse_floats(texts)
            self._numbers[column] = numbers
        return self._numbers[column]

    def find_named(self, *names: str) -> Column | None:
        """Return the column with the first of some names, in any case and spacing."""
        columns = {c.text.lower().replace(" ", "_"): c for c in reversed(self.header)}
        return next((columns[name] for name in names if name in columns), None)

    @cached_property
    def rank(self) -> Column | None:
        """The column that names the worker of each row."""
        # A column such as gpu may also hold a model name or a utilisation.
        devices = filter(None, map(self.find_named, ("gpu", "device")))
        return self.find_named(*RANK_COLUMNS) or next(
            (c for c in devices if _FIRST_DEVICE.fullmatch(min(self.texts[c], default=""))), None
        )

    @cached_property
    def first_rank(self) -> Flags:
        """A mask of the rows of the first rank."""
        ranks = self.texts[self.rank] if self.rank else [""] * self.sheet.sample_size
        return np.array([rank == ranks[0] for rank in ranks], dtype=bool)

    @cached_property
    def counters(self) -> list[Column]:
        """The columns of step numbers. A batch size or a number of steps does not keep rising."""

        def keeps_rising(column: Column) -> bool:
            changes = np.diff(self.read_numbers(column))
            return bool((changes > 0).sum() > 3 * (changes < 0).sum())

        return [
            c
            for c in self.header
            if c.text.lower() == "step" or (rank_counter(c.text) > 0 and keeps_rising(c))
        ]

    def is_rising(self, column: Column) -> bool:
        """Return whether a column rises like a running total, on the first rank."""
        values = self.read_numbers(column)
        return is_running_total(values[np.isfinite(values) & self.first_rank].tolist())

    def is_clock(self, column: Column) -> bool:
        """Return whether a column has a name such as elapsed, and keeps rising."""
        return names_clock(column) and self.is_rising(column)

    def may_be_either(self, column: Column) -> bool:
        """Return whether a column beside step numbers may be a clock, or steps that get slower."""
        # The finest counter, since an epoch spans several rows.
        steps = max(map(self.read_numbers, self.counters), key=lambda s: len(np.unique(s)))
        return may_be_either(self.read_numbers(column)[self.first_rank], steps[self.first_rank])

    def times_steps(self, column: Column) -> bool:
        """Return whether a column is the clock of numbered steps, by its name and by its values."""
        # Batches may also be those of a factory.
        has_steps = any("batch" not in c.text.lower() for c in self.counters)
        is_stated = column.text == "_runtime"  # by Weights & Biases
        return has_steps and self.is_clock(column) and (is_stated or not self.may_be_either(column))

    def follows_rows(self, column: Column) -> bool:
        """Return whether a column is in the order of a clock."""
        values = self.read_numbers(column)[self.first_rank]
        may_be_clock = names_clock(column) and self.counters and self.may_be_either(column)
        # Beside step numbers, times that are only roughly in order are steps that drift.
        is_ordered = is_in_order(values) and (self.is_rising(column) or not self.counters)
        return bool(may_be_clock or is_ordered or self.is_clock(column))

    def find_unix_scale(self, column: Column) -> int | None:
        """Return the nanoseconds per unit, if a column holds recent Unix times in s to ns."""
        if not (names_instant(column) or names_clock(column)):
            return None
        matches = [_UNIX_TIME.fullmatch(t) for t in self.texts[column][:100] if t not in MISSING]
        scales = {10 ** (19 - len(match[1])) if match else None for match in matches}
        scale = scales.pop() if len(scales) == 1 else None
        # A duration of 1.5 s has as many nanoseconds as a recent Unix time has seconds.
        stated = column.scale or CELL_UNITS.get(self.sheet.options.get("unit", "").lower())
        return (
            scale
            if stated in (None, scale) or (names_instant(column) and not column.scale)
            else None
        )

    def has_timestamps(self, column: Column) -> bool:
        """Return whether a column holds dates, times of day or Unix times."""
        content = self.contents[column]
        if content is Content.CLOCK:
            has_halves = any(text[-1:] in ("m", "M") for text in self.texts[column])
            return has_halves or names_instant(column)
        return content is Content.DATE or self.find_unix_scale(column) is not None

    def find_days(self) -> Column | None:
        """Return the only column of dates without a time of day."""
        days = [
            c
            for c in self.header
            if self.contents[c] is Content.DATE and ":" not in "".join(self.texts[c][:100])
        ]
        return days[0] if len(days) == 1 else None

    def count_workers(self) -> int | None:
        """Return the number in a column such as world_size, or None without one."""
        for name in find_worker_counts(self.sheet.titles, has_loader=True):
            texts = set(self.texts[self.header[self.sheet.titles.index(name)]]) - MISSING
            counts = parse_integers([*texts])
            # A column such as ranks or devices may also list them.
            if len(counts) and counts.min() > 0 and (parse_floats([*texts]) == counts).all():
                if len(np.unique(counts)) > 1:
                    example = f"{name} is {counts.min()} to {counts.max()}; give one run per file"
                    self.sheet.report(MIXED_SIZES, example)
                return int(counts.max())
        return None


def is_in_order(values: Floats) -> bool:
    """Return whether numbers rise, or do so roughly or in reverse, as arrivals in a log may."""
    values = values[np.isfinite(values)]
    changes = np.diff(values)
    # Rows that go through a few operations in turn also rise again and again.
    if (changes > 0).sum() >= 5 * (changes < 0).sum() and is_running_total(values.tolist()):
        return True
    if len(np.unique(values)) < _MIN_SORTED:
        return False
    correlation = np.corrcoef(np.argsort(values, kind="stable"), np.arange(len(values)))[0, 1]
    return bool(abs(correlation) > _MIN_CORRELATION)


def names_clock(column: Column) -> bool:
    """Return whether a heading such as elapsed or total_s may be that of a running clock."""
    return _CLOCK_NAME.search(column.base) is not None


def names_instant(column: Column) -> bool:
    """Return whether a heading such as "Arrival time" or created_at names a point in time."""
    words = [w for w in split_words(column.base) if not (_FILLER.fullmatch(w) or w in CELL_UNITS)]
    return bool(words) and all(map(_INSTANT_WORD.fullmatch, words))


def names_duration(column: Column) -> bool:
    """Return whether a heading such as latency or forward_ms rules out a running total."""
    return bool(
        (_DURATION_NAME.search(column.text) and not re.search("(?i)cum", column.text))
        or parse_label(column.text).is_per_step
        or by_name(column.base) is not Kind.OTHER
    )


@immutable(kw_only=True)
class Roles:
    """The columns that describe a duration."""

    start: Column | None
    group: Column | None
    operation: Column | None
    rank: Column | None
    step: Column | None
    bytes: Column | None
    device: Column | None
    unit: Column | None
    position: dict[str, Column] = field(default_factory=dict)  # of a rank, by axis

    def list_columns(self) -> list[Column]:
        """Return all columns that have a role."""
        single = self.start, self.group, self.operation, self.rank, self.step, self.bytes
        return [*filter(None, (*single, self.device, self.unit)), *self.position.values()]


def find_roles(sample: Sample, times: Sequence[Column]) -> Roles:
    """Identify the columns beside those that give the durations."""
    others = [c for c in sample.header if c not in times]

    def find_named(*names: str) -> Column | None:
        return next((c for c in map(sample.find_named, names) if c in others), None)

    sizes = (
        c
        for c in others
        if (_BYTES.search(c.text) and not _MEMORY.search(c.text))
        or c.text.lower() in ("size", "msg_size", "message_size")
    )
    starts = (
        replace(c, scale=c.scale or sample.find_unix_scale(c))
        for c in others
        if START.match(c.base) and sample.contents[c] is Content.NUMBER
    )
    position = {
        axis: c
        for axis, words in AXES.items()
        for c in others
        if re.fullmatch(words, c.text.lower()) and all(map(str.isdecimal, sample.texts[c]))
    }
    # A column of any name may hold phases, such as train or forward.
    phases = (
        c
        for c in (others if is_step_time(times[0].text) else ())
        if {*sample.texts[c]} & {"train", "forward", "fwd"}
    )
    counters = [c for c in sample.counters if c in others]
    return Roles(
        start=next(starts, None),
        group=find_named(*GROUP_COLUMNS),
        operation=find_named(*OPERATION_COLUMNS) or next(phases, None),
        rank=sample.rank,
        step=max(counters, key=lambda c: rank_counter(c.text), default=None),
        bytes=next(sizes, None),
        device=find_named("device"),
        unit=find_named("unit", "units"),
        position=position,
    )


def find_work_rates(cells: Mapping[str, list[str]]) -> dict[str, list[float]]:
    """Return the median of each column of tokens or samples per second, by that unit."""
    rates: dict[str, list[float]] = {}
    for name, texts in cells.items():
        if match := re.search(WORK_RATE, name, re.IGNORECASE):
            values = parse_floats(texts)
            if (values > 0).any():
                unit = "samples" if match["samples"] else "tokens"
                rates.setdefault(unit, []).append(float(np.median(values[values > 0])))
    return rates
