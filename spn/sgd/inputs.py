"""The inputs of a prediction: traces, network benchmarks and the user's parameters."""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from spn.core.errors import DataError, make_error
from spn.io.loading import Setting
from spn.sgd.cluster import Cluster, assemble_cluster, parse_quantity, read_cluster
from spn.sgd.network import read_benchmark
from spn.sgd.profile import Profile, Recording
from spn.sgd.reading.read import Files, list_paths, read_profile
from spn.simulation.options import require


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Inputs:
    """A traced job, if any, with a cluster and given parameter values."""

    job: Profile | None = None
    cluster: Cluster = field(default_factory=Cluster)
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
        """The number of devices in a node."""
        return _read_per_node(self.params) or self.cluster.per_node

    @property
    def tensor(self) -> int:
        """The number of devices that act as one worker."""
        return self.job.layout.tensor if self.job else 1

    def group_devices(self) -> Inputs:
        """Return the inputs of a model in which one device stands for its tensor-parallel group.

        The devices of a group in one node send their gradients at the same time, over its link.
        """
        if (sharing := min(self.tensor, self.per_node)) == 1:
            return self
        params = dict(self.params)
        if "per_node" in params:
            params["per_node"] = self.per_node // sharing
        if "bandwidth" in params:
            params["bandwidth"] = (
                parse_quantity(params["bandwidth"], "bandwidth", "bytes/s") / sharing
            )
        return replace(self, params=params, cluster=self.cluster.group_devices(self.tensor))

    def may_be_local(self) -> bool:
        """Return whether the network between nodes may have been measured within one."""
        network = self.cluster.network
        if self.job and network and network is self.job.link:
            return self.job.steps[
                0
            ].on_device  # A trace does not tell which devices share a machine.
        return bool(network and network.is_local)


def _read_per_node(params: Mapping[str, Setting]) -> int | None:
    if "per_node" not in params:
        return None
    return max(1, round(parse_quantity(params["per_node"], "per_node", "count")))


def read_inputs(
    files: Files,
    params: Mapping[str, Setting],
    cluster: Cluster | str | os.PathLike[str] | None = None,
    **options: Any,
) -> Inputs:
    """Sort files into traces and network benchmarks, and analyse them.

    A folder stands for the files in it. ``options`` go to :func:`spn.read_profile`.
    """
    base = read_cluster(cluster) if isinstance(cluster, str | os.PathLike) else cluster
    paths = list_paths(files)
    links = {path: read_benchmark(path) for path in paths}
    benchmarks = tuple(link for link in links.values() if link)
    traces = [path for path, link in links.items() if link is None]
    job = _read_job(traces, params, options)
    assembled = assemble_cluster(
        base, job.link if job else None, benchmarks, _read_per_node(params)
    )
    return Inputs(job=job, cluster=assembled, params=params)


def _read_job(
    traces: Files, params: Mapping[str, Setting], options: dict[str, Any]
) -> Profile | None:
    if not traces:
        if any(value is not None for value in options.values()):
            raise make_error(DataError, "E0840", "options for reading a trace need a trace")
        return None
    size = (
        parse_quantity(params["size"], "size", "bytes in 1 B..1000 TB")
        if "size" in params
        else None
    )
    if (step_time := options.get("step_time")) is not None:
        options["step_time"] = parse_quantity(step_time, "step_time", "time")
        require(options["step_time"] > 0, "step_time", "positive", step_time)
    return read_profile(traces, size=size, **options)
