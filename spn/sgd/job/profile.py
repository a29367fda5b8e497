"""The profile of a training job: everything that a prediction needs from its traces.

:mod:`spn.sgd.reading` builds a `Profile`, which no longer depends on the format of the files. It
holds the measured steps and what was inferred from them, such as the mechanism, the layout and the
network. A `Recording` adds the facts that ``spn record`` writes beside a trace.

A *step* ends with an update of the parameters. It has one forward and backward *pass* for each
micro-batch, so several if gradients are accumulated. A *run* is the sequence of one worker's steps.
"""

import math
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import asdict, field, replace
from typing import Any, NamedTuple

import numpy as np

from spn.core.arrays import Floats, Ints
from spn.core.expr.dimensions import TIME
from spn.core.formatting import format_memory, format_seconds, format_time, quantity
from spn.core.immutable import immutable
from spn.core.note import Note
from spn.sgd.hardware.network import Level
from spn.sgd.job.layout import Layout
from spn.sgd.job.schedule import Schedule, list_reductions
from spn.sgd.job.steps import MeasuredStep, count_bytes, split_runs
from spn.sgd.mechanism import Mechanism, Trait, find_mechanism

# Pauses below this share of a step do not suggest a hidden server, since any Python program spends
# some time between its operators. The value is a judgement.
MIN_UNEXPLAINED = 0.1
# Share of a step. Even a batch that is ready takes some time to fetch (kineto_resnet50_w4).
MIN_LOADER_WAIT = 0.05
RECORDED_SIZES = {
    "trainable_bytes": "trainable parameters",
    "frozen_bytes": "frozen parameters",
    "other_bytes": "parameters outside the model",
    "optimizer_bytes": "optimizer state",
    "temporary_bytes": "temporaries of the update",
    "peak_memory_bytes": "peak device memory",
    "reserved_bytes": "reserved device memory",
    "capacity_bytes": "device capacity",
}
RECORDED_SETTINGS = {
    "framework": "framework",
    "zero_stage": "ZeRO stage",
    "dataset_size": "samples per epoch",
    "recompute": "recompute",
    "offload": "parameters offloaded",
    "skipped_passes": "passes left out of a profiled step",
    "host": "host",
    "device_name": "device",
    "local_world_size": "processes per host",
}


class Block(NamedTuple):
    """The parameters in one of a model's repeated parts."""

    trainable_bytes: int
    frozen_bytes: int


@immutable(kw_only=True, eq=False)
class Recording:
    """What is known about a job besides its trace.

    Attributes
    ----------
    step_time, profiled_time : float or None
        Mean seconds per step without and with the profiler.
    source : str
        How the first was measured. It is empty if the user gave it.
    jump : float
        The fraction by which the steps of a GPU job became longer right after the profile.
    times, numbers : ndarray, shape (steps,)
        Seconds and numbers of the unprofiled steps that contain no pause.
    samples, tokens : float
        What one worker consumed in a full step, or 0 if that was not counted.
    batch : float or None
        Samples of one pass.
    pause, pause_every : float
        Mean seconds of a pause, such as an evaluation, and the steps from one to the next.
    pause_epochs : int
        The epochs from one pause to the next, or 0 if the pauses do not follow the epochs.
    only_pause : int or None
        If a single pause was seen, the number of the step after it.
    blocks : tuple of Block
        The repeated parts of the model, such as a transformer's layers, in their order.
    sizes, facts : dict
        The bytes that the recorder measured, and all that it wrote, by its keys.
    notes : tuple
        Doubts about the step times.
    """

    step_time: float | None = None
    profiled_time: float | None = None
    source: str = ""
    jump: float = 0.0
    times: Floats = field(default_factory=lambda: np.zeros(0))
    numbers: Ints = field(default_factory=lambda: np.zeros(0, dtype=int))
    samples: float = 0.0
    tokens: float = 0.0
    batch: float | None = None
    pause: float = 0.0
    pause_every: float = 0.0
    pause_epochs: int = 0
    only_pause: int | None = None
    blocks: tuple[Block, ...] = ()
    sizes: dict[str, int] = field(default_factory=dict)
    facts: dict[str, Any] = field(default_factory=dict)
    notes: tuple[Note, ...] = ()

    @property
    def is_counted(self) -> bool:
        """Whether the recorder counted whole steps and their samples, which spn 0.3 did not."""
        return "format" in self.facts

    def list_facts(self) -> Iterator[tuple[str, float | str, str, str]]:
        """Yield the name, value in base units, text and note of each fact."""
        if self.step_time and self.profiled_time:
            overhead = self.profiled_time - self.step_time
            note = f"{100 * overhead / self.step_time:+z.0f} %; removed for predictions"
            yield "unprofiled step", self.step_time, format_seconds(self.step_time), self.source
            yield "profiler overhead", overhead, format_seconds(overhead), note
        if self.pause:
            text = f"{format_seconds(self.pause)} every {self.pause_every:,.0f} steps"
            yield "pause", self.pause, text, "part of the run time, but not of a step"
        counts = {
            "batch size": self.batch,
            "samples per step": self.samples,
            "tokens per step": self.tokens,
        }
        for name, value in counts.items():
            if value:
                yield name, value, f"{round(value, 1):,.10g}", "of one worker"
        for key, size in self.sizes.items():
            if size:
                yield RECORDED_SIZES[key], size, format_memory(size), ""
        for key, name in RECORDED_SETTINGS.items():
            if fact := self.facts.get(key):
                yield name, fact, "true" if fact is True else str(fact), ""

    def describe(self) -> Iterator[str]:
        """Yield a line for each fact."""
        for name, _, text, note in self.list_facts():
            yield f"{name}: {text} ({note})" if note else f"{name}: {text}"


@immutable(kw_only=True)
class Timers:
    """The mean seconds per step of a logged run, and of the parts that its log has timers for.

    Attributes
    ----------
    step : float
    loading, update, communication : float or None
        The wait for data, the optimizer, and the exchange of gradients and parameters.
    passes, shards : float
        The passes in a step, and the workers that share the update, as the request implies them.
    includes_waiting : bool
        Whether `communication` is that of single ranks, and so includes their wait for slower ones.
    """

    step: float
    loading: float | None = None
    update: float | None = None
    communication: float | None = None
    passes: float = 1
    shards: float = 1
    includes_waiting: bool = False

    @property
    def wait(self) -> float:
        """The seconds for which a step waits for the data loader, or 0 if that keeps up."""
        return self.loading if self.loading and self.loading >= MIN_LOADER_WAIT * self.step else 0.0

    def describe(self) -> str:
        """List the timed parts of a step, or return "" if there are none."""
        parts = {
            "loader": self.loading,
            "optimizer": self.update,
            "communication": self.communication,
        }
        timed = [f"{name} {format_time(x)}" for name, x in parts.items() if x is not None]
        return f"{', '.join(timed)} in a step of {format_time(self.step)}" if timed else ""


@immutable(kw_only=True, eq=False)
class Statements:
    """The settings that a training log states. Zero or "" stands for one that it does not.

    Attributes
    ----------
    passes : dict
        The passes of a worker in one step, by the devices of the logged run and of smaller ones.
    parameters : float
        The number of trained parameters.
    dtype, mechanism : str
        Their precision, and the bundled mechanism that shards them or their optimizer.
    peak_memory : float
        The most bytes that a device is shown to have held.
    lacks_overlap : bool
        Whether gradients are exchanged only after the backward pass.
    """

    passes: dict[int, int] = field(default_factory=dict)
    parameters: float = 0
    dtype: str = ""
    mechanism: str = ""
    peak_memory: float = 0
    lacks_overlap: bool = False


@immutable(kw_only=True, eq=False)
class OperationGraph:
    """The n operations of a server's worker, and its k transfers in each direction.

    Attributes
    ----------
    times : ndarray, shape (steps, n)
        Seconds of each operation, in topological order.
    edges : ndarray, shape (edges, 2)
        The second operation of each pair waits for the first.
    threads : int
        Operations that can run at the same time.
    parallelism : float
        Time of all operations, relative to that of a step which waits for no transfer.
    tensors : list of str
        The name of the first parameter of each pull.
    reader, writer : ndarray, shape (k,)
        The operation that waits for each pull, and the one for which each push waits.
    reads, writes : ndarray, shape (k,)
        Their bytes.
    position : ndarray, shape (k,), or None
        Position of each pull in the order of arrival, if that is fixed.
    by_use : OperationGraph or None
        If a pull stands for several tensors that arrived together, the graph in which it stands
        for tensors that are needed together. Only that one shows the effect of another order.
    """

    times: Floats
    edges: Ints
    threads: int
    parallelism: float
    tensors: list[str]
    reader: Ints
    writer: Ints
    reads: Floats
    writes: Floats
    position: Ints | None
    by_use: OperationGraph | None = None


@immutable(kw_only=True, eq=False, enforced=True)
class Profile:
    """What the traces of one training job show.

    Attributes
    ----------
    steps : list of MeasuredStep
        Complete steps of all traced workers.
    mechanism : str
        Name of the traced mechanism. A single process counts as ``all-reduce`` with one worker.
    layout : Layout
        Degrees of parallelism of the whole job, traced or not.
    logged_workers : int
        For a log or table of whole steps, the number of devices in its run, and otherwise 0. Such
        steps do not show their communication, so ``workers`` is 1.
    smaller_runs : dict
        The mean seconds per step in any logs of smaller runs, by their number of devices.
    lacks_size : bool
        Whether such a log or table leaves its devices open. ``logged_workers`` is then a lower bound.
    timers : dict
        The `Timers` of the logged run and of the smaller ones, by their number of devices.
    logged_rates : dict
        The median ``tokens`` and ``samples`` per second that a log or table states, each as a list
        with a value for every such column.
    logged_batch : float
        The global batch that a log states, or 0.
    stated : Statements
        The other settings that a log states.
    device_name : str
        The kind of GPU on which the job ran, or "" if unknown.
    machine_devices : int
        The GPUs of the recorded machine, or 0 if unknown.
    process_devices, process_replicas : int
        The GPUs that one process drove, and the copies of the model on them. Of several copies, as
        under ``nn.DataParallel``, the profile describes one.
    size : float or None
        Bytes of all gradients, if recorded. With tensor parallelism, one device's share of them.
    frozen : float
        Bytes of the parameters that get no gradient, likewise.
    period : float or None
        Mean seconds from one step to the next, by the step marks or without the profiler.
    settings : dict
        Detected values of model parameters, such as ``bucket`` and ``period``, in base units.
    link : Level or None
        The network, if data crossed it.
    schedule : Schedule or None
        The collectives, if there are any.
    graph : OperationGraph or None
        The operations of a server's worker, if their dependencies are recorded.
    servers : dict
        The bytes that a step pulls from each parameter server, if recorded.
    overheads : ndarray, shape (collectives,)
        Seconds that each collective took beyond its transfer time.
    recording : Recording
        What ``spn record`` or the user added to the trace.
    path : str
        Name of the input, for messages.
    source : str
        For a log or table, what was read as a step.
    notes : tuple
        Limits of the recording that affect predictions. ``warnings`` has them as text.
    with_size : callable or None
        If ``size`` is unknown, analyses the trace again for the given bytes of all gradients.
    """

    steps: list[MeasuredStep]
    mechanism: str = "all-reduce"
    layout: Layout = field(default_factory=Layout)
    logged_workers: int = 0
    smaller_runs: dict[int, float] = field(default_factory=dict)
    lacks_size: bool = False
    timers: dict[int, Timers] = field(default_factory=dict)
    logged_rates: dict[str, list[float]] = field(default_factory=dict)
    logged_batch: float = 0
    stated: Statements = field(default_factory=Statements)
    device_name: str = ""
    machine_devices: int = 0
    process_devices: int = 1
    process_replicas: int = 1
    size: float | None = None
    frozen: float = 0
    period: float | None = None
    settings: dict[str, float] = field(default_factory=dict)
    link: Level | None = None
    schedule: Schedule | None = None
    graph: OperationGraph | None = None
    servers: dict[str, float] = field(default_factory=dict)
    overheads: Floats = field(default_factory=lambda: np.zeros(0))
    recording: Recording = field(default_factory=Recording)
    path: str = ""
    source: str = ""
    notes: tuple[Note, ...] = ()
    with_size: Callable[[float], Profile] | None = None

    def to_dict(self) -> dict[str, Any]:
        """Return the main facts, in seconds and bytes."""
        return {
            "mechanism": self.mechanism,
            "workers": self.devices,
            "layout": asdict(self.layout),
            "steps": max(map(len, self.runs)),
            "step_time": self.step_time,
            "size": self.size,
            "weights": self.weights,
            "servers": self.servers,
        }

    def __repr__(self) -> str:
        steps = f"{len(self.steps)} steps of {quantity(self.step_time, TIME, 4)}"
        return f"Profile({self.mechanism}, {self.layout}, {steps})"

    @property
    def warnings(self) -> tuple[str, ...]:
        """Limits of the recording that affect predictions."""
        return tuple(map(str, self.notes))

    @property
    def traits(self) -> frozenset[Trait]:
        """The traits of the traced mechanism."""
        return self.bundled_mechanism.traits

    @property
    def workers(self) -> int:
        """The workers of the traced job's model, each of which is a tensor-parallel group."""
        return self.layout.workers

    @property
    def devices(self) -> int:
        """The devices of the recorded run, also if only its log is known."""
        return (self.logged_workers or self.layout.devices) * self.process_replicas

    @property
    def replicas(self) -> int:
        """The batches that the recorded run processed side by side."""
        logged_replicas = self.logged_workers // self.layout.tensor
        return (logged_replicas or self.layout.replicas) * self.process_replicas

    @property
    def logged_passes(self) -> int:
        """The passes in each logged step, or 0 if no log states them."""
        return self.stated.passes.get(self.logged_workers, 0)

    def has_batch(self, batch: float) -> bool:
        """Return whether a pass had this batch, by the framework's settings or the recorder's count."""
        counted = self.recording.samples / self.passes
        return batch == self.recording.batch or math.isclose(batch, counted, rel_tol=1e-3)

    @property
    def uses_gpu(self) -> bool:
        """Whether the trace or the recorder shows that the job ran on an accelerator."""
        return self.steps[0].on_device or self.recording.facts.get("device") == "cuda"

    @property
    def blocked_time(self) -> float:
        """Mean seconds per step in which a worker waited for communication."""
        return self.average(lambda step: step.duration - step.local)

    @property
    def weights(self) -> float | None:
        """Bytes of all parameters, trained or frozen, if recorded."""
        return self.size and self.size + self.frozen

    @property
    def stages(self) -> list[list[MeasuredStep]]:
        """The steps of each pipeline stage, by replica and then by time."""
        return [[s for s in self.steps if s.stage == i] for i in range(self.layout.pipeline)]

    @property
    def step_time(self) -> float:
        """Mean seconds per step, over whole cycles if steps differ periodically."""
        period = self.schedule.period if self.schedule else 1
        return float(np.mean([s.duration for run in self.runs for s in run[len(run) % period :]]))

    @property
    def storage_ratio(self) -> int:
        """The bytes in which a parameter is kept, relative to those in which it is sent.

        With mixed precision, FSDP keeps 32 bits and sends 16.
        """
        stored_bytes = self.recording.sizes.get("trainable_bytes", 0)
        return 2 if self.size and math.isclose(stored_bytes, 2 * self.size, rel_tol=0.05) else 1

    @property
    def first_bucket(self) -> float | None:
        """A limit that closes the first bucket where the trace shows it, if that has buckets."""
        if "bucket" not in self.settings or self.schedule is None:
            return None
        sent = float(self.schedule.payloads[self.schedule.is_gradient][0])
        return min(sent / self.settings.get("compression", 1), self.settings["bucket"])

    @property
    def lacks_no_sync(self) -> bool:
        """Whether the job exchanges its gradients in every pass, although once would do."""
        can_defer = Trait.BUCKETS in self.traits and self.passes > 1
        return bool(can_defer and self.schedule and reduces_every_pass(self.schedule))

    @property
    def unexplained_pause(self) -> float:
        """Mean seconds per step in which a worker may have waited for a server without a record."""
        seconds = self.average(lambda step: np.diff(step.pauses).sum())
        return seconds if seconds > MIN_UNEXPLAINED * self.step_time else 0.0

    @property
    def shows_passes(self) -> bool:
        """Whether the recording shows how many backward passes a step has."""
        return any(step.has_gradients for step in self.steps)

    @property
    def shows_mechanism(self) -> bool:
        """Whether the recording shows how workers combine their results."""
        if self.schedule:
            return bool(self.schedule.is_gradient.any())
        return self.workers > 1

    @property
    def has_layers(self) -> bool:
        """Whether the recording shows when gradients are ready or sent."""
        return any(step.has_gradients or step.transfers for step in self.steps)

    @property
    def runs(self) -> list[list[MeasuredStep]]:
        """The steps of each traced worker."""
        return split_runs(self.steps)

    @property
    def passes(self) -> float:
        """The forward and backward passes in a recorded step."""
        return self.settings["accumulation"]

    def average(self, measure: Callable[[MeasuredStep], float]) -> float:
        """Return the mean of a quantity over the steps of all workers."""
        return float(np.mean([measure(step) for step in self.steps]))

    @property
    def bundled_mechanism(self) -> Mechanism:
        """The bundled model that `mechanism` names."""
        return find_mechanism(self.mechanism)

    def with_notes(self, *notes: Note) -> Profile:
        """Return a copy that has further notes in front of its own."""
        return replace(self, notes=(*notes, *self.notes))


def select_training(steps: Sequence[MeasuredStep]) -> list[MeasuredStep]:
    """Return the steps that compute gradients, or all if the recording shows none."""
    return [step for step in steps if step.has_gradients] or list(steps)


def select_typical(steps: Sequence[MeasuredStep]) -> list[MeasuredStep]:
    """Return the steps with the mean number of passes and the most common number of gradients.

    These steps supply the structure of a job whose steps differ, as with LayerDrop or a varying
    accumulation. The number of passes is the recorded one that is nearest to the mean.
    """
    shapes = Counter(step.gradient_times.shape for step in select_training(steps))
    mean = np.mean([passes for passes, _ in shapes.elements()])
    shape = min(shapes, key=lambda shape: (abs(shape[0] - mean), -shapes[shape]))
    return [step for step in steps if step.gradient_times.shape == shape]


def reduces_every_pass(schedule: Schedule) -> bool:
    """Return whether a job that accumulates gradients already reduces them in its first pass.

    DistributedDataParallel does so without ``no_sync()``. At least half of the bytes are then
    reduced before the last backward pass. The test requires a third, which leaves a margin
    but excludes the small reductions of SyncBatchNorm.
    """
    step = schedule.cycles[0][0]
    early = [t for t in list_reductions(step) if t.issued < step.backward[-1]]
    return bool(early) and 3 * count_bytes(early) >= count_reduced_bytes(schedule)


def count_reduced_bytes(schedule: Schedule) -> float:
    """Return the bytes of gradients in the step that reduces most."""
    return float(max(count_bytes(list_reductions(step)) for step in schedule.cycles[0]))
