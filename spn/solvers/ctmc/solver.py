"""Exact steady state: phase-type expansion, state space, Markov chain, rewards."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import chain

import numpy as np

from spn.core.errors import (
    AnalysisError,
    Diagnostic,
    make_error,
)
from spn.core.expr.nodes import Node, Number
from spn.core.formatting import count
from spn.core.measure import (
    Delay,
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
from spn.core.net.absorbing import make_absorbing
from spn.core.net.model import Memory, Net, Timed, timed_transitions
from spn.core.result import Estimate, RecurrentClass, Result
from spn.solvers import bounds_check, recurrent_classes
from spn.solvers.base import Solver, check_choice
from spn.solvers.ctmc import queries, token_delay
from spn.solvers.ctmc.chain import Explored, linear_in, state_space
from spn.solvers.markov import METHODS, Class, LongRun, long_run
from spn.statespace import Limits
from spn.statespace.space import LARGE, Floats
from spn.statespace.states import states
from spn.structural.symmetry.groups import reasons, symmetry

NAME = "ctmc"
TOLERANCE = 1e-10


@dataclass(frozen=True, kw_only=True)
class ChainSolver(Solver):
    """Base of the methods that solve a Markov chain. See :class:`CTMCSolver` for options."""

    tolerance: float = TOLERANCE
    max_states: int = 20_000_000
    max_memory: float | None = None
    solver: str = "auto"
    lump: str = "auto"

    def __post_init__(self) -> None:
        check_choice("solver", self.solver, ("auto", *METHODS))
        if self.lump not in ("auto", "off"):
            raise make_error(AnalysisError, "E0617", f"lump is {self.lump!r}; it is auto or off")
        least = (
            ("tolerance", self.tolerance, 0),
            ("max_states", self.max_states, 1),
            ("max_memory", self.max_memory, 0),
        )
        for name, given, low in least:
            if given is None and name == "max_memory":
                continue
            if (
                isinstance(given, bool)
                or not isinstance(given, int | float)
                or not low <= given < math.inf
                or given == 0
            ):
                raise make_error(
                    AnalysisError,
                    "E0617",
                    f"{name} is {given!r}; it is a positive number{' from 1 on' if low else ''}",
                )

    def limits(self) -> Limits:
        return (
            Limits(states=self.max_states)
            if self.max_memory is None
            else Limits(states=self.max_states, memory=self.max_memory)
        )


@dataclass(frozen=True, kw_only=True)
class CTMCSolver(ChainSolver):
    """Exact solution of nets with exponential and phase-type distributions.

    Parameters
    ----------
    tolerance : float
        Largest acceptable residual.
    max_states : int
        Limit on the number of stored states, including phases.
    max_memory : float, optional
        Memory limit in bytes. The default is most of the available memory.
    solver : {"auto", "gth", "lu", "sparse-gth", "aggregation", "idr", "sor", "power"}
        Algorithm for the stationary distribution. Only "auto" tries more than one.
    lump : {"auto", "off"}
        Whether to lump interchangeable replicas.
    """

    name = NAME
    title = "Markov chain of the markings: exponential and phase-type distributions"

    def _check(self, model: Model) -> list[Diagnostic]:
        own = chain.from_iterable(refusals_of(t) for t in timed_transitions(model.net))
        return [
            *own,
            *queries.refusals(model),
            *token_delay.refusals(model.net, queries.asked(model)),
        ]

    def estimate_cost(self, model: Model, limits: Limits) -> str:
        return count(states(model, max_states=limits.states).tangible, "marking")

    def _compute(self, model: Model) -> Result:
        found = _Answer(model, self)
        classes = found.classes()
        if found.converged() and found.first is not None:
            bounds_check.check(
                model.net,
                {p: found.known[p] for p in found.long_run if p in found.known},
                found.first.space.n,
            )
        return Result(
            method=NAME,
            reason="all distributions are exponential or phase-type",
            measures={
                m.name: Estimate(
                    value=found.value(m), unit=m.unit, unit_factor=float(m.unit_factor)
                )
                for m in model.measures
            },
            residual=found.residual(),
            converged=found.converged(),
            classes=classes,
            details=found.details(),
            notes=tuple(found.notes(classes)),
        )


def refusals_of(t: Timed) -> Iterator[Diagnostic]:
    """Why the clock of a transition is not one of a Markov chain."""
    if t.distribution.phase_type() is None:
        yield Diagnostic(
            code="E0610",
            message=f"the distribution of {t.name} is {t.distribution.describe()}: not phase-type",
            span=t.distribution_span or t.span,
            label="no Markov chain",
            help="use an exponential, Erlang, hypo-, hyperexponential, Coxian or phase-type "
            "distribution, or simulate",
        )
    if t.memory is Memory.REPEAT:
        yield Diagnostic(
            code="E0611",
            message=f"{t.name} repeats its drawn work (memory repeat), so that the drawn work is "
            "part of the state",
            span=t.span,
            help="use memory restart or resume, or simulate",
        )
    if t.transfer is not None and t.transfer.latency > 0:
        yield Diagnostic(
            code="E0614",
            message=f"the transfer of {t.name} has a latency, a constant delay: not phase-type",
            span=t.transfer.span or t.span,
            help="leave the latency out, model it as a transition of its own with a phase-type "
            "distribution, or simulate",
        )
    yield from _scale_refusals(t)


def _scale_refusals(t: Timed) -> Iterator[Diagnostic]:
    span = getattr(t.scale, "span", None) or t.span
    if not isinstance(t.scale, Number):
        yield Diagnostic(
            code="E0612",
            message=f"the work of {t.name} is scaled by the marking in which it is drawn",
            span=span,
            help="let the marking change the speed instead, or simulate",
        )
    elif not 0 < t.scale.value < math.inf:
        yield Diagnostic(
            code="E0613",
            message=f"the work of {t.name} is scaled by {float(t.scale.value):g}",
            span=span,
            help="use a positive scale, or an immediate transition",
        )


class _Answer:
    """The values of all primitives: long-run averages and what is asked at times from one chain,
    first passages from chains that stop.
    """

    def __init__(self, model: Model, options: CTMCSolver) -> None:
        self.model, self.options = model, options
        wanted = tuple(
            dict.fromkeys(
                chain.from_iterable(primitives(m.body, model.net) for m in model.measures)
            )
        )
        special = queries.asked(model)
        self.long_run = tuple(p for p in wanted if not isinstance(p, Special))
        self.others = queries.Answers()
        self.symmetry = symmetry(model.net, model.measures) if options.lump == "auto" else None
        self.first: Explored | None = None
        self.solved: LongRun | None = None
        self.solvers: list[str] = []
        self.rewards: Mapping[Primitive, Floats] = {}
        self.known: dict[Primitive, float] = {}
        if self.long_run or not special or any(not isinstance(q, Passage | Delay) for q in special):
            self._course(special)
        for condition, asked in queries.by_condition(special).items():
            self._passages(condition, asked)
        for about in queries.by_ends(special):
            token_delay.delays(about, model.net, self.others, options.limits(), options.tolerance)
            self.solvers.append("first passage")
        self.known.update(self.others.values)

    def _course(self, special: Sequence[Special]) -> None:
        """Answer what is asked of the net as it is."""
        net, options = self.model.net, self.options
        lasting = [q for q in special if isinstance(q, Quantile)]
        found = self._explored(net, (*self.long_run, *queries.needed(special, net)))
        self.first, self.rewards = found, found.rewards
        space, rewards = found.space, found.rewards
        timed = [q for q in special if isinstance(q, Horizon)]
        queries.at_times(timed, net, space, rewards, self.others)
        if self.long_run or lasting or not special:
            self.solved = long_run(
                space.rates, space.initial, options.tolerance, solver=options.solver
            )
            self.known = averages(rewards, self.long_run, self.solved.pi, found.alike)
            queries.quantiles(lasting, rewards, self.solved.pi, self.others)
            self.solvers.append(self.solved.method)

    def _passages(self, condition: Node, asked: Sequence[Passage]) -> None:
        met = TimeAverage(condition)
        found = self._explored(make_absorbing(self.model.net, condition), (met,))
        queries.passages(
            asked, found.space, found.rewards[met] != 0, self.others, self.options.tolerance
        )
        self.first = self.first or found
        self.solvers.append("first passage")

    def _explored(self, net: Net, wanted: Sequence[Primitive]) -> Explored:
        groups = self.symmetry.groups if self.symmetry is not None else ()
        return state_space(net, wanted, self.options.limits(), groups)

    def value(self, m: Measure) -> float:
        return value(m.body, self.model.net, self.known)

    def residual(self) -> float:
        return max(self.others.residual, self.solved.residual if self.solved is not None else 0.0)

    def converged(self) -> bool:
        return self.others.converged and (self.solved is None or self.solved.converged)

    def classes(self) -> tuple[RecurrentClass, ...]:
        if self.solved is None or self.first is None:
            return ()
        lasting = tuple(
            m
            for m in self.model.measures
            if not any(isinstance(p, Special) for p in primitives(m.body, self.model.net))
        )
        told = tuple(m for m in lasting if linear_in(m.body, self.model.net, self.first.averaged))
        return listed_classes(
            replace(self.model, measures=told), self.first, self.rewards, self.solved
        )

    def details(self) -> dict[str, object]:
        if self.first is None:
            return {}
        details = _details(
            self.first, ", ".join(dict.fromkeys([*self.solvers, *self.others.methods]))
        )
        if self.solved is not None:
            details.update(flow_balance=self.solved.balance, estimated_error=self.solved.error)
            details.update(choice=self.solved.reasons, tried=self.solved.tried)
        return details

    def notes(self, classes: Sequence[RecurrentClass]) -> list[str]:
        own = _notes(self.first, self.solved, classes) if self.first is not None else []
        broken = reasons(self.symmetry) if self.symmetry is not None else []
        return [
            *undefined({m.name: self.value(m) for m in self.model.measures}),
            *own,
            *broken,
            *self.others.notes,
        ]


def _measures(
    model: Model,
    rewards: Mapping[Primitive, Floats],
    pi: Floats,
    alike: Mapping[Primitive, Primitive],
) -> dict[str, float]:
    known = averages(rewards, rewards, pi, alike)
    return {m.name: value(m.body, model.net, known) for m in model.measures}


def averages(
    rewards: Mapping[Primitive, Floats],
    wanted: Iterable[Primitive],
    pi: Floats,
    alike: Mapping[Primitive, Primitive],
) -> dict[Primitive, float]:
    """The means of the rewards wanted over a distribution; primitives that are ``alike``, as those
    of replicas, cost one mean.
    """
    done: dict[Primitive, float] = {}
    for p in wanted:
        first = alike.get(p, p)
        if first not in done:
            done[first] = average(rewards[p], pi)
        done[p] = done[first]
    return {p: done[p] for p in wanted}


def average(reward: Floats, pi: Floats) -> float:
    """The mean of a reward over a distribution; what is undefined in a state of probability 0 does
    not matter.
    """
    seen = pi > 0
    if len(pi) > LARGE:
        return float(np.sum(np.where(seen, reward, 0.0) * pi))  # in pairs: as good, and much faster
    return math.fsum((reward[seen] * pi[seen]).tolist())


def listed_classes(
    model: Model, found: Explored, rewards: Mapping[Primitive, Floats], solved: LongRun
) -> tuple[RecurrentClass, ...]:
    """The recurrent classes that can be told apart, with the measures in each; none where there is
    one, in which things go on happening.
    """
    space = found.space
    kinds = {
        **dict.fromkeys(space.dead.tolist(), "dead"),
        **dict.fromkeys(space.stuck.tolist(), "stuck"),
    }
    if len(solved.classes) == 1 and not kinds:
        return ()
    rewards = dict(rewards)
    every = [
        _class(model, found, rewards, kinds.get(int(c.states[0]), "recurrent"), c)
        for c in solved.classes
    ]
    return recurrent_classes.listed(every, lambda k: found.markings(solved.classes[k].states))


def _class(
    model: Model, found: Explored, rewards: Mapping[Primitive, Floats], kind: str, c: Class
) -> RecurrentClass:
    parts = {p: rewards[p][c.states] for p in rewards if found.alike.get(p, p) == p}
    inside = {p: parts[found.alike.get(p, p)] for p in rewards}
    return RecurrentClass(
        probability=c.probability,
        size=len(c.states),
        kind=kind,
        marking=found.shown(int(c.states[0])),
        measures=_measures(model, inside, c.solution.pi, found.alike),
    )


def _details(found: Explored, solver: str) -> dict[str, object]:
    space = found.space
    details: dict[str, object] = {
        "states": space.n,
        "arcs": space.arcs,
        "vanishing": space.vanishing,
        "solver": solver,
    }
    if space.vanishing is None:  # passed over, and not counted
        del details["vanishing"]
    if found.stands_for > space.n:
        details["lumped"] = f"for {_short(found.stands_for)} unlumped"
    if found.phases:
        details["phases"] = dict(found.phases)
    return details


def _short(many: int) -> str:
    """A count, by its order of magnitude where it is beyond reading."""
    return (
        f"{many:,}"
        if many < 10**12
        else f"10^{len(str(many)) - 1}"
        if many < 10**4000
        else "very many"
    )


def undefined(measures: Mapping[str, float]) -> list[str]:
    """A note on measures without a value."""
    names = [name for name, v in measures.items() if math.isnan(v)]
    return [f"{', '.join(names)}: undefined, a division by 0 or the like"] if names else []


def _notes(found: Explored, solved: LongRun | None, classes: Sequence[RecurrentClass]) -> list[str]:
    notes = list(found.notes)
    if found.phases:
        phases = ", ".join(f"{t} ({n})" for t, n in found.phases.items())
        notes.append(
            f"expanded exactly into phases: {phases}; states count markings with the phases of "
            "the clocks"
        )
    if solved is None:
        return notes
    notes.extend(recurrent_classes.notes(classes))
    if not solved.converged:
        missed = (
            f"the residual {solved.residual:.1e} and the estimated error {solved.error:.1e} miss "
            "the tolerance"
        )
        notes.append(f"not converged: {missed}; the figures are not to be trusted")
    if solved.tried:
        notes.append(
            f"solved by {solved.method} after other methods fell short ({'; '.join(solved.tried)})"
        )
    return notes


def unsolved(result: Result) -> AnalysisError:
    """The error for a result that did not converge, where none but a right figure will do."""
    error = make_error(
        AnalysisError,
        "E0615",
        f"the steady state was not reached: residual {result.residual:.1e} with "
        f"{result.details.get('solver')}",
        help="raise the tolerance, or simulate",
    )
    assert isinstance(error, AnalysisError)
    return error
