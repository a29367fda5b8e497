"""Checks and conversions of the keywords that public functions share."""

from collections.abc import Callable, Collection, Iterable, Mapping
from functools import wraps

from spn.core.errors import AnalysisError, Diagnostic, closest_match


class UnknownOptionError(AnalysisError):
    """A function has no keyword of the name ``option``."""

    option = ""


def check_keywords(keywords: Iterable[str], allowed: Collection[str], owner: str) -> None:
    """Raise AnalysisError E0616 for the first keyword that is not an option of ``owner``."""
    for name in keywords:
        if name not in allowed:
            suggestion = closest_match(name, sorted(allowed))
            if "params" in allowed:
                advice = f'pass params={{"{name}": ...}}'
            else:
                advice = f"use model.with_params({'NAME' if name == 'params' else name}=...)"
            help = (
                f"did you mean {suggestion}? " if suggestion else ""
            ) + f"to set a model parameter, {advice} in Python, or use -p on the command line"
            options = f"the options are: {', '.join(sorted(allowed)) or 'none'}"
            message = f"unknown option of {owner}: {name}"
            error = UnknownOptionError(
                Diagnostic(code="E0616", message=message, help=help, notes=(options,))
            )
            error.option = name
            raise error


def strict_keywords[**P, T](function: Callable[P, T]) -> Callable[P, T]:
    """Apply :func:`check_keywords` to a function whose signature lists all its options."""
    # inspect.signature would evaluate the annotations, and load the lazy imports in them.
    code = function.__code__
    allowed = code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]

    @wraps(function)
    def wrapper(*args: P.args, **kwargs: P.kwargs) -> T:
        check_keywords(kwargs, allowed, function.__name__)
        return function(*args, **kwargs)

    return wrapper


def list_names(names: str | Iterable[str]) -> list[str]:
    """Convert one name, or any collection of names such as an array, to a list."""
    return [names] if isinstance(names, str) else [str(name) for name in names]


def convert_mapping[T](values: Mapping[str, T] | None) -> dict[str, T]:
    """Copy an optional mapping. A Series or a DataFrame has no truth value, but serves as one."""
    return {} if values is None else dict(values)


def is_sequence(value: object) -> bool:
    """Return whether a value holds several others, as a list, a range or an array does."""
    is_scalar = isinstance(value, str | bytes | Mapping) or getattr(value, "ndim", 1) == 0
    return isinstance(value, Iterable) and not is_scalar
