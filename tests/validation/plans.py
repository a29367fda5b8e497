"""Step times and choices of spn predict and spn plan against measured sweeps."""

import csv
import math
from collections import defaultdict
from types import SimpleNamespace as Run

import numpy as np

import spn
from tests.validation.published import read_table
from tests.validation.recordings import DATA

QUICK = {"seed": 1, "n_jobs": 1, "explain": False}
VOCABULARY = 51200  # Megatron's for GPT; the sources do not state it


def predict_row(mechanism, workers, params, **options):
    table = spn.predict(
        mechanism=mechanism, workers=workers, params={"spread": 0} | params, **QUICK, **options
    )
    return Run(**table.to_dict()["rows"][0])


def group_by(rows, key):
    groups = defaultdict(list)
    for row in rows:
        groups[key(row)].append(row)
    return groups.values()


def describe_sailor(run):
    """Return the parameters of a layout, from float32 layers, and the time of each stage."""
    profile = [r for r in read_table("sailor_layers_gh200.csv") if r.micro_batch == run.micro_batch]
    layers = [r for r in profile for _ in range(r.first_layer, r.last_layer + 1)]
    ends = np.cumsum([int(n) for n in str(run.layers_per_stage).split()])
    table = [(r.forward_ms / 1e3, r.backward_ms / 1e3, 4 * r.parameters) for r in layers]
    forward, backward, sizes = np.add.reduceat(table, [0, *ends[:-1]]).T
    return {
        "tensor": 4,
        "batch": run.micro_batch,
        "global_batch": run.global_batch,
        "stages": run.pp,
        "layers": run.pp,
        "forward_time": tuple(forward.tolist()),
        "backward_time": tuple(backward.tolist()),
        "parameter_bytes": tuple(sizes.tolist()),
        "compute": float(sum(forward + backward)),
        "update": layers[0].update_ms / 1e3,  # the same for layers of any size
        "size": float(sizes.sum()),
        "activation": 4 * layers[0].output * run.micro_batch,
        "blocking": "true",
        "activation_memory": 4 * sum(r.saved for r in layers) * run.micro_batch,
    }, forward + backward


def compare_sailor():
    """Yield a title, and the measured, predicted and baseline values."""
    for run in read_table("sailor_plans_gh200.csv"):
        params, stages = describe_sailor(run)
        row = predict_row("1f1b", 4 * run.nodes, params, cluster="gh200-slingshot")
        passes = run.global_batch / run.micro_batch / run.dp
        formula = stages.sum() + (passes - 1) * stages.max()
        yield "Sailor, step time", run.step_s, row.step_time, formula


def tabulate_errors():
    rows = []
    for group in group_by(compare_sailor(), lambda row: row[0]):
        measured, *estimates = np.transpose([row[1:] for row in group])
        ours, baseline = estimates / measured - 1
        errors = (
            f"{abs(ours).mean():.1%}",
            f"{max(ours, key=abs):+.0%}",
            f"{abs(baseline).mean():.1%}",
        )
        rows.append((group[0][0], len(group), *errors))
    return ("data", "points", "mean error", "worst", "baseline"), rows


def read_vtrain(file):
    for r in read_table(file):
        size = 2 * (12 * r.layers * r.hidden**2 + VOCABULARY * r.hidden)
        model = r.hidden, r.heads, r.layers, r.seq
        yield Run(
            **vars(r),
            model=model,
            zero=0,
            size=size,
            width=r.hidden * r.seq,
            seconds=r.step_ms / 1e3,
            bandwidth=1e11,
            local=1.5e11,
        )


def count_slots(run):
    """Return the length of a step in passes, by the pipeline formula."""
    return (run.global_batch / run.micro_batch / run.dp + run.pp - 1) / run.pp


def time_ring(run):
    rate = run.local if run.gpus <= 8 else run.bandwidth / min(8, run.tp * run.pp)
    return 2 * (1 - 1 / run.dp) * run.size / run.tp / run.pp / rate


def choose_layout(runs):
    """Ask for one depth of pipeline at a time, since only measured layouts can be scored."""
    best = None
    shortest = math.inf
    runs = sorted(runs, key=lambda r: r.compute * count_slots(r) + time_ring(r))
    for layouts in group_by(runs, lambda r: (r.pp, r.zero)):
        # On two nodes, a hierarchical reduction takes half the time of a ring.
        group = [r for r in layouts if r.compute * count_slots(r) + time_ring(r) / 2 < shortest]
        if not group:
            continue
        first = group[0]
        columns = {
            "batch": [r.micro_batch for r in group],
            "tensor": [r.tp for r in group],
            "compute": [f"{r.compute} s" for r in group],
            "size": [f"{r.size / r.tp} B" for r in group],
        }
        params = {"global_batch": first.global_batch, "samples": first.global_batch, "price": 1}
        params["exact"] = "all"  # Only the choice is scored.
        params |= {"spread": 0, "per_node": 8, "local_bandwidth": first.local, "memory": "100 TB"}
        if first.pp > 1:
            mechanism = "1f1b"
            columns["activation"] = [f"{2 * r.width * r.micro_batch / r.tp} B" for r in group]
            params |= {"stages": first.pp, "blocking": "true"}
        else:
            mechanism = "zero1" if first.zero else "ddp"
            params["layers"] = 1  # Neither framework overlaps the reduction here.
        params |= {name: ",".join(map(str, values)) for name, values in columns.items()}
        plans = spn.plan(
            budget=1e9,
            mechanism=mechanism,
            workers=first.gpus,
            bandwidth=first.bandwidth,
            params=params,
            **QUICK,
        )
        row = plans.to_dict()["best"]
        if row["duration"] < shortest * (1 - 1e-9):
            shortest = row["duration"]
            key = row.get("batch", first.micro_batch), row["tensor"]
            best = next(r for r in group if (r.micro_batch, r.tp) == key)
    return best


def score_sweep(runs, holds_out=True):
    """Yield for each group the excess time of the chosen layout, and of the formula's choice."""
    scored = []
    for series in group_by(runs, lambda r: (r.model, r.micro_batch, r.tp)):
        profiled = min(series, key=lambda r: (r.gpus, r.pp, -r.global_batch, r.zero))
        compute = (profiled.seconds - time_ring(profiled)) / count_slots(profiled)
        if compute > 0:
            others = [r for r in series if r.gpus > profiled.gpus or not holds_out]
            scored += [Run(**vars(r), compute=compute) for r in others]
    for group in group_by(scored, lambda r: (r.model, r.gpus, r.global_batch)):
        if len(group) > 1:
            formula = min(group, key=lambda r: r.compute * count_slots(r) + time_ring(r))
            fastest = min(r.seconds for r in group)
            yield choose_layout(group).seconds / fastest - 1, formula.seconds / fastest - 1


def score_own_cluster():
    """Choose among DDP with two bucket sizes, ZeRO-1 and FSDP. The baseline is DDP's default."""
    lines = [x for x in (DATA / "torch_gloo.csv").read_text().splitlines() if x[0] != "#"]
    times = {(r["case"], int(r["workers"])): float(r["step_ms"]) for r in csv.DictReader(lines)}
    trace = DATA / "traces/torch_gloo/plain_w1_r0.json.gz"
    options = {"workers": [2, 3, 4, 6], "mechanism": "ddp,zero1,fsdp", "bandwidth": "100 Mbps"}
    plans = spn.plan(trace, deadline=1e9, params={"batch": 1, "samples": 1000}, **options, **QUICK)
    for row in plans.to_dict()["rows"]:
        ddp = "ddp_small" if row.get("bucket", math.inf) < 2**20 else "ddp_b25"
        chosen = {"all-reduce": ddp, "zero1": "zero1", "fsdp": "fsdp2"}[row["mechanism"]]
        own = {c: times[c, row["workers"]] for c in ("ddp_b25", "ddp_small", "zero1", "fsdp2")}
        yield own[chosen] / min(own.values()) - 1, own["ddp_b25"] / min(own.values()) - 1


def tabulate_choices():
    sweeps = {
        "vTrain, one node": score_sweep(read_vtrain("vtrain_3d_one_node.csv")),
        "vTrain, many nodes": score_sweep(read_vtrain("vtrain_3d_many_nodes.csv"), holds_out=False),
        "our test cluster": score_own_cluster(),
    }
    rows = []
    for title, scores in sweeps.items():
        ours, baseline = np.transpose(list(scores))
        cells = [text for x in (ours, baseline) for text in (sum(x <= 0.05), f"{x.max():+.0%}")]
        rows.append((title, len(ours), *cells))
    return ("sweep", "groups", "within 5%", "worst", "baseline within 5%", "its worst"), rows
