"""The time of a pass that has never run, from the model's shape and the device's peak rate.

The method is to count floating-point operations. A device achieves only a share of its peak rate,
the *model FLOPs utilisation* (``mfu``), so::

    seconds = tokens * operations per token / (devices * peak_flops * mfu)

A dense transformer needs about 6 operations per parameter and token. With 7 billion parameters,
4,096 tokens, 312 TFLOP/s and an mfu of 0.45, a pass takes about 1.2 s.
"""

from dataclasses import replace

from spn.sgd import empirical
from spn.sgd.hardware.cluster import DEFAULT_LOCAL_BANDWIDTH
from spn.sgd.model.inputs import Inputs


def advise_step_time(inputs: Inputs) -> str:
    """Say how to give the time of a pass, or what an estimate of it lacks."""
    advice = "add a recording or -p compute=TIME"
    missing = _find_missing(inputs)
    return f"{advice}. For a rough estimate, give {missing}" if missing else advice


def _find_missing(inputs: Inputs) -> str:
    """Name the first input that the estimate lacks, or return "" if it has all."""
    terms = inputs.terms
    if not (terms.shape and terms.shape.is_understood):
        return "the config.json of a known architecture"
    if terms.offload:
        return "-p offload=false, since the copies from the host cannot be estimated"
    if not terms.hidden_bytes:
        return "-p batch=N -p sequence=N"
    if not (terms.peak_flops or inputs.cluster.peak_flops):
        if inputs.cluster.name:
            return "the peak rate of a device as -p peak_flops=N"
        return "a preset as --cluster, or -p peak_flops=N"
    # In 32 bits, an A100 has a half or a sixteenth of its rate, with or without TF32.
    if not (terms.peak_flops or inputs.has_half_precision):
        return "-p dtype=bf16, or the rate in 32 bits as -p peak_flops=N"
    if inputs.tensor > inputs.per_node:
        return "a tensor degree of at most per_node"
    return ""


def estimate_compute(inputs: Inputs, *, adds_recomputation: bool = False) -> Inputs:
    """Add ``compute``, ``mfu`` and ``peak_flops`` to the inputs, unless something is missing.

    A weight takes two operations per token in the forward pass, two for the gradient of its input
    and, if it is trained, two for its own gradient. Causal attention is counted as by Kaplan et al.
    (2020), arXiv:2001.08361, table 1.

    With `adds_recomputation`, the result describes the same job with recomputed activations.
    """
    if adds_recomputation:
        inputs = inputs.with_terms(recompute=True)
    if _find_missing(inputs):
        return inputs
    terms = inputs.terms
    shape = terms.shape
    peak_flops = terms.peak_flops or inputs.cluster.peak_flops
    assert shape and peak_flops and terms.sample_tokens
    trained_share = (terms.parameters or shape.parameters) / shape.parameters
    # Of a mixture of experts, only the active parameters compute. A share above 1 means that the
    # user counts more parameters than the shape shows.
    forward_products = 2 * shape.active * max(1, trained_share)
    forward_attention = 2 * shape.layers * shape.queries * terms.sample_tokens
    operations = (2 + min(1, trained_share)) * forward_products + 3 * forward_attention
    mfu = terms.mfu or inputs.cluster.mfu or empirical.MFU
    # By its definition, mfu does not count repeated work.
    if adds_recomputation or (terms.recompute and not terms.mfu):
        mfu *= operations / (operations + forward_products + forward_attention)
    seconds = inputs.batch * terms.sample_tokens * operations / (inputs.tensor * peak_flops * mfu)

    # A tensor-parallel layer waits for two all-reduces in each direction (arXiv:1909.08053).
    # Recomputation repeats the forward ones. A ring of n devices sends 2 (1 - 1/n) of the bytes.
    all_reduces = shape.layers * (6 if terms.recompute else 4)
    rate = inputs.cluster.node.bandwidth if inputs.cluster.node else DEFAULT_LOCAL_BANDWIDTH
    sent_bytes = all_reduces * 2 * (1 - 1 / inputs.tensor) * terms.hidden_bytes
    seconds += sent_bytes / (inputs.settings.local_bandwidth or rate)

    derived = {"compute", "mfu", "peak_flops"} - terms.to_dict().keys()
    inputs = inputs.with_params({"compute": seconds}).with_terms(mfu=mfu, peak_flops=peak_flops)
    return replace(inputs, derived=inputs.derived | derived)
