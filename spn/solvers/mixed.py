"""One result of two methods: some measures exact, the others estimated."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from spn.core.result import Result

EXACT = "exact"


def with_exact(drawn: Result, known: Result, names: Sequence[str]) -> Result:
    """An estimate that is told the exact values of further measures; ``names`` gives the order of
    all. ``details["exactly"]`` says by which method which of them were answered.
    """
    exact = {n: v if v.note else replace(v, note=EXACT) for n, v in known.measures.items()}
    both = {**drawn.measures, **exact}
    return replace(
        drawn,
        reason=f"{', '.join(exact)} exactly by {known.method}; {drawn.reason}",
        measures={n: both[n] for n in names},
        residual=known.residual,
        converged=drawn.converged and known.converged,
        classes=known.classes or drawn.classes,
        details={**drawn.details, "exactly": dict.fromkeys(exact, known.method)},
        notes=(*drawn.notes, *known.notes),
        seconds=drawn.seconds + known.seconds,
    )
