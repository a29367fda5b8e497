"""Version numbers, with which invariants can say how old a gradient is.

Two places are added to a net, without changing its behaviour. Every update raises VERSION, and
every read copies it to the worker's STAMP. Their difference, AGE, is the number of updates since
the worker's last read. A mechanism that limits staleness keeps track of this number in places of
its own, so the invariants that are guessed here relate those places to AGE.

The added places are *history variables*, also called ghost variables. No guard or original arc
reads them, so the net has the same runs as before. AGE is the staleness of a gradient provided that
its worker has not read again, which :mod:`spn.proofs.staleness` proves separately.

A *tracker* is a place in which the mechanism may record the age: a flag that an update clears, a
counter, a countdown, or a copy of a version number. tests/proofs/test_versions.py has the
mechanisms that need these forms, among them Rennala and Ringmaster SGD. The choice of trackers and
all guesses are heuristics, since the prover keeps only what is inductive.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import islice

from spn.core.expr.nodes import Binary, BinaryOp, Node, Tokens, equal
from spn.core.expr.symbols import ZERO, find_places, simplify, walk_all
from spn.core.net.model import FLUSH, INPUT, OUTPUT, Arc, Place, timed_transitions
from spn.lang.parametric.symbolic import ParametricNet
from spn.proofs.prover import MAX_PAIRS, Prover
from spn.routes.gradients.paths import Gradients, Route

# The brackets keep these names apart from all names in a model file.
VERSION = "<version>"
STAMP = "<stamp>"
AGE = Tokens(VERSION) - Tokens(STAMP)


def may_track_age(prover: Prover, gradients: Gradients, route: Route) -> bool:
    """Return whether version numbers apply to a route, and can show more than counting does.

    They would be unsound for a timed read, which reads when its clock starts and not when it fires.
    The other tests only save time: there must be a tracker, and a guard or an arc that the state
    equation ignores.
    """
    net = prover.net
    has_timed_read = any(t.name in route.entries for t in timed_transitions(net))
    if has_timed_read or gradients.is_queue(route) or not _list_trackers(prover, gradients, route):
        return False
    has_guard = any(t.guard is not None for t in net.transitions)
    arcs = (arc for t in net.transitions for arc in t.arcs)
    return has_guard or any(
        arc.kind not in (INPUT, OUTPUT) or find_places(arc.multiplicity) for arc in arcs
    )


def _list_trackers(prover: Prover, gradients: Gradients, route: Route) -> list[Tokens]:
    """List a worker's places off the route in which the mechanism may record the age.

    These are the places that an update changes, that a lemma names, or that decide when the gradient
    leaves or an update fires.
    """
    owners = prover.family.replicated
    updates = gradients.list_updates(route)
    expressions = [*prover.lemmas, *(prover.enabled[t] for t in (*route.exits, *updates))]
    expressions += (tokens for t in updates for tokens in prover.effects[t])
    used = {place for expression in expressions for place in find_places(expression)}
    others = (p.name for p in prover.net.places if p.name in used and p.name not in route.places)
    return [Tokens(p) for p in others if owners.get(p) == owners.get(route.end)]


def add_versions(gradients: Gradients, family: ParametricNet, route: Route) -> ParametricNet:
    """Return the net with the places VERSION and STAMP for the gradients of one route."""
    net = family.net
    updates = gradients.list_updates(route)
    added = defaultdict[str, list[Arc]](list)
    for t in updates:
        added[t].append(Arc(kind=OUTPUT, place=VERSION))
    for t in route.entries:
        # Multiplicities are evaluated before the firing, but a read sees its own update.
        version = Tokens(VERSION) + 1 if t in updates else Tokens(VERSION)
        added[t].append(Arc(kind=FLUSH, place=STAMP))
        added[t].append(Arc(kind=OUTPUT, place=STAMP, multiplicity=version))
    folding = net.folding
    if folding and (owner := folding.owners.get(route.end)):
        # With local updates, each worker has its own parameters, and so its own version.
        replicated = (STAMP, VERSION) if net.roles.local_update else (STAMP,)
        folding = replace(folding, owners={**folding.owners, **dict.fromkeys(replicated, owner)})
    net = replace(
        net,
        places=(*net.places, Place(name=VERSION), Place(name=STAMP)),
        transitions=tuple(replace(t, arcs=(*t.arcs, *added[t.name])) for t in net.transitions),
        folding=folding,
    )
    return replace(family, net=net)


def guess_age_invariants(prover: Prover, gradients: Gradients, route: Route) -> Iterator[Node]:
    """Yield guesses for the net of :func:`add_versions`, given the prover of the net without them.

    They must be checked together, because few of them are inductive without the others.
    """
    net = prover.net
    count = gradients.count(route)
    trackers = _list_trackers(prover, gradients, route)
    for tracker in trackers:
        yield equal(tracker, Tokens(STAMP))  # It holds the version that was read.
        yield (count <= 0) | (tracker >= AGE)  # It counts the updates.
    for counter, limit in _list_thresholds(prover, trackers):
        if counter in trackers:
            # It stops above the limit, as in tests/data/mechanisms/drop_stale.spn.
            yield (count <= 0) | (counter >= AGE) | (counter > limit)
    yield from ((p <= 0) | (ZERO >= AGE) for p in trackers)  # It is a flag that updates clear.
    for t in net.transitions:
        if t.name not in route.entries:
            continue
        for arc in t.arcs:
            tracker = Tokens(arc.place)
            if arc.kind is OUTPUT and tracker in trackers:
                yield (tracker <= 0) | (AGE + tracker <= arc.multiplicity)  # It counts down.
    # A tracker may be empty during some phase of the server, as ``current`` is during an update in
    # tests/data/mechanisms/rennala.spn.
    shared = [Tokens(p.name) for p in net.places if p.name not in prover.family.replicated]
    exclusions = (equal(p, 0) | equal(q, 0) for p in trackers for q in shared if p != q)
    yield from islice(exclusions, MAX_PAIRS)


def _list_thresholds(prover: Prover, trackers: Sequence[Tokens]) -> list[tuple[Node, Node]]:
    """List (x, b) for each test of x <= b, or of its opposite, in which x reads one of `trackers`."""
    names = {tracker.place for tracker in trackers}
    multiplicities = (arc.multiplicity for t in prover.net.transitions for arc in t.arcs)
    thresholds = []
    for expression in (*prover.enabled.values(), *multiplicities):
        for node in walk_all(expression):
            match node:
                case Binary(BinaryOp.LE | BinaryOp.GT, low, high):
                    pass
                case Binary(BinaryOp.GE | BinaryOp.LT, high, low):
                    pass
                case _:
                    continue
            # The test is low <= high, or its opposite.
            if names & find_places(low) and not find_places(high):
                thresholds.append((low, simplify(high)))
            elif names & find_places(high) and not find_places(low):
                thresholds.append((high, simplify(low - 1)))
    return list(dict.fromkeys(thresholds))
