"""Overlay of results, or of the way of the gradients, on a diagram.

Place colour shows mean tokens, a halo shows utilisation and arc width shows throughput. Folded
replicas show their average, which keeps the measures symmetric for the solver.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from dataclasses import replace
from itertools import product
from typing import Final

from spn.core.errors import AnalysisError
from spn.core.expr.nodes import Node as Expression
from spn.core.expr.nodes import Tokens
from spn.core.expr.symbols import add_all
from spn.core.expr.units import TIME_UNITS
from spn.core.formatting import estimate, number, percent
from spn.core.measure import Average, Measure, Throughput, Utilisation
from spn.core.model import Model
from spn.core.net.model import INFINITE, ArcKind, Timed
from spn.core.net.names import get_array, get_arrays
from spn.core.result import Result
from spn.core.training import is_training
from spn.routes.gradients.description import describe_route
from spn.routes.gradients.flow import explain_obstacle, find_question, trace_gradients
from spn.viz.diagram.model import Diagram, Footnote, Frame, FrameKind, Legend, Line, Node

DIGITS: Final = 3
# Per second. Slower nets get a longer unit of time, but training is usually measured in seconds.
MIN_RATE: Final = 0.1
MIN_TRAINING_RATE: Final = 1e-3

Solver = Callable[[Model], Result]


def with_results(diagram: Diagram, model: Model, solve: Solver) -> Diagram:
    """Annotate a diagram with steady-state averages computed by ``solve``."""
    measures = _overlay_measures(diagram, model)
    overlay_model = replace(
        model, measures=tuple(measures.values()), expectations=(), properties=(), sweeps=()
    )
    result = solve(overlay_model).require_all_measures()
    estimates = {key: result.measures[m.name] for key, m in measures.items()}
    values = {key: v.value for key, v in estimates.items() if math.isfinite(v.value)}
    maxima = {
        what: max((v for (w, _), v in values.items() if w == what), default=0.0)
        for what in ("tokens", "throughput")
    }
    if result.growing_places:  # Reserve the darker half of the scale, so that these stand out.
        maxima["tokens"] *= 2
    rate, seconds = _choose_rate_unit(model, maxima["throughput"])

    def format_value(what: str, of: str, factor: float = 1.0) -> str:
        """Format a value with no more digits than its confidence interval supports."""
        v = estimates[what, of]
        rounded = number(factor * v.value, DIGITS)
        if v.half_width is None:
            return rounded
        return min(rounded, estimate(factor * v.value, factor * v.half_width, DIGITS)[0], key=len)

    def annotate_node(n: Node) -> Node:
        if n.kind == "place":
            mean = estimates["tokens", n.name].value
            if math.isinf(mean):
                return replace(n, notes=(*n.notes, "grows without bound"), heat=1.0)
            if math.isnan(mean):
                return replace(n, notes=(*n.notes, "mean unknown"))
            notes = (*n.notes, "mean " + format_value("tokens", n.name))
            return replace(n, notes=notes, heat=mean / (maxima["tokens"] or 1.0))
        parts = []
        if ("throughput", n.name) in values:
            parts.append(format_value("throughput", n.name, seconds) + rate)
        if (use := values.get(("use", n.name))) is not None:
            parts.append(f"{format_value('use', n.name, 100)} % busy")
        frames = tuple(_annotate_frame(f, values) for f in n.frames)
        if diagram.cycle:  # An overview has no frames around its transfers.
            parts += [f"link {percent(f.heat, DIGITS)} used" for f in frames if f.heat is not None]
            use = next((f.heat for f in frames if f.heat is not None), use)
        elif parts:
            parts = [", ".join(parts)]
        return replace(n, notes=(*n.notes, *parts), heat=use, frames=frames)

    def annotate_arc(x: Line) -> Line:
        flow = values.get(("throughput", diagram.nodes[x.transition].name))
        if flow is None or x.kind in (ArcKind.TEST, ArcKind.INHIBITOR):
            return x
        return replace(x, flow=flow / (maxima["throughput"] or 1.0))

    method = f"method {result.method}{'' if result.converged else ', not converged'}"
    for p in model.parameters:
        if p.name == model.size_parameter:
            method = f"{p.name} = {p.value}, {method}"
    legend = Legend(
        number(maxima["tokens"], DIGITS),
        number(maxima["throughput"] * seconds, DIGITS) + rate,
        method,
    )
    return replace(
        diagram,
        # The results take over the colours and the widths of the lines.
        nodes=tuple(
            replace(annotate_node(n), is_added=False, added_notes=()) for n in diagram.nodes
        ),
        lines=tuple(replace(annotate_arc(x), is_added=False) for x in diagram.lines),
        legend=legend,
    )


def with_route(diagram: Diagram, model: Model) -> Diagram:
    """Highlight the way of the gradients, instead of what the file adds to its imports.

    If the author has yet to say which tokens are gradients, the places in question are highlighted.
    """
    net = model.net.compact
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
        caption = describe_route(flow)
    members = [get_arrays(node.members) for node in diagram.nodes]
    arcs = {
        (arc.kind, get_array(t.name), get_array(arc.place))
        for t in transitions
        for arc in t.arcs
        if arc.kind is not ArcKind.INHIBITOR
    }
    lines = tuple(
        replace(
            x,
            is_added=not arcs.isdisjoint(
                product([x.kind], members[x.transition], members[x.place] & places)
            ),
        )
        for x in diagram.lines
    )
    passed = {end for x in lines if x.is_added for end in x.ends}
    nodes = tuple(
        replace(node, is_added=k in passed, added_notes=()) for k, node in enumerate(diagram.nodes)
    )
    footnotes = (*(Footnote(x.text) for x in diagram.footnotes), Footnote(caption, True))
    return replace(diagram, nodes=nodes, lines=lines, footnotes=footnotes)


def _choose_rate_unit(model: Model, highest: float) -> tuple[str, float]:
    """Return the unit for rates of up to `highest` per second, and the seconds in its period."""
    if model.unitless:
        return "", 1
    if not 0 < highest < (MIN_TRAINING_RATE if is_training(model) else MIN_RATE):
        return "/s", 1
    unit = next((u for u in ("min", "h", "d") if highest * TIME_UNITS[u] >= 1), "year")
    return f"/{unit}", float(TIME_UNITS[unit])


def _annotate_frame(frame: Frame, values: Mapping[tuple[str, str], float]) -> Frame:
    """Add the highest utilisation among the links of a frame, if it has any."""
    keys = (("link", copies[0]) for copies in frame.members)
    uses = [values[key] for key in keys if key in values]
    if not uses:
        return frame
    return replace(frame, note=f"{frame.note}, {percent(max(uses), DIGITS)} used", heat=max(uses))


def _overlay_measures(diagram: Diagram, model: Model) -> dict[tuple[str, str], Measure]:
    """Build the required measures, keyed by quantity and node or link name."""
    single = {
        t.name for t in model.net.transitions if isinstance(t, Timed) and t.servers != INFINITE
    }
    expressions: dict[tuple[str, str], Expression] = {}
    for k, node in enumerate(diagram.nodes):
        copies = (node.transitions or node.places)[0]  # A box shows its first timed transition.
        n = len(copies)
        replicas = 1 if model.figures else n  # The colours of an imported node are added up.
        if node.kind == "place":
            expressions["tokens", node.name] = Average(add_all(map(Tokens, copies)) / replicas)
            continue
        if node.is_closed and "." in node.name:
            n = len({name.rpartition(".")[0] for name in copies})  # instances
        if n == len(copies):  # An array inside a box has no single throughput.
            expressions["throughput", node.name] = add_all(map(Throughput, copies)) / replicas
        # An arrival is always busy, which would make it look like the bottleneck.
        if node.name in single and k not in diagram.arrivals:
            parts = [name for names in node.transitions for name in names if name in single]
            expressions["use", node.name] = add_all(map(Utilisation, parts)) / n
        for frame in node.frames:
            if frame.kind is FrameKind.LINK:
                expressions |= {
                    ("link", link[0]): add_all(map(Utilisation, link)) / len(link)
                    for link in frame.members
                }
    return {key: Measure(name=" of ".join(key), body=body) for key, body in expressions.items()}
