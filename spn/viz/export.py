"""Export of models, with the positions of their diagram for the formats that store a drawing."""

import os
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from spn.core.errors import AnalysisError, Diagnostic
from spn.core.figure import NetPoints, Point
from spn.core.files import StrPath, record_reads
from spn.core.keywords import strict_keywords
from spn.core.model import Model, check_overrides
from spn.core.net.arms import group_alternatives
from spn.core.net.model import Timed
from spn.core.outputs import check_output, forcing
from spn.io.loading import ModelSource, load_if_path
from spn.io.writing import export_kind, serialize_model
lazy from spn.viz.diagram.draw import draw
lazy from spn.viz.diagram.layout import sample_spline
lazy from spn.viz.diagram.scene import ShapeGroup, Spline

MAX_ARCS: Final = 600  # The layout of a larger net would take much longer than its export.
MAX_DEVIATION: Final = 8.0  # points by which an exported arc may differ from its curve


def find_points(model: Model) -> NetPoints:
    """Return the positions in the diagram of the unfolded net, or none if that cannot be drawn."""
    if sum(len(t.arcs) for t in model.net.transitions) > MAX_ARCS:
        return {}
    if group_alternatives(model.net):  # Without its timer, each arm has a box of its own.
        separate = (
            replace(t, timer="") if isinstance(t, Timed) else t for t in model.net.transitions
        )
        model = replace(model, net=replace(model.net, transitions=tuple(separate)))
    try:
        layers = draw(model, unfold=True).scene.layers
    except AnalysisError:
        return {}
    points: dict[tuple[str, ...], Sequence[Point]] = {}
    for group in (x for layer in layers for x in layer.items if isinstance(x, ShapeGroup)):
        data = group.data
        if "x" in data:
            points[group.css, data["name"]] = [(float(data["x"]), float(data["y"]))]
        elif isinstance(curve := group.items[0], Spline):
            kind = group.css.removeprefix("arc ")
            points[kind, data["transition"], data["place"]] = _find_bends(
                sample_spline(curve.points)
            )
    return points


def _find_bends(points: Sequence[Point]) -> list[Point]:
    """Return the few inner points that a path needs, by the algorithm of Douglas and Peucker."""
    start = complex(*points[0])
    way = complex(*points[-1]) - start
    distances = [abs(((complex(*p) - start) * way.conjugate()).imag) for p in points]
    if max(distances) <= MAX_DEVIATION * abs(way):
        return []
    k = distances.index(max(distances))
    return [*_find_bends(points[: k + 1]), points[k], *_find_bends(points[k:])]


@strict_keywords
def export(
    model: ModelSource, path: StrPath, /, *, to: str = "", lossy: bool = False, force: bool = False
) -> tuple[Diagnostic, ...]:
    """Write a model in another format.

    PNML and PNPRO files also get the positions that :func:`spn.draw` gives to the unfolded net.

    Parameters
    ----------
    model : Model or path
        Model to export.
    path : str or path-like
        Output file. Formats with several files write the others next to it.
    to : {"spn", "pnpro", "pnml", "tra", "drn", "mtx", "prism", "jani"}, optional
        Output format; by default inferred from the suffix.
    lossy : bool, default False
        Leave out timing that the format cannot express, with a warning instead of an error.
    force : bool, default False
        Replace the file even if it is not an earlier output of this kind. An input is never replaced.

    Returns
    -------
    tuple of Diagnostic
        The warnings of the model, and those (W0504) about information that the format omits.

    Raises
    ------
    ModelError
        If the format is unknown (E0850) or cannot express the model (E0851).
    DataError
        If a file cannot be written, or exists and is not an earlier export (E0914).

    Examples
    --------
    >>> warnings = spn.export(spn.load("basics/mm1k.spn"), "queue.pnml")
    >>> len(spn.load("queue.pnml").net.places)
    2
    """
    with forcing(force), record_reads():
        model = load_if_path(model)
        check_output(path, export_kind(to, os.fspath(path)))
        exported = serialize_model(model, to, os.fspath(path), lossy=lossy, locate=find_points)
        exported.save(Path(path))
    return (*check_overrides(model).warnings, *exported.warnings)
