"""The diagram of a model file, labelled with the file's own expressions."""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import chain
from typing import Final

from spn.core.distributions.families import FAMILIES
from spn.core.formatting import quantity
from spn.core.net.model import Memory, Net, Timed
from spn.lang.scope import Kind
from spn.lang.source.outline import Block, Declaration, Index, Key, Outline, Reference, Wiring
from spn.lang.source.write import write
from spn.lang.syntax import ast
from spn.lang.syntax.keywords import COMBINATORS, FATES
from spn.viz.diagram.arcs import Arcs
from spn.viz.diagram.arms import find_clock_owner, index_statements
from spn.viz.diagram.labels import (
    UNITLESS,
    WITH_UNITS,
    capacity_text,
    choose_form,
    shared_clock_lines,
    timed_lines,
)
from spn.viz.diagram.model import (
    LOOKS,
    Diagram,
    Footnote,
    Frame,
    FrameKind,
    Look,
    Node,
    Notation,
    choose_look,
    mark_timers,
    strip_indices,
)
from spn.viz.diagram.overview import MAX_TITLES, NodeGroup, Overview
from spn.viz.diagram.wording import CAPTION_LENGTH, NOTE_LENGTH, SIZE, Wording

MARKING_LENGTH: Final = 7  # characters inside a large circle
_CHOICE_CLAUSES: Final = ("when", "priority", "weight")
_SHARED_CLAUSES: Final = ("servers", "memory", "scaled")


def describe_overview(overview: Overview, net: Net, notation: Notation | None = None) -> Diagram:
    """Build a diagram. `net` supplies the members of its nodes, and any values of their delays."""
    return _Describer(overview, net, has_boxes=notation != "bars").build()


def list_members(outline: Outline, net: Net) -> dict[Key, list[str]]:
    """Return the names of the copies of each declaration, or its own name if the net is empty."""
    keys = {(key.kind, ".".join(key.path)): key for key in outline.declarations}
    statements = index_statements(net)
    found = defaultdict(list)
    for kind, nodes in (
        (Kind.PLACE, net.places),
        (Kind.TRANSITION, net.transitions),
        (Kind.LINK, net.links),
    ):
        for node in nodes:
            array = strip_indices(statements.get(node.name, node.name))
            written = (node.name, statements.get(node.name, ""), array)
            key = next((keys[kind, name] for name in written if (kind, name) in keys), None)
            found[key].append(node.name)
    return {key: found[key] or [name] for (_, name), key in keys.items()}


class _Describer:
    def __init__(self, overview: Overview, net: Net, *, has_boxes: bool) -> None:
        self.has_boxes = has_boxes
        self.overview = overview
        self.outline = overview.outline
        self.net = net
        self.units = UNITLESS if self.outline.top.scope.unitless else WITH_UNITS
        self.members = list_members(self.outline, net)
        self.wording = Wording(overview)
        self.arcs = Arcs(self.wording)
        labels = [line.label for line in self.arcs.lines]
        self._in_arcs = _find_words([*labels, *self.wording.long_texts])

    def build(self) -> Diagram:
        nodes = tuple(map(self._describe_node, self.overview.groups))
        shown = [text for n in nodes for text in (n.label, n.marking, *n.caption, *n.notes)]
        shown += [*self._in_arcs, *self.wording.long_texts]
        cycle = self.overview.cycle if self.wording.is_arranged else ()
        diagram = Diagram(
            self.outline.source.name,
            self.outline.source.template.file.doc,
            nodes,
            self.arcs.lines,
            footnotes=tuple(self._list_footnotes(shown)),
            cycle=tuple(self.arcs.number[group] for group in cycle),
            arrivals=tuple(
                self.arcs.number[self.overview.group_of[key]] for key in self.overview.arrivals
            ),
        )
        timed = map(self.overview.list_timed, self.overview.groups)
        timers = [[self.outline.get_timing(key).reference.key for key in keys] for keys in timed]
        return mark_timers(diagram, timers)

    def _list_indices(self, key: Key) -> list[Index]:
        """Return the indices that a name shows: those with several values, or in an arc's label."""
        indices = chain.from_iterable(self.outline[key].reference.indices)
        in_plate = self.overview.find_plate_index(key)
        others = [index for k, index in enumerate(indices) if k != in_plate]
        return [
            i for i in others if i.varies or (i.bounds and write(i.expression) in self._in_arcs)
        ]

    def _describe_node(self, group: NodeGroup) -> Node:
        title = group.titles[0]
        main = (self.overview.list_timed(group) or group.parts)[0]
        frames = self._list_frames(group)
        label = self.wording.name_group(group)
        if any(frame.kind is FrameKind.COMPONENT for frame in frames):
            label = label.removeprefix(f"{title.path[0]}.")
        if len(group.titles) == 1 and (indices := self._list_indices(title)):
            label += f"[{', '.join(self.wording.format(index.expression) for index in indices)}]"
        parts = sorted(group.parts, key=lambda key: key != main)
        node = Node(
            full=", ".join(".".join(key.path) for key in group.titles),
            look=Look.PLACE,
            label=label,
            places=tuple(tuple(self.members[k]) for k in parts if k.kind is Kind.PLACE),
            transitions=tuple(tuple(self.members[k]) for k in parts if k.kind is Kind.TRANSITION),
            frames=frames,
            doc=self.outline[title].doc,
            is_added=any(
                self.wording.is_added(self.outline[key].statement) for key in group.titles
            ),
        )
        if group.is_place:
            return self._describe_place(node, main)
        arms = (x for x in chain(*node.transitions) if x in index_statements(self.net))
        return self._describe_transition(replace(node, arms=tuple(arms)), group)

    def _describe_place(self, node: Node, key: Key) -> Node:
        notes = []
        markings = {}
        for _, place, block, _ in self.outline.declarations[key]:
            assert isinstance(place, ast.Place)
            marking = self.wording.spell(place.initial, block) if place.initial else "0"
            if place.initial and ast.is_condition(place.initial) and not marking.isdecimal():
                marking = f"({marking})"
            markings[marking] = block
            if place.capacity:
                notes.append(f"at most {self.wording.spell(place.capacity, block)}")
            if place.order:
                notes.append(f"order {place.order.text}")
        if len(markings) > 1:
            notes += [
                f"= {m} {self.wording.format_condition(b.conditions)}" for m, b in markings.items()
            ]
        elif marking.isdecimal():
            node = replace(node, tokens=int(marking))
        elif len(marking) <= (1 if self.wording.is_arranged else MARKING_LENGTH):
            node = replace(node, marking=marking)
        elif len(label := f"{node.label} = {marking}") <= NOTE_LENGTH:
            node = replace(node, label=label)
        else:
            notes.insert(0, f"= {marking}")
        return replace(node, notes=self.wording.fit_all(notes, NOTE_LENGTH))

    def _describe_transition(self, node: Node, group: NodeGroup) -> Node:
        timed = self.overview.list_timed(group)
        looks = [self._choose_look(key) for key in timed]
        if Look.TRANSFER in looks and (len(group.titles) == 1 or len(set(looks)) == 1):
            look = Look.TRANSFER
        elif looks:
            look = looks[0] if len(looks) == 1 else Look.GENERAL
        else:
            look = Look.COMPONENT if node.is_closed else Look.IMMEDIATE
        caption = list(self._list_captions(group))
        clauses = [*self._list_clauses(group), *self.arcs.notes[group]]
        labels = self._name_owners(group, [(text, w.transition.key) for text, w in clauses])
        arguments = list(self.wording.list_arguments(group))
        details = "\n".join([*caption, *arguments, *labels.values()])
        if self.wording.is_arranged and not (self.overview.is_full or self._has_rival(group)):
            clauses = [*self._list_clauses(group, omit="priority"), *self.arcs.notes[group]]
        notes = [*arguments, *(labels[text] for text, _ in clauses)]
        added = [labels[text] for text, wiring in clauses if self.wording.is_added_wiring(wiring)]
        is_box = self.has_boxes and look is not Look.IMMEDIATE
        if not is_box:
            notes = caption + notes
            caption = []
        return replace(
            node,
            look=look,
            details=details,
            is_box=is_box,
            caption=self.wording.fit_all(caption, CAPTION_LENGTH),
            notes=self.wording.fit_all(notes, NOTE_LENGTH),
            added_notes=self.wording.fit_all(added, NOTE_LENGTH),
        )

    def _has_rival(self, group: NodeGroup) -> bool:
        """Return whether a priority decides between a transition and another, or its own copies."""
        rivals = {t for place in group.predecessors if place.is_place for t in place.successors}
        if any(t is not group and not self.overview.list_timed(t) for t in rivals):
            return True
        return any(
            clause.word == "priority" and clause.value and block.find_value(clause.value) is None
            for _, statement, block in self.wording.list_wirings(group)
            for clause in statement.clauses
        )

    def _name_owners(self, group: NodeGroup, texts: Iterable[tuple[str, Key]]) -> dict[str, str]:
        """Return the label for each text, given the transitions of which the text is true.

        The members of a box are the transitions that give it its name or take time. Unless a text
        is true of all members, its label names the owners, as in ``move: servers ∞``.
        """
        transitions = [key for key in group.parts if key.kind is Kind.TRANSITION]
        members = {*self.overview.list_timed(group), *set(transitions).intersection(group.titles)}
        owners = defaultdict[str, dict[Key, str]](dict)
        for text, key in texts:
            owners[text][key] = key.path[-1]
        labels = {}
        for text, names in owners.items():
            is_common = all(key in names for key in members or transitions)
            labels[text] = text if is_common else f"{', '.join(names.values())}: {text}"
        return labels

    def _list_captions(self, group: NodeGroup) -> Iterator[str]:
        """Say briefly what a box does: its links, its delay, its steps or its component."""
        timed = self.overview.list_timed(group)
        use = self.outline[group.titles[0]].statement
        texts = [(text, key) for key in timed for text in self._list_delays(key, group)]
        delays = list(self._name_owners(group, texts).values())
        if len(timed) > 1:  # Even a common delay is that of each member, and not of the box.
            delays = [f"{key.path[-1]}: {text}" for text, key in texts]
        links = self._format_links(group.parts)
        if self.wording.is_computation(group):
            yield ", ".join(map(self.wording.format_path, group.titles))
            if self.outline.values:
                yield self._format_total(timed)
        elif self.outline.values:
            yield from delays
        elif not isinstance(use, ast.Use):
            # The delays inside an imported box are in terms that only its own file explains.
            if self.outline.is_own(use) or len(group.parts) == 1 or len(group.titles) > 1:
                yield from delays
        elif 1 < len(timed) <= MAX_TITLES:
            yield ", ".join(key.path[-1] for key in timed)
        elif not links:
            is_brief = len(delays) == 1 and len(delays[0]) <= CAPTION_LENGTH
            yield delays[0] if is_brief else use.component.text
        if not links or not self.wording.is_arranged:
            return
        if isinstance(use, ast.Use):
            yield links
        else:
            paths = [(f"over {path}", key) for key in timed if (path := self._format_links([key]))]
            yield from self._name_owners(group, paths).values()

    def _list_delays(self, key: Key, group: NodeGroup) -> Iterator[str]:
        if self.outline.values and (name := self._name_clock_owner(self.outline[key])):
            t = self._list_copies(key)[0]
            yield from shared_clock_lines(t, find_clock_owner(self.net, t) or t, name, self.units)
            return
        if self.outline.values:
            # The places after `in` differ among the copies, so they are shown as they are written.
            copies = [
                replace(t, memory=Memory.RESTART, kept_in=()) if t.kept_in else t
                for t in sorted(self._list_copies(key), key=lambda t: t.distribution.mean())
            ]
            links = {link.name: link for link in self.net.links}
            units = choose_form(copies, self.units)
            shortest, longest = (timed_lines(copies[k], units, links) for k in (0, -1))
            if key in group.titles:
                yield from shortest
            elif any(index.varies for index in self.outline[key].reference.indices[-1]):
                yield f"{shortest[0]} each"
            else:
                yield shortest[0]
            if longest[0] != shortest[0]:
                yield f"up to {longest[0]}"
            return
        delays = {self._format_delay(d): d.block.conditions for d in self.outline.declarations[key]}
        for delay, conditions in delays.items():
            yield (
                delay
                if len(delays) == 1
                else f"{delay} {self.wording.format_condition(conditions)}"
            )

    def _format_delay(self, declaration: Declaration) -> str:
        if name := self._name_clock_owner(declaration):
            return f"clock of {name}"
        if _get_clock_of(declaration):  # Its owner is not drawn.
            declaration = self.outline.get_timing(declaration.reference.key)
        _, transition, block, _ = declaration
        assert isinstance(transition, ast.Transition) and transition.distribution
        return self.wording.spell(transition.distribution, block)

    def _name_clock_owner(self, declaration: Declaration) -> str:
        """Return the transition after ``clock of``, or "" if there is none in the diagram."""
        owner = _get_clock_of(declaration)
        if owner is None or owner.key not in self.outline.declarations:
            return ""
        return self.wording.format_reference(owner)

    def _format_total(self, timed: Iterable[Key]) -> str:
        """Add up the mean delays of an instance, and give a range if the instances differ."""
        totals = defaultdict[str, float](float)
        for t in chain.from_iterable(map(self._list_copies, timed)):
            totals[t.name.rpartition(".")[0]] += t.distribution.mean()
        ends = (quantity(extreme(totals.values()), self.units.time, 4) for extreme in (min, max))
        return f"mean {' to '.join(dict.fromkeys(ends))}"

    def _list_copies(self, key: Key) -> list[Timed]:
        names = set(self.members[key])
        return [t for t in self.net.transitions if t.name in names and isinstance(t, Timed)]

    def _choose_look(self, key: Key) -> Look:
        """Find the family of a delay by following its definition."""
        if self.outline.values:
            return choose_look(self._list_copies(key)[0])
        _, transition, block, _ = self.outline.get_timing(key)
        assert isinstance(transition, ast.Transition) and transition.distribution
        if transition.over:
            return Look.TRANSFER
        return LOOKS.get(self._find_family(transition.distribution, block), Look.GENERAL)

    def _find_family(self, node: ast.Expr, block: Block) -> str:
        match node:
            case ast.Conditional(test=test) if (holds := block.find_value(test)) is not None:
                return self._find_family(node.then if holds else node.otherwise, block)
            case ast.Conditional():
                families = {self._find_family(x, block) for x in (node.then, node.otherwise)}
                return families.pop() if len(families) == 1 else ""
            case ast.Call(function=ast.Name(text="scale" | "shared")):
                return self._find_family(node.arguments[0].value, block)
            case ast.Call(function=ast.Name(text=name)) if name in (*FAMILIES, *COMBINATORS):
                return name
            case ast.Name() if block.scope.leads_to(Kind.DIST, node) or node.path[1:]:
                return self._find_named_family(node, block)
        return "" if isinstance(node, ast.ListOf) else "det"

    def _find_named_family(self, node: ast.Name, block: Block) -> str:
        name = node.path[0].text if node.path else node.text
        if block.scope.values[name].kind is not Kind.DIST:
            return "det"
        if (Kind.DIST, name) in block.arguments:
            return self._find_family(*block.arguments[Kind.DIST, name])
        instance = block.instance.key.path if block.scope.home_of(name) else ()
        if not instance and name in self.outline.source.given:
            return str(self.outline.source.given[name].family)
        return self._find_family(*self.outline.distributions[*instance, name])

    def _list_clauses(self, group: NodeGroup, omit: str = "") -> Iterator[tuple[str, Wiring]]:
        """Yield the clauses of the named transitions, and others that depend on the outside."""
        for wiring in self.wording.list_wirings(group):
            transition, statement, _ = wiring
            for clause, block in self._list_own_clauses(wiring):
                is_named = transition.key in group.titles
                if clause.word in ("resets", omit):
                    continue
                if not (is_named or self._looks_out(clause, wiring)):
                    continue
                is_fate = clause.word in FATES
                named = clause.names if is_fate else clause.names[1:]
                places = [block.resolve(Kind.PLACE, name) for name in named]
                is_timing = clause.word not in _CHOICE_CLAUSES and not places
                if self.outline.values and is_named and is_timing:
                    continue  # It is listed with the delay.
                if places:
                    names = ", ".join(map(self.wording.format_reference, places))
                    lead = clause.word if is_fate else f"{clause.names[0].text} in"
                    text = f"{lead} {names}"
                elif clause.value is None:
                    text = clause.names[0].text if clause.names else "servers ∞"
                elif clause.word == "when":
                    text = f"[{self.wording.spell(clause.value, block)}]"
                else:
                    text = f"{clause.word} {self.wording.spell(clause.value, block)}"
                if text != ("servers ∞" if statement.over else "servers 1"):
                    yield " ".join([text, *self.arcs.list_restrictions(wiring)]), wiring

    def _list_own_clauses(self, wiring: Wiring) -> Iterator[tuple[ast.Clause, Block]]:
        """Yield the clauses of a statement, and those that it shares with one that is not drawn."""
        owner = self.outline.owners.get(wiring.transition.key)
        if owner and owner.reference.key not in self.outline.declarations:
            assert isinstance(owner.statement, ast.Transition)
            shared = (c for c in owner.statement.clauses if c.word in _SHARED_CLAUSES)
            yield from ((clause, owner.block) for clause in shared)
        yield from ((clause, wiring.block) for clause in wiring.statement.clauses)

    def _looks_out(self, clause: ast.Clause, wiring: Wiring) -> bool:
        """Return whether a clause comes from outside its box, or reads a place there."""
        if self.outline.is_own(wiring.statement) and not wiring.block.instance.key.path:
            return True
        group_of = self.overview.group_of
        if not clause.value:
            return False
        for node in ast.walk(clause.value):
            if use := wiring.block.scope.formula_uses.get(id(node)):
                scope = wiring.block.scope
                if use.instance or not scope.home_of(use.definition.name.text):
                    return True
                if self._looks_out(replace(clause, value=use.definition.default), wiring):
                    return True
            if isinstance(node, ast.Marking):
                place = wiring.block.resolve(Kind.PLACE, node.place)
                if group_of.get(place.key) is not group_of[wiring.transition.key]:
                    return True
        return False

    def _format_links(self, keys: Iterable[Key]) -> str:
        return ", ".join(dict.fromkeys(link.key.path[0] for link in self._list_links(keys)))

    def _list_links(self, keys: Iterable[Key]) -> list[Reference]:
        links = (
            wiring.block.resolve(Kind.LINK, name)
            for key in keys
            for wiring in self.outline.wirings.get(self.outline.get_timing(key).reference.key, ())
            for name in wiring.statement.over
        )
        return [link for link in links if link.key in self.outline.declarations]

    def _list_frames(self, group: NodeGroup) -> tuple[Frame, ...]:
        frames = []
        if self.overview.plate and self.overview.is_in_plate(group):
            title = f"{self.wording.name_worker()} {self.wording.format_range(self.overview.plate)}"
            frames.append(Frame(FrameKind.PLATE, title.strip()))
        path = group.titles[0].path
        # In an open net, the plate already frames an array of instances.
        is_plate = frames and self.overview.arrivals and path[:1] == self.overview.worker
        if path[1:] and not (self.wording.is_arranged or is_plate):
            use = self.outline[Key(Kind.INSTANCE, path[:1])].statement
            assert isinstance(use, ast.Use)
            if sum(key.path[0] == path[0] for key in self.overview.keys) > 1:
                frames.append(Frame(FrameKind.COMPONENT, path[0], use.component.text))
        if links := list(dict.fromkeys(link.key for link in self._list_links(group.parts))):
            names = ", ".join(".".join(key.path) for key in links)
            rates = ", ".join(dict.fromkeys(map(self._format_capacity, links)))
            is_shared = all(self.overview.find_plate_index(key) is None for key in links)
            if is_shared and self.overview.is_in_plate(group):
                rates += ", shared by all"
            members = tuple(tuple(self.members[key]) for key in links)
            frames.append(Frame(FrameKind.LINK, names, rates, members))
        return tuple(frames)

    def _format_capacity(self, key: Key) -> str:
        if self.outline.values:
            copies = (link for link in self.net.links if link.name in self.members[key])
            return ", ".join(dict.fromkeys(capacity_text(link, self.units) for link in copies))
        _, statement, block, _ = self.outline[key]
        assert isinstance(statement, ast.Link)
        return self.wording.spell(statement.arguments[0].value, block)

    def _list_footnotes(self, shown: Sequence[str]) -> Iterator[Footnote]:
        """Explain the marks, indices and constants in the texts that are `shown`."""
        texts = [f"{mark}: {text}" for text, mark in self.wording.long_texts.items()]
        # A user's parameter k must not be explained as the index k of the layers inside a Worker.
        constants = self.outline.top.scope.values.keys()
        subscripts = _find_words(re.findall(r"\w\[([^]]*)", " ".join(shown)))
        texts += self._list_scopes((_find_words(shown) - constants) | subscripts)
        yield from map(Footnote, texts)
        words = _find_words([*shown, *texts])
        source = self.outline.source
        # Building blocks are left out, since their constants depend on many others.
        files = [source.template.file.source]
        files += [self.outline[g.titles[0]].statement.span.source for g in self.overview.groups]
        statements = source.template.file.statements
        statements += tuple(chain.from_iterable(map(ast.child_statements, statements)))
        for formula in reversed(statements):  # A formula can use those above it.
            if isinstance(formula, ast.Formula) and formula.definition.name.text in words:
                words |= _find_words([formula.span.text])
        for statement in statements:
            s = statement.definition if isinstance(statement, ast.Formula) else statement
            if not isinstance(s, ast.Param) or not s.default or s.name.text in source.given:
                continue
            is_changed = s.replaces is not None and self.outline.is_own(s)
            is_derived = any(n.text in self.outline.top.scope.values for n in ast.names(s.default))
            is_derived |= isinstance(statement, ast.Formula)
            is_used = s.name.text in words and s.span.source in files and is_derived
            head = s.name.text
            if variables := [r.variable.text for r in s.index if isinstance(r, ast.Range)]:
                head += f"[{', '.join(variables)}]"
            if s.formals:
                head += f"({', '.join(formal.name.text for formal in s.formals)})"
            text = (
                f"{SIZE if head == self.wording.size else head} = {self.wording.format(s.default)}"
            )
            if (is_changed or is_used) and len(text) <= 3 * NOTE_LENGTH:
                yield Footnote(text, self.wording.is_added(s))

    def _list_scopes(self, words: set[str]) -> Iterator[str]:
        """Give the range of each index, and the conditions under which some nodes exist."""
        ranges = defaultdict[str, dict[str, list[str]]](dict)  # names by variable and range
        conditions = defaultdict(list)
        for group in self.overview.groups:
            key = group.titles[0]
            name = self.wording.name_group(group)
            for index in self._list_indices(key):
                if index.bounds:
                    variable = self.wording.format(index.expression)
                    ranges[variable].setdefault(self.wording.format_range(index), []).append(name)
            if own := self.outline.list_conditions(key):
                conditions[self.wording.format_condition(own)].append(name)
        blocks = [self.outline[group.titles[0]].block for group in self.overview.groups]
        blocks += [wiring.block for wiring in chain(*self.outline.wirings.values())]
        for block in blocks:
            for variable, index in block.loops.items():
                if variable not in ranges and not self.wording.is_plate(index):
                    ranges[variable][self.wording.format_range(index)] = []
        plate = self.overview.plate
        for variable, users in ranges.items():
            is_clear = len(users) == 1 and not (plate and variable == write(plate.expression))
            if variable not in words:
                continue
            for text, names in users.items():
                if is_clear or names:
                    yield text if is_clear else f"{', '.join(names)}: {text}"
        yield from (f"{', '.join(names)}: only {text}" for text, names in conditions.items())


def _get_clock_of(declaration: Declaration) -> Reference | None:
    _, s, block, _ = declaration
    if isinstance(s, ast.Transition) and isinstance(s.distribution, ast.ClockOf):
        return block.resolve(Kind.TRANSITION, s.distribution.owner)
    return None


def _find_words(texts: Iterable[str]) -> set[str]:
    return set(re.findall(r"\w+", " ".join(texts)))
