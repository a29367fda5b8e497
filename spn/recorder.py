"""Record a PyTorch training job for `spn predict`, without changing its script.

    python recorder.py -o DIR -- python train.py

This file needs only PyTorch and the standard library, so it can be copied to a cluster. It runs
the command with a copy of itself as `sitecustomize`, which every Python process imports at start-up.
Each process that steps an optimizer writes rankN.pt.trace.json.gz (the profiled steps),
rankN.steps.csv (the times of unprofiled steps) and rankN.recording.json (sizes).
"""

from __future__ import annotations

import argparse
import atexit
import functools
import gc
import gzip
import importlib.util
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import weakref
from collections import deque
from contextlib import suppress
from pathlib import Path
from typing import Any

SETTINGS = "SPN_RECORD"  # the environment variable that configures the training processes
WARMUP_STEPS = 5
PROFILED_STEPS = 10
TIMED_STEPS = 500
TIMED_BEFORE_PROFILE = 20  # CUDA's tracing library can slow a process even after it has stopped


def report(message: str) -> None:
    """Print a message, unless the script has closed stderr."""
    with suppress(OSError, ValueError):
        print(f"spn record: {message}", file=sys.stderr)


def count_bytes(tensors: Any) -> int:
    """Return the bytes of tensors, counting shared ones once."""
    return sum(tensor.numel() * tensor.element_size() for tensor in set(tensors))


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

    def add_step(self, start: Any) -> None:
        """Add a step that lasts from a timestamp until now."""
        self.pending.append((start, self.now()))

    def collect(self) -> list[float]:
        """Return the seconds of the steps that have finished since the last call."""
        seconds = []
        while self.pending:
            start, end = self.pending[0]
            if self.device.type != "cuda":
                seconds.append(end - start)
            elif end.query():
                seconds.append(start.elapsed_time(end) / 1000)
            else:
                break
            self.pending.popleft()
        return seconds


class Recorder:
    """Records one process. A step ends when the last of its optimizers returns."""

    def __init__(self, torch: Any, folder: str, warmup: int, steps: int) -> None:
        self.torch = torch
        self.folder = Path(folder)
        self.warmup = warmup
        self.steps_to_profile = steps
        self.steps_to_skip = warmup
        self.timed = 0
        self.profiled = 0
        self.depth = 0  # of optimizers that call each other, as ZeroRedundancyOptimizer does
        self.pid: int | None = None  # set by the first step, so launchers and loaders have none
        self.is_finished = False
        self.is_busy = False
        self.script_is_profiling = False
        self.optimizers: weakref.WeakSet[Any] = weakref.WeakSet()
        self.trainable: dict[int, int] = {}  # bytes by the id of a parameter
        self.facts: dict[str, Any] = {}
        self.last_optimizer: int | None = None
        self.started: Any = None
        self.profiler: Any = None
        self.mark: Any = None
        self.batch_hook: Any = None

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
            self.depth += 1
            try:
                result = step(optimizer, *args, **kwargs)
            finally:
                self.depth -= 1
            guard(self._observe_optimizer, optimizer)
            return result

        return wrapper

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

    def _observe_optimizer(self, optimizer: Any) -> None:
        cuda = self.torch.cuda
        if cuda.is_initialized() and cuda.is_current_stream_capturing():
            raise RuntimeError("the optimizer is part of a CUDA graph")
        if self.torch._C._current_graph_task_id() >= 0:
            raise RuntimeError("the optimizer runs inside the backward pass")
        if optimizer not in self.optimizers:
            self._add_optimizer(optimizer)
        if id(optimizer) == self.last_optimizer and not self.depth:
            self._end_step()

    def _add_optimizer(self, optimizer: Any) -> None:
        if self.profiler or self.profiled:
            raise RuntimeError("a new optimizer began another phase of training")
        parameters = [p for group in optimizer.param_groups for p in group["params"]]
        if self.pid is None:
            self._open_files(parameters[0].device)
        self.optimizers.add(optimizer)
        self.last_optimizer = id(optimizer)
        # Checked now, because a GAN freezes each network during the other's update.
        self.trainable.update({id(p): count_bytes([p]) for p in parameters if p.requires_grad})
        # Any earlier steps lacked this optimizer, so start again.
        self.timed = 0
        self.steps_to_skip = self.warmup
        self.timer.pending.clear()
        self.table.seek(0)
        self.table.truncate()
        self.table.write("duration_s,world_size\n")

    def _open_files(self, device: Any) -> None:
        self.pid = os.getpid()
        self.rank = 0
        self.world_size = 1
        distributed = self.torch.distributed
        if distributed.is_available() and distributed.is_initialized():
            self.rank = distributed.get_rank()
            self.world_size = distributed.get_world_size()
        # Line buffering keeps the steps of a process that is killed.
        self.table = self._path("steps.csv").open("x", buffering=1)
        self.timer = StepTimer(self.torch.cuda, device)
        atexit.register(self.guard, self._finish)

    def _path(self, suffix: str) -> Path:
        return self.folder / f"rank{self.rank}.{suffix}"

    def _end_step(self) -> None:
        if self.batch_hook:
            self.batch_hook.remove()
            self.batch_hook = None
            self._save_facts()
        if self.script_is_profiling:
            return
        if self.profiler:
            self._advance_profiler()
        elif self.steps_to_skip:
            if self.steps_to_skip == self.warmup and not self.timed:
                self._measure_sizes()
            self.steps_to_skip -= 1
        else:
            self.timer.add_step(self.started)
            self.timed += 1
            self._save_times()
            if self.timed >= TIMED_STEPS:
                self._finish()
            elif self.timed >= TIMED_BEFORE_PROFILE and not self.profiled:
                self.facts["steps_before_profile"] = self.timed
                self.profiler = self.torch.profiler.profile(record_shapes=True)
                self.profiler.start()
        self.started = self.timer.now()

    def _advance_profiler(self) -> None:
        """Mark the next step. The first under the profiler is slow, and has no mark."""
        if self.mark:
            self.mark.__exit__(None, None, None)
            self.mark = None
            self.profiled += 1
        if self.profiled < self.steps_to_profile:
            self.mark = self.torch.profiler.record_function(f"RecordedStep#{self.profiled}")
            self.mark.__enter__()
            return
        self._stop_profiler()
        if self.rank == 0:
            report(f"wrote the trace; timing up to {TIMED_STEPS} steps, or until you press Ctrl-C")

    def _stop_profiler(self) -> None:
        profiler = self.profiler
        if profiler is None:
            return
        self.profiler = None
        if self.mark:
            self.mark.__exit__(None, None, None)
            self.mark = None
        profiler.stop()
        self.steps_to_skip = WARMUP_STEPS  # Data loaders get ahead while the trace is written.
        if self.profiled:
            self._save_facts()
            self._save_trace(profiler)

    def _save_trace(self, profiler: Any) -> None:
        """Write a trace whose only step marks are those of our complete steps."""
        unfinished = f'"RecordedStep#{self.profiled}"'.encode()
        with tempfile.TemporaryDirectory(prefix=".", dir=self.folder) as scratch:
            raw = Path(scratch, "trace.json")
            packed = Path(scratch, "trace.json.gz")
            profiler.export_chrome_trace(str(raw))
            with raw.open("rb") as source, gzip.open(packed, "wb", compresslevel=3) as target:
                while text := b"".join(source.readlines(1 << 20)):
                    text = text.replace(b'"ProfilerStep#', b'"ScriptMark#')
                    text = text.replace(unfinished, b'"Unfinished"')
                    target.write(text.replace(b'"RecordedStep#', b'"ProfilerStep#'))
            packed.replace(self._path("pt.trace.json.gz"))

    def _measure_sizes(self) -> None:
        torch = self.torch
        parameters = []
        batch_sizes = set()
        # Searching the heap needs no hooks on modules, which torch.compile would have to trace.
        for item in gc.get_objects():
            if issubclass(type(item), torch.nn.Module):
                parameters += list(vars(item).get("_parameters", {}).values())
            elif issubclass(type(item), torch.utils.data.dataloader._BaseDataLoaderIter):
                batch_sizes.add(getattr(item._index_sampler, "batch_size", None))
        states = [state for optimizer in self.optimizers for state in optimizer.state.values()]
        self.facts.update(
            device=self.timer.device.type,
            trainable_bytes=sum(self.trainable.values()),
            frozen_bytes=count_bytes(
                p
                for p in parameters
                if not (p is None or id(p) in self.trainable or torch.nn.parameter.is_lazy(p))
            ),
            optimizer_bytes=count_bytes(
                filter(torch.is_tensor, torch.utils._pytree.tree_flatten(states)[0])
            ),
        )
        if len(batch_sizes) == 1 and None not in batch_sizes:
            self.facts["batch_size"] = batch_sizes.pop()
        elif not torch._dynamo.utils.counters.get("stats"):  # Nothing has been compiled.
            self.batch_hook = torch.nn.modules.module.register_module_forward_pre_hook(
                lambda _, inputs: self.guard(self._observe_batch, inputs)
            )
        self._save_facts()

    def _observe_batch(self, inputs: Any) -> None:
        if inputs and getattr(inputs[0], "ndim", 0) and self.torch.is_grad_enabled():
            self.batch_hook.remove()
            self.facts["batch_size"] = len(inputs[0])

    def _save_times(self) -> None:
        for seconds in self.timer.collect():
            self.table.write(f"{seconds:.7f},{self.world_size}\n")

    def _save_facts(self) -> None:
        device = self.timer.device
        if device.type == "cuda":
            self.facts["peak_memory_bytes"] = self.torch.cuda.max_memory_allocated(device)
        self._path("recording.json").write_text(json.dumps(self.facts, indent=2) + "\n")

    def _finish(self) -> None:
        self.is_finished = True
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
    child = subprocess.Popen(command, env=environment, close_fds=False)
    # The terminal sends Ctrl-C to the child too, and a second one would cut its clean-up short.
    handlers = {signal.SIGINT: signal.signal(signal.SIGINT, signal.SIG_IGN)}
    for kind in signal.Signals:
        if kind.name in ("SIGTERM", "SIGUSR1", "SIGUSR2"):
            handlers[kind] = signal.signal(kind, lambda number, _: child.send_signal(number))
    code = child.wait()
    for kind, handler in handlers.items():
        signal.signal(kind, handler)
    return code if code >= 0 else 128 - code


def record(command: list[str], output: str, warmup: int, steps: int) -> int:
    """Record a command and return its exit code. Raise OSError if it cannot be started."""
    folder = Path(output).resolve()
    folder.mkdir(parents=True, exist_ok=True)
    if any(folder.glob("rank*")):
        raise FileExistsError(f"{output} already holds a recording: remove it or change -o")
    # Unlike the system's temporary folder, the output folder can be shared by several nodes.
    with tempfile.TemporaryDirectory(prefix=".", dir=folder) as site:
        shutil.copyfile(__file__, Path(site, "sitecustomize.py"))
        environment = {
            **os.environ,
            "PYTHONPATH": os.pathsep.join(filter(None, [site, os.environ.get("PYTHONPATH")])),
            SETTINGS: json.dumps({"folder": str(folder), "warmup": warmup, "steps": steps}),
        }
        code = run_command(command, environment)
    if any(folder.glob("rank*.gz")):
        report(f"next, run `spn predict {output}`")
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
    parser.add_argument("--steps", type=int, default=PROFILED_STEPS, help="steps to profile")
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
