"""The choice of the columns that give a table's durations, and of the way in which they do.

The option ``column`` makes that choice: it names a column, a difference such as
``Closed - Opened``, or one reading of a column that rises, ``diff(t)`` or ``each(t)``. A table that
can be read in several ways is asked about.
"""

import re
from collections.abc import Sequence
from enum import Enum, auto
from itertools import pairwise

import numpy as np

from spn.core.errors import SpnError
from spn.core.formatting import shorten
from spn.core.immutable import immutable
from spn.core.shell import quote
from spn.traces.errors import make_meaning_error
from spn.traces.labels import Role, is_index, is_step_time, parse_label, split_words
from spn.traces.parts import classify_part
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
from spn.traces.tables.roles import Sample, names_duration, names_instant

_PHASE = re.compile(
    r"(t |time )?((?P<forward>forward|fwd)|(?P<backward>backward|bwd)|(?P<compute>compute)|"
    r"data( ?load(er|ing)?| wait)?|load|loss|opt(im(i[sz]er)?)?( step)?|update|zero grad|"
    r"comm(unication)?|all ?reduce|checkpoint|ckpt)( pass)?( time| duration)?"
)
_NOT_A_DURATION = re.compile(r"(?i)(?<![a-z])(eta|remaining|left|timestamp)(?![a-z])|__(min|max)$")
_FUNCTION = re.compile(r"(?i)\s*(diff|each)\s*\((.+)\)\s*")
# Limits for error messages, since prose may be mistaken for a header.
_MAX_SHOWN_LENGTH = 40
_MAX_SHOWN_CHOICES = 20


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

    def is_measured(self) -> bool:
        """Return whether each row has a duration of its own, unlike the times between rows."""
        return self.reading in (Reading.CELLS, Reading.DIFFERENCE)

    def __str__(self) -> str:
        titles = [column.text for column in self.columns]
        if self.reading is Reading.ARRIVALS:
            return f"diff({titles[0]})"
        return (" - " if self.reading is Reading.DIFFERENCE else " + ").join(titles)


def find_meaning(sample: Sample) -> Meaning:
    """Return how a table gives its durations, or raise DataError (E0806) if that is unclear."""
    text = sample.sheet.options.get("column")
    if text is None:
        return _choose(sample)
    header, path = sample.header, sample.sheet.path
    if not match_columns(header, text):
        if call := _FUNCTION.fullmatch(text):
            column = find_column(header, call[2].strip("'\" "), path)
            is_clock = call[1].lower() == "diff"
            return (
                _take_differences(sample, column) if is_clock else Meaning(Reading.CELLS, (column,))
            )
        if names := _split_difference(header, text):
            return Meaning(Reading.DIFFERENCE, tuple(find_column(header, n, path) for n in names))
    return _interpret(sample, find_column(header, text, path))


def _split_difference(header: Sequence[Column], text: str) -> list[str]:
    """Split a text at the minus sign that leaves the most headings, since these may have hyphens."""
    pairs = [
        [part.strip("'\" ") for part in (text[: minus.start()], text[minus.end() :])]
        for minus in re.finditer("[-−–]", text)
    ]
    found = [sum(bool(match_columns(header, name)) for name in pair) for pair in pairs]
    return pairs[np.argmax(found)] if any(found) else []


def _choose(sample: Sample) -> Meaning:
    """Return the only column of times, one start and one end, or the phases of a step."""
    stamps = list(filter(sample.has_timestamps, sample.header))
    values = [c for c in sample.header if sample.contents[c] is not Content.TEXT]
    times = [c for c in sample.header if _is_time(sample, c)] or [
        c for c in values if c.likely_scale
    ]
    starts, ends = ([c for c in {*times, *stamps} if name.match(c.base)] for name in (START, END))
    spans = [c for c in times if c not in starts + ends + stamps]
    if not spans and len(starts) == len(ends) == 1:
        return Meaning(Reading.DIFFERENCE, (ends[0], starts[0]))
    clocks = list(filter(sample.is_clock, spans))
    spans = [c for c in spans if c not in clocks] or spans
    if len(spans) > 1 and _are_phases(sample, spans):
        return Meaning(Reading.CELLS, tuple(spans))
    spans = _find_whole_step(sample, spans) or spans
    if len(spans) > 1:
        raise _ask_for_column(sample, list(dict.fromkeys(spans + clocks)), stamps)
    return _interpret(sample, spans[0] if spans else _choose_without_unit(sample, values, stamps))


def _choose_without_unit(sample: Sample, values: list[Column], stamps: list[Column]) -> Column:
    """Return the clock of numbered steps, or else the only column that can hold times."""
    has_unit = "unit" in sample.sheet.options  # which a timestamp does not need
    if (
        len(stamps) == 1
        and _has_steps(sample)
        and not (has_unit or has_operation_column(sample.header))
    ):
        return stamps[0]
    others = [c for c in values if c not in stamps and not _is_label(c)]
    columns = [c for c in others if RATE.search(c.text)] or others + stamps or sample.header
    # Beside step numbers, any other column may be the loss.
    is_clear = (has_unit and not sample.counters) or not others or len(sample.header) == 1
    if len(columns) == 1 and (is_clear or RATE.search(columns[0].text)):
        return columns[0]
    raise _ask_for_column(sample, [c for c in columns if c not in stamps], stamps)


def _is_time(sample: Sample, column: Column) -> bool:
    content = sample.contents[column]
    has_name = content is Content.NUMBER and parse_label(column.text).role is Role.TIME
    is_time = column.scale or has_name or content in (Content.DURATION, Content.CLOCK)
    return bool(is_time) and not (_NOT_A_DURATION.search(column.text) or RATE.search(column.text))


def _is_label(column: Column) -> bool:
    return is_index(column.text) or split_words(column.text)[-1:] == ["id"]


def _are_phases(sample: Sample, columns: Sequence[Column]) -> bool:
    """Return whether columns add up to a step. Any other, such as gpu_ms, may overlap a phase."""
    matches = list(map(_match_phase, columns))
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
    parts = [c for c in columns if classify_part(c.base) or _match_phase(c)]
    whole = [c for c in columns if c not in parts and "%" not in c.text]
    if not (sample.counters and len(whole) == 1 and parse_label(whole[0].text).is_per_step):
        return []
    totals = {c: np.nansum(sample.read_numbers(c)) * (c.scale or 1e9) for c in parts + whole}
    # Beside a longer forward pass, "step" is that of the optimizer.
    return (
        whole
        if max(totals, key=totals.__getitem__) in whole and is_step_time(whole[0].base)
        else []
    )


def _match_phase(column: Column) -> re.Match[str] | None:
    return _PHASE.fullmatch(" ".join(split_words(column.base)))


def _interpret(sample: Sample, column: Column) -> Meaning:
    """Read one column as it stands, unless it holds points in time or may do so."""
    if sample.has_timestamps(column) or sample.times_steps(column):
        return _take_differences(sample, column)
    if doubt := _find_doubt(sample, column):
        each, diff = (f"{function}({column.text})" for function in ("each", "diff"))
        raise make_meaning_error(
            f"column {column.text!r} of {sample.sheet.path} {doubt} a running clock",
            help=f'give --column {quote(diff)} (column = "{diff}" in a model) for the times between '
            f"the rows, or --column {quote(each)} if each cell is a duration",
        )
    return Meaning(Reading.CELLS, (column,))


def _find_doubt(sample: Sample, column: Column) -> str:
    """Return why a column may hold points in time, or "" if it cannot."""
    # Durations rise by design in a table of frequencies, and in a sweep over sizes.
    is_sweep = sample.find_named("bytes", "size", "size_bytes", "msg_size")
    if names_duration(column) or is_sweep or sample.sheet.options.get("counts", "1") != "1":
        return ""
    if sample.follows_rows(column):
        return "rises or falls with its rows, so it may hold durations in order or be"
    content = sample.contents[column]
    has_days = (
        content is Content.CLOCK and sample.find_days() and "column" not in sample.sheet.options
    )
    is_doubtful = has_days or (content is Content.NUMBER and names_instant(column))
    return "may hold durations or be" if is_doubtful else ""


def _has_steps(sample: Sample) -> bool:
    """Return whether the rows are numbered steps. A batch of requests has several rows."""

    def groups_rows(column: Column) -> bool:
        texts = sample.texts[column]
        is_batch = "batch" in column.text.lower() and not sample.rank
        return is_batch and 2 * len(set(texts)) < len(texts)

    return any(sample.is_rising(c) and not groups_rows(c) for c in sample.counters)


def _take_differences(sample: Sample, column: Column) -> Meaning:
    """Return the meaning of a column that holds points in time."""
    operation = sample.find_named("op", "operation", "phase")
    if sample.counters and operation and len(set(sample.texts[operation])) > 1:
        message = f"column {column.text!r} of {sample.sheet.path} is a clock of several operations"
        raise make_meaning_error(message, help="give each operation's own duration")
    is_instant = sample.has_timestamps(column) or names_instant(column)
    is_total = sample.contents[column] is Content.NUMBER and not is_instant
    # A total that starts again must not be sorted.
    restarts = sample.is_rising(column) and (np.diff(sample.read_numbers(column)) < 0).any()
    if _has_steps(sample) or (is_total and restarts):
        return Meaning(Reading.TOTAL, (column,))
    days = sample.find_days() if sample.contents[column] is Content.CLOCK else None
    return Meaning(Reading.ARRIVALS, (column, days) if days else (column,))


def _ask_for_column(sample: Sample, columns: Sequence[Column], stamps: list[Column]) -> SpnError:
    """List the choices. Most durations begin with the first timestamp, or with the previous one."""
    pairs = dict.fromkeys([*((stamps[0], end) for end in stamps[1:]), *pairwise(stamps)])
    choices = [f"{b.text} - {a.text}" for a, b in pairs if sample.contents[a] is sample.contents[b]]
    choices = choices[: _MAX_SHOWN_CHOICES // 2] + [
        shorten(c.text, _MAX_SHOWN_LENGTH) for c in columns
    ]
    listed = [quote(text) if " " in text else text for text in choices[:_MAX_SHOWN_CHOICES]]
    if stamps:
        clock = next((c for c in stamps if c != sample.find_days()), stamps[0])
        listed.append(f"{'or ' * bool(listed)}{quote(clock.text)} for the times between the rows")
    help = f'specify --column NAME, or column = "NAME" in fit(…), one of: {", ".join(listed)}'
    if len(listed) == 1 and not stamps:
        help += "; also give its --unit"
    return make_meaning_error(f"which column of {sample.sheet.path} holds the durations?", help)
