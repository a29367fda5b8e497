"""Results of analyses and their conversion to JSON."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from numbers import Real
from typing import Any

from spn.core.display import NotebookDisplay


@dataclass(frozen=True, slots=True, kw_only=True)
class Estimate:
    """The value of one measure, in base units.

    ``half_width`` is that of the confidence interval at level ``confidence``, or a numerical error
    estimate, or None. The value is displayed as ``value / unit_factor`` in ``unit``.
    """

    value: float
    half_width: float | None = None
    confidence: float | None = None
    unit: str = ""
    unit_factor: float = 1.0
    samples: int | None = None
    note: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class RecurrentClass:
    """A recurrent class with its absorption probability and conditional measures."""

    probability: float
    size: int
    # "recurrent", "dead" (no transition enabled) or "stuck" (enabled, but every speed is 0)
    kind: str
    marking: Mapping[str, int]  # a member: its non-empty places
    measures: Mapping[str, float]


@dataclass(frozen=True, slots=True, kw_only=True)
class PropertyResult:
    """Whether a property holds in the timed net; ``holds`` is None if that is undecided.

    ``reason`` says why. If it fails, ``firings`` is a feasible run from the initial marking to
    ``marking`` (its non-empty places). ``untimed`` is the verdict with delays ignored, if known.
    """

    holds: bool | None
    claim: str
    reason: str = ""
    firings: tuple[str, ...] = ()
    marking: Mapping[str, int] | None = None
    untimed: bool | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Provenance:
    """The information needed to reproduce a result."""

    version: str
    model: str
    digest: str
    parameters: Mapping[str, float]
    options: Mapping[str, Any] = field(default_factory=dict)
    seed: int | None = None
    versions: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True, repr=False)
class Result(NotebookDisplay):
    """The result of :func:`spn.solve` or :func:`spn.simulate`.

    ``result[name]`` is the value of a measure in base units.

    Attributes
    ----------
    method, reason : str
        The solution method and why it was selected.
    measures : mapping of str to Estimate
        Value, uncertainty and display unit of each measure.
    residual : float or None
        Residual of a numerical solution. None for simulation.
    converged : bool
        False if the requested accuracy was not reached.
    classes : tuple of RecurrentClass
        The recurrent classes, if there are several or a marking is absorbing.
    properties : mapping of str to PropertyResult
        The verdict on each declared property.
    details : mapping
        Statistics of the method, such as numbers of states or firings.
    notes : tuple of str
        Caveats on the values.
    seconds : float
        Duration of the analysis.
    provenance : Provenance or None
        The information needed to reproduce the result.

    Examples
    --------
    >>> builder = spn.NetBuilder()
    >>> builder.place("idle", 1)
    >>> builder.timed("work", "idle", "idle", rate=2)
    >>> jobs = spn.Measure(name="jobs", body=spn.Throughput("work"))
    >>> result = spn.solve(spn.Model(name="loop", net=builder.build(), measures=(jobs,)))
    >>> round(result["jobs"], 6)
    2.0
    """

    method: str
    reason: str
    measures: Mapping[str, Estimate]
    residual: float | None = None
    converged: bool = True
    classes: tuple[RecurrentClass, ...] = ()
    properties: Mapping[str, PropertyResult] = field(default_factory=dict)
    details: Mapping[str, Any] = field(default_factory=dict)
    notes: tuple[str, ...] = ()
    seconds: float = 0.0
    provenance: Provenance | None = None

    def __repr__(self) -> str:
        from spn.core.result_format import result_text

        return result_text(self)

    def __getitem__(self, name: str) -> float:
        """Return the value of a measure in base units, or raise KeyError."""
        if name not in self.measures:
            raise KeyError(
                f"there is no measure {name!r}; there are {', '.join(self.measures) or 'none'}"
            )
        return self.measures[name].value

    def to_dict(self) -> dict[str, Any]:
        """Convert to JSON-compatible data, with each measure in its display unit.

        Non-finite numbers become the strings ``"nan"``, ``"inf"`` and ``"-inf"``.
        """
        data = record_to_json(self)
        data["measures"] = {name: estimate_to_json(v) for name, v in self.measures.items()}
        for recurrent, record in zip(self.classes, data["classes"], strict=True):
            record["measures"] = {
                n: value_to_json(v / self.measures[n].unit_factor)
                for n, v in recurrent.measures.items()
            }
        return data


def estimate_to_json(v: Estimate) -> dict[str, Any]:
    """Convert an estimate to JSON-compatible data in its display unit."""
    data = record_to_json(v)
    factor = data.pop("unit_factor")
    data["value"] = value_to_json(v.value / factor)
    data["half_width"] = None if v.half_width is None else value_to_json(v.half_width / factor)
    return data


def record_to_json(record: Any) -> dict[str, Any]:
    """Convert a dataclass to JSON-compatible data; non-finite numbers become strings."""
    data = value_to_json(asdict(record))
    assert isinstance(data, dict)
    return data


def value_to_json(data: object) -> Any:
    """Convert a value to JSON-compatible data; non-finite numbers become strings."""
    match data:
        case Mapping():
            return {str(k): value_to_json(v) for k, v in data.items()}
        case list() | tuple():
            return [value_to_json(v) for v in data]
        case bool() | int() | str() | None:
            return data
        case Real():
            number = float(data)
            return number if math.isfinite(number) else repr(number)
    return str(data)
