"""The structure of a report, which :mod:`spn.viz.html` renders."""

from typing import Literal

from spn.core.display import ResultBlock
from spn.core.immutable import immutable
from spn.viz.chart import Chart
from spn.viz.diagram.draw import Drawing


@immutable()
class Prose:
    """Paragraphs, with blank lines between them, that stand out from plain text."""

    text: str
    kind: Literal["lead", "note", "warning"]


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


# A string is shown as plain prose, and a note as a warning.
Block = ResultBlock | Prose | Verbatim | Folded | Net | Chart


@immutable()
class Section:
    """A titled section."""

    title: str
    blocks: tuple[Block, ...]


@immutable()
class Document:
    """A report with an introduction (``lead``), sections and a footer."""

    title: str
    lead: tuple[Block, ...]
    sections: tuple[Section, ...]
    foot: str = ""
