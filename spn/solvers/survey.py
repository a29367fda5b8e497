"""All methods for one model: which apply, what refuses the others, what each would cost; and a
second method to check a result.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from spn.core import budget
from spn.core.errors import (
    AnalysisError,
    Diagnostic,
    LimitExceededError,
)
from spn.core.keywords import strict_keywords
from spn.core.model import Model, validate_model
from spn.core.result import Result, record_to_json
from spn.solvers import components, simulation
from spn.solvers.base import Solver
from spn.solvers.counters import drop_unmeasured, solve_reduced
from spn.solvers.ctmc import solver as ctmc
from spn.solvers.ctmc.solver import CTMCSolver
from spn.solvers.methods import METHODS
from spn.solvers.mrp import solver as mrp
from spn.solvers.phase_type import solver as phasetype
from spn.solvers.phase_type.solver import PhaseTypeSolver
from spn.solvers.selection import exact_candidates, for_some, run_requested
from spn.solvers.simulation import Simulation
from spn.solvers.state_classes import solver as stateclasses
from spn.statespace.space import Limits

LOOK = 20_000  # markings that are explored to tell whether a method applies, and what it would cost
WORK = 10_000_000  # places and transitions looked at for that, over all markings
SURE = 0.9999  # confidence of a simulation that checks another method
ROUNDING = 1e-7  # relative, of exact figures
# These methods share the state-space exploration, so they cannot check it for each other.
ALIKE = frozenset({ctmc.NAME, mrp.NAME, stateclasses.NAME, phasetype.NAME, components.NAME})
# of the time for a second opinion that phases may take; the rest is left for a simulation
PHASES_SHARE = 0.5
PHASES_STATES = 50_000  # of a chain by phases that is built for a second opinion


@dataclass(frozen=True, slots=True, kw_only=True)
class Offer:
    """A method: whether it applies (``refusals`` is empty), and what it would cost. Some methods
    tell only from the markings; where these are too many to be explored for that, ``certain`` is
    False.
    """

    name: str
    title: str
    exact: bool
    refusals: tuple[Diagnostic, ...]
    cost: str
    certain: bool = True

    @property
    def applies(self) -> bool:
        return not self.refusals


@strict_keywords
def methods(model: Model) -> tuple[Offer, ...]:
    """What every method says to a model, in the order in which they are listed everywhere; a few
    thousand markings at most are explored.

    Raises what is wrong with the model itself (SemanticsError, ModelError).
    """
    model = drop_unmeasured(validate_model(model))
    return tuple(_offer(solver(), model) for solver in METHODS.values())


def _offer(m: Solver, model: Model) -> Offer:
    offer = Offer(
        name=m.name, title=m.title, exact=m.exact, refusals=tuple(m.check(model)), cost=""
    )
    if not offer.applies:
        return offer
    most = min(LOOK, WORK // (1 + len(model.net.places) + len(model.net.transitions)))
    try:
        return replace(offer, cost=m.estimate_cost(model, Limits(states=most)))
    except LimitExceededError:
        if m.name == ctmc.NAME:
            return replace(offer, cost=f"more than {most:,} markings")
        return replace(
            offer,
            cost=f"more than {most:,} markings would have to be explored to tell",
            certain=False,
        )
    except AnalysisError as error:
        return replace(offer, refusals=error.diagnostics)


def taken(model: Model, offers: Sequence[Offer]) -> tuple[str, str]:
    """What ``--method auto`` takes, and for which measures alone ("" for all): the first exact
    method that applies, else one that is exact for some measures, else the simulator. Where a
    method does not tell before it computes, the next one may follow.
    """
    model = drop_unmeasured(model)
    rejected = {o.name for o in offers if not o.applies}
    for solver in exact_candidates(model):
        if solver.name not in rejected:
            return solver.name, ""
    for solver, measures in for_some(model):
        if _offer(solver, replace(model, measures=measures)).applies:
            return solver.name, ", ".join(m.name for m in measures)
    return simulation.NAME, ""


# --- a second opinion


@dataclass(frozen=True, slots=True, kw_only=True)
class Check:
    """One measure by two methods: the values, and by how much they may differ for all that both say
    of their errors. ``stated`` is False where the first is an approximation that says nothing of
    its error: then a difference beyond ``allowed`` is no contradiction, and ``agrees`` is None.
    """

    first: float
    second: float
    allowed: float
    stated: bool = True

    @property
    def agrees(self) -> bool | None:
        same = self.first == self.second or (math.isnan(self.first) and math.isnan(self.second))
        return (
            same
            or abs(self.first - self.second) <= self.allowed
            or (False if self.stated else None)
        )

    @property
    def apart(self) -> float:
        """The difference relative to the second value; 0 where both are the same."""
        if self.first == self.second:
            return 0.0
        return abs(self.first - self.second) / abs(self.second) if self.second else math.inf


@dataclass(frozen=True, slots=True, kw_only=True)
class Verification:
    """A result beside that of an independent ``method``. ``agrees`` is None where no other method
    answered, and where an approximation without a stated error differs. ``passed_over``: why phases
    or another method that began to compute before gave no answer, "" where none did. ``also``: a
    method that agrees too, but shares a part of the first one's way, "" where none was asked.
    """

    method: str
    reason: str
    checks: Mapping[str, Check]
    passed_over: str = ""
    also: str = ""

    @property
    def agrees(self) -> bool | None:
        found = [c.agrees for c in self.checks.values()]
        return False if False in found else None if None in found or not found else True

    def to_dict(self) -> dict[str, Any]:
        """Plain data for JSON."""
        found = record_to_json(self)
        for name, c in self.checks.items():
            found["checks"][name]["agrees"] = c.agrees
        return {**found, "agrees": self.agrees}


@strict_keywords
def verify(
    model: Model, result: Result, *, seed: int | None = None, max_seconds: float = 60.0
) -> Verification:
    """Ask a second, independent method and compare every measure, each within the errors that both
    state: rounding of exact figures (1e-7), the error estimated for phases, the half-width of a
    simulation (at 99.99 %).

    Another exact method where one applies that shares nothing with the first but the reading of the
    model, else phases in place of general distributions, else a simulation. Methods that explore
    the markings alike check each other's figures to the last digits, not the markings: where one of
    them agrees, the simulation is asked as well. A simulated result is checked by another
    simulation with other random numbers if there is nothing else. ``max_seconds`` bounds phases
    (half of it) and simulation; where phases do not settle within it, the simulation checks, and
    ``passed_over`` says why.
    """
    if not result.measures:
        return Verification(method="", reason="there are no measures to compare", checks={})
    why, passed_over = "no other method applies", ""
    near: Verification | None = None  # by a method that is like the first
    for solver in _others(model, result, seed, max_seconds):
        name = solver.name
        if near is not None and _alike(name, result):
            continue
        try:
            with budget.share(1 if name == simulation.NAME else 0.5):
                second = _solve_without_counters(solver, model)
        except AnalysisError as error:
            why = error.diagnostics[0].message
            passed_over = f"{name}: {why}" if name == phasetype.NAME else passed_over
            continue
        # whose intervals hold, however wide they are still
        if second.converged or name == simulation.NAME:
            checks = _compared(result, second)
            also = near.method if near is not None else ""
            found = Verification(
                method=name, reason=second.reason, checks=checks, passed_over=passed_over, also=also
            )
            if found.agrees is False or not _alike(name, result):
                return found
            near = found
            continue
        why = passed_over = _unsettled(name, second)
    return near or Verification(method="", reason=why, checks={})


def _solve_without_counters(solver: Solver, model: Model) -> Result:
    return solve_reduced(model, {}, lambda reduced, _: run_requested(solver, reduced))


def _alike(name: str, result: Result) -> bool:
    """Whether a method shares more with what gave a result than the reading of the model."""
    used = (
        {p["method"] for p in result.details["parts"]}
        if result.method == components.NAME
        else set()
    )
    return name in used or any({name, other} <= ALIKE for other in {result.method, *used})


def _unsettled(name: str, second: Result) -> str:
    """Why the answer of a method was not taken."""
    stopped = next((n for n in second.notes if n.startswith("order ")), "")
    return f"{name} did not converge{f': {stopped}' if stopped else ''}"


def _others(model: Model, result: Result, seed: int | None, max_seconds: float) -> Iterator[Solver]:
    """Methods with their options, those that share least with the first one first, as far as they
    are exact.
    """
    exact = [solver for solver in exact_candidates(model) if solver.name != result.method]
    yield from sorted(exact, key=lambda solver: _alike(solver.name, result))
    # then phases are asked though they explore the markings like the first method
    last = bool(Simulation().check(model))
    if (
        (last or not _alike(phasetype.NAME, result))
        and CTMCSolver().check(model)
        and not PhaseTypeSolver().check(model)
    ):
        yield PhaseTypeSolver(max_states=PHASES_STATES, max_seconds=PHASES_SHARE * max_seconds)
    if not last:
        other = None if seed is None else seed + 1
        yield Simulation(confidence=SURE, max_seconds=max_seconds, seed=other)


def _stated(r: Result, name: str) -> bool:
    """Whether a result says how far a value may be off: by an interval, or because it is exact."""
    return (
        r.measures[name].half_width is not None
        or r.method in (simulation.NAME, components.NAME)
        or METHODS[r.method].exact
    )


def _compared(first: Result, second: Result) -> dict[str, Check]:
    found = {}
    for name, a in first.measures.items():
        b = second.measures[name]
        widths = [
            v.half_width if v.half_width is not None else ROUNDING * abs(v.value) for v in (a, b)
        ]
        found[name] = Check(
            first=a.value, second=b.value, allowed=math.fsum(widths), stated=_stated(first, name)
        )
    return found
