"""Which GPUs a traced process used, and whether the profiler kept their kernels."""

import numpy as np

from spn.core.arrays import Flags, Ints
from spn.traces.intervals import union
from spn.traces.records import Kind, Layer, Trace

LAUNCH = "^(cu|hip).*Launch(?!HostFunc)"  # host calls that start a kernel
MAX_LOST_KERNELS = 0.05  # of those that a step launches
# PyTorch 1.8 loses kernels that are too short for its clock: 7 % of each step of ResNet-50.
MAX_SHORT_KERNELS = 0.2
MIN_LOST_IN_A_ROW = 3
MIN_DEVICE_WORK = 0.05  # relative to the busiest GPU; a stray tensor on GPU 0 is not a use of it
MIN_CONCURRENCY = 1.5  # mean number of busy GPUs while any is busy
_NEEDS_KERNEL = r"^autograd::engine.*(Mm|mm|Convolution|CompiledFunction)Backward"


def launch_times(trace: Trace) -> Ints:
    """Return the time at which the host launched each device record, and other records' starts."""
    times = trace.start_ns.copy()
    record, call = trace.dependencies.T
    launches = (trace.layer[record] == Layer.DEVICE) & (trace.layer[call] == Layer.HOST)
    times[record[launches]] = trace.start_ns[call[launches]]
    return times


def find_incomplete_steps(trace: Trace, step_of: Ints, count: int) -> Flags:
    """Return which of `count` steps lack kernels, given the step of each record or -1."""

    def count_by_step(records: Ints) -> Ints:
        steps = step_of[records]
        return np.bincount(steps[steps >= 0], minlength=count)

    launches = np.flatnonzero(trace.matching(LAUNCH))
    launches = launches[np.argsort(step_of[launches], kind="stable")]
    is_lost = ~np.isin(launches, trace.dependencies[:, 1])
    shows_links = (trace.layer[trace.dependencies[:, 0]] == Layer.DEVICE).any()
    if not (len(launches) and shows_links):
        return np.zeros(count, dtype=bool)
    launched = count_by_step(launches)
    share = count_by_step(launches[is_lost]) / np.maximum(launched, 1)
    usual_share = share[launched > 0].min(initial=1.0)
    is_incomplete = share > min(usual_share + MAX_LOST_KERNELS, MAX_SHORT_KERNELS)

    # Short kernels are scattered over a step, but a dropped buffer leaves one long gap.
    steps = step_of[launches]
    gap_of = np.cumsum(~is_lost | (np.diff(steps, prepend=-1) != 0))
    gap_length = np.bincount(gap_of, weights=is_lost)[gap_of]
    step_length = np.append(launched, 0)[steps]
    is_long = gap_length >= np.maximum(MIN_LOST_IN_A_ROW, MAX_LOST_KERNELS * step_length)
    is_incomplete |= count_by_step(launches[is_long]) > 0
    return np.asarray(is_incomplete | (count_by_step(_find_unobserved_operators(trace)) > 0))


def _find_unobserved_operators(trace: Trace) -> Ints:
    """Return the operators that need a kernel, but ran before the first or after the last launch.

    When its buffers are full, PyTorch's profiler stops recording both kernels and their launches,
    but continues to record operators.
    """
    on_device = trace.on_device()
    times = launch_times(trace)[on_device]
    first = np.full(len(trace.parts), np.iinfo(np.int64).max)
    last = -first
    np.minimum.at(first, trace.part[on_device], times)
    np.maximum.at(last, trace.part[on_device], times)
    operators = np.flatnonzero(trace.matching(_NEEDS_KERNEL))
    parts = trace.part[operators]
    starts = trace.start_ns[operators]
    ends = starts + trace.duration_ns[operators]
    return np.asarray(operators[(ends < first[parts]) | (starts > last[parts])])


def count_process_devices(trace: Trace) -> tuple[int, int]:
    """Return the GPUs that the first process of a PyTorch trace used, and its copies of the model.

    Under ``nn.DataParallel``, four GPUs work side by side on four copies. If the layers are spread
    over them, as by ``device_map="auto"``, they take turns and there is one copy.
    """
    kernels = (trace.part == 0) & trace.on_device() & (trace.kind == Kind.COMPUTE)
    if not trace.is_kineto() or not kernels.any():
        return 1, 1
    starts = trace.start_ns[kernels]
    ends = starts + trace.duration_ns[kernels]
    gpus = trace.node()[kernels]
    busy = [union(starts[gpus == gpu], ends[gpus == gpu]).length() for gpu in np.unique(gpus)]
    devices = sum(time >= MIN_DEVICE_WORK * max(busy) for time in busy)
    is_concurrent = sum(busy) > MIN_CONCURRENCY * union(starts, ends).length()
    if is_concurrent or trace.named("DataParallel.forward").any():
        return devices, devices
    return devices, 1
