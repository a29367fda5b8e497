"""Running a solver, on the lumped chain if the method is ``ctmc`` and the net has replicas."""

from contextlib import suppress
from dataclasses import replace

from spn.core import budget
from spn.core.errors import LimitExceededError, NotApplicableError, SemanticsError
from spn.core.model import Model
from spn.core.net.model import Net, timed_transitions
from spn.core.result import Result
from spn.lang.elaborate import fold_unnamed_replicas
from spn.routes.jobs.delays import expand_mean_delays
from spn.solvers.auto import truncation
from spn.solvers.base import Solver
from spn.solvers.ctmc.solver import CTMCSolver
from spn.structural.replicas.lumping import lump_replicas

MAX_RETRY_STATES = 20_000  # A judgement: better names in an error are not worth a long wait.


def find_folded_net(model: Model) -> Net | None:
    """Return the folded net by which a model's chain can be lumped, if there is one."""
    if model.net.folded or model.text_definition is None or model.has_edited_net:
        return model.net.folded
    if any(t.distribution.phase_type() is None for t in timed_transitions(model.net)):
        return None  # The net is no Markov chain, so the search would be in vain.
    with budget.uncounted():
        return fold_unnamed_replicas(model.text_definition.instantiate())


def solve(
    solver: Solver, model: Model, folded: Net | None, precision: float | None = None
) -> Result:
    """Lump the replicas of a model where possible, and then call :func:`truncation.solve`.

    `folded` is the folded form of the net, or of a net from which counters or independent
    components were removed to obtain it.
    """
    if not (folded and isinstance(solver, CTMCSolver) and solver.lump == "auto"):
        return truncation.solve(solver, model, precision)
    lumped = None if solver.check(model) else lump_replicas(expand_mean_delays(model), folded)
    if lumped is None or solver.check(lumped):
        return truncation.solve(solver, model, precision)
    try:
        return truncation.solve(solver, lumped, precision)
    except NotApplicableError, SemanticsError:
        # Try to reproduce the error in the written-out net, whose names the user knows.
        with suppress(LimitExceededError):
            brief = replace(solver, max_states=min(solver.max_states, MAX_RETRY_STATES))
            return truncation.solve(brief, model, precision)
        raise
