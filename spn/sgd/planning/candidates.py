"""The plans that a search considers, and what is known about them without their nets.

A *candidate* fixes the cluster, the number of devices, the mechanism and its settings. Each must
process the global batch in whole passes: 512 samples in passes of 8 on 16 workers mean an
accumulation of 4. "What is searched" in docs/how-to/plan.md lists the choices.

Simulating all candidates would take too long, so the search prunes them by their memory and by a
lower bound on their step time. The bound consists of the mean computation, the update, and the
transfers that computation cannot hide. Without a trace, it includes the wait for the slowest worker.
A bound
that is too low only costs simulations, but one that is too high can lose the best plan. See
test_search_agrees_with_exhaustive_evaluation in tests/sgd/planning/test_planning.py.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cached_property

lazy from scipy.special import ndtri

from spn.core.errors import ModelError
from spn.core.immutable import immutable
from spn.sgd.empirical import COARSE_LAYERS
from spn.sgd.job.workload import has_other_traffic
from spn.sgd.mechanism import Mechanism, Trait, find_mechanism
from spn.sgd.model.compute import estimate_compute
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.memory import Memory, estimate_memory
from spn.sgd.model.scenario import TrainingPlan, read_values
from spn.sgd.model.settings import Values
from spn.sgd.model.terms import MAX_PASSES, RunLength, measure_length
from spn.sgd.prediction.calibration.basis import Basis
from spn.sgd.prediction.diagnosis.advice import find_bucket_size, list_other_buckets
from spn.sgd.prediction.solving.anchoring import average_steps

# These limits are judgements that keep the search short. A user can give any other value.
MAX_STAGES = 32  # of a pipeline, unless the layers are given
SHARDED_NODES = (1, 2, 4, 8, 16)  # nodes that share one copy of the model in hybrid sharding


@immutable(kw_only=True, slots=False, eq=False)
class Candidate:
    """A plan for one profile on one cluster.

    ``values`` are the main parameters of its net. ``price`` is per second.
    """

    basis: Basis
    cluster: str
    plan: TrainingPlan
    values: Values
    memory: Memory
    length: RunLength
    price: float

    @property
    def hardware(self) -> tuple[str, int]:
        """What is paid for. Among plans on the same hardware, the fastest is also the cheapest."""
        return self.cluster, self.plan.workers

    @property
    def traits(self) -> frozenset[Trait]:
        """The traits of the mechanism."""
        return self.plan.mechanism.traits

    @cached_property
    def crowding(self) -> float:
        """The share of a device that the plan fills, or 0 if there is no doubt that it fits."""
        capacity = self.basis.inputs.capacity
        return 0.0 if self.memory.has_room(capacity) else self.memory.peak / capacity

    def improves_on(self, other: Candidate) -> bool:
        """Return whether `other` differs only in gathering its parameters a second time.

        That is the difference between zero2 and fsdp. If zero2 fits in memory, fsdp cannot be
        faster.
        """
        mechanism = other.plan.mechanism
        if self.values["reshard"] or self.basis is not other.basis or not mechanism.is_standard:
            return False
        return (
            replace(self.plan, mechanism=mechanism) == other.plan
            and self.plan.mechanism.has_net_of(mechanism)
            and self.plan.mechanism.list_changes(mechanism) == {"reshard"}
        )

    @cached_property
    def least_duration(self) -> float:
        """A lower bound on the seconds of the run."""
        anchor = self.basis.anchor
        values = self.values | {"scaling_loss": self.basis.inputs.settings.scaling_loss or 0.0}
        seconds = self._bound_step_time(values)
        if run := anchor.find_run(self.plan):
            nominal = self._bound_step_time(values | anchor.list_nominal(self.basis.calibrated))
            seconds = average_steps(seconds, anchor.extend(run, nominal))
        # Rounding keeps equal bounds equal, so that the simplest plan is tried first.
        return float(f"{self.length.time(seconds):.11g}")

    def _bound_step_time(self, values: Values) -> float:
        mechanism = self.plan.mechanism
        if not (mechanism.is_standard and self.traits >= {Trait.SYNCHRONOUS, Trait.COLLECTIVES}):
            return 0.0  # The reasoning below need not hold for other nets.
        inputs = self.basis.inputs
        passes = values["accumulation"]
        loss = values["scaling_loss"] * inputs.count_doublings(self.plan.workers)
        compute = values["compute"]
        if inputs.job and inputs.job.uses_gpu:  # The host may close its gaps during the transfers.
            compute = max(0.0, compute - inputs.job.average(lambda s: s.idle) / inputs.job.passes)
        work = passes * compute * (1 + loss)
        if inputs.job is None and "step" not in inputs.params:
            # The slowest of n workers is expected beyond the quantile n / (n + 1). Accumulated passes
            # average out, unless each of them waits for sharded parameters.
            replicas = values["workers"] / values.get("stages", 1)
            averaged = 1 if Trait.SHARDED_PARAMETERS in self.traits else passes
            work *= 1 + values["spread"] * ndtri(replicas / (replicas + 1)) / math.sqrt(averaged)
        stages = values.get("stages", 1)
        transfer = self._bound_transfer(values)
        update = values["update"] / stages
        if Trait.SHARDED_OPTIMIZER in self.traits and inputs.job:
            # A traced update shrinks with the shard, at most by this factor.
            update /= values["workers"]
        # The last layer's transfer overlaps nothing, and the others slow the computation.
        last_layer_share = 1 / inputs.get_count("layers", COARSE_LAYERS)
        if inputs.job or inputs.params.keys() & {"parameter_bytes", "gradient_bytes"}:
            last_layer_share = 0.0  # Layers have unequal sizes, so the last may be tiny.
        exposed = transfer * (last_layer_share + (1 - last_layer_share) * values["contention"])
        if Trait.SHARDED_PARAMETERS in self.traits:
            return max(work + passes * exposed, passes * transfer) + update
        if Trait.SHARDED_OPTIMIZER in self.traits:  # Half of the transfer follows the update.
            exposed = (exposed + transfer) / 2
        if Trait.PIPELINE not in self.traits:
            # Either the device or the link is the limit. The link is idle until the last pass.
            return max(work + exposed, (passes - 1) * compute + transfer) + update
        # The bubble is the idle time while the pipeline fills and drains.
        bubble = (stages - 1) * values["compute"] * passes / values["microbatches"]
        if mechanism.own_names & {"chunks", "deferred"}:  # Interleaved and zero-bubble shorten it.
            bubble = 0.0
        # The first stage ends last, and then reduces its gradients.
        busy = (work + bubble) / stages
        if last_layer_share:
            return busy + transfer + update
        return max(busy, transfer) + update

    @staticmethod
    def _bound_transfer(values: Values) -> float:
        """Return the least seconds for which reducing the gradients occupies a link.

        An all-reduce among n members sends 2 (n - 1) / n times the gradients over each link. The
        links within and between nodes work at the same time, so the slower level counts.
        """
        stages = values.get("stages", 1)
        nodes = math.ceil(values["workers"] / values["per_node"])
        replicas = values["workers"] / stages
        spanned_nodes = min(nodes, replicas)
        between = (spanned_nodes - 1) / nodes / values["bandwidth"]
        within = (1 - spanned_nodes / replicas) / stages / values["local_bandwidth"]
        return 2 * values["size"] * values["compression"] * max(between, within)


def choose_mechanisms(inputs: Inputs) -> list[Mechanism]:
    """Return the mechanisms that train the job as it is trained now, the simplest first."""
    job = inputs.job
    names = ["all-reduce", "zero1", "zero2", "fsdp"]
    if inputs.params.keys() & {"activation", "stages"} or (job and job.layout.pipeline > 1):
        names.append("1f1b")
    if job:
        traits = job.traits
        has_size = job.size or inputs.settings.size is not None
        if Trait.SYNCHRONOUS not in traits or has_other_traffic(job) or not has_size:
            # Other mechanisms would train differently, or seem faster because they omit traffic.
            return [job.bundled_mechanism]
        names = list(dict.fromkeys([*names, job.mechanism]))
    fixed = inputs.params.keys() & {"stages", "shards"}
    mechanisms = [find_mechanism(name) for name in names]
    return [m for m in mechanisms if fixed <= m.parameters] or mechanisms


def list_candidates(
    basis: Basis, cluster: str, mechanisms: Sequence[Mechanism], batches: Mapping[int, float]
) -> Iterator[Candidate]:
    """Yield the plans that process the global batch which `batches` has for their workers."""
    inputs = basis.inputs
    defaults = _list_defaults(inputs, mechanisms, min(batches))
    for devices, global_batch in batches.items():
        length = measure_length(inputs.terms, devices, global_batch)
        workers = devices // inputs.tensor
        # A single worker has nothing to share, so all mechanisms are the same.
        distinct = mechanisms[:1] if workers == 1 else mechanisms
        for mechanism in distinct:
            passes = global_batch / inputs.batch / workers
            for settings in _list_settings(inputs, mechanism, workers, passes, defaults[mechanism]):
                if settings["accumulation"] > MAX_PASSES:
                    continue
                values = {**defaults[mechanism], **settings, "workers": workers}
                yield Candidate(
                    basis=basis,
                    cluster=cluster,
                    plan=TrainingPlan(mechanism, devices).with_params(settings),
                    values=values,
                    memory=estimate_memory(inputs, mechanism, values),
                    length=length,
                    # Without a price, the cost is counted in device hours.
                    price=(inputs.terms.price or 1) * devices / 3600,
                )


def _list_defaults(
    inputs: Inputs, mechanisms: Sequence[Mechanism], devices: int
) -> dict[Mechanism, Values]:
    """Return the workload and the network as each mechanism sees them, with an unsharded update."""
    common = read_values(inputs, TrainingPlan(find_mechanism("all-reduce"), devices))
    common["reshard"] = inputs.settings.reshard is not False
    defaults = dict.fromkeys(mechanisms, common)
    for mechanism in mechanisms:
        if changed := mechanism.own_names & common.keys():
            with suppress(ModelError):  # The search reports an invalid plan.
                declared = read_values(inputs, TrainingPlan(mechanism, devices))
                # The weights follow the size, unless they are declared too.
                names = declared.keys() & {*changed, "weights"}
                defaults[mechanism] = common | {name: declared[name] for name in names}
    return defaults


def _list_settings(
    inputs: Inputs, mechanism: Mechanism, workers: int, passes: float, values: Values
) -> Iterator[Values]:
    """Yield the ways in which a mechanism makes so many `passes` for each worker."""
    inputs = inputs.with_defaults(mechanism.presets)
    traits = mechanism.traits
    per_node = int(min(values["per_node"], workers))

    def list_groups(name: str, max_size: int) -> list[int]:
        """Return the group sizes that divide the workers, and either fill nodes or divide one."""
        sizes = [inputs.get_count(name)] if name in inputs.params else range(2, max_size + 1)
        return [n for n in sizes if workers % n == 0 and 0 in (n % per_node, per_node % n)]

    if Trait.PIPELINE in traits:
        for stages in list_groups("stages", inputs.get_count("layers", MAX_STAGES)):
            # The stages share their samples, so one pipeline makes the passes of all its workers.
            if (total := round(passes * stages, 9)).is_integer():
                microbatches = inputs.settings.microbatches or int(total)
                yield {"stages": stages, "accumulation": int(total), "microbatches": microbatches}
        return
    if not round(passes, 9).is_integer():
        return
    base: Values = {"accumulation": round(passes)}
    if Trait.SHARDED_PARAMETERS in traits:
        groups = list_groups("shards", workers)
        if inputs.settings.shards is None:  # A part of a node has no faster links than all of it.
            groups = [n for n in groups if n == workers or (n / per_node) in SHARDED_NODES]
            groups = groups or [1]
        yield from (base | {"shards": shards} for shards in reversed(groups))
        return
    yield base
    # The best bucket depends on when each gradient is ready, which only a trace shows.
    if Trait.BUCKETS in traits and inputs.job and inputs.settings.bucket is None and workers > 1:
        current = find_bucket_size(values)
        for bucket in list_other_buckets(current):
            if min(bucket, current) < values["size"]:  # All that hold the whole model behave alike.
                yield base | {"bucket": bucket}


def add_recomputation(candidates: Sequence[Candidate]) -> Iterator[Candidate]:
    """Yield the candidates with recomputed activations, as far as their speed can be estimated."""
    bases = {}
    for basis in {candidate.basis for candidate in candidates}:
        given = basis.given
        is_open = given.terms.recompute is None and given.terms.estimates_activations
        if is_open and "compute" in given.derived:
            moved = basis.move(estimate_compute(given, adds_recomputation=True))
            bases[basis] = replace(moved, posterior=basis.posterior)
    for candidate in candidates:
        if candidate.basis in bases:
            basis = bases[candidate.basis]
            assert basis.inputs.settings.compute is not None
            values = {**candidate.values, "compute": basis.inputs.settings.compute}
            memory = estimate_memory(basis.inputs, candidate.plan.mechanism, values)
            yield replace(candidate, basis=basis, values=values, memory=memory)
