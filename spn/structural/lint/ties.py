"""Questions about ties between transitions, and about the clauses that break them."""

import re
from collections.abc import Iterator, Sequence
from fractions import Fraction

from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.joint import columns_of
from spn.core.distributions.leaves import leaves
from spn.core.distributions.replay import replays_of
from spn.core.errors import Diagnostic
from spn.core.expr.nodes import ONE, places_of
from spn.core.expr.nodes import constant as get_constant
from spn.core.formatting import percent
from spn.core.grouping import group_pairs
from spn.core.measure import FiringRate
from spn.core.net.enabling import enabling_condition
from spn.core.net.interruptions import count_inputs
from spn.core.net.model import (
    INPUT,
    OUTPUT,
    ArcKind,
    Immediate,
    Net,
    Timed,
    Transition,
    find_arc_places,
    immediate_transitions,
    timed_transitions,
)
from spn.core.net.names import get_array, list_indices, name_arrays
from spn.core.net.timers import index_arms
from spn.core.net.token_clocks import group_by_arc
from spn.structural.bounds import bounds
from spn.structural.incidence import constant
from spn.structural.lint.confusion import are_exclusive
from spn.structural.lint.questions import accept, add, ask
from spn.structural.lint.witnesses import BRIEF, find_witnessed
from spn.structural.marked_graph import is_live_marked_graph

NEGLIGIBLE = Fraction(1, 1000)  # Up to this weight, a rival's 1 is as good as the rest.
CLAUSES = "when|priority|resets|keeps|discards"  # that may follow the weight of an immediate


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
        if has_atoms or columns_of(t.distribution) or replays_of(t.distribution):
            continue
        name = get_array(t.name)
        clause = "weight" if t.priority == 1 else "priority"
        removal = f"remove the {clause} from {name}"
        if t.is_imported:
            removal = f"{add(f'{clause} 1', t)}, or remove the `join` that gives it a {clause}"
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
            (removal, "the shortest delay should win"),
        )


def ask_about_weights(net: Net) -> Iterator[Diagnostic]:
    """Ask about a branch without a weight, if that of a rival looks like a probability."""
    branches = [t for t in immediate_transitions(net) if t.states_weight or t.weight != ONE]
    shares = {t.name: x for t in branches if (x := get_constant(t.weight)) is not None and x < 1}
    weighted = {t.name for t in branches}
    for place in dict.fromkeys(p for t in branches if t.name in shares for p in count_inputs(t)):
        takers = [t for t in group_by_arc(net)[INPUT, place] if isinstance(t, Immediate)]
        plain = [t for t in takers if t.name not in weighted]
        for u in plain:
            rivals = [t for t in takers if t.name in shares and _are_branches(net, t, u)]
            if (total := sum(shares[t.name] for t in rivals)) <= NEGLIGIBLE:
                continue
            rest = _write_rest(rivals, len(plain)) or f"{float(100 * (1 - total) / len(plain)):g} %"
            name = get_array(u.name)
            yield ask(
                "W0307",
                f"{name} has no weight, so it has the weight 1 against the {float(total):g} of "
                f"{name_arrays(t.name for t in rivals)}",
                u.span,
                [u.name],
                (
                    add(f"weight {rest}", u)
                    if total < 1
                    else f"give {name} its share as a `weight`",
                    "the weights are probabilities",
                ),
                (
                    add("weight 1", u),
                    f"it should win {percent(1 / (1 + float(total)), 2)} of the time",
                ),
            )


def _write_rest(rivals: Sequence[Immediate], n_branches: int) -> str:
    """Return a share such as ``1 - hit_rate`` if the weights are parameters, which may change."""
    texts = [t.span.text if t.span and not list_indices(t.name) else "" for t in rivals]
    matches = [re.search(rf"\sweight\s+(.+?)(?:\s+(?:{CLAUSES})\s|$)", x) for x in texts]
    weights = [x[1] if re.fullmatch(r"[\w. %]+", x[1]) else f"({x[1]})" for x in matches if x]
    if len(weights) < len(rivals) or not re.search(r"[^\W\d]", "".join(weights)):
        return ""
    rest = " - ".join(["1", *weights])
    return rest if n_branches == 1 else f"({rest}) / {n_branches}"


def _are_branches(net: Net, t: Immediate, u: Immediate) -> bool:
    """Return whether the weights choose between two transitions for the same tokens."""
    has_same_inputs = find_arc_places(t, INPUT) == find_arc_places(u, INPUT)
    if not has_same_inputs or t.priority != u.priority:
        return False
    return bool(
        find_witnessed(net, {u.name: FiringRate(t.name, enabling_condition(u, net))}, BRIEF)
    )


def _returns(t: Transition, place: str) -> bool:
    """Return whether a firing restores the tokens that it consumes from a place."""
    output = sum(constant(a) or 0 for a in t.arcs if a.kind is ArcKind.OUTPUT and a.place == place)
    return place in count_inputs(t) and output >= count_inputs(t)[place]
