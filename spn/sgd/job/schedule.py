"""The recurring sequence of collectives in a job: what waits for each, and what each costs.

A training job issues the same collectives again and again. The shortest repeating sequence of steps
is a *cycle*: one step for DistributedDataParallel (DDP), or four for local SGD that averages after
every fourth. For each collective, a `Schedule` says after how much local work it is *issued*, and
where it is *awaited*, which means that work cannot continue without its result.

The trace shows the second point only if the worker did wait, so there are three cases:

- A *blocking* collective, such as an all-gather of FSDP on CPUs, is awaited where work stopped.
- *Deferred* reductions, such as DDP's buckets, are awaited together where the last one finished.
- Any other collective is taken to be needed at the next collective, update or end of a step.

`estimate_costs` fits the latency-bandwidth (alpha-beta) model of a link to the recorded durations.
See "The network" in docs/theory/prediction.md.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import replace
from itertools import pairwise
from typing import Any

import numpy as np
from numpy.typing import ArrayLike, NDArray

from spn.core.arrays import Flags, Floats
from spn.core.immutable import immutable
from spn.sgd.hardware.network import Level, collective_cost, fit_link, weighted_rate
from spn.sgd.job.buckets import BucketLimits
from spn.sgd.job.steps import MAX_BURST_GAP_NS, NS, MeasuredStep, Transfer, split_runs
from spn.traces.records import Collective

REDUCTIONS = (Collective.ALL_REDUCE, Collective.REDUCE_SCATTER, Collective.REDUCE)
# Messages up to this size are losses, norms or counters. This and the next value are judgements.
MAX_SCALAR_BYTES = 256
# Work that stops for less than this share of a reduction only competes with it for the device.
# Otherwise, two of the three deferred reductions of param_dlrm8 would seem to block.
MIN_BLOCKED_SHARE = 0.25
# The quantiles that lie one standard deviation from the mean of a normal distribution.
ONE_SIGMA_LEVELS = (0.16, 0.84)
# The pattern of models/library/costs.spn whose cost stands for each collective, unless all-reduce.
_PATTERNS = {
    Collective.ALL_GATHER: "all_gather",
    Collective.GATHER: "all_gather",
    Collective.REDUCE_SCATTER: "reduce_scatter",
    Collective.SCATTER: "reduce_scatter",
    Collective.ALL_TO_ALL: "all_to_all",
    Collective.BROADCAST: "broadcast",
    Collective.REDUCE: "broadcast",
    Collective.SEND: "exchange",
    Collective.RECV: "exchange",
}


@immutable(kw_only=True, eq=False)
class Schedule:
    """The m collectives of a cycle of ``period`` steps, observed in n cycles of any workers.

    Attributes
    ----------
    cycles : list of tuple of MeasuredStep
        The observations.
    patterns : list of str
        Names as in ``models/library/costs.spn``.
    payloads : ndarray, shape (m,)
        Bytes of the whole tensor, or 0 if unknown.
    is_gradient : ndarray of bool, shape (m,)
        Which collectives reduce gradients.
    deferred : ndarray of bool, shape (m,)
        Which of those are awaited only after the backward pass.
    issued, awaited : ndarray, shape (n, m)
        Seconds on the local clock since the start of the cycle.
    """

    period: int
    cycles: list[tuple[MeasuredStep, ...]]
    patterns: list[str]
    payloads: Floats
    is_gradient: Flags
    deferred: Flags
    issued: Floats
    awaited: Floats

    @property
    def spreads(self) -> Flags:
        """Which collectives are of a kind that distributes sharded parameters."""
        return np.isin(self.patterns, ("all_gather", "broadcast", "tree_broadcast"))

    @property
    def buckets(self) -> Flags:
        """Which collectives are the overlapped all-reduces of DistributedDataParallel."""
        return self.deferred & np.isin(self.patterns, "all_reduce") & (self.period == 1)


def is_gradient(transfer: Transfer, step: MeasuredStep) -> bool:
    """Return whether a transfer reduces gradients or averages parameters.

    Reductions in the forward pass carry activations or batch statistics instead (118 MB in
    hta_ddp16_compile). A transfer of unknown kind or size is assumed to carry gradients.
    """
    in_forward = step.has_gradients and transfer.issued < step.backward[0]
    reduces = transfer.pattern in REDUCTIONS or transfer.pattern is Collective.NONE
    return reduces and not in_forward and not 0 <= transfer.size <= MAX_SCALAR_BYTES


def list_reductions(step: MeasuredStep) -> list[Transfer]:
    """Return the transfers of a step that reduce gradients or average parameters."""
    return [t for t in step.transfers if is_gradient(t, step)]


def find_schedule(steps: Sequence[MeasuredStep], world: int) -> Schedule:
    """Find the cycle of collectives that most steps follow."""
    period, cycles = _find_cycles(steps)
    first = [(t, step) for step in cycles[0] for t in step.transfers]
    transfers = [[t for step in cycle for t in step.transfers] for cycle in cycles]
    sizes = np.median([[max(t.size, 0) for t in row] for row in transfers], axis=0)
    patterns = [_name_pattern(t) for t, _ in first]
    gradient = np.array([is_gradient(*pair) for pair in first], dtype=bool)
    # Timing varies, so each collective is classified by the majority of the cycles.
    blocking_votes = []
    early_votes = []
    for cycle in cycles:
        pairs = [(t, step) for step in cycle for t in step.transfers]
        blocking_votes.append([_is_blocking(t, step, world) for t, step in pairs])
        early_votes.append([t.finished <= step.optimizer[0] for t, step in pairs])
    blocks = np.mean(blocking_votes, axis=0) >= 0.5
    ends_before_update = np.mean(early_votes, axis=0) >= 0.5
    # Reductions that last into the update, as in nanogpt_hook, are not awaited together.
    deferred = gradient & ~blocks & ends_before_update
    times = np.array([_time_issue_and_wait(cycle, blocks, deferred) for cycle in cycles])
    # An all-gather records the size of one rank's part. With context parallelism, there are more
    # such ranks than workers.
    parts = [max(world, t.group) for t, _ in first]
    return Schedule(
        period=period,
        cycles=cycles,
        patterns=patterns,
        payloads=sizes * np.where(np.isin(patterns, "all_gather"), parts, 1),
        is_gradient=gradient,
        deferred=deferred,
        issued=times[:, 0],
        awaited=times[:, 1],
    )


def _name_pattern(transfer: Transfer) -> str:
    if transfer.name == "gloo:broadcast":  # NCCL pipelines a broadcast along a ring instead
        return "tree_broadcast"
    return _PATTERNS.get(transfer.pattern, "all_reduce")


def _find_cycles(steps: Sequence[MeasuredStep]) -> tuple[int, list[tuple[MeasuredStep, ...]]]:
    """Return the period in steps, and all occurrences of the most common cycle."""
    runs = split_runs(steps)
    signatures = [[t.pattern for t in step.transfers] for step in runs[0]]
    reducing = [bool(list_reductions(step)) for step in runs[0]]
    # A period must repeat to be believed, since one step may reduce a loss for logging. The
    # exception is a short trace of local SGD, in which the other steps exchange no gradients.
    longest = len(signatures) if any(reducing) and not all(reducing) else (len(signatures) + 1) // 2
    period = next((p for p in range(1, longest + 1) if signatures[p:] == signatures[:-p]), 1)
    windows = [tuple(run[i : i + period]) for run in runs for i in range(len(run) - period + 1)]
    # Concurrent collectives can be recorded in either order, which their sizes reveal.
    keys = [
        tuple(tuple((t.pattern, t.size > MAX_SCALAR_BYTES) for t in s.transfers) for s in window)
        for window in windows
    ]
    counts = Counter(keys)
    # Among rotations of a cycle, prefer the one that ends with the exchange. With the other
    # rotation, nanogpt_prefetch would be read as FSDP.
    typical = max(counts, key=lambda key: (counts[key], len(key[-1])))
    return period, [window for window, key in zip(windows, keys, strict=True) if key == typical]


def _is_blocking(transfer: Transfer, step: MeasuredStep, world: int) -> bool:
    """Return whether work waited for a transfer, other than for gradients at the end of a pass.

    A single rank never waits. Its collectives are assumed to block, unless they carry gradients.
    """
    if not is_gradient(transfer, step):
        return transfer.blocked > 0 or world == 1
    last_issue = max(t.issued for t in list_reductions(step))
    if transfer.finished > step.optimizer[0]:
        return transfer.blocked > 0
    waited_long = transfer.blocked > MIN_BLOCKED_SHARE * (transfer.end - transfer.start)
    return world > 1 and waited_long and transfer.finished < last_issue


def _time_issue_and_wait(cycle: tuple[MeasuredStep, ...], blocks: Flags, deferred: Flags) -> Floats:
    """Return when each collective is issued and awaited, as an array of shape (2, m)."""
    times = np.zeros((2, len(blocks)))
    offset = 0.0
    first = 0
    for step in cycle:
        in_step = slice(first, first + len(step.transfers))
        issued, finished = (
            np.array([(t.issued, t.finished) for t in step.transfers]).reshape(-1, 2).T
        )
        # A collective that was never waited for is needed by the time the next one is issued.
        points = np.sort([*issued, step.optimizer[0], step.local])
        awaited = np.where(blocks[in_step], finished, points[np.searchsorted(points, finished)])
        awaited[deferred[in_step]] = finished[deferred[in_step]].max(initial=0.0)
        times[:, in_step] = offset + issued, offset + awaited
        offset = offset + step.local
        first = in_step.stop
    return times


def rebucket(schedule: Schedule, overheads: Floats, bucket: float) -> tuple[Schedule, Floats]:
    """Replace the recorded buckets by ones that hold the fraction `bucket` of all gradients.

    Returns the schedule and the overheads of its collectives, whose sum is unchanged.
    """
    steps = [cycle[0] for cycle in schedule.cycles]
    is_bucket = schedule.buckets
    sizes = np.abs(steps[0].gradient_sizes).astype(float)
    last_tensors = BucketLimits(bucket, bucket).find_ends(sizes)
    new_shares = np.diff(np.cumsum(sizes)[last_tensors], prepend=0) / sizes.sum()
    ready = np.array([step.gradient_times[-1, last_tensors] for step in steps])
    order = np.argsort(
        np.hstack([schedule.issued[:, ~is_bucket], ready]).mean(axis=0), kind="stable"
    )

    def splice(recorded: NDArray[Any], values: ArrayLike) -> NDArray[Any]:
        """Replace the old buckets' entries along the last axis by `values`, in order of issue."""
        added = np.broadcast_to(values, (*recorded.shape[:-1], len(new_shares)))
        return np.concatenate([recorded[..., ~is_bucket], added], axis=-1)[..., order]

    return replace(
        schedule,
        patterns=splice(np.array(schedule.patterns), "all_reduce").tolist(),
        payloads=splice(schedule.payloads, new_shares * schedule.payloads[is_bucket].sum()),
        is_gradient=splice(schedule.is_gradient, True),
        deferred=splice(schedule.deferred, True),
        issued=splice(schedule.issued, ready),
        awaited=splice(schedule.awaited, schedule.awaited[:, is_bucket].max(axis=1, keepdims=True)),
    ), splice(overheads, new_shares * overheads[is_bucket].sum())


def estimate_costs(schedule: Schedule, world: int) -> tuple[Level | None, Floats]:
    """Estimate the network, and the seconds that each collective takes beyond its transfer time.

    The duration of a collective is not its service time. Concurrent collectives share the links,
    so they are timed together as one burst. Every rank but the last to arrive waits for the others,
    so the shortest duration on any rank is used, which needs no common clock. If some ranks were
    not traced, waiting for them remains in the durations. The faster bursts then give the
    bandwidth, and the rest of the time counts as overhead.
    """
    if world == 1 or not schedule.patterns:
        return None, np.zeros(len(schedule.patterns))
    volumes, messages = np.array(
        [collective_cost(p, world) for p in schedule.patterns], dtype=float
    ).T
    volumes *= schedule.payloads
    spans_by_cycle = defaultdict(list)
    for cycle in schedule.cycles:
        spans_by_cycle[cycle[0].number].append(
            [(s.start + t.start, s.start + t.end) for s in cycle for t in s.transfers]
        )
    traced_ranks = max(map(len, spans_by_cycle.values()))
    bursts = []
    for spans in spans_by_cycle.values():
        # In an incomplete cycle, the rank that waited least may be missing. Such cycles would lower
        # the bandwidth of nanogpt-8-ranks from 268 to 79 GB/s.
        if len(spans) == traced_ranks:
            bursts += _find_bursts(np.array(spans))
    # The root of a broadcast can return before its bytes have arrived.
    is_mutual = ~np.isin(schedule.patterns, ("broadcast", "tree_broadcast"))
    is_timed = schedule.payloads > MAX_SCALAR_BYTES
    if traced_ranks < world and (is_timed & is_mutual).any():
        is_timed &= is_mutual
    sized = [
        (volumes[burst].sum(), messages[burst].sum(), service.sum())
        for burst, service in bursts
        if service.sum() > 0 and is_timed[burst].any()
    ]
    link = None
    modelled = np.zeros(len(volumes))
    if sized:
        sent, counts, seconds = np.array(sized).T
        link = fit_link(sent, counts, seconds, f"collectives on {traced_ranks} of {world} ranks")
        slow, fast = (weighted_rate(sent, seconds, level) for level in ONE_SIGMA_LEVELS)
        scatter = math.log(fast / slow) / 2
        link = replace(link, size=world, error=scatter / math.sqrt(len(spans_by_cycle)))
        if traced_ranks < world:  # More steps do not average out the waiting.
            source = f"{link.source}, which may include waiting"
            link = Level(
                size=world, bandwidth=fast, error=scatter, origin="estimated", source=source
            )
        modelled = volumes / link.bandwidth + messages * (link.latency or 0.0)
    return link, _estimate_overheads(bursts, modelled, includes_waiting=traced_ranks < world)


def _estimate_overheads(
    bursts: Sequence[tuple[slice, Floats]], modelled: Floats, *, includes_waiting: bool
) -> Floats:
    """Return the median seconds by which each collective exceeds its `modelled` time."""
    excess = []
    for burst, service in bursts:
        # Only the total of a burst is reliable. Divide its excess among the members that were slow.
        slower = np.maximum(service - modelled[burst], 1e-12)
        excess.append((service - modelled[burst]).sum() * slower / slower.sum())
    by_cycle = np.concatenate(excess).reshape(-1, len(modelled))
    overheads: Floats = np.maximum(np.median(by_cycle, axis=0), 0.0)
    if includes_waiting and overheads.any():
        # A rank that leaves one collective early waits longer in the next, so keep a cycle's total.
        # For rank 0 of torch_gloo/zero1, that is 9 ms, while the medians add up to 34 ms.
        overheads *= max(0.0, np.median(by_cycle.sum(axis=1))) / overheads.sum()
    return overheads


def _find_bursts(spans: Floats) -> list[tuple[slice, Floats]]:
    """Group overlapping collectives, given (start, end) pairs of shape (ranks, m, 2).

    Returns each group with the busy time that its members add on the rank that was busy least.
    """
    starts = spans[..., 0]
    ends = np.maximum.accumulate(spans[..., 1], axis=1)
    previous = np.hstack([starts[:, :1], ends[:, :-1]])
    added = np.maximum(ends - np.maximum(starts, previous), 0.0)
    separate = np.flatnonzero((starts - previous > MAX_BURST_GAP_NS * NS).all(axis=0))
    bursts = [slice(a, b) for a, b in pairwise([0, *separate.tolist(), starts.shape[1]])]
    return [(b, added[added[:, b].sum(axis=1).argmin(), b]) for b in bursts]
