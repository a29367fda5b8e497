"""Notes: what a reader must know before using a result.

A note is a record. Code that selects, merges or ranks notes reads their `kind` and their other
fields, and never their `message`, so that rewording a message cannot change any behaviour.
"""

import math
from collections.abc import Iterable, Sequence, Set
from dataclasses import replace
from enum import StrEnum, auto
from typing import Any

from spn.core.errors import Diagnostic
from spn.core.grouping import group_pairs
from spn.core.immutable import immutable


class Aside(str):
    """A sentence that no cell of a table needs. A LaTeX file keeps it as a comment."""


class NoteKind(StrEnum):
    """What a :class:`Note` reports. Each member equals its name in lower case.

    Examples
    --------
    >>> spn.NoteKind.NO_STEADY_STATE == "no_steady_state"
    True
    """

    REMARK = auto()  # anything without a kind of its own
    MODEL_WARNING = auto()  # a warning about the model or its given values
    CLOCK_DEFAULT = auto()  # A default restarted a clock; only in results that 0.7.0 has stored.
    UNUSED_OPTION = auto()  # The method ignored an option.
    PROPERTY = auto()  # A property fails, is undecided or rests on an assumption.
    FAILED_MEASURE = auto()  # A measure could not be computed.
    MISSING_POINT = auto()  # A point of an experiment failed or was interrupted.
    NO_STEADY_STATE = auto()  # The tokens in some places grow without bound.
    DRIFT = auto()  # The tokens in some places had not settled, and may grow without bound.
    PROVISIONAL = auto()  # A solution was stopped, and these are its best values so far.
    NOT_CONVERGED = auto()  # Some measures missed the requested accuracy.
    SHORT_RUN = auto()  # A simulation has not sampled some behaviour of the net.
    UNFIRED = auto()  # Some transitions never fired, so the intervals leave out their effect.
    STORM = auto()  # A simulation shows a calm state, to which the net may one day not return.
    OTHER_EXITS = auto()  # A delay is that of only those jobs that reach its end.
    UNFINISHED_JOBS = auto()  # Some jobs that start within the horizon never end.
    REPLAY = auto()  # The result holds for the recordings that the net replays.
    NO_JOBS = auto()  # A delay is undefined, since no job starts in its time, or none arrives.
    DISCARDS = auto()  # Some gradients are never applied.
    UNDEFINED = auto()  # Some measures have no value, as after a division by zero.
    ROUGH_INTERVAL = auto()  # An interval is wide, or its measure seldom varied.
    UNRELIABLE_INTERVAL = auto()  # A few episodes dominate an estimate.
    NOT_VARIED = auto()  # A sensitivity analysis left out some parameters.
    NOT_SMOOTH = auto()  # A measure has no derivative.
    DOUBTFUL_INPUT = auto()  # A prediction rests on an assumption or a flawed recording.
    CONTRADICTION = auto()  # A prediction disagrees with the samples that the job counted.


GROWTH_KINDS = (NoteKind.NO_STEADY_STATE, NoteKind.DRIFT)
# Such a note says why its measures have no final values, which makes a note on accuracy needless.
OVERRIDING_KINDS = (*GROWTH_KINDS, NoteKind.PROVISIONAL)


@immutable(enforced=True)
class Note:
    """A remark on a result. ``str(note)`` gives its text.

    Attributes
    ----------
    message : str
        The finding and any advice. Its wording may change between versions.
    kind : NoteKind
        What it reports.
    measures : tuple of str
        The measures that it concerns; empty if it concerns the result as a whole.
    subjects : tuple of str
        The other things that it is about, such as a growing place or an unused option.
    code : str
        The code of a warning or an error, such as ``W0403``.
    effect : float or None
        In a prediction, the fraction of the step time that is at stake, if that is known.
    shares : tuple of float
        For ``OTHER_EXITS``, the fraction of the jobs that reach the end; for ``UNFINISHED_JOBS``,
        that of the endless jobs; for ``DISCARDS``, that of the discarded gradients; and for
        ``ROUGH_INTERVAL``, the possible effect of a heavy tail. A table has one for each point.
        Their range replaces ``{shares}`` in the message.
    scope : str
        In a table, the points that it concerns; empty if it concerns all of them.

    Examples
    --------
    >>> (note,) = spn.solve("basics/mm1k.spn", replications=5).notes
    >>> print(note.kind, note.subjects)
    unused_option ('replications',)
    """

    message: str
    kind: NoteKind = NoteKind.REMARK
    measures: tuple[str, ...] = ()
    subjects: tuple[str, ...] = ()
    code: str = ""
    effect: float | None = None
    shares: tuple[float, ...] = ()
    scope: str = ""

    @property
    def is_overload(self) -> bool:
        """Whether its subjects grow without bound, now or after a burst that must come some day."""
        return self.kind is NoteKind.NO_STEADY_STATE or (
            self.kind is NoteKind.STORM and bool(self.subjects)
        )

    @classmethod
    def from_warning(cls, warning: Diagnostic) -> Note:
        """Return the note with which a result repeats a warning about its model."""
        subjects = (warning.span.text,) if warning.span else ()
        return cls(warning.message, NoteKind.MODEL_WARNING, subjects=subjects, code=warning.code)

    def __str__(self) -> str:
        if self.kind in (NoteKind.MODEL_WARNING, NoteKind.FAILED_MEASURE):
            return self.headline()
        return self._format_message()

    def _format_message(self) -> str:
        text = self.message
        if self.shares:
            ends = dict.fromkeys(map(format_share, (min(self.shares), max(self.shares))))
            text = text.replace("{shares}", f"{' to '.join(ends)} %")
        if not self.scope:
            return text
        first_line, *other_lines = text.split("\n")
        return "\n".join([f"{first_line} ({self.scope})", *other_lines])

    def headline(self) -> str:
        """Format the note as commands print it, after a label such as ``note:``."""
        label = "note"
        if self.kind is NoteKind.FAILED_MEASURE:
            label = f"error[{self.code}]"
        elif self.code:
            label = f"warning[{self.code}]"
        text = f"{label}: {self._format_message()}"
        if self.effect:
            text += f" (affects about {100 * min(1.0, self.effect):.0f} % of the step time)"
        return text

    def to_dict(self) -> dict[str, Any]:
        """Convert to JSON-compatible data."""
        return {
            "kind": self.kind.value,
            "code": self.code,
            "message": str(self),
            "measures": list(self.measures),
            "subjects": list(self.subjects),
            "effect": self.effect,
            "shares": list(self.shares),
        }


def format_share(share: float) -> str:
    """Format a fraction between 0 and 1 in percent, with two digits of it and of the rest."""
    if share >= 1:
        return "100"
    decimals = -1 - math.floor(math.log10(min(share, 1 - share)))
    return f"{100 * share:.{decimals}f}"


def merge_notes(notes: Iterable[Note]) -> tuple[Note, ...]:
    """Combine notes that differ only in measures and shares, as those of two runs of one net do."""
    groups = group_pairs((replace(note, measures=(), shares=()), note) for note in notes)
    return tuple(
        replace(
            note,
            measures=tuple(dict.fromkeys(name for other in group for name in other.measures)),
            shares=tuple(dict.fromkeys(share for other in group for share in other.shares)),
        )
        for note, group in groups.items()
    )


def separate_point_notes(notes: Iterable[Note], points: Set[str]) -> tuple[list[Note], list[Note]]:
    """Return the notes on a whole curve or histogram, and those on its single `points`.

    Each point is computed as a measure of its own, whose name would mean nothing to the reader.
    """
    kinds = (
        NoteKind.UNDEFINED,
        NoteKind.NO_JOBS,
        NoteKind.ROUGH_INTERVAL,
        NoteKind.UNRELIABLE_INTERVAL,
    )
    general = []
    on_points = []
    for note in notes:
        if points.isdisjoint(note.measures):
            general.append(note)
        elif note.kind in kinds:
            on_points.append(note)
        else:
            general.append(replace(note, measures=()))
    return general, on_points


def note_not_converged(reason: str) -> Note:
    """Return the note that says why a numerical method missed its tolerance."""
    return Note(f"not converged: {reason}", NoteKind.NOT_CONVERGED)


def note_undefined(measures: Sequence[str]) -> Note:
    """Return the note for measures whose value is NaN."""
    message = f"{', '.join(measures)}: undefined (for example, division by zero or overflow)"
    return Note(message, NoteKind.UNDEFINED, tuple(measures))
