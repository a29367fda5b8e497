"""Tables and their fixed-width text rendering. Cells are never truncated."""

import re
import unicodedata
from collections.abc import Sequence
from enum import StrEnum
from itertools import product

from spn.core.escapes import show_controls, show_on_one_line
from spn.core.immutable import immutable

TERMINAL_WIDTH = 80
_HEADING_BREAK = re.compile(r" (?!%)|(?<=\w-)(?=\w)")
# A text is broken after a comma or between words, so that "1 in idle" and "N - 1" stay whole.
_TEXT_BREAK = re.compile(r"(?<=[,;]) |(?<=[a-z]{2})(?<! in) (?=[a-z])(?!in )")
_MARKDOWN = str.maketrans({c: "\\" + c for c in "|*"})
# Code spans, which stay as they are, and the starts of tags and of links' targets.
_MARKUP = re.compile(r"(`[^`]*`)|<(?=[A-Za-z/!?])|(?<=\])\(|\\(?=[\\`<(])")


class Align(StrEnum):
    """Horizontal alignment of a column."""

    LEFT = "left"
    RIGHT = "right"
    POINT = "point"  # decimal points below each other


@immutable()
class Column:
    """A column's heading, alignment and number of preceding spaces."""

    name: str
    align: Align = Align.LEFT
    gap: int = 2


@immutable()
class Table:
    """Rows of text with an optional title. Empty columns are omitted when rendered."""

    columns: tuple[Column, ...]
    rows: tuple[tuple[str, ...], ...]
    title: str = ""

    def head(self, limit: int | None) -> Table:
        """Return the first rows, followed by a count of the others."""
        if limit is None or len(self.rows) <= limit:
            return self
        more = (f"… {len(self.rows) - limit:,} more", *[""] * (len(self.columns) - 1))
        return Table(self.columns, (*self.rows[:limit], more), self.title)

    def __str__(self) -> str:
        return format_table(self)


def cells_wide(text: str) -> int:
    """Return the terminal width of text, allowing for wide and combining characters."""
    spacing = (c for c in text if not unicodedata.combining(c))
    return sum(2 if unicodedata.east_asian_width(c) in "WF" else 1 for c in spacing)


def format_table(grid: Table) -> str:
    """Render a table as text.

    If it takes that to fit a terminal of 80 columns, headings and then texts get a second line.
    """
    visible = drop_empty_columns(grid)
    columns = visible.columns
    # The texts of each column, beginning with its heading.
    texts = [
        [show_controls(c.name), *(show_on_one_line(row[i]) for row in visible.rows)]
        for i, c in enumerate(columns)
    ]
    for column, own in zip(columns, texts, strict=True):
        if column.align is Align.POINT:
            own[1:] = align_decimals(own[1:])
    texts = _wrap_columns(columns, texts)
    widths = list(map(_measure_column, texts))

    def format_line(cells: Sequence[str]) -> str:
        padded = (
            " " * column.gap + _pad(cell, width, column.align is Align.LEFT)
            for column, cell, width in zip(columns, cells, widths, strict=True)
        )
        return "".join(padded)[columns[0].gap :].rstrip()

    lines = [show_controls(visible.title)] if visible.title else []
    for index, row in enumerate(zip(*texts, strict=True)):
        if index == 0:  # Headings end on the same line.
            upper, _, lower = zip(*(text.rpartition("\n") for text in row), strict=True)
            parts = [upper, lower, ["-" * width for width in widths]]
        else:
            upper, _, lower = zip(*(text.partition("\n") for text in row), strict=True)
            parts = [upper, lower]
        lines += [format_line(cells) for cells in parts if any(cells)]
    return "\n".join(lines)


def _wrap_columns(columns: Sequence[Column], texts: list[list[str]]) -> list[list[str]]:
    """Break headings and then texts, from the right, until the table fits the terminal.

    The first column names the rows, and stays whole. So does a table that would still be too wide.
    """
    excess = sum(map(_measure_column, texts)) + sum(c.gap for c in columns[1:]) - TERMINAL_WIDTH
    wrapped = list(texts)
    for breaks_cells, i in product((False, True), range(len(columns) - 1, 0, -1)):
        if excess <= 0:
            break
        heading, *cells = texts[i]
        shortest = [_break_in_two(heading, _HEADING_BREAK), *cells]
        if breaks_cells and columns[i].align is Align.LEFT:
            shortest[1:] = [_break_in_two(cell, _TEXT_BREAK) for cell in cells]
        before = _measure_column(wrapped[i])
        limit = max(_measure_column(shortest), before - excess)
        wrapped[i] = [
            whole if cells_wide(whole) <= limit else broken
            for whole, broken in zip(texts[i], shortest, strict=True)
        ]
        excess -= before - _measure_column(wrapped[i])
    return wrapped if excess <= 0 else texts


def _break_in_two(text: str, breaks: re.Pattern[str]) -> str:
    """Insert the line break that makes a text narrowest, if it has a place for one."""
    candidates = (f"{text[: m.start()]}\n{text[m.end() :]}" for m in breaks.finditer(text))
    return min(candidates, key=lambda broken: _measure_column([broken]), default=text)


def _measure_column(texts: Sequence[str]) -> int:
    return max(cells_wide(line) for text in texts for line in text.split("\n"))


def width(grid: Table) -> int:
    """Return the terminal width of the rendered table."""
    return max(cells_wide(line) for line in format_table(grid).splitlines())


def drop_empty_columns(grid: Table) -> Table:
    """Return the table without the columns whose cells are all empty."""
    nonempty = [
        i for i in range(len(grid.columns)) if not grid.rows or any(row[i] for row in grid.rows)
    ]
    return Table(
        tuple(grid.columns[i] for i in nonempty),
        tuple(tuple(row[i] for i in nonempty) for row in grid.rows),
        grid.title,
    )


def _pad(text: str, width: int, left: bool) -> str:
    blanks = " " * (width - cells_wide(text))
    return text + blanks if left else blanks + text


def align_decimals(texts: Sequence[str]) -> list[str]:
    """Pad numbers on the right so that their decimal points line up when right-aligned."""
    tails = [_fraction_width(t) for t in texts]
    longest = max(tails, default=0)
    return [t + " " * (longest - tail) if t else "" for t, tail in zip(texts, tails, strict=True)]


def _fraction_width(text: str) -> int:
    point = text.find(".")
    return len(text) - point if point >= 0 else 0


def escape_markdown(text: str) -> str:
    """Keep the names in a text from becoming tags, links or pictures."""
    return _MARKUP.sub(lambda match: match[1] or f"\\{match[0]}", text)


def _format_markdown_cell(text: str) -> str:
    return escape_markdown(show_on_one_line(text)).translate(_MARKDOWN)


def format_markdown(grid: Table) -> str:
    """Render a table as Markdown."""
    grid = drop_empty_columns(grid)
    rules = ["---" if c.align is Align.LEFT else "---:" for c in grid.columns]
    rows = [[c.name for c in grid.columns], rules, *grid.rows]
    lines = [f"| {' | '.join(map(_format_markdown_cell, row))} |" for row in rows]
    return "\n".join([f"**{escape_markdown(grid.title)}**\n", *lines] if grid.title else lines)
