"""Over-selection with a reporting deadline (Bonawitz et al., MLSys 2019)."""

import math
import random

SELECTED, GOAL, MINIMUM = 13, 10, 8
SELECTION, WINDOW = 10.0, 80.0


def lognormal(rng, mean, cv):
    variance = math.log(1 + cv * cv)
    return rng.lognormvariate(math.log(mean) - variance / 2, math.sqrt(variance))


def report_time(rng):
    """When a device reports, counted from the start of its round; infinite if it drops out."""
    training = lognormal(rng, 60, 0.5)
    if rng.expovariate(1 / 600) < training:
        return math.inf
    return training + rng.uniform(2, 8)


def simulate(seed, n_updates):
    rng = random.Random(seed)
    now, version, started, staleness = 0.0, 0, 0, []
    while version < n_updates:
        read = version
        started += SELECTED
        times = sorted(report_time(rng) for _ in range(SELECTED))
        reports = [time for time in times[:GOAL] if time <= WINDOW]
        now += SELECTION + (reports[-1] if len(reports) == GOAL else WINDOW)
        if len(reports) >= MINIMUM:
            staleness += [version - read] * len(reports)
            version += 1
    return {
        "steps": len(staleness) / now,
        "updates": version / now,
        "lost": 1 - len(staleness) / started,
        "mean_staleness": sum(staleness) / len(staleness),
        "tail": sum(age > 0 for age in staleness) / len(staleness),
    }
