"""The record of a study: mechanisms compared over every combination of the values of some
parameters.

It holds figures alone, is frozen, and has one plain form, :meth:`Study.to_dict`, which stays as it
is for one :data:`FORMAT`: fields may come, none goes or changes its meaning.
:func:`spn.experiments.study.study` makes it; tables, plots, reports and files read it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Final

from spn.core.result import Estimate, Provenance, estimate_to_json, record_to_json, value_to_json
from spn.experiments.tables.study import at_text

FORMAT: Final = "spn-study/1"


@dataclass(frozen=True, slots=True, kw_only=True)
class Axis:
    """A parameter that is varied: its ``values`` in base units, rising, shown as ``value / factor``
    in ``unit``.
    """

    name: str
    values: tuple[float, ...]
    unit: str = ""
    factor: float = 1.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Mechanism:
    """A model that takes part: its name in the study, its file, what its text says it is, and the
    varied parameters that it ``lacks``, so that it has one point for all of their values.
    ``uneven`` are parameters of the cluster that were set or varied and that it does not have: it
    was answered for another cluster than the others, and is not ranked among them.
    """

    name: str
    file: str
    about: str = ""
    lacks: tuple[str, ...] = ()
    uneven: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Bottleneck:
    """What holds a mechanism up, by name.

    ``by`` ``"sensitivity"``: the parameter that the rate depends on most. ``share`` is its
    elasticity: by how many percent the rate rises where the parameter is better by 1 % (a time
    shorter, a bandwidth larger); of all parameters they add up to 1. Several names, joined by "or",
    are not told apart by their intervals (``half_width``, None where exact). ``by``
    ``"utilisation"``: the busiest of links, servers and workers, and how busy.
    """

    name: str
    by: str
    share: float
    half_width: float | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Share:
    """The share of all gradients whose staleness is ``updates``, with the half-width of its
    interval (None where it is exact).
    """

    updates: int
    share: float
    half_width: float | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Point:
    """One mechanism at one value of each varied ``parameter`` that it has (base units).

    ``measures`` are those of the model that hold in the long run, by name, and ``cost`` where there
    are prices. ``efficiency`` is the measure of the study per unit of the first parameter, relative
    to the first point of the curve (None where that says nothing). ``staleness`` is its
    distribution, empty where it was not asked for or the model does not tell gradients apart.
    ``notes`` say what else could not be answered.
    """

    mechanism: str
    parameters: Mapping[str, float]
    measures: Mapping[str, Estimate]
    method: str
    reason: str = ""
    converged: bool = True
    efficiency: float | None = None
    bottleneck: Bottleneck | None = None
    staleness: tuple[Share, ...] = ()
    provenance: Provenance | None = None
    notes: tuple[str, ...] = ()
    seconds: float = 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Failure:
    """A point without an answer: the ``code`` of the error, its ``reason``, and what may help."""

    mechanism: str
    parameters: Mapping[str, float]
    code: str
    reason: str
    help: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Curve:
    """The points of a mechanism over the first parameter, the others fixed at ``parameters``.

    ``saturation`` is the first value from which one more unit adds less than a quarter of what the
    first ones add, None where the range ends before; ``bottleneck`` is that at the last point with
    an answer.
    """

    mechanism: str
    parameters: Mapping[str, float]
    saturation: float | None = None
    bottleneck: Bottleneck | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Crossing:
    """Two curves that cross: up to ``before`` (a value of the first parameter) ``lower`` has more
    of the measure, from ``after`` on ``higher`` has; between the two, intervals do not tell them
    apart. The curves, mechanisms with the other parameters at ``higher_parameters`` and
    ``lower_parameters``, differ in one thing only.
    """

    higher: str
    lower: str
    higher_parameters: Mapping[str, float]
    lower_parameters: Mapping[str, float]
    before: float
    after: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Proof:
    """Whether a claim about every reachable marking of a mechanism holds, at the points
    ``parameters``.

    ``holds`` is None where that is undecided. ``how`` is ``"structure"`` (arcs alone), ``"state
    space"`` (all markings) or empty; ``reason`` says it in words. Where the claim fails,
    ``firings`` lead from the initial marking to ``marking``, which shows it.
    """

    mechanism: str
    name: str
    claim: str
    holds: bool | None
    how: str = ""
    reason: str = ""
    parameters: tuple[Mapping[str, float], ...] = ()
    firings: tuple[str, ...] = ()
    marking: Mapping[str, int] | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Reading:
    """One measure of one mechanism where the first parameter is ``at``.

    ``value`` and ``half_width`` (None for an exact value) are in base units; shown as ``value /
    unit_factor`` in ``unit``. ``efficiency`` is the measure per unit of the parameter, relative to
    that of the mechanism's first point; None where that says nothing.
    """

    mechanism: str
    at: float
    value: float
    half_width: float | None
    confidence: float | None
    unit: str
    unit_factor: float
    method: str
    reason: str = ""
    efficiency: float | None = None
    converged: bool = True
    seconds: float = 0.0


def reading(v: Estimate, **told: Any) -> Reading:
    """A value as a reading, with what is ``told`` of it besides."""
    return Reading(
        value=v.value,
        half_width=v.half_width,
        confidence=v.confidence,
        unit=v.unit,
        unit_factor=v.unit_factor,
        **told,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class Slice:
    """One measure of all mechanisms over the first parameter, the others fixed at ``parameters``: a
    table, or a panel of a plot. Of the ``uneven`` ones it cannot be said which is ahead.
    """

    parameters: Mapping[str, float]
    title: str
    over: str
    over_unit: str
    over_factor: float
    measure: str
    unit: str
    rows: tuple[Reading, ...]
    saturation: Mapping[str, float | None]
    scaling: bool
    failures: tuple[Failure, ...] = ()
    uneven: tuple[str, ...] = ()
    complete: bool = True
    notes: tuple[str, ...] = ()
    seconds: float = 0.0


@dataclass(frozen=True, slots=True, kw_only=True, repr=False)
class Study:
    """All that was found. ``measure`` is the one that curves, crossings and efficiency are about;
    ``parameters`` what was set for all points, as written; ``prices`` what an hour of each of the
    things counted costs. ``points`` are those with an answer, ``failures`` the others. ``complete``
    is False after an interruption.
    """

    axes: tuple[Axis, ...]
    mechanisms: tuple[Mechanism, ...]
    measure: str
    points: tuple[Point, ...]
    failures: tuple[Failure, ...] = ()
    curves: tuple[Curve, ...] = ()
    crossings: tuple[Crossing, ...] = ()
    proofs: tuple[Proof, ...] = ()
    parameters: Mapping[str, str] = field(default_factory=dict)
    prices: Mapping[str, float] = field(default_factory=dict)
    seed: int | None = None
    precision: float = 0.01
    confidence: float = 0.95
    complete: bool = True
    notes: tuple[str, ...] = ()
    version: str = ""
    seconds: float = 0.0

    def of(
        self, mechanism: str, parameters: Mapping[str, float] | None = None
    ) -> tuple[Point, ...]:
        """The points of a mechanism, at those values of parameters that it has."""
        return tuple(
            p
            for p in self.points
            if p.mechanism == mechanism and agrees(p.parameters, parameters or {})
        )

    def end(self, curve: Curve) -> Point | None:
        """The point of a curve at the last value of the first parameter; None where that has no
        answer.
        """
        first = self.axes[0]
        return next(
            iter(self.of(curve.mechanism, {**curve.parameters, first.name: first.values[-1]})), None
        )

    def measures(self) -> tuple[str, ...]:
        """The names of all measures, in the order in which the mechanisms have them."""
        return tuple(dict.fromkeys(name for p in self.points for name in p.measures))

    def slices(self, measure: str = "") -> tuple[Slice, ...]:
        """The study as comparisons of one measure (that of the study, unless named) over the first
        parameter.

        A parameter that every mechanism has is an environment: there is a slice for each
        combination of such. One that some lack tells variants of a mechanism apart, which then
        stand beside each other, as all do where there is one mechanism alone.
        """
        several = len(self.mechanisms) > 1
        common = [
            a
            for a in self.axes[1:]
            if several and not any(a.name in m.lacks for m in self.mechanisms)
        ]
        everywhere = [*(p.parameters for p in self.points), *(f.parameters for f in self.failures)]
        found = dict.fromkeys(tuple(at[a.name] for a in common) for at in everywhere)
        fixed = [dict(zip((a.name for a in common), values, strict=True)) for values in found]
        return tuple(self._slice(measure or self.measure, at) for at in fixed)

    def _slice(self, measure: str, fixed: Mapping[str, float]) -> Slice:
        first, own = self.axes[0], [a for a in self.axes[1:] if a.name not in fixed]
        about = measure == self.measure
        unlike = {m.name for m in self.mechanisms if m.uneven}
        uneven: list[str] = []
        rows: list[Reading] = []
        failures: list[Failure] = []
        saturation: dict[str, float | None] = {}
        for c in (c for c in self.curves if agrees(c.parameters, fixed)):
            name = ", ".join(
                [c.mechanism, *([told] if (told := at_text(c.parameters, own)) else [])]
            )
            points = [p for p in self.of(c.mechanism, c.parameters) if measure in p.measures]
            rows += [
                reading(
                    p.measures[measure],
                    mechanism=name,
                    at=p.parameters[first.name],
                    method=p.method,
                    reason=p.reason,
                    efficiency=p.efficiency if about else None,
                    converged=p.converged,
                    seconds=p.seconds,
                )
                for p in points
            ]
            failed = [
                f
                for f in self.failures
                if f.mechanism == c.mechanism and agrees(f.parameters, c.parameters)
            ]
            failures += [replace(f, mechanism=name) for f in failed]
            saturation[name] = c.saturation
            uneven += [name] if c.mechanism in unlike else []
        scaling = about and any(r.efficiency is not None for r in rows)
        return Slice(
            parameters=fixed,
            title=at_text(fixed, self.axes),
            over=first.name,
            over_unit=first.unit,
            over_factor=first.factor,
            measure=measure,
            unit=rows[0].unit if rows else "",
            rows=tuple(rows),
            saturation=saturation if scaling else {},
            scaling=scaling,
            failures=tuple(failures),
            uneven=tuple(uneven),
        )

    def rows(self) -> Iterator[dict[str, Any]]:
        """A flat row a point and measure, values in the units they name: what CSV and Parquet files
        hold. A point that ``failed`` has one row, without a value.
        """
        factors = {a.name: a.factor for a in self.axes}

        def where(p: Point | Failure) -> dict[str, float | None]:
            return {
                name: p.parameters[name] / factors[name] if name in p.parameters else None
                for name in factors
            }

        for p in self.points:
            at = where(p)
            for name, v in p.measures.items():
                half = None if v.half_width is None else v.half_width / v.unit_factor
                told = {
                    "measure": name,
                    "value": v.value / v.unit_factor,
                    "half_width": half,
                    "unit": v.unit,
                }
                yield {
                    "mechanism": p.mechanism,
                    **at,
                    **told,
                    "method": p.method,
                    "converged": p.converged,
                    "failed": "",
                }
        for f in self.failures:
            nothing = {
                "measure": self.measure,
                "value": None,
                "half_width": None,
                "unit": "",
                "method": "",
                "converged": False,
            }
            yield {
                "mechanism": f.mechanism,
                **where(f),
                **nothing,
                "failed": f"{f.code}: {f.reason}",
            }

    def to_dict(self) -> dict[str, Any]:
        """Plain data for JSON: measures in their ``unit``, varied parameters in that of their axis;
        nan and infinities as strings.
        """
        data = {"format": FORMAT, **record_to_json(self)}
        factors = {a.name: a.factor for a in self.axes}

        def at(parameters: Mapping[str, float]) -> dict[str, Any]:
            return {name: value_to_json(v / factors[name]) for name, v in parameters.items()}

        for axis, told in zip(self.axes, data["axes"], strict=True):
            del told["factor"]
            told["values"] = [value_to_json(v / axis.factor) for v in axis.values]
        for point, told in zip(self.points, data["points"], strict=True):
            told |= {
                "parameters": at(point.parameters),
                "measures": {n: estimate_to_json(v) for n, v in point.measures.items()},
            }
        for failure, told in zip(self.failures, data["failures"], strict=True):
            told["parameters"] = at(failure.parameters)
        first = self.axes[0].factor if self.axes else 1.0
        for curve, told in zip(self.curves, data["curves"], strict=True):
            told |= {
                "parameters": at(curve.parameters),
                "saturation": _scaled(curve.saturation, first),
            }
        for crossing, told in zip(self.crossings, data["crossings"], strict=True):
            told |= {
                "higher_parameters": at(crossing.higher_parameters),
                "lower_parameters": at(crossing.lower_parameters),
            }
            told |= {
                "before": value_to_json(crossing.before / first),
                "after": value_to_json(crossing.after / first),
            }
        for proof, told in zip(self.proofs, data["proofs"], strict=True):
            told["parameters"] = [at(p) for p in proof.parameters]
        return data

    def __repr__(self) -> str:
        from spn.experiments.tables.study import study_text

        return study_text(self)


def agrees(parameters: Mapping[str, float], wanted: Mapping[str, float]) -> bool:
    """Whether a point has the values wanted, as far as it has such parameters."""
    return all(parameters.get(name, value) == value for name, value in wanted.items())


def _scaled(value: float | None, factor: float) -> Any:
    return None if value is None else value_to_json(value / factor)
