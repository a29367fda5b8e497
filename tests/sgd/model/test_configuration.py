"""Models keep what a trace shows, and no input is dropped silently."""

import json
import re
from importlib import import_module
from pathlib import Path

import numpy as np
import pytest

import spn
from spn.core import budget
from spn.core.errors import DataError
from spn.sgd.hardware.network import read_benchmark
from spn.sgd.job.slow_steps import find_periodic_steps
from spn.sgd.mechanism import find_mechanism
from spn.sgd.prediction.request.measured import read_runs
from tests.sgd.inputs import export_job, read_values
from tests.sgd.job.test_variation import write_trace
from tests.sgd.synthetic import ELEMENTS, step_time, write_job
from tests.tolerances import CALIBRATION_GUARD, SIMULATION_TOLERANCE

ROOT = Path(__file__).parents[3]
QUICK = {"explain": False, "n_jobs": 1, "seed": 1}
COARSE = {"workers": 2, "bandwidth": 250e6, "detail": "coarse"}


def solve(file, **params):
    """Return the step time of an exported model with two workers."""
    return 2 / spn.solve(spn.load(file, workers=2, **params), seed=1)["steps"]


def edit(file, change):
    trace = json.loads(file.read_text())
    change(trace["traceEvents"])
    file.write_text(json.dumps(trace))
    return file


def write_nccl(file, hosts, sizes=tuple(4**k for k in range(2, 15)), root=-1, hops=None):
    """Write an all-reduce, or `hops` messages of the whole size, at 1 GB/s and 10 us."""
    n = len(hosts)
    volume, hops = (1, hops) if hops else (2 * (n - 1) / n, 2 * (n - 1))
    lines = [f"#  Rank {k} Group 0 Pid 1 on {host} device 0" for k, host in enumerate(hosts)]
    lines.append("#  size count type redop root time algbw busbw #wrong time algbw busbw #wrong")
    for size in sizes:
        us = 10 * hops + volume * size / 1e3
        cells = f"{us:.2f} {size / us / 1e3:.2f} {volume * size / us / 1e3:.2f}"
        lines.append(
            f"{size} {size // 4} float sum {root} {cells} 0 {cells} {'N/A' if hops == 1 else 0}"
        )
    file.write_text("\n".join(lines))
    return file


@pytest.fixture
def table(tmp_path):
    (tmp_path / "steps.csv").write_text("step_ms\n" + "200\n" * 20)
    return tmp_path / "steps.csv"


def test_compression_is_kept(tmp_path):
    def halve(events):
        for event in events:
            if event["args"].get("dtype") == "Float":
                event["args"]["dtype"] = "BFloat16"

    files = [edit(file, halve) for file in write_job(tmp_path, 2)]
    assert read_values(files)["compression"] == 0.5
    job = export_job(files, tmp_path, workers=2, detail="coarse")
    assert solve(job) == pytest.approx(step_time(2), 1e-3)


@pytest.mark.parametrize(("mechanism", "passes"), [("all-reduce", 4), ("intro/ring.spn", 1)])
def test_distributions_follow_their_means(tmp_path, mechanism, passes):
    job = export_job(write_job(tmp_path, passes=4), tmp_path, mechanism=mechanism, **COARSE)
    seconds = solve(job, compute="100 ms", update="30 ms", size="25 MB")
    assert seconds == pytest.approx(passes * 0.1 + 0.03 + 0.1, 1e-3)


@pytest.mark.parametrize(
    ("params", "passes"), [({}, 4), ({"accumulation": 4}, 4), ({"accumulation": 2}, 2)]
)
def test_accumulation_replaces_the_traced_passes(tmp_path, params, passes):
    job = export_job(write_job(tmp_path, passes=4), tmp_path, params={"bucket": "1 GB"}, **COARSE)
    assert solve(job, **params) == pytest.approx(step_time(2, passes=passes), 1e-3)
    result = spn.solve(spn.load(job, params=params))
    assert result["examples"] == pytest.approx(32 * passes * result["steps"])


def test_passes_add_up_to_the_mean_and_variance_of_a_step(tmp_path):
    passes = np.random.default_rng(0).gamma(25, 0.01, (40, 4))
    times = passes.sum(axis=1)
    values = read_values(
        write_trace(tmp_path / "t.json", passes), mechanism="intro/ring.spn", params={"size": 1}
    )
    assert values["compute"] == pytest.approx(times.mean(), 1e-3)
    assert values["step"].cv() == pytest.approx(
        times.std(ddof=1) / times.mean(), rel=CALIBRATION_GUARD
    )


def test_accumulation_of_a_log_is_unknown(table):
    params = {"accumulation": 4, "size": "1 MB"}
    assert "multiplies" in str(
        spn.predict(table, layout="data=1", workers=1, params=params, **QUICK)
    )


def test_update_of_a_log_is_constant(table, tmp_path):
    job = export_job(table, tmp_path, layout="data=1", params={"size": "25 MB"}, **COARSE)
    assert solve(job, update="100 ms") == pytest.approx(0.2 + 0.1 + 0.1)


def test_benchmark_within_a_node(tmp_path):
    trace, local = write_job(tmp_path), write_nccl(tmp_path / "local.txt", "aaaa")
    both = [*trace, local, write_nccl(tmp_path / "nodes.txt", "abcd")]
    assert read_values(both)["local_bandwidth"] == pytest.approx(1e9, 0.01)
    one_node = spn.predict([*trace, local], workers=8, **QUICK)
    assert "W0803" in [caveat.code for caveat in one_node.caveats]
    assert "local.txt is within one machine and is not" in str(
        spn.predict(both, workers=2, **QUICK)
    )


@pytest.mark.parametrize(
    ("hosts", "options"),
    [("abcd", {"hops": 1}), ("ab", {"hops": 1}), ("ab", {}), ("abcd", {"hops": 3, "root": 0})],
    ids=["sendrecv", "sendrecv of two", "all-reduce of two", "broadcast"],
)
def test_collectives_with_equal_rates(tmp_path, hosts, options):
    link = read_benchmark(write_nccl(tmp_path / "out.txt", hosts, **options))
    assert (link.bandwidth, link.latency) == pytest.approx((1e9, 1e-5), 0.01)
    assert not link.warnings


def test_doubtful_nccl_tests(tmp_path):
    file = write_nccl(tmp_path / "out.txt", "abcd", sizes=[2**20])
    assert "separate latency" in read_benchmark(file).warnings[0]
    file.write_text(2 * f"{write_nccl(file, 'abcd').read_text()}\n")
    assert "2 runs" in read_benchmark(file).warnings[0]


def test_doubtful_iperf(tmp_path):
    def read(*results):
        line = "[ ID] Interval Transfer Bitrate\n[  5] 0.00-10.00 sec 1 GBytes {} receiver\n"
        (tmp_path / "out.txt").write_text("".join(map(line.format, results)))
        return read_benchmark(tmp_path / "out.txt")

    assert not read("940 Mbits/sec", "941 Mbits/sec").warnings
    assert "from 1,000 to 8,000 Mbit/s" in read("1 Gbits/sec", "8 Gbits/sec").warnings[0]
    with pytest.raises(DataError, match="TCP"):
        read("1.05 Mbits/sec 0.010 ms 0/906 (0%)")


@pytest.mark.parametrize(
    ("column", "warning"),
    [
        ("bucket_cap_mb", "name it bucket"),
        ("gpus_per_node", "name it per_node"),
        ("precision", None),
        ("model", None),
        ("data", None),
        ("run_id", None),
        ("Notes", None),
    ],
)
def test_ignored_columns_are_named(tmp_path, column, warning):
    (tmp_path / "runs.csv").write_text(f"workers,step_time,{column}\n2,0.5,4\n")
    names = {"workers", "step", "accumulation", "bucket", "per_node", "delay", "update"}
    _, warnings = read_runs(tmp_path / "runs.csv", [find_mechanism("all-reduce")], names)
    assert [warning in text for text in warnings] == [True] * bool(warning)


@pytest.mark.parametrize("column", ["grad_accum", "gradient_accumulation_steps"])
def test_column_of_passes_is_read(tmp_path, column):
    (tmp_path / "runs.csv").write_text(f"workers,step_time,{column}\n2,0.5,4\n")
    arguments = tmp_path / "runs.csv", [find_mechanism("all-reduce")], {"accumulation"}
    with pytest.raises(DataError, match="-p accumulation=N"):
        read_runs(*arguments)
    (run,), warnings = read_runs(*arguments, held_out=True)
    assert int(dict(run.params)["accumulation"]) == 4 and not warnings


def test_two_optimizer_steps_within_one_mark(tmp_path):
    def merge(events):
        marks = [event for event in events if event["name"].startswith("ProfilerStep")]
        for k, (first, second) in enumerate(zip(marks[::2], marks[1::2], strict=True)):
            first |= {"name": f"ProfilerStep#{k}", "dur": first["dur"] + second["dur"]}
            events.remove(second)

    file = edit(write_job(tmp_path, steps=8)[0], merge)
    assert "between the backward passes" in spn.read_profile(file).warnings[0]


def test_time_between_marks(tmp_path):
    def shorten(events):
        for event in events:
            if event["name"].startswith("ProfilerStep"):
                event |= {"ts": event["ts"] + 50e3, "dur": event["dur"] - 50e3}

    file = edit(write_job(tmp_path, gap=51)[0], shorten)
    assert spn.read_profile(file).step_time == pytest.approx(0.181, rel=1e-3)


def test_tables_with_and_without_step_numbers_are_pooled(tmp_path):
    (tmp_path / "a.csv").write_text("duration_ms\n" + "100\n" * 20)
    (tmp_path / "b.csv").write_text(
        "step,duration_ms\n" + "".join(f"{i},96.4\n" for i in range(20))
    )
    text = str(
        spn.predict([tmp_path / "b.csv", tmp_path / "a.csv"], layout="data=1", workers=1, **QUICK)
    )
    assert "98.2 ms" in text and "not used" not in text and "0000" not in text


def test_deadline_during_the_explanation_keeps_the_prediction(monkeypatch):
    def expire(*_, **options: object):
        budget._deadline.set(0.0)
        budget.check()

    monkeypatch.setattr(import_module("spn.sgd.prediction.diagnosis.explain"), "break_down", expire)
    params = {"compute": 0.1, "size": 1, "spread": 0}
    table = spn.predict(workers=2, params=params, max_seconds=600, seed=1, n_jobs=1)
    assert table["step_time"][0] > 0.1 and "no time was left" in " ".join(table.warnings())


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("mechanism", "workers", "warns"),
    [
        ("all-reduce", 3, False),
        ("all-reduce", 4, True),
        ("sync-ps", 4, True),
        ("async-ps", 4, False),
    ],
)
def test_prediction_warns_about_an_extrapolated_tail(tmp_path, mechanism, workers, warns):
    (tmp_path / "a.csv").write_text("step_ms\n" + "100\n101\n" * 6)
    options = {"mechanism": mechanism, "workers": workers, "precision": 0.1, **QUICK}
    table = spn.predict(
        tmp_path / "a.csv",
        layout="data=1",
        params={"size": 1, "overlap": True, "layers": 1},
        **options,
    )
    notes = " ".join(table.warnings())
    assert ("extrapolated from 12 steps" in notes) == warns and "overlap has no effect" in notes


@pytest.mark.heavy
@pytest.mark.parametrize(
    "step", ["det(50 ms)", "det(compute * 5 / 18)", spn.distribution("det", 0.05)], ids=str
)
def test_given_distributions_set_the_local_time(step):
    """Two workers compute for 50 ms, exchange 100 MB at 1 GB/s, and update for 30 ms."""
    params = {"step": step, "apply": "det(30 ms)", "size": "100 MB", "overlap": False}
    table = spn.predict(workers=2, bandwidth="1 GB/s", params=params, seed=1, n_jobs=1)
    assert table["efficiency"][0] == pytest.approx(80 / 180, rel=0.01)
    expected = {"compute": 0.08, "waiting": 0, "network": 0.1}
    assert table.breakdowns[0].parts == pytest.approx(expected, abs=1e-6)
    assert "example value is used" not in " ".join(table.warnings())


@pytest.mark.heavy
def test_exported_server_agrees_with_predictions_of_other_sizes(tmp_path):
    """This is the job of the README."""
    trace = ROOT / "examples/worker_trace.json.gz"
    options = {"mechanism": "async-ps", "bandwidth": "50 Mbit/s"}
    job = export_job(trace, tmp_path, workers=4, **options)
    predicted = spn.predict(trace, workers=[2, 8], **options, **QUICK)["steps"]
    for workers, steps in zip([2, 8], predicted, strict=True):
        result = spn.simulate(spn.load(job, workers=workers), seed=1, precise_for=["steps"])
        # Both sides have sampling error.
        assert result["steps"] == pytest.approx(steps, rel=np.sqrt(2) * SIMULATION_TOLERANCE)


def test_prediction_intervals_have_a_fixed_level():
    with pytest.raises(spn.AnalysisError, match="confidence must be"):
        spn.predict(workers=2, params={"compute": 1}, confidence=0.99)


def test_merged_steps_have_no_percentiles():
    params = {"compute": 1, "size": 1, "period": 4}
    table = spn.predict(mechanism="local-sgd", workers=1, params=params, seed=1, n_jobs=1)
    assert np.isnan([table.breakdowns[0].median, table.breakdowns[0].p99]).all()
    assert "nan" not in str(table)


@pytest.mark.parametrize("positions", [(49, 99, 149, 199), (12, 70, 91, 180)])
def test_periodic_slow_steps_are_common_to_all_workers(tmp_path, positions):
    """Of 32 workers, all write a checkpoint together; a straggler is among them half of the time."""
    times = np.random.default_rng(0).normal(0.3, 0.01, 200)
    times[list(positions)] += 3
    np.savetxt(tmp_path / "a.csv", times, header="step_s", comments="")
    table = spn.predict(
        tmp_path / "a.csv",
        layout="data=1",
        workers=32,
        params={"size": 1, "layers": 1},
        seed=1,
        n_jobs=1,
        precision=0.03,
    )
    periodic = positions[0] == 49
    assert ("W0806" in str(table)) != periodic
    assert table.rows[0].measures["step_time"].low < 0.3 + 2.07 * 0.01 + 3 * 0.02
    expected = 0.3 + 2.07 * 0.01 + 3 * (0.02 if periodic else 1 - 0.98**32)
    assert sum(table.breakdowns[0].parts.values()) == pytest.approx(expected, rel=CALIBRATION_GUARD)
    assert np.isnan(table.breakdowns[0].median) == periodic
    assert (read_values(tmp_path / "a.csv", layout="data=1")["step"].cv() < 0.05) == periodic


@pytest.mark.parametrize(
    "patterns",
    [
        [(10, 3, 0.1, 0.1), (100, 43, 2, 2)],
        [(30, 29, 0.5, 0.5), (100, 99, 2, 2)],
        [(100, 97, 1, 1), (100, 98, 2, 2), (100, 99, 1, 1)],
        [(50, 49, 1, 5)],
        [(2, 1, 0.2, 0.2)],
        [(5, k, 0.2, 0.2) for k in range(1, 5)],
    ],
    ids=["nested", "overlapping", "in a row", "varying", "alternating", "mostly slow"],
)
def test_periodic_patterns_leave_only_the_jitter(tmp_path, patterns):
    """Each pattern is a period, a remainder and the range of its extra seconds."""
    rng = np.random.default_rng(0)
    times = rng.normal(0.2, 0.004, 600)
    for period, remainder, low, high in patterns:
        times[remainder::period] += rng.uniform(low, high, len(times[remainder::period]))
    np.savetxt(tmp_path / "a.csv", times, header="step_s", comments="")
    parameters = read_values(tmp_path / "a.csv", layout="data=1", warmup=0)
    assert parameters["compute"] == pytest.approx(times.mean())
    # Four standard errors of the deviation of a normal sample: a false-alarm probability of 1e-4.
    regular = sum(all(i % period != rest for period, rest, *_ in patterns) for i in range(600))
    assert parameters["step"].cv() * times.mean() == pytest.approx(
        0.004, rel=4 / np.sqrt(2 * regular)
    )


@pytest.mark.slow
def test_random_slow_steps_are_seldom_taken_for_periodic():
    """At a significance of 2 %, more than 13 of 200 have probability 1e-4."""
    rng, numbers = np.random.default_rng(0), np.arange(200)
    samples = (
        rng.lognormal(0, 0.05, 200) + (rng.random(200) < share)
        for share in [0.02, 0.1, 0.5, 0.8] * 50
    )
    assert sum(find_periodic_steps(times, numbers).any() for times in samples) <= 13


def test_clock_of_every_tenth_step_hides_the_variation(tmp_path):
    rows = "".join(f"{10 * k},{2 * k + k % 3 / 10}\n" for k in range(1, 30))
    (tmp_path / "a.csv").write_text("step,elapsed_s\n" + rows)
    assert spn.read_profile(tmp_path / "a.csv").source == "28 times, 10 steps apart, from elapsed_s"


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("iter {count} step {step}: loss 2.1, iter time: {ms}ms", "accumulation=8"),
        ("iter {count} step {count}: loss 2.1, iter time: {ms}ms", ""),
    ],
)
def test_log_of_accumulated_passes(tmp_path, line, advice):
    lines = (line.format(count=k, step=k // 8, micro=k % 8, ms=400 + k % 7) for k in range(161))
    (tmp_path / "a.log").write_text("\n".join(lines))
    warnings = " ".join(spn.read_profile(tmp_path / "a.log").warnings)
    assert advice in warnings and ("accumulation" in warnings) == bool(advice)


def test_log_with_a_counter_of_passes_is_asked_about(tmp_path):
    lines = (f"step {k // 8} micro_step {k % 8} took {400 + k % 7} ms" for k in range(161))
    (tmp_path / "a.log").write_text("\n".join(lines))
    with pytest.raises(DataError, match="two counters"):
        spn.read_profile(tmp_path / "a.log")
    profile = spn.read_profile(tmp_path / "a.log", pattern="step {step} micro.*took {time} {unit}")
    assert "accumulation=N" in " ".join(profile.warnings)


@pytest.mark.parametrize(("slow_rank", "slow_steps"), [(1.3, 1), (1, 1.8)])
def test_table_of_ranks_has_the_cost_of_its_own_barriers(tmp_path, slow_rank, slow_steps):
    rng = np.random.default_rng(0)
    times = rng.normal(200, 4, (200, 4)) * [1, 1, 1, slow_rank]
    times[rng.random(200) < 0.1] *= slow_steps
    rows = "".join(f"{rank},{step},{x}\n" for (step, rank), x in np.ndenumerate(times))
    rows = re.sub(r"\n(1,3|2,5|2,6),.*", "", rows)  # Missing rows must not misalign the ranks.
    (tmp_path / "a.csv").write_text("rank,step,compute_ms\n" + rows)
    table = spn.predict(tmp_path / "a.csv", workers=4, params={"size": 1}, **QUICK)
    expected = times.max(axis=1).mean() / 1000
    assert table["step_time"][0] == pytest.approx(expected, rel=CALIBRATION_GUARD)


def add_before(events, name, **fields):
    """Add a host event at the start of each step."""
    for mark in [e for e in events if e["name"].startswith("ProfilerStep")]:
        events.append(mark | {"name": name, "cat": "cpu_op", "dur": 0.001} | fields)


@pytest.mark.parametrize("workers", [1, 2])
def test_optimizer_with_a_closure(tmp_path, workers):
    def enclose(events):
        marks = [e for e in events if e["name"].startswith("ProfilerStep")]
        calls = [e for e in events if e["name"].startswith("Optimizer.step")]
        for mark, call in zip(marks, calls, strict=True):
            call |= {"ts": mark["ts"], "dur": call["ts"] + call["dur"] - mark["ts"]}

    files = [edit(file, enclose) for file in write_job(tmp_path, workers)]
    parameters = read_values(files)
    assert (parameters["compute"], parameters["update"]) == pytest.approx((0.12, 0.01), rel=0.01)


def test_weight_with_the_shape_of_an_activation(tmp_path):
    (file,) = write_job(tmp_path)
    size, shapes = spn.read_profile(file).size, {"Input Dims": [[ELEMENTS], [7, 7]]}
    edit(file, lambda events: add_before(events, "aten::linear", args=shapes))
    assert "shape of a layer's input" in str(spn.read_profile(file).warnings)
    weights = {"Input Dims": [[4, 4, 7], [], [[ELEMENTS], [7]]]}
    edit(file, lambda events: add_before(events, "aten::lstm", args=weights))
    assert spn.read_profile(file).size == size


@pytest.mark.parametrize("pattern", ["broadcast", "all_to_all"])
@pytest.mark.slow
def test_large_collective_before_the_gradients(tmp_path, pattern):
    """The job is not sharded, and other mechanisms must not gain by omitting that traffic."""

    def broadcast(events):
        message = {"Collective name": pattern, "In msg nelems": 4 * ELEMENTS, "dtype": "Float"}
        for k, mark in enumerate([e for e in events if e["name"].startswith("ProfilerStep")]):
            launch = mark | {
                "ts": mark["ts"] + 1,
                "dur": 1,
                "args": message | {"correlation": 10**6 + k},
            }
            events.append(launch | {"name": "cudaLaunchKernel", "cat": "cuda_runtime"})
            events.append(
                launch
                | {"name": "ncclKernel_Broadcast", "cat": "kernel", "tid": 20, "ts": mark["ts"] + 2}
            )

    files = [edit(file, broadcast) for file in write_job(tmp_path, 2)]
    profile = spn.read_profile(files)
    assert (profile.mechanism, profile.workers) == ("all-reduce", 2)
    prediction = spn.predict(files, workers=2, mechanism=["all-reduce", "local-sgd"], seed=1)
    assert "do not load the network" in str(prediction.warnings)
    assert "use local-sgd" not in str(prediction)


@pytest.mark.parametrize(
    ("name", "duration", "warning"),
    [
        ("CompiledFunctionBackward", 50_000, "torch.compile"),
        ("enumerate(DataLoader)#_MultiProcessingDataLoaderIter.__next__", 50_000, "data loader"),
    ],
)
def test_overlap_that_a_trace_cannot_show(tmp_path, name, duration, warning):
    (file,) = write_job(tmp_path, gap=50)
    assert warning not in str(spn.predict(file, workers=1, **QUICK).warnings)
    edit(file, lambda events: add_before(events, name, dur=duration))
    assert warning in str(spn.predict(file, workers=1, **QUICK).warnings)


def test_accumulation_of_a_fitted_pass_needs_no_warning():
    step = spn.fit(np.random.default_rng(0).gamma(25, 0.01, 200))
    params = {"step": step, "accumulation": 2, "size": 1e6}
    prediction = spn.predict(workers=2, params=params, **QUICK)
    assert "multiplies" not in str(prediction.warnings)
