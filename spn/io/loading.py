"""Loading and exporting of models, including the data files that they reference.

`load` recognises the format of a file. A text of the model language is parsed to a syntax tree, which
becomes an ``Instantiation`` together with the given parameter values. ``elaborate`` builds the model
from that. The compiler opens no files itself, so it gets imports and fitted data through `Files`.
"""

from __future__ import annotations

import os
import re
import stat
import sys
import unicodedata
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from copy import copy
from dataclasses import replace
from fractions import Fraction
from functools import cache, lru_cache, partial, wraps
from pathlib import Path
from typing import Any, TextIO, TypeVar, cast

import numpy as np

from spn.core import resources
from spn.core.arrays import Floats
from spn.core.distributions.base import unwrap_fit
from spn.core.errors import (
    DataError,
    Diagnostic,
    ModelError,
    Severity,
    SpnError,
    closest_match,
    make_error,
)
from spn.core.expr.nodes import Exact
from spn.core.files import FileVersion, read_version, write
from spn.core.keywords import convert_mapping, strict_keywords
from spn.core.measure import Measure
from spn.core.model import RECORDED_STEPS, Model, Override, Parameter, check_overrides
from spn.core.net.model import Net, Roles
from spn.core.source import Source
from spn.io.formats import TARGETS, Format, as_bytes, format_of, target_of
from spn.io.formats.choice import Choice
from spn.io.formats.plain import ExportedModel, export_warning, omission_warnings
from spn.lang.build import Instantiation
from spn.lang.dependencies import has_effect
from spn.lang.distributions import Fitted, Resolver
from spn.lang.elaborate import elaborate
from spn.lang.include import Reader, resolve_includes
from spn.lang.overrides import Setting, names
from spn.lang.parameters import Given
from spn.lang.syntax.ast import File, Param, Text, list_roles, list_traits
from spn.lang.syntax.parse import parse as parse_text
from spn.structural.extrapolation import flag_extrapolation

T = TypeVar("T")
MAX_FILE = 32 * 2**20  # bytes
LANGUAGE = "spn"  # format key of the model language
STDIN = Path("/dev/stdin")  # the path that means standard input, on every system

ModelSource = Model | str | os.PathLike[str]

__all__ = [
    "Given",
    "ModelSource",
    "Setting",
    "elaborate_file",
    "export",
    "format_model",
    "load",
    "load_if_path",
    "overridable_names",
    "parse",
    "serialize_model",
    "source",
    "unroll_model",
]


def _merge_overrides(
    params: Mapping[str, Setting] | None, overrides: Mapping[str, Setting]
) -> dict[str, Setting]:
    params = convert_mapping(params)
    for name in overrides:
        if name in params:
            raise make_error(
                ModelError, "E0201", f"{name} is set twice, in params and as a keyword"
            )
    return {name: unwrap_fit(value) for name, value in {**params, **overrides}.items()}


def load(
    path: str | os.PathLike[str],
    /,
    *,
    params: Mapping[str, Setting] | None = None,
    lossy: bool | None = None,
    **overrides: Setting,
) -> Model:
    """Load a model from a file.

    Parameters
    ----------
    path : str or path-like
        A model, PNML, GreatSPN, ORIS, TimeNET or JMT file. ``FILE#NAME`` selects one of
        several nets. A path that does not exist is looked up among the bundled models.
    params : mapping, optional
        Parameter overrides. Numbers are in seconds or bytes. Strings use the model language, as in
        ``"25 Gbit/s"`` or ``"exp(mean = 3 ms)"``. A ``dist`` also accepts a Distribution or a Fit.
    lossy : bool, default False
        Import another tool's file even if it has unsupported features that may affect the results.
        Each is then reported as a warning (W0505) instead of an error (E0832).
    **overrides : number, str, Distribution or Fit
        Further overrides, as in ``load("ps.spn", workers=8)``.

    Returns
    -------
    Model
        The elaborated model. A data file is looked up next to the file that names it, next to the
        model and in the working directory. For an override, the working directory comes first.

    Raises
    ------
    DataError
        If a file cannot be read.
    ModelError
        If the model is invalid. All diagnostics are included.

    Examples
    --------
    >>> model = spn.load("sgd/async_ps.spn", workers=4)
    >>> round(spn.solve(model)["steps"], 3)
    8.089
    """
    file, net = split_net_name(path)
    data = _read_bytes(file)
    settings = _merge_overrides(params, overrides)
    file_format = format_of(data, file.name)
    if file_format is not None:
        return _import_model(
            file_format,
            data,
            _display_name(file),
            file.stem,
            Choice(net=net, values=settings, lossy=bool(lossy)),
        )
    if net:
        raise make_error(
            ModelError,
            "E0830",
            f"{file} is a text of the model language, which holds one model",
            help=f"leave out #{net}",
        )
    model = _build_model(
        parse_text(_source(_display_name(file), _decode(data, _display_name(file)))),
        file.stem,
        file.parent,
        settings,
    )
    return _check_lossy(model, lossy)


def load_unexpanded(path: Path, settings: Mapping[str, Setting], min_size: int) -> Model | None:
    """Check a model file and its parameters, but leave its net empty.

    This is enough for an overview, and takes no longer for more workers. The result is None unless
    the file is in the model language, and the parameter in its ``role size`` is at least `min_size`.
    """
    if not path.is_file() or format_of(_read_bytes(path), path.name):
        return None
    file = parse_text(_read(path))
    files = Files(path.parent, overrides=settings)
    instance = Instantiation(file, path.stem, settings, files, files)
    resolved = instance.template.file
    sizes = [r.targets[0].text for r in list_roles(resolved.statements) if r.name.text == "size"]
    is_large = any(p.name in sizes and p.value >= min_size for p in instance.parameters)
    if instance.errors or not is_large:
        return None
    return Model(
        name=path.stem,
        net=Net(roles=Roles(size=sizes[0])),
        parameters=tuple(instance.parameters),
        traits=list_traits(resolved),
        doc=resolved.doc,
        variant=partial(_variant, file, path.stem, path.parent, settings),
        instantiate=partial(copy, instance),
    )


def load_if_path(model: T | str | os.PathLike[str]) -> T | Model:
    """Load the model at a path, and return any other argument as it is."""
    if isinstance(model, str) and "\n" in model:
        raise TypeError("expected a Model or a path, got several lines; spn.parse reads model text")
    return load(model) if isinstance(model, str | os.PathLike) else model


def parse(
    text: str,
    /,
    *,
    name: str = "<text>",
    base: str | os.PathLike[str] | None = None,
    params: Mapping[str, Setting] | None = None,
    lossy: bool | None = None,
    **overrides: Setting,
) -> Model:
    """Parse a model from a string.

    Parameters
    ----------
    text : str
        Model source, in any format that :func:`load` accepts.
    name : str, optional
        File name shown in diagnostics.
    base : str or path-like, optional
        Directory of the model's data files; by default the working directory.
    params : mapping, optional
        Parameter overrides, as in :func:`load`.
    lossy : bool, default False
        Import another tool's file even if it has unsupported features that may affect the results.
        Each is then reported as a warning (W0505) instead of an error (E0832).
    **overrides : number, str, Distribution or Fit
        Further overrides.

    Returns
    -------
    Model
        The elaborated model.

    Raises
    ------
    ModelError
        If the model is invalid.

    Examples
    --------
    >>> text = "param n : count = 1  place jobs = n  timed serve : jobs -> ~ det(1 s) servers 1"
    >>> spn.parse(text, n=3).net.places[0].initial
    3
    """
    for keyword, value in {"name": name, "base": base or ""}.items():
        if not isinstance(value, str | os.PathLike):
            raise TypeError(f"{keyword} must be a str, got {value!r}; set a parameter with params=")
    if base is not None and not Path(base).is_dir():
        raise TypeError(f"base must be a directory, got {base!r}; set a parameter with params=")
    if not isinstance(text, str):
        raise TypeError(
            f"the text of a model must be a str, got {type(text).__name__}; spn.load(path) reads "
            "a file"
        )
    if (file_format := format_of(text[:1024].encode(), "")) is not None:
        return _import_model(
            file_format,
            as_bytes(text),
            name,
            _title(name),
            Choice(values=_merge_overrides(params, overrides), lossy=bool(lossy)),
        )
    model = _build_model(
        parse_text(_source(name, text)),
        _title(name),
        Path(base or "."),
        _merge_overrides(params, overrides),
    )
    if any(p.name == "name" and name in p.kind.strip("[]").split(",") for p in model.parameters):
        raise TypeError("name is the file name in messages; set the parameter with params=")
    return _check_lossy(model, lossy)


def _check_lossy(model: Model, lossy: bool | None) -> Model:
    """Warn if a lossy import was requested for a model that is not imported."""
    if lossy is False and "lossy" in model.overridable:
        raise TypeError("lossy is an option for imports; set the parameter with params=")
    if not lossy:
        return model
    return replace(model, warnings=(*model.warnings, warn_needless_lossy(model)))


def warn_needless_lossy(model: Model) -> Diagnostic:
    """Return the warning that a model was loaded with ``lossy`` although it is not imported."""
    return Diagnostic(
        code="W0202",
        severity=Severity.WARNING,
        message=f"lossy has no effect on {model.name}, which is written in the model language",
        help="it applies only to the files of other tools",
    )


def _import_model(
    file_format: Format,
    data: bytes,
    name: str,
    title: str,
    choice: Choice,
    overrides: Mapping[str, Exact] | None = None,
) -> Model:
    """Read another tool's format, rejecting overrides of parameters that it does not have."""
    values = {**choice.values, **(overrides or {})}
    declared = file_format.settable(data, name, choice.net) if values else ()
    choice = replace(choice, values=values)
    if unknown := [key for key in choice.values if key not in declared]:
        suggestion = closest_match(unknown[0], declared)
        available = f"there are {', '.join(declared)}" if declared else "it has no parameters"
        help = f"did you mean {suggestion}?" if suggestion else available
        raise make_error(ModelError, "E0828", f"{name} has no parameter {unknown[0]}", help=help)
    model = file_format.read(data, name, title, choice)
    variant = partial(_import_model, file_format, data, name, title, choice)
    find_effect = partial(_is_referenced, data)
    given = tuple(Override(p.name, p.span, find_effect) for p in model.parameters if p.given)
    return replace(model, variant=variant, overrides=given) if model.parameters else model


def _is_referenced(data: bytes, name: str, is_tested: bool) -> bool:
    """Return whether another tool's file may mention a parameter outside its declaration."""
    return len(re.findall(rb"\b%s\b" % re.escape(name.encode()), data)) != 1


def overridable_names(path: str | os.PathLike[str] | Source, /) -> tuple[str, ...]:
    """Return the parameter and ``dist`` names that :func:`load` can override."""
    if isinstance(path, Source):
        return names(resolve_includes(parse_text(path), Files(Path())))
    file, net = split_net_name(path)
    data = _read_bytes(file)
    if (file_format := format_of(data, file.name)) is not None:
        return file_format.settable(data, str(file), net)
    return names(resolve_includes(parse_text(_read(file)), Files(file.parent)))


def read_declarations(path: Path) -> File | None:
    """Return the statements of a file and its imports, or None for another tool's format."""
    file, _ = split_net_name(path)
    if format_of(_read_bytes(file), file.name):
        return None
    return resolve_includes(parse_text(_read(file)), Files(file.parent))


def get_definition(model: Model) -> tuple[Source, Path, Mapping[str, Setting]]:
    """Return the text of a model, its data directory and its overrides, or raise ModelError."""
    variant = model.variant
    if model.has_edited_net or not isinstance(variant, partial) or variant.func is not _variant:
        message = (
            f"cannot set parameters of {model.name}: it was imported, or built or edited by hand"
        )
        raise make_error(ModelError, "E0631", message, help="write it in the model language")
    file, _, base, settings = variant.args
    return file.source, base, settings


def source(data: bytes, name: str) -> Source:
    """Decode model source from bytes, using ``name`` in diagnostics."""
    return _source(name, _decode(data, name))


def format_model(
    what: str | os.PathLike[str] | Source, /, *, freeze: bool = False
) -> tuple[Source, str]:
    """Return the original source and its canonical form.

    If ``freeze`` is true, each ``fit(...)`` is replaced by the fitted distribution.
    """
    from spn.lang.source.format import format_source as canonical
    from spn.lang.source.freeze import freeze_distributions

    source, base, _ = open_source(what)
    return source, freeze_distributions(source, Files(base)) if freeze else canonical(source)


def unroll_model(
    what: str | os.PathLike[str] | Source, /, *, params: Mapping[str, Setting] | None = None
) -> tuple[Source, str]:
    """Return the original source and a version with components, loops and parameters expanded."""
    from spn.lang.source.netfile import model_text

    source, base, name = open_source(what)
    return source, model_text(_build_model(parse_text(source), name, base, params or {}))


def open_source(what: str | os.PathLike[str] | Source) -> tuple[Source, Path, str]:
    """Return the source, its data directory and the model name."""
    if isinstance(what, Source):
        return what, Path("."), _title(what.name)
    file = find(what)
    return _read(file), file.parent, file.stem


def elaborate_file(file: File, base: Path) -> Model:
    """Elaborate a syntax tree with default parameters, reading data files from ``base``."""
    return _build_model(file, _title(file.source.name), base, {})


def _get_value(model: Model, name: str) -> Exact:
    """Return the value of a parameter, or 0 if the model lacks it."""
    return next((p.value for p in model.parameters if p.name == name), Fraction(0))


def evaluate_settings(
    source: Source, base: Path, params: Mapping[str, Setting]
) -> tuple[list[Parameter], list[Override]]:
    """Return the parameters and the overrides of the model in a text, without building its net.

    Raises ModelError if the text or a value is invalid.
    """
    file = parse_text(_source(source.name, source.text))
    settings = _merge_overrides(params, {})
    files = Files(base, overrides=settings)
    instance = Instantiation(file, source.name, settings, files, files)
    if instance.errors:
        raise ModelError(*instance.errors)
    return instance.parameters, list(_list_overrides(instance, settings))


def _build_model(
    file: File,
    name: str,
    base: Path,
    settings: Mapping[str, Setting],
    bootstrap_seed: int | None = None,
) -> Model:
    files = Files(base, bootstrap_seed, settings)
    instance = Instantiation(file, name, settings, files, files)
    model = elaborate(instance)
    sizes = {n: getattr(value, "sample_size", 0) for n, value in settings.items()}
    if "step" not in settings:  # It takes the place of the recorded steps.
        sizes[RECORDED_STEPS] = int(_get_value(model, RECORDED_STEPS))
    model = replace(model, fixed_fits=tuple(n for n in sizes if sizes[n]))
    model = flag_extrapolation(model, [*files.sample_sizes, *sizes.values()])
    return replace(
        model,
        overrides=tuple(_list_overrides(instance, settings)),
        variant=partial(_variant, file, name, base, settings),
        resample=partial(_build_model, file, name, base, settings) if files.sample_sizes else None,
        instantiate=partial(copy, instance),
        reader=partial(_parse_query, file, name, base, settings),
    )


def _list_overrides(instance: Instantiation, settings: Mapping[str, Setting]) -> Iterator[Override]:
    """Yield the given values, and those with which the file replaces imported ones."""
    find_effect = partial(has_effect, instance)
    spans = {p.name: p.span for p in instance.parameters}
    for name in settings:
        yield Override(name, spans.get(name), find_effect)
    file = instance.template.file
    declared = [s for s in file.statements if isinstance(s, Param) and s.span.source == file.source]
    # An export lists all recorded values before their sample size.
    exported_end = next((s.span.end for s in declared if s.name.text == RECORDED_STEPS), 0)
    for s in declared:
        if s.replaces and s.span.start >= exported_end and s.name.text not in settings:
            yield Override(s.name.text, s.span, find_effect, is_given=False)


def _parse_query(
    file: File, name: str, base: Path, settings: Mapping[str, Setting], text: str
) -> Measure:
    """Parse a measure expression in the scope of the model. The text is its name."""
    unique_name = "query"
    while unique_name in file.source.text:
        unique_name += "_"
    query = parse_text(_source("<query>", f"measure {unique_name} = {text}"))
    if len(query.statements) != 1:
        raise make_error(ModelError, "E0101", f"expected one measure expression, got {text!r}")
    files = Files(base, overrides=settings)
    extended = replace(file, statements=(*file.statements, *query.statements))
    model = elaborate(Instantiation(extended, name, settings, files, files))
    return replace(next(m for m in model.measures if m.name == unique_name).unfold(), name=text)


def _variant(
    file: File, name: str, base: Path, settings: Mapping[str, Setting], values: Mapping[str, Exact]
) -> Model:
    """Rebuild the model with additional parameter overrides."""
    return _build_model(file, name, base, {**settings, **values})


def _title(name: str) -> str:
    return Path(name).stem if name.endswith(".spn") else name.strip("<>")


def serialize_model(
    model: Model, to: str = "", path: str = "", *, lossy: bool = False
) -> ExportedModel:
    """Convert a model to the format ``to``, or to that implied by the suffix of ``path``.

    Raises ModelError if the format is unknown (E0850) or cannot express the model (E0851).
    """
    model.net.unfold()
    if to == LANGUAGE or (not to and Path(path).suffix == f".{LANGUAGE}"):
        from spn.lang.source.netfile import model_text

        omitted_parts = replace(model, expectations=tuple(e for e in model.expectations if e.where))
        warnings = omission_warnings(
            omitted_parts, "the text", measures=True, properties=True, order=True
        )
        return ExportedModel(files={"": model_text(model)}, warnings=tuple(warnings))
    target = target_of(to, path)
    if target is None:
        formats = [LANGUAGE, *(t.key for t in TARGETS)]
        suggestion = closest_match(to, formats)
        what = (
            f"models cannot be written as {to!r}"
            if to
            else f"the name {path!r} has no suffix that identifies the format"
        )
        raise make_error(
            ModelError,
            "E0850",
            what,
            help=(f"did you mean {suggestion}? " if suggestion else "")
            + f"formats for --format: {', '.join(formats)}",
        )
    exported = target.write(model)
    if exported.losses and not lossy:
        raise ModelError(*exported.losses)
    omitted = (
        export_warning(f"{d.message}, so the exported net can behave differently", d.span)
        for d in exported.losses
    )
    return replace(exported, warnings=(*exported.warnings, *omitted))


@strict_keywords
def export(
    model: ModelSource, path: str | os.PathLike[str], /, *, to: str = "", lossy: bool = False
) -> tuple[Diagnostic, ...]:
    """Write a model in another format.

    Parameters
    ----------
    model : Model or path
        Model to export.
    path : str or path-like
        Output file. Formats with several files write the others next to it.
    to : {"spn", "pnpro", "pnml", "tra", "drn", "mtx", "prism", "jani"}, optional
        Output format; by default inferred from the suffix.
    lossy : bool, default False
        Leave out timing that the format cannot express, with a warning instead of an error.

    Returns
    -------
    tuple of Diagnostic
        The warnings of the model, and those (W0504) about information that the format omits.

    Raises
    ------
    ModelError
        If the format is unknown (E0850) or cannot express the model (E0851).
    DataError
        If a file cannot be written.

    Examples
    --------
    >>> warnings = spn.export(spn.load("basics/mm1k.spn"), "queue.pnml")
    >>> len(spn.load("queue.pnml").net.places)
    2
    """
    model = load_if_path(model)
    exported = serialize_model(model, to, os.fspath(path), lossy=lossy)
    for file, text in exported.placed(Path(path)).items():
        write(text.encode(), file)
    return (*check_overrides(model).warnings, *exported.warnings)


# --- reading --------------------------------------------------------------------------------------

REPLACED = {
    "async_server": "async_ps sharing=tcp",
    "stale_sync": "ssp",
    "sync_server": "sync_ps sharing=tcp",
}

_tracked_files: ContextVar[dict[Path, FileVersion] | None] = ContextVar("files", default=None)


@contextmanager
def track_files() -> Iterator[dict[Path, FileVersion]]:
    """Collect the files that models read in this block, each with its version before it was read.

    Files that were looked for in vain are included, because creating one would change the model.
    """
    _read_bundled.cache_clear()  # In a checkout, the bundled models can be edited too.
    versions: dict[Path, FileVersion] = {}
    token = _tracked_files.set(versions)
    try:
        yield versions
    finally:
        _tracked_files.reset(token)


def _track(*paths: Path) -> None:
    versions = _tracked_files.get()
    for path in paths:
        if versions is not None and path not in versions:
            versions[path] = read_version(path)


def find(path: str | os.PathLike[str]) -> Path:
    """Resolve a path, falling back to a bundled model such as ``sgd/ring.spn``."""
    file = Path(path)
    if file.exists() or file.is_absolute():
        return file
    parts = file.parts[1:] if file.parts[:1] == ("models",) else file.parts
    shipped = resources.folder("models").joinpath(*parts)
    return shipped if parts and ".." not in parts and shipped.is_file() else file


def split_net_name(path: str | os.PathLike[str]) -> tuple[Path, str]:
    """Split ``FILE#NET`` into a path and a net name, unless a file has that exact name."""
    full_path = find(path)
    before, mark, net = os.fspath(path).rpartition("#")
    if not mark or full_path.exists():
        return full_path, ""
    return find(before), net


def _read(path: Path) -> Source:
    """Read model language source. Raise ModelError for other formats."""
    data = _read_bytes(path)
    if (file_format := format_of(data, path.name)) is not None:
        raise make_error(
            ModelError,
            "E0829",
            f"{path} is a net in {file_format.name}, not a text of the model language",
            help="solve, check, draw it",
        )
    return _source(str(path), _decode(data, path))


@cache
def _read_bundled(folder: Path, file: str) -> Source | None:
    """Read an import of a bundled model only once, since a prediction builds dozens of nets."""
    path = folder / file
    return _read(_normalise(path)) if path.is_file() else None


def _read_bytes(path: Path) -> bytes:
    if path == STDIN:
        return _read_stdin(sys.stdin)
    _track(path)
    try:
        status = path.stat()
        if stat.S_ISDIR(status.st_mode):
            raise make_error(
                DataError,
                "E0801",
                f"{path} is a folder, not a model file",
                help="name a file that ends in .spn",
            )
        if stat.S_ISCHR(status.st_mode) or stat.S_ISBLK(status.st_mode):
            raise make_error(DataError, "E0801", f"{path} is a device, not a model file")
        with path.open("rb") as stream:
            data = stream.read(MAX_FILE + 1)
    except FileNotFoundError:
        raise make_error(
            DataError, "E0801", f"there is no file {path}", help=_suggest_file(path)
        ) from None
    except (OSError, ValueError) as e:
        raise make_error(
            DataError, "E0801", f"{path} cannot be read: {getattr(e, 'strerror', None) or e}"
        ) from None
    if len(data) > MAX_FILE:
        raise make_error(
            DataError,
            "E0801",
            f"{path} is too large for a model file: more than {MAX_FILE // 2**20} MiB",
        )
    return data


def _normalise(path: Path) -> Path:
    """Remove ``..`` from a path, unless it follows a symbolic link."""
    short = Path(os.path.normpath(path))
    return short if short.resolve() == path.resolve() else path


def _display_name(path: Path) -> str:
    """Return the file name used in diagnostics."""
    return "<stdin>" if path == STDIN else str(path)


@lru_cache(maxsize=1)  # stdin can be consumed only once, but models are read repeatedly
def _read_stdin(stream: TextIO) -> bytes:
    data = stream.buffer.read(MAX_FILE + 1)
    if len(data) > MAX_FILE:
        raise make_error(
            DataError,
            "E0801",
            f"standard input is too large for a model: more than {MAX_FILE // 2**20} MiB",
        )
    return data


def describe_replacement(path: Path) -> str:
    """Say what replaces a model of version 0.2.0, or return "" for any other path."""
    if path.parent.name != "sgd" or path.stem not in REPLACED:
        return ""
    name, *settings = REPLACED[path.stem].split()
    return f"it was replaced by sgd/{name}.spn" + "".join(f" -p {s}" for s in settings)


def _suggest_file(path: Path) -> str:
    """Suggest a similarly named model in the same directory."""
    if replacement := describe_replacement(path):
        return replacement
    try:
        names = [p.name for p in path.parent.iterdir() if p.suffix == ".spn"]
    except OSError:
        return f"there is no folder {path.parent} either"
    suggestion = closest_match(path.name, names)
    return f"did you mean {path.parent / suggestion}?" if suggestion else ""


def _decode(data: bytes, path: Path | str) -> str:
    """Decode a model file. Raise DataError for JSON, archives and invalid UTF-8."""
    if data.lstrip()[:1] in (b"{", b"["):  # cannot start a statement
        raise _not_a_model_error(path, "JSON")
    try:
        return data.decode("utf-8-sig")
    except UnicodeDecodeError as e:
        from spn.traces.files import ARCHIVES, GZIP

        if kind := next(
            (
                kind
                for magic, kind in {GZIP: "a gzip archive", **ARCHIVES}.items()
                if data.startswith(magic)
            ),
            None,
        ):
            raise _not_a_model_error(path, kind) from None
        line = data.count(b"\n", 0, e.start) + 1
        raise make_error(
            DataError,
            "E0802",
            f"{path} is not UTF-8 text: byte {data[e.start]:#04x} in line {line}",
            help="save it as UTF-8",
        ) from None


def _not_a_model_error(path: Path | str, kind: str) -> SpnError:
    help = (
        "a model is a text in the model language; profiling traces are for spn trace, fit and "
        "predict"
    )
    if kind == "JSON":
        help += "; solve a JANI model with Storm"
    return make_error(DataError, "E0802", f"{path} is {kind}, not a model", help=help)


def _source(name: str, text: str) -> Source:
    """Normalise line endings and Unicode (NFC), so that identical-looking names match."""
    text = text.removeprefix("\ufeff").replace("\r\n", "\n").replace("\r", "\n")
    return Source(name, unicodedata.normalize("NFC", text))


def _check_importable(file: str) -> None:
    """Refuse other kinds of files unread, since a syntax error would quote their contents."""
    if not file.endswith((".spn", ".csv")):
        raise make_error(
            ModelError,
            "E0234",
            f"cannot import {file}: its name must end in .spn for a model or .csv for a table",
            help="add the suffix, or convert a net of another tool with spn export",
        )


# --- files that distributions read ----------------------------------------------------------------


def _remembered(read: Callable[..., T]) -> Callable[..., T]:
    """Make a method of :class:`Files` read each data file only once."""

    @wraps(read)
    def recall(files: Files, file: Text, *options: Mapping[str, str]) -> T:
        key = read.__name__, file.span.source.name, file.value, repr(options)
        if key not in files.data:
            files.data[key] = read(files, file, *options)
        return cast("T", files.data[key])

    return recall


class Files(Resolver, Reader):
    """File access for ``fit``, ``empirical``, ``joint`` and ``import``.

    With a ``bootstrap_seed``, the data are resampled with replacement. ``overrides`` names the
    values that were given by the caller, whose paths are relative to the working directory.

    Everything that was read is kept, so a pickled model can be rebuilt on a machine without the
    files.
    """

    def __init__(
        self, base: Path, bootstrap_seed: int | None = None, overrides: Iterable[str] = ()
    ) -> None:
        self._folders = {f"<{name}>": Path() for name in overrides}  # by name of the source
        self.bootstrap_seed = bootstrap_seed
        self.base = base
        self.data: dict[tuple[str, ...], object] = {}
        self._imports: dict[tuple[str, str], Source] = {}
        self.sample_sizes: list[int] = []
        self.warnings: list[str] = []

    def library(self, file: str, importer: Source) -> Source:
        """Read an imported model or table, or raise SpnError.

        The search order is the importer's directory, the working directory and the bundled models.
        """
        key = file, importer.name
        if key not in self._imports:
            self._imports[key] = self._read_import(file, importer)
        return self._imports[key]

    def _read_import(self, file: str, importer: Source) -> Source:
        _check_importable(file)
        beside = self._folders.get(importer.name, self.base)
        is_installed = beside.is_relative_to(resources.folder("models"))
        if is_installed and (bundled := _read_bundled(beside, file)):
            self._folders[bundled.name] = Path(bundled.name).parent
            return bundled
        _track(beside / file, Path(file))
        for path in (beside / file, find(file)):
            if path.is_file():
                source = _read(_normalise(path))
                self._folders[source.name] = path.parent
                return source
        help = _suggest_file(beside / file) if (beside / file).parent.is_dir() else ""
        places = (
            f"looked for beside {importer.name}, in the current folder and among the models of "
            "the package"
        )
        raise make_error(
            DataError,
            "E0801",
            f"there is no file {file}",
            help=help or places,
            notes=[places] if help else [],
        )

    def _find(self, file: Text) -> Path:
        """Look next to the file that names a data file, next to the model, and in the working
        directory.
        """
        folders = self._folders.get(file.span.source.name, self.base), self.base, Path()
        paths = [folder / file.value for folder in folders]
        _track(*paths)
        return next(filter(Path.exists, paths), paths[0])

    @_remembered
    def fit(self, file: Text, options: Mapping[str, str]) -> Fitted:
        from spn.traces.fitting import fit_file

        keywords: dict[str, Any] = dict(options)
        fitted = fit_file(self._find(file), **keywords)
        self.sample_sizes.append(fitted.distribution.sample_size)
        if self.bootstrap_seed is not None:
            from spn.traces.fitting.resample import refit_resampled

            seconds = [float(x) for x in self.samples(file, options)]
            fitted = replace(fitted, distribution=refit_resampled(fitted, seconds))
        return Fitted(
            distribution=fitted.distribution,
            description=fitted.describe(),
            warnings=fitted.warnings,
        )

    @_remembered
    def rows(self, file: Text, options: Mapping[str, str]) -> dict[str, tuple[Exact, ...]]:
        from spn.traces import read_rows
        from spn.traces.fitting.clean import outlier_warnings

        columns = read_rows(
            self._find(file), options.get("mark"), options.get("unit"), self.warnings.append
        )
        totals: Any = sum(columns.values())
        self.warnings += outlier_warnings(totals / 1e9)
        self.sample_sizes.extend(len(values) for values in columns.values())
        rows = self._select(file, totals)
        return {
            name: tuple(Fraction(v, 10**9) for v in values[rows].tolist())
            for name, values in columns.items()
        }

    @_remembered
    def examples(self, file: Text) -> Floats:
        from spn.traces import read_rows

        columns = read_rows(self._find(file), warn=self.warnings.append)
        return np.column_stack(list(columns.values())) / 1e9

    @_remembered
    def samples(self, file: Text, options: Mapping[str, str]) -> tuple[Exact, ...]:
        from spn.traces import read
        from spn.traces.fitting import durations
        from spn.traces.fitting.clean import outlier_warnings

        reading = {k: v for k, v in options.items() if k in ("column", "unit", "pattern")}
        trace = read(self._find(file), **reading)
        seconds, label = durations(trace, options.get("name"), options.get("mark"))
        if "name" not in options and len(trace.operations) > 1 and label != "step":
            self.warnings.append(f'a step of {file.value} is {label}; choose with name = "…"')
        self.warnings += [*trace.warnings(), *outlier_warnings(seconds)]
        self.sample_sizes.append(len(seconds))
        return tuple(
            Fraction(round(float(v) * 10**9), 10**9) for v in seconds[self._select(file, seconds)]
        )

    def _select(self, file: Text, values: Any) -> Any:
        """Return the index of the values to use. Equally long series of a file share one draw."""
        from spn.traces.fitting.resample import resample_indices

        if self.bootstrap_seed is None:
            return slice(None)
        return resample_indices(values, [self.bootstrap_seed, *Path(file.value).name.encode()])
