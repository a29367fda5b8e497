"""Coordination mechanisms: model files that declare their traits."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from functools import cache
from pathlib import Path

from spn.core.errors import ModelError, make_error, suggest
from spn.core.resources import folder
from spn.io.loading import find, list_own_declarations, list_traits, overridable_names

# What frameworks call the mechanisms of the library.
_SYNONYMS = {
    "ddp": "all-reduce",
    "allreduce": "all-reduce",
    "zero-1": "zero1",
    "zero-2": "zero2",
    "zero-3": "fsdp",
    "zero3": "fsdp",
}
_FSDP_SETTINGS = ("zero2", "hsdp")  # Inputs.specialise gives their values.


class Trait(StrEnum):
    """The words of a ``traits`` statement; docs/reference/mechanisms.md defines them."""

    DATA_PARALLEL = "data_parallel"
    PIPELINE = "pipeline"
    SERVER = "server"
    COLLECTIVES = "collectives"
    BUCKETS = "buckets"
    BARRIER = "barrier"
    SYNCHRONOUS = "synchronous"
    LOCAL_STEPS = "local_steps"
    SHARDED_OPTIMIZER = "sharded_optimizer"
    SHARDED_PARAMETERS = "sharded_parameters"


@dataclass(frozen=True, slots=True, kw_only=True)
class Mechanism:
    """A model file that a prediction can configure.

    Attributes
    ----------
    name : str
        The name of a bundled mechanism, or the path of a user's file.
    file : Path
        The model file.
    traits : frozenset of Trait
        What the file and its imports declare.
    parameters : frozenset of str
        The parameters and distributions that can be set.
    own_declarations : mapping of str to str
        The text of those that are declared outside the bundled files, by name.
    """

    name: str
    file: Path
    traits: frozenset[Trait]
    parameters: frozenset[str]
    own_declarations: Mapping[str, str] = field(compare=False)

    @property
    def is_bundled(self) -> bool:
        """Whether the file is part of the package."""
        return self.file.is_relative_to(folder("models"))


def canonical_name(name: str) -> str:
    """Return the standard spelling of a mechanism's name; a file name is unchanged."""
    spelling = name.strip().lower().replace("_", "-")
    return name if spelling.endswith(".spn") else _SYNONYMS.get(spelling, spelling)


@cache
def list_mechanisms() -> tuple[str, ...]:
    """Return the names of the bundled mechanisms, except those that only replay a trace."""
    files = (folder("models") / "sgd").glob("*.spn")
    return tuple(sorted(canonical_name(f.stem) for f in files if not f.stem.startswith("traced")))


def find_mechanism(name: str) -> Mechanism:
    """Return a bundled mechanism such as ``"all-reduce"``, or that in a file.

    Raises
    ------
    ModelError
        If the name or one of the traits is unknown.
    """
    if name.endswith(".spn"):
        file = find(name)
    elif name in _FSDP_SETTINGS:
        file = find_mechanism("fsdp").file
    elif name in (names := list_mechanisms()):
        file = folder("models") / "sgd" / f"{name.replace('-', '_')}.spn"
    else:
        notes = [f"give a .spn file or one of {', '.join(names)}"]
        message = f"there is no mechanism {name}"
        raise make_error(ModelError, "E0201", message, help=suggest(name, names), notes=notes)
    if file.is_relative_to(folder("models")):
        return _read_bundled(name, file)
    return _read_mechanism(name, file)  # A user's file may change between two calls.


def _read_mechanism(name: str, file: Path) -> Mechanism:
    words = list_traits(file)
    for word in sorted(words - set(Trait)):
        help = suggest(word, list(Trait)) or f"the traits are {', '.join(Trait)}"
        raise make_error(ModelError, "E0201", f"{name} has the unknown trait {word}", help=help)
    return Mechanism(
        name=name,
        file=file,
        traits=frozenset(map(Trait, words)),
        parameters=frozenset(overridable_names(file)),
        own_declarations=list_own_declarations(file),
    )


_read_bundled = cache(_read_mechanism)
