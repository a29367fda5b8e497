"""Estimation of bandwidth and latency from traces, nccl-tests and iperf.

Transfers are fitted to the latency-bandwidth model, also known as the alpha-beta or Hockney model::

    seconds = messages * latency + volume / bandwidth

The *volume* is the bytes that cross one link, and the *messages* are those that follow one another.
For example, a ring all-reduce of 100 MB among 4 workers has 6 messages and a volume of 150 MB.

nccl-tests times a collective at many sizes, which gives both unknowns. iperf streams data between
two hosts, which gives only the bandwidth.
"""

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
from spn.sgd.hardware.iperf import Results, UnusableTestError, read_iperf
from spn.sgd.hardware.nccl_tests import Report, read_report

# These limits are judgements. A larger file is taken for a trace, which saves reading it twice.
MAX_REPORT_BYTES = 32 * 2**20
MAX_DISAGREEMENT = 1.05  # between repetitions of a benchmark
MIN_RANGE = 4  # ratio of the largest to the smallest transfers that is needed to show a latency
FIT_ROUNDS = 30  # Each at least halves the error, which leaves a billionth.
_COLOUR = re.compile(r"\x1b\[[\d;?]*[A-Za-z]")

Origin = Literal["measured", "logged", "estimated", "given", "fitted", "assumed"]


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
    """Read the output of nccl-tests or iperf.

    Parameters
    ----------
    path : str or Path
        What either program prints, or its JSON or CSV. iperf may be of version 2 or 3.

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
    text = _COLOUR.sub("", text).replace("\r", "\n")  # as copied from a terminal
    if report := read_report(text):
        return _fit_report(report, file)
    try:
        results = read_iperf(text)
    except UnusableTestError as error:
        raise _error(file, *error.args) from None
    return _describe_iperf(results, file) if results else None


def _identify_collective(report: Report, ranks: int) -> str:
    """Return the pattern that nccl-tests timed, which its output does not always name.

    algbw is the payload per second and busbw the volume per second, so their ratio shows the
    pattern. With 4 ranks, it is 1.5 for all-reduce, 0.75 for all-gather and 1 for a broadcast.
    """
    _, _, algorithm_rate, bus_rate = report.table.T
    # sendrecv has the ratio of a broadcast but no root. With two ranks, so has all-reduce.
    is_exchange = not report.has_root and (ranks > 2 or report.is_sendrecv)
    if is_exchange and (algorithm_rate == bus_rate).all():
        return "exchange"
    ratio = bus_rate.sum() / algorithm_rate.sum()
    patterns = ("all_reduce", "all_gather", "broadcast")
    return min(patterns, key=lambda pattern: abs(collective_cost(pattern, ranks)[0] - ratio))


def _fit_report(report: Report, file: Path) -> Level:
    # nccl-tests can split its ranks into groups that run at once. The first stands for all.
    listed = report.ranks
    hosts = {rank: host for rank, group, host in listed if group == listed[0][1]}
    groups = len({group for _, group, _ in listed})
    size, microseconds, algorithm_rate, bus_rate = report.table.T
    if not (algorithm_rate * bus_rate).any() or len(hosts) < 2:
        raise _error(file, "must list at least two ranks and their times", "keep the whole output")
    ranks = len(hosts) if groups > 1 else max(map(int, hosts)) + 1
    pattern = _identify_collective(report, ranks)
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
    if report.runs > 1:
        warnings.append(
            f"{file.name} has {report.runs} runs, which are pooled: unless they are of the same "
            "collective and ranks, keep one"
        )
    return replace(
        link, size=ranks, per_node=ranks // len(set(hosts.values())), warnings=tuple(warnings)
    )


def _describe_iperf(results: Results, file: Path) -> Level:
    """Return the link that the last test of iperf measured."""
    rates = results.rates
    warnings = []
    if max(rates) > MAX_DISAGREEMENT * min(rates):
        warnings.append(
            f"{file.name} has {len(rates)} results from {min(rates) / 125e3:,.0f} to "
            f"{max(rates) / 125e3:,.0f} Mbit/s, of which the last is used: keep one test in one direction"
        )
    if results.round_rate:
        warnings.append(
            f"the streams in {file.name} keep to {results.round_rate / 125e3:,.0f} Mbit/s, as if "
            "that rate was preset: if the test ran with -b, repeat it without"
        )
    source = f"iperf in {file.name}"
    return Level(bandwidth=rates[-1], is_capacity=True, source=source, warnings=tuple(warnings))


def _error(file: Path, problem: str, help: str) -> SpnError:
    return make_error(DataError, "E0841", f"the benchmark output {file} {problem}", help=help)
