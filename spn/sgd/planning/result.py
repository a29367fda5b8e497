"""The result of :func:`spn.plan`, and the goal that it serves.

With a deadline, the best plan is the cheapest that meets it. With only a budget, it is the fastest
within that budget. A plan that is nearly as good is recommended instead if it is more likely to
work. If no plan meets the goal, the *nearest* one exceeds its limits by the smallest
factor. The *front* is the Pareto front of time and cost, which shows what another goal would
change.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import asdict
from typing import Any, NamedTuple

from spn.core.display import ResultBlock
from spn.core.formatting import count, format_amount, format_duration, format_memory
from spn.core.immutable import immutable
from spn.core.result import value_to_json
from spn.core.result_table import Row
from spn.core.table import Table
from spn.sgd.prediction.report.frameworks import Launch
from spn.sgd.prediction.report.result import (
    Prediction,
    convert_row,
    describe_run,
    find_cost,
    tabulate,
)
from spn.sgd.prediction.request.measured import Run

SHOWN_PLANS = 7  # without --verbose: the chosen plan and three neighbours on each side
# Plans that differ by less than this share count as equally good. It is a judgement, and small
# beside the interval of any prediction.
TOLERANCE = 0.05


def get_time_and_cost(row: Row) -> tuple[float, float]:
    """Return the expected seconds and cost of a run, without rounding errors that would break ties."""
    cost = row.measures[find_cost(row.measures)].value
    return row.measures["duration"].value, float(f"{cost:.9g}")


class Rank(NamedTuple):
    """A key that is smallest for the best run, or else for the nearest one.

    ``excess`` is the factor by which the goal is exceeded, or 1 if it is met. The ``objective`` is
    the cost under a deadline, and otherwise the time. The ``other`` of these breaks ties.
    """

    excess: float
    objective: float
    other: float

    def is_near(self, best: Rank) -> bool:
        """Return whether this is about as good as the `best`, or better."""
        if best.excess > 1:
            return self.excess <= (1 + TOLERANCE) * best.excess
        return self.excess <= 1 and self.objective <= (1 + TOLERANCE) * best.objective


@immutable()
class Goal:
    """The longest run in seconds, and its highest cost."""

    deadline: float = math.inf
    budget: float = math.inf

    def rank(self, duration: float, cost: float) -> Rank:
        """Return the sort key of a run. Rounding keeps numerical errors from breaking ties."""
        duration, cost = (float(f"{x:.9g}") for x in (duration, cost))
        excess = max(1, duration / self.deadline, cost / self.budget)
        if self.deadline < math.inf:
            return Rank(excess, cost, duration)
        return Rank(excess, duration, cost)

    def judge(self, row: Row, capacity: float) -> tuple[list[str], list[str]]:
        """Return the constraints that a plan violates, and the sentences that present it."""
        limits = {
            "deadline": ("duration", self.deadline, format_duration),
            "budget": ("cost", self.budget, format_amount),
            "memory": ("memory", capacity, format_memory),
        }
        violated = {}
        margins = []
        for name, (measure, limit, format_limit) in limits.items():
            if limit == math.inf or not (estimate := row.measures.get(measure)):
                continue
            if estimate.value > limit:
                violated[name] = f"the {name} of {format_limit(limit)}"
            elif name != "memory":
                verdict = "is met even" if estimate.high <= limit else "would be exceeded"
                margins.append(
                    f"The {name} of {format_limit(limit)} {verdict} at the slow end of the interval."
                )
        lead = "Recommended plan"
        if violated:
            lead = f"No plan that was searched stays within {' and '.join(violated.values())}. The nearest plan"
        return list(violated), [
            f"{lead}: {describe_plan(row)}.",
            describe_run(row.measures),
            *margins,
        ]


def name_plan(row: Row) -> str:
    """Name the mechanism and the hardware of a row."""
    plan = row.coordinates
    text = f"{plan['mechanism']} with {count(plan['workers'], 'worker')}"
    if plan["cluster"]:
        text += f" on {plan['cluster']}"
    return text


def describe_plan(row: Row) -> str:
    """Name the mechanism, hardware and settings of a row."""
    batch = f"global batch {row.measures['global_batch'].value:,}"
    return ", ".join([name_plan(row), *_list_settings(row), batch])


def _list_settings(row: Row) -> Iterator[str]:
    plan = row.coordinates
    passes = "microbatches" if "stages" in plan else "accumulation"
    for name in ("batch", "tensor", "stages", "shards", passes):
        if name in plan and (plan[name] > 1 or name == "batch"):
            yield f"{name}={plan[name]:g}"
    if plan.get("recompute"):
        yield "recompute=true"
    if "bucket" in plan:
        yield f"bucket_cap_mb={plan['bucket'] / 2**20:g}"


@immutable(kw_only=True, repr=False, enforced=True)
class Recommendation(Prediction):
    """The fastest plan found for each cluster and number of workers, and the best of them.

    The measures are those of a :class:`Prediction`, such as ``duration`` in seconds. In
    ``to_pandas()``, the Boolean columns ``best`` and ``front`` mark the chosen plan and the front.
    Only the chosen plan has prediction intervals. Their ends are NaN in the other rows.

    Attributes
    ----------
    goal : Goal
        The deadline in seconds, and the budget.
    nearest : Row
        The best plan or, if none is feasible, the one that comes closest. ``focus`` is its model.
    violated : sequence of str
        Which of "deadline", "budget" and "memory" it exceeds.
    launch : Launch or None
        The settings of the best plan for the framework.
    """

    goal: Goal
    nearest: Row
    violated: Sequence[str]
    launch: Launch | None = None

    @property
    def best(self) -> Row | None:
        """The recommended plan, or None if none is feasible."""
        return None if self.violated else self.nearest

    @property
    def front(self) -> list[Row]:
        """The chosen plan and those that no other beats in both time and cost, the slowest first."""
        front = []
        lowest_cost = math.inf
        for row in sorted(self.rows, key=get_time_and_cost):
            _, cost = get_time_and_cost(row)
            if cost < lowest_cost or row is self.nearest:
                front.append(row)
            lowest_cost = min(lowest_cost, cost)
        return front[::-1]

    def _list_columns(self) -> Iterator[tuple[str, list[Any]]]:
        yield from Prediction._list_columns(self)
        front = self.front
        yield "front", [row in front for row in self.rows]
        yield "best", [row is self.best for row in self.rows]

    def decisive_blocks(self, verbose: bool = False) -> Iterator[ResultBlock]:
        """Yield the best plan, the Pareto front and the settings for the framework."""
        yield from self.leading_blocks(verbose)
        if self.launch:
            yield self.launch.to_table()

    def blocks(self, verbose: bool = False) -> Iterator[ResultBlock]:
        """Yield the blocks by which to decide, and then the memory and the inputs."""
        yield from self.decisive_blocks(verbose)
        if verbose:
            yield self._describe_search()
            yield from self._explanation_blocks()
            yield from self._input_blocks(verbose)
            return
        if convert_row(self.nearest).get("memory_verdict") != "fits":
            yield from self.memory.splitlines()[:1]
        if self.next_measurement:
            yield self._usual_remedy or self.next_measurement
        yield from self._input_blocks(verbose, ("measured", "estimated", "fitted", "assumed"))

    def _describe_search(self) -> str:
        search = self.details["search"]
        return (
            f"The search considered {count(search['candidates'], 'plan')}, and simulated the "
            f"{search['simulated']:,} most promising."
        )

    def _list_other_runs(self) -> list[tuple[Run, float]]:
        return list(self.runs)

    def _format_table(self, verbose: bool) -> Table:
        front = self.front
        if not verbose:
            centred = front.index(self.nearest) - SHOWN_PLANS // 2
            start = max(0, min(centred, len(front) - SHOWN_PLANS))
            front = front[start : start + SHOWN_PLANS]
        rows = []
        for row in front:
            cells = self._format_row(row)
            names = ["cluster"] if "cluster" in self.varying else []
            names += [
                "mechanism",
                "workers",
                "efficiency",
                "run time",
                "cost",
                "device hours",
                "memory",
                "verdict",
            ]
            cells = {name: cells.get(name, "") for name in names}
            cells["settings"] = " ".join(_list_settings(row))
            rows.append({" ": "*" if row is self.best else "", **cells})
        title = "Pareto front of time and cost"
        if self.best:
            title += " (* marks the chosen plan)"
        if hidden := len(self.front) - len(front):
            title += f"; --verbose shows {hidden} more"
        return tabulate(rows, title)

    def to_dict(self) -> dict[str, Any]:
        """Convert to the data of a prediction, with ``best``, ``nearest`` and ``violated``."""
        front = self.front
        rows = [
            {"cost": None, "memory": None} | convert_row(r) | {"front": r in front}
            for r in self.rows
        ]
        nearest = rows[self.rows.index(self.nearest)]
        for row in rows:
            if row is not nearest:  # Only the chosen plan has intervals.
                ends = [name for name in row if name.endswith(("low", "high"))]
                row |= {name: None for name in ends if not name.startswith("memory")}
        extra = {
            "rows": rows,
            "best": self.best and nearest,
            "nearest": nearest,
            "violated": self.violated,
            "launch": self.launch and asdict(self.launch),
        }
        return Prediction.to_dict(self) | dict(value_to_json(extra))
