"""Whether a marking in which nothing can fire is a deadlock, or the end of a net that runs out of work.

A batch of jobs stops when the last job is done, and dining philosophers stop when each holds one
fork. Both markings are dead, but only in the second do tokens wait for each other. The first is a
*final marking*. That is no judgement, since a machine that fails for good is in one too.

The structure of the net tells them apart, unless the declarations of the model say otherwise.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace

from spn.core.expr.evaluate import UndefinedError, evaluate
from spn.core.expr.nodes import constant
from spn.core.grouping import group_pairs
from spn.core.measure import Passage, list_atoms
from spn.core.model import Model, get_folded
from spn.core.net.model import ArcKind, Net, Transition
from spn.core.result import RecurrentClass
lazy from spn.statespace.gathering import Gatherings

ENDLESS_CLAIMS = ("deadlock_free", "live", "progress", "reversible")


class Ends:
    """Tells the final markings of a net from its deadlocks, with the declarations of any `model`."""

    def __init__(self, net: Net, model: Model | None = None) -> None:
        self._model = model
        self._gatherings = Gatherings(net)
        self._initial = Counter({place.name: place.initial for place in net.places})
        arcs = [arc for transition in net.transitions for arc in transition.arcs]
        # A self-loop only reads its tokens, and is what lumping makes of a test arc.
        self._emptied = {place for t in net.transitions for place in _list_emptied(t)}
        filled = {arc.place for arc in arcs if arc.kind is ArcKind.OUTPUT}
        self._supplies = {place for place in self._emptied - filled if self._initial[place]}
        # The fewest tokens that any transition takes from each place; 0 if the number varies.
        sizes = group_pairs(
            (arc.place, constant(arc.multiplicity) or 0)
            for arc in arcs
            if arc.kind is ArcKind.INPUT
        )
        self._batch_sizes = {place: min(own) for place, own in sizes.items()}

    def is_final(self, marking: Mapping[str, int]) -> bool:
        """Return whether a dead marking, given by its non-empty places, is a final marking.

        No token may be left half-way: a place that some transition empties holds at most its
        initial tokens, such as idle servers or unused spares. The net must also show that it has
        run its course: it has collected finished jobs, lives on a supply that nothing refills, or is
        empty. A cycle that has merely lost its server does none of these.

        The last batch may be incomplete if only supplies have run out, as when 10 parts are packed
        in boxes of 4. That does not hold for a transition that waits for all jobs, if one was lost.
        """
        gained = (Counter(marking) - self._initial).keys()
        lost = (self._initial - Counter(marking)).keys()
        has_advanced = bool(gained or (lost and self._supplies) or not marking)
        waiting = gained & self._emptied
        if lost and lost <= self._supplies:
            waiting = {place for place in waiting if marking[place] >= self._batch_sizes[place]}
        is_final = has_advanced and not waiting and not self._gatherings.is_waiting(marking, gained)
        return _apply_declarations(self._model, marking, is_final) if self._model else is_final


def _list_emptied(t: Transition) -> set[str]:
    """Return the input places of a transition, except those to which it returns what it takes."""
    inputs, outputs = (
        {(arc.place, arc.multiplicity) for arc in t.arcs if arc.kind is kind}
        for kind in (ArcKind.INPUT, ArcKind.OUTPUT)
    )
    return {place for place, _ in inputs - outputs}


def _apply_declarations(model: Model, marking: Mapping[str, int], is_final: bool) -> bool:
    """Correct the verdict of the structure on a dead marking.

    A model has no final marking if a property claims that it runs for ever. Otherwise, a marking is one
    if a measure asks for the time until it is reached, such as the loss of a disk array.
    """
    declared = get_folded(model) or model  # The model itself would write out all its replicas.
    if any(p.claim in ENDLESS_CLAIMS for p in declared.properties):
        return False
    if is_final or not any(isinstance(a, Passage) for a in list_atoms(declared.measures)):
        return is_final
    tokens = {place.name: 0 for place in model.net.places}
    if tokens.keys() >= marking.keys():  # A lumped net has places of its own.
        targets = (a.condition for a in list_atoms(model.measures) if isinstance(a, Passage))
        with suppress(UndefinedError):
            return any(evaluate(target, tokens | dict(marking)) for target in targets)
    return False


def mark_final_markings(net: Net, classes: Sequence[RecurrentClass]) -> tuple[RecurrentClass, ...]:
    """Set ``is_final`` in the classes of the net that was solved, which may be a reduced one."""
    if not any(c.kind == "dead" for c in classes):
        return tuple(classes)
    ends = Ends(net)
    return tuple(
        replace(c, is_final=c.kind == "dead" and ends.is_final(c.marking)) for c in classes
    )


def sum_end_probabilities(model: Model, classes: Sequence[RecurrentClass]) -> tuple[float, float]:
    """Return the probabilities that a model ends in a deadlock, and that it stops in a final marking."""
    deadlock = final = 0.0
    for c in classes:
        if c.kind == "dead" and _apply_declarations(model, c.marking, c.is_final):
            final += c.probability
        elif c.kind == "dead":
            deadlock += c.probability
    return deadlock, final
