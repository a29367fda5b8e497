"""Simulation as a method of :func:`spn.solvers.solve`: takes every model."""

from __future__ import annotations

import math
from dataclasses import replace
from typing import Any

from spn.core import budget
from spn.core.errors import AnalysisError, Diagnostic
from spn.core.model import Model
from spn.core.result import Result

NAME = "simulate"


def may(model: Model) -> list[Diagnostic]:
    """The questions that are not estimated, each with its place in the text."""
    from spn.simulation.estimators.transient import check_measures_supported

    return list(check_measures_supported(model))


def compute(model: Model, *, reason: str = "", **options: Any) -> Result:
    """Estimates with confidence intervals, by :func:`spn.simulation.simulate` (its options)."""
    from spn.simulation import simulate

    if math.isfinite(left := budget.remaining()):
        options["max_seconds"] = min(
            math.ceil(100 * left) / 100, options.get("max_seconds", math.inf)
        )
    budget.check()
    try:
        with budget.suspended():
            result = simulate(model, **options)
    except AnalysisError as error:
        if error.diagnostics[0].code == "E0706" and not budget.remaining():
            raise budget.TimeLimitError(*error.diagnostics) from None
        raise
    return replace(result, reason=reason) if reason else result
