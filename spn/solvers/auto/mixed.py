"""Merging of exact and simulated measures into one result."""

from collections.abc import Sequence
from dataclasses import replace

from spn.core.note import merge_notes
from spn.core.result import Result
from spn.solvers import simulation

SIMULATION_TOTALS = ("simulated_time", "firings")


def collect_truncations(results: Sequence[Result]) -> dict[str, object]:
    """Return the details on truncation for a result that combines several."""
    parts = [part for r in results for part in r.details.get("truncation", ())]
    return {"truncation": parts} if parts else {}


def with_exact(simulated: Result, solved: Result, names: Sequence[str]) -> Result:
    """Add exact values to a simulation result, and order the measures by `names`.

    ``details["exactly"]`` maps each exact measure to its method.
    """
    exact = {n: v if v.note else replace(v, note=v.kind) for n, v in solved.measures.items()}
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
            "exactly": {name: e.method or solved.method for name, e in exact.items()},
            **collect_truncations([solved]),
        },
        notes=(*simulated.notes, *solved.notes),
        seconds=simulated.seconds + solved.seconds,
    )


def merge_results(first: Result, second: Result, names: list[str]) -> Result:
    """Combine results for disjoint measures. If either is simulated, so is the combination."""
    if not first.measures:
        return second
    if first.method == simulation.NAME:
        first, second = second, first
    if second.method == simulation.NAME != first.method:
        return with_exact(second, first, names)
    values = {**first.measures, **second.measures}
    details = {**first.details, **collect_truncations([first, second])}
    if second.method == simulation.NAME:
        totals = {name: first.details[name] + second.details[name] for name in SIMULATION_TOTALS}
        details = {**second.details, **details, **totals, "interrupted": second.interrupted}
    return replace(
        first,
        reason=first.reason
        if first.method == second.method
        else f"{first.reason}; {', '.join(second.measures)} by {second.method}",
        measures={name: values[name] for name in names},
        residual=max((r.residual for r in (first, second) if r.residual is not None), default=None),
        converged=first.converged and second.converged,
        classes=first.classes or second.classes,
        details=details,
        notes=merge_notes([*first.notes, *second.notes]),
        seconds=first.seconds + second.seconds,
    )
