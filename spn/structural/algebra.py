"""Exact sparse rank and null space computation over the integers.

Elimination is fraction-free (Bareiss 1968). Rows are divided by their greatest common divisor
instead of the previous pivot, which keeps the entries of sparse rows small.
"""

import math
from collections.abc import Iterable, Mapping

from spn.core.grouping import group_pairs
from spn.structural.incidence import Vector

Row = dict[int, int]
STEPS_PER_SECOND = 5_000_000  # steps that count as a second
ENTRY = 4  # steps for an entry of a vector; a place of a set takes one


class StepLimitError(Exception):
    """The step budget is exhausted. Handled within this package."""


class StepBudget:
    """A deterministic work budget, in nominal seconds of ``STEPS_PER_SECOND`` steps.

    Counting steps makes results independent of the machine and its load.
    """

    def __init__(self, seconds: float) -> None:
        self.left = seconds * STEPS_PER_SECOND

    def spend(self, steps: int) -> None:
        """Deduct steps; raise :class:`StepLimitError` if the budget is exhausted."""
        self.left -= steps
        if self.left < 0:
            raise StepLimitError


def primitive(row: Mapping[int, int]) -> Row:
    """Drop the zeros of a row and divide it by its greatest common divisor."""
    nonzero = {k: v for k, v in row.items() if v}
    divisor = math.gcd(*nonzero.values())
    return nonzero if divisor <= 1 else {k: v // divisor for k, v in nonzero.items()}


def linear_combination(x: Vector, a: int, y: Vector, b: int) -> Row:
    """Return the primitive vector in the direction of a x + b y."""
    total = {k: a * v for k, v in x.items()} if a != 1 else dict(x)
    for k, v in y.items():
        total[k] = total.get(k, 0) + b * v
    return primitive(total)


def row_reduce(rows: Iterable[Vector], clock: StepBudget) -> dict[int, Row]:
    """Compute the reduced row echelon form, keyed by pivot; may raise :class:`StepLimitError`."""
    echelon: dict[int, Row] = {}
    users: dict[int, set[int]] = {}  # column -> pivots of the rows with an entry there
    for original in sorted(rows, key=len):
        clock.spend(ENTRY * len(original))
        row = primitive(original)
        for pivot in [k for k in row if k in echelon]:
            row = _eliminate(row, echelon[pivot], pivot, clock)
        if not row:
            continue
        pivot = min(row, key=lambda k: (abs(row[k]), len(users.get(k, ())), k))
        for other in sorted(users.get(pivot, ())):
            old = echelon[other]
            echelon[other] = _eliminate(old, row, pivot, clock)
            _update_column_index(users, other, old, echelon[other])
        echelon[pivot] = row
        _update_column_index(users, pivot, {}, row)
    return echelon


def _eliminate(row: Row, by: Row, pivot: int, clock: StepBudget) -> Row:
    """Eliminate the pivot entry of ``row`` with a multiple of ``by``."""
    a = by[pivot]
    b = row[pivot]
    divisor = math.gcd(a, b)
    a = a // divisor
    b = b // divisor
    clock.spend(ENTRY * (len(row) + len(by)) * _words(a * b))
    return linear_combination(row, abs(a), by, -b if a > 0 else b)


def _words(number: int) -> int:
    """Return the size of an integer in 64-bit words."""
    return 1 + number.bit_length() // 64


def _update_column_index(users: dict[int, set[int]], pivot: int, old: Row, new: Row) -> None:
    for k in old.keys() - new.keys():
        users[k].discard(pivot)
    for k in new.keys() - old.keys():
        users.setdefault(k, set()).add(pivot)


def kernel(rows: Iterable[Vector], variables: Iterable[int], clock: StepBudget) -> list[Row]:
    """Return a basis of the rational null space; may raise :class:`StepLimitError`.

    There is one primitive integer vector per free variable, with a positive first entry.
    """
    echelon = row_reduce(rows, clock)
    at = group_pairs((k, pivot) for pivot, row in echelon.items() for k in row if k != pivot)
    basis = []
    for free in variables:
        if free in echelon:
            continue
        pivots = at.get(free, ())
        scale = math.lcm(*(abs(echelon[p][p]) for p in pivots))
        clock.spend(ENTRY * (1 + len(pivots)) * _words(scale))
        vector = {free: scale, **{p: -echelon[p][free] * (scale // echelon[p][p]) for p in pivots}}
        basis.append(_positive_first(primitive(vector)))
    return basis


def _positive_first(vector: Row) -> Row:
    ordered = dict(sorted(vector.items()))
    return ordered if next(iter(ordered.values())) > 0 else {k: -v for k, v in ordered.items()}


def product(x: Vector, y: Vector) -> int:
    """Return the dot product of two sparse integer vectors."""
    if len(y) < len(x):
        x, y = y, x
    return sum(v * y.get(k, 0) for k, v in x.items())
