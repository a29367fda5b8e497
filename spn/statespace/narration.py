"""Counterexamples in words: who did what, and who now waits for whom."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby

from spn.core.expr.nodes import Binary, BinaryOp, Node, places_of
from spn.core.model import Property
from spn.core.net import semantics
from spn.core.net.model import NEEDS, OUTPUT, ArcKind, Marking, Net

MAX_LINES = 12  # of each part
MAX_NAMES = 8  # in a line


def narrate(net: Net, p: Property, firings: Sequence[str], tokens: Mapping[str, int]) -> list[str]:
    """Describe a run that violates a property, and the marking in which it ends."""
    marking = tuple(tokens.get(place.name, 0) for place in net.places)
    lines = _abridge(list(_describe_run(net, firings)), MAX_LINES)
    when = "Now" if firings else "Initially"
    if semantics.is_dead(semantics.rules(net), marking) and not p.conditions:
        waits = [f"  {line}" for line in _describe_waits(net, marking)]
        return [*lines, f"{when} nothing can fire.", *_abridge(waits, MAX_LINES)]
    places = {q for c in p.conditions for q in _find_culprits(net, c, marking)} or tokens
    counts = [f"#{place} = {tokens.get(place, 0)}" for place in sorted(places)]
    return [*lines, f"{when} {', '.join(_abridge(counts, MAX_NAMES)) or 'all places are empty'}."]


def _abridge(items: list[str], limit: int) -> list[str]:
    if len(items) <= limit + 1:
        return items
    return [*items[: limit // 2], f"… {len(items) - limit:,} more …", *items[-limit // 2 :]]


def _describe_run(net: Net, firings: Sequence[str]) -> Iterator[str]:
    """Yield a line for each stretch of one replica. Firings within components are left out."""
    visible = {
        t.name
        for t in net.transitions
        if "." not in t.name or any("." not in a.place for a in t.arcs)
    }
    shown = [name for name in firings if name in visible] or firings
    for k, (_, names) in enumerate(
        groupby(shown, lambda name: re.findall(r"\[(\d+)", name)[:1]), 1
    ):
        repeats = [(name, len(list(same))) for name, same in groupby(names)]
        steps = [name if n == 1 else f"{name} ({n:,} times)" for name, n in repeats]
        yield f"{k}. {', '.join(_abridge(steps, MAX_NAMES))}"


def _describe_waits(net: Net, marking: Marking) -> Iterator[str]:
    """Yield what the transitions lack for which some tokens are ready."""
    rules = semantics.rules(net)
    producers: dict[str, list[str]] = {p.name: [] for p in net.places}
    consumers = Counter(a.place for t in net.transitions for a in t.arcs if a.kind in NEEDS)
    for t in net.transitions:
        for place in {a.place for a in t.arcs if a.kind is OUTPUT}:
            producers[place].append(t.name)
    tokens = dict(zip(producers, marking, strict=True))
    ready = {
        t.name: [a.place for a in t.arcs if a.kind in NEEDS and tokens[a.place]]
        for t in net.transitions
    }
    # A free resource, such as a server's slot, is ready for many transitions and waits for none.
    waiting = [t for t in net.transitions if any(consumers[place] == 1 for place in ready[t.name])]
    for t in waiting or [t for t in net.transitions if ready[t.name]]:
        if t.guard is not None and not semantics.value(rules, t.guard, marking):
            yield f"{t.name} waits until its guard holds"
            continue
        for a in (a for a in t.arcs if a.kind is not OUTPUT):
            needed = semantics.value(rules, a.multiplicity, marking)
            if a.kind in NEEDS and tokens[a.place] < needed:
                amount = f" ({tokens[a.place]} of {needed} tokens)" if needed > 1 else ""
                sources = " or ".join(_abridge(producers[a.place], 2))
                origin = f" from {sources}" if sources else ", which nothing refills"
                yield f"{t.name} waits for {a.place}{amount}{origin}"
                break
            if a.kind is ArcKind.INHIBITOR and 0 < needed <= tokens[a.place]:
                yield f"{t.name} is blocked by {a.place}"
                break


def _find_culprits(net: Net, condition: Node, marking: Marking) -> frozenset[str]:
    """Return the places that a condition reads, except in conjuncts that hold."""
    if isinstance(condition, Binary) and condition.op is BinaryOp.AND:
        holds = semantics.value(semantics.rules(net), condition.left, marking)
        return _find_culprits(net, condition.right if holds else condition.left, marking)
    return places_of(condition)
