"""The long-run probability of each marking.

A Markov chain gives all probabilities at once. For any other net, each marking becomes a measure
``P(#a == 1 and #b == 0 …)``, so that the usual methods and their convergence checks apply.
"""

import math
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from operator import and_
from typing import Any

import numpy as np

from spn.core import budget
from spn.core.arrays import Floats, Ints
from spn.core.errors import LimitExceededError, NotApplicableError, require
from spn.core.expr.nodes import ONE, as_node, equal, tokens
from spn.core.formatting import DIGITS, count, marking_text, number
from spn.core.measure import Average, Measure
from spn.core.model import Model, check_overrides, validate_model
from spn.core.net.model import name_tokens
from spn.core.note import Note
from spn.core.result import WIDE_INTERVAL, Estimate, Result
from spn.core.result_table import ResultTable, split_result
from spn.experiments.histogram import PILOT_SEED, assert_sums_to_one, balance_shares, solve_shares
from spn.io.loading import ModelSource, load_if_path
from spn.lang.arithmetic import chain
from spn.routes.open_questions import require_answers
from spn.simulation.history import path
from spn.simulation.timeline import FURTHEST
from spn.solvers import Simulation
from spn.solvers.auto.methods import AUTO
from spn.solvers.auto.options import CHAIN_OPTIONS, check_targets
from spn.solvers.auto.selection import resolve_method
from spn.solvers.auto.state_limit import limit_chain_solver
from spn.solvers.ctmc.solver import CTMCSolver
from spn.statespace.packing import Markings, pack_markings
from spn.statespace.states import states

PRECISION = 0.005
MAX_MEASURES = 100  # markings that are estimated by default; each one slows down every firing
MAX_EXPLORED = 20_000  # markings, including vanishing ones, in the search for those
PILOT_FIRINGS = 50_000
PILOT_ENTRIES = 5_000_000  # firings times places


@budget.limited
def stationary(
    model: ModelSource,
    *,
    top: int | None = None,
    method: str = AUTO,
    precision: float = PRECISION,
    **options: Any,
) -> ResultTable:
    """Compute the long-run share of time that a net spends in each marking.

    Vanishing markings take no time and are not listed. The phases of a delay are summed, and
    replicas are not lumped. If the net can end in several recurrent classes, each is weighted by
    the probability of reaching it from the initial marking.

    Parameters
    ----------
    model : Model or path
        The model. Its measures are not used.
    top : int, optional
        List only this many markings, the most probable ones. By default, all markings of a finite
        Markov chain are listed, and up to 100 of any other net. If such a net has more, a pilot
        run selects the markings in which it spends the most time.
    method : str
        As for :func:`spn.solve`. By default, the net is simulated only if no exact method applies.
    precision : float
        Absolute target half-width of each simulated probability.
    **options
        As for :func:`spn.solve`.

    Returns
    -------
    ResultTable
        The ``probability`` of each ``marking``, in descending order. For each row,
        ``details["markings"]`` holds the tokens of the non-empty places as a dictionary.
        ``details["unlisted"]`` is the total probability of all other markings.

    Raises
    ------
    AnalysisError
        If an option is invalid, or the requested method does not apply.

    Examples
    --------
    >>> model = spn.parse("place a  timed on : !a -> a ~ det(1 s)  timed off : a -> ~ det(3 s)")
    >>> table = spn.stationary(model)
    >>> table.details["markings"], table["probability"]
    ([{'a': 1}, {}], [0.75, 0.25])
    """
    start = time.monotonic()
    model = require_answers(check_overrides(validate_model(load_if_path(model))))
    model = replace(model, measures=(), properties=(), sweeps=())
    require(top is None or (isinstance(top, int) and top >= 1), "top", "a positive integer", top)
    resolve_method(method, options)
    check_targets({**options, "precision": precision})
    model.net.unfold()
    solved = _solve_chain(model, top, method, options)
    rows, result, is_complete = solved or _solve_indicators(model, top, method, precision, options)
    markings = {f"bin {k}": name_tokens(model.net, row) for k, row in enumerate(rows.tolist())}
    result = balance_shares(result, list(markings), is_complete=is_complete)
    listed = sorted(markings, key=lambda name: -result[name])[:top]
    labels = {
        name: {"marking": marking_text(markings[name], limit=rows.shape[1])} for name in listed
    }
    table = split_result(result, "probability", labels)
    summary = f"The table gives the long-run share of time in {count(len(listed), 'marking')}."
    unlisted = 0.0
    if not is_complete or len(listed) < len(markings):
        # Smaller differences from 1 are within the tolerance of the solvers.
        unlisted = max(0.0, round(1 - math.fsum(table["probability"]), 10))
        summary += f" The others together have about {number(unlisted, 3)}."
    estimates = [result.measures[name] for name in listed]
    assert_sums_to_one(estimates, result, unlisted)
    is_wide = any(e.confidence and (e.half_width or 0) > WIDE_INTERVAL * e.value for e in estimates)
    if is_wide and result.converged and not options.get("horizon"):
        note = (
            "small probabilities have wide intervals, because the precision is absolute "
            f"(± {number(precision)}); a smaller --precision narrows them"
        )
        table = replace(table, notes=(*table.notes, Note(note)))
    return replace(table, seconds=time.monotonic() - start).annotate(
        summary,
        method=result.method,
        markings=[markings[name] for name in listed],
        unlisted=unlisted,
    )


def _solve_chain(
    model: Model, top: int | None, method: str, options: Mapping[str, Any]
) -> tuple[Ints, Result, bool] | None:
    """Return the `top` markings of a finite chain, their result, and whether they are all."""
    if method not in (AUTO, CTMCSolver.name) or options.get("horizon") or CTMCSolver().check(model):
        return None
    solver = limit_chain_solver(model.net, phases=1) if method == AUTO else CTMCSolver()
    solver = replace(solver, **{k: v for k, v in options.items() if k in CHAIN_OPTIONS})
    try:
        states, solution, result = solver.solve_markings(model)
    except NotApplicableError, LimitExceededError:
        return None  # An open net may still be truncated, and a large one lumped or simulated.
    rows, probabilities = _sum_by_marking(states, solution.pi)
    estimates = {}
    for k, p in enumerate(probabilities[:top].tolist()):
        is_error_visible = solution.absolute_error > p * 10**-DIGITS
        estimates[f"bin {k}"] = Estimate(
            value=p, error=solution.absolute_error if is_error_visible else None, method=solver.name
        )
    result = replace(result, measures=estimates).with_model_notes(model)
    return rows[:top], result, len(estimates) == len(rows)


def _sum_by_marking(markings: Markings, weights: Floats) -> tuple[Markings, Floats]:
    """Return the distinct markings and the sums of their weights, the largest first."""
    # The packed words may also hold the phases of clocks, which must not tell markings apart.
    used_bits = np.zeros(markings.fields.width, dtype=np.int64)
    for word, shift, mask in markings.fields.table:
        used_bits[word] |= mask << shift
    keys = markings.words & used_bits
    _, first, inverse = np.unique(keys, axis=0, return_index=True, return_inverse=True)
    totals = np.bincount(inverse.ravel(), weights).astype(np.float64)
    order = np.lexsort((first, -totals))
    return markings.rows(first[order]), totals[order]


def _solve_indicators(
    model: Model, top: int | None, method: str, precision: float, options: Mapping[str, Any]
) -> tuple[Ints, Result, bool]:
    """Return some markings, the result for their measures, and whether they are all."""
    limit = max(top or 0, MAX_MEASURES)
    rows, shares = _run_pilot(model, limit, options.get("horizon") or FURTHEST)
    # The rare markings cannot miss the precision by much, but a simulation would wait for them.
    common = rows[: max(1, np.count_nonzero(shares > 2 * precision))].tolist()
    is_complete = False
    with suppress(NotApplicableError, LimitExceededError):
        summary = states(model, max_states=max(MAX_EXPLORED, limit))
        graph = summary.graph
        tangible = np.flatnonzero(~graph.vanishing)
        if is_complete := len(tangible) <= limit:
            rows = graph.markings[tangible]
    named = {f"bin {k}": row for k, row in enumerate(rows.tolist())}
    # A pilot run sees only one recurrent class, so the markings of the others may be common too.
    if method in (AUTO, Simulation.name) and (not is_complete or summary.recurrent == 1):
        options = {**options, "precise_for": [name for name in named if named[name] in common]}
    measures = tuple(Measure(name=name, body=_share(model, row)) for name, row in named.items())
    result = solve_shares(replace(model, measures=measures), method, precision, options)
    return rows, result, is_complete


def _run_pilot(model: Model, limit: int, horizon: float) -> tuple[Ints, Floats]:
    """Return the markings in which a short run spends the most time, and their shares of it."""
    firings = min(PILOT_FIRINGS, PILOT_ENTRIES // max(1, len(model.net.places)))
    run = path(model, horizon, seed=PILOT_SEED, max_firings=firings)
    durations = np.diff([0.0, *run.times, run.time])
    rows, totals = _sum_by_marking(pack_markings(np.vstack([run.initial, run.markings])), durations)
    visited = np.flatnonzero(totals > 0)[:limit]
    return rows[visited], totals[visited] / totals.sum()


def _share(model: Model, row: Sequence[int]) -> Average:
    # Most places are empty in most markings, so the marked ones rule out a marking soonest.
    counts = sorted(zip(model.net.places, row, strict=True), key=lambda pair: -pair[1])
    tests = [equal(tokens(p.name), k) for p, k in counts]
    return Average(as_node(chain(and_, tests or [ONE])))
