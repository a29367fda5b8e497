"""The workers that can change places if the delays are ignored.

The indices in the names suggest *blocks* of nodes, such as everything that belongs to worker 3. Two
blocks are in one *class* if exchanging them maps the net onto itself, which is checked arc by arc.
So the names decide only what is tried. Workers of different speeds are in one class. Classes can be
nested, as are the sites of a hierarchy and the workers of each site. The blocks of a *ring* can only
be rotated. The initial marking is ignored, since it only says where the runs begin.
"""

import math
from collections import Counter
from collections.abc import Callable, Collection, Hashable, Iterator, Mapping, Sequence
from functools import cached_property
from itertools import chain

from spn.core import budget
from spn.core.expr.nodes import (
    Binary,
    BinaryOp,
    Call,
    Function,
    Node,
    Number,
    Tokens,
    Unary,
    children,
    places_of,
)
from spn.core.grouping import group_pairs, index_items
from spn.core.immutable import immutable
from spn.core.net.components import Name, list_expressions
from spn.core.net.model import ROLES, Net, Timed, Transition
from spn.core.net.names import get_array, list_indices

Block = list[Name]  # The nodes at one position in the blocks of a class correspond to each other.
MAX_BLOCKS = 255  # The kernel numbers the blocks of a class with one byte.
_COMMUTATIVE = (BinaryOp.ADD, BinaryOp.MUL, BinaryOp.AND, BinaryOp.OR, Function.MIN, Function.MAX)


@immutable()
class BlockClass:
    """Blocks that can be put in any order or, in a ring, rotated."""

    blocks: list[Block]
    is_ring: bool = False

    def count_orders(self) -> int:
        """Return the number of orders into which the blocks can be brought."""
        return len(self.blocks) if self.is_ring else math.factorial(len(self.blocks))


def find_classes(
    net: Net, ties: Mapping[str, Collection[str]], marked: Collection[str], shared: Collection[str]
) -> list[BlockClass]:
    """Return the classes of interchangeable blocks, inner ones first.

    `ties` gives some transitions places to which they belong in ways that no arc shows. The `marked`
    places are exchanged only with each other. The indices of the arrays in `shared` are first assumed not to count workers.
    """
    nodes = [("place", p.name) for p in net.places]
    nodes += (("transition", t.name) for t in net.transitions)
    finder = _ClassFinder(net, ties, marked)
    own = [x for x in nodes if get_array(x[1]) not in shared]
    classes = finder.search(own)
    if any(list_indices(name) for _, name in set(nodes).difference(own)):
        return max(classes, finder.search(nodes), key=_count_permutations)
    return classes


def _count_permutations(classes: Sequence[BlockClass]) -> int:
    return math.prod(x.count_orders() for x in classes)


class _ClassFinder:
    def __init__(
        self, net: Net, ties: Mapping[str, Collection[str]], marked: Collection[str]
    ) -> None:
        self.net = net
        self.marked = marked
        self.ties = ties
        self.places = {p.name: p for p in net.places}
        self.transitions = {t.name: t for t in net.transitions}
        members = ((role, getattr(net.roles, role)) for role in ROLES if role != "size")
        self.roles = group_pairs((name, role) for role, names in members for name in names)
        self._descriptions: dict[str, Hashable] = {}

    def search(self, nodes: Sequence[Name]) -> list[BlockClass]:
        """Return the classes among some nodes that allow the most permutations."""
        budget.spend(5 * len(nodes))
        arrays = group_pairs(((kind, get_array(name)), (kind, name)) for kind, name in nodes)
        indices = {x: list_indices(x[1]) for x in nodes}
        counts = {len(x) for array in arrays.values() for x in _list_values(array, indices)}
        best: list[BlockClass] = []
        for n in sorted(counts.intersection(range(2, MAX_BLOCKS + 1)), reverse=True):
            if _count_permutations(best) >= math.factorial(max(counts)):
                break  # All blocks of the longest index are equal.
            blocks: list[Block] = [[] for _ in range(n)]
            for array in arrays.values():
                for k, part in enumerate(_split_array(array, indices, n)):
                    blocks[k] += part
            if classes := self._group(blocks):
                inner = [x for block in blocks for x in self.search(block)]
                best = max(best, inner + classes, key=_count_permutations)
        return best

    def _group(self, blocks: Sequence[Block]) -> list[BlockClass]:
        """Return the classes that have several blocks, and places to sort them by."""
        if not any(kind == "place" for kind, _ in blocks[0]):
            return []
        groups: list[list[Block]] = []
        for block in blocks:
            if members := next((x for x in groups if self._can_rotate([x[0], block])), None):
                members.append(block)
            else:
                groups.append([block])
        if len(groups) == len(blocks) > 2 and self._can_rotate(blocks):
            return [BlockClass(list(blocks), is_ring=True)]
        return [BlockClass(members) for members in groups if len(members) > 1]

    @cached_property
    def _users(self) -> dict[Name, list[str]]:
        """The transitions in whose description each node occurs."""

        def list_nodes(t: Transition) -> Iterator[Name]:
            places = [*(arc.place for arc in t.arcs), *self.ties.get(t.name, ())]
            places += (p for x in list_expressions(t) for p in places_of(x))
            yield from (("transition", name) for name in (t.name, *t.resets))
            if isinstance(t, Timed):
                places += t.kept_in
                yield "transition", t.timer
            yield from (("place", p) for p in places)

        return group_pairs((x, t.name) for t in self.net.transitions for x in list_nodes(t))

    def _can_rotate(self, blocks: Sequence[Block]) -> bool:
        """Return whether the net stays the same if each block takes the place of the next."""
        images = dict(zip(chain(*blocks), chain(*blocks[1:], blocks[0]), strict=True))
        budget.spend(len(images))
        for (kind, name), (_, other) in images.items():
            if self.roles[name] != self.roles[other]:
                return False
            if kind == "place" and self._describe_place(name) != self._describe_place(other):
                return False

        def rename(kind: str, name: str) -> str:
            return images.get((kind, name), (kind, name))[1]

        for name in dict.fromkeys(t for x in images for t in self._users[x]):
            other = rename("transition", name)
            if other not in self._descriptions:
                self._descriptions[other] = self._describe_transition(other, lambda _, x: x)
            if self._describe_transition(name, rename) != self._descriptions[other]:
                return False
        return True

    def _describe_place(self, name: str) -> Hashable:
        place = self.places[name]
        return place.capacity, place.order, name in self.marked

    def _describe_transition(self, name: str, rename: Callable[[str, str], str]) -> Hashable:
        """Return all that affects the runs for arbitrary delays, with the nodes renamed."""
        t = self.transitions[name]
        budget.spend(10 + 3 * len(t.arcs))

        def describe(node: Node | None) -> Hashable:
            return None if node is None else _describe_expression(node, rename)

        arcs = Counter(
            (a.kind, rename("place", a.place), describe(a.multiplicity), a.fate) for a in t.arcs
        )
        common = (
            frozenset(arcs.items()),
            # Stamps depend on the order of the arcs.
            tuple(dict.fromkeys(get_array(a.place) for a in t.arcs)),
            describe(t.guard),
            frozenset(rename("transition", x) for x in t.resets),
            frozenset(rename("place", p) for p in self.ties.get(name, ())),
        )
        if not isinstance(t, Timed):
            return *common, t.priority, describe(t.weight)
        timer = rename("transition", t.timer), frozenset(rename("place", p) for p in t.kept_in)
        share = describe(t.transfer.share) if t.transfer else None
        return *common, t.servers, t.memory, describe(t.speed), share, timer


def _list_values(array: Sequence[Name], indices: Mapping[Name, list[str]]) -> list[list[str]]:
    """List the values that each index of an array takes."""
    return [list(dict.fromkeys(x)) for x in zip(*(indices[node] for node in array), strict=False)]


def _split_array(array: Sequence[Name], indices: Mapping[Name, list[str]], n: int) -> list[Block]:
    """Divide an array into n equal parts along one of its indices, or else return no parts."""
    values = _list_values(array, indices)
    suited = [k for k, x in enumerate(values) if len(x) % n == 0]
    if not suited:
        return []
    k = min(suited, key=lambda k: len(values[k]) != n)
    positions = index_items(values[k])
    parts = group_pairs((positions[indices[x][k]] * n // len(positions), x) for x in array)
    return list(parts.values()) if len(set(map(len, parts.values()))) == 1 else []


def _describe_expression(node: Node, rename: Callable[[str, str], str]) -> Hashable:
    """Return a key for an expression that ignores the order in sums, conjunctions and the like."""
    if isinstance(node, Number):
        return node.value
    if isinstance(node, Tokens):
        return rename("place", node.place)
    budget.spend(3)
    operator = _get_operator(node)
    operands = list(children(node))
    if operator not in _COMMUTATIVE:
        return operator, *(_describe_expression(x, rename) for x in operands)
    terms = Counter[Hashable]()
    for operand in operands:  # The list grows meanwhile.
        if _get_operator(operand) is operator:
            operands += children(operand)
        else:
            terms[_describe_expression(operand, rename)] += 1
    return operator, frozenset(terms.items())


def _get_operator(node: Node) -> Hashable:
    if isinstance(node, Unary | Binary):
        return node.op
    return node.function if isinstance(node, Call) else type(node).__name__
