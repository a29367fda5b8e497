"""Phases: how fast expansions are built, and barriers of many workers.

    python -m tests.bench.bench_phases

Times are CPU seconds of this process, kernels compiled before.
"""

from __future__ import annotations

import time

from spn.core.distributions.base import Distribution
from spn.core.distributions.families import Coxian, Erlang, Exponential, HyperExponential, Lognormal
from spn.core.distributions.order_statistics import expected_maximum
from spn.core.expr.nodes import equal, tokens
from spn.core.model import Model
from spn.core.net.builder import NetBuilder
from spn.solvers import solve
from spn.solvers.ctmc.chain import state_space
from spn.statespace import Limits
from tests.solvers.nets import P, X, model


def queue(distribution: Distribution, room: int) -> Model:
    b = NetBuilder("queue")
    b.place("free", room)
    b.place("q")
    b.timed("arrive", "free", "q", rate=0.8)
    b.timed("serve", "q", "free", distribution=distribution)
    return model(b, **{f"p{k}": P(equal(tokens("q"), k)) for k in range(min(room, 3) + 1)})


def building() -> None:
    """M/E_k/1/K as a state space."""
    state_space(queue(Erlang(k=100, rate=100.0), 400).net, [], Limits())
    for stages, room in ((100, 1_000), (500, 2_000), (1_000, 3_000)):
        net = queue(Erlang(k=stages, rate=float(stages)), room).net
        began = time.process_time()
        n = state_space(net, [], Limits()).space.n
        spent = time.process_time() - began
        print(f"erlang({stages}) x {room}: {n:,} states, {spent:.2f} s, {n / spent / 1e6:.2f} M/s")


def ring(distribution: Distribution, tokens_: int, servers: int | str, stations: int = 3) -> Model:
    """Stations of one distribution in a closed ring."""
    b = NetBuilder("ring")
    for k in range(stations):
        b.place(f"q{k}", tokens_ if k == 0 else 0)
    for k in range(stations):
        b.timed(
            f"t{k}", f"q{k}", f"q{(k + 1) % stations}", distribution=distribution, servers=servers
        )
    return model(b, x=X("t0"))


def several() -> None:
    """Stations with several servers, whose clocks are counted by phase."""
    for distribution, tokens_, servers in (
        (Erlang(k=4, rate=4.0), 12, "inf"),
        (Erlang(k=4, rate=4.0), 12, 6),
        (Coxian(rates=(3.0, 2.0), completion=(0.3, 1.0)), 24, 8),
        (HyperExponential(probs=(0.3, 0.7), rates=(0.5, 2.0)), 24, "inf"),
    ):
        state_space(ring(distribution, 3, servers).net, [], Limits())
        net = ring(distribution, tokens_, servers).net
        began = time.process_time()
        space = state_space(net, [], Limits()).space
        spent = time.process_time() - began
        print(
            f"{distribution.describe()}, {servers} servers: {space.n:,} states, {space.arcs:,} "
            f"arcs, {spent:.2f} s, {space.n / spent / 1e6:.2f} M/s"
        )


def long_tandem() -> None:
    """Two single servers with Erlang-100 distributions and 99 tokens."""
    net = ring(Erlang(k=100, rate=100.0), 99, 1, stations=2)
    began = time.process_time()
    found = solve(net, method="ctmc")
    print(
        f"tandem of erlang(100): x {found['x']:.12g}, {found.details}, "
        f"{time.process_time() - began:.1f} s CPU"
    )


def barriers() -> None:
    """Means of the largest of many."""
    for distribution in (
        Lognormal(mu=0.0, sigma=0.08),
        Exponential(rate=1.0),
        Lognormal(mu=0.0, sigma=1.5),
    ):
        for n in (64, 10**6):
            began = time.process_time()
            value, error = expected_maximum([(distribution, n)])
            print(
                f"largest of {n} {distribution.describe()}: {value:.12g}, stated {error:.1e}, "
                f"{1e3 * (time.process_time() - began):.1f} ms"
            )


if __name__ == "__main__":
    building()
    several()
    long_tandem()
    barriers()
