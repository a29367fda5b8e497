"""Transitions that take tokens from several places, of which perhaps only one holds gradients.

A *join* is a transition that gets stamps from two arrays of places, and applies them or passes them
on. Here `optimize` is a join::

    accept   : received -> waiting, buffer
    reject   : received -> waiting
    optimize : flush buffer, flush waiting -> #waiting*idle

If `waiting` holds only workers, `reject` discards its gradient. If `buffer` merely counts some of the
gradients in `waiting`, all are applied. No rule can tell which is meant, so the author is asked.

A join is clear if all its places hold the same stamps. That is so if no choice lies between the fork
and the join, as for the layers of one step, or if the places are always filled and flushed together.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from spn.core.expr.nodes import constant
from spn.core.expr.symbols import find_places
from spn.core.graphs import find_reachable
from spn.core.grouping import group_pairs
from spn.core.net.names import get_array, get_arrays, name_arrays
from spn.routes.arcs import find_consumers, find_producers
from spn.routes.gradients.questions import Answer, Question
from spn.routes.gradients.stamps import StampGraph


def ask_about_joins(graph: StampGraph) -> Question | None:
    """Return the question about the first join that is not clear, or None if all are."""
    joined = {t: _list_joined_places(graph, t) for t in graph.arcs}
    joins = [
        t
        for t, places in joined.items()
        if len(places) > 1 and len(get_arrays(places)) > 1 and not places <= graph.gradient_places
    ]
    if not joins:
        return None
    choices = {place for place in graph.carriers if _is_choice(graph, place)}
    decisions = _trace_decisions(graph, joined, choices)
    for t in joins:
        places = joined[t]
        histories = {frozenset(decisions[place]) for place in places}
        may_differ = len(histories) > 1 or not places.isdisjoint(choices)
        if may_differ and not _are_filled_and_flushed_together(graph, places):
            replicas = [u for u in joins if get_array(u) == get_array(t)]
            asked = {place for u in replicas for place in joined[u]}
            return _ask(graph, t, [p.name for p in graph.net.places if p.name in asked])
    return None


def _list_joined_places(graph: StampGraph, t: str) -> set[str]:
    """Return the places whose stamps a transition merges, and then applies or passes on."""
    arcs = graph.arcs[t]
    joined = set()
    for is_finished in (False, True):
        is_applied = is_finished and t in graph.updates
        following = graph.list_next_stages(t, is_finished=is_finished)
        if is_applied or not graph.stages.isdisjoint(following):
            joined |= {p for p in graph.list_sources(t) if (p, is_finished) in graph.stages}
    # For a firing that moves a finished gradient, a test is only a condition.
    if arcs.tested and any((p, True) in graph.stages for p in arcs.inputs):
        joined &= arcs.taken.keys()
    return {place for place in joined if not graph.moves.get((t, place))}


def _is_choice(graph: StampGraph, place: str) -> bool:
    """Return whether the tokens of a place are not all given and taken in one fixed way."""
    takers = [t for t in find_consumers(graph.net)[place] if (t, place) not in graph.resets]
    if len(get_arrays(takers)) > 1 or place in graph.tested_places:
        return True
    counts = [graph.arcs[t].taken[place] for t in takers]
    counts += (graph.arcs[t].outputs[place] for t in find_producers(graph.net)[place])
    return any(map(find_places, counts))


def _trace_decisions(
    graph: StampGraph, joined: Mapping[str, set[str]], choices: set[str]
) -> Mapping[str, set[str]]:
    """Return for each place the last choices that its tokens may have passed, and who resets it."""
    takers = group_pairs((place, t) for t, places in joined.items() for place in places)

    def list_outputs(transitions: Iterable[str]) -> list[str]:
        return [p for t in transitions if t not in graph.updates for p in graph.arcs[t].outputs]

    def follow(place: str) -> list[str]:
        return [] if place in choices else list_outputs(takers[place])

    decisions = defaultdict[str, set[str]](set)
    deciders = group_pairs((get_array(t), t) for place in choices for t in takers[place])
    for array, transitions in deciders.items():
        for place in find_reachable(list_outputs(transitions), follow):
            decisions[place].add(array)
    for t, place in graph.resets:
        decisions[place].add(get_array(t))
    return decisions


def _are_filled_and_flushed_together(graph: StampGraph, places: set[str]) -> bool:
    """Return whether each firing that fills one of some arrays fills all, and likewise empties all.

    An example is ``accept[i] : … -> buffer, waiting[i]``, if `optimize` flushes all these places.
    """
    arrays = get_arrays(places)
    for t in {t for place in places for t in find_producers(graph.net)[place]}:
        filled = [
            p for p, count in graph.arcs[t].outputs.items() if p in places and constant(count)
        ]
        if get_arrays(filled) != arrays or len(filled) < len(places & graph.arcs[t].outputs.keys()):
            return False
    for t in {t for place in places for t in find_consumers(graph.net)[place]}:
        if not _flushes_alike(graph, t, places):
            return False
    testers = (t for t in graph.arcs if not places.isdisjoint(graph.list_tested(t)))
    return all(_flushes_alike(graph, t, places) for t in testers)


def _flushes_alike(graph: StampGraph, t: str, places: set[str]) -> bool:
    """Return whether a firing empties all of some places, and treats their stamps in the same way."""
    owners = graph.net.folding.owners if graph.net.folding else {}
    # One worker's transition empties only that worker's place, but all of a shared one.
    if t in owners and not places <= owners.keys():
        return False
    if not places <= set(graph.arcs[t].flushed) or any(graph.moves.get((t, p)) for p in places):
        return False
    return len({(t, place) in graph.cancelling for place in places}) == 1


def _ask(graph: StampGraph, t: str, places: Sequence[str]) -> Question:
    return Question(
        transition=t,
        places=tuple(places),
        doubt=f"{get_array(t)} takes tokens from {name_arrays(places)}, and the arcs do not show "
        "which of these hold gradients",
        answers=tuple(_list_answers(graph, t, places)),
    )


def _list_answers(graph: StampGraph, t: str, places: Collection[str]) -> Iterator[Answer]:
    """Yield an answer for each array that may be the only one with gradients, and one for all."""
    roles = graph.net.roles
    action = f"{get_array(t)} {'applies' if t in graph.updates else 'passes on'}"
    are_finished = all((place, True) in graph.stages for place in places)
    carried = "the gradients" if are_finished else "the parameters or unfinished gradients"
    for array in dict.fromkeys(map(get_array, places)):
        others = [place for place in places if get_array(place) != array]
        if graph.gradient_places.isdisjoint(others):
            yield Answer(
                role="signal",
                nodes=(*roles.signal, *others),
                meaning=f"{action} only {carried} in {array}, and the tokens in "
                f"{name_arrays(others)} are flags, counters or waiting workers",
            )
    is_running_sum = any(place in graph.arcs[t].outputs for place in places)
    if are_finished or is_running_sum:
        yield Answer(
            role="gradient",
            nodes=(*roles.gradient, *places),
            meaning=f"{action} the gradients in {name_arrays(places)} together",
        )
