"""Linear programming bounds on throughput from structure and mean firing times.

The variables are long-run means: markings M, throughputs x and running clocks u. The true means
satisfy all constraints below, so minimising and maximising x bounds the throughput (Chiola,
Anglano, Campos, Colom and Silva 1993, PNPM, 212; Campos and Silva 1992, IEEE Trans. Softw. Eng. 18,
743).

- State equation: M = m0 + C z with z >= 0.
- Flow balance: inflow equals outflow for a bounded place, and is at least outflow otherwise.
- Equal conflicts: immediates fire in the ratio of their constant weights, and timed transitions
  have equal u.
- Little's law: u = x s for mean time s if the clock is exponential, never preempted or resumed.
  A restarted constant delay gives u >= x s. Other preempted clocks, and marking-dependent speeds
  or scales, give no relation.
- Enabling: u <= servers and u <= M_p / a_p for each input. If only inputs can disable the
  transition, place bounds also give a lower bound on u.
- No immediate transition is enabled in a tangible marking.
- Transfers do not exceed link capacities.
- In a deadlock-free net with constant positive speeds, at least one clock runs.

With several recurrent classes, the constraints hold for their mixture from the initial marking.

A badly scaled program is solved in fractions. If that takes too long, its badly scaled rows are
dropped. A floating-point solution counts only if it passes a check that does not depend on scaling.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from fractions import Fraction
from functools import cached_property

from spn.core.distributions.joint import columns_of
from spn.core.distributions.replay import replays_of
from spn.core.errors import AnalysisError, make_error, suggest_closest
from spn.core.expr.nodes import Number
from spn.core.immutable import immutable
from spn.core.net.model import (
    INFINITE,
    ArcKind,
    Immediate,
    Memory,
    Net,
    Timed,
    Transition,
    find_arc_places,
    find_capacities,
    is_reset,
    place_index,
    transition_index,
)
from spn.core.net.timers import index_arms
from spn.structural.algebra import StepLimitError
from spn.structural.bounds import place_bounds
from spn.structural.conflicts import condition
from spn.structural.incidence import Incidence, constant, incidence
from spn.structural.lp import ExactSimplex, Real, Solution, is_optimal, minimum

STIFF = 1e6  # ratio of coefficients beyond which a program in floating point is not relied upon
MAX_SIZE = 2_000  # places and transitions together


@immutable(kw_only=True)
class ThroughputBound:
    """Bounds on a throughput in firings per second; ``upper`` may be infinite.

    ``limits`` names the servers, links and token populations that bind the upper bound.
    """

    transition: str
    lower: float
    upper: float
    limits: tuple[str, ...] = ()


@dataclass
class _Program:
    """Linear constraints, with times measured in multiples of ``unit``.

    Variables are keyed ("M", place), ("z" or "a", column) and ("x" or "u", transition). Ratios of
    integers must be fractions, since rounding could make a tight constraint infeasible.
    """

    unit: float
    number: dict[tuple[str, int], int] = field(default_factory=dict)
    at_most: list[dict[int, Real]] = field(default_factory=list)
    limits: list[Real] = field(default_factory=list)
    names: list[str] = field(default_factory=list)
    equal: list[dict[int, Real]] = field(default_factory=list)
    values: list[Real] = field(default_factory=list)

    def variable(self, kind: str, k: int) -> int:
        return self.number.setdefault((kind, k), len(self.number))

    def below(self, row: Mapping[tuple[str, int], Real], limit: Real, name: str = "") -> None:
        self.at_most.append({self.variable(*v): c for v, c in row.items()})
        self.limits.append(limit)
        self.names.append(name)

    def equals(self, row: Mapping[tuple[str, int], Real], value: Real) -> None:
        self.equal.append({self.variable(*v): c for v, c in row.items()})
        self.values.append(value)

    def minimum(self, cost: Mapping[int, float]) -> Solution:
        return minimum(
            cost,
            len(self.number),
            at_most=self.at_most,
            limits=self.limits,
            equal=self.equal,
            values=self.values,
        )

    @cached_property
    def relaxed(self) -> _Program:
        """The finished program, with 0 in place of the rows that floating point cannot resolve."""
        return replace(
            self,
            at_most=[{} if _is_stiff([r]) else r for r in self.at_most],
            limits=[
                0 if _is_stiff([r]) else v for r, v in zip(self.at_most, self.limits, strict=True)
            ],
            equal=[{} if _is_stiff([r]) else r for r in self.equal],
            values=[
                0 if _is_stiff([r]) else v for r, v in zip(self.equal, self.values, strict=True)
            ],
        )

    @cached_property
    def exact(self) -> ExactSimplex:
        """The finished program, with each equation as two inequalities."""
        return ExactSimplex(
            [*self.at_most, *self.equal, *({j: -v for j, v in e.items()} for e in self.equal)],
            [*self.limits, *self.values, *(-v for v in self.values)],
            len(self.number),
        )


def _is_stiff(rows: list[dict[int, Real]]) -> bool:
    sizes = [abs(float(v)) for row in rows for v in row.values() if v]
    return max(sizes, default=1) > STIFF * min(sizes, default=1)


def throughput_bounds(
    net: Net, transitions: tuple[str, ...] | None = None, *, deadlock_free: bool = False
) -> tuple[ThroughputBound, ...]:
    """Bound the throughput of the named transitions (default all), in firings per second.

    Set ``deadlock_free`` if that has been proved, to tighten the bounds. Raises AnalysisError E0681
    for an unknown transition, an oversized net or a net in which time cannot advance.
    """
    index = transition_index(net)
    chosen = tuple(index) if transitions is None else transitions
    for name in chosen:
        if name not in index:
            raise make_error(
                AnalysisError,
                "E0681",
                f"there is no transition {name}",
                help=suggest_closest(name, index),
            )
    program = constraints(net, deadlock_free=deadlock_free)
    return tuple(_bound(program, net, name, index[name]) for name in chosen)


def _bound(program: _Program, net: Net, name: str, t: int) -> ThroughputBound:
    x = program.variable("x", t)
    low = _solve(program, {x: 1.0})
    high = _solve(program, {x: -1.0})
    upper = max(0.0, -high.value) / program.unit if high.status == "optimal" else math.inf
    small = 1e-9 * min(1.0, upper * program.unit)
    binding = [n for n, d in zip(program.names, high.duals, strict=False) if n and d < -small]
    binding += [
        f"the tokens in {p.name}"
        for p, d in zip(net.places, high.prices, strict=False)
        if d * p.initial < -small
    ]
    return ThroughputBound(
        transition=name,
        lower=max(0.0, low.value) / program.unit if low.status == "optimal" else 0.0,
        upper=upper,
        limits=tuple(dict.fromkeys(binding)),
    )


def _solve(program: _Program, cost: Mapping[int, float]) -> Solution:
    solution = (relaxed := program.relaxed).minimum(cost)
    valid = is_optimal(
        solution, cost, relaxed.at_most + relaxed.equal, relaxed.limits + relaxed.values
    )
    if valid and relaxed == program:
        return solution
    try:
        solution = program.exact.minimum(cost)
    except StepLimitError:
        return solution if valid else Solution("failed")
    if solution.status == "infeasible":
        help = "`spn solve` names the loop; let time pass in it, or give it an exit"
        message = (
            "there is no steady state to bound: time cannot advance, for example because "
            "immediate transitions enable each other for ever"
        )
        raise make_error(AnalysisError, "E0681", message, help=help)
    sides = solution.duals[len(program.at_most) :]
    n = len(program.equal)
    return replace(solution, prices=tuple(sides[k] - sides[k + n] for k in range(len(sides) // 2)))


# --- constraints ----------------------------------------------------------------------------------


def constraints(
    net: Net, *, deadlock_free: bool = False, bounds: tuple[int | None, ...] | None = None
) -> _Program:
    """Build the constraints of a net; ``bounds`` defaults to the best structural bounds."""
    if len(net.places) + len(net.transitions) > MAX_SIZE:
        raise make_error(
            AnalysisError,
            "E0681",
            f"throughput is bounded for nets of at most {MAX_SIZE:,} places and transitions",
        )
    matrix = incidence(net)
    if bounds is None:
        bounds = place_bounds(net)
    means = sorted(
        s
        for t in net.transitions
        if isinstance(t, Timed) and (s := mean_time(t)) is not None and 0 < s < math.inf
    )
    program = _Program(unit=means[len(means) // 2] if means else 1.0)
    for k in range(len(net.transitions)):
        program.variable("x", k)
    _state_equation(program, matrix, bounds)
    _balance(program, matrix, bounds)
    _conflicts(program, net)
    for k, t in enumerate(net.transitions):
        if isinstance(t, Timed):
            _clocks(program, net, k, t, bounds)
        else:
            _vanishing(program, net, t, bounds)
    _links(program, net)
    if deadlock_free and all(
        isinstance(t, Immediate) or _is_positive(t.speed) for t in net.transitions
    ):
        program.below(
            {("u", k): -1.0 for k, t in enumerate(net.transitions) if isinstance(t, Timed)}, -1.0
        )
    return program


def _state_equation(program: _Program, matrix: Incidence, bounds: tuple[int | None, ...]) -> None:
    for p, row in enumerate(matrix.by_place()):
        program.equals(
            {("M", p): 1.0, **{("z", c): -v for c, v in row.items()}},
            matrix.initial[p],
        )
        limit = bounds[p]
        if limit is not None:
            program.below({("M", p): 1.0}, limit, f"the capacity of {matrix.places[p]}")


def _balance(program: _Program, matrix: Incidence, bounds: tuple[int | None, ...]) -> None:
    """Add flow balance, as an inequality for places without a bound."""
    for p, row in enumerate(matrix.by_place()):
        flow = {_flow(matrix, c): Fraction(v, matrix.columns[c].scale) for c, v in row.items()}
        if bounds[p] is not None:
            program.equals(flow, 0.0)
        else:
            program.below({v: -c for v, c in flow.items()}, 0.0)


def _flow(matrix: Incidence, column: int) -> tuple[str, int]:
    c = matrix.columns[column]
    return ("x", c.transition) if c.amount is None else ("a", column)


def _conflicts(program: _Program, net: Net) -> None:
    alike: dict[object, int] = {}
    for k, t in enumerate(net.transitions):
        if isinstance(t, Immediate):
            if isinstance(t.weight, Number):
                first = alike.setdefault(("immediate", condition(net, t)), k)
                other = net.transitions[first].weight
                assert isinstance(other, Number)
                if first != k:
                    program.equals({("x", k): other.value, ("x", first): -t.weight.value}, 0.0)
            continue
        if _shares_work(net, t):
            continue
        first = alike.setdefault((condition(net, t), t.servers), k)
        if first != k:
            program.equals({("u", k): 1.0, ("u", first): -1.0}, 0.0)


def _clocks(program: _Program, net: Net, k: int, t: Timed, bounds: tuple[int | None, ...]) -> None:
    """Add the constraints on the running clocks of one timed transition."""
    u = ("u", k)
    needs = inputs(t, place_index(net))
    constant_inputs = {p: (a, bounds[p]) for p, a in needs.items() if a is not None}
    max_clocks = min(
        [
            math.inf if t.servers == INFINITE else t.servers,
            *(b // a for a, b in constant_inputs.values() if b is not None),
        ]
    )
    if not needs:
        max_clocks = min(max_clocks, 1)
    if max_clocks < math.inf:
        program.below(
            {u: 1.0},
            max_clocks,
            f"the servers of {t.name}" if max_clocks == t.servers else f"the clocks of {t.name}",
        )
    for p, (a, _) in constant_inputs.items():
        program.below({u: a, ("M", p): -1.0}, 0.0)
    if _shares_work(net, t):
        return
    if _only_inputs(net, t):
        _add_clock_lower_bound(program, u, constant_inputs, max_clocks)
    _little(program, net, k, t)


def _shares_work(net: Net, t: Timed) -> bool:
    """Return whether work can begin, end or wait for a server outside the place of a transition."""
    timer = index_arms(net).get(t.name)
    return timer is not None and not timer.is_implicit


def _add_clock_lower_bound(
    program: _Program,
    u: tuple[str, int],
    constant_inputs: Mapping[int, tuple[int, int | None]],
    max_clocks: float,
) -> None:
    """Add a linear lower bound on min(max_clocks, floor(m / a) over the inputs)."""
    row: dict[tuple[str, int], Real] = {u: -1.0}
    total: Real = (len(constant_inputs) - 1) * max_clocks if len(constant_inputs) > 1 else 0
    if not constant_inputs:
        program.below(row, -1.0)
        return
    for p, (a, b) in constant_inputs.items():
        slope = _slope(a, b, max_clocks)
        if slope is None:
            return
        row[("M", p)] = slope
        total += slope * (a - 1)
    if total < math.inf:
        program.below(row, total)


def _slope(a: int, b: int | None, max_clocks: float) -> Fraction | None:
    """Return the slope of a line through (a - 1, 0) below min(max_clocks, floor(m / a)).

    The line is valid for 0 <= m <= b. Returns None if no positive slope exists.
    """
    if b is None:
        return Fraction(1, a) if max_clocks == math.inf else None
    if b < a:
        return None
    return min(Fraction(1, a), Fraction(min(max_clocks, b // a)) / (b - a + 1))


def _little(program: _Program, net: Net, k: int, t: Timed) -> None:
    mean = mean_time(t) if t.transfer is None else _uncontended_time(net, t)
    if mean is None or not 0 < mean < math.inf:
        return
    s = mean / program.unit
    if keeps_work(net, t):
        program.equals({("u", k): 1.0, ("x", k): -s}, 0.0)
    elif _never_short(net, t):
        program.below({("x", k): s, ("u", k): -1.0}, 0.0)


def keeps_work(net: Net, t: Timed) -> bool:
    """Return whether mean running clocks equal throughput times mean firing time.

    This holds if the work is exponential or never discarded. Transfers are excluded because their
    speed varies.
    """
    memoryless = t.distribution.family == "exp" and t.memory is not Memory.REPEAT
    resumes = t.memory is Memory.RESUME and t.servers != INFINITE and not is_reset(net, t)
    is_complete = memoryless or resumes or not _is_preemptible(net, t)
    return t.transfer is None and is_complete and not _shares_work(net, t)


def _never_short(net: Net, t: Timed) -> bool:
    """Return whether the average service per completed firing is at least the mean time."""
    exponential = (
        t.distribution.family == "exp"
        and t.memory is not Memory.REPEAT
        and (t.transfer is None or t.transfer.latency == 0)
    )
    is_whole = t.distribution.family == "det" or exponential or not _is_preemptible(net, t)
    return is_whole and not _shares_work(net, t)


def _vanishing(program: _Program, net: Net, t: Immediate, bounds: tuple[int | None, ...]) -> None:
    """Add the constraint that an immediate is disabled in every tangible marking."""
    needs = inputs(t, place_index(net))
    if not needs or not _only_inputs(net, t):
        return
    row: dict[tuple[str, int], Real] = {}
    total = Fraction(len(needs) - 1)
    for p, a in needs.items():
        b = bounds[p]
        assert a is not None
        if len(needs) == 1:
            program.below({("M", p): 1.0}, a - 1)
            return
        if b is None or b < a:
            return
        row[("M", p)] = Fraction(1, b - a + 1)
        total += Fraction(a - 1, b - a + 1)
    program.below(row, total)


def _links(program: _Program, net: Net) -> None:
    """Add link capacity constraints over transfers that send at least their mean size."""
    for link in net.links:
        row: dict[tuple[str, int], Real] = {}
        for k, t in enumerate(net.transitions):
            if (
                isinstance(t, Timed)
                and t.transfer is not None
                and link.name in t.transfer.links
                and _is_one(t.speed)
                and _never_short(net, t)
            ):
                size = _mean_work(t)
                if size is not None and math.isfinite(size):
                    row[("x", k)] = size / float(link.capacity) / program.unit
        if row:
            program.below(row, 1.0, f"the capacity of {link.name}")


# --- transitions ----------------------------------------------------------------------------------


def inputs(t: Transition, index: Mapping[str, int]) -> dict[int, int | None]:
    """Return the input multiplicity per place, or None where it depends on the marking."""
    totals: dict[int, int | None] = {}
    for a in t.arcs:
        if a.kind is ArcKind.INPUT:
            p = index[a.place]
            k = constant(a)
            before = totals.get(p, 0)
            totals[p] = None if k is None or before is None else before + k
    return totals


def _only_inputs(net: Net, t: Transition) -> bool:
    """Return whether enabling depends only on constant input arcs."""
    limited = set(find_capacities(net))
    return t.guard is None and not any(
        _disables(a.kind, constant(a), a.place in limited) for a in t.arcs
    )


def _disables(kind: ArcKind, multiplicity: int | None, limited: bool) -> bool:
    if kind is ArcKind.INPUT:
        return multiplicity is None
    return kind in (ArcKind.TEST, ArcKind.INHIBITOR) or (kind is ArcKind.OUTPUT and limited)


def _is_preemptible(net: Net, t: Timed) -> bool:
    """Return whether a clock might be disabled or reset before expiry (conservatively)."""
    needs = find_arc_places(t, ArcKind.INPUT)
    rivals = (u for u in net.transitions if u is not t)
    taken = any(
        a.place in needs and a.kind in (ArcKind.INPUT, ArcKind.FLUSH)
        for u in rivals
        for a in u.arcs
    )
    own = any(a.kind is ArcKind.FLUSH and a.place in needs for a in t.arcs)
    return taken or own or is_reset(net, t) or not _only_inputs(net, t)


def _mean_work(t: Timed) -> float | None:
    """Return the mean work, or None for a variable scale or dependent draws.

    With a joint distribution or a replay, whether a clock starts may be correlated with its work.
    """
    if not isinstance(t.scale, Number) or columns_of(t.distribution) or replays_of(t.distribution):
        return None
    return t.distribution.mean() * float(t.scale.value)


def mean_time(t: Timed) -> float | None:
    """Return the mean uninterrupted firing time; None for transfers or variable timing."""
    size = _mean_work(t)
    if size is None or not _is_positive(t.speed):
        return None
    assert isinstance(t.speed, Number)
    time = size / float(t.speed.value)
    return time if t.transfer is None else None


def _uncontended_time(net: Net, t: Timed) -> float | None:
    """Return the mean duration of a transfer without contention."""
    assert t.transfer is not None
    size = _mean_work(t)
    if size is None or not _is_one(t.speed):
        return None
    rates = [float(link.capacity) for link in net.links if link.name in t.transfer.links]
    return size / min(
        [*rates, *([float(t.transfer.cap)] if t.transfer.cap is not None else [])]
    ) + float(t.transfer.latency)


def _is_positive(speed: object) -> bool:
    return isinstance(speed, Number) and 0 < speed.value < math.inf


def _is_one(speed: object) -> bool:
    return isinstance(speed, Number) and speed.value == 1
