"""The ``spn trace`` command."""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any, Literal

from typer import Argument

from spn.cli.codes import Code
from spn.cli.command import Force, Strict, TableCommand, TracedLayout, Verbose, Warmup, option
from spn.cli.inputs import trace_path
from spn.cli.terminal import print_blocks, print_json, print_note
from spn.core.display import ResultBlock
from spn.core.expr.dimensions import TIME
from spn.core.formatting import count, number, quantity
from spn.core.output_kinds import OutputKind
from spn.core.table import Align, Column, Table
lazy from spn.sgd.job.layout import parse_degrees
lazy from spn.sgd.reading.sources import UNUSED_LOG, read_records
lazy from spn.sgd.reading.summary import summarise
lazy from spn.traces.export import write_records
lazy from spn.traces.fitting.inputs import require_durations
lazy from spn.traces.readers.registry import sound
lazy from spn.traces.records import HOROVOD, ROUTINE, Problem

MAX_LISTED = 12  # nodes, ranks and links
_PHASE_MEANINGS = {
    "exposed": "waiting for communication",
    "update": "the optimizer",
    "local": "step minus exposed",
    "wait": "waiting for data or the host",
}


@dataclass(kw_only=True)
class ShowTrace(TableCommand):
    """Summarise profiling traces: steps, phases, bytes and invalid records.

    The format is detected from the content: Chrome, Kineto, TensorFlow, Horovod, BytePS, Execution
    Trace, Chakra, Nsight, CSV, Parquet or a training log, also in gzip, zstd or tar.

    Examples:
      spn trace rank*.json --strict
      spn trace step.pb -o records.parquet
    """

    files: Annotated[list[str], Argument(metavar="TRACE", help="Trace files or folders.")]
    censored: Annotated[
        Literal["0"] | None, option("Take durations that seem to be cut short as complete.")
    ] = None
    warmup: Warmup = None
    layout: TracedLayout = None
    strict: Strict = False
    verbose: Verbose = False
    output: Annotated[
        str | None, option("Write the records (.csv, .parquet).", "FILE", "-o", "--output")
    ] = None
    force: Force = False

    def output_kind(self, path: Path) -> OutputKind | None:
        return OutputKind.RECORDS

    def run(self) -> int:
        options = self.reader_options() | self.values("censored")
        records = read_records(list(map(trace_path, self.files)), options)
        trace = records.trace
        require_durations(trace)
        if self.strict:
            sound(trace)
        stated = parse_degrees(self.layout) if self.layout else {}
        data, recording = summarise(records, stated, self.mark, self.warmup)
        if self.output:  # Only files that have been read by now are protected from --force.
            print_note(
                f"{count(write_records(trace, self.output), 'record')} written to {self.output}"
            )
        if recording.step_time:
            data["recording"] = {name: value for name, value, *_ in recording.list_facts()}
        if self.json:
            print_json(data)
            return Code.OK
        problems = [*data["problems"], *data["steps"]["left_out"]]
        # With one rank, every collective lacks its peers.
        if self.verbose or len(data["ranks"]) > 1:
            problems += data["collectives"]["problems"]
        for problem in problems:
            if self.verbose or trace.is_table() or problem["what"] not in ROUTINE:
                print_note(str(Problem(**problem)))
        for warning in (*data["steps"]["warnings"], *map(UNUSED_LOG.format, records.unused)):
            print_note(warning)
        blocks = [*_overview(data), *_steps(data["steps"]), *_communication(data)]
        blocks += recording.describe()
        if self.verbose or not data["steps"]["count"]:
            blocks += _records(data)
        print_blocks(blocks)
        return Code.OK


def _overview(data: dict[str, Any]) -> Iterator[ResultBlock]:
    files = data["files"]
    name = files[0]["path"] if len(files) == 1 else count(len(files), "file")
    steps = data["steps"]
    content = count(steps["count"], "step") if steps["count"] else count(data["records"], "record")
    for phase in steps["phases"]:
        if phase["name"] == "step":
            content += f" of {_time(phase['mean'])} on average"
    if len(data["ranks"]) > 1:
        content += f", from {len(data['ranks'])} ranks"
    yield f"{name} ({data['format']} format): {content}."
    yield from (f"read as {f['matched']}" for f in files[:MAX_LISTED] if "matched" in f)


def _records(data: dict[str, Any]) -> Iterator[ResultBlock]:
    files = data["files"]
    if data["span"]:
        span = _time(data["span"])
    elif data["durations"]:
        span = "durations without starts"
    else:
        span = "no times"
    yield (
        f"{count(data['records'], 'record')} of {count(data['operations'], 'operation')} from "
        f"{count(sum(f['events'] for f in files), 'entry', 'entries')}, {span}, "
        f"{count(data['dependencies'], 'dependency', 'dependencies')}"
    )
    process = "tensor" if data["format"] == HOROVOD else "node"
    for noun, key in ((process, "nodes"), ("rank", "ranks")):
        if names := [str(name) for name in data[key] if name != ""]:
            more = " …" if len(names) > MAX_LISTED else ""
            yield f"{count(len(names), noun)}: {', '.join(names[:MAX_LISTED])}{more}"
    rows = tuple(
        (
            r["kind"],
            _integer(r["records"]),
            *(_time(r[side]) if r[side] else "" for side in ("host", "device")),
            _integer(r["bytes"]),
            f"{r['without_size']:,} without a size"
            if r["bytes"] is not None and r["without_size"]
            else "",
        )
        for r in data["kinds"]
    )
    if rows:
        yield Table(
            _columns("kind", "records", "host", "device", "bytes", ""),
            rows,
            "Records and busy time by kind",
        )


def _steps(steps: dict[str, Any]) -> Iterator[ResultBlock]:
    if not steps["count"]:
        yield f"no steps: {steps['why']}"
        if steps["help"]:
            yield f"help: {steps['help']}"
        return
    columns = _columns(
        "phase", *(("mean", "cv", "min", "max") if steps["count"] > 1 else ("time",))
    )
    has_exposed = any(p["name"] == "exposed" for p in steps["phases"])
    rows = tuple(
        (p["name"], _time(p["mean"]), number(p["cv"], 3), _time(p["least"]), _time(p["most"]))[
            : len(columns)
        ]
        for p in steps["phases"]
        if p["name"] != "local" or has_exposed
    )
    rows = tuple((*row, _PHASE_MEANINGS.get(row[0], "")) for row in rows)
    yield Table((*columns, Column("meaning")), rows)
    if steps["count"] > 1:
        yield "cv is the coefficient of variation: the standard deviation divided by the mean."
    marks = "the profiler's step marks" if steps["marked_by"] == "marks" else steps["marked_by"]
    yield f"Steps were detected by {marks}."
    if steps["numbers"] and len(rows) > 1:
        yield f"Phases were timed on the {'device' if steps['on_device'] else 'host (the CPU)'}."
    if size := steps["bytes"]:
        spread = ""
        if size["least"] != size["most"]:
            spread = f" (from {size['least']:,} to {size['most']:,})"
        yield f"A step transfers {round(size['mean']):,} bytes{spread}."


def _communication(data: dict[str, Any]) -> Iterator[ResultBlock]:
    collectives = data["collectives"]
    if collectives["matched"]:
        wait, rank = max(zip(collectives["wait"], collectives["ranks"], strict=True))
        yield (
            f"{count(collectives['matched'], 'collective')} of all {len(collectives['ranks'])} ranks "
            f"took {_time(collectives['service'])} in total, without waiting. "
            f"Rank {rank} waited longest for the others: {_time(wait)}."
        )
    rows = tuple(
        (
            r["source"] or "?",
            r["target"] or "?",
            *(_integer(r[name]) for name in ("phases", "messages", "bytes")),
            "" if r["rate"] is None else f"{number(r['rate'] / 1e6, 4)} MB/s",
        )
        for r in data["links"]
    )
    if rows:
        columns = (Column("from"), *_columns("to", "bursts", "messages", "bytes", "rate"))
        yield Table(columns, rows, "Links (a burst is a group of overlapping transfers)").head(
            MAX_LISTED
        )


def _columns(label: str, *numbers: str) -> tuple[Column, ...]:
    return Column(label), *(Column(name, Align.RIGHT) for name in numbers)


def _integer(value: int | None) -> str:
    return "" if value is None else f"{value:,}"


def _time(seconds: float) -> str:
    return quantity(seconds, TIME, 4)
