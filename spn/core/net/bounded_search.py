"""Partial exploration, for checks that need only a sample of the reachable markings."""

from collections import deque
from collections.abc import Iterator, Sequence

from spn.core import budget
from spn.core.net import semantics
from spn.core.net.model import MAX_TOKENS, Marking, Net, Timed, initial_marking, transition_index
from spn.core.net.semantics import Rules

MAX_MARKINGS = 150
MAX_WORK = 150_000  # markings times transitions
MAX_IMMEDIATE_FIRINGS = 100

# A marking, whether it is vanishing, and its first (transition, successor) pairs.
Visit = tuple[Marking, bool, list[tuple[int, Marking]]]


def visit_markings(net: Net) -> Iterator[Visit]:
    """Yield about ``MAX_MARKINGS`` markings breadth first, then up to as many along one path.

    The path gets past the many interleavings of initial immediate firings. Large nets get fewer.
    """
    r = semantics.rules(net)
    start = initial_marking(net)
    limit = max(2, min(MAX_MARKINGS, MAX_WORK // max(1, len(net.transitions))))
    queue = deque([start])
    seen = {start}
    yielded = set[Marking]()
    while queue and len(seen) < limit:
        visit = _visit(r, queue.popleft())
        yield visit
        yielded.add(visit[0])
        new = dict.fromkeys(after for _, after in visit[2] if after not in seen)
        seen.update(new)
        queue.extend(new)
    frontier = [start] if queue else []
    for _ in range(limit):
        if not frontier:
            return
        visit = _visit(r, frontier[0])
        if visit[0] not in yielded:
            yield visit
            yielded.add(visit[0])
        frontier = [after for _, after in visit[2][:1]]


def _visit(r: Rules, m: Marking) -> Visit:
    budget.spend(5 * len(r.transitions))
    enabled = [t for t, _ in semantics.enabled_immediates(r, m)]
    vanishing = bool(enabled)
    if max(m, default=0) > MAX_TOKENS:  # Counts that are squared would soon fill the memory.
        return m, vanishing, []
    if not vanishing:
        enabled = [
            t
            for t in r.timed
            if semantics.enabling_degree(r, t, m) > 0 and semantics.speed(r, t, m) > 0
        ]
    return m, vanishing, [(t, semantics.fire(r, t, m)) for t in enabled[:MAX_MARKINGS]]


def max_concurrent_clocks(net: Net, chosen: Sequence[Timed]) -> tuple[int, ...]:
    """Return the clock counts of ``chosen`` in the sampled marking with the largest total."""
    r = semantics.rules(net)
    index = transition_index(net)
    indices = [index[t.name] for t in chosen]
    tangible = (m for m, vanishing, _ in visit_markings(net) if not vanishing)
    counts = (tuple(semantics.running_clocks(r, t, m) for t in indices) for m in tangible)
    return max(counts, key=sum, default=(0,) * len(indices))


def settle(r: Rules, m: Marking) -> Marking | None:
    """Fire immediates until the marking is tangible; return None if it takes too many."""
    for _ in range(MAX_IMMEDIATE_FIRINGS):
        enabled = semantics.enabled_immediates(r, m)
        if not enabled:
            return m
        m = semantics.fire(r, enabled[0][0], m)
    return None
