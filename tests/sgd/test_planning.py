"""Runs, memory, advice and the search for a plan, against values worked out by hand."""

import json
import math
import shutil
from pathlib import Path

import pytest

import spn
from spn.cli.main import main
from spn.core.errors import SpnError

TRACES = Path(__file__).parents[1] / "data" / "traces"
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


def test_memory_follows_the_sharding():
    """Mixed-precision Adam has 2 + 2 + 12 bytes per parameter (Rajbhandari et al., figure 1)."""
    table = predict(LARGE | {"per_node": 4}, workers=8, mechanism="ddp,zero1,zero2,zero3,hsdp")
    assert table["memory"] == pytest.approx([128e9, 44e9, 30e9, 16e9, 32e9])
    assert "lower bound" in str(table)


def test_memory_follows_the_microbatches_in_flight():
    table = predict(
        LARGE | {"peak_memory": "132 GB", "batch": 1, "global_batch": 8},
        workers=4,
        mechanism="1f1b,gpipe",
    )
    assert table["memory"] == pytest.approx([36e9, 40e9])


@pytest.mark.parametrize(("memory", "fits"), [("40 GB", False), ("200 GB", True)])
def test_advice_fits_in_memory(memory, fits):
    params = LARGE | {"memory": memory, "activation_memory": "5 GB"}
    changes = predict(params, workers=8, mechanism="fsdp", explain=True).changes
    assert any(change.description.startswith("use ") for change in changes) == fits


def test_a_link_below_its_nominal_rate_comes_first():
    traces = sorted(TRACES.glob("torch_gloo/ddp_b25_w2_*"))
    first = predict({}, *traces, workers=2, explain=True).changes[0]
    assert first.kind == "fault"
    assert first.gain == pytest.approx(450.4 / 234.2 - 1, abs=0.15)  # measured with 2 and 1 ranks


def test_a_slow_rank_is_named(tmp_path):
    rows = [f"{rank},{step},{600 if rank == 1 else 300}" for step in range(20) for rank in range(4)]
    (file := tmp_path / "steps.csv").write_text("\n".join(["rank,step,compute_ms", *rows]))
    first = predict({"size": "1 kB"}, file, workers=4, explain=True).changes[0]
    assert "rank 1 " in first.description
    assert first.gain == pytest.approx(1, abs=0.01)


def test_deadline_and_budget():
    """4, 8 and 16 workers take 61.1, 33.3 and 17.4 h, and cost 733, 800 and 833."""
    tight = plan(RUN | {"exact": "all"}, deadline="34 h")
    assert (tight["best"]["workers"], tight["best"]["cost"]) == (8, pytest.approx(800))
    assert "does not hold at the slow end" in tight["summary"][-1]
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
    best = min(r.result["duration"] for t in tables for r in t.rows if r.result["memory"] <= memory)
    assert found["best"]["duration"] == pytest.approx(best, rel=0.025 if spread else 1e-6)
    assert found["search"]["simulated"] < found["search"]["candidates"]


def test_only_recorded_batches_are_used(tmp_path):
    """The second recording has twice the batch in the same time, and needs 10 GB."""
    larger = shutil.copytree(TRACES / "recording", tmp_path / "larger")
    file = larger / "rank0.recording.json"
    file.write_text(
        json.dumps(json.loads(file.read_text()) | {"batch_size": 16, "peak_memory_bytes": 10**10})
    )
    for memory, batch in (("11 GB", 16), ("9 GB", 8)):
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


def test_a_peak_below_the_assumed_state_is_rejected():
    """Pure bf16 Adam keeps 32 GB instead of 96 GB, which leaves 10 GB of activations."""
    params = LARGE | {"peak_memory": "74 GB"}
    with pytest.raises(SpnError, match="optimizer_memory"):
        predict(params, workers=8)
    table = predict(params | {"optimizer_memory": "32 GB"}, workers=8, mechanism="zero1")
    assert table["memory"] == pytest.approx([(16 + 16 + 4 + 10) * 1e9])


def test_a_recording_does_not_stand_for_another_model_or_batch():
    table = predict({"parameters": "8B", "dtype": "bf16"}, TRACES / "recording", workers=1)
    assert table["memory"] == pytest.approx([16 * 8e9])
    assert "do not grow with parameters" in str(table)
    with pytest.raises(SpnError, match="for a batch of 8"):
        predict({"batch": 32}, TRACES / "recording", workers=1)
