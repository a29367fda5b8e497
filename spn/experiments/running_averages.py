"""Curves over time for measures that have no value at an instant, such as a utilisation or a delay."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from spn.core.errors import require
from spn.core.measure import Delay, Measure
from spn.core.model import Model
from spn.core.note import Note
from spn.core.result_table import ResultTable, Row
from spn.simulation.estimators.transient import LONG_RUN, measure_kinds
from spn.simulation.run import resolve_seed
from spn.solvers import solve

POINTS = 10  # Each needs a simulation of its own.
REPLICATIONS = 200  # in each of these simulations, unless a precision is given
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
    if not options.keys() & {"precision", "absolute"}:
        options.setdefault("replications", REPLICATIONS)
    options["seed"] = resolve_seed(options.get("seed"), None)
    count = points or POINTS
    rows = []
    for k in range(1, count + 1):
        horizon = until * k / count
        result = solve(model, horizon=horizon, **options)
        rows.append(Row({"horizon": horizon}, result))
        if result.interrupted:
            break
    return ResultTable(
        rows=tuple(rows),
        notes=(Note(EXPLANATION),),
        seed=options["seed"],
        interrupted=result.interrupted,
    )
