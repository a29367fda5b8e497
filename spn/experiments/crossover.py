"""Parameter values at which two models perform equally.

A scan finds neighbouring points at which the difference has significant, opposite signs. Each such
bracket is then narrowed, and its ends move only to points with a significant sign. The tests of a
pair of models share the error probability (Bonferroni). Two crossings between neighbouring scan
points are missed.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import cache, partial
from itertools import combinations, pairwise

import numpy as np

from spn.core.errors import AnalysisError, RunInterruptedError, SpnError, make_error, require
from spn.core.formatting import with_unit
from spn.core.note import Note
from spn.core.result_table import MODEL, ResultTable, Row
from spn.experiments.paired import significant_difference
from spn.experiments.runner import Context, Point, run
from spn.solvers import Solver

SCAN_POINTS = 17
GEOMETRIC_RATIO = 100  # wider ranges are scanned in equal ratios
BISECTIONS = 5  # for each end of a bracket
COMPARISONS = SCAN_POINTS + 3 * BISECTIONS
RESOLUTION = 1e-7  # relative half-width of the bracket of an exact root


def scan_values(ends: Sequence[Point], name: str) -> list[float]:
    """Return the values to scan, given the points at both ends of the range."""
    parameters = [p for end in ends[:2] for p in end.load().parameters if p.name == name]
    values = [float(p.value) for p in parameters]
    require(
        len(values) == 2 and values[0] < values[1],
        f"the range of {name}",
        "numeric and increasing",
        values,
    )
    low, high = values
    space = np.geomspace if 0 < GEOMETRIC_RATIO * low <= high else np.linspace
    values = space(low, high, SCAN_POINTS).tolist()
    return sorted({round(x) for x in values}) if parameters[0].kind == "count" else values


@dataclass
class _Bracket:
    """An interval in which `difference` changes sign. It returns 0 where the sign is uncertain."""

    low: float
    high: float
    rising: bool
    difference: Callable[[float], float]
    root: float | None = None

    def probe(self, x: float) -> float:
        """Evaluate the difference, and move an end there if its sign is certain."""
        value = self.difference(x)
        if value and self.low < x < self.high:
            self.low, self.high = (self.low, x) if (value > 0) == self.rising else (x, self.high)
        return value

    def narrow(self, *, exact: bool) -> None:
        from scipy.optimize import brentq

        if isinstance(self.low, int):
            while self.high - self.low > 1 and self.probe((self.low + self.high) // 2):
                pass
            centre = (self.low + self.high) // 2
        else:
            scale = max(abs(self.low), abs(self.high))
            centre = self.root = float(
                brentq(self.probe, self.low, self.high, xtol=1e-12 * scale, disp=False)
            )
            if exact and all(self.probe(centre + side * RESOLUTION * scale) for side in (-1, 1)):
                return
        for end in (self.low, self.high):
            certain = end
            uncertain = centre
            for _ in range(BISECTIONS):
                x = (
                    (certain + uncertain) // 2
                    if isinstance(end, int)
                    else (certain + uncertain) / 2
                )
                if self.low < x < self.high:
                    certain, uncertain = (x, uncertain) if self.probe(x) else (certain, x)
        if self.root is not None:
            self.root = (self.low + self.high) / 2


def add_crossovers(
    table: ResultTable, points: Sequence[Point], over: str, solver: str | Solver, context: Context
) -> ResultTable:
    """Locate the crossings of each pair of models in ``table = run(points)``."""
    point_of = {id(row): point for row, point in zip(table.rows, points, strict=True)}
    measure = table.measure
    crossings = []

    def solve_at(pair: Sequence[Point], x: float) -> float:
        step = run([p.with_params({over: x}) for p in pair], solver, context)
        if step.interrupted:
            raise KeyboardInterrupt
        if not step.converged:
            raise make_error(AnalysisError, "E0906", "; ".join(step.warnings()))
        return _difference(step.rows, measure)

    for (fixed, first), (other, second) in combinations(table.along(over), 2):
        names = fixed[MODEL], other[MODEL]
        if fixed | {MODEL: names[1]} != other:
            continue
        where = "".join(f" with {table.label({n: v})}" for n, v in fixed.items() if n != MODEL)
        scan = [
            (pair[0].coordinates[over], gap)
            for pair in zip(first, second, strict=True)
            if (gap := _difference(pair, measure))
        ]
        difference = cache(partial(solve_at, [point_of[id(first[0])], point_of[id(second[0])]]))
        brackets = [
            _Bracket(a, b, after > 0, difference)
            for (a, before), (b, after) in pairwise(scan)
            if (before > 0) != (after > 0)
        ]
        if not brackets:
            table = table.annotate(
                f"No crossing of {names[0]} and {names[1]}{where} was found; "
                f"they differ significantly at {len(scan)} of {len(first)} points."
            )
        for bracket in brackets:
            try:
                bracket.narrow(
                    exact=not any(
                        r.measures[measure].confidence for r in first + second if r.result
                    )
                )
            except RunInterruptedError:
                raise
            except SpnError as error:
                note = f"the search for a crossing stopped early: {error.diagnostics[0].message}"
                table = replace(table, complete=False, notes=(*table.notes, Note(note)))
            below, above = names if bracket.rising else names[::-1]
            low, high = (table.format_coordinate(over, x) for x in (bracket.low, bracket.high))
            location = f"at {over} = {low}" if low == high else f"between {over} = {low} and {high}"
            table = table.annotate(
                f"{above} overtakes {below} in {measure}{where} {with_unit(location, table.unit(over)[0])}."
            )
            crossings.append(
                {
                    "low": bracket.low,
                    "high": bracket.high,
                    "at": bracket.root,
                    "below": below,
                    "above": above,
                    "parameters": {n: v for n, v in fixed.items() if n != MODEL},
                }
            )
    return table.annotate(crossings=crossings)


def _difference(pair: Sequence[Row], measure: str) -> float:
    first, second = (row.result for row in pair)
    if not (first and second):
        return 0.0
    # A wider band of ties would end the search for an exact crossing early.
    return significant_difference(first, second, measure, COMPARISONS, noise=0.0)
