"""Timely asynchronous hierarchical FL (Mitra and Ulukus, WiOpt 2023), with tiers of edges."""

import heapq
import random

EDGES, CLIENTS, SELECTED, KEPT = 3, 6, 4, 3


def simulate(seed, n_updates):
    rng = random.Random(seed)
    events = []  # (time at which an edge acts, edge, version read or None before the read)

    def gather_clients(edge, now):
        available = sorted(rng.expovariate(1 / 4) for _ in range(CLIENTS))
        heapq.heappush(events, (now + available[SELECTED - 1], edge, None))

    for edge in range(1, EDGES + 1):
        gather_clients(edge, 0.0)
    version, discarded, staleness = 0, 0, []
    while version < n_updates:
        now, edge, read = heapq.heappop(events)
        if read is None:
            uploads = sorted(rng.expovariate(1) for _ in range(SELECTED))
            at_cloud = now + 2 * edge + uploads[KEPT - 1] + rng.uniform(0.2, 0.6)
            heapq.heappush(events, (at_cloud, edge, version))
        else:
            staleness += [version - read] * KEPT
            discarded += SELECTED - KEPT
            version += 1
            gather_clients(edge, now)
    return {
        "steps": len(staleness) / now,
        "updates": version / now,
        "lost": discarded / (discarded + len(staleness)),
        "mean_staleness": sum(staleness) / len(staleness),
        "tail": sum(age > 2 for age in staleness) / len(staleness),
    }
