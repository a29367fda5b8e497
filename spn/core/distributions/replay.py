"""Recorded values that are given in their order, again and again.

Where a replay stands is part of the state of a run; :mod:`spn.core.net.replays` says which
transitions share that position. The methods of :class:`Replay` ignore the order.
"""

import hashlib
from dataclasses import field
from fractions import Fraction
from functools import cached_property
from typing import ClassVar

import numpy as np

from spn.core.arrays import Floats, Ints
from spn.core.distributions.base import FULL, Distribution, Style, to_floats
from spn.core.distributions.family import (
    Family,
    Form,
    Parameter,
    Role,
    Shape,
    assign,
    format_argument,
    vector,
)
from spn.core.distributions.joint import SharedDraw
from spn.core.distributions.leaves import leaves
from spn.core.distributions.random import Source
from spn.core.immutable import immutable

NANOSECONDS = 10**9
POSITIONS = ("own", "shared", "spread")


@immutable(kw_only=True, eq=False, slots=False, repr=False)
class Series:
    """The values of one column, which all its replays share.

    Attributes
    ----------
    values : ndarray, shape (n,)
        In seconds or bytes. For timestamps, the gap before each. The first is then the mean of the
        others, so that a repeated recording keeps its rate.
    rows : ndarray, shape (n,), or None
        The row of the table from which each value comes.
    span : (int, int) or None
        The first and the last timestamp in nanoseconds, if the values are gaps.
    """

    values: Floats
    rows: Ints | None = None
    span: tuple[int, int] | None = None

    @cached_property
    def digest(self) -> str:
        """A hash of all that can change a result."""
        digest = hashlib.sha256(self.values.astype("<f8", copy=False))
        if self.is_reordered and self.rows is not None:
            digest.update(self.rows.astype("<i8", copy=False))
        return f"{digest.hexdigest()} {self.span}"

    @cached_property
    def is_reordered(self) -> bool:
        """Whether the values are the gaps of timestamps that had to be sorted."""
        return bool(self.span and self.rows is not None and (np.diff(self.rows) < 0).any())

    @cached_property
    def resolution(self) -> Fraction:
        """The largest number of which all values are multiples, once rounded to nine decimals."""
        unit = (
            NANOSECONDS if self.values.max() * NANOSECONDS < 2**63 else 1
        )  # Sizes are whole bytes.
        return Fraction(int(np.gcd.reduce(np.rint(self.values * unit).astype(np.int64))), unit)

    @cached_property
    def moments(self) -> tuple[float, float]:
        """The mean and the variance."""
        return float(self.values.mean()), float(self.values.var())

    @cached_property
    def tied_share(self) -> float:
        """The share of the timestamps that equal the previous one."""
        return 1 - np.count_nonzero(self.values) / len(self.values) if self.span else 0.0

    @cached_property
    def ordered(self) -> Floats:
        """The values in ascending order."""
        return np.sort(self.values)


def list_gaps(instants: Ints, rows: Ints | None) -> Series:
    """Return the series of ascending timestamps in nanoseconds, which are not all equal."""
    gaps = np.zeros_like(instants)
    np.subtract(instants[1:], instants[:-1], out=gaps[1:])
    # In whole units of the timestamps, the gap between two repetitions keeps all times exact.
    unit = int(np.gcd.reduce(gaps))
    span = int(instants[0]), int(instants[-1])
    gaps[0] = unit * max(1, round((span[1] - span[0]) / unit / (len(gaps) - 1)))
    return Series(values=gaps / NANOSECONDS, rows=rows, span=span)


@immutable(kw_only=True, enforced=True)
class Replay(Distribution):
    """The values of ``series`` in their order.

    Attributes
    ----------
    file : str
        How messages name the recording; "" for a list of values.
    origin, selection : str
        Identify the recording, and the options that choose its rows. Replays that agree in both
        keep the rows together.
    position : {"", "own", "shared", "spread"}
        How the transitions that replay this series divide it; "" is the default.
    ties : {"", "spread", "together"}
        What the model says about equal timestamps.
    arguments : str
        The file and its options as model text, or "" if no file has these values.
    """

    series: Series = field(compare=False, repr=False)
    file: str = field(default="", compare=False)
    origin: str = ""
    selection: str = ""
    position: str = ""
    ties: str = ""
    arguments: str = field(default="", compare=False)
    digest: str = field(init=False, repr=False)
    family: ClassVar[str] = "replay"

    def __post_init__(self) -> None:
        values = self.series.values
        if not len(values):
            raise ValueError("replay needs at least one value")
        if not 0 <= values.min() <= values.max() < 2**63:
            raise ValueError("the values of replay must be finite and not negative")
        if self.position not in ("", *POSITIONS):
            raise ValueError(f"position must be own, shared or spread, not {self.position}")
        assign(self, digest=self.series.digest)

    def __len__(self) -> int:
        return len(self.series.values)

    def mean(self) -> float:
        return self.series.moments[0]

    def variance(self) -> float:
        return self.series.moments[1]

    def cdf(self, x: Floats | float) -> Floats:
        below = np.searchsorted(self.series.ordered, to_floats(x), side="right")
        return np.asarray(below / len(self))

    def survival(self, x: Floats | float) -> Floats:
        return np.asarray(1 - self.cdf(x))

    def quantile(self, p: Floats | float) -> Floats:
        ranks = np.ceil(np.asarray(p) * len(self)).astype(np.int64)
        return np.asarray(self.series.ordered[np.clip(ranks - 1, 0, len(self) - 1)])

    def draw(self, rng: Source) -> float:
        return float(self.series.values[int(rng.random() * len(self))])

    def spelling(self, style: Style) -> str:
        if self.arguments:
            text = self.arguments
        elif style.digits < FULL and not style.is_source:
            text = f"{len(self):,} values"
        else:
            text = format_argument(tuple(self.series.values.tolist()), Role.WORK, style)
        return f"replay({text}, position = {self.position})" if self.position else f"replay({text})"


def get_replay(leaf: Distribution) -> Replay | None:
    """Return the replay that a leaf is, or of which it is a shared draw."""
    inner = leaf.marginal if isinstance(leaf, SharedDraw) else leaf
    return inner if isinstance(inner, Replay) else None


def replays_of(distribution: Distribution) -> list[Replay]:
    """Return the replays in a possibly composite distribution."""
    return [found for x in leaves(distribution) if (found := get_replay(x.distribution))]


def require_no_replay(*distributions: Distribution) -> None:
    """Raise ValueError if a function of some distributions would drop a recorded order."""
    if any(map(replays_of, distributions)):
        raise ValueError("a replay would lose its order here; use empirical(…) to leave it out")


FAMILY = Family(
    name="replay",
    distribution=Replay,
    summary="recorded values in their order, from a file or a list",
    forms=(
        Form(
            parameters=(
                Parameter(name="values", role=Role.WORK, shape=Shape.LIST, positional=True),
            ),
            build=lambda a: Replay(series=Series(values=to_floats(vector(a, "values")))),
        ),
    ),
)
