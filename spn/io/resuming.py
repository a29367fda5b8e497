"""Continue the work in a checkpoint with the bundled models that it ran."""

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace
from functools import wraps
from typing import Any

from spn.core.files import StrPath
from spn.core.model import Model
from spn.core.source import Source
from spn.io.definitions import ModelText
from spn.io.stored_models import (
    StoredModels,
    Substitution,
    get_substitution,
    name_bundled,
    read_substitute,
    substitute,
)
from spn.lang.syntax.parse import parse

ModelsReader = Callable[[StrPath], StoredModels | None]


def list_bundled(model: Model) -> dict[str, str]:
    """Return the texts of the bundled files from which a model was built, by name."""
    sources = model.definition.sources if isinstance(model.definition, ModelText) else ()
    return {name: source.text for source in sources if (name := name_bundled(source.name))}


def use_stored_models(path: StrPath | None, read: ModelsReader) -> AbstractContextManager[None]:
    """Return a context in which models are loaded as the checkpoint at `path` ran them."""
    if not path or get_substitution() or not (stored := read(path)):
        return nullcontext()
    return substitute(Substitution(path, stored, stored.select_changed()))


def resumes[**P, T](read: ModelsReader) -> Callable[[Callable[P, T]], Callable[P, T]]:
    """Run an analysis with the models of its ``checkpoint``, also if they are already loaded."""

    def decorate(analyse: Callable[P, T]) -> Callable[P, T]:
        @wraps(analyse)
        def wrapper(*args: P.args, **kwargs: P.kwargs) -> T:
            options: dict[str, Any] = kwargs
            if not options.get("checkpoint"):
                return analyse(*args, **kwargs)
            with use_stored_models(options["checkpoint"], read):
                models: Any = (*map(_restore_all, args[:1]), *args[1:])
                options |= {
                    k: _restore_all(options[k]) for k in options.keys() & {"model", "models"}
                }
                return analyse(*models, **kwargs)

        return wrapper

    return decorate


def _restore_all(models: object) -> object:
    if isinstance(models, Mapping):
        return {label: _restore_all(model) for label, model in models.items()}
    if isinstance(models, list | tuple):
        return list(map(_restore_all, models))
    return _restore(models) if isinstance(models, Model) else models


def _restore(model: Model) -> Model:
    """Build a model again if it was loaded from files that have changed."""
    text = model.definition
    if not isinstance(text, ModelText) or model.has_edited_net:
        return model
    if all(read_substitute(source.name) in (None, source.text) for source in text.sources):
        return model
    own = text.file.source
    file = parse(Source(own.name, read_substitute(own.name) or own.text))
    earlier = ModelText.check(file, text.instance.name, text.files.base, text.settings).build()
    # The caller may have selected or added some measures or properties.
    current = text.build()
    edits: dict[str, Any] = {}
    for kind in ("measures", "properties"):
        given, declared = getattr(model, kind), getattr(current, kind)
        if given != declared:
            named = {x.name: x for x in getattr(earlier, kind)}
            edits[kind] = tuple(named.get(x.name, x) if x in declared else x for x in given)
    return replace(earlier, name=model.name, **edits)
