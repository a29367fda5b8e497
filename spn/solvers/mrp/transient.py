"""The course over time of a process with one clock at a time, whatever the distribution of its
life.

A clock that starts at time s and lives for x expires at s + x unless it ends before, so the
expiries follow from the starts before them: with y the distribution over the states, s the flow of
starts, c that of expiries, T the rates that leave the clock alone, F the distribution of a life,

    y' = y Q + c (D - I),   c(t) = integral over x of s(t - x) exp(T x) dF(x),   s = the part of y B
    + c D that starts clocks,

Q being all exponential firings, B those of them that start a clock, D where an expiry leads: the
Markov renewal equations (E. Cinlar, Introduction to Stochastic Processes, 1975, ch. 10) in the form
of supplementary variables (R. German and J. Mitzlaff, LNCS 977 (1995) 209). They are solved panel
by panel by collocation at Gauss points. Starts are polynomials within a panel, and integrals of
these against dF are taken by parts, from the distribution function alone, between its jumps and
kinks. What begins all at once, as at time 0, is followed apart: it expires with the density of the
distribution, and all at once where the distribution has a value of positive probability. These
jumps, and kinks that follow at sums of such places, are ends of panels. (Constant lives alone: the
method of steps, R. Bellman and K. L. Cooke, Differential-Difference Equations, 1963, ch. 3.)
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, field
from fractions import Fraction
from itertools import pairwise

import numpy as np

from spn.core import budget
from spn.core.errors import (
    NotApplicableError,
    SpnError,
    make_error,
)
from spn.core.expr.nodes import exact
from spn.solvers.markov.collocation import Rule, rule
from spn.solvers.markov.transient import StiffnessError, poisson
from spn.solvers.mrp.firing_time import HALVINGS, Life, life_of
from spn.solvers.mrp.renewal import Clock
from spn.solvers.mrp.state_space import NOBODY, Moves, Regenerative
from spn.statespace.space import Bools, Floats

# Gauss points of a panel, and of the same panels solved again for an estimate of the error
FINE, COARSE = 12, 8
PICARD = 200  # iterations of a panel at most
LARGEST = 600  # states: the matrices are dense
MAX_WORK = 3e11  # multiplications of all panels
ITERATIONS = 30.0  # of a panel, about
STEP = 1.0  # largest rate times the length of a panel
SETTLED = 1e-16
GOAL = 1e-10
REFINED = 3  # times the panels are halved at most,
MAX_PANELS = 1_000  # and panels up to which they are
SMOOTHINGS = 3  # integrations after which a kink is taken for smooth
MAX_PLACES = 600  # ends of panels that jumps and kinks ask for


@dataclass(frozen=True, slots=True, kw_only=True)
class Moment:
    """At a time: the distribution ``at`` (n), the flow of ``expiries`` there (n, per second),
    whether some ``jump`` there (n: their probability); and from 0 on: the time ``spent`` (n) in
    each state, the number of expiries ``counted`` (n).
    """

    at: Floats
    expiries: Floats
    jump: Floats
    spent: Floats
    counted: Floats


@dataclass(frozen=True, slots=True, kw_only=True)
class Moments:
    """The moments, those of the same panels with fewer Gauss points ``coarse``, and the largest
    ``error`` that their difference shows: of a probability, or of a mean number of expiries as a
    part of all.
    """

    fine: list[Moment]
    coarse: list[Moment]
    error: float


def moments(p: Regenerative, clocks: Sequence[Clock], times: Sequence[Fraction]) -> Moments:
    """The process at ascending times. Panels are halved until the estimated error is small, as long
    as that is cheap.

    AnalysisError E0662 where a clock changes its speed, or may be frozen or suspended; TooStiff
    where the panels are too many.
    """
    lives = [_life(p, k, clock) for k, clock in enumerate(clocks)]
    if p.n > LARGEST:
        raise unanswered(f"the net has {p.n:,} markings, more than {LARGEST}")
    best: Moments | None = None
    for halved in range(REFINED + 1):
        try:
            grid = _grid(p, lives, times, 2.0**-halved)
        except StiffnessError:
            if best is None:
                raise
            break
        if best is not None and len(grid) > MAX_PANELS:
            break
        fine, coarse = (
            _Course(p, lives, grid, rule(points)).run(times) for points in (FINE, COARSE)
        )
        found = Moments(
            fine=fine,
            coarse=coarse,
            error=max(_off(a, b) for a, b in zip(fine, coarse, strict=True)),
        )
        best = found if best is None or found.error < best.error else best
        if best.error <= GOAL:
            break
    assert best is not None
    return best


def _off(a: Moment, b: Moment) -> float:
    counted = float(np.abs(a.counted - b.counted).max(initial=0.0)) / max(
        1.0, float(a.counted.sum())
    )
    return max(float(np.abs(a.at - b.at).max()) + abs(1 - float(a.at.sum())), counted)


def unanswered(why: str) -> SpnError:
    return make_error(
        NotApplicableError,
        "E0662",
        f"values at a time are not answered: {why}",
        help="ask for the long run or for the mean of a first passage, or simulate",
    )


def _life(p: Regenerative, k: int, clock: Clock) -> Life | None:
    """None for a clock that is never alive."""
    speeds = np.unique(p.speed[p.owner == k])
    if not len(speeds):
        return None
    if clock.repeats and np.any(p.suspended[p.owner == k]):
        raise unanswered("a clock is stopped and repeats its work")
    if len(speeds) > 1 or speeds[0] <= 0:
        raise unanswered("a clock changes its speed, or is stopped and keeps its age")
    found = life_of(
        clock.distribution, Fraction(exact(clock.scale)) / Fraction(exact(float(speeds[0])))
    )
    if any(x <= 0 for x, _ in found.atoms):
        raise unanswered("a clock may expire at once")
    return found


# --- panels ---------------------------------------------------------------------------------------


def _grid(
    p: Regenerative, lives: Sequence[Life | None], times: Sequence[Fraction], part: float
) -> Floats:
    """Ends of panels, ascending from 0, beyond the last time by one panel: all times, jumps and
    kinks are among them.
    """
    alive = [life for life in lives if life is not None]
    q = float((p.kept.sums() + p.events.sums()).max(initial=0.0))
    longest = part * min(
        [STEP / q if q else math.inf, *(life.step for life in alive), max(float(times[-1]), 1e-9)]
    )
    panels = float(times[-1]) / longest
    memory = min(panels, max((life.end for life in alive), default=0.0) / longest)
    if panels * FINE * (ITERATIONS * p.n**2 * 4 + memory * (p.n**2 + FINE * p.n)) > MAX_WORK:
        raise StiffnessError(panels)
    places = _places(alive, times)
    rough = any(life.rough for life in alive)
    found = [0.0]
    for i, (a, b) in enumerate(pairwise(places)):
        cuts = np.linspace(a, b, 1 + max(1, math.ceil((b - a) / longest - 1e-9)))[1:]
        found += [
            *(_towards(a, float(cuts[0]), HALVINGS if i == 0 else HALVINGS // 2) if rough else []),
            *cuts.tolist(),
        ]
    return np.array([*found, found[-1] + min(longest, 1.0 if math.isinf(longest) else longest)])


def _towards(a: float, b: float, halvings: int) -> list[float]:
    return [a + (b - a) * 2.0**-k for k in range(halvings, 0, -1) if a + (b - a) * 2.0**-k > a]


def _places(lives: Sequence[Life], times: Sequence[Fraction]) -> list[float]:
    """0, all times, and sums of jumps and kinks of lives up to the last time: kinks are smoothed at
    each integration, jumps are not.
    """
    for smoothings in range(SMOOTHINGS, -1, -1):
        found = _sums(lives, times[-1], smoothings)
        if found is not None:
            break
    else:
        raise unanswered("values of positive probability have too many sums up to this time")
    merged: list[float] = []
    for x in sorted({*map(float, found), *map(float, times), 0.0}):
        if not merged or x - merged[-1] > 1e-12 * max(1.0, x):
            merged.append(x)
    return merged if len(merged) > 1 else [0.0, float(times[-1]) or 1e-9]


def _sums(lives: Sequence[Life], last: Fraction, smoothings: int) -> set[Fraction] | None:
    """None where they are too many."""
    jumps = {v for life in lives for v, _ in life.atoms}
    kinks = {x for life in lives for x in life.edges} if smoothings else set()
    level = {Fraction(0): 0}
    queue = [Fraction(0)]
    while queue:
        at = queue.pop()
        for step, more in [*((v, 0) for v in jumps), *((x, 1) for x in kinks)]:
            then, smoothed = at + step, level[at] + more
            if (
                step > 0
                and then <= last
                and smoothed <= smoothings
                and smoothed < level.get(then, smoothings + 1)
            ):
                level[then] = smoothed
                queue.append(then)
                if len(level) > MAX_PLACES:
                    return None
    return set(level)


# --- the course -----------------------------------------------------------------------------------


@dataclass(slots=True)
class _Now:
    """Where the march is: the distribution, and what was counted."""

    y: Floats
    spent: Floats
    counted: Floats
    started: list[tuple[float, Floats]] = field(
        default_factory=list
    )  # clocks started all at once: when, and their states if none had expired
    # expiries all at once, by the end of a panel
    jumps: dict[int, Floats] = field(default_factory=dict)


class _Course:
    """One march over a grid; rows of blocks are the Gauss points of a panel."""

    def __init__(
        self, p: Regenerative, lives: Sequence[Life | None], grid: Floats, rule: Rule
    ) -> None:
        self.p, self.grid, self.rule = p, grid, rule
        self.clocks: list[tuple[Bools, Life]] = [
            (p.owner == k, life) for k, life in enumerate(lives) if life is not None
        ]
        self.memory = max((life.end for _, life in self.clocks), default=0.0)
        alive = p.owner != NOBODY
        kept, events = dense(p.kept), dense(p.events)
        exits = np.diag(p.kept.sums() + p.events.sums())
        self.generator, self.killed = kept + events - exits, kept - exits
        self.expired = dense(p.completion)
        self.events_into, self.expired_into = events * alive, self.expired * alive
        self.alive = alive
        self._weights: dict[tuple[int, float, float, float], Floats] = {}
        self._moved: dict[float, tuple[Floats, Floats, Floats]] = {}
        self._survive: dict[tuple[int, Fraction], Floats] = {}

    def run(self, times: Sequence[Fraction]) -> list[Moment]:
        n, nodes = self.p.n, len(self.rule.points)
        now = _Now(y=self.p.initial.copy(), spent=np.zeros(n), counted=np.zeros(n))
        past, begins = np.zeros((0, nodes, n)), np.zeros((0, 2))
        self._begin(now, 0, np.where(self.alive, now.y, 0.0))
        wanted = [float(t) for t in times]
        found: list[Moment] = []
        for k, (t, h) in enumerate(
            zip(self.grid[:-1].tolist(), np.diff(self.grid).tolist(), strict=True)
        ):
            budget.check()
            jump = self._jump(now, k)
            _, outside, over = self._moves(h)
            slope, expiries, starts, at = self._panel(now, past, begins, t, h)
            while len(found) < len(wanted) and abs(wanted[len(found)] - t) <= 1e-12 * max(1.0, t):
                found.append(self._moment(now, expiries, jump))
            now.counted = now.counted + h * self.rule.weights @ expiries
            now.spent = now.spent + h * self.rule.weights @ at
            now.y = now.y + h * self.rule.weights @ slope
            past = (
                np.concatenate([past, np.matmul(starts[:, None, :], outside)[None, :, 0, :]]) @ over
            )
            begins = np.concatenate([begins, [[t, h]]])
            young = t + h - begins.sum(axis=1) <= self.memory
            past, begins = past[young], begins[young]
            now.started = [
                (when, u @ over) for when, u in now.started if t + h - when <= self.memory
            ]
        return found

    def _moment(self, now: _Now, expiries: Floats, jump: Floats) -> Moment:
        first = self.rule.values(np.zeros(1))[0] @ expiries
        return Moment(at=now.y, expiries=first, jump=jump, spent=now.spent, counted=now.counted)

    def _begin(self, now: _Now, k: int, started: Floats) -> None:
        """Clocks start all at once at the beginning of panel ``k``."""
        if not started.any():
            return
        now.started.append((float(self.grid[k]), started))
        for c, (own, life) in enumerate(self.clocks):
            for value, prob in life.atoms:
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

    def _jump(self, now: _Now, k: int) -> Floats:
        jump = now.jumps.pop(k, np.zeros(self.p.n))
        if jump.any():
            now.y = now.y + jump @ self.expired - jump
            now.counted = now.counted + jump
            self._begin(now, k, jump @ self.expired_into)
        return jump

    def _moves(self, h: float) -> tuple[Floats, Floats, Floats]:
        """exp(T θ h) for the Gauss points θ, the same for 1 - θ … as seen from the beginning
        (exp(-T θ h)), and exp(T h).
        """
        key = _rounded(h)
        if key not in self._moved:
            points = self.rule.points.tolist()
            inside = np.array([exponential(self.killed, theta * h) for theta in points])
            outside = np.array([_series(-self.killed * (theta * h)) for theta in points])
            self._moved[key] = inside, outside, exponential(self.killed, h)
        return self._moved[key]

    def _panel(
        self, now: _Now, past: Floats, begins: Floats, t: float, h: float
    ) -> tuple[Floats, Floats, Floats, Floats]:
        """y', expiries, starts and y at the Gauss points, by iteration; panels are short enough for
        that.
        """
        inside, outside, _ = self._moves(h)
        given = self._given(now, past, begins, t, h)
        own = [(mask, self._weight(c, 0.0, h, h)) for c, (mask, _) in enumerate(self.clocks)]
        at = np.repeat(now.y[None, :], len(given), axis=0)
        expiries = np.matmul(given[:, None, :], inside)[:, 0, :]
        slope = np.zeros_like(at)
        for _ in range(PICARD):
            starts = at @ self.events_into + expiries @ self.expired_into
            early = np.matmul(starts[:, None, :], outside)[:, 0, :]
            due = given.copy()
            for mask, weight in own:
                due[:, mask] += weight @ early[:, mask]
            before, flow = slope, expiries
            expiries = np.matmul(due[:, None, :], inside)[:, 0, :]
            slope = at @ self.generator + expiries @ self.expired - expiries
            at = now.y + h * self.rule.integrals @ slope
            change = max(float(np.abs(slope - before).max()), float(np.abs(expiries - flow).max()))
            if change <= SETTLED * max(
                1 / h, float(np.abs(slope).max()), float(np.abs(expiries).max())
            ):
                break
        return slope, expiries, at @ self.events_into + expiries @ self.expired_into, at

    def _given(self, now: _Now, past: Floats, begins: Floats, t: float, h: float) -> Floats:
        """What earlier starts let expire at the Gauss points, in terms of the states at the
        beginning of the panel.
        """
        found = np.zeros((len(self.rule.points), self.p.n))
        for c, (mask, life) in enumerate(self.clocks):
            for when, u in now.started:
                if u[mask].any() and t - when <= life.end:
                    found[:, mask] += (
                        self.rule.density(life.smooth(t - when + h * self.rule.ends), h)[:, None]
                        * u[mask]
                    )
            near = np.flatnonzero(t - begins.sum(axis=1) <= life.end)
            if len(near):
                weights = np.array(
                    [
                        self._weight(c, t - float(begins[j, 0]), h, float(begins[j, 1]))
                        for j in near.tolist()
                    ]
                )
                found[:, mask] += np.tensordot(
                    weights, past[near][:, :, mask], axes=([0, 2], [0, 1])
                )
        return found

    def _weight(self, c: int, apart: float, h: float, before: float) -> Floats:
        """For starts in a panel of length ``before`` that begins ``apart`` before another of length
        ``h``: the expiries at the points of that one, by the values of the starts at their points.
        ``apart`` 0: the same panel, up to the point in question.
        """
        key = c, _rounded(apart), _rounded(h), _rounded(before)
        if key not in self._weights:
            self._weights[key] = _weighted(self.clocks[c][1], apart, h, before, self.rule)
        return self._weights[key]


def _rounded(x: float) -> float:
    """Lengths that differ by rounding alone are one."""
    return float(f"{x:.11e}")


def _weighted(life: Life, apart: float, h: float, before: float, rule: Rule) -> Floats:
    """∫ l(σ) dF(age at σ), by parts, for all Lagrange polynomials l: (points, polynomials)."""
    later = apart + rule.points * h
    end = rule.points if apart == 0 else np.ones(len(later))
    places = life.breaks(float((later - end * before).min()), float(later.max()))
    cuts = np.clip((later[:, None] - places[None, :]) / before, 0.0, end[:, None])
    cuts = np.sort(np.concatenate([np.zeros((len(later), 1)), cuts, end[:, None]], axis=1), axis=1)
    low, length = cuts[:, :-1, None], np.diff(cuts, axis=1)[:, :, None]
    sigma = low + length * rule.fine_points
    ages = later[:, None, None] - sigma * before
    passed = life.below(ages.ravel()).reshape(ages.shape) * length * rule.fine_weights
    slopes = rule.slopes(sigma.ravel()).reshape(*sigma.shape, -1)
    total = np.einsum("ipg,ipgl->il", passed, slopes)
    total += rule.values(np.zeros(1)) * life.below(later)[:, None]
    total -= rule.values(end) * life.below(np.maximum(later - end * before, 0.0))[:, None]
    return np.asarray(total)


def dense(moves: Moves) -> Floats:
    """The steps as a matrix (n, n)."""
    matrix = np.zeros((moves.n, moves.n))
    np.add.at(matrix, (moves.rows, moves.columns), moves.values)
    return matrix


def exponential(killed: Floats, time: float) -> Floats:
    """exp(T time) of a killed generator, by uniformisation of a short step and squaring: no
    subtraction.
    """
    q = float(-killed.diagonal().min(initial=0.0))
    n = len(killed)
    if q == 0:
        return np.eye(n)
    doublings = max(0, math.ceil(math.log2(q * time)))
    first, weights = poisson(q * math.ldexp(time, -doublings))
    move = np.maximum(np.eye(n) + killed / q, 0.0)
    power, found = np.linalg.matrix_power(move, first), np.zeros((n, n))
    for w in weights.tolist():
        found += w * power
        power = power @ move
    for _ in range(doublings):
        found = found @ found
    return found


def _series(matrix: Floats) -> Floats:
    """exp of a matrix of norm 2 or so, by its series."""
    term = total = np.eye(len(matrix))
    for k in range(1, 40):
        term = term @ matrix / k
        total = total + term
        if float(np.abs(term).max(initial=0.0)) < 1e-18:
            break
    return total
