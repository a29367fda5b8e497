"""Estimation of bandwidth and latency from traces, nccl-tests and iperf3."""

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
from spn.core.immutable import immutable

MAX_REPORT_BYTES = 32 * 2**20
MAX_DISAGREEMENT = 1.05  # between repetitions of a benchmark
_PREFIXES = ("", "K", "M", "G", "T")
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

    This inverts the cost of a ring in ``models/library/costs.spn``.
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
    """
    bandwidth = weighted_rate(volumes, seconds, 0.5)
    sizes = volumes / messages
    small = sizes <= np.quantile(sizes, 0.25)
    large = sizes > sizes.max() / 2
    if sizes[small].max() > sizes.max() / 4:
        return Level(bandwidth=bandwidth, source=source)
    limit = float((seconds / messages)[large].min())
    for _ in range(30):  # each round divides the error by at least 2
        delay = float(np.median(((seconds - volumes / bandwidth) / messages)[small]))
        if not 0 < delay < limit:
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
        text = file.read_text(errors="replace")
    except OSError:
        return None  # the trace reader reports it
    if text.lstrip().startswith("{"):
        is_iperf = re.search(r'"version":\s*"iperf', text[:99999])
        return _read_iperf_json(text, file) if is_iperf else None
    if header := _NCCL_HEADER.search(text):
        return _read_nccl_tests(text, header[1].split(), file)
    return _read_iperf_text(text, file) if re.search(r"ID\].*Interval\s+Transfer", text) else None


def _read_nccl_tests(text: str, columns: list[str], file: Path) -> Level:
    listed = _NCCL_RANK.findall(text)
    hosts = {rank: host for rank, group, host in listed if group == listed[0][1]}
    groups = len({group for _, group, _ in listed})
    # Times and rates are counted from the right, since the column of the reduction may be empty.
    picks = [0, *(columns.index("algbw") + offset - len(columns) for offset in (-1, 0, 1))]
    rows = []
    for line in _NCCL_ROW.findall(text):
        cells = line.split()
        if len(columns) - len(cells) in (0, 1) and all(
            re.fullmatch(r"\d+\.?\d*(e\+?\d+)?", cells[i]) for i in picks
        ):
            rows.append([float(cells[i]) for i in picks])
    table = np.array([row for row in rows if row[0] > 0 and row[1] > 0]).reshape(-1, 4)
    size, microseconds, algorithm_rate, bus_rate = table.T
    if not (algorithm_rate * bus_rate).any() or len(hosts) < 2:
        raise _error(file, "must list at least two ranks and their times", "keep the whole output")
    # The output does not always name the collective, but the ratio of the two rates does.
    ranks = len(hosts) if groups > 1 else max(map(int, hosts)) + 1
    ratio = bus_rate.sum() / algorithm_rate.sum()
    costs = [collective_cost(p, ranks) for p in ("all_reduce", "all_gather", "broadcast")]
    volume, messages = min(costs, key=lambda cost: abs(cost[0] - ratio))
    # sendrecv has the ratio of a broadcast but no root. With two ranks, so has all-reduce, but only
    # sendrecv leaves its in-place results unchecked.
    has_root = "root" in columns and not re.search(r"[a-z] +-1 ", text)
    is_named = re.search(r"sendrecv_perf| 0( +[\d.]+){3} +N/A", text)
    if (algorithm_rate == bus_rate).all() and not has_root and (ranks > 2 or is_named):
        volume, messages = collective_cost("exchange", ranks)
    source = f"nccl-tests on {ranks} ranks in {file.name}"
    link = fit_link(size * volume, np.full(len(size), messages), microseconds * 1e-6, source)
    if (volume, messages) == costs[0]:
        link = fit_curve(list(zip(size, microseconds * 1e-6, strict=True)), ranks, source)
    warnings = []
    if microseconds.max() < 4 * microseconds.min():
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
    if not 0 < rate < math.inf:
        raise _error(file, "has no completed TCP test", "run iperf3 -c HOST to the end, without -u")
    return Level(bandwidth=rate, is_capacity=True, source=f"iperf3 in {file.name}")


def _error(file: Path, problem: str, help: str) -> SpnError:
    return make_error(DataError, "E0841", f"the benchmark output {file} {problem}", help=help)
