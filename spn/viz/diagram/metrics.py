"""How wide texts are, without asking for a font: the widths of Helvetica, which Arial and
Liberation Sans share.

So a layout depends on no font of the machine. Other fonts are at most a little wider, for which
labels keep some room.
"""

from __future__ import annotations

import unicodedata
from typing import Final

FAMILY: Final = "Helvetica, Arial, 'Liberation Sans', sans-serif"
LINE: Final = 1.2  # height of a line, in sizes of the font
ROOM: Final = 1.04

# Adobe's font metrics of Helvetica, thousandths of the size, from the blank to the tilde.
_ASCII: Final = (
    *(
        278,
        278,
        355,
        556,
        556,
        889,
        667,
        191,
        333,
        333,
        389,
        584,
        278,
        333,
        278,
        278,
        556,
        556,
        556,
        556,
        556,
        556,
        556,
        556,
    ),
    *(
        556,
        556,
        278,
        278,
        584,
        584,
        584,
        556,
        1015,
        667,
        667,
        722,
        722,
        667,
        611,
        778,
        722,
        278,
        500,
        667,
        556,
        833,
        722,
        778,
    ),
    *(
        667,
        778,
        722,
        667,
        611,
        722,
        667,
        944,
        667,
        667,
        611,
        278,
        278,
        278,
        469,
        556,
        333,
        556,
        556,
        500,
        556,
        556,
        278,
        556,
    ),
    *(
        556,
        222,
        222,
        500,
        222,
        833,
        556,
        556,
        556,
        556,
        333,
        500,
        278,
        556,
        500,
        722,
        500,
        500,
        500,
        334,
        260,
        334,
        584,
    ),
)
_OTHER: Final = {"×": 584, "−": 584, "≠": 549, "∞": 713, "…": 1000, "·": 278}
_WIDE: Final = 1000


def width(text: str, size: float) -> float:
    """The width of a line of text, in the unit of ``size``, with some room for fonts that are
    wider.
    """
    return ROOM * size * sum(map(_glyph, text)) / 1000


def _glyph(character: str) -> int:
    code = ord(character) - 32
    if 0 <= code < len(_ASCII):
        return _ASCII[code]
    if character in _OTHER:
        return _OTHER[character]
    if unicodedata.combining(character):
        return 0
    return _WIDE if unicodedata.east_asian_width(character) in "WF" else 667
