"""Ordinary jobs that would be misread without a rule that no stored recording exercises."""

import gzip
import json

import pytest

import spn
from tests.datasets import find_trace
from tests.sgd.reading.test_gpu_recordings import write_recording
from tests.sgd.synthetic import Rank, write_job

SIZE = 4_000_000  # bytes of the only gradient
FORWARD = [("aten::linear", 10, 0)]  # name, milliseconds and bytes
BACKWARD = [
    ("autograd::engine::evaluate_function: MmBackward0", 19, 0),
    ("torch::autograd::AccumulateGrad", 1, SIZE),
]
PASS = FORWARD + BACKWARD
UPDATE = [("Optimizer.step#SGD.step", 1, 0), ("aten::add_", 4, 0)]
EXCHANGE = [("gloo:all_reduce", 40, SIZE)]
STATISTICS = [("gloo:all_reduce", 1, 1024)]


def read_steps(folder, steps, world=1):
    """Read a CPU trace whose operations run one after another. Those without a name are gaps."""
    rank = Rank(1000)
    for number, operations in enumerate(steps):
        start = rank.host
        for name, duration, size in operations:
            shape = {"Input Dims": [[size // 4]], "Input type": ["float"]} if size else {}
            if name:
                category = "cpu_op" if "::" in name else "user_annotation"
                rank.add(category, name, rank.host, duration, **shape)
            rank.host += duration
        rank.add("user_annotation", f"ProfilerStep#{number}", start, rank.host - start)
    trace = {"schemaVersion": 1, "distributedInfo": {"rank": 0, "world_size": world}}
    file = folder / "rank0.pt.trace.json"
    file.write_text(json.dumps(trace | {"traceEvents": rank.events}))
    return spn.read_profile(file, warmup=0)


def test_marks_of_passes_are_joined(tmp_path):
    job = read_steps(tmp_path, [PASS, PASS + UPDATE] * 3)
    assert (job.step_time, job.period) == pytest.approx((0.065, 0.065))


@pytest.mark.parametrize(
    ("marks", "seconds"),
    [([PASS, PASS + UPDATE, PASS + UPDATE], 0.035), ([PASS + UPDATE, PASS, PASS + UPDATE], 0.065)],
    ids=["Lightning's default schedule", "start within an accumulation"],
)
def test_period_of_the_only_complete_step(tmp_path, marks, seconds):
    """Lightning starts its profiler within Optimizer.step, so the first update has no record."""
    job = read_steps(tmp_path, marks)
    assert (job.step_time, job.period) == pytest.approx((seconds, seconds))


def test_update_by_hand_does_not_suggest_a_server(tmp_path):
    job = read_steps(tmp_path, [[("", 20, 0), *PASS, ("aten::sub_", 5, 0)]] * 3)
    assert job.unexplained_pause == 0


def test_broadcast_buffers_are_not_shards(tmp_path):
    step = [("gloo:broadcast", 40, SIZE), *PASS, *EXCHANGE, *UPDATE]
    assert read_steps(tmp_path, [step] * 3, world=2).mechanism == "all-reduce"


def test_synchronised_batch_norms_with_accumulation(tmp_path):
    one_pass = 2 * (FORWARD + STATISTICS) + FORWARD + BACKWARD + 2 * STATISTICS
    job = read_steps(tmp_path, [2 * one_pass + EXCHANGE + UPDATE] * 3, world=2)
    assert str(job.layout) == "data=2"
    assert SIZE <= job.size <= SIZE + 8 * 1024
    assert not job.lacks_no_sync


def test_one_average_shows_local_sgd(tmp_path):
    job = read_steps(tmp_path, [PASS + UPDATE] * 3 + [PASS + UPDATE + EXCHANGE], world=2)
    assert (job.mechanism, job.settings["period"]) == ("local-sgd", 4)


def test_one_logged_loss_is_not_a_cycle(tmp_path):
    step = PASS + EXCHANGE + UPDATE
    job = read_steps(tmp_path, [step] * 3 + [[*step, ("gloo:all_reduce", 1, 4)]], world=2)
    assert job.schedule.period == 1


def test_profiled_evaluation_is_left_out(tmp_path):
    write_recording(tmp_path, [0.035] * 40 + [1.035], device="cpu")
    job = read_steps(tmp_path, [PASS + UPDATE] * 3 + [100 * FORWARD + PASS + UPDATE])
    assert [step.duration for step in job.steps] == pytest.approx([0.035] * 3)


@pytest.mark.parametrize(
    ("step", "input_size"),
    [(2 * (PASS + UPDATE), 32), (2 * PASS + UPDATE, 64)],
    ids=["two updates", "one batch twice"],
)
def test_passes_that_are_not_an_accumulation(tmp_path, step, input_size):
    write_recording(tmp_path, device="cpu", input_size=input_size)
    assert read_steps(tmp_path, [step] * 3).settings["accumulation"] == 1


def test_network_that_was_slower_during_the_profile(tmp_path):
    """The profiled steps work for 130 ms, and are blocked for 160 ms."""
    job = spn.read_profile(write_job(tmp_path, 2), step_time=0.145)
    assert job.steps[0].local == pytest.approx(0.065, rel=1e-3)


def test_named_ranges_need_not_cover_the_update(tmp_path):
    phases = [("forward", 0, 30, 0), ("backward", 30, 60, 0), ("all_reduce", 90, 30, SIZE)]
    rows = [
        f"{rank},{step},{name},{150 * step + start},{duration},{size}"
        for step in range(5)
        for rank in range(2)
        for name, start, duration, size in phases
    ]
    file = tmp_path / "steps.csv"
    file.write_text("\n".join(["rank,step,op,start_ms,duration_ms,bytes", *rows]))
    assert spn.read_profile(file).blocked_time == pytest.approx(0.03)


def load_layout(name):
    return json.loads(gzip.decompress(find_trace(f"layouts/{name}.json.gz").read_bytes()))


def test_hybrid_sharding_without_names_of_groups(tmp_path):
    trace = load_layout("data_shard_r0")
    del trace["distributedInfo"]["pg_config"]
    (tmp_path / "rank0.json").write_text(json.dumps(trace))
    job = spn.read_profile(tmp_path)
    assert (str(job.layout), job.size) == ("data=2,shard=2", 131_072)


@pytest.mark.parametrize("ranks", [(0, 1, 2, 3), (2, 3)])
def test_each_replica_of_a_pipeline_has_consecutive_ranks(tmp_path, ranks):
    for rank in ranks:
        trace = load_layout("data_pipeline_r2" if rank % 2 else "data_pipeline_r0")
        trace["distributedInfo"]["rank"] = rank
        (tmp_path / f"rank{rank}.json").write_text(json.dumps(trace))
    assert all(step.stage == step.rank % 2 for step in spn.read_profile(tmp_path).steps)
