"""The meaning of the settings that a training log states."""

import re
from collections.abc import Mapping, Sequence

from spn.core.grouping import group_pairs
from spn.sgd.job.profile import Statements
from spn.sgd.mechanism import ZERO_STAGES
from spn.traces.records import Origin

Settings = Mapping[str, list[str]]  # see `spn.traces.readers.log_facts`

MIN_PARAMETERS = 1000  # A smaller number counts tensors, or millions.
_MULTIPLES = {"": 1, "k": 1e3, "m": 1e6, "b": 1e9}
# Under automatic mixed precision, the weights and their gradients keep 32 bits.
_DTYPES = {"bfloat16": "bf16", "float16": "fp16", "float32": "fp32", "mixed": "fp32"}
_MECHANISMS = {
    **{str(stage): name for stage, name in ZERO_STAGES.items()},
    "distributed": "zero1",  # Megatron's optimizer
    "shard_grad_op": "zero2",
    "full_shard": "fsdp",
    "hybrid_shard": "hsdp",
}


def read_statements(files: Sequence[Origin], tensor: int, passes: Mapping[int, int]) -> Statements:
    """Return what the logs of one run state, in which `tensor` devices share a model."""
    settings = _merge_settings(files)
    # DeepSpeed converts the weights, in whatever precision they were loaded.
    dtype = [*settings.get("weights", ()), *settings.get("dtype", ())][-1:]
    sharding = [word for name in ("optimizer", "zero", "fsdp") for word in settings.get(name, ())][
        -1:
    ]
    # The Trainer of Hugging Face may count only one shard of FSDP.
    is_shard = bool(sharding) and "shard" in sharding[0]
    return Statements(
        passes={devices: number for devices, number in passes.items() if number},
        parameters=0 if is_shard else _count_parameters(settings, tensor),
        dtype="".join(_DTYPES.get(word, word) for word in dtype),
        mechanism="".join(_MECHANISMS.get(word, word) for word in sharding),
        peak_memory=max(map(_parse_memory, settings.get("memory", ())), default=0),
        lacks_overlap=set(settings.get("overlap", ())) == {"false"},
    )


def count_passes(files: Sequence[Origin], replicas: int) -> int:
    """Return the passes of a worker in a step of one run, or 0 if its logs leave them open."""
    micro_batch = int(_merge_settings(files).get("micro_batch", ["0"])[-1])
    for about in (file.about for file in files):
        passes = about.get("passes") or about.get("all_passes", 0) / replicas
        if not passes and micro_batch:
            passes = about.get("global_batch", 0) / (micro_batch * replicas)
        if passes and float(passes).is_integer():
            return int(passes)
    return 0


def _merge_settings(files: Sequence[Origin]) -> Settings:
    own = (file.about.get("settings", {}) for file in files)
    return group_pairs((name, text) for s in own for name, texts in s.items() for text in texts)


def _count_parameters(settings: Settings, tensor: int) -> float:
    """Return the trained parameters, or 0 if the logs state none, or those of several models."""
    if per_device := settings.get("per_device"):  # The fullest stage of a pipeline sets the pace.
        return max(map(_parse_count, per_device)) * tensor
    everything = () if "adapters" in settings else settings.get("parameters", ())
    counts = set(map(_parse_count, settings.get("trainable") or everything))
    return counts.pop() if len(counts) == 1 and min(counts) >= MIN_PARAMETERS else 0


def _parse_count(text: str) -> float:
    """Convert a number such as 1,949,696, 123.59m or 7 billion."""
    digits = re.sub(r" ?[kmb].*", "", text)
    return float(digits.replace(",", "")) * _MULTIPLES[text.removeprefix(digits).strip()[:1]]


def _parse_memory(text: str) -> float:
    """Convert to bytes. PyTorch's users divide by powers of two, whatever they call the unit."""
    return float(text.removesuffix("g")) * (2**30 if text.endswith("g") else 2**20)
