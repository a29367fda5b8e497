"""HTML rendering with the Jinja templates in ``templates/``.

Model names and descriptions are untrusted, so autoescaping is always on. Reports embed all their
resources, and their content security policy forbids network access.
"""

import base64
import hashlib
import re
from collections.abc import Iterable, Sequence
from functools import cache
from itertools import count, groupby
from pathlib import Path
from typing import Final

import jinja2

from spn.core.errors import AnalysisError
from spn.core.table import Align, Table, align_decimals, drop_empty_columns
from spn.viz.chart import Chart, table, tooltips
from spn.viz.diagram.draw import Drawing
from spn.viz.document import Block, Document
from spn.viz.render_chart import render_charts

_HERE: Final = Path(__file__).parent
SHORT: Final = 24  # columns with at most this many characters do not wrap
SMALL_CHART: Final = 0.66  # size of a chart on the live page, relative to one in a report
_FIGURE_SPACE: Final = "\u2007"  # as wide as a digit


def page(document: Document) -> str:
    """Render a report as a self-contained page. The output is reproducible."""
    return render_page("report.html", ["page"], document=document, figures=_Figures())


def render_page(template: str, assets: Sequence[str], **context: object) -> str:
    """Render a page that embeds the style sheet and the script of each name in `assets`."""

    def read_all(suffix: str) -> str:
        return "".join((_HERE / f"{name}.{suffix}").read_text(encoding="utf-8") for name in assets)

    script = read_all("js")
    digest = base64.b64encode(hashlib.sha256(script.encode()).digest()).decode()
    return render_template(template, style=read_all("css"), script=script, digest=digest, **context)


def render_blocks(blocks: Iterable[Block], prefix: str) -> str:
    """Render a part of a page. The `prefix` keeps the IDs of its figures apart from all others."""
    return render_template("blocks.html", blocks=blocks, figures=_Figures(prefix, SMALL_CHART))


def render_template(name: str, **context: object) -> str:
    """Render a template, without the line breaks and indentation of its source."""
    return _environment().get_template(name).render(context)


@cache
def _environment() -> jinja2.Environment:
    def load(name: str) -> str:
        return re.sub(r"\n\s*", "", (_HERE / "templates" / name).read_text(encoding="utf-8"))

    environment = jinja2.Environment(
        loader=jinja2.FunctionLoader(load), autoescape=True, undefined=jinja2.StrictUndefined
    )
    environment.policies["json.dumps_kwargs"] = {"ensure_ascii": False, "separators": (",", ":")}
    environment.filters.update(
        tooltips=tooltips,
        chart_table=table,
        group_by_type=_group_by_type,
        paragraphs=_paragraphs,
        styled_columns=_styled_columns,
    )
    return environment


class _Figures:
    """Renders figures as inline SVG, with identifiers that are unique within the page."""

    def __init__(self, prefix: str = "", chart_scale: float = 1) -> None:
        self._chart_scale = chart_scale
        self._numbers = (f"{prefix}{number}" for number in count(1))

    def draw_chart(self, chart: Chart) -> str:
        svg = render_charts([chart], "svg", scale=self._chart_scale).decode()
        svg = re.sub(r"(?s)<!--.*?-->|<(metadata|style)\b.*?</\1>", "", svg[svg.index("<svg") :])
        svg = re.sub(r'id="((?:series|targets|legend)-\d+)[.\d]*"', r'class="\1"', svg)
        return re.sub(r'( id="|href="#|url\(#)', rf"\1c{next(self._numbers)}-", svg)

    def draw_net(self, drawing: Drawing) -> tuple[str, str]:
        """Return (SVG, error message). A failed layout must not prevent the report."""
        try:
            return drawing.svg(prefix=f"n{next(self._numbers)}-"), ""
        except AnalysisError as error:
            return "", error.diagnostics[0].message


def _group_by_type(blocks: Iterable[Block]) -> list[tuple[str, list[Block]]]:
    return [(kind.__name__, list(group)) for kind, group in groupby(blocks, type)]


def _paragraphs(text: str) -> list[list[str]]:
    """Split text into paragraphs of alternating plain and backquoted parts."""
    paragraphs = re.split(r"\n\s*\n", text.strip())
    return [re.split(r"`([^`]+)`", " ".join(p.split())) for p in paragraphs if p]


def _styled_columns(data: Table) -> list[tuple[str, list[str], list[str]]]:
    """Return the heading, CSS classes and aligned cells of each non-empty column."""
    data = drop_empty_columns(data)
    columns = []
    for i, column in enumerate(data.columns):
        cells = [row[i] for row in data.rows]
        length = max(map(len, (column.name, *cells)))
        classes = [
            column.align.value if column.align is not Align.LEFT else "",
            "tied" if column.gap < 2 and i > 0 else "",
            "short" if length <= SHORT else "",
            "long" if length > 2 * SHORT else "",
        ]
        if column.align is Align.POINT:
            cells = [c.rstrip(" ").ljust(len(c), _FIGURE_SPACE) for c in align_decimals(cells)]
        columns.append((column.name, classes, cells))
    return columns
