"""The error of values that have no sampling error, but depend on rounding in shared links."""

from collections.abc import Callable
from dataclasses import replace
from fractions import Fraction

from spn.core.expr.evaluate import fold
from spn.core.formatting import join_names
from spn.core.measure import atoms
from spn.core.model import Model
from spn.core.net.model import Net, Timed
from spn.core.note import Note, NoteKind
from spn.core.result import Estimate, Result
from spn.simulation.estimators.transient import is_quantile

FACTORS = (Fraction(7, 3), Fraction(11, 13), Fraction(19, 17))  # not powers of two
MORE_FACTORS = tuple(x**k for x in FACTORS for k in (-1, 2))  # to estimate an error that exists
TOLERANCE = 1e-9  # relative difference between reruns that counts as none


def add_rounding_error(
    result: Result, model: Model, estimate: Callable[[Model], Result | None], precision: float
) -> Result:
    """Repeat a run with other units of data, which changes nothing but the rounding.

    A value that had no error, but differs, gets twice the largest difference as its error.
    `estimate` returns None if a limit has ended the run.
    """
    # A quantile can have no error although the runs differ.
    constant = {
        m: e
        for m in model.measures
        if (e := result.measures[m.name]).error == 0 and not any(map(is_quantile, atoms(m.body)))
    }
    if not (model.net.links and constant):
        return result
    model = replace(model, measures=tuple(constant))
    changed: dict[str, Estimate] = {}
    for factor in (*FACTORS, *MORE_FACTORS):
        if factor in MORE_FACTORS and not changed:
            return result
        if (rerun := estimate(replace(model, net=_scale_data(model.net, factor)))) is None:
            note = "the check for rounding errors did not finish; allow more seconds or firings"
            measures = {**result.measures, **changed}
            result = result.with_notes(Note(note, NoteKind.SHORT_RUN))
            return replace(result, measures=measures, converged=False)
        for m, e in constant.items():
            error = 2 * abs(rerun.measures[m.name].value - e.value)
            if error > max(2 * TOLERANCE * abs(e.value), changed.get(m.name, e).error or 0):
                changed[m.name] = replace(e, error=error, note="depends on rounding")
    note = (
        f"{join_names(list(changed))}: the shared links amplify rounding errors, so constant delays "
        "do not determine the value; give the delays some variance"
    )
    is_precise = all((e.error or 0) <= precision * abs(e.value) for e in changed.values())
    return replace(
        result,
        measures={**result.measures, **changed},
        converged=result.converged and is_precise,
        notes=(*result.notes, Note(note, NoteKind.ROUGH_INTERVAL, tuple(changed))),
    )


def _scale_data(net: Net, factor: Fraction) -> Net:
    """Multiply all sizes and bandwidths by a factor."""
    transitions = list(net.transitions)
    for i, t in enumerate(transitions):
        if isinstance(t, Timed) and (transfer := t.transfer):
            transfer = replace(transfer, cap=transfer.cap and transfer.cap * factor)
            transitions[i] = replace(t, scale=fold(t.scale * factor), transfer=transfer)
    links = tuple(replace(link, capacity=link.capacity * factor) for link in net.links)
    return replace(net, transitions=tuple(transitions), links=links)
