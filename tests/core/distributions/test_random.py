"""The random generator: reference sequence, ziggurat tables and sampled distributions."""

import math

import numpy as np
import pytest
from scipy import stats

from spn import kernels
from spn.core.distributions.random import NORMAL_TAIL, Random, seeded
from spn.kernels.ziggurat import EXPONENTIAL_LAYERS, NORMAL_LAYERS

# probability at which a test of a distribution fails though the distribution is right; the seed is
# fixed
ALARM = 1e-6


def test_xoshiro_follows_its_definition() -> None:
    """From the definition, with the state 1, 2, 3, 4: rotl(s0 + s3, 23) + s0, and after the linear
    step (7, 0, 262146, 6 * 2^45).
    """
    stream = Random((1, 2, 3, 4))
    assert stream.bits() == (5 << 23) + 1
    assert stream.words == (7, 0, 262146, 6 << 45)
    assert stream.bits() == (((7 + (6 << 45)) << 23) % 2**64 | (7 + (6 << 45)) >> 41) + 7


@pytest.mark.parametrize(
    ("layers", "area"),
    [(EXPONENTIAL_LAYERS, 0.003949659822581572), (NORMAL_LAYERS, 0.00492867323399)],
)
def test_ziggurat_layers_have_the_published_area(layers, area) -> None:
    """Marsaglia and Tsang (2000), for 256 layers."""
    heights = np.array([layer["height"] for layer in layers])
    widths = np.array([layer["width"] for layer in layers]) * 2**53
    assert widths * np.r_[heights[-1], -np.diff(heights)] == pytest.approx(area, rel=1e-9)


def test_distributions_of_the_draws() -> None:
    stream = Random(seeded(np.random.SeedSequence(5)))
    drawn = [stream.standard_exponential() for _ in range(60_000)]
    assert stats.kstest(drawn, "expon").pvalue > ALARM
    assert stats.kstest([stream.random() for _ in range(60_000)], "uniform").pvalue > ALARM
    beyond = sum(x > 7.7 for x in drawn)  # the tail below the lowest layer
    assert stats.binomtest(beyond, len(drawn), math.exp(-7.7)).pvalue > ALARM


def test_normal_draws() -> None:
    """The distribution, and what is beyond the lowest layer: its number, and its distribution given
    that.
    """
    stream = Random(seeded(np.random.SeedSequence(6)))
    drawn = np.array([stream.standard_normal() for _ in range(100_000)])
    assert stats.kstest(drawn, "norm").pvalue > ALARM
    assert (
        stats.binomtest(int((abs(drawn) > 3.0).sum()), len(drawn), 2 * stats.norm.sf(3.0)).pvalue
        > ALARM
    )
    beyond = [stream._beyond() for _ in range(5000)]
    assert (
        stats.kstest(beyond, lambda x: 1 - stats.norm.sf(x) / stats.norm.sf(NORMAL_TAIL)).pvalue
        > ALARM
    )


@pytest.mark.parametrize("shape", [0.05, 0.5, 1.0, 1.3, 4.0, 250.0])
def test_gamma_draws(shape: float) -> None:
    stream = Random(seeded(np.random.SeedSequence(7)))
    drawn = [stream.standard_gamma(shape) for _ in range(20_000)]
    assert stats.kstest(drawn, stats.gamma(shape).cdf).pvalue > ALARM


def test_compiled_draws_are_the_same() -> None:
    """Enough draws to reach every layer and both tails."""
    stream, drawn = Random(seeded(np.random.SeedSequence(8))), np.empty(30_000)
    for sampler, parameters, draw in (
        (kernels.Sampler.EXPONENTIAL, [1.0], stream.standard_exponential),
        (kernels.Sampler.NORMAL, [10.0, 1.0], lambda: 10 + stream.standard_normal()),
    ):
        words = kernels.sample(sampler, np.array(parameters), stream.words, drawn)
        np.testing.assert_allclose(drawn, [draw() for _ in drawn], rtol=1e-14)
        assert words == stream.words


def test_streams_of_different_seeds_differ() -> None:
    assert len({seeded(np.random.SeedSequence(1, spawn_key=(k,))) for k in range(100)}) == 100
