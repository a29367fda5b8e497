"""Reading profiler traces into a common record table, and detecting training steps."""

from spn.traces.collectives import Collectives, collectives
from spn.traces.export import write_records
from spn.traces.readers.registry import read, sound
from spn.traces.records import NO_TIME, Collective, Kind, Layer, Origin, Problem, Trace
from spn.traces.rows import read_rows
from spn.traces.steps import PHASES, Steps, busy, steps
from spn.traces.transfers import Phases, phases

__all__ = [
    "NO_TIME",
    "PHASES",
    "Collective",
    "Collectives",
    "Kind",
    "Layer",
    "Origin",
    "Phases",
    "Problem",
    "Steps",
    "Trace",
    "busy",
    "collectives",
    "phases",
    "read",
    "read_rows",
    "sound",
    "steps",
    "write_records",
]
