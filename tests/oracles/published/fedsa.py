"""FedSA (Ma et al., JSAC 2021): aggregate the first M models, and restart workers that lag."""

import random

WORKERS, M, THRESHOLD = 5, 2, 2


def simulate(seed, n_updates):
    rng = random.Random(seed)
    arrival, read = {}, {}  # for each worker: when its model arrives, and the version it began from

    def dispatch(worker, now, version):
        training = rng.gammavariate(4, 3 * worker / 4)
        arrival[worker] = now + 0.5 + training + rng.expovariate(1)
        read[worker] = version

    for worker in range(1, WORKERS + 1):
        dispatch(worker, 0.0, 0)
    staleness, discarded = [], 0
    for version in range(n_updates):
        first = sorted(arrival, key=arrival.get)[:M]
        now = arrival[first[-1]]
        for worker in range(1, WORKERS + 1):
            if worker in first:
                staleness.append(version - read[worker])
                dispatch(worker, now, version + 1)
            elif version + 1 - read[worker] > THRESHOLD:
                discarded += 1
                dispatch(worker, now, version + 1)
    return {
        "steps": len(staleness) / now,
        "updates": n_updates / now,
        "lost": discarded / (discarded + len(staleness)),
        "mean_staleness": sum(staleness) / len(staleness),
        "tail": sum(age > 1 for age in staleness) / len(staleness),
    }
