"""The decision whether a text is a table or a log, by lines from all parts of the file."""

import csv
import os
import re
from collections.abc import Sequence
from contextlib import suppress
from itertools import chain, pairwise
from statistics import mode

from spn.traces.files import HEAD, Source, decode_head
from spn.traces.tables import text
from spn.traces.tables.notation import is_value
lazy from spn.traces.readers import logs

# These limits are judgements.
PIECES = 16  # of a large file, which together are as long as the part from its start
MAX_NOTES = 10  # lines of text that even a short table may have below it
MAX_NOTE_SHARE = 0.1  # of the lines of a longer one

_SEPARATORS = "\t;|,"
# Python's logging writes this comma, which separates no cells.
_MILLISECONDS = re.compile(r",(?<=\d\d:\d\d:\d\d,)(?=\d{3}[]:| ](?! ?[mun]?s\b))")
_MESSAGE = re.compile(r"[A-Za-z]: |^(?=.*[A-Za-z]{3})\s*+(?:\S++\s++){4}\S")  # or five words
_NAMED_NUMBER = re.compile(r"[a-z][\s:=\"'[]+\d|\d ?/ ?\d", re.IGNORECASE)


def is_log(source: Source) -> bool:
    """Return whether a text in which a header was found is a log nevertheless.

    It is if it times steps, other than in a few cells, or if too many lines are messages.
    """
    sample = _sample_text(source)
    if not any(sign in sample for sign in " :=/"):  # as in most large tables
        return False
    lines = _MILLISECONDS.sub(".", sample).splitlines()
    lines = [line for line in lines if line.strip() and not line.startswith("#")]
    rows = max((_find_rows(lines, s) for s in _SEPARATORS if s in sample), key=len, default=set())
    named = {k for k, line in enumerate(lines) if _NAMED_NUMBER.search(line)}
    if 2 * len(named & rows) <= len(rows) or text.has_column_of_durations(source.head):
        named -= rows
    if named and logs.has_steps(lines[k] for k in sorted(named)):
        return True
    # What precedes the first value may be a title.
    first = next((k for k, line in enumerate(lines) if _has_value(line)), 0)
    others = (lines[k] for k in range(first, len(lines)) if k not in rows)
    messages = sum(not _has_value(line) for line in others if _MESSAGE.search(line))
    return messages > max(MAX_NOTES, MAX_NOTE_SHARE * len(lines))


def _sample_text(source: Source) -> str:
    """Return the start of a file, and the whole lines of evenly spread pieces of the rest."""
    start = source.head[:HEAD]
    path = source.uncompressed_path
    # A piece could begin within a quoted cell of several lines, or within a character of UTF-16.
    is_open = b'"' in start and any(line.count(b'"') % 2 for line in start.splitlines()[:-1])
    is_large = len(source.head) > 2 * HEAD
    if is_open or b"\0" in start or not (is_large and path and os.path.isfile(path)):
        return decode_head(source.head[: 4 * HEAD])
    pieces = [start.rpartition(b"\n")[0]]
    stride = (os.path.getsize(path) - HEAD) // PIECES
    with open(path, "rb") as file:
        for k in range(1, PIECES + 1):
            file.seek(HEAD + k * stride - HEAD // PIECES)
            pieces.append(file.read(HEAD // PIECES).partition(b"\n")[2].rpartition(b"\n")[0])
    return decode_head(b"\n".join(pieces))


def _find_rows(lines: Sequence[str], separator: str) -> set[int]:
    """Return the positions of the rows of the usual width, if the first of them has no number."""
    reader = csv.reader(lines, delimiter=separator, skipinitialspace=True)
    rows: list[tuple[list[str], int]] = [([], 0)]
    with suppress(csv.Error):
        rows.extend((cells, reader.line_num) for cells in reader)
    width = mode([len(cells) for cells, _ in rows if len(cells) > 1] or [0])
    header = next(cells for cells, _ in rows if len(cells) == width)
    if any(map(is_value, re.split(r"[\s:=]", " ".join(header)))):
        return set()
    spans = (
        range(start, end) for (_, start), (cells, end) in pairwise(rows) if len(cells) == width
    )
    return set(chain.from_iterable(spans))


def _has_value(line: str) -> bool:
    """Detect a number, a duration or a date in a cell of its own, or in half of the words."""
    cells = re.split(rf"[{_SEPARATORS}]|  ", line)
    words = line.split()
    is_numeric = 2 * sum(map(is_value, words)) >= len(words)
    return is_numeric or any(is_value(cell.strip(' "')) for cell in cells)
