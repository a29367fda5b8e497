"""Symmetry reduction by counters where possible, and by canonical markings otherwise."""

from __future__ import annotations

import math
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from spn.core import budget
from spn.core.arrays import Ints
from spn.core.immutable import immutable
from spn.core.measure import Reward, RunningClocks, TimeAverage
from spn.core.net.model import Immediate, Marking, Net, Timed, place_index
from spn.core.net.phase_expansion import Expansion, running_clocks
from spn.structural.replicas.counts import Folded, NotFoldableError, Terms, fold_replicas
from spn.structural.replicas.groups import Group, Part, invariant
from spn.structural.replicas.orbits import canonical


@immutable()
class Step:
    """A group and the result of folding it."""

    group: Group
    folded: Folded


@immutable()
class Reduction:
    """A reduced exponential net and its relation to the original.

    Attributes
    ----------
    terms : mapping
        Each original reward as a weighted sum of rewards of ``net``.
    averaged : frozenset
        Per-replica rewards that were replaced with their mean over all replicas.
    canonical : callable or None
        Canonicalisation to apply during exploration.
    steps, orbits : tuple
        The folded groups, in order, and the groups handled by canonicalisation.
    notes : tuple of str
        Reasons why groups could not be folded.
    """

    net: Net
    terms: Mapping[Reward, Terms]
    averaged: frozenset[Reward]
    canonical: Callable[[Ints], Ints] | None
    steps: tuple[Step, ...]
    orbits: tuple[Group, ...]
    notes: tuple[str, ...] = ()


def reduction(
    net: Net, expansion: Expansion, groups: Sequence[Group], rewards: Iterable[Reward]
) -> Reduction:
    """Reduce the phase-type expansion of a net by the net's symmetry groups.

    ``rewards`` refer to the expansion, except that running clocks refer to the original net.
    """
    work = _Reducer(expansion, groups)
    foldable = {p: _of_counts(p, net) if groups else p for p in rewards}
    work.terms = {q: ((1.0, q),) for q in dict.fromkeys(foldable.values())}
    for k in range(len(work.groups)):
        budget.spend(50 * len(net.transitions))
        work.fold(k)
    left = [g for g in work.groups if g is not None]
    terms, averaged = _orbit_means(work.terms, left)
    return Reduction(
        net=work.net,
        terms={p: terms[q] for p, q in foldable.items()},
        averaged=frozenset(p for p, q in foldable.items() if q in work.averaged or q in averaged),
        canonical=canonical(work.net, left) if left else None,
        steps=tuple(work.steps),
        orbits=tuple(left),
        notes=tuple(work.notes),
    )


def _of_counts(p: Reward, net: Net) -> Reward:
    """Rewrite a running-clocks reward as a time average, which can be folded."""
    if isinstance(p, RunningClocks):
        t = next(t for t in net.transitions if t.name == p.transition)
        assert isinstance(t, Timed)
        return TimeAverage(running_clocks(t, net))
    return p


class _Reducer:
    """A partly folded net; groups are set to None once folded or dropped."""

    def __init__(self, expansion: Expansion, groups: Sequence[Group]) -> None:
        self.net = expansion.net
        self.groups: list[Group | None] = [
            _extend_group(g, expansion) for g in sorted(groups, key=_size)
        ]
        self.terms: dict[Reward, Terms] = {}
        self.averaged: set[Reward] = set()
        self.steps: list[Step] = []
        self.notes: list[str] = []
        self.changed: set[int] = set()
        self.late = frozenset(
            t.name
            for t in self.net.transitions
            if isinstance(t, Immediate) and t.name in expansion.owner
        )

    def fold(self, k: int) -> None:
        """Try to fold group ``k``, and substitute its counters in the enclosing groups."""
        group = self.groups[k]
        if group is None:
            return
        if k in self.changed and not (_same_shape(group) and invariant(self.net, group)):
            self.groups[k] = None  # the members were folded in different ways
            return
        if group.step:
            return
        try:
            folding = fold_replicas(
                self.net,
                group,
                dict.fromkeys(q for terms in self.terms.values() for _, q in terms),
                self.late,
            )
        except NotFoldableError as reason:
            self.notes.append(f"{group.family} is not counted, its markings are sorted: {reason}")
            return
        self.net = folding.net
        for p, terms in self.terms.items():
            new = tuple((f * g, r) for f, q in terms for g, r in folding.terms[q])
            if any(g != 1.0 for _, q in terms for g, _ in folding.terms[q]):
                self.averaged.add(p)
            self.terms[p] = new
        self.steps.append(Step(group, folding))
        self.groups[k] = None
        names = {n for part in group.parts for n in part.names()}
        for j, other in enumerate(self.groups):
            if other is not None and j > k:
                self._replace(j, other, names, folding)
            elif other is not None and any(names.intersection(p.names()) for p in other.parts):
                self.groups[j] = None  # It was left for sorting, but some of its nodes are gone.

    def _replace(self, j: int, other: Group, names: set[tuple[str, str]], folding: Folded) -> None:
        parts = []
        for part in other.parts:
            if not any(n in names for n in part.names()):
                parts.append(part)
                continue
            self.changed.add(j)
            parts.append(
                Part(
                    part.label,
                    (*(p for p in part.places if ("place", p) not in names), *folding.places),
                    tuple(p for p in part.links if ("link", p) not in names),
                    (
                        *(t for t in part.transitions if ("transition", t) not in names),
                        *folding.transitions,
                    ),
                )
            )
        self.groups[j] = replace(other, parts=tuple(parts))


def _size(g: Group) -> int:
    return len(g.parts[0].places) + len(g.parts[0].transitions) + len(g.parts[0].links)


def _same_shape(g: Group) -> bool:
    return len({(len(p.places), len(p.links), len(p.transitions)) for p in g.parts}) == 1


def _extend_group(g: Group, expansion: Expansion) -> Group | None:
    """Add the nodes created by phase expansion to the members of a group."""
    places: dict[str, list[str]] = {}
    transitions: dict[str, list[str]] = {}
    for p in expansion.net.places:
        if p.name in expansion.owner:
            places.setdefault(expansion.owner[p.name], []).append(p.name)
    present = {t.name for t in expansion.net.transitions}
    for t in expansion.net.transitions:
        transitions.setdefault(expansion.owner.get(t.name, t.name), []).append(t.name)
    parts = tuple(
        Part(
            part.label,
            (*part.places, *(p for t in part.transitions for p in places.get(t, ()))),
            part.links,
            tuple(u for t in part.transitions for u in transitions.get(t, ()) if u in present),
        )
        for part in g.parts
    )
    extended = replace(g, parts=parts)
    return extended if _same_shape(extended) else None


# --- canonical markings ---------------------------------------------------------------------------


def _orbit_means(
    terms: Mapping[Reward, Terms], groups: Sequence[Group]
) -> tuple[dict[Reward, Terms], set[Reward]]:
    """Replace each reward with its mean over its orbit, as canonical markings require."""
    if not groups:
        return dict(terms), set()
    from spn.structural.replicas.images import images

    result: dict[Reward, Terms] = {}
    averaged: set[Reward] = set()
    orbits: dict[Reward, tuple[Reward, ...]] = {}
    for p, weighted in terms.items():
        budget.spend(20 * len(weighted))
        new: list[tuple[float, Reward]] = []
        for f, q in weighted:
            if q not in orbits:  # The members of an orbit share it.
                members = images(q, groups)
                orbits |= dict.fromkeys(members, members)
            orbit = orbits[q]
            new += [(f / len(orbit), r) for r in orbit]
            if len(orbit) > 1:
                averaged.add(p)
        result[p] = tuple(new)
    return result, averaged


# --- back to the net before -----------------------------------------------------------------------


def unfolded(r: Reduction, original: Net, marking: Marking) -> dict[str, int]:
    """Return the non-empty places of one original marking that a reduced one represents."""
    held = {p.name: k for p, k in zip(r.net.places, marking, strict=True)}
    for step in reversed(r.steps):
        members = iter(step.group.parts)
        for name, state in zip(step.folded.places, step.folded.states, strict=True):
            for _ in range(held.pop(name)):
                held.update(zip(next(members).places, state, strict=True))
    return {p.name: held[p.name] for p in original.places if held.get(p.name)}


def marking_keys(r: Reduction, original: Net, markings: Ints) -> Iterator[frozenset[object]]:
    """Yield a key per reduced marking that ignores clock phases and replica identities."""
    own = {p.name for p in original.places}
    local = {
        name: (step.group.parts[0].places, state)
        for step in r.steps
        for name, state in zip(step.folded.places, step.folded.states, strict=True)
    }

    def held(places: Sequence[str], tokens: Sequence[int]) -> frozenset[object]:
        counts: Counter[object] = Counter()
        for p, k in zip(places, tokens, strict=True):
            if k and (p in own or p in local):
                counts[held(*local[p]) if p in local else p] += k
        return frozenset(counts.items())

    names = [p.name for p in r.net.places]
    return (held(names, row) for row in markings.tolist())


def stands_for(r: Reduction, markings: Ints) -> int:
    """Count the original markings represented; return 0 unless exactly one group is folded."""
    index = place_index(r.net)
    counters = [[index[p] for p in step.folded.places if p in index] for step in r.steps]
    if len(r.steps) != 1:
        return 0
    n = len(r.steps[0].group.parts)
    factorial = [math.factorial(k) for k in range(n + 1)]
    total = 0
    for row in markings[:, counters[0]].tolist():
        denominator = 1
        for k in row:
            denominator *= factorial[k]
        total += factorial[n] // denominator
    return total


def describe_reduction(r: Reduction) -> list[str]:
    """Describe the reductions applied, one line each."""
    lines = []
    alike: dict[tuple[str, int, int], list[str]] = {}
    for step in r.steps:
        key = (
            re.sub(r"\[[^]]*\]", "[]", step.group.family),
            len(step.group.parts),
            len(step.folded.states),
        )
        alike.setdefault(key, []).append(step.group.family)
    for (_, n, k), families in alike.items():
        most = math.comb(n + k - 1, k - 1)
        what = f"{n} interchangeable replicas of {k} local states"
        who = (
            families[0]
            if len(families) == 1
            else f"{families[0]} and {len(families) - 1} more like it"
        )
        lines.append(
            f"{who}: {what} are counted, {most:,} combinations at most instead of {_power(k, n)}"
        )
    for g in r.orbits:
        how = (
            f"rotations of its {len(g.parts)} members by {g.step}"
            if g.step
            else f"permutations of its {len(g.parts)} members"
        )
        lines.append(f"{g.family}: markings that {how} map to one another are one state")
    return lines


def _power(k: int, n: int) -> str:
    return f"{k**n:,}" if n * math.log10(max(k, 2)) < 12 else f"{k}^{n}"
