"""Deterministic training of a cluster, event by event: an independent simulator of the operation
graph of a step, without any net.

Operations start when all they wait for is there. A connection between a worker and a server sends
one tensor at a time in either direction, in order (of gradients the first that is there); all
connections that send share the links by max-min fairness (progressive filling). A server applies
one update at a time, in the order in which they came.
"""

import math
from dataclasses import dataclass, field

import numpy as np


@dataclass
class Step:
    """What one worker does in a step, with constant times: an operation is (seconds, operations,
    downloads), a download its bytes and server, an upload its bytes, server and operations; a job
    its seconds, server and uploads.
    """

    begin: float
    operations: list[tuple[float, tuple[int, ...], tuple[int, ...]]]
    downloads: list[tuple[int, int]]
    uploads: list[tuple[int, int, tuple[int, ...]]]
    jobs: list[tuple[float, int, tuple[int, ...]]]


@dataclass
class _Worker:
    done: set[int] = field(default_factory=set)
    here: set[int] = field(default_factory=set)
    sent: set[int] = field(default_factory=set)
    started: set[int] = field(default_factory=set)
    applied: int = 0
    pending_jobs: set[int] = field(default_factory=set)  # jobs that wait or run
    begun: bool = False
    waiting: bool = False  # at the barrier


class Cluster:
    """``sync``: a round of all workers has one update of every job. ``down`` and ``up``: bytes/s of
    every link; with several servers the workers' own links have these capacities too.

    ``first``: an update takes whole gradients, of so many workers, the first to be done; the others
    go on meanwhile, or with ``drop`` lose what they were doing, and all restart. The last worker
    computes ``slowest`` times as long.
    """

    def __init__(
        self,
        step: Step,
        workers: int,
        servers: int,
        down: float,
        up: float,
        sync: bool = False,
        first: int = 0,
        drop: bool = False,
        slowest: float = 1.0,
    ) -> None:
        self.first, self.drop = first, drop
        self.slowdown = [*[1.0] * (workers - 1), slowest]
        self.ready: list[int] = []  # workers whose gradients wait for an update
        self.members: list[int] = []  # and those in the one that is under way
        self.step, self.n, self.servers, self.sync = step, workers, servers, sync
        self.capacity = {True: up, False: down}
        self.workers = [_Worker() for _ in range(workers)]
        self.clocks: dict[tuple[object, ...], float] = {}  # what runs, by the time at which it ends
        # (worker, server, up) -> (tensor, bytes left)
        self.lines: dict[tuple[int, int, bool], tuple[int, float]] = {}
        # (worker or -1, job)
        self.queue: list[list[tuple[int, int]]] = [[] for _ in range(servers)]
        self.serving: list[tuple[int, int] | None] = [None] * servers
        self.came: dict[int, int] = {}  # of a round: arrivals of each job's uploads
        self.round_jobs = 0
        self.now, self.steps = 0.0, 0

    def run(self, until: float) -> int:
        """The steps finished until a time."""
        for w in range(self.n):
            self.clocks["begin", w] = self.now + self.step.begin * self.slowdown[w]
        while True:
            self._start()
            rates = self._rates()
            ends = {("line", *k): self.now + left / rates[k] for k, (_, left) in self.lines.items()}
            at = min([*self.clocks.values(), *ends.values()], default=math.inf)
            if at > until:
                return self.steps
            for k, (tensor, left) in list(self.lines.items()):
                self.lines[k] = tensor, left - rates[k] * (at - self.now)
            due = [k for k, t in self.clocks.items() if t <= at + 1e-12]
            over = [k[1:] for k, t in ends.items() if t <= at + 1e-12]
            self.now = at
            for k in due:
                if self.clocks.pop(k, None) is not None:  # not dropped at this very moment
                    self._ended(k)
            for k in over:
                if k in self.lines:
                    self._arrived(k, self.lines.pop(k)[0])

    def _start(self) -> None:
        """All that can begin now."""
        for w, own in enumerate(self.workers):
            if not own.begun:
                continue
            for i, (time, after, needs) in enumerate(self.step.operations):
                if (
                    i not in own.started
                    and own.done.issuperset(after)
                    and own.here.issuperset(needs)
                ):
                    own.started.add(i)
                    self.clocks["op", w, i] = self.now + time * self.slowdown[w]
            for s in range(self.servers):
                self._next(w, s, up=False)
                self._next(w, s, up=True)
        for s in range(self.servers):
            if self.serving[s] is None and self.queue[s]:
                self.serving[s] = self.queue[s].pop(0)
                self.clocks["job", s] = self.now + self.step.jobs[self.serving[s][1]][0]

    def _next(self, w: int, s: int, up: bool) -> None:
        if (w, s, up) in self.lines:
            return
        own = self.workers[w]
        tensors = self.step.uploads if up else self.step.downloads
        got = own.sent if up else own.here
        for k, tensor in enumerate(tensors):
            if tensor[1] == s and k not in got and (not up or own.done.issuperset(tensor[2])):
                self.lines[w, s, up] = k, float(tensor[0])
                return

    def _rates(self) -> dict[tuple[int, int, bool], float]:
        """Max-min fair rates by progressive filling over the links of servers and, with several of
        these, workers.
        """
        paths = {
            k: [("server", k[1], k[2])] + ([("worker", k[0], k[2])] if self.servers > 1 else [])
            for k in self.lines
        }
        rates: dict[tuple[int, int, bool], float] = {}
        links = {link for path in paths.values() for link in path}
        capacity = {link: self.capacity[link[2]] for link in links}
        while len(rates) < len(paths):
            share = {}
            for link in links:
                open_ = [k for k, path in paths.items() if link in path and k not in rates]
                if open_:
                    share[link] = capacity[link] / len(open_)
            tight = min(share, key=lambda link: share[link])
            for k in [k for k, path in paths.items() if tight in path and k not in rates]:
                rates[k] = share[tight]
                for link in paths[k]:
                    capacity[link] -= share[tight]
        return rates

    def _ended(self, key: tuple[object, ...]) -> None:
        if key[0] == "begin":
            self.workers[key[1]].begun = True
        elif key[0] == "op":
            self.workers[key[1]].done.add(key[2])
            self._finish(key[1])
        else:
            w, _ = self.serving[key[1]]
            self.serving[key[1]] = None
            if w >= 0:
                self.workers[w].applied += 1
                self._finish(w)
            else:
                self.round_jobs += 1
                self._release() if self.first else self._round()

    def _arrived(self, line: tuple[int, int, bool], k: int) -> None:
        w, _, up = line
        own = self.workers[w]
        (own.sent if up else own.here).add(k)
        for j, (_, s, uploads) in enumerate(self.step.jobs if up and not self.first else ()):
            if k not in uploads:
                continue
            if self.sync:
                self.came[j] = self.came.get(j, 0) + 1
                if self.came[j] == len(uploads) * self.n:
                    self.queue[s].append((-1, j))
            elif own.sent.issuperset(uploads):
                self.queue[s].append((w, j))
        self._finish(w)

    def _finish(self, w: int) -> None:
        own, step = self.workers[w], self.step
        whole = (
            len(own.done) == len(step.operations)
            and len(own.here) == len(step.downloads)
            and len(own.sent) == len(step.uploads)
        )
        if not whole or own.waiting:
            return
        if self.first:
            own.waiting = True
            self.steps += 1
            self.ready.append(w)
            self._gather()
        elif self.sync:
            own.waiting = True
            self.steps += 1
            self._round()
        elif own.applied == len(step.jobs):
            self.steps += 1
            self._again(w)

    def _round(self) -> None:
        if all(own.waiting for own in self.workers) and self.round_jobs == len(self.step.jobs):
            self.round_jobs = 0
            self.came.clear()
            for w in range(self.n):
                self._again(w)

    def _gather(self) -> None:
        """Begin an update if there are enough gradients and none is under way."""
        if self.members or len(self.ready) < self.first:
            return
        self.members, self.ready = self.ready[: self.first], self.ready[self.first :]
        if self.drop:
            for w in set(range(self.n)) - set(self.members):
                self.workers[w] = _Worker()
                self.clocks = {k: t for k, t in self.clocks.items() if k[0] == "job" or k[1] != w}
                self.lines = {k: v for k, v in self.lines.items() if k[0] != w}
            self.members, self.ready = list(range(self.n)), []
        for j, (_, s, _) in enumerate(self.step.jobs):
            self.queue[s].append((-1, j))
        self._release()

    def _release(self) -> None:
        if self.round_jobs == len(self.step.jobs):
            members, self.members, self.round_jobs = self.members, [], 0
            for w in members:
                self._again(w)
            self._gather()

    def _again(self, w: int) -> None:
        self.workers[w] = _Worker()
        self.clocks["begin", w] = self.now + self.step.begin * self.slowdown[w]


def delayed_all_reduce(workers: int, lag: int, steps: int) -> tuple[float, float]:
    """Simulate tests/data/mechanisms/delayed.spn at 100 Gbit/s, and discard the first tenth.

    Returns the worker steps per second, and the mean number of a worker's pending exchanges.
    """
    rng = np.random.default_rng(1)
    sigma = np.sqrt(np.log1p(0.08**2))
    exchange = 2 * (workers - 1) / workers * 97.5 * 2**20 / 12.5e9
    idle = np.zeros(workers)
    reduced = [0.0] * lag
    waits = []
    for step in range(steps):
        computed = idle + rng.lognormal(np.log(0.18) - sigma**2 / 2, sigma, workers)
        reduced.append(max(reduced[-1], computed.max()) + exchange)
        waits.append(reduced[-1] - computed.mean())
        idle = np.maximum(computed, reduced[step]) + rng.exponential(0.012, workers)
    kept = steps - steps // 10
    seconds = reduced[-1] - reduced[-1 - kept]
    return workers * kept / seconds, sum(waits[-kept:]) / seconds
