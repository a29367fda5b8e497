"""Base classes of commands. A command is a dataclass whose fields are its arguments and options."""

import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import cached_property, partial
from itertools import product
from pathlib import Path
from typing import Annotated, Any, Literal

from typer import Argument, BadParameter, Option

from spn.cli.codes import exit_code
from spn.cli.inputs import (
    existing_file,
    model_file,
    parse_assignments,
    parse_duration,
    parse_fraction,
    parse_integer,
    parse_names,
    parse_options,
    usage_error,
)
from spn.cli.terminal import print_blocks, print_diagnostics, print_json, print_note, status
from spn.core import budget
from spn.core.display import format_json
from spn.core.errors import OPEN_QUESTION, DataError, Diagnostic, ModelError, make_error, suggest
from spn.core.files import track
from spn.core.note import Note
from spn.core.output_kinds import OutputKind
from spn.core.outputs import check_output, check_unread, has_content, write
from spn.core.shell import format_command
from spn.solvers.auto.methods import METHODS
lazy from spn.core.measure import follows_gradients
lazy from spn.core.model import Model, check_overrides, with_default_measures
lazy from spn.core.result import FAILED, Result
lazy from spn.core.result_table import ResultTable
lazy from spn.core.source import Source
lazy from spn.core.training import describe_layers, is_training
lazy from spn.experiments.histogram import histogram
lazy from spn.experiments.journal import read_stored_models
lazy from spn.io.loading import load, overridable_names
lazy from spn.io.parameter_files import read_settings
lazy from spn.io.resuming import use_stored_models
lazy from spn.routes.gradients.description import describe_gradients
lazy from spn.routes.jobs.delays import describe_job_routes
lazy from spn.simulation.executors import cluster
lazy from spn.viz.output import output_format, output_kind, save

OUTPUTS = ("output", "plot", "draw", "trajectory", "jobs")  # the fields that name output files
INPUTS = ("file", "files", "params", "measured", "validate", "cluster", "path")


def option(
    help: str,
    metavar: str | None = None,
    *names: str,
    least: int | None = None,
    most: int | None = None,
    **settings: Any,
) -> Any:
    """Declare an option. Its name defaults to that of the field. An integer has a `least` value."""
    if least is not None:
        settings["parser"] = partial(parse_integer, least=least, most=most)
    return Option(*names, help=help, metavar=metavar, **settings)


def flag(name: str, help: str) -> Any:
    """Declare a Boolean option that has no negative form."""
    return Option(name, help=help)


def keeps_earlier(path: str) -> bool:
    """Return whether a file exists that an interrupted result must not replace, and say so."""
    if exists := has_content(Path(path)):
        print_note(f"{path} is unchanged, because the command was interrupted")
    return exists


def _parse_method(text: str) -> str:
    if text not in ("auto", *METHODS):
        raise BadParameter(f"unknown method {text}; {suggest(text, ('auto', *METHODS))}")
    return text


ModelFile = Annotated[str, Argument(metavar="FILE", help="Model file, or - for standard input.")]
ModelFiles = Annotated[list[str], Argument(metavar="FILE", help="Model files or folders.")]
Assignments = Annotated[
    list[str] | None, option("Set a parameter. Repeatable.", "NAME=VALUE", "-p", "--parameter")
]
Json = Annotated[bool, flag("--json", "Print JSON.")]
Verbose = Annotated[bool, option("Print more detail.", None, "-v", "--verbose")]
Seed = Annotated[int | None, option("Random seed.", "N", least=0)]
Method = Annotated[str, option(f"auto, {', '.join(METHODS)}.", "NAME", parser=_parse_method)]
Precision = Annotated[
    float | None,
    option("Relative half-width of simulated values, such as 1%.", "R", parser=parse_fraction),
]
PreciseFor = Annotated[
    str | None, option("Measures that must reach the precision (default: all).", "A,B", "--for")
]
MaxSeconds = Annotated[
    float | None, option('Time limit, such as 30 or "2 min".', "T", parser=parse_duration)
]
Horizon = Annotated[
    float | None, option('Simulated time per run, such as "10 min".', "T", parser=parse_duration)
]
Histogram = Annotated[
    str | None,
    option('Distribution of an expression, such as "#queue", staleness or gradient_age.', "EXPR"),
]
Checkpoint = Annotated[
    str | None, option("Save progress in this file, and resume from it.", "FILE")
]
MaxStates = Annotated[int | None, option("Limit on the states of an exact method.", "N", least=1)]
Mark = Annotated[
    str | None, option("Operation that starts each step, if the trace marks none.", "OP")
]
Lossy = Annotated[bool, flag("--lossy", "Import a file even if features must be replaced.")]
Warmup = Annotated[
    int | None, option("Skip the first N steps (default: the slow ones).", "N", least=0)
]
StepTime = Annotated[
    float | None,
    option("Time of a step without the profiler, such as 76ms.", "T", parser=parse_duration),
]
TracedLayout = Annotated[
    str | None,
    option("Parallelism of the traced job, such as tensor=2,pipeline=4,data=8.", "DEGREES"),
]
Force = Annotated[bool, flag("--force", "Replace an existing file, unless it is an input.")]
Strict = Annotated[bool, flag("--strict", "Reject a trace that has invalid records.")]


@dataclass(kw_only=True)
class Command:
    """A subcommand. Its docstring is its help text."""

    # Set by the application: the flag behind each field that the user gave, and the command line.
    typed: Mapping[str, str] = field(init=False, default_factory=dict)
    argv: Sequence[str] = field(init=False, default=())

    def run(self) -> int:
        """Execute the command and return its exit code."""
        raise NotImplementedError  # each subcommand overrides this

    def time_limit(self) -> float | None:
        """Return the seconds after which the process may be ended by force."""
        return None

    def reject(self, condition: str, *names: str) -> None:
        """Raise an error if one of these fields was given, since it would be ignored."""
        for name in names:
            if name in self.typed:
                raise usage_error(f"{self.typed[name]} has no effect {condition}")

    def values(self, *names: str) -> dict[str, Any]:
        """Return those of the named fields that exist and are set."""
        return {n: value for n in names if (value := getattr(self, n, None)) is not None}

    def is_forced(self) -> bool:
        """Return whether --force was given."""
        return bool(self.values("force").get("force"))

    def list_outputs(self) -> list[Path]:
        """Return the files that the command will write."""
        return list(self._paths(*OUTPUTS))

    def output_kind(self, path: Path) -> OutputKind | None:
        """Return what one of the outputs will hold, or raise an error for an unknown format."""
        raise NotImplementedError  # each subcommand with an output overrides this

    def check_outputs(self) -> None:
        """Fail before any work if an output cannot be written, or would replace another file."""
        outputs = self.list_outputs()
        if not outputs:
            self.reject("without an output file", "force")
        for target in (*outputs, *self._paths("checkpoint")):
            check_output(target)
        for target, checkpoint in product(outputs, self._paths("checkpoint")):
            if target.resolve() == checkpoint.resolve():
                message = f"cannot write {target}: it is the checkpoint of this command"
                raise make_error(DataError, "E0914", message, help="give another path")
        for target in outputs:
            track(*filter(os.path.isfile, self._paths(*INPUTS)))
            check_output(target, self.output_kind(target))

    def writes_files(self) -> bool:
        """Return whether the command has work to finish even if nobody reads what it prints."""
        return bool(self.list_outputs())

    def _paths(self, *names: str) -> Iterator[Path]:
        for value in self.values(*names).values():
            yield from (
                Path(x) for x in (value if isinstance(value, list) else [value]) if x != "-"
            )

    def command_line(self, seed: int | None) -> str:
        """Return the command that reproduces a result with this seed."""
        extra = [] if seed is None or "seed" in self.typed else ["--seed", str(seed)]
        return format_command(*self.argv, *extra)


@dataclass(kw_only=True)
class TraceCommand(Command):
    """A command that reads profiling traces."""

    mark: Mark = None
    column: Annotated[
        str | None,
        option('Column of a table, such as wait or "Closed - Opened", or timer of a log.', "NAME"),
    ] = None
    unit: Annotated[str | None, option("Unit of the durations in a table or log.", "U")] = None
    pattern: Annotated[
        str | None, option('Format of a log, such as "step {step} took {time}{unit}".', "REGEX")
    ] = None
    format: Annotated[
        Literal["table", "log", "step-log", "pass-log"] | None,
        option("Kind of a text file: table, log, step-log or pass-log.", "KIND"),
    ] = None
    json: Json = False

    def reader_options(self) -> dict[str, Any]:
        """Return the keywords for :func:`spn.read_trace`."""
        return self.values("column", "unit", "pattern", "format")


@dataclass(kw_only=True)
class TableCommand(TraceCommand):
    """A command that also reads the exports of other systems."""

    where: Annotated[list[str] | None, option("Read only rows such as Agent=A1.", "CONDITION")] = (
        None
    )
    rows: Annotated[str | None, option("Read only these lines, such as 2:41.", "FIRST:LAST")] = None
    counts: Annotated[str | None, option("Column that says how often a row occurred.", "NAME")] = (
        None
    )
    dates: Annotated[
        Literal["dmy", "mdy", "ymd"] | None, option("Order of day, month and year.")
    ] = None
    decimal: Annotated[Literal["point", "comma"] | None, option("Decimal mark of a table.")] = None
    day: Annotated[str | None, option("Length of a day in a table, such as 8h.", "T")] = None
    sheet: Annotated[str | None, option("Sheet of a workbook.", "NAME")] = None
    hidden: Annotated[Literal["read", "skip"] | None, option("Hidden rows of a workbook.")] = None

    def reader_options(self) -> dict[str, Any]:
        options = super().reader_options() | self.values("rows", "counts", "dates", "decimal")
        options |= self.values("day", "sheet", "hidden")
        return options | ({"where": " and ".join(self.where)} if self.where else {})


@dataclass(kw_only=True)
class ModelCommand(Command):
    """A command that loads models."""

    parameter: Assignments = None
    params: Annotated[
        str | None, option("File of param statements; -p overrides them.", "FILE")
    ] = None
    # The notes of a result that would repeat a warning on stderr.
    _printed: set[Note] = field(init=False, default_factory=set)

    def __post_init__(self) -> None:
        # These are usage errors, not errors in one of the models.
        parse_assignments(self.parameter)
        if self.params:
            existing_file(self.params)

    @cached_property
    def _file_parameters(self) -> dict[str, str]:
        if self.params is None:
            return {}
        return read_settings(existing_file(self.params))

    def overrides(self, *models: Path | Source) -> dict[str, Any]:
        """Return the values of -p, and those of --params that any of the models declares."""
        explicit = parse_assignments(self.parameter)
        if self.params is None:
            return explicit
        available = self._file_parameters
        declared = {name for model in models for name in overridable_names(model)}
        if declared.isdisjoint(available):
            help = f"it provides {', '.join(available) or 'nothing'}"
            raise make_error(
                ModelError, "E0201", f"{self.params} sets no parameter of the model", help=help
            )
        if unused := [n for n in available if n not in declared]:
            print_note(f"no model uses {', '.join(unused)} from {self.params}")
        return {n: v for n, v in available.items() if n in declared} | explicit

    def load(self, file: str | Path, *, warn: bool = True, is_tested: bool = False) -> Model:
        """Load a model with its overrides, and print its warnings."""
        path = model_file(str(file))
        with status.stage(f"loading {path}"):
            model = load(
                path, params=self.overrides(path), lossy=self.values("lossy").get("lossy") or None
            )
            model = model if self.sweeps(model) else check_overrides(model, is_tested=is_tested)
        for target in self.list_outputs():  # Only now are the imports and the data known.
            check_unread(target)
        if warn:
            print_diagnostics(*self.select_warnings(model))
            self._printed |= set(map(Note.from_warning, model.warnings))
        return model

    def select_warnings(self, model: Model) -> Iterable[Diagnostic]:
        """Return the warnings to print as soon as a model is loaded.

        A question is left to the results that depend on it. One about a comment can change even
        the markings, so it is always shown.
        """
        return [w for w in model.warnings if not w.stops_results or w.code == "W0204"]

    def sweeps(self, model: Model) -> bool:
        """Return whether the command runs a sweep, which checks the overrides at all its points."""
        return False


@dataclass(kw_only=True)
class AnalysisCommand(ModelCommand):
    """A command that computes a Result or a ResultTable."""

    seed: Seed = None
    precision: Precision = None
    precise_for: PreciseFor = None
    horizon: Horizon = None
    warmup: Annotated[
        float | None,
        option(
            "Simulated time to discard at the start of each run.",
            "T",
            parser=partial(parse_duration, allow_zero=True),
        ),
    ] = None
    replications: Annotated[int | None, option("Number of independent runs.", "N", least=2)] = None
    max_seconds: MaxSeconds = None
    checkpoint: Checkpoint = None
    scheduler: Annotated[str | None, option("Dask scheduler to compute on.", "ADDRESS")] = None
    lossy: Lossy = False
    extra: Annotated[
        list[str] | None,
        option("Set one of the options listed above. Repeatable.", "NAME=VALUE", "-O", "--option"),
    ] = None
    output: Annotated[
        list[str] | None,
        option(
            "Also write .json, .csv, .md, .tex, .html, .svg, .png or .pdf. Repeatable.",
            "FILE",
            "-o",
            "--output",
        ),
    ] = None
    force: Force = False
    json: Json = False
    verbose: Verbose = False

    def output_kind(self, path: Path) -> OutputKind | None:
        return output_kind(path)

    def analyse(self, options: dict[str, Any]) -> int:
        """Compute and print the result. `options` are keywords for the Python API."""
        raise NotImplementedError  # each subcommand overrides this

    def time_limit(self) -> float | None:
        return self.max_seconds

    def select_warnings(self, model: Model) -> Iterable[Diagnostic]:
        """Leave each question to the error of the measures that need its answer."""
        warnings = [warning for warning in model.warnings if not warning.stops_results]
        if not any(map(follows_gradients, model.measures)):
            return warnings
        return [warning for warning in warnings if warning.code not in (OPEN_QUESTION, "W0312")]

    def run(self) -> int:
        if self.json:
            self.reject("with --json", "verbose")
        options = parse_options(self.extra)
        if "until" in options and "cdf" not in self.typed:
            raise usage_error("until has no effect without `spn solve --cdf`")
        if "points" in options and self.typed.keys().isdisjoint({"cdf", "transient"}):
            raise usage_error(
                "points has no effect without `spn solve --cdf` or `spn solve --transient`"
            )
        options |= self.values(
            "seed",
            "precision",
            "precise_for",
            "horizon",
            "warmup",
            "replications",
            "checkpoint",
            "max_states",
        )
        if "precise_for" in options:
            options["precise_for"] = parse_names(str(options["precise_for"]))
        with budget.limit(self.max_seconds), status.stage("working"), ExitStack() as stack:
            if self.checkpoint:
                stack.enter_context(use_stored_models(self.checkpoint, read_stored_models))
            if self.scheduler:
                options["executor"] = stack.enter_context(cluster(self.scheduler))
            return self.analyse(options)

    def ensure_measures(self, model: Model) -> Model:
        """Give a model without measures the default ones."""
        if not model.measures:
            print_note(f"{model.name} has no measures; showing mean token counts and throughputs")
        return with_default_measures(model)

    def describe_inputs(self, model: Model) -> Iterator[str | Note]:
        """Yield what was assumed or fitted and, if verbose, the size and parameters of a model."""
        yield from describe_layers({model.name: model})
        yield from (f"Fitted {fit}." for fit in model.fits)
        if is_training(model):
            yield from describe_gradients(model, is_brief=not self.verbose)
        if self.verbose:
            yield from repr(model).splitlines()[:2]
            yield from describe_job_routes(model)

    def check_formats(self, *, plottable: bool) -> None:
        """Reject output files of an unsupported format."""
        for path in self.output or ():
            output_format(path, plottable=plottable)

    def present_histogram(self, model: Model, of: str, method: str, options: dict[str, Any]) -> int:
        """Compute and print the distribution of an expression, and return the exit code."""
        self.reject("on a histogram", "precise_for")
        if "absolute" in options:
            self.reject("on a histogram with an absolute target", "precision")
            options["precision"] = options.pop("absolute")
        return self.present(histogram(model, of, method=method, **options), [model])

    def present(
        self,
        result: Result | ResultTable,
        models: Sequence[Model],
        data: object = None,
        blocks: Iterable[Any] | None = None,
    ) -> int:
        """Print a result, write the output files and return the exit code.

        `data` and `blocks` replace the result's own JSON and text.
        """
        if self.json:
            print_json(data or result.to_dict())
        else:
            blocks = result.blocks(self.verbose) if blocks is None else blocks
            print_blocks(b for b in blocks if not (isinstance(b, Note) and b in self._printed))
        records = result.to_records()
        is_random = any(record.get("confidence") for record in records)
        command = self.command_line(result.seed if is_random else None)
        status.finishing = True
        for path in self.output or ():
            if result.interrupted and keeps_earlier(path):
                continue
            if data and output_format(path) == "json":
                write(f"{format_json(data)}\n".encode(), path)
            else:
                with budget.suspended():
                    save(result, path, models=models, command=command)
            print_note(f"wrote {path}")
        has_failures = any(record.get("kind") == FAILED for record in records)
        return exit_code(
            converged=result.converged and not has_failures, interrupted=result.interrupted
        )
