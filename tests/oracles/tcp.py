"""The rule of docs/theory/server-links.md as a fluid simulation that uses no net."""

import math
import random

REQUEST, PULL, COMPUTE, FIRST_HALF, SECOND_HALF = range(5)


def simulate(workers, window, buffer, unfairness, steps):
    """Return the steps per second. A message has size 1, and takes 1 s alone on the link.

    The computation is exponential with a mean of 0.5 s, and the update takes no time.
    """
    rng = random.Random(1)
    phase, work, weight = [REQUEST] * workers, [1.0] * workers, [1.0] * workers
    time = done = 0
    while done < steps:
        pulls = [w for p, w in zip(phase, weight, strict=True) if p == PULL]
        pushes = [w for p, w in zip(phase, weight, strict=True) if p >= FIRST_HALF]
        queue = max(1e-12, min(buffer, len(pushes) * min(window, 0.25)))
        rates = []
        for p, w in zip(phase, weight, strict=True):
            if p == REQUEST:
                rates.append(1 / (2 * queue))  # A push of over 0.8 s doubles the wait.
            elif p == PULL:
                rates.append(w / sum(pulls) * min(1, len(pulls) * window / queue))
            else:
                rates.append(1 if p == COMPUTE else w / sum(pushes))
        elapsed, i = min((work[i] / rates[i], i) for i in range(workers))
        work = [left - rate * elapsed for left, rate in zip(work, rates, strict=True)]
        time += elapsed
        phase[i] = (phase[i] + 1) % 5
        work[i] = [1, 1, rng.expovariate(2), 0.5, 0.5][phase[i]]
        if phase[i] == SECOND_HALF:
            weight[i] *= math.exp(0.5 * min(1, buffer / window))
        else:
            weight[i] = math.exp(rng.choice([-unfairness, unfairness]))
        if phase[i] == REQUEST:
            done += 1
    return done / time
