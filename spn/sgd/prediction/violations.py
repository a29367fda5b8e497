"""Checks that the mechanism of a prediction keeps its own properties."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache, partial

from spn.core import budget
from spn.core.errors import AnalysisError, ModelError, make_error
from spn.core.result import Verdict
from spn.core.result_table import Row
from spn.sgd.caveat import Caveat
from spn.sgd.mechanism import Trait
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.scenario import TrainingPlan, build_model
from spn.solvers.verification.verdicts import property_results, scale_work
from spn.statespace.space import Limits

WORK = 5_000_000  # for all plans
_HELP = "`spn prove MODEL --for-all workers` shows how"
LIMITS = Limits(states=20_000)


def check_plans(
    inputs: Inputs, plans: Sequence[TrainingPlan]
) -> tuple[dict[TrainingPlan, Row], list[Caveat]]:
    """Return failed rows for the plans that can deadlock, and warnings about other properties."""
    rows: dict[TrainingPlan, Row] = {}
    check = cache(partial(_check_plan, inputs))
    warnings: dict[tuple[str, str], Caveat] = {}
    plans = sorted(filter(_may_fail, plans), key=lambda plan: plan.workers)
    with suppress(budget.WorkLimitError), budget.allow(scale_work(WORK)):
        for plan in plans:
            for name in (name for name, outcome in check(plan).items() if not outcome):
                # A run that fails among many workers can be too rare to find.
                trials = (plan, replace(plan, workers=2 * inputs.tensor))
                failed = next(
                    (x for x in trials if name in check(x) and check(x)[name].holds is False), None
                )
                if failed is None:
                    continue
                message = f"property {name} of {plan.mechanism} fails with {failed.workers} workers"
                if failed is not plan:
                    message += ", and could not be proved for more"
                if check(plan)[name].claim in ("deadlock_free", "progress"):
                    error = make_error(
                        AnalysisError, "E0404", f"training can deadlock: {message}", help=_HELP
                    )
                    coordinates = plan.configure(inputs).point().coordinates
                    rows.setdefault(plan, Row(coordinates, error=error))
                else:
                    warnings.setdefault((plan.mechanism.name, name), Caveat(f"{message}; {_HELP}"))
    return rows, list(warnings.values())


def _check_plan(inputs: Inputs, plan: TrainingPlan) -> dict[str, Verdict]:
    with suppress(budget.WorkLimitError, ModelError), budget.allow(0.4 * budget.remaining_work()):
        return property_results(build_model(inputs, replace(plan, coarse=True)), LIMITS)
    return {}


def _may_fail(plan: TrainingPlan) -> bool:
    """Exempt the bundled servers and collectives, whose properties the tests prove for every size."""
    mechanism = plan.mechanism
    return not (mechanism.is_standard and mechanism.traits & {Trait.SERVER, Trait.COLLECTIVES})
