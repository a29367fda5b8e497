"""Options of a simulation and their validation."""

import math
from collections.abc import Mapping
from numbers import Integral, Real
from typing import get_args

import numpy as np

from spn.core.errors import require
from spn.core.immutable import immutable
from spn.simulation.estimators.intervals import Interval
from spn.simulation.streams import EngineChoice

MAX_REPLICATIONS = 10_000_000


@immutable(kw_only=True)
class SimulationOptions:
    """Validated statistical options of :func:`spn.simulate`."""

    seed: int
    precision: float | None
    confidence: float
    replications: int | None
    horizon: float | None
    warmup: float | None
    absolute: float | None = None
    precise_for: tuple[str, ...] | None = None
    default_tolerance: bool = False  # neither precision nor absolute was given

    def excess(self, interval: Interval) -> float:
        """Return the ratio of a half-width to its target, for the weaker of the two targets."""
        relative = math.inf if self.precision is None else interval.relative() / self.precision
        size = interval.half_width
        absolute = (
            math.inf if self.absolute is None or not math.isfinite(size) else size / self.absolute
        )
        return 0.0 if interval.half_width == 0 else min(relative, absolute)


def check_types(*, whole: Mapping[str, object], real: Mapping[str, object]) -> None:
    """Check that the named options are integers or numbers, respectively, or None."""
    for name, value in whole.items():
        if value is not None:
            require(
                isinstance(value, Integral) and not isinstance(value, bool),
                name,
                "an integer",
                value,
            )
        if name == "n_jobs" and isinstance(value, Integral):
            require(int(value) > 0, name, "positive", value)
    for name, value in real.items():
        # NumPy registers a timedelta as an integer, whatever its unit.
        is_number = (
            not isinstance(value, bool | np.timedelta64)
            and isinstance(value, Real)
            and not math.isnan(value)
        )
        unit = " of seconds" if name in ("horizon", "warmup", "max_seconds") else ""
        require(value is None or is_number, name, f"a number{unit}", value)


def check_engine(engine: object) -> None:
    """Check the name of an engine."""
    engines = get_args(EngineChoice)
    require(engine in engines, "engine", f"one of {', '.join(engines)}", engine)


def check_options(options: SimulationOptions) -> None:
    """Check the ranges of the options and their combination."""
    precision = options.precision
    require(precision is None or 0 < precision < 1, "precision", "between 0 and 1", precision)
    for name in ("absolute", "horizon"):
        value = getattr(options, name)
        require(value is None or 0 < value < math.inf, name, "positive and finite", value)
    replications = options.replications
    warmup = options.warmup
    require(0 < options.confidence < 1, "confidence", "between 0 and 1", options.confidence)
    require(options.seed >= 0, "seed", "a non-negative integer", options.seed)
    require(replications is None or replications >= 2, "replications", "at least 2", replications)
    is_feasible = replications is None or replications <= MAX_REPLICATIONS
    require(is_feasible, "replications", f"at most {MAX_REPLICATIONS:,}", replications)
    end = options.horizon or math.inf
    require(warmup is None or 0 <= warmup < end, "warmup", "between 0 and the horizon", warmup)
