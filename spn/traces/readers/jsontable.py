"""Reader for JSON Lines and JSON arrays of records, with the same columns as CSV tables."""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import chain, islice
from typing import Any

from spn.traces.files import Options, Source
from spn.traces.labels import Role, parse_label
from spn.traces.readers.csv_durations import build_trace
from spn.traces.readers.csv_rows import SAMPLE_ROWS
from spn.traces.readers.jsonstream import Document
from spn.traces.readers.table_columns import parse_header
from spn.traces.readers.table_meaning import interpret
from spn.traces.records import Trace
from spn.traces.table import Table

_FIRST_RECORD = re.compile(rb"\s*(?:\[\s*\{|\{(?=.*\}\s*\n\s*\{))")


def recognises(head: bytes) -> bool:
    """Detect records that have a time, but are not the events of a trace."""
    keys = set(re.findall(rb'"([^"\n]{1,80})"\s*:', head))
    has_time = any(parse_label(key.decode(errors="replace")).role is Role.TIME for key in keys)
    is_list = re.fullmatch(rb"\s*\[\s*\d[\d\s.,e+-]*\]?\s*", head) is not None
    is_trace = keys & {b"ph", b"traceEvents"} or {b"ts", b"dur"} <= keys
    return is_list or bool(_FIRST_RECORD.match(head) and has_time and not is_trace)


def read(source: Source, options: Options) -> Trace:
    """Read one record per object, or per number of a plain list.

    Raises DataError for invalid JSON (E0802), ambiguous columns (E0806) and non-numeric times
    (E0807).
    """
    document = Document(source)
    table = Table()
    records = (dict(_flatten(element)) for item in document.items() for element in item.value)
    sample = list(islice(records, SAMPLE_ROWS))
    names = list(dict.fromkeys(chain.from_iterable(sample)))
    rows = enumerate(([r.get(name, "") for name in names] for r in chain(sample, records)), 1)
    layout, durations = interpret(parse_header(names), rows, source.path, options, table.problem)
    complete = list(durations)
    if document.cut:
        table.problem("incomplete row, left out", "the last")
    return build_trace(table, layout, complete, source.path, "JSON", lambda: source.sha256)


def _flatten(value: Any, name: str = "") -> Iterator[tuple[str, str]]:
    """Yield the cells of a record, joining the names of nested objects with a dot."""
    if isinstance(value, dict):
        for key, member in value.items():
            yield from _flatten(member, f"{name}.{key}" if name else key)
    else:
        yield name or "duration", "" if value is None else str(value)
