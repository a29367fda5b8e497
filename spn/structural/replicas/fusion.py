"""Fusion of transitions in series, which preserves the long-run measures of a model.

A net that is built from components has steps that a hand-written one would leave out. Without them,
the exact methods recognise its queues and barriers. Each rule applies only if the measures can be
expressed in the smaller net.

References
----------
G. Berthelot, Transformations and decompositions of nets, LNCS 254, 1987 (agglomeration).
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from fractions import Fraction

import numpy as np

from spn.core import budget
from spn.core.distributions.base import Distribution
from spn.core.distributions.families import Empirical, Scaled
from spn.core.distributions.joint import Column, SharedDraw, columns_of
from spn.core.distributions.phases import interpolate_quantiles
from spn.core.expr.evaluate import fold
from spn.core.expr.linear import linear_form
from spn.core.expr.nodes import (
    ONE,
    Atom,
    BinaryOp,
    Exact,
    Node,
    Number,
    Tokens,
    as_node,
    balanced_tree,
    map_expression,
    places_of,
    rebuild_expression,
)
from spn.core.grouping import group_pairs
from spn.core.measure import Average, Throughput, Utilisation, atoms, list_atoms, map_atoms
from spn.core.model import Model
from spn.core.net.components import map_expressions
from spn.core.net.joint import JointDraw, rows
from spn.core.net.model import (
    FLUSH,
    INFINITE,
    INPUT,
    OUTPUT,
    Arc,
    Net,
    Timed,
    Transition,
    cached_by_net,
    immediate_transitions,
)

ZERO = as_node(0)
EDIT_WORK = 10  # for each node of the net, whenever a rule applies


class _NotFusableError(Exception):
    """A rule does not apply."""


def _require(condition: object) -> None:
    if not condition:
        raise _NotFusableError


class _Graph:
    """The transitions that fill, flush and otherwise use each place, once for each arc."""

    def __init__(self, net: Net) -> None:
        self.places = {p.name: p for p in net.places}
        self.transitions = {t.name: t for t in net.transitions}
        self.producers = defaultdict[str, list[Transition]](list)
        self.flushers = defaultdict[str, list[Transition]](list)
        self.users = defaultdict[str, list[Transition]](list)
        conditions = [t.guard for t in net.transitions if t.guard is not None]
        conditions += [
            a.multiplicity for t in net.transitions for a in t.arcs if a.kind is not OUTPUT
        ]
        self.guarded = {place for node in conditions for place in places_of(node)}
        roles = {OUTPUT: self.producers, FLUSH: self.flushers}
        for t in net.transitions:
            for arc in t.arcs:
                roles.get(arc.kind, self.users)[arc.place].append(t)

    def read_edge(self, place: str) -> tuple[Transition, Transition]:
        """Return the only producer and the only user of a place that starts empty."""
        _require(len(self.producers[place]) == len(self.users[place]) == 1)
        _require(not self.places[place].initial)
        return self.producers[place][0], self.users[place][0]

    def read_step(self, t: Transition) -> tuple[list[str], list[str]]:
        """Return the inputs and outputs of a transition that moves single tokens without a rival."""
        _require(t.guard is None and not t.resets)
        _require(all(a.kind in (INPUT, OUTPUT) and a.multiplicity == ONE for a in t.arcs))
        _require(all(self.places[a.place].capacity is None for a in t.arcs))
        inputs = [a.place for a in t.arcs if a.kind is INPUT]
        _require(all(len(self.users[place]) == 1 for place in inputs))
        return inputs, [a.place for a in t.arcs if a.kind is OUTPUT]


@cached_by_net
def _get_graph(net: Net) -> _Graph:
    return _Graph(net)


def is_persistent(net: Net) -> bool:
    """Return whether no firing can disable another transition or change what it does."""
    graph = _get_graph(net)
    arcs = (a for t in net.transitions for a in t.arcs)
    return (
        all(t.guard is None and not t.resets for t in net.transitions)
        and all(a.kind in (INPUT, OUTPUT) and isinstance(a.multiplicity, Number) for a in arcs)
        and all(len(graph.users[p.name]) <= 1 and p.capacity is None for p in net.places)
    )


def fuse_series(model: Model) -> Model:
    """Apply all rules to a model whose measures are throughputs, utilisations and averages."""
    observed = {a.given for a in list_atoms(model.measures) if isinstance(a, Average)}
    immediates = immediate_transitions(model.net)
    is_order_free = is_persistent(model.net) and observed.isdisjoint(t.name for t in immediates)
    model = _edit(model, map(_add_outputs, model.net.transitions), (), ())
    if is_order_free:
        model = _edit(model, (replace(t, weight=ONE) for t in immediates), (), ())
        for place in model.net.places:
            with suppress(_NotFusableError):
                model = _drop_implicit(model, place.name)
    for t in immediates:
        with suppress(_NotFusableError):
            model = _skip_immediate(model, t.name, is_order_free)
    for row in rows(model.net):
        with suppress(_NotFusableError):
            model = _fuse_parts(model, row)
    if not is_order_free:
        return model
    for t in immediate_transitions(model.net):
        with suppress(_NotFusableError):
            model = _fuse_server(model, t.name)
    return model


def _add_outputs(t: Transition) -> Transition:
    """Combine parallel output arcs."""
    outputs = group_pairs((arc.place, arc.multiplicity) for arc in t.arcs if arc.kind is OUTPUT)
    totals = (
        Arc(kind=OUTPUT, place=place, multiplicity=fold(balanced_tree(BinaryOp.ADD, tokens)))
        for place, tokens in outputs.items()
    )
    return replace(t, arcs=(*(a for a in t.arcs if a.kind is not OUTPUT), *totals))


def _drop_implicit(model: Model, place: str) -> Model:
    """Remove the place in which a job waits while its request is served and answered."""
    graph = _get_graph(model.net)
    first, last = graph.read_edge(place)
    for request in graph.read_step(first)[1]:
        with suppress(_NotFusableError):
            service = graph.read_edge(request)[1]
            for reply in set(graph.read_step(service)[1]) & set(graph.read_step(last)[0]):
                graph.read_edge(reply)
                _require(place not in (request, reply))
                pending = Tokens(request) + Tokens(reply)
                return _substitute(_edit(model, (), (), [place]), place, pending)
    return model


def _skip_immediate(model: Model, name: str, is_order_free: bool) -> Model:
    """Let the transitions before an immediate one put their tokens behind it."""
    graph = _get_graph(model.net)
    inputs, outputs = graph.read_step(graph.transitions[name])
    _require(len(inputs) == 1 and inputs[0] not in outputs)
    (place,) = inputs
    producers = {t.name: t for t in graph.producers[place]}
    # If nothing else can happen in the same instant, nobody sees the order of the firings.
    is_alone = all(_only_fills(t, place, graph) for t in producers.values())
    _require(is_order_free or (is_alone and not graph.places[place].initial))

    firings: list[Node] = [ZERO]
    transitions = []
    for t in producers.values():
        arcs = [a for a in t.arcs if a.place != place]
        for arc in (a for a in t.arcs if a.place == place and a.kind is OUTPUT):
            arcs += [replace(arc, place=output) for output in outputs]
            firings.append(arc.multiplicity * Throughput(t.name))
        transitions.append(replace(t, arcs=tuple(arcs)))
    model = _replace_firings(model, name, balanced_tree(BinaryOp.ADD, firings[1:] or firings))
    model = _edit(model, transitions, [name], [place])
    model = _add_tokens(model, outputs, graph.places[place].initial)
    return _substitute(model, place, ZERO)


def _only_fills(t: Transition, place: str, graph: _Graph) -> bool:
    """Return whether a timed transition enables nothing but the consumer of a place."""
    with suppress(_NotFusableError):
        inputs, outputs = graph.read_step(t)
        return (
            isinstance(t, Timed)
            and outputs == [place]
            and graph.guarded.isdisjoint(inputs + outputs)
        )
    return False


def _fuse_parts(model: Model, row: JointDraw) -> Model:
    """Replace each series of transitions that takes all parts of a shared draw with one delay."""
    names = [t.name for t in row.transitions]
    _require(all(set(names).isdisjoint(t.resets) for t in model.net.transitions))
    while names:
        graph = _get_graph(model.net)
        chain = max((_follow_parts(graph.transitions[name], graph) for name in names), key=len)
        _require(len(chain) == len(row.columns))
        _require({c.row for t in chain for c in columns_of(t.distribution)} == {row.name})
        names = [name for name in names if all(name != t.name for t in chain)]
        first, *inner = (graph.read_step(t)[0][0] for t in chain)
        arcs = Arc(kind=INPUT, place=first), *(a for a in chain[-1].arcs if a.kind is OUTPUT)
        fused = replace(chain[-1], arcs=arcs, distribution=_add_parts(chain), scale=ONE, speed=ONE)
        shares: dict[str, Node] = {}
        for t, place in zip(chain, inner, strict=False):
            _require(graph.flushers[place] == graph.flushers[first])
            rate = None if graph.flushers[first] else Throughput(fused.name)
            model = _replace_firings(model, t.name, rate)
        if not graph.flushers[first]:
            for t, place in zip(chain[1:], inner, strict=True):
                shares[place] = _add_parts([t]).mean() * Throughput(fused.name)  # Little's law
        model = _edit(model, [fused], [t.name for t in chain[:-1]], inner)
        for place in inner:
            model = _absorb(model, place, first, shares.get(place))
    return model


def _follow_parts(t: Transition, graph: _Graph) -> list[Timed]:
    """Return the series of pure delays from `t` on, as long as each uses a new column."""
    chain: list[Timed] = []
    with suppress(_NotFusableError):
        while isinstance(t, Timed) and t.servers == INFINITE and not t.transfer:
            inputs, outputs = graph.read_step(t)
            columns = columns_of(t.distribution)
            _require(len(inputs) == len(columns) == 1)
            _require(all(columns != columns_of(u.distribution) for u in chain))
            chain.append(t)
            _require(len(outputs) == 1)
            _, t = graph.read_edge(outputs[0])
    return chain


def _add_parts(chain: Sequence[Timed]) -> Distribution:
    """Return the distribution of the total delay of transitions that use the same row."""
    factors: list[Exact] = []
    columns: list[Column] = []
    for t in chain:
        distribution = t.distribution
        factor = fold(t.scale / t.speed)
        while isinstance(distribution, Scaled):
            factor = fold(factor * distribution.by)
            distribution = distribution.distribution
        if not (isinstance(factor, Number) and isinstance(distribution, Column)):
            raise _NotFusableError
        factors.append(factor.value)
        columns.append(distribution)
    if isinstance(draw := columns[0], SharedDraw):
        total = sum(factors, Fraction(0))
        return draw.marginal if total == 1 else Scaled(distribution=draw.marginal, by=total)
    if draw.atoms() is None:
        # The last bits of a matrix product would depend on the processor, as would a seeded result.
        parts = np.array([c.values for c in columns]).T * np.array(factors, dtype=float)
        return interpolate_quantiles(parts.sum(axis=1))
    scaled = ([f * value for value in c.values] for f, c in zip(factors, columns, strict=True))
    return Empirical(values=tuple(map(sum, zip(*scaled, strict=True))))


def _fuse_server(model: Model, name: str) -> Model:
    """Turn "take one of k tokens, work, return it" into one transition with k servers."""
    graph = _get_graph(model.net)
    inputs, outputs = graph.read_step(graph.transitions[name])
    _require(len(inputs) == 2 and len(outputs) == 1)
    (busy,) = outputs
    _, work = graph.read_edge(busy)
    queue, idle = inputs if graph.producers[inputs[1]] == [work] else inputs[::-1]
    servers = graph.places[idle].initial
    if not isinstance(work, Timed) or not 0 < servers <= float(work.servers):
        raise _NotFusableError
    _require(graph.producers[idle] == [work] and graph.read_step(work)[0] == [busy])
    _require(all(Utilisation(work.name) not in atoms(m.body) for m in model.measures))
    fused = replace(work, arcs=(Arc(kind=INPUT, place=queue), *work.arcs), servers=servers)
    model = _replace_firings(model, name, Throughput(work.name))
    model = _edit(model, [fused], [name], [idle, busy])
    model = _substitute(model, idle, servers - Tokens(busy))

    def count_leaving_job(atom: Atom) -> Node:
        if not (servers == 1 and isinstance(atom, Average) and atom.given == work.name):
            return atom
        known: dict[str, Node] = {busy: ONE, queue: Tokens(queue) + Tokens(busy) - 1}
        return replace(atom, value=map_expression(atom.value, lambda x: known.get(x.place, x)))

    model = map_measures(model, count_leaving_job)
    return _absorb(model, busy, queue, servers * Utilisation(work.name))


# --- editing a model


def _edit(
    model: Model, changed: Iterable[Transition], removed: Sequence[str], places: Sequence[str]
) -> Model:
    """Replace and remove transitions, and remove `places` with their arcs."""
    budget.spend(EDIT_WORK * (len(model.net.places) + len(model.net.transitions)))
    transitions = {t.name: t for t in (*model.net.transitions, *changed) if t.name not in removed}
    for name, t in transitions.items():
        arcs = tuple(a for a in t.arcs if a.place not in places)
        if t.resets or len(arcs) < len(t.arcs):
            resets = tuple(other for other in t.resets if other not in removed)
            transitions[name] = replace(t, arcs=arcs, resets=resets)
    kept = tuple(p for p in model.net.places if p.name not in places)
    return replace(model, net=replace(model.net, places=kept, transitions=(*transitions.values(),)))


def _add_tokens(model: Model, names: Sequence[str], tokens: int) -> Model:
    places = tuple(
        replace(p, initial=p.initial + tokens * names.count(p.name)) if p.name in names else p
        for p in model.net.places
    )
    return replace(model, net=replace(model.net, places=places))


def map_measures(model: Model, change: Callable[[Atom], Node]) -> Model:
    """Return the model with `change` applied to each atom of its measures."""
    measures = tuple(replace(m, body=map_atoms(m.body, change)) for m in model.measures)
    return replace(model, measures=measures)


def _replace_firings(model: Model, name: str, rate: Node | None) -> Model:
    """Rewrite the measures for the removal of a transition, whose `rate` may be unknown."""

    def rewrite(atom: Atom) -> Node:
        _require(not (isinstance(atom, Average) and atom.given == name))
        if atom != Throughput(name):
            return atom
        if rate is None:
            raise _NotFusableError
        return rate

    return map_measures(model, rewrite)


def _rewrite(model: Model, change: Callable[[Node], Node]) -> Model:
    """Apply `change` to all marking expressions of the net and the measures."""
    transitions = tuple(map_expressions(t, change) for t in model.net.transitions)
    model = replace(model, net=replace(model.net, transitions=transitions))
    return map_measures(
        model, lambda a: replace(a, value=change(a.value)) if isinstance(a, Average) else a
    )


def _absorb(model: Model, place: str, target: str, mean: Node | None) -> Model:
    """Rewrite expressions for a `target` that now also holds the tokens of `place`.

    Only linear time averages may tell the two apart, and only if the `mean` of `place` is known.
    """

    def separate(atom: Atom) -> Node:
        if mean is None or not isinstance(atom, Average) or atom.given:
            return atom
        weights, _ = linear_form(atom.value) or ({}, 0)
        excess = weights.get(place, 0) - weights.get(target, 0)
        if not excess:
            return atom
        return replace(atom, value=atom.value - excess * Tokens(place)) + excess * mean

    model = _rewrite(map_measures(model, separate), lambda x: _merge_places(x, place, target))
    return map_measures(model, simplify_average)


def simplify_average(atom: Atom) -> Node:
    """Replace the time average of a constant with that constant."""
    if isinstance(atom, Average) and not atom.given and isinstance(atom.value, Number):
        return atom.value
    return atom


def _merge_places(node: Node, place: str, target: str) -> Node:
    """Remove `place` from an expression that depends only on its sum with `target`."""
    if (form := linear_form(node)) is None:
        return rebuild_expression(node, lambda child: _merge_places(child, place, target))
    weights, offset = form
    _require(weights.get(place, 0) == weights.get(target, 0))
    if place not in weights:
        return node
    terms: list[Node] = [
        Tokens(p) if w == 1 else w * Tokens(p) for p, w in weights.items() if w and p != place
    ]
    if offset or not terms:
        terms.append(Number(offset))
    return balanced_tree(BinaryOp.ADD, terms)


def _substitute(model: Model, place: str, value: Node) -> Model:
    def replace_tokens(tokens: Tokens) -> Node:
        return value if tokens.place == place else tokens

    return _rewrite(model, lambda node: fold(map_expression(node, replace_tokens)))
