"""Step times from a config.json and a preset alone, against published runs."""

import json
import tempfile
from pathlib import Path

import numpy as np

import spn
from tests.validation.memory import MEGATRON, SHAPES, describe
from tests.validation.plans import QUICK, VOCABULARY
from tests.validation.published import read_table


def score(seconds, shape, mechanism, workers, params, cluster="a100-efa", **options):
    """Return the estimate, the ends of its interval and the baseline, relative to `seconds`."""
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "config.json").write_text(json.dumps(shape | {"dtype": "bf16"}))
        options |= {"mechanism": mechanism, "workers": workers, "cluster": cluster}
        table = spn.predict(folder, params=params, **QUICK, **options)
    inputs = {entry.name: entry.value for entry in table.assumptions}
    tokens = table["global_batch"][0] * params["sequence"]
    operations = 6 * inputs.get("all parameters", inputs["parameters"]) * tokens
    baseline = operations / (0.4 * inputs["peak_flops"] * workers)
    step = table.rows[0].measures["step_time"]
    return np.array([step.value, step.low, step.high, baseline]) / seconds


def score_foundry():
    for run in read_table("llmfoundry_fsdp_scaling.csv"):
        shape = describe(
            "gpt2", run.layers, run.hidden, run.heads, vocab_size=50368, dropout=0, **MEGATRON
        )
        params = {"batch": run.micro_batch, "global_batch": run.global_batch, "sequence": 2048}
        params["recompute"] = run.recompute == "True"
        seconds = run.global_batch * 2048 / run.tokens_per_s
        yield score(seconds, shape, "fsdp", run.gpus, params, bandwidth="1600 Gbit/s")


def score_tuning():
    for run in read_table("memory_fsdp_finetuning_a100.csv"):
        shape = SHAPES[run.model]
        params = {"batch": run.batch_per_gpu, "recompute": True}
        params["sequence"] = shape.get("n_positions", 4096)
        if run.tuning == "lora":
            params["parameters"] = "13.6M"
        if run.step_s:
            yield score(run.step_s, shape, "fsdp", run.gpus, params)


def describe_layout(run, sequence):
    params = {"batch": run.micro_batch, "global_batch": run.global_batch, "tensor": run.tp}
    params["sequence"] = sequence
    devices = run.dp * run.pp * run.tp
    if run.pp > 1:
        return "1f1b", devices, params | {"stages": run.pp}
    return "zero1" if getattr(run, "zero", 0) else "ddp", devices, params


def select_evenly(runs):
    runs = [run for run in runs if run.tp <= 8 and run.dp * run.pp * run.tp <= 64]
    return [runs[i] for i in np.unique(np.linspace(0, len(runs) - 1, 20).astype(int))]


def score_vtrain(file):
    for run in select_evenly(read_table(file)):
        shape = describe(
            "gpt2", run.layers, run.hidden, run.heads, vocab_size=VOCABULARY, dropout=0, **MEGATRON
        )
        *setup, params = describe_layout(run, run.seq)
        params["recompute"] = True
        yield score(run.step_ms / 1e3, shape, *setup, params, bandwidth="800 Gbit/s")


def score_nanotron():
    """The source has no shapes. This one has the 1.34B parameters assumed for its smallest model."""
    shape = describe(
        "llama", 16, 2048, 32, intermediate_size=8192, vocab_size=131072, tie_word_embeddings=True
    )
    for run in select_evenly(r for r in read_table("nanotron_3d_h100.csv") if r.model == "1B"):
        seconds = run.global_batch * 4096 / run.tokens_per_s
        yield score(seconds, shape, *describe_layout(run, 4096), cluster="h100-efa")


def tabulate():
    sources = {
        "LLM Foundry, FSDP on A100": score_foundry(),
        "fine-tuning on A100": score_tuning(),
        "vTrain, one node of A100": score_vtrain("vtrain_3d_one_node.csv"),
        "vTrain, 64 A100": score_vtrain("vtrain_3d_many_nodes.csv"),
        "nanotron, 1B on H100": score_nanotron(),
    }
    rows = []
    for title, scores in sources.items():
        ours, low, high, baseline = np.transpose(list(scores))
        mean, baseline_mean = (f"{abs(x - 1).mean():.1%}" for x in (ours, baseline))
        worst = f"{max(ours - 1, key=abs):+.0%}"
        covered = sum((low <= 1) & (high >= 1))
        half_width = f"{np.median((high - low) / ours) / 2:.0%}"
        rows.append((title, len(ours), mean, worst, baseline_mean, covered, half_width))
    scores = "mean error", "worst", "baseline", "in the interval", "median half-width"
    return ("data", "points", *scores), rows
