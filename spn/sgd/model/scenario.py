"""Ways to run a job, and their evaluation. Scaling, fitting and advice only generate plans."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

import numpy as np

from spn.core import budget
from spn.core.distributions.base import Floats
from spn.core.errors import ModelError, RunInterruptedError, make_error
from spn.core.model import Model, Parameter
from spn.core.result import Result
from spn.core.result_table import ResultTable
from spn.experiments.runner import Context, Point, run
from spn.io.loading import Setting
from spn.sgd.mechanism import Mechanism, Trait
from spn.sgd.model.configuration import Configuration, configure
from spn.sgd.model.inputs import Inputs
from spn.simulation.estimators.base import PRECISION, Estimates
from spn.solvers import Simulation

MAX_TRIAL_FIRINGS = 1_000_000  # for each of the many variants that a fit tries
SATURATED_PRECISION = 0.03  # a fifth of the prediction interval on a full server link
SIMULATION = Simulation()


@dataclass(frozen=True, slots=True)
class Plan:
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
        traits = self.mechanism.traits
        return Trait.SERVER in traits and Trait.BARRIER not in traits and self.workers > 1

    def with_params(self, values: Mapping[str, Setting]) -> Plan:
        """Return a copy with further values."""
        return replace(self, params=tuple(sorted({**dict(self.params), **values}.items())))

    def configure(self, inputs: Inputs, *, editable: bool = False) -> Configuration:
        """Choose the model file and its values."""
        inputs = replace(inputs.with_params(dict(self.params)), coarse=inputs.coarse or self.coarse)
        return configure(inputs, self.mechanism, self.workers, editable=editable)

    def point(self, inputs: Inputs) -> Point:
        """Return the experiment. Plans with equally many workers draw the same random numbers."""
        values = self, inputs.cluster.name, inputs.params, inputs.job and inputs.job.path
        return replace(self.configure(inputs).point(), variant=repr(values))


def build_model(inputs: Inputs, plan: Plan) -> Model:
    """Build the net of a plan for a job and a cluster, or raise ModelError."""
    return plan.configure(inputs).load()


def list_parameters(inputs: Inputs, plans: Sequence[Plan]) -> dict[str, Parameter]:
    """Return the parameters of the mechanisms' own models. The first plan takes precedence."""
    models = [build_model(inputs, replace(plan, coarse=True)) for plan in reversed(plans)]
    return {parameter.name: parameter for model in models for parameter in model.parameters}


def read_values(inputs: Inputs, plan: Plan) -> dict[str, float]:
    """Return the parameter values of a plan's own model, in base units."""
    return {name: float(p.value) for name, p in list_parameters(inputs, [plan]).items()}


def evaluate(
    inputs: Inputs, plans: Sequence[Plan], context: Context, **options: float
) -> ResultTable:
    """Simulate the plans, and return a row with the measure ``steps`` for each.

    `options` go to the simulator, unless the context sets them.
    """
    context = replace(context, options={**options, **context.options})
    points = []
    for plan in plans:
        point = plan.point(inputs)
        if plan.is_contended and context.options.get("precision") is None:
            point = replace(point, options={"until": _is_precise})
        points.append(point)
    return run(points, SIMULATION, context)


def choose_precision(estimates: Estimates) -> float:
    """Return the relative error of a simulation that hardly widens the prediction interval."""
    load = min(1.0, estimates["downlink"].value) if "downlink" in estimates else 0.0
    return PRECISION + (SATURATED_PRECISION - PRECISION) * load


def _is_precise(estimates: Estimates) -> bool:
    steps = estimates["steps"]
    return (steps.error or 0.0) <= choose_precision(estimates) * steps.value


def try_plans(
    inputs: Inputs, plans: Sequence[Plan], context: Context, max_firings: float = MAX_TRIAL_FIRINGS
) -> list[Result | None]:
    """Evaluate the plans with a limited effort. The result of an invalid one is None."""
    try:
        table = evaluate(inputs, plans, context, max_firings=max_firings)
    except ModelError:
        return [None for _ in plans]
    if table.interrupted:
        raise make_error(RunInterruptedError, "E0690", "interrupted")
    budget.check()
    return [row.result if row.result and row.result["steps"] > 0 else None for row in table.rows]


def list_throughputs(results: Sequence[Result | None]) -> Floats:
    """Return the worker steps per second of each result, or NaN if it is missing."""
    return np.array([result["steps"] if result else math.nan for result in results])


def parameter_values(result: Result) -> dict[str, float]:
    """Return the parameters of the model behind a result, in base units."""
    return dict(result.provenance.parameters) if result.provenance else {}


def local_time(values: Mapping[str, float]) -> float:
    """Return the mean seconds that a worker computes in a step, or NaN if that is unknown."""
    get = values.get
    work = get("compute", math.nan) * get("accumulation", 1) + get("update", 0)
    return work / get("steps_per_cycle", 1) / get("stages", 1)
