"""A table of simulated jobs, with which a delay can be audited."""

import csv
import io
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import product
from typing import Any

import numpy as np
lazy from pandas import Categorical

from spn.core.arrays import Floats
from spn.core.display import ResultBlock, Tabular, make_data_frame
from spn.core.errors import AnalysisError, make_error, require, suggest
from spn.core.escapes import escape_cell
from spn.core.expr.dimensions import NUMBER, TIME
from spn.core.expr.nodes import as_node
from spn.core.formatting import count, join_names, number, quantity
from spn.core.immutable import immutable
from spn.core.keywords import strict_keywords
from spn.core.measure import Delay, Measure, Sojourn, count_jobs, list_atoms, select_jobs
from spn.core.model import Model, check_overrides, validate_model
from spn.core.net.replays import find_recorded_time
from spn.core.note import Note, NoteKind
from spn.core.table import Align, Column, Table
from spn.io.loading import ModelSource, load_if_path
from spn.routes.jobs.delays import check_token_delays, span_windows
from spn.routes.jobs.route import find_job_route
from spn.routes.open_questions import require_measures
from spn.simulation.control import Control, SimulationStoppedError
from spn.simulation.engines.jobs import JobRows
from spn.simulation.engines.protocol import Engine
from spn.simulation.estimators.transient import mean_of
from spn.simulation.history import validate_run
from spn.simulation.overtime import Cohort, Follower, JobReplicator
from spn.simulation.streams import EngineChoice, Simulator
from spn.structural.lint.checks import ask_about_measures, lint_built_model

COLUMNS = ("run", "start", "end", "delay", "exit", "outcome")
OUTCOMES = ("finished", "lost", "unfinished")
FINISHED, LOST, UNFINISHED = range(len(OUTCOMES))
SHOWN = 10  # rows of the printed table
# Formatting takes most of the time, and is twice as fast with these digits as with all 17.
TIME_FORMAT = "%.14g"
ROWS_AT_ONCE = 4096


@immutable(kw_only=True, eq=False, repr=False, enforced=True)
class JobTable(Tabular):
    """Simulated jobs, one row each in order of their start, as returned by :func:`spn.jobs`.

    ``table[name]`` is a column as an array, and ``len(table)`` the number of jobs. The columns are:

    - ``run``: the number of the replication, from 1;
    - ``start``, ``end`` and ``delay``: in seconds; the last two are NaN for an unfinished job;
    - ``exit``: the transition by which the job left, or None;
    - ``outcome``: "finished", "lost" if it left by another exit than the end, or "unfinished".

    Attributes
    ----------
    subject : str
        The delay, such as "the time from arrive to serve".
    window : tuple of float
        The seconds between which the jobs started.
    seed, replications : int
        Which runs the table shows.
    complete : bool
        False if a limit ended the simulation early.
    notes : tuple of Note
        Why jobs are missing or unfinished.
    """

    subject: str
    window: tuple[float, float]
    seed: int
    replications: int
    complete: bool
    notes: tuple[Note, ...]
    unitless: bool
    _transitions: tuple[str, ...]
    _columns: dict[str, Any]  # with numbers for the exits and the outcomes

    def __len__(self) -> int:
        return len(self._columns["run"])

    def __getitem__(self, name: str) -> Any:
        if name not in COLUMNS:
            raise KeyError(f"unknown column {name!r}; the columns are {', '.join(COLUMNS)}")
        labels = {"exit": (*self._transitions, None), "outcome": OUTCOMES}.get(name)
        column = self._columns[name]
        return column if labels is None else np.array(labels, dtype=object)[column]

    def to_pandas(self) -> Any:
        """Return the columns as a ``pandas.DataFrame``. Requires pandas."""
        frame = make_data_frame(self._columns)
        for name, labels in (("exit", self._transitions), ("outcome", OUTCOMES)):
            frame[name] = Categorical.from_codes(self._columns[name], labels)
        frame["exit"] = frame["exit"].cat.remove_unused_categories()
        frame.attrs["units"] = dict.fromkeys(("start", "end", "delay"), "s")
        return frame

    def to_records(self) -> list[dict[str, Any]]:
        """Return one record per job. What an unfinished job lacks is None."""
        times = (np.ma.masked_invalid(self[name]) for name in COLUMNS[1:4])
        columns = (x.tolist() for x in (self["run"], *times, self["exit"], self["outcome"]))
        return [dict(zip(COLUMNS, row, strict=True)) for row in zip(*columns, strict=True)]

    def to_csv(self) -> str:
        """Return the table as CSV, with times of 14 significant digits."""
        exits = (*self._transitions, "")
        # One format for a block of rows is several times as fast as a writer that sees each cell.
        formats = np.array([_format_row(*x) for x in product(exits, OUTCOMES)], dtype=object)
        kinds = self._columns["exit"] % len(exits) * len(OUTCOMES) + self._columns["outcome"]
        parts = [",".join(COLUMNS) + "\n"]
        for first in range(0, len(self), ROWS_AT_ONCE):
            rows = slice(first, first + ROWS_AT_ONCE)
            cells = np.column_stack([self._columns[name][rows] for name in COLUMNS[:4]])
            parts.append("".join(formats[kinds[rows]]) % tuple(cells.ravel().tolist()))
        return "".join(parts)

    def summarise(self) -> dict[str, Any]:
        """Return which runs these are, the jobs by outcome, and the mean delay of those finished."""
        outcomes = self._columns["outcome"]
        delays = self["delay"][outcomes == FINISHED]
        counts = np.bincount(outcomes, minlength=len(OUTCOMES)).tolist()
        return {
            "subject": self.subject,
            "window": list(self.window),
            "seed": self.seed,
            "replications": self.replications,
            **dict(zip(OUTCOMES, counts, strict=True)),
            "mean": float(delays.mean()) if len(delays) else None,
            "complete": self.complete,
            "notes": list(map(str, self.notes)),
        }

    def to_dict(self) -> dict[str, Any]:
        """Return the summary, and the records as ``jobs``."""
        return self.summarise() | {"jobs": self.to_records()}

    def to_table(self) -> Table:
        """Tabulate the first rows."""
        head = replace(self, _columns={name: x[:SHOWN] for name, x in self._columns.items()})
        unit = "" if self.unitless else " [s]"
        columns = (
            Column("run", Align.RIGHT),
            *(Column(name + unit, Align.POINT) for name in COLUMNS[1:4]),
            *map(Column, COLUMNS[4:]),
        )
        rows = tuple(
            tuple(number(x) if isinstance(x, float) else str(x or "") for x in record.values())
            for record in head.to_records()
        )
        return Table(columns, rows)

    def describe(self) -> Iterator[ResultBlock]:
        """Yield which runs the table shows, and what became of their jobs."""
        summary = self.summarise()
        dimension = NUMBER if self.unitless else TIME
        first, last = (quantity(x, dimension) for x in self.window)
        runs = "run" if self.replications == 1 else f"{self.replications:,} runs"
        fates = [f"{summary[x]:,} {x}" for x in OUTCOMES if summary[x]]
        yield (
            f"In the first {runs} with seed {self.seed}, {count(len(self), 'job')} started "
            f"between {first} and {last}{f': {join_names(fates)}' if fates else ''}."
        )
        if summary["mean"] is not None:
            yield (
                f"For the finished jobs, the mean of {self.subject} is "
                f"{quantity(summary['mean'], dimension)}."
            )
        yield from self.notes

    def blocks(self, verbose: bool = False) -> Iterator[ResultBlock]:
        """Yield the description and the first rows."""
        yield from self.describe()
        if len(self):
            yield self.to_table()
        if len(self) > SHOWN:
            yield f"These are the first {SHOWN} rows."


def _format_row(transition: str, outcome: str) -> str:
    """Return the format of a line of CSV, which takes the run, the start, the end and the delay."""
    later = TIME_FORMAT if transition else "%.0s"
    cells = "%d", TIME_FORMAT, later, later, escape_cell(transition).replace("%", "%%"), outcome
    line = io.StringIO()
    csv.writer(line, lineterminator="\n").writerow(cells)
    return line.getvalue()


class _Recorder(JobReplicator):
    """Keeps the jobs so far if a limit ends a trajectory."""

    is_stopped = False

    def _run_trajectory(self, engine: Engine, followers: Sequence[Follower]) -> Floats:
        try:
            return super()._run_trajectory(engine, followers)
        except SimulationStoppedError:
            self.is_stopped = True
            for follower in followers:
                follower.runs.append(follower.tracker.take_rows())
            return np.zeros(0)


@strict_keywords
def jobs(  # noqa: PLR0913 (one keyword for each option)
    model: ModelSource,
    horizon: float | None = None,
    *,
    of: str | None = None,
    seed: int | None = None,
    warmup: float | None = None,
    replications: int = 1,
    max_seconds: float = 60.0,
    max_firings: float = 1e8,
    engine: EngineChoice = "auto",
) -> JobTable:
    """Simulate a net, and list every job that starts within a horizon.

    Each job is followed to its end, also past the horizon. The runs are the first ones of
    :func:`spn.simulate` with the same seed and times. With the same number of `replications`, the
    delays therefore give its result. From 64 replications on, that function can correct its
    estimate by control variates, and from 512 on it uses other random numbers.

    Parameters
    ----------
    model : Model or path
        The model.
    horizon, warmup : float, optional
        The jobs start between `warmup` and `horizon`, in seconds. The default is the window of the
        measure, as in ``E(time from a to b) over 10 min..11 min``, or else the whole recording
        if arrivals are replayed.
    of : str, optional
        The name of a measure, or a delay such as ``"time from arrive to serve"``. It is needed
        unless all delays in the measures of the model have the same start and end.
    seed : int, optional
        The default is a new seed.
    replications : int, default 1
        The number of runs.
    max_seconds, max_firings : float
        Limits that end the simulation early; see ``JobTable.complete``.
    engine : {"auto", "python", "compiled"}
        See :func:`spn.simulate`.

    Returns
    -------
    JobTable
        One row per job. Use ``to_pandas()``, or :func:`spn.save` for a CSV file.

    Raises
    ------
    AnalysisError
        If it is not clear which jobs are meant, or there is neither a horizon nor a window.

    Examples
    --------
    >>> model = spn.parse('''place queue
    ... timed arrive : -> queue ~ det(2 s)
    ... timed serve : queue -> ~ det(3 s)  servers 1''')
    >>> spn.jobs(model, 6, of="time from arrive to serve")["delay"].tolist()
    [3.0, 4.0, 5.0]
    """
    model = lint_built_model(check_overrides(validate_model(load_if_path(model))))
    model.net.unfold()
    delays = _select_delays(model, of)
    has_window = all(x.window for x in delays)
    start, end = span_windows(delays) if has_window else (0.0, find_recorded_time(model.net))
    if horizon is not None:
        start, end = 0.0, horizon
    if end is None:
        help = "give the time within which they start, as in --horizon 1h (horizon in Python)"
        raise make_error(AnalysisError, "E0705", "a list of jobs needs a horizon", help=help)
    seed = validate_run(end, seed, engine)
    start = start if warmup is None else warmup
    require(0 <= start < end, "warmup", "at least 0 and less than the horizon", warmup)
    is_count = isinstance(replications, int) and replications >= 1
    require(is_count, "replications", "a positive integer", replications)
    # The mean has no question about lost jobs, and follows each job for as long as possible.
    delay = replace(delays[0], quantile=None, within=None, is_longest=False, given=None)
    _check_route(model, delay)
    control = Control(n_jobs=1, max_seconds=max_seconds, max_firings=max_firings)
    control.replication_allowance = max_firings
    simulator = Simulator(model.net, (), seed, control, engine)
    # The other delays of the model can change the algorithm of its simulation.
    others = (x for x in _list_delays(model.measures) if bool(x.window) == bool(delay.window))
    simulator.follow_jobs(find_job_route(model.net, x) for x in others)
    cohort = Cohort(count_jobs(delay), [delay])
    recorder = _Recorder(simulator, [cohort], float(start), float(end))
    runs: list[JobRows] = []
    while len(runs) < replications and not recorder.is_stopped:
        runs += recorder.follow(simulator.trajectory(len(runs))).followers[cohort.route].runs
        control.replication_allowance = control.remaining_firings()
    columns = {name: np.concatenate([run[name] for run in runs]) for name in COLUMNS[1:5]}
    has_arrived = np.concatenate([run["has_arrived"] for run in runs])
    outcomes = np.where(has_arrived, FINISHED, np.where(columns["exit"] < 0, UNFINISHED, LOST))
    numbers = np.repeat(np.arange(1, len(runs) + 1), list(map(len, runs)))
    notes = [Note(control.exhausted(), NoteKind.SHORT_RUN)] if recorder.is_stopped else []
    return JobTable(
        subject=delay.describe(),
        window=(float(start), float(end)),
        seed=seed,
        replications=len(runs),
        complete=not recorder.is_stopped,
        notes=tuple(notes),
        unitless=model.unitless,
        _transitions=tuple(t.name for t in model.net.transitions),
        _columns={"run": numbers, **columns, "outcome": outcomes},
    )


def _list_delays(measures: Sequence[Measure]) -> list[Delay]:
    return [select_jobs(x) for x in list_atoms(measures) if isinstance(x, Delay | Sojourn)]


def _select_delays(model: Model, of: str | None) -> list[Delay]:
    """Return the delays that `of` names. Raises AnalysisError unless they are of one route."""
    measures = [m for m in model.measures if of in (None, m.name)]
    if of is not None and not measures:
        if of.isidentifier() or model.text_definition is None:
            help = suggest(of, list(model.measure_names))
            raise make_error(AnalysisError, "E0201", f"there is no measure {of}", help=help)
        form = (
            "{}"
            if of.lstrip().startswith(("E(", "P(", "quantile(", "sojourn("))
            else "quantile(0.5, {})"
        )
        measures = [Measure(name=of, body=as_node(mean_of(model, of, form)))]
    delays = _list_delays(measures)
    routes = {x.describe().replace("longest ", "") for x in delays}
    if len(routes) == 1:
        return delays
    choices = [m.name for m in model.measures if of is None and _list_delays([m])]
    example = " or ".join(choices) if choices[1:] else "'time from arrive to serve'"
    message = f"{of or model.name} has {'several delays' if delays else 'no delay'} of jobs"
    help = f"choose the jobs with --for (of in Python), such as {example}"
    raise make_error(AnalysisError, "E0705", message, help=help)


def _check_route(model: Model, delay: Delay) -> None:
    """Raise an error if the net does not determine the delays of these jobs."""
    mean = (Measure(name=delay.describe(), body=delay),)
    asked = require_measures(ask_about_measures(replace(model, measures=mean), mean))
    if problems := list(check_token_delays(asked)):
        raise AnalysisError(*problems)
