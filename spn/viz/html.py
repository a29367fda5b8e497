"""Documents as one HTML file that needs nothing else: styles, script, drawings and the data of
charts are in it, and its content policy forbids the browser to ask any network for anything.

Every text is escaped by :func:`element`, the only maker of markup here; names and descriptions of
models are anybody's text.
"""

from __future__ import annotations

import base64
import hashlib
import json
import re
from collections.abc import Iterable, Iterator, Sequence
from html import escape
from itertools import count, groupby
from pathlib import Path
from typing import Final

from spn.core.errors import AnalysisError
from spn.core.table import Align, Column, Table, align_decimals, drop_empty_columns
from spn.viz.chart import Chart, table
from spn.viz.document import Block, Document, Folded, Net, Prose, Section, Verbatim

_HERE: Final = Path(__file__).parent
ABREAST: Final = 2  # charts in a row from which on they are made smaller
SHORT: Final = 24  # characters of cells that are not broken
_VOID: Final = frozenset({"meta", "br", "link"})
_FIGURE_SPACE: Final = "\u2007"  # as wide as a digit
_VERDICTS: Final = {"holds": "holds", "FAILS": "fails"}


class Html(str):
    """Text that is markup already."""

    __slots__ = ()


def element(tag: str, /, *children: str, **attributes: str | int | bool | None) -> Html:
    """An element: children that are no :class:`Html` are escaped, and so are attributes. ``class_``
    is class, ``aria_label`` aria-label; an attribute that is None or False is left out.
    """
    shown = "".join(
        f' {_attribute(k)}="{escape(str("" if v is True else v))}"'
        for k, v in attributes.items()
        if v is not None and v is not False
    )
    if tag in _VOID:
        return Html(f"<{tag}{shown}>")
    inner = "".join(c if isinstance(c, Html) else escape(c, quote=False) for c in children)
    return Html(f"<{tag}{shown}>{inner}</{tag}>")


def _attribute(name: str) -> str:
    return name.rstrip("_").replace("_", "-")


def page(document: Document) -> str:
    """The text of the file. Equal documents give equal texts."""
    writer = _Writer()
    sections = [(f"s{i}", s) for i, s in enumerate(document.sections, 1)]
    lead = writer.blocks(document.lead)
    body = [
        element("section", *writer.section(s, anchor), aria_labelledby=anchor)
        for anchor, s in sections
    ]
    links = [
        element("li", element("a", s.title, href=f"#{anchor}"))
        for anchor, s in sections
        if s.level == 2
    ]
    script = Html((_HERE / "page.js").read_text(encoding="utf-8"))
    head = element(
        "head",
        element("meta", charset="utf-8"),
        element("meta", http_equiv="Content-Security-Policy", content=_policy(script)),
        element("meta", name="viewport", content="width=device-width, initial-scale=1"),
        element("meta", name="color-scheme", content="light dark"),
        element("title", document.title),
        element("style", Html((_HERE / "page.css").read_text(encoding="utf-8"))),
    )
    shown = element(
        "body",
        element("a", "to the content", class_="skip", href="#content"),
        element(
            "header",
            element("h1", document.title),
            *lead,
            element("nav", element("ul", *links), aria_label="contents"),
        ),
        element("main", *body, id="content"),
        element("footer", document.foot),
        element(
            "script",
            _json([c.to_dict() for c in writer.charts]),
            type="application/json",
            id="charts",
        ),
        element("script", script),
    )
    return f"<!doctype html>\n{element('html', head, shown, lang='en')}\n"


def _policy(script: str) -> str:
    digest = base64.b64encode(hashlib.sha256(script.encode()).digest()).decode()
    return (
        "default-src 'none'; img-src data:; style-src 'unsafe-inline'; script-src "
        f"'sha256-{digest}'"
    )


def _json(data: object) -> Html:
    """JSON that cannot end the element it stands in."""
    return Html(
        json.dumps(data, ensure_ascii=False, allow_nan=False, separators=(",", ":")).replace(
            "<", "\\u003c"
        )
    )


class _Writer:
    """Turns blocks into markup, and keeps the charts, which the script draws."""

    def __init__(self) -> None:
        self.charts: list[Chart] = []
        self.nets = count(1)

    def section(self, s: Section, anchor: str) -> Iterator[Html]:
        yield element(f"h{s.level}", s.title, id=anchor)
        yield from self.blocks(s.blocks)

    def blocks(self, blocks: Iterable[Block]) -> Iterator[Html]:
        """Charts that come in numbers stand side by side where there is room."""
        for kind, group in groupby(blocks, type):
            made = [part for block in group for part in self.block(block)]
            if kind is Chart and len(made) > ABREAST:
                yield element("div", *made, class_="charts")
            else:
                yield from made

    def block(self, block: Block) -> Iterator[Html]:
        match block:
            case Prose():
                yield from (
                    element("p", *_code(p), class_=block.kind or None)
                    for p in re.split(r"\n\s*\n", block.text.strip())
                    if p
                )
            case Verbatim(title=""):
                yield element("pre", element("code", block.text), tabindex=0)
            case Verbatim():
                yield element(
                    "details",
                    element("summary", block.title),
                    element("pre", element("code", block.text), tabindex=0),
                )
            case Folded():
                yield element(
                    "details", element("summary", block.title), *self.blocks(block.blocks)
                )
            case Net():
                yield self.net(block)
            case Table():
                yield grid(block)
            case Chart():
                yield self.chart(block)

    def net(self, block: Net) -> Html:
        try:
            svg = block.drawing.svg(prefix=f"n{next(self.nets)}-")
        # too large, or no Graphviz: the rest of the page is worth having
        except AnalysisError as error:
            return element(
                "p", f"The net is not drawn: {error.diagnostics[0].message}.", class_="note"
            )
        drawing = element(
            "div",
            Html(svg[svg.index("<svg") :]),
            tabindex=0,
            class_="wide",
            role="group",
            aria_label="diagram",
        )
        return element(
            "figure",
            drawing,
            *([element("figcaption", block.caption)] if block.caption else []),
            class_="net",
        )

    def chart(self, block: Chart) -> Html:
        """The chart is drawn by the script; its figures are there without one."""
        self.charts.append(block)
        label = (
            f"Chart: {block.title}. The arrow keys go from point to point; the figures are in "
            "the table below."
        )
        return element(
            "figure",
            element("figcaption", block.title),
            element(
                "div",
                element("noscript", "Charts are drawn by a script; the figures are below."),
                class_="plot",
                role="group",
                aria_label=label,
            ),
            *(
                [element("p", said, class_="key")]
                if (said := " ".join(filter(None, (block.note, _marks(block)))))
                else []
            ),
            element("details", element("summary", "figures"), grid(table(block)), class_="figures"),
            data_chart=len(self.charts) - 1,
        )


def _marks(chart: Chart) -> str:
    """What rings and hollow points mean, where there are some."""
    lines = [s for s in chart.series if s.kind == "line"]
    said = [f"A ring marks {chart.ringed}."] if any(s.rings for s in lines) else []
    if any(s.estimated(i) for s in lines for i in range(len(s.x))):
        said.append(f"Hollow points are {chart.interval}; filled ones are exact.")
    return " ".join(said)


def _code(text: str) -> list[str]:
    """Text between backquotes as code."""
    parts = re.split(r"`([^`\n]+)`", " ".join(text.split()))
    return [element("code", part) if i % 2 else part for i, part in enumerate(parts)]


def grid(given: Table) -> Html:
    """A table with its title as caption; the first column names the rows."""
    shown = drop_empty_columns(given)
    texts = [[row[i] for row in shown.rows] for i in range(len(shown.columns))]
    classes = [
        _class(c, cells, first=i == 0)
        for i, (c, cells) in enumerate(zip(shown.columns, texts, strict=True))
    ]
    columns = [_cells(c.align, cells) for c, cells in zip(shown.columns, texts, strict=True)]
    heads = (
        element("th", c.name, scope="col", class_=k) if c.name else element("td")
        for c, k in zip(shown.columns, classes, strict=True)
    )
    rows = [element("tr", *_row(cells, classes)) for cells in zip(*columns, strict=True)]
    title = shown.title.rstrip(":")
    inside = element(
        "table",
        *([element("caption", title)] if title else []),
        element("thead", element("tr", *heads)),
        element("tbody", *rows),
    )
    return element(
        "div", inside, class_="wide", tabindex=0, role="group", aria_label=title or "table"
    )


def _class(column: Column, cells: Sequence[str], *, first: bool) -> str | None:
    """How a column is set: to the right, tied to the one before, unbroken where all is short."""
    known = (
        column.align.value if column.align is not Align.LEFT else "",
        "tied" if column.gap < 2 and not first else "",
    )
    length = max(map(len, (column.name, *cells)))
    return (
        " ".join(
            filter(
                None, (*known, "short" if length <= SHORT else "long" if length > 2 * SHORT else "")
            )
        )
        or None
    )


def _cells(align: Align, texts: Sequence[str]) -> list[str]:
    """Numbers filled up so that their points meet."""
    if align is not Align.POINT:
        return list(texts)
    return [
        t.rstrip(" ") + _FIGURE_SPACE * (len(t) - len(t.rstrip(" "))) for t in align_decimals(texts)
    ]


def _row(cells: Sequence[str], classes: Sequence[str | None]) -> Iterator[Html]:
    for i, (cell, kind) in enumerate(zip(cells, classes, strict=True)):
        if i == 0:
            yield element("th", cell, scope="row", class_=kind)
        else:
            yield element(
                "td", cell, class_=" ".join(filter(None, (kind, _VERDICTS.get(cell)))) or None
            )
