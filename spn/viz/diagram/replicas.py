"""Arrays of nodes, which a diagram shows only once.

Nodes whose names differ only in their indices are drawn as one, such as ``worker[i].forward[k]``. An
unlabelled arc connects members that agree in the indices with the same letter.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import cycle
from typing import Final

import numpy as np

from spn.core.net.model import Net

Key = tuple[str, str]  # kind ("place", "transition" or "link") and name
Indices = tuple[int, ...]

LETTERS: Final = "ijklmnopqrstuvwxyz"
SHORTEST_RUN: Final = 4  # shorter runs are not abbreviated
_NAME: Final = re.compile(r"#?[\w.]+(?:\[-?\d+(?:,\s*-?\d+)*\][\w.]*)+")
_JOINT: Final = re.compile(r"(?: \S+ |, )\Z")
_GROUPED: Final = re.compile(r"(?<= \+ )\(([^()]*)\)(?! (?:[*/^]|div\b|mod\b))")
_INDEX: Final = re.compile(
    r"\[((?:-?\d+|\*)(?:,\s*(?:-?\d+|\*))*)\]"
)  # a folded net has * for its replicas


@dataclass(frozen=True, slots=True)
class Variable:
    """An index that runs over ``values``."""

    letter: str
    values: Indices


@dataclass(frozen=True, slots=True)
class Array:
    """Nodes that are drawn as one.

    A *slot* is the position of an index in their names. It holds a variable, a number that tells
    this node from others of the same name, or None for an index that has only one value.
    """

    members: tuple[str, ...]
    slots: tuple[Variable | int | None, ...]

    @property
    def name(self) -> str:
        """The common name, such as ``w[i].idle``."""
        return _fill_in(self.members[0], map(_format_slot, self.slots))

    @property
    def variables(self) -> dict[int, Variable]:
        """The index variables, by slot."""
        return {k: slot for k, slot in enumerate(self.slots) if isinstance(slot, Variable)}


def _format_slot(slot: Variable | int | None) -> str:
    if isinstance(slot, Variable):
        return slot.letter
    return "" if slot is None else str(slot)


def _fill_in(text: str, symbols: Iterator[str]) -> str:
    """Replace the indices in a text by symbols, and leave out those whose symbol is empty."""

    def fill(match: re.Match[str]) -> str:
        own = ",".join(filter(None, [next(symbols) for _ in match[1].split(",")]))
        return f"[{own}]" if own else ""

    return _INDEX.sub(fill, text)


def _split_indices(name: str) -> list[str]:
    return [x for m in _INDEX.finditer(name) for x in m[1].split(",")]


def indices(name: str) -> Indices:
    """Return all indices in a name, from left to right. A * counts as 1."""
    return tuple(int(x.replace("*", "1")) for x in _split_indices(name))


def strip_indices(name: str) -> str:
    """Return ``w.idle`` for ``w[2].idle``."""
    return _INDEX.sub("", name)


def pattern(text: str) -> str:
    """Remove the index values from a text."""
    return _INDEX.sub(lambda m: f"[{',' * m[1].count(',')}]", text)


def common_text(texts: Sequence[str], array: Array, members: Sequence[str]) -> str:
    """Generalise the texts of some members to one with index variables, such as ``#token[i+1]``."""
    rows = [indices(text) for text in texts]
    if len(set(texts)) == 1 or len(set(map(len, rows))) > 1:
        return texts[0]
    columns = zip(*rows, strict=True)
    return _fill_in(texts[0], (express_index(c, array, members) or "…" for c in columns))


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


def express_index(values: Sequence[int], array: Array, members: Sequence[str]) -> str:
    """Express a value for each member in the array's variables, as ``k−1``, or return ""."""
    if len(set(values)) == 1:
        return str(values[0])
    known = np.array([indices(name) for name in members], dtype=np.int64)
    varying = {k: v for k, v in reversed(array.variables.items()) if np.ptp(known[:, k])}
    for k, variable in varying.items():  # a neighbour in a ring
        size = len(variable.values)
        steps = set((values - known[:, k]) % size)
        if len(steps) == 1 and set(values) == set(variable.values) and size > 2:
            step = steps.pop()
            return _format_sum({variable.letter: 1, "": step if 2 * step <= size else step - size})
    design = np.column_stack([known[:, list(varying)], np.ones(len(values))])
    factors = np.linalg.lstsq(design, np.array(values), rcond=None)[0].round().astype(int)
    if not np.array_equal(design @ factors, values):
        return ""
    letters = [variable.letter for variable in varying.values()]
    return _format_sum(dict(zip([*letters, ""], factors.tolist(), strict=True)))


def _format_sum(factors: Mapping[str, int]) -> str:
    """Format ``{"k": -1, "": 5}`` as ``5−k``."""
    text = ""
    for letter, factor in sorted(factors.items(), key=lambda item: item[1] < 0):
        if factor:
            text += "+" if factor > 0 else "−"
            text += letter if letter and abs(factor) == 1 else f"{abs(factor)}{letter}"
    return text.removeprefix("+")


def range_text(values: Sequence[int]) -> str:
    """Format ascending indices as ``1..4`` if they are consecutive, otherwise as a list."""
    if len(values) > 2 and values[-1] - values[0] + 1 == len(values):
        return f"{values[0]}..{values[-1]}"
    if len(values) > 6:
        return f"{len(values)} of {values[0]}..{values[-1]}"
    return ", ".join(map(str, values))


def describe_subset(array: Array, members: Iterable[str]) -> dict[str, str]:
    """Return conditions such as ``k = 1`` for the variables in which some members are special."""
    rows = [indices(name) for name in members]
    every = [indices(name) for name in array.members]
    conditions = {}
    for k, variable in array.variables.items():
        values = sorted({row[k] for row in rows})
        if len(values) < len({row[k] for row in every}):
            conditions[variable.letter] = f"{variable.letter} = {range_text(values)}"
    return conditions


def find_arrays(net: Net, fold: bool = True) -> dict[Key, Array]:
    """Return the array of each node. Without `fold`, every node is an array of its own."""
    groups: dict[Key, list[str]] = defaultdict(list)
    for kind, nodes in (
        ("transition", net.transitions),
        ("link", net.links),
        ("place", net.places),
    ):
        for node in nodes:
            groups[kind, pattern(node.name)].append(node.name)
    arrays = {key: _describe_array(names, net) for key, names in groups.items()}
    # The letters over which the transitions beside each array of places range.
    letters: dict[Key, set[str]] = defaultdict(set)
    for t in net.transitions:
        own = {v.letter for v in arrays["transition", pattern(t.name)].variables.values()}
        for arc in t.arcs:
            letters["place", pattern(arc.place)] |= own
    found: dict[Key, Array] = {}
    for key, array in arrays.items():
        apart = list(array.variables)
        if fold:  # The places before and after a single layer are clearer as two.
            last = [(k, v) for k, v in array.variables.items() if k == len(array.slots) - 1]
            apart = [k for k, v in last if v.values == (0, 1) and v.letter not in letters[key]]
        for part in _split_array(array, apart):
            found |= {(key[0], name): part for name in part.members}
    return found


def _describe_array(members: Sequence[str], net: Net) -> Array:
    parts = members[0].split(".")
    written: list[str] = []
    for n, part in enumerate(parts, start=1):
        names = net.index_names.get(strip_indices(".".join(parts[:n])), ())
        count = len(indices(part))
        written += names if len(names) == count else [""] * count
    spare = (letter for letter in cycle(LETTERS) if letter not in written)
    slots: list[Variable | None] = []
    for k, column in enumerate(zip(*map(_split_indices, members), strict=True)):
        if net.folding and column[0] == "*":
            values = list(net.folding.classes[0].indices)
        else:
            values = sorted(set(indices(f"[{','.join(column)}]")))
        is_usable = written[k].isidentifier() and written[k] not in written[:k]
        letter = written[k] if is_usable else next(spare)
        slots.append(Variable(letter, tuple(values)) if len(values) > 1 else None)
    return Array(tuple(members), tuple(slots))


def _split_array(array: Array, slots: Sequence[int]) -> Iterator[Array]:
    """Yield one array for each combination of values in some slots."""
    parts = defaultdict(list)
    for name in array.members:
        own = indices(name)
        parts[tuple((k, own[k]) for k in slots)].append(name)
    for fixed, members in parts.items():
        values = dict(fixed)
        yield Array(tuple(members), tuple(values.get(k, s) for k, s in enumerate(array.slots)))
