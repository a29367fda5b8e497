"""Training plans, and the simulation of their throughput.

A *plan* is one way to run a job, such as FSDP on 64 devices with 8 shards. The table of a
prediction, the fit, the advice and the search all describe what they need as plans, and this module
configures and simulates them. docs/theory/prediction.md explains the lengths of the simulations.

A plan is simulated either as a *row*, whose throughput is printed, or as a *trial*. A trial is a
shorter simulation that gives an auxiliary value: a derivative for the fit, an end of an interval, or
the gain of a piece of advice. No configuration is simulated as a trial twice in one request.
"""

import math
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

import numpy as np

from spn.core import budget
from spn.core.arrays import Floats
from spn.core.errors import ModelError, RunInterruptedError, make_error
from spn.core.formatting import count
from spn.core.immutable import immutable
from spn.core.model import Model, Parameter
from spn.core.result import Result
from spn.core.result_table import ResultTable
from spn.experiments.runner import Context, run
from spn.lang.overrides import Params, Setting
from spn.sgd.mechanism import Mechanism, Trait
from spn.sgd.model.configuration import PACE, Configuration, configure
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.means import find_own_means
from spn.sgd.model.settings import Values
from spn.simulation.estimators.base import Estimates
from spn.simulation.estimators.batch_means import GROUPS
from spn.simulation.estimators.estimands import PRECISION
from spn.simulation.estimators.short_runs import ShortRuns
from spn.solvers import Simulation

SIMULATION = Simulation()
# The prediction interval on a full server link is about 15 %, so a simulation error of three times
# the usual 1 % hardly widens it.
SATURATED_ERROR_FACTOR = 3
# A fit makes dozens of trials. Only those of a net with rare events come near this limit.
MAX_TRIAL_FIRINGS = 10_000_000
# The least that one run measures. With 600 steps, the README's server is known to about 4 %.
MIN_STEPS = 600
MIN_STEPS_PER_WORKER = 30


@immutable()
class Effort:
    """The independent short runs that simulate a plan, and the relative precision that they reach."""

    runs: int
    precision: float

    def __call__(self, estimates: Estimates) -> float:
        """Return the precision for the throughput, which is coarser on a loaded server link."""
        load = min(1.0, estimates["downlink"].value) if "downlink" in estimates else 0.0
        return self.precision * (1 + (SATURATED_ERROR_FACTOR - 1) * load)


# The inputs are uncertain by 10 % or more, so a precision beyond 1 % would gain nothing.
ROW = Effort(runs=4, precision=PRECISION)
TRIAL = Effort(runs=1, precision=3 * PRECISION)


@immutable()
class TrainingPlan:
    """One way to run a job.

    Attributes
    ----------
    mechanism : Mechanism
        How the workers coordinate.
    workers : int
        Devices. Their model has one worker for each tensor-parallel group.
    params : tuple of (str, value)
        Parameters that override the inputs. ``stages`` and ``shards`` divide the workers.
    coarse : bool
        Whether to omit the recorded operations even if the inputs keep them.
    """

    mechanism: Mechanism
    workers: int
    params: tuple[tuple[str, Setting], ...] = ()
    coarse: bool = False

    @property
    def is_contended(self) -> bool:
        """Whether unsynchronised workers use a server's link in both directions."""
        return self.mechanism.updates_on_arrival and self.workers > 1

    def with_params(self, values: Params) -> TrainingPlan:
        """Return a copy with further values."""
        return replace(self, params=tuple(sorted({**self.overrides, **values}.items())))

    def configure(self, inputs: Inputs, *, editable: bool = False) -> Configuration:
        """Choose the model file and its values."""
        inputs = replace(inputs.with_params(self.overrides), coarse=inputs.coarse or self.coarse)
        return configure(inputs, self.mechanism, self.workers, editable=editable)

    @property
    def label(self) -> str:
        """The mechanism and its size, as in "fsdp with 8 workers"."""
        return f"{self.mechanism} with {count(self.workers, 'worker')}"

    @property
    def overrides(self) -> dict[str, Setting]:
        """The plan's own parameter values by name."""
        return dict(self.params)


Results = dict[TrainingPlan, Result]


def build_model(inputs: Inputs, plan: TrainingPlan) -> Model:
    """Build the net of a plan for a job and a cluster, or raise ModelError."""
    return plan.configure(inputs).load()


def list_parameters(inputs: Inputs, plan: TrainingPlan) -> dict[str, Parameter]:
    """Return the parameters of the mechanism's own model.

    The plan is made coarse so that no variant replaces the mechanism. In a recorded schedule, for
    example, ``compute`` would be the time of a whole cycle.
    """
    return replace(plan, coarse=True).configure(inputs).read_parameters()


def read_values(inputs: Inputs, plan: TrainingPlan) -> Values:
    """Return the parameter values of a plan's own model, in base units."""
    return {name: float(p.value) for name, p in list_parameters(inputs, plan).items()}


def evaluate(inputs: Inputs, plans: Sequence[TrainingPlan], context: Context) -> ResultTable:
    """Simulate the plans as rows of a prediction, each with the measure ``steps``."""
    return simulate_configurations([plan.configure(inputs) for plan in plans], ROW, context)


def try_plans(
    inputs: Inputs,
    plans: Sequence[TrainingPlan],
    context: Context,
    max_firings: int = MAX_TRIAL_FIRINGS,
) -> list[Result | None]:
    """Simulate the plans as trials, unless their results are known. An invalid plan gives None."""
    try:
        configurations = [plan.configure(inputs) for plan in plans]
    except ModelError:
        return [None for _ in plans]
    missing = {
        configuration.key: configuration
        for configuration in configurations
        if configuration.key not in context.solved
    }
    if missing:
        limited = replace(context, options={"max_firings": max_firings, **context.options})
        with suppress(ModelError):  # All of them are invalid.
            if simulate_configurations(list(missing.values()), TRIAL, limited).interrupted:
                raise make_error(RunInterruptedError, "E0690", "interrupted")
        budget.check()
    results = []
    for plan, configuration in zip(plans, configurations, strict=True):
        result = context.solved.get(configuration.key)
        results.append(add_scaling_loss(inputs, plan, result) if result else None)
    return results


def add_scaling_loss(inputs: Inputs, plan: TrainingPlan, result: Result) -> Result:
    """Lengthen a simulated step by what larger jobs lose for reasons that the net omits.

    With a ``scaling_loss`` of 0.02, eight times the timed workers add 6 % of the computing time.
    """
    overrides = {name: value for name, value in plan.params if name == "scaling_loss"}
    loss = inputs.settings.with_params(overrides).scaling_loss
    if not loss:
        return result
    lost_share = loss * inputs.count_doublings(plan.workers) * find_efficiency(inputs, plan, result)
    # The steps and the loads of the links, which are the only measures, fall by the same factor.
    measures = {name: x.scaled(1 / (1 + lost_share)) for name, x in result.measures.items()}
    return replace(result, measures=measures)


def find_efficiency(inputs: Inputs, plan: TrainingPlan, result: Result) -> float:
    """Return the share of a step in which a worker computes, or 0 if that is unknown."""
    values = parameter_values(result) | find_own_means(inputs, plan.mechanism, plan.workers)
    computing = float(np.nan_to_num(local_time(values)))
    return min(computing * result["steps"] / plan.workers, 1.0)


def simulate_configurations(
    configurations: Sequence[Configuration], effort: Effort, context: Context
) -> ResultTable:
    """Simulate some configurations, and keep their results in the context for later trials.

    Each gets short runs, unless the context sets a precision. All convergence rules then apply.
    """
    precision = context.options.get("precision")
    points = []
    for configuration in configurations:
        # A checkpoint must not take one simulation for another with the same coordinates.
        variant = repr((configuration.key, effort, precision))
        point = replace(configuration.point(), variant=variant)
        if precision is None:
            until = ShortRuns(effort.runs, "steps", _choose_min_steps(configuration), effort)
            point = replace(point, options={"until": until})
        points.append(point)
    table = run(points, SIMULATION, context)
    if not table.interrupted:
        for configuration, row in zip(configurations, table.rows, strict=True):
            is_valid = row.result is not None and row.result["steps"] > 0
            context.solved[configuration.key] = row.result if is_valid else None
    return table


def _choose_min_steps(configuration: Configuration) -> int:
    """Return how many steps of all workers together one short run has to measure."""
    per_worker = MIN_STEPS_PER_WORKER
    if Trait.BARRIER in configuration.model.traits:
        # Each round starts afresh, so one round is enough for each batch of the estimate.
        per_worker = GROUPS
    return max(MIN_STEPS, per_worker * configuration.workers)


def get_pace(result: Result) -> float:
    """Return the workers divided by the step time. Unlike ``steps``, it includes discarded steps."""
    return result[PACE if PACE in result.measures else "steps"]


def list_paces(results: Sequence[Result | None]) -> Floats:
    """Return :func:`get_pace` of each result, or NaN if it is missing."""
    return np.array([get_pace(result) if result else math.nan for result in results])


def parameter_values(result: Result) -> Values:
    """Return the parameters of the model behind a result, in base units."""
    return dict(result.provenance.parameters) if result.provenance else {}


def local_time(values: Values) -> float:
    """Return the mean seconds that a worker computes in a step, or NaN if that is unknown.

    In a recorded schedule, ``compute`` covers a cycle of several steps. In a pipeline, it covers
    all stages.
    """
    work = values.get("compute", math.nan) * values.get("accumulation", 1) + values.get("update", 0)
    return work / values.get("steps_per_cycle", 1) / values.get("stages", 1)
