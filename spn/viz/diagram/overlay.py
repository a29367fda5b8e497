"""Results on the net: mean tokens as the colour of places, utilisation as a glow round transitions
and links, throughput as the width of arcs.

Replicas that are drawn as one show the mean of one of them. Their measures are sums over all, which
leaves their symmetry to the solver.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Final

from spn.core.expr.nodes import Node as Expression
from spn.core.expr.nodes import Tokens
from spn.core.formatting import estimate, number, percent
from spn.core.measure import Average, Measure, Throughput, Utilisation
from spn.core.model import Model
from spn.core.net.model import INFINITE, ArcKind, Timed
from spn.core.result import Result
from spn.viz.diagram.model import Diagram, Frame, FrameKind, Legend, Line, Node

DIGITS: Final = 3

Solver = Callable[[Model], Result]


def with_results(diagram: Diagram, model: Model, solve: Solver) -> Diagram:
    """The diagram with long-run averages on it, which ``solve`` answers as measures of the same
    net.
    """
    questions = _questions(diagram, model)
    asked = replace(
        model, measures=tuple(questions.values()), expectations=(), properties=(), sweeps=()
    )
    result = solve(asked)
    found = {key: result.measures[m.name] for key, m in questions.items()}
    values = {key: v.value for key, v in found.items() if math.isfinite(v.value)}
    most = {
        what: max((v for (w, _), v in values.items() if w == what), default=0.0)
        for what in ("tokens", "throughput")
    }
    rate = "" if model.unitless else "/s"

    def at(what: str, of: str) -> float | None:
        return values.get((what, of))

    def text(what: str, of: str, factor: float = 1.0) -> str:
        """A value in few digits: of an estimate no more than its interval supports."""
        v = found[what, of]
        rounded = number(factor * v.value, DIGITS)
        if v.half_width is None:
            return rounded
        return min(rounded, estimate(factor * v.value, factor * v.half_width, DIGITS)[0], key=len)

    def node(n: Node) -> Node:
        if n.kind == "place":
            mean = at("tokens", n.name)
            note = () if mean is None else (f"mean {text('tokens', n.name)}",)
            return replace(
                n,
                notes=(*n.notes, *note),
                heat=None if mean is None else mean / (most["tokens"] or 1.0),
            )
        flow, use = at("throughput", n.name), at("use", n.name)
        parts = [] if flow is None else [text("throughput", n.name) + rate]
        parts += [] if use is None else [f"{text('use', n.name, 100)} % busy"]
        frames = tuple(_frame(f, at) for f in n.frames)
        return replace(
            n, notes=(*n.notes, *([", ".join(parts)] if parts else [])), heat=use, frames=frames
        )

    def line(x: Line) -> Line:
        flow = at("throughput", diagram.nodes[x.transition].name)
        moves = x.kind not in (ArcKind.TEST, ArcKind.INHIBITOR) and flow is not None
        return (
            replace(x, flow=flow / (most["throughput"] or 1.0)) if moves and flow is not None else x
        )

    method = f"{result.method}{'' if result.converged else ', not converged'}"
    legend = Legend(
        number(most["tokens"], DIGITS), number(most["throughput"], DIGITS) + rate, method
    )
    return replace(
        diagram,
        nodes=tuple(map(node, diagram.nodes)),
        lines=tuple(map(line, diagram.lines)),
        legend=legend,
    )


def _frame(frame: Frame, at: Callable[[str, str], float | None]) -> Frame:
    """A link's frame with the utilisation of the busiest of its links."""
    uses = [
        use
        for link in frame.members
        if frame.kind is FrameKind.LINK and (use := at("link", link[0])) is not None
    ]
    return (
        replace(frame, note=f"{frame.note}, {percent(max(uses), DIGITS)} used", heat=max(uses))
        if uses
        else frame
    )


def _questions(diagram: Diagram, model: Model) -> dict[tuple[str, str], Measure]:
    """By what is asked and the name of the node or link."""
    single = {
        t.name for t in model.net.transitions if isinstance(t, Timed) and t.servers != INFINITE
    }
    asked: dict[tuple[str, str], Expression] = {}
    for node in diagram.nodes:
        n = len(node.members)
        if node.kind == "place":
            asked["tokens", node.name] = Average(_sum([Tokens(name) for name in node.members]) / n)
            continue
        asked["throughput", node.name] = _sum([Throughput(name) for name in node.members]) / n
        if node.name in single:
            asked["use", node.name] = _sum([Utilisation(name) for name in node.members]) / n
        for frame in node.frames:
            if frame.kind is FrameKind.LINK:
                asked |= {
                    ("link", link[0]): _sum([Utilisation(name) for name in link]) / len(link)
                    for link in frame.members
                }
    return {key: Measure(name=" of ".join(key), body=body) for key, body in asked.items()}


def _sum(terms: Sequence[Expression]) -> Expression:
    """Balanced, so that thousands of terms make no deep tree."""
    if len(terms) == 1:
        return terms[0]
    half = len(terms) // 2
    return _sum(terms[:half]) + _sum(terms[half:])
