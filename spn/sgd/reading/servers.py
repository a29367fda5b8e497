"""The mechanism, link and update time of a traced parameter server.

A worker *pulls* parameters from the server and *pushes* gradients to it. Often only the workers are
traced, so the rest is inferred from their messages:

- The bandwidth is the rate at which pulls arrive. Pushes do not show it, because a send returns as
  soon as its data is buffered.
- The server's update time is the part of the wait after a push that the transfer does not explain.
- The mechanism follows from how many steps one worker gets ahead of another.

In tests/data/traces, tf1_ps has such recordings of TensorFlow, torch_cluster of PyTorch with gloo,
and hidden_servers of frameworks that record no messages at all.
"""

from collections import Counter
from dataclasses import replace
from itertools import chain

import numpy as np

from spn.core.formatting import format_seconds
from spn.core.grouping import sum_pairs
from spn.sgd.caveat import doubt_recording
from spn.sgd.errors import make_job_error
from spn.sgd.hardware.network import Level, weighted_rate
from spn.sgd.job.layout import Layout
from spn.sgd.job.profile import Profile
from spn.sgd.job.schedule import MAX_SCALAR_BYTES
from spn.sgd.job.steps import NS, MeasuredStep, Transfer, count_bytes, count_pauses_as_blocked
from spn.sgd.reading.checks import NO_OPTIMIZER
from spn.sgd.reading.graphs import read_operation_graph
from spn.traces.intervals import union
from spn.traces.records import Kind, Trace

# These values are judgements.
MIN_WAIT = 1e-3  # seconds; shorter pauses separate any two operators of a Python program
# Several workers disturb each other, so only their fastest transfers show the link's capacity, and
# only their shortest waits the server's update. These are the quantiles that are used.
UNDISTURBED_RATE = 0.95
UNDISTURBED_WAIT = 0.05
# Share of the time in which synchronous workers have finished equally many steps. It is below 1,
# because the server's replies reach them one after another.
MIN_LOCKSTEP = 0.75
LEAD_SAMPLES = 2000  # times at which the workers' step counts are compared
LEAD_SECTIONS = 5  # parts of the recording, in each of which a staleness bound must be reached


def detect_server(job: Profile, trace: Trace, world: int, given_size: float | None) -> Profile:
    """Identify the mechanism and the link from the workers' messages."""
    if len({t.pattern for step in job.steps for t in step.transfers}) < 2:
        message = f"{trace.path} shows messages in one direction only"
        help = "record both the worker's receives and its sends, or the worker and the server"
        raise make_job_error(message, help=help)
    warnings = []
    # In torch.distributed, the server is one of the ranks.
    server_ranks = 1 if trace.is_kineto() else 0
    workers = max(world - server_ranks, len(job.runs))
    round_trips = int(np.median([_count_round_trips(step) for step in job.steps]))
    steps = [_drop_empty_messages(step) for step in job.steps]
    job = _add_sizes(replace(job, steps=steps, layout=Layout(data=workers)))
    size = job.size or given_size
    if not size:
        message = f"the bytes that the worker receives are not recorded in {trace.path}"
        raise make_job_error(message, help="give them, as in -p size=100MB")
    rate = _rate_while_receiving(job, size)
    if any(t.name.startswith("gloo:") for t in job.steps[0].transfers):
        # gloo's receive lasts until the program calls wait(), which can be long after the data has
        # arrived. The rate above is then too low (by 8 % in torch_cluster/async-ps).
        awaited = [r for step in job.steps if (r := _rate_while_blocked(step))]
        if 2 * len(awaited) >= len(job.steps):
            rate = max(rate, float(np.quantile(awaited, 0.5 if workers == 1 else UNDISTURBED_RATE)))
        else:
            warnings.append(
                "parameters arrived before they were needed, so the trace gives only a lower bound "
                "on the bandwidth: set --bandwidth"
            )
    if len(job.runs) < workers:
        warnings.append(
            f"{len(job.runs)} of {workers} workers were traced (assuming one server), so the "
            "mechanism and bandwidth are uncertain: give all their traces, or profile one worker alone"
        )
    mechanism, settings = _name_server_mechanism(job.runs)
    if round_trips > 1:
        settings["round_trips"] = round_trips
    return replace(
        job,
        steps=_add_server_updates(job, trace, rate, size),
        graph=read_operation_graph(trace, job.runs[0]),
        mechanism=mechanism,
        settings=job.settings | settings,
        link=Level(
            bandwidth=rate,
            origin="estimated" if warnings else "measured",
            source="transfers from the server",
        ),
        notes=tuple(map(doubt_recording, warnings)),
    )


def _count_round_trips(step: MeasuredStep) -> int:
    """Count how often in a step a worker requests parameters from one server.

    A TensorFlow job that enforces an order of its pulls sends an empty message whenever one part
    has arrived, upon which the server sends the next (six times in tf1_branches).
    """
    pulls = [t for t in step.receives if t.size > MAX_SCALAR_BYTES]
    if not pulls:
        return 1
    first_arrival = min(t.end for t in pulls)
    last_start = max(t.start for t in pulls)
    signals = [t for t in step.sends if t.size <= 0 and first_arrival <= t.start <= last_start]
    return 1 + max(Counter(t.server for t in signals).values(), default=0)


def _drop_empty_messages(step: MeasuredStep) -> MeasuredStep:
    """Remove the messages without data, by which TensorFlow signals that an operation is done."""
    sized_directions = {t.pattern for t in step.transfers if t.size > 0}
    with_data = tuple(t for t in step.transfers if t.size > 0 or t.pattern not in sized_directions)
    return replace(step, transfers=with_data)


def _add_sizes(job: Profile) -> Profile:
    """Add the bytes that a step pulls and pushes, and their placement on the servers."""
    pulled = float(np.median([count_bytes(s.receives) for s in job.steps]))
    gradients = _add_by_server([step.sends for step in job.steps])
    servers = _add_by_server([step.receives for step in job.steps]) or gradients
    pushed = sum(gradients.values())
    # Frozen parameters are pulled but get no gradient (13 of 14 MB in tf1_variants/finetune).
    if 0 < pushed < pulled:
        return replace(job, servers=servers, size=pushed, frozen=pulled - pushed)
    return replace(job, servers=servers, size=pulled or job.size)


def _add_by_server(steps: list[list[Transfer]]) -> dict[str, float]:
    """Return the mean bytes per step of the transfers with each known server."""
    totals = sum_pairs((t.server, t.size) for t in chain(*steps) if t.server and t.size > 0)
    return {name: totals[name] / len(steps) for name in sorted(totals)}


def attribute_pauses(job: Profile, has_server: bool, given_size: float | None) -> Profile:
    """Take the pauses of a worker as waits for its server, or else warn that they count as work.

    The profilers record no transfers for PyTorch's RPC and TensorFlow's ParameterServerStrategy.
    `has_server` says whether the user has asked for a mechanism with a server.
    """
    pause = job.unexplained_pause
    if not pause:
        return job
    facts = (
        f"no operation runs for {format_seconds(pause)} of each step, and the trace shows "
        "neither an update nor transfers"
    )
    if not has_server:
        message = (
            f"{facts}. That time counts as computation: if the worker waits for a parameter "
            "server, use spn predict --mechanism async-ps"
        )
        return job.with_notes(doubt_recording(message, pause / job.step_time))
    size = job.size or given_size
    if not size:
        message = "the worker waits for a server, but the trace does not record the bytes it sends"
        raise make_job_error(message, help="give them, as in -p size=100MB")
    message = (
        f"{facts}. That time is read as waiting for the server's link: if some is work, give "
        "the true --bandwidth together with -p compute=TIME or the server's -p update=TIME"
    )
    source = "the pauses of the worker, if it had the server to itself"
    # Trained parameters cross the link in both directions, and frozen ones in one.
    link = Level(bandwidth=(2 * size + job.frozen) / pause, origin="estimated", source=source)
    return replace(
        job,
        steps=[count_pauses_as_blocked(step) for step in job.steps],
        mechanism="async-ps",
        link=link,
        notes=(
            doubt_recording(message),
            *(note for note in job.notes if note != doubt_recording(NO_OPTIMIZER)),
        ),
    )


def _rate_while_receiving(job: Profile, size: float) -> float:
    """Return the rate of the server's link, which concurrent pulls share."""
    starts, ends, sizes = np.transpose(
        [
            (s.start + t.start, s.start + t.end, max(t.size, 0))
            for s in job.steps
            for t in s.receives
        ]
    )
    if not sizes.any():
        sizes[:] = size * len(job.steps) / len(sizes)
    busy = union(starts, ends)
    volumes = np.bincount(np.searchsorted(busy.start, starts, side="right") - 1, sizes)
    # With several workers, the link is at capacity only when no push disturbs it. For the job of
    # own_cluster_tcp with four workers, the median is about a fifth lower.
    level = 0.5 if job.workers == 1 else UNDISTURBED_RATE
    return weighted_rate(volumes.astype(float), busy.end - busy.start, level)


def _rate_while_blocked(step: MeasuredStep) -> float | None:
    """Return the rate between pulls that were waited for, since gloo times no other arrivals."""
    pulls = step.receives
    arrived = np.cumsum([max(t.size, 0) for t in pulls])
    points = [
        (t.end, total) for t, total in zip(pulls, arrived, strict=True) if t.blocked > MIN_WAIT
    ]
    if not points:
        return None
    end, bytes_at_end = points[-1]
    first_request = (min(t.start for t in pulls), 0)
    # The first wait includes the server's update. Measure from its end, unless that leaves no more
    # than a quarter of the bytes. With that wait, the rate of torch_cluster/async-ps-30 is 5 %
    # lower.
    for start, bytes_at_start in (points[0], first_request):
        received = bytes_at_end - bytes_at_start
        if received > arrived[-1] / 4:
            return float(received / (end - start))
    return None


def _add_server_updates(job: Profile, trace: Trace, rate: float, size: float) -> list[MeasuredStep]:
    """Infer the server's time for each step, unless it was recorded."""
    if any(step.server_update for step in job.steps):
        return job.steps
    times = np.array([_time_after_push(step, rate, size) for step in job.steps])
    # Several workers spend most of that time in queues. In the job of own_cluster_tcp, four
    # asynchronous workers wait 96 ms for an update of 10 ms.
    if job.workers > 1:
        updates = trace.duration_ns[trace.timed() & (trace.kind == Kind.UPDATE)] * NS
        times[:] = updates.mean() if len(updates) else np.quantile(times, UNDISTURBED_WAIT)
    return [replace(s, server_update=t) for s, t in zip(job.steps, times.tolist(), strict=True)]


def _time_after_push(step: MeasuredStep, rate: float, size: float) -> float:
    """Return how long a worker was blocked between its gradients and new parameters."""
    pushes = step.sends
    pulls = step.receives
    if not (pushes and pulls and step.blocked):
        return 0.0
    # Find when the last gradient reaches the server, if the link sends the pushes one after
    # another.
    arrival = 0.0
    for push in pushes:
        sent = push.size if push.size > 0 else size / len(pushes)
        arrival = max(arrival, push.start) + sent / rate
    if step.blocked[-1][1] > arrival or pulls[0].size < 0:
        return max(0.0, step.blocked[-1][1] - arrival)
    # Without an acknowledgement, the worker waits in its next pull, which resembles this step's
    # (torch_cluster/async-ps-30).
    head_start = max(0.0, arrival - step.duration - pulls[0].start)
    first = int(np.argmin([t.end for t in pulls]))
    transfer_time = sum(t.size for t in pulls[: first + 1]) / rate
    return max(0.0, pulls[first].blocked - transfer_time - head_start)


def _name_server_mechanism(runs: list[list[MeasuredStep]]) -> tuple[str, dict[str, float]]:
    """Identify the mechanism by the lead, in steps, of the fastest worker over the slowest."""
    if len(runs) == 1:
        return "async-ps", {}  # with one worker they are all the same
    ends = [np.array([step.start + step.duration for step in run]) for run in runs]
    times = np.linspace(max(e[0] for e in ends), min(e[-1] for e in ends), LEAD_SAMPLES)
    counts = [run[0].number + np.searchsorted(e, times) for run, e in zip(runs, ends, strict=True)]
    lead = np.ptp(counts, axis=0)
    if np.mean(lead == 0) > MIN_LOCKSTEP and lead.max() <= 1:
        return "sync-ps", {}
    # An unbounded lead is at its maximum in one stretch of the run, a bounded one all along.
    if lead.max() > 1 and all(
        part.max() == lead.max() for part in np.array_split(lead, LEAD_SECTIONS)
    ):
        return "ssp", {"bound": int(lead.max()) - 1}
    return "async-ps", {}
