"""The world size and the process groups of a traced job.

Few traces state their whole layout. The degrees of parallelism are taken from the first of these
sources that has them:

1. the user's ``--layout``;
2. the positions of the ranks, as in a table with columns for the stage and the replica;
3. the descriptions of the process groups in PyTorch's ``distributedInfo``;
4. the collectives of a step, for tensor and expert parallelism.

All remaining ranks are data parallel. This module also finds the collectives that stay within a
group of fixed size. Adding replicas does not change their cost, so they count as local work.
"""

import math
import re
from collections.abc import Mapping, Sequence
from dataclasses import field, replace
from typing import Any

import numpy as np

from spn.core.errors import DataError, SpnError, make_error
from spn.core.immutable import immutable
from spn.sgd.errors import make_job_error
from spn.sgd.job.layout import Layout
from spn.sgd.job.schedule import MAX_SCALAR_BYTES, MIN_BLOCKED_SHARE, REDUCTIONS
from spn.sgd.job.steps import POINT_TO_POINT, MeasuredStep, Transfer
from spn.traces.ranks import Position
from spn.traces.records import Collective, Origin, Trace

# Reductions below this share of the bytes are losses or batch statistics. The value is a judgement.
MIN_TRAFFIC = 0.1
# If the backward pass is not marked, this first share of a step is taken to precede it. A forward
# pass has about a third of the arithmetic, so the value leaves a margin.
SURELY_FORWARD = 0.2
MAX_TENSOR_DEGREE = 8  # the largest that is tried; such a group usually stays within one node
# Descriptions of process groups in PyTorch's DeviceMesh and in Megatron-LM.
_DESCRIPTIONS = {
    "tensor": "mesh_(tp|tensor|tensor_parallel)|TENSOR_MODEL_PARALLEL_GROUP",
    "context": "mesh_cp|CONTEXT_PARALLEL_GROUP",
    "pipeline": "mesh_(pp|pipeline)|PIPELINE_MODEL_PARALLEL_GROUP",
    "shard": "mesh_(dp_shard|shard|fsdp)",
    "data": "mesh_(dp_replicate|replicate)",
    "expert": "mesh_ep|EXPERT_MODEL_PARALLEL_GROUP",
}
# DeepEP compiles its kernels for the number of nodes, each of which has 8 devices (deepseek_ep64).
_DEEP_EP = re.compile(r"internode::notify_dispatch<\w+, (\d+)>")


@immutable(kw_only=True)
class Groups:
    """What is known of a job's layout.

    Attributes
    ----------
    world : int or None
        Number of ranks.
    degrees : dict
        The known fields of the layout.
    positions : dict
        The stage and the replica of each rank, if recorded.
    sizes : frozenset of int
        Sizes of the recorded process groups.
    """

    world: int | None
    degrees: dict[str, int]
    positions: dict[int, Position] = field(default_factory=dict)
    sizes: frozenset[int] = frozenset()

    def with_defaults(self, **degrees: int) -> Groups:
        """Return a copy with these degrees, unless they are already known."""
        return replace(self, degrees=degrees | self.degrees)

    def locate(self, rank: int) -> tuple[int, ...]:
        """Return a key that is the same for all ranks of a tensor-parallel group."""
        position = self.positions.get(rank, {})
        if "data" in position:
            return position["data"], position.get("pipeline", 0)
        # Megatron-LM, DeepSpeed and torchtitan give such a group consecutive ranks.
        return rank // self.degrees["tensor"], position.get("pipeline", 0)

    def complete(self) -> Layout:
        """Return the layout in which all remaining ranks are data parallel."""
        layout = Layout(**self.degrees)
        world = self.world or layout.devices
        if "data" not in self.degrees:
            layout = replace(layout, data=max(1, world // layout.devices))
        if layout.devices != world or world % layout.expert:
            raise ask_for_layout(f"the layout {layout} does not fit the job's {world} ranks")
        return layout


def ask_for_layout(problem: str, example: str = "tensor=2,pipeline=4,data=8") -> SpnError:
    """Return the error for a layout that the trace does not determine."""
    help = f"state how the traced job was divided among its devices, as in --layout {example}"
    return make_error(DataError, "E0845", problem, help=help)


def read_groups(trace: Trace, stated: Mapping[str, int]) -> Groups:
    """Combine the metadata of a trace with the degrees that the user states, which prevail."""
    worlds = sorted(set(map(read_world_size, trace.parts)))
    if len(worlds) > 1 and worlds[-1] > 1:
        message = (
            f"the traces must be of one job, got world sizes {worlds[0] or 1} and {worlds[-1]}"
        )
        help = "give the ranks of a single run, and the folder of each other run as --measured"
        raise make_job_error(message, help=help)
    info = trace.parts[0].about.get("distributedInfo")
    process_groups = _list_process_groups(info.get("pg_config") if isinstance(info, dict) else None)
    degrees = _read_degrees(trace, process_groups, worlds[-1])
    positions = {r: p for part in trace.parts for r, p in part.about.get("positions", {}).items()}
    degrees |= _count_positions(positions)
    # Both degrees divide the same ranks, so stating one invalidates the recorded value of the
    # other.
    if "shard" in stated:
        degrees.pop("data", None)
    if "data" in stated:
        degrees.pop("shard", None)
    degrees |= stated
    layout_devices = Layout(**degrees).devices
    world = worlds[-1] or max(layout_devices, len(positions) or _count_ranks(trace))
    # Only PyTorch records the world size itself. An environment or a list of ranks can mislead.
    if "data" in stated and not (worlds[-1] and trace.is_kineto()):
        world = layout_devices
    return Groups(
        world=world if world > 1 or worlds[-1] or stated else None,
        degrees=degrees,
        positions=positions,
        sizes=frozenset(size for _, size in process_groups),
    )


def read_world_size(file: Origin) -> int:
    """Return the ranks of the job that a profiler trace states, or else 0."""
    info = file.about.get("distributedInfo")
    return _read_count(info.get("world_size")) if isinstance(info, dict) else 0


def _list_process_groups(config: Any) -> list[tuple[str, int]]:
    """Return the description and the size of each group in PyTorch's ``pg_config``."""
    if not isinstance(config, list):
        return []
    groups = [group for group in config if isinstance(group, dict)]
    return [(str(group.get("pg_desc")), _read_count(group.get("pg_size"))) for group in groups]


def _read_degrees(
    trace: Trace, process_groups: Sequence[tuple[str, int]], world: int
) -> dict[str, int]:
    """Return the degrees that the names of process groups and of kernels reveal."""
    degrees = {}
    for axis, pattern in _DESCRIPTIONS.items():
        for description, size in process_groups:
            if size and re.fullmatch(pattern, description):
                degrees[axis] = size
    if kernel := next(filter(None, map(_DEEP_EP.search, trace.operations)), None):
        degrees.setdefault("expert", 8 * int(kernel[1]))
    replicas = degrees.pop("data", 1)  # A layout counts the remaining ranks itself.
    if context := degrees.pop("context", 0):
        # torchtitan's mesh "fsdp" includes the context-parallel ranks, and so leaves them no room.
        if "shard" in degrees and replicas * Layout(**degrees).devices == world:
            degrees["shard"] = max(1, degrees["shard"] // context)
        # Such devices also compute each layer together.
        degrees["tensor"] = context * degrees.get("tensor", 1)
    return degrees


def _read_count(value: Any) -> int:
    return value if isinstance(value, int) and value > 0 else 0


def _count_positions(positions: Mapping[int, Mapping[str, int]]) -> dict[str, int]:
    """Return the number of different positions along each axis."""
    axes = {axis for position in positions.values() for axis in position}
    degrees = {axis: len({p.get(axis, 0) for p in positions.values()}) for axis in axes}
    # A table with the ranks 0, 4, 8, ... as its replicas lists one rank of each group of 4
    # (bytedance-AR).
    stride = math.gcd(*positions)
    replicas = {position.get("data") for position in positions.values()}
    if {0, 1} <= replicas and "tensor" not in axes:
        degrees["tensor"] = stride
    return degrees


def _count_ranks(trace: Trace) -> int:
    """Estimate the world size of a trace that does not record it."""
    if negotiating := trace.about.get("ranks_seen"):  # in a Horovod timeline
        return int(max(negotiating)) + 1
    ranks = trace.list_ranks()
    # Without a 0, several numbers are labels of workers rather than a sample of the ranks.
    count = len(ranks) if len(ranks) > 1 and ranks[0] else int(ranks.max(initial=0)) + 1
    devices: list[int] = [part.about.get("workers", 1) for part in trace.parts]
    if trace.has_match("CollectiveReduce"):
        return 1  # TensorFlow's collectives span several hosts, of which a file shows one.
    if trace.origin.format.startswith("TensorFlow") and max(devices) > 1:
        devices = [sum(devices)]  # a file for each host
    return max(count, int(trace.group.max(initial=0)), *devices)


def find_tensor_collectives(step: MeasuredStep, groups: Groups) -> list[Transfer]:
    """Return the collectives of tensor parallelism.

    Data parallelism reduces nothing in the forward pass, while tensor parallelism reduces
    activations in every layer. Its other collectives have the same process group or, if that is not
    recorded, the same size.
    """
    degree = groups.degrees.get("tensor")
    if degree == 1:
        return []
    if degree and degree == groups.world:
        return list(step.transfers)
    reductions = [t for t in step.transfers if _is_large_reduction(t)]
    forward = [t for t in reductions if _is_in_forward_pass(t, step)]
    communicators = {t.communicator for t in forward} - {-1}
    sizes = {t.size for t in forward} - {-1}
    # An all-gather records the size of one part.
    possible_degrees = [degree] if degree else range(2, MAX_TENSOR_DEGREE + 1)
    parts = {size // n for size in sizes for n in possible_degrees}

    def belongs(t: Transfer) -> bool:
        if t.communicator >= 0:
            return t.communicator in communicators
        return t.size in (parts if t.pattern is Collective.ALL_GATHER else sizes)

    # Unless the degree is known, require several such reductions, counterparts of the same size in
    # the backward pass, and more traffic than batch statistics would cause. The forward reductions
    # of hta_ddp16_compile would otherwise be read as tensor=8.
    traffic = sum(t.size for t in reductions if t.size in sizes)
    later = [t for t in reductions[len(forward) :] if t.size in sizes]
    is_major = traffic >= MIN_TRAFFIC * sum(t.size for t in reductions)
    if not (degree or (len(forward) > 1 and later and is_major)):
        return []
    return [t for t in step.transfers if t.pattern not in POINT_TO_POINT and belongs(t)] or forward


def _is_large_reduction(transfer: Transfer) -> bool:
    return transfer.pattern in REDUCTIONS and not 0 <= transfer.size <= MAX_SCALAR_BYTES


def _is_in_forward_pass(transfer: Transfer, step: MeasuredStep) -> bool:
    if step.has_gradients:
        return bool(transfer.issued < step.backward[0])
    blocks = transfer.blocked > MIN_BLOCKED_SHARE * (transfer.end - transfer.start)
    return blocks and transfer.issued < SURELY_FORWARD * step.local


def find_tensor_degree(step: MeasuredStep, collectives: Sequence[Transfer], groups: Groups) -> int:
    """Return the size of the group that runs the tensor-parallel `collectives` of a step."""
    if (recorded := max(t.group for t in collectives)) > 0:
        return recorded
    # Sequence parallelism scatters and gathers the same activations. A reduce-scatter records the
    # whole tensor and an all-gather one part, so their ratio is the degree
    # (liplus_megatron_tp2pp2dp2).
    gathered = [t.size for t in collectives if t.pattern is Collective.ALL_GATHER]
    scattered = [t.size for t in collectives if t.pattern is Collective.REDUCE_SCATTER]
    if gathered and scattered and np.median(scattered) > np.median(gathered) > 0:
        return round(float(np.median(scattered) / np.median(gathered)))
    # A DeviceMesh whose dimensions have unknown names still records the sizes of its groups.
    if len(subgroups := groups.sizes - {1, groups.world}) == 1:
        return min(subgroups)
    # If nothing shows another kind of parallelism, the group has all ranks.
    others = set(step.transfers) - set(collectives)
    has_stages = any(t.pattern in POINT_TO_POINT for t in others)
    reduced = sum(t.size for t in others if _is_large_reduction(t))
    has_replicas = reduced > MIN_TRAFFIC * step.gradient_sizes.clip(0).sum()
    if groups.world and not (has_stages or has_replicas):
        return groups.world
    problem = "the job is tensor parallel, but the trace does not record among how many devices"
    raise ask_for_layout(problem, "tensor=2" if groups.world else "tensor=2,data=4")


def find_subgroup_collectives(step: MeasuredStep, groups: Groups) -> list[Transfer]:
    """Return the collectives that do not grow with the data-parallel group, as those of experts."""
    collectives = [t for t in step.transfers if t.pattern not in POINT_TO_POINT]
    if len(collectives) < len(step.transfers) and step.has_gradients:
        # A stage exchanges gradients after its last pass (liplus_megatron_tp2pp2dp2).
        return [t for t in collectives if t.finished < step.gradient_times.max()]
    reductions = [t for t in collectives if t.pattern in REDUCTIONS]
    largest = max((t.size for t in reductions), default=0)
    # The groups that exchange gradients are those with a reduction of at least 1 % of the largest.
    exchanging = {t.group for t in reductions if t.size >= largest // 100}
    if min(exchanging, default=-1) < 0:  # The sizes of these groups are not recorded.
        has_subgroups = 1 < groups.degrees["expert"] < (groups.world or 1)
        return [t for t in collectives if has_subgroups and t.pattern is Collective.ALL_TO_ALL]
    return [t for t in collectives if t.group > 0 and t.group not in exchanging]
