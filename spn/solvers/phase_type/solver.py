"""Any distribution by phase type: nets with general distributions as Markov chains, with the error
of the approximation estimated.

Distributions that are phase-type are expanded exactly, as by :mod:`spn.solvers.ctmc.solver`. Every
other distribution is replaced by one near it (:mod:`spn.solvers.phase_type.approximation`).
Mixtures of Erlangs converge as their number of stages k grows; the chain is solved for k = 2, 4, 8,
… and the values are extrapolated to the limit, until the correction is small.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import chain

from spn.core import budget
from spn.core.distributions.base import Distribution
from spn.core.errors import (
    AnalysisError,
    Diagnostic,
    LimitExceededError,
    NotApplicableError,
    make_error,
)
from spn.core.formatting import number
from spn.core.model import Model
from spn.core.net.model import Timed, timed_transitions
from spn.core.result import Estimate, RecurrentClass, Result
from spn.solvers.base import Solver, check_choice, check_integer
from spn.solvers.cost import phase_type_cost
from spn.solvers.ctmc import queries
from spn.solvers.ctmc import solver as ctmc
from spn.solvers.deterministic.rational_measures import once
from spn.solvers.phase_type.approximation import (
    Unfit,
    converging,
    distance,
    three_moments,
    two_moments,
)
from spn.solvers.phase_type.extrapolation import Limit, limit
from spn.statespace.bounded_search import max_concurrent_clocks
from spn.statespace.space import Limits
from spn.structural.classes import classes

NAME = "phase-type"
HIGHEST = 128  # stages a mean
ROUNDING = 1e-9  # of a value: from here on corrections are those of the linear solver
BY_MOMENTS: Mapping[str, Callable[[Distribution], Distribution]] = {
    "moments2": two_moments,
    "moments3": three_moments,
}
WAYS = ("converging", "moments2", "moments3")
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
        check_choice("phases", self.phases, WAYS)
        check_integer("max_states", self.max_states)
        if self.order is not None:
            check_integer("order", self.order)
        for name, found, most in (
            ("accuracy", self.accuracy, math.inf),
            ("max_seconds", self.max_seconds, math.nan),
        ):
            if (
                isinstance(found, bool)
                or not isinstance(found, int | float)
                or not found > 0
                or found == most
            ):
                raise make_error(
                    AnalysisError, "E0617", f"{name} is {found!r}; it is a positive number"
                )

    def _check(self, model: Model) -> list[Diagnostic]:
        own = chain.from_iterable(refusals_of(t) for t in timed_transitions(model.net))
        return [*once(own), *_coinciding(model), *queries.refusals(model)]

    def estimate_cost(self, model: Model, limits: Limits) -> str:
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
        found = _Answer(model, general, self)
        return Result(
            method=NAME,
            reason=f"{found.names()} by phases",
            measures=found.measures(),
            residual=found.results[-1].residual,
            converged=found.converged(),
            classes=found.classes(),
            details=found.details(),
            notes=tuple(found.notes()),
        )


def _coinciding(model: Model) -> Iterator[Diagnostic]:
    """Where all delays have finitely many values, firings coincide and their order counts; with
    phases they never do, however many.
    """
    clocks = timed_transitions(model.net)
    discrete = [t for t in clocks if t.distribution.atoms() is not None]
    if (
        len(discrete) > 1
        and len(discrete) == len(clocks)
        and "marked graph" not in classes(model.net)
    ):
        names = ", ".join(t.name for t in discrete[:4])
        yield Diagnostic(
            code="E0676",
            message=f"the delays of {names} have finitely many values, so that firings coincide, "
            "which no phases keep",
            span=discrete[0].distribution_span or discrete[0].span,
            help="use --method deterministic, or simulate",
        )


def refusals_of(t: Timed) -> Iterator[Diagnostic]:
    """Why the clock of a transition is none of a Markov chain even with another distribution."""
    yield from (d for d in ctmc.refusals_of(t) if d.code != "E0610")
    mean = t.distribution.mean()
    if t.distribution.phase_type() is None and not 0 < mean < math.inf:
        what = (
            "0: no phase takes no time" if mean == 0 else "infinite, so that its mean is not kept"
        )
        yield Diagnostic(
            code="E0675",
            message=f"the mean of the distribution of {t.name} is {what}",
            span=t.distribution_span or t.span,
            help="make it an immediate transition" if mean == 0 else "simulate over a horizon",
        )


class _Answer:
    """The results for one order after the other, and their limits."""

    def __init__(self, model: Model, general: tuple[Timed, ...], options: PhaseTypeSolver) -> None:
        self.model, self.general, self.options = model, general, options
        self.orders: list[int] = []
        self.results: list[Result] = []
        self.distributions: dict[str, Distribution] = {}
        self.stopped = ""
        self.spent: list[float] = []  # seconds of each order
        for order in self._planned():
            if self._too_long(order) or not self._solve(order) or self._enough():
                break

    def growing(self) -> bool:
        return self.options.order is None and self.options.phases not in BY_MOMENTS

    def _planned(self) -> list[int]:
        if self.options.phases in BY_MOMENTS:
            return [0]
        if self.options.order is not None:
            return [self.options.order]
        return [2**i for i in range(1, int(math.log2(HIGHEST)) + 1)]

    def _too_long(self, order: int) -> bool:
        """Whether the next order, and those that are needed at least, would take more than the time
        left: each as many times longer than the last one as that took longer than the one before,
        at least twice; after the first, twice for every clock that runs at once.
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
        """Solve for one order; false where it is too high, which is an error only of the first."""
        began = time.perf_counter()
        try:
            distributions = {t.name: self._near(t, order) for t in self.general}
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
                    f"even with {order or 'the fewest'} phases a distribution the chain is too "
                    f"large: {first.message}"
                )
                raise make_error(
                    LimitExceededError,
                    "E0676",
                    message,
                    help="raise max_states, use --phases moments2, or simulate",
                ) from None
            self.stopped = f"order {order} was out of reach: {first.message}"
            return False
        self.spent.append(time.perf_counter() - began)
        self.orders.append(order)
        self.results.append(result)
        self.distributions = distributions
        return True

    def _near(self, t: Timed, order: int) -> Distribution:
        way = self.options.phases
        try:
            if way in BY_MOMENTS:
                return BY_MOMENTS[way](t.distribution)
            return converging(t.distribution, order)
        except Unfit as why:
            raise make_error(
                NotApplicableError,
                "E0676",
                f"the distribution of {t.name}, {t.distribution.describe()}, has no such "
                f"phase-type distribution near it: {why}",
                span=t.distribution_span or t.span,
                help="use --phases converging with a lower order, or simulate",
            ) from None

    def limit(self, name: str) -> Limit:
        return limit([r.measures[name].value for r in self.results])

    def _enough(self) -> bool:
        return len(self.results) >= MIN_ORDERS and all(
            self._close(m.name) for m in self.model.measures
        )

    def _close(self, name: str) -> bool:
        found = self.limit(name)
        return math.isnan(found.value) or found.error <= self.options.accuracy * max(
            abs(found.value), ROUNDING
        )

    def measures(self) -> dict[str, Estimate]:
        last = self.results[-1].measures
        if not self.growing():
            return dict(last)
        found = {}
        for name, v in last.items():
            end = self.limit(name)
            error = end.error + (self.results[-1].residual or 0.0) * abs(end.value)
            found[name] = replace(v, value=end.value, half_width=error)
        return found

    def classes(self) -> tuple[RecurrentClass, ...]:
        """Those of the highest order; chances and values extrapolated, where every order has the
        same classes.
        """
        last = self.results[-1].classes
        every = [{(c.kind, tuple(c.marking.items())): c for c in r.classes} for r in self.results]
        if not self.growing() or any(found.keys() != every[-1].keys() for found in every):
            return last
        return tuple(
            _limits([found[c.kind, tuple(c.marking.items())] for found in every]) for c in last
        )

    def converged(self) -> bool:
        own = all(r.converged for r in self.results)
        return own and (not self.growing() or all(self._close(m.name) for m in self.model.measures))

    def names(self) -> str:
        return ", ".join(t.name for t in self.general[:4]) + (
            f" and {len(self.general) - 4} more" if len(self.general) > 4 else ""
        )

    def details(self) -> dict[str, object]:
        last = self.results[-1].details
        found: dict[str, object] = {
            "states": last.get("states", 0),
            "arcs": last.get("arcs", 0),
            "solver": last.get("solver", ""),
        }
        if self.orders != [0]:
            found["order"] = self.orders[-1]
        found["phases"] = last.get("phases", {})
        found["orders"] = list(self.orders)
        found["course"] = {
            m.name: [r.measures[m.name].value for r in self.results] for m in self.model.measures
        }
        return found

    def notes(self) -> Iterator[str]:
        seen: dict[Distribution, str] = {}
        for t in self.general:
            seen.setdefault(t.distribution, t.name)
        for distribution, name in list(seen.items())[:6]:
            near = self.distributions[name]
            d = distance(distribution, near)
            phases = near.phase_type()
            n = len(phases.alpha) if phases is not None else 0
            yield (
                f"{name}: {distribution.describe()} by {n} phase{'s' * (n != 1)}, largest "
                "difference of the distribution functions "
                f"{number(d.kolmogorov, 2)}, area between them {number(d.area, 2)} of the mean"
            )
        discrete = [
            t.name for t in timed_transitions(self.model.net) if t.distribution.atoms() is not None
        ]
        if len(discrete) > 1 and "marked graph" not in classes(self.model.net):
            names = ", ".join(discrete[:4])
            yield (
                f"where firings of {names} coincide with positive probability and their order "
                "counts, phases have another limit"
            )
        if not self.growing():
            yield "an approximation of fixed order: nothing is known about its error"
        else:
            yield (
                f"extrapolated from {', '.join(map(str, self.orders))} stages a mean; the error "
                "is twice the last change"
            )
        if self.stopped:
            yield self.stopped
        yield from (n for n in self.results[-1].notes if "expanded exactly into phases" not in n)
        if self.results[-1].classes and self.classes() is self.results[-1].classes:
            yield "the values of the classes are those of the highest order, not extrapolated"


def _limits(same: Sequence[RecurrentClass]) -> RecurrentClass:
    """One class, by growing orders."""
    measures = {name: limit([c.measures[name] for c in same]).value for name in same[-1].measures}
    return replace(
        same[-1],
        probability=min(1.0, max(0.0, limit([c.probability for c in same]).value)),
        measures=measures,
    )
