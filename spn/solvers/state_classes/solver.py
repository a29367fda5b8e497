"""The state-class method, for concurrent general clocks.

If every firing resamples all general clocks, the net is solved as a semi-Markov process. Otherwise
one unknown clock age is tracked (:mod:`spn.solvers.state_classes.state_space`).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from fractions import Fraction
from itertools import chain

from spn.core.arrays import Floats
from spn.core.distributions.base import Distribution
from spn.core.distributions.leaves import leaves
from spn.core.errors import Diagnostic, NotApplicableError
from spn.core.expr.nodes import exact
from spn.core.formatting import count
from spn.core.measure import (
    Delay,
    FiringRate,
    Horizon,
    Measure,
    Passage,
    Quantile,
    Reward,
    Special,
    TimeAverage,
    measure_rewards,
    value,
)
from spn.core.model import Model
from spn.core.net.model import Immediate, timed_transitions
from spn.core.result import Estimate, RecurrentClass, Result
from spn.solvers import recurrent_classes as ends
from spn.solvers.base import check_choice, check_integer, unused_option_note
from spn.solvers.ctmc import queries
from spn.solvers.ctmc import solver as ctmc
from spn.solvers.markov.collocation import rule
from spn.solvers.mrp import solver as mrp
from spn.solvers.mrp.firing_time import FiringTime, firing_time
from spn.solvers.state_classes import semi_markov
from spn.solvers.state_classes.semi_markov_space import count_markings, non_exponential
from spn.solvers.state_classes.state_space import CODE, HELP, AgeClasses, age_classes
from spn.solvers.state_classes.steady_state import (
    BEYOND,
    MAX_POINTS,
    ClassSolution,
    SteadyState,
    check_ties,
    solve_steady_state,
)
from spn.statespace.space import Limits

NAME = semi_markov.NAME
# points of a panel
COARSE = 8
FINE = 12
RESOLUTION = 1e-9  # seconds; the grid of clock ages identifies times closer than a tenth of this
FLOOR = 1e-14  # absolute error of a probability
ACCURACY = 1e-6  # relative, beyond which a value has not converged


@dataclass(frozen=True, kw_only=True)
class StateClassSolver(ctmc.ChainSolver):
    """Exact solution of nets with concurrent general clocks and one unknown age at most.

    Parameters
    ----------
    max_states : int
        Limit on the number of markings.
    max_points : int
        Limit on the discretised chain, whose states are a marking, clocks and a grid point.
    algorithm : {"auto", "semi-markov", "clock-ages"}
        "semi-markov" requires that every firing resamples all general clocks, and also computes
        mean first-passage times. "clock-ages" tracks one unknown age, in steady
        state only. "auto" tries them in this order.
    tolerance, max_memory, solver
        See :class:`~spn.solvers.CTMCSolver`. "clock-ages" always uses dense LU factorisation.
    """

    name = NAME
    title = "general clocks at once, of which at most one age is unknown at a time"

    max_states: int = 100_000
    max_points: int = MAX_POINTS
    algorithm: str = "auto"

    def __post_init__(self) -> None:
        super().__post_init__()
        check_integer("max_points", self.max_points)
        check_choice("algorithm", self.algorithm, ("auto", "semi-markov", "clock-ages"))

    def _tries_semi_markov(self, model: Model) -> bool:
        return self.algorithm != "clock-ages" and not semi_markov.check(model)

    def _tries_clock_ages(self, model: Model) -> bool:
        return self.algorithm != "semi-markov" and not _check_clock_ages(model)

    def _check(self, model: Model) -> list[Diagnostic]:
        if self.algorithm == "semi-markov":
            return semi_markov.check(model)
        return [] if self._tries_semi_markov(model) else _check_clock_ages(model)

    def estimate_cost(self, model: Model, limits: Limits) -> str:
        """Count the markings of a semi-Markov net, or else the classes of clock ages."""
        if self._tries_semi_markov(model):
            try:
                return count(count_markings(model.net, limits), "marking")
            except NotApplicableError:
                if not self._tries_clock_ages(model):
                    raise
        classes = age_classes(model.net, (), limits)
        check_ties(classes, _firing_times(classes))
        return (
            f"{count(len(classes.markings), 'marking')}, "
            f"{count(len(classes.classes), 'class', 'classes')} of clock ages"
        )

    def _compute(self, model: Model) -> Result:
        if self._tries_semi_markov(model):
            try:
                return semi_markov.compute(model, self)
            except NotApplicableError:
                if not self._tries_clock_ages(model):
                    raise
        return _solve_clock_ages(model, self)


def _check_clock_ages(model: Model) -> list[Diagnostic]:
    """Return the structural reasons why clock ages cannot be tracked."""
    own = chain.from_iterable(mrp.check_transition(t) for t in timed_transitions(model.net))
    return [*own, *_check_resets(model), *queries.check_queries(model), *_check_queries(model)]


def _check_resets(model: Model) -> Iterator[Diagnostic]:
    for t in model.net.transitions:
        if isinstance(t, Immediate) and t.resets:
            message = (
                f"{t.name}, an immediate transition, resets clocks: classes of clock ages do not "
                "follow that"
            )
            yield Diagnostic(code=CODE, message=message, span=t.span, help=HELP)


def _check_queries(model: Model) -> Iterator[Diagnostic]:
    for q in queries.special_queries(model):
        match q:
            case Quantile():
                continue
            case Delay():
                what = "token delays"
            case Passage():
                what = "first passages"
            case Horizon():
                what = "transient measures"
        yield Diagnostic(
            code=CODE,
            message=f"{what} are not supported by state classes",
            span=q.span,
            help=HELP,
        )


def _solve_clock_ages(model: Model, options: StateClassSolver) -> Result:
    """Compute the steady state on two grids, whose difference estimates the error."""
    requested = dict.fromkeys(
        chain.from_iterable(measure_rewards(m.body, model.net) for m in model.measures)
    )
    steady = [q for q in queries.special_queries(model) if isinstance(q, Quantile)]
    plain = [p for p in requested if not isinstance(p, Special)]
    classes = age_classes(
        model.net, [*plain, *queries.required_rewards(steady, model.net)], options.limits()
    )
    firing_times = _firing_times(classes)
    fine, coarse = (
        solve_steady_state(classes, firing_times, rule(points), options.max_points)
        for points in (FINE, COARSE)
    )
    coarse_values, values = (_reward_values(classes, run, plain, steady) for run in (coarse, fine))
    bounds: dict[Reward, float] = {p: _rounding(classes, p, fine.expiries()) for p in plain}
    measures = {m.name: _value(m, model, values, coarse_values, bounds) for m in model.measures}
    worst = max(
        (v.error / max(abs(v.value), 1e-3) for v in measures.values() if v.error is not None),
        default=0.0,
    )
    worst = max(worst, fine.residual)  # Both grids can lose the same probability.
    recurrent = _classes(model, classes, fine)
    unused = [] if options.solver == "auto" else [unused_option_note("solver", NAME)]
    return Result(
        method=NAME,
        reason=_reason(model),
        measures=measures,
        residual=fine.residual,
        converged=worst <= ACCURACY,
        classes=recurrent,
        details={
            "states": len(classes.markings),
            "vanishing": classes.vanishing,
            "classes": len(classes.classes),
            "points": fine.points,
            "solver": "Nyström, dense LU",
        },
        notes=(*_notes(recurrent, worst), *unused),
    )


def _reason(model: Model) -> str:
    """Explain in one line why the method applies."""
    names = [t.name for t in non_exponential(model.net)]
    listing = ", ".join(names[:4]) + (f" and {len(names) - 4} more" if len(names) > 4 else "")
    return f"general clocks at once ({listing}), one unknown age at a time: state classes"


def _firing_times(a: AgeClasses) -> list[FiringTime | None]:
    """Return the firing time of each general transition, or None if it never runs."""
    for t, speed in zip(a.general, a.speed, strict=True):
        if reason := speed and _check_delay(t.distribution, float(mrp.clock_of(t).scale) / speed):
            message = f"the delay of {t.name} {reason}"
            raise NotApplicableError(Diagnostic(code=CODE, message=message, span=t.span, help=HELP))
    return [
        firing_time(
            t.distribution, Fraction(exact(mrp.clock_of(t).scale)) / Fraction(exact(float(v)))
        )
        if v > 0
        else None
        for t, v in zip(a.general, a.speed, strict=True)
    ]


def _check_delay(distribution: Distribution, factor: float) -> str:
    """Return why a grid of ages cannot represent `factor` times a distribution, or ""."""
    for leaf in leaves(distribution):
        atoms = leaf.distribution.atoms()
        short = min(v for v, _ in atoms) if atoms else float(leaf.distribution.quantile(0.99))
        if factor * (leaf.shift + leaf.scale * short) < RESOLUTION:
            return f"can be below {RESOLUTION:g} s, the time resolution of state classes"
    if BEYOND * float(distribution.quantile(1 - BEYOND)) > ACCURACY * distribution.mean():
        return "has a tail that is too heavy for a grid of clock ages"
    return ""


def _mean(a: AgeClasses, p: Reward, pi: Floats, expiries: Floats) -> float:
    mean = ctmc.average(a.flowing[p], pi)
    if p in a.completing:
        mean += sum(
            ctmc.average(own, ends) for own, ends in zip(a.completing[p], expiries, strict=True)
        )
    return mean


def _rounding(a: AgeClasses, p: Reward, expiries: Floats) -> float:
    """Bound the error of a mean. Probabilities come from differences, so their error is absolute."""
    return queries.bound_error(a.flowing[p], FLOOR) + (
        queries.bound_error(a.completing[p], FLOOR * float(expiries.sum()))
        if p in a.completing
        else 0.0
    )


def _reward_values(
    a: AgeClasses, run: SteadyState, plain: Sequence[Reward], steady: Sequence[Quantile]
) -> dict[Reward, float]:
    pi = run.pi()
    expiries = run.expiries()
    values = {p: _mean(a, p, pi, expiries) for p in plain}
    for q in steady:
        weights = pi
        if q.given is not None:
            firing = FiringRate(q.given)
            weights = pi * a.flowing[firing] + (expiries * a.completing[firing]).sum(axis=0)
        values[q] = queries.quantile_of(a.flowing[TimeAverage(q.value)], weights, q.level)
    return values


def _value(
    m: Measure,
    model: Model,
    values: dict[Reward, float],
    coarse_values: dict[Reward, float],
    bounds: dict[Reward, float],
) -> Estimate:
    best = value(m.body, model.net, values)
    other = value(m.body, model.net, coarse_values)
    rounding = queries.propagate_error(m, model.net, values, {}, bounds)
    error = mrp.absolute_difference(best, other)
    return Estimate(
        value=best,
        error=(error or 0.0) + rounding if rounding else error,
        unit=m.unit,
        unit_factor=float(m.unit_factor),
    )


def _classes(model: Model, a: AgeClasses, run: SteadyState) -> tuple[RecurrentClass, ...]:
    """Return the distinct recurrent classes, or () for a single non-absorbing one."""
    classes = tuple(_class(model, a, c) for c in run.classes)
    return ends.merge_equivalent(
        classes, lambda k: ends.marking_set(a.markings[run.classes[k].pi > 0])
    )


def _class(model: Model, a: AgeClasses, c: ClassSolution) -> RecurrentClass:
    visited = [int(i) for i in (c.pi > 0).nonzero()[0]]
    steady = [
        m
        for m in model.measures
        if not any(isinstance(p, Special) for p in measure_rewards(m.body, model.net))
    ]
    values = {
        p: _mean(a, p, c.pi, c.expiries)
        for p in dict.fromkeys(
            chain.from_iterable(measure_rewards(m.body, model.net) for m in steady)
        )
    }
    row = a.markings[visited[0]].tolist()
    if visited[0] in a.dead:
        kind = "dead"
    elif visited[0] in a.stuck:
        kind = "stuck"
    else:
        kind = "recurrent"
    return RecurrentClass(
        probability=c.probability,
        size=len(visited),
        kind=kind,
        marking={p.name: int(k) for p, k in zip(model.net.places, row, strict=True) if k},
        measures={m.name: value(m.body, model.net, values) for m in steady},
    )


def _notes(classes: Sequence[RecurrentClass], worst: float) -> Iterator[str]:
    yield from ends.notes(classes)
    if worst > ACCURACY:
        yield (
            f"not converged: values with {COARSE} and {FINE} points per panel differ by {worst:.1e}"
        )
