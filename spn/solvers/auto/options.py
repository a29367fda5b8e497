"""Options of :func:`spn.solve` that the automatically chosen method may never look at."""

from collections.abc import Mapping
from numbers import Integral, Real
from typing import Any

from spn.core.errors import AnalysisError, make_error
from spn.core.measure import Horizon, Passage, list_rewards
from spn.core.model import Model, shadowing_notes
from spn.core.result import Result
from spn.solvers.auto.methods import METHODS, load_method
from spn.solvers.base import unused_option_note
from spn.solvers.ctmc.solver import CTMCSolver
from spn.solvers.simulation import Simulation

CHAIN_OPTIONS = CTMCSolver.option_names()
SIMULATION_OPTIONS = Simulation.option_names()
# These prescribe how to compute or report. The others are targets and limits, which any method can meet.
_PRESCRIPTIVE = (
    "solver",
    "lump",
    "confidence",
    "replications",
    "warmup",
    "engine",
    "executor",
    "checkpoint",
)


def check_precise_for(model: Model, options: Mapping[str, Any]) -> None:
    """Reject a selection of measures that is empty or names one that the model does not have."""
    names = options.get("precise_for")
    measures = model.measure_names
    if isinstance(names, str):
        raise TypeError(f"precise_for must be a list of measure names, got {names!r}")
    if names is not None and (not names or not set(names) <= set(measures)):
        message = (
            f"precise_for (--for) must name measures of {model.name} that are computed, got "
            f"{', '.join(names) or 'none'}"
        )
        help = (
            f"these measures are {', '.join(measures)}. A comparison computes only the measure "
            "that its option `measure` names"
        )
        raise make_error(AnalysisError, "E0201", message, help=help)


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


def _used_options(result: Result, model: Model) -> frozenset[str]:
    if result.method not in METHODS:
        return CHAIN_OPTIONS
    used = load_method(result.method).option_names()
    if result.method != CTMCSolver.name:
        used -= {"lump"}
    # `solver` selects the algorithm for the stationary distribution.
    rewards = list_rewards(model.measures, model.net)
    if "solver" in used and all(isinstance(p, Horizon | Passage) for p in rewards):
        used -= {"solver"}
    return used


def with_notes(result: Result, model: Model, options: Mapping[str, Any]) -> Result:
    """Add notes on options that the method did not use, and on approximated distributions."""
    used = _used_options(result, model)
    unused = [
        name
        for name in _PRESCRIPTIVE
        if options.get(name) not in (None, "auto") and name not in used
    ]
    tolerance = options.get("tolerance")
    if tolerance and "tolerance" not in used:
        is_simulated = any(e.confidence for e in result.measures.values())
        if is_simulated or (result.residual or 0.0) > tolerance:
            unused.append("tolerance")
    notes = [unused_option_note(name, result.method) for name in unused]
    return result.with_notes(*notes, *shadowing_notes(model, options))
