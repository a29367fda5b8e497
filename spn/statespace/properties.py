"""Properties decided by structural proofs and on the untimed reachability graph.

The untimed graph lets every running clock expire next, so it contains every run of the timed net,
vanishing markings included. A safety property that holds there holds for all delays. Any other
verdict carries over only if timing excludes no firing order (:func:`time_limited`). Otherwise it
is undecided here. :mod:`spn.solvers.verification.verdicts` applies these checks and others in turn.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from fractions import Fraction
from functools import cached_property

import numpy as np

from spn.core import budget
from spn.core.arrays import Flags, Floats, Ints, compute_indptr, number_members
from spn.core.compiled import CompiledNet, compile_net
from spn.core.distributions.base import Distribution
from spn.core.distributions.exponential import Exponential
from spn.core.distributions.leaves import leaves
from spn.core.errors import AnalysisError, Diagnostic, NotApplicableError, SpnError
from spn.core.expr.evaluate import UndefinedError, fold
from spn.core.expr.linear import add_forms, linear_form, scale_form
from spn.core.expr.nodes import Binary, BinaryOp, Node, Number, as_node, constant
from spn.core.formatting import list_first
from spn.core.measure import TimeAverage
from spn.core.model import Property
from spn.core.net import semantics
from spn.core.net.model import (
    Marking,
    Memory,
    Net,
    Timed,
    Transition,
    disable_transitions,
    initial_marking,
    name_initial_tokens,
    name_tokens,
    timed_transitions,
    transition_index,
)
from spn.core.net.semantics import Rules
from spn.core.result import Verdict
from spn.statespace.components import closed, reaching, strong_components
from spn.statespace.packing import pack_markings
from spn.statespace.space import Graph, Limits
from spn.structural.bounds import place_bounds
from spn.structural.incidence import incidence
from spn.structural.marked_graph import (
    describe_circuit,
    empty_circuit,
    is_live_marked_graph,
    precedence_graph,
)
from spn.structural.semiflows import Limits as SearchLimits
lazy from spn.statespace.batch import ClockCounter
lazy from spn.statespace.explore import expression_values
lazy from spn.statespace.fair_cycles import FairCycles
lazy from spn.statespace.graph import distribution_array, explore_graph, graph_of
lazy from spn.statespace.progress import (
    describe_recurrence,
    describe_stall,
    find_lost_goal,
    find_stalls,
    list_goals,
)
lazy from spn.statespace.rewards import Rewards
lazy from spn.statespace.search import TIGHT_FROM, Search
lazy from spn.statespace.unboundedness import SHOWN, path_to
lazy from spn.statespace.witness import FULL_SUPPORT, is_schedulable
lazy from spn.structural.liveness import decide_commoner, inapplicable
lazy from spn.structural.proof import is_conserved, prove

SAFETY = ("always", "invariant", "bounded", "deadlock_free")
IN_TIMED_RUN = " (in a timed run)"  # ends the reason for a refutation that the delays allow
CANNOT_CONTINUE = "training cannot continue"
UNBOUNDED = ("E0600", "E0601")
# Largest states * transitions for which a shortest liveness counterexample is computed.
MARKS = 200_000_000
SEARCHED = 5_000  # markings searched for a counterexample when the graph cannot be built
SMALL_GRAPH = 30  # transitions of a marked graph up to which a deadlock gets a firing sequence
SMALL_NET = 100  # transitions up to which the markings are tried before a solver is imported
COMPILE_WORK = 150  # per transition
RULES_WORK = 40  # per transition, to copy a net and resolve its names
COPIED_PER_WORK = 40  # token counts of a marking that is copied and hashed
SEARCH = SearchLimits(most=200, seconds=1.0)  # for siphons


Pending = dict[int, Property]  # undecided properties by position
Findings = Iterator[tuple[int, Verdict]]  # what a check has to say about some of them


class Exploration:
    """A net, and what the exploration of its untimed graph has shown.

    Attributes
    ----------
    checker : GraphChecker or None
        The untimed graph, once it is complete.
    failure : SpnError or None
        The error that ended its exploration.
    is_finished : bool
        Whether :func:`check_graph` has run to its end for the current properties.
    """

    def __init__(self, net: Net, limits: Limits) -> None:
        self.net = net
        self.limits = limits
        self.checker: GraphChecker | None = None
        self.failure: SpnError | None = None
        self.is_finished = False

    @cached_property
    def rules(self) -> Rules:
        """The rules of the untimed net."""
        budget.spend(RULES_WORK * len(self.net.transitions))
        return semantics.rules(untimed_net(self.net))


def check_small_graph(exploration: Exploration, properties: Pending) -> Findings:
    """Apply :func:`check_graph` if the markings are so few that no structural bounds are needed."""
    if exploration.checker is None and len(exploration.net.transitions) <= SMALL_NET:
        net = exploration.rules.net
        budget.spend(COMPILE_WORK * len(net.transitions))
        limits = replace(exploration.limits, bounded=True)
        with suppress(SpnError):  # The full exploration reports it.
            search = Search(net, compile_net(net), distribution_array(net), limits, eliminate=False)
            if search.run(min(TIGHT_FROM - 1, limits.states)):
                exploration.checker = GraphChecker(exploration.rules, graph_of(search))
    if exploration.checker is not None:
        yield from check_graph(exploration, properties)


def check_graph(exploration: Exploration, properties: Pending) -> Findings:
    """Decide properties on the untimed graph, or say why that is not possible."""
    if exploration.is_finished:
        return
    net = exploration.net
    try:
        if exploration.checker is None:
            budget.spend(COMPILE_WORK * len(net.transitions))
            graph = explore_graph(exploration.rules.net, exploration.limits)
            exploration.checker = GraphChecker(exploration.rules, graph)
        checker = exploration.checker
        restricting = time_limited(net, checker.rules, checker.graph)
        for i, p in properties.items():
            verdict = checker.verdict(p.unfold())
            if p.claim == "progress" and verdict.holds:
                yield i, _carry_over_progress(net, checker.graph, verdict, restricting)
            else:
                yield i, _carry_over(net, p, verdict, restricting or _heavy_tailed(net, p))
    except SpnError as error:
        exploration.failure = error
        for i, p in properties.items():
            yield i, _without_graph(net, p, error, exploration.limits)
    exploration.is_finished = True


def _carry_over(net: Net, p: Property, verdict: Verdict, restricting: str) -> Verdict:
    """Turn a verdict on the untimed graph into one on the timed net."""
    if not restricting or verdict.holds is None or (verdict.holds and p.claim in SAFETY):
        return replace(verdict, untimed=verdict.holds)
    # The counterexample of `leads` continues beyond its firings.
    if not verdict.holds and p.claim != "leads" and is_schedulable(net, verdict.firings):
        return replace(verdict, reason=verdict.reason + IN_TIMED_RUN, untimed=False)
    reason = (
        f"{'holds' if verdict.holds else 'fails'} in the untimed net, but the delays of "
        f"{restricting} may exclude some of its runs"
    )
    return Verdict(holds=None, reason=reason, untimed=verdict.holds)


def _carry_over_progress(net: Net, graph: Graph, verdict: Verdict, restricting: str) -> Verdict:
    """Say for which delays a net has progress, given that its untimed graph has."""
    cycles = FairCycles(net, graph)
    for noun, goal in list_goals(net.roles).items():
        if cycle := cycles.list_recurring(goal):
            timeouts = cycles.find_decisive_timeouts()
            if restricting:
                reason = describe_recurrence(net, cycle, noun)
                return Verdict(holds=None, reason=reason, timeouts=timeouts)
            reason = f"{verdict.reason}, with these delays"
            return replace(verdict, reason=reason, timeouts=timeouts)
    return replace(verdict, reason=f"{verdict.reason}, for any delays", untimed=True)


def untimed_net(net: Net) -> Net:
    """Make all clocks exponential, so that any running clock may expire next.

    Transfers with a constant positive share always progress, so their links are dropped.
    """

    def exponential(t: Transition) -> Transition:
        if not isinstance(t, Timed):
            return t
        share = None if t.transfer is None else constant(fold(t.transfer.share))
        transfer = None if share is not None and 0 < share < math.inf else t.transfer
        return replace(
            t,
            distribution=Exponential(rate=1.0),
            scale=as_node(1),
            memory=Memory.RESTART,
            resets=(),
            timer="",
            kept_in=(),
            transfer=transfer,
        )

    return replace(net, transitions=tuple(exponential(t) for t in net.transitions))


def takes_any_time(distribution: Distribution) -> bool:
    """Return whether the distribution's support is all of (0, inf)."""
    return any(
        x.distribution.family in FULL_SUPPORT and x.shift == 0 and x.scale > 0
        for x in leaves(distribution)
    )


def time_limited(net: Net, r: Rules, graph: Graph) -> str:
    """Name the transitions whose delays may exclude runs of the untimed graph (rules ``r``).

    The result is empty if at most one restricted clock (:func:`is_bounded`) runs at a time, and it
    cannot have zero delay while another clock runs. The others can then expire before or after it,
    so every firing order has positive probability.
    """
    bounded = {
        i: t for i, t in enumerate(net.transitions) if isinstance(t, Timed) and is_bounded(t)
    }
    if not bounded:
        return ""
    clocks = ClockCounter(r.net)
    for start, block in graph.markings.blocks():
        budget.spend(block.size // 200)
        rows = block[~graph.vanishing[start : start + len(block)]]
        if np.any(sum(clocks.running(i, rows) for i in bounded) > 1):
            return _list_names(list(bounded.values()))
        for i, t in bounded.items():
            if _may_be_instant(t):
                active = rows[clocks.running(i, rows) > 0]
                zero = t.distribution.cdf(0.0) > 0 or not np.all(
                    expression_values(r, t.scale, active) > 0
                )
                if zero and _has_competitor(clocks, i, graph):
                    return t.name
    return ""


def _heavy_tailed(net: Net, p: Property) -> str:
    """Name the transitions that keep "always reachable" from implying "reached with probability 1".

    Two renewal processes with infinite means may eventually stop meeting. Repeating unbounded work
    can take an infinite mean time even if the work has a finite mean.
    """
    if p.claim != "leads":
        return ""
    heavy = [
        t
        for t in timed_transitions(net)
        if math.isinf(t.distribution.mean())
        or (t.memory is Memory.REPEAT and np.isinf(t.distribution.quantile(1.0)))
    ]
    has_several_clocks = len(heavy) > 1 or any(t.servers != 1 for t in heavy)
    return _list_names(heavy) if has_several_clocks else ""


def _has_competitor(clocks: ClockCounter, t: int, graph: Graph) -> bool:
    """Whether a transition is ever enabled in a marking where another timed one can fire."""
    rivals = (graph.transition != t) & ~graph.vanishing[graph.source]
    return bool(clocks.running(t, graph.markings[np.unique(graph.source[rivals])]).any())


def _list_names(transitions: Sequence[Transition]) -> str:
    return list_first([t.name for t in transitions], 3)


def _may_be_instant(t: Timed) -> bool:
    return (
        not isinstance(t.scale, Number)
        or not t.scale.value > 0
        or bool(t.distribution.cdf(0.0) > 0)
    )


# --- without the graph ----------------------------------------------------------------------------


def _growth_in_timed_net(net: Net, growth: Diagnostic, limits: Limits) -> Diagnostic | None:
    """Given that the untimed net is unbounded, return evidence that the timed one is, if any."""
    bounded = {t.name: t for t in timed_transitions(net) if is_bounded(t)}
    if any(_may_be_instant(t) for t in bounded.values()):
        return None
    if len(bounded) <= 1 and all(t.servers == 1 for t in bounded.values()):
        return growth
    # Any number of unrestricted clocks can expire before the first restricted one does.
    index = transition_index(net)
    unrestricted = disable_transitions(untimed_net(net), (index[name] for name in bounded))
    try:
        explore_graph(unrestricted, replace(limits, states=min(limits.states, SEARCHED)))
    except SpnError as error:
        if error.diagnostics[0].code in UNBOUNDED:
            return error.diagnostics[0]
    return None


def _untimed_growth(net: Net, growth: Diagnostic) -> Diagnostic:
    names = _list_names([t for t in timed_transitions(net) if is_bounded(t)])
    return replace(
        growth,
        message=f"the untimed net is unbounded, but the delays of {names} may bound the timed net",
    )


@contextmanager
def qualify_growth(net: Net) -> Iterator[None]:
    """Reword an E0600 from the block if it is only established for the untimed net."""
    try:
        yield
    except AnalysisError as error:
        first = error.diagnostics[0]
        if first.code == "E0600" and _growth_in_timed_net(net, first, Limits()) is None:
            raise NotApplicableError(_untimed_growth(net, first)) from None
        raise


def _without_graph(net: Net, p: Property, error: SpnError, limits: Limits) -> Verdict:
    first = error.diagnostics[0]
    if first.code not in UNBOUNDED:
        return Verdict(holds=None, reason=first.message)
    growth = _growth_in_timed_net(net, first, limits)
    if growth is None:
        return Verdict(
            holds=None,
            reason=_untimed_growth(net, first).message,
            untimed=False if p.claim == "bounded" else None,
        )
    if p.claim == "bounded":
        return Verdict(
            holds=False, reason="; ".join((growth.message, *growth.notes)), untimed=False
        )
    return Verdict(holds=None, reason=growth.message)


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
        conditions = p.conditions if p.claim == "leads" else [_condition(p)]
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
            return "the condition can be false" if self._truth(_condition(p), m) is False else ""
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
        i: _may_be_instant(t)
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


def _condition(p: Property) -> Node:
    return Binary(BinaryOp.EQ, *p.conditions) if p.claim == "invariant" else p.conditions[0]


# --- by the structure -----------------------------------------------------------------------------


def check_structure(exploration: Exploration, properties: Pending) -> Findings:
    """Decide properties by circuits, place bounds and the state equation in real numbers."""
    for i, p in properties.items():
        budget.spend(20 * len(exploration.net.places))
        if (verdict := _decide_by_structure(exploration.net, p)) is not None:
            yield i, replace(verdict, untimed=verdict.holds)


def _decide_by_structure(net: Net, p: Property) -> Verdict | None:
    """Decide a property by structural analysis, or return None. The net may be unbounded."""
    is_about_circuits = p.claim in ("bounded", "deadlock_free", "live") or (
        p.claim == "progress" and not net.roles.fault
    )
    if is_about_circuits and (graph := precedence_graph(net)):
        if p.claim == "bounded":
            return _bounded_by_structure(net) or _conclude_from_structure(
                "every place is on a circuit"
            )
        if is_live_marked_graph(net):
            return _conclude_from_structure("every circuit holds a token")
        if len(graph) > SMALL_GRAPH:
            return Verdict(holds=False, reason=describe_circuit(empty_circuit(graph)))
    match p.claim:
        case "invariant":
            refutation = _refute_invariant(net, p)
            return _always_by_structure(net, _condition(p)) if refutation is None else refutation
        case "always":
            return _always_by_structure(net, p.conditions[0])
        case "bounded":
            return _bounded_by_structure(net)
    return None


def _always_by_structure(net: Net, condition: Node) -> Verdict | None:
    why = prove(net, condition)
    return None if why is None else _conclude_from_structure(why)


def _conclude_from_structure(argument: str) -> Verdict:
    reason = f"by the structure: {argument}" if argument else "by the structure"
    return Verdict(holds=True, reason=reason, untimed=True, is_structural=True)


def _refute_invariant(net: Net, p: Property) -> Verdict | None:
    """Refute an invariant that is initially false and that no firing changes."""
    left, right = p.conditions
    gap = add_forms(linear_form(fold(left)), scale_form(linear_form(fold(right)), Fraction(-1)))
    if gap is None or not is_conserved(incidence(net), gap[0]):
        return None
    initial = name_initial_tokens(net)
    if sum((w * initial[place] for place, w in gap[0].items()), gap[1]) == 0:
        return None
    return Verdict(
        holds=False,
        reason="it is false initially, and no firing changes it",
        marking=name_tokens(net, initial_marking(net)),
    )


def _bounded_by_structure(net: Net) -> Verdict | None:
    bounds = place_bounds(net, best=False)
    finite = [b for b in bounds if b is not None]
    if len(finite) < len(bounds):
        return None
    most = max(finite, default=0)
    return _conclude_from_structure(f"no place ever holds more than {most:,}" if finite else "")


def check_siphons(exploration: Exploration, properties: Pending) -> Findings:
    """Prove deadlock freedom, or the liveness of a free-choice net, by Commoner's condition."""
    net = exploration.net
    claims = {i: p.claim for i, p in properties.items() if p.claim in ("deadlock_free", "live")}
    if not claims or inapplicable(net):
        return
    conclusion = decide_commoner(net, SEARCH)
    for i, claim in claims.items():
        holds = conclusion.live if claim == "live" else conclusion.deadlock_free
        if holds:
            yield i, _conclude_from_structure("every siphon holds a marked trap")


# --- on the graph ---------------------------------------------------------------------------------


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
                outcome = self._check_always(_condition(p))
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


def is_bounded(t: Timed) -> bool:
    """Whether a clock is restricted: its next delay may not be arbitrarily short and long.

    Under ``memory repeat`` the drawn work is kept, so it acts like a constant from then on.
    """
    scaled = not isinstance(t.scale, Number) or not t.scale.value > 0
    delayed = t.transfer is not None and t.transfer.latency > 0
    return scaled or delayed or t.memory is Memory.REPEAT or not takes_any_time(t.distribution)
