"""Benchmarks of a network are read in their usual units and layouts."""

from pathlib import Path

import pytest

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
