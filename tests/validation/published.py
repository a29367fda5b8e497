"""Step times of the library's models against measurements that others have published.

Usage: ``python -m tests.validation.published [WORD ...]`` prints the Markdown section or, for the
data sets whose titles contain a word, every point. The tables are not part of the project. They are
read from the folder ``$SPN_PUBLISHED_DATA``, by default ``../shared/data``.
"""

import csv
import os
import sys
import textwrap
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from functools import cache, partial
from pathlib import Path
from statistics import fmean
from types import SimpleNamespace as Row

from scipy.optimize import brentq

import spn
from spn.sgd.empirical import CONTENTION, SPREAD

DATA = Path(os.environ.get("SPN_PUBLISHED_DATA", Path(__file__).parents[3] / "shared" / "data"))
DEFAULTS = {"spread": SPREAD, "update": 0, "apply": "det(update)"}
SECONDS_PER_BYTE = (1e-13, 1e-7)  # step times are nearly linear in the inverse of a bandwidth


@dataclass(frozen=True, kw_only=True)
class DataSet:
    """A table of measurements, and how its rows map to a model.

    The rows are grouped into series. The first row of a series calibrates it and is not scored.
    """

    title: str
    file: str
    source: str
    calibration: str  # for the reader
    remarks: str  # assumptions, and the causes of large errors
    rows: Callable[[Row], bool] = lambda r: True
    series: Callable[[Row], object] = lambda r: None
    step_time: Callable[[Row], float]  # measured, in seconds
    model: Callable[[Row], str]
    params: Callable[[Row, float], dict]  # given the calibrated unknown
    unknown: tuple[float, float] | None = None  # its range
    baseline: Callable[[Row], float]  # a formula of the same parameters, calibrated in the same way
    goal: float = 0.05  # mean absolute error


@cache
def read_table(file: str) -> list[Row]:
    """Return the rows of a table, with numbers converted."""

    def convert(text):
        try:
            return int(text) if text.isdecimal() else float(text)
        except ValueError:
            return text

    lines = [x for x in (DATA / file).read_text().splitlines() if not x.startswith("#")]
    return [Row(file=file, **{k: convert(v) for k, v in r.items()}) for r in csv.DictReader(lines)]


def like(row: Row, columns: str = "", **values) -> Row | None:
    """Return the first row that has the given values and agrees with `row` in the columns."""
    values = {c: getattr(row, c) for c in ("file", *columns.split())} | values
    return next((r for r in read_table(values["file"]) if values.items() <= vars(r).items()), None)


# --- baselines


def bubble_formula(p):
    bubble = (p.workers - 1) / getattr(p, "chunks", 1)
    bubble *= 1 - 2 * getattr(p, "deferred", 0) * p.backward_time[0] / (
        p.forward_time[0] + p.backward_time[0]
    )
    return p.compute / p.workers * (1 + bubble / p.microbatches)


def ring_formula(p):
    exchange = 2 * (1 - 1 / p.workers) * p.size / p.bandwidth
    return getattr(p, "accumulation", 1) * p.compute + exchange / getattr(p, "period", 1)


def bandwidth_formula(p):
    rate = p.bandwidth if p.workers > p.per_node else p.local_bandwidth
    return p.accumulation * (p.compute + 3 * (1 - 1 / p.workers) * p.size / rate)


def bottleneck_bound(p):
    return max(p.compute + p.update, p.workers * p.update)


def linear_scaling(p):
    return p.compute


# --- data sets


def pipeline_params(r, factor):
    profile = r if r.f_ms else like(r, "model")
    forward, backward = profile.f_ms / 1e3, (profile.b_ms + profile.w_ms) / 1e3
    own = {
        "1F1B-I": {"chunks": (r.layers + 2) // r.stages},
        "ZB-1p": {"deferred": round(profile.w_ms / 1e3 / backward, 4)},
    }
    return own.get(r.schedule, {}) | {
        "workers": r.stages,
        "microbatches": r.microbatches,
        "compute": factor * (forward + backward) * r.stages * r.microbatches,
        "layers": 1,
        "forward_time": (forward,),
        "backward_time": (backward,),
        "activation": 0,
        "delay": profile.comm_ms / 1e3,
        "blocking": r.schedule != "ZB-1p",
    }


def diloco_params(r, per_byte, payload=1.0):
    return {
        "workers": 4,
        "period": r.period,
        "size": 4 * 30_846_720,
        "compute": like(r, "algorithm").compute_ms / 1e3,
        "bandwidth": payload * r.mbit_per_s * 1e6 / 8 or 1 / per_byte,
    }


def cmdare_params(r, _, saturated=None):
    def interval(workers):
        return 1 / like(r, "gpu num_ps model", workers=workers).throughput_steps_per_s

    update = interval(saturated) if saturated else 0
    return {
        "workers": r.workers,
        "compute": interval(1) - update,
        "update": update,
        "size": 1,
    }


def dl2_params(r, per_byte):
    size, alone = r.model_size_MB * 1e6, r.tot_batch_size / like(r, "model").total_samples_per_s
    return {
        "workers": r.num_workers,
        "shards": r.num_ps,
        "sharing": "ideal",
        "size": size,
        "bandwidth": 1 / per_byte,
        "compute": r.local_comp_time_s / r.num_workers,
        "update": max(0, alone - r.local_comp_time_s - 2 * size * per_byte),
    }


def tensorflow_params(r, per_byte):
    per_node = 8 if "distributed" in r.platform else 1
    alone = like(r, "platform data model batch_size_per_gpu", gpus=per_node)
    return {
        "workers": r.gpus // per_node,
        "compute": r.batch_size_per_gpu * per_node / alone.images_per_s,
        "size": {"InceptionV3": 95e6, "VGG16": 553e6}[r.model],
        "bandwidth": 1 / per_byte,
    }


POLLUX_BATCHES = {"bert": (4, 12), "cifar10": (32, 1024), "imagenet": (20, 200)}
DILOCO = DataSet(
    title="DiLoCo, nominal link rates",
    file="diloco_shaped_links.csv",
    source="github.com/Adnan082/diloco-measured",
    calibration="period 1 on the unshaped link",
    remarks="On links limited to 200 and 50 Mbit/s, the all-reduce reaches only 90 and 80 % "
    "of that rate. With 32 or 128 steps per round, few rounds were measured, and the "
    "slow first round is among them. The calibration run shows neither effect. We "
    "score the first repetition of each run.",
    rows=lambda r: r.algorithm == "diloco" and r.repeat == 0,
    step_time=lambda r: r.round_ms / r.period / 1e3,
    model=lambda r: "diloco",
    params=diloco_params,
    unknown=SECONDS_PER_BYTE,
    baseline=ring_formula,
    goal=0.08,
)
CMDARE = DataSet(
    title="CM-DARE, asynchronous server, K80",
    file="cmdare_async_ps_scaling.csv",
    source="Li, Walls and Guo 2020, arXiv:2004.03072",
    calibration="1 worker",
    remarks="The server is never saturated.",
    rows=lambda r: r.gpu == "K80",
    series=lambda r: (r.num_ps, r.model),
    step_time=lambda r: r.workers / r.throughput_steps_per_s,
    model=lambda r: "async_ps",
    params=cmdare_params,
    baseline=bottleneck_bound,
)
HKBU = DataSet(
    title="HKBU, all-reduce",
    file="hkbu_ddl_benchmarks_2020.csv",
    source="Shi et al. 2020, arXiv:2005.13247",
    calibration="1 GPU; 8 GPUs without overlap for the bandwidth",
    remarks="ResNet-50 ran on three networks, and exchanged its gradients in three ways: "
    "after the backward pass, tensor by tensor during that pass, and in merged "
    "tensors. The net has twelve equal layers and no latency. It is presumably too "
    "slow where the real model's large gradients are ready first, and too fast where "
    "each of 161 tensors pays the latency of a collective among 32 GPUs.",
    rows=lambda r: (
        r.dnn == "ResNet-50" and r.nodes > 1 and r.method in ("BSP-A2A", "WFBP-A2A", "MG-WFBP")
    ),
    series=lambda r: r.network,
    step_time=lambda r: r.gpus * r.batch_size_per_gpu / r.samples_per_s,
    model=lambda r: "all_reduce",
    params=lambda r, per_byte: {
        "workers": r.gpus,
        "compute": r.batch_size_per_gpu / like(r, "dnn").samples_per_s,
        "size": 102.4e6,
        "bandwidth": 1 / per_byte,
        "layers": 12,
        "overlap": r.method != "BSP-A2A",
    },
    unknown=SECONDS_PER_BYTE,
    baseline=ring_formula,
)
DATA_SETS = [
    DataSet(
        title="Zero-bubble paper, pipeline schedules",
        file="zerobubble_pipeline_schedules.csv",
        source="Qi et al. 2024, arXiv:2401.10241",
        calibration="profiled passes; the first 1F1B run for a factor on them",
        remarks="The runs use three schedules: 1F1B, interleaved 1F1B, and ZB-1p, which we model "
        "as ZB-H1. We leave out ZB-2p, because the library has no net for it. A run "
        "without a profile of its own uses the profile of the first run. In the two 1F1B "
        "schedules, a stage waits while it sends (`blocking`), as in Megatron-LM without "
        "overlap. The wait has no fitted constant, but was chosen with these runs in view. "
        "Without it, the interleaved schedule is predicted 6 % too fast, and the mean "
        "error is 2.8 %.",
        rows=lambda r: r.schedule != "ZB-2p",
        series=lambda r: r.model,
        step_time=lambda r: r.microbatches * r.micro_batch / (r.stages * r.samples_per_gpu_s),
        model=lambda r: {"1F1B": "1f1b", "1F1B-I": "interleaved", "ZB-1p": "zero_bubble"}[
            r.schedule
        ],
        params=pipeline_params,
        unknown=(0.5, 2),
        baseline=bubble_formula,
        goal=0.025,
    ),
    DataSet(
        title="llm-foundry, FSDP",
        file="llmfoundry_fsdp_scaling.csv",
        source="github.com/mosaicml/llm-foundry",
        calibration="8 GPUs; nominal link rates",
        remarks="The calibration run of the 13B model has small micro-batches, and is 16 % slower"
        " per GPU than its other runs. This biases four predictions. One run of the 1B "
        "model is an outlier too. The net hides nearly all communication behind "
        "computation and allows no time for the optimizer, so it is too fast for the "
        "smallest model. The formula overlaps nothing, which happens to make up for the "
        "missing time.",
        series=lambda r: r.model,
        step_time=lambda r: r.global_batch * 2048 / r.tokens_per_s,
        model=lambda r: "fsdp",
        params=lambda r, per_sequence: {
            "workers": r.gpus,
            "per_node": 8,
            "layers": r.layers,
            "size": 2 * r.parameters,
            "compute": per_sequence * r.micro_batch,
            "accumulation": r.accumulation,
            "bandwidth": 200e9,
            "local_bandwidth": 300e9,
        },
        unknown=(0.01, 2),
        baseline=bandwidth_formula,
        goal=0.052,
    ),
    DataSet(
        title="nanotron, data parallel and ZeRO-1",
        file="nanotron_3d_h100.csv",
        source="Hugging Face, The Ultra-Scale Playbook",
        calibration="the fewest nodes; measured collectives",
        remarks="One run takes twice as long as comparable runs. Without that run, the mean error"
        " is 2.7 %. The source does not say which precision the gradients had, or whether"
        " their exchange overlapped computation. We assume four bytes per value and no "
        "overlap, which were chosen with the measurements in view.",
        rows=lambda r: r.pp == r.tp == 1,
        series=lambda r: (r.model, r.zero, r.micro_batch),
        step_time=lambda r: r.global_batch * 4096 / r.tokens_per_s,
        model=lambda r: "zero1" if r.zero else "all_reduce",
        params=lambda r, compute: {
            "workers": r.dp,
            "compute": compute,
            "accumulation": r.accumulation,
            "size": 1.34e9 * (3 if r.zero else 4),  # ZeRO-1 scatters 4 bytes and gathers 2
            "bandwidth": 1e9
            * like(
                r,
                "nodes",
                file="nanotron_collectives_h100.csv",
                collective="ReduceScatter" if r.zero else "AllReduce",
            ).gb_per_s,
        },
        unknown=(0.01, 2),
        baseline=ring_formula,
    ),
    DILOCO,
    replace(
        DILOCO,
        title="DiLoCo, less TCP headers",
        remarks="These are the same runs, but the model allows for headers: each frame of 1,514 "
        "bytes carries 1,448 bytes of data. This correction is somewhat too large, since "
        "the runs at 1 Gbit/s exceed the corrected rate.",
        params=partial(diloco_params, payload=1448 / 1514),
    ),
    CMDARE,
    replace(
        CMDARE,
        title="CM-DARE, asynchronous server, P100",
        rows=lambda r: r.gpu == "P100",
        remarks="The server saturates at about four workers. The calibration run has one worker, "
        "so it cannot reveal this limit.",
    ),
    replace(
        CMDARE,
        title="CM-DARE, P100, server calibrated",
        calibration="1 worker; 8 workers for the update time",
        remarks="The servers are modelled as one queue with a constant update time.",
        rows=lambda r: r.gpu == "P100" and r.workers < 8,
        params=partial(cmdare_params, saturated=8),
    ),
    HKBU,
    replace(
        HKBU,
        title="HKBU, synchronous servers",
        remarks="Each node has one worker and one server, and communication does not overlap "
        "computation. Over TCP, the measured exchange time grows with the number of "
        "nodes, although the bytes per link do not.",
        rows=lambda r: r.dnn == "ResNet-50" and r.nodes > 1 and r.method == "BSP-PS",
        model=lambda r: "sync_ps",
        params=lambda r, x: (
            HKBU.params(r, x)
            | {"workers": r.nodes, "shards": r.nodes, "layers": 1, "sharing": "ideal"}
        ),
        baseline=linear_scaling,
    ),
    DataSet(
        title="DL2, up to 4 servers and 4 workers",
        file="dl2_mxnet_ps_sync_speed.csv",
        source="github.com/pengyanghua/DL2",
        calibration="1 server with 1 and 2 workers",
        remarks="Servers and workers shared nodes in placements that were not recorded. In the "
        "calibration runs of ResNet-50, the server's processors were the limit, not its "
        "link.",
        rows=lambda r: 1 < max(r.num_ps, r.num_workers) <= 4 and r.total_samples_per_s > 0,
        series=lambda r: r.model,
        step_time=lambda r: r.tot_batch_size / r.total_samples_per_s,
        model=lambda r: "sync_ps",
        params=dl2_params,
        unknown=SECONDS_PER_BYTE,
        baseline=linear_scaling,
    ),
    DataSet(
        title="Horovod on CPUs, strong scaling",
        file="tflogs_horovod_cpu_scaling_stragglers.csv",
        source="github.com/andrewor14/tf-logs",
        calibration="1 worker; 2 workers for the spread",
        remarks="We use every fourth cluster size. The total batch is fixed. Up to 16 workers, "
        "the error is within about 5 %. The calibration run with two workers does not "
        "reveal the latency of messages, which grows to a third of the step at 60 "
        "workers.",
        rows=lambda r: r.run.startswith("no_") and (r.workers == 2 or r.workers % 4 == 0),
        step_time=lambda r: r.mean_step_s,
        model=lambda r: "all_reduce",
        params=lambda r, spread: {
            "workers": r.workers,
            "compute": like(r).mean_step_s / r.workers,
            "spread": spread,
            "size": 3.44e6,
        },
        unknown=(0.01, 0.5),
        baseline=linear_scaling,
    ),
    DataSet(
        title="Pollux, all-reduce on 2 to 4 nodes",
        file="pollux_osdi21_step_times.csv",
        source="github.com/petuum/adaptdl, branch osdi21-artifact",
        calibration="1 GPU at each batch size; 2 and 3 nodes at the smallest for the bandwidth",
        remarks="We use the smallest and largest batch of three models, with the same number of "
        "GPUs on every node. Runs on two nodes are slower than those on three or four, so"
        " they are calibrated separately. The measurements are noisy: placements that "
        "differ only in the order of their nodes differ by 6 to 10 % on average.",
        rows=lambda r: (
            r.local_bsz in POLLUX_BATCHES.get(r.app, ())
            and r.table == "placements"
            and r.num_nodes > 1
            and len(set(str(r.placement))) == 1
        ),
        series=lambda r: (r.app, r.num_nodes == 2),
        step_time=lambda r: r.step_time_s,
        model=lambda r: "all_reduce",
        params=lambda r, per_byte: {
            "workers": r.num_replicas,
            "compute": like(r, "app local_bsz", placement=1).step_time_s,
            "size": 4 * {"bert": 110e6, "cifar10": 11.2e6, "imagenet": 25.6e6}[r.app],
            "bandwidth": 1 / per_byte,
            "layers": 12,
        },
        unknown=SECONDS_PER_BYTE,
        baseline=ring_formula,
    ),
    DataSet(
        title="PyTorch DDP, two bucket sizes",
        file="pytorch_ddp_v100_2019.csv",
        source="github.com/pytorch/pytorch, benchmarks/distributed/ddp",
        calibration="2 GPUs; nominal link rates",
        remarks="Scaling is almost linear, so this is a weak test.",
        rows=lambda r: r.gpus > 1,
        series=lambda r: r.bucket_cap_mb,
        step_time=lambda r: r.p75_s,
        model=lambda r: "all_reduce",
        params=lambda r, compute: {
            "workers": r.gpus,
            "per_node": 8,
            "compute": compute,
            "layers": 50,
            "bucket": r.bucket_cap_mb * 2**20,
            "size": 102.4e6,
            "bandwidth": 50e9,
            "local_bandwidth": 150e9,
        },
        unknown=(0.01, 2),
        baseline=ring_formula,
    ),
    DataSet(
        title="TensorFlow 2017, synchronous",
        file="tf_benchmarks_2017.csv",
        source="TensorFlow's performance page of May 2017",
        calibration="1 and 2 GPUs, or 1 and 2 machines",
        remarks="All runs are modelled as all-reduce, which sends as many bytes as servers on the"
        " workers' nodes do. A calibration run on two GPUs cannot reveal a slow input "
        "pipeline, or that eight GPUs are not all connected directly.",
        rows=lambda r: r.gpus > (8 if "distributed" in r.platform else 1),
        series=lambda r: (r.platform, r.data, r.model, r.batch_size_per_gpu),
        step_time=lambda r: r.gpus * r.batch_size_per_gpu / r.images_per_s,
        model=lambda r: "all_reduce",
        params=tensorflow_params,
        unknown=SECONDS_PER_BYTE,
        baseline=linear_scaling,
    ),
]


# --- driver


@cache
def solve_step_time(name: str, **params) -> float:
    """Return the mean step time of a library model in seconds."""
    overlapping = {"contention": CONTENTION} if name in ("all_reduce", "zero1", "fsdp") else {}
    model = spn.load(f"sgd/{name}.spn", params=DEFAULTS | overlapping | params)
    steps = tuple(m for m in model.measures if m.name == "steps")
    method = "simulate" if name == "sync_ps" else "auto"  # ties make exact methods slow
    result = spn.solve(
        replace(model, measures=steps, properties=(), overrides=()), method, seed=1, n_jobs=1
    )
    assert result.converged, (name, params)
    return params["workers"] / result["steps"]


def calibrate(error: Callable[[float], float], limits: tuple[float, float]) -> float:
    """Return the value without error, or the better limit if there is none."""
    if error(limits[0]) * error(limits[1]) > 0:
        return min(limits, key=lambda x: abs(error(x)))
    return brentq(lambda x: round(error(x), 4), *limits, xtol=limits[0] / 1000)


def score(data: DataSet, *, baseline: bool = False) -> Iterator[tuple[Row, float]]:
    """Yield each scored row with the relative error of its predicted step time."""

    def error(row: Row, unknown: float) -> float:
        params = data.params(row, unknown)
        predicted = (
            data.baseline(Row(**params)) if baseline else solve_step_time(data.model(row), **params)
        )
        return predicted / data.step_time(row) - 1

    series: dict[object, list[Row]] = {}
    for row in filter(data.rows, read_table(data.file)):
        series.setdefault(data.series(row), []).append(row)
    for first, *others in series.values():
        unknown = data.unknown and calibrate(partial(error, first), data.unknown)
        yield from ((row, error(row, unknown)) for row in others)


def mean_error(data: DataSet, *, baseline: bool = False) -> float:
    """Return the mean absolute relative error of the step times."""
    return fmean(abs(error) for _, error in score(data, baseline=baseline))


def format_row(data: DataSet) -> str:
    errors, mean = [error for _, error in score(data)], mean_error(data)
    bold = "**" if mean > data.goal else ""
    return (
        f"| {data.title} | {data.calibration} | {len(errors)} | {bold}{mean:.1%}{bold} "
        f"| {data.goal:.1%} | {max(errors, key=abs):+.0%} "
        f"| {data.baseline.__name__.replace('_', ' ')} {mean_error(data, baseline=True):.1%} |"
    ).replace("%", " %")


def render() -> str:
    """Return the Markdown section. Raise FileNotFoundError if a table is missing."""
    remarks = (f"- *{d.title}* ({d.source}). {d.remarks}" for d in DATA_SETS)
    wrap = partial(textwrap.fill, width=100, subsequent_indent="  ", break_on_hyphens=False)
    return SECTION.format(
        rows="\n".join(map(format_row, DATA_SETS)), remarks="\n".join(map(wrap, remarks))
    )


SECTION = """\
## Published measurements

These sources have no traces. [published.py](../tests/validation/published.py) maps their columns to
the parameters of a [library model](reference/mechanisms.md) and fits at most one unknown per series.
Calibration runs are not scored. Errors are those of the step time, positive if the prediction is
too long, and bold if they miss the goal. Each baseline has the same inputs and calibration runs,
except that linear scaling uses the computation alone.
Variation, contention and update time have the defaults of `spn predict`.

| data | calibrated on | points | mean absolute error | goal | worst | baseline |
| --- | --- | --- | --- | --- | --- | --- |
{rows}

{remarks}
"""

if __name__ == "__main__":
    for data in DATA_SETS:
        if any(word in data.title for word in sys.argv[1:]):
            for row, error in score(data):
                print(f"{error:+7.1%}", *list(vars(row).values())[1:9])
            print(format_row(data), flush=True)
    if not sys.argv[1:]:
        print(render())
