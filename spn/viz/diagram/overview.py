"""Which declarations an overview draws as one node, and which nodes form the worker's cycle.

The *worker* is the instance that contains the role ``compute``, or else the first array of
instances. Its steps in series are fused, and every other instance is closed into one box. The
*plate* consists of the nodes of which each worker has its own copy. In a net without instances,
nothing is fused.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import chain, islice
from typing import Final

from spn.core.errors import ModelError, make_error, suggest
from spn.core.net.model import INPUT, OUTPUT
from spn.lang.scope import Kind
from spn.lang.source.outline import Index, Key, Outline, Path
from spn.lang.syntax import ast
from spn.viz.diagram.model import find_arrivals

ALL: Final = "all"  # opens every instance
MAX_NODES: Final = 32  # A larger diagram is laid out in layers, and not around its cycle.
MAX_LAYERED: Final = 10  # A larger flat net may be too wide with a column for each step.
MAX_FLAT_CYCLE: Final = 5  # Without a plate, the rest of the cycle returns below.
MAX_CYCLE: Final = 9  # nodes that fit side by side on a page
MAX_TITLES: Final = 3  # names in one box
MAX_PATHS: Final = 5_000  # that are compared to find the cycle


@dataclass(eq=False)
class NodeGroup:
    """Declarations that are drawn as one node, and the `titles` that it is named after."""

    parts: list[Key]
    titles: list[Key]
    # Dictionaries serve as ordered sets, so that the result is reproducible.
    successors: dict[NodeGroup, None] = field(default_factory=dict, repr=False)
    predecessors: dict[NodeGroup, None] = field(default_factory=dict, repr=False)

    @property
    def is_place(self) -> bool:
        """Whether it contains no transition."""
        return all(key.kind is Kind.PLACE for key in self.parts)


class Overview:
    """A partition of an outline. The instances or components named in `opened` keep all their nodes.

    Attributes
    ----------
    group_of : dict
        The group of each place and transition.
    work : Key or None
        The transition in which a worker computes.
    worker : tuple of str
        The path of the worker's instance, or ().
    plate : Index or None
        The index that numbers the workers.
    is_full : bool
        Whether every declaration is drawn on its own.
    arrivals : list of Key
        The transitions at which jobs enter, if the net is drawn as an open one.
    cycle : list of NodeGroup
        The nodes of the plate that a worker passes in one step, in order.
        Empty if the net is to be laid out in layers.
    """

    def __init__(self, outline: Outline, opened: Collection[str] = ()) -> None:
        self.outline = outline
        self.keys = outline.list_keys(Kind.PLACE, Kind.TRANSITION)
        self.opened = _find_opened(outline, opened)
        self.work, self.plate = _find_work(outline)
        self.worker = self.work.path[:-1] if self.work else ()
        self.group_of = {key: NodeGroup([key], [key]) for key in self.keys}
        for connection in outline.connections:
            _connect(*(self.group_of[end] for end in connection.ends))
        self._choosers = {c.wiring.transition.key for c in outline.connections if c.arc.choice}
        is_flat = all(len(key.path) == 1 for key in self.keys)
        self.is_full = ALL in opened or (is_flat and not self.plate)
        self.arrivals = []
        if not outline.roles["compute"]:  # The failures of a worker also come from nowhere.
            self.arrivals = find_arrivals(
                (wiring.transition.key, arc.kind, (place, arc.factors))
                for wiring, arc, place in outline.connections
            )
        self.cycle: list[NodeGroup] = []
        if self.is_full:
            if ALL not in opened and MAX_LAYERED < len(self.keys) <= MAX_NODES:
                self.cycle = self._find_cycle()
            return
        if is_flat:
            self.cycle = self._find_cycle()
            return
        self._close_instances()
        self._hide_places()
        while self._fuse_inner_steps():
            self._hide_places()
        if len(self.groups) > MAX_NODES:
            self._fuse_named_steps(self.groups, 0)
        self._fuse_named_steps(self._find_cycle(), MAX_CYCLE)
        self.cycle = self._find_cycle()

    @property
    def groups(self) -> list[NodeGroup]:
        """All groups, in source order."""
        return list(dict.fromkeys(self.group_of.values()))

    def find_plate_index(self, key: Key) -> int | None:
        """Return which of a declaration's indices numbers the workers, if any does."""
        indices = chain.from_iterable(self.outline[key].reference.indices)
        for position, index in enumerate(indices):
            if self.plate and index.bounds == self.plate.bounds:
                return position
        return None

    def is_in_plate(self, group: NodeGroup) -> bool:
        """Return whether each worker has its own copy of a group."""
        return self.find_plate_index(group.titles[0]) is not None

    def has_role(self, group: NodeGroup, role: str) -> bool:
        """Return whether a part of a group has a role."""
        kind = Kind.PLACE if role == "gradient" else Kind.TRANSITION
        return any(Key(kind, path) in group.parts for path in self.outline.roles[role])

    def list_timed(self, group: NodeGroup) -> list[Key]:
        """Return the timed transitions of a group."""
        return [key for key in group.parts if _is_timed(self.outline, key)]

    def is_marked(self, group: NodeGroup) -> bool:
        """Return whether a group is a place that starts with tokens."""
        _, place, block, _ = self.outline[group.parts[0]]
        if not group.is_place or not isinstance(place, ast.Place) or not place.initial:
            return False
        return bool(block.find_value(place.initial) != 0)

    # --- closing and fusing

    def _merge(self, group: NodeGroup, other: NodeGroup) -> None:
        group.parts += other.parts
        self.group_of.update(dict.fromkeys(other.parts, group))
        for successor in list(other.successors):
            del successor.predecessors[other]
            _connect(group, successor)
        for predecessor in list(other.predecessors):
            del predecessor.successors[other]
            _connect(predecessor, group)

    def _close_instances(self) -> None:
        contents = defaultdict(list)
        for key in self.keys:
            for depth in range(1, len(key.path)):
                instance = key.path[:depth]
                if instance not in self.opened and instance != self.worker[:depth]:
                    contents[instance].append(self.group_of[key])
                    break
        for instance, (box, *others) in contents.items():
            if others and all(group.is_place for group in (box, *others)):
                continue
            box.titles = [Key(Kind.INSTANCE, instance)]
            for other in others:
                self._merge(box, other)

    def _is_detail(self, group: NodeGroup) -> bool:
        """Return whether a node comes from an import, and need not be seen on its own."""
        title = group.titles[0]
        if title.path[:-1] in self.opened or self.outline.is_own(self.outline[title].statement):
            return False
        if self.worker and title.path[:-1] == self.worker:
            return not (self.is_marked(group) or self.has_role(group, "gradient"))
        if group.is_place:
            return False
        return title.kind is Kind.INSTANCE or not self.list_timed(group)

    def _hide_places(self) -> None:
        """Move a component's place into a box if it adds nothing to the arcs of that box."""
        for place in self.groups:
            instance = place.parts[0].path[:-1]
            if not place.is_place or not instance or instance in self.opened:
                continue
            writers = list(place.predecessors)
            readers = list(place.successors)
            owners = [group for group in writers if group in readers]
            is_private = len(writers) == len(readers) == 1
            if self._is_detail(place):
                if is_private and readers[0] in writers[0].successors:
                    owners = writers
            elif not is_private or self.is_marked(place) or self.is_in_plate(writers[0]):
                continue
            elif writers[0].titles[0].kind is not Kind.INSTANCE:
                continue  # Otherwise it only orders the copies of a shared box.
            if owners:
                self._merge(owners[0], place)

    def _list_next(self, group: NodeGroup, *, backwards: bool = False) -> list[NodeGroup]:
        """Return the neighbours on one side, looking through places that only pass tokens on."""
        found: list[NodeGroup] = []
        for other in group.predecessors if backwards else group.successors:
            if _is_passage(other) and self._is_detail(other):
                found += other.predecessors if backwards else other.successors
            else:
                found.append(other)
        return found

    def _fuse_inner_steps(self) -> bool:
        """Fuse one pair of imported steps in series, and return whether there was one."""
        steps = dict.fromkeys(g for g in self.groups if not g.is_place and self._is_detail(g))
        for first in steps:
            for second in self._list_next(first):
                if second in steps and second is not first and self._are_in_series(first, second):
                    timed = [group for group in (first, second) if self.list_timed(group)]
                    first.titles = [
                        key for group in timed or (first, second) for key in group.titles
                    ]
                    self._merge(first, second)
                    return True
        return False

    def _are_in_series(self, first: NodeGroup, second: NodeGroup) -> bool:
        """Check that a box of both has no arc in its middle, unless the order implies that arc."""
        if not self._have_same_copies(first, second) or not self._choosers.isdisjoint(second.parts):
            return False
        awaited = {first, *self._list_next(first, backwards=True)}
        if not awaited.issuperset(self._list_next(second, backwards=True)):
            return False
        titles = first.titles + second.titles
        if not self.list_timed(second):
            return second.titles[0].kind is not Kind.INSTANCE
        has_name = self.list_timed(first) or titles[0].kind is Kind.INSTANCE
        if has_name and (len(titles) > MAX_TITLES or Kind.INSTANCE in (key.kind for key in titles)):
            return False
        return {second, *self._list_next(second)}.issuperset(self._list_next(first))

    def _have_same_copies(self, first: NodeGroup, second: NodeGroup) -> bool:
        one, other = (self.outline.list_conditions(group.titles[0]) for group in (first, second))
        return one == other and self.is_in_plate(first) == self.is_in_plate(second)

    def _fuse_named_steps(self, groups: list[NodeGroup], limit: int) -> None:
        """Fuse further steps in series, immediate ones first, until `limit` of the groups are left."""

        def count_timed(place: NodeGroup) -> int:
            return sum(len(self.list_timed(g)) for g in (*place.predecessors, *place.successors))

        plain = defaultdict[Key, bool](lambda: True)
        for _, arc, end in self.outline.connections:
            is_own_copy = end == self.outline[end.key].reference
            plain[end.key] &= is_own_copy and arc.kind in (INPUT, OUTPUT) and not arc.factors
        excess = len(groups) - limit
        for place in sorted(filter(_is_passage, groups), key=count_timed):
            (first,) = place.predecessors
            (second,) = place.successors
            titles = first.titles + second.titles
            if excess <= 0 or self.is_marked(place) or not plain[place.parts[0]]:
                continue
            if any(key.kind is Kind.INSTANCE or key.path[:-1] in self.opened for key in titles):
                continue
            if first is second or len(titles) > MAX_TITLES:
                continue
            is_series = len(first.successors) == len(second.predecessors) == 1
            if is_series and self._have_same_copies(first, second):
                first.titles = titles
                self._merge(first, place)
                self._merge(first, second)
                excess -= 2

    # --- the cycle

    def _find_cycle(self) -> list[NodeGroup]:
        """Return the worker's own nodes on the best path from a marked place, closed if possible."""
        own = [g for g in self.groups if self.is_in_plate(g) or not self.plate]
        starts = [group for group in self.groups if self.is_marked(group)] or own[:1]
        scores = {group: self._score(group) for group in self.groups}
        computing = {group for group in own if self.work in group.parts}
        flows = defaultdict[NodeGroup, dict[NodeGroup, None]](dict)
        for connection in self.outline.connections:
            if connection.arc.kind in (INPUT, OUTPUT):
                tail, head = (self.group_of[end] for end in connection.ends)
                flows[tail][head] = None

        def rate(path: list[NodeGroup]) -> tuple[int, ...]:
            computes = not computing.isdisjoint(path)
            is_inner = path[0].parts[0].path[:-1] == self.worker
            is_closed = path[0] in flows[path[-1]]
            return computes, is_inner, path[0] in own, is_closed, sum(scores[g] for g in path[1:])

        quota = MAX_PATHS // max(1, len(starts)) + 1
        paths = (path for start in starts for path in islice(_list_paths(start, flows), quota))
        cycle = [group for group in max(paths, key=rate, default=[]) if group in own] or own[:1]
        return cycle if self.plate else cycle[:MAX_FLAT_CYCLE]

    def _score(self, group: NodeGroup) -> int:
        """Rate a node as a part of the cycle. A worker's token visits few shared or marked places."""
        is_ordering = group.is_place and group.titles[0].kind is Kind.INSTANCE
        if self.is_marked(group) or is_ordering or self.has_role(group, "fault"):
            return -6
        if self.plate and not self.is_in_plate(group):
            return -3
        return 1


def _list_paths(
    start: NodeGroup, flows: Mapping[NodeGroup, dict[NodeGroup, None]]
) -> Iterator[list[NodeGroup]]:
    stack = [[start]]
    while stack:
        path = stack.pop()
        yield path
        if len(path) <= MAX_NODES:
            stack += [[*path, group] for group in reversed(flows[path[-1]]) if group not in path]


def _connect(tail: NodeGroup, head: NodeGroup) -> None:
    if tail is not head:
        tail.successors[head] = None
        head.predecessors[tail] = None


def _is_passage(group: NodeGroup) -> bool:
    """Return whether a group is a place with one arc in and one arc out."""
    return group.is_place and len(group.predecessors) == len(group.successors) == 1


def _is_timed(outline: Outline, key: Key) -> bool:
    statement = outline[key].statement
    return isinstance(statement, ast.Transition) and statement.distribution is not None


def _find_opened(outline: Outline, names: Collection[str]) -> set[Path]:
    """Return the instances with these names or components, and the instances around them."""
    known: dict[str, list[Path]] = {ALL: []}
    for key in outline.list_keys(Kind.INSTANCE):
        use = outline[key].statement
        assert isinstance(use, ast.Use)
        for name in (ALL, use.name.text, ".".join(key.path), use.component.text):
            known.setdefault(name, []).append(key.path)
    for name in names:
        if name not in known:
            message = f"{outline.source.name} has no instance or component {name} to open"
            raise make_error(ModelError, "E0201", message, help=suggest(name, known))
    return {path[: k + 1] for name in names for path in known[name] for k in range(len(path))}


def _find_work(outline: Outline) -> tuple[Key | None, Index | None]:
    """Return the transition in which a worker computes, and the index that numbers the workers."""
    transitions = outline.list_keys(Kind.TRANSITION)
    computing = [key for key in transitions if key.path in outline.roles["compute"]]

    def rank(key: Key) -> tuple[bool, ...]:
        is_transfer = any(wiring.statement.over for wiring in outline.wirings[key])
        return len(key.path) == 1, not _is_timed(outline, key), is_transfer

    candidates = sorted(transitions, key=rank)
    for key in computing or candidates:
        steps = outline[key].reference.indices
        ranges = [index for step in steps[:-1] or steps for index in step if index.bounds]
        if ranges:
            # The worker of stage[r, j] is j, even if there is only one.
            varying = [index for index in ranges if index.varies]
            sized = [
                i for i in ranges if i.bounds and (i.bounds[1].span.text,) in outline.roles["size"]
            ]
            return key, (sized or varying or ranges)[-1]
    if computing:
        return computing[0], None
    instances = {key.path[:1] for key in transitions if len(key.path) > 1}
    if len(instances) == 1:  # Closing the only instance would leave little to see.
        return candidates[0], None
    return None, None
