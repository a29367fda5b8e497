"""Reader for JSON Lines and JSON arrays of records, with the same columns as CSV tables."""

import re
from collections.abc import Iterator
from itertools import chain, islice
from typing import Any

from spn.traces.files import Options, Source
from spn.traces.labels import Role, parse_label
from spn.traces.readers.jsonstream import Document
from spn.traces.tables.grid import Grid, Row, pack_rows
from spn.traces.tables.sheet import Report, Sheet

_NAMING_RECORDS = 1000  # whose keys become the columns
_FIRST_RECORD = re.compile(rb"\s*(?:\[\s*\{|\{(?=.*\}\s*\n\s*\{))")


def recognises(head: bytes) -> bool:
    """Detect records that have a time, but are not the events of a trace."""
    keys = set(re.findall(rb'"([^"\n]{1,80})"\s*:', head))
    has_time = any(parse_label(key.decode(errors="replace")).role is Role.TIME for key in keys)
    has_time |= re.search(rb':\s*"\d{4}-\d\d-\d\d[T ]\d\d:', head[:4096]) is not None
    is_list = re.fullmatch(rb"\s*\[\s*\d[\d\s.,e+-]*\]?\s*", head) is not None
    is_trace = keys & {b"ph", b"traceEvents"} or {b"ts", b"dur"} <= keys
    return is_list or bool(_FIRST_RECORD.match(head) and has_time and not is_trace)


def open_sheet(source: Source, options: Options, report: Report) -> Sheet:
    """Return one row per object, or per number of a plain list. Raise DataError for invalid JSON."""
    document = Document(source)
    records = (dict(_flatten(element)) for item in document.items() for element in item.value)
    first = list(islice(records, _NAMING_RECORDS))
    titles = list(dict.fromkeys(chain.from_iterable(first)))

    def list_rows() -> Iterator[Row]:
        for number, record in enumerate(chain(first, records) if titles else (), 1):
            yield number, [record.get(title, "") for title in titles]
        if document.cut:
            report("incomplete row, left out", "the last")

    grid = Grid(pack_rows(list_rows()))
    return Sheet(
        path=source.path, titles=titles, grid=grid, options=options, report=report, is_typed=True
    )


def _flatten(value: Any, name: str = "") -> Iterator[tuple[str, str]]:
    """Yield the cells of a record, joining the names of nested objects with a dot."""
    if isinstance(value, dict):
        for key, member in value.items():
            yield from _flatten(member, f"{name}.{key}" if name else key)
    else:
        yield name or "duration", "" if value is None else str(value)
