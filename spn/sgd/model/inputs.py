"""The inputs of a prediction: traces, network benchmarks and the user's parameters.

:class:`Inputs` keeps what was recorded apart from what was given, because the output states the
origin of every value. Its properties combine the two, and a given value always wins. Fits, advice
and searches try other values on copies, which the ``with_`` methods make.

A *pass* is one forward and backward computation on ``batch`` samples. A *replica* is the devices
that share a pass: the tensor degree times the stages of a pipeline. The *global batch* is the
samples of one step, which is the batch times the passes per step times the replicas.
"""

import math
from collections.abc import Mapping
from dataclasses import field, replace
from functools import cached_property
from typing import Any

from spn.core.errors import ModelError, require
from spn.core.files import StrPath
from spn.core.immutable import immutable
from spn.lang.overrides import Params, Setting
from spn.sgd.errors import make_job_error, make_parameter_error
from spn.sgd.hardware.cluster import Cluster, assemble_cluster, parse_quantity, read_cluster
from spn.sgd.hardware.network import Level
from spn.sgd.job.profile import OperationGraph, Profile, Recording
from spn.sgd.mechanism import Mechanism, Trait
from spn.sgd.model.settings import NODES, Settings, Values
from spn.sgd.model.terms import TERMS, Terms
from spn.sgd.reading.read import analyse_records
from spn.sgd.reading.servers import attribute_pauses
from spn.sgd.reading.sources import PARSER_OPTIONS, Records, Sources

ClusterSource = Cluster | StrPath

# A link is reported below this share of its nominal rate. The limit is a judgement: healthy links also
# fall somewhat short of their rate.
SLOW_LINK_LIMIT = 0.5


@immutable(kw_only=True, slots=False, eq=False)
class Inputs:
    """A traced job, if any, with a cluster and given values.

    Attributes
    ----------
    settings, given_terms
        The user's values: parameters of the net, and other facts of the run.
    slow_link : (str, float, float) or None
        The parameter of a link that was measured or fitted at under half its nominal rate, and the
        two rates.
    coarse : bool
        Whether models get only the total time and bytes of a step, and not its operations.
    exact : frozenset of str
        The inputs of which the user is certain.
    timed_workers : int
        The devices of the trace or the run from which ``compute`` is known.
    derived : frozenset of str
        The values that were not given, but follow from a transformer's config.json.
    logged : frozenset of str
        The values that were not given, but follow from what a training log states.
    has_unknown_state : bool
        Whether a log shows less memory than the parameters and their optimizer would take.
    peak_setup : (Mechanism, dict) or None
        The mechanism and the parameter values with which a given peak of memory was measured.
    """

    job: Profile | None = None
    cluster: Cluster = field(default_factory=Cluster)
    settings: Settings = field(default_factory=Settings)
    given_terms: Terms = field(default_factory=Terms)
    slow_link: tuple[str, float, float] | None = None
    coarse: bool = False
    exact: frozenset[str] = frozenset()
    timed_workers: int = 1
    derived: frozenset[str] = frozenset()
    logged: frozenset[str] = frozenset()
    has_unknown_state: bool = False
    peak_setup: tuple[Mechanism, Values] | None = None

    def with_params(self, values: Params) -> Inputs:
        """Return a copy with further given values."""
        return replace(self, settings=self.settings.with_params(values))

    def with_defaults(self, values: Params) -> Inputs:
        """Return a copy with those values that have not been given."""
        return self.with_params({n: v for n, v in values.items() if n not in self.params})

    def with_terms(self, **terms: Any) -> Inputs:
        """Return a copy with further given terms."""
        return replace(self, given_terms=replace(self.given_terms, **terms))

    def with_only(self, values: Params) -> Inputs:
        """Return a copy with these values in place of all given ones."""
        settings = Settings(redefined=self.settings.redefined)
        return replace(self, settings=settings.with_params(values))

    @property
    def params(self) -> Params:
        """The given values, as the models receive them."""
        return self.settings.params

    @property
    def recording(self) -> Recording:
        """What is known about the job besides its trace."""
        return self.job.recording if self.job else Recording()

    @property
    def recorded_device(self) -> str:
        """The name of the GPU from which the time of a pass comes, or "" if none is known."""
        return self.job.device_name if self.job and "compute" not in self.params else ""

    @property
    def per_node(self) -> int:
        """The number of devices in a node."""
        return self.settings.per_node or self.cluster.per_node

    @property
    def tensor(self) -> int:
        """The number of devices that act as one worker."""
        return self.job.layout.tensor if self.job else int(self.given_terms.tensor or 1)

    @property
    def gradient_bytes(self) -> float:
        """The given or else the traced size of all gradients. If unknown, the least valid size."""
        return self.settings.size or self.traced_size or 1.0

    @cached_property
    def terms(self) -> Terms:
        """The given terms of the run, completed by those that ``spn record`` saved."""
        given_terms = self.given_terms
        recorded: dict[str, Any] = {
            name: value
            for name, value in self._list_recorded_terms().items()
            if getattr(given_terms, name) is None
        }
        return replace(given_terms, **recorded) if recorded else given_terms

    def _list_recorded_terms(self) -> dict[str, float | None]:
        """Return the terms that ``spn record`` saved, as far as they apply to this request."""
        recording = self.recording
        given_terms = self.given_terms
        if self.job is None or not recording.facts:
            return {}
        terms = {"batch": recording.batch, "update_memory": recording.sizes.get("temporary_bytes")}
        terms |= {name: recording.facts.get(name) for name in ("recompute", "offload")}
        if recording.tokens and recording.samples:
            terms["sequence"] = recording.tokens / recording.samples
            if given_terms.batch and recording.batch and self.settings.compute is None:
                # The user counts the same tokens as another number of samples.
                terms["sequence"] = recording.tokens / given_terms.batch / self.job.passes
        epoch = recording.facts.get("dataset_size", 0)
        if epoch and given_terms.epochs and not given_terms.tokens:
            terms["samples"] = epoch
        if recording.pause:
            terms["pause"] = recording.pause
            terms["pause_every"] = recording.pause_every
            if recording.pause_epochs and not given_terms.pause_every:
                terms["pause_samples"] = recording.pause_epochs * epoch
        if given_terms.peak_memory is None and self._keeps_recorded_memory(terms.get("sequence")):
            terms["peak_memory"] = recording.sizes.get("peak_memory_bytes") or None
            if self.settings.compute is not None:  # The user may have timed another batch.
                terms["peak_batch"] = recording.batch
        return terms

    def _keeps_recorded_memory(self, recorded_sequence: float | None) -> bool:
        """Return whether the request keeps the model and the activations that were recorded."""
        terms = self.given_terms
        if self.settings.size is not None or self.changes_recompute or terms.fused_loss is not None:
            return False
        # Without a new time of a pass, a given sequence only describes the recorded samples.
        if self.settings.compute is None or recorded_sequence is None:
            return True
        return terms.sequence in (None, recorded_sequence)

    @property
    def changes_recompute(self) -> bool:
        """Whether the request turns recomputation on or off in a recorded job."""
        recorded = bool(self.recording.facts.get("recompute"))
        return self.recording.is_counted and self.given_terms.recompute not in (None, recorded)

    @property
    def batch(self) -> float:
        """The samples of a pass, which every request with a length or a global batch has."""
        batch = self.terms.batch
        assert batch is not None
        return batch

    @property
    def capacity(self) -> float:
        """The bytes of memory on a device; infinite if unknown."""
        recorded = self.recording.sizes.get("capacity_bytes")
        return self.given_terms.memory or self.cluster.memory or recorded or math.inf

    @property
    def has_half_precision(self) -> bool:
        """Whether the parameters and gradients are known to have 16 bits."""
        dtype = self.given_terms.dtype
        return dtype is not None and dtype.bytes == 2

    @property
    def has_master_weights(self) -> bool:
        """Whether an optimizer that was not recorded keeps a 32-bit copy of 16-bit weights."""
        if self.given_terms.dtype is None:
            return bool(self.given_terms.master_weights)
        return self.has_half_precision and self.given_terms.master_weights is not False

    def get_count(self, name: str, default: int = 1) -> int:
        """Return the given or else the traced value of a parameter."""
        traced = self.job.settings if self.job else {}
        return max(1, int(getattr(self.settings, name) or traced.get(name, default)))

    def count_passes(self, mechanism: Mechanism, workers: int, global_batch: float) -> float:
        """Return the passes per step with which `workers` devices process the global batch."""
        replicas = workers / self.tensor
        if Trait.PIPELINE in mechanism.traits:
            replicas /= self.get_count("stages", workers // self.tensor)
        batch = self.batch
        if "batch" in self.params:  # A measured run can have another batch than the prediction.
            batch = parse_quantity(self.params["batch"], "batch", TERMS["batch"])
        return global_batch / (batch * replicas)

    def count_doublings(self, workers: int) -> float:
        """Return how often the timed devices have to double to become `workers` devices."""
        return max(0.0, math.log2(workers / self.timed_workers))

    def count_samples(self, values: Values) -> float:
        """Return the samples per device and step of a net with these parameter values."""
        passes = values.get("accumulation")
        if passes is None or "steps_per_cycle" in values:  # One pass of the net is a recorded step.
            passes = self.job.passes if self.job else 1
        return self.batch * passes / (self.tensor * values.get("stages", 1))

    def specialise(self, mechanism: Mechanism, workers: int) -> Inputs:
        """Add the values that follow from the mechanism and the number of workers, unless given.

        For example, a global batch of 512 with a batch of 8 means 4 passes per step on 16 workers.
        """
        inputs = self.with_defaults(mechanism.presets)
        if inputs.params.get("shards") == NODES:
            inputs = inputs.with_params({"shards": math.ceil(workers / self.per_node)})
            if "colocated" in mechanism.parameters:
                inputs = inputs.with_defaults({"colocated": True})
        values: dict[str, Setting] = {}
        is_hybrid = Trait.SHARDED_PARAMETERS in mechanism.traits and "shards" in mechanism.own_names
        if is_hybrid and inputs.settings.shards is None:
            values |= inputs._find_shards(mechanism, workers // self.tensor)
        if global_batch := self.terms.global_batch:
            passes = max(1, round(inputs.count_passes(mechanism, workers, global_batch)))
            # Setting even the traced accumulation would rule out the recorded schedule.
            if not self.job or passes != self.job.passes:
                values["accumulation"] = passes
            if Trait.PIPELINE in mechanism.traits:
                values["microbatches"] = passes
        elif "compute" in self.derived and Trait.PIPELINE in mechanism.traits:
            # The library's default would divide even a single sample into 8 micro-batches.
            values["microbatches"] = inputs.get_count("accumulation")
        return inputs.with_defaults(values)

    def _find_shards(self, mechanism: Mechanism, workers: int) -> dict[str, int]:
        """Return the traced number of shards, or else that which the mechanism declares.

        Hybrid sharding shards the state within a group of devices, usually a node, and replicates
        it across the groups.
        """
        if self.job and "shards" in self.job.settings:
            return {"shards": min(self.get_count("shards"), workers)}
        nodes = {"per_node": self.group_devices().per_node} if self.per_node > 1 else {}
        try:
            shards = int(mechanism.read_default("shards", workers=workers, **nodes))
        except ModelError:
            return {}  # The table reports that the model is invalid with so many workers.
        if shards == 1 < workers and "per_node" in mechanism.mentions:
            help = "give --cluster, -p per_node=N or -p shards=N"
            raise make_parameter_error(f"{mechanism} shards within a node", help=help)
        return {"shards": shards}

    def group_devices(self) -> Inputs:
        """Return the inputs of a model in which one device stands for its tensor-parallel group.

        The devices of a group in one node send their gradients at the same time, over its link.
        """
        if (sharing := self.groups_per_link) == 1:
            return self
        shared: dict[str, Setting] = {}
        if self.settings.per_node:
            shared["per_node"] = self.per_node // sharing
        if self.settings.bandwidth:
            shared["bandwidth"] = self.settings.bandwidth / sharing
        return replace(self.with_params(shared), cluster=self.cluster.group_devices(self.tensor))

    def may_be_local(self) -> bool:
        """Return whether the network between nodes may have been measured within one."""
        network = self.cluster.network
        if self.job and network and network is self.job.link:
            # A trace does not tell which devices share a machine.
            return self.job.steps[0].on_device
        return bool(network and network.is_local)

    @property
    def groups_per_link(self) -> int:
        """The exchanges that share a node's link: one for each device of a tensor-parallel group."""
        return min(self.tensor, self.per_node)

    @property
    def traced_size(self) -> float | None:
        """The bytes of the gradients, if a recording shows them."""
        return self.job.size if self.job else None

    @property
    def graph(self) -> OperationGraph | None:
        """The dependencies between the operations, if a recording shows them."""
        return self.job.graph if self.job else None


def read_inputs(
    sources: Sources,
    settings: Settings,
    cluster: ClusterSource | None = None,
    job: Profile | None = None,
    *,
    has_server: bool = False,
    **options: Any,
) -> Inputs:
    """Analyse the largest job of the sources, and assemble its cluster.

    ``options`` are those of :func:`spn.read_profile`, and apply unless the `job` has already been
    analysed. `has_server` says whether a parameter server is asked for.
    """
    nominal = None
    if isinstance(cluster, Cluster):
        nominal = replace(cluster, name=cluster.name or "the cluster")
    elif cluster is not None:
        nominal = read_cluster(cluster)
    benchmarks = sources.benchmarks
    largest = sources.jobs[-1] if sources.jobs else None
    if job is None and not isinstance(largest, Records):
        _reject_options(options, has_profile=largest is not None)
    if job is None and largest:
        job = analyse_job(largest, options, settings.size)
        job = attribute_pauses(job, has_server, settings.size)
    per_node = settings.per_node
    # Processes on the CPUs of one host usually stand in for machines.
    if job and job.uses_gpu and not nominal:
        per_node = per_node or _find_node_size(job, benchmarks)
    assembled = assemble_cluster(nominal, job.link if job else None, benchmarks, per_node)
    inputs = Inputs(job=job, cluster=assembled, settings=settings)
    return replace(inputs, slow_link=_find_slow_link(inputs, nominal or Cluster(), benchmarks))


def _find_node_size(job: Profile, benchmarks: tuple[Level, ...]) -> int | None:
    """Return the GPUs of a node. A job that ran on one machine fills it before it takes another."""
    used: int = job.recording.facts.get("local_world_size", 1) * job.process_devices
    spans_machines = used < job.devices
    benchmark_shows_nodes = any(level.per_node > 1 and not level.is_local for level in benchmarks)
    if spans_machines or benchmark_shows_nodes:
        return used if used > 1 else None
    # Only whole tensor-parallel groups can use the machine's other GPUs.
    return max(used, job.machine_devices - job.machine_devices % job.layout.tensor)


def _find_slow_link(
    inputs: Inputs, nominal: Cluster, benchmarks: tuple[Level, ...]
) -> tuple[str, float, float] | None:
    """Find a link that is so far below its nominal rate that the advice reports it as a fault."""
    traced = inputs.job.link if inputs.job else None
    measured = assemble_cluster(None, traced, benchmarks, inputs.per_node)
    rates = nominal.list_rates()
    for prefix, level in measured.levels.items():
        name = f"{prefix}bandwidth"
        rate = getattr(inputs.settings, name) or rates.get(name, 0)
        if level.origin == "measured" and level.bandwidth < SLOW_LINK_LIMIT * rate:
            return name, level.bandwidth, rate
    return None


def _reject_options(options: Mapping[str, Any], *, has_profile: bool) -> None:
    if any(value is not None for value in options.values()):
        help = "give them to spn.read_profile" if has_profile else ""
        raise make_job_error("options for reading a trace need a trace", help=help)


def analyse_job(
    job: Records | Profile, options: Mapping[str, Any], size: float | None = None
) -> Profile:
    """Return the profile of a job, given the user's options and bytes of gradients."""
    if isinstance(job, Profile):
        return job.with_size(size) if size and job.with_size else job
    options = {name: value for name, value in options.items() if name not in PARSER_OPTIONS}
    if (step_time := options.get("step_time")) is not None:
        options["step_time"] = parse_quantity(step_time, "step_time", "time")
        require(options["step_time"] > 0, "step_time", "positive", step_time)
    return analyse_records(job, size=size, **options)
