"""The whole text of a generated model: where it comes from, its parameters, links and servers, the
workers, and what is asked of it.
"""

from __future__ import annotations

from dataclasses import replace

from spn.core.model import RECORDED_STEPS
from spn.sgd.joinnet import dropped, joined, parameters, race_begins
from spn.sgd.opgraph import Course, StepGraph
from spn.sgd.opnet import Worker, arcs, arrived, worker
from spn.sgd.phasenet import phases_of
from spn.sgd.plan import Plan, distribution, duration
from spn.sgd.transmission import placed

TITLES = {
    "async-ps": "Asynchronous SGD with parameter servers",
    "sync-ps": "Synchronous SGD with parameter servers",
    "ssp": "SGD with parameter servers and bounded staleness",
    "backup-workers": "Synchronous SGD with parameter servers and backup workers",
    "k-async": "K-async SGD with parameter servers",
    "k-batch": "K-batch-async SGD with parameter servers",
    "all-reduce": "Synchronous SGD with a ring all-reduce",
    "tree": "Synchronous SGD with an all-reduce along a binomial tree",
    "halving-doubling": "Synchronous SGD with an all-reduce by halving and doubling",
    "hierarchical": "Synchronous SGD with a hierarchical all-reduce",
    "local-sgd": "Local SGD, averaged by a ring all-reduce after some steps",
    "gossip": "Pairwise gossip (AD-PSGD)",
}
MOST = 256  # workers, as a range of the parameter
WITHIN = 3.0  # standard errors of the traced step
MIN_WITHIN = 0.02


def written(
    plan: Plan, detail: str, graph: StepGraph, alone: Course, source: str, *, own: bool
) -> str:
    """The text of the model. ``alone``: the course of the undisturbed step. ``source`` says where
    the graph is from; ``own``: the trace is of one worker with these links and this order, so that
    its step is what the model must give back.
    """
    server = (
        placed(graph, plan.shards, plan.placement)
        if plan.served
        else {m.name: 0 for m in graph.uploads}
    )
    if detail == "coarse":
        graph, server = phases_of(graph, alone, server, plan.shards)
        plan = replace(plan, order="recorded")
    body = _net(plan, worker(plan, graph, server))
    return (
        "\n".join(
            [
                *_head(plan, detail, graph, source),
                *_parameters(plan, len(graph.steps)),
                *body,
                *_questions(plan, graph, own),
            ]
        )
        + "\n"
    )


def _head(plan: Plan, detail: str, graph: StepGraph, source: str) -> list[str]:
    how = (
        "operation by operation and tensor by tensor"
        if detail == "fine"
        else "in phases that overlap"
    )
    lines = [
        f"/// {TITLES[plan.mechanism]}, {how}.",
        "///",
        f"/// Made from {len(graph.steps)} steps in {source}.",
    ]
    if detail == "fine":
        total = sum(len(o.members) for o in graph.operations)
        lines.append(
            f"/// {total} operations, merged into {len(graph.operations)} by joining those below "
            f"{100 * plan.threshold:g} % of a step "
            "to their neighbours."
        )
    else:
        lines += _corrections(graph)
    if plan.served:
        where = plan.placement if isinstance(plan.placement, str) else "as given"
        lines.append(
            f"/// Downloads in {plan.order} order; {plan.shards} "
            f"server{'s' if plan.shards > 1 else ''}, tensors {where}."
        )
    imports = (
        ['import "library/ops.spn" as O']
        if graph.jobs or plan.mechanism in ("ssp", "backup-workers")
        else []
    )
    parts = plan.waiting and plan.mechanism not in ("backup-workers", "k-batch")
    more = (
        *(['import "library/sgd.spn" as S'] if parts else []),
        *(['import "library/tcp.spn" as T'] if plan.segment else []),
    )
    return [*lines, *imports, *more, ""]


def _corrections(graph: StepGraph) -> list[str]:
    """What the overlap in the undisturbed step makes of its phases."""

    def size(name: str) -> str:
        return (
            f"{sum(m.size for m in (*graph.downloads, *graph.uploads) if m.name.split()[0] == name) / 1e6:.4g} "
            "MB"
        )

    early, middle, late = (duration(o.mean) for o in graph.operations)
    return [
        "/// What overlaps, from the course of an undisturbed step:",
        f"/// - `head`, {size('head')}, comes before anything is computed; `rest`, "
        f"{size('rest')}, beside the `early` work, {early};",
        f"/// - the `middle` work takes {middle};",
        f"/// - `first`, {size('first')}, leaves beside the `late` work, {late}; `last`, "
        f"{size('last')}, after all work.",
    ]


def _parameters(plan: Plan, steps: int) -> list[str]:
    up = "bandwidth" if plan.bandwidth_up == plan.bandwidth else f"{plan.bandwidth_up:.9g} B/s"
    lines = [f"param workers : count = {plan.workers} in 1..{max(MOST, plan.workers)}"]
    if not plan.served:
        lines.append(
            f"param bandwidth : bytes/s = {plan.bandwidth:.9g} B/s  // of every worker's network "
            "interface"
        )
    else:
        lines.append(
            f"param bandwidth : bytes/s = {plan.bandwidth:.9g} B/s  // from a server to the workers"
        )
        lines.append(f"param bandwidth_up : bytes/s = {up}  // from the workers to a server")
    if plan.segment:
        lines.append(
            f"param segment : bytes = {plan.segment:.9g} B  // of a message that pass a link at "
            "a time, whose turn is drawn at random"
        )
    lines.append(
        f"param delay : time = {duration(plan.delay) if plan.delay else '0 s'}  // of a message, "
        "besides its share of the links"
    )
    lines.append("param slowest : number = 1  // how many times as long the last worker computes")
    if plan.slow_periods:
        lines.append(
            "param slow_every : time = 1 min  // mean time until a worker has a slow period"
        )
        lines.append("param slow_for : time = 10 s  // mean length of slow periods")
        lines.append(
            "param slow_factor : number = 2  // how many times as long everything takes in them"
        )
    lines += parameters(plan.mechanism, plan.bound)
    if plan.batch is not None:
        lines.append(f"param batch : count = {plan.batch}  // examples in a step")
    lines.append(
        f"param {RECORDED_STEPS} : count = {steps}  // for the warning about extrapolated tails"
    )
    return [*lines, ""]


def _questions(plan: Plan, graph: StepGraph, own: bool) -> list[str]:
    done = "w[i].finish"
    lines = [
        "",
        "/// Steps of single workers."
        if not plan.barrier
        else "/// Steps of single workers, one of each in every round.",
    ]
    lines.append(f"measure steps = sum(throughput({done}) for i in 1..workers)")
    if plan.batch is not None:
        lines.append("measure examples = batch * steps")
    lines.append("measure step = workers / steps")
    use = "P(#{} == 0)" if plan.segment else "utilisation({})"
    lines += [f"measure `{name} used` = {use.format(link)}" for name, link in _links(plan, graph)]
    if own:
        lines += ["", "// the trace's own step, with one worker"]
        n, mean = len(graph.steps), float(graph.steps.mean())
        spread = WITHIN * float(graph.steps.std(ddof=1)) / n**0.5 / mean if n > 1 else 0.0
        lines.append(
            f"expect step == {duration(mean)} within {100 * max(MIN_WITHIN, spread):.3g} % where "
            "workers = 1"
        )
    return lines


def _links(plan: Plan, graph: StepGraph) -> list[tuple[str, str]]:
    """The links whose use is asked for: what they are called, and which they are."""
    if plan.served:
        names = [f"{side}_{s + 1}" for s in range(plan.shards) for side in ("down", "up")]
        return [(name, name) for name in names]
    if plan.mechanism == "gossip":
        return [("card", "card[1].tx")]
    return [("ring", "ring")] if graph.uploads or plan.mechanism == "local-sgd" else []


# --- the net --------------------------------------------------------------------------------------


def _net(plan: Plan, w: Worker) -> list[str]:
    formal, actual = _shared(plan, w)
    inside = _inside(plan, w)
    lines = _surroundings(plan, w)
    head = f"component worker({formal}slow : number) {{"
    use = f"use worker w[i in 1..workers]({actual}slow = if(i == workers, slowest, 1))"
    return [*lines, head, *(f"  {line}" for line in inside), "}", "", use, *joined(w)]


def _shared(plan: Plan, w: Worker) -> tuple[str, str]:
    """What a worker shares with the rest of the net: the component's parameters and the
    arguments.
    """
    names: dict[str, str] = {}
    if plan.served:
        for s in range(plan.shards):
            names |= dict.fromkeys(
                (f"down_{s + 1}", f"up_{s + 1}"), "place" if plan.segment else "link"
            )
        if plan.segment:
            names |= {"pulls": "place", "pushes": "place"}
        if plan.mechanism == "backup-workers":
            names["gather"] = "transition"
        elif plan.barrier and not plan.gathered:
            names |= {arrived(n): "place" for n in range(len(w.jobs))}
        elif not plan.barrier:
            names |= {f"free_{s + 1}": "place" for s in sorted({s for s, _ in w.jobs})}
    return "".join(f"{name} : {kind}, " for name, kind in names.items()), "".join(
        f"{name}, " for name in names
    )


def _surroundings(plan: Plan, w: Worker) -> list[str]:
    """Links and servers."""
    if plan.mechanism == "gossip":
        return []
    if not plan.served:
        return [
            "link ring(capacity = bandwidth)  // all links are equally busy: one stands for all",
            "",
        ]
    lines = (
        [
            "place down_1 = 1, up_1 = 1  // the directions of the server's link, when nothing "
            "passes",
            "place pulls, pushes",
        ]
        if plan.segment
        else []
    )
    for s in range(0 if plan.segment else plan.shards):
        lines += [
            f"link down_{s + 1}(capacity = bandwidth)",
            f"link up_{s + 1}(capacity = bandwidth_up)",
        ]
    lines += [
        f"place free_{s + 1} = 1  // server {s + 1}, when it applies nothing"
        for s in sorted({s for s, _ in w.jobs})
    ]
    if plan.barrier and w.jobs:
        lines += ["place applied", *(f"place {arrived(n)}" for n in range(len(w.jobs)))]
    return [*lines, *(race_begins(w) if plan.mechanism == "backup-workers" else []), ""]


def _inside(plan: Plan, w: Worker) -> list[str]:
    """The statements of the worker's component: its places, the begin and end of a step, and what
    lies between.
    """
    jobs = [] if plan.barrier else _own_jobs(plan, w)
    tokens = {"idle": "1", "ended": "", **({"waiting": ""} if plan.waiting else {})}
    if plan.mechanism == "ssp":
        tokens |= {"credit": "bound + 1", "passed": ""}
    if plan.collective and w.jobs:
        tokens["free"] = "1"
    tokens |= {p: str(n) if n else "" for p, n in w.places.items()}
    if not plan.barrier:
        tokens |= {arrived(n): "" for n in range(len(w.jobs))}
    if plan.slow_periods:
        tokens |= {"well": "1", "ill": ""}
    lines = _places(tokens)
    if plan.slow_periods:
        lines.append("timed fall : well -> ill ~ exp(mean = slow_every)  servers 1")
        lines.append("timed rise : ill -> well ~ exp(mean = slow_for)  servers 1")
    if plan.shards > 1:
        lines += [
            "link rx(capacity = bandwidth)  // of the worker's own",
            "link tx(capacity = bandwidth_up)",
        ]
    credit = ", credit" if plan.mechanism == "ssp" else ""
    start = f"begin : idle{credit} -> {arcs(w.begins)}"
    begin = w.graph.begin
    if begin.mean() > 0:
        w.timed.append("begin")
        lines.append(f"timed {start} ~ {w.work(begin)}")
    else:  # before any message that waits for its connection
        lines.append(f"immediate {start}  priority {len(w.graph.uploads) + 1}")
    lines += [*w.lines, *jobs]
    after = "waiting" if plan.waiting else "idle, passed" if plan.mechanism == "ssp" else "idle"
    # before those who have finished draw who is in the update
    first = "  priority 2" if plan.mechanism == "k-async" else ""
    lines.append(
        f"immediate finish : {f'{w.ended}*' if w.ended > 1 else ''}ended -> {after}{first}"
    )
    return [*lines, *([dropped(w)] if plan.mechanism == "backup-workers" else [])]


def _places(tokens: dict[str, str]) -> list[str]:
    """Declarations of places, as many to a line as fit."""
    lines, row = [], ""
    for name, count in tokens.items():
        entry = f"{name} = {count}" if count else name
        if row and len(row) + len(entry) > 120:
            lines.append(f"place {row}")
            row = ""
        row = f"{row}, {entry}" if row else entry
    return [*lines, f"place {row}"]


def _own_jobs(plan: Plan, w: Worker) -> list[str]:
    """The updates that each worker's gradients ask for on their own."""
    lines = (
        [
            "// updates, in a queue at the server"
            if not plan.collective
            else "// updates, one at a time"
        ]
        if w.jobs
        else []
    )
    for n, (s, job) in enumerate(w.jobs):
        free = "free" if plan.collective else f"free_{s + 1}"
        lines.append(
            f"use O.job update_{n + 1}({free}, {arrived(n)}, {w.end()}, {len(job.uploads)}, "
            f"{distribution(job.samples, plan.distributions)})"
        )
    return lines
