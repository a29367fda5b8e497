"""Limits on the staleness of every gradient, for any delays.

:mod:`spn.structural.gradients` defines staleness. Three arguments give a limit:

- If no update leaves a gradient on its route, the staleness is 0.
- If a route is a queue, a gradient is aged once by each that is ahead of it.
- If a route holds one gradient at a time, the state equation limits the updates while it stays.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import combinations, islice

import z3

from spn.core.expr.nodes import ONE, Node, Tokens
from spn.core.expr.symbols import ZERO, UnsupportedError, conjoin, disjoin
from spn.core.model import Property
from spn.core.net.model import INPUT, transition_index
from spn.proofs.abstraction import Formula, Marking, relate_by_firings
from spn.proofs.bounds import Quantity, find_upper_bound, observe_value
from spn.proofs.prover import MAX_PAIRS, Prover
from spn.proofs.smt import RECORD, Translator, explain
from spn.structural.gradients import FRESH, Gradients, Route

_COUNTED = "the state equation limits the updates between a read and the use of its gradient"


def prove_staleness(prover: Prover, p: Property, *, is_quick: bool = False) -> list[str] | None:
    """Return the facts from which ``max_staleness`` follows, or None."""
    (limit,) = prover.get_property(p).conditions
    gradients = Gradients(prover.net)
    if gradients.is_fresh and limit == ZERO and not RECORD.get():
        return [FRESH]
    conditions: list[Node] = [] if limit == ZERO else [limit >= 0]
    if gradients.waiting_places:
        prover.add_lemmas(_guess_waiting_limits(prover, gradients))
        for t in prover.net.roles.update:
            conditions.append(~_may_fire(prover, t) | (gradients.count_left_waiting(t) <= 0))
    facts = []
    for route in gradients.routes:
        if limit == ZERO or gradients.is_queue(route):
            conditions += _limit_overtaken(prover, gradients, route, limit)
            continue
        age = _observe_age(prover, gradients, route)
        with explain(f"The updates that pass a gradient on its way to {route.end} are limited."):
            may_exceed = age.solver.is_satisfiable(age.term > Translator().number(limit))
        if may_exceed:
            conditions += _limit_overtaken(prover, gradients, route, ZERO)
        else:
            conditions.append(gradients.count(route) <= 1)
            facts.append(_COUNTED)
    for condition in conditions:
        used = prover.prove(condition, is_quick=is_quick)
        if used is None:
            return None
        facts += used
    return list(dict.fromkeys(facts))


def guess_staleness(provers: Sequence[Prover], names: Sequence[str]) -> Node | None:
    """Return the best b for which ``max_staleness(b)`` is likely to be proved, or None."""
    cases = []
    try:
        for prover in provers:
            gradients = Gradients(prover.net)
            for route in () if gradients.is_fresh else gradients.routes:
                prover.strengthen()
                if gradients.is_queue(route):
                    for t in gradients.list_updates(route):
                        behind = gradients.count_overtaken(route, t)
                        cases.append(observe_value(prover, behind, prover.enabled[t]))
                elif not prover.implies(conjoin(_limit_overtaken(prover, gradients, route, ZERO))):
                    cases.append(_observe_age(prover, gradients, route))
        return find_upper_bound(cases, names) if cases else ZERO
    except UnsupportedError:
        return None


def _guess_waiting_limits(prover: Prover, gradients: Gradients) -> list[Node]:
    """Guess that only one batch of gradients waits for an update, with no others behind it."""
    places = gradients.waiting_places
    arcs = (arc for t in prover.net.transitions for arc in t.arcs if arc.kind is INPUT)
    limits = [Tokens(arc.place) <= arc.multiplicity for arc in arcs if arc.place in places]
    counts = [*map(Tokens, places), *map(gradients.count, gradients.routes)]
    pairs = islice(combinations(counts, 2), MAX_PAIRS)
    return [*limits, *((p <= 0) | (q <= 0) for p, q in pairs)]


def _may_fire(prover: Prover, t: str) -> Node:
    return prover.may_fire(prover.net.transitions[transition_index(prover.net)[t]])


def _limit_overtaken(prover: Prover, gradients: Gradients, route: Route, limit: Node) -> list[Node]:
    """Return the conditions that no update leaves more than `limit` gradients on a route."""
    return [
        ~_may_fire(prover, t) | (gradients.count_overtaken(route, t) <= limit)
        for t in gradients.list_updates(route)
    ]


def _observe_age(prover: Prover, gradients: Gradients, route: Route) -> Quantity:
    """Count the updates from the first that ages the only gradient of a route to the last."""
    prover.strengthen()
    updates = gradients.list_updates(route)
    is_shared = bool(prover.net.roles.update)
    ways = []
    for t in updates:
        if is_shared and t in prover.family.replicated:  # It may be another worker's copy.
            ways.append(~prover.all_disabled([t]) & (gradients.count(route) > 0))
        else:
            ways.append(prover.enabled[t] & (gradients.count_overtaken(route, t) > 0))
    formula = Formula(prover.family, is_coarse=True)
    first = prover.create_marking(formula)
    last = prover.create_marking(formula)
    firings = Marking(formula)
    formula.assume(relate_by_firings(first, last, firings))
    facts = [first.truth(disjoin(ways)), last.truth(disjoin(ways))]
    # A flush arc may find its place empty, so its transition need not remove the gradient.
    facts += (firings.get(t) == 0 for t in route.exits if gradients.count_removed(route, t) == ONE)
    counts = [firings.get_total(t) if is_shared else firings.get(t) for t in updates]
    solver = formula.create_solver()
    solver.add(*facts)
    return Quantity(solver, 1 + z3.Sum(counts))
