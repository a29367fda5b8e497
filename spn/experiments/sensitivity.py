"""Sensitivity of measures to parameters and transition speeds, by finite differences."""

import math
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import replace
from fractions import Fraction
from functools import partial
from itertools import chain
from typing import Any

from spn.core.errors import ModelError, NotApplicableError
from spn.core.expr.nodes import Exact, Node, Number
from spn.core.formatting import join_names, number
from spn.core.immutable import immutable
from spn.core.keywords import list_names
from spn.core.measure import is_long_run, list_atoms
from spn.core.model import Model
from spn.core.net.folding import attach_folded
from spn.core.net.model import Net, Timed, Transition, change_timed, count_nodes, timed_transitions
from spn.core.net.names import get_statement
from spn.core.note import Note, NoteKind
from spn.core.result import Estimate, Result
from spn.core.result_table import ResultTable, Row
from spn.experiments.central_difference import differentiate_centrally
from spn.experiments.journal import resumes_experiment
from spn.experiments.paired import linear_combination
from spn.experiments.runner import Context, Point, describe_unused, run
from spn.io.loading import ModelSource
from spn.lang.dependencies import list_effective
from spn.simulation.estimators.transient import is_quantile
from spn.solvers import Solver
from spn.solvers.auto.methods import AUTO, METHODS, load_method
from spn.solvers.auto.selection import without_replicas

# relative to the parameter
EXACT_STEP = Fraction(1, 1024)
SIMULATED_STEP = Fraction(1, 20)
FINE_OFFSETS = (-2, -1, 1, 2)  # steps at which exact results are computed
SKIPPED = "not varied (distributions, arrays, choices and zeros)"
NOT_SMOOTH = Note("the measure is not smooth in the parameter", NoteKind.NOT_SMOOTH)
HIDDEN = "the numerical error of the measure hides its change; avoid differences such as 1 - P(…)"
NOISE = 1e-11  # relative rounding error of an exact value
# Factors by which the step shrinks where a measure is strongly curved.
REFINEMENT = 64
SIMULATED_REFINEMENT = 5
KINK = 1e-2  # relative disagreement of two formulas from which there is no derivative
MAX_ROWS = 10  # that are printed by default
LEGEND = (
    "The elasticity is the relative change of the measure, in %, when the parameter grows by 1 %. "
    "The derivative counts all times in seconds and all sizes in bytes."
)

# Weights by number of steps, best first. The spread of those that apply estimates the error.
FORMULAS: tuple[Mapping[int, float], ...] = (
    {-2: 1 / 12, -1: -2 / 3, 1: 2 / 3, 2: -1 / 12},
    {0: -3 / 2, 1: 2, 2: -1 / 2},
    {0: 3 / 2, -1: -2, -2: 1 / 2},
    {-1: -1 / 2, 1: 1 / 2},
    {0: -1, 1: 1},
    {0: 1, -1: -1},
)


@immutable(slots=False)
class _Factor:
    """A quantity to vary, with its points by number of steps from its value."""

    name: str
    kind: str  # "derivative", "difference" or "speed"
    value: Exact
    step: Exact
    points: Mapping[int, Point]
    has_effect: bool = True  # False if the model ignores it, so that no point has to be solved


@resumes_experiment
def sensitivity(
    model: ModelSource,
    measures: str | Iterable[str] | None = None,
    method: str | Solver = "auto",
    **options: Any,
) -> ResultTable:
    """Rank the parameters and the speeds of transitions and links by their effect on each measure.

    Exact results are differentiated by a fourth-order formula, simulated ones by a central
    difference over ±5 %. That is taken of the measure, its logarithm or its reciprocal, whichever is
    straightest, and over ±1 % if the slopes on its two sides still differ. At the end of a range,
    the difference is one-sided. Counts and Booleans change by 1, which counts as 100 % if they are 0.
    Other parameters are skipped if 0, and so are arrays and choices; a note names them.
    In a simulation, and wherever an exact method counts them, equal replicas change together.

    Parameters
    ----------
    model : Model or path
        The model.
    measures : str or sequence of str, optional
        By default all.
    method : str or Solver
        As for :func:`spn.solve`.
    **options
        As for :func:`spn.sweep`. A ``horizon`` selects common random numbers, which gives much
        narrower intervals than independent simulations.

    Returns
    -------
    ResultTable
        Rows with the coordinates ``of`` (a measure) and ``parameter``. ``elasticity`` is the
        percentage change per 1 % increase, and ``derivative`` is in base units. Both are NaN at a
        kink. ``details["bottleneck"]`` names the most influential transition or link for each measure.

    Raises
    ------
    SpnError
        If the model cannot be solved.

    Examples
    --------
    >>> model = spn.parse('''param work : time = 2 s  place p = 1
    ... timed t : p -> p ~ exp(mean = work)  measure rate = throughput(t)''')
    >>> round(spn.sensitivity(model).select(parameter="work")["derivative"][0], 6)
    -0.25
    """
    options.setdefault("paired", options.get("horizon") is not None)
    started = time.perf_counter()
    origin = Point({}, model, measures=None if measures is None else list_names(measures))
    with Context.from_options(method, options).session() as context:
        table = run([origin], method, context)
        base = table.rows[0].result
        assert base is not None
        nearby = [
            (f.name, p)
            for f in _vary_parameters(origin, SIMULATED_STEP, (-1, 1))
            for p in f.points.values()
        ]
        notes = describe_unused([origin], nearby)
        ranked: dict[str, list[Row]] = {}
        for exact in (True, False):  # They need different steps.
            if names := [n for n, e in base.measures.items() if (e.kind == "exact") == exact]:
                ranked |= _rank_factors(replace(origin, measures=names), base, method, context)
    bottlenecks = {}
    model = origin.load()
    _, _, n_links = count_nodes(model.net)
    candidates = "transitions and links" if n_links else "transitions"
    for name in base.measures:
        speeds = list(filter(_is_speed, ranked[name]))
        # The sentence on the bottleneck would repeat it.
        is_repeated = len(base.measures) == 1 and speeds and speeds[0] is ranked[name][0]
        if not is_repeated or any(map(_needs_smaller_step, ranked[name])):
            table = table.annotate(*_describe_strongest(ranked[name], base))
        # At a kink, a speed without a derivative may matter most.
        if any(map(_needs_smaller_step, speeds)):
            continue
        for row in speeds:
            if _strength(row) and row.result:
                bottlenecks[name] = row.result.details["name"]
                rivals = _list_rivals(row, speeds)
                tie = f" ({join_names(rivals)} may matter as much)" if rivals else ""
                sentence = (
                    f"Among the {candidates}, {bottlenecks[name]} affects {name} most{tie}: "
                    f"making it 1 % faster {_describe_effect(row, base)}."
                )
                table = table.annotate(sentence)
                if len(base.measures) > 1:
                    table = table.abridge({sentence: ""})
                break
    if skipped := [n for n in model.overridable if n not in dict(nearby)]:
        message = f"{SKIPPED}: {', '.join(skipped)}"
        notes.append(Note(message, NoteKind.NOT_VARIED, subjects=tuple(skipped)))
    if not context.paired and any(e.confidence for e in base.measures.values()):
        notes.append(_explain_wide_intervals(model))
    table = replace(
        table.annotate(bottleneck=bottlenecks, result=base.to_dict()),
        rows=tuple(row for name in base.measures for row in ranked[name]),
        measure="elasticity",
        appendix=(LEGEND, *_describe_replicas(model.net, ranked)),
        notes=(*notes, *context.notes),
        seconds=time.perf_counter() - started,
    )
    return _abridge(table, [ranked[name] for name in base.measures])


def _describe_replicas(net: Net, ranked: Mapping[str, Sequence[Row]]) -> Iterator[str]:
    """Yield a sentence if some speeds stand for several replicas."""
    folding = net.folded.folding if net.folded else None
    for row in filter(_is_speed, chain(*ranked.values())):
        name = row.result.details["name"] if row.result else ""
        if folding and (n := folding.count(name.removeprefix("link "))) > 1:
            yield f"Equal replicas were varied together: {name} stands for {n:,} copies."
            return


def _abridge(table: ResultTable, ranked: Sequence[Sequence[Row]]) -> ResultTable:
    """Show the first rows of each measure, and one note on all that could not be varied."""
    reasons = [note for note in table.notes if note.code == "W0202"]
    reasons += [note for note in table.list_notes() if note.kind is NoteKind.NOT_VARIED]
    if len(reasons) > 1:
        note = Note("some parameters have no effect or were not varied; --verbose lists them")
        table = table.abridge(dict.fromkeys(reasons, "") | {reasons[0]: note})
    n_shown = max(2, MAX_ROWS // len(ranked))
    strongest = tuple(row for rows in ranked for row in _select_strongest(rows, n_shown))
    if len(strongest) == len(table):
        return table
    title = "the largest distinct effects on each measure (--verbose lists all)"
    short = replace(table, rows=strongest).to_table()
    return table.abridge({table.to_table(): replace(short, title=title)})


def _select_strongest(rows: Sequence[Row], n: int) -> Sequence[Row]:
    """Cut the ranked rows down to `n`, without the speeds that repeat a parameter's effect.

    With ``fail ~ exp(mean = lifetime)``, the speed of `fail` says the same as `lifetime`.
    """
    if len(rows) <= n:
        return rows
    of_parameters = {_strength(row) for row in rows if not _is_speed(row)}
    return [row for row in rows if not (_is_speed(row) and _strength(row) in of_parameters)][:n]


def _is_speed(row: Row) -> bool:
    return row.result is not None and row.result.details["kind"] == "speed"


def _explain_wide_intervals(model: Model) -> Note:
    terms = list_atoms(m.compact for m in model.measures)
    advice = "--horizon narrows them with common random numbers"
    if any(is_quantile(x) or not is_long_run(x) for x in terms):
        advice = "a smaller --precision narrows them"
    return Note(f"the intervals are wide because they compare independent simulations; {advice}")


def _describe_strongest(rows: Sequence[Row], base: Result) -> Iterator[str]:
    """Yield a sentence on the first of a measure's ranked rows, if its effect is significant."""
    if not (rows and _strength(rows[0]) and rows[0].result):
        return
    row = rows[0]
    kind = rows[0].result.details["kind"]
    name = f"The {row['parameter']}" if kind == "speed" else f"The parameter {row['parameter']}"
    effect = f"1 % more {_describe_effect(row, base)}"
    if kind == "difference":  # A count or a Boolean cannot change by 1 %.
        effect = f"its elasticity is {number(row['elasticity'], 2)}"
    if _list_rivals(row, rows) or any(map(_needs_smaller_step, rows)):
        yield f"{name} has one of the largest effects on {row['of']}: {effect}."
    else:
        yield f"{name} has the largest effect on {row['of']}: {effect}."


def _describe_effect(row: Row, base: Result) -> str:
    # For a negative measure, such as a profit that is a loss, the elasticity has the opposite sign.
    verb = "raises" if row["derivative"] > 0 else "lowers"
    effect = f"{verb} {row['of']} by {number(abs(row['elasticity']), 2)} %"
    is_percentage = base.measures[row["of"]].unit == "%"  # "by 2 %" would be read as points.
    return f"{effect} of its value" if is_percentage else effect


def _rank_factors(
    origin: Point, base: Result, method: str | Solver, context: Context
) -> dict[str, list[Row]]:
    """Return the rows by decreasing strength, for measures that are all exact or all inexact."""
    names = origin.measures or ()
    exact = base.measures[names[0]].kind == "exact"
    methods = {base.measures[name].method for name in names}
    if exact and method == AUTO and len(methods) == 1 and methods <= METHODS.keys():
        # A fallback to simulation could not resolve such small steps.
        (method,) = methods
        accepted = context.options.keys() & load_method(method).option_names()
        context = replace(context, options={n: context.options[n] for n in accepted})

    def differentiate(factors: Sequence[_Factor]) -> list[dict[str, Row]]:
        pairs = zip(factors, _solve_neighbours(factors, method, context), strict=True)
        return [{name: _differentiate(base, near, f, name) for name in names} for f, near in pairs]

    # Equal replicas change together if they are solved as tokens, which must stay interchangeable.
    # So do simulated ones, since the effect of one among many would be lost in the sampling error.
    model = origin.load()
    net = model.net
    if net.folded and (not exact or without_replicas(model) is not model):
        net = net.folded

    def list_factors(step: Fraction, offsets: Sequence[int]) -> list[_Factor]:
        return [*_vary_parameters(origin, step, offsets), *_vary_speeds(origin, net, step, offsets)]

    step, offsets = (EXACT_STEP, FINE_OFFSETS) if exact else (SIMULATED_STEP, (-1, 1))
    rows = differentiate(list_factors(step, offsets))
    # Only a kink remains at a smaller step.
    if rough := [
        k for k, by_name in enumerate(rows) if any(map(_needs_smaller_step, by_name.values()))
    ]:
        step /= REFINEMENT if exact else SIMULATED_REFINEMENT
        fine, wide = (list_factors(step, own) for own in (offsets, FINE_OFFSETS))
        factors = [(wide if any(map(_is_one_sided, rows[k].values())) else fine)[k] for k in rough]
        for k, refined in zip(rough, differentiate(factors), strict=True):
            # A smaller step magnifies the sampling error, so smooth measures keep the large one.
            rows[k] |= {
                name: row for name, row in refined.items() if _needs_smaller_step(rows[k][name])
            }
    return {name: sorted((r[name] for r in rows), key=_strength, reverse=True) for name in names}


def _solve_neighbours(
    factors: Sequence[_Factor], solver: str | Solver, context: Context
) -> list[dict[int, Row]]:
    """Solve the points of each factor, keyed by their number of steps."""
    points = [
        replace(
            point,
            coordinates={
                f"change of {f.kind} {f.name}": k * f.step,
                "first measure": (point.measures or [""])[0],
            },
        )
        for f in factors
        if f.has_effect
        for k, point in f.points.items()
    ]
    table = run(points, solver, context)
    if table.interrupted:
        raise KeyboardInterrupt
    rows = iter(table.rows)
    return [{k: next(rows) for k in f.points} if f.has_effect else {} for f in factors]


def _vary_parameters(
    origin: Point, relative: Fraction, offsets: Sequence[int]
) -> Iterator[_Factor]:
    model = replace(origin, measures=None).load()
    # Many parameters of a library belong to features that are switched off. However, a measure that
    # is given as an expression can read a parameter that the file does not use.
    effective = {p.name for p in model.parameters}
    if model.text_definition and {m.name for m in model.measures}.issuperset(origin.measures or ()):
        effective, _ = list_effective(model.text_definition.instantiate())
    if model.definition:
        for p in model.parameters:
            kind = "derivative"
            step = p.value * relative
            steps = offsets
            if p.kind in ("count", "bool"):
                at_maximum = p.value == (1 if p.kind == "bool" else p.high)
                kind = "difference"
                step = Fraction(1)
                steps = [-1 if at_maximum else 1]
            if step and not p.kind.startswith("["):
                points = {k: origin.with_params({p.name: p.value + k * step}) for k in steps}
                yield _Factor(p.name, kind, p.value, step, points, p.name in effective)


def _vary_speeds(
    origin: Point, net: Net, relative: Fraction, offsets: Sequence[int]
) -> Iterator[_Factor]:
    capacities = {link.name: link.capacity for link in net.unfold().links}
    for t in timed_transitions(net):
        # The arms of a timer have one delay, so they change together.
        if t.timer not in ("", t.name):
            continue
        # The speed of a transfer is set by its links, unless its cap is lower.
        if t.transfer is None or all(
            (t.transfer.cap or math.inf) < capacities[x] for x in t.transfer.links
        ):
            points = {
                k: replace(
                    origin, transform=partial(_change_net, _speed_up, t.name, 1 + k * relative)
                )
                for k in offsets
            }
            yield _Factor(get_statement(t.name), "speed", 1.0, relative, points)
    for link in net.links:
        widen = {k: partial(_change_net, _widen_link, link.name, 1 + k * relative) for k in offsets}
        points = {k: replace(origin, transform=transform) for k, transform in widen.items()}
        yield _Factor(f"link {link.name}", "speed", 1.0, relative, points)


def _change_net(
    change: Callable[[Set[str], Fraction, Net], Net], name: str, factor: Fraction, model: Model
) -> Model:
    """Change one transition or link, or all its copies if `name` is that of their representative."""
    folded = model.net.folded
    if not (folded and folded.folding):
        return replace(model, net=change({name}, factor, model.net))
    names = {name}
    if owner := folded.folding.owners.get(name):
        names = {name.replace(owner.label, str(index)) for index in owner.indices}
    net = change(names, factor, model.net.unfold())
    if name in {t.name for t in folded.transitions} | {link.name for link in folded.links}:
        net = attach_folded(net, change({name}, factor, folded))
    return replace(model, net=net)


def _widen_link(names: Set[str], factor: Fraction, net: Net) -> Net:
    """Scale the capacity of a link, and the caps of its transfers that equal it."""
    capacity = next(link.capacity for link in net.links if link.name in names)

    def scale(t: Transition) -> Transition:
        if (
            isinstance(t, Timed)
            and t.transfer
            and not names.isdisjoint(t.transfer.links)
            and t.transfer.cap == capacity
        ):
            return replace(t, transfer=replace(t.transfer, cap=factor * capacity))
        return t

    transitions = tuple(map(scale, net.transitions))
    links = tuple(
        replace(link, capacity=factor * link.capacity) if link.name in names else link
        for link in net.links
    )
    return replace(net, links=links, transitions=transitions)


def _speed_up(names: Set[str], factor: Fraction, net: Net) -> Net:
    def scale(speed: Node) -> Node:  # Several exact methods require a literal speed.
        return Number(factor * speed.value) if isinstance(speed, Number) else Number(factor) * speed

    def change(t: Timed) -> Timed:
        if t.transfer and t.transfer.cap:
            return replace(t, transfer=replace(t.transfer, cap=factor * t.transfer.cap))
        return replace(t, speed=scale(t.speed))

    arms = {t.name for t in timed_transitions(net) if t.timer in names}
    return change_timed(net, names | arms, change)


def _differentiate(
    base: Result, neighbours: Mapping[int, Row], factor: _Factor, measure: str
) -> Row:
    name = f"speed of {factor.name}" if factor.kind == "speed" else factor.name
    coordinates = {"of": measure, "parameter": name}
    results = {0: base} | {k: row.result for k, row in neighbours.items() if row.result}
    step = float(factor.step)
    notes = base.notes
    estimates = [
        linear_combination([(w / step, results[k]) for k, w in formula.items()], measure)
        for formula in FORMULAS
        if formula.keys() <= results.keys()
    ]
    if not factor.has_effect:
        estimates = [linear_combination([(0.0, base)], measure)]
    elif not estimates:
        error = next(row.error for row in neighbours.values() if row.error)
        if not isinstance(error, ModelError | NotApplicableError):
            return Row(coordinates, error=error)
        estimates = [Estimate(value=math.nan)]
        notes = (Note(f"cannot be varied: {error.diagnostics[0].message}", NoteKind.NOT_VARIED),)
    derivative = replace(estimates[0], unit="", unit_factor=1.0, digits=4)
    if derivative.kind == "exact":
        noise = (derivative.error or 0.0) + NOISE * abs(base[measure] / step)
        spread = max(abs(e.value - derivative.value) for e in estimates[:3])
        value = 0.0 if abs(derivative.value) <= noise else derivative.value
        unit = abs(base[measure] / float(factor.value or 1))  # the derivative at elasticity 1
        if spread > noise + KINK * max(abs(value), unit):
            value = math.nan
            notes = (*notes, NOT_SMOOTH)
        is_hidden = value == 0 and noise > KINK * unit > 0
        has_error = math.isfinite(value) and (value or spread > noise or is_hidden)
        derivative = replace(derivative, value=value, error=spread + noise if has_error else None)
        if is_hidden:
            notes += (Note(HIDDEN, measures=(measure,)),)
    elif {-1, 1} <= results.keys():
        central = differentiate_centrally(results, measure, step, float(factor.value))
        if central is not None:
            derivative = replace(derivative, value=central.value, error=central.error)
        else:
            derivative = replace(derivative, value=math.nan, error=None)
            notes = (*notes, NOT_SMOOTH)
    if derivative.kind == "approximate":  # The large step adds an unknown truncation error.
        derivative = replace(derivative, error=None, digits=2)
    elasticity = derivative.scaled(
        float(factor.value or 1) / base[measure] if base[measure] else math.nan
    )
    if derivative.note and not derivative.is_provisional:
        notes += (Note(derivative.note, NoteKind.ROUGH_INTERVAL, (measure,)),)
    result = Result(
        method=base.method,
        reason="finite differences",
        measures={"elasticity": elasticity, "derivative": derivative},
        converged=all(r.converged for r in results.values()),
        details={
            "name": factor.name,
            "kind": factor.kind,
            "at": float(factor.value),
            "one_sided": factor.kind == "derivative" and len(results) == 2,
        },
        notes=notes,
    )
    return Row(coordinates, result)


def _needs_smaller_step(row: Row) -> bool:
    return _is_one_sided(row) or (row.result is not None and NOT_SMOOTH in row.result.notes)


def _is_one_sided(row: Row) -> bool:
    """Return whether a derivative rests on one neighbour, which gives only the first order."""
    return row.result is not None and bool(row.result.details["one_sided"])


def _list_rivals(leader: Row, rows: Sequence[Row]) -> list[str]:
    """Return the names of the other rows whose elasticity may be as large, given the errors."""
    least = _strength(leader) - (leader.measures["elasticity"].error or 0.0)
    names = [
        row.result.details["name"]
        for row in rows
        if row is not leader and row.result
        if round(abs(row.result["elasticity"]), 7) + (row.measures["elasticity"].error or 0)
        >= least
    ]
    return names if len(names) <= 4 else [*names[:3], f"{len(names) - 3} others"]


def _strength(row: Row) -> float:
    """Return the size of a significant elasticity, rounded so that ties keep their order."""
    e = row.measures.get("elasticity")
    return (
        round(abs(e.value), 7)
        if e and not e.is_provisional and abs(e.value) > (e.error or 0.0)
        else 0.0
    )
