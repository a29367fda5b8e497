"""Generalized AsyncSGD (Leconte et al., AISTATS 2024): tasks queue at randomly chosen clients."""

import heapq
import random

MEAN_TIME = [1.0, 1.0, 3.0, 3.0]
CHANCE = [2, 2, 1, 1]
TASKS = 6


def simulate(seed, n_updates):
    rng = random.Random(seed)
    free_at = [0.0] * len(MEAN_TIME)
    results = []  # (time of arrival, version read)

    def assign(now, version):
        (client,) = rng.choices(range(len(CHANCE)), CHANCE)
        free_at[client] = max(now, free_at[client]) + rng.expovariate(1 / MEAN_TIME[client])
        heapq.heappush(results, (free_at[client], version))

    for _ in range(TASKS):
        assign(0.0, 0)
    staleness = []
    for version in range(n_updates):
        now, read = heapq.heappop(results)
        staleness.append(version - read)
        assign(now, version + 1)
    return {
        "steps": n_updates / now,
        "updates": n_updates / now,
        "lost": 0.0,
        "mean_staleness": sum(staleness) / len(staleness),
        "tail": sum(age > 10 for age in staleness) / len(staleness),
    }
