"""Detection of schedules that repeat while some places grow without bound.

If the same remaining delays recur in a larger marking, the places that gained tokens are
*saturated*: they are given more tokens than any run removes. This is valid if they have only input
and output arcs and no capacity, and no expression reads them. The mean flow in the saturated net
then confirms the growth. Compare R. M. Karp and R. E. Miller, J. Comput. Syst. Sci. 3 (1969) 147.
"""

from collections.abc import Mapping, Sequence

from spn.core import budget
from spn.core.expr.nodes import places_of
from spn.core.immutable import immutable
from spn.core.net import semantics
from spn.core.net.components import list_expressions
from spn.core.net.model import ArcKind, Marking, Net
from spn.solvers.deterministic.steps import TANGIBLE, State, Steps

SATURATED = 10**9  # more tokens than any run removes


@immutable(kw_only=True)
class Growth:
    """The mean growth rate of each place, in tokens per second."""

    more: Mapping[str, float]


def growing_places(net: Net, states: Sequence[State]) -> frozenset[int]:
    """Return the places to saturate if the last tangible state covers an earlier one."""
    tangible = [s for s in states if s.kind == TANGIBLE]
    for s in reversed(tangible[:-1]):
        gained = [b - a for a, b in zip(s.marking, tangible[-1].marking, strict=True)]
        if s.clocks == tangible[-1].clocks and min(gained) >= 0:
            places = frozenset(i for i, k in enumerate(gained) if k)
            return (
                places if _are_monotone(net, {net.places[i].name for i in places}) else frozenset()
            )
    return frozenset()


def repeatable_from(steps: Steps, path: Sequence[State]) -> tuple[int, int] | None:
    """Find positions (start, end) on a timed run whose steps can repeat for ever and add tokens.

    The clocks must be equal at both ends, and the added tokens must not enable an immediate
    transition, start a clock or prevent an interruption anywhere in between.
    """
    r = steps.rules

    def activity(s: State) -> object:
        if immediates := semantics.enabled_immediates(r, s.marking):
            return immediates, steps.list_interrupted(s)
        return steps.needed(s.marking)

    tangible = [k for k, s in enumerate(path) if s.kind == TANGIBLE]
    for start in reversed(tangible[:-1]):
        budget.check()
        end = tangible[-1]
        places = growing_places(r.net, [path[start], path[end]])
        if places and all(
            max(s.marking) < SATURATED and activity(s) == activity(saturate(s, places))
            for s in path[start:end]
        ):
            return start, end
    return None


def _are_monotone(net: Net, places: set[str]) -> bool:
    plain = all(
        a.kind in (ArcKind.INPUT, ArcKind.OUTPUT)
        for t in net.transitions
        for a in t.arcs
        if a.place in places
    )
    return (
        plain
        and not _reads(net) & places
        and all(p.capacity is None for p in net.places if p.name in places)
    )


def saturate(s: State, places: frozenset[int]) -> State:
    """Return the state with an inexhaustible number of tokens in `places`."""
    marking: Marking = tuple(SATURATED if i in places else k for i, k in enumerate(s.marking))
    return s._replace(marking=marking)


def _reads(net: Net) -> frozenset[str]:
    """Return the places that any expression of the net reads."""
    return frozenset(
        p for t in net.transitions for node in list_expressions(t) for p in places_of(node)
    )
