"""Checks that decide properties on a variant of the net, or on its abstract graph."""

from contextlib import suppress
from dataclasses import replace

from spn.core import budget
from spn.core.expr.nodes import Node, Tokens
from spn.core.expr.symbols import UnsupportedError
from spn.core.model import Model, Property
from spn.core.net.model import Net, disable_transitions, timed_transitions, transition_index
from spn.core.net.replays import has_dependent_delays
from spn.core.result import Verdict
from spn.routes.gradients.flow import trace_gradients
from spn.routes.gradients.paths import Gradients, Route
from spn.solvers.verification.kinds import EXTENDED_CLAIMS, Technique
from spn.solvers.verification.properties import find_losers, get_count
from spn.solvers.verification.search_state import SearchState
from spn.solvers.verification.staleness import EXCESS, LEFT_WAITING, add_age_counter
from spn.statespace.progress import add_stops
from spn.statespace.properties import RULES_WORK, Findings, Pending
from spn.statespace.untimed import is_bounded


def check_abstract_graph(search: SearchState, properties: Pending) -> Findings:
    """Decide a guarantee for arbitrary delays, on a finite graph that stands for all runs."""
    for i, p in properties.items():
        is_known = search.checker and search.is_finished and p.claim not in EXTENDED_CLAIMS
        if not is_known and search.verdicts[i].untimed is None:
            yield from ((i, verdict) for verdict in search.single_size.check(p))


def check_stops(search: SearchState, properties: Pending) -> Findings:
    """Decide ``survives`` as the progress of a net in which workers can stop."""
    ((i, p),) = properties.items()
    budget.spend(RULES_WORK * len(search.net.transitions))
    net = add_stops(search.net, max(0, get_count(p)))
    inner = _search_variant(search, net)
    progress = Property(name=p.name, claim="progress")
    techniques = search.techniques & ~(Technique.SMT | Technique.ABSTRACT_GRAPH)
    (verdict,) = inner.decide([progress], techniques=techniques)
    # In that net, the clock of a stopped token runs on, and can expire in place of another. If
    # such a clock restricts the order of firings, only a proof for any delays carries over.
    computations = (t for t in timed_transitions(net) if t.name in net.roles.compute)
    is_inexact = any(t.servers != 1 and is_bounded(t) for t in computations)
    if is_inexact and verdict.holds is not None and not verdict.untimed:
        verdict = Verdict(holds=None, reason="it may depend on the delays", untimed=verdict.untimed)
    yield i, verdict
    budget.check()  # The inner search reports a passed deadline only in its verdict.


def check_ages(search: SearchState, properties: Pending) -> Findings:
    """Decide ``max_staleness`` on nets that count the age of one worker's gradient."""
    ((i, p),) = properties.items()
    try:
        gradients = Gradients(search.net)
    except UnsupportedError:
        return
    fates = {}
    with suppress(UnsupportedError):  # Unlike routes, stamps show what follows the takers.
        discards = trace_gradients(search.net).discards
        fates = {
            (t, x.end): discards.is_applied(t, x.end)
            for x in gradients.routes
            for t in gradients.list_takers(x)
        }
        gradients.takers = {t for (t, _), fate in fates.items() if fate is not False}
    verdicts = []
    for route in gradients.routes:
        verdict = _check_age(search, gradients, route, get_count(p))
        if None in fates.values() and not verdict:  # An old gradient may still be discarded.
            verdict = Verdict(holds=None)
        verdicts.append(verdict)
        if not verdicts[-1]:
            break
    # The weakest verdict counts: no proof, then one for these delays, then one for any delays.
    weakest = min(verdicts, key=lambda verdict: (bool(verdict), bool(verdict.untimed)))
    if weakest.holds is not None:
        yield i, weakest
    budget.check()


def _check_age(search: SearchState, gradients: Gradients, route: Route, limit: int) -> Verdict:
    """Decide the limit for one route, the places from a worker's read to its gradient place.

    The added counter holds the number of updates since the route was last empty, and the place
    EXCESS records a staleness above the limit.
    """
    budget.spend(RULES_WORK * len(gradients.net.transitions))
    net = add_age_counter(gradients, route, max(0, limit))
    inner = _search_variant(search, net)

    def decide(condition: Node) -> Verdict:
        claim = Property(name="", claim="always", conditions=(condition,))
        return inner.decide([claim], techniques=search.techniques & ~Technique.SMT)[0]

    verdict = decide(Tokens(EXCESS) <= limit)
    if verdict.holds is None and verdict.untimed is None:
        return verdict
    # The counter stops at the end of the route, so the next update must apply the gradient.
    if verdict and not decide(Tokens(LEFT_WAITING) <= 0).untimed:
        return Verdict(holds=None)
    if verdict.untimed:
        return verdict
    # The counter may overestimate the age, except in a queue or with one gradient at a time.
    if gradients.is_queue(route) or decide(gradients.count(route) <= 1).untimed:
        return verdict
    return Verdict(holds=None)


def check_races(search: SearchState, properties: Pending) -> Findings:
    """Decide properties on the net without the transitions that lose every race.

    For example, a timeout of 5 s never fires against work that takes ``uniform(1 s, 2 s)``.
    Removing it keeps all timed runs, and rids the untimed net of false counterexamples.
    """
    # Starting a clock can draw a new row of a joint distribution. So even a transition that
    # never fires can change the delays of others, and must not be removed.
    if search.checker is None or has_dependent_delays(search.net):
        return
    losers = dict(find_losers(search.net, search.checker.graph))
    if not losers:
        return
    net = disable_transitions(search.net, (transition_index(search.net)[name] for name in losers))
    races = ", ".join(f"{winner} always precedes {loser}" for loser, winner in losers.items())
    inner = _search_variant(search, net)
    # This search uses all techniques. Only the work allowed for this stage limits it.
    for i, verdict in zip(properties, inner.decide(list(properties.values())), strict=True):
        if verdict.holds is not None:
            yield i, replace(verdict, reason=f"{verdict.reason}; {races}", untimed=None)
        elif verdict.limit:
            search.out_of_work.add(i)
    budget.check()


def _search_variant(search: SearchState, net: Net) -> SearchState:
    """Start an inner search on a net that is derived from this one."""
    inner = search.start_inner(Model(name=search.model.name, net=net), search.limits)
    inner.heeds_order = False
    return inner
