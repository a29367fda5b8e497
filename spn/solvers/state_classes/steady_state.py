"""Steady state of one-dimensional stochastic state classes.

The outcome and sojourn times of an epoch are integrals over its length. They are piecewise smooth
in the age of the older clocks, with kinks at atoms, endpoints and their differences. Representing
them at Gauss points turns the embedded chain into a finite one over markings, clocks and points
(Nyström's method: W. Hackbusch, Integral Equations, 1995, ch. 4).
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import chain, pairwise

import numpy as np

from spn.core import budget
from spn.core.arrays import Flags, Floats, Ints
from spn.core.errors import AnalysisError, NotApplicableError, make_error
from spn.core.immutable import immutable
from spn.solvers.markov.collocation import Rule
from spn.solvers.mrp.firing_time import FiringTime
from spn.solvers.state_classes.state_space import (
    CODE,
    FRESH,
    GROWN,
    HELP,
    NOTHING,
    SAME,
    AgeClass,
    AgeClasses,
)
from spn.statespace.components import closed, members, reaching, strong_components
from spn.statespace.space import Whole, compressed

MAX_POINTS = 6_000  # states of the finite chain
MAX_PANELS = 100_000  # of one grid of ages or epoch lengths
MAX_KINKS = 80  # where functions of the age may have a kink, in one class
SMOOTHINGS = 3  # integrations after which a kink is taken for smooth
NEGLIGIBLE = 1e-13  # smaller transition probabilities are not edges
MAX_CONDITION = 1e11  # roughly the number of epochs in which the chain must mix
BEYOND = 1e-10  # probability of ages beyond the last panel, where a distribution has no end
BLOCK = 100_000  # matrix entries computed between checks of the time limit
TERMS = 25  # of the series of exp(T x) for q x <= 1
AGE_TOLERANCE = 1e-11
MAX_EPOCHS = 32  # in a panel, whose last Gauss point lies up to 2 % before its end


@immutable(kw_only=True)
class ClassSolution:
    """A recurrent class: its probability, distribution and expiry rates (transitions, n)."""

    probability: float
    pi: Floats
    expiries: Floats


@immutable(kw_only=True)
class SteadyState:
    """The recurrent ``classes``; the number of ``points`` of the finite chain; its ``residual``."""

    classes: tuple[ClassSolution, ...]
    points: int
    residual: float

    def pi(self) -> Floats:
        """Return the distribution, mixed over the classes."""
        return np.asarray(sum(c.probability * c.pi for c in self.classes), dtype=np.float64)

    def expiries(self) -> Floats:
        """Return the expiry rates, mixed over the classes."""
        return np.asarray(sum(c.probability * c.expiries for c in self.classes), dtype=np.float64)


def solve_steady_state(
    a: AgeClasses,
    firing_times: Sequence[FiringTime | None],
    rule: Rule,
    max_points: int = MAX_POINTS,
) -> SteadyState:
    """Compute the steady state. Raise E0694 if clocks can tie or `max_points` is too low."""
    check_ties(a, firing_times)
    return _Chain(a, firing_times, rule, max_points).solve()


def _unsupported_error(what: str, a: AgeClasses, owners: Sequence[int] = ()) -> AnalysisError:
    span = next(
        (t.distribution_span or t.span for k, t in enumerate(a.general) if k in owners), None
    )
    error = make_error(NotApplicableError, CODE, what, span=span, help=HELP)
    assert isinstance(error, AnalysisError)
    return error


# --- clocks that expire together ------------------------------------------------------------------


def check_ties(a: AgeClasses, firing_times: Sequence[FiringTime | None]) -> None:
    """Raise E0694 if two clocks can tie, by propagating atoms of the age through classes."""
    seen: set[tuple[int, float]] = set()
    queue = [(c, 0.0) for c, own in enumerate(a.classes) if not own.aged]
    for own in (own for own in a.classes if own.aged):
        # Whatever the age, clocks that started together can tie, and one that expires at an atom
        # leaves the others at that age.
        for older, after in ((True, GROWN), (False, FRESH)):
            due = _due(own, 0.0, firing_times, older)
            _reject_ties(a, own, due)
            queue += [
                (target, x)
                for cause, becomes, target in own.branches
                for x, at in due
                if (at, after) == (cause, becomes) and a.classes[target].aged
            ]
    while queue:
        budget.spend(20)
        c, age = queue.pop()
        if (c, round(age, 10)) in seen:
            continue
        seen.add((c, round(age, 10)))
        if len(seen) > MAX_POINTS:
            raise _unsupported_error("too many ages have positive probability", a)
        due = _due(a.classes[c], age, firing_times)
        _reject_ties(a, a.classes[c], due)
        for (cause, becomes, target), _ in a.classes[c].branches.items():
            if not a.classes[target].aged:
                continue
            if becomes == SAME:  # suspended: whatever ended the epoch, the age is what it was
                queue.append((target, age))
                continue
            queue.extend(
                (target, age + x if becomes == GROWN else x) for x, at in due if at == cause
            )


def _reject_ties(a: AgeClasses, own: AgeClass, due: Sequence[tuple[float, int]]) -> None:
    for (x, at), (y, other) in pairwise(due):
        if abs(x - y) <= AGE_TOLERANCE * max(1.0, x):
            owners = [own.clocks[i].owner for i in (at, other)]
            names = " and ".join(dict.fromkeys(a.general[k].name for k in owners))
            message = f"clocks of {names} may expire at the same time, with positive probability"
            raise _unsupported_error(message, a, owners)


def _due(
    own: AgeClass, age: float, firing_times: Sequence[FiringTime | None], older: bool | None = None
) -> list[tuple[float, int]]:
    """Return the sorted (time, clock) atoms of the expiries in an epoch.

    If `older` is given, only the older or only the newer clocks take part.
    """
    clocks = _Race(own, age, firing_times).clocks
    clocks = {at: x for at, x in clocks.items() if older in (None, own.clocks[at].older)}
    end = min((firing.end - reached for firing, reached, _ in clocks.values()), default=0)
    atoms = []
    for at, (firing, reached, _) in clocks.items():
        c = own.clocks[at]
        for v, _ in firing.atoms:
            x = float(v) - reached
            if AGE_TOLERANCE < x <= end * (1 + AGE_TOLERANCE):
                atoms += [(x, at)] * min(2, c.count)
    return sorted(atoms)


# --- panels of ages -------------------------------------------------------------------------------


def _limit(firing: FiringTime) -> float:
    """Return the largest age of non-negligible probability."""
    ends = [*map(float, firing.edges), *(float(v) for v, _ in firing.atoms)]
    if ends and float(firing.below(np.array([max(ends)]))[0]) > 1 - 1e-12:
        return max(ends)
    low = 0.0
    high = firing.end
    for _ in range(60):
        middle = (low + high) / 2
        low, high = (
            (middle, high)
            if float(firing.below(np.array([middle]))[0]) < 1 - BEYOND
            else (low, middle)
        )
    return high


def _singularities(firing: FiringTime) -> list[tuple[float, int]]:
    """Return the non-smooth points of the CDF, with order 0 for jumps and 1 for kinks."""
    return [*((float(v), 0) for v, _ in firing.atoms), *((float(x), 1) for x in firing.edges)]


def _kinks(a: AgeClasses, firing_times: Sequence[FiringTime | None]) -> list[list[float]]:
    """Return the possible kinks of each class, from 0 to its largest age."""
    kinks: list[dict[float, int]] = [{} for _ in a.classes]
    ends = [
        min(
            [
                _limit(firing)
                for c in own.clocks
                if c.older and (firing := firing_times[c.owner]) is not None
            ],
            default=0.0,
        )
        for own in a.classes
    ]
    changed = [c for c, own in enumerate(a.classes) if own.aged]
    sources: dict[int, set[int]] = {c: set() for c in range(len(a.classes))}
    for c, own in enumerate(a.classes):
        for _, _, target in own.branches:
            sources[target].add(c)
    while changed:
        c = changed.pop()
        fresh = False
        for place, level in _of_class(a, c, firing_times, kinks):
            if AGE_TOLERANCE < place < ends[c] - AGE_TOLERANCE and _add_kink(
                kinks[c], place, level
            ):
                fresh = True
        if fresh:
            changed.extend(s for s in sources[c] if a.classes[s].aged and s not in changed)
    return [[0.0, *sorted(f), end] if end else [0.0] for f, end in zip(kinks, ends, strict=True)]


def _add_kink(levels: dict[float, int], place: float, level: int) -> bool:
    near = next((p for p in levels if abs(p - place) <= AGE_TOLERANCE * max(1.0, place)), None)
    if near is not None:
        lower = levels[near] > level
        levels[near] = min(levels[near], level)
        return lower
    if len(levels) >= MAX_KINKS:
        return False
    levels[place] = level
    return True


def _of_class(
    a: AgeClasses,
    c: int,
    firing_times: Sequence[FiringTime | None],
    kinks: Sequence[dict[float, int]],
) -> Iterator[tuple[float, int]]:
    own = a.classes[c]
    moving = [own.clocks[i] for i in own.moving()]
    older = [
        p
        for k in own.clocks
        if k.older and (firing := firing_times[k.owner]) is not None
        for p in _singularities(firing)
    ]
    newer = [
        p
        for k in moving
        if not k.older and (firing := firing_times[k.owner]) is not None
        for p in _singularities(firing)
    ]
    ends = [
        p
        for k in moving
        if k.older and (firing := firing_times[k.owner]) is not None
        for p in _singularities(firing)
    ]
    yield from older
    yield from ((x - y, max(i, j)) for x, i in ends for y, j in newer)
    for (cause, becomes, target), _ in own.branches.items():
        then = list(kinks[target].items())
        if becomes == SAME:
            yield from then
            continue
        causes = (
            _singularities(firing_times[own.clocks[cause].owner])  # type: ignore[arg-type]  # seen not to be None
            if cause is not None and firing_times[own.clocks[cause].owner]
            else []
        )
        for p, level in then:
            if level + 1 <= SMOOTHINGS:
                yield p, level + 1
                yield from (
                    (p - y if becomes == GROWN else y - p, level + 1)
                    for y, _ in (newer if becomes == GROWN else ends)
                )
            yield from (
                (p - y if becomes == GROWN else y - p, level) for y, jump in causes if jump == 0
            )


def _typical_epoch(own: AgeClass, firing_times: Sequence[FiringTime | None]) -> float:
    """Return roughly the median seconds by which an epoch of a class ages its older clocks."""
    if all(becomes != GROWN for _, becomes, _ in own.branches):
        return 0.0
    jumps = (entries for (cause, _, _), entries in own.branches.items() if cause is None)
    return min(
        [
            *(1 / rate for entries in jumps for _, _, rate in entries if rate),
            *(
                firing.runner.factor * float(firing.runner.distribution.quantile(0.5 / count))
                for firing, _, count in _Race(own, 0.0, firing_times).clocks.values()
            ),
        ]
    )


def _widest_panels(a: AgeClasses, firing_times: Sequence[FiringTime | None]) -> Floats:
    """Return the limit on the panels of each class.

    If a cycle of short epochs cannot carry an age from the last point of a panel into the next
    panel, a long timer never expires.
    """
    n = len(a.classes)
    widest = np.full(len(a.classes), math.inf)
    epochs = np.array([_typical_epoch(own, firing_times) for own in a.classes])
    edges = [
        (c, target, becomes == GROWN)
        for c, own in enumerate(a.classes)
        for _, becomes, target in own.branches
        if becomes in (SAME, GROWN)
    ]
    arcs = np.array(edges, dtype=np.int64).reshape(-1, 3)
    for longest in np.unique(epochs)[::-1]:
        source, target, grows = arcs[epochs[arcs[:, 0]] <= longest].T
        graph = compressed(n, source, target, np.ones(len(source)))
        label = strong_components(graph.indptr, graph.columns)[1]
        cycles = label[source[(label[source] == label[target]) & (grows > 0)]]
        widest[np.isin(label, cycles)] = MAX_EPOCHS * longest
    return widest


def _cut(
    places: Sequence[float], step: float, bulk: float, a: AgeClasses, widest: float = math.inf
) -> Floats:
    """Split intervals into panels of length `step`, growing geometrically beyond `bulk`."""
    ends = [places[0]]
    for end in places[1:]:
        while end - ends[-1] > AGE_TOLERANCE * max(1.0, end):
            if len(ends) > MAX_PANELS or not min(step, widest):
                raise _unsupported_error("concurrent delays differ too much in time scale", a)
            longest = min(widest, max(step, 0.5 * (ends[-1] - bulk)))
            left = end - ends[-1]
            ends.append(
                end if left <= longest * (1 + 1e-9) else ends[-1] + left / math.ceil(left / longest)
            )
    return np.array(ends)


# --- the finite chain -----------------------------------------------------------------------------


class _Chain:
    def __init__(
        self, a: AgeClasses, firing_times: Sequence[FiringTime | None], rule: Rule, max_points: int
    ) -> None:
        self.a = a
        self.firing_times = firing_times
        self.rule = rule
        self.max_rates = [max(own.exits, default=0.0) for own in a.classes]
        self.steps = [self._step(c) for c in range(len(a.classes))]
        widest = _widest_panels(a, firing_times).tolist()
        self.panels = [
            _cut(self._spread(c, k), self.steps[c], self._bulk(c), a, widest[c])
            for c, k in enumerate(_kinks(a, firing_times))
        ]
        self.points = [max(1, (len(p) - 1) * len(rule.points)) for p in self.panels]
        sizes = [len(own.markings) * k for own, k in zip(a.classes, self.points, strict=True)]
        self.first = np.concatenate([[0], np.cumsum(sizes)]).astype(np.int64)
        self.n = int(self.first[-1])
        if self.n > max_points:
            raise _unsupported_error(
                f"{len(a.classes)} classes of clock ages need {self.n:,} points, more than "
                f"{max_points:,}",
                a,
            )
        self.probabilities = np.zeros((self.n, self.n))
        self.times = np.zeros((self.n, len(a.markings)))
        self.expiries = np.zeros((self.n, len(a.general), len(a.markings)))
        for c, own in enumerate(a.classes):
            for k, age in enumerate(self._ages(c).tolist()):
                budget.spend(1000)
                rows = self.first[c] + np.arange(len(own.markings)) * self.points[c] + k
                (self._add_race if own.moving() else self._add_jumps)(c, age, rows)

    def _step(self, c: int) -> float:
        """Return a panel length that resolves all distributions and rates of a class."""
        own = self.a.classes[c]
        steps = [
            firing.step for k in own.clocks if (firing := self.firing_times[k.owner]) is not None
        ]
        return min([*steps, 3.0 / self.max_rates[c] if self.max_rates[c] else math.inf])

    def _bulk(self, c: int) -> float:
        return max(
            [
                firing.bulk
                for k in self.a.classes[c].clocks
                if (firing := self.firing_times[k.owner]) is not None
            ],
            default=0.0,
        )

    def _spread(self, c: int, kinks: Sequence[float]) -> list[float]:
        """Add graded points to `kinks`, around fractional-power singularities and before atoms."""
        if len(kinks) < 2:
            return list(kinks)
        points = set(kinks)
        for clocks in self.a.classes[c].clocks:
            firing = self.firing_times[clocks.owner]
            if firing is None or not clocks.older:
                continue
            # A long timer can interrupt a short epoch only just before it expires.
            for atom, _ in firing.atoms:
                points.update((float(atom) - self.steps[c] * 2.0 ** np.arange(60)).tolist())
            for edge in map(float, firing.rough):
                away = firing.step * 4.0 ** -np.arange(10)
                points.update([*(edge + away).tolist(), *(edge - away).tolist()])
        inside = sorted(x for x in points if 0 <= x <= kinks[-1])
        return [x for k, x in enumerate(inside) if k == 0 or x - inside[k - 1] > AGE_TOLERANCE]

    def _ages(self, c: int) -> Floats:
        panels = self.panels[c]
        if len(panels) < 2:
            return np.zeros(1)
        return np.asarray(panels[:-1, None] + np.diff(panels)[:, None] * self.rule.points).ravel()

    def _interpolate(self, target: int, ages: Floats) -> tuple[Ints, Floats]:
        """Return the panel of each row of `ages` (i, m) and the basis values (i, m, points)."""
        panels = self.panels[target]
        if len(panels) < 2:
            return np.zeros(len(ages), dtype=np.int64), np.ones((*ages.shape, 1))
        middle = ages.mean(axis=1) * (1 + 1e-15)
        at = np.clip(np.searchsorted(panels, middle, side="right") - 1, 0, len(panels) - 2)
        inside = np.clip((ages - panels[at][:, None]) / np.diff(panels)[at][:, None], 0.0, 1.0)
        return at, self.rule.values(inside.ravel()).reshape(*ages.shape, -1)

    # --- epochs

    def _add_jumps(self, c: int, age: float, rows: Ints) -> None:
        """Fill the rows of a class in which no clock advances."""
        own = self.a.classes[c]
        for i, marking in enumerate(own.markings):
            self.times[rows[i], marking] = 1 / own.exits[i] if own.exits[i] else 1.0
            if not own.exits[i]:
                self.probabilities[rows[i], rows[i]] = 1.0
        for (_, becomes, target), entries in own.branches.items():
            at, values = self._interpolate(target, np.array([[age if becomes == SAME else 0.0]]))
            columns = self._columns(target, int(at[0]))
            for i, j, rate in entries:
                self.probabilities[rows[i], columns[j]] += rate / own.exits[i] * values[0, 0]

    def _columns(self, target: int, panel: int) -> Ints:
        """Return the state indices of one panel, with shape (markings, points)."""
        m = 1 if len(self.panels[target]) < 2 else len(self.rule.points)
        markings = np.arange(len(self.a.classes[target].markings))
        return np.asarray(
            self.first[target]
            + (markings * self.points[target] + panel * m)[:, None]
            + np.arange(m)
        )

    def _add_race(self, c: int, age: float, rows: Ints) -> None:
        own = self.a.classes[c]
        race = _Race(own, age, self.firing_times)
        grid = _cut(
            [0.0, *self._ends(c, age, race), race.end], self.steps[c], self._bulk(c), self.a
        )
        if len(grid) < 2:
            raise _unsupported_error(f"a remaining delay is below {AGE_TOLERANCE:g} s", self.a)
        length = np.diff(grid)[:, None]
        x = grid[:-1, None] + length * self.rule.points
        moves = self._moves(c, x)
        before = length * self.rule.weights * race.survival(x)
        self._add(c, age, rows, None, x, moves * before[:, :, None, None])
        marks = np.array(own.markings)
        self.times[np.ix_(rows, marks)] += np.einsum("iq,iqab->ab", before, moves)
        for at in own.moving():
            density = (
                race.density(at, grid, self.rule)
                * race.survival(x, but=at)
                * length
                * self.rule.weights
            )
            self._add_expiries(c, age, rows, at, x, moves * density[:, :, None, None])
            jumps = race.jumps(at)
            if jumps:
                times = np.array([[t] for t, _ in jumps])
                weight = np.array([[p] for _, p in jumps]) * race.survival(times, but=at)
                self._add_expiries(
                    c, age, rows, at, times, self._moves(c, times) * weight[:, :, None, None]
                )

    def _ends(self, c: int, age: float, race: _Race) -> list[float]:
        """Return the epoch lengths at which the integrand is not smooth."""
        points = race.breaks()
        for _, becomes, target in self.a.classes[c].branches:
            if becomes in (FRESH, GROWN):
                points.extend((self.panels[target] - (age if becomes == GROWN else 0.0)).tolist())
        inside = sorted(x for x in points if AGE_TOLERANCE < x < race.end - AGE_TOLERANCE)
        return [x for k, x in enumerate(inside) if k == 0 or x - inside[k - 1] > AGE_TOLERANCE]

    def _add_expiries(
        self, c: int, age: float, rows: Ints, at: int, x: Floats, weights: Floats
    ) -> None:
        own = self.a.classes[c]
        self.expiries[np.ix_(rows, np.array([own.clocks[at].owner]), np.array(own.markings))] += (
            weights.sum(axis=(0, 1))[:, None, :]
        )
        self._add(c, age, rows, at, x, weights)

    def _add(
        self, c: int, age: float, rows: Ints, cause: int | None, x: Floats, weights: Floats
    ) -> None:
        """Add the transitions of epochs with lengths `x` (i, m) and `weights` (i, m, n, n)."""
        own = self.a.classes[c]
        for (by, becomes, target), entries in own.branches.items():
            if by != cause:
                continue
            route = np.zeros((len(own.markings), len(self.a.classes[target].markings)))
            for i, j, w in entries:
                route[i, j] += w
            ages = {
                NOTHING: np.zeros_like(x),
                SAME: np.full_like(x, age),
                FRESH: x,
                GROWN: age + x,
            }[becomes]
            panel, values = self._interpolate(target, ages)
            after = np.moveaxis(weights @ route, 1, -1)  # (i, n, markings, m)
            ends = after @ values[:, None]
            for k in np.unique(panel).tolist():
                columns = self._columns(target, k)
                self.probabilities[rows[:, None, None], columns[None, :, :]] += ends[
                    panel == k
                ].sum(axis=0)

    def _moves(self, c: int, x: Floats) -> Floats:
        """exp(T x) for lengths x (i, m): (i, m, n, n), by a positive series and squaring."""
        own = self.a.classes[c]
        q = self.max_rates[c]
        n = len(own.markings)
        stay = np.eye(n)
        if not own.kept:
            return np.asarray(stay * np.exp(-np.multiply.outer(x, np.array(own.exits)))[..., None])
        for i in range(n):
            stay[i, i] -= own.exits[i] / q
        for i, j, rate in own.kept:
            stay[i, j] += rate / q
        powers = [np.eye(n)]
        for _ in range(TERMS):
            budget.spend_arithmetic(n**2)
            powers.append(powers[-1] @ stay)
        flat = x.ravel()
        squarings = np.maximum(0, np.ceil(np.log2(np.maximum(q * flat, 1e-300)))).astype(np.int64)
        mean = q * flat / 2.0**squarings
        weights = np.exp(-mean)[:, None] * np.cumprod(
            np.concatenate(
                [np.ones((len(mean), 1)), mean[:, None] / np.arange(1, TERMS + 1)], axis=1
            ),
            axis=1,
        )
        series = np.array(powers)
        matrices = np.empty((len(flat), n, n))
        size = 1 + BLOCK // n**2
        for part in (slice(start, start + size) for start in range(0, len(flat), size)):
            budget.spend_arithmetic(TERMS * matrices[part].size)
            block = np.tensordot(weights[part], series, axes=1)
            for k in range(int(squarings[part].max())):
                more = squarings[part] > k
                block[more] = block[more] @ block[more]
            matrices[part] = block
        return np.asarray(matrices.reshape(*x.shape, n, n))

    # --- the long run

    def solve(self) -> SteadyState:
        start = np.zeros(self.n)
        for c, i, probability in self.a.initial:
            start[self.first[c] + i * self.points[c]] += probability
        linked = np.argwhere(np.abs(self.probabilities) > NEGLIGIBLE)
        graph = compressed(self.n, linked[:, 0], linked[:, 1], np.ones(len(linked)))
        reached = _reachable(graph.indptr, graph.columns, start > 0)
        count, label = strong_components(graph.indptr, graph.columns)
        is_closed = closed(count, label, graph.sources(), graph.columns)
        final = [
            g
            for g, over in zip(members(count, label), is_closed, strict=True)
            if over and reached[g[0]]
        ]
        self._check_closed(final)
        self._check_rates()
        absorption = self._absorption(
            start,
            final,
            np.flatnonzero(reached & ~np.isin(np.arange(self.n), np.concatenate(final))),
        )
        classes = []
        residual = 0.0
        for g, probability in zip(final, absorption, strict=True):
            part, error = self._class(g, probability)
            classes.append(part)
            residual = max(residual, error)
        return SteadyState(classes=tuple(classes), points=self.n, residual=residual)

    def _check_closed(self, final: Sequence[Ints]) -> None:
        """Raise if a firing that is too improbable to be an edge leaves a class for ever."""
        sizes = [len(own.markings) for own in self.a.classes]
        first = np.cumsum([0, *sizes])
        node = np.repeat(np.arange(first[-1]), np.repeat(self.points, sizes))
        arcs = [(0, 0, True)]  # between the markings of all classes, and whether surely possible
        for c, own in enumerate(self.a.classes):
            arcs += [(first[c] + i, first[c] + j, True) for i, j, _ in own.kept]
            for (cause, _, target), entries in own.branches.items():
                possible = cause is None or self._can_expire_first(own, cause)
                arcs += [(first[c] + i, first[target] + j, possible) for i, j, w in entries if w]
        source, to, is_possible = np.array(arcs, dtype=np.int64).T
        everywhere = np.ones(first[-1], dtype=bool)
        for states in final:
            inside = np.isin(np.arange(first[-1]), node[states])
            ahead = reaching(to[is_possible > 0], source[is_possible > 0], inside, everywhere)
            if (ahead & ~reaching(source, to, inside, everywhere)).any():
                raise _unsupported_error(
                    f"the long run depends on a firing with a probability below {NEGLIGIBLE:g}",
                    self.a,
                )

    def _check_rates(self) -> None:
        """Raise if an exponential firing is too improbable in an epoch to be an edge."""
        longest = self.times.max(axis=0)
        for own in self.a.classes:
            jumps = (entries for (cause, _, _), entries in own.branches.items() if cause is None)
            for i, _, rate in chain(own.kept, *jumps):
                if 0 < rate * longest[own.markings[i]] < 1 / MAX_CONDITION:
                    raise _unsupported_error(f"a rate of {rate:g} is too small to resolve", self.a)

    def _can_expire_first(self, own: AgeClass, at: int) -> bool:
        """Return whether the supports prove that a clock can expire before the others."""
        supports = {
            i: firing.runner.support()
            for i, (firing, _, _) in _Race(own, 0.0, self.firing_times).clocks.items()
        }
        shortest = supports.pop(at)[0]
        return all(
            longest == math.inf
            or (own.clocks[i].older <= own.clocks[at].older and longest > shortest + AGE_TOLERANCE)
            for i, (_, longest) in supports.items()
        )

    def _absorption(self, start: Floats, final: Sequence[Ints], transient: Ints) -> list[float]:
        """Return the absorption probability of each class."""
        if len(final) == 1:
            return [1.0]
        visits = self._solve(
            np.eye(len(transient)) - self.probabilities[np.ix_(transient, transient)].T,
            start[transient],
        )
        masses = [
            float(start[g].sum() + visits @ self.probabilities[np.ix_(transient, g)].sum(axis=1))
            for g in final
        ]
        return [p / math.fsum(masses) for p in masses]

    def _solve(self, matrix: Floats, right: Floats) -> Floats:
        """Solve a linear system, and estimate its condition from a random right-hand side."""
        probe = np.random.default_rng(0).normal(size=len(right))
        with suppress(np.linalg.LinAlgError):
            solution, response = np.linalg.solve(matrix, np.column_stack([right, probe])).T
            if np.abs(response).sum() <= MAX_CONDITION * np.linalg.norm(probe):
                return np.asarray(solution)
        raise _unsupported_error("the net changes between its regimes too rarely", self.a)

    def _class(self, states: Ints, probability: float) -> tuple[ClassSolution, float]:
        inner = self.probabilities[np.ix_(states, states)]
        matrix = (np.eye(len(states)) - inner).T
        matrix[-1] = 1.0
        right = np.zeros(len(states))
        right[-1] = 1.0
        entries = self._solve(matrix, right)
        error = float(np.abs(entries @ inner - entries).sum() / np.abs(entries).sum())
        # Include the probability lost by discretisation.
        error = max(error, abs(1.0 - float((entries @ inner).sum())))
        time = entries @ self.times[states]
        total = float(time.sum())
        expiries = np.tensordot(entries, self.expiries[states], axes=1) / total
        return ClassSolution(probability=probability, pi=time / total, expiries=expiries), error


def _reachable(indptr: Whole, columns: Whole, start: Flags) -> Flags:
    seen = start.copy()
    queue = np.flatnonzero(start).tolist()
    while queue:
        budget.check()
        v = queue.pop()
        for w in columns[indptr[v] : indptr[v + 1]].tolist():
            if not seen[w]:
                seen[w] = True
                queue.append(w)
    return seen


class _Race:
    """The clocks of an epoch that advance, older ones having reached an age."""

    def __init__(
        self, own: AgeClass, age: float, firing_times: Sequence[FiringTime | None]
    ) -> None:
        self.clocks: dict[int, tuple[FiringTime, float, int]] = {}
        for at in own.moving():
            c = own.clocks[at]
            firing = firing_times[own.clocks[at].owner]
            assert firing is not None
            self.clocks[at] = firing, age if c.older else 0.0, c.count
        self.end = min((firing.end - age for firing, age, _ in self.clocks.values()), default=0.0)

    def _remaining_survival(self, at: int, x: Floats) -> Floats:
        """Return the survival function of a clock's remaining time."""
        firing, age, _ = self.clocks[at]
        beyond = 1.0 - firing.below(np.append(age, age + x.ravel()))
        return np.asarray(np.maximum(beyond[1:], 0.0).reshape(x.shape) / beyond[0])

    def survival(self, x: Floats, but: int | None = None) -> Floats:
        """Return the probability that no clock expires within `x`, except one of group `but`."""
        probability = np.ones_like(x)
        for at, (_, _, count) in self.clocks.items():
            k = count - 1 if at == but else count
            if k:
                probability = probability * self._remaining_survival(at, x) ** k
        return probability

    def density(self, at: int, grid: Floats, rule: Rule) -> Floats:
        """Return the remaining-time density at the Gauss points, times the size of the group."""
        firing, age, count = self.clocks[at]
        length = np.diff(grid)[:, None]
        ends = age + grid[:-1, None] + length * rule.ends
        passed = firing.smooth(ends.ravel()).reshape(ends.shape)
        here = 1.0 - float(firing.below(np.array([age]))[0])
        return np.asarray(count * ((passed - passed[:, :1]) @ rule.differences.T) / length / here)

    def jumps(self, at: int) -> list[tuple[float, float]]:
        firing, age, count = self.clocks[at]
        here = 1.0 - float(firing.below(np.array([age]))[0])
        return [
            (float(v) - age, count * p / here)
            for v, p in firing.atoms
            if float(v) - age > AGE_TOLERANCE
        ]

    def breaks(self) -> list[float]:
        return [
            x - age
            for firing, age, _ in self.clocks.values()
            for x in firing.breaks(age, age + self.end).tolist()
        ]
