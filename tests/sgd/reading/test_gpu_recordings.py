"""Recordings of GPU jobs, made from a synthetic and from a real trace without a GPU or PyTorch."""

import gzip
import json
from functools import partial
from types import SimpleNamespace

import numpy as np
import pytest

import spn
from spn import recorder
from tests.datasets import find_trace
from tests.sgd.inputs import QUICK
from tests.sgd.synthetic import BANDWIDTH, step_time, write_job

TRACE = "rank0.pt.trace.json"
DEVICE = ("kernel", "gpu_memcpy", "gpu_memset")
STEADY = (0.13,) * 39
predict = partial(spn.predict, seed=1, explain=False, bandwidth=BANDWIDTH)


def make_events(folder, **options):
    (file,) = write_job(folder, **options)
    events = json.loads(file.read_text())["traceEvents"]
    file.unlink()
    return events


def write_trace(folder, events, visible=1):
    devices = [{"id": index} for index in range(visible)]
    trace = {"schemaVersion": 1, "deviceProperties": devices, "traceEvents": events}
    (folder / TRACE).write_text(json.dumps(trace))


def write_recording(folder, times=STEADY, world=1, **facts):
    """Add what the recorder writes beside a trace, for 64 samples per step."""
    rows = [f"{time},{world},{step},64,0" for step, time in enumerate(times)]
    header = "duration_s,world_size,step,samples,tokens"
    (folder / "rank0.steps.csv").write_text("\n".join([header, *rows]))
    usual = {"format": 2, "device": "cuda", "local_world_size": 1, "steps_before_profile": 20}
    usual["trainable_bytes"] = 40_000_000
    (folder / "rank0.recording.json").write_text(json.dumps(usual | facts))


def copy_to_four_gpus(events):
    kernels = [event for event in events if event["cat"] in DEVICE]
    return events + [kernel | {"pid": gpu} for kernel in kernels for gpu in (1, 2, 3)]


@pytest.fixture(params=["synthetic", pytest.param("real", marks=pytest.mark.heavy)])
def events(request, tmp_path):
    """Three steps on one GPU. The real ones are of ResNet-50, without their collectives."""
    if request.param == "synthetic":
        return make_events(tmp_path, steps=3)
    file = find_trace("kineto/hta_ddp_resnet50_2gpu_rank0_sizes.json.gz")
    events = json.loads(gzip.decompress(file.read_bytes()))["traceEvents"]
    events = [e for e in events if e["ph"] == "X" and e["cat"] != "Trace"]
    calls = {e["args"].get("correlation") for e in events if "nccl" in e["name"]} - {None}
    events = [e for e in events if e["args"].get("correlation") not in calls]
    return [e for e in events if not e["name"].startswith(("nccl", "c10d", "record_param"))]


def test_recorder_counts_hidden_gpus(tmp_path, monkeypatch):
    gpu = SimpleNamespace(type="cuda", name="GPU", total_memory=1)
    cuda = SimpleNamespace(device_count=lambda: 1, get_device_properties=lambda device: gpu)
    describe = partial(recorder.describe_hardware, SimpleNamespace(cuda=cuda), gpu)
    monkeypatch.setattr(recorder, "DRIVER_GPUS", tmp_path / "gpus")
    assert describe()["machine_devices"] == 1
    for bus in range(8):
        (tmp_path / "gpus" / str(bus)).mkdir(parents=True)
    assert describe()["machine_devices"] == 8


@pytest.mark.parametrize(
    ("visible", "facts", "params", "rate", "asks"),
    [
        (1, {"machine_devices": 4}, {}, 100e9, False),
        (4, {}, {}, 100e9, False),
        (4, None, {}, 100e9, False),
        (4, {}, {"per_node": 1}, BANDWIDTH, False),
        (1, {}, {}, BANDWIDTH, True),
        (1, None, {}, BANDWIDTH, True),
    ],
)
def test_one_gpu_is_not_a_node(tmp_path, visible, facts, params, rate, asks):
    write_trace(tmp_path, make_events(tmp_path), visible)
    if facts is not None:
        write_recording(tmp_path, **facts)
    prediction = predict(tmp_path, workers=4, params={"overlap": False, **params})
    assert prediction["step_time"] == pytest.approx([step_time(4, bandwidth=rate)], rel=0.005)
    assert ("give -p per_node" in str(prediction)) == asks


@pytest.mark.parametrize(
    ("devices", "workers", "params", "asks"),
    [(2, 8, {}, True), (2, 2, {}, False), (2, 8, {"per_node": 2}, False), (4, 8, {}, False)],
)
def test_a_small_machine_is_a_doubtful_node(tmp_path, events, devices, workers, params, asks):
    write_trace(tmp_path, events)
    write_recording(tmp_path, machine_devices=devices)
    prediction = predict(tmp_path, workers=workers, params=params)
    assert ("every node is assumed to be as small" in str(prediction)) == asks


@pytest.mark.heavy
@pytest.mark.parametrize(("world", "per_node"), [(2, 8), (4, 2)])
def test_only_a_job_on_one_machine_fills_it(tmp_path, world, per_node):
    write_job(tmp_path, world)
    write_recording(tmp_path, [step_time(world)] * 20, world, local_world_size=2, machine_devices=8)
    prediction = predict(sorted(tmp_path.glob("rank?.json")), workers=8)
    assert {a.name: a.value for a in prediction.assumptions}["per_node"] == per_node


def test_one_process_with_four_replicas(tmp_path, events):
    write_trace(tmp_path, copy_to_four_gpus(events))
    assert spn.read_profile(tmp_path).devices == 4
    write_recording(tmp_path)
    prediction = predict(tmp_path, workers=1)
    assert prediction["samples_per_second"] == pytest.approx([16 / 0.13], rel=0.005)
    assert prediction.count.counted == pytest.approx(64 / 0.13)


def test_collectives_within_a_process_are_work(tmp_path):
    events = make_events(tmp_path)
    for kernel in [event for event in events if event["cat"] == "kernel"][4::6]:
        kernel["name"] = "ncclDevKernel_Reduce_Sum_f32_RING_LL"
    write_trace(tmp_path, copy_to_four_gpus(events))
    job = spn.read_profile(tmp_path)
    assert (job.devices, job.steps[0].local) == pytest.approx((4, 0.13), rel=1e-3)


@pytest.mark.heavy
@pytest.mark.parametrize("has_trace", [True, False])
@pytest.mark.parametrize("replicas", [1, 4])
def test_all_gpus_of_a_process_are_paid_for(tmp_path, replicas, has_trace):
    if has_trace:
        events = make_events(tmp_path)
        for index, kernel in enumerate(event for event in events if event["cat"] == "kernel"):
            kernel["pid"] = index % 6 % 4  # The GPUs take turns.
        if replicas > 1:
            events.append(events[0] | {"cat": "user_annotation", "name": "DataParallel.forward"})
        write_trace(tmp_path, events)
        write_recording(tmp_path)
    else:
        write_recording(tmp_path, process_devices=4, process_replicas=replicas)
    params = {"samples": 64 * 3600, "price": 1}
    options = {"workers": 4, "mechanism": "all-reduce", "seed": 1, "explain": False}
    best = spn.plan(tmp_path, deadline="1h", params=params, **options).to_dict()["best"]
    assert (best["cost"], best["global_batch"]) == pytest.approx((4 * 0.13, 64), rel=0.01)


@pytest.mark.parametrize(("peak", "is_kept"), [(41e6, False), (81e6, True)])
def test_old_peak_without_room_for_gradients(tmp_path, peak, is_kept):
    write_recording(tmp_path, peak_memory_bytes=peak)
    assert ("peak_memory_bytes" in spn.read_profile(tmp_path).recording.sizes) == is_kept


@pytest.mark.parametrize(
    ("gap", "later", "expected", "says"),
    [
        (0, [0.28] * 19, 0.28, "later time"),
        (100, [0.28] * 19, 0.2, "CUPTI"),
        (0, [0.28] * 5000, 0.28, "later time"),
        (0, [0.23] * 19, 0.23, "later time"),
        (100, [0.23] * 19, 0.2, "CUPTI"),
        (0, [0.14] * 19, 0.14, "later time"),
        (0, [0.2] * 30 + [0.28] * 50, 0.28, "later time"),
        (0, [0.28] * 5, 0.216, "their mean"),
    ],
)
def test_change_of_speed(tmp_path, gap, later, expected, says):
    write_trace(tmp_path, make_events(tmp_path, gap=gap))
    write_recording(tmp_path, [0.2] * 20 + later)
    job = spn.read_profile(tmp_path)
    assert job.step_time == pytest.approx(expected)
    assert says in str(job.warnings)
    given = spn.read_profile(tmp_path, step_time=0.25)
    assert given.step_time == pytest.approx(0.25) and not given.warnings


def test_steady_job_has_no_warning(tmp_path, events):
    """The false-alarm probability is about 0.005."""
    times = np.random.default_rng(1).normal(0.2, 0.01, 39)
    write_trace(tmp_path, events)
    write_recording(tmp_path, times)
    job = spn.read_profile(tmp_path)
    assert job.step_time == pytest.approx(times.mean()) and not job.warnings


def lose_records(events, categories, start, end):
    """Drop the records of the launches between two fractions of all launches."""
    calls = sorted({e["args"]["correlation"] for e in events if e["cat"] in DEVICE})
    lost = set(calls[round(start * len(calls)) : round(end * len(calls))])
    return [
        e for e in events if e["cat"] not in categories or e["args"].get("correlation") not in lost
    ]


@pytest.mark.parametrize("lost", [DEVICE, (*DEVICE, "cuda_runtime")], ids=["kernels", "launches"])
@pytest.mark.parametrize(("start", "end"), [(0.15, 1), (0, 0.9)])
def test_no_step_has_its_kernels(tmp_path, events, lost, start, end):
    write_trace(tmp_path, lose_records(events, lost, start, end))
    with pytest.raises(spn.SpnError, match="all its GPU kernels"):
        spn.read_profile(tmp_path)


def test_steps_after_the_buffers_filled_are_left_out(tmp_path, events):
    write_trace(tmp_path, lose_records(events, (*DEVICE, "cuda_runtime"), 0.8, 1))
    assert len(spn.read_profile(tmp_path).steps) == 2


def test_gap_within_the_only_step(tmp_path):
    write_trace(tmp_path, lose_records(make_events(tmp_path, steps=1, passes=20), DEVICE, 0.4, 0.5))
    with pytest.raises(spn.SpnError, match="all its GPU kernels"):
        spn.read_profile(tmp_path)


@pytest.mark.parametrize(
    ("visible", "device", "warns"),
    [(0, "cuda", True), (1, None, True), (1, "cpu", False), (0, None, False)],
)
def test_trace_with_operators_alone(tmp_path, visible, device, warns):
    events = [e for e in make_events(tmp_path) if e["cat"] in ("cpu_op", "user_annotation")]
    write_trace(tmp_path, events, visible)
    if device:
        write_recording(tmp_path, device=device)
    assert ("no GPU kernels" in str(spn.read_profile(tmp_path).warnings)) == warns


def write_on_device(folder, name):
    """Write a trace of PyTorch's own profiler, which lists the GPUs of its machine."""
    folder.mkdir()
    (file,) = write_job(folder)
    file.write_text(
        json.dumps(json.loads(file.read_text()) | {"deviceProperties": [{"name": name}]})
    )
    return file


def test_a_trace_from_another_device_needs_the_time_of_a_pass(tmp_path):
    trace = write_on_device(tmp_path / "old", "Tesla V100-SXM2-32GB")
    options = {"cluster": "h100-efa", "workers": 1, **QUICK}
    with pytest.raises(spn.DataError, match=r"(?s)traced on Tesla V100.*-p compute=0\.12s"):
        spn.predict(trace, **options)
    prediction = spn.predict(trace, params={"compute": "30 ms"}, **options)
    assert prediction["step_time"][0] == pytest.approx(0.04, rel=0.01)


def test_a_run_from_another_device_is_refused(tmp_path):
    trace = write_on_device(tmp_path / "old", "Tesla V100-SXM2-32GB")
    run = spn.read_profile(write_on_device(tmp_path / "new", "NVIDIA H200"))
    with pytest.raises(spn.DataError, match="is from NVIDIA H200, but the model is of Tesla"):
        spn.predict(trace, measured=run, workers=2, **QUICK)
