"""Variants of a net in which its improbable runs are likely."""

import math
from collections.abc import Sequence
from dataclasses import replace
from functools import cache
from itertools import pairwise

import numpy as np

from spn.core.compiled.clocks import clockwork
from spn.core.distributions.base import Distribution
from spn.core.distributions.families import (
    Deterministic,
    Lognormal,
    Mixture,
    Scaled,
    Shifted,
    Uniform,
)
from spn.core.distributions.joint import Column, SharedDraw
from spn.core.distributions.leaves import Leaf, leaves
from spn.core.distributions.replay import Replay
from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import conditional, constant, exact
from spn.core.net.model import Net, Timed, timed_transitions
from spn.statespace.witness import BOUNDED, FULL_SUPPORT, list_ranges

MIN_SIZE = 1e-11  # relative to the largest mean size; well above the rounding of transfer times
MIN_TIME = 256  # relative to the usual tolerance for ties, which grows on a busy link
FAR = 30  # ratio of a delay in a far tail to the shortest or longest mean delay of the net
MAX_DEADLINES = 12  # constant delays and ends of ranges that are combined into windows
MIN_WINDOW = 1e-7  # relative width; a narrower one could round to a tie


def _extremes(
    distribution: Distribution, *, level: float, tails: Sequence[float]
) -> list[Distribution]:
    """Return the shortest and longest delays of each mixture component, in increasing order.

    Those of a continuous component lie about the probability ``level`` from its ends. One that can
    take any positive value also takes those in ``tails``, however unlikely.
    """
    parts: list[Distribution] = []
    for leaf in leaves(distribution):
        if isinstance(leaf.distribution, Column | Replay):  # its values depend on other draws
            return []
        if (atoms := leaf.distribution.atoms()) is not None:
            values = [leaf.shift + leaf.scale * value for value, p in atoms if p > 0]
            parts += [Deterministic(value=x) for x in sorted({min(values), max(values)})]
            continue
        levels = np.array([level, 2 * level, 1 - 2 * level, 1 - level])
        ends = float(leaf.scale) * leaf.distribution.quantile(levels)
        # The table of a sum or maximum ends long before its range does.
        terms = [d for _, d in getattr(leaf.distribution, "terms", ())] or [leaf.distribution]
        if all(d.family in FULL_SUPPORT for d in terms) and leaf.scale:
            # Where the density is infinite at 0, low quantiles would vanish beside other delays.
            ends[:2] = np.maximum(ends[:2], levels[:2] * ends[-1] / FAR)
            ends = np.append(ends, np.outer(tails, [1, 2]))
        elif all(d.family in BOUNDED for d in terms):
            ends = float(leaf.scale) * np.interp(levels, [0, 1], leaf.distribution.support())
        # A narrower range would round to a few values, which could tie.
        parts += [
            Uniform(low=low, high=high)
            for low, high in (float(leaf.shift) + ends).reshape(-1, 2).tolist()
            if low * (1 + 1e-11) < high < math.inf
        ]
    return sorted(parts, key=lambda part: part.mean())


def favour_extremes(net: Net, corner: int, deadlines: int | None = None) -> Net:
    """Return a net whose runs are feasible in ``net``, but in which rare ones are likely.

    Choices get equal weights. Delays are often extreme if ``corner`` is 0. Otherwise it is the seed
    that makes each transition either always shortest or always longest. For even seeds, these
    delays are extreme compared to all others in the net. If a number of ``deadlines`` is given,
    the delays with that many largest means are shortest, and all others longest.
    """
    # The simulator rounds the lifetime of a clock of variable speed to a nearby tick. With a delay
    # at the very end of its range, that could create a tie which the net excludes. Such nets
    # therefore get less extreme quantiles.
    rounds = any(t.transfer or constant(fold(t.speed)) is None for t in timed_transitions(net))
    capacities = {link.name: link.capacity for link in net.links}

    def work_per_second(t: Timed) -> float:
        x = t.transfer
        return float(min(x.cap or math.inf, *(capacities[k] for k in x.links))) if x else 1.0

    delays = {(t.distribution, work_per_second(t)) for t in timed_transitions(net)}
    means = [mean for d, speed in delays if 0 < (mean := float(d.mean()) / speed) < math.inf]
    tails = (min(means) / FAR, max(means) * FAR) if means and corner and corner % 2 == 0 else ()

    longest_work = [*sorted(set(means), reverse=True)[deadlines or 0 :], 0.0][0]

    @cache
    def extremes(distribution: Distribution, speed: float) -> list[Distribution]:
        level = 1e-7 if rounds else 1e-9
        return _extremes(distribution, level=level, tails=[x * speed for x in tails])

    rng = np.random.default_rng(corner)
    transitions = []
    for original in net.transitions:
        t = replace(original, weight=fold(conditional(original.weight > 0, 1, original.weight)))
        if isinstance(t, Timed) and len(parts := extremes(t.distribution, work_per_second(t))) > 1:
            is_work = float(t.distribution.mean()) / work_per_second(t) <= longest_work
            is_longest = rng.integers(2) if deadlines is None else is_work
            parts = [parts[-is_longest]] if corner else [t.distribution, *parts]
            t = replace(t, distribution=Mixture(parts=tuple((1 / len(parts), d) for d in parts)))
        transitions.append(t)
    return replace(net, transitions=tuple(transitions))


def change_spread(net: Net, sigma: float) -> Net:
    """Return a net with the same feasible runs, in which unrestricted delays are lognormal.

    With a large `sigma`, replicas soon drift apart, and with a small one they stay in step. Unlike
    the other variants, this one also changes shared draws.
    """

    def change(d: Distribution) -> Distribution:
        if isinstance(d, Scaled | Shifted):
            return replace(d, distribution=change(d.distribution))
        if isinstance(d, Mixture):
            return Mixture(parts=tuple((weight, change(part)) for weight, part in d.parts))
        if isinstance(d, SharedDraw):
            return replace(d, marginal=change(d.marginal))
        return Lognormal(mu=math.log(d.mean()), sigma=sigma) if d.family in FULL_SUPPORT else d

    transitions = (
        replace(t, distribution=change(t.distribution)) if isinstance(t, Timed) else t
        for t in net.transitions
    )
    return replace(net, transitions=tuple(transitions))


def favour_windows(net: Net, seed: int) -> Net:
    """Return a net whose runs are feasible in ``net``, but often hit narrow windows of time.

    Windows lie between the sums and differences of two constant delays or ends of ranges. A continuous
    delay falls into each equally often if ``seed`` is 0, and otherwise always into the same one.
    """
    rng = np.random.default_rng(seed)
    delays = dict.fromkeys(t.distribution for t in timed_transitions(net) if not t.transfer)
    ranges = {d: list(list_ranges(d)) for d in delays}
    ends = sorted({x for own in ranges.values() for pair in own for x in pair} - {0, math.inf})
    deadlines = np.append(rng.permutation(ends)[:MAX_DEADLINES], 0)
    edges = abs(np.add.outer(deadlines, [deadlines, -deadlines]))
    windows = {
        d: [
            Uniform(low=(3 * a + b) / 4, high=(a + 3 * b) / 4)
            for low, high in own
            for a, b in pairwise(np.unique(edges.clip(low, high)).tolist())
            if b - a > MIN_WINDOW * max(b, *deadlines)
        ]
        for d, own in ranges.items()
    }

    def aim(t: Timed) -> Timed:
        parts = [t.distribution, *windows[t.distribution]]
        parts = [parts[rng.integers(len(parts))]] if seed else parts
        return replace(t, distribution=Mixture(parts=tuple((1 / len(parts), d) for d in parts)))

    transitions = (
        aim(t) if isinstance(t, Timed) and not t.transfer and windows[t.distribution] else t
        for t in net.transitions
    )
    return replace(net, transitions=tuple(transitions))


def avoid_tiny_draws(net: Net) -> Net:
    """Return a net whose runs are feasible in ``net``, but no draw is close to the end of a range.

    The time that a tiny transfer adds to a large one is rounded away, and so is a delay below the
    simulator's tolerance. Either can create a false tie.
    """
    draws = {(t.distribution, bool(t.transfer)) for t in timed_transitions(net)}
    sizes = (d.mean() for d, is_size in draws if is_size and d.mean() < math.inf)
    least_size = MIN_SIZE * max(sizes, default=0.0)
    work = clockwork(net)
    least_time = MIN_TIME * min(work.tolerance.usual, work.tolerance.most) / work.ticks

    def narrow(leaf: Leaf, least: float) -> Distribution:
        """Map the range of a component linearly onto its part at least that far from the ends."""
        d = leaf.distribution
        scale = leaf.scale
        shift = leaf.shift
        low, high = (float(scale) * d.support()).tolist()
        if d.atoms() is None and high - low > 4 * least:
            loss = 2 * least / (high - low)
            scale = scale * exact(1 - loss)
            shift = shift + exact(least + loss * low)
        return Shifted(distribution=Scaled(distribution=d, by=scale), by=shift)

    narrowed = {
        (d, is_size): Mixture(parts=tuple((leaf.prob, narrow(leaf, least)) for leaf in leaves(d)))
        for d, is_size in draws
        if (least := least_size if is_size else least_time)
        and d.atoms() is None
        and all(
            leaf.scale and not isinstance(leaf.distribution, Column | Replay) for leaf in leaves(d)
        )
    }
    transitions = (
        replace(t, distribution=narrowed[t.distribution, bool(t.transfer)])
        if isinstance(t, Timed) and (t.distribution, bool(t.transfer)) in narrowed
        else t
        for t in net.transitions
    )
    return replace(net, transitions=tuple(transitions)) if narrowed else net
