"""QAFeL (Ortega and Jafarkhani, 2023): updates are broadcast, and clients train from their cache."""

import heapq
import math
import random

CLIENTS, K = 5, 3


def lognormal(rng, mean, cv):
    variance = math.log(1 + cv * cv)
    return rng.lognormvariate(math.log(mean) - variance / 2, math.sqrt(variance))


def simulate(seed, n_updates):
    rng = random.Random(seed)
    cached = [0] * CLIENTS
    link_free_at = [0.0] * CLIENTS
    # An event is (time, kind, client, the version that its message carries).
    events = [(rng.expovariate(1 / 2), "wake", client, 0) for client in range(CLIENTS)]
    heapq.heapify(events)
    version, buffer, staleness = 0, [], []
    while version < n_updates:
        now, kind, client, carried = heapq.heappop(events)
        if kind == "broadcast":
            cached[client] = carried
        elif kind == "wake":
            arrival = now + lognormal(rng, 4, 0.7) + 0.5
            heapq.heappush(events, (arrival, "upload", client, cached[client]))
        else:
            buffer.append(carried)
            heapq.heappush(events, (now + rng.expovariate(1 / 2), "wake", client, 0))
            if len(buffer) == K:
                staleness += [version - read for read in buffer]
                buffer.clear()
                version += 1
                for other in range(CLIENTS):
                    link_free_at[other] = max(now, link_free_at[other]) + rng.uniform(0.5, 2.5)
                    heapq.heappush(events, (link_free_at[other], "broadcast", other, version))
    return {
        "steps": len(staleness) / now,
        "updates": version / now,
        "lost": 0.0,
        "mean_staleness": sum(staleness) / len(staleness),
        "tail": sum(age > 2 for age in staleness) / len(staleness),
    }
