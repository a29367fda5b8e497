"""The measures behind the labels, colours and arc widths of a diagram.

A node may stand for many *copies*: the elements of an array, or the instances of a component. Each
copy gets its own measure, so that one overloaded shard is not hidden in an average. The exception is
a class of replicas (:mod:`spn.core.net.folding`), or of nodes in a ring, whose members are
provably equal. They share one measure, their mean, which has the least noise and lets a Markov chain be lumped.

All expressions here therefore name the nodes of the folded net, if there is one.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from enum import StrEnum
from itertools import chain, takewhile
from typing import Final, NamedTuple

from spn.core.expr.nodes import Atom, Tokens, places_of, rebuild_expression
from spn.core.expr.nodes import Node as Expression
from spn.core.expr.symbols import add_all
from spn.core.expr.text import name as quote
from spn.core.expr.text import to_text
from spn.core.grouping import group_pairs, sum_pairs
from spn.core.measure import Average, Measure, Throughput, Utilisation, map_atoms
from spn.core.model import Model
from spn.core.net.folding import attach_folded
from spn.core.net.model import FLUSH, INPUT, OUTPUT, ArcKind, Timed, collect_names, find_arc_places
from spn.core.net.names import get_array, get_arrays
from spn.core.net.timers import group_declared_arms
from spn.solvers.auto.counters import find_counters
from spn.solvers.auto.lumped import find_folded_net
from spn.structural.replicas.rotation import find_orbits
from spn.viz.diagram.arms import group_arms, index_statements, name_firing
from spn.viz.diagram.model import MOVING, Diagram, Frame, FrameKind, Line, Node
from spn.viz.diagram.resources import Resources

# Copies of a node whose batches must pass a test of independence. Among the 16 stages of
# a pipeline, some would always fail it by chance. The others still need their digits.
MAX_CHECKED: Final = 4

Copies = tuple[Expression, ...]  # one quantity, for each copy of a node


class Unit(StrEnum):
    """The kinds of quantities, by the unit of their measures."""

    TOKENS = ""
    WAITING = "waiting"  # those of the tokens in a place that are not being served
    RATE = "1/s"
    SHARE = "%"


class Part(NamedTuple):
    """A server or a pool within a node. It has no name if it is all that the node contains."""

    name: str
    is_pool: bool


WHOLE_SERVER: Final = Part("", is_pool=False)
WHOLE_POOL: Final = Part("", is_pool=True)


class Quantities:
    """What to compute for a diagram. The keys of most attributes are the numbers of its nodes.

    Attributes
    ----------
    measures : dict of expression to Measure
        The measure for each expression below. Its name is the text that a user would write.
    tokens : dict
        The mean tokens of each place, except for counters.
    inflows : dict
        The rate at which each counter is filled. Nothing reads a counter, and it has no mean.
    flows : dict
        The rates at which tokens enter and leave each transition or box. Either may be empty.
    loads : dict
        The utilisations within each node, by the part that has them.
    totals : dict
        For a node that shares the servers of a timer with others, the utilisation by all of them.
    downtimes : dict
        For the utilisations of copies that can fail or pause, the shares that are down.
    links : dict of Frame to list
        The utilisation of each link of a frame.
    arcs : list
        The throughput of each line; empty if no tokens move along it.
    queues : dict
        The mean number of tokens that wait in each queue. It equals `tokens` if none are served there.
    """

    def __init__(self, diagram: Diagram, model: Model) -> None:
        self._diagram = diagram
        self._adds_colours = bool(model.figures)  # An imported node shows the total of its colours.
        net = find_folded_net(model) or model.net
        self._is_folded = net is model.net.folded
        self._resources = Resources(net)
        self._transitions = {t.name: t for t in net.transitions}
        self._copies = {
            name: net.folding.list_copies(name) if net.folding else [name]
            for name in collect_names(net)
        }
        self._folded = {copy: name for name, copies in self._copies.items() for copy in copies}
        self._marked = {p.name for p in net.places if p.initial}
        self._statements = index_statements(net)
        # The sum over the arms of an `or`, and the atom that a user would write for it.
        self._sums = {
            add_all(map(atom, sorted(t.name for t in arms))): atom(statement)
            for statement, arms in group_arms(net).items()
            for atom in (Throughput, Utilisation)
        }
        if net.folding is None and not group_declared_arms(net):  # A rotation may mix timers.
            self._copies |= find_orbits(net)
        self._counters = find_counters(net)
        # The transitions that add tokens to each place, and those that remove some.
        self._givers, self._takers = (
            group_pairs((p, t.name) for t in net.transitions for p in find_arc_places(t, *kinds))
            for kinds in ([OUTPUT], [INPUT, FLUSH])
        )
        self.measures: dict[Expression, Measure] = {}
        self.tokens: dict[int, Copies] = {}
        self.inflows: dict[int, Copies] = {}
        self.flows: dict[int, tuple[Copies, Copies]] = {}
        self.loads = defaultdict[int, dict[Part, Copies]](dict)
        self.totals: dict[int, Copies] = {}
        self.links: dict[Frame, list[Copies]] = {}
        self.downtimes: dict[Copies, Copies] = {}
        self.queues: dict[int, Copies] = {}
        self._parts = [self._drop_equal(self._split_into_copies(node)) for node in diagram.nodes]
        for k, node in enumerate(diagram.nodes):
            if node.kind == "place":
                self._add_place(k, node)
            else:
                self._add_transition(k, node)
        self._line_counts = Counter(
            x.ends for x in diagram.lines if x.kind in MOVING and not x.region
        )
        self.arcs = [self._express_arc(line) for line in diagram.lines]

    def name_copy(self, k: int, copy: int) -> str:
        """Return the name in the net of one copy of a place or transition."""
        return self._get_statement(self._copies[self._parts[k][copy][0]][0])

    def _get_statement(self, name: str) -> str:
        return self._statements.get(name, name)

    def _fold(self, names: Iterable[str]) -> list[str]:
        """Return the representatives of some nodes. An array without elements has none."""
        return sorted({self._folded[name] for name in names if name in self._folded})

    def _split_into_copies(self, node: Node) -> list[list[str]]:
        """Return the members of each copy of a node, such as each worker's part of a box."""
        members = self._fold(node.members)
        if self._adds_colours and not self._diagram.cycle:
            return [members]
        if not node.is_closed:
            return list(group_pairs((self._get_statement(x), x) for x in members).values())
        # The indices of the instance that contains all members tell the copies apart.
        paths = [get_array(name).split(".")[:-1] for name in members]
        common = takewhile(lambda names: len(set(names)) == 1, zip(*paths, strict=False))
        depth = max(1, len(list(common)))

        def list_indices(name: str) -> tuple[str, ...]:
            parts = self._get_statement(name).split(".")[:depth]
            return tuple(part.partition("[")[2] for part in parts)

        return list(group_pairs((list_indices(name), name) for name in members).values())

    def _drop_equal(self, copies: Iterable[list[str]]) -> list[list[str]]:
        """Keep one of the copies that a rotation maps onto each other."""
        groups = group_pairs((frozenset(min(self._copies[x]) for x in c), c) for c in copies)
        return [first for first, *_ in groups.values()]

    def _add_throughputs(self, names: Iterable[str], copy: Sequence[str]) -> Expression:
        """Return the total throughput of some transitions, for one copy of a node."""
        count = self._resources.count_copies
        own = 1 if self._adds_colours else min(map(count, copy))
        factors = {Throughput(name): count(name) // own for name in sorted(names)}
        return add_all(rate if n == 1 else n * rate for rate, n in factors.items())

    def _request(self, unit: Unit, expressions: Iterable[Expression]) -> Copies:
        """Create the measures for some expressions, and return the expressions."""
        copies = tuple(expressions)
        for k, expression in enumerate(copies):
            if expression not in self.measures:
                measure = Measure(
                    name=to_text(self._abbreviate(expression), self._spell),
                    body=map_atoms(expression, self._average_replicas),
                    unit=unit.value,
                    unit_factor=0.01 if unit is Unit.SHARE else 1.0,
                    is_supplementary=k >= MAX_CHECKED,
                )
                if self._is_folded:  # The solver can then avoid writing out the replicas.
                    attach_folded(measure, replace(measure, body=expression))
                self.measures[expression] = measure
        return copies

    def _request_load(self, shares: Iterable[Expression]) -> Copies:
        """Create the measures for some utilisations, and for their downtimes if all have one."""
        copies = self._request(Unit.SHARE, shares)
        downtimes = self._resources.downtimes
        if all(share in downtimes for share in copies):
            self.downtimes[copies] = self._request(Unit.SHARE, (downtimes[x] for x in copies))
        return copies

    def _select_replica(self, node: Expression, replica: int) -> Expression:
        """Return a marking expression for one replica."""
        if isinstance(node, Tokens):
            copies = self._copies[node.place]
            return Tokens(copies[replica % len(copies)])
        return rebuild_expression(node, lambda child: self._select_replica(child, replica))

    def _average_replicas(self, atom: Atom) -> Expression:
        if isinstance(atom, Average):
            n = max(len(self._copies[place]) for place in places_of(atom.value))
            total: Expression = Average(
                add_all(self._select_replica(atom.value, k) for k in range(n))
            )
        else:
            copies = self._copies[_get_subject(atom)]
            n = len(copies)
            total = add_all(
                map(Throughput if isinstance(atom, Throughput) else Utilisation, copies)
            )
        return total if n == 1 else total / n

    def _abbreviate(self, node: Expression) -> Expression:
        """Replace each sum over the arms of an ``or``, for the name of a measure."""
        if not self._sums:
            return node
        if node in self._sums:
            return self._sums[node]
        return node if isinstance(node, Atom) else rebuild_expression(node, self._abbreviate)

    def _spell(self, atom: Atom) -> str:
        """Write an atom as in a model file, for the first of equal replicas."""
        if isinstance(atom, Average):
            return f"E({to_text(self._select_replica(atom.value, 0))})"
        function = "throughput" if isinstance(atom, Throughput) else "utilisation"
        subject = _get_subject(atom)
        if (arm := name_firing(self._resources.net, subject)) != subject:
            return f"{function}({arm})"
        return f"{function}({quote(self._copies.get(subject, [subject])[0])})"

    # --- nodes and arcs

    def _add_place(self, k: int, node: Node) -> None:
        resources = self._resources
        places = list(chain(*self._parts[k]))
        if places and self._counters >= set(places):
            fillers = {t for p in places for t in self._givers[p]}
            self.inflows[k] = self._request(Unit.RATE, map(Throughput, sorted(fillers)))
            return
        weights = {p: resources.count_copies(p) if self._adds_colours else 1 for p in places}

        def add_up(copy: Sequence[str], express: Callable[[str], Expression]) -> Expression:
            return add_all(express(p) if weights[p] == 1 else weights[p] * express(p) for p in copy)

        means = [Average(add_up(copy, Tokens)) for copy in self._parts[k]]
        # The tokens in a box of several places are of different kinds, and have no common mean.
        self.tokens[k] = () if node.is_closed else self._request(Unit.TOKENS, means)
        if len(places) == len(means) and all(p in resources.pools for p in places):
            self.loads[k][WHOLE_POOL] = self._request_load(resources.pools[p] for p in places)
        elif not resources.queues.isdisjoint(places):
            self.queues[k] = self.tokens[k]
            waiting = {p: resources.express_waiting(p) for p in places}
            if self.tokens[k] and any(x is not None for x in waiting.values()):
                # A copy without a server still needs a measure of its own, which has another unit.
                terms = {p: Average(Tokens(p)) - 0 if x is None else x for p, x in waiting.items()}
                sums = (add_up(copy, terms.__getitem__) for copy in self._parts[k])
                self.queues[k] = self._request(Unit.WAITING, sums)

    def _add_transition(self, k: int, node: Node) -> None:
        copies = [copy for copy in self._parts[k] if not self._transitions.keys().isdisjoint(copy)]
        if node.is_closed:
            self.flows[k] = self._express_flows(copies)
        else:
            self.flows[k] = self._express_rates(copies, copies), ()
        loads = self._choose_loads(copies) if copies else {}
        self.loads[k] = {part: self._request_load(x) for part, x in loads.items()}
        if node.timers and WHOLE_SERVER in loads:
            totals = [x for copy in copies if (x := self._express_total(copy)) is not None]
            if len(totals) == len(copies) and totals != loads[WHOLE_SERVER]:
                self.totals[k] = self._request_load(totals)
        for frame in node.frames:
            if frame.kind is FrameKind.LINK:
                self.links[frame] = [
                    self._request(Unit.SHARE, map(Utilisation, self._fold(link)))
                    for link in frame.members
                ]

    def _express_total(self, copy: Sequence[str]) -> Expression | None:
        """Return the utilisation of the servers of a node, by whichever transition."""
        resources = self._resources
        steps = (name for name in copy if name in resources.utilisations)
        return resources.express_busy_time({t.name for x in steps for t in resources.list_arms(x)})

    def _choose_loads(self, copies: Sequence[Sequence[str]]) -> dict[Part, list[Expression]]:
        """Return the utilisation of a whole node if it has one, and otherwise those of its parts."""
        resources = self._resources
        wholes = [x for copy in copies if (x := self._express_busy_time(copy)) is not None]
        if len(wholes) == len(copies):
            return {WHOLE_SERVER: wholes}
        members = list(chain(*copies))
        names = [name for name in members if name in resources.pools or name in resources.servers]
        names = names or [name for name in members if name in resources.utilisations]
        measures = resources.utilisations | resources.pools
        is_named = len(get_arrays(members)) > 1 and not self._adds_colours
        if len(get_arrays(names)) == 1 and names[0] in resources.pools:
            is_named = False

        def describe(name: str) -> Part:
            title = get_array(name).rpartition(".")[2] if is_named else ""
            return Part(title, is_pool=name in resources.pools)

        def express(name: str) -> Expression:
            # The load of one arm would hide how busy the servers of a timer are.
            total = None if name in resources.pools else self._express_total([name])
            return measures[name] if total is None else total

        return group_pairs((describe(name), express(name)) for name in names)

    def _express_busy_time(self, copy: Sequence[str]) -> Expression | None:
        """Return the share of the time in which one copy of a node works, if that has a meaning."""
        resources = self._resources
        timed = (name for name in copy if isinstance(self._transitions.get(name), Timed))
        # The failures and repairs within a machine are no part of its work.
        steps = [t for t in timed if t in resources.utilisations or not resources.is_switch(t)]
        if not steps or not resources.utilisations.keys() >= set(steps):
            return None
        if not self._are_replicated_alike(steps, copy):
            return None
        if steps[1:] and (self._adds_colours or not resources.pools.keys().isdisjoint(copy)):
            return None
        return resources.express_busy_time(steps)

    def _are_replicated_alike(self, transitions: Sequence[str], copy: Sequence[str]) -> bool:
        """Return whether one copy of a box contains each of some transitions only once."""
        count = self._resources.count_copies
        return max(map(count, transitions)) == min(map(count, copy))

    def _express_flows(self, copies: Sequence[Sequence[str]]) -> tuple[Copies, Copies]:
        """Return the rates at which the work of a box begins and ends."""
        rates = []
        for side in (self._takers, self._givers):
            ends = [self._find_ends(copy, side) for copy in copies]
            if None in ends:
                return (), ()
            rates.append(self._express_rates([names or () for names in ends], copies))
        return rates[0], rates[1]

    def _find_ends(self, box: Sequence[str], side: Mapping[str, list[str]]) -> list[str] | None:
        """Return the first transitions of a box, or None if their firings count no single thing.

        With the givers as the `side` instead of the takers, these are the last transitions. Pools
        and self-loops are ignored.
        """
        inside = set(box)
        if side is self._givers:
            kinds = [OUTPUT]
            opposite_kinds = [INPUT, FLUSH]
            opposite = self._takers
        else:
            kinds = [INPUT, FLUSH]
            opposite_kinds = [OUTPUT]
            opposite = self._givers
        crossing = []
        ends = []
        for name in inside & self._transitions.keys():
            t = self._transitions[name]
            places = find_arc_places(t, *kinds) - find_arc_places(t, *opposite_kinds)
            places -= self._resources.pools.keys()
            inner = {p for p in places & inside if inside.issuperset(opposite.get(p, ()))}
            if places - inner:
                crossing.append(name)
                # The second layer of a worker needs parameters from outside, but begins no step.
                if inner <= self._marked:
                    ends.append(name)
        # The elements of an array may be the layers of one step as well as separate jobs.
        statements = set(map(self._get_statement, box))
        sizes = sum_pairs(
            (get_array(name), self._resources.count_copies(name)) for name in statements
        )
        own = min(map(self._resources.count_copies, box))
        if any(sizes[get_array(name)] > own for name in ends) or (crossing and not ends):
            return None
        return ends

    def _express_rates(
        self, transitions: Sequence[Collection[str]], copies: Sequence[Sequence[str]]
    ) -> Copies:
        """Return the total throughput of some transitions for each copy, unless a copy has none."""
        if not all(transitions):
            return ()
        return self._request(
            Unit.RATE, map(self._add_throughputs, transitions, copies, strict=True)
        )

    def _express_arc(self, line: Line) -> Copies:
        """Return the throughput of the transitions that have an arc, which in a box are only some."""
        if line.kind not in MOVING or line.region:
            return ()
        is_partial = line.is_alternative or self._diagram.nodes[line.transition].is_closed
        if self._line_counts[line.ends] > 1 and is_partial:
            return ()  # A line does not say to which of the members it belongs.
        tail, head = line.ends
        if line.kind is FLUSH:
            return self._express_firings(head, FLUSH, tail)
        # Between two boxes, the place can be in either.
        return self._express_firings(tail, OUTPUT, head) or self._express_firings(head, INPUT, tail)

    def _express_firings(self, k: int, kind: ArcKind, other: int) -> Copies:
        """Return the throughput of the transitions in node `k` with an arc to the node `other`."""
        places = set(self._fold(chain(*self._diagram.nodes[other].places)))

        def has_arc(name: str) -> bool:
            t = self._transitions.get(name)
            return t is not None and not places.isdisjoint(find_arc_places(t, kind))

        copies = [copy for copy in self._parts[k] if any(map(has_arc, copy))]
        return self._express_rates([list(filter(has_arc, copy)) for copy in copies], copies)


def _get_subject(atom: Atom) -> str:
    assert isinstance(atom, Throughput | Utilisation)
    return atom.transition if isinstance(atom, Throughput) else atom.target
