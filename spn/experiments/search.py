"""What the searches over a range of one parameter share: the first scan, and the steps after it."""

import math
import sys
from collections.abc import Callable, Sequence

import numpy as np

from spn.core.errors import require
from spn.core.formatting import number, with_unit
from spn.core.result_table import MODEL, Coordinates, ResultTable, Row
from spn.experiments.requirements import find_least_margin, read_margin
from spn.experiments.runner import Context, Point, run
from spn.solvers import Solver

SCAN_POINTS = 17
GEOMETRIC_RATIO = 100  # wider ranges are scanned in equal ratios
BISECTIONS = 5  # for each end of a bracket
COMPARISONS = SCAN_POINTS + 3 * BISECTIONS
DIGITS = 4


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
    if 0 < GEOMETRIC_RATIO * low <= high:
        values = [
            low,
            *(_shorten(x, x) for x in np.geomspace(low, high, SCAN_POINTS)[1:-1].tolist()),
            high,
        ]
    else:
        values = np.linspace(low, high, SCAN_POINTS).tolist()
    return sorted({round(x) for x in values}) if parameters[0].kind == "count" else values


def search_window(
    scan: Sequence[tuple[float, float]], margin_at: Callable[[float], float]
) -> list[tuple[float, float]]:
    """If all points of a scan agree, add points around the one that comes nearest to differing.

    The timeouts that give 99 % of the best goodput may all lie between two points of the scan.
    """
    points = list(scan)
    for _ in range(BISECTIONS):
        if len({margin > 0 for _, margin in points}) != 1:
            break
        k = min(range(len(points)), key=lambda k: abs(points[k][1]))
        if k in (0, len(points) - 1):
            break
        tried = {x for x, _ in points}
        middles = {halve(points[k][0], points[other][0]) for other in (k - 1, k + 1)} - tried
        points = sorted([*points, *((x, margin_at(x)) for x in middles if margin_at(x))])
    return points


def halve(first: float, second: float) -> float:
    """Return the middle, which is a count if the ends are."""
    if isinstance(first, int):
        return (first + second) // 2
    return _shorten((first + second) / 2, second - first)


def _shorten(value: float, step: float) -> float:
    """Round to the digits that a step needs, or to six. With all, a constant delay would be inexact."""
    resolution = min(abs(step) / 10, abs(value) * 1e-5)
    return round(value, -math.floor(math.log10(resolution))) if resolution else value


def read_certain_margin(row: Row) -> float:
    """Return the least margin of the requirements, or 0 if it is not known whether they hold."""
    if row.meets is None:
        return 0.0
    # Root finding needs finite values, whose sign agrees with the verdict even at a tie.
    size = min(1.0, max(abs(read_margin(find_least_margin(row))), sys.float_info.min))
    return size if row.meets else -size


def run_step(points: Sequence[Point], solver: str | Solver, context: Context) -> ResultTable:
    """Solve further points. Ctrl-C ends the whole search."""
    step = run(points, solver, context)
    if step.interrupted:
        raise KeyboardInterrupt
    return step


def format_value(table: ResultTable, value: float, over: str) -> str:
    """Format a value of the parameter `over` with its unit. A count is not rounded."""
    if isinstance(value, int):
        return with_unit(table.format_coordinate(over, value), table.unit(over)[0])
    unit, factor = table.unit(over)
    return with_unit(number(value / factor, DIGITS), unit)


def describe_fixed(table: ResultTable, fixed: Coordinates) -> str:
    """Return a text such as " with workers = 4" for the other parameters of a curve."""
    return "".join(f" with {table.label({n: v})}" for n, v in fixed.items() if n != MODEL)
