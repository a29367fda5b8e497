"""Questions about ties between timed transitions, and about the clauses that break them."""

from collections.abc import Iterator

from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.joint import columns_of
from spn.core.distributions.leaves import leaves
from spn.core.errors import Diagnostic
from spn.core.expr.nodes import ONE, places_of
from spn.core.grouping import group_pairs
from spn.core.net.interruptions import count_inputs
from spn.core.net.model import (
    INPUT,
    OUTPUT,
    ArcKind,
    Net,
    Timed,
    Transition,
    find_arc_places,
    timed_transitions,
)
from spn.core.net.names import get_array
from spn.core.net.timers import index_arms
from spn.core.net.token_clocks import group_by_arc
from spn.structural.bounds import bounds
from spn.structural.incidence import constant
from spn.structural.lint.confusion import are_exclusive
from spn.structural.lint.questions import accept, add, ask
from spn.structural.marked_graph import is_live_marked_graph


def ask_about_ties(net: Net) -> Iterator[Diagnostic]:
    """Ask about competing equal constant delays with no explicit tie-breaking rule."""
    if is_live_marked_graph(net):
        return
    constant_delays = (
        t
        for t in timed_transitions(net)
        if isinstance(t.distribution, Deterministic)
        and t.transfer is None
        and t.speed == ONE
        and t.scale == ONE
    )
    racing = group_pairs(
        (place, t) for t in constant_delays for place in sorted(find_arc_places(t, ArcKind.INPUT))
    )
    reported: set[frozenset[str]] = set()
    for place, rivals in racing.items():
        first: dict[object, Timed] = {}
        if len(rivals) <= 1:
            continue
        for t in rivals:
            other = first.setdefault((t.distribution, t.priority, t.weight), t)
            pair = frozenset((other.name, t.name))
            if (
                other is not t
                and t.weight == ONE
                and (t.span is None or t.span != other.span)  # Replicas are meant to be equal.
                and pair not in reported
                and not (_returns(t, place) and _returns(other, place))
                and _is_running_on_entry(net, t, place) == _is_running_on_entry(net, other, place)
                and not are_exclusive(t, other, bounds(net))
            ):
                reported.add(pair)
                first_choice = f"priority {t.priority + 1}"
                yield ask(
                    "W0306",
                    f"{other.name} and {t.name} race for {place} with equal delays, and the model "
                    "does not say which wins a tie",
                    t.span,
                    [t.name, other.name],
                    (add(first_choice, other), f"{get_array(other.name)} wins"),
                    (add(first_choice, t), f"{get_array(t.name)} wins"),
                    (accept("W0306", t), "each wins half of the ties; a `weight` gives other odds"),
                )


def _is_running_on_entry(net: Net, t: Timed, place: str) -> bool:
    """Return whether every token brings its clock of `t` along from another place."""
    timer = index_arms(net).get(t.name)
    earlier = set(timer.places) - {place} if timer else set()
    sources = group_by_arc(net)[OUTPUT, place]
    return bool(sources) and all(earlier & find_arc_places(u, INPUT) for u in sources)


def ask_about_tie_breakers(net: Net) -> Iterator[Diagnostic]:
    """Ask about a priority or weight on a continuous delay, which ties only with the same draw."""
    for t in timed_transitions(net):
        if (
            (t.priority == 1 and t.weight == ONE)
            or places_of(t.scale)
            or t.timer not in ("", t.name)
        ):
            continue
        has_atoms = any(x.distribution.atoms() for x in leaves(t.distribution))
        if has_atoms or columns_of(t.distribution):
            continue
        name = get_array(t.name)
        clause = "weight" if t.priority == 1 else "priority"
        choice = (
            "let immediate transitions choose before the delay starts",
            f"the {clause} should choose a branch, or which kind of job is served first",
        )
        yield ask(
            "W0307",
            f"the {clause} of {name} has no effect: it only breaks ties, and a continuous delay "
            "has none",
            t.span,
            [t.name],
            ("write `share` in its place", "it should divide the link") if t.transfer else choice,
            (f"remove the {clause} from {name}", "the shortest delay should win"),
        )


def _returns(t: Transition, place: str) -> bool:
    """Return whether a firing restores the tokens that it consumes from a place."""
    output = sum(constant(a) or 0 for a in t.arcs if a.kind is ArcKind.OUTPUT and a.place == place)
    return place in count_inputs(t) and output >= count_inputs(t)[place]
