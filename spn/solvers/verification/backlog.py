"""A staleness that is unbounded because gradients can pile up in a queue.

One cycle fills the queue. Another drains it, and applies a gradient each time without making a read.
If that is made m times, its last gradient was read before m - 1 updates. The product with one stamp
cannot show this, since a cap hides how far back in the queue the stamp is.
"""

import numpy as np

from spn.core import budget
from spn.core.arrays import Flags, Ints
from spn.core.expr.nodes import constant
from spn.core.expr.symbols import ZERO
from spn.core.net.model import place_index
from spn.routes.arcs import collect_arcs, find_consumers, find_producers
from spn.routes.gradients.kinship import Kinship
from spn.routes.gradients.route import GradientFlow
from spn.solvers.verification.stale_run import Part, StaleRun, select_waiting
from spn.solvers.verification.stamp_replay import Replay
from spn.statespace.abstraction.graph import AbstractGraph
from spn.statespace.abstraction.walks import Walk, find_walk
from spn.statespace.components import reaching
from spn.statespace.progress import find_cycle_arcs, select_arcs

REPLAYED = 10  # repetitions, beyond those that drain the tokens of the first part


def find_backlog(
    flow: GradientFlow, abstract: AbstractGraph, allowed: Flags | bool = True
) -> StaleRun | None:
    """Return a confirmed run of `allowed` arcs that fills and drains a queue of all workers, if any."""
    orbits = abstract.symmetry.label_places()
    for queue in abstract.drained:
        is_shared = np.count_nonzero(orbits == orbits[place_index(abstract.net)[queue]]) == 1
        # Every token must be a finished gradient, or the updates could come to apply nothing.
        is_finished = (queue, False) not in flow.graph.stages
        if is_shared and is_finished and queue in Kinship(flow.graph).always_stamped:
            paths = _find_paths(flow, abstract, queue, allowed)
            if paths and (run := _confirm(flow, abstract, queue, paths)):
                return run
    return None


def _find_paths(
    flow: GradientFlow, abstract: AbstractGraph, queue: str, allowed: Flags | bool
) -> list[Ints] | None:
    """Return the arcs to a cycle that fills the queue, that cycle, and the same for one that drains it."""
    net = abstract.net
    graph = abstract.graph
    arcs = collect_arcs(net)
    budget.spend(200 + len(graph.source) // 4)

    def takes_only_queue(t: str) -> bool:
        inputs = arcs[t].inputs
        return inputs.keys() & abstract.drained == {queue} and bool(constant(inputs[queue]))

    real = abstract.is_real & allowed
    takers = find_consumers(net)[queue]
    is_taken = select_arcs(net, graph, takers)
    is_full = graph.markings.column(place_index(net)[queue]) == abstract.full[queue]
    # With enough tokens, an arc that leaves the queue full is real too.
    regular = [t for t in takers if queue not in arcs[t].flushed and takes_only_queue(t)]
    stays_full = (
        select_arcs(net, graph, regular) & abstract.is_in_order & allowed & is_full[graph.target]
    )
    usable = is_full[graph.source] & np.where(is_taken, stays_full, real)
    drains = usable & ~select_arcs(net, graph, [*flow.graph.reads, *find_producers(net)[queue]])
    drains = find_cycle_arcs(graph, drains)
    is_update = drains & select_arcs(net, graph, flow.graph.updates)
    goal = _mark(len(is_full), graph.source[is_update])
    can_drain = reaching(graph.source[usable], graph.target[usable], goal, is_full)
    fills, cycles = abstract.find_growth([queue], real)
    fills &= (can_drain & abstract.find_reached(real))[graph.source]
    if not fills.any():
        return None
    before, fill = _find_lasso(abstract, 0, real, fills, cycles)
    return [before, fill, *_find_lasso(abstract, graph.source[fill[0]], usable, is_update, drains)]


def _mark(n: int, states: Ints) -> Flags:
    flags = np.zeros(n, dtype=bool)
    flags[states] = True
    return flags


def _find_lasso(
    abstract: AbstractGraph, start: int, usable: Flags, wanted: Flags, cycles: Flags
) -> tuple[Ints, Ints]:
    """Return a path of `usable` arcs to a `wanted` one, and a cycle that begins with that."""
    graph = abstract.graph
    n = len(graph.vanishing)
    path = find_walk(graph, usable, start, _mark(n, graph.source[wanted]))
    assert path is not None
    end = graph.target[path[-1]] if len(path) else start
    first = np.flatnonzero(wanted & (graph.source == end))[0]
    rest = find_walk(graph, cycles, graph.target[first], np.arange(n) == end)
    assert rest is not None
    return path, np.append(first, rest)


def _confirm(
    flow: GradientFlow, abstract: AbstractGraph, queue: str, paths: list[Ints]
) -> StaleRun | None:
    """Return the run of the four paths, if the kernel applies a gradient whenever it drains."""
    walk = Walk(abstract)
    before = walk.follow(paths[0])
    enabled = walk.list_enabled(paths[1])
    fill = walk.repeat(paths[1])
    between = walk.follow(paths[2])
    drain = walk.repeat(paths[3])

    def count_taken(firings: list[int]) -> int:
        all_arcs = (collect_arcs(abstract.net)[abstract.net.transitions[t].name] for t in firings)
        return sum(int(constant(arcs.inputs.get(queue, ZERO)) or 0) for arcs in all_arcs)

    # Each time, the first cycle adds at least one token.
    needed = count_taken(drain)
    parts = [
        Part("First", before),
        Part(f"Gradients pile up in {queue}", fill, count_taken(between) + needed, needed),
        Part("Then", between),
        Part("The updates catch up", drain, 1, 1),
    ]
    run = StaleRun(
        parts=parts,
        updates=0,
        further_updates=1,
        waiting=select_waiting(abstract.net, enabled, fill),
    )
    replay = Replay(flow)
    *earlier, (_, rounds) = run.list_parts(REPLAYED + abstract.full[queue])
    for part, times in earlier:
        replay.fire_all(times * part.firings)
    for _ in range(rounds):
        n_applied = replay.count_applied()
        replay.fire_all(drain)
        if replay.count_applied() == n_applied:
            return None
    return run if needed else None
