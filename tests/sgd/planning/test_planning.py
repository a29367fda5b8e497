"""Runs, memory, advice and the search for a plan, against derived values."""

import json
import math
import shutil
from pathlib import Path

import pytest

import spn
from spn.cli.main import main
from spn.core.errors import SpnError
from tests.sgd.model.test_memory import LLAMA, write_config
from tests.sgd.reading.test_gpu_recordings import make_events, write_recording, write_trace
from tests.tolerances import CALIBRATION_GUARD

TRACES = Path(__file__).parents[2] / "data" / "traces"
# With n workers at 10 Gbit/s, a step takes 0.5 s + 0.8 s (n - 1) / n.
JOB = {"compute": "500 ms", "size": "500 MB", "layers": 1, "spread": 0, "batch": 24}
RUN = JOB | {"samples": "19.2M", "price": 3}
LARGE = {"parameters": "8B", "dtype": "bf16", "compute": "1 s", "spread": 0}
QUICK = {"seed": 1, "n_jobs": 1, "explain": False, "bandwidth": "10Gbps"}


def predict(params, *traces, **options):
    return spn.predict(traces, params=params, **QUICK | options)


def plan(params, *traces, **options):
    defaults = {"workers": [1, 2, 4, 8, 16], "mechanism": "ddp"}
    return spn.plan(traces, params=params, **QUICK | defaults | options).to_dict()


def test_time_and_cost_for_several_bandwidths():
    table = predict(RUN | {"sequence": 10}, workers=8, bandwidth="10Gbps,70Gbps")
    assert table["tokens_per_second"] == pytest.approx([1600, 3200])
    assert table["duration"] == pytest.approx([120_000, 60_000])
    assert table["cost"] == pytest.approx([800, 400])


def test_fixed_global_batch_and_unequal_batches():
    assert predict(JOB | {"global_batch": 96})["step_time"] == pytest.approx([2, 1.4, 1.1])
    balanced = predict(JOB | {"batch": "[24, 12]", "slowdown": "[1, 2]"})
    assert balanced["samples_per_second"] == pytest.approx([36 / 0.9])


def test_failures_follow_dalys_formula():
    failures = {"lifetime": "80 h", "saving": "60 s", "downtime": "0 s", "restoring": "100 s"}
    slowdown = min(
        36000 * math.exp(100 / 36000) * math.expm1((t + 60) / 36000) / t for t in range(1000, 4000)
    )
    assert predict(RUN | failures, workers=8)["duration"] == pytest.approx([120_000 * slowdown])


@pytest.mark.parametrize(
    ("params", "message"),
    [
        ({"size": "7B"}, "only a few bytes"),
        ({"price": 2}, "price needs samples"),
        ({"global_batch": 100}, "cannot divide"),
        ({"parameters": "7B"}, "not both"),
    ],
)
def test_invalid_terms(params, message):
    with pytest.raises(SpnError, match=message):
        predict(JOB | params, workers=4)


@pytest.mark.heavy
@pytest.mark.parametrize(("memory", "fits"), [("40 GB", False), ("200 GB", True)])
def test_advice_fits_in_memory(memory, fits):
    params = LARGE | {"memory": memory, "activation_memory": "5 GB"}
    changes = predict(params, workers=8, mechanism="fsdp", explain=True).changes
    assert any(change.description.startswith("use ") for change in changes) == fits


def test_a_link_below_its_nominal_rate_comes_first():
    traces = sorted(TRACES.glob("torch_gloo/ddp_b25_w2_*"))
    first = predict({}, *traces, workers=2, explain=True).changes[0]
    assert first.kind == "fault"
    # The bound is only a regression guard on this recording.
    assert first.gain == pytest.approx(450.4 / 234.2 - 1, abs=0.15)  # measured with 2 and 1 ranks


def test_a_slow_rank_is_named(tmp_path):
    rows = [f"{rank},{step},{600 if rank == 1 else 300}" for step in range(20) for rank in range(4)]
    (file := tmp_path / "steps.csv").write_text("\n".join(["rank,step,compute_ms", *rows]))
    first = predict({"size": "1 kB"}, file, workers=4, explain=True).changes[0]
    assert "rank 1 " in first.description
    assert first.gain == pytest.approx(1, abs=0.01)


def test_deadline_and_budget():
    """4, 8 and 16 workers take 61.1, 33.3 and 17.4 h, and cost 733, 800 and 833."""
    tight = plan(RUN | {"exact": "all"}, deadline="34 h", workers=[4, 8])
    assert (tight["best"]["workers"], tight["best"]["cost"]) == (8, pytest.approx(800))
    assert "would be exceeded at the slow end" in tight["summary"][-1]
    plans = spn.plan(params=RUN, budget=790, workers=[2, 4, 8], mechanism="ddp", **QUICK)
    (best,) = plans.to_pandas().query("best").itertuples()
    assert best.workers == plans.best["workers"] == 4
    assert best.duration == pytest.approx(220_000)
    both = plan(RUN | {"price": "3,4"}, deadline="34 h", bandwidth="10Gbps,70Gbps")["best"]
    assert (both["workers"], both["cluster"]) == (4, "70 Gbit/s")


@pytest.mark.parametrize(
    ("options", "constraint", "workers"),
    [
        ("--deadline 1h", "deadline", 8),
        ("--budget 5", "budget", 2),
        ("--budget 1e6 -p memory=1MB", "memory", 8),
    ],
)
def test_nothing_is_feasible(options, constraint, workers, capsys):
    params = [f"-p{name}={value}" for name, value in RUN.items()]
    assert main(["plan", *params, "--workers=2,8", "--json", *options.split()]) == 1
    data = json.loads(capsys.readouterr().out)
    assert data["best"] is None
    assert (data["violated"], data["nearest"]["workers"]) == ([constraint], workers)


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("bandwidth", "memory", "spread"),
    [
        ("20Gbps", 200e9, 0),
        ("400Gbps", 70e9, 0.2),
        pytest.param("800Gbps", 40e9, 0, marks=pytest.mark.slow),
        pytest.param("8Tbps", 200e9, 0.2, marks=pytest.mark.slow),
    ],
)
def test_search_agrees_with_exhaustive_evaluation(bandwidth, memory, spread):
    """With variation, 2.5 % is over 3.5 standard errors: a false alarm has probability 0.002."""
    job = LARGE | {"batch": 1, "global_batch": 8, "samples": 800, "price": 1, "layers": 4}
    job |= {"memory": memory, "activation_memory": 4e9, "spread": spread, "per_node": 2}
    found = plan(
        job | {"activation": "1 MiB"}, budget=1e9, workers=8, mechanism=None, bandwidth=bandwidth
    )
    cases = [("ddp,zero1", {"bucket": size}) for size in (1e6, 1e8)]
    cases += [("zero2,fsdp", {"shards": n}) for n in (1, 2, 4, 8)]
    cases += [("1f1b", {"stages": n}) for n in (2, 4)]
    tables = [
        predict(job | own, mechanism=names, workers=8, bandwidth=bandwidth) for names, own in cases
    ]
    rows = [row for table in tables for row in table.to_dict()["rows"]]
    best = min(row["duration"] for row in rows if row["memory_verdict"] == "fits")
    assert found["best"]["duration"] == pytest.approx(best, rel=0.025 if spread else 1e-6)
    assert found["search"]["simulated"] < found["search"]["candidates"]


def test_only_recorded_batches_are_used(tmp_path):
    """The second recording has twice the batch in the same time, and needs 10 GB."""
    larger = shutil.copytree(TRACES / "recording", tmp_path / "larger")
    file = larger / "rank0.recording.json"
    file.write_text(
        json.dumps(json.loads(file.read_text()) | {"batch_size": 16, "peak_memory_bytes": 10**10})
    )
    for memory, batch in (("12 GB", 16), ("9 GB", 8)):
        params = {"samples": 1000, "global_batch": 32, "memory": memory}
        assert (
            plan(params, TRACES / "recording", larger, deadline=1e6, workers=1)["best"]["batch"]
            == batch
        )


def test_a_search_resumes(tmp_path):
    file = tmp_path / "search.log"
    options = {
        "deadline": "40 h",
        "checkpoint": file,
        "seed": None,
        "mechanism": None,
        "workers": 8,
    }
    first = plan(RUN | {"spread": 0.1}, **options)
    saved = file.read_text()
    assert plan(RUN | {"spread": 0.1}, **options)["rows"] == first["rows"]
    assert file.read_text() == saved


@pytest.mark.slow
def test_a_search_on_dask():
    distributed = pytest.importorskip("distributed")
    with distributed.Client(n_workers=1, threads_per_worker=1, dashboard_address=None) as client:
        assert plan(RUN, budget=790, executor=client)["rows"] == plan(RUN, budget=790)["rows"]


def test_the_search_goes_as_far_as_the_global_batch_allows():
    best = plan(RUN | {"global_batch": 24 * 4096}, budget="3M", workers=None)["best"]
    assert best["workers"] == 4096
    assert best["step_time"] == pytest.approx(0.5 + 0.8 * 4095 / 4096)


def test_a_recording_does_not_stand_for_another_model():
    table = predict({"parameters": "8B", "dtype": "bf16"}, TRACES / "recording", workers=1)
    assert table["memory"] == pytest.approx([20 * 8e9])
    assert "do not grow with parameters" in str(table)


@pytest.mark.parametrize(
    ("length", "seconds"),
    [
        ({"steps": "1K"}, 900),
        ({"epochs": 2.5, "samples": 4800}, 250 * 0.9),
        ({"steps": 1000, "pause": "2minutes", "pause_every": 100}, 900 + 1200),
    ],
)
def test_length_of_a_run(length, seconds):
    assert predict(JOB | length, workers=2)["duration"] == pytest.approx([seconds])


@pytest.mark.parametrize(
    ("text", "samples"), [("4M tokens", 1024), ("0.5Mtokens", 128), ("4096000 tokens", 1000)]
)
def test_global_batch_in_tokens(text, samples):
    table = predict(JOB | {"batch": 2, "sequence": "4k", "global_batch": text}, workers=1)
    assert table["global_batch"] == [samples]


@pytest.mark.parametrize(
    ("params", "message"),
    [
        ({"global_batch": "4M", "sequence": 4096}, "global_batch counts samples"),
        ({"global_batch": "9.6M"}, "global_batch of 9,600,000 samples needs over"),
        ({"compression": 2}, "compression = 2 is outside"),
        ({"batch": 0}, "batch = 0 is outside"),
        ({"epochs": 3}, "size of one epoch"),
        ({"gradient_checkpointing": True}, "did you mean recompute"),
        ({"lr": 1}, r"nearest names are (\w+, ){4}\w+$"),
    ],
)
def test_errors_name_the_input(params, message):
    with pytest.raises(SpnError, match=message) as raised:
        predict(JOB | params, workers=4)
    assert raised.value.diagnostics[0].span is None


@pytest.mark.slow
def test_a_plan_keeps_the_recorded_batch_and_shows_its_settings():
    """The recording has two passes of 8 samples."""
    params = {"steps": 1000, "price": 1, "per_node": 2}
    plans = spn.plan(TRACES / "recording", params=params, budget=1e6, mechanism="ddp", **QUICK)
    assert set(plans["global_batch"]) == {16}
    settings = {
        "nodes": 1,
        "processes per node": 2,
        "micro-batch": 8,
        "accumulation": 1,
        "sharding": "none",
    }
    assert settings.items() <= plans.launch.values.items()
    assert "DistributedDataParallel\n\n" in str(plans)
    grown = plan(
        {"samples": 1000, "accumulation": 2}, TRACES / "recording", deadline="3days", workers=4
    )
    assert grown["best"]["global_batch"] == 64


@pytest.mark.slow
@pytest.mark.parametrize(
    ("deadline", "mechanism", "verdict"), [("1week", "fsdp", "fits"), (2500, "zero1", "tight")]
)
def test_a_tight_plan_is_the_last_resort(deadline, mechanism, verdict):
    """zero1 needs 48 GB and sends 28 GB in a step, which takes 22.4 s; fsdp sends 42 GB."""
    params = LARGE | {"batch": 1, "samples": 800, "activation_memory": 1e9, "memory": 50e9}
    best = plan(params, deadline=deadline, workers=8, mechanism="zero1,fsdp")["best"]
    assert (best["mechanism"], best["memory_verdict"]) == (mechanism, verdict)


@pytest.mark.parametrize(("rate", "mechanism"), [("100Gbps", "zero1"), ("8Tbps", "fsdp")])
def test_room_in_memory_is_worth_five_percent(rate, mechanism):
    """zero1 needs 48 of 53 GB, which is tight. fsdp sends 14 GB more, in 1.1 s or in 0.014 s."""
    params = LARGE | {"batch": 1, "samples": 800, "activation_memory": 1e9, "memory": 53e9}
    options = {"workers": 8, "mechanism": "zero1,fsdp", "bandwidth": rate}
    best = plan(params, deadline="1week", **options)["best"]
    assert best["mechanism"] == mechanism


@pytest.mark.parametrize(("hours", "workers"), [(40, 8), (34, 16), (17.5, 16)])
def test_meeting_the_deadline_at_the_slow_end_is_worth_five_percent(hours, workers):
    """8 and 16 workers take 33.3 and 17.4 h, and cost 800 and 833."""
    data = plan(RUN | {"exact": "all"}, deadline=f"{hours} h")
    assert data["best"]["workers"] == workers
    assert any("within 4.2 % of the cheapest" in text for text in data["summary"]) == (hours == 34)


LLAMA_3 = LLAMA | {"intermediate_size": 14336, "num_key_value_heads": 8, "vocab_size": 128256}
LLAMA_3 |= {"dtype": "bfloat16"}
PRETRAINING = {"price": 3, "tokens": "100B", "batch": 1, "sequence": 8192, "global_batch": 512}


def plan_llama(folder, params, **options):
    options = {"cluster": "h100-infiniband", "deadline": "7days", "workers": [32, 64]} | options
    config = write_config(folder, LLAMA_3)
    return spn.plan(config, params=PRETRAINING | params, seed=1, n_jobs=1, **options)


@pytest.mark.heavy
def test_a_plan_leaves_room_for_the_driver(tmp_path):
    """zero2 is slightly faster than fsdp, but needs 79.7 of 80 GiB."""
    plans = plan_llama(tmp_path, {})
    assert plans.best["mechanism"] == "fsdp"
    assert plans.best.measures["memory"].value < 0.94 * 80 * 2**30
    assert all(text in plans.summary[1] for text in ("llama", "8.03B", "100B tokens", "3 per"))

    spn.save(plans, report := tmp_path / "plan.html")
    shown, _, folded = report.read_text().partition("<summary>Step time, memory and inputs")
    assert "Pareto front" in shown and "Settings of the plan" in shown
    assert "flash_attention" in folded and "flash_attention" not in shown


@pytest.mark.heavy
@pytest.mark.parametrize("params", [{}, {"mfu": 0.4}])
def test_recomputation_is_tried_if_nothing_fits(tmp_path, params):
    """Recomputation repeats the forward pass, which is a third of the operations."""
    params = params | {"batch": 2}
    options = {"mechanism": "fsdp", "workers": 32, "explain": False}
    plans = plan_llama(tmp_path, params, **options)
    assert plans.best["recompute"] and plans.launch.values["recomputation"]
    refused = plan_llama(tmp_path, params | {"recompute": False}, **options)
    assert refused.violated == ["memory"]
    assert plans["step_time"][0] == pytest.approx(4 / 3 * refused["step_time"][0], rel=0.02)


@pytest.mark.slow
def test_a_plan_reads_measured_runs_as_a_prediction_does():
    """The recording has two passes, whereas a plan with its global batch on two workers has one."""
    recording = TRACES / "recording"
    run = {2: 1.5 * predict({}, recording, workers=1)["step_time"][0]}
    results = (
        predict({}, recording, workers=2, measured=run).to_dict(),
        plan({"samples": 1000}, recording, deadline=1e6, workers=2, measured=run),
    )
    predicted, planned = ({a["name"]: a["value"] for a in x["assumptions"]} for x in results)
    assert predicted["scaling_loss"] > 0  # This input explains the slow run.
    for name in ("bandwidth", "scaling_loss"):
        assert planned[name] == pytest.approx(predicted[name])

    with pytest.raises(SpnError, match="reconciled with the trace at accumulation=16"):
        plan({"samples": 1000, "global_batch": 256}, recording, deadline=1e6, measured=run)


@pytest.mark.slow
def test_a_recorded_run_keeps_its_passes_beside_a_global_batch():
    recording = TRACES / "recording"
    alone, fitted = (
        predict({"global_batch": 64}, recording, workers=1, measured=x) for x in (None, recording)
    )
    assert fitted["step_time"] == pytest.approx(alone["step_time"], rel=CALIBRATION_GUARD)


def test_a_plan_fits_an_unknown_bandwidth_as_a_prediction_does():
    options = {"workers": 8, "bandwidth": "fit", "measured": {8: "7.5 s"}}  # as at 1 Gbit/s
    results = predict(RUN, **options).to_dict(), plan(RUN, deadline=1e7, **options)
    predicted, planned = (a for x in results for a in x["assumptions"] if a["name"] == "bandwidth")
    assert planned == predicted
    assert planned["low"] < 125e6 < planned["high"]

    with pytest.raises(SpnError, match="measured runs must be given"):
        plan(RUN, deadline=1e7, bandwidth="fit")


def test_a_plan_for_a_mechanism_without_buckets():
    options = {"workers": 8, "mechanism": "overlap", "bandwidth": "10Gbps"}
    best = plan(RUN, deadline=1e7, **options)["best"]
    assert best["duration"] == pytest.approx(predict(RUN, **options)["duration"][0])


DEVICES = {"cluster": "a100-efa,h100-efa", "workers": 1, "bandwidth": None, "deadline": "1000 d"}


@pytest.mark.parametrize(
    ("params", "options"),
    [
        ({}, {}),
        ({}, {"cluster": "a100-efa,pcie"}),
        ({}, {"measured": {1: "500 ms"}}),
        ({"compute": "fit"}, {"measured": {1: "500 ms"}}),
        ({"compute": "500ms,900ms", "batch": "24,48"}, {}),
        ({"compute": "500ms,400ms,200ms"}, {}),
    ],
)
def test_one_time_does_not_hold_for_two_kinds_of_device(params, options):
    with pytest.raises(SpnError, match="have different devices"):
        plan(RUN | params, **DEVICES | options)


@pytest.mark.parametrize(
    ("clusters", "times", "cost"),
    [
        ("a100-efa,h100-efa", "450ms,180ms", 120),
        ("a100-efa,h100-efa", "450ms,360ms", 200),
        ("a100-efa,a100-tcp", "450ms,180ms", 120),
        ("a100-efa,a100-tcp", "450ms", 200),
    ],
)
def test_each_cluster_has_its_own_time(clusters, times, cost):
    """800,000 passes take 100 h at 450 ms each."""
    params = RUN | {"compute": times, "price": "2,3"}
    assert plan(params, **DEVICES | {"cluster": clusters})["best"]["cost"] == pytest.approx(cost)


def test_runs_calibrate_the_time_of_the_first_cluster_only():
    params = RUN | {"compute": "450ms,180ms", "price": "2,3"}
    best = plan(params, **DEVICES, measured={1: "450 ms"})["best"]
    assert (best["cluster"], best["cost"]) == ("h100-efa", pytest.approx(120))


def test_one_peak_rate_does_not_hold_for_two_kinds_of_device(tmp_path):
    params = {"batch": 1, "sequence": 4096, "samples": 1000, "peak_flops": 19.5e12, "dtype": "fp32"}
    with pytest.raises(SpnError, match="peak_flops has only one value"):
        plan(params, write_config(tmp_path, LLAMA), **DEVICES)


@pytest.mark.heavy
def test_a_recording_counts_for_the_clusters_with_its_device(tmp_path):
    a100, h100 = tmp_path / "first", tmp_path / "second"
    for folder, name, seconds in ((a100, "A100-SXM4-80GB", 0.13), (h100, "H100 80GB HBM3", 0.11)):
        folder.mkdir()
        write_trace(folder, make_events(folder, steps=3))
        write_recording(folder, (seconds,) * 39, device_name=f"NVIDIA {name}", batch_size=64)
    params = {"samples": "1M", "price": "2,3"}
    rows = plan(params, h100, a100, **DEVICES)["rows"]
    times = {row["cluster"]: row["step_time"] for row in rows}
    assert times == pytest.approx({"a100-efa": 0.13, "h100-efa": 0.11}, rel=0.01)
    with pytest.raises(SpnError, match="have different devices"):
        plan(params, a100, **DEVICES)
    with pytest.raises(SpnError, match="clusters do not match"):
        plan({"samples": "1M"}, a100, h100, **DEVICES | {"cluster": "a100-efa"})
    with pytest.raises(SpnError, match="traced on NVIDIA A100"):
        plan({"samples": "1M"}, a100, **DEVICES | {"cluster": "h100-efa"})
    prediction = predict({}, a100, cluster="a100-tcp", workers=1, bandwidth=None)
    assert prediction["step_time"][0] == pytest.approx(0.13, rel=0.01)
