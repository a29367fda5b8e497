"""Branch and bound over candidate plans.

The search looks for the plan that best meets the goal, and for the Pareto *front*: the plans that
no other beats in both time and cost. It simulates the most promising candidates, and prunes those
that would lose even at their lower bound. For example, once 8 workers are known to need 10 h, a
candidate with 16 workers and a bound of 11 h is both slower and more expensive.

Predictions are far less certain than a few percent. Plans within `TOLERANCE` of the best are
therefore taken as equally good, and of these, the ones with the most room in memory are preferred.

This *screening* uses a coarse precision. The caller simulates the survivors again.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from spn.core import budget
from spn.core.errors import RunInterruptedError, SpnError, make_error
from spn.core.result import Result
from spn.core.result_table import Row
from spn.experiments.runner import Context
from spn.sgd.mechanism import Trait
from spn.sgd.model.memory import Memory, estimate_memory
from spn.sgd.model.scenario import (
    ROW,
    add_scaling_loss,
    get_pace,
    parameter_values,
    simulate_configurations,
)
from spn.sgd.planning.candidates import Candidate, add_recomputation
from spn.sgd.planning.result import TOLERANCE, Goal, Rank
from spn.sgd.prediction.calibration.anchor import extrapolate_runs
from spn.sgd.prediction.solving.anchoring import average_steps, follow_runs

# These limits are judgements that trade the accuracy of the front for time (docs/how-to/plan.md).
SCREENING_PRECISION = 0.02
# A pipeline with more stages times micro-batches takes seconds to simulate, so it is skipped if it
# could only improve the front.
MAX_FRONT_PASSES = 512


@dataclass(slots=True)
class Search:
    """The simulations of one search.

    ``rows`` has the simulations, ``results`` the same with the scaling loss added, and ``failures``
    the candidates that could not be solved. ``feasible`` has those that are admitted with the memory
    that their nets need, in the order of their simulation. ``anchored`` has the steps that follow
    from the largest measured run without the fit.
    """

    context: Context
    goal: Goal
    takes_risks: bool = False  # whether to admit plans that are expected to run out of memory
    rows: dict[Candidate, Row] = field(default_factory=dict)
    results: dict[Candidate, Result] = field(default_factory=dict)
    anchored: dict[Candidate, float | None] = field(default_factory=dict)
    feasible: list[Candidate] = field(default_factory=list)
    failures: dict[Candidate, SpnError] = field(default_factory=dict)

    def admits(self, candidate: Candidate, memory: Memory) -> bool:
        """Return whether a candidate with this memory may be recommended."""
        capacity = candidate.basis.inputs.capacity
        return memory.peak <= capacity if self.takes_risks else memory.is_expected_to_fit(capacity)

    def run(self, candidates: list[Candidate]) -> list[Candidate]:
        """Screen the candidates, and return them together with any that had to be added.

        Unless a plan that surely fits in memory meets the goal, the others are also tried with
        recomputation. The last resort is the plans whose estimate only just fits.
        """
        self._screen(candidates)
        if all(c.crowding for c in self._list_successful()):
            recomputing = list(add_recomputation([c for c in candidates if c.crowding]))
            self._screen(recomputing)
            candidates = candidates + recomputing
        if not self._list_successful():
            self.takes_risks = True
            self._screen(candidates)
        return candidates

    def _list_successful(self) -> list[Candidate]:
        """Return the plans that have been found to meet the goal."""
        return [candidate for candidate in self.feasible if self.rank(candidate).excess <= 1]

    def _simulate(self, candidates: Sequence[Candidate], precision: float) -> None:
        """Add the candidates to ``rows``, unless they are already known to this precision."""
        missing = []
        for candidate in candidates:
            steps = self.rows.get(candidate, Row({})).measures.get("steps")
            if not steps or (steps.error or 0.0) > precision * steps.value:
                missing.append(candidate)
        if not missing:
            return
        configurations = [c.plan.configure(c.basis.inputs) for c in missing]
        context = self.context
        if context.options.get("precision") is not None:
            # The user's precision is meant for the finalists, and would make the screening slow.
            context = replace(context, options={**context.options, "precision": precision})
        effort = replace(ROW, precision=precision)
        try:
            rows = simulate_configurations(configurations, effort, context).rows
        except RunInterruptedError:
            raise
        except SpnError as error:  # All points failed, but other candidates may not.
            rows = (Row({}, error=error),) * len(missing)
        if len(rows) < len(missing):
            raise make_error(RunInterruptedError, "E0690", "interrupted")
        budget.check()
        self.rows.update(zip(missing, rows, strict=True))

    def evaluate(self, candidates: Sequence[Candidate], precision: float) -> None:
        """Add the candidates to ``results`` or ``failures``."""
        self._simulate(candidates, precision)
        for candidate in candidates:
            row = self.rows[candidate]
            if row.result:
                basis, plan = candidate.basis, candidate.plan
                inputs = basis.inputs
                self.results[candidate] = add_scaling_loss(inputs, plan, row.result)
                anchored = extrapolate_runs(basis.anchor, basis.calibrated, [plan], self.context)
                self.anchored[candidate] = anchored.get(plan)
                values = parameter_values(row.result)
                memory = estimate_memory(inputs, candidate.plan.mechanism, values)
                if self.admits(candidate, memory) and candidate not in self.feasible:
                    self.feasible.append(candidate)
            elif row.error:
                self.failures[candidate] = row.error

    def get_duration(self, candidate: Candidate) -> float:
        """Return the simulated seconds of the run."""
        result = self.results[candidate]
        if not result["steps"] > 0:
            return math.inf
        if candidate.basis.is_anchored:
            result, _ = follow_runs(candidate.basis, candidate.plan, result)
        seconds = candidate.plan.workers / result["steps"]
        if anchored := self.anchored[candidate]:
            pace = get_pace(result) / result["steps"]  # Discarded steps take time too.
            seconds = average_steps(seconds, pace * anchored)
        return candidate.length.time(seconds)

    def rank(self, candidate: Candidate, duration: float | None = None) -> Rank:
        """Return the goal's sort key for a duration, by default the simulated one."""
        duration = self.get_duration(candidate) if duration is None else duration
        return self.goal.rank(duration, duration * candidate.price)

    def _screen(self, candidates: Sequence[Candidate]) -> None:
        """Simulate or prune every candidate that its memory admits.

        Each round simulates the most promising candidate of each size, and then drops those
        whose lower bound shows that they are neither faster nor cheaper than a simulated one.
        """
        admitted = [c for c in candidates if self.admits(c, c.memory)]
        admitted.sort(key=lambda c: c.least_duration * c.price)
        # Pipelines have the largest nets, and the other plans often rule them out.
        for is_pipeline in (False, True):
            waiting = [c for c in admitted if (Trait.PIPELINE in c.traits) == is_pipeline]
            while waiting := self._prune(waiting):
                # Later entries overwrite earlier ones, which leaves the cheapest of each size.
                chosen = list({c.plan.workers: c for c in reversed(waiting)}.values())
                self.evaluate(chosen, SCREENING_PRECISION)
                waiting = [c for c in waiting if c not in chosen]

    def _prune(self, waiting: list[Candidate]) -> list[Candidate]:
        """Return the candidates that may still matter."""
        durations = {c: self.get_duration(c) for c in self.feasible}
        best = min(map(self.rank, durations), default=None)

        def is_beaten(candidate: Candidate) -> bool:
            bound = candidate.least_duration
            may_be_chosen = best is None or self.rank(candidate, bound).is_near(best)
            passes = candidate.values.get("stages", 1) * candidate.values.get("microbatches", 1)
            if not may_be_chosen and passes > MAX_FRONT_PASSES:
                return True
            # A plan on other hardware is not worth adding to the front for a small gain.
            reach = bound if may_be_chosen else bound * (1 + TOLERANCE)
            for rival, duration in durations.items():
                if may_be_chosen and candidate.crowding < rival.crowding - TOLERANCE:
                    continue
                if candidate.hardware == rival.hardware:
                    if duration <= bound * (1 + TOLERANCE) or rival.improves_on(candidate):
                        return True
                elif duration <= reach and duration * rival.price <= reach * candidate.price:
                    return True
            return False

        return [c for c in waiting if not is_beaten(c)]

    def shortlist(self, candidates: Sequence[Candidate]) -> list[Candidate]:
        """Return the nearly best candidates that have the most room in memory, the best first."""
        ranked = sorted(candidates, key=self.rank)
        near = [c for c in ranked if self.rank(c).is_near(self.rank(ranked[0]))]
        least = min(c.crowding for c in near)
        return [c for c in near if c.crowding <= least + TOLERANCE]

    @property
    def first_failure(self) -> SpnError:
        """The error of the first plan that could not be solved."""
        return next(iter(self.failures.values()))
