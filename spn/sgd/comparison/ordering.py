"""Which of two mechanisms is faster: by a theorem if there is one, and otherwise by their difference."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import combinations, pairwise

from spn.core import budget
from spn.core.distributions.families import Deterministic
from spn.core.errors import ModelError, NotApplicableError
from spn.core.expr.nodes import Exact
from spn.core.model import Model, get_folded
from spn.core.net.model import count_nodes, timed_transitions
from spn.core.result import Result
from spn.core.result_table import MODEL, Coordinates, ResultTable
from spn.experiments.paired import PairedSimulation, linear_combination, significant_difference
from spn.experiments.runner import Point
from spn.sgd.comparison.bottlenecks import get_step_weights
from spn.solvers import solve
from spn.structural.dominance import dominates
from spn.structural.symmetry.tokens import is_large

MAX_DELAY = 3600  # seconds; the end of the range of `delay`
MAX_SENTENCES = 8
PAIRED_STEPS = 1000  # per replication, after a fifth as many for the warm-up
MAX_PAIRED_WORKERS = 64
FIRINGS_PER_WORK = 5


@dataclass(frozen=True)
class Alternative:
    """A row of a comparison with its model."""

    coordinates: Coordinates
    model: Model
    result: Result


# Two alternatives at each value of the other coordinates, by the description of that value.
Pairs = dict[str, tuple[Alternative, Alternative]]


def add_ordering(table: ResultTable, alternatives: Sequence[Alternative]) -> ResultTable:
    """Add sentences that order the models, or else the consecutive values of a parameter."""
    axis = (
        MODEL
        if MODEL in table.varying
        else next((x for x in table.varying if x != "workers"), None)
    )
    if axis is None:
        return table.annotate(dominance=[])
    remaining = set(table.varying) - {axis}
    curves: dict[str, dict[str, Alternative]] = {}
    for x in alternatives:
        where = table.label({n: v for n, v in x.coordinates.items() if n in remaining})
        curves.setdefault(table.label({axis: x.coordinates[axis]}), {})[where] = x
    theorems = []
    sentences = []
    differences = []
    for a, b in combinations(curves, 2) if axis == MODEL else pairwise(curves):
        pairs = {
            where: (x, curves[b][where]) for where, x in curves[a].items() if where in curves[b]
        }
        forward = [where for where, (x, y) in pairs.items() if _is_no_slower(x, y)]
        backward = [where for where, (x, y) in pairs.items() if _is_no_slower(y, x)]
        for faster, slower, points, others in (
            (a, b, forward, backward),
            (b, a, backward, forward),
        ):
            if points and not {*points} < {*others}:
                theorems.append({"faster": faster, "slower": slower, "at": [*filter(None, points)]})
                sentences.append(
                    f"Theorem: ({faster}) is at least as fast as ({slower}){_describe_scope(points, pairs)}."
                )
        if pairs:
            sentences += _describe_latency_condition(
                a, b, *(x.model for x in [*pairs.values()][-1])
            )
        is_baseline = (
            axis == MODEL and a == next(iter(curves)) and "difference" not in table.measures
        )
        if is_baseline and pairs.keys() - {*forward, *backward}:
            differences.append(_describe_difference(a, b, pairs, table))
    if sentences[MAX_SENTENCES + 1 :]:
        sentences[MAX_SENTENCES:] = ["Further theorems are under `dominance` in the JSON output."]
    return table.annotate(*sentences, *differences[:MAX_SENTENCES], dominance=theorems)


def _describe_scope(points: list[str], pairs: Pairs) -> str:
    if len(points) < len(pairs):
        more = f" and {len(points) - 3} more points" if points[3:] else ""
        return f" for {'; '.join(points[:3])}{more}"
    return " at every compared point" if points[1:] else ""


def _is_no_slower(first: Alternative, second: Alternative) -> bool:
    is_training = all(0 < x.value < math.inf for x in [*second.result.measures.values()][:1])
    return is_training and _dominates(first.model, second.model)


def _dominates(first: Model, second: Model) -> bool:
    one = get_folded(first) or first
    other = get_folded(second) or second
    if one.net.folding != other.net.folding and not (is_large(first.net) or is_large(second.net)):
        one = first
        other = second
    budget.spend(50 * len(one.net.transitions))
    weights = get_step_weights(one)
    return bool(weights) and weights == get_step_weights(other) and dominates(one.net, other.net)


def _describe_latency_condition(a: str, b: str, first: Model, second: Model) -> Iterator[str]:
    """Yield the latency at which one algorithm for collectives overtakes another.

    Unless they are pipelined, the durations of library/costs.spn are linear in the latency. The
    latencies for which one model dominates then form an interval, and its ends can be checked.
    """
    values, others = ({p.name: p.value for p in model.parameters} for model in (first, second))
    if {name for name, _ in values.items() ^ others.items()} != {"algorithm"} or values.get(
        "pipelined", True
    ):
        return

    def vary(delay: Exact) -> dict[str, Model]:
        return {a: first.with_params(delay=delay), b: second.with_params(delay=delay)}

    def wins(faster: str, slower: str, *delays: Exact) -> bool:
        return all(_dominates(models[faster], models[slower]) for models in map(vary, delays))

    def format_delay(delay: Exact) -> str:
        factor = delay * values["bandwidth"] / values["size"]
        return f"{float(factor):.4g} × size / bandwidth = {float(1000 * delay):.4g} ms"

    with suppress(ModelError):
        start = _subtract_delays(*vary(0).values())
        end = _subtract_delays(*vary(MAX_DELAY).values())
        roots = {
            MAX_DELAY * gap / (gap - end[name])
            for name, gap in start.items()
            if gap * end.get(name, 0) < 0
        }
        for below, above in ((a, b), (b, a)):
            if (
                roots
                and wins(below, above, 0, min(roots))
                and wins(above, below, max(roots), MAX_DELAY)
            ):
                converse = (
                    "otherwise" if len(roots) == 1 else f"if delay ≥ {format_delay(max(roots))}"
                )
                yield (
                    f"Theorem: with {values['workers']} workers, ({below}) is at least as fast as "
                    f"({above}) if delay ≤ {format_delay(min(roots))}, and at most as fast {converse}."
                )


def _subtract_delays(*models: Model) -> dict[str, Exact]:
    first, second = (
        {
            t.name: t.distribution.value
            for t in timed_transitions(m.net.folded or m.net)
            if isinstance(t.distribution, Deterministic)
        }
        for m in models
    )
    return {name: first[name] - second[name] for name in first.keys() & second.keys()}


def _describe_difference(a: str, b: str, pairs: Pairs, table: ResultTable) -> str:
    """Give the difference at the last point, and the points between which its sign changes."""
    gaps = {
        where: significant_difference(x.result, y.result, table.measure, len(pairs))
        for where, (x, y) in pairs.items()
    }
    where, last = [*pairs.items()][-1]
    first, second = (x.result for x in last)
    if not gaps[where]:
        first, second = _simulate_paired(last, table) or (first, second)
    gap = linear_combination([(1, second), (-1, first)], table.measure)
    text = f"{b} differs from {a} by {gap}"
    if "pseudo_values" in first.details:
        text += " in paired runs"
    if where:
        text += f" for {where}"
    reversals = [
        f"between {x} and {y}" for x, y in pairwise(filter(gaps.get, gaps)) if gaps[x] * gaps[y] < 0
    ]
    if reversals and len(table.varying) == 2:
        text += f". The order reverses {', and '.join(reversals)}"
    return f"{text}."


def _simulate_paired(pair: Sequence[Alternative], table: ResultTable) -> list[Result]:
    """Sharpen a tie of independent simulations with common random numbers, if that is cheap."""
    workers = max(
        (float(p.value) for x in pair for p in x.model.parameters if p.name == "workers"), default=0
    )
    steps = pair[0].result.measures.get("steps")
    is_noisy = any(
        x.result.measures[table.measure].confidence and "pseudo_values" not in x.result.details
        for x in pair
    )
    if not (
        is_noisy
        and table.measure == "steps"
        and table.converged
        and steps
        and steps.value > 0
        and 0 < workers <= MAX_PAIRED_WORKERS
    ):
        return []
    length = PAIRED_STEPS * workers / steps.value
    solver = PairedSimulation(
        seed=table.seed or 0, warmup=0.2 * length, horizon=1.2 * length, replications=16
    )
    # A transition fires about once per step.
    transitions = sum(count_nodes(x.model.net)[1] for x in pair)
    work = solver.replications * PAIRED_STEPS * transitions // FIRINGS_PER_WORK
    if work > budget.remaining_work() / 4:
        return []
    budget.spend(work)
    with suppress(NotApplicableError), budget.uncounted():
        results = [solve(Point({}, x.model, measures=["steps"]).load(), solver) for x in pair]
        if any(result.interrupted for result in results):
            raise KeyboardInterrupt
        budget.check()
        return results if all(result.converged for result in results) else []
    return []
