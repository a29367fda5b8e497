"""Ordinary nets that have the measures of a folded one, whatever its number of replicas.

Each replica becomes a token in the place of its local state (:mod:`spn.structural.replicas.counts`).
A token cannot carry a running clock to another place. A delay that is not exponential therefore
requires that nothing else happens to its replica meanwhile, except that the work is cancelled.
"""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace

from spn.core import budget
from spn.core.distributions.joint import columns_of
from spn.core.expr.linear import linear_form
from spn.core.expr.nodes import Atom, BinaryOp, Node, Number, as_node, constant, walk
from spn.core.measure import Average, Throughput, Utilisation, list_atoms
from spn.core.model import Model
from spn.core.net.components import list_expressions
from spn.core.net.enabling import clock_count_expression
from spn.core.net.folding import Aggregate, ReplicaClass, assume_equal_markings
from spn.core.net.interruptions import find_interruptible
from spn.core.net.joint import correlated_rows
from spn.core.net.model import INPUT, Memory, Net, Timed, Transition, count_nodes, timed_transitions
from spn.core.net.queues import has_shared_queue
from spn.core.net.replays import list_replays
from spn.structural.marked_graph import precedence_graph
from spn.structural.replicas.counts import Folder, NotFoldableError, combine
lazy from spn.structural.replicas.fusion import (
    EDIT_WORK,
    fuse_series,
    is_persistent,
    map_measures,
    simplify_average,
)
lazy from spn.structural.replicas.windows import number_rounds

LARGE_NET = 2000  # nodes; a smaller Markovian net is counted only for its chain, in `lumping`
# The allowance for counting replicas is in proportion to its alternative, the written-out net.
UNFOLDED_NODE_WORK = 300  # to write out, check and compile one node
MIN_ALLOWANCE = 2 * budget.WORK_PER_SECOND  # Counting may also lead to an exact method.
COUNTING_WORK = 20  # for each node of the net, whenever one class is counted
FUSIONS_PER_CLASS = 3  # in the workers of the library


def reduce_replicas(folded: Model) -> Model | None:
    """Return a model without replicas that has the same long-run measures, or None.

    The result is also None if counting the replicas costs more than writing them out.
    """
    timed = timed_transitions(folded.net)
    used = list_atoms(folded.measures)
    if not all(isinstance(a, Average | Throughput | Utilisation) for a in used):
        return None
    if list_replays(folded.net):  # Each replica has its own position.
        return None
    if not is_large(folded.net) and all(t.distribution.phase_type() for t in timed):
        return None
    model = replace(folded, properties=(), expectations=())
    is_constant = not any(t.distribution.variance() for t in timed)
    if is_constant and is_large(folded.net) and is_marked_graph(folded.net):
        with suppress(NotFoldableError):  # All members of a class fire at the same times.
            return replace(average_over_replicas(model), net=replace(model.net, folding=None))
    allowance = max(MIN_ALLOWANCE, UNFOLDED_NODE_WORK * sum(count_nodes(folded.net)))
    if _estimate_work(folded.net) > allowance:
        return None
    try:
        with budget.allow(allowance):
            if is_large(model.net):  # A few replicas have fewer nodes than all their rounds.
                model = number_rounds(model)
            model = fuse_series(count_replicas(model, ClassCounter))
    except NotFoldableError, budget.WorkLimitError:
        return None
    # In a tie, each replica would count once, but a transition with many tokens counts once in all.
    has_ties = all(t.distribution.atoms() for t in timed) and not is_persistent(model.net)
    return None if has_ties or correlated_rows(model.net) else model


def _estimate_work(folded: Net) -> float:
    """Estimate the work of counting and fusing, which rewrite the whole net for each class.

    With 128 sites of 2 workers each, that takes ten times as long as writing out all workers.
    """
    assert folded.folding is not None
    nodes = len(folded.places) + len(folded.transitions)
    return len(folded.folding.classes) * nodes * (COUNTING_WORK + FUSIONS_PER_CLASS * EDIT_WORK)


def is_large(net: Net) -> bool:
    """Return whether it takes noticeable time to write out and analyse all replicas."""
    return sum(count_nodes(net)) > LARGE_NET


def is_marked_graph(folded: Net) -> bool:
    """Return whether the unfolded net is a marked graph whose delays are independent of it."""
    assert folded.folding is not None
    owners = folded.folding.owners
    for t in folded.transitions:
        if isinstance(t, Timed) and t.transfer:
            return False
        if t.name in owners and any(a.place not in owners for a in t.arcs):
            return False
        if t.resets or not all(isinstance(node, Number) for node in list_expressions(t)):
            return False
    return bool(precedence_graph(folded))


def average_over_replicas(folded: Model) -> Model:
    """Replace the mean of a sum over n replicas with n times the mean for one of them.

    Raises NotFoldableError if an average is not linear in the marking.
    """

    def rewrite(atom: Atom) -> Node:
        if isinstance(atom, Throughput | Utilisation):
            return atom
        if isinstance(atom, Average):
            value = assume_equal_markings(atom.value)
            ops = {node.op for node in walk(atom.value) if isinstance(node, Aggregate)}
            is_own = folded.net.folding and atom.given in folded.net.folding.owners
            if linear_form(value) and ops <= {BinaryOp.ADD} and not (ops and is_own):
                return replace(atom, value=value)
        raise NotFoldableError("a measure is not a linear average")

    return map_measures(folded, rewrite)


def count_replicas(model: Model, counter_type: type[ClassCounter]) -> Model:
    """Replace each class of a folded model with tokens, or raise NotFoldableError."""
    assert model.net.folding is not None
    keeps_order = True
    for replicas in model.net.folding.classes:
        counter = counter_type(model.net, replicas)
        keeps_order &= counter.keeps_order()
        net = counter.build_net()
        counter.check_interruptions(net)
        budget.spend(COUNTING_WORK * (len(net.places) + len(net.transitions)))
        transitions = tuple(map(counter.finish, net.transitions))
        properties = tuple(
            replace(p, conditions=tuple(map(counter.counts, p.conditions)))
            for p in model.properties
        )
        model = map_measures(model, counter.rewrite_atom)
        model = replace(model, net=replace(net, transitions=transitions), properties=properties)
    if not keeps_order and has_shared_queue(model.net):
        raise NotFoldableError("the counts do not say whose turn it is in a queue")
    return replace(model, net=replace(model.net, folding=None, instances=()))


def _has_memory(t: Timed) -> bool:
    is_exponential = t.distribution.family == "exp" and t.memory is not Memory.REPEAT
    return not is_exponential or bool(t.transfer and t.transfer.latency)


class ClassCounter(Folder):
    """Counts the replicas of a class, of which the net has only the representative."""

    def __init__(self, net: Net, replicas: ReplicaClass) -> None:
        assert net.folding is not None
        owners = net.folding.owners
        for t in net.transitions:
            _check_transition(t, owners)
        timed = [t for t in timed_transitions(net) if owners.get(t.name) is replicas]
        self.clocks = [t for t in timed if _has_memory(t)]
        super().__init__(net, replicas, self._max_states(net, replicas))
        for t in self.clocks:
            self._check_cancellations(t)

    def _max_states(self, net: Net, replicas: ReplicaClass) -> int:
        """Return the local states above which counting does not pay."""
        assert net.folding is not None
        places = sum(net.folding.owners.get(p.name) is replicas for p in net.places)
        limit = max(16, 2 * replicas.count * max(1, places))
        # A small class must not keep the others unfolded.
        return limit * sum(c.count for c in net.folding.classes) // replicas.count

    def _check_state(self, s: int) -> None:
        for t in (t for t in self.clocks if s in self.moves[t.name]):
            move = self.moves[t.name][s]
            is_alone = all(u is t or s not in self.moves[u.name] for u in self.own)
            if not (is_alone and self._is_local(t, s) and min(float(t.servers), move.degree) == 1):
                raise NotFoldableError(f"a replica does other things during {t.name}")
            for u in (u for u in self.touching if s in self.moves[u.name]):
                after = self.states[self.moves[u.name][s].after]
                inputs = (self.place[a.place] for a in t.arcs if a.kind is INPUT)
                is_kept = t.name not in u.resets and (
                    t.memory is not Memory.RESTART or all(after[k] for k in inputs)
                )
                if is_kept and after != self.states[s]:
                    raise NotFoldableError(f"{u.name} changes a replica during {t.name}")

    def _check_cancellations(self, t: Timed) -> None:
        """Check that no firing both cancels and starts work, which the counts would not show."""
        running = self.moves[t.name].keys()
        for u in (u for u in self.touching if t.name not in u.resets):
            own = self.moves[u.name]
            cancels = any(own[s].after != s for s in running & own.keys())
            reached = {move.after for move in own.values()}
            if cancels and any(reached & self.moves[clock.name].keys() for clock in self.clocks):
                raise NotFoldableError(f"{u.name} interrupts {t.name} for no time")

    def check_interruptions(self, counted: Net) -> None:
        """Reject a shared clock that may be interrupted within an instant, in either net.

        Counting turns tests of the replicas into input arcs, and some input arcs into guards, so the
        two nets would not agree on when that happens.
        """
        timed = (t for t in self.touching if isinstance(t, Timed))
        for t in timed:
            if t.name in find_interruptible(self.net) or t.name in find_interruptible(counted):
                raise NotFoldableError(f"{t.name} may be interrupted for no time")

    def finish(self, t: Transition) -> Transition:
        """Let a transition reset the copies of those that it names, and drop its empty arcs."""
        names = (copy for name in t.resets for copy, _ in self.copies.get(name, [(name, 0)]))
        arcs = tuple(a for a in t.arcs if constant(a.multiplicity) != 0)
        return replace(t, resets=tuple(names), arcs=arcs)

    def rewrite_atom(self, atom: Atom) -> Node:
        """Express a measure over the counts. That of one replica is the mean over all."""
        match atom:
            case Throughput() if atom.transition in self.copies:
                rates = [Throughput(name) for name, _ in self.copies[atom.transition]]
                return combine(BinaryOp.ADD, rates) / self.n
            case Utilisation() if isinstance(t := self.by_name.get(atom.target), Timed):
                if t.name in self.copies or (t.name in self.moves and t.servers != 1):
                    return self.rewrite_atom(Average(self._count_clocks(t))) / int(t.servers)
            case Average() if atom.given and atom.given in self.copies:
                return self._average_firings(atom.value, atom.given)
            case Average():
                try:
                    return simplify_average(replace(atom, value=self.counts(atom.value)))
                except NotFoldableError:
                    return (
                        simplify_average(replace(atom, value=self._sum_over_replicas(atom.value)))
                        / self.n
                    )
        return atom

    def _count_clocks(self, t: Timed) -> Node:
        if t.name not in self.copies:
            raise NotFoldableError(f"the servers of {t.name} are measured")
        return clock_count_expression(t, self.net)

    def _average_firings(self, value: Node, transition: str) -> Node:
        values = {name: self.counts(value, s) for name, s in self.copies[transition]}
        if not values or not all(isinstance(x, Number) for x in values.values()):
            if len(values) != 1:
                raise NotFoldableError(f"{transition} is observed in several local states")
            ((name, only),) = values.items()
            return Average(only, name)
        rate = combine(BinaryOp.ADD, [Throughput(name) for name in values])
        if len(set(values.values())) == 1:  # It remains undefined if nothing fires.
            return next(iter(values.values())) + as_node(0) / rate
        return combine(BinaryOp.ADD, [x * Throughput(name) for name, x in values.items()]) / rate


def _check_transition(t: Transition, owners: Mapping[str, ReplicaClass]) -> None:
    """Reject what the counts cannot express."""
    parts = (part for arc in t.arcs if arc.place in owners for part in walk(arc.multiplicity))
    if any(isinstance(part, Aggregate) for part in parts) or (t.resets and t.name in owners):
        raise NotFoldableError(f"{t.name} reads all replicas in an arc, or resets a clock")
    if isinstance(t, Timed):
        is_shared = any(c.row not in owners for c in columns_of(t.distribution))
        if not isinstance(t.scale, Number) or is_shared:
            raise NotFoldableError(f"the work of {t.name} depends on others")
