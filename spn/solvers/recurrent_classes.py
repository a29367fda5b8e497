"""The recurrent classes that a net may end in, as results list them and speak of them."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from dataclasses import replace

import numpy as np

from spn.core.result import RecurrentClass
from spn.statespace.space import Ints

ROUNDING = 1e-9  # by which the measures of equal classes may differ, relative
NAMED = 3  # absorbing markings of a kind that notes name


def listed(
    found: Sequence[RecurrentClass], markings: Callable[[int], Hashable]
) -> tuple[RecurrentClass, ...]:
    """The classes that can be told apart; none where there is but one, in which things go on
    happening.

    The state of a net knows more than its marking, such as the phase in which a clock is suspended.
    Where that clock never runs again, every phase makes a class of its own, and nothing else
    differs. So classes of the same ``markings`` (of class k) and measures are one, whose
    probability is the sum of theirs.
    """
    kinds = Counter(c.kind for c in found)
    apart: dict[Hashable, list[RecurrentClass]] = {}
    for k, c in enumerate(found):
        twins = apart.setdefault((c.kind, markings(k) if kinds[c.kind] > 1 else None), [])
        same = next(
            (i for i, other in enumerate(twins) if _alike(c.measures, other.measures)), None
        )
        if same is None:
            twins.append(c)
        else:
            twins[same] = replace(twins[same], probability=twins[same].probability + c.probability)
    classes = tuple(c for twins in apart.values() for c in twins)
    return classes if len(classes) > 1 or any(c.kind != "recurrent" for c in classes) else ()


def _alike(a: Mapping[str, float], b: Mapping[str, float]) -> bool:
    return all(
        math.isclose(a[m], b[m], rel_tol=ROUNDING) or (math.isnan(a[m]) and math.isnan(b[m]))
        for m in a
    )


def distinct(rows: Ints) -> Hashable:
    """The set of some markings (a row each)."""
    return np.unique(rows, axis=0).tobytes()


def notes(classes: Sequence[RecurrentClass]) -> Iterator[str]:
    """What is worth saying of the classes listed."""
    if len(classes) > 1:
        yield (
            f"{len(classes)} recurrent classes: values are mixed with the probabilities of "
            "ending in each"
        )
    for kind, why in (
        ("dead", "no transition is enabled"),
        ("stuck", "transitions are enabled, but every speed is 0"),
    ):
        absorbing = [c for c in classes if c.kind == kind]
        for c in absorbing[:NAMED]:
            yield (
                f"{kind} marking "
                f"{', '.join(f'{p}={k}' for p, k in c.marking.items()) or '(empty)'}: {why}"
            )
        if len(absorbing) > NAMED:
            yield f"{len(absorbing) - NAMED} more {kind} markings"
