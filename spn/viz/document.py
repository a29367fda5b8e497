"""The structure of a report, which :mod:`spn.viz.html` renders."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from spn.core.table import Table
from spn.viz.chart import Chart
from spn.viz.diagram.draw import Drawing


@dataclass(frozen=True, slots=True)
class Prose:
    """Paragraphs, with blank lines between them."""

    text: str
    kind: Literal["", "lead", "note", "warning"] = ""


@dataclass(frozen=True, slots=True)
class Verbatim:
    """Preformatted text, shown collapsed if it has a ``title``."""

    text: str
    title: str = ""


@dataclass(frozen=True, slots=True)
class Folded:
    """A group of blocks that is initially collapsed."""

    title: str
    blocks: tuple[Block, ...]


@dataclass(frozen=True, slots=True)
class Net:
    """A net diagram with a caption, and optionally a Gantt chart below it."""

    drawing: Drawing
    caption: str = ""
    gantt: Drawing | None = None


Block = Prose | Verbatim | Folded | Net | Table | Chart


@dataclass(frozen=True, slots=True)
class Section:
    """A titled section. ``level`` is 3 for a subsection."""

    title: str
    blocks: tuple[Block, ...]
    level: int = 2


@dataclass(frozen=True, slots=True)
class Document:
    """A report with an introduction (``lead``), sections and a footer."""

    title: str
    lead: tuple[Block, ...]
    sections: tuple[Section, ...]
    foot: str = ""
