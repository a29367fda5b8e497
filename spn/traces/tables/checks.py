"""Signs that the rows of a table are not equal samples of one duration."""

import math
import re
from collections.abc import Iterable, Iterator
from itertools import compress

import numpy as np

from spn.core.arrays import Floats
from spn.core.formatting import list_first, number
from spn.core.grouping import group_pairs, index_items
from spn.core.shell import quote
from spn.traces.errors import advise_option, make_meaning_error
from spn.traces.labels import Role, is_index, is_step_time, parse_label
from spn.traces.records import POOLED_GROUPS
from spn.traces.tables.censoring import names_state
from spn.traces.tables.columns import Column
from spn.traces.tables.notation import Content
from spn.traces.tables.roles import Roles, Sample, names_clock, names_duration
from spn.traces.timestamps import CONTRADICTED, compare_with_clock, find_resolution, read_timestamp

# Groups of rows count as different if they have this size and their quartiles are this far apart.
MIN_GROUP = 8
GROUP_RATIO = 1.25
_MIN_METRIC = 3  # rows, which suffice for a question if the column names no time
MAX_GROUPS = 10  # More values, as of a number of tokens, are a part of the workload.
COUNT = re.compile(
    r"(?i)((#|no\.?|number) of |num[ _]|n_?)?(counts?|calls|instances|occurrences|freq(uency)?|"
    r"requests|tickets|customers|jobs|cases|observations)|n"
)
WEIGHT = re.compile(
    r"(?i)cum(ulative)?[ _]?(counts?|freq(uency)?|prob(ability)?)|weight|prob(ability)?|"
    r"percent(ile)?|quantile|(n|num)_(steps|iters)"
)
_SEVERAL_STEPS = re.compile(r"(?i)\d[ _]?(steps|iters)|(?<![a-z])epoch(?![a-z])")


def check_counts(sample: Sample, times: tuple[Column, ...], roles: Roles | None) -> None:
    """Ask whether a column such as count says how often each duration occurred."""
    sheet = sample.sheet
    if "counts" in sheet.options or (roles and (roles.start or roles.bytes or roles.step)):
        return
    for column in sample.header:
        is_count = COUNT.fullmatch(column.text) or (times and _has_frequencies(sample, column))
        if is_count and column not in times and sample.contents[column] is Content.NUMBER:
            numbers = sample.read_numbers(column)
            if (numbers != 1).any() and not (len(numbers) > 2 and (np.diff(numbers) == 1).all()):
                raise make_meaning_error(
                    f"{sheet.path} may be a summary: it has the column {column.text!r}",
                    help=f"give {advise_option('counts', column.text)} if that says how often each "
                    "duration occurred, or 1 in its place to read each row once",
                )


def _has_frequencies(sample: Sample, column: Column) -> bool:
    """Return whether a table has only distinct rising values, and varying integers after them."""
    is_other = column.scale or is_index(column.text) or names_state(column) or sample.rank
    if len(sample.header) != 2 or column.index != 1 or is_other:
        return False
    values, counts = map(sample.read_numbers, sample.header)
    is_rising = len(values) > 2 and (np.diff(values) > 0).all()
    return bool(is_rising and (counts % 1 == 0).all() and np.ptp(counts))


def check_steps(sample: Sample, duration: Column, step: Column | None, seconds: Floats) -> float:
    """Compare the seconds in each row of the sample with the step numbers and the clock.

    Returns the factor by which the table's clock corrects the rows as times of whole steps, or 1.
    Raises DataError (E0806) if a row may stand for several steps, unless the user named the column.
    """
    is_per_step = parse_label(duration.text).is_per_step
    for column, texts in sample.texts.items():
        counts_epochs = column.text.lower() == "epoch" and len(set(texts)) == len(texts)
        is_unequal = WEIGHT.fullmatch(column.text) or (counts_epochs and not is_per_step)
        is_sum = column == duration and _SEVERAL_STEPS.search(column.text)
        if is_sum or (is_unequal and not step and "counts" not in sample.sheet.options):
            _require_name(sample, duration, f"the column {column.text!r} suggests a summary")
            return 1.0
    own = np.isfinite(seconds) & sample.first_rank
    if step and not is_per_step and 2 * np.isfinite(seconds).sum() < len(seconds):
        _require_name(sample, duration, f"most steps have no {duration.text}, which may be a total")
    if step is None or own.sum() <= MIN_GROUP:
        return 1.0
    gaps = np.diff(sample.read_numbers(step)[own], prepend=math.nan)
    times = _read_clock(sample, duration)[own]
    paused = np.zeros(len(gaps), dtype=bool)
    clock = compare_with_clock(seconds[own], gaps, times, paused, find_resolution(times))
    if 3 * (gaps == 0).sum() > len(gaps):
        sample.sheet.report("several rows per step", "name them in a column op or rank")
    elif (gap := np.median(gaps[1:])) > 1 and not (clock.is_confirmed or is_per_step):
        _require_name(sample, duration, f"rows are {gap:g} steps apart")
    if clock.seconds is None:
        return 1.0
    # A column that the user names stands, and so does that of a phase.
    clock_wins = "column" not in sample.sheet.options and is_step_time(duration.base)
    sample.sheet.report(CONTRADICTED, f"{clock}{', which a prediction uses' * clock_wins}")
    return clock.elapsed / clock.stated if clock_wins else 1.0


def _require_name(sample: Sample, duration: Column, doubt: str) -> None:
    if "column" not in sample.sheet.options:
        message = f"a row of {sample.sheet.path} may not be one duration: {doubt}"
        help = f"give one duration per row, or confirm that with --column {quote(duration.text)}"
        raise make_meaning_error(message, help=help)


def _read_clock(sample: Sample, duration: Column) -> Floats:
    """Return the time of each row in seconds, from another column that has it, or else NaN."""
    for column in (c for c in sample.header if c != duration):
        if column.scale and sample.is_clock(column):
            return sample.read_numbers(column) * column.scale / 1e9
        texts = sample.texts[column]
        is_clock = sample.contents[column] is not Content.CLOCK or sample.is_rising(column)
        is_named = re.search("(?i)time|date|clock", column.text)
        if is_clock and is_named and read_timestamp(texts[0]) >= 0:
            return np.array([read_timestamp(text) for text in texts])
    return np.full(sample.sheet.sample_size, math.nan)


def require_one_quantity(sample: Sample, duration: Column, roles: Roles, values: Floats) -> None:
    """Ask which rows to read, if a column such as value names no time and has groups that differ.

    Such a column may hold other metrics too, like counts and bytes.
    """
    is_time = (
        duration.scale or duration.likely_scale or names_duration(duration) or names_clock(duration)
    )
    if (
        is_time
        or parse_label(duration.text).role is Role.TIME
        or sample.contents[duration] is not Content.NUMBER
    ):
        return
    # The rows of each operation are kept apart anyway.
    labels = [c for c in sample.header if sample.contents[c] is Content.TEXT]
    labels = (
        []
        if roles.step and roles.operation
        else [c for c in labels if c not in (roles.operation, roles.rank)]
    )
    for column, _ in _compare_groups(sample, labels, values, _MIN_METRIC):
        groups = group_pairs(zip(sample.texts[column], values.tolist(), strict=True))
        if 2 * len(groups) < len(values) and not names_state(column):
            example = max(groups, key=lambda name: len(set(groups[name])))  # Counters are constant.
            raise make_meaning_error(
                f"{duration.text} of {sample.sheet.path} may pool several quantities, since it "
                f"depends on {column.text}: {list_first(list(groups), 20)}",
                help=f"select one, as in {advise_option('where', f'{column.text}={example}')}; "
                f"--where {quote(f'{column.text}!=')} pools them all",
            )


def report_groups(sample: Sample, labels: Iterable[Column], values: Floats) -> None:
    """Report a column, such as a batch size, that splits the durations into a few distinct groups."""
    labels = [c for c in labels if c.scale is None and not names_state(c)]
    labels = [c for c in labels if c == sample.rank or len(set(sample.texts[c])) <= MAX_GROUPS]
    for column, contrast in _compare_groups(sample, labels, values, MIN_GROUP):
        what = "ranks that differ" if column == sample.rank else POOLED_GROUPS
        sample.sheet.report(what, contrast, column=column.text)


def _compare_groups(
    sample: Sample, labels: Iterable[Column], values: Floats, min_size: int
) -> Iterator[tuple[Column, str]]:
    """Yield each column whose groups differ, and how, unless the user has chosen among them."""
    valid = values > 0
    ascending = np.argsort(values[valid])
    for column in (c for c in labels if c not in sample.conditioned):
        texts = list(compress(sample.texts[column], valid))
        positions = index_items(dict.fromkeys(texts))
        codes = np.fromiter(map(positions.__getitem__, texts), np.intp)
        sizes = np.bincount(codes)
        if len(large := np.flatnonzero(sizes >= min_size)) == 0:
            continue
        ordered = values[valid][ascending[np.argsort(codes[ascending], kind="stable")]]
        places = (np.cumsum(sizes) - sizes)[large] + np.outer([0.25, 0.5, 0.75], sizes[large] - 1)
        low, median, high = np.interp(places, np.arange(len(ordered)), ordered)
        fast, slow = np.argsort(median, kind="stable")[[0, -1]]
        if low[slow] > GROUP_RATIO * high[fast]:
            longer, shorter = (list(positions)[large[k]] for k in (slow, fast))
            ratio = median[slow] / median[fast]
            yield (
                column,
                f"{column.text} {longer} takes {number(ratio, 3)} times as long as {shorter}",
            )
