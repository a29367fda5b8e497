"""Proofs from the circuits of nets that are marked graphs at every size.

The workers of a ring or of a pipeline such as sgd/1f1b.spn are not interchangeable, so their
indices stay symbolic. One arc such as ``send[i] -> left[i mod n + 1]`` stands for all its *copies*,
and ``send`` is an *array* of transitions.

In a *marked graph*, each place has one producer and one consumer, so it is an edge between two
transitions. The proofs rest on three theorems (Commoner, Holt, Even and Pnueli 1971; see
:mod:`spn.structural.marked_graph`):

- The net is live if every circuit holds a token. A *ranking function* that rises across the empty
  places shows this, because it cannot rise all the way round a circuit.
- The net is bounded if it is strongly connected. This is shown by induction on the indices.
- The tokens on a circuit are conserved. The state equation expresses this, and proves ``always``.

Ranks and paths are found by counterexample-guided inductive synthesis (CEGIS). Z3 finds an
*example*: a size and an index that the proof does not cover yet. A search in the net of that size
finds a path there, which is written with symbolic indices and so covers many sizes. These searches
are heuristics. A proof is sound because it ends only when Z3 shows that no example is left.
"""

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
# The synthesis need not converge, so these limits end it. They are judgements: lower values lose
# proofs, and higher ones spend more work on claims that are false.
MAX_EXAMPLES = 12  # for one claim about paths or tokens
MAX_STEPS = 400  # nodes that one search visits
MAX_RANKINGS = 60  # candidates for a ranking function
MAX_COEFFICIENT = 100  # of a ranking function
# Examples in which the rank falls by this much are sought in turn, because a gross violation rules
# out more candidates than a slight one. For soundness, the last value must be 0.
RANK_DROPS = (1000, 30, 0)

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
            # `a mod n` is nonlinear, but equals a - k n if that lies in 0..n - 1. Spelling out the
            # usual k changes no value, and keeps the arithmetic of a ring linear.
            for k in WRAPS:
                rest = node.left - k * node.right
                term = z3.If(self.truth((rest >= 0) & (rest < node.right)), self.number(rest), term)
        return term


class IndexedProver:
    """Answers questions about the arcs of a model file, for all values of some count parameters."""

    def __init__(self, model: Model, symbols: Sequence[str]) -> None:
        if model.text_definition is None or model.has_edited_net:
            raise UnsupportedError("the model was not loaded from a model file")
        self.symbols = symbols
        self.net = IndexedNet(model.text_definition.instantiate(), symbols, list_values)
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
                statement, copies = self.net.properties[p.span]
                enabled = None  # the t of `always condition | t`
                if statement.given:
                    enabled, _ = self.net.resolve(Kind.TRANSITION, statement.given, copies)
                parts = self.net.split_claim(statement.arguments[0], copies)
                if all(self._prove_claim(*part, enabled) for part in parts):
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
            if kind is not OUTPUT:
                continue
            for condition, consumer in self._list_ends(place, INPUT):
                is_empty = copies.condition & condition & (self.net.places.get_initial(place) <= 0)
                if self._is_possible(is_empty):
                    empty.append((Edge(is_empty, producer, place, consumer), copies))
                    successors[producer.array].add(consumer.array)
        for array, further in successors.items():  # Warshall's transitive closure
            for reached in successors.values():
                if array in reached:
                    reached.update(further)
        # A circuit of transitions is also one of their arrays, so other edges need no rank.
        cyclic = [
            (edge, copies)
            for edge, copies in empty
            if edge.producer.array in successors[edge.consumer.array]
        ]
        if not self._has_ranking(cyclic):
            raise UnsupportedError("a circuit may hold no token")

    def _has_ranking(self, edges: Sequence[tuple[Edge, Copies]]) -> bool:
        """Search for a rank, linear in the indices and symbols, that rises along all these edges.

        Each array has its own coefficients, which start at 0. An example in which the rank does not
        rise gives a linear constraint on them, and a second solver proposes the next candidate.
        """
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
            constraints = []
            for (edge, copies), rise in zip(edges, rises, strict=True):
                violations = (substitute(rise, coefficients) <= -drop for drop in RANK_DROPS)
                if any(self._is_possible(edge.condition, x) for x in violations):
                    example = self._read_example(self._solver, copies.variables)
                    form = expand(substitute(rise, example))
                    products = (int(weight) * terms[x] for (x,), weight in form.items())
                    constraints.append(z3.Sum(z3.RealVal(0), *products) >= 1)
            if not constraints:
                return True
            search.add(*constraints)
            if not search.is_satisfiable():
                break
            coefficients = {
                str(x): as_node(search.evaluate(x).as_fraction()) for x in terms.values()
            }
        return False

    @cached_property
    def _is_fair(self) -> bool:
        """Whether every enabled transition provably fires in the end.

        Liveness then carries over to the timed net. Speeds and weights must be positive and must
        not tend to 0, which they cannot in a bounded net, and time must pass.
        """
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
        # No transition has the empty name, so only paths to timed transitions count.
        return self.net.immediate <= self._find_connected(Reference(""), INPUT, timed)

    def _has_step(self) -> bool:
        """Return whether some transition has the role ``step`` at every size."""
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
        self,
        root: Reference,
        kind: ArcKind,
        targets: Collection[str] = (),
        *,
        is_empty: bool = False,
    ) -> set[str]:
        """Return the arrays whose transitions all have a path to `root` or to one of `targets`.

        Paths run forwards if `kind` is OUTPUT, and backwards if it is INPUT. If `is_empty`, they
        use only places without initial tokens.
        """
        connected = set(targets)

        def descends(start: Reference, copies: Copies, sign: int) -> bool:
            """Return whether each copy reaches the root, a connected array, or a lower index.

            The path from stage j to stage 1 grows with j, but by induction it suffices to reach
            stage j - 1. With a `sign` of -1, the induction runs towards the highest index.
            """
            uncovered = [copies.condition, ~start.equals(root)]
            while (example := self._find_example(uncovered, copies.variables)) is not None:
                for path, _, end in self._search([start], [kind], example, is_empty=is_empty):
                    is_goal = ONE if end.array in connected else end.equals(root)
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
        while size != len(connected):
            size = len(connected)
            for array, declarations in self.net.transitions.items():
                if array in connected:
                    continue
                for sign in (1, -1):
                    if all(descends(x.node, x.copies, sign) for x in declarations):
                        connected.add(array)
                        break
        return connected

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

    def _prove_claim(self, claim: Node, copies: Copies, enabled: Reference | None) -> bool:
        """Deduce a claim from the state equation of the places around those that it reads.

        The whole equation has no fixed size, so its rows are instantiated lazily: each spurious
        violation adds those of a wider neighbourhood. Every row is true, so any choice is sound.
        The claim need hold only while the transition `enabled`, if any, has its input tokens.
        """
        counts = self._counts
        places = [self.net.counted[name] for name in sorted(find_places(claim))]
        solver = Solver(self.net.domain)
        solver.add(counts.truth(copies.condition & ~conjoin([claim, *list_preconditions(claim)])))
        if enabled:
            for condition, place in self._list_places(enabled, INPUT):
                solver.add(z3.Implies(counts.truth(condition), counts.tokens(place) >= 1))
                places.append(place)
        stated: set[Edge] = set()
        for attempt in range(1, MAX_EXAMPLES):
            if not solver.is_satisfiable():
                return True
            example = self._read_example(solver, copies.variables)
            claimed = [
                edge
                for p in places
                for edge in self._list_place_edges(p)
                if _holds(edge.condition, example)
            ]
            starts = [t for edge in claimed for t in (edge.producer, edge.consumer)]
            around = (edge for _, edge, _ in self._search(starts, OPPOSITE, example))
            new = (edge for edge in around if edge not in stated)
            edges = list(islice(new, attempt * MAX_STEPS // MAX_EXAMPLES))
            if not edges and stated.issuperset(claimed):
                break
            solver.add(*map(self._state_equation, (*claimed, *edges)))
            stated.update(claimed, edges)
            # Long circuits need searches of their own, so short ones get a few attempts first.
            if attempt == MAX_EXAMPLES // 3:
                solver.add(*self._state_long_circuits(places))
        return not solver.is_satisfiable()

    def _list_place_edges(self, place: Reference) -> Iterator[Edge]:
        for produces, producer in self._list_ends(place, OUTPUT):
            for consumes, consumer in self._list_ends(place, INPUT):
                yield Edge(produces & consumes, producer, place, consumer)

    def _state_equation(self, edge: Edge) -> Term:
        """Return that a place holds its initial tokens, plus those produced, minus those consumed."""
        counts = self._counts
        initial = counts.number(self.net.places.get_initial(edge.place))
        tokens = initial + counts.firings(edge.producer) - counts.firings(edge.consumer)
        holds = z3.And(counts.tokens(edge.place) == tokens, tokens >= 0)
        return z3.Implies(counts.truth(edge.condition), holds)

    def _state_long_circuits(self, places: Sequence[Reference]) -> Iterator[Term]:
        """Yield facts about circuits that grow with the size, and whose tokens start in one place.

        Along a path without initial tokens, no transition fires more often than the one before.

        For example, if the first stage of a pipeline takes one of 3 credits and the last returns
        it, no queue between them holds more than 3 tokens, however many stages there are.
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
                # A heuristic: an array with the same tokens in every copy is no single source.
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
