"""Documents as data: sections of paragraphs, tables, charts and drawings. :mod:`spn.viz.html`
writes them as pages.
"""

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
    """Commands or the text of a file; with a ``title`` behind which it is folded away."""

    text: str
    title: str = ""


@dataclass(frozen=True, slots=True)
class Folded:
    """Blocks that are there for those who look for them."""

    title: str
    blocks: tuple[Block, ...]


@dataclass(frozen=True, slots=True)
class Net:
    """A diagram, and what is said under it."""

    drawing: Drawing
    caption: str = ""


Block = Prose | Verbatim | Folded | Net | Table | Chart


@dataclass(frozen=True, slots=True)
class Section:
    """A part with a title; ``level`` 3 for parts of the one before."""

    title: str
    blocks: tuple[Block, ...]
    level: int = 2


@dataclass(frozen=True, slots=True)
class Document:
    """A report: what was asked (``lead``), the sections, and who made it."""

    title: str
    lead: tuple[Block, ...]
    sections: tuple[Section, ...]
    foot: str = ""
