"""Safe XML parsing with source spans.

Size and depth are limited. Document types, entities and external references are rejected.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from xml.parsers import expat

from spn.core.errors import DataError, SpnError, make_error
from spn.core.files import decode_text
from spn.core.source import Source, Span

MAX_DEPTH = 200
MAX_ELEMENTS = 2_000_000


@dataclass(slots=True)
class Element:
    """An XML element with its local ``name``, namespace (``space``) and direct ``text``."""

    name: str
    space: str
    attributes: dict[str, str]
    span: Span
    text: str = ""
    children: list[Element] = field(default_factory=list)

    def get(self, key: str, default: str = "") -> str:
        """Return an attribute without surrounding whitespace."""
        return self.attributes.get(key, default).strip()

    def inside(self, name: str) -> list[Element]:
        """Return the children of all children called ``name``."""
        return [e for group in self.all(name) for e in group.children]

    def all(self, name: str) -> Iterator[Element]:
        """Iterate over the direct children with this tag."""
        return (c for c in self.children if c.name == name)

    def first(self, name: str) -> Element | None:
        """Return the first direct child with this tag, or None."""
        return next(self.all(name), None)


def parse(data: bytes, name: str) -> Element:
    """Parse a document and return its root.

    Raises DataError if it is malformed (E0820), or is too large or has a DTD or entities (E0821).
    """
    return _Reader(data, name).root()


class _Reader:
    def __init__(self, data: bytes, name: str) -> None:
        self.data = data
        # This text is only for diagnostics. The parser reads the declared encoding itself.
        self.source = Source(name, decode_text(data, "backslashreplace").replace("\r", "\n"))
        self.lines = [0, *(match.end() for match in re.finditer("\n", self.source.text))]
        self.open: list[Element] = []
        self.top: Element | None = None
        self.count = 0
        self.parser = expat.ParserCreate(namespace_separator=" ")
        self.parser.buffer_text = True
        self.parser.StartElementHandler = self._start
        self.parser.EndElementHandler = self._end
        self.parser.CharacterDataHandler = self._characters
        self.parser.StartDoctypeDeclHandler = self._doctype
        self.parser.EntityDeclHandler = self._entity
        self.parser.ExternalEntityRefHandler = self._external
        self.parser.SetParamEntityParsing(expat.XML_PARAM_ENTITY_PARSING_NEVER)

    def root(self) -> Element:
        if not self.data.strip():
            raise make_error(DataError, "E0820", f"{self.source.name} is empty")
        try:
            self.parser.Parse(self.data, True)
        except expat.ExpatError as error:
            raise self._syntax_error(error) from None
        except (ValueError, LookupError) as error:  # unknown encoding
            raise make_error(
                DataError, "E0820", f"{self.source.name} cannot be read as XML: {error}"
            ) from None
        assert self.top is not None
        return self.top

    def _syntax_error(self, error: expat.ExpatError) -> SpnError:
        what = expat.errors.messages.get(error.code, "not well-formed")
        span = self._span(error.lineno, error.offset, mark=False)
        return make_error(
            DataError,
            "E0820",
            f"this is not well-formed XML: {what}",
            span=span,
            help="was the file cut off, or edited by hand?",
        )

    # --- source locations

    def _span(self, line: int, column: int, *, mark: bool) -> Span:
        """Return the span of the tag (if ``mark``) or character at a line and column."""
        text = self.source.text
        start = min(self.lines[min(line, len(self.lines)) - 1] + column, max(0, len(text) - 1))
        last = text.find(">", start) if mark else start
        return Span(self.source, start, (start if last < 0 else last) + 1)

    def _current_span(self) -> Span:
        return self._span(self.parser.CurrentLineNumber, self.parser.CurrentColumnNumber, mark=True)

    # --- expat callbacks

    def _start(self, name: str, attributes: dict[str, str]) -> None:
        space, _, local = name.rpartition(" ")
        self.count += 1
        if len(self.open) >= MAX_DEPTH or self.count > MAX_ELEMENTS:
            limit = (
                f"{MAX_DEPTH} elements inside each other"
                if len(self.open) >= MAX_DEPTH
                else f"{MAX_ELEMENTS:,} elements"
            )
            raise make_error(
                DataError,
                "E0821",
                f"there are more than {limit}, which exceeds the reader's limit",
                span=self._current_span(),
            )
        element = Element(local, space, attributes, self._current_span())
        if self.open:
            self.open[-1].children.append(element)
        else:
            self.top = element
        self.open.append(element)

    def _end(self, name: str) -> None:
        self.open.pop()

    def _characters(self, text: str) -> None:
        self.open[-1].text += text

    def _doctype(self, name: str, system: str | None, public: str | None, inside: int) -> None:
        if name.lower() == "html":
            raise make_error(
                DataError,
                "E0822",
                "this is a web page (HTML), not a net",
                span=self._current_span(),
                help="was it an error page?",
            )
        help = "remove the <!DOCTYPE …> with all it declares; a net needs none"
        raise make_error(
            DataError,
            "E0821",
            "document types are not read because they may declare entities",
            span=self._current_span(),
            help=help,
        )

    def _entity(self, name: str, *_: object) -> None:
        raise make_error(
            DataError,
            "E0821",
            f"the entity {name} is declared; entities are not read",
            span=self._current_span(),
        )

    def _external(self, *_: object) -> int:
        raise make_error(
            DataError,
            "E0821",
            "this refers to another file; nothing is read from there",
            span=self._current_span(),
        )
