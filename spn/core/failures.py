"""Measures that cannot be computed, which must not prevent the results of the others."""

import math
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from dataclasses import replace

from spn.core.errors import AnalysisError, Diagnostic
from spn.core.expr.nodes import walk
from spn.core.measure import Measure, atoms, expressions_in
from spn.core.model import Model
from spn.core.result import Estimate, Result


def attribute_errors(
    diagnostics: Sequence[Diagnostic], measures: Iterable[Measure]
) -> dict[str, Diagnostic]:
    """Map the name of each measure to the first diagnostic that points at its text, if any.

    Errors of the net or of an option point elsewhere, and so belong to no measure.
    """
    failures: dict[str, Diagnostic] = {}
    for measure in measures:
        body = measure.compact.body
        nodes = [measure, *walk(body), *(x for atom in atoms(body) for x in expressions_in(atom))]
        spans = {getattr(node, "span", None) for node in nodes}
        for diagnostic in diagnostics:
            if diagnostic.span is not None and diagnostic.span in spans:
                failures.setdefault(measure.name, diagnostic)
    return failures


def drop_measures(model: Model, names: Container[str]) -> Model:
    """Return the model without the named measures."""
    return replace(model, measures=tuple(m for m in model.measures if m.name not in names))


def find_unsupported(
    model: Model, check: Callable[[Model], Iterable[Diagnostic]]
) -> dict[str, Diagnostic]:
    """Return the measures that `check` rejects, or raise AnalysisError if it rejects all."""
    diagnostics = list(check(model))
    if not diagnostics:
        return {}
    failures: dict[str, Diagnostic] = {}
    for m in model.measures:
        for diagnostic in check(replace(model, measures=(m,))):
            failures.setdefault(m.name, diagnostic)
    if len(failures) == len(model.measures):
        raise AnalysisError(*diagnostics)
    return failures


def with_failures(
    result: Result, measures: Iterable[Measure], failures: Mapping[str, Diagnostic]
) -> Result:
    """Add the failed measures to the result of the others, in the order of `measures`."""
    if not failures:
        return result
    estimates = {}
    for m in measures:
        if m.name in failures:
            # A span holds the whole source text, which results and checkpoints should not carry.
            failure = replace(failures[m.name], span=None, label="")
            estimates[m.name] = Estimate(
                value=math.nan, unit=m.unit, unit_factor=float(m.unit_factor), failure=failure
            )
        elif m.name in result.measures:
            estimates[m.name] = result.measures[m.name]
    return replace(result, measures=estimates)
