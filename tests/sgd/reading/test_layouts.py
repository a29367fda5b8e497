"""Layouts, sizes and step times are read from each format, or asked for."""

import json
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

import spn
from tests.sgd.synthetic import ELEMENTS, step_time, write_job

RECORDED = Path(__file__).parents[2] / "data" / "traces" / "layouts"
QUICK = {"seed": 1, "explain": False, "n_jobs": 1}


@pytest.mark.parametrize(
    ("name", "mechanism", "layout", "size"),
    [
        ("tensor_shard", "fsdp", "shard=2,tensor=2", 65_536),
        ("data_shard", "fsdp", "data=2,shard=2", 131_072),
        ("data_pipeline", "1f1b", "data=2,pipeline=2", 131_072),
        ("jax_data", "all-reduce", "data=4", 4 * 256 * (256 + 128)),
    ],
)
def test_recorded_layouts(name, mechanism, layout, size):
    profile = spn.read_profile(sorted(RECORDED.glob(f"{name}*")))
    assert (profile.mechanism, str(profile.layout), profile.size) == (mechanism, layout, size)


@pytest.mark.parametrize("layout", ["data=3", "tensor=3", "data=0", "model=2", "2", "tp=2,tp=2"])
def test_invalid_layout(tmp_path, layout):
    with pytest.raises(spn.SpnError, match="E0845"):
        spn.read_profile(write_job(tmp_path, 2), layout=layout)


def test_missing_stage():
    alone = spn.read_profile(RECORDED / "data_pipeline_r0.json.gz")
    whole = spn.read_profile(sorted(RECORDED.glob("data_pipeline_r*")))
    assert (alone.layout, alone.mechanism) == (whole.layout, whole.mechanism)
    assert any("one rank of each stage" in str(note) for note in alone.notes)


def test_tensor_group_is_one_worker(tmp_path):
    files = write_job(tmp_path, 2)
    params = {"bucket": "1 GB", "bandwidth": "1 GB/s"}
    options = {"layout": "tensor=2", "params": params, **QUICK}
    prediction = spn.predict(files, workers=range(1, 5), **options)
    # The traced collective stays in the step, and two groups all-reduce 40 MB.
    assert prediction["step_time"] == pytest.approx([0.29, 0.33], rel=0.01)
    assert prediction["steps"] == pytest.approx([2 / 0.29, 4 / 0.33], rel=0.01)
    params["per_node"] = 2  # Both devices of a group then use the same link.
    assert spn.predict(files, workers=4, **options)["step_time"] == pytest.approx([0.37], rel=0.01)
    with pytest.raises(spn.SpnError, match="multiples of 2"):
        spn.predict(files, workers=3, **options)


def list_passes():
    """Yield the passes of two GPipe stages with two micro-batches, with times in ms within a step."""
    for step in range(4):
        for replica, stage, batch in ((r, s, b) for r in (0, 1) for s in (0, 1) for b in (0, 1)):
            yield step, replica, stage, "forward", 10 * (stage + batch), 10
            yield step, replica, stage, "backward", 30 + 20 * (1 - stage + batch), 20


@pytest.mark.parametrize("suffix", ["csv", "json"])
def test_pipeline_of_named_passes(tmp_path, suffix):
    rows = [",".join(map(str, row)) for row in list_passes()]
    (tmp_path / "a.csv").write_text(
        "\n".join(["step,dp_rank,stage,op,start_ms,duration_ms", *rows])
    )
    events = [
        {"ph": "X", "name": name, "pid": f"DP rank {replica}", "tid": f"stage {stage}"}
        | {"ts": 1e3 * (90 * step + start), "dur": 1e3 * time, "args": {"step": step}}
        for step, replica, stage, name, start, time in list_passes()
    ]
    (tmp_path / "a.json").write_text(json.dumps(events))
    prediction = spn.predict(tmp_path / f"a.{suffix}", workers=8, params={"activation": 0}, **QUICK)
    assert (prediction.job.mechanism, str(prediction.job.layout)) == ("gpipe", "data=2,pipeline=2")
    assert prediction["step_time"] == pytest.approx([0.09], rel=0.005)


def test_processes_of_a_plain_trace_are_ranks():
    prediction = spn.predict(RECORDED / "allreduce-n4.json.gz", workers=4, **QUICK)
    assert (prediction.job.workers, prediction.job.size) == (4, 2e6)
    # The bound is only a regression guard on this recording.
    assert prediction["step_time"] == pytest.approx([0.51], rel=0.05)


def write_database(path, environment):
    """Write steps of 100 ms, of which 60 are marked. The kernels of the last two are lost."""
    with closing(sqlite3.connect(path)) as database, database:
        database.executescript("""
            CREATE TABLE StringIds (id, value);
            INSERT INTO StringIds VALUES (0, 'gemm'), (1, 'ncclDevKernel_AllReduce'), (2, 'cudaLaunchKernel');
            CREATE TABLE TARGET_INFO_SYSTEM_ENV (value);
            CREATE TABLE NVTX_EVENTS (start, end, text, jsonText);
            CREATE TABLE CUPTI_ACTIVITY_KIND_RUNTIME (start, end, nameId, correlationId);
            CREATE TABLE CUPTI_ACTIVITY_KIND_KERNEL (start, end, shortName, correlationId);
        """)
        database.execute("INSERT INTO TARGET_INFO_SYSTEM_ENV VALUES (?)", [environment])

        def add(table, start, length, *cells):
            row = start * 10**6, (start + length) * 10**6, *cells
            database.execute(f"INSERT INTO {table} VALUES (?, ?, ?, ?)", row)

        for step, zero in enumerate(range(0, 800, 100)):
            add("NVTX_EVENTS", zero, 60, f"step {step}", None)
            add("NVTX_EVENTS", zero + 30, 3, "ncclAllReduce", '{"Message size [bytes]":5000000}')
            for name, start in enumerate((zero + 1, zero + 31)):
                add("CUPTI_ACTIVITY_KIND_RUNTIME", start, 1, 2, start)
                if step < 6:
                    add("CUPTI_ACTIVITY_KIND_KERNEL", start + 1, 25, name, start)
    return path


def test_nsight_database(tmp_path):
    profile = spn.read_profile(
        write_database(tmp_path / "a.sqlite", "LOCAL_WORLD_SIZE=2;WORLD_SIZE=4")
    )
    assert (profile.workers, profile.size, len(profile.steps)) == (4, 5e6, 5)
    assert profile.step_time == pytest.approx(0.1)


def test_unknown_world_size_is_asked_for(tmp_path):
    file = write_database(tmp_path / "a.sqlite", "")
    with pytest.raises(spn.SpnError, match="--layout data=8"):
        spn.read_profile(file)
    assert spn.read_profile(file, layout="data=8").workers == 8


def test_report_without_nsys(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    (tmp_path / "a.nsys-rep").write_bytes(b"NVIDIA Tegra Profiler Report 1.\n\0")
    with pytest.raises(spn.SpnError, match="nsys export --type sqlite --include-json true"):
        spn.read_profile(tmp_path)
    write_database(tmp_path / "a.sqlite", "WORLD_SIZE=4")
    assert spn.read_profile(tmp_path).workers == 4


def test_chakra_graph(tmp_path):
    reduction = {"type": 7, "comm_type": 0, "comm_size": 10**6}
    nodes = [
        ("forward", 10, {}),
        *[("backward", 10, {}), ("nccl", 15, reduction)] * 2,
        ("sgd", 5, {}),
    ]
    graph = [
        {"id": i, "name": name, "type": 4, "runtime": 1000 * time} | more
        for i, (name, time, more) in enumerate(nodes)
    ]
    (tmp_path / "a.json").write_text(json.dumps({"workload_graph": graph}))
    profile = spn.read_profile(tmp_path, layout="data=2")
    assert (profile.size, profile.step_time) == pytest.approx((2e6, 0.055))


@pytest.mark.parametrize("folder", ["rank_{}", "lightning_logs/version_10"])
def test_nested_folders(tmp_path, folder):
    for rank, file in enumerate(write_job(tmp_path, 2)):
        target = tmp_path / folder.format(rank)
        target.mkdir(parents=True, exist_ok=True)
        shutil.move(file, target / f"{rank}.pt.trace.json")
    profile = spn.read_profile(tmp_path)
    assert (len(profile.runs), profile.step_time) == pytest.approx((2, step_time(2)), rel=1e-3)


@pytest.mark.parametrize("kept", [0, 3])
def test_trace_that_has_lost_its_kernels(tmp_path, kept):
    (file,) = write_job(tmp_path)
    events = json.loads(file.read_text())["traceEvents"]
    lost = [event for event in events if event["cat"] == "kernel"][kept:]
    file.write_text(json.dumps([event for event in events if event not in lost]))
    with pytest.raises(spn.SpnError, match="all its GPU kernels"):
        spn.read_profile(file)


def test_frozen_parameters_are_gathered(tmp_path):
    (file,) = write_job(tmp_path)
    events = json.loads(file.read_text())["traceEvents"]
    for event in [event for event in events if event["name"] == "aten::linear"]:
        trained, frozen = (
            {"Input Dims": [[8], shape], "Input type": ["float"] * 2}
            for shape in ([ELEMENTS], [10_000, 10_000])
        )
        event["args"] = trained
        events.append(event | {"ts": event["ts"] + 9, "dur": 0.5, "args": frozen})
    file.write_text(json.dumps(events))
    prediction = spn.predict(file, mechanism="fsdp", workers=2, bandwidth="10 MB/s", **QUICK)
    assert (prediction.job.size, prediction.job.weights) == (40e6, 440e6)
    # Each link carries half of two all-gathers and of a reduce-scatter.
    assert prediction["step_time"] == pytest.approx([46], rel=0.01)
