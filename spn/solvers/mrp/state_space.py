"""The state space of a net with at most one active general clock.

A clock is active from its sampling until it expires or is discarded. Its speed may be 0, if it is
frozen or suspended. Two active clocks in one marking are error E0660.
"""

import textwrap
from collections.abc import Sequence
from typing import TypedDict

import numpy as np

from spn.core.arrays import Flags, Floats, Ints, sum_rows
from spn.core.errors import AnalysisError, NotApplicableError, make_error
from spn.core.immutable import immutable
from spn.core.measure import FiringRate, Reward
from spn.core.net import semantics
from spn.core.net.bounded_search import visit_markings
from spn.core.net.general_clock import GeneralClockNet
from spn.core.net.model import Net, place_index, transition_index
from spn.statespace.explore import absorbing, firing_values, initial_distribution, state_rewards
from spn.statespace.space import Graph, Limits
lazy from spn.statespace.batch import ClockCounter
lazy from spn.statespace.graph import explore_graph
lazy from spn.statespace.vanishing import Passages, passages

NO_CLOCK = -1


@immutable(kw_only=True)
class Triplets:
    """A sparse matrix in coordinate form, sorted by row. Duplicate entries add up."""

    rows: Ints
    columns: Ints
    values: Floats
    n: int

    def push(self, x: Floats) -> Floats:
        """Multiply a row vector by the matrix."""
        return np.bincount(self.columns, x[self.rows] * self.values, self.n).astype(np.float64)

    def multiply(self, block: Floats) -> Floats:
        """Multiply each row of `block` by the matrix."""
        return np.array([self.push(x) for x in block]).reshape(len(block), self.n)

    def sums(self) -> Floats:
        """Return the row sums."""
        return np.bincount(self.rows, self.values, self.n).astype(np.float64)

    def where(self, selected: Flags | Ints) -> Triplets:
        """Select entries by mask or index."""
        return Triplets(
            rows=self.rows[selected],
            columns=self.columns[selected],
            values=self.values[selected],
            n=self.n,
        )


@immutable(kw_only=True)
class Regenerative:
    """A Markov regenerative process with n states.

    Attributes
    ----------
    owner, speed, suspended : ndarray, shape (n,)
        The general transition with the active clock (-1 for none), and the state of that clock.
    kept, events : Triplets
        Rates of the exponential firings that preserve the clock, and of all others.
    completion : Triplets
        Probabilities of the state after an expiry.
    flowing, completing : dict
        Each reward per second and per expiry, by state.
    markings : ndarray, shape (n, places)
        Markings of the original net.
    dead, stuck : ndarray
        Absorbing states, as in :class:`spn.statespace.space.StateSpace`.
    """

    owner: Ints
    speed: Floats
    suspended: Flags
    initial: Floats
    kept: Triplets
    events: Triplets
    completion: Triplets
    flowing: dict[Reward, Floats]
    completing: dict[Reward, Floats]
    markings: Ints
    dead: Ints
    stuck: Ints
    arcs: int
    vanishing: int

    @property
    def n(self) -> int:
        """The number of states."""
        return len(self.owner)


def build_process(
    model: Net, c: GeneralClockNet, requested: Sequence[Reward], limits: Limits
) -> Regenerative:
    """Explore a net. Raise NotApplicableError E0660 if two general clocks are active."""
    _check_first_markings(model, c)
    return _ProcessBuilder(model, c, explore_graph(c.net, limits), limits).result(requested)


# --- one clock at a time --------------------------------------------------------------------------


def _check_first_markings(net: Net, c: GeneralClockNet) -> None:
    """Look for concurrent clocks near the initial marking, to fail before a full search."""
    r = semantics.rules(net)
    chosen = [transition_index(net)[t.name] for t in c.general]
    for m, vanishing, _ in visit_markings(net):
        running = {} if vanishing else {t: semantics.running_clocks(r, t, m) for t in chosen}
        if sum(running.values()) > 1:
            raise concurrent_clocks_error(
                c,
                {net.transitions[t].name: k for t, k in running.items() if k},
                semantics.marking_text(net, m),
            )


def concurrent_clocks_error(
    c: GeneralClockNet, active: dict[str, int], marking: str
) -> AnalysisError:
    """Create the error for a marking with more than one active general clock."""
    first = next(t for t in c.general if t.name in active)
    names = list(active) if len(active) <= 4 else [*list(active)[:2], f"{len(active) - 2} more"]
    marking = textwrap.shorten(marking, 120, placeholder=" …")
    several = (
        f"{max(active.values())} clocks of {first.name} are"
        if len(active) == 1
        else f"the clocks of {' and '.join(names)} are"
    )
    error = make_error(
        NotApplicableError,
        "E0660",
        f"{several} active at once, in marking {marking}: more than one clock that is neither "
        "exponential nor phase-type",
        span=first.delay_span,
        label=first.distribution.describe(),
        help="use phase-type distributions for all but one of them, or simulate",
    )
    assert isinstance(error, AnalysisError)
    return error


class _Steps(TypedDict):
    """The fields of :class:`Regenerative` that define its dynamics."""

    owner: Ints
    speed: Floats
    suspended: Flags
    initial: Floats
    kept: Triplets
    events: Triplets
    completion: Triplets


class _ProcessBuilder:
    """The tangible graph, merging states that differ only in whether a clock is new."""

    def __init__(self, model: Net, c: GeneralClockNet, graph: Graph, limits: Limits) -> None:
        self.model = model
        self.clocked = c
        self.graph = graph
        self.limits = limits
        self.rules = semantics.rules(c.net)
        self.tangible = np.flatnonzero(~graph.vanishing)
        self.rows: Ints = graph.markings[self.tangible]
        self.position = np.cumsum(~graph.vanishing) - 1
        self.running = self._running()
        self.active = self._active()
        self.owner = self._owners()
        self.first, self.state = self._merge()

    def _running(self) -> Ints:
        """Count the running clocks, with shape (general transitions, tangible markings)."""
        clocks = ClockCounter(self.model)
        index = transition_index(self.model)
        own = self.rows[:, : len(self.model.places)]
        counts = [clocks.running(index[t.name], own) for t in self.clocked.general]
        return np.array(counts, dtype=np.int64).reshape(len(counts), len(own))

    def _active(self) -> Ints:
        places = place_index(self.clocked.net)
        active = self.running.copy()
        for k, t in enumerate(self.clocked.general):
            if t.name in self.clocked.place:
                held = self.rows[:, places[self.clocked.place[t.name]]] > 0
                active[k] = np.maximum(active[k], held)
        return active

    def _owners(self) -> Ints:
        """Return the active clock of each marking, or raise if there are several."""
        if not len(self.active):
            return np.full(len(self.rows), NO_CLOCK, dtype=np.int64)
        total = self.active.sum(axis=0)
        conflicts = np.flatnonzero(total > 1)
        if len(conflicts):
            at = int(conflicts[0])
            names = {
                t.name: int(k)
                for t, k in zip(self.clocked.general, self.active[:, at], strict=True)
                if k
            }
            marking = semantics.marking_text(
                self.model, tuple(self.rows[at, : len(self.model.places)].tolist())
            )
            raise concurrent_clocks_error(self.clocked, names, marking)
        return np.where(total > 0, self.active.argmax(axis=0), NO_CLOCK)

    def _merge(self) -> tuple[Ints, Ints]:
        """Return a representative marking of each state, and the state of each marking."""
        places = place_index(self.clocked.net)
        columns = [places[p] for p in self.clocked.place.values()]
        if not columns:
            every = np.arange(len(self.rows))
            return every, every
        plain = self.rows.copy()
        plain[:, columns] = np.minimum(plain[:, columns], 1)
        _, first, inverse = np.unique(plain, axis=0, return_index=True, return_inverse=True)
        order = np.argsort(first)
        number = np.argsort(order)  # the inverse permutation
        return first[order], number[inverse.ravel()]

    def _fresh(self) -> Flags:
        """Mark the markings whose auxiliary places show a newly sampled clock."""
        places = place_index(self.clocked.net)
        fresh = np.zeros(len(self.rows), dtype=bool)
        for p in self.clocked.place.values():
            fresh |= self.rows[:, places[p]] > 1
        return fresh

    # --- transitions

    def result(self, requested: Sequence[Reward]) -> Regenerative:
        graph = self.graph
        firing = [p for p in requested if isinstance(p, FiringRate)]
        others = [p for p in requested if not isinstance(p, FiringRate)]
        parts = {
            p: [FiringRate(t, p.value) for t in self._completions(p.transition)] for p in firing
        }
        below = list(dict.fromkeys(q for terms in parts.values() for q in terms))
        values = firing_values(self.rules, graph, below)
        passing = passages(self.rules, graph, values, self.limits.memory)
        selected = np.zeros(len(self.rows), dtype=bool)
        selected[self.first] = True
        timed = np.flatnonzero(~graph.vanishing[graph.source])
        timed = timed[selected[self._source_rows(timed)]]
        general = self._is_general()[graph.transition[timed]]
        flows = self._impulse_rewards(
            timed[~general], values, passing, graph.weight[timed[~general]]
        )
        ends = self._impulse_rewards(timed[general], values, passing, np.ones(int(general.sum())))
        own = self.rows[self.first][:, : len(self.model.places)]
        flowing: dict[Reward, Floats] = dict(state_rewards(self.model, own, others))
        completing: dict[Reward, Floats] = {}
        for p, terms in parts.items():
            at = [below.index(q) for q in terms]
            flowing[p] = flows[:, at].sum(axis=1)
            completing[p] = ends[:, at].sum(axis=1)
        dead, stuck = self._absorbing(timed)
        return Regenerative(
            **self._steps(timed, general, passing),
            flowing=flowing,
            completing=completing,
            markings=own,
            dead=dead,
            stuck=stuck,
            arcs=len(timed),
            vanishing=int(graph.vanishing.sum()),
        )

    def _completions(self, transition: str) -> Sequence[str]:
        return self.clocked.expansion.completions.get(transition, (transition,))

    def _is_general(self) -> Flags:
        names = {t.name for t in self.clocked.general}
        return np.array([t.name in names for t in self.clocked.net.transitions], dtype=bool)

    def _impulse_rewards(
        self, arcs: Ints, values: Floats, passing: Passages, weight: Floats
    ) -> Floats:
        """Sum the rewards of `arcs` and subsequent immediate firings, as (states, rewards)."""
        per_firing = values[arcs] + passing.rewards[self.graph.target[arcs]]
        source = self.state[self._source_rows(arcs)]
        return sum_rows(per_firing, weight, source, len(self.first))

    def _source_rows(self, arcs: Ints) -> Ints:
        return self.position[self.graph.source[arcs]]

    def _absorbing(self, timed: Ints) -> tuple[Ints, Ints]:
        fired = np.bincount(self.state[self._source_rows(timed)], minlength=len(self.first))
        return absorbing(self.rules, self.graph.markings.rows(self.tangible[self.first]), fired)

    def _steps(self, timed: Ints, general: Flags, passing: Passages) -> _Steps:
        """Classify the transitions by their effect on the clock."""
        graph = self.graph
        n = len(self.first)
        source, target, arc, probability = self._spread(timed, passing)
        owner = self.owner[self.first]
        speed = np.zeros(n)
        clocked = timed[general]
        speed[self.state[self._source_rows(clocked)]] = graph.weight[clocked]
        expires = general[arc]
        same = (
            (self.owner[source] != NO_CLOCK)
            & (self.owner[source] == self.owner[target])
            & ~self._fresh()[target]
        )
        rate = np.where(expires, 1.0, graph.weight[timed][arc]) * probability
        moves = Triplets(rows=self.state[source], columns=self.state[target], values=rate, n=n)
        moving = moves.rows != moves.columns
        return _Steps(
            owner=owner,
            speed=speed,
            suspended=(owner != NO_CLOCK) & ~np.any(self.running[:, self.first] > 0, axis=0),
            initial=np.bincount(
                self.state, initial_distribution(passing, self.position, len(self.rows)), n
            ).astype(np.float64),
            kept=moves.where(~expires & same & moving),
            events=moves.where(~expires & ~same & (moving | (owner[moves.rows] != NO_CLOCK))),
            completion=moves.where(expires),
        )

    def _spread(self, timed: Ints, passing: Passages) -> tuple[Ints, Ints, Ints, Floats]:
        """Return source, tangible target, index into `timed` and probability of each outcome."""
        graph = self.graph
        source = graph.source[timed]
        arc, ends, probability = passing.list_outcomes(graph.target[timed])
        order = np.argsort(source[arc], kind="stable")
        arc = arc[order]
        ends = ends[order]
        probability = probability[order]
        return self.position[source[arc]], self.position[ends], arc, probability
