"""Exact answers for nets with one clock at a time that is neither exponential nor phase-type: DSPNs
and Markov regenerative nets.

That at most one is alive at a time shows only while the state space is built. Phase-type
distributions beside it are expanded exactly.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from fractions import Fraction
from itertools import chain

from spn.core.errors import (
    AnalysisError,
    Diagnostic,
    SpnError,
    make_error,
)
from spn.core.expr.nodes import Node, constant, exact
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
    ratio,
    value,
)
from spn.core.model import Model
from spn.core.net.absorbing import make_absorbing
from spn.core.net.general_clock import (
    GeneralClockNet,
    extract_general_clocks,
    general_transitions,
    repeats,
)
from spn.core.net.model import Net, Timed, timed_transitions
from spn.core.net.phase_expansion import skeleton
from spn.core.result import Estimate, RecurrentClass, Result
from spn.solvers import recurrent_classes
from spn.solvers.ctmc import queries
from spn.solvers.ctmc import solver as ctmc
from spn.solvers.markov.transient import StiffnessError
from spn.solvers.mrp import variable_speed
from spn.solvers.mrp.first_passage import mean_passage
from spn.solvers.mrp.preemptive_repeat import Endless
from spn.solvers.mrp.quadrature import heaviness, nodes
from spn.solvers.mrp.renewal import Clock, Renewal
from spn.solvers.mrp.state_space import Regenerative, regenerative
from spn.solvers.mrp.steady_state import Regeneration, RegenerativeClass, regeneration
from spn.solvers.mrp.transient import Moment, Moments, moments
from spn.statespace.graph import explore_graph
from spn.statespace.space import Floats, Limits
from spn.structural.token_delay import is_mean

NAME = "mrp"
ACCURACY = 1e-6  # of probabilities at a time, beyond which they are not converged


@dataclass(frozen=True, kw_only=True)
class MRPSolver(ctmc.ChainSolver):
    """Exact solution of nets with at most one active general clock at a time.

    The marking is then a Markov regenerative process. The options are those of
    :class:`~spn.solvers.CTMCSolver`.
    """

    name = NAME
    title = "one clock at a time that is neither exponential nor phase-type, or repeats its work"

    def _check(self, model: Model) -> list[Diagnostic]:
        own = (d for t in timed_transitions(model.net) for d in refusals_of(t) if d.code != "E0611")
        return [*own, *queries.check_queries(model), *_unanswered(model)]

    def estimate_cost(self, model: Model, limits: Limits) -> str:
        _, process = _explored(model.net, (), limits)
        return count(process.n, "marking")

    def _compute(self, model: Model) -> Result:
        try:
            found = _Answer(model, self)
        except Endless as why_not:
            raise _endless(general_transitions(model.net)[why_not.owner], why_not.rate) from None
        classes = found.classes()
        return Result(
            method=NAME,
            reason=why(model),
            measures={
                m.name: Estimate(
                    value=found.value(m.body),
                    half_width=found.off(m),
                    unit=m.unit,
                    unit_factor=float(m.unit_factor),
                )
                for m in model.measures
            },
            residual=found.others.residual,
            converged=found.others.converged,
            classes=classes,
            details=found.details(),
            notes=tuple(found.notes(classes)),
        )


def refusals_of(t: Timed) -> Iterator[Diagnostic]:
    """Why the clock of a transition has no distribution of work that is drawn alike in all
    markings.
    """
    yield from (d for d in ctmc.check_transition(t) if d.code != "E0610")
    if t.distribution.phase_type() is None and not 0 < t.distribution.mean() < math.inf:
        size = "infinite" if t.distribution.mean() else "0"
        yield Diagnostic(
            code="E0661",
            message=f"the mean of {t.distribution.describe()}, the distribution of {t.name}, is "
            f"{size}",
            span=t.distribution_span or t.span,
            help="use a distribution with a finite mean"
            if t.distribution.mean()
            else "use an immediate transition",
        )


def _unanswered(model: Model) -> Iterator[Diagnostic]:
    """How times are distributed, and quantiles of first passages."""
    for q in queries.special_queries(model):
        if isinstance(q, Delay) and not is_mean(q):
            yield Diagnostic(
                code="E0662",
                message=f"how the time from {q.first} to {q.second} is distributed is not "
                "answered where a clock is neither exponential nor"
                " phase-type",
                span=q.span,
                help="ask for its mean, or simulate",
            )
        if isinstance(q, Passage) and q.quantile is not None:
            yield Diagnostic(
                code="E0662",
                message="quantiles of first passages are not answered where a clock is neither "
                "exponential nor phase-type",
                span=q.span,
                help="ask for the mean of the first passage or for a probability, or simulate",
            )


def _endless(t: Timed, rate: float) -> SpnError:
    return make_error(
        AnalysisError,
        "E0678",
        f"the mean time of {t.name} to complete is infinite: long works are broken off again and "
        f"again (at {rate:.4g} per unit of work, and"
        " the distribution's tail falls no faster)",
        span=t.distribution_span or t.span,
        help="its throughput in the long run is 0; bound the work, or use memory restart or resume",
    )


def why(model: Model) -> str:
    """Why this method, in one line."""
    names = [t.name for t in general_transitions(model.net)]
    if not names:
        return "all distributions are exponential or phase-type"
    shown = ", ".join(names[:4]) + (f" and {len(names) - 4} more" if len(names) > 4 else "")
    clocks = "one general clock" if len(names) == 1 else "at most one of the general clocks"
    return f"{clocks} at a time ({shown}): the chain embedded where it starts"


@dataclass(frozen=True, slots=True, kw_only=True)
class _Course:
    """A net explored and its long run."""

    clocked: GeneralClockNet
    process: Regenerative
    solved: Regeneration | None


def _explored(
    net: Net, wanted: Sequence[Primitive], limits: Limits
) -> tuple[GeneralClockNet, Regenerative]:
    c = extract_general_clocks(net)
    if c.expansion.phases:
        explore_graph(skeleton(net), limits)  # so that errors speak of the net as it was written
    return c, regenerative(net, c, wanted, limits)


def _mean(process: Regenerative, p: Primitive, pi: Floats, expiries: Floats) -> float:
    found = ctmc.average(process.flowing[p], pi)
    return (
        found + ctmc.average(process.completing[p], expiries) if p in process.completing else found
    )


def _quantile(process: Regenerative, solved: Regeneration, q: Quantile) -> float:
    weights = solved.pi
    if q.given is not None:
        firing = FiringRate(q.given)
        weights = solved.pi * process.flowing[firing] + solved.expiries * process.completing[firing]
    return queries.quantile_of(process.flowing[TimeAverage(q.value)], weights, float(q.level))


def _horizon(
    process: Regenerative,
    p: Primitive,
    q: Horizon,
    times: Sequence[Fraction],
    found: Sequence[Moment],
) -> float:
    """A value at a time (infinite where firings of positive probability fall on it), or its
    integral or average over times.
    """
    end = found[times.index(Fraction(exact(q.end)))]
    if q.start is None:
        jump = ctmc.average(process.completing[p], end.jump) if p in process.completing else 0.0
        return math.copysign(math.inf, jump) if jump else _mean(process, p, end.at, end.expiries)
    start = found[times.index(Fraction(exact(q.start)))]
    total = _mean(process, p, end.spent - start.spent, end.counted - start.counted)
    return total if q.total else total / (float(q.end) - float(q.start))


def apart(a: float, b: float) -> float:
    """By how much two figures differ, which may be infinite or undefined both."""
    return 0.0 if a == b or (math.isnan(a) and math.isnan(b)) else abs(a - b)


def clock_of(t: Timed) -> Clock:
    """The distribution of a transition's work, its constant scale included."""
    scale = float(constant(t.scale) or 1)
    return Clock(
        distribution=t.distribution,
        scale=scale,
        rule=lambda growth, pace, level: nodes(t.distribution, scale, growth, pace, level),
        repeats=repeats(t),
        lightest=heaviness(t.distribution) / scale if repeats(t) else math.inf,
    )


class _Answer:
    """The values of all primitives: of the long run from one course of the net, mean first passages
    from nets that stop.
    """

    def __init__(self, model: Model, options: ctmc.ChainSolver) -> None:
        self.model, self.options = model, options
        wanted = tuple(
            dict.fromkeys(
                chain.from_iterable(primitives(m.body, model.net) for m in model.measures)
            )
        )
        special = queries.special_queries(model)
        lasting = [q for q in special if isinstance(q, Quantile)]
        plain = tuple(p for p in wanted if not isinstance(p, Special))
        self.others = queries.QueryResults()
        self.course: _Course | None = None
        self.known: dict[Primitive, float] = {}
        self.errors: dict[Primitive, float] = {}
        timely = [q for q in special if isinstance(q, Horizon)]
        if plain or lasting or timely or not special:
            needed = tuple(dict.fromkeys((*plain, *queries.required_rewards(special, model.net))))
            c, process = _explored(model.net, needed, options.limits())
            self._at_times(timely, c, process)
            self.course = _Course(
                clocked=c,
                process=process,
                solved=self._lasting(c, process, plain, lasting, not timely),
            )
        for condition, asked in queries.group_by_condition(special).items():
            self._passages(condition, asked)
        self.known.update(self.others.values)

    def _lasting(
        self,
        c: GeneralClockNet,
        process: Regenerative,
        plain: Sequence[Primitive],
        lasting: Sequence[Quantile],
        always: bool,
    ) -> Regeneration | None:
        """Long-run averages and quantiles; None where none is asked for."""
        if not (plain or lasting or always):
            return None
        clocks = [clock_of(t) for t in c.general]
        solved = regeneration(
            Renewal(process, clocks), self.options.tolerance, solver=self.options.solver
        )
        self.known.update((p, _mean(process, p, solved.pi, solved.expiries)) for p in plain)
        self.known.update((q, _quantile(process, solved, q)) for q in lasting)
        self.others.residual = max(self.others.residual, solved.residual)
        self.others.converged = solved.converged
        self.others.methods.append(solved.method)
        return solved

    def _at_times(
        self, asked: Sequence[Horizon], c: GeneralClockNet, process: Regenerative
    ) -> None:
        """Values at times and over times, all along one course."""
        if not asked:
            return
        times = sorted(
            {Fraction(exact(t)) for q in asked for t in (q.start, q.end) if t is not None}
        )
        found = self._moments(asked[0], c, process, times)
        for q in asked:
            (reward,) = ratio(q.measure, self.model.net).numerators
            self.others.values[q] = _horizon(process, reward, q, times, found.fine)
            self.errors[q] = apart(
                self.others.values[q], _horizon(process, reward, q, times, found.coarse)
            )

    def _moments(
        self,
        q: Horizon | Passage,
        c: GeneralClockNet,
        process: Regenerative,
        times: Sequence[Fraction],
    ) -> Moments:
        try:
            clocks = [clock_of(t) for t in c.general]
            by_work = variable_speed.needed(process, clocks)
            found = (variable_speed.moments if by_work else moments)(process, clocks, times)
        except StiffnessError as stiff:
            raise queries.stiffness_error(q, stiff) from None
        except AnalysisError as error:
            raise type(error)(
                *(replace(d, span=d.span or q.span) for d in error.diagnostics)
            ) from None
        self.others.residual = max(self.others.residual, found.error)
        self.others.converged = self.others.converged and found.error <= ACCURACY
        self.others.methods.append("steps of work" if by_work else "collocation")
        return found

    def _passages(self, condition: Node, asked: Sequence[Passage]) -> None:
        met, net = TimeAverage(condition), make_absorbing(self.model.net, condition)
        c, process = _explored(net, (met,), self.options.limits())
        target, answers = process.flowing[met] != 0, self.others
        within = [q for q in asked if q.within is not None]
        times = sorted({Fraction(exact(q.within)) for q in within if q.within is not None})
        if within:
            found = self._moments(within[0], c, process, times)
            for q in within:
                assert q.within is not None
                k = times.index(Fraction(exact(q.within)))
                answers.values[q], rough = (
                    float(x[k].at[target].sum()) for x in (found.fine, found.coarse)
                )
                self.errors[q] = abs(answers.values[q] - rough)
        solved = None
        if len(within) < len(asked):
            mean = mean_passage(
                process, [clock_of(t) for t in c.general], target, self.options.tolerance
            )
            answers.values.update((q, mean.mean) for q in asked if q.within is None)
            answers.residual = max(answers.residual, mean.solved.residual)
            answers.converged = answers.converged and mean.solved.converged
            answers.methods.append("first passage")
            solved = mean.solved
            if mean.chance < 1:
                answers.notes.append(queries.unreachable_note(asked[0], mean.chance))
        if self.course is None:
            self.course = _Course(clocked=c, process=process, solved=solved)

    def value(self, body: Node) -> float:
        return value(body, self.model.net, self.known)

    def off(self, m: Measure) -> float | None:
        """The estimated error of a measure of values at times, None for others."""
        return queries.propagate_error(m, self.model.net, self.known, self.errors)

    def classes(self) -> tuple[RecurrentClass, ...]:
        if (
            self.course is None
            or self.course.solved is None
            or not self.known.keys() - self.others.values.keys()
        ):
            return ()
        process, solved = self.course.process, self.course.solved
        kinds = {
            **dict.fromkeys(process.dead.tolist(), "dead"),
            **dict.fromkeys(process.stuck.tolist(), "stuck"),
        }
        if len(solved.classes) == 1 and not kinds:
            return ()
        every = [
            self._class(self.course, kinds.get(int(c.states[0]), "recurrent"), c)
            for c in solved.classes
        ]
        return recurrent_classes.merge_equivalent(
            every,
            lambda k: recurrent_classes.marking_set(process.markings[solved.classes[k].states]),
        )

    def _class(self, course: _Course, kind: str, c: RegenerativeClass) -> RecurrentClass:
        lasting = [
            m
            for m in self.model.measures
            if not any(isinstance(p, Special) for p in primitives(m.body, self.model.net))
        ]
        wanted = dict.fromkeys(
            chain.from_iterable(primitives(m.body, self.model.net) for m in lasting)
        )
        known = {p: _mean(course.process, p, c.pi, c.expiries) for p in wanted}
        return RecurrentClass(
            probability=c.probability,
            size=len(c.states),
            kind=kind,
            marking=self._shown(course.process, int(c.states[0])),
            measures={m.name: value(m.body, self.model.net, known) for m in lasting},
        )

    def _shown(self, process: Regenerative, state: int) -> dict[str, int]:
        row = process.markings[state].tolist()
        return {p.name: k for p, k in zip(self.model.net.places, row, strict=True) if k}

    def details(self) -> dict[str, object]:
        assert self.course is not None
        process, solved = self.course.process, self.course.solved
        details: dict[str, object] = {
            "states": process.n,
            "arcs": process.arcs,
            "vanishing": process.vanishing,
            "solver": ", ".join(dict.fromkeys(self.others.methods)),
        }
        if solved is not None:
            details.update(embedded=solved.embedded, estimated_error=solved.error)
        if solved is not None and solved.cut:
            details["tail_left_out"] = solved.cut
        if self.course.clocked.expansion.phases:
            details["phases"] = dict(self.course.clocked.expansion.phases)
        return details

    def notes(self, classes: Sequence[RecurrentClass]) -> list[str]:
        assert self.course is not None
        solved = self.course.solved
        notes = [
            *ctmc.undefined_notes({m.name: self.value(m.body) for m in self.model.measures}),
            *recurrent_classes.notes(classes),
        ]
        if not self.others.converged:
            also = f" or the estimated error {solved.error:.1e}" if solved is not None else ""
            notes.append(
                f"not converged: the residual {self.others.residual:.1e}{also} misses the "
                "tolerance; the figures are not to be trusted"
            )
        return [*notes, *self.others.notes]
