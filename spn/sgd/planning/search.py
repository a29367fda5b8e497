"""Branch and bound over candidate plans.

The search looks for the plan that best meets the goal, and for the Pareto *front*: the plans that
no other beats in both time and cost. It simulates the most promising candidates, and prunes those
that would lose even at their lower bound. For example, once 8 workers are known to need 10 h, a
candidate with 16 workers and a bound of 11 h is both slower and more expensive.

There are two bounds. The mean computation gives one without any simulation. Simulating a
candidate's relaxation (see `candidates`) gives a tighter one, which includes the wait for
stragglers.

This *screening* uses a coarse precision. The caller simulates the survivors again.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from spn.core import budget
from spn.core.errors import RunInterruptedError, SpnError, make_error
from spn.core.result import Result
from spn.core.result_table import ResultTable, Row
from spn.experiments.paired import ROUNDING
from spn.experiments.runner import Context
from spn.sgd.mechanism import Trait
from spn.sgd.model.memory import Memory, estimate_memory
from spn.sgd.model.scenario import (
    ROW,
    TrainingPlan,
    add_scaling_loss,
    parameter_values,
    simulate_configurations,
)
from spn.sgd.planning.candidates import Candidate
from spn.sgd.planning.result import Goal
from spn.sgd.prediction.basis import Basis

# These limits are judgements that trade the accuracy of the front for time (docs/how-to/plan.md).
SCREENING_PRECISION = 0.02
# A candidate that cannot become the best plan only improves the front. It is skipped if it could
# gain less than this on its hardware, or if its stages times micro-batches exceed this number, since
# such a pipeline takes seconds to simulate.
FRONT_TOLERANCE = 0.05
MAX_FRONT_PASSES = 512
Case = tuple[Basis, TrainingPlan]


@dataclass(slots=True)
class Search:
    """The simulations of one search.

    ``rows`` caches the simulations of candidates and relaxations. ``results`` has those of the
    candidates with the scaling loss added, and ``failures`` the candidates that could not be
    solved.
    """

    context: Context
    goal: Goal
    wants_front: bool = True  # or only the best plan
    needs_room: bool = True  # or admits plans whose memory is tight
    rows: dict[Case, Row] = field(default_factory=dict)
    results: dict[Candidate, Result] = field(default_factory=dict)
    feasible: set[Candidate] = field(default_factory=set)  # fit in memory according to their nets
    failures: dict[Candidate, SpnError] = field(default_factory=dict)

    def admits(self, candidate: Candidate, memory: Memory) -> bool:
        """Return whether a candidate with this memory may be recommended."""
        capacity = candidate.basis.inputs.capacity
        return memory.has_room(capacity) if self.needs_room else memory.peak <= capacity

    def simulate(self, cases: Iterable[Case], precision: float) -> None:
        """Add the cases to ``rows``, unless they are already known to this precision."""
        missing = []
        for case in dict.fromkeys(cases):
            steps = self.rows.get(case, Row({})).measures.get("steps")
            if not steps or (steps.error or 0.0) > precision * steps.value:
                missing.append(case)
        if not missing:
            return
        configurations = [plan.configure(basis.inputs) for basis, plan in missing]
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
        self.simulate(((c.basis, c.plan) for c in candidates), precision)
        for candidate in candidates:
            row = self.rows[candidate.basis, candidate.plan]
            if row.result:
                inputs = candidate.basis.inputs
                self.results[candidate] = add_scaling_loss(inputs, candidate.plan, row.result)
                values = parameter_values(row.result)
                memory = estimate_memory(inputs, candidate.plan.mechanism, values)
                if self.admits(candidate, memory):
                    self.feasible.add(candidate)
            elif row.error:
                self.failures[candidate] = row.error

    def tabulate(self, candidate: Candidate) -> ResultTable:
        """Return the simulation of one candidate as a table."""
        return ResultTable(
            rows=(self.rows[candidate.basis, candidate.plan],), seed=self.context.seed
        )

    def get_duration(self, candidate: Candidate, end: str = "value") -> float:
        """Return the seconds of the run at the "value", "low" or "high" end of its throughput."""
        steps: float = getattr(self.results[candidate].measures["steps"], end)
        return candidate.length.time(candidate.plan.workers / steps) if steps > 0 else math.inf

    def screen(self, candidates: Sequence[Candidate]) -> list[list[Candidate]]:
        """Return for each hardware the candidates that may be the fastest on it, in their order.

        Each round simulates the most promising candidate of each size, and then drops those
        whose lower bound shows that they are neither faster nor cheaper than a simulated one.
        """
        # Pipelines have the largest nets, and their bubble alone often rules them out.
        pipelines = [c for c in candidates if Trait.PIPELINE in c.traits]
        self._explore([c for c in candidates if Trait.PIPELINE not in c.traits])
        self._explore(self._prune_by_mean_work(pipelines))
        groups = defaultdict(list)
        for candidate in candidates:
            if candidate in self.feasible:
                groups[candidate.hardware].append(candidate)
        return [self.select_fastest(group) for group in groups.values()]

    def select_fastest(self, group: Sequence[Candidate]) -> list[Candidate]:
        """Return the candidates whose interval reaches the shortest duration."""
        shortest = min(map(self.get_duration, group)) * (1 + ROUNDING)
        return [c for c in group if self.get_duration(c, "high") <= shortest]

    def rank(self, candidate: Candidate, duration: float | None = None) -> tuple[float, ...]:
        """Return the goal's sort key for a duration, by default the simulated one."""
        duration = self.get_duration(candidate) if duration is None else duration
        return self.goal.rank(duration, duration * candidate.price)

    def _prune_by_mean_work(self, candidates: list[Candidate]) -> list[Candidate]:
        """Prune with the bound that needs no simulation."""
        bounds = {c: c.length.time(c.bound_step_time(c.relaxed_work)) for c in candidates}
        return self._prune(candidates, bounds)

    def _explore(self, candidates: list[Candidate]) -> None:
        """Simulate or prune every candidate."""
        if not self.wants_front:  # The computation alone then rules out most.
            candidates = self._prune_by_mean_work(candidates)
        bounds = self._bound_durations(candidates)
        waiting = sorted(candidates, key=lambda c: bounds[c] * c.price)
        while waiting := self._prune(waiting, bounds):
            # Later entries overwrite earlier ones, which leaves the cheapest of each size.
            chosen = list({c.plan.workers: c for c in reversed(waiting)}.values())
            self.evaluate(chosen, SCREENING_PRECISION)
            waiting = [c for c in waiting if c not in chosen]

    def _prune(
        self, waiting: list[Candidate], bounds: Mapping[Candidate, float]
    ) -> list[Candidate]:
        """Return the candidates that may still matter, given lower `bounds` on their durations."""
        # Rivals count at the fast end of their intervals, since a smaller gain could not be
        # confirmed.
        durations = {c: self.get_duration(c, "high") * (1 - ROUNDING) for c in self.feasible}
        best_rank = min(map(self.rank, durations), default=(math.inf,))

        def is_beaten(candidate: Candidate) -> bool:
            bound = bounds[candidate]
            may_be_best = self.rank(candidate, bound) < best_rank
            passes = candidate.values.get("stages", 1) * candidate.values.get("microbatches", 1)
            if not may_be_best and (passes > MAX_FRONT_PASSES or not self.wants_front):
                return True
            for rival, duration in durations.items():
                if candidate.hardware == rival.hardware:
                    margin = 0.0 if may_be_best else FRONT_TOLERANCE
                    if duration <= bound * (1 + margin) or rival.improves_on(candidate):
                        return True
                elif duration <= bound and duration * rival.price <= bound * candidate.price:
                    return True
            return False

        return [c for c in waiting if not is_beaten(c)]

    def _bound_durations(self, candidates: Sequence[Candidate]) -> Mapping[Candidate, float]:
        """Return a lower bound on the seconds of each run, by simulating the relaxations."""
        # Without a network, all clusters are the same.
        profiles: dict[object, Basis] = {}
        cases = {}
        for candidate in candidates:
            profile = (
                candidate.basis.inputs.job,
                candidate.basis.inputs.tensor,
                candidate.values["compute"],
            )
            cases[candidate] = profiles.setdefault(profile, candidate.basis), candidate.relax()
        self.simulate(cases.values(), SCREENING_PRECISION)
        bounds = {}
        for candidate, (basis, plan) in cases.items():
            result = self.rows[basis, plan].result
            relaxed = 0.0
            if result:
                relaxed = plan.workers / add_scaling_loss(basis.inputs, plan, result)["steps"]
            # Rounding keeps equal bounds equal, so that the simplest plan is tried first.
            bounds[candidate] = float(
                f"{candidate.length.time(candidate.bound_step_time(relaxed)):.11g}"
            )
        return bounds
