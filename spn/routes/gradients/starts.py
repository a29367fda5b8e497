"""The firings that begin a gradient.

Usually each read begins one. But a read may only fetch a copy of the parameters, which serves several
steps or none. The transitions with the role ``start`` then begin the gradients, and each gradient is
as old as the read whose token its start takes or tests.

Without that role, the reads are the starts if each leads to exactly one computation. If a token can
be copied or lost on that way, it may be either a gradient or a mere copy, so the author is asked.
"""

from collections.abc import Collection, Iterator, Mapping, Set

from spn.core.expr.nodes import ONE
from spn.core.expr.symbols import UnsupportedError
from spn.core.graphs import find_reachable
from spn.core.grouping import group_pairs
from spn.core.immutable import immutable
from spn.core.net.model import Fate, timed_transitions
from spn.core.net.names import get_array, get_arrays, name_arrays
from spn.routes.arcs import Arcs, find_consumers, find_producers
from spn.routes.gradients.questions import Answer, Question
from spn.routes.gradients.stamps import StampGraph


@immutable(kw_only=True)
class Starts:
    """Where gradients begin.

    Attributes
    ----------
    transitions : set of str
        The transitions that begin gradients.
    split_places : set of str
        The inputs of the timed starts that need nothing else. Each token in them is a gradient
        already, because its step is under way as soon as it arrives.
    stores : set of str
        The places from which the other starts get their copy of the parameters.
    """

    transitions: Set[str]
    split_places: Set[str] = frozenset()
    stores: Set[str] = frozenset()

    def begins_when_firing(self, t: str, arcs: Arcs) -> bool:
        """Return whether each firing of a transition begins a gradient, and not its input token."""
        return t in self.transitions and self.split_places.isdisjoint(arcs.inputs)


class Steps:
    """The part of a net between the reads and the gradient places.

    Attributes
    ----------
    unfinished : set of str
        The places that hold unfinished stamps.
    sources : dict of str to set of str
        For each transition of this part, the places from which it gets unfinished stamps.
    last : set of str
        The transitions that fill a gradient place.
    computations : set of str
        The transitions of this part that have the role ``compute``, or else the `last` ones.
    declared_starts : set of str
        The transitions with the role ``start``. One that precedes the read leaves the role to it.
    """

    def __init__(self, graph: StampGraph) -> None:
        self.graph = graph
        self.producers = find_producers(graph.net)
        self.timed = {t.name for t in timed_transitions(graph.net)}
        self.unfinished = {place for place, is_finished in graph.stages if not is_finished}
        self.last = {t for place in graph.gradient_places for t in self.producers[place]}
        movers = self.last.union(*(self.producers[place] for place in self.unfinished))
        self.sources = {t: self._find_sources(t) for t in graph.arcs if t in movers}
        roles = graph.net.roles
        self.computations = self.sources.keys() & roles.compute or self.last
        self.declared_starts = {t for t in roles.start if t in graph.reads or self.sources.get(t)}

    def _find_sources(self, t: str) -> set[str]:
        if t in self.graph.reads:
            return set()
        moved = [p for p in self.graph.arcs[t].flushed if self.graph.moves.get((t, p))]
        return self.unfinished.intersection([*self.graph.list_sources(t), *moved])

    def list_earlier(self, t: str) -> list[str]:
        """List the transitions that give unfinished stamps to a transition."""
        return [u for place in self.sources[t] for u in self.producers[place]]

    def find_skipping_reads(self, starts: Set[str]) -> list[str]:
        """Return the reads whose stamps can reach a gradient place without passing a start."""
        earlier = find_reachable(self.last - starts, self.list_earlier, starts)
        return [t for t in self.graph.net.roles.read if t in earlier and t not in starts]


def check_every_step_is_read(steps: Steps) -> None:
    """Raise UnsupportedError if a step can run on a token that comes from no read."""
    graph = steps.graph
    stamped = set(steps.unfinished)  # the places in which every token has a stamp
    while True:
        unstamped = {t for t, places in steps.sources.items() if not places & stamped} - graph.reads
        mixed = {place for t in unstamped for place in graph.arcs[t].outputs} & stamped
        if not mixed:
            break
        stamped -= mixed
    # A finished gradient may return to its place, for example to repeat a failed transfer.
    finished = graph.carriers - steps.unfinished
    unstamped = {t for t in unstamped if finished.isdisjoint(graph.list_sources(t))}
    # A token that has computed nothing, such as a failed worker's empty share, is no gradient.
    roles = graph.net.roles
    working = steps.sources.keys() & (roles.step + roles.compute) or steps.last
    discarding = {t for t in unstamped if Fate.DISCARDS in graph.arcs[t].fates.values()}
    if unread := (unstamped & working) - discarding:
        raise UnsupportedError(
            f"{min(unread)} can fire for a token that comes from no read",
            "if a step reuses parameters, let it test a place that the read fills; if such a "
            "token is no new gradient, name the transitions that compute with `role compute`",
        )


def find_starts(steps: Steps) -> Starts:
    """Return the declared starts, or else the reads."""
    graph = steps.graph
    if not steps.declared_starts:
        return Starts(transitions=graph.reads)
    split_places = set()
    stores = set()
    for t in sorted(steps.declared_starts - graph.reads):
        arcs = graph.arcs[t]
        sources = steps.sources[t]
        kept = {p for p in sources if arcs.taken.get(p) == arcs.outputs.get(p)}
        if t in steps.timed and not kept and arcs.inputs.keys() == sources:
            split_places |= sources
            continue
        stores |= sources
        refills = [(u, p) for p in sources for u in steps.producers[p] if u != t]
        is_replaced = any(p in graph.arcs[u].taken for u, p in refills)
        if t in steps.timed and sources == kept and is_replaced:
            raise UnsupportedError(
                f"the parameters in {min(sources)} may be replaced while {t} runs",
                "let an immediate transition start the step and test that place",
            )
    return Starts(transitions=steps.declared_starts, split_places=split_places, stores=stores)


# --- the question ---------------------------------------------------------------------------------


def ask_about_starts(steps: Steps) -> Question | None:
    """Return a question if neither the roles nor the arcs show where gradients begin."""
    if steps.declared_starts:
        return _ask_about_skipping_reads(steps)
    broadcast = _find_broadcast_places(steps)
    pending = [t for t in steps.sources if t in steps.computations]
    seen = set(pending)
    for t in pending:  # The list grows meanwhile, from the computations back to the reads.
        for place in sorted(steps.sources[t]):
            if place in broadcast or _may_be_copied(steps, place):
                return _ask(steps, t, place, "one read can serve several steps")
            if _may_be_lost(steps, t, place):
                return _ask(steps, t, place, "a read can be lost before its step begins")
            earlier = [u for u in _list_givers(steps, place) if u not in seen]
            pending += earlier
            seen.update(earlier)
    return None


def _list_givers(steps: Steps, place: str) -> list[str]:
    """List the transitions that fill a place, except those that only move a pool into it."""
    graph = steps.graph

    def moves_pool(t: str) -> bool:
        return any(place in graph.moves.get((t, p), ()) for p in graph.arcs[t].flushed)

    return [t for t in steps.producers[place] if not moves_pool(t)]


def _may_be_copied(steps: Steps, place: str) -> bool:
    """Return whether one stamp can leave a place several times."""
    graph = steps.graph
    for t in _list_givers(steps, place):
        is_loop = t in steps.computations and t not in graph.reads
        if is_loop or graph.arcs[t].outputs[place] != ONE:
            return True
    return place in graph.tested_places


def _may_be_lost(steps: Steps, t: str, place: str) -> bool:
    """Return whether a rival can drop a token that waits for the transition `t`."""
    graph = steps.graph
    # A computation that needs nothing else is under way, so a rival cancels a step.
    if t in steps.computations and t in steps.timed and len(graph.arcs[t].inputs) == 1:
        return False
    rivals = find_consumers(graph.net)[place]
    return not all(graph.delivers(u, (place, False), graph.stages) for u in rivals)


def _find_broadcast_places(steps: Steps) -> set[str]:
    """Return the places in which a shared transition gives each of several workers the same stamp.

    If no stamp is ever lost, it makes no difference whether these workers share one gradient.
    """
    graph = steps.graph
    if len(graph.safe_stages) == len(graph.stages):
        return set()
    served = group_pairs(_pair_places_with_computations(steps))
    folding = graph.net.folding
    found: set[str] = set()
    for t in steps.sources:
        outputs = [place for place in graph.arcs[t].outputs if served[place]]
        if len({frozenset(served[place]) for place in outputs}) > 1:
            found.update(p for p in outputs if t in _list_givers(steps, p))
        elif folding and t not in folding.owners:
            found.update(p for p in outputs if folding.count(p) > 1)
    return found


def _pair_places_with_computations(steps: Steps) -> Iterator[tuple[str, str]]:
    """Yield each place with each computation that its stamps can reach first."""
    for computation in steps.computations:
        for t in find_reachable([computation], steps.list_earlier, steps.computations):
            if t == computation or t not in steps.computations:
                yield from ((place, computation) for place in steps.sources[t])


def _ask(steps: Steps, t: str, place: str, reason: str) -> Question:
    reads = steps.graph.net.roles.read
    array = get_array(place)
    takers = _list_takers(steps.sources, {array})
    starts = (*steps.find_skipping_reads(set(takers)), *takers)
    as_read = Answer(
        word="start",
        nodes=reads,
        meaning=f"each firing of {name_arrays(reads)} begins exactly one gradient, and its "
        f"tokens in {array} are that gradient or its parts, so that it is applied if any of them is",
    )
    as_copies = Answer(
        word="start",
        nodes=starts,
        meaning=f"the tokens in {array} are copies of the parameters, and each step of "
        f"{name_arrays(starts)} begins a gradient of its own",
    )
    return Question(
        transition=t,
        places=tuple(p for p in sorted(steps.unfinished) if get_array(p) == array),
        doubt=f"{reason}, so the tokens that {get_array(t)} gets from {array} may be gradients or "
        "only copies of the parameters",
        answers=(as_read, as_copies),
    )


def _list_takers(sources: Mapping[str, set[str]], arrays: Collection[str]) -> list[str]:
    return [t for t, places in sources.items() if not get_arrays(places).isdisjoint(arrays)]


def _ask_about_skipping_reads(steps: Steps) -> Question | None:
    skipping = steps.find_skipping_reads(steps.declared_starts)
    if not skipping:
        return None
    starts = [t for t in steps.sources if t in steps.declared_starts]
    answer = Answer(
        word="start",
        nodes=(*starts, *skipping),
        meaning=f"{name_arrays(skipping)} also begins a gradient",
    )
    outputs = steps.graph.list_stamped_outputs(skipping[0])
    return Question(
        transition=skipping[0],
        places=tuple(place for place in outputs if place in steps.graph.carriers),
        doubt=f"a token of {name_arrays(skipping)} can become a gradient without passing "
        f"{name_arrays(starts)}, which has the role start",
        answers=(answer,),
        remedy="give the role start to the later transition that does",
    )
