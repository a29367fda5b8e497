"""The prediction for a request that asks only whether a model fits in memory.

``spn predict config.json -p memory=80GB`` gives the size of a model but no time of a step, so there
is nothing to calibrate or to simulate. The result is a table of the peaks of memory from
:mod:`spn.sgd.model.memory`, by default for the stages of ZeRO.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import product, starmap

from spn.core.display import ResultBlock
from spn.core.errors import ModelError
from spn.core.immutable import immutable
from spn.core.result import Result
from spn.core.result_table import Row
from spn.core.table import Table
from spn.sgd.mechanism import Mechanism, find_mechanism
from spn.sgd.model.compute import advise_step_time
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.memory import estimate_memory
from spn.sgd.model.scenario import TrainingPlan, read_values
from spn.sgd.model.terms import LENGTHS
from spn.sgd.prediction.report.result import Prediction, format_peak, tabulate
from spn.sgd.prediction.request.checks import check_parameters
from spn.sgd.prediction.request.plans import keep_global_batch, resolve_workers
from spn.sgd.prediction.request.read import Request, find_default_mechanism, find_missing_time
from spn.sgd.prediction.solving.assumptions import list_terms
from spn.sgd.prediction.solving.verdicts import (
    add_memory,
    describe_memory,
    describe_peak,
    estimate_peak,
    format_range,
)

MEMORY_MECHANISMS = ("all-reduce", "zero1", "zero2", "fsdp")  # compared unless one is asked for
MAX_ROWS = 16  # A longer table is abridged, unless the user has asked for its sizes.
NO_STEP_TIME = "The time of a step is unknown, so only memory is estimated."


@immutable(kw_only=True, repr=False, enforced=True)
class MemoryPrediction(Prediction):
    """A prediction for a job without a step time, whose only measures are those of memory."""

    def to_table(self) -> Table:
        """Tabulate the peaks and their verdicts."""
        rows = []
        verdicts = [row.result.details["memory_verdict"] for row in self.rows if row.result]
        for row in self.rows:
            cells = {name: str(value) for name, value in row.coordinates.items()}
            if row.result:
                cells["backward pass"] = format_peak(row.measures["backward_memory"])
                cells["update"] = format_peak(row.measures["update_memory"])
                if (peak := row.measures["memory"]).high < math.inf:
                    cells["range of the peak"] = format_range(peak)
                if any(verdict != "unknown" for verdict in verdicts):
                    cells["verdict"] = row.result.details["memory_verdict"]
                if other := row.measures.get("recomputed_memory"):
                    verdict = row.result.details["recomputed_verdict"]
                    cells["with recomputation"] = f"{format_peak(other)}, {verdict}"
            rows.append(cells)
        return tabulate(rows)

    def _format_table(self, verbose: bool) -> Table:
        table = self.to_table()
        short = self.abridged.get(table)
        return short if isinstance(short, Table) and not verbose else table

    def blocks(self, verbose: bool = False) -> Iterator[ResultBlock]:
        """Yield the table, the parts of one row and the inputs."""
        yield from self.leading_blocks(verbose)
        yield from self.memory.splitlines()[1:]  # The summary has the first line.
        yield from self._input_blocks(verbose)


def asks_only_memory(inputs: Inputs, mechanisms: Sequence[Mechanism]) -> bool:
    """Return whether a request describes a model and neither the time nor the length of its run."""
    terms = inputs.terms
    has_model = terms.parameters or (inputs.settings.size and terms.memory)
    if inputs.job or not has_model or terms.to_dict().keys() & LENGTHS:
        return False
    mechanisms = mechanisms or [find_default_mechanism(None)]
    has_weights = all("weights" in mechanism.parameters for mechanism in mechanisms)
    return has_weights and bool(find_missing_time(mechanisms, set(inputs.params)))


def predict_memory(request: Request, inputs: Inputs) -> MemoryPrediction:
    """Estimate the memory for each mechanism and number of workers, and describe the smallest."""
    # One device has nothing to shard, so all mechanisms would give the same row.
    defaults = ("all-reduce",) if request.workers in (1, [1]) else MEMORY_MECHANISMS
    mechanisms = request.mechanisms or list(map(find_mechanism, defaults))
    warnings = list(check_parameters(inputs, mechanisms, inputs.params))
    counts = resolve_workers(inputs, mechanisms, request.workers, ())
    counts = keep_global_batch(inputs, mechanisms, counts, request.workers is None)

    terms = inputs.terms
    recomputing = inputs.with_terms(recompute=True)
    rows = []
    memories = {}
    for plan in starmap(TrainingPlan, product(mechanisms, counts)):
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
        # Unless the user has decided on recomputation, show what it would save.
        if terms.estimates_activations and terms.recompute is None and not memory.missing:
            recomputed = estimate_memory(recomputing, plan.mechanism, values)
            result = replace(
                result,
                measures={**result.measures, "recomputed_memory": estimate_peak(recomputed)},
                details={
                    **result.details,
                    "recomputed_verdict": recomputed.judge(inputs.capacity).value,
                },
            )
        rows.append(Row(coordinates, result))
    if not memories:
        raise next(row.error for row in rows if row.error)

    smallest = min(memories, key=lambda plan: memories[plan].peak)
    description = describe_memory(inputs, smallest, memories[smallest], inputs.capacity)
    lead = "Memory per device is lowest" if len(memories) > 1 else "Memory per device"
    answer = f"{lead} for {describe_peak(inputs, smallest, memories[smallest], inputs.capacity)}"
    prediction = MemoryPrediction(
        rows=tuple(rows),
        measure="memory",
        summary=(
            answer,
            f"{NO_STEP_TIME} To predict speed, {advise_step_time(inputs)}.",
        ),
        focus=smallest.configure(inputs, editable=True),
        memory=description,
        capacity=inputs.capacity,
        assumptions=tuple({a.name: a for a in list_terms(inputs, smallest.workers)}.values()),
    )
    # Without a capacity there are no verdicts, and the user needs every size to choose a device.
    if request.workers is None and inputs.capacity < math.inf and len(rows) > MAX_ROWS:
        prediction = _abridge(prediction)
    return prediction.with_notes(*warnings)


def _abridge(prediction: MemoryPrediction) -> MemoryPrediction:
    """Show the largest size of each mechanism, and the sizes at which one of its verdicts changes."""
    table = prediction.to_table()
    largest = max(prediction["workers"])
    previous: dict[str, object] = {}
    shown = []
    for row, cells in zip(prediction.rows, table.rows, strict=True):
        details = row.result.details if row.result else {}
        verdicts = details.get("memory_verdict"), details.get("recomputed_verdict")
        if row["workers"] == largest or verdicts != previous.get(row["mechanism"]):
            shown.append(cells)
        previous[row["mechanism"]] = verdicts
    title = "Sizes at which no verdict changes are left out (--verbose lists all)"
    return replace(prediction, abridged={table: replace(table, rows=tuple(shown), title=title)})
