"""Transient analysis of Markov regenerative processes by collocation.

With the state distribution y, the flow of clock starts s and the flow of expiries c::

    y' = y Q + c (D - I)
    c(t) = integral of s(t - x) exp(T x) dF(x)
    s = the part of y B + c D that starts clocks

Q holds all exponential rates, T those that preserve the clock and B those that start one. D gives
the state after an expiry, and F is the firing-time CDF. These are the Markov renewal equations (E.
Cinlar, Introduction to Stochastic Processes, 1975, ch. 10) in supplementary-variable form (R.
German and J. Mitzlaff, LNCS 977 (1995) 209).

They are solved panel by panel at Gauss points. Integration by parts avoids densities. Point masses
of starts are tracked separately, and panels end at the resulting jumps and kinks. For constant
delays this is the method of steps (R. Bellman and K. L. Cooke, Differential-Difference Equations,
1963, ch. 3).

A *schedule* needs no panels. Its clocks are constant, and start only at time 0 or when another one
expires. Between two expiries the process is then an ordinary Markov chain.
"""

import math
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from fractions import Fraction
from itertools import pairwise

import numpy as np
lazy from scipy.sparse import csr_array

from spn.core import budget
from spn.core.arrays import ArrayFunction, Flags, Floats
from spn.core.errors import NotApplicableError, SpnError, make_error
from spn.core.expr.nodes import exact
from spn.core.immutable import immutable
from spn.solvers.markov.collocation import Rule, rule
from spn.solvers.markov.transient import (
    MANY_STEPS,
    SQUARED,
    UNDERFLOW,
    Propagator,
    StiffnessError,
    poisson,
)
from spn.solvers.mrp.firing_time import HALVINGS, FiringTime, firing_time
from spn.solvers.mrp.renewal import GeneralWork, concatenate_moves
from spn.solvers.mrp.state_space import NO_CLOCK, Regenerative, Triplets
from spn.statespace.space import compressed

# Gauss points of a panel, and of the same panels solved again for an estimate of the error
FINE = 12
COARSE = 8
PICARD = 200  # iterations of a panel at most
MAX_STATES = 600  # states: the matrices are dense
MAX_WORK = 3e11  # multiplications of all panels
PANEL_WORK = 1e7  # charged per panel however few the states, for the interpreter
PAIR_WORK = 2e4  # the same for each earlier panel in which an expiring clock may have started
ITERATIONS = 30.0  # of a panel, about
ITERATION_WORK = 80  # of the interpreter, for each of them
WEIGHT_WORK = 200  # of the interpreter, for computing convolution weights
DENSE = 100  # states up to which dense products are faster than sparse ones
BLAS_SPEEDUP = 10  # of a multiplication in a dense matrix product, over that in a sparse one
STEP = 1.0  # largest rate times the length of a panel
SETTLED = 1e-16
RISING = 1e-6  # relative growth of a probability that calls for more iterations
GOAL = 1e-10
MAX_REFINEMENTS = 3  # times the panels are halved at most,
MAX_PANELS = 1_000  # and panels up to which they are
SMOOTHINGS = 3  # integrations after which a kink is taken for smooth
MAX_BREAKPOINTS = 600  # ends of panels that jumps and kinks ask for
SCHEDULE_WORK = 10 * budget.WORK_PER_SECOND  # about the cost of a simulation
PERIOD_WORK = 200  # of the interpreter, for each period of a schedule


@immutable(kw_only=True)
class Snapshot:
    """The solution at one time. All arrays have shape (n,).

    `at` is the distribution, `expiries` the expiry rate and `jump` the probability of an expiry at
    exactly that time. `spent` and `counted` are the time and the expiries accumulated since 0.
    """

    at: Floats
    expiries: Floats
    jump: Floats
    spent: Floats
    counted: Floats


@immutable(kw_only=True)
class Snapshots:
    """A fine and a coarse solution, and their largest difference as the error.

    `absolute_error` is an error of any probability that the difference does not show.
    """

    fine: list[Snapshot]
    coarse: list[Snapshot]
    error: float
    method: str = "collocation"
    absolute_error: float = 0.0


def solve_transient(
    p: Regenerative, clocks: Sequence[GeneralWork], times: Sequence[Fraction]
) -> Snapshots:
    """Solve at ascending times, halving the panels while that is needed and affordable.

    Raises NotApplicableError E0662 if a clock changes speed or pauses, and StiffnessError if too
    many panels are needed.
    """
    firing_times = [_firing_time(p, k, clock) for k, clock in enumerate(clocks)]
    if durations := _find_schedule(p, firing_times):
        # A schedule is followed only if its estimated work is within SCHEDULE_WORK. The allowance
        # is larger, since giving up shortly before the end would waste nearly all of that work.
        with suppress(budget.WorkLimitError), budget.allow(3 * SCHEDULE_WORK):
            if followed := _follow_schedule(p, durations, times):
                return followed
        if p.n > MAX_STATES:
            raise unsupported_transient(
                f"following {p.n:,} markings for that long takes too much work"
            )
    if p.n > MAX_STATES:
        raise unsupported_transient(f"the net has {p.n:,} markings, more than {MAX_STATES}")
    best: Snapshots | None = None
    for halved in range(MAX_REFINEMENTS + 1):
        try:
            grid = _grid(p, firing_times, times, 2.0**-halved)
        except StiffnessError:
            if best is None:
                raise
            break
        if best is not None and len(grid) > MAX_PANELS:
            break
        fine, coarse = (
            _Integrator(p, firing_times, grid, rule(points)).run(times) for points in (FINE, COARSE)
        )
        solution = Snapshots(
            fine=fine,
            coarse=coarse,
            error=max(_difference(a, b) for a, b in zip(fine, coarse, strict=True)),
        )
        best = solution if best is None or solution.error < best.error else best
        if best.error <= GOAL:
            break
    assert best is not None
    return best


def _difference(a: Snapshot, b: Snapshot) -> float:
    counted = float(np.abs(a.counted - b.counted).max(initial=0.0)) / max(
        1.0, float(a.counted.sum())
    )
    return max(float(np.abs(a.at - b.at).max()) + abs(1 - float(a.at.sum())), counted)


def unsupported_transient(reason: str) -> SpnError:
    """Create the error for a net whose transient measures this method cannot compute."""
    return make_error(
        NotApplicableError,
        "E0662",
        f"transient analysis is not supported: {reason}",
        help="use a steady-state measure or a mean first-passage time, or simulate",
    )


def _firing_time(p: Regenerative, k: int, clock: GeneralWork) -> FiringTime | None:
    """Return the firing time of clock `k`, or None if it is never active."""
    speeds = np.unique(p.speed[p.owner == k])
    if not len(speeds):
        return None
    if clock.repeats and np.any(p.suspended[p.owner == k]):
        raise unsupported_transient("a clock is stopped and repeats its work")
    if len(speeds) > 1 or speeds[0] <= 0:
        raise unsupported_transient("a clock changes its speed, or is stopped and keeps its age")
    firing = firing_time(
        clock.distribution, Fraction(exact(clock.scale)) / Fraction(exact(float(speeds[0])))
    )
    if any(x <= 0 for x, _ in firing.atoms):
        raise unsupported_transient("a clock may expire at once")
    return firing


# --- schedules ------------------------------------------------------------------------------------


def _find_schedule(
    p: Regenerative, firing_times: Sequence[FiringTime | None]
) -> dict[int, Fraction]:
    """Return the duration of each clock that is ever active, or nothing if this is no schedule."""
    if np.any(p.owner[p.events.columns] != NO_CLOCK):
        return {}
    atoms = {k: firing.atoms for k, firing in enumerate(firing_times) if firing is not None}
    if not all(len(pairs) == 1 and pairs[0][1] == 1 for pairs in atoms.values()):
        return {}
    return {k: pairs[0][0] for k, pairs in atoms.items()}


def _follow_schedule(
    p: Regenerative, durations: dict[int, Fraction], times: Sequence[Fraction]
) -> Snapshots | None:
    """Advance from one expiry to the next. Return None if there are too many to be affordable."""
    moves = concatenate_moves(p.kept, p.events)
    propagator = Propagator(compressed(p.n, moves.rows, moves.columns, moves.values))
    longest = max(durations.values())
    period_work = float(PERIOD_WORK)
    if p.n > SQUARED:
        products = min(propagator.q * float(longest), MANY_STEPS)
        period_work += products * (p.n + len(moves.rows)) / budget.OPERATIONS_PER_UNIT
    if times[-1] // longest * period_work > SCHEDULE_WORK:
        return None

    # The distribution is split into cohorts by the time at which their clock expires.
    has_clock = p.owner != NO_CLOCK
    cohorts: dict[Fraction | float, Floats] = {}

    def start_clocks(entering: Floats, now: Fraction) -> None:
        for k in np.unique(p.owner[entering > UNDERFLOW]).tolist():
            due = math.inf if k == NO_CLOCK else now + durations[k]
            cohorts[due] = cohorts.get(due, 0.0) + np.where(p.owner == k, entering, 0.0)

    now = Fraction(0)
    start_clocks(p.initial, now)
    spent, counted, jump, no_flow = np.zeros((4, p.n))
    absolute_error = 0.0
    snapshots = []
    for time in times:
        while now < time:
            then = Fraction(min(time, *cohorts))
            for due, cohort in cohorts.items():
                budget.spend(PERIOD_WORK + p.n / 20)
                mass = cohort.sum()
                after, during = propagator.advance(cohort / mass, float(then - now))
                cohorts[due] = mass * after
                spent = spent + mass * during
            absolute_error += propagator.error
            now = then
            ending = cohorts.pop(now, no_flow)
            jump = np.where(has_clock, ending, 0.0)  # The rest has lost its clock meanwhile.
            counted = counted + jump
            start_clocks(ending - jump + p.completion.push(jump), now)
        at = np.sum(list(cohorts.values()), axis=0)
        snapshots.append(Snapshot(at=at, expiries=no_flow, jump=jump, spent=spent, counted=counted))
    return Snapshots(
        fine=snapshots,
        coarse=snapshots,
        error=absolute_error + abs(1 - float(snapshots[-1].at.sum())),
        method=propagator.method(),
        absolute_error=absolute_error,
    )


# --- panels ---------------------------------------------------------------------------------------


def _grid(
    p: Regenerative,
    firing_times: Sequence[FiringTime | None],
    times: Sequence[Fraction],
    part: float,
) -> Floats:
    """Return panel ends that include all times and singularities, plus one extra panel."""
    active = [firing for firing in firing_times if firing is not None]
    q = float((p.kept.sums() + p.events.sums()).max(initial=0.0))
    longest = part * min(
        [
            STEP / q if q else math.inf,
            *(firing.step for firing in active),
            float(times[-1]) or 1e-9,
        ]
    )
    panels = float(times[-1]) / longest
    memory = min(panels, max((firing.end for firing in active), default=0.0) / longest)
    work = FINE * (ITERATIONS * p.n**2 * 4 + memory * (p.n**2 + FINE * p.n)) + PANEL_WORK
    if any(firing.runner.smooth() for firing in active):  # A constant delay has one such panel.
        work += memory * PAIR_WORK
    if panels * work > MAX_WORK:
        raise StiffnessError(panels)
    breakpoints = _breakpoints(active, times)
    rough = any(firing.rough for firing in active)
    ends = [0.0]
    for i, (a, b) in enumerate(pairwise(breakpoints)):
        cuts = np.linspace(a, b, 1 + max(1, math.ceil((b - a) / longest - 1e-9)))[1:]
        if rough:
            halvings = HALVINGS if i == 0 else HALVINGS // 2
            ends += _towards(a, float(cuts[0]), halvings)
        ends += cuts.tolist()
    return np.array([*ends, ends[-1] + min(longest, 1.0 if math.isinf(longest) else longest)])


def _towards(a: float, b: float, halvings: int) -> list[float]:
    return [a + (b - a) * 2.0**-k for k in range(halvings, 0, -1) if a + (b - a) * 2.0**-k > a]


def _breakpoints(firing_times: Sequence[FiringTime], times: Sequence[Fraction]) -> list[float]:
    """Return 0, the query times, and the sums of jumps and kinks up to the last time."""
    for smoothings in range(SMOOTHINGS, -1, -1):
        sums = _sums(firing_times, times[-1], smoothings)
        if sums is not None:
            break
    else:
        raise unsupported_transient(
            "the discrete delays have too many distinct sums up to this time"
        )
    merged: list[float] = []
    for x in sorted({*map(float, sums), *map(float, times), 0.0}):
        if not merged or x - merged[-1] > 1e-12 * x:
            merged.append(x)
    return merged if len(merged) > 1 else [0.0, float(times[-1]) or 1e-9]


def _sums(
    firing_times: Sequence[FiringTime], last: Fraction, smoothings: int
) -> set[Fraction] | None:
    """Return sums of any jumps and at most `smoothings` kinks, or None if too many."""
    jumps = {v for firing in firing_times for v, _ in firing.atoms}
    kinks = {x for firing in firing_times for x in firing.edges} if smoothings else set()
    level = {Fraction(0): 0}
    queue = [Fraction(0)]
    while queue:
        at = queue.pop()
        for step, more in [*((v, 0) for v in jumps), *((x, 1) for x in kinks)]:
            then = at + step
            smoothed = level[at] + more
            if (
                step > 0
                and then <= last
                and smoothed <= smoothings
                and smoothed < level.get(then, smoothings + 1)
            ):
                level[then] = smoothed
                queue.append(then)
                if len(level) > MAX_BREAKPOINTS:
                    return None
    return set(level)


# --- time stepping


@dataclass(slots=True)
class _State:
    """The current distribution and accumulated totals."""

    y: Floats
    spent: Floats
    counted: Floats
    started: list[tuple[float, Floats]] = field(
        default_factory=list
    )  # clocks started all at once: when, and their states if none had expired
    # expiries all at once, by the end of a panel
    jumps: dict[int, Floats] = field(default_factory=dict)


class _Moves:
    """The motion of running clocks within a panel of length `h`, under their subgenerator T.

    `over` is exp(T h), and θ stands for a Gauss point.
    """

    def __init__(self, killed: Floats, h: float, points: Floats) -> None:
        matrices = _short_exponentials(killed, np.r_[1.0, points, -points] * h)
        self.over = matrices[0]
        self._forwards, self._backwards = np.split(matrices[1:], 2)

    def to_points(self, block: Floats) -> Floats:
        """Move each row from the start of the panel to its Gauss point, by exp(T θ h)."""
        return _multiply_each(block, self._forwards)

    def to_start(self, block: Floats) -> Floats:
        """Move each row from its Gauss point back to the start of the panel, by exp(-T θ h)."""
        return _multiply_each(block, self._backwards)


def _multiply_each(block: Floats, matrices: Floats) -> Floats:
    """Multiply each row by its own matrix."""
    if not block.any():
        return np.zeros_like(block)
    budget.spend_arithmetic(matrices.size)
    return np.asarray(np.matmul(block[:, None, :], matrices)[:, 0, :])


class _Integrator:
    """Time stepping on one grid. Blocks have one row per Gauss point."""

    def __init__(
        self, p: Regenerative, firing_times: Sequence[FiringTime | None], grid: Floats, rule: Rule
    ) -> None:
        self.p = p
        self.grid = grid
        self.rule = rule
        self.clocks: list[tuple[Flags, FiringTime]] = [
            (p.owner == k, firing) for k, firing in enumerate(firing_times) if firing is not None
        ]
        self.memory = max((firing.end for _, firing in self.clocks), default=0.0)
        active = p.owner != NO_CLOCK
        internal = dense(p.kept)
        events = dense(p.events)
        exits = np.diag(p.kept.sums() + p.events.sums())
        expired = dense(p.completion)
        self.killed = internal - exits
        self.generator = _as_operator(internal + events - exits)
        self.expired = _as_operator(expired)
        self.events_into = _as_operator(events * active)
        self.expired_into = _as_operator(expired * active)
        self.active = active
        self._weights: dict[tuple[int, float], dict[tuple[float, float], Floats]] = {}
        self._moved: dict[float, _Moves] = {}
        self._survive: dict[tuple[int, Fraction], Floats] = {}

    def run(self, times: Sequence[Fraction]) -> list[Snapshot]:
        n = self.p.n
        nodes = len(self.rule.points)
        now = _State(y=self.p.initial.copy(), spent=np.zeros(n), counted=np.zeros(n))
        past = np.zeros((0, nodes, n))
        begins = np.zeros((0, 2))
        self._begin(now, 0, np.where(self.active, now.y, 0.0))
        requested = [float(t) for t in times]
        snapshots: list[Snapshot] = []
        for k, (t, h) in enumerate(
            zip(self.grid[:-1].tolist(), np.diff(self.grid).tolist(), strict=True)
        ):
            budget.spend(500 + now.y.size)
            jump = self._jump(now, k)
            over = self._moves(h).over
            slope, expiries, starts, at = self._panel(now, past, begins, t, h)
            while (
                len(snapshots) < len(requested) and abs(requested[len(snapshots)] - t) <= 1e-12 * t
            ):
                snapshots.append(self._moment(now, expiries, jump))
            now.counted = now.counted + h * self.rule.weights @ expiries
            now.spent = now.spent + h * self.rule.weights @ at
            now.y = now.y + h * self.rule.weights @ slope
            if starts.any():
                past = np.concatenate([past, self._moves(h).to_start(starts)[None]])
                begins = np.concatenate([begins, [[t, h]]])
            budget.spend_arithmetic((nodes * len(past) / BLAS_SPEEDUP + len(now.started)) * n**2)
            past = (past.reshape(-1, n) @ over).reshape(past.shape)
            young = t + h - begins.sum(axis=1) <= self.memory
            past = past[young]
            begins = begins[young]
            now.started = [
                (when, u @ over) for when, u in now.started if t + h - when <= self.memory
            ]
        return snapshots

    def _moment(self, now: _State, expiries: Floats, jump: Floats) -> Snapshot:
        first = self.rule.values(np.zeros(1))[0] @ expiries
        return Snapshot(at=now.y, expiries=first, jump=jump, spent=now.spent, counted=now.counted)

    def _begin(self, now: _State, k: int, started: Floats) -> None:
        """Start a point mass of clocks at the beginning of panel `k`."""
        if not started.any():
            return
        now.started.append((float(self.grid[k]), started))
        for c, (own, firing) in enumerate(self.clocks):
            for value, prob in firing.atoms:
                due = float(self.grid[k]) + float(value)
                at = int(np.argmin(np.abs(self.grid - due)))
                if abs(float(self.grid[at]) - due) <= 1e-10 * max(1.0, due):
                    into = now.jumps.setdefault(at, np.zeros(self.p.n))
                    into[own] += prob * started[own] @ self._surviving(c, value)

    def _surviving(self, c: int, value: Fraction) -> Floats:
        if (c, value) not in self._survive:
            own = self.clocks[c][0]
            self._survive[c, value] = exponential(self.killed[np.ix_(own, own)], float(value))
        return self._survive[c, value]

    def _jump(self, now: _State, k: int) -> Floats:
        jump = now.jumps.pop(k, np.zeros(self.p.n))
        if jump.any():
            now.y = now.y + self.expired(jump) - jump
            now.counted = now.counted + jump
            self._begin(now, k, self.expired_into(jump))
        return jump

    def _moves(self, h: float) -> _Moves:
        key = float(_round_length(h))
        if key not in self._moved:
            self._moved[key] = _Moves(self.killed, h, self.rule.points)
        return self._moved[key]

    def _panel(
        self, now: _State, past: Floats, begins: Floats, t: float, h: float
    ) -> tuple[Floats, Floats, Floats, Floats]:
        """Compute y', expiries, starts and y at the Gauss points by Picard iteration."""
        moves = self._moves(h)
        history = self._history(now, past, begins, t, h)
        own = [
            (mask, self._find_weights(c, np.zeros(1), h, np.array([h]))[0])
            for c, (mask, _) in enumerate(self.clocks)
        ]
        at = np.repeat(now.y[None, :], len(history), axis=0)
        expiries = moves.to_points(history)
        slope = np.zeros_like(at)
        # Each iteration adds one jump, so tiny probabilities appear after the large ones have settled.
        peak = np.abs(now.y)
        enough = 0
        for k in range(PICARD):
            budget.spend(ITERATION_WORK + 10 * len(self.clocks) + at.size / 20)
            starts = self.events_into(at) + self.expired_into(expiries)
            early = moves.to_start(starts)
            due = history.copy()
            for mask, weight in own:
                due[:, mask] += weight @ early[:, mask]
            before = slope
            flow = expiries
            expiries = moves.to_points(due)
            slope = self.generator(at) + self.expired(expiries) - expiries
            at = now.y + h * self.rule.integrals @ slope
            change = max(float(np.abs(slope - before).max()), float(np.abs(expiries - flow).max()))
            if (np.abs(at[-1]) > (1 + RISING) * peak).any():
                # The two rules stop at different terms, so their difference shows the truncation.
                peak = np.maximum(peak, np.abs(at[-1]))
                enough = k + len(at) // 4
            if k >= enough and change <= SETTLED * max(
                1 / h, float(np.abs(slope).max()), float(np.abs(expiries).max())
            ):
                break
        return slope, expiries, self.events_into(at) + self.expired_into(expiries), at

    def _history(self, now: _State, past: Floats, begins: Floats, t: float, h: float) -> Floats:
        """Return the expiries due to earlier starts, by state at the start of the panel."""
        expiries = np.zeros((len(self.rule.points), self.p.n))
        for c, (mask, firing) in enumerate(self.clocks):
            for when, u in now.started:
                if u[mask].any() and t - when <= firing.end:
                    expiries[:, mask] += (
                        self.rule.density(firing.smooth(t - when + h * self.rule.ends), h)[:, None]
                        * u[mask]
                    )
            # Only starts whose range of ages has probability can expire in this panel.
            youngest = t - begins.sum(axis=1)
            oldest = t + h - begins[:, 0]
            low, high = firing.below(np.maximum([youngest - 1e-6 * h, oldest + 1e-6 * h], 0.0))
            near = np.flatnonzero((youngest <= firing.end) & (high > low))
            if len(near):
                weights = self._find_weights(c, t - begins[near, 0], h, begins[near, 1])
                expiries[:, mask] += np.tensordot(
                    weights, past[near][:, :, mask], axes=([0, 2], [0, 1])
                )
        return expiries

    def _find_weights(self, c: int, offsets: Floats, h: float, lengths: Floats) -> Floats:
        """Return the matrices that map starts in earlier panels to expiries in one of length `h`.

        The earlier panels have these `lengths`, and begin `offsets` before it. An offset of 0 is
        the same panel. The shape is (panels, points, points). With a long tail, as of a lognormal
        repair time, each panel depends on all the thousands before it, so they are handled together.
        """
        _, firing = self.clocks[c]
        known = self._weights.setdefault((c, float(_round_length(h))), {})
        keys = list(
            zip(_round_length(offsets).tolist(), _round_length(lengths).tolist(), strict=True)
        )
        budget.spend(len(keys))
        smooth = []
        for j, key in enumerate(keys):
            if key in known:
                continue
            if offsets[j] - lengths[j] > firing.smooth_from:
                smooth.append(j)
            else:
                known[key] = _convolution_weights(firing, offsets[j], h, lengths[j], self.rule)
        if smooth:
            weights = _smooth_weights(firing, offsets[smooth], h, lengths[smooth], self.rule)
            known.update(zip([keys[j] for j in smooth], weights, strict=True))
        return np.array([known[key] for key in keys])


def _round_length(x: float | Floats) -> Floats:
    """Round lengths to 38 bits, or about 12 digits, for use as cache keys."""
    mantissa, exponent = np.frexp(x)
    return np.asarray(np.ldexp(np.rint(mantissa * 2.0**38), exponent - 38))


def _smooth_weights(
    firing: FiringTime, offsets: Floats, h: float, lengths: Floats, rule: Rule
) -> Floats:
    """Return `_convolution_weights` for several panels over whose ages the CDF is smooth."""
    later = (offsets[:, None] + rule.points * h)[:, :, None]
    before = lengths[:, None, None]
    passed = firing.below(later - rule.fine_points * before) * rule.fine_weights
    budget.spend(WEIGHT_WORK + passed.size / 20)
    at_start, at_end = rule.values(np.array([0.0, 1.0]))
    boundary = at_start * firing.below(later) - at_end * firing.below(later - before)
    return np.asarray(passed @ rule.derivatives(rule.fine_points) + boundary)


def _convolution_weights(
    firing: FiringTime, offset: float, h: float, before: float, rule: Rule
) -> Floats:
    """∫ l(σ) dF(age at σ), by parts, for all Lagrange polynomials l: (points, polynomials)."""
    later = offset + rule.points * h
    end = rule.points if offset == 0 else np.ones(len(later))
    breakpoints = firing.breaks(float((later - end * before).min()), float(later.max()))
    cuts = np.clip((later[:, None] - breakpoints[None, :]) / before, 0.0, end[:, None])
    cuts = np.sort(np.concatenate([np.zeros((len(later), 1)), cuts, end[:, None]], axis=1), axis=1)
    low = cuts[:, :-1, None]
    length = np.diff(cuts, axis=1)[:, :, None]
    sigma = low + length * rule.fine_points
    ages = later[:, None, None] - sigma * before
    passed = firing.below(ages.ravel()).reshape(ages.shape) * length * rule.fine_weights
    budget.spend(WEIGHT_WORK + passed.size / 20)
    derivatives = rule.derivatives(sigma.ravel()).reshape(*sigma.shape, -1)
    total = np.einsum("ipg,ipgl->il", passed, derivatives)
    total += rule.values(np.zeros(1)) * firing.below(later)[:, None]
    total -= rule.values(end) * firing.below(np.maximum(later - end * before, 0.0))[:, None]
    return np.asarray(total)


def dense(moves: Triplets) -> Floats:
    """Convert triplets to a dense matrix."""
    matrix = np.zeros((moves.n, moves.n))
    np.add.at(matrix, (moves.rows, moves.columns), moves.values)
    return matrix


def _as_operator(matrix: Floats) -> ArrayFunction:
    """Return the function that multiplies rows by a matrix, in sparse form if that is faster."""
    n = len(matrix)
    if n <= DENSE or np.count_nonzero(matrix) * BLAS_SPEEDUP > n**2:

        def multiply(rows: Floats) -> Floats:
            budget.spend(rows.size * n / BLAS_SPEEDUP / budget.OPERATIONS_PER_UNIT)
            return np.asarray(rows @ matrix)

        return multiply
    transposed = csr_array(matrix.T)

    def multiply_sparse(rows: Floats) -> Floats:
        budget.spend_arithmetic(rows.size * (1 + transposed.nnz / n))
        return np.asarray(transposed @ rows.T).T

    return multiply_sparse


def exponential(killed: Floats, time: float) -> Floats:
    """Compute exp(T time) for a subgenerator T by uniformisation and squaring."""
    q = float(-killed.diagonal().min(initial=0.0))
    doublings = max(0, math.ceil(math.log2(q * time))) if q else 0
    (total,) = _short_exponentials(killed, np.array([math.ldexp(time, -doublings)]))
    for _ in range(doublings):
        budget.spend_arithmetic(len(total) ** 3 / BLAS_SPEEDUP)
        total = total @ total
    return np.asarray(total)


def _short_exponentials(killed: Floats, times: Floats) -> Floats:
    """Return exp(T t) for each time t of either sign, with shape (times, n, n).

    With the largest exit rate q and P = I + T / q, it is the sum of exp(-q t) (q t)^k / k! P^k, so
    all times share the powers of P. |q t| must be at most about 1.
    """
    n = len(killed)
    q = float(-killed.diagonal().min(initial=0.0))
    if q == 0:
        return np.tile(np.eye(n), (len(times), 1, 1))
    first, longest = poisson(q * float(np.abs(times).max()))
    terms = first + len(longest)
    factors = np.c_[np.exp(-q * times), np.outer(q * times, 1 / np.arange(1, terms))]
    weights = np.cumprod(factors, axis=1)
    move = _as_operator(np.maximum(np.eye(n) + killed / q, 0.0))
    totals = np.empty((len(times), n, n))
    for start in range(0, n, DENSE):  # All powers of all rows would not fit in the cache.
        powers = [np.eye(min(DENSE, n - start), n, start)]
        for _ in range(terms - 1):
            powers.append(move(powers[-1]))
        budget.spend_arithmetic(terms * powers[0].size * (2 + len(times) / BLAS_SPEEDUP))
        totals[:, start : start + DENSE] = np.tensordot(weights, np.array(powers), axes=1)
    return totals
