"""Public GPU jobs with a trace, and a measurement at another size or setting.

docs/validation.md gives the sources. Each trace is in a folder of its name under $SPN_PUBLIC_TRACES.
"""

import os
import tempfile
from pathlib import Path

import numpy as np

import spn

FOLDER = Path(os.environ.get("SPN_PUBLIC_TRACES", "../public-traces"))
VIT = {"size": 95.33e6, "bandwidth": 100e9}
UNET = {"size": 467.9e6, "bandwidth": 25e9, "per_node": 4, "local_bandwidth": 300e9}
# trace, job, change, measured milliseconds by workers
PAIRS = [
    ("nsys-vit-1gpu", VIT, {}, {2: 132.2}),
    ("nsys-vit-2gpu", VIT, {"bucket": "5MiB"}, {2: 133.6}),
    ("nsys-unet-1gpu", UNET, {}, {4: 124, 16: 152, 32: 154, 64: 156, 128: 158}),
    ("deepspeed-zero1", {}, {"overlap": "true"}, {8: 332.8}),
    ("deepspeed-zero2-overlap", {}, {"overlap": "false"}, {8: 345.9}),
    ("nsys-vit-2gpu-bucket5", VIT, {"bucket": "25MiB"}, {2: 131.2}),
    ("nsys-unet-4gpu", UNET, {}, {8: 69.8}),
    ("nsys-unet-4gpu-nobroadcast", UNET, {"bucket": "100MiB"}, {4: 48.6, 8: 68.5}),
]


def ring_time(workers, size=0, bandwidth=1, per_node=1, local_bandwidth=1):
    peers = min(workers, per_node)
    return 2 * size * ((1 - 1 / peers) / local_bandwidth + (1 - peers / workers) / bandwidth)


def predict(files, workers, **options):
    return spn.predict(files, workers=workers, seed=1, explain=False, n_jobs=1, **options)


def score_pairs():
    """Yield a label, the workers, the measurement, the estimate, and the two formulas' values."""
    for name, job, change, measured in PAIRS:
        prediction = predict(list((FOLDER / name).iterdir()), list(measured), params=job | change)
        label = ", ".join([name, *map("=".join, change.items())])
        steps = [step.duration for step in prediction.job.steps]
        for row, (workers, time) in zip(prediction.rows, measured.items(), strict=True):
            added = ring_time(workers, **job) - ring_time(prediction.job.workers, **job)
            formulas = np.mean(steps) + added, np.median(steps) + added
            yield label, workers, time / 1e3, row.measures["step_time"], formulas


def score_pipelines():
    """Predict whole jobs from their first replica. The baseline is the bubble formula."""
    import pandas as pd

    own = Path(__file__).parents[1] / "data/traces/unequal_lengths"
    for workers, seconds in np.loadtxt(f"{own}.csv", delimiter=",", skiprows=1):
        yield score_pipeline("our unequal lengths", own, int(workers), seconds, 2)
    for name in ("ST", "SE"):
        records = pd.read_parquet(FOLDER / f"bytedance-{name}/trace-{name}.parquet")
        steps = records.assign(end=records.start_ts + records.duration).groupby("step")
        seconds = (steps.end.max() - steps.start_ts.min()).mean()
        with tempfile.TemporaryDirectory() as folder:
            records[records.dp_rank == 0].to_parquet(f"{folder}/replica.parquet")
            workers, stages = map(int, records[["rank", "stage"]].nunique())
            yield score_pipeline(f"bytedance-{name}", folder, workers, seconds, stages, unit="s")


def score_pipeline(label, folder, workers, seconds, stages, **options):
    prediction = predict(folder, workers, params={"stages": stages}, **options)
    job = prediction.job
    passes = job.settings["microbatches"]
    work = [np.mean([step.local for step in stage]) / passes for stage in job.stages]
    formula = sum(work) + (passes - 1) * max(work)
    return label, workers, seconds, prediction.rows[0].measures["step_time"], (formula,)


def tabulate(scores, baselines):
    """Return the titles and rows of a table in milliseconds."""
    rows = []
    errors = []
    widths = []
    covered = 0
    for label, workers, measured, estimate, formulas in scores:
        errors.append(np.array([estimate.value, *formulas]) / measured - 1)
        covered += estimate.low <= measured <= estimate.high
        widths.append((estimate.high - estimate.low) / estimate.value / 2)
        times = (
            f"{1e3 * estimate.value:.0f} ({1e3 * estimate.low:.0f} to {1e3 * estimate.high:.0f})"
        )
        rows.append(
            (label, workers, f"{1e3 * measured:.4g}", times, *(f"{e:+z.1%}" for e in errors[-1]))
        )
    means = (f"{error:.1%}" for error in np.abs(errors).mean(axis=0))
    coverage = f"{covered} of {len(rows)} covered, median half-width {np.median(widths):.0%}"
    rows.append(("mean absolute error", "", "", coverage, *means))
    return ("trace", "workers", "measured", "predicted", "error", *baselines), rows


def time_all_reduce(size, workers, **options):
    """Return the predicted seconds of one all-reduce."""
    params = {"compute": 1e-9, "spread": 0, "layers": 1, "size": size}
    return predict((), workers, params=params, **options)["step_time"]


def score_collectives(file):
    """Compare the preset of two GH200 nodes, and a line through its ends, with more nodes."""
    import pandas as pd

    runs = pd.read_csv(file, comment="#")
    seconds = runs.pivot_table("out_of_place_us", "bytes", "nodes") / 1e6
    nodes = seconds.columns[2:].to_numpy()
    rows = []
    for size in (2**23, 2**25, 2**27, 2**30):
        curve = time_all_reduce(size, 4 * nodes, cluster="gh200-slingshot")
        line = (nodes - 1) * seconds[2][8] + 2 * (1 - 1 / nodes) * size * seconds[2][2**31] / 2**31
        errors = np.transpose([curve, line] / seconds.loc[size, nodes].to_numpy() - 1)
        rows.append((f"{size // 2**20} MiB", *(f"{a:+z.0%} ({b:+z.0%})" for a, b in errors)))
    return ("size", *(f"{n} nodes" for n in nodes)), rows
