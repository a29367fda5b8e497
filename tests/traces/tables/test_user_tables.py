"""Tables as spreadsheets, experiment trackers and scripts write them.

Every table encodes the same 40 step times, so the expected values are known by construction.
"""

from collections.abc import Callable
from datetime import timedelta
from pathlib import Path
from typing import Any

import numpy as np
import pytest

import spn
from spn.traces import read_rows
from spn.traces.fitting import bootstrap, durations

MS = np.round(np.random.default_rng(1).normal(100, 5, 40), 2)
S = MS / 1000
END = np.cumsum(S)
SECONDS = {"unit": "s"}


def rows(header: str, row: Callable[[int], object], n: int = 40) -> str:
    return "\n".join([header, *(str(row(i)) for i in range(n))]) + "\n"


def write(folder: Path, text: str) -> Path:
    path = folder / "t.csv"
    path.write_text(text, encoding="utf-8")
    return path


PLAIN = rows("step,duration_ms", lambda i: f"{i},{MS[i]}")
WARM = rows("step,duration_ms", lambda i: f"{i},{MS[i] if i else 5000}")
GERMAN = rows("Schritt;Dauer (ms)", lambda i: f"{i};{MS[i]}".replace(".", ","))
# name: text, options, durations in seconds, part of the only warning
READABLE: dict[str, tuple[str, dict[str, str], Any, str]] = {
    "pandas index": (rows(",duration_ms", lambda i: f"{i},{MS[i]}"), {}, S, ""),
    "trailing comma": (rows("duration_ms", lambda i: f"{MS[i]},"), {}, S, ""),
    "timeout of 1 s": ("ms,timeout\n1,1\n2,1\n", {}, [0.001, 0.002], ""),
    "timeouts": ("ms,timeout\n1,1\n2,5\n", {}, [0.001, 0.002], ""),
    "limit of a timeout": ("ms,timeout\n1,30\n2,30\n", {}, [0.001, 0.002], ""),
    "none censored": ("ms,censored\n1,0\n2,0\n", {}, [0.001, 0.002], ""),
    "gradient buckets": ("rank,bucket_ms\n0,10\n3,20\n", {}, [0.01, 0.02], ""),
    "steps of an epoch": (rows("epoch,step_time_s", lambda i: f"{i},{S[i]}"), {}, S, ""),
    "concatenated": (f"{PLAIN}\ufeff{PLAIN}", {}, [*S, *S], ""),
    "Excel": (f"sep=;\n{GERMAN}Summe;4000,5\n;\n", {}, S, "line 43: Summe"),
    "quoted comma": (rows("ms", lambda i: f'"{MS[i]}"'.replace(".", ",")), {}, S, ""),
    "points and commas": ("step;us\n0;1.057,5\n1;1.200\n2;900\n", {}, [1057.5e-6, 12e-4, 9e-4], ""),
    "decimal points": ("step;ms\n0;0.784\n1;1.200\n2;2\n", {}, [784e-6, 12e-4, 2e-3], ""),
    "totals": (f"{PLAIN}Total,4000\nmean,100\n", {}, S, "Total, 4000, and 1 more"),
    "truncated": (rows("step,ms,loss", lambda i: f"{i},{MS[i]},2") + "40,1", {}, S, "line 42"),
    "missing": (f"{PLAIN}40,\n41,NA\n", {}, S, "line 42"),
    "per step": (rows("step,s/it", lambda i: f"{i},{S[i]}"), {}, S, ""),
    "beside others": (rows("ms,tokens_s,img_h", lambda i: f"{MS[i]},9,224"), {}, S, ""),
    "minutes": ("duration_min\n2\n", {"unit": "min"}, [120], ""),
    "start and end": (
        rows("start_time_s,end_time_s", lambda i: f"{END[i] - S[i]},{END[i]}"), {}, S, ""
    ),
    "nvidia-smi dates": (
        rows("timestamp, name, time [ms]", lambda i: f"2024/01/01 10:00:{i:02}, A100, {MS[i]}"),
        {}, S, "",
    ),
    "elapsed": (rows("step,elapsed_s", lambda i: f"{i},{END[i]}"), {}, S[1:], ""),
    "elapsed by rank": (
        rows("rank,step,elapsed_s", lambda i: f"0,{i},{END[i]}\n1,{i},{END[i] + 3}"),
        {}, np.repeat(S[1:], 2), "",
    ),
    "coarse clock": (rows("step,elapsed_s", lambda i: f"{i},{i // 8}"), {}, [1 / 8] * 32, ""),
    "sorted": (rows("time_ms", lambda i: np.sort(MS)[i]), {"column": "each(time)"}, np.sort(S), ""),
    "sorted latencies": (rows("latency_ms", lambda i: np.sort(MS)[i]), {}, np.sort(S), ""),
    "decimal commas alone": ("duration_s\n1,52\n1,48\n", {}, [1.52, 1.48], ""),
    "TensorBoard clock": (
        rows("Wall time,Step,Value", lambda i: f"{1.7e9 + 10 * END[i]},{10 * i},2.3"),
        {"column": "Wall time", **SECONDS}, S[1:], "",
    ),
    "TensorBoard value": (
        rows("Wall time,Step,Value", lambda i: f"{1.7e9 + i},{10 * i},{S[i]}"),
        {"column": "Value", **SECONDS}, S, "",
    ),
    "W&B chart": (
        rows('"Step","a - t_s","a - t_s__MIN"', lambda i: f'"{i}","{S[i]}","{S[i]}"'), {}, S, ""
    ),
    "W&B history": (
        rows("_step,_runtime,trainer/global_step", lambda i: f"{i},{50 * END[i]},{50 * i}"),
        {"column": "_runtime", **SECONDS}, S[1:], "",
    ),
    "batch sizes": (
        rows("batch_size,ms", lambda i: f"{32 << i % 2},{MS[i] * 2 ** (i % 2)}"),
        {}, S * np.tile([1, 2], 20), "batch_size 64 takes",
    ),
    "layers": (
        rows("step,layer,ms", lambda i: f"{i // 2},{i % 2},{MS[i]}"), {}, S, "several rows per step"
    ),
    "means": ("mean_ms,std_ms\n100,5\n", {"column": "mean_ms"}, [0.1], ""),
}  # fmt: skip


@pytest.mark.parametrize("name", READABLE)
def test_readable_tables(tmp_path: Path, name: str) -> None:
    text, options, expected, warning = READABLE[name]
    trace = spn.read_trace(write(tmp_path, text), **options)
    assert durations(trace)[0] == pytest.approx(expected, rel=1e-6)
    assert [warning in w for w in trace.warnings()] == [True] * bool(warning)


RATES = ("samples_per_s", "tokens_s", "it/s", "img_per_sec", "throughput", "mb_s", "steps_per_s")


@pytest.mark.parametrize(
    ("text", "options", "message"),
    [
        ("duration_s\n1,52\n2,48\n3,7\n", {}, "line 2: 2 cells"),
        (rows("time_ms", lambda i: np.sort(MS)[i]), {}, r"running clock(.|\n)*diff\(time_ms\)"),
        ("step,duration_ms\n0,998\n1,1,057\n", {}, "line 3: 3 cells"),
        ("step;duration_ms\n0;1,057\n", {}, "may mean 1.0570 or 1057"),
        *((f"step,{name}\n0,3\n", {}, "is a rate") for name in RATES),
        ("Throughput (img/s)\n3\n", SECONDS, "is a rate"),
        ("step,latency_min\n0,3\n", {}, "names no unit"),
        ("ms,censored\n1,0\n2,1\n", {}, "1 unfinished row"),
        ("ms,Killed\n1,No\n2,Yes\n", {}, "1 unfinished row"),
        ("duration_ms,unit\n3,s\n", {}, "contradicts"),
        ("op,duration_ms,calls\ncompute,4000,40\n", {}, "summary"),
        ("le_ms,count\n100,90\n200,99\n1000,100\n", {}, "cumulative buckets"),
        ("step,start,duration_ms\n0,5,3\n", {}, "unit of column"),
        (",duration_ms\ncount,40\nmean,100\nstd,5\n25%,97\n", {}, "no durations"),
        ("a_ms,a_ms\n1,2\n", {"column": "a_ms"}, "more than one"),
        (rows("time_s,data_ms", lambda i: f"{S[i]},3"), {}, "which column"),
        (rows("iter_time,data_ms", lambda i: f"{S[i]},3"), {}, "which column"),
        (rows("op,elapsed_s", lambda i: f"{'ab'[i % 2]},{END[i]}"), {}, "running clock"),
    ],
)
def test_unclear_tables(tmp_path: Path, text: str, options: dict[str, str], message: str) -> None:
    with pytest.raises(spn.DataError, match=message):
        durations(spn.read_trace(write(tmp_path, text), **options))


@pytest.mark.parametrize(
    ("text", "options", "expected"),
    [
        (WARM, {}, S[1:]),
        (WARM * 2, {}, [5, *S[1:]]),
        (WARM, {"warmup": 0}, [5, *S[1:]]),
        (
            rows("rank,ms", lambda i: f"0,{MS[i] if i else 5000}\n1,{MS[i] if i else 5100}"),
            {},
            S[1:],
        ),
        (rows("rank,ms", lambda i: f"0,{MS[i]}\n1,{MS[i]}"), {"warmup": 3}, S[3:]),
        (
            rows("key,value,step,timestamp", lambda i: f"step_time,{S[i]},{i},{i}\nloss,2,{i},{i}"),
            {"column": "value", **SECONDS},
            S,
        ),
    ],
    ids=["one run", "two epochs", "kept", "ranks", "given", "MLflow"],
)
def test_steps_of_a_job(tmp_path: Path, text: str, options: dict[str, Any], expected: Any) -> None:
    job = spn.read_profile(write(tmp_path, text), **options)
    assert job.step_time == pytest.approx(np.mean(expected))


def test_unix_times_have_their_own_unit(tmp_path: Path) -> None:
    trace = spn.read_trace(write(tmp_path, "start,duration_ms\n1700000000.5,3\n"))
    assert trace.start_ns.tolist() == [1_700_000_000_500_000_000]


@pytest.mark.parametrize("delay", ["empirical({})", "fit({}, family = exp)", "table.duration"])
def test_models_keep_the_warmup_and_warn(tmp_path: Path, delay: str) -> None:
    path = f'"{write(tmp_path, f"{WARM}Total,9000").as_posix()}"'
    table = f"dist table = joint({path})" if "table" in delay else ""
    model = spn.parse(f"{table}\nplace p = 1\ntimed t : p -> p ~ {delay.format(path)}")
    assert model.net.transitions[0].distribution.mean() == pytest.approx((5 + S[1:].sum()) / 40)
    warnings = [w.message for w in model.warnings if w.code == "W0402"]
    assert [sum(text in w for w in warnings) for text in ("warm-up", "Total")] == [1, 1]


def test_joint_tables(tmp_path: Path) -> None:
    columns = read_rows(write(tmp_path, ";a_ms;b_ms;tokens_s\n0;1,5;2;900\n"))
    assert {name: v.tolist() for name, v in columns.items()} == {"a": [1.5e6], "b": [2e6]}
    for text, message in (("a_ms,b_ms\n1,5,2,5\n", "4 cells"), ("a_ms,a_us\n1,2\n", "distinct")):
        with pytest.raises(spn.DataError, match=message):
            read_rows(write(tmp_path, text))


JOB = {"compute": "300 ms", "spread": 0, "update": "0 s", "size": "100 MB"}


def test_measured_runs_match_by_value(tmp_path: Path) -> None:
    runs = write(tmp_path, "workers;step_time;bandwidth\n2;0,4;8 Gbit/s\n2;0,35;2 GB/s\n")
    result = spn.predict(
        workers=2, bandwidth="1 GB/s", params=JOB, measured=runs, explain=False, n_jobs=1
    )
    assert result.to_table().rows[0][4] == "400 ms"  # the column "measured"
    assert "bandwidth=2 GB/s" in str(result)


def test_measured_unit_is_not_ignored(tmp_path: Path) -> None:
    runs = write(tmp_path, "workers,step_time,unit\n2,400,ms\n")
    with pytest.raises(spn.DataError, match=r"line 2 of .* has the unit ms for step_time"):
        spn.predict(workers=2, params=JOB, measured=runs)


def test_measured_columns_must_agree(tmp_path: Path) -> None:
    runs = write(tmp_path, "workers,step_time,steps_per_s\n2,0.4,5\n2,0.4,3.5\n")
    with pytest.raises(spn.DataError, match=r"line 3 of .* contradicts itself"):
        spn.predict(workers=2, params=JOB, measured=runs)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, 2])
def test_short_transfer_is_not_lost_in_sampling_error(tmp_path: Path, seed: int) -> None:
    """A ring of 8 sends 2 * 7/8 of 1 MB at 100 Gbit/s, which takes 0.14 ms."""
    result = spn.predict(
        write(tmp_path, WARM), workers=8, bandwidth="100 Gbit/s", params={"size": "1 MB"},
        layout="data=1", warmup=0, seed=seed,
    )  # fmt: skip
    assert result.breakdowns[0].parts["network"] == pytest.approx(0.14e-3, abs=1e-8)


TICKS = np.array([100, 200, 600], dtype="timedelta64[ms]")


@pytest.mark.parametrize("values", [TICKS, TICKS.astype("m8[ns]"), list(TICKS), TICKS.tolist()])
def test_time_differences_are_seconds(values: Any) -> None:
    fitted = spn.fit(values, "exp")
    assert fitted.mean == pytest.approx(0.3)
    assert spn.distribution("empirical", values).mean() == pytest.approx(0.3)
    assert all(0.099 < d.mean() < 0.601 for d in bootstrap(fitted, values, 20).distributions)
    model = spn.parse("param x : time\nplace p", params={"x": values[0]})
    assert float(model.parameters[0].value) == pytest.approx(0.1)


def test_cdf_of_time_differences() -> None:
    assert spn.distribution("exp", mean=1).cdf(TICKS) == pytest.approx(
        -np.expm1([-0.1, -0.2, -0.6])
    )


def test_pandas_series() -> None:
    pandas = pytest.importorskip("pandas")
    series = pandas.Series([timedelta(seconds=1), timedelta(seconds=2)])
    assert spn.fit(series, "exp").mean == spn.distribution("empirical", series).mean() == 1.5


def test_masked_values_are_left_out() -> None:
    values = np.ma.masked_invalid([1.0, np.nan, 2.0, 3.0])
    assert spn.fit(values, "exp").mean == 2
    fitted = spn.fit(values, "exp", censored=[False, False, False, True])
    assert fitted.distribution.mean() == pytest.approx(6 / 2)


def test_dates_and_an_unused_criterion_are_errors() -> None:
    dates = np.array([1, 2, 3], dtype="datetime64[ns]")
    with pytest.raises(spn.DataError, match="time differences"):
        spn.fit(dates, "exp")
    with pytest.raises(spn.ModelError, match="dates"):
        spn.distribution("empirical", dates)
    with pytest.raises(spn.DataError, match="criterion has no effect"):
        spn.fit(S, "gamma", criterion="bic")


@pytest.mark.parametrize(
    ("header", "others", "extra_ms"),
    [
        ("fwd_ms,backward_s,data_ms", lambda i: "7", 7),
        ("t_fwd_ms,t_bwd_s,step,t_opt_ms,loss", lambda i: f"{i},5,0.3", 5),
        ("fwd_ms,bwd_s,iter,elapsed_s", lambda i: f"{i},{3 * END[i]}", 0),
        ("fwd_ms,bwd_s,step,ckpt_ms", lambda i: f"{i},{80 * (i % 10 == 9)}", 8),
    ],
)
def test_column_per_phase(
    tmp_path: Path, header: str, others: Callable[[int], str], extra_ms: float
) -> None:
    trace = spn.read_trace(
        write(tmp_path, rows(header, lambda i: f"{MS[i]},{2 * S[i]},{others(i)}"))
    )
    assert 1000 * spn.read_profile(trace).step_time == pytest.approx(3 * MS.mean() + extra_ms)


@pytest.mark.parametrize("other", ["layer", "epoch", "batch", "compute_ms", "attention_ms"])
def test_columns_that_may_not_add_up_to_steps(tmp_path: Path, other: str) -> None:
    with pytest.raises(spn.DataError, match="which column"):
        spn.read_trace(write(tmp_path, rows(f"fwd_ms,bwd_ms,{other}", lambda i: f"{MS[i]},9,4")))


@pytest.mark.parametrize(
    ("name", "update"), [("opt_step", 0.005), ("opt_forward", 0), ("opt_einsum", 0)]
)
def test_opt_is_the_optimizer_only_on_its_own(tmp_path: Path, name: str, update: float) -> None:
    text = rows("step,op,duration_ms", lambda i: f"{i},{name},5\n{i},backward,{MS[i]}")
    job = spn.read_profile(spn.read_trace(write(tmp_path, text)))
    assert job.steps[0].update == pytest.approx(update)


@pytest.mark.parametrize("index", ["step", ""])
def test_second_header_with_another_unit_is_an_error(tmp_path: Path, index: str) -> None:
    text = f"{index},duration_ms\n0,100\n1,110\n2,90\n{index},duration_s\n0,0.1\n1,0.11\n"
    with pytest.raises(spn.SpnError, match="line 5: the header differs"):
        spn.read_trace(write(tmp_path, text))


@pytest.mark.parametrize(
    ("header", "row", "warning"),
    [
        ("step,timestamp,step_time_ms", "{i},03/04/2025 10:00:{i:02},600", "timestamps"),
        ("step,timestamp,step_time_ms", "{i},03/04/2025 10:00:{i:02},1000", ""),
        ("loss,resnet50_step_ms", "2.5,600", ""),
        ("Step,DurationMs", "{i},600", ""),
        ("step,loss,forward_pass_ms", "{i},2.{i},60", ""),
    ],
)
def test_signs_that_a_row_is_not_one_step(
    tmp_path: Path, header: str, row: str, warning: str
) -> None:
    text = "\n".join([header, *(row.format(i=i) for i in range(20))])
    problems = spn.read_trace(write(tmp_path, text + "\n")).problems
    assert [warning in problem.what for problem in problems] == [True] * bool(warning)


@pytest.mark.parametrize(
    ("header", "seconds"),
    [
        ("duration_mSec", 0.25),
        ("durationMSec", 0.25),
        ("durationMilliSeconds", 0.25),
        ("durationMilliseconds", 0.25),
        ("Duration (Milli Seconds)", 0.25),
        ("time_milli_seconds", 0.25),
        ("time (micro-seconds)", 250e-6),
        ("time (µ sec)", 250e-6),
        ("elapsedMicros", 250e-6),
        ("durationNanoSeconds", 250e-9),
        ("durationSeconds", 250),
    ],
)
def test_spelling_of_units(tmp_path: Path, header: str, seconds: float) -> None:
    trace = spn.read_trace(write(tmp_path, f"{header}\n250\n250\n"))
    assert trace.duration_ns / 1e9 == pytest.approx([seconds] * 2)
    (log := tmp_path / "train.log").write_text(
        f"step 1 | {header}: 250\nstep 2 | {header}: 250\n", encoding="utf-8"
    )
    assert spn.read_trace(log).duration_ns / 1e9 == pytest.approx([seconds] * 2)


@pytest.mark.parametrize(
    "header",
    ["time (10^-3 s)", "time (x100 ms)", "time [100 ns]", "time_centi_seconds", "time_m_sec"],
)
def test_multiple_of_a_unit_is_no_unit(tmp_path: Path, header: str) -> None:
    with pytest.raises(spn.DataError, match="names no unit"):
        spn.read_trace(write(tmp_path, f"{header}\n250\n250\n"))


@pytest.mark.parametrize("header", ["tokensSec", "SamplesSec"])
def test_rate_in_camel_case_is_no_duration(tmp_path: Path, header: str) -> None:
    with pytest.raises(spn.DataError, match="is a rate"):
        spn.read_trace(write(tmp_path, f"{header}\n250\n250\n"))
