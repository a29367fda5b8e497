"""Traces that show only a part of what a prediction needs."""

import json
from pathlib import Path

import numpy as np
import pytest

import spn
from spn.sgd.reading.sources import read_records
from spn.sgd.reading.summary import summarise
from tests.sgd.synthetic import Rank, write_job

QUICK = {"seed": 1, "explain": False, "n_jobs": 1}


def write_forward_passes(file, kernel="ncclDevKernel_SendRecv"):
    """Write one of 16 ranks, whose steps are 10 ms of computation and 1 ms of all-to-all."""
    rank = Rank(0)
    for step in range(6):
        start = rank.host
        rank.compute("aten::linear", 10)
        rank.operator("nccl:all_to_all", "user_annotation")
        rank.host = rank.device = rank.launch(kernel, rank.device, 1, 20)
        rank.add("user_annotation", f"ProfilerStep#{step}", start, rank.host - start)
    about = {"rank": 0, "world_size": 16}
    file.write_text(json.dumps({"distributedInfo": about, "traceEvents": rank.events}))
    return file


def test_forward_passes_alone(tmp_path):
    trace = write_forward_passes(tmp_path / "trace.json")
    prediction = spn.predict(trace, workers=16, params={"size": "2 GB"}, **QUICK)
    assert "no backward pass" in str(prediction)
    assert "no exchange of gradients" in str(prediction)
    assert "mechanism all-reduce" not in str(prediction)
    assert prediction.replay.modelled == pytest.approx(0.011, rel=0.01)


def test_expert_degree_is_read_or_asked_for(tmp_path):
    trace = write_forward_passes(tmp_path / "trace.json")
    assert "--layout expert=N" in str(spn.read_profile(trace).warnings)
    job = spn.read_profile(trace, layout="expert=4")
    assert not job.steps[0].transfers  # They are part of the work, and do not grow.
    write_forward_passes(trace, "void deep_ep::internode::notify_dispatch<false, 2>(int const*)")
    assert spn.read_profile(trace).layout.expert == 16


def test_pipeline_that_reduces_in_32_bits(tmp_path):
    """Each stage has a million parameters. The second also computes the gradient of its input."""

    def describe(elements, dtype="c10::BFloat16"):
        return {"Input Dims": [[elements]], "Input type": [dtype]}

    def communicate(rank, name, kernel, **tensor):
        rank.operator(f"nccl:{name}", "user_annotation", **tensor)
        rank.device = rank.launch(f"ncclDevKernel_{kernel}", max(rank.host, rank.device), 1, 20)

    for stage in range(2):
        rank = Rank(0)
        for _ in range(2):
            communicate(rank, ("send", "recv")[stage], "SendRecv", **describe(50_000))
            rank.compute("aten::linear", 10)
            rank.compute("autograd::engine::evaluate_function: MmBackward0", 20)
            for elements in (10**6, 50_000)[: stage + 1]:
                rank.operator("torch::autograd::AccumulateGrad", **describe(elements))
        communicate(rank, "all_reduce", "AllReduce", **describe(10**6, "float"))
        rank.compute("Optimizer.step#SGD.step", 10, "user_annotation")
        rank.add("user_annotation", "ProfilerStep#1", 0, rank.device)
        trace = {
            "distributedInfo": {"rank": 2 * stage, "world_size": 4},
            "traceEvents": rank.events,
        }
        (tmp_path / f"{stage}.json").write_text(json.dumps(trace))
    assert spn.read_profile(tmp_path, layout="pipeline=2,data=2").size == 8e6


def test_steps_without_work(tmp_path):
    """The device is busy with earlier launches throughout the steps."""
    rank = Rank(0)
    rank.compute("aten::linear", 100)
    for step in range(6):
        rank.add("user_annotation", f"ProfilerStep#{step}", 1 + step, 1)
        rank.add("cpu_op", "aten::view", 1 + step, 0.9)
    (tmp_path / "trace.json").write_text(json.dumps({"traceEvents": rank.events}))
    with pytest.raises(spn.DataError, match="contain no work"):
        spn.predict(tmp_path, **QUICK)


def test_horovod_timeline(tmp_path):
    """Four ranks reduce two fused tensors for 3 ms in every 10 ms, and sometimes a metric."""
    events = []
    for step in range(20):
        shapes = ["[1000, 999]", "[1000]", "[]"][: 2 if step % 5 else 3]
        for tensor, shape in enumerate(shapes):
            own = [
                {"ph": "B", "name": "NEGOTIATE_ALLREDUCE", "ts": 0},
                *({"ph": "X", "name": str(rank), "ts": 1, "dur": 0} for rank in range(4)),
                {"ph": "E", "ts": 2},
                {"ph": "B", "name": "ALLREDUCE", "ts": 3},
                {"ph": "X", "name": "NCCL_ALLREDUCE", "ts": 4, "dur": 3000},
                {"ph": "E", "ts": 3005, "args": {"dtype": "float32", "shape": shape}},
            ]
            events += [e | {"pid": tensor, "ts": e["ts"] + 10_000 * step} for e in own]
    (tmp_path / "timeline.json").write_text(json.dumps(events))
    prediction = spn.predict(tmp_path, workers=[1, 2, 4], **QUICK)
    traced = prediction.job.to_dict()
    assert (traced["workers"], traced["steps"], traced["size"]) == (4, 19, 4e6)
    assert prediction["step_time"] == pytest.approx([0.007, 0.009, 0.01], rel=0.001)
    shown = summarise(read_records([tmp_path], {}), {}, None, None)[0]["steps"]
    assert (shown["count"], shown["bytes"]["mean"]) == (19, 4e6)
    assert spn.traces.steps(spn.read_trace(tmp_path)).step.tolist() == [10_000_000] * 19


def test_given_number_of_wrapped_units(tmp_path):
    def predict(**params):
        params |= {"bandwidth": "1000 TB/s", "delay": "5 ms", "prefetch": 0, "contention": 0}
        return spn.predict(write_job(tmp_path), mechanism="fsdp", workers=2, params=params, **QUICK)

    assert "-p layers=N" in str(predict())
    merged = predict(layers=2)
    assert merged.focus.tables["layers"]["gradient_bytes"] == [20e6, 20e6]
    assert "-p layers=N" not in str(merged)
    with pytest.raises(spn.ModelError, match="layers=4"):
        predict(layers=5)


@pytest.mark.heavy
@pytest.mark.parametrize(("traced", "single"), [(1, 0.13), (2, 0.14)])
def test_efficiency_has_one_baseline(tmp_path, traced, single):
    files = write_job(tmp_path, traced, sharded=traced > 1)
    table = spn.predict(files, mechanism="ddp,zero1,fsdp", workers=[1, 4], **QUICK)
    assert np.multiply(table["efficiency"], table["step_time"]) == pytest.approx(
        [single] * 6, rel=0.005
    )


def test_cpu_trace_on_a_gpu_cluster():
    trace = Path(__file__).parents[3] / "examples/plain_trace.json.gz"
    with pytest.raises(spn.DataError, match="traced on a CPU, so its speed on the H100"):
        spn.predict(trace, cluster="h100-infiniband", workers=1, **QUICK)
