"""Whether the workers of a server take turns on its link or fall into lockstep.

That depends on the queue in front of the server, which a single worker never fills. The default
queue of ``models/library/tcp.spn`` lies between two extremes, and intervals span all that the
measured runs do not rule out. The depth of the switch's buffer alone does not decide it.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import replace

import numpy as np

from spn.core.distributions.base import Floats
from spn.core.formatting import count
from spn.core.result import Result
from spn.experiments.runner import Context
from spn.io.loading import Setting
from spn.sgd.caveat import Caveat
from spn.sgd.empirical import CONTENTION_ERROR
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.scenario import Plan, list_throughputs, try_plans
from spn.sgd.prediction.fitting import MAX_AMBIGUITY, Tuning, has_same_values
from spn.sgd.prediction.measured import Run
from spn.sgd.prediction.result import format_time

MAX_WORKERS = 8  # saves time; for more, CONTENTION_ERROR alone allows for the pattern
MIN_LOAD = 0.4  # of the link; even in lockstep it carries half of its capacity
MAX_LOAD = 0.95  # above it, the queue changed three or more workers by under 3 % in our models
MAX_FIRINGS = 200_000
_QUEUE_PARAMETERS = frozenset({"tcp_in_flight", "round_trips"})


def _list_extremes(inputs: Inputs) -> list[dict[str, Setting]]:
    """Return the values for no queue, and for twice the usual wait in it."""
    round_trips = inputs.job.settings.get("round_trips", 1) if inputs.job else 1
    return [{"tcp_in_flight": 0}, {"round_trips": 2 * round_trips}]


def _has_unknown_queue(inputs: Inputs, plan: Plan) -> bool:
    mechanism = plan.mechanism
    if not plan.is_contended or plan.workers > MAX_WORKERS:
        return False
    if inputs.params.get("sharing", "tcp") != "tcp":
        return False
    stated = {*inputs.params, *dict(plan.params), *mechanism.own_declarations, *mechanism.presets}
    return _QUEUE_PARAMETERS.issubset(mechanism.parameters - stated)


def _is_sensitive(plan: Plan, load: float) -> bool:
    return load > MIN_LOAD and (load < MAX_LOAD or plan.workers == 2)


def settle_pattern(tuning: Tuning, runs: Sequence[Run], context: Context) -> Tuning:
    """Keep the queues that agree with the smallest run, and leave the default only if it does not."""
    inputs = tuning.inputs
    extremes = _list_extremes(inputs)
    # The pattern can change with the rate of the link, so a run on another one does not settle it.
    candidates = [
        run for run in runs if _has_unknown_queue(inputs, run.plan) and has_same_values(inputs, run)
    ]
    if not candidates:
        return replace(tuning, queues=extremes)
    run = min(candidates, key=lambda run: run.workers)
    plans = [run.plan, *(run.plan.with_params(values) for values in extremes)]
    predicted = list_throughputs(try_plans(inputs, plans, context, MAX_FIRINGS))
    errors = np.abs(np.log(predicted / run.value))
    is_rejected = errors > errors.min() + CONTENTION_ERROR
    if not is_rejected[0]:
        return replace(tuning, queues=[extremes[k] for k in np.flatnonzero(~is_rejected[1:])])
    best = extremes[errors[1:].argmin()]
    remarks = dict.fromkeys(best, f"explains the run with {count(run.workers, 'worker')} best")
    return replace(tuning, inputs=inputs.with_params(best), ranges=tuning.ranges | remarks)


def span_patterns(
    tuning: Tuning, results: Mapping[Plan, Result], context: Context
) -> dict[Plan, Floats]:
    """Return the shortest and the longest seconds per step that the possible queues give."""
    plans = [
        plan
        for plan, result in results.items()
        if _has_unknown_queue(tuning.inputs, plan) and _is_sensitive(plan, result["downlink"])
    ]
    trials = [plan.with_params(values) for plan in plans for values in tuning.queues]
    if not trials:
        return {}
    rates = list_throughputs(try_plans(tuning.inputs, trials, context, MAX_FIRINGS))
    spans = {}
    for plan, own in zip(plans, rates.reshape(len(plans), -1), strict=True):
        times = plan.workers / np.append(own, results[plan]["steps"])
        spans[plan] = np.array([np.nanmin(times), np.nanmax(times)])
    return spans


def warn_of_patterns(spans: Mapping[Plan, Floats]) -> list[Caveat]:
    """Name the run that would show the pattern, if that matters."""
    for plan in sorted(spans, key=lambda plan: plan.workers):
        shortest, longest = spans[plan]
        if longest > MAX_AMBIGUITY * shortest:
            message = (
                f"{plan.workers} workers of {plan.mechanism} may take turns on the server's link "
                f"({format_time(shortest)} per step) or collide on it ({format_time(longest)}), and "
                "the interval spans both: time that run, and give it as --measured"
            )
            return [Caveat(message, "W0803", math.sqrt(longest / shortest) - 1)]
    return []
