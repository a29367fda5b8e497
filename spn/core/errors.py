"""Diagnostics and the exception hierarchy.

Every error caused by user input is a :class:`SpnError` with one or more diagnostics. The command
line prints these and selects the exit code. Any other exception is a bug.
"""

import difflib
from collections.abc import Iterable, Sequence
from dataclasses import replace
from enum import StrEnum

from spn.core.escapes import show_controls
from spn.core.immutable import immutable
from spn.core.source import Span, line_at, position

MAX_LINE_LENGTH = 400  # characters of a source line that a message shows
MAX_REASONS = 100  # why a method does not apply; a large net can have one for each transition

OPEN_QUESTION = "W0313"  # the question of which tokens are gradients
LOST_JOBS = "W0315"  # the question of whether the jobs that never arrive count
RACING_READ = "W0325"  # that of whether a read comes before an update of the same instant
WRONG_FORMULA = "W0326"  # that of a formula which contradicts the applied gradients
RECORDED_ORDER = "W0404"  # that of independent draws from values that depend on each other
MEASURE_QUESTIONS = LOST_JOBS, RACING_READ, WRONG_FORMULA  # an analysis may first raise these
NO_TIMES = "W0501"  # the warning about an imported net whose file gives no delays
MAX_LISTED_NAMES = 20  # as alternatives to an unknown one


class Severity(StrEnum):
    """The kind of a diagnostic. A question stops only the results that depend on its answer."""

    ERROR = "error"
    QUESTION = "question"
    WARNING = "warning"


@immutable(kw_only=True, enforced=True)
class Diagnostic:
    """An error, question or warning with its source location and a suggested fix.

    Attributes
    ----------
    code : str
        A stable, documented code such as ``E0101`` or ``W0203``.
    message, help : str
        The problem in a single line, and a suggested fix.
    span : Span or None
        The place in a model's text.
    label : str
        What appears next to the caret.
    notes : tuple of str
        Further remarks.
    severity : Severity
        Error, question or warning.
    nodes : tuple of str
        The places and transitions that a question or warning is about, for which a file can accept it.
    """

    code: str
    message: str
    span: Span | None = None
    label: str = ""
    help: str = ""
    notes: tuple[str, ...] = ()
    severity: Severity = Severity.ERROR
    nodes: tuple[str, ...] = ()

    @property
    def stops_results(self) -> bool:
        """Whether analyses refuse what depends on it. The question about gradients has its own rule."""
        is_question = self.severity is Severity.QUESTION and self.code != OPEN_QUESTION
        return is_question or self.code == NO_TIMES

    @property
    def stops_net(self) -> bool:
        """Whether it stops results, and is about the net rather than one measure."""
        return self.stops_results and self.code not in MEASURE_QUESTIONS

    def headline(self) -> str:
        """Format the severity, code and message."""
        return f"{self.severity}[{self.code}]: {self.message}"


class SpnError(Exception):
    """Base class of errors caused by invalid input or an unsupported request.

    Attributes
    ----------
    diagnostics : tuple of Diagnostic
        The problems, each with a stable code and a message.

    Examples
    --------
    >>> try:
    ...     spn.distribution("exp", rate=-1)
    ... except spn.SpnError as error:
    ...     print(error.diagnostics[0].code)
    E0401
    """

    def __init__(self, *diagnostics: Diagnostic) -> None:
        self.diagnostics = diagnostics
        super().__init__("\n".join(render(d) for d in diagnostics))

    def _render_traceback_(self) -> list[str]:
        """Show the diagnostics instead of a traceback in IPython and Jupyter."""
        return [str(self)]

    def __reduce__(self) -> tuple[type[SpnError], tuple[Diagnostic, ...]]:
        """Pickle the diagnostics rather than the formatted message."""
        return type(self), self.diagnostics


class ModelError(SpnError):
    """The model has invalid syntax, names, dimensions or values."""


class OpenQuestionError(ModelError):
    """The model has two readings, and the result depends on which is meant."""


class SemanticsError(SpnError):
    """The behaviour of the net is undefined in a reachable marking.

    Examples are a negative rate, weights that sum to 0, and a timeless trap.
    """


class AnalysisError(SpnError):
    """A method does not support the model, exceeds a limit or fails to converge."""


class NotApplicableError(AnalysisError):
    """A method does not support this net or measure. Another method may."""


class LimitExceededError(AnalysisError):
    """A method reached its limit on states, memory or work. Another method may not."""


class RunInterruptedError(AnalysisError):
    """Ctrl-C was pressed before there was any result."""


class DataError(SpnError):
    """A trace or data file is missing, malformed or lacks the requested data."""


def make_error(
    kind: type[SpnError],
    code: str,
    message: str,
    *,
    span: Span | None = None,
    label: str = "",
    help: str = "",
    notes: Sequence[str] = (),
) -> SpnError:
    """Build an exception with a single diagnostic."""
    return kind(
        Diagnostic(
            code=code, message=message, span=span, label=label, help=help, notes=tuple(notes)
        )
    )


def require(valid: bool, name: str, requirement: str, value: object) -> None:
    """Raise AnalysisError E0705 unless an option is valid."""
    if not valid:
        raise make_error(AnalysisError, "E0705", f"{name} must be {requirement}, got {value!r}")


def closest_match(name: str, names: Iterable[str]) -> str | None:
    """Return the name most similar to ``name``, or None if none is close."""
    candidates = list(names)
    folded = [k for k in candidates if k.casefold() == name.casefold()]
    if folded:
        return folded[0]
    matches = difflib.get_close_matches(name, candidates, n=1, cutoff=0.6)
    return matches[0] if matches else None


def suggest_closest(name: str, names: Iterable[str]) -> str:
    """Return a "did you mean" hint, or an empty string if no name is similar."""
    match = closest_match(name, names)
    return f"did you mean {match}?" if match else ""


def suggest(name: str, names: Iterable[str]) -> str:
    """Return help for an unknown name: the closest match, or else a few alternatives."""
    candidates = list(dict.fromkeys(names))
    if hint := suggest_closest(name, candidates):
        return hint
    if len(candidates) > MAX_LISTED_NAMES:
        nearest = difflib.get_close_matches(name, candidates, n=5, cutoff=0)
        return f"the nearest names are {', '.join(nearest)}"
    return f"available: {', '.join(candidates) or 'none'}"


def hide_location(error: SpnError) -> SpnError:
    """Return an error without its line of source, for a reader who did not write that line."""
    return type(error)(*(replace(d, span=None, label="") for d in error.diagnostics))


def render(diagnostic: Diagnostic) -> str:
    """Format a diagnostic with its location, source line, caret, help and notes."""
    head = diagnostic.headline()
    lines = (
        [head]
        if diagnostic.span is None
        else _format_location(head, diagnostic.span, diagnostic.label)
    )
    if diagnostic.help:
        lines.append(f"  help: {diagnostic.help}")
    lines.extend(f"  note: {note}" for note in diagnostic.notes)
    return show_controls("\n".join(lines))


def _format_location(head: str, span: Span, label: str) -> list[str]:
    at = position(span.source, span.start)
    text = line_at(span.source, span.start)
    excerpt = text.replace("\t", " ")
    first_line_end = span.start - (at.column - 1) + len(text)
    width = max(1, min(span.end, first_line_end) - span.start)
    number = str(at.line)
    gutter = " " * len(number)
    excerpt, column, width = _window(excerpt, at.column - 1, width)
    caret = " " * column + "^" * width
    return [
        f"{span.source.name}:{at.line}:{at.column}: {head}",
        f" {gutter} |",
        f" {number} | {excerpt}",
        f" {gutter} | {caret}{' ' + label if label else ''}",
    ]


def _window(line: str, column: int, width: int) -> tuple[str, int, int]:
    """Crop a long line around the caret; return the text, caret column and width."""
    if len(line) <= MAX_LINE_LENGTH:
        return line, column, width
    start = max(0, column - 20)
    part = line[start : start + MAX_LINE_LENGTH]
    left = "…" if start > 0 else ""
    right = "…" if start + MAX_LINE_LENGTH < len(line) else ""
    return (
        left + part + right,
        column - start + len(left),
        min(width, start + MAX_LINE_LENGTH - column),
    )
