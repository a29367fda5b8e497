"""The result of :func:`spn.predict` and its text and JSON forms.

The text is a sequence of *blocks*, each a paragraph or a table. The leading blocks hold the answer,
the main warnings and the predicted table, and can be shown while the explanation is still being
simulated. The others hold the diagnosis, one next step and the inputs that the user has to check.
That fits on one screen. The verbose form adds all checks, tables and inputs.

Predictions are uncertain by several percent at best, so the text has three significant digits. JSON
and pandas get the full values in base units.
"""

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import asdict, replace
from typing import Any, Self, get_args

from spn.core.display import ResultBlock
from spn.core.expr.dimensions import BANDWIDTH
from spn.core.formatting import (
    count,
    format_amount,
    format_duration,
    format_memory,
    format_quantity,
    format_time,
)
from spn.core.immutable import immutable
from spn.core.note import Note, NoteKind
from spn.core.result import Estimate, value_to_json
from spn.core.result_table import ResultTable, Row
from spn.core.table import Align, Column, Table, drop_empty_columns
from spn.sgd.caveat import GENERAL_CODE, IMPLAUSIBLE_CODE, get_weight
from spn.sgd.hardware.network import Origin
from spn.sgd.job.profile import Profile, Recording
from spn.sgd.model.configuration import Configuration
from spn.sgd.prediction.calibration.replay import Count, Replay
from spn.sgd.prediction.input_text import Assumption, describe_input, is_key_input
from spn.sgd.prediction.report.findings import (
    UNKNOWN,
    Breakdown,
    Cause,
    Change,
    describe_causes,
    describe_changes,
    tabulate_causes,
    tabulate_parts,
)
from spn.sgd.prediction.report.run_text import (
    MIN_CROSS_VALIDATED,
    HeldOutRun,
    describe_calibration,
    describe_speed_error,
    describe_validation,
    format_error,
    format_held_out,
    format_run,
    format_settings,
)
from spn.sgd.prediction.request.measured import Run

MAX_WARNINGS = 3  # without --verbose; a judgement, since a long list hides the important ones
_ALWAYS_SHOWN = ("W0808", "W0809")  # The job does not fit in memory, or contradicts a measurement.
_FAILURES = (NoteKind.MISSING_POINT, NoteKind.NOT_CONVERGED, NoteKind.CONTRADICTION)
MIN_SHOWN_EFFECT = 0.02  # two runs of a job differ by as much
MIN_SHOWN_GAIN = 0.05  # without --verbose; a judgement of what is worth changing a job for
_VERDICTS = {"memory": "memory_verdict", "recomputed_memory": "recomputed_verdict"}  # by measure
_MEMORY_DETAILS = (*_VERDICTS.values(), "memory_largest_part")
_INTERVAL_COLUMN = "90 % interval"
_TEXT_COLUMNS = (
    "mechanism", "cluster", "settings", "verdict", "with recomputation", "time per step", "bottleneck",
)  # fmt: skip


@immutable(kw_only=True, repr=False, enforced=True)
class Prediction(ResultTable):
    """Predicted throughput by mechanism and number of workers.

    The measures are ``steps`` (worker steps per second, with a 90 % prediction interval),
    ``step_time`` (seconds, as the model defines it), ``efficiency`` (``steps`` relative to that of
    single workers) and, if
    the model has it, ``link_load`` (the fraction of the time in which the busiest link is in use).
    Unless the mechanism is asynchronous, ``iterations_per_second`` is the rate of optimizer steps,
    which a progress bar would show.
    As far as the inputs allow, there are also ``samples_per_second``, ``tokens_per_second``,
    ``duration`` (seconds), ``device_hours``, ``cost`` and ``memory`` (bytes per device). That is the
    larger of ``backward_memory`` and ``update_memory``. ``to_pandas()`` and ``to_dict()`` add its
    range from ``memory_low`` to ``memory_high``, its ``memory_largest_part``, and the
    ``memory_verdict`` on that range: "fits", "tight", "unlikely to fit", "does not fit" or
    "unknown".
    If training pauses, for example to evaluate the model, ``pauses`` is the part of ``duration`` that
    is spent in pauses, and ``steps_per_pause`` is the mean number of steps from one to the next.
    Given measured runs, ``to_pandas()`` adds ``measured_steps`` and their relative leave-one-out
    ``error``. Given held-out runs, it adds ``validation_steps`` and ``validation_error``.

    Attributes
    ----------
    replay : Replay or None
        Check of the model against the trace, unless that is of one worker or a log.
    count : Count or None
        Check of the model against the samples per second that ``spn record`` counted.
    assumptions : tuple of Assumption
        Each input and where it comes from.
    breakdowns : tuple of Breakdown
        Where the time goes, for each mechanism with the most workers. The ``bottleneck`` is
        "unknown" unless the measurements show it.
    changes : tuple of Change
        The best changes to ``focus``, except those whose gain depends on an unknown cause.
    unexplained : str
        What the measured runs leave open about the time of a step, if anything.
    causes : tuple of Cause
        The causes that fit such runs. Each has a ``name``, the value that it would ``need`` (from
        ``low`` to ``high`` in base units), and the ``test`` that would decide.
    runs : tuple of (Run, float)
        The calibration runs, each with its leave-one-out prediction, or NaN if there is none.
    validation : tuple of HeldOutRun
        The runs given as ``validate``. Each has the measured ``run``, the ``predicted`` throughput
        with its interval from ``low`` to ``high``, the relative ``error`` and ``in_interval``.
    next_measurement : str
        If an interval is wide, its main cause and how to narrow it.
    focus, replayed : Configuration
        The models of the first mechanism with the most workers, and of the replay.
    job : Profile or None
        What the trace shows.
    memory : str
        What fills a device in ``focus``.
    capacity : float
        Bytes of memory on a device; infinite if unknown.
    """

    focus: Configuration
    memory: str = ""
    capacity: float = math.inf
    replayed: Configuration | None = None
    job: Profile | None = None
    replay: Replay | None = None
    count: Count | None = None
    assumptions: tuple[Assumption, ...] = ()
    breakdowns: tuple[Breakdown, ...] = ()
    changes: tuple[Change, ...] = ()
    unexplained: str = ""
    causes: tuple[Cause, ...] = ()
    runs: tuple[tuple[Run, float], ...] = ()
    validation: tuple[HeldOutRun, ...] = ()
    next_measurement: str = ""
    _cluster_name: str = ""
    _usual_remedy: str = ""  # replaces `next_measurement` if its cause is the same for every job
    _memory_matters: bool = True  # whether the table shows memory
    _asks_memory: bool = True  # whether it does so even without a verdict
    _shows_compute: bool = True  # whether the efficiency rests on more than an assumption

    def with_notes(self, *notes: Note) -> Self:
        """Return a copy with these warnings before the others."""
        return replace(self, notes=(*notes, *self.notes))

    def extend_advice(self, before: str, after: str) -> Self:
        """Return a copy with further text around the advice on the next measurement."""
        return replace(
            self,
            next_measurement=before + self.next_measurement + after,
            _usual_remedy=self._usual_remedy and before + self._usual_remedy + after,
        )

    def _list_measured(self) -> list[tuple[Run, float] | None]:
        """Return the entry of `runs` for each row, if there is one."""
        measured = {(r.mechanism, r.workers): (r, x) for r, x in self.runs if r.is_comparable}
        # With several bandwidths, a run belongs only to the first of its rows.
        return [measured.pop((row["mechanism"], row["workers"]), None) for row in self.rows]

    def _list_held_out(self) -> list[HeldOutRun | None]:
        """Return the entry of `validation` for each row, if there is one."""
        runs = {(x.run.mechanism, x.run.workers): x for x in self.validation if x.run.is_comparable}
        return [runs.pop((row["mechanism"], row["workers"]), None) for row in self.rows]

    def _list_columns(self) -> Iterator[tuple[str, list[Any]]]:
        yield from ResultTable._list_columns(self)
        if "memory" in self.measures:
            records = list(map(convert_row, self.rows))
            for name in ("memory_is_lower_bound", *_MEMORY_DETAILS):
                if any(name in record for record in records):
                    yield name, [record.get(name) for record in records]
        if any(runs := self._list_measured()):
            yield "measured_steps", [pair[0].value if pair else math.nan for pair in runs]
            yield "error", [pair[1] / pair[0].value - 1 if pair else math.nan for pair in runs]
        if any(held_out := self._list_held_out()):
            yield "validation_steps", [x.run.value if x else math.nan for x in held_out]
            yield "validation_error", [x.error if x else math.nan for x in held_out]

    def to_records(self) -> list[dict[str, Any]]:
        """Return one record per point and measure. Those of peak memory have a ``verdict``.

        Each held-out run adds a record of the measure ``validation_steps``. Its ``value`` is the
        measured throughput, which is followed by ``predicted``, ``error`` and ``in_interval``.
        """
        records = []
        for row in self.rows:
            details = row.result.details if row.result else {}
            for record in ResultTable.to_records(replace(self, rows=(row,))):
                if (measure := record.get("measure", "")) in _VERDICTS:
                    record["verdict"] = details[_VERDICTS[measure]]
                records.append(record)
        for held_out in self.validation:
            run = held_out.run
            records.append(
                {
                    "mechanism": run.mechanism,
                    "workers": run.workers,
                    "measure": "validation_steps",
                    "value": run.value,
                    "unit": "1/s",
                    "settings": format_settings(run),
                    "predicted": held_out.predicted,
                    "error": held_out.error,
                    "in_interval": held_out.in_interval,
                }
            )
        return records

    def to_table(self) -> Table:
        """Tabulate the predictions, next to measured values if there are any."""
        return self._tabulate(verbose=True)

    def _tabulate(self, verbose: bool) -> Table:
        rows = []
        for row, pair, held_out in zip(
            self.rows, self._list_measured(), self._list_held_out(), strict=True
        ):
            comparison = {}
            if row.result and held_out:
                comparison = self._compare(row, held_out.run, held_out.predicted, "error")
            elif row.result and pair and not self.validation:
                comparison = self._compare(row, *pair, "leave-one-out error")
            cells = {}
            for name, text in self._format_row(row).items():
                cells[name] = text
                if name == _INTERVAL_COLUMN:  # Measurements have the unit of this column.
                    cells |= {"measured": "", "error": "", "leave-one-out error": ""} | comparison
            if not self._cross_validates(verbose):
                cells["leave-one-out error"] = ""
            if not (verbose or self._shows_compute):
                cells["efficiency"] = ""
            if not (verbose or self._asks_memory or self._judges_memory):
                cells["memory"] = cells["verdict"] = ""
            rows.append(cells)
        return drop_empty_columns(tabulate(rows))

    def _compare(self, row: Row, run: Run, predicted: float, column: str) -> dict[str, str]:
        error = predicted / run.value - 1
        if self._is_synchronous:
            return {"measured": format_time(run.step_time), column: describe_speed_error(error)}
        return {"measured": format_amount(convert_rate(run, row)), column: format_error(error)}

    @property
    def _is_synchronous(self) -> bool:
        """Whether all rows have a common step of their workers, by which they can be compared."""
        return all("iterations_per_second" in row.measures for row in self.rows if row.result)

    @property
    def _judges_memory(self) -> bool:
        """Whether the memory of any row is more than a lower bound that decides nothing."""
        peaks = [row.measures["memory"] for row in self.rows if "memory" in row.measures]
        return any(not peak.is_lower_bound or peak.value > self.capacity for peak in peaks)

    def _format_row(self, row: Row) -> dict[str, str]:
        cells = {name: str(value) for name, value in row.coordinates.items()}
        if "bandwidth" in cells:
            cells["bandwidth"] = format_quantity(row.coordinates["bandwidth"], BANDWIDTH)
        name, unit = find_rate(self.measures)
        if not row.result:
            return cells | {"step time" if self._is_synchronous else unit: "failed"}
        rate = row.measures[name]
        step = row.measures["step_time"]
        if self._is_synchronous:
            cells["step time"] = format_time(step.value)
            cells[_INTERVAL_COLUMN] = f"{format_time(step.low)} to {format_time(step.high)}"
            if name == "steps" and not (
                self.runs or self.validation
            ):  # Their columns need the room.
                cells["it/s"] = format_amount(row.result["iterations_per_second"])
            cells[unit] = format_amount(rate.value)
        else:
            cells[unit] = format_amount(rate.value)
            cells[_INTERVAL_COLUMN] = f"{format_amount(rate.low)} to {format_amount(rate.high)}"
            cells["step time"] = format_time(step.value)
        cells["efficiency"] = _format_percent(row.result["efficiency"])
        if "duration" in row.measures:
            cells["run time"] = format_duration(row.result["duration"])
            cost = find_cost(row.measures)
            cells[cost.replace("_", " ")] = format_amount(row.result[cost])
        memory = row.measures.get("memory")
        # A lower bound says little without a capacity to compare it with.
        if (
            memory
            and self._memory_matters
            and (self.capacity < math.inf or not memory.is_lower_bound)
        ):
            cells["memory"] = format_peak(memory)
            if (verdict := row.result.details["memory_verdict"]) != "unknown":
                cells["verdict"] = verdict
        return cells

    @property
    def caveats(self) -> list[Note]:
        """All warnings, the one with the largest estimated effect first."""
        caveats: dict[tuple[str, str], Note] = {}
        # Several mechanisms can give the same warning, each with an effect of its own.
        for note in self.list_notes():
            coded = replace(note, code=note.code or GENERAL_CODE)
            caveats.setdefault((note.message, note.scope), coded)
        return sorted(caveats.values(), key=get_weight, reverse=True)

    @property
    def alerts(self) -> list[Note]:
        """The warnings that precede the summary, because they put all of it in doubt."""
        return [caveat for caveat in self.caveats if caveat.code == IMPLAUSIBLE_CODE]

    def _select_caveats(self, verbose: bool) -> Iterator[Note]:
        caveats = [c for c in self.caveats if c not in self.alerts]
        shown = [c for c in caveats if get_weight(c) >= MIN_SHOWN_EFFECT][:MAX_WARNINGS]
        for caveat in caveats:
            is_essential = caveat.kind in _FAILURES or caveat.code in _ALWAYS_SHOWN
            if verbose or is_essential or caveat in shown:
                yield caveat

    def leading_blocks(self, verbose: bool = False) -> Iterator[ResultBlock]:
        """Yield the summary, the checks and caveats, and the table."""
        yield from self.alerts
        yield from self.summary
        if compared := [x for x in self.validation if not math.isnan(x.predicted)]:
            yield describe_validation(compared)
        if self.job and self.count and (verbose or self.job.recording.pause):
            yield _describe_count(self.job.recording, self.count)
        if self.replay and (verbose or self.replay.is_remarkable):
            yield str(self.replay)
        yield from self._select_caveats(verbose)
        yield self._format_table(verbose)
        in_table = self._list_held_out()
        if held_out := [x for x in self.validation if x not in in_table]:
            title = "Held-out runs that have no row above"
            yield tabulate(list(map(format_held_out, held_out)), title)
        if verbose and (others := self._list_other_runs()):
            title = "Calibration runs, each predicted from the others"
            yield tabulate([format_run(*pair) for pair in others], title)

    def _cross_validates(self, verbose: bool) -> bool:
        return verbose or len(self.runs) >= MIN_CROSS_VALIDATED

    def _list_other_runs(self) -> list[tuple[Run, float]]:
        """Return the calibration runs that the table lacks. It never mixes them with held-out runs."""
        shown = [] if self.validation else self._list_measured()
        return [pair for pair in self.runs if pair not in shown]

    def _format_table(self, verbose: bool) -> Table:
        return self._tabulate(verbose)

    def blocks(self, verbose: bool = False) -> Iterator[ResultBlock]:
        """Yield the leading blocks, the explanation and the inputs."""
        yield from self.leading_blocks(verbose)
        yield from self._explanation_blocks() if verbose else self._explain_briefly()
        yield from self._input_blocks(verbose)

    def _explanation_blocks(self) -> Iterator[ResultBlock]:
        """Yield all that is known about the width, the time of a step, the changes and the memory."""
        if self.next_measurement:
            yield self.next_measurement
        if self.breakdowns and "bandwidth" in self.varying:
            yield f"The time per step and the advice refer to the first bandwidth, {self._first_rate}."
        if self.breakdowns:
            yield tabulate(tabulate_parts(self.breakdowns))
        if self.unexplained:
            yield self.unexplained
        if self.causes:
            yield tabulate_causes(self.causes)
        yield from describe_changes(self.changes, self._setup)
        yield from self.memory.splitlines()

    def _explain_briefly(self) -> Iterator[str]:
        """Yield the diagnosis, the memory if it is in doubt, and one next step."""
        at_rate = f"At {self._first_rate}: " if "bandwidth" in self.varying else ""
        if self.causes:
            yield f"{at_rate}{self.unexplained} {describe_causes(self.causes)}"
        else:
            yield from (f"{at_rate}{b}" for b in self.breakdowns if b.bottleneck != UNKNOWN)
        focus = [row for row in self.rows if row["workers"] == self.focus.workers and row.result]
        verdict = convert_row(focus[0]).get("memory_verdict") if focus else None
        if verdict in ("tight", "unlikely to fit", "does not fit") or self._asks_memory:
            yield from self.memory.splitlines()[:1]
        if step := self._choose_next_step(at_rate):
            yield step

    def _choose_next_step(self, at_rate: str) -> str:
        """Prefer a repair, then what would make the answer firmer, and then a change of the job."""
        changes = [c for c in self.changes if c.kind != "optimisation"]
        if changes and changes[0].kind == "fault":
            return at_rate + changes[0].advise(self._setup)
        if self.next_measurement and not self._usual_remedy:
            return self.next_measurement
        if self.causes:
            return f"To find the cause, begin with {self.causes[0].test}."
        # All changes shorten transfers or waits, so beside this diagnosis they would confuse.
        only_computes = any(b.describe_bottleneck() == "compute" for b in self.breakdowns[:1])
        if changes and changes[0].gain >= MIN_SHOWN_GAIN and not only_computes:
            return at_rate + changes[0].advise(self._setup)
        return self._usual_remedy or self.unexplained

    @property
    def _setup(self) -> str:
        return f"{self.focus.mechanism} with {count(self.focus.workers, 'worker')}"

    @property
    def _first_rate(self) -> str:
        return format_quantity(self.rows[0]["bandwidth"], BANDWIDTH)

    def _input_blocks(
        self, verbose: bool, origins: Sequence[Origin] = get_args(Origin)
    ) -> Iterator[ResultBlock]:
        if self.job and self.job.source:
            yield f"Read {self.job.source}"
        read = [describe_calibration(self.runs)] if self.runs else []
        for devices, timers in sorted(self.job.timers.items() if self.job else ()):
            if parts := timers.describe():
                setup = f"{self.rows[0]['mechanism']}, {count(devices, 'worker')}"
                read.append(f"Timers of {setup}: {parts}.")
        if verbose:
            yield from read
            yield from self._list_all_inputs()
            return
        read += filter(None, (self._describe_inputs(x) for x in origins if x != "assumed"))
        if read:
            yield " ".join(read)
        hidden = len(self.caveats) - len(self.alerts) - len(list(self._select_caveats(verbose)))
        more = f", with {count(hidden, 'more warning')}" if hidden else ""
        seed = "" if self.seed is None else f" Seed {self.seed}."
        yield f"{self._describe_inputs('assumed')} --verbose has the rest{more}.{seed}".lstrip()

    def _describe_inputs(self, origin: Origin) -> str:
        """Return a sentence with the inputs of one origin that the user has to check, if any."""
        entries = [a for a in self.assumptions if a.origin == origin and is_key_input(a)]
        listed = ", ".join(map(describe_input, entries))
        return f"{self._name_origin(origin)}: {listed}." if entries else ""

    def _list_all_inputs(self) -> Iterator[ResultBlock]:
        rows = tuple((a.name, a.describe(), a.interval, a.origin, a.note) for a in self.assumptions)
        yield Table(
            tuple(map(Column, ("input", "value", _INTERVAL_COLUMN, "origin", "note"))), rows
        )
        if self.job:
            steps = count(len(self.job.steps), "step")
            yield f"The recording has {steps} of {format_time(self.job.step_time)} on average."
        if self.seed is not None:
            yield f"Seed {self.seed}."

    def _name_origin(self, origin: Origin) -> str:
        if origin == "measured" and self.job:
            steps = count(len(self.job.steps), "step")
            return f"Measured ({steps} of {format_time(self.job.step_time)})"
        if origin == "given" and self._cluster_name:
            return f"Given by you or by the cluster {self._cluster_name}"
        names = {"fitted": "Calibrated", "logged": "Taken from the log"}
        return names.get(origin, origin.capitalize())

    def to_dict(self) -> dict[str, Any]:
        """Convert to JSON-compatible data in seconds, bytes and worker steps per second."""
        rows = [convert_row(row) for row in self.rows if row.result]
        replay = self.replay and asdict(self.replay) | {
            "error": self.replay.error,
            "unexplained": self.replay.unexplained,
            "ok": self.replay.ok,
        }
        doubts = [str(self.replay)] if self.replay and not self.replay.ok else []
        data = ResultTable.to_dict(self)
        del data["notes"]
        extra = {
            "rows": rows,
            "memory": self.memory,
            "next_measurement": self.next_measurement,
            "unexplained": self.unexplained,
            "replay": replay,
            "count": self.count and asdict(self.count),
            "traced": self.job and self.job.to_dict(),
            "warnings": doubts + list(map(str, self.caveats)),
            "diagnostics": [c.to_dict() for c in self.caveats],
            "measured": [r.to_dict() | {"predicted": p} for r, p in self.runs],
            "validation": [held_out.to_dict() for held_out in self.validation],
            **{
                key: [asdict(x) for x in getattr(self, key)]
                for key in ("assumptions", "breakdowns", "causes", "changes")
            },
        }
        return data | dict(value_to_json(extra))


def _describe_count(recording: Recording, check: Count) -> str:
    text = (
        f"The recorded job made {format_amount(check.counted)} samples/s, and its model gives "
        f"{format_amount(check.modelled)} ({format_error(check.modelled / check.counted - 1)})."
    )
    if not (recording.pause and recording.step_time):
        return (
            f"{text} No pause for an evaluation or a checkpoint was seen in "
            f"{count(len(recording.numbers), 'step')}."
        )
    slowdown = 1 + recording.pause / recording.pause_every / recording.step_time
    return (
        f"{text} With its pause of {format_time(recording.pause)} every {recording.pause_every:,.0f} "
        f"steps, it made {format_amount(check.counted / slowdown)} samples/s."
    )


def format_peak(memory: Estimate) -> str:
    """Format an amount of memory, and mark a lower bound."""
    return f"{'≥ ' if memory.is_lower_bound else ''}{format_memory(memory.value)}"


def convert_rate(run: Run, row: Row) -> float:
    """Return the throughput of a run in the unit in which its row is shown, such as tokens/s."""
    rate = row.measures[find_rate(row.measures)[0]].value
    return rate * row.measures["step_time"].value / run.step_time


def convert_row(row: Row) -> dict[str, Any]:
    """Return the coordinates and measures of a row as one record, in base units."""
    record = dict(row.coordinates)
    for name, estimate in row.measures.items():
        if name == "steps":
            record |= {"value": estimate.value, "low": estimate.low, "high": estimate.high}
        else:
            record[name] = estimate.value
        if name in ("duration", "cost", *_VERDICTS):
            record |= {f"{name}_low": estimate.low, f"{name}_high": estimate.high}
        if name == "memory":
            record["memory_is_lower_bound"] = estimate.is_lower_bound
    details = row.result.details if row.result else {}
    return record | {name: details[name] for name in _MEMORY_DETAILS if name in details}


def tabulate(rows: list[dict[str, str]], title: str = "") -> Table:
    """Return a table of cells that are keyed by their column."""
    names = dict.fromkeys(name for row in rows for name in row)
    columns = tuple(
        Column(name, Align.LEFT if name in _TEXT_COLUMNS else Align.RIGHT) for name in names
    )
    return Table(columns, tuple(tuple(row.get(name, "") for name in names) for row in rows), title)


def find_rate(measures: Mapping[str, object]) -> tuple[str, str]:
    """Return the measure of throughput that is closest to the user's terms, and its unit."""
    for unit in ("tokens", "samples"):
        if f"{unit}_per_second" in measures:
            return f"{unit}_per_second", f"{unit}/s"
    return "steps", "worker steps/s"


def find_cost(measures: Mapping[str, object]) -> str:
    """Return the measure of cost, for which device hours stand in without a price."""
    return "cost" if "cost" in measures else "device_hours"


def describe_run(measures: Mapping[str, Estimate]) -> str:
    """Say how long the whole run takes and what it costs."""

    def with_interval(name: str, form: Callable[[float], str], label: str = "") -> str:
        estimate = measures[name]
        return f"{form(estimate.value)} ({label}{form(estimate.low)} to {form(estimate.high)})"

    hours = format_amount(measures["device_hours"].value)
    duration = with_interval("duration", format_duration, "90 % interval ")
    text = f"Training takes {duration} and uses {hours} device hours"
    if "cost" in measures:
        text += f". It costs {with_interval('cost', format_amount)}"
    if "pauses" in measures:
        text += f". The time includes {format_duration(measures['pauses'].value)} of pauses"
        text += f", one every {round(measures['steps_per_pause'].value, 1):,g} steps"
    if "goodput" in measures:
        text += (
            ". Failures and a checkpoint every "
            f"{format_duration(measures['checkpoint_interval'].value)} take "
            f"{100 * (1 - measures['goodput'].value):.2g} % of the run"
        )
    return f"{text}."


def _format_percent(share: float) -> str:
    return "" if math.isnan(share) else f"{100 * share:.0f} %"
