"""Every law of the language in a cycle and in a race, whose values are known."""

from __future__ import annotations

import math

import pytest

from spn.core.distributions.base import Law
from spn.core.distributions.families import FAMILIES
from spn.core.model import Model
from spn.core.net.builder import NetBuilder
from spn.solvers import solve
from tests.core.distributions.samples import ALL, identify
from tests.oracles.renewal import transform
from tests.solvers.nets import E, X, model


def cycle(*laws: Law) -> NetBuilder:
    b = NetBuilder("cycle")
    for k in range(len(laws)):
        b.place(f"s{k}", int(k == 0))
    for k, law in enumerate(laws):
        b.timed(f"t{k}", f"s{k}", f"s{(k + 1) % len(laws)}", law=law)
    return b


def test_every_family_is_among_them() -> None:
    assert {law.family for law in ALL} >= set(FAMILIES)


@pytest.mark.parametrize("method", ["mrp", "semi-markov", "auto"])
def test_a_cycle_turns_at_the_sum_of_the_means(method: str) -> None:
    found = solve(model(cycle(*ALL), x=X("t0"), **{f"e{k}": E(f"s{k}") for k in range(len(ALL))}), method=method)
    total = math.fsum(law.mean() for law in ALL)
    assert found.converged
    assert found["x"] == pytest.approx(1 / total, rel=1e-11)
    assert [found[f"e{k}"] for k in range(len(ALL))] == pytest.approx([law.mean() / total for law in ALL], rel=1e-11)


@pytest.mark.parametrize("law", ALL, ids=identify)
def test_a_race_against_an_exponential_clock_is_won_with_the_laplace_transform(law: Law) -> None:
    for method in ("mrp", "semi-markov" if law.phase_type() is None else "ctmc"):
        found = solve(_race(law), method=method)
        assert found["won"] / (found["won"] + found["lost"]) == pytest.approx(transform(law, 1.0), rel=1e-9), method


def _race(law: Law) -> Model:
    b = NetBuilder("race")
    for p in ("a", "b", "c"):
        b.place(p, int(p == "a"))
    b.timed("law", "a", "b", law=law)
    b.timed("other", "a", "c", rate=1)
    b.timed("back", "b", "a", rate=1)
    b.timed("again", "c", "a", rate=1)
    return model(b, won=X("law"), lost=X("other"))
