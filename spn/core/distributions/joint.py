"""Joint empirical distributions that resample entire rows of a table.

Operation times within a step are correlated: on a busy machine, all of them are slow. Given a table
with one row per step and one column per operation, sampling rows with replacement preserves the
joint distribution (Efron, Annals of Statistics 7, 1979, doi:10.1214/aos/1176344552).

A named *row*, typically one per worker, is a cursor into the table. Sampling a column returns its
value at the cursor. The cursor moves to a uniformly chosen row on first use and whenever a column
is requested again. :mod:`spn.simulation` implements this rule. The methods of :class:`Column`
describe the marginal distribution only. A :class:`SharedDraw` follows the same rule, but its row is
one sample from any distribution.
"""

import hashlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import field, replace
from functools import cached_property
from itertools import pairwise
from typing import ClassVar

import numpy as np

from spn.core.arrays import Floats
from spn.core.distributions.base import Atoms, Components, Distribution, Encoding, Style
from spn.core.distributions.empirical import Empirical
from spn.core.distributions.family import assign, cumulative, not_negative
from spn.core.distributions.leaves import leaves
from spn.core.distributions.mixture import Mixture
from spn.core.distributions.random import Source
from spn.core.distributions.scaled import Scaled
from spn.core.distributions.shifted import Shifted
from spn.core.expr.nodes import Exact
from spn.core.immutable import immutable


class ColumnValues(tuple[Exact, ...]):
    """The values of a column, which many transitions and nets share."""

    @cached_property
    def floats(self) -> Floats:
        """The values as an array."""
        return np.array(self, dtype=np.float64)

    @cached_property
    def digest(self) -> str:
        """The hexadecimal SHA-256 of that array."""
        return hashlib.sha256(self.floats.astype("<f8").tobytes()).hexdigest()


@immutable(kw_only=True, enforced=True)
class Column(Distribution):
    """One column of a joint distribution, read through the cursor named ``row``.

    ``values`` holds one equally likely value per table row, in seconds or bytes. ``marginal`` is
    their empirical distribution.
    """

    row: str
    column: str
    values: tuple[Exact, ...] = field(hash=False)
    marginal: Distribution = field(init=False, repr=False, compare=False)
    family: ClassVar[str] = "joint"

    def __post_init__(self) -> None:
        assign(self, values=ColumnValues(self.values), marginal=Empirical(values=self.values))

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

    def atoms(self) -> Atoms | None:
        return self.marginal.atoms()

    def encoded(self) -> Encoding:
        """Encode the marginal; :mod:`spn.core.compiled.tables` encodes joint sampling."""
        return self.marginal.encoded()

    def spelling(self, style: Style) -> str:
        return f"{_quote(self.row)}.{_quote(self.column)}"

    def of(self, row: str, column: str = "") -> Column:
        """Return the same values bound to another cursor, optionally under another name."""
        return make_column(row, column or self.column, self.values, self.marginal)


@immutable(kw_only=True, enforced=True)
class SharedDraw(Column):
    """One use of a sample from ``marginal`` that all columns of ``row`` have in common.

    A mixture has one leaf per component. The row then also holds a uniform variate, which selects
    the leaf whose half-open ``interval`` contains it.
    """

    marginal: Distribution = field(hash=False)
    interval: tuple[float, float] = (0.0, 1.0)
    values: tuple[Exact, ...] = field(default=(), hash=False)
    family: ClassVar[str] = "shared"

    def __post_init__(self) -> None:
        assign(self, sample_size=self.marginal.sample_size)

    def components(self) -> Components | None:
        if self.marginal.components() is None:
            return None
        parts = leaves(self.marginal)
        intervals = pairwise((0.0, *cumulative([x.prob for x in parts])))
        return tuple(
            (
                x.prob,
                x.scale,
                x.shift,
                SharedDraw(
                    row=self.row, column=self.column, marginal=x.distribution, interval=interval
                ),
            )
            for x, interval in zip(parts, intervals, strict=True)
        )

    def spelling(self, style: Style) -> str:
        return f"shared({self.marginal.spelling(style)})"

    def of(self, row: str, column: str = "") -> Column:
        return replace(self, row=row, column=column or self.column)


def joint(row: str, columns: Mapping[str, Sequence[Exact]]) -> dict[str, Column]:
    """Create correlated distributions from the columns of a table.

    In simulation, all columns are read from the same randomly chosen row until one of them is
    needed again. A new row is then sampled.

    Parameters
    ----------
    row : str
        Name of the cursor into the table. Different names sample independently.
    columns : mapping of str to sequence of numbers
        Columns of equal length, in seconds (bytes for transfers).

    Returns
    -------
    dict of str to Column
        One distribution per column.

    Raises
    ------
    ValueError
        If the table is empty or ragged, or a value is negative or not finite.

    Examples
    --------
    >>> step = joint("w1", {"forward": [1, 2], "backward": [2, 4]})
    >>> step["backward"].mean()
    3.0
    """
    if not columns:
        raise ValueError("joint needs at least one column")
    lengths = {name: len(values) for name, values in columns.items()}
    first, row_count = next(iter(lengths.items()))
    if not row_count:
        raise ValueError("joint needs at least one row")
    for name, length in lengths.items():
        if length != row_count:
            raise ValueError(
                f"the columns of joint differ in length: {first} has {row_count} rows, {name} has "
                f"{length}"
            )
        for value in columns[name]:
            not_negative(f"a value of {name}", value)
    return {
        name: Column(row=row, column=name, values=tuple(values)) for name, values in columns.items()
    }


def make_column(row: str, name: str, values: tuple[Exact, ...], marginal: Distribution) -> Column:
    """Return a column whose marginal distribution is already known, without copying either."""
    column = object.__new__(Column)
    if not isinstance(values, ColumnValues):
        values = ColumnValues(values)
    assign(column, row=row, column=name, values=values, marginal=marginal)
    assign(column, sample_size=0, lost_order="")
    return column


def _quote(name: str) -> str:
    return name if name.isidentifier() else f"`{name}`"


# --- which rows a net draws -----------------------------------------------------------------------


def columns_of(distribution: Distribution) -> tuple[Column, ...]:
    """Return the joint columns in a possibly composite distribution, in source order."""
    if isinstance(distribution, Column):
        return (distribution,)
    return tuple(c for _, _, _, inner in distribution.components() or () for c in columns_of(inner))


def map_columns(distribution: Distribution, change: Callable[[Column], Column]) -> Distribution:
    """Return a possibly composite distribution with `change` applied to its joint columns."""
    match distribution:
        case Column():
            return change(distribution)
        case Mixture() if columns_of(distribution):
            parts = distribution.parts
            return Mixture(parts=tuple((p, map_columns(part, change)) for p, part in parts))
        case Scaled() | Shifted():
            inner = map_columns(distribution.distribution, change)
            return replace(distribution, distribution=inner)
    return distribution
