"""Coordination mechanisms: model files that declare their traits.

A *mechanism*, such as all-reduce or a parameter server, is a model of how workers exchange their
gradients. It usually imports the workload and the network from ``models/library``. Its *traits*,
such as ``barrier`` or ``sharded_optimizer``, tell a prediction what it cannot see in the net.

A user's file must be treated exactly like a bundled one, so a name only labels results. Mechanisms
are compared by their syntax trees instead, with imports resolved:

- Two mechanisms have the *same net* if they differ only in values. For example, zero2.spn is
  fsdp.spn with ``reshard = false``.
- They are *equivalent* if their values agree too.
- A mechanism is *standard* if it is equivalent to a bundled one. Facts about the bundled file, such
  as a lower bound on its step time, then hold for it.

The *own* declarations of a mechanism are those outside the library. They are choices of its author,
whereas the library's defaults are only examples.
"""

import os
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import field
from enum import StrEnum
from functools import cache, cached_property, lru_cache, partial
from itertools import count
from pathlib import Path

from spn.core import resources
from spn.core.errors import ModelError, hide_location, make_error, suggest
from spn.core.files import StrPath
from spn.core.immutable import immutable
from spn.core.model import Model, Override, Parameter
from spn.core.source import Source
from spn.core.training import STEPS, WORKERS
from spn.io.definitions import ModelText
from spn.io.files import Files
from spn.io.loading import evaluate_settings, parse
from spn.io.sources import open_source
from spn.lang.bundled import extract_meaning, is_from_library
from spn.lang.include import resolve_includes
from spn.lang.overrides import Params, Setting
from spn.lang.syntax import ast
from spn.lang.syntax.concrete_syntax import nodes
from spn.lang.syntax.parse import parse as parse_text

MechanismSource = StrPath | Model
# What frameworks call the mechanisms of the library.
_SYNONYMS = {
    "ddp": "all-reduce",
    "allreduce": "all-reduce",
    "zero-1": "zero1",
    "zero-2": "zero2",
    "zero-3": "fsdp",
    "zero3": "fsdp",
}
ZERO_STAGES = {1: "zero1", 2: "zero2", 3: "fsdp"}
# These statements observe a net without changing its behaviour.
_STUDIES = (ast.Measure, ast.Property, ast.Expect, ast.Sweep, ast.Role, ast.Accept)
_serial_numbers = count()


class Trait(StrEnum):
    """The words of a ``traits`` statement; docs/reference/mechanisms.md defines them."""

    DATA_PARALLEL = "data_parallel"
    PIPELINE = "pipeline"
    SERVER = "server"
    COLLECTIVES = "collectives"
    BUCKETS = "buckets"
    BARRIER = "barrier"
    SYNCHRONOUS = "synchronous"
    ASYNCHRONOUS = "asynchronous"
    SLACK = "slack"
    LOCAL_STEPS = "local_steps"
    SHARDED_OPTIMIZER = "sharded_optimizer"
    SHARDED_PARAMETERS = "sharded_parameters"


@immutable(kw_only=True, slots=False, eq=False)
class Mechanism:
    """A model that a prediction can configure. It is read once for each request.

    Attributes
    ----------
    name : str
        The label of its results.
    source : Source
        The text of the model.
    base : Path
        The folder in which its imports and data are looked up.
    is_bundled : bool
        Whether it is a file of the package. That may save work, but never decides a value.
    presets : mapping
        The values with which a :class:`spn.Model` was loaded.
    added_imports : tuple of Path
        Files that are imported after the text, such as the library's graph of operations.
    added_declarations : mapping of str to str
        Statements that follow the text, by the name that they declare.
    """

    name: str
    source: Source = field(repr=False)
    base: Path = field(repr=False)
    is_bundled: bool = False
    presets: Params = field(default_factory=dict)
    added_imports: tuple[Path, ...] = ()
    added_declarations: Mapping[str, str] = field(default_factory=dict)

    def __str__(self) -> str:
        return self.name

    @cached_property
    def full_source(self) -> Source:
        """The text with its additions."""
        imports = [f'import "{file.as_posix()}"' for file in self.added_imports]
        lines = [self.source.text, *imports, *self.added_declarations.values()]
        return Source(self.source.name, "\n".join(lines))

    @cached_property
    def syntax(self) -> ast.File:
        """The statements of the model and of all its imports."""
        return resolve_includes(parse_text(self.full_source), Files(self.base))

    @cached_property
    def traits(self) -> frozenset[Trait]:
        """What the model and its imports declare."""
        words = ast.list_traits(self.syntax)
        for word in sorted(words - set(Trait)):
            help = suggest(word, list(Trait))
            raise make_error(ModelError, "E0201", f"{self} has the unknown trait {word}", help=help)
        return frozenset(map(Trait, words))

    @cached_property
    def size_parameter(self) -> str:
        """The parameter that is set to the number of workers, which ``role size`` names."""
        roles = [s for s in ast.list_roles(self.syntax.statements) if s.name.text == "size"]
        # The library's nets have `workers` workers, even if proofs are for all numbers of groups.
        if not roles or any(is_from_library(s.span) for s in self.syntax.statements):
            return WORKERS
        return roles[0].targets[0].text

    @cached_property
    def _declarations(self) -> dict[str, ast.Param | ast.Dist]:
        return {
            s.name.text: s
            for s in self.syntax.statements
            if isinstance(s, ast.Dist) or (isinstance(s, ast.Param) and not s.derived)
        }

    @cached_property
    def parameters(self) -> frozenset[str]:
        """The parameters and distributions that can be set."""
        return frozenset(self._declarations)

    @cached_property
    def own_declarations(self) -> dict[str, str]:
        """The text of each parameter and distribution that is declared outside the library."""
        return {
            n: s.span.text for n, s in self._declarations.items() if not is_from_library(s.span)
        }

    @cached_property
    def own_names(self) -> frozenset[str]:
        """The parameters and distributions that do not have the library's default."""
        return frozenset({*self.own_declarations, *self.presets})

    @cached_property
    def mentions(self) -> frozenset[str]:
        """The identifiers in the statements outside the library, apart from measures and the like.

        For example, a mechanism that mentions ``batch`` is taken to model the effect of the batch.
        """
        statements = (s for s in self.syntax.statements if not isinstance(s, _STUDIES))
        outside_library = tuple(s for s in statements if not is_from_library(s.span))
        return frozenset(
            n.text for n in nodes(outside_library) if isinstance(n, ast.Name | ast.PathSegment)
        )

    @cached_property
    def structure(self) -> frozenset[object]:
        """The statements that define the net and the measure ``steps``, without declared values."""
        parts: set[object] = set()
        declarations = set(map(id, self._declarations.values()))
        for statement in self.syntax.statements:
            if isinstance(statement, ast.Measure) and statement.name.text == STEPS:
                parts.add(extract_meaning(statement))
            elif (
                isinstance(statement, ast.Param)
                and statement.default
                and statement.default.span.source != statement.span.source
            ):
                parts.add(
                    (statement.name, _get_value(statement))
                )  # the column of an imported table
            elif id(statement) not in declarations and not isinstance(statement, _STUDIES):
                parts.add(extract_meaning(statement))
        return frozenset(parts)

    def redeclares(self, name: str) -> bool:
        """Return whether the model replaces an imported parameter by a plain number."""
        declaration = self._declarations.get(name)
        if name not in self.own_declarations or not isinstance(declaration, ast.Param):
            return False
        return declaration.replaces is not None and isinstance(declaration.default, ast.Number)

    def list_changes(self, other: Mechanism) -> set[str]:
        """Return the parameters and distributions whose values differ from those of `other`."""
        changed = {*self.presets, *other.presets, *(self.parameters ^ other.parameters)}
        for name in (self.own_names | other.own_names) - changed:
            if _get_value(self._declarations[name]) != _get_value(other._declarations[name]):
                changed.add(name)
        return changed

    def has_net_of(self, other: Mechanism) -> bool:
        """Return whether two mechanisms differ at most in values, as zero2 and fsdp do."""
        return self is other or (self.traits == other.traits and self.structure == other.structure)

    def is_equivalent(self, other: Mechanism) -> bool:
        """Return whether two mechanisms are the same model, as a file and its copy are."""
        if self is other:
            return True
        has_same_values = self.own_names == other.own_names and not self.list_changes(other)
        return has_same_values and self.has_net_of(other)

    @cached_property
    def is_standard(self) -> bool:
        """Whether the model is equivalent to a bundled one."""
        bundled = map(find_mechanism, list_mechanisms())
        return self.is_bundled or any(map(self.is_equivalent, bundled))

    @cached_property
    def loader(self) -> Callable[..., Model]:
        """Builds the model from keywords, and is small enough to send to another process."""
        return partial(_load_source, self.full_source, self.base, next(_serial_numbers))

    def load(self, params: Params) -> Model:
        """Build the model with these values alone."""
        return self.loader(**params)

    def read_parameters(self, params: Params) -> dict[str, Parameter]:
        """Return the parameters of the model with these values, without building its net."""
        with _hiding_library_location():
            parameters, _ = evaluate_settings(self.full_source, self.base, params)
        return {p.name: p for p in parameters}

    def read_overrides(self, params: Params) -> list[Override]:
        """Return the overrides of the model with these values, without building its net."""
        _, overrides = evaluate_settings(self.full_source, self.base, params)
        return overrides

    def read_default(self, name: str, **params: float) -> float:
        """Return the declared value of a parameter, which may depend on the others."""
        return _read_defaults(self, **params)[name]

    @property
    def updates_on_arrival(self) -> bool:
        """Whether a server applies gradients without waiting at a barrier."""
        return Trait.SERVER in self.traits and Trait.BARRIER not in self.traits


def _get_value(declaration: ast.Param | ast.Dist) -> Hashable:
    if isinstance(declaration, ast.Param):
        return extract_meaning(declaration.default)
    return extract_meaning(declaration.distribution)


@lru_cache(maxsize=64)
def _read_defaults(mechanism: Mechanism, /, **params: float) -> dict[str, float]:
    declared = {name: value for name, value in params.items() if name in mechanism.parameters}
    return {name: float(p.value) for name, p in mechanism.read_parameters(declared).items()}


def _load_source(source: Source, base: Path, serial: int, /, **params: Setting) -> Model:
    """Build a model. A prediction needs the same one several times, so the last few are kept.

    The `serial` number tells requests apart, because imported files may change between them.
    """
    load = _load_cached if _are_literal(params.values()) else _load_cached.__wrapped__
    with _hiding_library_location():
        return load(source, base, serial, **params)


@contextmanager
def _hiding_library_location() -> Iterator[None]:
    """Report a value that is out of range without the line of the library that checks it.

    The message names that value, which is all that the user can change.
    """
    try:
        yield
    except ModelError as error:
        first = error.diagnostics[0]
        is_out_of_range = first.code == "E0401"
        span = first.span
        if (
            is_out_of_range
            and span
            and (is_from_library(span) or resources.is_bundled(span.source))
        ):
            raise hide_location(error) from None
        raise


@lru_cache(maxsize=8, typed=True)
def _load_cached(source: Source, base: Path, serial: int, /, **params: Setting) -> Model:
    return parse(source.text, name=source.name, base=base, params=params)


def _are_literal(values: Iterable[Setting]) -> bool:
    """Return whether values can be the key of a cache.

    Text in quotes names a data file, which may change while the text stays the same.
    """
    return all(isinstance(x, Hashable) and not (isinstance(x, str) and '"' in x) for x in values)


def canonical_name(name: str) -> str:
    """Return the standard spelling of a mechanism's name; a file name is unchanged."""
    spelling = name.strip().lower().replace("_", "-")
    return name if spelling.endswith(".spn") else _SYNONYMS.get(spelling, spelling)


@cache
def list_mechanisms() -> tuple[str, ...]:
    """Return the names of the bundled mechanisms, except the one that only replays a trace."""
    files = (resources.folder("models") / "sgd").glob("*.spn")
    return tuple(sorted(canonical_name(f.stem) for f in files if f.stem != "traced"))


@cache
def read_bundled(file: str) -> Mechanism:
    """Return a file of the package, such as ``"sgd/traced.spn"``, whatever the working folder."""
    source, base, stem = open_source(resources.folder("models") / file)
    return Mechanism(name=canonical_name(stem), source=source, base=base, is_bundled=True)


def is_zero3(what: object) -> bool:
    """Return whether a mechanism is requested as ZeRO-3, for which the library has only FSDP."""
    return isinstance(what, str) and "zero" in what.lower() and canonical_name(what) == "fsdp"


def find_mechanism(what: MechanismSource) -> Mechanism:
    """Return a bundled mechanism such as ``"all-reduce"``, or that in a file or a model.

    Raises
    ------
    ModelError
        If the name is unknown, or the model cannot be rebuilt with other values.
    """
    if isinstance(what, Model):
        text = what.definition
        if what.has_edited_net or not isinstance(text, ModelText):
            message = (
                f"cannot set parameters of {what.name}: it was imported, or built or edited by hand"
            )
            raise make_error(ModelError, "E0631", message, help="write it in the model language")
        return Mechanism(
            name=what.name, source=text.file.source, base=text.files.base, presets=text.settings
        )
    name = canonical_name(os.fspath(what))
    if name.endswith(".spn"):
        source, base, _ = open_source(name)
        return Mechanism(name=name, source=source, base=base)
    if name not in (names := list_mechanisms()):
        notes = [f"give a .spn file or one of {', '.join(names)}"]
        message = f"there is no mechanism {name}"
        raise make_error(ModelError, "E0201", message, help=suggest(name, names), notes=notes)
    return read_bundled(f"sgd/{name.replace('-', '_')}.spn")
