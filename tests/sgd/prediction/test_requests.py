"""Equal requests get equal results, whatever their names, folders and Python types."""

import json
import math

import numpy as np
import pytest

import spn
from spn.cli.main import main
from spn.sgd.mechanism import find_mechanism, list_mechanisms
from spn.sgd.model.settings import CORRECTIONS, SETTINGS
from tests.sgd.copies import JOB, QUICK, check_copies, describe, read_job, write_copies
from tests.sgd.synthetic import write_job

CONSTANT = JOB | {"spread": 0}
# With 12 layers, the first gradient is ready after 1/3 + 1/18 s, and the ring then takes 0.7 s.
FULL = 1 / 3 + 1 / 18 + 0.7
HALVED = 1 + 0.35 / 12  # Only the last transfer is exposed.


def predict(traces=(), **options):
    return spn.predict(traces, **{"workers": 8, "explain": False} | QUICK | options)


def test_copies_have_the_content_of_their_original(tmp_path):
    """tests/verify/test_own_mechanisms.py compares the predictions of all of them."""
    for name in list_mechanisms():
        original = find_mechanism(name)
        for copy in map(find_mechanism, write_copies(name, tmp_path)):
            assert copy.is_equivalent(original) and copy.mentions == original.mentions
    equal = [n for n in list_mechanisms() if find_mechanism(n).is_equivalent(find_mechanism("ddp"))]
    assert equal == ["all-reduce", "ring"]


@pytest.mark.heavy
def test_copies_follow_the_recorded_operations(tmp_path):
    check_copies("async-ps", "graph", tmp_path, explain=False)


@pytest.mark.parametrize(
    ("name", "line", "seconds"),
    [
        ("fsdp", "", FULL),
        ("all_reduce", "param compression : number = 0.5", HALVED),
        ("overlap", "param layers : count = 1", 1.7),
    ],
)
def test_own_file_gets_nothing_from_its_name(tmp_path, monkeypatch, name, line, seconds):
    monkeypatch.chdir(tmp_path)
    (tmp_path / f"{name}.spn").write_text(f'import "sgd/all_reduce.spn"\n{line}')
    prediction = predict(mechanism=f"{name}.spn", params=CONSTANT)
    assert prediction["step_time"][0] == pytest.approx(seconds)
    # Gradients, buckets, two moments and temporaries are as large as the weights, and unsharded.
    assert prediction["memory"][0] == 6 * 2.5e9


@pytest.mark.heavy
def test_declared_value_keeps_the_recorded_collectives(tmp_path):
    model = spn.parse('import "sgd/fsdp.spn"  param oversubscription : number = 2')
    declared = predict(read_job("fsdp"), mechanism=model, workers=2)
    given = predict(read_job("fsdp"), workers=2, params={"oversubscription": 2})
    assert declared["steps"][0] == given["steps"][0]
    declared.focus.export(tmp_path / "job.spn")
    assert "oversubscription = 2" in repr(spn.load(tmp_path / "job.spn"))


def test_layers_are_listed_for_each_mechanism(capsys):
    prediction = predict(mechanism="all-reduce,local-sgd", params=CONSTANT)
    text = " ".join(" ".join(map(str, prediction.blocks(verbose=True))).split())
    assert "layers 12 (all-reduce)" in text and "layers 1 (local-sgd)" in text
    table = spn.compare(["sgd/ring.spn", "sgd/overlap.spn"], guarantees=False, **QUICK)
    assert "with 1 layer in ring, and with 4 layers in overlap." in str(table)
    assert main(["solve", "sgd/ring.spn"]) == 0
    assert "a neural network with 1 layer." in capsys.readouterr().out


def test_library_declares_every_setting():
    models = [spn.load(f"sgd/{name}.spn") for name in ("ring", "fsdp", "gpipe", "local_sgd")]
    declared = {(p.name, p.kind) for model in models for p in model.parameters}
    names = SETTINGS.keys() - CORRECTIONS.keys()
    assert {(name, SETTINGS[name].split()[0]) for name in names} <= declared


def test_models_keep_their_values(tmp_path):
    model = spn.parse('import "sgd/all_reduce.spn"', params=CONSTANT, workers=8)
    both = predict(mechanism=[model.with_params(compression=0.5), model], workers=None)
    assert list(both["step_time"]) == pytest.approx([HALVED, FULL])
    both.focus.export(tmp_path / "job.spn")
    assert "compression = 0.5" in repr(spn.load(tmp_path / "job.spn", workers=1))
    assert predict(mechanism=model, bandwidth=12.5e9)["step_time"][0] == pytest.approx(HALVED)
    with pytest.raises(spn.ModelError, match="by hand"):
        predict(mechanism=spn.Model(name="net", net=model.net), params=JOB)


def test_traces_and_profiles_stand_for_their_files(tmp_path):
    files = write_job(tmp_path, 2)
    profile = spn.read_profile(files)
    expected = describe(predict(files, cluster="h100-efa"))
    for source in (profile, spn.read_trace(files), [spn.read_trace(file) for file in files]):
        prediction = predict(source, cluster=spn.read_cluster("h100-efa"))
        assert describe(prediction) == expected
    with pytest.raises(spn.DataError, match="whole job"):
        predict([profile, profile])
    with pytest.raises(spn.DataError, match="need a trace"):
        predict(profile, warmup=1)


def test_data_frame_of_runs(tmp_path):
    pandas = pytest.importorskip("pandas")
    frame = pandas.DataFrame(
        {"workers": 8, "step_time": [FULL, HALVED], "compression": [None, 0.5]}
    )
    frame.to_csv(tmp_path / "runs.csv", index=False)
    for measured in (tmp_path / "runs.csv", frame, frame.set_index("workers")):
        runs = predict(params=CONSTANT | {"exact": "all"}, measured=measured).runs
        assert [predicted / run.value for run, predicted in runs] == pytest.approx([1, 1])


@pytest.mark.heavy
def test_plan_from_arrays_and_a_copy_equals_the_command(tmp_path, capsys):
    command = """plan --mechanism zero2 --workers 2,4 --bandwidth 10Gbps,80Gbps --deadline 1d --json
        -p compute=1s -p size=1GB -p spread=0 -p layers=2 -p batch=8 -p samples=1M -p price=3,4"""
    assert main(command.split()) == 0
    expected = json.loads(capsys.readouterr().out)
    job = {"compute": np.float32(1), "size": 1e9, "spread": 0, "layers": np.int64(2)}
    _, copy = write_copies("zero2", tmp_path)
    recommendation = spn.plan(
        mechanism=[copy],
        workers=np.array([2, 4]),
        bandwidth=np.array([1.25e9, 1e10]),
        deadline=86400,
        params=job | {"batch": 8, "samples": 1e6, "price": [3, 4]},
        n_jobs=1,
    ).to_dict()
    assert [row | {"mechanism": "zero2"} for row in recommendation["rows"]] == expected["rows"]
    assert recommendation["assumptions"] == expected["assumptions"]


@pytest.mark.parametrize("batch", ["[16, 32]", np.array([16, 32])], ids=["text", "array"])
def test_batch_of_each_worker(batch):
    """The second worker computes for 2 s, and the exchange takes 0.4 s."""
    params = CONSTANT | {"batch": batch, "layers": 2, "overlap": np.False_}
    prediction = predict(workers=None, params=params, precision=0.001)
    assert prediction["samples_per_second"][0] == pytest.approx(48 / 2.4, rel=0.002)


@pytest.mark.heavy
@pytest.mark.parametrize(("mechanism", "contention"), [("all-reduce", 0), ("async-ps", 0.09)])
def test_width_of_the_interval(mechanism, contention):
    """The errors are those in docs/theory/prediction.md. Eight workers are three doublings."""
    params = CONSTANT | {"layers": 1, "exact": "all"}
    (row,) = predict(mechanism=mechanism, params=params, precision=0.01).rows
    exposed, load = 1 - row.result["efficiency"], row.result["link_load"]
    drift = 0.02 * (1 - exposed) * math.sqrt(3)
    deviation = math.hypot(0.01, 0.07 * exposed, drift, contention * load**2)
    steps = row.measures["steps"]
    assert math.log(steps.value / steps.low) == pytest.approx(1.645 * deviation, rel=0.01)
    unused = max(0, -math.log(load))  # The simulated load of a full link can slightly exceed 1.
    to_capacity = 1.645 * 0.025 + unused if contention else math.inf
    upwards = min(1.645 * deviation, to_capacity)
    assert math.log(steps.high / steps.value) == pytest.approx(upwards, abs=1e-6)


def test_runs_of_a_mechanism_are_runs_of_its_copy(tmp_path):
    (runs := tmp_path / "runs.csv").write_text(
        f"mechanism,workers,worker_steps_per_s\nddp,8,{8 / FULL}"
    )
    mine = spn.parse('import "sgd/all_reduce.spn"')
    ((run, predicted),) = predict(mechanism=mine, params=CONSTANT, measured=runs).runs
    assert predicted == pytest.approx(run.value)


def test_a_plan_counts_declared_passes_and_reports_unused_values():
    pandas = pytest.importorskip("pandas")
    text = 'import "sgd/all_reduce.spn"  param accumulation : count = 4  param batch : count = 8'
    params = pandas.Series(CONSTANT | {"samples": 1e5, "slow_factor": 3, "weights": "3 GB"})
    plan = spn.plan(
        mechanism=spn.parse(text), params=params, deadline=1e6, workers=4.0, explain=False, **QUICK
    )
    assert plan.best["global_batch"] == 4 * 4 * 8
    assert "parameter slow_factor has no effect" in str(plan)


def test_a_benchmark_given_as_the_bandwidth_is_sent_to_the_traces(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "out").mkdir()
    for name in ("iperf.json", "out/iperf.json", "./nccl.txt"):
        (tmp_path / name).write_text("{}")
        with pytest.raises(spn.SpnError, match=f"spn predict TRACE {name}"):
            predict(params={"compute": 1, "size": 1e9}, bandwidth=name)


def test_selective_recomputation_is_explained():
    with pytest.raises(spn.SpnError, match="-p recompute=false -p flash_attention=true"):
        predict(params=JOB | {"recompute": "selective"})


@pytest.mark.parametrize(
    "options",
    [
        {"params": JOB | {"per_node": 8}, "workers": 12},
        {"params": JOB | {"per_node": 8}, "measured": {12: 2.0}},
        {"params": JOB | {"per_node": "8,4"}},
        {"params": JOB | {"per_node": [8, 4]}},
    ],
)
def test_unequal_nodes_are_given_an_approximation(options):
    with pytest.raises(spn.SpnError, match="-p per_node=6 --workers 12"):
        predict(**options)


def test_a_plan_for_unequal_nodes_is_given_the_same_approximation():
    job = JOB | {"per_node": 8, "batch": 4, "samples": 1e6}
    with pytest.raises(spn.SpnError, match="-p per_node=6 --workers 12"):
        spn.plan(params=job, workers=12, deadline="1 week", n_jobs=1)


def test_a_cluster_of_unequal_nodes_is_given_the_same_approximation(tmp_path):
    file = tmp_path / "lab.toml"
    file.write_text('[node]\ndevices = [8, 4]\nbandwidth = "100 GB/s"')
    with pytest.raises(spn.SpnError, match="-p per_node=6 --workers 12"):
        spn.read_cluster(file)
    advised = predict(
        params={"compute": 1, "size": 1e9, "per_node": 6}, workers=12, cluster="a100-efa"
    )
    assert list(advised["workers"]) == [12]
