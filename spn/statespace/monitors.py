"""Refutation of properties by markings that the timed net reaches."""

from bisect import bisect_left
from collections import deque
from functools import cached_property

import numpy as np

from spn.core import budget
from spn.core.arrays import Floats, Ints
from spn.core.compiled import CompiledNet, compile_net
from spn.core.errors import SpnError
from spn.core.expr.evaluate import UndefinedError
from spn.core.expr.nodes import Node
from spn.core.measure import TimeAverage
from spn.core.model import Property
from spn.core.net import semantics
from spn.core.net.model import Marking, Net, Timed, initial_marking, name_tokens
from spn.core.net.semantics import Rules
from spn.core.result import Verdict
from spn.statespace.graph_checker import SAFETY, GraphChecker, safety_condition
from spn.statespace.packing import pack_markings
from spn.statespace.properties import RULES_WORK, Exploration, Findings, Pending
from spn.statespace.untimed import is_bounded, may_be_instant
lazy from spn.statespace.progress import describe_stall, find_lost_goal
lazy from spn.statespace.rewards import Rewards

CANNOT_CONTINUE = "training cannot continue"
SEARCHED = 5_000  # markings searched for a counterexample when the graph cannot be built
COPIED_PER_WORK = 40  # token counts of a marking that is copied and hashed


class Monitor:
    """Recognises markings that refute a property once the timed net has reached them.

    What is unreachable from a marking in the untimed graph is unreachable in the timed net too.
    Without that graph, only a marking in which nothing can fire refutes a liveness property,
    except for ``progress``.
    """

    def __init__(self, rules: Rules, p: Property, checker: GraphChecker | None) -> None:
        self.rules = rules
        self.property = p
        self.traps: set[bytes] = set()
        self.refutable = p.claim != "bounded" and (
            checker is None or checker.verdict(p).holds is False
        )
        if checker is not None and self.refutable and p.claim not in SAFETY:
            rows = checker.graph.markings[np.flatnonzero(checker.traps(p))]
            self.traps = {row.tobytes() for row in rows.astype(np.int64, copy=False)}

    def _truth(self, condition: Node, m: Marking) -> bool | None:
        try:
            return semantics.value(self.rules, condition, m) != 0
        except UndefinedError:
            return None

    def is_waiting(self, m: Marking, before: bool) -> bool:
        """Update, for ``leads(A, B)``, whether A has held and B has not held since."""
        if self.property.claim != "leads":
            return False
        first, then = self.property.conditions
        return (before or self._truth(first, m) is True) and self._truth(then, m) is False

    @cached_property
    def _compiled(self) -> CompiledNet:
        p = self.property
        conditions = p.conditions if p.claim == "leads" else [safety_condition(p)]
        return compile_net(self.rules.net, [TimeAverage(c) for c in conditions])

    def _evaluate(self, markings: Ints) -> list[Floats]:
        rates = np.zeros(len(self.rules.transitions))
        values = Rewards(self._compiled, pack_markings(markings), rates)
        return [values[reward] for reward in self._compiled.rewards]

    def scan(self, markings: Ints, *, final: bool, waiting: bool) -> tuple[int, str, bool]:
        """Examine consecutive markings of a run, shape (n, places), as :meth:`violation` does.

        Returns the first row that refutes the property, the reason or "", and the last value of
        :meth:`is_waiting`.
        """
        rows = np.arange(len(markings))
        waits = np.zeros(len(rows), dtype=bool)
        if self.property.claim == "leads":
            first, then = self._evaluate(markings)
            opened = np.where(np.abs(first) > 0, rows, -1 if waiting else -2)
            waits = np.maximum.accumulate(opened) > np.maximum.accumulate(np.where(then, rows, -2))

        def reason(k: int) -> str:
            m = tuple(markings[k].tolist())
            return self.violation(m, final=final and k == rows[-1], waiting=bool(waits[k]))

        if self.property.claim in ("always", "invariant"):
            suspects = np.flatnonzero(self._evaluate(markings)[0] == 0).tolist()
            k = next(filter(reason, suspects), 0)
        elif self.property.claim == "progress" and self.traps:  # A fault can end a stall.
            budget.spend(len(rows))
            keys = (row.tobytes() for row in markings.astype(np.int64, copy=False))
            k = next((k for k, key in enumerate(keys) if key in self.traps), 0)
        elif reason(k := len(rows) - 1):  # A run never leaves a trap.
            k = bisect_left(range(k), True, key=lambda k: bool(reason(k)))
        return k, reason(k), bool(waits[-1])

    def violation(self, m: Marking, *, final: bool, waiting: bool) -> str:
        """Return why ``m`` refutes the property, or "". ``final``: nothing can fire in ``m``."""
        p = self.property
        if p.claim in ("always", "invariant"):
            return (
                "the condition can be false" if self._truth(safety_condition(p), m) is False else ""
            )
        if p.claim == "progress" and not self.traps and (noun := find_lost_goal(self.rules, m)):
            return describe_stall(noun)
        if not final and not (self.traps and np.array(m, dtype=np.int64).tobytes() in self.traps):
            return ""
        match p.claim:
            case "progress":
                noun = find_lost_goal(self.rules, m)
                return describe_stall(noun) if noun else CANNOT_CONTINUE
            case "deadlock_free" if semantics.is_dead(self.rules, m):
                return "no transition is enabled"
            case "live" if self.rules.transitions:
                return (
                    "no transition can fire again"
                    if final
                    else "some transition can never fire again"
                )
            case "reversible" if m != initial_marking(self.rules.net):
                return "the initial marking can no longer be reached"
            case "home" if self._truth(p.conditions[0], m) is False:
                return "from some marking it can never be reached"
            case "leads" if waiting:
                return "the first condition has held, and the second can no longer be reached"
        return ""


def create_monitors(
    exploration: Exploration, rules: Rules, properties: Pending
) -> dict[int, Monitor]:
    """Return a monitor for each property that a run can refute."""
    monitors = {i: Monitor(rules, p, exploration.checker) for i, p in properties.items()}
    return {i: monitor for i, monitor in monitors.items() if monitor.refutable}


def search_feasible(exploration: Exploration, properties: Pending) -> Findings:
    """Search breadth first along firings that are possible whatever the ages of the clocks.

    This finds short counterexamples that are too improbable for simulation.
    """
    net = exploration.net
    budget.spend(RULES_WORK * len(net.transitions))
    r = semantics.rules(net)
    monitors = create_monitors(exploration, r, properties)
    instant = {
        i: may_be_instant(t)
        for i, t in enumerate(net.transitions)
        if isinstance(t, Timed) and is_bounded(t)
    }
    first = initial_marking(net)
    parents: dict[Marking, tuple[Marking, int] | None] = {first: None}
    queue = deque([(first, frozenset[int]())])
    while queue and monitors and len(parents) < SEARCHED:
        budget.spend(30 + 3 * len(net.transitions))
        m, before = queue.popleft()
        waiting = frozenset(
            i for i, monitor in monitors.items() if monitor.is_waiting(m, i in before)
        )
        try:
            enabled = semantics.may_fire(r, m)
            budget.spend(len(enabled) * len(m) // COPIED_PER_WORK)
            successors = [(t, semantics.fire(r, t, m)) for t in enabled]
            final = not enabled
        except SpnError:  # Reported by the exploration or by a timed run.
            successors = []
            final = False
        for i, monitor in list(monitors.items()):
            if reason := monitor.violation(m, final=final, waiting=i in waiting):
                del monitors[i]
                yield (
                    i,
                    Verdict(
                        holds=False,
                        reason=reason,
                        firings=_firing_sequence(net, parents, m),
                        marking=name_tokens(net, m),
                    ),
                )
        clocks = {t: semantics.running_clocks(r, t, m) for t, _ in successors if t in instant}
        if len(successors) > 1 and any(instant[t] for t in clocks):
            continue
        for t, after in successors:
            if after not in parents and (t not in clocks or sum(clocks.values()) == 1):
                parents[after] = (m, t)
                queue.append((after, waiting))


def _firing_sequence(
    net: Net, parents: dict[Marking, tuple[Marking, int] | None], m: Marking
) -> tuple[str, ...]:
    names: list[str] = []
    while (step := parents[m]) is not None:
        m, t = step
        names.append(net.transitions[t].name)
    return tuple(reversed(names))
