"""Censored rows of a table count as lower bounds, and are never dropped."""

import numpy as np
import pytest

import spn

SECONDS = np.random.default_rng(5).integers(20, 900, 60)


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


def test_open_ticket_needs_an_end(tmp_path):
    (path := tmp_path / "t.csv").write_text("state,start_s,end_s\ndone,1,3\nopen,2,\ndone,4,9\n")
    with pytest.raises(spn.DataError, match=r"line 3: '' in column end_s .*\n.*observation ended"):
        spn.fit(path, "exp", censored="state=open")


@pytest.mark.parametrize("cell", [">5000", "5000+", "timed out"])
def test_unmarked_bound_is_not_advised_away(tmp_path, cell):
    with pytest.raises(spn.DataError, match="--censored") as error:
        spn.fit(write(tmp_path, cell), "exp")
    assert "empty" not in str(error.value)


def test_censored_rows_are_no_group_that_differs(tmp_path):
    path = write(tmp_path, "5000")
    assert "groups differ" in str(spn.fit(path, "exp").warnings)
    assert "groups differ" not in str(spn.fit(path, "exp", censored="status=Timeout").warnings)


def write_jobs(tmp_path, *ends, done="COMPLETED", title="elapsed_s"):
    rows = [f"{done},{s}" for s in SECONDS]
    (path := tmp_path / "t.csv").write_text("\n".join([f"State,{title}", *rows, *ends]))
    return path


@pytest.mark.parametrize("state", ["RUNNING", "Open", "In Progress", "in_progress", "PENDING"])
def test_unfinished_row_is_asked_about(tmp_path, state):
    path = write_jobs(tmp_path, f"{state},600")
    with pytest.raises(spn.DataError, match=rf"1 unfinished row .* line 62.*\n.*State={state}"):
        spn.fit(path, "exp")
    total = SECONDS.sum()
    for options, mean in [
        ({"censored": f"State={state}"}, (total + 600) / 60),
        ({"censored": "0"}, (total + 600) / 61),
        ({"where": f"State=COMPLETED|{state}"}, (total + 600) / 61),
        ({"where": f"State!={state}"}, total / 60),
    ]:
        assert spn.fit(path, "exp", **options).mean == pytest.approx(mean)


def test_every_unfinished_state_needs_an_answer(tmp_path):
    path = write_jobs(tmp_path, "RUNNING,600", "PENDING,0", "FAILED,5")
    for options in ({"censored": "State=RUNNING"}, {"where": "State!=FAILED"}):
        with pytest.raises(spn.DataError, match=r"State=RUNNING\|PENDING"):
            spn.fit(path, "exp", **options)
    fit = spn.fit(path, "exp", censored="State=RUNNING|PENDING")
    assert fit.mean == pytest.approx((SECONDS.sum() + 605) / 61)


@pytest.mark.parametrize(
    ("end", "layout", "added"),
    [
        ("CANCELLED by 7,600", {}, [600]),
        ("Open,", {}, []),
        ("RUNNING,600", {"title": "wait_s"}, [600]),
        ("Running,600", {"done": "Idle"}, [600]),
    ],
)
def test_finished_times_need_no_option(tmp_path, end, layout, added):
    fit = spn.fit(write_jobs(tmp_path, end, **layout), "exp")
    assert fit.mean == pytest.approx(np.mean([*SECONDS, *added]))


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
    path.write_text("wait_s,State\n2,COMPLETED\n1,COMPLETED\n6,TIMEOUT\n3,COMPLETED\n")
    assert spn.fit(path, "exp").mean == pytest.approx(3)


def test_status_of_something_else_is_unfinished_only_if_it_runs(tmp_path):
    path = tmp_path / "t.csv"
    path.write_text("talk_s,account_status\n2,Active\n1,Closed\n6,Pending\n")
    assert spn.fit(path, "exp").mean == pytest.approx(3)
    path.write_text("duration_s,build_status\n2,running\n1,done\n6,done\n")
    with pytest.raises(spn.DataError, match="1 unfinished row"):
        spn.fit(path, "exp")
