"""Layouts for the live page, on which nothing moves when results are switched on.

The net is laid out with a placeholder wherever a result will be, and that layout is used with and
without results. A file does not need this room, and is laid out for the labels that it has.
"""

from dataclasses import replace
from typing import Final

from spn.viz.diagram.dot import Frames
from spn.viz.diagram.draw import Drawing, list_layouts
from spn.viz.diagram.layout import Box
from spn.viz.diagram.model import Diagram, FrameKind, Look, Node
from spn.viz.diagram.scene import LEGEND_WIDTH

# Typical results. A longer one is moved aside if it would touch something.
PLACEHOLDERS: Final = {Look.PLACE: "mean 0.000", Look.IMMEDIATE: "00.0/min"}
TIMED_PLACEHOLDER: Final = "00.0/s, 00.0 % busy"
TIMER_PLACEHOLDER: Final = "00.0 % busy in all"
LINK_PLACEHOLDER: Final = ", 00.0 % used"


def list_views(drawing: Drawing, plain: Drawing) -> list[Drawing]:
    """Return a drawing in one row and in more rows, for the page to choose what fits its frame.

    The positions depend only on `plain`, which is the same drawing without results.
    """
    assert isinstance(drawing.diagram, Diagram)
    assert isinstance(plain.diagram, Diagram)
    padded = replace(plain.diagram, nodes=tuple(map(_add_placeholders, plain.diagram.nodes)))
    shown_frames = {
        frame: shown
        for node, other in zip(padded.nodes, drawing.diagram.nodes, strict=True)
        for frame, shown in zip(node.frames, other.frames, strict=True)
    }

    def fill_in(frames: Frames) -> Frames:
        return tuple(replace(shown_frames[replace(x, part=0)], part=x.part) for x in frames)

    views = []
    for layout in list_layouts(padded):
        side = max(0, LEGEND_WIDTH - layout.width) / 2
        filled = replace(
            layout,
            frames={fill_in(key): box for key, box in layout.frames.items()},
            titles={fill_in(key): at for key, at in layout.titles.items()},
        )
        centred = filled.crop(Box(-side, 0, layout.width + side, layout.height))
        views.append(replace(drawing, layout=centred))
    return views


def _add_placeholders(node: Node) -> Node:
    frames = tuple(
        replace(x, note=x.note + LINK_PLACEHOLDER) if x.kind is FrameKind.LINK else x
        for x in node.frames
    )
    notes = (*node.notes, PLACEHOLDERS.get(node.look, TIMED_PLACEHOLDER))
    if node.timers:
        notes += (TIMER_PLACEHOLDER,)
    return replace(node, notes=notes, frames=frames)
