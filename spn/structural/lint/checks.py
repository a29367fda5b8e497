"""Structural warnings about likely modelling errors in a valid net."""

from __future__ import annotations

import math
import random
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from contextlib import suppress
from dataclasses import field, replace
from itertools import accumulate, chain, pairwise
from operator import sub
from typing import TypeVar

from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.joint import columns_of
from spn.core.distributions.leaves import leaves
from spn.core.errors import Diagnostic, ModelError, Severity, SpnError
from spn.core.expr.nodes import ONE, Number, places_of
from spn.core.grouping import group_pairs, sum_pairs
from spn.core.immutable import immutable
from spn.core.model import Model
from spn.core.net import semantics
from spn.core.net.arms import name_statements
from spn.core.net.joint import correlated_rows
from spn.core.net.model import (
    NEEDS,
    ArcKind,
    Immediate,
    Net,
    Place,
    Timed,
    Transition,
    find_arc_places,
    immediate_transitions,
    initial_marking,
    name_initial_tokens,
    timed_transitions,
    transition_index,
)
from spn.structural.bounds import Bounds, bounds, enabling_limit, refilled_once
from spn.structural.incidence import constant
from spn.structural.lint.clocks import check_surviving_clocks
from spn.structural.lint.questions import ask_about_clocks
from spn.structural.lint.queues import (
    check_missing_order,
    check_overtaking,
    check_queue_weights,
    check_timed_queues,
    check_token_order,
)
from spn.structural.lint.timers import check_timers
from spn.structural.marked_graph import (
    describe_circuit,
    empty_circuit,
    is_live_marked_graph,
    precedence_graph,
)

MAX_STEPS = 20_000  # transitions examined per search

T = TypeVar("T", bound=Transition)


@immutable(kw_only=True)
class SourceHints:
    """Information from the source text that the net does not retain.

    ``servers`` names the transitions with an explicit server count. ``varying`` names the places
    whose initial marking depends on a parameter. ``restored`` has the places of the instances that
    each transition resets.
    """

    servers: Set[str] = frozenset()
    varying: Set[str] = frozenset()
    restored: Mapping[str, Set[str]] = field(default_factory=dict)


def lint_net(net: Net, hints: SourceHints) -> list[Diagnostic]:
    """Return the warnings about a net, with source locations."""
    return name_statements(_list_warnings(net, hints), net)


def _list_warnings(net: Net, hints: SourceHints) -> Iterator[Diagnostic]:
    yield from check_dead_nodes(net, hints)
    yield from _check_servers(net, hints)
    yield from list(_check_joint_rows(net)) or _check_overlapping_steps(net)
    yield from _check_skipped_columns(net)
    yield from _check_duplicates(net, hints)
    yield from _check_confusion(net)
    yield from _check_ties(net)
    yield from _check_sources(net, hints)
    yield from _check_tie_breakers(net)
    yield from check_token_order(net)
    yield from check_surviving_clocks(net)
    yield from ask_about_clocks(net, hints.restored)
    yield from check_queue_weights(net)
    yield from check_missing_order(net)
    yield from check_timed_queues(net)
    yield from check_overtaking(net)


def lint_built_model(model: Model) -> Model:
    """Add the warnings to a model that was built in Python, or raise ModelError for its timers.

    Its net does not show which server counts are defaults, so W0303 is left out.
    """
    if model.source is not None:
        return model
    if errors := list(check_timers(model.net)):
        raise ModelError(*errors)
    timed = timed_transitions(model.net)
    warnings = lint_net(model.net, SourceHints(servers={t.name for t in timed}))
    return replace(model, warnings=tuple(dict.fromkeys((*model.warnings, *warnings))))


def _warning(
    code: str,
    message: str,
    node: Place | Transition,
    help: str,
    *others: str,
    notes: tuple[str, ...] = (),
) -> Diagnostic:
    """Create a warning at one node, which may also be about `others`."""
    return Diagnostic(
        code=code,
        message=message,
        span=node.span,
        help=help,
        notes=notes,
        severity=Severity.WARNING,
        nodes=(node.name, *others),
    )


# --- what never happens ---------------------------------------------------------------------------


def check_dead_nodes(net: Net, hints: SourceHints) -> Iterator[Diagnostic]:
    """Warn about places that are never marked and transitions that never fire."""
    if is_live_marked_graph(net):
        return
    marked = {p.name for p in net.places if p.initial > 0 or p.name in hints.varying}
    fireable = _fireable(net, marked)
    if graph := precedence_graph(net):  # all dead transitions have a common cause
        dead = {
            t: [e for e in graph[t] if e[0] not in fireable] for t in graph if t not in fireable
        }
        if circuit := empty_circuit(dead):
            yield _warning(
                "W0302",
                f"{circuit[0]} can never fire, so the net deadlocks",
                net.transitions[transition_index(net)[circuit[0]]],
                "put a token on this circuit, or change the order of its transitions",
                *circuit,
                notes=(describe_circuit(circuit),),
            )
        return
    touched = {a.place for t in net.transitions for a in t.arcs}
    filled = {a.place for t in net.transitions for a in t.arcs if a.kind is ArcKind.OUTPUT}
    for p in net.places:
        if p.name in touched and p.name not in marked and p.name not in filled:
            yield _warning(
                "W0301",
                f"place {p.name} can never hold a token: it begins empty and nothing puts one "
                "there",
                p,
                f"give it tokens, place {p.name} = 1, or an output arc to it",
            )
    # Bounds are costly, and a place that tokens can reach is not short of a single one.
    ordinary = all(k == 1 for t in net.transitions for k in _inputs(t).values())
    for t in net.transitions:
        if t.name not in fireable:
            why = _why_not(t, marked)
        elif hints.varying or ordinary:
            why = ""
        else:
            why = _token_shortage(t, bounds(net))
        if why:
            yield _warning(
                "W0302",
                f"{t.name} can never fire: {why}",
                t,
                "check its arcs, its guard and the initial tokens",
            )


def _fireable(net: Net, marked: set[str]) -> set[str]:
    """Return the transitions that tokens can reach, adding reachable places to ``marked``."""
    waiting = {t.name: t for t in net.transitions if not _is_false(t)}
    lacks = {
        t.name: {a.place for a in t.arcs if a.kind in NEEDS and _positive(a.multiplicity)} - marked
        for t in waiting.values()
    }
    users = group_pairs((place, name) for name, places in lacks.items() for place in places)
    ready = [name for name, places in lacks.items() if not places]
    fireable: set[str] = set()
    while ready:
        name = ready.pop()
        fireable.add(name)
        for arc in waiting[name].arcs:
            if arc.kind is ArcKind.OUTPUT and arc.place not in marked:
                marked.add(arc.place)
                for user in users.get(arc.place, ()):
                    lacks[user].discard(arc.place)
                    if not lacks[user]:
                        ready.append(user)
    return fireable


def _positive(multiplicity: object) -> bool:
    return multiplicity is ONE or (isinstance(multiplicity, Number) and multiplicity.value >= 1)


def _is_false(t: Transition) -> bool:
    return isinstance(t.guard, Number) and t.guard.value == 0


def _why_not(t: Transition, marked: Set[str]) -> str:
    if _is_false(t):
        return "its guard is false"
    empty = next(
        (
            a.place
            for a in t.arcs
            if a.kind in NEEDS and _positive(a.multiplicity) and a.place not in marked
        ),
        None,
    )
    return f"no token ever gets to {empty}" if empty is not None else ""


def _token_shortage(t: Transition, token_bounds: Bounds) -> str:
    """Describe an input whose bound is below its multiplicity, or return ""."""
    for place, k in _inputs(t).items():
        most = token_bounds.most.get(place)
        if most is not None and most < k:
            return f"it needs {k} tokens in {place}, which never holds more than {most}"
    return ""


def _inputs(t: Transition) -> dict[str, int]:
    """Return the constant input multiplicities of a transition, by place."""
    inputs = (a for a in t.arcs if a.kind is ArcKind.INPUT)
    return sum_pairs((a.place, k) for a in inputs if (k := constant(a)) is not None)


# --- servers --------------------------------------------------------------------------------------


def _check_servers(net: Net, hints: SourceHints) -> Iterator[Diagnostic]:
    """Warn about implicit single servers whose enabling degree can exceed 1."""
    implicit = [
        t
        for t in timed_transitions(net)
        if t.name not in hints.servers and t.transfer is None and t.servers == 1
    ]
    multi_token = _multi_token_places(net) if implicit else frozenset()
    degrees = {
        t.name: _degree(t, multi_token, bounds(net))
        for t in implicit
        if not places_of(t.speed) & _inputs(t).keys()
    }
    inputs = {
        t.name: {place for place, k in _inputs(t).items() if k}
        for t in implicit
        if degrees.get(t.name, 1) != 1
    }
    safe = refilled_once(net, set().union(*inputs.values())) if inputs else frozenset()
    doubtful = {name for name, places in inputs.items() if not places & safe}
    single = once_at_most(net, doubtful) if doubtful else frozenset()
    for t in implicit:
        if t.name in doubtful - single:
            degree = degrees[t.name]
            most = "several times" if degree is None else f"up to {degree} times"
            yield _warning(
                "W0303",
                f"{t.name} can be enabled {most} at once, and does not say how many `servers` it "
                "has",
                t,
                "write `servers 1` if one token is served at a time, `servers inf` if all are",
            )


def _check_joint_rows(net: Net) -> Iterator[Diagnostic]:
    """Warn about concurrent clocks that sample from the same joint row."""
    drawing = {
        t.name: (t, row.name)
        for row in correlated_rows(net)
        for t in row.transitions
        if t.servers != 1
    }
    multi_token = _multi_token_places(net) if drawing else frozenset()
    doubtful = {
        name for name, (t, _) in drawing.items() if _degree(t, multi_token, bounds(net)) != 1
    }
    for name in sorted(
        doubtful - (once_at_most(net, doubtful) if doubtful else frozenset()),
        key=list(drawing).index,
    ):
        t, row = drawing[name]
        yield _warning(
            "W0308",
            f"several clocks of {name} may run at once, and all draw from row {row}: parts of "
            "one recorded step go to different tokens",
            t,
            "let every worker be an instance of a component, with a row of its own, or write "
            "`servers 1`",
        )


def _check_skipped_columns(net: Net) -> Iterator[Diagnostic]:
    """Warn about a mixture that reads a column in only some of its branches."""
    for row in correlated_rows(net):
        for t in row.transitions:
            branches = (columns_of(leaf.distribution) for leaf in leaves(t.distribution))
            if len({tuple(c.column for c in own if c.row == row.name) for own in branches}) > 1:
                yield _warning(
                    "W0308",
                    f"only some branches of {t.name} read the same value of {row.name}: after a "
                    "step that skips it, it can belong to an earlier draw",
                    t,
                    "read it in every branch, as in `mix(0.9: x, 0.1: scale(x, 2))`",
                )
                break


def _check_overlapping_steps(net: Net) -> Iterator[Diagnostic]:
    """Warn about an order of reading columns in which one step gets parts of several rows."""
    if not correlated_rows(net) or len(net.transitions) ** 2 > MAX_STEPS:
        return
    draws: dict[str, list[tuple[str, Timed]]] = {}
    with suppress(SpnError):  # reported by the analysis that reaches the marking
        for t in _random_starts(net):
            for c in columns_of(t.distribution):
                draws.setdefault(c.row, []).append((c.column, t))
    for row, sequence in draws.items():
        warnings = _check_lags(row, sequence), _check_repeated_columns(row, sequence)
        if warning := next(chain(*warnings), None):
            yield warning
            return


def _check_lags(row: str, sequence: Sequence[tuple[str, Timed]]) -> Iterator[Diagnostic]:
    """Warn if a column falls behind the first one of its row and then catches up.

    A column that some steps skip falls behind too, but never catches up.
    """
    first, t = sequence[0]
    for column, late in dict(sequence).items():
        if column == first:
            continue
        steps = {first: 1, column: -1}
        lags = list(accumulate(steps.get(c, 0) for c, _ in sequence))
        fall = max(map(sub, accumulate(lags, max), lags))
        rise = max(map(sub, lags, accumulate(lags, min)))
        # Readers that start together in any order are up to one draw ahead or behind.
        if (min(lags) >= 0 and fall > 1) or min(fall, rise) > 2:
            yield _warning(
                "W0308",
                f"{t.name} may draw {row} again before {late.name} has read it: overlapping "
                "steps mix their draws, which can also change their means",
                t,
                "give each step in flight its own draw, as in `dist x[b in 1..n] = shared(…)`",
                late.name,
            )


def _check_repeated_columns(
    row: str, sequence: Sequence[tuple[str, Timed]]
) -> Iterator[Diagnostic]:
    """Warn if two transitions in succession read the same one of several columns."""
    if len(dict(sequence)) <= 1:
        return
    for (column, first), (same, second) in pairwise(sequence):
        if column == same and first.name != second.name:
            yield _warning(
                "W0308",
                f"{second.name} reads {row}.{column} after {first.name} and so draws a new row: "
                "the parts of one step come from different rows",
                second,
                "give each of the two transitions its own column",
                first.name,
            )


def _random_starts(net: Net) -> Iterator[Timed]:
    """Yield the transitions whose clocks start in a short, random, untimed run."""
    rules = semantics.rules(net)
    rng = random.Random(0)
    marking = initial_marking(net)
    running = set[int]()
    for _ in range(math.isqrt(MAX_STEPS)):
        if not (enabled := semantics.may_fire(rules, marking)):
            return
        if timed := {i: t for i in enabled if isinstance(t := net.transitions[i], Timed)}:
            yield from (t for i, t in timed.items() if i not in running)
            running = set(timed)
        fired = rng.choice(enabled)
        running.discard(fired)
        marking = semantics.fire(rules, fired, marking)


def once_at_most(net: Net, names: Set[str]) -> frozenset[str]:
    """Return the named transitions whose enabling degree never exceeds 1.

    This explores the untimed net, and returns the empty set if that is too large.
    """
    r = semantics.rules(net)
    open_ = {t for t in r.timed if net.transitions[t].name in names}
    waiting = deque([initial_marking(net)])
    seen = set(waiting)
    steps = 0
    try:
        while waiting and open_:
            m = waiting.popleft()
            steps += len(r.transitions)
            if steps > MAX_STEPS:
                return frozenset()
            enabled = [t for t, _ in semantics.enabled_immediates(r, m)]
            if not enabled:
                degrees = {t: semantics.enabling_degree(r, t, m) for t in r.timed}
                enabled = [t for t, k in degrees.items() if k > 0]
                open_ -= {t for t, k in degrees.items() if k > 1}
            for after in (semantics.fire(r, t, m) for t in enabled):
                if after not in seen:
                    seen.add(after)
                    waiting.append(after)
    except SpnError:  # reported by the analysis that reaches the marking
        return frozenset()
    return frozenset(net.transitions[t].name for t in open_)


def _degree(t: Timed, multi_token: Set[str], token_bounds: Bounds) -> int | None:
    """Bound the enabling degree, or return None if it has no bound and may exceed 1."""
    limits = []
    for place, k in _inputs(t).items():
        most = min(
            (b for b in (token_bounds.most.get(place), enabling_limit(t, place)) if b is not None),
            default=None,
        )
        if most is not None and k > 0:
            limits.append(most // k)
    if limits:
        return max(1, min(limits))
    return (
        1
        if not _inputs(t) or not (token_bounds.complete or _inputs(t).keys() <= multi_token)
        else None
    )


def _multi_token_places(net: Net) -> Set[str]:
    """Return the places that start with, or receive, several tokens at once."""
    outputs = (a for t in net.transitions for a in t.arcs if a.kind is ArcKind.OUTPUT)
    return {p.name for p in net.places if p.initial > 1} | {
        a.place for a in outputs if constant(a) != 1
    }


def _check_sources(net: Net, hints: SourceHints) -> Iterator[Diagnostic]:
    """Warn about server counts on source transitions, which always have one clock."""
    for t in timed_transitions(net):
        if (
            t.name in hints.servers
            and t.servers != 1
            and not any(a.kind is ArcKind.INPUT for a in t.arcs)
        ):
            yield _warning(
                "W0307",
                f"{t.name} has no input arc, so that it has one clock and not "
                f"{'ever more' if t.servers == 'inf' else t.servers}",
                t,
                "leave `servers` out, and give the rate of all arrivals together",
            )


def _check_tie_breakers(net: Net) -> Iterator[Diagnostic]:
    """Warn about a priority or weight on a continuous delay, which ties only with the same draw."""
    for t in timed_transitions(net):
        if (t.priority == 1 and t.weight == ONE) or places_of(t.scale):
            continue
        if not (
            columns_of(t.distribution)
            or any(x.distribution.atoms() for x in leaves(t.distribution))
        ):
            clause = "weight" if t.priority == 1 else "priority"
            yield _warning(
                "W0307",
                f"the {clause} of {t.name} has no effect: it only breaks ties, and a continuous "
                "delay has none",
                t,
                "use `share` to divide a link"
                if t.transfer
                else "choose with immediate transitions before the delay starts",
            )


def _returns(t: Transition, place: str) -> bool:
    """Return whether a firing restores the tokens that it consumes from a place."""
    output = sum(constant(a) or 0 for a in t.arcs if a.kind is ArcKind.OUTPUT and a.place == place)
    return place in _inputs(t) and output >= _inputs(t)[place]


def _check_duplicates(net: Net, hints: SourceHints) -> Iterator[Diagnostic]:
    """Warn about identical transitions, which may be meant as multiple servers."""
    seen: dict[object, Timed] = {}
    for t in timed_transitions(net):
        if t.name in hints.servers or t.transfer is not None or not _inputs(t):
            continue
        arcs = frozenset((a.kind, a.place, a.multiplicity) for a in t.arcs)
        first = seen.setdefault(
            (arcs, t.guard, t.distribution, t.speed, t.scale, t.servers, t.resets), t
        )
        if first is not t:
            yield _warning(
                "W0304",
                f"{first.name} and {t.name} are alike: both start on one token, and when one fires, "
                "the other keeps running unless that disables or resets it",
                t,
                "for two servers write one transition with `servers 2`; if this is meant, write "
                f"`servers 1` for {t.name}",
                first.name,
            )


# --- choices that depend on the order -------------------------------------------------------------


def _check_confusion(net: Net) -> Iterator[Diagnostic]:
    """Warn about concurrent immediates whose firing order affects a conflict."""
    candidates = list(confusions(net, with_locks=False))
    if not candidates:
        return
    triggers = _TriggerSearch(net)
    for u, v, w in candidates:
        if triggers.steps > MAX_STEPS:
            return
        # For example, one worker's arrival at a barrier never coincides with another's release.
        if not triggers.may_coincide(u, v):
            continue
        yield _warning(
            "W0305",
            f"{u} and {v} are not in conflict, but if {u} fires first, {w} competes with {v}: "
            "confusion",
            net.transitions[transition_index(net)[v]],
            "give one of them a higher `priority`, so that the order does not depend on their "
            "weights",
            u,
            w,
        )


class _TriggerSearch:
    """Finds the immediate transitions that are never enabled together.

    The *triggers* of an immediate transition are the transitions whose firing may enable it before
    any time passes. The empty name stands for the start of the net. In a ring of workers, each
    search visits the whole ring, so `steps` counts the triggers found and lets the caller stop.
    """

    def __init__(self, net: Net) -> None:
        self.net = net
        self.steps = 0
        self._initial = name_initial_tokens(net)
        self._has_capacities = any(p.capacity for p in net.places)
        self._resetting = [t for t in net.transitions if t.resets]
        self._producers = _by_place(net.transitions, (ArcKind.OUTPUT,))
        self._known: dict[str, set[str] | None] = {}

    def may_coincide(self, u: str, v: str) -> bool:
        """Return whether two immediate transitions may have a common trigger."""
        for name in (u, v):
            if name not in self._known:
                self._known[name] = self._find_triggers(name)
        first = self._known[u]
        second = self._known[v]
        return first is None or second is None or not first.isdisjoint(second)

    def _find_triggers(self, name: str) -> set[str] | None:
        """Return the names of the triggers, or None if the arcs alone do not determine them."""
        triggers: set[str] = set()
        visited_places: set[str] = set()
        pending = [self.net.transitions[transition_index(self.net)[name]], *self._resetting]
        while pending:
            t = pending.pop()
            if t.name in triggers:
                continue
            triggers.add(t.name)
            self.steps += 1
            if not isinstance(t, Immediate):
                continue
            is_plain = all(a.kind in (*NEEDS, ArcKind.OUTPUT) and constant(a) for a in t.arcs)
            if not is_plain or t.guard is not None or self._has_capacities:
                return None
            if all(self._initial[p] >= n for p, n in _required_tokens(t).items()):
                triggers.add("")
            for place in sorted(find_arc_places(t, *NEEDS) - visited_places):
                visited_places.add(place)
                pending += self._producers.get(place, ())
        return triggers


def confusions(net: Net, *, with_locks: bool = True) -> Iterator[tuple[str, str, str]]:
    """Yield immediates (u, v, w) where u and v are concurrent and u lets w compete with v.

    Unless `with_locks`, the cases in which v and w only compete for a lock are left out.
    """
    immediates = {t.name: t for t in immediate_transitions(net)}
    takes = _by_place(immediates.values(), (ArcKind.INPUT,))
    reads = _by_place(immediates.values(), NEEDS)
    gives = _by_place(immediates.values(), (ArcKind.OUTPUT,))
    marked = {p.name for p in net.places if p.initial}
    reported: set[frozenset[str]] = set()
    steps = 0
    for v in immediates.values():
        for w in _rivals(v, immediates, takes, reads):
            if (steps := steps + 1) > MAX_STEPS:
                return
            if not with_locks and _compete_for_lock(v, w, marked):
                continue
            for u in _feeders(w, immediates, gives):
                steps += 1
                if steps > MAX_STEPS:
                    return
                pair = frozenset((u.name, v.name))
                if (
                    u.name in (v.name, w.name)
                    or u.priority != v.priority
                    or w.priority < v.priority
                    or pair in reported
                ):
                    continue
                if not _can_enable(u, w, beside=v):
                    continue
                if _in_conflict(u, v) or _in_conflict(u, w) or _exclusive(u, v, bounds(net)):
                    continue
                reported.add(pair)
                yield u.name, v.name, w.name


def _compete_for_lock(v: Immediate, w: Immediate, marked: Set[str]) -> bool:
    """Return whether two transitions only take turns at a resource, such as a lock or a ticket.

    The resource is available from the start, each rival brings a token of its own, and neither has
    priority. The loser then keeps its token and waits, and the model leaves the winner to chance.
    """
    first = set(_inputs(v))
    second = set(_inputs(w))
    shared = first & second
    have_own_tokens = shared not in (first, second)
    return bool(shared) and shared <= marked and have_own_tokens and v.priority == w.priority


def _can_enable(u: Transition, w: Transition, *, beside: Transition) -> bool:
    """Return whether ``u`` supplies tokens that ``w`` can lack while ``beside`` stays enabled."""
    outputs = find_arc_places(u, ArcKind.OUTPUT)
    present = _required_tokens(beside)
    needed = _required_tokens(w)
    return all(enabling_limit(beside, p) != 0 for p in outputs) and any(
        needed.get(p, math.inf) > present.get(p, 0) for p in outputs & find_arc_places(w, *NEEDS)
    )


def _by_place(transitions: Iterable[T], kinds: tuple[ArcKind, ...]) -> dict[str, list[T]]:
    return group_pairs(
        (place, t)
        for t in transitions
        for place in dict.fromkeys(a.place for a in t.arcs if a.kind in kinds)
    )


def _rivals(
    v: Immediate,
    immediates: Mapping[str, Immediate],
    takes: Mapping[str, list[Immediate]],
    reads: Mapping[str, list[Immediate]],
) -> list[Immediate]:
    """Return the immediates in structural conflict with ``v``."""
    needed = [a.place for a in v.arcs if a.kind in NEEDS]
    taken = [a.place for a in v.arcs if a.kind is ArcKind.INPUT]
    names = [w.name for p in needed for w in takes.get(p, ())] + [
        w.name for p in taken for w in reads.get(p, ())
    ]
    return [immediates[name] for name in dict.fromkeys(names) if name != v.name]


def _feeders(
    w: Immediate, immediates: Mapping[str, Immediate], gives: Mapping[str, list[Immediate]]
) -> list[Immediate]:
    """Return the immediates that produce tokens required by ``w``."""
    names = dict.fromkeys(u.name for a in w.arcs if a.kind in NEEDS for u in gives.get(a.place, ()))
    return [immediates[name] for name in names]


def _in_conflict(u: Transition, v: Transition) -> bool:
    """Return whether either transition consumes tokens that the other requires."""
    takes = ArcKind.INPUT, ArcKind.FLUSH
    return bool(
        find_arc_places(u, *takes) & find_arc_places(v, *NEEDS)
        or find_arc_places(v, *takes) & find_arc_places(u, *NEEDS)
    )


def _exclusive(u: Transition, v: Transition, token_bounds: Bounds) -> bool:
    """Try to prove two transitions mutually exclusive by an inhibitor or invariant."""
    needs = [_required_tokens(u), _required_tokens(v)]
    for t, other in ((u, needs[1]), (v, needs[0])):
        if any(
            (limit := enabling_limit(t, place)) is not None and k > limit
            for place, k in other.items()
        ):
            return True
    both = {p: max(needs[0].get(p, 0), needs[1].get(p, 0)) for p in {*needs[0], *needs[1]}}
    return any(
        sum(flow.weights.get(p, 0) * k for p, k in both.items()) > flow.total
        for flow in token_bounds.flows
    )


def _required_tokens(t: Transition) -> dict[str, int]:
    need = _inputs(t)
    for a in t.arcs:
        k = constant(a)
        if a.kind is ArcKind.TEST and k is not None:
            need[a.place] = max(need.get(a.place, 0), k)
    return need


def _check_ties(net: Net) -> Iterator[Diagnostic]:
    """Warn about competing equal constant delays with no explicit tie-breaking rule."""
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
                and not _exclusive(t, other, bounds(net))
            ):
                reported.add(pair)
                yield _warning(
                    "W0306",
                    f"{other.name} and {t.name} race for {place} with equal delays: if they start "
                    "together, each wins with probability 1/2",
                    t,
                    "break the tie with a `priority`, or a `weight` for each",
                    other.name,
                )
