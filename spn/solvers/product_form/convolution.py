"""Normalising constants of closed product-form networks of several chains by convolution.

The constant G(n) of a population vector n is the sum over all ways to spread the tokens over the
stations of the product of the stations' terms (Buzen 1973, Commun. ACM 16, 527,
doi:10.1145/362342.362345; Reiser and Kobayashi 1975, IBM J. Res. Dev. 19, 283). Terms are positive,
so nothing cancels. Demands are scaled by the throughput that fills the network on average, which
changes no ratio of constants that is used here and keeps all terms that matter within the range of
numbers.
"""

import math
from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

from spn.core import budget
from spn.core.arrays import Floats
from spn.core.immutable import immutable

BLOCK = 512  # entries convolved between checks of the time limit
MIN_SCALE = 1e-150  # of a result, relative to the largest terms
MAX_WORK = 2e10  # multiplications of the convolutions


@immutable(kw_only=True)
class Queue:
    """A station with a service demand per chain and load-dependent rates.

    ``service_rates[k]`` is the work per second with k + 1 tokens. The last entry applies beyond that.
    """

    demands: Floats
    service_rates: Floats


class Convolution:
    """Normalising constants for all population vectors up to `populations`.

    `delays` is the total think time of each chain, in seconds. Each queue takes O(L^2) time and
    O(L) memory, where L is the product of (populations + 1).
    """

    def __init__(self, populations: Sequence[int], delays: Floats, queues: Sequence[Queue]) -> None:
        self.populations = tuple(populations)
        self.shape = tuple(n + 1 for n in populations)
        self.scale = np.array(
            [
                _scale(n, delays[c], [_alone(q, c) for q in queues])
                for c, n in enumerate(populations)
            ]
        )
        self.counts = np.indices(self.shape)
        self.factorials = log_factorials(sum(populations))
        self.queues = list(queues)
        self.terms = [self._queue(q) for q in queues]
        self._without: dict[int, Floats] = {}
        self._after: list[Floats] = []
        self.delay = self.delay_terms(delays)
        self._before = [self.delay]
        for term in self.terms:
            self._before.append(self.convolve(self._before[-1], term))
        self.total = _normalise(self._before[-1], self._before[-1][self.populations])

    def throughput(self, chain: int, less: Sequence[int] = ()) -> float:
        """Return the throughput per unit visit ratio, with a token removed per entry of `less`."""
        whole = self._index(less)
        if whole[chain] == 0:
            return 0.0
        return float(
            self.scale[chain] * self.total[self._index([*less, chain])] / self.total[whole]
        )

    def marginal(self, queue: int, less: Sequence[int] = ()) -> Floats:
        """Return the joint distribution of the tokens of all chains at a queue."""
        others = self.without(queue)
        at = self._index(less)
        box = tuple(slice(0, k + 1) for k in at)
        p = self.terms[queue][box] * np.flip(others[box])
        return _normalise(p, p.sum())

    def delayed_marginal(
        self, chain: int, demand: float, rest: Floats, less: Sequence[int] = ()
    ) -> Floats:
        """Return the distribution of a chain's tokens at one delay. `rest` holds the others."""
        others = self.delay_terms(rest)
        for term in self.terms:
            others = self.convolve(others, term)
        at = self._index(less)
        n = np.arange(at[chain] + 1)
        logs = n * math.log(demand * self.scale[chain]) - self.factorials[n]
        line = others[
            tuple(slice(None, at[chain] + 1) if c == chain else k for c, k in enumerate(at))
        ]
        p = np.exp(logs - logs.max()) * line[::-1]
        return _normalise(p, p.sum())

    def without(self, queue: int) -> Floats:
        """Return the constants of the network without one queue."""
        if not self._after:
            for term in reversed(self.terms[1:]):
                self._after.append(self.convolve(self._after[-1], term) if self._after else term)
            self._after.reverse()
        if queue not in self._without:
            before = self._before[queue]
            self._without[queue] = (
                self.convolve(before, self._after[queue]) if queue < len(self._after) else before
            )
        return self._without[queue]

    def delay_terms(self, delays: Floats) -> Floats:
        """Return the product-form terms of the delay stations."""
        return _scaled_exp(
            sum(
                (
                    _powers(d * y, k) - self.factorials[k]
                    for d, y, k in zip(delays, self.scale, self.counts, strict=True)
                ),
                np.zeros(1),
            )
        )

    def _queue(self, q: Queue) -> Floats:
        totals = self.counts.sum(axis=0)
        padded_rates = np.concatenate(
            [
                q.service_rates,
                np.full(max(0, sum(self.populations) - len(q.service_rates)), q.service_rates[-1]),
            ]
        )
        slow = np.concatenate([[0.0], np.cumsum(np.log(padded_rates))])[totals]
        logs = self.factorials[totals] - slow
        for d, y, k in zip(q.demands, self.scale, self.counts, strict=True):
            logs = logs + _powers(d * y, k) - self.factorials[k]
        return _scaled_exp(logs)

    def convolve(self, a: Floats, b: Floats) -> Floats:
        """Convolve two arrays, truncate to the lattice and scale the maximum to 1."""
        if a.ndim == 1:
            product = _convolve_vectors(a, b)
        else:
            product = np.zeros(self.shape)
            for at in zip(*np.nonzero(a), strict=True):
                budget.spend_arithmetic(b.size)
                left = tuple(slice(None, n - int(k)) for n, k in zip(self.shape, at, strict=True))
                product[tuple(slice(int(k), None) for k in at)] += a[at] * b[left]
        return _normalise(product, product.max())

    def _index(self, less: Sequence[int]) -> tuple[int, ...]:
        at = list(self.populations)
        for c in less:
            at[c] -= 1
        return tuple(at)


def _normalise(terms: Floats, scale: float) -> Floats:
    """Divide by `scale`, unless it is so small that terms which underflowed could matter."""
    if not scale > MIN_SCALE:
        raise FloatingPointError("the normalising constants underflow")
    return terms / scale


def _convolve_vectors(a: Floats, b: Floats) -> Floats:
    """Return the first len(a) terms of a convolution, skipping terms that have underflowed."""
    product = np.zeros(len(a))
    nonzero = np.flatnonzero(b)
    first = int(nonzero[0])
    end = int(nonzero[-1]) + 1
    for start in range(0, len(a) - first, BLOCK):
        budget.spend_arithmetic(min(BLOCK, len(a)) * (end - first) / 4)
        if (block := a[start : start + BLOCK]).any():
            rest = product[start + first :]
            part = np.convolve(block, b[first : min(end, len(a) - start)])[: len(rest)]
            rest[: len(part)] += part
    return product


def work(populations: Sequence[int], queues: int) -> float:
    """Estimate the multiplications of all convolutions."""
    return math.prod(float(n + 1) for n in populations) ** 2 * max(1, queues) ** 2


def log_factorials(n: int) -> Floats:
    """Return log(k!) for k = 0, ..., n."""
    return np.concatenate([[0.0], np.cumsum(np.log(np.arange(1.0, n + 1.0)))])


def _powers(base: float, k: NDArray[np.int_]) -> Floats:
    """Return log(base^k), with 0^0 = 1."""
    return np.asarray(
        k * math.log(base) if base > 0 else np.where(k > 0, -math.inf, 0.0), dtype=np.float64
    )


def _scaled_exp(logs: Floats) -> Floats:
    return np.asarray(np.exp(logs - logs.max()))


def _alone(q: Queue, chain: int) -> tuple[float, Floats]:
    return float(q.demands[chain]), q.service_rates


def _scale(tokens: int, delay: float, queues: Sequence[tuple[float, Floats]]) -> float:
    """Return the demand scaling at which independent stations hold `tokens` on average."""
    # Stations may hold twice as many, so that a single one can hold them all on average.
    n = np.arange(2 * tokens + 1)
    logs = [_logs(2 * tokens, delay, None)] if delay > 0 else []
    logs += [_logs(2 * tokens, d, rates) for d, rates in queues if d > 0]

    def held(y: float) -> float:
        total = 0.0
        for row in logs:
            tilted = row + n * y
            p = np.exp(tilted - tilted.max())
            total += float(p @ n / p.sum())
        return total

    low = -1.0
    high = 1.0
    while held(low) > tokens:
        low *= 2
    while held(high) < tokens:
        high *= 2
    for _ in range(60):
        middle = (low + high) / 2
        low, high = (middle, high) if held(middle) < tokens else (low, middle)
    return math.exp(high)


def _logs(tokens: int, demand: float, rates: Floats | None) -> Floats:
    n = np.arange(tokens + 1)
    if rates is None:
        return np.asarray(n * math.log(demand) - log_factorials(tokens))
    padded_rates = np.concatenate([rates[:tokens], np.full(max(0, tokens - len(rates)), rates[-1])])
    return np.asarray(
        n * math.log(demand) - np.concatenate([[0.0], np.cumsum(np.log(padded_rates))])
    )
