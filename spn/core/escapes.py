"""Escaping of users' text, so that spreadsheets and terminals do not interpret it."""

import re

# Leading apostrophes are part of the pattern, so that the escape can be undone without ambiguity.
_FORMULA = re.compile(r"'*\s*[-+=@＋－＝＠]")
_NUMBER = re.compile(r"[-+](\d+\.?\d*([eE][-+]?\d+)?|inf)")
# C0 and C1 controls other than tabs and line feeds, and those that reverse the direction of text.
CONTROLS = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]")


def escape_cell[T](value: T) -> T | str:
    """Prefix an apostrophe to a string that a spreadsheet would read as a formula."""
    if isinstance(value, str) and _FORMULA.match(value) and not _NUMBER.fullmatch(value):
        return f"'{value}"
    return value


def unescape_cell(text: str) -> str:
    """Undo :func:`escape_cell`."""
    return text[1:] if text.startswith("'") and _FORMULA.match(text) else text


def show_controls(text: str) -> str:
    """Replace each control character by one visible character, such as ␛, so columns stay aligned."""
    return CONTROLS.sub(lambda c: chr(0x2400 + ord(c[0])) if c[0] < " " else "\ufffd", text)


def show_on_one_line(text: str) -> str:
    """Replace control characters as :func:`show_controls` does, and also tabs and line feeds."""
    return text if text.isprintable() else show_controls(text).replace("\n", "␊").replace("\t", "␉")
