"""The launches of a step on a GPU: how long the host and the device need for each kernel."""

import numpy as np

from spn.core.arrays import Ints
from spn.sgd.job.steps import NS, Launches
from spn.sgd.reading.timeline import Computation, Timeline
from spn.traces.intervals import Intervals, length_before, union
from spn.traces.kernels import LAUNCH
from spn.traces.records import Kind

# A call of the runtime that takes this many times as long as a fast launch is waiting for the device,
# as when the queue of kernels is full. The value is a judgement.
MAX_CALL_RATIO = 3
FAST_LAUNCHES = 0.1  # the quantile
_WRAPPED = r"^FSDP::|DataParallel"


class LaunchReader:
    """Measures the steps of a worker that launches kernels, and has neither DDP nor FSDP."""

    def __init__(self, timeline: Timeline, work: Computation, loading: Intervals) -> None:
        trace = timeline.trace
        self.timeline = timeline
        self.kernels = kernels = work.main_stream
        calls = timeline.host & trace.matching("^(cu|hip)")
        longest = MAX_CALL_RATIO * np.quantile(
            trace.duration_ns[calls & trace.matching(LAUNCH)], FAST_LAUNCHES
        )
        slow = calls & (trace.duration_ns > longest)
        self.blocked = union(
            np.append(timeline.start[slow] + int(longest), loading.start),
            np.append(timeline.end[slow], loading.end),
        )
        # The host may also wait for an earlier event, which leaves the device busy.
        waits = np.flatnonzero(calls & (trace.kind == Kind.WAIT) & trace.matching("Synchronize"))
        done = work.done[np.searchsorted(work.launches, timeline.start[waits])]
        self.waits = waits[(done <= timeline.end[waits]) | ~trace.matching("Event")[waits]]
        is_queued = timeline.launched[kernels[1:]] + longest < timeline.end[kernels[:-1]]
        gaps = (timeline.start[kernels[1:]] - timeline.end[kernels[:-1]])[is_queued]
        self.gap = max(0.0, float(np.median(gaps))) if len(gaps) else 0.0

    def read(self, begin: int, end: int, updates: Ints) -> Launches | None:
        """Return the launches between two host times, given the records of the optimizer."""
        timeline = self.timeline
        kernels = timeline.select(self.kernels, begin, end)
        if not (len(kernels) and len(updates)):
            return None
        records = np.append(kernels, timeline.select(self.waits, begin, end))
        records = records[np.argsort(timeline.launched[records], kind="stable")]
        times = timeline.launched[records]
        marks = np.concatenate([[begin], times, [end]])
        host = np.diff(marks - length_before(self.blocked, marks))
        host[0] += host[-1]  # Steps repeat, so the end of one precedes the next first launch.
        is_wait = timeline.host[records]
        return Launches(
            host=host[:-1] * NS,
            device=np.where(is_wait, 0.0, timeline.trace.duration_ns[records] + self.gap) * NS,
            waits=is_wait,
            updates=(times >= timeline.start[updates[0]]) & (times <= timeline.end[updates].max()),
        )


def open_launches(timeline: Timeline, work: Computation, loading: Intervals) -> LaunchReader | None:
    """Return a reader, unless the trace lacks the launches or already shows a wrapper."""
    trace = timeline.trace
    has_launches = len(work.main_stream) and (timeline.host & trace.matching(LAUNCH)).any()
    if not has_launches or trace.has_match(_WRAPPED):
        return None
    return LaunchReader(timeline, work, loading)
