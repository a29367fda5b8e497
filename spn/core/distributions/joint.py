"""Joint distributions: whole recorded rows drawn at once, one column a distribution.

The works of the operations of one step are correlated (a step on a busy machine is slow
throughout). A table of recorded steps has a row a step and a column an operation; drawing whole
rows with replacement (a bootstrap of rows: Efron, Annals of Statistics 7, 1979,
doi:10.1214/aos/1176344552) keeps their joint distribution, whatever it is.

Who draws is a *row*, known by its name: each worker's own. It has a current row of the table, and
the columns that it has given of it. A clock that draws from a column takes the current row's value;
where that column was given already (and at the very first) a new row is drawn before, all rows of
the table being equally likely. :mod:`spn.simulation` does so; :meth:`Column.draw` and all else that
a distribution says are the column's own distribution, without the others: what is true of a single
draw.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import ClassVar

from spn.core.distributions.base import Distribution, Floats, Style
from spn.core.distributions.empirical import Empirical
from spn.core.distributions.family import assign, not_negative
from spn.core.distributions.random import Source
from spn.core.expr.nodes import Exact


@dataclass(frozen=True, slots=True, kw_only=True)
class Column(Distribution):
    """The column ``column`` of the current row of ``row``: ``values`` of all rows of the table, in
    order (seconds; bytes over a link).

    ``marginal`` is the column's own distribution. Every row has equal probability.
    """

    row: str
    column: str
    values: tuple[Exact, ...] = field(hash=False)
    marginal: Empirical = field(init=False, repr=False, compare=False)
    family: ClassVar[str] = "joint"

    def __post_init__(self) -> None:
        assign(self, marginal=Empirical(values=self.values))

    def mean(self) -> float:
        return self.marginal.mean()

    def variance(self) -> float:
        return self.marginal.variance()

    def cdf(self, x: Floats | float) -> Floats:
        return self.marginal.cdf(x)

    def survival(self, x: Floats | float) -> Floats:
        return self.marginal.survival(x)

    def quantile(self, p: Floats | float) -> Floats:
        return self.marginal.quantile(p)

    def draw(self, rng: Source) -> float:
        return self.marginal.draw(rng)

    def atoms(self) -> tuple[tuple[Exact, float], ...]:
        return self.marginal.atoms()

    def encoded(self) -> tuple[int, tuple[float, ...]]:
        """As the column's own distribution; a net that draws whole rows encodes columns itself
        (:mod:`spn.core.compiled.net`).
        """
        return self.marginal.encoded()

    def spelling(self, style: Style) -> str:
        return f"{_written(self.row)}.{_written(self.column)}"

    def of(self, row: str) -> Column:
        """The same column, drawn by another row."""
        return self if row == self.row else _again(self, row)


def joint(row: str, columns: Mapping[str, Sequence[Exact]]) -> dict[str, Column]:
    """The distributions of a table's columns, by their names, all drawn by one row.

    ``joint("w1", {"forward": [0.010, 0.012], "backward": [0.021, 0.025]})["forward"]`` is a
    distribution for one transition of worker w1. Values are in base units (seconds; bytes over a
    link). ValueError where there are no columns or rows, columns differ in length, or a value is
    negative or not finite.
    """
    if not columns:
        raise ValueError("joint needs at least one column")
    lengths = {name: len(values) for name, values in columns.items()}
    first, many = next(iter(lengths.items()))
    if not many:
        raise ValueError("joint needs at least one row")
    for name, length in lengths.items():
        if length != many:
            raise ValueError(
                f"the columns of joint differ in length: {first} has {many} rows, {name} has "
                f"{length}"
            )
        for value in columns[name]:
            not_negative(f"a value of {name}", value)
    return {
        name: Column(row=row, column=name, values=tuple(values)) for name, values in columns.items()
    }


def _again(column: Column, row: str) -> Column:
    """A copy that shares the sorted values, which are long."""
    copy = object.__new__(Column)
    assign(
        copy,
        row=row,
        column=column.column,
        values=column.values,
        marginal=column.marginal,
        sample_size=column.sample_size,
    )
    return copy


def _written(name: str) -> str:
    return name if name.isidentifier() else f"`{name}`"


# --- which rows a net draws -----------------------------------------------------------------------


def columns_of(distribution: Distribution) -> tuple[Column, ...]:
    """The columns that a distribution draws from, in the order written, those inside mixtures,
    shifts and scalings too.
    """
    if isinstance(distribution, Column):
        return (distribution,)
    return tuple(c for _, _, _, inner in distribution.components() or () for c in columns_of(inner))
