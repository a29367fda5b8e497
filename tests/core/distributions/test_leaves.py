"""Flattening to affine leaves, exact atoms, and compiled draws."""

import math
from fractions import Fraction

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from spn import kernels
from spn.core.arrays import Floats
from spn.core.distributions.base import Distribution
from spn.core.distributions.families import (
    Deterministic,
    Empirical,
    Exponential,
    Mixture,
    Scaled,
    Shifted,
    Uniform,
)
from spn.core.distributions.leaves import draw, leaves
from spn.core.distributions.random import Random, seeded
from tests.core.distributions.samples import ALL, MADE, identify

F = Fraction


def nested_distributions(base: st.SearchStrategy[Distribution]) -> st.SearchStrategy[Distribution]:
    amounts = st.fractions(min_value=F(1, 100), max_value=100, max_denominator=100)

    def larger(inner: st.SearchStrategy[Distribution]) -> st.SearchStrategy[Distribution]:
        return st.one_of(
            st.builds(
                lambda distribution, by: Shifted(distribution=distribution, by=by), inner, amounts
            ),
            st.builds(
                lambda distribution, by: Scaled(distribution=distribution, by=by), inner, amounts
            ),
            st.builds(
                lambda a, b, p: Mixture(parts=((p, a), (1 - p, b))), inner, inner, st.floats(0, 1)
            ),
        )

    return st.recursive(base, larger, max_leaves=6)


CONSTANTS = st.builds(
    lambda v: Deterministic(value=v), st.fractions(min_value=0, max_value=10, max_denominator=50)
)
MIXED = st.one_of(
    CONSTANTS,
    st.sampled_from(
        [Exponential(rate=2.0), Uniform(low=0.5, high=1.5), Empirical(values=(F(1, 3), F(2)))]
    ),
)


@given(nested_distributions(MIXED))
def test_leaves_preserve_the_distribution(distribution: Distribution) -> None:
    flat = leaves(distribution)
    assert math.fsum(leaf.prob for leaf in flat) == pytest.approx(1)
    mean = math.fsum(
        leaf.prob * (float(leaf.shift) + float(leaf.scale) * leaf.distribution.mean())
        for leaf in flat
    )
    assert distribution.mean() == pytest.approx(mean, rel=1e-12, abs=1e-12)
    x = distribution.mean() * np.array([0.5, 0.99, 1.01, 2.0])
    separate = sum(
        leaf.prob * leaf.distribution.cdf((x - float(leaf.shift)) / float(leaf.scale))
        for leaf in flat
    )
    assert distribution.cdf(x) == pytest.approx(separate, abs=1e-6)
    assert all(leaf.distribution.components() is None for leaf in flat)


@given(nested_distributions(CONSTANTS))
def test_atoms_stay_exact_through_every_combination(distribution: Distribution) -> None:
    atoms = distribution.atoms()
    assert atoms is not None
    assert all(isinstance(value, Fraction) for value, _ in atoms)
    assert math.fsum(p for _, p in atoms) == pytest.approx(1)
    assert len({value for value, _ in atoms}) == len(atoms)
    constants = {
        leaf.distribution.value
        for leaf in leaves(distribution)
        if isinstance(leaf.distribution, Deterministic)
    }
    assert {value for value, p in atoms if p > 0} <= constants | {v for v, p in atoms if p == 0}
    assert math.fsum(float(v) * p for v, p in atoms) == pytest.approx(
        distribution.mean(), rel=1e-12, abs=1e-12
    )


def test_decimal_sums_are_exact() -> None:
    tenth = Deterministic(value=F("0.1"))
    assert (
        Scaled(distribution=tenth, by=F(3)).atoms()
        == Deterministic(value=F("0.3")).atoms()
        == Shifted(distribution=tenth, by=F("0.2")).atoms()
    )


def test_a_continuous_part_leaves_no_atoms() -> None:
    assert (
        Mixture(parts=((0.5, Deterministic(value=F(1))), (0.5, Exponential(rate=1)))).atoms()
        is None
    )


def test_equal_empirical_values_are_merged() -> None:
    distribution = Empirical(values=(F(2), F(1), F(2), F(5)), weights=(1, 1, 1, 0))
    assert distribution.values == (F(1), F(2))
    assert distribution.weights == pytest.approx((1 / 3, 2 / 3))
    assert distribution.quantile(np.array([0, 1 / 4, 0.99, 1.0])).tolist() == [1, 1, 2, 2]
    assert distribution.cdf(np.array([0.5, 1, 1.5, 2])) == pytest.approx([0, 1 / 3, 1 / 3, 1])


def test_a_single_alternative_takes_no_draw_for_the_choice() -> None:
    rng, plain = np.random.default_rng(7), np.random.default_rng(7)
    distribution = Shifted(
        distribution=Scaled(distribution=Exponential(rate=4.0), by=F(2)), by=F(1)
    )
    assert distribution.draw(rng) == 1.0 + 2.0 * (plain.standard_exponential() / 4.0)
    assert rng.bit_generator.state == plain.bit_generator.state


def test_a_choice_takes_one_draw_and_a_constant_none() -> None:
    rng, plain = np.random.default_rng(7), np.random.default_rng(7)
    distribution = Mixture(
        parts=((0.25, Deterministic(value=F(1))), (0.75, Deterministic(value=F(2))))
    )
    drawn = [distribution.draw(rng) for _ in range(20)]
    assert drawn == [1.0 if plain.random() < 0.25 else 2.0 for _ in range(20)]
    assert rng.bit_generator.state == plain.bit_generator.state
    Deterministic(value=F(1)).draw(rng)
    assert rng.bit_generator.state == plain.bit_generator.state


def compiled_draws(distribution: Distribution, n: int, stream: Random) -> Floats:
    """Draws by the kernel, the choice between leaves made as
    :func:`spn.core.distributions.leaves.draw` says.
    """
    components = leaves(distribution)
    coded = [leaf.distribution.encoded() for leaf in components]
    sums = np.cumsum([leaf.prob for leaf in leaves(distribution)])
    sums[-1] = 1.0
    one = np.empty(1)
    out = np.empty(n)
    for i in range(n):
        k = int(np.searchsorted(sums, stream.random(), side="right")) if len(coded) > 1 else 0
        stream.words = kernels.sample(
            coded[k][0], np.array(coded[k][1], dtype=float), stream.words, one
        )
        out[i] = float(components[k].shift) + float(components[k].scale) * one[0]
    return out


@pytest.mark.parametrize("distribution", ALL, ids=identify)
def test_compiled_draws_are_those_of_the_distribution(distribution: Distribution) -> None:
    """Bit for bit, or to a few units in the last place (powers and logarithms), with the same state
    of the stream afterwards.
    """
    n = 2000
    plain, compiled = (Random(seeded(np.random.SeedSequence(11))) for _ in range(2))
    expected = np.array([distribution.draw(plain) for _ in range(n)])
    draws = compiled_draws(distribution, n, compiled)
    assert np.all(np.abs(draws - expected) <= 4 * np.spacing(expected))
    assert compiled.words == plain.words


def test_composite_distributions_have_no_encoding() -> None:
    for distribution in MADE:
        with pytest.raises(NotImplementedError, match="encode its leaves"):
            distribution.encoded()
        assert draw(leaves(distribution), np.random.default_rng(1)) == distribution.draw(
            np.random.default_rng(1)
        )
