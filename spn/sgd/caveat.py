"""Warnings about a prediction that can be ranked.

A prediction can have many warnings, but prints only the most important. They are ranked by their
*effect*: the fraction of the step time that depends on the doubtful input. If the bandwidth is only
assumed and workers wait for 40 % of a step, the effect is 0.4.
"""

import math

from spn.core.note import Note, NoteKind

# The rank of a warning whose effect cannot be estimated. It is a judgement: large enough to be
# printed, but behind any warning that is known to matter much.
UNKNOWN_EFFECT = 0.1
GENERAL_CODE = "W0800"  # of a warning without a more specific one
IMPLAUSIBLE_CODE = "W0810"  # of the warning that precedes a prediction, since it may invalidate it


def make_caveat(message: str, code: str = GENERAL_CODE, effect: float | None = None) -> Note:
    """Return a warning about the inputs, with the fraction of the step time that is at stake."""
    return Note(message, NoteKind.DOUBTFUL_INPUT, code=code, effect=effect)


def doubt_recording(message: str, effect: float | None = None) -> Note:
    """Return a warning about what a trace or a log may misrepresent."""
    return make_caveat(message, "W0801", effect)


def get_weight(note: Note) -> float:
    """Return the effect by which a warning is ranked."""
    if note.code == IMPLAUSIBLE_CODE:
        return math.inf
    return UNKNOWN_EFFECT if note.effect is None else note.effect
