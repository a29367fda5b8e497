"""Tables in the layouts of TensorBoard, Jira, k6 and Excel, with values known by construction."""

import numpy as np
import pandas as pd
import pytest

import spn

STEPS = np.cumsum(np.random.default_rng(1).integers(20, 60, 30))
MS = np.random.default_rng(2).uniform(10, 40, 30).round(2)


def write(tmp_path, header, rows):
    (path := tmp_path / "t.csv").write_text("\n".join([header, *rows]))
    return path


def write_scalars(tmp_path, *step_times):
    """Write a run for each step time. They begin a day apart."""
    rows = (
        f"{1.7e9 + 86400 * k + time * step:.4f},{step},{1 / step:.4f}"
        for k, time in enumerate(step_times)
        for step in STEPS
    )
    return write(tmp_path, "Wall time,Step,Value", rows)


def test_tensorboard_scalar(tmp_path):
    path = write_scalars(tmp_path, 1.3)
    assert spn.read_trace(path).warnings() == []
    assert spn.read_profile(path).step_time == pytest.approx(1.3)


def test_restart_at_the_same_speed_is_reported(tmp_path):
    path = write_scalars(tmp_path, 1.3, 1.3)
    assert ["line 32" in warning for warning in spn.read_trace(path).warnings()] == [True]
    assert spn.read_profile(path).step_time == pytest.approx(1.3)


def test_runs_that_differ_are_not_mixed(tmp_path):
    path = write_scalars(tmp_path, 1.3, 0.8)
    with pytest.raises(spn.DataError, match=r"restart in line 32\n.*--rows 2:31 .*--rows 32:61"):
        spn.read_profile(path)
    assert spn.read_profile(path, rows="32:61").step_time == pytest.approx(0.8)


def test_pause_of_a_resumed_run_is_no_step(tmp_path):
    rows = (f"{1.7e9 + 1.3 * step + 7200 * (step > STEPS[14])},{step},2" for step in STEPS)
    trace = spn.read_trace(write(tmp_path, "Wall time,Step,Value", rows))
    assert trace.duration_ns / 1e9 == pytest.approx(1.3)
    assert ["line 17" in warning for warning in trace.warnings()] == [True]


def test_jira(tmp_path):
    rows = [
        "AB-1,Done,13/Jan/26 09:00 AM,15/Jan/26 09:00 AM,16/Jan/26 09:00 AM,14/Jan/26 09:00 AM",
        "AB-2,To Do,14/Jan/26 09:00 AM,15/Jan/26 09:00 AM,16/Jan/26 09:00 AM,",
        "AB-3,In Progress,15/Jan/26 09:00 AM,15/Jan/26 09:00 AM,16/Jan/26 09:00 AM,",
        "AB-4,Closed,16/Jan/26 09:00 AM,18/Jan/26 09:00 AM,18/Jan/26 09:00 AM,18/Jan/26 09:00 AM",
    ]
    path = write(tmp_path, "Issue key,Status,Created,Updated,Last Viewed,Resolved", rows)
    with pytest.raises(spn.DataError, match="'Resolved - Created'"):
        spn.fit(path)
    fit = spn.fit(path, "exp", column="Resolved - Created")
    # The exponential mean is the total time per complete duration.
    assert fit.mean == pytest.approx((1 + 4 + 3 + 2) / 2 * 86400)
    assert "2 unfinished rows" in str(fit.warnings)


@pytest.mark.parametrize("header", ["metric_name,metric_value,name", "Messgröße,Wert,name"])
def test_pooled_metrics(tmp_path, header):
    rows = (f"http_reqs,1,home\nhttp_req_duration,{ms},home\ndata_sent,412," for ms in MS)
    path = write(tmp_path, header, rows)
    name, value, _ = header.split(",")
    with pytest.raises(spn.DataError, match=f'where = "{name}=http_req_duration"') as error:
        spn.fit(path, "exp", column=value, unit="ms")
    assert "timeout" not in str(error.value)
    fit = spn.fit(path, "exp", column=value, unit="ms", where=f"{name}=http_req_duration")
    assert fit.mean == pytest.approx(MS.mean() / 1e3)


def test_zero_counts_in_the_listing(tmp_path):
    path = write(tmp_path, "event,duration", ["merge,2m 0s", "merge,0m 0s", "manual,1m 0s"])
    merge, _ = spn.read_trace(path).to_records()
    assert (merge["count"], merge["mean"]) == (2, 60)


def test_serial_dates(tmp_path):
    path = write(tmp_path, "Opened,Closed", ["46090.25,46090.5", "46091.5,46092.25"])
    with pytest.raises(spn.DataError, match="--unit d "):
        spn.fit(path, column="Closed - Opened")
    assert spn.fit(path, "exp", column="Closed - Opened", unit="d").mean == pytest.approx(43200)


def test_named_column_that_rises_is_asked_about_by_every_reader(tmp_path):
    path = write(tmp_path, "t_s,wait_s", (f"{t},{t}" for t in STEPS))

    def draw(column):
        model = spn.parse(f'timed t : -> ~ empirical("{path.as_posix()}", column = "{column}")')
        return model.net.transitions[0].distribution.mean()

    for read in (draw, lambda column: spn.fit(pd.read_csv(path), "exp", column=column).mean):
        with pytest.raises(spn.SpnError, match=r"diff\(t_s\).*each\(t_s\)"):
            read("t")
        assert read("diff(t)") == pytest.approx(np.diff(STEPS).mean())
        assert read("each(t)") == read("wait") == pytest.approx(STEPS.mean())
