"""Exact throughputs of marked graphs with constant delays, from the maximum cycle ratio."""

from collections.abc import Iterator
from fractions import Fraction
from itertools import chain

from spn.core.errors import Diagnostic
from spn.core.expr.nodes import ONE
from spn.core.formatting import format_fractions, list_first
from spn.core.measure import (
    FiringRate,
    Measure,
    Reward,
    RunningClocks,
    list_rewards,
    measure_rewards,
)
from spn.core.model import Model
from spn.core.net.model import initial_marking
from spn.core.note import Note
from spn.core.result import Estimate, Result
from spn.solvers.deterministic.event_graph import CycleTimes, check_event_graph, cycle_times, delay
from spn.solvers.deterministic.rational_measures import (
    deduplicate,
    exact_value,
    fraction_text,
    rational,
)
lazy from spn.core.net.zero_time import zero_time_loop

NAME = "deterministic"
MAX_LISTED = 8  # places of a cycle that are named


def check(model: Model) -> list[Diagnostic]:
    """Return the reasons why the measures do not follow from cycle ratios."""
    return [
        *deduplicate(check_event_graph(model.net)),
        *chain.from_iterable(_check_measure(m, model) for m in model.measures),
    ]


def _check_measure(m: Measure, model: Model) -> Iterator[Diagnostic]:
    for p in measure_rewards(m.body, model.net):
        if not (isinstance(p, RunningClocks) or (isinstance(p, FiringRate) and p.value == ONE)):
            yield Diagnostic(
                code="E0674",
                message=f"measure {m.name} does not follow from the cycle ratio, which gives only "
                "throughputs and utilisations",
                span=m.span,
                help="use the schedule algorithm, which enumerates the firings, or simulate",
            )
            return


def compute(model: Model) -> Result:
    """Compute throughputs and utilisations. A zero-time cycle is a SemanticsError."""
    times = cycle_times(model.net)
    _check_time_passes(model, times)
    requested = list_rewards(model.measures, model.net)
    rewards: dict[Reward, Fraction | float] = {p: _value(p, model, times) for p in requested}
    values = {m.name: exact_value(m.body, model.net, rewards) for m in model.measures}
    return Result(
        method=NAME,
        reason="a timed event graph: one over the largest ratio of delays to tokens",
        measures={m.name: _estimate(m, values[m.name]) for m in model.measures},
        details=_details(model, times, values),
        notes=tuple(_notes(model, times)),
    )


def _value(p: Reward, model: Model, times: CycleTimes) -> Fraction:
    assert isinstance(p, FiringRate | RunningClocks)
    k = next(k for k, t in enumerate(model.net.transitions) if t.name == p.transition)
    between = times.between[k]
    rate = Fraction(0) if between is None else 1 / between
    return rate if isinstance(p, FiringRate) else rate * (delay(model.net.transitions[k]) or 0)


def _estimate(m: Measure, fraction: Fraction | None) -> Estimate:
    factor = rational(m.unit_factor)
    value = float("nan") if fraction is None else float(fraction)
    return Estimate(
        value=value,
        unit=m.unit,
        unit_factor=float(factor),
        note="" if fraction is None else fraction_text(fraction / factor),
    )


def _check_time_passes(model: Model, times: CycleTimes) -> None:
    """Raise if a transition fires infinitely often in zero time."""
    loop = [k for k, x in enumerate(times.between) if x == 0]
    if loop:
        raise zero_time_loop(model.net, initial_marking(model.net), loop, 0.0)


def _details(
    model: Model, times: CycleTimes, values: dict[str, Fraction | None]
) -> dict[str, object]:
    details: dict[str, object] = {
        "transitions": len(model.net.transitions),
        "solver": "Howard",
        "arithmetic": "rational",
    }
    worst = max((c for c in times.slowest if c is not None), key=lambda c: c.ratio, default=None)
    if worst is not None:
        details |= {
            "cycle_time": float(worst.ratio),
            "critical_cycle": [e.label for e in worst.edges],
        }
    details["exact"] = format_fractions(values)
    return details


def _notes(model: Model, times: CycleTimes) -> Iterator[Note]:
    unit = "" if model.unitless else " s"
    # Deduplicate by identity, because hashing long cycles is slow.
    cycles = {id(c): c for c in times.slowest if c is not None}
    for c in sorted(cycles.values(), key=lambda c: -c.ratio)[:3]:
        names = [model.net.transitions[e.head].name for e in c.edges]
        tokens = sum(e.tokens for e in c.edges)
        through = list_first([e.label for e in c.edges], MAX_LISTED)
        where = f"{list_first(names, MAX_LISTED)} (through {through})"
        noun = "token" if tokens == 1 else "tokens"
        yield Note(
            f"critical cycle: {where}: {float(sum(e.weight for e in c.edges)):.10g}{unit} over "
            f"{tokens} {noun}"
        )
    if len(cycles) > 1:
        yield Note(
            f"{len(cycles)} parts have different cycle times: tokens accumulate before the slower "
            "ones"
        )
    for k, reason in enumerate(times.stopped):
        if reason:
            yield Note(f"{model.net.transitions[k].name} stops permanently: {reason}")
            break
