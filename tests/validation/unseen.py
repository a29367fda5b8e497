"""Jobs whose small runs do not show what limits them at another size."""

import spn

TITLES = "job", "runs", "workers", "real step", "predicted", "interval"
RESNET = {"size": "102 MB", "per_node": 8}
SERVER = {"size": "50 MB", "compute": 0.2, "update": 0}


def convert(batch, samples_per_second):
    return {n: n * batch / rate for n, rate in samples_per_second.items()}


# The mechanism, the given values, and the seconds per step. The last size is predicted.
JOBS = {
    # github.com/Oneflow-Inc/DLPerf at 019e14ac, PyTorch/resnet50v1.5/README.md
    "DLPerf, 8 loader processes": (
        "ddp",
        RESNET,
        convert(128, {1: 306.35, 4: 1079.19, 8: 1070.37}),
    ),
    "DLPerf, 48 loader processes": (
        "ddp",
        RESNET,
        convert(128, {1: 348.62, 4: 1226.38, 8: 2632.93}),
    ),
    "DLPerf, 8 DALI threads": ("ddp", RESNET, convert(128, {1: 354.44, 4: 1367.67, 8: 2244.24})),
    "DLPerf, 48 DALI threads": ("ddp", RESNET, convert(128, {1: 350.66, 4: 1306.49, 8: 2707.42})),
    "MXNet, issue 4120": (
        "ddp",
        RESNET | {"size": "105 MB"},
        convert(32, {1: 11.4, 2: 18.6, 8: 22.3}),
    ),
    "DL2, one server": (
        "sync-ps",
        {"size": "102.2 MB", "batch": 1, "global_batch": 32},
        {1: 32 / 15.783, 2: 32 / 15.404, 8: 32 / 8.88},
    ),
    # 179 ms of computation, and a ring all-reduce at 40 Gbit/s
    "constructed: no overlap": (
        "ddp",
        {"size": "400 MB", "per_node": 4},
        {2: 0.259, 4: 0.299, 1: 0.179},
    ),
    # The server needs 50 ms for a gradient.
    "constructed: a server at its limit": (
        "async-ps",
        {"size": "2 MB"},
        {1: 0.2, 2: 0.2, 4: 0.2, 12: 0.6},
    ),
    # A link of 10 Gbit/s carries 25 gradients per second.
    "constructed: perfect turns on a link": (
        "async-ps",
        SERVER,
        {1: 0.28, 2: 0.28, 4: 0.28, 8: 0.32},
    ),
}


def tabulate():
    rows = []
    for title, (mechanism, params, times) in JOBS.items():
        *runs, (workers, real) = times.items()
        options = {"mechanism": mechanism, "params": params, "measured": dict(runs)}
        table = spn.predict(workers=workers, seed=1, n_jobs=1, explain=False, **options)
        step = table.rows[0].measures["step_time"]
        interval = f"{step.low:.2f} to {step.high:.2f}"
        if not step.low <= real <= step.high:
            interval = f"**{interval}**"
        sizes = ", ".join(str(n) for n, _ in runs)
        rows.append((title, sizes, workers, f"{real:.2f}", f"{step.value:.2f}", interval))
    return TITLES, rows
