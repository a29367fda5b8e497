"""The joint distributions used by a net; see :mod:`spn.core.distributions.joint`."""

from collections.abc import Iterator

from spn.core.distributions.joint import Column, columns_of
from spn.core.immutable import immutable
from spn.core.net.model import Net, Timed, cached_by_net


@immutable(kw_only=True)
class JointDraw:
    """A named row with the columns in use and the transitions that sample them."""

    name: str
    columns: tuple[Column, ...]
    transitions: tuple[Timed, ...]

    @property
    def correlated(self) -> bool:
        """Whether samples are dependent; with one column, each sample uses a new row."""
        return len(self.columns) > 1


@cached_by_net
def rows(net: Net) -> tuple[JointDraw, ...]:
    """Return the joint rows of a net, in order of first use."""
    columns: dict[str, dict[str, Column]] = {}
    drawing: dict[str, dict[str, Timed]] = {}
    for t, c in column_uses(net):
        columns.setdefault(c.row, {}).setdefault(c.column, c)
        drawing.setdefault(c.row, {}).setdefault(t.name, t)
    return tuple(
        JointDraw(name=r, columns=tuple(by_name.values()), transitions=tuple(drawing[r].values()))
        for r, by_name in columns.items()
    )


def correlated_rows(net: Net) -> tuple[JointDraw, ...]:
    """Return the joint rows with more than one column in use."""
    return tuple(row for row in rows(net) if row.correlated)


def column_uses(net: Net) -> Iterator[tuple[Timed, Column]]:
    """Yield (transition, column) for each use of a joint column."""
    for t in net.transitions:
        if isinstance(t, Timed):
            for c in columns_of(t.distribution):
                yield t, c
