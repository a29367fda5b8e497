"""The values in the labels of a diagram: how accurately they are computed, and how they are printed.

A label needs two digits, but none below the *resolution* of its kind: 0.01 tokens, one percentage
point, or about a hundredth of the highest throughput. It is *complete* if the half-width of its
interval is at most half a unit in the last of these places. A queue of 0.0003 ± 0.0002 is thus
complete, and is printed as "< 0.01". A simulation ends when all labels are complete.

A digit is *known* if the whole interval rounds to it. That of 1.66 ± 0.03 does not, so this label is
complete but marked, as "≈ 1.7". No run would be long enough to know the second digit of 1.65.
"""

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from statistics import fmean
from typing import Any, Final

from spn.core.expr.units import TIME_UNITS
from spn.core.formatting import number
from spn.core.model import Model
from spn.core.net.model import count_nodes
from spn.core.result import Estimate, Result
from spn.core.training import is_training
from spn.simulation.estimators.base import PatientRule
from spn.solvers.auto.methods import AUTO
from spn.solvers.auto.options import check_targets
from spn.solvers.auto.selection import solve
from spn.solvers.simulation import NAME as SIMULATE
from spn.viz.diagram.quantities import Unit

DIGITS: Final = 3  # the most that are printed
NEEDED_DIGITS: Final = 2
ROUGH: Final = "≈"
DOUBTFUL: Final = "(?)"
MARKS: Final = {ROUGH: "approximate", DOUBTFUL: "not converged"}
MAX_ROUGH_ERROR: Final = 0.1  # relative half-width up to which a value is called approximate
PRECISION: Final = 0.05  # relative half-width that two known digits imply
# The second digit of a queue at 95 % load would take minutes. These firings take a second or two,
# and a large net gets more for each transition.
MAX_FIRINGS: Final = 20_000_000
FIRINGS_PER_TRANSITION: Final = 10_000
MIN_FIRINGS: Final = 1_000_000  # They take about 0.1 s, and halve the number of marked labels.
# Copies differ if they are this many half-widths apart. Noise spreads 64 equal ones over about 2.4.
SEPARATION: Final = 3.0
ROUNDING: Final = 1e-9  # error of an exact value, relative to the highest one or to 1
# Per second. Slower nets get a longer unit of time, but training is usually measured in seconds.
MIN_RATE: Final = 0.1
MIN_TRAINING_RATE: Final = 1e-3

Solver = Callable[[Model], Result]


def compute_labels(model: Model, solver: Solver) -> Result:
    """Compute the measures of a diagram. :func:`spn.solve` is told how accurate they must be."""
    options: dict[str, Any] = {}
    function: object = solver
    if isinstance(solver, partial):
        function = solver.func
        options = dict(solver.keywords)
    if function is solve and options.get("method", AUTO) in (AUTO, SIMULATE):
        # Without a precision of its own, the simulator does not dwell on values near zero.
        precision = options.pop("precision", None) or PRECISION

        check_targets({"precision": precision})

        def is_complete(estimates: Mapping[str, Estimate]) -> bool:
            return Formatter(model, estimates).is_complete(precision)

        firings = max(MAX_FIRINGS, FIRINGS_PER_TRANSITION * count_nodes(model.net)[1])
        effort = max(1, (PRECISION / precision) ** 2)
        limit = options.setdefault("max_firings", effort * firings) or math.inf
        options.setdefault("until", PatientRule(is_complete, MIN_FIRINGS * (limit >= firings)))
        solver = partial(solve, **options)
    return solver(model).require_all_measures()


def _get_error(estimate: Estimate) -> float:
    """Return the half-width. A value that never varied has none, and is trusted unless provisional."""
    error = estimate.error or 0.0
    return error if math.isfinite(error) else 0.0


def are_alike(estimates: Sequence[Estimate]) -> bool:
    """Return whether the differences between some estimates may be mere noise."""
    values = [e.value for e in estimates]
    noise = SEPARATION * max(map(_get_error, estimates))
    return math.isclose(min(values), max(values), rel_tol=10 ** -(DIGITS + 1), abs_tol=noise)


def find_span(estimates: Sequence[Estimate]) -> list[Estimate]:
    """Return the lowest and the highest of some copies, or one estimate that fits them all."""
    is_provisional = any(e.is_provisional for e in estimates)
    low, high = (extreme(estimates, key=lambda e: e.value) for extreme in (min, max))
    ends = [low, high]
    if are_alike(estimates):
        ends = [high]
        if high.confidence and low.value < high.value:
            error = max(_get_error(high), (high.value - low.value) / 2)
            ends = [replace(high, value=fmean(e.value for e in estimates), error=error)]
    return [replace(e, is_provisional=is_provisional) for e in ends]


class Formatter:
    """Prints the values of one diagram, in which all throughputs have the same unit.

    Attributes
    ----------
    highest_rate : float
        The highest throughput, per second.
    marks : set of str
        The keys of MARKS that have been printed so far.
    """

    def __init__(self, model: Model, estimates: Mapping[str, Estimate]) -> None:
        self.estimates = estimates.values()
        rates = (e.value for e in self.estimates if e.unit == Unit.RATE)
        self.highest_rate = max(filter(math.isfinite, rates), default=0.0)
        rate, seconds = _choose_rate_unit(model, self.highest_rate)
        self._suffixes = {
            Unit.TOKENS: "",
            Unit.WAITING: " waiting",
            Unit.RATE: rate,
            Unit.SHARE: " %",
        }
        self._factors = {Unit.TOKENS: 1, Unit.WAITING: 1, Unit.RATE: seconds, Unit.SHARE: 100}
        self._resolutions = {
            Unit.TOKENS: 0.01,
            Unit.WAITING: 0.1,  # A finer one would take longer than the mean of the same place.
            Unit.RATE: _find_step(self.highest_rate * seconds or 1.0, DIGITS),
            Unit.SHARE: 1.0,
        }
        self.marks: set[str] = set()

    def _convert(self, estimate: Estimate) -> tuple[float, float, float]:
        """Return the value, the half-width and the resolution, in the unit that is printed."""
        unit = Unit(estimate.unit)
        factor = self._factors[unit]
        return factor * estimate.value, factor * _get_error(estimate), self._resolutions[unit]

    def is_complete(self, precision: float = PRECISION) -> bool:
        """Return whether all labels have their digits, and any higher relative `precision`."""
        for estimate in self.estimates:
            value, error, resolution = self._convert(estimate)
            if estimate.is_provisional or not math.isfinite(value):
                return False
            target = min(_find_step(value, NEEDED_DIGITS) / 2, precision * abs(value))
            if error > max(target, resolution / 2 * min(1, precision / PRECISION)):
                return False
        return True

    def format_limit(self, value: float, unit: Unit) -> str:
        """Format the end of a scale."""
        rounded = float(f"{self._factors[unit] * value:.{NEEDED_DIGITS}g}")
        return number(rounded) + self._suffixes[unit]

    def format_span(self, ends: Sequence[Estimate]) -> str:
        """Format one value or a range, such as ``10 to 90 %``, with a mark if it is uncertain."""
        digits = DIGITS if len(ends) == 1 else NEEDED_DIGITS
        texts, marks = zip(*(self._format_value(end, digits) for end in ends), strict=True)
        if len(set(texts)) > 1 and texts[0].startswith("<"):
            texts = ("0", texts[1])
        text = " to ".join(dict.fromkeys(texts)) + self._suffixes[Unit(ends[0].unit)]
        if DOUBTFUL in marks:
            self.marks.add(DOUBTFUL)
            return text + DOUBTFUL
        if ROUGH in marks:
            self.marks.add(ROUGH)
            return f"{ROUGH} {text}"
        return text

    def _format_value(self, estimate: Estimate, digits: int) -> tuple[str, str]:
        """Return the known digits of a value, or else the needed ones and a mark."""
        value, error, resolution = self._convert(estimate)
        if not math.isfinite(value):
            return "∞" if value > 0 else "unknown", ""
        if abs(value) < ROUNDING * resolution:
            value = 0.0
        if estimate.is_provisional and error and value + SEPARATION * error < resolution:
            return f"< {number(resolution)}", ""  # A few rare episodes suffice for this bound.
        needed = max(_find_step(value, NEEDED_DIGITS), resolution)
        if estimate.is_provisional or error > needed / 2:
            is_rough = not estimate.is_provisional and error <= max(
                MAX_ROUGH_ERROR * abs(value), 2 * needed
            )
            return _format_multiple(value, min(1.0, needed)), ROUGH if is_rough else DOUBTFUL
        finest = min(1.0, _find_step(value, digits))
        if not error or (error <= finest / 2 and not estimate.confidence):
            return number(value, digits), ""
        step = max(finest, 10.0 ** math.ceil(math.log10(2 * error)))
        if value + error < resolution and step > _find_step(value, 1):
            return f"< {number(resolution)}", ""
        while step < 2 * min(1.0, needed):  # Both are powers of ten, up to rounding.
            if round((value - error) / step) == round((value + error) / step):
                return _format_multiple(value, step), ""
            step *= 10
        # In 230 ± 4, the zero only holds a place.
        return _format_multiple(value, needed if error > 0.5 else min(1.0, needed)), ROUGH


def _find_step(value: float, digits: int) -> float:
    """Return the unit in the last place of a value with some significant digits."""
    if not value:
        return 0.0
    rounded = float(f"{abs(value):.{digits}g}")  # With two digits, 0.998 is 1.0 and not 1.00.
    return 10.0 ** (math.floor(math.log10(rounded)) + 1 - digits)


def _format_multiple(value: float, step: float) -> str:
    """Round to a multiple of a power of ten, and keep the trailing zeros."""
    decimals = max(0, -round(math.log10(step)))
    return f"{round(value / step) * step:.{decimals}f}"


def _choose_rate_unit(model: Model, highest: float) -> tuple[str, float]:
    """Return the unit for rates of up to `highest` per second, and the seconds in its period."""
    if model.unitless:
        return "", 1
    if not 0 < highest < (MIN_TRAINING_RATE if is_training(model) else MIN_RATE):
        return "/s", 1
    # A rate of exactly 1/min is common, and its estimate may be a little lower.
    unit = next((u for u in ("min", "h", "d") if highest * TIME_UNITS[u] >= 0.95), "year")
    return f"/{unit}", float(TIME_UNITS[unit])
