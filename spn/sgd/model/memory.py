"""Memory per device, after Rajbhandari et al. (2020), arXiv:1910.02054."""

from __future__ import annotations

from collections.abc import Mapping

from spn.core.errors import ModelError, make_error
from spn.sgd.mechanism import Mechanism, Trait, find_mechanism
from spn.sgd.model.inputs import Inputs


def estimate_memory(
    inputs: Inputs, mechanism: Mechanism, values: Mapping[str, float]
) -> dict[str, float]:
    """Return the bytes on the fullest device by their use, for a model with these parameters.

    Activations are left out if they are unknown, and everything if the model's size is.
    """
    inputs = inputs.with_defaults(mechanism.presets)
    job = inputs.job
    has_size = inputs.settings.size or (job and job.size)
    if not has_size or "weights" not in values:
        return {}
    if job and job.frozen and "weights" not in inputs.params:
        # A net that follows the recorded collectives does not know the frozen parameters.
        values = {**values, "weights": values["size"] + job.frozen}
    terms = inputs.terms
    parts = _divide_state(inputs, mechanism, values)
    activations = terms.activation_memory
    reserved = terms.reserved_memory or 0.0
    if terms.peak_memory is not None:
        traced = {"size": values["size"], "weights": values["weights"], "workers": 1}
        if job:
            traced |= job.settings | {"workers": job.workers, "stages": job.layout.pipeline}
        recorded = find_mechanism(job.mechanism if job else "all-reduce")
        if Trait.PIPELINE in recorded.traits:
            traced["in_flight"] = recorded.read_default(
                "in_flight", workers=traced["stages"], microbatches=traced.get("microbatches", 1)
            )
        state = _divide_state(inputs, recorded, traced)
        if inputs.given_terms.peak_memory is not None and terms.peak_memory < sum(state.values()):
            listed = ", ".join(f"{name} {size / 1e9:.3g} GB" for name, size in state.items())
            message = f"peak_memory is less than the state that it should include: {listed}"
            help = "give -p optimizer_memory=SIZE, or activation_memory instead of peak_memory"
            raise make_error(ModelError, "E0212", message, help=help)
        rest = max(0.0, terms.peak_memory - sum(state.values()) - reserved)
        if activations is None:
            activations = rest / _count_held_passes(traced)
        else:
            reserved += max(0.0, rest - activations * _count_held_passes(traced))
    if activations is not None:
        parts["activations"] = activations * _count_held_passes(values)
    if reserved:
        parts["reserved"] = reserved
    return parts


def fits_memory(inputs: Inputs, mechanism: Mechanism, values: Mapping[str, float]) -> bool:
    """Return whether nothing known rules out a model with these parameters."""
    return sum(estimate_memory(inputs, mechanism, values).values()) <= inputs.capacity


def find_optimizer_ratio(inputs: Inputs, size: float) -> float | None:
    """Return the optimizer's state relative to the gradients, if it was given or recorded."""
    sizes = inputs.recording.sizes
    if inputs.terms.optimizer_memory is not None:
        return inputs.terms.optimizer_memory / size
    if inputs.terms.dtype is not None:  # The recorded job may have had another precision.
        return None
    # ZeRO-1 shards only one of the two recorded sizes.
    traits = inputs.job.traits if inputs.job else frozenset()
    is_uneven = Trait.SHARDED_OPTIMIZER in traits and Trait.SHARDED_PARAMETERS not in traits
    if not is_uneven and sizes.get("trainable_bytes"):
        return sizes.get("optimizer_bytes", 0) / sizes["trainable_bytes"]
    return None


def _divide_state(
    inputs: Inputs, mechanism: Mechanism, values: Mapping[str, float]
) -> dict[str, float]:
    traits = mechanism.traits
    stages = values.get("stages", 1)
    shards = values.get("shards", values["workers"])
    ratio = find_optimizer_ratio(inputs, values["size"])
    if ratio is None:
        # Adam has two moments. With 16-bit weights, these and a master copy have 32 bits.
        ratio = 6 if inputs.has_half_precision else 2
    parameters = values["weights"] / stages
    gradients = values["size"] / stages
    optimizer = 0.0 if Trait.SERVER in traits else ratio * gradients
    if Trait.SHARDED_OPTIMIZER in traits:
        optimizer /= shards
    if Trait.SHARDED_PARAMETERS in traits:
        gradients /= shards
        if values.get("reshard", True):
            parameters /= shards
    return {"parameters": parameters, "gradients": gradients, "optimizer": optimizer}


def _count_held_passes(values: Mapping[str, float]) -> float:
    """Return the activations on the first stage, relative to a pass through the whole model."""
    if "microbatches" not in values:
        return 1.0
    stages = values["stages"]
    # No schedule keeps all stages busy with fewer.
    in_flight = values.get("in_flight", min(stages, values["microbatches"]))
    microbatch = values["accumulation"] / values["microbatches"]
    return in_flight * microbatch / (stages * values.get("chunks", 1))
