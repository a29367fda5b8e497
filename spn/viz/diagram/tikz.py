"""TikZ output for inclusion in LaTeX documents, with named colours."""

from collections.abc import Iterator

from spn.core.figure import Point
from spn.core.latex import format_text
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
    list_shapes,
)
from spn.viz.theme import LIGHT, Theme


def to_tikz(scene: Scene, theme: Theme = LIGHT) -> str:
    """Return a ``tikzpicture``. It requires tikz and a scalable font such as lmodern."""
    roles = dict.fromkeys(
        role for shape in list_shapes(scene.layers) for role in (shape.fill, shape.stroke) if role
    )
    lines = [
        "% \\usepackage[T1]{fontenc}\\usepackage{lmodern,tikz}",
        *(f"% {line}" for line in scene.title.splitlines()),
    ]
    lines += [
        f"\\definecolor{{{_colour_name(role)}}}{{HTML}}{{{theme.colour(role)[1:].upper()}}}%"
        for role in ["paper", *roles]
    ]
    start = len(lines)
    lines.append(
        "\\begin{tikzpicture}[x=1bp, y=-1bp, line width=0.8bp, every node/.style={inner "
        "sep=0pt, font=\\sffamily}]"
    )
    if theme is not LIGHT:
        lines.append(
            "\\fill[spnpaper] (0,0) rectangle "
            f"({format_length(scene.width)},{format_length(scene.height)});"
        )
    for layer in scene.layers:
        lines += _format_group(layer)
    lines.append("\\end{tikzpicture}%")
    if scene.scale != 1:
        lines[start:] = [f"\\scalebox{{{scene.scale:.4f}}}{{%", *lines[start:], "}%"]
    return "\n".join(lines) + "\n"


def _format_group(group: ShapeGroup) -> Iterator[str]:
    if name := group.data.get("name"):
        yield f"% {group.css} {name}".replace("\n", " ")
    for item in group.items:
        if isinstance(item, ShapeGroup):
            yield from _format_group(item)
        else:
            yield _format_shape(item)


def _format_shape(s: Shape) -> str:
    if isinstance(s, Text):
        anchor = "base west" if s.start else "base"
        size = format_length(s.size)
        leading = format_length(1.2 * s.size)
        font = f"\\sffamily\\fontsize{{{size}}}{{{leading}}}\\selectfont"
        if s.italic:
            font += "\\slshape"
        return (
            f"\\node[anchor={anchor}, text={_colour_name(s.fill)}, font={font}] at "
            f"{_format_point((s.x, s.y))} "
            f"{{{format_text(s.text)}}};"
        )
    style = []
    if s.stroke:
        style.append(f"draw={_colour_name(s.stroke)}")
    if s.fill:
        style.append(f"fill={_colour_name(s.fill)}")
    if s.line != 1:
        style.append(f"line width={format_length(0.8 * s.line)}bp")
    if s.dashed:
        style.append("dash pattern=on 4bp off 3bp")
    return f"\\path[{', '.join(style)}] {_format_path(s)};"


def _format_path(s: Shape) -> str:
    match s:
        case Circle(x=x, y=y, r=r):
            return f"{_format_point((x, y))} circle[radius={format_length(r)}bp]"
        case Rectangle(x=x, y=y, width=width, height=height, r=r):
            corners = f"[rounded corners={format_length(r)}bp] " if r else ""
            return f"{corners}{_format_point((x, y))} rectangle {_format_point((x + width, y + height))}"
        case Spline(points=points):
            pieces = (points[n : n + 3] for n in range(1, len(points), 3))
            return _format_point(points[0]) + "".join(
                f" .. controls {_format_point(a)} and {_format_point(b)} .. {_format_point(c)}"
                for a, b, c in pieces
            )
        case Polygon(points=points):
            return " -- ".join(map(_format_point, points)) + " -- cycle"
    raise TypeError(f"no shape: {s!r}")


def _colour_name(role: str) -> str:
    """Convert a colour role to an alphanumeric name."""
    return "spn" + "".join(c for c in role if c.isalnum())


def _format_point(point: Point) -> str:
    return f"({format_length(point[0])},{format_length(point[1])})"
