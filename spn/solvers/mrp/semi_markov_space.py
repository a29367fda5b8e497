"""The semi-Markov process of a net in which every firing resamples all general clocks.

Each marking is a race (:mod:`spn.solvers.mrp.race`). Steady state and mean passage times
equal those of the CTMC whose rates are winning probability over mean duration (E. Cinlar,
Introduction to Stochastic Processes, 1975, ch. 10).
"""

from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from spn.core.arrays import Floats, Ints
from spn.core.compiled import compile_net
from spn.core.distributions.exponential import Exponential
from spn.core.errors import AnalysisError, NotApplicableError, make_error
from spn.core.expr.nodes import as_node, constant
from spn.core.immutable import immutable
from spn.core.measure import Reward
from spn.core.net import semantics
from spn.core.net.bounded_search import settle, visit_markings
from spn.core.net.interruptions import find_interruptible
from spn.core.net.model import Net, Timed, timed_transitions, transition_index
from spn.solvers.mrp.race import Race, Runner
from spn.statespace.explore import state_space_of
from spn.statespace.space import Limits, StateSpace
lazy from spn.statespace.batch import ClockCounter
lazy from spn.statespace.graph import explore_graph
lazy from spn.statespace.interruptions import find_survivals

CODE = "E0683"


@immutable(kw_only=True)
class SemiMarkov:
    """The equivalent CTMC, the race of each state, and the quadrature error."""

    space: StateSpace
    races: tuple[Race, ...]
    error: float


def non_exponential(net: Net) -> tuple[Timed, ...]:
    """Return the timed transitions that are not exponential."""
    return tuple(t for t in timed_transitions(net) if not isinstance(t.distribution, Exponential))


def _make_exponential(net: Net, general: Sequence[Timed]) -> Net:
    """Give `general` unit-rate exponential clocks, so that arc weights are total speeds."""
    names = {t.name for t in general}
    plain = tuple(
        replace(t, distribution=Exponential(rate=1.0), scale=as_node(1))
        if isinstance(t, Timed) and t.name in names
        else t
        for t in net.transitions
    )
    return replace(net, transitions=plain)


def build_process(net: Net, requested: Sequence[Reward], limits: Limits) -> SemiMarkov:
    """Explore a net.

    Raises NotApplicableError E0683 if a general clock outlives a firing, a transition has several,
    or two of equal priority can tie.
    """
    return _ProcessBuilder(net, limits).result(requested)


def count_markings(net: Net, limits: Limits) -> int:
    """Count the tangible markings. Raise E0683 if a general clock outlives a firing."""
    builder = _ProcessBuilder(net, limits)
    builder.check_firings()
    return int(builder.number[-1]) + 1


class _ProcessBuilder:
    def __init__(self, net: Net, limits: Limits) -> None:
        self.net = net
        self.limits = limits
        self.general = non_exponential(net)
        self.plain = _make_exponential(net, self.general)
        self.index = transition_index(net)
        self._check_first_markings()
        self.graph = explore_graph(self.plain, limits)
        self.number = np.cumsum(~self.graph.vanishing) - 1
        self.timed = np.flatnonzero(~self.graph.vanishing[self.graph.source])

    def _check_first_markings(self) -> None:
        """Check the markings near the initial one, to fail before a full search."""
        r = semantics.rules(self.net)
        for m, vanishing, firings in visit_markings(self.net):
            if vanishing:
                continue
            for t in self.general:
                k = self.index[t.name]
                running = semantics.running_clocks(r, k, m)
                if running > 1:
                    raise self._several(t, np.array(m))
                if not running or t.name in find_interruptible(self.net):
                    continue
                for fired, after in firings:
                    if (
                        fired != k
                        and (end := settle(r, after)) is not None
                        and semantics.running_clocks(r, k, end)
                    ):
                        raise self._outlives(t, fired, np.array(m))

    def result(self, requested: Sequence[Reward]) -> SemiMarkov:
        return self._build(requested, self.check_firings())

    def check_firings(self) -> Ints:
        """Check that no general clock outlives a timed firing, and return the source of each."""
        graph = self.graph
        tangible = np.flatnonzero(~graph.vanishing)
        rows = np.asarray(graph.markings[tangible])
        clocks = ClockCounter(self.net)
        source = self.number[graph.source[self.timed]]
        fired = graph.transition[self.timed]
        for t in self.general:
            counts = clocks.running(self.index[t.name], rows)
            if (counts > 1).any():
                raise self._several(t, rows[np.argmax(counts > 1)])
            running = np.zeros(len(graph.vanishing), dtype=bool)
            running[tangible] = counts > 0
            survives = find_survivals(self.net, graph, t, running)[graph.target[self.timed]]
            outlives = (fired != self.index[t.name]) & (counts[source] > 0) & survives
            if outlives.any():
                first = np.argmax(outlives)
                raise self._outlives(t, int(fired[first]), rows[source[first]])
        return source

    def _several(self, t: Timed, marking: Ints) -> AnalysisError:
        return self._error(t, f"several clocks of {t.name} run", marking)

    def _outlives(self, t: Timed, fired: int, marking: Ints) -> AnalysisError:
        return self._error(
            t,
            f"the clock of {t.name} keeps running when {self.net.transitions[fired].name} fires",
            marking,
        )

    def _error(self, t: Timed, what: str, marking: Ints) -> AnalysisError:
        error = make_error(
            NotApplicableError,
            CODE,
            f"{what} in marking {semantics.marking_text(self.net, tuple(marking.tolist()))}: the "
            "net is not semi-Markov",
            span=t.delay_span,
            label=t.distribution.describe(),
            help="use another method, or simulate",
        )
        assert isinstance(error, AnalysisError)
        return error

    def _build(self, requested: Sequence[Reward], source: Ints) -> SemiMarkov:
        graph = self.graph
        weight = graph.weight.copy()
        error = 0.0
        races = []
        of = {self.index[t.name]: t for t in self.general}
        cache: dict[Race, tuple[float, Floats, float]] = {}
        for i in range(int(self.number.max(initial=-1)) + 1):
            own = np.flatnonzero(source == i)
            arcs = self.timed[own]
            fired = [of.get(int(graph.transition[a])) for a in arcs.tolist()]
            race = self._race(fired, graph.weight[arcs])
            if race not in cache:
                cache[race] = self._solve_race(race, fired)
            mean, first, mean_error = cache[race]
            error = max(error, mean_error)
            place = [k for k, t in enumerate(fired) if t is not None]
            weight[arcs[place]] = first / mean if place else 0.0
            races.append(race)
        changed = replace(graph, weight=weight)
        return SemiMarkov(
            space=state_space_of(
                self.plain,
                compile_net(self.plain, list(dict.fromkeys(requested))),
                changed,
                self.limits,
            ),
            races=tuple(races),
            error=error,
        )

    def _race(self, fired: Sequence[Timed | None], weight: Floats) -> Race:
        runners = [
            Runner(
                distribution=t.distribution,
                factor=float(constant(t.scale) or 1) / float(w),
                priority=t.priority,
            )
            for t, w in zip(fired, weight, strict=True)
            if t is not None
        ]
        rate = float(sum(w for t, w in zip(fired, weight.tolist(), strict=True) if t is None))
        return Race(runners=tuple(runners), rate=rate)

    def _solve_race(self, race: Race, fired: Sequence[Timed | None]) -> tuple[float, Floats, float]:
        if race.ties():
            t = next(t for t in fired if t is not None)
            error = make_error(
                NotApplicableError,
                CODE,
                f"the clock of {t.name} may expire together with another, with positive "
                "probability",
                span=t.delay_span,
                help="use distributions without a value in common, or another method",
            )
            raise error
        (mean, mean_error) = race.mean()
        (first, win_error) = race.first()
        if not race.runners:
            return mean, first, 0.0
        # The probabilities come from separate quadratures and must sum to 1.
        missing = abs(1.0 - float(first.sum()) - race.rate * mean)
        return mean, first, max(mean_error / mean, win_error, missing)
