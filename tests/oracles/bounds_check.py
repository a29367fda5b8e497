"""A check of exact results against structural bounds, independent of the residual."""

import math
from collections.abc import Mapping

from spn.core.expr.nodes import ONE, Tokens
from spn.core.measure import FiringRate, Reward, TimeAverage
from spn.core.net.model import Net, place_index
from spn.structural.bounds import bounds as quick_bounds
from spn.structural.throughput import _is_stiff, _Program, constraints

# Relative. The LP is accurate to 1e-7, and stiff nets are skipped.
TOLERANCE = 1e-5
MAX_CHECKED = 300  # largest net for which solver results are checked


def check(net: Net, values: Mapping[Reward, float]) -> None:
    """Assert that throughputs and mean token counts satisfy their bounds.

    This solves one linear program of :mod:`spn.structural.throughput`. Large or stiff nets are
    skipped.
    """
    means = {
        p.transition: v for p, v in values.items() if isinstance(p, FiringRate) and p.value == ONE
    }
    tokens = {
        p.value.place: v
        for p, v in values.items()
        if isinstance(p, TimeAverage) and isinstance(p.value, Tokens)
    }
    if not (means or tokens):
        return
    gap = violation(net, means, tokens)
    assert gap is None or gap <= TOLERANCE, f"outside the bounds by {gap:.1e}: {means}, {tokens}"


def violation(net: Net, means: Mapping[str, float], tokens: Mapping[str, float]) -> float | None:
    """Return the smallest relative change that makes throughputs and mean markings feasible.

    This is 0, up to rounding, for correct values. Returns None if the net is too large or too
    stiff, or if the program cannot be solved.
    """
    if len(net.places) + len(net.transitions) > MAX_CHECKED:
        return None
    token_bounds = quick_bounds(net).most
    program = constraints(net, bounds=tuple(token_bounds.get(p.name) for p in net.places))
    if _is_stiff(program.at_most + program.equal):
        return None
    slack = program.variable("slack", 0)
    places = place_index(net)
    for k, t in enumerate(net.transitions):
        if t.name in means:
            _near(program, ("x", k), means[t.name] * program.unit, slack)
    for name, value in tokens.items():
        _near(program, ("M", places[name]), value, slack)
    solution = program.minimum({slack: 1.0})
    return solution.value if solution.status == "optimal" else None


def _near(program: _Program, variable: tuple[str, int], value: float, slack: int) -> None:
    """|variable - value| <= slack * max(1, value)."""
    if not math.isfinite(value):
        return
    wide = max(1.0, abs(value))
    at = program.variable(*variable)
    for sign in (1.0, -1.0):
        program.at_most.append({at: sign, slack: -wide})
        program.limits.append(sign * value)
        program.names.append("")
