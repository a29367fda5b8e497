"""Every distribution of the language in a cycle and in a race, whose values are known."""

import math

import pytest

from spn.core.distributions.base import Distribution
from spn.core.distributions.families import FAMILIES
from spn.core.model import Model
from spn.core.net.builder import NetBuilder
from spn.solvers import MRPSolver, solve
from tests.core.distributions.samples import ALL, identify
from tests.oracles.renewal import transform
from tests.solvers.nets import E, X, model


def cycle(*distributions: Distribution) -> NetBuilder:
    b = NetBuilder("cycle")
    for k in range(len(distributions)):
        b.place(f"s{k}", int(k == 0))
    for k, distribution in enumerate(distributions):
        b.timed(f"t{k}", f"s{k}", f"s{(k + 1) % len(distributions)}", distribution=distribution)
    return b


def test_samples_cover_every_family() -> None:
    assert {distribution.family for distribution in ALL} >= set(FAMILIES) - {
        "replay"
    }  # It is only simulated.


@pytest.mark.parametrize("method", ["mrp", MRPSolver(algorithm="semi-markov"), "auto"])
def test_cycle_time_is_the_sum_of_the_means(method: str) -> None:
    result = solve(
        model(cycle(*ALL), x=X("t0"), **{f"e{k}": E(f"s{k}") for k in range(len(ALL))}),
        method=method,
    )
    total = math.fsum(distribution.mean() for distribution in ALL)
    assert result.converged
    assert result["x"] == pytest.approx(1 / total, rel=1e-11)
    assert [result[f"e{k}"] for k in range(len(ALL))] == pytest.approx(
        [distribution.mean() / total for distribution in ALL], rel=1e-11
    )


@pytest.mark.parametrize("distribution", ALL, ids=identify)
@pytest.mark.as_written
def test_a_race_against_an_exponential_clock_is_won_with_the_laplace_transform(
    distribution: Distribution,
) -> None:
    for method in (
        "mrp",
        MRPSolver(algorithm="semi-markov") if distribution.phase_type() is None else "ctmc",
    ):
        result = solve(_race(distribution), method=method)
        assert result["won"] / (result["won"] + result["lost"]) == pytest.approx(
            transform(distribution, 1.0), rel=1e-9
        ), method


def _race(distribution: Distribution) -> Model:
    b = NetBuilder("race")
    for p in ("a", "b", "c"):
        b.place(p, int(p == "a"))
    b.timed("distribution", "a", "b", distribution=distribution)
    b.timed("other", "a", "c", rate=1)
    b.timed("back", "b", "a", rate=1)
    b.timed("again", "c", "a", rate=1)
    return model(b, won=X("distribution"), lost=X("other"))
