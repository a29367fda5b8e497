"""Recognition of nets that repeat a round of forks and joins.

In synchronous training, all workers start together and then wait for the slowest. The mean time of
such a round is an expected maximum, which needs no state space. This module finds out whether a net
has that form, and describes its rounds for :mod:`spn.solvers.fork_join.solver`. For example::

    place ready = 3, done
    timed work : ready -> done ~ uniform(1 s, 2 s)
    immediate barrier : 3*done -> 3*ready

A *phase* starts with no clock in progress. Each token passes through *stages*, transitions that
move a single token, until it has to wait. Tokens that start in the same place take the same way,
which is a *branch*. A *join* consumes the tokens that wait for it. The last join of a phase, the
*gate*, consumes all tokens, and its outputs start the next phase. The *cycle* ends when a starting
marking repeats. Above, the cycle has one phase, with one branch of three tokens, the stage ``work``
and the gate ``barrier``. Cycles are regenerative, so long-run measures are ratios of cycle means
for any distributions.

A phase may contain inner joins and forks. Each join fires once and consumes all tokens that ever
reach its inputs. The maximum is easy to compute only for independent times, so the structure must be
*series-parallel*: the outputs of a join synchronise with each other before they meet other tokens.
Independent paths are identified by series-parallel reduction (Valdes, Tarjan and Lawler 1982, SIAM
J. Comput. 11, 298, doi:10.1137/0211023).

Start at `rounds`. `_CycleFinder.find_cycle` follows the tokens from phase to phase, `_follow_phase`
finds the branches and joins of one phase, and `_Paths.merge` does the reduction.
"""

import math
from collections.abc import Mapping, Sequence

from spn.core.errors import Diagnostic
from spn.core.expr.nodes import constant
from spn.core.grouping import sum_pairs
from spn.core.immutable import immutable
from spn.core.net.model import (
    ArcKind,
    Immediate,
    Net,
    Timed,
    Transition,
    cached_by_net,
    initial_marking,
    name_tokens,
)
from spn.core.source import Span
from spn.structural.incidence import constant as multiplicity

CODE = "E0656"  # of every reason why a net is not of this form
MAX_PHASES = 10_000  # ends the search if no marking repeats, as when each phase adds a token
BEGINNING = -1  # stands for the start of the phase, in place of a join index

Tokens = Mapping[str, int]


@immutable(kw_only=True)
class BranchTask:
    """One transition on a branch; ``timed`` is None if it is immediate."""

    place: str
    transition: str
    timed: Timed | None


@immutable(kw_only=True)
class Branch:
    """Tokens that pass through ``stages`` and wait in the place ``end``.

    ``origin`` is the index of the join that produced them, or ``BEGINNING``.
    """

    tokens: int
    stages: tuple[BranchTask, ...]
    end: str
    origin: int


@immutable(kw_only=True)
class Through:
    """A path up to the join with the index ``join``, followed by the parallel paths ``onto``."""

    join: int
    onto: tuple[Path, ...]


Path = int | Through  # the index of a branch, of any number of tokens, or a path through a join


@immutable(kw_only=True)
class Join:
    """A transition that fires once per phase, when all its ``branches`` have arrived.

    It waits for independent ``paths`` that start at the join ``since`` or at ``BEGINNING``.
    ``timed`` is None if it is immediate.
    """

    transition: str
    timed: Timed | None
    branches: tuple[int, ...]
    since: int
    paths: tuple[Path, ...]


@immutable(kw_only=True)
class Phase:
    """The branches and joins of a phase; the last join consumes the marking ``waiting``."""

    branches: tuple[Branch, ...]
    joins: tuple[Join, ...]
    waiting: Tokens

    @property
    def gate(self) -> Join:
        """The join that ends the phase."""
        return self.joins[-1]


class _NotForkJoinError(Exception):
    """The net does not have a cyclic fork-join structure."""

    def __init__(self, message: str, span: Span | None) -> None:
        super().__init__(message)
        self.message = message
        self.span = span


@cached_by_net
def rounds(net: Net) -> tuple[Phase, ...] | tuple[Diagnostic, ...]:
    """Return the phases of one cycle, or diagnostics if the net is not of this form.

    Tokens may still contend for servers or links, which makes their times dependent.
    """
    try:
        return _CycleFinder(net).find_cycle()
    except _NotForkJoinError as error:
        help = f"use another method; see `spn check --explain {CODE}`"
        return (
            Diagnostic(
                code=CODE,
                message=f"no fork-join rounds: {error.message}",
                span=error.span,
                help=help,
            ),
        )


class _CycleFinder:
    """Follows the tokens of a net without regard to time, which suffices if they have no choice.

    ``consumers`` lists the transitions that take from each place, and ``takes`` the input tokens of
    each transition. Every method raises `_NotForkJoinError` as soon as the net does not fit.
    """

    def __init__(self, net: Net) -> None:
        self.net = net
        self.consumers: dict[str, list[Transition]] = {p.name: [] for p in net.places}
        self.transitions = {t.name: t for t in net.transitions}
        self.takes: dict[str, dict[str, int]] = {}
        for t in net.transitions:
            _check_transition(t)
            self.takes[t.name] = inputs(t)
            for place in self.takes[t.name]:
                self.consumers[place].append(t)

    def find_cycle(self) -> tuple[Phase, ...]:
        """Return the phases that repeat. Earlier phases do not affect the long run."""
        marking: Tokens = name_tokens(self.net, initial_marking(self.net))
        seen: dict[tuple[tuple[str, int], ...], int] = {}
        phases: list[Phase] = []
        while True:
            key = tuple(sorted(marking.items()))
            if key in seen:
                return tuple(phases[seen[key] :])
            if len(phases) == MAX_PHASES:
                raise _NotForkJoinError(
                    f"the first {MAX_PHASES:,} phases begin in different markings", self.net.span
                )
            seen[key] = len(phases)
            phases.append(self._follow_phase(marking))
            marking = outputs(self.transitions[phases[-1].gate.transition])

    def _follow_phase(self, marking: Tokens) -> Phase:
        """Find the branches and joins of the phase that starts in `marking`.

        All tokens advance until they wait. Then a join that has all its tokens fires, and its
        outputs start new branches. This repeats until a join leaves no token waiting.
        """
        if not marking:
            raise _NotForkJoinError("no token is left", self.net.span)
        is_alone = sum(marking.values()) == 1  # with a single token, every transition is a gate
        branches = [self._follow_branch(p, n, BEGINNING, is_alone) for p, n in marking.items()]
        joins = list[Join]()
        paths = _Paths(branches, joins)
        waiting_at: dict[str, list[int]] = {}  # the indices of the branches that wait in each place
        pending: dict[str, Transition] = {}  # the joins for which they wait
        emptied: set[str] = set()  # places whose tokens were taken
        processed = 0
        while True:
            for k in range(processed, len(branches)):
                end = branches[k].end
                # Check every place, since any other consumer would compete with the join.
                join = self._find_consumer(end)
                if end in emptied:
                    raise _NotForkJoinError(
                        f"tokens return to {end} before all have joined", join.span
                    )
                waiting_at.setdefault(end, []).append(k)
                pending[join.name] = join
            waiting = {
                p: sum(branches[k].tokens for k in arrivals) for p, arrivals in waiting_at.items()
            }
            t = self._find_ready_join(pending, waiting)
            joined = tuple(k for p in self.takes[t.name] for k in waiting_at.pop(p))
            since, join_paths = paths.merge(t, joined)
            joins.append(
                Join(
                    transition=t.name,
                    timed=t if isinstance(t, Timed) else None,
                    branches=joined,
                    since=since,
                    paths=join_paths,
                )
            )
            if not waiting_at:  # The join has taken all tokens, so it is the gate.
                break
            del pending[t.name]
            emptied |= self.takes[t.name].keys()
            processed = len(branches)
            branches += [self._follow_branch(p, n, len(joins) - 1) for p, n in outputs(t).items()]
            paths.unmerged.append(sum(b.tokens for b in branches[processed:]))
            if len(branches) == processed:
                raise _NotForkJoinError(f"{t.name} consumes tokens but produces none", t.span)
        phase = Phase(branches=tuple(branches), joins=tuple(joins), waiting=waiting)
        self._check_capacities(phase)
        return phase

    def _find_ready_join(self, pending: Mapping[str, Transition], waiting: Tokens) -> Transition:
        """Return a join whose inputs exactly match the tokens waiting at its places."""
        for t in pending.values():
            if all(waiting.get(p) == n for p, n in self.takes[t.name].items()):
                return t
        t = next(iter(pending.values()))
        raise _NotForkJoinError(
            f"{t.name} does not take all tokens at once: there are {_describe_marking(waiting)}",
            t.span,
        )

    def _follow_branch(
        self, place: str, tokens: int, origin: int, is_alone: bool = False
    ) -> Branch:
        """Follow tokens from `place` for as long as their only consumer moves one token at a time.

        A token that `is_alone` in the net would circulate forever in this way, so it gets no stages.
        """
        stages: list[BranchTask] = []
        at = place
        while (
            not is_alone and len(self.consumers[at]) == 1 and _moves_one(t := self.consumers[at][0])
        ):
            if any(s.place == at for s in stages):
                raise _NotForkJoinError(
                    f"tokens of {at} circulate and never wait for others", t.span
                )
            stages.append(
                BranchTask(place=at, transition=t.name, timed=t if isinstance(t, Timed) else None)
            )
            at = next(iter(outputs(t)))
        return Branch(tokens=tokens, stages=tuple(stages), end=at, origin=origin)

    def _check_capacities(self, phase: Phase) -> None:
        """Reject the phase unless each place can hold all tokens that pass through it at once."""
        passing = sum_pairs(
            (place, b.tokens)
            for b in phase.branches
            for place in (*(s.place for s in b.stages), b.end)
        )
        for p in self.net.places:
            if p.capacity is not None and p.capacity < passing.get(p.name, 0):
                raise _NotForkJoinError(f"place {p.name} may fill up", p.span)

    def _find_consumer(self, place: str) -> Transition:
        """Return the only transition that takes tokens from a place."""
        consumers = self.consumers[place]
        if not consumers:
            span = next(p.span for p in self.net.places if p.name == place)
            raise _NotForkJoinError(f"tokens are absorbed in {place}", span)
        if len(consumers) > 1:
            names = ", ".join(t.name for t in consumers)
            raise _NotForkJoinError(f"{names} compete for the tokens of {place}", consumers[0].span)
        return consumers[0]


class _Paths:
    """Series-parallel reduction of a phase, whose lists of branches and joins are still growing.

    ``unmerged`` counts the parallel paths that leave each join. At first there is one for each
    output token. If a later join takes three of them, these count as one from then on.
    """

    def __init__(self, branches: Sequence[Branch], joins: Sequence[Join]) -> None:
        self.branches = branches
        self.joins = joins
        self.unmerged: list[int] = []

    def merge(self, t: Transition, joined: Sequence[int]) -> tuple[int, tuple[Path, ...]]:
        """Return the latest common join of the branches that `t` joins, and the paths from it.

        The paths are grouped by the join at which they start. A group that has all paths of its join
        becomes a single path `Through` that join, which starts where the join's own paths do. This
        repeats until one group remains. If no group is complete, some paths have a part of their
        time in common, and `_NotForkJoinError` is raised.
        """
        paths: dict[int, list[Path]] = {}
        counts: dict[int, int] = {}

        def add(origin: int, path: Path, tokens: int) -> None:
            paths.setdefault(origin, []).append(path)
            counts[origin] = counts.get(origin, 0) + tokens

        for k in joined:
            add(self.branches[k].origin, k, self.branches[k].tokens)
        while len(paths) > 1:
            complete = max(
                (m for m in paths if m != BEGINNING and counts[m] == self.unmerged[m]), default=None
            )
            if complete is None:
                names = " and ".join(
                    self.joins[m].transition for m in sorted(paths) if m != BEGINNING
                )
                raise _NotForkJoinError(
                    f"{t.name} waits for a part of what {names} puts, and for others: their "
                    "times have a part in common",
                    t.span,
                )
            onto = tuple(paths.pop(complete))
            del counts[complete]
            add(self.joins[complete].since, Through(join=complete, onto=onto), 1)
        ((since, merged),) = paths.items()
        if since != BEGINNING:
            self.unmerged[since] += 1 - counts[since]
        return since, tuple(merged)


def _check_transition(t: Transition) -> None:
    """Reject a transition unless it has plain constant arcs and constant timing."""
    if (
        t.guard is not None
        or t.resets
        or any(
            a.kind not in (ArcKind.INPUT, ArcKind.OUTPUT) or multiplicity(a) is None for a in t.arcs
        )
    ):
        raise _NotForkJoinError(
            f"{t.name} has a condition, resets clocks, or other arcs than constant inputs and "
            "outputs",
            t.span,
        )
    if not inputs(t):
        raise _NotForkJoinError(f"{t.name} takes no token", t.span)
    if isinstance(t, Immediate):
        if not constant(t.weight):
            raise _NotForkJoinError(
                f"the weight of {t.name} depends on the marking or is 0", t.span
            )
        return
    if constant(t.speed) is None or constant(t.scale) is None:
        raise _NotForkJoinError(f"the time of {t.name} depends on the marking", t.span)
    if t.transfer is not None and constant(t.transfer.share) is None:
        raise _NotForkJoinError(f"the share of {t.name} depends on the marking", t.span)
    if not 0 <= t.distribution.mean() < math.inf:
        raise _NotForkJoinError(f"the mean of {t.name} is {t.distribution.mean():g}", t.delay_span)


def inputs(t: Transition) -> dict[str, int]:
    """Return the tokens that a transition consumes, by place."""
    return _total_multiplicities(t, ArcKind.INPUT)


def outputs(t: Transition) -> dict[str, int]:
    """Return the tokens that a transition produces, by place."""
    return _total_multiplicities(t, ArcKind.OUTPUT)


def _total_multiplicities(t: Transition, kind: ArcKind) -> dict[str, int]:
    """Add up the arcs of one kind by place, leaving out those with a multiplicity of 0."""
    return sum_pairs(
        (arc.place, tokens) for arc in t.arcs if arc.kind is kind and (tokens := multiplicity(arc))
    )


def _moves_one(t: Transition) -> bool:
    """Return whether a transition consumes and produces exactly one token."""
    return sum(inputs(t).values()) == 1 and sum(outputs(t).values()) == 1


def _describe_marking(marking: Tokens) -> str:
    return ", ".join(f"#{p} = {n}" for p, n in marking.items())
