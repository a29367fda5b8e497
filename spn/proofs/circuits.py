"""Proofs from the circuits of nets that are marked graphs at every size.

Z3 finds a size and an index that the proof does not cover yet. A search in the net of that size
finds a path there, which is written with symbolic indices and so covers many sizes. Such examples
only guide the search: a proof ends when Z3 shows that none is left. For the theorems, see
:mod:`spn.structural.marked_graph`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import cache, cached_property
from itertools import combinations_with_replacement, islice
from typing import NamedTuple

import z3

from spn.core import budget
from spn.core.expr.nodes import (
    ONE,
    Binary,
    BinaryOp,
    Conditional,
    Node,
    Number,
    Tokens,
    as_node,
    constant,
    equal,
)
from spn.core.expr.symbols import (
    ZERO,
    Symbol,
    UnsupportedError,
    add_all,
    conjoin,
    disjoin,
    expand,
    find_places,
    substitute,
)
from spn.core.model import Model, Property
from spn.core.net.model import INPUT, OUTPUT, ArcKind
from spn.lang.parametric.indexed import OPPOSITE, WRAPS, Copies, IndexedArc, IndexedNet, Reference
from spn.lang.scope import Kind
from spn.proofs.prover import MARKED_GRAPH
from spn.proofs.smt import (
    Solver,
    Term,
    Translator,
    explain,
    list_preconditions,
    list_values,
    read_integer,
)

CONNECTED = "every place lies on a circuit"
CONSERVED = "the number of tokens on a circuit never changes"
MAX_EXAMPLES = 12  # for one claim about paths or tokens
MAX_STEPS = 400  # of one search
MAX_RANKINGS = 60
MAX_COEFFICIENT = 100  # of a ranking

Values = Mapping[str, Node]


class Edge(NamedTuple):
    """A place with its producer and its consumer, if a condition holds."""

    condition: Node
    producer: Reference
    place: Reference
    consumer: Reference


class _Counts(Translator):
    """Translates indices, the tokens in places, and how often transitions have fired."""

    def __init__(self, net: IndexedNet) -> None:
        super().__init__()
        self.net = net

    def tokens(self, place: Reference) -> Term:
        return self._apply("tokens", place)

    def firings(self, transition: Reference) -> Term:
        return self._apply("firings", transition)

    def _apply(self, quantity: str, node: Reference) -> Term:
        sorts = [z3.IntSort()] * (len(node.indices) + 1)
        return z3.Function(f"{quantity} {node.array}", *sorts)(*map(self.number, node.indices))

    def _translate(self, node: Node) -> Term:
        if isinstance(node, Tokens):
            return self.tokens(self.net.counted[node.place])
        term = super()._translate(node)
        if isinstance(node, Binary) and node.op is BinaryOp.MOD and not constant(node.right):
            for k in WRAPS:  # These cases keep the arithmetic of a ring linear.
                rest = node.left - k * node.right
                term = z3.If(self.truth((rest >= 0) & (rest < node.right)), self.number(rest), term)
        return term


class IndexedProver:
    """Answers questions about the arcs of a model file, for all values of some count parameters."""

    def __init__(self, model: Model, symbols: Sequence[str]) -> None:
        if model.instantiate is None or model.has_edited_net:
            raise UnsupportedError("the model was not loaded from a model file")
        self.symbols = symbols
        self.net = IndexedNet(model.instantiate(), symbols, list_values)
        self._counts = _Counts(self.net)
        self._solver = Solver(self.net.domain)
        self._list_ends = cache(self._find_ends)
        self._list_places = cache(self._find_places)

    def _is_possible(self, *conditions: Node) -> bool:
        """Return whether some valid values and indices satisfy all conditions."""
        return self._solver.is_satisfiable(*map(self._counts.truth, conditions))

    def _find_example(self, conditions: Sequence[Node], variables: Iterable[str]) -> Values | None:
        """Return values of the symbols and of some index variables that satisfy all conditions."""
        if not self._is_possible(*conditions):
            return None
        return self._read_example(self._solver, variables)

    def _read_example(self, solver: Solver, variables: Iterable[str]) -> Values:
        return {
            name: as_node(read_integer(solver, self._counts.number(Symbol(name))))
            for name in (*self.symbols, *variables)
        }

    def _find_ends(self, place: Reference, kind: ArcKind) -> list[tuple[Node, Reference]]:
        """Return the producers (OUTPUT) or consumers (INPUT) of a place, with their conditions."""
        arcs = (a for a in self.net.arcs if a.kind is kind and a.place.array == place.array)
        return [x for a in arcs for x in _follow_arcs(a.copies, a.place, a.transition, place)]

    def _find_places(self, t: Reference, kind: ArcKind) -> list[tuple[Node, Reference]]:
        """Return inputs or outputs of a transition; of those of a barrier, only the first."""
        arcs = (a for a in self.net.arcs if a.kind is kind and a.transition.array == t.array)
        return [x for a in arcs for x in _follow_arcs(a.copies, a.transition, a.place, t)]

    def _check_ends(self, arrays: Collection[str]) -> None:
        """Check that each place of some arrays has exactly one producer and one consumer."""
        for kind, noun in ((INPUT, "consumer"), (OUTPUT, "producer")):
            for array in arrays:
                arcs = [a for a in self.net.arcs if a.kind is kind and a.place.array == array]
                with explain(f"Each place {array} has exactly one {noun}."):
                    if any(self._may_meet(*x) for x in combinations_with_replacement(arcs, 2)):
                        raise UnsupportedError(f"{array} can have more than one {noun}")
                    for place, copies, _ in self.net.places[array]:
                        has_end = disjoin(
                            condition for condition, _ in self._list_ends(place, kind)
                        )
                        if self._is_possible(copies.condition, ~has_end):
                            raise UnsupportedError(f"{array} may have no {noun}")

    def _may_meet(self, first: IndexedArc, second: IndexedArc) -> bool:
        """Return whether two different copies of these arcs can have the same place."""
        renamed = {name: Symbol(f"other {name}") for name in second.copies.variables}
        is_same_copy = conjoin(equal(Symbol(name), x) for name, x in renamed.items())
        return self._is_possible(
            first.copies.condition,
            substitute(second.copies.condition, renamed),
            first.place.equals(second.place.at(renamed)),
            ~is_same_copy if first is second else ONE,
        )


class CircuitProver(IndexedProver):
    """Proves claims about a model file for all values of some count parameters.

    Raises UnsupportedError unless the net is provably a live marked graph for all of them.
    """

    def __init__(self, model: Model, symbols: Sequence[str]) -> None:
        super().__init__(model, symbols)
        self._check_wiring()
        self._root = self._find_root()
        self._check_circuits()

    def prove_property(self, p: Property) -> list[str] | None:
        """Return the facts from which a property follows, or None if no proof is found."""
        match p.claim:
            case "deadlock_free":
                return [MARKED_GRAPH]
            case "live" if self._is_fair:
                return [MARKED_GRAPH]
            case "progress" if self._has_step() and not self.net.roles["fault"] and self._is_fair:
                return [MARKED_GRAPH]
            case "bounded" if self.is_strongly_connected:
                return [MARKED_GRAPH, CONNECTED]
            case "always" | "invariant" if p.span in self.net.properties:
                s, copies = self.net.properties[p.span]
                given = self.net.resolve(Kind.TRANSITION, s.given, copies)[0] if s.given else None
                parts = self.net.split_claim(s.arguments[0], copies)
                if all(self._prove_claim(*part, given) for part in parts):
                    return [MARKED_GRAPH, CONSERVED]
        return None

    # --- wiring

    def _check_wiring(self) -> None:
        """Check that every place has exactly one producer and one consumer."""
        net = self.net
        self._check_ends(list(net.places))
        for arc in net.arcs:
            for node, declared in ((arc.place, net.places), (arc.transition, net.transitions)):
                if self._is_possible(arc.copies.condition, ~declared.has(node)):
                    raise UnsupportedError(f"an index of {node.array} can be out of range")

    def _find_root(self) -> Reference:
        """Return a transition that exists at every size."""
        for declarations in self.net.transitions.values():
            for transition, copies, _ in declarations:
                first = transition.at(copies.complete({}))
                if not self._is_possible(~self.net.transitions.has(first)):
                    return first
        raise UnsupportedError("no transition exists at every size")

    # --- liveness

    def _check_circuits(self) -> None:
        """Check that no circuit consists of empty places."""
        empty = []
        successors = {array: {array} for array in self.net.transitions}
        for kind, place, producer, copies in self.net.arcs:
            for condition, consumer in self._list_ends(place, INPUT) if kind is OUTPUT else ():
                is_empty = copies.condition & condition & (self.net.places.get_initial(place) <= 0)
                if self._is_possible(is_empty):
                    empty.append((Edge(is_empty, producer, place, consumer), copies))
                    successors[producer.array].add(consumer.array)
        for array, further in successors.items():  # Warshall's transitive closure
            for reached in successors.values():
                if array in reached:
                    reached.update(further)
        cyclic = [(e, x) for e, x in empty if e.producer.array in successors[e.consumer.array]]
        if not self._has_ranking(cyclic):
            raise UnsupportedError("a circuit may hold no token")

    def _has_ranking(self, edges: Sequence[tuple[Edge, Copies]]) -> bool:
        """Search for a rank, linear in the indices and symbols, that rises along all these edges."""
        coefficients: dict[str, Node] = {}

        def rank(t: Reference) -> Node:
            factors = (ONE, *t.indices, *map(Symbol, self.symbols))
            terms = {f"rank {k} {t.array}": x for k, x in enumerate(factors)}
            coefficients.update(dict.fromkeys(terms, ZERO))
            return add_all(Symbol(name) * x for name, x in terms.items())

        rises = [rank(edge.consumer) - rank(edge.producer) for edge, _ in edges]
        terms: dict[Node, Term] = {Symbol(name): z3.Real(name) for name in coefficients}
        search = Solver()
        search.add(*(z3.And(x >= -MAX_COEFFICIENT, x <= MAX_COEFFICIENT) for x in terms.values()))
        for _ in range(MAX_RANKINGS):
            demands = []
            for (edge, copies), rise in zip(edges, rises, strict=True):
                # A gross violation rules out more rankings than a slight one.
                violations = (substitute(rise, coefficients) <= -k for k in (1000, 30, 0))
                if any(self._is_possible(edge.condition, x) for x in violations):
                    example = self._read_example(self._solver, copies.variables)
                    form = expand(substitute(rise, example))
                    products = (int(weight) * terms[x] for (x,), weight in form.items())
                    demands.append(z3.Sum(z3.RealVal(0), *products) >= 1)
            if not demands:
                return True
            search.add(*demands)
            if not search.is_satisfiable():
                break
            coefficients = {
                str(x): as_node(search.evaluate(x).as_fraction()) for x in terms.values()
            }
        return False

    @cached_property
    def _is_fair(self) -> bool:
        """Whether every enabled transition provably fires in the end."""
        may_fade = self.net.has_links  # A speed can tend to 0 if tokens pile up.
        for factor, copies in self.net.factors:
            for condition, value in _list_cases(factor):
                counts = [Tokens(p) >= 0 for p in sorted(find_places(value))]
                if self._is_possible(copies.condition, condition, value <= 0, *counts):
                    return False
                may_fade |= bool(counts)
        if may_fade and not self.is_strongly_connected:
            return False
        # Immediate transitions that wait for no timed one would keep time from passing.
        timed = self.net.transitions.keys() - self.net.immediate
        return self.net.immediate <= self._find_connected(Reference(""), INPUT, timed)

    def _has_step(self) -> bool:
        conditions = []
        for name, frame in self.net.roles["step"]:
            step, copies = self.net.resolve(Kind.TRANSITION, name, frame)
            exists = copies.condition & self.net.transitions.has(step)
            conditions.append(substitute(exists, copies.complete({})))
        return not self._is_possible(~disjoin(conditions))

    # --- paths

    @cached_property
    def is_strongly_connected(self) -> bool:
        """Whether, provably, every transition waits for every other one at every size."""
        arrays = set(self.net.transitions)
        return all(self._find_connected(self._root, kind) == arrays for kind in OPPOSITE)

    def _find_connected(
        self, root: Reference, kind: ArcKind, known: Collection[str] = (), *, is_empty: bool = False
    ) -> set[str]:
        """Return arrays from all of whose transitions a path leads to `root`, or to a `known` array.

        It leaves transitions by arcs of one kind. If `is_empty`, it has no initial tokens.
        """
        found = set(known)

        def descends(start: Reference, copies: Copies, sign: int) -> bool:
            """By induction, it suffices to reach a lower index of the same array."""
            uncovered = [copies.condition, ~start.equals(root)]
            while (example := self._find_example(uncovered, copies.variables)) is not None:
                for path, _, end in self._search([start], [kind], example, is_empty=is_empty):
                    is_goal = ONE if end.array in found else end.equals(root)
                    if end.array == start.array:
                        is_goal |= sign * add_all(end.indices) < sign * add_all(start.indices)
                    if _holds(is_goal, example):
                        uncovered.append(~conjoin([*path, is_goal]))
                        break
                else:
                    return False
                if len(uncovered) > MAX_EXAMPLES:
                    return False
            return True

        size = -1
        while size != len(found):
            size = len(found)
            for array, declarations in self.net.transitions.items():
                if array not in found and any(
                    all(descends(x.node, x.copies, sign) for x in declarations) for sign in (1, -1)
                ):
                    found.add(array)
        return found

    def _search(
        self,
        starts: Sequence[Reference],
        kinds: Collection[ArcKind],
        example: Values,
        *,
        is_empty: bool = False,
    ) -> Iterator[tuple[list[Node], Edge, Reference]]:
        """Search an example breadth first. Yield each path's conditions, last edge and end."""
        queue = [(start, list[Node]()) for start in starts]
        seen = {start.at(example) for start in starts}
        for t, path in islice(queue, MAX_STEPS):  # grows during the loop
            for kind in kinds:
                for edge in self._list_edges(t, kind, example):
                    condition = edge.condition
                    if is_empty:
                        condition &= self.net.places.get_initial(edge.place) <= 0
                        if not _holds(condition, example):
                            continue
                    end = edge.consumer if kind is OUTPUT else edge.producer
                    yield [*path, condition], edge, end
                    if (node := end.at(example)) not in seen:
                        seen.add(node)
                        queue.append((end, [*path, condition]))

    def _list_edges(self, t: Reference, kind: ArcKind, example: Values) -> Iterator[Edge]:
        for leaves, place in select_ends(self._list_places(t, kind), example):
            for arrives, end in select_ends(self._list_ends(place, OPPOSITE[kind]), example):
                nodes = (t, place, end) if kind is OUTPUT else (end, place, t)
                yield Edge(leaves & arrives, *nodes)

    # --- tokens

    def _prove_claim(self, claim: Node, copies: Copies, given: Reference | None) -> bool:
        """Deduce a claim from the state equation of the places around those that it reads."""
        counts = self._counts
        places = [self.net.counted[name] for name in sorted(find_places(claim))]
        solver = Solver(self.net.domain)
        solver.add(counts.truth(copies.condition & ~conjoin([claim, *list_preconditions(claim)])))
        for condition, place in self._list_places(given, INPUT) if given else ():
            solver.add(z3.Implies(counts.truth(condition), counts.tokens(place) >= 1))
            places.append(place)
        stated: set[Edge] = set()
        for attempt in range(1, MAX_EXAMPLES):
            if not solver.is_satisfiable():
                return True
            example = self._read_example(solver, copies.variables)
            own = [
                e for p in places for e in self._list_place_edges(p) if _holds(e.condition, example)
            ]
            starts = [t for edge in own for t in (edge.producer, edge.consumer)]
            around = (edge for _, edge, _ in self._search(starts, OPPOSITE, example))
            new = (edge for edge in around if edge not in stated)
            edges = list(islice(new, attempt * MAX_STEPS // MAX_EXAMPLES))
            if not edges and stated.issuperset(own):
                break
            solver.add(*map(self._state_equation, (*own, *edges)))
            stated.update(own, edges)
            if attempt == MAX_EXAMPLES // 3:
                solver.add(*self._state_long_circuits(places))
        return not solver.is_satisfiable()

    def _list_place_edges(self, place: Reference) -> Iterator[Edge]:
        for produces, producer in self._list_ends(place, OUTPUT):
            for consumes, consumer in self._list_ends(place, INPUT):
                yield Edge(produces & consumes, producer, place, consumer)

    def _state_equation(self, edge: Edge) -> Term:
        counts = self._counts
        initial = counts.number(self.net.places.get_initial(edge.place))
        tokens = initial + counts.firings(edge.producer) - counts.firings(edge.consumer)
        holds = z3.And(counts.tokens(edge.place) == tokens, tokens >= 0)
        return z3.Implies(counts.truth(edge.condition), holds)

    def _state_long_circuits(self, places: Sequence[Reference]) -> Iterator[Term]:
        """Yield facts about circuits that grow with the size, and whose tokens start in one place.

        Along a path without initial tokens, no transition fires more often than the one before.
        """
        firings = self._counts.firings
        edges = [edge for place in places for edge in self._list_place_edges(place)]
        for source, after, before in self._sources:
            yield self._state_equation(source)
            for edge in edges:
                exists = self._counts.truth(edge.condition)
                if edge.producer.array in after:
                    yield z3.Implies(exists, firings(edge.producer) <= firings(source.consumer))
                if edge.consumer.array in before:
                    yield z3.Implies(exists, firings(edge.consumer) >= firings(source.producer))

    @cached_property
    def _sources(self) -> list[tuple[Edge, set[str], set[str]]]:
        """Places such as a pipeline's credits, with the arrays on empty paths after and before."""
        sources = []
        for declarations in self.net.places.values():
            for place, copies, initial in declarations:
                if initial == ZERO or (copies.variables and isinstance(initial, Number)):
                    continue
                for edge in self._list_place_edges(place.at(copies.complete({}))):
                    if self._is_possible(edge.condition):
                        after = self._find_connected(edge.consumer, INPUT, is_empty=True)
                        before = self._find_connected(edge.producer, OUTPUT, is_empty=True)
                        sources.append((edge, after, before))
        return sources


def _follow_arcs(
    copies: Copies, near: Reference, far: Reference, start: Reference
) -> Iterator[tuple[Node, Reference]]:
    """Yield the far ends of the arcs whose near end is `start`, each with its condition."""
    for values in map(copies.complete, copies.solve(near, start)):
        budget.spend(300)
        condition = substitute(copies.condition, values) & near.at(values).equals(start)
        end = far.at(values)
        for branch in far.list_branches():  # Otherwise a path would nest one `mod` in another.
            linear = branch.at(values)
            yield (condition if linear == end else condition & end.equals(linear)), linear


def _holds(condition: Node, example: Values) -> bool:
    budget.spend(150)
    return bool(constant(substitute(condition, example)))


def select_ends(
    ends: Sequence[tuple[Node, Reference]], example: Values
) -> list[tuple[Node, Reference]]:
    """Return the ends of those arcs that exist in an example."""
    return [(condition, node) for condition, node in ends if _holds(condition, example)]


def _list_cases(value: Node, condition: Node = ONE) -> Iterator[tuple[Node, Node]]:
    """Yield the branches of nested ``if`` expressions, each with its condition."""
    if isinstance(value, Conditional):
        yield from _list_cases(value.then, condition & value.test)
        yield from _list_cases(value.otherwise, condition & ~value.test)
    else:
        yield condition, value
