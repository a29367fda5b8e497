"""The inputs of a prediction: traces, network benchmarks and the user's parameters."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np

from spn.core.errors import DataError, make_error
from spn.io.loading import Setting, parse
from spn.sgd.network import Link, read_benchmark
from spn.sgd.profile import Profile, Recording
from spn.sgd.reading.read import Files, list_paths, read_profile
from spn.simulation.options import require


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Inputs:
    """A traced job, if any, with measured networks and given parameter values."""

    job: Profile | None = None
    benchmarks: tuple[Link, ...] = ()
    params: Mapping[str, Setting] = field(default_factory=dict)
    coarse: bool = False

    def with_params(self, values: Mapping[str, Setting]) -> Inputs:
        """Return a copy with further given values."""
        return replace(self, params={**self.params, **values})

    @property
    def recording(self) -> Recording:
        """What is known about the job besides its trace."""
        return self.job.recording if self.job else Recording()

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
    **options: Any,
) -> Inputs:
    """Sort files into traces and network benchmarks, and analyse them.

    A folder stands for the files in it. ``options`` go to :func:`spn.read_profile`.
    """
    paths = list_paths(files)
    links = {path: read_benchmark(path) for path in paths}
    benchmarks = tuple(link for link in links.values() if link)
    if len({link.within_node for link in benchmarks}) < len(benchmarks):
        help = "give at most one benchmark within a node and one between nodes"
        raise make_error(
            DataError, "E0841", "several benchmarks measure the same network", help=help
        )
    traces = [path for path, link in links.items() if link is None]
    if not traces:
        if any(value is not None for value in options.values()):
            raise make_error(DataError, "E0840", "options for reading a trace need a trace")
        return Inputs(benchmarks=benchmarks, params=params)
    size = evaluate(params["size"], "size", "bytes in 1 B..1000 TB") if "size" in params else None
    if (step_time := options.get("step_time")) is not None:
        options["step_time"] = evaluate(step_time, "step_time", "time")
        require(options["step_time"] > 0, "step_time", "positive", step_time)
    job = read_profile(traces, size=size, **options)
    return Inputs(job=job, benchmarks=benchmarks, params=params)
