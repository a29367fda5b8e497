"""Exact answers for nets with general clocks at once, as long as at most one of their ages is not
known: stochastic state classes of one dimension (:mod:`spn.solvers.state_classes.state_space`,
:mod:`spn.solvers.state_classes.steady_state`), solved twice, with fewer and more points, for a
stated error.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass
from fractions import Fraction
from itertools import chain

from spn.core.errors import AnalysisError, Diagnostic, make_error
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
from spn.core.provenance import provenance
from spn.core.result import Estimate, RecurrentClass, Result
from spn.solvers import recurrent_classes as ends
from spn.solvers.ctmc import queries
from spn.solvers.ctmc import solver as ctmc
from spn.solvers.markov.collocation import rule
from spn.solvers.mrp import solver as mrp
from spn.solvers.mrp.firing_time import Life, life_of
from spn.solvers.state_classes.semi_markov_space import general
from spn.solvers.state_classes.state_space import CODE, HELP, AgeClasses, age_classes
from spn.solvers.state_classes.steady_state import MAX_POINTS, AgedClass, AgedRun, aged_run, no_ties
from spn.statespace.space import Floats, Limits

NAME = "state-classes"
COARSE, FINE = 8, 12  # points of a panel
RESOLUTION = 1e-9  # seconds; the grid of clock ages identifies times closer than a tenth of this
ACCURACY = 1e-6  # relative, beyond which a value has not converged


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """``max_states`` counts the markings explored, ``max_points`` the states of the finite chain:
    markings, clocks and points of an age.
    """

    max_states: int = 100_000
    max_points: int = MAX_POINTS

    def __post_init__(self) -> None:
        for name, given in (("max_states", self.max_states), ("max_points", self.max_points)):
            if isinstance(given, bool) or not isinstance(given, int) or given < 1:
                raise make_error(
                    AnalysisError, "E0617", f"{name} is {given!r}; it is an integer from 1 on"
                )


def may(model: Model) -> list[Diagnostic]:
    """Why the method does not apply, as far as shows without the state space; each reason with its
    place in the text.
    """
    own = chain.from_iterable(mrp.refusals_of(t) for t in timed_transitions(model.net))
    return [*own, *_resets(model), *queries.refusals(model), *_unanswered(model)]


def _resets(model: Model) -> Iterator[Diagnostic]:
    for t in model.net.transitions:
        if isinstance(t, Immediate) and t.resets:
            message = (
                f"{t.name}, an immediate transition, resets clocks: classes of clock ages do not "
                "follow that"
            )
            yield Diagnostic(code=CODE, message=message, span=t.span, help=HELP)


def _unanswered(model: Model) -> Iterator[Diagnostic]:
    for q in queries.asked(model):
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


def look(model: Model, limits: Limits) -> str:
    """How many classes of clock ages there are. AnalysisError with what shows only when they are
    explored: more than one unknown age.
    """
    found = age_classes(model.net, (), limits)
    no_ties(found, _lives(found))
    return (
        f"{count(len(found.markings), 'marking')}, "
        f"{count(len(found.classes), 'class', 'classes')} of clock ages"
    )


def compute(model: Model, options: Options | None = None, *, reason: str = "") -> Result:
    """The long-run values of all measures, with the error estimated for each.

    Raises AnalysisError where the method does not apply (more than one unknown age at once among
    the reasons), the net is unbounded, or a limit is reached; SemanticsError where the net means
    nothing.
    """
    began = time.perf_counter()
    options = options or Options()
    refused = may(model)
    if refused:
        raise AnalysisError(*refused)
    wanted = dict.fromkeys(
        chain.from_iterable(primitives(m.body, model.net) for m in model.measures)
    )
    lasting = [q for q in queries.asked(model) if isinstance(q, Quantile)]
    plain = [p for p in wanted if not isinstance(p, Special)]
    classes = age_classes(
        model.net, [*plain, *queries.needed(lasting, model.net)], Limits(states=options.max_states)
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
    return Result(
        method=NAME,
        reason=reason or why(model),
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
        notes=tuple(_notes(listed, {m: v.value for m, v in measures.items()}, worst)),
        seconds=time.perf_counter() - began,
        provenance=provenance(model, {"method": NAME, **asdict(options)}),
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
            raise AnalysisError(Diagnostic(code=CODE, message=message, span=t.span, help=HELP))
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
    return ends.listed(found, lambda k: ends.distinct(a.markings[run.classes[k].pi > 0]))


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
    yield from ctmc.undefined(found)
    yield from ends.notes(classes)
    if worst > ACCURACY:
        yield f"not converged: figures by {COARSE} and {FINE} points a panel differ by {worst:.1e}"
