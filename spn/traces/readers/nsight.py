"""Reader for Nsight Systems databases written by ``nsys export --type sqlite``.

Reads kernels, graphs, memory copies and fills, CUDA runtime calls, synchronisations and NVTX ranges.
The environment gives the world size and the rank, and the ranges of NCCL give message sizes.
Times are in nanoseconds. Columns missing from a schema version are treated as unknown.
See the SQLite schema in https://docs.nvidia.com/nsight-systems/UserGuide/.
"""

import re
import shutil
import sqlite3
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from urllib.parse import quote

from spn.core.shell import join_command
from spn.traces import classify
from spn.traces.errors import make_content_error, make_damage_error
from spn.traces.files import SQLITE, Options, Source, digest_of
from spn.traces.launches import describe_collectives, launches_of
from spn.traces.readers.nccl_ranges import NcclRanges
from spn.traces.records import OPAQUE_GRAPH, JsonObject, Origin, Trace
from spn.traces.table import Marks, Table, by_label, finish, marks_of, step_of, to_rows

Row = dict[str, Any]  # of a table in the database, by column

_CALL, _KERNEL, _GRAPH, _COPY, _FILL, _SYNC = (
    f"CUPTI_ACTIVITY_KIND_{name}"
    for name in ("RUNTIME", "KERNEL", "GRAPH_TRACE", "MEMCPY", "MEMSET", "SYNCHRONIZATION")
)
_NVTX = "NVTX_EVENTS"
_CATEGORIES = {
    _CALL: "cuda_runtime",
    _KERNEL: "kernel",
    _GRAPH: "kernel",
    _COPY: "gpu_memcpy",
    _FILL: "gpu_memset",
    _SYNC: "cuda_sync",
    _NVTX: "nvtx",
}
_STEP = re.compile(r"(?:iteration|iter|step)[\s_#:]*(\d{1,18})$", re.IGNORECASE)
_MAX_TIME = 2**61  # nanoseconds
_REPORT = b"NVIDIA Tegra Profiler Report"  # starts .nsys-rep and .qdrep files
_LAUNCHERS = (  # variables of the world size and the rank
    ("WORLD_SIZE", "RANK"),
    ("OMPI_COMM_WORLD_SIZE", "OMPI_COMM_WORLD_RANK"),
    ("PMI_SIZE", "PMI_RANK"),
    ("SLURM_NTASKS", "SLURM_PROCID"),
)
_NODES = ("PET_NNODES", "NNODES", "SLURM_NNODES", "SLURM_JOB_NUM_NODES")
_DIRECTIONS = {1: "HtoD", 2: "DtoH", 8: "DtoD", 10: "PtoP"}


def recognises(head: bytes) -> bool:
    """Return whether a file starts like a database or a report."""
    return head.startswith((SQLITE, _REPORT))


def read(source: Source, options: Options) -> list[Trace]:
    """Read a database or a report, with one trace for each process that uses a GPU.

    Raises DataError (E0802) if it is damaged, compressed or unrelated.
    """
    if source.uncompressed_path is None:
        raise make_content_error(
            f"{source.path} is a packed SQLite database",
            help="unpack it first: it is read in place",
        )
    file = source.uncompressed_path
    digest = digest_of(file).hexdigest()
    with TemporaryDirectory() as folder:
        if source.head.startswith(_REPORT):
            file = _export(file, Path(folder, "export.sqlite"))
        processes, variables = _read_database(file, source.path)
    world, rank = _find_ranks(variables, len(processes))
    world = max(world, *(max(p.nccl.ranks.values(), default=0) for p in processes))
    about: dict[str, Any] = {"scatters_parts": True}
    if world:
        about["distributedInfo"] = {"world_size": world}
    return [p.build(source.path, digest, about, rank + i) for i, p in enumerate(processes)]


def _export(report: Path, database: Path) -> Path:
    """Convert a report, whose format is not public, with NVIDIA's program."""
    command = ["nsys", "export", "--type", "sqlite", "--include-json", "true"]
    reason = "nsys is not installed"
    if shutil.which("nsys"):
        arguments = [*command, "--output", str(database), str(report.resolve())]
        run = subprocess.run(arguments, capture_output=True, text=True, check=False)
        if run.returncode == 0 and database.exists():
            return database
        reason = f"nsys cannot export it: {' '.join(run.stderr.split())[-200:]}"
    help = f"where it was recorded, run `{join_command([*command, str(report)])}` and give the .sqlite file"
    raise make_content_error(f"{report} is a report of Nsight Systems, and {reason}", help=help)


def _read_database(file: Path, path: str) -> tuple[list[_Process], dict[str, int]]:
    """Return the processes, and the numbers in the environment of nsys."""
    address = f"file:{quote(str(file.resolve()))}?mode=ro"
    try:
        with closing(sqlite3.connect(address, uri=True)) as connection:
            query = "SELECT name FROM sqlite_master WHERE type = 'table'"
            present = {name for (name,) in connection.execute(query)}
            return _read_processes(connection, present, path), _read_variables(connection, present)
    except sqlite3.Error as error:
        raise make_damage_error(path, "SQLite database", error, "export it again") from None


def _read_variables(connection: sqlite3.Connection, present: set[str]) -> dict[str, int]:
    tables = sorted(present & {"TARGET_INFO_SYSTEM_ENV", "META_DATA_CAPTURE"})
    text = ";".join(str(row.get("value")) for name in tables for row in _select(connection, name))
    return {name: int(value) for name, value in re.findall(r'\b(\w+)="?(\d{1,9})\b', text)}


def _find_ranks(variables: Mapping[str, int], processes: int) -> tuple[int, int]:
    """Return the world size (0 if unknown) and the first rank (-1 if unknown) of a report.

    If it has several processes, nsys ran a launcher such as torchrun. The variables then count
    those launchers, as in ``srun nsys profile torchrun``.
    """
    size_name, rank_name = next((names for names in _LAUNCHERS if names[0] in variables), ("", ""))
    tasks = variables.get(size_name, 0)
    rank = variables.get(rank_name, -1)
    if processes == 1:
        return tasks, rank
    nodes = next((variables[name] for name in _NODES if name in variables), 0)
    if size_name == "WORLD_SIZE" and tasks != nodes and tasks % processes == 0:
        tasks //= processes  # A script has set it to the number of all ranks.
    elif size_name in ("SLURM_NTASKS", "") and "SLURM_STEP_ID" not in variables:
        tasks = nodes or tasks  # Outside srun, the tasks are only reserved.
    return max(tasks, 1) * processes, max(rank, 0) * processes


def _read_processes(connection: sqlite3.Connection, present: set[str], path: str) -> list[_Process]:
    if not present & _CATEGORIES.keys():
        listed = ", ".join(sorted(present)[:6])
        message = f"{path} is a database, but not of Nsight Systems (its tables: {listed})"
        raise make_content_error(message)
    query = "SELECT id, value FROM StringIds"
    names = dict(connection.execute(query)) if "StringIds" in present else {}
    owners = {_process_id(r) for t in {_KERNEL, _GRAPH} & present for r in _select(connection, t)}
    processes = {pid: _Process() for pid in sorted(owners) or [-1]}
    first = processes[min(processes)]
    for name in (t for t in _CATEGORIES if t in present):
        for row in _select(connection, name):
            pid = _process_id(row)
            row["jsonText"] = row.get("jsonText") or names.get(row.get("jsonTextId"))
            # Correlation IDs are unique only within a process, and helpers launch no kernels.
            if pid not in processes and min(pid, *processes) >= 0:
                row["correlationId"] = None
            processes.get(pid, first).add(name, row, _event_name(name, row, names))
    return list(processes.values())


def _process_id(row: Row) -> int:
    global_id = row.get("globalTid", row.get("globalPid"))
    return global_id >> 24 & 0xFFFFFF if isinstance(global_id, int) else -1


@dataclass(slots=True)
class _Process:
    """The records of one process, its launches as (correlation ID, start), and its step ranges."""

    table: Table = field(default_factory=Table)
    launches: list[tuple[int, int]] = field(default_factory=list)
    steps: list[tuple[Row, re.Match[str], int]] = field(default_factory=list)
    nccl: NcclRanges = field(default_factory=NcclRanges)
    events: int = 0

    def add(self, table_name: str, row: Row, text: str) -> None:
        start = row.get("start")
        end = row.get("end")
        self.events += 1
        if table_name == _NVTX and (end is None or start is None):
            return  # instant marks and unmatched ranges have no duration
        if not (isinstance(start, int) and isinstance(end, int)) or (
            max(abs(start), abs(end)) > _MAX_TIME
        ):
            self.table.problem("event without a time or duration", text)
        elif end <= start:
            _report_invalid(self.table, text, end - start, self.events - 1)
        elif table_name == _NVTX and (mark := _STEP.search(text)):
            self.steps.append((row, mark, self.events - 1))
        else:
            self._add_record(table_name, row, text, self.events - 1)

    def _add_record(self, table_name: str, row: Row, text: str, entry: int) -> None:
        key, size = (
            n if isinstance(n := row.get(column), int) and n >= 0 else -1
            for column in ("correlationId", "bytes")
        )
        if table_name == _GRAPH:
            self.table.problem(
                OPAQUE_GRAPH, "to separate them, set cuda-graph-trace to node in nsys"
            )
        if table_name == _CALL and key >= 0:
            self.launches.append((key, row["start"]))
        if row["jsonText"] and text.startswith("nccl"):
            size = self.nccl.add(self.table, text, str(row["jsonText"]), entry)
        label = _label(self.table, table_name, text)
        thread = self.table.thread(*_node_and_thread(table_name, row))
        self.table.add(label, thread, row["start"], row["end"] - row["start"], size, -1, key, entry)

    def _find_marks(self) -> Marks:
        """Return the steps. Ranges within a step, or with its number, are phases of that step."""
        marks: list[tuple[int, int, int]] = []
        phases: set[str] = set()
        for row, match, entry in sorted(self.steps, key=lambda s: (s[0]["start"], -s[0]["end"])):
            start, number, duration = marks[-1] if marks else (-_MAX_TIME, -1, 0)
            phase = match.string[: match.start(1)].rstrip(" _#:")
            if row["end"] <= start + duration or (int(match[1]) == number and phase not in phases):
                marks[-1] = start, number, max(duration, row["end"] - start)
                self._add_record(_NVTX, row, phase, entry)
            else:
                marks.append((row["start"], int(match[1]), row["end"] - row["start"]))
                phases.clear()
            phases.add(phase)
        return marks_of(marks)

    def build(self, path: str, digest: str, about: JsonObject, rank: int) -> Trace:
        table = self.table
        marks = self._find_marks()
        if not table.labels:
            table.problem("trace without any events", path)
        columns = table.columns()
        pairs = to_rows(self.launches, 2)
        layer = by_label(table, columns, 2)
        launched, dependencies = launches_of(columns, layer, pairs, table)
        self.nccl.complete(table, columns, dependencies)
        describe_collectives(columns, table, layer, dependencies)
        origin = Origin(
            path=path, format="Nsight Systems", events=self.events, sha256=digest, about=about
        )
        step = step_of(launched, marks)
        return finish(
            table, columns, origin, rank=rank, step=step, marks=marks, dependencies=dependencies
        )


def _select(connection: sqlite3.Connection, table: str) -> Iterator[Row]:
    cursor = connection.execute(f'SELECT * FROM "{table}"')
    columns = [d[0] for d in cursor.description]
    for row in cursor:
        yield dict(zip(columns, row, strict=True))


def _event_name(table: str, row: Row, names: Mapping[int, str]) -> str:
    if table == _COPY:
        return f"Memcpy {_DIRECTIONS.get(row.get('copyKind', 0), '')}".strip()
    if table == _FILL:
        return "Memset"
    if table == _GRAPH:
        return "CUDA graph"
    if table == _SYNC:
        return "synchronization"
    if table == _NVTX:
        inline = row.get("text")
        return str(inline) if inline is not None else str(names.get(row.get("textId", -1), "range"))
    for column in ("demangledName", "shortName", "nameId"):
        if row.get(column) in names:
            return str(names[row[column]])
    return "kernel" if table == _KERNEL else "call"


def _report_invalid(table: Table, name: str, duration: int, entry: int) -> None:
    table.problem("negative duration" if duration < 0 else "duration of 0", name)
    if duration == 0:
        table.zeros[name].append(entry)


def _label(table: Table, table_name: str, name: str) -> int:
    kind, layer = classify.classify(_CATEGORIES[table_name], name)
    return table.label(
        name,
        kind,
        layer,
        classify.find_pattern(name, kind),
    )


def _node_and_thread(table_name: str, row: Row) -> tuple[str, str]:
    if table_name in (_KERNEL, _GRAPH, _COPY, _FILL):
        return f"GPU {row.get('deviceId', '')}", f"stream {row.get('streamId', '')}"
    global_id = row.get("globalTid", row.get("globalPid"))
    if not isinstance(global_id, int):
        return "host", ""
    return f"process {_process_id(row)}", f"thread {global_id & 0xFFFFFF}"
