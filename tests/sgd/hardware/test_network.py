"""Benchmarks of a network are read in their usual units and layouts."""

import json
from pathlib import Path

import pytest

from spn.core.errors import DataError
from spn.sgd.hardware.network import read_benchmark

ROOT = Path(__file__).parents[3]
IPERF = "[ ID] Interval  Transfer  Bitrate\n[  5] 0.00-10.00 sec  1.1 GBytes  {} receiver\n"


@pytest.mark.parametrize(
    ("rate", "expected"), [("944 Mbits/sec", 118e6), ("3 MBytes/sec", 3 * 2**20)]
)
def test_iperf_units(tmp_path, rate, expected):
    (tmp_path / "out.txt").write_text(IPERF.format(rate))
    assert read_benchmark(tmp_path / "out.txt").bandwidth == expected


@pytest.mark.parametrize(
    ("old", "new"), [(" sum ", " "), ("\n", "\n[1,0]<stdout>:"), ("\n", "\n 0: ")]
)
def test_nccl_tests_layouts(tmp_path, old, new):
    text = (ROOT / "tests/data/field/link-from-nccl-tests/allreduce.txt").read_text()
    assert old in text
    (tmp_path / "out.txt").write_text(text.replace(old, new))
    link = read_benchmark(tmp_path / "out.txt")
    assert (link.bandwidth, link.latency) == pytest.approx((3e9, 2e-5), rel=0.01)


def read(tmp_path, text):
    (tmp_path / "out").write_text(text)
    return read_benchmark(tmp_path / "out")


# An all-reduce between two hosts, with 10 GB/s and two messages of 10 us.
TIMES = {4**k: 20 + 4**k / 1e4 for k in range(2, 16)}


def format_nccl_tests(cputime=False, timestamps=False, per_iteration=False):
    names = ("cputime" if cputime else "time") + " algbw busbw #wrong "
    names += "i_min i_max i_p99 i_cv% " * per_iteration
    lines = [f"#  Rank  {i} Group  0 Pid 42 on host{i} device  0 [0000:17:00] GPU" for i in (0, 1)]
    lines.append("#  size count type redop root " + 2 * names + "timestamp" * timestamps)
    for size, time in TIMES.items():
        rate = size / time / 1e3
        cells = (
            f"{9 if cputime else time:.1f} {rate:.2f} {rate:.2f} 0 " + "1 3 3 5.2 " * per_iteration
        )
        lines.append(
            f"{size} {size // 4} float sum -1 {2 * cells}" + "2026-03-02 09:00:00" * timestamps
        )
    return "\n".join(lines)


@pytest.mark.parametrize("cputime", [False, True])
@pytest.mark.parametrize("timestamps", [False, True])
@pytest.mark.parametrize("per_iteration", [False, True])
def test_optional_columns_of_nccl_tests(tmp_path, cputime, timestamps, per_iteration):
    link = read(tmp_path, format_nccl_tests(cputime, timestamps, per_iteration))
    assert (link.bandwidth, link.latency) == pytest.approx((10e9, 10e-6), rel=0.02)
    assert link.curve and not link.warnings


@pytest.mark.parametrize("timer", ["time", "cpu_time"])
def test_json_of_nccl_tests(tmp_path, timer):
    results = []
    for size, time in TIMES.items():
        rate = round(size / time / 1e3, 6)
        timed = {timer: time if timer == "time" else 9, "alg_bw": rate, "bus_bw": rate}
        results.append({"size": size, "root": "    -1", "out_of_place": timed, "in_place": timed})
    devices = [{"rank": i, "group": 0, "hostname": f"host{i}"} for i in (0, 1)]
    text = json.dumps({"nccl_version": 22809, "config": {"devices": devices}, "results": results})
    link = read(tmp_path, text)
    assert (link.bandwidth, link.latency) == pytest.approx((10e9, 10e-6), rel=0.01)
    with pytest.raises(DataError, match="keep the whole output"):
        read(tmp_path, text[:-20])


def format_iperf2(*rows):
    lines = (
        f"[{stream:>3}] {span} sec  1.35 GBytes  {gbits} Gbits/sec" for stream, span, gbits in rows
    )
    return "[ ID] Interval       Transfer     Bandwidth\n" + "\n".join(lines)


def format_csv(*rows, rest=""):
    line = "20260302090000,192.0.2.1,5000{0},192.0.2.2,5001,{0},{1},1350000000,{2:.0f}{3}\n"
    return "".join(line.format(stream, span, gbits * 1e9, rest) for stream, span, gbits in rows)


def make_report(bits, protocol="TCP", **settings):
    return {
        "start": {"version": "iperf 3.17", "test_start": {"protocol": protocol, **settings}},
        "end": {"sum_received": {"bits_per_second": bits}},
    }


ALL = "0.0-10.0"
TWO_STREAMS = (1, "0.0-5.0", 7), (2, "0.0-5.0", 1), (1, "5.0-10.0", 5.8), (2, "5.0-10.0", 5)
TOTALS = (1, ALL, 6.4), (2, ALL, 3)
EVENTS = [{"event": name, "data": data} for name, data in make_report(9.4e9).items()]
TESTS = {
    "plain": format_iperf2((1, "0.0000-10.0008", 9.4)),
    "2.0": format_iperf2((3, " 0.0- 5.0", 9), (3, " 5.0-10.0", 9.8), (3, " 0.0-10.0", 9.4)),
    "reversed": format_iperf2(("*1", ALL, 9.4)),
    "streams": format_iperf2(*TWO_STREAMS, *TOTALS, ("SUM", "5.0-10.0", 10.8), ("SUM", ALL, 9.4)),
    "sum only": format_iperf2(("SUM-2", ALL, 9.4)).replace(" ID", "SUM-cnt"),
    "full duplex": format_iperf2((1, ALL, 9.3), ("*1", ALL, 9.4), ("SUM", ALL, 18.7)),
    "dual": format_iperf2((1, ALL, 9.3), (2, ALL, 9.4)),
    "csv": format_csv((1, ALL, 9.4)),
    "csv without a sum": format_csv(*TWO_STREAMS, *TOTALS),
    "csv with a sum": format_csv(*TOTALS, (-1, ALL, 9.4)).replace("5000-1", "0"),
    "csv twice": 2 * format_csv(*TOTALS),
    "csv of 2.2": "+0000:" + format_csv((1, "0.0,10.0", 9.4), rest=",-1,-1,0"),
    "json twice": 2 * json.dumps(make_report(9.4e9)),
    "json stream": "\n".join(map(json.dumps, EVENTS)),
    "terminal": format_iperf2(*TOTALS, ("SUM", ALL, "\x1b[32m9.4\x1b[0m")).replace("\n", "\r"),
    "limit not reached": json.dumps(make_report(9.4e9, target_bitrate=5e9, num_streams=4)),
}


@pytest.mark.parametrize("name", TESTS)
def test_forms_of_iperf(tmp_path, name):
    link = read(tmp_path, TESTS[name])
    assert link.bandwidth == pytest.approx(9.4e9 / 8) and not link.warnings


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (json.dumps(make_report(199.9e6, target_bitrate=2e8)), "limited to 200 Mbit/s"),
        (json.dumps(make_report(4e8, fqrate=2e8, num_streams=2)), "limited to 400 Mbit/s"),
        ("Target Bitrate: 200000000\n" + IPERF.format("200 Mbits/sec"), "limited to 200"),
        ("$ iperf3 -c node1 -b 2G\n" + IPERF.format("2.00 Gbits/sec"), "limited to 2,000"),
        ("fair-queue socket pacing set to 9.50 Gbit/s\n" + TESTS["plain"], "limited to 9,500"),
        (json.dumps(make_report(1e6, "UDP")), "UDP"),
        ("Client connecting to node1, UDP port 5001\n" + TESTS["plain"], "UDP"),
        (format_csv((1, ALL, 1), rest=",0.012,0,893,0.000,0"), "UDP"),
        (format_iperf2(*TWO_STREAMS), "no completed TCP test"),
        (format_csv(*TWO_STREAMS), "no completed TCP test"),
        (format_csv(*TOTALS).replace("5001,2", "5002,2"), "side by side"),
    ],
    ids=range(11),
)
def test_iperf_that_shows_no_capacity_is_refused(tmp_path, text, cause):
    with pytest.raises(DataError, match=cause):
        read(tmp_path, text)


def test_a_round_and_steady_rate_may_be_a_limit_that_the_text_omits(tmp_path):
    text = format_iperf2((1, "0.0-5.0", 2.0), (1, "5.0-10.0", 1.99), (1, ALL, 2.0))
    (warning,) = read(tmp_path, text).warnings
    assert "2,000 Mbit/s" in warning and "-b" in warning
