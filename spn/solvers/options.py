"""Options of :func:`spn.solve` that the automatically chosen method may never look at."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from numbers import Integral, Real
from typing import Any

from spn.core.errors import AnalysisError, make_error
from spn.core.model import Model, tabulation_notes
from spn.core.result import Result
from spn.solvers.methods import CHAIN_OPTIONS, METHODS
from spn.solvers.simulation import Simulation

# These prescribe how to compute or report. The others are targets and limits, which any method can meet.
_PRESCRIPTIVE = (
    "solver",
    "lump",
    "confidence",
    "replications",
    "warmup",
    "estimator",
    "engine",
    "executor",
    "checkpoint",
)


def check_precise_for(model: Model, options: Mapping[str, Any]) -> None:
    """Reject a selection of measures that is empty or names one that the model does not have."""
    names, measures = options.get("precise_for"), [m.name for m in model.measures]
    if isinstance(names, str):
        raise TypeError(f"precise_for must be a list of measure names, got {names!r}")
    if names is not None and (not names or not set(names) <= set(measures)):
        message = (
            f"precise_for (--for) must name measures of {model.name}, got "
            f"{', '.join(names) or 'none'}"
        )
        raise make_error(
            AnalysisError, "E0201", message, help=f"its measures are {', '.join(measures)}"
        )


def check_targets(options: Mapping[str, Any]) -> None:
    """Reject an invalid simulation option, even if an exact method makes it irrelevant."""
    for name, least in (("seed", 0), ("n_jobs", 1)):
        value = options.get(name)
        if value is not None and not (isinstance(value, Integral) and int(value) >= least):
            raise make_error(
                AnalysisError,
                "E0705",
                f"{name} must be a {'positive' if least else 'non-negative'} integer, got {value!r}",
            )
    for name, upper in (
        ("confidence", 1.0),
        ("precision", float("inf")),
        ("absolute", float("inf")),
    ):
        value = options.get(name)
        if value is not None and not (isinstance(value, Real) and 0 < float(value) < upper):
            raise make_error(
                AnalysisError,
                "E0705",
                f"{name} must be {'between 0 and 1' if upper == 1 else 'positive and finite'}, "
                f"got {value!r}",
            )


def unused_option_note(name: str, method: str) -> str:
    """Return the note that a method ignores an option."""
    return f"the option {name} has no effect on the chosen method, {method}"


def with_notes(result: Result, model: Model, options: Mapping[str, Any]) -> Result:
    """Add notes on options that the method did not use, and on approximated distributions."""
    used = METHODS[result.method].option_names() if result.method in METHODS else CHAIN_OPTIONS
    unused = [
        name
        for name in _PRESCRIPTIVE
        if options.get(name) not in (None, "auto") and name not in used
    ]
    notes = [unused_option_note(name, result.method) for name in unused]
    if model.extrapolation is not None:
        notes.append(model.extrapolation.message)
    if result.method != Simulation.name:  # the simulator adds them itself
        notes += tabulation_notes(model)
    return replace(result, notes=tuple(dict.fromkeys((*result.notes, *notes)))) if notes else result
