"""The warning that a net draws more measured durations at once than their sample supports."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial

from spn.core.distributions.arithmetic import Combination
from spn.core.distributions.base import SAMPLES_PER_MEMBER, Distribution, largest_supported_group
from spn.core.distributions.empirical import Empirical
from spn.core.distributions.joint import Column
from spn.core.distributions.leaves import leaves
from spn.core.errors import Diagnostic, Severity
from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import constant as constant_value
from spn.core.measure import Delay, Passage, atoms
from spn.core.model import Model
from spn.core.net.model import (
    INFINITE,
    NEEDS,
    ArcKind,
    Memory,
    Net,
    Timed,
    place_index,
    timed_transitions,
)
from spn.structural.incidence import constant, incidence
from spn.structural.lp import minimum

MAX_TIMER_CV = 0.2  # A more variable rival is a random event rather than a timeout.
MAX_CHECKED = 50  # transitions of a library model whose declared number of workers is checked

# (result, parts, n) by the identity of a maximum or total: a table has forgotten its parts.
Maxima = Mapping[int, tuple[Distribution, Sequence[Distribution], int]]
DrawCount = Callable[[Distribution], int]


def flag_extrapolation(
    model: Model,
    sample_sizes: Iterable[int],
    maxima: Maxima,
    *,
    has_literals: bool = False,
    uses_library: bool = False,
) -> Model:
    """Add W0403 if workers, timeouts or quantiles reach beyond the model's smallest sample."""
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
    """Yield a subject and advice for quantiles and timeouts that fewer than 1 of n durations reach."""
    for m in model.measures:
        levels = (a.quantile or 0 for a in atoms(m.body) if isinstance(a, Passage | Delay))
        if (level := max(levels, default=0)) > 1 - 1 / max(n, 2):
            yield (
                f"the quantile {m.name} extrapolates",
                f"record at least {math.ceil(1 / (1 - level)):,} durations",
            )
    for work, timer in _find_timeouts(model.net):
        d = work.distribution
        if not (k := count_draws(d)) or not _mean_delay(work):
            continue
        if d.survival(_mean_delay(timer) / _mean_delay(work) * d.mean()) < k / (n + k):
            subject = f"the race of {work.name} with {timer.name} extrapolates"
            yield subject, "record durations until some exceed the timeout"
            return


def _find_timeouts(net: Net) -> Iterator[tuple[Timed, Timed]]:
    """Yield delays with the almost constant timers that their firing cancels."""
    timed = [t for t in timed_transitions(net) if not t.transfer]
    timers: defaultdict[str, list[Timed]] = defaultdict(list)  # by the place that they need
    for t in timed:
        is_regular = t.distribution.variance() < (MAX_TIMER_CV * t.distribution.mean()) ** 2
        for arc in t.arcs if is_regular and t.memory is Memory.RESTART else ():
            if arc.kind in NEEDS:
                timers[arc.place].append(t)
    for t in timed:
        returned = {arc.place for arc in t.arcs if arc.kind is ArcKind.OUTPUT}
        for arc in (a for a in t.arcs if a.kind in (*NEEDS, ArcKind.FLUSH)):
            is_taken = arc.kind is not ArcKind.TEST and arc.place not in returned
            rivals = (  # Two different guards usually exclude each other.
                r
                for r in timers.get(arc.place, ())
                if r is not t and (r.guard is None or t.guard in (None, r.guard))
            )
            yield from ((t, r) for r in rivals if is_taken or r.name in t.resets)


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
    matrix, index = incidence(net), place_index(net)
    first = len(matrix.columns)  # The variables are firing counts, and then numbers of clocks.
    rows = [{j: -change for j, change in row.items()} for row in matrix.by_place()]
    # An open net has no bound, but only the tokens of one job wait for each other.
    job = tokens = max(1, sum(matrix.initial))
    for arcs in (t.arcs for t in net.transitions):
        # A flush takes all tokens at once, so its outputs do not multiply them.
        firings = 1 if any(a.kind is ArcKind.FLUSH for a in arcs) else tokens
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
