"""Tables and their fixed-width text rendering. Cells are never wrapped or truncated."""

from __future__ import annotations

import unicodedata
from collections.abc import Sequence
from enum import StrEnum

from spn.core.immutable import immutable

_MARKDOWN = str.maketrans({c: "\\" + c for c in "|*<"})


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
    """Render a table as text."""
    visible = drop_empty_columns(grid)
    columns = [_column(c, [row[i] for row in visible.rows]) for i, c in enumerate(visible.columns)]
    gaps = [" " * c.gap if i else "" for i, c in enumerate(visible.columns)]
    lines = [
        "".join(gap + cell for gap, cell in zip(gaps, cells, strict=True)).rstrip()
        for cells in zip(*columns, strict=True)
    ]
    return "\n".join([*([visible.title] if visible.title else []), *lines])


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


def _column(column: Column, texts: Sequence[str]) -> list[str]:
    aligned = align_decimals(texts) if column.align is Align.POINT else list(texts)
    width = max(cells_wide(t) for t in (*aligned, column.name))
    left = column.align is Align.LEFT
    return [
        _pad(column.name, width, left),
        "-" * width,
        *(_pad(t, width, left) for t in aligned),
    ]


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


def format_markdown(grid: Table) -> str:
    """Render a table as Markdown."""
    grid = drop_empty_columns(grid)
    rules = ["---" if c.align is Align.LEFT else "---:" for c in grid.columns]
    rows = [[c.name for c in grid.columns], rules, *grid.rows]
    lines = [f"| {' | '.join(cell.translate(_MARKDOWN) for cell in row)} |" for row in rows]
    return "\n".join([f"**{grid.title}**\n", *lines] if grid.title else lines)
