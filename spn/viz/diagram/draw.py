"""Diagrams of nets: laid out by a Graphviz engine, written as SVG, PNG, PDF or TikZ; or as DOT or
Mermaid, which others lay out.
"""

from __future__ import annotations

import os
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal, cast

from spn.core.errors import ModelError, closest_match, make_error
from spn.core.files import write
from spn.core.keywords import strict_keywords
from spn.core.model import Model
from spn.core.net.model import Net
from spn.viz.diagram.dot import to_graphviz
from spn.viz.diagram.labels import UNITLESS, WITH_UNITS
from spn.viz.diagram.model import Diagram, diagram
from spn.viz.theme import theme_named

if TYPE_CHECKING:
    import graphviz

    from spn.statespace.states import States
    from spn.viz.diagram.overlay import Solver
    from spn.viz.diagram.scene import Scene
    from spn.viz.diagram.stategraph import StateGraph

Format = Literal["svg", "png", "pdf", "dot", "tikz", "mermaid"]
FORMATS: Final = ("svg", "png", "pdf", "dot", "tikz", "mermaid")
_ALIASES: Final = {"gv": "dot", "tex": "tikz", "mmd": "mermaid"}


@dataclass(frozen=True)
class Drawing:
    """A net or a state space ready to be rendered; shows itself as a picture in notebooks.
    ``theme`` is light, dark, or auto: light, but an SVG is dark where its viewer prefers that. The
    first picture takes the time of a layout, further ones of the same drawing do not.
    """

    diagram: Diagram | StateGraph
    theme: str = "light"

    @cached_property
    def scene(self) -> Scene:
        """All shapes in their places; an AnalysisError where no Graphviz engine is to be had."""
        if not isinstance(self.diagram, Diagram):
            from spn.viz.diagram.stategraph import states_scene

            return states_scene(self.diagram)
        from spn.viz.diagram.layout import laid_out
        from spn.viz.diagram.placement import settled
        from spn.viz.diagram.scene import scene

        return settled(scene(self.diagram, laid_out(self.diagram)))

    @property
    def dot(self) -> str:
        """The DOT source. It is available even if Graphviz is not installed."""
        return str(self.to_graphviz().source)

    def to_graphviz(self) -> graphviz.Digraph:
        """Return the diagram as a new ``graphviz.Digraph`` that the caller may modify."""
        if not isinstance(self.diagram, Diagram):
            from spn.viz.diagram.stategraph import states_graphviz

            return states_graphviz(self.diagram, theme_named(self.theme))
        return to_graphviz(self.diagram, theme_named(self.theme))

    @property
    def mermaid(self) -> str:
        """The text of a Mermaid flowchart."""
        if not isinstance(self.diagram, Diagram):
            from spn.viz.diagram.stategraph import states_mermaid

            return states_mermaid(self.diagram)
        from spn.viz.diagram.mermaid import to_mermaid

        return to_mermaid(self.diagram, theme_named(self.theme))

    def svg(self, prefix: str = "") -> str:
        """The SVG text, to be written to a file or to stand in a page.

        Groups of class ``place``, ``transition`` and ``arc`` are found by ``data-name``, the name
        in the net (arcs: ``data-place`` and ``data-transition``), or by their ids, which are
        functions of the names (:func:`spn.viz.diagram.scene.identity`). Where several are drawn as
        one, ``data-name`` is the first of them and ``data-members`` lists all; draw with ``unfold``
        to have each for itself. The curve of an arc runs the way of its tokens. ``prefix`` begins
        all ids, for pages that hold several drawings. Equal nets give equal texts.
        """
        from spn.viz.diagram.svg import to_svg

        return to_svg(
            self.scene, theme_named(self.theme), follow=self.theme == "auto", prefix=prefix
        )

    def render(self, form: Format = "svg") -> bytes:
        """The bytes of a file of that format; an AnalysisError where no Graphviz engine is to be
        had.
        """
        match form:
            case "dot":
                return self.dot.encode()
            case "svg":
                return self.svg().encode()
            case "tikz":
                from spn.viz.diagram.tikz import to_tikz

                return to_tikz(self.scene, theme_named(self.theme)).encode()
            case "mermaid":
                return self.mermaid.encode()
        from spn.viz.diagram.raster import to_picture

        return to_picture(self.scene, form, theme_named(self.theme))

    def _repr_svg_(self) -> str:
        return self.svg()


@strict_keywords
def draw(
    subject: Net | Model | States,
    path: str | os.PathLike[str] | None = None,
    *,
    form: str | None = None,
    theme: str = "light",
    unfold: bool = False,
    results: Solver | None = None,
) -> Drawing:
    """A diagram of a net or of a model's net, or the reachability graph that :func:`spn.states`
    found; written to ``path`` if one is given.

    Replicas that are alike are drawn once, in a frame that says how many they are; ``unfold`` draws
    each. ``theme`` is light, dark or auto (see :class:`Drawing`). ``results`` is what answers a
    model's measures, :func:`spn.solve` say; then mean tokens, utilisation and throughputs are shown
    on the net, with a legend. The format is ``form`` or else the suffix of the path, one of svg,
    png, pdf, dot, tikz (tex) and mermaid (mmd); an unknown one, or an unknown theme, is a
    ModelError. A file that cannot be written is a DataError, a machine without Graphviz an
    AnalysisError.
    """
    theme_named(theme)
    shown = _diagram(subject, fold=not unfold)
    if results is not None and isinstance(shown, Diagram) and isinstance(subject, Net | Model):
        from spn.viz.diagram.overlay import with_results

        shown = with_results(
            shown,
            subject if isinstance(subject, Model) else Model(name=subject.name, net=subject),
            results,
        )
    drawing = Drawing(shown, theme)
    if path is not None:
        write(drawing.render(chosen_format(path, form)), path)
    return drawing


def _diagram(subject: Net | Model | States, *, fold: bool) -> Diagram | StateGraph:
    if isinstance(subject, Model):
        return diagram(
            subject.net,
            UNITLESS if subject.unitless else WITH_UNITS,
            subject.name,
            subject.doc,
            fold=fold,
        )
    if isinstance(subject, Net):
        return diagram(subject, fold=fold)
    from spn.statespace.states import States

    if not isinstance(subject, States):
        raise TypeError(
            f"a Model, a Net or its States can be drawn, not {type(subject).__name__}; "
            "spn.load(path) makes a model of a file"
        )
    from spn.viz.diagram.stategraph import state_graph

    return state_graph(subject)


def chosen_format(
    path: str | os.PathLike[str], form: str | None = None, formats: tuple[str, ...] = FORMATS
) -> Format:
    """The format asked for, or that of the path's suffix."""
    suffix = Path(path).suffix.removeprefix(".").lower()
    wanted = (form or suffix).lower()
    wanted = _ALIASES.get(wanted, wanted)
    if wanted in formats:
        return cast(Format, wanted)
    near = closest_match(wanted, formats)
    what = (
        f"cannot write pictures as {wanted!r}"
        if wanted
        else f"the name {os.fspath(path)!r} has no suffix that says the format"
    )
    raise make_error(
        ModelError,
        "E0913",
        what,
        help=(f"did you mean {near}? " if near else "") + f"formats: {', '.join(formats)}",
    )
