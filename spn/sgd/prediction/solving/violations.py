"""Checks that the mechanism of a prediction keeps its own properties.

A user's mechanism may deadlock so rarely that a short simulation reports a normal throughput. Its
declared properties are therefore verified on the coarse net, with a limit on the work. A possible
deadlock replaces the prediction by an error, and any other violation gives a warning. A property
that remains undecided is not reported.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache, partial

from spn.core import budget
from spn.core.errors import AnalysisError, ModelError, make_error
from spn.core.note import Note
from spn.core.result import Verdict
from spn.core.result_table import Row
from spn.sgd.caveat import make_caveat
from spn.sgd.mechanism import Trait
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.scenario import TrainingPlan, build_model
from spn.solvers.verification.allowances import scale_work
from spn.solvers.verification.verdicts import property_results
from spn.statespace.space import Limits

# These limits are judgements. Larger ones decide more properties, but delay the prediction.
WORK = 5_000_000  # for all plans, in the units of `budget`
PLAN_SHARE = 0.4  # of the remaining work, so that one hard plan leaves some for the others
LIMITS = Limits(states=20_000)
_HELP = "`spn prove MODEL --for-all workers` shows how"


def check_plans(
    inputs: Inputs, plans: Sequence[TrainingPlan]
) -> tuple[dict[TrainingPlan, Row], list[Note]]:
    """Return failed rows for the plans that can deadlock, and warnings about other properties."""
    rows: dict[TrainingPlan, Row] = {}
    check = cache(partial(_check_plan, inputs))

    def find_failing_plan(plan: TrainingPlan, name: str) -> TrainingPlan | None:
        # A counterexample among many workers can be too rare to find, so also try two.
        for trial in (plan, replace(plan, workers=2 * inputs.tensor)):
            verdicts = check(trial)
            if name in verdicts and verdicts[name].holds is False:
                return trial
        return None

    warnings: dict[tuple[str, str], Note] = {}
    plans = sorted(filter(_may_fail, plans), key=lambda plan: plan.workers)
    with suppress(budget.WorkLimitError), budget.allow(scale_work(WORK)):
        for plan in plans:
            for name, verdict in check(plan).items():
                failed = None if verdict else find_failing_plan(plan, name)
                if failed is None:
                    continue
                message = f"property {name} of {plan.mechanism} fails with {failed.workers} workers"
                if failed is not plan:
                    message += ", and could not be proved for more"
                if verdict.claim in ("deadlock_free", "progress"):
                    error = make_error(
                        AnalysisError, "E0404", f"training can deadlock: {message}", help=_HELP
                    )
                    coordinates = plan.configure(inputs).point().coordinates
                    rows.setdefault(plan, Row(coordinates, error=error))
                else:
                    warnings.setdefault(
                        (plan.mechanism.name, name), make_caveat(f"{message}; {_HELP}")
                    )
    return rows, list(warnings.values())


def _check_plan(inputs: Inputs, plan: TrainingPlan) -> dict[str, Verdict]:
    """Return the verdicts by property, or none if the plan is invalid or takes too much work."""
    with (
        suppress(budget.WorkLimitError, ModelError),
        budget.allow(PLAN_SHARE * budget.remaining_work()),
    ):
        return property_results(build_model(inputs, replace(plan, coarse=True)), LIMITS)
    return {}


def _may_fail(plan: TrainingPlan) -> bool:
    """Exempt the bundled servers and collectives, whose properties the tests prove for every size."""
    mechanism = plan.mechanism
    return not (mechanism.is_standard and mechanism.traits & {Trait.SERVER, Trait.COLLECTIVES})
