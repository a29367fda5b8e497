"""The best value of a parameter within a range, and the values that cannot be told from it.

A *curve* is one model at one point of the remaining grid. A *candidate* is a value of the parameter
at which the measure is known and all requirements hold. A *dip* is a candidate that is no worse
than its neighbours, whether the measure is minimised or maximised. A *tie* is a value that is not
significantly worse than the best candidate, and is not known to fail a requirement.

After the scan, each round halves the gaps beside every dip that could still win, and beside the
ends of every run of ties. This needs no smoothness, so it also finds a kink, or the edge of a
requirement. It misses a dip that lies between two values of the scan without affecting either.
"""

import math
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from itertools import pairwise
from typing import Any

import numpy as np

from spn.core import budget
from spn.core.errors import OpenQuestionError, RunInterruptedError, SpnError
from spn.core.formatting import count
from spn.core.result_table import MODEL, REQUIREMENTS, ResultTable, Row
from spn.experiments.leaders import EXTREMES, is_estimated
from spn.experiments.paired import UNREPORTED_ERROR, significant_difference
from spn.experiments.ranking import add_best
from spn.experiments.runner import Context, Point, mark_out_of_time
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
from spn.experiments.sizing import describe_nearest, format_measure, name_requirements
from spn.experiments.wording import join_words
from spn.solvers import Solver

RESOLUTION = 2e-5  # relative gap that no longer affects the printed digits
MAX_ROUNDS = 20  # for counts and exact values; a gap beside 0 never reaches the resolution
RANGE_ACCURACY = 1 / 8  # of its width, to which the ends of a run of ties are located
MIN_FITTED = 5  # values, for a parabola that does more than interpolate
REPETITION = "optimum"  # the variant of a run that is independent of the search


@dataclass
class _Curve:
    """The values of a parameter that were tried for one model, and their rows."""

    point: Point
    over: str
    measure: str
    sign: int  # 1 to maximise, -1 to minimise
    rows: dict[float, Row]

    def locate(self, x: float) -> Point:
        return self.point.with_params({self.over: x})

    def is_measured(self, x: float) -> bool:
        row = self.rows[x]
        return is_estimated(row, self.measure) and not math.isnan(row[self.measure])

    def is_candidate(self, x: float) -> bool:
        row = self.rows[x]
        return self.is_measured(x) and (not row.findings or row.meets is True)

    def loss(self, x: float) -> float:
        """Return the number to minimise."""
        return -self.sign * self.rows[x][self.measure] if self.is_candidate(x) else math.inf

    def find_best(self) -> float | None:
        return min(filter(self.is_candidate, sorted(self.rows)), key=self.loss, default=None)

    def is_simulated(self, x: float) -> bool:
        return bool(self.rows[x].measures[self.measure].confidence)

    def is_worse(self, x: float, other: float, noise: float = UNREPORTED_ERROR) -> bool:
        """Return whether `x` has no result, fails, or is significantly worse than `other`."""
        first = self.rows[x].result
        second = self.rows[other].result
        if not (first and second and self.is_measured(x)) or self.rows[x].meets is False:
            return True
        gain = significant_difference(first, second, self.measure, COMPARISONS, noise)
        return self.sign * gain > 0

    def list_ranges(self, best: float) -> list[tuple[float, float]]:
        """Return the ends of each run of ties."""
        values = sorted(self.rows)
        ties = [x for x in values if not self.is_worse(x, best)]
        ranges = [(ties[0], ties[0])]
        for before, x in pairwise(ties):
            # Near the end of a range, noise decides which values tie. Only a real hump divides it.
            between = (z for z in values if before < z < x)
            if any(self.is_worse(z, before) and self.is_worse(z, x) for z in between):
                ranges.append((x, x))
            else:
                ranges[-1] = ranges[-1][0], x
        return ranges

    def list_neighbours(self, x: float) -> list[float]:
        return [b if a == x else a for a, b in pairwise(sorted(self.rows)) if x in (a, b)]

    def widen(self, low: float, high: float) -> tuple[float, float]:
        """Extend a run of ties by the values beside it about which nothing is known."""
        below = min([low, *self.list_neighbours(low)])
        above = max([high, *self.list_neighbours(high)])
        if isinstance(low, int):
            return min(low, below + 1), max(high, above - 1)
        return below, above

    def propose(self, n_rounds: int) -> list[float]:
        """Return the values to try after so many rounds."""
        best = self.find_best()
        if best is None:
            return []
        if n_rounds >= BISECTIONS and self.is_simulated(best) and isinstance(best, float):
            return []
        gaps = [
            (x, z) for x in self.rows if self._may_win(x, best) for z in self.list_neighbours(x)
        ]
        for low, high in self.list_ranges(best):
            # The ends of a flat stretch are known exactly, and worth all their digits.
            accuracy = RANGE_ACCURACY * (high - low) if self.is_simulated(best) else 0.0
            gaps += [
                (end, z)
                for end in (low, high)
                for z in self.list_neighbours(end)
                if not low <= z <= high and abs(z - end) > accuracy
            ]
        wide = (
            (x, z)
            for x, z in gaps
            if isinstance(x, int) or abs(z - x) > RESOLUTION * max(abs(x), abs(z))
        )
        return sorted({halve(x, z) for x, z in wide} - self.rows.keys())

    def _may_win(self, x: float, best: float) -> bool:
        """Return whether `x` is a dip beside which a value could be better than `best`."""
        neighbours = self.list_neighbours(x)
        if not math.isfinite(self.loss(x)) or any(self.loss(z) < self.loss(x) for z in neighbours):
            return False
        if all(self.is_candidate(z) and not self.is_worse(z, x, noise=0.0) for z in neighbours):
            return False
        # Between equal gaps, a convex curve falls below a dip by no more than it rises beside it.
        # That bound needs both neighbours, so a dip at an edge is followed while it has only one.
        rise = max(self.loss(z) - self.loss(x) for z in neighbours)
        return not self.is_worse(x, best) or self.loss(x) - 2 * rise <= self.loss(best)

    def smooth(self, best: float) -> float:
        """Return the tie at which a parabola through the values around `best` is best.

        The best of many noisy ties is merely the luckiest, and may lie anywhere in their range.
        """
        low, high = next(ends for ends in self.list_ranges(best) if ends[0] <= best <= ends[1])
        xs = [x for x in sorted(self.rows) if low <= x <= high and math.isfinite(self.loss(x))]
        errors = np.array([self.rows[x].measures[self.measure].error or 0.0 for x in xs])
        if len(xs) < MIN_FITTED or not errors.all():
            return best
        parabola = np.polynomial.Polynomial.fit(xs, [*map(self.loss, xs)], 2, w=1 / errors)
        return min((x for x in xs if not self.is_worse(x, best)), key=lambda x: float(parabola(x)))


@dataclass
class _Optimum:
    """The answer for one curve."""

    curve: _Curve
    at: float
    row: Row
    ties: list[tuple[float, float]]  # the ends of each run

    @property
    def ranges(self) -> list[tuple[float, float]]:
        """The ranges of the values that may be as good."""
        return [self.curve.widen(*ends) for ends in self.ties]

    def to_dict(self) -> dict[str, Any]:
        over = self.curve.over
        estimate = self.row.measures[self.curve.measure]
        return {
            MODEL: self.row[MODEL],
            "parameters": {n: v for n, v in self.row.coordinates.items() if n not in (MODEL, over)},
            "over": over,
            "at": self.at,
            "low": self.ranges[0][0],
            "high": self.ranges[-1][1],
            "ranges": [list(ends) for ends in self.ranges],
            "value": estimate.value,
            "half_width": estimate.half_width,
            "measures": {name: e.value for name, e in self.row.measures.items()},
            "tried": sorted(self.curve.rows),
        }


def add_optima(
    table: ResultTable,
    points: Sequence[Point],
    over: str,
    solver: str | Solver,
    context: Context,
    sign: int,
) -> ResultTable:
    """Find the best value of `over` on each curve of ``table = run(points)``.

    `sign` is 1 to maximise the table's measure, and -1 to minimise it.
    """
    point_of = {id(row): point for row, point in zip(table.rows, points, strict=True)}
    curves = [
        _Curve(point_of[id(rows[0])], over, table.measure, sign, {row[over]: row for row in rows})
        for _, rows in table.along(over)
    ]
    solve = partial(_solve, solver=solver, context=context)
    try:
        for curve in curves:
            _seek_candidate(curve, solver, context)
        for n_rounds in range(MAX_ROUNDS):
            steps = [(curve, x) for curve in curves for x in curve.propose(n_rounds)]
            if not steps:
                break
            rows = solve([curve.locate(x) for curve, x in steps])
            for (curve, x), row in zip(steps, rows, strict=True):
                curve.rows[x] = row
    except budget.TimeLimitError:
        table = mark_out_of_time(table)
    optima = []
    sentences: list[str] = []
    for curve in curves:
        optimum = _conclude(curve, solver, context)
        optima += [optimum] if optimum else []
        own = list(_describe(table, curve, optimum))
        sentences += [_name_curve(table, curve, " ".join(own))] if curves[1:] else own
    answers = replace(table, rows=tuple(o.row for o in optima), summary=(), notes=())
    if optima and len(optima) == len(curves):
        ranked = add_best(answers, sign) if optima[1:] else answers
        sentences[:0] = ranked.summary
        table = table.annotate(best=ranked.details.get("best", table.label(answers[0].coordinates)))
    # The answers are not rows of the table, so their caveats would be lost.
    kinds = {note.kind for note in table.list_notes()}
    notes = [note for note in answers.list_notes() if note.kind not in kinds]
    table = replace(table, summary=(*sentences, *table.summary), notes=(*table.notes, *notes))
    return table.annotate(optima=[optimum.to_dict() for optimum in optima])


def _solve(points: Sequence[Point], solver: str | Solver, context: Context) -> Sequence[Row]:
    """Return a row for each point, even if all are refused. Raise TimeLimitError if one is late."""
    try:
        with budget.share(1 / BISECTIONS):  # A simulation may use all the time that it gets.
            rows = run_step(points, solver, context).rows
    except RunInterruptedError, OpenQuestionError, budget.TimeLimitError:
        raise
    except SpnError as error:
        return [Row(point.coordinates, error=error) for point in points]
    for row in rows:
        if isinstance(row.error, budget.TimeLimitError):
            raise row.error
    return rows


def _seek_candidate(curve: _Curve, solver: str | Solver, context: Context) -> None:
    """If no value of the scan meets the requirements, look around the one that comes nearest."""

    def margin_at(x: float) -> float:
        if x not in curve.rows:
            (curve.rows[x],) = _solve([curve.locate(x)], solver, context)
        return read_certain_margin(curve.rows[x])

    if curve.find_best() is None:
        search_window([(x, margin_at(x)) for x in curve.rows if margin_at(x)], margin_at)


def _conclude(curve: _Curve, solver: str | Solver, context: Context) -> _Optimum | None:
    """Choose the answer among the values that were tried."""
    best = curve.find_best()
    if best is None:
        return None
    optimum = _Optimum(curve, best, curve.rows[best], curve.list_ranges(best))
    # With common random numbers, the ties share their luck.
    if curve.is_simulated(best) and not context.paired:
        optimum.at = curve.smooth(best)
        optimum.row = curve.rows[optimum.at]
        # The estimate by which a value was chosen is too good on average, so it is repeated.
        point = replace(curve.locate(optimum.at), variant=REPETITION, solve=None)
        with suppress(budget.TimeLimitError):
            (row,) = _solve([point], solver, context)
            if is_estimated(row, curve.measure):
                optimum.row = optimum.row.with_measures(row.measures)
    return optimum


def _name_curve(table: ResultTable, curve: _Curve, text: str) -> str:
    fixed = {
        n: v for n, v in next(iter(curve.rows.values())).coordinates.items() if n != curve.over
    }
    name = f"in {fixed[MODEL]}" if MODEL in table.varying else ""
    opening = (name + describe_fixed(table, fixed)).strip()
    return f"{opening[0].upper()}{opening[1:]}, {text[0].lower()}{text[1:]}"


def _describe(table: ResultTable, curve: _Curve, optimum: _Optimum | None) -> Iterator[str]:
    """Yield the sentences about one curve. They claim nothing about values that were not tried."""
    show = partial(format_value, table, over=curve.over)
    values = sorted(curve.rows)
    tried = f"the {len(values)} values of {curve.over} tried from {show(values[0])} to {show(values[-1])}"
    goal = name_requirements(table) if REQUIREMENTS in table.details else ""
    if optimum is None:
        rows = tuple(curve.rows[x] for x in values)
        if all(row.meets is False for row in rows):
            yield describe_nearest(replace(table, rows=rows))
        elif goal and not any(row.meets for row in rows):
            yield f"None of {tried} is known to meet {goal}."
        else:
            yield f"`{curve.measure}` has no reliable result at any of {tried}."
        return
    value = format_measure(table, optimum.row, curve.measure)
    is_simulated = curve.is_simulated(optimum.at)
    scope = f"those that meet {goal} among {tried}" if goal else tried
    if optimum.ties == [(values[0], values[-1])]:
        yield f"None of {tried} can be told from the best: `{curve.measure}` is about {value}."
    else:
        where = f"{'near' if is_simulated else 'at'} {curve.over} = {show(optimum.at)}"
        yield f"`{curve.measure}` is {EXTREMES[curve.sign]} {where} ({value}), of {scope}."
        spans = [" to ".join(dict.fromkeys(map(show, ends))) for ends in optimum.ranges]
        extent = optimum.ranges[-1][1] - optimum.ranges[0][0]
        if spans != [show(optimum.at)] and extent > 2 * RESOLUTION * abs(optimum.at):
            listed = join_words(spans, "and")
            error = "simulation" if is_simulated else "numerical"
            yield f"Within the {error} error, {curve.over} = {listed} may be as good."
        yield from _describe_limits(table, optimum)
    if is_simulated and any(low < high for low, high in optimum.ranges):
        yield f"{_advise_effort(optimum.row)} may narrow the range."
    if unknown := [x for x in values if _is_unknown(curve, x)]:
        span = " to ".join(dict.fromkeys(map(show, (unknown[0], unknown[-1]))))
        lack = "verdict or result" if goal else "result"
        yield f"The search has no reliable {lack} for {count(len(unknown), 'value')} ({span})."


def _advise_effort(row: Row) -> str:
    if not (row.result and row.result.converged):
        return "A longer run (--max-seconds)"
    is_paired = "pseudo_values" in row.result.details
    return "More --replications" if is_paired else "A smaller --precision"


def _is_unknown(curve: _Curve, x: float) -> bool:
    return not curve.is_candidate(x) and curve.rows[x].meets is not False


def _describe_limits(table: ResultTable, optimum: _Optimum) -> Iterator[str]:
    """Say if something other than the measure ends the range of the best values."""
    curve = optimum.curve
    sides = (
        ("lower", "below", min, optimum.ties[0][0]),
        ("upper", "above", max, optimum.ties[-1][1]),
    )
    for side, direction, outermost, end in sides:
        beyond = outermost([end, *curve.list_neighbours(end)])
        if beyond == end:
            subject = "That is" if optimum.at == end else "This includes"
            yield f"{subject} the {side} end of the search, so a better value may lie {direction} it."
        elif curve.rows[beyond].meets is False:
            edge = format_value(table, beyond, curve.over)
            is_near = isinstance(end, int) or not curve.is_simulated(optimum.at)
            yield f"A requirement fails {f'just {direction} that' if is_near else f'at {edge} itself'}."
