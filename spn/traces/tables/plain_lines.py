"""The splitting of many lines of a text table at once, if each is simply a row of cells."""

import re

import numpy as np

from spn.core.arrays import Ints
from spn.traces.tables.grid import Block
from spn.traces.tables.texts import PADDING, Bytes

_RETURN, _NEWLINE, _SPACE, _QUOTE, _APOSTROPHE = b"\r\n \"'"
_OTHER_SPACE = re.compile(r"[^\S \t\r\n]|\ufeff")
# A line that starts so may be a comment or a rule.
_IS_DOUBTFUL = np.isin(np.arange(256), list(b"#-=:+|` \t"))


def split_plain_lines(passage: str, separator: str, first_line: int) -> Block | None:
    """Split lines into equally many cells, or return None if any line needs a closer look."""
    if not (data := _encode(passage)):
        return None
    codes = np.frombuffer(data, np.uint8)
    text = codes[: -len(PADDING)]
    # Control characters are included, so that they make the lines irregular.
    ends = np.flatnonzero((text == ord(separator)) | (text < _SPACE))
    quotes = np.flatnonzero(text == _QUOTE) if '"' in passage else ends[:0]
    if len(quotes) % 2:
        return None
    if len(quotes):
        is_quoted = np.logical_xor.accumulate(text == _QUOTE)
        ends = ends[~is_quoted.take(ends) | (text.take(ends) < _SPACE)]
    marks = text.take(ends)
    width = int(np.argmax(marks == _NEWLINE)) + 1
    if marks.tobytes() != (separator * (width - 1) + "\n").encode() * (len(ends) // width):
        return None
    starts = np.append(0, ends[:-1] + 1)
    if _IS_DOUBTFUL[text[starts[::width]]].any():
        return None
    if has_blanks := " " in passage:
        _strip(codes, starts, ends)
    if len(quotes):
        if (doubled := _remove_quotes(codes, quotes, starts, ends)) is None:
            return None
        if has_blanks:
            _strip(codes, starts, ends)
        if len(doubled):
            codes = np.delete(codes, doubled)
            data = codes.tobytes()
            starts, ends = (bounds - np.searchsorted(doubled, bounds) for bounds in (starts, ends))
    if "'" in passage and (codes[starts] == _APOSTROPHE).any():
        return None  # It may escape a formula.
    left, right = (bounds.astype(np.uint32).reshape(-1, width) for bounds in (starts, ends))
    lacks_first = left[:, 0] == right[:, 0]
    if (left[lacks_first] == right[lacks_first]).all(axis=1).any():
        return None
    return Block(data, first_line + np.arange(len(left)), left, right)


def _encode(passage: str) -> bytes:
    """Return a padded buffer whose lines end with line feeds, or nothing for unusual text."""
    if not passage.endswith("\n") or ("=" in passage and "sep=" in passage):
        return b""
    if not passage.isascii() and _OTHER_SPACE.search(passage):
        return b""
    data = passage.encode() + PADDING
    if "\r" not in passage:
        return data
    codes = np.frombuffer(data, np.uint8)
    if ((codes[:-1] == _RETURN) & (codes[1:] != _NEWLINE)).any():
        return b""
    return data.replace(b"\r", b"")  # four times faster than replacing both characters


def _strip(codes: Bytes, starts: Ints, ends: Ints) -> None:
    """Move the bounds of the cells past their leading and trailing blanks."""
    for bounds, step, inside in ((starts, 1, 0), (ends, -1, -1)):
        cells = np.flatnonzero(codes.take(bounds + inside) == _SPACE)
        while len(cells := cells[starts[cells] < ends[cells]]):
            bounds[cells] += step
            cells = cells[codes[bounds[cells] + inside] == _SPACE]


def _remove_quotes(codes: Bytes, quotes: Ints, starts: Ints, ends: Ints) -> Ints | None:
    """Move the bounds into the quotes, and return where a quote is doubled, or None for a stray one."""
    opening, closing = quotes[::2], quotes[1::2]
    is_doubled = closing[:-1] + 1 == opening[1:]
    cells = np.flatnonzero(codes.take(starts) == _QUOTE)
    if not (
        np.array_equal(starts[cells], opening[np.append(True, ~is_doubled)])
        and np.array_equal(ends[cells] - 1, closing[np.append(~is_doubled, True)])
    ):
        return None
    starts[cells] += 1
    ends[cells] -= 1
    return np.asarray(closing[:-1][is_doubled])
