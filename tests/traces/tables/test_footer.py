"""A block of statistics below the data is left out as a whole, and no row of data with it."""

import re

import numpy as np
import pytest

import spn
from spn.traces.fitting import durations

WIDE = "id,path,status,wait_s", "R-{i},/cart,OK,{s}"
IDS = "id,wait_s", "R-{i},{s}"
AGENTS = "agent,wait_s", "Ann,{s}"
NAMES = "name,wait_s", "Ann,{s}"


def read(tmp_path, layout, end, n=40):
    """Return the durations after those of the n rows of data, and the warnings. SUM is their sum."""
    header, row = layout
    seconds = np.random.default_rng(3).integers(20, 3000, n).tolist()
    rows = (row.format(i=i, s=s) for i, s in enumerate(seconds))
    end = re.sub(r"SUM\+(\d+)", lambda match: str(sum(seconds) + int(match[1])), end)
    (path := tmp_path / "t.csv").write_text("\n".join([header, *rows, end]))
    trace = spn.read_trace(path, column="wait_s")
    values = durations(trace)[0].tolist()
    assert values[:n] == seconds
    return values[n:], trace.warnings()


@pytest.mark.parametrize("n", [3, 40, 129, 259, 1000])
@pytest.mark.parametrize(
    ("layout", "footer"),
    [
        (WIDE, ",,,\n,,Total,9000\n,,Average,12\n,,p99,99"),
        (WIDE, ",,Total,9000\n,,Timeouts,48\n,,SLA,1500"),
        (WIDE, "Total,,,9000\nAverage,,,12\nTimeouts,,,48\nExported by Ann"),
        (WIDE, "Requests,,,40\np99,,,99\nOver 500 ms,,,3"),
        (WIDE, ",,,9000\n,,Timeouts,48"),
        (("wait_s,status,path,id", "{s},OK,/cart,R-{i}"), "9000,Total,,\n99,p99,,\n48,Timeouts,,"),
        (("wait_s,agent", "{s},Ann"), "9000,Total\n12,Mean"),
        (IDS, "Total,9000\nTimeouts,48"),
        (IDS, "\nStatistic,Value\nRequests,40\nMax,99\nSLA,1500"),
        (AGENTS, "\nTotal,9000\nTimeouts,48"),
        (AGENTS, "\nMin,1\nMean,12\nTimeouts,48"),
        (AGENTS, "Mean,12\nMax,99"),
        (NAMES, "\nTotal,9000\nTimeouts,48"),
        (IDS, "Timeouts,48\nTotal,SUM+0"),
        (IDS, "Timeouts,4.8E+01\nTotal,SUM+0\nGrand total,9000"),
        (AGENTS, "Timeouts,48\nSLA,1500\nTotal,SUM+0"),
        (AGENTS, "\nTimeouts,48\nTotal,SUM+0"),
        (("wait_s,agent", "{s},Ann"), "48,Timeouts\nSUM+0,Total"),
        (NAMES, "Aggregated,12"),
        (("Type,Name,wait_s", "GET,/p{i},{s}"), ",Aggregated,12"),
    ],
)
def test_footer_is_left_out(tmp_path, layout, footer, n):
    values, (warning,) = read(tmp_path, layout, footer, n)
    assert values == []
    assert "summary row, left out" in warning


@pytest.mark.parametrize(
    ("layout", "end", "kept"),
    [
        (WIDE, "R-41,,,7\nTotal,,,9000", [7]),
        (WIDE, ",/cart,OK,7\nTotal,,,9000", [7]),
        (WIDE, "\nR-41,/cart,OK,7\nTotal,,,9000", [7]),
        (WIDE, "Total,,,9000\nR-41,/cart,OK,7\nretry,/cart,OK,8", [7, 8]),
        (("wait_s,agent", "{s},Ann"), "7,Max", [7]),
        (("id,agent,wait_s", "{i},Ann,{s}"), "40,Max,7", [7]),
        (IDS, "Other,7\nTotal,SUM+7", [7]),
        (IDS, "Total,9000\nR-41,7\nTotal,7\nTimeouts,48", [7]),
        (AGENTS, "Max,7\nZoe,8", [7, 8]),
        (AGENTS, "Max,7\nMax,8\nTotal,9000", [7, 8]),
        (AGENTS, "\nAnn,6\nZoe,7\nTotal,SUM+13", [6, 7]),
        (AGENTS, "Zoe,7\nTotal,SUM+7", [7]),
        (NAMES, "Zoe,7\nTotal,SUM+7", [7]),
        (IDS, "R-41,7\nTotal,SUM+0", [7]),
        (AGENTS, "Max,6\nZoe,7\nTotal,9000", [6, 7]),
        (AGENTS, "\nTotal,9000\nZoe,7\nTotal,7", [7]),
        (AGENTS, "Subtotal,9000\nZoe,7", [7]),
        (AGENTS, "Total,9000\nagent,wait_s\nZoe,7", [7]),
        (("pump,wait_s", "P{i},{s}"), "P50,7\nMean,12\np99,99", [7]),
    ],
)
def test_data_beside_a_summary_are_kept(tmp_path, layout, end, kept):
    assert read(tmp_path, layout, end)[0] == kept


def test_label_in_the_first_row_of_its_group(tmp_path):
    assert read(tmp_path, AGENTS, ",7\n,8", n=1)[0] == [7, 8]


@pytest.mark.parametrize("footer", ["Total,9000\nTimeouts,48", "\nTimeouts,48\nTotal,9000"])
def test_name_beside_a_total_is_asked_about(tmp_path, footer):
    with pytest.raises(spn.DataError, match=r"line 43: 'Timeouts' may be data, or .* 'Total'"):
        read(tmp_path, AGENTS, footer)


@pytest.mark.parametrize("layout", [IDS, AGENTS])
def test_new_label_above_a_total_that_fits_no_rows(tmp_path, layout):
    with pytest.raises(spn.DataError, match=r"line 42: 'Timeouts' may be data.* not the sum"):
        read(tmp_path, layout, "Timeouts,48\nTotal,9000")


@pytest.mark.parametrize("end", ["Total,SUM+0", "Timeouts,48\nTotal,SUM+0"])
def test_total_among_names_is_no_operation(tmp_path, end):
    assert read(tmp_path, NAMES, end)[0] == []


def test_total_of_rounded_cells(tmp_path):
    seconds = np.random.default_rng(1).uniform(20, 3000, 500)
    rows = [*(f"R-{i};{s:.1f}" for i, s in enumerate(seconds)), "Timeouts;48"]
    text = "\n".join(["id;wait_s", *rows, f"Total;{seconds.sum():.1f}"])
    (path := tmp_path / "t.csv").write_text(text.replace(".", ","))
    assert durations(spn.read_trace(path))[0] == pytest.approx(seconds, abs=0.05)


def test_statistics_of_requests_are_fitted_only_by_name(tmp_path):
    times = ",".join(f"{name} Response Time" for name in ("Median", "Average", "Min", "Max"))
    rows = [f"GET,/p{i},{50 + i * i},{20 + i},{25 + i},5,900" for i in range(9)]
    text = "\n".join([f"Type,Name,Request Count,{times}", *rows, ",Aggregated,654,24,30,5,900"])
    (path := tmp_path / "load_stats.csv").write_text(text)
    with pytest.raises(spn.DataError, match=r"statistics, not single durations.*\n.*each request"):
        spn.fit(path)
    named = spn.fit(path, "exp", column="Average Response Time", unit="ms", counts="1")
    assert named.mean == pytest.approx(0.029)  # 25 to 33 ms, without the row Aggregated


def test_limits_of_buckets_are_no_statistics(tmp_path):
    (path := tmp_path / "t.csv").write_text("min_s,max_s,count\n0,1,6\n1,3,2")
    assert spn.fit(path, "exp", column="max_s", counts="count").mean == pytest.approx(1.5)
