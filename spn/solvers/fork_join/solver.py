"""Fork and join: long-run values of nets that go through rounds, from the means of the largest of
independent times, for any distributions.

What nets these are, :mod:`spn.structural.rounds` says. The throughput of a barrier of n workers is
one over the mean of the largest of n computations: no state space, whatever n is. Every value is
linear in the mean times at which joins fire. Where single distributions meet, a quadrature gives
these (:mod:`spn.core.distributions.order_statistics`), where sums of distributions do, or joins
inside of joins, a grid (:mod:`spn.solvers.fork_join.lattice`). Shared links and servers are handled
by :mod:`spn.solvers.fork_join.contention`.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from spn.core.errors import (
    AnalysisError,
    Diagnostic,
    make_error,
)
from spn.core.expr.evaluate import evaluate
from spn.core.expr.linear import linear_form
from spn.core.expr.nodes import Node, constant, places_of
from spn.core.measure import (
    FiringRate,
    LinkRate,
    Measure,
    Primitive,
    RunningClocks,
    TimeAverage,
    primitives,
    value,
)
from spn.core.model import Model
from spn.core.net.model import Net, Timed
from spn.core.result import Estimate, Result
from spn.solvers.base import Solver
from spn.solvers.fork_join.contention import Contention, find_contention, unsupported_transfers
from spn.solvers.fork_join.round_times import Times, Timing, work_factor
from spn.statespace.space import Limits
from spn.structural.rounds import CODE, Phase, rounds

NAME = "fork-join"
ACCURATE = 1e-6  # relative error up to which an answer is one
SAID = 1e-9  # from which the error is told


@dataclass(frozen=True, kw_only=True)
class ForkJoinSolver(Solver):
    """Steady state of fork-join rounds, exact up to an estimated quadrature error."""

    name = NAME
    title = "rounds with a barrier, any distributions and any number of workers"

    def _check(self, model: Model) -> list[Diagnostic]:
        found = rounds(model.net)
        phases = tuple(p for p in found if isinstance(p, Phase))
        if not phases:
            return [d for d in found if isinstance(d, Diagnostic)]
        if transfers := {
            t.name: _unsupported(reason, t)
            for p in phases
            for t, reason in unsupported_transfers(p)
        }:
            return list(transfers.values())
        times = Times(model.net)
        contended = [c for p in phases if (c := find_contention(p, times)) is not None]
        for contention in contended:
            if reason := contention.check():
                station = contention.station
                return [_unsupported(f"{station.description}, and {reason}", station.transition)]
        return [d for m in model.measures for d in _check_measure(m, model, phases, contended)]

    def estimate_cost(self, model: Model, limits: Limits) -> str:
        return "about a second, no markings"

    def _compute(self, model: Model) -> Result:
        phases = tuple(p for p in rounds(model.net) if isinstance(p, Phase))
        times = Times(model.net)
        timings = [
            c.timing() if (c := find_contention(p, times)) else times.phase(p) for p in phases
        ]
        done = summed(phases, timings, times)
        measures = answers(model, done, phases)
        error = done.error / done.seconds
        return Result(
            method=NAME,
            reason="rounds of fork and join of independent times: means of the largest of them",
            measures=measures,
            residual=error,
            converged=error <= ACCURATE,
            details={
                "solver": "grid" if times.grids else "quadrature",
                "phases": len(phases),
                "tokens": most_tokens(phases),
            },
            notes=(f"estimated relative error {error:.1e}",) if error > SAID else (),
        )


def has_contention(net: Net) -> bool:
    """Return whether tokens share a link or a server in a net that this method supports."""
    times = Times(net)
    return any(find_contention(p, times) for p in rounds(net) if isinstance(p, Phase))


def _unsupported(reason: str, transition: Timed) -> Diagnostic:
    help = f"use another method; see `spn check --explain {CODE}`"
    return Diagnostic(
        code=CODE, message=f"no exact round time: {reason}", span=transition.span, help=help
    )


def _check_measure(
    m: Measure, model: Model, phases: Sequence[Phase], contended: Sequence[Contention]
) -> Iterator[Diagnostic]:
    """Yield the reason why a measure does not follow from the means of a round, if any."""
    gates = {q.gate.transition for q in phases}
    for p in primitives(m.body, model.net):
        if any(c.needs_sojourn_time(p) for c in contended):
            message = (
                f"measure {m.name} depends on the time that tokens spend at a shared link or server"
            )
            help = (
                "use --method auto, which simulates only the measures that have no exact solution"
            )
            yield Diagnostic(code=CODE, message=message, span=m.span, help=help)
            return
        match p:
            case TimeAverage(value=v) if linear_form(v) is not None:
                pass
            case FiringRate(transition=t, value=v) if constant(v) is not None or t in gates:
                pass
            case RunningClocks() | LinkRate():
                pass
            case _:
                message = f"measure {m.name} does not follow from the means of a round"
                help = (
                    "ask for throughputs, utilisations, sojourn times and mean numbers of "
                    "tokens; or use another method"
                )
                yield Diagnostic(code=CODE, message=message, span=m.span, help=help)
                return


# --- means of a round


@dataclass(frozen=True, slots=True, kw_only=True)
class Round:
    """Sums over one cycle: seconds, token seconds of each place, firings and clock seconds of each
    transition, bytes over each link.
    """

    seconds: float
    error: float
    tokens: dict[str, float]
    firings: dict[str, float]
    clocks: dict[str, float]
    sent: dict[str, float]


def answers(model: Model, done: Round, phases: Sequence[Phase]) -> dict[str, Estimate]:
    """The measures of a model from the sums over a cycle."""
    if not done.seconds > 0:
        span = next((t.span for t in model.net.transitions), None)
        help = "give one of the transitions in the round a delay above 0"
        raise make_error(
            AnalysisError, "E0701", "a round of fork and join takes no time", span=span, help=help
        )
    known = {
        p: _value(p, done, phases) for m in model.measures for p in primitives(m.body, model.net)
    }
    return {
        m.name: Estimate(
            value=value(m.body, model.net, known), unit=m.unit, unit_factor=float(m.unit_factor)
        )
        for m in model.measures
    }


def most_tokens(phases: Sequence[Phase]) -> int:
    """How many tokens there are at most."""
    return max(sum(b.tokens for b in p.branches) for p in phases)


def summed(phases: Sequence[Phase], timings: Sequence[Timing], times: Times) -> Round:
    """The sums over a cycle of phases."""
    done = Round(
        seconds=math.fsum(
            t.meets[-1] + times.mean(p.gate.timed) for p, t in zip(phases, timings, strict=True)
        ),
        error=math.fsum(t.error for t in timings),
        tokens={},
        firings={},
        clocks={},
        sent={},
    )
    for p, t in zip(phases, timings, strict=True):
        _add_joins(done, p, t, times)
        for b, stages, clocks in zip(p.branches, t.stages, t.clocks, strict=True):
            for s, stay, runs in zip(b.stages, stages, clocks, strict=True):
                _add(done.tokens, s.place, b.tokens * stay)
                _add_firings(done, s.transition, s.timed, b.tokens, runs)
    return done


def _add_joins(done: Round, p: Phase, t: Timing, times: Times) -> None:
    for join, meets in zip(p.joins, t.meets, strict=True):
        after = times.mean(join.timed)
        _add_firings(done, join.transition, join.timed, 1, after)
        for k in join.branches:
            b = p.branches[k]
            began = times.fired(p, b.origin, t.meets)
            _add(done.tokens, b.end, b.tokens * (meets - began - math.fsum(t.stages[k]) + after))


def _add_firings(done: Round, name: str, t: Timed | None, n: int, runs: float) -> None:
    _add(done.firings, name, n)
    _add(done.clocks, name, n * runs)
    for link in t.transfer.links if t is not None and t.transfer is not None else ():
        assert t is not None
        _add(done.sent, link, n * t.distribution.mean() * float(work_factor(t)))


def _add(sums: dict[str, float], name: str, x: float) -> None:
    sums[name] = sums.get(name, 0.0) + x


def _value(p: Primitive, done: Round, phases: Sequence[Phase]) -> float:
    match p:
        case TimeAverage(value=v):
            found = linear_form(v)
            assert found is not None
            return math.fsum(
                [
                    float(found[1]),
                    *(
                        float(c) * done.tokens.get(q, 0.0) / done.seconds
                        for q, c in found[0].items()
                    ),
                ]
            )
        case FiringRate(transition=t, value=v):
            if (fixed := constant(v)) is not None:
                return float(fixed) * done.firings.get(t, 0.0) / done.seconds
            return math.fsum(_before(v, q) for q in phases if q.gate.transition == t) / done.seconds
        case RunningClocks(transition=t):
            return done.clocks.get(t, 0.0) / done.seconds
        case LinkRate(link=link):
            return done.sent.get(link, 0.0) / done.seconds
    raise TypeError(f"no mean of a round: {p!r}")


def _before(v: Node, p: Phase) -> float:
    """An expression in the marking just before a gate fires."""
    return float(evaluate(v, {q: p.waiting.get(q, 0) for q in places_of(v)}))
