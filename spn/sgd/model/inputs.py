"""The inputs of a prediction: traces, network benchmarks and the user's parameters."""

from __future__ import annotations

import math
import os
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from spn.core.errors import DataError, ModelError, make_error
from spn.core.model import Parameter
from spn.io.loading import Setting
from spn.sgd.hardware.cluster import Cluster, assemble_cluster, parse_quantity, read_cluster
from spn.sgd.hardware.network import Level, read_benchmark
from spn.sgd.job.profile import Profile, Recording
from spn.sgd.model.mechanism import Trait, find_mechanism
from spn.sgd.reading.read import Files, list_paths, read_profile
from spn.simulation.options import require


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Inputs:
    """A traced job, if any, with a cluster and given parameter values.

    ``slow_link`` is the parameter of a link that was measured at under half its nominal rate, with
    these two rates.
    """

    job: Profile | None = None
    cluster: Cluster = field(default_factory=Cluster)
    params: Mapping[str, Setting] = field(default_factory=dict)
    given_terms: Mapping[str, Parameter] = field(default_factory=dict)
    slow_link: tuple[str, float, float] | None = None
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
        return self.job.layout.tensor if self.job else int(self.terms.get("tensor", 1))

    @property
    def terms(self) -> dict[str, float]:
        """The given and the recorded terms of the run, in base units."""
        sizes = self.recording.sizes
        recorded = {"batch": sizes.get("batch_size"), "peak_memory": sizes.get("peak_memory_bytes")}
        if "size" in self.params:  # The peak is that of another model.
            del recorded["peak_memory"]
        given = {name: float(term.value) for name, term in self.given_terms.items()}
        return {name: value for name, value in recorded.items() if value} | given

    @property
    def capacity(self) -> float:
        """The bytes of memory on a device; infinite if unknown."""
        return self.terms.get("memory") or self.cluster.memory or math.inf

    @property
    def has_half_precision(self) -> bool:
        """Whether the parameters and gradients are known to have 16 bits."""
        return "dtype" in self.given_terms and self.given_terms["dtype"].word.endswith("16")

    def get_count(self, name: str, default: int = 1) -> int:
        """Return the given or else the traced value of a parameter."""
        traced = self.job.settings if self.job else {}
        value = self.params.get(name, traced.get(name, default))
        return max(1, int(parse_quantity(value, name, "count")))

    def count_passes(self, mechanism: str, workers: int) -> float:
        """Return the passes per step with which `workers` devices process the global batch."""
        replicas = workers / self.tensor
        if Trait.PIPELINE in find_mechanism(mechanism).traits:
            replicas /= self.get_count("stages", workers // self.tensor)
        return self.terms["global_batch"] / (self.terms["batch"] * replicas)

    def specialise(self, mechanism: str, workers: int) -> Inputs:
        """Add the values that follow from the mechanism's name and from the global batch."""
        values: dict[str, Setting] = {}
        if mechanism == "zero2":
            values["reshard"] = "false"
        if mechanism == "hsdp" and "shards" not in self.params:
            if (shards := self.get_count("shards", self.per_node // self.tensor)) == 1:
                help = "give --cluster, -p per_node=N or -p shards=N"
                raise make_error(ModelError, "E0212", "hsdp shards within a node", help=help)
            values["shards"] = min(shards, workers // self.tensor)
        if "global_batch" in self.terms:
            passes = max(1, round(self.count_passes(mechanism, workers)))
            if not self.job or passes != self.job.settings["accumulation"]:
                values["accumulation"] = passes
            if Trait.PIPELINE in find_mechanism(mechanism).traits:
                values["microbatches"] = passes
        return replace(self, params=values | dict(self.params))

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
            # A trace does not tell which devices share a machine.
            return self.job.steps[0].on_device
        return bool(network and network.is_local)


def _read_per_node(params: Mapping[str, Setting]) -> int | None:
    if "per_node" not in params:
        return None
    return max(1, round(parse_quantity(params["per_node"], "per_node", "count")))


def read_inputs(
    files: Files,
    params: Mapping[str, Setting],
    cluster: Cluster | str | os.PathLike[str] | None = None,
    job: Profile | None = None,
    **options: Any,
) -> Inputs:
    """Sort files into traces and network benchmarks, and analyse them.

    A folder stands for the files in it. ``options`` go to :func:`spn.read_profile`, unless the
    `job` has already been read.
    """
    base = read_cluster(cluster) if isinstance(cluster, str | os.PathLike) else cluster
    paths = list_paths(files)
    links = {path: read_benchmark(path) for path in paths}
    benchmarks = tuple(link for link in links.values() if link)
    traces = [path for path, link in links.items() if link is None]
    job = job or _read_job(traces, params, options)
    assembled = assemble_cluster(
        base, job.link if job else None, benchmarks, _read_per_node(params)
    )
    inputs = Inputs(job=job, cluster=assembled, params=params)
    return replace(inputs, slow_link=_find_slow_link(inputs, base or Cluster(), benchmarks))


def _find_slow_link(
    inputs: Inputs, nominal: Cluster, benchmarks: tuple[Level, ...]
) -> tuple[str, float, float] | None:
    traced = inputs.job.link if inputs.job else None
    measured = assemble_cluster(None, traced, benchmarks, inputs.per_node)
    rates = {**nominal.list_rates(), **inputs.params}
    for prefix, level in measured.levels.items():
        name = f"{prefix}bandwidth"
        rate = parse_quantity(rates.get(name, 0), name, "bytes/s")
        if level.origin == "measured" and level.bandwidth < rate / 2:
            return name, level.bandwidth, rate
    return None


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
