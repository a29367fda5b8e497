"""Properties decided on the untimed reachability graph, and their transfer to the timed net.

The untimed graph lets every running clock expire next, so it contains every run of the timed net,
vanishing markings included. A safety property that holds there holds for all delays. Any other
verdict carries over only if timing excludes no firing order (see :mod:`spn.statespace.untimed`).
Otherwise it is undecided here. :mod:`spn.solvers.verification.stages` lists these checks with others.
"""

import math
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from functools import cached_property

import numpy as np

from spn.core import budget
from spn.core.compiled import compile_net
from spn.core.errors import SpnError
from spn.core.model import Property
from spn.core.net import semantics
from spn.core.net.model import Memory, Net, timed_transitions
from spn.core.net.semantics import Rules
from spn.core.result import Verdict
from spn.statespace.graph_checker import SAFETY, GraphChecker
from spn.statespace.space import Graph, Limits
from spn.statespace.untimed import (
    UNBOUNDED,
    describe_untimed_growth,
    find_timed_growth,
    list_names,
    time_limited,
    untimed_net,
)
lazy from spn.statespace.fair_cycles import FairCycles
lazy from spn.statespace.graph import distribution_array, explore_graph, graph_of
lazy from spn.statespace.progress import describe_recurrence, list_goals
lazy from spn.statespace.search import TIGHT_FROM, Search
lazy from spn.statespace.witness import is_schedulable

IN_TIMED_RUN = " (in a timed run)"  # ends the reason for a refutation that the delays allow
SMALL_NET = 100  # transitions up to which the markings are tried before a solver is imported
COMPILE_WORK = 150  # per transition
RULES_WORK = 40  # per transition, to copy a net and resolve its names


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
    return list_names(heavy) if has_several_clocks else ""


def _without_graph(net: Net, p: Property, error: SpnError, limits: Limits) -> Verdict:
    first = error.diagnostics[0]
    if first.code not in UNBOUNDED:
        return Verdict(holds=None, reason=first.message)
    growth = find_timed_growth(net, first, limits)
    if growth is None:
        return Verdict(
            holds=None,
            reason=describe_untimed_growth(net, first).message,
            untimed=False if p.claim == "bounded" else None,
        )
    if p.claim == "bounded":
        return Verdict(
            holds=False, reason="; ".join((growth.message, *growth.notes)), untimed=False
        )
    return Verdict(holds=None, reason=growth.message)
