"""The comparison of a prediction with measured runs, and its text."""

import math
from collections.abc import Sequence
from typing import Any

from spn.core.expr.dimensions import BANDWIDTH, DATA, TIME
from spn.core.formatting import count, format_quantity, format_time, join_names
from spn.core.immutable import immutable
from spn.sgd.prediction.request.measured import Run

# With fewer runs, the others cannot show how a job scales, so a leave-one-out error says little.
MIN_CROSS_VALIDATED = 3
MAX_LISTED_RUNS = 4


@immutable()
class HeldOutRun:
    """A measured run that was not used for calibration, with its predicted throughput.

    ``predicted`` and its 90 % interval from ``low`` to ``high`` are in worker steps per second, as
    is ``run.value``. They are NaN if the run could not be predicted.
    """

    run: Run
    predicted: float
    low: float
    high: float

    @property
    def error(self) -> float:
        """The relative error of the throughput; positive if the prediction is too high."""
        return self.predicted / self.run.value - 1

    @property
    def in_interval(self) -> bool:
        """Whether the measured throughput lies in the 90 % interval."""
        return bool(self.low <= self.run.value <= self.high)

    def to_dict(self) -> dict[str, Any]:
        """Convert to JSON-compatible data."""
        names = "predicted", "low", "high", "error", "in_interval"
        return self.run.to_dict() | {name: getattr(self, name) for name in names}


def describe_calibration(runs: Sequence[tuple[Run, float]]) -> str:
    """Say how the calibration runs were read, unless they are too many to list."""
    text = f"The model was calibrated on {count(len(runs), 'measured run')}"
    if not any(run.params for run, _ in runs):
        text += ", assuming the settings of this prediction"
    if len(runs) <= MAX_LISTED_RUNS:
        text += f": {join_names(_describe_run(run) for run, _ in runs)}"
    return f"{text}."


def _describe_run(run: Run) -> str:
    text = f"{format_time(run.step_time)} per step with {count(run.workers, 'worker')}"
    return f"{text} ({format_settings(run)})" if run.params else text


def describe_validation(runs: Sequence[HeldOutRun]) -> str:
    """Summarise the errors of the held-out runs, and how many the intervals contain."""
    lead = f"Compared with {count(len(runs), 'measured run')} not used for calibration"
    inside = sum(run.in_interval for run in runs)
    if len(runs) == 1:
        return (
            f"{lead}, the error is {format_error(runs[0].error)}. "
            f"The run lies {'inside' if inside else 'outside'} the 90 % interval."
        )
    mean_error = sum(abs(run.error) for run in runs) / len(runs)
    return (
        f"{lead}, the mean absolute error is {100 * mean_error:.1f} %. "
        f"The 90 % intervals contain {inside} of the {len(runs)} runs."
    )


def _format_setting(name: str, value: object) -> str:
    units = {
        "compute": TIME,
        "update": TIME,
        "size": DATA,
        "bucket": DATA,
        "first_bucket": DATA,
        "bandwidth": BANDWIDTH,
    }
    if name in units and isinstance(value, int | float):
        value = format_quantity(value, units[name])
    return f"{name}={value}"


def format_settings(run: Run) -> str:
    """Format the parameters that are particular to a run."""
    return ", ".join(_format_setting(name, value) for name, value in run.params)


def format_run(run: Run, predicted: float, error: str = "leave-one-out error") -> dict[str, str]:
    """Return the cells of a run and its predicted steps per second."""
    return {
        "mechanism": run.mechanism,
        "workers": str(run.workers),
        "settings": format_settings(run),
        "measured step": format_time(run.step_time),
        "predicted": format_time(run.workers / predicted),
        error: describe_speed_error(predicted / run.value - 1),
    }


def describe_speed_error(error: float) -> str:
    """Put an error of throughput in words, since its sign would mislead beside step times."""
    if math.isnan(error):
        return format_error(error)
    return f"{100 * abs(error):.1f} % too {'fast' if error > 0 else 'slow'}"


def format_held_out(held_out: HeldOutRun) -> dict[str, str]:
    """Return the cells of a held-out run, with its interval."""
    run = held_out.run
    ends = (format_time(run.workers / rate) for rate in (held_out.high, held_out.low))
    return format_run(run, held_out.predicted, "error") | {"90 % interval": " to ".join(ends)}


def format_error(share: float) -> str:
    """Format a relative error with its sign, or a dash if it is unknown."""
    if math.isnan(share):
        return "-"
    # Adding 0.0 turns a negative zero into a positive one.
    return f"{round(100 * share, 1) + 0.0:+.1f} %"
