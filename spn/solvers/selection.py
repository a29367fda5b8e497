"""The choice of a method, in one readable place."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any

from spn.core import budget
from spn.core.errors import (
    AnalysisError,
    Diagnostic,
    LimitExceededError,
    NotApplicableError,
    make_error,
)
from spn.core.keywords import check_keywords
from spn.core.measure import Measure
from spn.core.model import Model, validate_model
from spn.core.net.model import Net, timed_transitions
from spn.core.result import Result
from spn.solvers import components, counters, joint, simulation
from spn.solvers.alternatives import alternatives
from spn.solvers.base import Solver, check_choice
from spn.solvers.ctmc import solver as ctmc
from spn.solvers.ctmc.solver import CTMCSolver
from spn.solvers.deterministic.solver import DeterministicSolver
from spn.solvers.fork_join import solver as forkjoin
from spn.solvers.fork_join.solver import ForkJoinSolver
from spn.solvers.mean_field.solver import MeanFieldSolver
from spn.solvers.methods import AUTO, CHAIN_OPTIONS, METHODS, SIMULATION_OPTIONS
from spn.solvers.mixed import with_exact
from spn.solvers.mrp.solver import MRPSolver
from spn.solvers.options import check_precise_for, check_targets, with_notes
from spn.solvers.product_form import solver as productform
from spn.solvers.product_form.solver import ProductFormSolver
from spn.solvers.properties import findings, only
from spn.solvers.simulation import Simulation
from spn.solvers.state_classes.solver import StateClassSolver
from spn.solvers.state_limit import state_limit
from spn.statespace.bounded_search import max_concurrent_clocks
from spn.structural.token_delay import expand_mean_delays

# for properties and second opinions; the limit for measures is `state_limit`
AUTO_STATES = 2_000_000
# markings up to which `auto` solves a net with one general clock at a time
AUTO_REGENERATIVE = 200_000
# markings up to which `auto` solves a net whose clocks are all drawn anew at every firing
AUTO_SEMI_MARKOV = 5_000
AUTO_CLASSES = 1_000  # markings up to which `auto` looks for classes of clock ages,
AUTO_POINTS = 1_500  # and points up to which it solves them
AUTO_SCHEDULE = 5_000  # states of a schedule that `auto` enumerates, fewer where a net is large:
AUTO_SCHEDULE_WORK = 1_000_000  # times places and transitions
MANY_STATES = 50_000  # from which `auto` takes a product form rather than the state space
MEASURES_SHARE = 0.8  # of a time limit, if there are properties to check afterwards


@dataclass(frozen=True, kw_only=True)
class _ComponentStep(Solver):
    """The first step of ``auto``: select an exact method for each independent component."""

    name = components.NAME
    title = "independent parts of a net"

    chain_options: Mapping[str, Any] = field(default_factory=dict)

    def _check(self, model: Model) -> list[Diagnostic]:
        return components.check(model, lambda part: any(exact_candidates(part)))

    def _compute(self, model: Model) -> Result:
        return components.solve_each(model, lambda part: exactly(part, self.chain_options))

    def _recorded_options(self) -> Mapping[str, Any]:
        return self.chain_options


def may_solve(model: Model) -> list[Diagnostic]:
    """Why the Markov chain does not apply: all refusals, each with its place in the text; empty
    where it does.
    """
    return CTMCSolver().check(model)


def solve(
    model: Model, method: str | Solver = AUTO, *, max_seconds: float | None = None, **options: Any
) -> Result:
    """The values of the model's measures, and whether its properties hold.

    ``method`` is one of :data:`spn.solvers.methods.METHODS`, which raises AnalysisError with all
    its refusals where it does not apply:

    - ``"ctmc"``: the Markov chain of the markings; ``"parts"``: independent parts, each by itself
      (:mod:`spn.solvers.components`); ``"product-form"``: closed networks of any size
      (:mod:`spn.solvers.product_form.solver`); ``"fork-join"``: rounds with a barrier
      (:mod:`spn.solvers.fork_join.solver`); ``"mrp"``: one clock at a time that is neither
      exponential nor phase-type, or repeats its work (:mod:`spn.solvers.mrp.solver`);
      ``"semi-markov"``: any number of them, all drawn anew at every firing
      (:mod:`spn.solvers.state_classes.semi_markov`); ``"state-classes"``: general clocks at once,
      of which at most one age is unknown at a time (:mod:`spn.solvers.state_classes.solver`);
      ``"max-plus"`` and ``"schedule"``: delays that are constant, or have finitely many values, in
      fractions. All exact;
    - ``"phase-type"``: every general distribution replaced by phases, with an estimate of the error
      (:mod:`spn.solvers.phase_type.solver`); ``"meanfield"``: the fluid limit of large populations
      with its 1/N correction (:mod:`spn.solvers.mean_field.solver`); ``"simulate"`` takes every
      model.

    ``"auto"`` takes the first exact one that applies and is quick, else simulates, and says why in
    ``Result.reason``, and in ``details`` what ``alternatives`` would cost. Options of the chain:
    ``tolerance``, ``max_states``, ``max_memory``, ``solver``, ``lump`` ("auto" lumps
    interchangeable replicas, "off" does not); of the mean field ``compare``, the states up to which
    exact values are given beside; of the simulation those of :func:`spn.simulation.simulate`.
    ``auto`` takes those of the chain and of the simulation and gives each method its own.
    AnalysisError names the measures that no method answers.

    ``max_seconds`` limits the whole call, except for the one-time compilation of kernels. Under
    ``auto`` the exact methods get half of the time, and simulation the rest. Properties are checked
    last and are undecided if time runs out. By default exact methods have no time limit, simulation
    has 60 s and properties have 30 s. AnalysisError E0697 means that there was no result in time.
    """
    if isinstance(method, Solver):
        options = method.changed_options() | options
    with budget.limit(max_seconds):
        return add_properties(solve_measures(model, method, options), model, options)


def solve_measures(model: Model, method: str | Solver, options: Mapping[str, Any]) -> Result | None:
    """Run the first stage of :func:`solve`. Return None if the model has only properties."""
    solver_type = _resolve_method(method, options)
    model = expand_mean_delays(validate_model(model))
    if model.properties and not model.measures:
        return None
    with budget.share(MEASURES_SHARE if model.properties else 1):
        check_precise_for(model, options)
        check_targets(options)
        return counters.solve_reduced(
            model, options, lambda reduced, own: _dispatch(reduced, solver_type, own)
        )


def add_properties(result: Result | None, model: Model, options: Mapping[str, Any]) -> Result:
    """Run the second stage of :func:`solve` on the result of :func:`solve_measures`."""
    if result is not None and (not model.properties or result.details.get("interrupted")):
        return result
    limits = CTMCSolver(**{"max_states": AUTO_STATES, **_of(options, CHAIN_OPTIONS)}).limits()
    return (
        only(model, limits)
        if result is None
        else replace(result, properties=findings(model, limits))
    )


def _of(options: Mapping[str, Any], names: frozenset[str]) -> dict[str, Any]:
    return {k: v for k, v in options.items() if k in names}


def run_requested(solver: Solver, model: Model) -> Result:
    """Run a solver that was not selected automatically, and say so in the reason."""
    result = solver.solve(model)
    # The reason of a mean-field result describes the attractor, which the reader needs.
    return result if isinstance(solver, MeanFieldSolver) else replace(result, reason="asked for")


def _dispatch(model: Model, solver_type: type[Solver] | None, options: Mapping[str, Any]) -> Result:
    if solver_type is not None:
        return with_notes(run_requested(solver_type(**options), model), model, options)
    # an exact method would return the long-run value instead
    if options.get("horizon") is not None:
        reason = "averages up to a horizon are simulated"
        return with_notes(
            simulation.compute(model, reason=reason, **_of(options, SIMULATION_OPTIONS)),
            model,
            options,
        )
    found = exactly(model, options)
    if not isinstance(found, Result):
        found = _simulated(model, options, _because(found))
    found = with_notes(found, model, options)
    others = ""
    with suppress(budget.TimeLimitError), budget.share(0.1):
        others = alternatives(model, found)
    return replace(found, details={**found.details, "alternatives": others}) if others else found


def _simulated(model: Model, options: Mapping[str, Any], why: str) -> Result:
    """By simulation, except for the measures that an exact method answers."""
    sampling = _of(options, SIMULATION_OPTIONS)
    known = None
    with suppress(budget.TimeLimitError), budget.share(0.25):
        known = _partly(model, options)
    if known is None:
        return simulation.compute(model, reason=f"{why}: simulated", **sampling)
    rest = replace(model, measures=tuple(m for m in model.measures if m.name not in known.measures))
    if precise_for := [
        n for n in sampling.pop("precise_for", None) or () if n not in known.measures
    ]:
        sampling["precise_for"] = precise_for
    drawn = simulation.compute(
        rest, reason=f"{', '.join(m.name for m in rest.measures)} simulated: {why}", **sampling
    )
    return with_exact(drawn, known, [m.name for m in model.measures])


def _partly(model: Model, options: Mapping[str, Any]) -> Result | None:
    """The answer of the first exact method that refuses some of the measures alone, to the
    others.
    """
    for solver, taken in for_some(model):
        found = _tried(
            replace(model, measures=taken),
            _configure(solver, model, options),
        )
        if isinstance(found, Result):
            return found
    return None


def for_some(model: Model) -> Iterator[tuple[Solver, tuple[Measure, ...]]]:
    """The exact methods that answer some of the measures, but not all, as far as can be told before
    they compute: each with its limits and what it answers.
    """
    if len(model.measures) < 2 or joint.check_independence(model):
        return
    bare = replace(model, measures=())
    for solver in _candidates(bare, chain=not CTMCSolver().check(bare)):
        budget.check()
        taken = tuple(m for m in model.measures if not solver.check(replace(model, measures=(m,))))
        if 0 < len(taken) < len(model.measures):
            yield solver, taken


def exactly(
    model: Model, options: Mapping[str, Any] | None = None
) -> Result | Sequence[Diagnostic]:
    """The answer of the first exact method that applies and is quick, as ``auto`` takes it; or why
    there is none and the simulator answers.

    AnalysisError where that does not answer either.
    """
    model = counters.drop_unmeasured(expand_mean_delays(model))
    can_simulate = math.isfinite(budget.remaining()) and not Simulation().check(model)
    try:
        with budget.share(0.5 if can_simulate else 1):
            return _first_exact(model, options)
    except budget.TimeLimitError as error:
        if not can_simulate:
            raise
        return [
            replace(
                error.diagnostics[0],
                message="no exact method finished within its share of the time limit",
            )
        ]


def _first_exact(model: Model, options: Mapping[str, Any] | None) -> Result | Sequence[Diagnostic]:
    dependent = joint.check_independence(model)
    refused = CTMCSolver().check(model)
    why: Sequence[Diagnostic] = dependent or refused
    for solver in () if dependent else _candidates(model, chain=not refused):
        found = _tried(model, _configure(solver, model, options or {}))
        if isinstance(found, Result):
            return found
        # the last resorts: what the others say tells more
        if not isinstance(solver, StateClassSolver):
            why = found or why
    if refused:
        _neither(refused, model)
    elif also := Simulation().check(model):
        raise NotApplicableError(*(why or also))
    return why


def exact_candidates(model: Model) -> list[Solver]:
    """Return all exact solvers whose check passes, in the order of ``auto``."""
    if joint.check_independence(model):
        return []
    markovian = [] if CTMCSolver().check(model) else list(_candidates(model, chain=True))
    return markovian + [s for s in _candidates(model, chain=False) if s not in markovian]


def _candidates(model: Model, *, chain: bool) -> Iterator[Solver]:
    """Yield the exact solvers whose check passes. `chain` says that the net is a CTMC."""
    return (solver for solver in _fastest_first(model, chain=chain) if not solver.check(model))


def _fastest_first(model: Model, *, chain: bool) -> Iterator[Solver]:
    """Yield exact solvers in order of expected cost, with the limits of ``auto``.

    The algorithms of one method are listed separately, because they differ in their limits and in
    the measures that they support.
    """
    yield _ComponentStep()
    if not chain or productform.markings(model) > MANY_STATES:
        yield ProductFormSolver()
    fork_join = ForkJoinSolver()
    if chain:
        markov = CTMCSolver(max_states=AUTO_STATES)
        is_small = _with_phases(model.net) <= MANY_STATES
        yield from (markov, fork_join) if is_small else (fork_join, markov)
        return
    howard = DeterministicSolver(algorithm="max-plus")
    # Where tokens queue, max-plus gives fractions and fork-join needs a quadrature.
    if not (howard.check(model) or fork_join.check(model)) and forkjoin.has_contention(model.net):
        yield from (howard, fork_join)
    else:
        yield from (fork_join, howard)
    size = max(1, len(model.net.places) + len(model.net.transitions))
    max_states = max(100, min(AUTO_SCHEDULE, AUTO_SCHEDULE_WORK // size))
    yield DeterministicSolver(algorithm="schedule", max_states=max_states)
    yield MRPSolver(max_states=AUTO_REGENERATIVE)
    yield StateClassSolver(algorithm="semi-markov", max_states=AUTO_SEMI_MARKOV)
    yield StateClassSolver(algorithm="clock-ages", max_states=AUTO_CLASSES, max_points=AUTO_POINTS)


def _with_phases(net: Net) -> float:
    """In how many states of their phases the clocks may be that run at once."""
    chains = [(t, t.distribution.phase_type()) for t in timed_transitions(net)]
    clocks = [
        (t, len(chain.alpha)) for t, chain in chains if chain is not None and len(chain.alpha) > 1
    ]
    most = max_concurrent_clocks(net, [t for t, _ in clocks]) if clocks else []
    return math.prod(
        math.comb(k + phases - 1, k) for k, (_, phases) in zip(most, clocks, strict=True)
    )


def _configure(solver: Solver, model: Model, options: Mapping[str, Any]) -> Solver:
    """Apply the caller's options to a candidate. They override the limits of ``auto``."""
    if isinstance(solver, _ComponentStep):
        return _ComponentStep(chain_options=_of(options, CHAIN_OPTIONS))
    if isinstance(solver, CTMCSolver):
        limit = state_limit(model.net, budget.remaining(), _with_phases(model.net))
        solver = replace(solver, max_states=limit)
    return replace(solver, **_of(options, solver.option_names()))


def _tried(model: Model, solver: Solver) -> Result | Sequence[Diagnostic]:
    """The answer of a method; or, where the simulator can give one instead, why it gave up."""
    budget.check()
    try:
        result = solver.solve(model)
    except (NotApplicableError, LimitExceededError) as error:
        if Simulation().check(model):
            raise
        return error.diagnostics
    if result.converged or Simulation().check(model):
        return result
    return ctmc.unsolved(result).diagnostics


def _neither(refused: list[Diagnostic], model: Model) -> None:
    """Refuse what the simulator does not answer either: what neither method takes, or else why
    neither takes the whole.
    """
    also = Simulation().check(model)
    if also:
        both = [d for d in refused if any((d.code, d.span) == (a.code, a.span) for a in also)]
        raise NotApplicableError(*(both or [*also, *refused]))


def _because(refused: Sequence[Diagnostic]) -> str:
    first, more = refused[0].message, len(refused) - 1
    return f"{first}{f' (and {more} more)' if more else ''}"


def _resolve_method(method: str | Solver, options: Mapping[str, Any]) -> type[Solver] | None:
    """Return the solver class, or None for ``auto``, and reject options that it lacks."""
    solver_type: type[Solver] | None
    if isinstance(method, Solver):
        solver_type, method = type(method), method.name
    else:
        check_choice("method", method, [*METHODS, AUTO])
        solver_type = METHODS.get(method)
    allowed = solver_type.option_names() if solver_type else CHAIN_OPTIONS | SIMULATION_OPTIONS
    for name in options:
        if name not in allowed:
            owners = [m.name for m in METHODS.values() if name in m.option_names()]
            if owners:
                message = f"{name} is no option of method {method}, but of {' and '.join(owners)}"
                raise make_error(
                    AnalysisError,
                    "E0616",
                    message,
                    help=f"leave it out, or choose the method: {owners[0]}",
                )
            check_keywords([name], allowed, f"method {method}")
    return solver_type


def one_thread(method: str, options: Mapping[str, Any]) -> dict[str, Any]:
    """The options of :func:`solve`, for one among many that are answered at a time: by one thread.
    The answer is the same.
    """
    return {**options, "n_jobs": 1} if method in (AUTO, simulation.NAME) else dict(options)
