"""Which tokens of a net carry gradients, so that a simulation can follow each gradient.

A ``read`` puts a new *stamp* on its output tokens, and other firings pass the stamps of their input
tokens on to their outputs. A stamp is *finished* once it has entered a place with the role
``gradient``. An update applies the finished stamps that it takes. A gradient whose stamp disappears
without being applied is *discarded*. If a read serves several steps, each step gets a new stamp
that is as old as the read.

This module decides which arcs pass stamps on, and :mod:`spn.kernels.stamps` moves them. Unlike the
routes of :mod:`spn.structural.gradients`, stamps may be merged into batches, copied and dropped.
docs/reference/mechanisms.md states the rules for users.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, KeysView, Mapping
from contextlib import suppress
from functools import cached_property
from typing import Any

from spn.core.expr.evaluate import fold
from spn.core.expr.linear import linear_form
from spn.core.expr.nodes import ONE, Node, Tokens, as_node, constant
from spn.core.expr.symbols import ZERO, UnsupportedError, add_all, find_places
from spn.core.graphs import find_reachable
from spn.core.grouping import group_pairs
from spn.core.measure import STALENESS, Discarded, Throughput, map_atoms
from spn.core.model import Model
from spn.core.net.model import INFINITE, Memory, Net, Timed, timed_transitions
from spn.core.net.token_clocks import is_ageing
from spn.core.note import Note
from spn.structural.gradient_arcs import (
    assign_local_updates,
    check_roles,
    collect_arcs,
    find_counted_outputs,
    find_waiting_workers,
    get_array,
    name_arrays,
    name_missing_roles,
)
from spn.structural.gradients import Gradients

# A place, and whether the stamps in it are finished.
Stage = tuple[str, bool]


class GradientFlow:
    """The ways that stamps take through a net, which may be folded.

    Attributes
    ----------
    arcs : dict of str to Arcs
        The arcs of each transition.
    carriers : set of str
        The places that lie on a way from a read to an update. Only their tokens have stamps.
    cancelling : set of (str, str)
        Each transition and place whose flush arc throws the stamps away, unless it is in `moves`.
    moves : dict of (str, str) to list of str
        For each transition and place whose tokens it moves one by one, as in ``flush p -> #p*q``,
        the places that get them.
    starts : set of str
        The transitions that start a gradient each time they fire.
    split_places : set of str
        The inputs of those starts that need nothing else. Each token in them is a gradient already.
    pools : set of str
        The carriers in which several tokens are served at once.
    copies : dict of str to list of str
        For each local update, the gradient places of the workers whose parameters it changes.

    Raises
    ------
    UnsupportedError
        If a role is missing, if the tokens of a read cannot reach an update, or if the net can be
        read in several ways. The message says what to declare.
    """

    def __init__(self, net: Net) -> None:
        check_roles(net.roles)
        self.net = net
        self.reads = set(net.roles.read)
        self.updates = {*net.roles.update, *net.roles.local_update}
        self.gradient_places = set(net.roles.gradient)
        self.arcs = collect_arcs(net)
        self._timed = {t.name for t in timed_transitions(net)}
        self._routes: Gradients | None = None
        self._route_places: set[str] = set()
        with suppress(UnsupportedError):
            self._routes = Gradients(net)
            self._route_places = {p for route in self._routes.routes for p in route.places}
        self._resources = self._find_resources()
        self.cancelling = set(self._find_cancelling_flushes())
        self.moves: dict[tuple[str, str], list[str]] = {}
        self._passes_updates = False
        self._stages = self._find_stages()
        # In a delayed exchange, an update applies the last gradient and sends the next on its way.
        self._passes_updates = not self._reaches_gradient_place()
        if self._passes_updates:
            self._stages = self._find_stages()
        if collecting := self._find_collecting_flushes():
            self.cancelling -= collecting
            self._stages = self._find_stages()
        # With local updates, a token that is given to a random worker could reach the wrong one.
        if not net.roles.local_update:
            self._follow_moves()
        self.carriers = {place for place, _ in self._stages}
        self._check_reads()
        self.copies = assign_local_updates(net)
        self._stores: set[str] = set()  # the places that keep parameters for later steps
        self.split_places: set[str] = set()
        self.pools = self._find_pools()
        self._check_pool_moves()
        self.starts = self._find_starts()

    # --- the rules

    def _find_resources(self) -> set[str]:
        """Return the places whose tokens are idle workers, locks or credits, and not gradients.

        Such places start with tokens. The whole array counts, because in round robin only the
        first of the places ``turn[i]`` does.
        """
        marked_arrays = {get_array(p.name) for p in self.net.places if as_node(p.initial) != ZERO}
        marked = {p.name for p in self.net.places if get_array(p.name) in marked_arrays}
        # A cache may start with the initial parameters, but a read must put its stamp somewhere.
        for outputs in (self.arcs[t].outputs.keys() for t in self.reads):
            if outputs <= marked:
                marked -= outputs
        return (marked - self.gradient_places - self._route_places) | find_waiting_workers(self.net)

    def _find_cancelling_flushes(self) -> Iterator[tuple[str, str]]:
        """Yield the flush arcs that may remove unfinished work or late gradients, as with backups.

        Other flush arcs collect gradients, as ``flush summed`` does after gradient accumulation.
        """
        cancellable = self.gradient_places.union(*(self.arcs[t].inputs for t in self._timed))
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

    def _follow_moves(self) -> None:
        """Find the `moves`, and update the stages and the cancelling flush arcs accordingly."""
        for t, arcs in self.arcs.items():
            # Without a gradient of its own, an update applies those that it collects.
            applies_flushed = t in self.updates and not self._has_carrier(arcs.inputs)
            for place, target in find_counted_outputs(arcs) if arcs.flushed else ():
                is_collected = (place, True) in self._stages and (t, place) not in self.cancelling
                if not (
                    t in self.reads
                    or target in self._resources
                    or (applies_flushed and is_collected)
                ):
                    self.moves.setdefault((t, place), []).append(target)
        if not self.moves:
            return
        self._stages = stages = self._find_stages()
        for (t, place), targets in self.moves.items():
            arcs = self.arcs[t]
            # Workers that go back to work, as in `parameters, flush waiting -> #waiting*busy`, leave
            # their finished gradients behind.
            targets[:] = [
                q
                for q in targets
                if self._has_carrier([q])
                and self._has_carrier([place])
                and ((place, False) in stages or (q, False) not in stages)
            ]
            # The other outputs are meant for the other tokens that the firing takes, if any.
            if targets and self._has_carrier(p for p in arcs.flushed if p != place):
                self.cancelling.add((t, place))
            # A gradient of its own is joined neither by moved tokens nor by those of the last age.
            if targets and self._has_carrier(arcs.inputs):
                self.cancelling |= {(t, p) for p in (place, *targets) if p in arcs.flushed}
        self._stages = self._find_stages()

    def _has_carrier(self, places: Iterable[str]) -> bool:
        return any((p, False) in self._stages or (p, True) in self._stages for p in places)

    def _list_moved_stages(self, t: str, stage: Stage) -> list[Stage]:
        place, is_finished = stage
        return [
            (q, is_finished or q in self.gradient_places) for q in self.moves.get((t, place), ())
        ]

    def _check_pool_moves(self) -> None:
        """Refuse to merge the running gradients of a pool, as ``min(#p, 2)*q`` would."""
        served = {p for t in self._timed for p in self.arcs[t].inputs}
        for t, arcs in self.arcs.items():
            for target in sorted(served.intersection(arcs.outputs) - self._resources):
                for place in sorted(
                    self.pools.intersection(find_places(arcs.outputs[target]), arcs.flushed)
                ):
                    if t not in self.reads and (t, place) not in self.moves:
                        raise UnsupportedError(
                            f"it is unclear which tokens of {place} {t} moves to {target}",
                            f"move all of them, as in `flush {place} -> #{place}*{target}`, or one "
                            "in each firing",
                        )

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
        for t, place in self.moves:
            for stage in ((place, False), (place, True)):
                links += ((stage, x) for x in self._list_moved_stages(t, stage))
        return links

    def _search_forwards(self, links: Iterable[tuple[object, object]]) -> KeysView[Any]:
        return _search((x for t in self.net.roles.read for x in self._list_first_stages(t)), links)

    def _search_backwards(
        self, links: Iterable[tuple[object, object]], updates: Iterable[str]
    ) -> KeysView[Any]:
        return _search((("firing", t, True) for t in updates), ((b, a) for a, b in links))

    def _reaches_gradient_place(self) -> bool:
        if self._stages:
            return True
        reached = self._search_forwards(self._link_stages(self.cancelling))
        return any((place, True) in reached for place in self.gradient_places)

    def _find_stages(self) -> KeysView[Stage]:
        """Return the stages that lie on a way from a read to an update, in the order of that way."""
        links = self._link_stages(self.cancelling)
        before_update = self._search_backwards(links, self.updates)
        nodes = (x for x in self._search_forwards(links) if x in before_update)
        return dict.fromkeys(x for x in nodes if len(x) == 2).keys()  # Firings have three entries.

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
                f"; a place that starts with tokens, like {resources[0]}, counts as a resource, so "
                "let it start empty, or give it the role gradient if it holds finished gradients"
            )
        return UnsupportedError(problem, advice)

    def _find_pools(self) -> set[str]:
        """Return the carriers in which several tokens are served at once."""
        pools = set()
        for t in self.net.transitions:
            if isinstance(t, Timed) and t.servers != 1:
                for place in self.carriers.intersection(self.arcs[t.name].inputs):
                    pools.add(place)
                    rivals = [u for u in self._consumers[place] if place in self.arcs[u].inputs]
                    if t.servers != INFINITE and len(rivals) > 1 and is_ageing(t):
                        raise UnsupportedError(
                            f"the clocks of {t.name} belong to no token of {place}",
                            "write `servers inf`, so that a token that leaves takes its clock along",
                        )
        return pools

    # --- several gradients from one read

    def _find_starts(self) -> set[str]:
        """Return the transitions whose firings each start a gradient.

        These are the reads, unless a read only stores parameters for later steps. A step then
        starts where a transition takes one of several copies, or tests a cache.
        """
        roles = self.net.roles
        unfinished = {place for place, is_finished in self._stages if not is_finished}
        finished = self.carriers - unfinished
        producers = group_pairs(
            (place, t) for t, arcs in self.arcs.items() for place in arcs.outputs
        )
        sources = {  # of each transition that moves unfinished gradients
            t: set()
            if t in self.reads
            else unfinished.intersection(self._list_sources(t, self.cancelling))
            for place in unfinished | self.gradient_places
            for t in producers[place]
        }
        for (t, place), targets in self.moves.items():
            if targets and place in unfinished and t in sources:
                sources[t].add(place)

        def list_earlier(t: str) -> list[str]:
            return [u for place in sources[t] for u in producers[place]]

        stamped = set(unfinished)  # the places in which every token has a stamp
        while True:
            unstamped = {t for t in sources if not sources[t] & stamped} - self.reads
            lost = {place for t in unstamped for place in self.arcs[t].outputs} & stamped
            if not lost:
                break
            stamped -= lost
        last = {t for place in self.gradient_places for t in producers[place]}
        # A finished gradient may return to its place, for example to repeat a failed transfer.
        unstamped = {
            t for t in unstamped if finished.isdisjoint(self._list_sources(t, self.cancelling))
        }
        # A token that has computed nothing, such as a failed worker's empty share, is no gradient.
        if unread := unstamped & (sources.keys() & (roles.step + roles.compute) or last):
            raise UnsupportedError(
                f"{min(unread)} can fire for a token that comes from no read",
                "if a step reuses parameters, let it test a place that the read fills; if such a "
                "token is no new gradient, name the transitions that compute with `role compute`",
            )
        copies = self._find_copies(sources)
        starts = set(self.reads)
        # What follows a step, such as a transfer in several chunks, belongs to one gradient.
        for t in find_reachable(sources.keys() & roles.step or last, list_earlier):
            arcs = self.arcs[t]
            own = sources[t] & stamped
            kept = {p for p in own if arcs.taken.get(p) == arcs.outputs.get(p)}
            if not (own and own <= kept | copies and self.carriers & arcs.outputs.keys() - kept):
                continue
            starts.add(t)
            if t in self._timed and not kept and arcs.inputs.keys() == own:
                self.split_places |= own  # The step is under way as soon as its copy is there.
                continue
            self._stores |= own
            is_replaced = any(p in self.arcs[u].taken for p in own for u in producers[p] if u != t)
            if t in self._timed and own == kept and is_replaced:
                raise UnsupportedError(
                    f"the parameters in {min(own)} may be replaced while {t} runs",
                    "let an immediate transition start the step and test that place",
                )
        # The search starts behind the gradient places, so that it ends at a start that fills one.
        return starts & (last | find_reachable(last - starts, list_earlier, starts))

    def _find_copies(self, sources: Mapping[str, set[str]]) -> set[str]:
        """Return the places that get several tokens of one read, which no firing joins again."""
        joined = {
            ONE,
            *(n for t in sources for p, n in self.arcs[t].taken.items() if p in sources[t]),
        }
        roles = self.net.roles
        # A read that several workers share gives each of them a copy, in a place of its own.
        is_shared = roles.update and len(roles.read) < len(roles.compute or roles.gradient)
        broadcasts = set()
        for t in self.reads if is_shared else ():
            outputs = self.carriers.intersection(self.arcs[t].outputs)
            if not any(outputs <= places for places in sources.values()):
                broadcasts.add(t)
        return {
            place
            for t, arcs in self.arcs.items()
            for place, n in arcs.outputs.items()
            if t in broadcasts or (n not in joined and (t in self.reads or constant(n)))
        }

    # --- discarded gradients

    @cached_property
    def _consumers(self) -> Mapping[str, list[str]]:
        return group_pairs((place, t) for t, arcs in self.arcs.items() for place in arcs.taken)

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
        if any(x in safe for x in self._list_moved_stages(t, stage)):
            # In `p, flush p -> (#p - 1)*q`, one token is not moved.
            if place not in self.arcs[t].inputs:
                return True
        elif (t, place) in self.cancelling:
            return False
        if t in self.updates and is_finished:
            return True
        for following in self._list_next_stages(t, is_finished=is_finished):
            count = self.arcs[t].outputs[following[0]]
            if following in safe and (constant(count) or count == Tokens(place)):
                return True
        return False

    def _is_safe_start(self, t: str) -> bool:
        # A cache that the transition puts back holds the parameters, and not the gradient.
        stages = (x for x in self._list_first_stages(t) if x[0] not in self._stores)
        return not self._safe_stages.isdisjoint(stages)

    @property
    def may_discard(self) -> bool:
        """Whether the structure of the net allows a gradient that is never applied."""
        may_cancel = any((place, False) not in self._safe_stages for place in self.split_places)
        return may_cancel or not all(map(self._is_safe_start, self.starts))

    def list_discarders(self) -> list[str]:
        """List the transitions that may remove a token with a gradient, and not pass it on."""
        if not self.may_discard:
            return []
        # A quorum applies the gradients that it tests, and their tokens are removed afterwards.
        tested = {(place, True) for t in self.arcs for place in self.list_tested(t)}
        return [
            t
            for stage in self._stages
            if stage not in tested and stage[0] not in self._stores
            for t in self._consumers[stage[0]]
            if not self._delivers(t, stage, self._stages)
        ]

    def is_applied(self, t: str, place: str) -> bool | None:
        """Return whether a gradient that `t` takes from its place is applied; None if it varies."""
        if self._delivers(t, (place, True), self._safe_stages):
            return True
        if self.moves.get((t, place)):
            return None
        if place not in self._list_sources(t, self.cancelling):
            return False
        following = self._list_next_stages(t, is_finished=True)
        return False if self._stages.isdisjoint(following) else None

    def describe(self) -> str:
        """Say where a gradient is read, which places it passes, and where it ends."""
        roles = self.net.roles
        # The library's components would fill the sentence with their inner places.
        places = (re.sub(r"\..*", ".*", place) for place, _ in self._stages)
        text = f"A gradient is read by {name_arrays(roles.read)}"
        if later := self.starts - self.reads:
            text += f", is started by {name_arrays(sorted(later))}"
        text += f", passes through {name_arrays(places)}, is applied by {name_arrays(roles.update + roles.local_update)}"
        if discarders := self.list_discarders():
            return f"{text}, and can be discarded by {name_arrays(discarders)}."
        return f"{text}, and {'may be' if self.may_discard else 'is never'} discarded."

    def ages_stopped_workers(self) -> bool:
        """Return whether, short of a fault, every update ages the gradient of a stopped worker."""
        roles = self.net.roles
        if not (roles.update and roles.compute and {*self.list_discarders()} <= {*roles.fault}):
            return False
        return all(
            t in self.reads or any((place, False) in self._stages for place in self.arcs[t].inputs)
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
        if len(entries) != len(self.reads) or any(
            self._count_replicas(t) < self._count_replicas(route.end) for t, route in entries
        ):
            return None
        counts = defaultdict[str, int](int)
        for route in routes:
            for t in self._consumers[route.end]:
                taken = constant(self.arcs[t].inputs.get(route.end, ZERO))
                is_applied = self.is_applied(t, route.end)
                if is_applied and taken and route.end not in self.arcs[t].flushed:
                    replicas = max(self._count_replicas(t), self._count_replicas(route.end))
                    counts[t] += int(taken) * replicas
                elif is_applied is not False:
                    return None
        return self._add_throughputs(counts)


def explain_missing_staleness(net: Net) -> str:
    """Say why the gradients of a net cannot be followed and what to do, or return "" if they can."""
    try:
        GradientFlow(net.compact)
    except UnsupportedError as error:
        return f"gradients cannot be followed, because {error}"
    return ""


def describe_gradients(model: Model, *, is_brief: bool = False) -> Iterator[str | Note]:
    """Yield the sentence that says which way gradients take, or a note on the missing role.

    With `is_brief`, the sentence is given only if it reports a guess: that a place holds waiting
    workers, and not gradients.
    """
    net = model.net.compact
    roles = net.roles
    is_undeclared = not roles.gradient and "gradient" not in roles.absent
    if roles.read and is_undeclared and all(m.name != STALENESS for m in model.measures):
        yield Note(f"{STALENESS} is not measured, since {name_missing_roles(roles)}")
    elif roles.gradient:
        try:
            if not is_brief or find_waiting_workers(net):
                yield GradientFlow(net).describe()
        except UnsupportedError as error:
            yield Note(f"gradients cannot be followed, because {error}")


def _search(start: Iterable[object], links: Iterable[tuple[object, object]]) -> KeysView[Any]:
    """Return the nodes of a graph that can be reached from some nodes."""
    successors = group_pairs(links)
    return find_reachable(list(start), successors.__getitem__)
