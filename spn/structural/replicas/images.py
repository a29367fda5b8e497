"""Orbits of rewards under permutations of replicas."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from spn.core import budget
from spn.core.expr.nodes import Node, Tokens, map_expression
from spn.core.measure import FiringRate, LinkRate, Reward, RunningClocks, TimeAverage
from spn.structural.replicas.facts import Keys, Name, expression
from spn.structural.replicas.groups import Group

MAX_IMAGES = 10_000


class TooManyImagesError(Exception):
    """The orbit of a reward is too large to average over."""


def images(p: Reward, groups: Sequence[Group]) -> tuple[Reward, ...]:
    """Return the orbit of a reward, up to the order of commutative operands."""
    renamings = [r for g in groups for r in _generators(g)]
    keys = Keys()
    orbit = {_key(p, keys): p}
    todo = [p]
    while todo:
        budget.spend(20 * len(renamings))
        q = todo.pop()
        for names in renamings:
            r = rename_reward(q, names)
            k = _key(r, keys)
            if k not in orbit:
                orbit[k] = r
                todo.append(r)
                if len(orbit) > MAX_IMAGES:
                    raise TooManyImagesError
    return tuple(orbit.values())


def _generators(g: Group) -> list[Mapping[Name, str]]:
    n = len(g.parts)
    turns = [{k: (k + (g.step or 1)) % n for k in range(n)}]
    if not g.step:
        turns.append({0: 1, 1: 0})
    return [
        {
            name: new[1]
            for i, j in turn.items()
            for name, new in zip(g.parts[i].names(), g.parts[j].names(), strict=True)
        }
        for turn in turns
    ]


def rename_reward(p: Reward, names: Mapping[Name, str]) -> Reward:
    """Rename the nodes that a reward refers to."""
    match p:
        case TimeAverage(value=v):
            return TimeAverage(_rename_places(v, names))
        case FiringRate(transition=t, value=v):
            return FiringRate(names.get(("transition", t), t), _rename_places(v, names))
        case RunningClocks(transition=t):
            return RunningClocks(names.get(("transition", t), t))
        case LinkRate(link=link):
            return LinkRate(names.get(("link", link), link))
    raise TypeError(f"not a long-run average: {p!r}")


def _rename_places(node: Node, names: Mapping[Name, str]) -> Node:
    def leaf(n: Tokens) -> Node:
        return replace(n, place=names.get(("place", n.place), n.place))

    return map_expression(node, leaf)


def _key(p: Reward, keys: Keys) -> tuple[object, ...]:
    match p:
        case TimeAverage(value=v):
            return "average", keys.key(expression(v), lambda n: n)
        case FiringRate(transition=t, value=v):
            return "firing", t, keys.key(expression(v), lambda n: n)
    return (p,)
