"""Exact answers for nets with general clocks at once, as long as at most one of their ages is not
known: stochastic state classes of one dimension (:mod:`spn.solvers.state_classes.state_space`,
:mod:`spn.solvers.state_classes.steady_state`), solved twice, with fewer and more points, for a
stated error.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from fractions import Fraction
from itertools import chain

from spn.core.errors import (
    Diagnostic,
    NotApplicableError,
)
from spn.core.expr.nodes import exact
from spn.core.formatting import count
from spn.core.measure import (
    Delay,
    FiringRate,
    Horizon,
    Measure,
    Passage,
    Primitive,
    Quantile,
    Special,
    TimeAverage,
    primitives,
    value,
)
from spn.core.model import Model
from spn.core.net.model import Immediate, timed_transitions
from spn.core.result import Estimate, RecurrentClass, Result
from spn.solvers import recurrent_classes as ends
from spn.solvers.base import check_choice, check_integer
from spn.solvers.ctmc import queries
from spn.solvers.ctmc import solver as ctmc
from spn.solvers.markov.collocation import rule
from spn.solvers.mrp import solver as mrp
from spn.solvers.mrp.firing_time import Life, life_of
from spn.solvers.state_classes import semi_markov
from spn.solvers.state_classes.semi_markov_space import drawn_anew, general
from spn.solvers.state_classes.state_space import CODE, HELP, AgeClasses, age_classes
from spn.solvers.state_classes.steady_state import MAX_POINTS, AgedClass, AgedRun, aged_run, no_ties
from spn.statespace.space import Floats, Limits

NAME = semi_markov.NAME
COARSE, FINE = 8, 12  # points of a panel
RESOLUTION = 1e-9  # seconds; the grid of clock ages identifies times closer than a tenth of this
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
        transient measures and first passages. "clock-ages" tracks one unknown age, in steady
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
        if self._tries_semi_markov(model):
            try:
                return count(drawn_anew(model.net, limits), "marking")
            except NotApplicableError:
                if not self._tries_clock_ages(model):
                    raise
        found = age_classes(model.net, (), limits)
        no_ties(found, _lives(found))
        return (
            f"{count(len(found.markings), 'marking')}, "
            f"{count(len(found.classes), 'class', 'classes')} of clock ages"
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
    own = chain.from_iterable(mrp.refusals_of(t) for t in timed_transitions(model.net))
    return [*own, *_resets(model), *queries.check_queries(model), *_unanswered(model)]


def _resets(model: Model) -> Iterator[Diagnostic]:
    for t in model.net.transitions:
        if isinstance(t, Immediate) and t.resets:
            message = (
                f"{t.name}, an immediate transition, resets clocks: classes of clock ages do not "
                "follow that"
            )
            yield Diagnostic(code=CODE, message=message, span=t.span, help=HELP)


def _unanswered(model: Model) -> Iterator[Diagnostic]:
    for q in queries.special_queries(model):
        match q:
            case Quantile():
                continue
            case Delay():
                what = "times of tokens"
            case Passage():
                what = "first passages"
            case Horizon():
                what = "values at a time"
        yield Diagnostic(
            code=CODE,
            message=f"{what} are not answered by classes of clock ages",
            span=q.span,
            help=HELP,
        )


def _solve_clock_ages(model: Model, options: StateClassSolver) -> Result:
    """Compute the steady state on two grids, whose difference estimates the error."""
    wanted = dict.fromkeys(
        chain.from_iterable(primitives(m.body, model.net) for m in model.measures)
    )
    lasting = [q for q in queries.special_queries(model) if isinstance(q, Quantile)]
    plain = [p for p in wanted if not isinstance(p, Special)]
    classes = age_classes(
        model.net, [*plain, *queries.required_rewards(lasting, model.net)], options.limits()
    )
    lives = _lives(classes)
    fine, coarse = (
        aged_run(classes, lives, rule(points), options.max_points) for points in (FINE, COARSE)
    )
    rough, known = (_known(classes, run, plain, lasting) for run in (coarse, fine))
    measures = {m.name: _value(m, model, known, rough) for m in model.measures}
    worst = max(
        (
            v.half_width / max(abs(v.value), 1e-3)
            for v in measures.values()
            if v.half_width is not None
        ),
        default=0.0,
    )
    listed = _classes(model, classes, fine)
    unused = [
        f"the option {name} has no effect on the chosen method, {NAME}"
        for name in ("solver", "lump")
        if name in options.changed_options()
    ]
    return Result(
        method=NAME,
        reason=why(model),
        measures=measures,
        residual=fine.residual,
        converged=worst <= ACCURACY,
        classes=listed,
        details={
            "states": len(classes.markings),
            "vanishing": classes.vanishing,
            "classes": len(classes.classes),
            "points": fine.points,
            "solver": "Nyström, dense LU",
        },
        notes=(*_notes(listed, {m: v.value for m, v in measures.items()}, worst), *unused),
    )


def why(model: Model) -> str:
    """Why this method, in one line."""
    names = [t.name for t in general(model.net)]
    shown = ", ".join(names[:4]) + (f" and {len(names) - 4} more" if len(names) > 4 else "")
    return f"general clocks at once ({shown}), one unknown age at a time: state classes"


def _lives(a: AgeClasses) -> list[Life | None]:
    """The lives of the clocks, None where they never run."""
    for t, speed in zip(a.general, a.speed, strict=True):
        if float(t.distribution.quantile(0.99)) * float(mrp.clock_of(t).scale) < RESOLUTION * speed:
            message = (
                f"the delay of {t.name} is almost always below {RESOLUTION:g} s, the time "
                "resolution of state classes"
            )
            raise NotApplicableError(Diagnostic(code=CODE, message=message, span=t.span, help=HELP))
    return [
        life_of(t.distribution, Fraction(exact(mrp.clock_of(t).scale)) / Fraction(exact(float(v))))
        if v > 0
        else None
        for t, v in zip(a.general, a.speed, strict=True)
    ]


def _mean(a: AgeClasses, p: Primitive, pi: Floats, expiries: Floats) -> float:
    found = ctmc.average(a.flowing[p], pi)
    if p in a.completing:
        found += sum(
            ctmc.average(own, ends) for own, ends in zip(a.completing[p], expiries, strict=True)
        )
    return found


def _known(
    a: AgeClasses, run: AgedRun, plain: Sequence[Primitive], lasting: Sequence[Quantile]
) -> dict[Primitive, float]:
    pi, expiries = run.pi(), run.expiries()
    known = {p: _mean(a, p, pi, expiries) for p in plain}
    for q in lasting:
        weights = pi
        if q.given is not None:
            firing = FiringRate(q.given)
            weights = pi * a.flowing[firing] + (expiries * a.completing[firing]).sum(axis=0)
        known[q] = queries.quantile_of(a.flowing[TimeAverage(q.value)], weights, float(q.level))
    return known


def _value(
    m: Measure, model: Model, known: dict[Primitive, float], rough: dict[Primitive, float]
) -> Estimate:
    best, other = value(m.body, model.net, known), value(m.body, model.net, rough)
    return Estimate(
        value=best, half_width=mrp.apart(best, other), unit=m.unit, unit_factor=float(m.unit_factor)
    )


def _classes(model: Model, a: AgeClasses, run: AgedRun) -> tuple[RecurrentClass, ...]:
    """The recurrent classes, where there are several or one of them is absorbing."""
    found = tuple(_class(model, a, c) for c in run.classes)
    return ends.merge_equivalent(
        found, lambda k: ends.marking_set(a.markings[run.classes[k].pi > 0])
    )


def _class(model: Model, a: AgeClasses, c: AgedClass) -> RecurrentClass:
    visited = [int(i) for i in (c.pi > 0).nonzero()[0]]
    lasting = [
        m
        for m in model.measures
        if not any(isinstance(p, Special) for p in primitives(m.body, model.net))
    ]
    known = {
        p: _mean(a, p, c.pi, c.expiries)
        for p in dict.fromkeys(chain.from_iterable(primitives(m.body, model.net) for m in lasting))
    }
    row = a.markings[visited[0]].tolist()
    return RecurrentClass(
        probability=c.probability,
        size=len(visited),
        kind="dead" if visited[0] in a.dead else "stuck" if visited[0] in a.stuck else "recurrent",
        marking={p.name: int(k) for p, k in zip(model.net.places, row, strict=True) if k},
        measures={m.name: value(m.body, model.net, known) for m in lasting},
    )


def _notes(
    classes: Sequence[RecurrentClass], found: dict[str, float], worst: float
) -> Iterator[str]:
    yield from ctmc.undefined_notes(found)
    yield from ends.notes(classes)
    if worst > ACCURACY:
        yield f"not converged: figures by {COARSE} and {FINE} points a panel differ by {worst:.1e}"
