"""Mean times of a round whose tokens share links and servers on their ways: a decomposition into stations, one token seen among the others.

Every stage becomes a delay, or a visit to a *station* (a link, or the servers of a transition). Along the round the distribution functions
of the times at which a token of every branch comes to, and leaves, every stage are followed on a grid of times.

- A delay is a convolution with its law; a join takes the product of what comes to it.
- A station does work at pace(n) with n tokens there. A token that is there sees of the others as many as if each were there independently
  with its own chance p: that is the rate E[pace(1 + K) / (1 + K)], K binomial, at which its work is done (processor sharing; the arrival
  theorem's view, in time). It leaves when the work done for it since it came is what it brought.

That tokens are independent is an approximation: their times at a station are not. Where a station is the last before a join, the
join is told from the whole of the work instead (:mod:`spn.dist.emptying`), which needs only the times of *coming* to be independent. And
where all tokens come to a link at the beginning, with equal constant sizes, they leave together. So a round of delays, a link for all at
once, delays, and a last link or single server is exact in its length; what the tokens of one branch wait for is not.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from fractions import Fraction

import numpy as np

from spn.dist.deterministic import Deterministic
from spn.dist.emptying import ALL, Crowd, delayed, mean_from, needs
from spn.dist.extremes import breakpoints
from spn.dist.lattice import cell_averages
from spn.dist.law import Floats, Law
from spn.dist.leaves import leaves
from spn.dist.scaled import Scaled
from spn.expr.nodes import constant
from spn.net.model import INFINITE, Net, Timed
from spn.solvers.forkjoin import Times, Timing, one_after_another
from spn.structural.rounds import BEGINNING, Phase

STEPS = 1_000  # of the finer of two grids, whose values are extrapolated
FIRST = 250  # of the grid on which its length is found
OVER = 1e-7  # chance that a round is not over, at its end
SIZES = 24  # values in place of a law of work
FEW = 64  # tokens of the smaller kinds that are told apart at the last station
MOST_LAST = 20_000  # tokens up to which a last station is told from its work


@dataclass(frozen=True, slots=True, kw_only=True)
class Station:
    """A link, or the servers of a transition."""

    name: str
    most: float  # work per second at most
    each: float  # for one token, at most
    servers: int  # 0 of a link


@dataclass(frozen=True, slots=True)
class _Step:
    """A part of a branch's way, of its stage number ``stage``: ``law`` is of seconds, or of the work to be done at ``station``."""

    stage: int
    law: Law
    station: str | None


@dataclass(frozen=True, slots=True, kw_only=True)
class _Way:
    """Branches of one kind: ``members`` (indices), ``tokens`` in all, and the steps of each token."""

    members: tuple[int, ...]
    tokens: int
    origin: int
    steps: tuple[_Step, ...]
    into: int


def refused_transfers(p: Phase) -> Iterator[tuple[Timed, str]]:
    """The transfers of a phase that are not decomposed, and why: what shares a link has to share it equally."""
    passing = _passing(p)
    for link, users in _users(p).items():
        if sum(n for _, n, _ in users) < 2:
            continue
        kinds = {(x.share, x.cap, t.speed) for t, _, _ in users if (x := t.transfer) is not None}
        for t, _, place in users:
            links = t.transfer.links if t.transfer is not None else ()
            if len(links) > 1:
                yield t, f"{t.name} uses {len(links)} links at a time, and shares {link}"
            elif not place:
                yield t, f"{t.name} joins tokens over {link}, which it shares with other transfers"
            elif t.servers != INFINITE and t.servers < passing[place]:
                yield t, f"{t.name} has {t.servers} servers for {passing[place]} tokens: transfers wait before their link"
            elif len(kinds) > 1:
                yield t, f"transfers over {link} have different shares, caps or speeds"


def _users(p: Phase) -> dict[str, list[tuple[Timed, int, str]]]:
    """The transfers of a phase over every link, with tokens and place, "" of a join. The last join has all links for itself."""
    found: dict[str, list[tuple[Timed, int, str]]] = {}
    clocks = [(s.timed, b.tokens, s.place) for b in p.branches for s in b.stages] + [(j.timed, 1, "") for j in p.joins[:-1]]
    for t, tokens, place in clocks:
        for link in t.transfer.links if t is not None and t.transfer is not None else ():
            assert t is not None
            found.setdefault(link, []).append((t, tokens, place))
    return found


def _passing(p: Phase) -> dict[str, int]:
    """How many tokens pass each place in a phase."""
    found: dict[str, int] = {}
    for b in p.branches:
        for s in b.stages:
            found[s.place] = found.get(s.place, 0) + b.tokens
    return found


class Contention:
    """The phases of a net in which tokens may wait for one another. Where ``stays`` is false, how long tokens are at shared stations is
    left out (0) if the length of the round does not depend on it: that takes most of the time."""

    def __init__(self, net: Net, times: Times, *, stays: bool = True) -> None:
        self.stays = stays
        self.times = times
        self.capacities = {link.name: float(link.capacity) for link in net.links}
        self.shared: set[str] = set()  # stations at which tokens met
        self.exact = True  # whether all mean times at which joins have their tokens were
        self.guessed: list[frozenset[tuple[int, int]]] = []  # of each phase the branches and stages whose mean times are approximations

    def phase(self, p: Phase) -> Timing:
        """Mean times of a phase, ``error`` being that of exact parts alone."""
        course = self.course(p)
        return self.times.phase(p) if course is None else self._timing(p, course.ways, course.found(self.stays))

    def course(self, p: Phase) -> _Course | None:
        """The course of a phase, not followed yet, and what of it will be an approximation; None where no tokens meet."""
        stations, ways = self._ways(p)
        if not stations:
            self.guessed.append(frozenset())
            return None
        self.shared |= stations.keys()
        ways = _at_once(ways, stations)
        course = _Course(p, ways, stations, self.times)
        self.exact = self.exact and course.exact
        self.guessed.append(frozenset((k, s.stage) for w in ways for s in w.steps if s.station is not None for k in w.members))
        return course

    # --- what there is

    def _ways(self, p: Phase) -> tuple[dict[str, Station], list[_Way]]:
        into = {k: m for m, join in enumerate(p.joins) for k in join.branches}
        passing = _passing(p)
        users = {link: sum(n for _, n, _ in found) for link, found in _users(p).items()}
        stations: dict[str, Station] = {}
        kinds: dict[object, _Way] = {}
        for k, b in enumerate(p.branches):
            steps: list[_Step] = []
            for n, s in enumerate(b.stages):
                if s.timed is not None:
                    steps += self._steps(n, s.timed, passing[s.place], users, stations)
            key = (tuple(steps), b.origin, into[k])
            one = kinds.get(key) or _Way(members=(), tokens=0, origin=b.origin, steps=tuple(steps), into=into[k])
            kinds[key] = replace(one, members=(*one.members, k), tokens=one.tokens + b.tokens)
        return stations, list(kinds.values())

    def _steps(self, n: int, t: Timed, passing: int, users: dict[str, int], stations: dict[str, Station]) -> list[_Step]:
        """A stage as steps; a station is noted where tokens may meet there."""
        if t.transfer is not None and users[t.transfer.links[0]] > 1:
            (link,) = t.transfer.links
            most = self.capacities[link]
            each = most if t.transfer.cap is None else min(most, float(t.transfer.cap))
            stations[link] = Station(name=link, most=most, each=each, servers=0)
            latency = [_Step(n, Deterministic(value=t.transfer.latency), None)] if t.transfer.latency else []
            return [*latency, _Step(n, _work(t), link)]
        if t.transfer is None and t.servers != INFINITE and t.servers < passing:
            stations[t.name] = Station(name=t.name, most=float(t.servers), each=1.0, servers=t.servers)
            return [_Step(n, _work(t), t.name)]
        time = self.times.law([t])
        assert isinstance(time, Law)
        return [_Step(n, time, None)]

    def _timing(self, p: Phase, ways: Sequence[_Way], found: _Found) -> Timing:
        stages: list[tuple[float, ...]] = [()] * len(p.branches)
        clocks: list[tuple[float, ...]] = [()] * len(p.branches)
        for way, stays in zip(ways, found.stays, strict=True):
            for k in way.members:
                at = [0.0] * len(p.branches[k].stages)
                for step, stay in zip(way.steps, stays, strict=True):
                    at[step.stage] += stay
                stages[k] = tuple(at)
                clocks[k] = tuple(
                    self.times.mean(s.timed) if s.timed is not None and s.timed.transfer is None else stay
                    for s, stay in zip(p.branches[k].stages, at, strict=True)
                )
        return Timing(stages=tuple(stages), clocks=tuple(clocks), meets=tuple(found.meets), error=found.error)


def _work(t: Timed) -> Law:
    scale, speed = constant(t.scale), constant(t.speed)
    assert scale is not None and speed is not None
    return t.law if scale == speed else Scaled(law=t.law, by=scale / speed)


def _at_once(ways: Sequence[_Way], stations: dict[str, Station]) -> list[_Way]:
    """Where all tokens that ever come to a link come at the beginning, with equal constant sizes, they leave together: after a delay."""
    made = list(ways)
    for name, station in list(stations.items()):
        visits = [(k, n) for k, w in enumerate(made) for n, s in enumerate(w.steps) if s.station == name]
        firsts = {made[k].steps[: n + 1] for k, n in visits}
        begun = all(
            made[k].origin == BEGINNING and all(isinstance(s.law, Deterministic) for s in made[k].steps[: n + 1]) for k, n in visits
        )
        alone = all(s.station is None for k, n in visits for s in made[k].steps[:n])
        if station.servers or len({_said(steps) for steps in firsts}) > 1 or not begun or not alone:
            continue
        tokens = sum(made[k].tokens for k, _ in visits)
        for k, n in visits:
            step = made[k].steps[n]
            seconds = step.law.mean() * max(tokens / station.most, 1 / station.each)
            changed = replace(step, law=Deterministic(value=Fraction(seconds)), station=None)
            made[k] = replace(made[k], steps=(*made[k].steps[:n], changed, *made[k].steps[n + 1 :]))
        del stations[name]
    return made


def _said(steps: Sequence[_Step]) -> tuple[tuple[Law, str | None], ...]:
    return tuple((s.law, s.station) for s in steps)


# --- the course of a round


@dataclass(frozen=True, slots=True, kw_only=True)
class _Found:
    """Mean seconds of every step of every way, and the mean times at which joins have all their tokens; ``error`` of these, where exact."""

    stays: list[list[float]]
    meets: list[float]
    error: float


class _Course:
    def __init__(self, p: Phase, ways: Sequence[_Way], stations: dict[str, Station], times: Times) -> None:
        self.p, self.ways, self.stations, self.times = p, ways, stations, times
        self.exact = self._is_exact()
        self.clocks = [None if join.timed is None else times.law([join.timed]) for join in p.joins]
        work = {name: sum(w.tokens * s.law.mean() for w in ways for s in w.steps if s.station == name) for name in stations}
        self.work = {name: work[name] / stations[name].most for name in stations}
        visits = {name: sum(w.tokens for w in ways for s in w.steps if s.station == name) for name in stations}
        self.mean_work = {name: work[name] / visits[name] for name in stations}

    def found(self, stays: bool) -> _Found:
        """Mean times, those at stations 0 without ``stays`` if nothing else depends on them."""
        if not self.exact:
            return self._followed()
        met, error = self._exactly()
        known = self._followed().stays if stays else [[s.law.mean() if s.station is None else 0.0 for s in w.steps] for w in self.ways]
        return _Found(stays=known, meets=[met], error=error)

    def _followed(self) -> _Found:
        """The course on a first grid, which tells how long it is, and on a second."""
        first = _Grid(self, self._end() / FIRST, FIRST)
        over = int(np.searchsorted(first.met[-1], 1 - OVER)) + 2
        end = first.step * min(over, FIRST)
        coarse, grid = (_Grid(self, end / count, count) for count in (STEPS // 2, STEPS))
        stays = [[max(0.0, 2 * b - a) for a, b in zip(*rows, strict=True)] for rows in zip(coarse.stays(), grid.stays(), strict=True)]
        meets = [] if self.exact else [self._last(m, coarse, grid) for m in range(len(self.p.joins))]
        return _Found(stays=stays, meets=meets, error=0.0)

    def _end(self) -> float:
        """A time by which a round is over but for a small chance."""
        many = sum(w.tokens * len(w.steps) for w in self.ways) + len(self.p.joins)
        level = 1 - OVER / many

        def most(law: Law) -> float:
            return float(law.quantile(level))

        through: dict[int, float] = {BEGINNING: 0.0}
        late = 0.0
        for m in range(len(self.p.joins)):
            ends = [
                through[w.origin]
                + math.fsum(most(s.law) if s.station is None else most(s.law) / self.stations[s.station].each for s in w.steps)
                for w in self.ways
                if w.into == m
            ]
            clock = self.clocks[m]
            late = max(ends)
            through[m] = late + (most(clock) if isinstance(clock, Law) else 0.0)
        return 1.01 * (max(late, *through.values()) + math.fsum(self.work.values()))

    def _exactly(self) -> tuple[float, float]:
        """The mean time at which the one join has all its tokens, and its error, where the structure makes that exact."""
        if not self.stations:  # all left together what they shared
            return self.times.largest([(one_after_another([s.law for s in w.steps]), w.tokens) for w in self.ways])
        laws = [time for w in self.ways if (time := _time(w.steps[: _last(w)])) is not None]
        (name,) = self.stations
        crowd = self._crowd(name, self.ways, lambda k: laws[k].cdf)
        assert crowd is not None
        alone, error = self.times.largest([(law, w.tokens) for law, w in zip(laws, self.ways, strict=True)])
        waits, off = delayed(crowd, breakpoints(laws), alone)
        return alone + crowd.needs[-1][1] + waits, error + off

    def _last(self, m: int, coarse: _Grid, grid: _Grid) -> float:
        """The mean time at which all tokens of a join are there: by the work of last stations where they are, else by the grid."""
        ways = [w for w in self.ways if w.into == m]
        last = {name for w in ways if (name := _last_station(w)) is not None}
        crowds = [c for name in last if (c := self._crowd(name, ways, grid.coming)) is not None]
        if not crowds or len(crowds) < len(last):
            return 2 * grid.mean_meeting(m) - coarse.mean_meeting(m)
        others = [w for w in ways if _last_station(w) is None]

        def by(t: Floats) -> Floats:
            found = np.prod([c.through(t) for c in crowds], axis=0)
            for w in others:
                found = found * grid.leaving(self.ways.index(w))(t) ** w.tokens
            return np.asarray(found)

        told = mean_from(by, self._end())
        if all(self._plain(name, ways) for name in last):
            return told
        return max(told, 2 * grid.mean_meeting(m) - coarse.mean_meeting(m))

    def _is_exact(self) -> bool:
        """Whether nothing is approximated in the time at which all have met: one join, and one station, the last, to which tokens of two
        kinds at most come at independent times of known laws."""
        if len(self.p.joins) > 1:
            return False
        if not self.stations:
            return True
        before = [w.steps[: _last(w)] for w in self.ways]
        independent = all(s.station is None for steps in before for s in steps) and all(_time(x) is not None for x in before)
        (first, *others) = sorted(w.tokens for w in reversed(self.ways))
        few = not others or first <= FEW
        last = {_last_station(w) for w in self.ways}
        enough = len(self.ways) <= 2 and few and sum(w.tokens for w in self.ways) <= ALL
        tails = {_tail_time(w) for w in self.ways}  # if they differ, the last to leave need not be the last to join
        plain = all(name is not None and self._plain(name, self.ways) for name in last)
        return independent and enough and len(last) == len(tails) == 1 and plain

    def _plain(self, name: str, ways: Sequence[_Way]) -> bool:
        """Whether a last station takes a constant time for everyone, as does what follows, and is not kept from working by caps."""
        station = self.stations[name]
        users = [w for w in ways if _last_station(w) == name]
        laws = {w.steps[_last(w)].law for w in users}
        if not all(isinstance(s.law, Deterministic) for w in users for s in w.steps[_last(w) + 1 :]):
            return False
        return len(laws) == 1 and isinstance(next(iter(laws)), Deterministic) and (station.servers > 0 or station.each == station.most)

    def _crowd(self, name: str, ways: Sequence[_Way], coming: Callable[[int], Callable[[Floats], Floats]]) -> Crowd | None:
        """What comes to a last station, where nobody comes to it for anything else; ``coming`` tells when, for a number of a way. What
        follows counts by its mean: as the one that is through last has to go on too, that is too early rather than too late."""
        visits = sum(s.station == name for w in self.ways for s in w.steps)
        users = [w for w in ways if _last_station(w) == name]
        after = {_tail_time(w) for w in users}
        if visits != len(users) or len(after) > 1 or any(w.origin != BEGINNING for w in users):
            return None
        station, n = self.stations[name], sum(w.tokens for w in users)
        if n > MOST_LAST:
            return None
        work, then = self.mean_work[name], min(after)

        def together(j: int) -> float:
            if station.servers:
                return math.ceil(j / station.servers) * work
            return max(j * work / station.most, work / station.each)

        users.sort(key=lambda w: -w.tokens)
        laws = [(coming(self.ways.index(w)), w.tokens) for w in users]
        few = sum(n for _, n in laws[1:])
        kinds = [laws] if few > FEW else [laws[:1], *([laws[1:]] if few else [])]
        return Crowd(
            laws=tuple(_mixed(kind) for kind in kinds),
            counts=tuple(sum(n for _, n in kind) for kind in kinds),
            needs=needs(n, lambda j: then + together(j)),
        )


def _last(w: _Way) -> int:
    """The number of the last step at a station, -1 where there is none."""
    return max((n for n, s in enumerate(w.steps) if s.station is not None), default=-1)


def _tail_time(w: _Way) -> float:
    """Return the mean time from the last station to the join."""
    return math.fsum(s.law.mean() for s in w.steps[_last(w) + 1 :])


def _last_station(w: _Way) -> str | None:
    """The station that a way leaves last."""
    return None if _last(w) < 0 else w.steps[_last(w)].station


def _mixed(kind: Sequence[tuple[Callable[[Floats], Floats], int]]) -> Callable[[Floats], Floats]:
    """Tokens of several kinds as of one."""
    total = sum(n for _, n in kind)
    return lambda t: np.asarray(sum(n * law(t) for law, n in kind) / total)


class _Grid:
    """Distribution functions of coming and leaving, at multiples of ``step``, followed from the beginning on."""

    def __init__(self, course: _Course, step: float, count: int) -> None:
        self.course, self.step, self.count = course, step, count
        self.times = np.arange(count + 1) * step
        ways = course.ways
        self.come = [np.zeros((len(w.steps) + 1, count + 1)) for w in ways]  # row k: to step k; the last row: to the join
        self.met = np.zeros((len(course.p.joins), count + 1))
        self.fired = np.zeros((len(course.p.joins), count + 1))
        self.delays: dict[Law, Floats] = {}
        self.sizes: dict[Law, tuple[Floats, Floats]] = {}
        self.done = {name: np.zeros(count + 1) for name in course.stations}  # work for one token, since the beginning
        self.busy, self.total, self.brought = ({name: np.zeros(count + 1) for name in course.stations} for _ in range(3))
        self.visits = {
            name: [(k, n) for k, w in enumerate(ways) for n, s in enumerate(w.steps) if s.station == name] for name in course.stations
        }
        self.into = [[(k, w) for k, w in enumerate(ways) if w.into == m] for m in range(len(course.p.joins))]
        for i in range(count + 1):
            self._at(i)

    def _at(self, i: int) -> None:
        """Follow everything to one more point. Arrivals since the last one share the work already, else a crowd would be served at once."""
        if i:
            for row in self.done.values():
                row[i] = row[i - 1]
            self._moved(i)
            for name, station in self.course.stations.items():
                self._bring(name, i)
                self._work(name, station, i)
        self._moved(i)
        if not i:
            for name in self.course.stations:
                self._bring(name, i)

    def _moved(self, i: int) -> None:
        for m in range(len(self.course.p.joins)):
            for k, w in self.into[m]:
                self._way(k, w, i)
            self.met[m, i] = math.prod(self.come[k][-1, i] ** w.tokens for k, w in self.into[m])
            clock = self.course.clocks[m]
            self.fired[m, i] = self._after(clock, self.met[m], i) if isinstance(clock, Law) else self.met[m, i]

    def _way(self, k: int, w: _Way, i: int) -> None:
        come = self.come[k]
        come[0, i] = 1.0 if w.origin == BEGINNING else self.fired[w.origin, i]
        for n, s in enumerate(w.steps):
            come[n + 1, i] = self._after(s.law, come[n], i) if s.station is None else self._left(s, come[n], i)

    def _after(self, law: Law, come: Floats, i: int) -> float:
        """A time later: what came between two points is spread evenly between them, but at the beginning."""
        if law not in self.delays:
            self.delays[law] = np.sum([leaf.prob * cell_averages(leaf, self.step, self.count + 1) for leaf in leaves(law)], axis=0)
        between = self.delays[law]
        moved = float(np.diff(come[: i + 1]) @ between[:i][::-1]) if i else 0.0
        return min(1.0, moved + float(come[0]) * float(law.cdf(i * self.step * (1 + 1e-12))))

    def _left(self, s: _Step, come: Floats, i: int) -> float:
        """Who has left a station: by processor sharing, which counts as many as servers in order where work is exponential, or in order."""
        if not self.course.stations[str(s.station)].servers or s.law.cv() >= 1:
            return self._served(s, come, i)
        return min(self._in_order(s, come, i), self._after(s.law, come, i))

    def _in_order(self, s: _Step, come: Floats, i: int) -> float:
        """Who has come before so much work was brought as was done, less what was done for those in service: (1 - cv^2)/2 of a mean."""
        if not i:
            return 0.0
        name = str(s.station)
        brought = np.concatenate([[0.0], self.brought[name][: i + 1]])
        level = self.total[name][i] - self.busy[name][i] * self.course.mean_work[name] * (1 - s.law.cv() ** 2) / 2
        return float(np.interp(level, brought, np.concatenate([[0.0], come[: i + 1]])))

    def _served(self, s: _Step, come: Floats, i: int) -> float:
        """Who has come before so much work was done for one token as it brought."""
        if s.law not in self.sizes:
            self.sizes[s.law] = _values(s.law)
        values, weights = self.sizes[s.law]
        done = self.done[str(s.station)][: i + 1]
        since = np.interp(done[i] - values, done, self.times[: i + 1], left=-1.0)
        return float(weights @ np.interp(since, self.times[: i + 1], come[: i + 1], left=0.0))

    def _work(self, name: str, station: Station, i: int) -> None:
        """One step of a station's work. A token that is there sees each of the others with its chance."""
        visits = [(self.course.ways[k], self.come[k][n], self.come[k][n + 1]) for k, n in self.visits[name]]
        total = sum(w.tokens for w, _, _ in visits)
        here = math.fsum(w.tokens * max(0.0, float(come[i] - gone[i])) for w, come, gone in visits)
        rate = _seen(station, total - 1, here / total)
        self.done[name][i] += self.step * rate
        self.busy[name][i] = min(here * rate, station.most)
        self.total[name][i] = self.total[name][i - 1] + self.step * self.busy[name][i]

    def _bring(self, name: str, i: int) -> None:
        """The work that has come to a station."""
        ways = self.course.ways
        self.brought[name][i] = math.fsum(
            ways[k].tokens * float(self.come[k][n, i]) * ways[k].steps[n].law.mean() for k, n in self.visits[name]
        )

    # --- what is read from it

    def coming(self, k: int) -> Callable[[Floats], Floats]:
        """When a token of a way comes to its last station."""
        way = self.course.ways[k]
        at = _last(way)
        before = way.steps[:at]
        exact = _time(before) if all(s.station is None for s in before) else None
        return exact.cdf if exact is not None else self._read(self.come[k][at])

    def leaving(self, k: int) -> Callable[[Floats], Floats]:
        """When it comes to the join."""
        return self._read(self.come[k][-1])

    def _read(self, row: Floats) -> Callable[[Floats], Floats]:
        return lambda t: np.asarray(np.interp(t, self.times, row, left=0.0, right=1.0))

    def stays(self) -> list[list[float]]:
        """Mean seconds in every step."""
        found = []
        for k, w in enumerate(self.course.ways):
            late = [self._integral(1 - row) for row in self.come[k]]
            found.append([s.law.mean() if s.station is None else max(0.0, b - a) for s, a, b in zip(w.steps, late, late[1:], strict=False)])
        return found

    def mean_meeting(self, m: int) -> float:
        """The mean time at which all tokens of a join have come."""
        return self._integral(1 - self.met[m])

    def _integral(self, row: Floats) -> float:
        return self.step * float(np.sum(row) - (row[0] + row[-1]) / 2)


def _seen(station: Station, others: int, p: float) -> float:
    """E[pace(1 + K) / (1 + K)] for K others there, each with the chance ``p``."""
    p = min(1.0, max(0.0, p))
    if station.servers == 0 and station.each == station.most:
        return station.most * (
            -math.expm1((others + 1) * math.log1p(-p)) / ((others + 1) * p) if 0 < p < 1 else 1.0 if p == 0 else 1 / (others + 1)
        )
    mean, wide = others * p, 8 * math.sqrt(others * p * (1 - p)) + 2
    k = np.arange(max(0, math.floor(mean - wide)), min(others, math.ceil(mean + wide)) + 1)
    logs = np.array([math.lgamma(others + 1) - math.lgamma(n + 1) - math.lgamma(others - n + 1) for n in k.tolist()])
    with np.errstate(divide="ignore", invalid="ignore"):
        logs = logs + np.where(k > 0, k * np.log(p), 0.0) + np.where(k < others, (others - k) * np.log1p(-p), 0.0)
    chance = np.exp(logs - logs.max())
    return float(chance @ np.minimum(station.each, station.most / (k + 1)) / chance.sum())


def _values(law: Law) -> tuple[Floats, Floats]:
    """A law by a few values of the same mean."""
    atoms = law.atoms()
    if atoms is not None and len(atoms) <= SIZES:
        return np.array([float(v) for v, _ in atoms]), np.array([p for _, p in atoms])
    values = law.quantile((np.arange(SIZES) + 0.5) / SIZES)
    return np.asarray(values * (law.mean() / values.mean())), np.full(SIZES, 1 / SIZES)


def _time(steps: Sequence[_Step]) -> Law | None:
    """The law of constants and at most one time that varies; None where more do."""
    time = one_after_another([s.law for s in steps])
    return time if isinstance(time, Law) else None
