"""Input uncertainty: what the uncertainty of fitted parameters makes of the measures, beside the
error of sampling and never mixed with it.

Every replicate parameter set of a bootstrap is answered as the fitted one is. For an exact method
the spread of the answers is that of the input alone. For a simulation each answer has an error of
its own, independent of the others, so that the variance over replicates is that of the input plus
the mean of the squared standard errors; the second part is taken away, and the answers are drawn
together by the root of what is left, before their quantiles are taken.

Sources: Cheng and Holland, J. Statistical Computation and Simulation 57 (1997) 219-241 (two sources
of variance, bootstrap of parameters); Barton, Nelson and Xie, INFORMS J. Computing 26 (2014) 74-87
(intervals that hold both); Davison and Hinkley, Bootstrap Methods (1997), section 5.3 (percentile
intervals).
"""

from __future__ import annotations

import math
import time
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from statistics import NormalDist
from typing import Any, Generic, TypeVar

import numpy as np

from spn.core.budget import TimeLimitError, share
from spn.core.distributions.base import Floats
from spn.core.errors import AnalysisError, SpnError, make_error
from spn.core.model import Model
from spn.core.result import Estimate, Result, value_to_json
from spn.experiments.compare import Comparison, compare
from spn.experiments.study_result import Reading
from spn.io.loading import Setting, load, overridable_names
from spn.sgd.parameters import settings
from spn.sgd.replicates import LEAST, Replicates, replicates_of
from spn.simulation.streams import fresh_seed
from spn.solvers import solve

T = TypeVar("T")

# how much wider than the answer's the intervals of simulated replicates may be: a quarter of the
# work each
LOOSER = 2.0
PRECISION = 0.01  # of the answer, where none is asked for
BUDGET = 600.0  # seconds of computing for all replicates
FAILED = 0.5  # share of replicates that may have no answer


@dataclass(frozen=True, slots=True, kw_only=True)
class Spread:
    """The parts of what is not known of a measure, in base units, shown as ``x / unit_factor`` in
    ``unit``.

    ``value`` at the fitted parameters; ``half_width`` of its interval from sampling (None for an
    exact method); ``low`` and ``high`` of the interval from the uncertainty of the input, and
    ``deviation``, its standard deviation; ``total_low`` and ``total_high`` hold both (equal to the
    former for an exact method). ``replicates`` counts those with an answer, ``undefined`` those
    where the measure has no value. ``noise`` is the standard deviation that the sampling of the
    replicates themselves adds, taken away from ``deviation``.
    """

    value: float
    half_width: float | None
    low: float
    high: float
    deviation: float
    noise: float
    total_low: float
    total_high: float
    replicates: int
    undefined: int
    unit: str = ""
    unit_factor: float = 1.0

    def to_dict(self) -> dict[str, Any]:
        """Plain data for JSON, in ``unit``."""
        factor = self.unit_factor
        names = (
            "value",
            "half_width",
            "low",
            "high",
            "deviation",
            "noise",
            "total_low",
            "total_high",
        )
        shown = {
            n: None if (v := getattr(self, n)) is None else value_to_json(v / factor) for n in names
        }
        return {
            **shown,
            "replicates": self.replicates,
            "undefined": self.undefined,
            "unit": self.unit,
        }


@dataclass(frozen=True, slots=True, kw_only=True, repr=False)
class Uncertainty:
    """The ``model`` and its answer at the fitted parameters, and the :class:`Spread` of each
    measure at ``confidence``. ``uncertain`` names the parameters that the replicates vary,
    ``replicates`` counts those answered, ``failures`` gives the reasons of those without an answer
    and how often. ``complete`` is False where time ran out or an interruption came before the last
    one.
    """

    result: Result
    model: Model
    measures: Mapping[str, Spread]
    uncertain: tuple[str, ...]
    replicates: int
    confidence: float
    failures: Mapping[str, int] = field(default_factory=dict)
    notes: tuple[str, ...] = ()
    complete: bool = True
    seconds: float = 0.0

    def to_dict(self) -> dict[str, Any]:
        """Plain data for JSON, of the uncertainty alone."""
        return {
            "measures": {name: spread.to_dict() for name, spread in self.measures.items()},
            "uncertain": list(self.uncertain),
            "replicates": self.replicates,
            "confidence": self.confidence,
            "failures": dict(self.failures),
            "notes": list(self.notes),
            "complete": self.complete,
            "seconds": self.seconds,
        }

    def __repr__(self) -> str:
        from spn.sgd.uncertainty_format import uncertainty_text

        return uncertainty_text(self)


Answer = Callable[..., Result]
Watch = Callable[[int, int], None]


def input_uncertainty(
    model: str | Path,
    params: str | Path | Replicates,
    *,
    parameters: Mapping[str, Setting] | None = None,
    method: str = "auto",
    replicates: int | None = None,
    confidence: float = 0.95,
    seed: int | None = None,
    budget: float = BUDGET,
    watch: Watch | None = None,
    prepare: Callable[[Model], Model] | None = None,
    answer: Answer | None = None,
    **options: Any,
) -> Uncertainty:
    """The measures of a model file at calibrated parameters, with the intervals that the
    uncertainty of these parameters makes of them.

    ``params`` is a parameter file with its replicates beside it (``spn calibrate --bootstrap``), or
    the replicates themselves; ``parameters`` are set beside them, and are certain. ``method`` and
    ``options`` are those of :func:`spn.solve`; simulated replicates are run to twice the half-width
    that is asked for, each with a stream of its own. ``replicates`` takes only the first so many.
    Stops after ``budget`` seconds of computing, or an interruption, with what is done. ``prepare``
    changes each model before it is answered, and ``answer`` answers it instead of :func:`spn.solve`
    (given the model and the options).

    DataError where there are no replicates; AnalysisError E0692 where the model has a use for no
    uncertain parameter, or fewer than :data:`spn.sgd.replicates.LEAST` replicates, or less than
    half of them, have an answer.
    """
    plan = planned([model], params, dict(parameters or {}), replicates)
    ask = answer or partial(solve, method=method)
    simulating = method in ("auto", "simulate")
    master = fresh_seed() if seed is None else seed
    chosen = {**options, "seed": master, "confidence": confidence} if simulating else dict(options)

    def made(values: Mapping[str, Setting]) -> Model:
        loaded = load(model, params=values)
        return loaded if prepare is None else prepare(loaded)

    started = time.perf_counter()
    fitted = made(plan.fitted)
    result = ask(fitted, **chosen)
    _uninterrupted(not result.details.get("interrupted"))
    again = _looser(chosen, result)

    def replicate(k: int) -> Result:
        own = {**again, "seed": _seed(master, k)} if simulating else again
        return ask(replace(made(plan.sets[k]), properties=()), **own)

    tried = _each(plan, replicate, lambda r: bool(r.details.get("interrupted")), budget, watch)
    measures = {
        name: spread_of(
            value, [a.measures[name] for a in tried.answers if name in a.measures], confidence
        )
        for name, value in result.measures.items()
    }
    return Uncertainty(
        result=result,
        model=fitted,
        measures=measures,
        uncertain=plan.uncertain,
        replicates=len(tried.answers),
        confidence=confidence,
        failures=tried.failures,
        notes=(*plan.notes, *tried.notes(len(plan.sets)), *_unconverged(tried.answers)),
        complete=tried.complete,
        seconds=time.perf_counter() - started,
    )


def _unconverged(answers: Sequence[Result]) -> tuple[str, ...]:
    """A word on numeric answers that did not converge; the intervals of simulated ones tell how far
    these got.
    """
    loose = sum(
        not a.converged and all(v.confidence is None for v in a.measures.values()) for a in answers
    )
    return (f"{loose} of {len(answers)} replicates did not converge",) if loose else ()


# --- several models -------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True, kw_only=True)
class UncertainComparison:
    """A comparison at the fitted parameters, and the :class:`Spread` of each of its rows, in their
    order. ``largest`` gives for every row the share of the replicates in which its mechanism has
    the largest value at that point of the swept parameter: the same replicate for all mechanisms,
    so that what is uncertain of all alike does not count; nan for those that are not ranked.
    """

    comparison: Comparison
    spreads: tuple[Spread, ...]
    largest: tuple[float, ...]
    uncertain: tuple[str, ...]
    replicates: int
    confidence: float
    failures: Mapping[str, int] = field(default_factory=dict)
    notes: tuple[str, ...] = ()
    complete: bool = True
    seconds: float = 0.0

    def to_dict(self) -> dict[str, Any]:
        """Plain data for JSON, of the uncertainty alone; a row for each of the comparison."""
        rows = [
            {
                "mechanism": r.mechanism,
                "at": value_to_json(r.at / self.comparison.over_factor),
                **s.to_dict(),
                "largest": value_to_json(share),
            }
            for r, s, share in zip(self.comparison.rows, self.spreads, self.largest, strict=True)
        ]
        return {
            "rows": rows,
            "uncertain": list(self.uncertain),
            "replicates": self.replicates,
            "confidence": self.confidence,
            "failures": dict(self.failures),
            "notes": list(self.notes),
            "complete": self.complete,
            "seconds": self.seconds,
        }


def uncertain_comparison(
    models: Sequence[str | Path],
    over: tuple[str, Iterable[Setting]],
    params: str | Path | Replicates,
    *,
    parameters: Mapping[str, Setting] | None = None,
    replicates: int | None = None,
    confidence: float = 0.95,
    precision: float = PRECISION,
    seed: int | None = None,
    budget: float = BUDGET,
    watch: Watch | None = None,
    **options: Any,
) -> UncertainComparison:
    """As :func:`spn.compare` (whose ``options`` these are), with what the uncertainty of calibrated
    parameters makes of every row; the rest as in :func:`input_uncertainty`. A parameter that is
    swept is certain.
    """
    started = time.perf_counter()
    name, values = over[0], list(over[1])
    plan = planned(models, params, dict(parameters or {}), replicates, without=name)
    master = fresh_seed() if seed is None else seed
    ask = partial(compare, models, (name, values), confidence=confidence, **options)
    comparison = ask(parameters=plan.fitted, precision=precision, seed=master)
    _uninterrupted(comparison.complete)

    keys = [(r.mechanism, r.at) for r in comparison.rows]

    def replicate(k: int) -> Comparison:
        found = ask(
            parameters=plan.sets[k], precision=min(LOOSER * precision, 0.5), seed=_seed(master, k)
        )
        for f in found.failures:
            if (f.mechanism, f.parameters[name]) in keys:
                raise make_error(AnalysisError, f.code, f.reason, help=f.help)
        return found

    tried = _each(plan, replicate, lambda c: not c.complete, budget, watch)
    found = [{(r.mechanism, r.at): _value(r) for r in c.rows} for c in tried.answers]
    ranked = [key for key in keys if key[0] not in comparison.uneven]
    spreads = [
        spread_of(_value(r), [f[key] for f in found], confidence)
        for key, r in zip(keys, comparison.rows, strict=True)
    ]
    return UncertainComparison(
        comparison=comparison,
        spreads=tuple(spreads),
        largest=tuple(_largest(key, ranked, found) if key in ranked else math.nan for key in keys),
        uncertain=plan.uncertain,
        replicates=len(tried.answers),
        confidence=confidence,
        failures=tried.failures,
        notes=(*plan.notes, *tried.notes(len(plan.sets))),
        complete=tried.complete,
        seconds=time.perf_counter() - started,
    )


def _value(row: Reading) -> Estimate:
    return Estimate(
        value=row.value,
        half_width=row.half_width,
        confidence=row.confidence,
        unit=row.unit,
        unit_factor=row.unit_factor,
    )


def _largest(
    key: tuple[str, float],
    keys: Sequence[tuple[str, float]],
    found: Sequence[Mapping[tuple[str, float], Estimate]],
) -> float:
    rivals = [k for k in keys if k[1] == key[1]]
    return sum(f[key].value >= max(f[k].value for k in rivals) for f in found) / len(found)


# --- replicates -----------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """What to load the models with: the ``fitted`` values, those of each replicate, and which of
    them are ``uncertain``.
    """

    fitted: Mapping[str, Setting]
    sets: tuple[Mapping[str, Setting], ...]
    uncertain: tuple[str, ...]
    notes: tuple[str, ...] = ()


def planned(
    models: Sequence[str | Path],
    params: str | Path | Replicates,
    parameters: Mapping[str, Setting],
    most: int | None,
    without: str = "",
) -> Plan:
    """The values of the parameter file that any of the models has a use for, with ``parameters``
    before them, in every replicate.
    """
    found, notes = (params, ()) if isinstance(params, Replicates) else replicates_of(params)
    rest = {} if isinstance(params, Replicates) else settings(params)
    known = {name for m in models for name in overridable_names(m)} - {without}
    certain: dict[str, Setting] = {
        **{k: v for k, v in rest.items() if k in known and k not in found.fitted},
        **parameters,
    }
    uncertain = [n for n in found.fitted if n in known and n not in parameters]
    if not uncertain:
        has = ", ".join(found.fitted)
        help = "leave out --uncertainty, or give no -p for them"
        raise make_error(
            AnalysisError,
            "E0692",
            f"no parameter of the model is uncertain: the replicates hold {has}",
            help=help,
        )
    chosen = found.sets if most is None else found.sets[:most]
    if len(chosen) < LEAST:
        raise make_error(
            AnalysisError,
            "E0692",
            f"{len(chosen)} replicates tell no interval",
            help=f"take at least {LEAST}, better 200",
        )
    return Plan(
        fitted={**{n: found.fitted[n] for n in uncertain}, **certain},
        sets=tuple({**{n: s[n] for n in uncertain}, **certain} for s in chosen),
        uncertain=tuple(uncertain),
        notes=notes,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class _Tried(Generic[T]):
    answers: Sequence[T]
    failures: Mapping[str, int]
    complete: bool

    def notes(self, planned: int) -> tuple[str, ...]:
        """What to know of the replicates without an answer."""
        failed = [
            f"{n} of {planned} replicates have no answer, for instance: {why}"
            for why, n in self.failures.items()
        ]
        left = planned - len(self.answers) - sum(self.failures.values())
        return (
            *failed,
            *(
                [
                    f"{left} of {planned} replicates were not tried: time ran out, or it was "
                    "interrupted"
                ]
                if left
                else []
            ),
        )


def _each(
    plan: Plan,
    replicate: Callable[[int], T],
    broken: Callable[[T], bool],
    budget: float,
    watch: Watch | None,
) -> _Tried[T]:
    """The answers of the replicates, until the time is up or somebody interrupts."""
    started = time.perf_counter()
    answers: list[T] = []
    failed: Counter[str] = Counter()
    examples: dict[str, str] = {}  # of each code: messages tell the values, which differ
    complete, interrupted = True, False
    try:
        for k in range(len(plan.sets)):
            if time.perf_counter() - started > budget:
                complete = False
                break
            try:
                with share(1):
                    one = replicate(k)
            except TimeLimitError:
                complete = False
                break
            except SpnError as error:
                first = error.diagnostics[0]
                failed[first.code] += 1
                examples.setdefault(first.code, first.message)
                continue
            if broken(one):
                raise KeyboardInterrupt
            answers.append(one)
            if watch is not None:
                watch(k + 1, len(plan.sets))
    except KeyboardInterrupt:
        complete, interrupted = False, True
    failures = {f"{examples[code]} [{code}]": n for code, n in failed.most_common()}
    if len(answers) < max(LEAST, FAILED * (len(answers) + failed.total())):
        _uninterrupted(not interrupted)
        why = (
            "; ".join(f"{n} times, for instance: {m}" for m, n in failures.items())
            or "time ran out"
        )
        raise make_error(
            AnalysisError,
            "E0692",
            f"only {len(answers)} of {len(plan.sets)} replicates have an answer",
            help=why,
        )
    return _Tried(answers=answers, failures=failures, complete=complete)


def _uninterrupted(done: bool) -> None:
    if not done:
        raise make_error(
            AnalysisError,
            "E0690",
            "interrupted before there were replicates enough to tell an interval",
        )


def _looser(options: Mapping[str, Any], result: Result) -> dict[str, Any]:
    """The options of the replicates: where the answer is simulated to a precision, twice its
    half-width.
    """
    again = dict(options)
    if (
        not any(v.confidence is not None for v in result.measures.values())
        or again.get("replications") is not None
    ):
        return again
    if again.get("absolute") is not None:
        again["absolute"] *= LOOSER
    if again.get("precision") is not None or again.get("absolute") is None:
        again["precision"] = min(LOOSER * (again.get("precision") or PRECISION), 0.5)
    return again


def _seed(master: int, replicate: int) -> int:
    return int(np.random.SeedSequence([master, 1 + replicate]).generate_state(1, np.uint64)[0] >> 1)


# --- intervals ------------------------------------------------------------------------------------


def spread_of(fitted: Estimate, replicates: Sequence[Estimate], confidence: float) -> Spread:
    """The parts of the uncertainty of a measure: its value at the fitted parameters, and those of
    the replicates. An infinite one counts as larger than all others; one that is not a number is
    left out and counted.
    """
    values = np.array([v.value for v in replicates if not math.isnan(v.value)])
    errors = np.array([_standard_error(v) for v in replicates if not math.isnan(v.value)])
    finite = np.isfinite(values)
    variance = float(values[finite].var(ddof=1)) if finite.sum() > 1 else 0.0
    noise = float((errors[finite] ** 2).mean()) if finite.any() else 0.0
    own = max(0.0, variance - noise)
    pulled = np.where(finite, values, math.inf)
    if noise > 0 and variance > 0:
        centre = float(values[finite].mean())
        pulled[finite] = centre + (values[finite] - centre) * math.sqrt(own / variance)
    low, high = _percentiles(pulled, confidence) if len(values) else (math.nan, math.nan)
    sampled = fitted.half_width if fitted.confidence is not None else None
    width = sampled or 0.0
    return Spread(
        value=fitted.value,
        half_width=sampled,
        low=low,
        high=high,
        deviation=math.sqrt(own),
        noise=math.sqrt(noise),
        total_low=fitted.value - math.hypot(max(0.0, fitted.value - low), width),
        total_high=fitted.value + math.hypot(max(0.0, high - fitted.value), width),
        replicates=len(values),
        undefined=len(replicates) - len(values),
        unit=fitted.unit,
        unit_factor=fitted.unit_factor,
    )


def _standard_error(v: Estimate) -> float:
    """Of an estimate, by its interval (Student's quantile is taken as the normal one: with few
    batches a little too much); else 0.
    """
    if v.half_width is None or v.confidence is None or not math.isfinite(v.half_width):
        return 0.0
    return v.half_width / NormalDist().inv_cdf((1 + v.confidence) / 2)


def _percentiles(values: Floats, confidence: float) -> tuple[float, float]:
    """The order statistics of ranks (B + 1) times half the error, from either end."""
    ordered = np.sort(values)
    rank = max(1, math.floor((len(ordered) + 1) * (1 - confidence) / 2))
    return float(ordered[rank - 1]), float(ordered[-rank])
