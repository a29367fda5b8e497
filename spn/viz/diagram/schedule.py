"""One step of a pipeline as a Gantt chart, which shows the order that a folded diagram hides."""

from __future__ import annotations

import math
from dataclasses import replace

from spn.core.distributions.deterministic import Deterministic
from spn.core.model import Model
from spn.core.net.model import Net, Timed
from spn.simulation.timeline import record_activities
from spn.viz.diagram.model import Bar, Diagram, Frame
from spn.viz.diagram.replicas import indices, strip_indices

# Components of models/library/pipeline.spn.
STAGE = "Stage"
CHANNEL = "Channel"


def _list_bars(net: Net) -> tuple[Bar, ...]:
    """Run a net with its mean delays, and return the first firing of each operation of a stage.

    The stages are the instances of the component ``Stage``. If they have several
    indices, the last is the number of the stage, and the others select the first replica.
    """
    transitions = [
        replace(t, distribution=Deterministic(value=t.distribution.mean()))
        if isinstance(t, Timed)
        else t
        for t in net.transitions
    ]
    model = Model(name=net.name, net=replace(net, transitions=tuple(transitions), folding=None))
    owners = {name: instance for instance in net.instances for name in instance.transitions}
    spans: dict[str, tuple[float, float]] = {}
    for k, start, end in zip(*record_activities(model, math.inf, 0, len(transitions)), strict=True):
        if end > start and (name := transitions[k].name) in owners:
            spans.setdefault(name, (start, end))
    bars = []
    first: tuple[int, ...] | None = None
    for name, (start, end) in sorted(spans.items(), key=lambda item: indices(item[0])):
        instance = owners[name]
        numbers = indices(instance.name)
        if instance.component == STAGE and first in (None, numbers[:-1]):
            first = numbers[:-1]
            lane = " ".join([strip_indices(instance.name), *map(str, numbers[-1:])])
            operation = name.removeprefix(f"{instance.name}.")
            label = ",".join(map(str, indices(operation)))
            bars.append(Bar(lane, strip_indices(operation), label, start, end))
    return tuple(bars)


def show_one_stage(diagram: Diagram, net: Net) -> Diagram:
    """Add the schedule to a diagram, and shrink each channel between the stages to one place."""
    groups: dict[Frame | int, list[int]] = {}
    for n, node in enumerate(diagram.nodes):
        channel = next((frame for frame in node.frames if frame.note == CHANNEL), n)
        groups.setdefault(channel, []).append(n)
    nodes = []
    for key, members in groups.items():
        node = diagram.nodes[members[0]]
        if isinstance(key, Frame):
            parts = (diagram.nodes[n] for n in members)
            delays = (
                f"{x.label}: {x.notes[0]}" for x in parts if x.kind == "transition" and x.notes
            )
            node = replace(
                node, label=f"{key.title} : {CHANNEL}", notes=(*delays,), frames=(), tokens=0
            )
        nodes.append(node)
    number = {n: k for k, members in enumerate(groups.values()) for n in members}
    lines = (
        replace(x, transition=number[x.transition], place=number[x.place]) for x in diagram.lines
    )
    outer = tuple(line for line in lines if line.transition != line.place)
    return replace(diagram, nodes=tuple(nodes), lines=outer, schedule=_list_bars(net))
