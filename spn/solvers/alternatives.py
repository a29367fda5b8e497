"""A one-line summary of what other methods would cost."""

from __future__ import annotations

from spn.core.model import Model
from spn.core.net.general_clock import general_transitions
from spn.core.result import Result
from spn.solvers import simulation
from spn.solvers.cost import format_states, phase_states, simulation_cost
from spn.solvers.ctmc import solver as ctmc
from spn.solvers.mrp import solver as mrp
from spn.solvers.phase_type import solver as phasetype
from spn.solvers.phase_type.solver import PhaseTypeSolver
from spn.solvers.state_classes import solver as stateclasses


def describe_alternatives(model: Model, result: Result) -> str:
    """Describe the cost of other useful methods, or return "" if there are none."""
    descriptions = []
    if (
        result.method not in (ctmc.NAME, phasetype.NAME)
        and general_transitions(model.net)
        and not PhaseTypeSolver().check(model)
    ):
        descriptions.append(f"{phasetype.NAME}{_describe_states(model, result)}, approximate")
    if result.method != simulation.NAME:
        descriptions.append(f"simulation {simulation_cost(model, result)}")
    return "; ".join(descriptions)


def _describe_states(model: Model, result: Result) -> str:
    """Describe the size of the phase-type chain: a lower bound if markings are uncounted."""
    markings = result.details.get("states")
    has_markings = result.method in (mrp.NAME, stateclasses.NAME) and isinstance(markings, int)
    states = phase_states(model.net) * (float(str(markings)) if has_markings else 1.0)
    return f" {'about' if has_markings else 'more than'} {format_states(states)} states"
