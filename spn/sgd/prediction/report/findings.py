"""What a prediction says about the time of a step: its parts, their causes, and changes to them."""

import math
from collections.abc import Iterator, Sequence
from typing import Literal

from spn.core.display import ResultBlock
from spn.core.formatting import count, format_time
from spn.core.immutable import immutable
from spn.core.table import Align, Column, Table, drop_empty_columns

ChangeKind = Literal["fault", "setting", "optimisation"]
UNKNOWN = "unknown"  # the bottleneck if the measurements show none


@immutable(kw_only=True)
class Breakdown:
    """Step time of one configuration in seconds: its percentiles, and the parts of its mean."""

    mechanism: str
    workers: int
    median: float
    p99: float
    parts: dict[str, float]
    bottleneck: str

    def __str__(self) -> str:
        parts = ", ".join(f"{name} {format_time(seconds)}" for name, seconds in self.parts.items())
        setup = f"{self.mechanism} with {count(self.workers, 'worker')}"
        return f"A step of {setup}: {parts}. Bottleneck: {self.describe_bottleneck()}."

    def describe_bottleneck(self) -> str:
        """Name the bottleneck, and also the network if it comes a close second."""
        if self.bottleneck == "compute" and self.parts["network"] > self.parts["compute"] / 2:
            return "compute, then the network"
        return self.bottleneck


@immutable()
class Cause:
    """A possible cause of slow runs, the value that it would `need`, and the `test` that decides.

    ``low`` and ``high`` give that value in base units, or as a factor on the computing time.
    """

    name: str
    need: str
    test: str
    low: float = math.nan
    high: float = math.nan


@immutable()
class Change:
    """A possible change, its relative gain in throughput, and its drawback.

    ``kind`` is "fault" for a repair, "setting" if the training stays the same, and "optimisation"
    if it does not. ``setting`` says how to make the change in the job's framework.
    """

    description: str
    gain: float
    cost: str = ""
    kind: ChangeKind = "setting"
    setting: str = ""


def tabulate_causes(causes: Sequence[Cause]) -> Table:
    """Return the possible causes in three columns."""
    columns = Column("possible cause"), Column("would mean"), Column("measure with")
    return Table(columns, tuple((cause.name, cause.need, cause.test) for cause in causes))


def describe_changes(changes: Sequence[Change], setup: str) -> Iterator[ResultBlock]:
    """Yield a line for each fault, and a table of the other changes to the `setup`."""
    rows = []
    for change in changes:
        gain = f"+{100 * change.gain:.0f} %"
        if change.kind == "fault":
            yield f"Found: {change.description}, the gain would be {gain}."
        else:
            rows.append((change.description, gain, change.setting, change.cost))
    if rows:
        details = Column("gain", Align.RIGHT), Column("how"), Column("drawback")
        yield drop_empty_columns(Table((Column(f"to speed up {setup}"), *details), tuple(rows)))
