"""Counterexamples in words: who did what, and who now waits for whom."""

import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from itertools import batched, groupby

from spn.core.expr.nodes import Binary, BinaryOp, Node, places_of
from spn.core.model import Property
from spn.core.net import semantics
from spn.core.net.model import (
    INPUT,
    NEEDS,
    OUTPUT,
    ArcKind,
    Marking,
    Net,
    find_arc_places,
    name_tokens,
    transition_index,
)
from spn.core.net.names import get_array
from spn.solvers.verification.stale_run import StaleRun
from spn.solvers.verification.staleness import EXCESS
from spn.statespace.progress import name_stopped

MAX_LINES = 12  # of each part
MAX_NAMES = 8  # in a line
MAX_ITEMS = 4  # in a line, of names with counts


def narrate(net: Net, p: Property, firings: Sequence[str], marking: Marking) -> list[str]:
    """Describe a run that violates a property, and the marking in which it ends."""
    tokens = name_tokens(net, marking)
    lines = _abridge(list(_describe_run(net, firings)), MAX_LINES)
    when = "Now" if firings else "Initially"
    is_dead = not p.conditions and semantics.is_dead(semantics.rules(net), marking)
    if is_dead or p.claim == "progress":
        waits = [f"  {line}" for line in _describe_waits(net, marking, firings)]
        state = "nothing can fire" if is_dead else "training is stalled"
        return [*lines, f"{when} {state}.", *_abridge(waits, MAX_LINES)]
    places = {q for c in p.conditions for q in _find_culprits(net, c, marking)} or tokens
    if EXCESS in places:  # an added place, which stops counting above the limit
        return [*lines, f"{when} a gradient has a staleness of at least {tokens.get(EXCESS, 0)}."]
    counts = [f"#{place} = {tokens.get(place, 0)}" for place in sorted(places)]
    return [*lines, f"{when} {', '.join(_abridge(counts, MAX_NAMES)) or 'all places are empty'}."]


def narrate_staleness(net: Net, run: StaleRun, repetitions: int) -> list[str]:
    """Describe a run that ends by applying an old gradient."""
    lines = []
    for part, times in run.list_parts(repetitions):
        count = "once" if times == 1 else f"{times:,} times"
        lines.append(f"{part.heading} ({count}):" if part.further else f"{part.heading}:")
        names = [net.transitions[t].name for t in part.firings]
        items = _summarize(_select_visible(net, names, net.roles.read + net.roles.update))
        rows = (", ".join(batch) for batch in batched(items, MAX_ITEMS, strict=False))
        lines += ("  " + ",\n  ".join(rows)).splitlines()
    least = "at least " if run.further_updates else ""
    staleness = run.updates + repetitions * run.further_updates
    return [*lines, f"Now a gradient has been applied with a staleness of {least}{staleness:,}."]


def _summarize(firings: Sequence[str]) -> list[str]:
    """List some firings in order, with those of one array together, or else count them by array."""
    groups = [list(names) for _, names in groupby(firings, get_array)]
    if len(groups) > MAX_LINES:
        counts = Counter(map(get_array, firings))
        first, *others = (f"{n:,} × {array}" for array, n in counts.items())
        return [f"in all {first}", *others]
    return [x[0] if len(x) == 1 else f"{len(x):,} × {get_array(x[0])}" for x in groups]


def _select_visible(net: Net, firings: Sequence[str], kept: Sequence[str] = ()) -> Sequence[str]:
    """Leave out what happens within components, unless it is `kept` or nothing else happens."""
    visible = {
        t.name
        for t in net.transitions
        if "." not in t.name or any("." not in a.place for a in t.arcs)
    }
    visible.update(kept)
    return [name for name in firings if name in visible] or firings


def _abridge(items: list[str], limit: int) -> list[str]:
    if len(items) <= limit + 1:
        return items
    return [*items[: limit // 2], f"… {len(items) - limit:,} more …", *items[-limit // 2 :]]


def _describe_run(net: Net, firings: Sequence[str]) -> Iterator[str]:
    """Yield the turns of the replicas, or a tally if there are many. Omit what is within components."""
    shown = _select_visible(net, firings)
    start = shown[: MAX_LINES * MAX_NAMES + 1]  # A longer run is always tallied.
    stretches = [list(names) for _, names in groupby(start, _find_replica)]
    if len(stretches) <= MAX_LINES and all(len(names) <= MAX_NAMES for names in stretches):
        yield from (f"{k}. {', '.join(names)}" for k, names in enumerate(stretches, 1))
        return
    tally = defaultdict[tuple[int, int], list[str]](list)
    for name, count in Counter(shown).items():
        tally[_find_replica(name), count].append(name)
    yield "The run consists of these firings (`spn prove -v` lists them in order):"
    for (_, count), names in sorted(tally.items()):
        times = "once" if count == 1 else f"{count:,} times"
        yield f"{times}: {', '.join(_abridge(names, MAX_NAMES))}"


def _find_replica(name: str) -> int:
    index = re.search(r"\[(\d+)", name)
    return int(index[1]) if index else -1


def _describe_waits(net: Net, marking: Marking, firings: Sequence[str]) -> Iterator[str]:
    """Yield what the transitions lack for which some tokens are ready."""
    rules = semantics.rules(net)
    consumers = Counter(a.place for t in net.transitions for a in t.arcs if a.kind in NEEDS)
    tokens = {p.name: n for p, n in zip(net.places, marking, strict=True)}
    origins = _describe_origins(net, firings)
    ready = {
        t.name: [a.place for a in t.arcs if a.kind in NEEDS and tokens[a.place]]
        for t in net.transitions
    }
    # A free resource, such as a server's slot, is ready for many transitions and waits for none.
    waiting = [t for t in net.transitions if any(consumers[place] == 1 for place in ready[t.name])]
    for t in waiting or [t for t in net.transitions if ready[t.name]]:
        if tokens.get(name_stopped(t.name)):
            yield f"{t.name} has stopped"
            continue
        for a in (a for a in t.arcs if a.kind is not OUTPUT):
            needed = semantics.value(rules, a.multiplicity, marking)
            if a.kind in NEEDS and tokens[a.place] < needed:
                amount = f" ({tokens[a.place]} of {needed} tokens)" if needed > 1 else ""
                yield f"{t.name} waits for {a.place}{amount}{origins[a.place]}"
                break
            if a.kind is ArcKind.INHIBITOR and 0 < needed <= tokens[a.place]:
                yield f"{t.name} is blocked by {a.place}"
                break
        else:
            if t.guard is not None and not semantics.value(rules, t.guard, marking):
                yield f"{t.name} waits until its guard holds"


def _describe_origins(net: Net, firings: Sequence[str]) -> dict[str, str]:
    """Say for each place who should fill it or, for a lock that many can return, who took it."""
    producers = defaultdict[str, list[str]](list)
    for t in net.transitions:
        for place in find_arc_places(t, OUTPUT):
            producers[place].append(t.name)
    index = transition_index(net)
    takers = {
        a.place: name
        for name in firings
        for a in net.transitions[index[name]].arcs
        if a.kind is INPUT
    }
    origins = dict.fromkeys((p.name for p in net.places), ", which nothing refills")
    for p in net.places:
        if p.initial and producers[p.name][1:] and p.name in takers:
            origins[p.name] = f", which {takers[p.name]} took"
        elif producers[p.name]:
            origins[p.name] = f" from {' or '.join(_abridge(producers[p.name], 2))}"
    return origins


def _find_culprits(net: Net, condition: Node, marking: Marking) -> frozenset[str]:
    """Return the places that a condition reads, except in conjuncts that hold."""
    if isinstance(condition, Binary) and condition.op is BinaryOp.AND:
        holds = semantics.value(semantics.rules(net), condition.left, marking)
        return _find_culprits(net, condition.right if holds else condition.left, marking)
    return places_of(condition)
