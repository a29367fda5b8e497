"""The stages, replicas and micro-batches of a traced pipeline.

Each *stage* holds some of the layers. It receives activations from the previous stage and gradients
from the next, once for each micro-batch. The schedule is recognised by the order of the forward (F)
and backward (B) passes on the last stage. With three micro-batches::

    GPipe   F F F B B B
    1F1B    F B F B F B

`detect_pipeline` interprets steps that have been measured. `read_named_passes` measures them for
traces with just one record per pass, such as those of ByteDance's StragglerAnalysis.
"""

from collections import defaultdict
from dataclasses import replace

import numpy as np

from spn.core.arrays import Floats, Ints
from spn.sgd.caveat import doubt_recording
from spn.sgd.errors import make_job_error, make_steps_error
from spn.sgd.hardware.network import Level, weighted_rate
from spn.sgd.job.profile import Profile, select_typical
from spn.sgd.job.schedule import list_reductions
from spn.sgd.job.steps import (
    NS,
    POINT_TO_POINT,
    MeasuredStep,
    Transfer,
    count_bytes,
    describe_transfer,
)
from spn.sgd.reading.groups import Groups
from spn.traces.intervals import Intervals, length_before, union, without
from spn.traces.records import Collective, Kind, Layer, Trace
from spn.traces.steps import count_warmup


def detect_pipeline(job: Profile, groups: Groups) -> Profile:
    """Assign the traced ranks to stages, and identify the schedule."""
    stages, degree = _assign_stages(job, groups)
    traced = set(stages)
    if len(traced) not in (1, degree):
        message = (
            f"the job is a pipeline of {degree} stages, which differ, but {len(traced)} of them "
            "were given"
        )
        help = (
            "give the trace of one rank of each stage, or correct their number with --layout "
            "pipeline=N"
        )
        raise make_job_error(message, help=help)
    steps = [
        replace(step, stage=sorted(traced).index(stage), forward_times=_time_forward_passes(step))
        for stage, run in zip(stages, job.runs, strict=True)
        for step in select_typical(run)
    ]
    if len(traced) < degree:
        steps = _repeat_stage(steps, degree)
        warning = (
            f"only one of the pipeline's {degree} stages was traced, and the others are taken to "
            "equal it: give the trace of one rank of each stage"
        )
        job = replace(job, notes=(*job.notes, doubt_recording(warning)))
    job = replace(job, steps=steps, layout=groups.with_defaults(pipeline=degree).complete())
    samples = [stage[0] for stage in job.stages]
    last = samples[-1]
    settings = job.settings | {"microbatches": len(last.backward)}
    # More devices make a lone pipeline deeper, but add replicas to one that has some.
    if job.layout.replicas > 1 or "data" in groups.degrees:
        settings["stages"] = degree
    messages = [t for t in last.transfers if t.pattern in POINT_TO_POINT]
    if (activation := max((t.size for t in messages), default=0)) > 0:
        settings["activation"] = activation
    is_last_stage = len(traced) == degree or degree - 1 in traced
    return replace(
        job,
        mechanism="gpipe" if _is_gpipe(last, messages, is_last_stage) else "1f1b",
        size=float(sum(map(_count_gradient_bytes, samples))) or None,
        settings=settings,
        link=_measure_stage_link(steps),
    )


def _is_gpipe(step: MeasuredStep, messages: list[Transfer], is_last_stage: bool) -> bool:
    """Return whether a stage runs all its forward passes before its first backward pass."""
    if not messages:
        # With 1F1B, at least half of the forward time lies between backward passes, and with GPipe
        # none. The threshold is midway.
        between = (step.backward[1:] - step.gradient_times[:-1, -1]).sum()
        return bool(between < step.forward_times.sum() / 4)
    # Count one message per forward pass: the last stage receives one, and every other sends one.
    early = [t for t in messages if t.issued <= step.backward[0]]
    if not is_last_stage:
        early = [t for t in early if t.pattern is Collective.SEND]
    return len(early) >= len(step.backward)


def _repeat_stage(steps: list[MeasuredStep], degree: int) -> list[MeasuredStep]:
    """Return the steps of one stage as those of every stage."""
    workers = 1 + max(step.worker for step in steps)
    return [
        replace(step, stage=stage, worker=step.worker + stage * workers)
        for stage in range(degree)
        for step in steps
    ]


def _assign_stages(job: Profile, groups: Groups) -> tuple[list[int], int]:
    """Return the stage of each traced worker, and the number of stages."""
    samples = [select_typical(run)[0] for run in job.runs]
    positions = [groups.positions.get(step.rank, {}) for step in samples]
    if all("pipeline" in position for position in positions):
        return [position["pipeline"] for position in positions], groups.degrees["pipeline"]
    orders = [[t.pattern for t in s.transfers if t.pattern in POINT_TO_POINT] for s in samples]
    workers = (groups.world or len(samples)) // groups.degrees.get("tensor", 1)
    exchanges = [t.group for t in list_reductions(samples[0])]
    # Count the replicas by the workers that send and receive in the same order as the first, or by
    # the size of the group that exchanges gradients.
    replicas = groups.degrees.get("data") or max([orders.count(orders[0]), *exchanges[:1]])
    degree = groups.degrees.get("pipeline") or max(2, workers // replicas)
    if len(samples) == degree and orders.count(orders[0]) == 1:  # one traced rank of each stage
        return list(range(degree)), degree
    indices = [max(i, step.rank // groups.degrees["tensor"]) for i, step in enumerate(samples)]
    if indices[:2] == [0, 1] and orders[0] != orders[1]:
        # Each replica has consecutive ranks, as in a DeviceMesh of ("dp", "pp").
        return [index % degree for index in indices], degree
    # Each stage has consecutive ranks, as in Megatron-LM.
    return [index * degree // workers for index in indices], degree


def _time_forward_passes(step: MeasuredStep) -> Floats:
    """Return the forward time of each micro-batch, from the work between messages."""
    if step.forward_times.any():
        return step.forward_times
    ends = step.backward + step.backward_times
    # A forward pass lies between two messages or backward passes, with little else.
    messages = [t.local_time for t in step.transfers]
    cuts = np.unique(np.minimum([0.0, *messages, *step.backward, *ends], step.backward[-1]))
    backward_started = np.searchsorted(step.backward, cuts[:-1], "right")
    backward_ended = np.searchsorted(ends, cuts[:-1], "right")
    pieces = np.diff(cuts)[backward_started == backward_ended]
    passes = len(step.backward)
    if len(pieces) < passes:
        return np.full(passes, pieces.sum() / passes)
    # The longest pieces are the forward passes. They share the time of the other pieces equally.
    longest = pieces[np.sort(np.argsort(pieces)[-passes:])]
    return np.asarray(longest + (pieces.sum() - longest.sum()) / passes)


def _count_gradient_bytes(step: MeasuredStep) -> int:
    """Return the bytes of gradients that a stage would exchange with its replicas."""
    reduced = count_bytes(list_reductions(step))
    sizes = step.gradient_sizes.clip(0).tolist()
    if step.stage and (inputs := {t.size for t in step.receives}.intersection(sizes)):
        # The gradient of the stage's input is not exchanged (67 MB in liplus_megatron_tp2pp2dp2).
        sizes.remove(max(inputs))
    computed: int = sum(sizes)
    # Megatron-LM reduces 16-bit gradients in 32 bits. Any further reduced bytes are those of tied
    # embeddings, which the first and the last stage exchange.
    if reduced >= 2 * computed:
        computed *= 2
    return computed or reduced


def _measure_stage_link(steps: list[MeasuredStep]) -> Level | None:
    """Estimate the link between stages from the kernels that receive messages.

    Such a kernel also runs while it waits for the sender, so only the fastest ones show the link.
    Taking the rate of the fastest tenth of the bytes is a judgement. It gives 89 GB/s for
    liplus_megatron_tp2pp2dp2, whose median is 0.3 GB/s.
    """
    kernels = [t for s in steps for t in s.receives if t.size > 0 and "Kernel" in t.name]
    if not kernels:
        return None
    sizes, seconds = np.transpose([(t.size, t.end - t.start) for t in kernels])
    return Level(
        bandwidth=weighted_rate(sizes, seconds, 0.9),
        origin="estimated",
        source="messages between stages, which may include waiting",
    )


def read_named_passes(trace: Trace, groups: Groups, warmup: int | None) -> list[MeasuredStep]:
    """Return the steps of a pipeline whose trace has one record for each pass, or else none.

    Tables and plain Chrome traces have this form, with names such as forward-compute.
    """
    if groups.degrees.get("pipeline", 1) == 1 or (trace.layer != Layer.RANGE).any():
        return []
    records = defaultdict(list)
    for i in np.flatnonzero(trace.timed() & (trace.step >= 0) & (trace.rank >= 0)).tolist():
        records[int(trace.mark_number[trace.step[i]]), int(trace.rank[i])].append(i)
    ranks = sorted({rank for _, rank in records})
    reader = _PassReader(trace)
    rounds = [
        [np.array(records[number, rank], dtype=int) for rank in ranks]
        for number in sorted({number for number, _ in records})
    ]
    rounds = [rows for rows in rounds if reader.is_complete(rows)]
    spans = [reader.find_span(rows) for rows in rounds]
    if warmup is None:
        warmup = count_warmup(np.array([stop - start for start, stop in spans]))
    if len(rounds) <= warmup:
        message = f"{trace.path} has no step with the passes of all its stages"
        help = (
            "record every forward and backward pass with its name, stage, step, start and duration"
        )
        raise make_steps_error(message, help=help)
    # The step that waited least for other replicas shows the cost of the exchange itself (134 ms in
    # bytedance-ST).
    overhead = min(map(reader.measure_idle_time, rounds))
    return [
        reader.measure(worker, rounds[k][worker], *spans[k], overhead)
        for worker in range(len(ranks))
        for k in range(warmup, len(rounds))
    ]


class _PassReader:
    """Measures steps from named passes. ``rows`` are the records of each rank in one step."""

    def __init__(self, trace: Trace) -> None:
        self.trace = trace
        self.start = trace.start_ns
        self.end = trace.end_ns
        self.forward = (trace.kind == Kind.COMPUTE) & trace.matching("(?i)forward|fwd")
        self.backward = (trace.kind == Kind.COMPUTE) & trace.matching("(?i)backward|bwd")
        # Clipping needs the norm of all gradients, so it mostly waits for the other stages. It
        # would add 45 ms to the update of bytedance-ST.
        updates = (trace.kind == Kind.UPDATE) & ~trace.matching("clip")
        self.is_work = self.forward | self.backward | updates

    def is_complete(self, rows: list[Ints]) -> bool:
        """Return whether all ranks have equally many forward and backward passes, and some."""
        passes = {
            int(mask[records].sum()) for records in rows for mask in (self.forward, self.backward)
        }
        return len(passes) == 1 and 0 not in passes

    def find_span(self, rows: list[Ints]) -> tuple[int, int]:
        records = np.concatenate(rows)
        return int(self.start[records].min()), int(self.end[records].max())

    def measure_idle_time(self, rows: list[Ints]) -> float:
        """Return the seconds without any work or transfer of known size, which a model would miss."""
        records = np.concatenate(rows)
        records = records[self.is_work[records] | (self.trace.bytes[records] > 0)]
        start, stop = self.find_span(rows)
        return (stop - start - union(self.start[records], self.end[records]).length()) * NS

    def measure(
        self, worker: int, records: Ints, start: int, stop: int, overhead: float
    ) -> MeasuredStep:
        """Measure the step of one rank, adding `overhead` seconds to its update."""
        trace = self.trace
        work = records[self.is_work[records]]
        busy = union(self.start[work], self.end[work])
        blocked = without(Intervals(np.array([start]), np.array([stop])), busy)
        backward = records[self.backward[records]]
        ready = length_before(busy, self.end[backward]) * NS
        messages = records[trace.kind[records] == Kind.COMMUNICATION]
        issued = length_before(busy, self.start[messages]) * NS
        local = busy.length() * NS + overhead
        first = int(records[0])
        return MeasuredStep(
            worker=worker,
            rank=int(trace.rank[first]),
            number=int(trace.mark_number[int(trace.step[first])]),
            start=(start - int(self.start[0])) * NS,
            duration=(stop - start) * NS,
            local=local,
            optimizer=(float(ready[-1]), local),
            forward_times=trace.duration_ns[records[self.forward[records]]] * NS,
            backward=length_before(busy, self.start[backward]) * NS,
            gradient_times=ready[:, None],
            gradient_sizes=np.array([-1]),
            transfers=tuple(
                describe_transfer(trace, record, start, time, time)
                for record, time in zip(messages.tolist(), issued.tolist(), strict=True)
            ),
            blocked=tuple(map(tuple, ((np.transpose(blocked) - start) * NS).tolist())),
        )
