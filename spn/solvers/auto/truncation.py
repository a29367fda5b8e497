"""Solution of open nets by truncation.

A place is *open* if it has no structural bound, and the *population* is the number of tokens in all
open places. Arrivals pause while the population is at a limit, which doubles until the measures
settle. A capacity on each place would also block the moves between queues, and could deadlock a
network with feedback.
"""

import math
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import fields, replace
from fractions import Fraction
from itertools import product

from spn.core import budget
from spn.core.errors import Diagnostic, LimitExceededError, NotApplicableError
from spn.core.expr import nodes
from spn.core.expr.linear import linear_form
from spn.core.expr.nodes import Binary, BinaryOp, Call
from spn.core.formatting import DIGITS
from spn.core.immutable import immutable
from spn.core.measure import Average, Delay, Horizon, Measure, Passage, expressions_in, list_atoms
from spn.core.model import Model
from spn.core.net.components import list_expressions
from spn.core.net.model import (
    INPUT,
    OUTPUT,
    Net,
    cached_by_net,
    find_arc_places,
    immediate_transitions,
    timed_transitions,
)
from spn.core.note import Note, NoteKind
from spn.core.result import Estimate, Result
from spn.routes.jobs.delays import is_mean
from spn.solvers.base import Solver
from spn.solvers.ctmc.solver import TOLERANCE, ChainSolver, CTMCSolver
from spn.structural.bounds import bounds
lazy from spn.core.net.general_clock import general_transitions
lazy from spn.core.net.tagged import ignores_later_arrivals
lazy from spn.statespace.growth import name_places
lazy from spn.statespace.shapes import find_shape

UNBOUNDED = "E0600"
TOO_MANY_STATES = "E0602"
ACCURACY = 1e-3  # largest relative error of a result
ROUNDING = 1e-12
FIRST_LIMIT = 4
FREE_STATES = 200  # A chain of this size costs little more than the smallest one.
MAX_LIMIT = 20_000
MAX_STATES = {CTMCSolver.name: 400_000, "mrp": 10_000}  # a few seconds each
CHEAP_SHARE = 0.125  # of MAX_STATES; larger chains must be both needed and promising
SMALL_NET = 2_000  # states that are explored before a net is treated as open
MAX_WORK = 2e7  # for stiff nets, whose cost the number of states does not show
MAX_RATIO = 0.9  # of successive changes; it tends to 1 if a mean diverges logarithmically
LONG_QUEUE = 1_000  # limit from which a net that stays half full is called unstable
HALF_FULL = 0.45  # At a load of 1, the mean population tends to half of the limit.
NEARLY_FULL = 0.9  # A queue that fills this much of a long limit cannot settle by MAX_LIMIT.
UNSTABLE = (
    f"the net seems to have no steady state: even with room for over {LONG_QUEUE:,} tokens, its "
    "queues are on average half full or more; check that the load is below 1"
)
UNSETTLED = "truncation failed: the net is unstable, heavy-tailed or too costly to solve"
POPULATION = "mean population"
BOUNDARY = "population at the limit"
_COMPARISONS = (BinaryOp.LT, BinaryOp.LE, BinaryOp.GT, BinaryOp.GE, BinaryOp.EQ, BinaryOp.NE)


@immutable(kw_only=True, enforced=True)
class Overload(Diagnostic):
    """The reason for giving up on a net whose queues fill whatever room they get."""


def add_overload(result: Result) -> Result:
    """Tell the reader of a simulation about an :class:`Overload`, unless the run has shown it.

    A run cannot tell a load of 1 from one just below it, and sees only that the queue drifts.
    """
    if result.growing_places:
        return result
    drift = next((n for n in result.notes if n.kind is NoteKind.DRIFT), Note("", NoteKind.DRIFT))
    queues = name_places(drift.subjects or ["its queues"])
    message = (
        f"the net seems to have no steady state: the number of tokens in {queues} does not settle, "
        f"even with room for over {LONG_QUEUE:,}; check that the load is below 1"
    )
    others = (note for note in result.notes if note is not drift)
    return replace(result, notes=(replace(drift, message=message), *others))


def applies(solver: Solver, net: Net) -> bool:
    """Return whether a solver supports truncation, and the net has arrivals to pause."""
    if getattr(solver, "algorithm", None) == "semi-markov":
        return False
    return solver.name in MAX_STATES and bool(_find_arrivals(net))


def solve(solver: Solver, model: Model, precision: float | None = None) -> Result:
    """Run a solver, on truncated copies of the net if it is open.

    A relative `precision` can tighten ``ACCURACY``. If the measures do not settle, the result or
    error is that of the solver on the net itself.
    """
    if not isinstance(solver, ChainSolver) or not applies(solver, model.net):
        return solver.solve(model)
    start = time.perf_counter()
    try:
        result = replace(solver, max_states=min(solver.max_states, SMALL_NET)).solve_unrecorded(
            model
        )
    except (NotApplicableError, LimitExceededError) as error:
        cause = error.diagnostics[0]
        if cause.code not in (UNBOUNDED, TOO_MANY_STATES):
            raise
        accuracy = ACCURACY if solver.tolerance == TOLERANCE else solver.tolerance
        outcome = _raise_limit(solver, model, min(accuracy, precision or ACCURACY))
        if isinstance(outcome, Result):
            result = outcome
        elif cause.code == UNBOUNDED:
            kind = Overload if outcome is UNSTABLE else Diagnostic
            values = {f.name: getattr(cause, f.name) for f in fields(cause)}
            values["notes"] = (*cause.notes, outcome)
            raise NotApplicableError(kind(**values)) from None
        else:
            result = solver.solve_unrecorded(model)
    return solver.record(result, model, start)


def _list_open_places(net: Net) -> list[str]:
    bounded = bounds(find_shape(net)).most
    return [p.name for p in net.places if p.name not in bounded]


@cached_by_net
def _find_arrivals(net: Net) -> set[str]:
    """Return the timed transitions that can keep filling open places without drawing on any."""
    places = set(_list_open_places(net))
    if not places:
        return set()
    inputs = {t.name: find_arc_places(t, INPUT) for t in net.transitions}
    outputs = {t.name: find_arc_places(t, OUTPUT) for t in net.transitions}
    # The end of a service draws on a queue too, because only its start refills the busy place.
    autonomous = set(inputs)
    while True:
        budget.check()
        refilled = {p for t in autonomous for p in outputs[t]} - places
        starved = {t for t in autonomous if not inputs[t] <= refilled}
        if not starved:
            break
        autonomous -= starved
    # Blocking an immediate transition would change a choice, so its timed causes pause instead.
    immediate = {t.name for t in immediate_transitions(net)}
    feeding: set[str] = set()
    while found := {t for t in autonomous - feeding if outputs[t] & places}:
        feeding |= found
        places = {p for t in found & immediate for p in inputs[t]}
    return feeding - immediate


def _list_thresholds(model: Model) -> Iterator[float]:
    """Yield populations at which the net or a measure may change its behaviour.

    Without them, ``P(#queue > 100)`` would seem to have settled at 0 for the limits 4, 8 and 16.
    """
    net = model.net
    places = set(_list_open_places(net))
    yield sum(p.initial for p in net.places if p.name in places)
    expressions = [e for a in list_atoms(model.measures) for e in expressions_in(a)]
    for t in net.transitions:
        expressions += list_expressions(t)
        yield from (float(nodes.constant(a.multiplicity) or 0) for a in t.arcs if a.place in places)
    for node in (n for e in expressions for n in nodes.walk(e) if nodes.places_of(n) & places):
        is_switch = isinstance(node, Call) or (isinstance(node, Binary) and node.op in _COMPARISONS)
        operands = nodes.children(node)
        form = linear_form(operands[0] - operands[1] if is_switch and len(operands) == 2 else node)
        if form is not None:
            weights, offset = form
            yield from (float(abs(offset / w)) for p, w in weights.items() if w and p in places)
        elif is_switch:
            yield from (abs(float(nodes.constant(n) or 0)) for n in nodes.walk(node))


def _is_long_run(model: Model) -> bool:
    return any(not isinstance(a, Horizon | Passage) for a in list_atoms(model.measures))


def _is_transient(model: Model) -> bool:
    return any(isinstance(a, Horizon | Passage) for a in list_atoms(model.measures))


def _is_suitable(model: Model) -> bool:
    """Return False if a general delay makes truncation unreliable or slow."""
    general = general_transitions(model.net)
    arrivals = _find_arrivals(model.net)
    services = [t.distribution for t in general if t.name not in arrivals]
    if _is_long_run(model) and any(math.isinf(d.variance()) for d in services):
        return False  # The mean queue length may be infinite, but diverge too slowly to be seen.
    # With a continuous delay, the renewal equations take seconds at every limit.
    is_transient = any(
        isinstance(a, Horizon) or (isinstance(a, Passage) and a.within is not None)
        for a in list_atoms(model.measures)
    )
    return not is_transient or all(t.distribution.atoms() for t in general)


def _truncate(model: Model, limit: int) -> Model:
    """Pause the arrivals at a limit, and add the measures that reveal instability."""
    net = model.net
    population = nodes.balanced_tree(BinaryOp.ADD, list(map(nodes.tokens, _list_open_places(net))))
    arrivals = _find_arrivals(net)
    transitions = list(net.transitions)
    for i, t in enumerate(transitions):
        if t.name in arrivals:
            guard = population < limit
            if t.guard is not None:
                guard = Binary(BinaryOp.AND, guard, t.guard)
            transitions[i] = replace(t, guard=guard)
    # The throughput of an overloaded queue settles too, but its population does not.
    measures = list(model.measures)
    if _is_long_run(model):
        measures.append(Measure(name=POPULATION, body=Average(population)))
        measures.append(Measure(name=BOUNDARY, body=limit * Average(population >= limit)))
    elif ends := [a.end for a in list_atoms(model.measures) if isinstance(a, Horizon)]:
        total = Horizon(Average(population), Fraction(0), max(ends), total=True)
        measures.append(Measure(name=POPULATION, body=total))
    # An overloaded queue may never empty, but every truncated copy does. Only the time shows this.
    for k, atom in enumerate(list_atoms(model.measures)):
        if isinstance(atom, Passage) and not atom.is_about_time:
            measures.append(Measure(name=f"duration of passage {k}", body=Passage(atom.condition)))
    return replace(
        model, net=replace(net, transitions=tuple(transitions)), measures=tuple(measures)
    )


def _raise_limit(solver: ChainSolver, model: Model, accuracy: float) -> Result | str:
    """Double the limit while that is worthwhile. Return the result, or why there is none."""
    if not _is_suitable(model):
        return UNSETTLED
    # A server that slows down under load can look stable at small limits.
    places = set(_list_open_places(model.net))
    may_collapse = any(nodes.places_of(t.speed) & places for t in timed_transitions(model.net))
    has_tagged_token = any(
        not ignores_later_arrivals(model.net, first, second)
        for a in list_atoms(model.measures)
        if isinstance(a, Delay) and not is_mean(a)
        for first, second in product(a.starts, a.ends)
    )
    solver = replace(solver, max_states=min(solver.max_states, MAX_STATES[solver.name]))
    limit = first_limit = max(FIRST_LIMIT, 1 + int(min(MAX_LIMIT, max(_list_thresholds(model)))))
    may_skip = isinstance(solver, CTMCSolver) and not (has_tagged_token or _is_transient(model))
    history: list[Result] = []
    accepted = None
    failure = UNSETTLED
    work = math.inf
    with suppress(NotApplicableError, LimitExceededError), budget.allow(MAX_WORK):
        while limit <= MAX_LIMIT:
            previous_work = work
            available = budget.remaining_work()
            result = solver.solve_unrecorded(_truncate(model, limit))
            work = max(1.0, available - budget.remaining_work())
            if not result.converged:
                break
            states = result.details["states"]
            if may_skip:
                may_skip = False
                if (larger := _skip_small_limits(limit, states, len(places))) > limit:
                    limit = larger
                    continue
            growth = states / history[-1].details["states"] if history else 2
            if growth == 1:
                return UNSETTLED  # The net is bounded after all.
            history.append(result)
            failure = UNSTABLE if _is_saturated(model.net, result, limit) else UNSETTLED
            if failure is UNSTABLE and result[POPULATION] > NEARLY_FULL * limit:
                return UNSTABLE
            next_states = states * growth
            if has_tagged_token:  # It can be at any position in the queue.
                next_states *= limit
            # The first two limits are too low to be trusted, even if they agree.
            error = _estimate_relative_error(history) if limit >= 4 * first_limit else math.inf
            accepted = _build_result(model, history, limit, error) if error <= accuracy else None
            if error <= min(accuracy, solver.tolerance) and not may_collapse:
                break
            is_cheap = next_states <= CHEAP_SHARE * MAX_STATES[solver.name]
            # The work can grow much faster than the states, as with dense transient matrices.
            next_work = work * min(work / previous_work, growth**2)
            is_promising = _is_boundary_fading(history)
            if next_states * growth > solver.max_states and BOUNDARY in result.measures:
                # One doubling is left, and it roughly squares the probability of a geometric tail.
                is_promising &= result[BOUNDARY] < math.sqrt(accuracy) * result[POPULATION]
            is_worthwhile = is_cheap or (accepted is None and is_promising)
            is_affordable = (
                next_states <= solver.max_states and next_work <= budget.remaining_work()
            )
            if not (is_affordable and is_worthwhile):
                break
            limit *= 2
    return accepted or failure


def _skip_small_limits(limit: int, states: int, places: int) -> int:
    """Return the limit with which to start, given the states at the first one.

    Setting up a tiny chain takes longer than solving it, so each limit that is left out saves time.
    """
    larger = limit
    while states * (2 * larger / limit) ** places <= FREE_STATES:
        larger *= 2
    return larger if larger > 2 * limit else limit


def _is_saturated(net: Net, result: Result, limit: int) -> bool:
    """Return whether long queues stay full, although more tokens would not speed up service."""
    if limit < LONG_QUEUE or BOUNDARY not in result.measures:
        return False
    most = bounds(find_shape(net)).most
    for t in timed_transitions(net):
        # The tokens of a bounded place, such as busy agents, limit the clocks as servers do.
        inputs = (most.get(place, math.inf) for place in find_arc_places(t, INPUT))
        if min([float(t.servers), *inputs]) > limit or nodes.places_of(t.speed):
            return False
    return result[POPULATION] > HALF_FULL * limit


def _is_boundary_fading(history: Sequence[Result]) -> bool:
    """Return False if the probability of being at the limit falls no faster than 1 / limit.

    This happens in an unstable net, and if a rare, long outage fills the queue to the limit.
    """
    boundary = history[-1].measures.get(BOUNDARY)
    if boundary is None or len(history) < 2:
        return True
    return boundary.low <= max(ROUNDING, MAX_RATIO * history[-2][BOUNDARY])


def _sum_later_changes(values: Sequence[float]) -> float:
    """Continue the last two changes as a geometric series; infinite if they do not shrink."""
    previous = values[-2] - values[-3]
    last = values[-1] - values[-2]
    if not abs(last) < MAX_RATIO * abs(previous) < math.inf:
        return math.inf
    ratio = abs(last / previous)
    return last * ratio / (1 - ratio)


def _extrapolate(history: Sequence[Result], name: str) -> tuple[float, float]:
    """Return the value of a measure and its truncation error, from at least two limits."""
    values = [r[name] for r in history]
    noise = sum(r.measures[name].error or TOLERANCE * abs(r[name]) for r in history[-2:])
    if abs(values[-1] - values[-2]) <= noise < math.inf:
        return values[-1], 0.0
    remainder = _sum_later_changes(values) if len(values) > 2 else math.inf
    if len(values) > 3:
        # With a power-law tail, the sums of the series (Aitken's method) settle much sooner.
        change = abs(values[-1] + remainder - values[-2] - _sum_later_changes(values[:-1]))
        if change < abs(remainder):
            return values[-1] + remainder, 2 * change
    return values[-1], 2 * abs(remainder)


def _estimate_relative_error(history: Sequence[Result]) -> float:
    """Return the largest relative truncation error of the measures and the mean population."""
    if len(history) < 2 or not _is_boundary_fading(history):
        return math.inf
    worst = ROUNDING
    for name in history[-1].measures.keys() - {BOUNDARY}:
        value, error = _extrapolate(history, name)
        if math.isinf(error) or error > abs(value):
            return math.inf
        if error:
            worst = max(worst, error / abs(value))
    return worst


def _build_result(
    model: Model, history: Sequence[Result], limit: int, relative_error: float
) -> Result:
    """Return the last result with truncation errors, and with only the measures of the model."""
    result = history[-1]
    measures: dict[str, Estimate] = {}
    for m in model.measures:
        value, error = _extrapolate(history, m.name)
        estimate = result.measures[m.name]
        if error:
            estimate = replace(estimate, value=value, error=error + (estimate.error or 0.0))
        if error > abs(value) * 10**-DIGITS:
            estimate = replace(estimate, kind="approximate")
        measures[m.name] = estimate
    classes = tuple(
        replace(c, measures={n: v for n, v in c.measures.items() if n in measures})
        for c in result.classes
    )
    record = {"places": _list_open_places(model.net), "limit": limit, "error": relative_error}
    return replace(
        result,
        measures=measures,
        classes=classes,
        details={**result.details, "truncation": [record]},
    )
