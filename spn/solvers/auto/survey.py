"""Applicability and cost of all methods, and verification by a second method."""

import math
from collections.abc import Iterator, Sequence
from dataclasses import replace

from spn.core import budget
from spn.core.errors import AnalysisError, Diagnostic, LimitExceededError
from spn.core.failures import drop_measures
from spn.core.formatting import join_names, percent
from spn.core.immutable import immutable
from spn.core.keywords import strict_keywords
from spn.core.model import Model, validate_model
from spn.core.note import Note
from spn.core.result import Result, record_to_json
from spn.core.result_table import ResultTable, Row
from spn.solvers import simulation
from spn.solvers.auto import components, truncation
from spn.solvers.auto.counters import drop_unmeasured, solve_reduced
from spn.solvers.auto.lumped import find_folded_net
from spn.solvers.auto.methods import METHODS, load_method
from spn.solvers.auto.selection import (
    exact_candidates,
    find_exact_allowance,
    partial_candidates,
    run_requested,
    without_replicas,
)
from spn.solvers.base import Solver
from spn.solvers.ctmc import solver as ctmc
from spn.solvers.mrp import solver as mrp
from spn.solvers.simulation import Simulation
from spn.statespace.space import Limits

MAX_STATES = 20_000  # markings explored to assess a method
MAX_WORK = 10_000_000  # markings times (places + transitions)
CONFIDENCE = 0.9999  # confidence of a simulation that checks another method
ROUNDING = 1e-7  # relative error allowed for exact values
# These methods share the state-space exploration, so they cannot check it for each other.
SHARED_EXPLORER = frozenset({ctmc.NAME, mrp.NAME, components.NAME})


@immutable(kw_only=True)
class Applicability:
    """The applicability and estimated cost of one method.

    The method applies if `reasons` is empty. `certain` is False if the state space was too large
    to decide that.
    """

    name: str
    title: str
    exact: bool
    reasons: tuple[Diagnostic, ...]
    cost: str
    certain: bool = True

    @property
    def applies(self) -> bool:
        """Whether the method supports the model."""
        return not self.reasons


@strict_keywords
def methods(model: Model) -> tuple[Applicability, ...]:
    """Report which methods apply to a model and what they would cost.

    Parameters
    ----------
    model : Model
        The model. Each method explores at most 20,000 of its markings.

    Returns
    -------
    tuple of Applicability
        One entry per method.

    Raises
    ------
    ModelError, SemanticsError
        If the model itself is invalid.
    """
    model = without_replicas(validate_model(model))
    model.net.unfold()
    model = drop_unmeasured(model)
    return tuple(_assess(solver(), model) for solver in map(load_method, METHODS))


def _assess(solver: Solver, model: Model) -> Applicability:
    entry = Applicability(
        name=solver.name,
        title=solver.title,
        exact=solver.exact,
        reasons=tuple(solver.check(model)),
        cost="",
    )
    if not entry.applies:
        return entry
    max_states = min(
        MAX_STATES, MAX_WORK // (1 + len(model.net.places) + len(model.net.transitions))
    )
    try:
        return replace(entry, cost=solver.estimate_cost(model, Limits(states=max_states)))
    except LimitExceededError:
        if solver.name == ctmc.NAME:
            return replace(entry, cost=f"more than {max_states:,} markings")
        return replace(
            entry,
            cost=f"more than {max_states:,} markings would have to be explored to decide",
            certain=False,
        )
    except AnalysisError as error:
        if error.diagnostics[0].code == truncation.UNBOUNDED and truncation.applies(
            solver, model.net
        ):
            return replace(entry, cost="depends on where the net can be truncated", certain=False)
        return replace(entry, reasons=error.diagnostics)


def predict_method(model: Model, survey: Sequence[Applicability]) -> tuple[str, str]:
    """Predict the method that ``auto`` selects, and its measures ("" for all).

    The prediction can be wrong if a method gives up during the computation.
    """
    model = drop_unmeasured(without_replicas(model))
    rejected = {o.name for o in survey if not o.applies}
    for solver in exact_candidates(model):
        if solver.name not in rejected:
            return solver.name, ""
    for solver, measures in partial_candidates(model):
        if _assess(solver, replace(model, measures=measures)).applies:
            return solver.name, ", ".join(m.name for m in measures)
    return simulation.NAME, ""


# --- verification


@immutable(kw_only=True)
class Check:
    """The values of one measure by two methods, and the difference their errors allow."""

    first: float
    second: float
    allowed: float

    @property
    def agrees(self) -> bool | None:
        """Whether the values agree, or None if they differ but an error is infinite."""
        if self.first == self.second or (math.isnan(self.first) and math.isnan(self.second)):
            return True
        if self.allowed == math.inf:
            return None
        return abs(self.first - self.second) <= self.allowed

    @property
    def apart(self) -> float:
        """The difference relative to the second value."""
        if self.first == self.second:
            return 0.0
        return abs(self.first - self.second) / abs(self.second) if self.second else math.inf


def _tabulate(first: Result, second: Result, passed_over: str, also: str) -> ResultTable:
    checks = _compare(first, second)
    gaps = [f"{n} by {percent(c.apart, 2)}" for n, c in checks.items() if c.agrees is False]
    undecided = [n for n, c in checks.items() if c.agrees is None]
    agrees: bool | None
    if gaps:
        agrees = False
        sentence = f"NOT VERIFIED: {second.method} differs in {', '.join(gaps)}."
    elif undecided:
        agrees = None
        sentence = (
            f"Inconclusive: the comparison with {second.method} has no reliable error for "
            f"{join_names(undecided)}."
        )
        if also:
            sentence += f" All values agree with {also}."
    else:
        agrees = True
        verifiers = f"{second.method} and {also}" if also else second.method
        sentence = f"Verified by {verifiers}: all values agree within their errors."
    rows = tuple(
        Row(
            {"measure": name},
            replace(
                second,
                measures={"value": e, "check": second.measures[name]},
                classes=(),
                notes=(),
                converged=True,
            ),
        )
        for name, e in first.measures.items()
    )
    rows = tuple(
        row.with_measures(
            {n: replace(e, unit="", unit_factor=1.0) for n, e in row.measures.items()}
        )
        for row in rows
    )
    notes = tuple(Note(text) for text in ("the values are in base units", passed_over) if text)
    return ResultTable(rows=rows, notes=notes, seed=second.seed, seconds=second.seconds).annotate(
        sentence,
        method=second.method,
        reason=second.reason,
        agrees=agrees,
        also=also,
        passed_over=passed_over,
        checks={name: record_to_json(c) | {"agrees": c.agrees} for name, c in checks.items()},
    )


def _unverified_table(reason: str) -> ResultTable:
    return ResultTable(rows=()).annotate(
        f"Not verified: {reason}.", method="", reason=reason, agrees=None, checks={}
    )


@strict_keywords
def verify(
    model: Model, result: Result, *, seed: int | None = None, max_seconds: float = 60.0
) -> ResultTable:
    """Check a result with a second, independent method.

    An exact method is preferred, then simulation. If the second method shares the state-space
    explorer with the first, a simulation is run as well.

    Parameters
    ----------
    model : Model
        The model.
    result : Result
        The result to check.
    seed : int, optional
        Seed of the first run. The verifying simulation uses a different one.
    max_seconds : float
        Time limit of the simulation.

    Returns
    -------
    ResultTable
        ``details`` holds the second ``method``, the ``checks`` and ``agrees`` (None if inconclusive).
        Values agree if they differ by at most the sum of their errors: 1e-7 relative for exact
        values, otherwise the half-width (at 99.99 % for the verifying simulation).
    """
    if not result.measures:
        return _unverified_table("there are no measures to compare")
    result = replace(result, measures={name: result.measures[name] for name in result})
    model = without_replicas(drop_measures(model, {m.name for m in model.measures} - {*result}))
    reason = "no other method applies"
    passed_over = ""
    related: ResultTable | None = None  # agreement of a method that shares code with the first
    for solver in _verifiers(model, result, seed, max_seconds):
        name = solver.name
        if related is not None and _shares_code(name, result):
            continue
        try:
            with budget.allow(math.inf if name == simulation.NAME else find_exact_allowance()):
                second = _solve_without_counters(solver, model).require_all_measures()
        except AnalysisError as error:
            reason = error.diagnostics[0].message
            continue
        # Confidence intervals are valid even if they are wider than requested.
        if second.converged or name == simulation.NAME:
            also = related.details["method"] if related else ""
            verification = _tabulate(result, second, passed_over, also)
            if verification.details["agrees"] is False or not _shares_code(name, result):
                return verification
            related = verification
            continue
        reason = passed_over = f"{name} did not converge"
    return related or _unverified_table(reason)


def _solve_without_counters(solver: Solver, model: Model) -> Result:
    return solve_reduced(
        model, {}, lambda reduced, _: run_requested(solver, reduced, find_folded_net(model))
    )


def _shares_code(name: str, result: Result) -> bool:
    """Return whether a method shares an algorithm with those that produced `result`."""
    used = (
        {p["method"] for p in result.details["parts"]}
        if result.method == components.NAME
        else set()
    )
    return name in used or any({name, other} <= SHARED_EXPLORER for other in {result.method, *used})


def _verifiers(
    model: Model, result: Result, seed: int | None, max_seconds: float
) -> Iterator[Solver]:
    """Yield the solvers for verification: exact ones first, the most independent leading."""
    exact = [solver for solver in exact_candidates(model) if solver.name != result.method]
    yield from sorted(exact, key=lambda solver: _shares_code(solver.name, result))
    if not Simulation().check(model):
        other = None if seed is None else seed + 1
        yield Simulation(confidence=CONFIDENCE, max_seconds=max_seconds, seed=other)


def _compare(first: Result, second: Result) -> dict[str, Check]:
    checks = {}
    for name, a in first.measures.items():
        b = second.measures[name]
        widths = [v.error if v.error is not None else ROUNDING * abs(v.value) for v in (a, b)]
        checks[name] = Check(
            first=a.value,
            second=b.value,
            allowed=math.inf if a.is_provisional or b.is_provisional else math.fsum(widths),
        )
    return checks
