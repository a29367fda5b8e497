"""The operation graph of a step as text of the model language: the component of a worker, operation
by operation and tensor by tensor.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cache

from spn.lang.keywords import RESERVED
from spn.sgd.opgraph import Floats, Job, Message, StepGraph, ancestors, merged_jobs
from spn.sgd.plan import Plan, distribution

_PLAIN = re.compile(r"[A-Za-z][A-Za-z0-9_]*\Z")
_AROUND = re.compile(
    r"^void |\(anonymous namespace\)::|^autograd::engine::evaluate_function: "
    r"|^gradients/|/tuple/control_dependency(_\d+)?$"
)
_LONGEST = 60  # letters of a name
_OWN = (
    "idle",
    "ended",
    "begin",
    "finish",
    "waiting",
    "credit",
    "passed",
    "free",
    "rx",
    "tx",
    "gather",
    "well",
    "ill",
    "fall",
    "rise",
)
SLOWED = "  speed if(#ill > 0, 1 / slow_factor, 1)"


@cache
def short(name: str) -> str:
    """A recorded name without templates, arguments and the words around it, so that it can be read.
    Its number in the step stays.
    """
    body, mark, count = name.partition(" #")
    body = re.split(r"[<(\n]", _AROUND.sub("", body))[0].strip() or body.split("\n")[0]
    body = body if len(body) <= _LONGEST else "…" + body[-_LONGEST:]
    return body.replace("`", "'") + mark + count


def quoted(name: str) -> str:
    """A name as it stands in a model: in backquotes where it is no plain word."""
    return name if _PLAIN.match(name) and name not in RESERVED else f"`{name}`"


@dataclass(frozen=True, slots=True, kw_only=True)
class _Send:
    """A message of the component: its name, what it waits for, where its arrival puts tokens, and
    its bytes.
    """

    name: str
    ready: list[str]
    outputs: list[str]
    size: int


@dataclass(slots=True)
class Worker:
    """The component of a worker under construction.

    ``server``: the server (from 0) of every tensor; ``jobs``: the updates, each with its server.
    ``places`` with their tokens, ``timed``: the names of its transitions with a delay, ``begins``:
    the places that the begin of a step fills, ``ended``: how many tokens are in `ended` at its end.
    ``exchanges``: of an all-reduce, for each collective the place that it takes a token from, and
    those where it puts some, in every worker.
    """

    plan: Plan
    graph: StepGraph
    server: Mapping[str, int]
    jobs: list[tuple[int, Job]]
    names: set[str] = field(default_factory=lambda: set(_OWN))
    places: dict[str, int] = field(default_factory=dict)
    lines: list[str] = field(default_factory=list)
    timed: list[str] = field(default_factory=list)
    begins: list[str] = field(default_factory=list)
    ended: int = 0
    exchanges: list[tuple[str, list[str]]] = field(default_factory=list)

    def name(self, wanted: str) -> str:
        """A name that is not given yet: of two that are equal the second gets a number."""
        found, n = wanted, 1
        while found in self.names:
            n += 1
            found = f"{wanted} ({n})"
        self.names.add(found)
        return found

    def place(self, wanted: str, tokens: int = 0) -> str:
        found = quoted(self.name(wanted))
        self.places[found] = tokens
        return found

    def work(self, samples: Floats) -> str:
        """The distribution of something that the worker computes, with its pace."""
        return (
            f"scale({distribution(samples, self.plan.distributions)}, slow)  servers "
            f"1{SLOWED if self.plan.slow_periods else ''}"
        )

    def end(self) -> str:
        """The place for what nothing in the step waits for but its end."""
        self.ended += 1
        return "ended"


def worker(plan: Plan, graph: StepGraph, server: Mapping[str, int]) -> Worker:
    """Everything that a worker does in a step, between the place `idle` and the places that the
    mechanism waits for. ``server`` tells the server (from 0) of every message.
    """
    w = Worker(plan, graph, server, _jobs(plan, graph, server))
    for n in range(len(w.jobs)):
        w.names.add(arrived(n))
    names = [w.name(short(o.name)) for o in graph.operations]
    tensors = [w.name(short(m.name)) for m in graph.downloads]
    gradients = [w.name(short(m.name)) for m in graph.uploads]
    inputs, of_operation, of_download, of_upload = _edges(w, names, tensors, gradients)
    gets = [
        _Send(
            name=w.name(f"get {tensors[k]}"),
            ready=[],
            outputs=of_download[k] or [w.end()],
            size=m.size,
        )
        for k, m in enumerate(graph.downloads)
    ]
    _downloads(w, gets)
    _operations(w, names, inputs, of_operation)
    if plan.collective:
        _exchanges(w, gradients, of_upload)
    else:
        sends = [
            _Send(
                name=w.name(f"send {gradients[k]}"),
                ready=of_upload[k],
                outputs=_arrival(w, k),
                size=m.size,
            )
            for k, m in enumerate(graph.uploads)
        ]
        _uploads(w, sends)
    return w


def arrived(n: int) -> str:
    """The place where the tensors of an update gather."""
    return f"arrived_{n + 1}"


# --- updates --------------------------------------------------------------------------------------


def _jobs(plan: Plan, graph: StepGraph, server: Mapping[str, int]) -> list[tuple[int, Job]]:
    """The updates of every server, in order, those too short to matter put together. An update of
    tensors on several servers is done by each of these in proportion to their bytes.
    """
    least = plan.threshold * float(graph.steps.mean())
    found: list[tuple[int, Job]] = []
    for s in range(1 if plan.collective else plan.shards):
        own = [
            part
            for job in graph.jobs
            if (part := _share(job, graph.uploads, server, s)) is not None
        ]
        found += [(s, job) for job in merged_jobs(own, least)]
    return found


def _share(job: Job, uploads: Sequence[Message], server: Mapping[str, int], s: int) -> Job | None:
    here = tuple(k for k in job.uploads if server[uploads[k].name] == s)
    if not here:
        return None
    share = sum(uploads[k].size for k in here) / sum(uploads[k].size for k in job.uploads)
    return replace(job, uploads=here, samples=job.samples * share)


def _arrival(w: Worker, k: int) -> list[str]:
    """Where the arrival of an upload puts tokens: where its updates wait; and where the worker does
    not wait for these itself, to the end of the step.
    """
    if w.plan.gathered:
        return [w.end()]
    places = [arrived(n) for n, (_, job) in enumerate(w.jobs) if k in job.uploads]
    return [*places, w.end()] if w.plan.barrier or not places else places


# --- operations -----------------------------------------------------------------------------------


def _edges(
    w: Worker, names: Sequence[str], tensors: Sequence[str], gradients: Sequence[str]
) -> tuple[list[list[str]], list[list[str]], list[list[str]], list[list[str]]]:
    """A place for each dependency: the inputs of the operations, the outputs of these and of the
    downloads, the inputs of the uploads.
    """
    graph = w.graph
    uses = Counter(j for o in graph.operations for j in o.after) + Counter(
        j for m in graph.uploads for j in m.made
    )
    wanted = Counter(k for o in graph.operations for k in o.needs)
    inputs: list[list[str]] = []
    of_operation: list[list[str]] = [[] for _ in names]
    of_download: list[list[str]] = [[] for _ in tensors]
    for i, o in enumerate(graph.operations):
        own = []
        for j in o.after:
            own.append(
                w.place(f"{names[j]} done" if uses[j] == 1 else f"{names[j]} for {names[i]}")
            )
            of_operation[j].append(own[-1])
        for k in o.needs:
            own.append(
                w.place(f"{tensors[k]} here" if wanted[k] == 1 else f"{tensors[k]} for {names[i]}")
            )
            of_download[k].append(own[-1])
        if not own:
            own.append(w.place(f"{names[i]} may begin"))
            w.begins.append(own[0])
        inputs.append(own)
    of_upload: list[list[str]] = []
    for m, gradient in zip(graph.uploads, gradients, strict=True):
        made = [
            w.place(f"{gradient} made" if len(m.made) == 1 else f"{gradient} made by {names[j]}")
            for j in m.made
        ]
        for j, place in zip(m.made, made, strict=True):
            of_operation[j].append(place)
        of_upload.append(made)
    return inputs, of_operation, of_download, of_upload


def _operations(
    w: Worker, names: Sequence[str], inputs: Sequence[list[str]], outputs: Sequence[list[str]]
) -> None:
    w.lines.append("// what the worker computes")
    for o, name, before, after in zip(w.graph.operations, names, inputs, outputs, strict=True):
        merged = f"  // {len(o.members)} operations" if len(o.members) > 1 else ""
        arcs = f"{', '.join(before)} -> {', '.join(after or [w.end()])}"
        w.timed.append(quoted(name))
        w.lines.append(f"timed {quoted(name)} : {arcs} ~ {w.work(o.samples)}{merged}")


# --- messages -------------------------------------------------------------------------------------


def _downloads(w: Worker, gets: Sequence[_Send]) -> None:
    chance = w.plan.order == "random"
    for s in range(w.plan.shards):
        own = [g for g, m in zip(gets, w.graph.downloads, strict=True) if w.server[m.name] == s]
        if own:
            w.lines.append(
                f"// what server {s + 1} sends, "
                f"{'in random order' if chance else 'one after another'}"
            )
            if chance and len(own) > 1:
                _by_turns(w, own, s, up=False)
            else:
                _in_order(w, own, s, up=False)


def _uploads(w: Worker, sends: Sequence[_Send]) -> None:
    for s in range(w.plan.shards):
        own = [k for k, m in enumerate(w.graph.uploads) if w.server[m.name] == s]
        if own:
            w.lines.append(f"// what server {s + 1} is sent, one after another")
            if made_in_order(w.graph, own):
                _in_order(w, [sends[k] for k in own], s, up=True)
            else:
                _by_turns(w, [sends[k] for k in own], s, up=True)


def _in_order(w: Worker, sends: Sequence[_Send], s: int, up: bool) -> None:
    """Messages of one connection, each after the one before."""
    turn = [w.place(f"{sends[0].name} next")]
    w.begins += turn
    for i, message in enumerate(sends):
        following = [w.place(f"{sends[i + 1].name} next")] if i + 1 < len(sends) else []
        _transfer(w, message, [*turn, *message.ready], [*following, *message.outputs], s, up)
        turn = following


def _by_turns(w: Worker, sends: Sequence[_Send], s: int, up: bool) -> None:
    """Messages of one connection, a token that one of them takes: downloads at random; of uploads
    that wait, the one that is usually made first.
    """
    wire = w.place(f"{'up' if up else 'down'}_{s + 1} free", tokens=1)
    for i, message in enumerate(sends):
        ready = message.ready or [w.place(f"{message.name} asked")]
        w.begins += [] if message.ready else ready
        sending = w.place(f"{message.name} sending")
        priority = f"  priority {len(sends) - i}" if up else ""
        w.lines.append(
            f"immediate {quoted(w.name(f'{message.name} begins'))} : {wire}, {', '.join(ready)} "
            f"-> {sending}{priority}"
        )
        _transfer(w, message, [sending], [wire, *message.outputs], s, up)


def _transfer(
    w: Worker, message: _Send, inputs: Sequence[str], outputs: Sequence[str], s: int, up: bool
) -> None:
    if w.plan.segment:
        _in_segments(w, message, inputs, outputs, up)
        return
    w.timed.append(quoted(message.name))
    links = f"{'up' if up else 'down'}_{s + 1}" + (
        "" if w.plan.shards == 1 else ", tx" if up else ", rx"
    )
    w.lines.append(
        f"timed {quoted(message.name)} : {', '.join(inputs)} -> {arcs(outputs)} ~ {message.size} "
        f"B over {links}  latency delay"
    )


def _in_segments(
    w: Worker, message: _Send, inputs: Sequence[str], outputs: Sequence[str], up: bool
) -> None:
    """A message of which segments take turns with those of others on the link of the only server.
    What goes before and after it has a priority, since the draws of segments and updates follow.
    """
    asked, whole = inputs[0], outputs[0]
    if len(inputs) > 1:
        asked = w.place(f"{message.name} ready")
        w.lines.append(
            f"immediate {quoted(w.name(f'{message.name} is ready'))} : {', '.join(inputs)} -> "
            f"{asked}  priority 3"
        )
    if len(outputs) > 1:
        whole = w.place(f"{message.name} whole")
        w.lines.append(
            f"immediate {quoted(w.name(f'{message.name} is whole'))} : {whole} -> "
            f"{arcs(outputs)}  priority 3"
        )
    way = "up_1, pushes, pulls" if up else "down_1, pulls, pushes"
    rate = "bandwidth_up" if up else "bandwidth"
    w.lines.append(
        f"use T.message {quoted(message.name)}({asked}, {whole}, {way}, {message.size} B, "
        f"segment, {rate}, delay)"
    )


def arcs(places: Iterable[str]) -> str:
    """Arcs to places, those to one place as one."""
    return ", ".join(p if n == 1 else f"{n}*{p}" for p, n in Counter(places).items())


def _exchanges(w: Worker, gradients: Sequence[str], ready: Sequence[list[str]]) -> None:
    """The places between a worker and the collectives, which belong to all workers together."""
    for k, (name, made) in enumerate(zip(gradients, ready, strict=True)):
        own = made or [w.place(f"{name} asked")]
        w.begins += [] if made else own
        if len(own) > 1:
            whole = w.place(f"{name} ready")
            w.lines.append(
                f"immediate {quoted(w.name(f'{name} is ready'))} : {', '.join(own)} -> {whole}"
            )
            own = [whole]
        w.exchanges.append((own[0], _arrival(w, k)))


def made_in_order(graph: StepGraph, uploads: Sequence[int]) -> bool:
    """Whether each upload is made by what follows all that made the ones before it, so that the
    order does not depend on times.
    """
    above = ancestors(graph)
    before = 0
    for k in uploads:
        own = sum(1 << j for j in graph.uploads[k].made)
        reach = own
        for j in graph.uploads[k].made:
            reach |= above[j]
        if before & ~reach:
            return False
        before |= own
    return True
