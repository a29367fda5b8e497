"""One-at-a-time sensitivity analysis: how far each uncertain input can move a prediction.

Each input is set to both ends of its 90 % interval. The resulting changes of the log step time are
its *effect*, as in a tornado diagram. The effects widen the interval of the prediction, and the
largest one determines which measurement the output suggests.

Simulating every input at every size would take most of a prediction's time. So small changes are
estimated by a formula, and the effects at most sizes are interpolated.
"""

import math
from collections import defaultdict
from collections.abc import Mapping, Sequence

import numpy as np

from spn.core.arrays import Floats
from spn.core.formatting import count, format_quantity
from spn.core.shell import quote
from spn.experiments.runner import Context
from spn.sgd.empirical import LAYER_LAUNCH, RATE_DRIFT, SCALING_LOSS
from spn.sgd.mechanism import Trait
from spn.sgd.model.scenario import TrainingPlan
from spn.sgd.model.settings import Values
from spn.sgd.prediction.calibration.bottleneck_fits import MIN_LOAD
from spn.sgd.prediction.calibration.linear_model import SMALL_INPUT_CHANGE, compare_variants
from spn.sgd.prediction.calibration.posterior import CalibratedInputs
from spn.sgd.prediction.calibration.priors import QUEUE, Prior, interpolate_links
from spn.sgd.prediction.intervals import Outcome
from spn.sgd.prediction.request.measured import Run

# An input is worth measuring if its ends differ by 20 % of a step. This is a judgement: the model's
# own error is about as large, and no measurement of an input removes it.
WIDE = math.log(1.2)
WIDE_RATIO = 1.3  # An interval is explained if its ends differ by this factor; a judgement.
# The queue of a server's link matters only between MIN_LOAD and this load. Near a full link, the
# queue changed three or more workers by under 3 % in our models.
MAX_LOAD = 0.95

# What is unknown about each input. The braces stand for its interval.
_CAUSES = {
    QUEUE: "the workers may take turns on the server's link or collide on it",
    "bandwidth": "the network may deliver anything from {}",
    "local_bandwidth": "the links within a node may deliver anything from {}",
    "compute": "a forward and backward pass may take {}",
    "update": "the optimizer's update may take {}",
    "wrapper_work": "the host may need {} times the estimated time for the work of DDP or FSDP",
}
_SHARE_CAUSES = {
    "scaling_loss": (
        "real jobs often slow down as they grow, for reasons outside the model: with twice as many "
        "workers, each of them may take {} longer to compute"
    ),
    "fixed_share": "{} of the computing time may be overhead that does not shrink with the batch",
    "host_sharing": (
        "the optimizer is offloaded to the host, and the ranks of a node may have to take turns for "
        "{} of it"
    ),
    "contention": "computation may run {} slower while gradients are being transferred",
    "spread": "the computing time may vary by {} from step to step",
}

# For each input, how much it can shorten and lengthen the logarithm of the step time.
Effects = dict[Prior, Floats]


def measure_effects(
    calibrated: CalibratedInputs, outcomes: Mapping[TrainingPlan, Outcome], context: Context
) -> dict[TrainingPlan, Effects]:
    """Evaluate the net at the extremes of each input, for a few sizes of each mechanism."""
    # Effects jump where a job outgrows one node, so the sizes on each side form their own series.
    series = defaultdict(list)
    for plan in sorted(outcomes, key=lambda plan: plan.workers):
        spans_nodes = plan.workers > calibrated.inputs.per_node
        for prior in calibrated.extremes:
            if _may_matter(calibrated, prior, plan, outcomes[plan]):
                series[prior, plan.mechanism, spans_nodes].append(plan)

    # The changes of the log step time. The 0 keeps the estimate itself within the range.
    shifts = defaultdict[tuple[Prior, TrainingPlan], list[float]](lambda: [0.0])
    to_simulate = []
    for (prior, *_), plans in series.items():
        for plan in _select_sizes(prior, plans):
            for values in calibrated.extremes[prior]:
                changes = _list_changes(calibrated, prior, values)
                if _is_narrow(calibrated, changes, outcomes[plan]):
                    shifts[prior, plan].append(_estimate_shift(calibrated, changes, outcomes[plan]))
                else:
                    to_simulate.append((prior, plan, changes))
    variants = [(plan, changes) for _, plan, changes in to_simulate]
    slowdowns = compare_variants(calibrated.inputs, variants, context)
    for (prior, plan, _), slowdown in zip(to_simulate, slowdowns, strict=True):
        shifts[prior, plan].append(math.log(slowdown))

    effects: dict[TrainingPlan, Effects] = {plan: {} for plan in outcomes}
    for (prior, *_), plans in series.items():
        evaluated = _select_sizes(prior, plans)
        log_sizes = np.log([plan.workers for plan in evaluated])
        shorter = [abs(min(shifts[prior, plan])) for plan in evaluated]
        longer = [max(shifts[prior, plan]) for plan in evaluated]
        for plan in plans:
            log_size = math.log(plan.workers)
            sides = [np.interp(log_size, log_sizes, side) for side in (shorter, longer)]
            effects[plan][prior] = np.array(sides)
    return effects


def _may_matter(
    calibrated: CalibratedInputs, prior: Prior, plan: TrainingPlan, outcome: Outcome
) -> bool:
    if prior.name == "compute" and prior.name not in calibrated.fitted and calibrated.inputs.job:
        return False  # `recording_error` covers it, together with the error of the waiting.
    if prior.name == "bandwidth" and _is_traced(calibrated, plan) and not calibrated.inputs.params:
        return False  # Whatever the rate is, the replay has compared the step with the trace.
    if prior.name == QUEUE:
        is_saturated = outcome.load >= MAX_LOAD and plan.workers > 2
        if is_saturated or outcome.load <= MIN_LOAD:
            return False
    return prior.affects(plan)


def _is_traced(calibrated: CalibratedInputs, plan: TrainingPlan) -> bool:
    """Return whether a plan has the mechanism, the size and the network of the trace."""
    inputs = calibrated.inputs
    job = inputs.job
    if job is None or job.link is None or "bandwidth" in inputs.params:
        return False
    if inputs.cluster.network is None or inputs.cluster.network.source != job.link.source:
        return False
    is_same = plan.mechanism.is_equivalent(job.bundled_mechanism)
    return is_same and plan.workers == job.layout.devices and not plan.params


def _select_sizes(prior: Prior, plans: Sequence[TrainingPlan]) -> Sequence[TrainingPlan]:
    """Return the plans between which an effect can be interpolated.

    The effect of a server's queue peaks at the size that nearly fills the link, so it needs all sizes.
    That of its update begins beyond the largest run, and needs a size for each doubling from there.
    """
    if prior.name == QUEUE or len(plans) <= 2:
        return plans
    if prior.tested_workers and plans[0].mechanism.updates_on_arrival:
        by_doublings = {
            max(0, math.ceil(math.log2(plan.workers / prior.tested_workers))): plan
            for plan in plans[1:]
        }
        return [plans[0], *by_doublings.values()]
    if len(plans) > 4:
        return [plans[0], plans[(len(plans) - 1) // 2], plans[-1]]
    return [plans[0], plans[-1]]


def _list_changes(calibrated: CalibratedInputs, prior: Prior, values: Values) -> Values:
    """Return the parameters to set for the end of an input's interval that has these `values`."""
    changes = dict(values)
    changes.pop("fixed_share", None)  # It acts only through the `compute` that is fitted with it.
    if prior.name != QUEUE:  # The effect of the queue cannot be interpolated along with another.
        changes.pop(QUEUE, None)
    low, high = calibrated.ranges[prior.name]
    used = calibrated.values[prior.name]
    nearest = min(max(used, low), high)
    if used != nearest and math.isclose(values[prior.name], nearest, rel_tol=1e-3):
        return {}  # The estimate lies beyond this end, as it does with a nominal rate.
    return changes


def _is_narrow(calibrated: CalibratedInputs, changes: Values, outcome: Outcome) -> bool:
    """Return whether :func:`_estimate_shift` can take the place of a simulation."""
    return all(
        math.isclose(x, calibrated.values[name], rel_tol=SMALL_INPUT_CHANGE)
        for name, x in changes.items()
        if name not in outcome.derivatives
    )


def _estimate_shift(calibrated: CalibratedInputs, changes: Values, outcome: Outcome) -> float:
    """Return the change of the log step time to first order, without a simulation.

    If a worker computes for 70 % of a step, 10 % more ``compute`` adds 7 % to the step, and 10 % more
    bandwidth saves 3 %.
    """
    ratios = {}
    added = 0.0
    for name, value in changes.items():
        if name in outcome.derivatives:
            added += outcome.derivatives[name] * (value - calibrated.values[name])
        else:
            ratios[name] = math.log(value / calibrated.values[name])
    # Which of several links is the slowest is unknown, so the largest change counts.
    rates = [ratios[p.name] for p in calibrated.extremes if p.is_rate and p.name in ratios]
    shift = outcome.efficiency * ratios.get("compute", 0.0)
    shift += math.log1p(added / outcome.step_time)
    return shift - (1 - outcome.efficiency) * max(rates, key=abs, default=0.0)


def estimate_drift(
    calibrated: CalibratedInputs, plan: TrainingPlan, outcome: Outcome, observed: int
) -> float:
    """Return the error of the log step time from using inputs beyond the `observed` workers.

    Inputs that fit 8 workers need not hold for 512. They are taken to follow a random walk, so that the
    error grows with the square root of the doublings. Each doubling changes the scaling loss by about
    its own size, and the rate of a fast link by RATE_DRIFT. An unmeasured rate has a wide prior already.
    """
    inputs = calibrated.inputs
    loss = max(calibrated.values.get("scaling_loss", 0.0), SCALING_LOSS[0])
    error = loss * outcome.efficiency * math.sqrt(max(0.0, math.log2(plan.workers / observed)))
    if inputs.cluster.network and "bandwidth" not in calibrated.fitted:
        # The rate was observed at the size of its benchmark, which has at least two nodes.
        observed = max(observed, inputs.cluster.network.size, 2 * inputs.per_node)
    drift = RATE_DRIFT * math.sqrt(max(0.0, math.log2(plan.workers / observed)))
    for prior in calibrated.extremes:
        is_measured = prior.shape == "measured" or prior.name in calibrated.fitted
        rate = prior.stated if prior.shape == "share" else calibrated.values[prior.name]
        if is_measured and prior.name == "bandwidth" and prior.affects(plan):
            exposed = min(1 - outcome.efficiency, outcome.load or 1)
            return math.hypot(error, interpolate_links(rate, 0.0, drift) * exposed)
    return error


def find_dominant(effects: Effects) -> Prior | None:
    """Return the input with the widest effect, unless that is small."""
    prior = max(effects, key=lambda prior: effects[prior].sum(), default=None)
    return prior if prior and effects[prior].sum() > WIDE else None


def describe_range(calibrated: CalibratedInputs, prior: Prior) -> str:
    """Format the interval of an input, such as ``2.5 Gbit/s to 48 Gbit/s``."""
    dimension = prior.parameter.dimension
    return " to ".join(format_quantity(x, dimension, 2) for x in calibrated.ranges[prior.name])


def choose_measurement(
    calibrated: CalibratedInputs, effects: Mapping[TrainingPlan, Effects], runs: Sequence[Run]
) -> tuple[Prior, str] | None:
    """Return the input that widens an interval most, and the smallest run that would show it."""
    causes = {plan: prior for plan in effects if (prior := find_dominant(effects[plan]))}
    if not causes:
        return None
    plan = max(causes, key=lambda plan: effects[plan][causes[plan]].sum())
    prior = causes[plan]
    inputs = calibrated.inputs
    if prior.name in inputs.derived:  # No size is named, since the model may not fit on one device.
        run = "a run within one node" if runs else "any run"
        advice = f"time {run} and add --measured {quote(f'{plan.mechanism}:WORKERS=TIME')}"
        return prior, advice
    has_server = Trait.SERVER in plan.mechanism.traits
    if prior.name in calibrated.fitted or prior.name == QUEUE or has_server:
        # Small runs have not settled the input, or would not load the server. So the run has to be
        # one on which the input has a large effect.
        plan = min((other for other in causes if causes[other] == prior), key=lambda p: p.workers)
        workers = plan.workers
    elif prior.name == "scaling_loss":  # two nodes, and two doublings beyond what was timed
        workers = max(2 * inputs.per_node, 4 * inputs.timed_workers)
    elif prior.name == "bandwidth":  # two nodes, and two replicas
        workers = 2 * max(prior.min_workers - 1, inputs.tensor)
    else:  # one node
        workers = max(inputs.per_node, prior.min_workers)
    devices_per_replica = inputs.tensor * inputs.get_count("stages")
    workers = min(plan.workers, max(workers, devices_per_replica))
    if prior.name in ("compute", "fixed_share"):  # A run without communication isolates these.
        workers = inputs.tensor
    elif _is_traced(calibrated, TrainingPlan(plan.mechanism, workers)):
        # Repeating the trace adds nothing.
        workers = min(plan.workers, 2 * workers)
    run = f"{plan.mechanism} on {count(workers, 'worker')}"
    if workers >= inputs.per_node > 1 or prior.name == "bandwidth":
        run += f" ({count(math.ceil(workers / inputs.per_node), 'node')})"
    timed = {(r.plan.mechanism, r.workers) for r in runs if r.is_comparable}
    if (plan.mechanism, workers) in timed:
        return None
    advice = f"time {run} and add --measured {quote(f'{plan.mechanism}:{workers}=TIME')}"
    if prior.tested_workers:
        advice += ", or give the server's time for a gradient as -p update=TIME"
    elif prior.name.endswith("bandwidth"):
        advice += f", or add the output of {'iperf3' if has_server else 'nccl-tests'}"
    return prior, advice


def describe_measurement(calibrated: CalibratedInputs, prior: Prior, advice: str) -> str:
    """Say why an input widens the interval, and how to measure it."""
    cause = describe_cause(calibrated, prior)
    if prior.name == QUEUE:  # Runs of one job fall into different patterns, too.
        return (
            f"The interval is wide because {cause}. This varies from run to run, so measuring will "
            f"hardly narrow the interval. To improve the estimate itself on a slow link, {advice}."
        )
    return f"The interval is wide because {cause}. To narrow it, {advice}."


def describe_cause(calibrated: CalibratedInputs, prior: Prior) -> str:
    """Say in plain words what is unknown about an input."""
    if prior.name in calibrated.inputs.derived:
        shape = calibrated.inputs.terms.shape
        if shape and shape.layers * LAYER_LAUNCH > 2 * prior.stated:
            return "a pass does so little work that launching its kernels may take far longer"
        return "no run shows which share of this device's peak speed the job reaches (mfu)"
    if prior.tested_workers:
        return "the runs do not show how many gradients per second the server can handle"
    if calibrated.extremes[prior][2:]:
        return "the runs have more than one explanation"
    values = describe_range(calibrated, prior)
    if prior.name in _SHARE_CAUSES:
        percentages = (100 * share for share in calibrated.ranges[prior.name])
        values = " to ".join(f"{x:.1f} %" if x < 1 else f"{x:.0f} %" for x in percentages)
    cause = (_CAUSES | _SHARE_CAUSES).get(prior.name, prior.name + " may be {}").format(values)
    if prior.name == "bandwidth" and prior.name in calibrated.fitted:
        cause += ", and its rate may change with the number of nodes"
    return cause
