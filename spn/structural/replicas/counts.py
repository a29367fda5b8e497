"""Counter abstraction: folding identical replicas into one counter per local state.

A replica's local state is the marking of its own places. Each of its transitions is copied for
every local state that enables it, with the rate or weight multiplied by that state's counter.
Aggregates over all replicas become expressions over counters, and shared nodes are unchanged. The
folded net generates the lumped chain (P. Buchholz, J. Appl. Prob. 31 (1994) 59; W. H. Sanders and
J. F. Meyer, IEEE JSAC 9 (1991) 25). For n replicas with k local states, it has C(n + k - 1, k - 1)
markings instead of k^n.

The input is a folded net (:mod:`spn.core.net.folding`), so the compiler has already established
that the replicas are interchangeable. :mod:`spn.structural.replicas.tokens` adds the conditions for
clocks that are not exponential, and rewrites the measures.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from fractions import Fraction

from spn.core import budget
from spn.core.errors import SpnError
from spn.core.expr.evaluate import evaluate, fold
from spn.core.expr.nodes import (
    Binary,
    BinaryOp,
    Call,
    Conditional,
    Function,
    Node,
    Number,
    Tokens,
    balanced_tree,
    map_expression,
    places_of,
    rebuild_expression,
    walk,
)
from spn.core.grouping import index_items
from spn.core.immutable import immutable
from spn.core.net import semantics
from spn.core.net.folding import Aggregate, ReplicaClass
from spn.core.net.model import (
    INFINITE,
    INPUT,
    NEEDS,
    Arc,
    ArcKind,
    Immediate,
    Marking,
    Net,
    Order,
    Place,
    Timed,
    Transition,
    find_arc_places,
    find_capacities,
    immediate_transitions,
    reserve_name,
)
from spn.core.net.queues import find_fifo_inputs, list_queue_rivals

MAX_LOCAL = 1_000  # local states of a replica

# Operations that are undefined for some operands.
_PARTIAL = {BinaryOp.DIV, BinaryOp.IDIV, BinaryOp.MOD, BinaryOp.POW}
_PARTIAL_FUNCTIONS = {Function.SQRT, Function.LN}


class NotFoldableError(Exception):
    """The replicas interact in a way that counters cannot express."""


@immutable()
class _Move:
    """The enabling degree of a transition in a local state, and the successor state.

    The degree is infinite if no input arc from the replica limits it.
    """

    degree: float
    after: int


class Folder:
    """Finds the local states of a class of replicas, and counts the replicas in each of them."""

    def __init__(self, net: Net, replicas: ReplicaClass, max_states: int) -> None:
        assert net.folding is not None
        owners = net.folding.owners
        self.net = net
        self.replicas = replicas
        self.n = replicas.count
        self.label = f"[{replicas}]"
        places = (p.name for p in net.places if owners.get(p.name) is replicas)
        self.place = index_items(places)  # positions in a local state
        self.by_name = {t.name: t for t in net.transitions}
        self._check_links({x.name for x in net.links if owners.get(x.name) is replicas})
        self.own = [t for t in net.transitions if owners.get(t.name) is replicas]
        self.outside = [t for t in net.transitions if owners.get(t.name) is not replicas]
        self.touching = [t for t in self.outside if any(a.place in self.place for a in t.arcs)]
        self.states: list[Marking] = []
        self.moves: dict[str, dict[int, _Move]] = {}
        try:
            self._search()
        except SpnError as error:  # the offending local state may be unreachable
            raise NotFoldableError(
                f"behaviour is undefined in a local state of {self.label}: "
                f"{error.diagnostics[0].message}"
            ) from None
        if len(self.states) > max_states:
            raise NotFoldableError(
                f"a replica of {self.label} has {len(self.states)} local states, too many to "
                "be counted"
            )
        self.names = self._count_names()
        self.waiting = self._find_waiting_states()
        # Replica transition -> its folded copies and their local states.
        self.copies: dict[str, tuple[tuple[str, int], ...]] = {}

    def _check_links(self, own: set[str]) -> None:
        for t in self.net.transitions:
            if not (isinstance(t, Timed) and t.transfer):
                continue
            for name in t.transfer.links:
                if name in own:
                    raise NotFoldableError(f"{t.name} goes over {name}, a link of one replica")

    # --- local states

    def _search(self) -> None:
        local = self._local_net()
        rules = semantics.rules(local)
        first = tuple(p.initial for p in local.places)
        number = {first: 0}
        self.states.append(first)
        self.moves = {t.name: {} for t in (*self.own, *self.touching)}
        at = 0
        while at < len(self.states):
            budget.spend(10 * len(self.moves))
            m = self.states[at]
            enabled = (
                t
                for i, t in enumerate(self.own)
                if isinstance(t, Immediate) and semantics.enabling_degree(rules, i, m)
            )
            # What a replica can do on its own comes before all lower priorities.
            urgency = max((t.priority for t in enabled if self._is_local(t, at)), default=0)
            for i, t in enumerate((*self.own, *self.touching)):
                if urgency > (0 if isinstance(t, Timed) else t.priority):
                    continue
                degree = semantics.enabling_degree(rules, i, m)
                if degree == 0 or (i < len(self.own) and self._guard_is_false(t, at)):
                    continue
                after = semantics.fire(rules, i, m)
                if after not in number:
                    number[after] = len(self.states)
                    self.states.append(after)
                is_limited = _has_input(local.transitions[i], dict(zip(self.place, m, strict=True)))
                self.moves[t.name][at] = _Move(degree if is_limited else math.inf, number[after])
            self._check_state(at)
            at += 1
            if len(self.states) > MAX_LOCAL:
                raise NotFoldableError(
                    f"a replica of {self.label} has more than {MAX_LOCAL:,} local states"
                )

    def _find_waiting_states(self) -> set[int]:
        """Return the local states in which a replica waits in a queue that others share."""
        own = {t.name for t in self.own}
        if any({t.name, u.name} <= own for t, u in list_queue_rivals(self.net)):
            raise NotFoldableError("the order of arrival matters inside a replica")
        fifo_inputs = find_fifo_inputs(self.net)
        waiting = set()
        for t in (t for t in self.own if t.name in fifo_inputs):
            waiting |= {s for s in self.moves[t.name] if not self._is_local(t, s)}
            # Such a rival would face the first in the queue, and not the weight of all who wait.
            needed = find_arc_places(t, *NEEDS) - self.place.keys()
            for u in immediate_transitions(self.net):
                is_rival = not find_arc_places(u, INPUT).isdisjoint(needed)
                if is_rival and u.priority == t.priority and u.name not in fifo_inputs:
                    raise NotFoldableError(f"{u.name} competes with the queue of {t.name}")
        return waiting

    def keeps_order(self) -> bool:
        """Return whether a waiting replica stays in one local state until it is its turn.

        Only then has the token that stands for it the same position in the queue.
        """
        fifo_inputs = find_fifo_inputs(self.net)
        queues = [self.place.get(p) for t in self.own for p in fifo_inputs.get(t.name, ())]
        holding = {s for s, m in enumerate(self.states) for k in queues if k is not None and m[k]}
        return not self.waiting or all(
            s in self.waiting and move.after not in holding and name in fifo_inputs
            for name, moves in self.moves.items()
            for s, move in moves.items()
            if s in holding
        )

    def _check_state(self, s: int) -> None:
        """Accept the moves from a local state, since exponential clocks have no memory."""

    def _local_net(self) -> Net:
        """Project the net onto the places of one replica, dropping guards."""
        own = set(self.place)

        def restrict(t: Transition) -> Transition:
            arcs = tuple(a for a in t.arcs if a.place in own)
            for a in arcs:
                if not places_of(a.multiplicity) <= own:
                    raise NotFoldableError(
                        f"the multiplicity of an arc between {a.place} and {t.name} depends on "
                        "more than the replica"
                    )
            return replace(t, arcs=arcs, guard=None)

        places = {p.name: p for p in self.net.places}
        return Net(
            places=tuple(places[p] for p in self.place),
            transitions=tuple(restrict(t) for t in (*self.own, *self.touching)),
        )

    def _is_local(self, t: Transition, s: int) -> bool:
        """Return whether the enabling of ``t`` in state ``s`` depends only on local arcs."""
        if any(a.place not in self.place for a in t.arcs if a.kind is not ArcKind.OUTPUT):
            return False
        bounded = set(find_capacities(self.net))
        if any(
            a.place in bounded and a.place not in self.place
            for a in t.arcs
            if a.kind is ArcKind.OUTPUT
        ):
            return False
        guard = t.guard if t.guard is None else self.at(t.guard, s)
        return guard is None or (isinstance(guard, Number) and guard.value != 0)

    def _guard_is_false(self, t: Transition, s: int) -> bool:
        if t.guard is None:
            return False
        guard = self.at(t.guard, s)
        return isinstance(guard, Number) and guard.value == 0

    def at(self, node: Node, s: int) -> Node:
        """Substitute local state ``s`` for the replica's places in an expression."""

        def substitute(tokens: Tokens) -> Node:
            if tokens.place not in self.place:
                return tokens
            return Number(Fraction(self.states[s][self.place[tokens.place]]))

        return fold(map_expression(node, substitute))

    # --- names

    def _count_names(self) -> list[str]:
        taken = {p.name for p in self.net.places}
        return [reserve_name(f"{self.label}{self._local_text(s)}", taken) for s in self.states]

    def _local_text(self, s: Marking) -> str:
        inside = ", ".join(
            p if k == 1 else f"{p}={k}" for p, k in zip(self.place, s, strict=True) if k
        )
        return f"{{{inside}}}"

    # --- expressions over counts

    def counts(self, node: Node, own: int | None = None) -> Node:
        """Rewrite an expression over counters; ``own`` fixes one replica's local state."""
        return fold(self._counts(node, own))

    def _counts(self, node: Node, own: int | None) -> Node:
        if isinstance(node, Aggregate) and node.replicas == self.replicas:
            return combine(node.op, self._over_all(node.op, node.body))
        if isinstance(node, Tokens) and node.place in self.place:
            if own is None:
                raise NotFoldableError(f"an expression reads {node.place}, a place of one replica")
            return self.at(node, own)
        return rebuild_expression(node, lambda child: self._counts(child, own))

    def _over_all(self, op: BinaryOp | Function, node: Node) -> list[Node]:
        """Return the operands that aggregate ``node`` over all replicas."""
        bodies = [self.at(node, s) for s in range(len(self.states))]
        population: list[Node] = [Tokens(name) for name in self.names]
        match op:
            case BinaryOp.ADD:
                return [
                    _times(k, body)
                    for k, body in zip(population, bodies, strict=True)
                    if body != _ZERO
                ]
            case BinaryOp.AND if all(isinstance(body, Number) for body in bodies):
                # As a count, the condition shows that it waits for all replicas.
                agreeing = [k for k, body in zip(population, bodies, strict=True) if _is_true(body)]
                return [combine(BinaryOp.ADD, agreeing) >= self.n]
            case BinaryOp.AND:
                return [
                    _or(_is_zero(k), body)
                    for k, body in zip(population, bodies, strict=True)
                    if not _is_true(body)
                ]
            case BinaryOp.OR:
                return [
                    _and(_is_positive(k), body)
                    for k, body in zip(population, bodies, strict=True)
                    if body != _ZERO
                ]
        return [self._extreme(op, population, bodies)]

    def _extreme(self, op: BinaryOp | Function, population: list[Node], bodies: list[Node]) -> Node:
        """Express a minimum or maximum as nested tests for occupied local states."""
        if not all(isinstance(b, Number) for b in bodies):
            raise NotFoldableError("a minimum or maximum over replicas reads shared places as well")
        values: dict[Fraction | float, list[Node]] = {}
        for k, body in zip(population, bodies, strict=True):
            assert isinstance(body, Number)
            values.setdefault(body.value, []).append(k)
        # the one that wins comes last, outermost
        ordered = sorted(values, reverse=op is Function.MIN)
        node: Node = Number(ordered[0])
        for v in ordered[1:]:
            node = Conditional(_is_positive(combine(BinaryOp.ADD, values[v])), Number(v), node)
        return node

    # --- the net

    def build_net(self) -> Net:
        """Return the net with counters in place of the replicas."""
        taken = {t.name for t in self.net.transitions}
        own = set(self.place)
        transitions: list[Transition] = []
        replicated = {t.name for t in self.own}
        for t in self.net.transitions:
            if t.name in replicated:
                transitions += self._replica(t, taken)
            else:
                transitions.append(self._outside(t))
        span = next((p.span for p in self.net.places if p.name in own), None)
        counted = [
            Place(
                name=name,
                initial=self.n if s == 0 else 0,
                order=Order.FIFO if s in self.waiting else None,
                span=span,
            )
            for s, name in enumerate(self.names)
        ]
        places = tuple(p for p in self.net.places if p.name not in own) + tuple(counted)
        return replace(self.net, places=places, transitions=tuple(transitions))

    def _replica(self, t: Transition, taken: set[str]) -> Iterator[Transition]:
        copies: list[tuple[str, int]] = []
        for s, move in self.moves[t.name].items():
            guard = None if t.guard is None else self.counts(t.guard, s)
            if isinstance(guard, Number):
                if guard.value == 0:
                    continue
                guard = None
            shared = tuple(
                replace(a, multiplicity=self.counts(a.multiplicity, s))
                for a in t.arcs
                if a.place not in self.place
            )
            name = reserve_name(f"{t.name}{self._local_text(self.states[s])}", taken)
            copies.append((name, s))
            arcs = (
                Arc(kind=ArcKind.INPUT, place=self.names[s], span=t.span),
                *shared,
                Arc(kind=ArcKind.OUTPUT, place=self.names[move.after], span=t.span),
            )
            yield self._scale_by_population(
                replace(t, name=name, arcs=arcs, guard=guard, resets=()), s, move, shared
            )
        self.copies[t.name] = tuple(copies)

    def _scale_by_population(
        self, t: Transition, s: int, move: _Move, shared: tuple[Arc, ...]
    ) -> Transition:
        """Scale a transition by the number of replicas in state ``s``."""
        population = Tokens(self.names[s])
        weight = self.counts(t.weight, s)
        if isinstance(t, Immediate):
            return replace(t, weight=_times(population, weight))
        clocks = move.degree if t.servers == INFINITE else min(t.servers, move.degree)
        speed = self.counts(t.speed, s)
        if not any(a.kind is ArcKind.INPUT for a in shared):
            clocks = 1 if math.isinf(move.degree) else clocks
            if clocks > 1 and t.transfer is not None:
                raise NotFoldableError(f"{t.name}: a replica has several transfers at once")
            transfer = (
                None
                if t.transfer is None
                else replace(t.transfer, share=self.counts(t.transfer.share, s))
            )
            speed = (
                speed
                if clocks == 1
                else fold(Binary(BinaryOp.MUL, Number(Fraction(clocks)), speed))
            )
            return replace(t, speed=speed, weight=weight, servers=INFINITE, transfer=transfer)
        if clocks > 1 or t.transfer is not None:
            raise NotFoldableError(
                f"{t.name} has an input that all replicas share, and several clocks or a transfer"
            )
        return replace(t, speed=_times(population, speed), weight=weight, servers=1)

    def _outside(self, t: Transition) -> Transition:
        """Rewrite a shared transition, which acts on all replicas alike."""
        guard = None if t.guard is None else self.counts(t.guard)
        changed = replace(t, guard=guard, weight=self.counts(t.weight))
        if isinstance(changed, Timed):
            share = changed.transfer and replace(
                changed.transfer, share=self.counts(changed.transfer.share)
            )
            changed = replace(changed, speed=self.counts(changed.speed), transfer=share)
        shared = tuple(
            replace(a, multiplicity=self.counts(a.multiplicity))
            for a in t.arcs
            if a.place not in self.place
        )
        if t.name not in self.moves:
            return replace(changed, arcs=shared)
        moves = self.moves[t.name]
        # Unless it takes from the replicas, only its shared inputs limit its clocks.
        is_limited = any(math.isfinite(m.degree) for m in moves.values())
        has_servers = isinstance(t, Timed) and t.servers != 1
        if isinstance(changed, Timed) and has_servers and is_limited:
            if any(m.degree > 1 for m in moves.values()):
                raise NotFoldableError(f"{t.name} has several clocks that take from all replicas")
            changed = replace(changed, servers=1)  # every replica limits it to one clock
        if len(moves) == 1 and (is_limited or not has_servers):
            ((s, move),) = moves.items()
            return replace(
                changed, arcs=(*self._arcs(s, move.after, Number(Fraction(self.n))), *shared)
            )
        blocked = [Tokens(self.names[s]) for s in range(len(self.states)) if s not in moves]
        free = _is_zero(combine(BinaryOp.ADD, blocked)) if blocked else None
        if guard is None:
            guard = free
        elif free is not None:
            guard = Binary(BinaryOp.AND, free, guard)
        steps = [(s, move.after) for s, move in moves.items()]
        arcs = [
            a
            for s, after in steps
            if after != s
            for a in self._arcs(s, after, Tokens(self.names[s]), flush=True)
        ]
        return replace(changed, arcs=(*arcs, *shared), guard=guard)

    def _arcs(self, s: int, after: int, population: Node, flush: bool = False) -> tuple[Arc, ...]:
        take = (
            Arc(kind=ArcKind.FLUSH, place=self.names[s])
            if flush
            else Arc(kind=ArcKind.INPUT, place=self.names[s], multiplicity=population)
        )
        return take, Arc(kind=ArcKind.OUTPUT, place=self.names[after], multiplicity=population)

    def _sum_over_replicas(self, v: Node) -> Node:
        """Sum an expression about one replica over all replicas."""
        parts = []
        for s, name in enumerate(self.names):
            body = self.counts(v, s)
            if body != _ZERO:
                parts.append(_times(Tokens(name), body))
        return combine(BinaryOp.ADD, parts) if parts else _ZERO


# --- small trees ----------------------------------------------------------------------------------

_ZERO = Number(Fraction(0))
_ONE = Number(Fraction(1))


def _has_input(t: Transition, marking: Mapping[str, int]) -> bool:
    """Return whether a transition has an input arc whose multiplicity is not 0 in a marking."""
    return any(a.kind is ArcKind.INPUT and evaluate(a.multiplicity, marking) for a in t.arcs)


def combine(op: BinaryOp | Function, nodes: Sequence[Node]) -> Node:
    """Combine operands with an associative operator, as a balanced tree."""
    if isinstance(op, Function):
        return nodes[0] if len(nodes) == 1 else Call(op, tuple(nodes))
    if not nodes:
        return _ONE if op is BinaryOp.AND else _ZERO
    return balanced_tree(op, list(nodes))


def _times(population: Node, body: Node) -> Node:
    """Return ``population * body``, defined as 0 for an empty population."""
    if body == _ONE:
        return population
    product = Binary(BinaryOp.MUL, population, body)
    return product if _is_total(body) else Conditional(_is_positive(population), product, _ZERO)


def _is_total(node: Node) -> bool:
    """Return whether an expression uses only operations that are always defined."""
    return not any(
        (isinstance(n, Binary) and n.op in _PARTIAL)
        or (isinstance(n, Call) and n.function in _PARTIAL_FUNCTIONS)
        for n in walk(node)
    )


def _is_zero(population: Node) -> Node:
    return Binary(BinaryOp.EQ, population, _ZERO)


def _is_positive(population: Node) -> Node:
    return Binary(BinaryOp.GT, population, _ZERO)


def _is_true(node: Node) -> bool:
    return isinstance(node, Number) and node.value != 0


def _or(left: Node, right: Node) -> Node:
    return left if right == _ZERO else Binary(BinaryOp.OR, left, right)


def _and(left: Node, right: Node) -> Node:
    return left if _is_true(right) else Binary(BinaryOp.AND, left, right)
