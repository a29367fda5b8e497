"""Published runs predicted by `spn.predict` with its defaults, with and without smaller runs.

Usage: ``python -m tests.validation.scaling [WORD ...]`` prints every point of the tasks whose titles
contain a word. The tables are found as in published.py.
"""

import json
import math
import sys
from collections import defaultdict
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass
from functools import partial

import numpy as np
import pandas as pd

import spn
from tests.validation.published import like, read_table

TITLES = "task", "points", "mean error", "baseline", "covered", "median half-width", "three seeds"
SEEDS = 1, 2, 3
SIZES = {"bert": 440e6, "cifar10": 44.8e6, "imagenet": 102e6}


@dataclass(frozen=True)
class Request:
    """Arguments of `spn.predict`, with the measured and the baseline's step time by workers."""

    name: str
    options: dict
    measured: dict[int, float]
    baseline: dict[int, float]


def group(rows, *columns):
    groups = defaultdict(list)
    for row in rows:
        groups[" ".join(str(getattr(row, column)) for column in columns)].append(row)
    return groups.items()


def time_ring(params, workers):
    """Return the time of an all-reduce within the nodes and between them, at the nominal rates."""
    local = min(workers, params["per_node"])
    between = (1 - local / workers) / params["bandwidth"]
    return 2 * params["size"] * ((1 - 1 / local) / params["local_bandwidth"] + between)


def request_series(name, params, times, small, large, mechanism="all-reduce"):
    """Predict the `large` runs from one device and the `small` runs."""
    options = {"mechanism": mechanism, "params": params | {"compute": times[1]}}
    if small:
        options["measured"] = {n: times[n] for n in small}
    last = max(small, default=1)
    baseline = {n: times[last] + time_ring(params, n) - time_ring(params, last) for n in large}
    return Request(name, options, {n: times[n] for n in large}, baseline)


def list_scaling_series(*, with_runs):
    for name, rows in group(read_table("scaling_series.csv"), "source", "job"):
        names = "per_node", "local_bandwidth", "bandwidth", "overlap"
        params = {n: getattr(rows[0], n) for n in names} | {"size": rows[0].size_bytes}
        small = [r.workers for r in rows if with_runs and r.role == "small"]
        large = [r.workers for r in rows[1:] if r.role == "large" or not with_runs]
        yield request_series(name, params, {r.workers: r.step_s for r in rows}, small, large)


def read_settings(row):
    """Return the parameters of a run in scaling_series_more.csv."""
    names = "size", "per_node", "local_bandwidth", "bandwidth"
    settings = {name: getattr(row, name) for name in names if getattr(row, name)}
    for option in row.options.split():
        name, text = option.split("=")
        settings[name] = json.loads(text)
    return settings


def time_transfers(row):
    """Return the seconds for which a step uses its links at their nominal rates."""
    params = {"local_bandwidth": math.inf, "delay": 0} | read_settings(row)
    if row.kind == "pipeline":
        messages = params["microbatches"] + params["stages"] - 1
        return messages * (params["activation"] / params["bandwidth"] + params["delay"])
    if row.mechanism == "sync-ps":
        remote_nodes = math.ceil(row.workers / row.per_node) - 1
        return 2 * remote_nodes * row.size / params["shards"] / row.bandwidth
    return time_ring(params, row.workers) + 2 * (row.workers - 1) * params["delay"]


def request_run(name, known, row):
    """Predict a row from the `known` ones. The baseline adds the change in work and transfers."""
    base = known[0]
    last = known[-1]
    params = read_settings(row)
    baseline = last.step_s + time_transfers(row) - time_transfers(last)
    if base.workers == 1:
        per_sample = base.step_s / read_settings(base).get("batch", 1)
        params["compute"] = per_sample * params.get("batch", 1)
        baseline += params["compute"] - per_sample * read_settings(last).get("batch", 1)
        known = known[1:]
    options = {"mechanism": row.mechanism, "params": params}
    if known:
        runs = pd.DataFrame(map(read_settings, known))
        changed = [column for column in runs if (runs[column] != params[column]).any()]
        options["measured"] = runs[changed].assign(
            workers=[r.workers for r in known], step_time=[r.step_s for r in known]
        )
    return Request(name, options, {row.workers: row.step_s}, {row.workers: baseline})


def list_more_series(*, with_runs):
    given = ("base", "small") if with_runs else ("base",)
    scored = ("large",) if with_runs else ("small", "middle", "large")
    for name, rows in group(read_table("scaling_series_more.csv"), "source", "job"):
        known = [row for row in rows if row.role in given]
        yield from (request_run(name, known, row) for row in rows if row.role in scored)


def list_pollux(*, with_runs):
    """Yield the batch sizes that are not in the scaling series, on full nodes."""
    used = {r.job for r in read_table("scaling_series.csv")}
    for name, rows in group(read_table("pollux_osdi21_step_times.csv"), "app", "local_bsz"):
        times = {
            r.num_replicas: r.step_time_s for r in rows if r.num_replicas in (1, 4 * r.num_nodes)
        }
        if name not in used and {1, 4, 8, 32, 64} <= times.keys():
            params = {"size": SIZES[rows[0].app], "per_node": 4}
            params |= {"local_bandwidth": 16e9, "bandwidth": 6.25e9}
            sizes = ([4, 8], [32, 64]) if with_runs else ([], [4, 8, 32, 64])
            yield request_series(name, params, times, *sizes)


def list_byteps():
    table = [r for r in read_table("hkbu_ddl_benchmarks_2020.csv") if r.method == "BSP-PS"]
    for name, rows in group(table, "network"):
        params = {"size": 102e6, "per_node": 4, "shards": "nodes", "local_bandwidth": 16e9}
        params["bandwidth"] = 1.25e9 if name.startswith("10GbE") else 12.5e9
        times = {r.gpus: r.gpus * r.batch_size_per_gpu / r.samples_per_s for r in rows}
        yield request_series(name, params, times, [4, 8], [16, 32], "sync-ps")


def list_nanotron():
    """The global batch is fixed. The baseline is linear scaling of the last run."""
    table = [r for r in read_table("nanotron_3d_h100.csv") if r.pp == r.tp == 1]
    for name, rows in group(table, "model", "zero", "micro_batch"):
        if len(rows) <= 2:
            continue
        times = {r.dp: r.global_batch * 4096 / r.tokens_per_s for r in rows}
        small = {r.dp: times.pop(r.dp) for r in rows[:2]}
        params = {"size": 4 * 1.34e9, "batch": rows[0].micro_batch, "global_batch": 256}
        params |= {"per_node": 8, "bandwidth": 400e9, "local_bandwidth": 450e9}
        mechanism = "zero1" if rows[0].zero else "all-reduce"
        last = rows[1].dp
        linear = {n: small[last] * last / n for n in times}
        yield Request(
            name, {"mechanism": mechanism, "params": params, "measured": small}, times, linear
        )


def list_llmfoundry():
    for name, (first, *others) in group(read_table("llmfoundry_fsdp_scaling.csv"), "model"):
        run = {"workers": first.gpus, "tokens_per_s": first.tokens_per_s}
        run |= {"batch": first.micro_batch, "accumulation": first.accumulation}
        for _, rows in group(others, "micro_batch", "accumulation"):
            params = {"size": 2 * first.parameters, "layers": first.layers, "sequence": 2048}
            params |= {"per_node": 8, "bandwidth": 200e9, "local_bandwidth": 300e9}
            params |= {"batch": rows[0].micro_batch, "accumulation": rows[0].accumulation}
            options = {"mechanism": "fsdp", "params": params, "measured": pd.DataFrame([run])}
            tokens = 2048 * rows[0].global_batch / rows[0].gpus
            measured = {r.gpus: tokens * r.gpus / r.tokens_per_s for r in rows}
            linear = dict.fromkeys(measured, tokens * first.gpus / first.tokens_per_s)
            yield Request(name, options, measured, linear)


def list_diloco():
    size = 4 * 30_846_720
    for r in read_table("diloco_shaped_links.csv"):
        if r.algorithm == "diloco" and r.repeat == 0 and r.mbit_per_s:
            compute = like(r, "algorithm").compute_ms / 1e3
            rate = r.mbit_per_s * 1e6 / 8
            params = {"compute": compute, "size": size, "period": r.period, "bandwidth": rate}
            yield Request(
                f"{r.mbit_per_s} Mbit/s, period {r.period}",
                {"mechanism": "diloco", "params": params},
                {4: r.round_ms / r.period / 1e3},
                {4: compute + 1.5 * size / rate / r.period},
            )


def list_cmdare():
    """The source gives neither sizes nor rates. The baseline is linear scaling of the last run."""
    for name, rows in group(read_table("cmdare_async_ps_scaling.csv"), "gpu", "num_ps", "model"):
        times = {r.workers: r.workers / r.throughput_steps_per_s for r in rows}
        options = {"mechanism": "async-ps", "measured": {n: times[n] for n in (1, 2, 4)}}
        options["params"] = {"size": "2 MB", "shards": rows[0].num_ps}
        yield Request(name, options, {n: times[n] for n in (6, 8)}, dict.fromkeys((6, 8), times[4]))


TASKS = {
    "scaling series, from one device": partial(list_scaling_series, with_runs=False),
    "scaling series, with small runs": partial(list_scaling_series, with_runs=True),
    "more series, from the smallest run": partial(list_more_series, with_runs=False),
    "more series, with small runs": partial(list_more_series, with_runs=True),
    "Pollux, other batch sizes, from one device": partial(list_pollux, with_runs=False),
    "Pollux, other batch sizes, with small runs": partial(list_pollux, with_runs=True),
    "HKBU, a server on each node, with small runs": list_byteps,
    "nanotron, data parallel, from the two smallest runs": list_nanotron,
    "llm-foundry, FSDP, from the smallest run": list_llmfoundry,
    "DiLoCo, from one device": list_diloco,
    "CM-DARE, asynchronous servers, from 1, 2 and 4 workers": list_cmdare,
}


def predict(request, seed):
    workers = list(request.measured)
    table = spn.predict(workers=workers, seed=seed, n_jobs=1, explain=False, **request.options)
    points = []
    for n, row in zip(workers, table.rows, strict=True):
        step = row.measures["step_time"]
        times = step.value, step.low, step.high, request.baseline[n]
        errors = [time / request.measured[n] - 1 for time in times]
        width = (step.high - step.low) / step.value / 2
        in_node = n <= request.options["params"].get("per_node", 1)
        points.append(
            (request.name, n, *errors, step.low <= request.measured[n] <= step.high, width, in_node)
        )
    return points


def score(title, seed=1):
    """Return a record for each point, with errors relative to the measured step time."""
    with ProcessPoolExecutor(2) as pool:
        parts = pool.map(partial(predict, seed=seed), TASKS[title]())
        points = [point for part in parts for point in part]
    names = "name,workers,error,low,high,baseline,covered,width,in_node"
    return np.rec.fromrecords(points, names=names)


def summarise(title, points):
    width = f"{np.median(points.width):.0%}"
    errors = (f"{abs(x).mean():.1%}" for x in (points.error, points.baseline))
    return title, len(points), *errors, f"{points.covered.mean():.0%}", width


def pool_series(scores):
    """Return the points of the rows that pool the two files of scaling series."""

    def pool(word):
        parts = [points for title, points in scores.items() if word in title]
        return np.concatenate(parts).view(np.recarray)

    both = pool("series")
    return {
        "both sets of series": both,
        "of these, within a node": both[both.in_node],
        "of these, with small runs": pool("series, with small runs"),
    }


def tabulate():
    """Return the rows for the first seed, with the range of the mean error if they are calibrated."""
    first = {title: score(title, SEEDS[0]) for title in TASKS}
    calibrated = [title for title in TASKS if any("measured" in r.options for r in TASKS[title]())]
    others = [first | {title: score(title, seed) for title in calibrated} for seed in SEEDS[1:]]
    by_seed = [scores | pool_series(scores) for scores in (first, *others)]
    rows = []
    for title, points in by_seed[0].items():
        errors = [abs(scores[title].error).mean() for scores in by_seed]
        error_range = f"{100 * min(errors):.1f} to {max(errors):.1%}"
        is_repeated = title in calibrated or title not in TASKS
        rows.append((*summarise(title, points), error_range if is_repeated else ""))
    return rows


if __name__ == "__main__":
    for title in TASKS:
        if any(word in title for word in sys.argv[1:] or [""]):
            points = score(title)
            for p in points:
                interval = f"{p.low:+.0%} to {p.high:+.0%}"
                print(
                    f"{p.name}, {p.workers}: {p.error:+.0%} ({interval}), baseline {p.baseline:+.0%}"
                )
            print(*summarise(title, points), sep=" | ", flush=True)
