"""Model checking of properties on a finite graph, with shortest counterexamples."""

from collections import deque

import numpy as np

from spn.core import budget
from spn.core.arrays import Flags, Ints, compute_indptr, number_members
from spn.core.expr.nodes import Binary, BinaryOp, Node
from spn.core.formatting import list_first
from spn.core.model import Property
from spn.core.net import semantics
from spn.core.net.model import name_tokens
from spn.core.net.semantics import Rules
from spn.core.result import Verdict
from spn.statespace.components import closed, reaching, strong_components
from spn.statespace.space import Graph
lazy from spn.statespace.explore import expression_values
lazy from spn.statespace.progress import describe_stall, find_stalls
lazy from spn.statespace.unboundedness import SHOWN, path_to

SAFETY = ("always", "invariant", "bounded", "deadlock_free")
# Largest states * transitions for which a shortest liveness counterexample is computed.
MARKS = 200_000_000


def safety_condition(p: Property) -> Node:
    """Return what must be true in every marking, for ``always`` or ``invariant``."""
    return Binary(BinaryOp.EQ, *p.conditions) if p.claim == "invariant" else p.conditions[0]


class GraphChecker:
    """Decides properties on a finite graph, each of whose arcs has positive probability.

    States are markings, or markings with clocks. ``noun`` is what the reasons call them. An arc
    with transition -1 changes clocks only.
    """

    def __init__(self, rules: Rules, graph: Graph, noun: str = "markings") -> None:
        self.net = rules.net
        self.rules = rules
        self.graph = graph
        self.noun = noun
        self.n = len(self.graph.markings)
        self.indptr = compute_indptr(self.graph.source, self.n)
        self._parts: tuple[int, Ints, list[bool]] | None = None
        self._verdicts: dict[Property, Verdict] = {}

    def verdict(self, p: Property) -> Verdict:
        """Decide a property on the reachability graph."""
        if p not in self._verdicts:
            self._verdicts[p] = self._decide(p)
        return self._verdicts[p]

    def _decide(self, p: Property) -> Verdict:
        match p.claim:
            case "always" | "invariant":
                outcome = self._check_always(safety_condition(p))
            case "bounded":
                outcome = self._check_bounded()
            case "deadlock_free":
                outcome = self._check_deadlock_free()
            case "reversible":
                outcome = self._check_reversible()
            case "live":
                outcome = self._check_live()
            case "progress":
                outcome = self._check_progress()
            case "home":
                outcome = self._check_home(p.conditions[0])
            case _:
                outcome = self._check_leads(*p.conditions)
        if outcome.holds or p.claim not in SAFETY:
            for condition in p.conditions:
                undefined = np.flatnonzero(
                    np.isnan(expression_values(self.rules, condition, self.graph.markings))
                )
                if len(undefined):
                    where = semantics.marking_text(
                        self.net, tuple(self.graph.markings[int(undefined[0])].tolist())
                    )
                    return Verdict(
                        holds=None, reason=f"the condition is undefined in marking {where}"
                    )
        return outcome

    def traps(self, p: Property) -> Flags:
        """Return the states from which the goal of a liveness property cannot be reached."""
        if p.claim == "progress":
            return np.asarray(np.any(list(find_stalls(self.net, self.graph).values()), axis=0))
        if p.claim == "live":
            _, label, is_terminal = self._components()
            fired = firing_in(
                np.flatnonzero(is_terminal), label, self.graph, len(self.net.transitions)
            )
            trapped = np.zeros(self.n, dtype=bool)
            for t in np.flatnonzero(~fired.all(axis=0)):
                trapped |= self._cannot_reach(self.graph.transition == t)
            return trapped
        goal = self._initial() if p.claim == "reversible" else self._where(p.conditions[-1])
        return ~self._reaching(goal, np.ones(self.n, dtype=bool))

    def _initial(self) -> Flags:
        return np.concatenate(
            [
                (rows == self.graph.markings[0]).all(axis=1)
                for _, rows in self.graph.markings.blocks()
            ]
        )

    # --- paths

    def _firings_to(self, state: int) -> tuple[str, ...]:
        fired = self.graph.via[path_to(state, self.graph.parent)[1:]].tolist()
        return tuple(self.net.transitions[t].name for t in fired if t >= 0)

    def _counterexample(self, state: int, reason: str) -> Verdict:
        marking = name_tokens(self.net, self.graph.markings[state].tolist())
        return Verdict(holds=False, reason=reason, firings=self._firings_to(state), marking=marking)

    def _where(self, condition: Node) -> Flags:
        return np.asarray(expression_values(self.rules, condition, self.graph.markings) != 0)

    def _components(self) -> tuple[int, Ints, list[bool]]:
        """Return the number of strong components, the state labels and the terminal flags."""
        if self._parts is None:
            count, label = strong_components(self.indptr, self.graph.target)
            self._parts = count, label, closed(count, label, self.graph.source, self.graph.target)
        return self._parts

    # --- claims

    def _check_always(self, condition: Node) -> Verdict:
        violated = np.flatnonzero(~self._where(condition))
        if len(violated):
            return self._counterexample(int(violated[0]), "the condition can be false")
        return Verdict(holds=True, reason=f"in all {self.n:,} {self.noun}")

    def _check_bounded(self) -> Verdict:
        most = (
            self.graph.markings.most()
            if self.graph.markings.places
            else np.zeros(1, dtype=np.int64)
        )
        where = self.net.places[int(most.argmax())].name if self.net.places else ""
        detail = f"; the highest token count is {int(most.max())}, in {where}" if where else ""
        return Verdict(holds=True, reason=f"{self.n:,} {self.noun}{detail}")

    def _check_deadlock_free(self) -> Verdict:
        ends = np.flatnonzero(np.diff(self.indptr) == 0).tolist()
        markings = self.graph.markings
        dead = next(
            (s for s in ends if semantics.is_dead(self.rules, tuple(markings[s].tolist()))), None
        )
        if dead is not None:
            return self._counterexample(dead, "no transition is enabled")
        stuck = f"; {len(ends)} of them stuck, where every speed is 0" if ends else ""
        return Verdict(
            holds=True, reason=f"in all {self.n:,} {self.noun} a transition is enabled{stuck}"
        )

    def _check_progress(self) -> Verdict:
        for noun, is_stalled in find_stalls(self.net, self.graph).items():
            if is_stalled.any():
                return self._counterexample(int(is_stalled.argmax()), describe_stall(noun))
        return Verdict(holds=True, reason=f"from all {self.n:,} {self.noun}")

    def _check_reversible(self) -> Verdict:
        lost = np.flatnonzero(~self._reaching(self._initial(), np.ones(self.n, dtype=bool)))
        if not len(lost):
            return Verdict(
                holds=True,
                reason=f"from all {self.n:,} {self.noun} the initial marking is reachable",
            )
        return self._counterexample(
            int(lost[0]), "the initial marking is unreachable from some marking"
        )

    def _check_live(self) -> Verdict:
        _, label, is_terminal = self._components()
        transitions = len(self.net.transitions)
        final = np.flatnonzero(is_terminal)
        missing = ~firing_in(final, label, self.graph, transitions)
        lost = np.flatnonzero(missing.any(axis=0))
        if not len(lost):
            return Verdict(
                holds=True, reason=f"all {transitions} transitions can always fire again"
            )
        if self.n * len(lost) <= MARKS:
            never = {int(t): self._cannot_reach(self.graph.transition == t) for t in lost}
            state = min(int(np.argmax(states)) for states in never.values())
            names = [self.net.transitions[t].name for t, states in never.items() if states[state]]
        else:
            row = number_members(final, len(is_terminal))
            # The extra entry, at index -1, stands for non-terminal components.
            failing = np.append(missing.any(axis=1), False)
            state = int(np.flatnonzero(failing[row[label]])[0])
            component = int(label[state])
            is_lost = missing[int(row[component])]
            names = [self.net.transitions[t].name for t in np.flatnonzero(is_lost).tolist()]
        detail = list_first(names, 3)
        return self._counterexample(state, f"from some marking on {detail} can never fire again")

    def _cannot_reach(self, arcs: Flags) -> Flags:
        """Return a mask of the states that cannot reach any of the arcs."""
        sources = np.zeros(self.n, dtype=bool)
        sources[self.graph.source[arcs]] = True
        return ~self._reaching(sources, np.ones(self.n, dtype=bool))

    def _check_home(self, condition: Node) -> Verdict:
        never = np.flatnonzero(~self._reaching(self._where(condition), np.ones(self.n, dtype=bool)))
        if not len(never):
            return Verdict(holds=True, reason=f"it can be reached from all {self.n:,} {self.noun}")
        return self._counterexample(int(never[0]), "from some marking it can never be reached")

    def _check_leads(self, first: Node, then: Node) -> Verdict:
        """Check that ``then`` follows ``first``, immediately or later, with probability 1."""
        target = self._where(then)
        everywhere = np.ones(self.n, dtype=bool)
        hopeless = ~self._reaching(target, everywhere)
        doubtful = self._reaching(hopeless, ~target) & ~target
        states = np.flatnonzero(self._where(first) & doubtful)
        if not len(states):
            return Verdict(holds=True, reason="always, then or later, with probability 1")
        state = int(states[0])
        firings = self._shortest_path(state, hopeless, ~target)
        if not firings:
            return self._counterexample(
                state, "the first may hold, and the second never hold from then on"
            )
        detail = (
            f"{', '.join(firings[:SHOWN])}"
            f"{f' and {len(firings) - SHOWN} more firings' if len(firings) > SHOWN else ''}"
        )
        return self._counterexample(
            state,
            f"the first may hold, and the second need never hold from then on: not after {detail}",
        )

    def _shortest_path(self, state: int, goal: Flags, through: Flags) -> list[str]:
        """Return a shortest firing sequence to ``goal`` that stays within ``through``."""
        parents: dict[int, tuple[int, int]] = {}
        waiting = deque([state])
        at = state
        while not goal[at]:
            at = waiting.popleft()
            for arc in range(int(self.indptr[at]), int(self.indptr[at + 1])):
                new = int(self.graph.target[arc])
                if new != state and new not in parents and (through[new] or goal[new]):
                    parents[new] = at, arc
                    waiting.append(new)
        names: list[str] = []
        while at != state:
            at, arc = parents[at]
            if self.graph.transition[arc] >= 0:
                names.append(self.net.transitions[int(self.graph.transition[arc])].name)
        return names[::-1]

    def _reaching(self, goal: Flags, through: Flags) -> Flags:
        """Return a mask of the states in ``goal`` or with a path to it within ``through``."""
        budget.spend(20 + len(self.graph.source) // 20)
        return reaching(self.graph.source, self.graph.target, goal, through)


def firing_in(final: Ints, label: Ints, graph: Graph, transitions: int) -> Flags:
    """Return which transitions fire in each terminal component.

    The shape is (len(final), transitions). ``label`` holds the component of each state.
    """
    row = number_members(final, int(label.max(initial=0)) + 1)
    fired = np.zeros((len(final), transitions), dtype=bool)
    at = row[label[graph.source]]
    inside = (at >= 0) & (graph.transition >= 0)
    fired[at[inside], graph.transition[inside]] = True
    return fired
