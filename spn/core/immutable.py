"""The decorator for immutable dataclasses, which keeps the start of every command short.

For each frozen dataclass, Python generates and compiles six methods when its module is imported.
With hundreds of such classes, that was half the time of solving a small net. Here, each class gets
only its own ``__init__``. The code that compares, hashes and prints it is written once, below.
"""

from collections.abc import Callable, Sequence
from dataclasses import Field, dataclass, field, fields
from operator import attrgetter
from typing import Any, cast, dataclass_transform

# Checkpoints recognise a model and its options by digests of their fields. A new field of such a
# class is declared as ``field(default=..., metadata=ADDED)``. It then counts only if it is set.
ADDED = {"added": True}
# A field that caches must tell apart, but that changes no result, is left out of the digests.
REMARK = {"remark": True}


@dataclass_transform(frozen_default=True, field_specifiers=(field,))
def immutable[T](
    *,
    kw_only: bool = False,
    slots: bool = True,
    eq: bool = True,
    repr: bool = True,  # noqa: A002 (as in dataclass)
    enforced: bool = False,
) -> Callable[[type[T]], type[T]]:
    """Declare a dataclass whose instances the type checker does not allow to change.

    Parameters
    ----------
    kw_only, slots, eq, repr : bool
        As for :func:`dataclasses.dataclass`.
    enforced : bool
        Whether an assignment also fails at run time. This triples the cost of creating an instance,
        so it is for the classes that users handle, such as nets and results.
    """

    def decorate(cls: type[T]) -> type[T]:
        defined = set(vars(cls))
        result: Any = dataclass(
            cls, kw_only=kw_only, slots=slots, frozen=enforced, eq=False, repr=False
        )
        if repr and "__repr__" not in defined:
            result.__repr__ = _represent
        if eq and "__eq__" not in defined:
            result.__eq__ = _create_equality([f for f in fields(result) if f.compare])
        # Python sets the hash of a class that defines only __eq__ to None.
        if eq and vars(cls).get("__hash__") is None:
            result.__hash__ = _create_hash([f for f in fields(result) if _is_hashed(f)])
        return cast("type[T]", result)

    return decorate


def is_unset(f: Field[Any], value: object) -> bool:
    """Return whether a field was added after the first stored digests, and has its default."""
    return f.metadata == ADDED and value == f.default


def _represent(self: Any) -> str:
    shown = (f"{f.name}={getattr(self, f.name)!r}" for f in fields(self) if f.repr)
    return f"{type(self).__qualname__}({', '.join(shown)})"


def _is_hashed(f: Field[Any]) -> bool:
    return f.compare if f.hash is None else f.hash


def _create_getter(selected: Sequence[Field[Any]]) -> Callable[[object], tuple[object, ...]]:
    """Return a function that gives the values of some fields as a tuple, however many they are."""
    if not selected:
        return lambda _: ()
    get_values = attrgetter(*(f.name for f in selected))
    if len(selected) == 1:
        return lambda instance: (get_values(instance),)
    return get_values


def _create_equality(compared: Sequence[Field[Any]]) -> Callable[[object, object], Any]:
    get_values = _create_getter(compared)

    def is_equal(self: object, other: object) -> Any:
        if other.__class__ is not self.__class__:
            return NotImplemented
        return get_values(self) == get_values(other)

    return is_equal


def _create_hash(hashed: Sequence[Field[Any]]) -> Callable[[object], int]:
    get_values = _create_getter(hashed)
    return lambda self: hash(get_values(self))
