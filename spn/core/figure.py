"""The drawing that the file of another tool stores with its net."""

from collections.abc import Mapping, Sequence

from spn.core.immutable import immutable

Point = tuple[float, float]
# The drawing for an exported file, in points (1/72 inch). A node has the key (kind, name), as in
# ("place", "idle"), and one point. An arc has the key (kind, transition, place), and its bends.
NetPoints = Mapping[tuple[str, ...], Sequence[Point]]


@immutable()
class Figure:
    """One node or arc as its author drew it.

    A coloured net is unfolded when it is read, so one figure can stand for many nodes or arcs. All of
    them have the span of its element in the file.

    Attributes
    ----------
    label : str
        The name of a node, or the inscription of an arc.
    note : str
        The colours of a place, or the guard of a transition.
    points : tuple of (float, float)
        The centre of a node, if that is stored, or the bends of an arc. The unit is
        the tool's own, and y grows downwards.
    """

    label: str = ""
    note: str = ""
    points: tuple[Point, ...] = ()
