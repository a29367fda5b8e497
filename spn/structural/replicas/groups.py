"""Detection of interchangeable replicas and of the differences that break symmetry.

The candidates are the model's arrays (:class:`spn.core.net.model.Replicas`), and arrays with
coupled elements form a family. Colour refinement (one-dimensional Weisfeiler-Leman) partitions each
family into candidate classes. A class is accepted if one transposition and one full cycle, which
generate its symmetric group, preserve all facts. Otherwise rotations are tried, as for rings.
Symmetries may be missed, but every reported one is verified.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import field

from spn.core import budget
from spn.core.immutable import immutable
from spn.core.measure import Measure
from spn.core.net.model import Member, Net
from spn.core.source import Span, position
from spn.structural.replicas.facts import Fact, Keys, Name, facts, leaves

MAX_REASONS = 3  # reasons given for one family


@immutable()
class Part:
    """The nodes of one replica, in an order common to its family."""

    label: str
    places: tuple[str, ...]
    links: tuple[str, ...]
    transitions: tuple[str, ...]

    def names(self) -> Iterator[Name]:
        """Yield (kind, name) for each node."""
        for kind, names in (
            ("place", self.places),
            ("link", self.links),
            ("transition", self.transitions),
        ):
            yield from ((kind, n) for n in names)


@immutable()
class Group:
    """Replicas symmetric under all permutations, or under rotations by ``step`` if not 0."""

    family: str
    parts: tuple[Part, ...]
    step: int = 0


@immutable()
class Broken:
    """The reason why some members differ from the rest of their family."""

    family: str
    members: tuple[str, ...]
    reason: str
    span: Span | None = field(compare=False)


@immutable()
class Symmetry:
    """The verified symmetry groups and the causes of broken symmetries."""

    groups: tuple[Group, ...]
    broken: tuple[Broken, ...]


def symmetry(net: Net, measures: Sequence[Measure] = ()) -> Symmetry:
    """Find the groups of replicas whose permutations preserve a net and its measures."""
    if not net.replicas:
        return Symmetry((), ())
    net_facts = facts(net, measures)
    keys = Keys()
    groups: list[Group] = []
    broken: list[Broken] = []
    for name, parts in _families(net, net_facts):
        family = _Family(name, parts, net_facts, keys)
        family.refine()
        groups += family.groups()
        broken += family.broken
    return Symmetry(tuple(groups), tuple(broken))


def invariant(net: Net, group: Group) -> bool:
    """Return whether a group preserves a net, ignoring priorities (set by phase expansion)."""
    net_facts = [f for f in facts(net) if not f.what.startswith("the priority of ")]
    family = _Family(group.family, list(group.parts), net_facts, Keys())
    n = range(len(group.parts))
    if group.step:
        return family.find_violation(_rotate(n, group.step)) is None
    return (
        family.find_violation(_exchange(n)) is None and family.find_violation(_rotate(n, 1)) is None
    )


def reasons(symmetries: Symmetry) -> list[str]:
    """Describe a few causes of broken symmetry per family, with line numbers."""
    lines: list[str] = []
    # Report a cause only once across nested copies of a family.
    seen: set[tuple[str, Span | None]] = set()
    families: dict[str, list[Broken]] = {}
    for b in symmetries.broken:
        key = (re.sub(r"\[[^]]*\]", "[]", b.family) if "[" in b.family else b.family, b.span)
        if "[" not in b.family or key not in seen:
            families.setdefault(b.family, []).append(b)
        seen.add(key)
    for family, own in families.items():
        lines += [_describe(b) for b in own[:MAX_REASONS]]
        if len(own) > MAX_REASONS:
            lines.append(f"{len(own) - MAX_REASONS} more differences between members of {family}")
    return lines


def _describe(b: Broken) -> str:
    where = f" (line {position(b.span.source, b.span.start).line})" if b.span is not None else ""
    if not b.members:
        return f"the members of {b.family} are not interchangeable: {b.reason}{where}"
    listed = ", ".join(b.members[:3]) + (
        f" and {len(b.members) - 3} more" if len(b.members) > 3 else ""
    )
    verb = "breaks" if len(b.members) == 1 else "break"
    return f"{listed} {verb} the symmetry of {b.family}: {b.reason}{where}"


# --- families -------------------------------------------------------------------------------------


def _families(net: Net, net_facts: Sequence[Fact]) -> list[tuple[str, list[Part]]]:
    """Merge coupled arrays with the same index set into families."""
    arrays = [r for r in net.replicas if len(r.members) > 1]
    # Node -> (array, member, position within the member).
    where: dict[Name, list[tuple[int, int, int]]] = {}
    for a, r in enumerate(arrays):
        for i, m in enumerate(r.members):
            for k, name in enumerate(_node_names(m)):
                where.setdefault(name, []).append((a, i, k))
    root = list(range(len(arrays)))

    def find_root(a: int) -> int:
        while root[a] != a:
            a = root[a]
        return a

    kinds: dict[frozenset[tuple[int, ...]], int] = {}
    indices = [kinds.setdefault(frozenset(m.index for m in r.members), len(kinds)) for r in arrays]
    for a, b in _coupled_arrays(net_facts, where, [len(r.members) for r in arrays]):
        if indices[a] == indices[b] and find_root(a) != find_root(b):
            root[max(find_root(a), find_root(b))] = min(find_root(a), find_root(b))
    joined: dict[int, list[int]] = {}
    for a in range(len(arrays)):
        joined.setdefault(find_root(a), []).append(a)
    return [
        _merge_arrays([arrays[a].members for a in group], arrays[group[0]].name)
        for group in joined.values()
    ]


def _node_names(m: Member) -> Iterator[Name]:
    return Part("", m.places, m.links, m.transitions).names()


def _coupled_arrays(
    net_facts: Sequence[Fact],
    where: Mapping[Name, list[tuple[int, int, int]]],
    sizes: Sequence[int],
) -> Iterator[tuple[int, int]]:
    """Yield (a, b) if an element of array a uses a proper subset of array b in one role."""
    uses: dict[Name, dict[tuple[Hashable, int, int], set[int]]] = {}
    for fact in net_facts:
        if fact.subject is not None:
            references = uses.setdefault(fact.subject, {})
            for name in leaves(fact.tree):
                for b, i, k in where.get(name, ()):
                    references.setdefault((fact.tree.parts[1].head, b, k), set()).add(i)
    for subject, references in uses.items():
        own = {a for a, _, _ in where.get(subject, ())}
        yield from (
            (a, b)
            for (_, b, _), members in references.items()
            for a in own
            if b not in own and len(members) < sizes[b]
        )


def _merge_arrays(arrays: Sequence[tuple[Member, ...]], name: str) -> tuple[str, list[Part]]:
    parts = []
    others = [{o.index: o for o in other} for other in arrays[1:]]
    for m in arrays[0]:
        same = [m, *(other[m.index] for other in others)]
        parts.append(
            Part(
                f"{name}[{','.join(map(str, m.index))}]",
                tuple(p for o in same for p in o.places),
                tuple(p for o in same for p in o.links),
                tuple(p for o in same for p in o.transitions),
            )
        )
    return name, parts


# --- one family -----------------------------------------------------------------------------------

Signature = list[tuple[int, Fact]]


class _Family:
    def __init__(self, name: str, parts: list[Part], net_facts: Sequence[Fact], keys: Keys) -> None:
        self.name = name
        self.parts = parts
        self.keys = keys
        self.slot: dict[Name, tuple[int, Hashable]] = {}
        for i, part in enumerate(parts):
            for k, n in enumerate(part.names()):
                self.slot[n] = (i, k)
        self.same_shape = (
            len({(len(p.places), len(p.links), len(p.transitions)) for p in parts}) == 1
        )
        self.label = [0] * len(parts)
        self.broken: list[Broken] = []
        self.own: list[list[Fact]] = [[] for _ in parts]
        self.outside: list[Fact] = []
        self.all: list[Fact] = []
        for fact in net_facts:
            owner = self.slot.get(fact.subject) if fact.subject is not None else None
            if owner is not None:
                self.own[owner[0]].append(fact)
                self.all.append(fact)
            elif any(n in self.slot for n in leaves(fact.tree)):
                self.outside.append(fact)
                self.all.append(fact)

    # --- colour refinement

    def refine(self) -> None:
        """Refine the partition of members until it is stable."""
        if not self.same_shape:
            self.broken.append(
                Broken(self.name, (), "not all have the same places, links and transitions", None)
            )
            self.label = list(range(len(self.parts)))
            return
        while True:
            budget.spend(100 * len(self.parts))
            signatures = self._signatures()
            colours: dict[Hashable, int] = {}
            new = []
            for label, signature in zip(self.label, signatures, strict=True):
                key = (label, tuple(sorted(k for k, _ in signature)))
                new.append(colours.setdefault(key, len(colours)))
            if len(colours) == len(set(self.label)):
                return
            self._blame(new, signatures)
            self.label = new

    def _signatures(self) -> list[Signature]:
        sizes = Counter(self.label)
        alone = [sizes[label] == 1 for label in self.label]

        def other(name: Name) -> Hashable:
            slot = self.slot.get(name)
            return (
                name if slot is None or alone[slot[0]] else ("other", self.label[slot[0]], slot[1])
            )

        signatures: list[Signature] = []
        for i, member_facts in enumerate(self.own):

            def own(name: Name, i: int = i) -> Hashable:
                slot = self.slot.get(name)
                return ("self", slot[1]) if slot is not None and slot[0] == i else other(name)

            signatures.append([(self.keys.key(f.tree, own), f) for f in member_facts])
        outside = [
            *self.outside,
            *(f for i, member_facts in enumerate(self.own) if alone[i] for f in member_facts),
        ]
        for fact in outside:
            for name, context in self.keys.contexts(fact.tree, other)[1]:
                slot = self.slot.get(name)
                if slot is not None and not alone[slot[0]]:
                    signatures[slot[0]].append((self.keys.number("at", slot[1], context), fact))
        return signatures

    def _blame(self, new: list[int], signatures: list[Signature]) -> None:
        """Record a distinguishing fact for each minority class of a split."""
        for label in dict.fromkeys(self.label):
            inside = [i for i, k in enumerate(self.label) if k == label]
            parts: dict[int, list[int]] = {}
            for i in inside:
                budget.spend(1)
                parts.setdefault(new[i], []).append(i)
            # In a tie, report the class with more facts as the exception.
            largest = max(parts.values(), key=lambda m: (len(m), -len(signatures[m[0]])))
            for members in parts.values():
                if members is not largest:
                    fact = _difference(signatures[members[0]], signatures[largest[0]])
                    labels = tuple(self.parts[i].label for i in members)
                    self.broken.append(Broken(self.name, labels, fact.what, fact.span))

    # --- verification

    def groups(self) -> Iterator[Group]:
        """Yield the candidate groups that pass verification."""
        classes: dict[int, list[int]] = {}
        for i, label in enumerate(self.label):
            classes.setdefault(label, []).append(i)
        symmetric: list[Group] = []
        violation: Fact | None = None
        for members in classes.values():
            if len(members) > 1:
                moved = self.find_violation(_exchange(members)) or (
                    self.find_violation(_rotate(members, 1)) if len(members) > 2 else None
                )
                if moved is None:
                    symmetric.append(Group(self.name, tuple(self.parts[i] for i in members)))
                else:
                    violation = violation or moved
        yield from symmetric
        step = self._rotation() if not symmetric and self.same_shape else 0
        if step:
            yield Group(self.name, tuple(self.parts), step)
        if violation is not None:
            left = f" leaves rotations by {step} only" if step else ""
            self.broken.append(Broken(self.name, (), f"{violation.what}{left}", violation.span))

    def _rotation(self) -> int:
        """Return the smallest rotation step that is a symmetry, or 0."""
        n = len(self.parts)
        return next(
            (
                d
                for d in range(1, n)
                if n % d == 0 and self.find_violation(_rotate(range(n), d)) is None
            ),
            0,
        )

    def find_violation(self, image: Mapping[int, int]) -> Fact | None:
        """Return a fact that a permutation fails to preserve, or None for a symmetry."""
        listed = {i: tuple(self.parts[i].names()) for i in image.values()}
        names = {n: listed[image[i]][k] for n, (i, k) in self._slots() if i in image}

        def naming(name: Name) -> Hashable:
            return names.get(name, name)

        touched = [f for f in self.all if any(n in names for n in leaves(f.tree))]
        remaining = Counter(self.keys.key(f.tree, lambda n: n) for f in touched)
        for fact in touched:
            key = self.keys.key(fact.tree, naming)
            remaining[key] -= 1
            if remaining[key] < 0:
                return fact
        return None

    def _slots(self) -> Iterable[tuple[Name, tuple[int, int]]]:
        for i, part in enumerate(self.parts):
            yield from ((n, (i, k)) for k, n in enumerate(part.names()))


def _exchange(members: Sequence[int]) -> dict[int, int]:
    return {members[0]: members[1], members[1]: members[0]}


def _rotate(members: Sequence[int], step: int) -> dict[int, int]:
    return {m: members[(k + step) % len(members)] for k, m in enumerate(members)}


def _difference(one: Signature, other: Signature) -> Fact:
    """Return a fact that has no counterpart in the other signature."""
    for left, right in ((one, other), (other, one)):
        counts = Counter(k for k, _ in right)
        for key, fact in left:
            counts[key] -= 1
            if counts[key] < 0:
                return fact
    raise AssertionError("two signatures that differ have no difference")
