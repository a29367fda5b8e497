"""The number of jumps of a uniformised chain before a clock expires.

For a Poisson process of rate q and an independent lifetime X of distribution F, N counts the jumps
in (0, X): P(N = k) is the integral of Poisson(k; q x) dF(x), and P(N > k) / q that of Poisson(k; q
x) (1 - F(x)) dx. So the state of a chain with P = I + Q / q when the clock expires is the sum of
P(N = k) p P^k, and the time spent in each state until then the sum of P(N > k) p P^k / q: the
subordinated chain of Lindemann (Perform. Eval. 18 (1993) 79) and, for general distributions, German
and Lindemann (Perform. Eval. 20 (1994) 317).

Discrete parts of a distribution give Poisson probabilities, exact to rounding. For the rest the
second integral is found by Gauss-Legendre rules on panels bisected until the survival function and
the Poisson probabilities are resolved: it needs no density, and its integrand is bounded by 1, so
that endpoints at which the density is infinite do no harm. All terms are positive.
"""

import math
from functools import lru_cache

import numpy as np

from spn.core import budget
from spn.core.arrays import ArrayFunction, Floats
from spn.core.distributions.base import Distribution
from spn.core.distributions.leaves import Leaf, leaves
from spn.core.distributions.order_statistics import breakpoints
from spn.core.distributions.triangular import Triangular
from spn.core.immutable import immutable
from spn.solvers.markov.transient import poisson

NODES = 16
TAIL = 1e-15  # probability beyond the last panel
# Tolerance of a panel's integral and first moment, relative to the mean.
RESOLVED = 1e-15
SMALL = 1e-6  # probability below which a difference of survival probabilities is too coarse
MAX_PANELS = 20_000
# jumps after which a distribution is cut off, unless its mean is of that order
MAX_COUNTS = 100_000.0
MEANS = 8.0
MIN_COUNTS = 32.0  # jumps before which a distribution is not cut off


@immutable(kw_only=True)
class JumpCounts:
    """A truncated distribution of the jump count N.

    `exactly` holds P(N = k) and `beyond` P(N > k). `rest` is the truncated probability and `later`
    the truncated mean, so that ``beyond.sum() + later`` is q E[X].
    """

    exactly: Floats
    beyond: Floats
    rest: float
    later: float


@lru_cache(maxsize=8)  # Truncation needs the same counts at every limit.
def counts(distribution: Distribution, q: float, scale: float = 1.0) -> JumpCounts:
    """Compute the distribution of Poisson jumps at rate `q` within a scaled firing time."""
    mean = q * scale * distribution.mean()
    if mean == 0:
        return JumpCounts(exactly=np.ones(1), beyond=np.zeros(1), rest=0.0, later=0.0)
    parts = [(leaf.prob, *_tails(leaf, q * scale)) for leaf in leaves(distribution)]
    beyond, below = _mix([tails for _, tails, _ in parts], [prob for prob, _, _ in parts])
    beyond = np.minimum.accumulate(np.clip(beyond, 0.0, 1.0))
    # Differences of the smaller tail keep tiny probabilities accurate.
    left = np.maximum.accumulate(below) < SMALL
    exactly = np.maximum(
        np.where(left, np.diff(below, prepend=0.0), -np.diff(beyond, prepend=1.0)), 0.0
    )
    # If nothing was cut off, a missing part of the mean is only the error of a table.
    has_tail = distribution.survival(MIN_COUNTS / (q * scale)) > 0
    later = mean - math.fsum(beyond.tolist()) if has_tail else 0.0
    rest = math.fsum(prob * lost for prob, _, lost in parts)
    return JumpCounts(
        exactly=exactly, beyond=beyond, rest=rest, later=later if later > 1e-13 * mean else 0.0
    )


def _tails(leaf: Leaf, q: float) -> tuple[Floats, float]:
    """Return the tails for one mixture component, and the truncated probability.

    The tails have shape (2, counts). They hold P(N > k), and P(N <= k) where that is small.
    """
    atoms = leaf.distribution.atoms()
    if atoms is not None:
        points = [(float(leaf.shift) + float(leaf.scale) * float(v), p) for v, p in atoms]
        return _mix([_poisson_tails(q * x) for x, _ in points], [p for _, p in points]), 0.0
    return _continuous(leaf, q)


def _mix(parts: list[Floats], weights: list[float]) -> Floats:
    total = np.zeros((2, max(part.shape[1] for part in parts)))
    for part, w in zip(parts, weights, strict=True):
        total[:, : part.shape[1]] += w * part
        total[1, part.shape[1] :] += w * part[1, -1]
    return total


def _poisson_tails(mean: float) -> Floats:
    if mean == 0:
        return np.array([[0.0], [1.0]])
    first, weights = poisson(mean)
    exactly = np.concatenate([np.zeros(first), weights])
    return np.array([np.append(np.cumsum(exactly[:0:-1])[::-1], 0.0), np.cumsum(exactly)])


def _continuous(leaf: Leaf, q: float) -> tuple[Floats, float]:
    """Integrate Poisson(k; y) S(y) and Poisson(k; y) F(y) over y, measured in mean times between jumps."""
    shift = float(leaf.shift) * q
    unit = float(leaf.scale) * q

    def survival(y: Floats) -> Floats:
        return leaf.distribution.survival(np.maximum(y - shift, 0.0) / unit)

    low = shift + unit * float(leaf.distribution.quantile(0.0))
    cutoff = max(MAX_COUNTS, MEANS * (shift + unit * leaf.distribution.mean()))
    high = min(shift + unit * float(leaf.distribution.quantile(1.0 - TAIL)), cutoff)
    # A narrow mode could otherwise fall between two nodes.
    inner = [float(leaf.distribution.quantile(TAIL)), *breakpoints([leaf.distribution]).tolist()]
    inner += [float(leaf.distribution.mode)] if isinstance(leaf.distribution, Triangular) else []
    edges = [low, *(e for x in sorted(inner) if low < (e := shift + unit * x) < high), high]
    before = _poisson_tails(low)
    if high <= low:
        return before, 0.0
    # If jumps are rare, the probability of several comes from the far tail.
    while high < MIN_COUNTS and survival(np.array([2 * high]))[0] > 0:
        edges.append(high := 2 * high)
    points, weights = _rule(survival, edges)
    lost = float(survival(np.array([high]))[0])
    cdf = leaf.distribution.cdf(np.maximum(points - shift, 0.0) / unit)
    inside = _poisson_sums(points, weights * np.array([survival(points), cdf]))
    outside = [before * [[1], [0]], _poisson_tails(high) * [[0], [1]]]
    return _mix([inside, *outside], [1.0] * 3), lost if lost > 2 * TAIL else 0.0


def _rule(survival: ArrayFunction, edges: list[float]) -> tuple[Floats, Floats]:
    """Return the nodes and weights of a rule for S(y), by adaptive bisection.

    Poisson probabilities vary on the scale sqrt(y), which limits the width of a panel.
    """
    x, w = np.polynomial.legendre.leggauss(NODES)
    a, b = _panels(edges)
    points: list[Floats] = []
    weights: list[Floats] = []
    panels = 0
    total = 0.0
    while len(a):
        middle = (a + b) / 2
        half = (b - a) / 2
        nodes = middle[:, None] + half[:, None] * x
        values = survival(nodes) * w
        whole = half * values.sum(axis=1)
        first = half * (values @ x)
        parts = np.zeros(len(a))
        firsts = np.zeros(len(a))
        for side in (-0.5, 0.5):
            inner = survival((middle + side * half)[:, None] + half[:, None] / 2 * x) * w
            part = half / 2 * inner.sum(axis=1)
            parts += part
            firsts += half / 4 * (inner @ x) + side * part
        total = max(total, float(whole.sum()))
        panels += len(a)
        fine = np.maximum(np.abs(whole - parts), np.abs(first - firsts)) <= RESOLVED * total
        fine |= half <= 1e-16 * np.maximum(b, total)
        if panels > MAX_PANELS:
            fine[:] = True
        points.append(nodes[fine].ravel())
        weights.append((half[:, None] * w)[fine].ravel())
        a, b = (np.concatenate([lo[~fine], hi[~fine]]) for lo, hi in ((a, middle), (middle, b)))
    return np.concatenate(points), np.concatenate(weights)


def _panels(edges: list[float]) -> tuple[Floats, Floats]:
    """Split the range into panels of a few times sqrt(y) in width."""
    cuts = [edges[0]]
    for edge in edges[1:]:
        while cuts[-1] < edge:
            step = 2.0 + 4.0 * math.sqrt(cuts[-1])
            cuts.append(edge if cuts[-1] + 1.5 * step >= edge else cuts[-1] + step)
    ends = np.array(cuts)
    return ends[:-1], ends[1:]


def _poisson_sums(points: Floats, weights: Floats) -> Floats:
    """Return the sum of Poisson(k; y) over the nodes, for each row of weights and each k."""
    order = np.argsort(points)
    points = points[order]
    weights = weights[:, order]
    top = float(points[-1])
    total = np.zeros((len(weights), int(top + 22 * math.sqrt(top) + 80)))
    at = 0
    while at < len(points):
        budget.spend(200)
        y = float(points[at])
        end = max(at + 1, int(np.searchsorted(points, y + 0.25 * math.sqrt(y) + 0.25)))
        last = float(points[end - 1])
        low = max(0, int(y - 22 * math.sqrt(y)))
        high = int(last + 22 * math.sqrt(last) + 80)
        total[:, low:high] += weights[:, at:end] @ _poisson_table(points[at:end], low, high)
        at = end
    return total


def _poisson_table(means: Floats, low: int, high: int) -> Floats:
    """Tabulate Poisson probabilities for low <= k < high, normalised to sum to 1."""
    mode = int(np.clip(means.mean(), low, high - 1))
    up = np.cumprod(means[:, None] / np.arange(mode + 1, high)[None, :], axis=1)
    down = np.cumprod(np.arange(mode, low, -1)[None, :] / means[:, None], axis=1)
    table = np.concatenate([down[:, ::-1], np.ones((len(means), 1)), up], axis=1)
    pmf: Floats = table / table.sum(axis=1)[:, None]
    return pmf
