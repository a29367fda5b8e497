"""Reproducible rendering of charts with matplotlib.

Series use the colour-blind-safe Okabe-Ito palette with distinct markers or hatching. Exact values
have filled markers; estimates have hollow markers and an interval band. Curves of one colour differ
in their dashes. SVG groups are named ``series-N``, ``targets-N`` and ``legend-N`` for the script of
the HTML report.
"""

import io
import math
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from itertools import pairwise, product
from typing import Any, Final, cast

import numpy as np
lazy import matplotlib
lazy from matplotlib import rc_context
lazy from matplotlib.axes import Axes
lazy from matplotlib.backends.backend_agg import FigureCanvasAgg
lazy from matplotlib.colors import to_rgba
lazy from matplotlib.container import BarContainer
lazy from matplotlib.figure import Figure
lazy from matplotlib.text import Annotation
lazy from matplotlib.ticker import FixedLocator, MaxNLocator
lazy from matplotlib.transforms import Bbox

from spn.core.arrays import Floats
from spn.core.errors import AnalysisError, make_error
from spn.core.output_kinds import PLOT_CREATOR
from spn.viz.chart import Axis, Chart, Series
from spn.viz.fonts import families
from spn.viz.legends import (
    LEGEND_SIZE,
    MISSING,
    UNBOUNDED_FILL,
    add_legend,
    add_legends,
    escape_math,
    label_series,
)

COLOURS: Final = ("#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#56b4e9", "#000000")
MARKERS: Final = ("o", "s", "^", "D", "v", "P", "X")
HATCHES: Final = ("", "//", "..", "\\\\", "xx", "--", "++")
# Lengths of strokes and gaps, in line widths. Further patterns have a dash and ever more dots.
DASHES: Final = ((), (4, 2), (1, 1.5), (6, 2, 1, 2))
MAX_LABELLED_COLUMNS: Final = 8  # of a map; narrower cells have no room for their lead
MAX_COLUMNS: Final = 3  # charts in a row
CORNERS: Final = ((5, -4), (-5, 4), (5, 4), (-5, -4), (5, -14), (-5, 14))  # of labels, in points
GREY: Final = "#999999"
MAX_LABEL: Final = 36  # characters in the name of a bar
AXIS_CHARACTERS: Final = 48  # that fit along the x axis of a small chart, with the spaces
_STYLE: Final[dict[str, Any]] = {
    "font.size": 10,
    "axes.spines.top": False,
    "axes.spines.right": False,
    "axes.formatter.useoffset": False,
    "axes.formatter.limits": (-5, 9),  # A factor above the axis is easily overlooked.
    "axes.grid": True,
    "grid.color": "#e0e0e0",
    "grid.linewidth": 0.6,
    "axes.axisbelow": True,
    "lines.linewidth": 1.5,
    "lines.markersize": 5,
    "hatch.linewidth": 0.5,
    "svg.hashsalt": "spn",
    "figure.facecolor": "white",
}


def render_charts(charts: Sequence[Chart], form: str, title: str = "", scale: float = 1) -> bytes:
    """Render one or more charts in a grid as SVG, PNG or PDF. `scale` does not apply to texts."""
    with open_figure(charts, title, scale) as figure:
        return figure_bytes(figure, form)


@contextmanager
def open_figure(charts: Sequence[Chart], title: str = "", scale: float = 1) -> Iterator[Figure]:
    """Draw charts in a grid. Their style stays in force until the block ends."""
    with matplotlib.rc_context(
        cast(Any, {**_STYLE, "font.family": families(_texts(charts, title))})
    ):
        width, height = _size(charts)
        figure = Figure(figsize=(scale * width, scale * height), layout="constrained")
        FigureCanvasAgg(figure)
        n_columns = min(len(charts), MAX_COLUMNS)
        panels = figure.subplots(-(-len(charts) // n_columns), n_columns, squeeze=False).flat
        for axes, chart in zip(panels, charts, strict=False):
            _draw(axes, chart)
            if len(charts) > 1 or chart.x.ticks:  # No axis of a map names its measure.
                axes.set_title(escape_math(chart.title), fontsize=10)
        for axes in panels[len(charts) :]:
            axes.remove()
        add_legends(figure, charts, n_columns)
        if title:
            figure.suptitle(escape_math(title), fontsize=10)
        yield figure


def draw_on_axes(axes: Axes, chart: Chart, title: str = "") -> None:
    """Add a chart to a user's axes, which keep their style, limits and earlier curves."""
    # An earlier series has no entry in the legend if it has no name.
    unnamed = [line for line in axes.lines if line.get_label() == "_"]
    n_earlier = len(axes.get_legend_handles_labels()[0]) + len(unnamed)
    series = []
    for s, colour in zip(chart.series, chart.colours, strict=True):
        is_grey = s.kind == "ideal" and s.colour is None and not n_earlier
        series.append(s if is_grey else replace(s, colour=n_earlier + colour))
    x, y = (replace(axis, low=None, high=None) for axis in (chart.x, chart.y))
    _draw(axes, replace(chart, x=x, y=y, series=tuple(series)))
    earlier = axes.get_legend()
    reserved = earlier.get_window_extent().height if earlier and earlier.get_gid() == "below" else 0
    needed = add_legend(axes, chart) - reserved
    if needed and not axes.figure.figure.get_layout_engine():
        # Nothing else makes room for the legend, so the axes give it up, as for a colour bar.
        box = axes.get_position()
        axes.set_position(box.shrunk(1, max(0.3, 1 - needed / axes.bbox.height)).anchored("N", box))
        axes.set_in_layout(True)
    if title:
        axes.set_title(escape_math(title))


def _texts(charts: Sequence[Chart], title: str) -> Iterator[str]:
    yield title
    for c in charts:
        yield from (c.title, c.x.title, c.y.title, *c.categories, *(s.name for s in c.series))


def _size(charts: Sequence[Chart]) -> tuple[float, float]:
    """Return the figure size in inches, allowing one line per horizontal bar."""
    flat = max(
        (len(c.categories) * (1 if c.stacked else len(c.series)) for c in charts if c.flat),
        default=0,
    )
    width, height = (6.4, 4.2) if len(charts) == 1 else (4.2, 3.8)
    if flat:
        least = 2.0 if all(chart.flat for chart in charts) else height
        height = max(least, 1.2 + 0.28 * flat)
    return width * min(len(charts), MAX_COLUMNS), height * -(-len(charts) // MAX_COLUMNS)


def figure_bytes(figure: Figure, form: str) -> bytes:
    """Serialise a figure with its creator, but without a timestamp."""
    buffer = io.BytesIO()
    metadata = {
        "svg": {"Creator": PLOT_CREATOR, "Date": None},
        "pdf": {"Creator": PLOT_CREATOR, "CreationDate": None},
        "png": {"Software": PLOT_CREATOR},
    }
    with rc_context({"pdf.fonttype": 42}):  # TrueType, since publishers reject Type 3 fonts
        figure.savefig(buffer, format=form, dpi=160, metadata=metadata.get(form))
    return buffer.getvalue()


def _draw(axes: Axes, chart: Chart) -> None:
    if chart.x.ticks:
        _draw_map(axes, chart)
    elif chart.categories:
        _bars(axes, replace(chart, series=tuple(s for s in chart.series if s.kind != "ideal")))
        for s in chart.series:
            if s.kind == "ideal":
                _series(axes, replace(s, x=s.y, y=s.x) if chart.flat else s, s.colour or 0, 1)
    else:
        patterns = _choose_patterns(chart)
        for i, s in enumerate(chart.series):
            before = set(axes.get_children())
            _series(axes, s, chart.colours[i], patterns[i])
            for k, artist in enumerate(a for a in axes.get_children() if a not in before):
                artist.set_gid(f"series-{i}.{k}")
            if marked := s.marked():
                axes.plot(
                    np.take(s.x, marked),
                    np.take(s.y, marked),
                    "o",
                    markersize=12,
                    alpha=0,
                    zorder=9,
                    clip_on=False,
                    gid=f"targets-{i}",
                    in_layout=False,
                )
    for axis, side in (
        (chart.x, "y" if chart.flat else "x"),
        (chart.y, "x" if chart.flat else "y"),
    ):
        _configure_axis(axes, axis, side)
    if any(s.labels for s in chart.series) and not chart.x.ticks:
        _label_points(axes, chart)
    _label_limits(axes, chart)


def _choose_patterns(chart: Chart) -> list[int]:
    """Choose a dash pattern for each series, so that those of one colour and kind all differ."""
    taken = set()
    patterns = []
    for i, s in enumerate(chart.series):
        pattern, colour = divmod(chart.colours[i], len(COLOURS))
        if s.kind == "cumulative":  # These overlap on their way to 1, so colour is not enough.
            pattern += i % len(DASHES)
        elif s.kind == "limit":
            patterns.append(1)
            continue
        elif s.kind == "ideal" and s.colour is None:
            pattern = 1
            colour = -1
        elif s.kind == "ideal" or (s.kind == "curve" and i):
            pattern += 1
        while (s.kind, colour, pattern) in taken:
            pattern += 1
        taken.add((s.kind, colour, pattern))
        patterns.append(pattern)
    return patterns


def _get_line_style(pattern: int) -> Any:
    if pattern < len(DASHES):
        return (0, DASHES[pattern]) if pattern else "-"
    return 0, (4, 1) + (1, 1) * (pattern - len(DASHES) + 2)


def _get_symbol(symbols: Sequence[str], i: int) -> str:
    """Return a marker or a hatch. Each time the colours repeat, they get other partners."""
    return symbols[(i + i // len(COLOURS)) % len(symbols)]


def _draw_map(axes: Axes, chart: Chart) -> None:
    """Fill each cell with the colour of its series. Series that tie share it in stripes."""
    sharers = Counter(cell for s in chart.series for cell in zip(s.x, s.y, strict=True))
    filled = Counter[tuple[float, float]]()
    for i, s in enumerate(chart.series):
        cells = list(zip(s.x, s.y, strict=True))
        widths = [1 / sharers[cell] for cell in cells]
        lefts = [cell[0] - 0.5 + filled[cell] / sharers[cell] for cell in cells]
        filled.update(cells)
        colour = chart.colours[i]
        bars = axes.bar(
            lefts,
            1,
            widths,
            [y - 0.5 for y in s.y],
            align="edge",
            color=to_rgba(COLOURS[colour % len(COLOURS)], 0.6),
            hatch=_get_symbol(HATCHES, colour),
            edgecolor="white",
            label=label_series(s),
        )
        for k, bar in enumerate(bars):
            bar.set_gid(f"series-{i}.{k}")
    labels = {
        (x, y): text for s in chart.series for x, y, text in zip(s.x, s.y, s.labels, strict=True)
    }
    for x, y in product(range(len(chart.x.ticks)), range(len(chart.y.ticks))):
        text = labels.get((x, y), "?")
        if len(chart.x.ticks) > MAX_LABELLED_COLUMNS and text not in ("tie", "?"):
            continue
        box = {"facecolor": "white", "edgecolor": "none", "alpha": 0.8, "pad": 1.5}
        axes.text(x, y, text, ha="center", va="center", fontsize=8, bbox=box)
    axes.set_xticks(range(len(chart.x.ticks)), map(escape_math, chart.x.ticks))
    axes.set_yticks(range(len(chart.y.ticks)), map(escape_math, chart.y.ticks))
    axes.set(xlim=(-0.5, len(chart.x.ticks) - 0.5), ylim=(-0.5, len(chart.y.ticks) - 0.5))
    axes.grid(visible=False)


def _label_points(axes: Axes, chart: Chart) -> None:
    """Put each label at the corner of its point where it covers the least."""
    axes.margins(0.3, 0.1)
    axes.autoscale_view()
    if all(x >= 0 for s in chart.series for x in s.x):  # The margin is only for the labels.
        left, right = axes.get_xlim()
        axes.set_xticks([x for x in axes.get_xticks() if max(0, left) <= x <= right])
    paths = [axes.transData.transform_path(line.get_path()) for line in axes.lines]
    taken: list[Bbox] = []

    def place(text: Annotation, corner: tuple[int, int]) -> tuple[int, int]:
        """Move a label, and return how many labels and lines it covers."""
        dx, dy = corner
        text.set(
            position=corner, ha="left" if dx > 0 else "right", va="bottom" if dy > 0 else "top"
        )
        box = text.get_window_extent()
        return box.count_overlaps(taken), sum(p.intersects_bbox(box, filled=False) for p in paths)

    for i, s in enumerate(chart.series):
        colour = COLOURS[chart.colours[i] % len(COLOURS)]
        for k in s.marked():
            text = axes.annotate(
                escape_math(s.labels[k]), (s.x[k], s.y[k]), CORNERS[0], textcoords="offset points"
            )
            text.set(color=colour, fontsize=8, gid=f"series-{i}.0.{k}")
            place(text, min(CORNERS, key=partial(place, text)))
            taken.append(text.get_window_extent())


def _label_limits(axes: Axes, chart: Chart) -> None:
    """Write each limit along its line, where it covers the least."""
    limits = [s for s in chart.series if s.kind == "limit" and s.name]
    if not limits:
        return
    axes.autoscale_view()
    paths = [axes.transData.transform_path(line.get_path()) for line in axes.lines]
    taken: list[Bbox] = []

    def place(text: Annotation, s: Series, spot: tuple[int, int]) -> tuple[int, bool, int]:
        """Move a label to an end of its line and to one side, and return what speaks against that."""
        end, side = spot
        text.xy = s.x[end], s.y[end]
        text.set(
            position=(0, 3 * side),
            ha="right" if end else "left",
            va="bottom" if side > 0 else "top",
        )
        box = text.get_window_extent()
        near = box.expanded(1.2, 1).translated(0, side)
        is_outside = box.y0 < axes.bbox.y0 or box.y1 > axes.bbox.y1
        crossed = sum(path.intersects_bbox(near, filled=False) for path in paths)
        return box.count_overlaps(taken), is_outside, crossed

    for s in limits:
        name = escape_math(s.name.replace("<=", "≤").replace(">=", "≥").replace("`", ""))
        text = axes.annotate(name, (0, 0), (0, 0), textcoords="offset points", size=LEGEND_SIZE)
        veil = {"facecolor": "white", "edgecolor": "none", "alpha": 0.7, "pad": 0.5}
        text.set(in_layout=False, annotation_clip=False, bbox=veil, zorder=1.8)
        place(text, s, min(product((-1, 0), (1, -1)), key=partial(place, text, s)))
        taken.append(text.get_window_extent())


def _series(axes: Axes, s: Series, i: int, pattern: int) -> None:
    colour = COLOURS[i % len(COLOURS)]
    marker = _get_symbol(MARKERS, i)
    style = _get_line_style(pattern)
    name = label_series(s)
    match s.kind:
        case "ideal" | "limit":
            colour = GREY if s.colour is None else colour
            name = "_" if s.kind == "limit" else name  # Its name is written along it.
            axes.plot(s.x, s.y, color=colour, linestyle=style, linewidth=1, zorder=1.5, label=name)
        case "band":
            axes.fill_between(
                s.x, s.low, s.high, color=COLOURS[5], alpha=0.25, linewidth=0, label=name
            )
        case "step" | "cumulative":
            axes.step(s.x, s.y, where="post", color=colour, linestyle=style, label=name)
        case "curve" | "range":
            thick: dict[str, Any] = {"linewidth": 9, "alpha": 0.35, "solid_capstyle": "butt"}
            look = thick if s.kind == "range" else {"linestyle": style}
            axes.plot(s.x, s.y, color=colour, label=name, **look)
        case "points":
            axes.plot(s.x, s.y, "o", color=colour, markersize=3, label=name)
        case "rings":
            ring = {"markersize": 13, "markerfacecolor": "none", "markeredgewidth": 1.2}
            axes.plot(
                s.x, s.y, "o", color=colour, zorder=4, label=name, clip_on=False, **cast(Any, ring)
            )
        case "measured":
            axes.plot(
                s.x,
                s.y,
                linestyle="",
                marker=(5 + 2 * pattern, 1) if pattern else "*",  # a star with more points
                color=colour,
                markersize=11,
                markeredgecolor="black",
                markeredgewidth=0.6,
                zorder=5,
                label=name,
            )
        case _:
            (line,) = axes.plot(
                s.x, s.y, color=colour, linestyle=style, marker=marker, label=name, zorder=2
            )
            if s.labels:
                axes.hlines(s.y, s.left, s.right, color=colour, linewidth=1)
            if s.labels and len(s.x) == 1:
                line.set(linestyle="", markersize=11)  # large, since it often lies on a curve
            else:
                line.set_markevery([])  # This marker is for the legend.
                if any(map(s.estimated, range(len(s.x)))):
                    line.set_markerfacecolor("white")
            _markers(axes, s, colour, marker)
            _shade_unstable(axes, s, colour)


def _shade_unstable(axes: Axes, s: Series, colour: str) -> None:
    """Shade each point without a steady state, up to halfway to its neighbours."""
    # The hatching tells this range from the band of an interval. In SVG, a faint fill would fade it.
    style: dict[str, Any] = {"fill": False, "edgecolor": to_rgba(colour, 0.5), "hatch": "//"}
    edges = [(a + b) / 2 for a, b in pairwise(s.x[:1] + s.x + s.x[-1:])]
    if len(s.x) == 1:  # A sweep may have been interrupted after its first point.
        edges = [0.95 * s.x[0], 1.05 * s.x[0]]
    for x, (left, right) in zip(s.x, pairwise(edges), strict=True):
        if x in s.unstable:  # Smoothed edges would leave a seam between neighbours.
            axes.axvspan(left, right, linewidth=0, antialiased=False, **style)


def _markers(axes: Axes, s: Series, colour: str, marker: str) -> None:
    """Mark exact values, estimates and missing values."""
    for at, value in zip(s.x, s.y, strict=True):
        if math.isnan(value) and at not in s.unstable and math.isfinite(at):
            # A marker at any height, even on the axis, would be read as a value.
            axes.axvline(at, color=colour, linestyle=":", linewidth=1.2, label=MISSING)
    x, y = np.array([s.x, s.y])
    is_unbounded = np.array([s.is_unbounded(i) for i in range(len(x))], dtype=bool)
    is_estimate = np.array([s.estimated(i) for i in range(len(x))], dtype=bool) & ~is_unbounded
    is_exact = ~(is_estimate | is_unbounded)
    axes.plot(x[is_exact], y[is_exact], marker, color=colour, zorder=3)
    if is_unbounded.any():
        half: dict[str, Any] = {"fillstyle": UNBOUNDED_FILL, "markerfacecoloralt": "white"}
        axes.plot(x[is_unbounded], y[is_unbounded], marker, color=colour, zorder=3, **half)
    if is_estimate.any():
        axes.errorbar(
            x[is_estimate],
            y[is_estimate],
            yerr=_errors(s)[:, is_estimate],
            fmt=marker,
            color=colour,
            markerfacecolor="white",
            elinewidth=1,
            capsize=2,
            zorder=3,
        )
    if is_estimate.sum() > 1 and not s.labels:
        low, high = np.where(is_estimate, [s.low, s.high], y)
        axes.fill_between(x, low, high, color=colour, alpha=0.18, linewidth=0)


def _errors(s: Series) -> Floats:
    """Return the lower and the upper lengths of the error bars, using 0 for infinite ones."""
    lengths = np.subtract([s.y, s.high], [s.low, s.y])
    return np.asarray(np.nan_to_num(lengths, posinf=0).clip(0))


def _bars(axes: Axes, chart: Chart) -> None:
    # A user's axes may already have bars, such as another histogram, which must remain visible.
    n_earlier = sum(isinstance(container, BarContainer) for container in axes.containers)
    count = len(chart.categories)
    width = 1.0 if chart.edges else 0.8
    if not chart.stacked:
        width /= len(chart.series)
    base = [0.0] * count
    draw, towards = (axes.barh, "left") if chart.flat else (axes.bar, "bottom")
    for i, s in enumerate(chart.series):
        if s.kind == "spans":
            # Communication overlaps the other work of its lane, so it gets a strip below that.
            shift, height = (0.3, 0.2) if s.name == "communication" else (-0.1, 0.55)
            lanes = [x + shift for x in s.x]
            axes.barh(
                lanes, s.y, height, left=s.low, color=COLOURS[s.colour or 0], label=label_series(s)
            )
            continue
        offset = 0.0 if chart.stacked else (i - (len(chart.series) - 1) / 2) * width
        at = [x + offset + (chart.origin or 0) for x in s.x]
        heights = [y if math.isfinite(y) else 0.0 for y in s.y]
        style = {
            "color": COLOURS[(n_earlier + i) % len(COLOURS)],
            "alpha": 0.6 if n_earlier else None,
            "label": label_series(s),
            "edgecolor": "white",
            "linewidth": 0.5,
        }
        cast(Any, draw)(
            at,
            heights,
            width,
            hatch=_get_symbol(HATCHES, n_earlier + i),
            **{towards: [base[int(x)] for x in s.x]},
            **style,
        )
        for k, (position, value) in enumerate(zip(at, s.y, strict=True)):
            if not (math.isfinite(value) or chart.stacked):  # An empty bar would look like 0.
                gap = f" {s.name_gap(k)}"
                if chart.flat:
                    axes.text(0, position, gap, va="center")
                else:
                    axes.text(position, 0, gap, ha="center", va="bottom", rotation=90)
        with_interval = [k for k in range(len(s.y)) if s.estimated(k)]
        if with_interval and not chart.stacked:
            reach = {"xerr" if chart.flat else "yerr": _errors(s)[:, with_interval]}
            x, y = np.array([heights, at] if chart.flat else [at, heights])[:, with_interval]
            axes.errorbar(
                x, y, fmt="none", ecolor="#333333", elinewidth=1, capsize=2, **cast(Any, reach)
            )
        if chart.stacked:
            for x, h in zip(s.x, heights, strict=True):
                base[int(x)] += h
    if n_earlier and chart.origin is not None:  # The histograms may cover different values.
        axes.xaxis.set_major_locator(MaxNLocator(integer=True))
        axes.xaxis.set_major_formatter("{x:g}")
    else:
        _name_bars(axes, chart, is_overlaid=n_earlier > 0)


def _name_bars(axes: Axes, chart: Chart, *, is_overlaid: bool) -> None:
    labels = chart.edges or chart.categories
    step = 1 if chart.flat else 1 + len(labels) * 3 // AXIS_CHARACTERS
    if chart.is_binned:  # A histogram may skip labels, since they follow from those that are shown.
        # Matplotlib counts the labels of 3 em, or about 4.5 digits, for which the axis has room.
        characters = 4.5 * max(1, axes.xaxis.get_tick_space())
        step = math.ceil(len(labels) * (1 + max(map(len, labels))) / characters)
    tick_indices = list(range(0, len(labels), step))
    if chart.is_binned:  # The last label says whether its bar holds the whole tail.
        tick_indices[-1] = len(labels) - 1
    names = [escape_math(_shorten_lines(labels[i])) for i in tick_indices]
    earlier = axes.get_yticklabels() if chart.flat else axes.get_xticklabels()
    if is_overlaid and names != [label.get_text() for label in earlier]:
        help = "use separate axes, or give histograms of counts enough `bins` for one bar per value"
        raise make_error(AnalysisError, "E0705", "ax has bars for other values", help=help)
    if chart.flat:
        axes.set_yticks(tick_indices, names)
        axes.yaxis.set_inverted(True)
        axes.axvline(0, color="#555555", linewidth=0.8)
        axes.grid(visible=False, axis="y")
    else:
        first = -0.5 if chart.edges else chart.origin or 0
        axes.set_xticks([first + i for i in tick_indices], names)
        axes.grid(visible=False, axis="x")
        start = chart.origin or 0  # Equal categories give equal axes, even if some have no bar.
        axes.update_datalim([(start - 0.5, 0), (start + len(chart.categories) - 0.5, 0)])
        axes.autoscale_view(scaley=False)


def _shorten_lines(label: str) -> str:
    """Cut the middle out of long lines, since similar names mostly differ at one end."""
    half = MAX_LABEL // 2
    lines = [x if len(x) <= MAX_LABEL else f"{x[:half]}…{x[-half:]}" for x in label.split("\n")]
    return "\n".join(lines)


def _configure_axis(axes: Axes, axis: Axis, side: str) -> None:
    ticks = axes.xaxis if side == "x" else axes.yaxis
    set_scale = axes.set_xscale if side == "x" else axes.set_yscale
    ticks.set_label_text(escape_math(axis.title))
    if axis.focus:
        _focus_axis(axes, *axis.focus)
    elif axis.log and axis.whole:
        set_scale("log", base=2)
        ticks.set_major_formatter("{x:g}")
    elif axis.log:
        set_scale("log")
    elif axis.whole:
        ticks.set_major_locator(MaxNLocator(integer=True, nbins=9))
    if side == "y" and axis.low is not None and axis.high is None and axes.lines:
        # A fixed limit would clip the curves that a user adds to the figure.
        axes.update_datalim([(0, axis.low)], updatex=False)
        cast(Any, axes.lines[0].sticky_edges.y).append(axis.low)
        axes.autoscale_view(scalex=False)
    elif axis.low is not None or axis.high is not None:
        (axes.set_xlim if side == "x" else axes.set_ylim)(axis.low, axis.high)


def _focus_axis(axes: Axes, centre: float, width: float) -> None:
    """Make the y axis linear within `width` of `centre`, and logarithmic further away."""
    axes.set_yscale(
        "function",
        functions=(
            lambda y: np.arcsinh((y - centre) / width),
            lambda u: centre + width * np.sinh(u),
        ),
    )
    reach = abs(axes.dataLim.intervaly - centre).max()
    decades = width * 10.0 ** np.arange(math.ceil(math.log10(reach / width)) + 1)

    def locate(factors: Sequence[int]) -> FixedLocator:
        offsets = np.outer(decades, factors).ravel()
        return FixedLocator((centre + np.concatenate([-offsets[::-1], [0], offsets])).tolist())

    axes.yaxis.set_major_locator(locate((1, 2, 5) if len(decades) <= 3 else (1,)))
    axes.yaxis.set_minor_locator(locate(range(2, 10)))
    axes.yaxis.set_major_formatter("{x:.12g}")
    axes.autoscale_view(scalex=False)
