"""Recordings of one H200, and its steps alone and as one of eight workers on an emulated link."""

import json
from functools import cache
from pathlib import Path

import numpy as np

import spn

FOLDER = Path(__file__).parents[1] / "data/traces/h200"
EXAMPLES = Path(__file__).parents[2] / "examples"
TRUTH = [json.loads(x) for x in (FOLDER / "truth.jsonl").read_text(encoding="utf-8").splitlines()]
TITLES = "run", "points", "mean error", "worst", "formula", "covered", "error of the peak memory"
MECHANISMS = {"alone": "alone", "all-reduce": "DDP", "fsdp": "FSDP"}


@cache
def read(name):
    return spn.read_profile((EXAMPLES if name == "gpt2" else FOLDER) / name)


def list_runs(name, mechanism):
    """Return the runs of a job. Only the first of those on one GPU has the recorded settings."""
    runs = [run for run in TRUTH if (run["name"], run["mechanism"]) == (name, mechanism)]
    return runs[:1] if mechanism == "alone" else [run for run in runs if run["workers"] == 8]


def predict(run):
    options = {"workers": run["workers"], "params": {"per_node": 1, "contention": 0}}
    if run["mechanism"] != "alone":
        options |= {"mechanism": run["mechanism"], "bandwidth": min(run["gbit"], 1e5) * 1e9 / 8}
    (row,) = spn.predict(read(run["name"]), **options, seed=1, explain=False, n_jobs=1).rows
    return row.measures


def apply_formula(run):
    alone = list_runs(run["name"], "alone")[0]["step_s"]
    transfer = 8e-9 * run["sent_bytes"] / run.get("gbit", 1)
    before = alone * (1 - 2 / 3 / run["accumulate"]) if run["mechanism"] == "all-reduce" else 0
    return max(alone, before + transfer)


def score(run):
    measures, real = predict(run), run["step_s"]
    step = measures["step_time"]
    memory = measures["memory"].value / run["peak_bytes"] - 1
    return (
        step.value / real - 1,
        apply_formula(run) / real - 1,
        step.low <= real <= step.high,
        memory,
    )


def tabulate():
    names = dict.fromkeys(run["name"] for run in TRUTH)
    for mechanism, label in MECHANISMS.items():
        scores = np.array([score(run) for name in names for run in list_runs(name, mechanism)])
        error, formula, _, memory = (f"{x:.1%}" for x in np.abs(scores).mean(axis=0))
        worst, covered = f"{max(scores[:, 0], key=abs):+.0%}", int(scores[:, 2].sum())
        yield label, len(scores), error, worst, formula * (label != "alone"), covered, memory
