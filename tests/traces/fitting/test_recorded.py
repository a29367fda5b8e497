"""Durations and timestamps in recorded order, with the rows that they come from."""

import numpy as np
import pandas as pd
import pytest

import spn
from spn.traces.fitting.recorded import read_recorded

# In order of completion, with a tie, a duration of 0 and a weekend.
LOG = """\
timestamp,latency_ms,tokens,host
2026-01-02T10:00:02.500Z,30,7,a
2026-01-02T11:00:01.000+01:00,2000,9,b
2026-01-02T10:00:02.500Z,0,4,b
2026-01-05T08:00:00.000Z,45.5,1,a
"""
START = int(np.datetime64("2026-01-02T10:00", "ns").astype(np.int64))
MS = 10**6


@pytest.fixture
def log(tmp_path):
    (path := tmp_path / "log.csv").write_text(LOG)
    return path


def test_durations_keep_their_order_and_zeros(log):
    for data, options in ((log, {"column": "latency_ms"}), (spn.read_trace(log), {})):
        recorded = read_recorded(data, None, None, options)
        assert recorded.nanoseconds.tolist() == [30 * MS, 2000 * MS, 0, 45_500_000]
        assert (recorded.rows.tolist(), recorded.are_instants) == ([2, 3, 4, 5], False)
        assert not recorded.warnings


def test_timestamps_are_sorted_with_their_rows(log):
    recorded = read_recorded(log, None, None, {"column": "timestamp"})
    assert ((recorded.nanoseconds - START) // MS).tolist() == [1000, 2500, 2500, 70 * 3_600_000]
    assert (recorded.rows.tolist(), recorded.are_instants) == ([3, 2, 4, 5], True)
    assert not recorded.warnings


@pytest.mark.parametrize(("host", "rows"), [("a", [2, 5]), ("b", [3, 4])])
def test_selections_share_a_time_axis(log, host, rows):
    whole = read_recorded(log, None, None, {"column": "timestamp"})
    part = read_recorded(log, None, None, {"column": "timestamp", "where": f"host={host}"})
    assert part.rows.tolist() == rows
    assert part.nanoseconds.tolist() == whole.nanoseconds[np.isin(whole.rows, rows)].tolist()


@pytest.mark.parametrize("order", [slice(None, None, -1), np.arange(40) ^ 1])
def test_arrivals_in_seconds_need_not_be_sorted(tmp_path, order):
    rows = np.array([f"{k * k},{k // 4}" for k in range(40)])[order]
    (path := tmp_path / "t.csv").write_text("\n".join(["arrival_s,batch_id", *rows]))
    recorded = read_recorded(path, None, None, {"column": "diff(arrival_s)"})
    assert recorded.are_instants
    assert (recorded.nanoseconds // 10**9).tolist() == [k * k for k in range(40)]


def test_batches_of_requests_are_no_steps(tmp_path):
    rows = [f"{1767607200 + k},{k // 3}" for k in range(90)]
    (path := tmp_path / "t.csv").write_text("\n".join(["timestamp,batch_id", *rows]))
    recorded = read_recorded(path, None, None, {"column": "timestamp"})
    assert recorded.are_instants and len(recorded.rows) == 90


def test_selections_share_the_order_of_day_and_month(tmp_path):
    rows = ["03/04/2026 10:00,a", "03/04/2026 11:00,a", "03/14/2026 10:00,b"]
    (path := tmp_path / "t.csv").write_text("\n".join(["timestamp,host", *rows]))
    recorded = read_recorded(path, None, None, {"column": "timestamp", "where": "host=a"})
    assert recorded.nanoseconds[0] == np.datetime64("2026-03-04T10:00", "ns").astype(np.int64)


def test_a_count_is_read_with_a_unit(log):
    recorded = read_recorded(log, None, None, {"column": "tokens", "unit": "ms"})
    assert (recorded.nanoseconds // MS).tolist() == [7, 9, 4, 1]


def test_columns_of_a_frame_share_their_rows(log):
    frame = pd.read_csv(log)
    assert read_recorded(frame, "latency_ms", None, {}).rows.tolist() == [1, 2, 3, 4]
    assert read_recorded(frame, "timestamp", None, {}).rows.tolist() == [2, 1, 3, 4]


def test_start_times_do_not_reorder_durations(tmp_path):
    (path := tmp_path / "t.csv").write_text("start_s,duration_s\n5,1\n9,0\n0,7\n3,\n2,4\n")
    recorded = read_recorded(path, None, None, {})
    assert (recorded.nanoseconds // 10**9).tolist() == [1, 0, 7, 4]
    assert recorded.rows.tolist() == [2, 3, 4, 6]
