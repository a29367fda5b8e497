"""Follows single tokens through the log of a run.

A marking only counts tokens. An *observer* replays the logged firings, and keeps a queue of tokens
for each place that it follows. It never changes the run. The tokens carry the stamps of gradients in
:mod:`spn.kernels.stamps`, and jobs in :mod:`spn.kernels.jobs`.
"""

from typing import Any

from cython import address, cast, cclass, cfunc, exceptval, p_char, pointer, sizeof, void
from cython.cimports.libc.stdint import int64_t
from cython.cimports.spn.kernels.common import Index
from cython.cimports.spn.kernels.state import Firing
from cython.cimports.spn.kernels.tables import Context

from spn.kernels.firing import arc_multiplicity, move_tokens
from spn.kernels.memory import Arena
from spn.kernels.net import NetTables, new_context


@cclass
class Observer:
    """Replays the firings of one trajectory from a marking.

    ``rules`` has an entry for each transition, which is None if it touches no followed token.
    """

    tables: NetTables
    arena: Arena
    context: Context  # holds the marking before the current firing
    rules: list[Any]
    firings: int64_t

    def __init__(self, tables: NetTables, marking: Any, rules: Any) -> None:
        self.tables = tables
        self.arena = Arena()
        self.context = new_context(self.arena, address(tables.net))
        self.set_counts(enumerate(marking))
        self.rules = rules

    def set_counts(self, counts: Any) -> None:
        """Change the marking, given pairs of a place and its number of tokens."""
        for place, n_tokens in counts:
            self.context.marking[cast(Index, place)] = n_tokens

    def follow(self, log: bytes) -> None:
        """Process the ``Firing`` records that follow those of the previous call."""
        data: p_char = log
        for i in range(cast(Index, len(log) // sizeof(Firing))):
            firing = cast(pointer[Firing], data) + i
            transition = self.context.net.transitions + firing.transition
            self.firings += 1
            rule = self.rules[firing.transition]
            if rule is not None:
                self.fire(rule, firing)
            move_tokens(address(self.context), transition)

    @cfunc
    def fire(self, rule: Any, firing: pointer[Firing]) -> void:
        """Move the tokens of one firing."""
        raise NotImplementedError  # each observer overrides this

    @cfunc
    @exceptval(check=False)
    def read_multiplicity(self, place: Index, arc_type: Index, firing: pointer[Firing]) -> int64_t:
        """Return the multiplicity of an arc in the marking before a firing."""
        arcs = self.context.net.transitions[firing.transition].arcs
        for i in range(arcs.begin, arcs.end):
            arc = self.context.net.arcs + i
            if arc.type == arc_type and arc.place == place:
                return arc_multiplicity(address(self.context), arc)
        return 0
