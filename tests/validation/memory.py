"""The memory and the verdicts of spn predict against peaks that others measured."""

import json
import tempfile
from collections import Counter
from functools import cache
from pathlib import Path
from typing import NamedTuple

import numpy as np

import spn
from tests.validation.plans import VOCABULARY, describe_sailor, group_by
from tests.validation.published import like, read_table

VERDICTS = ("fits", "tight", "unlikely to fit", "does not fit", "unknown")


def describe(kind, layers, hidden, heads, **others):
    sizes = {"num_hidden_layers": layers, "hidden_size": hidden, "num_attention_heads": heads}
    return {"model_type": kind, **sizes, **others}


# Megatron's GPT has the keys of GPT-2, but not these defaults of its class in transformers.
MEGATRON = {"activation_function": "gelu", "n_positions": 0}
GROUPED = {"num_key_value_heads": 8, "vocab_size": 32000}
# The models are those of arXiv 2010.11929, 2301.03988, 2310.06825, 2401.04088, 2307.09288 and 2205.01068.
SHAPES = {
    "vit_b_16": describe("vit", 12, 768, 12, image_size=224, patch_size=16),
    "gpt_bigcode-santacoder": describe(
        "gpt_bigcode", 24, 2048, 16, multi_query=True, vocab_size=49280, n_positions=2048
    ),
    "Mistral-7B-v0.1": describe("mistral", 32, 4096, 32, intermediate_size=14336, **GROUPED),
    "Mixtral-8x7B-Instruct-v0.1": describe(
        "mixtral",
        32,
        4096,
        32,
        intermediate_size=14336,
        num_local_experts=8,
        num_experts_per_tok=2,
        **GROUPED,
    ),
    "Llama-2-70b-hf": describe("llama", 80, 8192, 64, intermediate_size=28672, **GROUPED),
    "opt-350m": describe(
        "opt", 24, 1024, 16, ffn_dim=4096, vocab_size=50272, n_positions=2048, dropout=0.1
    ),
}


class Point(NamedTuple):
    source: str
    basis: str
    label: str
    measured: float | None  # None if the run did not finish
    row: dict
    baseline: float


def estimate(mechanism, workers, params, shape=None):
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "config.json").write_text(json.dumps(shape))
        table = spn.predict(
            [folder] if shape else [], mechanism=mechanism, workers=workers, params=params
        )
    return table.to_dict()["rows"][0]


def estimate_from_shape(source, label, measured, mechanism, workers, params, shape):
    """The baseline is the usual rule of thumb: the state of the update, without activations."""
    row = estimate(mechanism, workers, params, shape)
    state = estimate(mechanism, workers, params | {"update_memory": 0}, shape)["update_memory"]
    basis = "shape alone" if params.get("flash_attention", True) else "shape alone, scores kept"
    return Point(source, basis, label, measured, row, state)


def compare_l40s():
    mechanisms = {"fsdp_full_shard": "fsdp", "fsdp_shard_grad_op": "zero2"}
    for run in read_table("memory_ddp_fsdp_l40s.csv"):
        if not run.peak_gib:
            continue
        label = f"{run.model}, {run.mechanism}, batch {run.batch_per_gpu}"
        setup = mechanisms.get(run.mechanism, "ddp"), run.gpus
        params = {"dtype": "fp32", "batch": run.batch_per_gpu, "memory": "48 GB"}
        measured = run.peak_gib * 2**30
        if run.model in SHAPES:
            yield estimate_from_shape("L40S", label, measured, *setup, params, SHAPES[run.model])
        if (first := like(run, "model")) is not run:
            peak = first.peak_gib * 2**30
            params |= {
                "parameters": run.parameters,
                "peak_memory": peak,
                "peak_batch": first.batch_per_gpu,
            }
            baseline = peak * run.batch_per_gpu / first.batch_per_gpu
            yield Point("L40S", "smallest run", label, measured, estimate(*setup, params), baseline)


def compare_a100():
    """The source trains in pure bf16 on packed sequences, and adapts the four attention matrices."""
    for run in read_table("memory_fsdp_finetuning_a100.csv"):
        label = f"{run.model}, {run.tuning}, {run.gpus} × {run.batch_per_gpu}"
        shape = SHAPES[run.model]
        common = {"batch": run.batch_per_gpu, "memory": "80 GiB"}
        params = common | {"dtype": "bf16", "master_weights": False, "recompute": True}
        params["sequence"] = shape.get("n_positions", 4096)
        if run.tuning == "lora":
            params["parameters"] = (
                16 * shape["num_hidden_layers"] * (6 * shape["hidden_size"] + 2048)
            )
        yield estimate_from_shape(
            "A100", label, run.peak_bytes or None, "fsdp", run.gpus, params, shape
        )
        sharded = like(run, "model tuning gpus")
        if run.gpus > 1 and sharded is not run and sharded.peak_bytes:
            peak = {"peak_memory": sharded.peak_bytes, "peak_batch": sharded.batch_per_gpu}
            row = estimate("fsdp", run.gpus, params | peak | {"peak_workers": run.gpus}, shape)
            baseline = sharded.peak_bytes * run.batch_per_gpu / sharded.batch_per_gpu
            yield Point("A100", "sharded run and shape", label, run.peak_bytes, row, baseline)
        first = like(run, "model tuning")
        if first is run or not first.peak_bytes:
            continue
        # Between steps, a device holds the weights and Adam's two moments. Adapters are negligible.
        sizes = {"size": first.allocated_bytes / 3}
        if run.tuning == "lora":
            sizes = {"size": 1, "weights": first.allocated_bytes}
        peak = {"peak_memory": first.peak_bytes, "peak_batch": first.batch_per_gpu}
        rows = {
            "smallest run": estimate("fsdp", run.gpus, common | sizes | peak),
            "smallest run and shape": estimate("fsdp", run.gpus, params | peak, shape),
        }
        baseline = first.peak_bytes * run.batch_per_gpu / first.batch_per_gpu
        yield from (
            Point("A100", basis, label, run.peak_bytes, row, baseline)
            for basis, row in rows.items()
        )


def compare_sailor():
    first, *_ = runs = read_table("sailor_plans_gh200.csv")
    for run in runs:
        label = f"{run.dp} × {run.pp} nodes, batch {run.micro_batch}"
        profile, _ = describe_sailor(run)
        params = {name: profile[name] for name in ("tensor", "batch", "global_batch", "stages")}
        params["memory"] = "96 GiB"
        setup = "1f1b", 4 * run.nodes
        for attention in ({}, {"flash_attention": False}):
            own = params | {"dtype": "fp32", "sequence": 2048} | attention
            yield estimate_from_shape(
                "Sailor", label, run.memory_bytes, *setup, own, SHAPES["opt-350m"]
            )
        if run is not first:
            params |= {name: profile[name] for name in ("size", "activation_memory")}
            params |= {"peak_memory": first.memory_bytes, "peak_batch": first.micro_batch}
            baseline = first.memory_bytes * run.micro_batch / run.pp
            yield Point(
                "Sailor",
                "smallest run",
                label,
                run.memory_bytes,
                estimate(*setup, params),
                baseline,
            )


def compare_zero_bubble():
    for run in read_table("zerobubble_pipeline_schedules.csv"):
        if run.schedule == "1F1B":
            shape = describe(
                "gpt2",
                run.layers,
                run.hidden,
                run.heads,
                vocab_size=VOCABULARY,
                dropout=0.1,
                **MEGATRON,
            )
            params = {
                "dtype": "fp16",
                "sequence": 1024,
                "batch": run.micro_batch,
                "memory": "80 GiB",
            }
            params["global_batch"] = run.micro_batch * run.microbatches
            label = f"{run.model}, {run.microbatches} micro-batches"
            for attention in ({}, {"flash_attention": False}):
                own = params | attention
                yield estimate_from_shape(
                    "Zero Bubble", label, run.memory_gb * 2**30, "1f1b", run.stages, own, shape
                )


@cache
def list_points():
    return [*compare_l40s(), *compare_a100(), *compare_sailor(), *compare_zero_bubble()]


def tabulate_errors():
    rows = []
    points = sorted((p for p in list_points() if p.measured), key=lambda p: "alone" in p.basis)
    for group in group_by(points, lambda p: (p.source, p.basis)):
        ours = np.array([p.row["memory"] / p.measured - 1 for p in group])
        baseline = np.mean([abs(p.baseline / p.measured - 1) for p in group])
        errors = f"{abs(ours).mean():.1%}", f"{max(ours, key=abs):+.0%}", f"{baseline:.1%}"
        covered = sum(p.row["memory_low"] <= p.measured <= p.row["memory_high"] for p in group)
        widths = [(p.row["memory_high"] - p.row["memory_low"]) / p.row["memory"] for p in group]
        half_width = f"{np.median(widths) / 2:.0%}"
        rows.append((group[0].source, group[0].basis, len(group), *errors, covered, half_width))
    scores = "mean error", "worst", "baseline", "in the range", "median half-width"
    return ("data", "from", "points", *scores), rows


def tabulate_verdicts():
    rows = []
    for group in group_by(list_points(), lambda p: (p.basis, bool(p.measured))):
        outcome, wrong = (
            ("ran", "does not fit") if group[0].measured else ("ran out of memory", "fits")
        )
        counts = Counter(p.row["memory_verdict"] for p in group)
        labels = "; ".join(p.label for p in group if p.row["memory_verdict"] == wrong)
        rows.append((group[0].basis, outcome, *(counts[v] for v in VERDICTS), labels or "none"))
    return ("from", "the job", *VERDICTS, "wrong verdicts"), sorted(rows)
