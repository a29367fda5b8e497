"""The ``spn simulate`` command."""

import math
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any

from spn.cli.answer import describe_result
from spn.cli.codes import exit_code
from spn.cli.command import AnalysisCommand, Histogram, ModelFile, flag, option
from spn.cli.terminal import print_blocks, print_json, print_note, status
from spn.core import budget
from spn.core.errors import AnalysisError, make_error
from spn.core.formatting import count, number
from spn.core.keywords import UnknownOptionError
from spn.core.note import Note
from spn.core.output_kinds import OutputKind
from spn.core.outputs import protect_from_partial
from spn.core.table import Align, Column, Table
lazy from spn.core.model import Model
lazy from spn.core.result import record_to_json
lazy from spn.experiments.per_worker import per_worker
lazy from spn.simulation import simulate
lazy from spn.simulation.history import Written, path, write_path
lazy from spn.simulation.job_table import jobs
lazy from spn.simulation.splitting import splitting
lazy from spn.simulation.timeline import FURTHEST, write_timeline
lazy from spn.solvers.auto.preview import Preview
lazy from spn.viz.output import IMAGE_FORMATS, check_job_format, save
lazy from spn.viz.plot import plot

SPLITTING_OPTIONS = {"splitting", "levels"}


@dataclass(kw_only=True)
class Simulate(AnalysisCommand):
    """Estimate the measures of a model by simulation, with confidence intervals.

    Options for -O:
      estimation        confidence=C  absolute=W
      resources         max_firings=N  n_jobs=N
      rare events       splitting=auto|EXPR  levels=A,B,...
      with --histogram  bins=N|A,B,...
      with --path       step=NAME (what completes a step in a .json timeline)

    Examples:
      spn simulate net.spn --seed 1 --precision 0.5% --for steps
      spn simulate sgd/async_ps.spn -p slowest=2 --per-worker
      spn simulate net.spn --horizon "10 s" --path timeline.json
      spn simulate net.spn --horizon "8 h" --jobs jobs.csv
    """

    file: ModelFile
    histogram: Histogram = None
    per_worker: Annotated[
        bool,
        flag("--per-worker", "Each worker's share of the applied gradients, and their staleness."),
    ] = False
    trajectory: Annotated[
        str | None,
        option(
            "Write one run: firings (.csv, .parquet), a Perfetto timeline (.json, .json.gz) or a plot.",
            "FILE",
            "--path",
        ),
    ] = None
    jobs: Annotated[
        str | None,
        option(
            "Write each job's start, end, delay and exit (.csv); --for selects a delay.", "FILE"
        ),
    ] = None

    def output_kind(self, path: Path) -> OutputKind | None:
        if self.jobs:
            self.reject("with --jobs", "output", "trajectory")
            check_job_format(path)
        if not self.trajectory:
            return super().output_kind(path)
        self.reject("with --path", "output")
        if path.name.lower().endswith((".json", ".json.gz")):
            return OutputKind.TIMELINE
        is_plot = path.suffix[1:].lower() in IMAGE_FORMATS
        return OutputKind.PICTURE if is_plot else OutputKind.TRAJECTORY

    def time_limit(self) -> None:
        """Never end the process by force, because a file may be half written."""

    def analyse(self, options: dict[str, Any]) -> int:
        given = set(options)
        try:
            return self._simulate(options)
        except UnknownOptionError as error:  # each kind of simulation has options of its own
            if self.jobs:
                kind = "with --jobs"
            elif self.trajectory or self.histogram:
                kind = "with --path" if self.trajectory else "with --histogram"
            elif given & SPLITTING_OPTIONS:
                kind = "with rare-event splitting"
            else:
                kind = "in an ordinary simulation"
            name = "scheduler" if error.option == "executor" else error.option
            flag = self.typed.get(name, f"-O {name}")
            message = f"{flag} has no effect {kind}"
            raise make_error(AnalysisError, "E0616", message, help="leave it out") from None

    def _simulate(self, options: dict[str, Any]) -> int:
        model = self.load(self.file)
        if self.max_seconds:
            options["max_seconds"] = math.ceil(100 * budget.remaining()) / 100
        with budget.suspended():  # The simulator keeps time itself, and returns partial results.
            if self.jobs:
                return self._write_jobs(model, self.jobs, options)
            if self.trajectory:
                return self._write_run(model, self.trajectory, options)
            options["progress"] = status.on_simulation
            if self.per_worker:
                self.reject("with --per-worker", "histogram", "precise_for")
                return self.present(per_worker(model, **options), [model])
            if self.histogram:
                return self.present_histogram(model, self.histogram, "simulate", options)
            self.check_formats(plottable=False)
            if options.keys() & SPLITTING_OPTIONS:
                return self._split(model, options)
            if model.properties or model.sweeps:
                print_note(
                    "a simulation skips the properties and sweeps in the file; `spn solve` runs them"
                )
            measured = self.ensure_measures(model)
            options["progress"] = Preview(measured, options, status.set).follow_simulation
            result = simulate(measured, **options)
        blocks = describe_result(result, model, self.verbose)
        return self.present(result, [model], blocks=[*blocks, *self.describe_inputs(model)])

    def _split(self, model: Model, options: dict[str, Any]) -> int:
        importance = options.pop("splitting", "auto")
        result = splitting(model, None if importance == "auto" else importance, **options)
        blocks = describe_result(result, model, self.verbose)
        if self.verbose:
            names = ("importance", "factor", "hits", "roots")
            rows = tuple(
                (x["for"], *(number(x[n]) for n in names)) for x in result.details["levels"]
            )
            blocks.append(Table((Column("event"), *(Column(n, Align.RIGHT) for n in names)), rows))
        return self.present(result, [model], blocks=blocks)

    def _write_jobs(self, model: Model, file: str, options: dict[str, Any]) -> int:
        self.reject("with --jobs", "histogram", "per_worker", "precision", "checkpoint", "verbose")
        options.pop("precise_for", None)
        table = jobs(model, of=self.precise_for, **options)
        status.finishing = True
        save(table, file)
        if self.json:
            print_json({"path": file} | table.summarise())
        else:
            print_blocks(table.describe())
            print_note(f"wrote {file}")
        return exit_code(converged=table.complete, interrupted=False)

    def _write_run(self, model: Model, file: str, options: dict[str, Any]) -> int:
        self.reject(
            "with --path",
            "histogram",
            "per_worker",
            "precision",
            "precise_for",
            "replications",
            "checkpoint",
            "verbose",
        )
        horizon: Any = options.pop("horizon", None)
        kind = self.output_kind(Path(file))
        if kind is OutputKind.TIMELINE:
            horizon = horizon or (FURTHEST if "max_firings" in options else None)
            run = write_timeline(model, file, horizon, **options)
        elif kind is OutputKind.PICTURE:
            history = path(model, horizon, **options)
            if history.interrupted:
                protect_from_partial(file)
            plot(history, file)
            ending = history.ending.value
            run = Written(
                path=file,
                firings=len(history.times),
                time=history.time,
                ending=ending,
                seed=history.seed,
                interrupted=history.interrupted,
                complete=ending != "firings",
            )
        else:
            run = write_path(model, file, horizon, **options)
        if self.json:
            print_json(record_to_json(run))
        else:
            end = {"still": "absorbed", "horizon": "the horizon", "firings": "before the horizon"}[
                run.ending
            ]
            summary = f"{run.path}: {count(run.firings, 'firing')} up to {number(run.time)} s ({end}), seed {run.seed}"
            print_blocks([summary, *map(Note, run.notes)])
        return exit_code(converged=run.complete, interrupted=run.interrupted)
