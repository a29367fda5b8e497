"""Whether plans fit in memory, in words and as a table of their own."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import replace

from spn.core.errors import ModelError
from spn.core.formatting import count, format_memory
from spn.core.immutable import immutable
from spn.core.result import Estimate, Result
from spn.core.result_table import Row
from spn.core.table import Table
from spn.sgd.caveat import Note
from spn.sgd.model.compute import advise_step_time
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.memory import (
    Memory,
    MemoryVerdict,
    estimate_memory,
    find_optimizer_ratio,
    list_parts,
)
from spn.sgd.model.scenario import TrainingPlan, read_values
from spn.sgd.prediction.assumptions import list_terms
from spn.sgd.prediction.result import Prediction, format_peak, tabulate

MEMORY_MECHANISMS = ("all-reduce", "zero1", "zero2", "fsdp")  # compared unless one is asked for
NO_STEP_TIME = "The time of a step is unknown, so only memory is estimated."


@immutable(kw_only=True, repr=False, enforced=True)
class MemoryPrediction(Prediction):
    """A prediction for a job without a step time, whose only measures are those of memory."""

    def to_table(self) -> Table:
        """Tabulate the peaks and their verdicts."""
        rows = []
        for row in self.rows:
            cells = {name: str(value) for name, value in row.coordinates.items()}
            if row.result:
                cells["backward pass"] = format_peak(row.measures["backward_memory"])
                cells["update"] = format_peak(row.measures["update_memory"])
                if (peak := row.measures["memory"]).high < math.inf:
                    cells["range of the peak"] = _format_range(peak)
                cells["verdict"] = row.result.details["memory_verdict"]
                if other := row.measures.get("recomputed_memory"):
                    cells["with recomputation"] = format_peak(other)
                    cells["verdict then"] = row.result.details["recomputed_verdict"]
            rows.append(cells)
        return tabulate(rows)

    def blocks(self, verbose: bool = False) -> Iterator[str | Table]:
        """Yield the table, the parts of one row and the inputs."""
        yield from self.leading_blocks(verbose)
        yield from self.memory.splitlines()
        yield from self._input_blocks(verbose)


def add_memory(result: Result, memory: Memory, capacity: float) -> Result:
    """Return a result with the peaks in bytes as measures, and the verdict among its details."""
    if not memory.peak:
        return result
    measures = {
        "memory": _estimate_peak(memory),
        "backward_memory": _estimate(sum(memory.backward.values()), memory.missing > 0),
        "update_memory": _estimate(sum(memory.update.values()), False),
    }
    details = {**result.details, "memory_verdict": memory.judge(capacity).value}
    details["memory_largest_part"] = memory.largest_part
    return replace(result, measures={**result.measures, **measures}, details=details)


def _estimate(size: float, is_lower_bound: bool) -> Estimate:
    note = "lower bound" if is_lower_bound else ""
    return Estimate(value=size, unit="B", kind="approximate", method="predict", note=note)


def _estimate_peak(memory: Memory) -> Estimate:
    return replace(
        _estimate(memory.peak, memory.is_lower_bound), interval=(memory.low, memory.high)
    )


def _format_range(peak: Estimate | Memory) -> str:
    return f"{format_memory(peak.low)} to {format_memory(peak.high)}"


def predict_memory(
    inputs: Inputs, plans: Sequence[TrainingPlan], warnings: Sequence[Note]
) -> MemoryPrediction:
    """Estimate the memory of each plan, without simulating it."""
    terms = inputs.terms
    recomputing = inputs.with_terms(recompute=True)
    rows = []
    memories = {}
    for plan in plans:
        coordinates = {"mechanism": plan.mechanism.name, "workers": plan.workers}
        try:
            values = read_values(inputs, plan)
        except ModelError as error:
            rows.append(Row(coordinates, error=error))
            continue
        memory = memories[plan] = estimate_memory(inputs, plan.mechanism, values)
        result = add_memory(
            Result(measures={}, method="predict", reason="no step time"), memory, inputs.capacity
        )
        if terms.estimates_activations and terms.recompute is None and not memory.missing:
            other = estimate_memory(recomputing, plan.mechanism, values)
            result = replace(
                result,
                measures={**result.measures, "recomputed_memory": _estimate_peak(other)},
                details={
                    **result.details,
                    "recomputed_verdict": other.judge(inputs.capacity).value,
                },
            )
        rows.append(Row(coordinates, result))
    if not memories:
        raise next(row.error for row in rows if row.error)
    smallest = min(memories, key=lambda plan: memories[plan].peak)
    prediction = MemoryPrediction(
        rows=tuple(rows),
        measure="memory",
        summary=(f"{NO_STEP_TIME} For speed, {advise_step_time(inputs)}.",),
        focus=smallest.configure(inputs, editable=True),
        memory=describe_memory(inputs, smallest, memories[smallest], inputs.capacity),
        capacity=inputs.capacity,
        assumptions=tuple({a.name: a for a in list_terms(inputs, smallest.workers)}.values()),
    )
    return prediction.with_notes(*warnings, *check_shape(inputs))


def check_shape(inputs: Inputs) -> Iterator[str]:
    """Warn about an architecture whose configuration may mean something else."""
    shape = inputs.terms.shape
    if shape and inputs.has_guessed_size:
        yield (
            f"the layers or experts of {shape.path} (type {shape.kind!r}) are not understood, so "
            f"its {shape.parameters:,} parameters are a guess: give -p parameters=N, and for "
            "adapters also -p weights=SIZE"
        )


def describe_memory(inputs: Inputs, plan: TrainingPlan, memory: Memory, capacity: float) -> str:
    """Return lines with the verdict, and with what fills a device at each peak."""
    if not memory.peak:
        return ""
    size = format_memory(memory.peak)
    if memory.high < math.inf:
        size += f" ({_format_range(memory)})"
    if capacity < math.inf:
        size += f" of {format_memory(capacity)}"
    if memory.is_lower_bound and not inputs.has_guessed_size:
        size += ", a lower bound without activations"
    setup = f"{plan.mechanism} with {count(plan.workers, 'worker')}"
    lines = [f"Memory per device for {setup}: {size}. {_explain_verdict(inputs, memory, capacity)}"]
    lines[0] += f" Largest part: {memory.largest_part}."
    if memory.largest_part == "logits":
        lines.append("If the loss never holds all logits, as in Liger, give -p fused_loss=true.")
    is_assumed = find_optimizer_ratio(inputs, 1.0) is None
    peaks = {}
    if "activations" in memory.backward:
        peaks["backward pass"] = memory.backward
    elif not memory.missing:  # Its gradients outweigh the activations.
        peaks["end of the backward pass"] = memory.backward
    for title, parts in (peaks | {"update": memory.update}).items():
        listed = list_parts(parts)
        if is_assumed:
            listed = listed.replace("optimizer", "optimizer (if Adam)")
        lines.append(f"The {title} holds {format_memory(sum(parts.values()))}: {listed}.")
    return "\n".join(lines)


def _explain_verdict(inputs: Inputs, memory: Memory, capacity: float) -> str:
    verdict = memory.judge(capacity)
    if verdict is MemoryVerdict.TIGHT:
        return "That is tight: it may not fit, so try the job before you rely on it."
    if verdict is not MemoryVerdict.UNKNOWN:
        return f"It {verdict}."
    needs = ["-p memory=SIZE"] if math.isinf(capacity) else []
    shape = inputs.terms.shape
    if inputs.has_guessed_size:
        needs.append("the size of the model")
    if memory.is_lower_bound and shape and not shape.is_understood:
        needs.append("-p peak_memory=SIZE or -p activation_memory=SIZE")
    elif memory.is_lower_bound and shape:
        needs.append("-p batch=N -p sequence=N")
    elif memory.is_lower_bound:
        needs.append("the model's config.json or -p activation_memory=SIZE")
    return f"The verdict is unknown: give {', and '.join(needs)}."
