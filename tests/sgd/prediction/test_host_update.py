"""An optimizer on the host is recognised, and the ranks of a node may or may not share its CPU."""

import json

import pytest

import spn
from tests.sgd.inputs import QUICK
from tests.sgd.reading.test_gpu_recordings import write_recording
from tests.sgd.synthetic import Rank

JOB = {"size": "2 GB", "per_node": 8}
IDEAL = JOB | {"local_bandwidth": "1e6 GB/s", "bandwidth": "1e6 GB/s"}


def update_with_operators(rank):
    """FSDP's CPU offload runs PyTorch's operators on the host."""
    for _ in range(300):
        rank.add("cpu_op", "aten::addcdiv_", rank.host, 5)
        rank.host += 5


def update_in_extension(rank):
    """DeepSpeed's CPU Adam leaves no operator, but copies and converts each part of its result."""
    for _ in range(5):
        rank.host += 298.99
        link = {"correlation": len(rank.events)}
        rank.add("cuda_runtime", "cudaMemcpyAsync", rank.host - 51, 0.01, **link)
        rank.add("gpu_memcpy", "Memcpy HtoD", rank.host - 50, 49, 7, **link)
        rank.compute("aten::copy_", 0.5)
        rank.host += 1


def launch_slowly(rank):
    """An optimizer on the device collects its tensors, and then launches tiny kernels."""
    rank.host += 600
    for _ in range(300):
        rank.compute("aten::addcdiv_", 0.01)
        rank.host += 2.99


def write_trace(folder, update=update_with_operators, on_device=True):
    """Write steps with passes of 500 ms and an update of 1.5 s."""
    rank = Rank(1e6)
    for step in range(6):
        start = rank.host
        rank.compute("aten::linear", 200)
        rank.compute("autograd::engine::evaluate_function: MmBackward0", 300)
        rank.operator("torch::autograd::AccumulateGrad")
        rank.host = begin = rank.device
        update(rank)
        rank.add("user_annotation", "Optimizer.step#Adam.step", begin, rank.host - begin)
        rank.add("user_annotation", f"ProfilerStep#{step}", start, rank.host - start)
    events = [e for e in rank.events if on_device or e["cat"] in ("cpu_op", "user_annotation")]
    (folder / "trace.json").write_text(json.dumps({"schemaVersion": 1, "traceEvents": events}))
    return folder / "trace.json"


def predict(trace, params, workers=8, mechanism="zero2", **options):
    return spn.predict(
        trace, params=params, workers=workers, mechanism=mechanism, **options, **QUICK
    )


def is_recognised(prediction):
    return any(entry.name == "host_sharing" for entry in prediction.assumptions)


@pytest.mark.parametrize("update", [update_with_operators, update_in_extension])
def test_the_interval_covers_a_shared_and_an_unshared_host(tmp_path, update):
    prediction = predict(write_trace(tmp_path, update), JOB)
    shortest, longest = prediction.rows[0].result.measures["step_time"].interval
    # The all-reduce of 2 GB within the node takes 35 ms.
    assert 0.97 * shortest < 0.5 + 1.5 / 8 + 0.035 and longest > 0.5 + 1.5 + 0.035
    assert "offloaded to the host" in str(prediction) and "-p host_sharing=1" in str(prediction)


@pytest.mark.parametrize(
    ("mechanism", "workers", "sharing", "update"),
    [
        ("zero2", 8, 0, 1.5 / 8),
        ("zero2", 8, 1, 1.5),
        ("zero2", 32, 1, 1.5 / 4),
        ("all-reduce", 4, 1, 1.5 * 4),
        ("all-reduce", 4, 0, 1.5),
    ],
)
def test_a_given_sharing_settles_the_update(tmp_path, mechanism, workers, sharing, update):
    params = IDEAL | {"host_sharing": sharing}
    prediction = predict(write_trace(tmp_path), params, workers, mechanism)
    assert prediction["step_time"] == pytest.approx([0.5 + update], rel=0.002)
    assert prediction["efficiency"] == pytest.approx([2 / (0.5 + update)], rel=0.002)
    assert "offloaded" not in str(prediction)


@pytest.mark.heavy
@pytest.mark.parametrize(("on_eight", "on_four"), [(2.0, 2.0), (0.5 + 1.5 / 8, 0.5 + 1.5 / 4)])
def test_a_run_on_a_full_node_settles_it(tmp_path, on_eight, on_four):
    prediction = predict(write_trace(tmp_path), IDEAL, 4, measured={8: on_eight})
    assert prediction["step_time"] == pytest.approx([on_four], rel=0.05)


def test_other_updates_are_not_taken_for_offloading(tmp_path):
    assert not is_recognised(predict(write_trace(tmp_path, launch_slowly), JOB))
    assert not is_recognised(predict(write_trace(tmp_path, on_device=False), JOB))
    assert not is_recognised(predict(write_trace(tmp_path), JOB | {"update": "1 s"}))
    assert is_recognised(predict(write_trace(tmp_path), JOB))


def test_a_trace_does_not_show_whether_the_parameters_are_offloaded(tmp_path):
    prediction = predict(write_trace(tmp_path), JOB, mechanism="fsdp")
    assert "memory" not in prediction.measures
    assert "-p offload=true" in str(prediction)


@pytest.mark.parametrize(("offload", "state"), [(False, 2 * 2e9 / 8), (True, 0)])
def test_offloaded_parameters_and_gradients_take_no_device_memory(tmp_path, offload, state):
    """Otherwise, the update holds an eighth of each."""
    params = JOB | {"offload": offload, "layers": 1, "activation_memory": 0, "update_memory": 0}
    prediction = predict(write_trace(tmp_path), params, mechanism="fsdp", detail="coarse")
    assert prediction["update_memory"][0] == pytest.approx(state)


def test_a_recorded_peak_is_not_put_down_to_offloaded_parameters(tmp_path):
    """The 10 GB on the device do not depend on the 40 GB on the host, or on their shards."""
    write_trace(tmp_path).rename(tmp_path / "rank0.pt.trace.json")
    sizes = {"trainable_bytes": 40 * 10**9, "optimizer_bytes": 0, "peak_memory_bytes": 10**10}
    write_recording(tmp_path, (2.0,) * 39, offload=True, machine_devices=1, **sizes)
    prediction = predict(tmp_path, {"per_node": 8}, workers=[1, 8], mechanism="fsdp")
    assert list(prediction["memory"]) == pytest.approx([1e10, 1e10])
    with pytest.raises(spn.DataError, match="offload differs from the recording"):
        predict(tmp_path, {"offload": False}, mechanism="fsdp")


def test_a_job_with_its_optimizer_on_the_device_is_not_offloaded(tmp_path):
    with pytest.raises(spn.DataError, match="offload differs from the recording"):
        predict(write_trace(tmp_path, launch_slowly), JOB | {"offload": True}, mechanism="fsdp")
