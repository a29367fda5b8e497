"""Our own recordings: which traces predict which measurements, with which options."""

import csv
from dataclasses import dataclass, field, replace
from pathlib import Path

import numpy as np

import spn

DATA = Path(__file__).parents[1] / "data"


@dataclass(frozen=True)
class Series:
    """Measured throughputs: the `rows` of a CSV file, to be predicted from a glob of `traces`."""

    traces: str
    file: str
    rows: dict = field(default_factory=dict)
    options: dict = field(default_factory=dict)
    fewest: int = 2  # workers that are scored

    def files(self):
        return sorted((DATA / "traces").glob(self.traces))

    def measured(self):
        """Return the mean throughput for each number of workers."""
        lines = [x for x in (DATA / self.file).read_text().splitlines() if not x.startswith("#")]
        runs = {}
        for row in csv.DictReader(lines):
            if self.rows.items() <= row.items() and int(row["workers"]) >= self.fewest:
                rate = row["worker_steps_per_s"]
                runs.setdefault(int(row["workers"]), []).append(float(rate))
        return {workers: np.mean(runs[workers]) for workers in sorted(runs)}

    def score(self, **changes):
        """Return records of workers, measured and predicted throughput, interval and error."""
        measured = self.measured()
        options = {"workers": list(measured), "seed": 1, "explain": False} | self.options | changes
        options["params"] = self.options.get("params", {}) | changes.get("params", {})
        prediction = spn.predict(self.files(), **options)
        values = {a.name: a.value for a in prediction.assumptions}
        records = [
            (
                n := r["workers"],
                measured[n],
                r["value"],
                r["low"],
                r["high"],
                r["value"] / measured[n] - 1,
                n / apply_formula(r["mechanism"], n, values) / measured[n] - 1,
            )
            for r in prediction.to_dict()["rows"]
        ]
        assert len(records) == len(options["workers"]), prediction
        return np.rec.fromrecords(records, names="workers,measured,value,low,high,error,baseline")


def apply_formula(mechanism, workers, values):
    """Return the step time with mean times and no overlap, or NaN if an input is unknown."""
    local = values["compute"] * values.get("accumulation", 1) + values.get("update", 0)
    size = values.get("size", np.nan) * values.get("compression", 1)
    transfer = size / values.get("bandwidth", np.nan)
    ring = 2 * (1 - 1 / workers) * transfer
    match mechanism:
        case "async-ps" | "ssp":
            return max(local + 2 * transfer, workers * transfer)
        case "sync-ps":
            return local + 2 * workers * transfer
        case "gpipe" | "1f1b":
            return local / workers * (1 + (workers - 1) / values["microbatches"])
        case "fsdp":
            return local + 1.5 * ring
    return local + ring / values.get("period", 1)


def count_rankings(scores):
    """Count the correctly ranked pairs, and all pairs, whose measurements differ by over 10 %."""
    a, b = np.meshgrid(scores, scores)
    distinct = (a["workers"] == b["workers"]) & (a["measured"] > 1.1 * b["measured"])
    return (distinct & (a["value"] > b["value"])).sum(), distinct.sum()


def _gloo(case, trace, **options):
    return Series(f"torch_gloo/{trace}_r*", "torch_gloo.csv", {"case": case}, options)


def cluster_series(mechanism, trace="async-ps", bandwidth=None, **rows):
    """Select runs of examples/cluster/record.sh."""
    rows = {
        "mechanism": mechanism,
        "mbit": "50",
        "congestion": "cubic",
        "queue": "fifo",
        "order": "",
    } | rows
    options = {"mechanism": mechanism, "params": SERVERS.get(mechanism, {}), "bandwidth": bandwidth}
    return Series(f"torch_cluster/{trace}.*", "torch_cluster.csv", rows, options)


def branch_series(traced, sent):
    """Select runs of examples/cluster/branches.py by the branch that is sent first."""
    series = Series(f"tf1_branches/{traced}.*", "tf1_branches.csv", {"first": sent}, fewest=1)
    tensors = spn.read_profile(series.files()).graph.tensors
    order = sorted(tensors, key=lambda name: (not name.startswith(sent), name))
    position = [order.index(name) + 1 for name in tensors]
    return replace(
        series, options={"params": {"position": str(position), "switch_buffer": "2.5 MB"}}
    )


_WIRE = {"bandwidth": "100 Mbit/s"}
# These jobs state DDP's usual size, and so lack its small first bucket.
_BUCKET = {"bucket": "25 MiB"}
_VARIANTS = {
    "ddp_b25": {"params": _BUCKET},
    "ddp_small": {"params": {"bucket": "0.25 MiB"}},
    "accum": {"params": _BUCKET | {"accumulation": 2}},
    "fp16": {"params": _BUCKET | {"compression": 0.5}},
    "localsgd": {"mechanism": "local-sgd", "params": {"period": 4}},
}
SERVERS = {"async-ps": {}, "sync-ps": {}, "ssp": {"bound": 1}}

DATA_PARALLEL = {
    "DDP and local SGD, from the plain trace": [
        _gloo(case, "plain_w1", **options, **_WIRE) for case, options in _VARIANTS.items()
    ],
    "DDP and local SGD, from world size 1": [_gloo(c, f"{c}_w1", **_WIRE) for c in _VARIANTS],
    "DDP and local SGD, from world size 2": [_gloo(c, f"{c}_w2") for c in _VARIANTS],
}
SHARDED = {
    "ZeRO-1, FSDP and pipelines, from world size 2": [
        *(_gloo(case, f"{case}_w2") for case in ("zero1", "fsdp2")),
        *(_gloo(case, f"{case}_w2", **_WIRE) for case in ("gpipe", "1f1b")),
    ]
}
RANK_ZERO = {
    name: [Series(f"torch_gloo/{case}_w2_r0*", "torch_gloo.csv", {"case": case}) for case in cases]
    for name, cases in {
        "DDP and local SGD": _VARIANTS,
        "ZeRO-1 and FSDP": ("zero1", "fsdp2"),
        "GPipe and 1F1B": ("gpipe", "1f1b"),
    }.items()
}
PARAMETER_SERVER = {
    "socket server, 200 Mbit/s": [
        Series(f"own_cluster/{m}-n1.json", "own_cluster.csv", {"mechanism": m}, {"mechanism": m})
        for m in SERVERS
    ],
    "socket server, 60 Mbit/s": [
        Series(
            "own_cluster_tcp/*.gz",
            "own_cluster_tcp.csv",
            {"mechanism": m},
            {"mechanism": m, "params": params},
        )
        for m, params in SERVERS.items()
    ],
    "TensorFlow server": [Series("tf1_ps/*.tar.gz", "tf1_ps.csv")],
    "PyTorch server, CUBIC": [cluster_series(m) for m in SERVERS],
    "PyTorch server, BBR": [cluster_series(m, congestion="bbr") for m in SERVERS],
}
ALL = DATA_PARALLEL | SHARDED | PARAMETER_SERVER
ALL["ZeRO-1 and FSDP, from the plain trace"] = [
    _gloo("zero1", "plain_w1", mechanism="zero1", params=_BUCKET, **_WIRE),
    _gloo("fsdp2", "plain_w1", mechanism="fsdp", **_WIRE),
]
ALL["PyTorch server and DDP, CUBIC, from the plain trace"] = [
    cluster_series(m, "plain", "50 Mbit/s") for m in (*SERVERS, "all-reduce")
]
ALL["PyTorch server, CUBIC, 30 Mbit/s"] = [
    cluster_series(m, "async-ps-30", mbit="30") for m in SERVERS
]
