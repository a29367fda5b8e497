"""The peak memory of a device, and whether a job fits.

The *state* is the parameters, the gradients and the optimizer's tensors. It is counted as for ZeRO
by Rajbhandari et al. (2020), arXiv:1910.02054: mixed-precision Adam needs 2 + 2 + 12 bytes per
parameter, so 7 billion parameters need 112 GB, or 14 GB on each of 8 shards. The *activations* are
what the forward pass keeps for the backward pass.

A step has two peaks. The backward pass holds the state and the activations. The update holds the
state, with all gradients, and the optimizer's temporary tensors.

The activations come from the first of these sources that exists:

1. a given ``activation_memory``;
2. a measured peak, less the state of the run in which it was measured;
3. the shape of a transformer (:mod:`spn.sgd.job.transformer`).

Without any, the peak is a lower bound. The verdict rests on a range around the peak, whose margins
and their sources are in :mod:`spn.sgd.empirical`. Throughout this module, `values` are the
parameters of a plan's model, in base units.
"""

import math
from collections.abc import Mapping
from dataclasses import field, replace
from enum import StrEnum
from functools import reduce
from operator import attrgetter

from spn.core.formatting import format_memory
from spn.core.immutable import immutable
from spn.sgd import empirical
from spn.sgd.empirical import COARSE_LAYERS, HEADROOM, MEMORY_MARGIN, WIDTH_PER_LAYER
from spn.sgd.errors import make_parameter_error
from spn.sgd.job.transformer import Activations
from spn.sgd.job.units import find_units
from spn.sgd.mechanism import Mechanism, Trait, find_mechanism
from spn.sgd.model.host_update import find_host_share
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.settings import Values

# Two peaks that differ by less than this share count as equal. It is a judgement. With none, a few
# uncounted buffers would make a peak of the update look like one of the backward pass.
PEAK_TOLERANCE = 0.02
# Parts that a job avoids with a fused optimizer, and with DDP's gradient_as_bucket_view.
_AVOIDABLE = ("temporaries", "buckets")


class MemoryVerdict(StrEnum):
    """Whether a job fits on a device."""

    FITS = "fits"
    TIGHT = "tight"
    UNLIKELY = "unlikely to fit"
    DOES_NOT_FIT = "does not fit"
    UNKNOWN = "unknown"


@immutable()
class Memory:
    """The bytes on the fullest device by their use, at the two peaks of a step.

    If the activations are unknown, ``backward`` lacks them, and they are at most ``missing``.
    The real peak is expected between ``low`` and ``high``.
    """

    backward: dict[str, float] = field(default_factory=dict)
    update: dict[str, float] = field(default_factory=dict)
    missing: float = math.inf
    low: float = 0.0
    high: float = math.inf

    @property
    def peak(self) -> float:
        """The higher of the two peaks, or 0 if the size of the model is unknown."""
        return max(self.backward_total, self.update_total)

    @property
    def largest_part(self) -> str:
        """The name of what takes the most bytes at the higher peak."""
        parts = max(self.backward, self.update, key=lambda parts: sum(parts.values()))
        return max(parts, key=lambda name: parts[name])

    @property
    def upper_bound(self) -> float:
        """The peak with the largest possible activations."""
        return max(self.peak, self.backward_total + self.missing)

    @property
    def is_lower_bound(self) -> bool:
        """Whether unknown activations can raise the peak."""
        return self.upper_bound > (1 + PEAK_TOLERANCE) * self.peak

    def judge(self, capacity: float) -> MemoryVerdict:
        """Return the verdict for a device of so many bytes, which are infinite if unknown."""
        if self.low > capacity:
            return MemoryVerdict.DOES_NOT_FIT
        depends_on_activations = self.is_lower_bound and self.upper_bound > capacity
        if depends_on_activations or math.inf in (capacity, self.high):
            return MemoryVerdict.UNKNOWN
        if self.high <= (1 - HEADROOM) * capacity:
            return MemoryVerdict.FITS
        if self.peak > capacity:
            return MemoryVerdict.UNLIKELY
        return MemoryVerdict.TIGHT

    def has_room(self, capacity: float) -> bool:
        """Return whether the job fits, or else leaves half of a device to unknown activations.

        Advice and plans have to choose even if the verdict is unknown. The half is a judgement.
        """
        if self.judge(capacity) is MemoryVerdict.UNKNOWN:
            leaves_half = self.backward_total <= capacity / 2
            return leaves_half and (1 + MEMORY_MARGIN) * self.peak <= (1 - HEADROOM) * capacity
        return self.judge(capacity) is MemoryVerdict.FITS

    def is_expected_to_fit(self, capacity: float) -> bool:
        """Return whether the estimate leaves room for the driver, even if its range does not."""
        if self.judge(capacity) is MemoryVerdict.TIGHT:
            return self.peak <= (1 - HEADROOM) * capacity
        return self.has_room(capacity)

    def add_to_both(self, name: str, size: float) -> Memory:
        """Return a copy with more bytes of a part that is held throughout."""
        backward = self.backward | {name: self.backward.get(name, 0) + size}
        update = self.update | {name: self.update.get(name, 0) + size}
        return replace(self, backward=backward, update=update)

    @property
    def backward_total(self) -> float:
        """The bytes that are held in the backward pass."""
        return sum(self.backward.values())

    @property
    def update_total(self) -> float:
        """The bytes that are held in the update."""
        return sum(self.update.values())


def estimate_memory(inputs: Inputs, mechanism: Mechanism, values: Values) -> Memory:
    """Return the memory of a model with these parameter values."""
    inputs = inputs.with_defaults(mechanism.presets)
    job = inputs.job
    has_size = inputs.settings.size or inputs.traced_size
    is_unknown = inputs.has_unknown_state or may_offload(inputs, mechanism)
    if not has_size or "weights" not in values or is_unknown:
        return Memory()
    values = dict(values)
    if job and "steps_per_cycle" in values:  # This net only follows the recorded collectives.
        values["accumulation"] = job.passes
    if job and job.frozen and "weights" not in inputs.params:
        values["weights"] = values["size"] + job.frozen
    state = _divide_state(inputs, mechanism, values)
    terms = inputs.terms
    if terms.peak_memory is not None:
        memory = largest = _calibrate(inputs, terms.peak_memory, state, values)
        # The margin applies to the activations, so the range never falls below the update.
        low = max((1 - MEMORY_MARGIN) * memory.peak, memory.update_total)
    else:
        activations = _find_activations(inputs)
        memory = largest = _add_activations(state, activations, values)
        low = memory.peak
        if activations and terms.estimates_activations:
            # Implementations differ, so the range runs from a frugal one to a wasteful one.
            largest = _add_activations(state, _find_activations(inputs, at_most=True), values)
            if terms.update_memory is None:
                state = reduce(_remove_part, _AVOIDABLE, state)
            least = activations.scale(*empirical.LEAST_ACTIVATIONS)
            low = _add_activations(state, least, values).peak
    return replace(memory, low=low, high=(1 + MEMORY_MARGIN) * largest.upper_bound)


def may_offload(inputs: Inputs, mechanism: Mechanism) -> bool:
    """Return whether the parameters may be on the host, as the optimizer is, and nothing says so."""
    job = inputs.job
    if job is None or inputs.terms.offload is not None or not find_host_share(job):
        return False
    if job.recording.facts.get("zero_stage") in (1, 2):  # These offload only the optimizer.
        return False
    return bool(job.recording.facts) or any(
        Trait.SHARDED_PARAMETERS in m.traits and _frees_parameters(m, {})
        for m in (mechanism, job.bundled_mechanism)
    )


def _find_activations(inputs: Inputs, *, at_most: bool = False) -> Activations | None:
    """Return the given activations of a pass, or those that follow from the model's shape.

    With `at_most`, the estimate is that for the upper end of the range.
    """
    terms = inputs.terms
    if terms.activation_memory is not None:
        return Activations(terms.activation_memory)
    shape = terms.shape
    if not (shape and shape.is_understood and terms.batch and terms.dtype and terms.sample_tokens):
        return None
    flash = terms.flash_attention
    if flash is None:  # Older architectures, such as Megatron's GPT, often run without it.
        flash = shape.is_gated or not at_most
    recompute = bool(terms.recompute)
    sample = shape.estimate_activations(
        terms.sample_tokens, terms.dtype.bytes, inputs.tensor, recompute=recompute, flash=flash
    )
    # Weights besides the trained ones mean adapters.
    if at_most and "weights" in inputs.params and not recompute:
        sample = sample.scale(*empirical.MOST_WITH_ADAPTERS)
    elif at_most:
        sample = sample.scale(*empirical.MOST_ACTIVATIONS)
    return sample.scale(terms.batch, 0.0 if terms.fused_loss else terms.batch)


def _add_activations(state: Memory, activations: Activations | None, values: Values) -> Memory:
    """Add the activations of a pass to the backward peak of the fullest device."""
    if activations is None:
        return state
    # A pipeline's first stage keeps the most micro-batches, and its last computes the loss of one.
    microbatch = _find_microbatch(values)
    first_stage = Activations(activations.kept * _count_held_passes(values))
    last_stage = activations._replace(kept=activations.kept / values.get("stages", 1))
    fullest = max(first_stage, last_stage.scale(microbatch, microbatch), key=attrgetter("peak"))
    # The logits and a recomputed layer are not held at once, so only the larger counts.
    logits = fullest.logits if fullest.logits > fullest.recomputed else 0.0
    size = fullest.peak
    backward = state.backward | {"activations": size - logits, "logits": logits}
    # Gradients appear as activations are freed. If they are larger, the pass peaks at its end.
    if not backward["gradients"] and size < state.update["gradients"]:
        backward = state.backward | {"gradients": state.update["gradients"]}
    return replace(state, backward=backward, missing=0.0)


def _describe_measured(inputs: Inputs, values: Values) -> tuple[Mechanism, Values]:
    """Return the set-up in which the peak was measured: the traced one, or a single device."""
    job = inputs.job
    traced = {"size": values["size"], "weights": values["weights"], "workers": 1}
    if job is None:
        traced["accumulation"] = inputs.get_count("accumulation")
        return find_mechanism("all-reduce"), traced
    traced |= job.settings | {"workers": job.workers}
    mechanism = job.bundled_mechanism
    if Trait.PIPELINE in mechanism.traits:
        traced["stages"] = job.layout.pipeline
        traced["in_flight"] = mechanism.read_default(
            "in_flight", workers=traced["stages"], microbatches=traced.get("microbatches", 1)
        )
    return mechanism, traced


def _calibrate(inputs: Inputs, peak: float, state: Memory, values: Values) -> Memory:
    """Complete the `state` of a plan so that the same rules reproduce a measured `peak`.

    If the measured run held 30 GB of state in its backward pass and peaked at 50 GB, its
    activations took 20 GB. They grow in proportion to the batch, and do not depend on sharding.
    """
    terms = inputs.terms
    mechanism, measured_values = inputs.peak_setup or _describe_measured(inputs, values)
    measured = _divide_state(inputs, mechanism, measured_values)
    # If the state alone exceeds the peak, the job must have avoided some of its parts.
    for name in _AVOIDABLE:
        if measured.update_total > (1 + PEAK_TOLERANCE) * peak and measured.update[name]:
            measured = _remove_part(measured, name)
            state = _remove_part(state, name)
    update = measured.update_total
    if inputs.given_terms.peak_memory is not None and update > (1 + PEAK_TOLERANCE) * peak:
        message = (
            "peak_memory is less than the state that it should include: "
            f"{list_parts(measured.update)}"
        )
        help = (
            "for a sharded run, give -p peak_workers=N; otherwise give -p master_weights=false or "
            "-p optimizer_memory=SIZE, or activation_memory instead of peak_memory"
        )
        raise make_parameter_error(message, help=help)
    batch_ratio = inputs.batch / terms.peak_batch if terms.peak_batch else 1.0
    if terms.activation_memory is not None:
        # With known activations, the rest of the peak is a constant overhead.
        explained = _add_activations(
            measured, Activations(terms.activation_memory / batch_ratio), measured_values
        )
        state = state.add_to_both("reserved", max(0.0, peak - explained.peak))
        return _add_activations(state, Activations(terms.activation_memory), values)
    remainder = (
        batch_ratio * max(0.0, peak - measured.backward_total) / _count_held_passes(measured_values)
    )
    if peak > (1 + PEAK_TOLERANCE) * update:
        return _add_activations(state, Activations(remainder), values)
    # The peak was that of the update, so it only limits the activations.
    if estimated := _find_activations(inputs):
        return _add_activations(
            state, min(estimated, Activations(remainder), key=attrgetter("peak")), values
        )
    return replace(state, missing=remainder * _count_held_passes(values))


def _remove_part(memory: Memory, name: str) -> Memory:
    return replace(memory, backward=memory.backward | {name: 0}, update=memory.update | {name: 0})


def list_parts(parts: Mapping[str, float]) -> str:
    """Format the bytes of one peak by their use."""
    return ", ".join(f"{name} {format_memory(size)}" for name, size in parts.items() if size)


def find_optimizer_ratio(inputs: Inputs, size: float) -> float | None:
    """Return the optimizer's state relative to the gradients, if it was given or recorded."""
    recording = inputs.recording
    terms = inputs.terms
    if terms.optimizer_memory is not None:
        return terms.optimizer_memory / size
    if find_host_share(inputs.job) and not recording.is_counted:
        return 0.0  # An optimizer on the host keeps its state there.
    # The user may be describing another precision than the recorded one.
    if terms.parameters is not None or terms.master_weights is not None:
        return None
    traits = inputs.job.traits if inputs.job else frozenset()
    # Under ZeRO-1, spn 0.3 recorded a shard of only one of the two sizes.
    is_uneven = Trait.SHARDED_OPTIMIZER in traits and Trait.SHARDED_PARAMETERS not in traits
    if recording.sizes.get("trainable_bytes") and (recording.is_counted or not is_uneven):
        return recording.sizes.get("optimizer_bytes", 0) / recording.sizes["trainable_bytes"]
    return None


def _divide_state(inputs: Inputs, mechanism: Mechanism, values: Values) -> Memory:
    """Return everything but the activations, divided among the stages and the shards."""
    traits = mechanism.traits
    terms = inputs.terms
    stages = values.get("stages", 1)
    shards = values.get("shards", values["workers"])
    # With mixed precision, FSDP stores 32 bits although the trace shows transfers of 16.
    storage = inputs.job.storage_ratio if inputs.job and terms.parameters is None else 1
    parameters = storage * values["weights"] / stages
    gradients = storage * values["size"] / stages
    optimizer, temporaries = _size_optimizer(inputs, storage * values["size"])
    # A parameter server runs the optimizer in place of the workers.
    optimizer_share = 0.0 if Trait.SERVER in traits else 1 / stages
    if Trait.SHARDED_OPTIMIZER in traits:
        optimizer_share /= shards
    gathered = 0.0
    if terms.offload or (Trait.SHARDED_PARAMETERS in traits and shards > 1):
        gradients /= shards
        layer, outside = _find_layer_shares(inputs, values["weights"])
        gathered = layer * values["size"]  # the gradients of a layer, before they are scattered
        if terms.offload or _frees_parameters(mechanism, values):
            parameters /= shards
            gathered += min(1, outside + 2 * layer) * values["weights"]  # One is prefetched.
    if terms.offload:  # The device holds only the layers that it is computing.
        parameters = gradients = optimizer_share = 0.0
    # DDP copies the gradients to its buckets. ZeRO-1 keeps them there from step to step.
    has_buckets = Trait.BUCKETS in traits and values["workers"] > 1
    # Only a pass that adds to the gradients of an earlier one starts with them in memory.
    keeps_gradients = max(values.get("accumulation", 1), values.get("microbatches", 1)) > 1
    buckets = 0.0
    if has_buckets and Trait.SHARDED_OPTIMIZER in traits:
        keeps_gradients = True
    elif has_buckets:
        buckets = gradients
    held = {
        "parameters": parameters,
        "gradients": gradients,
        "optimizer": optimizer_share * optimizer,
        "buckets": buckets,
        "other models": inputs.recording.sizes.get("other_bytes", 0),
        "reserved": terms.reserved_memory or 0.0,
    }
    return Memory(
        backward=held | {"gradients": gradients if keeps_gradients else 0.0, "gathered": gathered},
        update=held | {"temporaries": optimizer_share * temporaries},
    )


def _size_optimizer(inputs: Inputs, gradients: float) -> tuple[float, float]:
    """Return the unsharded bytes of the optimizer's state, and of the temporaries of an update."""
    ratio = find_optimizer_ratio(inputs, gradients)
    if ratio is None:
        # Adam has two moments. With master weights, all three have twice the gradients' 16 bits.
        ratio = 6 if inputs.has_master_weights else 2
    # An update makes one tensor as large as a moment: Adam's denominator, or the 32-bit gradients.
    moment = min(ratio / 2, 2) * gradients
    temporaries = inputs.terms.update_memory
    return ratio * gradients, moment if temporaries is None else temporaries


def _frees_parameters(mechanism: Mechanism, values: Values) -> bool:
    """Return whether gathered parameters are freed after use, as in ZeRO-3 but not in ZeRO-2."""
    if "reshard" in values:
        return bool(values["reshard"])
    return "reshard" not in mechanism.parameters or bool(mechanism.read_default("reshard"))


def _find_layer_shares(inputs: Inputs, weights: float) -> tuple[float, float]:
    """Return the share of the parameters in a unit that is gathered, and that outside all units.

    FSDP usually wraps each transformer layer as a unit, which leaves the embeddings outside. A
    model whose blocks and shape are unknown is taken for a transformer of the usual proportions.
    """
    if inputs.settings.layers is None and (units := find_units(inputs.recording)):
        return float(units.weights[1:].max()), float(units.weights[0])
    shape = inputs.terms.shape
    if shape and shape.is_understood:
        outside = shape.embeddings / shape.parameters
        return (1 - outside) / (inputs.settings.layers or shape.layers), outside
    if inputs.settings.layers:
        return 1 / inputs.settings.layers, 0.0
    parameters = inputs.tensor * weights / (2 if inputs.has_half_precision else 4)
    layers = (parameters / 12 / WIDTH_PER_LAYER**2) ** (1 / 3)  # A layer has 12 width² parameters.
    return 1 / max(COARSE_LAYERS, layers), 0.0


def _find_microbatch(values: Values) -> float:
    """Return the size of a pipeline's micro-batch, relative to the batch of a pass."""
    if "stages" not in values:
        return 1.0
    return values.get("accumulation", 1) / values.get("microbatches", 1)


def _count_held_passes(values: Values) -> float:
    """Return the activations on the first stage, relative to a pass through the whole model.

    Under 1F1B with 4 stages, the first holds 4 micro-batches for a quarter of the layers each.
    """
    if "stages" not in values:
        return 1.0
    stages = values["stages"]
    # No schedule keeps all stages busy with fewer.
    in_flight = values.get("in_flight", min(stages, values.get("microbatches", 1)))
    return in_flight * _find_microbatch(values) / (stages * values.get("chunks", 1))
