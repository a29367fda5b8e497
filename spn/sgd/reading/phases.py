"""The division of a worker's timeline into optimizer steps, and of a step into passes.

A profiler's step *marks* need not be optimizer steps. Lightning marks each pass of an accumulated
step, and an NVTX range may cover only a part of the loop. A *window* is the interval in which the
host launched the work of one optimizer step. With forward passes F, backward passes B and updates
U::

    marks      | F B U | F B | F B U | F B | F B U |
    windows            |             |             |

The first update gets no window, because the recording began within its step.

Backward passes are recognised by their gradients, for each of which PyTorch's profiler has one
record. Times and sets of records are as in :mod:`spn.sgd.reading.timeline`.
"""

from itertools import pairwise
from typing import NamedTuple

import numpy as np

from spn.core.arrays import Ints
from spn.recorder import SKIPPED_PASSES
from spn.sgd.job.steps import POINT_TO_POINT, merge_gradients
from spn.sgd.reading.timeline import Computation, Timeline
from spn.traces.classify import GRADIENT
from spn.traces.intervals import Intervals, covers
from spn.traces.records import GRAPH_RUN_FORMATS, Kind
from spn.traces.steps import Steps

# These values are judgements.
# The first or the last step is dropped if its length is in doubt by this share. A smaller value
# would waste more of the few steps that a profile has.
MAX_LENGTH_ERROR = 0.05
MAX_MARK_GAP = 0.25  # share of a step; a longer gap between unrelated marks is not part of it
# Operators that a forward pass has at least for each gradient. Most parameters have one of their
# own.
MIN_FORWARD_OPERATORS = 0.25

_BACKWARD = r"^autograd::engine|Backward\d*$|^backward$"


class Window(NamedTuple):
    """The number of a step, and the host times between which its work was launched."""

    number: int
    begin: int
    end: int
    marks: int = 1  # how many marks were joined


class Landmarks(NamedTuple):
    """The records of a host that show the phases of its steps."""

    gradients: Ints
    updates: Ints  # all records of the optimizer
    optimizer_calls: Ints  # the calls of Optimizer.step outside backward passes
    skips: Ints  # where spn record left out passes of a long accumulation
    backward: Intervals  # when an operator of a backward pass ran
    between_passes: Ints  # times that cannot lie within a backward pass


def find_landmarks(timeline: Timeline) -> Landmarks:
    """Find the records that delimit passes and updates."""
    trace = timeline.trace
    host = timeline.host
    backward = timeline.union(host & trace.matching(_BACKWARD))
    updates = np.flatnonzero(host & (trace.kind == Kind.UPDATE))
    calls = updates[trace.matching(r"^Optimizer\.step")[updates]]
    if (host & trace.matching("^autograd::engine")).any():
        # The engine's records enclose all operators of a backward pass, so any other one separates
        # two passes. A pipeline's stage may have only a message there (torch_gloo/1f1b).
        separators = trace.matching("^aten::")
    else:
        # PyTorch 1.8 has no such records, but backward() begins by creating a gradient of ones.
        # With any operator as a separator, kineto_resnet50_old would have 161 passes.
        separators = trace.matching("^aten::ones_like")
    times = timeline.start[host & (separators | np.isin(trace.collective, POINT_TO_POINT))]
    return Landmarks(
        gradients=np.flatnonzero(host & trace.named(GRADIENT)),
        updates=updates,
        # An optimizer that runs in register_post_accumulate_grad_hook is part of the backward pass.
        # Its calls would otherwise be reported as updates between passes.
        optimizer_calls=calls[~covers(backward, timeline.start[calls])],
        skips=np.flatnonzero(host & trace.matching(rf"^{SKIPPED_PASSES}\d+$")),
        backward=backward,
        between_passes=times[~covers(backward, times)],
    )


def list_windows(
    timeline: Timeline, work: Computation, landmarks: Landmarks, marks: Steps, rows: Ints
) -> list[Window]:
    """Return the window of each complete optimizer step, given the worker's `rows` of `marks`."""
    rows = rows[np.argsort(marks.start[rows])]
    numbers = marks.number[rows]
    lengths = marks.step[rows]
    begins = marks.start[rows]
    ends = begins + lengths
    # The NVTX ranges of nsys-unet-1gpu cover only a part of the loop. The time until the next mark
    # belongs to the step, unless the profiler paused there.
    gaps = begins[1:] - ends[:-1]
    is_adjacent = (np.diff(numbers) == 1) & (np.diff(marks.part[rows]) == 0)
    is_adjacent |= gaps < MAX_MARK_GAP * lengths[:-1]  # even in different files
    # Between two traced runs of a graph, TensorFlow collects the records from all tasks, and the
    # program saves them. That would add 20 ms to a step of tf1_branches/wide.
    is_adjacent &= timeline.trace.origin.format not in GRAPH_RUN_FORMATS
    ends[:-1] = np.where(is_adjacent, begins[1:], ends[:-1])
    windows = list(map(Window, numbers.tolist(), begins.tolist(), ends.tolist(), strict=True))
    if gaps[is_adjacent].sum() > MAX_LENGTH_ERROR * (ends - begins).sum():
        del windows[-1]  # The gaps matter, and the one after the last mark is unknown.
    if is_adjacent.all():
        windows = _join_until_update(timeline, landmarks, windows)
    # With only two steps, there is no majority to show which one is unusual.
    if len(windows) > 2 and _is_first_distorted(work, windows):
        del windows[0]
    return windows


def _join_until_update(
    timeline: Timeline, landmarks: Landmarks, windows: list[Window]
) -> list[Window]:
    """Join consecutive windows so that each ends with an update, as in the module's example."""

    def find_windows_with(records: Ints) -> set[int]:
        return {
            i
            for i, window in enumerate(windows)
            if len(timeline.select(records, window.begin, window.end))
        }

    with_update = find_windows_with(landmarks.updates)
    with_gradients = find_windows_with(landmarks.gradients)
    step_ends = sorted(with_update)
    if with_gradients:
        # DeepSpeed can call its optimizer several times in a step, and spn 0.3 marked each call. An
        # update without gradients of its own continues the one before.
        continuing = with_update - with_gradients
        step_ends = [i for i in step_ends if i + 1 not in continuing]
    if not step_ends:
        return windows
    steps = [windows[previous + 1 : last + 1] for previous, last in pairwise([-1, *step_ends])]
    if len(steps) > 1 and len(steps[0]) != len(steps[1]):
        del steps[0]  # The recording began within this step.
    return [Window(parts[-1].number, parts[0].begin, parts[-1].end, len(parts)) for parts in steps]


def _is_first_distorted(work: Computation, windows: list[Window]) -> bool:
    """Return whether starting the profiler has changed the length of the first step.

    In a steady state, the device lags equally far behind its host at both ends of a step. Starting
    the profiler disturbs that lag, which would raise the mean step of nsys-unet-4gpu from 51 to
    65 ms. The first step is distorted if the lag changes during it, and its length differs from
    that of the later steps in the same direction.
    """
    on_host = np.array([[window.begin, window.end] for window in windows])
    on_device = work.to_device_time(on_host)
    lag_at_begin, lag_at_end = on_device[0] - on_host[0]
    lengths = np.diff(on_device).ravel()
    usual_length = lengths[1:].mean()
    deviations = (lag_at_end - lag_at_begin, lengths[0] - usual_length)
    tolerance = MAX_LENGTH_ERROR * usual_length
    return bool(min(deviations) > tolerance or max(deviations) < -tolerance)


def split_passes(timeline: Timeline, landmarks: Landmarks, gradients: Ints) -> list[Ints]:
    """Divide the gradients of a step among its backward passes.

    Passes are separated by other operators and compute the same tensors again. If "|" stands for
    such operators, the sizes 8 4 2 | 8 4 2 are two passes (torch_gloo/accum). The sizes 8 4 | 2 are
    one, since no tensor recurs.
    """
    sizes = timeline.trace.bytes
    count = len(gradients)
    # Entry k counts the separating operators between the gradients k and k + 1.
    operators = np.diff(np.searchsorted(landmarks.between_passes, timeline.start[gradients]))
    breaks = set((np.flatnonzero(operators) + 1).tolist())
    for period in sorted(breaks):
        if count % period == 0 and breaks.issuperset(range(period, count, period)):
            repeats = gradients.reshape(-1, period)
            if (sizes[repeats] == sizes[repeats[0]]).all():
                # What repeats may itself consist of several unequal passes.
                return [part for row in repeats for part in split_passes(timeline, landmarks, row)]

    # With LayerDrop, each pass skips other layers. Unequal parts are therefore passes too, if
    # forward passes separate them and they share most tensors
    # (tests/sgd/reading/test_irregular_steps.py).
    parts = np.split(gradients, sorted(breaks))
    repeated = count - len(merge_gradients(sizes[part] for part in parts))
    # An actor and a critic with equal hidden layers call backward() one right after the other. As
    # two passes, they would lose half of their bytes.
    has_forward_passes = operators.sum() >= MIN_FORWARD_OPERATORS * repeated
    # A backward pass that is continued from a detached activation visits other tensors.
    shares_tensors = repeated >= min(map(len, parts)) / 2
    return parts if has_forward_passes and shares_tensors else [gradients]


def find_backward_starts(
    timeline: Timeline, landmarks: Landmarks, window: Window, gradients: Ints
) -> Ints:
    """Return the host time at which each pass of `gradients`, shape (passes, tensors), begins.

    That is the first backward operator after the previous pass, or at the latest its first
    gradient.
    """
    _, begin, end, _ = window
    first, last = landmarks.backward.start.searchsorted([begin, end])
    candidates = landmarks.backward.start[first:last]
    pass_ends = timeline.end[gradients].max(axis=1, initial=begin)
    following = np.searchsorted(candidates, np.append(begin, pass_ends[:-1]))
    first_gradients = timeline.start[gradients].min(axis=1, initial=end)
    next_start = np.append(candidates, end)[following]
    earliest = np.minimum(next_start, first_gradients)
    return np.asarray(earliest)
