"""Conversion of net diagrams to Graphviz graphs.

Places are circles with up to five dots or a token count. Immediate transitions are thin bars.
Timed transitions are wider bars or boxes: white for exponential, black for deterministic, grey for general and
blue for transfers. Inhibitor arcs end in a circle, test arcs are dashed and flush arcs have two
heads. The arcs of an ``or`` have hollow heads, and the arms of a timer have outlines of one colour.
Frames are clusters. The columns come from :mod:`spn.viz.diagram.flow` for an open net, and
from :mod:`spn.viz.diagram.fold` for a closed one.

Nodes are HTML tables, because Graphviz reserves no space for ``xlabel``. For layout, text is
replaced by cells sized by :mod:`spn.viz.diagram.metrics`, so the result is independent of fonts.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from html import escape
from typing import Final, cast

import graphviz

from spn.core.grouping import index_items
from spn.core.net.model import ArcKind
from spn.viz.diagram.flow import Flow
from spn.viz.diagram.fold import assign_columns
from spn.viz.diagram.labels import wrap_text
from spn.viz.diagram.metrics import LINE_HEIGHT, text_width
from spn.viz.diagram.model import (
    Diagram,
    Frame,
    FrameKind,
    Line,
    Look,
    Node,
    drop_arrangement,
    name_timer,
)
from spn.viz.theme import LIGHT, TIMER_COLOURS, Theme

MAX_DOTS: Final = 5
# font sizes in points
NAME_SIZE = 10.0
NOTE_SIZE = 8.0
ARC_SIZE = 9.0
RADIUS: Final = 18  # of a place
HEIGHT: Final = 36  # of a place or bar
# widths of immediate and timed transitions
BAR_WIDTH = 4
BOX_WIDTH = 11
OVERVIEW_HEIGHT: Final = 24  # height of a place or bar in an overview
BOX_LENGTH: Final = 16  # characters in a line of a name inside a box
GAP: Final = 2
BOLD_WIDTH: Final = 1.8  # width of added lines, which keeps them distinct in greyscale
FLOW_WIDTH: Final = 3.0  # extra line width at maximum throughput
# Node counts above which layout effort is reduced and components are packed.
MAX_THOROUGH_NODES = 300
MAX_UNPACKED_NODES = 60
FRAME_LENGTH: Final = 32  # characters in a line of a frame's title

DOT_ROWS: Final = {1: (1,), 2: (2,), 3: (1, 2), 4: (2, 2), 5: (2, 1, 2)}
_TABLE: Final = '<TABLE BORDER="0" CELLBORDER="0" CELLSPACING="0" CELLPADDING="0">'
_ARROWS: Final = {ArcKind.INHIBITOR: "odot", ArcKind.FLUSH: "normalnormal"}
FRAME_ROLES: Final = {
    FrameKind.PLATE: ("plate", "paper", "note"),
    FrameKind.COMPONENT: ("component_edge", "component", "note"),
    FrameKind.LINK: ("link", "link_ground", "link"),
}  # edge, ground and text

Frames = tuple[Frame, ...]


def to_graphviz(diagram: Diagram, theme: Theme = LIGHT, *, blank: bool = False) -> graphviz.Digraph:
    """Build the Graphviz graph; ``blank`` replaces text by empty cells of the same size."""
    return _GraphBuilder(drop_arrangement(diagram), theme, blank).build()


def to_dot(diagram: Diagram, theme: Theme = LIGHT, *, blank: bool = False) -> str:
    """Return the DOT source of :func:`to_graphviz`."""
    return str(to_graphviz(diagram, theme, blank=blank).source)


def themed_graph(title: str, theme: Theme) -> graphviz.Digraph:
    """Create an empty graph with the font and colours shared by all diagrams."""
    ink = theme.colour("ink")
    style = {"fontname": "Helvetica", "color": ink, "fontcolor": ink}
    return graphviz.Digraph(
        graphviz.escape(title),
        graph_attr={"bgcolor": theme.colour("paper")},
        node_attr=style,
        edge_attr={**style, "arrowsize": "0.7"},
    )


def frame_title(frame: Frame) -> list[str]:
    """Return the lines of a frame title, such as ``link down, 10 Gbit/s``."""
    match frame.kind:
        case FrameKind.COMPONENT:
            return [f"{frame.title} : {frame.note}"]
        case FrameKind.LINK:
            kind = "links" if ", " in frame.title else "link"
            return wrap_text(f"{kind} {frame.title}, {frame.note}", FRAME_LENGTH)
    return [frame.title]


def number_frames(diagram: Diagram) -> dict[Frames, int]:
    """Return a number for the path of every frame, with each frame before those inside it."""
    paths = (node.frames[: k + 1] for node in diagram.nodes for k in range(len(node.frames)))
    return index_items(dict.fromkeys(paths))


def measure_text(lines: Sequence[str], font_size: float) -> tuple[int, int]:
    """Return the width and height of a text block, rounded to points."""
    widest = max((text_width(line, font_size) for line in lines), default=0)
    return round(widest + 1.5), round(len(lines) * font_size * LINE_HEIGHT + 0.5)


def place_fill(node: Node) -> str:
    """Return a place's colour role, which reflects its mean tokens if results are shown."""
    return "exponential" if node.heat is None or node.is_pool else f"tokens:{node.heat:.2f}"


def flow_width(line: Line) -> float:
    """Return an arc's line width, which reflects its throughput if results are shown."""
    if line.flow is not None:
        return 0.5 + FLOW_WIDTH * line.flow
    return BOLD_WIDTH if line.is_added else 1.0


def choose_ink(item: Node | Line) -> str:
    """Return the colour role of an outline."""
    return "added" if item.is_added else "ink"


def choose_timer_ink(number: int) -> str:
    """Return the colour role of a timer."""
    return f"timer{number % TIMER_COLOURS}"


def choose_outline(node: Node) -> str:
    """Return the colour role of the border of a node."""
    return choose_timer_ink(node.timers[0]) if node.timers else choose_ink(node)


def label_with_timers(node: Node) -> str:
    """Return the name of a node with the letters of its timers, for formats without badges."""
    return (
        f"{node.label} ({', '.join(map(name_timer, node.timers))})" if node.timers else node.label
    )


def choose_fill(node: Node) -> str:
    """Return the colour role of a transition. A box is paler, as the background of a text."""
    fills = {Look.IMMEDIATE: choose_ink(node), Look.DETERMINISTIC: "ink"}
    if node.is_box:
        fills = {Look.GENERAL: "box", Look.DETERMINISTIC: "note"}
    return fills.get(node.look, node.look.value)


def choose_text_colour(node: Node) -> str:
    """Return the colour role of the text inside a box."""
    return "paper" if node.look is Look.DETERMINISTIC else "ink"


def measure_shape(node: Node, *, is_arranged: bool = False) -> tuple[float, float]:
    """Return the width and height of a node. A box contains its name and caption."""
    height = OVERVIEW_HEIGHT if is_arranged else HEIGHT
    if node.is_place:
        return height, height
    if node.is_turned and not node.is_box:
        return measure_shape(replace(node, is_turned=False))[::-1]
    if node.look is Look.IMMEDIATE:
        return (BAR_WIDTH + 2 if is_arranged else BAR_WIDTH), height
    if not node.is_box:
        return (2 * BOX_WIDTH if node.is_closed else BOX_WIDTH), height
    name = measure_text(wrap_text(node.label, BOX_LENGTH), NAME_SIZE)
    caption = measure_text(node.caption, NOTE_SIZE)
    return max(name[0], caption[0]) + 8, max(OVERVIEW_HEIGHT, name[1] + caption[1]) + 6


def measure_label(node: Node) -> tuple[float, float]:
    """Return the size of the text beside a node. A box has its name inside."""
    names = [] if node.is_box else [node.label]
    widths, heights = zip(
        measure_text(names, NAME_SIZE), measure_text(node.notes, NOTE_SIZE), strict=True
    )
    return max(widths), sum(heights)


class _GraphBuilder:
    def __init__(self, diagram: Diagram, theme: Theme, blank: bool) -> None:
        self.diagram = diagram
        self.theme = theme
        self.blank = blank
        self.flow = Flow(diagram) if diagram.arrivals else None
        self.column = self.flow.column if self.flow else assign_columns(diagram)
        self.number = number_frames(diagram)

    def build(self) -> graphviz.Digraph:
        graph = themed_graph(self.diagram.title, self.theme)
        graph.graph_attr.update(rankdir="LR", nodesep="0.2", ranksep="0.4", pad="0.1")
        graph.graph_attr.update(outputorder="edgesfirst", forcelabels="true")
        if self.flow:  # Without newrank, Graphviz ranks each frame on its own.
            graph.graph_attr.update(ranksep="0.25", newrank="true")
            # Graphviz keeps this order unless arcs would then cross, but reverses it within frames.
            framed = [n for n in self.flow.order if self.diagram.nodes[n].frames]
            for n in dict.fromkeys(framed[::-1] + self.flow.order):
                graph.node(self._id(n))
        graph.node_attr["fontsize"] = "10"
        graph.edge_attr["fontsize"] = "9"
        if self.blank and len(self.diagram.nodes) > MAX_THOROUGH_NODES:
            # Fewer rounds of crossing minimisation halve the layout time.
            graph.graph_attr.update(mclimit="0.2", nslimit="1", nslimit1="1", searchsize="10")
        # Packing moves connected components but leaves their arc labels behind.
        has_labels = any(line.label for line in self.diagram.lines)
        if self.blank and len(self.diagram.nodes) > MAX_UNPACKED_NODES and not has_labels:
            graph.graph_attr.update(pack="20", packmode="array")
        if self.diagram.footnotes and not self.blank:
            texts = [footnote.text for footnote in self.diagram.footnotes]
            graph.graph_attr.update(label=format_lines(texts), fontsize="8", fontname="Helvetica")
        self._add_nodes(graph, ())
        for n, line in enumerate(self.diagram.lines):
            self._add_arc(graph, line, n)
        return graph

    def _add_nodes(self, graph: graphviz.Digraph, frames: Frames) -> None:
        """Add the nodes directly inside a frame, then its nested frames."""
        for n, node in enumerate(self.diagram.nodes):
            if node.frames == frames:
                attributes = self._place(node) if node.is_place else self._transition(node)
                graph.node(self._id(n), **attributes)
        for inner, n in self.number.items():
            if inner[:-1] == frames:
                cluster = graphviz.Digraph(f"cluster_{n}", graph_attr=self._frame(inner[-1]))
                self._add_nodes(cluster, inner)
                graph.subgraph(cluster)

    def _id(self, n: int) -> str:
        """Return a node ID that distinguishes a place from a transition of the same name."""
        node = self.diagram.nodes[n]
        # Digraph.edge would read a colon as the start of a port name.
        name = node.name.replace("%", "%25").replace(":", "%3A")
        return f"n{n}" if self.blank else str(graphviz.escape(f"{node.kind} {name}"))

    def _frame(self, frame: Frame) -> dict[str, str]:
        edge, background, text = map(self.theme.colour, FRAME_ROLES[frame.kind])
        return {
            "style": "rounded,filled",
            "color": edge,
            "fillcolor": background,
            "fontcolor": text,
            "fontsize": "8",
            "margin": "8",
            "labeljust": "l",
            "label": f"<{_rows(self._label(frame_title(frame), NOTE_SIZE, text, background))}>",
        }

    def _label(
        self, lines: Sequence[str], font_size: float, color: str, background: str | None = None
    ) -> str:
        """Return a table cell of centred text, or a spacer of the same size."""
        if self.blank:
            return _spacer(*measure_text(lines, font_size))
        text = "".join(
            f'<TR><TD><FONT POINT-SIZE="{font_size:g}" COLOR="{color}">{_escape(line)}</FONT></TD></TR>'
            for line in lines
        )
        return (
            '<TD><TABLE BORDER="0" CELLBORDER="0" CELLSPACING="0" CELLPADDING="0" '
            f'BGCOLOR="{background}">{text}</TABLE></TD>'
        )

    def _place(self, node: Node) -> dict[str, str]:
        ink = self.theme.colour(choose_ink(node))
        note = self.theme.colour("note")
        veil = self.theme.colour("paper") + "a0"
        above = self._label([node.label], NAME_SIZE, ink, veil)
        below = (
            self._label(node.notes, NOTE_SIZE, note, veil)
            if node.notes
            else _spacer(1, measure_text([""], NAME_SIZE)[1])
        )
        marks = _spacer(HEIGHT, HEIGHT) if self.blank else _format_tokens(node, ink)
        attributes = {"shape": "circle", "fixedsize": "shape", "width": f"{HEIGHT / 72:g}"}
        if not self.blank:
            attributes.update(
                style="filled", color=ink, fillcolor=self.theme.colour(place_fill(node))
            )
        return {**attributes, "label": f"<{_rows(above, marks, below)}>"}

    def _transition(self, node: Node) -> dict[str, str]:
        roles = choose_ink(node), choose_fill(node), "note", "paper"
        ink, fill, note, paper = map(self.theme.colour, roles)
        width, height = measure_shape(node)
        shape = f'PORT="t" FIXEDSIZE="TRUE" WIDTH="{width}" HEIGHT="{height}"'
        name = node.label if self.blank else label_with_timers(node)
        rows = []
        inside = ""
        if not node.is_box:
            rows = [self._label([name], NAME_SIZE, ink, paper), _spacer(1, GAP)]
        elif not self.blank:
            shape = 'PORT="t" CELLPADDING="3"'  # The size depends on the viewer's fonts.
            colour = self.theme.colour(choose_text_colour(node))
            texts = ((wrap_text(name, BOX_LENGTH), NAME_SIZE), (node.caption, NOTE_SIZE))
            inside = _rows(
                *(self._label(lines, size, colour, fill) for lines, size in texts if lines)
            )
        border = 0 if self.blank else 2 if node.timers else 1
        outline = self.theme.colour(choose_outline(node))
        cell = f'<TD {shape} BORDER="{border}" COLOR="{outline}" BGCOLOR="{fill}">{inside}</TD>'
        rows.append(f"<TD>{_TABLE}<TR>{cell}</TR></TABLE></TD>")
        if node.notes:
            rows += [_spacer(1, GAP), self._label(node.notes, NOTE_SIZE, note, paper)]
        return {"shape": "plain", "label": f"<{_rows(*rows)}>"}

    def _add_arc(self, graph: graphviz.Digraph, line: Line, n: int) -> None:
        """Add an arc, reversed if it points left so that Graphviz preserves the column order."""
        tail, head = (
            self._id(end) + ("" if self.diagram.nodes[end].is_place else ":t") for end in line.ends
        )
        arrow = "onormal" if line.is_alternative else _ARROWS.get(line.kind)
        if self.blank:
            arrow = "none"
        attributes = {"arrowhead": arrow}
        distance = self.column[line.transition] - self.column[line.place]
        if (distance > 0) == (line.kind is ArcKind.OUTPUT):
            tail, head = head, tail
            attributes = {"dir": "back", "arrowtail": arrow}
        if self.flow:
            attributes["weight"] = str(self.flow.weights.get(line.ends, 1))
            attributes["minlen"] = str(abs(distance) or 1)
        if self.blank:
            label = f"<{_rows(_spacer(*measure_text(line.label.splitlines(), ARC_SIZE)))}>"
            attributes["id"] = str(n)
        else:
            label = format_lines(line.label.split("\n"))
            attributes["style"] = "dashed" if line.kind is ArcKind.TEST else None
            if line.is_added:
                attributes["color"] = self.theme.colour("added")
            if flow_width(line) != 1:
                attributes["penwidth"] = f"{flow_width(line):.2f}"
        graph.edge(tail, head, label if line.label else None, **attributes)


def _rows(*cells: str) -> str:
    return _TABLE + "".join(f"<TR>{cell}</TR>" for cell in cells) + "</TABLE>"


def _spacer(width: int, height: int) -> str:
    return f'<TD FIXEDSIZE="TRUE" WIDTH="{width}" HEIGHT="{height}"></TD>'


def _escape(text: str) -> str:
    r"""Escape a text for an HTML-like label, in which Graphviz would also expand ``\N``."""
    return escape(text, quote=True).replace("\\", "\\\\") or " "


def format_lines(lines: Iterable[str]) -> str:
    """Return a plain label. Graphviz would expand backslashes and entities such as ``&lt;`` in it."""
    text = r"\n".join(graphviz.escape(line.replace("&", "&amp;")) for line in lines)
    return cast(str, graphviz.nohtml(text))


def _format_tokens(node: Node, ink: str) -> str:
    """Draw tokens as round table cells, which do not depend on a font, or else write their number."""
    dot = (
        f'<TD FIXEDSIZE="TRUE" WIDTH="8" HEIGHT="8" BORDER="4" STYLE="ROUNDED" COLOR="{ink}" '
        f'BGCOLOR="{ink}"></TD>'
    )
    inside = str(node.tokens or "")
    if node.marking:
        inside = f'<FONT POINT-SIZE="{NOTE_SIZE - 1:g}">{_escape(node.marking)}</FONT>'
    elif node.tokens in DOT_ROWS:
        dots = _rows(
            *(f"<TD>{_TABLE}<TR>{dot * n}</TR></TABLE></TD>" for n in DOT_ROWS[node.tokens])
        )
        inside = (
            f'<TABLE BORDER="0" CELLSPACING="5" CELLPADDING="0"><TR><TD>{dots}</TD></TR></TABLE>'
        )
    return f'<TD FIXEDSIZE="TRUE" WIDTH="36" HEIGHT="36">{inside}</TD>'
