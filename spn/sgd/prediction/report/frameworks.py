"""What the training frameworks call the mechanisms and settings of a plan.

Advice is easier to follow in the terms of the user's own script. For example, an accumulation of 4
is ``gradient_accumulation_steps=4`` in Hugging Face's Trainer and ``accumulate_grad_batches=4`` in
Lightning. ``spn record`` notes the framework. All of them are built on PyTorch, whose spelling is
used wherever their tables have no entry.
"""

import math
from collections.abc import Iterator

from spn.core.immutable import immutable
from spn.core.table import Column, Table
from spn.sgd.mechanism import ZERO_STAGES, Mechanism, Trait, find_mechanism
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.scenario import TrainingPlan
from spn.sgd.model.settings import Values

_MECHANISMS = {
    "PyTorch": {
        "all-reduce": "DistributedDataParallel",
        "zero1": "ZeroRedundancyOptimizer, gradient_as_bucket_view=True",
        "zero2": "fully_shard(reshard_after_forward=False)",
        "fsdp": "fully_shard",
        "hsdp": "ShardingStrategy.HYBRID_SHARD",
        "local-sgd": "PostLocalSGDOptimizer",
        "gpipe": "ScheduleGPipe",
        "1f1b": "Schedule1F1B",
    },
    "Trainer": {
        "zero1": 'deepspeed={"zero_optimization": {"stage": 1}, ...}',
        "all-reduce": "neither fsdp nor deepspeed",
        "zero2": 'fsdp=True, fsdp_config={"reshard_after_forward": False}',
        "fsdp": "fsdp=True",
    },
    "Accelerate": {
        **{name: f"--use_deepspeed --zero_stage {n}" for n, name in ZERO_STAGES.items()},
        "all-reduce": "neither --use_fsdp nor --use_deepspeed",
        "fsdp": "--use_fsdp",
    },
    "Lightning": {
        "all-reduce": 'strategy="ddp"',
        "zero1": 'strategy="deepspeed_stage_1"',
        "zero2": 'strategy="deepspeed_stage_2"',
        "fsdp": 'strategy="fsdp"',
    },
    "DeepSpeed": {
        name: f'"zero_optimization": {{"stage": {n}}}'
        for n, name in {0: "all-reduce", **ZERO_STAGES}.items()
    },
}
# In these templates, {} is the value. An empty template hides that of PyTorch.
_PYTORCH_SETTINGS = {
    "nodes": "torchrun --nnodes={}",
    "processes per node": "torchrun --nproc-per-node={}",
    "micro-batch": "DataLoader(batch_size={})",
    "workers per copy": "init_device_mesh with the shape ({replicas}, {})",
    "bucket (MiB)": "bucket_cap_mb={}",
    "recomputation": "model.gradient_checkpointing_enable()",
}
_SETTINGS = {
    "Trainer": {
        "micro-batch": "per_device_train_batch_size={}",
        "accumulation": "gradient_accumulation_steps={}",
        "bucket (MiB)": "ddp_bucket_cap_mb={}",
    },
    "Accelerate": {
        "nodes": "accelerate launch --num_machines {}",
        "processes per node": "accelerate launch --num_processes {workers}",
        "accumulation": "Accelerator(gradient_accumulation_steps={})",
    },
    "Lightning": {
        "nodes": "num_nodes={}",
        "processes per node": "devices={}",
        "accumulation": "accumulate_grad_batches={}",
    },
    "DeepSpeed": {
        "nodes": "deepspeed --num_nodes {}",
        "processes per node": "deepspeed --num_gpus {}",
        "micro-batch": '"train_micro_batch_size_per_gpu": {}',
        "accumulation": '"gradient_accumulation_steps": {}',
        "workers per copy": "",
        "bucket (MiB)": '"reduce_bucket_size", which counts elements',
    },
}


@immutable()
class Launch:
    """The values with which to start a plan, and how its `framework` spells each."""

    framework: str
    values: dict[str, float | str]
    spellings: dict[str, str]

    def to_table(self) -> Table:
        """Tabulate the settings."""
        columns = Column("setting"), Column("value"), Column(f"in {self.framework}")
        rows = ((name, str(value), self.spellings[name]) for name, value in self.values.items())
        return Table(columns, tuple(rows), "Settings of the plan")


def find_framework(inputs: Inputs, mechanism: Mechanism) -> str:
    """Return the recorded framework, or else one that implements the mechanism as it is modelled."""
    name = str(inputs.recording.facts.get("framework"))
    if name in _MECHANISMS:
        return name
    # ZeroRedundancyOptimizer cannot shard master weights, so it would exceed the estimated memory.
    is_zero1 = mechanism.traits >= {Trait.SHARDED_OPTIMIZER, Trait.BUCKETS}
    return "DeepSpeed" if is_zero1 and inputs.has_master_weights else "PyTorch"


def find_framework_name(inputs: Inputs, mechanism: Mechanism) -> str:
    """Return what the job's framework calls a mechanism, if it provides it."""
    is_tensorflow = bool(inputs.graph)
    if is_tensorflow or Trait.SERVER in mechanism.traits:
        return ""
    names = _MECHANISMS["PyTorch"] | _MECHANISMS[find_framework(inputs, mechanism)]
    if mechanism.is_bundled and mechanism.name in names:  # saves reading the others
        return names[mechanism.name]
    return next(
        (names[name] for name in names if mechanism.is_equivalent(find_mechanism(name))), ""
    )


def describe_launch(inputs: Inputs, plan: TrainingPlan, values: Values) -> Launch:
    """Return the settings of a plan whose net has these parameter `values`."""
    framework = find_framework(inputs, plan.mechanism)
    settings: dict[str, float | str] = {}
    for name, value in _list_settings(inputs, plan, values):
        settings[name] = int(value) if value == int(value) else round(value, 3)
    if inputs.terms.dtype:
        suffix = " with master weights" if inputs.has_master_weights and not inputs.job else ""
        settings["precision"] = f"{inputs.terms.dtype}{suffix}"
    if inputs.terms.recompute:
        settings["recomputation"] = "each layer"
    templates = _PYTORCH_SETTINGS | _SETTINGS.get(framework, {})
    if Trait.BUCKETS in plan.mechanism.traits and min(plan.workers, values["accumulation"]) > 1:
        templates.setdefault("accumulation", "no_sync() in all passes but the last")
    replicas = int(values["workers"] // values.get("shards", 1))
    spellings = {
        name: templates.get(name, "").format(value, workers=plan.workers, replicas=replicas)
        for name, value in settings.items()
    }
    is_sharded = plan.mechanism.traits & {Trait.SHARDED_OPTIMIZER, Trait.PIPELINE}
    settings["sharding"] = plan.mechanism.name if is_sharded else "none"
    spellings["sharding"] = find_framework_name(inputs, plan.mechanism) if plan.workers > 1 else ""
    return Launch(framework, settings, spellings)


def _list_settings(
    inputs: Inputs, plan: TrainingPlan, values: Values
) -> Iterator[tuple[str, float]]:
    yield "nodes", math.ceil(plan.workers / inputs.per_node)
    yield "processes per node", min(plan.workers, inputs.per_node)
    # A pipeline divides the samples of a step among its micro-batches.
    passes = values.get("microbatches", values["accumulation"])
    batch = inputs.batch
    if inputs.job and inputs.job.steps[0].early_updates:  # A GAN's pass can take several batches.
        batch = inputs.recording.facts.get("input_size", batch)
    yield "micro-batch", batch * values["accumulation"] / passes
    yield "accumulation", passes
    if inputs.tensor > 1:
        yield "tensor degree", inputs.tensor
    if "stages" in values:
        yield "pipeline stages", values["stages"]
    if values.get("shards", math.inf) < values["workers"]:
        yield "workers per copy", values["shards"]
    if "bucket" in plan.overrides:
        yield "bucket (MiB)", values["bucket"] / 2**20
