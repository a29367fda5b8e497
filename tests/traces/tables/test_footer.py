"""Summaries below the data are left out, and a table whose data end elsewhere is refused."""

import re

import numpy as np
import pandas as pd
import pytest

import spn
from spn.traces.fitting import durations
from spn.traces.tables import footer as footers

WIDE = "id,path,status,wait_s", "R-{i},/cart,OK,{s}"
IDS = "id,wait_s", "R-{i},{s}"
AGENTS = "agent,wait_s", "Ann,{s}"
NAMES = "name,wait_s", "Ann,{s}"


def read(tmp_path, layout, end, n=40, **options):
    """Return the durations after those of the n rows of data, and the warnings. SUM is their sum."""
    header, row = layout
    seconds = np.random.default_rng(3).integers(20, 3000, n).tolist()
    rows = (row.format(i=i, s=s) for i, s in enumerate(seconds))
    end = re.sub(r"SUM\+(\d+)", lambda match: str(sum(seconds) + int(match[1])), end)
    (path := tmp_path / "t.csv").write_text("\n".join([header, *rows, end]))
    trace = spn.read_trace(path, column="wait_s", **options)
    values = durations(trace)[0].tolist()
    assert values[:n] == seconds
    return values[n:], trace.warnings()


@pytest.mark.parametrize("n", [9, 40, 129, 1000])
@pytest.mark.parametrize(
    ("layout", "footer"),
    [
        (WIDE, ",,,\n,,Total,SUM+0\n,,Average,12\n,,p99,99"),
        (WIDE, ",,,12"),
        (("wait_s,agent", "{s},Ann"), "SUM+0,Total\n12,Mean"),
        (AGENTS, "Mean,12\nMax,99"),
        (NAMES, "Total,SUM+0"),
        (("Type,Name,wait_s", "GET,/p{i},{s}"), ",Aggregated,12"),
        (("agent,holds,wait_s", "Ann,0,{s}"), "Total,7,SUM+0"),
    ],
)
def test_footer_is_left_out(tmp_path, layout, footer, n):
    values, (warning,) = read(tmp_path, layout, footer, n)
    assert values == []
    assert "summary row, left out" in warning


@pytest.mark.parametrize("n", [9, 40, 1000])
@pytest.mark.parametrize(
    ("layout", "footer", "cause"),
    [
        (WIDE, ",,Total,SUM+0\n,,Timeouts,48\n,,SLA,1500", "follows the summary"),
        (WIDE, ",,,9000\n,,Timeouts,48", "follows the summary"),
        (IDS, "Total,SUM+0\nTimeouts,48", "follows the summary"),
        (AGENTS, "\nMin,1\nMean,12\nTimeouts,48", "follows the summary"),
        (NAMES, "\nTotal,9000\nTimeouts,48", "follows the summary"),
        (IDS, "Total,9000", "9000 is not the sum"),
        (IDS, "Timeouts,1\nTotal,SUM+0", "not the sum"),
        (AGENTS, "Timeouts,48\nSLA,1500\nTotal,SUM+0", "not the sum"),
        (("wait_s,agent", "{s},Ann"), "48,Timeouts\nSUM+0,Total", "not the sum"),
        (IDS, "Timeouts,48\nMean,12", "'Timeouts' may be data"),
        (AGENTS, "Summe,SUM+0\nMittelwert,12", "follows the sum of all others"),
    ],
)
def test_unclear_end_is_refused_with_the_rows_to_read(tmp_path, layout, footer, cause, n):
    with pytest.raises(spn.DataError, match=rf"line \d+: .*{cause}.*\n.*--rows 2:{n + 1} "):
        read(tmp_path, layout, footer, n)
    assert read(tmp_path, layout, footer, n, rows=f"2:{n + 1}") == ([], [])


@pytest.mark.parametrize(
    ("layout", "end", "kept"),
    [
        (WIDE, ",/cart,OK,7\nTotal,,,SUM+7", [7]),
        (("id,agent,wait_s", "{i},Ann,{s}"), "40,Max,7", [7]),
        (IDS, "Other,7\nTotal,SUM+7", [7]),
        (AGENTS, "Max,7\nZoe,8", [7, 8]),
        (AGENTS, "Max,7\nMax,8\nTotal,SUM+15", [7, 8]),
        (NAMES, "Zoe,7\nTotal,SUM+7", [7]),
        (AGENTS, "\nTotal,9000\nZoe,7\nZoe,8\nTotal,15", [7, 8]),
        (("day,wait_s", "2026-03-01,{s}"), "Mean,12\n2026-03-02,7\nMean,7", [7]),
        (AGENTS, "Subtotal,9000\nZoe,7", [7]),
        (("pump,wait_s", "P{i},{s}"), "P50,7\nMean,12", [7]),
    ],
)
def test_data_beside_a_summary_are_kept(tmp_path, layout, end, kept):
    assert read(tmp_path, layout, end)[0] == kept


def test_label_in_the_first_row_of_its_group(tmp_path):
    assert read(tmp_path, AGENTS, ",7\n,8", n=1)[0] == [7, 8]


def test_stated_rows(tmp_path):
    (path := tmp_path / "t.csv").write_text("who,wait_s\nAnn,5\nBob,1\nAnn,6\nBob,2\nMax,3\n")
    for rows, mean in (("3:4", 3.5), (":3", 3), ("2:6", 3.4), ("3:", 3), ("3:99", 3)):
        assert spn.fit(path, "exp", rows=rows).mean == pytest.approx(mean)
    assert spn.fit(path, "exp", rows="3:6", where="who!=Bob").mean == pytest.approx(4.5)
    assert spn.fit(pd.read_csv(path), "exp", rows="2:3").mean == pytest.approx(3.5)
    arguments = f'"{path.as_posix()}", rows = "3:4"'
    for delay in (f"fit({arguments}, family = exp)", f"empirical({arguments})", "row.wait"):
        model = spn.parse(f"dist row = joint({arguments})  timed t : -> ~ {delay}")
        assert model.net.transitions[0].distribution.mean() == pytest.approx(3.5)
    for rows, message in (("2-4", "range of lines"), ("4:3", "no row"), ("7:", "lines 2:6")):
        with pytest.raises(spn.DataError, match=message):
            spn.read_trace(path, rows=rows)


def test_rows_outside_the_range_are_no_last_timestamp(tmp_path):
    (path := tmp_path / "t.csv").write_text("team,start_s,end_s\na,1,3\na,2,\nb,4,9\nb,5,99\n")
    assert spn.fit(path, "exp", rows="2:4", where="team=a").mean == pytest.approx(2 + 7)


def test_total_of_rounded_cells(tmp_path):
    seconds = np.random.default_rng(1).uniform(20, 3000, 500)
    rows = [*(f"R-{i};{s:.1f}" for i, s in enumerate(seconds))]
    text = "\n".join(["id;wait_s", *rows, f"Total;{seconds.sum():.1f}"])
    (path := tmp_path / "t.csv").write_text(text.replace(".", ","))
    assert durations(spn.read_trace(path))[0] == pytest.approx(seconds, abs=0.05)


def test_statistics_of_requests_are_fitted_only_by_name(tmp_path):
    times = ",".join(f"{name} Response Time" for name in ("Median", "Average", "Min", "Max"))
    rows = [f"GET,/p{i},{50 + i * i},{20 + i},{25 + i},5,900" for i in range(9)]
    text = "\n".join([f"Type,Name,Request Count,{times}", *rows, ",Aggregated,654,24,30,5,900"])
    (path := tmp_path / "load_stats.csv").write_text(text)
    with pytest.raises(spn.DataError, match="which column"):
        spn.fit(path)
    named = spn.fit(path, "exp", column="Average Response Time", unit="ms", counts="1")
    assert named.mean == pytest.approx(0.029)  # 25 to 33 ms, without the row Aggregated


def write_groups(tmp_path, *footer, has_subtotals=False):
    lines = ["Team;Ticket;Dauer (s)"]
    for team, first in (("Anna", 1), ("Bert", 11), ("Cem", 21)):
        values = [k * 37 % 101 for k in range(first, first + 10)]
        lines += [f"{team};T-{first + k};{value}" for k, value in enumerate(values)]
        lines += [f"{team} Ergebnis;;{sum(values)}"] * has_subtotals
    (path := tmp_path / "t.csv").write_text("\n".join([*lines, *footer]))
    return path


def test_sums_and_means_are_known_by_their_values(tmp_path):
    values = [k * 37 % 101 for k in range(1, 31)]
    mean = f"Mittelwert;;{sum(values) / 30:.1f}"
    for footer, has_subtotals in ((f"Gesamtergebnis;;{sum(values)}", True), (mean, False)):
        path = write_groups(tmp_path, footer, has_subtotals=has_subtotals)
        assert (spn.read_trace(path).duration_ns / 1e9).tolist() == values
    with pytest.raises(spn.DataError, match=r"(?s)follows the summary.*--rows 2:31"):
        spn.read_trace(write_groups(tmp_path, mean, "Anzahl;;30"))


def test_columns_with_gaps_are_converted_once(tmp_path, monkeypatch):
    converted = []
    parse = footers.parse_durations
    monkeypatch.setattr(footers, "parse_durations", lambda *a: converted.append(1) or parse(*a))
    rng = np.random.default_rng(1)
    frame = pd.DataFrame(rng.exponential(size=(200, 12))).add_prefix("x")
    frame = frame.mask(rng.random(frame.shape) < 0.1)
    frame.insert(0, "wait_s", rng.exponential(size=200))
    frame.to_csv(path := tmp_path / "t.csv", index=False)
    assert len(spn.read_trace(path, column="wait_s")) == 200
    assert len(converted) == 13
