"""The ``spn trace`` command."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Annotated, Any

from typer import Argument

from spn.cli.codes import Code
from spn.cli.command import Strict, TraceCommand, option
from spn.cli.inputs import trace_path
from spn.cli.terminal import print_blocks, print_json, print_note
from spn.core.expr.dimensions import TIME
from spn.core.formatting import count, number, quantity
from spn.core.table import Align, Column, Table

MAX_LISTED = 12  # nodes, ranks and links


@dataclass(kw_only=True)
class ShowTrace(TraceCommand):
    """Summarise profiling traces: steps, phases, bytes and invalid records.

    The format is detected from the content: Chrome, Kineto, TensorFlow, Horovod, BytePS, Execution
    Trace, Chakra, Nsight, CSV, Parquet or a training log, also in gzip or tar archives.

    Examples:
      spn trace rank*.json --strict
      spn trace step.pb -o records.parquet
    """

    files: Annotated[list[str], Argument(metavar="TRACE...", help="Trace files or folders.")]
    strict: Strict = False
    output: Annotated[
        str | None, option("Write the records (.csv, .parquet).", "FILE", "-o", "--output")
    ] = None

    def run(self) -> int:
        from spn.sgd.reading.recording import read_recording
        from spn.traces.export import write_records
        from spn.traces.files import list_files
        from spn.traces.readers.registry import read, sound
        from spn.traces.records import Problem
        from spn.traces.summary import summary

        paths = list_files(map(trace_path, self.files))
        recording = read_recording(paths)
        trace = read(paths[0] if len(paths) == 1 else paths, **self.reader_options())
        if self.strict:
            sound(trace)
        if self.output:
            print_note(
                f"{count(write_records(trace, self.output), 'record')} written to {self.output}"
            )
        data = summary(trace, self.mark)
        if data["steps"]["count"] and not trace.is_table():
            recording = replace(recording, profiled_time=data["steps"]["phases"][0]["mean"])
        if recording.step_time:
            data["recording"] = {name: value for name, value, *_ in recording.list_facts()}
        if self.json:
            print_json(data)
            return Code.OK
        for problem in (
            *data["problems"],
            *data["steps"]["left_out"],
            *data["collectives"]["problems"],
        ):
            print_note(str(Problem(**problem)))
        print_blocks(
            [*_overview(data), *_steps(data["steps"]), *_communication(data), *recording.describe()]
        )
        return Code.OK


def _overview(data: dict[str, Any]) -> Iterator[str | Table]:
    files = data["files"]
    if data["span"]:
        span = _time(data["span"])
    elif data["durations"]:
        span = "durations without starts"
    else:
        span = "no times"
    yield f"{files[0]['path'] if len(files) == 1 else count(len(files), 'file')}: {data['format']}"
    yield (
        f"{count(data['records'], 'record')} of {count(data['operations'], 'operation')} from "
        f"{count(sum(f['events'] for f in files), 'entry', 'entries')}, {span}, "
        f"{count(data['dependencies'], 'dependency', 'dependencies')}"
    )
    yield from (f"read as {f['matched']}" for f in files[:MAX_LISTED] if "matched" in f)
    process = "tensor" if data["format"] == "Horovod timeline" else "node"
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
            f"{r['without_size']:,} unknown"
            if r["bytes"] is not None and r["without_size"]
            else "",
        )
        for r in data["kinds"]
    )
    if rows:
        yield Table(
            _columns("kind", "records", "host", "device", "bytes", ""),
            rows,
            "records and busy time by kind:",
        )


def _steps(steps: dict[str, Any]) -> Iterator[str | Table]:
    if not steps["count"]:
        yield f"no steps: {steps['why']}" if "why" in steps else "no complete step"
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
    where = f"; compute and communication on the {'device' if steps['on_device'] else 'host'}"
    title = f"{count(steps['count'], 'step')}, detected by {steps['marked_by']}"
    if len(rows) > 1:
        title += where
    yield Table(columns, rows, f"{title}:")
    if steps["device_period"] is not None:
        yield f"mean time between step ends on the device: {_time(steps['device_period'])}"
    if size := steps["bytes"]:
        spread = ""
        if size["least"] != size["most"]:
            spread = f" (from {size['least']:,} to {size['most']:,})"
        yield f"bytes per step: {round(size['mean']):,}{spread}"


def _communication(data: dict[str, Any]) -> Iterator[str | Table]:
    collectives = data["collectives"]
    if collectives["matched"]:
        wait, rank = max(zip(collectives["wait"], collectives["ranks"], strict=True))
        yield (
            f"{count(collectives['matched'], 'collective')} of all {len(collectives['ranks'])} ranks: "
            f"{_time(collectives['service'])} of service (minimum over ranks), "
            f"and up to {_time(wait)} of waiting on rank {rank}"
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
        columns = (Column("from"), *_columns("to", "phases", "messages", "bytes", "rate"))
        yield Table(columns, rows, "links (a phase is a group of overlapping transfers):").head(
            MAX_LISTED
        )


def _columns(label: str, *numbers: str) -> tuple[Column, ...]:
    return Column(label), *(Column(name, Align.RIGHT) for name in numbers)


def _integer(value: int | None) -> str:
    return "" if value is None else f"{value:,}"


def _time(seconds: float) -> str:
    return quantity(seconds, TIME, 4)
