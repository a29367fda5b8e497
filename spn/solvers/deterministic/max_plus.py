"""Exact throughputs of timed event graphs (marked graphs with constant delays): one over the
largest cycle ratio.
"""

from __future__ import annotations

from collections.abc import Iterator
from fractions import Fraction
from itertools import chain

from spn.core.errors import Diagnostic
from spn.core.expr.nodes import ONE
from spn.core.measure import FiringRate, Measure, Primitive, RunningClocks, primitives
from spn.core.model import Model
from spn.core.net.model import initial_marking
from spn.core.result import Estimate, Result
from spn.simulation.engines.zero_time import zero_time_loop
from spn.solvers.deterministic.event_graph import Rhythm, delay, obstacles, rhythm
from spn.solvers.deterministic.rational_measures import exact_value, fraction_text, once, rational

NAME = "deterministic"
SHOWN = 8  # places of a cycle that are named


def check(model: Model) -> list[Diagnostic]:
    """Return the reasons why the measures do not follow from cycle ratios."""
    return [
        *once(obstacles(model.net)),
        *chain.from_iterable(_unanswered(m, model) for m in model.measures),
    ]


def _unanswered(m: Measure, model: Model) -> Iterator[Diagnostic]:
    for p in primitives(m.body, model.net):
        if not (isinstance(p, RunningClocks) or (isinstance(p, FiringRate) and p.value == ONE)):
            yield Diagnostic(
                code="E0674",
                message=f"measure {m.name} is not answered by the ratio of a cycle: throughputs "
                "and utilisations are",
                span=m.span,
                help="use the schedule algorithm, which enumerates the firings, or simulate",
            )
            return


def compute(model: Model) -> Result:
    """Compute throughputs and utilisations. A zero-time cycle is a SemanticsError."""
    found = rhythm(model.net)
    _timeless(model, found)
    wanted = dict.fromkeys(
        chain.from_iterable(primitives(m.body, model.net) for m in model.measures)
    )
    known: dict[Primitive, Fraction | float] = {p: _value(p, model, found) for p in wanted}
    values = {m.name: exact_value(m.body, model.net, known) for m in model.measures}
    return Result(
        method=NAME,
        reason="a timed event graph: one over the largest ratio of delays to tokens",
        measures={m.name: _shown(m, values[m.name]) for m in model.measures},
        details=_details(model, found, values),
        notes=tuple(_notes(model, found)),
    )


def _value(p: Primitive, model: Model, found: Rhythm) -> Fraction:
    assert isinstance(p, FiringRate | RunningClocks)
    k = next(k for k, t in enumerate(model.net.transitions) if t.name == p.transition)
    between = found.between[k]
    rate = Fraction(0) if between is None else 1 / between
    return rate if isinstance(p, FiringRate) else rate * (delay(model.net.transitions[k]) or 0)


def _shown(m: Measure, found: Fraction | None) -> Estimate:
    factor = rational(m.unit_factor)
    value = float("nan") if found is None else float(found)
    return Estimate(
        value=value,
        unit=m.unit,
        unit_factor=float(factor),
        note="" if found is None else fraction_text(found / factor),
    )


def _timeless(model: Model, found: Rhythm) -> None:
    """Where nothing takes time, firings have no end at one moment."""
    loop = [k for k, x in enumerate(found.between) if x == 0]
    if loop:
        raise zero_time_loop(model.net, initial_marking(model.net), loop, 0.0)


def _details(model: Model, found: Rhythm, values: dict[str, Fraction | None]) -> dict[str, object]:
    details: dict[str, object] = {
        "transitions": len(model.net.transitions),
        "solver": "Howard",
        "arithmetic": "rational",
    }
    worst = max((c for c in found.slowest if c is not None), key=lambda c: c.ratio, default=None)
    if worst is not None:
        details |= {
            "cycle_time": float(worst.ratio),
            "critical_cycle": [e.label for e in worst.edges],
        }
    details["exact"] = {n: str(v) for n, v in values.items() if v is not None}
    return details


def _notes(model: Model, found: Rhythm) -> Iterator[str]:
    unit = "" if model.unitless else " s"
    # one object a part: hashing thousands of long cycles takes its time
    cycles = {id(c): c for c in found.slowest if c is not None}
    for c in sorted(cycles.values(), key=lambda c: -c.ratio)[:3]:
        names = [model.net.transitions[e.head].name for e in c.edges]
        tokens = sum(e.tokens for e in c.edges)
        where = f"{_some(names)} (through {_some([e.label for e in c.edges])})"
        yield (
            f"critical cycle: {where}: {float(sum(e.weight for e in c.edges)):.10g}{unit} over "
            f"{tokens} token{'s' * (tokens != 1)}"
        )
    if len(cycles) > 1:
        yield f"{len(cycles)} parts have a pace of their own: tokens gather before the slower ones"
    for k, why in enumerate(found.stopped):
        if why:
            yield f"{model.net.transitions[k].name} stops for good: {why}"
            break


def _some(names: list[str]) -> str:
    return ", ".join(names[:SHOWN]) + (
        f" and {len(names) - SHOWN} more" if len(names) > SHOWN else ""
    )
