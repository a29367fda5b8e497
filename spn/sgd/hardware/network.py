"""Estimation of bandwidth and latency from traces, nccl-tests and iperf3.

Transfers are fitted to the latency-bandwidth model, also known as the alpha-beta or Hockney model::

    seconds = messages * latency + volume / bandwidth

The *volume* is the bytes that cross one link, and the *messages* are those that follow one another.
For example, a ring all-reduce of 100 MB among 4 workers has 6 messages and a volume of 150 MB.

nccl-tests times a collective at many sizes, which gives both unknowns. iperf3 streams data between
two hosts, which gives only the bandwidth.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Literal

import numpy as np

from spn.core.arrays import Floats
from spn.core.errors import DataError, SpnError, make_error
from spn.core.files import decode_text, read_input
from spn.core.immutable import immutable

# These limits are judgements. A larger file is taken for a trace, which saves reading it twice.
MAX_REPORT_BYTES = 32 * 2**20
MAX_DISAGREEMENT = 1.05  # between repetitions of a benchmark
MIN_RANGE = 4  # ratio of the largest to the smallest transfers that is needed to show a latency
FIT_ROUNDS = 30  # Each at least halves the error, which leaves a billionth.
_PREFIXES = ("", "K", "M", "G", "T")
# nccl-tests lists its ranks with their hosts, and then prints a table. Times are in microseconds:
#   #  size  count   type  redop  root   time  algbw  busbw  #wrong  ...
#      4096   1024  float    sum    -1  122.0   0.03   0.05       0  ...
_NCCL_HEADER = re.compile(r"#\s+(size\s+count\s.*busbw.*)")
_NCCL_ROW = re.compile(r"\b\d+[ \t]+\d+[ \t]+[a-z]\w+[ \t].*")  # a launcher may prefix it
_NCCL_RANK = re.compile(r"#\s+Rank\s+(\d+)\s(?:\s*Group\s+(\d+)\s)?.*?\son\s+(\S+)")
_IPERF_UDP = re.compile(r"Datagrams|\d/\s*\d+ +\(\S+%\)")  # the column of lost datagrams
_IPERF_TOTAL = re.compile(r"\[\s*(SUM|\d+)\].*?([\d.]+) ([KMGT]?)(bits|Bytes)/sec.*receiver")


Origin = Literal["measured", "estimated", "given", "fitted", "assumed"]


@immutable(kw_only=True)
class Level:
    """One level of a cluster's network: the links within a node, or those between nodes.

    Attributes
    ----------
    size : int
        Devices that took part in the measurement, or 0 if `bandwidth` is that of a single link.
    per_node : int
        Those of them that are known to share a node.
    bandwidth : float
        Payload bytes per second in large transfers.
    error : float or None
        The standard deviation of the logarithm of `bandwidth`, if a trace shows it.
    is_capacity : bool
        Whether `bandwidth` is the total of a node's links, and not the rate of one ring.
    latency : float or None
        Seconds per message.
    curve : tuple of (float, float)
        Bytes and seconds of NCCL's all-reduce among `size` devices, in ascending order.
    origin, source : str
        How the figures were obtained, and from what.
    warnings : tuple of str
        Doubts about them.
    """

    size: int = 0
    per_node: int = 1
    bandwidth: float
    error: float | None = None
    is_capacity: bool = False
    latency: float | None = None
    curve: tuple[tuple[float, float], ...] = ()
    origin: Origin = "measured"
    source: str
    warnings: tuple[str, ...] = ()

    @property
    def is_local(self) -> bool:
        """Whether all devices are known to be in one node."""
        return self.size == self.per_node


def collective_cost(pattern: str, workers: int) -> tuple[float, int]:
    """Return the bytes per link for each byte of payload, and the messages in sequence.

    This inverts the cost of a ring in ``models/library/costs.spn``. The patterns that are not
    listed, such as all-gather and reduce-scatter, cost half of an all-reduce.
    """
    hops = workers - 1
    depth = math.ceil(math.log2(workers))
    return {
        "all_reduce": (2 * hops / workers, 2 * hops),
        "broadcast": (min(hops, 1), hops),
        "tree_broadcast": (depth, depth),
        "exchange": (min(hops, 1), min(hops, 1)),
    }.get(pattern, (hops / workers, hops))


def weighted_rate(volumes: Floats, seconds: Floats, level: float) -> float:
    """Return a quantile of the transfer rates, in which each transfer counts by its bytes."""
    rates = volumes / seconds
    order = np.argsort(rates)
    return float(rates[order][np.searchsorted(np.cumsum(volumes[order]), level * volumes.sum())])


def fit_link(volumes: Floats, messages: Floats, seconds: Floats, source: str) -> Level:
    """Fit ``seconds = messages * delay + volumes / bandwidth`` to transfers without waiting.

    The smallest transfers determine the delay and the largest the bandwidth. Both are medians, so
    that stalls do not matter. If all sizes are similar, the delay is unknown.

    Each of the two estimates needs the other, so they are refined in turn (backfitting).
    """
    bandwidth = weighted_rate(volumes, seconds, 0.5)
    sizes = volumes / messages
    small = sizes <= np.quantile(sizes, 0.25)
    large = sizes > sizes.max() / 2
    if sizes[small].max() > sizes.max() / MIN_RANGE:
        return Level(bandwidth=bandwidth, source=source)
    # A longer delay would leave a large transfer no time for its bytes.
    max_delay = float((seconds / messages)[large].min())
    for _ in range(FIT_ROUNDS):
        delay = float(np.median(((seconds - volumes / bandwidth) / messages)[small]))
        if not 0 < delay < max_delay:
            return Level(bandwidth=weighted_rate(volumes, seconds, 0.5), source=source)
        bandwidth = weighted_rate(volumes[large], (seconds - messages * delay)[large], 0.5)
    return Level(bandwidth=bandwidth, latency=delay, source=source)


def fit_curve(points: Sequence[Sequence[float]], ranks: int, source: str) -> Level:
    """Describe a level by the bytes and seconds of all-reduces among `ranks` devices."""
    sizes, seconds = np.transpose(points)
    volume, messages = collective_cost("all_reduce", ranks)
    level = fit_link(volume * sizes, np.full(len(sizes), messages), seconds, source)
    curve = tuple((x, float(np.median(seconds[sizes == x]))) for x in np.unique(sizes).tolist())
    return replace(level, size=ranks, curve=curve)


def read_benchmark(path: str | Path) -> Level | None:
    """Read the output of nccl-tests or iperf3.

    Parameters
    ----------
    path : str or Path
        Text as printed by either program, or the output of ``iperf3 --json``.

    Returns
    -------
    Level or None
        None if the file is something else.

    Raises
    ------
    DataError
        If the benchmark failed or does not measure a link's capacity (E0841).
    """
    file = Path(path)
    try:
        if not file.is_file() or file.stat().st_size > MAX_REPORT_BYTES:
            return None
        text = decode_text(read_input(file), errors="replace")
    except OSError:
        return None  # the trace reader reports it
    if text.lstrip().startswith("{"):
        is_iperf = re.search(r'"version":\s*"iperf', text[:99999])
        return _read_iperf_json(text, file) if is_iperf else None
    if header := _NCCL_HEADER.search(text):
        return _read_nccl_tests(text, header[1].split(), file)
    return _read_iperf_text(text, file) if re.search(r"ID\].*Interval\s+Transfer", text) else None


def _parse_nccl_table(text: str, columns: list[str]) -> Floats:
    """Return the columns size, time, algbw and busbw of the complete rows, with shape (rows, 4)."""
    # Times and rates are counted from the right, since the column of the reduction may be empty.
    algbw = columns.index("algbw") - len(columns)
    indices = [0, algbw - 1, algbw, algbw + 1]
    rows = []
    for line in _NCCL_ROW.findall(text):
        cells = line.split()
        is_complete = len(columns) - len(cells) in (0, 1)
        if is_complete and all(re.fullmatch(r"\d+\.?\d*(e\+?\d+)?", cells[i]) for i in indices):
            rows.append([float(cells[i]) for i in indices])
    return np.array([row for row in rows if row[0] > 0 and row[1] > 0]).reshape(-1, 4)


def _identify_collective(
    text: str, columns: list[str], ranks: int, algorithm_rate: Floats, bus_rate: Floats
) -> str:
    """Return the pattern that nccl-tests timed, which its output does not always name.

    algbw is the payload per second and busbw the volume per second, so their ratio shows the
    pattern. With 4 ranks, it is 1.5 for all-reduce, 0.75 for all-gather and 1 for a broadcast.
    """
    # sendrecv has the ratio of a broadcast but no root. With two ranks, so has all-reduce, but only
    # sendrecv leaves its in-place results unchecked.
    has_root = "root" in columns and not re.search(r"[a-z] +-1 ", text)
    shows_sendrecv = re.search(r"sendrecv_perf| 0( +[\d.]+){3} +N/A", text)
    if (algorithm_rate == bus_rate).all() and not has_root and (ranks > 2 or shows_sendrecv):
        return "exchange"
    ratio = bus_rate.sum() / algorithm_rate.sum()
    patterns = ("all_reduce", "all_gather", "broadcast")
    return min(patterns, key=lambda pattern: abs(collective_cost(pattern, ranks)[0] - ratio))


def _read_nccl_tests(text: str, columns: list[str], file: Path) -> Level:
    # nccl-tests can split its ranks into groups that run at once. The first stands for all.
    listed = _NCCL_RANK.findall(text)
    hosts = {rank: host for rank, group, host in listed if group == listed[0][1]}
    groups = len({group for _, group, _ in listed})
    size, microseconds, algorithm_rate, bus_rate = _parse_nccl_table(text, columns).T
    if not (algorithm_rate * bus_rate).any() or len(hosts) < 2:
        raise _error(file, "must list at least two ranks and their times", "keep the whole output")
    ranks = len(hosts) if groups > 1 else max(map(int, hosts)) + 1
    pattern = _identify_collective(text, columns, ranks, algorithm_rate, bus_rate)
    source = f"nccl-tests on {ranks} ranks in {file.name}"
    seconds = microseconds * 1e-6
    if pattern == "all_reduce":
        link = fit_curve(list(zip(size, seconds, strict=True)), ranks, source)
    else:
        volume, messages = collective_cost(pattern, ranks)
        link = fit_link(size * volume, np.full(len(size), messages), seconds, source)
    warnings = []
    if microseconds.max() < MIN_RANGE * microseconds.min():
        warnings.append(
            f"the times in {file.name} are too similar to separate latency from bandwidth, which may "
            "be higher: run nccl-tests with -b 8 -e 1G -f 2"
        )
    if groups > 1:
        warnings.append(
            f"{file.name} has {groups} groups that ran at once, and the bandwidth is that of one "
            "group: if workers share a node's link in the prediction, give its total as --bandwidth"
        )
    if (runs := len(_NCCL_HEADER.findall(text))) > 1:
        warnings.append(
            f"{file.name} has {runs} runs, which are pooled: unless they are of the same "
            "collective and ranks, keep one"
        )
    return replace(
        link, size=ranks, per_node=ranks // len(set(hosts.values())), warnings=tuple(warnings)
    )


def _read_iperf_json(text: str, file: Path) -> Level:
    try:
        report = json.loads(text)
        udp = report["start"]["test_start"]["protocol"] == "UDP"
        bits = 0.0 if udp else float(report["end"]["sum_received"]["bits_per_second"])
    except (ValueError, KeyError, TypeError):
        bits = 0.0
    return _iperf_link(bits / 8, file)


def _read_iperf_text(text: str, file: Path) -> Level:
    """Read the last rate at the receiver. Parallel streams (``-P``) count by their line SUM."""
    rates = []
    for table in text.split("ID]"):
        streams = _IPERF_TOTAL.findall(table)
        sums = [stream for stream in streams if stream[0] == "SUM"]
        for _, number, prefix, unit in sums or streams:
            # iperf3 uses decimal prefixes for bits and binary ones for bytes.
            power = _PREFIXES.index(prefix)
            factor = 1000**power / 8 if unit == "bits" else 1024**power
            rates.append(float(number) * factor)
    link = _iperf_link(rates[-1] if rates and not _IPERF_UDP.search(text) else 0.0, file)
    if max(rates) <= MAX_DISAGREEMENT * min(rates):
        return link
    warning = (
        f"{file.name} has {len(rates)} results from {min(rates) / 125e3:,.0f} to "
        f"{max(rates) / 125e3:,.0f} Mbit/s, of which the last is used: keep one test in one direction"
    )
    return replace(link, warnings=(warning,))


def _iperf_link(rate: float, file: Path) -> Level:
    """Return a link of `rate` bytes per second, where 0 stands for an unusable test.

    A UDP test is unusable, because it sends at a preset rate, whatever the link could carry.
    """
    if not 0 < rate < math.inf:
        raise _error(file, "has no completed TCP test", "run iperf3 -c HOST to the end, without -u")
    return Level(bandwidth=rate, is_capacity=True, source=f"iperf3 in {file.name}")


def _error(file: Path, problem: str, help: str) -> SpnError:
    return make_error(DataError, "E0841", f"the benchmark output {file} {problem}", help=help)
