"""Reporting of the recurrent classes of a net.

A *recurrent class* is a set of states that the net never leaves once it has entered them. Most nets
have one. A job that either finishes or fails for good has two, and its long-run measures are then
averages over both outcomes. A class is *absorbing* if it is a single marking in which nothing fires.
"""

import math
from collections import Counter
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from dataclasses import replace

import numpy as np

from spn.core.arrays import Ints
from spn.core.formatting import describe_marking
from spn.core.note import Note
from spn.core.result import RecurrentClass

ROUNDING = 1e-9  # relative tolerance between the measures of equivalent classes
MAX_LISTED = 3  # absorbing markings of each kind that the notes list


def merge_equivalent(
    candidates: Sequence[RecurrentClass], markings: Callable[[int], Hashable]
) -> tuple[RecurrentClass, ...]:
    """Merge indistinguishable classes. Return () if only one, non-absorbing class remains.

    If an Erlang delay of three phases is suspended for ever, the solver finds three classes, which
    differ only in that phase. To the user they are one outcome. Classes with the same markings and
    measures are therefore merged, and their probabilities added. ``markings(k)`` identifies the
    markings of candidate k. Classes that the delays make unreachable are dropped.
    """
    kinds = Counter(c.kind for c in candidates)
    groups: dict[Hashable, list[RecurrentClass]] = {}
    for k, c in enumerate(candidates):
        if c.probability == 0:
            continue
        group = groups.setdefault((c.kind, markings(k) if kinds[c.kind] > 1 else None), [])
        same = next(
            (i for i, other in enumerate(group) if _same_values(c.measures, other.measures)), None
        )
        if same is None:
            group.append(c)
        else:
            group[same] = replace(group[same], probability=group[same].probability + c.probability)
    classes = tuple(c for group in groups.values() for c in group)
    return classes if len(classes) > 1 or any(c.kind != "recurrent" for c in classes) else ()


def _same_values(a: Mapping[str, float], b: Mapping[str, float]) -> bool:
    return all(
        math.isclose(a[m], b[m], rel_tol=ROUNDING) or (math.isnan(a[m]) and math.isnan(b[m]))
        for m in a
    )


def marking_set(rows: Ints) -> Hashable:
    """Return a hashable key for a set of markings, given one per row."""
    return np.unique(rows, axis=0).tobytes()


def notes(classes: Sequence[RecurrentClass]) -> Iterator[Note]:
    """Yield notes on multiple recurrent classes and on absorbing markings."""
    if len(classes) > 1:
        yield Note(
            f"the values are averages over {len(classes)} recurrent classes, weighted by the "
            "probability of ending up in each"
        )
    for kind, reason in (
        ("dead", "no transition is enabled"),
        ("stuck", "transitions are enabled, but every speed is 0"),
    ):
        absorbing = [c for c in classes if c.kind == kind]
        for c in absorbing[:MAX_LISTED]:
            yield Note(
                f"{kind} marking with {describe_marking(c.marking, len(c.marking))}: {reason}"
            )
        if len(absorbing) > MAX_LISTED:
            yield Note(f"{len(absorbing) - MAX_LISTED} more {kind} markings")


def name_absorbing(dead: Ints, stuck: Ints) -> dict[int, str]:
    """Return the kind of class that each absorbing state forms."""
    return dict.fromkeys(dead.tolist(), "dead") | dict.fromkeys(stuck.tolist(), "stuck")
