"""The arcs between the nodes of an overview, with their weights and indices as written."""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from itertools import chain
from typing import Final, Literal, NamedTuple

from spn.core.expr.nodes import BinaryOp
from spn.core.grouping import index_items
from spn.core.net.model import FLUSH, INPUT, OUTPUT, ArcKind
from spn.lang.scope import Kind
from spn.lang.source.outline import Block, Connection, Index, Key, Reference, Wiring
from spn.lang.source.write import write
from spn.lang.syntax import ast
from spn.viz.diagram.model import OR, Line
from spn.viz.diagram.overview import NodeGroup
from spn.viz.diagram.wording import CAPTION_LENGTH, Wording

MAX_DEGREE: Final = 4  # At a place with more arcs, tests and inhibitors become conditions.


class _Qualifier(NamedTuple):
    """Says which copies an arc connects: ``[k − 1]``, ``forward[1]``, ``all i`` and so on."""

    kind: Literal["index", "copy", "all", "any", "range", "condition"]
    text: str


class Arcs:
    """Decides how each arc and reset is shown.

    Attributes
    ----------
    lines : tuple of Line
        Those that are drawn.
    notes : dict
        For each group, the texts that stand for the others, and the statement behind each text.
    """

    def __init__(self, wording: Wording) -> None:
        self.wording = wording
        self.overview = wording.overview
        self.outline = wording.outline
        self.number = index_items(self.overview.groups)
        self.notes = defaultdict[NodeGroup, list[tuple[str, Wiring]]](list)
        self._undrawn = list(self.outline.connections)
        resets = list(self._list_resets())  # first, because a region can replace a flush arc
        self.lines = (*self._list_arcs(), *resets)
        self._note_loops()

    def _list_arcs(self) -> Iterator[Line]:
        """Yield the arcs between different nodes. Equal arcs into a box are drawn as one."""
        group_of = self.overview.group_of
        outer = [c for c in self._undrawn if len({group_of[k] for k in c.ends}) == 2]
        degrees = Counter(c.place.key for c in outer)
        ports = Counter(group_of[key] for key in degrees)
        choices = Counter(id(c.wiring) for c in self.outline.connections if c.arc.choice)
        bundles = defaultdict(list)
        for number, connection in enumerate(outer):
            kind = connection.arc.kind
            place = group_of[connection.place.key]
            transition = group_of[connection.wiring.transition.key]
            is_far = self.overview.is_in_plate(place) != self.overview.is_in_plate(transition)
            is_crowded = degrees[connection.place.key] > MAX_DEGREE or not place.is_place
            is_test = kind in (ArcKind.TEST, ArcKind.INHIBITOR)
            if self.wording.is_arranged and is_test and (is_far or is_crowded):
                self.notes[transition].append((self._format_test(connection), connection.wiring))
                continue
            tail, head = (group_of[end] for end in connection.ends)
            label = self._label_arc(connection, ports[place])
            if connection.arc.choice and choices[id(connection.wiring)] > 1:
                label = f"{OR} {label}".rstrip()
            style = INPUT if kind is OUTPUT else kind
            bundles[tail, head, style, label, number if place.is_place else -1].append(connection)
        for (_, _, _, label, _), connections in bundles.items():
            wiring, arc, end = connections[0]
            yield Line(
                arc.kind,
                self.number[group_of[wiring.transition.key]],
                self.number[group_of[end.key]],
                "\n".join(self.wording.fit(label, CAPTION_LENGTH)),
                is_added=any(self.wording.is_added_wiring(c.wiring) for c in connections),
                is_alternative=bool(arc.choice and label),
            )

    def _note_loops(self) -> None:
        """List the arcs that a ``join`` adds within one box, such as those between its copies."""
        for connection in self._undrawn:
            wiring, arc, _ = connection
            tail, head = (self.overview.group_of[end] for end in connection.ends)
            join = wiring.statement
            if tail is not head or not isinstance(join, ast.Join) or wiring.block.instance.key.path:
                continue
            is_between_copies = any(q.kind in ("index", "copy") for q in self._relate(connection))
            if is_between_copies or self.outline.is_own(join):
                names = [write(arc), self.wording.format(join.transition)]
                if arc.kind is OUTPUT:
                    names.reverse()
                self.notes[tail].append((" → ".join(names), wiring))

    def _format_weight(self, connection: Connection) -> str:
        if not connection.arc.factors:
            return ""
        product, *factors = connection.arc.factors
        for factor in factors:
            product = ast.Binary(BinaryOp.MUL, product, factor, factor.span)
        weight = self.wording.spell(product, connection.wiring.block)
        return "" if weight == "1" else weight

    def _format_test(self, connection: Connection) -> str:
        """Write a test or inhibitor arc as a condition, such as ``[#open ≥ 1]``."""
        weight = self._format_weight(connection)
        if connection.arc.kind is ArcKind.TEST:
            relation = f"≥ {weight or 1}"
        else:
            relation = f"< {weight}" if weight else "= 0"
        name = self.wording.format_path(connection.place.key)
        qualifiers = list(self._relate(connection))
        if qualifiers and qualifiers[0].kind == "index":
            name += qualifiers.pop(0).text
        scope = ", ".join(q.text for q in qualifiers)
        if qualifiers and qualifiers[0].kind != "condition":
            scope = f"for {scope}"
        return f"[#{name} {relation}] {scope}".rstrip()

    def _label_arc(self, connection: Connection, ports: int) -> str:
        """Give the weight and the copies, and which of the `ports` of a shared box is meant."""
        weight = self._format_weight(connection)
        box = self.overview.group_of[connection.place.key]
        if ports > 2 and not self.overview.is_in_plate(box):
            weight = f"{weight} {connection.place.key.path[-1]}".strip()
        copies = (q.text for q in self._relate(connection))
        return ", ".join(dict.fromkeys(filter(None, [weight, *copies])))

    def _relate(self, connection: Connection) -> Iterator[_Qualifier]:
        """Say which copies an arc connects, unless they are those with the same indices."""
        wiring = connection.wiring
        boxes = [self.overview.group_of[end] for end in connection.ends]
        is_inner = all(len(box.parts) > 1 and self.overview.is_in_plate(box) for box in boxes)
        is_inner &= any(map(self.wording.is_computation, boxes))
        for qualifier in self._describe_end(connection.place, wiring, is_inner):
            if qualifier.kind == "all" and connection.arc.choice:
                yield _Qualifier("any", qualifier.text.replace("all", "any", 1))
            else:
                yield qualifier
        for qualifier in self._describe_end(wiring.transition, wiring, is_inner):
            if qualifier.kind != "all":
                yield qualifier
        # Many workers meet at one transition, or in one box that waits for them.
        in_transition = chain.from_iterable(wiring.transition.indices)
        variables = {name for index in in_transition for name in ast.names(index.expression)}
        for slot, index in self._pair_indices(connection.place, is_inner):
            if not index.bounds or index.expression in variables:
                continue
            if index.bounds == slot.bounds:
                yield self._describe_all(index)
            else:
                yield _Qualifier("range", self.wording.format_range(index))
        if self.overview.plate and self._is_barrier(connection.place.key):
            yield self._describe_all(self.overview.plate)
        if not is_inner:
            yield from self._describe_limits(wiring, connection.place.key)

    def _describe_all(self, index: Index) -> _Qualifier:
        return _Qualifier("all", f"all {self.wording.format(index.expression)}")

    def _is_barrier(self, place: Key) -> bool:
        """Return whether a shared box uses this place of all workers at once."""
        box = self.overview.group_of[place]
        position = self.overview.find_plate_index(place)
        if position is None or self.overview.is_in_plate(box):
            return False
        return any(
            c.place.key == place and self.overview.find_plate_index(key) is None
            for c in self.outline.connections
            if (key := c.wiring.transition.key) in box.parts and not c.arc.choice
        )

    def _pair_indices(self, end: Reference, is_inner: bool) -> list[tuple[Index, Index]]:
        """Return the declared and the written indices that can be seen from outside a box."""
        group = self.overview.group_of[end.key]
        depth = len(end.key.path)
        if group.titles[0].kind is Kind.INSTANCE:
            depth = len(group.titles[0].path)
        elif end.key not in group.titles or is_inner:
            depth = max(1, depth - 1)
        declared = chain.from_iterable(self.outline[end.key].reference.indices[:depth])
        written = chain.from_iterable(end.indices[:depth])
        pairs = zip(declared, written, strict=True)
        return [
            (slot, index) for slot, index in pairs if slot.varies or self.wording.is_plate(slot)
        ]

    def _describe_end(self, end: Reference, wiring: Wiring, is_inner: bool) -> Iterator[_Qualifier]:
        """Yield ``[k − 1]`` for another copy of a place, ``forward[1]`` or ``all i``."""
        indices = []
        wildcards = []
        differs = False
        ranges = [loop.bounds for loop in wiring.block.loops.values()]
        ranges += [index.bounds for index in chain(*wiring.block.instance.indices)]
        for slot, index in self._pair_indices(end, is_inner):
            is_same = index.expression == slot.expression
            if index.bounds and index.bounds == slot.bounds:  # The variable may have another name.
                is_same |= ranges.count(index.bounds) <= 1
            if isinstance(index.expression, ast.Star):
                wildcards.append(self._describe_all(slot))
            elif not (is_same and self.wording.is_plate(slot)):
                indices.append(self.wording.format(index.expression))
                differs |= not is_same
        if differs:
            name = self.wording.format_path(end.key) if end.key.kind is Kind.TRANSITION else ""
            yield _Qualifier("copy" if name else "index", f"{name}[{', '.join(indices)}]")
        yield from wildcards

    def list_restrictions(self, wiring: Wiring) -> Iterator[str]:
        """Say for which copies a statement applies, if its nodes do not already show that."""
        copies = self._describe_end(wiring.transition, wiring, is_inner=False)
        yield from (f"for {q.text}" for q in copies if q.kind != "all")
        yield from (q.text for q in self._describe_limits(wiring))

    def _describe_limits(self, wiring: Wiring, *others: Key) -> Iterator[_Qualifier]:
        """Yield the conditions and ranges of a statement that its transition and `others` lack."""
        keys = (wiring.transition.key, *others)
        known = [condition for key in keys for condition in self.outline.list_conditions(key)]
        if conditions := [c for c in wiring.block.conditions if c not in known]:
            yield _Qualifier("condition", self.wording.format_condition(conditions))
        ranges = {i.bounds for key in keys for i in chain(*self.outline[key].reference.indices)}
        for slot, index in self._pair_indices(wiring.transition, is_inner=False):
            if self.wording.is_plate(slot) and index.bounds and index.bounds not in ranges:
                yield _Qualifier("range", self.wording.format_range(index))

    def _list_resets(self) -> Iterator[Line]:
        """Yield one arc for each reset of a stretch of the cycle. Other resets become notes."""
        stretches: list[list[NodeGroup]] = []
        for group in self.number:
            for wiring in self.wording.list_wirings(group):
                names = [n for c in wiring.statement.clauses if c.word == "resets" for n in c.names]
                targets = {n: found for n in names if (found := self._list_reset(n, wiring.block))}
                reset = {self.overview.group_of[key] for key in chain(*targets.values())}
                if not reset or (reset == {group} and len(group.parts) > 1):
                    continue
                remarks = list(self.list_restrictions(wiring))
                stretch = [other for other in self.overview.cycle if other in reset]
                overlaps = any(other != stretch and reset & set(other) for other in stretches)
                if overlaps or not self._is_region(group, reset, list(targets), wiring.block):
                    listed = ", ".join(self.wording.format(name) for name in targets)
                    self.notes[group].append((" ".join(["resets", listed, *remarks]), wiring))
                    continue
                stretches.append(stretch)
                if self.overview.plate and not self.overview.is_in_plate(group):
                    remarks.insert(0, self._describe_all(self.overview.plate).text)
                emptied = [*stretch, *self._take_flushed(wiring, stretch[-1])]
                region = tuple(self.number[other] for other in emptied)
                label = " ".join(["resets", *remarks])
                is_added = self.wording.is_added_wiring(wiring)
                yield Line(FLUSH, self.number[group], region[-1], label, region, is_added)

    def _take_flushed(self, wiring: Wiring, last: NodeGroup) -> list[NodeGroup]:
        """Extend a region by the next place of the cycle, if flushing that place also resets it."""
        cycle = self.overview.cycle
        if last is cycle[-1] or self.overview.is_marked(place := cycle[cycle.index(last) + 1]):
            return []
        for c in self._undrawn:
            is_flush = c.wiring is wiring and c.arc.kind is FLUSH and [c.place.key] == place.parts
            if is_flush and all(q.kind == "all" for q in self._relate(c)):
                self._undrawn = [other for other in self._undrawn if other is not c]
                return [place]
        return []

    def _list_reset(self, name: ast.Name, block: Block) -> list[Key]:
        """Return the places of an instance that is reset, or else the transition."""
        if block.scope.names_instance(name):
            path = block.resolve(Kind.INSTANCE, name).key.path
            return [key for key in self.outline.list_keys(Kind.PLACE) if key.path[:-1] == path]
        key = block.resolve(Kind.TRANSITION, name).key
        return [key] if key in self.outline.declarations else []

    def _is_region(
        self, transition: NodeGroup, reset: set[NodeGroup], names: Sequence[ast.Name], block: Block
    ) -> bool:
        """Check that the nodes are adjacent on the cycle, and no particular copies are reset."""
        cycle = self.overview.cycle
        if not self.wording.is_arranged or transition in cycle or not reset.issubset(cycle):
            return False
        if not all(map(block.scope.names_instance, names)):
            return False
        is_shared = not self.overview.is_in_plate(transition)
        for name in names:
            instance = block.resolve(Kind.INSTANCE, name)
            in_plate = self.overview.find_plate_index(instance.key)
            for position, index in enumerate(chain(*instance.indices)):
                is_all = isinstance(index.expression, ast.Star)
                if position == in_plate and not is_shared:
                    is_all = False
                if not (is_all or self.wording.is_plate(index)):
                    return False
        positions = sorted(map(cycle.index, reset))
        between = cycle[positions[0] : positions[-1]]
        return all(group in reset or group.parts[0].kind is Kind.TRANSITION for group in between)
