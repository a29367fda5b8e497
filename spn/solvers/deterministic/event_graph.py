"""Timed event graphs: nets in which every place has one transition before and one after it, so that
nothing competes for tokens.

The n-th completion of a transition u is the latest of what its input places wait for, plus its
delay: with m tokens in a place from t to u, x_u(n) >= x_t(n - m) + d_u, and k servers are a place
from u to u with k tokens. These are linear equations over (max, +); in a strongly connected part
the mean time between completions is the largest ratio of delays to tokens over its cycles, and a
part fed by slower ones runs at their rate.

Source: F. Baccelli, G. Cohen, G. J. Olsder and J.-P. Quadrat, Synchronization and Linearity (Wiley,
1992), chapters 2 and 3.
"""

from collections.abc import Iterator
from fractions import Fraction
from graphlib import TopologicalSorter
from itertools import islice

import numpy as np

from spn.core.arrays import split_by_label
from spn.core.errors import MAX_REASONS, Diagnostic
from spn.core.expr.nodes import ONE, Number, constant, exact
from spn.core.grouping import index_items
from spn.core.immutable import immutable
from spn.core.net.model import (
    INFINITE,
    INPUT,
    OUTPUT,
    ArcKind,
    Immediate,
    Net,
    Timed,
    Transition,
    cached_by_net,
)
from spn.core.source import Span
from spn.solvers.deterministic.howard import Cycle, Edge, maximum_cycle_ratio, tokenless_cycle
from spn.statespace.components import strong_components
from spn.structural.marked_graph import precedence_graph


@immutable(kw_only=True)
class CycleTimes:
    """The long-run behaviour of each transition, by index.

    `between` is the mean time between firings, or None if the transition stops. `slowest` is its
    critical cycle, if any. `stopped` says why it stops, or is "".
    """

    between: tuple[Fraction | None, ...]
    slowest: tuple[Cycle | None, ...]
    stopped: tuple[str, ...]


@cached_by_net
def check_event_graph(net: Net) -> tuple[Diagnostic, ...]:
    """Return the first reasons why a net is not an event graph with constant delays."""
    return tuple(islice(_net_violations(net), MAX_REASONS))


def _net_violations(net: Net) -> Iterator[Diagnostic]:
    if precedence_graph(net):  # only the delays remain to be checked
        for t, value in zip(net.transitions, _delays(net), strict=True):
            if isinstance(t, Timed) and (value is None or t.transfer):
                yield from (_diagnostic(what, at or t.span) for what, at in _clock_violations(t))
        return
    for t in net.transitions:
        yield from (_diagnostic(what, span or t.span) for what, span in _transition_violations(t))
    for p in net.places:
        if p.capacity is not None:
            yield _diagnostic(f"place {p.name} has a capacity", p.span)
    for kind, role in ((OUTPUT, "put tokens into"), (INPUT, "take tokens from")):
        users: dict[str, dict[str, None]] = {}
        for t in net.transitions:
            for a in t.arcs:
                if a.kind is kind:
                    users.setdefault(a.place, {})[t.name] = None
        spans = {p.name: p.span for p in net.places}
        for place, names in users.items():
            if len(names) > 1:
                yield _diagnostic(f"{', '.join(list(names)[:4])} all {role} {place}", spans[place])


def _diagnostic(what: str, span: Span | None) -> Diagnostic:
    return Diagnostic(
        code="E0673",
        message=f"not a timed event graph: {what}",
        span=span,
        help="use the schedule algorithm, which takes every net of constant delays, or simulate",
    )


def _transition_violations(t: Transition) -> Iterator[tuple[str, Span | None]]:
    if t.guard is not None:
        yield f"{t.name} has a guard", getattr(t.guard, "span", None)
    if constant(t.weight) == 0:
        yield f"{t.name} has weight 0", t.span
    if t.resets:
        yield f"{t.name} resets clocks", t.span
    for a in t.arcs:
        if a.kind not in (INPUT, OUTPUT):
            yield (
                f"{t.name} has {'an' if a.kind is ArcKind.INHIBITOR else 'a'} {a.kind} arc",
                a.span,
            )
        elif a.multiplicity is not ONE and a.multiplicity != ONE:
            yield f"an arc of {t.name} has a multiplicity other than 1", a.span
    for kind in (INPUT, OUTPUT):
        places = [a.place for a in t.arcs if a.kind is kind]
        if len(set(places)) < len(places):
            yield f"{t.name} has two {kind} arcs at one place", t.span
    if isinstance(t, Timed):
        yield from _clock_violations(t)
    elif not t.arcs or not any(a.kind is INPUT for a in t.arcs):
        yield f"{t.name}, an immediate transition, has no input", t.span


def _clock_violations(t: Timed) -> Iterator[tuple[str, Span | None]]:
    if delay(t) is None:
        constants = t.distribution.family == "det"
        yield (
            (
                f"the speed of {t.name} depends on the marking"
                if constants
                else f"the delay of {t.name} is {t.distribution.describe()}"
            ),
            t.distribution_span,
        )
    if t.transfer is not None:
        yield f"{t.name} shares a link", t.transfer.span


def delay(t: Transition) -> Fraction | None:
    """Return the delay of a transition (0 if immediate), or None if it is not constant."""
    if isinstance(t, Immediate):
        return Fraction(0)
    atoms = t.distribution.atoms()
    if (
        atoms is None
        or len(atoms) > 1
        or not isinstance(t.speed, Number)
        or not isinstance(t.scale, Number)
        or not t.speed.value > 0
    ):
        return None
    work = exact(atoms[0][0])
    speed = exact(t.speed.value)
    scale = exact(t.scale.value)
    if not (
        isinstance(work, Fraction) and isinstance(speed, Fraction) and isinstance(scale, Fraction)
    ):
        return None
    return work if t.scale is t.speed else work * scale / speed


def _delays(net: Net) -> Iterator[Fraction | None]:
    """Yield the delay of each transition, computed once for all its replicas."""
    known: dict[tuple[int, ...], Fraction | None] = {}
    for t in net.transitions:
        key = (id(t.distribution), id(t.speed), id(t.scale)) if isinstance(t, Timed) else ()
        yield known[key] if key in known else known.setdefault(key, delay(t))


def build_edges(net: Net) -> tuple[list[Edge], dict[int, str]]:
    """Return the edges, and the transitions with an input place that is never refilled."""
    before = _ends(net.transitions, OUTPUT)
    after = _ends(net.transitions, INPUT)
    edges = []
    starved = {}
    delays = [Fraction(0) if value is None else value for value in _delays(net)]
    for p in net.places:
        if p.name in after:
            if p.name not in before:
                starved[after[p.name]] = f"nothing puts tokens into {p.name}"
            else:
                u = after[p.name]
                edges.append(
                    Edge(
                        before[p.name],
                        u,
                        delays[u],
                        p.initial,
                        p.name,
                    )
                )
    consumers = set(after.values())
    for k, t in enumerate(net.transitions):
        if isinstance(t, Timed):
            inputs = k in consumers
            # without inputs its degree is 1
            if t.servers != INFINITE:
                servers = t.servers
            elif inputs:
                servers = 0
            else:
                servers = 1
            if servers:
                edges.append(
                    Edge(
                        k,
                        k,
                        delays[k],
                        servers if inputs else 1,
                        f"servers of {t.name}",
                    )
                )
    return edges, starved


def _ends(transitions: tuple[Transition, ...], kind: ArcKind) -> dict[str, int]:
    return {a.place: k for k, t in enumerate(transitions) for a in t.arcs if a.kind is kind}


def cycle_times(net: Net) -> CycleTimes:
    """Compute the cycle times of a net that passes :func:`check_event_graph`."""
    edges, starved = build_edges(net)
    n = len(net.transitions)
    ordered = sorted(edges, key=lambda e: e.tail)
    indptr = np.searchsorted([e.tail for e in ordered], np.arange(n + 1)).astype(np.int64)
    count, label = strong_components(indptr, np.array([e.head for e in ordered], dtype=np.int64))
    groups = [g.tolist() for g in split_by_label(label, count)]
    periods: list[Fraction | None] = [Fraction(0)] * n
    slowest: list[Cycle | None] = [None] * n
    stopped = [""] * n
    component = label.tolist()
    inside: list[list[Edge]] = [[] for _ in groups]
    feeding: list[list[int]] = [[] for _ in groups]
    for e in edges:
        if (c := component[e.head]) == component[e.tail]:
            inside[c].append(e)
        else:
            feeding[c].append(e.tail)
    upstream = {c: {component[t] for t in tails} for c, tails in enumerate(feeding)}
    for c in TopologicalSorter(upstream).static_order():
        _solve_component(groups[c], inside[c], feeding[c], starved, periods, slowest, stopped)
    return CycleTimes(between=tuple(periods), slowest=tuple(slowest), stopped=tuple(stopped))


def _solve_component(
    group: list[int],
    inside: list[Edge],
    feeding: list[int],
    starved: dict[int, str],
    periods: list[Fraction | None],
    slowest: list[Cycle | None],
    stopped: list[str],
) -> None:
    """Set the cycle time of a component to the maximum of its own and those upstream."""
    number = index_items(group)
    local = (
        inside
        if group == list(range(len(group)))
        else [Edge(number[e.tail], number[e.head], e.weight, e.tokens, e.label) for e in inside]
    )
    reason = next((starved[v] for v in group if v in starved), "") or next(
        (stopped[t] for t in feeding if stopped[t]), ""
    )
    empty = tokenless_cycle(len(group), local)
    if empty:
        reason = reason or f"the cycle {', '.join(e.label for e in empty)} holds no token"
    own = maximum_cycle_ratio(len(group), local) if local and not reason else None
    if own is not None:
        own = Cycle(
            own.ratio,
            tuple(
                Edge(group[e.tail], group[e.head], e.weight, e.tokens, e.label) for e in own.edges
            ),
        )
    candidates = [(periods[t] or Fraction(0), slowest[t]) for t in feeding] + (
        [(own.ratio, own)] if own else []
    )
    best = max(candidates, key=lambda x: x[0], default=(Fraction(0), None))
    for v in group:
        stopped[v] = reason
        periods[v], slowest[v] = (None, None) if reason else best
