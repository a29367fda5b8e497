"""What there is to say of a state space: a line, two tables and remarks, for terminals and
notebooks.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice
from typing import TYPE_CHECKING, Final

from spn.core.formatting import count
from spn.core.result_format import marking_text
from spn.core.table import Align, Column, Table

if TYPE_CHECKING:
    from spn.statespace.states import States

# firings of a sequence, and transitions or places in a row, that a cell or a line lists
SHOWN: Final = 12


def states_headline(found: States) -> str:
    """How many markings and firings there are."""
    kinds = (
        f" ({found.tangible:,} tangible, {found.vanishing:,} vanishing)" if found.vanishing else ""
    )
    firings = f"{count(found.timed_firings, 'timed firing')}"
    if found.immediate_firings:
        firings += f", {count(found.immediate_firings, 'immediate one')}"
    return (
        f"{found.name}{' (untimed net)' if found.approximate else ''}: "
        f"{count(len(found), 'marking')}{kinds}, {firings}"
    )


def never_left_grid(found: States) -> Table:
    """The sets of markings that are never left; none where it is all markings."""
    columns = (
        Column("never left"),
        Column("markings", Align.RIGHT),
        Column("first marking met"),
        Column("reached by"),
    )
    if found.reversible and not found.dead + found.stuck:
        return Table(columns, ())
    return Table(
        columns,
        tuple(
            (c.kind, f"{c.size:,}", marking_text(c.marking), _listed(c.firings) or "(initial)")
            for c in found.classes
        ),
    )


def bounds_grid(found: States) -> Table:
    """The least and the most tokens of every place."""
    columns = (Column("place"), Column("least", Align.RIGHT), Column("most", Align.RIGHT))
    return Table(
        columns,
        tuple((name, f"{low:,}", f"{high:,}") for name, (low, high) in found.bounds.items()),
    )


def markings_grid(found: States, listed: int) -> Table:
    """The first markings, one by one."""
    columns = (Column("", Align.RIGHT), Column("marking"), Column("kind"))
    shown = zip(
        islice(found.markings(), listed), found.graph.vanishing[:listed].tolist(), strict=False
    )
    rows = [
        (f"{i:,}", marking_text(m, limit=len(m)), "vanishing" if v else "")
        for i, (m, v) in enumerate(shown)
    ]
    return Table(columns, tuple(rows))


def _listed(names: Sequence[str]) -> str:
    if len(names) <= SHOWN:
        return ", ".join(names)
    return (
        f"{', '.join(names[: SHOWN // 2])}, … ({len(names) - SHOWN} more) …, "
        f"{', '.join(names[-SHOWN // 2 :])}"
    )


def states_notes(found: States, listed: int | None = None) -> list[str]:
    """What holds of all markings: ways back, dead ones, transitions that never fire or cease to."""
    lines = [_ways_back(found)]
    if found.recurrent > len(found.classes):
        lines.append(
            f"of {found.recurrent:,} sets that are never left the {len(found.classes)} met first "
            "are listed"
        )
    if found.dead:
        lines.append(f"{count(found.dead, 'dead marking')}: no transition is enabled")
    if found.stuck:
        lines.append(
            f"{count(found.stuck, 'stuck marking')}: transitions are enabled, but every speed is 0"
        )
    if found.never:
        lines.append(f"never fired: {_listed(found.never)}")
    if found.net.transitions:
        lines.append(
            "live: every transition can always fire again"
            if found.live
            else f"not live{_lost(found)}"
        )
    if found.approximate:
        lines = [f"untimed net: {line}" for line in lines]
        lines.append(
            f"because of the delays of {found.approximate}, some of these markings and firings "
            "may never be met in the timed net"
        )
    if listed is not None and listed < len(found):
        lines.append(f"{count(listed, 'marking')} of {len(found):,} listed")
    return lines


def _ways_back(found: States) -> str:
    if found.reversible:
        return "from every marking there is a way back to the initial one"
    if found.home:
        return (
            f"{count(found.home, 'home marking')}: reached from everywhere; the initial one is "
            "none of them"
        )
    return (
        f"{found.recurrent:,} sets of markings that are never left, so that no marking can be "
        "reached from everywhere"
    )


def _lost(found: States) -> str:
    lost = next((c.lost for c in found.classes if c.lost), ())
    return f": {_listed(lost)} can cease to fire" if lost else ""
