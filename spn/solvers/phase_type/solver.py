"""The phase-type method: approximation of general distributions, with an error estimate.

Each general distribution is replaced by an Erlang mixture of order k
(:mod:`spn.solvers.phase_type.approximation`). The CTMC is solved for k = 2, 4, 8, ..., and the
values are extrapolated until the correction is small.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache
from itertools import chain

from spn.core import budget
from spn.core.distributions.base import Distribution
from spn.core.distributions.leaves import leaves
from spn.core.errors import (
    AnalysisError,
    Diagnostic,
    LimitExceededError,
    NotApplicableError,
    make_error,
)
from spn.core.expr.nodes import Node, constant, places_of
from spn.core.formatting import number
from spn.core.measure import Average, Horizon, Passage, Reward, Throughput, atoms, measure_rewards
from spn.core.model import Model
from spn.core.net.absorbing import make_absorbing
from spn.core.net.model import Net, Timed, timed_transitions
from spn.core.result import Estimate, RecurrentClass, Result
from spn.solvers.base import Solver, check_choice, check_integer
from spn.solvers.cost import phase_type_cost
from spn.solvers.ctmc import queries
from spn.solvers.ctmc import solver as ctmc
from spn.solvers.deterministic.rational_measures import deduplicate
from spn.solvers.phase_type.approximation import (
    FAR,
    TAIL,
    ApproximationError,
    distance,
    erlang_mixture,
    three_moments,
    two_moments,
)
from spn.solvers.phase_type.extrapolation import Limit, limit
from spn.solvers.phase_type.leaks import find_leak, find_narrow_cycle
from spn.statespace.bounded_search import max_concurrent_clocks
from spn.statespace.space import Limits
from spn.structural.classes import classes
from spn.structural.marked_graph import precedence_graph

NAME = "phase-type"
MAX_ORDER = 128  # stages per mean
ROUNDING = 1e-9  # smaller values are dominated by the error of the linear solver
BY_MOMENTS: Mapping[str, Callable[[Distribution], Distribution]] = {
    "moments2": two_moments,
    "moments3": three_moments,
}
SCHEMES = ("converging", "moments2", "moments3")
MIN_ORDERS = 3  # orders before the values may count as settled


@dataclass(frozen=True, kw_only=True)
class PhaseTypeSolver(Solver):
    """Approximation of general distributions by phase-type distributions.

    The half-width of a value is the estimated approximation error. There is no such estimate for
    moment matching or a fixed order.

    Parameters
    ----------
    phases : {"converging", "moments2", "moments3"}
        Use Erlang mixtures of doubling order, or match two or three moments with few phases.
    order : int, optional
        A fixed number of stages per mean, instead of doubling it.
    accuracy : float
        Relative error at which the doubling stops.
    max_states : int
        Limit on the size of each Markov chain.
    max_seconds : float
        Skip orders that are not expected to finish in this time. The first is always tried.
    """

    name = NAME
    title = "general distributions replaced by phases, with an estimate of the error"
    exact = False

    phases: str = "converging"
    order: int | None = None
    accuracy: float = 1e-6
    max_states: int = 100_000
    max_seconds: float = math.inf

    def __post_init__(self) -> None:
        check_choice("phases", self.phases, SCHEMES)
        check_integer("max_states", self.max_states)
        if self.order is not None:
            check_integer("order", self.order)
        for name, value, excluded in (
            ("accuracy", self.accuracy, math.inf),
            ("max_seconds", self.max_seconds, math.nan),
        ):
            if (
                isinstance(value, bool)
                or not isinstance(value, int | float)
                or not value > 0
                or value == excluded
            ):
                raise make_error(
                    AnalysisError, "E0617", f"{name} must be a positive number, got {value!r}"
                )

    def _check(self, model: Model) -> list[Diagnostic]:
        own = chain.from_iterable(check_transition(t) for t in timed_transitions(model.net))
        return [*deduplicate(own), *_check_ties(model), *queries.check_queries(model)]

    def estimate_cost(self, model: Model, limits: Limits) -> str:
        """Estimate the factor by which phases multiply the state space."""
        return phase_type_cost(model.net)

    def _compute(self, model: Model) -> Result:
        general = tuple(
            t for t in timed_transitions(model.net) if t.distribution.phase_type() is None
        )
        if not general:
            exact = ctmc.CTMCSolver(max_states=self.max_states).solve_subproblem(model)
            return replace(
                exact, reason="all distributions are phase-type: nothing is approximated"
            )
        sequence = _OrderSequence(model, general, self)
        measures = sequence.measures()
        doubts = dict(_find_doubts(model, measures, Limits(states=self.max_states)))
        doubts |= sequence.find_blurred_measures()
        return Result(
            method=NAME,
            reason=f"{sequence.names()} by phases",
            measures=measures | {n: replace(measures[n], error=math.inf) for n in doubts},
            residual=sequence.results[-1].residual,
            converged=sequence.converged() and not doubts,
            classes=sequence.classes(),
            details=sequence.details(),
            notes=(*dict.fromkeys(doubts.values()), *sequence.notes()),
        )


def _find_doubts(
    model: Model, measures: Mapping[str, Estimate], limits: Limits
) -> Iterator[tuple[str, str]]:
    """Yield each measure that may be wrong at every order, with a note that says why."""

    @cache
    def explain(target: Node | None, infinite_mean: bool) -> str:
        net = model.net if target is None else make_absorbing(model.net, target)
        try:
            racing = find_leak(net, limits, infinite_mean=infinite_mean)
        except LimitExceededError:  # Only the lumped chain is within the limit.
            return (
                "not converged: the net has too many markings to check that phases add no firing "
                "that its delays exclude; raise max_states, or use another method"
            )
        if not racing:
            return ""
        return (
            f"not converged: with phases any of {', '.join(racing[:4])} can fire first, but their "
            "delays may exclude that, so long-run values may be wrong at every order; use "
            "another method"
        )

    for m in model.measures:
        for p in measure_rewards(m.body, model.net):
            if names := _find_jumps(model.net, p):
                note = (
                    f"not converged: {names[0]} can fire exactly at the time of {m.name}, but phases "
                    "spread that firing over both sides; use another method"
                )
            elif isinstance(p, Passage):
                is_mean = p.within is None and p.quantile is None
                finite = math.isfinite(measures[m.name].value) and measures[m.name].value != 0
                note = explain(p.condition, not finite) if is_mean else ""
            else:
                note = "" if isinstance(p, Horizon) else explain(None, False)
            if note:
                yield m.name, note


def _find_jumps(net: Net, reward: Reward) -> list[str]:
    """Return the transitions with a discrete delay that equals the time of a transient measure."""
    match reward:
        case Horizon(start=start, end=end, measure=measure):
            times = {start, end} if start is None or isinstance(measure, Throughput) else set()
        case Passage(within=within):
            times = {within}
        case _:
            return []
    return [
        t.name
        for t in timed_transitions(net)
        for x in leaves(t.distribution)
        for value, _ in x.distribution.atoms() or ()
        if (x.shift + x.scale * value) * (constant(t.scale) or 1) / (constant(t.speed) or 1)
        in times
    ]


def _check_ties(model: Model) -> Iterator[Diagnostic]:
    """Reject nets of discrete delays in which ties matter, since phases never tie."""
    clocks = timed_transitions(model.net)
    discrete = [t for t in clocks if t.distribution.atoms() is not None]
    if len(discrete) > 1 and len(discrete) == len(clocks) and not _ignores_ties(model):
        names = ", ".join(t.name for t in discrete[:4])
        yield Diagnostic(
            code="E0676",
            message=f"the delays of {names} have finitely many values, so firings can coincide, "
            "which phase-type distributions cannot represent",
            span=discrete[0].distribution_span or discrete[0].span,
            help="use --method deterministic, or simulate",
        )


def _ignores_ties(model: Model) -> bool:
    """Return whether the measures depend on neither the order nor the lockstep of firings."""
    averages = (a for m in model.measures for a in atoms(m.body) if isinstance(a, Average))
    return (
        not any(t.transfer for t in timed_transitions(model.net))
        and all(len(places_of(a.value)) < 2 and a.given is None for a in averages)
        and bool(precedence_graph(model.net) or "marked graph" in classes(model.net))
    )


def check_transition(t: Timed) -> Iterator[Diagnostic]:
    """Yield the reasons why a clock is not Markovian even after approximation."""
    yield from ctmc.check_clock(t)
    mean = t.distribution.mean()
    if t.distribution.phase_type() is None and not 0 < mean < math.inf:
        what = (
            "0, which phases cannot represent"
            if mean == 0
            else "infinite, which phases cannot represent"
        )
        yield Diagnostic(
            code="E0675",
            message=f"the mean of the distribution of {t.name} is {what}",
            span=t.distribution_span or t.span,
            help="make it an immediate transition" if mean == 0 else "simulate over a horizon",
        )


class _OrderSequence:
    """The results for increasing orders, and their limits."""

    def __init__(self, model: Model, general: tuple[Timed, ...], options: PhaseTypeSolver) -> None:
        self.model, self.general, self.options = model, general, options
        self.orders: list[int] = []
        self.results: list[Result] = []
        self.distributions: dict[str, Distribution] = {}
        self.stopped = ""
        self.spent: list[float] = []  # seconds of each order
        for order in self._order_schedule():
            if self._too_long(order) or not self._solve(order) or self._is_accurate():
                break

    def extrapolates(self) -> bool:
        return self.options.order is None and self.options.phases not in BY_MOMENTS

    def _order_schedule(self) -> list[int]:
        if self.options.phases in BY_MOMENTS:
            return [0]
        if self.options.order is not None:
            return [self.options.order]
        return [2**i for i in range(1, int(math.log2(MAX_ORDER)) + 1)]

    def _too_long(self, order: int) -> bool:
        """Return whether the orders still needed would exceed the remaining time.

        Run time is assumed to grow by the last observed factor, at least 2. After the first order
        the factor is 2 per concurrent clock.
        """
        left = min(budget.remaining(), self.options.max_seconds - math.fsum(self.spent))
        if not self.spent or left == math.inf:
            return False
        ratio = (
            self.spent[-1] / self.spent[-2]
            if len(self.spent) > 1
            else 2.0 ** min(64, sum(max_concurrent_clocks(self.model.net, self.general)))
        )
        needed = max(1, MIN_ORDERS - len(self.spent))
        expected = self.spent[-1] * math.fsum(max(2.0, ratio) ** k for k in range(1, needed + 1))
        if expected <= left:
            return False
        what = "it" if needed == 1 else f"the {needed} that are needed"
        self.stopped = (
            f"order {order} was left out: {what} would take about {expected:.2g} s, and "
            f"{max(0.0, left):.2g} s are left"
        )
        return True

    def _solve(self, order: int) -> bool:
        """Solve for one order. Return False if it is too high, or raise if it is the first."""
        start = time.perf_counter()
        try:
            distributions = {t.name: self._approximate(t, order) for t in self.general}
            net = self.model.net
            changed = tuple(
                replace(t, distribution=distributions[t.name])
                if isinstance(t, Timed) and t.name in distributions
                else t
                for t in net.transitions
            )
            model = replace(self.model, net=replace(net, transitions=changed))
            with budget.share(0.95):  # Leaves time to extrapolate from the lower orders.
                result = ctmc.CTMCSolver(max_states=self.options.max_states).solve_subproblem(model)
        except (LimitExceededError, NotApplicableError, budget.TimeLimitError) as error:
            first = error.diagnostics[0]
            if not self.results:
                if not isinstance(error, LimitExceededError):
                    raise
                message = (
                    f"even with {order or 'the fewest'} phases per distribution the chain is too "
                    f"large: {first.message}"
                )
                raise make_error(
                    LimitExceededError,
                    "E0676",
                    message,
                    help="raise max_states, use -O phases=moments2, or simulate",
                ) from None
            self.stopped = f"order {order} could not be solved: {first.message}"
            return False
        self.spent.append(time.perf_counter() - start)
        self.orders.append(order)
        self.results.append(result)
        self.distributions = distributions
        return True

    def _approximate(self, t: Timed, order: int) -> Distribution:
        scheme = self.options.phases
        try:
            if scheme in BY_MOMENTS:
                return BY_MOMENTS[scheme](t.distribution)
            return erlang_mixture(t.distribution, order)
        except ApproximationError as error:
            raise make_error(
                NotApplicableError,
                "E0676",
                f"the distribution of {t.name}, {t.distribution.describe()}, has no phase-type "
                f"approximation of this kind: {error}",
                span=t.distribution_span or t.span,
                help="use -O phases=converging with a lower order, or simulate",
            ) from None

    def limit(self, name: str) -> Limit:
        return limit([r.measures[name].value for r in self.results])

    def _is_accurate(self) -> bool:
        return (
            len(self.results) >= MIN_ORDERS
            and all(self._close(m.name) for m in self.model.measures)
            and not self.find_blurred_measures()
        )

    def find_blurred_measures(self) -> dict[str, str]:
        """Map the transient measures of a net that may be nearly periodic to a note."""
        transient = [
            m.name
            for m in self.model.measures
            for p in measure_rewards(m.body, self.model.net)
            if isinstance(p, Horizon)
            or (isinstance(p, Passage) and (p.within, p.quantile) != (None, None))
        ]
        if not transient or not self.extrapolates():
            return {}
        names = find_narrow_cycle(self.model.net, self.general, self.orders[-MIN_ORDERS:][0])
        note = (
            f"not converged: {', '.join(names[:4])} may fire almost periodically, which phases "
            "blur, so transient values may be wrong at every order; use another method"
        )
        return dict.fromkeys(transient if names else (), note)

    def _close(self, name: str) -> bool:
        estimate = self.limit(name)
        return math.isnan(estimate.value) or estimate.error <= self.options.accuracy * max(
            abs(estimate.value), ROUNDING
        )

    def measures(self) -> dict[str, Estimate]:
        last = self.results[-1].measures
        if not self.extrapolates():
            return dict(last)
        estimates = {}
        for name, v in last.items():
            end = self.limit(name)
            error = end.error + (self.results[-1].residual or 0.0) * abs(end.value)
            estimates[name] = replace(v, value=end.value, error=error)
        return estimates

    def classes(self) -> tuple[RecurrentClass, ...]:
        """Return the recurrent classes, extrapolated if all orders have the same ones."""
        last = self.results[-1].classes
        by_order = [
            {(c.kind, tuple(c.marking.items())): c for c in r.classes} for r in self.results
        ]
        if not self.extrapolates() or any(
            index.keys() != by_order[-1].keys() for index in by_order
        ):
            return last
        return tuple(
            _extrapolate_class([index[c.kind, tuple(c.marking.items())] for index in by_order])
            for c in last
        )

    def converged(self) -> bool:
        own = all(r.converged for r in self.results)
        return own and (
            not self.extrapolates() or all(self._close(m.name) for m in self.model.measures)
        )

    def names(self) -> str:
        return ", ".join(t.name for t in self.general[:4]) + (
            f" and {len(self.general) - 4} more" if len(self.general) > 4 else ""
        )

    def details(self) -> dict[str, object]:
        last = self.results[-1].details
        details: dict[str, object] = {
            "states": last.get("states", 0),
            "arcs": last.get("arcs", 0),
            "solver": last.get("solver", ""),
        }
        if self.orders != [0]:
            details["order"] = self.orders[-1]
        details["phases"] = last.get("phases", {})
        details["orders"] = list(self.orders)
        details["values_by_order"] = {
            m.name: [r.measures[m.name].value for r in self.results] for m in self.model.measures
        }
        return details

    def notes(self) -> Iterator[str]:
        seen: dict[Distribution, str] = {}
        for t in self.general:
            seen.setdefault(t.distribution, t.name)
        for distribution, name in list(seen.items())[:6]:
            approximation = self.distributions[name]
            d = distance(distribution, approximation)
            phases = approximation.phase_type()
            n = len(phases.alpha) if phases is not None else 0
            yield (
                f"{name}: {distribution.describe()} by {n} phase{'s' * (n != 1)}, largest "
                "difference of the distribution functions "
                f"{number(d.kolmogorov, 2)}, area between them {number(d.area, 2)} of the mean"
            )
            beyond = float(distribution.survival(FAR * distribution.mean()))
            if self.extrapolates() and beyond > TAIL:
                yield (
                    f"{name} exceeds {FAR:g} times its mean with probability {beyond:.2g}; every "
                    "order makes that tail exponential, which the error does not cover"
                )
        discrete = [
            t.name for t in timed_transitions(self.model.net) if t.distribution.atoms() is not None
        ]
        if len(discrete) > 1 and "marked graph" not in classes(self.model.net):
            names = ", ".join(discrete[:4])
            yield (
                f"where firings of {names} coincide with positive probability and their order "
                "matters, the approximation converges to a different value"
            )
        if self.options.phases in BY_MOMENTS and self.options.order is not None:
            yield f"the option order has no effect with phases={self.options.phases}"
        if not self.extrapolates() and self.options.accuracy != PhaseTypeSolver.accuracy:
            yield "the option accuracy has no effect on an approximation of fixed order"
        if not self.extrapolates():
            yield "an approximation of fixed order: nothing is known about its error"
        else:
            yield (
                f"extrapolated from {', '.join(map(str, self.orders))} stages per mean; the error "
                "is twice the last change"
            )
        if self.stopped:
            yield self.stopped
        yield from (n for n in self.results[-1].notes if "expanded exactly into phases" not in n)
        if self.results[-1].classes and self.classes() is self.results[-1].classes:
            yield "the values of the classes are those of the highest order, not extrapolated"


def _extrapolate_class(by_order: Sequence[RecurrentClass]) -> RecurrentClass:
    """Extrapolate the probability and measures of one recurrent class."""
    measures = {
        name: limit([c.measures[name] for c in by_order]).value for name in by_order[-1].measures
    }
    return replace(
        by_order[-1],
        probability=min(1.0, max(0.0, limit([c.probability for c in by_order]).value)),
        measures=measures,
    )
