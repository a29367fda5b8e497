"""The ``spn fit`` command."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Annotated, Any, Literal

import numpy as np
from typer import Argument

from spn.cli.codes import Code
from spn.cli.command import Force, TableCommand, Verbose, option
from spn.cli.inputs import trace_path
from spn.cli.terminal import print_blocks, print_json, print_note
from spn.core.arrays import Flags, Floats
from spn.core.display import ResultBlock
from spn.core.errors import DataError, SpnError, make_error
from spn.core.formatting import count, number
from spn.core.output_kinds import OutputKind
from spn.core.shell import format_command
from spn.core.table import Align, Column, Table
from spn.lang.distribution_files import FILE_OPTIONS
from spn.traces.fitting import Bootstrap, Fit, bootstrap, fit_file
from spn.traces.fitting.inputs import (
    has_one_duration,
    read_named,
    require_durations,
    select_durations,
)
from spn.traces.fitting.options import RANKED_FAMILIES
from spn.traces.fitting.resample import select_fitted
from spn.traces.records import ZERO_DURATION, Trace
from spn.traces.statistics import duration_statistics, statistics_table
from spn.traces.steps import PHASES, steps
from spn.traces.tables.buckets import BucketsError
lazy from spn.viz.chart import Chart
lazy from spn.viz.diagram.draw import choose_format
lazy from spn.viz.diagram.labels import distribution_text
lazy from spn.viz.plot import FORMATS, Plot, bucket_charts, fit_charts

MAX_OPERATIONS = 10
FIT_OPTIONS = ("family", "criterion", "method", "zeros", "censored")


@dataclass(kw_only=True)
class FitDurations(TableCommand):
    """Fit a distribution to the durations in a trace or table. Without options, list its contents.

    Examples:
      spn fit trace.json.gz
      spn fit trace.json.gz --name compute -o fit.svg
      spn fit tickets.csv --column "Closed - Opened" --where Agent=A1
      spn fit metrics.txt --name http_request_duration_seconds
    """

    file: Annotated[
        str, Argument(metavar="FILE", help="A trace, or a table of durations or buckets.")
    ]
    name: Annotated[str | None, option("The operation or phase to fit.", "OP")] = None
    family: Annotated[str, option("Distribution family; auto selects the best.", "NAME")] = "auto"
    criterion: Annotated[Literal["aicc", "bic"], option("How to rank families.")] = "aicc"
    method: Annotated[Literal["likelihood", "moments"], option("How to fit a named family.")] = (
        "likelihood"
    )
    zeros: Annotated[Literal["mass", "drop", "error"], option("Treatment of zero durations.")] = (
        "mass"
    )
    censored: Annotated[
        str | None,
        option(
            "Column with 1 for right-censored durations, a condition such as Status=Running, or 0 for none.",
            "NAME",
        ),
    ] = None
    bootstrap: Annotated[
        int | None, option("Print parameter intervals from N replicates.", "N", least=0)
    ] = None
    plot: Annotated[
        str | None,
        option("Write CDF, tail and Q-Q plots (.svg, .png, .pdf).", "FILE", "-o", "--output"),
    ] = None
    force: Force = False
    verbose: Verbose = False

    def output_kind(self, path: Path) -> OutputKind | None:
        choose_format(path, None, FORMATS)
        return OutputKind.PICTURE

    def run(self) -> int:
        if self.json:
            self.reject("with --json", "verbose")
        path = trace_path(self.file)
        if self.family not in RANKED_FAMILIES:
            self.reject(f"with --family {self.family}", "criterion")
        with suppress(BucketsError):  # Buckets have no operations to list.
            if self.name is None and (trace := self._find_unchosen(path)) is not None:
                return self._list_contents(trace)
        options = self.values("name", "mark", *FIT_OPTIONS) | self.reader_options()
        # The tests of the other families take most of the time, and the summary does not show them.
        fit = fit_file(path, every=self.verbose or self.json, **options)
        data = fit.to_dict() if self.json else {}
        blocks = [] if self.json else list(self._describe(fit))
        if self.bootstrap is not None:
            x, cut = self._sample(fit)
            data["bootstrap"], table = _summarise_bootstrap(
                bootstrap(fit, x, self.bootstrap, censored=cut)
            )
            blocks.append(table)
        if self.plot:
            self._draw(fit).save(self.plot)
            print_note(f"wrote {self.plot}")
        print_json(data) if self.json else print_blocks(blocks)
        return Code.OK

    def _find_unchosen(self, path: Path) -> Trace | None:
        """Return the trace if no option asks for a fit. Raise DataError if one does, but needs a name."""
        trace, _ = read_named(path, None, self._list_reading())
        require_durations(trace)
        flags = [self.typed[n] for n in (*FIT_OPTIONS, "bootstrap", "plot") if n in self.typed]
        is_single = has_one_duration(trace)
        selections = self.typed.keys() & {"column", "where", "rows", "counts"}
        is_chosen = len(trace.operations) > 1 or selections
        if not flags and not (is_single and is_chosen):
            return trace
        if not is_single:
            message = (
                f"{flags[0]} needs --name: {path} has {count(len(trace.operations), 'operation')}"
            )
            help = f"`{format_command('fit', path)}` lists them"
            if trace.is_table() and not (self.column or len(trace.mark_number)):
                help += "; if the names only label the rows, name the durations with --column"
            raise make_error(DataError, "E0804", message, help=help)
        return None

    def _draw(self, fit: Fit) -> Plot:
        distribution = fit.distribution
        title = fit.source.rpartition(" in ")[0] or fit.source
        charts: tuple[Chart, ...]
        if fit.buckets:
            charts = bucket_charts(fit.buckets.limits, fit.buckets.shares, distribution.survival)
        else:
            x, cut = self._sample(fit)
            charts = fit_charts(x, distribution.cdf, distribution.quantile, cut)
        if fit.repeats_sample:  # The data would only be compared with themselves.
            return Plot((replace(charts[0], series=charts[0].series[:1]),), title)
        return Plot(charts, f"{title}: {distribution_text(distribution)}")

    def _list_reading(self) -> dict[str, str]:
        return self.reader_options() | self.values("censored")

    def _sample(self, fit: Fit) -> tuple[Floats, Flags]:
        """Return the durations behind a fit, and which of them are censored."""
        if fit.buckets:
            return np.zeros(0), np.zeros(0, dtype=bool)
        path = trace_path(self.file)
        selected = select_durations(path, self.name, self.mark, self._list_reading())
        x = selected.durations
        cut = np.zeros(len(x), dtype=bool) if selected.censored is None else selected.censored
        is_used = select_fitted(fit, x, cut)
        return x[is_used], cut[is_used]

    def _describe(self, fit: Fit) -> Iterator[ResultBlock]:
        text = self._write_call("fit", FILE_OPTIONS["fit"]) if fit.is_long() else ""
        replay = self._write_call("replay", FILE_OPTIONS["empirical"]) or "replay(…)"
        return fit.describe_as(self.verbose, text, replay)

    def _write_call(self, function: str, names: Sequence[str]) -> str:
        """Return model text that reads the file with the typed options, or "" if there is none."""
        options = self.values(*names) | self.reader_options()
        typed = (f'{name} = "{value}"' for name, value in options.items() if name in self.typed)
        arguments = [f'"{self.file}"', *typed]
        is_quotable = all(text.count('"') == 2 for text in arguments)
        return f"{function}({', '.join(arguments)})" if is_quotable else ""

    def _list_contents(self, trace: Trace) -> int:
        phases = self._phases(trace)
        operations = trace.to_records()
        if self.json:
            print_json(trace.to_dict() | {"phases": phases})
            return Code.OK
        for problem in trace.problems:
            if not (trace.is_table() and problem.what == ZERO_DURATION):  # These are counted.
                print_note(str(problem))
        size = sum(row["count"] for row in operations) if trace.is_table() else len(trace)
        name, what = (
            (operations[0]["name"], "it")
            if len(operations) == 1 and not phases
            else ("NAME", "one of them")
        )
        print_blocks(
            [
                f"{trace.origin.path}: {trace.origin.format}, {count(size, 'record')} of {count(len(operations), 'operation')}",
                *([statistics_table(phases, "phase", "per training step:")] if phases else []),
                statistics_table(operations, "operation", "operations by total time:").head(
                    None if self.verbose else MAX_OPERATIONS
                ),
                f"`{format_command(*self.argv, '--name', name)}` fits {what}",
            ]
        )
        return Code.OK

    def _phases(self, trace: Trace) -> list[dict[str, Any]]:
        if self.mark or len(trace.mark_number):
            with suppress(*() if self.mark else (SpnError,)):
                split = steps(trace, self.mark)
                return [
                    duration_statistics(n, split.phase(n))
                    for n in PHASES
                    if len(split) and split.phase(n).any()
                ]
        return []


def _summarise_bootstrap(sample: Bootstrap) -> tuple[dict[str, Any], Table]:
    fitted = sample.figures()
    intervals = sample.intervals()
    data = {
        "replicates": len(sample),
        "seed": sample.seed,
        "block": sample.block,
        "intervals": intervals,
        "distributions": [d.literal("s") for d in sample.distributions],
    }
    blocks = f", in blocks of {sample.block}" if sample.block > 1 else ""
    return data, Table(
        (Column("parameter"), *(Column(name, Align.POINT) for name in ("fitted", "from", "to"))),
        tuple((name, *map(number, (fitted[name], *ends))) for name, ends in intervals.items()),
        f"95 % intervals from {len(sample)} bootstrap replicates{blocks} (seconds):",
    )
