"""Nets in which one representative stands for each class of interchangeable replicas.

With 1,024 equal workers, the *folded* net has the single worker ``worker[*]``. If workers 1 to 24 are
slower, it has ``worker[1*]`` and ``worker[25*]``. A node either belongs to a class or is *shared*.

- A transition of a class uses shared nodes and those of its own replica.
- An arc or a reset from a shared transition to a node of a class concerns every replica.
- An :class:`Aggregate` combines an expression over all replicas of a class.
- Elsewhere in a measure or property, a node of a class belongs to one fixed replica.

Loading a file builds the folded net, at a cost that does not grow with the workers. Writing out every
replica is called *unfolding*, and takes seconds for thousands of workers. An analysis therefore says
which form it needs::

    model.net.folded     # one representative per class, or None if there are no replicas
    model.net.unfold()   # all replicas; the first call builds them

:func:`spn.core.model.get_folded` returns the folded form of a whole model, with its measures.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import field, fields, replace
from typing import TYPE_CHECKING, Any, ClassVar, Self, SupportsIndex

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
        The class of each place, link, transition and shared draw that has one, by name. A shared
        draw is one random value that several transitions use, as the layers of one step do.
    """

    low: str
    high: str
    classes: tuple[ReplicaClass, ...]
    owners: Mapping[str, ReplicaClass] = field(compare=False, repr=False)

    def count(self, name: str) -> int:
        """Return the number of nodes for which a node stands."""
        owner = self.owners.get(name)
        return owner.count if owner else 1

    def list_copies(self, name: str) -> list[str]:
        """Return the names of the nodes for which a node stands, such as ``up[1]`` and ``up[2]``."""
        if name not in self.owners:
            return [name]
        owner = self.owners[name]
        around_label = re.split(rf"(?<=[\[,]){re.escape(owner.label)}(?=[,\]])", name)
        return [str(index).join(around_label) for index in owner.indices]


@immutable()
class Aggregate(Atom):
    """The sum, conjunction, disjunction, minimum or maximum of ``body`` over a class.

    The body reads shared places and those of one replica of the class.
    """

    op: BinaryOp | Function
    replicas: ReplicaClass
    body: Node


def assume_equal_markings(node: Node) -> Node:
    """Rewrite the aggregates in an expression for replicas that all have the same marking.

    That is so in the initial marking. It also suits the mean of a sum, since replicas have equal means.
    """
    if not isinstance(node, Aggregate):
        return rebuild_expression(node, assume_equal_markings)
    return node.replicas.count * node.body if node.op is BinaryOp.ADD else node.body


class Unfoldable:
    """Base of the parts of a model that have two forms: nets, measures, properties and expectations.

    The object in a loaded model stands for the unfolded form. Its fields that mention every replica,
    such as ``places``, are *deferred*: they have no value until :meth:`unfold` is called. All parts of
    a model are built together, so after ``model.net.unfold()`` its measures can be read too.

    A user who inspects ``model.net.places`` of a small model should not have to know about folding.
    Such an *implicit* read therefore unfolds the model as well, but raises E0431 instead of building
    more than 50,000 nodes.
    The package itself never relies on this, as tests/lang/test_unfolding.py checks.
    """

    # These slots are unset in an object without a folded form. They are no dataclass fields, so
    # `dataclasses.replace` drops them: the folded form would not describe the modified copy.
    __slots__ = ("_build", "_deferred", "_folded")
    if TYPE_CHECKING:
        __dataclass_fields__: ClassVar[dict[str, Any]]
        _build: Callable[[bool], Self]
        _deferred: tuple[str, ...]

    @property
    def folded(self) -> Self | None:
        """The folded form, if there is one. A modified copy has none."""
        return getattr(self, "_folded", None)

    @property
    def compact(self) -> Self:
        """The folded form if there is one, and otherwise this object. Reading it unfolds nothing."""
        return self.folded or self

    def unfold(self) -> Self:
        """Write out all replicas, unless that has been done, and return this same object.

        Raises
        ------
        ModelError
            If the net would have more than 500,000 nodes (E0431).
        """
        if hasattr(self, "_build"):
            self._fill_deferred(is_explicit=True)
        return self

    def _fill_deferred(self, is_explicit: bool) -> None:
        unfolded = self._build(is_explicit)
        for name in self._deferred:
            object.__setattr__(self, name, getattr(unfolded, name))

    def defer_unfolding(self, build: Callable[[bool], Self], *deferred: str) -> Self:
        """Return the unfolded counterpart of this folded object, without building it yet.

        ``build(is_explicit)`` will supply the `deferred` fields. The others are copied.
        """
        values = {f.name: getattr(self, f.name) for f in fields(self) if f.name not in deferred}
        if "folding" in values:  # Only a folded net has classes.
            values["folding"] = None
        values |= {"_folded": self, "_build": build, "_deferred": deferred}
        # The constructor would give the deferred fields their defaults, such as no places at all.
        counterpart = object.__new__(type(self))
        for name, value in values.items():
            object.__setattr__(counterpart, name, value)
        return counterpart

    def __reduce_ex__(self, protocol: SupportsIndex) -> str | tuple[Any, ...]:
        # Another process must get the folded form too, or it would choose another method.
        if self.folded is None:
            return super().__reduce_ex__(protocol)
        if hasattr(self, "_build"):  # The recipe is much smaller than the unfolded net.
            return self.folded.defer_unfolding, (self._build, *self._deferred)
        return attach_folded, (replace(self), self.folded)

    if not TYPE_CHECKING:  # The type checker would accept any attribute.

        def __getattr__(self, name):
            """Serve an implicit read. Python calls this only for an attribute without a value."""
            if name not in self.__dataclass_fields__:
                raise AttributeError(f"{type(self).__name__!r} object has no attribute {name!r}")
            self._fill_deferred(is_explicit=False)
            return getattr(self, name)


def attach_folded[T: Unfoldable](unfolded: T, folded: T) -> T:
    """Give a new object its folded form, and return it.

    A sensitivity analysis makes the same change to both forms of a net, and then joins them again.
    """
    object.__setattr__(unfolded, "_folded", folded)
    return unfolded
