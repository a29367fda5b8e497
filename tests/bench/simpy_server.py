"""The parameter server of models/intro/async_ps.spn, written in SimPy."""

import math
import random
from collections import deque

import simpy

WORKERS = 4
TRANSFER = 97.5 * 2**20 * 8 / 10e9  # seconds for 97.5 MiB at 10 Gbit/s
COMPUTE = 0.180
SPREAD = 0.08
UPDATE = 0.012


class SharedLink:
    """A link that divides its rate equally among its transfers (processor sharing).

    All transfers have the same size, so they end in the order in which they began, and one timer is
    enough. `service` is the time on the link that a transfer present from the start would have had.
    """

    def __init__(self, environment):
        self.environment = environment
        self.transfers = deque()  # the service at which each ends, and its event
        self.service = 0.0
        self.last_change = 0.0
        self.timer = None

    def send(self):
        """Start a transfer, and return the event of its end."""
        self._advance()
        done = self.environment.event()
        self.transfers.append((self.service + TRANSFER, done))
        self._set_timer()
        return done

    def _advance(self):
        now = self.environment.now
        if self.transfers:
            self.service += (now - self.last_change) / len(self.transfers)
        self.last_change = now

    def _set_timer(self):
        end, _ = self.transfers[0]
        remaining = max(end - self.service, 0.0)
        self.timer = self.environment.timeout(remaining * len(self.transfers))
        self.timer.callbacks.append(self._finish)

    def _finish(self, timer):
        if timer is not self.timer:  # SimPy cannot cancel a timer that a later one has replaced.
            return
        self._advance()
        _, done = self.transfers.popleft()
        done.succeed()
        if self.transfers:
            self._set_timer()


def simulate(horizon, seed):
    """Return the steps per second during `horizon` simulated seconds."""
    environment = simpy.Environment()
    down = SharedLink(environment)
    up = SharedLink(environment)
    server = simpy.Resource(environment)
    generator = random.Random(seed)
    sigma = math.sqrt(math.log(1 + SPREAD**2))
    mu = math.log(COMPUTE) - sigma**2 / 2
    steps = 0

    def train():
        nonlocal steps
        while True:
            yield down.send()
            yield environment.timeout(generator.lognormvariate(mu, sigma))
            yield up.send()
            with server.request() as turn:
                yield turn
                yield environment.timeout(generator.expovariate(1 / UPDATE))
            steps += 1

    for _ in range(WORKERS):
        environment.process(train())
    environment.run(until=horizon)
    return steps / horizon
