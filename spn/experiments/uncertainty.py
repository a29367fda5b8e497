"""Input uncertainty: the error of a prediction that is due to a finite sample of durations.

References
----------
Cheng and Holland, J. Statistical Computation and Simulation 57 (1997) 219-241.
Davison and Hinkley, Bootstrap Methods and their Application (1997), section 5.3.
"""

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from statistics import NormalDist

import numpy as np

from spn.core.errors import AnalysisError, make_error
from spn.core.formatting import join_names
from spn.core.model import Model
from spn.core.note import Note
from spn.core.result import Estimate
from spn.core.result_table import MODEL, ResultTable, Row
from spn.experiments.runner import Context, Point, run
from spn.solvers import Solver
from spn.solvers.base import unused_option_note

MIN_REPLICATES = 20
REPLICATE = "bootstrap replicate"


def bootstrap_points(points: Sequence[Point], replicates: int, seed: int) -> Iterator[Point]:
    """Yield every point once per replicate. Within a replicate, all see the same resampled data."""
    for k in range(replicates):
        for point in points:
            yield replace(
                point,
                coordinates={**point.coordinates, REPLICATE: k},
                variant=str(k),
                properties=False,
                transform=partial(_resample, (seed << 32) + k, point.transform),
            )


def _resample(seed: int, transform: Callable[[Model], Model] | None, model: Model) -> Model:
    if model.text_definition and model.text_definition.reads_data:
        model = model.text_definition.resample(seed)
    return transform(model) if transform else model


def add_input_uncertainty(
    table: ResultTable,
    points: Sequence[Point],
    solver: str | Solver,
    context: Context,
    replicates: int,
    derive: Callable[[ResultTable], ResultTable] = lambda table: table,
) -> ResultTable:
    """Widen the intervals of ``table = derive(run(points))`` by a bootstrap of the models' data."""
    if table.interrupted:
        return table
    solved = [p for p, row in zip(points, table.rows, strict=True) if row.result]
    models = {p.coordinates.get(MODEL): p for p in solved[::-1]}
    definitions = {label: point.load().text_definition for label, point in models.items()}
    fixed = [label for label, text in definitions.items() if not (text and text.reads_data)]
    if len(fixed) == len(models):
        message = "input uncertainty requires a model that draws from measured durations, which a replay does not"
        raise make_error(
            AnalysisError,
            "E0692",
            message,
            help='use fit("FILE") or empirical("FILE"); for a trace, spn predict gives such intervals',
        )
    bootstrap = run(bootstrap_points(points, replicates, context.seed or 0), solver, context)
    if bootstrap.interrupted:
        return replace(table, complete=False, interrupted=True)
    n = len(points)
    confidence = context.options.get("confidence") or 0.95
    tables = [
        derive(replace(bootstrap, rows=bootstrap.rows[k * n : (k + 1) * n]))
        for k in range(replicates)
    ]
    rows = []
    complete = table.complete
    notes = [f"the intervals include input uncertainty ({replicates} bootstrap replicates)"]
    for i, row in enumerate(table.rows):
        results = [r for t in tables if (r := t.rows[i].result) and r.converged]
        computed = set(row.result or ())
        results = [r for r in results if computed.isdisjoint(r.failures)]
        if row.result and len(results) < replicates:
            complete = False
            notes.append(
                f"only {len(results)} replicates converged at {table.label(row.coordinates)}"
            )
        widened = {
            name: widen(
                e,
                [r.measures[name] for r in results if name in r.measures],
                confidence,
                independent=not context.paired,
            )
            for name, e in row.measures.items()
            if name in computed and math.isfinite(e.value)
        }
        rows.append(_drop_confidence_note(row.with_measures(widened)))
    if (reached := 1 - 2 / (replicates + 1)) < confidence:
        notes.append(f"{replicates} replicates give a confidence of only {reached:.1%}; use more")
    if held := dict.fromkeys(n for point in models.values() for n in point.load().fixed_fits):
        notes.append(
            f"the intervals omit the uncertainty of {join_names(list(held))}, whose data the model "
            'does not read, and may be much too narrow: use fit("FILE") there too'
        )
    return replace(
        table,
        rows=tuple(rows),
        notes=(
            *table.notes,
            *map(Note, notes),
            *(
                Note(f"{x} reads no durations to resample, so it has no input uncertainty")
                for x in fixed
            ),
        ),
        complete=complete,
        seconds=table.seconds + bootstrap.seconds,
    )


def _drop_confidence_note(row: Row) -> Row:
    """Remove the note that an exact method ignores ``confidence``, since the bootstrap uses it."""
    if row.result is None:
        return row
    unused = unused_option_note("confidence", row.result.method)
    notes = tuple(note for note in row.result.notes if note != unused)
    return replace(row, result=replace(row.result, notes=notes))


def widen(
    fitted: Estimate, replicates: Sequence[Estimate], confidence: float, *, independent: bool = True
) -> Estimate:
    """Combine the percentile interval of bootstrap replicates with the estimate's own error.

    Independently simulated replicates also vary by their sampling error, which is removed first.
    """
    values = np.array([e.value for e in replicates])
    low = -math.inf
    high = math.inf
    if len(values) >= MIN_REPLICATES and np.isfinite(values).all():
        noise = sum(
            (e.error / NormalDist().inv_cdf((1 + e.confidence) / 2)) ** 2
            for e in replicates
            if independent and e.error and e.confidence
        ) / len(values)
        if variance := values.var(ddof=1):
            values = values.mean() + (values - values.mean()) * math.sqrt(
                max(0, 1 - noise / variance)
            )
        low, high = np.quantile(
            values, [(1 - confidence) / 2, (1 + confidence) / 2], method="weibull"
        )
    below = math.hypot(max(0.0, fitted.value - low), fitted.error or 0.0)
    above = math.hypot(max(0.0, high - fitted.value), fitted.error or 0.0)
    return replace(
        fitted,
        kind="statistical",
        error=max(below, above),
        confidence=confidence,
        interval=(fitted.value - below, fitted.value + above),
        note="",
    )
