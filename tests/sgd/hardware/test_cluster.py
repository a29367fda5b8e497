"""Clusters reproduce their measurements, and the causes of delay have their closed forms."""

import json
import tomllib
from pathlib import Path

import numpy as np
import pytest

import spn
from tests.sgd.prediction.test_predict import DATA, inputs_of, predict
from tests.sgd.synthetic import BANDWIDTH, step_time, write_job
from tests.validation.gpu import time_all_reduce

PRESETS = sorted((Path(__file__).parents[3] / "models" / "clusters").glob("*.toml"))
# The preset for PCIe has no times, and is tested in tests/sgd/prediction/test_bottlenecks.py.
TIMED_PRESETS = [file for file in PRESETS if "all_reduce]" in file.read_text()]


@pytest.mark.parametrize("file", TIMED_PRESETS, ids=lambda file: file.stem)
def test_a_preset_reproduces_its_times(file):
    fields = tomllib.loads(file.read_text())
    levels = [fields["node"], fields["network"]]
    measured = [float(level["all_reduce"]["32MiB"].split()[0]) / 1e6 for level in levels]
    predicted = time_all_reduce(2**25, [level["devices"] for level in levels], cluster=file.stem)
    for level, actual, expected in zip(levels, predicted, measured, strict=True):
        if "bandwidth" in level:
            # A regression guard on a known bias of up to 2.1 %: the start-up times belong to the
            # bandwidth of the curve, which the stated one replaces.
            assert actual == pytest.approx(expected, rel=0.03)
        else:
            # The start-up time of each of a few rounds is rounded to a nanosecond.
            assert actual == pytest.approx(expected, abs=1e-8)


def test_a_file_of_rates(tmp_path):
    """Rings of 4 and 8 devices send 1.5 and 1.75 times the payload, the second with 2 slow hops."""
    (file := tmp_path / "lab.toml").write_text(
        'memory = "24 GB"\nnode = { devices = 4, bandwidth = "10 GB/s" }\n'
        'network = { bandwidth = "8 Gbit/s", latency = "1 ms" }'
    )
    assert spn.read_cluster(file).memory == 24e9
    assert time_all_reduce(1e8, range(4, 9), cluster=file) == pytest.approx([0.015, 0.177], 0.01)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("[network]\nbandwith = '1 GB/s'", "did you mean bandwidth"),
        ("[network]\nbandwidth = 25", "bandwidth must be bytes/s"),
        ("[node]\nbandwidth = '1 GB/s'", "number of devices"),
        ("[network]\nbenchmark = 'missing.txt'", "missing.txt"),
        ("[network", "not valid"),
    ],
)
def test_invalid_files(tmp_path, text, message):
    (file := tmp_path / "lab.toml").write_text(text)
    with pytest.raises(spn.DataError, match=message):
        spn.read_cluster(file)


@pytest.mark.heavy
@pytest.mark.parametrize(("case", "bucket"), [("ddp_small", "0.25 MiB"), ("zero1", "25 MiB")])
def test_naming_the_bucket_in_use_changes_nothing(case, bucket):
    files = sorted((DATA / "traces/torch_gloo").glob(f"{case}_w2*"))
    before, after = (predict(files, workers=4, params=p) for p in ({}, {"bucket": bucket}))
    assert before["steps"][0] == after["steps"][0]


def test_a_rate_that_may_include_waiting_is_not_measured(tmp_path):
    first, _ = write_job(tmp_path, 2, late=60)
    assert inputs_of(predict(first, workers=2))["bandwidth"][1] == "estimated"


@pytest.mark.parametrize(("bandwidth", "lost"), [(1e9, 3 * 0.01 * 0.175), (1e8, 0)])
def test_contention_counts_unless_the_network_is_the_limit(tmp_path, bandwidth, lost):
    """Three of four buckets overlap the backward pass."""
    params = {"bucket": "10 MB", "bandwidth": bandwidth}
    prediction = predict(write_job(tmp_path), workers=2, params=params)
    assert prediction["step_time"][0] == pytest.approx(
        step_time(2, 4, bandwidth=bandwidth) + lost, 0.01
    )
    assert inputs_of(prediction)["contention"] == (0.175, "assumed")


def write_waits(folder, waits, name):
    """Write steps of 130 ms, before each of which the host spends `waits` ms in an operator."""
    (file,) = write_job(folder, gap=waits, steps=len(waits))
    trace = json.loads(file.read_text())
    marks = [e for e in trace["traceEvents"] if e["name"].startswith("ProfilerStep")]
    for mark, wait in zip(marks, waits, strict=True):
        trace["traceEvents"].append(mark | {"name": name, "dur": 1e3 * wait})
    file.write_text(json.dumps(trace))
    return file


def test_a_loader_works_during_communication(tmp_path):
    """Four processes deliver a batch each every 1.4 s. The trace ends within such a cycle."""
    name = "enumerate(DataLoader)#_MultiProcessingDataLoaderIter.__next__"
    file = write_waits(tmp_path, [0, 0, 880, 0, 0, 0, 880, 0, 0, 0], name)
    prediction = predict(file, workers=[2, 8], bandwidth=BANDWIDTH, params={"bucket": "1 GB"})
    assert prediction["step_time"] == pytest.approx([0.35, step_time(8)], rel=0.01)


def test_a_loader_that_catches_up_was_warming_up(tmp_path):
    name = "enumerate(DataLoader)#_MultiProcessingDataLoaderIter.__next__"
    file = write_waits(tmp_path, [0, 0, 0, 300] * 4 + [0] * 24, name)
    estimate = predict(file, workers=1).rows[0].measures["step_time"]
    assert estimate.value == pytest.approx(0.13, rel=0.01)
    assert estimate.high > 0.13 + 4 * 0.3 / 40


def test_the_interval_spans_shared_and_independent_stalls(tmp_path):
    waits = (500.0 * np.isin(range(40), [5, 9, 24, 37])).tolist()
    prediction = predict(write_waits(tmp_path, waits, "gc"), workers=32, bandwidth=1e15)
    estimate = prediction.rows[0].measures["step_time"]
    assert estimate.value == pytest.approx(0.13 + 0.05, rel=0.01)
    assert estimate.high > 0.13 + 0.5 * (1 - 0.9**32)
    assert prediction.caveats[0].code == "W0806"


def test_a_micro_batch_keeps_its_length_on_all_stages():
    """tests/validation/pipeline_job.py recorded one replica, and measured two and four."""
    folder = DATA / "traces/unequal_lengths"
    workers, seconds = np.loadtxt(f"{folder}.csv", delimiter=",", skiprows=1).T
    prediction = predict(folder, workers=workers.astype(int), params={"stages": 2})
    # A regression guard on the errors under "Pipelines from one replica" in docs/validation.md.
    assert prediction["step_time"] == pytest.approx(seconds, rel=0.05)


def test_only_the_three_largest_warnings_are_printed(tmp_path):
    prediction = predict(
        write_job(tmp_path, steps=2, sparse=True), params={"size": "4 GB"}, workers=8
    )
    diagnostics = prediction.to_dict()["diagnostics"]
    assert str(prediction).count("warning[") == 3 < len(diagnostics)
    assert diagnostics[0]["code"] == "W0803"  # The assumed network takes nearly all of the step.
