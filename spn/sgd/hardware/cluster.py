"""The devices and networks on which a job is to run.

A cluster has two *levels* of links: within a node, such as NVLink, and between nodes. Each level is
described by a bandwidth and a latency, or by a *curve* of measured all-reduce times over sizes.
`read_cluster` reads these from a TOML file (docs/how-to/clusters.md), and `assemble_cluster`
combines them with benchmarks and a trace. The result supplies the parameters of
``models/library/network.spn``.
"""

import math
import os
import re
import tomllib
from collections.abc import Container, Mapping, Sequence
from dataclasses import replace
from functools import lru_cache
from pathlib import Path
from typing import Any

import numpy as np

from spn.core.errors import DataError, ModelError, SpnError, hide_location, make_error, suggest
from spn.core.expr.dimensions import BANDWIDTH, DATA
from spn.core.files import StrPath, decode_text, read_input
from spn.core.formatting import quantity
from spn.core.immutable import immutable
from spn.core.model import Parameter
from spn.core.resources import folder
from spn.io.loading import parse
from spn.lang.overrides import Setting
from spn.sgd.hardware.network import Level, fit_curve, read_benchmark

CURVE_SIZES = 2.0 ** np.arange(1, 33)  # bytes, as in models/library/network.spn
DEFAULT_LOCAL_BANDWIDTH = 100e9  # bytes/s, likewise
# Values are checked as types of the model language. The wide ranges only catch a wrong unit.
FLOPS_KIND = "number in 1e9..1e18"
MFU_KIND = "number in 0.001..1"
_FIELDS = ("source", "device", "memory", "peak_flops", "mfu", "contention", "node", "network")
_LEVEL_FIELDS = ("devices", "bandwidth", "latency", "all_reduce", "benchmark", "guess")
UNEQUAL_NODES_HELP = (
    "all nodes are modelled with the same number of devices. To approximate unequal nodes, keep "
    "their number and use their mean size: for nodes of 8 and 4 devices, give -p per_node=6 "
    "--workers 12. If the mean is not a whole number, round it up, and rely only on the step time"
)


@immutable(kw_only=True, enforced=True)
class Cluster:
    """Equal nodes and the network between them. None stands for what is unknown.

    Attributes
    ----------
    name : str
        The preset or file, if any.
    device : str
        The kind of device, such as "H100", if it is known.
    memory : float or None
        Bytes on each device.
    peak_flops, mfu : float or None
        Dense 16-bit operations per second of a device, and the share that a transformer reaches.
    per_node : int
        Devices in a node.
    node, network : Level or None
        The links between the devices of a node, and those between nodes. Each has a ``bandwidth``
        in bytes per second and a ``latency`` in seconds.
    contention : float or None
        Seconds of computation that a device loses per second of a concurrent collective.
    warnings : tuple of str
        Doubts about the measurements.
    """

    name: str = ""
    device: str = ""
    memory: float | None = None
    peak_flops: float | None = None
    mfu: float | None = None
    per_node: int = 1
    node: Level | None = None
    network: Level | None = None
    contention: float | None = None
    warnings: tuple[str, ...] = ()

    def __repr__(self) -> str:
        parts = [self.name] if self.name else []
        parts.append(f"{self.per_node} per node")
        if self.memory:
            parts.append(f"memory {quantity(self.memory, DATA, 3)}")
        for prefix, level in self.levels.items():
            parts.append(f"{prefix}bandwidth {quantity(level.bandwidth, BANDWIDTH, 3)}")
        return f"Cluster({', '.join(parts)})"

    @property
    def levels(self) -> dict[str, Level]:
        """The known levels, by the prefix of their model parameters."""
        levels = {"local_": self.node, "": self.network}
        return {prefix: level for prefix, level in levels.items() if level}

    def has_device(self, name: str) -> bool:
        """Return whether a name such as "NVIDIA A100-SXM4-80GB" is that of this cluster's device."""
        own, other = (set(re.findall(r"[a-z0-9]+", x.lower())) for x in (self.device, name))
        return bool(own) and own <= other

    def group_devices(self, tensor: int) -> Cluster:
        """Return the cluster as one device of each tensor-parallel group sees it.

        With 8 devices per node and groups of 4, the model has 2 workers per node. The 4 devices of
        a group exchange their gradients at the same time, so each gets a quarter of the node's
        link.
        """
        sharing = min(tensor, self.per_node)  # exchanges that run side by side on a node's link
        network = self.network
        if network and network.is_capacity:
            network = replace(network, bandwidth=network.bandwidth / sharing)
        return replace(self, per_node=self.per_node // sharing, network=network)

    def list_rates(self) -> dict[str, float]:
        """Return the known bandwidths and latencies as model parameters."""
        values = {}
        for prefix, level in self.levels.items():
            values[f"{prefix}bandwidth"] = level.bandwidth
            if level.latency is not None:
                values[f"{prefix}delay"] = level.latency
        return values

    def tabulate_startup(self, given: Container[str]) -> dict[str, list[float]]:
        """Return the library's start-up times for each curve, unless its latency is `given`.

        The start-up time is what an all-reduce takes beyond volume / bandwidth. The library lets it
        grow with the logarithm of the members, which are devices within a node and nodes otherwise.
        The table holds the seconds for two members, at each of `CURVE_SIZES`.
        """
        table = {}
        for prefix, level in self.levels.items():
            if level.curve and f"{prefix}delay" not in given:
                sizes, seconds = np.transpose(level.curve)
                bandwidth = _fit_bandwidth(level.curve, level.size, level.source)
                startup = seconds - 2 * (1 - 1 / level.size) * sizes / bandwidth
                members = level.size if prefix or level.is_local else level.size / level.per_node
                startup = np.interp(CURVE_SIZES, sizes, startup) / math.ceil(math.log2(members))
                # The library would take a time of 0 to mean that there is no curve.
                table[f"{prefix}startup_time"] = startup.clip(1e-9).round(9).tolist()
        return table


@lru_cache(maxsize=16)
def _fit_bandwidth(curve: tuple[tuple[float, float], ...], ranks: int, source: str) -> float:
    """Return the bandwidth of a measured curve, which every configuration of a request needs."""
    return fit_curve(curve, ranks, source).bandwidth


def assemble_cluster(
    base: Cluster | None, traced: Level | None, benchmarks: Sequence[Level], per_node: int | None
) -> Cluster:
    """Combine what is known: a benchmark overrides the `base` cluster, and that the trace.

    With one device per node, links that were measured within a machine stand in for the network.
    """
    if len({level.is_local for level in benchmarks}) < len(benchmarks):
        help = "give at most one benchmark within a node and one between nodes"
        message = "several benchmarks measure the same network"
        raise make_error(DataError, "E0841", message, help=help)
    local = next((level for level in benchmarks if level.is_local), None)
    remote = next((level for level in benchmarks if not level.is_local), None)
    cluster = base or Cluster(per_node=remote.per_node if remote else 1)
    per_node = per_node or cluster.per_node
    warnings = [warning for level in benchmarks for warning in level.warnings]
    node = local or cluster.node
    if traced and 1 < traced.size <= per_node:
        # The traced job fits in one node, so it says nothing about the links between nodes.
        node = node or traced
        traced = None
    if cluster.network is None and remote is None:
        remote = local if local and per_node == 1 else traced
    if per_node > 1 and node is None and remote and remote.bandwidth > DEFAULT_LOCAL_BANDWIDTH:
        # With the library's default, links within a node would be slower than those between nodes.
        node = Level(bandwidth=remote.bandwidth, origin="assumed", source="as between nodes")
    network = _convert_to_nodes(remote, per_node) if remote else cluster.network
    return replace(
        cluster,
        per_node=per_node,
        node=node,
        network=network,
        warnings=(*cluster.warnings, *warnings),
    )


def _convert_to_nodes(level: Level, per_node: int) -> Level:
    """Convert the figures of a ring over all devices to those of the links between nodes.

    The fit has spread the latency over all hops, but the model charges it to those between nodes.
    For 32 devices in 4 nodes, the latency thus grows by 31 / 3.
    """
    nodes = math.ceil(level.size / per_node)
    if nodes < 2 or level.is_local or per_node == level.per_node == 1:
        return level
    level = replace(level, per_node=per_node)
    if level.latency:
        level = replace(level, latency=level.latency * (level.size - 1) / (nodes - 1))
    if level.curve and nodes == 2:  # NCCL's tree then sends the payload only once.
        level = replace(level, bandwidth=level.bandwidth / (2 - 2 / level.size))
    return level


def list_presets() -> list[str]:
    """Return the names of the bundled clusters."""
    return sorted(file.stem for file in (folder("models") / "clusters").glob("*.toml"))


def read_cluster(source: StrPath) -> Cluster:
    """Read the description of a cluster.

    Parameters
    ----------
    source : str or path-like
        A TOML file as in docs/how-to/clusters.md, or a preset such as ``"h100-infiniband"``.

    Returns
    -------
    Cluster

    Raises
    ------
    DataError
        If there is no such file or preset, or a field is unknown, missing or invalid (E0843).

    Examples
    --------
    >>> spn.read_cluster("h100-infiniband").per_node
    8
    """
    name = os.fspath(source)
    presets = list_presets()
    file = folder("models") / "clusters" / f"{name}.toml" if name in presets else Path(name)
    try:
        return _convert_fields(tomllib.loads(decode_text(read_input(file))), name, file.parent)
    except OSError as error:
        message = f"cannot read the cluster {name}: {error.strerror}"
        help = f"give a TOML file or one of {', '.join(presets)}"
    except ValueError as error:
        message = f"the cluster {name} is not valid: {error}"
        help = "spn check --explain E0843 shows an example"
    raise make_error(DataError, "E0843", message, help=help)


def _convert_fields(fields: Mapping[str, Any], name: str, base: Path) -> Cluster:
    """Convert a TOML file in the folder `base`, or raise ValueError."""
    _check_names(fields, _FIELDS, "the file")
    source = str(fields.get("source", name))
    node, network = (_convert_level(fields, key, source, base) for key in ("node", "network"))
    if not (node or network):
        raise ValueError("it needs a table [node] or [network]")
    per_node = node.size if node else 1
    if network and network.curve:
        if network.size <= per_node:
            raise ValueError("the times in [network] must be of more devices than a node has")
        measured = _convert_to_nodes(network, per_node)
        # A stated bandwidth or latency already refers to nodes, and needs no conversion.
        stated = {
            k: getattr(network, k) for k in ("bandwidth", "latency") if k in fields["network"]
        }
        network = replace(measured, **stated)
    return Cluster(
        name=name,
        device=str(fields.get("device", "")),
        memory=_read_field(fields, "memory", "bytes in 1 MB..1000 TB"),
        peak_flops=_read_field(fields, "peak_flops", FLOPS_KIND),
        mfu=_read_field(fields, "mfu", MFU_KIND),
        per_node=per_node,
        node=node,
        network=network,
        contention=_read_field(fields, "contention", "probability"),
        warnings=tuple(w for level in (node, network) if level for w in level.warnings),
    )


def _convert_level(tables: Mapping[str, Any], key: str, source: str, base: Path) -> Level | None:
    """Convert the table [node] or [network]. Stated figures override those from measured times."""
    if (fields := tables.get(key)) is None:
        return None
    _check_names(fields, _LEVEL_FIELDS, f"[{key}]")
    if key == "node" and isinstance(fields.get("devices"), list):
        raise ValueError(f"devices must be one number, since {UNEQUAL_NODES_HELP}")
    size = int(_read_field(fields, "devices", "count in 2..10000000") or 0)
    bandwidth = _read_field(fields, "bandwidth", "bytes/s in 1 kB/s..1000 TB/s")
    latency = _read_field(fields, "latency", "time in 0 s..1 s")
    if not size and (key == "node" or "all_reduce" in fields):
        raise ValueError(f"[{key}] needs its number of devices")
    if "benchmark" in fields:
        level = read_benchmark(base / str(fields["benchmark"]))
        if level is None or size not in (0, level.size):
            raise ValueError(f"{fields['benchmark']} is no benchmark of the devices in [{key}]")
    elif "all_reduce" in fields:
        level = replace(fit_curve(_read_curve(fields["all_reduce"]), size, source), origin="given")
    elif bandwidth:
        level = Level(size=size, bandwidth=bandwidth, source=source)
    else:
        raise ValueError(f"[{key}] needs a bandwidth, a benchmark or all_reduce times")
    if bandwidth:
        level = replace(level, bandwidth=bandwidth, is_capacity=True, origin="given")
    if not isinstance(is_guess := fields.get("guess", False), bool):
        raise ValueError(f"guess must be true or false, got {is_guess}")
    if is_guess:
        level = replace(level, origin="assumed")
    return level if latency is None else replace(level, latency=latency)


def _read_curve(times: object) -> list[tuple[float, float]]:
    if not isinstance(times, dict) or not times:
        raise ValueError('all_reduce must list times by size, as in 32MiB = "1.9 ms"')
    return [
        (
            _convert(size, "all_reduce", "bytes in 1 B..1 TB"),
            _convert(time, size, "time in 1 ns..1 h"),
        )
        for size, time in times.items()
    ]


def _check_names(fields: object, allowed: Sequence[str], where: str) -> None:
    if not isinstance(fields, dict):
        raise ValueError(f"{where} must be a table")
    for name in sorted(fields.keys() - set(allowed)):
        raise ValueError(f"{where} has no field {name}; {suggest(name, allowed)}")


def _read_field(fields: Mapping[str, Any], name: str, kind: str) -> float | None:
    return _convert(fields[name], name, kind) if name in fields else None


def _convert(value: object, name: str, kind: str) -> float:
    try:
        return parse_quantity(str(value), "value", kind)
    except SpnError:
        raise ValueError(f"{name} must be {kind}, got {value}") from None


def parse_quantity(value: Setting, name: str, kind: str) -> float:
    """Convert a parameter value such as ``"25 MiB"`` to base units, or raise ModelError."""
    if isinstance(value, int | float) and np.isfinite(value):
        return float(value)
    return float(parse_parameter(value, name, kind).value)


def parse_parameter(value: Setting, name: str, kind: str) -> Parameter:
    """Check a value against a type of the model language, or raise ModelError."""
    try:
        return parse(f"param `{name}` : {kind}", params={name: value}).parameters[0]
    except ModelError as error:
        raise hide_location(error) from None
