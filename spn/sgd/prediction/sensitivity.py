"""How far each uncertain input can move a prediction, and which measurement would settle it."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Mapping, Sequence

import numpy as np

from spn.core.arrays import Floats
from spn.core.formatting import count
from spn.experiments.runner import Context
from spn.sgd.empirical import RATE_DRIFT, SCALING_LOSS
from spn.sgd.mechanism import Trait, find_mechanism
from spn.sgd.model.scenario import Plan
from spn.sgd.model.settings import CORRECTIONS
from spn.sgd.prediction.fitting import NARROW, Tuning, Values, compare_variants
from spn.sgd.prediction.intervals import Outcome
from spn.sgd.prediction.measured import Run
from spn.sgd.prediction.priors import QUEUE, Prior, interpolate_links
from spn.sgd.prediction.result import format_quantity

WIDE = math.log(1.2)  # range of the step time from which on an input is worth measuring
MIN_LOAD = 0.4  # of a server's link; even in lockstep it carries half of its capacity
MAX_LOAD = 0.95  # above it, the queue changed three or more workers by under 3 % in our models

# For each input, how much it can shorten and lengthen the logarithm of the step time.
Effects = dict[Prior, Floats]


def measure_effects(
    tuning: Tuning, outcomes: Mapping[Plan, Outcome], context: Context
) -> dict[Plan, Effects]:
    """Evaluate the net at the extremes of each input, for a few sizes of each mechanism."""
    series = defaultdict(list)
    for plan in sorted(outcomes, key=lambda plan: plan.workers):
        for prior in tuning.extremes:
            if _may_matter(tuning, prior, plan, outcomes[plan]):
                series[prior, plan.mechanism, plan.workers > tuning.inputs.per_node].append(plan)
    shifts = defaultdict[tuple[Prior, Plan], list[float]](lambda: [0.0])
    trials = []
    for (prior, *_), plans in series.items():
        for plan in _select_sizes(prior, plans):
            for values in tuning.extremes[prior]:
                changes = _list_changes(tuning, prior, values)
                if _is_narrow(tuning, changes, outcomes[plan]):
                    shifts[prior, plan].append(_estimate_shift(tuning, changes, outcomes[plan]))
                else:
                    trials.append((prior, plan, changes))
    factors = compare_variants(tuning.inputs, [trial[1:] for trial in trials], context)
    for (prior, plan, _), factor in zip(trials, factors, strict=True):
        shifts[prior, plan].append(math.log(factor))
    effects: dict[Plan, Effects] = {plan: {} for plan in outcomes}
    for (prior, *_), plans in series.items():
        known = _select_sizes(prior, plans)
        sizes = np.log([plan.workers for plan in known])
        sides = [[abs(extreme(shifts[prior, plan])) for plan in known] for extreme in (min, max)]
        for plan in plans:
            size = math.log(plan.workers)
            effects[plan][prior] = np.array([np.interp(size, sizes, side) for side in sides])
    return effects


def _may_matter(tuning: Tuning, prior: Prior, plan: Plan, outcome: Outcome) -> bool:
    if prior.name == "compute" and prior.name not in tuning.fitted and tuning.inputs.job:
        return False  # `recording_error` has it, together with the error of the waiting.
    if prior.name == "bandwidth" and _is_traced(tuning, plan) and not tuning.inputs.params:
        return False  # Whatever the rate is, the replay has compared the step with the trace.
    if prior.name == QUEUE:
        is_saturated = outcome.load >= MAX_LOAD and plan.workers > 2
        if is_saturated or outcome.load <= MIN_LOAD:
            return False
    return prior.affects(plan)


def _is_traced(tuning: Tuning, plan: Plan) -> bool:
    """Return whether a plan has the mechanism, the size and the network of the trace."""
    inputs = tuning.inputs
    job = inputs.job
    if job is None or job.link is None or "bandwidth" in inputs.params:
        return False
    if inputs.cluster.network is None or inputs.cluster.network.source != job.link.source:
        return False
    is_same = plan.mechanism.is_equivalent(find_mechanism(job.mechanism))
    return is_same and plan.workers == job.layout.devices and not plan.params


def _select_sizes(prior: Prior, plans: Sequence[Plan]) -> Sequence[Plan]:
    """Return the plans between which an effect can be interpolated."""
    if prior.name == QUEUE or len(plans) <= 2:
        return plans
    if len(plans) > 4:
        return [plans[0], plans[(len(plans) - 1) // 2], plans[-1]]
    return [plans[0], plans[-1]]


def _list_changes(tuning: Tuning, prior: Prior, values: Values) -> Values:
    changes = dict(values)
    changes.pop("fixed_share", None)  # It acts only through the `compute` that is fitted with it.
    if prior.name != QUEUE:
        changes.pop(QUEUE, None)
    low, high = tuning.ranges[prior.name]
    used = tuning.values[prior.name]
    nearest = min(max(used, low), high)
    if used != nearest and math.isclose(values[prior.name], nearest, rel_tol=1e-3):
        return {}  # The estimate lies beyond this end, as it does with a nominal rate.
    return changes


def _is_narrow(tuning: Tuning, changes: Values, outcome: Outcome) -> bool:
    """Return whether :func:`_estimate_shift` can take the place of a simulation."""
    return all(
        math.isclose(x, tuning.values[name], rel_tol=NARROW)
        for name, x in changes.items()
        if name not in outcome.derivatives
    )


def _estimate_shift(tuning: Tuning, changes: Values, outcome: Outcome) -> float:
    """Weigh small changes by the parts of a step in which a worker computes and does not."""
    ratios = {}
    added = 0.0
    for name, value in changes.items():
        if name in outcome.derivatives:
            added += outcome.derivatives[name] * (value - tuning.values[name])
        else:
            ratios[name] = math.log(value / tuning.values[name])
    # Which of several links is the slowest is unknown, so the largest change counts.
    rates = [ratios[p.name] for p in tuning.extremes if p.is_rate and p.name in ratios]
    shift = outcome.efficiency * ratios.get("compute", 0.0)
    shift += math.log1p(added / outcome.step_time)
    return shift - (1 - outcome.efficiency) * max(rates, key=abs, default=0.0)


def estimate_drift(tuning: Tuning, plan: Plan, outcome: Outcome, observed: int) -> float:
    """Return the error of the log step time from using inputs beyond the `observed` workers.

    Each further doubling changes the scaling loss independently by about its own size, and the
    rate of a fast link by RATE_DRIFT.
    """
    inputs = tuning.inputs
    loss = max(tuning.values.get("scaling_loss", 0.0), SCALING_LOSS[0])
    error = loss * outcome.efficiency * math.sqrt(max(0.0, math.log2(plan.workers / observed)))
    if inputs.cluster.network and "bandwidth" not in tuning.fitted:
        observed = max(observed, inputs.cluster.network.size, 2 * inputs.per_node)
    drift = RATE_DRIFT * math.sqrt(max(0.0, math.log2(plan.workers / observed)))
    for prior in tuning.extremes:
        is_measured = prior.shape == "measured" or prior.name in tuning.fitted
        rate = prior.stated if prior.shape == "share" else tuning.values[prior.name]
        if is_measured and prior.name == "bandwidth" and prior.affects(plan):
            exposed = min(1 - outcome.efficiency, outcome.load or 1)
            return math.hypot(error, interpolate_links(rate, 0.0, drift) * exposed)
    return error


def find_dominant(effects: Effects) -> Prior | None:
    """Return the input with the widest effect, unless that is small."""
    prior = max(effects, key=lambda prior: effects[prior].sum(), default=None)
    return prior if prior and effects[prior].sum() > WIDE else None


def describe_range(tuning: Tuning, prior: Prior) -> str:
    """Format the interval of an input, such as ``2.5 Gbit/s to 48 Gbit/s``."""
    dimension = prior.parameter.dimension
    return " to ".join(format_quantity(x, dimension, 2) for x in tuning.ranges[prior.name])


def suggest_measurement(
    tuning: Tuning, effects: Mapping[Plan, Effects], runs: Sequence[Run]
) -> str:
    """Name the input that widens an interval most, and the smallest run that would show it."""
    wide = [(plan, prior) for plan, own in effects.items() if (prior := find_dominant(own))]
    if not wide:
        return ""
    plan, prior = max(wide, key=lambda pair: effects[pair[0]][pair[1]].sum())
    inputs = tuning.inputs
    if prior.name in inputs.derived:  # The model may not fit on one device.
        advice = f"time any run and add --mechanism {plan.mechanism} --measured WORKERS=TIME"
        return f"The interval is wide because mfu is assumed: {advice}."
    has_server = Trait.SERVER in plan.mechanism.traits
    if prior.name in tuning.fitted or prior.name == QUEUE or has_server:
        # Smaller runs have not settled it, so it takes one on which it has a large effect.
        plan = min((other for other, cause in wide if cause == prior), key=lambda p: p.workers)
        workers = plan.workers
    elif prior.name == "scaling_loss":
        workers = max(2 * inputs.per_node, 4 * inputs.timed_workers)
    elif prior.name == "bandwidth":
        workers = 2 * max(prior.fewest - 1, inputs.tensor)
    else:
        workers = min(plan.workers, max(inputs.per_node, prior.fewest))
    workers = min(plan.workers, max(workers, inputs.tensor * inputs.get_count("stages")))
    if prior.name in ("compute", "fixed_share"):
        workers = inputs.tensor
    elif _is_traced(tuning, Plan(plan.mechanism, workers)):
        workers = min(plan.workers, 2 * workers)
    run = f"{plan.mechanism} on {count(workers, 'worker')}"
    if workers >= inputs.per_node > 1 or prior.name == "bandwidth":
        run += f" ({count(math.ceil(workers / inputs.per_node), 'node')})"
    timed = {(r.plan.mechanism, r.workers) for r in runs if r.is_comparable}
    if (plan.mechanism, workers) in timed:
        return ""
    advice = f"time {run} and give it as --measured {plan.mechanism}:{workers}=TIME"
    if prior.name.endswith("bandwidth"):
        advice += f", or add the output of {'iperf3' if has_server else 'nccl-tests'}"
    return f"The interval is wide because {_describe_cause(tuning, prior)}: {advice}."


def _describe_cause(tuning: Tuning, prior: Prior) -> str:
    if prior.name == QUEUE:
        return "the workers may take turns on the server's link or collide on it"
    cause = f"{prior.name} may be {describe_range(tuning, prior)}"
    if prior.name == "bandwidth" and prior.name in tuning.fitted:
        cause += ", and may change with the number of nodes"
    if prior.name in CORRECTIONS:
        cause += f" (the {CORRECTIONS[prior.name]})"
    return cause
