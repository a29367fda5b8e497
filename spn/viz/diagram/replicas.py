"""Detection of replicated nodes, which a diagram shows only once.

Nodes are merged if their names differ only in indices and they have the same attributes and
connections. Colour refinement finds the coarsest such partition, so a slower worker stays separate.

Related indices share a variable: if ``turn[k].begin`` consumes from ``w[k].idle``, both are shown
with index ``i``. An unlabelled arc connects members with equal indices.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import product
from typing import Final

from spn.core.expr.nodes import Node, places_of
from spn.core.expr.text import to_text
from spn.core.net.components import list_expressions
from spn.core.net.model import Net, Timed, Transition
from spn.viz.diagram.labels import link_lines, place_lines, transition_lines

Key = tuple[str, str]  # kind ("place", "transition" or "link") and name
Indices = tuple[int, ...]
Slot = tuple[int, int]  # class number and index position

LETTERS: Final = "ijklmnopqrstuvwxyz"
SHORTEST_RUN: Final = 4  # shorter runs are not abbreviated
MAX_WORK: Final = 1_000_000  # node visits before refinement is abandoned
_NAME: Final = re.compile(r"#?[\w.]+(?:\[-?\d+(?:,\s*-?\d+)*\][\w.]*)+")
_JOINT: Final = re.compile(r"(?: \S+ |, )\Z")
_GROUPED: Final = re.compile(r"(?<= \+ )\(([^()]*)\)(?! (?:[*/^]|div\b|mod\b))")
_INDEX: Final = re.compile(r"\[(-?\d+(?:,\s*-?\d+)*)\]")


@dataclass(frozen=True, slots=True)
class Variable:
    """An index that runs over ``values``."""

    letter: str
    values: Indices


@dataclass(frozen=True, slots=True)
class ReplicaClass:
    """Nodes that are drawn as one.

    ``indices`` holds the index values in each member's name. A *slot* is an index position:
    ``w[i].part[2]`` has two slots, the variable ``i`` and the constant 2.
    """

    members: tuple[str, ...]
    indices: tuple[Indices, ...]
    slots: tuple[Variable | int, ...]

    @property
    def name(self) -> str:
        """The common name: ``w[i].idle``."""
        symbols = iter([s.letter if isinstance(s, Variable) else str(s) for s in self.slots])
        return _INDEX.sub(
            lambda m: f"[{','.join(next(symbols) for _ in m[1].split(','))}]", self.members[0]
        )

    @property
    def variables(self) -> tuple[Variable, ...]:
        """The distinct index variables, in order of appearance."""
        return tuple(dict.fromkeys(s for s in self.slots if isinstance(s, Variable)))


def indices(name: str) -> Indices:
    """All indices in a name, from left to right."""
    return tuple(int(x) for m in _INDEX.finditer(name) for x in m[1].split(","))


def pattern(text: str) -> str:
    """Remove the index values from a text."""
    return _INDEX.sub(lambda m: f"[{',' * m[1].count(',')}]", text)


def common_text(
    texts: Sequence[str], slots: Sequence[Variable | int], member_indices: Sequence[Indices]
) -> str:
    """Generalise the members' texts to one with index variables, such as ``#token[i+1]``."""
    rows = [indices(text) for text in texts]
    if len(set(texts)) == 1 or len(set(map(len, rows))) > 1:
        return texts[0]
    symbols = iter(
        [_index_expression(column, slots, member_indices) for column in zip(*rows, strict=True)]
    )
    return _INDEX.sub(lambda m: f"[{','.join(next(symbols) for _ in m[1].split(','))}]", texts[0])


def abbreviate_runs(text: str) -> str:
    """Abbreviate runs of indexed names, as in ``#w[1].sent + … + #w[8].sent``."""
    while (level := _GROUPED.sub(_strip_parentheses, text)) != text:
        text = level
    names = list(_NAME.finditer(text))
    done = ""
    at = 0
    n = 0
    while n < len(names):
        between = text[names[n].end() : names[n + 1].start()] if n + 1 < len(names) else ""
        end = n
        while end + 1 < len(names) and _continues_run(
            text, names[n], names[end], names[end + 1], between
        ):
            end += 1
        if end - n >= SHORTEST_RUN - 1 and (joint := _JOINT.search(between)):
            done += text[at : names[n].end()] + between + "…" + joint[0]
            at = names[end].start()
        n = end + 1
    return done + text[at:]


def _strip_parentheses(match: re.Match[str]) -> str:
    """Remove redundant parentheses around a nested sum."""
    return (
        match[1] if re.search(r" (?:[<>=!]+|and|or|if|not) |\bnot ", match[1]) is None else match[0]
    )


def _continues_run(
    text: str, first: re.Match[str], last: re.Match[str], following: re.Match[str], between: str
) -> bool:
    indices = (map(int, re.findall(r"-?\d+", name[0])) for name in (last, following))
    return (
        pattern(first[0]) == pattern(following[0])
        and all(b - a <= 1 for a, b in zip(*indices, strict=False))
        and text[last.end() : following.start()] == between
    )


def _index_expression(
    column: Sequence[int], slots: Sequence[Variable | int], member_indices: Sequence[Indices]
) -> str:
    """Express an index as a constant or as an offset from a member variable."""
    if len(set(column)) == 1:
        return str(column[0])
    for k, slot in enumerate(slots):
        if isinstance(slot, Variable) and set(column) <= set(slot.values):
            n = len(slot.values)
            steps = {
                (slot.values.index(v) - slot.values.index(own[k])) % n
                for v, own in zip(column, member_indices, strict=True)
            }
            if len(steps) == 1:
                return offset_index(slot.letter, steps.pop(), n)
    return "…"


def offset_index(letter: str, step: int, n: int) -> str:
    """Format a cyclic offset modulo ``n``, such as ``i+1`` or ``i−1``."""
    if not step:
        return letter
    return f"{letter}+{step}" if step <= n // 2 else f"{letter}−{n - step}"


@dataclass(frozen=True, slots=True)
class _Edge:
    """A tagged dependency between a transition and another node."""

    tag: Hashable
    transition: Key
    other: Key


def classes(net: Net, fold: bool = True) -> dict[Key, ReplicaClass]:
    """Map each node to its replica class; a singleton unless ``fold`` is true."""
    keys: list[Key] = [("place", p.name) for p in net.places]
    keys += [("transition", t.name) for t in net.transitions]
    keys += [("link", link.name) for link in net.links]
    if not fold or not any(_INDEX.search(name) for _, name in keys):
        return {key: ReplicaClass((key[1],), (indices(key[1]),), indices(key[1])) for key in keys}
    edges = [edge for t in net.transitions for edge in _edges(t)]
    colour = _refine_colours(_colours(net), edges)
    if colour is None:
        return classes(net, fold=False)
    groups: dict[int, list[Key]] = defaultdict(list)
    for key in keys:
        groups[colour[key]].append(key)
    numbers = {key: n for n, group in enumerate(groups.values()) for key in group}
    variables = _Variables(
        [pattern(group[0][1]).partition("]")[0] for group in groups.values()],
        [[indices(name) for _, name in group] for group in groups.values()],
    )
    variables.join(
        [
            (
                e.tag,
                numbers[e.transition],
                numbers[e.other],
                indices(e.transition[1]),
                indices(e.other[1]),
            )
            for e in edges
        ]
    )
    partition = [
        ReplicaClass(
            tuple(name for _, name in group), tuple(variables.members[n]), variables.slots(n)
        )
        for n, group in enumerate(groups.values())
    ]
    return {key: partition[n] for key, n in numbers.items()}


def _colours(net: Net) -> dict[Key, Hashable]:
    """Assign initial colours from each node's own attributes."""
    colours: dict[Key, Hashable] = {}
    for p in net.places:
        colours["place", p.name] = ("place", pattern(p.name), p.initial, place_lines(p))
    for t in net.transitions:
        look = tuple(pattern(line) for line in transition_lines(t))
        colours["transition", t.name] = (type(t).__name__, pattern(t.name), look)
    for link in net.links:
        colours["link", link.name] = ("link", pattern(link.name), link_lines(link)[1:])
    return colours


def _edges(t: Transition) -> Iterator[_Edge]:
    key = ("transition", t.name)
    for a in t.arcs:
        yield _Edge((a.kind, pattern(to_text(a.multiplicity))), key, ("place", a.place))
    for place in sorted(places_of_all(list_expressions(t))):
        yield _Edge("reads", key, ("place", place))
    for other in t.resets:
        yield _Edge("resets", key, ("transition", other))
    if isinstance(t, Timed) and t.transfer:
        for n, link in enumerate(t.transfer.links):
            yield _Edge(("over", n), key, ("link", link))


def places_of_all(nodes: Iterable[Node]) -> set[str]:
    """Return the names of the places that any of the expressions reads."""
    return {place for node in nodes for place in places_of(node)}


def _refine_colours(start: Mapping[Key, Hashable], edges: Sequence[_Edge]) -> dict[Key, int] | None:
    """Compute the coarsest equitable partition, or None if the work limit is reached.

    Long chains reach the limit, but they have little to fold.
    """
    neighbours: dict[Key, list[tuple[Hashable, Key]]] = {key: [] for key in start}
    for e in edges:
        neighbours[e.transition].append((e.tag, e.other))
        neighbours[e.other].append(((e.tag,), e.transition))
    colour = _number_colours(start)
    for _ in range(max(3, MAX_WORK // len(start))):
        finer = _number_colours(
            {
                key: (c, frozenset(Counter((tag, colour[k]) for tag, k in neighbours[key]).items()))
                for key, c in colour.items()
            }
        )
        if len(set(finer.values())) == len(set(colour.values())):
            return finer
        colour = finer
    return None


def _number_colours(colours: Mapping[Key, Hashable]) -> dict[Key, int]:
    numbers: dict[Hashable, int] = {}
    return {key: numbers.setdefault(c, len(numbers)) for key, c in colours.items()}


# Edge tag, followed by the classes and the indices of both ends.
Pair = tuple[Hashable, int, int, Indices, Indices]


@dataclass(slots=True)
class _Variables:
    """Union-find over index slots. Slots of one class merge only if they are always equal."""

    arrays: list[str]  # the names of the classes up to their first indices
    members: list[list[Indices]]
    parent: dict[Slot, Slot] = field(default_factory=dict)
    letters: dict[Slot, Variable] = field(default_factory=dict)

    def values(self, slot: Slot) -> Indices:
        return tuple(sorted({m[slot[1]] for m in self.members[slot[0]]}))

    def open(self, n: int) -> list[Slot]:
        """Return the non-constant slots of a class."""
        return [
            (n, k)
            for k in range(len(self.members[n][0]))
            if len({m[k] for m in self.members[n]}) > 1
        ]

    def root(self, slot: Slot) -> Slot:
        while (above := self.parent.get(slot, slot)) != slot:
            slot = above
        return slot

    def join(self, pairs: Sequence[Pair]) -> None:
        """Merge the slots that should share an index variable.

        Slots of connected classes with the same range are compared in three rounds. They merge if
        their values are equal on every edge; then if each value is connected to itself but not all
        pairs of values are connected; then if the edges pair the values one to one.

        Each round handles classes with fewer indices first, because they are less ambiguous.
        """
        between: dict[tuple[Hashable, int, int], list[tuple[Indices, Indices]]] = defaultdict(list)
        for tag, a, b, x, y in pairs:
            between[tag, a, b].append((x, y))
        self._join_arrays()
        simple_first = sorted(
            between.items(),
            key=lambda item: len(self.open(item[0][1])) + len(self.open(item[0][2])),
        )
        for rule in (_all_equal, _each_equal, _one_to_one):
            for (_, a, b), joined in simple_first:
                for s, r in product(self.open(a), self.open(b)):
                    if self.values(s) == self.values(r) and rule(
                        [(x[s[1]], y[r[1]]) for x, y in joined]
                    ):
                        self._unite(s, r)
        self._join_neighbours(between)

    def _join_neighbours(self, between: Iterable[tuple[Hashable, int, int]]) -> None:
        """Merge the remaining slots with equal ranges around each transition."""
        neighbours: dict[int, list[Slot]] = defaultdict(list)
        for _, a, b in between:
            neighbours[a] += self.open(b)
        for slots in neighbours.values():
            first: dict[Indices, Slot] = {}
            for slot in slots:
                self._unite(first.setdefault(self.values(slot), slot), slot)

    def _join_arrays(self) -> None:
        """Merge the indices of one array's members, such as ``card[i].tx`` and ``card[i].rx``."""
        first: dict[Hashable, Slot] = {}
        for n, array in enumerate(self.arrays):
            for slot in self.open(n):
                if slot[1] <= array.count(","):
                    self._unite(first.setdefault((array, slot[1], self.values(slot)), slot), slot)

    def _unite(self, s: Slot, r: Slot) -> None:
        s, r = sorted((self.root(s), self.root(r)))
        if s != r and not self._apart(s, r):
            self.parent[r] = s

    def _apart(self, s: Slot, r: Slot) -> bool:
        """Whether a class has both variables and they are not always equal."""
        of_s = self._set(s)
        of_r = self._set(r)
        return any(
            any(m[k] != m[j] for m in self.members[n])
            for n, k in of_s
            for other, j in of_r
            if n == other
        )

    def _set(self, root: Slot) -> list[Slot]:
        return [slot for slot in {root, *self.parent} if self.root(slot) == root]

    def slots(self, n: int) -> tuple[Variable | int, ...]:
        first = self.members[n][0]
        variable = {slot[1]: self._variable(self.root(slot)) for slot in self.open(n)}
        return tuple(variable.get(k, first[k]) for k in range(len(first)))

    def _variable(self, root: Slot) -> Variable:
        if root not in self.letters:
            n = len(self.letters)
            letter = LETTERS[n % len(LETTERS)] + (
                str(n // len(LETTERS)) if n >= len(LETTERS) else ""
            )
            self.letters[root] = Variable(letter, self.values(root))
        return self.letters[root]


def _all_equal(pairs: Sequence[tuple[int, int]]) -> bool:
    return all(a == b for a, b in pairs)


def _each_equal(pairs: Sequence[tuple[int, int]]) -> bool:
    """Check that each index is paired with itself but the relation is not complete."""
    ends = {a for a, _ in pairs}
    return {a for a, b in pairs if a == b} == ends and len(set(pairs)) < len(ends) ** 2


def _one_to_one(pairs: Sequence[tuple[int, int]]) -> bool:
    distinct = set(pairs)
    return len(distinct) == len({a for a, _ in distinct}) == len({b for _, b in distinct})
