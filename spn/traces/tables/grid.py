"""The cells of a whole table, stored by position in a buffer."""

from collections.abc import Iterable, Iterator
from itertools import batched, chain

import numpy as np

from spn.core.arrays import Flags, Ints
from spn.traces.tables.texts import PADDING, Texts, pack

Row = tuple[int, list[str]]  # line number and cells

MAX_COLUMNS = 16_384  # as in Excel
_BATCH = 500  # rows; more would give the garbage collector work


class Block:
    """Rows of equal width. The bounds of their cells in `data` have the shape (rows, width)."""

    def __init__(self, data: bytes, lines: Ints, starts: Ints, ends: Ints) -> None:
        self.data = data
        self.lines = lines
        self.starts = starts
        self.ends = ends

    def __len__(self) -> int:
        return len(self.lines)

    def __iter__(self) -> Iterator[Row]:
        cells = Texts(self.data, self.starts.ravel(), self.ends.ravel())
        rows = map(list, batched(cells, self.starts.shape[1], strict=True))
        return zip(self.lines.tolist(), rows, strict=True)

    def select(self, rows: Flags) -> Block:
        """Return some rows."""
        return Block(self.data, self.lines[rows], self.starts[rows], self.ends[rows])

    def get_column(self, index: int) -> Texts:
        """Return the cells of one column."""
        return Texts(self.data, self.starts[:, index], self.ends[:, index])


Batch = Block | list[Row]


def pack_rows(rows: Iterable[Row]) -> Iterator[Block]:
    """Convert rows of equal width to blocks."""
    for batch in batched(rows, _BATCH, strict=False):
        lines, cells = zip(*batch, strict=True)
        data, *bounds = pack(list(chain.from_iterable(cells)))
        starts, ends = (b.astype(np.uint32).reshape(len(batch), len(cells[0])) for b in bounds)
        yield Block(data + PADDING, np.array(lines), starts, ends)


class Grid:
    """All rows of data of a table, with the number of each one's line."""

    def __init__(self, blocks: Iterable[Block]) -> None:
        self._data = bytearray()
        self._blocks: list[tuple[int, Ints, Ints]] = []  # the offset, and the bounds from there
        lines = [np.zeros(0, dtype=np.int64)]
        for block in blocks:
            self._blocks.append((len(self._data), block.starts, block.ends))
            self._data += block.data
            lines.append(block.lines)
        self._data += PADDING
        self.lines = np.concatenate(lines)
        self._heads: dict[int, list[str]] = {}
        self.merged: dict[int, dict[int, int]] = {}  # by column and line: where its cell begins

    def read_column(self, index: int, rows: Ints | None = None) -> Texts:
        """Return the cells of one column, in all rows or in some, which must be ascending."""
        size = len(self.lines) if rows is None else len(rows)
        starts, ends = np.empty((2, size), dtype=np.int32 if len(self._data) < 2**31 else np.int64)
        first = filled = 0
        for offset, own_starts, own_ends in self._blocks:
            last = first + len(own_starts)
            own = slice(None) if rows is None else rows[filled : rows.searchsorted(last)] - first
            part = slice(filled, filled + len(own_starts[own, index]))
            starts[part], ends[part] = own_starts[own, index], own_ends[own, index]
            starts[part] += offset
            ends[part] += offset
            first, filled = last, part.stop
            if filled == size:
                break
        return Texts(self._data, starts, ends)

    def read_head(self, index: int, size: int) -> list[str]:
        """Return the first cells of a column."""
        if len(self._heads.get(index, ())) < size:
            self._heads[index] = list(self.read_column(index, np.arange(size)))
        return self._heads.get(index, [])[:size]
