"""Reader for step times in training logs.

The lines of one timer and rank form a series. Only the series of the training steps is read.
"""

import math
import re
from collections import defaultdict
from collections.abc import Iterable
from typing import Any, Final, NamedTuple

import numpy as np

from spn.core.errors import DataError, SpnError, make_error
from spn.traces.errors import make_content_error, make_meaning_error
from spn.traces.files import Options, Source
from spn.traces.labels import UNITS, WORK_RATE
from spn.traces.parts import Parts
from spn.traces.readers.log_bars import Groups, read_keras_epochs, select_training
from spn.traces.readers.log_facts import Facts
from spn.traces.readers.log_formats import (
    DURATIONS,
    TIMESTAMPS,
    compile_pattern,
    compile_user_pattern,
    match_line,
    parse_number,
)
from spn.traces.readers.log_parts import PartLine, excludes_waiting, find_breakdown, read_parts
from spn.traces.readers.log_series import (
    PATTERN_HELP,
    Line,
    Series,
    choose_series,
    find_question,
    read_series,
)
from spn.traces.readers.log_sizes import Statement, describe_run
from spn.traces.readers.log_text import clean_lines, refuse_wrapped
from spn.traces.records import MIXED_SIZES, NO_TIME, Kind, Layer, Origin, Trace
from spn.traces.table import Marks, Table, finish
from spn.traces.tables.columns import parse_unit
from spn.traces.tables.roles import find_work_rates
from spn.traces.tables.sheet import EXAMINED_ROWS

_KEYWORD: Final = re.compile(r"step|iter|time|batch|update|loss|/s|/it|persec|eta: ")
_RANK: Final = compile_pattern(
    r"(?:\[(?:default|gpu ?)|\brank(?<!lora.rank)[ :=]*|^\[\d+,(?=\d+\]<)|^ *(?=\d+: (?:\D|\d{4}-|\d\d[:/])))(\d{1,6})\b"
)
# A rate can follow its name, as in "tok/sec: 524,131", or precede it, as in "5.2e5 tokens/s".
_NUMBER = r"(?P<value>\d[\d,.]*(?:e[+-]?\d+)?[kM]?)"
_WORK_RATES = (
    re.compile(rf"(?P<name>{WORK_RATE}[\w/]*)[\"' :=]+{_NUMBER}", re.IGNORECASE),
    re.compile(rf"{_NUMBER} ?(?P<name>{WORK_RATE}[\w/]*)(?![\w/]*[\"' ]*[:=])", re.IGNORECASE),
)
_PER_SECOND = re.compile(r"/[ _]?s|per[ _]?s|tps")  # part of every such rate, and faster to find


class _Content(NamedTuple):
    """The lines of a log, sorted by what they say."""

    groups: Groups
    facts: Facts
    breakdowns: list[PartLine]
    n_lines: int


def has_steps(lines: Iterable[str]) -> bool:
    """Detect at least two lines that time a step, or the last state of a bar."""
    groups = _collect(lines, None).groups
    return any(timer.keeps_last_state or len(own) > 1 for (timer, *_), own in groups.items())


def read(source: Source, options: Options) -> Trace:
    """Read one "step" record per line of the preferred series.

    Raises DataError if no line matches (E0802), no step time can be derived (E0803), or an option
    is needed or invalid (E0806).
    """
    pattern = compile_user_pattern(options["pattern"]) if "pattern" in options else None
    unit = options.get("unit", "")
    scale = parse_unit(unit, source.path) if unit else None
    lines = source.lines() if options.get("format") == "log" else refuse_wrapped(source, pattern)
    groups, facts, breakdowns, n_lines = _collect(lines, pattern, unit)
    if not groups:
        what = "has no line that matches the pattern" if pattern else "is of no known format"
        help = f"for a training log, {PATTERN_HELP}; for a table, give --format table"
        raise make_content_error(f"{source.path} {what}", help=help)
    usable = _list_series(groups, facts, source.path, has_pattern=bool(pattern))
    chosen = choose_series(usable, source.path, options.get("column"))
    if scale and UNITS.get(chosen.first.fields["unit"].lower()) != scale:
        message = f"the unit {unit} contradicts {chosen}"
        raise make_meaning_error(message, help="omit it")
    table = Table()
    for what, example in chosen.problems.items():
        table.problem(what, example)
    for other in usable:
        is_rival = other.timer.label.is_whole and other.timer is not TIMESTAMPS
        # The clock has already decided between the timers of one line.
        is_settled = other.is_overruled and other.first.position == chosen.first.position
        if is_rival and not (
            chosen.is_confirmed or find_question(other) or is_settled or other.agrees(chosen)
        ):
            example = f"{other.median:.4g} s from {other}"
            table.problem("line of another timer, left out", example, len(other.lines))
    sizes = [*facts.sizes, *_derive_replicas(facts)]
    run, mixture = describe_run(sizes, {rank for _, rank, _ in groups}, chosen.positions)
    if mixture:
        table.problem(MIXED_SIZES, mixture)
    about = {"matched": str(chosen), "rates": _read_rates(chosen), **run}
    if batch := chosen.find_open_batch():
        if run["workers"] > 1:
            raise batch.ask(source.path, run["workers"])
        about["open_batch"] = list(batch)  # The user may yet give the number of workers.
    about["timers"] = read_parts(chosen, breakdowns)
    about["global_batch"] = chosen.lines[-1].batch if chosen.lines[-1].batch_is_global else 0
    about |= _describe_passes(chosen, facts, options.get("format"))
    if options.get("format") == "pass-log":
        if facts.accumulation == 1:
            message = f"{source.path} does not state that a step has several passes"
            raise make_meaning_error(message, help="omit --format, and give -p accumulation=N")
        _join_passes(chosen, about["timers"], facts.accumulation)
    about["is_averaged"] = chosen.is_averaged
    about["excludes_waiting"] = excludes_waiting(breakdowns)
    origin = Origin(
        path=source.path, format="training log", events=n_lines, sha256=source.sha256, about=about
    )
    return _build_trace(table, chosen, origin)


def _derive_replicas(facts: Facts) -> list[Statement]:
    """Return the replicas that the batches of Hugging Face's Trainer imply, if no line has a size."""
    if "device_batch" not in facts.settings or any(s.size > 1 for s in facts.sizes):
        return []
    replicas = facts.batch.total / (int(facts.settings["device_batch"][-1]) * facts.accumulation)
    return [Statement(0, "data", int(replicas))] if replicas and replicas.is_integer() else []


def _describe_passes(series: Series, facts: Facts, kind: str | None) -> dict[str, Any]:
    """Return the settings and the passes of a step, and whether a line may time only one pass."""
    settings = dict(facts.settings)
    is_answered = kind in ("step-log", "pass-log")
    if series.may_time_passes and not is_answered:
        settings.pop("micro_batch", None)
        return {"settings": settings}
    if not settings.keys() & {"accumulation", "batches"}:
        return {"settings": settings}
    passes = facts.accumulation
    about = {"settings": settings, "all_passes" if series.timer.shares_passes else "passes": passes}
    is_named = re.search(r"(?i)(global|opt(im(izer)?)?).step", series.first.text)
    is_known = is_named or series.timer.times_all_passes or "counts_updates" in settings
    if not (is_answered or is_known or passes in (1, series.passes)):
        about["open_passes"] = passes
    return about


def _join_passes(series: Series, timers: Parts, passes: int) -> None:
    """Convert the times of single passes to those of steps. Consecutive passes are added up."""
    rows = np.flatnonzero(series.valid)
    size = passes if series.gap == 1 and len(rows) >= passes else 1
    groups = rows[: len(rows) // size * size].reshape(-1, size)
    means = series.seconds[groups].mean(axis=1)
    series.seconds = np.full(len(series.seconds), math.nan)
    series.seconds[groups[:, 0]] = passes * means
    series.steps = series.steps // passes
    for kind in timers.keys() - {"entry"}:
        timers[kind] = passes * timers[kind]


def _list_series(groups: Groups, facts: Facts, path: str, *, has_pattern: bool) -> list[Series]:
    """Return the series that may time the training steps, or raise DataError (E0803)."""
    example = next(iter(groups.values()))[0].text[:200]
    groups = select_training(read_keras_epochs(groups), facts)
    candidates = [
        read_series(timer, _drop_cut(lines), facts) for (timer, *_), lines in groups.items()
    ]
    usable = [s for s in candidates if s.valid.any() and (has_pattern or s.count_steps() > 1)]
    if not usable:
        help = (
            "at least two lines need a positive time, step numbers and timestamps, or a rate of "
            f"samples after a line such as 'global batch size: 256'. For another wording, {PATTERN_HELP}"
        )
        message = f"{path} contains no step times"
        bars = [s for s in candidates if "clock" in s.first.fields and s.valid.any()]
        if bars:
            raise _refuse_bar(max(bars, key=lambda s: s.first.position).lines[-1], facts, path)
        raise make_error(DataError, "E0803", message, notes=[example], help=help)
    return usable


def _drop_cut(lines: list[Line]) -> list[Line]:
    """Leave out the lines that end within their time, as most others show by going on."""
    name = next((name for name in DURATIONS if name in lines[0].fields), "")
    whole = [x for x in lines if not x.text.rstrip(".,").endswith(x.fields.get(name, "\n"))]
    return whole if 2 * len(whole) > len(lines) else lines


def _refuse_bar(line: Line, facts: Facts, path: str) -> SpnError:
    """Return the error for the last state of a bar, which is all that a terminal keeps.

    Its rate is smoothed over an unknown span, which may include the start or an evaluation.
    """
    fields = line.fields
    rate = f"{fields['rate']}it/s" if "rate" in fields else fields["time"] + fields["unit"]
    run, _ = describe_run(facts.sizes, {0}, np.array([line.position]))
    workers = run["workers"] if run["states_size"] else "WORKERS"
    return make_error(
        DataError,
        "E0803",
        f"{path} has only one state of a progress bar, and no other step times",
        notes=[f"line {line.position + 1}: {line.text[:200]}"],
        help=f"if that is the usual rate of the training, give --measured {workers}={rate} instead "
        "of the log; otherwise write the job's output to a file, with 2>&1",
    )


def _read_rates(series: Series) -> dict[str, list[float]]:
    """Return the tokens and samples per second that the lines of a timer state.

    In "loss 2.3 tok/s 5000", either number could be the rate, so both are returned.
    """
    cells = defaultdict(list)
    for line in series.lines[:EXAMINED_ROWS]:
        for side, pattern in enumerate(
            _WORK_RATES if _PER_SECOND.search(line.text.lower()) else ()
        ):
            for match in pattern.finditer(line.text):
                value = parse_number(match["value"].rstrip(",."))
                cells[f"{match['name']} {side}"].append(str(value))
    return find_work_rates(cells)


def _collect(lines: Iterable[str], pattern: re.Pattern[str] | None, unit: str = "") -> _Content:
    """Group the lines by timer, rank and length of a bar, and note what else they state."""
    groups = defaultdict(list)
    facts = Facts()
    breakdowns: list[PartLine] = []
    position = -1
    for position, text in enumerate(clean_lines(lines)):
        lower = text.lower()
        facts.update(position, text, lower)
        breakdowns += find_breakdown(position, lower)
        is_bar = False
        if pattern or _KEYWORD.search(lower):
            rank = int(match[1]) if (match := _RANK.search(text)) else 0
            for timer, fields in match_line(text, pattern):
                fields["unit"] = fields.get("unit") or unit
                step = parse_number(fields.get("step", ""))
                # A rate such as samples/s/GPU is not that of the whole batch.
                samples = facts.batch.value() if timer.label.is_whole else math.nan
                line = Line(position, text.strip(), fields, step, samples, facts.batch.total > 0)
                groups[timer, rank, fields.get("length", "")].append(line)
                is_bar = "clock" in fields
        facts.note_activity(position, lower, is_bar)
    return _Content(groups, facts, breakdowns, position + 1)


def _build_trace(table: Table, series: Series, origin: Origin) -> Trace:
    """Create one step per line, using the logged step numbers if they are increasing."""
    thread = table.thread("", "")
    label = table.label("step", Kind.OTHER, Layer.RANGE)
    for line, seconds, is_valid in zip(
        series.lines, series.seconds.tolist(), series.valid, strict=True
    ):
        if is_valid:
            nanoseconds = max(1, round(seconds * 1e9))
            table.add(label, thread, NO_TIME, nanoseconds, entry=line.position)
        elif seconds == 0:
            table.problem("duration of 0", line.text[:80])
            table.zeros["step"].append(line.position)
        elif not math.isnan(seconds):  # It is NaN after a pause, a restart or no earlier line.
            table.problem("line without a usable step time", line.text[:80])
    columns = table.columns()
    steps = series.steps[series.valid]
    position = np.arange(len(steps))
    number = steps.astype(np.int64) if (np.diff(steps, prepend=-1) > 0).all() else position
    marks = Marks(number=number, start_ns=columns.start_ns, duration_ns=columns.duration_ns)
    return finish(table, columns, origin, step=position.astype(np.int32), marks=marks)
