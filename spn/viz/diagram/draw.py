"""Drawing of nets and reachability graphs as SVG, PNG, PDF, TikZ, DOT or Mermaid."""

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
from spn.core.net.model import Net, count_nodes
from spn.io.loading import ModelSource, load_if_path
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
MAX_WRITTEN_OUT = 2000  # nodes; a larger net is drawn from one representative of its replicas
_ALIASES: Final = {"gv": "dot", "tex": "tikz", "mmd": "mermaid"}


@dataclass(frozen=True, repr=False)
class Drawing:
    """A diagram that can be rendered in several formats and displays inline in notebooks.

    The layout is computed on first use and cached.

    Attributes
    ----------
    diagram : Diagram or StateGraph
        The nodes and arcs, without positions.
    theme : {"light", "dark", "auto"}
        The colours, as for :func:`spn.draw`.
    """

    diagram: Diagram | StateGraph
    theme: str = "light"

    @cached_property
    def scene(self) -> Scene:
        """The positioned shapes. Raises AnalysisError if the layout fails."""
        if not isinstance(self.diagram, Diagram):
            from spn.viz.diagram.stategraph import states_scene

            return states_scene(self.diagram)
        from spn.viz.diagram.layout import compute_layout
        from spn.viz.diagram.placement import place_labels
        from spn.viz.diagram.scene import scene

        return place_labels(scene(self.diagram, compute_layout(self.diagram)))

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
        """Render reproducible SVG, with ``prefix`` prepended to all IDs.

        Groups of class ``place`` and ``transition`` carry ``data-name``; those of class ``arc``
        carry ``data-place`` and ``data-transition`` and run in the direction of token flow. Folded
        replicas list all names in ``data-members``. IDs come from
        :func:`spn.viz.diagram.scene.identity`.
        """
        from spn.viz.diagram.svg import to_svg

        return to_svg(
            self.scene, theme_named(self.theme), follow=self.theme == "auto", prefix=prefix
        )

    def render(self, form: Format = "svg") -> bytes:
        """Render the given format. Raise AnalysisError if a required layout fails."""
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

    def __repr__(self) -> str:
        return f"Drawing({self.diagram.title})"

    def _repr_svg_(self) -> str:
        return self.svg()


@strict_keywords
def draw(
    subject: ModelSource | Net | States,
    path: str | os.PathLike[str] | None = None,
    *,
    form: str | None = None,
    theme: str = "light",
    unfold: bool = False,
    results: Solver | None = None,
) -> Drawing:
    """Draw a net or a reachability graph.

    Parameters
    ----------
    subject : Model, path, Net or States
        Object to draw.
    path : str or path-like, optional
        File to write.
    form : {"svg", "png", "pdf", "dot", "tikz", "mermaid"}, optional
        Output format; by default inferred from the suffix, including ``.tex`` and ``.mmd``.
    theme : {"light", "dark", "auto"}, optional
        "auto" is light, except that SVG follows the viewer's preference.
    unfold : bool, optional
        Draw every replica. By default each array is drawn once, with the range of its index.
    results : callable, optional
        A function such as :func:`spn.solve`, used to overlay mean tokens, utilisation and
        throughput.

    Returns
    -------
    Drawing
        The diagram. Its ``to_graphviz()`` method returns a ``graphviz.Digraph``.

    Raises
    ------
    ModelError
        If the format or theme is unknown.
    DataError
        If the file cannot be written.
    AnalysisError
        If Graphviz is unavailable or the net is too large.

    Examples
    --------
    >>> drawing = spn.draw(spn.load("basics/mm1k.spn"), "queue.svg")
    >>> "queue" in drawing.to_graphviz().source
    True
    """
    theme_named(theme)
    if isinstance(subject, str | os.PathLike):
        subject = load_if_path(subject)
    content = _diagram(subject, fold=not unfold, needs_all=results is not None)
    if results is not None and isinstance(content, Diagram) and isinstance(subject, Net | Model):
        from spn.viz.diagram.overlay import with_results

        content = with_results(
            content,
            subject if isinstance(subject, Model) else Model(name=subject.name, net=subject),
            results,
        )
    drawing = Drawing(content, theme)
    if path is not None:
        write(drawing.render(chosen_format(path, form)), path)
    return drawing


def _diagram(subject: Net | Model | States, *, fold: bool, needs_all: bool) -> Diagram | StateGraph:
    if isinstance(subject, Net):
        subject = Model(name=subject.name, net=subject)
    if isinstance(subject, Model):
        net = subject.net
        if fold and not needs_all and sum(count_nodes(net)) > MAX_WRITTEN_OUT:
            folded = net.folded
            if folded and folded.folding and len(folded.folding.classes) == 1:
                net = folded
        units = UNITLESS if subject.unitless else WITH_UNITS
        content = diagram(net, units, subject.name, subject.doc, fold=fold)
        if fold and not needs_all and "pipeline" in subject.traits:
            from spn.viz.diagram.schedule import show_one_stage

            return show_one_stage(content, net)
        return content
    from spn.statespace.states import States

    if not isinstance(subject, States):
        raise TypeError(
            "a path, a Model (from spn.load), a Net or its States can be drawn, "
            f"not {type(subject).__name__}"
        )
    from spn.viz.diagram.stategraph import state_graph

    return state_graph(subject)


def chosen_format(
    path: str | os.PathLike[str], form: str | None = None, formats: tuple[str, ...] = FORMATS
) -> Format:
    """Validate and return ``form``, or the format implied by the file suffix."""
    suffix = Path(path).suffix.removeprefix(".").lower()
    requested = (form or suffix).lower()
    requested = _ALIASES.get(requested, requested)
    if requested in formats:
        return cast(Format, requested)
    suggestion = closest_match(requested, formats)
    what = (
        f"cannot write pictures as {requested!r}"
        if requested
        else f"the name {os.fspath(path)!r} has no suffix that identifies the format"
    )
    raise make_error(
        ModelError,
        "E0913",
        what,
        help=(f"did you mean {suggestion}? " if suggestion else "")
        + f"formats: {', '.join(formats)}",
    )
