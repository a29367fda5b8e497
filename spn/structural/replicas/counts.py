"""Counter abstraction: folding identical replicas into one counter per local state.

A replica's local state is the marking of its own places. Each of its transitions is copied for
every local state that enables it, with the rate or weight multiplied by that state's counter.
Aggregates over all replicas become expressions over counters, and shared nodes are unchanged. The
folded net generates the lumped chain (P. Buchholz, J. Appl. Prob. 31 (1994) 59; W. H. Sanders and
J. F. Meyer, IEEE JSAC 9 (1991) 25). For n replicas with k local states, it has C(n + k - 1, k - 1)
markings instead of k^n.

The net must be exponential (:mod:`spn.core.net.phase_expansion`) and its symmetry verified
(:mod:`spn.structural.replicas.groups`).
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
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
    children,
    map_expression,
    rebuild_expression,
)
from spn.core.immutable import immutable
from spn.core.measure import FiringRate, LinkRate, Reward, TimeAverage
from spn.core.net import semantics
from spn.core.net.model import (
    INFINITE,
    Arc,
    ArcKind,
    Immediate,
    Marking,
    Net,
    Place,
    Timed,
    Transition,
)
from spn.structural.replicas.facts import Keys, expression, is_total, operands
from spn.structural.replicas.groups import Group, Part

MAX_LOCAL = 1_000  # local states of a replica

Terms = tuple[tuple[float, Reward], ...]  # a weighted sum of rewards
_CHAINS: dict[BinaryOp | Function, str] = {
    BinaryOp.ADD: "sum",
    BinaryOp.AND: "all",
    BinaryOp.OR: "any",
    Function.MIN: "min",
    Function.MAX: "max",
}


class NotFoldableError(Exception):
    """The replicas interact in a way that counters cannot express."""


@immutable()
class Folded:
    """A net in which counters replace one group of replicas.

    ``terms`` expresses each original reward as a weighted sum of folded rewards. ``places[i]``
    counts the replicas in local state ``states[i]``.
    """

    net: Net
    terms: Mapping[Reward, Terms]
    states: tuple[Marking, ...]
    places: tuple[str, ...]
    transitions: tuple[str, ...]


def fold_replicas(
    net: Net, group: Group, rewards: Iterable[Reward], late: frozenset[str] = frozenset()
) -> Folded:
    """Fold a group of replicas into counters, or raise :class:`NotFoldableError`.

    ``late`` names the immediates added by phase expansion. They are local and have the lowest
    priorities, so states in which only they can fire are eliminated.
    """
    return Folder(net, group, len(group.parts), late).result(rewards)


@immutable()
class _Move:
    """The enabling degree of a transition in a local state, and the successor state.

    The degree is infinite if no input arc from the replica limits it.
    """

    degree: float
    after: int


class Folder:
    """Finds the local states of the first replica of a group, and counts `n` replicas in them."""

    def __init__(self, net: Net, group: Group, n: int, late: frozenset[str] = frozenset()) -> None:
        self.net = net
        self.group = group
        self.late = late
        self.n = n
        self.part: Part = group.parts[0]
        self.place = {
            p: (i, k) for i, part in enumerate(group.parts) for k, p in enumerate(part.places)
        }
        self.transition = {
            t: (i, k) for i, part in enumerate(group.parts) for k, t in enumerate(part.transitions)
        }
        self.by_name = {t.name: t for t in net.transitions}
        self.keys = Keys()
        self._members: dict[int, tuple[Node, frozenset[int]]] = {}
        self._check_isolation()
        self.own = [self.by_name[t] for t in self.part.transitions]
        self.outside = [t for t in net.transitions if t.name not in self.transition]
        self.touching = [t for t in self.outside if any(a.place in self.place for a in t.arcs)]
        self.states: list[Marking] = []
        self.moves: dict[str, dict[int, _Move]] = {}
        try:
            self._search()
        except SpnError as error:  # the offending local state may be unreachable
            raise NotFoldableError(
                f"behaviour is undefined in a local state of {group.family}: "
                f"{error.diagnostics[0].message}"
            ) from None
        self.first = 0
        self.next: dict[int, list[tuple[Fraction | float, int]]] = {}
        self._eliminate_vanishing()
        if len(self.states) > self._max_states():
            raise NotFoldableError(
                f"a replica of {group.family} has {len(self.states)} local states, too many to "
                "be counted"
            )
        self.names = self._count_names()
        # Replica transition -> its folded copies and their local states.
        self.copies: dict[str, tuple[tuple[str, int], ...]] = {}

    def _max_states(self) -> int:
        """Return the local states above which counting does not pay."""
        return max(16, 2 * self.n * max(1, len(self.part.places)))

    def _check_isolation(self) -> None:
        own = {name for part in self.group.parts for name in part.links}
        for t in self.net.transitions:
            for name in t.transfer.links if isinstance(t, Timed) and t.transfer is not None else ():
                if name in own:
                    raise NotFoldableError(f"{t.name} goes over {name}, a link of one replica")
        for t in self.net.transitions:
            if t.name in self.transition and any(
                self.place.get(a.place, (self.transition[t.name][0],))[0]
                != self.transition[t.name][0]
                for a in t.arcs
            ):
                raise NotFoldableError(f"{t.name} has an arc to a place of another replica")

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
                is_limited = _has_input(
                    local.transitions[i], dict(zip(self.part.places, m, strict=True))
                )
                self.moves[t.name][at] = _Move(degree if is_limited else math.inf, number[after])
            self._check_state(at)
            at += 1
            if len(self.states) > MAX_LOCAL:
                raise NotFoldableError(
                    f"a replica of {self.group.family} has more than {MAX_LOCAL:,} local states"
                )

    def _check_state(self, s: int) -> None:
        """Accept the moves from a local state, since exponential clocks have no memory."""

    # --- local states that take no time

    def _eliminate_vanishing(self) -> None:
        """Eliminate local states that enable only late immediates, storing exits in ``next``.

        The initial state, and any state entered by all replicas at once, is eliminated only if it
        has a single exit.
        """
        for s in range(len(self.states)):
            exits = self._exit_distribution(s, 0)
            if exits is not None:
                self.next[s] = exits
        together = {0} | {m.after for t in self.touching for m in self.moves[t.name].values()}
        for s in [s for s in self.next if s in together and len(self.next[s]) > 1]:
            del self.next[s]
        retained = [s for s in range(len(self.states)) if s not in self.next]
        number = {s: k for k, s in enumerate(retained)}
        self.next = {s: [(p, number[r]) for p, r in ends] for s, ends in self.next.items()}
        self.next |= {s: [(Fraction(1), number[s])] for s in retained}
        self.first = self.next[0][0][1]
        self.states = [self.states[s] for s in retained]
        self.moves = {
            t: {number[s]: m for s, m in moves.items() if s in number}
            for t, moves in self.moves.items()
        }

    def _exit_distribution(self, s: int, depth: int) -> list[tuple[Fraction | float, int]] | None:
        """Return the exit distribution of state ``s``, or None if it cannot be eliminated."""
        enabled = [
            t
            for t in (*self.own, *self.touching)
            if isinstance(t, Immediate) and s in self.moves[t.name]
        ]
        if (
            not enabled
            or depth > len(self.own)
            or not all(t.name in self.late and self._is_local(t, s) for t in enabled)
        ):
            return None
        first = [t for t in enabled if t.priority == max(u.priority for u in enabled)]
        weights = [self.at(t.weight, s) for t in first]
        if not all(isinstance(w, Number) and w.value > 0 for w in weights):
            return None
        values = [w.value for w in weights if isinstance(w, Number)]
        ends: dict[int, Fraction | float] = {}
        for t, w in zip(first, values, strict=True):
            after = self.moves[t.name][s].after
            for p, r in self._exit_distribution(after, depth + 1) or [(Fraction(1), after)]:
                ends[r] = ends.get(r, Fraction(0)) + p * w / sum(values)
        return [(p, r) for r, p in ends.items()]

    def _local_net(self) -> Net:
        """Project the net onto the places of one replica, dropping guards."""
        own = set(self.part.places)

        def restrict(t: Transition) -> Transition:
            arcs = tuple(a for a in t.arcs if a.place in own)
            for a in arcs:
                if any(self.place.get(p, (-1,))[0] != 0 for p in _places(a.multiplicity)):
                    raise NotFoldableError(
                        f"the multiplicity of an arc between {a.place} and {t.name} depends on "
                        "more than the replica"
                    )
            return replace(t, arcs=arcs, guard=None)

        places = {p.name: p for p in self.net.places}
        return Net(
            places=tuple(places[p] for p in self.part.places),
            transitions=tuple(restrict(t) for t in (*self.own, *self.touching)),
        )

    def _is_local(self, t: Transition, s: int) -> bool:
        """Return whether the enabling of ``t`` in state ``s`` depends only on local arcs."""
        if any(a.place not in self.place for a in t.arcs if a.kind is not ArcKind.OUTPUT):
            return False
        bounded = {p.name for p in self.net.places if p.capacity is not None}
        if any(
            a.place in bounded and a.place not in self.place
            for a in t.arcs
            if a.kind is ArcKind.OUTPUT
        ):
            return False
        guard = t.guard if t.guard is None else self.at(t.guard, s)
        return guard is None or (isinstance(guard, Number) and guard.value != 0)

    def _guard_is_false(self, t: Transition, s: int) -> bool:
        if t.guard is None or self.mentions(t.guard) - {0}:
            return False
        guard = self.at(t.guard, s)
        return isinstance(guard, Number) and guard.value == 0

    def at(self, node: Node, s: int) -> Node:
        """Substitute local state ``s`` for the first replica's places in an expression."""
        return fold(self._substitute(node, 0, s))

    def _substitute(self, node: Node, member: int, s: int) -> Node:
        def leaf(n: Tokens) -> Node:
            i, k = self.place.get(n.place, (-1, 0))
            return Number(Fraction(self.states[s][k])) if i == member else n

        return map_expression(node, leaf)

    # --- names

    def _count_names(self) -> list[str]:
        taken = {p.name for p in self.net.places}
        return [
            _unique_name(f"{self._wildcard(self.part.label)}{self._local_text(s)}", taken)
            for s in self.states
        ]

    def _wildcard(self, name: str) -> str:
        """Replace the first replica's index with a wildcard, as in ``w[*].idle``."""
        index = self.part.label[len(self.group.family) :]
        return name.replace(index, "[*]", 1) if index else name

    def _local_text(self, s: Marking) -> str:
        short = [p.removeprefix(f"{self.part.label}.") for p in self.part.places]
        inside = ", ".join(p if k == 1 else f"{p}={k}" for p, k in zip(short, s, strict=True) if k)
        return f"{{{inside}}}"

    # --- expressions over counts

    def mentions(self, node: Node) -> frozenset[int]:
        """Return the replicas whose places an expression reads."""
        cached = self._members.get(id(node))
        if cached is None:
            if isinstance(node, Tokens):
                slot = self.place.get(node.place)
                members = frozenset() if slot is None else frozenset([slot[0]])
            else:
                members = frozenset().union(*(self.mentions(c) for c in children(node)))
            # the node is kept, so that no other gets its id
            cached = self._members[id(node)] = (node, members)
        return cached[1]

    def counts(self, node: Node, own: int | None = None) -> Node:
        """Rewrite an expression over counters; ``own`` fixes the first replica's local state."""
        return fold(self._counts(node, own))

    def _counts(self, node: Node, own: int | None) -> Node:
        if not self.mentions(node):
            return node
        match node:
            case Tokens(place=p):
                i, k = self.place[p]
                if i != 0 or own is None:
                    raise NotFoldableError(f"an expression reads {p}, a place of one replica")
                return Number(Fraction(self.states[own][k]))
            case Binary(op=op) if op in _CHAINS:
                return self._chain(node, op, own)
            case Call(function=f) if f in _CHAINS:
                return self._chain(node, f, own)
        return rebuild_expression(node, lambda c: self._counts(c, own))

    def _chain(self, node: Node, op: BinaryOp | Function, own: int | None) -> Node:
        """Rewrite a sum, all, any, min or max over all replicas, or all but the first."""
        terms: list[Node] = []
        patterns: dict[int, dict[int, list[Node]]] = {}
        for x in operands(node, op):
            members = self.mentions(x)
            if len(members) == 1:
                (i,) = members
                patterns.setdefault(self._pattern(x, i), {}).setdefault(i, []).append(x)
            else:
                terms.append(self._counts(x, own))
        for group in patterns.values():
            terms += self._operands(op, group, own)
        return combine(op, terms)

    def _pattern(self, node: Node, member: int) -> int:
        def naming(name: tuple[str, str]) -> object:
            i, k = self.place.get(name[1], (-1, 0))
            return ("self", k) if i == member else name

        return self.keys.key(expression(node), naming)

    def _operands(
        self, op: BinaryOp | Function, group: dict[int, list[Node]], own: int | None
    ) -> list[Node]:
        times = {len(x) for x in group.values()}
        everyone = set(range(self.n))
        others = set(range(1, self.n))
        if own is not None and set(group) == {0}:
            return [self._counts(x, own) for x in group[0]]
        if (
            len(times) != 1
            or set(group) not in (everyone, others)
            or (set(group) == others and own is None)
        ):
            raise NotFoldableError(
                f"an expression reads places of some replicas of {self.group.family} only"
            )
        without = own if set(group) == others else None
        member, nodes = next(iter(group.items()))
        return self._over_all(op, nodes[0], member, without) * times.pop()

    def _over_all(
        self, op: BinaryOp | Function, node: Node, member: int, without: int | None
    ) -> list[Node]:
        """Aggregate ``node`` over all replicas, except one in state ``without`` if given."""
        bodies = [fold(self._substitute(node, member, s)) for s in range(len(self.states))]
        population = [self._population(s, without) for s in range(len(self.states))]
        match op:
            case BinaryOp.ADD:
                return [
                    _times(k, body)
                    for k, body in zip(population, bodies, strict=True)
                    if body != _ZERO
                ]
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

    def _population(self, s: int, without: int | None) -> Node:
        k = Tokens(self.names[s])
        return Binary(BinaryOp.SUB, k, Number(Fraction(1))) if s == without else k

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

    def result(self, rewards: Iterable[Reward]) -> Folded:
        """Return the net with counters, and the rewards in terms of it."""
        taken = {t.name for t in self.net.transitions}
        own = set(self.place)
        transitions: list[Transition] = []
        added: list[str] = []
        for t in self.net.transitions:
            i, _ = self.transition.get(t.name, (-1, 0))
            if i == 0:
                copies = list(self._replica(t, taken))
                transitions += copies
                added += [u.name for u in copies]
            elif i < 0:
                transitions.append(self._outside(t))
        span = next((p.span for p in self.net.places if p.name in own), None)
        counted = [
            Place(name=name, initial=self.n if s == self.first else 0, span=span)
            for s, name in enumerate(self.names)
        ]
        places = tuple(p for p in self.net.places if p.name not in own) + tuple(counted)
        net = replace(self.net, places=places, transitions=tuple(transitions), replicas=())
        terms = {p: self._terms(p) for p in rewards}
        return Folded(net, terms, tuple(self.states), tuple(self.names), tuple(added))

    def _replica(self, t: Transition, taken: set[str]) -> Iterator[Transition]:
        copies: list[tuple[str, int]] = []
        base = self._wildcard(t.name)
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
            for p, after in self.next[move.after]:
                name = _unique_name(f"{base}{self._local_text(self.states[s])}", taken)
                copies.append((name, s))
                arcs = (
                    Arc(kind=ArcKind.INPUT, place=self.names[s], span=t.span),
                    *shared,
                    Arc(kind=ArcKind.OUTPUT, place=self.names[after], span=t.span),
                )
                scaled = self._scale_by_population(
                    replace(t, name=name, arcs=arcs, guard=guard, resets=()), s, move, shared
                )
                yield scaled if p == 1 else _thin(scaled, p)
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
                changed, arcs=(*self._arcs(s, self._then(move), Number(Fraction(self.n))), *shared)
            )
        blocked = [Tokens(self.names[s]) for s in range(len(self.states)) if s not in moves]
        free = _is_zero(combine(BinaryOp.ADD, blocked)) if blocked else None
        if guard is None:
            guard = free
        elif free is not None:
            guard = Binary(BinaryOp.AND, free, guard)
        steps = [(s, self._then(move)) for s, move in moves.items()]
        arcs = [
            a
            for s, after in steps
            if after != s
            for a in self._arcs(s, after, Tokens(self.names[s]), flush=True)
        ]
        return replace(changed, arcs=(*arcs, *shared), guard=guard)

    def _then(self, move: _Move) -> int:
        ((_, after),) = self.next[move.after]
        return after

    def _arcs(self, s: int, after: int, population: Node, flush: bool = False) -> tuple[Arc, ...]:
        take = (
            Arc(kind=ArcKind.FLUSH, place=self.names[s])
            if flush
            else Arc(kind=ArcKind.INPUT, place=self.names[s], multiplicity=population)
        )
        return take, Arc(kind=ArcKind.OUTPUT, place=self.names[after], multiplicity=population)

    # --- rewards

    def _terms(self, p: Reward) -> Terms:
        """Express a reward in the folded net, averaging per-replica rewards over replicas."""
        match p:
            case TimeAverage(value=v):
                return self._averages(v, TimeAverage)
            case FiringRate(transition=t, value=v):
                return self._firings(t, v)
            case LinkRate():
                return ((1.0, p),)
        raise TypeError(f"not a long-run average, or not of counts: {p!r}")

    def _averages(self, v: Node, make: Callable[[Node], Reward]) -> Terms:
        if not self.mentions(v):
            return ((1.0, make(v)),)
        try:
            return ((1.0, make(self.counts(v))),)
        except NotFoldableError:
            return ((1.0 / self.n, make(self._sum_over_replicas(v))),)

    def _sum_over_replicas(self, v: Node) -> Node:
        """Sum an expression about one replica over all replicas."""
        v = self._of_first(v)
        parts = []
        for s, name in enumerate(self.names):
            body = self.counts(v, s)
            if body != _ZERO:
                parts.append(_times(Tokens(name), body))
        return combine(BinaryOp.ADD, parts) if parts else _ZERO

    def _of_first(self, v: Node) -> Node:
        """Rewrite an expression about one replica to refer to the first."""
        for i in sorted(self.mentions(v)):
            exchanged = self._swap_with_first(v, i)
            try:
                self.counts(exchanged, 0)
            except NotFoldableError:
                continue
            return exchanged
        raise NotFoldableError("a measure reads places of several replicas at once")

    def _swap_with_first(self, v: Node, i: int) -> Node:
        if i == 0:
            return v

        def leaf(n: Tokens) -> Node:
            j, k = self.place.get(n.place, (-1, 0))
            if j not in (0, i):
                return n
            return Tokens(self.group.parts[i if j == 0 else 0].places[k])

        return map_expression(v, leaf)

    def _firings(self, t: str, v: Node) -> Terms:
        if t not in self.transition:
            return self._averages(v, lambda x: FiringRate(t, x))
        i, k = self.transition[t]
        v = self._swap_with_first(v, i) if self.mentions(v) else v
        return tuple(
            (1.0 / self.n, FiringRate(name, self.counts(v, s)))
            for name, s in self.copies[self.part.transitions[k]]
        )


# --- small trees ----------------------------------------------------------------------------------

_ZERO = Number(Fraction(0))
_ONE = Number(Fraction(1))


def _places(node: Node) -> Iterator[str]:
    stack = [node]
    while stack:
        top = stack.pop()
        if isinstance(top, Tokens):
            yield top.place
        stack.extend(children(top))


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
    return product if is_total(body) else Conditional(_is_positive(population), product, _ZERO)


def _thin(t: Transition, p: Fraction | float) -> Transition:
    """Multiply the rate or weight of a transition by the probability ``p``."""
    if isinstance(t, Immediate):
        return replace(t, weight=fold(Binary(BinaryOp.MUL, Number(p), t.weight)))
    if t.transfer is not None:  # All copies together must use the link like one transfer.
        share = fold(Binary(BinaryOp.MUL, Number(p), t.transfer.share))
        cap = t.transfer.cap
        return replace(t, transfer=replace(t.transfer, share=share, cap=cap and cap * p))
    return replace(t, speed=fold(Binary(BinaryOp.MUL, Number(p), t.speed)))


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


def _unique_name(name: str, taken: set[str]) -> str:
    while name in taken:
        name += "'"
    taken.add(name)
    return name
