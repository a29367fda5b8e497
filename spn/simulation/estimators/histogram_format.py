"""Histograms as tables with bars."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from spn.core.formatting import count, duration, number, percent
from spn.core.table import Align, Column, Table, format_table

if TYPE_CHECKING:
    from spn.simulation.estimators.histogram import Bin, Histogram

_BAR: Final = 40  # characters of the longest bar


def histogram_grid(result: Histogram) -> Table:
    """Build a table with the range, the probability, its interval and a bar for each bin."""
    largest = max((b.share for b in result.bins if b.share > 0), default=1.0)
    rows = tuple(_row(b, largest) for b in result.bins)
    head = f"{percent(result.confidence)} interval"
    share = "of time" if result.given is None else "of firings"
    columns = (
        Column(result.expression, Align.RIGHT),
        Column(share, Align.POINT),
        Column(head, Align.POINT),
        Column(""),
    )
    return Table(columns, rows)


def _row(b: Bin, largest: float) -> tuple[str, ...]:
    bar = "█" * round(_BAR * b.share / largest) if b.share > 0 else ""
    return _values(b), _percent(b.share), f"± {_percent(b.half_width)}", bar


def _percent(share: float) -> str:
    return f"{100 * share:.2f} %" if math.isfinite(share) else number(share)


def _values(b: Bin) -> str:
    if b.single:
        return number(b.low)
    if math.isinf(b.low):
        return f"< {number(b.high)}"
    return f">= {number(b.low)}" if math.isinf(b.high) else f"{number(b.low)} to < {number(b.high)}"


def histogram_lines(result: Histogram) -> tuple[str, ...]:
    """Return the notes and the statistics of the run."""
    notes = (
        ()
        if result.converged
        else ("NOT CONVERGED: some shares did not reach the accuracy asked for",)
    )
    seed = result.provenance.seed if result.provenance is not None else None
    run = (
        f"{count(result.details.get('firings', 0), 'firing')}, seed {seed}, "
        f"{duration(result.seconds)}"
    )
    return (*(f"note: {n}" for n in (*notes, *result.notes)), run)


def histogram_text(result: Histogram) -> str:
    """Format a histogram as plain text."""
    return "\n\n".join([format_table(histogram_grid(result)), "\n".join(histogram_lines(result))])
