"""Asymptotic (bottleneck) bounds for nets with fixed visit ratios.

Flow balance and the routing within equal conflicts may determine the visit ratios relative to a
reference transition. The *demand* of a timed transition is its visit ratio times its mean firing
time. The throughput X of the reference then satisfies:

- X <= servers / demand for every transition. The minimiser is the *bottleneck*.
- X <= y . m0 / sum of y_p h_p for every P-semiflow y, where h_p is the largest product of arc
  multiplicity and demand among the consumers of p.

See Denning and Buzen 1978, ACM Comput. Surv. 10, 225, and Campos and Silva 1992, IEEE Trans. Softw.
Eng. 18, 743. The linear program in :mod:`spn.structural.throughput` is at least as tight, but
harder to interpret. Transitions that may lose work have no demand.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from fractions import Fraction

from spn.core.expr.nodes import Number
from spn.core.immutable import immutable
from spn.core.net.model import INFINITE, Immediate, Net, Timed, place_index, timed_transitions
from spn.structural.algebra import StepBudget, StepLimitError, kernel
from spn.structural.bounds import place_bounds
from spn.structural.conflicts import condition
from spn.structural.incidence import incidence
from spn.structural.semiflows import Limits, place_semiflows
from spn.structural.throughput import inputs, keeps_work, mean_time

LIMITS = Limits(most=500, seconds=1.0)


@immutable(kw_only=True)
class Population:
    """A place invariant and the bound that it imposes on the reference throughput."""

    weights: Mapping[str, int]
    total: int
    upper: float


@immutable(kw_only=True)
class Asymptotic:
    """Asymptotic bounds on the throughput of ``reference``.

    ``visits`` and ``demands`` (seconds) are per firing of the reference. ``saturation`` is the
    throughput at which ``bottleneck`` is always busy, or infinite if there is no bottleneck.
    ``populations`` is sorted tightest first, and ``upper`` is the minimum of all bounds.
    """

    reference: str
    visits: Mapping[str, float]
    demands: Mapping[str, float]
    saturation: float
    bottleneck: str
    populations: tuple[Population, ...]
    upper: float


def asymptotic(net: Net, reference: str | None = None) -> Asymptotic | None:
    """Compute asymptotic bounds, by default for the first visited timed transition.

    Returns None unless visit ratios are unique, multiplicities are constant and all places have a
    structural bound.
    """
    visits = _visits(net)
    chosen = reference or next(
        (t.name for t in net.transitions if isinstance(t, Timed) and visits and visits[t.name]),
        None,
    )
    if visits is None or chosen is None or not visits.get(chosen):
        return None
    relative = {t: float(v / visits[chosen]) for t, v in visits.items()}
    demands = {
        t.name: relative[t.name] * s
        for t in net.transitions
        if (s := _service_time(net, t)) is not None
    }
    busy = [
        (t.servers / d, t.name)
        for t in timed_transitions(net)
        if t.servers != INFINITE and (d := demands.get(t.name, 0.0)) > 0
    ]
    saturation, bottleneck = min(busy, default=(math.inf, ""))
    populations = _populations(net, demands)
    upper = min([saturation, *(p.upper for p in populations)])
    return Asymptotic(
        reference=chosen,
        visits=relative,
        demands=demands,
        saturation=saturation,
        bottleneck=bottleneck,
        populations=populations,
        upper=upper,
    )


def _service_time(net: Net, t: Timed | Immediate) -> float | None:
    """Return the mean firing time if busy servers = throughput * mean time, else None."""
    if isinstance(t, Immediate):
        return None
    mean = mean_time(t)
    return mean if mean is not None and math.isfinite(mean) and keeps_work(net, t) else None


def _visits(net: Net) -> dict[str, Fraction] | None:
    matrix = incidence(net)
    if (
        matrix.varying
        or not net.transitions
        or any(b is None for b in place_bounds(net, best=False))
    ):
        return None
    try:
        basis = kernel(
            [*matrix.by_place(), *_ratios(net)], range(len(net.transitions)), StepBudget(1.0)
        )
    except StepLimitError:
        return None
    if len(basis) != 1 or min(basis[0].values()) < 0:
        return None
    return {t: Fraction(basis[0].get(k, 0)) for k, t in enumerate(matrix.transitions)}


def _ratios(net: Net) -> list[dict[int, int]]:
    """Build the equations x_u / r_u = x_v / r_v for equal conflicts with weights or rates r."""
    first: dict[object, tuple[int, Fraction]] = {}
    rows = []
    for k, t in enumerate(net.transitions):
        rate = _rate(net, t)
        if rate is None:
            continue
        kind = "immediate" if isinstance(t, Immediate) else t.servers
        other, r = first.setdefault((kind, condition(net, t)), (k, rate))
        if other != k:
            scale = math.lcm(r.denominator, rate.denominator)
            rows.append({k: int(r * scale), other: -int(rate * scale)})
    return rows


def _rate(net: Net, t: Timed | Immediate) -> Fraction | None:
    """Return the constant weight or work-conserving rate of a transition, or None."""
    if isinstance(t, Immediate):
        return Fraction(t.weight.value) if isinstance(t.weight, Number) else None
    mean = _service_time(net, t)
    return 1 / Fraction(repr(mean)) if mean else None


def _populations(net: Net, demands: Mapping[str, float]) -> tuple[Population, ...]:
    index = place_index(net)
    # Tokens in service in each place, per unit of reference throughput.
    held = [0.0] * len(net.places)
    for t in net.transitions:
        for p, a in inputs(t, index).items():
            if t.name in demands and a is not None:
                held[p] = max(held[p], a * demands[t.name])
    populations = []
    for y in place_semiflows(incidence(net), LIMITS).vectors:
        total = sum(w * net.places[p].initial for p, w in y.items())
        need = sum(w * held[p] for p, w in y.items())
        if need > 0:
            populations.append(
                Population(
                    weights={net.places[p].name: w for p, w in y.items()},
                    total=total,
                    upper=total / need,
                )
            )
    return tuple(sorted(populations, key=lambda q: q.upper))
