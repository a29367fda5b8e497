"""The model parameters that a user gives, converted from text, numbers and arrays.

Most values are passed on to the model unread. A few also decide how the model is configured: for
example, ``bucket`` determines how many layers it needs. :class:`Settings` parses those with the
model language's own parser, so ``bucket="25 MB"`` is available as ``settings.bucket == 25e6``.
Values that are no parameters of a net are in :mod:`spn.sgd.model.terms`.
"""

from contextlib import suppress
from dataclasses import field, fields, replace
from typing import Any

import numpy as np

from spn.core.distributions.base import Distribution, to_floats, unwrap_fit
from spn.core.errors import ModelError, require
from spn.core.immutable import immutable
from spn.core.keywords import is_sequence
from spn.lang.evaluate import type_problem
from spn.lang.overrides import Params, Setting
from spn.sgd.hardware.cluster import parse_parameter

Values = dict[str, float]  # by parameter name, as a model has evaluated them, in base units

MEANS = {"step": "compute", "apply": "update"}  # the parameter that is each distribution's mean
NODES = "nodes"  # as the value of `shards`, one server for each node
# These are given and fitted like parameters, but act outside the net. See docs/theory/prediction.md.
CORRECTIONS = {
    "scaling_loss": "share of the computing time that each doubling of the workers adds",
    "fixed_share": "share of a pass that does not shrink with the batch",
    "host_sharing": "share of an update on the host in which the ranks of a node take turns",
    "wrapper_work": "factor on the estimated work of the host for DDP or FSDP",
}


def declare(kind: str) -> Any:
    """Return an optional field of a record, whose values have this type of the model language."""
    return field(default=None, metadata={"kind": kind})


def list_kinds(record: type[Any]) -> dict[str, str]:
    """Return the declared fields of a record with their types."""
    return {f.name: f.metadata["kind"] for f in fields(record) if f.metadata}


@immutable(kw_only=True)
class Settings:
    """Given parameter values in seconds and bytes. None stands for a value that was not given.

    The parameters whose values decide how a model is configured are fields.

    Attributes
    ----------
    params : mapping
        All given values, as the models receive them.
    redefined : frozenset of str
        Names that a mechanism declares itself, perhaps with another type, as in ``period : time``.
        The model checks such a value.
    """

    compute: float | None = declare("time")
    spread: float | None = declare("number")
    update: float | None = declare("time")
    size: float | None = declare("bytes in 1 B..1000 TB")
    bucket: float | None = declare("bytes in 0 B..1000 TB")
    first_bucket: float | None = declare("bytes in 0 B..1000 TB")
    bandwidth: float | None = declare("bytes/s in 1 B/s..1e9 TB/s")
    local_bandwidth: float | None = declare("bytes/s in 1 B/s..1e9 TB/s")
    accumulation: int | None = declare("count")
    layers: int | None = declare("count")
    per_node: int | None = declare("count")
    shards: int | None = declare("count")
    stages: int | None = declare("count")
    microbatches: int | None = declare("count")
    period: int | None = declare("count")
    overlap: bool | None = declare("bool")
    reshard: bool | None = declare("bool")
    scaling_loss: float | None = declare("number in 0..1")
    fixed_share: float | None = declare("number in 0..1")
    host_sharing: float | None = declare("number in 0..1")
    wrapper_work: float | None = declare("number in 0..100")
    slowdown: tuple[float, ...] = ()  # if it is a list of numbers
    params: Params = field(default_factory=dict)
    redefined: frozenset[str] = frozenset()

    def with_params(self, values: Params) -> Settings:
        """Return a copy with further values, or raise ModelError if one is invalid."""
        params = {**self.params, **values}
        parsed: dict[str, Any] = {}
        for name, value in values.items():
            if name == "slowdown":
                parsed[name] = parse_numbers(value, name)
            elif name == "shards" and value == NODES:
                parsed[name] = None  # The number depends on the workers of each plan.
            elif name in SETTINGS and name in self.redefined:
                with suppress(ModelError):
                    parsed[name] = _parse_setting(name, value)
            elif name in SETTINGS:
                parsed[name] = _parse_setting(name, value)
                params[name] = parsed[name]
        return replace(self, params=params, **parsed)


SETTINGS = list_kinds(Settings)


def _parse_setting(name: str, value: Setting) -> float:
    """Return a value in base units, or raise ModelError if it does not have the field's type."""
    kind = SETTINGS[name]
    # Fits and searches set many plain numbers. These skip the parser to save time, and the model
    # checks their ranges later.
    if not isinstance(value, int | float) or value <= 0 or type_problem(value, kind):
        value = parse_parameter(value, name, kind).value
    if kind == "bool":
        return bool(value)
    return int(value) if kind == "count" else float(value)


def split_values(value: Any) -> list[Any]:
    """Return the items of a sequence or of a text such as "10Gbps,25Gbps", or the value alone.

    A text with brackets is one value, as in "uniform(1 s, 2 s)".
    """
    if isinstance(value, str) and "," in value and not set(value) & set("(["):
        return [part.strip() for part in value.split(",")]
    return list(value) if is_sequence(value) else [value]


def convert_value(value: Any) -> Any:
    """Convert a fit to its distribution, and arrays and their scalars to hashable values."""
    if isinstance(value, str | int | Distribution):
        return value
    if is_sequence(value):
        items = tuple(map(convert_value, value))
        # Items with units, as in ["1 ms", "2 ms"], become one list of the model language.
        if any(isinstance(item, str) for item in items):
            return f"[{', '.join(map(str, items))}]"
        return items
    if isinstance(value, np.timedelta64):
        return float(to_floats(value))
    if isinstance(value, np.generic | np.ndarray):
        return value.item()
    return unwrap_fit(value)


def parse_numbers(value: object, name: str) -> tuple[float, ...]:
    """Return one number for each worker, as in ``[32, 16]``, or none for any other value."""
    if isinstance(value, str) and value.startswith(("[", "(")):
        value = value[1:-1].split(",")
    if not isinstance(value, list | tuple) or len(value) < 2:
        return ()
    try:
        numbers = tuple(map(float, value))
    except TypeError, ValueError:
        return ()  # Only the model can evaluate an expression.
    require(min(numbers) > 0, name, "positive", list(numbers))
    return numbers
