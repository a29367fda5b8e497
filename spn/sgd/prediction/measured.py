"""Fitting of unknown model parameters to measured throughputs."""

from __future__ import annotations

import math
import os
import re
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass
from datetime import timedelta
from itertools import filterfalse
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeAlias

import numpy as np

from spn.core.distributions.base import Floats
from spn.core.errors import DataError, SpnError, closest_match, make_error
from spn.io.loading import Setting
from spn.sgd.empirical import MEASUREMENT_ERROR
from spn.sgd.mechanism import Mechanism, canonical_name, find_mechanism, list_mechanisms
from spn.sgd.model.scenario import Plan
from spn.traces.files import open_sources
from spn.traces.labels import UNITS
from spn.traces.readers.csv_rows import numbered_rows

if TYPE_CHECKING:
    from pandas import DataFrame

    Measured: TypeAlias = str | os.PathLike[str] | DataFrame

THROUGHPUT_COLUMNS = ("worker_steps_per_s", "steps_per_s", "throughput", "value", "steps")
TIME_COLUMNS = {
    "step_time": 1.0,
    "step_s": 1.0,
    "step_ms": 1e-3,
    "step_time_s": 1.0,
    "step_time_ms": 1e-3,
}
# Columns that label a run or report another of its results, and so are not settings.
_DESCRIPTIVE = re.compile(
    r"(?i)(?!.*per[\W_])(.*[\W_])?(run|id|name|label|note|comment|description|date|timestamp|seed|trial|repeat"
    r"|repetition|job|case|host|file|path|url|loss|std)s?|(mean|median|std|p\d\d|run)[\W_].*|"
)
MAX_DISAGREEMENT = 1.05  # between the columns of one run, which may be rounded
CHI_SQUARED = 2.71  # 90 % quantile with one degree of freedom
PRIOR_WIDTH = 20.0  # in the logarithm: matters only where the data say nothing
STRIDE = 4.0  # factor between the values of a scan
MAX_STRIDES = 8
MAX_ROUNDS = 6
WALKERS, MOVES = 300, 120  # of the random search on the interpolant


@dataclass(frozen=True, slots=True)
class Run:
    """A measured throughput in worker steps per second, and what was run."""

    plan: Plan
    value: float
    is_comparable: bool = True  # whether the prediction has the same parameter values

    @property
    def mechanism(self) -> str:
        """The name of the mechanism."""
        return self.plan.mechanism.name

    @property
    def workers(self) -> int:
        """The number of devices."""
        return self.plan.workers

    @property
    def params(self) -> tuple[tuple[str, Setting], ...]:
        """The parameters that the run changed."""
        return self.plan.params

    def to_dict(self) -> dict[str, Any]:
        """Convert to JSON-compatible data."""
        return {
            "mechanism": self.mechanism,
            "workers": self.workers,
            "params": dict(self.params),
            "value": self.value,
            "is_comparable": self.is_comparable,
        }


def read_runs(
    measured: Measured, mechanisms: Sequence[Mechanism], parameters: Collection[str]
) -> tuple[list[Run], list[str]]:
    """Read measured runs from a CSV file or a data frame, averaging repetitions.

    Parameters
    ----------
    measured : path or DataFrame
        Has the column ``workers``, a throughput or a step time, and optionally ``mechanism``.
    mechanisms : sequence of Mechanism
        Rows of other mechanisms are skipped. Rows without one belong to the first.
    parameters : collection of str
        Columns with these names give parameter values of each run.

    Returns
    -------
    runs : list of Run
    warnings : list of str

    Raises
    ------
    DataError
        If a column is missing, a value is invalid, or no row is usable (E0842).
    """
    if isinstance(measured, str | os.PathLike):
        path = os.fspath(measured)
        header, rows, warnings = _read_rows(path)
    else:
        path = "the table of measured runs"
        header, rows = _convert_frame(measured)
        warnings = []
    names = [*THROUGHPUT_COLUMNS[:-1], *TIME_COLUMNS, THROUGHPUT_COLUMNS[-1]]
    # Beside another column, `steps` is the length of the run.
    columns = [n for n in names[:-1] if n in header] or [n for n in names if n in header]
    if not (rows and columns) or "workers" not in header or len(set(header)) < len(header):
        raise _error(
            path, f"must have rows with distinct columns: workers and one of {', '.join(names)}"
        )
    labels = {canonical_name(Path(m.name).stem): m for m in mechanisms}
    labels |= {canonical_name(m.name): m for m in mechanisms}
    repeats: dict[Plan, list[float]] = {}
    skipped = set()
    for line, cells in rows:
        row = {name: cell for name, cell in zip(header, cells, strict=False) if cell != ""}
        workers, rate = _read_rate(path, line, row, columns)
        name = canonical_name(str(row.get("mechanism", mechanisms[0])))
        if name not in labels and name in list_mechanisms():
            # Runs of all-reduce are also runs of a file that only imports it.
            same = next(filter(find_mechanism(name).is_equivalent, mechanisms), None)
            if same:
                labels[name] = same
        if name not in labels:
            skipped.add(name)
            continue
        params = tuple((n, v) for n, v in row.items() if n in parameters and n != "workers")
        repeats.setdefault(Plan(labels[name], workers, params), []).append(rate)
    if not repeats:
        raise _error(
            path,
            f"has no run of {', '.join(map(str, mechanisms))}, only of {', '.join(sorted(skipped))}",
        )
    warnings += [f"measured runs of {', '.join(sorted(skipped))} are not used"] if skipped else []
    unused = [n for n in header if n not in (*parameters, *names, "mechanism")]
    warnings += _describe_unused(unused, parameters)
    if any(max(rates) > 1.15 * min(rates) for rates in repeats.values()):
        warnings.append(
            "measured runs that differ by over 15 % were averaged as repetitions: name what differs "
            "in a column such as bucket"
        )
    return [Run(plan, float(np.mean(rates))) for plan, rates in repeats.items()], warnings


def _convert_frame(frame: DataFrame) -> tuple[list[str], list[tuple[int, list[Any]]]]:
    """Return the header and the numbered rows. A named index counts as a column."""
    if not hasattr(frame, "itertuples"):
        raise TypeError(f"measured must be a path or a DataFrame, got {type(frame).__name__}")
    if levels := [name for name in frame.index.names if name and name not in frame.columns]:
        frame = frame.reset_index(levels)
    header = [str(name) for name in frame.columns]
    cells = frame.astype(object).where(frame.notna(), "")
    rows = [list(map(_convert_cell, header, row)) for row in cells.itertuples(index=False)]
    return header, list(enumerate(rows, start=1))


def _convert_cell(column: str, cell: object) -> object:
    if isinstance(cell, timedelta):
        return cell.total_seconds() / TIME_COLUMNS.get(column, 1.0)
    return cell


def _read_rows(
    path: str | os.PathLike[str],
) -> tuple[list[str], list[tuple[int, list[Any]]], list[str]]:
    """Return the header, the numbered rows, and warnings about the file."""
    warnings: list[str] = []
    try:
        (_, header), *rows = list(
            numbered_rows(
                next(open_sources(Path(path))), lambda *texts: warnings.append(": ".join(texts))
            )
        ) or [(0, [])]
    except DataError as error:
        raise _error(
            path, f"cannot be read: {error.diagnostics[0].message}", error.diagnostics[0].help
        ) from None
    return header, rows, warnings


def _read_rate(
    path: str | os.PathLike[str], line: int, row: dict[str, Any], columns: list[str]
) -> tuple[int, float]:
    """Return the workers of a run and their steps per second, on which all `columns` must agree."""
    try:
        workers = float(row["workers"])
        rates = {
            n: workers / (float(row[n]) * TIME_COLUMNS[n]) if n in TIME_COLUMNS else float(row[n])
            for n in columns
            if n in row
        }
    except (KeyError, TypeError, ValueError, ZeroDivisionError):
        workers, rates = 0, {}
    is_count = workers >= 1 and workers % 1 == 0
    if not is_count or not rates or not all(0 < x < math.inf for x in rates.values()):
        raise _error(
            path, f"must have positive numbers for workers and {columns[0]} in line {line}"
        )
    if UNITS.get(row.get("unit", "")) not in (
        None,
        round(1e9 * TIME_COLUMNS.get(columns[0], 0)),
    ):
        help = "remove that column, and name that of the times step_s or step_ms"
        raise _error(path, f"has the unit {row['unit']} for {columns[0]} in line {line}", help)
    if max(rates.values()) > MAX_DISAGREEMENT * min(rates.values()):
        listed = ", ".join(f"{n} gives {x:.4g}" for n, x in rates.items())
        help = "keep one column; steps per second are summed over all workers"
        raise _error(path, f"contradicts itself in line {line}: {listed} steps/s", help)
    return int(workers), next(iter(rates.values()))


def _describe_unused(columns: list[str], parameters: Collection[str]) -> Iterator[str]:
    others = []
    for column in filterfalse(_DESCRIPTIVE.fullmatch, columns):
        if name := _match_parameter(column, parameters):
            yield f"column {column} of the measured runs is ignored: name it {name} to set that parameter"
        else:
            others.append(column)
    if others:
        yield f"the measured runs have columns that are not parameters and are ignored: {', '.join(others)}"


def _match_parameter(column: str, parameters: Collection[str]) -> str | None:
    """Return the parameter that a word of the column names or abbreviates, or a similar one."""
    names = sorted(set(parameters) - {"step", "workers"})
    return next(
        (
            n
            for word in re.findall(r"[a-z]{4,}", column.lower())
            for n in names
            if n.startswith(word) and "_" not in n
        ),
        closest_match(column, names),
    )


def _error(path: str | os.PathLike[str], problem: str, help: str = "") -> SpnError:
    return make_error(DataError, "E0842", f"{os.fspath(path)} {problem}", help=help)


def fit_parameters(
    slowness: Callable[[Floats], Floats], start: Floats, bounds: Floats
) -> tuple[Floats, Floats]:
    """Fit positive parameters by least squares, and find the other values that fit.

    Simulations are slow and noisy, and a saturation can often be explained by any one of several
    resources. So the search is global and runs on an interpolant, which is refined by simulating
    the best and the most extreme acceptable points. Rates are inverted first, since step times are
    nearly piecewise linear in service times.

    Parameters
    ----------
    slowness : callable
        Maps k sets of values, shape (k, p), to the ratios of modelled to measured step times of n
        runs, shape (k, n), with NaN for invalid values.
    start : ndarray, shape (p,)
        Initial values. The search covers nearly five orders of magnitude on each side.
    bounds : ndarray, shape (2, p)
        Lowest and highest valid values.

    Returns
    -------
    best : ndarray, shape (p,)
    alternatives : ndarray, shape (2 p, p)
        For each parameter, the points with its lowest and highest value that the data do not reject
        (profile likelihood; Raue et al. 2009, doi:10.1093/bioinformatics/btp358). A covariance
        matrix would miss that an idle server could be much slower without any effect.
    """
    search = _Search(slowness, start, bounds)
    search.bracket()
    for _ in range(MAX_ROUNDS):
        points, expected = search.propose()
        new = search.select_new(points)
        if (
            not new
            or np.abs(search.evaluate(points[new]) / expected[new] - 1).max()
            < MEASUREMENT_ERROR / 2
        ):
            break
    values = search.to_values(search.propose()[0])
    return values[0], values[1:]


class _Search:
    """The simulated points, in coordinates that are 1 at the start and grow with the step time."""

    def __init__(self, slowness: Callable[[Floats], Floats], start: Floats, bounds: Floats) -> None:
        self.slowness, self.start, self.bounds = slowness, start, bounds
        self.axes = np.eye(len(start))
        far = STRIDE ** (MAX_STRIDES / 2 * np.vstack([-self.axes, self.axes]))
        lower, higher = slowness(np.clip(start * far, *bounds)).mean(axis=1).reshape(2, -1)
        self.sign = np.where(lower > higher, -1.0, 1.0)
        widest = np.outer([STRIDE**-MAX_STRIDES, STRIDE**MAX_STRIDES], start)
        self.low, self.high = np.sort((np.clip(widest, *bounds) / start) ** self.sign, axis=0)
        self.ratios: dict[tuple[float, ...], Floats] = {}

    def to_values(self, points: Floats) -> Floats:
        return np.asarray(np.clip(self.start * points**self.sign, *self.bounds))

    def evaluate(self, points: Floats) -> Floats:
        keys = list(map(tuple, np.clip(points, self.low, self.high).tolist()))
        if new := [key for key in dict.fromkeys(keys) if key not in self.ratios]:
            self.ratios.update(zip(new, self.slowness(self.to_values(np.array(new))), strict=True))
        return np.array([self.ratios[key] for key in keys])

    def select_new(self, points: Floats) -> list[int]:
        """Return the indices of the points that are not close to a simulated or earlier one."""
        simulated, new = np.array(list(self.ratios)), list[int]()
        for i, point in enumerate(points):
            distances = np.abs(np.vstack([simulated, points[new]]) - point) / self.high
            if distances.max(axis=1).min() > (
                MEASUREMENT_ERROR if i else MEASUREMENT_ERROR / 5
            ):  # the first is the best
                new.append(i)
        return new

    def bracket(self) -> None:
        """Lower each upper limit to a value that alone makes some run clearly too slow."""
        fastest = self.evaluate(self.low[None]).max()
        too_slow = max(1.0, np.nan_to_num(fastest)) * (1 + 10 * MEASUREMENT_ERROR)
        below, above = self.low.copy(), self.high.copy()
        while (unresolved := above > STRIDE * below).any():
            middle = np.sqrt(below * above)
            ratios = self.evaluate(np.where(self.axes, middle, self.low)[unresolved]).max(axis=1)
            for i, ratio in zip(np.flatnonzero(unresolved), ratios, strict=True):
                (below if ratio < too_slow else above)[i] = middle[i]
        self.high = above
        self.evaluate(np.vstack([np.where(self.axes, above, self.low), below / 2]))

    def propose(self) -> tuple[Floats, Floats]:
        """Return the best and the extreme acceptable points, and their interpolated ratios."""
        from scipy.interpolate import RBFInterpolator

        points, ratios = np.array(list(self.ratios)), np.array(list(self.ratios.values()))
        usable = np.isfinite(ratios).all(axis=1) & (points <= self.high).all(axis=1)
        try:
            surface = RBFInterpolator(points[usable] / self.high, ratios[usable], smoothing=1e-5)
        except (ValueError, np.linalg.LinAlgError):
            message = "the model has no result for the measured runs at most parameter values"
            raise make_error(DataError, "E0842", message) from None

        def cost(x: Floats) -> Floats:
            misfit = np.log(np.maximum(surface(x / self.high), 1e-9)) / MEASUREMENT_ERROR
            return np.asarray(np.square(np.hstack([misfit, np.log(x) / PRIOR_WIDTH])).sum(axis=1))

        visited, costs = self._walk(cost)
        freedom = max(1, ratios.shape[1] - len(self.start))
        accepted = visited[costs <= costs.min() + CHI_SQUARED * max(1.0, costs.min() / freedom)]
        extremes = accepted[[*accepted.argmin(axis=0), *accepted.argmax(axis=0)]]
        chosen = np.vstack([visited[costs.argmin()], extremes])
        return chosen, surface(chosen / self.high)

    def _walk(self, cost: Callable[[Floats], Floats]) -> tuple[Floats, Floats]:
        """Run Metropolis walks from random points, and return all points tried with their costs."""
        random = np.random.default_rng(0)
        current = random.uniform(self.low, self.high, (WALKERS, len(self.start)))
        current_cost, visited, costs = np.full(WALKERS, np.inf), [], []
        for _ in range(MOVES):
            scale = self.high * 10 ** random.uniform(-3, -0.5, (WALKERS, 1))
            trial = np.clip(random.normal(current, scale), self.low, self.high)
            visited.append(trial)
            costs.append(cost(trial))
            moves = costs[-1] < current_cost + random.exponential(2, WALKERS)
            current[moves], current_cost[moves] = trial[moves], costs[-1][moves]
        return np.vstack(visited), np.concatenate(costs)
