"""Training logs as measured runs, and the use of their timers in the fit.

A step that waits for data takes as long as the loader, whatever the network does. The fit therefore
sees such a run without its wait, and the net adds the loader again. A timer of the communication
counts as a further run that has no computation, so that it alone determines the link. If
that timer includes the wait for slower ranks, the fitted rate is no finding (see `losses`).
"""

from collections.abc import Sequence
from dataclasses import replace

from spn.core.formatting import format_time
from spn.experiments.runner import Context
from spn.sgd.empirical import RUN_ERROR
from spn.sgd.errors import make_job_error
from spn.sgd.job.variation import list_loader_waits
from spn.sgd.mechanism import Mechanism, Trait
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.scenario import TrainingPlan, list_paces, try_plans
from spn.sgd.prediction.calibration.posterior import Posterior
from spn.sgd.prediction.request.measured import Run

# A timer below this share of a step shows that the transfers are hidden in the passes, where it
# cannot see them. The value is a judgement.
MIN_COMMUNICATION = 0.01

Substitutes = dict[TrainingPlan, tuple[Run, float] | None]  # see `apply_timers`


def find_logged_run(
    inputs: Inputs, mechanism: Mechanism, runs: Sequence[Run], context: Context
) -> tuple[Run | None, list[str]]:
    """Return a log of several workers as a run, if `compute` can be fitted to it, and warnings.

    The training log of a job on 8 GPUs gives only whole steps, which include communication. If they
    were taken as computation, the net would add the communication a second time. Raises
    DataError (E0840) if the given network is too slow for that run.
    """
    job = inputs.job
    if job is None or not job.logged_workers or {"compute", "step"} & {*inputs.params}:
        return None, []
    if job.link:  # The communication was recorded, and has been subtracted.
        return None, []
    workers = job.logged_workers
    seconds = job.step_time
    if workers == 1:  # A log may understate its workers.
        return None, [
            f"the run with {r.workers} workers is no slower than the recorded steps: if these "
            "already contain communication, give --bandwidth and -p compute=fit"
            for r in runs
            if r.workers > 1 and r.workers / r.value < (1 + RUN_ERROR) * seconds and not r.params
        ][:1]
    # If the transfers alone take longer than the logged step, no `compute` can fit.
    plan = _plan_logged_run(inputs, mechanism, workers)
    network = _time_network(inputs, plan, context)
    if network > (1 + RUN_ERROR) * seconds:
        message = (
            f"a step of the logged run with {workers} workers took {format_time(seconds)}, but "
            f"{mechanism} would need {format_time(network)} for its transfers alone"
        )
        help = (
            "describe that run: give its size, --bandwidth and -p per_node, and name its mechanism "
            "first. To predict another setup, also give the time without communication, which is "
            f"at most that of the step, as in -p compute={seconds / (job.logged_passes or 1):.3g}s"
        )
        raise make_job_error(message, help=help)
    return Run(plan, workers / seconds, is_modelled=True), []


def _plan_logged_run(inputs: Inputs, mechanism: Mechanism, workers: int) -> TrainingPlan:
    """Return the plan of a logged run, with the passes that it states if the request has others."""
    assert inputs.job is not None
    requested = inputs.specialise(mechanism, workers).get_count("accumulation")
    passes = inputs.job.stated.passes.get(workers, requested)
    plan = TrainingPlan(mechanism, workers)
    return plan if passes == requested else plan.with_params({"accumulation": passes})


def _remove_work(plan: TrainingPlan, inputs: Inputs) -> TrainingPlan:
    """Return the plan in which the workers only communicate."""
    assert inputs.job is not None
    return plan.with_params({"compute": 1e-6 * inputs.job.step_time, "update": 0, "loading": 0})


def _time_network(inputs: Inputs, plan: TrainingPlan, context: Context) -> float:
    """Return the seconds that the transfers of a step need, or 0 if no network was given."""
    if inputs.settings.bandwidth is None and not inputs.cluster.network:
        return 0.0
    results = try_plans(inputs, [_remove_work(plan, inputs)], context)
    return float(plan.workers / list_paces(results)[0])


def describe_logged_runs(inputs: Inputs, logged: Run) -> tuple[Inputs, list[Run]]:
    """Return the runs of all logs, and inputs that know the passes and shards behind their timers."""
    job = inputs.job
    assert job is not None
    mechanism = logged.plan.mechanism
    timers = {}
    for devices, run in job.timers.items():
        own = inputs.specialise(mechanism, devices)
        is_sharded = Trait.SHARDED_OPTIMIZER in mechanism.traits
        shards = own.get_count("shards", devices // inputs.tensor) if is_sharded else 1
        passes = job.stated.passes.get(devices) or own.get_count("accumulation")
        timers[devices] = replace(run, passes=passes, shards=shards)
    smaller = [
        Run(_plan_logged_run(inputs, mechanism, n), n / time)
        for n, time in job.smaller_runs.items()
    ]
    return replace(inputs, job=replace(job, timers=timers)), [*smaller, logged]


def apply_timers(
    inputs: Inputs, logged: Sequence[Run], context: Context
) -> tuple[list[Run], Substitutes]:
    """Return the runs to which the model is fitted in place of the `logged` ones.

    The second result has, for each plan that was not run as such, the real run and its wait for
    data, or None if the plan stands for a timer.
    """
    job = inputs.job
    runs = []
    substitutes: Substitutes = {}
    for run in logged:
        if job is None or (timers := job.timers.get(run.workers)) is None:
            runs.append(run)
            continue
        wait = float(list_loader_waits(job, job.steps).mean()) if run.is_modelled else timers.wait
        if wait and "loading" in run.plan.mechanism.parameters:
            plan = run.plan.with_params({"loading": 0})
            runs.append(replace(run, plan=plan, value=run.workers / (run.step_time - wait)))
            substitutes[plan] = run, wait
        else:
            runs.append(run)
        seconds = timers.communication or 0.0
        if seconds > MIN_COMMUNICATION * run.step_time and _shows_link(
            inputs, run, seconds, context
        ):
            plan = _remove_work(run.plan, inputs)
            runs.append(Run(plan, run.workers / seconds))
            substitutes[plan] = None
    return runs, substitutes


def _shows_link(inputs: Inputs, run: Run, seconds: float, context: Context) -> bool:
    """Return whether a timer of these `seconds` can cover all transfers of a step."""
    if run.workers <= inputs.tensor or (inputs.settings.layers or 1) > 1:
        return False  # With several layers, only the part that nothing overlaps was timed.
    return _time_network(inputs, run.plan, context) <= (1 + RUN_ERROR) * seconds


def restore_runs(posterior: Posterior, substitutes: Substitutes, inputs: Inputs) -> Posterior:
    """Put the real runs back in the place of those that `apply_timers` has made."""
    runs = []
    for run, rate in posterior.runs:
        if run.plan not in substitutes:
            runs.append((run, rate))
        elif original := substitutes[run.plan]:
            real, wait = original
            real = replace(real, is_comparable="loading" not in inputs.params)
            runs.append((real, run.workers / (run.workers / rate + wait)))
    return replace(posterior, runs=tuple(runs))
