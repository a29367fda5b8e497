"""Measures as functions of time. All times share one solution, or one set of replications."""

import math
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from fractions import Fraction
from functools import partial
from itertools import pairwise
from numbers import Real
from operator import add
from typing import Any, cast

from spn.core import budget
from spn.core.errors import (
    AnalysisError,
    LimitExceededError,
    NotApplicableError,
    OpenQuestionError,
    RunInterruptedError,
    make_error,
    require,
    suggest,
)
from spn.core.expr.dimensions import NUMBER, TIME
from spn.core.expr.nodes import (
    ONE,
    Binary,
    BinaryOp,
    Exact,
    Node,
    as_node,
    exact,
    rebuild_expression,
    walk,
)
from spn.core.formatting import common_unit, join_names, number, with_unit
from spn.core.keywords import list_names
from spn.core.measure import (
    STALENESS,
    Average,
    Delay,
    Horizon,
    Measure,
    Passage,
    Sojourn,
    Throughput,
    Window,
    atoms,
    list_atoms,
    map_atoms,
    select_jobs,
)
from spn.core.model import Model, validate_model, with_default_measures
from spn.core.note import Note, NoteKind, merge_notes, separate_point_notes
from spn.core.result import NEAR_ZERO, Estimate, Result
from spn.core.result_table import ResultTable, Row
from spn.core.training import is_training
from spn.experiments.running_averages import average_up_to, has_running_average
from spn.io.loading import ModelSource, load_if_path
from spn.lang.arithmetic import chain
from spn.simulation.resuming import resumes_simulation
from spn.solvers import CTMCSolver, Simulation, solve
from spn.solvers.auto.methods import AUTO

PRECISION = 0.02  # of the largest value of a curve
DELAY_PRECISION = 0.05  # Each point of a delay rests on the few jobs of its own interval.
POINTS = 41
MAX_POINTS = 2_000


@budget.limited
@resumes_simulation
def transient(
    model: ModelSource,
    until: float,
    *,
    of: str | Sequence[str] | None = None,
    points: int | None = None,
    method: str = AUTO,
    **options: Any,
) -> ResultTable:
    """Compute measures over time, starting from the initial marking.

    Each ``P``, ``E`` and ``throughput`` in a measure is evaluated at each time. In a measure that
    names a time T, as ``… at T``, ``… total over 0 s..T`` and ``P(time until … > T)`` do, T varies.
    A delay, such as ``E(time from a to b)``, is that of the jobs that start since the previous time.

    Parameters
    ----------
    model : Model or path
        The model.
    until : float
        Last time in seconds.
    of : str or sequence of str, optional
        Names of measures, or expressions such as ``"P(#up > 0)"``. By default, all measures that
        have a value at a time. Quotients of results are included only on request, because most of
        them apply Little's law, which holds only in the long run. So is ``sojourn``.
        A measure without a value at a time, such as a utilisation, can also be named.
        All named measures are then simulated from 0 up to each ``horizon``, in at least 200 runs.
    points : int, optional
        Number of equally spaced times, including 0 and `until`. The default is 41, or 10 horizons.
    method, **options
        As for :func:`spn.solve`. In a simulation, ``precision`` (default 0.02) is relative to the
        largest value of each curve (0.05 for delays), and each interval holds for its own time. By default, ±0.001 is
        also accepted for probabilities and token counts.

    Returns
    -------
    ResultTable
        The measures over the coordinate ``time``. :func:`spn.plot` draws one panel for each. Unless
        a Markov chain is solved, a throughput is the average over one step around each time.

    Raises
    ------
    AnalysisError
        If a requested measure, such as a mean time to failure, has no value at a time (E0705).

    Examples
    --------
    >>> model = spn.parse("place up = 1  timed fail : up -> ~ exp(rate = 1/s)")
    >>> table = spn.transient(model, 2, of="P(#up > 0)", points=3)
    >>> [round(p, 4) for p in table["P(#up > 0)"]]
    [1.0, 0.3679, 0.1353]
    """
    model = with_default_measures(validate_model(load_if_path(model)))
    check_points(POINTS if points is None else points)
    is_time = isinstance(until, Real) and 0 < until < math.inf
    require(is_time, "until", "a positive, finite number of seconds", until)
    for name in ("horizon", "warmup", "precise_for"):
        require(name not in options, name, "left out for measures over time", options.get(name))
    model.net.unfold()
    named = [_find_measure(model, text) for text in dict.fromkeys(list_names(of or ()))]
    if all(map(has_running_average, named)) and not all(has_curve(m, model) for m in named):
        table = average_up_to(model, named, until, points, method=method, **options)
        return replace(table, units={"horizon": choose_time_unit(model, until)})
    measures = _select_measures(model, of)
    others = [m for m in measures if not _is_delay(m)]
    if of is None and 0 < len(others) < len(measures):
        # A delay that cannot be computed, as by an exact method, must not stop the other curves.
        try:
            return _tabulate(model, measures, until, points, method, options, is_default=True)
        except RunInterruptedError, budget.TimeLimitError:
            raise
        except AnalysisError, OpenQuestionError:
            measures = others
    return _tabulate(model, measures, until, points, method, options, is_default=of is None)


def _tabulate(
    model: Model,
    measures: Sequence[Measure],
    until: float,
    points: int | None,
    method: str,
    options: Mapping[str, Any],
    *,
    is_default: bool,
) -> ResultTable:
    """Compute the curves of some measures."""
    options = dict(options)
    points = points or POINTS
    step = exact(float(until)) / (points - 1)
    times = [k * step for k in range(points)]
    unit, factor = common_unit([until], NUMBER if model.unitless else TIME)
    labels = [with_unit(number(float(t) / factor), unit) for t in times]
    # No interval ends at time 0, so a delay has no value there.
    curves = {m.name: [f"{m.name} at {x}" for x in labels[_is_delay(m) :]] for m in measures}
    if method in (AUTO, Simulation.name):
        # The foot of a curve is a rare event, for which the checks of convergence would wait.
        # They therefore apply to the sum of each curve, or to the delay of all jobs, which gets the
        # name of its measure.
        options["precise_for"] = list(curves)
        if "replications" not in options or options.keys() & {"precision", "absolute"}:
            options["until"] = partial(_is_precise, measures, curves, dict(options))

    def evaluate(window: Exact) -> Result:
        timed: list[Measure] = []
        for m in measures:
            if _is_delay(m):
                bodies = [_in_window(m.body, interval) for interval in pairwise(times)]
                timed.append(replace(m, body=_in_window(m.body, (times[0], times[-1]))))
            else:
                bodies = [_at_time(m.body, t, window) for t in times]
                timed.append(replace(m, body=chain(add, bodies[1:])))
            timed += [
                replace(m, name=n, body=b) for n, b in zip(curves[m.name], bodies, strict=True)
            ]
        timed_model = replace(model, measures=tuple(timed), properties=(), sweeps=())
        return solve(timed_model, method, **options).require_all_measures()

    notes = []
    if is_default and (omitted := [m.name for m in model.measures if m.name not in curves]):
        notes.append(
            Note(f"not evaluated over time: {join_names(omitted)}", measures=tuple(omitted))
        )
    if any(map(_is_delay, measures)):
        notes.append(
            Note(f"delays are those of the jobs that start in the {labels[1]} before each time")
        )
    result = None
    has_rates = any(_is_rate(atom) for atom in list_atoms(measures))
    if has_rates and _may_solve_chain(model, method):
        with suppress(NotApplicableError, LimitExceededError):
            result = evaluate(window=Fraction(0))
    if result is None:
        result = evaluate(window=step)
        if has_rates:
            notes.append(Note(f"throughputs are averages over {labels[1]} around each time"))
    result = merge_point_notes(result, [name for curve in curves.values() for name in curve])
    coordinate = "time_" if "time" in curves else "time"
    rows = []
    for k, t in enumerate(times, -points):  # All curves end at the last time.
        estimates = {name: result.measures[x[k]] for name, x in curves.items() if -k <= len(x)}
        if estimates:
            rows.append(
                Row({coordinate: float(t)}, replace(result, measures=estimates, classes=()))
            )
    return ResultTable(
        rows=tuple(rows),
        units={coordinate: (unit, factor)},
        notes=tuple(notes),
        details={"method": result.method},
        seed=result.seed,
        interrupted=result.interrupted,
        seconds=result.seconds,
    )


def choose_time_unit(model: Model, seconds: float) -> tuple[str, float]:
    """Return the unit of the model's first measure of a time, or else one that suits `seconds`."""
    for measure in model.measures:
        if measure.dimension == TIME and measure.unit_factor != 1:  # Seconds are only the default.
            return measure.unit, float(measure.unit_factor)
    return common_unit([seconds], NUMBER if model.unitless else TIME)


def round_up(value: float) -> Fraction:
    """Round a positive number up to one significant digit, such as 0.3 for 0.214."""
    place = Fraction(10) ** math.floor(math.log10(value))
    return math.ceil(value / place) * place


def check_points(points: object) -> None:
    """Raise AnalysisError unless a curve can have this number of points."""
    is_count = isinstance(points, int) and 2 <= points <= MAX_POINTS
    require(is_count, "points", f"an integer from 2 to {MAX_POINTS}", points)


def merge_point_notes(result: Result, points: Sequence[str]) -> Result:
    """Replace the simulator's notes on single points, of which the foot of a curve gets dozens."""
    notes, on_points = separate_point_notes(result.notes, set(points))
    for note in on_points:
        if note.kind is NoteKind.NO_JOBS:
            notes.append(
                Note("a delay is undefined where no job starts, or none arrives", note.kind)
            )
        elif note.kind is NoteKind.UNDEFINED:
            message = "some values are undefined, for example by a division by zero"
            notes.append(Note(message, NoteKind.UNDEFINED))
        else:
            message = "values that seldom or never varied in the runs have only rough intervals"
            notes.append(Note(message, NoteKind.ROUGH_INTERVAL))
    return replace(result, notes=merge_notes(notes))


def _may_solve_chain(model: Model, method: str) -> bool:
    return method in (AUTO, CTMCSolver.name) and not CTMCSolver().check(replace(model, measures=()))


def _select_measures(model: Model, of: str | Sequence[str] | None) -> list[Measure]:
    if of is None:
        measures = [m for m in model.measures if has_curve(m, model) and not _is_quotient(m.body)]
    else:
        measures = [_find_measure(model, text) for text in dict.fromkeys(list_names(of))]
    unsuitable = [m.name for m in measures if not has_curve(m, model)]
    if unsuitable or not measures:
        names = join_names(unsuitable) if unsuitable else f"the measures of {model.name}"
        help = (
            "use P(…), E(…) or throughput(…); for the distribution of a time, see `spn solve --cdf`"
        )
        raise make_error(
            AnalysisError, "E0705", f"{names} cannot be evaluated over time", help=help
        )
    return measures


def _find_measure(model: Model, text: str) -> Measure:
    declared = {m.name: m for m in model.measures}
    if text in declared:
        return declared[text]
    if model.text_definition is None:
        message = f"there is no measure {text}"
        raise make_error(AnalysisError, "E0201", message, help=suggest(text, list(declared)))
    return model.text_definition.parse_measure(text)


def has_curve(measure: Measure, model: Model) -> bool:
    """Return whether a measure has a value at each time.

    A measure with its own time must stand alone or as a complement. In a measure such as
    ``(E(#up) total over 0 s..T) / T``, the second T is a number that could not follow the first.
    """
    if _is_delay(measure):
        return True
    body = measure.body
    if isinstance(body, Binary) and body.op is BinaryOp.SUB and body.left == ONE:
        body = body.right
    if isinstance(body, Horizon):
        return not body.start
    if isinstance(body, Passage):
        return body.within is not None
    terms = atoms(body)
    if not terms or (measure.name == STALENESS and is_training(model)):
        return False
    return all(isinstance(a, Throughput) or (isinstance(a, Average) and not a.given) for a in terms)


def _is_delay(measure: Measure) -> bool:
    """Return whether a measure consists of the delays of jobs, and does not compare windows."""
    terms = atoms(measure.body)
    windows = {atom.window if isinstance(atom, Delay) else None for atom in terms}
    return len(windows) == 1 and all(isinstance(atom, Delay | Sojourn) for atom in terms)


def _in_window(body: Node, window: Window) -> Node:
    """Return a measure of delays for the jobs that start in a window."""
    return map_atoms(body, lambda atom: select_jobs(cast("Delay | Sojourn", atom), window))


def _is_quotient(body: Node) -> bool:
    return any(
        isinstance(n, Sojourn)
        or (isinstance(n, Binary) and n.op is BinaryOp.DIV and atoms(n.right))
        for n in walk(body)
    )


def _is_rate(atom: Node) -> bool:
    if isinstance(atom, Horizon) and not atom.total:
        atom = atom.measure
    return isinstance(atom, Throughput)


def _at_time(node: Node, time: Exact, window: Exact) -> Node:
    """Return a measure at a time. Throughputs are averaged over `window` seconds unless that is 0."""
    match node:
        case Throughput() if window:
            return Horizon(node, max(Fraction(0), time - window / 2), time + window / 2)
        case Throughput() | Average():
            return Horizon(node, None, time)
        case Horizon(total=True) if time == 0:
            return as_node(0)
        case Horizon() if node.start is None or time == 0:
            return _at_time(node.measure, time, window)
        case Horizon():
            return replace(node, end=time)
        case Passage():
            return replace(node, within=time)
    return rebuild_expression(node, lambda child: _at_time(child, time, window))


def _is_precise(
    measures: Sequence[Measure],
    curves: Mapping[str, Sequence[str]],
    options: Mapping[str, Any],
    estimates: Mapping[str, Estimate],
) -> bool:
    """Compare each interval with the height of its curve, since a plot hides errors below that."""
    for m in measures:
        names = curves[m.name]
        points = [
            estimates[n] for n in names if n in estimates and math.isfinite(estimates[n].value)
        ]
        height = max((abs(e.value) for e in points), default=0.0)
        if options.keys() & {"precision", "absolute"}:
            target = max((options.get("precision") or 0) * height, options.get("absolute") or 0)
        elif _is_delay(m):
            target = max(DELAY_PRECISION * height, NEAR_ZERO * (m.dimension == NUMBER))
        elif m.dimension == NUMBER and not any(map(_is_rate, atoms(m.body))):
            target = max(PRECISION * height, NEAR_ZERO)
        else:
            target = PRECISION * height
        # A value that never varied can have an infinite interval, which no further run narrows.
        if target and any(target < (e.error or 0.0) < math.inf for e in points):
            return False
    return True
