"""Export of trace records to CSV and Parquet."""

import csv
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import numpy as np

from spn.core.arrays import Ints
from spn.core.escapes import escape_cell
from spn.core.files import import_pyarrow
from spn.core.output_kinds import OutputKind
from spn.core.outputs import create_output
from spn.traces.records import NO_TIME, Collective, Kind, Layer, Trace

COLUMNS: Final = (
    "record", "operation", "type", "kind", "layer", "node", "thread", "rank", "step", "start_ns", "duration_ns", "bytes", "collective",
    "group", "depends_on", "file", "entry",
)  # fmt: skip
_INTEGER_COLUMNS: Final = (
    "record",
    "rank",
    "step",
    "start_ns",
    "duration_ns",
    "bytes",
    "group",
    "entry",
)
_NAME_COLUMNS: Final = ("operation", "type", "node", "thread", "file")
_BLOCK: Final = 1 << 14


def write_records(trace: Trace, path: str | Path) -> int:
    """Write all records to a file.

    Unknown values are empty or null. ``depends_on`` holds space-separated record numbers.

    Parameters
    ----------
    trace : Trace
        Records to write.
    path : str or Path
        Output file: Parquet if the suffix is ``.parquet``, otherwise CSV.

    Returns
    -------
    int
        Number of records written.

    Raises
    ------
    DataError
        If the file cannot be written (E0914) or Parquet is requested without pyarrow (E0916).
    """
    write = _write_parquet if Path(path).suffix.lower() == ".parquet" else _write_csv
    with create_output(path, OutputKind.RECORDS) as draft:
        write(trace, draft)
    return len(trace)


def _write_csv(trace: Trace, target: Path) -> None:
    with target.open("w", encoding="utf-8", newline="") as stream:
        writer = csv.writer(stream)
        writer.writerow(COLUMNS)
        for block in _blocks(trace):
            for name in _NAME_COLUMNS:
                escaped = {text: escape_cell(text) for text in set(block[name])}
                block[name] = [escaped[text] for text in block[name]]
            writer.writerows(zip(*(block[name] for name in COLUMNS), strict=True))


def _write_parquet(trace: Trace, target: Path) -> None:
    pyarrow, parquet = import_pyarrow()
    schema = pyarrow.schema(
        [
            (name, pyarrow.int64() if name in _INTEGER_COLUMNS else pyarrow.string())
            for name in COLUMNS
        ]
    )
    with parquet.ParquetWriter(str(target), schema) as writer:
        for block in _blocks(trace):
            writer.write_table(pyarrow.table([block[name] for name in COLUMNS], schema=schema))


def _blocks(trace: Trace) -> Iterator[dict[str, list[Any]]]:
    first = trace.dependencies[np.argsort(trace.dependencies[:, 0], kind="stable")]
    bounds = np.searchsorted(first[:, 0], np.arange(len(trace) + 1))
    numbers = np.append(trace.mark_number, -1)
    node = trace.node()
    for begin in range(0, len(trace), _BLOCK):
        part = slice(begin, min(begin + _BLOCK, len(trace)))
        at = range(part.start, part.stop)
        yield {
            "record": list(at),
            "operation": _names(trace.operations, trace.operation[part]),
            "type": _names(trace.types, trace.operation[part]),
            "kind": [Kind(k).name.lower() for k in trace.kind[part].tolist()],
            "layer": [Layer(k).name.lower() for k in trace.layer[part].tolist()],
            "node": _names(trace.nodes, node[part]),
            "thread": _names(trace.threads, trace.thread[part]),
            "rank": _to_nullable(trace.rank[part]),
            "step": _to_nullable(numbers[trace.step[part]]),
            "start_ns": _to_nullable(trace.start_ns[part], NO_TIME),
            "duration_ns": _to_nullable(trace.duration_ns[part]),
            "bytes": _to_nullable(trace.bytes[part]),
            "collective": [
                Collective(k).name.lower() if k else None for k in trace.collective[part].tolist()
            ],
            "group": _to_nullable(trace.group[part]),
            "depends_on": [
                " ".join(map(str, first[bounds[i] : bounds[i + 1], 1].tolist())) or None for i in at
            ],
            "file": [trace.parts[p].path for p in trace.part[part].tolist()],
            "entry": _to_nullable(trace.entry[part]),
        }


def _names(names: tuple[str, ...], index: Ints) -> list[str | None]:
    return [names[i] or None for i in index.tolist()]


def _to_nullable(values: Ints, unknown: int = -1) -> list[int | None]:
    return [None if v == unknown else v for v in values.tolist()]
