"""The structure of a report, which :mod:`spn.viz.html` renders."""

from __future__ import annotations

from typing import Literal

from spn.core.immutable import immutable
from spn.core.table import Table
from spn.viz.chart import Chart
from spn.viz.diagram.draw import Drawing


@immutable()
class Prose:
    """Paragraphs, with blank lines between them."""

    text: str
    kind: Literal["", "lead", "note", "warning"] = ""


@immutable()
class Verbatim:
    """Preformatted text, shown collapsed if it has a ``title``."""

    text: str
    title: str = ""


@immutable()
class Folded:
    """A group of blocks that is initially collapsed."""

    title: str
    blocks: tuple[Block, ...]


@immutable(enforced=True)
class Net:
    """A net diagram with a caption, and optionally a Gantt chart below it."""

    drawing: Drawing
    caption: str = ""
    gantt: Drawing | None = None


Block = Prose | Verbatim | Folded | Net | Table | Chart


@immutable()
class Section:
    """A titled section. ``level`` is 3 for a subsection."""

    title: str
    blocks: tuple[Block, ...]
    level: int = 2


@immutable()
class Document:
    """A report with an introduction (``lead``), sections and a footer."""

    title: str
    lead: tuple[Block, ...]
    sections: tuple[Section, ...]
    foot: str = ""
