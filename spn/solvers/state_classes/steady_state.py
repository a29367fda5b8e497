"""Long-run behaviour of nets with general clocks at once, one unknown age at a time
(:mod:`spn.solvers.state_classes.state_space`).

From the beginning of an epoch, in a marking with older clocks of age b, the clocks race while
exponential firings move the marking. What follows an epoch, and the mean time in each marking until
then, are integrals over its length. As functions of b they are smooth between places that the
distributions tell: values of positive probability and ends of supports, their differences, and the
differences of these once more. So functions of the age are polynomials on panels through Gauss
points (Nyström's method: W. Hackbusch, Integral Equations, 1995, ch. 4), and the embedded chain
becomes a finite one: of a marking, the clocks, and one of the points. It is the transpose of an
operator on such functions, so that long-run values are as exact as the functions are resolved.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise

import numpy as np

from spn.core import budget
from spn.core.errors import AnalysisError, NotApplicableError, make_error
from spn.solvers.markov.collocation import Rule
from spn.solvers.mrp.firing_time import Life
from spn.solvers.state_classes.state_space import (
    CODE,
    FRESH,
    GROWN,
    HELP,
    NOTHING,
    SAME,
    AgeClasses,
    Class,
)
from spn.statespace.components import closed, members, strong_components
from spn.statespace.space import Bools, Floats, Ints, Whole, compressed

MAX_POINTS = 6_000  # states of the finite chain
MAX_PLACES = 80  # where functions of the age may have a kink, in one class
SMOOTHINGS = 3  # integrations after which a kink is taken for smooth
NEGLIGIBLE = 1e-13  # chances that are no way from one point to another
BEYOND = 1e-10  # probability of ages beyond the last panel, where a distribution has no end
TERMS = 25  # of the series of exp(T x) for q x <= 1
SAME_PLACE = 1e-11


@dataclass(frozen=True, slots=True, kw_only=True)
class AgedClass:
    """A recurrent class: the ``probability`` of ending there, and in the long run inside the
    fraction of time ``pi`` (n) in each marking, and the ``expiries`` (transitions, n) per second
    there.
    """

    probability: float
    pi: Floats
    expiries: Floats


@dataclass(frozen=True, slots=True, kw_only=True)
class AgedRun:
    """The recurrent ``classes``; the number of ``points`` of the finite chain; its ``residual``."""

    classes: tuple[AgedClass, ...]
    points: int
    residual: float

    def pi(self) -> Floats:
        """Mixed over the classes."""
        return np.asarray(sum(c.probability * c.pi for c in self.classes), dtype=np.float64)

    def expiries(self) -> Floats:
        """Mixed over the classes."""
        return np.asarray(sum(c.probability * c.expiries for c in self.classes), dtype=np.float64)


def aged_run(
    a: AgeClasses, lives: Sequence[Life | None], rule: Rule, most: int = MAX_POINTS
) -> AgedRun:
    """The long run, by at most so many points. AnalysisError E0694 where these are not enough, or
    two clocks may expire at the same time with positive probability.
    """
    no_ties(a, lives)
    return _Chain(a, lives, rule, most).solved()


def _refused(what: str, a: AgeClasses, owners: Sequence[int] = ()) -> AnalysisError:
    span = next(
        (t.distribution_span or t.span for k, t in enumerate(a.general) if k in owners), None
    )
    error = make_error(NotApplicableError, CODE, what, span=span, help=HELP)
    assert isinstance(error, AnalysisError)
    return error


# --- clocks that expire together ------------------------------------------------------------------


def no_ties(a: AgeClasses, lives: Sequence[Life | None]) -> None:
    """AnalysisError E0694 where two clocks may expire together: ages of positive probability are
    followed from class to class.
    """
    seen: set[tuple[int, float]] = set()
    queue = [(c, 0.0) for c, own in enumerate(a.classes) if not own.aged]
    while queue:
        budget.check()
        c, age = queue.pop()
        if (c, round(age, 10)) in seen:
            continue
        seen.add((c, round(age, 10)))
        if len(seen) > MAX_POINTS:
            raise _refused("ages of positive probability are too many", a)
        due = _due(a.classes[c], age, lives)
        for (x, at), (y, other) in pairwise(due):
            if abs(x - y) <= SAME_PLACE * max(1.0, x):
                owners = [a.classes[c].clocks[i].owner for i in (at, other)]
                names = " and ".join(dict.fromkeys(a.general[k].name for k in owners))
                raise _refused(
                    f"clocks of {names} may expire at the very same time, with positive "
                    "probability",
                    a,
                    owners,
                )
        for (cause, becomes, target), _ in a.classes[c].ways.items():
            if not a.classes[target].aged:
                continue
            if becomes == SAME:  # suspended: whatever ended the epoch, the age is what it was
                queue.append((target, age))
                continue
            queue.extend(
                (target, age + x if becomes == GROWN else x) for x, at in due if at == cause
            )


def _due(own: Class, age: float, lives: Sequence[Life | None]) -> list[tuple[float, int]]:
    """When clocks of an epoch may expire with positive probability, ascending, a clock for each
    that advances.
    """
    race, found = _Race(own, age, lives), []
    for at, (life, reached, _) in race.clocks.items():
        c = own.clocks[at]
        for v, _ in life.atoms:
            x = float(v) - reached
            if SAME_PLACE < x <= race.end * (1 + SAME_PLACE):
                found += [(x, at)] * min(2, c.count)
    return sorted(found)


# --- panels of ages -------------------------------------------------------------------------------


def _limit(life: Life) -> float:
    """The largest age of a clock that matters."""
    ends = [*map(float, life.edges), *(float(v) for v, _ in life.atoms)]
    if ends and float(life.below(np.array([max(ends)]))[0]) > 1 - 1e-12:
        return max(ends)
    low, high = 0.0, life.end
    for _ in range(60):
        middle = (low + high) / 2
        low, high = (
            (middle, high)
            if float(life.below(np.array([middle]))[0]) < 1 - BEYOND
            else (low, middle)
        )
    return high


def _places(life: Life) -> list[tuple[float, int]]:
    """Where the distribution function is not smooth, and how many integrations that has seen: none
    for jumps.
    """
    return [*((float(v), 0) for v, _ in life.atoms), *((float(x), 1) for x in life.edges)]


def _kinks(a: AgeClasses, lives: Sequence[Life | None]) -> list[list[float]]:
    """For each class the ages at which its functions may have a kink, ascending from 0 to the
    largest age.
    """
    found: list[dict[float, int]] = [{} for _ in a.classes]
    ends = [
        min(
            [_limit(life) for c in own.clocks if c.older and (life := lives[c.owner]) is not None],
            default=0.0,
        )
        for own in a.classes
    ]
    changed = [c for c, own in enumerate(a.classes) if own.aged]
    sources: dict[int, set[int]] = {c: set() for c in range(len(a.classes))}
    for c, own in enumerate(a.classes):
        for _, _, target in own.ways:
            sources[target].add(c)
    while changed:
        c = changed.pop()
        fresh = False
        for place, level in _of_class(a, c, lives, found):
            if SAME_PLACE < place < ends[c] - SAME_PLACE and _added(found[c], place, level):
                fresh = True
        if fresh:
            changed.extend(s for s in sources[c] if a.classes[s].aged and s not in changed)
    return [[0.0, *sorted(f), end] if end else [0.0] for f, end in zip(found, ends, strict=True)]


def _added(known: dict[float, int], place: float, level: int) -> bool:
    near = next((p for p in known if abs(p - place) <= SAME_PLACE * max(1.0, place)), None)
    if near is not None:
        lower = known[near] > level
        known[near] = min(known[near], level)
        return lower
    if len(known) >= MAX_PLACES:
        return False
    known[place] = level
    return True


def _of_class(
    a: AgeClasses, c: int, lives: Sequence[Life | None], found: Sequence[dict[float, int]]
) -> Iterator[tuple[float, int]]:
    own = a.classes[c]
    moving = [own.clocks[i] for i in own.moving()]
    older = [
        p
        for k in own.clocks
        if k.older and (life := lives[k.owner]) is not None
        for p in _places(life)
    ]
    newer = [
        p
        for k in moving
        if not k.older and (life := lives[k.owner]) is not None
        for p in _places(life)
    ]
    ends = [
        p for k in moving if k.older and (life := lives[k.owner]) is not None for p in _places(life)
    ]
    yield from older
    yield from ((x - y, max(i, j)) for x, i in ends for y, j in newer)
    for (cause, becomes, target), _ in own.ways.items():
        then = list(found[target].items())
        if becomes == SAME:
            yield from then
            continue
        causes = (
            _places(lives[own.clocks[cause].owner])  # type: ignore[arg-type]  # seen not to be None
            if cause is not None and lives[own.clocks[cause].owner]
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


def _cut(places: Sequence[float], step: float, bulk: float) -> Floats:
    """Ends of panels of at most a length, or half of their distance from the place beyond which the
    distributions have but tails.
    """
    found = [places[0]]
    for end in places[1:]:
        while end - found[-1] > SAME_PLACE * max(1.0, end):
            longest = max(step, 0.5 * (found[-1] - bulk))
            left = end - found[-1]
            found.append(
                end
                if left <= longest * (1 + 1e-9)
                else found[-1] + left / math.ceil(left / longest)
            )
    return np.array(found)


# --- the finite chain -----------------------------------------------------------------------------


class _Chain:
    def __init__(self, a: AgeClasses, lives: Sequence[Life | None], rule: Rule, most: int) -> None:
        self.a, self.lives, self.rule = a, lives, rule
        self.pace = [max(own.exits, default=0.0) for own in a.classes]
        self.steps = [self._step(c) for c in range(len(a.classes))]
        self.panels = [
            _cut(self._spread(c, k), self.steps[c], self._bulk(c))
            for c, k in enumerate(_kinks(a, lives))
        ]
        self.points = [max(1, (len(p) - 1) * len(rule.points)) for p in self.panels]
        sizes = [len(own.markings) * k for own, k in zip(a.classes, self.points, strict=True)]
        self.first = np.concatenate([[0], np.cumsum(sizes)]).astype(np.int64)
        self.n = int(self.first[-1])
        if self.n > most:
            raise _refused(
                f"{len(a.classes)} classes of clock ages ask for {self.n:,} points, more than "
                f"{most:,}",
                a,
            )
        self.chances = np.zeros((self.n, self.n))
        self.times = np.zeros((self.n, len(a.markings)))
        self.expiries = np.zeros((self.n, len(a.general), len(a.markings)))
        for c, own in enumerate(a.classes):
            for k, age in enumerate(self._ages(c).tolist()):
                rows = self.first[c] + np.arange(len(own.markings)) * self.points[c] + k
                (self._raced if own.moving() else self._jumped)(c, age, rows)

    def _step(self, c: int) -> float:
        """The length of a panel over which everything in a class is resolved."""
        own = self.a.classes[c]
        steps = [life.step for k in own.clocks if (life := self.lives[k.owner]) is not None]
        return min([*steps, 3.0 / self.pace[c] if self.pace[c] else math.inf])

    def _bulk(self, c: int) -> float:
        return max(
            [
                life.bulk
                for k in self.a.classes[c].clocks
                if (life := self.lives[k.owner]) is not None
            ],
            default=0.0,
        )

    def _spread(self, c: int, kinks: Sequence[float]) -> list[float]:
        """Kinks, and places ever closer to those where a distribution is like no polynomial."""
        if len(kinks) < 2:
            return list(kinks)
        found = set(kinks)
        for clocks in self.a.classes[c].clocks:
            life = self.lives[clocks.owner]
            if life is None or not clocks.older:
                continue
            for edge in map(float, life.rough):
                away = life.step * 4.0 ** -np.arange(10)
                found.update([*(edge + away).tolist(), *(edge - away).tolist()])
        inside = sorted(x for x in found if 0 <= x <= kinks[-1])
        return [x for k, x in enumerate(inside) if k == 0 or x - inside[k - 1] > SAME_PLACE]

    def _ages(self, c: int) -> Floats:
        panels = self.panels[c]
        if len(panels) < 2:
            return np.zeros(1)
        return np.asarray(panels[:-1, None] + np.diff(panels)[:, None] * self.rule.points).ravel()

    def _through(self, target: int, ages: Floats) -> tuple[Ints, Floats]:
        """Panels (i) of rows of ages (i, m), each row inside one, and the values there of the
        polynomials of it (i, m, points).
        """
        panels = self.panels[target]
        if len(panels) < 2:
            return np.zeros(len(ages), dtype=np.int64), np.ones((*ages.shape, 1))
        middle = ages.mean(axis=1) * (1 + 1e-15)
        at = np.clip(np.searchsorted(panels, middle, side="right") - 1, 0, len(panels) - 2)
        inside = np.clip((ages - panels[at][:, None]) / np.diff(panels)[at][:, None], 0.0, 1.0)
        return at, self.rule.values(inside.ravel()).reshape(*ages.shape, -1)

    # --- epochs

    def _jumped(self, c: int, age: float, rows: Ints) -> None:
        """No clock advances: each firing ends an epoch."""
        own = self.a.classes[c]
        for i, marking in enumerate(own.markings):
            self.times[rows[i], marking] = 1 / own.exits[i] if own.exits[i] else 1.0
            if not own.exits[i]:
                self.chances[rows[i], rows[i]] = 1.0
        for (_, becomes, target), entries in own.ways.items():
            at, values = self._through(target, np.array([[age if becomes == SAME else 0.0]]))
            columns = self._columns(target, int(at[0]))
            for i, j, rate in entries:
                self.chances[rows[i], columns[j]] += rate / own.exits[i] * values[0, 0]

    def _columns(self, target: int, panel: int) -> Ints:
        """The states of each marking (markings, points) on a panel of a class."""
        m = 1 if len(self.panels[target]) < 2 else len(self.rule.points)
        markings = np.arange(len(self.a.classes[target].markings))
        return np.asarray(
            self.first[target]
            + (markings * self.points[target] + panel * m)[:, None]
            + np.arange(m)
        )

    def _raced(self, c: int, age: float, rows: Ints) -> None:
        own = self.a.classes[c]
        race = _Race(own, age, self.lives)
        grid = _cut([0.0, *self._ends(c, age, race), race.end], self.steps[c], self._bulk(c))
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
            self._expired(c, age, rows, at, x, moves * density[:, :, None, None])
            jumps = race.jumps(at)
            if jumps:
                times = np.array([[t] for t, _ in jumps])
                weight = np.array([[p] for _, p in jumps]) * race.survival(times, but=at)
                self._expired(
                    c, age, rows, at, times, self._moves(c, times) * weight[:, :, None, None]
                )

    def _ends(self, c: int, age: float, race: _Race) -> list[float]:
        """Lengths of an epoch at which something is not smooth."""
        found = race.breaks()
        for _, becomes, target in self.a.classes[c].ways:
            if becomes in (FRESH, GROWN):
                found.extend((self.panels[target] - (age if becomes == GROWN else 0.0)).tolist())
        inside = sorted(x for x in found if SAME_PLACE < x < race.end - SAME_PLACE)
        return [x for k, x in enumerate(inside) if k == 0 or x - inside[k - 1] > SAME_PLACE]

    def _expired(self, c: int, age: float, rows: Ints, at: int, x: Floats, weights: Floats) -> None:
        own = self.a.classes[c]
        self.expiries[np.ix_(rows, np.array([own.clocks[at].owner]), np.array(own.markings))] += (
            weights.sum(axis=(0, 1))[:, None, :]
        )
        self._add(c, age, rows, at, x, weights)

    def _add(
        self, c: int, age: float, rows: Ints, cause: int | None, x: Floats, weights: Floats
    ) -> None:
        """What follows: ``weights`` (i, m, n, n) of the markings in which an epoch of a length
        ``x`` (i, m) ends.
        """
        own = self.a.classes[c]
        for (by, becomes, target), entries in own.ways.items():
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
            panel, values = self._through(target, ages)
            after = np.moveaxis(weights @ route, 1, -1)  # (i, n, markings, m)
            ends = after @ values[:, None]
            for k in np.unique(panel).tolist():
                columns = self._columns(target, k)
                self.chances[rows[:, None, None], columns[None, :, :]] += ends[panel == k].sum(
                    axis=0
                )

    def _moves(self, c: int, x: Floats) -> Floats:
        """exp(T x) for lengths x (i, m): (i, m, n, n), by a positive series and squaring."""
        own, q = self.a.classes[c], self.pace[c]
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
            budget.check()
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
        found = np.tensordot(weights, np.array(powers), axes=1)
        for k in range(int(squarings.max(initial=0))):
            budget.check()
            more = squarings > k
            found[more] = found[more] @ found[more]
        return np.asarray(found.reshape(*x.shape, n, n))

    # --- the long run

    def solved(self) -> AgedRun:
        start = np.zeros(self.n)
        for c, i, chance in self.a.initial:
            start[self.first[c] + i * self.points[c]] += chance
        linked = np.argwhere(np.abs(self.chances) > NEGLIGIBLE)
        chain = compressed(self.n, linked[:, 0], linked[:, 1], np.ones(len(linked)))
        reached = _reached(chain.indptr, chain.columns, start > 0)
        count, label = strong_components(chain.indptr, chain.columns)
        shut = closed(count, label, chain.sources(), chain.columns)
        final = [
            g for g, over in zip(members(count, label), shut, strict=True) if over and reached[g[0]]
        ]
        ways = self._ways(
            start,
            final,
            np.flatnonzero(reached & ~np.isin(np.arange(self.n), np.concatenate(final))),
        )
        found, residual = [], 0.0
        for g, chance in zip(final, ways, strict=True):
            part, off = self._class(g, chance)
            found.append(part)
            residual = max(residual, off)
        return AgedRun(classes=tuple(found), points=self.n, residual=residual)

    def _ways(self, start: Floats, final: Sequence[Ints], transient: Ints) -> list[float]:
        """The probability of ending in each class."""
        if len(final) == 1:
            return [1.0]
        visits = np.linalg.solve(
            np.eye(len(transient)) - self.chances[np.ix_(transient, transient)].T, start[transient]
        )
        found = [
            float(start[g].sum() + visits @ self.chances[np.ix_(transient, g)].sum(axis=1))
            for g in final
        ]
        return [p / math.fsum(found) for p in found]

    def _class(self, states: Ints, chance: float) -> tuple[AgedClass, float]:
        inner = self.chances[np.ix_(states, states)]
        matrix = (np.eye(len(states)) - inner).T
        matrix[-1] = 1.0
        right = np.zeros(len(states))
        right[-1] = 1.0
        entries = np.linalg.solve(matrix, right)
        off = float(np.abs(entries @ inner - entries).sum() / np.abs(entries).sum())
        # chances that were lost on the way
        off = max(off, abs(1.0 - float((entries @ inner).sum())))
        time = entries @ self.times[states]
        total = float(time.sum())
        expiries = np.tensordot(entries, self.expiries[states], axes=1) / total
        return AgedClass(probability=chance, pi=time / total, expiries=expiries), off


def _reached(indptr: Whole, columns: Whole, start: Bools) -> Bools:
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

    def __init__(self, own: Class, age: float, lives: Sequence[Life | None]) -> None:
        self.clocks: dict[int, tuple[Life, float, int]] = {}
        for at in own.moving():
            c, life = own.clocks[at], lives[own.clocks[at].owner]
            assert life is not None
            self.clocks[at] = life, age if c.older else 0.0, c.count
        self.end = min((life.end - age for life, age, _ in self.clocks.values()), default=0.0)

    def _left(self, at: int, x: Floats) -> Floats:
        """P(a clock lives for x more)."""
        life, age, _ = self.clocks[at]
        beyond = 1.0 - life.below(np.append(age, age + x.ravel()))
        return np.asarray(np.maximum(beyond[1:], 0.0).reshape(x.shape) / beyond[0])

    def survival(self, x: Floats, but: int | None = None) -> Floats:
        """P(none has expired after x), one of them left out."""
        found = np.ones_like(x)
        for at, (_, _, count) in self.clocks.items():
            k = count - (at == but)
            if k:
                found = found * self._left(at, x) ** k
        return found

    def density(self, at: int, grid: Floats, rule: Rule) -> Floats:
        """Of the time at which the first of these clocks would expire, at the points of each panel,
        without jumps; with the factor that counts them.
        """
        life, age, count = self.clocks[at]
        length = np.diff(grid)[:, None]
        ends = age + grid[:-1, None] + length * rule.ends
        passed = life.smooth(ends.ravel()).reshape(ends.shape)
        here = 1.0 - float(life.below(np.array([age]))[0])
        return np.asarray(count * ((passed - passed[:, :1]) @ rule.differences.T) / length / here)

    def jumps(self, at: int) -> list[tuple[float, float]]:
        life, age, count = self.clocks[at]
        here = 1.0 - float(life.below(np.array([age]))[0])
        return [
            (float(v) - age, count * p / here) for v, p in life.atoms if float(v) - age > SAME_PLACE
        ]

    def breaks(self) -> list[float]:
        return [
            x - age
            for life, age, _ in self.clocks.values()
            for x in life.breaks(age, age + self.end).tolist()
        ]
