"""Progress bars: which of them shows the training, and the time of an epoch without validation."""

from bisect import bisect_left
from itertools import pairwise
from statistics import median

import numpy as np

from spn.traces.readers.log_facts import Facts
from spn.traces.readers.log_formats import Timer
from spn.traces.readers.log_series import Line
from spn.traces.timestamps import parse_clock

Groups = dict[tuple[Timer, int, str], list[Line]]  # by timer, rank and length of a bar
MIN_ETA = 5  # seconds; a shorter remaining time is rounded too coarsely to give that of a step


def select_training(groups: Groups, facts: Facts) -> Groups:
    """Leave out the bars of evaluations and of epochs, which need not have a title.

    The lines of the evaluations are added to the pauses of `facts`.
    """
    bars = {key: lines for key, lines in groups.items() if "clock" in lines[0].fields}
    if len({length for _, _, length in bars}) < 2:
        return groups
    others = set()
    interrupted = set()
    for outer_key, outer in bars.items():
        positions = [line.position for line in outer]
        steps = len({line.step for line in outer})
        for key, inner in bars.items():
            starts = _list_starts(inner)
            # The bar that surrounds a run of another goes on afterwards, instead of restarting.
            after = {bisect_left(positions, start) for start in starts} - {0, len(outer)}
            nested = sum(outer[i].step >= outer[i - 1].step for i in after)
            if key[2] == outer_key[2] or not nested:
                continue
            if steps > 2 * len(starts):  # The inner bar interrupts the outer one now and then.
                others.add(key)
                interrupted.add(outer_key)
                facts.pauses += starts
            elif len(_list_starts(outer)) < len(starts):  # It runs in each step of the outer one.
                others.add(outer_key)
    facts.pauses.sort()
    remaining = bars.keys() - others or set(bars)
    training = {key for key in remaining if _shows_loss(bars[key], facts.losses)}
    training = training or remaining & interrupted or remaining
    return {key: lines for key, lines in groups.items() if key in training or key not in bars}


def _list_starts(lines: list[Line]) -> list[int]:
    """Return the position of the first line of each run of a bar."""
    restarts = (line.position for previous, line in pairwise(lines) if line.step < previous.step)
    return [lines[0].position, *restarts]


def _shows_loss(lines: list[Line], losses: list[int]) -> bool:
    """Return whether a training loss is logged on a bar or during one of its runs."""
    counts = np.searchsorted(losses, [line.position for line in lines], "right")
    return bool(((np.diff(counts) > 0) & (np.diff([line.step for line in lines]) >= 0)).any())


def read_keras_epochs(groups: Groups) -> Groups:
    """Take the validation out of the last line of each epoch of Keras.

    That line divides the time of both training and validation by the training steps. The bar before
    it shows the training alone. If no epoch has such a bar, the lines get the field ``validated``.
    """
    result = dict(groups)
    for key, own in groups.items():
        if not key[0].times_epochs or not any("val_" in line.text for line in own):
            continue
        epochs = own if "val_" in own[-1].text else own[:-1]  # The last line may be cut off.
        bars = [k for k in groups if k[0].precedes_epochs and k[1:] == key[1:]]
        progress = [line for k in bars for line in result.pop(k)]
        ends = np.searchsorted([x.position for x in progress], [x.position for x in epochs])
        lines = []
        for line, start, end in zip(epochs, [0, *ends], ends, strict=False):
            if "val_" not in line.text and start == end:
                lines.append(line)
            elif seconds := _time_progress(progress[start:end]):
                fields = {"time": repr(seconds), "unit": "s", "epoch": "0", "length": key[2]}
                lines.append(line._replace(fields=fields))
        result[key] = lines or [x._replace(fields={**x.fields, "validated": "1"}) for x in epochs]
    return result


def _time_progress(lines: list[Line]) -> float:
    """Return the seconds per step that the bar of one epoch shows, or 0 if it shows none."""
    if lines and lines[-1].fields["unit"] in ("ms", "us"):
        return lines[-1].read_seconds()
    # Longer steps are rounded to seconds, and Keras 2 prints only the remaining time, rounded down.
    times = [
        (eta + 0.5) / left
        for line in lines
        if (eta := parse_clock(line.fields.get("eta", "0"))) >= MIN_ETA
        and (left := int(line.fields["length"]) - line.step) > 0
    ]
    return median(times[len(times) // 2 :]) if times else 0.0
