"""Provenance of results: model digest, parameters, options and software versions.

The digest covers the net, measures and unit mode. It excludes documentation and source locations,
so reformatting, renaming or moving a file does not change it. Nor must a new release, because
checkpoints store digests: see ``ADDED`` in :mod:`spn.core.immutable`.
"""

import hashlib
import platform
from collections.abc import Mapping
from dataclasses import Field, fields, is_dataclass, replace
from enum import Enum
from fractions import Fraction
from functools import cache
from importlib.util import find_spec
from itertools import repeat
from operator import attrgetter, is_
from pathlib import Path
from runpy import run_path
from typing import Any

import numpy as np

from spn.core.distributions.joint import ColumnValues
from spn.core.immutable import REMARK, is_unset
from spn.core.model import Model, get_folded
from spn.core.net.model import Net, cached_by_net, immediate_transitions, timed_transitions
from spn.core.result import Provenance
from spn.core.version import __version__

MAX_TEXT = 200  # characters; a longer part of a serialised value is replaced by its hash
_PLAIN = frozenset({str, int, float, bool, type(None)})


def provenance(model: Model, options: Mapping[str, Any], seed: int | None = None) -> Provenance:
    """Record the provenance of an analysis, including the seed of a simulation."""
    return Provenance(
        version=__version__,
        model=model.name or model.net.name,
        digest=digest(model),
        parameters={p.name: float(p.value) for p in model.parameters},
        given=tuple(
            f"{p.name} = {p.format_value(model.unitless)}" for p in model.parameters if p.given
        ),
        options=dict(options),
        seed=seed,
        versions={
            "python": platform.python_version(),
            "numpy": np.__version__,
            "scipy": _read_scipy_version(),
        },
    )


@cache
def _read_scipy_version() -> str:
    """Return the version of SciPy without importing it, which small models do not need."""
    package = find_spec("scipy")
    assert package is not None and package.origin is not None
    return str(run_path(str(Path(package.origin).with_name("version.py")))["version"])


def digest(model: Model) -> str:
    """Return the hexadecimal SHA-256 of the net, measures and unit mode."""
    model = get_folded(model) or model
    text = canonical((_net_text(model.net), model.measures, model.unitless))
    return hashlib.sha256(text.encode()).hexdigest()


def digest_net(net: Net) -> str:
    """Return the hexadecimal SHA-256 of a net alone."""
    return hashlib.sha256(_net_text(net.compact).encode()).hexdigest()


@cached_by_net
def _net_text(net: Net) -> str:
    """Serialise a net field by field, which is much faster than node by node."""
    timed = timed_transitions(net)
    immediate = immediate_transitions(net)
    arcs = [arc for t in net.transitions for arc in t.arcs]
    columns = [
        (f.name, values) if f.metadata else values
        for records in (net.places, timed, immediate, arcs)
        if records
        for f in _equality_fields(type(records[0])) or ()
        if f.name != "arcs"
        for values in [list(map(attrgetter(f.name), records))]
        if not (f.metadata and all(is_unset(f, value) for value in values))
    ]
    order = [t.name for t in net.transitions], [len(t.arcs) for t in net.transitions]
    classes = net.folding.classes if net.folding else ()
    return canonical((replace(net, name="", places=(), transitions=()), order, columns, *classes))


def canonical(value: object) -> str:
    """Serialise a value to text that is the same on every platform and in every run."""
    return _serialise(value, {})


def _serialise(value: object, known: dict[int, tuple[object, str]]) -> str:
    """Return the text of a value. ``known`` holds the tuples and dataclasses seen, by id."""
    if type(value) in _PLAIN:
        return repr(value)
    if id(value) in known:
        return known[id(value)][1]
    if (compared := _equality_fields(type(value))) is not None:
        parts = [
            f"({f.name!r},{_serialise(getattr(value, f.name), known)},),"
            for f in compared
            if not (f.metadata and is_unset(f, getattr(value, f.name)))
        ]
        text = f"{type(value).__name__}({''.join(parts)})"
    elif isinstance(value, ColumnValues):
        return value.digest
    elif isinstance(value, tuple | list):
        if value and all(map(is_, value, repeat(value[0]))):
            parts = [_serialise(value[0], known)] * len(value)
        elif set(map(type, value)) <= _PLAIN:
            parts = list(map(repr, value))
        else:
            distinct = dict(zip(map(id, value), value, strict=True))
            texts = {key: _serialise(item, known) for key, item in distinct.items()}
            parts = list(map(texts.__getitem__, map(id, value)))
        text = f"({','.join([*parts, ''])})"
    elif isinstance(value, Fraction):
        return f"{value.numerator}/{value.denominator}"
    elif isinstance(value, Mapping):
        return "mapping" + _serialise([(k, value[k]) for k in sorted(value, key=repr)], known)
    else:
        return _number(value)
    if len(text) > MAX_TEXT:  # thousands of transitions can share one table of samples
        text = hashlib.sha256(text.encode()).hexdigest()
    known[id(value)] = value, text
    return text


_COMPARED: dict[type, tuple[Field[Any], ...] | None] = {}


def _equality_fields(kind: type) -> tuple[Field[Any], ...] | None:
    """Return the dataclass fields used for equality, or None for other types."""
    if kind not in _COMPARED:
        plain = is_dataclass(kind) and not issubclass(kind, Enum)
        _COMPARED[kind] = (
            tuple(f for f in fields(kind) if f.compare and f.metadata != REMARK) if plain else None
        )
    return _COMPARED[kind]


def _number(value: object) -> str:
    """Serialise a member of an enumeration, a float exactly, or an array as a tuple."""
    if isinstance(value, Enum):
        return str(value.value)
    if isinstance(value, np.ndarray) and value.size > MAX_TEXT:
        return f"{value.shape}{hashlib.sha256(value.astype('<f8').tobytes()).hexdigest()}"
    listed = getattr(value, "tolist", None)
    if listed is not None and not isinstance(value, float):
        return canonical(tuple(listed()) if isinstance(listed(), list) else listed())
    return repr(value)
