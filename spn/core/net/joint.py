"""The rows that a net draws (see :mod:`spn.core.distributions.joint`): which there are, their
columns, and which transitions draw from them.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from spn.core.distributions.joint import Column, columns_of
from spn.core.net.model import Net, Timed


@dataclass(frozen=True, slots=True, kw_only=True)
class JointDraw:
    """A row by its name: the columns in use, in the order of the net, and the transitions whose
    distributions draw from them.
    """

    name: str
    columns: tuple[Column, ...]
    transitions: tuple[Timed, ...]

    @property
    def correlated(self) -> bool:
        """Whether draws depend on one another. They do not where one column alone is in use: every
        draw then begins a new row, so the draws are independent and have the column's own
        distribution.
        """
        return len(self.columns) > 1


def rows(net: Net) -> tuple[JointDraw, ...]:
    """The rows of a net, in the order in which its transitions name them."""
    columns: dict[str, dict[str, Column]] = {}
    drawing: dict[str, dict[str, Timed]] = {}
    for t, c in drawn(net):
        columns.setdefault(c.row, {}).setdefault(c.column, c)
        drawing.setdefault(c.row, {}).setdefault(t.name, t)
    return tuple(
        JointDraw(name=r, columns=tuple(found.values()), transitions=tuple(drawing[r].values()))
        for r, found in columns.items()
    )


def correlated_rows(net: Net) -> tuple[JointDraw, ...]:
    """The rows of which more than one column is in use."""
    return tuple(row for row in rows(net) if row.correlated)


def drawn(net: Net) -> Iterator[tuple[Timed, Column]]:
    """Every transition with every column that its distribution draws from."""
    for t in net.transitions:
        if isinstance(t, Timed):
            for c in columns_of(t.distribution):
                yield t, c
