"""Exact length of a fork-join phase whose tokens share links or wait for servers.

A *station* is a link or a pool of servers at which tokens can delay one another. Two cases have
an exact solution, and a synchronous parameter server combines them:

- All transfers over a link start together and have the same constant size. They also finish
  together, so the link acts as a constant delay.
- Tokens reach a last station at independent times and bring the same constant work. The phase ends
  a constant time after that station empties (:mod:`spn.solvers.fork_join.makespan`).

In the second case only the sum of a token's times at the station and at the barrier is known.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import field, replace
from fractions import Fraction

from spn.core.distributions.base import Distribution
from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.order_statistics import breakpoints
from spn.core.distributions.scaled import Scaled
from spn.core.expr.linear import linear_form
from spn.core.grouping import sum_pairs
from spn.core.immutable import immutable
from spn.core.measure import Reward, RunningClocks, TimeAverage
from spn.core.net.model import INFINITE, Timed
from spn.solvers.fork_join.lattice import Time
from spn.solvers.fork_join.makespan import Arrivals, mean_queueing_delay, needs
from spn.solvers.fork_join.round_times import Times, Timing, sum_distribution, work_factor
from spn.solvers.fork_join.rounds import Phase

# The cost of the emptying time grows with both numbers.
MAX_TOKENS = 150  # at the last station
MAX_MINORITY = 64  # tokens on the less used of two routes


@immutable(kw_only=True)
class Station:
    """A shared link, or the servers of a transition."""

    name: str
    capacity: float  # work per second in total
    token_rate: float  # work per second for one token, at most
    servers: int  # 0 for a link
    transition: Timed = field(compare=False)  # for diagnostics
    description: str = field(compare=False)

    def batch_time(self, tokens: int, work: float) -> float:
        """Return the seconds needed for tokens that arrive together, each with ``work``."""
        if self.servers:
            return math.ceil(tokens / self.servers) * work
        return work * max(tokens / self.capacity, 1 / self.token_rate)


@immutable()
class _Step:
    """Part of a stage of a branch: a delay in seconds, or work to be done at ``station``."""

    stage: int
    distribution: Distribution
    station: Station | None = None


@immutable(kw_only=True)
class _Route:
    """Branches (by index) with identical steps, and their total number of tokens."""

    branches: tuple[int, ...]
    tokens: int
    steps: tuple[_Step, ...]

    @property
    def visits(self) -> list[int]:
        """Indices of the steps at stations."""
        return [n for n, step in enumerate(self.steps) if step.station is not None]

    def arrival_time(self) -> Time:
        """Return the time to the first station, or to the barrier if there is none."""
        return sum_distribution(
            [step.distribution for step in self.steps[: min(self.visits, default=None)]]
        )

    def tail_time(self) -> float:
        """Return the mean time from the last station to the barrier."""
        return math.fsum(step.distribution.mean() for step in self.steps[self.visits[-1] + 1 :])


@immutable()
class Contention:
    """A phase with stations. ``station`` is the one at which tokens queue, if there is any."""

    phase: Phase
    routes: Sequence[_Route]
    station: Station
    times: Times

    def check(self) -> str:
        """Return why the length of the phase has no exact solution, or "" if it has one."""
        routes = self.routes
        station = self.station
        if len(self.phase.joins) > 1:
            return "the round has nested joins"
        if not any(r.visits for r in routes):
            return ""
        if any([r.steps[n].station for n in r.visits] != [station] for r in routes):
            return "not every token queues there exactly once and nowhere else"
        tokens = sorted(r.tokens for r in routes)
        conditions = {
            "the work there or a later delay is not constant": all(
                isinstance(s.distribution, Deterministic)
                for r in routes
                for s in r.steps[r.visits[0] :]
            ),
            "tokens bring different amounts of work": len(
                {r.steps[r.visits[0]].distribution for r in routes}
            )
            == 1,
            # Otherwise the last token to leave need not be the last to reach the barrier.
            "tokens take different times from there to the barrier": len(
                {r.tail_time() for r in routes}
            )
            == 1,
            "a cap keeps a single transfer below the capacity": station.servers > 0
            or station.token_rate == station.capacity,
            "tokens pass more than one random delay before it": all(
                isinstance(r.arrival_time(), Distribution) for r in routes
            ),
            "tokens arrive by more than two different routes": len(routes) <= 2,
            f"more than {MAX_TOKENS} tokens queue there": sum(tokens) <= MAX_TOKENS,
            f"both routes to it carry more than {MAX_MINORITY} tokens": sum(tokens[:-1])
            <= MAX_MINORITY,
        }
        return next((reason for reason, holds in conditions.items() if not holds), "")

    def needs_sojourn_time(self, reward: Reward) -> bool:
        """Return whether a reward depends on how tokens divide between station and barrier."""
        branches = self.phase.branches
        queues = [
            (branches[k].stages[r.steps[n].stage], branches[k].end)
            for r in self.routes
            for n in r.visits
            for k in r.branches
        ]
        match reward:
            case TimeAverage(value=expression):
                weights = (linear_form(expression) or ({}, 0))[0]
                return any(
                    weights.get(stage.place, 0) != weights.get(barrier, 0)
                    for stage, barrier in queues
                )
            case RunningClocks(transition=name):
                return not self.station.servers and any(
                    stage.transition == name for stage, _ in queues
                )
        return False

    def timing(self) -> Timing:
        """Return the mean times of the phase. Time at the station counts as time at the barrier."""
        stages = [[0.0] * len(branch.stages) for branch in self.phase.branches]
        for route in self.routes:
            for step in (s for s in route.steps if s.station is None):
                for k in route.branches:
                    stages[k][step.stage] += step.distribution.mean()
        clocks = tuple(
            tuple(
                self.times.mean(s.timed)
                if s.timed is not None and s.timed.transfer is None
                else seconds
                for s, seconds in zip(branch.stages, row, strict=True)
            )
            for branch, row in zip(self.phase.branches, stages, strict=True)
        )
        length, error = self._mean_length()
        return Timing(stages=tuple(map(tuple, stages)), clocks=clocks, meets=(length,), error=error)

    def _mean_length(self) -> tuple[float, float]:
        """Return the mean time until all tokens are at the barrier, and its absolute error."""
        last_arrival, error = self.times.largest(
            [(r.arrival_time(), r.tokens) for r in self.routes]
        )
        routes = sorted(self.routes, key=lambda r: -r.tokens)
        first = routes[0]
        if not first.visits:
            return last_arrival, error
        arrivals = [time for r in routes if isinstance(time := r.arrival_time(), Distribution)]
        counts = tuple(r.tokens for r in routes)
        work = first.steps[first.visits[0]].distribution.mean()
        tail = first.tail_time()
        deadlines = needs(sum(counts), lambda n: tail + self.station.batch_time(n, work))
        queue = Arrivals(
            distributions=tuple(a.cdf for a in arrivals), counts=counts, needs=deadlines
        )
        waiting, waiting_error = mean_queueing_delay(queue, breakpoints(arrivals), last_arrival)
        return last_arrival + deadlines[-1][1] + waiting, error + waiting_error


def find_contention(phase: Phase, times: Times) -> Contention | None:
    """Describe a phase without :func:`unsupported_transfers`. Return None if it has no station."""
    stations = dict(_find_stations(phase, times))
    if not stations:
        return None
    groups: dict[tuple[_Step, ...], list[int]] = {}
    for k, branch in enumerate(phase.branches):
        steps = tuple(
            step
            for n, s in enumerate(branch.stages)
            if s.timed is not None
            for step in _split_stage(n, s.timed, stations.get(s.transition), times)
        )
        groups.setdefault(steps, []).append(k)
    routes = [
        _Route(
            branches=tuple(members),
            tokens=sum(phase.branches[k].tokens for k in members),
            steps=steps,
        )
        for steps, members in groups.items()
    ]
    for link in dict.fromkeys(s for s in stations.values() if not s.servers):
        routes = _replace_simultaneous_transfers(routes, link)
    queues = [s.station for r in routes for s in r.steps if s.station is not None]
    return Contention(phase, routes, (queues or list(stations.values()))[-1], times)


def _find_stations(phase: Phase, times: Times) -> Iterator[tuple[str, Station]]:
    """Yield the name of each transition at which tokens can delay one another, with its station."""
    passing = _passing(phase)
    transfers = {link: sum(n for _, n, _ in users) for link, users in _users(phase).items()}
    for t, place in (
        (s.timed, s.place) for b in phase.branches for s in b.stages if s.timed is not None
    ):
        if t.transfer is not None and transfers[t.transfer.links[0]] > 1:
            (link,) = t.transfer.links
            capacity = float(times.capacities[link])
            rate = capacity if t.transfer.cap is None else min(capacity, float(t.transfer.cap))
            text = f"{t.name} shares link {link} with others"
            yield (
                t.name,
                Station(
                    name=link,
                    capacity=capacity,
                    token_rate=rate,
                    servers=0,
                    transition=t,
                    description=text,
                ),
            )
        elif t.transfer is None and t.servers != INFINITE and t.servers < passing[place]:
            text = f"{t.name} has {t.servers} servers for {passing[place]} tokens"
            yield (
                t.name,
                Station(
                    name=t.name,
                    capacity=t.servers,
                    token_rate=1.0,
                    servers=t.servers,
                    transition=t,
                    description=text,
                ),
            )


def _split_stage(stage: int, t: Timed, station: Station | None, times: Times) -> Iterator[_Step]:
    """Yield the steps of a stage: a delay, or a latency and the work at a station."""
    if station is None:
        delay = times.distribution([t])
        assert isinstance(delay, Distribution)
        yield _Step(stage, delay)
        return
    if t.transfer is not None and t.transfer.latency:
        yield _Step(stage, Deterministic(value=t.transfer.latency))
    factor = work_factor(t)
    yield _Step(
        stage,
        t.distribution if factor == 1 else Scaled(distribution=t.distribution, by=factor),
        station,
    )


def _replace_simultaneous_transfers(routes: Sequence[_Route], link: Station) -> list[_Route]:
    """Replace a link by a delay if all its transfers start together and have one constant size."""
    visits = [(r, n) for r in routes for n in r.visits if r.steps[n].station == link]
    prefix, *others = {tuple(s.distribution for s in r.steps[: n + 1]) for r, n in visits}
    if (
        others
        or any(n != r.visits[0] for r, n in visits)
        or not all(isinstance(distribution, Deterministic) for distribution in prefix)
    ):
        return list(routes)
    delay = Deterministic(
        value=Fraction(link.batch_time(sum(r.tokens for r, _ in visits), prefix[-1].mean()))
    )
    return [
        replace(r, steps=tuple(_Step(s.stage, delay) if s.station == link else s for s in r.steps))
        for r in routes
    ]


def unsupported_transfers(p: Phase) -> Iterator[tuple[Timed, str]]:
    """Yield each transfer that does not share a single link equally, with the reason."""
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
                yield (
                    t,
                    f"{t.name} has {t.servers} servers for {passing[place]} tokens: transfers "
                    "wait before their link",
                )
            elif len(kinds) > 1:
                yield t, f"transfers over {link} have different shares, caps or speeds"


def _users(p: Phase) -> dict[str, list[tuple[Timed, int, str]]]:
    """List the transfers of a phase by link, with their tokens and input place ("" for a join).

    The last join has all links to itself.
    """
    transfers: dict[str, list[tuple[Timed, int, str]]] = {}
    clocks = [(s.timed, b.tokens, s.place) for b in p.branches for s in b.stages] + [
        (j.timed, 1, "") for j in p.joins[:-1]
    ]
    for t, tokens, place in clocks:
        if t is None or t.transfer is None:
            continue
        for link in t.transfer.links:
            transfers.setdefault(link, []).append((t, tokens, place))
    return transfers


def _passing(p: Phase) -> dict[str, int]:
    """Count the tokens that pass each place in a phase."""
    return sum_pairs((s.place, b.tokens) for b in p.branches for s in b.stages)
