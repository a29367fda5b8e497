"""From files and texts to models: the one place that joins the language with what it reads from
data files.
"""

from __future__ import annotations

import os
import stat
import sys
import unicodedata
from collections.abc import Mapping
from dataclasses import replace
from fractions import Fraction
from functools import lru_cache, partial
from pathlib import Path
from typing import Any, TextIO

from spn.core import resources
from spn.core.distributions.base import SAMPLES_PER_MEMBER, Distribution, largest_supported_group
from spn.core.distributions.empirical import Empirical
from spn.core.distributions.joint import Column
from spn.core.errors import (
    DataError,
    Diagnostic,
    ModelError,
    Severity,
    SpnError,
    closest_match,
    make_error,
)
from spn.core.expr.nodes import Exact, Node
from spn.core.keywords import strict_keywords
from spn.core.model import RECORDED_STEPS, Model
from spn.core.net.model import timed_transitions
from spn.core.source import Source
from spn.io import TARGETS, Choice, Format, as_bytes, format_of, target_of
from spn.io.plain import ExportedModel, unwritten
from spn.lang.ast import File
from spn.lang.distributions import Fitted, Resolver
from spn.lang.elaborate import elaborate
from spn.lang.libraries import Reader
from spn.lang.overrides import Setting, names
from spn.lang.parameters import Declared, Given
from spn.lang.parse import parse as parse_text

MAX_FILE = 32 * 2**20  # bytes
LANGUAGE = "spn"  # as the name of a format
STDIN = Path("/dev/stdin")  # the path that means standard input, on every system

__all__ = [
    "Declared",
    "Given",
    "Setting",
    "elaborate_file",
    "export",
    "format_model",
    "load",
    "overridable_names",
    "parse",
    "serialize_model",
    "source",
    "unroll_model",
]


def load(
    path: str | os.PathLike[str], /, *, params: Mapping[str, Setting] | None = None, **more: Setting
) -> Model:
    """The model in a file, with parameter values as given: ``load("ps.spn", workers=8, nic="25
    Gbit/s")``.

    Numbers are in base units (seconds, bytes), texts are read as in a model. A ``dist`` takes a
    distribution, as text or as a :class:`spn.core.distributions.base.Distribution`:
    ``step="exp(mean = 3 ms)"``. ``params`` takes the same as a mapping, for names that are no
    Python names. Files that distributions read (``fit``, ``empirical``) are looked for beside the
    model, then in the current folder. A path that does not exist is looked for among the models
    that come with the package. Nets in other formats (PNML, GreatSPN, ORIS, JMT, JANI) are
    recognised by their content; of a file that holds several, ``FILE#NAME`` means one.
    DataError where the file cannot be read, ModelError with all that is wrong where it is no model.
    """
    file, net = parted(path)
    data, given = _bytes(file), {**(params or {}), **more}
    other = format_of(data, file.name)
    if other is not None:
        return _foreign(other, data, _shown(file), file.stem, Choice(net=net, values=given))
    if net:
        raise make_error(
            ModelError,
            "E0830",
            f"{file} is a text of the model language, which holds one model",
            help=f"leave out #{net}",
        )
    return _model(
        parse_text(_source(_shown(file), _decoded(data, _shown(file)))),
        file.stem,
        file.parent,
        given,
    )


def parse(
    text: str,
    /,
    *,
    name: str = "<text>",
    base: str | os.PathLike[str] | None = None,
    params: Mapping[str, Setting] | None = None,
    **more: Setting,
) -> Model:
    """The model in a text; ``name`` is what messages show, ``base`` the folder of the files it
    reads (default: the current one).
    """
    if not isinstance(text, str):
        raise TypeError(
            f"the text of a model is a str, not {type(text).__name__}; spn.load(path) reads a file"
        )
    if (other := format_of(text[:1024].encode(), "")) is not None:
        return _foreign(
            other, as_bytes(text), name, _title(name), Choice(values={**(params or {}), **more})
        )
    return _model(
        parse_text(_source(name, text)), _title(name), Path(base or "."), {**(params or {}), **more}
    )


def _foreign(format: Format, data: bytes, name: str, title: str, choice: Choice) -> Model:
    """The model in another format, most of which have no parameters."""
    if choice.values and format.settable is None:
        raise make_error(
            ModelError,
            "E0828",
            f"{name} is a net in {format.name}: it has no parameters, and so no "
            f"{next(iter(choice.values))}",
            help="leave it out",
        )
    return format.read(data, name, title, choice)


def overridable_names(path: str | os.PathLike[str] | Source, /) -> tuple[str, ...]:
    """The names that :func:`load` takes values for: the parameters and the distributions (``dist``)
    of a file, or of a text.
    """
    if isinstance(path, Source):
        return names(parse_text(path))
    file, net = parted(path)
    data = _bytes(file)
    if (other := format_of(data, file.name)) is not None:
        return () if other.settable is None else other.settable(data, str(file), net)
    return names(parse_text(_read(file)))


def source(data: bytes, name: str) -> Source:
    """The text of a model that comes from elsewhere than a file; ``name`` is what messages show."""
    return _source(name, _decoded(data, name))


def format_model(
    what: str | os.PathLike[str] | Source, /, *, freeze: bool = False
) -> tuple[Source, str]:
    """A model file (or text) as it is, and its canonical text; ``freeze``: with every ``fit(…)``
    replaced by the distribution it gives.
    """
    from spn.lang.format import format_source as canonical
    from spn.lang.freeze import freeze_distributions

    source, base, _ = _opened(what)
    return source, freeze_distributions(source, Files(base)) if freeze else canonical(source)


def unroll_model(
    what: str | os.PathLike[str] | Source, /, *, params: Mapping[str, Setting] | None = None
) -> tuple[Source, str]:
    """A model file (or text) as it is, and the text of its flat model: components, loops and
    parameters written out.
    """
    from spn.lang.unroll import unroll_file as flat

    source, base, name = _opened(what)
    files = Files(base)
    return source, flat(
        parse_text(source), name=name, given=params or {}, resolver=files, reader=files
    )


def _opened(what: str | os.PathLike[str] | Source) -> tuple[Source, Path, str]:
    """The text, the folder of the files that it reads, and the name of the model."""
    if isinstance(what, Source):
        return what, Path("."), _title(what.name)
    file = find(what)
    return _read(file), file.parent, file.stem


def elaborate_file(file: File, base: Path) -> Model:
    """The model of a syntax tree with its default parameters; ``base`` is the folder of the files
    it reads.
    """
    return _model(file, _title(file.source.name), base, {})


def _model(file: File, name: str, base: Path, given: Mapping[str, Setting]) -> Model:
    files = Files(base)
    model = elaborate(file, name=name, given=given, resolver=files, reader=files)
    model = _flag_extrapolation(
        model,
        [*files.sample_sizes, *(getattr(value, "sample_size", 0) for value in given.values())],
    )
    return replace(
        model,
        variant=partial(_variant, file, name, base, given),
        reader=partial(_question, file, name, base, given),
    )


def _flag_extrapolation(model: Model, sample_sizes: list[int]) -> Model:
    """Add W0403 if the model has more workers than its smallest sample supports."""
    counts = {
        p.name: int(p.value) for p in model.parameters if p.name in ("workers", RECORDED_STEPS)
    }
    n = min(
        (size for size in (*sample_sizes, counts.get(RECORDED_STEPS, 0)) if size > 0), default=0
    )
    if not n:
        return model
    k = counts.get("workers") or _count_measured_clocks(model)
    limit = largest_supported_group(n)
    if k <= limit:
        return model
    warning = Diagnostic(
        code="W0403",
        severity=Severity.WARNING,
        message=f"predictions for more than {limit} worker{'s' * (limit > 1)} extrapolate the "
        f"tail beyond the sample of size {n}",
        help=f"record at least {SAMPLES_PER_MEMBER * k} durations for {k} workers",
    )
    return replace(model, warnings=(*model.warnings, warning), extrapolation=warning)


def _count_measured_clocks(model: Model) -> int:
    """How many clocks with a measured distribution run at once in the first markings."""
    from spn.statespace.bounded_search import max_concurrent_clocks

    def is_measured(distribution: Distribution) -> bool:
        return (
            distribution.sample_size > 0
            or isinstance(distribution, Empirical | Column)
            or any(is_measured(part) for *_, part in distribution.components() or ())
        )

    return sum(
        max_concurrent_clocks(
            model.net, [t for t in timed_transitions(model.net) if is_measured(t.distribution)]
        )
    )


def _question(file: File, name: str, base: Path, given: Mapping[str, Setting], text: str) -> Node:
    """A question about the model, read as the body of a measure is."""
    fresh = "question"
    while fresh in file.source.text:
        fresh += "_"
    asked = parse_text(_source("<question>", f"measure {fresh} = {text}"))
    if len(asked.statements) != 1:
        raise make_error(ModelError, "E0101", f"one question is due, not {text!r}")
    files = Files(base)
    both = replace(file, statements=(*file.statements, *asked.statements))
    return next(
        m.body
        for m in elaborate(both, name=name, given=given, resolver=files, reader=files).measures
        if m.name == fresh
    )


def _variant(
    file: File, name: str, base: Path, given: Mapping[str, Setting], values: Mapping[str, Exact]
) -> Model:
    """The model with some parameters at other values than those given."""
    return _model(file, name, base, {**given, **values})


def _title(name: str) -> str:
    return Path(name).stem if name.endswith(".spn") else name.strip("<>")


def serialize_model(model: Model, to: str = "", path: str = "") -> ExportedModel:
    """The model in another format: that called ``to``, else the one that the suffix of ``path``
    means. ModelError E0850 where there is none, E0851 where the format cannot say what the model
    does.
    """
    if to == LANGUAGE or (not to and Path(path).suffix == f".{LANGUAGE}"):
        from spn.lang.netfile import net_text

        return ExportedModel(
            files={"": net_text(model.net)}, warnings=tuple(unwritten(model, "the text"))
        )
    target = target_of(to, path)
    if target is None:
        known = [LANGUAGE, *(t.key for t in TARGETS)]
        near = closest_match(to, known)
        what = (
            f"models cannot be written as {to!r}"
            if to
            else f"the name {path!r} has no suffix that says the format"
        )
        raise make_error(
            ModelError,
            "E0850",
            what,
            help=(f"did you mean {near}? " if near else "")
            + f"formats for --to: {', '.join(known)}",
        )
    return target.write(model)


@strict_keywords
def export(
    model: Model, path: str | os.PathLike[str], /, *, to: str = ""
) -> tuple[Diagnostic, ...]:
    """Write a model in another format: ``export(model, "net.pnpro")``, ``export(model,
    "chain.tra")``; ``to`` is one of spn, pnpro, pnml, tra, drn, mtx, prism, jani where the suffix
    does not say it.

    Formats of several files put the others beside it, with suffixes of their own. Returns warnings
    (W0504) of what the format leaves out. ModelError E0850 for an unknown format, E0851 for what
    the format cannot say; DataError where a file cannot be written.
    """
    from spn.core.files import write

    found = serialize_model(model, to, os.fspath(path))
    for file, text in found.placed(Path(path)).items():
        write(text.encode(), file)
    return found.warnings


# --- reading --------------------------------------------------------------------------------------


def find(path: str | os.PathLike[str]) -> Path:
    """The path itself if it exists, else the shipped model of that name (``models/sgd/ring.spn``,
    ``sgd/ring.spn``) if there is one.
    """
    given = Path(path)
    if given.exists() or given.is_absolute():
        return given
    parts = given.parts[1:] if given.parts[:1] == ("models",) else given.parts
    shipped = resources.folder("models").joinpath(*parts)
    return shipped if parts and ".." not in parts and shipped.is_file() else given


def parted(path: str | os.PathLike[str]) -> tuple[Path, str]:
    """The file that a path names, and which of its nets: ``project.PNPRO#name`` where there is no
    file of that whole name.
    """
    whole = find(path)
    before, mark, net = os.fspath(path).rpartition("#")
    if not mark or whole.exists():
        return whole, ""
    return find(before), net


def _read(path: Path) -> Source:
    """A text of the model language; ModelError for a net in another format."""
    data = _bytes(path)
    if (other := format_of(data, path.name)) is not None:
        raise make_error(
            ModelError,
            "E0829",
            f"{path} is a net in {other.name}, not a text of the model language",
            help="solve, check, draw it",
        )
    return _source(str(path), _decoded(data, path))


def _bytes(path: Path) -> bytes:
    if path == STDIN:
        return _given(sys.stdin)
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
            DataError, "E0801", f"there is no file {path}", help=_beside(path)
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


def _shown(path: Path) -> str:
    """What messages call a file."""
    return "<stdin>" if path == STDIN else str(path)


@lru_cache(maxsize=1)  # what is read once is gone, and models are read for their parameters first
def _given(stream: TextIO) -> bytes:
    data = stream.buffer.read(MAX_FILE + 1)
    if len(data) > MAX_FILE:
        raise make_error(
            DataError,
            "E0801",
            f"standard input is too large for a model: more than {MAX_FILE // 2**20} MiB",
        )
    return data


def _beside(path: Path) -> str:
    """The file in the same folder whose name is nearest."""
    try:
        names = [p.name for p in path.parent.iterdir() if p.suffix == ".spn"]
    except OSError:
        return f"there is no folder {path.parent} either"
    near = closest_match(path.name, names)
    return f"did you mean {path.parent / near}?" if near else ""


def _decoded(data: bytes, path: Path | str) -> str:
    """The text of a model file; DataError where it is something else."""
    if data.lstrip()[:1] in (b"{", b"["):  # no statement begins so
        raise _no_model(path, "JSON")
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
            raise _no_model(path, kind) from None
        line = data.count(b"\n", 0, e.start) + 1
        raise make_error(
            DataError,
            "E0802",
            f"{path} is not UTF-8 text: byte {data[e.start]:#04x} in line {line}",
            help="save it as UTF-8",
        ) from None


def _no_model(path: Path | str, kind: str) -> SpnError:
    help = (
        "a model is a text in the model language; profiling traces are for spn trace, fit and "
        "calibrate"
    )
    return make_error(DataError, "E0802", f"{path} is {kind}, not a model", help=help)


def _source(name: str, text: str) -> Source:
    """The text with one kind of line break, and accents in one of their two encodings, so that
    equal names are equal.
    """
    text = text.removeprefix("\ufeff").replace("\r\n", "\n").replace("\r", "\n")
    return Source(name, unicodedata.normalize("NFC", text))


# --- files that distributions read ----------------------------------------------------------------


class Files(Resolver, Reader):
    """Reads the files of ``fit``, ``empirical`` and ``joint``, relative to a folder; those of
    ``import``, to the importing file.
    """

    def __init__(self, base: Path) -> None:
        self.base = base
        self.sample_sizes: list[int] = []

    def library(self, file: str, importer: Source) -> Source:
        """The text of an imported file: looked for beside the file that imports it, then in the
        current folder, then among the shipped models (``library/sgd.spn``). DataError where it is
        nowhere.
        """
        beside = Path(importer.name).parent if importer.name.endswith(".spn") else self.base
        for path in (beside / file, Path(file)):
            if path.is_file():
                return _read(Path(os.path.normpath(path)))
        shipped = find(file)
        if shipped.is_file():
            return _read(shipped)
        help = _beside(beside / file) if (beside / file).parent.is_dir() else ""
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

    def _find(self, file: str) -> Path:
        beside = self.base / file
        return beside if beside.exists() or not Path(file).exists() else Path(file)

    def fit(self, file: str, options: Mapping[str, str]) -> Fitted:
        from spn.traces.fitting import fit_file

        given: dict[str, Any] = dict(options)
        found = fit_file(self._find(file), **given)
        self.sample_sizes.append(found.n)
        return Fitted(
            distribution=found.distribution, description=found.describe(), warnings=found.warnings
        )

    def rows(self, file: str, options: Mapping[str, str]) -> dict[str, tuple[Exact, ...]]:
        from spn.traces import read_rows

        found = read_rows(self._find(file), options.get("mark"), options.get("unit"))
        self.sample_sizes.extend(len(values) for values in found.values())
        return {
            name: tuple(Fraction(v, 10**9) for v in values.tolist())
            for name, values in found.items()
        }

    def samples(self, file: str, options: Mapping[str, str]) -> tuple[Exact, ...]:
        from spn.traces import read
        from spn.traces.fitting import durations

        reading = {k: v for k, v in options.items() if k in ("column", "unit")}
        seconds, _ = durations(
            read(self._find(file), **reading), options.get("name"), options.get("mark")
        )
        self.sample_sizes.append(len(seconds))
        return tuple(Fraction(round(float(v) * 10**9), 10**9) for v in seconds)
