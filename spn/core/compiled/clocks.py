"""Distributions as tables, the exact tick of discrete delays, and the groups of transitions whose
clocks always run at one speed.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from fractions import Fraction

from spn.core.compiled.layout import J_SIZE
from spn.core.distributions.base import Distribution
from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.family import cumulative
from spn.core.distributions.joint import Column
from spn.core.distributions.leaves import Leaf, leaves
from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import ONE, Exact, Node, constant, exact
from spn.core.net.joint import rows as rows_of
from spn.core.net.model import Net, Timed

MAX_TICKS = 2**40  # ticks per second; a finer common tick is not kept exact
MAX_REFINED_TICKS = 2**30  # optional refinements stop here, so that delays of weeks stay exact


@dataclass(frozen=True, slots=True, kw_only=True)
class Group:
    """Timed transitions whose running clocks always work at one and the same rate: the
    marking-dependent speed, and for transfers the share, cap and links, are equal expressions.
    ``members`` are transition indices.
    """

    speed: Node
    share: Node = ONE
    cap: Exact | None = None
    links: tuple[str, ...] = ()
    members: tuple[int, ...] = ()


def groups(net: Net) -> tuple[Group, ...]:
    """The groups, in order of their first member. A transition at a constant speed and without
    links is in none.
    """
    found: dict[Group, list[int]] = {}
    for i, t in enumerate(net.transitions):
        if isinstance(t, Timed) and (key := _key(t)) is not None:
            found.setdefault(key, []).append(i)
    return tuple(
        Group(speed=g.speed, share=g.share, cap=g.cap, links=g.links, members=tuple(members))
        for g, members in found.items()
    )


def _key(t: Timed) -> Group | None:
    speed = fold(t.speed)
    if t.transfer is not None:
        links = tuple(sorted(set(t.transfer.links)))
        return Group(speed=speed, share=fold(t.transfer.share), cap=t.transfer.cap, links=links)
    return None if is_positive(constant(speed)) else Group(speed=speed)


def is_positive(value: Exact | None) -> bool:
    return value is not None and 0 < value < math.inf


def components(found: Sequence[Group]) -> tuple[tuple[int, ...], ...]:
    """For each group, the groups that share links with it directly or through others (itself
    included), ascending.
    """
    component: dict[int, tuple[int, ...]] = {}
    for i in range(len(found)):
        if i not in component:
            members = tuple(sorted(_reach(i, found)))
            component.update(dict.fromkeys(members, members))
    return tuple(component[i] for i in range(len(found)))


def _reach(start: int, found: Sequence[Group]) -> set[int]:
    seen, links = {start}, set(found[start].links)
    while True:
        near = {j for j, g in enumerate(found) if j not in seen and links & set(g.links)}
        if not near:
            return seen
        seen |= near
        links |= set().union(*(found[j].links for j in near))


@dataclass(frozen=True, slots=True, kw_only=True)
class LeafRow:
    """One alternative of a distribution: chosen where a uniform draw is below ``upto``;
    ``discrete`` values are whole ticks.
    """

    upto: float
    leaf: Leaf
    discrete: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class JointRow:
    """Where the state of a row that joint distributions draw (:mod:`spn.core.net.joint`) is kept:
    the ``offset`` of its record among those of all rows, and the place in it of each column's mark.
    """

    offset: int
    marks: Mapping[str, int]

    @property
    def end(self) -> int:
        return self.offset + J_SIZE + len(self.marks)


@dataclass(frozen=True, slots=True, kw_only=True)
class Clockwork:
    """The drawing tables of a net: per timed transition its leaves and the constant ``factor``
    (scale over speed) on every draw; ``ticks`` per second; ``inexact`` names transitions whose
    discrete delays have no place in the common tick; ``joint``: the rows that joint distributions
    draw, by name.
    """

    ticks: int
    rows: dict[int, tuple[LeafRow, ...]]
    factors: dict[int, float]
    inexact: tuple[str, ...]
    joint: Mapping[str, JointRow]


def clockwork(net: Net) -> Clockwork:
    """Draw tables and the common tick 1 / (least common multiple of the denominators of all
    discrete delays, in seconds).
    """
    timed = {i: t for i, t in enumerate(net.transitions) if isinstance(t, Timed)}
    factors = {i: _factor(t) for i, t in timed.items()}
    known: dict[tuple[int, Exact, Exact, Exact], int | None] = {}
    needs = {i: _denominator(t, factors[i], known) for i, t in timed.items()}
    ticks, exact_ones = common_tick(needs)
    ticks = _refine_tick(net, ticks)
    rows = {
        i: tuple(_rows(t.distribution, t.transfer is None and i in exact_ones))
        for i, t in timed.items()
    }
    left_out = tuple(
        timed[i].name for i, n in needs.items() if n is not None and i not in exact_ones
    )
    return Clockwork(
        ticks=ticks,
        rows=rows,
        factors={i: float(f) for i, f in factors.items()},
        inexact=left_out,
        joint=_joint(net),
    )


def _refine_tick(net: Net, ticks: int) -> int:
    """Subdivide the tick so that constant work on links or at varying speeds can tie with other
    delays.
    """
    capacities = {link.name: link.capacity for link in net.links}
    members = [
        t
        for t in net.transitions
        if isinstance(t, Timed)
        and _key(t) is not None
        and isinstance(t.distribution, Deterministic)
    ]
    for t in members:
        if t.transfer is not None and isinstance(t.distribution, Deterministic):
            rate = min(t.transfer.cap or math.inf, *(capacities[name] for name in t.transfer.links))
            refined = math.lcm(ticks, _common([t.distribution.value * _factor(t) / rate]) or 1)
            ticks = refined if refined <= MAX_REFINED_TICKS else ticks
    for prime in (2, 3, 2, 5, 7, 2, 3) if members else ():  # speeds and shares from 2 to 10
        ticks *= prime if ticks * prime <= MAX_REFINED_TICKS else 1
    return ticks


def _joint(net: Net) -> dict[str, JointRow]:
    found: dict[str, JointRow] = {}
    end = 0
    for row in rows_of(net):
        record = JointRow(
            offset=end, marks={c.column: J_SIZE + i for i, c in enumerate(row.columns)}
        )
        found[row.name], end = record, record.end
    return found


def common_tick(needs: dict[int, int | None]) -> tuple[int, frozenset[int]]:
    """The least common multiple of the denominators as far as it stays below ``MAX_TICKS``, coarse
    ones first, and whose it serves.
    """
    ticks, served = 1, set()
    for i, n in sorted(
        ((i, n) for i, n in needs.items() if n is not None), key=lambda item: item[1]
    ):
        if math.lcm(ticks, n) <= MAX_TICKS:
            ticks = math.lcm(ticks, n)
            served.add(i)
    return ticks, frozenset(served)


def _factor(t: Timed) -> Exact:
    """Constant scale over constant speed, 1 for what depends on the marking (a transfer keeps its
    speed apart).
    """
    scale, speed = constant(fold(t.scale)), constant(fold(t.speed))
    top = scale if scale is not None and 0 <= scale < math.inf else Fraction(1)
    bottom = (
        speed if t.transfer is None and speed is not None and is_positive(speed) else Fraction(1)
    )
    return top / bottom


def _denominator(
    t: Timed, factor: Exact, known: dict[tuple[int, Exact, Exact, Exact], int | None]
) -> int | None:
    """The denominator, in seconds, of all discrete delays of a transition; None where it has none.
    ``known``: of the columns of joint distributions, which many transitions may share, and which
    are long.
    """
    if t.transfer is not None:
        return _common([exact(t.transfer.latency)])
    found = [
        _leaf_denominator(leaf, factor, known)
        for leaf in leaves(t.distribution)
        if leaf.distribution.atoms() is not None
    ]
    whole = [n for n in found if n is not None]
    return math.lcm(*whole) if found and len(whole) == len(found) else None


def _leaf_denominator(
    leaf: Leaf, factor: Exact, known: dict[tuple[int, Exact, Exact, Exact], int | None]
) -> int | None:
    key = (
        (id(leaf.distribution.values), leaf.scale, leaf.shift, factor)
        if isinstance(leaf.distribution, Column)
        else None
    )
    if key in known:
        return known[key]
    found = _common(
        [
            _rational(leaf.shift + leaf.scale * value) * _rational(factor)
            for value, _ in leaf.distribution.atoms() or ()
        ]
    )
    if key is not None:
        known[key] = found
    return found


def _common(delays: Sequence[Exact]) -> int | None:
    """The common denominator, None where a delay has none."""
    fractions = [d.denominator for d in delays if isinstance(d, Fraction)]
    return math.lcm(*fractions) if fractions and len(fractions) == len(delays) else None


def _rational(value: Exact) -> Exact:
    return exact(value) if isinstance(value, float) else value


def _rows(distribution: Distribution, exact_delays: bool) -> Iterator[LeafRow]:
    alternatives = leaves(distribution)
    for leaf, upto in zip(alternatives, cumulative([a.prob for a in alternatives]), strict=True):
        yield LeafRow(
            upto=upto, leaf=leaf, discrete=exact_delays and leaf.distribution.atoms() is not None
        )
