"""The ``spn predict`` command."""

import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Annotated, Any, Literal

from typer import Argument

from spn.cli.codes import exit_code
from spn.cli.command import (
    Force,
    MaxSeconds,
    Seed,
    StepTime,
    TraceCommand,
    TracedLayout,
    Verbose,
    Warmup,
    keeps_earlier,
    option,
)
from spn.cli.inputs import parse_assignments, parse_fraction, parse_values
from spn.cli.terminal import echo, print_blocks, print_json, print_note, status
from spn.core import budget
from spn.core.display import ResultBlock
from spn.core.errors import DataError, make_error
from spn.core.output_kinds import OutputKind
lazy from spn.sgd.prediction.report.result import MAX_WARNINGS, Prediction
lazy from spn.sgd.prediction.run import predict
lazy from spn.viz.output import IMAGE_FORMATS, output_kind, save
lazy from spn.viz.prediction import save_timeline


@dataclass(kw_only=True)
class PredictionCommand(TraceCommand):
    """The options and the output that ``spn predict`` and ``spn plan`` share."""

    files: Annotated[
        list[str] | None,
        Argument(
            metavar="TRACE",
            help="Traces, a log or a folder from spn record. You can add the output of nccl-tests "
            "or iperf3, and a transformer's config.json.",
        ),
    ] = None
    mechanism: Annotated[
        str | None, option("Mechanisms or model files, separated by commas.", "NAMES")
    ] = None
    workers: Annotated[str | None, option("Numbers of workers: 1..64 or 2,4,8.", "LIST")] = None
    cluster: Annotated[
        str | None, option("A TOML file, or a preset such as h100-infiniband.", "NAME")
    ] = None
    bandwidth: Annotated[
        str | None, option("Nominal rate of a node's link, or several: 25Gbps,100Gbps.", "RATE")
    ] = None
    parameter: Annotated[
        list[str] | None,
        option(
            "Set a parameter. NAME=fit estimates it from the --measured runs, and exact=NAME "
            "removes its uncertainty. Repeatable.",
            "NAME=VALUE",
            "-p",
            "--parameter",
        ),
    ] = None
    detail: Annotated[
        Literal["fine", "coarse"],
        option("Model the operations within a step (fine), or only whole steps (coarse)."),
    ] = "fine"
    measured: Annotated[
        list[str] | None,
        option(
            "Calibrate the model on a run, written as WORKERS=SPEED (8=910ms, 8=35samples/s or "
            "8=72000tokens/s), or on a CSV file of runs or a recording. Repeatable.",
            "RUN",
        ),
    ] = None
    output: Annotated[
        list[str] | None,
        option(
            "Write a report (.html), plot (.svg, .png, .pdf), table (.csv), model (.spn) or "
            "timeline (.json). Repeatable.",
            "FILE",
            "-o",
            "--output",
        ),
    ] = None
    force: Force = False
    warmup: Warmup = None
    layout: TracedLayout = None
    step_time: StepTime = None
    seed: Seed = None
    precision: Annotated[
        float | None,
        option(
            "Simulate to this accuracy, such as 1%, with all convergence checks.",
            "R",
            parser=parse_fraction,
        ),
    ] = None
    max_seconds: MaxSeconds = None
    verbose: Verbose = False

    def output_kind(self, path: Path) -> OutputKind | None:
        if path.suffix.lower() == ".json":
            return OutputKind.TIMELINE
        return OutputKind.TEXT if path.suffix == ".spn" else output_kind(path)

    def time_limit(self) -> float | None:
        return self.max_seconds

    def collect_options(self) -> dict[str, Any]:
        """Return the keywords for the Python API."""
        options: dict[str, Any] = self.reader_options() | self.values(
            "mechanism",
            "cluster",
            "bandwidth",
            "detail",
            "measured",
            "mark",
            "warmup",
            "layout",
            "step_time",
            "seed",
            "precision",
        )
        if self.workers:
            options["workers"] = parse_values(self.workers)
        options["percentiles"] = self._shows_percentiles()
        return options | {"params": parse_assignments(self.parameter), "progress": status.on_points}

    @contextmanager
    def advise_conversion(self) -> Iterator[None]:
        """Say where to give an option for tables that an error asks for."""
        try:
            yield
        except DataError as error:
            first = error.diagnostics[0]
            options = "censored|counts|dates|day|decimal|hidden|rows|sheet|where"
            if not re.search(rf"--({options}) ", first.help):
                raise
            note = "give that option to `spn trace FILE -o steps.csv`, and predict from steps.csv"
            raise DataError(replace(first, help=f"{first.help}; {note}")) from None

    def _shows_percentiles(self) -> bool:
        suffixes = {Path(path).suffix[1:].lower() for path in self.output or ()}
        has_document = bool(suffixes - {*IMAGE_FORMATS, "spn"})
        return self.verbose or self.json or has_document

    def present(self, prediction: Prediction, shown: Sequence[ResultBlock] = ()) -> int:
        """Print what has not been `shown`, write the output files and return the exit code."""
        if self.json:
            print_json(data := prediction.to_dict())
            for warning in data["warnings"][:MAX_WARNINGS]:
                print_note(warning, label="warning")
        else:
            print_blocks(block for block in prediction.blocks(self.verbose) if block not in shown)
        status.finishing = True
        for path in self.output or ():
            if prediction.interrupted and keeps_earlier(path):
                continue
            for file in _save(prediction, path, self.command_line(prediction.seed)):
                print_note(f"wrote {file}")
        return exit_code(converged=prediction.converged, interrupted=prediction.interrupted)


@dataclass(kw_only=True)
class Predict(PredictionCommand):
    """Predict the throughput of distributed training from a trace or from measured runs.

    A mechanism is the way in which workers exchange gradients: all-reduce (also called ddp), zero1,
    zero2, fsdp (zero3), hsdp, gpipe, 1f1b, async-ps, sync-ps, ssp, local-sgd, gossip or a model
    file of your own. The mechanism and its parameters default to what the trace shows. Use -p to
    change a parameter, such as size (of the gradients), bucket, accumulation, compression, delay or
    per_node (devices per node).

    If you have timed real runs, --measured calibrates the model on them, whereas --validate only
    compares the prediction with them.

    To get the duration and cost of training, give -p batch, a length (-p steps, epochs, samples or
    tokens) and -p price (per worker and hour). To see whether a transformer fits in memory, give
    its config.json. Together with --cluster, that file also gives a rough estimate of the speed.

    Examples:
      spn predict trace.json.gz --workers 1..16 --bandwidth 25Gbit/s
      spn predict trace.json.gz --bandwidth 25Gbit/s --validate runs.csv -o scaling.svg
      spn predict rank0.json rank1.json nccl-tests.txt -p bucket=5MiB -o report.html
      spn predict -p size=440MB -p per_node=4 --measured 4=533ms --measured 16=1.8s
      spn predict config.json -p batch=2 -p sequence=4096 -p memory=80GiB --workers 8
    """

    validate: Annotated[
        list[str] | None,
        option(
            "Compare the prediction with a run, without calibrating on it. Takes the same forms "
            "as --measured. Repeatable.",
            "RUN",
        ),
    ] = None

    def run(self) -> int:
        options = self.collect_options() | self.values("validate")
        options["optimisations"] = options["percentiles"]  # The same outputs show both.
        shown: list[ResultBlock] = []

        def print_table(prediction: Prediction) -> None:
            shown.extend(prediction.leading_blocks(self.verbose))
            print_blocks(shown)
            echo("")

        with (
            budget.limit(self.max_seconds),
            status.stage("modelling the job"),
            self.advise_conversion(),
        ):
            prediction = predict(
                self.files or (), preview=None if self.json else print_table, **options
            )
        return self.present(prediction, shown)


def _save(prediction: Prediction, path: str, command: str) -> list[Path]:
    if "steps" not in prediction.measures and path.lower().endswith((".spn", ".json")):
        message = f"cannot write {path}: a model or a timeline needs the time of a step"
        raise make_error(DataError, "E0840", message, help="give a recording or -p compute=TIME")
    if path.endswith(".spn"):
        return prediction.focus.export(path)
    if path.lower().endswith(".json"):
        save_timeline(prediction, path)
    else:
        save(prediction, path, command=command)
    return [Path(path)]
