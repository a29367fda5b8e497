"""Nets in which one representative stands for each class of interchangeable replicas.

With 1,024 equal workers, the *folded* net has the single worker ``worker[*]``. If workers 1 to 24 are
slower, it has ``worker[1*]`` and ``worker[25*]``. A node either belongs to a class or is *shared*.

- A transition of a class uses shared nodes and those of its own replica.
- An arc or a reset from a shared transition to a node of a class concerns every replica.
- An :class:`Aggregate` combines an expression over all replicas of a class.
- Elsewhere in a measure or property, a node of a class belongs to one fixed replica.

:func:`spn.core.model.get_folded` returns this form of a model.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import field, fields, replace
from typing import TYPE_CHECKING, Any, Self, SupportsIndex, TypeVar

from spn.core.expr.nodes import Atom, BinaryOp, Function, Node, rebuild_expression
from spn.core.immutable import immutable


@immutable()
class ReplicaClass:
    """The replicas with some ``indices``. In names, the ``label`` takes the place of the index."""

    label: str
    indices: Sequence[int] = field(hash=False, repr=False)

    @property
    def count(self) -> int:
        """The number of replicas."""
        return len(self.indices)

    def __str__(self) -> str:
        return self.label


@immutable()
class Folding:
    """The classes of a folded net.

    Attributes
    ----------
    low, high : str
        The ends of the folded range as they are written, such as "1" and "workers". Commas
        separate those of several ranges.
    classes : tuple of ReplicaClass
        A partition of these ranges.
    owners : mapping of str to ReplicaClass
        The class of each place, link, transition and shared draw that has one, by name.
    """

    low: str
    high: str
    classes: tuple[ReplicaClass, ...]
    owners: Mapping[str, ReplicaClass] = field(compare=False, repr=False)

    def count(self, name: str) -> int:
        """Return the number of nodes for which a node stands."""
        owner = self.owners.get(name)
        return owner.count if owner else 1


@immutable()
class Aggregate(Atom):
    """The sum, conjunction, disjunction, minimum or maximum of ``body`` over a class.

    The body reads shared places and those of one replica of the class.
    """

    op: BinaryOp | Function
    replicas: ReplicaClass
    body: Node


def assume_equal_markings(node: Node) -> Node:
    """Rewrite the aggregates in an expression for replicas that all have the same marking."""
    if not isinstance(node, Aggregate):
        return rebuild_expression(node, assume_equal_markings)
    return node.replicas.count * node.body if node.op is BinaryOp.ADD else node.body


class Unfoldable:
    """Base of dataclasses with fields that are written out for all replicas only on first use."""

    __slots__ = ("_deferred", "_folded", "_unfold")

    @property
    def folded(self) -> Self | None:
        """The folded form, if there is one. A modified copy has none."""
        return getattr(self, "_folded", None)

    def defer_unfolding(self, unfold: Callable[[], Self], *names: str) -> Self:
        """Return a copy of this folded object that takes the fields `names` from ``unfold()``."""
        copy = object.__new__(type(self))
        record: Any = self
        known = {f.name: getattr(self, f.name) for f in fields(record) if f.name not in names}
        if "folding" in known:
            known["folding"] = None
        for name, value in {
            **known,
            "_folded": self,
            "_unfold": unfold,
            "_deferred": names,
        }.items():
            object.__setattr__(copy, name, value)
        return copy

    def __reduce_ex__(self, protocol: SupportsIndex) -> str | tuple[Any, ...]:
        # Another process must get the folded form too, or it would choose another method.
        if self.folded is None:
            return super().__reduce_ex__(protocol)
        record: Any = self
        if hasattr(self, "_unfold"):
            return self.folded.defer_unfolding, (record._unfold, *record._deferred)
        return attach_folded, (replace(record), self.folded)

    if not TYPE_CHECKING:  # The type checker would accept any attribute.

        def __getattr__(self, name):
            if name not in self.__dataclass_fields__:
                raise AttributeError(f"{type(self).__name__!r} object has no attribute {name!r}")
            value = getattr(self._unfold(), name)
            object.__setattr__(self, name, value)
            return value


T = TypeVar("T", bound=Unfoldable)


def attach_folded(unfolded: T, folded: T) -> T:
    """Give a new object its folded form, and return it."""
    object.__setattr__(unfolded, "_folded", folded)
    return unfolded
