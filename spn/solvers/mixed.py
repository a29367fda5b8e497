"""Merging of exact and simulated measures into one result."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from spn.core.result import Result

EXACT = "exact"


def collect_truncations(results: Sequence[Result]) -> dict[str, object]:
    """Return the details on truncation for a result that combines several."""
    parts = [part for r in results for part in r.details.get("truncation", ())]
    return {"truncation": parts} if parts else {}


def with_exact(simulated: Result, solved: Result, names: Sequence[str]) -> Result:
    """Add exact values to a simulation result, and order the measures by `names`.

    ``details["exactly"]`` maps each exact measure to its method.
    """
    exact = {n: v if v.note else replace(v, note=EXACT) for n, v in solved.measures.items()}
    estimates = {**simulated.measures, **exact}
    return replace(
        simulated,
        reason=f"{', '.join(exact)} exactly by {solved.method}; {simulated.reason}",
        measures={n: estimates[n] for n in names},
        residual=solved.residual,
        converged=simulated.converged and solved.converged,
        classes=solved.classes or simulated.classes,
        details={
            **simulated.details,
            "exactly": dict.fromkeys(exact, solved.method),
            **collect_truncations([solved]),
        },
        notes=(*simulated.notes, *solved.notes),
        seconds=simulated.seconds + solved.seconds,
    )
