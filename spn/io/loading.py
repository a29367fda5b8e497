"""Loading of models from files and from text.

`load` reads a file (:mod:`spn.io.sources`) and recognises its format. Together with the given values,
the file becomes a *definition* (:mod:`spn.io.definitions`), which builds the model and stays with it.
"""

import os
from dataclasses import replace
from pathlib import Path

from spn.core.distributions.base import unwrap_fit
from spn.core.errors import Diagnostic, ModelError, Severity, make_error
from spn.core.files import StrPath
from spn.core.keywords import convert_mapping
from spn.core.model import Model, Override, Parameter
from spn.core.net.model import Net, Roles
from spn.core.source import Source
from spn.io.definitions import ImportedFile, ModelText
from spn.io.files import Files
from spn.io.formats import as_bytes, format_of
from spn.io.formats.choice import Choice
from spn.io.sources import (
    decode_source,
    derive_title,
    get_display_name,
    make_source,
    read_bytes,
    read_source,
    split_net_name,
)
from spn.lang.include import resolve_includes
from spn.lang.overrides import Params, Setting, names
from spn.lang.syntax.ast import File, list_roles, list_traits
from spn.lang.syntax.parse import parse as parse_text

ModelSource = Model | StrPath


def _merge_overrides(params: Params | None, overrides: Params) -> dict[str, Setting]:
    params = convert_mapping(params)
    for name in overrides:
        if name in params:
            raise make_error(
                ModelError, "E0201", f"{name} is set twice, in params and as a keyword"
            )
    return {name: unwrap_fit(value) for name, value in {**params, **overrides}.items()}


def load(
    path: StrPath,
    /,
    *,
    params: Params | None = None,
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
    data = read_bytes(file)
    settings = _merge_overrides(params, overrides)
    file_format = format_of(data, file.name)
    if file_format is not None:
        choice = Choice(net=net, values=settings, lossy=bool(lossy))
        return ImportedFile(file_format, data, get_display_name(file), file.stem, choice).build()
    if net:
        raise make_error(
            ModelError,
            "E0830",
            f"{file} is a text of the model language, which holds one model",
            help=f"leave out #{net}",
        )
    tree = parse_text(decode_source(data, get_display_name(file)))
    model = ModelText.check(tree, file.stem, file.parent, settings).build()
    return _check_lossy(model, lossy)


def load_unexpanded(path: Path, settings: Params, min_size: int) -> Model | None:
    """Check a model file and its parameters, but leave its net empty.

    This is enough for an overview, and takes no longer for more workers. The result is None unless
    the file is in the model language, and the parameter in its ``role size`` is at least `min_size`.
    """
    if not path.is_file() or format_of(read_bytes(path), path.name):
        return None
    definition = ModelText.check(parse_text(read_source(path)), path.stem, path.parent, settings)
    instance = definition.instance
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
        definition=definition,
    )


def load_if_path[T](model: T | StrPath) -> T | Model:
    """Load the model at a path, and return any other argument as it is."""
    if isinstance(model, str) and "\n" in model:
        raise TypeError("expected a Model or a path, got several lines; spn.parse reads model text")
    return load(model) if isinstance(model, str | os.PathLike) else model


def parse(
    text: str,
    /,
    *,
    name: str = "<text>",
    base: StrPath | None = None,
    params: Params | None = None,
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
    settings = _merge_overrides(params, overrides)
    if (file_format := format_of(text[:1024].encode(), "")) is not None:
        choice = Choice(values=settings, lossy=bool(lossy))
        return ImportedFile(file_format, as_bytes(text), name, derive_title(name), choice).build()
    tree = parse_text(make_source(name, text))
    model = ModelText.check(tree, derive_title(name), Path(base or "."), settings).build()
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


def overridable_names(path: StrPath | Source, /) -> tuple[str, ...]:
    """Return the parameter and ``dist`` names that :func:`load` can override."""
    if isinstance(path, Source):
        return names(resolve_includes(parse_text(path), Files(Path())))
    file, net = split_net_name(path)
    data = read_bytes(file)
    if (file_format := format_of(data, file.name)) is not None:
        return file_format.settable(data, str(file), net)
    return names(resolve_includes(parse_text(read_source(file)), Files(file.parent)))


def read_declarations(path: Path) -> File | None:
    """Return the statements of a file and its imports, or None for another tool's format."""
    file, _ = split_net_name(path)
    if format_of(read_bytes(file), file.name):
        return None
    return resolve_includes(parse_text(read_source(file)), Files(file.parent))


def elaborate_file(file: File, base: Path) -> Model:
    """Elaborate a syntax tree with default parameters, reading data files from ``base``."""
    return ModelText.check(file, derive_title(file.source.name), base, {}).build()


def evaluate_settings(
    source: Source, base: Path, params: Params
) -> tuple[list[Parameter], list[Override]]:
    """Return the parameters and the overrides of the model in a text, without building its net.

    Raises ModelError if the text or a value is invalid.
    """
    file = parse_text(make_source(source.name, source.text))
    definition = ModelText.check(file, source.name, base, _merge_overrides(params, {}))
    if errors := definition.instance.errors:
        raise ModelError(*errors)
    return definition.instance.parameters, list(definition.list_overrides())
