"""What no exact method takes: works that are drawn together."""

from __future__ import annotations

from spn.core.errors import Diagnostic
from spn.core.model import Model
from spn.core.net.joint import correlated_rows

CODE = "E0684"


def check_independence(model: Model) -> list[Diagnostic]:
    """One refusal for each transition that draws from a row of which other columns are in use too.
    Where one column of a row is in use, every draw is of a row of its own: the works are
    independent, have the column's distribution, and any method may take them for that.
    """
    return [
        Diagnostic(
            code=CODE,
            message=f"{t.name} draws its work from row {row.name} together with others: works "
            "that depend on one another are simulated",
            span=t.distribution_span or t.span,
            help="simulate, or give each of them a distribution of its own, such as "
            "empirical(…) or fit(…), to leave their correlation out",
        )
        for row in correlated_rows(model.net)
        for t in row.transitions
    ]
