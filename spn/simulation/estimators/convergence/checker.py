"""The order in which the convergence checks run."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import cached_property, partial

import numpy as np

from spn.core import budget
from spn.core.formatting import join_names
from spn.simulation.control import SimulationStoppedError
from spn.simulation.engines.protocol import Counter, Floats
from spn.simulation.estimators.activity import Activity
from spn.simulation.estimators.convergence.beats import BeatCheck
from spn.simulation.estimators.convergence.disturbances import DisturbanceCheck
from spn.simulation.estimators.convergence.draws import DrawChecks
from spn.simulation.estimators.convergence.facts import MIN_RENEWALS, NetFacts, Problem, Severity
from spn.simulation.estimators.convergence.firings import FiringChecks
from spn.simulation.estimators.convergence.masking import MaskingCheck
from spn.simulation.estimators.convergence.outcomes import find_endless_start
from spn.simulation.estimators.convergence.phases import PhaseCheck
from spn.simulation.estimators.convergence.places import PlaceChecks
from spn.simulation.estimators.convergence.regimes import RegimeChecks
from spn.simulation.estimators.convergence.scenarios import TOO_MANY, ScenarioSearch
from spn.simulation.estimators.convergence.upstream import Upstream, find_upstream
from spn.simulation.record import FinalState

GRACE_SECONDS = 1.0  # after the time limit, to name the problems of the last sample


class ConvergenceChecker:
    """Finds the problems of a simulation from the activity of its runs."""

    def __init__(self, facts: NetFacts) -> None:
        self.facts = facts
        self._places = PlaceChecks(facts)
        self.search = ScenarioSearch(facts)
        self._firings = FiringChecks(facts, self.search)
        self._draws = DrawChecks(facts)
        self._regimes = RegimeChecks(facts)
        self.masking = MaskingCheck(facts)
        self._beats = BeatCheck(facts)
        self.phases = PhaseCheck(facts)
        self._disturbances = DisturbanceCheck(facts)
        self.check_replications = self._draws.check_replications
        self._endless_start: list[str] | None = None
        self._upstream: tuple[Upstream, ConvergenceChecker] | None = None
        self.rounded_races = list(self._draws.check_races())

    def check_long_runs(
        self, runs: Sequence[Activity], max_growth: float, estimates: Mapping[str, float]
    ) -> list[Problem]:
        """Return the problems of independent long runs that can grow by at most the factor
        ``max_growth``, given the current ``estimates`` by measure.
        """
        counters = np.sum([run.counters for run in runs], axis=0)
        duration = sum(run.duration for run in runs)
        try:
            # The first analysis of a large net's structure takes many seconds.
            with budget.limit(max(0.0, self.facts.remaining_seconds() + GRACE_SECONDS)):
                problems = [
                    *self._draws.check_moments(
                        counters,
                        MIN_RENEWALS * len(runs) * (1 + counters[Counter.CLOCK_TIME] / duration),
                    ),
                    *self._places.check_places(runs, max_growth),
                    *self._draws.check_resolution(counters, duration),
                    *self._draws.check_draws(counters, duration, len(runs), max_growth),
                    *self._places.check_switches(runs, counters),
                    *self._regimes.check_symmetry(counters[Counter.FIRINGS]),
                ]
        except budget.TimeLimitError:
            message = "the convergence checks did not finish; allow more seconds"
            return [Problem(Severity.UNSAMPLED, message, frozenset(self.facts.cones))]
        return self._run_pilots(runs, max_growth, estimates, problems, may_wait=True)

    def _run_pilots(
        self,
        runs: Sequence[Activity],
        max_growth: float,
        estimates: Mapping[str, float],
        problems: list[Problem],
        *,
        may_wait: bool,
    ) -> list[Problem]:
        """Add to the `problems` those of rare firings and those that pilots find.

        With `may_wait`, pilots wait for the firings that a somewhat longer run would sample.
        """
        counters = np.sum([run.counters for run in runs], axis=0)
        duration = sum(run.duration for run in runs)
        undersampled = self._firings.find_undersampled(runs, counters, duration)
        if may_wait:
            problems += self._firings.check_affordable(undersampled, counters, max_growth)
        limit = MIN_RENEWALS * len(runs) / max_growth
        check_firings = partial(
            self._firings.check_firings, undersampled, counters, duration, limit
        )
        try:
            # Pilots need to know the usual behaviour, so they wait until some measure has passed.
            if self._has_unblocked_measure(problems):
                self._firings.search_scenarios(
                    runs, counters, duration, undersampled, may_wait=may_wait
                )
            if self._has_unblocked_measure([*problems, *check_firings()]):
                firings, judged = counters[Counter.FIRINGS], self.search.judged_transitions()
                slow = self._find_slow_places(firings)
                problems += self._regimes.check_traps(runs, firings, judged, slow)
                problems += self.masking.check(counters, duration)
                problems += self._beats.check(runs, max_growth)
                problems += self._regimes.check_lockstep(runs, counters, max_growth, estimates)
                problems += self.phases.check(runs, counters, max_growth, estimates)
                problems += self.phases.check_cohort(runs, counters)
                problems += self.phases.check_diffusion(runs, counters)
                problems += self._disturbances.check(
                    runs, counters, scramble=TOO_MANY in self.search.notes
                )
                problems += self._check_upstream(runs, max_growth, estimates)
        except SimulationStoppedError:
            message = "the check for rare and metastable states did not finish; allow more seconds"
            problems.append(Problem(Severity.UNCHECKED, message, frozenset(self.facts.cones)))
        problems += check_firings()
        return [problem for problem in problems if problem.measures]

    def _find_slow_places(self, firings: Floats) -> set[int]:
        """Look for a slow part of the net unless one is known, and return its places."""
        if not self._upstream and (part := find_upstream(self.facts, firings)):
            self._upstream = part, ConvergenceChecker(part.facts)
        return set(self._upstream[0].places if self._upstream else ())

    def _check_upstream(
        self, runs: Sequence[Activity], max_growth: float, estimates: Mapping[str, float]
    ) -> list[Problem]:
        """Repeat the pilots for the slow part of the net, which those of the whole hardly see."""
        if not self._upstream:
            return []
        part, checker = self._upstream
        own = {name: value for name, value in estimates.items() if name in part.contained}
        runs = [part.restrict(run) for run in runs]
        problems = checker._run_pilots(runs, max_growth, own, [], may_wait=False)
        return [
            problem
            for problem in problems
            if problem.severity >= Severity.UNCHECKED or problem.bias or problem.slow_start
        ]

    def list_searches(self) -> list[tuple[ScenarioSearch, set[str]]]:
        """Return the searches for scenarios, each with the measures whose effects it knows."""
        searches = [(self.search, set(self.facts.cones))]
        if self._upstream:
            part, checker = self._upstream
            searches += [(x, names & part.contained) for x, names in checker.list_searches()]
        return searches

    def check_passage_start(self, counters: Floats, measures: frozenset[str]) -> list[Problem]:
        """Report mean first-passage times that an improbable start may make infinite."""
        if self._endless_start is None:
            self._endless_start = find_endless_start(self.facts, counters)
        if not self._endless_start:
            return []
        message = (
            f"after some rare delays of {join_names(self._endless_start[:3])}, the periodic "
            "transitions keep missing the condition, so the mean time may be infinite; use a "
            "quantile, or give the constant delays some variance"
        )
        return [Problem(Severity.UNRESOLVABLE, message, measures)]

    def _has_unblocked_measure(self, problems: Sequence[Problem]) -> bool:
        blocked = (p.measures for p in problems if p.severity >= Severity.UNSAMPLED)
        return bool(set(self.facts.cones).difference(*blocked))

    def made_irreversible_choice(self, runs: Sequence[Activity | FinalState]) -> bool:
        """Return whether a run has permanently disabled a relevant transition that was in a
        conflict.
        """
        if not self._conflicting:
            return False
        return any(
            self._conflicting - self.facts.graph.potentially_firable(run.marking) for run in runs
        )

    @cached_property
    def _conflicting(self) -> set[int]:
        return {
            i
            for i in self.facts.graph.conflicting()
            if self.facts.affected(("transition", self.facts.net.transitions[i].name))
        }
