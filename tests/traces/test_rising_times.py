"""Rising times beside step numbers may be those of a clock, or of steps that get slower."""

import numpy as np
import pytest

import spn

SLOWER = 1 + 0.01 * np.arange(1, 31)
NOISY = np.r_[1 + 0.1 * np.arange(15), 2.35 + 0.1 * np.arange(15)]  # doubles, but falls once
RESUMED = 0.5 * np.arange(1000, 1010)
ROWS = {"table": "{i},{t:.2f}", "log": "step {i} | loss 2.5 | {name} {t:.2f}"}


def write(tmp_path, form, name, times, first=1):
    rows = [ROWS[form].format(i=i, t=t, name=name) for i, t in enumerate(times, first)]
    (path := tmp_path / "t.txt").write_text("\n".join([f"step,{name}"] * (form == "table") + rows))
    return path


def read(path, **options):
    return spn.read_trace(path, **options).duration_ns / 1e9


@pytest.mark.parametrize("form", ROWS)
@pytest.mark.parametrize(("times", "first"), [(SLOWER, 1), (NOISY, 1), (RESUMED, 1000)])
def test_two_readings_are_asked_about(tmp_path, form, times, first):
    with pytest.raises(spn.DataError, match="running clock"):
        read(write(tmp_path, form, "time_s", times, first))


@pytest.mark.parametrize("form", ROWS)
def test_step_time_may_rise(tmp_path, form):
    assert read(write(tmp_path, form, "step_time_s", SLOWER)) == pytest.approx(SLOWER)


@pytest.mark.parametrize(
    ("form", "options"),
    [("table", {"column": "diff(time_s)"}), ("log", {"pattern": "time_s {total}", "unit": "s"})],
)
def test_clock_can_be_stated(tmp_path, form, options):
    path = write(tmp_path, form, "time_s", RESUMED, 1000)
    assert read(path, **options) == pytest.approx([0.5] * 9)


@pytest.mark.parametrize("form", ROWS)
@pytest.mark.parametrize(("first", "start"), [(1, 0.5), (1, 9), (1000, 500)])
def test_first_value_of_a_clock_is_no_duration(tmp_path, form, first, start):
    path = write(tmp_path, form, "time_s", start + 0.5 * np.arange(30), first)
    assert read(path) == pytest.approx([0.5] * 29)
