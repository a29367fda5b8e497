"""The choice of a method, in one readable place."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

from spn.core import budget
from spn.core.errors import AnalysisError, Diagnostic, SpnError, closest_match, make_error
from spn.core.keywords import check_keywords
from spn.core.measure import Measure
from spn.core.model import Model, validate_model
from spn.core.net.model import Net, timed_transitions
from spn.core.result import Result
from spn.solvers import components, counters, joint, simulation
from spn.solvers.alternatives import alternatives
from spn.solvers.ctmc import solver as ctmc
from spn.solvers.deterministic import max_plus
from spn.solvers.deterministic import solver as schedule
from spn.solvers.fork_join import solver as forkjoin
from spn.solvers.methods import AUTO, CHAIN_OPTIONS, METHODS, SIMULATION_OPTIONS, Method
from spn.solvers.mixed import with_exact
from spn.solvers.mrp import solver as mrp
from spn.solvers.options import check_precise_for, check_targets, with_notes
from spn.solvers.product_form import solver as productform
from spn.solvers.properties import findings, only
from spn.solvers.state_classes import semi_markov
from spn.solvers.state_classes import solver as stateclasses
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
# unbounded, too large, overflow: found while the state space is built
NO_CHAIN = frozenset({"E0600", "E0602", "E0603", "E0605"})
# no repetition soon enough, a question that a schedule does not answer
NO_SCHEDULE = frozenset({"E0671", "E0672"})
GIVES_UP = (
    NO_CHAIN | NO_SCHEDULE | mrp.NOT_ONE | {"E0683", "E0694", components.CODE}
)  # what shows only while a method computes: then the next is tried


MEASURES_SHARE = 0.8  # of a time limit, if there are properties to check afterwards


def may_solve(model: Model) -> list[Diagnostic]:
    """Why the Markov chain does not apply: all refusals, each with its place in the text; empty
    where it does.
    """
    return ctmc.may(model)


def solve(
    model: Model, method: str = AUTO, *, max_seconds: float | None = None, **options: Any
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
    with budget.limit(max_seconds):
        return add_properties(solve_measures(model, method, options), model, options)


def solve_measures(model: Model, method: str, options: Mapping[str, Any]) -> Result | None:
    """Run the first stage of :func:`solve`. Return None if the model has only properties."""
    _known(method, options)
    model = expand_mean_delays(validate_model(model))
    if model.properties and not model.measures:
        return None
    with budget.share(MEASURES_SHARE if model.properties else 1):
        return _answered(model, method, options)


def add_properties(result: Result | None, model: Model, options: Mapping[str, Any]) -> Result:
    """Run the second stage of :func:`solve` on the result of :func:`solve_measures`."""
    if result is not None and (not model.properties or result.details.get("interrupted")):
        return result
    limits = ctmc.Options(**{"max_states": AUTO_STATES, **_of(options, CHAIN_OPTIONS)}).limits()
    return (
        only(model, limits)
        if result is None
        else replace(result, properties=findings(model, limits))
    )


def _of(options: Mapping[str, Any], names: frozenset[str]) -> dict[str, Any]:
    return {k: v for k, v in options.items() if k in names}


def _answered(model: Model, method: str, options: Mapping[str, Any]) -> Result:
    check_precise_for(model, options)
    check_targets(options)
    return counters.solve_reduced(
        model, options, lambda reduced, own: _dispatch(reduced, method, own)
    )


def _dispatch(model: Model, method: str, options: Mapping[str, Any]) -> Result:
    dependent = joint.refusals(model)
    if dependent and method not in (AUTO, simulation.NAME):
        raise AnalysisError(*dependent)
    if method != AUTO:
        return with_notes(METHODS[method].compute(model, options, "asked for"), model, options)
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
    for name, limits, taken in for_some(model):
        found = _tried(
            replace(model, measures=taken),
            METHODS[name],
            _method_options(model, name, limits, options),
        )
        if isinstance(found, Result):
            return found
    return None


def for_some(model: Model) -> Iterator[tuple[str, dict[str, Any], tuple[Measure, ...]]]:
    """The exact methods that answer some of the measures, but not all, as far as can be told before
    they compute: each with its limits and what it answers.
    """
    if len(model.measures) < 2 or joint.refusals(model):
        return
    bare = replace(model, measures=())
    for name, limits in _candidates(bare, chain=not ctmc.may(bare)):
        budget.check()
        may = METHODS[name].may
        taken = tuple(m for m in model.measures if not may(replace(model, measures=(m,))))
        if 0 < len(taken) < len(model.measures):
            yield name, limits, taken


def exactly(
    model: Model, options: Mapping[str, Any] | None = None
) -> Result | Sequence[Diagnostic]:
    """The answer of the first exact method that applies and is quick, as ``auto`` takes it; or why
    there is none and the simulator answers.

    AnalysisError where that does not answer either.
    """
    model = counters.drop_unmeasured(expand_mean_delays(model))
    can_simulate = math.isfinite(budget.remaining()) and not simulation.may(model)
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
    dependent = joint.refusals(model)
    refused = ctmc.may(model)
    why: Sequence[Diagnostic] = dependent or refused
    for name, limits in () if dependent else _candidates(model, chain=not refused):
        found = _tried(model, METHODS[name], _method_options(model, name, limits, options or {}))
        if isinstance(found, Result):
            return found
        # the last resorts: what the others say tells more
        if name not in (semi_markov.NAME, stateclasses.NAME):
            why = found or why
    if refused:
        _neither(refused, model)
    elif also := simulation.may(model):
        raise AnalysisError(*(why or also))
    return why


def exact_candidates(model: Model) -> Iterator[tuple[str, dict[str, Any]]]:
    """All exact methods that apply as far as can be told before they compute, each with its limits,
    in the order in which ``auto`` tries them.
    """
    if joint.refusals(model):
        return
    chain = not ctmc.may(model)
    found = dict(_candidates(model, chain=chain))
    if chain:
        found |= dict(_candidates(model, chain=False))
    yield from found.items()


def _candidates(model: Model, *, chain: bool) -> Iterator[tuple[str, dict[str, Any]]]:
    """The exact methods that apply as far as can be told before they compute, the quickest first,
    each with its limits. ``chain`` says that the Markov chain is one of them.
    """
    if not components.may(model):
        yield components.NAME, {}
    if (not chain or productform.markings(model) > MANY_STATES) and not productform.may(model):
        yield productform.NAME, {}
    if chain:
        if _with_phases(model.net) <= MANY_STATES:
            yield ctmc.NAME, {"max_states": AUTO_STATES}
            yield from _rounds(model)
        else:
            yield from _rounds(model)
            yield ctmc.NAME, {"max_states": AUTO_STATES}
        return
    event_graph = [] if max_plus.may(model) else [max_plus.NAME]
    barrier = [] if forkjoin.may(model) else [forkjoin.NAME]
    # Where tokens queue, max-plus gives fractions and fork-join needs a quadrature.
    prefer_fractions = event_graph and barrier and forkjoin.has_contention(model.net)
    for name in event_graph + barrier if prefer_fractions else barrier + event_graph:
        yield name, {}
    if not schedule.may(model):
        size = max(1, len(model.net.places) + len(model.net.transitions))
        yield (
            schedule.NAME,
            {"max_states": max(100, min(AUTO_SCHEDULE, AUTO_SCHEDULE_WORK // size))},
        )
    if not mrp.may(model):
        yield mrp.NAME, {"max_states": AUTO_REGENERATIVE}
    if not semi_markov.may(model):
        yield semi_markov.NAME, {"max_states": AUTO_SEMI_MARKOV}
    if not stateclasses.may(model):
        yield stateclasses.NAME, {"max_states": AUTO_CLASSES, "max_points": AUTO_POINTS}


def _rounds(model: Model) -> Iterator[tuple[str, dict[str, Any]]]:
    """The method for rounds with a barrier, for which no state is built."""
    if not forkjoin.may(model):
        yield forkjoin.NAME, {}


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


def _method_options(
    model: Model, name: str, limits: Mapping[str, Any], options: Mapping[str, Any]
) -> dict[str, Any]:
    """Return the options with which ``auto`` tries a method. The caller's override the limits."""
    if name == ctmc.NAME:
        limits = {"max_states": state_limit(model.net, budget.remaining(), _with_phases(model.net))}
    return {**limits, **_of(options, METHODS[name].options)}


def _tried(
    model: Model, method: Method, options: Mapping[str, Any]
) -> Result | Sequence[Diagnostic]:
    """The answer of a method; or, where the simulator can give one instead, why it gave up."""
    budget.check()
    try:
        result = method.compute(model, options, "")
    except AnalysisError as error:
        if error.diagnostics[0].code not in GIVES_UP or simulation.may(model):
            raise
        return error.diagnostics
    if result.converged or simulation.may(model):
        return result
    return ctmc.unsolved(result).diagnostics


def _neither(refused: list[Diagnostic], model: Model) -> None:
    """Refuse what the simulator does not answer either: what neither method takes, or else why
    neither takes the whole.
    """
    also = simulation.may(model)
    if also:
        both = [d for d in refused if any((d.code, d.span) == (a.code, a.span) for a in also)]
        raise AnalysisError(*(both or [*also, *refused]))


def _because(refused: Sequence[Diagnostic]) -> str:
    first, more = refused[0].message, len(refused) - 1
    return f"{first}{f' (and {more} more)' if more else ''}"


def _known(method: str, options: Mapping[str, Any]) -> None:
    """Unknown methods and options are errors that propose the nearest known one; so are those of
    the other method.
    """
    if method not in (*METHODS, AUTO):
        raise _unknown("method", method, [*METHODS, AUTO])
    allowed = METHODS[method].options if method in METHODS else CHAIN_OPTIONS | SIMULATION_OPTIONS
    for name in options:
        if name not in allowed:
            owners = [m.name for m in METHODS.values() if name in m.options]
            if owners:
                message = f"{name} is no option of method {method}, but of {' and '.join(owners)}"
                raise make_error(
                    AnalysisError,
                    "E0616",
                    message,
                    help=f"leave it out, or choose the method: {owners[0]}",
                )
            check_keywords([name], allowed, f"method {method}")


def one_thread(method: str, options: Mapping[str, Any]) -> dict[str, Any]:
    """The options of :func:`solve`, for one among many that are answered at a time: by one thread.
    The answer is the same.
    """
    return {**options, "n_jobs": 1} if method in (AUTO, simulation.NAME) else dict(options)


def _unknown(what: str, name: str, known: list[str]) -> SpnError:
    near = closest_match(name, known)
    proposal = f"did you mean {near}? " if near else ""
    return make_error(
        AnalysisError,
        "E0616",
        f"unknown {what}: {name}",
        help=f"{proposal}known are {', '.join(known)}",
    )
