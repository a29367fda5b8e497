"""What the other methods would cost, in a line and without trying them: rough figures, for a
decision whether to ask them.

The states of a chain of phases are those of the markings, times the phases of every general clock
that may be alive, by as many as the method takes to settle. A simulation to 1 % takes some 50,000
firings of each timed transition, more where a fraction of time is small.
"""

from __future__ import annotations

from spn.core.model import Model
from spn.core.net.general_clock import general_transitions
from spn.core.result import Result
from spn.solvers import simulation
from spn.solvers.cost import format_states, phase_states, simulation_cost
from spn.solvers.ctmc import solver as ctmc
from spn.solvers.mean_field import solver as meanfield
from spn.solvers.mrp import solver as mrp
from spn.solvers.phase_type import solver as phasetype
from spn.solvers.phase_type.solver import PhaseTypeSolver
from spn.solvers.state_classes import solver as stateclasses


def alternatives(model: Model, result: Result) -> str:
    """``phase-type about 500 states, approximate; simulation about 0.3 s for 1 %``; empty where no
    other method is worth a word.
    """
    found = []
    if (
        result.method not in (ctmc.NAME, phasetype.NAME, meanfield.NAME)
        and general_transitions(model.net)
        and not PhaseTypeSolver().check(model)
    ):
        found.append(f"{phasetype.NAME}{_states(model, result)}, approximate")
    if result.method != simulation.NAME:
        found.append(f"simulation {simulation_cost(model, result)}")
    return "; ".join(found)


def _states(model: Model, result: Result) -> str:
    """How many states the chain has that a value to a few digits needs; at least, where the
    markings are not known.
    """
    markings = result.details.get("states")
    known = result.method in (mrp.NAME, stateclasses.NAME) and isinstance(markings, int)
    states = phase_states(model.net) * (float(str(markings)) if known else 1.0)
    return f" {'about' if known else 'more than'} {format_states(states)} states"
