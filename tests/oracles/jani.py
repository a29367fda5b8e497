"""A dense solver for exported JANI models, which have one automaton with one location.

It follows the specification at https://jani-spec.org and uses nothing of spn.
"""

import json
import math
import operator

import numpy as np

OPERATORS = {
    "+": operator.add,
    "-": operator.sub,
    "*": operator.mul,
    "/": operator.truediv,
    "<": operator.lt,
    ">": operator.gt,
    "=": operator.eq,
    "≠": operator.ne,
    "≤": operator.le,
    "≥": operator.ge,
    "\N{LOGICAL AND}": operator.and_,
    "\N{LOGICAL OR}": operator.or_,
    "¬": operator.not_,
    "min": min,
    "max": max,
    "floor": math.floor,
}


def evaluate(node, state):
    if isinstance(node, str):
        return state[node]
    if not isinstance(node, dict):
        return node
    if node["op"] == "ite":
        return evaluate(node["then" if evaluate(node["if"], state) else "else"], state)
    operands = [evaluate(node[key], state) for key in ("exp", "left", "right") if key in node]
    return OPERATORS[node["op"]](*operands)


class JumpChain:
    """The reachable states, their jump probabilities and their mean holding times."""

    def __init__(self, text):
        self.document = json.loads(text)
        variables = [v for v in self.document["variables"] if not v.get("transient")]
        self.states = [{v["name"]: v["initial-value"] for v in variables}]
        holding_times = []
        jumps = []
        for source, state in enumerate(self.states):  # The list grows during the loop.
            assert all(0 <= state[v["name"]] <= v["type"]["upper-bound"] for v in variables)
            holding_time, edges = self._choose_edges(state)
            holding_times.append(holding_time)
            for edge, share in edges:
                for destination in edge["destinations"]:
                    probability = evaluate(destination.get("probability", {"exp": 1})["exp"], state)
                    if share * probability > 0:
                        target = self._find_successor(state, destination["assignments"])
                        jumps.append((source, target, share * probability))
        self.holding_times = np.array(holding_times)
        self.matrix = np.zeros((len(self.states), len(self.states)))
        for source, target, probability in jumps:
            self.matrix[source, target] += probability

    def _choose_edges(self, state):
        """Return the mean holding time, and the edges with their probabilities."""
        edges = self.document["automata"][0]["edges"]
        enabled = [edge for edge in edges if evaluate(edge["guard"]["exp"], state)]
        immediate = [edge for edge in enabled if "rate" not in edge]
        if immediate:
            assert len(immediate) == 1, "the model is nondeterministic"
            return 0.0, [(immediate[0], 1.0)]
        if not enabled:
            return math.inf, []
        rates = np.array([evaluate(edge["rate"]["exp"], state) for edge in enabled])
        return 1 / rates.sum(), zip(enabled, rates / rates.sum(), strict=True)

    def _find_successor(self, state, assignments):
        changes = {a["ref"]: evaluate(a["value"], state) for a in assignments if a["ref"] in state}
        successor = state | changes
        if successor not in self.states:
            self.states.append(successor)
        return self.states.index(successor)

    def long_run_mean(self, variable):
        size = len(self.states)
        system = np.vstack([self.matrix.T - np.eye(size), np.ones(size)])
        visits = np.linalg.lstsq(system, np.eye(size + 1)[-1], rcond=None)[0]
        values = [state[variable] for state in self.states]
        return np.average(values, weights=visits * self.holding_times)

    def mean_time_to_goal(self):
        """Evaluate the only property, which must be an expected time."""
        (query,) = self.document["properties"]
        goal = query["expression"]["values"]["reach"]
        before = [i for i, state in enumerate(self.states) if not evaluate(goal, state)]
        system = np.eye(len(before)) - self.matrix[np.ix_(before, before)]
        return np.linalg.solve(system, self.holding_times[before])[0]
