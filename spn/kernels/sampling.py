"""Compiled generators of random variates.

From the same state, they produce the same values as :mod:`spn.core.distributions.random` and each
family's ``draw`` method. See those for references.
"""

from typing import Any

from cython import address, cast, cfunc, declare, double, exceptval, inline, nogil, pointer
from cython.cimports.libc.math import erfc, exp, log, log1p, sqrt
from cython.cimports.libc.stdint import int64_t, uint64_t
from cython.cimports.spn.kernels.common import Index, Vector
from cython.cimports.spn.kernels.state import Layer, Stream
from cython.cimports.spn.kernels.tables import Sampler

from spn.kernels import ziggurat

EXPONENTIAL_LAYERS = declare(Layer[256], ziggurat.EXPONENTIAL_LAYERS)
NORMAL_LAYERS = declare(Layer[256], ziggurat.NORMAL_LAYERS)
EXPONENTIAL_TAIL = declare(double, ziggurat.EXPONENTIAL_TAIL)
NORMAL_TAIL = declare(double, ziggurat.NORMAL_TAIL)


@cfunc
@inline
@nogil
@exceptval(check=False)
def random_bits(stream: pointer[Stream]) -> uint64_t:
    """Return the next 64 bits of xoshiro256++."""
    a = stream.a
    b = stream.b
    total = a + stream.d
    c = stream.c ^ a
    d = stream.d ^ b
    stream[0] = Stream(a ^ d, b ^ c, c ^ (b << 17), (d << 45) | (d >> 19))
    return ((total << 23) | (total >> 41)) + a


@cfunc
@inline
@nogil
@exceptval(check=False)
def random_uniform(stream: pointer[Stream]) -> double:
    """Sample uniformly from [0, 1) with 53 random bits."""
    return cast(int64_t, random_bits(stream) >> 11) / 9007199254740992.0


@cfunc
@inline
@nogil
@exceptval(check=False)
def random_index(stream: pointer[Stream], count: Index) -> Index:
    """Choose uniformly from ``range(count)``, without a draw if there is no choice."""
    return cast(Index, random_uniform(stream) * count) if count > 1 else 0


@cfunc
@inline
@nogil
@exceptval(check=False)
def random_exponential(stream: pointer[Stream]) -> double:
    """Sample a standard exponential by the ziggurat method."""
    bits = cast(int64_t, random_bits(stream) >> 3)
    layer = address(EXPONENTIAL_LAYERS[bits & 0xFF])
    x: double = (bits >> 8) * layer.width
    return x if bits >> 8 < layer.accept else finish_exponential(stream, layer, x)


@cfunc
@nogil
@exceptval(check=False)
def finish_exponential(stream: pointer[Stream], layer: pointer[Layer], x: double) -> double:
    """Handle the 2 % of draws that fall at the edge of their layer."""
    if layer == address(EXPONENTIAL_LAYERS[0]):
        return EXPONENTIAL_TAIL - log1p(-random_uniform(stream))
    return x if random_height(stream, layer) < exp(-x) else random_exponential(stream)


@cfunc
@inline
@nogil
@exceptval(check=False)
def random_normal(stream: pointer[Stream]) -> double:
    """Sample a standard normal by the ziggurat method."""
    while True:
        bits = cast(int64_t, random_bits(stream) >> 2)
        sign: double = 1.0 - 2.0 * (bits & 1)
        layer = address(NORMAL_LAYERS[(bits >> 1) & 0xFF])
        x: double = (bits >> 9) * layer.width
        if bits >> 9 < layer.accept:
            return sign * x
        if (bits >> 1) & 0xFF == 0:
            return sign * random_normal_tail(stream)
        if random_height(stream, layer) < exp(-0.5 * x * x):
            return sign * x


@cfunc
@nogil
@exceptval(check=False)
def random_height(stream: pointer[Stream], layer: pointer[Layer]) -> double:
    """Sample a uniform height within a ziggurat layer."""
    return ((layer - 1).height - layer.height) * random_uniform(stream) + layer.height


@cfunc
@nogil
@exceptval(check=False)
def random_normal_tail(stream: pointer[Stream]) -> double:
    """Sample a standard normal conditioned on exceeding NORMAL_TAIL."""
    while True:
        x = random_exponential(stream) / NORMAL_TAIL
        if 2.0 * random_exponential(stream) > x * x:
            return NORMAL_TAIL + x


@cfunc
@nogil
@exceptval(check=False)
def random_gamma(stream: pointer[Stream], shape: double) -> double:
    """Sample a gamma variate of scale 1 by the method of Marsaglia and Tsang."""
    if shape < 1.0:
        boosted = random_gamma(stream, shape + 1.0)
        return boosted * exp(-random_exponential(stream) / shape)
    if shape == 1.0:
        return random_exponential(stream)
    d = shape - 1.0 / 3.0
    c = 1.0 / sqrt(9.0 * d)
    while True:
        x = random_normal(stream)
        root = 1.0 + c * x
        if root <= 0.0:
            continue
        v = root * root * root
        square = x * x
        u = 1.0 - random_uniform(stream)
        if u < 1.0 - 0.0331 * (square * square) or log(u) < 0.5 * square + d * (1.0 - v + log(v)):
            return d * v


@cfunc
@nogil
@exceptval(check=False)
def bisect_right(values: pointer[double], count: Index, x: double) -> Index:
    """Count the entries of a sorted array that are at most ``x``."""
    low: Index = 0
    while count > 1:
        half = count >> 1
        low += half if values[low + half - 1] <= x else 0
        count -= half
    return low + 1 if count == 1 and values[low] <= x else low


@cfunc
@inline
@nogil
@exceptval(check=False)
def random_variate(
    stream: pointer[Stream], sampler: Index, p: pointer[double], count: Index
) -> double:
    """Draw from a family, given the ``count`` parameters ``p`` of its ``encoded`` method."""
    if sampler == Sampler.EXPONENTIAL:
        return random_exponential(stream) / p[0]
    if sampler == Sampler.DETERMINISTIC:
        return p[0]
    return random_general(stream, sampler, p, count)


@cfunc
@nogil
@exceptval(check=False)
def random_general(
    stream: pointer[Stream], sampler: Index, p: pointer[double], count: Index
) -> double:
    """Sample the family ``sampler`` with the ``count`` encoded parameters ``p``."""
    half = count // 2
    x: double = 0.0
    if sampler == Sampler.LOGNORMAL:
        return exp(p[0] + p[1] * random_normal(stream))
    elif sampler == Sampler.GAMMA:
        return random_gamma(stream, p[0]) * p[1]
    elif sampler == Sampler.ERLANG:
        return random_gamma(stream, p[0]) / p[1]
    elif sampler == Sampler.UNIFORM:
        return p[0] + (p[1] - p[0]) * random_uniform(stream)
    elif sampler == Sampler.WEIBULL:
        return p[1] * random_exponential(stream) ** (1.0 / p[0])
    elif sampler == Sampler.PARETO:
        return p[1] * exp(random_exponential(stream) / p[0])
    elif sampler == Sampler.TRIANGULAR:
        return triangular_quantile(p[0], p[1], p[2], random_uniform(stream))
    elif sampler == Sampler.BETA:
        return p[2] + (p[3] - p[2]) * random_beta(stream, p[0], p[1])
    elif sampler == Sampler.PHASE_TYPE:
        return random_phase_type(stream, cast(Index, p[0]), p + 1)
    elif sampler == Sampler.EMPIRICAL:
        return p[half + bisect_right(p, half, random_uniform(stream))]
    elif sampler == Sampler.HISTOGRAM:
        u = random_uniform(stream)
        level: pointer[double] = p + bisect_right(p, half, u) - 1
        fraction = (u - level[0]) / (level[1] - level[0])
        return level[half] + (level[half + 1] - level[half]) * fraction
    elif sampler == Sampler.HYPEREXPONENTIAL:
        branch = bisect_right(p, half, random_uniform(stream))
        return random_exponential(stream) / p[half + branch]
    elif sampler == Sampler.NORMAL:
        x = -1.0
        while x < 0.0:
            x = p[0] + p[1] * random_normal(stream)
    elif sampler == Sampler.HYPOEXPONENTIAL:
        for i in range(count):
            x += random_exponential(stream) / p[i]
    elif sampler == Sampler.COXIAN:
        for i in range(half):
            x += random_exponential(stream) / p[i]
            if i < half - 1 and random_uniform(stream) < p[half + i]:
                break
    return x


@cfunc
@nogil
@exceptval(check=False)
def triangular_quantile(low: double, mode: double, high: double, u: double) -> double:
    """Invert the triangular distribution function at probability ``u``."""
    width = high - low
    if u * width < mode - low:
        return low + sqrt(u * width * (mode - low))
    return high - sqrt((1.0 - u) * width * (high - mode))


@cfunc
@nogil
@exceptval(check=False)
def random_beta(stream: pointer[Stream], a: double, b: double) -> double:
    """Sample a beta variate on [0, 1] from two gamma variates."""
    while True:
        x = random_gamma(stream, a)
        y = random_gamma(stream, b)
        if x + y > 0.0:
            return x / (x + y)


@cfunc
@nogil
@exceptval(check=False)
def random_phase_type(stream: pointer[Stream], phases: Index, initial: pointer[double]) -> double:
    """Sample the absorption time of a phase-type distribution.

    ``initial`` points to the cumulative initial probabilities, followed by the total rate out of
    each phase and then one row of cumulative jump probabilities per phase.
    """
    rates = initial + phases
    jumps = initial + 2 * phases
    total: double = 0.0
    phase: Index = bisect_right(initial, phases, random_uniform(stream))
    while phase < phases:
        total += random_exponential(stream) / rates[phase]
        phase = bisect_right(jumps + phases * phase, phases, random_uniform(stream))
    return total


@cfunc
@exceptval(check=True)
def stream_from_words(words: Any) -> Stream:
    """Create a generator state from four 64-bit integers."""
    return Stream(words[0], words[1], words[2], words[3])


def sample(sampler: Index, parameters: Vector, words: Any, out: Vector) -> Any:
    """Fill ``out`` with variates from the stream with state ``words``; return its new state."""
    stream = stream_from_words(words)
    for i in range(len(out)):
        out[i] = random_variate(address(stream), sampler, address(parameters[0]), len(parameters))
    return stream.a, stream.b, stream.c, stream.d


def apply_erfc(values: Vector) -> None:
    """Replace each value by its complementary error function."""
    for i in range(len(values)):
        values[i] = erfc(values[i])
