"""Removal of counters: places that receive tokens and that no transition reads.

A counter makes the state space infinite without affecting the behaviour of the net. The net is
solved without it, and the throughputs of the transitions that fill it give its growth rate.
"""

import math
from collections.abc import Callable, Iterable, Mapping, Set
from dataclasses import replace
from fractions import Fraction
from typing import Any

from spn.core import budget
from spn.core.expr.linear import linear_form
from spn.core.expr.nodes import (
    ONE,
    Atom,
    BinaryOp,
    Node,
    Number,
    as_node,
    balanced_tree,
    conditional,
    places_of,
)
from spn.core.measure import (
    Average,
    Horizon,
    Measure,
    Sojourn,
    Throughput,
    atoms,
    evaluate_measure,
    expressions_in,
)
from spn.core.model import Model
from spn.core.net import semantics
from spn.core.net.components import list_expressions
from spn.core.net.model import OUTPUT, Net, cached_by_net, initial_marking, timed_transitions
from spn.core.note import Note, NoteKind
from spn.core.provenance import provenance
from spn.core.result import Estimate, Result
from spn.solvers.ctmc.solver import CTMCSolver
from spn.structural.bounds import bounds
lazy from spn.solvers.auto.mixed import merge_results

SolveFunction = Callable[[Model, Mapping[str, Any]], Result]


@cached_by_net
def find_counters(net: Net) -> Set[str]:
    """Return the places that transitions only add to and that have no structural bound."""
    arcs = [arc for t in net.transitions for arc in t.arcs]
    names = {arc.place for arc in arcs} - {arc.place for arc in arcs if arc.kind is not OUTPUT}
    names -= {place for t in timed_transitions(net) for place in t.kept_in}
    if not names:
        return names
    names -= {
        place for t in net.transitions for node in list_expressions(t) for place in places_of(node)
    }
    # An arc whose multiplicity may be invalid has to stay, so that the error is still raised.
    names -= {
        arc.place for arc in arcs if arc.place in names and not _is_always_count(arc.multiplicity)
    }
    return names - bounds(net).most.keys() if names else names


def drop_unmeasured(model: Model) -> Model:
    """Return the model without the counters that none of its measures reads."""
    return _restrict(model, model.measures, find_counters(model.net))


def solve_reduced(model: Model, options: Mapping[str, Any], solver: SolveFunction) -> Result:
    """Solve a model without its counters, as far as its measures allow.

    Parameters
    ----------
    model : Model
        The model. Its properties are not checked.
    options : mapping
        Options for `solver`.
    solver : callable
        Solves a model with options. It is called a second time, with the counters they read, for
        measures that do not follow from the growth rates, such as the mean of a counter that stops.

    Returns
    -------
    Result
        The long-run mean of a counter that grows at a positive rate is infinite, and a note gives
        the rate.
    """
    counters = find_counters(model.net)
    # Averages over a horizon are finite, and the other two options refer to one run with all
    # measures.
    if not counters or any(options.get(name) for name in ("horizon", "until", "checkpoint")):
        return solver(model, options)
    names = model.measure_names

    def solve_for(measures: list[Measure]) -> Result:
        reduced = _restrict(model, measures, counters)
        own = dict(options)
        if own.get("precise_for"):
            absent = set(names) - {m.name for m in measures}
            own["precise_for"] = [name for name in own["precise_for"] if name not in absent] or None
        result = solver(reduced, own)
        return replace(
            result,
            provenance=result.provenance
            and replace(result.provenance, digest=provenance(model, {}).digest),
        )

    measures = [replace(m, body=_count_firings(m.body, model, counters)) for m in model.measures]
    independent = [m for m in measures if not _places_read(m.body) & counters]
    means = [
        m
        for m in measures
        if atoms(m.body) and all(_is_counter_mean(a, counters) for a in atoms(m.body))
    ]
    if len(independent) == len(measures) or not (independent or means):
        return solve_for(measures)
    averaged = counters & {place for m in means for place in _places_read(m.body)}
    probes = {
        place: Measure(name=f"growth of #{place}", body=_growth_rate(model.net, place))
        for place in sorted(averaged)
    }
    with budget.share(0.75):  # Some measures may need a second run.
        result = solve_for([*independent, *probes.values()])
    rates = {place: result.measures[probe.name] for place, probe in probes.items()}
    growing = {place: rate for place, rate in rates.items() if rate.value > (rate.error or 0)}
    values = {m.name: result.measures[m.name] for m in independent}
    for m in means:
        if all(_places_read(atom) & growing.keys() for atom in atoms(m.body)):
            limit = evaluate_measure(m.body, lambda _: math.inf)
            if len(atoms(m.body)) > 1 and math.isfinite(limit):
                limit = math.nan  # a comparison of two infinite means
            # That the counter grows is only as certain as the estimate of its rate.
            rate = growing[min(_places_read(m.body) & growing.keys())]
            values[m.name] = Estimate(
                value=limit,
                kind=rate.kind,
                confidence=rate.confidence,
                unit=m.unit,
                unit_factor=float(m.unit_factor),
            )
    result = replace(
        result,
        measures={name: values[name] for name in names if name in values},
        classes=tuple(
            replace(c, measures={n: v for n, v in c.measures.items() if n in values})
            for c in result.classes
        ),
        notes=(
            *result.notes,
            *(_note_growth(place, rate, means, model) for place, rate in growing.items()),
        ),
    )
    remaining = [m for m in measures if m.name not in values]
    return merge_results(result, solve_for(remaining), names) if remaining else result


def _is_always_count(node: Node) -> bool:
    """Whether an expression is known to be a non-negative integer in every marking."""
    form = linear_form(node)
    return form is not None and all(
        c >= 0 and c.denominator == 1 for c in (*form[0].values(), form[1])
    )


def _places_read(body: Node) -> set[str]:
    places = {
        place for atom in atoms(body) for node in expressions_in(atom) for place in places_of(node)
    }
    return places | {atom.place for atom in atoms(body) if isinstance(atom, Sojourn)}


def _is_counter_mean(atom: Atom, counters: Set[str]) -> bool:
    """Whether an atom reads counters and is infinite as soon as one of them keeps growing."""
    if isinstance(atom, Sojourn):
        return atom.place in counters
    form = linear_form(atom.value) if isinstance(atom, Average) and atom.given is None else None
    return form is not None and bool(form[0].keys() & counters) and min(form[0].values()) > 0


def _inflows(net: Net, place: str) -> list[tuple[str, Node]]:
    return [
        (t.name, arc.multiplicity) for t in net.transitions for arc in t.arcs if arc.place == place
    ]


def _growth_rate(net: Net, place: str) -> Node:
    """Return the measure of the tokens that a counter gains per second."""
    terms: list[Node] = []
    for name, tokens in _inflows(net, place):
        rate = Throughput(name)
        if isinstance(tokens, Number):
            terms.append(rate if tokens == ONE else tokens * rate)
        else:
            terms.append(conditional(rate > 0, Average(tokens, name) * rate, 0))
    return balanced_tree(BinaryOp.ADD, terms)


def _count_firings(body: Node, model: Model, counters: Set[str]) -> Node:
    """Rewrite the mean of counters at a time as a number of firings; return other measures as
    is.
    """
    if not (
        isinstance(body, Horizon)
        and body.start is None
        and body.end > 0
        and isinstance(body.measure, Average)
    ):
        return body
    net = model.net
    form = linear_form(body.measure.value)
    if form is None or not form[0] or not form[0].keys() <= counters:
        return body
    # Firings at either end of the interval must be impossible.
    if CTMCSolver().check(model) or semantics.enabled_immediates(
        semantics.rules(net), initial_marking(net)
    ):
        return body
    terms = [as_node(form[1] + sum(form[0].get(p.name, 0) * p.initial for p in net.places))]
    for place, coefficient in form[0].items():
        for name, tokens in _inflows(net, place):
            if not isinstance(tokens, Number):
                return body
            terms.append(
                Horizon(Throughput(name), Fraction(0), body.end, total=True, span=body.span)
                * (coefficient * tokens.value)
            )
    return balanced_tree(BinaryOp.ADD, terms)


def _restrict(model: Model, measures: Iterable[Measure], counters: Set[str]) -> Model:
    """Return the model with these measures and without the counters that they do not read."""
    model = replace(model, measures=tuple(measures))
    net = model.net
    dropped = counters and counters - {
        place for m in model.measures for place in _places_read(m.body)
    }
    if not dropped:
        return model
    net = replace(
        net,
        places=tuple(p for p in net.places if p.name not in dropped),
        transitions=tuple(
            replace(t, arcs=tuple(a for a in t.arcs if a.place not in dropped))
            for t in net.transitions
        ),
    )
    return replace(model, net=net, properties=(), expectations=())


def _note_growth(place: str, rate: Estimate, means: Iterable[Measure], model: Model) -> Note:
    amount = f"{rate.value:.6g}" + (f" ± {rate.error:.2g}" if rate.error else "")
    unit = "time unit" if model.unitless else "second"
    message = (
        f"the place {place} has no steady state: it grows by {amount} tokens per {unit}, so its "
        "long-run mean is infinite"
    )
    measures = tuple(m.name for m in means if place in _places_read(m.body))
    return Note(message, NoteKind.NO_STEADY_STATE, measures, (place,))
