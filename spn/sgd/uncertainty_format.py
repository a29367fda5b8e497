"""Input uncertainty as tables: what sampling and what the input make of each measure, side by side
and never added up unsaid.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from spn.core.formatting import count, duration, estimate, number, percent, with_unit
from spn.core.result_format import marked, unit_text
from spn.core.table import Align, Column, Table, format_table

if TYPE_CHECKING:
    from spn.sgd.uncertainty import Spread, UncertainComparison, Uncertainty


def uncertainty_grid(found: Uncertainty) -> Table:
    """A row a measure."""
    sampled = any(s.half_width is not None for s in found.measures.values())
    rows = tuple(
        (name, *_cells(s, sampled), unit_text(s.unit)) for name, s in found.measures.items()
    )
    return Table(
        (Column("measure"), *_columns(found.confidence, sampled), Column("unit")),
        rows,
        _title(found.uncertain),
    )


def uncertain_comparison_grid(found: UncertainComparison) -> Table:
    """A row a point of the comparison."""
    over = found.comparison
    sampled = any(s.half_width is not None for s in found.spreads)
    several = len(over.mechanisms) > 1
    at = f"{over.over} [{over.over_unit}]" if over.over_unit else over.over
    columns = (
        Column("mechanism"),
        Column(at, Align.RIGHT),
        *_columns(found.confidence, sampled),
        Column("unit"),
    )
    shares = ["" if math.isnan(share) else percent(share) for share in found.largest]
    rows = tuple(
        (
            marked(r.mechanism, over.uneven),
            number(r.at / over.over_factor),
            *_cells(s, sampled),
            unit_text(s.unit),
            *([share] * several),
        )
        for r, s, share in zip(over.rows, found.spreads, shares, strict=True)
    )
    return Table(
        (*columns, *([Column("largest in", Align.RIGHT)] if several else [])),
        rows,
        _title(found.uncertain),
    )


def uncertainty_lines(
    found: Uncertainty | UncertainComparison, spreads: Iterable[tuple[str, Spread]]
) -> tuple[str, ...]:
    """How it was found out, and what to know of it; the spreads by the names under which they are
    shown.
    """
    named = list(spreads)
    lines = [f"{count(found.replicates, 'replicate')} of the parameters, {duration(found.seconds)}"]
    noisy = [name for name, s in named if s.noise > 0]
    if noisy:
        lines.append(
            "the sampling error of the replicates themselves is taken away from the intervals "
            "of the input"
        )
    hidden = [name for name, s in named if s.noise > 0 and s.deviation == 0]
    if hidden:
        lines.append(
            f"note: the input's part is below that error for {_few(hidden)}; a smaller "
            "--precision would tell it"
        )
    odd = [
        f"{name} has no value in {count(s.undefined, 'replicate')}"
        for name, s in named
        if s.undefined
    ]
    return (*lines, *(f"note: {n}" for n in (*odd, *found.notes)))


def uncertainty_text(found: Uncertainty) -> str:
    """The whole answer as plain text."""
    return "\n\n".join(
        [
            format_table(uncertainty_grid(found)),
            "\n".join(uncertainty_lines(found, found.measures.items())),
        ]
    )


def point_names(found: UncertainComparison) -> tuple[str, ...]:
    """What the rows of a comparison are called in a sentence."""
    over = found.comparison
    return tuple(
        f"{r.mechanism} at {with_unit(number(r.at / over.over_factor), over.over_unit)}"
        for r in over.rows
    )


def _few(names: Sequence[str], most: int = 5) -> str:
    return ", ".join(names[:most]) + (f" and {len(names) - most} more" if len(names) > most else "")


def _title(uncertain: Sequence[str]) -> str:
    return f"uncertainty of the input ({', '.join(uncertain)}):"


def _columns(confidence: float, sampled: bool) -> tuple[Column, ...]:
    level = percent(confidence)
    own = (Column(f"{level} of sampling", Align.POINT),) if sampled else ()
    both = (Column(f"{level} of both"),) if sampled else ()
    return (Column("value", Align.POINT), *own, Column(f"{level} of the input"), *both)


def _cells(s: Spread, sampled: bool) -> tuple[str, ...]:
    f = s.unit_factor
    value, width = estimate(s.value / f, None if s.half_width is None else s.half_width / f)
    own = (width and f"± {width}",) if sampled else ()
    both = (_interval(s.total_low / f, s.total_high / f),) if sampled else ()
    return (value, *own, _interval(s.low / f, s.high / f), *both)


def _interval(low: float, high: float) -> str:
    """Both ends to the digits that tell them apart."""
    digits = 4
    if math.isfinite(low) and math.isfinite(high) and high > low:
        digits = min(9, max(3, 2 + math.ceil(math.log10(max(abs(low), abs(high)) / (high - low)))))
    return f"{number(low, digits)} to {number(high, digits)}"
