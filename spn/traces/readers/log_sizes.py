"""The number of devices in a logged run, from lines such as ``world size: 8``."""

import math
import re
from collections.abc import Collection, Iterator, Sequence
from itertools import combinations
from typing import Any, Final, NamedTuple

import numpy as np

from spn.core.arrays import Ints
from spn.core.formatting import count
from spn.core.grouping import group_pairs

# The words before a size, in lower case. A `world` is the whole run, whereas `gpus` may be those of
# a machine. A `group` is at most the run: NCCL has several, and each process of Hugging Face's
# Trainer says "n_gpu: 1". A `mention` is in free text, and gives no size.
_SIZE: Final = re.compile(
    r"\b(?:(?P<data>data.parallel.(?:size|gpus))|(?P<nodes>nnodes|num_nodes)|"
    r"(?P<per_node>(?:nproc|gpus).per.node|(?<![a-z] )(?:gpus|devices)(?==\d|: \d))|"
    r"(?P<world>(?<!local.)world.?size|num.processes|rank \d+ of|gpu number(?=:)|member: \d+(?=/)|"
    r"process \d+, total|starting with(?= \d+ processes))|"
    r"(?P<gpus>num_gpus|ngpus?|n_gpus|number of (?:gpus|devices)(?=:))|"
    r"(?P<mention>(?:training on|using)(?= \d+ (?:process|device|gpu)))|(?P<group>nranks|n_gpu)|"
    # As Megatron prints them; inference engines have parallel sizes of their own.
    r"(?<!expert.)(?:(?P<pipeline>pipe(?:line)?(?:.model)?)|(?P<tensor>(?:tensor.)?model)|"
    r"(?P<context>context)).parallel(?:_size(?= \.{3})| size(?=:)))"
    r"[\"' .:=/]+([1-9]\d{0,5})\b(?![,.]\d)"
)
_WORDS: Final = re.compile(r"parallel|node|gpu|device|world|proc|rank|member|distributed|\[default")
_GPU_LIST: Final = re.compile(r"\b(?:using gpus |gpus=')(\d+(?:, ?\d+)+)")
_RANK: Final = re.compile(r"\[(?:rank ?|default)(\d{1,6})\]")
# These are the words of torchvision, timm and Hugging Face's Trainer.
_SINGLE: Final = re.compile(
    r"not using distributed mode|a single process on 1 |n_gpu: 1,? distributed training: false"
)
_AXES: Final = {"pp": "pipeline", "cp": "context", "tp": "tensor"}
_MESH: Final = re.compile(r"device mesh with (?:parallelism: (.*)|\[([^]]+)\], \[([\d, ]+)\])")


class Statement(NamedTuple):
    """A size that a line states. Its `kind` is a group name of ``_SIZE``, or "rank"."""

    position: int
    kind: str
    size: int
    wording: str = ""


def find_statements(position: int, lower: str) -> Iterator[Statement]:
    """Yield the sizes on a line, which is in lower case."""
    if not _WORDS.search(lower):
        return
    for match in _SIZE.finditer(lower):
        kind = next(name for name, words in match.groupdict().items() if words)
        yield Statement(position, kind, int(match.groups()[-1]), re.sub(r"\d", "", match[0]))
    for devices in _GPU_LIST.findall(lower):
        yield Statement(position, "per_node", devices.count(",") + 1)
    for rank in _RANK.findall(lower):
        yield Statement(position, "rank", int(rank))
    if _SINGLE.search(lower):
        yield Statement(position, "gpus", 1)
    if mesh := _MESH.search(lower):
        yield from (Statement(position, *item, "mesh") for item in _read_mesh(mesh).items())


def _read_mesh(mesh: re.Match[str]) -> dict[str, int]:
    """Return the sizes in torchtitan's description of its devices. Experts add no devices."""
    if mesh[1]:
        if "tp=" not in mesh[1]:  # The line was wrapped before its last axis.
            return {}
        pairs = re.findall(r"(\w+)=([1-9]\d{0,5})\b", mesh[1])
    else:
        pairs = list(zip(re.findall(r"\w+", mesh[2]), re.findall(r"\d+", mesh[3]), strict=False))
    sizes = {_AXES[name]: int(n) for name, n in pairs if name in _AXES}
    sizes["data"] = math.prod(int(n) for name, n in pairs if name.startswith("dp"))
    return {"world": math.prod(sizes.values()), **sizes} if all(sizes.values()) else {}


def describe_run(
    statements: Sequence[Statement], timed_ranks: Collection[int], steps: Ints
) -> tuple[dict[str, Any], str]:
    """Return what a log says about its run, and how it mixes two sizes, or "" if it does not.

    `steps` has the positions of the lines with step times. The description has the ``workers``, the
    ``devices_per_worker``, and the ``ranks`` that wrote a line. ``states_size`` is false if only the
    ranks show the devices, and ``states_total`` also if the log may give only those of its machine.
    ``is_one_run`` is false if the size changes after the first step.
    """
    ranks = {*timed_ranks, *(s.size for s in statements if s.kind == "rank")}
    statements = [s for s in statements if s.kind != "rank"]
    sizes = {s.kind: s.size for s in sorted(statements, key=lambda s: s.size)}
    # Beside the mention of more, a size of 1 may be the default of an option that was not used.
    if sizes.pop("mention", 1) > 1 and _count_devices(sizes) == 1:
        sizes = {kind: size for kind, size in sizes.items() if size > 1}
    world = max(_count_devices(sizes), max(ranks) + 1)
    devices = math.prod(sizes.get(kind, 1) for kind in _AXES.values())
    workers = sizes.get("data", max(1, world // devices))
    if "data" in sizes and "world" in sizes and sizes["world"] % workers == 0:
        devices = max(devices, sizes["world"] // workers)  # There may be further axes.
    states_total = bool(sizes.keys() & {"world", "data"}) or {"nodes", "per_node"} <= sizes.keys()
    states_size = states_total or bool(sizes.keys() & {"per_node", "gpus"})
    run = {
        "workers": workers,
        "devices_per_worker": devices,
        "ranks": sorted(ranks),
        "states_size": states_size or sizes.get("group", 1) > 1,
        "states_total": states_total,
    }
    pair = _find_conflict(statements, steps, devices)
    run["is_one_run"] = not pair or max(pair).position < steps[0]
    return run, _name_both(*pair) if pair else ""


def _count_devices(sizes: dict[str, int]) -> int:
    per_node = sizes.get("per_node", 1)
    counts = (sizes.get(kind, 1) for kind in ("world", "gpus", "group"))
    return max(sizes.get("nodes", 1) * per_node, *counts)


def _find_conflict(statements: Sequence[Statement], steps: Ints, devices: int) -> list[Statement]:
    """Return two statements that cannot be of one run, or none.

    A *banner* is the text between two step lines. Within one, a default of 1 or the size of a
    data-parallel group may stand beside the size of the run, even in the same words.
    """
    # Only the first of several equal banners is examined.
    numbers = np.searchsorted(steps, [s.position for s in statements], "right").tolist()
    banners = group_pairs(zip(numbers, statements, strict=True)).values()
    distinct = {frozenset(s[1:] for s in banner): banner for banner in reversed(list(banners))}
    largest: dict[str, Statement] = {}
    for banner in reversed(distinct.values()):
        worlds = {s[1:]: s for s in reversed(banner) if s.kind == "world" and s.size > 1}
        for a, b in combinations(worlds.values(), 2):
            if a.wording == b.wording and max(a.size, b.size) != devices * min(a.size, b.size):
                return [a, b]
        own = {s.kind: s for s in sorted(banner, key=lambda s: (s.size, -s.position))}
        for kind, statement in own.items():
            earlier = largest.setdefault(kind, statement)
            is_of_process = kind == "group" and (
                statement.wording.startswith("nranks") or 1 in (earlier.size, statement.size)
            )
            if earlier.size != statement.size and not is_of_process:
                return [earlier, statement]
        # A machine may have fewer devices than the run, but not more.
        world = largest.get("world")
        gpus = own.get("gpus")
        if world and gpus and gpus.size > world.size and (world.size > 1 or "world" not in own):
            return [world, gpus]
    return []


def _name_both(*statements: Statement) -> str:
    first, second = sorted(statements)
    nouns = {kind: f"{kind}-parallel rank" for kind in ("data", *_AXES.values())}
    size = count(first.size, "node" if first.kind == "nodes" else nouns.get(first.kind, "device"))
    scope = " per node" if first.kind == "per_node" else ""
    return (
        f"line {first.position + 1} states {size}{scope}, and "
        f"line {second.position + 1} states {second.size}"
    )
