"""Dates that are converted together, or by recurring parts, against Python's datetime."""

from datetime import datetime, timedelta

import numpy as np
import pytest

import spn


def write_tickets(path, form, last=""):
    rng = np.random.default_rng(1)
    # Whole hours make days and times of day recur in new combinations.
    hours = np.cumsum(rng.integers(0, 9, 300)).tolist()
    waits = rng.integers(1, 60, 300).tolist()
    start = datetime(2026, 2, 13)
    rows = [
        f"T-{i},{start + timedelta(hours=h):{form}},{start + timedelta(hours=h + wait):{form}}"
        for i, (h, wait) in enumerate(zip(hours, waits, strict=True))
    ]
    path.write_text("\n".join(["Ticket,Opened,Closed", *rows, last]))
    return 3600 * np.mean(waits)


def fit(path):
    return spn.fit(path, column="Closed - Opened", family="exp", censored=0)


@pytest.mark.parametrize(
    "form",
    ["%Y-%m-%d %H:%M", "%Y-%m-%dT%H:%M:%S.%f", "%m/%d/%Y %I:%M:%S %p", "%d.%m.%Y %H:%M +01:00"],
)
def test_notations(tmp_path, form):
    path = tmp_path / "tickets.csv"
    mean = write_tickets(path, form, f"T-300,{datetime(2026, 6, 1):{form}},\nTotal 2026,,")
    result = fit(path)
    assert (result.n, result.mean) == (300, pytest.approx(mean, rel=1e-12))


@pytest.mark.parametrize(
    ("closed", "problem"),
    [("2026-06-31 10:00", "is not a date"), ("2026-06-02 10:00Z", "another time zone")],
)
def test_one_bad_cell_is_named(tmp_path, closed, problem):
    path = tmp_path / "tickets.csv"
    write_tickets(path, "%Y-%m-%d %H:%M", f"T-300,2026-06-01 10:00,{closed}")
    with pytest.raises(spn.DataError, match=f"line 302.*{problem}"):
        fit(path)


@pytest.mark.parametrize("extra", [0, 0.25])
def test_a_frame_with_a_missing_time(tmp_path, extra):
    pandas = pytest.importorskip("pandas")
    path = tmp_path / "tickets.csv"
    mean = write_tickets(path, "%Y-%m-%d %H:%M", "T-300,2026-06-01 10:00,")
    frame = pandas.read_csv(path, parse_dates=["Opened", "Closed"])
    frame["Closed"] += timedelta(seconds=extra)
    result = fit(frame)
    assert (result.n, result.mean) == (300, pytest.approx(mean + extra, rel=1e-12))
