"""The markings that are met first: what shows in a few of them need not wait for the whole state
space.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence

from spn.core import budget
from spn.core.net import semantics
from spn.core.net.model import Marking, Net, Timed, initial_marking, transition_index
from spn.core.net.semantics import Rules

MOST = 150
FIRED = 100  # immediates, one after another

# whether it is vanishing; the transitions that may fire, and the markings after
Met = tuple[Marking, bool, list[tuple[int, Marking]]]


def early(net: Net) -> Iterator[Met]:
    """Markings from the initial one on, breadth first, up to some :data:`MOST` of them; then as
    many on one way from there, beyond the many orders in which immediates may fire.
    """
    r = semantics.rules(net)
    start = initial_marking(net)
    queue, seen, told = deque([start]), {start}, set[Marking]()
    while queue and len(seen) < MOST:
        met = _met(r, queue.popleft())
        yield met
        told.add(met[0])
        new = dict.fromkeys(after for _, after in met[2] if after not in seen)
        seen.update(new)
        queue.extend(new)
    way = [start] if queue else []
    for _ in range(MOST):
        if not way:
            return
        met = _met(r, way[0])
        if met[0] not in told:
            yield met
            told.add(met[0])
        way = [after for _, after in met[2][:1]]


def _met(r: Rules, m: Marking) -> Met:
    budget.check()
    ways = [t for t, _ in semantics.enabled_immediates(r, m)]
    vanishing = bool(ways)
    if not vanishing:
        ways = [
            t
            for t in r.timed
            if semantics.enabling_degree(r, t, m) > 0 and semantics.speed(r, t, m) > 0
        ]
    return m, vanishing, [(t, semantics.fire(r, t, m)) for t in ways]


def max_concurrent_clocks(net: Net, chosen: Sequence[Timed]) -> tuple[int, ...]:
    """Of each transition chosen how many clocks run, in the one of the first markings in which most
    of them do.
    """
    r, index = semantics.rules(net), transition_index(net)
    places = [index[t.name] for t in chosen]
    tangible = (m for m, vanishing, _ in early(net) if not vanishing)
    counts = (tuple(semantics.running_clocks(r, t, m) for t in places) for m in tangible)
    return max(counts, key=sum, default=(0,) * len(places))


def settled(r: Rules, m: Marking) -> Marking | None:
    """A tangible marking that a marking may lead to at once; None where there is none soon."""
    for _ in range(FIRED):
        ways = semantics.enabled_immediates(r, m)
        if not ways:
            return m
        m = semantics.fire(r, ways[0][0], m)
    return None
