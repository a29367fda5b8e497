"""What a prediction rests on, and how far it may be off."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

import numpy as np
from scipy import special

from spn.core.distributions.base import SAMPLES_PER_MEMBER, largest_supported_group
from spn.core.formatting import count, join_names
from spn.core.model import Parameter
from spn.io.loading import list_own_declarations
from spn.sgd.configuration import NEGLIGIBLE, Configuration, follows_schedule, has_barrier
from spn.sgd.inputs import Inputs
from spn.sgd.prediction import Assumption, format_quantity, format_time
from spn.sgd.profile import PIPELINES, Profile
from spn.sgd.stragglers import (
    check_barrier,
    check_subset,
    has_confounded_variation,
    list_pause_times,
    warn_correlation,
)
from spn.sgd.workload import has_dependent_passes, has_other_traffic, other_communication
from spn.traces.fitting.independence import independence
from spn.traces.fitting.maxima import estimate_maximum

CONFIDENCE = 0.9
Z = 1.645
# Relative standard deviations of the model error; docs/validation.md gives their coverage.
RUN_ERROR = 0.025  # between two runs of a job, with and without the profiler
COORDINATION_ERROR = 0.07  # of the time spent communicating and waiting
DOUBLING_ERROR = 0.01  # for each doubling of the workers beyond those observed
CONTENTION_ERROR = 0.12  # on a saturated link, where workers lock into or out of phase
SINGLE_STEP_ERROR = 0.15  # of a mean that rests on one step

ONE_LAYER = "the step is one layer; set -p layers=N to overlap it"
_LISTED = (
    "compute", "update", "size", "bandwidth", "delay", "bucket", "bound", "period", "prefetch",
    "microbatches", "activation", "algorithm", "sharing", "order", "overlap", "backups", "needed",
    "neighbours", "chunks", "deferred", "lifetime", "saving", "downtime", "loading", "interval",
)  # fmt: skip
# These are listed unless they have the value at which they have no effect.
_NEUTRAL = {
    "accumulation": 1, "compression": 1, "run_length": 1, "slowest": 1, "per_node": 1,
    "unfairness": 0, "interference": 0, "slow_every": 0,
}  # fmt: skip


def sampling_error(job: Profile, attribute: str) -> float:
    """Return the relative half-width of a 90 % interval for the mean of a step attribute."""
    period = job.schedule.period if job.schedule and attribute == "duration" else 1
    steps = min(map(len, job.runs))
    # Workers wait for each other, so only different steps count as independent.
    times = np.mean(
        [[getattr(step, attribute) for step in run[:steps]] for run in job.runs], axis=0
    )
    times = times[: steps - steps % period].reshape(-1, period).mean(axis=1)
    if len(times) < 2:
        return math.nan
    test = independence(times)
    size = max(2.0, test.effective) if test and test.doubtful else len(times)
    quantile = special.stdtrit(size - 1, (1 + CONFIDENCE) / 2)
    return float(quantile * times.std(ddof=1) / math.sqrt(size) / times.mean())


def barrier_error(job: Profile, workers: int, efficiency: float) -> float:
    """Return the sampling error of the wait for the slowest worker.

    It is the half-width of a 90 % interval, relative to a step with the given efficiency.
    """
    runs = [np.array([step.local for step in run]) for run in job.runs]
    if min(workers, len(job.steps)) < 2 or not all(run.any() for run in runs):
        return 0.0
    times = np.sort(np.concatenate([run / run.mean() for run in runs]))
    group = min(workers, max(2, largest_supported_group(len(times))))
    maximum, error = estimate_maximum(times, group)
    if not maximum > 1:
        return 0.0
    wait = estimate_maximum(times, min(workers, len(times)))[0] - 1
    # The estimate rests on about one duration in each group.
    quantile = special.stdtrit(max(2, len(times) / group - 1), (1 + CONFIDENCE) / 2)
    return float(quantile * error / (maximum - 1) * min(1 - efficiency, wait * efficiency))


def pause_error(job: Profile, workers: int, efficiency: float) -> float:
    """Return the sampling error of the time in shared pauses, scaled as in :func:`barrier_error`.

    A pause is one observation of their frequency, however many ranks have recorded it.
    """
    if workers < 2 or not len(pauses := list_pause_times(job)):
        return 0.0
    times = np.array([step.local for step in job.steps])
    share, events = len(pauses) / len(times), len(pauses) / len(job.runs)
    longest, error = estimate_maximum(pauses, min(workers, len(pauses)))
    error = math.hypot(error, (longest - np.median(times)) * math.sqrt((1 - share) / events))
    return float(Z * share * error * efficiency / times.mean())


def relative_half_width(
    job: Profile | None,
    efficiency: float,
    doublings: float,
    observed_error: float,
    contended_load: float,
    synchronised: int,
) -> float:
    """Combine the finite trace and the model error into a half-width on a logarithmic scale.

    ``observed_error`` is the relative misfit of the model to the trace or the measured runs.
    ``contended_load`` is the load of a link that unsynchronised workers use in both directions.
    ``synchronised`` is the number of workers that wait for each other.
    """
    local = 0.0 if math.isnan(efficiency) else min(efficiency, 1.0)
    sampling = sampling_error(job, "local") if job else 0.0
    sampling = Z * SINGLE_STEP_ERROR if math.isnan(sampling) else sampling
    errors = (
        RUN_ERROR,
        COORDINATION_ERROR * (1 - local),
        DOUBLING_ERROR * doublings,
        CONTENTION_ERROR * contended_load**2,
        observed_error,
    )
    # A barrier magnifies errors in the local time, so its weight falls more slowly than its share.
    sampling *= math.sqrt(local)
    if job:
        # The same slow steps raise the mean and the wait, so their errors add up.
        sampling += barrier_error(job, synchronised, local)
        sampling = max(sampling, pause_error(job, synchronised, local))
    return math.hypot(Z * math.hypot(*errors), sampling)


def hidden_host_time(job: Profile, step_time: float, busy: float) -> float:
    """Return the largest gain in log throughput if the host works during added communication.

    The models keep the gaps in which the device waited for the host. A host that never waits for
    its device can close them while the device is blocked. `busy` is the fraction of the step that
    the worker or the link needs in any case.
    """
    idle, blocked = np.mean([(s.idle, s.duration - s.local) for s in job.steps], axis=0) / step_time
    return -math.log1p(-np.clip(np.nan_to_num(1 - busy - blocked), 0.0, idle))


def list_assumptions(
    inputs: Inputs,
    configurations: Sequence[Configuration],
    parameters: Mapping[str, Parameter],
    fitted: Mapping[str, str],
) -> Iterator[Assumption]:
    """Yield the inputs of the models with their origins. ``fitted`` maps names to remarks."""
    job, sources = inputs.job, {name: source for name, (_, source) in inputs.network().items()}
    detected = set(sources)
    sources |= {} if job else _describe_defaults(configurations)
    if job:
        detected.update(job.settings, *(c.values for c in configurations))
        # A log of several workers is fitted as a run of the first mechanism.
        is_fitted_log = job.logged_workers > 1 and "compute" in fitted
        mechanism = configurations[0].mechanism if is_fitted_log else job.mechanism
        yield Assumption(
            "mechanism",
            mechanism,
            mechanism,
            "measured" if job.schedule or job.workers > 1 else "assumed",
            f"of the trace, with {count(job.logged_workers or job.workers, 'worker')}",
        )
        sources["compute"] = (
            "the whole step, assumed to contain no communication"
            if job.logged_workers
            else "per pass, with data loading and host gaps"
        )
        mechanisms = {job.mechanism, *(c.mechanism for c in configurations)}
        if mechanisms & {"zero1", "fsdp"} and "update" in parameters.keys() - inputs.params.keys():
            # The models hold the time of one shard, which depends on the number of workers.
            traced = float(np.mean([step.update + step.server_update for step in job.steps]))
            parameters = {**parameters, "update": replace(parameters["update"], value=traced)}
            sources["update"] = "on a traced worker; sharding divides it"
    is_one_layer = (
        "operations" in parameters
        and not any(c.mechanism == "gossip" for c in configurations)  # It overlaps whole steps.
        and parameters["operations"].value == 1
        and not (job and job.has_layers)
    )
    for name in dict.fromkeys([*_LISTED, *_list_unusual(parameters), *sources, *inputs.params]):
        if name not in parameters:
            if name in inputs.params:
                yield Assumption(name, str(inputs.params[name]), str(inputs.params[name]), "given")
            continue
        p = parameters[name]
        is_given_node = name == "per_node" and name in inputs.params
        p = replace(p, value=inputs.per_node) if is_given_node else p
        entry = (
            name,
            p.word or float(p.value),
            p.word or format_quantity(float(p.value), p.dimension),
        )
        if name in fitted:
            yield Assumption(*entry, "fitted", fitted[name])
        elif name in inputs.params:
            note = ONE_LAYER if is_one_layer and name in ("prefetch", "overlap") and p.value else ""
            yield Assumption(
                *entry, "given", "taken as the payload rate" if name == "bandwidth" else note
            )
        elif is_one_layer and name in ("prefetch", "overlap"):
            yield Assumption(
                "overlap",
                "false",
                "false",
                "assumed",
                ONE_LAYER,
            )
        elif name == "size" and job and job.size is None:
            yield Assumption(name, "unknown", "unknown", "assumed", "not recorded")
        elif not (is_one_layer and name == "bucket"):
            yield Assumption(
                *entry, "measured" if name in detected else "assumed", sources.get(name, "")
            )
    if job:
        yield from _structural_assumptions(inputs, job, configurations)
    for name, value, text, note in inputs.recording.list_facts():
        is_given = name == "unprofiled step" and not inputs.recording.source
        yield Assumption(name, value, text, "given" if is_given else "measured", note)


def _list_unusual(parameters: Mapping[str, Parameter]) -> list[str]:
    """Return the parameters of the optional features that are in use."""
    names = [n for n in _NEUTRAL if n in parameters and parameters[n].value != _NEUTRAL[n]]
    if "per_node" in names:
        names.append("local_bandwidth")
    if "slow_every" in names:
        names += ["slow_for", "slow_factor"]
    return names


def _describe_defaults(configurations: Sequence[Configuration]) -> dict[str, str]:
    """Return notes on the parameters that a trace would have determined."""
    notes = {"update": "the optimizer; give it unless compute includes it", "layers": ""}
    if any("step" not in {*c.values, *list_own_declarations(c.file)} for c in configurations):
        notes["spread"] = "coefficient of variation of compute"
    return notes


def _structural_assumptions(
    inputs: Inputs, job: Profile, configurations: Sequence[Configuration]
) -> Iterator[Assumption]:
    if job.schedule and any("collectives" in c.tables for c in configurations):
        n, overhead = len(job.schedule.patterns), job.overheads.sum() / job.schedule.period
        yield Assumption(
            "collectives", n, str(n), "measured", f"{job.mechanism} keeps their recorded order"
        )
        yield Assumption(
            "overhead",
            overhead,
            format_time(overhead),
            "measured",
            "of collectives beyond transfer time; kept constant",
        )
    other = float(np.mean([other_communication(step, job) for step in job.steps]))
    if other > NEGLIGIBLE * job.step_time and any(
        "collectives" not in c.tables for c in configurations
    ):
        yield Assumption(
            "other collectives",
            other,
            format_time(other),
            "measured",
            "counted in compute; kept constant",
        )
    idle = float(np.mean([step.idle for step in job.steps]))
    if idle > 5 * NEGLIGIBLE * job.step_time:
        note = "counted in compute; not overlapped with added waiting"
        yield Assumption("host gaps", idle, format_time(idle), "measured", note)
    if job.steps[0].gradient_times.size and not (job.steps[0].gradient_sizes > 0).any():
        yield Assumption(
            "tensor sizes", "equal", "equal", "assumed", "record with record_shapes=True"
        )
    for c in configurations:
        if "fine" not in c.values and not inputs.coarse:
            yield Assumption(
                "detail",
                "coarse",
                "coarse",
                "assumed",
                f"for {c.mechanism} with {c.workers} workers",
            )


def _check_variation(job: Profile, largest: Sequence[Configuration]) -> Iterator[str]:
    """Yield warnings about variation between steps that the models represent only roughly."""
    correlation = warn_correlation(job)
    yield from correlation
    waiting = [c for c in largest if c.mechanism != "async-ps"]
    # Runs of slow steps have their own model, which a permutation of the steps would not have.
    cases = {
        (c.workers, 1 if correlation else c.period, c.period == 1 and has_barrier(c.mechanism))
        for c in waiting
    }
    yield from dict.fromkeys(w for case in sorted(cases) for w in check_barrier(job, *case))
    independent = [
        c.mechanism for c in largest if not {"run_length", "steps_per_cycle"} & c.values.keys()
    ]
    if independent and has_dependent_passes(job):
        yield (
            f"the passes of a step are not independent, as {join_names(independent)} assumes here, "
            "so the wait for the slowest worker is uncertain"
        )
    if len(job.runs) == 2 < max(c.workers for c in largest) and has_confounded_variation(job):
        yield (
            "two ranks separate their own variation only roughly from what they share, so the "
            "wait for the slowest worker is uncertain: trace four or more"
        )


def find_caveats(
    inputs: Inputs,
    assumptions: Sequence[Assumption],
    largest: Sequence[Configuration],
    smallest: int,
) -> Iterator[str]:
    """Yield warnings about inputs that a prediction cannot check, from `smallest` workers up."""
    job, workers = inputs.job, max(c.workers for c in largest)
    assumed = {a.name: a.text for a in assumptions if a.origin == "assumed"}
    if "bandwidth" in assumed and "size" not in assumed and workers > 1:
        yield (
            "the network was not measured, and the intervals hold only if it has "
            f"{assumed['bandwidth']}: "
            "give --bandwidth, or add the output of nccl-tests or iperf3 as a file"
        )
    given = (a for a in assumptions if a.origin == "given")
    yield from (f"{a.name} has no effect: {a.note}" for a in given if a.note == ONE_LAYER)
    yield from (
        f"{c.mechanism} has no parameter for {' or '.join(c.omissions)}, so it does not describe "
        "the recorded job: use a model built on library/worker.spn and library/network.spn"
        for c in largest
        if c.omissions
    )
    links = inputs.links()
    for benchmark in inputs.benchmarks:
        yield from (
            benchmark.warnings
            if benchmark in links.values()
            else [f"{benchmark.source} is within one machine and is not used: give -p per_node=N"]
        )
    if (
        inputs.may_be_local()
        and "bandwidth" not in inputs.params
        and workers > (job.workers if job else 1)
    ):
        yield (
            "added workers get links as fast as the measured ones; if those were within one "
            "machine, give -p per_node=N and the --bandwidth between machines"
        )
    if job is None:
        if "size" in assumed:
            yield "without a trace, the model's default is used for size"
        return
    yield from job.warnings
    yield from check_subset(job, smallest)
    yield from _check_variation(job, largest)
    # Waiting in a collective is taken either for its overhead or for a lower bandwidth.
    blocked = np.mean([step.duration - step.local for step in job.steps])
    unclear = max(job.overheads.sum(), blocked * (job.link is not None))
    if job.schedule and len(job.runs) < job.workers and unclear > 5 * NEGLIGIBLE * job.step_time:
        yield (
            f"with {len(job.runs)} of {job.workers} ranks traced, waiting for peers cannot be "
            "told from transfer time: give the traces of all ranks"
        )
    if (
        job.mechanism in {c.mechanism for c in largest}
        and follows_schedule(Inputs(job=job), job.mechanism)
        and not follows_schedule(inputs, job.mechanism)
    ):
        yield (
            f"these settings replace the recorded collectives by the library's {job.mechanism}, "
            "which the replay does not check"
        )
    if has_other_traffic(job) and (
        names := {c.mechanism for c in largest if "collectives" not in c.tables}
    ):
        yield (
            "the job also has large collectives that are not gradients, such as all-to-all: for "
            f"{join_names(sorted(names))} they keep their recorded waiting time and do not load "
            "the network, so on a slower one the throughput is too high"
        )
    for c in largest:
        observed = c.mechanism == job.mechanism and job.schedule
        if c.mechanism in ("zero1", "fsdp") and workers > 1 and not observed:
            yield (
                f"{c.mechanism} is modelled with reduce-scatter and all-gather as in NCCL; gloo and "
                "ZeroRedundancyOptimizer can take twice as long, which a trace of two ranks would show"
            )
    if "activation" in assumed:
        yield (
            f"activations between stages are taken to be {assumed['activation']}: set -p "
            "activation=SIZE"
        )
    waiting = max((c.workers for c in largest if c.mechanism != "async-ps"), default=1)
    recorded = len(job.steps)
    if job.mechanism not in PIPELINES and waiting > max(
        job.workers, largest_supported_group(recorded)
    ):
        yield (
            f"the slowest of {waiting:,} workers is extrapolated from {count(recorded, 'step')}, "
            f"which can miss rare slow ones: record {SAMPLES_PER_MEMBER * waiting:,} steps"
        )
