"""Record a PyTorch training job for `spn predict`, without changing its script.

    python recorder.py -o DIR -- python train.py

This file needs only PyTorch and the standard library, so it can be copied to a cluster. It runs
the command with a copy of itself as `sitecustomize`, which every Python process imports at start-up.
Each process that steps an optimizer writes rankN.pt.trace.json.gz (the profiled steps),
rankN.steps.csv (the time, samples and tokens of unprofiled steps) and rankN.recording.json (sizes,
settings and hardware).
"""

from __future__ import annotations

import argparse
import atexit
import ctypes
import functools
import gc
import gzip
import importlib.util
import itertools
import json
import math
import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import weakref
from collections import defaultdict, deque
from collections.abc import Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

SETTINGS = "SPN_RECORD"  # the environment variable that configures the training processes
FORMAT = 2  # of the files; spn 0.3 wrote no number
WARMUP_STEPS = 5
PROFILED_STEPS = 10
TIMED_STEPS = 10_000
TIMED_BEFORE_PROFILE = 20  # CUDA's tracing library can slow a process even after it has stopped
STEPS_BEFORE_STOP = 45  # with --stop, besides the warm-up and the profile
# The profiler needs about 4 kB for an operator. The other figures are from Llama with AdamW.
MAX_OPERATORS = 70_000
OPERATORS_PER_NODE = 11  # of the autograd graph, in the forward and the backward pass
OPERATORS_PER_UPDATE = 32  # of one tensor
NODES_PER_MODULE = 5
SKIPPED_PASSES = "SkippedPasses#"  # marks where the profile leaves out that many passes
# The driver lists a GPU here even if CUDA_VISIBLE_DEVICES or Slurm hides it from the process.
DRIVER_GPUS = "/proc/driver/nvidia/gpus"
LOCAL_WORLD_SIZES = (
    "LOCAL_WORLD_SIZE",
    "LOCAL_SIZE",
    "OMPI_COMM_WORLD_LOCAL_SIZE",
    "SLURM_NTASKS_PER_NODE",
)


def report(message: str) -> None:
    """Print a message, unless the script has closed stderr."""
    with suppress(OSError, ValueError):
        print(f"spn record: {message}", file=sys.stderr)


@contextmanager
def watch_calls(owner: Any, name: str, before: Any = None, after: Any = None) -> Any:
    """Show the arguments of a function to `before`, and its result and arguments to `after`."""
    original = getattr(owner, name)
    torch = sys.modules["torch"]
    is_compiling = getattr(torch.compiler, "is_compiling", None) or torch._dynamo.is_compiling

    @functools.wraps(original)
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        if before and not is_compiling():
            before(*args, *kwargs.values())
        result = original(*args, **kwargs)
        if after and not is_compiling():
            after(result, *args)
        return result

    setattr(owner, name, wrapper)
    yield
    if getattr(owner, name) is wrapper:  # Otherwise the script has wrapped it again.
        setattr(owner, name, original)


def find_objects() -> dict[str, list[Any]]:
    """Return the live objects of the frameworks by package and base class, as in "torch.Module".

    Searching the heap imports nothing, and leaves no hooks that a checkpoint would have to pickle.
    """
    packages = ("torch", "transformers", "accelerate", "deepspeed", "lightning")

    @functools.cache
    def list_names(kind: type) -> set[str]:
        names = set()
        for base in kind.__mro__:
            package = (
                str(getattr(base, "__module__", "")).partition(".")[0].removeprefix("pytorch_")
            )
            if package in packages:
                names.add(f"{package}.{base.__name__}")
        return names

    found = defaultdict(list)
    for item in gc.get_objects():
        with suppress(TypeError):  # A class need not be hashable.
            for name in list_names(type(item)):  # type: ignore[arg-type]  # as above
                found[name].append(item)
    return found


def read_settings(objects: dict[str, list[Any]]) -> dict[str, Any]:
    """Return what the frameworks declare. One that wraps another comes later, and prevails."""
    settings: dict[str, Any] = {"framework": "PyTorch"}
    switches = (vars(module).get("gradient_checkpointing") for module in objects["torch.Module"])
    if any(switches) or objects["torch.CheckpointWrapper"]:
        settings["recompute"] = True
    for engine in objects["deepspeed.DeepSpeedEngine"]:
        if engine.optimizer:
            settings["framework"] = "DeepSpeed"
            settings["batch_size"] = engine.train_micro_batch_size_per_gpu()
            settings["accumulation"] = engine.gradient_accumulation_steps()
            settings["zero_stage"] = int(engine.zero_optimization_stage())
    if objects["accelerate.Accelerator"]:
        settings["framework"] = "Accelerate"
    for trainer in objects["lightning.Trainer"]:
        if trainer.training:
            settings["framework"] = "Lightning"
            if trainer.strategy.launcher:
                settings["local_world_size"] = trainer.num_devices
    for trainer in objects["transformers.Trainer"]:
        if trainer.is_in_train:
            settings["framework"] = "Trainer"
            settings["batch_size"] = trainer._train_batch_size  # follows auto_find_batch_size
            settings["accumulation"] = trainer.args.gradient_accumulation_steps
    return settings


def describe_hardware(torch: Any, device: Any) -> dict[str, Any]:
    """Return the host and the device."""
    facts = {"host": socket.gethostname(), "device": device.type}
    for name in reversed(LOCAL_WORLD_SIZES):
        if os.environ.get(name, "").isdecimal():
            facts["local_world_size"] = int(os.environ[name])
    if device.type == "cuda":
        properties = torch.cuda.get_device_properties(device)
        facts["device_name"] = properties.name
        facts["capacity_bytes"] = properties.total_memory
        with suppress(AttributeError):  # before PyTorch 2.9
            # The clock is in kHz, and each cycle has two transfers.
            facts["memory_bandwidth"] = (
                250 * properties.memory_clock_rate * properties.memory_bus_width
            )
        facts["machine_devices"] = torch.cuda.device_count()
        with suppress(OSError):
            facts["machine_devices"] = max(facts["machine_devices"], len(os.listdir(DRIVER_GPUS)))
    return facts


def get_shard(tensor: Any) -> Any:
    """Return the part of a tensor that this device holds."""
    return getattr(tensor, "_local_tensor", tensor)


def count_bytes(tensors: Any) -> int:
    """Return the bytes that tensors take on this device, counting shared ones once."""
    return sum(get_shard(tensor).numel() * tensor.element_size() for tensor in set(tensors))


class Weights:
    """The parameters of a job, by their use.

    Sizes are those before ZeRO or FSDP shards them, since a prediction can shard them differently.
    Under tensor parallelism, they are this device's part.
    """

    def __init__(self, torch: Any, objects: dict[str, list[Any]], optimized: set[Any]) -> None:
        self.torch = torch
        self.optimized = optimized
        self.modules = [m for m in objects["torch.Module"] if "_parameters" in vars(m)]
        self.all = {p for module in self.modules for p in module._parameters.values()} - {None}
        self.all = {p for p in self.all if not torch.nn.parameter.is_lazy(p) and not p.is_meta}
        self.masters: set[Any] = set()
        self.trained = optimized
        # The optimizer may have copies of the parameters, as in DeepSpeed.
        if self.all.isdisjoint(optimized):
            engines = [e for e in objects["deepspeed.DeepSpeedEngine"] if e.optimizer]
            candidates = {p for engine in engines for p in engine.parameters()} or self.all
            if originals := {p for p in candidates if p.requires_grad}:
                self.masters = optimized
                self.trained = originals
        self.sharded = {p for module in objects["torch.FSDPModule"] for p in module.parameters()}
        self.lengths = {}
        for wrapper in objects["torch.FullyShardedDataParallel"]:
            if (flat := wrapper._flat_param) is not None:
                self.lengths[flat] = sum(flat._numels)
                # Without use_orig_params, there are lengths but no parameters.
                self.lengths.update(zip(flat._params or (), flat._numels))  # noqa: B905

    def count_elements(self, parameter: Any) -> int:
        """Return the numbers in a parameter before sharding."""
        whole: int = self.lengths.get(parameter, getattr(parameter, "ds_numel", parameter.numel()))
        placements = enumerate(getattr(parameter, "placements", ()))
        degrees = [parameter.device_mesh.size(i) for i, p in placements if not p.is_replicate()]
        if parameter in self.sharded:
            degrees = degrees[1:]  # FSDP's dimension of the mesh comes first.
        return int(whole // math.prod(degrees))

    def is_trained(self, module: Any) -> bool:
        """Return whether a module contains a trained parameter."""
        return not self.trained.isdisjoint(module.parameters())

    def list_models(self) -> list[Any]:
        """Return the modules that contain all trained parameters."""
        return [m for m in self.modules if self.trained <= set(m.parameters())]

    def find_frozen(self, called: set[int] | None) -> set[Any]:
        """Return the untrained parameters of the trained model, given the modules that ran.

        A moving average is either outside the model, or a part of which nothing runs.
        """
        used = set()
        for module in self.modules:
            if not self.is_trained(module):
                continue
            used.update(module.parameters(recurse=False))
            for child in module.children():
                parts = set(map(id, child.modules()))
                # Attention uses the weights of a layer without calling it.
                has_run = called is None or len(parts) == 1 or parts & called
                if has_run and not self.is_trained(child):
                    used.update(child.parameters())
        return (used & self.all) - self.trained

    def count_whole_bytes(self, parameters: Any) -> int:
        """Return the bytes of parameters before sharding."""
        return sum(self.count_elements(p) * p.element_size() for p in parameters)

    def list_blocks(self, frozen: set[Any]) -> list[dict[str, int]]:
        """Return the sizes of the model's repeated parts, such as a transformer's layers.

        Among the modules in lists, these are the ones whose class holds the most parameters.
        """
        used = self.trained | frozen
        lists = self.torch.nn.ModuleList, self.torch.nn.Sequential
        modules = max((list(model.modules()) for model in self.list_models()), key=len, default=[])
        by_class = defaultdict(list)
        for child in (c for m in modules if isinstance(m, lists) for c in m.children()):
            # A list within a list is a stage, which holds blocks.
            is_stage = type(child) in lists and len(set(map(type, child))) == 1
            if not is_stage and (parameters := used.intersection(child.parameters())):
                by_class[type(child).__name__].append(parameters)
        # Blocks that share parameters or contain each other cannot be sharded separately.
        repeated = [b for b in by_class.values() if sum(map(len, b)) == len(set().union(*b))]
        repeated = [blocks for blocks in repeated if len(blocks) > 1]
        return [
            {
                "trainable_bytes": self.count_whole_bytes(block & self.trained),
                "frozen_bytes": self.count_whole_bytes(block & frozen),
            }
            for block in max(
                repeated, key=lambda b: sum(map(self.count_whole_bytes, b)), default=[]
            )
        ]

    def is_offloaded(self, device: Any) -> bool:
        """Return whether most of the trained parameters are kept outside the device."""
        elements: dict[bool, int] = defaultdict(int)
        for parameter in self.trained:
            held = get_shard(getattr(parameter, "ds_tensor", parameter))  # ZeRO-3 leaves a stub.
            elements[held.device.type != device.type] += self.count_elements(parameter)
        return elements[True] > elements[False]

    def measure(self, optimizers: Any, called: set[int] | None, device: Any) -> dict[str, Any]:
        """Return the bytes of each kind of state, and of the blocks."""
        frozen = self.find_frozen(called)
        others = self.all - self.trained - frozen
        states = {p: state for optimizer in optimizers for p, state in optimizer.state.items()}
        tensors = self.torch.utils._pytree.tree_flatten(list(states.values()))[0]
        tensors = [*filter(self.torch.is_tensor, tensors), *self.masters]
        held = count_bytes(t for t in tensors if t.device.type == device.type)
        updated = (self.optimized & states.keys()) | self.masters
        per_element = held / max(1, sum(get_shard(p).numel() for p in updated))
        sizes = {
            "trainable_bytes": self.count_whole_bytes(self.trained),
            "frozen_bytes": self.count_whole_bytes(frozen),
            "other_bytes": count_bytes(p for p in others if p.device.type == device.type),
            "optimizer_bytes": round(per_element * sum(map(self.count_elements, self.trained))),
            "blocks": self.list_blocks(frozen),
            "offload": self.is_offloaded(device),
        }
        if not self.masters and all(optimizer.defaults.get("fused") for optimizer in optimizers):
            sizes["temporary_bytes"] = 0
        return sizes


def find_tensor(torch: Any, batch: Any) -> Any:
    """Return the token ids of a batch or else its first tensor, if it has one."""
    if torch.is_tensor(batch):
        return batch if batch.ndim else None
    if isinstance(batch, Mapping):
        batch = [batch.get("input_ids"), *batch.values()]
    if not isinstance(batch, (list, tuple)):
        return None
    for item in batch:
        if (tensor := find_tensor(torch, item)) is not None:
            return tensor
    return None


def measure_batch(torch: Any, batch: Any) -> tuple[int, int]:
    """Return the samples and tokens of a batch, or 0 for either. Tokens are a matrix of integers."""
    tensor = find_tensor(torch, batch)
    if tensor is None:
        return 0, 0
    has_tokens = tensor.ndim == 2 and tensor.dtype in (torch.int32, torch.int64)
    return tensor.size(0), tensor.numel() if has_tokens else 0


class SampleCounter:
    """Counts the samples and tokens of each step, as they leave a DataLoader.

    Only a data set that the previous step used too is counted, which leaves out evaluation. A step
    without one is taken to consume what entered the model in one step of the warm-up.
    """

    def __init__(self, torch: Any) -> None:
        self.torch = torch
        self.trusts_loaders = True
        self.requested: Any = weakref.WeakKeyDictionary()  # batch sizes that an iterator owes
        self.batches: list[tuple[Any, int, int]] = []  # data set, samples and tokens
        self.previous: set[int] = set()
        self.dataset_size = 0
        self.inputs: list[tuple[int, int]] = []  # samples and tokens of each pass
        self.called: set[int] = set()
        self.entry: int | None = None  # the first module of a step
        self.awaits_input = True
        self.has_updated = False

    def note_indices(self, indices: Any, iterator: Any) -> None:
        """Note the size of a batch, which its tensors need not show after packing."""
        with suppress(Exception):
            if iterator._auto_collation:
                self.requested.setdefault(iterator, deque()).append(len(indices))

    def note_batch(self, batch: Any, iterator: Any) -> None:
        """Count a batch. This can run in any thread, and must not fail."""
        with suppress(Exception):
            samples, tokens = measure_batch(self.torch, batch)
            if self.requested.get(iterator):
                samples = self.requested[iterator].popleft()
            if self.trusts_loaders and self.torch.is_grad_enabled():
                self.batches.append((iterator._dataset, samples, tokens))

    def note_call(self, module: Any, *inputs: Any) -> None:
        """Count the input of a pass, unless that begins elsewhere or follows an update, as in a GAN."""
        self.called.add(id(module))
        if self.has_updated or not self.torch.is_grad_enabled():
            return
        with suppress(Exception):
            samples, tokens = measure_batch(self.torch, inputs)
            if self.awaits_input and samples and self.torch._C._current_graph_task_id() < 0:
                self.awaits_input = False
                self.entry = self.entry or id(module)
                if self.entry == id(module):
                    self.inputs.append((samples, tokens))
            # Recurrent layers and attention declare that the first dimension is the sequence.
            is_sequence_first = vars(module).get("batch_first") is False and inputs[0].ndim == 3
            if is_sequence_first and samples == self.inputs[-1][0]:
                self.inputs[-1] = inputs[0].size(1), self.inputs[-1][1]

    def end_step(self) -> tuple[int, int]:
        """Return the samples and tokens since the last call; 0 stands for unknown."""
        batches = self.batches
        self.batches = []
        counted = [batch for batch in batches if id(batch[0]) in self.previous]
        self.previous = {id(dataset) for dataset, _, _ in batches}
        self.awaits_input = True
        self.has_updated = False
        # The length of a stream may be that of one rank's part.
        if counted and not isinstance(counted[0][0], self.torch.utils.data.IterableDataset):
            with suppress(Exception):
                self.dataset_size = self.dataset_size or len(counted[0][0])
        counts = [batch[1:] for batch in counted if batch[1]] or self.inputs
        return sum(samples for samples, _ in counts), sum(tokens for _, tokens in counts)


class StepTimer:
    """Times steps without waiting for the device.

    The host can be several steps ahead of a GPU, so its clock does not show when they end. CUDA
    events are queued behind the kernels instead, and read once the device has passed them.
    """

    def __init__(self, cuda: Any, device: Any) -> None:
        self.cuda = cuda
        self.device = device
        self.pending: deque[Any] = deque()

    def now(self) -> Any:
        """Return a timestamp for the end of the work that has been launched."""
        if self.device.type != "cuda":
            return time.perf_counter()
        event = self.cuda.Event(enable_timing=True)
        event.record(self.cuda.current_stream(self.device))
        return event

    def add_step(self, start: Any, label: str) -> None:
        """Add a step that lasts from a timestamp until now."""
        self.pending.append((start, self.now(), label))

    def collect(self) -> list[tuple[float, str]]:
        """Return the seconds and labels of the steps that have finished since the last call."""
        steps = []
        while self.pending:
            start, end, label = self.pending[0]
            if self.device.type != "cuda":
                steps.append((end - start, label))
            elif end.query():
                steps.append((start.elapsed_time(end) / 1000, label))
            else:
                break
            self.pending.popleft()
        return steps


def limit_profile(nodes: list[int], tensors: int, steps: int, may_skip: bool) -> tuple[int, int]:
    """Return how many steps to profile, and how many passes of each to leave out.

    `nodes` counts the autograd nodes of each pass, and `tensors` the trained parameters. Passes are
    left out only if they are alike, so that the first can stand for them.
    """

    def count_steps(passes: list[int]) -> int:
        operators = OPERATORS_PER_NODE * sum(passes) + OPERATORS_PER_UPDATE * tensors
        return min(steps, MAX_OPERATORS // max(1, operators))

    are_alike = len(nodes) > 2 and max(nodes[1:]) < 2 * min(nodes[1:])
    if may_skip and are_alike and count_steps(nodes) < steps:
        return max(1, count_steps(nodes[-2:])), len(nodes) - 2
    return max(1, count_steps(nodes)), 0


class StepProfiler:
    """Profiles steps, without their evaluations and their middle passes.

    With 16 passes of which 14 are skipped, the profile has no operators from the start of the
    second backward pass to the start of the last.
    """

    def __init__(self, torch: Any, steps: int, skipped: int) -> None:
        self.torch = torch
        self.steps = steps
        self.skipped = skipped
        self.complete = 0
        self.mark: Any = None
        self.profiler = torch.profiler.profile(record_shapes=True)
        self.profiler.start()
        self.collect(False)  # The first step under the profiler is slow.

    def collect(self, is_wanted: bool) -> None:
        """Turn the recording of operators on or off. Outside a marked step, it stays off."""
        self.torch.autograd._enable_record_function(is_wanted and self.mark is not None)

    def begin_backward(self, number: int) -> None:
        """Decide whether to record the pass with this number, counted from 1."""
        if self.skipped and number == 2:
            with self.torch.profiler.record_function(f"{SKIPPED_PASSES}{self.skipped}"):
                pass
        self.collect(not 2 <= number < 2 + self.skipped)

    def advance(self, passes: int) -> bool:
        """End a step that had so many passes, and return whether the next is profiled."""
        if self.mark:
            self._close_mark()
            if self.skipped and passes != self.skipped + 2:  # as at the end of an epoch
                return False
            self.complete += 1
        if self.complete == self.steps:
            return False
        self.mark = self.torch.profiler.record_function(f"RecordedStep#{self.complete}")
        self.collect(True)
        self.mark.__enter__()
        return True

    def _close_mark(self) -> None:
        self.torch.autograd._enable_record_function(True)
        if self.mark:
            self.mark.__exit__(None, None, None)
            self.mark = None

    def stop(self, path: Path) -> None:
        """Write the complete steps, if any, and give the profiler's memory back."""
        self._close_mark()
        self.profiler.stop()
        if self.complete:
            self._save(path)
        del self.profiler
        gc.collect()
        with suppress(AttributeError, OSError, TypeError):  # Only glibc has this, and needs it.
            ctypes.CDLL(None).malloc_trim(0)

    def _save(self, path: Path) -> None:
        """Write a trace whose only step marks are those of our complete steps."""
        unfinished = f'"RecordedStep#{self.complete}"'.encode()
        with tempfile.TemporaryDirectory(prefix=".", dir=path.parent) as scratch:
            raw = Path(scratch, "trace.json")
            packed = Path(scratch, "trace.json.gz")
            self.profiler.export_chrome_trace(str(raw))
            with raw.open("rb") as source, gzip.open(packed, "wb", compresslevel=3) as target:
                while text := b"".join(source.readlines(1 << 20)):
                    text = text.replace(b'"ProfilerStep#', b'"ScriptMark#')
                    text = text.replace(unfinished, b'"Unfinished"')
                    target.write(text.replace(b'"RecordedStep#', b'"ProfilerStep#'))
            packed.replace(path)


class Recorder:
    """Records one process.

    An update is a call of one optimizer for one set of parameters. A step can have several, as in a
    GAN or for DeepSpeed's parameter groups, and ends with the one that appeared last.
    """

    def __init__(self, torch: Any, folder: str, warmup: int, steps: int, stop: bool) -> None:
        self.torch = torch
        self.folder = Path(folder)
        self.warmup = warmup
        self.steps_to_profile = steps
        self.steps_to_skip = warmup
        self.last_step = warmup + steps + STEPS_BEFORE_STOP if stop else math.inf
        self.steps = self.timed = self.profiled = 0
        self.depth = 0  # of optimizers that call each other, as ZeroRedundancyOptimizer does
        self.pid: int | None = None  # set by the first step, so launchers and loaders have none
        self.is_finished = self.is_busy = self.script_is_profiling = False
        self.optimizers: weakref.WeakSet[Any] = weakref.WeakSet()
        self.updates: list[tuple[int, ...]] = []  # in order of appearance
        self.trainable: Any = weakref.WeakValueDictionary()  # parameters by id
        self.models: set[int] = set()  # ids of the modules that contain all of them
        self.may_skip = True  # False for GANs and pipelines, whose passes differ
        self.is_reentrant = False
        self.nodes = [0]  # autograd's count of nodes when the step and each backward pass began
        self.counter = SampleCounter(torch)
        self.facts: dict[str, Any] = {}
        self.gpus: set[Any] = set()  # those that hold parameters
        self.peaks: dict[str, int] = {}  # bytes on the fullest of them
        self.started: Any = None
        self.profiler: StepProfiler | None = None
        self.hooks = ExitStack()
        self.module_hooks = ExitStack()  # These cost time, so no timed step has them.
        self.watched: Any = None  # the class of modules whose inputs are being counted

    def install(self) -> None:
        """Observe all optimizers, and the profilers that the script starts."""
        # The public hooks run inside the optimizer's profiler range, where a step cannot end.
        base = self.torch.optim.Optimizer
        add_hooks = base.profile_hook_step
        base.profile_hook_step = staticmethod(lambda step: self._wrap_step(add_hooks(step)))
        self._watch_profiler("_prepare_profiler", is_active=True)
        self._watch_profiler("_enable_profiler", is_active=True)
        self._watch_profiler("_disable_profiler", is_active=False)

    def guard(self, action: Any, *args: Any) -> None:
        """Run a part of the recorder. A failure ends the recording, but not the training."""
        if self.is_finished or self.is_busy or self.pid not in (None, os.getpid()):
            return
        self.is_busy = True
        try:
            action(*args)
        except Exception as error:
            report(f"recording stopped, training continues: {error}")
            with suppress(Exception):
                self._finish()
        finally:
            self.is_busy = False

    def _wrap_step(self, step: Any) -> Any:
        guard = self.torch.compiler.disable(self.guard)

        @functools.wraps(step)
        def wrapper(optimizer: Any, *args: Any, **kwargs: Any) -> Any:
            guard(self._collect, True)  # Lightning runs the last pass inside this call.
            self.depth += 1
            try:
                result = step(optimizer, *args, **kwargs)
            finally:
                self.depth -= 1
            guard(self._observe_optimizer, optimizer)
            return result

        return wrapper

    def _protect(self, action: Any) -> Any:
        """Return an observer that neither fails nor is compiled."""
        return self.torch.compiler.disable(lambda *args: self.guard(action, *args))

    def _watch_profiler(self, name: str, is_active: bool) -> None:
        module = self.torch.autograd.profiler
        original = getattr(module, name)

        def wrapper(*args: Any, **kwargs: Any) -> Any:
            self.guard(self._yield_to_script, is_active)
            return original(*args, **kwargs)

        setattr(module, name, wrapper)

    def _yield_to_script(self, is_active: bool) -> None:
        """Give way to the script's profiler, since a process can run only one."""
        self._stop_profiler()
        self.script_is_profiling = is_active
        self.steps_to_skip = self.warmup

    def _collect(self, is_wanted: bool) -> None:
        if self.profiler:
            self.profiler.collect(is_wanted)

    def _observe_mode(self, module: Any, is_training: bool = True) -> None:
        is_first_pass = len(self.nodes) == 1
        if is_first_pass and id(module) in self.models:
            self._collect(is_training)

    def _observe_backward(self, *_: Any) -> None:
        if self.torch._C._current_graph_task_id() >= 0:  # A checkpoint has a pass of its own.
            self.is_reentrant = True
            return
        if self.counter.has_updated:
            self.may_skip = False
        self.counter.awaits_input = True
        self.nodes.append(self.torch.autograd._get_sequence_nr())
        if self.profiler:
            self.profiler.begin_backward(len(self.nodes) - 1)

    def _observe_optimizer(self, optimizer: Any) -> None:
        cuda = self.torch.cuda
        if cuda.is_initialized() and cuda.is_current_stream_capturing():
            raise RuntimeError("the optimizer is part of a CUDA graph")
        if self.torch._C._current_graph_task_id() >= 0:
            raise RuntimeError("the optimizer runs inside the backward pass")
        # Checked now, because a GAN freezes each network during the other's update.
        trained = [
            p for group in optimizer.param_groups for p in group["params"] if p.requires_grad
        ]
        if not trained:
            return
        if self.pid is None:
            self._begin(trained[0].device)
        update = id(optimizer), id(trained[0]), len(trained)
        if update not in self.updates:
            self.updates.append(update)
            self._start_again(optimizer, trained)
        self.counter.has_updated = True
        if update == self.updates[-1] and not self.depth:
            self._end_step()

    def _start_again(self, optimizer: Any, trained: list[Any]) -> None:
        """Drop the earlier steps, since they lacked this update."""
        if self.profiler or self.profiled:
            self.facts["next_phase"] = self.steps
            raise RuntimeError(
                "another phase of training began, with a new optimizer or other parameters"
            )
        self.optimizers.add(optimizer)
        self.trainable.update({id(p): p for p in trained})
        self.module_hooks.close()
        self.watched = None
        self.facts.clear()
        self.steps = self.timed = 0
        self.steps_to_skip = self.warmup
        self.timer.pending.clear()
        self.table.seek(0)
        self.table.truncate()
        self.table.write("duration_s,world_size,step,samples,tokens\n")

    def _begin(self, device: Any) -> None:
        torch = self.torch
        self.pid = os.getpid()
        self.rank = 0
        self.world_size = 1
        if torch.distributed.is_available() and torch.distributed.is_initialized():
            self.rank = torch.distributed.get_rank()
            self.world_size = torch.distributed.get_world_size()
        if device.type == "cpu" and torch.cuda.is_initialized() and torch.cuda.memory_allocated():
            # The optimizer is offloaded.
            device = torch.device("cuda", torch.cuda.current_device())
        # Line buffering keeps the steps of a process that is killed.
        self.table = self._path("steps.csv").open("x", buffering=1)
        self.timer = StepTimer(torch.cuda, device)
        atexit.register(self.guard, self._finish)
        iterator = torch.utils.data.dataloader._BaseDataLoaderIter
        for hook in (
            watch_calls(torch.autograd, "backward", self._protect(self._observe_backward)),
            watch_calls(iterator, "_next_index", after=self.counter.note_indices),
            watch_calls(iterator, "__next__", after=self.counter.note_batch),
        ):
            self.hooks.enter_context(hook)
        if device.type == "cuda":
            self.gpus.add(device)
            self._watch_peak_resets()

    def _watch_peak_resets(self) -> None:
        """Read the peak memory before the script resets it, as torchtitan does whenever it logs."""
        # The private functions also catch aliases, and names that the script has already imported.
        for owner, name in (
            (self.torch.cuda, "reset_peak_memory_stats"),
            (self.torch._C, "_cuda_resetPeakMemoryStats"),
            (self.torch._C, "_accelerator_resetPeakStats"),
        ):
            if hasattr(owner, name):
                self.hooks.enter_context(watch_calls(owner, name, self._protect(self._read_peaks)))

    def _read_peaks(self, *_: Any) -> None:
        for key, read_peak in (
            ("peak_memory_bytes", self.torch.cuda.max_memory_allocated),
            ("reserved_bytes", self.torch.cuda.max_memory_reserved),
        ):
            for gpu in self.gpus:
                self.peaks[key] = max(self.peaks.get(key, 0), read_peak(gpu))

    def _forget_peaks(self) -> None:
        for gpu in self.gpus:
            self.torch.cuda.reset_peak_memory_stats(gpu)
        self.peaks.clear()

    def _path(self, suffix: str) -> Path:
        return self.folder / f"rank{self.rank}.{suffix}"

    def _end_step(self) -> None:
        self.steps += 1
        samples, tokens = self.counter.end_step()
        if not self.facts:
            self._inspect_job()
        elif self.script_is_profiling:
            pass
        elif self.profiler:
            if not self.profiler.advance(passes=len(self.nodes) - 1):
                self._stop_profiler()
        elif self.steps_to_skip > 0:
            self.steps_to_skip -= 1
        else:
            self._time_step(f"{self.world_size},{self.steps},{samples},{tokens}")
        if self.profiled and self.steps >= self.last_step:
            self._finish()
            if self.rank == 0:
                report("ending the job, as --stop asks")
            sys.exit(0)  # All ranks get here in the same step.
        self.nodes = [self.torch.autograd._get_sequence_nr()]
        self.started = self.timer.now()

    def _time_step(self, cells: str) -> None:
        self.timer.add_step(self.started, cells)
        self.timed += 1
        if self.timed == 1:
            # The warm-up has peaks of its own, as when cuDNN tries algorithms in the free memory.
            self._forget_peaks()
        self._save_times()
        if self.timed >= TIMED_STEPS:
            self._finish()
        elif self.timed >= TIMED_BEFORE_PROFILE and not self.profiled:
            self._start_profiler()

    def _inspect_job(self) -> None:
        """Watch the modules for one step of the warm-up, and then measure the job."""
        torch = self.torch
        self.steps_to_skip -= 1
        if self.watched is None:
            # A change to all modules would make torch.compile start again.
            is_compiled = torch._dynamo.utils.counters.get("stats")
            self.watched = torch._dynamo.OptimizedModule if is_compiled else torch.nn.Module
            self.counter.inputs = []
            self.counter.entry = None
            self.module_hooks.enter_context(
                watch_calls(self.watched, "__call__", self.counter.note_call)
            )
            return
        self.module_hooks.close()
        objects = find_objects()
        weights = Weights(torch, objects, set(self.trainable.values()))
        wrappers = objects["torch.DataParallel"]
        replicas = max([1, *(len(w.device_ids) for w in wrappers if weights.is_trained(w))])
        # DataParallel calls copies of the modules, so the originals seem never to run.
        sees_calls = self.watched is torch.nn.Module and replicas == 1
        called = self.counter.called if sees_calls else None
        self.facts = weights.measure(self.optimizers, called, self.timer.device)
        self.gpus.update(p.device for p in weights.all if p.is_cuda)
        # Under torchrun, weights on another GPU are on that of another rank.
        if self.world_size == 1 and (devices := max(replicas, len(self.gpus))) > 1:
            self.facts.update(process_devices=devices, process_replicas=replicas)
        self.facts.update(read_settings(objects))
        if self.counter.inputs:
            self.facts["input_size"] = self.counter.inputs[0][0]
        self.models = set(map(id, weights.list_models()))
        if objects["torch._PipelineStageBase"] or objects["deepspeed.PipelineEngine"]:
            self.may_skip = False
            # Several micro-batches enter before the first backward pass.
            self.counter.inputs = self.counter.inputs[:1] * (len(self.nodes) - 1)
        # With a dispatcher, rank 0 loads the batches of all ranks.
        self.counter.trusts_loaders = not objects["accelerate.DataLoaderDispatcher"]
        self._save_facts()

    def _start_profiler(self) -> None:
        self.facts["steps_before_profile"] = self.timed
        nodes = [self.nodes[i] - self.nodes[i - 1] for i in range(1, len(self.nodes))]
        if self.is_reentrant:  # Such checkpoints build their graphs during the backward pass.
            nodes = [max(count, NODES_PER_MODULE * len(self.counter.called)) for count in nodes]
        limits = limit_profile(nodes, len(self.trainable), self.steps_to_profile, self.may_skip)
        self.profiler = StepProfiler(self.torch, *limits)
        self.facts["skipped_passes"] = self.profiler.skipped
        observe = self._protect(self._observe_mode)
        self.module_hooks.enter_context(watch_calls(self.torch.nn.Module, "train", observe))

    def _stop_profiler(self) -> None:
        profiler = self.profiler
        self.profiler = None
        if profiler is None:
            return
        self.module_hooks.close()
        profiler.stop(self._path("pt.trace.json.gz"))
        self.profiled = profiler.complete
        self.steps_to_skip = WARMUP_STEPS  # Data loaders get ahead while the trace is written.
        self._save_facts()
        goes_on = self.last_step == math.inf and not self.is_finished
        if self.rank == 0 and self.profiled and goes_on:
            report(
                "wrote the trace. Steps are still being timed, to catch evaluations and checkpoints. "
                "Press Ctrl-C to end the job, or use --stop next time"
            )
            # Detaching CUPTI can crash a job that uses CUDA graphs or starts another profiler
            # (PyTorch's issue 144455, Kineto's pull request 1169), so that is the user's choice.
            if self.gpus and os.environ.get("TEARDOWN_CUPTI") != "1":
                report(
                    "CUDA's tracing library CUPTI can stay attached and slow the rest of this run "
                    "if its host limits it. For a long run, restart without the recorder, or set "
                    "TEARDOWN_CUPTI=1, which can crash with CUDA graphs or a second profiler"
                )

    def _save_times(self) -> None:
        for seconds, cells in self.timer.collect():
            self.table.write(f"{seconds:.7f},{cells}\n")

    def _save_facts(self) -> None:
        facts = {"format": FORMAT, **describe_hardware(self.torch, self.timer.device), **self.facts}
        self._read_peaks()
        facts.update(self.peaks)
        if self.world_size == 1:
            facts["local_world_size"] = 1
        if self.counter.dataset_size:
            facts["dataset_size"] = self.counter.dataset_size
        self._path("recording.json").write_text(json.dumps(facts, indent=2) + "\n")

    def _finish(self) -> None:
        self.is_finished = True
        self.hooks.close()
        self.module_hooks.close()
        self._stop_profiler()
        self._save_times()
        self._save_facts()
        self.table.close()
        if self.rank == 0:
            report(f"recorded {self.profiled} profiled and {self.timed} unprofiled steps")


class TorchFinder:
    """Installs the recorder when the script imports PyTorch, which it may first configure."""

    def __init__(self, settings: dict[str, Any]) -> None:
        self.settings = settings
        self.is_searching = False

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> Any:
        """Return the usual specification of torch, with a loader that also starts recording."""
        if name != "torch" or self.is_searching:
            return None
        self.is_searching = True
        spec: Any = importlib.util.find_spec(name)
        self.is_searching = False
        if spec and spec.loader:
            spec.loader.exec_module = functools.partial(self._load, spec.loader.exec_module)
        return spec

    def _load(self, execute: Any, torch: Any) -> None:
        execute(torch)
        if not hasattr(torch, "compiler"):
            report("recording needs PyTorch 2.1 or later")
            return
        recorder = Recorder(torch, **self.settings)
        recorder.guard(recorder.install)


def customize_site() -> None:
    """Wait for PyTorch, and run the sitecustomize module that this one hides."""
    if SETTINGS in os.environ:
        sys.meta_path.insert(0, TorchFinder(json.loads(os.environ[SETTINGS])))
    sys.path.remove(os.path.dirname(__file__))
    this_module = sys.modules.pop("sitecustomize")
    if importlib.util.find_spec("sitecustomize"):
        importlib.import_module("sitecustomize")
    else:
        sys.modules["sitecustomize"] = this_module


def run_command(command: list[str], environment: dict[str, str]) -> int:
    """Run a command, pass on a scheduler's signals, and return the exit code as a shell does."""
    # Left to itself, Windows would take python.exe from outside the virtual environment.
    program = shutil.which(command[0]) or command[0]
    try:
        child = subprocess.Popen([program, *command[1:]], env=environment, close_fds=False)
    except OSError as error:
        error.filename = program  # Windows leaves it out.
        raise
    # The terminal sends Ctrl-C to the child too, and a second one would cut its clean-up short.
    handlers = {signal.SIGINT: signal.signal(signal.SIGINT, signal.SIG_IGN)}
    for kind in signal.Signals:
        if kind.name in ("SIGTERM", "SIGUSR1", "SIGUSR2"):
            handlers[kind] = signal.signal(kind, lambda number, _: child.send_signal(number))
    code = child.wait()
    for kind, handler in handlers.items():
        signal.signal(kind, handler)
    return code if code >= 0 else 128 - code


def choose_folder(output: Path) -> Path:
    """Return `output` or, if a recording is there already, a new version within it.

    All nodes choose the same one, since none writes to it before all have begun to train.
    """
    versions = (output / f"version_{number}" for number in itertools.count(2))
    folder = next(f for f in itertools.chain([output], versions) if not any(f.glob("rank*")))
    if folder != output:
        report(f"{output} already holds a recording, so this one goes to {folder}")
    folder.mkdir(parents=True, exist_ok=True)
    return folder


def quote_folder(folder: Path) -> str:
    """Write a folder as one argument for the shell."""
    name = f"./{folder}" if str(folder).startswith("-") else str(folder)
    if sys.platform != "win32":
        return shlex.quote(name)
    # PowerShell expands $ and ` within double quotes.
    return (
        name if re.fullmatch(r"[\w./\\:-]+", name) else '"' + re.sub("[$`]", r"`\g<0>", name) + '"'
    )


def record(command: list[str], output: str, warmup: int, steps: int, stop: bool) -> int:
    """Record a command and return its exit code. Raise OSError if it cannot be started."""
    folder = choose_folder(Path(output))
    settings = {"folder": str(folder.resolve()), "warmup": warmup, "steps": steps, "stop": stop}
    # Unlike the system's temporary folder, the output folder can be shared by several nodes.
    with tempfile.TemporaryDirectory(prefix=".", dir=folder.resolve()) as site:
        shutil.copyfile(__file__, Path(site, "sitecustomize.py"))
        environment = {
            **os.environ,
            "PYTHONPATH": os.pathsep.join(filter(None, [site, os.environ.get("PYTHONPATH")])),
            SETTINGS: json.dumps(settings),
        }
        code = run_command(command, environment)
    if any(folder.glob("rank*.gz")):
        report(f"next, run `spn predict {quote_folder(folder)}`")
    else:
        needed = warmup + TIMED_BEFORE_PROFILE + 1 + steps
        report(
            f"no trace was written: the command must make {needed} steps of a torch.optim "
            "optimizer outside any profiler of its own, and keep PYTHONPATH"
        )
    return code


def main() -> int:
    """Run the recorder as a script."""
    parser = argparse.ArgumentParser(description="Record a PyTorch training job for spn predict.")
    parser.add_argument("-o", "--output", required=True, metavar="DIR", help="folder to write")
    parser.add_argument("--warmup", type=int, default=WARMUP_STEPS, help="initial steps to skip")
    parser.add_argument("--steps", type=int, default=PROFILED_STEPS, help="most steps to profile")
    parser.add_argument("--stop", action="store_true", help="end the job once it is recorded")
    parser.add_argument("command", nargs="+", help="the training command, after --")
    arguments = parser.parse_args()
    if min(arguments.warmup, arguments.steps) < 1:
        parser.error("--warmup and --steps must be at least 1")
    try:
        return record(**vars(arguments))
    except OSError as error:
        parser.error(str(error))


if __name__ == "__main__":
    sys.exit(main())
elif __name__ == "sitecustomize":
    customize_site()
