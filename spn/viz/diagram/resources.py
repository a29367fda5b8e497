"""Which parts of a net are servers, pools and queues.

Every place has a mean number of tokens, and most timed transitions have a utilisation. Few of these
values say where a system is congested: a failure clock runs nearly all the time, and a place of idle
threads is fullest when there is no load. The arcs and the place invariants tell the cases apart.

- A *pool* is a place whose tokens are lent out and come back, such as idle threads or free slots.
- A *server* is a timed transition with finitely many servers, for which tokens may have to wait.
- A *queue* is a place in which tokens wait for a server, a link or some other condition.

The rules only select what is worth showing. No computed value depends on them.
"""

import math
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import replace
from fractions import Fraction
from itertools import islice

from spn.core.expr.nodes import Call, Function, Node, Tokens, call, constant, equal, places_of, walk
from spn.core.expr.symbols import add_all, disjoin
from spn.core.graphs import find_reachable
from spn.core.grouping import group_pairs
from spn.core.measure import Average, Utilisation
from spn.core.net.enabling import clock_count_expression, enabling_condition
from spn.core.net.model import (
    INPUT,
    OUTPUT,
    Net,
    Timed,
    name_initial_tokens,
    place_index,
    timed_transitions,
    transition_index,
)
from spn.core.net.names import get_statement
from spn.core.net.timers import group_declared_arms, job_input
from spn.routes.arcs import collect_arcs
from spn.structural.bounds import QUICK
from spn.structural.incidence import incidence
from spn.structural.lp import minimum
from spn.structural.semiflows import place_semiflows

Invariant = Mapping[str, int]  # the weights of the places whose weighted sum of tokens is constant


class Resources:
    """The servers, pools and queues of a net, which may be folded.

    Attributes
    ----------
    pools : dict of str to expression
        For each pool, the measure of the share of its tokens that is in use.
    utilisations : dict of str to expression
        The measure of the utilisation of each transition that does work. Arrivals, failure clocks
        and delays with infinitely many servers have none.
    servers : set of str
        Those among these transitions that can be a bottleneck. They include the steps of a worker
        in a model of training.
    downtimes : dict of expression to expression
        For the utilisation of a server or pool that can fail or pause, the share that is down.
    queues : set of str
        The places in which tokens wait. Some may also be in service; see :meth:`express_waiting`.
    """

    def __init__(self, net: Net) -> None:
        self.net = net
        self._arcs = collect_arcs(net)
        self._timed = {t.name: t for t in timed_transitions(net)}
        self._initial = name_initial_tokens(net)
        # A self-loop is only a condition, so it neither takes nor gives.
        self._takes: dict[str, set[str]] = {}
        self._gives: dict[str, set[str]] = {}
        for t, arcs in self._arcs.items():
            loops = {p for p, amount in arcs.inputs.items() if arcs.outputs.get(p) == amount}
            self._takes[t] = arcs.taken.keys() - loops
            self._gives[t] = arcs.outputs.keys() - loops
        self._takers = group_pairs((p, t) for t, places in self._takes.items() for p in places)
        matrix = incidence(net)
        invariants = [
            {matrix.places[p]: weight for p, weight in vector.items()}
            for vector in place_semiflows(matrix, QUICK).vectors
        ]
        self._invariants = group_pairs((p, y) for y in invariants for p in y)
        self._totals: dict[tuple[int, int], int] = {}
        self._line_bounds: dict[str, float | Fraction] = {}  # by timer
        computing = {p for t in net.roles.compute for p in self._takes[t]}
        self._worker_places = {p for y in invariants if computing & y.keys() for p in y}

        self.pools: dict[str, Node] = {}
        self.downtimes: dict[Node, Node] = {}
        for place in self._takers:
            if place in self._invariants:
                self._add_pool(place)
            elif self._is_lock(place):
                self.pools[place] = Average(equal(Tokens(place), 0))
        self.utilisations = {
            name: self._express_utilisation(t)
            for name, t in self._timed.items()
            if any(map(self._works, self.list_arms(name)))
        }
        for name, utilisation in self.utilisations.items():
            self._add_downtime(self._timed[name], utilisation)
        self.servers = {
            t
            for t in self.utilisations
            if self._takes[t] & self._worker_places or self._can_be_outnumbered(self._timed[t])
        }
        self.queues = {p for p in self._takers if p not in self.pools and self._is_queue(p)}

    def count_copies(self, name: str) -> int:
        """Return the number of equal replicas for which a node stands."""
        return self.net.folding.count(name) if self.net.folding else 1

    def list_arms(self, name: str) -> list[Timed]:
        """Return the transitions that use the servers of a timed transition, which is one of them."""
        t = self._timed[name]
        return group_declared_arms(self.net)[t.timer] if t.timer else [t]

    def _count_tokens(self, invariant: Invariant, place: str) -> Fraction:
        """Return the most tokens that an invariant allows in one copy of a place."""
        copies = self.count_copies(place)
        key = id(invariant), copies  # All places of a long cycle ask for the same sum.
        if key not in self._totals:
            self._totals[key] = sum(
                weight * self._initial[p] * max(1, self.count_copies(p) // copies)
                for p, weight in invariant.items()
            )
        return Fraction(self._totals[key], invariant[place])

    def _find_bound(self, place: str) -> float | Fraction:
        bounds = (self._count_tokens(y, place) for y in self._invariants.get(place, ()))
        return min(bounds, default=math.inf)

    # --- pools

    def _add_pool(self, place: str) -> None:
        """Record the share of a place's tokens that jobs hold, if the place is a pool."""
        # Of several invariants, that with the fewest tokens is about the resource itself.
        invariant = min(
            self._invariants[place], key=lambda y: (self._count_tokens(y, place), len(y))
        )
        total = self._count_tokens(invariant, place)
        borrowers = list(self._list_borrowers(place, invariant))
        is_worker = total == 1 and place in self._worker_places
        if is_worker or not (total and borrowers):
            return

        takers = self._takers[place]
        # Once the place is known to be a pool, whatever joins its token to another is a job.
        borrowers += (t for t in takers if self._takes[t] - invariant.keys())
        others = [t for t in takers if t not in borrowers]
        if any(map(self._is_automatic, others)):
            return  # No token stays here, as with a server that polls.
        held = self._follow(borrowers, place, invariant) - self._follow(others, place, invariant)
        if not held or any(self._initial[p] for p in held):
            return
        # A server that has failed or is switched off is not in use either.
        unused: dict[str, Node] = {}
        for p in sorted(invariant.keys() - held):
            if self.count_copies(p) < self.count_copies(place):
                return  # The place mixes the tokens of all replicas.
            copies = self.count_copies(p) // self.count_copies(place)
            weight = Fraction(copies * invariant[p], invariant[place])
            unused[p] = Average(Tokens(p)) if weight == 1 else weight * Average(Tokens(p))
        self.pools[place] = 1 - add_all(unused.values()) / total
        del unused[place]
        if unused:
            self.downtimes[self.pools[place]] = add_all(unused.values()) / total

    def _is_lock(self, place: str) -> bool:
        """Return whether jobs borrow the only token of a place, although no invariant shows it.

        A disk that writes all waiting records at once has none, because the batches vary in size.
        """
        takers = self._takers[place]
        if self._initial[place] != 1 or takers != list(self._list_borrowers(place, {place: 1})):
            return False
        held = self._follow(takers, place, self._initial)
        givers = [t for t, places in self._gives.items() if place in places]
        return bool(givers) and all(t not in takers and held & self._takes[t] for t in givers)

    def _follow(self, transitions: Collection[str], home: str, invariant: Invariant) -> set[str]:
        """Return the places that a token can pass after some transitions, until it is `home`."""

        def list_outputs(names: Iterable[str]) -> list[str]:
            return [p for t in names for p in self._gives[t] if p in invariant and p != home]

        first = list_outputs(transitions)
        return set(find_reachable(first, lambda p: list_outputs(self._takers.get(p, ()))))

    def _is_automatic(self, name: str) -> bool:
        """Return whether a transition removes the tokens of its place at once, whatever happens."""
        t = self.net.transitions[transition_index(self.net)[name]]
        conditions = [arc for arc in t.arcs if arc.kind is not OUTPUT]
        outputs = (self.net.places[place_index(self.net)[p]] for p in self._gives[name])
        if any(place.capacity is not None for place in outputs):
            return False  # A full place blocks the transition.
        return name not in self._timed and t.guard is None and len(conditions) == 1

    def _list_borrowers(self, place: str, invariant: Invariant) -> Iterator[str]:
        """Yield the transitions that take a token from a place on behalf of a job."""
        for t in self._takers.get(place, ()):
            partners = self._takes[t] - invariant.keys()
            if t not in self._timed:
                if any(self._is_job(partner, place) for partner in partners):
                    yield t
            elif not partners and self._fills_slots(self._timed[t], place, invariant):
                yield t

    def _is_job(self, partner: str, place: str) -> bool:
        """Return whether, of two places that one firing takes from, `partner` has the job."""
        if self._initial[place] and not self._initial[partner]:
            return True
        if self._initial[place]:  # The customers of a closed net may start in their queue.
            return self._initial[partner] > self._initial[place]
        return partner not in self._invariants  # A pool of servers may start switched off.

    def _fills_slots(self, t: Timed, place: str, invariant: Invariant) -> bool:
        """Return whether a transition is an arrival that needs a free slot, as in basics/mm1k.spn.

        The slot is free again after one more delay. With more delays, the tokens are taken for the
        customers of a closed network.
        """
        stages = [p for p in invariant if self._timed.keys() & self._takers.get(p, ())]
        later = (u for p in stages if p != place for u in self._takers[p] if u in self._timed)
        is_returned = len(stages) == 2 and all(place in self._gives[u] for u in later)
        return is_returned and self._count_servers(t) < self._initial[place]

    # --- servers

    def _count_servers(self, t: Timed) -> float:
        """Return the servers of a transition, or infinity if its own tokens determine its rate."""
        if t.timer:  # Other limits apply to each arm, and not to the servers that they share.
            return float(t.servers)
        if places_of(t.speed) & self._takes[t.name]:  # as in exp(rate = #up * failure_rate)
            return math.inf
        # In `queue, cores -> done, cores`, the tokens that never leave are the servers.
        loops = (p for p in self._arcs[t.name].inputs if {p: 1} in self._invariants.get(p, ()))
        return min([float(t.servers), *(self._initial[p] for p in loops if self._initial[p])])

    def _express_utilisation(self, t: Timed) -> Node:
        servers = int(self._count_servers(t))
        if servers == t.servers:
            return Utilisation(t.name)
        return Average(clock_count_expression(t, self.net)) / servers

    def _add_downtime(self, t: Timed, utilisation: Node) -> None:
        """Record the share of the time in which switches, as in `?up` or `!down`, stop a server."""
        moved = self._takes[t.name] | self._gives[t.name]

        def is_flag(place: str) -> bool:
            invariants = self._invariants.get(place, ())
            return any(moved.isdisjoint(y) and self._is_isolated(y) for y in invariants)

        arcs = tuple(arc for arc in t.arcs if is_flag(arc.place) and arc.kind is not OUTPUT)
        guard = t.guard if t.guard is not None and all(map(is_flag, places_of(t.guard))) else None
        is_up = enabling_condition(replace(t, arcs=arcs, guard=guard), self.net)
        if places_of(is_up):
            self.downtimes[utilisation] = 1 - Average(is_up)

    def _can_be_outnumbered(self, t: Timed) -> bool:
        """Return whether a transition can have more tokens than servers."""
        if t.timer:
            return self._bound_line(t) > float(t.servers)
        jobs = self._takes[t.name] - self.pools.keys()
        needs = {p: constant(n) or 1 for p, n in self._arcs[t.name].inputs.items() if p in jobs}
        return any(self._find_bound(p) / n > self._count_servers(t) for p, n in needs.items())

    def _bound_line(self, t: Timed) -> float | Fraction:
        """Bound the tokens in the places of all arms of a timer together."""
        if t.timer not in self._line_bounds:
            places = [job_input(arm) for arm in self.list_arms(t.name)]
            common = (y for y in self._invariants.get(places[0], ()) if y.keys() >= set(places))
            bounds = (max(self._count_tokens(y, p) for p in places) for y in common)
            self._line_bounds[t.timer] = min([sum(map(self._find_bound, places)), *bounds])
        return self._line_bounds[t.timer]

    def _works(self, t: Timed) -> bool:
        jobs = self._takes[t.name] - self.pools.keys()
        if math.isinf(self._count_servers(t)) or t.name in self.net.roles.fault:
            return False
        if jobs & self._worker_places or self._can_be_outnumbered(t):
            return True
        is_spontaneous = all(self._initial[p] for p in jobs)  # an arrival, think time or failure
        return not (is_spontaneous or self.is_switch(t.name))

    def is_switch(self, transition: str) -> bool:
        """Return whether a transition moves tokens that never meet others, such as an `up` flag."""
        return all(
            any(map(self._is_isolated, self._invariants.get(p, ())))
            for p in self._takes[transition]
        )

    def _is_isolated(self, invariant: Invariant) -> bool:
        """Return whether the tokens of an invariant meet no others, except a pool such as a crew."""
        takers = (t for p in invariant for t in self._takers.get(p, ()))
        known = invariant.keys() | self.pools.keys()
        return all(known >= self._list_inputs(t) | self._gives[t] for t in takers)

    def _list_inputs(self, transition: str) -> set[str]:
        """Return the places from which a transition takes tokens, except by a flush."""
        return self._takes[transition] & self._arcs[transition].inputs.keys()

    def express_busy_time(self, transitions: Collection[str]) -> Node | None:
        """Return the share of the time in which one of some steps is in progress.

        The result is None if the steps may be separate servers, whose loads must not be added up.
        """
        timers = {self._timed[t].timer for t in transitions}
        if len(timers) == 1 and all(timers):
            return self._add_arms(transitions)
        if len(transitions) == 1 or self._take_turns(transitions):
            return add_all(self.utilisations[t] for t in transitions)
        if set(transitions).isdisjoint(self.net.roles.compute):
            return None
        # The layers of a worker that can be cancelled are in no invariant.
        return Average(disjoin(enabling_condition(self._timed[t], self.net) for t in transitions))

    def _add_arms(self, arms: Iterable[str]) -> Node:
        """Return the share of a timer's servers that some of its arms use."""
        statements = group_pairs((get_statement(t), self.utilisations[t]) for t in sorted(arms))
        total = add_all(map(add_all, statements.values()))
        downtimes = {self.downtimes.get(x) for shares in statements.values() for x in shares}
        if len(downtimes) == 1 and (downtime := downtimes.pop()) is not None:
            self.downtimes[total] = downtime
        return total

    def _take_turns(self, transitions: Collection[str]) -> bool:
        """Return whether it is proved that no two of some transitions are ever enabled together."""
        if any(self._timed[t].servers != 1 for t in transitions):
            return False
        inputs = [self._find_single_inputs(t) for t in transitions]
        if not all(inputs) or sum(map(len, inputs)) > len(set().union(*inputs)):
            return False
        # One token that passes them all is the usual proof, and needs no linear program.
        for invariant in (y for p in inputs[0] for y in self._invariants.get(p, ())):
            single = {p for p in invariant if self._count_tokens(invariant, p) == 1}
            if all(single & own for own in inputs):
                return True
        return self._bound_enabled(inputs) < 1.5

    def _find_single_inputs(self, t: str) -> set[str]:
        """Return the places that a transition needs a token from, and that only its replica uses."""
        arcs = (a for a in self._timed[t].arcs if a.kind is INPUT and not places_of(a.multiplicity))
        return {a.place for a in arcs if self.count_copies(a.place) == self.count_copies(t)}

    def _bound_enabled(self, inputs: list[set[str]]) -> float:
        """Bound how many of some sets of places are marked at once, by the state equation.

        A pipeline has too many invariants to list. The variables are the firings of each column of
        the incidence matrix, followed by one between 0 and 1 for each set.
        """
        matrix = incidence(self.net)
        index = place_index(self.net)
        first = len(matrix.columns)
        losses = [{c: -change for c, change in row.items()} for row in matrix.by_place()]
        for variable, places in enumerate(inputs, first):
            for p in places:
                losses[index[p]][variable] = 1
        # The equation of a shared place would lack the firings of all replicas but one.
        mixed = {
            index[arc.place]
            for t in self.net.transitions
            for arc in t.arcs
            if arc.kind in (INPUT, OUTPUT)
            and self.count_copies(t.name) > self.count_copies(arc.place)
        }
        rows = [k for k in range(len(losses)) if k not in mixed]
        solution = minimum(
            dict.fromkeys(range(first, first + len(inputs)), -1.0),
            first + len(inputs),
            at_most=[losses[k] for k in rows],
            limits=[matrix.initial[k] for k in rows],
            high=[math.inf] * first + [1.0] * len(inputs),
        )
        return math.inf if solution.x is None else -solution.value

    # --- queues

    def express_waiting(self, place: str) -> Node | None:
        """Return the mean number of tokens in a queue that are not being served; None if that is all.

        A job stays in its queue while a timed transition serves it, but leaves it when it takes a
        server from a pool. Only the jobs that wait are comparable between these two forms.
        """
        tokens = Tokens(place)
        means: list[Node] = []
        counts: list[Node] = []
        for name in self._takers[place]:
            t = self._timed.get(name)
            batch = self._arcs[name].inputs.get(place)
            if not t or t.transfer or batch is None:
                continue
            if self.count_copies(name) > self.count_copies(place):
                continue  # The clocks of all replicas would run for the same token.
            if place in places_of(t.speed) and not t.timer:
                served = _find_served(t.speed, place)
                counts += served
                means += map(Average, served)
            elif name in self.utilisations:
                counts.append(batch * clock_count_expression(t, self.net))
                factor = (constant(batch) or 0) * int(self._count_servers(t))
                busy = self.utilisations[name] if factor == 1 else factor * self.utilisations[name]
                means.append(busy if factor else Average(counts[-1]))
        if counts[1:]:  # Transitions that compete for a token all run their clocks for it.
            return Average(call("max", tokens - add_all(counts), 0))
        return Average(tokens) - means[0] if means else None

    def _is_queue(self, place: str) -> bool:
        takers = self._takers[place]
        if any(map(self._is_automatic, takers)):
            return False  # Tokens at most fill a batch here, which does not grow with the load.
        working = [self._timed[t] for t in takers if t in self.utilisations]
        if working[1:] and any(t.timer for t in working):
            return False  # No measure says which tokens have a server of neither transition.
        is_waiting = any(self._makes_wait(t, place) for t in takers)
        # A worker is one token. A place in which it can have several counts its steps or credits.
        is_own = place in self._worker_places and self.count_copies(place) > 1
        is_counter = is_own and self._find_bound(place) > 1
        return is_waiting and not is_counter and place not in self.net.roles.signal

    def _makes_wait(self, transition: str, place: str) -> bool:
        """Return whether the tokens of a place may have to wait for a transition."""
        t = self._timed.get(transition)
        is_join = len(self._list_inputs(transition)) > 1
        is_contended = t and (t.transfer or self._can_be_outnumbered(t))
        if self._initial[place]:  # Most marked places hold idle workers, flags or credits.
            return bool(is_contended) and not is_join
        if t is None or is_contended or (is_join and transition in self.utilisations):
            return True
        has_own_rate = place in places_of(t.speed)  # such as min(#queue, 3) * rate
        return has_own_rate and not self.is_switch(transition)


def _find_served(rate: Node, place: str) -> list[Node]:
    """Return the term of a rate such as ``min(#queue, 3) * mu`` that counts the jobs in service."""
    minima = (x for x in walk(rate) if isinstance(x, Call) and x.function is Function.MIN)
    return list(islice((x for x in minima if Tokens(place) in x.arguments), 1))
