"""A column of cells in one buffer, on which NumPy works without a Python object for each cell."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cached_property
from itertools import chain
from typing import overload

import numpy as np
from numpy.typing import NDArray

from spn.core.arrays import Flags, Ints

Buffer = bytes | bytearray
Bytes = NDArray[np.uint8]

MAX_WIDTH = 64  # bytes of a cell that NumPy looks at
PADDING = bytes(MAX_WIDTH)  # ends each buffer, so that this many bytes follow every start
_DIGITS_TO_ZERO = bytes.maketrans(b"123456789", b"0" * 9)
_MASKS = np.tri(MAX_WIDTH + 1, MAX_WIDTH, -1, dtype=np.uint8) * np.uint8(255)  # by length
_MULTIPLIER = np.uint64(0x9E3779B97F4A7C15)  # of Fibonacci hashing
_SLOT_BITS = 14  # of the table of hashes
_BATCH = 1 << 14  # cells whose temporary arrays fit into the processor's cache


def pack(cells: Sequence[str]) -> tuple[bytes, Ints, Ints]:
    """Return some cells in UTF-8, and where each starts and ends."""
    joined = "".join(cells)
    parts = cells if joined.isascii() else [c.encode(errors="surrogatepass") for c in cells]
    lengths = np.fromiter(map(len, parts), np.int64, len(cells))
    ends = np.cumsum(lengths)
    return joined.encode(errors="surrogatepass"), ends - lengths, ends


class Texts(Sequence[str]):
    """The cells ``data[start:end]``, in UTF-8. The buffer ends with ``PADDING``."""

    def __init__(self, data: Buffer, starts: Ints, ends: Ints) -> None:
        self.data = data
        self.starts = starts
        self.ends = ends

    @staticmethod
    def of(cells: Sequence[str]) -> Texts:
        """Return any sequence of cells as `Texts`."""
        if isinstance(cells, Texts):
            return cells
        data, starts, ends = pack(cells)
        return Texts(data + PADDING, starts, ends)

    def __len__(self) -> int:
        return len(self.starts)

    @overload
    def __getitem__(self, index: int) -> str: ...
    @overload
    def __getitem__(self, index: slice | Ints | Flags) -> Texts: ...
    def __getitem__(self, index: int | slice | Ints | Flags) -> str | Texts:
        if isinstance(index, slice | np.ndarray):
            return Texts(self.data, self.starts[index], self.ends[index])
        return self.data[self.starts[index] : self.ends[index]].decode(errors="surrogatepass")

    def __iter__(self) -> Iterator[str]:
        return chain.from_iterable(part._decode() for _, part in self._split())

    def _decode(self) -> list[str]:
        data = self.data
        bounds = zip(self.starts.tolist(), self.ends.tolist(), strict=True)
        return [data[start:end].decode("utf_8", "surrogatepass") for start, end in bounds]

    def _split(self) -> Iterator[tuple[slice, Texts]]:
        for first in range(0, len(self), _BATCH):
            rows = slice(first, first + _BATCH)
            yield rows, self[rows]

    def read_bytes(self, width: int, rows: Ints | slice = slice(None)) -> Bytes:
        """Return `width` bytes from the start of each cell, which may reach beyond its end."""
        windows = np.ndarray(len(self.data) - width + 1, f"V{width}", self.data, strides=(1,))
        cells: Bytes = windows[self.starts[rows]].view(np.uint8).reshape(-1, width)
        return cells

    def read_padded(self, width: int) -> Bytes:
        """Return the first `width` bytes of each cell, padded with zeros."""
        cells = self.read_bytes(width)
        cells &= _MASKS[:, :width].take(np.minimum(self.ends - self.starts, width), axis=0)
        return cells

    @cached_property
    def distinct(self) -> tuple[list[str], Ints]:
        """The distinct cells in order of appearance, and the position of each cell among them."""
        return self._factorise(None)

    @cached_property
    def forms(self) -> tuple[list[str], Ints]:
        """As `distinct`, with 0 for each digit. A column of numbers or dates has few such forms."""
        return self._factorise(_DIGITS_TO_ZERO)

    def test(self, predicate: Callable[[str], object]) -> Flags:
        """Return which cells meet a condition, which is evaluated once for each distinct cell."""
        cells, codes = self.distinct
        meets: Flags = np.array([bool(predicate(cell)) for cell in cells], dtype=bool).take(codes)
        return meets

    def group_by_form(self, accepts: Callable[[str], object]) -> Iterator[tuple[str, Ints, Bytes]]:
        """Yield each form that is accepted, with its rows and the bytes of their cells."""
        forms, codes = self.forms
        accepted = [(code, form) for code, form in enumerate(forms) if accepts(form)]
        size = _BATCH * (1 + len(accepted) // 16)  # Each form must get enough rows to pay off.
        for first in range(0, len(self), size):
            for code, form in accepted:
                if len(rows := first + np.flatnonzero(codes[first : first + size] == code)):
                    yield form, rows, self.read_bytes(len(form.encode()), rows)

    def _factorise(self, table: bytes | None) -> tuple[list[str], Ints]:
        positions: dict[Buffer, int] = {}
        codes = np.empty(len(self), dtype=np.int32)
        for rows, part in self._split():
            first, groups = part._group_equal_cells(table)
            bounds = zip(part.starts[first].tolist(), part.ends[first].tolist(), strict=True)
            cells = (bytes(self.data[start:end]).translate(table) for start, end in bounds)
            codes[rows] = np.array([positions.setdefault(c, len(positions)) for c in cells])[groups]
        return [cell.decode(errors="surrogatepass") for cell in positions], codes

    def _group_equal_cells(self, table: bytes | None) -> tuple[Ints, Ints]:
        """Return the first row of each group, and each row's group. Equal cells may be in several."""
        lengths = self.ends - self.starts
        rows = np.arange(len(self))
        width = max(int(lengths.max()), 1)
        if width > MAX_WIDTH:
            return rows, rows
        cells = self.read_padded(width + -width % 8).tobytes()
        flat = np.frombuffer(cells.translate(table) if table else cells, np.uint64)
        words = flat.reshape(len(self), -1)
        hashes = lengths.astype(np.uint64)
        for column in words.T:
            hashes = (hashes ^ column) * _MULTIPLIER
            hashes ^= hashes >> np.uint64(32)
        slots = (hashes * _MULTIPLIER >> np.uint64(64 - _SLOT_BITS)).astype(np.intp)
        first = np.full(1 << _SLOT_BITS, len(self))
        np.minimum.at(first, slots, rows)
        leaders = first[slots]
        # A cell that merely shares its slot with another forms a group of its own.
        strays = np.flatnonzero(words.take(leaders, axis=0) != words) // words.shape[1]
        leaders[strays] = strays
        leaders = np.where(lengths[leaders] == lengths, leaders, rows)
        is_leader = leaders == rows
        return rows[is_leader], (np.cumsum(is_leader) - 1)[leaders]


def read_digits[T: np.integer](cells: Bytes, positions: Iterable[int], kind: type[T]) -> NDArray[T]:
    """Return the integers whose digits are at some positions of each cell."""
    values = np.zeros(len(cells), dtype=kind)
    for position in positions:
        np.multiply(values, 10, out=values)
        np.add(values, cells[:, position] & np.uint8(15), out=values)
    return values
