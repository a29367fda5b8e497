"""Which tokens of a net carry gradients, so that a simulation can follow each gradient.

A ``read`` puts a new *stamp* on its output tokens, and other firings pass the stamps of their input
tokens on to their outputs. A stamp is *finished* once it has entered a place with the role
``gradient``. An update applies the finished stamps that it takes. A read whose stamp disappears
without being applied is *discarded*.

This module decides which arcs pass stamps on, and :mod:`spn.kernels.stamps` moves them. Unlike the
routes of :mod:`spn.structural.gradients`, stamps may be merged into batches, copied and dropped.
docs/reference/mechanisms.md states the rules for users.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import cached_property

from spn.core.expr.evaluate import fold
from spn.core.expr.linear import linear_form
from spn.core.expr.nodes import Node, Tokens, as_node, constant
from spn.core.expr.symbols import ZERO, UnsupportedError, add_all, find_places
from spn.core.formatting import join_names
from spn.core.immutable import immutable
from spn.core.measure import STALENESS, Discarded, Throughput, map_atoms
from spn.core.model import Model
from spn.core.net.model import FLUSH, INPUT, OUTPUT, ArcKind, Memory, Net, Roles, Timed, Transition
from spn.core.note import Note
from spn.structural.gradients import Gradients, find_reachable, get_array, get_worker

# A place, and whether the stamps in it are finished.
Stage = tuple[str, bool]


@immutable()
class Arcs:
    """The arcs of one transition. Parallel inputs and outputs are added up."""

    inputs: dict[str, Node]
    flushed: list[str]
    tested: list[str]
    outputs: dict[str, Node]


class GradientFlow:
    """The ways that stamps take through a net, which may be folded.

    Attributes
    ----------
    arcs : dict of str to Arcs
        The arcs of each transition.
    carriers : set of str
        The places that lie on a way from a read to an update. Only their tokens have stamps.
    cancelling : set of (str, str)
        Each transition and place whose flush arc throws the stamps away.
    copies : dict of str to list of str
        For each local update, the gradient places of the workers whose parameters it changes.

    Raises
    ------
    UnsupportedError
        If a role is missing, or if the tokens of a read cannot reach an update. The message says
        what to declare.
    """

    def __init__(self, net: Net) -> None:
        _check_roles(net)
        self.net = net
        self.reads = set(net.roles.read)
        self.updates = {*net.roles.update, *net.roles.local_update}
        self.gradient_places = set(net.roles.gradient)
        self.arcs = {t.name: _collect_arcs(t) for t in net.transitions}
        self._routes: Gradients | None = None
        self._route_places: set[str] = set()
        with suppress(UnsupportedError):
            self._routes = Gradients(net)
            self._route_places = {p for route in self._routes.routes for p in route.places}
        self._resources = self._find_resources()
        self.cancelling = set(self._find_cancelling_flushes())
        self._passes_updates = False
        self._stages = self._find_stages()
        # In a delayed exchange, an update applies the last gradient and sends the next on its way.
        self._passes_updates = not self._reaches_gradient_place()
        if self._passes_updates:
            self._stages = self._find_stages()
        if collecting := self._find_collecting_flushes():
            self.cancelling -= collecting
            self._stages = self._find_stages()
        self.carriers = {place for place, _ in self._stages}
        self._check_reads()
        self.copies = self._assign_local_updates()

    # --- the rules

    def _find_resources(self) -> set[str]:
        """Return the places whose tokens are idle workers, locks or credits, and not gradients.

        Such places start with tokens. The whole array counts, because in round robin only the
        first of the places ``turn[i]`` does.
        """
        marked_arrays = {get_array(p.name) for p in self.net.places if as_node(p.initial) != ZERO}
        marked = {p.name for p in self.net.places if get_array(p.name) in marked_arrays}
        return marked - self.gradient_places - self._route_places

    def _find_cancelling_flushes(self) -> Iterator[tuple[str, str]]:
        """Yield the flush arcs that may remove unfinished work or late gradients, as with backups.

        Other flush arcs collect gradients, as ``flush summed`` does after gradient accumulation.
        """
        timed = (t.name for t in self.net.transitions if isinstance(t, Timed))
        cancellable = self.gradient_places.union(*(self.arcs[t].inputs for t in timed))
        for t, arcs in self.arcs.items():
            for place in cancellable.intersection(arcs.flushed):
                # In `3*ready, flush ready`, an update takes all gradients once there are three.
                if not (t in self.updates and place in arcs.inputs):
                    yield t, place

    def _find_collecting_flushes(self) -> set[tuple[str, str]]:
        """Return those of the `cancelling` flush arcs that must be meant to collect gradients.

        One such arc moves its tokens on towards an update, as in ``flush p -> #p*q``. Another is
        the only way out of a place or into an update, as when a server takes whatever has arrived
        by a deadline.
        """
        if not self.cancelling:
            return set()
        reached = self._search_forwards(self._link_stages(self.cancelling))
        unfed = [t for t in self.updates if ("firing", t, True) not in reached]
        links = self._link_stages(cancelling=())
        before_any_update = self._search_backwards(links, self.updates)
        before_unfed_update = self._search_backwards(links, unfed)

        def is_moved_on(t: str, place: str, is_finished: bool) -> bool:
            following = self._list_next_stages(t, is_finished=is_finished)
            return (place, is_finished) in reached and any(
                place in find_places(self.arcs[t].outputs[stage[0]])
                for stage in following
                if stage in before_any_update
            )

        def is_only_way(t: str, place: str) -> bool:
            has_other_way = (place, True) in self._stages
            goal = before_unfed_update if has_other_way else before_any_update
            return (place, True) in reached and ("firing", t, True) in goal

        return {
            (t, place)
            for t, place in self.cancelling
            if is_only_way(t, place) or is_moved_on(t, place, True) or is_moved_on(t, place, False)
        }

    def _list_sources(self, t: str, cancelling: Collection[tuple[str, str]]) -> list[str]:
        """List the places from which a transition gets stamps."""
        arcs = self.arcs[t]
        collected = [p for p in arcs.flushed if (t, p) not in cancelling]
        return [*arcs.inputs, *collected, *self.list_tested(t)]

    def list_tested(self, t: str) -> list[str]:
        """List the places whose stamps a transition copies. A gradient place must be taken from."""
        return [place for place in self.arcs[t].tested if place not in self.gradient_places]

    def list_stamped_outputs(self, t: str) -> list[str]:
        """List the output places of a transition whose new tokens get stamps."""
        outputs = self.arcs[t].outputs
        if t in self.updates and t not in self.reads and not self._passes_updates:
            # The replies and credits that an update gives out are not gradients. A gradient passes
            # through an update only before it is finished, as in a local step before an exchange.
            return [p for p in outputs if p in self._route_places]
        return [p for p in outputs if p not in self._resources]

    def _list_next_stages(self, t: str, *, is_finished: bool) -> list[Stage]:
        """List where a firing puts a stamp that it has taken."""
        if t in self.reads or (t in self.updates and is_finished):
            return []
        return [(p, is_finished or p in self.gradient_places) for p in self.list_stamped_outputs(t)]

    def _list_first_stages(self, read: str) -> list[Stage]:
        return [(p, p in self.gradient_places) for p in self.list_stamped_outputs(read)]

    # --- the ways from the reads to the updates

    def _link_stages(self, cancelling: Collection[tuple[str, str]]) -> list[tuple[object, object]]:
        """List the edges of the graph along which stamps move.

        A transition is a node too, or a barrier of N workers would need N * N edges.
        """
        links: list[tuple[object, object]] = []
        for t in self.arcs:
            sources = self._list_sources(t, cancelling)
            for is_finished in (False, True):
                firing = ("firing", t, is_finished)
                links += (((p, is_finished), firing) for p in sources)
                links += ((firing, x) for x in self._list_next_stages(t, is_finished=is_finished))
        return links

    def _search_forwards(self, links: Iterable[tuple[object, object]]) -> set[object]:
        return _search((x for t in self.reads for x in self._list_first_stages(t)), links)

    def _search_backwards(
        self, links: Iterable[tuple[object, object]], updates: Iterable[str]
    ) -> set[object]:
        return _search((("firing", t, True) for t in updates), ((b, a) for a, b in links))

    def _reaches_gradient_place(self) -> bool:
        if self._stages:
            return True
        reached = self._search_forwards(self._link_stages(self.cancelling))
        return any((place, True) in reached for place in self.gradient_places)

    def _find_stages(self) -> set[Stage]:
        """Return the stages that lie on a way from a read to an update."""
        links = self._link_stages(self.cancelling)
        nodes = self._search_forwards(links) & self._search_backwards(links, self.updates)
        stages = ((p.name, is_finished) for p in self.net.places for is_finished in (False, True))
        return {stage for stage in stages if stage in nodes}

    def _check_reads(self) -> None:
        for t in self.net.transitions:
            if t.name not in self.reads:
                continue
            if self._stages.isdisjoint(self._list_first_stages(t.name)):
                raise self._explain_dead_end(t.name)
            if isinstance(t, Timed) and t.memory is not Memory.RESTART:
                raise UnsupportedError(
                    f"the read {t.name} can be suspended",
                    "give the role read to an immediate transition before it",
                )

    def _explain_dead_end(self, read: str) -> UnsupportedError:
        reached = _search(self._list_first_stages(read), self._link_stages(self.cancelling))
        entered = sorted(p for p in self.gradient_places if (p, True) in reached)
        if entered:
            problem = f"no tokens lead from {entered[0]} to an update"
        else:
            problem = f"no tokens lead from {read} to a place with the role gradient"
        is_finished = bool(entered)
        firings = (t for t in self.arcs if ("firing", t, is_finished) in reached)
        resources = sorted({p for t in firings for p in self.arcs[t].outputs} & self._resources)
        advice = "let each gradient travel there as a token"
        if resources:
            advice += (
                f", or give the role gradient to a place on its way that starts with tokens, since "
                f"such a place, like {resources[0]}, otherwise counts as a resource"
            )
        return UnsupportedError(problem, advice)

    def _assign_local_updates(self) -> dict[str, list[str]]:
        """Assign each to the gradient places that it takes from, or else to that with its index."""
        by_worker = defaultdict(list)
        for place in self.net.roles.gradient:
            by_worker[get_worker(place)].append(place)
        copies = {}
        for t in self.net.roles.local_update:
            taken = (*self.arcs[t].inputs, *self.arcs[t].flushed)
            copies[t] = [place for place in taken if place in self.gradient_places]
            if not copies[t]:
                copies[t] = by_worker[get_worker(t)]
                if len(copies[t]) != 1:
                    raise UnsupportedError(
                        f"the index of {t} does not identify one gradient place",
                        "give each local update the index of its worker's gradient place",
                    )
        return copies

    # --- discarded gradients

    @cached_property
    def _consumers(self) -> Mapping[str, list[str]]:
        consumers = defaultdict(list)
        for t, arcs in self.arcs.items():
            for place in {*arcs.inputs, *arcs.flushed}:
                consumers[place].append(t)
        return consumers

    @cached_property
    def _safe_stages(self) -> set[Stage]:
        """The stages from which no stamp is ever lost. This is a greatest fixed point."""
        safe = set(self._stages)
        while unsafe := {stage for stage in safe if self._may_lose(stage, safe)}:
            safe -= unsafe
        return safe

    def _may_lose(self, stage: Stage, safe: Collection[Stage]) -> bool:
        place, _ = stage
        return not all(self._delivers(t, stage, safe) for t in self._consumers[place])

    def _delivers(self, t: str, stage: Stage, safe: Collection[Stage]) -> bool:
        """Return whether every firing applies the stamps of a stage, or puts them in a safe one."""
        place, is_finished = stage
        if (t, place) in self.cancelling:
            return False
        if t in self.updates and is_finished:
            return True
        for following in self._list_next_stages(t, is_finished=is_finished):
            count = self.arcs[t].outputs[following[0]]
            if following in safe and (constant(count) or count == Tokens(place)):
                return True
        return False

    def _is_safe_read(self, read: str) -> bool:
        return not self._safe_stages.isdisjoint(self._list_first_stages(read))

    @property
    def may_discard(self) -> bool:
        """Whether the structure of the net allows a read that is never applied."""
        return not all(map(self._is_safe_read, self.reads))

    def ages_stopped_workers(self) -> bool:
        """Return whether every update ages the gradient of a stopped worker, which is never dropped."""
        roles = self.net.roles
        if not (roles.update and roles.compute) or self.may_discard:
            return False
        return all(
            any((place, False) in self._safe_stages for place in self.arcs[t].inputs)
            for t in roles.compute
        )

    def derive_discarded_share(self) -> Node:
        """Return the body of ``P(discarded)``, if possible in terms that exact solvers know."""
        if not self.may_discard:
            return ZERO
        if self._applied_rate is None:
            return Discarded()
        return 1 - self._applied_rate / self._add_throughputs(self._count_reads())

    def count_applied(self, rate: Node) -> Node:
        """Return the body of ``applied(rate)``, which is ``rate * (1 - P(discarded))``."""
        if not self.may_discard:
            return rate
        factor = self._divide_by_reads(rate)
        if self._applied_rate is not None and factor is not None:
            # Without the quotient, a net that deadlocks has the rate 0 and not 0 / 0.
            return fold(factor * self._applied_rate)
        return rate * (1 - self.derive_discarded_share())

    def _divide_by_reads(self, rate: Node) -> Node | None:
        """Return the constant c if a measure is c times the rate of all reads."""

        def to_variable(atom: Node) -> Node:
            return Tokens(atom.transition) if isinstance(atom, Throughput) else atom

        form = linear_form(map_atoms(rate, to_variable))
        if form is None or form[1] or form[0].keys() != self.reads:
            return None
        factors = {form[0][t] / count for t, count in self._count_reads().items()}
        return as_node(factors.pop()) if len(factors) == 1 else None

    def _count_replicas(self, node: str) -> int:
        return self.net.folding.count(node) if self.net.folding else 1

    def _count_reads(self) -> dict[str, int]:
        return {t: self._count_replicas(t) for t in self.net.roles.read}

    def _add_throughputs(self, counts: Mapping[str, int]) -> Node:
        return add_all(count * Throughput(t) for t, count in counts.items())

    @cached_property
    def _applied_rate(self) -> Node | None:
        """Applied gradients per second as a sum of throughputs, or None if there is no such sum.

        There is one if each read puts one token on one route, and each transition that takes
        tokens from the end of a route either always delivers them or always drops them.
        """
        if self._routes is None:
            return None
        routes = self._routes.routes
        entries = [(t, route) for route in routes for t in route.entries]
        for t, route in entries:
            if [n for p, n in self.arcs[t].outputs.items() if p in route.places] != [as_node(1)]:
                return None
        if len(entries) != len(self.reads):
            return None
        counts = defaultdict[str, int](int)
        for route in routes:
            for t in self._consumers[route.end]:
                taken = constant(self.arcs[t].inputs.get(route.end, ZERO))
                is_flushed = route.end in self.arcs[t].flushed
                if (
                    taken
                    and not is_flushed
                    and self._delivers(t, (route.end, True), self._safe_stages)
                ):
                    replicas = max(self._count_replicas(t), self._count_replicas(route.end))
                    counts[t] += int(taken) * replicas
                elif not self._drops(t, route.end):
                    return None
        return self._add_throughputs(counts)

    def _drops(self, t: str, place: str) -> bool:
        """Return whether no gradient that a transition takes from a place can be applied."""
        if place not in self._list_sources(t, self.cancelling):
            return True
        following = self._list_next_stages(t, is_finished=True)
        return t not in self.updates and self._stages.isdisjoint(following)


def explain_missing_staleness(net: Net) -> str:
    """Say why the gradients of a net cannot be followed and what to do, or return "" if they can."""
    try:
        GradientFlow(net.folded or net)
    except UnsupportedError as error:
        return f"gradients cannot be followed, because {error}"
    return ""


def describe_missing_roles(model: Model) -> Iterator[Note]:
    """Yield a note if a model has reads, but lacks the role with which staleness is measured."""
    roles = (model.net.folded or model.net).roles
    is_undeclared = not roles.gradient and "gradient" not in roles.absent
    if roles.read and is_undeclared and all(m.name != STALENESS for m in model.measures):
        yield Note(f"{STALENESS} is not measured, since {_name_missing_roles(roles)}")


def _name_missing_roles(roles: Roles) -> str:
    missing = roles.list_missing("max_staleness")
    names = ["update (or local_update)" if role == "update" else role for role in missing]
    if len(names) == 1:
        return f"the role {names[0]} is not declared"
    return f"the roles {join_names(names)} are not declared"


def _check_roles(net: Net) -> None:
    if missing := net.roles.list_missing("max_staleness"):
        raise UnsupportedError(
            _name_missing_roles(net.roles), f"add a statement such as `role {missing[0]} : …`"
        )
    if net.roles.update and net.roles.local_update:
        raise UnsupportedError(
            "the model has the roles update and local_update", "declare only one"
        )


def _collect_arcs(t: Transition) -> Arcs:
    arcs = Arcs({}, [], [], {})
    for arc in t.arcs:
        if arc.kind is INPUT or arc.kind is OUTPUT:
            counts = arcs.inputs if arc.kind is INPUT else arcs.outputs
            if arc.place in counts:
                counts[arc.place] = fold(counts[arc.place] + arc.multiplicity)
            else:
                counts[arc.place] = arc.multiplicity
        elif arc.kind is FLUSH:
            arcs.flushed.append(arc.place)
        elif arc.kind is ArcKind.TEST:
            arcs.tested.append(arc.place)
    return arcs


def _search(start: Iterable[object], links: Iterable[tuple[object, object]]) -> set[object]:
    """Return the nodes of a graph that can be reached from some nodes."""
    successors = defaultdict(list)
    for source, target in links:
        successors[source].append(target)
    return find_reachable(list(start), successors.__getitem__)
