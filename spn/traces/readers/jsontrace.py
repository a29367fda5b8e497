"""Dispatch of JSON traces to a reader, based on the name of the event array."""

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Protocol

from spn.core.garbage import pause_collection
from spn.traces.classify import TIMELINE
from spn.traces.errors import make_content_error
from spn.traces.files import Options, Source
from spn.traces.readers import chrome, execution_graphs, stepstats, xplane
from spn.traces.readers.jsonstream import Document, is_json
from spn.traces.records import JsonObject, Trace

_EPOCH_NS = range(10**18, 4 * 10**18)  # the years 2001 to 2096
_METADATA_KEYS = (
    "distributedInfo",
    "baseTimeNanoseconds",
    "displayTimeUnit",
    "traceName",
    "schemaVersion",
    "schema",
    "metadata",
    "pid",
    "start_ts",
    "with_stack",
    "profile_memory",
)


class Consumer(Protocol):
    """Builds a trace from batches of array elements."""

    def take(self, elements: Sequence[Any]) -> None:
        """Process the next batch of elements of the streamed array."""

    def finish(self, about: JsonObject, source: Source, cut: bool) -> Trace:
        """Build the trace. ``about`` holds other top-level values, and ``cut`` marks truncation."""


class ChromeConsumer:
    """Collector of streamed Chrome trace events that also detects nanosecond timestamps."""

    def __init__(self) -> None:
        self.events = chrome.Events()
        self.base_ns: int | None = None  # 0 for microseconds; None until the first timed event

    def take(self, elements: Sequence[Any]) -> None:
        """Add a batch of events, converting nanosecond timestamps to microseconds."""
        events = (e for e in elements if isinstance(e, dict))
        if self.base_ns is None:
            starts = (
                e.get("ts") for e in elements if isinstance(e, dict) and e.get("ph") in ("X", "B")
            )
            if (start := next(filter(None, starts), None)) is not None:
                # Offsets below 10^15 ns stay exact as microseconds in double precision.
                self.base_ns = (
                    start - start % 10**15 if isinstance(start, int) and start in _EPOCH_NS else 0
                )
        if self.base_ns:
            for event in events:
                for key, base in (("ts", self.base_ns), ("dur", 0)):
                    if isinstance(event.get(key), int | float) and abs(event[key]) < 2**63:
                        event[key] = (event[key] - base) / 1000
        self.events.take(elements)

    def finish(self, about: JsonObject, source: Source, cut: bool) -> Trace:
        """Build the trace, reporting truncation and nanosecond timestamps as problems."""
        report = self.events.table.problem
        if self.base_ns:
            about = {**about, "baseTimeNanoseconds": self.base_ns}
            report("file with nanosecond timestamps", "durations are read as nanoseconds too")
        if cut:
            report("event cut off at the end of the file", "the writer was stopped")
        if source.replaced:
            report("file with invalid UTF-8", f"{source.replaced} characters replaced")
        return chrome.trace(self.events, about, source.path, source.sha256)


CONSUMERS: Mapping[str, Callable[[], Consumer]] = {
    "traceEvents": ChromeConsumer,
    "nodes": execution_graphs.ExecutionConsumer,
    "workload_graph": execution_graphs.ChakraConsumer,
    "devStats": stepstats.JsonConsumer,
    "dev_stats": stepstats.JsonConsumer,
}


def recognises(head: bytes) -> bool:
    """Detect JSON, but not a log that starts with "[12:00] text" or with a dictionary of settings."""
    if re.match(rb"(?s)\s*\{[^][]*?\}[ \r]*\n\s*(?:\w|\[[^{\s])", head[:4096]):
        return False
    return is_json(head) and not re.match(rb"""\s*(\[[^][{"\n]+\]\s*\S|\{'\w+': \d)""", head)


def read(source: Source, options: Options) -> Trace:
    """Read any supported JSON trace. Raise DataError (E0802) for other JSON."""
    with pause_collection():
        return _read(source)


def _read(source: Source) -> Trace:
    document = Document(source)
    about: dict[str, Any] = {}
    keys: list[str] = []
    consumer: Consumer | None = None
    key_of_consumer: str | None = None
    for key, value, elements in document.items():
        if key is not None and key not in keys[-1:]:
            keys.append(key)
        if consumer is None:
            consumer = _consumer(key, value, elements)
            key_of_consumer = key
        is_first = elements and isinstance(consumer, ChromeConsumer) and not consumer.events.events
        if is_first and xplane.JsonConsumer.recognises(about, value):
            consumer = xplane.JsonConsumer()
        if consumer is None and key in ("stepStats", "step_stats") and isinstance(value, dict):
            consumer = stepstats.JsonConsumer()
            key_of_consumer = None
            devices = value.get("devStats", value.get("dev_stats", []))
            consumer.take(devices if isinstance(devices, list) else [])
        elif elements and consumer is not None and key == key_of_consumer:
            consumer.take(value)
        elif key == "deviceProperties":  # The list of visible GPUs can arrive in several pieces.
            devices = value if isinstance(value, list) else []
            names = (str(x.get("name", "")) if isinstance(x, dict) else "" for x in devices)
            about[key] = [*about.get(key, ()), *names]
        elif key in _METADATA_KEYS:
            about[key] = value if not elements else len(value)
        elif key == "otherData" and isinstance(value, dict) and value.get("writer") == TIMELINE:
            about["writer"] = TIMELINE
    if consumer is None and document.empty:
        consumer = ChromeConsumer()
    if consumer is None:
        raise make_content_error(f"{source.path} {_describe_other(document, keys)}")
    return consumer.finish(about, source, document.cut)


def _consumer(key: str | None, value: Any, elements: bool) -> Consumer | None:
    if key is not None:
        make = CONSUMERS.get(key)
        return make() if make is not None and elements else None
    if elements and all(isinstance(e, dict) and ("ph" in e or not e) for e in value[:1]):
        return ChromeConsumer()
    return None


def _describe_other(document: Document, keys: Sequence[str]) -> str:
    """Say what a file holds in place of a trace."""
    if document.cut:
        return "ends in the middle of its JSON, before any trace event: is it cut off?"
    events = "trace events (objects with ph, ts, dur)"
    if document.several:
        return f"has one JSON value a line (JSON lines), but these are not {events}"
    if listed := ", ".join(sorted(set(keys))[:8]):
        return f"is JSON, but not a trace: it has no traceEvents (found: {listed})"
    return f"is a JSON array, but not of {events}"
