"""The results in the output of iperf 2 and iperf3, as text, CSV or JSON.

A test sends one or more *streams* for some seconds. Its output may list each stream for each
interval, and ends with rows for the whole time. Only a TCP test without a limit on its rate shows
what a link can carry.
"""

import json
import re
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from spn.core.grouping import group_pairs

# A test that reaches this share of its limit was held back by it. The value is a judgement.
LIMIT_SHARE = 0.9
ROUNDING = 0.01  # by which a paced stream may miss its rate in an interval
_HEAD = 99_999  # characters that identify the format
_PREFIXES = ("", "K", "M", "G", "T")
_HEADER = re.compile(r"(?:ID|SUM-cnt)\].*Interval\s+Transfer")
# iperf 2 marks a reversed stream with a star, and iperf3 adds a role such as [TX-C].
_ROW = re.compile(
    r"\[\s*(SUM|\*?\d+)[-\d]*\]\S*\s+([\d.]+)\s*-\s*([\d.]+)\s+sec\s.*?"
    r"(\d[\d.]*)\s+([KMGT]?)(bits|Bytes)/sec(.*)"
)
# The time, the local and the remote address and port, the stream, the interval, bytes and bits/s.
_CSV_ROW = re.compile(
    r"^(?:[+-]\d{4}:)?\d{14}[.\d]*,[^,\n]*,\d*,([^,\n]*,\d*),(-?\d+),([\d.]+)[-,]([\d.]+),\d+,(\d+)(.*)",
    re.MULTILINE,
)
_UDP = re.compile(r"UDP port|Datagrams|\d/\s*\d+ +\(\S+%\)")  # The last is the lost datagrams.
_VERSION_3 = re.compile(r"Bitrate|connected to|\bRetr\b|sender|receiver")
# Text states a limit only with -V or -e, or if the command was copied with it.
_LIMIT = re.compile(
    r"(?:Target Bitrate:|pacing set to|iperf3? (?:.* )?(?:-b|--(?:bitrate|bandwidth|fq-rate))[ =]?)"
    r" ?(\d+\.?\d*) ?([KMGTkmgt]?)"
)


class UnusableTestError(ValueError):
    """The output does not show a link's capacity. The arguments are the problem and the remedy."""


class Results(NamedTuple):
    """The bytes per second of each test or direction, and a rate that seems to have been preset."""

    rates: list[float]
    round_rate: float = 0.0


class _Row(NamedTuple):
    stream: str
    start: float
    end: float
    rate: float
    rest: str


def read_iperf(text: str) -> Results | None:
    """Return the results, or None for other text. Raise UnusableTestError if there are none."""
    try:
        if text.lstrip().startswith("{"):
            is_iperf = re.search(r'"version":\s*"iperf', text[:_HEAD])
            results = Results(list(_read_json(text))) if is_iperf else None
        elif _CSV_ROW.search(text[:_HEAD]):
            results = _read_csv(text)
        else:
            results = _read_text(text) if _HEADER.search(text) else None
    except UnusableTestError:
        raise
    except ValueError, KeyError, TypeError, AttributeError:
        results = Results([])
    if results and not (results.rates and 0 < results.rates[-1] < float("inf")):
        raise UnusableTestError("has no completed TCP test", "run iperf3 -c HOST to the end")
    return results


def _reject_udp(is_udp: object) -> None:
    if is_udp:
        problem = "has no completed TCP test, and UDP sends at a preset rate"
        raise UnusableTestError(problem, "run iperf3 -c HOST without -u")


def _reject_limited(rate: float, limit: float) -> None:
    if 0 < LIMIT_SHARE * limit <= rate:
        problem = f"is of a test that was limited to {limit / 125e3:,.4g} Mbit/s, so the link may be faster"
        raise UnusableTestError(problem, "run the test again without a limit such as -b")


def _read_json(text: str) -> Iterator[float]:
    """Yield the rate of each test. ``--logfile`` appends tests, and ``--json-stream`` has events."""
    decoder = json.JSONDecoder()
    report: dict[str, Any] = {}
    while text := text.lstrip():
        part, length = decoder.raw_decode(text)
        text = text[length:]
        report |= {part["event"]: part["data"]} if "event" in part else part
        if end := report.pop("end", None):
            settings = report["start"] | report["start"]["test_start"]
            _reject_udp(settings["protocol"] == "UDP")
            bits = end["sum_received"]["bits_per_second"]
            for name in ("target_bitrate", "fqrate"):
                _reject_limited(
                    bits / 8, settings.get(name, 0) * settings.get("num_streams", 1) / 8
                )
            yield bits / 8


def _read_text(text: str) -> Results:
    _reject_udp(_UDP.search(text))
    limits = [float(n) * 1000 ** _PREFIXES.index(p.upper()) / 8 for n, p in _LIMIT.findall(text)]
    tables = [list(map(_parse_row, _ROW.findall(table))) for table in _HEADER.split(text)]
    streams = [row for table in tables for row in table if row.stream != "SUM"]
    if _VERSION_3.search(text):
        totals = [[row for row in table if "receiver" in row.rest] for table in tables]
    else:
        totals = list(map(_select_totals, tables))
    rates = [rate for table in totals for rate in _add_streams(table)]
    if "full-duplex" in text and not streams:
        raise UnusableTestError(
            "adds up both directions", "run the test so that it lists each stream"
        )
    if rates and (limit := min(filter(None, limits), default=0)):
        last = next(filter(None, reversed(totals)))
        _reject_limited(rates[-1], limit * max(1, sum(row.stream != "SUM" for row in last)))
    return Results(rates, _find_round_rate(streams))


def _parse_row(cells: Sequence[str]) -> _Row:
    stream, start, end, number, prefix, unit, rest = cells
    # iperf uses decimal prefixes for bits and binary ones for bytes.
    power = _PREFIXES.index(prefix)
    factor = 1000**power / 8 if unit == "bits" else 1024**power
    return _Row(stream, float(start), float(end), float(number) * factor, rest)


def _select_totals(rows: Sequence[_Row]) -> list[_Row]:
    """Return the rows of iperf 2 that span a whole test. A first interval spans at most half."""
    duration = max((row.end for row in rows), default=0)
    return [row for row in rows if row.start == 0 and row.end > 0.75 * duration]


def _add_streams(totals: Sequence[_Row]) -> list[float]:
    """Return the rate of each direction. Streams without a sum did not run side by side."""
    streams = [row for row in totals if row.stream != "SUM"]
    directions = group_pairs((row.stream.startswith("*"), row.rate) for row in streams)
    if len(directions) > 1:  # The sum of a full-duplex test has both.
        return list(map(sum, directions.values()))
    return [row.rate for row in totals if row.stream == "SUM"] or [row.rate for row in streams]


def _read_csv(text: str) -> Results:
    """Read the output of ``iperf -y C``, in which some versions leave out the sum of the streams."""
    tests: list[list[_Row]] = [[]]
    for remote, stream, start, end, bits, rest in _CSV_ROW.findall(text):
        _reject_udp(re.match(r",\d+\.\d", rest))  # The jitter follows the rate.
        row = _Row(
            "SUM" if stream == "-1" else stream, float(start), float(end), int(bits) / 8, remote
        )
        # A stream that starts at 0 again, and does not end later, belongs to the next test.
        earlier = (x.end for x in tests[-1] if x.stream == row.stream and x.start == 0)
        if row.start == 0 and row.end < 1.25 * max(earlier, default=0):
            tests.append([])
        tests[-1].append(row)
    rates = []
    for totals in map(_select_totals, tests):
        if not totals or any(row.stream == "SUM" for row in totals):
            rates += _add_streams(totals)
        elif len({row.rest for row in totals}) == 1:  # A client's streams go to the same port.
            rates.append(sum(row.rate for row in totals))
        else:
            problem = "does not show which of its streams ran side by side"
            raise UnusableTestError(problem, "give the client's output of a test in one direction")
    return Results(rates, _find_round_rate([row for row in tests[-1] if row.stream != "SUM"]))


def _find_round_rate(rows: Sequence[_Row]) -> float:
    """Return a rate such as 200 Mbit/s if the streams kept to it in several intervals, or else 0."""
    if len({row.start for row in rows}) < 2:
        return 0.0
    for mega in (1e6, 2**20, 2**30 / 1000):  # The -b 200M of iperf 2 is binary.
        rate = float(f"{rows[0].rate * 8 / mega:.0e}") * mega / 8
        if all(abs(row.rate - rate) <= ROUNDING * rate for row in rows):
            return rate
    return 0.0
