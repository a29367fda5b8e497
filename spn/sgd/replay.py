"""The check of a model against the job from which it was built."""

from __future__ import annotations

from dataclasses import dataclass, replace

import numpy as np

from spn.core.expr.dimensions import TIME
from spn.core.formatting import count, quantity
from spn.experiments.runner import Context
from spn.sgd.accuracy import sampling_error
from spn.sgd.cluster import assemble_cluster
from spn.sgd.configuration import Configuration
from spn.sgd.inputs import Inputs
from spn.sgd.plan import Plan, evaluate
from spn.sgd.profile import Profile

TOLERANCE = 0.05
MAX_TOLERANCE = 0.15  # however few and noisy the steps are


@dataclass(frozen=True, slots=True, kw_only=True)
class Replay:
    """The traced configuration as measured and as simulated. Times are seconds per step.

    Attributes
    ----------
    measured : float
        The period of the step marks, or the time without the profiler.
    modelled : float
        The result of the local work, the bytes and the network alone.
    overhead : float
        What predictions add to it, because collectives took longer than their bytes explain.
    waiting : float
        Time in which a traced worker was blocked by communication.
    tolerance : float
        The relative sampling error of the measurement, limited to between 5 and 15 %.
    """

    mechanism: str
    workers: int
    steps: int
    measured: float
    modelled: float
    overhead: float
    waiting: float
    tolerance: float

    @property
    def unexplained(self) -> float:
        """The measured time for which the model has no cause; negative if it is too slow."""
        return self.measured - self.modelled

    @property
    def error(self) -> float:
        """Relative error of the modelled step time."""
        return self.modelled / self.measured - 1

    @property
    def misfit(self) -> float:
        """Relative error that remains in predictions."""
        return abs(self.unexplained - self.overhead) / self.measured

    @property
    def ok(self) -> bool:
        """Whether the model explains the measured time."""
        return abs(self.error) <= self.tolerance

    def __str__(self) -> str:
        gap = "unexplained" if self.unexplained >= 0 else "too much"
        text = (
            f"Replay{'' if self.ok else ' FAILED'} ({self.mechanism}, {count(self.workers, 'worker')}, "
            f"{count(self.steps, 'step')}): {quantity(self.measured, TIME, 3)} per step measured, "
            f"{quantity(self.modelled, TIME, 3)} modelled, {abs(self.unexplained) * 1e3:,.1f} ms "
            f"({100 * abs(self.error):.1f} %) {gap}."
        )
        if self.ok and self.waiting < self.tolerance * self.measured:
            return f"{text} The job hardly waits for its network, so this does not test it."
        if self.ok:
            return text
        if self.overhead > self.unexplained / 2 > 0:
            return f"{text} Predictions add {quantity(self.overhead, TIME, 3)} to the collectives on any network."
        return f"{text} Predictions may be off by as much."


def _as_traced(inputs: Inputs, job: Profile) -> tuple[Inputs, Plan]:
    """Drop the user's changes, but keep the given values that the trace does not determine."""
    missing = {"activation"} - job.settings.keys()
    if job.size is None:
        missing.add("size")
    if job.link is None:
        missing |= {"bandwidth", "delay"}
    params = {name: value for name, value in inputs.params.items() if name in missing}
    cluster = assemble_cluster(None, job.link, (), 1) if job.link else inputs.cluster
    return replace(inputs, params=params, cluster=cluster, given_terms={}), Plan(
        job.mechanism, job.layout.devices
    )


def configure_traced(inputs: Inputs, job: Profile) -> Configuration:
    """Return the model of the job as it was traced."""
    inputs, plan = _as_traced(inputs, job)
    return plan.configure(inputs)


def replay_job(inputs: Inputs, context: Context) -> Replay | None:
    """Simulate the traced job. Return None if the result could only repeat the model's inputs."""
    job = inputs.job
    if job is None or job.period is None or (job.workers == 1 and job.link is None):
        return None
    inputs, plan = _as_traced(inputs, job)

    plans = [plan]
    if collectives := plan.configure(inputs).tables.get("collectives"):
        plans.append(plan.with_params({"overhead": (0.0,) * len(collectives["overhead"])}))
    rows = [evaluate(inputs, [one], context).rows[0] for one in plans]
    predicted, modelled = (plan.workers / rows[i].measures["steps"].value for i in (0, -1))
    return Replay(
        mechanism=job.mechanism,
        workers=plan.workers,
        steps=max(map(len, job.runs)),
        measured=job.period,
        modelled=modelled,
        overhead=predicted - modelled,
        waiting=float(np.mean([step.duration - step.local for step in job.steps])),
        tolerance=min(float(np.fmax(TOLERANCE, sampling_error(job, "duration"))), MAX_TOLERANCE),
    )
