"""Text measurement that is independent of the installed fonts.

Widths are those of Helvetica, Arial and Liberation Sans, plus a margin for wider fonts.
"""

import unicodedata
from typing import Final

FAMILY: Final = "Helvetica, Arial, 'Liberation Sans', sans-serif"
LINE_HEIGHT: Final = 1.2  # line height relative to the font size
WIDTH_MARGIN: Final = 1.04

# Adobe Helvetica glyph widths in 1/1000 em, from space to tilde.
_ASCII: Final = (
    278, 278, 355, 556, 556, 889, 667, 191, 333, 333, 389, 584, 278, 333, 278, 278,
    556, 556, 556, 556, 556, 556, 556, 556, 556, 556, 278, 278, 584, 584, 584, 556,
    1015, 667, 667, 722, 722, 667, 611, 778, 722, 278, 500, 667, 556, 833, 722, 778,
    667, 778, 722, 667, 611, 722, 667, 944, 667, 667, 611, 278, 278, 278, 469, 556,
    333, 556, 556, 500, 556, 556, 278, 556, 556, 222, 222, 500, 222, 833, 556, 556,
    556, 556, 333, 500, 278, 556, 500, 722, 500, 500, 500, 334, 260, 334, 584,
)  # fmt: skip
_OTHER: Final = {
    "×": 584,
    "−": 584,
    "≠": 549,
    "≤": 549,
    "≥": 549,
    "∞": 713,
    "…": 1000,
    "→": 1000,
    "·": 278,
}
_WIDE: Final = 1000


def text_width(text: str, size: float) -> float:
    """Return the width of a line, including the margin, in the unit of ``size``."""
    return WIDTH_MARGIN * size * sum(map(_glyph_width, text)) / 1000


def _glyph_width(character: str) -> int:
    code = ord(character) - 32
    if 0 <= code < len(_ASCII):
        return _ASCII[code]
    if character in _OTHER:
        return _OTHER[character]
    if unicodedata.combining(character):
        return 0
    return _WIDE if unicodedata.east_asian_width(character) in "WF" else 667
