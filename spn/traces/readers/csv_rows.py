"""Splitting of CSV files into rows of data, for all readers of measurements."""

from __future__ import annotations

import csv
import re
from collections.abc import Callable, Iterator, Sequence
from itertools import chain, islice

from spn.core.errors import DataError, make_error
from spn.core.escapes import unescape_cell
from spn.traces.errors import make_content_error
from spn.traces.files import Source
from spn.traces.labels import rank_counter

Row = tuple[int, list[str]]  # line number and cells
Report = Callable[..., object]  # takes the arguments of `Table.problem`

SAMPLE_ROWS = 1000  # rows from which the meaning of the columns is inferred
METRIC_COLUMNS = ("tag", "metric", "key")  # of TensorBoard and MLflow
# In order of preference.
OPERATION_COLUMNS = (
    "op",
    "operation",
    "name",
    "event",
    "optype",
    "comm_type",
    "phase",
    *METRIC_COLUMNS,
)
_SUMMARY = re.compile(
    r"(?i)((grand |sub)?totals?|sum|overall|mean|average|avg|median|min(imum)?|max(imum)?|"
    r"st\.?d\.? ?(d?ev)?|count|\d\d%|p\d\d)( time| duration)?:?"
)
_COMMA_NUMBER = re.compile(r"(?i)-?(\d+|\d{1,3}(\.\d{3})+)(,\d+)?(e[+-]?\d+)?")
THOUSANDS = re.compile(r"-?[1-9]\d{0,2},\d{3}")


def is_number(text: str) -> bool:
    """Check whether a cell is a floating-point number."""
    try:
        float(text)
    except ValueError:
        return False
    return True


def is_index(name: str) -> bool:
    """Check whether the name of a column is that of a step or row number."""
    return rank_counter(name) > 0 or name.lower() in ("index", "id", "epoch", "unnamed: 0", "")


def detect_delimiter(line: str) -> str:
    """Return the most frequent of comma, semicolon and tab."""
    return max(",;\t", key=line.count)


def numbered_rows(source: Source, report: Report) -> Iterator[Row]:
    """Yield the first row and then the rows of data, with decimal commas replaced by points.

    Blank lines, comments and repeated headers are skipped. Rows of totals and other statistics,
    and rows that are cut off, are skipped and reported. Raises DataError (E0807) if a row has more
    cells than the first, or is a different header.
    """
    rows = _split_lines(source, report)
    sample = list(islice(rows, SAMPLE_ROWS))
    if not sample:
        return
    yield sample[0]
    header = sample[0][1]
    # A comma followed by exactly three digits may also separate thousands.
    comma_columns = {
        i
        for _, cells in sample[1:]
        for i, cell in enumerate(cells)
        if "," in cell and _COMMA_NUMBER.fullmatch(cell) and not THOUSANDS.fullmatch(cell)
    }
    has_names = not any(map(is_number, header))
    has_labels = has_names and len(header) > 1 and header[0].lower() not in OPERATION_COLUMNS
    # Among numbered steps, a label in any language marks a summary.
    is_numbered = (
        (is_index(header[0]) or "".join(r[0] for _, r in sample[1:4]) in ("012", "123"))
        and not {name.lower() for name in header} & {*OPERATION_COLUMNS}
        and 2 * sum(cells[0].isdigit() for _, cells in sample) > len(sample)
    )
    width = min((len(cells) for _, cells in sample[1:-1]), default=0)
    for line, cells in chain(sample[1:], rows):
        if has_names and cells == header:
            continue
        if (
            has_names
            and cells[0] == header[0]
            and any(cells[1:])
            and not any(map(is_number, cells))
        ):
            message = (
                f"{source.path}, line {line}: the header differs from that in line {sample[0][0]}"
            )
            raise make_error(DataError, "E0807", message, help="put each table in its own file")
        if len(cells) > len(header) and any(cells[len(header) :]):
            raise make_error(
                DataError,
                "E0807",
                f"{source.path}, line {line}: {len(cells)} cells, but line {sample[0][0]} has "
                f"{len(header)}",
                help="write numbers with a decimal point and no thousands separator, and name "
                "every column",
            )
        for i in comma_columns:
            if i < len(cells) and _COMMA_NUMBER.fullmatch(cells[i]):
                cells[i] = cells[i].replace(".", "").replace(",", ".")
        if has_labels and not is_number(cells[0]) and (is_numbered or _SUMMARY.fullmatch(cells[0])):
            report("summary row, left out", f"line {line}: {', '.join(cells)[:60]}")
        elif len(cells) < min(width, len(header)):
            report("incomplete row, left out", f"line {line}")
        else:
            yield line, cells


def _split_lines(source: Source, report: Report) -> Iterator[Row]:
    # of the first row
    delimiter = ""
    separators = 0
    for number, raw in enumerate(source.lines(), 1):
        line = raw.lstrip("\ufeff")  # each of several concatenated files may have this mark
        if not line.strip() or line.lstrip().startswith(("#", "sep=")):
            # A label such as #1 or #N/A looks like a comment.
            if separators and line.count(delimiter) == separators and re.match(r"\s*#\w", line):
                report("row that starts with #, left out as a comment", f"line {number}")
            continue
        if not delimiter:
            delimiter = detect_delimiter(line)
            separators = line.count(delimiter)
        cells: Sequence[str] = (
            _split_quoted(line, delimiter, source.path) if '"' in line else line.split(delimiter)
        )
        if "'" in line:
            cells = [unescape_cell(cell) for cell in cells]
        if any(stripped := [cell.strip() for cell in cells]):
            yield number, stripped


def _split_quoted(line: str, delimiter: str, path: str) -> list[str]:
    if line.count('"') % 2:
        raise make_content_error(f"{path} has a quoted cell that runs over several lines")
    try:
        return next(csv.reader([line], delimiter=delimiter, skipinitialspace=True))
    except csv.Error as error:
        raise make_content_error(f"{path} has a line that is not valid CSV: {error}") from None
