"""Distribution functions as tables."""

from __future__ import annotations

from typing import TYPE_CHECKING

from spn.core.expr.dimensions import TIME
from spn.core.formatting import common_unit, estimate, number, percent
from spn.core.result_format import figures, headline, warnings_of
from spn.core.table import Align, Column, Table, format_table

if TYPE_CHECKING:
    from spn.experiments.cdf import Cumulative


def cdf_grid(found: Cumulative) -> Table:
    """A row a time: the probability that it takes at most so long."""
    unit, factor = common_unit(found.times, TIME)
    head = "" if found.confidence is None else f"{percent(found.confidence)} interval"
    columns = (
        Column(f"t [{unit}]", Align.POINT),
        Column("P(T <= t)", Align.POINT),
        Column(head, Align.POINT),
    )
    rows = []
    for t, share, half in zip(found.times, found.shares, found.half_widths, strict=True):
        shown, width = estimate(share, half)
        rows.append((number(t / factor, 4), shown, f"± {width}" if width else ""))
    return Table(columns, tuple(rows), f"T: {found.of}")


def cdf_lines(found: Cumulative) -> tuple[str, ...]:
    """How it was answered, and what must be known."""
    return (
        headline(found.result),
        *(f"note: {w}" for w in warnings_of(found.result)),
        figures(found.result),
    )


def cdf_text(found: Cumulative) -> str:
    """The whole as plain text."""
    return "\n\n".join([format_table(cdf_grid(found)), "\n".join(cdf_lines(found))])
