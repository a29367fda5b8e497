"""The guarantees of a mechanism, by following its gradients through every reachable marking.

This uses the roles and the reachability graph, but no route, invariant or added place.
"""

import math
import re
from collections import defaultdict
from itertools import combinations

from spn.core.net.model import FLUSH, INPUT
from spn.statespace.graph import explore_graph
from spn.statespace.space import Limits
from spn.statespace.untimed import untimed_net

OLDEST = 16  # A gradient of this age counts as unbounded.


def get_index(name):
    return re.findall(r"\[.*?\]", name)[-1:]


class Training:
    def __init__(self, model):
        self.net = model.net
        self.roles = model.net.roles
        graph = explore_graph(untimed_net(self.net), Limits(states=2_000_000))
        self.states = len(graph.vanishing)
        self.successors = defaultdict(list)
        self.predecessors = defaultdict(list)
        arcs = zip(
            graph.source.tolist(), graph.transition.tolist(), graph.target.tolist(), strict=True
        )
        for source, t, target in arcs:
            self.successors[source].append((self.net.transitions[t].name, target))
            self.predecessors[target].append((self.net.transitions[t].name, source))
        self.is_deadlock_free = len(self.successors) == self.states

    def can_continue(self, stopped=()):
        banned = {*self.roles.fault, *stopped}
        for goal in filter(None, (self.roles.step, self.roles.update + self.roles.local_update)):
            allowed = set(goal) - banned
            found = {s for s, arcs in self.successors.items() if any(t in allowed for t, _ in arcs)}
            pending = list(found)
            while pending:
                new = {s for t, s in self.predecessors[pending.pop()] if t not in banned} - found
                found |= new
                pending += new
            if len(found) < self.states:
                return False
        return True

    def count_survived(self):
        workers = self.roles.compute
        for count in range(1, len(workers) + 1):
            if not all(map(self.can_continue, combinations(workers, count))):
                return count - 1
        return len(workers)

    def find_max_staleness(self):
        """Follow the first and the last worker. Transitions named drop, ignore or reject discard."""
        return max(map(self.follow, {self.roles.gradient[0], self.roles.gradient[-1]}))

    def follow(self, place):
        roles = self.roles
        reads = {t for t in roles.read if get_index(t) in ([], get_index(place))}
        updates = {
            *roles.update,
            *(t for t in roles.local_update if get_index(t) == get_index(place)),
        }
        arcs = {(t.name, a.kind) for t in self.net.transitions for a in t.arcs if a.place == place}
        batches = {
            t.name: int(a.multiplicity.value)
            for t in self.net.transitions
            for a in t.arcs
            if (a.place, a.kind) == (place, INPUT)
        }
        initial = next(p.initial for p in self.net.places if p.name == place)
        pending = [(0, (0,) * initial)]
        seen = set(pending)
        oldest = 0
        while pending and oldest < OLDEST:
            state, before = pending.pop()
            for t, target in self.successors[state]:
                ages = () if (t, FLUSH) in arcs else before
                if t in batches:
                    if not t.startswith(("drop", "ignore", "reject")):
                        oldest = max(oldest, ages[0])
                    ages = ages[batches[t] :]
                if t in updates:
                    ages = tuple(min(OLDEST, age + 1) for age in ages)
                if t in reads:
                    ages += (0,)
                if (target, ages) not in seen:
                    seen.add((target, ages))
                    pending.append((target, ages))
        return oldest if oldest < OLDEST else math.inf
