"""From a trace of one worker to the text of a model of a cluster: `spn sgd build`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np

from spn.core.errors import DataError, SpnError, make_error
from spn.core.source import Source
from spn.lang.elaborate import declarations
from spn.lang.format import format_source
from spn.lang.parameters import Given
from spn.lang.parse import parse
from spn.sgd import closed_form as form
from spn.sgd.nettext import written
from spn.sgd.observed import rounds_of_rings
from spn.sgd.opextract import step_graph, worker_node
from spn.sgd.opgraph import Course, Floats, Operation, StepGraph, contract, course, least
from spn.sgd.plan import (
    APART,
    COLLECTIVES,
    DETAILS,
    DISTRIBUTIONS,
    INSIDE,
    MECHANISMS,
    PER_NODE,
    SEGMENTED,
    SERVED,
    Plan,
)
from spn.sgd.transmission import ORDERS, bucketed, one_of, ordered, placed
from spn.traces import Trace, phases, read, steps
from spn.traces.fitting.link import fit_link
from spn.traces.records import Collective
from spn.traces.transfers import receptions

THRESHOLD = 0.002  # of a step
CLOCK = 1e-9  # seconds: what no trace tells
MAX_TIMES = 1e6  # a link's rate, of a collective of one worker, which takes no time
# share of a phase that can be latency: where the fit says more, the phases wait for what is
# computed between their messages
LATENT = 0.25


@dataclass(frozen=True, slots=True, kw_only=True)
class Bound:
    """A throughput in steps per second that the cluster cannot exceed, and what sets it."""

    what: str
    steps: float


@dataclass(frozen=True, slots=True, kw_only=True, eq=False, repr=False)
class Built:
    """A model made from a trace.

    ``text`` is the model, ``graph`` the operations that are in it (before they become phases, in a
    coarse one), ``recorded`` those before merging. ``alone``: the course of a step with mean times
    that nothing disturbs. ``bounds`` in closed form, each on its own. ``notes``: what the trace did
    not tell, or told with faults.
    """

    text: str
    plan: Plan
    graph: StepGraph
    recorded: StepGraph
    alone: Course
    bounds: tuple[Bound, ...]
    notes: tuple[str, ...]

    def __repr__(self) -> str:
        g = self.graph
        return (
            f"Built({self.plan.mechanism}: {len(g.operations)} operations of "
            f"{len(self.recorded.operations)}, "
            f"{len(g.downloads)} downloads, {len(g.uploads)} uploads, {len(g.steps)} steps of "
            f"{g.steps.mean():.6g} s)"
        )


def build_model(
    source: str | Path | Sequence[str | Path] | Trace,
    mechanism: str = "async-ps",
    *,
    detail: str = "fine",
    workers: int = 8,
    shards: int = 1,
    order: str = "auto",
    placement: str | Mapping[str, int] = "round-robin",
    threshold: float = THRESHOLD,
    distributions: str = "auto",
    bandwidth: Given | None = None,
    bandwidth_up: Given | None = None,
    delay: Given | None = None,
    bound: int | None = None,
    batch: int | None = None,
    sizes: Mapping[str, int] | None = None,
    free: bool = False,
    bucket: Given | None = None,
    slow_periods: bool = False,
    segment: Given | None = None,
) -> Built:
    """The model of a cluster that trains as the worker in a trace does.

    ``source``: a trace or its files. ``mechanism``: with parameter servers async-ps, sync-ps, ssp
    (staleness at most ``bound``, default 3), backup-workers, k-async and k-batch; with collectives
    all-reduce (a ring), tree, halving-doubling and hierarchical; local-sgd and gossip. What they
    have of their own (backups, K, steps between averages, neighbours) are parameters of the model.
    ``detail``: fine (operations and tensors) or coarse (phases that overlap,
    :mod:`spn.sgd.phasenet`).

    ``order`` of the downloads: recorded, random, layer or tic
    (:func:`spn.sgd.transmission.ordered`), or auto: recorded where it was the same in all steps,
    else random. ``placement`` of tensors on ``shards`` servers: round-robin, balanced, or the
    server (from 0) of every tensor. Operations below ``threshold`` of a step are merged;
    ``distributions`` is auto, gamma, fit, empirical, det (:func:`spn.sgd.plan.distribution`).
    ``bandwidth``, ``bandwidth_up`` in bytes/s and ``delay`` in seconds are fitted to the transfers
    unless given. ``sizes``: bytes of tensors by name, where the trace does not tell them; ``free``:
    operations of a recorded graph need not keep the order in which they ran. ``bucket``: bytes of
    gradients that a collective takes together (:func:`spn.sgd.transmission.bucketed`);
    ``slow_periods``: workers have random ones, by parameters of the model. ``segment``: bytes of a
    message that pass the link of the one server at a time, of a message drawn at random, as over
    TCP (64 KiB with segmentation offload); without it all share the links equally.

    DataError E0840 to E0843, and those of :func:`spn.traces.read` and :func:`spn.traces.steps`;
    ValueError for numbers out of range.
    """
    for name, value, known in (
        ("mechanism", mechanism, MECHANISMS),
        ("detail", detail, DETAILS),
        ("distributions", distributions, DISTRIBUTIONS),
    ):
        one_of(name, value, known)
    if workers < 1 or shards < 1 or (bound or 0) < 0 or not 0 <= threshold <= 1:
        raise ValueError("workers and shards are at least 1, bound at least 0, threshold a share")
    for name, changed, mechanisms in (
        ("shards", shards != 1, SERVED),
        ("placement", placement != "round-robin", SERVED),
        ("order", order != "auto", SERVED),
        ("bandwidth_up", bandwidth_up is not None, SERVED),
        ("bound", bound is not None, ("ssp",)),
        ("bucket", bucket is not None, COLLECTIVES),
    ):
        if changed and mechanism not in mechanisms:
            raise make_error(
                DataError,
                "E0842",
                f"{name} has no effect on {mechanism}",
                help=f"it applies to {', '.join(mechanisms)}",
            )
    trace = source if isinstance(source, Trace) else read(source)
    recorded = step_graph(trace, sizes=sizes, free=free)
    (down, up, latency), doubts = _links(trace, recorded, bandwidth, bandwidth_up, delay)
    recorded = _rest_of_step(trace, recorded, down, up, latency)
    order, notes = _order(order, recorded)
    plan = Plan(
        mechanism=mechanism,
        workers=workers,
        shards=shards,
        order=order,
        placement=placement,
        threshold=threshold,
        distributions=distributions,
        bandwidth=down,
        bandwidth_up=up,
        delay=latency,
        bound=3 if bound is None else bound,
        batch=batch,
        moved=recorded.size(up=True),
        slow_periods=slow_periods,
        segment=_segment(segment, mechanism, shards),
    )
    fitting = _for_mechanism(recorded, plan, _value("bucket", "bytes", bucket))
    graph = ordered(contract(fitting, threshold), order)
    alone = course(graph, down, _upwards(plan), delay=_delay(plan))
    own = (
        fitting is recorded
        and bandwidth is bandwidth_up is delay is None
        and _as_traced(plan, recorded)
    )
    text = written(plan, detail, graph, alone, _origin(trace), own=own)
    return Built(
        text=format_source(Source("model", text)),
        plan=plan,
        graph=graph,
        recorded=recorded,
        alone=alone,
        bounds=_bounds(plan, graph),
        notes=(*notes, *doubts, *graph.notes),
    )


def _as_traced(plan: Plan, recorded: StepGraph) -> bool:
    """Whether a single worker of the model does what the traced one did."""
    return (
        plan.order == ("random" if recorded.varied else "recorded")
        and not recorded.exchange
        and not plan.gathered
    )


def _origin(trace: Trace) -> str:
    """Where a model is from, for its first lines."""
    origin, n = trace.origin, len(trace.parts)
    of = f"{n} files of " if n > 1 else ""
    return (
        f"{Path(origin.path).name} ({of}{origin.format}), SHA-256 {origin.sha256}"
        f"{' of the first' if n > 1 else ''}"
    )


def _value(name: str, kind: str, given: Given | None) -> float | None:
    """A quantity in base units from a number in these, or from text as in a model; ModelError where
    it is none.
    """
    if given is None or not isinstance(given, str):
        return None if given is None else float(given)
    (declared,) = declarations(parse(Source(f"<{name}>", f"param {name} : {kind} = {given}")))
    assert declared.default is not None
    return float(declared.default)


def _segment(given: Given | None, mechanism: str, shards: int) -> float:
    """Bytes, 0 for none; DataError E0842 where the net has no segments."""
    size = _value("segment", "bytes", given)
    if size is None:
        return 0.0
    if not size >= 1:
        raise ValueError("a segment has at least 1 B")
    if mechanism not in SEGMENTED or shards > 1:
        what = f"{shards} servers" if mechanism in SEGMENTED else mechanism
        raise make_error(
            DataError,
            "E0842",
            f"there is no model of segments for {what}",
            help=f"one server, and one of {', '.join(SEGMENTED)}",
        )
    return size


def _order(order: str, graph: StepGraph) -> tuple[str, tuple[str, ...]]:
    if order == "auto":
        if not graph.varied:
            return "recorded", ()
        return "random", (
            "the downloads came in different orders in different steps: their order is drawn at "
            "random",
        )
    one_of("order of transmission", order, ORDERS)
    return order, ()


# --- links ----------------------------------------------------------------------------------------


def _links(
    trace: Trace,
    graph: StepGraph,
    bandwidth: Given | None,
    bandwidth_up: Given | None,
    delay: Given | None,
) -> tuple[tuple[float, float, float], tuple[str, ...]]:
    """Capacity of downlink and uplink and the latency of a message, as given or as the trace tells;
    and what speaks against them.
    """
    rates = (
        _value("bandwidth", "bytes/s", bandwidth),
        _value("bandwidth_up", "bytes/s", bandwidth_up),
    )
    (down, up, latency), doubts = _capacities(trace, graph, *rates)
    own = _value("delay", "time", delay)
    return (down, up, latency if own is None else own), doubts


def _capacities(
    trace: Trace, graph: StepGraph, down: float | None, up: float | None
) -> tuple[tuple[float, float, float], tuple[str, ...]]:
    """Capacity of downlink and uplink and the latency of a message: those given, else fitted to the
    phases of transfers; and what speaks against them.
    """
    for name, value in (("bandwidth", down), ("bandwidth_up", up)):
        if value is not None and not (value > 0 and np.isfinite(value)):
            raise ValueError(f"{name} must be positive")
    if down is not None:
        return (down, up if up is not None else down, 0.0), ()
    if graph.exchange:
        (rate, latency), doubts = _ring(trace, graph)
        return (rate, up if up is not None else rate, latency), doubts
    told = receptions(trace)  # a sender's call returns once a buffer has taken the message
    found, worker = (
        phases(trace, steps(trace), among=told if told.any() else None),
        worker_node(trace),
    )
    towards = (found.target == worker) | ((found.target < 0) & (found.source != worker))
    fits = [_fitted(found.bytes[side], found.length_ns[side] / 1e9) for side in (towards, ~towards)]
    rates = [f[0] for f in fits if f is not None]
    if not rates:
        raise _unknown(trace)
    first = fits[0] or fits[1]
    second = fits[1] or fits[0]
    assert first is not None and second is not None
    return (first[0], up if up is not None else second[0], max(first[1], second[1])), ()


def _rest_of_step(
    trace: Trace, graph: StepGraph, down: float, up: float, delay: float
) -> StepGraph:
    """The graph, where only the sender tells of the uploads, with what its records do not show
    taken from the rest of the step: they end before the transfers do, and what the worker waits for
    them afterwards would count twice.
    """
    at_server = trace.node() != worker_node(trace)
    if graph.exchange or not graph.uploads or (receptions(trace) & at_server).any():
        return graph
    ends = np.array(
        [course(graph, down, up, delay=delay, step=i).end for i in range(len(graph.steps))]
    )
    return replace(graph, begin=np.maximum(graph.begin - np.maximum(ends - graph.steps, 0.0), 0.0))


def _fitted(sizes: Floats, seconds: Floats) -> tuple[float, float] | None:
    """Capacity and latency by the phases of at least half the largest bytes, None without any."""
    large = (sizes > 0) & (2 * sizes >= sizes.max(initial=0)) & (seconds > 0)
    if not large.any():
        return None
    link = fit_link(sizes[large].astype(float), seconds[large])
    if link.latency is not None and link.latency > LATENT * float(np.median(seconds[large])):
        return float(np.median(sizes[large] / seconds[large])), 0.0
    return (
        link.capacity,
        link.latency if link.latency is not None and link.latency >= CLOCK else 0.0,
    )


def _ring(trace: Trace, graph: StepGraph) -> tuple[tuple[float, float], tuple[str, ...]]:
    """Capacity and latency of the links of a ring: an all-reduce of b bytes over n ranks sends 2 (n
    - 1) / n b over each of them, and the least of its durations is what it takes when nobody is
    waited for: over all ranks where they are at hand, else over the steps, with a doubt, since a
    rank that is always ahead always waits.
    """
    together = rounds_of_rings(trace)
    if together is not None:
        link = fit_link(together.bytes, together.seconds)
        return (link.capacity, link.latency or 0.0), ()
    ranks = int(trace.group[trace.collective == Collective.ALL_REDUCE].max(initial=-1))
    timed = [m for m in graph.uploads if m.least > 0]
    if ranks < 2 or not timed:
        raise _unknown(trace)
    rounds = 2 * (ranks - 1)
    rate, latency = _of_one_rank(
        np.array([rounds / ranks * m.size for m in timed]), np.array([m.least for m in timed])
    )
    doubt = (
        f"the links, {rate / 1e6:.5g} MB/s, are fitted to the all-reduces of one rank, which "
        "include its waiting for the others; they may "
        "be faster: give their capacity (--bandwidth '100 Gbit/s') or the traces of all ranks"
    )
    return (rate, latency / rounds), (doubt,)


def _of_one_rank(sizes: Floats, seconds: Floats) -> tuple[float, float]:
    """Capacity and latency by the least durations of all-reduces. Where these hardly grow with the
    bytes, they show waiting: then the fastest of them tells what the capacity is at least.
    """
    try:
        link = fit_link(sizes, seconds)
    except DataError:  # the larger take less time
        link = None
    if link is None or (link.latency or 0.0) > LATENT * float(np.median(seconds)):
        return float((sizes / seconds).max()), 0.0
    return link.capacity, link.latency or 0.0


def _unknown(trace: Trace) -> SpnError:
    return make_error(
        DataError,
        "E0843",
        f"{trace.origin.path} does not tell the capacity of the links",
        help="give it: --bandwidth '10 Gbit/s' (in Python bandwidth=)",
    )


# --- the graph that a mechanism needs -------------------------------------------------------------


def _for_mechanism(graph: StepGraph, plan: Plan, bucket: float | None) -> StepGraph:
    """The graph with the transfers of the mechanism: collectives bring back what a server would
    send, in the opposite order since the last gradient is that of the first layer, and before all
    else since no record tells which operation needs it. Workers on their own exchange nothing, and
    update their parameters when all else is done. A collective takes ``bucket`` bytes of gradients
    together.
    """
    if plan.mechanism in APART:
        return _without_exchange(graph)
    if plan.collective and not graph.exchange:
        free = tuple(replace(o, needs=()) for o in graph.operations)
        graph = replace(graph, operations=free, downloads=(), exchange=True)
    if plan.served and graph.exchange:
        every = tuple(range(len(graph.uploads)))
        waiting = tuple(o if o.after else replace(o, needs=every) for o in graph.operations)
        downloads = tuple(replace(m, made=()) for m in reversed(graph.uploads))
        return replace(graph, operations=waiting, downloads=downloads, exchange=False)
    return graph if bucket is None or not plan.collective else bucketed(graph, bucket)


def _without_exchange(graph: StepGraph) -> StepGraph:
    operations = [replace(o, needs=()) for o in graph.operations]
    if graph.jobs:
        last = set(range(len(operations))) - {i for o in operations for i in o.after}
        samples = np.sum([j.samples for j in graph.jobs], axis=0)
        operations.append(Operation(name="update", samples=samples, after=tuple(sorted(last))))
    return replace(
        graph, operations=tuple(operations), downloads=(), uploads=(), jobs=(), exchange=True
    )


def _exchange(plan: Plan, size: float, startup: float) -> float:
    """Seconds of a collective of the plan's mechanism: of as many workers and links as the model
    has by default.
    """
    n = plan.workers
    if plan.mechanism == "hierarchical":
        per_node = min(PER_NODE, n)
        nodes = -(-n // PER_NODE)
        return form.hierarchical(
            size, nodes, per_node, plan.bandwidth, INSIDE * plan.bandwidth, startup
        )
    formula = {"tree": form.tree, "halving-doubling": form.halving_doubling}.get(
        plan.mechanism, form.ring
    )
    return formula(size, n, plan.bandwidth, startup)


def _upwards(plan: Plan) -> float:
    """Bytes of gradients that a worker alone sends in a second; of a collective, that all together
    add up.
    """
    return (
        1 / max(_exchange(plan, 1.0, 0.0), 1 / plan.bandwidth / MAX_TIMES)
        if plan.collective
        else plan.bandwidth_up
    )


def _delay(plan: Plan) -> float:
    return _exchange(plan, 0.0, plan.delay) if plan.collective else plan.delay


def _bounds(plan: Plan, graph: StepGraph) -> tuple[Bound, ...]:
    """What no schedule exceeds: the links of the server with most bytes, the work of the servers,
    and what each worker needs if nothing is shared. Mean times do for all of them, since a step
    ends with the longest of several paths, a convex function of its times.
    """
    down, up = plan.bandwidth, plan.bandwidth_up
    if not plan.served:
        moved = _exchange(plan, graph.size(up=True), 0.0)
        computing = course(replace(graph, uploads=(), jobs=()), down, up).end + sum(
            j.mean for j in graph.jobs
        )
        own = Bound(what="the workers, without communication", steps=plan.workers / computing)
        return (
            (own, Bound(what="the exchange of gradients", steps=plan.workers / moved))
            if moved > 0
            else (own,)
        )
    single = plan.shards == 1 and plan.order != "random"
    alone = course(graph, down, up, delay=plan.delay).end if single else least(graph, down, up)
    found = [Bound(what="the workers, each alone", steps=plan.workers / alone)]
    server = placed(graph, plan.shards, plan.placement)
    for what, messages, rate in (
        ("downlink of a server", graph.downloads, down),
        ("uplink of a server", graph.uploads, up),
    ):
        loads = [sum(m.size for m in messages if server[m.name] == s) for s in range(plan.shards)]
        if max(loads) > 0:
            found.append(Bound(what=what, steps=rate / max(loads)))
    work = sum(j.mean for j in graph.jobs)
    if work > 0:
        rounds = plan.workers if plan.barrier else 1
        found.append(Bound(what="updates at the servers", steps=rounds * plan.shards / work))
    return tuple(found)
