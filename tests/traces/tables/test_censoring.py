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
