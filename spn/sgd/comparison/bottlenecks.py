"""The bound on a mechanism's throughput as a formula, and the size at which its bottleneck changes."""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from functools import cache
from itertools import count

from spn.core import budget
from spn.core.errors import ModelError
from spn.core.expr.symbols import ZERO, expand
from spn.core.measure import Throughput
from spn.core.model import Model, get_folded
from spn.core.result import Estimate
from spn.sgd.comparison.resource_limits import CYCLE, find_limits

MAX_NODES = 4096  # up to which a change of the bottleneck is sought
TOLERANCE = 1e-6


def get_step_weights(model: Model) -> dict[str, float]:
    """Return ``steps`` as a positive combination of throughputs, or nothing if it is none."""
    weights = {}
    for monomial, weight in expand(
        next((m.body for m in model.measures if m.name == "steps"), ZERO)
    ).items():
        match monomial:
            case (Throughput(transition),) if weight > 0:
                weights[transition] = float(weight)
            case _:
                return {}
    return weights


def describe_bound(model: Model, solved: Estimate) -> dict[str, str]:
    """Return the cells of a row about the bound on ``steps``, or nothing if there is no bound."""
    limits = _find_limits(model)
    workers = _get_values(model).get("workers")
    if not (limits and workers):
        return {}
    terms = _name_terms(model, limits)
    formulas = list(dict.fromkeys(terms.values()))
    return {
        "upper bound": f"min({', '.join(formulas)})" if formulas[1:] else formulas[0],
        "cycle": f"{1000 * workers / limits[CYCLE]:.5g} ms" if CYCLE in limits else "-",
        "bound": f"{min(limits.values()):.4g}",
        "solved": " ".join(replace(solved, unit_factor=1.0).cells()).strip(),
        "bottleneck changes": _describe_change(model) if CYCLE in limits else "not examined",
    }


def _get_values(model: Model) -> dict[str, float]:
    return {p.name: float(p.value) for p in model.parameters}


def _find_limits(model: Model) -> dict[str, float]:
    model = get_folded(model) or model
    budget.spend(100 * len(model.net.transitions))
    weights = get_step_weights(model)
    return find_limits(model.net, weights) if weights else {}


def _list_formulas(model: Model) -> Iterator[tuple[str, float]]:
    """Yield the usual forms of a resource's limit, with their values."""
    values = _get_values(model)
    for size in ("size", "weights"):
        if values.get(size) and "bandwidth" in values:
            yield f"bandwidth / {size}", values["bandwidth"] / values[size]
    if values.get("update"):
        for text, gradients in (
            ("1", 1),
            ("N", values["workers"]),
            ("needed", values.get("needed", 0)),
        ):
            yield f"{text} / update", gradients / values["update"]


def _name_terms(model: Model, limits: dict[str, float]) -> dict[str, str]:
    """Express the limits in the parameters. Of those that have no such form, keep the tightest."""
    terms = {}
    for resource, limit in limits.items():
        matches = (
            text
            for text, value in _list_formulas(model)
            if math.isclose(value, limit, rel_tol=TOLERANCE)
        )
        is_link = any(link.name == resource for link in (model.net.folded or model.net).links)
        if resource == CYCLE:
            terms[resource] = "N / cycle"
        elif fitting := [text for text in matches if text.startswith("bandwidth") == is_link]:
            terms[resource] = fitting[0]
        elif limit == min(limits.values()):
            terms[resource] = f"limit of {resource.partition('.')[0]}"
    return terms


def _describe_change(model: Model) -> str:
    """Find by bisection from how many workers a resource limits more than the cycle does."""
    folding = (model.net.folded or model.net).folding
    if not folding or folding.high != "workers":
        return "not examined"
    per_node = int(_get_values(model).get("per_node", 1))

    @cache
    def find_bottleneck(nodes: int) -> str | None:
        with suppress(ModelError):
            limits = _find_limits(model.with_params(workers=nodes * per_node))
            tightest = min(limits.values(), default=0) * (1 + TOLERANCE)
            return min((name for name, limit in limits.items() if limit <= tightest), default=None)
        return None

    if find_bottleneck(MAX_NODES) is None:
        return "not examined"
    if find_bottleneck(MAX_NODES) == CYCLE:
        return "-"
    high = next(2**k for k in count() if find_bottleneck(2**k))
    nodes = bisect_left(range(high), True, high // 2 + 1, key=lambda n: bool(find_bottleneck(n)))
    if nodes == 1:
        return "-"
    return f"at N = {nodes * per_node}, to {str(find_bottleneck(nodes)).partition('.')[0]}"
