"""What a page is told of a game: one frame a firing, as plain data."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import TypedDict

from spn.core.expr.nodes import Tokens
from spn.core.measure import FiringRate, TimeAverage, primitives, value
from spn.core.model import Model, validate_model
from spn.core.net import semantics
from spn.core.net.model import Marking
from spn.simulation.engines.protocol import Floats
from spn.simulation.engines.setup import prepare
from spn.simulation.estimators.transient import LONG_RUN, measure_kinds

DIGITS = 6  # of the estimates
Moved = list[tuple[int, int]]  # places and how many tokens


class Frame(TypedDict):
    """The state after a firing, or at the beginning. Transitions and places are told by their place
    in the net.
    """

    fired: int | None  # None at the beginning
    chosen: bool  # fired because someone wanted it, not by chance and clocks
    taken: Moved
    brought: Moved
    time: float | None  # seconds; None where times are left out
    marking: list[int]
    able: list[int]  # the transitions of which one fires next
    end: str  # "dead", "stuck", or empty where something can fire
    # transition, how many run; seconds and part of the work left to some
    clocks: list[tuple[int, int, list[tuple[float | None, float]]]]
    counts: list[int]  # firings of every transition
    tokens: list[float | None]  # mean tokens of every place so far
    measures: list[float | None]  # estimates so far, in the units in which they are shown


Clocks = Mapping[int, tuple[int, list[tuple[float, float]]]]


class View:
    """A model as games and recordings need it: its rules, and what is measured while it is played.
    Measures that one course in time does not answer (first passages, quantiles, values at a time)
    are left out.
    """

    def __init__(self, model: Model) -> None:
        self.model = validate_model(model)
        self.net = model.net
        self.rules = semantics.rules(model.net)
        self.measures = tuple(m for m in model.measures if measure_kinds(m.body) == (LONG_RUN,))
        self._tokens = tuple(TimeAverage(Tokens(p.name)) for p in self.net.places)
        self._firings = tuple(FiringRate(t.name) for t in self.net.transitions)
        asked = (p for m in self.measures for p in primitives(m.body, self.net))
        self.primitives = tuple(dict.fromkeys((*self._tokens, *self._firings, *asked)))
        self.compiled = prepare(self.net, self.primitives)

    def frame(
        self,
        marking: Marking,
        totals: Floats,
        elapsed: float,
        time: float | None,
        clocks: Clocks | None = None,
    ) -> Frame:
        """The frame of a state that nothing has led to. ``totals`` are the integrals of the
        primitives over ``elapsed`` seconds.
        """
        known = dict(zip(self.primitives, totals.tolist(), strict=True))
        means = {p: x / elapsed for p, x in known.items()} if elapsed > 0 else {}
        able = semantics.may_fire(self.rules, marking)
        return Frame(
            fired=None,
            chosen=False,
            taken=[],
            brought=[],
            time=time,
            marking=list(marking),
            able=able,
            end="" if able else "dead" if semantics.is_dead(self.rules, marking) else "stuck",
            clocks=[
                (t, n, [(shown(left), round(part, 3)) for left, part in some])
                for t, (n, some) in (clocks or {}).items()
            ],
            counts=[round(known[p]) for p in self._firings],
            tokens=[shown(means.get(p, math.nan)) for p in self._tokens],
            measures=[
                shown(value(m.body, self.net, means) / float(m.unit_factor)) if means else None
                for m in self.measures
            ],
        )

    def fired(self, frame: Frame, t: int, before: Marking, *, chosen: bool = False) -> Frame:
        """The same frame, reached by a firing in the marking ``before``."""
        taken, brought = semantics.moved(self.rules, t, before)
        return {
            **frame,
            "fired": t,
            "chosen": chosen,
            "taken": list(taken.items()),
            "brought": list(brought.items()),
        }


def shown(x: float) -> float | None:
    """A number as JSON has it, to a few digits; None for what is infinite or undefined."""
    return float(f"{x:.{DIGITS}g}") if math.isfinite(x) else None
