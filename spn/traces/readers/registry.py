"""Registry of trace formats, which are detected by content rather than file name."""

import os
import re
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

from spn.core.errors import DataError, make_error, suggest_closest
from spn.core.files import read_version
from spn.core.immutable import immutable
from spn.traces.combine import combine
from spn.traces.errors import make_content_error, make_meaning_error
from spn.traces.files import (
    IN_ORDER,
    OF_STEPS,
    Options,
    Source,
    decode_head,
    digest_of,
    is_workbook,
    open_sources,
)
from spn.traces.readers import (
    execution_graphs,
    jsontable,
    jsontrace,
    kinds,
    nsight,
    prometheus,
    stepstats,
    trainer_state,
    xplane,
)
from spn.traces.readers.folders import list_files
from spn.traces.records import Trace
from spn.traces.table import Table
from spn.traces.tables import frames, text, workbook
from spn.traces.tables.records import build_trace
from spn.traces.tables.sheet import TABLE_OPTIONS, Report, Sheet
lazy from spn.traces.readers import logs

MAX_RECENT_TABLES = 2
_LOG_KINDS = ("log", "step-log", "pass-log")
# A log resembles JSON if it begins with a record of Docker, or with the rest of a colour code.
_JSON_LIKE_LOG = re.compile(rb'\{"log":|\[[\d;]+m')
SheetOpener = Callable[[Source, Options, Report], Sheet]


@immutable(kw_only=True)
class Reader:
    """A trace format with its detector, reader and accepted options."""

    name: str
    recognises: Callable[[bytes], bool]
    read: Callable[[Source, Options], Trace | list[Trace]]
    options: frozenset[str] = frozenset()
    open_sheet: SheetOpener | None = None  # for tables


# A model often reads several columns of one file.
_recent_tables: dict[object, tuple[Sheet, list[tuple[str, str]], str]] = {}


def _parse_table(
    source: Source, options: Options, report: Report, open_sheet: SheetOpener
) -> tuple[Sheet, str]:
    """Return the sheet of a file and its digest. A large file is parsed again only if it changes."""
    path = Path(source.path)
    key = source.path, read_version(path), source.head, options.get("sheet"), options.get("hidden")
    if (parsed := _recent_tables.pop(key, None)) is None:
        defects: list[tuple[str, str]] = []
        sheet = open_sheet(source, options, lambda *defect: defects.append(defect))
        is_read_by_path = open_sheet is frames.open_parquet and source.uncompressed_path
        if sheet.options is not options:  # The format has options of its own.
            return replace(sheet, report=report), source.sha256
        parsed = sheet, defects, digest_of(path).hexdigest() if is_read_by_path else source.sha256
    if not source.head_is_complete and os.path.isfile(path):
        _recent_tables[key] = parsed
        if len(_recent_tables) > MAX_RECENT_TABLES:
            del _recent_tables[next(iter(_recent_tables))]
    sheet, defects, digest = parsed
    for defect in defects:
        report(*defect)
    return replace(sheet, options=options, report=report), digest


def _make_table_reader(
    name: str, format_: str, recognises: Callable[[bytes], bool], open_sheet: SheetOpener
) -> Reader:
    def read_table(source: Source, options: Options) -> Trace:
        table = Table()
        sheet, digest = _parse_table(source, options, table.problem, open_sheet)
        return build_trace(sheet, table, format_, digest)

    unused = set() if format_ == "workbook" else {"sheet", "hidden"}
    options = {*TABLE_OPTIONS, "censored"} - unused
    return Reader(
        name=name,
        recognises=recognises,
        read=read_table,
        options=frozenset(options),
        open_sheet=open_sheet,
    )


LOG = Reader(
    name="training log",
    recognises=lambda head: b"\0" not in head[:4096] or bool(decode_head(head)),
    read=lambda source, options: logs.read(source, options),  # noqa: PLW0108 (a lazy import)
    options=frozenset({"column", "pattern", "unit"}),
)
CSV = _make_table_reader("CSV table", "CSV", text.recognises, text.open_sheet)
JSON = _make_table_reader("JSON table", "JSON", jsontable.recognises, jsontable.open_sheet)
READERS: tuple[Reader, ...] = (
    Reader(name="trainer state", recognises=trainer_state.recognises, read=trainer_state.read),
    JSON,
    Reader(name="trace in JSON", recognises=jsontrace.recognises, read=jsontrace.read),
    Reader(name="Nsight Systems database", recognises=nsight.recognises, read=nsight.read),
    _make_table_reader("Parquet table", "Parquet", frames.is_parquet, frames.open_parquet),
    _make_table_reader("workbook", "workbook", is_workbook, workbook.open_sheet),
    Reader(name="TensorFlow RunMetadata", recognises=stepstats.recognises, read=stepstats.read),
    Reader(name="TensorFlow XSpace", recognises=xplane.recognises, read=xplane.read),
    Reader(name="Chakra trace", recognises=execution_graphs.recognises, read=execution_graphs.read),
    _make_table_reader("Prometheus page", "metrics", prometheus.recognises, prometheus.open_sheet),
    CSV,
    LOG,
)


def read(
    path: str | Path | Sequence[str | Path], *, pattern: str | None = None, **options: str
) -> Trace:
    """Read one or more profiler traces into a single table.

    Parameters
    ----------
    path : str, Path or sequence of these
        Trace files or tar archives, also in gzip or zstd, or folders of them. The format is detected
        from the content.
    pattern : str, optional
        Read the files as training logs with this regular expression. It marks values with
        ``{time}`` (per step), ``{interval}`` (since the previous line), ``{total}``
        (since the start), ``{unit}``, ``{rate}`` (steps/s),
        ``{samples}`` (samples/s) and ``{step}``, as in ``"step {step} took {time}{unit}"``.
    **options : str
        ``format`` (log or table) says what a text file is, in place of the decision by its lines.
        step-log and pass-log also say whether the lines of a log time steps or single passes.
        ``column`` names the timer of a log, or the column of a table. For a table, it may also be
        a difference such as ``"Closed - Opened"``, or ``"diff(elapsed_s)"`` for the differences
        between rows. ``unit`` (ns, us, ms, s, min, h or d) is that of durations that state none.
        Tables also take ``where`` (a condition such as ``"Agent=A1"``), ``rows`` (the lines to
        read, such as ``"2:41"``), ``counts`` (a column of frequencies), ``dates`` (dmy, mdy or
        ymd), ``decimal`` (point or comma), ``day`` (such as 8h), and for workbooks ``sheet`` and
        ``hidden`` (read or skip).
        ``censored`` marks unfinished durations for :func:`spn.fit`, or is 0 if all are complete.

    Returns
    -------
    Trace
        Records with times in integer nanoseconds. Non-fatal defects are listed in ``problems``,
        including timeline events discarded for a zero or negative duration.

    Raises
    ------
    DataError
        If a file is missing or repeated (E0801), damaged or of unknown format (E0802), or empty (E0803), or a
        table has ambiguous columns or units or unfinished rows (E0806), or a non-numeric cell (E0807).

    Examples
    --------
    >>> with open("steps.csv", "w") as file:
    ...     for line in ("duration_ms", 120, 135):
    ...         print(line, file=file)
    >>> spn.read_trace("steps.csv").duration_ns.tolist()
    [120000000, 135000000]
    """
    if pattern is not None:
        options["pattern"] = pattern
    if "censored" in options:
        options["censored"] = str(options["censored"])  # It may be the number 0.
    paths = list_files([path] if isinstance(path, str | Path) else path)
    traces = [trace for contents in read_each(paths, options) for trace in contents]
    return combine(traces, str(path) if isinstance(path, str | Path) else f"{len(paths)} files")


read_trace = read  # as `spn.read_trace`


def read_each(files: Sequence[Path], options: Options) -> list[list[Trace]]:
    """Return the traces in each file, of which an archive has several, without combining them."""
    if not files:
        raise make_error(DataError, "E0801", "no trace was named", help="name at least one file")
    for file, times in Counter(file.resolve() for file in files).items():
        if times > 1:
            message = f"{file} is named {times} times, so its records would be counted repeatedly"
            raise make_error(DataError, "E0801", message, help="name each file once")
    return [
        [trace for source in open_sources(file) for trace in _read(source, options)]
        for file in files
    ]


def find_reader(source: Source) -> Reader | None:
    """Return the reader that recognises a file, or None for an unknown binary one."""
    if _JSON_LIKE_LOG.match(source.head):
        return LOG
    reader = next((reader for reader in READERS if reader.recognises(source.head)), None)
    return LOG if reader is CSV and kinds.is_log(source) else reader


def sound(trace: Trace) -> Trace:
    """Return the trace unchanged, or raise DataError (E0809) if it has any problems."""
    if problems := trace.problems:
        raise make_error(
            DataError,
            "E0809",
            f"{trace.path} is not sound: {problems[0]}",
            help="omit --strict to read the valid records",
            notes=tuple(str(p) for p in problems[1:]),
        )
    return trace


def choose_reader(source: Source, options: Options) -> Reader:
    """Return the reader of a file. Raise DataError if there is none, or it lacks an option."""
    kind = options.get("format", "log" if "pattern" in options else None)
    if kind not in (None, "table", *_LOG_KINDS):
        raise make_meaning_error(f"format must be table, {', '.join(_LOG_KINDS)}, got {kind!r}")
    reader = LOG if kind in _LOG_KINDS else find_reader(source)
    if kind == "table" and not (reader and reader.open_sheet):
        reader = JSON if jsontrace.recognises(source.head) else CSV
    if reader is None:
        help = f"supported formats: {', '.join(r.name for r in READERS)}"
        raise make_content_error(f"{source.path} is a binary file of an unknown kind", help=help)
    _check_options(reader, options, source.path)
    return reader


def _read(source: Source, options: Options) -> list[Trace]:
    traces = choose_reader(source, options).read(source, options)
    return traces if isinstance(traces, list) else [traces]


def _check_options(reader: Reader, options: Options, path: str) -> None:
    for option in options:
        if option not in {*reader.options, "format", IN_ORDER, OF_STEPS}:
            listed = ", ".join(sorted(reader.options)) or "none"
            help = suggest_closest(option, reader.options) or f"options: {listed}"
            raise make_meaning_error(
                f"{path} is a {reader.name}, which takes no option {option}",
                help=help,
            )
