"""Profiles of accelerators, whose work runs apart from the host. Times are known by construction."""

import json
import sqlite3
from contextlib import closing

import pytest

import spn
from spn.traces import steps
from tests.sgd.inputs import read_values
from tests.traces.writing import message

MS, STEPS = 10**6, 12


def write_nsight(path, *, processes=1, id_offset=0, graph=False, ranges=(("iteration", 0, 100),)):
    """Write steps of 100 ms, with 60 ms of computation and then 40 ms of all-reduce."""
    names = ["cudaLaunchKernel", "sgemm", "ncclDevKernel_AllReduce_Sum_f32_RING_LL"]
    with closing(sqlite3.connect(path)) as db:

        def insert(table, **row):
            db.execute(f"CREATE TABLE IF NOT EXISTS {table} ({', '.join(row)})")
            db.execute(f"INSERT INTO {table} VALUES ({', '.join('?' * len(row))})", [*row.values()])

        for i, name in enumerate(names):
            insert("StringIds", id=i, value=name)
        for process in range(processes):
            pid = (100 + process) << 24
            for step in range(STEPS):
                zero = step * 100 * MS
                for name, start, end in ((1, 0, 60), (2, 60, 100)):
                    key = 2 * step + name + id_offset * process
                    call = {"start": zero + name, "end": zero + name + 1, "correlationId": key}
                    insert("CUPTI_ACTIVITY_KIND_RUNTIME", **call, globalTid=pid + 1, nameId=0)
                    insert(
                        f"CUPTI_ACTIVITY_KIND_{'GRAPH_TRACE' if graph and name == 1 else 'KERNEL'}",
                        **call | {"start": zero + start * MS, "end": zero + end * MS},
                        deviceId=process,
                        globalPid=pid,
                        shortName=name,
                    )
                for text, start, end in ranges:
                    times = {"start": zero + start * MS, "end": zero + end * MS}
                    insert("NVTX_EVENTS", **times, text=f"{text} {step}", globalTid=pid + 1)
        db.commit()
    return path


@pytest.mark.parametrize(
    "options",
    [
        {"processes": 4},
        {"processes": 4, "id_offset": 3},
        {"processes": 2, "id_offset": 1000},
        {"graph": True},
        {"ranges": [("iteration", 0, 100), ("optimizer step", 90, 99)]},
        {"ranges": [("forward step", 0, 30), ("backward step", 30, 100)]},
    ],
)
def test_nsight_steps(tmp_path, options):
    table = steps(spn.read_trace(write_nsight(tmp_path / "report.sqlite", **options)))
    count = STEPS * options.get("processes", 1)
    for phase, time in (("step", 100), ("compute", 60), ("exposed", 40)):
        assert table.phase(phase).tolist() == [time * MS] * count


def encode_plane(name, line, events):
    """Encode an XPlane from events (name, start in ms, duration in ms, statistics)."""
    names, statistics, encoded = {}, {}, []
    for text, start, duration, values in events:
        fields = [
            (4, message((1, statistics.setdefault(key, len(statistics) + 1)), (4, value)))
            for key, value in values.items()
        ]
        times = (2, round(start * 1e9)), (3, round(duration * 1e9))
        encoded.append((4, message((1, names.setdefault(text, len(names) + 1)), *times, *fields)))
    metadata = [
        (number, message((1, i), (2, message((2, text.encode())))))
        for number, table in ((4, names), (5, statistics))
        for text, i in table.items()
    ]
    return message(
        (1, message((2, name.encode()), (3, message((2, line.encode()), *encoded)), *metadata))
    )


@pytest.mark.parametrize("device", ["GPU", "CPU"])
@pytest.mark.parametrize("calls", [1, 2])
def test_jax_marks_that_time_only_the_dispatch(tmp_path, device, calls):
    """The host dispatches a step in 1 ms, and each of its calls runs for 50 ms."""
    host = [("train", i, 1, {"step_num": i}) for i in range(STEPS)]
    key = "correlation_id" if device == "GPU" else "run_id"
    work = [("dot", 1 + 50 * k, 50, {key: k + 1, "hlo_op": 1}) for k in range(calls * STEPS)]
    if device == "GPU":
        host += [("launch", k / calls + 0.1, 0.1, {key: k + 1}) for k in range(calls * STEPS)]
    content = encode_plane("/host:CPU", "python", host) + (
        encode_plane("/device:GPU:0", "Stream #1", work)
        if device == "GPU"
        else encode_plane("/host:CPU", "worker", work)
    )
    (path := tmp_path / "a.xplane.pb").write_bytes(content)
    assert read_values(path)["compute"] == pytest.approx(0.05 * calls, rel=0.01)


@pytest.mark.parametrize(
    ("name", "exposed"),
    [
        ("all-reduce.1", 40),
        ("collective-permute-done.1", 40),
        ("broadcast.3", 0),
        ("%fusion.9 = bf16[8] fusion(bf16[8] %all-gather.3)", 0),
    ],
)
def test_xla_operations_within_a_loop(tmp_path, name, exposed):
    parts = (("while.5", 0, 100), ("fusion.1", 0, 60), (name, 60, 40))
    work = [(n, 100 * i + start, time, {}) for i in range(STEPS) for n, start, time in parts]
    host = [("train", 100 * i, 100, {"step_num": i}) for i in range(STEPS)]
    (path := tmp_path / "a.xplane.pb").write_bytes(
        encode_plane("/host:CPU", "python", host) + encode_plane("/device:TPU:0", "XLA Ops", work)
    )
    table = steps(spn.read_trace(path))
    assert {*table.exposed} == {exposed * MS} and {*table.compute} == {(100 - exposed) * MS}


def test_kernels_of_run_metadata_count_once(tmp_path):
    def encode_device(name, *nodes):
        stats = (
            message((1, n), (2, 10**15 + at), (5, time), (8, text)) for n, at, time, text in nodes
        )
        return 1, message((1, name), *((2, node) for node in stats))

    kernels = (b"mm:MatMul", 100, 90_000, b""), (b"sgd:ApplyMomentum", 90_100, 10_000, b"")
    content = message(
        encode_device(b"/device:GPU:0/stream:all", *kernels),
        encode_device(b"/device:GPU:0/stream:14", *kernels),
        encode_device(b"/job:worker/task:0/device:GPU:0", (b"mm", 0, 50, b"mm = MatMul(a, b)")),
    )
    (path := tmp_path / "step.pb").write_bytes(message((1, content)))
    trace = spn.read_trace(path)
    assert (trace.counts()["mm:MatMul"], len(trace.nodes)) == (1, 1)
    assert steps(trace).update.tolist() == [10 * MS]


def test_steps_without_marks_on_several_devices(tmp_path):
    """Four devices run each step of 100 ms together, and then the profiler takes 6 s to stop."""
    parts = (("a", 0, 20), ("b", 20, 0), ("c", 20, 30))
    work = [(n, 100 * i + start, time, {}) for i in range(STEPS) for n, start, time in parts]
    content = encode_plane("/host:CPU", "python", [("stop_trace", 100 * STEPS, 6000, {})])
    for device in range(4):
        content += encode_plane(f"/device:TPU:{device}", "XLA Ops", work)
    (path := tmp_path / "a.xplane.pb").write_bytes(content)
    profile = spn.read_profile(path)
    assert steps(spn.read_trace(path)).step.tolist() == [100 * MS] * (STEPS - 1)
    assert any("steps are guessed" in warning for warning in profile.warnings)


def test_keras_profile_in_json(tmp_path):
    """The device's line Steps marks the step, and a local _Send is not network traffic."""
    lines = [
        ("/device:GPU:0", "Stream #24(Compute)"),
        ("/device:GPU:0", "Steps"),
        ("/host:CPU", "main"),
    ]
    events = []
    for tid, ((plane, line), name, time) in enumerate(
        zip(
            lines,
            ["volta_sgemm", "0", "_Send input 0 from CPU:0 to GPU:0"],
            [130, 160, 25],
            strict=True,
        )
    ):
        where = {"pid": plane, "tid": tid}
        events += [
            where | {"ph": "M", "name": "process_name", "args": {"name": plane}},
            where | {"ph": "M", "name": "thread_name", "args": {"name": line}},
            where | {"ph": "X", "name": name, "ts": 5, "dur": time * 1000},
        ]
    document = {"metadata": {"highres-ticks": True}, "traceEvents": events}
    (path := tmp_path / "trace.json").write_text(json.dumps(document))
    (step,) = spn.read_profile(path).steps
    assert (step.local - step.idle, step.idle) == pytest.approx((0.13, 0.03))


@pytest.mark.parametrize("spacing", [1, 50], ids=["asynchronous", "blocking"])
def test_evaluation_after_the_steps(tmp_path, spacing):
    """Run IDs are signed, and the evaluation has as many batches as there are steps."""
    host = [("train", spacing * i, spacing, {"step_num": i}) for i in range(STEPS)]
    work = [
        ("dot" if k < STEPS else "add", 0.1 + 50 * k, 49.8, {"run_id": 2**64 - 9 - k, "hlo_op": 1})
        for k in range(2 * STEPS)
    ]
    content = encode_plane("/host:CPU", "python", host) + encode_plane("/host:CPU", "worker", work)
    (path := tmp_path / "a.xplane.pb").write_bytes(content)
    assert steps(spn.read_trace(path)).step.tolist() == [50 * MS] * (STEPS - (spacing == 1))
