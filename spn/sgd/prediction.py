"""The result of :func:`spn.predict` and its text and JSON forms."""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from typing import Any, get_args

from spn.core.expr.dimensions import BANDWIDTH, Dimension
from spn.core.formatting import count, number, quantity
from spn.core.result import value_to_json
from spn.core.result_table import ResultTable
from spn.core.table import Align, Column, Table
from spn.sgd.caveat import Caveat, rank_caveats
from spn.sgd.configuration import Configuration
from spn.sgd.measured import Run
from spn.sgd.network import Origin
from spn.sgd.profile import Profile
from spn.sgd.replay import Replay

MAX_WARNINGS = 3
MIN_SHOWN_EFFECT = 0.02  # two runs of a job differ by as much


@dataclass(frozen=True, slots=True)
class Assumption:
    """An input of a prediction, with its value in base units and as text."""

    name: str
    value: float | str
    text: str
    origin: Origin
    note: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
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
        return f"A step of {setup}: {parts}. Bottleneck: {self.bottleneck}."


@dataclass(frozen=True, slots=True)
class Change:
    """A possible change, its relative gain in throughput, and its drawback."""

    description: str
    gain: float
    cost: str = ""


@dataclass(frozen=True, slots=True, kw_only=True, repr=False)
class Prediction(ResultTable):
    """Predicted throughput by mechanism and number of workers.

    The measures are ``steps`` (worker steps per second, with a 90 % prediction interval),
    ``step_time`` (seconds), ``efficiency`` (a single worker's step time divided by this) and, if
    the model has it, ``link_load`` (the fraction of the time in which the busiest link is in use).

    Attributes
    ----------
    replay : Replay or None
        Check of the model against the trace, unless that is of one worker or a log.
    assumptions : tuple of Assumption
        Each input and where it comes from.
    breakdowns : tuple of Breakdown
        Where the time goes, for each mechanism with the most workers.
    changes : tuple of Change
        The best changes to ``focus``.
    runs : tuple of (Run, float)
        Measured runs and their predicted throughputs.
    focus, replayed : Configuration
        The models of the first mechanism with the most workers, and of the replay.
    job : Profile or None
        What the trace shows.
    """

    focus: Configuration
    replayed: Configuration | None = None
    job: Profile | None = None
    replay: Replay | None = None
    assumptions: tuple[Assumption, ...] = ()
    breakdowns: tuple[Breakdown, ...] = ()
    changes: tuple[Change, ...] = ()
    runs: tuple[tuple[Run, float], ...] = ()

    def to_table(self) -> Table:
        """Tabulate the predictions, next to measured values if there are any."""
        measured = {
            (run.mechanism, run.workers): run.value for run, _ in self.runs if run.is_comparable
        }
        rows = []
        for row in self.rows:
            key, cells = tuple(row.coordinates.values()), ["failed", "", "", "", "", ""]
            if row.result:
                steps = row.measures["steps"]
                cells[:4] = (
                    format_rate(steps.value),
                    f"{format_rate(steps.low)} to {format_rate(steps.high)}",
                    format_time(row.result["step_time"]),
                    _percent(row.result["efficiency"]),
                )
                if value := measured.get((key[0], key[1])):
                    cells[4:] = format_rate(value), _signed(steps.value / value - 1)
            rows.append((*map(str, key), *cells))
        titles = (
            "workers",
            "steps/s",
            "90 % interval",
            "step time",
            "efficiency",
            "measured",
            "error",
        )
        return Table((Column("mechanism"), *(Column(t, Align.RIGHT) for t in titles)), tuple(rows))

    @property
    def caveats(self) -> list[Caveat]:
        """All warnings, the one with the largest estimated effect first."""
        return rank_caveats(self.warnings())

    def _warning_lines(self, verbose: bool) -> Iterator[str]:
        caveats = self.caveats
        shown = [c for c in caveats if c.weight >= MIN_SHOWN_EFFECT][:MAX_WARNINGS]
        for caveat in caveats:
            # A point that is missing or did not converge is never passed over.
            is_failure = caveat.startswith(("failed", "interrupted", "NOT CONVERGED"))
            if verbose or is_failure or caveat in shown:
                yield caveat.headline()

    def leading_blocks(self, verbose: bool = False) -> Iterator[str | Table]:
        """Yield the summary, the checks and caveats, and the table."""
        yield from self.summary
        if self.job and self.job.source:
            yield f"Read {self.job.source}"
        if self.replay:
            yield str(self.replay)
        elif self.job and not self.job.source:
            steps = f"{count(len(self.job.steps), 'step')} of {format_time(self.job.step_time)}"
            yield f"Read {steps}. Checking the model needs a timeline of several workers."
        yield from self._warning_lines(verbose)
        yield self.to_table()

    def blocks(self, verbose: bool = False) -> Iterator[str | Table]:
        """Yield the leading blocks, the explanation and the inputs."""
        yield from self.leading_blocks(verbose)
        if verbose and self.breakdowns:
            yield self._breakdown_table()
        else:
            yield from map(str, self.breakdowns)
        if self.changes:
            yield Table(
                (Column("change"), Column("throughput", Align.RIGHT), Column("cost")),
                tuple((c.description, f"+{_percent(c.gain)}", c.cost) for c in self.changes),
                f"Best changes to {self.focus.mechanism} with "
                f"{count(self.focus.workers, 'worker')}",
            )
        yield from self._input_blocks(verbose)
        staged = any(a.name == "microbatches" for a in self.assumptions)
        remark = "; the stages of a pipeline share one batch" if staged else ""
        yield f"Steps are summed over all workers{remark}. Seed {self.seed}."

    def _input_blocks(self, verbose: bool) -> Iterator[str | Table]:
        if verbose:
            rows = tuple((a.name, a.text, a.origin, a.note) for a in self.assumptions)
            yield Table(tuple(map(Column, ("input", "value", "origin", "note"))), rows)
            return
        # The table names the predicted mechanisms; this entry is about the trace.
        shown = [a for a in self.assumptions if (a.name, a.origin) != ("mechanism", "assumed")]
        for origin in get_args(Origin):
            if values := [f"{a.name} {a.text}" for a in shown if a.origin == origin]:
                yield f"{origin.capitalize()}: {', '.join(values)}."
        hidden = len(self.caveats) - len(list(self._warning_lines(verbose)))
        more = f" and shows {count(hidden, 'more warning')}" if hidden else ""
        yield f"--verbose explains these inputs{more}."

    def _breakdown_table(self) -> Table:
        parts = dict.fromkeys(name for b in self.breakdowns for name in b.parts)
        rows = [
            (name, *(format_time(b.parts.get(name, math.nan)) for b in self.breakdowns))
            for name in parts
        ]
        rows.append(("median step", *(format_time(b.median) for b in self.breakdowns)))
        rows.append(("99th percentile", *(format_time(b.p99) for b in self.breakdowns)))
        rows.append(("bottleneck", *(b.bottleneck for b in self.breakdowns)))
        columns = (Column(f"{b.mechanism} ({b.workers})", Align.RIGHT) for b in self.breakdowns)
        return Table((Column("time per step"), *columns), tuple(rows))

    def to_dict(self) -> dict[str, Any]:
        """Convert to JSON-compatible data in seconds, bytes and worker steps per second."""
        rows = [
            {
                **row.coordinates,
                **{key: getattr(row.measures["steps"], key) for key in ("value", "low", "high")},
                **{name: row.result[name] for name in ("step_time", "efficiency")},
            }
            for row in self.rows
            if row.result
        ]
        replay = self.replay and asdict(self.replay) | {
            "error": self.replay.error,
            "unexplained": self.replay.unexplained,
            "ok": self.replay.ok,
        }
        doubts = [str(self.replay)] if self.replay and not self.replay.ok else []
        data = ResultTable.to_dict(self)
        del data["notes"]
        extra = {
            "rows": rows,
            "replay": replay,
            "traced": self.job and self.job.to_dict(),
            "warnings": doubts + list(map(str, self.caveats)),
            "diagnostics": [
                {"code": c.code, "message": str(c), "effect": c.effect} for c in self.caveats
            ],
            "measured": [
                asdict(r) | {"params": dict(r.params), "predicted": p} for r, p in self.runs
            ],
            **{
                key: [asdict(x) for x in getattr(self, key)]
                for key in ("assumptions", "breakdowns", "changes")
            },
        }
        return data | dict(value_to_json(extra))


def format_time(seconds: float) -> str:
    """Format a time to three digits, or a dash if it is unknown."""
    if math.isnan(seconds):
        return "-"
    return (
        f"{format_rate(seconds)} s"
        if seconds >= 0.9994
        else f"{number(round(max(0.0, seconds) * 1e3, 1 if seconds > 1e-3 else 2), 3)} ms"
    )


def format_quantity(value: float, dimension: Dimension, digits: int = 3) -> str:
    """Format a value in base units, with link rates in bits per second as they are usually sold."""
    if dimension != BANDWIDTH or not 1e3 <= 8 * value < 1e15:
        return quantity(float(f"{value:.12g}"), dimension, digits)
    power = int(math.log10(8 * value) // 3)
    return f"{float(f'{8 * value / 1000**power:.{digits}g}'):g} {' kMGT'[power]}bit/s"


def format_rate(value: float) -> str:
    """Format a number to three significant digits, without an exponent."""
    value = float(f"{value:.3g}")
    decimals = 2 - math.floor(math.log10(value)) if 0 < value < math.inf else 0
    return f"{value:,.{max(0, decimals)}f}"


def _percent(share: float) -> str:
    return "" if math.isnan(share) else f"{100 * share:.0f} %"


def _signed(share: float) -> str:
    return f"{round(100 * share, 1) + 0.0:+.1f} %"
