"""Script-free HTML representations of models and results for notebooks."""

from collections.abc import Iterator

from spn.core.display import ResultBlock, Tabular
from spn.core.errors import SpnError
from spn.core.model import Model
from spn.core.note import Note
from spn.core.result_table import ResultTable
from spn.statespace.states import States
from spn.viz.diagram.draw import Drawing, draw
from spn.viz.html import render_template
from spn.viz.plot import Plot, plot

MAX_DRAWN_STATES = 30


def render_html(subject: object) -> str | None:
    """Render an object, or return None to fall back to its text representation."""
    try:
        return render_template("notebook.html", blocks=_blocks(subject), inline_svg=_inline_svg)
    except SpnError:
        return None


def _blocks(subject: object) -> Iterator[ResultBlock | Plot | Drawing]:
    if isinstance(subject, Model):
        yield draw(subject)
        yield from repr(subject).splitlines()
    if isinstance(subject, Tabular):
        for block in subject.document_blocks():
            yield block.headline() if isinstance(block, Note) else block
    if isinstance(subject, ResultTable) and subject.varying and subject.measures:
        yield plot(subject)
    if isinstance(subject, States) and len(subject) <= MAX_DRAWN_STATES:
        yield draw(subject)


def _inline_svg(figure: Plot | Drawing) -> str:
    svg = figure.render("svg").decode()
    return svg[svg.index("<svg") :]
