"""REFL (Abdelmoniem et al., EuroSys 2023): late results join a later round, unless too old."""

import math
import random

LEARNERS, LIMIT, PERIOD = 6, 2, 60.0


def lognormal(rng, mean, cv):
    variance = math.log(1 + cv * cv)
    return rng.lognormvariate(math.log(mean) - variance / 2, math.sqrt(variance))


def simulate(seed, n_updates):
    rng = random.Random(seed)
    running = {}  # learner -> (time of its result, version that it read)
    staleness, discarded = [], 0
    for version in range(n_updates):
        start = version * PERIOD
        for learner in range(1, LEARNERS + 1):
            if learner not in running:
                running[learner] = (start + lognormal(rng, 30 + 15 * learner, 0.6), version)
        for learner, (finish, read) in list(running.items()):
            if finish < start + PERIOD:
                del running[learner]
                if version - read <= LIMIT:
                    staleness.append(version - read)
                else:
                    discarded += 1
    return {
        "steps": len(staleness) / (n_updates * PERIOD),
        "updates": 1 / PERIOD,
        "lost": discarded / (discarded + len(staleness)),
        "mean_staleness": sum(staleness) / len(staleness),
        "tail": sum(age > 1 for age in staleness) / len(staleness),
    }
