"""Export to Mermaid flowcharts, which the viewer lays out.

Mermaid has no Petri net shapes, so transitions are plain boxes and tokens are a row of dots.
"""

import re
from collections.abc import Iterator
from typing import Final

from spn.core.net.model import ArcKind
from spn.viz.diagram.dot import (
    MAX_DOTS,
    Frames,
    choose_outline,
    frame_title,
    label_with_timers,
    number_frames,
)
from spn.viz.diagram.model import Diagram, Line, Look, Node, drop_arrangement
from spn.viz.theme import LIGHT, Theme

_ARROWS: Final = {ArcKind.TEST: "-.->", ArcKind.INHIBITOR: "--o", ArcKind.FLUSH: "==>"}
_SPECIAL: Final = {
    "\n": "<br/>",
    '"': "#quot;",
    "<": "#lt;",
    ">": "#gt;",
    "&": "#amp;",
}
# Besides these characters: Markdown's emphasis, links and lists, formulas, directives and icons.
_SYNTAX: Final = re.compile(
    r"""[\n#"<>&`\\*$~]|(?<![^\W_])_|_(?![^\W_])|(?<=\])\(|%(?=%)|:(?=fa-)|^[-+](?= )|(?<=\d)[.)](?= )"""
)


def to_mermaid(diagram: Diagram, theme: Theme = LIGHT) -> str:
    """Return the flowchart source."""
    diagram = drop_arrangement(diagram)
    lines = [
        "flowchart LR",
        *_inside(diagram, (), number_frames(diagram), "  "),
    ]
    lines += [f"  {_arc(line)}" for line in diagram.lines]
    for look in Look:
        members = [f"n{n}" for n, node in enumerate(diagram.nodes) if node.look is look]
        if members:
            fill, text = _colours(look)
            style = (
                f"fill:{theme.colour(fill)},color:{theme.colour(text)},stroke:{theme.colour('ink')}"
            )
            lines += [f"  classDef {look} {style}", f"  class {','.join(members)} {look}"]
    bold = f"stroke:{theme.colour('added')},stroke-width:3px"
    lines += [f"  style n{n} {bold}" for n, node in enumerate(diagram.nodes) if node.is_added]
    lines += [
        f"  style n{n} stroke:{theme.colour(choose_outline(node))},stroke-width:3px"
        for n, node in enumerate(diagram.nodes)
        if node.timers
    ]
    lines += [f"  linkStyle {n} {bold}" for n, line in enumerate(diagram.lines) if line.is_added]
    if diagram.footnotes:
        text = "<br/>".join(escape_mermaid(footnote.text) for footnote in diagram.footnotes)
        lines += [f'  footnotes["{text}"]', "  style footnotes fill:none,stroke:none"]
    return "\n".join(lines) + "\n"


def _colours(look: Look) -> tuple[str, str]:
    if look in (Look.IMMEDIATE, Look.DETERMINISTIC):
        return "ink", "paper"
    return ("exponential" if look is Look.PLACE else look.value), "ink"


def _inside(
    diagram: Diagram, frames: Frames, numbers: dict[Frames, int], indent: str
) -> Iterator[str]:
    yield from (
        f"{indent}n{n}{_node(node)}"
        for n, node in enumerate(diagram.nodes)
        if node.frames == frames
    )
    for inner, n in numbers.items():
        if inner[:-1] == frames:
            yield f'{indent}subgraph f{n}["{escape_mermaid(" ".join(frame_title(inner[-1])))}"]'
            yield from _inside(diagram, inner, numbers, indent + "  ")
            yield f"{indent}end"


def _node(node: Node) -> str:
    marks = [node.marking] if node.marking else []
    if node.tokens:
        marks.append("●" * node.tokens if node.tokens <= MAX_DOTS else str(node.tokens))
    text = "<br/>".join(
        map(escape_mermaid, [label_with_timers(node), *marks, *node.caption, *node.notes])
    )
    return f'(("{text}"))' if node.is_place else f'["{text}"]'


def _arc(line: Line) -> str:
    tail, head = (f"n{end}" for end in line.ends)
    label = f'|"{escape_mermaid(line.label)}"|' if line.label else ""
    return f"{tail} {_ARROWS.get(line.kind, '-->')}{label} {head}"


def escape_mermaid(text: str) -> str:
    """Escape Mermaid's special characters."""
    return _SYNTAX.sub(lambda match: _SPECIAL.get(match[0], f"#{ord(match[0])};"), text)
