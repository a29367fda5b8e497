"""What a user knows about a training run beyond one step: its length, price, memory and failures.

These *terms* are given with ``-p`` like parameters, but the net does not see them. They convert its
step time to the quantities that the user wants. For example, with ``batch=32``, ``samples=1M`` and
``price=2``, 8 workers need 3,906 steps. At 0.5 s each, that is 0.54 hours and costs 8.68.

This module separates the terms from the parameters, checks that they are consistent, and computes
the length of the run.
"""

import math
import re
from collections.abc import Mapping, Sequence
from dataclasses import field
from enum import StrEnum
from functools import lru_cache
from typing import Any, NamedTuple

import numpy as np

from spn.core.errors import require
from spn.core.immutable import immutable
from spn.core.result import Result
from spn.lang.overrides import Setting
from spn.sgd.errors import make_parameter_error
from spn.sgd.hardware.cluster import FLOPS_KIND, MFU_KIND, UNEQUAL_NODES_HELP, parse_parameter
from spn.sgd.job.transformer import Transformer
from spn.sgd.mechanism import Mechanism, find_mechanism
from spn.sgd.model.settings import Settings, convert_value, declare, list_kinds, parse_numbers
from spn.solvers import solve

_COUNT = "count in 1..1e15"
_BYTES = "bytes in 0 B..1000 TB"
_TIME = "time in 0 s..1e9 d"
FAILURE_TERMS = ("lifetime", "saving", "downtime", "restoring", "interval")
_EXPONENTS = {"K": 3, "M": 6, "B": 9, "G": 9, "T": 12}
LENGTHS = ("steps", "epochs", "samples", "tokens")  # of a run
MAX_PASSES = 10_000  # of a step, as in library/workload.spn
MAX_BATCH_TOKENS = 2**28  # four times the largest batch of DeepSeek-V3
# Pairs that must not both be given, with the reason.
_ALTERNATIVES = {
    **{("steps", other): "each is the length of the run" for other in LENGTHS[1:]},
    ("samples", "tokens"): "sequence converts between them",
    (
        "parameters",
        "size",
    ): "both describe what is trained; -p weights=SIZE includes frozen parameters",
    ("recompute", "activation_memory"): "the given activations replace the estimate",
    ("fused_loss", "activation_memory"): "the given activations replace the estimate",
    ("global_batch", "accumulation"): "the global batch determines the accumulation",
}
# Each term needs one of these others.
_NEEDS = {
    **dict.fromkeys(("global_batch", "samples", "tokens", "sequence", "peak_batch"), ("batch",)),
    **dict.fromkeys(FAILURE_TERMS[1:], ("lifetime",)),
    **dict.fromkeys(("price", "lifetime"), ("samples", "tokens", "steps", "epochs")),
    "epochs": ("samples", "tokens"),
    "pause": ("pause_every",),
    "pause_every": ("pause",),
    "parameters": ("dtype",),
    "dtype": ("parameters",),
    "peak_mechanism": ("peak_workers",),
}


class Dtype(StrEnum):
    """The number format of parameters and gradients."""

    FP32 = "fp32"
    FLOAT32 = "float32"
    BF16 = "bf16"
    BFLOAT16 = "bfloat16"
    FP16 = "fp16"
    FLOAT16 = "float16"

    @property
    def bytes(self) -> int:
        """The size of one number."""
        return 4 if self in (Dtype.FP32, Dtype.FLOAT32) else 2


@immutable(kw_only=True)
class Terms:
    """The facts of a run in seconds and bytes. None stands for what is unknown.

    A term is given like a parameter, but is no part of the net. docs/how-to/plan.md defines them.
    """

    parameters: float | None = declare(_COUNT)
    dtype: Dtype | None = field(default=None, metadata={"kind": f"[{', '.join(Dtype)}]"})
    tensor: float | None = declare(_COUNT)
    batch: float | None = declare("number in 1..1e15")
    global_batch: float | None = declare(_COUNT)
    sequence: float | None = declare(_COUNT)
    samples: float | None = declare(_COUNT)
    tokens: float | None = declare(_COUNT)
    steps: float | None = declare(_COUNT)
    epochs: float | None = declare("number in 1e-9..1e9")
    pause: float | None = declare(_TIME)
    pause_every: float | None = declare(_COUNT)
    price: float | None = declare("number in 1e-9..1e9")
    memory: float | None = declare("bytes in 1 MB..1000 TB")
    optimizer_memory: float | None = declare(_BYTES)
    activation_memory: float | None = declare(_BYTES)
    reserved_memory: float | None = declare(_BYTES)
    peak_memory: float | None = declare(_BYTES)
    peak_batch: float | None = declare(_COUNT)
    peak_workers: float | None = declare(_COUNT)
    peak_mechanism: str | None = declare("name")
    update_memory: float | None = declare(_BYTES)
    master_weights: bool | None = declare("bool")
    offload: bool | None = declare("bool")
    recompute: bool | None = declare("bool")
    flash_attention: bool | None = declare("bool")
    fused_loss: bool | None = declare("bool")
    peak_flops: float | None = declare(FLOPS_KIND)
    mfu: float | None = declare(MFU_KIND)
    lifetime: float | None = declare(_TIME)
    saving: float | None = declare(_TIME)
    downtime: float | None = declare(_TIME)
    restoring: float | None = declare(_TIME)
    interval: float | None = declare(_TIME)
    batch_unit: str = ""  # "tokens" or "samples", if the global batch was given with one
    pause_samples: float | None = None  # between two pauses, if they follow the epochs
    shape: Transformer | None = None

    @property
    def counts_tokens(self) -> bool:
        """Whether a batch is a number of tokens, because the length of a sample is unknown."""
        return self.tokens is not None and self.sequence is None

    @property
    def sample_tokens(self) -> float | None:
        """The tokens of a sample, which for an image are its patches."""
        return self.shape.patches if self.shape and self.shape.patches else self.sequence

    @property
    def hidden_bytes(self) -> float:
        """The bytes that one layer hands to the next in a pass, or 0 if they are unknown."""
        if not (self.shape and self.batch and self.sample_tokens and self.dtype):
            return 0.0
        return self.batch * self.sample_tokens * self.shape.hidden * self.dtype.bytes

    @property
    def estimates_activations(self) -> bool:
        """Whether the activations follow from the model's shape, for want of a measurement."""
        return bool(self.shape) and self.activation_memory is None and self.peak_memory is None

    def to_dict(self) -> dict[str, Any]:
        """Return the known terms by name."""
        return {name: value for name in TERMS if (value := getattr(self, name)) is not None}


TERMS = list_kinds(Terms)


def parse_params(
    arguments: Mapping[str, object], mechanisms: Sequence[Mechanism]
) -> tuple[Terms, Settings]:
    """Convert text, numbers and arrays. A name that a mechanism declares is not a term.

    Raises
    ------
    SpnError
        If a value is invalid, or two of them contradict each other.
    """
    params = {name: convert_value(value) for name, value in arguments.items()}
    declared = {name for mechanism in mechanisms for name in mechanism.parameters}
    if not any("batch" in mechanism.mentions for mechanism in mechanisms):
        declared.discard("batch")  # The library's steps do not depend on it.
    # buffer is short for switch_buffer, unless a mechanism declares a buffer of its own.
    if "buffer" in params.keys() - declared and "switch_buffer" not in params:
        params["switch_buffer"] = params.pop("buffer")
    _reject_conflicts(params, declared)
    if re.fullmatch(r"[\[(]?\d+(, ?\d+)+[\])]?", sizes := str(params.get("per_node"))):
        message = f"per_node must be one number, got {sizes}"
        raise make_parameter_error(message, help=UNEQUAL_NODES_HELP)
    params |= _convert_unequal_batches(params)

    names = [name for name in params if name in TERMS and name not in declared]
    values: dict[str, Any] = {}
    with_unit = re.fullmatch(r"(.+?)[ _]?(tokens|samples)", str(params.get("global_batch")))
    if with_unit and "global_batch" in names:
        params["global_batch"], values["batch_unit"] = with_unit.groups()
    values |= {name: _parse_term(name, params.pop(name)) for name in names}
    if "batch" in params:  # A mechanism uses it, so it is both a parameter and a term.
        values["batch"] = _parse_term("batch", params["batch"])
    terms = Terms(**values)
    if terms.parameters and terms.dtype:
        params["size"] = terms.parameters * terms.dtype.bytes / (terms.tensor or 1)
    redefined = frozenset(name for mechanism in mechanisms for name in mechanism.own_declarations)
    return terms, Settings(redefined=redefined).with_params(params)


def _reject_conflicts(params: Mapping[str, object], declared: set[str]) -> None:
    """Reject two values for one quantity, and a size that was meant as a number of parameters."""
    for (first, second), help in _ALTERNATIVES.items():
        if first in params and second in params and first not in declared:
            raise make_parameter_error(f"give either {first} or {second}, not both", help=help)
    # In "size=7B", B means bytes. "1 B" is allowed as the least size, for a job without transfers.
    if re.fullmatch(r"(?!1 B)\d{1,3}(\.\d+)? ?B", size := str(params.get("size"))):
        help = f"for billions of parameters, give -p parameters={size} -p dtype=bf16"
        raise make_parameter_error(f"size={size} means only a few bytes", help=help)


def _convert_unequal_batches(params: Mapping[str, object]) -> dict[str, Setting]:
    """Express a batch for each worker as their mean and a slowdown for each worker.

    The time of a pass is that of the first worker, and proportional to the batch. Thus
    ``batch=[32, 16]`` becomes ``batch=24`` and ``slowdown=[1, 0.5]``.
    """
    batches = parse_numbers(params.get("batch"), "batch")
    if not batches:
        return {}
    factors = parse_numbers(params.get("slowdown"), "slowdown") or [1.0] * len(batches)
    require(len(factors) == len(batches), "slowdown", "as long as batch", factors)
    return {
        "slowdown": convert_value(np.multiply(factors, batches) / batches[0]),
        "batch": float(np.mean(batches)),
    }


def expand_suffix(value: Setting) -> Setting:
    """Return a number such as "7B" as "7e9", and any other value unchanged."""
    abbreviated = re.fullmatch(r"([\d.]+) ?([KMBGT])", str(value).upper())
    return f"{abbreviated[1]}e{_EXPONENTS[abbreviated[2]]}" if abbreviated else value


def _parse_term(name: str, value: Setting) -> Any:
    """Convert a term to its declared type. Counts may have a suffix, as in "7B"."""
    if TERMS[name] == "name":
        return str(value)
    if name == "sequence" and (context := re.fullmatch(r"(\d+) ?[kK]", str(value))):
        value = 1024 * int(context[1])  # as in "a context of 4k"
    if TERMS[name].startswith(("count", "number")):
        value = expand_suffix(value)
    if name == "recompute" and value == "selective":  # Megatron's --recompute-granularity
        raise make_parameter_error(
            "recompute must be true (whole layers are recomputed) or false, got selective",
            help="selective recomputation drops only the attention scores, as flash attention "
            "does: give -p recompute=false -p flash_attention=true",
        )
    parameter = parse_parameter(value, name, TERMS[name])
    if TERMS[name] == "bool":
        return bool(parameter.value)
    return Dtype(parameter.word) if parameter.word else float(parameter.value)


def check_terms(given: Terms, terms: Terms) -> None:
    """Reject a `given` term that has no effect without another. `terms` include the recorded ones."""
    available = terms.to_dict()
    for name, value in given.to_dict().items():
        needed = _NEEDS.get(name, ())
        # A value of 0 turns its feature off, and a config.json supplies the parameters.
        is_exempt = not value or (name == "dtype" and terms.shape)
        if needed and available.keys().isdisjoint(needed) and not is_exempt:
            help = f"add -p {needed[0]}=VALUE"
            if name == "epochs":
                help += " for the size of one epoch"
            raise make_parameter_error(f"{name} needs {' or '.join(needed)}", help=help)
        if name in ("recompute", "flash_attention", "fused_loss") and not terms.shape:
            help = "add the model's config.json to the files"
            raise make_parameter_error(f"{name} needs the shape of the model", help=help)
    if given.peak_batch and terms.peak_memory is None:
        raise make_parameter_error("peak_batch needs peak_memory", help="add -p peak_memory=SIZE")
    if terms.counts_tokens and given.batch is None:  # A recorded batch counts samples.
        help = "give the tokens in a sample, as in -p sequence=2048"
        raise make_parameter_error("tokens needs sequence", help=help)


def convert_global_batch(terms: Terms) -> float | None:
    """Return the global batch in the unit of ``batch``.

    Papers call 2^22 tokens "4M", so that reading is taken if only it makes whole passes. Any other
    number of tokens is rounded to whole passes.
    """
    size = terms.global_batch
    if size is None or terms.batch is None or terms.counts_tokens:
        return size
    if terms.batch_unit != "tokens":
        if not terms.batch_unit and size * (terms.sequence or 0) > MAX_BATCH_TOKENS:
            message = (
                f"global_batch counts samples, and {size:,.0f} samples of {terms.sequence:,.0f} "
                "tokens are implausible"
            )
            help = f"add the unit, as in -p global_batch={size:.0f}tokens or {size:.0f}samples"
            raise make_parameter_error(message, help=help)
        return size
    if terms.sequence is None:
        help = "give the tokens in a sample, as in -p sequence=2048"
        raise make_parameter_error("a global_batch in tokens needs sequence", help=help)
    passes = size / (terms.sequence * terms.batch)
    for factor in (1, 2**20 / 1e6, 2**10 / 1e3):  # as written, with a binary M, with a binary K
        reading = round(passes * factor, 9)
        if reading.is_integer():
            return terms.batch * reading
    return terms.batch * max(1, round(passes))


def solve_failures(terms: Terms, workers: int) -> Result:
    """Solve checkpoint.spn, whose goodput and best interval do not depend on the step time."""
    # The exact solver needs positive delays.
    times = {
        name: max(time, 1e-6) for name, time in terms.to_dict().items() if name in FAILURE_TERMS
    }
    return _solve_checkpoints(workers=workers, **times)


@lru_cache(maxsize=1024)
def _solve_checkpoints(**params: float) -> Result:
    return solve(find_mechanism("checkpoint").load(params), "mrp")


class RunLength(NamedTuple):
    """The steps of a run and the seconds of all its pauses, both stretched by failures."""

    steps: float
    pauses: float
    steps_per_pause: float = math.inf

    def time(self, step_time: float) -> float:
        """Return the seconds of the run."""
        return self.steps * step_time + self.pauses


def measure_length(terms: Terms, workers: int, global_batch: float) -> RunLength:
    """Return the length of the run, which has no steps if it is unknown.

    The *goodput* is the share of the time that is not lost to checkpoints and failures. With a
    goodput of 0.8, a run of 1,000 steps takes as long as 1,250. Pauses, as for evaluation, come
    after a number of steps, or of samples if they follow the epochs.
    """
    samples = terms.samples or (terms.tokens or 0) / (terms.sequence or 1)
    steps = terms.steps or (terms.epochs or 1) * samples / global_batch
    if steps and terms.lifetime is not None:
        goodput = solve_failures(terms, workers)["goodput"]
        steps = steps / goodput if goodput > 0 else math.inf
    if not (terms.pause and terms.pause_every):
        return RunLength(steps, 0.0)
    interval = terms.pause_samples / global_batch if terms.pause_samples else terms.pause_every
    return RunLength(steps, terms.pause * steps / interval, interval)
