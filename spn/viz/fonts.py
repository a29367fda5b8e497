"""Font selection for PNG and PDF output.

System fonts supply characters that matplotlib's default font lacks, such as CJK scripts.
"""

import logging
from collections.abc import Iterable
from functools import cache
from typing import Final

lazy from matplotlib.font_manager import FontEntry, FontProperties, findfont, fontManager
lazy from matplotlib.ft2font import FT2Font

FONT: Final = "DejaVu Sans"
# Name prefix of fonts that contain only placeholder glyphs.
NO_FONT: Final = "Last Resort"


def families(texts: Iterable[str]) -> tuple[str, ...]:
    """Return the font families needed for the texts, starting with the default."""
    return (FONT, *_fallback_fonts(frozenset("".join(texts)))[0])


def missing_glyphs(texts: Iterable[str]) -> str:
    """Return the characters that no installed font provides."""
    return "".join(sorted(_fallback_fonts(frozenset("".join(texts)))[1]))


@cache
def _fallback_fonts(characters: frozenset[str]) -> tuple[tuple[str, ...], frozenset[str]]:
    """Select fallback fonts greedily; return them and the characters still missing."""
    missing = frozenset(filter(str.isprintable, characters)) - _character_set(FONT)
    fallbacks: list[str] = []
    upright = sorted({f.name for f in fontManager.ttflist if _is_regular(f)})
    while missing and upright:
        best = max(upright, key=lambda name: len(missing & _character_set(name)))
        if not missing & _character_set(best):
            break
        fallbacks.append(best)
        missing -= _character_set(best)
    return tuple(fallbacks), missing


def _is_regular(font: FontEntry) -> bool:
    """Check that a font is upright, of normal weight and not a placeholder font."""
    return (
        font.style == "normal"
        and font.weight in (400, "normal", "regular")
        and not font.name.startswith(NO_FONT)
    )


@cache
def _character_set(name: str) -> frozenset[str]:
    """Return the characters that a font covers."""
    log = logging.getLogger("matplotlib.font_manager")
    level = log.level
    log.setLevel(logging.ERROR)
    try:
        return frozenset(map(chr, FT2Font(findfont(FontProperties(family=[name]))).get_charmap()))
    except OSError, RuntimeError, ValueError:
        return frozenset()  # stale entry in the font cache
    finally:
        log.setLevel(level)
