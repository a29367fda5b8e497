"""Replicas of a net that a drawing shows once.

Two nodes are drawn as one where their names differ in indices only, they look alike, and the same
holds of what they are connected to, how and how often (the coarsest such partition, by colour
refinement). Whatever tells replicas apart, a slower worker say, keeps them apart.

Indices that go together get one variable: ``w[1].idle`` … ``w[4].idle`` and ``turn[1].begin`` … are
``w[i].idle`` and ``turn[i].begin``, since turn i takes from worker i. Each arc of the drawing
stands for those between members of equal indices; the others say what differs.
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
from spn.core.net.model import Net, Timed, Transition
from spn.viz.diagram.labels import link_lines, place_lines, transition_lines

Key = tuple[str, str]  # kind ("place", "transition" or "link") and name
Indices = tuple[int, ...]
Slot = tuple[int, int]  # a class, and which of the indices in its names

LETTERS: Final = "ijklmnopqrstuvwxyz"
SHORTEST_RUN: Final = 4  # that is cut short
WORK: Final = 1_000_000  # nodes looked at before it is given up to tell replicas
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
class Class:
    """Nodes that are drawn as one. ``indices`` are those in the names of the members, ``slots``
    says of each the variable, or the one value that it has.
    """

    members: tuple[str, ...]
    indices: tuple[Indices, ...]
    slots: tuple[Variable | int, ...]

    @property
    def name(self) -> str:
        """The common name: ``w[i].idle``."""
        shown = iter([s.letter if isinstance(s, Variable) else str(s) for s in self.slots])
        return _INDEX.sub(
            lambda m: f"[{','.join(next(shown) for _ in m[1].split(','))}]", self.members[0]
        )

    @property
    def variables(self) -> tuple[Variable, ...]:
        return tuple(dict.fromkeys(s for s in self.slots if isinstance(s, Variable)))


def indices(name: str) -> Indices:
    """All indices in a name, from left to right."""
    return tuple(int(x) for m in _INDEX.finditer(name) for x in m[1].split(","))


def pattern(text: str) -> str:
    """A text without the indices in it."""
    return _INDEX.sub(lambda m: f"[{',' * m[1].count(',')}]", text)


def common(texts: Sequence[str], slots: Sequence[Variable | int], of: Sequence[Indices]) -> str:
    """One text for those of several members, which differ in indices only: ``#w[i].idle``,
    ``#token[i+1]``. ``of`` are the members' own indices, ``slots`` what these are.
    """
    rows = [indices(text) for text in texts]
    if len(set(texts)) == 1 or len(set(map(len, rows))) > 1:
        return texts[0]
    shown = iter([_spelled(column, slots, of) for column in zip(*rows, strict=True)])
    return _INDEX.sub(lambda m: f"[{','.join(next(shown) for _ in m[1].split(','))}]", texts[0])


def shortened(text: str) -> str:
    """A text in which long runs of names that differ in indices only are cut short: ``#w[1].sent +
    … + #w[8].sent``, also where a sum is grouped, as sums of many terms are.
    """
    while (level := _GROUPED.sub(_ungrouped, text)) != text:
        text = level
    names = list(_NAME.finditer(text))
    done, at, n = "", 0, 0
    while n < len(names):
        between = text[names[n].end() : names[n + 1].start()] if n + 1 < len(names) else ""
        end = n
        while end + 1 < len(names) and _alike(text, names[n], names[end], names[end + 1], between):
            end += 1
        if end - n >= SHORTEST_RUN - 1 and (joint := _JOINT.search(between)):
            done += text[at : names[n].end()] + between + "…" + joint[0]
            at = names[end].start()
        n = end + 1
    return done + text[at:]


def _ungrouped(found: re.Match[str]) -> str:
    """A sum inside of a sum without its parentheses; anything else keeps them."""
    return (
        found[1] if re.search(r" (?:[<>=!]+|and|or|if|not) |\bnot ", found[1]) is None else found[0]
    )


def _alike(
    text: str, first: re.Match[str], last: re.Match[str], following: re.Match[str], between: str
) -> bool:
    return (
        pattern(first[0]) == pattern(following[0])
        and text[last.end() : following.start()] == between
    )


def _spelled(column: Sequence[int], slots: Sequence[Variable | int], of: Sequence[Indices]) -> str:
    """An index that has these values for the members, by their own."""
    if len(set(column)) == 1:
        return str(column[0])
    for k, slot in enumerate(slots):
        if isinstance(slot, Variable) and set(column) <= set(slot.values):
            n = len(slot.values)
            steps = {
                (slot.values.index(v) - slot.values.index(own[k])) % n
                for v, own in zip(column, of, strict=True)
            }
            if len(steps) == 1:
                return stepped(slot.letter, steps.pop(), n)
    return "…"


def stepped(letter: str, step: int, n: int) -> str:
    """The index ``step`` after that of a variable with n values, which begin again after the last:
    ``i``, ``i+1``, ``i−1``.
    """
    if not step:
        return letter
    return f"{letter}+{step}" if step <= n // 2 else f"{letter}−{n - step}"


@dataclass(frozen=True, slots=True)
class _Edge:
    """What a transition has to do with another node."""

    tag: Hashable
    transition: Key
    other: Key


def classes(net: Net, fold: bool = True) -> dict[Key, Class]:
    """The class of every node; without ``fold`` each is one of its own."""
    keys: list[Key] = [("place", p.name) for p in net.places]
    keys += [("transition", t.name) for t in net.transitions]
    keys += [("link", link.name) for link in net.links]
    if not fold or not any(_INDEX.search(name) for _, name in keys):
        return {key: Class((key[1],), (indices(key[1]),), indices(key[1])) for key in keys}
    edges = [edge for t in net.transitions for edge in _edges(t)]
    colour = _refined(_colours(net), edges)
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
    found = [
        Class(tuple(name for _, name in group), tuple(variables.members[n]), variables.slots(n))
        for n, group in enumerate(groups.values())
    ]
    return {key: found[n] for key, n in numbers.items()}


def _colours(net: Net) -> dict[Key, Hashable]:
    """What can be said of each node by itself."""
    found: dict[Key, Hashable] = {}
    for p in net.places:
        found["place", p.name] = ("place", pattern(p.name), p.initial, place_lines(p))
    for t in net.transitions:
        look = tuple(pattern(line) for line in transition_lines(t))
        found["transition", t.name] = (type(t).__name__, pattern(t.name), look)
    for link in net.links:
        found["link", link.name] = ("link", pattern(link.name), link_lines(link)[1:])
    return found


def _edges(t: Transition) -> Iterator[_Edge]:
    me = ("transition", t.name)
    for a in t.arcs:
        yield _Edge((a.kind, pattern(to_text(a.multiplicity))), me, ("place", a.place))
    for place in sorted(places_of_all(expressions(t))):
        yield _Edge("reads", me, ("place", place))
    for other in t.resets:
        yield _Edge("resets", me, ("transition", other))
    if isinstance(t, Timed) and t.transfer:
        for n, link in enumerate(t.transfer.links):
            yield _Edge(("over", n), me, ("link", link))


def expressions(t: Transition) -> list[Node]:
    """The marking expressions of a transition."""
    found = [a.multiplicity for a in t.arcs] + [t.weight]
    if t.guard is not None:
        found.append(t.guard)
    if isinstance(t, Timed):
        found += [t.speed, t.scale] + ([t.transfer.share] if t.transfer else [])
    return found


def places_of_all(nodes: Iterable[Node]) -> set[str]:
    return {place for node in nodes for place in places_of(node)}


def _refined(start: Mapping[Key, Hashable], edges: Sequence[_Edge]) -> dict[Key, int] | None:
    """The coarsest partition in which nodes of one class have equally many edges of each kind to
    every class; None where it takes too long, as along a chain of thousands whose nodes differ by
    their distance from its end: there is little to fold then.
    """
    around: dict[Key, list[tuple[Hashable, Key]]] = {key: [] for key in start}
    for e in edges:
        around[e.transition].append((e.tag, e.other))
        around[e.other].append(((e.tag,), e.transition))
    colour = _numbered(start)
    for _ in range(max(3, WORK // len(start))):
        finer = _numbered(
            {
                key: (c, frozenset(Counter((tag, colour[k]) for tag, k in around[key]).items()))
                for key, c in colour.items()
            }
        )
        if len(set(finer.values())) == len(set(colour.values())):
            return finer
        colour = finer
    return None


def _numbered(colours: Mapping[Key, Hashable]) -> dict[Key, int]:
    numbers: dict[Hashable, int] = {}
    return {key: numbers.setdefault(c, len(numbers)) for key, c in colours.items()}


# how a transition is connected to what, the classes and the indices of both
Pair = tuple[Hashable, int, int, Indices, Indices]


@dataclass(slots=True)
class _Variables:
    """Which index slots are one variable: a union-find whose sets keep the slots of a class apart
    unless they are always equal.
    """

    arrays: list[str]  # the names of the classes up to their first indices
    members: list[list[Indices]]
    parent: dict[Slot, Slot] = field(default_factory=dict)
    letters: dict[Slot, Variable] = field(default_factory=dict)

    def values(self, slot: Slot) -> Indices:
        return tuple(sorted({m[slot[1]] for m in self.members[slot[0]]}))

    def open(self, n: int) -> list[Slot]:
        """The slots of a class that are no constants."""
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
        """Slots that agree in all connected members first, then those that agree in some of every
        member, then any that are mapped one to one; in each round classes of one index before those
        of several, which could be either.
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
        """What is left: indices of equal values in what one transition connects."""
        around: dict[int, list[Slot]] = defaultdict(list)
        for _, a, b in between:
            around[a] += self.open(b)
        for slots in around.values():
            first: dict[Indices, Slot] = {}
            for slot in slots:
                self._unite(first.setdefault(self.values(slot), slot), slot)

    def _join_arrays(self) -> None:
        """The parts of one array, ``card[i].tx`` and ``card[i].rx``, have its indices."""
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
        of_s, of_r = self._set(s), self._set(r)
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
    """Every member has its own one, and not all of the others."""
    ends = {a for a, _ in pairs}
    return {a for a, b in pairs if a == b} == ends and len(set(pairs)) < len(ends) ** 2


def _one_to_one(pairs: Sequence[tuple[int, int]]) -> bool:
    distinct = set(pairs)
    return len(distinct) == len({a for a, _ in distinct}) == len({b for _, b in distinct})
