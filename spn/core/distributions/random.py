"""The simulators' own stream of random numbers, in plain Python: xoshiro256++, and ziggurats for
the exponential and the normal distribution.

xoshiro256++ (D. Blackman and S. Vigna, ACM Trans. Math. Softw. 47(4), 2021; period 2^256 - 1). The
ziggurats have 256 layers of equal area (G. Marsaglia and W. W. Tsang, J. Statist. Softw. 5(8),
2000), with 53 bits for the place in a layer and 8 others for the layer, so that the two are
independent (J. A. Doornik's remark on the original, 2005). Gamma draws are those of G. Marsaglia
and W. W. Tsang (ACM Trans. Math. Softw. 26(3), 2000). :mod:`spn.kernels.sampling` draws
the same, compiled.
"""

import math
from typing import Protocol

import numpy as np

from spn.kernels.ziggurat import EXPONENTIAL_LAYERS, EXPONENTIAL_TAIL, NORMAL_LAYERS, NORMAL_TAIL

UNIT = 2**53
_WORD = 2**64 - 1

Words = tuple[int, int, int, int]


class Source(Protocol):
    """The random number interface shared by :class:`Random` and NumPy's ``Generator``."""

    def random(self) -> float:
        """Uniform on [0, 1), a multiple of 2^-53."""
        ...

    def standard_exponential(self) -> float:
        """Exponential with mean 1."""
        ...

    def standard_normal(self) -> float:
        """Sample a normal variate with mean 0 and variance 1."""
        ...

    def standard_gamma(self, shape: float) -> float:
        """Gamma with the given shape (> 0) and scale 1."""
        ...


def seeded(sequence: np.random.SeedSequence) -> Words:
    """Derive a generator state of four words, not all 0, from a seed sequence."""
    a, b, c, d = (int(w) for w in sequence.generate_state(4, np.uint64))
    return (a, b, c, d) if a | b | c | d else (1, 0, 0, 0)


def seeds_of(rng: np.random.Generator) -> Words:
    """Derive a generator state from the seed of a NumPy generator, without drawing from it."""
    sequence = rng.bit_generator.seed_seq
    assert isinstance(sequence, np.random.SeedSequence)
    return seeded(sequence)


class Random:
    """A stream. ``words`` is its state: four integers below 2^64."""

    def __init__(self, words: Words) -> None:
        self.words = words
        self._begun = words

    @property
    def drew(self) -> bool:
        """Whether anything was drawn."""
        return self.words != self._begun

    def bits(self) -> int:
        """64 random bits."""
        a, b, c, d = self.words
        total = (a + d) & _WORD
        result = (((total << 23) & _WORD | total >> 41) + a) & _WORD
        c = c ^ a
        d = d ^ b
        self.words = a ^ d, b ^ c, c ^ ((b << 17) & _WORD), ((d << 45) & _WORD) | d >> 19
        return result

    def random(self) -> float:
        """Uniform on [0, 1), a multiple of 2^-53."""
        return (self.bits() >> 11) * (1.0 / UNIT)

    def standard_exponential(self) -> float:
        """Exponential with mean 1."""
        while True:
            bits = self.bits() >> 3
            layer = bits & 0xFF
            steps = bits >> 8
            x = steps * EXPONENTIAL_LAYERS[layer]["width"]
            if steps < EXPONENTIAL_LAYERS[layer]["accept"]:
                return x
            if layer == 0:
                return EXPONENTIAL_TAIL - math.log1p(-self.random())
            low = EXPONENTIAL_LAYERS[layer]["height"]
            if (EXPONENTIAL_LAYERS[layer - 1]["height"] - low) * self.random() + low < math.exp(-x):
                return x

    def standard_normal(self) -> float:
        """Sample a standard normal variate by the ziggurat method."""
        while True:
            bits = self.bits() >> 2
            sign = 1.0 - 2.0 * (bits & 1)
            layer = bits >> 1 & 0xFF
            steps = bits >> 9
            x = steps * NORMAL_LAYERS[layer]["width"]
            if steps < NORMAL_LAYERS[layer]["accept"]:
                return sign * x
            if layer == 0:
                return sign * self._beyond()
            low = NORMAL_LAYERS[layer]["height"]
            if (NORMAL_LAYERS[layer - 1]["height"] - low) * self.random() + low < math.exp(
                -0.5 * x * x
            ):
                return sign * x

    def _beyond(self) -> float:
        """Sample the tail of the normal distribution (Marsaglia, Technometrics 6(1), 1964)."""
        while True:
            x = self.standard_exponential() / NORMAL_TAIL
            if 2 * self.standard_exponential() > x * x:
                return NORMAL_TAIL + x

    def standard_gamma(self, shape: float) -> float:
        """Gamma with the given shape and scale 1; shapes below 1 from the next shape and one
        exponential draw.
        """
        if shape < 1:
            drawn = self.standard_gamma(shape + 1)
            return drawn * math.exp(-self.standard_exponential() / shape)
        if shape == 1:
            return self.standard_exponential()
        d = shape - 1.0 / 3.0
        c = 1.0 / math.sqrt(9.0 * d)
        while True:
            x = self.standard_normal()
            v = 1.0 + c * x
            if v <= 0.0:
                continue
            v = v * v * v
            u = 1.0 - self.random()
            square = x * x
            if u < 1.0 - 0.0331 * (square * square) or math.log(u) < 0.5 * square + d * (
                1.0 - v + math.log(v)
            ):
                return d * v
