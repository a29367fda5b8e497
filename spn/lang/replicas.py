"""The search for interchangeable replicas while a file is expanded.

A range such as ``1..workers`` starts as a single class, and every loop over it runs once per class.
The loop variable may select the replica's own nodes. In arithmetic it is a NumPy array with the
indices of all members. If a result differs between them, as ``slowdown[i]`` may, the class is split
and the expansion is repeated. ``i mod workers + 1`` differs for all members, so a ring is not folded.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray

from spn.core.net.folding import ReplicaClass
from spn.lang.syntax import ast

MAX_REPLICAS = 2**24

Vector = NDArray[Any]  # one value for each member of a class


class NotSymmetricError(Exception):
    """The members of a range cannot be described by representatives."""


class Partition:
    """The classes of a range, and the differences between members that were found so far.

    ``names`` holds the spellings of the range's end, which a component may receive as an argument.
    """

    def __init__(self, written: ast.Range, indices: range) -> None:
        self.written = written
        self.indices = indices
        self.names = {written.high.span.text}
        self.classes: tuple[ReplicaClass, ...] = (ReplicaClass("*", indices),)
        self._groups: dict[ReplicaClass, Vector] = {}

    def covers(self, written: ast.Range, indices: range) -> bool:
        """Return whether a range is the folded one."""
        return indices == self.indices and written.high.span.text in self.names

    def find_class(self, index: int) -> ReplicaClass | None:
        """Return the class of an index, if it is in the range."""
        return next((c for c in self.classes if index in c.indices), None)

    def split(self, replicas: ReplicaClass, values: Vector) -> None:
        """Note that only the members with equal values can stay in one class."""
        _, groups = find_distinct(values)
        if replicas in self._groups:
            _, groups = find_distinct(groups * replicas.count + self._groups[replicas])
        if groups.max() + 1 == len(self.indices):
            raise NotSymmetricError
        self._groups[replicas] = groups

    def has_splits(self) -> bool:
        """Return whether the members of some class have turned out to differ."""
        return bool(self._groups)

    def refine(self) -> None:
        """Apply the splits."""
        parts = [c.indices for c in self.classes if c not in self._groups]
        for replicas, groups in self._groups.items():
            members = list_members(replicas)
            parts += [_compact(members[groups == k]) for k in range(groups.max() + 1)]
        self._groups.clear()
        parts.sort(key=lambda indices: indices[0])
        self.classes = tuple(ReplicaClass(f"{indices[0]}*", indices) for indices in parts)


def _compact(indices: Vector) -> Sequence[int]:
    span = range(int(indices[0]), int(indices[-1]) + 1)
    return span if len(span) == len(indices) else tuple(indices.tolist())


def list_members(replicas: ReplicaClass) -> Vector:
    """Return the indices of a class."""
    if isinstance(replicas.indices, range):
        return np.arange(replicas.indices.start, replicas.indices.stop)
    return np.array(replicas.indices)


def find_distinct(values: Vector) -> tuple[list[Any], Vector]:
    """Return the distinct values, and the position of each element among them."""
    if values.dtype != object:
        distinct, positions = np.unique(values, return_inverse=True)
        return distinct.tolist(), positions
    # Fractions hash slowly, and equal ones are mostly the same object.
    ids = np.fromiter(map(id, values), np.intp)
    _, first, positions = np.unique(ids, return_index=True, return_inverse=True)
    numbers: dict[Any, int] = {}
    merged = np.array([numbers.setdefault(value, len(numbers)) for value in values[first]])
    return list(numbers), merged[positions]


def collapse(values: Vector) -> Any:
    """Return the common value of all members, or else the vector."""
    if values.dtype == object:
        is_uniform = len(find_distinct(values)[0]) == 1
    else:
        is_uniform = values.min() == values.max()
    return values.item(0) if is_uniform else values


def map_members(function: Callable[..., Any], *arguments: Any) -> Any:
    """Apply a function of numbers for each member."""
    return collapse(np.frompyfunc(function, len(arguments), 1)(*arguments))


def list_candidates(statements: Sequence[ast.Statement]) -> list[ast.Range]:
    """Return the outermost ranges of instances, or else of transitions, once for each spelling."""
    ranges: dict[tuple[str, str], ast.Range] = {}
    for kind in (ast.Use, ast.Transition):
        for r in _find_outermost(statements, kind, None):
            ranges.setdefault((r.low.span.text, r.high.span.text), r)
        if ranges:
            break
    return list(ranges.values())


def _find_outermost(
    statements: Iterable[ast.Statement], kind: type, loop: ast.Range | None
) -> Iterator[ast.Range]:
    for s in statements:
        if isinstance(s, ast.Use | ast.Transition) and isinstance(s, kind):
            yield from [r for r in (loop, *s.index) if isinstance(r, ast.Range)][:1]
        elif isinstance(s, ast.For):
            yield from _find_outermost(s.body, kind, loop or s.range)
        elif isinstance(s, ast.If):
            yield from _find_outermost(ast.child_statements(s), kind, loop)
