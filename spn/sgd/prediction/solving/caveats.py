"""Warnings about what a prediction cannot check, each with its estimated effect.

A recording shows one job on one cluster, and a prediction extrapolates from it. Each check here
recognises one assumption that this needs, and says which input would replace it.

The *effect* ranks the warnings (:mod:`spn.sgd.caveat`). It is the share of the step that depends on
the assumption. For a doubt about the network, that is the *exposed* share, in which a worker does
not compute. A job that hides all its transfers thus gets no prominent warning about its bandwidth.
docs/reference/errors/warnings.md explains the codes.
"""

from collections.abc import Iterator, Mapping, Sequence

from spn.core.distributions.base import SAMPLES_PER_MEMBER, largest_supported_group
from spn.core.formatting import count, format_time
from spn.core.note import Note
from spn.sgd.caveat import doubt_recording, make_caveat
from spn.sgd.job.profile import Profile
from spn.sgd.job.variation import count_observed_steps, find_loader, has_timed_variation
from spn.sgd.job.workload import average_other_collectives, build_workload, has_other_traffic
from spn.sgd.mechanism import Trait, find_mechanism
from spn.sgd.model.compute import estimate_compute
from spn.sgd.model.configuration import Configuration
from spn.sgd.model.host_update import count_traced_neighbours, find_host_share
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.memory import may_offload
from spn.sgd.model.variants import needs_schedule
from spn.sgd.prediction.input_text import Assumption
from spn.sgd.prediction.intervals import (
    Outcome,
    bound_stalls,
    has_unequal_steps,
    list_own_times,
    recording_error,
)
from spn.sgd.prediction.request.read import ZERO3_CAVEAT
from spn.traces.fitting.independence import independence

# These values are judgements, and change no estimate. The bandwidth is 100 Gbit/s.
USUAL_BANDWIDTH = 12.5e9  # bytes/s between machines, only for ranking a warning
USUAL_NODE = 4  # GPUs; a machine with fewer is more likely a workstation than a node of a cluster
MIN_EFFECT = 0.05  # of a step, for a finding to be reported at all


def find_caveats(
    inputs: Inputs, assumptions: Sequence[Assumption], outcomes: Mapping[Configuration, Outcome]
) -> Iterator[Note]:
    """Yield the warnings, given the outcome of each mechanism with the most workers."""
    job = inputs.job
    assumed = {entry.name: entry.text for entry in assumptions if entry.origin == "assumed"}
    for entry in assumptions:
        if entry.origin == "given" and not entry.has_effect:
            yield make_caveat(f"{entry.name} has no effect: {entry.note}", "W0202")
    yield from _check_peak_rate(inputs)
    if job is None and "size" in assumed:
        message = "the size of the gradients is unknown, so an example value is used"
        yield make_caveat(f"{message}: give a trace or -p size=SIZE", "W0802")
    if job and "activation" in assumed:
        message = f"activations between stages are assumed to be {assumed['activation']}"
        yield make_caveat(f"{message}: set -p activation=SIZE", "W0802")
    workers = max(configuration.workers for configuration in outcomes)
    exposed = max(1 - outcome.efficiency for outcome in outcomes.values())
    yield from _check_network(inputs, assumed, workers, exposed)
    for configuration, outcome in outcomes.items():
        yield from _check_mechanism(inputs, configuration, outcome)
    if job:
        yield from _check_resized(inputs, job)
        yield from _check_pause(inputs, job)
        if "host_sharing" in assumed:
            yield from _check_host_update(inputs, job, workers)
        yield from job.notes
        # Slow steps matter most where the most workers wait for each other, and do so most often.
        outcome = max(outcomes.values(), key=lambda x: (x.synchronised, -x.period))
        yield from _check_stalls(job, outcome)
        if Trait.PIPELINE not in job.traits:
            yield from _check_ranks(job, outcome)


def _check_peak_rate(inputs: Inputs) -> Iterator[Note]:
    """Notice an impossible time, as when a run of one pass is taken for a whole global batch."""
    seconds = inputs.settings.compute
    shortest = estimate_compute(inputs.with_terms(mfu=1)).settings.compute
    if seconds and shortest and seconds < shortest:
        message = (
            f"a pass of {format_time(seconds)} is impossible, since it needs {format_time(shortest)} "
            f"at the peak rate of {inputs.cluster.name}: check that it was timed on that device with "
            "this batch. With a global_batch, a measured step must include all its passes"
        )
        yield make_caveat(message, "W0809", shortest / seconds - 1)


def _check_resized(inputs: Inputs, job: Profile) -> Iterator[Note]:
    """Warn if the user describes another model, but its times are still the traced ones."""
    traced_times = [name for name in ("compute", "update") if name not in inputs.params]
    if inputs.changes_recompute and "compute" in traced_times:
        message = "recompute changes only the memory, although it repeats the forward pass"
        yield make_caveat(
            f"{message}: record that job, or give its time as -p compute=TIME", "W0802"
        )
    if job.size and inputs.terms.parameters is not None and traced_times:
        options = " ".join(f"-p {name}=TIME" for name in traced_times)
        message = f"the traced times do not grow with parameters: for another model, give {options}"
        yield make_caveat(message, "W0802")


def _check_pause(inputs: Inputs, job: Profile) -> Iterator[Note]:
    """Warn about a single recorded pause, such as an evaluation, which shows no period."""
    recording = job.recording
    pause = inputs.terms.pause
    if not pause or recording.only_pause is None or inputs.given_terms.pause_every is not None:
        return
    doubt = (
        f"the pause before step {recording.only_pause} was seen only once, but is assumed to recur"
    )
    advice = "If it does not, give -p pause=0s, or the steps between pauses as -p pause_every=N"
    if recording.pause_epochs:  # More workers shorten an epoch, so the effect depends on the row.
        period = count(recording.pause_epochs, "epoch")
        yield doubt_recording(f"{doubt} at intervals of {period}. {advice}")
    else:
        effect = pause / (pause + recording.pause_every * job.step_time)
        yield doubt_recording(f"{doubt} every {recording.pause_every:,.0f} steps. {advice}", effect)


def _check_host_update(inputs: Inputs, job: Profile, workers: int) -> Iterator[Note]:
    """Warn if an offloaded optimizer may share its host with other ranks than in the trace."""
    seconds = find_host_share(job) * job.average(lambda step: step.update)
    finding = f"the optimizer is offloaded to the host, for {format_time(seconds)} of a traced step"
    per_node = inputs.group_devices().per_node
    if inputs.per_node == 1 and "per_node" not in inputs.params and not inputs.cluster.name:
        doubt = "each device is assumed to have a host of its own: give -p per_node=N"
    elif min(workers // inputs.tensor, per_node) != count_traced_neighbours(job, per_node):
        doubt = (
            "the trace does not show whether the ranks of a node compete for its CPU: add a "
            "--measured run on a full node, or give -p host_sharing=1 if they do and 0 if not"
        )
    else:
        return
    if workers > inputs.tensor:
        yield make_caveat(f"{finding}, and {doubt}", "W0802", seconds / job.step_time)


def _check_network(
    inputs: Inputs, assumed: Mapping[str, str], workers: int, exposed: float
) -> Iterator[Note]:
    """Warn if the rate between nodes, or the number of devices that share it, is a guess."""
    job = inputs.job
    if job and job.uses_gpu and not inputs.cluster.name and "per_node" not in inputs.params:
        has_network = "bandwidth" in inputs.params or (not job.link and inputs.cluster.network)
        if inputs.per_node == 1 < workers and has_network:
            message = "each device is assumed to be a node with a link of its own"
            yield make_caveat(f"{message}: give -p per_node=N", "W0803", exposed)
        elif inputs.per_node == job.machine_devices < min(workers, USUAL_NODE):
            message = (
                f"the recorded machine has only {count(inputs.per_node, 'GPU')}, and every node is "
                "assumed to be as small: give -p per_node=N"
            )
            yield make_caveat(message, "W0803", exposed)
    if "bandwidth" in assumed and "size" not in assumed and workers > inputs.per_node:
        message = (
            f"the network was not measured, so the estimate assumes {assumed['bandwidth']}: give "
            "--cluster or --bandwidth, or add the output of nccl-tests or iperf3"
        )
        yield make_caveat(message, "W0803", exposed)
    cluster = inputs.cluster
    yield from (make_caveat(message, "W0803") for message in cluster.warnings)
    ignores_node = inputs.per_node == 1 and cluster.node is not cluster.network
    if cluster.node and ignores_node and not cluster.name:
        message = f"{cluster.node.source} is within one machine and is not used: give -p per_node=N"
        yield make_caveat(message, "W0803")
    traced = job.layout.devices if job else 1
    if inputs.may_be_local() and inputs.settings.bandwidth is None and workers > traced:
        message = (
            "added workers get links as fast as the measured ones; if those were within one "
            "machine, give --cluster, or -p per_node=N and the --bandwidth between machines"
        )
        effect = None
        if job and job.size:
            # On NVLink, little is exposed. What is at stake is an all-reduce, which sends about
            # twice the gradients, on a usual network.
            transfer = 2 * job.size / USUAL_BANDWIDTH
            effect = max(exposed, transfer / (transfer + job.step_time))
        yield make_caveat(message, "W0803", effect)


def _check_mechanism(
    inputs: Inputs, configuration: Configuration, outcome: Outcome
) -> Iterator[Note]:
    """Warn about what a mechanism's net omits from the recorded job, or has to assume."""
    job = inputs.job
    mechanism = configuration.requested
    name = mechanism.name
    if configuration.omissions:
        message = (
            f"{name} has no parameter for {' or '.join(configuration.omissions)}, so it does not "
            "describe the recorded job: use a model that is built on the library"
        )
        yield make_caveat(message, "W0804")
    if may_offload(inputs, mechanism):
        yield make_caveat(
            "memory is not estimated, because the optimizer runs on the host, and the trace does not "
            "show whether the parameters are kept there too: give -p offload=true or -p offload=false",
            "W0802",
        )
    if job is None or configuration.follows_schedule:
        return
    # Without the user's settings, the recorded schedule may have been used.
    if needs_schedule(Inputs(job=job), mechanism):
        message = f"these settings replace the recorded collectives by the library's {name}"
        yield make_caveat(
            f"{message}, which the replay does not check", "W0804", 1 - outcome.efficiency
        )
    if configuration.values.get("backend") == "gloo" and configuration.workers > 1:
        message = (
            f"the trace has no GPU, so {name} is modelled as over gloo, but without its hooks and "
            f"copies: trace two ranks of {name}, or set -p backend=nccl"
        )
        yield make_caveat(message, "W0804")
    has_lower_stage = job.recording.facts.get("zero_stage") in (0, 1, 2)
    if has_lower_stage and mechanism.is_equivalent(find_mechanism("fsdp")):
        yield ZERO3_CAVEAT
    is_wrapped = Trait.SHARDED_PARAMETERS in mechanism.traits
    is_wrapped &= configuration.values.get("root_unit") != "true"  # The recorder lists its blocks.
    if is_wrapped and job.has_layers and inputs.settings.layers is None and outcome.load:
        message = (
            f"{name} takes each of {configuration.values.get('layers')} layers as a "
            "wrapped unit with its own collectives: give the number of units as -p layers=N"
        )
        yield make_caveat(message, "W0802", min(outcome.load, 1 - outcome.efficiency))
    if has_other_traffic(job):
        message = (
            f"the job also has large collectives that are not gradients: for {name} they keep their "
            "recorded waiting time and do not load the network"
        )
        blocked = average_other_collectives(job)
        yield make_caveat(message, "W0804", blocked / outcome.step_time or None)
    # Slack, as in SSP, absorbs single slow steps but not a series. The net draws them
    # independently.
    times = list_own_times(job)
    test = independence(times) if Trait.SLACK in mechanism.traits else None
    if test and test.doubtful and times.std() > MIN_EFFECT * times.mean():
        message = (
            f"slow steps come in bursts, which {name} absorbs less well than the model assumes"
        )
        yield make_caveat(message, "W0804", times.std() / outcome.step_time)


def _check_stalls(job: Profile, outcome: Outcome) -> Iterator[Note]:
    """Warn about a slow data loader or host, whose effect on more workers is unknown."""
    if loader := find_loader(job):
        message = (
            f"steps wait for the data loader, which needs {format_time(loader.period)} per step; "
            "each added worker is assumed to get an equally fast one"
        )
        if loader.has_caught_up:
            message = (
                "only the early steps wait for the data loader, so this is taken for a warm-up: "
                f'if it recurs, give -p "loading={format_time(loader.period)}"'
            )
        waits = job.average(lambda step: step.loading)
        yield make_caveat(message, "W0805", waits / max(job.step_time, outcome.step_time))
    shortest, longest = bound_stalls(job, outcome)
    effect = max(longest - outcome.step_time, outcome.step_time - shortest) / outcome.step_time
    if effect > MIN_EFFECT and not has_unequal_steps(job):
        advice = "add a larger run as --measured" if job.source else "trace two ranks"
        source = "a log" if job.source else "a recording of one worker"
        message = (
            f"{source} cannot show whether slow steps coincide on all workers, so a "
            f"step may take {format_time(shortest)} to {format_time(longest)}: {advice}"
        )
        yield make_caveat(message, "W0806", effect)


def _check_ranks(job: Profile, outcome: Outcome) -> Iterator[Note]:
    """Warn if too few steps or ranks were recorded to predict the slowest worker."""
    workers = outcome.synchronised
    steps = len(job.steps)
    advice = f"record {SAMPLES_PER_MEMBER * workers:,} steps"
    if job.source:  # Each logged step is already the slowest of its workers.
        advice = f"log {SAMPLES_PER_MEMBER * workers // max(1, job.logged_workers):,} single steps"
    if has_timed_variation(job):
        steps = len(job.recording.times)
        advice = f"let spn record time {SAMPLES_PER_MEMBER * workers // job.workers:,} steps"
    supported = max(job.workers, largest_supported_group(count_observed_steps(job)))
    if workers > supported and not has_unequal_steps(job):  # Its interval gives that reason.
        message = (
            f"the wait for the slowest of {workers:,} workers is extrapolated from "
            f"{count(steps, 'step')}, which can miss rare slow steps: {advice}"
        )
        yield make_caveat(message, "W0403", recording_error(job, outcome))
    if len(job.runs) > 1 and len(job.runs) != workers:
        excess = build_workload(job, 1, has_barrier=False).slowdown.max() - 1
        if excess > MIN_EFFECT:
            message = (
                f"one traced rank is {excess:.0%} slower than their average, and one in "
                f"{len(job.runs)} workers is assumed to be like it"
            )
            yield make_caveat(message, "W0807", excess * outcome.efficiency)
    # Waiting in a collective is taken either for its overhead or for a lower bandwidth.
    blocked = job.blocked_time / job.step_time
    if job.schedule and len(job.runs) < job.workers and blocked > MIN_EFFECT:
        message = (
            f"with {len(job.runs)} of {job.workers} ranks traced, waiting for peers cannot be "
            "separated from transfer time: give the traces of all ranks"
        )
        yield make_caveat(message, "W0803", blocked)
