"""The choice of the columns that give a table's durations, and of the way in which they do.

The option ``column`` makes that choice: it names a column, a difference such as
``Closed - Opened``, or the differences between rows as ``diff(elapsed_s)``. Without it, a table that
can be read in several ways is asked about.
"""

import re
from collections.abc import Iterator, Sequence
from enum import Enum, auto

import numpy as np

from spn.core.arrays import Floats
from spn.core.errors import SpnError
from spn.core.formatting import shorten
from spn.core.immutable import immutable
from spn.core.shell import quote
from spn.traces.errors import advise_option, make_meaning_error
from spn.traces.files import IN_ORDER
from spn.traces.labels import Role, is_index, is_step_time, parse_label, split_words
from spn.traces.parts import classify_part
from spn.traces.statistics import may_be_either
from spn.traces.tables.aggregates import refuse_statistics
from spn.traces.tables.columns import (
    END,
    RATE,
    START,
    Column,
    find_column,
    has_operation_column,
    match_columns,
)
from spn.traces.tables.notation import Content
from spn.traces.tables.roles import Sample, names_clock, names_duration, names_instant

_PHASE = re.compile(
    r"(t |time )?((?P<forward>forward|fwd)|(?P<backward>backward|bwd)|(?P<compute>compute)|"
    r"data( ?load(er|ing)?| wait)?|load|loss|opt(im(i[sz]er)?)?( step)?|update|zero grad|"
    r"comm(unication)?|all ?reduce|checkpoint|ckpt)( pass)?( time| duration)?"
)
_NOT_A_DURATION = re.compile(r"(?i)(?<![a-z])(eta|remaining|left|timestamp)(?![a-z])|__(min|max)$")
_ARRIVAL = re.compile(r"(?i)arriv|timestamp")
_CUMULATIVE = re.compile(r"(?i)cum|since|stamp|relative|uptime|start|\bend|_end|^_runtime$")
_DIFF = re.compile(r"(?i)\s*diff\s*\((.+)\)\s*")
_MIN_SORTED = 8  # Fewer rows can rise by chance.
_MIN_CORRELATION = 0.95  # of ranks; eight rows reach it by chance once in 1,000 times
# Limits for error messages, since prose may be mistaken for a header.
_MAX_SHOWN_LENGTH = 40
_MAX_SHOWN_CHOICES = 20
_MAX_PAIRED = 3  # columns of timestamps, whose differences are all suggested


class Reading(Enum):
    """How the cells give durations."""

    CELLS = auto()  # Each is one; several columns are the phases of a step.
    DIFFERENCE = auto()  # The first column is the end, and the second the start.
    TOTAL = auto()  # A clock, whose increase is divided among the steps since the previous row.
    ARRIVALS = auto()  # Points in time, in any order. A second column has their dates.


@immutable()
class Meaning:
    """The columns that give the durations."""

    reading: Reading
    columns: tuple[Column, ...]

    def __str__(self) -> str:
        titles = [column.text for column in self.columns]
        if self.reading is Reading.ARRIVALS:
            return f"diff({titles[0]})"
        return (" - " if self.reading is Reading.DIFFERENCE else " + ").join(titles)


def find_meaning(sample: Sample) -> Meaning:
    """Return how a table gives its durations, or raise DataError (E0806) if that is unclear."""
    text = sample.sheet.options.get("column")
    if text is None:
        return _guess(sample)
    header = sample.header
    path = sample.sheet.path
    if not match_columns(header, text):
        if diff := _DIFF.fullmatch(text):
            return _take_differences(sample, find_column(header, diff[1].strip("'\" "), path))
        pairs = [
            [part.strip("'\" ") for part in (text[: minus.start()], text[minus.end() :])]
            for minus in re.finditer("[-−–]", text)
        ]
        found = [sum(bool(match_columns(header, name)) for name in pair) for pair in pairs]
        if any(found):
            columns = [find_column(header, name, path) for name in pairs[np.argmax(found)]]
            return Meaning(Reading.DIFFERENCE, tuple(columns))
    return _interpret(sample, find_column(header, text, path), is_named=True)


def _guess(sample: Sample) -> Meaning:
    header = sample.header
    stamps = [c for c in header if sample.has_timestamps(c)]
    values = [c for c in header if sample.contents[c] is not Content.TEXT]
    times = [c for c in header if _is_time(sample, c)] or [c for c in values if c.likely_scale]
    starts = [c for c in header if c in times + stamps and START.match(c.base)]
    ends = [c for c in header if c in times + stamps and END.match(c.base)]
    spans = [c for c in times if c not in starts + ends + stamps]
    if not spans and len(starts) == len(ends) == 1:
        return Meaning(Reading.DIFFERENCE, (ends[0], starts[0]))
    spans = [c for c in spans if not sample.is_clock(c)] or spans
    if len(spans) > 1 and _are_phases(sample, spans):
        return Meaning(Reading.CELLS, tuple(spans))
    spans = _find_whole_step(sample, spans) or spans
    if not spans:
        spans = [c for c in values if RATE.search(c.text)]
    if not spans:
        # Beside step numbers, any other column may be the loss.
        spans = [c for c in values if c not in stamps and not _is_label(sample, c)]
        is_doubtful = sample.counters or "unit" not in sample.sheet.options
        if len(spans) + len(stamps) != 1 or (spans and is_doubtful):
            if len(header) == 1:
                return Meaning(Reading.CELLS, tuple(header))
            raise _ask_for_column(sample, spans if spans or stamps else header, stamps)
        spans += stamps
    if len(spans) > 1:
        refuse_statistics(sample, spans)
        raise _ask_for_column(sample, spans, stamps)
    return _interpret(sample, spans[0], is_named=False)


def _is_time(sample: Sample, column: Column) -> bool:
    content = sample.contents[column]
    has_name = content is Content.NUMBER and parse_label(column.text).role is Role.TIME
    is_time = column.scale or has_name or content in (Content.DURATION, Content.CLOCK)
    return bool(is_time) and not (_NOT_A_DURATION.search(column.text) or RATE.search(column.text))


def _is_label(sample: Sample, column: Column) -> bool:
    """Return whether a column numbers the rows."""
    numbers = sample.read_numbers(column)
    counts_up = len(numbers) > 2 and bool((np.diff(numbers) == 1).all())
    return len(sample.header) > 1 and (
        counts_up or is_index(column.text) or split_words(column.text)[-1:] == ["id"]
    )


def _are_phases(sample: Sample, columns: Sequence[Column]) -> bool:
    """Return whether columns add up to a step. Any other, such as gpu_ms, may overlap a phase."""
    matches = [_PHASE.fullmatch(" ".join(split_words(c.base))) for c in columns]
    passes = sorted(kind for m in matches if m for kind, text in m.groupdict().items() if text)
    # Otherwise the rows may be layers, epochs or batch sizes.
    has_steps = len(columns) == len(sample.header) or bool(sample.counters)
    return (
        all(matches)
        and passes in (["backward", "forward"], ["compute"])
        and has_steps
        and not has_operation_column(sample.header)
    )


def _find_whole_step(sample: Sample, columns: Sequence[Column]) -> list[Column]:
    """Return the column of numbered steps, if all others time shorter parts of those steps."""
    parts = [
        c
        for c in columns
        if classify_part(c.base) or _PHASE.fullmatch(" ".join(split_words(c.base))) or "%" in c.text
    ]
    whole = [c for c in columns if c not in parts]
    if not (sample.counters and len(whole) == 1 and parse_label(whole[0].text).is_per_step):
        return []

    def add_up(column: Column) -> float:
        return float(np.nansum(sample.read_numbers(column))) * (column.scale or 1e9)

    # Beside a longer forward pass, "step" is that of the optimizer.
    is_longest = all(add_up(c) < add_up(whole[0]) for c in parts if "%" not in c.text)
    return whole if is_longest and is_step_time(whole[0].base) else []


def _interpret(sample: Sample, column: Column, *, is_named: bool) -> Meaning:
    """Decide whether one column holds durations or the readings of a clock."""
    if not is_named:
        refuse_statistics(sample, [column])
    if sample.has_timestamps(column):
        return _take_differences(sample, column)
    is_rising = sample.is_rising(column)
    is_arrival = names_instant(column) and _ARRIVAL.search(column.text)
    if is_arrival and (is_rising or _is_nearly_sorted(sample.read_numbers(column))):
        return _take_differences(sample, column)
    # Sorting the rows by their durations would have shuffled the step numbers.
    # Batches may also be those of a factory, so they do not overrule the user.
    has_steps = any(not (is_named and "batch" in c.text.lower()) for c in sample.counters)
    if has_steps and names_clock(column):
        _require_one_reading(sample, column)
    if has_steps and sample.is_clock(column):
        example = f"{column.text}; rows that are several steps apart give their mean"
        sample.sheet.report("time that keeps rising, read as a running total", example)
        return _take_differences(sample, column)
    meaning = Meaning(Reading.CELLS, (column,))
    if names_duration(column) or sample.find_named("bytes", "size", "size_bytes", "msg_size"):
        return meaning
    diff = f"diff({column.text})"
    if IN_ORDER in sample.sheet.options and (
        is_rising or _is_nearly_sorted(sample.read_numbers(column))
    ):
        raise make_meaning_error(
            f"column {column.text!r} of {sample.sheet.path} follows its rows, so it may be a running clock",
            help=f'give column = "{diff}" if it holds points in time; if each cell is a duration, call the '
            "column duration, or use empirical(…) for a table that is sorted",
        )
    may_be_instants = names_instant(column) or (
        sample.contents[column] is Content.CLOCK and (is_rising or sample.find_days())
    )
    if is_named and may_be_instants:
        example = f"if {column.text} holds points in time, give --column {quote(diff)}"
        sample.sheet.report("column read as durations", example)
    is_sorted = is_rising and (sample.is_clock(column) or sample.sheet.sample_size >= _MIN_SORTED)
    if is_named or "counts" in sample.sheet.options or not (is_sorted or may_be_instants):
        return meaning
    doubt = "keeps rising, so it may be sorted or" if is_sorted else "may hold durations or be"
    raise make_meaning_error(
        f"column {column.text!r} of {sample.sheet.path} {doubt} a running clock",
        help=f"give {advise_option('column', column.text)} if each cell is a duration, or "
        f"--column {quote(diff)} for the times between the rows",
    )


def _is_nearly_sorted(values: Floats) -> bool:
    """Return whether numbers follow their rows, as arrivals do in order of completion or reversed."""
    values = values[np.isfinite(values)]
    if len(values) < _MIN_SORTED or not np.ptp(values):
        return False
    order = np.argsort(values, kind="stable")
    return len(np.unique(values)) >= _MIN_SORTED and bool(
        abs(np.corrcoef(order, np.arange(len(order)))[0, 1]) > _MIN_CORRELATION
    )


def _require_one_reading(sample: Sample, column: Column) -> None:
    """Raise DataError (E0806) if a column beside step numbers may be a clock or their durations."""
    if sample.is_rising(column) and _CUMULATIVE.search(column.base):
        return
    values = sample.read_numbers(column)[sample.first_rank]
    # The finest counter, since an epoch spans several rows.
    steps = max(map(sample.read_numbers, sample.counters), key=lambda s: len(np.unique(s)))
    if may_be_either(values, steps[sample.first_rank]):
        raise make_meaning_error(
            f"column {column.text!r} of {sample.sheet.path} rises from {values[0]:g} to "
            f"{np.nanmax(values):g}, so it may be a running clock or steps that get slower",
            help=f"give --column {quote(f'diff({column.text})')} if it is a clock, or name it like "
            "step_time_s if each cell is the time of one step",
        )


def _take_differences(sample: Sample, column: Column) -> Meaning:
    operation = sample.find_named("op", "operation", "phase")
    if sample.counters and operation and len(set(sample.texts[operation])) > 1:
        message = (
            f"column {column.text!r} of {sample.sheet.path} keeps rising, like a running total"
        )
        raise make_meaning_error(message, help="give each operation's own duration")
    has_steps = any(
        sample.is_rising(c) and not _groups_requests(sample, c) for c in sample.counters
    )
    is_instant = sample.has_timestamps(column) or names_instant(column)
    # A total that starts again must not be sorted.
    restarts = sample.is_rising(column) and (np.diff(sample.read_numbers(column)) < 0).any()
    if has_steps or (restarts and not is_instant and sample.contents[column] is Content.NUMBER):
        return Meaning(Reading.TOTAL, (column,))
    days = sample.find_days() if sample.contents[column] is Content.CLOCK else None
    return Meaning(Reading.ARRIVALS, (column, days) if days else (column,))


def _groups_requests(sample: Sample, column: Column) -> bool:
    """Return whether a column such as batch_id has several rows for a number, unlike a step."""
    texts = sample.texts[column]
    return "batch" in column.text.lower() and not sample.rank and 2 * len(set(texts)) < len(texts)


def _ask_for_column(sample: Sample, columns: Sequence[Column], stamps: list[Column]) -> SpnError:
    def show(text: str) -> str:
        return quote(text) if " " in text else text

    choices = [show(shorten(c.text, _MAX_SHOWN_LENGTH)) for c in columns][:_MAX_SHOWN_CHOICES]
    differences = [show(f"{end.text} - {start.text}") for end, start in _pair_up(sample, stamps)]
    help = 'specify --column NAME, or column = "NAME" in fit(…), one of: '
    help += ", ".join(differences + choices)
    if len(choices) == 1 and not stamps:
        help += "; also give its --unit"
    if stamps:
        times = [c for c in stamps if c != sample.find_days()] or stamps
        help += f"{', or ' if differences or choices else ''}{show(times[0].text)} for the times between arrivals"
    return make_meaning_error(f"which column of {sample.sheet.path} holds the durations?", help)


def _pair_up(sample: Sample, stamps: list[Column]) -> Iterator[tuple[Column, Column]]:
    """Yield ends and starts, as the order of the columns suggests."""
    for k, start in enumerate(stamps):
        for end in stamps[k + 1 : k + (_MAX_PAIRED if len(stamps) <= _MAX_PAIRED else 2)]:
            if sample.contents[start] is sample.contents[end]:
                yield end, start
