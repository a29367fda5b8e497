"""Overlay of results, or of the way of the gradients, on a diagram.

:mod:`spn.viz.diagram.quantities` chooses the measures for each node and arc, and
:mod:`spn.viz.diagram.readings` computes and formats them. Here they become labels and colours: the
colour of a queue shows its mean tokens, a halo shows utilisation, and arc width shows throughput.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import product
from typing import Final

from spn.core.errors import AnalysisError
from spn.core.expr.nodes import Node as Expression
from spn.core.formatting import shorten
from spn.core.model import Model
from spn.core.net.model import FLUSH, INPUT, ArcKind
from spn.core.net.names import get_array, get_arrays
from spn.core.result import Estimate
from spn.routes.gradients.description import describe_route
from spn.routes.gradients.flow import explain_obstacle, find_question, trace_gradients
from spn.viz.diagram.model import Diagram, Footnote, Frame, Legend, Line, Node
from spn.viz.diagram.quantities import WHOLE_POOL, Copies, Part, Quantities, Unit
from spn.viz.diagram.readings import (
    DOUBTFUL,
    MARKS,
    Formatter,
    Solver,
    are_alike,
    compute_labels,
    find_span,
)

MAX_LABEL: Final = 26  # characters; a longer label leaves its throughput to the tooltip
MAX_MEASURE: Final = 120  # characters of a measure in a tooltip
DISCARD_LABEL: Final = "discard"


def with_results(diagram: Diagram, model: Model, solve: Solver) -> Diagram:
    """Annotate a diagram with long-run averages computed by ``solve``."""
    return _Overlay(diagram, model, solve).build()


class _Overlay:
    def __init__(self, diagram: Diagram, model: Model, solve: Solver) -> None:
        self.diagram = diagram
        self.model = model
        self.quantities = Quantities(diagram, model)
        measures = self.quantities.measures
        self.result = compute_labels(
            replace(
                model, measures=tuple(measures.values()), expectations=(), properties=(), sweeps=()
            ),
            solve,
        )
        self.formatter = Formatter(model, self.result.measures)
        self.estimates = {x: self.result.measures[m.name] for x, m in measures.items()}
        is_explained = self.result.growing_places or not self.formatter.is_complete()
        if not (
            self.result.converged or is_explained
        ):  # The doubt concerns no value in particular.
            self.estimates = {x: replace(e, is_provisional=True) for x, e in self.estimates.items()}
        self.has_ended = self.result.converged and not self.formatter.highest_rate
        lengths = [e.value for copies in self.quantities.queues for e in self._read(copies)]
        # A queue that is nearly always empty must not be dark for want of a longer one.
        self.longest_queue = max([1.0, *filter(math.isfinite, lengths)])
        if math.inf in lengths:  # Reserve the darker half of the scale, so that these stand out.
            self.longest_queue *= 2
        flows = [self._find_highest(copies) for copies in self.quantities.arcs if copies]
        self.widest_arc = max(flows, default=0.0)

    def build(self) -> Diagram:
        # The results take over the colours and the widths of the lines.
        nodes = tuple(
            replace(self._annotate_node(k, node), is_added=False, added_notes=())
            for k, node in enumerate(self.diagram.nodes)
        )
        lines = tuple(map(self._annotate_arc, self.diagram.lines, self.quantities.arcs))
        remarks = [f"method {self.result.method}"]
        for p in self.model.parameters:
            if p.name == self.model.size_parameter:
                remarks.insert(0, f"{p.name} = {p.value}")
        if self.has_ended:
            remarks.append("the net comes to an end")
        legend = Legend(
            self.formatter.format_limit(self.longest_queue, Unit.TOKENS),
            self.formatter.format_limit(self.widest_arc, Unit.RATE),
            ", ".join(remarks),
            "    ".join(f"{mark} {MARKS[mark]}" for mark in MARKS if mark in self.formatter.marks),
        )
        return replace(self.diagram, nodes=nodes, lines=lines, legend=legend)

    def _read(self, copies: Copies) -> list[Estimate]:
        return [self.estimates[expression] for expression in copies]

    def _find_highest(self, copies: Copies) -> float:
        return find_span(self._read(copies))[-1].value

    def _format(self, copies: Copies) -> str:
        return self.formatter.format_span(find_span(self._read(copies)))

    def _annotate_arc(self, line: Line, copies: Copies) -> Line:
        flow = None
        if copies and self.widest_arc:
            flow = self._find_highest(copies) / self.widest_arc
        return replace(line, flow=flow, is_added=False)

    def _annotate_node(self, k: int, node: Node) -> Node:
        if node.kind == "place":
            return self._annotate_place(k, node)
        if self.has_ended:
            return node
        shown: list[Copies] = []
        labels = []
        entering, leaving = self.quantities.flows[k]
        if self._is_conserved(entering, leaving):
            shown.append(entering or leaving)
            labels.append(self._format(entering or leaving))
        frames = tuple(map(self._annotate_frame, node.frames))
        links = [copies for frame in node.frames for copies in self.quantities.links.get(frame, ())]
        heat = None
        if links and self.diagram.cycle:  # An overview has no frames around its transfers.
            busiest = max(links, key=self._find_highest)
            shown.append(busiest)
            labels.append(f"link {self._format(busiest)} used")
            heat = self._find_highest(busiest)
        elif loads := self.quantities.loads[k]:
            part, busiest = self._select_busiest(loads)
            shown.append(busiest)
            state = "in use" if part.is_pool else "busy"
            labels.append(f"{part.name} {self._format(busiest)} {state}".strip())
            if k in self.quantities.coloured:
                heat = self._find_highest(busiest)
        label = ", ".join(labels)
        if len(label) > MAX_LABEL:
            label = labels[-1]
        return self._add_label(replace(node, heat=heat, frames=frames), label, shown)

    def _is_conserved(self, entering: Copies, leaving: Copies) -> bool:
        """Return whether a node has one throughput. A box may also lose or assemble tokens."""
        if not (entering and leaving):
            return bool(entering or leaving)
        return all(are_alike(self._read(pair)) for pair in zip(entering, leaving, strict=True))

    def _select_busiest(self, loads: Mapping[Part, Copies]) -> tuple[Part, Copies]:
        """Return the busiest part of a node. If several are equally busy, none is named."""
        highest = {part: find_span(self._read(copies))[-1] for part, copies in loads.items()}
        first = max(loads, key=lambda part: highest[part].value)
        tied = [part for part in loads if are_alike([highest[part], highest[first]])]
        if len(tied) == 1:
            return first, loads[first]
        busiest = max(loads[first], key=lambda expression: self.estimates[expression].value)
        return Part("up to", all(part.is_pool for part in tied)), (busiest,)

    def _annotate_frame(self, frame: Frame) -> Frame:
        """Add the highest utilisation among the links of a frame, if it has any."""
        if frame not in self.quantities.links:
            return frame
        links = self.quantities.links[frame]
        busiest = max(links, key=self._find_highest)
        text = self._format(busiest)
        note = f"{frame.note}, {'busiest ' if links[1:] else ''}{text} used"
        return replace(frame, note=_move_mark(note), heat=self._find_highest(busiest))

    def _annotate_place(self, k: int, node: Node) -> Node:
        if k in self.quantities.inflows:
            is_filled = self._find_highest(self.quantities.inflows[k]) > 0
            return self._add_label(node, "keeps counting" if is_filled else "", [])
        copies = self.quantities.tokens[k]
        if not copies:
            return node
        if self.has_ended:
            return self._add_label(node, f"ends with {self._format(copies)}", [copies])
        if shares := self.quantities.loads[k].get(WHOLE_POOL):
            node = replace(node, heat=self._find_highest(shares), is_pool=True)
            return self._add_label(node, f"{self._format(shares)} in use", [shares, copies])
        means = [e.value for e in self._read(copies)]
        if math.inf in means:
            label = "grows without bound"
            if any(map(math.isfinite, means)):
                label = "some grow without bound"
            return self._add_label(replace(node, heat=1.0), label, [copies])
        if any(map(math.isnan, means)):
            return self._add_label(node, "mean unknown", [copies])
        if k in self.quantities.coloured:
            node = replace(node, heat=self._find_highest(copies) / self.longest_queue)
        return self._add_label(node, f"mean {self._format(copies)}", [copies])

    def _add_label(self, node: Node, label: str, shown: Sequence[Copies]) -> Node:
        """Add a line to a node, and the measures behind that line to its tooltip."""
        details = [node.details, *(line for copies in shown for line in self._explain(copies))]
        label = _move_mark(label)
        notes = (*node.notes, label) if label else node.notes
        return replace(node, notes=notes, details="\n".join(filter(None, details)))

    def _explain(self, copies: Copies) -> Iterator[str]:
        """Yield the measure and value of one copy, or of the two at the ends of a range."""
        ranked: list[Expression] = sorted(copies, key=lambda x: self.estimates[x].value)
        ends = [ranked[-1]] if are_alike(self._read(copies)) else [ranked[0], ranked[-1]]
        for expression in ends:
            measure = shorten(self.quantities.measures[expression].name, MAX_MEASURE)
            yield f"{measure} = {_move_mark(self._format((expression,)))}"


def _move_mark(label: str) -> str:
    """Put the mark of values that have not converged at the end of their label."""
    if DOUBTFUL not in label:
        return label
    return f"{label.replace(DOUBTFUL, '')} {DOUBTFUL}"


def with_route(diagram: Diagram, model: Model) -> Diagram:
    """Highlight the way of the gradients, instead of what the file adds to its imports.

    The arcs at which a gradient can be lost are labelled.
    If the author has yet to say which tokens are gradients, the places in question are highlighted.
    """
    net = model.net.compact
    losses = set()
    if question := find_question(net):
        places = get_arrays(question.places)
        transitions = [
            t for t in net.transitions if get_array(t.name) == get_array(question.transition)
        ]
        caption = f"The route of the gradients is not known yet: {question.doubt}."
    elif obstacle := explain_obstacle(net):
        raise AnalysisError(obstacle)
    else:
        flow = trace_gradients(net)
        places = get_arrays(flow.graph.carriers)
        transitions = list(net.transitions)
        losses = {(get_array(t), get_array(place)) for t, place in flow.discards.list_arcs()}
        caption = describe_route(flow)
    members = [get_arrays(node.members) for node in diagram.nodes]
    arcs = {
        (arc.kind, get_array(t.name), get_array(arc.place))
        for t in transitions
        for arc in t.arcs
        if arc.kind is not ArcKind.INHIBITOR
    }

    def mark_arc(line: Line) -> Line:
        ends = list(product(members[line.transition], members[line.place] & places))
        line = replace(line, is_added=any((line.kind, *pair) in arcs for pair in ends))
        if line.is_added and line.kind in (INPUT, FLUSH) and not losses.isdisjoint(ends):
            return replace(line, label=f"{line.label}\n{DISCARD_LABEL}".strip())
        return line

    lines = tuple(map(mark_arc, diagram.lines))
    passed = {end for x in lines if x.is_added for end in x.ends}
    nodes = tuple(
        replace(node, is_added=k in passed, added_notes=()) for k, node in enumerate(diagram.nodes)
    )
    footnotes = (*(Footnote(x.text) for x in diagram.footnotes), Footnote(caption, True))
    return replace(diagram, nodes=nodes, lines=lines, footnotes=footnotes)
