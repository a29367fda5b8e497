"""Tabulation of importance splitting thresholds."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from spn.core.formatting import number
from spn.core.table import Align, Column, Table


def levels_grid(levels: Sequence[Mapping[str, Any]]) -> Table:
    """Tabulate each threshold's importance, splitting factor, crossings and root paths."""
    columns = [
        Column("for"),
        *(Column(name, Align.RIGHT) for name in ("importance", "split into", "came up", "roots")),
    ]
    rows = tuple(
        (x["for"], number(x["importance"]), f"{x['factor']:,}", f"{x['hits']:,}", f"{x['roots']:,}")
        for x in levels
    )
    return Table(tuple(columns), rows)
