"""The mean-field method: the fluid limit and its 1/N correction."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import chain

import numpy as np

from spn.core.distributions.exponential import Exponential
from spn.core.errors import AnalysisError, Diagnostic, NotApplicableError, make_error
from spn.core.expr.nodes import places_of
from spn.core.formatting import count, number
from spn.core.measure import (
    Average,
    FiringRate,
    Horizon,
    LinkRate,
    Reward,
    RunningClocks,
    Throughput,
    TimeAverage,
    measure_rewards,
    value,
)
from spn.core.model import Model
from spn.core.net.model import INFINITE, ArcKind, Timed, Transition, timed_transitions
from spn.core.net.phase_expansion import expand
from spn.core.result import Estimate, Result
from spn.core.source import Span
from spn.solvers.base import Solver, check_integer
from spn.solvers.ctmc import solver as ctmc
from spn.solvers.mean_field import fluid_limit as fluid
from spn.solvers.mean_field.autodiff import Floats, NotSmoothError
from spn.solvers.mean_field.fluid_limit import Correction, Fluid, IntegrationError, UnstableError
from spn.statespace.space import Limits
from spn.structural.bounds import bounds
from spn.structural.symmetry.groups import symmetry
from spn.structural.symmetry.images import TooManyImagesError
from spn.structural.symmetry.reduce import Reduction, describe_reduction, reduction

NAME = "meanfield"
MIN_POPULATION = 10  # warn if no place initially holds this many tokens
SAMPLES = 4_000  # samples of a trajectory without equilibrium
STRETCHES = (300.0, 3_000.0, 30_000.0)  # averaging windows, in fastest time constants
AGREE = 1e-4  # tolerance between the halves of a window, relative to the population


@dataclass(frozen=True, kw_only=True)
class MeanFieldSolver(Solver):
    """Fluid limit of large populations, with a 1/N correction of the steady state.

    Transient values are not corrected. A measure without a fluid limit is NaN, with a note; if no
    measure has one, the method does not apply (E0651).

    Parameters
    ----------
    compare : int
        Also report exact values if the Markov chain has at most this many states. 0 disables it.
    """

    name = NAME
    title = "fluid limit of large populations, with its 1/N correction"
    exact = False

    compare: int = 20_000

    def __post_init__(self) -> None:
        check_integer("compare", self.compare, 0)

    def _check(self, model: Model) -> list[Diagnostic]:
        model, _ = _replace_insensitive(model)
        diagnostics = list(
            chain.from_iterable(ctmc.check_transition(t) for t in timed_transitions(model.net))
        )
        if diagnostics:
            return _deduplicate(diagnostics)
        reduced = _fold_replicas(model)
        return _deduplicate(fluid.check_net(reduced.net) + _check_shared_tokens(reduced))

    def estimate_cost(self, model: Model, limits: Limits) -> str:
        """Bound the number of differential equations by the number of places."""
        return f"{count(len(model.net.places), 'equation')} at most"

    def _compute(self, model: Model) -> Result:
        model, replaced = _replace_insensitive(model)
        reduced = _fold_replicas(model)
        solution = _Solution(model, reduced)
        if replaced:
            solution.notes.append(
                f"of the distributions of {', '.join(replaced)} only the means count in the long "
                "run"
            )
        if model.measures and all(math.isnan(solution.plain[m.name]) for m in model.measures):
            raise NotApplicableError(
                *(
                    _no_limit_diagnostic(m.name, m.span, solution.failures.get(m.name, ""))
                    for m in model.measures
                )
            )
        exact = _exact(model, self.compare)
        measures = {}
        for m in model.measures:
            note = solution.note(
                m.name, float(m.unit_factor), None if exact is None else exact[m.name]
            )
            measures[m.name] = Estimate(
                value=solution.best[m.name],
                unit=m.unit,
                unit_factor=float(m.unit_factor),
                note=note,
            )
        return Result(
            method=NAME,
            reason=solution.reason(),
            measures=measures,
            residual=solution.residual,
            converged=solution.converged,
            details=solution.details(exact),
            notes=tuple(solution.notes),
        )


def _replace_insensitive(model: Model) -> tuple[Model, tuple[str, ...]]:
    """Make insensitive distributions exponential. Return the model and their transitions.

    In a closed BCMP network, the steady state depends on infinite-server and processor-sharing
    stations only through their means (Baskett, Chandy, Muntz and Palacios 1975, J. ACM 22, 248).
    """
    timed = timed_transitions(model.net)
    reset = {name for t in model.net.transitions for name in t.resets}
    general = {
        t.name
        for t in timed
        if t.distribution.phase_type() is None and t.servers == INFINITE and t.name not in reset
    }
    # Discrete delays alone can keep tokens in step for ever.
    is_mixing = any(t.distribution.atoms() is None for t in timed)
    is_local = all(
        set(places_of(t.speed)) <= {a.place for a in t.arcs if a.kind is ArcKind.INPUT}
        for t in timed
    )
    is_steady = not any(
        isinstance(p, Horizon) for m in model.measures for p in measure_rewards(m.body, model.net)
    )
    if not (general and is_steady and is_mixing and is_local and fluid.is_compartmental(model.net)):
        return model, ()

    def exponential(t: Transition) -> Transition:
        return (
            replace(t, distribution=Exponential(rate=1 / t.distribution.mean()))
            if isinstance(t, Timed) and t.name in general
            else t
        )

    return replace(
        model, net=replace(model.net, transitions=tuple(map(exponential, model.net.transitions)))
    ), tuple(sorted(general))


def _deduplicate(diagnostics: Sequence[Diagnostic]) -> list[Diagnostic]:
    """Keep one diagnostic per code and source span, since replicas share their source."""
    seen: dict[object, Diagnostic] = {}
    for d in diagnostics:
        seen.setdefault((d.code, d.span) if d.span is not None else d.message, d)
    return list(seen.values())


def _fold_replicas(model: Model) -> Reduction:
    """Fold replicas into counts and translate the rewards."""
    expansion = expand(model.net)
    symmetries = symmetry(model.net, model.measures)
    parts: list[Reward] = []
    for p in _required_rewards(model):
        if isinstance(p, FiringRate):
            parts += [
                FiringRate(t, p.value)
                for t in expansion.completions.get(p.transition, (p.transition,))
            ]
        else:
            parts.append(p)
    try:
        return reduction(model.net, expansion, symmetries.groups, parts)
    except TooManyImagesError:
        return reduction(model.net, expansion, (), parts)


def _required_rewards(model: Model) -> tuple[Reward, ...]:
    """Return the rewards of the steady-state and transient measures."""
    requested = dict.fromkeys(
        chain.from_iterable(measure_rewards(m.body, model.net) for m in model.measures)
    )
    rewards: dict[Reward, None] = {}
    for p in requested:
        if isinstance(p, TimeAverage | FiringRate | RunningClocks | LinkRate):
            rewards[p] = None
        elif isinstance(p, Horizon):
            rewards[_inside(p)] = None
    return tuple(rewards)


def _inside(q: Horizon) -> Reward:
    match q.measure:
        case Throughput(transition=t):
            return FiringRate(t)
        case Average(value=v):
            return TimeAverage(v)


def _check_shared_tokens(reduced: Reduction) -> list[Diagnostic]:
    """Reject replicas that compete for a shared token."""
    folded = {name for step in reduced.steps for name in step.folded.transitions}
    diagnostics = []
    for t in timed_transitions(reduced.net):
        inputs = [a.place for a in t.arcs if a.kind is ArcKind.INPUT]
        if t.name in folded and len(inputs) > 1:
            message = (
                f"no fluid limit: {t.name} is switched on and off by the tokens of {inputs[1]}, "
                "which all replicas share"
            )
            help = "let the rate depend on the counts smoothly instead: exp(rate = …)"
            diagnostics.append(Diagnostic(code="E0650", message=message, span=t.span, help=help))
    return diagnostics


# --- solution


def _no_limit_diagnostic(name: str, span: Span | None, why: str) -> Diagnostic:
    return Diagnostic(
        code="E0651",
        message=f"measure {name} has no fluid limit{': ' + why if why else ''}",
        span=span,
        help="measure throughputs and mean numbers of tokens, or solve or simulate the net",
    )


def _exact(model: Model, states: int) -> Result | None:
    """Return the CTMC result if it converges within a state limit, and otherwise None."""
    # Such a population is likely to exceed the state limit.
    if states == 0 or any(p.initial > states for p in model.net.places):
        return None
    try:
        result = ctmc.CTMCSolver(max_states=states).solve_subproblem(model)
    except AnalysisError:
        return None
    return result if result.converged else None


def _weighted_average(values: Floats) -> Floats:
    """Return the weighted Birkhoff average of equidistant samples of a quasi-periodic orbit.

    Source: S. Das, Y. Saiki, E. Sander and J. A. Yorke, Nonlinearity 30 (2017) 4111.
    """
    t = (np.arange(len(values)) + 0.5) / len(values)
    weights = np.exp(-1.0 / (t * (1.0 - t)))
    return np.asarray(np.tensordot(weights / weights.sum(), values, axes=1))


class _Solution:
    def __init__(self, model: Model, reduced: Reduction) -> None:
        self.model, self.reduced = model, reduced
        self.fluid = Fluid(self.reduced.net)
        self.notes = list(describe_reduction(self.reduced))
        self.converged = True
        self.residual: float | None = None
        self.cycle: list[Floats] = []
        self.refined: Correction | None = None
        self.failures: dict[str, str] = {}
        self.kinks: dict[Reward, float] = {}  # standard deviations to the nearest switch
        try:
            self.end = fluid.follow(self.fluid, self.fluid.start)
            self._find_attractor()
            self.plain = self._measures(None)
        except IntegrationError:
            message = "the fluid limit cannot be integrated: it grows without limit, or too fast"
            raise make_error(
                AnalysisError, "E0652", message, help="bound the populations, or simulate"
            ) from None
        except NotSmoothError as error:
            message = f"no fluid limit: a rate is not smooth along the trajectory: {error}"
            raise make_error(
                AnalysisError, "E0650", message, help="solve or simulate the net"
            ) from None
        self.best = self._measures(self.refined) if self.refined is not None else self.plain

    # --- attractor

    def _find_attractor(self) -> None:
        self._warn_of_few()
        if not self.end.settled:
            self._cycle()
            return
        self.end = replace(self.end, x=fluid.polish_fixed_point(self.fluid, self.end.x))
        self.residual = fluid.imbalance(self.fluid, self.end.x, self.fluid.rates(self.end.x))
        for other in fluid.other_fixed_points(self.fluid, self.end):
            where = self._format_marking(other)
            self.notes.append(
                f"several fixed points: from elsewhere the trajectory ends in {where}; the one "
                "from the initial marking is given"
            )
        self._refine()

    def _refine(self) -> None:
        try:
            correction = fluid.compute_correction(self.fluid, self.end.x)
        except UnstableError:
            self.notes.append(
                "the fixed point is not isolated, or attracts too slowly or not at all: no "
                "correction for finite populations is given"
            )
            net = self.reduced.net
            if unbounded := [p.name for p in net.places if p.name not in bounds(net).most]:
                self.converged = False
                self.notes.append(f"{unbounded[0]} may have no steady state; lower the load")
            return
        if any(
            a.kind is ArcKind.INPUT and float(getattr(a.multiplicity, "value", 1)) > 1
            for t in timed_transitions(self.reduced.net)
            for a in t.arcs
        ):
            self.notes.append(
                "a transition takes several tokens at once, whose rounding is of the order of "
                "the correction: none is given"
            )
            return
        at = self.fluid.point(self.end.x)
        for t in self.fluid.flows:
            self.fluid.rate(t, at)
        near = fluid.nearest_switch(at.switches, correction)
        if near < fluid.NEAR:
            if near < fluid.AT and self._few():
                raise make_error(
                    AnalysisError,
                    "E0650",
                    "no fluid limit: the populations are small, and the fixed point lies "
                    f"{near:.1f} standard deviations from where a minimum or condition switches, "
                    "so fluctuations dominate",
                    help="a fluid limit requires large populations: solve or simulate the net",
                )
            text = (
                f"the fixed point lies {near:.1f} standard deviations from where a minimum or "
                "condition switches"
            )
            if near < fluid.AT:
                self.notes.append(
                    f"{text}: no correction is given, and the error may be of the order of the "
                    "square root of the population"
                )
                return
            self.notes.append(f"{text}: the correction is unreliable")
        self.refined = correction

    def _cycle(self) -> None:
        """Average over growing windows until both halves agree and the mean flows balance.

        The halves also agree if a slow mode has yet to move, but its flows do not balance.
        """
        size = max(1.0, float(np.abs(self.fluid.start).sum()))
        rate = self.fluid.fastest(self.end.x)
        for span in STRETCHES:
            self.cycle = fluid.sample_trajectory(
                self.fluid, self.end.x, np.linspace(0.0, span / rate, SAMPLES)
            )
            halves = [
                _weighted_average(np.array(part))
                for part in (self.cycle[: SAMPLES // 2], self.cycle[SAMPLES // 2 :])
            ]
            rates = _weighted_average(np.array([self.fluid.rates(x) for x in self.cycle]))
            self.converged = bool(
                np.abs(halves[0] - halves[1]).max() <= AGREE * size
                and fluid.imbalance(self.fluid, halves[1], rates) <= AGREE
            )
            if self.converged:
                break
        what = (
            "a limit cycle: averages along it are given"
            if self.converged
            else "averages along it have not settled either"
        )
        self.notes.append(
            f"the trajectory from the initial marking does not reach a fixed point, {what}, "
            "without correction"
        )

    def _few(self) -> bool:
        return float(self.fluid.start.max(initial=0.0)) < MIN_POPULATION

    def _warn_of_few(self) -> None:
        largest = float(self.fluid.start.max(initial=0.0))
        if self._few():
            self.notes.append(
                f"no place holds more than {largest:g} tokens at first: a fluid limit requires "
                "large populations"
            )

    # --- values

    def _measures(self, correction: Correction | None) -> dict[str, float]:
        rewards: dict[Reward, float] = {}
        why: dict[Reward, str] = {}
        requested = dict.fromkeys(
            chain.from_iterable(
                measure_rewards(m.body, self.model.net) for m in self.model.measures
            )
        )
        for p in requested:
            try:
                rewards[p] = self._value(p, correction)
            except NotSmoothError as error:
                rewards[p], why[p] = math.nan, str(error)
        values = {}
        for m in self.model.measures:
            values[m.name] = value(m.body, self.model.net, rewards)
            causes = [why[p] for p in measure_rewards(m.body, self.model.net) if p in why]
            if causes:
                self.failures[m.name] = causes[0]
            near = min(
                (self.kinks.get(p, math.inf) for p in measure_rewards(m.body, self.model.net)),
                default=math.inf,
            )
            if near < fluid.NEAR:
                self.notes.append(
                    f"the fixed point lies {near:.1f} standard deviations from where a minimum or "
                    f"condition in {m.name} switches: its value is unreliable; solve or simulate "
                    "the net"
                )
        return values

    def _value(self, p: Reward, correction: Correction | None) -> float:
        match p:
            case Horizon(start=None, end=end):
                return self._at(_inside(p), fluid.state_at(self.fluid, float(end)), None)
            case TimeAverage() | FiringRate() | RunningClocks() | LinkRate():
                if self.cycle:
                    return float(
                        _weighted_average(np.array([self._at(p, x, None) for x in self.cycle]))
                    )
                return self._at(p, self.end.x, correction)
        raise NotSmoothError("only steady-state and transient values follow from the fluid limit")

    def _at(self, p: Reward, x: Floats, correction: Correction | None) -> float:
        total = 0.0
        for weight, q in self._terms(p):
            at = self.fluid.point(x)
            h = fluid.reward(self.fluid, q, at)
            total += weight * (h.value if correction is None else fluid.refined_mean(h, correction))
            # The switches of rates have their own note.
            if correction is not None and isinstance(q, TimeAverage | FiringRate):
                (own := self.fluid.point(x)).jet(q.value)
                self.kinks[p] = min(
                    fluid.nearest_switch(own.switches, correction), self.kinks.get(p, math.inf)
                )
        return total

    def _terms(self, p: Reward) -> list[tuple[float, Reward]]:
        if p in self.reduced.terms:
            return list(self.reduced.terms[p])
        assert isinstance(p, FiringRate)
        names = expand(self.model.net).completions[p.transition]
        return [t for name in names for t in self.reduced.terms[FiringRate(name, p.value)]]

    # --- reporting

    def note(self, name: str, factor: float, exact: float | None) -> str:
        if name in self.failures:
            return f"no fluid limit: {self.failures[name]}"
        parts = []
        if self.refined is not None and self.best[name] != self.plain[name]:
            parts.append(f"fluid limit {number(self.plain[name] / factor)}")
        if exact is not None and not math.isnan(exact):
            parts.append(f"exact {number(exact / factor)}")
        return ", ".join(parts)

    def reason(self) -> str:
        if self.cycle:
            return "average along the fluid trajectory"
        return "fixed point of the fluid limit" + (
            ", with its 1/N correction" if self.refined is not None else ""
        )

    def details(self, exact: Result | None) -> Mapping[str, object]:
        details: dict[str, object] = {
            "equations": self.fluid.dimensions,
            "solver": "LSODA and Newton",
        }
        if self.refined is not None and math.isfinite(self.refined.slowest):
            details["slowest_rate"] = self.refined.slowest
        details["tokens"] = int(self.fluid.start.sum())
        if exact is not None:
            details["exact_states"] = exact.details.get("states", 0)
        return details

    def _format_marking(self, x: Floats) -> str:
        parts = [
            f"{p.name}={number(k, 4)}"
            for p, k in zip(self.reduced.net.places, x.tolist(), strict=True)
            if k > 1e-9
        ]
        return ", ".join(parts[:6]) + (", …" if len(parts) > 6 else "")
