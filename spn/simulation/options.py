"""Options of a simulation and their validation."""

from __future__ import annotations

import math
from collections.abc import Mapping
from numbers import Integral, Real
from typing import get_args

from spn.core.errors import AnalysisError, make_error
from spn.simulation.streams import EngineChoice


def check_types(*, whole: Mapping[str, object], real: Mapping[str, object]) -> None:
    """Raise AnalysisError E0705 unless the named options are integers or numbers, or None."""
    for name, value in whole.items():
        if value is not None and (
            isinstance(value, bool)
            or not isinstance(value, Integral)
            or (name == "n_jobs" and int(value) < 1)
        ):
            raise make_error(
                AnalysisError,
                "E0705",
                f"{name} is {value!r}; it is an integer{' from 1 on' if name == 'n_jobs' else ''}",
            )
    for name, value in real.items():
        if value is not None and (
            isinstance(value, bool) or not isinstance(value, Real) or math.isnan(value)
        ):
            raise make_error(
                AnalysisError, "E0705", f"{name} is {value!r}; it is a number" + _base_unit(name)
            )


def _base_unit(name: str) -> str:
    return " of seconds" if name in ("horizon", "warmup", "max_seconds") else ""


def check_engine(engine: object) -> None:
    """Raise AnalysisError E0705 for an unknown engine name."""
    if engine not in get_args(EngineChoice):
        raise make_error(
            AnalysisError,
            "E0705",
            f"engine is {engine!r}; it is one of {', '.join(get_args(EngineChoice))}",
        )
