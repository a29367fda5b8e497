"""Ordinary lumping: closed forms, a brute-force refinement, and the quotients that symmetry
gives.
"""

from fractions import Fraction
from itertools import pairwise

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from spn.core.measure import Special, measure_rewards
from spn.io.loading import load, parse
from spn.solvers.ctmc.chain import state_space
from spn.solvers.markov import long_run
from spn.statespace.space import Limits, compressed
from spn.structural.replicas.lumping import lump_replicas
from tests.oracles.lumping import lump


def chain(n, arcs):
    rows, columns, values = zip(*arcs, strict=True) if arcs else ((), (), ())
    return compressed(
        n,
        np.array(rows, dtype=np.int64),
        np.array(columns, dtype=np.int64),
        np.array(values, dtype=np.float64),
    )


def coarsest(n: int, arcs: list[tuple[int, int, Fraction]], reward: list[int]) -> list[set[int]]:
    """By the definition: split any two states of a block whose rates into some other block
    differ.
    """
    blocks = [{i for i in range(n) if reward[i] == r} for r in sorted(set(reward))]
    while True:
        for b in blocks:
            into = {
                i: [
                    sum((v for s, t, v in arcs if s == i and t in other), Fraction(0))
                    for other in blocks
                    if other is not b
                ]
                for i in b
            }
            kinds = {tuple(x) for x in into.values()}
            if len(kinds) > 1:
                blocks = [x for x in blocks if x is not b] + [
                    {i for i in b if tuple(into[i]) == k} for k in kinds
                ]
                break
        else:
            return blocks


def test_independent_components_are_counted():
    """Three components that fail at rate 1 and are repaired at rate 2: 8 states, 4 blocks, and
    rates k times one component's.
    """
    arcs = [(s, s ^ (1 << k), 2.0 if s >> k & 1 else 1.0) for s in range(8) for k in range(3)]
    down = np.array([bin(s).count("1") for s in range(8)], dtype=np.float64)
    lumping = lump(chain(8, arcs), [down])
    assert lumping.n == 4 and lumping.block.tolist() == [0, 1, 1, 2, 1, 2, 2, 3]
    assert lumping.rates.values.tolist() == [3, 2, 2, 4, 1, 6]
    assert lumping.picked(down).tolist() == [0, 1, 2, 3]


def test_no_rewards_give_one_block():
    assert lump(chain(3, [(0, 1, 1.0), (1, 2, 2.0), (2, 0, 3.0)])).n == 1


def test_rewards_keep_states_apart():
    cycle = chain(4, [(i, (i + 1) % 4, 1.0) for i in range(4)])
    assert lump(cycle, [np.array([1.0, 0, 1, 0])]).n == 2
    assert lump(cycle, [np.array([1.0, 0, 0, 0])]).n == 4
    assert lump(cycle, [np.array([np.nan, 0, np.nan, 0])]).n == 2


def test_small_rates_beside_large_ones_count():
    """Rates 1e9 into one block do not hide a difference of 1e-3 into another."""
    arcs = [(0, 2, 1e9), (1, 2, 1e9), (0, 3, 1e-3), (1, 3, 2e-3), (2, 0, 1.0), (3, 1, 1.0)]
    assert lump(chain(4, arcs), [np.array([0.0, 0, 1, 2])]).n == 4


def test_the_empty_chain():
    assert lump(chain(0, [])).n == 0
    assert lump(chain(2, []), [np.array([1.0, 1.0])]).n == 1


@given(st.integers(0, 10**6))
def test_lumping_matches_brute_force(seed: int):
    rng = np.random.default_rng(seed)
    n = int(rng.integers(1, 9))
    arcs = {
        (int(i), int(j)): Fraction(int(v), 7)
        for i, j, v in rng.integers(0, n, (3 * n, 3))
        if i != j and v > 0
    }
    reward = rng.integers(0, 2, n).tolist()
    listed = [(i, j, v) for (i, j), v in arcs.items()]
    lumping = lump(
        chain(n, [(i, j, float(v)) for i, j, v in listed]), [np.array(reward, dtype=np.float64)]
    )
    expected = coarsest(n, listed, reward)
    assert {frozenset(np.flatnonzero(lumping.block == b).tolist()) for b in range(lumping.n)} == {
        frozenset(b) for b in expected
    }
    assert all(a < b for a, b in pairwise(lumping.first.tolist()))


@pytest.mark.parametrize("name", ["philosophers", "polling", "fork_join", "initial_choice"])
def test_lumped_chains_have_the_same_values(name: str):
    """The stationary means from the lumped chain, to 1e-10."""
    model = load(f"basics/{name}.spn")
    expected = [
        p
        for m in model.measures
        for p in measure_rewards(m.body, model.net)
        if not isinstance(p, Special)
    ]
    space = state_space(model.net, tuple(dict.fromkeys(expected)), Limits(states=100_000))
    rewards = list({id(r): r for r in space.rewards.values()}.values())
    small = lump(space.space.rates, rewards)
    assert small.n <= space.space.n
    pi = long_run(space.space.rates, space.space.initial).pi
    lumped = long_run(small.rates, small.summed(space.space.initial)).pi
    assert np.abs(small.summed(pi) - lumped).max(initial=0) <= 1e-10
    for r in rewards:
        assert small.picked(r) @ lumped == pytest.approx(r @ pi, rel=1e-10, abs=1e-12)


REPLICAS = """units none
param n : count = 4
place pool = 1
component worker(pool : place) {{
  place a = 1
  place b, c
  timed go : a -> b ~ {distribution}
  timed on : b, pool -> c ~ exp(rate = 2)
  timed end : c -> a, pool ~ exp(rate = 3)
}}
use worker w[i in 1..n](pool)
{more}
measure busy = E(sum(#w[i].b for i in 1..n))
measure c    = P(any(#w[i].c > 0 for i in 1..n))
"""


@pytest.mark.parametrize(
    ("distribution", "more"),
    [
        ("exp(rate = 1)", ""),
        ("erlang(2, rate = 1)", ""),
        ("erlang(2, rate = 1)", "timed skip[i in 1..n] : w[i].a -> w[i].b ~ exp(rate = 1)"),
        (
            "exp(rate = 1)",
            "for i in 1..n { if i == 1 { timed odd[i] : w[i].b -> w[i].a ~ exp(rate = 1) } }",
        ),
    ],
)
def test_lumping_is_at_least_as_coarse_as_symmetry(distribution: str, more: str):
    model = parse(REPLICAS.format(distribution=distribution, more=more))
    rewards = tuple(p for m in model.measures for p in measure_rewards(m.body, model.net))
    whole = state_space(model.net, rewards, Limits())
    lumped = lump_replicas(model, model.net.folded)
    counted = tuple(p for m in lumped.measures for p in measure_rewards(m.body, lumped.net))
    by_symmetry = state_space(lumped.net, counted, Limits())
    by_chain = lump(whole.space.rates, list(whole.rewards.values()))
    assert by_symmetry.space.n < whole.space.n
    assert by_chain.n <= by_symmetry.space.n
    again = lump(by_symmetry.space.rates, list(by_symmetry.rewards.values()))
    assert again.n == by_chain.n
