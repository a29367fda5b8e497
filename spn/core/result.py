"""Results of analyses and their conversion to JSON."""

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import field, fields, is_dataclass, replace
from numbers import Real
from typing import Any, Literal

from spn.core.display import ResultBlock, Tabular
from spn.core.errors import AnalysisError, Diagnostic
from spn.core.expr.dimensions import NUMBER, TIME
from spn.core.expr.units import name_base_unit
from spn.core.formatting import (
    DIGITS,
    PERCENTAGE_POINTS,
    describe_marking,
    duration,
    estimate,
    join_names,
    label_with_unit,
    number,
    percent,
    quantity,
    shorten,
    with_unit,
)
from spn.core.grouping import group_pairs
from spn.core.immutable import immutable
from spn.core.model import Model
from spn.core.note import OVERRIDING_KINDS, Note, NoteKind, merge_notes
from spn.core.table import Align, Column, Table
lazy from spn.core.latex import ResultOrigin

MAX_LISTED = 12  # recurrent classes, places of a marking, or firings at each end of a run
NOT_CONVERGED = "not converged"  # the note of a provisional estimate
FAILED = "failed"  # shown in place of a value that could not be computed
UNKNOWN = "unknown"  # shown in place of a value that a simulation could not determine
MIN_SHORTFALL = 1e-9  # A value that is closer to 1 may differ from it only by a solver's error.
ROUGH_DIGITS = 3  # of ratios and other values that are rounded on purpose
WIDE_INTERVAL = 0.05  # half-width, relative to the value, from which a note gives the reason
MAX_REASON = 70  # characters in the table of properties
ROUNDED_ZERO = 1e-9  # A share that is computed as 1 - a / b may be this large although a equals b.
# The default absolute half-width of probabilities, utilisations and mean token counts, by
# judgement. Without it, P(#q >= 4) = 0.0001 in a queue at load 0.1 would run for long: ten
# million firings give only ± 5 %.
NEAR_ZERO = 0.001


@immutable(kw_only=True, enforced=True)
class Estimate:
    """A computed value with its accuracy. All numbers are in base units (seconds, bytes).

    Attributes
    ----------
    value : float
        The point estimate.
    kind : {"exact", "approximate", "statistical"}
        Exact values have only rounding and a small numerical error.
    error : float or None
        Half-width of the confidence interval, or the numerical error. None if not estimated.
    confidence : float or None
        Confidence level of a statistical estimate.
    interval : (float, float) or None
        The ends of an asymmetric interval. `error` is then its longer side.
    unit, unit_factor : str, float
        The value is displayed as ``value / unit_factor`` in `unit`. The unit of `value` itself
        is `base_unit`.
    method : str
        The method that computed the value.
    samples : int or None
        Number of batches or replications.
    note : str
        A few words that tables show beside this value.
    is_provisional : bool
        Whether a simulation broke a convergence rule, so that the interval proves nothing.
    is_lower_bound : bool
        Whether the value omits an unknown part, as a peak of memory without activations does.
    digits : int
        Significant digits to display if the error does not determine them.
    failure : Diagnostic or None
        Why the measure could not be computed. `value` is then NaN.

    Examples
    --------
    >>> print(spn.Estimate(value=8.0892, kind="statistical", error=0.12, unit="1/s"))
    8.09 ± 0.12/s
    """

    value: float
    kind: Literal["exact", "approximate", "statistical"] = "exact"
    error: float | None = None
    confidence: float | None = None
    interval: tuple[float, float] | None = None
    unit: str = ""
    unit_factor: float = 1.0
    method: str = field(default="", compare=False)
    samples: int | None = None
    note: str = ""
    is_provisional: bool = field(default=False, repr=False)
    is_lower_bound: bool = field(default=False, repr=False)
    digits: int = field(default=DIGITS, repr=False)
    failure: Diagnostic | None = field(default=None, repr=False)

    @property
    def base_unit(self) -> str:
        """The unit of the value and its interval, such as "s" if they are displayed in "ms"."""
        if self.unit == PERCENTAGE_POINTS:
            return ""
        return name_base_unit(self.unit, self.unit_factor)

    @property
    def low(self) -> float:
        """The lower end of the interval."""
        return self.interval[0] if self.interval else self.value - (self.error or 0.0)

    @property
    def high(self) -> float:
        """The upper end of the interval."""
        return self.interval[1] if self.interval else self.value + (self.error or 0.0)

    @property
    def half_width(self) -> float | None:
        """Half the length of the interval, or None if there is none."""
        return (self.high - self.low) / 2 if self.interval else self.error

    def scaled(self, factor: float) -> Estimate:
        """Return the estimate of a constant multiple."""
        low, high = sorted((self.low * factor, self.high * factor))
        error = self.error and self.error * abs(factor)
        return replace(
            self, value=self.value * factor, error=error, interval=self.interval and (low, high)
        )

    def in_unit_of(self, other: Estimate) -> Estimate:
        """Return a copy with the display unit of another estimate."""
        return replace(self, unit=other.unit, unit_factor=other.unit_factor)

    def cells(self) -> tuple[str, str]:
        """Format the value and its error. A numerical error below the printed digits is omitted."""
        if self.failure:
            return FAILED, ""
        if self.is_provisional and math.isnan(self.value):
            return UNKNOWN, ""
        e = self.scaled(1 / self.unit_factor)
        negligible = not e.confidence and (e.half_width or 0.0) <= abs(e.value) * 10**-e.digits
        width = None if negligible else e.half_width
        if width and (certain := self._format_certain_digits()):
            return certain, ""
        noise = e.kind == "exact" and width and abs(e.value) < width < math.inf
        value, error = estimate(0.0 if noise else e.value, width, self._count_digits())
        if e.interval and all(float(x).is_integer() for x in (e.value, *e.interval)):
            return number(e.value), f"[{number(e.low)}, {number(e.high)}]"
        if e.interval:
            return value, f"[{estimate(e.low, width)[0]}, {estimate(e.high, width)[0]}]"
        if e.value in (0, math.inf) and width == 0:  # such as a staleness that is proved to be 0
            return value, ""
        if e.value == 0 and e.confidence and width and width < math.inf:
            return "0", f"(< {number(width, 2)})"  # an event that the runs have not seen
        return value, error and f"± {error}"

    def _format_certain_digits(self) -> str:
        """Return the digits that a numerical error cannot change, or "" if they are too few.

        For example, every value within 4.58490 ± 0.00039 is rounded to 4.585.
        """
        if self.confidence or self.interval or self.kind == "statistical":
            return ""
        ends = self.low / self.unit_factor, self.high / self.unit_factor
        is_below_one = self.unit in ("", "%") and self.high < 1 - MIN_SHORTFALL
        for digits in range(self._count_digits(), ROUGH_DIGITS - 1, -1):
            low, high = (number(end, digits, keep_zeros=True) for end in ends)
            if is_below_one and float(high) * self.unit_factor >= 1:
                break
            if low == high:
                return low
        return ""

    def _count_digits(self) -> int:
        """Return the digits to show. An availability of 99.999963 % must not be rounded to 100 %."""
        shortfall = 1 - self.value
        is_resolved = shortfall > max(MIN_SHORTFALL, 10 * (self.error or 0.0))
        if self.unit in ("", "%") and self.digits > ROUGH_DIGITS and is_resolved and shortfall < 1:
            nines = math.floor(-math.log10(shortfall))
            return max(self.digits, nines + 2)
        return self.digits

    def __str__(self) -> str:
        text = " ".join(self.cells()).strip()
        return text if text in (FAILED, UNKNOWN) else with_unit(text, self.unit)

    def to_record(self) -> dict[str, Any]:
        """Return the fields in the base unit. Without an interval, its ends are None."""
        record: dict[str, Any] = {"value": float(self.value)}
        for name in ("half_width", "low", "high"):
            record[name] = None if self.half_width is None else float(getattr(self, name))
        record |= {"confidence": self.confidence, "unit": self.base_unit}
        record |= {name: getattr(self, name) for name in ("kind", "method", "samples", "note")}
        if self.failure:
            record |= {"kind": FAILED, "note": self.failure.headline()}
        return record


@immutable(kw_only=True, enforced=True)
class RecurrentClass:
    """A recurrent class with its absorption probability and conditional measures."""

    probability: float
    size: int
    # "recurrent", "dead" (no transition enabled) or "stuck" (enabled, but every speed is 0)
    kind: str
    marking: Mapping[str, int]  # a member: its non-empty places
    measures: Mapping[str, float]
    is_final: bool = False  # whether it is dead, and by the net's structure no token waits


@immutable(kw_only=True, enforced=True)
class Verdict:
    """The outcome for one property. It is true if the property is proved.

    :func:`spn.solve` and :func:`spn.prove` return verdicts under ``properties``.

    Attributes
    ----------
    holds : bool or None
        True if proved for the timed net, False if refuted, and None if undecided.
    claim, reason : str
        The property as written, and how it was decided or why it was not.
    obstacle : str
        If a limit left it undecided, what else stood in the way of a proof.
    advice : str
        If it is undecided, the lemma that may complete a proof.
    is_structural : bool
        Whether it follows from the structure of the net, without a search.
    limit : {"work", "time"} or None
        The limit that left it undecided, if any. Only "time" depends on the machine.
    untimed : bool or None
        Whether it holds with the delays ignored, if that is known.
    invariants : tuple of str
        The facts from which it follows, unless `reason` states them. ``[i]`` is any replica.
    assumptions : tuple of str
        The conditions under which the verdict is meant, such as the absence of further faults.
    timeouts : tuple of str
        If not empty, `progress` or `survives` holds unless these transitions prevent every step or
        update. Whether they do depends on the delays.
    firings, story : tuple of str
        A run that violates it, and a description of that run. If it is undecided, the run may need
        other delays than the model's. For a proved limit on staleness, :func:`spn.prove` gives a run
        with the largest staleness.
    marking : mapping of str to int, or None
        The non-empty places at the end of that run.
    checked : tuple of dict
        With ``for_all``, the parameter values for which it was found to hold one by one.
    size : dict
        With ``for_all``, the smallest parameter values for which it was found to fail.

    Examples
    --------
    >>> model = spn.parse("place up = 1  timed fail : up -> ~ exp(mean = 1 h)")
    >>> outcome = spn.prove(model)["no_deadlock"]
    >>> outcome.holds, outcome.firings
    (False, ('fail',))
    """

    holds: bool | None
    claim: str = ""
    reason: str = ""
    obstacle: str = ""
    advice: str = ""
    is_structural: bool = False
    limit: str | None = None
    untimed: bool | None = None
    invariants: tuple[str, ...] = ()
    assumptions: tuple[str, ...] = ()
    timeouts: tuple[str, ...] = ()
    firings: tuple[str, ...] = ()
    story: tuple[str, ...] = ()
    marking: Mapping[str, int] | None = None
    checked: tuple[Mapping[str, int], ...] = ()
    size: Mapping[str, int] = field(default_factory=dict)

    def __bool__(self) -> bool:
        """Whether the property is known to hold."""
        return self.holds is True

    @property
    def verdict(self) -> str:
        """The outcome in one word: proved, refuted or undecided."""
        return {True: "proved", False: "refuted", None: "undecided"}[self.holds]

    def cell(self) -> str:
        """Format the outcome for a table of results, in which a failure must stand out."""
        return {True: "holds", False: "FAILS", None: "undecided"}[self.holds]

    def summarise_reason(self) -> str:
        """Return `reason`, without the equations that a structural proof lists if they are long."""
        if self.is_structural and len(self.reason) > MAX_REASON:
            return "follows from the structure of the net"
        return self.reason

    def counterexample(self) -> str:
        """Describe the run that violates the property, or return "" if there is none."""
        if self.holds is not False or self.marking is None:
            return ""
        firings = list(self.firings)
        if (omitted := len(firings) - 2 * MAX_LISTED) > 0:
            firings[MAX_LISTED:-MAX_LISTED] = [f"… ({omitted} more) …"]
        state = describe_marking(self.marking, MAX_LISTED)
        if not firings:
            return f"does not hold at the start, with {state}"
        return f"does not hold after firing {', '.join(firings)}, which leaves {state}"


@immutable(kw_only=True, enforced=True)
class Provenance:
    """The information needed to reproduce a result.

    `parameters` has all values in base units, and `given` has texts such as "workers = 8" for
    those that the user set.
    """

    version: str
    model: str
    digest: str
    parameters: Mapping[str, float]
    options: Mapping[str, Any] = field(default_factory=dict)
    seed: int | None = None
    versions: Mapping[str, str] = field(default_factory=dict)
    given: Sequence[str] = ()


@immutable(kw_only=True, repr=False, enforced=True)
class Result(Tabular):
    """The result of :func:`spn.solve` or :func:`spn.simulate`.

    ``result[name]`` is the value of a measure in base units (seconds, bytes). As with a dictionary,
    ``in``, ``len`` and iteration refer to the names of the computed measures. A measure that
    could not be computed is listed in :attr:`failures`, and ``result[name]`` raises its error.
    If a queue is overloaded, :attr:`growing_places` names it, and its mean length is infinite.

    Attributes
    ----------
    method, reason : str
        The solution method and why it was selected.
    measures : mapping of str to Estimate
        Value, uncertainty and display unit of each measure.
    residual : float or None
        Residual of a numerical solution. None for simulation.
    converged : bool
        False if a computed measure did not reach the requested accuracy.
    classes : tuple of RecurrentClass
        The recurrent classes, if there are several or a marking is absorbing.
    properties : mapping of str to Verdict
        The verdict on each declared property.
    details : mapping
        Statistics of the method, such as numbers of states or firings.
    notes : tuple of Note
        Caveats on the values. :meth:`list_notes` adds those that follow from the other attributes.
    seconds : float
        Duration of the analysis.
    provenance : Provenance or None
        The information needed to reproduce the result.

    Examples
    --------
    >>> builder = spn.NetBuilder()
    >>> builder.place("idle", 1)
    >>> builder.timed("work", "idle", "idle", rate=2)
    >>> jobs = spn.Measure(name="jobs", body=spn.Throughput("work"))
    >>> result = spn.solve(spn.Model(name="loop", net=builder.build(), measures=(jobs,)))
    >>> round(result["jobs"], 6)
    2.0
    """

    method: str
    reason: str
    measures: Mapping[str, Estimate]
    residual: float | None = None
    converged: bool = True
    classes: tuple[RecurrentClass, ...] = ()
    properties: Mapping[str, Verdict] = field(default_factory=dict)
    details: Mapping[str, Any] = field(default_factory=dict)
    notes: tuple[Note, ...] = ()
    seconds: float = 0.0
    provenance: Provenance | None = None

    def __post_init__(self) -> None:
        measures = {
            n: e if e.method else replace(e, method=self.method) for n, e in self.measures.items()
        }
        object.__setattr__(self, "measures", measures)

    @property
    def seed(self) -> int | None:
        """The seed of a simulation."""
        return self.provenance.seed if self.provenance else None

    @property
    def interrupted(self) -> bool:
        """Whether Ctrl-C ended the analysis early."""
        return bool(self.details.get("interrupted"))

    @property
    def failures(self) -> dict[str, Diagnostic]:
        """The reason for each measure that could not be computed, by name."""
        return {name: e.failure for name, e in self.measures.items() if e.failure}

    @property
    def growing_places(self) -> list[str]:
        """The places that were found to grow without bound. If any, there is no steady state."""
        return self.list_subjects(NoteKind.NO_STEADY_STATE)

    def list_subjects(self, kind: NoteKind) -> list[str]:
        """Return the places, options or parameters that the notes of one kind are about."""
        notes = (note for note in self.notes if note.kind is kind)
        return list(dict.fromkeys(name for note in notes for name in note.subjects))

    def require_all_measures(self) -> Result:
        """Return the result itself, or raise AnalysisError if a measure could not be computed."""
        if failures := self.failures:
            raise AnalysisError(*dict.fromkeys(failures.values()))
        return self

    def __getitem__(self, name: str) -> float:
        """Return the value of a measure in base units, or raise KeyError or AnalysisError."""
        if name not in self.measures:
            raise KeyError(
                f"there is no measure {name!r}; there are {', '.join(self.measures) or 'none'}"
            )
        if failure := self.measures[name].failure:
            raise AnalysisError(failure)
        return self.measures[name].value

    def keys(self) -> list[str]:
        """Return the names of the computed measures, so that ``dict(result)`` gives their values."""
        return [name for name, e in self.measures.items() if not e.failure]

    def __iter__(self) -> Iterator[str]:
        return iter(self.keys())

    def __len__(self) -> int:
        return len(self.keys())

    def __bool__(self) -> bool:
        """Return True, also for a result that has only properties."""
        return True

    def to_dict(self) -> dict[str, Any]:
        """Convert to JSON-compatible data, in base units.

        Non-finite numbers become the strings ``"nan"``, ``"inf"`` and ``"-inf"``.
        """
        data = record_to_json(self)
        data["measures"] = {name: value_to_json(v.to_record()) for name, v in self.measures.items()}
        data["growing_places"] = self.growing_places
        data["notes"] = [str(note) for note in self.notes]
        data["diagnostics"] = [note.to_dict() for note in self.list_notes()]
        return data

    def to_records(self) -> list[dict[str, Any]]:
        """Return one record per measure, in base units, and one per property."""
        return [
            *(
                {"measure": name, **e.to_record(), "converged": self.converged and not e.failure}
                for name, e in self.measures.items()
            ),
            *({"property": name, "holds": p.holds} for name, p in self.properties.items()),
        ]

    def to_table(self) -> Table:
        """Tabulate the measures."""
        levels = {e.confidence for e in self.measures.values() if e.confidence}
        error = f"{percent(levels.pop())} interval" if len(levels) == 1 else "estimated error"
        return Table(
            (
                Column("measure"),
                Column("value", Align.POINT),
                Column(error),
                Column("unit"),
                Column("note"),
            ),
            tuple(
                (n, *e.cells(), with_unit("", e.unit).strip(), e.note)
                for n, e in self.measures.items()
            ),
        )

    def _describe_origin(self) -> ResultOrigin:
        if self.provenance is None:
            return ResultOrigin()
        values = [f"{name} = {number(x)}" for name, x in self.provenance.parameters.items()]
        return ResultOrigin(self.provenance.given, comments=values)

    def blocks(self, verbose: bool = False) -> Iterator[ResultBlock]:
        """Yield the measures, properties and caveats; if `verbose`, also solver statistics."""
        yield from self.measure_blocks()
        yield from self.closing_blocks(verbose)

    def measure_blocks(self) -> Iterator[Table]:
        """Yield the tables that can be shown before the properties are checked."""
        if self.measures:
            yield self.to_table()
        if self.classes:
            yield self._class_table()

    def closing_blocks(self, verbose: bool = False) -> Iterator[ResultBlock]:
        """Yield everything that follows :meth:`measure_blocks`."""
        if self.properties:
            yield Table(
                tuple(map(Column, ("property", "verdict", "claim", "reason"))),
                tuple(
                    (
                        n,
                        p.cell(),
                        *(
                            (p.claim, p.reason)
                            if verbose
                            else ("", shorten(p.summarise_reason(), MAX_REASON))
                        ),
                    )
                    for n, p in self.properties.items()
                ),
            )
        for name, p in self.properties.items():
            if not (p.holds or p.counterexample() or verbose) and len(p.reason) > MAX_REASON:
                outcome = "is undecided" if p.holds is None else "fails"
                yield Note(f"{name} {outcome}: {p.reason}", NoteKind.PROPERTY)
            if p.holds and p.assumptions:
                yield Note(f"{name} assumes {join_names(p.assumptions)}", NoteKind.PROPERTY)
        yield from self.list_notes()
        yield from self.explain_wide_intervals(self.measures)
        if accuracy := describe_accuracy(self.measures.values(), self.seed):
            yield accuracy
        if simulated_time := self.details.get("simulated_time"):
            total = f"The total simulated time is {self._format_time(simulated_time, ROUGH_DIGITS)}"
            if self.provenance and (horizon := self.provenance.options.get("horizon")):
                total += f", with a horizon of {self._format_time(horizon, DIGITS)} per run"
            yield f"{total}."
        # Measures that are solved separately have a truncation each. The least accurate is shown.
        if truncations := self.details.get("truncation"):
            part = max(truncations, key=lambda part: part["error"])
            yield (
                f"The solver truncated {join_names(part['places'])} at {part['limit']:,} tokens, "
                f"with an estimated relative error of {part['error']:.0e}."
            )
        if verbose:
            yield f"The analysis took {duration(self.seconds)}."
            yield f"method: {self.method}: {self.reason}"
            yield f"statistics: {self.statistics()}"

    def name_horizon(self, unitless: bool = False) -> str:
        """Return the time that the values cover, such as "the first 8 h", or "" in the long run."""
        options = self.provenance.options if self.provenance else {}
        if not options.get("horizon"):
            return ""
        start, end = (
            quantity(options.get(name) or 0, NUMBER if unitless else TIME)
            for name in ("warmup", "horizon")
        )
        if unitless or options.get("warmup"):
            return f"the time from {start} to {end}"
        return f"the first {end}"

    def _format_time(self, seconds: float, digits: int) -> str:
        # Days would make no sense in a model without units.
        if any(e.unit for e in self.measures.values()):
            return quantity(seconds, TIME, digits)
        return f"{float(seconds):.{digits}g} s"

    def explain_wide_intervals(self, names: Iterable[str]) -> Iterator[Note]:
        """Say why a finished simulation left these measures imprecise, and what to do about it."""
        if not (self.converged and self.provenance):
            return  # The notes say why the simulation stopped early.
        options = self.provenance.options
        if options.keys().isdisjoint({"precision", "absolute", "replications"}):
            return  # Nothing was simulated, so any interval comes from a bootstrap.
        limit = max(WIDE_INTERVAL, options.get("precision") or 0.0)
        explained = {
            name
            for n in self.notes
            if n.shares and n.kind is NoteKind.ROUGH_INTERVAL
            for name in n.measures
        }
        by_reason: dict[str, list[str]] = {}
        for name in names:
            e = self.measures[name]
            is_wide = (e.half_width or 0.0) > limit * abs(e.value)
            if not (is_wide and e.confidence) or e.note or name in explained:
                continue
            if name not in (options.get("precise_for") or self.measures):
                reason = (
                    "the run ended once other measures were precise; use --for to wait for more"
                )
            elif runs := options.get("replications"):
                reason = f"there were only {runs} runs; raise --replications"
            elif (e.half_width or 0.0) <= (target := options.get("absolute") or NEAR_ZERO):
                width = f"± {number(target)}" if options.get("absolute") else "this width"
                reason = f"{width} counts as precise enough for a small value; `--precision 1%` sets a relative target instead"
            else:
                continue
            by_reason.setdefault(reason, []).append(name)
        for reason, wide in by_reason.items():
            message = f"the interval is wide for {join_names(wide)}, because {reason}"
            yield Note(message, NoteKind.ROUGH_INTERVAL, tuple(wide))

    def warnings(self) -> Iterator[str]:
        """Yield the texts of :meth:`list_notes`."""
        return map(str, self.list_notes())

    def list_notes(self) -> Iterator[Note]:
        """Yield what a reader must know before using the values."""
        failed = group_pairs((failure, name) for name, failure in self.failures.items())
        for failure, names in failed.items():
            reason = "; ".join(filter(None, (failure.message, failure.help)))
            message = f"{join_names(names)} failed: {reason}"
            yield Note(message, NoteKind.FAILED_MEASURE, tuple(names), code=failure.code)
        if not self.converged:
            yield from self._note_missed_accuracy()
        first_with: dict[str, str] = {}
        for name, p in self.properties.items():
            if run := p.counterexample():
                first = first_with.setdefault(run, name)
                outcome = run if first == name else f"fails in the same run as {first}"
                yield Note(f"{name} {outcome}", NoteKind.PROPERTY, subjects=(name,))
        yield from self.notes

    def with_notes(self, *notes: Note) -> Result:
        """Return the result with further notes, once each."""
        return replace(self, notes=merge_notes([*self.notes, *notes])) if notes else self

    def with_model_notes(self, model: Model) -> Result:
        """Return the result with the warnings and notes about its model, once each."""
        # A result that exists does not depend on the open questions, except in its failures.
        notes = [Note.from_warning(w) for w in model.warnings if not w.stops_results]
        for note in model.notes:
            if note.kind is not NoteKind.DISCARDS:
                notes.append(note)
            elif (share := self.measures.get(note.measures[0])) and share.low > ROUNDED_ZERO:
                notes.append(replace(note, shares=(share.value,)))
        return self.with_notes(*notes)

    def statistics(self) -> str:
        """Format the scalar details and the residual."""
        return ", ".join(
            f"{name.replace('_', ' ')} {number(value, 4) if isinstance(value, float) else value}"
            for name, value in {**self.details, "residual": self.residual}.items()
            if isinstance(value, int | float | str) and value
        )

    def _note_missed_accuracy(self) -> Iterator[Note]:
        options = self.provenance.options if self.provenance else {}
        relative = options.get("precision") or 0.0
        absolute = options.get("absolute") or 0.0
        names = [
            name
            for name, e in self.measures.items()
            if (relative or absolute)
            and name in (options.get("precise_for") or self.measures)
            and (e.is_provisional or not (e.error or 0.0) <= max(relative * abs(e.value), absolute))
        ]
        explained = {
            m for note in self.notes if note.kind in OVERRIDING_KINDS for m in note.measures
        }
        names = [name for name in names if name not in explained]
        if not names and (explained or self.growing_places):
            return
        subject = ", ".join(names) if 0 < len(names) < len(self.measures) else "the values"
        message = f"NOT CONVERGED: {subject} did not reach the requested accuracy"
        yield Note(message, NoteKind.NOT_CONVERGED, tuple(names))

    def _class_table(self) -> Table:
        columns = (
            Column("class"),
            Column("probability", Align.POINT),
            Column("markings", Align.RIGHT),
            Column("example"),
            *(Column(label_with_unit(n, e.unit), Align.POINT) for n, e in self.measures.items()),
        )
        rows = tuple(
            (
                c.kind,
                number(c.probability),
                f"{c.size:,}",
                describe_marking(c.marking, 3),
                *(
                    number(c.measures[n] / e.unit_factor) if n in c.measures else ""
                    for n, e in self.measures.items()
                ),
            )
            for c in sorted(self.classes, key=lambda c: -c.probability)[:MAX_LISTED]
        )
        scope = "one recurrent class"
        if len(self.classes) > 1:
            scope = f"one of {len(self.classes):,} recurrent classes"
        return Table(
            columns, rows, f"The net ends up in {scope} of markings, which it never leaves:"
        )


def describe_accuracy(estimates: Iterable[Estimate], seed: int | None) -> str:
    """Say how values were obtained, as in ``The values are exact (method: ctmc).``."""
    computed = [e for e in estimates if not e.failure]
    # One method can give both exact and approximate values, which then share a sentence.
    is_exact = all(e.confidence or e.kind == "exact" for e in computed)
    groups: dict[float | None, dict[str, None]] = {}  # methods, by confidence level
    for e in computed:
        groups.setdefault(e.confidence, {})[e.method] = None
    seeded = "" if seed is None else f" with seed {seed}"
    sentences = []
    subject = "Some values" if len(groups) > 1 else "The values"
    for confidence, names in groups.items():
        methods = f"{'methods' if len(names) > 1 else 'method'}: {', '.join(names)}"
        if confidence is None:
            origin = "are exact" if is_exact else "were computed numerically"
            sentences.append(f"{subject} {origin} ({methods}).")
        else:
            origin = (
                f"simulated{seeded}"
                if [*names] == ["simulate"]
                else f"estimated{seeded} ({methods})"
            )
            sentences.append(
                f"{subject} were {origin} and have {percent(confidence, 5)} confidence intervals."
            )
        subject = "The others" if len(sentences) == len(groups) - 1 else "Some"
    return " ".join(sentences)


def record_to_json(record: Any) -> dict[str, Any]:
    """Convert a dataclass to JSON-compatible data; non-finite numbers become strings."""
    return {f.name: value_to_json(getattr(record, f.name)) for f in fields(record)}


def value_to_json(data: object) -> Any:
    """Convert a value to JSON-compatible data; non-finite numbers become strings."""
    match data:
        case Mapping():
            return {str(k): value_to_json(v) for k, v in data.items()}
        case list() | tuple():
            # A counterexample can list millions of names.
            return [v if type(v) is str else value_to_json(v) for v in data]
        case bool() | int() | str() | None:
            return data
        case Real():
            number = float(data)
            return number if math.isfinite(number) else repr(number)
    return record_to_json(data) if is_dataclass(data) and not isinstance(data, type) else str(data)


def with_missing(result: Result, names: Sequence[str]) -> Result:
    """Give a result the named measures in order, with NaN where a run had no estimate."""
    if unfinished := [name for name in names if name not in result.measures]:
        message = f"{join_names(unfinished)}: the run was stopped before the first estimate"
        note = Note(message, NoteKind.NOT_CONVERGED, tuple(unfinished))
        result = replace(result, converged=False, notes=(*result.notes, note))
    confidence = next(iter(result.measures.values())).confidence
    missing = Estimate(
        value=math.nan,
        kind="statistical",
        confidence=confidence,
        method="simulate",
        note="no estimate",
    )
    measures = {name: result.measures.get(name, missing) for name in names}
    return replace(result, measures=measures)
