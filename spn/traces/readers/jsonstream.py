"""Streaming JSON parser that tolerates unterminated arrays and trailing commas.

The elements of an array are parsed from a sliding window, which bounds the use of memory.
"""

import json
import re
from collections.abc import Iterator
from typing import Any, NamedTuple

from spn.core.errors import DataError, SpnError, make_error
from spn.traces.errors import make_content_error
from spn.traces.files import HEAD, Source

CONTEXT_LENGTH = 30  # characters shown on each side of a syntax error
MAX_VALUE_LENGTH = 1 << 28  # characters of one value
AHEAD = 64  # errors this close to the window's end may vanish after a refill
_DECODE = json.JSONDecoder(strict=False).raw_decode  # accepts control characters in strings
_SPACE = re.compile(r"[ \t\r\n]*").match
_BETWEEN = re.compile(r"[ \t\r\n]*(,?)[ \t\r\n]*").match
# PyTorch has written these, without quotes, for the rate of a copy that took no time
# (pytorch/kineto, issue 105 and pull request 133).
_NOT_FINITE = re.compile(r"-?(?:inf|nan)|N/A")
_STRING_OR_NOT_FINITE = re.compile(rf'(?P<string>"(?:[^"\\]+|\\.)*"?)|{_NOT_FINITE.pattern}')


class Item(NamedTuple):
    """A top-level value or, if ``elements`` is true, a batch of array elements.

    ``key`` is the member name in the top-level object; None for a top-level array or JSON Lines.
    """

    key: str | None
    value: Any
    elements: bool


class Window:
    """The buffered part of the text, with the read position ``at``."""

    def __init__(self, source: Source) -> None:
        self.source = source
        self.chunks = source.text()
        self.text = ""
        self.at = 0
        self.ended = False
        # Position of the window's start in the file.
        self.consumed = self.lines = self.column = 0

    def refill(self) -> bool:
        """Read enough to double the unread text, and return whether any was added."""
        if self.ended:
            return False
        parts = [self.text[self.at :]]
        self._advance_position(self.text[: self.at])
        needed = max(1, len(parts[0]))
        if needed > MAX_VALUE_LENGTH:
            raise self.syntax_error(
                f"one value has more than {MAX_VALUE_LENGTH >> 20} million characters"
            )
        while needed > 0:
            chunk = next(self.chunks, None)
            if chunk is None:
                self.ended = True
                break
            parts.append(chunk)
            needed -= len(chunk)
        self.text = "".join(parts)
        self.at = 0
        return not self.ended or len(self.text) > len(parts[0])

    def _advance_position(self, text: str) -> None:
        self.consumed += len(text)
        if (ends := text.count("\n")) > 0:
            self.lines += ends
            self.column = len(text) - text.rfind("\n") - 1
        else:
            self.column += len(text)

    def peek(self) -> str:
        """Skip whitespace and return the next character, or "" at the end."""
        while True:
            self.at = _SPACE(self.text, self.at).end()  # type: ignore[union-attr]  # the pattern matches everywhere
            if self.at < len(self.text):
                return self.text[self.at]
            if not self.refill():
                return ""

    def skip_comma(self, closing: str, container: str) -> None:
        """Pass the comma after a member, unless its container or the file ends there."""
        if (after := self.peek()) == ",":
            self.at += 1
        elif after not in (closing, ""):
            raise self.syntax_error(f"expected a comma or the end of the {container}")

    def value(self) -> Any:
        """Parse one value. Raise EOFError if truncated, or DataError (E0802) if malformed."""
        while True:
            try:
                value, end = _DECODE(self.text, self.at)
            except json.JSONDecodeError as error:
                position = error.pos
                message = error.msg.replace("Expecting value", "a value was expected")
                if message != error.msg and _NOT_FINITE.match(self.text, position):
                    self.text = self.text[:position] + _replace_not_finite(self.text[position:])
                    continue
            except ValueError:
                raise self.syntax_error("a number has too many digits") from None
            except RecursionError:
                raise make_content_error(
                    f"{self.source.path} nests its values too deeply to be a trace",
                ) from None
            else:
                if end < len(self.text) or self.ended or isinstance(value, dict | list | str):
                    self.at = end
                    return value
                message = ""
                position = end
            if "Unterminated" not in message and position < len(self.text) - AHEAD:
                raise self.syntax_error(message, position)
            if not self.ended:
                self.refill()
            elif "}" in self.text[position:]:  # a syntax error rather than truncation
                raise self.syntax_error(message, position)
            else:
                raise EOFError(message)

    def syntax_error(self, message: str, position: int | None = None) -> SpnError:
        """Create an error with the file's line and column for a position in the window."""
        at = self.at if position is None else position
        before = self.text[:at]
        line = self.lines + before.count("\n") + 1
        column = at - before.rfind("\n") if "\n" in before else self.column + at + 1
        context = f"{before[-CONTEXT_LENGTH:]} <here> {self.text[at : at + CONTEXT_LENGTH]}"
        return make_error(
            DataError,
            "E0802",
            f"{self.source.path} is not valid JSON: {message}, at line {line}, column {column} "
            f"(character {self.consumed + at})",
            help="the trace was cut off or written wrongly; record it again, or fix the syntax",
            notes=(f"around it: {' '.join(context.split())}",),
        )


class Document:
    """A stream of JSON values. ``cut`` is set if the file ends inside a value."""

    def __init__(self, source: Source) -> None:
        self.window = Window(source)
        self.cut = False
        self.several = False  # JSON Lines
        self.empty = False  # an array without elements

    def items(self) -> Iterator[Item]:
        """Yield the top-level values, splitting arrays into batches."""
        try:
            yield from self._items()
        except EOFError:
            self.cut = True

    def _items(self) -> Iterator[Item]:
        window = self.window
        first = window.peek()
        if first == "[":
            self.empty = True
            for item in self._array(None):
                self.empty = False
                yield item
        elif first == "{" and self._is_json_lines():
            yield from self._lines()
            return
        elif first == "{":
            yield from self._object()
        else:
            yield Item(None, window.value(), False)
        if window.peek():
            raise window.syntax_error("something follows the end of the JSON value")

    def _is_json_lines(self) -> bool:
        """Check whether the file starts with a complete object followed by another."""
        window = self.window
        while len(window.text) - window.at < HEAD and window.refill():
            pass
        text = window.text[window.at : window.at + HEAD]
        try:
            _, end = _DECODE(text, 0)
        except ValueError, RecursionError:
            return False
        return text[_SPACE(text, end).end() :][:1] == "{"  # type: ignore[union-attr]  # the pattern matches everywhere

    def _lines(self) -> Iterator[Item]:
        self.several = True
        window = self.window
        while window.peek():
            batch, window.at = _parse_batch(window.text, window.at, comma=False)
            yield Item(None, batch or [window.value()], True)

    def _array(self, key: str | None) -> Iterator[Item]:
        """Yield batches of elements, allowing a trailing comma and a missing final bracket."""
        window = self.window
        window.at += 1
        while (following := window.peek()) != "]":
            if not following:
                if key is not None:
                    raise EOFError
                return
            batch, window.at = _parse_batch(window.text, window.at, comma=True)
            yield Item(key, batch or [window.value()], True)
            window.skip_comma("]", "array")
        window.at += 1

    def _object(self) -> Iterator[Item]:
        window = self.window
        window.at += 1
        while (first := window.peek()) != "}":
            if not first:
                raise EOFError
            if first != '"':
                raise window.syntax_error("a name in quotes was expected")
            key = window.value()
            if (colon := window.peek()) != ":":
                raise window.syntax_error("a colon was expected") if colon else EOFError()
            window.at += 1
            if window.peek() == "[":
                yield Item(key, [], True)
                yield from self._array(key)
            else:
                yield Item(key, window.value(), False)
            window.skip_comma("}", "object")
        window.at += 1


def _replace_not_finite(text: str) -> str:
    """Write NaN for words such as inf outside strings, without moving any other character."""
    return _STRING_OR_NOT_FINITE.sub(lambda m: m["string"] or "NaN".rjust(len(m[0])), text)


def _parse_batch(text: str, at: int, comma: bool) -> tuple[list[Any], int]:
    """Return the complete objects from ``at`` onward and the position after the last.

    Objects are separated by commas if ``comma`` is true, otherwise by whitespace. Anything
    unexpected ends the batch and is left for the caller to diagnose.
    """
    values: list[Any] = []
    last = at
    try:
        while text[at] == "{":
            value, last = _DECODE(text, at)
            values.append(value)
            follows = _BETWEEN(text, last)
            at = follows.end()  # type: ignore[union-attr]  # the pattern matches everywhere
            if comma and not follows[1]:  # type: ignore[index]  # the pattern matches everywhere
                break
    except ValueError, RecursionError, IndexError:
        pass
    return values, last


def is_json(head: bytes) -> bool:
    """Check whether the text starts with a bracket or brace, after any BOM and whitespace."""
    return head.replace(b"\0", b"").lstrip(b"\xef\xbb\xbf\xff\xfe \t\r\n")[:1] in (b"{", b"[")
