"""The mechanism, sizes and network of a job that exchanges gradients by collectives.

A trace does not name its mechanism, so it is classified by the collectives of one cycle (see
:mod:`spn.sgd.job.schedule`):

==========  ===========================================================
local-sgd   only one of several steps reduces anything
all-reduce  gradients are reduced, and hardly anything is distributed
zero1       parameters are gathered or broadcast after the gradients
fsdp        parameters are gathered before the last gradient is reduced
==========  ===========================================================

ZeRO-2 can have the same collectives as ZeRO-1, so a stage that ``spn record`` read from the
framework takes precedence. tests/data/traces/torch_gloo has a recording of each row.
"""

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace

import numpy as np

from spn.core.note import Note
from spn.sgd.caveat import doubt_recording, make_caveat
from spn.sgd.job.buckets import DEFAULT_BUCKET
from spn.sgd.job.layout import Layout
from spn.sgd.job.profile import Profile, count_reduced_bytes, reduces_every_pass
from spn.sgd.job.schedule import Schedule, estimate_costs, find_schedule, list_reductions
from spn.sgd.job.steps import NS, Transfer
from spn.sgd.mechanism import ZERO_STAGES
from spn.sgd.reading.groups import Groups, ask_for_layout
from spn.traces.records import SCATTERING, Collective

# 32-bit gradients that are sent in 16 bits, as by DDP's fp16_compress_hook, or in 8 bits.
COMPRESSION_RATIOS = (0.5, 0.25)
# A judgement. With a wide tolerance, any miscounted size would pass for compression.
COMPRESSION_TOLERANCE = 0.02


def detect_collectives(job: Profile, groups: Groups, given_size: float | None) -> Profile:
    """Identify the mechanism and the layout from the recurring collectives."""
    job = replace(job, layout=_find_layout(job, groups))
    is_hybrid = min(job.layout.data, job.layout.shard) > 1
    group_size = job.layout.shard if is_hybrid else job.workers
    schedule = find_schedule(job.steps, group_size)
    if not schedule.patterns:
        return job

    reduced_bytes = count_reduced_bytes(schedule)
    if is_hybrid:  # The replicas reduce each shard again.
        reduced_bytes /= 1 + 1 / group_size
    if not reduced_bytes and (size := job.size or given_size):
        schedule = _distribute_size(schedule, size)
    mechanism = _name_collective_mechanism(schedule)
    # A sharded job need not gather anything in the recorded steps (deepspeed-zero1-v100).
    if mechanism == "all-reduce" and job.layout.shard > 1:
        mechanism = "zero1"
    if job.workers > 1:
        mechanism = ZERO_STAGES.get(job.recording.facts.get("zero_stage", 0), mechanism)
    if mechanism in ZERO_STAGES.values() and not is_hybrid:
        job = replace(job, layout=replace(job.layout, data=1, shard=group_size))
    if reduces_every_pass(schedule):
        reduced_bytes /= job.passes
    settings = dict(job.settings)
    size = reduced_bytes or job.size
    # The gradients of a tensor-parallel layer may be recorded with the shape of the whole.
    if job.size and job.layout.tensor == 1 and _is_compression(reduced_bytes / job.size):
        settings["compression"] = reduced_bytes / job.size
        size = job.size
    if mechanism == "local-sgd":
        settings["period"] = schedule.period
    elif is_hybrid:
        settings["shards"] = group_size
    elif schedule.payloads[schedule.is_gradient].any() and mechanism not in ("zero2", "fsdp"):
        settings["bucket"] = _find_bucket(schedule, settings.get("compression", 1))
    link, overheads = estimate_costs(schedule, group_size)
    if link and not size:
        link = replace(link, origin="estimated", source=f"the given size and {link.source}")
    return replace(
        job,
        mechanism=mechanism,
        size=size,
        settings=settings,
        link=link,
        schedule=schedule,
        overheads=overheads,
        notes=tuple(_check_schedule(job, schedule, mechanism)),
    )


def complete_scatters(job: Profile, groups: Groups) -> Profile:
    """Convert the sizes of one rank's part, as NCCL states them, to those of the whole tensors."""

    def is_part(transfer: Transfer) -> bool:
        return transfer.pattern in SCATTERING and transfer.group < 0 < transfer.size

    parts = {(t.size, t.communicator) for step in job.steps for t in step.transfers if is_part(t)}
    if not parts:
        return job
    layout = groups.complete()
    # Hybrid sharding reduces each part again, in another group.
    reduced = {t.size: t.communicator for t in list_reductions(job.steps[0]) if not is_part(t)}
    if layout.shard == 1 and all(reduced.get(size, own) != own for size, own in parts):
        problem = "the job shards within groups, but the trace does not record their size"
        raise ask_for_layout(problem, "data=2,shard=4")
    ranks = layout.shard if layout.shard > 1 else layout.data
    steps = []
    for step in job.steps:
        transfers = (replace(t, size=t.size * ranks) if is_part(t) else t for t in step.transfers)
        steps.append(replace(step, transfers=tuple(transfers)))
    return replace(job, steps=steps)


def _is_compression(ratio: float) -> bool:
    """Return whether a ratio of sent to computed bytes is that of a narrower number format."""
    return any(abs(ratio / usual - 1) < COMPRESSION_TOLERANCE for usual in COMPRESSION_RATIOS)


def _check_schedule(job: Profile, schedule: Schedule, mechanism: str) -> Iterator[Note]:
    if job.workers > 1 and not schedule.is_gradient.any():
        yield make_caveat(
            "the trace shows no exchange of gradients, so its mechanism is unknown: record whole "
            "training steps, or add an exchange with --mechanism and -p size=BYTES",
            "W0801",
            1.0,
        )
    if "all_to_all" in schedule.patterns and job.layout.expert == 1 and job.workers > 2:
        yield doubt_recording(
            "the trace does not record the group of its all-to-alls, so they are taken to span all "
            "workers: if experts are divided among fewer, give --layout expert=N"
        )
    averages = [step for step in job.runs[0] if list_reductions(step)]
    if mechanism == "local-sgd" and len(averages) < 2:
        yield doubt_recording(
            f"one average was recorded, so the period is at least {schedule.period}: set it "
            "with -p period=N"
        )


def _find_layout(job: Profile, groups: Groups) -> Layout:
    """Complete the layout, and recognise hybrid sharding (HSDP) from the reductions."""
    step = max(job.steps, key=lambda step: len(step.transfers))
    if groups.world is None and len(job.runs) > 1:
        groups = replace(groups, world=len(job.runs))
    # With one rank, a collective runs no kernel and returns at once. Kernels, or collectives that
    # take a tenth of the step, show that there were more ranks.
    has_kernels = any("Kernel" in t.name or "CollectiveReduce" in t.name for t in step.transfers)
    seconds = np.median([sum(t.end - t.start for t in s.transfers) for s in job.steps])
    if groups.world is None and (has_kernels or seconds > job.step_time / 10):
        message = "the trace has collectives, but does not record how many devices took part"
        raise ask_for_layout(message, "data=8")
    # Hybrid sharding reduces within a group, and then each part across the groups.
    layout = groups.complete()
    reductions = list_reductions(step)
    shards = {t.group for t in reductions if t.pattern is Collective.REDUCE_SCATTER} - {-1}
    if not shards and any(t.pattern is Collective.ALL_GATHER for t in step.transfers):
        # gloo carries out a reduce-scatter as an all-reduce, so only the sizes reveal the shards.
        sizes = sorted(t.size for t in reductions if t.size > 0)
        shards = {n for n in range(2, layout.data) if _are_parts(sizes, n)}
    if len(shards) == 1 and layout.shard == 1 and layout.data % min(shards) == 0:
        return replace(layout, data=layout.data // min(shards), shard=min(shards))
    return layout


def _are_parts(sizes: list[int], shards: int) -> bool:
    """Return whether the sizes form pairs of a tensor and one of its shards."""
    pairs = Counter(sizes) & Counter(size * shards for size in sizes)
    return 0 < len(sizes) <= 2 * pairs.total()


def _find_bucket(schedule: Schedule, compression: float) -> float:
    """Estimate DDP's limit on the bytes of a bucket, before compression.

    A bucket is sent once it reaches the limit, so the smallest full bucket is the best estimate.
    The first bucket usually has a lower limit, and the last holds the remainder. Without a bucket
    between them, the default limit is assumed if the sizes allow it.
    """
    buckets = schedule.payloads[schedule.is_gradient] / compression
    # Much smaller reductions are not full buckets. The limit of param_dlrm8 would be 448 bytes.
    buckets = buckets[buckets > buckets.max() / 100]
    # The larger first one of two buckets is full, as in examples/training_trace.json.gz.
    if len(buckets) == 2 and buckets[0] >= buckets[1]:
        return float(buckets[0])
    return float(min(buckets[1:-1], default=max(buckets.max(), DEFAULT_BUCKET)))


def _distribute_size(schedule: Schedule, size: float) -> Schedule:
    """Divide the gradient bytes among unsized collectives in proportion to their durations."""
    steps = np.repeat(range(schedule.period), [len(step.transfers) for step in schedule.cycles[0]])
    # Without payloads, the whole service time counts as overhead, for any group of several ranks.
    _, service = estimate_costs(replace(schedule, payloads=0 * schedule.payloads), world=2)
    service = np.maximum(service, NS)
    reducing = np.bincount(steps, service * schedule.is_gradient).max()
    gathers = np.isin(schedule.patterns, "all_gather")
    if not reducing:
        return schedule
    scalable = schedule.is_gradient | gathers
    payloads = np.where(scalable, size * service / reducing, schedule.payloads)
    if gathers.any():  # What is scattered must be gathered again, however short that seems.
        scattered = payloads[np.isin(schedule.patterns, "reduce_scatter")].sum()
        payloads[gathers] *= max(1.0, scattered / payloads[gathers].sum())
    return replace(schedule, payloads=payloads)


def _name_collective_mechanism(schedule: Schedule) -> str:
    """Classify a schedule by the table in the module's docstring.

    A sharded job distributes about as many bytes as it reduces, or half as many with 16-bit weights
    and 32-bit gradients. DDP distributes almost none. Likewise, FSDP gathers almost everything
    before its last reduction, and ZeRO-1 almost nothing. Both thresholds of a third are judgements
    between these cases. With thresholds of zero, hta_ddp16_compile and nanogpt_prefetch would be
    read as FSDP.
    """
    cycle = schedule.cycles[0]
    gradient = schedule.is_gradient
    reducing = [step for step in cycle if list_reductions(step)]
    if len(reducing) == 1 < len(cycle):
        return "local-sgd"
    # DDP broadcasts the model's buffers before the gradients. A large one, such as an attention
    # mask, would make the job look like FSDP.
    is_early = np.arange(len(gradient)) < gradient.argmax()
    spreading = schedule.spreads & (~is_early | np.isin(schedule.patterns, "all_gather"))
    # Without sizes, count the collectives (hta_2gpu_compile_sgd).
    weights = schedule.payloads if schedule.payloads.any() else np.ones(len(gradient))
    if not gradient.any() or weights[spreading].sum() < weights[gradient].sum() / 3:
        return "all-reduce"
    last = np.flatnonzero(gradient)[-1]
    return "fsdp" if spreading[:last].sum() > spreading.sum() / 3 else "zero1"
