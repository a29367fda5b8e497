"""Tables that summarise a state space, for terminals and notebooks."""

from itertools import islice

from spn.core.formatting import describe_marking, marking_text
from spn.core.table import Align, Column, Table
from spn.statespace.states import States, format_names


def never_left_grid(summary: States) -> Table:
    """Tabulate the recurrent classes; the table is empty for an irreducible graph."""
    columns = (
        Column("class"),
        Column("markings", Align.RIGHT),
        Column("example"),
        Column("reached by"),
    )
    if summary.reversible and not summary.dead + summary.stuck:
        return Table(columns, ())
    return Table(
        columns,
        tuple(
            (
                c.kind,
                f"{c.size:,}",
                describe_marking(c.marking, 4),
                format_names(c.firings) or "(initial)",
            )
            for c in summary.classes
        ),
        "recurrent classes (sets of markings that the net never leaves)",
    )


def markings_grid(summary: States, listed: int) -> Table:
    """Tabulate the first ``listed`` markings."""
    columns = (Column("", Align.RIGHT), Column("marking"), Column("kind"))
    markings = zip(
        islice(summary.markings(), listed), summary.graph.vanishing[:listed].tolist(), strict=False
    )
    rows = [
        (f"{i:,}", marking_text(m, limit=len(m)), "vanishing" if v else "")
        for i, (m, v) in enumerate(markings)
    ]
    return Table(columns, tuple(rows))
