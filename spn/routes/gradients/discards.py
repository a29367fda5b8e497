"""The gradients that are started and never applied: who discards them, and how many they are."""

from collections import defaultdict
from collections.abc import Mapping
from functools import cached_property

from spn.core.expr.evaluate import fold
from spn.core.expr.linear import linear_form
from spn.core.expr.nodes import ONE, Node, Tokens, as_node, constant
from spn.core.expr.symbols import ZERO, UnsupportedError, add_all
from spn.core.immutable import immutable
from spn.core.measure import Discarded, Throughput, atoms, map_atoms
from spn.core.net.names import get_array
from spn.routes.arcs import find_consumers
from spn.routes.gradients.paths import Gradients
from spn.routes.gradients.stamps import Stage, StampGraph
from spn.routes.gradients.starts import Starts


@immutable(slots=False, eq=False)
class Discards:
    """The losses of gradients in a net. `paths` is None unless each gradient is a single token."""

    graph: StampGraph
    starts: Starts
    paths: Gradients | None

    @cached_property
    def are_possible(self) -> bool:
        """Whether the structure of the net allows a gradient that is never applied."""
        safe_stages = self.graph.safe_stages
        if any((place, False) not in safe_stages for place in self.starts.split_places):
            return True
        return any(
            safe_stages.isdisjoint(self._list_first_stages(t)) for t in self.starts.transitions
        )

    @cached_property
    def _losses(self) -> list[tuple[Stage, str]]:
        """Each stage of a started gradient, with each transition that may drop it there."""
        if not self.are_possible:
            return []
        graph = self.graph
        first = [(place, False) for place in self.starts.split_places]
        first += (stage for t in self.starts.transitions for stage in self._list_first_stages(t))
        started = graph.search_forwards(first)
        losses = []
        for stage in filter(started.__contains__, graph.stages):
            place, is_finished = stage
            # A quorum applies the gradients that it tests, and their tokens are removed afterwards.
            if (is_finished and place in graph.tested_places) or place in self.starts.stores:
                continue
            for t in find_consumers(graph.net)[place]:
                if not graph.delivers(t, stage, graph.stages):
                    losses.append((stage, t))
        return losses

    def _list_first_stages(self, start: str) -> list[Stage]:
        # A cache that the transition puts back holds the parameters, and not the gradient.
        return [x for x in self.graph.list_first_stages(start) if x[0] not in self.starts.stores]

    def list_transitions(self) -> list[str]:
        """List the transitions that may remove a token with a gradient, and not pass it on."""
        return list(dict.fromkeys(t for _, t in self._losses))

    def list_arcs(self) -> list[tuple[str, str]]:
        """List these transitions, each with the places from which it may remove such a token."""
        return [(t, place) for (place, _), t in self._losses]

    def ages_stopped_workers(self) -> bool:
        """Return whether, short of a fault, every update ages the gradient of a stopped worker."""
        graph = self.graph
        roles = graph.net.roles
        if not (roles.update and roles.compute and {*self.list_transitions()} <= {*roles.fault}):
            return False
        return all(
            t in graph.reads
            or any((place, False) in graph.stages for place in graph.arcs[t].inputs)
            for t in roles.compute
        )

    def is_applied(self, t: str, place: str) -> bool | None:
        """Return whether a gradient that `t` takes from its place is applied; None if it varies."""
        graph = self.graph
        if graph.delivers(t, (place, True), graph.safe_stages):
            return True
        if graph.moves.get((t, place)):
            return None
        if place not in graph.list_sources(t):
            return False
        if t in graph.updates:  # Its input arc applies some, and its flush discards the others.
            return None
        following = graph.list_next_stages(t, is_finished=True)
        return False if graph.stages.isdisjoint(following) else None

    # --- measures

    def derive_share(self) -> Node:
        """Return the body of ``P(discarded)``, if possible in terms that exact solvers know."""
        if not self.are_possible:
            return ZERO
        if self._applied_rate is None:
            return Discarded()
        return 1 - self._applied_rate / _add_throughputs(self._count_reads())

    def count_applied(self, rate: Node) -> Node:
        """Return the body of ``applied(rate)``, which is ``rate * (1 - P(discarded))``.

        Raises UnsupportedError if `rate` already leaves out some of the discarded gradients.
        """
        if not self.are_possible:
            return rate
        self._check_counted_firings(rate)
        factor = self._divide_by_reads(rate)
        if self._applied_rate is not None and factor is not None:
            # Without the quotient, a net that deadlocks has the rate 0 and not 0 / 0.
            return fold(factor * self._applied_rate)
        return rate * (1 - self.derive_share())

    def _check_counted_firings(self, rate: Node) -> None:
        graph = self.graph
        after_loss = graph.search_forwards(stage for stage, _ in self._losses)
        for atom in atoms(rate):
            if not isinstance(atom, Throughput):
                continue
            t = atom.transition
            is_late = ("firing", t, False) in after_loss or ("firing", t, True) in after_loss
            # In a loop, a start follows the previous gradient, but begins one with every firing.
            counts_starts = t in graph.reads or self.starts.begins_when_firing(t, graph.arcs[t])
            if is_late and not counts_starts:
                raise UnsupportedError(
                    "`applied` would subtract discarded gradients twice, because some of them "
                    f"never reach {get_array(t)}",
                    "give it the rate at which gradients begin, before any can be lost, or count "
                    "the applied gradients at the update, without `applied`",
                )

    def _divide_by_reads(self, rate: Node) -> Node | None:
        """Return the constant c if a measure is c times the rate of all reads."""

        def to_variable(atom: Node) -> Node:
            return Tokens(atom.transition) if isinstance(atom, Throughput) else atom

        form = linear_form(map_atoms(rate, to_variable))
        if form is None or form[1] or form[0].keys() != self.graph.reads:
            return None
        factors = {form[0][t] / count for t, count in self._count_reads().items()}
        return as_node(factors.pop()) if len(factors) == 1 else None

    def _count_replicas(self, node: str) -> int:
        folding = self.graph.net.folding
        return folding.count(node) if folding else 1

    def _count_reads(self) -> dict[str, int]:
        return {t: self._count_replicas(t) for t in self.graph.net.roles.read}

    @cached_property
    def _applied_rate(self) -> Node | None:
        """Applied gradients per second as a sum of throughputs, or None if there is no such sum.

        There is one if each read puts one token on one path, and each transition that takes tokens
        from the end of a path either always delivers them or always drops them.
        """
        if self.paths is None or not self._has_one_token_per_read(self.paths):
            return None
        counts = defaultdict[str, int](int)
        for end in (route.end for route in self.paths.routes):
            for t in find_consumers(self.graph.net)[end]:
                arcs = self.graph.arcs[t]
                taken = constant(arcs.inputs.get(end, ZERO))
                is_applied = self.is_applied(t, end)
                if is_applied and taken and end not in arcs.flushed:
                    replicas = max(self._count_replicas(t), self._count_replicas(end))
                    counts[t] += int(taken) * replicas
                elif is_applied is not False:
                    return None
        return _add_throughputs(counts)

    def _has_one_token_per_read(self, paths: Gradients) -> bool:
        """Return whether each read starts a gradient, which is one token on one path."""
        entries = [(t, route) for route in paths.routes for t in route.entries]
        if self.starts.transitions != self.graph.reads or len(entries) != len(self.graph.reads):
            return False
        for t, route in entries:
            counts = [n for p, n in self.graph.arcs[t].outputs.items() if p in route.places]
            if counts != [ONE] or self._count_replicas(t) < self._count_replicas(route.end):
                return False
        return True


def _add_throughputs(counts: Mapping[str, int]) -> Node:
    return add_all(count * Throughput(t) for t, count in counts.items())
