"""The MRP solver on many random nets and on one large queue."""

import pytest

from spn.core.distributions.families import Erlang, Gamma
from spn.solvers import MRPSolver, solve
from tests.bench.scalable import tandem
from tests.oracles.queues import arrivals, mg1k
from tests.solvers.mrp.test_solver import random_net
from tests.solvers.nets import E, X, model


@pytest.mark.parametrize("seed", range(100, 200))
@pytest.mark.as_written
def test_random_nets_match_their_phase_type_equivalents(seed: int) -> None:
    measures = {
        "work": X("work"),
        "that": X("that"),
        "on": E("on"),
        "p0": E("p0"),
        "p2": E("p2"),
        "seen": X("t0"),
    }
    general = MRPSolver().solve(
        model(random_net(seed, Gamma(shape=2 + 1e-10, scale=0.5)), **measures)
    )
    equivalent = solve(model(random_net(seed, Erlang(k=2, rate=2.0)), **measures), method="ctmc")
    assert general.converged
    for name in measures:
        assert general[name] == pytest.approx(equivalent[name], rel=2e-9, abs=1e-12), name


@pytest.mark.as_written
def test_a_hundred_thousand_markings() -> None:
    """The second queue of the tandem hardly ever fills up, so that the first one is M/D/1/315, as
    good as M/D/1.
    """
    result = MRPSolver().solve(tandem(315))
    assert result.converged
    assert result.details["states"] == 316**2
    assert result.residual is not None and result.residual < 1e-11
    expected = mg1k(0.9, 1.0, arrivals(0.9, None, 1.0, 0, 0, 120), 120)
    assert result["x"] == pytest.approx(0.9, rel=1e-10)
    assert result["l1"] == pytest.approx(sum(k * p for k, p in enumerate(expected)), rel=1e-6)
    assert result["l1"] == pytest.approx(0.9 + 0.81 / (2 * 0.1), rel=1e-9)
