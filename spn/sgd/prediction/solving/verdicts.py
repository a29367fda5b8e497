"""Whether a plan fits in memory, as measures of its result and in words.

:mod:`spn.sgd.model.memory` estimates two peaks: in the backward pass, which holds the activations,
and in the update, which holds the optimizer's temporary values. Its *verdict* compares the range of
the larger peak with the capacity of a device: "fits", "tight", "unlikely to fit", "does not fit" or
"unknown". This module only presents that estimate, and names the inputs that would decide an unknown
verdict.
"""

import math
from collections.abc import Iterable
from dataclasses import replace

from spn.core.formatting import format_memory
from spn.core.result import Estimate, Result
from spn.core.result_table import Row
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.memory import Memory, MemoryVerdict, find_optimizer_ratio, list_parts
from spn.sgd.model.scenario import TrainingPlan

# A judgement: a quarter of a small GPU, which leaves room for activations that are not known.
NOTABLE_MEMORY = 4e9  # bytes


def add_memory(result: Result, memory: Memory, capacity: float) -> Result:
    """Return a result with the peaks in bytes as measures, and the verdict among its details."""
    if not memory.peak:
        return result
    measures = {
        "memory": estimate_peak(memory),
        "backward_memory": _estimate(memory.backward_total, memory.missing > 0),
        "update_memory": _estimate(memory.update_total, False),
    }
    details = {**result.details, "memory_verdict": memory.judge(capacity).value}
    details["memory_largest_part"] = memory.largest_part
    return replace(result, measures={**result.measures, **measures}, details=details)


def _estimate(size: float, is_lower_bound: bool) -> Estimate:
    note = "lower bound" if is_lower_bound else ""
    return Estimate(
        value=size,
        unit="B",
        kind="approximate",
        method="predict",
        note=note,
        is_lower_bound=is_lower_bound,
    )


def estimate_peak(memory: Memory) -> Estimate:
    """Return the peak in bytes, with its range as the interval."""
    return replace(
        _estimate(memory.peak, memory.is_lower_bound), interval=(memory.low, memory.high)
    )


def format_range(peak: Estimate | Memory) -> str:
    """Format the range of a peak."""
    high = format_memory(peak.high)
    low = format_memory(peak.low).removesuffix(f" {high.split()[-1]}")
    return f"{low} to {high}"


def asks_memory(inputs: Inputs) -> bool:
    """Return whether the user has given an input that serves the estimate of memory."""
    given = inputs.given_terms
    return bool(given.shape) or any(name.endswith("memory") for name in given.to_dict())


def is_memory_relevant(inputs: Inputs, rows: Iterable[Row]) -> bool:
    """Return whether the user asked about memory, or the job may come close to filling a device."""
    peaks = [row.measures["memory"].value for row in rows if "memory" in row.measures]
    return asks_memory(inputs) or max(peaks, default=0) > min(NOTABLE_MEMORY, inputs.capacity / 2)


def describe_memory(inputs: Inputs, plan: TrainingPlan, memory: Memory, capacity: float) -> str:
    """Return lines with the verdict, and with what fills a device at each peak."""
    if not memory.peak:
        return ""
    lines = [f"Memory per device for {describe_peak(inputs, plan, memory, capacity)}"]
    assumes_adam = find_optimizer_ratio(inputs, 1.0) is None
    labels = {"optimizer": "optimizer (if Adam)"} if assumes_adam else {}
    peaks = {}
    if "activations" in memory.backward:
        peaks["backward pass"] = memory.backward
    elif not memory.missing:  # Its gradients outweigh the activations.
        peaks["end of the backward pass"] = memory.backward
    for title, parts in (peaks | {"update": memory.update}).items():
        total = format_memory(sum(parts.values()))
        listed = list_parts({labels.get(name, name): size for name, size in parts.items()})
        if listed:
            lines.append(f"The {title} of {plan.mechanism} holds {total}: {listed}.")
    return "\n".join(lines)


def describe_peak(inputs: Inputs, plan: TrainingPlan, memory: Memory, capacity: float) -> str:
    """Name a plan, followed by its peak, the verdict and the largest part."""
    size = format_memory(memory.peak)
    if memory.high < math.inf:
        size += f" (range {format_range(memory)})"
    if capacity < math.inf:
        size += f" of {format_memory(capacity)}"
    if memory.is_lower_bound:
        size += ", a lower bound without activations"
    text = f"{plan.label}: {size}. {_explain_verdict(inputs, memory, capacity)}"
    text += f" Largest part: {memory.largest_part}."
    if memory.largest_part == "logits":
        text += " If the loss never holds all logits, as in Liger, give -p fused_loss=true."
    return text


def _explain_verdict(inputs: Inputs, memory: Memory, capacity: float) -> str:
    verdict = memory.judge(capacity)
    if verdict is MemoryVerdict.UNLIKELY:
        return "The job is unlikely to fit, although the low end of that range would."
    if verdict is MemoryVerdict.TIGHT:
        return "That is tight: the job may not fit, so try it first."
    if verdict is not MemoryVerdict.UNKNOWN:
        return f"The job {verdict}."
    needs = ["-p memory=SIZE"] if math.isinf(capacity) else []
    shape = inputs.terms.shape
    if memory.is_lower_bound and shape and not shape.is_understood:
        needs.append("-p peak_memory=SIZE or -p activation_memory=SIZE")
    elif memory.is_lower_bound and shape:
        needs.append("-p batch=N -p sequence=N")
    elif memory.is_lower_bound:
        needs.append("the model's config.json or -p activation_memory=SIZE")
    return f"To find out whether the job fits, give {' and '.join(needs)}."
