"""The decision whether a text is a table or a log, by lines from all parts of the file."""

import csv
import os
import re
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from itertools import dropwhile

from spn.traces.files import HEAD, Source, decode_head
from spn.traces.tables.notation import is_value
lazy from spn.traces.readers import logs

# These limits are judgements.
PIECES = 16  # of a large file, which together are as long as the part from its start
MAX_NOTES = 10  # lines of text that even a short table may have below it
MAX_LABEL = 4  # words in a row without a value

_SEPARATORS = "\t;|,"
# Python's logging writes this comma, which separates no cells.
_MILLISECONDS = re.compile(r"(?<=\d\d:\d\d:\d\d),(?=\d{3}[]:| ](?! ?[mun]?s\b))")
_NAMED_NUMBER = re.compile(r"[a-z][\s:=\"'[]+\d|\d ?/ ?\d", re.IGNORECASE)


def is_log(source: Source) -> bool:
    """Return whether the lines outside any table time steps, or are messages for the most part."""
    lines = _MILLISECONDS.sub(".", _sample_text(source)).splitlines()
    lines = [line for line in lines if line.strip() and not line.startswith("#")]
    others = min((_remove_table(lines, separator) for separator in _SEPARATORS), key=len)
    named = [line for line in others if _NAMED_NUMBER.search(line)]
    if named and logs.has_steps(named):
        return True
    # What precedes the first row may be a title.
    title = len(lines) - len(list(dropwhile(_is_message, lines)))
    messages = sum(map(_is_message, others))
    return title == len(lines) > MAX_NOTES or messages - title > max(
        MAX_NOTES, (len(lines) - title) / 2
    )


def _sample_text(source: Source) -> str:
    """Return the start of a file, and the whole lines of evenly spread pieces of the rest."""
    start = source.head[:HEAD]
    path = source.uncompressed_path
    # A piece could begin within a quoted cell of several lines, or within a character of UTF-16.
    has_open_quote = any(line.count(b'"') % 2 for line in start.splitlines()[:-1])
    if (
        len(source.head) <= 2 * HEAD
        or has_open_quote
        or b"\0" in start
        or not (path and os.path.isfile(path))
    ):
        return decode_head(source.head)
    pieces = [start.rpartition(b"\n")[0]]
    stride = (os.path.getsize(path) - HEAD) // PIECES
    with open(path, "rb") as file:
        for k in range(1, PIECES + 1):
            file.seek(HEAD + k * stride - HEAD // PIECES)
            pieces.append(file.read(HEAD // PIECES).partition(b"\n")[2].rpartition(b"\n")[0])
    return decode_head(b"\n".join(pieces))


def _remove_table(lines: Sequence[str], separator: str) -> Sequence[str]:
    """Return the lines that are not rows of the usual width below a header, which has no numbers."""
    reader = csv.reader(lines, delimiter=separator, skipinitialspace=True)
    rows: list[tuple[list[str], int]] = []
    with suppress(csv.Error):
        rows.extend((cells, reader.line_num) for cells in reader)
    widths = Counter(len(cells) for cells, _ in rows if len(cells) > 1)
    width = max(widths, key=widths.__getitem__, default=0)
    header = next((cells for cells, _ in rows if len(cells) == width), ["0"])
    if any(map(is_value, " ".join(header).replace("=", " ").replace(":", " ").split())):
        return lines
    starts = [0, *(end for _, end in rows)]
    return [
        lines[start] for start, (cells, _) in zip(starts, rows, strict=False) if len(cells) != width
    ]


def _is_message(line: str) -> bool:
    """Detect a line of words that has no value in a cell of its own."""
    cells = re.split(rf"[{_SEPARATORS}]|  ", line)
    return len(line.split()) > MAX_LABEL and not any(is_value(cell.strip(' "')) for cell in cells)
