"""Fonts for pictures in points and PDF: the one that matplotlib brings, and for characters that it
lacks (Chinese, Japanese, Korean and others) one of this machine that has them. An SVG leaves fonts
to its viewer.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable
from functools import cache
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from matplotlib.font_manager import FontEntry

FONT: Final = "DejaVu Sans"
# how the names begin of fonts that have a sign for every character, which says that there is none
NO_FONT: Final = "Last Resort"


def families(texts: Iterable[str]) -> tuple[str, ...]:
    """The fonts that the texts need, the usual one first."""
    return (FONT, *_others(frozenset("".join(texts)) - _known(FONT))[0])


def lacking(texts: Iterable[str]) -> str:
    """The characters that no font on this machine has, and that become boxes."""
    return "".join(sorted(_others(frozenset("".join(texts)) - _known(FONT))[1]))


@cache
def _others(missing: frozenset[str]) -> tuple[tuple[str, ...], frozenset[str]]:
    """Fonts for characters that the usual one lacks, and what none has: at every turn the font that
    has most of what is left.
    """
    from matplotlib.font_manager import fontManager

    missing = frozenset(c for c in missing if c.isprintable())
    found: list[str] = []
    upright = sorted({f.name for f in fontManager.ttflist if _plain(f)})
    while missing and upright:
        best = max(upright, key=lambda name: len(missing & _known(name)))
        if not missing & _known(best):
            break
        found.append(best)
        missing -= _known(best)
    return tuple(found), missing


def _plain(font: FontEntry) -> bool:
    """Whether a font is upright, neither bold nor light, and has letters of its own."""
    return (
        font.style == "normal"
        and font.weight in (400, "normal", "regular")
        and not font.name.startswith(NO_FONT)
    )


@cache
def _known(name: str) -> frozenset[str]:
    """The characters that a font has."""
    from matplotlib.font_manager import FontProperties, findfont
    from matplotlib.ft2font import FT2Font

    log = logging.getLogger("matplotlib.font_manager")
    level = log.level
    log.setLevel(logging.ERROR)
    try:
        return frozenset(map(chr, FT2Font(findfont(FontProperties(family=[name]))).get_charmap()))
    except (OSError, RuntimeError, ValueError):
        return frozenset()  # a file that is no font any more
    finally:
        log.setLevel(level)
