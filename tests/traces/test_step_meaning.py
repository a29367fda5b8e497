"""Tables, logs and traces whose steps can be misread. Each job takes 200 ms per step."""

import json

import pytest

import spn

PHASES = {"data": 20, "forward": 60, "backward": 120}


def read(tmp_path, name, lines):
    (tmp_path / name).write_text("\n".join(lines) + "\n")
    return spn.read_profile(tmp_path / name)


def test_unfinished_last_step_keeps_the_variation(tmp_path):
    rows = [
        f"{n},{phase},{ms + (phase == 'data') * (10 if n % 2 else -10)}"
        for n in range(40)
        for phase, ms in PHASES.items()
    ]
    profile = read(tmp_path, "t.csv", ["step,phase,duration_ms", *rows, "40,data,20"])
    assert {round(s.duration, 3) for s in profile.steps} == {0.19, 0.21}


def test_rare_phase_does_not_define_the_steps(tmp_path):
    rows = ["step,phase,duration_ms"]
    for n in range(1, 41):
        rows += [f"{n},forward,30", f"{n},backward,70", *[f"{n},checkpoint,1000"] * (n % 10 == 0)]
    assert read(tmp_path, "t.csv", rows).step_time == pytest.approx(0.2)


@pytest.mark.parametrize(
    ("head", "line"),
    [
        ("Total train batch size (w. parallel) = 1,024", "5120 samples/s"),
        ("", "last 100 steps: 200 ms/step"),
    ],
)
def test_logged_means_and_batch_sizes(tmp_path, head, line):
    lines = [head, *(f"step {100 * n} | loss 2.31 | {line}" for n in range(1, 20))]
    assert read(tmp_path, "t.log", lines).step_time == pytest.approx(0.2)


@pytest.mark.parametrize(
    "head", ["global batch size: 524288 tokens", "train_batch_size: 32 per GPU"]
)
def test_size_that_is_not_the_global_batch(tmp_path, head):
    with pytest.raises(spn.DataError):
        read(tmp_path, "t.log", [head, *(f"step {n} | 160 samples/s" for n in range(1, 20))])


@pytest.mark.parametrize(
    "head",
    [
        "world size: 32, local world size: 8",
        "torchrun --nnodes=4 --nproc_per_node=8",
        "Namespace(num_nodes=4, gpus=8)",
    ],
)
def test_workers_of_a_log(tmp_path, head):
    lines = [head, *(f"step {n} | step time 200 ms" for n in range(1, 20))]
    assert read(tmp_path, "t.log", lines).logged_workers == 32


def test_bytes_and_world_size_of_a_timeline(tmp_path):
    rows = ["step,op,start_ms,duration_ms,peak_mem_bytes,bytes,world_size"]
    for n in range(10):
        rows += [
            f"{n},backward,{200 * n},150,9000,,16",
            f"{n},all_reduce,{200 * n + 150},50,9000,400,16",
        ]
    job = read(tmp_path, "t.csv", rows)
    assert (job.size, job.workers) == (400, 16)


def test_groups_of_rows_with_starts_and_ends(tmp_path):
    rows = [
        f"{n},{'val' if n % 3 else 'train'},{n},{n + (0.05 if n % 3 else 0.2)}" for n in range(60)
    ]
    profile = read(tmp_path, "t.csv", ["step,split,start_s,end_s", *rows])
    assert any("split" in warning for warning in profile.warnings)


def test_second_part_of_a_concatenated_table(tmp_path):
    rows = [f"{n},{size},200" for size in (1, 8) for n in range(1500)]
    with pytest.raises(spn.DataError, match=r"different sizes.*1 to 8"):
        read(tmp_path, "t.csv", ["step,world_size,step_time_ms", *rows])


@pytest.mark.parametrize("period", [10, 30])
def test_repeated_step_numbers_and_a_periodic_average(tmp_path, period):
    def event(name, start, duration, n):
        times = {"ts": 1e3 * (200 * n + start), "dur": 1e3 * duration}
        return {"ph": "X", "name": name, "pid": 1, "tid": 1, "args": {"step": n % period}, **times}

    events = [event(*x, n) for n in range(30) for x in (("forward", 0, 60), ("backward", 70, 130))]
    events += [event("update_ema", 60, 5, n) for n in range(4, 30, 5)]
    profile = read(tmp_path, "t.json", [json.dumps({"traceEvents": events})])
    assert profile.step_time == pytest.approx(0.2)
