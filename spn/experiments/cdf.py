"""Distribution functions of times: of tokens between two transitions, and until a condition first
holds.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from fractions import Fraction
from typing import Any, Final

from spn.core import budget
from spn.core.errors import AnalysisError, make_error
from spn.core.expr.nodes import Node
from spn.core.formatting import number
from spn.core.measure import Delay, Measure, Passage
from spn.core.model import Model, validate_model
from spn.core.result import Result, record_to_json
from spn.solvers import simulation
from spn.solvers.methods import AUTO
from spn.solvers.selection import solve

POINTS: Final = 40
LEVELS: Final = (
    Fraction(99, 100),
    Fraction(3, 4),
    Fraction(1, 4),
    Fraction(1, 20),
)  # quantiles that may end the range, the first finite one
ROUGH: Final = 0.05  # relative half-width of that quantile where it is simulated
PRECISION: Final = 0.01  # half-width of the probabilities where they are


@dataclass(frozen=True, slots=True, kw_only=True, repr=False)
class Cumulative:
    """The answer of :func:`cdf`: the probability ``shares[i]`` ± ``half_widths[i]`` (None where
    exact) that the time ``of`` is at most ``times[i]`` seconds. ``result`` is what the figures were
    taken from.
    """

    of: str
    times: tuple[float, ...]
    shares: tuple[float, ...]
    half_widths: tuple[float | None, ...]
    confidence: float | None
    result: Result = field(compare=False)

    def __repr__(self) -> str:
        from spn.experiments.tables.cdf import cdf_text

        return cdf_text(self)

    def to_dict(self) -> dict[str, Any]:
        """Plain data for JSON, times in seconds."""
        rest = {
            name: getattr(self.result, name)
            for name in ("method", "reason", "converged", "seconds")
        }
        own = replace(self, result=None)  # type: ignore[arg-type]  # whose figures are told already
        return record_to_json(own) | {**rest, "notes": list(self.result.notes)}


@budget.limited
def cdf(
    model: Model,
    of: str,
    *,
    until: float | None = None,
    points: int = POINTS,
    method: str = AUTO,
    **options: Any,
) -> Cumulative:
    """The distribution function of a time, at ``points`` equal steps up to ``until`` seconds
    (default: a little beyond its 99 % quantile).

    ``of`` is what the language has in ``E(…)``: ``"time from push to update"`` (of a token between
    two firings) or ``"time until #queue == 0"``. ``method`` and ``options`` are those of
    :func:`spn.solve`; simulated probabilities are known to ± 0.01 unless ``absolute`` or
    ``precision`` is given. AnalysisError for another text, and where the time may well be infinite
    and ``until`` is not given.
    """
    atom = _time(validate_model(model), of)
    if points < 2 or (until is not None and not 0 < until < math.inf):
        message = (
            "a distribution function takes two points or more up to a positive time, not "
            f"{points} up to {until}"
        )
        raise make_error(AnalysisError, "E0705", message)
    asked = _Asked(model, method, options)
    with budget.share(0.5):
        end = until if until is not None else 1.1 * _last(asked, atom, of)
    times = tuple(end * k / (points - 1) for k in range(points))
    wanted = {f"P(T <= {number(t, 4)} s)": replace(atom, within=Fraction(t)) for t in times}
    # what is sure at time 0 never varies, which a simulation would doubt for a million firings
    later = list(wanted)[1:]
    result = asked.answer(wanted, {"absolute": PRECISION, "precise_for": later})
    values = list(result.measures.values())
    return Cumulative(
        of=of,
        times=times,
        shares=tuple(v.value for v in values),
        half_widths=tuple(v.half_width for v in values),
        confidence=next((v.confidence for v in values if v.half_width is not None), None),
        result=result,
    )


def _time(model: Model, of: str) -> Delay | Passage:
    """The question behind a text."""
    if model.reader is None:
        help = "write the model as text (spn.parse)"
        raise make_error(
            AnalysisError,
            "E0705",
            "only a model written in the model language reads expressions",
            help=help,
        )
    found = model.reader(f"E({of})")
    if not isinstance(found, Delay | Passage):
        help = "for instance 'time from push to update', or 'time until #queue == 0'"
        raise make_error(
            AnalysisError, "E0705", f"a distribution function is of a time, not of {of}", help=help
        )
    return found


@dataclass(frozen=True, slots=True)
class _Asked:
    model: Model
    method: str
    options: dict[str, Any]

    def answer(self, atoms: Mapping[str, Node], precision: dict[str, Any]) -> Result:
        """All of them at once; ``precision`` is that of a simulation, as far as none was asked
        for.
        """
        measures = tuple(Measure(name=name, body=atom) for name, atom in atoms.items())
        if self.options.keys() & {"absolute", "precision"}:
            precision = {name: value for name, value in precision.items() if name == "precise_for"}
        given = (
            {**precision, **self.options}
            if self.method in (AUTO, simulation.NAME)
            else self.options
        )
        return solve(
            replace(self.model, measures=measures, properties=(), expectations=(), sweeps=()),
            self.method,
            **given,
        )


def _last(asked: _Asked, atom: Delay | Passage, of: str) -> float:
    """A time up to which most of the distribution lies."""
    for level in LEVELS:
        (found,) = asked.answer(
            {"the time": replace(atom, quantile=level)}, {"precision": ROUGH}
        ).measures.values()
        if 0 < found.value < math.inf:
            return found.value
    raise make_error(
        AnalysisError,
        "E0705",
        f"the {of} is almost always 0, or infinite",
        help="say with until (--until) up to which time to look",
    )
