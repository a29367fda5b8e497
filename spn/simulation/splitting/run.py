"""Estimation of rare events by RESTART: long-run, transient and first-passage probabilities."""

import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from numbers import Real
from typing import Any, ClassVar

import numpy as np

from spn.core.arrays import Floats
from spn.core.errors import AnalysisError, Diagnostic, make_error
from spn.core.expr.nodes import Node, Operators
from spn.core.failures import drop_measures, find_unsupported, with_failures
from spn.core.formatting import count
from spn.core.immutable import immutable
from spn.core.keywords import strict_keywords
from spn.core.measure import (
    Delay,
    GradientRate,
    Horizon,
    Measure,
    Passage,
    Quantile,
    ReadRate,
    Reward,
    Staleness,
    TimeAverage,
    measure_rewards,
    ratio,
)
from spn.core.model import Model, validate_model
from spn.core.net.absorbing import make_absorbing
from spn.core.note import Note
from spn.core.result import Result
from spn.routes.jobs.delays import expand_mean_delays
from spn.routes.open_questions import require_measures
from spn.simulation.control import Control, Progress, SimulationStoppedError
from spn.simulation.engines.protocol import Engine
from spn.simulation.estimators import estimands
from spn.simulation.estimators.base import Estimation
from spn.simulation.estimators.batch_means import Batches, NotErgodicError, Replications
from spn.simulation.estimators.convergence.facts import MIN_RARE_EVENTS, Problem, Severity
from spn.simulation.estimators.intervals import unobserved_probability_bound
from spn.simulation.estimators.samples import Outcome, sum_activity
from spn.simulation.estimators.stopping import DOUBLE, Decision
from spn.simulation.estimators.terminating import TransientConstants, TransientEstimation
from spn.simulation.estimators.transient import check_measures_supported, length, transient_rewards
from spn.simulation.estimators.value_ranges import ValueRanges
from spn.simulation.executors import ControlFlowError
from spn.simulation.options import SimulationOptions, check_engine, check_options, check_types
from spn.simulation.record import FinalState
from spn.simulation.run import merge_results, simulate
from spn.simulation.splitting.blind_spots import find_blind_spots
from spn.simulation.splitting.importance import Importance, derive_importance, parse_importance
from spn.simulation.splitting.pilot import MAX_LEVELS, Pilot
from spn.simulation.splitting.restart import Restart, Tally
from spn.simulation.splitting.simulator import SplittingSimulator
from spn.simulation.streams import EngineChoice, fresh_seed

PRECISION = 0.1  # default relative half-width
FEW_ROOTS = 30  # minimum number of contributing roots
HEAVY = 0.25  # share of an estimate that one root may carry
# share of an estimate that has to come from above the first threshold for its roots to matter
MOSTLY = 0.5


@immutable(kw_only=True)
class _RunKind:
    """What the measures of one run share: the horizon and any first-passage condition.

    ``horizon`` is infinite for long-run averages. ``at_end`` selects the value at the horizon.
    """

    horizon: float = math.inf
    at_end: bool = False
    condition: Node | None = None


@strict_keywords
def splitting(  # noqa: PLR0913 (one keyword for each option)
    model: Model,
    importance: str | Operators | None = None,
    *,
    levels: Sequence[float] | None = None,
    seed: int | None = None,
    precision: float | None = None,
    confidence: float = 0.95,
    replications: int | None = None,
    warmup: float | None = None,
    max_seconds: float = 60.0,
    max_firings: float = 1e9,
    progress: Callable[[Progress], None] | None = None,
    engine: EngineChoice = "auto",
) -> Result:
    """Estimate rare events by multilevel splitting (RESTART).

    Supported are long-run averages, values at a time, averages from time 0, and
    ``P(time until ... <= t)``. Estimates are unbiased for any importance, but a poor one makes them
    depend on few independent excursions. The result is then marked as not converged.

    Parameters
    ----------
    model : Model
        The model.
    importance : str or expression, optional
        A marking expression that grows towards the rare event. The default is minus the token
        deficit of each measure's condition.
    levels : sequence of float, optional
        Increasing thresholds. By default a pilot run chooses them.
    precision : float, default 0.1
        Target half-width relative to the value. If the pilot run sets no thresholds, the default is 0.01.
    seed, confidence, replications, warmup, max_seconds, max_firings, progress, engine
        See :func:`spn.simulate`.

    Returns
    -------
    Result
        ``details["levels"]`` gives the factor, the crossings and the independent roots of each
        threshold. ``details["gain"]`` estimates the saving in firings over plain simulation.

    Raises
    ------
    AnalysisError
        If no importance can be derived (E0731), or a measure is unsupported or the net has no
        single live recurrent class (E0732), or ``replications`` is given although all measures are
        long-run averages (E0705).
    """
    model = require_measures(validate_model(model))
    model.net.unfold()
    whole_model = expand_mean_delays(model)
    failures = find_unsupported(whole_model, _check_supported)
    model = drop_measures(whole_model, failures)
    check_types(
        whole={"seed": seed, "replications": replications},
        real={
            "precision": precision,
            "confidence": confidence,
            "warmup": warmup,
            "max_seconds": max_seconds,
            "max_firings": max_firings,
        },
    )
    check_engine(engine)
    if engine == "python":
        raise make_error(
            AnalysisError,
            "E0705",
            "splitting needs the compiled engine",
            help="omit the engine option",
        )
    options = SimulationOptions(
        seed=fresh_seed() if seed is None else seed,
        precision=PRECISION if precision is None else precision,
        confidence=confidence,
        replications=replications,
        horizon=None,
        warmup=warmup,
    )
    check_options(options)
    request = _Request(
        parse_importance(model, importance) if importance is not None else None, _thresholds(levels)
    )
    parts = _group_measures(model, request.importance)
    if replications is not None and all(math.isinf(sort.horizon) for sort, _ in parts):
        message = "splitting estimates long-run averages from batches, not from replications"
        raise make_error(AnalysisError, "E0705", message, help="omit the option replications")
    results = []
    for (sort, how), part in parts.items():
        control = Control(
            n_jobs=1,
            max_seconds=max_seconds / len(parts),
            max_firings=max_firings / len(parts),
            progress=progress,
        )
        run = _LongRun if math.isinf(sort.horizon) else _ToHorizon
        estimation = run(part, options, control, engine, sort, how, request.thresholds)
        try:
            results.append(estimation.result())
        except _NoLevelsError:
            results.append(estimation.simulate_plainly(precision or estimands.PRECISION, engine))
        if results[-1].interrupted:
            break
    result = results[0] if len(parts) == 1 else _merge_with_levels(model, results)
    return with_failures(result, whole_model.measures, failures)


class _NoLevelsError(ControlFlowError):
    """The pilot run has found no threshold at which splitting would help."""


@immutable()
class _Request:
    importance: Importance | None
    thresholds: tuple[float, ...] | None


def _thresholds(levels: Sequence[float] | None) -> tuple[float, ...] | None:
    if levels is None:
        return None
    thresholds = tuple(float(x) if isinstance(x, Real) else math.nan for x in levels)
    if (
        not thresholds
        or any(not math.isfinite(x) for x in thresholds)
        or list(thresholds) != sorted(set(thresholds))
        or len(thresholds) > MAX_LEVELS
    ):
        raise make_error(
            AnalysisError,
            "E0705",
            f"levels must be at most {MAX_LEVELS} increasing values of the importance, got "
            f"{list(levels)}",
        )
    return thresholds


def _group_measures(
    model: Model, importance: Importance | None
) -> dict[tuple[_RunKind, Importance], Model]:
    """Group the measures by kind of run and importance."""
    groups: dict[tuple[_RunKind, Importance], list[Measure]] = {}
    for m in model.measures:
        key = _run_kinds(m, model)[0], importance or derive_importance(m, model.net)
        same = next((k for k in groups if k[0] == key[0] and k[1].node == key[1].node), key)
        groups.setdefault(same, []).append(m)
    return {key: replace(model, measures=tuple(measures)) for key, measures in groups.items()}


def _run_kinds(m: Measure, model: Model) -> tuple[_RunKind, ...]:
    return tuple(dict.fromkeys(_run_kind(p) for p in measure_rewards(m.body, model.net))) or (
        _RunKind(),
    )


def _run_kind(p: Reward) -> _RunKind:
    match p:
        case Horizon(start=start, end=end):
            return _RunKind(horizon=float(end), at_end=start is None)
        case Passage(condition=c, within=t) if t is not None:
            return _RunKind(horizon=float(t), at_end=True, condition=c)
    return _RunKind()


def _check_supported(model: Model) -> Iterable[Diagnostic]:
    """Yield a diagnostic for each measure that splitting does not support."""
    yield from check_measures_supported(model)
    if not model.measures:
        yield Diagnostic(
            code="E0732",
            message=f"{model.name} has no measure: splitting is for a rare event",
            help="add one: P(#q >= 30)",
        )
    for m in model.measures:
        for p in measure_rewards(m.body, model.net):
            if why := _unsupported_reason(p):
                message = f"splitting does not estimate {m.name}: {why[0]}"
                yield Diagnostic(
                    code="E0732",
                    message=message,
                    span=getattr(p, "span", None) or m.span,
                    help=why[1],
                )
        if len(_run_kinds(m, model)) > 1:
            message = (
                f"splitting does not estimate {m.name}: it combines terms that need different "
                "kinds of run"
            )
            yield Diagnostic(
                code="E0732",
                message=message,
                span=m.span,
                help="define a separate measure for each",
            )


def _unsupported_reason(p: Reward) -> tuple[str, str] | None:
    match p:
        case Passage(is_about_time=False):
            return "it uses `before` or `total until`", "simulate without splitting"
        case Passage(within=None):
            return (
                "it is the time of a first passage",
                "measure the probability that it is at most a given time",
            )
        case Delay():
            return "it is a token delay", "simulate without splitting"
        case GradientRate() | ReadRate() | Staleness():
            return "it follows single gradients", "simulate without splitting"
        case Quantile():
            return "it is a quantile", "measure a probability"
        case Horizon(start=start) if start:
            return (
                "its interval does not begin at 0",
                "start the interval at 0, or use a single time: P(…) at 10 s",
            )
    return None


def _merge_with_levels(model: Model, results: Sequence[Result]) -> Result:
    merged = merge_results(model, results)
    return replace(
        merged,
        details={**merged.details, "levels": [row for r in results for row in r.details["levels"]]},
    )


class _Split(Estimation):
    """Base class of the splitting estimators."""

    HOW: ClassVar[str] = ""

    def __init__(
        self,
        model: Model,
        options: SimulationOptions,
        control: Control,
        engine: EngineChoice,
        sort: _RunKind,
        importance: Importance,
        thresholds: tuple[float, ...] | None,
    ) -> None:
        self.sort = sort
        self.importance = importance
        self.thresholds = thresholds
        self.remarks: list[str] = []
        super().__init__(model, options, control, None, engine)

    def _split_simulator(self) -> SplittingSimulator:
        assert isinstance(self.simulator, SplittingSimulator)
        return self.simulator

    def _prepare(self) -> bool:
        """Choose the levels; return False if a limit was reached first."""
        simulator = self._split_simulator()
        pilot = Pilot(simulator, self.sort.horizon)
        try:
            simulator.set_levels(pilot.find(self.thresholds))
        except (SimulationStoppedError, KeyboardInterrupt) as why:
            if isinstance(why, KeyboardInterrupt):
                self.control.interrupt()
            return False
        self.remarks += pilot.notes
        if not simulator.levels.thresholds:
            raise _NoLevelsError
        self.reason = f"{self.HOW}, split by RESTART; importance: {self.importance.how}"
        return True

    def simulate_plainly(self, precision: float, engine: EngineChoice) -> Result:
        """Leave the measures to the ordinary simulator, which has control variates."""
        control = self.control
        result = simulate(
            self.model,
            seed=self.options.seed,
            precision=precision,
            confidence=self.options.confidence,
            replications=self.options.replications if self.sort.horizon < math.inf else None,
            warmup=self.options.warmup,
            max_seconds=max(0.0, control.max_seconds - control.seconds()),
            max_firings=control.remaining_firings(),
            progress=control.progress,
            engine=engine,
        )
        note = (
            "no thresholds were set, because the event is not rare or the importance does not lead "
            "to it: this is plain simulation"
        )
        result = replace(result, details={**result.details, "levels": []})
        return result.with_notes(*map(Note, [*self.remarks, note]))

    def _decide(self, sample: Outcome) -> Decision:
        """Extend the stopping rule to continue while few roots carry an estimate."""
        decision = super()._decide(sample)
        if any(self._doubts()) or self.assessment.unseen.keys() & self.assessment.relevant():
            return Decision(decision.growth if max(decision.growth) > 1 else DOUBLE)
        return decision

    def _assess(self, sample: Outcome) -> None:
        """Add the problems that matter only for an event that the main paths hardly reach."""
        simulator = self._split_simulator()
        # If the pilot did not reach the event, the highest region is far more likely than it.
        visits = simulator.tally.hits[-1:].sum() * simulator.levels.weights()[-1]
        is_rare = self.remarks or visits < MIN_RARE_EVENTS
        super()._assess(sample)
        if is_rare:
            counters, duration = sum_activity(sample)
            problems = find_blind_spots(self.facts, counters, duration, simulator.tally.counters)
            self.assessment.problems += [p for p in problems if p.measures]
            if self.importance.favours_one_route:
                message = (
                    "splitting follows only the nearest alternative of the event, which need not "
                    "be the most likely; define a measure for each"
                )
                self.assessment.problems.append(
                    Problem(Severity.UNRESOLVABLE, message, frozenset(self.functions))
                )

    def _note_unfired(self, sample: Outcome) -> Iterator[Note]:
        return iter(())  # The sample does not count the firings of the retrials.

    def _doubts(self) -> Iterable[str]:
        """Yield the reasons why estimates are unreliable."""
        for m in self.model.measures:
            if m.name in self.assessment.relevant():
                columns = [k for k, p in enumerate(self._carried()) if p in self._behind(m)]
                yield from (
                    f"{m.name}: {why}"
                    for why in dict.fromkeys(filter(None, map(self._doubt, columns)))
                )

    def _doubt(self, k: int) -> str:
        tally = self._split_simulator().tally
        total = self._total(tally, k)
        carried = int(tally.sums["positive"][k])
        if total == 0:
            return "the rare event was never observed"
        if tally.sums["sum"][k] < MOSTLY * total:
            return ""
        if carried < FEW_ROOTS:
            return f"only {count(carried, 'independent root')} of {tally.count:,} contributed"
        share = float(tally.sums["largest"][k] / total)
        return (
            f"one root of {tally.count:,} makes {100 * share:.0f} % of it" if share > HEAVY else ""
        )

    def _total(self, tally: Tally, k: int) -> float:
        return float(tally.sums["total"][k])

    def _carried(self) -> tuple[Reward, ...]:
        """Return the rewards that the paths accumulate, in the order of the tally."""
        return self.rewards

    def _behind(self, m: Measure) -> tuple[Reward, ...]:
        """Return the accumulated rewards that a measure depends on."""
        return measure_rewards(m.body, self.model.net)

    def _gain(self) -> float | None:
        """Estimate the saving in firings over plain simulation, or return None if unknown."""
        tally = self._split_simulator().tally
        plain = tally.sums["unsplit_squares"]
        k = next(
            (
                k
                for k in range(len(plain))
                if tally.sums["positive"][k] >= FEW_ROOTS and plain[k] > 0
            ),
            None,
        )
        if k is None:
            return None
        shift = tally.sums["sum"][k] ** 2 / tally.count if self.sort.at_end else 0.0
        now = tally.sums["squares"][k] - shift
        before = plain[k] - shift
        return (
            float(before / now * tally.original / tally.firings) if now > 0 and before > 0 else None
        )

    def _details(self, sample: Outcome) -> dict[str, Any]:
        tally = self._split_simulator().tally
        levels = self._split_simulator().levels
        gain = self._gain()
        own = {"gain": gain} if gain is not None else {}
        rows = zip(
            levels.thresholds,
            levels.factors,
            tally.hits.tolist(),
            tally.roots.tolist(),
            strict=True,
        )
        names = ", ".join(m.name for m in self.model.measures)
        table = [
            {"for": names, "importance": t, "factor": f, "hits": h, "roots": r}
            for t, f, h, r in rows
        ]
        return {**super()._details(sample), **own, "roots": tally.count, "levels": table}

    def _notes(self, sample: Outcome) -> Iterable[Note]:
        yield from super()._notes(sample)
        yield from map(Note, self.remarks)
        for doubt in self._doubts():
            yield Note(f"{doubt}: the estimate is unreliable; try another importance function")

    def _recorded_options(self) -> dict[str, Any]:
        return {
            **super()._recorded_options(),
            "splitting": self.importance.how,
            "levels": list(self._split_simulator().levels.thresholds),
        }


class _LongRun(_Split):
    """Estimates long-run averages with splitting."""

    HOW: ClassVar[str] = "long-run averages, by batches of independent long runs"

    def _simulator(self, engine: EngineChoice) -> SplittingSimulator:
        return SplittingSimulator(
            self.model.net,
            self.rewards,
            self.importance,
            self.options.seed,
            self.control,
            engine,
        )

    def _sample(self) -> Outcome | None:
        if self.graph is not None and not self.graph.one_long_run:
            raise self._no_long_run(self._describe_endings())
        if not self._prepare():
            return None
        try:
            return self._collect(Batches(self.simulator, self.options.warmup))
        except NotErgodicError as why:
            raise self._no_long_run(why.why) from None

    def _no_long_run(self, why: str) -> Exception:
        help = (
            "measure a probability at a time, or of a first passage within one: P(time until … "
            "<= 10 h)"
        )
        return make_error(
            AnalysisError,
            "E0732",
            f"splitting estimates the averages of one long run, and {why}",
            help=help,
        )


class _SplitConstants(TransientConstants):
    def may_vary(self, reward: Reward, value: float) -> bool:
        return value == 0 or not isinstance(reward, Horizon) or super().may_vary(reward, value)

    def bound(self, sample: Outcome, reward: Reward) -> float:
        return unobserved_probability_bound(self.assessment.options.confidence, sample.replications)


class _ToHorizon(_Split, TransientEstimation):
    """Estimates measures with a finite horizon from independent split replications."""

    HOW: ClassVar[str] = "up to a time, by independent replications"
    constants_type = _SplitConstants

    def _simulator(self, engine: EngineChoice) -> SplittingSimulator:
        self.value_ranges = ValueRanges(self.graph, closed=False)
        c = self.sort.condition
        net = self.model.net if c is None else make_absorbing(self.model.net, c)
        return SplittingSimulator(
            net,
            self._carried(),
            self.importance,
            self.options.seed,
            self.control,
            engine,
            whole=True,
        )

    def _carried(self) -> tuple[Reward, ...]:
        c = self.sort.condition
        return (
            (TimeAverage(c),) if c is not None else transient_rewards(self.rewards, self.model.net)
        )

    def _behind(self, m: Measure) -> tuple[Reward, ...]:
        c = self.sort.condition
        return (
            (TimeAverage(c),)
            if c is not None
            else transient_rewards(measure_rewards(m.body, self.model.net), self.model.net)
        )

    def _sample(self) -> Outcome | None:
        if not self._prepare():
            return None
        return self._collect(
            Replications(self.simulator, lambda _: self._one, self.options.replications)
        )

    def _one(self, engine: Engine) -> tuple[Floats, FinalState]:
        assert isinstance(engine, Restart)
        engine.run(2**62, self.sort.horizon)
        values = engine.rates() if self.sort.at_end else engine.totals()
        self._split_simulator().tally.root(values, engine.reached)
        row = [self._read(p, values) for p in self.rewards]
        return np.array([1.0, *row]), FinalState(
            key=None, marking=engine.marking, absorbed=False, size=0
        )

    def _read(self, p: Reward, values: Floats) -> float:
        if not isinstance(p, Horizon):
            return float(values[0])
        x = float(values[self._carried().index(ratio(p.measure, self.model.net).numerators[0])])
        return x if p.start is None or p.total else x / length(p)

    def _total(self, tally: Tally, k: int) -> float:
        return float(tally.sums["sum"][k])
