"""Mean field: the fluid limit of a net with large populations, and its refinement.

With populations of the order of N whose rates are N f(x / N), the marking follows the differential
equation dX/dt = F(X), the sum over transitions of change times rate, markings taken as real numbers
(T. G. Kurtz, J. Appl. Prob. 7 (1970) 49). Where all its trajectories end in one fixed point X*,
that is the stationary mean up to o(N). Be A = DF(X*), W the covariance of the fluctuations, which
solves A W + W A' + Q = 0 with Q = sum of change change' rate, and V = -1/2 A^-1 (D2F(X*) : W). Then
the mean is X* + V up to o(1), and that of a smooth h is h(X*) + Dh V + 1/2 D2h : W (N. Gast and B.
Van Houdt, Proc. ACM Meas. Anal. Comput. Syst. 1 (2017) 28, DOI 10.1145/3152542). Nothing is divided
by N here: the formulas are the same in tokens, where V is the whole correction.

Linear invariants of the net make A singular, so all this is done in coordinates of the space that
the changes span. The coordinates are ordered from fast to slow, so that rounding errors of fast
transitions do not reach slow ones (see `Fluid.coordinates`).
"""

from __future__ import annotations

import math
import warnings
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

import numpy as np

from spn.core import budget
from spn.core.errors import Diagnostic
from spn.core.expr.nodes import ONE, Number
from spn.core.measure import FiringRate, LinkRate, Reward, RunningClocks, TimeAverage
from spn.core.net.model import (
    INFINITE,
    ArcKind,
    Immediate,
    Net,
    Timed,
    Transition,
    place_index,
    timed_transitions,
)
from spn.solvers.mean_field.autodiff import Floats, Jet, NotSmoothError, Point, Switch

if TYPE_CHECKING:
    from scipy.integrate import LSODA

SETTLED = 1e-6  # relative Newton step of each place that counts as equilibrium
EMPTY = 1e-9  # tokens that count as none
ROUNDING = 1e-13  # relative size of rounding errors
MAX_CALLS = 20_000  # evaluations of the drift along one trajectory
GROWTH = 8.0  # of the time between two tests for equilibrium
RTOL = 1e-9  # of the integration
ROUGH = 1e-5  # tolerance when searching for other fixed points
STARTS = 5  # initial points of that search
DIVERGENCE = 1e7  # growth factor that counts as unbounded
CLOSE = 1e-3  # fixed points closer than this share of the population are equal
NEAR = 3.0  # standard deviations from a switch that trigger a warning
AT = 1.0  # and within which no refinement is given


# --- applicability


def check_net(net: Net) -> list[Diagnostic]:
    """Return the reasons why an exponential net has no fluid limit."""
    capacity = {p.name for p in net.places if p.capacity is not None}
    return [d for t in net.transitions for d in _check_transition(t, capacity)] + list(
        _check_links(net)
    )


def _check_transition(t: Transition, capacity: set[str]) -> Iterator[Diagnostic]:
    if isinstance(t, Immediate):
        yield _diagnostic(
            t,
            "is immediate, so it has no rate",
            "merge it into the adjacent timed transitions",
        )
    elif (phases := t.distribution.phase_type()) is None or len(phases.alpha) != 1:
        yield _diagnostic(
            t,
            "has a distribution that is not exponential",
            "replicas may have phase-type distributions; other transitions must be exponential",
        )
    if t.guard is not None and not isinstance(t.guard, Number):
        yield _diagnostic(
            t,
            "has a guard, which switches it on and off",
            "use a rate that falls smoothly to 0",
        )
    for a in t.arcs:
        if a.kind in (ArcKind.TEST, ArcKind.INHIBITOR):
            yield _diagnostic(
                t,
                f"is switched on and off by the tokens of {a.place}",
                "use a rate that depends smoothly on them",
            )
        elif a.kind is ArcKind.FLUSH:
            yield _diagnostic(
                t, f"empties {a.place} in one firing", "use constant arc multiplicities"
            )
        elif not isinstance(a.multiplicity, Number):
            yield _diagnostic(
                t,
                f"moves a number of tokens of {a.place} that depends on the marking",
                "use constant arc multiplicities",
            )
        elif a.kind is ArcKind.OUTPUT and a.place in capacity:
            yield _diagnostic(
                t,
                f"stops where {a.place} is full",
                "leave the capacity out if the place never fills",
            )


def _diagnostic(t: Transition, what: str, help: str) -> Diagnostic:
    return Diagnostic(
        code="E0650", message=f"no fluid limit: {t.name} {what}", span=t.span, help=help
    )


def _check_links(net: Net) -> Iterator[Diagnostic]:
    """Require single-link transfers of constant speed, with equal shares if capped."""
    for link in net.links:
        users = [
            t
            for t in timed_transitions(net)
            if t.transfer is not None and link.name in t.transfer.links
        ]
        transfers = [t.transfer for t in users if t.transfer is not None]
        if any(len(x.links) > 1 for x in transfers):
            yield _diagnostic(
                users[0], "goes over several links", "let every transfer use one link"
            )
        elif (
            any(x.cap is not None for x in transfers)
            and len({(x.cap, x.share) for x in transfers}) > 1
        ):
            yield _diagnostic(
                users[0],
                f"has a cap or share on {link.name} that others do not have",
                "give all transfers the same cap and share",
            )
        elif any(not isinstance(t.speed, Number) for t in users):
            yield _diagnostic(
                users[0],
                "has a speed that depends on the marking, on a link",
                "let the share depend on it",
            )


def is_compartmental(net: Net) -> bool:
    """Whether every transition moves single tokens from one place to another, and its rate rises
    with the tokens of that place alone.

    Then two trajectories never get farther apart, in the sum of absolute differences, so that a
    fixed point that is isolated is the only one for so many tokens (J. A. Jacquez and C. P. Simon,
    SIAM Review 35 (1993) 43, section 4).
    """

    def simple(t: Transition) -> bool:
        if not isinstance(t, Timed) or t.guard is not None or not isinstance(t.speed, Number):
            return False
        alone = t.transfer is None or [
            u
            for u in timed_transitions(net)
            if u.transfer and set(u.transfer.links) & set(t.transfer.links)
        ] == [t]
        return alone and sorted((a.kind.name, a.multiplicity == ONE) for a in t.arcs) == [
            ("INPUT", True),
            ("OUTPUT", True),
        ]

    inputs = [a.place for t in net.transitions for a in t.arcs if a.kind is ArcKind.INPUT]
    return len(set(inputs)) == len(inputs) and all(map(simple, net.transitions))


# --- the flow -------------------------------------------------------------------------------------


@dataclass(slots=True)
class Fluid:
    """The ODE of a net, with `changes` (transitions, places) and initial value `start`."""

    net: Net
    index: Mapping[str, int] = field(init=False)
    flows: tuple[Timed, ...] = field(init=False)
    changes: Floats = field(init=False)
    start: Floats = field(init=False)
    dimensions: int = field(init=False)
    capacity: Mapping[str, float] = field(init=False)
    # of each transition the tokens of each place that a clock takes
    needs: Mapping[str, Mapping[str, float]] = field(init=False)
    base_rates: Mapping[str, float] = field(init=False)  # firings per second of a clock at speed 1

    def __post_init__(self) -> None:
        self.index = place_index(self.net)
        self.flows = timed_transitions(self.net)
        self.needs = {t.name: _needs(t) for t in self.flows}
        self.base_rates = {t.name: _base_rate(t) for t in self.flows}
        self.start = np.array([p.initial for p in self.net.places], dtype=np.float64)
        self.changes = np.array([self._change(t) for t in self.flows]).reshape(
            len(self.flows), len(self.start)
        )
        self.capacity = {link.name: float(link.capacity) for link in self.net.links}
        self.dimensions = _orthonormalise(self.changes).shape[1]

    def _change(self, t: Timed) -> Floats:
        change = np.zeros(len(self.start))
        for a in t.arcs:
            sign = {ArcKind.INPUT: -1, ArcKind.OUTPUT: 1}.get(a.kind, 0)
            change[self.index[a.place]] += sign * _multiplicity(a.multiplicity)
        return change

    def point(self, x: Floats, plain: bool = False) -> Point:
        """Create an evaluation point, clipping negative rounding errors."""
        return Point(self.index, np.maximum(x, 0.0), plain)

    def clocks(self, t: Timed, at: Point) -> Jet:
        """Return the real-valued enabling degree, limited by the number of servers."""
        degrees = [
            at.place(p).times(1.0 / k) if k != 1 else at.place(p)
            for p, k in self.needs[t.name].items()
        ] or [at.number(1.0)]
        minimum = degrees[0]
        for degree in degrees[1:]:
            minimum = at.least(minimum, degree)
        return minimum if t.servers == INFINITE else at.least(minimum, at.number(float(t.servers)))

    def rate(self, t: Timed, at: Point) -> Jet:
        """Return the firings per second."""
        work = self.work(t, at).times(self.base_rates[t.name])
        return work if t.speed == ONE else at.jet(t.speed) * work

    def work(self, t: Timed, at: Point) -> Jet:
        """Return the clocks times their link rate. Less than one transfer uses a link partly."""
        running = self.clocks(t, at)
        if t.transfer is None:
            return running
        link = t.transfer.links[0]
        users = [
            (u, u.transfer)
            for u in self.flows
            if u.transfer is not None and u.transfer.links == (link,)
        ]
        total, many = at.number(0.0), at.number(0.0)
        for u, transfer in users:
            clocks = self.clocks(u, at)
            total, many = total + at.jet(transfer.share) * clocks, many + clocks
        if total.value <= 0:
            return running.times(self.capacity[link])
        weight = at.jet(t.transfer.share)
        part = (
            at.number(self.capacity[link])
            * weight
            * total.chain(1 / total.value, -1 / total.value**2, 2 / total.value**3)
        )
        part = part * at.least(many, at.number(1.0))
        if t.transfer.cap is not None:
            part = at.least(part, at.number(float(t.transfer.cap)))
        return running * part

    def rates(self, x: Floats) -> Floats:
        """Return the firings per second (transitions,)."""
        at = self.point(x, plain=True)
        return np.array([self.rate(t, at).value for t in self.flows])

    def gradients(self, x: Floats) -> Floats:
        """Return the derivatives of the rates (transitions, places)."""
        at = self.point(x)
        return np.array([self.rate(t, at).gradient for t in self.flows]).reshape(self.changes.shape)

    def fastest(self, x: Floats) -> float:
        """Return the norm of DF(x), or 1 if that is 0."""
        return float(np.linalg.norm(self.changes.T @ self.gradients(x))) or 1.0

    def coordinates(self, x: Floats) -> tuple[Floats, Floats]:
        """Return a basis (places, dimensions) and the changes in it (dimensions, transitions).

        The basis is built from the transitions that are fastest at `x` first, and these are exactly
        0 in later coordinates. Sums per place would round a yearly rate away beside a fast one.
        """
        speed = self.rates(x) + np.abs(self.gradients(x)).sum(axis=1)
        u = _orthonormalise(self.changes[np.argsort(-speed, kind="stable")])
        c = (self.changes @ u).T
        return u, np.where(np.abs(c) > ROUNDING * np.abs(self.changes).sum(axis=1), c, 0.0)


def _orthonormalise(rows: Floats) -> Floats:
    """Return orthonormal columns that span the rows in their order (Gram-Schmidt, twice)."""
    u = np.zeros((rows.shape[1], 0))
    for row in rows:
        rest = row - u @ (row @ u)
        rest -= u @ (rest @ u)
        if np.linalg.norm(rest) > ROUNDING * np.abs(row).sum():
            u = np.column_stack([u, rest / np.linalg.norm(rest)])
    return u


def _needs(t: Timed) -> dict[str, float]:
    needs: dict[str, float] = {}
    for a in t.arcs:
        if a.kind is ArcKind.INPUT:
            needs[a.place] = needs.get(a.place, 0.0) + _multiplicity(a.multiplicity)
    return needs


def _base_rate(t: Timed) -> float:
    distribution = t.distribution.phase_type()
    assert distribution is not None
    return -distribution.generator[0][0] / float(
        t.scale.value if isinstance(t.scale, Number) else 1
    )


def _multiplicity(node: object) -> float:
    assert isinstance(node, Number)
    return float(node.value)


# --- integration


class IntegrationError(Exception):
    """The integration failed or diverged."""


@dataclass(frozen=True, slots=True)
class Endpoint:
    """The last point of a trajectory. `settled` says whether it is an equilibrium."""

    x: Floats
    settled: bool


def follow(
    fluid: Fluid,
    start: Floats,
    calls: int = MAX_CALLS,
    equilibria: Sequence[Floats] = (),
    rtol: float = RTOL,
) -> Endpoint:
    """Integrate until a new or known equilibrium, or for at most `calls` evaluations."""
    x, span, left = start, 1.0 / fluid.fastest(start), calls
    while left > 0:
        if is_settled(fluid, x) or any(
            np.abs(x - point).max() <= CLOSE * _size(point) for point in equilibria
        ):
            return Endpoint(np.maximum(x, 0.0), True)
        solver, u = _solver(fluid, x, span, rtol)
        while solver.status == "running" and solver.nfev < left:
            _step(solver, fluid.start)
        x, span, left = x + u @ solver.y, GROWTH * span, left - solver.nfev - 1
    return Endpoint(np.maximum(x, 0.0), False)


def _newton_step(fluid: Fluid, x: Floats) -> tuple[Floats, bool]:
    """Return the Newton step in places, and whether it balances the flow in every coordinate."""
    (u, c), rates = fluid.coordinates(x), fluid.rates(x)
    a = c @ fluid.gradients(x) @ u
    scale = np.abs(a).max(axis=1, initial=0.0)
    weights = 1.0 / np.where(scale > 0, scale, np.inf)
    step = np.linalg.lstsq(a * weights[:, None], -(c @ rates) * weights, rcond=ROUNDING / 10)[0]
    noise = ROUNDING * (np.abs(c) @ rates + scale * np.abs(step).sum())
    return u @ step, bool(np.all(np.abs(c @ rates + a @ step) <= noise))


def is_settled(fluid: Fluid, x: Floats) -> bool:
    """Return whether `x` is next to a fixed point.

    A small drift does not show that, since a slow mode may have far to go. The Newton step does.
    """
    step, balances = _newton_step(fluid, x)
    # A step to negative tokens points at a repelling root: a tiny population is about to grow.
    return (
        balances
        and bool(np.all(np.abs(step) <= SETTLED * np.abs(x) + EMPTY))
        and bool(np.all(np.maximum(x, 0.0) + step >= -SETTLED * np.abs(step).sum()))
    )


def imbalance(fluid: Fluid, x: Floats, rates: Floats) -> float:
    """Return the largest ratio of net to gross flow among the coordinates at `x`."""
    _, c = fluid.coordinates(x)
    gross = np.abs(c) @ (rates + EMPTY * np.abs(fluid.gradients(x)).sum(axis=1))
    return float((np.abs(c @ rates) / np.where(gross > 0, gross, 1.0)).max(initial=0.0))


def _solver(fluid: Fluid, start: Floats, span: float, rtol: float = RTOL) -> tuple[LSODA, Floats]:
    """Return an integrator of the displacement from `start`, and the basis of its coordinates."""
    from scipy.integrate import LSODA

    (u, c), slopes = fluid.coordinates(start), fluid.gradients(start)
    return LSODA(
        # Rates continue linearly below 0 tokens, where a kink would stall the implicit steps.
        lambda _, z: c @ (fluid.rates(x := start + u @ z) + slopes @ np.minimum(x, 0.0)),
        0.0,
        np.zeros(fluid.dimensions),
        span,
        first_step=min(span, 1.0 / fluid.fastest(start)) / 100,
        rtol=rtol,
        atol=rtol / 100 * _size(start),
        jac=lambda _, z: c @ fluid.gradients(start + u @ z) @ u,
    ), u


def _size(start: Floats) -> float:
    return max(1.0, float(np.abs(start).sum()))


def _step(solver: LSODA, start: Floats) -> None:
    """Take one step. Raise IntegrationError on failure or divergence."""
    budget.check()
    with np.errstate(all="ignore"), warnings.catch_warnings():
        warnings.simplefilter("ignore")
        solver.step()
    if solver.status == "failed" or not np.abs(solver.y).max(initial=0.0) <= DIVERGENCE * _size(
        start
    ):
        raise IntegrationError


def sample_trajectory(fluid: Fluid, start: Floats, times: Floats) -> list[Floats]:
    """Return the markings at ascending times. Raise IntegrationError if too costly."""
    solver, u = _solver(fluid, start, float(times[-1]))
    markings: list[Floats] = [start for t in times.tolist() if t <= 0]
    while len(markings) < len(times):
        _step(solver, start)
        dense = solver.dense_output()
        while len(markings) < len(times) and times[len(markings)] <= solver.t:
            markings.append(np.maximum(start + u @ dense(times[len(markings)]), 0.0))
        if solver.nfev > 10 * MAX_CALLS:
            raise IntegrationError
    return markings


def state_at(fluid: Fluid, time: float) -> Floats:
    """Return the marking at `time`."""
    if not fluid.dimensions or time <= 0:
        return fluid.start
    return sample_trajectory(fluid, fluid.start, np.array([time]))[0]


def polish_fixed_point(fluid: Fluid, x: Floats) -> Floats:
    """Refine a fixed point by Newton's method. Return `x` if the iteration moves away."""
    y = x
    for _ in range(8):
        step, _ = _newton_step(fluid, y)
        y = y + step
        if not np.abs(y - x).max(initial=0.0) <= CLOSE * _size(x) or np.any(y < -EMPTY * _size(x)):
            return x
        if np.all(np.abs(step) <= ROUNDING * np.abs(y)):
            break
    return np.maximum(y, 0.0)


def other_fixed_points(fluid: Fluid, end: Endpoint) -> list[Floats]:
    """Search for other fixed points with the same invariants.

    Initial points come from runs with perturbed rates. Compartmental nets have no other fixed
    point.
    """
    if is_compartmental(fluid.net):
        return []
    rng = np.random.default_rng(20171)
    fixed_points: list[Floats] = []
    for _ in range(STARTS):
        factors = np.exp(rng.normal(0.0, 2.0, len(fluid.flows)))
        try:
            begin = follow(_ScaledFluid(fluid.net, factors), fluid.start, MAX_CALLS // 50).x
            equilibria = [end.x, *fixed_points]
            endpoint = follow(fluid, begin, MAX_CALLS // 4, equilibria, ROUGH)
        except (IntegrationError, NotSmoothError):
            continue
        x = polish_fixed_point(fluid, endpoint.x)
        if endpoint.settled and all(
            np.abs(x - other).max() > CLOSE * _size(other) for other in equilibria
        ):
            fixed_points.append(x)
    return fixed_points


class _ScaledFluid(Fluid):
    """The same flow with every rate multiplied by a factor."""

    def __init__(self, net: Net, factors: Floats) -> None:
        Fluid.__init__(self, net)
        self.factors = dict(zip((t.name for t in self.flows), factors.tolist(), strict=True))

    def rate(self, t: Timed, at: Point) -> Jet:
        return Fluid.rate(self, t, at).times(self.factors[t.name])


# --- the refinement -------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Correction:
    """The mean shift V, the covariance W and the slowest decay rate at a fixed point."""

    shift: Floats
    covariance: Floats
    slowest: float


class UnstableError(Exception):
    """A fixed point does not attract measurably, or is not isolated."""


def compute_correction(fluid: Fluid, x: Floats) -> Correction:
    """Compute the 1/N correction. Raise UnstableError unless `x` is linearly stable."""
    from scipy.linalg import solve_continuous_lyapunov

    (u, c), places = fluid.coordinates(x), len(x)
    if not u.shape[1]:
        return Correction(np.zeros(places), np.zeros((places, places)), math.inf)
    at = fluid.point(x)
    rates = [fluid.rate(t, at) for t in fluid.flows]
    a = c @ np.array([r.gradient for r in rates]) @ u
    slowest, scale = -float(np.linalg.eigvals(a).real.max()), np.abs(a).max(axis=1)
    if slowest <= max(1e-12 * scale.min(), 1e-15 * scale.max()):
        raise UnstableError
    q = (c * np.array([r.value for r in rates])) @ c.T
    w = u @ solve_continuous_lyapunov(a, -q) @ u.T
    bend = c @ np.array([float(np.sum(r.hessian * w)) for r in rates])
    return Correction(-0.5 * u @ np.linalg.solve(a, bend), w, slowest)


def refined_mean(h: Jet, correction: Correction) -> float:
    """Return the corrected mean of a smooth function of the marking."""
    return (
        h.value
        + float(h.gradient @ correction.shift)
        + 0.5 * float(np.sum(h.hessian * correction.covariance))
    )


def nearest_switch(switches: Sequence[Switch], correction: Correction) -> float:
    """Return the distance to the nearest switch in standard deviations, or infinity."""
    near = math.inf
    for s in switches:
        spread = math.sqrt(max(0.0, float(s.gap.gradient @ correction.covariance @ s.gap.gradient)))
        if spread > 0:
            near = min(near, abs(s.gap.value) / spread)
    return near


# --- rewards


def reward(fluid: Fluid, p: Reward, at: Point) -> Jet:
    """Evaluate a reward with derivatives. Raise NotSmoothError if that is impossible."""
    match p:
        case TimeAverage(value=v):
            return at.jet(v)
        case FiringRate(transition=t, value=v):
            return fluid.rate(_transition(fluid, t), at) * at.jet(v)
        case RunningClocks(transition=t):
            return fluid.clocks(_transition(fluid, t), at)
        case LinkRate(link=link):
            total = at.number(0.0)
            for u in fluid.flows:
                if u.transfer is not None and link in u.transfer.links:
                    total = total + fluid.work(u, at)
            return total
    raise NotSmoothError("it is not a long-run average")


def _transition(fluid: Fluid, name: str) -> Timed:
    return next(t for t in fluid.flows if t.name == name)
