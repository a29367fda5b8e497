"""The limit on staleness if N workers take turns to update the parameters, for every N.

The net is a marked graph in which worker i has one read r[i], one gradient place g[i] and one
update u[i]. The number of tokens on a circuit never changes, so the transitions of a circuit with
one token fire in a fixed cyclic order. Three conditions limit the staleness to N - 1:

1. A circuit with one token passes through all updates. Before the first firing of u[i], and
   between two of its firings, each other update therefore fires at most once.
2. A circuit with one token passes through r[i], g[i] and u[i], and no token starts between r[i] and
   u[i]. The k-th read therefore follows the (k - 1)-th firing of u[i], and the k-th firing applies
   its gradient. A gradient cannot miss a turn.
3. No gradient passes to another worker, on its way to g[i] or from there to the update.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Sequence

from spn.core.expr.nodes import ONE, Node, conditional, constant, equal
from spn.core.expr.symbols import ZERO, Symbol, UnsupportedError, conjoin, substitute
from spn.core.model import Property
from spn.core.net.model import INPUT, OUTPUT, ArcKind
from spn.lang.indexed import OPPOSITE, Reference
from spn.lang.scope import Kind
from spn.proofs.circuits import MAX_EXAMPLES, MAX_STEPS, CircuitProver, Values, select_ends
from spn.proofs.smt import explain

FACTS = (
    "a circuit with one token passes through all updates, so they take turns",
    "each worker's read, gradient place and update lie on a circuit with one token",
)
# These names contain spaces, so they differ from the names of parameters.
_WORKER = Symbol("one worker")
_OTHER = Symbol("another worker")

Vertex = tuple[Kind, Reference]  # a place or a transition


class Ring:
    """The workers of a marked graph. Raises UnsupportedError unless they take turns at all sizes."""

    def __init__(self, circuits: CircuitProver) -> None:
        self._circuits = circuits
        self._net = circuits.net
        if self._net.resolve_role("local_update"):
            raise UnsupportedError("the rule for rings needs shared updates")
        self._read, is_read = self._find_role("read", Kind.TRANSITION)
        self._gradient, is_gradient = self._find_role("gradient", Kind.PLACE)
        self._update, self._is_worker = self._find_role("update", Kind.TRANSITION)
        self._require(
            "each worker has one read, one gradient place and one update",
            equal(is_read, self._is_worker) & equal(is_gradient, self._is_worker),
        )
        self._check_own_circuits()
        self._check_common_circuit()

    def prove_staleness(self, p: Property) -> Sequence[str] | None:
        """Return the facts from which ``max_staleness`` follows, or None."""
        limit = p.conditions[0]
        if p.span:
            if p.span not in self._net.properties:
                return None
            statement, copies = self._net.properties[p.span]
            ((limit, _),) = self._net.split_claim(statement.arguments[0], copies)
        are_workers = self._is_worker & _at(self._is_worker, _OTHER)
        with explain("The limit is at least the number of other workers."):
            may_exceed = self._circuits.is_possible(are_workers, limit < _OTHER - _WORKER)
        return None if may_exceed else FACTS

    def _require(self, claim: str, condition: Node) -> None:
        with explain(f"At every size, {claim}."):
            if self._circuits.is_possible(~condition):
                raise UnsupportedError(f"it was not shown that {claim}")

    def _find_role(self, role: str, kind: Kind) -> tuple[Vertex, Node]:
        """Return the node of a worker that has a role, and the condition that there is one."""
        nodes = self._net.resolve_role(role)
        arrays = [array for array in nodes if array.count("*") == 1]
        if len(nodes) != 1 or not arrays:
            raise UnsupportedError(f"the role {role} does not name one node of each worker")
        node = Reference(arrays[0], (_WORKER,))
        return (kind, node), nodes.has(node)

    # --- the circuit of each worker

    def _check_own_circuits(self) -> None:
        places = self._follow_gradients(self._read, OUTPUT)
        way_in = self._count_tokens(self._read, self._gradient, places)
        places = self._follow_gradients(self._update, INPUT)
        way_on = self._count_tokens(self._gradient, self._update, places)
        way_back = self._count_tokens(self._update, self._read, self._net.places)
        self._require(
            "each worker has one gradient at a time",
            ~self._is_worker | ((way_in + way_on <= 0) & (way_back <= 1)),
        )

    def _follow_gradients(self, end: Vertex, kind: ArcKind) -> set[str]:
        """Return the arrays of places between the gradient places and the reads or the updates.

        The search leaves places by the arcs of one kind. It checks that none of these places starts
        marked, and that no arc between them leads to another worker.
        """
        places = [self._gradient[1].array]
        transitions = {end[1].array}
        crossed = []
        for array in places:  # grows during the loop
            if self._starts_marked(array):
                raise UnsupportedError(f"{array} may hold a gradient at the start")
            arcs = [a for a in self._net.arcs if a.kind is kind and a.place.array == array]
            found = {a.transition.array for a in arcs} - transitions
            transitions |= found
            further = [
                a
                for a in self._net.arcs
                if a.kind is OPPOSITE[kind] and a.transition.array in found
            ]
            if kind is OUTPUT:  # A lock or a turn that a transition needs brings no gradient.
                further = [a for a in further if not self._starts_marked(a.place.array)]
            crossed += (*arcs, *further)
            places += dict.fromkeys(a.place.array for a in further if a.place.array not in places)
        for arc in crossed:
            is_own = ZERO
            if arc.place.indices and arc.transition.indices:
                is_own = equal(arc.place.indices[0], arc.transition.indices[0])
            self._require(
                f"{arc.place.array} and {arc.transition.array} belong to the same worker",
                ~arc.copies.condition | is_own,
            )
        return set(places)

    def _starts_marked(self, array: str) -> bool:
        declarations = self._net.places[array]
        with explain(f"{array} starts empty."):
            return any(
                x.initial != ZERO and self._circuits.is_possible(x.copies.condition, x.initial > 0)
                for x in declarations
            )

    # --- the circuit through all updates

    def _check_common_circuit(self) -> None:
        """Join the paths between neighbouring updates, in the order of their indices or against it."""
        kind, update = self._update
        declaration = self._net.transitions[update.array][0]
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
        """Check that the paths of all workers from `start` to `goal` hold one token together."""
        tokens = self._count_tokens(start, goal, self._net.places)
        is_marked = self._is_worker & (tokens > 0)
        is_only_one = ~_at(is_marked, _OTHER) | equal(_WORKER, _OTHER)
        self._require(
            "a circuit with one token passes through all updates",
            ~is_marked | ((tokens <= 1) & is_only_one),
        )

    # --- paths

    def _count_tokens(self, start: Vertex, goal: Vertex, places: Collection[str]) -> Node:
        """Return the initial tokens on a path of every worker that uses only some arrays of places."""
        tokens = ZERO
        uncovered = [self._is_worker]
        meaning = f"At every size, each worker has a path from {start[1].array} to {goal[1].array}."
        for _ in range(MAX_EXAMPLES):
            with explain(meaning):
                example = self._circuits.find_example(uncovered, [_WORKER.name])
            if example is None:
                return tokens
            path = self._find_path(start, goal, places, example)
            if path is None:
                break
            exists, count = path
            tokens = conditional(conjoin([*uncovered, exists]), count, tokens)
            uncovered.append(~exists)
        raise UnsupportedError(f"no path was found from {start[1].array} to {goal[1].array}")

    def _find_path(
        self, start: Vertex, goal: Vertex, places: Collection[str], example: Values
    ) -> tuple[Node, Node] | None:
        """Search an example for a path with few tokens. Return when it exists, and its tokens."""
        queue = deque([(start, ONE, ZERO)])
        seen = set[Vertex]()
        while queue and len(seen) < MAX_STEPS:
            (kind, node), exists, tokens = queue.popleft()
            if (vertex := (kind, node.at(example))) in seen:
                continue
            seen.add(vertex)
            if vertex == (goal[0], goal[1].at(example)):
                return exists & node.equals(goal[1]), tokens
            if kind is Kind.PLACE:
                for condition, t in select_ends(self._circuits.list_ends(node, INPUT), example):
                    queue.appendleft(((Kind.TRANSITION, t), exists & condition, tokens))
                continue
            for condition, place in select_ends(self._circuits.list_places(node, OUTPUT), example):
                if place.array not in places:
                    continue
                initial = self._net.places.get_initial(place)
                step = ((Kind.PLACE, place), exists & condition, tokens + initial)
                # Marked places wait until all paths with fewer of them have been followed.
                if constant(substitute(initial, example)):
                    queue.append(step)
                else:
                    queue.appendleft(step)
        return None


def _at(expression: Node, worker: Node) -> Node:
    """Return an expression about _WORKER for another worker."""
    return substitute(expression, {_WORKER.name: worker})
