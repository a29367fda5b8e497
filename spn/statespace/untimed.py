"""The untimed net, and the delays that may keep the timed net from following its runs."""

import math
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace

import numpy as np

from spn.core import budget
from spn.core.distributions.base import Distribution
from spn.core.distributions.exponential import Exponential
from spn.core.distributions.leaves import leaves
from spn.core.errors import AnalysisError, Diagnostic, NotApplicableError, SpnError
from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import Number, as_node, constant
from spn.core.formatting import list_first
from spn.core.net.model import (
    Memory,
    Net,
    Timed,
    Transition,
    disable_transitions,
    timed_transitions,
    transition_index,
)
from spn.core.net.semantics import Rules
from spn.statespace.space import Graph, Limits
lazy from spn.statespace.batch import ClockCounter
lazy from spn.statespace.explore import expression_values
lazy from spn.statespace.graph import explore_graph
lazy from spn.statespace.witness import FULL_SUPPORT

UNBOUNDED = ("E0600", "E0601")
GROWTH_STATES = 5_000  # markings searched for growth that the delays allow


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
            return list_names(list(bounded.values()))
        for i, t in bounded.items():
            if may_be_instant(t):
                active = rows[clocks.running(i, rows) > 0]
                zero = t.distribution.cdf(0.0) > 0 or not np.all(
                    expression_values(r, t.scale, active) > 0
                )
                if zero and _has_competitor(clocks, i, graph):
                    return t.name
    return ""


def _has_competitor(clocks: ClockCounter, t: int, graph: Graph) -> bool:
    """Whether a transition is ever enabled in a marking where another timed one can fire."""
    rivals = (graph.transition != t) & ~graph.vanishing[graph.source]
    return bool(clocks.running(t, graph.markings[np.unique(graph.source[rivals])]).any())


def list_names(transitions: Sequence[Transition]) -> str:
    """Name the first few transitions, for a message."""
    return list_first([t.name for t in transitions], 3)


def may_be_instant(t: Timed) -> bool:
    """Return whether a delay may be 0."""
    return (
        not isinstance(t.scale, Number)
        or not t.scale.value > 0
        or bool(t.distribution.cdf(0.0) > 0)
    )


def find_timed_growth(net: Net, growth: Diagnostic, limits: Limits) -> Diagnostic | None:
    """Given that the untimed net is unbounded, return evidence that the timed one is, if any."""
    bounded = {t.name: t for t in timed_transitions(net) if is_bounded(t)}
    if any(may_be_instant(t) for t in bounded.values()):
        return None
    if len(bounded) <= 1 and all(t.servers == 1 for t in bounded.values()):
        return growth
    # Any number of unrestricted clocks can expire before the first restricted one does.
    index = transition_index(net)
    unrestricted = disable_transitions(untimed_net(net), (index[name] for name in bounded))
    try:
        explore_graph(unrestricted, replace(limits, states=min(limits.states, GROWTH_STATES)))
    except SpnError as error:
        if error.diagnostics[0].code in UNBOUNDED:
            return error.diagnostics[0]
    return None


def describe_untimed_growth(net: Net, growth: Diagnostic) -> Diagnostic:
    """Reword a report of growth that is established only for the untimed net."""
    names = list_names([t for t in timed_transitions(net) if is_bounded(t)])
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
        if first.code == "E0600" and find_timed_growth(net, first, Limits()) is None:
            raise NotApplicableError(describe_untimed_growth(net, first)) from None
        raise


def is_bounded(t: Timed) -> bool:
    """Whether a clock is restricted: its next delay may not be arbitrarily short and long.

    Under ``memory repeat`` the drawn work is kept, so it acts like a constant from then on.
    """
    scaled = not isinstance(t.scale, Number) or not t.scale.value > 0
    delayed = t.transfer is not None and t.transfer.latency > 0
    return scaled or delayed or t.memory is Memory.REPEAT or not takes_any_time(t.distribution)
