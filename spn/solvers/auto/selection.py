"""The entry point :func:`solve`, and automatic method selection."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any

from spn import solvers
from spn.core import budget
from spn.core.errors import (
    MAX_REASONS,
    AnalysisError,
    Diagnostic,
    LimitExceededError,
    NotApplicableError,
    RunInterruptedError,
    SemanticsError,
    SpnError,
    make_error,
)
from spn.core.failures import attribute_errors, with_failures
from spn.core.keywords import check_keywords
from spn.core.measure import STALENESS, Measure, follows_gradients
from spn.core.model import Model, check_overrides, get_folded, validate_model
from spn.core.net.model import ArcKind, Net, count_nodes, timed_transitions
from spn.core.provenance import digest
from spn.core.result import Result, with_missing
from spn.io.loading import ModelSource, load_if_path
from spn.lang.evaluate import MAX_STATEMENTS
from spn.proofs.constant_measures import reduce_to_tokens, substitute_constant_averages
from spn.solvers import joint, simulation
from spn.solvers.auto import components, counters, lumped, truncation
from spn.solvers.auto.methods import AUTO, METHODS, load_method
from spn.solvers.auto.mixed import merge_results, with_exact
from spn.solvers.auto.options import (
    CHAIN_OPTIONS,
    SIMULATION_OPTIONS,
    check_precise_for,
    check_targets,
    with_notes,
)
from spn.solvers.auto.state_limit import limit_chain_solver
from spn.solvers.base import Solver, check_choice
from spn.solvers.ctmc import solver as ctmc
from spn.solvers.ctmc.solver import CTMCSolver
from spn.solvers.product_form.stations import count_markings
from spn.solvers.simulation import Simulation
from spn.statespace.bounded_search import max_concurrent_clocks
from spn.structural.bounds import bounds
from spn.structural.lint import lint_built_model
from spn.structural.token_delay import expand_mean_delays

# State limit for properties and verification. Measures use `state_limit`.
AUTO_STATES = 2_000_000
# Limits under `auto`, in markings unless stated otherwise.
AUTO_REGENERATIVE = 200_000
AUTO_REGENERATIVE_WORK = 20_000_000  # markings times (places + transitions)
AUTO_SEMI_MARKOV = 5_000
AUTO_SCHEDULE = 5_000  # timed states
AUTO_SCHEDULE_WORK = 1_000_000  # timed states times (places + transitions)
AUTO_SCHEDULE_CLOCKS = 100  # of one transition; the work grows with their square
MANY_STATES = 50_000  # above this, methods without a state space come first
MANY_TRANSITIONS = 5_000
# Of a time limit, converted to counted work. A machine of half the speed still has time to simulate.
EXACT_SHARE = 0.3
MIN_EXACT_SECONDS = 0.2  # A simulation would not be faster.
SINGLE_RUN_OPTIONS = ("horizon", "until", "checkpoint")  # They refer to one run with all measures.
MEASURES_SHARE = 0.8  # of a time limit, if there are properties to check afterwards


@dataclass(frozen=True, kw_only=True)
class _ComponentStep(Solver):
    """The first step of ``auto``: select an exact method for each independent component."""

    name = components.NAME
    title = "independent parts of a net"

    chain_options: Mapping[str, Any] = field(default_factory=dict)
    folded: Net | None = None

    def _check(self, model: Model) -> list[Diagnostic]:
        return components.check(model, lambda part: any(exact_candidates(part)))

    def _compute(self, model: Model) -> Result:
        return components.solve_each(
            model, lambda part: solve_exactly(part, self.chain_options, self.folded)
        )

    def _recorded_options(self) -> Mapping[str, Any]:
        return self.chain_options


def may_solve(model: Model) -> list[Diagnostic]:
    """Return the reasons why a model cannot be solved as a CTMC, or an empty list."""
    return CTMCSolver().check(model)


def solve(
    model: ModelSource,
    method: str | Solver = AUTO,
    *,
    max_seconds: float | None = None,
    **options: Any,
) -> Result:
    """Compute the measures of a model and check its properties.

    Parameters
    ----------
    model : Model or path
        The model, which is solved at its current parameter values. Its sweep statements are for
        :func:`spn.sweep`.
    method : str or Solver
        A solver, or its name. The exact methods are "ctmc", "product-form", "fork-join",
        "deterministic" and "mrp". The only other method is
        "simulate". The default, "auto", splits the net into independent components and uses the
        first exact method that applies and is fast. It simulates the remaining measures.
    max_seconds : float, optional
        Time limit for the whole call. Under "auto"
        exact methods get a counted amount of work in proportion to it, so the method does not
        depend on the load of the machine. Properties are checked last and are undecided if time runs
        out. By default exact methods have no limit, simulation has 60 s and properties have 30 s.
    **options
        Fields of the solver class, which override those of an instance. "auto" accepts the options
        of :class:`~spn.solvers.CTMCSolver` and :class:`~spn.solvers.Simulation`.

    Returns
    -------
    Result
        Values and verdicts. Under "auto", ``reason`` explains the choice of method. If "ctmc" or
        "mrp" truncated an open net, ``details["truncation"]`` lists for each independent part the
        ``places``, the ``limit`` on their tokens, and the estimated relative ``error``.
        If only some measures can be computed, ``failures`` gives the reasons for the others.

    Raises
    ------
    NotApplicableError
        If the method does not support the net, or any of the measures.
    LimitExceededError
        If the requested method reaches a limit on states, memory or work.
    AnalysisError
        The base class of both. Also if an option is invalid, or time runs out (E0697).

    Examples
    --------
    >>> import spn
    >>> model = spn.parse('''units none
    ... place up = 1, down
    ... timed fail : up -> down ~ exp(rate = 1)
    ... timed repair : down -> up ~ exp(rate = 3)
    ... measure availability = P(#up > 0)''')
    >>> round(spn.solve(model)["availability"], 6)
    0.75
    """
    model = load_if_path(model)
    if isinstance(method, Solver):
        options = method.changed_options() | options
    with budget.limit(max_seconds):
        model = lint_built_model(check_overrides(validate_model(model)))
        result = add_properties(solve_measures(model, method, options), model, options)
    if model.has_free_sweep:
        result = replace(result, notes=(*result.notes, "sweeps are evaluated by spn.sweep"))
    return result.with_warnings(model.warnings)


def solve_measures(model: Model, method: str | Solver, options: Mapping[str, Any]) -> Result | None:
    """Run the first stage of :func:`solve`. Return None if the model has only properties."""
    resolve_method(method, options)
    if validate_model(model).properties and not model.measures:
        return None
    with budget.share(MEASURES_SHARE if model.properties else 1):
        check_precise_for(model, options)
        check_targets(options)
        try:
            return _solve_together(model, method, options)
        except (AnalysisError, SemanticsError) as error:
            groups = [] if options.get("until") else _separate_measures(model, method, error)
            result = _solve_groups(model, groups, method, options)
            if result is None:
                raise
            return result


def _separate_measures(model: Model, method: str | Solver, error: SpnError) -> list[list[str]]:
    """Return groups of measures that may be solvable on their own, or [] if there are none.

    A measure at which the error points is tried alone. If there is none, the kinds of measures are
    separated: an overloaded queue has no steady state, but it has a time until it is full.
    """
    from spn.simulation.estimators.transient import measure_kinds

    diagnostics = list(error.diagnostics)
    is_declined = isinstance(error, NotApplicableError | LimitExceededError)
    if is_declined and method == AUTO:
        diagnostics += Simulation().check(model)  # These kept the simulator from taking over.
    suspects = attribute_errors(diagnostics, model.measures)
    others: dict[object, list[str]] = {}
    for m in model.measures:
        if m.name not in suspects:
            kinds = measure_kinds((m.folded or m).body) if is_declined and not suspects else None
            others.setdefault(kinds, []).append(m.name)
    groups = [*([name] for name in suspects), *others.values()]
    return groups if len(groups) > 1 else []


def _solve_groups(
    model: Model, groups: Sequence[Sequence[str]], method: str | Solver, options: Mapping[str, Any]
) -> Result | None:
    """Solve groups of measures one by one and record their failures. Return None if all fail."""
    pending = list(groups)
    failures: dict[str, Diagnostic] = {}
    merged = None
    while pending and not (merged and merged.interrupted):
        group = pending.pop(0)
        part, own_options = _select_measures(model, group, options)
        if merged and merged.seed is not None:  # One seed must reproduce all runs.
            own_options["seed"] = merged.seed
        try:
            with budget.share(1 / (len(pending) + 1)):
                result = _solve_together(part, method, own_options)
        except RunInterruptedError:
            raise
        except (AnalysisError, SemanticsError) as error:
            if smaller := _separate_measures(part, method, error):
                pending = [*smaller, *pending]
            else:
                failures |= dict.fromkeys(group, error.diagnostics[0])
            continue
        if merged is not None:
            solved = {*merged.measures, *result.measures}
            result = merge_results(
                merged, result, [m.name for m in model.measures if m.name in solved]
            )
        merged = result
    if merged is None:
        return None
    provenance = merged.provenance and replace(merged.provenance, digest=digest(model))
    return with_failures(replace(merged, provenance=provenance), model.measures, failures)


def _select_measures(
    model: Model, names: Sequence[str], options: Mapping[str, Any]
) -> tuple[Model, dict[str, Any]]:
    """Restrict a model and its options to some measures."""
    own_options = dict(options)
    if precise_for := options.get("precise_for"):
        own_options["precise_for"] = [name for name in precise_for if name in names] or None
    return replace(model, measures=tuple(m for m in model.measures if m.name in names)), own_options


def _solve_together(model: Model, method: str | Solver, options: Mapping[str, Any]) -> Result:
    """Compute all measures with as few state spaces and runs as possible."""
    solver_type = resolve_method(method, options)
    followed = [m.name for m in model.measures if follows_gradients(m)]
    is_one_run = solver_type is Simulation or any(map(options.get, SINGLE_RUN_OPTIONS))
    may_separate = not is_one_run and (solver_type is None or followed == [STALENESS])
    if may_separate and 0 < len(followed) < len(model.measures):
        return _solve_beside_gradients(model, followed, method, options)
    folded = get_folded(model)
    if folded and solver_type is Simulation:
        return with_notes(
            replace(Simulation(**options).solve(model), reason="requested"), folded, options
        )
    keeps_replicas = options.get("horizon") or "lump" in options
    reduced = model if keeps_replicas else without_replicas(model)
    if folded and reduced is model and not solver_type and (reasons := _rule_out_exact(folded)):
        sampling = _select_options(options, SIMULATION_OPTIONS)
        result = simulation.compute(model, reason=f"{_summarise(reasons)}: simulated", **sampling)
        return with_notes(result, folded, options)
    result = counters.solve_reduced(
        substitute_constant_averages(expand_mean_delays(reduced)),
        options,
        lambda part, own: _dispatch(part, solver_type, own, reduced.net.folded),
    )
    if model.net.folded and result.provenance:
        result = replace(result, provenance=replace(result.provenance, digest=digest(model)))
    return result


def _solve_beside_gradients(
    model: Model, followed: Sequence[str], method: str | Solver, options: Mapping[str, Any]
) -> Result:
    """Simulate the measures that follow single gradients, and solve the others as usual.

    Following gradients needs every worker of the net, and rules out all faster methods. The other
    measures should not lose those, least of all to a mean staleness that the roles have added.
    """
    names = [m.name for m in model.measures]

    def solve_only(chosen: Sequence[str], own_options: dict[str, Any]) -> Result:
        part, own_options = _select_measures(model, chosen, own_options)
        return _solve_together(part, method, own_options)

    result = solve_only([name for name in names if name not in followed], dict(options))
    if result.interrupted:
        return result
    if method != AUTO:
        obstacle = "it follows single gradients, which only a simulation can do"
    elif sum(count_nodes(model.net.folded or model.net)) > MAX_STATEMENTS:
        obstacle = "the net is too large to follow single gradients; use fewer workers"
    else:
        seeded = _select_options(options, SIMULATION_OPTIONS)
        if result.seed is not None:  # One seed must reproduce both runs.
            seeded["seed"] = result.seed
        try:
            return merge_results(result, solve_only(followed, seeded), names)
        except budget.TimeLimitError:
            return with_missing(result, names)
    if followed != [STALENESS]:  # The mean alone may have been added by the roles, not the user.
        failures = dict.fromkeys(followed, Diagnostic(code="E0623", message=obstacle))
        return with_failures(result, model.measures, failures)
    note = f"{STALENESS} is left out: {obstacle}"
    return replace(result, notes=(*result.notes, note))


def without_replicas(model: Model) -> Model:
    """Return the model with tokens for its replicas if that is exact, and otherwise itself."""
    reduced = reduce_to_tokens(model)
    return substitute_constant_averages(reduced) if reduced else model


def _rule_out_exact(folded: Model) -> list[Diagnostic]:
    """Return why it is pointless to write out all replicas for the exact methods."""
    if reasons := joint.check_correlation(folded.net):
        return reasons
    if count_nodes(folded.net)[1] <= MANY_TRANSITIONS:
        return []
    return [Diagnostic(code="E0602", message="there are too many replicas that cannot be counted")]


def add_properties(result: Result | None, model: Model, options: Mapping[str, Any]) -> Result:
    """Run the second stage of :func:`solve` on the result of :func:`solve_measures`."""
    if result is not None and (not model.properties or result.details.get("interrupted")):
        return result
    from spn.solvers.verification.verdicts import check_briefly, solve_properties_only

    limits = CTMCSolver(
        **{"max_states": AUTO_STATES, **_select_options(options, CHAIN_OPTIONS)}
    ).limits()
    return (
        solve_properties_only(model, limits)
        if result is None
        else replace(result, properties=check_briefly(model, limits))
    )


def _select_options(options: Mapping[str, Any], names: frozenset[str]) -> dict[str, Any]:
    return {k: v for k, v in options.items() if k in names}


def run_requested(solver: Solver, model: Model, folded: Net | None) -> Result:
    """Run a solver that was not selected automatically, and say so in the reason."""
    return replace(lumped.solve(solver, model, folded), reason="requested")


def _dispatch(
    model: Model, solver_type: type[Solver] | None, options: Mapping[str, Any], folded: Net | None
) -> Result:
    if solver_type is not None:
        return with_notes(run_requested(solver_type(**options), model, folded), model, options)
    # an exact method would return the long-run value instead
    if options.get("horizon") is not None:
        reason = "averages up to a horizon are simulated"
        return with_notes(
            simulation.compute(
                model, reason=reason, **_select_options(options, SIMULATION_OPTIONS)
            ),
            model,
            options,
        )
    outcome = solve_exactly(model, options, folded)
    if isinstance(outcome, Result):
        return with_notes(outcome, model, options)
    result = _simulate_remaining(model, options, _summarise(outcome), folded)
    # A short run cannot tell a load of 1 from one just below it.
    if truncation.UNSTABLE in outcome[0].notes:
        result = replace(result, notes=(*result.notes, truncation.UNSTABLE))
    return with_notes(result, model, options)


def _simulate_remaining(
    model: Model, options: Mapping[str, Any], reason: str, folded: Net | None
) -> Result:
    """Simulate the measures that no exact method can compute."""
    sampling = _select_options(options, SIMULATION_OPTIONS)
    names = [m.name for m in model.measures]
    exact = None
    with suppress(budget.WorkLimitError), budget.allow(find_exact_allowance() / 4):
        for result in _solve_each_kind(model, options, folded):
            if exact is None:
                exact = result
            else:
                solved = {*exact.measures, *result.measures}
                exact = merge_results(exact, result, [name for name in names if name in solved])
    if exact is None:
        return simulation.compute(model, reason=f"{reason}: simulated", **sampling)
    rest = replace(model, measures=tuple(m for m in model.measures if m.name not in exact.measures))
    if not rest.measures:
        return exact
    if precise_for := [
        n for n in sampling.pop("precise_for", None) or () if n not in exact.measures
    ]:
        sampling["precise_for"] = precise_for
    reason = f"{', '.join(m.name for m in rest.measures)} simulated: {reason}"
    try:
        simulated = simulation.compute(rest, reason=reason, **sampling)
    except AnalysisError as error:
        if error.diagnostics[0].code != "E0706" or isinstance(error, RunInterruptedError):
            raise
        return with_missing(exact, names)
    return with_exact(simulated, exact, names)


def _solve_each_kind(
    model: Model, options: Mapping[str, Any], folded: Net | None
) -> Iterator[Result]:
    """Yield exact results for long-run, transient and first-passage measures separately.

    An availability may follow from the product form, for example, and the time to failure from a
    regenerative process.
    """
    from spn.simulation.estimators.transient import split_by_kind

    parts = split_by_kind(model).values()
    for part in parts:
        outcome = _first_exact(part, options, folded) if len(parts) > 1 else None
        if not isinstance(outcome, Result):
            outcome = _solve_partially(part, options, folded)
        if outcome is not None:
            yield outcome


def _solve_partially(model: Model, options: Mapping[str, Any], folded: Net | None) -> Result | None:
    """Return the result of the first exact method that solves a subset of the measures."""
    for solver, supported in partial_candidates(model):
        outcome = _try_solver(replace(model, measures=supported), solver, options, folded)
        if isinstance(outcome, Result):
            return outcome
    return None


def partial_candidates(model: Model) -> Iterator[tuple[Solver, tuple[Measure, ...]]]:
    """Yield the exact solvers that support only some measures, each with those measures."""
    if len(model.measures) < 2 or joint.check_independence(model):
        return
    bare = replace(model, measures=())
    for solver in _candidates(bare, chain=not CTMCSolver().check(bare)):
        budget.check()
        supported = tuple(
            m for m in model.measures if not solver.check(replace(model, measures=(m,)))
        )
        if 0 < len(supported) < len(model.measures):
            yield solver, supported


def solve_exactly(
    model: Model, options: Mapping[str, Any] | None = None, folded: Net | None = None
) -> Result | Sequence[Diagnostic]:
    """Solve with the exact method that ``auto`` selects, or return why there is none.

    Raises AnalysisError if simulation is no alternative either.
    """
    folded = folded or model.net.folded
    model = counters.drop_unmeasured(expand_mean_delays(without_replicas(model)))
    allowance = find_exact_allowance()
    if math.isinf(allowance) or Simulation().check(model):
        return _first_exact(model, options, folded)
    try:
        with budget.allow(allowance):
            return _first_exact(model, options, folded)
    except budget.WorkLimitError as error:
        message = "the exact methods need too much work for the time limit"
        return [replace(error.diagnostics[0], message=message)]


def find_exact_allowance() -> float:
    """Return the work that exact methods may spend if the simulator can take over."""
    return max(MIN_EXACT_SECONDS, EXACT_SHARE * budget.granted()) * budget.WORK_PER_SECOND


def _first_exact(
    model: Model, options: Mapping[str, Any] | None, folded: Net | None
) -> Result | Sequence[Diagnostic]:
    dependent = joint.check_independence(model)
    diagnostics = CTMCSolver().check(model)
    reasons: Sequence[Diagnostic] = dependent or diagnostics
    for solver in () if dependent else _candidates(model, chain=not diagnostics):
        outcome = _try_solver(model, solver, options or {}, folded)
        if isinstance(outcome, Result):
            return outcome
        # This is the last resort, and the earlier failures are more informative.
        if getattr(solver, "algorithm", None) != "semi-markov":
            reasons = outcome or reasons
    if diagnostics:
        _require_simulation(diagnostics, model)
    elif unsupported := Simulation().check(model):
        raise NotApplicableError(*(reasons or unsupported))
    return reasons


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
    if chain:
        yield from _list_chain_solvers(model)
    else:
        yield from _list_general_solvers(model)


def _list_chain_solvers(model: Model) -> Iterator[Solver]:
    if count_markings(model.net) > MANY_STATES:
        yield solvers.ProductFormSolver()
    markov = CTMCSolver(max_states=AUTO_STATES)
    if _phase_combinations(model.net) <= MANY_STATES:
        yield markov
        yield solvers.ForkJoinSolver()
    else:
        yield solvers.ForkJoinSolver()
        yield markov


def _list_general_solvers(model: Model) -> Iterator[Solver]:
    from spn.solvers.fork_join.solver import has_contention

    howard = solvers.DeterministicSolver(algorithm="max-plus")
    if len(model.net.transitions) > MANY_TRANSITIONS and not howard.check(model):
        yield howard  # it cannot fail, and is faster than the checks of the other methods
        return
    yield solvers.ProductFormSolver()
    fork_join = solvers.ForkJoinSolver()
    # Where tokens queue, max-plus gives fractions and fork-join needs a quadrature.
    if not (howard.check(model) or fork_join.check(model)) and has_contention(model.net):
        yield from (howard, fork_join)
    else:
        yield from (fork_join, howard)
    size = max(1, len(model.net.places) + len(model.net.transitions))
    max_states = max(100, min(AUTO_SCHEDULE, AUTO_SCHEDULE_WORK // size))
    if not _has_many_clocks(model.net):
        yield solvers.DeterministicSolver(algorithm="schedule", max_states=max_states)
    if size * len(model.net.transitions) > AUTO_REGENERATIVE_WORK:
        return  # not even one marking per transition is affordable
    yield solvers.MRPSolver(
        algorithm="one-clock", max_states=min(AUTO_REGENERATIVE, AUTO_REGENERATIVE_WORK // size)
    )
    yield solvers.MRPSolver(algorithm="semi-markov", max_states=AUTO_SEMI_MARKOV)


def _has_many_clocks(net: Net) -> bool:
    """Return whether a large initial population may be served by one transition all at once."""
    return any(p.initial > AUTO_SCHEDULE_CLOCKS for p in net.places) and any(
        min(
            (bounds(net).most.get(a.place, math.inf) for a in t.arcs if a.kind is ArcKind.INPUT),
            default=1,
        )
        > AUTO_SCHEDULE_CLOCKS
        for t in timed_transitions(net)
        if float(t.servers) > AUTO_SCHEDULE_CLOCKS
    )


def _phase_combinations(net: Net) -> float:
    """Estimate the number of joint phases of the clocks that can run concurrently."""
    chains = [(t, t.distribution.phase_type()) for t in timed_transitions(net)]
    clocks = [
        (t, len(chain.alpha)) for t, chain in chains if chain is not None and len(chain.alpha) > 1
    ]
    concurrent = max_concurrent_clocks(net, [t for t, _ in clocks]) if clocks else []
    return math.prod(
        math.comb(k + phases - 1, k) for k, (_, phases) in zip(concurrent, clocks, strict=True)
    )


def _configure(
    solver: Solver, model: Model, options: Mapping[str, Any], folded: Net | None
) -> Solver:
    """Apply the caller's options to a candidate. They override the limits of ``auto``."""
    if isinstance(solver, _ComponentStep):
        return _ComponentStep(chain_options=_select_options(options, CHAIN_OPTIONS), folded=folded)
    if isinstance(solver, CTMCSolver) and "max_states" not in options:
        solver = limit_chain_solver(model.net, _phase_combinations(model.net))
    return replace(solver, **_select_options(options, solver.option_names()))


def _try_solver(
    model: Model, solver: Solver, options: Mapping[str, Any], folded: Net | None
) -> Result | Sequence[Diagnostic]:
    """Return the result of a solver, or why it gave up if simulation can take over."""
    budget.check()
    solver = _configure(solver, model, options, folded)
    try:
        result = lumped.solve(solver, model, folded, options.get("precision"))
    except (NotApplicableError, LimitExceededError) as error:
        if Simulation().check(model):
            raise
        return error.diagnostics
    if result.converged or Simulation().check(model):
        return result
    return ctmc.convergence_error(result).diagnostics


def _require_simulation(diagnostics: list[Diagnostic], model: Model) -> None:
    """Raise if the model cannot be simulated, preferring reasons shared with the CTMC."""
    unsupported = Simulation().check(model)
    if unsupported:
        both = [
            d for d in diagnostics if any((d.code, d.span) == (a.code, a.span) for a in unsupported)
        ]
        raise NotApplicableError(*(both or [*unsupported, *diagnostics]))


def _summarise(diagnostics: Sequence[Diagnostic]) -> str:
    first = diagnostics[0].message
    more = len(diagnostics) - 1 if len(diagnostics) < MAX_REASONS else "many"
    return f"{first}{f' (and {more} more)' if more else ''}"


def resolve_method(method: str | Solver, options: Mapping[str, Any]) -> type[Solver] | None:
    """Return the solver class, or None for ``auto``, and reject options that it lacks."""
    solver_type: type[Solver] | None
    if isinstance(method, Solver):
        solver_type = type(method)
        method = method.name
    else:
        check_choice("method", method, [*METHODS, AUTO])
        solver_type = None if method == AUTO else load_method(method)
    allowed = solver_type.option_names() if solver_type else CHAIN_OPTIONS | SIMULATION_OPTIONS
    for name in options:
        if name not in allowed:
            owners = [m for m in METHODS if name in load_method(m).option_names()]
            if owners:
                message = (
                    f"{name} is not an option of method {method}, but of {' and '.join(owners)}"
                )
                raise make_error(
                    AnalysisError,
                    "E0616",
                    message,
                    help=f"leave it out, or choose the method: {owners[0]}",
                )
            check_keywords([name], allowed, f"method {method}")
    return solver_type
