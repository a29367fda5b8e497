"""Sampling tables, the common tick of discrete delays, and speed groups."""

import math
from collections.abc import Iterator, Mapping, Sequence, Set
from contextlib import suppress
from fractions import Fraction
from itertools import pairwise
from typing import NamedTuple

from spn.core.distributions.base import ZERO, Distribution
from spn.core.distributions.family import cumulative
from spn.core.distributions.joint import Column
from spn.core.distributions.leaves import Leaf, leaves
from spn.core.distributions.replay import get_replay
from spn.core.expr.evaluate import UndefinedError, evaluate, fold
from spn.core.expr.nodes import ONE, Exact, Node, Number, constant, exact, places_of, walk
from spn.core.graphs import find_components
from spn.core.grouping import group_pairs, index_items
from spn.core.immutable import immutable
from spn.core.net.joint import correlated_rows
from spn.core.net.model import (
    ArcKind,
    Net,
    Timed,
    cached_by_net,
    index_timed_transitions,
    name_initial_tokens,
    timed_transitions,
)

MARGIN = 2.0**-40  # relative; above the tolerance with which the kernels round to ticks
# A draw of this fraction of the mean still advances a 106-bit clock after 2**25 mean delays.
MIN_DRAW = 2.0**-80
TINY = 1e-280  # stands for a positive draw that underflows
PEAKED = ("gamma", "weibull", "beta")  # families whose density can be infinite at their minimum
# Families whose density can be infinite at an end above 0.
_BOUNDED = ("beta", "total", "maximum", "truncated")
MAX_TICKS = 2**40  # ticks per second; a finer common tick is not kept exact
MAX_REFINED_TICKS = 2**30  # optional refinements stop here, so that delays of weeks stay exact
TIE_TOLERANCE = 2.0**-42  # relative to a delay; 16 times the error of rounding it to ticks
FALSE_TIES = 2.0**-16  # largest probability that a continuous delay falls within the tolerance
MAX_TOLERANCE = 0.25  # ticks
_DenominatorCache = dict[tuple[int, Exact, Exact, Exact], int | None]


@immutable(kw_only=True)
class SpeedGroup:
    """Timed transitions whose running clocks always advance at the same rate.

    Members have equal speed expressions and, for transfers, equal shares, caps and links.
    ``members`` holds transition indices.
    """

    speed: Node
    share: Node = ONE
    cap: Exact | None = None
    links: tuple[str, ...] = ()
    members: tuple[int, ...] = ()


def groups(net: Net, measured_links: Set[str]) -> tuple[SpeedGroup, ...]:
    """Return the speed groups, ordered by their first member.

    A transition with constant speed and no links belongs to no group. Links that are neither
    measured nor ever a bottleneck are left out, which merges the groups of different workers.
    """
    ignored = _redundant_links(net) - measured_links
    by_key: dict[SpeedGroup, list[int]] = {}
    for i, t in enumerate(net.transitions):
        if isinstance(t, Timed) and (key := _group_key(t, ignored)) is not None:
            by_key.setdefault(key, []).append(i)
    return tuple(
        SpeedGroup(speed=g.speed, share=g.share, cap=g.cap, links=g.links, members=tuple(members))
        for g, members in by_key.items()
    )


class Tolerance(NamedTuple):
    """The ticks within which the engines take expiries for a tie that rounding has separated.

    A clock that has taken unusually long gets more than ``usual``, but none more than ``most``. Very
    short or narrow delays can keep that below the rounding errors of long ones.
    """

    usual: float = 0.0
    most: float = 0.0
    is_sufficient: bool = True


def find_rounded_races(net: Net, work: Clockwork, observed: Set[str]) -> list[str]:
    """Return the transitions whose ties rounding still decides, if their order appears to matter.

    That is so if ties have priorities or weights, if they compete for a token, or if the marking
    at their firings is `observed`.
    """
    rounded = [] if work.tolerance.is_sufficient else list_rounded(net)
    inputs = [arc.place for t in rounded for arc in t.arcs if arc.kind is ArcKind.INPUT]
    names = [t.name for t in rounded]
    matters = (
        len({(t.priority, t.weight) for t in timed_transitions(net)}) > 1
        or len(set(inputs)) < len(inputs)
        or (len(names) > 1 and not observed.isdisjoint(names))
    )
    return names if matters else []


@cached_by_net
def list_rounded(net: Net) -> list[Timed]:
    """Return the transitions whose delays can tie, but need not be integer numbers of ticks."""
    varying = [t for t in _with_discrete_work(net) if _has_variable_timing(t)]
    shared = (row for row in correlated_rows(net) if not all(map(_is_discrete, row.columns)))
    uses = (t for row in shared for t in row.transitions)
    return list({t.name: t for t in (*varying, *uses)}.values())


def _is_discrete(distribution: Distribution) -> bool:
    return get_replay(distribution) is not None or distribution.atoms() is not None


def _has_variable_timing(t: Timed) -> bool:
    return bool(t.transfer) or not is_positive_constant(t.speed) or _has_variable_scale(t)


def _choose_tolerance(net: Net, ticks: int) -> Tolerance:
    """Return a tolerance for rounding that is far below the delays of a net and their variation."""
    if not (rounded := {t.name for t in list_rounded(net)}):
        return Tolerance()
    marking = {p.name: max(1, p.initial) for p in net.places}
    capacities = {link.name: link.capacity for link in net.links}
    longest = 0.0
    longest_rounded = 0.0
    limit = MAX_TOLERANCE
    examples = {
        (id(t.distribution), id(t.transfer), t.name in rounded): t for t in timed_transitions(net)
    }
    for t in examples.values():
        factor = ticks / float(_peak_rate(t, capacities))
        with suppress(UndefinedError, ArithmeticError):
            factor *= abs(float(evaluate(t.scale, marking) / evaluate(t.speed, marking))) or 1.0
        for leaf in leaves(t.distribution):
            d = getattr(leaf.distribution, "marginal", leaf.distribution)
            scale = factor * float(leaf.scale)
            shift = factor * float(leaf.shift)
            delay = shift + scale * d.mean()
            longest = max(longest, delay if t.name in rounded or _is_discrete(d) else 0.0)
            longest_rounded = max(longest_rounded, delay if t.name in rounded else 0.0)
            if scale and delay:
                limit = min(limit, delay / 256 if _is_discrete(d) else scale * _find_resolution(d))
    return Tolerance(TIE_TOLERANCE * longest, limit, 2 * limit >= TIE_TOLERANCE * longest_rounded)


def _find_resolution(distribution: Distribution) -> float:
    """Return about the width of the narrowest range that has the probability ``FALSE_TIES``."""
    # Near an end of the range, the probability grows like the width to the power of the shape.
    names = ("shape", "alpha", "beta") if distribution.family in PEAKED else ()
    shape = min([1.0, *(getattr(distribution, name, 1.0) for name in names)])
    spread = min(distribution.mean(), math.sqrt(distribution.variance()))
    return float(spread * FALSE_TIES ** (1 / shape))


def _peak_rate(t: Timed, capacities: Mapping[str, Exact]) -> Exact:
    """Return the bytes per second of a transfer on idle links, or 1 for any other transition."""
    if (transfer := t.transfer) is None:
        return ONE.value
    return min(transfer.cap or math.inf, *(capacities[x] for x in transfer.links))


def _redundant_links(net: Net) -> set[str]:
    """Return the links whose transfers all cross a busier link that is no faster."""
    capacities = {link.name: link.capacity for link in net.links}
    routes: dict[str, list[set[str]]] = {}
    if net.links:
        for t in net.transitions:
            route = set(t.transfer.links if isinstance(t, Timed) and t.transfer else ())
            for link in route:
                routes.setdefault(link, []).append(route)
    return {
        link
        for link, own in routes.items()
        for other in set.intersection(*own)
        if len(routes[other]) > len(own) and capacities[other] <= capacities[link]
    }


def _group_key(t: Timed, ignored_links: Set[str] = frozenset()) -> SpeedGroup | None:
    if t.transfer is None:
        return None if is_positive_constant(t.speed) else SpeedGroup(speed=fold(t.speed))
    links = tuple(sorted(set(t.transfer.links) - ignored_links))
    return SpeedGroup(
        speed=fold(t.speed), share=fold(t.transfer.share), cap=t.transfer.cap, links=links
    )


def is_positive_constant(node: Node) -> bool:
    """Return whether an expression is a positive, finite constant."""
    return node is ONE or is_positive(constant(fold(node)))


def is_positive(value: Exact | None) -> bool:
    """Return whether a value is known, positive and finite."""
    return value is not None and 0 < value < math.inf


def components(speed_groups: Sequence[SpeedGroup]) -> list[list[int]]:
    """Return the sorted indices of the groups that share links, directly or indirectly."""
    users = group_pairs((link, g) for g, group in enumerate(speed_groups) for link in group.links)
    edges = (pair for sharing in users.values() for pair in pairwise(sharing))
    return find_components(range(len(speed_groups)), edges)


@immutable(kw_only=True)
class LeafRow:
    """One mixture component in a sampling table.

    It is selected if a uniform variate is below the cumulative probability ``upto``. If
    ``discrete``, its values are integer multiples of the tick. Its draws are clipped to ``limits``.
    """

    upto: float
    leaf: Leaf
    discrete: bool
    limits: tuple[float, float]


@immutable(kw_only=True)
class Clockwork:
    """The sampling tables of a net.

    Attributes
    ----------
    ticks : int
        Ticks per second.
    tolerance : Tolerance
        For ties between rounded delays; 0 if the net has none.
    rows, factors : dict
        Mixture components and constant factor (scale / speed), by timed transition index.
    inexact : tuple of str
        Transitions whose discrete delays are not multiples of the tick.
    joint : mapping
        Index of each joint distribution, by row name.
    """

    ticks: int
    tolerance: Tolerance
    rows: dict[int, tuple[LeafRow, ...]]
    factors: dict[int, float]
    inexact: tuple[str, ...]
    joint: Mapping[str, int]

    def can_tie(self, transition: int) -> bool:
        """Return whether some values of a transition's work have a positive probability."""
        return any(_is_discrete(row.leaf.distribution) for row in self.rows[transition])


def clockwork(net: Net) -> Clockwork:
    """Build the sampling tables and choose a tick that divides the discrete delays."""
    timed = index_timed_transitions(net)
    factors = {i: _factor(t) for i, t in timed.items()}
    cache: _DenominatorCache = {}
    # Replicas share their distribution, and one of them can stand for all.
    keys = {i: (id(t.distribution), id(t.transfer), id(factors[i])) for i, t in timed.items()}
    example = {key: i for i, key in keys.items()}
    denominators = {key: _denominator(timed[i], factors[i], cache) for key, i in example.items()}
    needs = {i: denominators[key] for i, key in keys.items()}
    ticks, exact_ones = common_tick(needs)
    ticks = _refine_tick(net, ticks)
    mixtures = {
        key: tuple(_rows(timed[i], timed[i].transfer is None and i in exact_ones))
        for key, i in example.items()
    }
    rows = {i: mixtures[key] for i, key in keys.items()}
    left_out = tuple(
        timed[i].name for i, n in needs.items() if n is not None and i not in exact_ones
    )
    sampled = (row.leaf.distribution for mixture in rows.values() for row in mixture)
    return Clockwork(
        ticks=ticks,
        tolerance=_choose_tolerance(net, ticks),
        rows=rows,
        factors={i: 1.0 if f is ONE.value else float(f) for i, f in factors.items()},
        inexact=left_out,
        joint=index_items(dict.fromkeys(d.row for d in sampled if isinstance(d, Column))),
    )


def _refine_tick(net: Net, ticks: int) -> int:
    """Subdivide the tick so that discrete work at a variable speed or scale can tie with delays."""
    marking = name_initial_tokens(net)
    capacities = {link.name: link.capacity for link in net.links}
    members: dict[tuple[int, Exact], Distribution] = {}  # by identity and seconds per unit of work
    typical_factors: dict[tuple[Node, Node], list[Exact]] = {}  # Replicas have equal expressions.
    examples = {
        (id(t.distribution), id(t.transfer), id(t.scale), id(t.speed)): t
        for t in _with_discrete_work(net)
    }
    for t in examples.values():
        if _has_variable_timing(t):
            if (factors := typical_factors.get((t.scale, t.speed))) is None:
                factors = typical_factors[t.scale, t.speed] = [*_typical_factors(t, marking)]
            factor = _factor(t) / _peak_rate(t, capacities)
            for typical in (1, *factors):
                members[id(t.distribution), factor * typical] = t.distribution
    cache: _DenominatorCache = {}
    denominators = [
        _leaf_denominator(leaf, factor, cache)
        for (_, factor), distribution in members.items()
        for leaf in leaves(distribution)
        if _is_discrete(leaf.distribution)
    ]
    for denominator in denominators:
        refined = math.lcm(ticks, denominator or 1)
        ticks = refined if refined <= MAX_REFINED_TICKS else ticks
    if not denominators:
        return ticks
    for prime in (2, 3, 2, 5, 7, 2, 3):  # speeds and shares from 2 to 10
        if ticks * prime <= MAX_REFINED_TICKS:
            ticks *= prime
    return ticks


def _has_variable_scale(t: Timed) -> bool:
    return t.scale is not ONE and constant(fold(t.scale)) is None


def _typical_factors(t: Timed, marking: Mapping[str, int]) -> Iterator[Exact]:
    """Yield the initial scale and 1 / speed if they vary, and the fractions in the scale."""
    for node, power in ((t.scale, 1), (t.speed, -1)):
        with suppress(UndefinedError):
            if places_of(node) and is_positive(value := evaluate(node, marking)):
                yield value**power
    if not _has_variable_scale(t):
        return
    for node in walk(fold(t.scale)):
        if isinstance(node, Number) and is_positive(node.value):
            yield from (node.value, 1 / node.value)


def _with_discrete_work(net: Net) -> Iterator[Timed]:
    is_discrete: dict[int, bool] = {}
    for t in timed_transitions(net):
        if (key := id(t.distribution)) not in is_discrete:
            is_discrete[key] = any(_is_discrete(x.distribution) for x in leaves(t.distribution))
        if is_discrete[key]:
            yield t


def latency(t: Timed, work: Clockwork) -> float:
    """Return the latency of a transfer in ticks, or 0 for any other transition."""
    return 0.0 if t.transfer is None else float(exact(t.transfer.latency) * work.ticks)


def common_tick(needs: dict[int, int | None]) -> tuple[int, frozenset[int]]:
    """Return the ticks per second and the transitions that they represent exactly.

    Denominators join the least common multiple in ascending order, unless that would exceed
    ``MAX_TICKS``.
    """
    ticks = 1
    served = set()
    for i, n in sorted(
        ((i, n) for i, n in needs.items() if n is not None), key=lambda item: item[1]
    ):
        if math.lcm(ticks, n) <= MAX_TICKS:
            ticks = math.lcm(ticks, n)
            served.add(i)
    return ticks, frozenset(served)


def _factor(t: Timed) -> Exact:
    """Return scale / speed, taking marking-dependent terms and transfer speeds as 1."""
    if t.scale is t.speed is ONE:
        return ONE.value
    scale = constant(fold(t.scale))
    speed = constant(fold(t.speed))
    numerator = scale if scale is not None and 0 <= scale < math.inf else Fraction(1)
    denominator = (
        speed if t.transfer is None and speed is not None and is_positive(speed) else Fraction(1)
    )
    return numerator / denominator


def _denominator(t: Timed, factor: Exact, cache: _DenominatorCache) -> int | None:
    """Return the common denominator of a transition's discrete delays, or None.

    ``cache`` holds the results for joint columns, which are long and often shared.
    """
    if t.transfer is not None:
        return _common_denominator([exact(t.transfer.latency)])
    denominators = [
        _leaf_denominator(leaf, factor, cache)
        for leaf in leaves(t.distribution)
        if _is_discrete(leaf.distribution)
    ]
    rational = [n for n in denominators if n is not None]
    return math.lcm(*rational) if denominators and len(rational) == len(denominators) else None


def _leaf_denominator(leaf: Leaf, factor: Exact, cache: _DenominatorCache) -> int | None:
    key = (
        (id(leaf.distribution.marginal), leaf.scale, leaf.shift, factor)
        if isinstance(leaf.distribution, Column)
        else None
    )
    if key in cache:
        return cache[key]
    values = [x for x, _ in leaf.distribution.atoms() or ()]
    if replay := get_replay(leaf.distribution):  # These two generate the lattice of its values.
        values = [ZERO, replay.series.resolution]
    denominator = _common_denominator(
        [_rational(leaf.shift + leaf.scale * value) * _rational(factor) for value in values]
    )
    if key is not None:
        cache[key] = denominator
    return denominator


def _common_denominator(delays: Sequence[Exact]) -> int | None:
    """Return the common denominator, or None unless all delays are rational."""
    fractions = [d.denominator for d in delays if isinstance(d, Fraction)]
    return math.lcm(*fractions) if fractions and len(fractions) == len(delays) else None


def _rational(value: Exact) -> Exact:
    return exact(value) if isinstance(value, float) else value


def _rows(t: Timed, exact_delays: bool) -> Iterator[LeafRow]:
    alternatives = leaves(t.distribution)
    for leaf, upto in zip(alternatives, cumulative([a.prob for a in alternatives]), strict=True):
        has_atoms = _is_discrete(leaf.distribution)
        limits = (
            (0.0, math.inf) if has_atoms else _find_limits(leaf, is_size=t.transfer is not None)
        )
        yield LeafRow(upto=upto, leaf=leaf, discrete=exact_delays and has_atoms, limits=limits)


def _find_limits(leaf: Leaf, *, is_size: bool) -> tuple[float, float]:
    """Return values just inside the range of a continuous leaf.

    Where a density is infinite, many draws round to the end, and would tie with a constant delay.
    The engines keep a positive time from vanishing, but not a size or the excess over a minimum.
    """
    d = leaf.distribution.marginal if isinstance(leaf.distribution, Column) else leaf.distribution
    ends = d.support() if d.family in _BOUNDED else (0.0, math.inf)
    low, high = (float(leaf.shift) + float(leaf.scale) * float(x) for x in ends)
    least = low * (1 + MARGIN)
    most = high * (1 - MARGIN)
    if d.family in (*PEAKED, *_BOUNDED):
        # The mean of a Weibull distribution can be far above its usual values.
        typical = min(d.mean(), getattr(d, "scale", math.inf))
        gap = MIN_DRAW * typical if low or is_size else TINY
        least = max(least, low + float(leaf.scale) * gap)
    return (least, most) if least < most else (0.0, math.inf)
