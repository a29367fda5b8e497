"""Prior distributions: the uncertain inputs of a prediction, and what is plausible before any run.

The width of a prior depends on where its value came from. A rate from the user's benchmark is good
to 20 %, whereas a link that is sold as 100 Gbit/s may deliver anything from 5 to 97 % of that. Every
prior is a transformation of a standard normal variable, its *score*, so that `fitting` can treat
all inputs alike. Positive quantities are log-normal, and shares of a whole are logit-normal.

`spn.sgd.empirical` gives the source of each width, and "Uncertain inputs" in
docs/theory/prediction.md has a table of the resulting ranges.
"""

import math
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import field, replace
from functools import partial
from typing import Literal

import numpy as np
lazy from scipy.optimize import brentq
lazy from scipy.special import expit, logit

from spn.core.errors import ModelError
from spn.core.expr.dimensions import BANDWIDTH, RATE
from spn.core.immutable import immutable
from spn.core.model import Parameter
from spn.sgd import empirical
from spn.sgd.errors import make_parameter_error
from spn.sgd.job.transformer import Transformer
from spn.sgd.job.workload import find_contention
from spn.sgd.mechanism import Mechanism, Trait
from spn.sgd.model.host_update import needs_host_sharing
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.scenario import TrainingPlan, list_parameters
from spn.sgd.model.settings import CORRECTIONS, Values
from spn.sgd.model.variants import DEFAULT_BANDWIDTH
from spn.sgd.model.wrapper import find_wrapper
from spn.sgd.prediction.intervals import Z, sampling_error
from spn.sgd.prediction.request.measured import Run
from spn.sgd.prediction.request.read import ALL

# The parameter for the waits in the queue of a server's link. They decide whether the workers take
# turns on the link or collide, and the trace of one worker cannot show them.
QUEUE = "round_trips"
# Varying the queue takes two simulations for each size. Above this many workers, they are saved,
# and `empirical.CONTENTION_ERROR` alone allows for the unknown pattern.
MAX_QUEUED_WORKERS = 8
# These keep an optimiser from values that overflow. A score of 6 has a probability of 1e-9.
MAX_SCORE = 6.0
MAX_EXPONENT = 20.0
# The deviation of the logarithm of a value that only the runs can give, as with `-p compute=fit`.
# Its 90 % interval spans a factor of 140 each way, so that the first guess hardly matters.
UNKNOWN_DEVIATION = 3.0
# Where the tail of an estimated pass begins; see `Prior`. That of a preset's link begins earlier, at
# Z. A run on several nodes that takes three times the estimate is thus blamed on the network first.
ESTIMATE_TAIL = 3.0


@immutable()
class Prior:
    """An uncertain parameter, as a function of a standard normal *score*.

    A higher score means a longer time, or a lower rate.

    Attributes
    ----------
    stated : float
        The value that is used unless a run informs the parameter, in base units.
    shape : {"share", "measured", "guessed"}
        With x = centre + deviation * score, a share has the value ``scale * expit(x)``, and the
        others have ``scale * exp(x)``. For a rate, the score has the opposite sign. A measured value
        has heavier tails, so that a run which contradicts it prevails. A traced time has a heavy
        tail only towards shorter times, because a profiler can only slow a job down.
    parameter : Parameter
        The declaration in the model, with the dimension and the allowed range.
    min_workers : int
        The smallest number of workers for which the parameter has an effect.
    link_rate : float
        If not 0, only a run on a link of this rate settles the parameter.
    is_nominal : bool
        Whether `scale` is the rate at which a link is sold.
    tail : float
        The score beyond which the value is as good as unknown, because it was never observed on the
        user's hardware. A preset is usually good to 25 %, but a broken link can have any rate.
    tested_workers : int
        If not 0, the parameter is the guessed time of a server that applies each gradient as it
        arrives, and this is the size of the largest run with such a server.
    """

    name: str
    stated: float
    shape: Literal["share", "measured", "guessed"]
    scale: float
    centre: float
    deviation: float
    parameter: Parameter = field(compare=False)
    min_workers: int = field(default=1, compare=False)
    link_rate: float = 0.0
    is_nominal: bool = False
    tail: float = MAX_SCORE
    tested_workers: int = field(default=0, compare=False)

    @property
    def is_rate(self) -> bool:
        """Whether times are proportional to its inverse."""
        return self.parameter.dimension in (BANDWIDTH, RATE)

    @property
    def is_unknown(self) -> bool:
        """Whether only the runs can give the parameter a value."""
        return self.deviation == UNKNOWN_DEVIATION

    @property
    def has_tail(self) -> bool:
        """Whether the value may be off by any factor."""
        return self.tail < MAX_SCORE

    def compute_value(self, score: float) -> float:
        """Return the value at a score."""
        score = max(-MAX_SCORE, min(score, MAX_SCORE))
        excess = score - max(-self.tail, min(score, self.tail))
        if self.shape == "measured" and (self.is_rate or score < 0):
            # This stretches the tails, but leaves the ends of the 90 % interval where they are.
            score = math.sinh(score) * Z / math.sinh(Z)
        shift = self.deviation * score + UNKNOWN_DEVIATION * excess
        exponent = self.centre + (-shift if self.is_rate else shift)
        if self.shape == "share":
            return self.clip(self.scale * float(expit(exponent)))
        return self.clip(self.scale * math.exp(max(-MAX_EXPONENT, min(exponent, MAX_EXPONENT))))

    def find_score(self, value: float) -> float:
        """Return the score of a positive value, or the nearest score if none has that value."""
        lowest, highest = sorted(map(self.compute_value, (-MAX_SCORE, MAX_SCORE)))
        value = max(lowest, min(value, highest))
        return float(brentq(lambda z: self.compute_value(z) - value, -MAX_SCORE, MAX_SCORE))

    def transfer_score(self, source: Prior, score: float, gain: float) -> float:
        """Return the score of a nominal link that delivers at least the share of another one.

        The `source` has the given `score`, and `gain` is added to the logit of its share.
        """
        exponent = source.centre - source.deviation * score + gain
        return min(score, (self.centre - exponent) / self.deviation)

    def clip(self, value: float) -> float:
        """Return the nearest value that the model allows."""
        p = self.parameter
        highest = 1 if p.kind == "probability" else math.inf
        return float(max(p.low or 0, min(value, p.high or highest)))

    def affects(self, plan: TrainingPlan) -> bool:
        """Return whether the parameter can change the step time of a plan."""
        mechanism = plan.mechanism
        if self.name not in mechanism.parameters and self.name not in CORRECTIONS:
            return False
        if self.name == QUEUE:
            return plan.is_contended and plan.workers <= MAX_QUEUED_WORKERS
        if self.name == "bandwidth" and Trait.COLLECTIVES not in mechanism.traits:
            return True  # Even a single worker uses the link to its server.
        return plan.workers >= self.min_workers


def list_priors(
    inputs: Inputs,
    plans: Sequence[TrainingPlan],
    runs: Sequence[Run],
    unknown: Collection[str],
) -> list[Prior]:
    """Return the uncertain inputs. Only the runs can give a value to those in `unknown`."""
    # One configuration of each mechanism shows its parameters. The smallest is the quickest to load.
    examples = {plan.mechanism: plan for plan in sorted(plans, key=lambda plan: -plan.workers)}
    examples |= {run.plan.mechanism: run.plain_plan for run in runs}
    parameters = _list_shared_parameters(inputs, list(examples.values()))
    parameters |= {name: Parameter(name=name, kind="probability", value=0) for name in CORRECTIONS}

    # A value that the user gives is exact, unless it is the rate of a link.
    priors: dict[str, Prior] = {}
    for name in ("bandwidth", "local_bandwidth"):
        if name in parameters:
            priors[name] = _describe_rate(inputs, parameters[name], examples)
    for prior in _describe_others(inputs, parameters, examples, runs):
        if prior.name not in inputs.params:
            priors[prior.name] = prior
    if inputs.terms.shape and "mfu" in inputs.derived and "compute" in parameters:
        priors["compute"] = _describe_estimated_compute(inputs.terms.shape, parameters["compute"])
    priors = {name: prior for name, prior in priors.items() if inputs.exact.isdisjoint({name, ALL})}
    shortest_step = min((run.step_time for run in runs), default=0.0)
    for name in unknown:
        if name not in inputs.params:  # A run may have a value of its own.
            priors[name] = _describe_unknown(name, parameters.get(name), shortest_step)

    per_node = inputs.per_node
    if per_node == 1 and "per_node" in parameters:  # A hierarchical mechanism has its own default.
        per_node = int(parameters["per_node"].value)
    if per_node <= inputs.tensor and "local_bandwidth" not in unknown:
        priors.pop("local_bandwidth", None)  # No two replicas share a node.
    min_workers = {
        "bandwidth": per_node + 1,
        "local_bandwidth": 2,
        "contention": 2,
        "spread": 2,
        "wrapper_work": 2,
        "scaling_loss": inputs.timed_workers + 1,
    }
    for name, prior in priors.items():
        priors[name] = replace(prior, min_workers=min_workers.get(name, 1))
    if "update" in priors and priors["update"].shape == "guessed":
        sizes = [run.workers for run in runs if run.plan.mechanism.updates_on_arrival]
        priors["update"] = replace(priors["update"], tested_workers=max(sizes, default=0))

    # If the runs have to reveal a network or a server of unknown speed, a fitted loss would take
    # the blame instead, as it did for our link of 100 Mbit/s and for the servers of CM-DARE.
    resources = [priors[name] for name in ("bandwidth", "update") if name in priors]
    guessed = [prior for prior in resources if prior.shape == "guessed"]
    if "scaling_loss" not in unknown and any(p.affects(run.plan) for p in guessed for run in runs):
        priors.pop("scaling_loss", None)
    return list(priors.values())


def _list_shared_parameters(inputs: Inputs, plans: Sequence[TrainingPlan]) -> dict[str, Parameter]:
    """Return the parameters for which one prior can serve all mechanisms.

    If the user compares two mechanisms that each set their own bandwidth, a common fitted value
    would overwrite that difference, so such a parameter is left out.
    """
    shared: dict[str, Parameter] = {}
    set_by_mechanism = {name for plan in plans for name in plan.mechanism.own_names}
    conflicting = set()
    for plan in plans:
        try:
            parameters = list_parameters(inputs, plan)
        except ModelError:
            continue  # The table reports an invalid configuration.
        if inputs.graph:  # Its `compute` is that of the longest branch.
            parameters |= plan.configure(inputs).read_parameters()
        for name, parameter in parameters.items():
            first = shared.setdefault(name, parameter)
            if first.value != parameter.value and name in set_by_mechanism:
                conflicting.add(name)
            if name == "contention" and parameter.value:  # It is 0 if a mechanism overlaps nothing.
                shared[name] = parameter
    return {name: parameter for name, parameter in shared.items() if name not in conflicting}


def _describe_estimated_compute(shape: Transformer, parameter: Parameter) -> Prior:
    """Return the prior of a pass that was never timed, but derived from a count of operations."""
    seconds = float(parameter.value)
    has_small_kernels = shape.has_experts or seconds < shape.layers * empirical.SHORT_LAYER
    centre, deviation = empirical.SMALL_KERNEL_ERROR if has_small_kernels else empirical.MFU_ERROR
    # However little a layer computes, the host has to launch all its kernels.
    host_limit = math.log(shape.layers * empirical.LAYER_LAUNCH / seconds)
    widening = max(0.0, host_limit - centre - Z * deviation) / 2
    centre = centre + widening
    deviation = deviation + widening / Z
    return Prior(
        "compute", seconds, "guessed", seconds, centre, deviation, parameter, tail=ESTIMATE_TAIL
    )


def interpolate_links(rate: float, slow: float, fast: float) -> float:
    """Return a constant that changes gradually from links of 1 Gbit/s to those of 10 Gbit/s."""
    ends = np.log([empirical.SLOW_LINK, empirical.FAST_LINK])
    return float(np.interp(math.log(rate), ends, [slow, fast]))


def _describe_rate(inputs: Inputs, p: Parameter, mechanisms: Collection[Mechanism]) -> Prior:
    """Return the prior of a link's rate, which depends on the origin of its value.

    A rate that the user types, such as 100 Gbit/s, is taken as nominal: the link delivers only a
    share of it. A rate from a benchmark or a trace may be off in either direction.
    """
    level = inputs.cluster.levels.get(p.name.removesuffix("bandwidth"))
    # The net has one device of each tensor-parallel group, but a given rate is that of the node.
    sharing = inputs.groups_per_link if p.name == "bandwidth" else 1
    rate = float(p.value) * sharing
    if p.name in inputs.params:
        is_nominal = True
    elif level:
        is_nominal = level.origin == "given" and not level.curve
    else:
        is_nominal = any(p.name in mechanism.own_names for mechanism in mechanisms)
    if is_nominal:
        share = empirical.LINK_SHARE if p.name == "bandwidth" else empirical.LOCAL_SHARE
        centre, deviation = map(
            partial(interpolate_links, rate), empirical.SLOW_LINK_SHARE, share, strict=True
        )
        return Prior(p.name, rate, "share", rate, centre, deviation, p, is_nominal=True)
    if level is None or level.origin == "assumed":
        return Prior(p.name, rate, "guessed", rate, 0.0, empirical.GUESS_ERROR, p)
    if level.error is not None:
        error = math.hypot(level.error, empirical.RUN_ERROR)
    elif sharing > 1 and not level.is_capacity:
        # The rate assumes that each of the node's rings is as fast as the benchmark's single one. At
        # worst that ring has filled all links, so the interval ends at a share of 1 / sharing.
        return Prior(p.name, rate, "share", rate, 1.0, (1.0 - logit(1 / sharing)) / Z, p)
    elif inputs.job and inputs.job.link and level.source == inputs.job.link.source:
        error = empirical.RUN_ERROR  # The rate comes from the trace of this very job.
    elif level.origin == "given":
        # The links within a node need no configuration, so they are seldom broken.
        tail = Z if p.name == "bandwidth" else MAX_SCORE
        return Prior(p.name, rate, "measured", rate, 0.0, empirical.PRESET_ERROR, p, tail=tail)
    else:
        error = empirical.BENCHMARK_ERROR
    return Prior(p.name, rate, "measured", rate, 0.0, error, p)


def _describe_others(
    inputs: Inputs,
    parameters: Mapping[str, Parameter],
    mechanisms: Collection[Mechanism],
    runs: Sequence[Run],
) -> Iterator[Prior]:
    """Yield the priors of the values that are traced or assumed."""
    job = inputs.job
    stated = {*inputs.params, *(name for mechanism in mechanisms for name in mechanism.own_names)}
    values = {name: float(p.value) for name, p in parameters.items()}

    def describe_share(name: str, scale: float, median: float, deviation: float) -> Prior:
        return Prior(name, values[name], "share", scale, logit(median), deviation, parameters[name])

    if job and values.get("compute") and "step" not in inputs.params:
        error = sampling_error(job, "local") / Z
        if math.isnan(error):
            error = empirical.SINGLE_STEP_ERROR
        error = math.hypot(error, empirical.RUN_ERROR)
        seconds = values["compute"]
        yield Prior("compute", seconds, "measured", seconds, 0.0, error, parameters["compute"])
    is_assumed = "contention" not in stated and inputs.cluster.contention is None
    if is_assumed and empirical.MIN_CONTENTION < values.get("contention", 0) < 1:
        share = empirical.EXPOSED_SHARE
        if job and find_contention(job) is not None:
            share = values["contention"], empirical.CONTENTION_DEVIATION
        yield describe_share("contention", 1, *share)
    if inputs.settings.spread != 0:  # With spread=0, the user describes an ideal job.
        yield describe_share("scaling_loss", 1, *empirical.SCALING_LOSS)
    if any(run.work != 1 for run in runs):  # A run has another batch than the prediction.
        yield describe_share("fixed_share", 1, *empirical.FIXED_SHARE)
    if needs_host_sharing(inputs):
        prior = describe_share("host_sharing", 1, *empirical.HOST_SHARING)
        yield replace(prior, stated=empirical.HOST_SHARING[0])
    if any(find_wrapper(job, mechanism) for mechanism in mechanisms):
        factor = Parameter(name="wrapper_work", kind="number", value=1)
        yield Prior(factor.name, 1.0, "guessed", 1.0, 0.0, empirical.WRAPPER_ERROR, factor)
    if job is None and "spread" in values and stated.isdisjoint({"spread", "step"}):
        yield describe_share("spread", 1, empirical.SPREAD, empirical.SPREAD_DEVIATION)
    uses_tcp = "sharing" in parameters and parameters["sharing"].word == "tcp"
    if QUEUE in values and uses_tcp and stated.isdisjoint({QUEUE, "tcp_in_flight"}):
        # The wait lies between none and twice the stated one, which is the median.
        queue = describe_share(QUEUE, 2 * values[QUEUE], 0.5, empirical.QUEUE_DEVIATION)
        yield replace(queue, link_rate=values.get("bandwidth", 0.0))
    if "update" in values and "apply" not in inputs.params:
        is_stated = not stated.isdisjoint({"update", "apply"})
        yield from _describe_update(inputs, parameters["update"], values, runs, is_stated)


def _describe_update(
    inputs: Inputs, p: Parameter, values: Values, runs: Sequence[Run], is_stated: bool
) -> Iterator[Prior]:
    """Yield the prior of what a step takes besides its passes, unless that is known."""
    job = inputs.job
    update = values["update"]
    work = values.get("compute", 0.0)  # of one pass, since more of them do not lengthen an update
    passes = values.get("accumulation", 1)
    is_timed_by_runs = job is None and runs and "compute" not in inputs.params
    if is_timed_by_runs:
        work = min(run.step_time for run in runs) / passes
    # A worker's optimizer says little about that of a server.
    has_new_server = not any(Trait.COLLECTIVES in run.plan.mechanism.traits for run in runs)
    if runs and has_new_server and not (job and Trait.SERVER in job.traits):
        if is_timed_by_runs and any("accumulation" in run.plan.overrides for run in runs):
            # A fitted value reaches the prediction only if both have the same prior.
            work *= passes
        guess = update or empirical.OVERHEAD[0] * work
        yield Prior("update", update, "guessed", guess, 0.0, empirical.GUESS_ERROR, p)
    elif job is None and work and not is_stated:
        median, deviation = empirical.OVERHEAD
        if runs and "compute" in inputs.params and "mfu" not in inputs.derived:
            # The runs cannot move a given time, so this has to hold any fixed part that it lacks,
            # as when the user has scaled it down from a larger batch.
            median, deviation = empirical.FIXED_SHARE
            work = max(work, *(min(run.work * work, run.step_time) for run in runs))
        yield Prior("update", update, "share", work, logit(median), deviation, p)


def _describe_unknown(name: str, p: Parameter | None, step_time: float) -> Prior:
    """Return a prior that spans orders of magnitude, given the shortest measured step."""
    if p is None or p.kind == "count" or p.word:
        message = f"{name} cannot be fitted: it is not a continuous parameter of the measured runs"
        raise make_parameter_error(message)
    # The prior is so wide that a guess only has to have the right order of magnitude.
    if name == "compute":
        guess = 0.8 * step_time
    elif name == "update":
        guess = 0.02 * step_time
    elif name == "size" and p.value <= 1:  # the placeholder for a trace without sizes
        guess = 0.1 * step_time * DEFAULT_BANDWIDTH
    else:
        guess = 0.0
    guess = guess or float(p.value) or 0.01 * step_time  # A logarithm needs a positive guess.
    return Prior(name, guess, "guessed", guess, 0.0, UNKNOWN_DEVIATION, p)
