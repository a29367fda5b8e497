"""Schedules that repeat themselves while tokens gather: the same clocks again, in a marking with
more tokens in places that nothing minds.

Where a course comes back to the same remaining times, with tokens added and none gone, the places
that gained are taken to hold plenty for good, if no rule depends on how many there are: no arc but
plain inputs and outputs, no capacity, and no expression that reads them (compare the coverability
of R. M. Karp and R. E. Miller, J. Comput. Syst. Sci. 3 (1969) 147). The net with plenty there
repeats itself, and the mean flow of tokens shows whether they gather indeed.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from spn.core import budget
from spn.core.expr.nodes import Node, Number, places_of
from spn.core.net import semantics
from spn.core.net.model import Arc, ArcKind, Immediate, Marking, Net, Timed, Transition
from spn.solvers.deterministic.steps import TANGIBLE, State, Steps

PLENTY = 10**9  # tokens that no run takes away


@dataclass(frozen=True, slots=True, kw_only=True)
class Growth:
    """Mean number of tokens ``more`` per second in each place."""

    more: Mapping[str, float]


def gathering(net: Net, states: Sequence[State]) -> frozenset[int]:
    """The places with more tokens in the last tangible state than in an earlier one with the same
    times left, none having fewer, if no rule minds how many there are.
    """
    lasting = [s for s in states if s.kind == TANGIBLE]
    for s in reversed(lasting[:-1]):
        gained = [b - a for a, b in zip(s.marking, lasting[-1].marking, strict=True)]
        if s.clocks == lasting[-1].clocks and min(gained) >= 0:
            found = frozenset(i for i, k in enumerate(gained) if k)
            return found if _unminded(net, {net.places[i].name for i in found}) else frozenset()
    return frozenset()


def repeatable_from(steps: Steps, path: Sequence[State]) -> tuple[int, int] | None:
    """Find positions (start, end) on a timed run whose steps can repeat for ever and add tokens.

    The clocks must be equal at both ends, and the added tokens must not enable an immediate
    transition or start a clock anywhere in between.
    """
    r = steps.rules

    def activity(s: State) -> object:
        return semantics.enabled_immediates(r, s.marking) or steps.needed(s.marking)

    tangible = [k for k, s in enumerate(path) if s.kind == TANGIBLE]
    for start in reversed(tangible[:-1]):
        budget.check()
        end = tangible[-1]
        places = gathering(r.net, [path[start], path[end]])
        if places and all(
            max(s.marking) < PLENTY and activity(s) == activity(plenty(s, places))
            for s in path[start:end]
        ):
            return start, end
    return None


def _unminded(net: Net, places: set[str]) -> bool:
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


def plenty(s: State, places: frozenset[int]) -> State:
    """The state with plenty of tokens in some places."""
    marking: Marking = tuple(PLENTY if i in places else k for i, k in enumerate(s.marking))
    return s._replace(marking=marking)


def _reads(net: Net) -> frozenset[str]:
    """The places that an expression of a net reads."""
    return frozenset(
        p for t in net.transitions for node in _expressions(t) for p in places_of(node)
    )


def _expressions(t: Transition) -> list[Node]:
    found: list[Node] = [
        t.weight,
        *([t.guard] if t.guard is not None else []),
        *(a.multiplicity for a in t.arcs if _varies(a)),
    ]
    match t:
        case Timed(speed=speed, scale=scale, transfer=transfer):
            return [*found, speed, scale, *([transfer.share] if transfer is not None else [])]
        case Immediate():
            return found


def _varies(a: Arc) -> bool:
    return not isinstance(a.multiplicity, Number)
