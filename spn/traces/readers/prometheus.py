"""The histograms on a page of metrics in the text format of Prometheus or OpenMetrics, as a table."""

import re

from spn.core.errors import DataError, make_error
from spn.traces.files import HEAD, Options, Source, decode_head
from spn.traces.tables.buckets import METRIC, SUM
from spn.traces.tables.grid import Grid, pack_rows
from spn.traces.tables.sheet import Report, Sheet

_PAGE = re.compile(
    r"(?m)(?:^|\r) *(?:# TYPE [\w:.]+ (?:counter|gauge|histogram|summary|untyped)|[\w:.]+_bucket ?\{.*\ble ?=)"
)
_LABEL = re.compile(r'([\w.]+)\s*=\s*"((?:[^"\\]|\\.)*)"')
_SERIES = re.compile(r"\s*([\w:.]+)_(bucket|sum|count)(?![\w:.])\s*")
# A timestamp or an exemplar may follow the value.
_SAMPLE = re.compile(r'(?:\{((?:[^"}]|"(?:[^"\\]|\\.)*")*+)\})?\s*(\S+)')

type _Key = tuple[tuple[str, str], ...]  # the name of a metric and its labels, without le


def recognises(head: bytes) -> bool:
    """Detect a line of a bucket, or the declaration of a metric."""
    return _PAGE.search(decode_head(head[: HEAD + 1])) is not None


def open_sheet(source: Source, options: Options, report: Report) -> Sheet:
    """Return one row for each bucket, with the metric's name, labels and sum.

    Raises DataError if there is no histogram (E0803), or one of its lines is malformed (E0807).
    """
    buckets: list[tuple[int, _Key, str, str]] = []
    totals: dict[str, dict[_Key, tuple[int, str]]] = {"sum": {}, "count": {}}
    for number, line in enumerate(source.lines(), 1):
        if not (series := _SERIES.match(line)):
            continue
        sample = _SAMPLE.match(line, series.end())
        if sample is None or sample[2].startswith("{"):
            message = f"{source.path}, line {number}: expected labels in braces, and a value"
            help = 'write it like latency_seconds_bucket{le="0.1"} 123'
            raise make_error(DataError, "E0807", message, help=help)
        labels = {METRIC: series[1], **dict(_LABEL.findall(sample[1] or ""))}
        limit = labels.pop("le", None)
        key = tuple(sorted(labels.items()))
        if series[2] != "bucket":
            totals[series[2]][key] = number, sample[2]
        elif limit is not None:
            buckets.append((number, key, limit, sample[2]))
    if not buckets:
        help = "write the quantiles of a summary like lognormal(median = 40 ms, p99 = 400 ms)"
        raise make_error(DataError, "E0803", f"{source.path} holds no histogram", help=help)
    unfinished = {key for _, key, _, _ in buckets}
    unfinished -= {key for _, key, limit, _ in buckets if "inf" in limit.lower()}
    buckets += [(n, key, "+Inf", x) for key, (n, x) in totals["count"].items() if key in unfinished]
    names = sorted({name for _, key, _, _ in buckets for name, _ in key})
    rows = (
        (number, [*(own.get(n, "") for n in names), totals["sum"].get(key, (0, ""))[1], *cells])
        for number, key, *cells in buckets
        for own in [dict(key)]
    )
    return Sheet(
        path=source.path,
        titles=[*names, SUM, "le", "_bucket"],
        grid=Grid(pack_rows(rows)),
        options={"counts": "_bucket", **options, "column": "le"},
        report=report,
        is_typed=True,
    )
