"""Markings packed into 64-bit words, with one bit field per place."""

from collections.abc import Iterator, Sequence
from functools import lru_cache
from typing import Any

import numpy as np
from numpy.typing import NDArray

from spn.core.arrays import Ints
from spn.core.immutable import immutable

WORD = 64
MAX_FIELD_BITS = 63  # bits of a field: the largest int64
ROWS = 100_000  # unpacked at a time
MAX_UNPACKED = 5_000_000  # token counts in these rows
CACHED_ROWS = 1 << 14  # whose columns are scanned while they are in the processor's cache


@immutable()
class Fields:
    """Bit layout of a packed marking of ``width`` words.

    ``table`` has shape (places, 3) and holds the word index, shift and mask. If ``guarded``, a
    spare bit above each field allows word-parallel comparison and addition.
    """

    table: Ints
    width: int
    guarded: bool = False

    @property
    def most(self) -> Ints:
        """The largest token count that fits in each field."""
        most: Ints = self.table[:, 2]
        return most

    def pack(self, rows: Ints) -> Ints:
        """Pack markings of shape (n, places) that fit the fields into words, shape (n, width)."""
        words = np.zeros((len(rows), self.width), dtype=np.int64)
        for p, (word, shift, _) in enumerate(self.table.tolist()):
            words[:, word] |= rows[:, p] << shift
        return words


def fields(most: Sequence[int]) -> Fields:
    """Lay out fields for token bounds below 2^63, with guard bits if they cost no word."""
    return _fit(tuple(min(MAX_FIELD_BITS, max(1, int(k).bit_length())) for k in most))


@lru_cache(maxsize=16)
def _fit(bits: tuple[int, ...]) -> Fields:
    plain = _lay_out(bits, 0)
    guarded = _lay_out(bits, 1)
    return guarded if guarded.width <= plain.width else plain


def _lay_out(bits: Sequence[int], guard: int) -> Fields:
    """Assign fields to words by first-fit decreasing."""
    table = np.zeros((len(bits), 3), dtype=np.int64)
    free: list[int] = []
    word = size = 0
    for p in sorted(range(len(bits)), key=lambda p: -bits[p]):
        first = word if bits[p] + guard == size else 0  # earlier words are too full for this size
        size = bits[p] + guard
        word = next((w for w in range(first, len(free)) if free[w] >= size), len(free))
        if word == len(free):
            free.append(WORD)
        table[p] = word, WORD - free[word], (1 << bits[p]) - 1
        free[word] -= size
    return Fields(table, max(1, len(free)), guarded=guard > 0)


@immutable(eq=False)
class Markings:
    """Packed markings, stored in ``words`` of shape (markings, width).

    Indexing unpacks only the selected rows. ``m[i]`` is an int64 array of shape (places,), and
    ``m[rows]`` has shape (rows, places).
    """

    words: Ints
    fields: Fields

    def __len__(self) -> int:
        return len(self.words)

    @property
    def places(self) -> int:
        """The number of places."""
        return len(self.fields.table)

    @property
    def shape(self) -> tuple[int, int]:
        """The shape of the unpacked array: (markings, places)."""
        return len(self.words), self.places

    @property
    def size(self) -> int:
        """The number of entries in the unpacked array."""
        return len(self.words) * self.places

    def column(self, place: int) -> Ints:
        """Return the token count of one place in every marking."""
        word, shift, mask = self.fields.table[place].tolist()
        tokens: Ints = (self.words[:, word] >> shift) & mask
        return tokens

    def columns(self, places: Sequence[int]) -> Ints:
        """Return the token counts of selected places, shape (markings, places)."""
        tokens = np.empty((len(self), len(places)), dtype=np.int64)
        for k, p in enumerate(places):
            tokens[:, k] = self.column(p)
        return tokens

    def rows(self, at: Any) -> Markings:
        """Select markings without unpacking them."""
        return Markings(self.words[at], self.fields)

    def first(self, places: int) -> Markings:
        """Project the markings onto the first ``places`` places."""
        return Markings(
            self.words, Fields(self.fields.table[:places], self.fields.width, self.fields.guarded)
        )

    def blocks(self) -> Iterator[tuple[int, Ints]]:
        """Yield (start index, unpacked markings) in blocks."""
        rows = min(ROWS, 1 + MAX_UNPACKED // max(1, self.places))
        for begin in range(0, len(self), rows):
            yield begin, self[begin : begin + rows]

    def most(self) -> Ints:
        """Return the maximum token count of each place."""
        most = np.zeros(self.places, dtype=np.int64)
        for begin in range(0, len(self), CACHED_ROWS):
            block = Markings(
                np.asfortranarray(self.words[begin : begin + CACHED_ROWS]), self.fields
            )
            most[:] = np.maximum(most, [block.column(p).max() for p in range(self.places)])
        return most

    def __getitem__(self, at: Any) -> Ints:
        if isinstance(at, tuple):
            rows, places = at
            return self[rows][..., places]
        words = self.words[at]
        word, shift, mask = self.fields.table.T
        tokens: Ints = (words[..., word] >> shift) & mask
        return tokens

    def __array__(self, dtype: Any = None, copy: bool | None = None) -> NDArray[Any]:
        return np.asarray(self[:], dtype=dtype)

    def tolist(self) -> list[list[int]]:
        """Unpack all markings into lists of token counts."""
        tokens: list[list[int]] = self[:].tolist()
        return tokens


def pack_markings(rows: Ints) -> Markings:
    """Pack a non-negative array of shape (markings, places) into minimal fields."""
    packing = fields(rows.max(axis=0).tolist() if len(rows) else [1] * rows.shape[1])
    return Markings(packing.pack(rows), packing)
