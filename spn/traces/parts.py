"""The timers of parts of a step in a log or table: the data loader, the optimizer and communication."""

import re
from collections.abc import Mapping
from typing import Final

import numpy as np

from spn.core.arrays import Floats, Ints
from spn.traces.labels import UNIT

# By "loading", "update" and "communication", the seconds in each record's step, with NaN where they
# were not logged. "entry" has the position of each record in its file.
Parts = dict[str, Floats | Ints]

_NAMES: Final = {
    # In ESPnet, iter_time is the time of the data iterator.
    "loading": r"data(?:.?(?:load(?:er|ing)?|wait|fetch))?|(?:load|fetch|get|next).(?:data|batch)|"
    r"load(?:er|ing)?|batch.generator|reader|iter(?=_time=.*train_time=)",
    "gather": r"(?:optimizer|params).all.?gather",
    "update": r"opt(?:im(?:i[sz]er)?)?(?:.step)?",
    "communication": r"comms?|communication|(?:(?:bwd|backward|(?:backward.)?params|grads?).)?"
    r"(?:all.?reduce|reduce.scatter)|(?:all.)?grad(?:ient)?s?.sync",
}
PART_NAME: Final = (
    r"(?<![a-z\d_-])(?:(?:avg|mean)_)?(?P<prefix>t_|time_)?"
    rf"(?:{'|'.join(f'(?P<{kind}>{names})' for kind, names in _NAMES.items())})"
    rf"(?P<timer>[ _-]?(?:time|cost|t\b))?(?:[ _]?[(\[]?(?P<unit>{UNIT})[)\]]?)?"
)
_COLUMN: Final = re.compile(rf"(?:.*[/.])?{PART_NAME}")


def get_part(match: re.Match[str]) -> str:
    """Return the part of a step that a match of ``PART_NAME`` denotes."""
    return next(kind for kind in _NAMES if match[kind])


def combine_parts(parts: Mapping[str, Floats], entries: Ints) -> Parts:
    """Count the gathering of parameters as communication, although it is timed with the update."""
    result = {kind: times for kind, times in parts.items() if (times >= 0).any()}
    if (gather := result.pop("gather", None)) is not None:
        gather = np.nan_to_num(gather)
        result["communication"] = result.get("communication", 0.0) + gather
        if "update" in result:
            result["update"] = result["update"] - np.where(gather < result["update"], gather, 0)
    return {**result, "entry": entries} if result else {}


def classify_part(name: str) -> str:
    """Return the part of a step that a column or an operation times, or ""."""
    match = _COLUMN.fullmatch(name.lower().strip())
    return get_part(match) if match else ""
