"""Accessible SVG output with identifiable places, transitions and arcs.

Colours are attributes for portability. The ``auto`` theme adds a dark-mode style sheet.
"""

from collections.abc import Iterator, Sequence
from html import escape
from typing import Final

from spn.core.figure import Point
from spn.viz.diagram.metrics import FAMILY
from spn.viz.diagram.placement import text_box
from spn.viz.diagram.scene import (
    Circle,
    Polygon,
    Rectangle,
    Scene,
    Shape,
    ShapeGroup,
    Spline,
    Text,
    format_length,
)
from spn.viz.theme import DARK, LIGHT, Theme

DASHES: Final = "4 3"


def to_svg(
    scene: Scene, theme: Theme = LIGHT, *, follows_viewer: bool = False, prefix: str = ""
) -> str:
    """Render a scene. ``follows_viewer`` enables dark mode, and ``prefix`` is prepended to IDs."""
    return "\n".join(_Writer(theme, follows_viewer, prefix).lines(scene)) + "\n"


class _Writer:
    def __init__(self, theme: Theme, follows_viewer: bool, prefix: str) -> None:
        self.theme = theme
        self.follows_viewer = follows_viewer
        self.prefix = prefix
        self.roles: dict[str, None] = {}

    def lines(self, scene: Scene) -> Iterator[str]:
        body = [line for layer in scene.layers for line in self._group(layer, 1)]
        paper = self._shape(Rectangle(0, 0, scene.width, scene.height, fill="paper", css="paper"))
        size = (
            f'width="{scene.scale * scene.width:.0f}pt" height="{scene.scale * scene.height:.0f}pt" '
            f'viewBox="0 0 {format_length(scene.width)} {format_length(scene.height)}"'
        )
        names = f'aria-labelledby="{self.prefix}title {self.prefix}description"'
        yield (
            f'<svg xmlns="http://www.w3.org/2000/svg" {size} class="spn-net" role="img" {names} '
            f'font-family="{escape(FAMILY)}">'
        )
        yield f'<title id="{self.prefix}title">{_escape(scene.title)}</title>'
        yield f'<desc id="{self.prefix}description">{_escape(scene.description)}</desc>'
        if self.follows_viewer:
            yield from self._list_dark_styles()
        yield paper
        yield from body
        yield "</svg>"

    def _list_dark_styles(self) -> Iterator[str]:
        yield "<style>@media (prefers-color-scheme: dark) {"
        for role in self.roles:
            name = _class(role)
            colour = DARK.colour(role)
            yield (
                f".spn-net .f-{name} {{ fill: {colour} }} .spn-net .s-{name} {{ stroke: {colour} }}"
            )
        yield "}</style>"

    def _group(self, group: ShapeGroup, depth: int) -> Iterator[str]:
        identity = f' id="{_escape(self.prefix + group.id)}"' if group.id else ""
        data = "".join(f' data-{name}="{_escape(value)}"' for name, value in group.data.items())
        indent = " " * depth
        yield f'{indent}<g{identity} class="{group.css}"{data}>'
        if group.title:
            yield f"{indent} <title>{_escape(group.title)}</title>"
        for item in group.items:
            if isinstance(item, ShapeGroup):
                yield from self._group(item, depth + 1)
            else:
                yield f"{indent} {self._shape(item)}"
        yield f"{indent}</g>"

    def _shape(self, s: Shape) -> str:
        style = self._format_style(s)
        match s:
            case Circle(x=x, y=y, r=r):
                return (
                    f'<circle{style} cx="{format_length(x)}" cy="{format_length(y)}" '
                    f'r="{format_length(r)}"/>'
                )
            case Rectangle(x=x, y=y, width=width, height=height, r=r):
                corner = f' rx="{format_length(r)}"' if r else ""
                return (
                    f'<rect{style} x="{format_length(x)}" y="{format_length(y)}" '
                    f'width="{format_length(width)}" height="{format_length(height)}"{corner}/>'
                )
            case Spline(points=points):
                return f'<path{style} d="M{_points(points[:1])}C{_points(points[1:])}"/>'
            case Polygon(points=points):
                return f'<polygon{style} points="{_points(points)}"/>'
            case Text(x=x, y=y, text=text, size=size, start=start):
                anchor = "" if start else ' text-anchor="middle"'
                if len(text) > 3:  # A viewer without these fonts would substitute a wider one.
                    length = format_length(text_box(s).width)
                    style += f' textLength="{length}" lengthAdjust="spacingAndGlyphs"'
                if s.italic:
                    style += ' font-style="italic"'
                return (
                    f'<text{style} x="{format_length(x)}" y="{format_length(y)}" '
                    f'font-size="{format_length(size)}"{anchor}>{_escape(text)}</text>'
                )
        raise TypeError(f"no shape: {s!r}")

    def _format_style(self, s: Shape) -> str:
        names = [s.css] if s.css else []
        if self.follows_viewer:
            self.roles.update(dict.fromkeys(role for role in (s.fill, s.stroke) if role))
            names += [
                f"{kind}-{_class(role)}" for kind, role in (("f", s.fill), ("s", s.stroke)) if role
            ]
        style = f' class="{" ".join(names)}"' if names else ""
        style += f' fill="{self.theme.colour(s.fill) if s.fill else "none"}"'
        if s.stroke:
            style += f' stroke="{self.theme.colour(s.stroke)}"' + (
                f' stroke-width="{format_length(s.line)}"' if s.line != 1 else ""
            )
        return style + (f' stroke-dasharray="{DASHES}"' if s.dashed else "")


def _class(role: str) -> str:
    return role.replace("_", "-").replace(":", "-").replace(".", "-")


def _escape(text: str) -> str:
    """Escape text and replace the control characters that XML forbids."""
    return escape("".join(c if c >= " " or c in "\n\t" else " " for c in text))


def _points(points: Sequence[Point]) -> str:
    return " ".join(f"{format_length(x)},{format_length(y)}" for x, y in points)
