"""The ranks and the times in the output of nccl-tests, as text or as the JSON of its option -J.

The text lists the ranks with their hosts, and then has a table. Times are in microseconds::

    #  size  count   type  redop  root   time  algbw  busbw  #wrong  ...
       4096   1024  float    sum    -1  122.0   0.03   0.05       0  ...

algbw is the payload and busbw the volume on a link, both in GB/s. See ``src/util.cu`` of
https://github.com/NVIDIA/nccl-tests.
"""

import json
import re
from typing import NamedTuple

import numpy as np

from spn.core.arrays import Floats

MIN_PRINTED_RATE = 0.1  # GB/s. With two decimals, a lower rate can be more than 5 % off.
_HEADER = re.compile(r"#\s+(size\s+count\s.*busbw.*)")
_ROW = re.compile(r"\b\d+[ \t]+\d+[ \t]+[a-z]\w+[ \t].*")  # a launcher may prefix it
_RANK = re.compile(r"#\s+Rank\s+(\d+)\s(?:\s*Group\s+(\d+)\s)?.*?\son\s+(\S+)")
_TIMESTAMP = re.compile(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\s*$")
# Only sendrecv leaves its in-place results unchecked. Option -I puts four more numbers before them.
_SENDRECV = re.compile(r"sendrecv_perf| 0( +[\d.]+){3,7} +N/A")


class Report(NamedTuple):
    """The output of nccl-tests.

    Attributes
    ----------
    ranks : list of (str, str, str)
        The number, the group and the host of each rank.
    table : ndarray, shape (rows, 4)
        The columns size, time, algbw and busbw.
    """

    ranks: list[tuple[str, str, str]]
    table: Floats
    has_root: bool = False
    is_sendrecv: bool = False
    runs: int = 1


def read_report(text: str) -> Report | None:
    """Return the report, which is empty if it is damaged, or None for other text."""
    if text.lstrip().startswith("{"):
        is_report = '"nccl_version"' in text and '"bus_bw"' in text
        return _read_json(text) if is_report else None
    headers = _HEADER.findall(text)
    if not headers:
        return None
    # Runs with other options have other columns.
    bodies = _HEADER.split(text)[2::2]
    tables = [_parse_table(body, h.split()) for h, body in zip(headers, bodies, strict=True)]
    return Report(
        ranks=_RANK.findall(text),
        table=np.vstack(tables),
        has_root="root" in headers[0] and not re.search(r"[a-z] +-1 ", text),
        is_sendrecv=bool(_SENDRECV.search(text)),
        runs=len(headers),
    )


def _parse_table(text: str, columns: list[str]) -> Floats:
    """Return the complete rows."""
    columns = [name for name in columns if name != "timestamp"]
    # Times and rates are counted from the right, since the column of the reduction may be empty.
    busbw = next(i for i, name in enumerate(columns) if "busbw" in name) - len(columns)
    indices = [0, busbw - 2, busbw - 1, busbw]
    rows = []
    for line in _ROW.findall(text):
        cells = _TIMESTAMP.sub("", line).split()
        is_complete = len(columns) - len(cells) in (0, 1)
        if is_complete and all(re.fullmatch(r"\d+\.?\d*(e\+?\d+)?", cells[i]) for i in indices):
            rows.append([float(cells[i]) for i in indices])
    return _select_rows(rows, MIN_PRINTED_RATE if "cputime" in columns else None)


def _read_json(text: str) -> Report:
    try:
        report = json.loads(text)
        devices = report["config"]["devices"]
        results = report["results"]
        timed = [result["out_of_place"] or result["in_place"] for result in results]
        rows = [
            [float(result["size"]), *(float(times.get(n, 0)) for n in ("time", "alg_bw", "bus_bw"))]
            for result, times in zip(results, timed, strict=True)
        ]
        return Report(
            ranks=[(str(int(d["rank"])), str(d["group"]), str(d["hostname"])) for d in devices],
            table=_select_rows(rows, 1e-5 if "cpu_time" in timed[0] else None),  # of 6 decimals
            has_root=int(results[0]["root"]) >= 0,
            is_sendrecv="sendrecv_perf" in text,
        )
    except ValueError, LookupError, TypeError, AttributeError:
        return Report([], np.zeros((0, 4)))


def _select_rows(rows: list[list[float]], min_rate: float | None) -> Floats:
    """Return the rows with a size and a time. With a `min_rate`, the time follows from algbw.

    That is for option -C, with which the column of times is only that of launching a collective.
    """
    table = np.array(rows).reshape(-1, 4)
    if min_rate:
        table = table[table[:, 2] >= min_rate]
        table[:, 1] = table[:, 0] / table[:, 2] / 1e3
    return table[(table[:, 0] > 0) & (table[:, 1] > 0)]
