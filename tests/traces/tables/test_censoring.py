"""Censored rows of a table count as lower bounds, and are never dropped."""

import numpy as np
import pandas as pd
import pytest

import spn
from spn.sgd.reading.sources import read_records
from spn.traces.tables.limits import find_limit

SECONDS = np.random.default_rng(5).integers(20, 900, 60)


def solve(path, function, options=""):
    """Return the mean of the durations that a model reads."""
    call = f'{function}("{path.as_posix()}"{options})'
    lines = f"dist row = {call}\n" if function == "joint" else ""
    lines += f"place a = 1\ntimed t : a -> a ~ {'row.latency' if lines else call}"
    return spn.parse(lines).net.transitions[0].distribution.mean()


def write(tmp_path, cell):
    """Write 60 complete durations, and 10 that timed out."""
    rows = [f"OK,200,{s}" for s in SECONDS]
    for i in range(10):
        rows.insert(7 * i + 3, f"Timeout,504,{cell}")
    (path := tmp_path / "t.csv").write_text("\n".join(["status,code,wait_s", *rows]), "utf-8")
    return path


@pytest.mark.parametrize("cell", ["5000", ">5000", ">= 5000 s", "≥5000"])
def test_lower_bounds(tmp_path, cell):
    fit = spn.fit(write(tmp_path, cell), "exp", censored="status=Timeout")
    # The exponential mean is the total time per complete duration.
    assert (fit.censored, fit.mean) == (10, pytest.approx((SECONDS.sum() + 50_000) / 60))


@pytest.mark.parametrize("cell", ["", "N/A", "-1", "inf"])
def test_censored_row_needs_a_duration(tmp_path, cell):
    with pytest.raises(spn.DataError, match=r"line 5: .* censored row\n.*timeout.* all 10 such"):
        spn.fit(write(tmp_path, cell), "exp", censored="status=Timeout")


def test_open_ticket_lasts_until_the_last_timestamp(tmp_path):
    (path := tmp_path / "t.csv").write_text("state,start_s,end_s\ndone,1,3\nopen,5,\ndone,4,9\n")
    for options in ({}, {"censored": "state=open"}, {"censored": "end_s="}):
        assert spn.fit(path, "exp", **options).mean == pytest.approx((2 + 4 + 5) / 2)
    for options in ({"censored": 0}, {"where": "end_s!="}):
        assert spn.fit(path, "exp", **options).mean == pytest.approx((2 + 5) / 2)
    assert spn.fit(spn.read_trace(path), "exp").mean == pytest.approx(5.5)
    assert spn.fit(pd.read_csv(path), "exp").mean == pytest.approx(5.5)
    with pytest.raises(spn.SpnError, match=r"(?s)1 unfinished row .*line 3.*end_s!="):
        solve(path, "empirical")


@pytest.mark.parametrize(
    ("row", "reason"), [("storniert,1002,", r"storniert \(1\)"), ("done,2,", "line 3 .*10 times")]
)
def test_row_that_may_have_ended_otherwise_is_asked_about(tmp_path, row, reason):
    path = tmp_path / "t.csv"
    path.write_text(f"state,start_s,end_s\ndone,1001,1003\n{row}\ndone,1004,1009\n")
    with pytest.raises(spn.DataError, match=f"{reason}.*\n.*--censored end_s="):
        spn.fit(path, "exp")
    age = 1009 - int(row.split(",")[1])
    assert spn.fit(path, "exp", censored="end_s=").mean == pytest.approx((7 + age) / 2)


@pytest.mark.parametrize("cell", [">5000", "5000+", "timed out"])
def test_unmarked_bound_is_not_advised_away(tmp_path, cell):
    with pytest.raises(spn.DataError, match="--censored") as error:
        spn.fit(write(tmp_path, cell), "exp")
    assert "empty" not in str(error.value)


def test_censored_rows_are_no_group_that_differs(tmp_path):
    path = write(tmp_path, "5000")
    assert "groups differ" in str(spn.fit(path, "exp", censored=0).warnings)
    assert "groups differ" not in str(spn.fit(path, "exp", censored="status=Timeout").warnings)


def write_jobs(tmp_path, *ends, done="COMPLETED", title="elapsed_s"):
    rows = [f"{done},{s}" for s in SECONDS]
    (path := tmp_path / "t.csv").write_text("\n".join([f"State,{title}", *rows, *ends]))
    return path


@pytest.mark.parametrize("state", ["RUNNING", "Open", "Awaiting Vendor", "Offen"])
def test_unfinished_row_is_asked_about(tmp_path, state):
    path = write_jobs(tmp_path, f"{state},600")
    with pytest.raises(spn.DataError, match=rf"COMPLETED \(60\), {state} \(1\)\n.*State={state}"):
        spn.fit(path, "exp")
    total = SECONDS.sum()
    for options, mean in [
        ({"censored": f"State={state}"}, (total + 600) / 60),
        ({"censored": "0"}, (total + 600) / 61),
        ({"where": f"State=COMPLETED|{state}"}, (total + 600) / 61),
        ({"where": f"State!={state}"}, total / 60),
    ]:
        assert spn.fit(path, "exp", **options).mean == pytest.approx(mean)


def test_states_are_asked_about_once(tmp_path):
    path = write_jobs(tmp_path, "RUNNING,600", "FAILED,5")
    fit = spn.fit(path, "exp", censored="State=RUNNING")
    assert fit.mean == pytest.approx((SECONDS.sum() + 605) / 61)
    assert spn.fit(path, "exp", where="State=COMPLETED|FAILED").n == 61
    with pytest.raises(spn.DataError, match=r"State is COMPLETED \(60\), RUNNING \(1\)"):
        spn.fit(path, "exp", where="State!=FAILED")


def test_cancelled_jobs_are_one_state(tmp_path):
    path = write_jobs(tmp_path, "CANCELLED by 1000,600", "CANCELLED by 1001,5", "CANCELLED+,7")
    with pytest.raises(spn.DataError, match=r"State is COMPLETED \(60\), CANCELLED \(3\)"):
        spn.fit(path, "exp")


@pytest.mark.parametrize(
    ("done", "end"), [("Fertig", "Fertig,600"), ("200", "404,600"), ("200", "0,600")]
)
def test_one_state_and_codes_of_responses_need_no_option(tmp_path, done, end):
    path = write_jobs(tmp_path, end, done=done)
    for data in (path, pd.read_csv(path)):
        fit = spn.fit(data, "exp", column="elapsed_s")
        assert fit.mean == pytest.approx(np.mean([*SECONDS, 600]))


def test_status_of_survival_data_is_asked_about(tmp_path):
    with pytest.raises(spn.DataError, match="--censored State=0"):
        spn.fit(write_jobs(tmp_path, "0,600", done="1"), "exp")


def test_fit_asks_about_a_column_of_flags(tmp_path):
    """The exponential's mean is the total time divided by the complete durations."""
    (path := tmp_path / "t.csv").write_text("wait_s,timed_out\n1,0\n2,0\n3,0\n6,1\n")
    with pytest.raises(spn.DataError, match=r"(?s)E0806.*--censored timed_out.*--censored 0"):
        spn.fit(path, "exp")
    assert spn.fit(path, "exp", censored="timed_out").mean == pytest.approx(4)
    complete = spn.fit(path, "exp", censored="0")
    assert complete.mean == pytest.approx(3) and "censored" not in str(complete.warnings)


def test_fit_asks_about_rows_that_timed_out(tmp_path):
    path = tmp_path / "t.csv"
    path.write_text("latency_s,status\n2,ok\n1,ok\n6,timeout\n3,ok\n")
    with pytest.raises(spn.DataError, match="--censored status=timeout"):
        spn.fit(path, "exp")
    assert spn.fit(path, "exp", censored="status=timeout").mean == pytest.approx(4)
    assert spn.fit(path, "exp", where="status=ok|timeout").mean == pytest.approx(3)
    path.write_text("latency_s,status\n2,ok\n1,running\n6,timeout\n3,ok\n")
    with pytest.raises(spn.DataError, match=r"status=running\|timeout"):
        spn.fit(path, "exp")


CALLS = np.minimum(np.random.default_rng(2).exponential(1000, 400).round() + 1, 2000)


def write_calls(tmp_path, title, ok, late):
    rows = [f"{ms:.0f},{late if ms == 2000 else ok}" for ms in CALLS]
    (path := tmp_path / "calls.csv").write_text("\n".join([f"latency_ms,{title}", *rows]))
    return path


@pytest.mark.parametrize(
    ("layout", "answer"),
    [
        (("status", "ok", "Timeout"), "status=Timeout"),
        (("status", "200", "504"), "latency_ms>=2 s"),
        (("timed_out", "False", "True"), "timed_out"),
        (("host", "a", "a"), "latency_ms>=2 s"),
    ],
)
def test_every_reader_asks_about_timeouts(tmp_path, layout, answer):
    path = write_calls(tmp_path, *layout)
    frame = pd.read_csv(path)
    for read in (
        lambda **options: spn.fit(path, "exp", **options).mean,
        lambda **options: spn.fit(frame, "exp", name="latency_ms", **options).mean,
        lambda **options: spn.fit(spn.read_trace(path, **options), "exp").mean,
    ):
        with pytest.raises(spn.DataError, match=f'censored = "{answer}"'):
            read()
        assert read(censored=answer) == pytest.approx(CALLS.sum() / (CALLS < 2000).sum() / 1e3)
        assert read(censored=0) == pytest.approx(CALLS.mean() / 1e3)
    assert spn.fit(frame, "exp", name="latency_ms", censored=CALLS == 2000).censored
    for function in ("empirical", "joint"):
        with pytest.raises(spn.SpnError, match=f'censored = "{answer}"'):
            solve(path, function)
        with pytest.raises(spn.SpnError, match="only a fit"):
            solve(path, function, f', censored = "{answer}"')
        assert solve(path, function, ", censored = 0") == pytest.approx(CALLS.mean() / 1e3)


def test_last_timestamp_is_that_of_the_whole_table(tmp_path):
    (path := tmp_path / "t.csv").write_text("team,start_s,end_s\na,1,3\na,2,\nb,4,9\n")
    assert spn.fit(path, "exp", where="team=a").mean == pytest.approx(2 + 7)


def test_timeout_without_a_duration_is_asked_about(tmp_path):
    with pytest.raises(spn.DataError, match="State=TIMEOUT"):
        spn.fit(write_jobs(tmp_path, "TIMEOUT,"), "exp")


def test_limit_with_jitter():
    rng = np.random.default_rng(3)
    times = rng.exponential(1e9, 2000)
    times = np.where(times < 3e9, times, 3e9 + rng.exponential(2e6, 2000))
    assert find_limit(times) == 3 * 10**9


CLEAN = {
    "constant": lambda rng, n: np.full(n, 5.0),
    "uniform": lambda rng, n: rng.uniform(1, 2, n),
    "rounded": lambda rng, n: rng.integers(1, 21, n),
    "rising": lambda rng, n: rng.triangular(0, 30, 30, n).round() + 1,
    "few values": lambda rng, n: rng.choice([10, 20, 50], n, p=[0.7, 0.02, 0.28]),
    "powers of two": lambda rng, n: 2 ** rng.integers(0, 12, n),
    "lognormal": lambda rng, n: rng.lognormal(0, 1, n),
}


@pytest.mark.parametrize("name", CLEAN)
def test_clean_durations_do_not_pile_up(name):
    rng = np.random.default_rng(4)
    samples = (CLEAN[name](rng, n) * 1e9 for n in (15, 30, 100, 250, 2000) for _ in range(200))
    assert sum(find_limit(sample) > 0 for sample in samples) <= 5


def test_steps_with_checkpoints_do_not_pile_up(tmp_path):
    times = np.where(np.arange(200) % 10, np.random.default_rng(6).normal(100, 3, 200), 900)
    rows = [f"{step},{time:.2f}" for step, time in enumerate(times)]
    (path := tmp_path / "t.csv").write_text("\n".join(["step,duration_ms", *rows]))
    assert len(spn.read_trace(path)) == 200
    path.write_text("\n".join(["duration_ms", *(f"{time:.2f}" for time in times)]))
    assert len(read_records([path], {}).trace) == 200


def test_censored_durations_are_no_outliers():
    times = np.append(np.random.default_rng(7).normal(1, 0.05, 200), [30, 30])
    assert "outlier" in str(spn.fit(times, "lognormal").warnings)
    assert "outlier" not in str(spn.fit(times, "lognormal", censored=times == 30).warnings)


def test_nothing_but_zeros_and_lower_bounds(tmp_path):
    (path := tmp_path / "t.csv").write_text("wait_s,cut\n0,0\n1,1\n")
    with pytest.raises(spn.DataError, match="censored or 0"):
        spn.fit(path, censored="cut")
