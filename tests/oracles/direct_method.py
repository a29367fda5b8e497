"""The direct method on the reference semantics, with the kernel's order of draws."""

import math

import numpy as np

from spn.core.net import semantics
from spn.simulation.engines.direct import clock_rates
from spn.simulation.engines.errors import explain
from spn.simulation.engines.reference import Trajectory


class DirectTrajectory(Trajectory):
    """Replaces the clocks of the reference engine by one draw for the time and one for the choice."""

    def _align(self, reset):
        clocks, self.due, self.weights = self._required_clocks(), None, {}
        for (t, count), rate in zip(clocks.items(), clock_rates(self.compiled), strict=True):
            variable = count and self.stations[t].group is not None
            speed = float(semantics.speed(self.rules, t, self.marking)) if variable else 1.0
            self.weights[t] = count * rate * speed
        running = {self.stations[t].transition.name: count for t, count in clocks.items()}
        self.meter.changed(self.marking, running, dict.fromkeys(self.rules.links, 0.0), ())

    def _next(self):
        total = sum(self.weights.values())
        if math.isinf(total):
            raise explain(self.compiled.net, self.marking, -1, ())
        if self.due is None and total > 0:
            self.due = (self.time + self.random.standard_exponential() / total) * self.ticks, 0.0
        return self.due

    def _expire(self):
        cumulative = np.cumsum(list(self.weights.values()))
        chosen = np.searchsorted(cumulative, self.random.random() * cumulative[-1], side="right")
        self._fire(list(self.weights)[chosen])

    @property
    def words(self):
        return self.random.words
