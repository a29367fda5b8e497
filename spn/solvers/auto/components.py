"""Splitting of a model into independent components.

The state counts of separate components add up, while those of the whole net multiply. Each average
in a measure must refer to one component. An unmeasured component is dropped, unless it could stop
time through immediate transitions or zero delays.
"""

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace

from spn.core.errors import Diagnostic, NotApplicableError
from spn.core.expr.nodes import Atom, Node, constant, places_of
from spn.core.formatting import DIGITS
from spn.core.immutable import immutable
from spn.core.measure import (
    Average,
    Delay,
    Horizon,
    Measure,
    Passage,
    Quantile,
    Sojourn,
    Throughput,
    Utilisation,
    atoms,
    evaluate_measure,
    expressions_in,
)
from spn.core.model import Model
from spn.core.net.components import independent_components
from spn.core.net.model import Net, Timed
from spn.core.note import Note
from spn.core.result import Estimate, Result
from spn.core.source import Span
from spn.solvers.ctmc.queries import ROUNDING
from spn.structural.marked_graph import precedence_graph
lazy from spn.solvers.auto.mixed import collect_truncations

NAME = "parts"
CODE = "E0658"
HELP = f"use another method; see `spn check --explain {CODE}`"


@immutable(kw_only=True)
class Decomposition:
    """A model split into independent components.

    Attributes
    ----------
    models : tuple of Model
        The components, each with its measures.
    spread : mapping
        For each measure that combines components, the auxiliary measure name of each average.
    joint : tuple of Measure
        Measures with a single average over several components, which prevent the split.
    """

    models: tuple[Model, ...]
    spread: Mapping[str, Mapping[Atom, str]]
    joint: tuple[Measure, ...]


def check(model: Model, is_solvable: Callable[[Model], bool]) -> list[Diagnostic]:
    """Return the reasons why a model cannot be solved one component at a time."""
    split = decompose(model)
    if split is None:
        return [_diagnostic("the net has no independent parts", model.net.span)]
    return [
        _diagnostic(f"measure {m.name} has an average over several independent parts", m.span)
        for m in split.joint
    ] or [
        _diagnostic(f"no exact method solves the part of {_name(part.net)}", part.net.span)
        for part in split.models
        if not is_solvable(part)
    ]


def _diagnostic(message: str, span: Span | None) -> Diagnostic:
    return Diagnostic(code=CODE, message=message, span=span, help=HELP)


def solve_each(model: Model, solve: Callable[[Model], Result | Sequence[Diagnostic]]) -> Result:
    """Solve each component of a model that passes :func:`check`, and merge the results."""
    split = decompose(model)
    assert split is not None
    results = []
    for part in split.models:
        outcome = solve(part)
        if not isinstance(outcome, Result):
            message = f"no exact method solves the part of {_name(part.net)}: {outcome[0].message}"
            raise NotApplicableError(_diagnostic(message, outcome[0].span))
        results.append(outcome)
    values = {name: v for r in results for name, v in r.measures.items()}
    summary = "; ".join(
        f"{_name(part.net)} by {r.method}" for part, r in zip(split.models, results, strict=True)
    )
    residual = max((r.residual or 0.0 for r in results), default=0.0)
    return Result(
        method=NAME,
        reason=f"independent parts, solved separately: {summary}",
        measures={
            m.name: _combine(m, split.spread.get(m.name), values, residual) for m in model.measures
        },
        residual=residual,
        converged=all(r.converged for r in results),
        details={
            "parts": [
                {"of": _name(part.net), "method": r.method, **r.details}
                for part, r in zip(split.models, results, strict=True)
            ],
            **collect_truncations(results),
        },
        notes=tuple(
            n for part, r in zip(split.models, results, strict=True) for n in _notes(part, r)
        ),
    )


def _combine(
    m: Measure, names: Mapping[Atom, str] | None, values: Mapping[str, Estimate], residual: float
) -> Estimate:
    """Evaluate a measure from the component results, propagating errors to first order."""
    if names is None:
        return values[m.name]
    means: dict[Node, float] = {atom: values[name].value for atom, name in names.items()}
    errors = {
        atom: (values[name].error or 0.0) + (ROUNDING + residual) * abs(means[atom])
        for atom, name in names.items()
    }
    best = evaluate_measure(m.body, means.__getitem__)
    perturbed = (
        evaluate_measure(m.body, {**means, atom: means[atom] + width}.__getitem__)
        for atom, width in errors.items()
    )
    error = math.fsum(abs(v - best) for v in perturbed if v != best)
    has_errors = any(values[name].error is not None for name in names.values())
    return Estimate(
        value=best,
        kind="exact" if all(values[n].kind == "exact" for n in names.values()) else "approximate",
        error=error if has_errors or error > abs(best) * 10**-DIGITS else None,
        unit=m.unit,
        unit_factor=float(m.unit_factor),
    )


def _notes(part: Model, r: Result) -> Iterator[Note]:
    """Yield the notes and the recurrent classes of a component."""
    if len(r.classes) > 1:
        probabilities = ", ".join(f"{c.probability:.6g}" for c in r.classes)
        yield Note(
            f"the part of {_name(part.net)} ends in one of {len(r.classes)} classes, with "
            f"probabilities {probabilities}"
        )
    if part.net.transitions:
        yield from (
            replace(n, message=f"the part of {_name(part.net)}: {n.message}") for n in r.notes
        )


def _name(part: Net) -> str:
    """Name a component after its first transition, place or link."""
    return next(x.name for x in (*part.transitions, *part.places, *part.links))


# --- assignment of measures to components


def decompose(model: Model) -> Decomposition | None:
    """Split a model into components, or return None if it has only one."""
    if precedence_graph(model.net):  # strongly connected, and already known in most cases
        return None
    parts = independent_components(model.net)
    # An isolated place does not count as a component.
    if sum(bool(part.transitions) for part in parts) < 2:
        return None
    owner = {name: k for k, part in enumerate(parts) for name in _names(part)}
    assigned: list[list[Measure]] = [[] for _ in parts]
    spread: dict[str, dict[Atom, str]] = {}
    joint = []
    for m in model.measures:
        owners = {atom: {owner[name] for name in _references(atom)} for atom in atoms(m.body)}
        where = set().union(*owners.values())
        if any(len(ks) > 1 for ks in owners.values()):
            joint.append(m)
        elif len(where) < 2:
            assigned[min(where, default=0)].append(m)
        else:
            spread[m.name] = {atom: f"{m.name}: {n}" for n, atom in enumerate(owners)}
            for atom, name in spread[m.name].items():
                assigned[min(owners[atom], default=0)].append(
                    Measure(name=name, body=atom, span=m.span)
                )
    models = [
        replace(
            model, net=part, measures=tuple(measures), properties=(), expectations=(), sweeps=()
        )
        for part, measures in zip(parts, assigned, strict=True)
        if measures or _may_stop_time(part)
    ]
    return Decomposition(models=tuple(models), spread=spread, joint=tuple(joint))


def _names(part: Net) -> Iterator[tuple[str, str]]:
    yield from (("place", p.name) for p in part.places)
    yield from (("", x.name) for x in (*part.links, *part.transitions))


def _references(atom: Atom) -> Iterator[tuple[str, str]]:
    """Yield the places, transitions and links to which an average refers."""
    yield from (("place", p) for e in expressions_in(atom) for p in places_of(e))
    match atom.measure if isinstance(atom, Horizon) else atom:
        case (
            Average(given=str(t))
            | Quantile(given=str(t))
            | Throughput(transition=t)
            | Utilisation(target=t)
            | Passage(reward=Throughput(transition=t))
        ):
            yield "", t
        case Sojourn(place=p):
            yield "place", p
        case Delay(starts=starts, ends=ends):
            yield from (("", t) for t in (*starts, *ends))


def _may_stop_time(part: Net) -> bool:
    """Return whether a component might fire for ever in zero time, stopping the whole net."""
    return not all(
        isinstance(t, Timed) and t.distribution.mean() > 0 and (constant(t.scale) or 0) > 0
        for t in part.transitions
    )
