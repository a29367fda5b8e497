"""The work of DDP and FSDP, against a loop over the launches and against closed forms."""

import json

import numpy as np
import pytest

import spn
from spn.sgd.empirical import DDP_COST, FSDP_COST
from spn.sgd.job.host import time_step
from spn.sgd.job.steps import Launches
from tests.sgd.inputs import QUICK
from tests.sgd.synthetic import Rank

TENSORS = 20
LAUNCHES = 2 * TENSORS + 1
LAUNCH = 1e-3  # seconds of the host for each


@pytest.mark.parametrize("seed", range(8))
def test_the_step_is_that_of_a_loop_over_the_launches(seed):
    random = np.random.default_rng(seed)
    waits = random.permutation(60) <= seed
    launches = Launches(
        random.exponential(size=60), random.exponential(size=60) * ~waits, waits, waits
    )
    host = device = 0.0
    ends = []
    for _ in range(3):
        for work, kernel, wait, _ in zip(*launches, strict=True):
            host += work
            device = max(device, host) + kernel
            host = device if wait else host
        ends.append(device)
    assert time_step(launches) == pytest.approx(ends[2] - ends[1])


def write_trace(folder, kernel, *, synchronises=True, name="aten::linear"):
    """Write a job with 20 gradients of 1 MB, whose kernels take `kernel` ms."""
    rank = Rank(1e6)
    shape = {"Input Dims": [[250_000]], "Input type": ["float"]}

    def launch(name, *category):
        rank.host += 1e3 * LAUNCH - 0.01
        rank.compute(name, kernel, *category)

    for step in range(6):
        start = rank.host
        for _ in range(TENSORS):
            launch(name)
        for _ in range(TENSORS):
            launch("autograd::engine::evaluate_function: MmBackward0")
            rank.add("cpu_op", "torch::autograd::AccumulateGrad", rank.host, 0.001, **shape)
        launch("Optimizer.step#SGD.step", "user_annotation")
        if synchronises:
            rank.add("cuda_runtime", "cudaStreamSynchronize", rank.host, rank.device - rank.host)
            rank.host = rank.device
        rank.add("user_annotation", f"ProfilerStep#{step}", start, rank.host - start)
    (folder / "trace.json").write_text(json.dumps({"schemaVersion": 1, "traceEvents": rank.events}))
    return folder / "trace.json"


def predict(trace, mechanism, bandwidth=1e15, workers=8):
    params = {"contention": 0, "layers": 4} if mechanism == "fsdp" else {"contention": 0}
    options = {"mechanism": mechanism, "workers": workers, "bandwidth": bandwidth}
    return spn.predict(trace, params=params, **options, **QUICK)["step_time"][0]


@pytest.mark.parametrize("synchronises", [False, True])
@pytest.mark.parametrize(("mechanism", "cost"), [("all-reduce", DDP_COST), ("fsdp", FSDP_COST)])
def test_a_slow_host_adds_all_its_work(tmp_path, mechanism, cost, synchronises):
    trace = write_trace(tmp_path, 0.01, synchronises=synchronises)
    added = TENSORS * (cost.tensor + cost.updated_tensor) + 5 * cost.unit
    assert predict(trace, mechanism) == pytest.approx((LAUNCHES + added) * LAUNCH, rel=0.01)
    assert predict(trace, mechanism, workers=1) == pytest.approx(LAUNCHES * LAUNCH, rel=0.01)


def test_a_busy_device_hides_the_host(tmp_path):
    assert predict(write_trace(tmp_path, 20), "all-reduce") == pytest.approx(0.821, rel=0.002)


def test_a_host_that_never_waits_works_during_the_transfers(tmp_path):
    """A ring of eight sends 35 MB, which takes 0.1 s. A host that waits for it starts anew."""
    free, waiting = (
        predict(write_trace(tmp_path, 0.01, synchronises=x), "all-reduce", 3.5e8)
        for x in (False, True)
    )
    assert free == pytest.approx(0.1, rel=0.01)
    assert waiting > 0.1 + TENSORS * LAUNCH


def test_a_traced_wrapper_is_not_added_again(tmp_path):
    trace = write_trace(tmp_path, 0.01, name="FSDP::pre_forward")
    assert predict(trace, "fsdp") == pytest.approx(LAUNCHES * LAUNCH, rel=0.01)


def test_a_run_calibrates_the_work_of_the_wrapper(tmp_path):
    """The run needs 0.6 of the estimated work, which another worker does not change."""
    added = TENSORS * (FSDP_COST.tensor + FSDP_COST.updated_tensor) + 5 * FSDP_COST.unit
    seconds = (LAUNCHES + 0.6 * added) * LAUNCH
    options = {"mechanism": "fsdp", "workers": [1, 8], "bandwidth": 1e15, "measured": {8: seconds}}
    prediction = spn.predict(write_trace(tmp_path, 0.01), params={"layers": 4}, **options, **QUICK)
    assert list(prediction["step_time"]) == pytest.approx([LAUNCHES * LAUNCH, seconds], rel=0.03)


def test_a_shorter_pass_shortens_the_work_of_the_host(tmp_path):
    """The host limits the job, so half its step also halves the launches of DDP."""
    params = {"compute": LAUNCHES * LAUNCH / 2, "contention": 0}
    trace = write_trace(tmp_path, 0.01)
    prediction = spn.predict(trace, params=params, workers=8, bandwidth=1e15, **QUICK)
    assert prediction["step_time"][0] == pytest.approx(predict(trace, "all-reduce") / 2, rel=0.01)
