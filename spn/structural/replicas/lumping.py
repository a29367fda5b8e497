"""Lumping of the Markov chain of a net with replicas, for all kinds of measures.

Twenty machines that are up or down have 2^20 markings, but only the number of working machines
matters, which leaves 21. :func:`lump_replicas` builds the net of these numbers in three steps:

1. The measures are expressed over the representatives of the folded net.
2. If a replica can be disturbed during a phase-type delay, the phases become part of its state.
3. The replicas in each local state are counted (:mod:`spn.structural.replicas.counts`).

All replicas of a class start alike, so at any time the mean for one of them is the mean over all.
That is not true of first passages and quantiles, so a replica that they name is left out of its
class.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace

from spn.core import budget
from spn.core.expr.nodes import (
    ONE,
    Atom,
    Binary,
    BinaryOp,
    Call,
    Function,
    Node,
    Tokens,
    children,
    conditional,
    map_expression,
    places_of,
    rebuild_expression,
)
from spn.core.measure import (
    Average,
    Horizon,
    Passage,
    Quantile,
    Sojourn,
    Throughput,
    Utilisation,
    atoms,
    map_atoms,
)
from spn.core.model import Model
from spn.core.net.components import map_expressions
from spn.core.net.enabling import express_entries
from spn.core.net.folding import Aggregate, ReplicaClass
from spn.core.net.model import INPUT, Net, Place, Timed, Transition, timed_transitions
from spn.core.net.phase_expansion import expand, running_clocks
from spn.core.net.queues import find_fifo_inputs, has_shared_queue
from spn.core.net.token_clocks import is_ageing
from spn.structural.bounds import bounds
from spn.structural.replicas.counts import MAX_LOCAL, Folder, NotFoldableError, combine
from spn.structural.replicas.tokens import (
    MIN_ALLOWANCE,
    UNFOLDED_NODE_WORK,
    ClassCounter,
    count_replicas,
)
lazy from spn.structural.replicas.fusion import map_measures

# A judgement. Each local state becomes a place, which slows the exploration of every marking.
MAX_LOCAL_STATES = 100
AGGREGATES = (BinaryOp.ADD, BinaryOp.AND, BinaryOp.OR, Function.MIN, Function.MAX)


def lump_replicas(model: Model, folded: Net) -> Model | None:
    """Return a model with the same measures whose chain is the lumped one, or None.

    `model` is written out and Markovian, and `folded` is the folded form of its net. Counters and
    independent components that have since been removed from `model` are left out.
    """
    with suppress(NotFoldableError, budget.WorkLimitError), budget.allow(MIN_ALLOWANCE):
        representatives = _Representatives(model.net, folded)
        measures = map_measures(model, representatives.fold_atom).measures
        if representatives.tagged:
            return lump_replicas(model, _single_out(folded, *representatives.tagged[0]))
        model = replace(
            model, measures=measures, net=representatives.net, properties=(), expectations=()
        )
        try:
            return count_replicas(model, _ChainCounter)
        except NotFoldableError:
            return count_replicas(_expand_phases(model), _ChainCounter)
    return None


def drop_hidden_order(model: Model, folded: Net | None) -> Model:
    """Return a written-out model without the order of its queue, if no measure can tell.

    Suppose that all who wait are replicas in one and the same local state. Serving a random one
    instead of the first then changes no count. It does change how long a particular replica waits.
    """
    if not (folded and folded.folding and has_shared_queue(model.net)):
        return model
    try:
        folders = [Folder(folded, replicas, MAX_LOCAL) for replicas in folded.folding.classes]
        representatives = _Representatives(model.net, folded)
        map_measures(model, representatives.fold_atom)
    except NotFoldableError:
        return model
    waiting = [(folder, s) for folder in folders for s in folder.waiting]
    running = (t for folder, s in waiting for t in folder.own if s in folder.moves[t.name])
    has_clocks = any(isinstance(t, Timed) and is_ageing(t) for t in running)
    has_others = not find_fifo_inputs(folded).keys() <= folded.folding.owners.keys()
    if len(waiting) > 1 or has_clocks or has_others or representatives.tagged:
        return model
    queues = set().union(*find_fifo_inputs(model.net).values())
    places = tuple(replace(p, order=None) if p.name in queues else p for p in model.net.places)
    return replace(model, net=replace(model.net, places=places))


class _Representatives:
    """Translates from a written-out net to its folded form, as from ``up[3]`` to ``up[*]``.

    The compiler folds the measures of a file, but not those that are derived later, such as the
    points of a transient curve or the bins of a histogram.
    """

    def __init__(self, unfolded: Net, folded: Net) -> None:
        assert folded.folding is not None
        self.unfolded = unfolded
        self.names: dict[str, str] = {}
        self.members: dict[str, tuple[ReplicaClass, int]] = {}
        for name, replicas in folded.folding.owners.items():
            for index in replicas.indices:
                copy = name.replace(replicas.label, str(index))
                self.names[copy] = name
                self.members[copy] = (replicas, index)
        self.net = self._restrict(folded)
        self.chosen: dict[ReplicaClass, int] = {}  # the replicas that the current atom names
        self.tagged: list[tuple[ReplicaClass, int]] = []  # those that cannot be counted

    def _restrict(self, folded: Net) -> Net:
        """Return the part of the folded net that stands for the written-out one."""
        folding = folded.folding
        assert folding is not None
        copies = Counter(self.names.get(name, name) for name in _list_names(self.unfolded))
        if copies != {name: folding.count(name) for name in _list_names(folded) & copies.keys()}:
            raise NotFoldableError("the net has only some of the replicas")
        owners = {folding.owners.get(name) for name in copies}
        classes = tuple(c for c in folding.classes if c in owners)
        if all(c.count == 1 for c in classes):
            raise NotFoldableError("no two replicas are alike")
        places = {p.name: p for p in map(self._fold_place, self.unfolded.places)}
        present = {self.names.get(t.name, t.name) for t in self.unfolded.transitions}
        transitions = tuple(
            replace(t, arcs=tuple(a for a in t.arcs if a.place in places))
            for t in folded.transitions
            if t.name in present
        )
        return replace(
            folded,
            places=tuple(places.values()),
            transitions=transitions,
            folding=replace(folding, classes=classes),
        )

    def _fold_place(self, place: Place) -> Place:
        """Give the place of a replica its structural bound as a capacity, which never blocks.

        Only the shared population limits a server's queue in a closed network. Seen alone, the
        server would have infinitely many local states.
        """
        if place.name not in self.members:
            return place
        capacity = place.capacity or bounds(self.unfolded).most.get(place.name) or None
        return replace(place, name=self.names[place.name], capacity=capacity)

    def fold_atom(self, atom: Atom) -> Node:
        """Express an atom of a measure over the representatives."""
        self.chosen = {}
        match atom:
            case Throughput():
                return replace(atom, transition=self._fold_name(atom.transition))
            case Utilisation():
                return replace(atom, target=self._fold_name(atom.target))
            case Average() | Quantile():
                transition = atom.given and self._fold_name(atom.given)
                value = self._fold_expression(atom.value)
                if isinstance(atom, Quantile):
                    self.tagged += self.chosen.items()
                return replace(atom, value=value, given=transition)
            case Sojourn() if atom.place in self.members:
                return map_atoms(self._apply_littles_law(atom.place), self.fold_atom)
            case Sojourn():
                return atom
            case Passage():
                passage = _map_conditions(atom, self._fold_expression)
                self.tagged += self.chosen.items()
                return _map_reward(passage, self.fold_atom)
            case Horizon():
                return _map_reward(atom, self.fold_atom)
        raise NotFoldableError("a measure follows single tokens")

    def _apply_littles_law(self, place: str) -> Node:
        entries = express_entries(self.unfolded, place)
        return Average(Tokens(place)) / _sum_rewards(entries.items())

    def _fold_name(self, name: str) -> str:
        if name not in self.members:
            return name
        replicas, index = self.members[name]
        if self.chosen.setdefault(replicas, index) != index:
            self.tagged.append((replicas, index))
        return self.names[name]

    def _fold_expression(self, node: Node) -> Node:
        """Turn the operands that recur for every replica of a class into one aggregate."""
        if isinstance(node, Tokens):
            return Tokens(self._fold_name(node.place))
        op = _get_operator(node)
        if op is None or op not in AGGREGATES:
            return rebuild_expression(node, self._fold_expression)
        terms = []
        recurring = defaultdict(list)
        for operand in _list_operands(node, op):
            members = {self.members[p] for p in places_of(operand) if p in self.members}
            if len(members) == 1:
                ((replicas, index),) = members
                body = _rename_places(operand, self.names)
                recurring[replicas, body].append((index, operand))
            else:
                terms.append(self._fold_expression(operand))
        for (replicas, body), operands in recurring.items():
            if sorted(index for index, _ in operands) == list(replicas.indices):
                terms.append(Aggregate(op, replicas, body))
            else:
                terms += [self._fold_expression(operand) for _, operand in operands]
        return combine(op, terms)


def _single_out(folded: Net, replicas: ReplicaClass, index: int) -> Net:
    """Take one replica out of its class, and write out its nodes as if they were shared."""
    budget.spend(UNFOLDED_NODE_WORK * (len(folded.places) + len(folded.transitions)))
    folding = folded.folding
    assert folding is not None
    rest = replace(replicas, indices=tuple(i for i in replicas.indices if i != index))
    names = {
        name: name.replace(replicas.label, str(index))
        for name, owner in folding.owners.items()
        if owner == replicas
    }
    if any(link.name in names for link in folded.links):
        raise NotFoldableError("each replica has a link of its own")

    def split_aggregates(node: Node) -> Node:
        if isinstance(node, Aggregate) and node.replicas == replicas:
            others = [replace(node, replicas=rest)] if rest.count else []
            return combine(node.op, [*others, _rename_places(node.body, names)])
        return rebuild_expression(node, split_aggregates)

    transitions = []
    for t in folded.transitions:
        copy = map_expressions(t, lambda node: _rename_places(node, names))
        arcs = tuple(replace(a, place=names.get(a.place, a.place)) for a in copy.arcs)
        resets = tuple(names.get(name, name) for name in t.resets)
        if t.name in names:
            transitions += [t, replace(copy, name=names[t.name], arcs=arcs, resets=resets)]
        else:  # A shared transition acts on this replica as it does on the others.
            arcs = (*t.arcs, *(a for a in arcs if a.place in names.values()))
            resets = (*t.resets, *resets) if rest.count else resets
            transitions.append(replace(t, arcs=arcs, resets=tuple(dict.fromkeys(resets))))
    places = (replace(p, name=names[p.name]) for p in folded.places if p.name in names)
    classes = tuple(rest if c is replicas else c for c in folding.classes)
    owners = {**folding.owners, **dict.fromkeys(names, rest)}
    return replace(
        folded,
        places=(*folded.places, *places),
        transitions=tuple(map_expressions(t, split_aggregates) for t in transitions),
        folding=replace(folding, classes=classes, owners=owners),
    )


def _rename_places(node: Node, names: Mapping[str, str]) -> Node:
    return map_expression(node, lambda tokens: Tokens(names.get(tokens.place, tokens.place)))


def _list_names(net: Net) -> set[str]:
    return {node.name for node in (*net.places, *net.transitions)}


def _get_operator(node: Node) -> BinaryOp | Function | None:
    if isinstance(node, Binary):
        return node.op
    return node.function if isinstance(node, Call) else None


def _list_operands(node: Node, op: BinaryOp | Function) -> Iterator[Node]:
    """Flatten nested applications of one operator, from left to right."""
    if _get_operator(node) is not op:
        yield node
        return
    for child in children(node):
        yield from _list_operands(child, op)


def _expand_phases(model: Model) -> Model:
    """Make a folded model exponential. The phases of a replica's clock belong to that replica."""
    folding = model.net.folding
    assert folding is not None
    owners = dict(folding.owners)

    def mark_preemptible(t: Transition) -> Transition:
        # The representative seems to be the only consumer of a shared input, but the other replicas
        # can take its token. With a guard, the expansion allows for that.
        if any(a.kind is INPUT and owners.get(a.place) is not owners.get(t.name) for a in t.arcs):
            return replace(t, guard=ONE if t.guard is None else t.guard)
        return t

    transitions = tuple(map(mark_preemptible, model.net.transitions))
    expansion = expand(replace(model.net, transitions=transitions))
    owners |= {node: owners[t] for node, t in expansion.owner.items() if t in owners}
    completions = expansion.completions

    def rewrite(atom: Atom) -> Node:
        match atom:
            case Throughput(transition=name) if name in completions:
                return _sum_rewards((t, ONE) for t in completions[name])
            case Utilisation(target=name) if name in completions:
                t = next(t for t in timed_transitions(model.net) if t.name == name)
                return Average(running_clocks(t, model.net)) / int(t.servers)
            case Average(given=str(name)) if name in completions:
                return _average_firings(dict.fromkeys(completions[name], atom.value))
            case Quantile(given=str(name)) if name in completions:
                if len(completions[name]) > 1:
                    raise NotFoldableError(f"the quantile at {name} is spread over its phases")
                return replace(atom, given=completions[name][0])
            case Horizon() | Passage():
                return _map_reward(atom, rewrite)
        return atom

    net = replace(expansion.net, folding=replace(folding, owners=owners))
    return replace(map_measures(model, rewrite), net=net)


class _ChainCounter(ClassCounter):
    """Also rewrites transient measures, first passages and quantiles."""

    def _max_states(self, net: Net, replicas: ReplicaClass) -> int:
        return max(MAX_LOCAL_STATES, super()._max_states(net, replicas))

    def rewrite_atom(self, atom: Atom) -> Node:
        match atom:
            case Horizon():
                return _map_reward(atom, self.rewrite_atom)
            case Passage():
                return _map_reward(_map_conditions(atom, self.counts), self.rewrite_atom)
            case Quantile():
                return replace(atom, value=self.counts(atom.value))
            case Average(given=str(name)) if name in self.copies:
                return _average_firings(
                    {t: self.counts(atom.value, s) for t, s in self.copies[name]}
                )
        return super().rewrite_atom(atom)


def _map_conditions(passage: Passage, rewrite: Callable[[Node], Node]) -> Passage:
    outcome = None if passage.outcome is None else rewrite(passage.outcome)
    return replace(passage, condition=rewrite(passage.condition), outcome=outcome)


def _map_reward(query: Horizon | Passage, rewrite: Callable[[Atom], Node]) -> Node:
    """Rewrite the reward of a query as a weighted sum, and apply the query to each term."""
    reward = query.measure if isinstance(query, Horizon) else query.reward
    if reward is None:
        return query

    def apply_query(term: Atom) -> Node:
        assert isinstance(term, Average | Throughput)
        if isinstance(query, Horizon):
            return replace(query, measure=term)
        return replace(query, reward=term)

    terms = rewrite(reward)
    # A constant reward still has to be integrated over time.
    return map_atoms(terms if atoms(terms) else Average(terms), apply_query)


def _sum_rewards(rewards: Iterable[tuple[str, Node]]) -> Node:
    """Return the reward per second, given the reward for each firing of some transitions."""
    terms: list[Node] = []
    for name, reward in rewards:
        rate = Throughput(name)
        if reward == ONE:
            terms.append(rate)
        else:  # The average is undefined if the transition never fires.
            terms.append(conditional(rate > 0, Average(reward, name) * rate, 0))
    return combine(BinaryOp.ADD, terms)


def _average_firings(values: Mapping[str, Node]) -> Node:
    """Return the mean over the firings of several transitions, each with its own expression."""
    return _sum_rewards(values.items()) / _sum_rewards((name, ONE) for name in values)
