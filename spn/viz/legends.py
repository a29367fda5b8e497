"""The legends of rendered charts, and the escaping of names for matplotlib.

A legend is below its axes, where it cannot cover data. Panels with the same series share one.
"""

from collections.abc import Callable, Sequence
from functools import partial
from itertools import chain
from textwrap import fill
from typing import Final

lazy from matplotlib.artist import Artist
lazy from matplotlib.axes import Axes
lazy from matplotlib.figure import Figure
lazy from matplotlib.legend import Legend
lazy from matplotlib.lines import Line2D
lazy from matplotlib.transforms import ScaledTranslation

from spn.viz.chart import NO_INTERVAL, Chart, Series

MISSING: Final = "_missing"  # the label of a line that marks a point without a finite value
UNBOUNDED_FILL: Final = "bottom"  # of the marker of an estimate without an interval
LEGEND_SIZE: Final = 9  # points


def escape_math(text: str) -> str:
    """Escape dollar signs, which matplotlib would interpret as mathtext."""
    return text.replace("$", r"\$")


def label_series(s: Series) -> str:
    """Return the label for a legend, which omits one that begins with an underscore."""
    guard = "\N{ZERO WIDTH SPACE}" if s.name.startswith("_") else ""
    return guard + escape_math(s.name) or "_"


def add_legends(figure: Figure, charts: Sequence[Chart], n_columns: int) -> None:
    """Add the legends to a grid of charts, and make the figure higher by what they need."""
    if _have_one_legend(charts):
        added = _add_common_legend(figure, charts)
    else:
        heights = list(map(add_legend, figure.axes, charts, strict=False))
        added = sum(max(heights[k : k + n_columns]) for k in range(0, len(charts), n_columns))
    figure.set_figheight(figure.get_figheight() + added / figure.dpi)


def _have_one_legend(charts: Sequence[Chart]) -> bool:
    """Return whether several charts have the same named series in the same colours."""

    def list_entries(chart: Chart) -> tuple[object, ...]:
        pairs = zip(chart.series, chart.colours, strict=True)
        return tuple((s.name, s.kind, k) for s, k in pairs if s.name and s.kind != "limit")

    has_map = any(chart.x.ticks for chart in charts)
    return len(charts) > 1 and not has_map and len(set(map(list_entries, charts))) == 1


def _list_entries(axes: Axes, chart: Chart) -> list[tuple[Artist, str]]:
    """Return the symbols and the labels for a legend."""
    entries = list(zip(*axes.get_legend_handles_labels(), strict=True))
    symbol = partial(Line2D, [], [], color="black", linestyle="")
    if any(line.get_label() == MISSING for line in axes.lines):
        entries.append((symbol(linestyle=":"), "no finite value"))
    if any(line.get_fillstyle() == UNBOUNDED_FILL for line in axes.lines):
        entries.append((symbol(marker="o", fillstyle=UNBOUNDED_FILL), NO_INTERVAL))
    if any(s.unstable for s in chart.series):
        entries.append((axes.patches[-1], "no steady state found"))
    return entries


def _create_legend(
    create: Callable[..., Legend],
    entries: Sequence[tuple[Artist, str]],
    chart: Chart,
    width: float,
    dpi: float,
) -> Legend:
    """Call `create` for a legend of at most `width` pixels, in as many columns as fit."""
    em = LEGEND_SIZE * dpi / 72
    length = max(20, int((width - 4 * em) / (0.55 * em)))  # characters beside a handle
    handles, labels = zip(*entries, strict=True)
    # A line must not end between a dollar sign and the backslash that escapes it.
    lines = (label.replace(r"\$", "$").split("\n") for label in labels)
    wrapped = [escape_math("\n".join(fill(line, length) for line in own)) for own in lines]
    create = partial(
        create,
        handles,
        wrapped,
        fontsize=LEGEND_SIZE,
        title_fontsize=LEGEND_SIZE,
        frameon=False,
        handlelength=1.5 if chart.categories or chart.x.ticks else 3,
        columnspacing=1,
        borderaxespad=0.3,
    )
    trial = create()
    columns = max(1, int(width / (trial.get_window_extent().width + em)))
    trial.remove()
    legend = create(ncols=columns)
    if chart.x.ticks:  # No axis of a map explains the texts in its cells.
        legend.set_title(escape_math(fill(chart.note, length)))
    return legend


def _add_common_legend(figure: Figure, charts: Sequence[Chart]) -> float:
    """Put one legend below all panels, and return its height in pixels."""
    listed = list(map(_list_entries, figure.axes, charts, strict=False))
    entries = listed[0]
    for handle, label in chain(*listed[1:]):
        if all(label != known for _, known in entries):
            entries.append((handle, label))
    if not entries:
        return 0.0
    create = partial(figure.legend, loc="outside lower center")
    legend = _create_legend(create, entries, charts[0], figure.bbox.width, figure.dpi)
    return legend.get_window_extent().height


def add_legend(axes: Axes, chart: Chart) -> float:
    """Put a legend below the axes, and return its height in pixels."""
    entries = _list_entries(axes, chart)
    if not entries:
        return 0.0
    figure = axes.figure.figure
    # The offset is in inches, so that it still clears the ticks when the axes are resized.
    drop = axes.bbox.y0 - (axes.xaxis.get_tightbbox() or axes.bbox).y0
    offset = ScaledTranslation(0, -drop / figure.dpi, figure.dpi_scale_trans)
    create = partial(
        axes.legend,
        loc="upper center",
        bbox_to_anchor=(0.5, 0),
        bbox_transform=axes.transAxes + offset,
    )
    legend = _create_legend(create, entries, chart, axes.bbox.width, figure.dpi)
    legend.set_gid("below")
    names = list(map(label_series, chart.series))
    for text, (_, label) in zip(legend.get_texts(), entries, strict=True):
        if not chart.categories and label in names:
            text.set_gid(f"legend-{names.index(label)}")
    return legend.get_window_extent().height
