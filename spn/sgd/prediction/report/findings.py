"""What a prediction says about the time of a step: its parts, their causes, and changes to them."""

import math
from collections.abc import Iterator, Sequence
from typing import Literal

from spn.core.display import ResultBlock
from spn.core.formatting import count, format_time
from spn.core.immutable import immutable
from spn.core.table import Align, Column, Table, drop_empty_columns

ChangeKind = Literal["fault", "setting", "optimisation"]
MIN_SHOWN_PART = 0.001  # of a step, which is printed with three digits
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
        least = MIN_SHOWN_PART * sum(self.parts.values())
        parts = ", ".join(f"{name} {format_time(x)}" for name, x in self.parts.items() if x > least)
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

    def advise(self, setup: str) -> str:
        """Recommend the change to the `setup` in a sentence."""
        gain = f"+{100 * self.gain:.0f} %"
        if self.kind == "fault":
            return f"Found: {self.description}, the gain would be {gain}."
        how = f" ({self.setting})" if self.setting else ""
        drawback = f" Drawback: {self.cost}." if self.cost else ""
        return f"To speed up {setup} by {gain[1:]}, {self.description}{how}.{drawback}"


def tabulate_parts(breakdowns: Sequence[Breakdown]) -> list[dict[str, str]]:
    """Return the cells of a row for each breakdown, by their columns."""
    parts = dict.fromkeys(name for b in breakdowns for name in b.parts)
    return [
        {
            "time per step": f"{b.mechanism}, {count(b.workers, 'worker')}",
            **{name: format_time(b.parts.get(name, math.nan)) for name in parts},
            "median step": format_time(b.median),
            "99th percentile": format_time(b.p99),
            "bottleneck": b.describe_bottleneck(),
        }
        for b in breakdowns
    ]


def describe_causes(causes: Sequence[Cause]) -> str:
    """Name the possible causes in a sentence."""
    return f"Possible causes: {', '.join(f'{cause.name} ({cause.need})' for cause in causes)}."


def tabulate_causes(causes: Sequence[Cause]) -> Table:
    """Return the possible causes in three columns."""
    columns = Column("possible cause"), Column("would mean"), Column("measure with")
    return Table(columns, tuple((cause.name, cause.need, cause.test) for cause in causes))


def describe_changes(changes: Sequence[Change], setup: str) -> Iterator[ResultBlock]:
    """Yield a line for each fault, and a table of the other changes to the `setup`."""
    rows = []
    for change in changes:
        if change.kind == "fault":
            yield change.advise(setup)
        else:
            gain = f"+{100 * change.gain:.0f} %"
            rows.append((change.description, gain, change.setting, change.cost))
    if rows:
        details = Column("gain", Align.RIGHT), Column("how"), Column("drawback")
        yield drop_empty_columns(Table((Column(f"to speed up {setup}"), *details), tuple(rows)))
