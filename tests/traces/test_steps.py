"""Steps: compute, communication, exposed communication, update and bytes."""

from pathlib import Path

import numpy as np
import pytest

from spn.core.errors import DataError
from spn.traces import Kind, collectives, phases, read, steps
from spn.traces.steps import members, retained_marks, transferred_bytes

from .writing import Event, event, mark, write


def host_step(number: int, at: float) -> list[Event]:
    """100 us: compute 0-40 and 50-70 (nested op inside), collective 60-90 on another thread,
    optimizer 90-98 (with an operator in it).
    """
    return [
        mark(number, at, 100),
        event("aten::mm", at, 40),
        event("aten::inner", at + 5, 10),
        event("aten::mm", at + 50, 20),
        event(
            "gloo:all_reduce",
            at + 60,
            30,
            cat="user_annotation",
            tid=2,
            **{"Input Dims": [[250]], "Input type": ["float"]},
        ),
        event("Optimizer.step#SGD.step", at + 90, 8, cat="user_annotation"),
        event("aten::add_", at + 91, 5),
    ]


def test_a_step_on_the_host(tmp_path: Path) -> None:
    step_table = steps(read(write(tmp_path, host_step(1, 0) + host_step(2, 100))))
    assert not step_table.on_device
    assert step_table.number.tolist() == [1, 2]
    assert step_table.step.tolist() == [100_000] * 2
    assert step_table.compute.tolist() == [60_000] * 2
    assert step_table.communication.tolist() == [30_000] * 2
    assert step_table.exposed.tolist() == [20_000] * 2
    assert step_table.update.tolist() == [8_000] * 2
    assert step_table.local.tolist() == [80_000] * 2
    assert step_table.bytes.tolist() == [1000] * 2
    assert "2 on the host" in repr(step_table)
    assert "1000 bytes" in repr(step_table)


def launch(at: float, correlation: int) -> Event:
    return event("cudaLaunchKernel", at, 1, cat="cuda_runtime", correlation=correlation)


def test_device_work_belongs_to_the_step_that_launched_it(tmp_path: Path) -> None:
    """Kernels that run after the host's step has ended still count for it; a kernel launched by the
    optimizer is update.
    """
    events = [
        mark(7, 0, 100),
        launch(10, 1), event("gemm", 20, 50, cat="kernel", tid=7, correlation=1),
        launch(11, 2), event("ncclAllReduce", 60, 80, cat="kernel", tid=8, correlation=2, **{"In msg nelems": 10, "dtype": "Float"}),
        event("record_param_comms", 11, 1, **{"In msg nelems": 10, "dtype": "Float"}),
        event("Optimizer.step#SGD.step", 30, 10, cat="user_annotation"),
        launch(31, 3), event("sgd_kernel", 140, 20, cat="kernel", tid=7, correlation=3),
        mark(8, 100, 100),
        launch(110, 4), event("gemm", 170, 30, cat="kernel", tid=7, correlation=4),
    ]  # fmt: skip
    step_table = steps(read(write(tmp_path, events)))
    assert step_table.on_device
    assert step_table.compute.tolist() == [50_000, 30_000]
    assert step_table.communication.tolist() == [80_000, 0]
    assert step_table.exposed.tolist() == [70_000, 0]
    assert step_table.update.tolist() == [20_000, 0]
    assert step_table.bytes.tolist() == [40, -1]


def test_a_last_step_cut_off_is_left_out_and_reported(tmp_path: Path) -> None:
    events = host_step(1, 0) + host_step(2, 100) + [mark(3, 200, 20), event("aten::mm", 200, 10)]
    step_table = steps(read(write(tmp_path, events)))
    assert step_table.number.tolist() == [1, 2]
    assert [p.what for p in step_table.problems] == [
        "step cut off by the end of the recording, left out"
    ]


def test_a_short_but_whole_last_step_is_kept(tmp_path: Path) -> None:
    quick = [mark(3, 200, 40), *(event(f"aten::{i}", 200 + 5 * i, 4) for i in range(6))]
    step_table = steps(read(write(tmp_path, host_step(1, 0) + host_step(2, 100) + quick)))
    assert step_table.number.tolist() == [1, 2, 3]


def test_ranges_serve_where_there_are_no_operators(tmp_path: Path) -> None:
    events = [
        mark(1, 0, 100),
        event("forward", 0, 30, cat=""),
        event("backward", 30, 40, cat=""),
        event("push", 60, 30, cat="", tid=2, bytes=77),
    ]
    step_table = steps(read(write(tmp_path, events)))
    assert step_table.compute.tolist() == [70_000]
    assert step_table.exposed.tolist() == [20_000]
    assert step_table.bytes.tolist() == [77]


def test_unmarked_steps_are_detected_by_repetition(tmp_path: Path) -> None:
    """Each step is pull, compute, compute, push, and the thread is idle before every pull."""
    row = (("pull", 0, 30), ("compute", 30, 20), ("compute", 50, 30), ("push", 80, 10))
    events = [event(name, 100 * i + at, dur, cat="") for i in range(5) for name, at, dur in row]
    step_table = steps(read(write(tmp_path, events)))
    assert step_table.step.tolist() == [100_000] * 4 + [90_000]
    assert step_table.compute.tolist() == [50_000] * 5
    assert step_table.marked_by == "repeated structure, each beginning with pull"


def test_without_marks_and_repetition_there_are_no_steps(tmp_path: Path) -> None:
    events = [
        event(name, at, 5, cat="")
        for at, name in ((0, "a"), (10, "b"), (20, "a"), (30, "c"), (40, "c"), (50, "a"), (60, "b"))
    ]
    with pytest.raises(DataError, match="no step marks") as error:
        steps(read(write(tmp_path, events)))
    assert error.value.diagnostics[0].code == "E0805"


def test_a_slow_first_step_is_a_warm_up(tmp_path: Path) -> None:
    marks = [mark(0, 0, 900), *(mark(i, 1000 * i, 100 + i) for i in range(1, 6))]
    step_table = steps(
        read(write(tmp_path, [*marks, *(event("aten::mm", 1000 * i + 10, 50) for i in range(6))]))
    )
    assert step_table.number.tolist() == [1, 2, 3, 4, 5]
    assert [(p.what, p.count) for p in step_table.problems] == [("warm-up step, left out", 1)]


def test_the_device_has_other_steps_than_a_host_that_runs_ahead(tmp_path: Path) -> None:
    """Launches within 10 us of each other, kernels of 300 us that run one after another: all but
    the first run after their host step.
    """
    events = []
    for i in range(3):
        events += [
            mark(i, 20 * i, 20),
            event("cudaLaunchKernel", 20 * i + 5, 2, cat="cuda_runtime", correlation=i),
        ]
        events += [event("gemm", 10 + 300 * i, 300, cat="kernel", tid=7, correlation=i)]
    trace = read(write(tmp_path, events))
    step_table = steps(trace)
    assert step_table.step.tolist() == [20_000] * 3
    assert step_table.compute.tolist() == [300_000] * 3
    assert step_table.device_periods().tolist() == [300_000] * 2
    launch, kernel = trace.operations.index("cudaLaunchKernel"), trace.operations.index("gemm")
    pairs = [
        (int(trace.operation[a]), int(trace.operation[b]), int(trace.step[a]))
        for a, b in trace.dependencies
    ]
    assert sorted(pairs) == [(kernel, launch, i) for i in range(3)]


def test_an_operation_can_mark_the_steps(tmp_path: Path) -> None:
    events = [
        event(name, at, dur, cat="")
        for base in (0, 100, 200)
        for name, at, dur in (("pull", base, 30), ("compute", base + 30, 50))
    ]
    trace = read(write(tmp_path, events))
    step_table = steps(trace, mark="pull")
    assert step_table.step.tolist() == [100_000, 100_000, 80_000]
    assert step_table.compute.tolist() == [50_000] * 3
    assert step_table.exposed.tolist() == [30_000] * 3
    with pytest.raises(DataError, match=r"did you mean pull \(3\)\?") as error:
        steps(trace, mark="pul")
    assert error.value.diagnostics[0].code == "E0804"


def test_steps_of_two_ranks_that_begin_together_are_distinguished(tmp_path: Path) -> None:
    """One table of two ranks: the same starts, other durations."""
    lines = ["rank,step,operation,start_ms,duration_ms"]
    lines += [
        f"{rank},{step},work,{100 * step},{10 + rank}" for step in range(5) for rank in (0, 1)
    ]
    path = tmp_path / "ranks.csv"
    path.write_text("\n".join(lines))
    trace = read(path)
    step_table = steps(trace)
    assert sorted(step_table.rank.tolist()) == [0] * 5 + [1] * 5
    of = members(trace, step_table)
    assert sorted(of.tolist()) == list(range(10))
    assert np.array_equal(step_table.rank[of], trace.rank)
    assert retained_marks(trace, step_table).all()


def send(name: str, pid: str, ts: float, size: int) -> Event:
    return event(name, ts, 5, cat="user_annotation") | {"pid": pid, "args": {"bytes": size}}


def test_a_message_reported_by_both_ends_counts_once(tmp_path: Path) -> None:
    """A step pulls and pushes 100 bytes; the server records only what it sends to the worker."""
    events = [
        e
        for i in range(4)
        for e in (
            mark(i, 100 * i, 100),
            send("pull", "w0", 100 * i, 100),
            send("send", "ps", 100 * i + 1, 100),
            send("push", "w0", 100 * i + 60, 100),
        )
    ]
    trace = read(write(tmp_path, events))
    assert steps(trace).bytes.tolist() == [200] * 4
    assert transferred_bytes(trace) == (800, 0)
    actual, node = phases(trace), {name: i for i, name in enumerate(trace.nodes)}
    paths = set(zip(actual.source.tolist(), actual.target.tolist(), strict=True))
    # a sender does not know the receiver
    assert paths == {(-1, node["w0"]), (node["ps"], -1), (node["w0"], -1)}


def test_sizes_of_collectives_on_the_device_come_from_their_launch(tmp_path: Path) -> None:
    """Profiles before PyTorch 2.3 record the shapes only of the range in which the kernel was
    launched.
    """
    sized = {"Input Dims": [[250]], "Input type": ["float"], "Group size": 2}
    for rank in (0, 1):
        events = [
            mark(1, 0, 100),
            event("nccl:all_reduce", 10, 5, cat="user_annotation", **sized),
            launch(12, 1),
            event("ncclKernel_AllReduce", 30, 20 + 10 * rank, cat="kernel", tid=7, correlation=1),
            launch(20, 2),  # in no range
            event("ncclKernel_AllReduce", 70, 10, cat="kernel", tid=7, correlation=2),
        ]
        write(tmp_path, events, f"{rank}.json", distributedInfo={"rank": rank})
    operations = collectives(read([tmp_path / "0.json", tmp_path / "1.json"]))
    assert operations.bytes.tolist() == [1000, -1]
    assert operations.service_ns.tolist() == [20_000, 10_000]


def test_steps_numbered_by_the_arguments_of_the_events(tmp_path: Path) -> None:
    """Two threads, whose parts of a step overlap with those of the next one."""
    events = [
        event("forward-compute", 100 * i + 40 * t, 90, cat="x", tid=t, step=i + 5)
        for i in range(3)
        for t in (0, 1)
    ]
    trace = read(write(tmp_path, events))
    step_table = steps(trace)
    assert (step_table.number.tolist(), step_table.step.tolist()) == ([5, 6, 7], [130_000] * 3)
    assert step_table.compute.tolist() == [130_000] * 3
    assert (trace.kind == Kind.COMPUTE).all()


def test_short_setup_loop_is_not_a_step(tmp_path: Path) -> None:
    """Ten variables are set up alike within 1 ms, and then something runs for a second."""
    loop = [
        event(name, 100 * i + at, 30)
        for i in range(10)
        for at, name in ((0, "fill"), (50, "assign"))
    ]
    with pytest.raises(DataError, match="do not repeat regularly"):
        steps(read(write(tmp_path, [*loop, event("other", 1000, 1e6)])))
    assert len(steps(read(write(tmp_path, loop)))) == 9  # The last lacks its pause.
