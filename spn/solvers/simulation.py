"""Simulation as a solution method."""

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from os import PathLike
from typing import Any

from spn.core import budget
from spn.core.errors import AnalysisError, Diagnostic
from spn.core.formatting import number
from spn.core.model import Model
from spn.core.net.model import timed_transitions
from spn.core.result import Estimate, Result
from spn.solvers.base import Solver
from spn.statespace.space import Limits
lazy from spn.simulation import simulate
lazy from spn.simulation.control import Progress
lazy from spn.simulation.estimators.transient import check_measures_supported

NAME = "simulate"
FIRINGS = 50_000  # per timed transition, for a precision of 1 %
FIRINGS_PER_SECOND = 1e7
START_SECONDS = 0.2
type ProgressCallback = Callable[[Progress], None]  # keeps the import of Progress lazy


@dataclass(frozen=True, kw_only=True)
class Simulation(Solver):
    """Discrete-event simulation with confidence intervals, for any net.

    The options are those of :func:`spn.simulate`. None selects the default of that function.
    """

    name = NAME
    title = "every net; confidence intervals"
    exact = False

    seed: int | None = None
    precision: float | None = None
    absolute: float | None = None
    precise_for: Sequence[str] | None = None
    confidence: float | None = None
    replications: int | None = None
    horizon: float | None = None
    warmup: float | None = None
    max_seconds: float | None = None
    max_firings: float | None = None
    n_jobs: int | None = None
    progress: ProgressCallback | None = None
    until: Callable[[Mapping[str, Estimate]], bool] | None = None
    engine: str | None = None
    executor: object = None
    checkpoint: str | PathLike[str] | None = None

    def check(self, model: Model) -> list[Diagnostic]:
        """Return a diagnostic for each unsupported measure. Correlated work is allowed."""
        return self._check(model)

    def solve(self, model: Model) -> Result:
        """Run the simulator, which checks the model and records provenance itself."""
        return self._compute(model)

    def _check(self, model: Model) -> list[Diagnostic]:
        return list(check_measures_supported(model))

    def estimate_cost(self, model: Model, limits: Limits) -> str:
        """Estimate the run time, assuming that no measure depends on a rare event."""
        seconds = START_SECONDS + FIRINGS * len(timed_transitions(model.net)) / FIRINGS_PER_SECOND
        return f"about {number(seconds, 1)} s for 1 %; a rare event takes longer"

    def _compute(self, model: Model) -> Result:
        return compute(model, **self.changed_options())


def compute(model: Model, *, reason: str = "", **options: Any) -> Result:
    """Call :func:`spn.simulation.simulate` within the current time limit."""
    if math.isfinite(left := budget.remaining()):
        options["max_seconds"] = min(
            math.ceil(100 * left) / 100, options.get("max_seconds", math.inf)
        )
    budget.check()
    try:
        with budget.suspended():
            result = simulate(model, **options)
    except AnalysisError as error:
        if error.diagnostics[0].code == "E0706" and not budget.remaining():
            raise budget.TimeLimitError(*error.diagnostics) from None
        raise
    return replace(result, reason=reason) if reason else result
