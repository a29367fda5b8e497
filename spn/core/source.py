"""Source texts and locations within them."""

from spn.core.immutable import immutable


@immutable()
class Source:
    """A source text and the name that identifies it in messages."""

    name: str
    text: str


@immutable()
class Position:
    """A one-based line and column."""

    line: int
    column: int


@immutable()
class Span:
    """The characters ``start`` (included) to ``end`` (excluded) of a source."""

    source: Source
    start: int
    end: int

    def __reduce__(self) -> tuple[type[Span], tuple[Source, int, int]]:
        # A tree has thousands of spans, and the default for frozen classes is slow.
        return Span, (self.source, self.start, self.end)

    def to(self, other: Span) -> Span:
        """Return the span from the start of this one to the end of ``other``."""
        return Span(self.source, self.start, max(self.end, other.end))

    @property
    def text(self) -> str:
        """The source text that the span covers."""
        return self.source.text[self.start : self.end]


def position(source: Source, offset: int) -> Position:
    """Convert a character offset, clamped to the end of the text, to line and column."""
    before = source.text[:offset]
    return Position(before.count("\n") + 1, len(before) - (before.rfind("\n") + 1) + 1)


def line_at(source: Source, offset: int) -> str:
    """Return the line that contains an offset, without its line break."""
    start = source.text.rfind("\n", 0, offset) + 1
    end = source.text.find("\n", offset)
    return source.text[start : end if end >= 0 else len(source.text)].rstrip("\r")
