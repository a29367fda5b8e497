"""The warning that a net draws more measured durations at once than their sample supports."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import chain, islice, product

from spn.core.compiled.dependency import enabling_reads, token_changes
from spn.core.distributions.arithmetic import Combination
from spn.core.distributions.base import SAMPLES_PER_MEMBER, Distribution, largest_supported_group
from spn.core.distributions.empirical import Empirical
from spn.core.distributions.joint import Column
from spn.core.distributions.leaves import leaves
from spn.core.errors import Diagnostic, Severity
from spn.core.expr.evaluate import UndefinedError, evaluate, fold
from spn.core.expr.nodes import COMPARISONS, LOGICAL, Binary, Node, places_of
from spn.core.expr.nodes import constant as constant_value
from spn.core.formatting import join_names
from spn.core.measure import Average, Delay, Horizon, Passage, atoms
from spn.core.model import Model
from spn.core.net.model import (
    INFINITE,
    NEEDS,
    ArcKind,
    Memory,
    Net,
    Timed,
    Transition,
    place_index,
    timed_transitions,
)
from spn.structural.incidence import constant, incidence
from spn.structural.lp import minimum

MAX_TIMER_CV = 0.2  # A more variable rival is a timeout only if it has a minimum.
MAX_FOLLOWED = 8  # firings after a delay, and places of a guard
MANY_TOKENS = 10**6  # beyond the threshold of a guard
MAX_CHECKED = 50  # transitions of a library model whose declared number of workers is checked

# (result, parts, n) by the identity of a maximum or total: a table has forgotten its parts.
Maxima = Mapping[int, tuple[Distribution, Sequence[Distribution], int]]
Change = tuple[str, int]  # a place, and 1 if it gains tokens or -1 if it loses some
DrawCount = Callable[[Distribution], int]


def flag_extrapolation(
    model: Model,
    sample_sizes: Iterable[int],
    maxima: Maxima,
    *,
    has_literals: bool = False,
    uses_library: bool = False,
) -> Model:
    """Add W0403 if workers, timeouts, deadlines or quantiles reach beyond the smallest sample."""
    used = {id(t.distribution): t.distribution for t in timed_transitions(model.net)}
    used |= {id(part): part for _, parts, _ in maxima.values() for part in parts}
    listed = (x.distribution.sample_size for d in used.values() for x in leaves(d))
    if not (n := min(filter(None, (*sample_sizes, *listed)), default=0)):
        return model
    declared = sum(int(p.value) for p in model.parameters if p.name == "workers")
    is_trusted = uses_library and declared > 0 and len(model.net.transitions) > MAX_CHECKED
    count_draws = partial(_count_draws, maxima=maxima, has_literals=has_literals)
    k = max(declared, _count_workers(model.net, maxima, count_draws, is_trusted))
    limit = largest_supported_group(n)
    causes = list(_find_far_tails(model, n, count_draws)) if k else []
    if k > limit:
        subject = f"predictions for more than {limit} worker{'s' * (limit > 1)} extrapolate"
        causes.append(
            (subject, f"record at least {SAMPLES_PER_MEMBER * k} durations for {k} workers")
        )
    warnings = (
        Diagnostic(
            code="W0403",
            severity=Severity.WARNING,
            message=f"{subject} the tail beyond the sample of size {n}",
            help=help,
        )
        for subject, help in causes
    )
    return (
        replace(model, warnings=tuple(dict.fromkeys((*model.warnings, *warnings))))
        if causes
        else model
    )


def _find_far_tails(model: Model, n: int, count_draws: DrawCount) -> Iterator[tuple[str, str]]:
    """Yield a subject and advice for what fewer than 1 of n durations reach."""

    def is_beyond(work: Timed, seconds: float) -> bool:
        d = work.distribution
        k = count_draws(work.distribution)
        mean = _mean_delay(work)
        return bool(k and mean and d.survival(seconds / mean * d.mean()) < k / (n + k))

    subjects: dict[Node, str] = {}
    bodies = [(m.name, m.body) for m in model.measures]
    bodies += [("an expectation", side) for e in model.expectations for side in (e.left, e.right)]
    for name, body in bodies:
        subjects |= {atom: name for atom in atoms(body) if atom not in subjects}
    late = []
    for atom, name in subjects.items():
        if (
            isinstance(atom, Passage | Delay)
            and atom.quantile
            and atom.quantile > 1 - 1 / max(n, 2)
        ):
            required = math.ceil(1 / (1 - atom.quantile))
            yield f"the quantile in {name} extrapolates", f"record at least {required:,} durations"
        # The duration of a transfer is not known in advance.
        if (deadline := _find_deadline(atom)) and any(
            count_draws(t.distribution) if t.transfer else is_beyond(t, deadline)
            for t in timed_transitions(model.net)
        ):
            late.append(name)
    if late:
        yield (
            f"a small probability of missing the deadline in {join_names(sorted({*late}))} extrapolates",
            f"do not trust one below {1 / n:.2g} times the number of measured delays involved",
        )
    for work, timer in _find_timeouts(model.net, count_draws):
        if is_beyond(work, _timeout_seconds(timer)):
            subject = f"the race of {work.name} with {timer.name} extrapolates"
            yield subject, "record durations until some exceed the timeout"
            return
    for work, timer in chain(
        _find_periodic_deadlines(model.net, count_draws),
        _find_parallel_deadlines(model.net, count_draws),
    ):
        # A counter of heartbeats makes the deadline a multiple of the period.
        if is_beyond(work, _timeout_seconds(timer) * _count_periods(model.net, work, timer)):
            yield (
                f"the probability that {work.name} outlasts the period of {timer.name} extrapolates",
                f"do not trust one below {1 / n:.2g}",
            )
            return


def _find_periodic_deadlines(net: Net, count_draws: DrawCount) -> Iterator[tuple[Timed, Timed]]:
    """Yield measured delays with the sources that start them or that they reset.

    A source is a timer that takes no tokens for good. It may act through an immediate transition.
    """
    sources = (
        t
        for t in timed_transitions(net)
        if token_changes(t).keys().isdisjoint(a.place for a in t.arcs if a.kind in NEEDS)
    )
    for timer in islice(filter(_timeout_seconds, sources), MAX_FOLLOWED):
        filled = {arc.place for arc in timer.arcs if arc.kind is ArcKind.OUTPUT}
        for t in sorted(net.transitions, key=lambda t: isinstance(t, Timed)):
            if timer.name in t.resets or any(
                a.kind is not ArcKind.OUTPUT and a.place in filled for a in t.arcs
            ):
                if not isinstance(t, Timed):
                    filled.update(arc.place for arc in t.arcs if arc.kind is ArcKind.OUTPUT)
                elif t is not timer and not t.transfer and count_draws(t.distribution):
                    yield t, timer


def _find_parallel_deadlines(net: Net, count_draws: DrawCount) -> Iterator[tuple[Timed, Timed]]:
    """Yield measured delays with the timers whose token then branches on whether they have ended."""
    readers: defaultdict[str, list[Transition]] = defaultdict(list)
    works: dict[str, Timed] = {}  # by the places that they change
    for t in net.transitions:
        if not isinstance(t, Timed):
            for arc in (a for a in t.arcs if a.kind is ArcKind.INPUT):
                readers[arc.place].append(t)
        elif not t.transfer and count_draws(t.distribution):
            works |= dict.fromkeys(token_changes(t), t)
    timers = (t for t in timed_transitions(net) if not count_draws(t.distribution))
    for timer in islice(filter(_timeout_seconds, timers), MAX_FOLLOWED):
        outputs = (readers[a.place] for a in timer.arcs if a.kind is ArcKind.OUTPUT)
        for t in (t for branches in outputs if len(branches) > 1 for t in branches):
            read = enabling_reads(t, ()) - token_changes(timer).keys()
            yield from ((works[place], timer) for place in sorted(read & works.keys()))


def _count_periods(net: Net, work: Timed, timer: Timed) -> int:
    """Return the firings of a timer that a place can count until the work flushes it, or 1."""
    counters = {a.place for a in work.arcs if a.kind is ArcKind.FLUSH} & token_changes(timer).keys()
    return max((p.capacity or MANY_TOKENS for p in net.places if p.name in counters), default=1)


def _find_deadline(atom: Node) -> float:
    """Return the seconds in ``P(time until … <= t)`` or ``P(…) at t``, or 0 for other measures."""
    match atom:
        case Passage(within=time) | Delay(within=time):
            return float(time or 0)
        case Horizon(measure=Average(value=Binary(op=op)), start=None) if (
            op in COMPARISONS | LOGICAL
        ):
            return float(atom.end)
    return 0.0


def _find_timeouts(net: Net, count_draws: DrawCount) -> Iterator[tuple[Timed, Timed]]:
    """Yield measured delays with the timers that their firing cancels.

    It may do so through immediate transitions, as in a watchdog. If the timer in turn cancels the
    work, it may also do so through later stages, such as an acknowledgement.
    """
    timers: defaultdict[object, list[Timed]] = defaultdict(list)  # by name and disabling change
    followers: defaultdict[Change, list[Transition]] = defaultdict(list)
    for t in sorted(net.transitions, key=lambda t: isinstance(t, Timed)):
        for place, sign in _list_disabling_changes(t):
            followers[place, -sign].append(t)
        if isinstance(t, Timed) and _timeout_seconds(t):
            for key in (t.name, *_list_disabling_changes(t)):
                timers[key].append(t)
    measured = (t for t in timed_transitions(net) if not t.transfer and count_draws(t.distribution))
    for work, has_stages in product(measured if timers else (), (False, True)):
        fired: list[Transition] = [work]
        aborts = {work.name, *_list_disabling_changes(work)}
        for t in islice(fired, MAX_FOLLOWED):  # grows during the loop
            changes = _list_changes(t)
            enabled = (x for change in changes for x in followers[change][:MAX_FOLLOWED])
            fired += (x for x in enabled if has_stages or not isinstance(x, Timed))
            for timer in (x for key in (*changes, *t.resets) for x in timers[key]):
                is_rival = not has_stages or aborts & {*_list_changes(timer), *timer.resets}
                # Two different guards usually exclude each other.
                is_concurrent = timer.guard is None or t.guard in (None, timer.guard)
                if timer is not work and timer is not t and is_rival and is_concurrent:
                    yield work, timer


def _timeout_seconds(t: Timed) -> float:
    """Return an almost constant delay or the shortest one with jitter, or 0 if `t` is no timer."""
    d = t.distribution
    if t.memory is not Memory.RESTART or t.transfer or not 0 < d.mean() < math.inf:
        return 0.0
    if d.variance() < (MAX_TIMER_CV * d.mean()) ** 2:
        return _mean_delay(t)
    shortest = min(x.shift + x.scale * getattr(x.distribution, "low", 0) for x in leaves(d))
    return _mean_delay(t) * float(shortest) / d.mean()


def _list_changes(t: Transition) -> list[Change]:
    return [(p, 1 if k and k > 0 else -1) for p, k in token_changes(t).items()]


def _list_disabling_changes(t: Transition) -> Iterator[Change]:
    """Yield the changes of token counts that can disable a transition."""
    yield from ((arc.place, -1) for arc in t.arcs if arc.kind in NEEDS)
    yield from ((arc.place, 1) for arc in t.arcs if arc.kind is ArcKind.INHIBITOR)
    if t.guard is not None and len(read := sorted(places_of(t.guard))) <= MAX_FOLLOWED:
        for place, others, full in product(read, (0, 1), (1, MANY_TOKENS)):
            markings = (dict.fromkeys(read, others) | {place: k} for k in (0, full))
            with suppress(UndefinedError):
                empty, marked = (bool(evaluate(t.guard, marking)) for marking in markings)
                if empty != marked:
                    yield place, empty - marked


def _mean_delay(t: Timed) -> float:
    """Return the mean seconds of a transition, taking a variable scale or speed as 1."""
    scale, speed = (float(constant_value(fold(x)) or 1) for x in (t.scale, t.speed))
    return t.distribution.mean() * scale / speed


def _count_draws(distribution: Distribution, maxima: Maxima, has_literals: bool) -> int:
    """Count the measured durations that one clock draws at once: n for ``maximum(work, n)``.

    If the model `has_literals` in place of its fits, every random duration counts as measured.
    """
    count = partial(_count_draws, maxima=maxima, has_literals=has_literals)
    if id(distribution) in maxima:
        _, parts, n = maxima[id(distribution)]
        return n * max(map(count, parts), default=0)
    if isinstance(distribution, Column):
        return count(distribution.marginal)
    if isinstance(distribution, Combination):
        return max(count(part) for _, part in distribution.terms)
    if distribution.sample_size > 0 or isinstance(distribution, Empirical):
        return 1
    draws = [count(part) for *_, part in distribution.components() or ()]
    return max(draws or [int(has_literals and distribution.variance() > 0)])


def _count_workers(net: Net, maxima: Maxima, count_draws: DrawCount, only_maxima: bool) -> int:
    """Count the measured durations that can be drawn at once."""
    if only_maxima:
        return max((count_draws(largest) for largest, *_ in maxima.values()), default=0)
    measured = [(t, k) for t in timed_transitions(net) if (k := count_draws(t.distribution))]
    return _bound_draws(net, measured)


def _bound_draws(net: Net, measured: Sequence[tuple[Timed, int]]) -> int:
    """Maximise the clocks of transitions, each times its draws, subject to the state equation."""
    matrix = incidence(net)
    index = place_index(net)
    first = len(matrix.columns)  # The variables are firing counts, and then numbers of clocks.
    rows = [{j: -change for j, change in row.items()} for row in matrix.by_place()]
    # An open net has no bound, but only the tokens of one job wait for each other.
    job = tokens = max(1, sum(matrix.initial))
    for arcs in (t.arcs for t in net.transitions):
        # A flush takes all tokens at once, and a refill none, so their outputs do not multiply them.
        kinds = {a.kind for a in arcs}
        firings = tokens if ArcKind.INPUT in kinds and ArcKind.FLUSH not in kinds else 1
        job = max([job, *(firings * (constant(a) or 1) for a in arcs)])
    for j, (t, _) in enumerate(measured, first):
        for arc in (a for a in t.arcs if a.kind is ArcKind.INPUT):
            rows[index[arc.place]][j] = constant(arc) or 0
    cost = {j: -draws for j, (_, draws) in enumerate(measured, first)}
    for most in (math.inf, job):
        high = [math.inf] * first + [
            most if t.servers == INFINITE else t.servers for t, _ in measured
        ]
        solution = minimum(cost, len(high), at_most=rows, limits=matrix.initial, high=high)
        if solution.x is not None:
            return int(1e-6 - solution.value)
    return -sum(cost.values())
