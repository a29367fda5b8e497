"""The points of a model's sweeps, each solved."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import takewhile
from typing import Any

from spn.core import budget
from spn.core.display import NotebookDisplay
from spn.core.errors import AnalysisError, SpnError, make_error
from spn.core.expr.nodes import Exact
from spn.core.model import Model, Sweep, validate_model
from spn.core.result import Result, value_to_json
from spn.simulation.executors import Patient, WorkUnit, make_backend, run_units
from spn.solvers.selection import one_thread, solve

Point = dict[str, Exact]


@dataclass(frozen=True, slots=True, kw_only=True)
class Row:
    """A point: the values of the parameters swept, in base units, and the result there."""

    parameters: Point
    result: Result


@dataclass(frozen=True, slots=True, kw_only=True, repr=False)
class SweepTable(NotebookDisplay):
    """The results of one sweep, in the order of its points; ``model`` is the one swept.
    ``complete`` is false if points are missing.
    """

    model: Model
    names: tuple[str, ...]
    rows: tuple[Row, ...]
    complete: bool = True

    def __repr__(self) -> str:
        from spn.experiments.tables.sweep import sweep_text

        return sweep_text(self)

    def to_dict(self) -> dict[str, Any]:
        """Plain data for JSON: a row a point, with its parameters in base units and the result as
        :meth:`Result.to_dict` gives it.
        """
        rows = [
            {
                "parameters": {n: value_to_json(float(v)) for n, v in r.parameters.items()},
                **r.result.to_dict(),
            }
            for r in self.rows
        ]
        return {"over": list(self.names), "complete": self.complete, "rows": rows}


def sweep(
    model: Model,
    method: str = "auto",
    *,
    watch: Callable[[str, float], None] | None = None,
    executor: object = None,
    max_seconds: float | None = None,
    **options: Any,
) -> tuple[SweepTable, ...]:
    """Solve a model at every point of every ``sweep`` it has; ``method`` and ``options`` are those
    of :func:`spn.solve`.

    A parameter that was given a value is not swept. ``watch`` is told which point comes next, and
    which part of all is done; with an ``executor`` (as :func:`spn.simulate` takes it), which
    answers many points at a time, which point was answered last.

    ``max_seconds`` is shared by all points. A table that lacks points for that reason is
    incomplete.
    """
    chosen = tuple(open_sweeps(validate_model(model)))
    if not chosen:
        name = next((p.name for p in model.parameters if p.name in options), "NAME")
        help = (
            "add a `sweep` of a parameter that is not set to the model, or use "
            f'spn.compare([path], ("{name}", values))'
        )
        raise make_error(AnalysisError, "E0616", f"{model.name} has nothing to sweep", help=help)
    points = [
        (k, dict(zip(s.names, point, strict=True)))
        for k, s in enumerate(chosen)
        for point in s.points
    ]
    told = watch or (lambda _text, _share: None)
    by = _one_by_one if executor is None else partial(_elsewhere, executor)
    with budget.limit(max_seconds):
        rows, complete = by(model, [values for _, values in points], told, method, options)
    tables = [
        _table(model, s, [rows[i] for i, (at, _) in enumerate(points) if at == k and i in rows])
        for k, s in enumerate(chosen)
    ]
    if complete:
        if points and not rows:
            raise budget.time_limit_error()
        return tuple(
            replace(t, complete=len(t.rows) == len(s.points))
            for t, s in zip(tables, chosen, strict=True)
        )
    whole = next(
        (k for k, t in enumerate(tables) if len(t.rows) < len(chosen[k].points)), len(tables) - 1
    )
    return (*tables[:whole], replace(tables[whole], complete=False))


def _table(model: Model, s: Sweep, rows: Sequence[Row]) -> SweepTable:
    return SweepTable(model=model, names=s.names, rows=tuple(rows))


def _one_by_one(
    model: Model,
    points: Sequence[Point],
    watch: Callable[[str, float], None],
    method: str,
    options: Mapping[str, Any],
) -> tuple[dict[int, Row], bool]:
    """The rows of the points, by number, and whether that is all of them: an interrupted simulation
    ends it.
    """
    rows: dict[int, Row] = {}
    for k, values in enumerate(points):
        watch(_shown(values), k / len(points))
        try:
            with budget.share(1 / (len(points) - k)):
                rows[k] = Row(parameters=values, result=_solved(model, values, method, options))
        except budget.TimeLimitError:
            continue
        if rows[k].result.details.get("interrupted"):
            return rows, False
    return rows, True


def _elsewhere(
    executor: object,
    model: Model,
    points: Sequence[Point],
    watch: Callable[[str, float], None],
    method: str,
    options: Mapping[str, Any],
) -> tuple[dict[int, Row], bool]:
    """As :func:`_one_by_one`, by an executor: the points before the first that is missing after an
    interruption.
    """
    rows: dict[int, Row] = {}

    def take(k: int, found: Result | None) -> None:
        if found is not None:
            rows[k] = Row(parameters=points[k], result=found)
        watch(_shown(points[k]), len(rows) / len(points))

    deadline = time.time() + budget.remaining()
    site = make_backend(executor)
    try:
        run_units(
            site,
            [
                WorkUnit(_point, (portable(at(model, p)), p, method, dict(options), deadline))
                for p in points
            ],
            Patient(),
            take,
        )
    except KeyboardInterrupt:
        return {k: rows[k] for k in takewhile(rows.__contains__, range(len(points)))}, False
    return rows, True


def _point(
    model: Model, values: Point, method: str, options: Mapping[str, Any], deadline: float
) -> Result | None:
    """Solve one point in one thread. Return None if ``deadline`` (Unix time) passes first."""
    try:
        with budget.limit(max(0.0, deadline - time.time())):
            return _placed(values, lambda: solve(model, method, **one_thread(method, options)))
    except budget.TimeLimitError:
        return None


def _solved(model: Model, values: Point, method: str, options: Mapping[str, Any]) -> Result:
    """The answer at one point."""
    return _placed(values, lambda: solve(at(model, values), method, **options))


def _placed(values: Point, answer: Callable[[], Result]) -> Result:
    """An answer; an error says at which point."""
    try:
        return answer()
    except SpnError as error:
        first, *others = error.diagnostics
        raise type(error)(
            replace(first, notes=(*first.notes, f"at {_shown(values)} of the sweep")), *others
        ) from None


def _shown(values: Mapping[str, Exact]) -> str:
    return ", ".join(f"{n} = {float(v):g}" for n, v in values.items())


def portable(model: Model) -> Model:
    """The model without what ties it to this process; its answers are the same."""
    return replace(model, variant=None, reader=None)


def at(model: Model, values: Point) -> Model:
    """The model with other values of parameters; AnalysisError where it was built by hand, so that
    nothing is known to depend on them.
    """
    if model.variant is None:
        help = "load it from a file or a text"
        raise make_error(
            AnalysisError,
            "E0631",
            f"{model.name or 'the model'} was built by hand: its parameters cannot change",
            help=help,
        )
    return model.variant(values)


def open_sweeps(model: Model) -> Iterator[Sweep]:
    """The sweeps of a model over the parameters that were given no value."""
    given = {p.name: p.value for p in model.parameters if p.given}
    for s in model.sweeps:
        open_ = [k for k, name in enumerate(s.names) if name not in given]
        if open_:
            points = dict.fromkeys(tuple(p[k] for k in open_) for p in _agreeing(s, given))
            yield replace(s, names=tuple(s.names[k] for k in open_), points=tuple(points))


def _agreeing(s: Sweep, given: Mapping[str, Exact]) -> list[tuple[Exact, ...]]:
    """The points that have the values given, or all where none has."""
    fixed = [(k, given[name]) for k, name in enumerate(s.names) if name in given]
    return [p for p in s.points if all(p[k] == value for k, value in fixed)] or list(s.points)
