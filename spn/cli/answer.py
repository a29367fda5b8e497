"""The sentences with which ``spn solve`` and ``spn simulate`` begin."""

import math
from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace

from spn.core.display import ResultBlock
from spn.core.formatting import join_names
from spn.core.measure import atoms, is_long_run
from spn.core.model import Model, get_folded
from spn.core.note import OVERRIDING_KINDS, Note, NoteKind
from spn.core.result import Estimate, Result
from spn.statespace.ends import sum_end_probabilities

MAX_STATED = 3  # measures; the table below the sentence has them all
DIGITS = 4


def state_answer(result: Result, model: Model) -> Iterator[str]:
    """Yield a sentence with the first measures of a model, or with those selected by ``--for``."""
    for note in result.notes:
        if note.kind in OVERRIDING_KINDS:
            yield f"{note.message[0].upper()}{note.message[1:]}."
    if any(note.kind is NoteKind.NOT_CONVERGED for note in result.list_notes()):
        yield "The analysis did not converge, so read the notes below before you use these values."
        return
    options = result.provenance.options if result.provenance else {}
    selected = options.get("precise_for") or result.measures
    values = {
        name: _format_value(estimate)
        for name, estimate in result.measures.items()
        if name in selected and not (math.isnan(estimate.value) or estimate.is_provisional)
    }
    names = list(values)[:MAX_STATED]
    if not names:
        return
    clauses = join_names(f"`{name}` is {values[name]}" for name in names)
    are_long_run = not options.get("horizon") and _are_long_run(model, names)
    if are_long_run:
        yield f"In the long run, {clauses}."
    else:
        yield f"The measure {clauses}."
    # A long-run throughput of 0 is a surprise unless its cause stands beside it.
    ends = list(_describe_ends(result, model))
    yield from ends
    if ends and are_long_run:
        yield (
            "Long-run values describe that end. To study the time before it, add --horizon TIME, "
            "or measure `E(time until CONDITION)`."
        )


def _describe_ends(result: Result, model: Model) -> Iterator[str]:
    deadlock, final = (
        Estimate(value=p, digits=DIGITS) for p in sum_end_probabilities(model, result.classes)
    )
    is_exact = all(estimate.kind == "exact" for estimate in result.measures.values())
    if deadlock.value and is_exact:
        yield f"The net ends in a deadlock with probability {deadlock}."
    elif deadlock.value:
        yield "The net can end in a deadlock."
    if final.value and is_exact:
        yield f"The net stops in a final marking with probability {final}."
    elif final.value:
        yield "The net can stop in a final marking."


def describe_result(result: Result, model: Model, verbose: bool) -> list[ResultBlock]:
    """Return the answer in a sentence, followed by the tables and the remaining notes."""
    return [*state_answer(result, model), *omit_stated(result.blocks(verbose))]


def omit_stated(blocks: Iterable[ResultBlock]) -> list[ResultBlock]:
    """Return the blocks of a result without the notes that :func:`state_answer` has given."""
    return [b for b in blocks if not (isinstance(b, Note) and b.kind in OVERRIDING_KINDS)]


def _format_value(estimate: Estimate) -> str:
    if estimate.value == math.inf:
        return "infinite"
    text = str(replace(estimate, digits=min(DIGITS, estimate.digits)))
    return f"about {text}" if estimate.kind == "approximate" else text


def _are_long_run(model: Model, names: Collection[str]) -> bool:
    """Return whether none of these measures refers to a given time or to a first passage."""
    # Reading the measures of the model itself would write out all its replicas.
    bodies = {measure.name: measure.body for measure in (get_folded(model) or model).measures}
    if not all(name in bodies for name in names):
        return False
    used = [atom for name in names for atom in atoms(bodies[name])]
    return bool(used) and all(map(is_long_run, used))
