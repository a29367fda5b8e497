"""The limit on staleness if N workers take turns to update the parameters, for every N.

Worker i has one read r[i], one gradient place g[i] and one update u[i]. If each place of a circuit
has one producer and one consumer, the number of its tokens never changes, and with one token its
transitions fire in a fixed cyclic order. Other places, such as locks, can only delay them. Three
conditions limit the staleness to N - 1:

1. A circuit with one token passes through all updates. Before the first firing of u[i], and
   between two of its firings, each other update therefore fires at most once.
2. A circuit with one token passes through r[i], g[i] and u[i], and no token starts between r[i] and
   u[i]. The k-th read therefore follows the (k - 1)-th firing of u[i], and the k-th firing applies
   its gradient. A gradient cannot miss a turn.
3. No gradient passes to another worker, on its way to g[i] or from there to the update.

This is round-robin SGD, as in tests/proofs/test_rings.py. The circuits are put together from paths
by the counterexample-guided search of :mod:`spn.proofs.circuits`. Which path is tried is a
heuristic; Z3 then checks that it exists at every size, and how many tokens it holds.
"""

from collections import deque
from collections.abc import Collection, Sequence

from spn.core.expr.nodes import ONE, Node, conditional, constant, equal
from spn.core.expr.symbols import ZERO, Symbol, UnsupportedError, add_all, conjoin, substitute
from spn.core.model import Model, Property
from spn.core.net.model import INPUT, OUTPUT, ArcKind
from spn.lang.parametric.indexed import OPPOSITE, IndexedArc, Reference
from spn.lang.scope import Kind
from spn.proofs.circuits import MAX_EXAMPLES, MAX_STEPS, IndexedProver, Values, select_ends
from spn.proofs.smt import explain

FACTS = (
    "a circuit with one token passes through all updates, so they take turns",
    "each worker's read, gradient place and update lie on a circuit with one token",
)
# These names contain spaces, so they differ from the names of parameters.
_WORKER = Symbol("one worker")
_OTHER = Symbol("another worker")

Vertex = tuple[Kind, Reference]  # a place or a transition
Path = list[tuple[Node, Vertex]]  # each vertex with the condition under which an arc leads to it


class RingProver(IndexedProver):
    """Proves ``max_staleness``. Raises UnsupportedError unless the workers take turns at all sizes."""

    def __init__(self, model: Model, symbols: Sequence[str]) -> None:
        super().__init__(model, symbols)
        # The arrays of places on which the argument rests. Only these need a single producer and
        # consumer. A dictionary keeps their order fixed.
        self._circuit_places: dict[str, None] = {}
        if self.net.resolve_role("local_update"):
            raise UnsupportedError("the rule for rings needs shared updates")
        self._read, is_read = self._find_role("read", Kind.TRANSITION)
        self._gradient, is_gradient = self._find_role("gradient", Kind.PLACE)
        self._update, self._is_worker = self._find_role("update", Kind.TRANSITION)
        self._require(
            "each worker has one read, one gradient place and one update",
            equal(is_read, self._is_worker) & equal(is_gradient, self._is_worker),
        )
        self._check_worker_circuits()
        self._check_common_circuit()
        self._check_ends(self._circuit_places)

    def prove_property(self, p: Property) -> Sequence[str]:
        """Return the facts from which ``max_staleness`` follows, or raise UnsupportedError."""
        if p.span is None:
            (limit,) = p.conditions
        elif p.span in self.net.properties:
            statement, copies = self.net.properties[p.span]
            ((limit, _),) = self.net.split_claim(statement.arguments[0], copies)
        else:
            raise UnsupportedError(f"{p.name} is not declared for all sizes")
        # The indices are consecutive, so the largest difference between two of them is N - 1.
        are_workers = self._is_worker & _at(self._is_worker, _OTHER)
        self._require(
            "the limit is at least the number of other workers",
            ~are_workers | (limit >= _OTHER - _WORKER),
        )
        return FACTS

    def _require(self, claim: str, condition: Node) -> None:
        """Raise UnsupportedError unless a condition holds for all sizes and workers."""
        with explain(f"At every size, {claim}."):
            if self._is_possible(~condition):
                raise UnsupportedError(f"it was not shown that {claim}")

    def _find_role(self, role: str, kind: Kind) -> tuple[Vertex, Node]:
        """Return the node of a worker that has a role, and the condition that there is one."""
        nodes = self.net.resolve_role(role)
        arrays = [array for array in nodes if array.count("*") == 1]
        if len(nodes) != 1 or not arrays:
            raise UnsupportedError(f"the role {role} does not name one node of each worker")
        node = Reference(arrays[0], (_WORKER,))
        return (kind, node), nodes.has(node)

    # --- the circuit of each worker

    def _check_worker_circuits(self) -> None:
        """Check conditions 2 and 3, by counting the tokens on the three parts of each circuit."""
        places = self._follow_gradients(self._read, OUTPUT)
        before_gradient = self._count_tokens(self._read, self._gradient, places)
        places = self._follow_gradients(self._update, INPUT)
        before_update = self._count_tokens(self._gradient, self._update, places)
        before_read = self._count_tokens(self._update, self._read, self.net.places)
        self._require(
            "each worker has one gradient at a time",
            ~self._is_worker | ((before_gradient + before_update <= 0) & (before_read <= 1)),
        )

    def _follow_gradients(self, end: Vertex, kind: ArcKind) -> set[str]:
        """Return the arrays of places between the gradient places and the reads or the updates.

        The search leaves places by the arcs of one kind. It checks that none of these places starts
        marked, and that no arc between them leads to another worker.
        """
        places = [self._gradient[1].array]
        transitions = {end[1].array}
        crossed: list[IndexedArc] = []
        for array in places:  # grows during the loop
            if self._starts_marked(array):
                raise UnsupportedError(f"{array} may hold a gradient at the start")
            arcs = [a for a in self.net.arcs if a.kind is kind and a.place.array == array]
            reached = {a.transition.array for a in arcs} - transitions
            transitions |= reached
            further = [
                a
                for a in self.net.arcs
                if a.kind is OPPOSITE[kind] and a.transition.array in reached
            ]
            if kind is OUTPUT:  # A lock or a turn that a transition needs brings no gradient.
                further = [a for a in further if not self._starts_marked(a.place.array)]
            crossed += (*arcs, *further)
            places += dict.fromkeys(a.place.array for a in further if a.place.array not in places)
        for arc in crossed:
            is_same_worker = ZERO
            if arc.place.indices and arc.transition.indices:
                is_same_worker = equal(arc.place.indices[0], arc.transition.indices[0])
            self._require(
                f"{arc.place.array} and {arc.transition.array} belong to the same worker",
                ~arc.copies.condition | is_same_worker,
            )
        self._circuit_places |= dict.fromkeys(places)
        return set(places)

    def _starts_marked(self, array: str) -> bool:
        declarations = self.net.places[array]
        with explain(f"{array} starts empty."):
            return any(
                x.initial != ZERO and self._is_possible(x.copies.condition, x.initial > 0)
                for x in declarations
            )

    # --- the circuit through all updates

    def _check_common_circuit(self) -> None:
        """Check condition 1, by joining the paths between the updates of neighbouring workers.

        The turn may pass in the order of the indices, or against it.
        """
        kind, update = self._update
        declaration = self.net.transitions[update.array][0]
        (first,) = declaration.node.at(declaration.copies.complete({})).indices
        follows_another = (first < _WORKER) & _at(self._is_worker, _WORKER - 1)
        self._require(
            "the workers have consecutive indices",
            ~self._is_worker | equal(_WORKER, first) | follows_another,
        )
        following = conditional(_at(self._is_worker, _WORKER + 1), _WORKER + 1, first)
        neighbour = (kind, Reference(update.array, (following,)))
        try:
            self._check_one_token(self._update, neighbour)
        except UnsupportedError:
            self._check_one_token(neighbour, self._update)

    def _check_one_token(self, start: Vertex, goal: Vertex) -> None:
        """Check that all workers' paths from `start` to `goal` together hold at most one token."""
        tokens = self._count_tokens(start, goal, self.net.places)
        is_marked = self._is_worker & (tokens > 0)
        is_only_one = ~_at(is_marked, _OTHER) | equal(_WORKER, _OTHER)
        self._require(
            "a circuit with one token passes through all updates",
            ~is_marked | ((tokens <= 1) & is_only_one),
        )

    # --- paths

    def _count_tokens(self, start: Vertex, goal: Vertex, places: Collection[str]) -> Node:
        """Return the initial tokens on a path of every worker that uses only some arrays of places.

        The result is an expression with a case for each form of path. In a ring, for example, the
        last worker's path wraps around. Cases are added until no worker of any size is uncovered.
        """
        tokens = ZERO
        uncovered = [self._is_worker]
        meaning = f"At every size, each worker has a path from {start[1].array} to {goal[1].array}."
        for _ in range(MAX_EXAMPLES):
            with explain(meaning):
                example = self._find_example(uncovered, [_WORKER.name])
            if example is None:
                return tokens
            path = self._find_path(start, goal, places, example)
            if path is None:
                break
            exists = conjoin(condition for condition, _ in path)
            passed = [node for _, (kind, node) in path[1:] if kind is Kind.PLACE]
            self._circuit_places |= dict.fromkeys(place.array for place in passed)
            count = add_all(map(self.net.places.get_initial, passed))
            tokens = conditional(conjoin([*uncovered, exists]), count, tokens)
            uncovered.append(~exists)
        raise UnsupportedError(f"no path was found from {start[1].array} to {goal[1].array}")

    def _find_path(
        self, start: Vertex, goal: Vertex, places: Collection[str], example: Values
    ) -> Path | None:
        """Search an example for a path with few tokens that passes through no further update.

        This is a 0-1 breadth-first search, in which a marked place costs 1.
        """
        queue = deque[Path]([[(ONE, start)]])
        seen = set[Vertex]()
        while queue and len(seen) < MAX_STEPS:
            path = queue.popleft()
            condition, (kind, node) = path[-1]
            vertex = (kind, node.at(example))
            if vertex == (goal[0], goal[1].at(example)):
                return [*path[:-1], (condition & node.equals(goal[1]), goal)]
            is_update = kind is Kind.TRANSITION and node.array == self._update[1].array
            if vertex in seen or (is_update and len(path) > 1):
                continue
            seen.add(vertex)
            if kind is Kind.PLACE:
                for leads, t in select_ends(self._list_ends(node, INPUT), example):
                    queue.appendleft([*path, (leads, (Kind.TRANSITION, t))])
                continue
            for leads, place in select_ends(self._list_places(node, OUTPUT), example):
                if place.array not in places:
                    continue
                longer = [*path, (leads, (Kind.PLACE, place))]
                # Marked places wait until all paths with fewer of them have been followed.
                if constant(substitute(self.net.places.get_initial(place), example)):
                    queue.append(longer)
                else:
                    queue.appendleft(longer)
        return None


def _at(expression: Node, worker: Node) -> Node:
    """Return an expression about _WORKER for another worker."""
    return substitute(expression, {_WORKER.name: worker})
