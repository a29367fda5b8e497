"""Absorbing nets for first-passage analysis."""

from collections.abc import Iterable, Iterator
from dataclasses import replace

from spn.core.expr.nodes import Binary, BinaryOp, Node, Unary, UnaryOp
from spn.core.measure import Passage, Throughput
from spn.core.net import semantics
from spn.core.net.model import Net, Timed, Transition, immediate_transitions, initial_marking


def make_absorbing(net: Net, condition: Node) -> Net:
    """Make every tangible marking that satisfies ``condition`` absorbing.

    Only timed transitions are guarded, so vanishing markings are still left. Sample paths are
    unchanged until the condition first holds.
    """
    not_reached = Unary(UnaryOp.NOT, condition)

    def add_guard(t: Transition) -> Transition:
        if not isinstance(t, Timed):
            return t
        return replace(
            t, guard=not_reached if t.guard is None else Binary(BinaryOp.AND, not_reached, t.guard)
        )

    return replace(net, transitions=tuple(add_guard(t) for t in net.transitions))


def describe_uncounted_firings(net: Net, passages: Iterable[Passage]) -> Iterator[str]:
    """Yield a note for each counted transition that may fire before the passage starts."""
    counted = {p.reward.transition for p in passages if isinstance(p.reward, Throughput)}
    for t in immediate_transitions(net):
        if t.name in counted and semantics.is_vanishing(semantics.rules(net), initial_marking(net)):
            yield (
                f"the initial marking is vanishing, and firings of {t.name} are counted only from "
                "the first tangible marking on"
            )
