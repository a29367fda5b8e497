"""Independent parts of a net, each answered by the exact method that suits it best.

What two parts do together is the product of what each does alone, so that the markings of the whole
multiply while those of the parts add. Every average that a measure is made of must ask about one
part. A part that no measure asks about is left out, unless immediates or delays of 0 might stop the
time for all.
"""

from __future__ import annotations

import math
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any

from spn.core.errors import AnalysisError, Diagnostic
from spn.core.expr.nodes import Atom, Node, constant, places_of
from spn.core.measure import (
    Average,
    Delay,
    Horizon,
    Measure,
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
from spn.core.provenance import provenance
from spn.core.result import Estimate, Result

NAME = "parts"
CODE = "E0658"
HELP = f"use another method; see `spn check --explain {CODE}`"


@dataclass(frozen=True, slots=True, kw_only=True)
class _Asked:
    """``models``: the parts with the measures that ask about each. ``spread``: of measures made of
    averages in several parts, the names under which these are asked for. ``joint``: measures of
    which one average needs several parts at once.
    """

    models: tuple[Model, ...]
    spread: Mapping[str, Mapping[Atom, str]]
    joint: tuple[Measure, ...]


def may(model: Model) -> list[Diagnostic]:
    """Why the parts do not answer the model; empty where an exact method applies to each, as far as
    can be told before it computes.
    """
    found = _asked(model)
    if found is None:
        return [
            Diagnostic(
                code=CODE,
                message="the net is one piece: it has no independent parts",
                span=model.net.span,
                help=HELP,
            )
        ]
    several = [
        Diagnostic(
            code=CODE,
            message=f"measure {m.name} has an average over several independent parts at once",
            span=m.span,
            help=HELP,
        )
        for m in found.joint
    ]
    return [*several, *(d for part in found.models for d in _unanswered(part))]


def _unanswered(part: Model) -> Iterator[Diagnostic]:
    from spn.solvers.selection import exact_candidates  # which offers this method too

    if next(exact_candidates(part), None) is None:
        names = ", ".join(m.name for m in part.measures)
        message = f"no exact method answers {names or 'the part'} of {_name(part.net)}"
        yield Diagnostic(
            code=CODE,
            message=message,
            span=part.measures[0].span if part.measures else part.net.span,
            help=HELP,
        )


def compute(model: Model, options: Mapping[str, Any], *, reason: str = "") -> Result:
    """The values of all measures, part by part. ``options`` are those of the chain.

    AnalysisError E0658 where the net is one piece, a measure asks about several parts, or a part
    has no exact answer.
    """
    began = time.perf_counter()
    refused = may(model)
    if refused:
        raise AnalysisError(*refused)
    found = _asked(model)
    assert found is not None
    results = [_solved(part, options) for part in found.models]
    values = {name: v for r in results for name, v in r.measures.items()}
    shown = "; ".join(
        f"{_name(part.net)} by {r.method}" for part, r in zip(found.models, results, strict=True)
    )
    return Result(
        method=NAME,
        reason=reason or f"independent parts, each by itself: {shown}",
        measures={m.name: _value(m, found.spread.get(m.name), values) for m in model.measures},
        residual=max((r.residual or 0.0 for r in results), default=0.0),
        converged=all(r.converged for r in results),
        details={
            "parts": [
                {"of": _name(part.net), "method": r.method, **r.details}
                for part, r in zip(found.models, results, strict=True)
            ]
        },
        notes=tuple(
            n for part, r in zip(found.models, results, strict=True) for n in _notes(part, r)
        ),
        seconds=time.perf_counter() - began,
        provenance=provenance(model, {"method": NAME, **options}),
    )


def _value(
    m: Measure, names: Mapping[Atom, str] | None, values: Mapping[str, Estimate]
) -> Estimate:
    """The value of a measure that one part answers, or else by those of its averages, with their
    errors to first order.
    """
    if names is None:
        return values[m.name]
    known: dict[Node, float] = {atom: values[name].value for atom, name in names.items()}
    errors = {
        atom: width
        for atom, name in names.items()
        if (width := values[name].half_width) is not None
    }
    best = evaluate_measure(m.body, known.__getitem__)
    off = math.fsum(
        abs(evaluate_measure(m.body, {**known, atom: known[atom] + width}.__getitem__) - best)
        for atom, width in errors.items()
    )
    return Estimate(
        value=best,
        half_width=off if errors else None,
        unit=m.unit,
        unit_factor=float(m.unit_factor),
    )


def _solved(part: Model, options: Mapping[str, Any]) -> Result:
    from spn.solvers.selection import exactly  # which offers this method too

    found = exactly(part, options)
    if isinstance(found, Result):
        return found
    message = f"no exact method answers the part of {_name(part.net)}: {found[0].message}"
    raise AnalysisError(Diagnostic(code=CODE, message=message, span=found[0].span, help=HELP))


def _notes(part: Model, r: Result) -> Iterator[str]:
    """What a part's result says besides its values."""
    if len(r.classes) > 1:
        chances = ", ".join(f"{c.probability:.6g}" for c in r.classes)
        yield (
            f"the part of {_name(part.net)} ends in one of {len(r.classes)} classes, with "
            f"probabilities {chances}"
        )
    yield from r.notes


def _name(part: Net) -> str:
    """What a part is called: by its first transition, else by its first place or link."""
    return next(x.name for x in (*part.transitions, *part.places, *part.links))


# --- which measure asks about which part


def _asked(model: Model) -> _Asked | None:
    """None where the net is one piece."""
    found = independent_components(model.net)
    # a place that nothing touches is no part worth a word
    if sum(bool(part.transitions) for part in found) < 2:
        return None
    owner = {name: k for k, part in enumerate(found) for name in _names(part)}
    asking: list[list[Measure]] = [[] for _ in found]
    spread: dict[str, dict[Atom, str]] = {}
    joint = []
    for m in model.measures:
        about = {atom: {owner[name] for name in _read(atom)} for atom in atoms(m.body)}
        where = set().union(*about.values())
        if any(len(ks) > 1 for ks in about.values()):
            joint.append(m)
        elif len(where) < 2:
            asking[min(where, default=0)].append(m)
        else:
            spread[m.name] = {atom: f"{m.name}: {n}" for n, atom in enumerate(about)}
            for atom, name in spread[m.name].items():
                asking[min(about[atom], default=0)].append(
                    Measure(name=name, body=atom, span=m.span)
                )
    models = [
        replace(
            model, net=part, measures=tuple(measures), properties=(), expectations=(), sweeps=()
        )
        for part, measures in zip(found, asking, strict=True)
        if measures or _may_stop_time(part)
    ]
    return _Asked(models=tuple(models), spread=spread, joint=tuple(joint))


def _names(part: Net) -> Iterator[tuple[str, str]]:
    yield from (("place", p.name) for p in part.places)
    yield from (("", x.name) for x in (*part.links, *part.transitions))


def _read(atom: Atom) -> Iterator[tuple[str, str]]:
    """The places that an average reads, and the transitions and links that it asks about."""
    yield from (("place", p) for e in expressions_in(atom) for p in places_of(e))
    match atom.measure if isinstance(atom, Horizon) else atom:
        case (
            Average(given=str(t))
            | Quantile(given=str(t))
            | Throughput(transition=t)
            | Utilisation(target=t)
        ):
            yield "", t
        case Sojourn(place=p):
            yield "place", p
        case Delay(first=a, second=b):
            yield from (("", a), ("", b))


def _may_stop_time(part: Net) -> bool:
    """Whether infinitely many firings might take no time: a fault of the whole net, which must not
    be overlooked.
    """
    return not all(
        isinstance(t, Timed) and t.distribution.mean() > 0 and (constant(t.scale) or 0) > 0
        for t in part.transitions
    )
