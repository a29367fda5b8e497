"""Parameter values at which two models perform equally, or a requirement stops holding.

The *difference* is that between the two models, or the margin of the requirement.

A scan finds neighbouring points at which the difference has significant, opposite signs. Each such
bracket is then narrowed, and its ends move only to points with a significant sign. The tests of a
pair of models share the error probability (Bonferroni). Two crossings between neighbouring scan
points are missed, unless they enclose the point at which a requirement is nearest to its limit.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache, partial
from itertools import combinations, pairwise

lazy from scipy.optimize import brentq

from spn.core import budget
from spn.core.errors import AnalysisError, RunInterruptedError, SpnError, make_error
from spn.core.formatting import with_unit
from spn.core.note import Note
from spn.core.result_table import MODEL, ResultTable, Row
from spn.experiments.paired import significant_difference
from spn.experiments.runner import Context, Point
from spn.experiments.search import (
    BISECTIONS,
    COMPARISONS,
    describe_fixed,
    format_value,
    halve,
    read_certain_margin,
    run_step,
    search_window,
)
from spn.experiments.sizing import describe_nearest, name_requirements
from spn.solvers import Solver

# Relative half-widths of the bracket of an exact root. A truncated queue needs one of the wider.
RESOLUTIONS = (1e-7, 1e-5, 1e-4, 1e-3)
EDGE_ROUNDING = 1e-4  # A narrower interval, relative to its value, does not reach these digits.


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
        if isinstance(self.low, int):
            while self.high - self.low > 1 and self.probe((self.low + self.high) // 2):
                pass
            centre = (self.low + self.high) // 2
        else:
            scale = max(abs(self.low), abs(self.high))
            centre = self.root = float(
                brentq(self.probe, self.low, self.high, xtol=1e-12 * scale, disp=False)
            )
            for width in RESOLUTIONS if exact else ():
                if all(self.probe(centre + side * width * scale) for side in (-1, 1)):
                    return
        for end in (self.low, self.high):
            certain = end
            uncertain = centre
            for _ in range(BISECTIONS):
                x = halve(certain, uncertain)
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
        with budget.share(1 / BISECTIONS):  # A simulation may use all the time that it gets.
            step = run_step([point.with_params({over: x}) for point in pair], solver, context)
        # A simulation that has only missed its precision still has a valid interval.
        estimates = [row.measures.get(measure) for row in step]
        if not (
            step.converged or all(e and e.confidence and not e.is_provisional for e in estimates)
        ):
            errors = [row.error.diagnostics[0].message for row in step if row.error]
            raise make_error(AnalysisError, "E0906", "; ".join(errors or step.warnings()))
        return _difference(step.rows, measure)

    for (fixed, first), (other, second) in combinations(table.along(over), 2):
        names = fixed[MODEL], other[MODEL]
        if fixed | {MODEL: names[1]} != other:
            continue
        where = describe_fixed(table, fixed)
        scan = [
            (pair[0].coordinates[over], gap)
            for pair in zip(first, second, strict=True)
            if (gap := _difference(pair, measure))
        ]
        difference = cache(partial(solve_at, [point_of[id(first[0])], point_of[id(second[0])]]))
        brackets = _list_brackets(scan, difference)
        if not brackets:
            table = table.annotate(
                f"No crossing of {names[0]} and {names[1]}{where} was found; "
                f"they differ significantly at {len(scan)} of {len(first)} points."
            )
        for bracket in brackets:
            is_exact = not any(r.measures[measure].confidence for r in first + second if r.result)
            table = _narrow(table, bracket, is_exact=is_exact)
            below, above = names if bracket.rising else names[::-1]
            low, high = (table.format_coordinate(over, x) for x in (bracket.low, bracket.high))
            location = f"at {over} = {low}" if low == high else f"between {over} = {low} and {high}"
            table = table.annotate(
                f"The measure `{measure}` becomes higher for {above} than for {below}{where} "
                f"{with_unit(location, table.unit(over)[0])}."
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


def add_thresholds(
    table: ResultTable, points: Sequence[Point], over: str, solver: str | Solver, context: Context
) -> ResultTable:
    """Locate the values at which the requirements of ``table = run(points)`` start or stop holding."""
    point_of = {id(row): point for row, point in zip(table.rows, points, strict=True)}
    goal = name_requirements(table)
    crossings = []
    sentences = []

    def solve_at(point: Point, solved: dict[float, Row], x: float) -> float:
        if x not in solved:
            # A point at the limit would use all the time that it gets.
            with budget.share(1 / BISECTIONS):
                solved[x] = run_step([point.with_params({over: x})], solver, context)[0]
        return read_certain_margin(solved[x])

    for fixed, rows in table.along(over):
        name = fixed[MODEL] if MODEL in table.varying else "The model"
        subject = name + describe_fixed(table, fixed)
        solved = {row[over]: row for row in rows}
        margin_at = partial(solve_at, point_of[id(rows[0])], solved)
        scan = [(row[over], margin) for row in rows if (margin := read_certain_margin(row))]
        with suppress(budget.TimeLimitError):
            scan = search_window(scan, margin_at)
        brackets = _list_brackets(scan, margin_at)
        # Points without a steady state are always simulated, and say nothing about the others.
        meeting = [row for row in rows if row.meets] or rows
        is_exact = not any(e.confidence for row in meeting for e in row.measures.values())
        for bracket in brackets:
            table = _narrow(table, bracket, is_exact=is_exact)
            last = solved[bracket.high if bracket.rising else bracket.low]
            crossings.append(
                {
                    "low": bracket.low,
                    "high": bracket.high,
                    "at": bracket.root,
                    "holds": "above" if bracket.rising else "below",
                    "measures": {name: estimate.value for name, estimate in last.measures.items()},
                    MODEL: fixed[MODEL],
                    "parameters": {n: v for n, v in fixed.items() if n != MODEL},
                }
            )
        if brackets:
            where = _describe_range(table, brackets, solved, over)
            sentences.append(f"{subject} meets {goal} {where}.")
            sentences += _describe_edges(table, brackets, over)
            if not any(row.meets for row in rows):
                sentences.append("That range lies between two rows of the table.")
        else:
            sentences.append(f"{subject} {_describe_scan(table, rows, over)}.")
    if not crossings and all(row.meets is False for row in table):
        sentences = [describe_nearest(table)]
    table = replace(table, summary=(*sentences, *table.summary))
    return table.annotate(crossings=crossings)


def _describe_scan(table: ResultTable, rows: Sequence[Row], over: str) -> str:
    """Describe a scan in which all decided points have the same verdict."""
    goal = name_requirements(table)
    decided = [row for row in rows if row.meets is not None]
    if not decided:
        return f"may or may not meet {goal}, since no value of {over} could be decided"
    low, high = (table.format_coordinate(over, row[over]) for row in (decided[0], decided[-1]))
    span = with_unit(f"{over} = {low} to {high}", table.unit(over)[0])
    verb = "meets" if decided[0].meets else "does not meet"
    advice = "An edge may lie between these values, or beyond them"
    if len(decided) < len(rows):
        advice = "The other values are undecided, so an edge may lie among them"
    if len(decided) == 1:
        return f"{verb} {goal} at {with_unit(f'{over} = {low}', table.unit(over)[0])}. {advice}"
    return f"{verb} {goal} at {len(decided)} values of {span}. {advice}"


def _describe_range(
    table: ResultTable, brackets: Sequence[_Bracket], solved: Mapping[float, Row], over: str
) -> str:
    """Return a text such as "at every value of timeout tried from 270 ms up to 556 ms"."""
    meeting = [x for x, row in solved.items() if row.meets]
    ends = [_format_ends(table, bracket, over)[bracket.rising] for bracket in brackets]
    if not brackets[0].rising:
        ends.insert(0, f"{format_value(table, min(meeting), over)} (the lowest)")
    if brackets[-1].rising:
        ends.append(f"{format_value(table, max(meeting), over)} (the highest)")
    spans = (f"from {low} up to {high}" for low, high in zip(ends[::2], ends[1::2], strict=True))
    undecided = (x for x, row in solved.items() if row.meets is None)
    is_decided = all(any(b.low < x < b.high for b in brackets) for x in undecided)
    verb = "tried" if is_decided else "tried and decided"
    return f"at every value of {over} {verb} {' and '.join(spans)}"


def _describe_edges(table: ResultTable, brackets: Sequence[_Bracket], over: str) -> Iterator[str]:
    """Give the interval of each edge that is not known to its last digit."""
    for bracket in brackets:
        low, high = _format_ends(table, bracket, over)
        is_known = bracket.high - bracket.low == 1 if bracket.root is None else low == high
        if not is_known:
            verb = "starts" if bracket.rising else "stops"
            yield (
                f"It {verb} doing so between {low} and {high}. To narrow that, allow more time "
                "with --max-seconds."
            )


def _format_ends(table: ResultTable, bracket: _Bracket, over: str) -> list[str]:
    ends = [bracket.low, bracket.high]
    if bracket.root and bracket.high - bracket.low <= EDGE_ROUNDING * abs(bracket.root):
        ends = [bracket.root] * 2
    return [format_value(table, x, over) for x in ends]


def _list_brackets(
    scan: Sequence[tuple[float, float]], difference: Callable[[float], float]
) -> list[_Bracket]:
    """Return the sign changes in a scan, which has a value and its difference for each point."""
    return [
        _Bracket(a, b, after > 0, difference)
        for (a, before), (b, after) in pairwise(scan)
        if (before > 0) != (after > 0)
    ]


def _narrow(table: ResultTable, bracket: _Bracket, *, is_exact: bool) -> ResultTable:
    """Narrow a bracket, and return the table with a note if that has to stop early."""
    try:
        bracket.narrow(exact=is_exact)
    except RunInterruptedError:
        raise
    except SpnError as error:
        note = f"the search for a crossing stopped early: {error.diagnostics[0].message}"
        return replace(table, complete=False, notes=(*table.notes, Note(note)))
    return table


def _difference(pair: Sequence[Row], measure: str) -> float:
    first, second = (row.result for row in pair)
    if not (first and second):
        return 0.0
    # A wider band of ties would end the search for an exact crossing early.
    return significant_difference(first, second, measure, COMPARISONS, noise=0.0)
