"""Signs that the rows of a table are not equal samples of one duration."""

import math
import re
from collections.abc import Mapping
from itertools import compress

import numpy as np

from spn.core.arrays import Flags, Floats
from spn.core.grouping import index_items
from spn.core.shell import quote
from spn.traces.errors import advise_option, make_meaning_error
from spn.traces.files import IN_ORDER
from spn.traces.labels import is_index, is_step_time, parse_label
from spn.traces.records import POOLED_GROUPS
from spn.traces.tables.columns import Column
from spn.traces.tables.notation import Content
from spn.traces.tables.roles import Roles, Sample
from spn.traces.tables.sheet import Report
from spn.traces.timestamps import CONTRADICTED, compare_with_clock, find_resolution, read_timestamp

# Groups of rows count as different if they have this size and their quartiles are this far apart.
MIN_GROUP = 8
GROUP_RATIO = 1.25
CENSORED = re.compile(
    r"(?i)(is|was|right)?[ _-]?(censor\w*|timed?[ _]?out|killed|preempted|truncated|aborted)"
)
_SUMMARY = re.compile(
    r"(?i)\d[ _]?(steps|iters)|(?<![a-z])(epoch|mean|average|avg|median)(?![a-z])"
)
_COUNT = re.compile(
    r"(?i)((#|no\.?|number) of |num[ _]|n_?)?(counts?|calls|instances|occurrences|freq(uency)?|"
    r"requests|tickets|customers|jobs|cases|observations)|n|number of \w+"
)
_WEIGHT = re.compile(
    r"(?i)cum(ulative)?[ _]?(counts?|freq(uency)?|prob(ability)?)|weight|prob(ability)?|"
    r"percent(ile)?|quantile|(n|num)_(steps|iters)"
)


def check_counts(sample: Sample, times: tuple[Column, ...], roles: Roles | None) -> None:
    """Ask whether a column such as count says how often each duration occurred."""
    sheet = sample.sheet
    if "counts" in sheet.options or (roles and (roles.start or roles.bytes or roles.step)):
        return
    for column in sample.header:
        if column in times or not (
            is_count_column(column) or (times and _has_frequencies(sample, column))
        ):
            continue
        numbers = sample.read_numbers(column)
        # In a log, "number of retries" describes a row. In a summary, no duration recurs.
        is_log = times and len(set(sample.texts[times[0]])) < len(numbers)
        if is_log and column.text.lower().startswith("number of"):
            continue
        counts_up = len(numbers) > 2 and (np.diff(numbers) == 1).all()
        if sample.contents[column] is Content.NUMBER and (numbers != 1).any() and not counts_up:
            raise make_meaning_error(
                f"{sheet.path} may be a summary: it has the column {column.text!r}",
                help=f"give {advise_option('counts', column.text)} if that says how often each "
                "duration occurred, or 1 in its place to read each row once",
            )


def _has_frequencies(sample: Sample, column: Column) -> bool:
    """Return whether a table has only distinct rising values, and varying integers after them."""
    if len(sample.header) != 2 or column.index != 1 or column.scale or is_index(column.text):
        return False
    if CENSORED.fullmatch(column.text):
        return False
    values, counts = map(sample.read_numbers, sample.header)
    is_rising = len(values) > 2 and (np.diff(values) > 0).all()
    return bool(is_rising and (counts % 1 == 0).all() and np.ptp(counts) and sample.rank is None)


def check_rows(
    sample: Sample, duration: Column, roles: Roles, seconds: Floats, censored: Flags
) -> float:
    """Report unequal rows, given the seconds in each row of the sample.

    Returns the factor by which the table's clock corrects the rows as times of whole steps, or 1.
    Raises DataError (E0806) if a row may stand for several steps, unless the user named the column.
    """
    sheet = sample.sheet
    labels = {
        c: t for c, t in sample.texts.items() if c != duration and not CENSORED.fullmatch(c.text)
    }
    doubt = _find_summary(sample, duration, roles)
    operations = set(sample.texts[roles.operation]) if roles.operation else set()
    factor = 1.0
    if not (doubt or len(seconds) < 2 or roles.bytes or len(operations) > 1):
        # Other columns may mark the censored rows too, as an HTTP code does.
        if IN_ORDER not in sheet.options:
            report_groups(labels, np.where(censored, np.nan, seconds), roles.rank, sheet.report)
        if roles.step:
            doubt, factor = _check_steps(sample, duration, roles.step, seconds)
    if doubt and "column" not in sheet.options:
        message = f"a row of {sheet.path} may not be one duration: {doubt}"
        help = f"give one duration per row, or confirm that with --column {quote(duration.text)}"
        raise make_meaning_error(message, help=help)
    if doubt:
        sheet.report("each row is read as one duration", doubt)
    return factor


def _find_summary(sample: Sample, duration: Column, roles: Roles) -> str:
    if _SUMMARY.search(duration.text):
        return f"the name {duration.text!r} suggests a summary"
    if roles.start or roles.bytes or roles.step or "counts" in sample.sheet.options:
        return ""
    is_per_step = parse_label(duration.text).is_per_step
    for column, texts in sample.texts.items():
        counts_epochs = column.text.lower() == "epoch" and len(set(texts)) == len(texts)
        if is_weight(column) or (counts_epochs and not is_per_step):
            return f"the column {column.text!r} suggests a summary"
    return ""


def is_count_column(column: Column) -> bool:
    """Return whether a heading such as frequency may say how often each row occurred."""
    return _COUNT.fullmatch(column.text) is not None


def is_weight(column: Column) -> bool:
    """Return whether a heading such as probability or percentile makes the rows unequal."""
    return _WEIGHT.fullmatch(column.text) is not None


def _check_steps(
    sample: Sample, duration: Column, step: Column, seconds: Floats
) -> tuple[str, float]:
    """Compare the durations with the step numbers and the clock.

    Returns why a row may be several steps, or "", and the factor by which the clock corrects it.
    """
    report = sample.sheet.report
    own = np.isfinite(seconds) & sample.first_rank
    if own.sum() <= MIN_GROUP:
        return "", 1.0
    gaps = np.diff(sample.read_numbers(step)[own], prepend=math.nan)
    times = _read_clock(sample, duration)[own]
    paused = np.zeros(len(gaps), dtype=bool)
    clock = compare_with_clock(seconds[own], gaps, times, paused, find_resolution(times))
    factor = 1.0
    if clock.seconds is not None:
        # A column that the user names stands, and so does that of a phase.
        clock_wins = "column" not in sample.sheet.options and is_step_time(duration.base)
        factor = clock.elapsed / clock.stated if clock_wins else 1.0
        report(CONTRADICTED, f"{clock}, which a prediction uses" if clock_wins else str(clock))
    if 3 * (gaps == 0).sum() > len(gaps):
        report("several rows per step", "name them in a column op or rank")
    elif (gap := np.median(gaps[1:])) > 1:
        spacing = f"rows are {gap:g} steps apart"
        if not (clock.is_confirmed or parse_label(duration.text).is_per_step):
            return spacing, factor
        report("step time logged only every few steps", spacing)
    return "", factor


def _read_clock(sample: Sample, duration: Column) -> Floats:
    """Return the time of each row in seconds, from another column that has it, or else NaN."""
    for column, texts in sample.texts.items():
        if column == duration:
            continue
        if column.scale and sample.is_clock(column):
            return sample.read_numbers(column) * column.scale / 1e9
        is_clock = sample.contents[column] is not Content.CLOCK or sample.is_rising(column)
        if (
            is_clock
            and re.search("(?i)time|date|clock", column.text)
            and read_timestamp(texts[0]) >= 0
        ):
            return np.array([read_timestamp(text) for text in texts])
    return np.full(sample.sheet.sample_size, math.nan)


def report_groups(
    cells: Mapping[Column, list[str]], values: Floats, rank: Column | None, report: Report
) -> None:
    """Report a column, such as a batch size, that splits the durations into distinct groups."""
    valid = values > 0
    ascending = np.argsort(values[valid])
    for column in (c for c in cells if c.scale is None):
        positions = index_items(dict.fromkeys(compress(cells[column], valid)))
        codes = np.fromiter(map(positions.__getitem__, compress(cells[column], valid)), np.intp)
        sizes = np.bincount(codes)
        if len(large := np.flatnonzero(sizes >= MIN_GROUP)) == 0:
            continue
        ordered = values[valid][ascending[np.argsort(codes[ascending], kind="stable")]]
        places = (np.cumsum(sizes) - sizes)[large] + np.outer([0.25, 0.5, 0.75], sizes[large] - 1)
        low, median, high = np.interp(places, np.arange(len(ordered)), ordered)
        fast, slow = np.argsort(median, kind="stable")[[0, -1]]
        if low[slow] > GROUP_RATIO * high[fast]:
            ratio = median[slow] / median[fast]
            labels = list(positions)
            report(
                "ranks that differ" if column == rank else POOLED_GROUPS,
                f"{column.text} {labels[large[slow]]} takes {ratio:.3g} times as long as {labels[large[fast]]}",
                column=column.text,
            )
