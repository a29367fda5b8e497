"""Adjustment of the inputs of a prediction to measured runs."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

import numpy as np

from spn.core.distributions.base import Floats
from spn.core.errors import ModelError, make_error
from spn.core.formatting import count, join_names
from spn.core.model import Parameter
from spn.core.result import Result
from spn.experiments.runner import Context
from spn.io.loading import Setting
from spn.sgd.caveat import Caveat, Note
from spn.sgd.empirical import MEASUREMENT_ERROR
from spn.sgd.mechanism import Mechanism, Trait
from spn.sgd.model.configuration import DEFAULT_BANDWIDTH, configure
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.scenario import Plan, list_parameters, list_throughputs, try_plans
from spn.sgd.prediction.measured import Run, fit_parameters
from spn.sgd.prediction.result import format_quantity, format_time

MAX_AMBIGUITY = 1.2  # ratio between predictions that fit the measured runs equally well


@dataclass(frozen=True, slots=True)
class Tuning:
    """Inputs with fitted values, and how well the runs determine them.

    ``ranges`` describes the plausible values of each fitted parameter. ``ambiguity`` says how much
    higher and lower the log throughput of a plan is with them. ``warnings`` is empty if that is little.
    ``queues`` has the values for other queues at a server that remain possible.
    """

    inputs: Inputs
    ranges: dict[str, str] = field(default_factory=dict)
    ambiguity: dict[Plan, Floats] = field(default_factory=dict)
    warnings: tuple[Caveat, ...] = ()
    queues: Sequence[Mapping[str, Setting]] = ()


def find_logged_run(
    inputs: Inputs, mechanism: Mechanism, runs: Sequence[Run], context: Context
) -> tuple[Run | None, list[str]]:
    """Return a log of several workers as a run, if `compute` can be fitted to it, and warnings."""
    job = inputs.job
    if job is None or not job.logged_workers or {"compute", "step"} & {*inputs.params}:
        return None, []
    if job.link:  # The communication was recorded, and has been subtracted.
        return None, []
    workers = job.logged_workers
    seconds = job.step_time
    if workers == 1:
        return None, [
            f"the run with {r.workers} workers is no slower than the recorded steps: if these "
            "already contain communication, give --bandwidth and -p compute=fit"
            for r in runs
            if r.workers > 1
            and r.workers / r.value < (1 + MEASUREMENT_ERROR) * seconds
            and not r.params
        ][:1]
    facts = f"the steps are of a run with {workers} workers and already contain communication"
    if inputs.settings.bandwidth is not None or inputs.cluster.network:
        idle = Plan(mechanism, workers).with_params({"compute": 1e-6 * seconds})
        network = workers / list_throughputs(try_plans(inputs, [idle], context))[0]
        if network > (1 + MEASUREMENT_ERROR) * seconds:
            return None, [
                f"{facts}, but this network alone needs {format_time(network)} for a step of "
                f"{format_time(seconds)}, so nothing is subtracted and predictions are too "
                "slow: give the size, --bandwidth and -p per_node of that run, or -p compute=TIME"
            ]
    return Run(Plan(mechanism, workers), workers / seconds), [
        f"{facts}, so compute is fitted as if that run had used {mechanism} with the inputs "
        "below: to predict a change of these, also give the fitted value as -p compute=TIME"
    ]


def list_undetermined(inputs: Inputs, runs: Sequence[Run]) -> list[str]:
    """Return the main parameters that neither the trace nor the user has set."""
    job, names = inputs.job, ["bandwidth"]
    used = {name for r in runs for name in r.plan.mechanism.parameters}
    if (
        "algorithm" not in used
        and "stages" not in used
        and not (job and Trait.SERVER in job.traits)
    ):
        names.append("update")  # a worker's optimizer says little about a server
    if job is None:
        names.append("compute")
    known = {
        *inputs.params,
        *inputs.cluster.list_rates(),
        *(n for r in runs for n, _ in r.params),
    }
    return [name for name in names if name in used and name not in known]


def fit_runs(
    inputs: Inputs, runs: Sequence[Run], names: list[str], plans: Sequence[Plan], context: Context
) -> Tuning:
    """Fit the named parameters to the runs, and find how uncertain that leaves the `plans`."""
    if not names:
        return Tuning(inputs)
    largest = {run.mechanism: Plan(run.plan.mechanism, run.workers) for run in runs}
    parameters = list_parameters(inputs, list(largest.values()))
    shortest = min(run.workers / run.value for run in runs)
    limits = np.array([_search_range(name, parameters.get(name), shortest) for name in names]).T
    measured = np.array([run.value for run in runs])

    def assign(values: Floats) -> dict[str, Setting]:
        return {name: float(f"{value:.5g}") for name, value in zip(names, values, strict=True)}

    def solve(sets: Floats, cases: Sequence[Plan]) -> Floats:
        """Return the throughputs, shape (sets, cases)."""
        trials = [plan.with_params(assign(x) | dict(plan.params)) for x in sets for plan in cases]
        return list_throughputs(try_plans(inputs, trials, context)).reshape(len(sets), -1)

    best, alternatives = fit_parameters(
        lambda sets: measured / solve(sets, [run.plan for run in runs]), limits[0], limits[1:]
    )
    ranges = {}
    vague = []
    for name, values in zip(names, np.sort(alternatives.T), strict=True):
        low, high = (format_quantity(x, parameters[name].dimension, 2) for x in values[[0, -1]])
        ranges[name] = f"values from {low} to {high} agree with {count(len(runs), 'measured run')}"
        if values[-1] > 2 * values[0]:
            ranges[name] = f"not identified: {ranges[name]}"
            vague.append(name)
    plausible = np.vstack([best, np.unique(alternatives, axis=0)])
    ambiguity, warnings = _measure_ambiguity(partial(solve, plausible), plans, vague or names)
    return Tuning(inputs.with_params(assign(best)), ranges, ambiguity, warnings)


def _measure_ambiguity(
    solve: Callable[[Sequence[Plan]], Floats], plans: Sequence[Plan], names: list[str]
) -> tuple[dict[Plan, Floats], tuple[Caveat, ...]]:
    """Compare the predictions of all values that fit, and name a run that would decide."""
    per_doubling = {(plan.mechanism, plan.workers.bit_length()): plan for plan in plans}
    sampled = sorted(per_doubling.values(), key=lambda plan: plan.workers)
    logarithms = np.log(solve(sampled))
    shifts = np.nan_to_num(logarithms - logarithms[0])
    ends = np.array([shifts.max(axis=0), shifts.min(axis=0)])
    workers = np.array([plan.workers for plan in sampled])
    ambiguity = {}
    for plan in plans:
        own = [other.mechanism == plan.mechanism for other in sampled]
        ambiguity[plan] = np.array(
            [np.interp(plan.workers, workers[own], end[own]) for end in ends]
        )
    widths = np.ptp(shifts, axis=0)
    factor = math.exp(widths.max())
    if factor <= MAX_AMBIGUITY:
        return ambiguity, ()
    deciding = sampled[int(np.argmax(widths > 0.8 * widths.max()))]
    message = (
        f"the measured runs do not identify {join_names(names)}, so predictions are uncertain by a "
        f"factor of up to {factor:.1f}: measure {deciding.mechanism} with {count(deciding.workers, 'worker')}"
    )
    return ambiguity, (Caveat(message, effect=1 - 1 / factor),)


def compare_runs(
    inputs: Inputs, runs: Sequence[Run], known: Mapping[Plan, Result], context: Context
) -> tuple[tuple[tuple[Run, float], ...], float, list[Note]]:
    """Return the runs with their predictions, the root mean square log error, and warnings."""
    if not runs:
        return (), 0.0, []
    results = [known.get(run.plan) for run in runs]
    if not all(results):
        results = try_plans(inputs, [run.plan for run in runs], context)
    predicted = list_throughputs(results)
    misfit = np.nan_to_num(np.log(predicted / [run.value for run in runs]))
    warnings: list[Note] = []
    if abs(misfit).max() > math.log(1.15):
        worst = abs(np.expm1(misfit)).max()
        message = f"the model is off by up to {worst:.0%} on the measured runs"
        warnings.append(Caveat(f"{message}: fit a parameter with -p NAME=fit", effect=worst))
    runs = [replace(run, is_comparable=has_same_values(inputs, run)) for run in runs]
    if others := [run for run in runs if not run.is_comparable]:
        example = ", ".join(f"{name} = {value}" for name, value in others[0].params)
        warnings.append(
            f"the table omits {count(len(others), 'measured run')} with other parameter values, "
            f"such as {example}"
        )
    return (
        tuple(zip(runs, predicted.tolist(), strict=True)),
        math.sqrt(np.mean(misfit**2)),
        warnings,
    )


def has_same_values(inputs: Inputs, run: Run) -> bool:
    """Return whether a run has the parameter values of the prediction, however written."""
    cases = (inputs, inputs.with_params(dict(run.params))) if run.params else ()
    models = [
        configure(replace(x, coarse=True), run.plan.mechanism, run.workers).load() for x in cases
    ]
    return len({tuple((p.name, float(p.value)) for p in m.parameters) for m in models}) <= 1


def _search_range(name: str, p: Parameter | None, step_time: float) -> tuple[float, float, float]:
    """Return the initial, lowest and highest value of a parameter to be fitted."""
    if p is None or p.kind == "count" or p.word:
        message = f"{name} cannot be fitted: it is not a continuous parameter of the measured runs"
        raise make_error(ModelError, "E0212", message)
    guess = {"compute": 0.8 * step_time, "update": 0.02 * step_time}.get(name)
    if name == "size" and p.value <= 1:  # the placeholder for a trace without sizes
        guess = 0.1 * step_time * DEFAULT_BANDWIDTH
    limit_of_type = 1 if p.kind == "probability" else math.inf
    highest = limit_of_type if p.high is None else p.high
    return guess or float(p.value) or 1e-3 * step_time, float(p.low or 0), float(highest)
