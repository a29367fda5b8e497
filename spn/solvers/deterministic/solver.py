"""The deterministic method, for delays that take finitely many values.

A state is a marking with the remaining work of every clock. Without random choices, the schedule
ends in a cycle, and long-run values are averages over its period. Otherwise the states form a
finite embedded Markov chain, and values are time averages over its closed classes. Marked graphs
have a fast path, :mod:`spn.solvers.deterministic.max_plus`.
"""

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from fractions import Fraction
from itertools import chain

from spn.core.errors import AnalysisError, Diagnostic, NotApplicableError, make_error
from spn.core.expr.evaluate import UndefinedError
from spn.core.expr.nodes import Atom, Exact, Node, exact, places_of
from spn.core.failures import drop_measures
from spn.core.formatting import count, format_fractions
from spn.core.grouping import sum_pairs
from spn.core.measure import (
    Delay,
    FiringRate,
    Horizon,
    LinkRate,
    Measure,
    Passage,
    Quantile,
    Reward,
    RunningClocks,
    Special,
    TimeAverage,
    list_rewards,
    measure_rewards,
    ratio,
    select_averages,
)
from spn.core.measure import value as value_of
from spn.core.model import Model
from spn.core.net import semantics
from spn.core.net.model import Marking, Timed, name_tokens, timed_transitions
from spn.core.note import Note
from spn.core.result import Estimate, RecurrentClass, Result
from spn.routes.jobs.delays import is_mean
from spn.solvers.base import Solver, check_choice, check_integer
from spn.solvers.ctmc import queries
from spn.solvers.deterministic import max_plus
from spn.solvers.deterministic.rational_measures import (
    deduplicate,
    exact_value,
    fraction_text,
    rational,
)
from spn.statespace.growth import find_limit, note_growth, set_limit
from spn.statespace.space import Limits
lazy from spn.core.net.zero_time import zero_time_loop
lazy from spn.solvers.deterministic.state_graph import (
    Class,
    Graph,
    Weight,
    average,
    classes,
    explore,
    find_period,
    length,
    state_limit_error,
)
lazy from spn.solvers.deterministic.steps import ONE, TANGIBLE, ZERO, TooManyStatesError
lazy from spn.solvers.deterministic.transient import (
    TooManyVisitsError,
    accumulated_reward,
    first_passage,
    mean_passage,
    reward_at,
)
lazy from spn.solvers.deterministic.unboundedness import Growth

NAME = max_plus.NAME


@dataclass(frozen=True, kw_only=True)
class DeterministicSolver(Solver):
    """Exact solution, in fractions, of nets whose delays take finitely many values.

    Parameters
    ----------
    max_states : int
        Limit on the states (markings with remaining times) of a schedule, including those in
        which no time passes.
    algorithm : {"auto", "max-plus", "schedule"}
        "max-plus" finds throughputs and utilisations of marked graphs by Howard's algorithm.
        "schedule" enumerates states until they repeat. "auto" prefers the former.
    """

    name = NAME
    title = "periodic schedules of constant or discrete delays, in rational arithmetic"

    max_states: int = 200_000
    algorithm: str = "auto"

    def __post_init__(self) -> None:
        check_integer("max_states", self.max_states)
        check_choice("algorithm", self.algorithm, ("auto", "max-plus", "schedule"))

    def _uses_max_plus(self, model: Model) -> bool:
        if self.algorithm == "auto":
            return not max_plus.check(model)
        return self.algorithm == "max-plus"

    def _check(self, model: Model) -> list[Diagnostic]:
        return max_plus.check(model) if self._uses_max_plus(model) else _check_schedule(model)

    def estimate_cost(self, model: Model, limits: Limits) -> str:
        """Describe the work of the max-plus or schedule algorithm, whichever applies."""
        if self._uses_max_plus(model):
            return f"{count(len(model.net.transitions), 'transition')}, no markings"
        return "markings with remaining times, until they repeat"

    def _compute(self, model: Model) -> Result:
        if self._uses_max_plus(model):
            return max_plus.compute(model)
        return _solve_schedule(model, self)


def _check_schedule(model: Model) -> list[Diagnostic]:
    """Return the reasons why the schedule cannot be enumerated."""
    own = chain.from_iterable(check_transition(t) for t in timed_transitions(model.net))
    return [*deduplicate(own), *queries.check_queries(model), *_check_queries(model)]


def check_transition(t: Timed) -> Iterator[Diagnostic]:
    """Yield a diagnostic if a delay does not take finitely many values."""
    if t.distribution.atoms() is None:
        yield Diagnostic(
            code="E0670",
            message=f"the delay of {t.name} is {t.distribution.describe()}: a schedule requires "
            "constant or discrete delays",
            span=t.delay_span,
            help="use a constant or an empirical distribution, expand it into phases (--method "
            "phase-type), or simulate",
        )


def _check_queries(model: Model) -> Iterator[Diagnostic]:
    for q in queries.special_queries(model):
        if isinstance(q, Delay) and not is_mean(q):
            yield Diagnostic(
                code="E0672",
                message=f"a schedule does not determine how the time from {q.describe_ends()} "
                "is distributed",
                span=q.span,
                help="measure its mean, or simulate",
            )
        if (
            isinstance(q, Horizon)
            and q.start is None
            and isinstance(q.measure, Atom)
            and _is_throughput(q, model)
        ):
            yield Diagnostic(
                code="E0672",
                message="instantaneous throughput is undefined when firing times are deterministic",
                span=q.span,
                help="average over an interval, or measure the total number of firings",
            )


def _is_throughput(q: Horizon, model: Model) -> bool:
    return any(isinstance(p, FiringRate) for p in ratio(q.measure, model.net).numerators)


def _solve_schedule(model: Model, options: DeterministicSolver) -> Result:
    """Enumerate the schedule until it repeats, and evaluate the measures on it."""
    try:
        graph = explore(model.net, options.max_states, growing=not queries.special_queries(model))
    except TooManyStatesError as error:
        raise state_limit_error(model.net, error, options.max_states) from None
    limits = _find_limits(model, graph.growth) if graph.growth else {}
    solution = _Solution(drop_measures(model, limits), graph)
    measures = {}
    for m in model.measures:
        if m.name in limits:
            blank = Estimate(value=math.nan, unit=m.unit, unit_factor=float(m.unit_factor))
            measures[m.name] = set_limit(blank, limits[m.name])
        else:
            measures[m.name] = solution.estimate(m)
    growth = [note_growth(model.net, list(graph.growth.more), limits)] if graph.growth else []
    return Result(
        method=NAME,
        reason=solution.reason(),
        measures=measures,
        classes=solution.recurrent_classes(),
        details=solution.details(),
        notes=(*growth, *solution.notes()),
    )


def _find_limits(model: Model, growth: Growth) -> dict[str, float]:
    """Return the values of the measures that read a growing place, or raise E0695."""
    limits = {}
    for m in model.measures:
        rewards = measure_rewards(m.body, model.net)
        read = (places_of(p.value) for p in rewards if isinstance(p, TimeAverage | FiringRate))
        if all(places.isdisjoint(growth.more) for places in read):
            continue
        limit = find_limit(m.body, model.net, growth.more)
        if limit is None or math.isnan(limit):
            message = (
                f"measure {m.name} has no known long-run value: {_describe_growth(growth, model)}"
            )
            help = "make the net stable, or use a transient measure"
            raise make_error(AnalysisError, "E0695", message, span=m.span, help=help)
        limits[m.name] = limit
    return limits


def _describe_growth(growth: Growth, model: Model) -> str:
    per = "time unit" if model.unitless else "second"
    return "tokens accumulate in " + " and ".join(
        f"{name} ({k:.6g} a {per})" for name, k in growth.more.items()
    )


class _Solution:
    """The values of all rewards, per closed class and overall."""

    def __init__(self, model: Model, graph: Graph) -> None:
        self.model = model
        self.graph = graph
        self.cache: dict[tuple[Node, Marking], Fraction] = {}
        self.running = {t.name: k for k, t in enumerate(timed_transitions(model.net))}
        self.classes = classes(graph)
        for c in self.classes:
            self._check_time_passes(c)
        requested = list_rewards(model.measures, model.net)
        self.steady = [p for p in requested if not isinstance(p, Special)]
        self.inside = [{p: self._average(c, p) for p in self.steady} for c in self.classes]
        self.values: dict[Reward, Weight] = {
            p: self._mix([own[p] for own in self.inside]) for p in self.steady
        }
        self.bounds: dict[Reward, float] = {}  # of absolute errors
        for q in requested:
            if isinstance(q, Special):
                self.values[q] = self._special(q)

    def _check_time_passes(self, c: Class) -> None:
        """Raise if a class is a zero-time loop."""
        g = self.graph
        if g.after[c.states[0]].wait is not None and not length(g, c):
            fired = [b.fired for i in c.states for b in g.after[i].branches if b.fired is not None]
            raise zero_time_loop(self.model.net, g.states[c.states[0]].marking, fired, math.nan)

    # --- rewards

    def _expression(self, node: Node, m: Marking) -> Fraction:
        key = node, m
        if key not in self.cache:
            try:
                value: Exact = exact(semantics.value(self.graph.steps.rules, node, m))
            except UndefinedError:
                value = math.nan
            if not isinstance(value, Fraction):
                raise _undefined_error(self.model, node, m)
            self.cache[key] = value
        return self.cache[key]

    def rate(self, p: Reward) -> Callable[[int], Fraction] | None:
        """Return the rate reward as a function of the state, or None."""
        states = self.graph.states
        after = self.graph.after
        match p:
            case TimeAverage(value=v):
                return lambda i: self._expression(v, states[i].marking)
            case RunningClocks(transition=t):
                return lambda i: Fraction(len(states[i].clocks[self.running[t]].running))
            case LinkRate(link=name):
                return lambda i: after[i].used.get(name, ZERO)
        return None

    def firing(self, p: Reward) -> Callable[[int, int], Fraction] | None:
        """Return the impulse reward as a function of state and transition, or None."""
        if not isinstance(p, FiringRate):
            return None
        number = self.graph.steps.number[p.transition]
        node = p.value
        return lambda i, fired: (
            self._expression(node, self.graph.states[i].marking) if fired == number else ZERO
        )

    def _average(self, c: Class, p: Reward) -> Weight:
        return average(self.graph, c, self.rate(p), self.firing(p))

    def _mix(self, values: Sequence[Weight]) -> Weight:
        total: Weight = ZERO
        for c, v in zip(self.classes, values, strict=True):
            total = total + c.probability * v
        return total

    def _special(self, q: Special) -> Weight:
        try:
            match q:
                case Horizon():
                    return self._at_times(q)
                case Passage():
                    return self._passage(q)
                case Quantile():
                    return self._quantile(q)
        except TooManyVisitsError:
            message = "reaching the requested time takes too many firings"
            raise make_error(
                NotApplicableError,
                "E0672",
                message,
                span=q.span,
                help="use a steady-state measure, or simulate",
            ) from None
        raise AssertionError("excluded by the applicability check")

    def _at_times(self, q: Horizon) -> Fraction:
        (p,) = ratio(q.measure, self.model.net).numerators
        end = rational(q.end)
        rate = self.rate(p)
        if q.start is None:
            assert rate is not None
            return reward_at(self.graph, end, rate)
        start = rational(q.start)
        total = accumulated_reward(self.graph, start, end, rate, self.firing(p))
        return total if q.total else total / (end - start)

    def _passage(self, q: Passage) -> Weight:
        g = self.graph
        holds = [
            s.kind == TANGIBLE and self._expression(q.condition, s.marking) != 0 for s in g.states
        ]
        if q.within is not None:
            met = first_passage(g, holds, rational(q.within))
            self.bounds[q] = float(met.truncated)
            return met.within(rational(q.within))
        if q.quantile is None:
            return mean_passage(g, holds)
        time = first_passage(g, holds).quantile(rational(q.quantile))
        return math.inf if time is None else time

    def _quantile(self, q: Quantile) -> Weight:
        """Return a steady-state quantile, weighted by time or by firings."""
        shares = sum_pairs(
            (v, c.probability * w) for c in self.classes for v, w in self._weights(c, q)
        )
        total: Weight = sum(shares.values(), ZERO)
        reached: Weight = ZERO
        for v in sorted(shares):
            reached = reached + shares[v]
            if reached >= q.level * total:
                return v
        return math.nan

    def _weights(self, c: Class, q: Quantile) -> Iterator[tuple[Fraction, Weight]]:
        g = self.graph
        if g.after[c.states[0]].wait is None:
            if q.given is None:
                yield self._expression(q.value, g.states[c.states[0]].marking), ONE
            return
        time = length(g, c)
        number = None if q.given is None else g.steps.number[q.given]
        for i, v in zip(c.states, c.visits, strict=True):
            step = g.after[i]
            share = (
                step.wait or ZERO
                if number is None
                else sum((b.probability for b in step.branches if b.fired == number), ZERO)
            )
            if share:
                yield self._expression(q.value, g.states[i].marking), v * share / time

    # --- results

    def estimate(self, m: Measure) -> Estimate:
        fraction = exact_value(m.body, self.model.net, self.values)
        floats = {p: float(v) for p, v in self.values.items()}
        value = value_of(m.body, self.model.net, floats) if fraction is None else float(fraction)
        error = None
        if fraction is None or any(map(self.bounds.get, measure_rewards(m.body, self.model.net))):
            error = queries.propagate_error(m, self.model.net, floats, {}, self.bounds)
        factor = m.unit_factor
        note = "" if fraction is None or error else fraction_text(fraction / rational(factor))
        return Estimate(value=value, error=error, unit=m.unit, unit_factor=float(factor), note=note)

    def recurrent_classes(self) -> tuple[RecurrentClass, ...]:
        kinds = [self._kind(c) for c in self.classes]
        if len(kinds) == 1 and kinds[0] == "recurrent":
            return ()
        steady = select_averages(self.model.measures, self.model.net)
        net = self.model.net
        return tuple(
            RecurrentClass(
                probability=float(c.probability),
                size=sum(self.graph.states[i].kind == TANGIBLE for i in c.states),
                kind=kind,
                marking=name_tokens(net, self._member(c)),
                measures={
                    m.name: value_of(m.body, net, {p: float(v) for p, v in own.items()})
                    for m in steady
                },
            )
            for c, kind, own in zip(self.classes, kinds, self.inside, strict=True)
        )

    def _member(self, c: Class) -> Marking:
        return next(
            self.graph.states[i].marking for i in c.states if self.graph.states[i].kind == TANGIBLE
        )

    def _kind(self, c: Class) -> str:
        if self.graph.after[c.states[0]].wait is not None:
            return "recurrent"
        return (
            "dead"
            if semantics.is_dead(self.graph.steps.rules, self.graph.states[c.states[0]].marking)
            else "stuck"
        )

    def reason(self) -> str:
        if all(t.distribution.family == "det" for t in timed_transitions(self.model.net)):
            return "all delays are constant, and the schedule repeats"
        return "all delays have finitely many values"

    def details(self) -> Mapping[str, object]:
        g = self.graph
        details: dict[str, object] = {"states": g.tangible, "changes": len(g.states) - g.tangible}
        periodicity = find_period(g) if g.growth is None else None
        if periodicity is not None:
            start, period = periodicity
            details |= (
                {"transient": float(start)}
                if period is None
                else {"period": float(period), "transient": float(start)}
            )
        forks = sum(len(t) > 1 for t in g.targets)
        if forks:
            details["forks"] = forks
        details["arithmetic"] = "rational" if self._rational() else "double precision"
        values = {
            m.name: exact_value(m.body, self.model.net, self.values) for m in self.model.measures
        }
        details["exact"] = format_fractions(values)
        return details

    def _rational(self) -> bool:
        return all(c.exact for c in self.classes)

    def notes(self) -> Iterator[Note]:
        g = self.graph
        periodicity = find_period(g) if g.growth is None else None
        if periodicity is not None and periodicity[1] is not None:
            period, start = (_seconds(x, self.model) for x in (periodicity[1], periodicity[0]))
            yield Note(
                f"the schedule repeats every {period}, from {start} on; long-run values are "
                "averages over that time"
            )
        if len(self.classes) > 1:
            yield Note(
                f"{len(self.classes)} closed classes: values are weighted by their absorption "
                "probabilities"
            )
        if g.steps.rounded:
            yield Note(
                "a quantity is irrational (a root, a logarithm): it was rounded to 17 digits"
            )


def _seconds(t: Weight, model: Model) -> str:
    return f"{float(t):.10g}{'' if model.unitless else ' s'}"


def _undefined_error(model: Model, node: Node, m: Marking) -> Exception:
    marking = semantics.marking_text(model.net, m)
    message = f"an expression of a measure has no finite value in marking {marking}"
    return make_error(
        NotApplicableError,
        "E0672",
        message,
        span=getattr(node, "span", None),
        help="exclude the marking by a condition, or simulate",
    )
