"""Curves over time for measures that have no value at an instant, such as a utilisation."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from spn.core.errors import require
from spn.core.measure import Delay, Measure
from spn.core.model import Model
from spn.core.note import Note
from spn.core.result import Result
from spn.core.result_table import ResultTable, Row
from spn.simulation.estimators.transient import LONG_RUN, measure_kinds
from spn.simulation.run import resolve_seed
from spn.solvers import solve

POINTS = 10  # Each needs a simulation of its own.
REPLICATIONS = (200, 2_000, 20_000)  # tried in turn, since a short horizon holds few events
CHEAP = 50_000  # firings of a simulation that may be repeated with more replications
EXPLANATION = "each point is the average from time 0, since there is no value at an instant"


def has_running_average(measure: Measure) -> bool:
    """Return whether a measure has a value from time 0 up to any horizon."""
    return all(kind == LONG_RUN or isinstance(kind, Delay) for kind in measure_kinds(measure.body))


def average_up_to(
    model: Model,
    measures: Sequence[Measure],
    until: float,
    points: int | None = None,
    **options: Any,
) -> ResultTable:
    """Simulate some measures up to equally spaced horizons. `options` are those of `solve`."""
    require("checkpoint" not in options, "checkpoint", "left out", options.get("checkpoint"))
    model = replace(model, measures=tuple(measures), properties=(), sweeps=())
    options["seed"] = resolve_seed(options.get("seed"), None)
    count = points or POINTS
    rows = []
    for horizon in (until * k / count for k in range(1, count + 1)):
        result = _simulate(model, horizon=horizon, **options)
        rows.append(Row({"horizon": horizon}, result))
        if result.interrupted:
            break
    return ResultTable(
        rows=tuple(rows),
        notes=(Note(EXPLANATION),),
        seed=options["seed"],
        interrupted=result.interrupted,
    )


def _simulate(model: Model, **options: Any) -> Result:
    if options.keys() & {"precision", "absolute", "replications"}:
        return solve(model, **options)
    # A target would make each point of a constant curve run until its time limit.
    for replications in REPLICATIONS:
        result = solve(model, replications=replications, **options)
        if result.converged or result.interrupted or result.details.get("firings", 0) > CHEAP:
            break
    return result
