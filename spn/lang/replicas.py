"""The search for interchangeable replicas while a file is expanded.

A range such as ``1..workers`` starts as a single class, and every loop over it runs once per class.
The loop variable may select the replica's own nodes. In arithmetic it is a NumPy array with the
indices of all members. If a result differs between them, as ``slowdown[i]`` may, the class is split
and the expansion is repeated. ``i mod workers + 1`` differs for all members, so a ring is not folded.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from spn.core.immutable import immutable
from spn.core.net.folding import ReplicaClass
from spn.lang.syntax import ast

MAX_REPLICAS = 2**24
MAX_CANDIDATES = 2  # ranges that are tried for each purpose

Vector = NDArray[Any]  # one value for each member of a class


class NotSymmetricError(Exception):
    """The members of a range cannot be described by representatives."""


class NamedReplicasError(NotSymmetricError):
    """A file refers to the replicas with some `indices`, as with ``up[1]`` in an arc."""

    def __init__(self, indices: set[int]) -> None:
        self.indices = indices


class FoldingPlan(NamedTuple):
    """One way to fold a file. Elaboration shows whether it fits.

    Attributes
    ----------
    ranges : tuple of Range
        The ranges to fold, such as ``1..fast`` and ``1..slow``.
    parts : tuple of Range
        Ranges that select some replicas of the first, such as ``1..stragglers``.
    members : Range or None
        If the first range counts groups, one that counts the members of all groups in turn. Only
        proofs need this: at a given size, each group becomes a class of members.
    rival : Range or None
        A range that is looped over together with the first, and is tried before it.
    """

    ranges: tuple[ast.Range, ...]
    parts: tuple[ast.Range, ...] = ()
    members: ast.Range | None = None
    rival: ast.Range | None = None


@immutable()
class GroupMember(ReplicaClass):
    """The members at one position, from 1, in each group of a class. Their nodes are the group's."""

    group: ReplicaClass
    position: int


@dataclass(eq=False)
class FoldedRange:
    """A range and its classes.

    ``names`` holds the spellings of the range's end, which a component may receive as an argument.
    The indices in ``written_out`` belong to no class, so their nodes count as shared.
    """

    written: ast.Range
    indices: range
    classes: tuple[ReplicaClass, ...]
    written_out: tuple[int, ...] = ()
    names: set[str] = field(init=False)

    def __post_init__(self) -> None:
        self.names = {self.written.high.span.text}


def create_label(number: int) -> str:
    """Return the labels ``*``, ``*'``, ``*''`` and so on."""
    return "*" + "'" * number


class Partition:
    """The classes of some ranges, and the differences between members that were found so far."""

    def __init__(
        self, plan: FoldingPlan, ranges: Sequence[FoldedRange], group_size: int = 0
    ) -> None:
        self.plan = plan
        self.ranges = ranges
        self.group_size = group_size
        self._groups: dict[ReplicaClass, Vector] = {}

    @property
    def classes(self) -> tuple[ReplicaClass, ...]:
        """The classes of all ranges."""
        return tuple(replicas for r in self.ranges for replicas in r.classes)

    def select(self, written: ast.Range, indices: range) -> Sequence[int | ReplicaClass]:
        """Return the classes that make up a range, or its indices if it is not folded."""
        for r in self.ranges:
            if indices == r.indices and written.high.span.text in r.names:
                return (*r.classes, *r.written_out)
        whole = self.ranges[0].indices
        if self.is_part(written) and whole.start <= indices.start <= indices.stop <= whole.stop:
            for replicas in self.classes:
                members = list_members(replicas)
                is_inside = (indices.start <= members) & (members < indices.stop)
                if is_inside.any() and not is_inside.all():
                    self.split(replicas, is_inside)
            return [replicas for replicas in self.classes if replicas.indices[0] in indices]
        return indices

    def is_part(self, written: ast.Range) -> bool:
        """Return whether a range is spelled like one of the plan's parts."""
        return _spell(written) in map(_spell, self.plan.parts)

    def counts_members(self, written: ast.Range) -> bool:
        """Return whether a range is spelled like that of the members of all groups."""
        return self.plan.members is not None and _spell(written) == _spell(self.plan.members)

    def get_member(self, group: ReplicaClass, position: int) -> GroupMember:
        """Return the members at a position in the groups of a class."""
        label = f"{group}:{position}" if self.group_size > 1 else group.label
        return GroupMember(label, group.indices, group, position)

    def find_range(self, label: object) -> FoldedRange | None:
        """Return the range that has a class with this label."""
        return next((r for r in self.ranges if any(c.label == label for c in r.classes)), None)

    def list_representatives(self, index: int) -> Iterator[tuple[str, ReplicaClass, int]]:
        """Yield each label that may stand for an index, with its class and the replica in that."""
        for r in self.ranges:
            if index in r.indices and index not in r.written_out:
                replicas = next(c for c in r.classes if index in c.indices)
                yield replicas.label, replicas, index
        if 1 <= index <= self.group_size:
            yield self.get_member(self.classes[0], index).label, self.classes[0], 1

    def split(self, replicas: ReplicaClass, values: Vector) -> None:
        """Note that only the members with equal values can stay in one class."""
        _, groups = find_distinct(values)
        if replicas in self._groups:
            _, groups = find_distinct(groups * replicas.count + self._groups[replicas])
        if any(groups.max() + 1 == len(r.indices) and replicas in r.classes for r in self.ranges):
            raise NotSymmetricError
        self._groups[replicas] = groups

    def has_splits(self) -> bool:
        """Return whether the members of some class have turned out to differ."""
        return bool(self._groups)

    def refine(self) -> None:
        """Apply the splits."""
        for number, r in enumerate(self.ranges):
            parts = [c.indices for c in r.classes if c not in self._groups]
            for replicas in self._groups.keys() & r.classes:
                members = list_members(replicas)
                groups = self._groups[replicas]
                parts += [_compact(members[groups == k]) for k in range(groups.max() + 1)]
            parts.sort(key=lambda indices: indices[0])
            r.classes = tuple(ReplicaClass(f"{x[0]}{create_label(number)}", x) for x in parts)
        self._groups.clear()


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


def list_plans(statements: Sequence[ast.Statement]) -> list[FoldingPlan]:
    """Return the ways in which a file may fold, the best first.

    Replicas are sought in the outermost ranges of instances, or else of transitions.
    """
    nests = list(_list_nests(statements))
    candidates = _list_distinct(ranges[0] for s, ranges in nests if isinstance(s, ast.Use))
    candidates = candidates or _list_distinct(
        ranges[0] for s, ranges in nests if isinstance(s, ast.Transition)
    )
    if not candidates:
        return []
    first = candidates[0]
    # What is looped over together with the replicas, such as their layers, is a part of each.
    ends = [{r.high.span.text for r in ranges} for _, ranges in nests]
    inner = {x for nest in ends if first.high.span.text in nest for x in nest}
    inner.remove(first.high.span.text)
    outermost = _list_distinct([first, *(ranges[0] for _, ranges in nests)])
    others = tuple(r for r in outermost[1:] if r.high.span.text not in inner)
    # A range that is also spelled from another start, as in 2..n, is a sequence.
    spellings = Counter(r.high.span.text for r in candidates)
    sequences = {end for end, count in spellings.items() if count > 1}
    arrays = [r for r in candidates[1:] if r.high.span.text not in inner | sequences]
    plans = [FoldingPlan((first, *arrays))] if arrays else []
    for r in candidates[:MAX_CANDIDATES]:
        plans.append(FoldingPlan((r,), rival=first if r.high.span.text in inner else None))
    if others:
        plans.append(FoldingPlan((first,), parts=others))
    for other in others[:MAX_CANDIDATES]:
        plans += [FoldingPlan((other,), members=first), FoldingPlan((first,), members=other)]
    return plans


def list_ranges(statements: Sequence[ast.Statement]) -> list[ast.Range]:
    """Return all ranges of instances, transitions and joins, once for each spelling."""
    return _list_distinct(r for _, ranges in _list_nests(statements) for r in ranges)


def _spell(written: ast.Range) -> tuple[str, str]:
    return written.low.span.text, written.high.span.text


def _list_distinct(ranges: Iterable[ast.Range]) -> list[ast.Range]:
    distinct: dict[tuple[str, str], ast.Range] = {}
    for written in ranges:
        distinct.setdefault(_spell(written), written)
    return list(distinct.values())


def _list_nests(
    statements: Iterable[ast.Statement], loops: Sequence[ast.Range] = ()
) -> Iterator[tuple[ast.Statement, list[ast.Range]]]:
    """Yield the repeated instances, transitions and joins, with their ranges from the outermost."""
    for s in statements:
        if isinstance(s, ast.For):
            yield from _list_nests(s.body, (*loops, s.range))
        elif isinstance(s, ast.If):
            yield from _list_nests(ast.child_statements(s), loops)
        elif isinstance(s, ast.Use | ast.Transition | ast.Join):
            slots = loops if isinstance(s, ast.Join) else (*loops, *s.index)
            if ranges := [r for r in slots if isinstance(r, ast.Range)]:
                yield s, ranges
