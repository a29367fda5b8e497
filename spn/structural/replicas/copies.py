"""Copies of the representatives of a folded net; see :mod:`spn.core.net.folding`."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from spn.core.distributions.base import Distribution
from spn.core.distributions.joint import Column, columns_of, map_columns
from spn.core.expr.nodes import (
    Binary,
    BinaryOp,
    Node,
    Number,
    Tokens,
    as_node,
    places_of,
    rebuild_expression,
    walk,
)
from spn.core.measure import Throughput, Utilisation
from spn.core.net.folding import Aggregate
from spn.core.net.model import ROLES, Arc, Net, Timed, Transfer, Transition
from spn.structural.replicas.counts import combine


class Copier:
    """Copies the parts of a folded net.

    A `replica` is the position of a replica in its class, from 0. It is None in a shared
    transition, whose references to a node of a class concern all replicas.
    """

    def __init__(self, folded: Net) -> None:
        assert folded.folding is not None
        self.folded = folded
        self._shared: dict[int, bool] = {}  # by the id of an expression
        # the names of each node of a class in all replicas
        self.copies = {name: folded.folding.list_copies(name) for name in folded.folding.owners}

    def copy_net(self) -> Net:
        """Return the net with all replicas, in another order than that of the model file."""
        net = self.folded
        places = (replace(p, name=name) for p in net.places for name in self._list_names(p.name))
        links = (replace(x, name=name) for x in net.links for name in self._list_names(x.name))
        roles: dict[str, Any] = {
            role: self._rename_all(names, None)
            for role in ROLES
            if isinstance(names := getattr(net.roles, role), tuple)
        }
        return Net(
            name=net.name,
            places=tuple(places),
            links=tuple(links),
            transitions=tuple(copy for t in net.transitions for copy in self._copy_transition(t)),
            roles=replace(net.roles, **roles),
        )

    def average_replicas(self, node: Node) -> Node:
        """Replace the throughput or utilisation of one replica by the mean over its class.

        Both have the same long-run value, but the mean has a smaller variance.
        """
        if isinstance(node, Binary) and node.op is BinaryOp.MUL:
            # The size of a class times its mean is its total. The estimator evaluates a plain sum
            # in one step, which matters for a net such as Gaia with 128 sites of two workers.
            terms = self._copy_atom(node.right)
            if terms and node.left == as_node(len(terms)):
                return combine(BinaryOp.ADD, terms)
        terms = self._copy_atom(node)
        if not terms:
            return rebuild_expression(node, self.average_replicas)
        if len(terms) == 1:
            return terms[0]
        return combine(BinaryOp.ADD, terms) / len(terms)

    def _copy_atom(self, node: Node) -> list[Node]:
        """Return a throughput or utilisation for each replica, or [] for any other node."""
        if isinstance(node, Throughput):
            return [replace(node, transition=name) for name in self._list_names(node.transition)]
        if isinstance(node, Utilisation):
            return [replace(node, target=name) for name in self._list_names(node.target)]
        return []

    def _list_names(self, name: str, replica: int | None = None) -> list[str]:
        if name not in self.copies:
            return [name]
        if replica is None:
            return self.copies[name]
        return [self.copies[name][replica]]

    def _rename_all(self, names: tuple[str, ...], replica: int | None) -> tuple[str, ...]:
        return tuple([copy for name in names for copy in self._list_names(name, replica)])

    def _copy_transition(self, t: Transition) -> Iterator[Transition]:
        replicas = range(len(self.copies[t.name])) if t.name in self.copies else [None]
        has_rows = isinstance(t, Timed) and bool(columns_of(t.distribution))
        for replica, name in zip(replicas, self._list_names(t.name), strict=True):
            changes: dict[str, Any] = {
                "name": name,
                "arcs": tuple([copy for arc in t.arcs for copy in self._copy_arc(arc, replica)]),
                "weight": self._copy_expression(t.weight, replica),
                "resets": self._rename_all(t.resets, replica),
            }
            if t.guard is not None:
                changes["guard"] = self._copy_expression(t.guard, replica)
            if isinstance(t, Timed):
                changes["speed"] = self._copy_expression(t.speed, replica)
                changes["scale"] = self._copy_expression(t.scale, replica)
                if has_rows:
                    changes["distribution"] = self._copy_draws(t.distribution, replica)
                if t.transfer:
                    changes["transfer"] = self._copy_transfer(t.transfer, replica)
            yield replace(t, **changes)

    def _copy_arc(self, arc: Arc, replica: int | None) -> list[Arc]:
        if replica is None and arc.place in self.copies:
            replicas = range(len(self.copies[arc.place]))
            return [copy for each in replicas for copy in self._copy_arc(arc, each)]
        (place,) = self._list_names(arc.place, replica)
        multiplicity = self._copy_expression(arc.multiplicity, replica)
        return [
            Arc(kind=arc.kind, place=place, multiplicity=multiplicity, fate=arc.fate, span=arc.span)
        ]

    def _copy_transfer(self, transfer: Transfer, replica: int | None) -> Transfer:
        links = self._rename_all(transfer.links, replica)
        share = self._copy_expression(transfer.share, replica)
        if links == transfer.links and share is transfer.share:
            return transfer
        return replace(transfer, links=links, share=share)

    def _is_shared(self, node: Node) -> bool:
        """Return whether an expression is the same for all replicas, so that they can share it."""
        if isinstance(node, Number):
            return True
        if id(node) not in self._shared:
            has_aggregate = any(isinstance(part, Aggregate) for part in walk(node))
            reads_replica = not self.copies.keys().isdisjoint(places_of(node))
            self._shared[id(node)] = not (has_aggregate or reads_replica)
        return self._shared[id(node)]

    def _copy_expression(self, node: Node, replica: int | None) -> Node:
        if self._is_shared(node):
            return node
        if isinstance(node, Tokens):
            (place,) = self._list_names(node.place, replica)
            return replace(node, place=place)
        if isinstance(node, Aggregate):
            terms = [self._copy_expression(node.body, each) for each in range(node.replicas.count)]
            return combine(node.op, terms)
        return rebuild_expression(node, lambda child: self._copy_expression(child, replica))

    def _copy_draws(self, distribution: Distribution, replica: int | None) -> Distribution:
        """Let a replica read its own row of a table, or its own shared draw."""

        def rename(column: Column) -> Column:
            (row,) = self._list_names(column.row, replica)
            return column.of(row)

        return map_columns(distribution, rename)
