"""The inputs of a prediction: traces, network benchmarks and the user's parameters."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import numpy as np

from spn.core.errors import DataError, make_error
from spn.io.loading import Setting, parse
from spn.sgd.network import Link, read_benchmark
from spn.sgd.profile import Profile, detect_job
from spn.sgd.recording import Recording, apply_recording, read_recording
from spn.simulation.options import require
from spn.traces import Trace, read
from spn.traces.files import list_files
from spn.traces.records import TABLE_FORMATS

Files = str | os.PathLike[str] | Sequence[str | os.PathLike[str]]


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Inputs:
    """A traced job, if any, with measured networks and given parameter values."""

    trace: Trace | None = None
    job: Profile | None = None
    benchmarks: tuple[Link, ...] = ()
    params: Mapping[str, Setting] = field(default_factory=dict)
    coarse: bool = False
    recording: Recording = field(default_factory=Recording)

    def with_params(self, values: Mapping[str, Setting]) -> Inputs:
        """Return a copy with further given values."""
        return replace(self, params={**self.params, **values})

    @property
    def per_node(self) -> int:
        """The given number of workers in a node."""
        return max(1, round(evaluate(self.params.get("per_node", 1), "per_node", "count")))

    def links(self) -> dict[str, Link]:
        """Return the measured networks by the prefix of their parameters, "" or "local_"."""
        links, per_node = list(self.benchmarks), self.per_node
        if self.job and self.job.link:
            links.insert(0, replace(self.job.link, within_node=self.job.workers <= per_node))
        if per_node == 1:  # prefer a benchmark to the trace, and one between nodes to one within
            links.sort(key=lambda link: (link in self.benchmarks, not link.within_node))
        return {"local_" if link.within_node and per_node > 1 else "": link for link in links}

    def may_be_local(self) -> bool:
        """Return whether the network between nodes may have been measured within one."""
        link = self.links().get("")
        if link is None or link in self.benchmarks:
            return bool(link and link.within_node)
        # Devices in one machine have much faster links than machines, and a trace does not tell which.
        return bool(self.job and self.job.steps[0].on_device)

    def network(self) -> dict[str, tuple[float, str]]:
        """Return the measured parameters of the network, each with its source."""
        return {
            prefix + name: (value, link.source)
            for prefix, link in self.links().items()
            for name, value in (("bandwidth", link.bandwidth), ("delay", link.delay))
            if value is not None
        }


def evaluate(value: Setting, name: str, kind: str) -> float:
    """Convert a parameter value such as ``"25 MiB"`` to base units, or raise ModelError."""
    if isinstance(value, int | float) and np.isfinite(value):
        return float(value)
    return float(parse(f"param {name} : {kind}", params={name: value}).parameters[0].value)


def read_inputs(
    files: Files,
    params: Mapping[str, Setting],
    *,
    mark: str | None = None,
    warmup: int | None = None,
    step_time: Setting | None = None,
    **options: Any,
) -> Inputs:
    """Sort files into traces and network benchmarks, and analyse them.

    A folder stands for the files in it. ``options`` go to :func:`spn.read_trace`.
    """
    named = [Path(files)] if isinstance(files, str | os.PathLike) else [Path(f) for f in files]
    paths = list_files(named)
    links = {path: read_benchmark(path) for path in paths}
    benchmarks = tuple(link for link in links.values() if link)
    if len({link.within_node for link in benchmarks}) < len(benchmarks):
        help = "give at most one benchmark within a node and one between nodes"
        raise make_error(
            DataError, "E0841", "several benchmarks measure the same network", help=help
        )
    traces = [path for path, link in links.items() if link is None]
    if not traces:
        if mark is not None or warmup is not None or step_time is not None or options:
            raise make_error(DataError, "E0840", "options for reading a trace need a trace")
        return Inputs(benchmarks=benchmarks, params=params)
    recording = read_recording(traces)
    trace, unused = read(traces[0] if len(traces) == 1 else traces, **options), []
    tables = {part.path for part in trace.parts if part.format in TABLE_FORMATS}
    if tables and not trace.is_table():
        unused = [path for path in traces if str(path) in tables]
        trace = read([path for path in traces if path not in unused], **options)
    size = evaluate(params["size"], "size", "bytes in 1 B..1000 TB") if "size" in params else None
    if step_time is not None:
        if trace.is_table():
            raise make_error(DataError, "E0840", "--step-time needs a profiler trace, not a log")
        seconds = evaluate(step_time, "step_time", "time")
        require(seconds > 0, "step_time", "positive", step_time)
        recording = replace(recording, step_time=seconds, source="")
    job = detect_job(trace, mark, warmup, size or recording.sizes.get("trainable_bytes"))
    job, recording = apply_recording(job, trace, recording)
    warnings = (f"{path} is not used, since there is a profiler trace" for path in unused)
    job = replace(job, warnings=(*warnings, *job.warnings))
    return Inputs(trace=trace, job=job, benchmarks=benchmarks, params=params, recording=recording)
