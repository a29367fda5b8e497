"""Rendering of diagrams as PNG or PDF with matplotlib. PDF text remains selectable."""

import io
import math
import warnings
from collections.abc import Sequence
from typing import Any, Final, Literal

lazy from matplotlib import patches, rc_context
lazy from matplotlib.axes import Axes
lazy from matplotlib.backends.backend_agg import FigureCanvasAgg
lazy from matplotlib.figure import Figure
lazy from matplotlib.font_manager import FontProperties
lazy from matplotlib.path import Path
lazy from matplotlib.textpath import text_to_path

from spn.core.output_kinds import DIAGRAM_CREATOR
from spn.viz.diagram.metrics import text_width
from spn.viz.diagram.scene import (
    Circle,
    Polygon,
    Rectangle,
    Scene,
    Shape,
    Spline,
    Text,
    list_shapes,
)
from spn.viz.fonts import families, missing_glyphs
from spn.viz.theme import LIGHT, Theme

RESOLUTION: Final = 192  # dpi
MIN_RESOLUTION: Final = 96  # dpi needed for legible text
MAX_SIDE: Final = 4_000  # pixels, unless text would become illegible
MAX_PIXELS: Final = 60_000_000
FONT_SCALE: Final = 0.88  # the font of matplotlib is wider than Helvetica


def to_picture(scene: Scene, form: Literal["png", "pdf"], theme: Theme = LIGHT) -> bytes:
    """Render a scene reproducibly."""
    inches = scene.scale / 72
    figure = Figure(
        figsize=(inches * scene.width, inches * scene.height), facecolor=theme.colour("paper")
    )
    FigureCanvasAgg(figure)
    axes = figure.add_axes((0, 0, 1, 1))
    axes.set_axis_off()
    axes.set_xlim(0, scene.width)
    axes.set_ylim(scene.height, 0)
    fonts = families(_texts(scene))
    for order, shape in enumerate(list_shapes(scene.layers)):
        _draw(axes, shape, theme, order, fonts)
    # Unlike positions, the sizes of fonts and lines do not follow that of the figure.
    for text in axes.texts:
        text.set_fontsize(scene.scale * float(text.get_fontsize()))
    for patch in axes.patches:
        patch.set_linewidth(scene.scale * patch.get_linewidth())
    buffer = io.BytesIO()
    metadata = (
        {"CreationDate": None, "Producer": None, "Creator": DIAGRAM_CREATOR, "Title": scene.title}
        if form == "pdf"
        else {"Software": DIAGRAM_CREATOR}
    )
    # Publishers reject the Type 3 fonts that matplotlib embeds by default.
    with warnings.catch_warnings(), rc_context({"pdf.fonttype": 42}):
        # a character that the font lacks is drawn as a box
        warnings.simplefilter("ignore", UserWarning)
        figure.savefig(
            buffer,
            format=form,
            dpi=_resolution(scene),
            metadata=metadata,
            facecolor=figure.get_facecolor(),
        )
    return buffer.getvalue()


def missing_characters(scene: Scene) -> str:
    """Return the characters in a scene that no installed font provides."""
    return missing_glyphs(_texts(scene))


def _texts(scene: Scene) -> list[str]:
    return [s.text for s in list_shapes(scene.layers) if isinstance(s, Text)]


def _resolution(scene: Scene) -> float:
    """Choose the resolution, reducing it for large drawings."""
    width = scene.scale * scene.width / 72
    height = scene.scale * scene.height / 72
    return min(
        RESOLUTION,
        max(MIN_RESOLUTION, MAX_SIDE / max(width, height)),
        math.sqrt(MAX_PIXELS / (width * height)),
    )


def _draw(axes: Axes, s: Shape, theme: Theme, order: int, fonts: Sequence[str]) -> None:
    if isinstance(s, Text):
        _write(axes, s, theme, order, fonts)
        return
    style: dict[str, Any] = {
        "facecolor": theme.colour(s.fill) if s.fill else "none",
        "edgecolor": theme.colour(s.stroke) if s.stroke else "none",
        "linewidth": s.line,
        "linestyle": (0, (4, 3)) if s.dashed else "solid",
        "zorder": order,
    }
    match s:
        case Circle(x=x, y=y, r=r):
            axes.add_artist(patches.Circle((x, y), r, **style))
        case Rectangle(x=x, y=y, width=width, height=height, r=r):
            outline = f"round,pad=0,rounding_size={r}"
            axes.add_artist(patches.FancyBboxPatch((x, y), width, height, outline, **style))
        case Spline(points=points):
            codes: Sequence[Any] = [Path.MOVETO, *[Path.CURVE4] * (len(points) - 1)]
            axes.add_artist(patches.PathPatch(Path(points, codes), capstyle="butt", **style))
        case Polygon(points=points):
            axes.add_artist(patches.Polygon(points, closed=True, joinstyle="miter", **style))


def _write(axes: Axes, s: Text, theme: Theme, order: int, fonts: Sequence[str]) -> None:
    """Draw text, shrinking it if necessary to the width reserved by the layout."""
    text = s.text.replace("$", r"\$")
    size = s.size * FONT_SCALE
    natural = text_to_path.get_text_width_height_descent(
        s.text, FontProperties(family=fonts, size=size), ismath=False
    )[0]
    squeeze = min(1.0, text_width(s.text, s.size) / natural) if natural else 1.0
    alignment: Literal["left", "center"] = "left" if s.start else "center"
    colour = theme.colour(s.fill)
    axes.text(
        s.x,
        s.y,
        text,
        size=size * squeeze,
        color=colour,
        ha=alignment,
        va="baseline",
        family=fonts,
        style="italic" if s.italic else "normal",
        zorder=order,
    )
