"""The tokens around a syntax error, and the classes of tokens that several rules recognise."""

from itertools import islice

from spn.core.distributions.families import FAMILIES
from spn.core.errors import Diagnostic
from spn.core.immutable import immutable
from spn.core.source import Source, Span
from spn.lang.syntax.keywords import AFTER_ARCS, COMBINATORS, CONTINUED
from spn.lang.syntax.scan import Tok, begins_statement, depth_after, tokens

DISTRIBUTIONS = frozenset({*FAMILIES, *COMBINATORS})
DISTRIBUTION_WORDS = (
    frozenset(
        {
            "delay",
            "rate",
            "mean",
            "after",
            "takes",
            "law",
            "time",
            "duration",
            "with",
            "every",
            "distribution",
        }
    )
    | DISTRIBUTIONS
)
BEFORE_NAMES = ("->", "*", "#", "?", "!", "/", "+", "-", "|")
BRACKETS = {"(": 1, "[": 1, ")": -1, "]": -1}


@immutable()
class ErrorContext:
    """An unexpected token, its neighbours in the statement and the expected terminals."""

    source: Source
    before: tuple[Tok, ...]
    token: Tok
    after: tuple[Tok, ...]
    expected: frozenset[str]

    @property
    def keyword(self) -> str:
        """The first word of the statement, or an empty string."""
        return self.before[0].text if self.before else ""

    @property
    def last(self) -> Tok:
        """The token before the unexpected one."""
        return self.before[-1] if self.before else Tok("end", "", self.token.start)

    def has(self, text: str) -> bool:
        """Return whether this punctuation occurs in the statement before the error."""
        return any(t.kind == "mark" and t.text == text for t in self.before)

    @property
    def at_boundary(self) -> bool:
        """Whether the token starts a statement or clause, or ends a block or the file."""
        return (
            self.token.kind == "end"
            or self.token.text == "}"
            or self.token.is_statement_keyword
            or self.token.text in CONTINUED | AFTER_ARCS
        )

    def at(self, token: Tok) -> Span:
        """Return the source span of a token."""
        return Span(self.source, token.start, token.end)

    def error(
        self, code: str, message: str, help: str = "", span: Span | None = None
    ) -> Diagnostic:
        """Create a diagnostic, located at the syntax error unless ``span`` is given."""
        return Diagnostic(code=code, message=message, span=span or self.span(), help=help)

    def span(self) -> Span:
        """Return the span of the token, or the end of the previous one at end of file."""
        return (
            self.at(self.token)
            if self.token.kind != "end"
            else Span(self.source, self.last.end, self.last.end)
        )


def find_context(source: Source, begin: int, at: int, expected: frozenset[str]) -> ErrorContext:
    """Scan from ``begin`` to the error at ``at``, and keep the tokens of its statement."""
    before: list[Tok] = []
    depth = 0
    scanned = tokens(source.text, begin)
    for token in scanned:
        if token.start >= at or token.end > at:
            return ErrorContext(source, tuple(before), token, tuple(islice(scanned, 3)), expected)
        if begins_statement(token, depth):
            before = []
            depth = 0
        before.append(token)
        depth = depth_after(token, depth)
    return ErrorContext(source, tuple(before), Tok("end", "", len(source.text), True), (), expected)


def in_arcs(m: ErrorContext) -> bool:
    """Return whether the error is in a transition or a join, before any distribution."""
    return m.keyword in ("timed", "immediate", "join") and m.has(":") and not m.has("~")
