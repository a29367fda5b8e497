"""Diagram colours by role, based on the colour-blind-safe Okabe-Ito palette.

Colour is never the only carrier of meaning.
"""

from collections.abc import Mapping
from typing import Final

from spn.core.errors import ModelError, make_error, suggest
from spn.core.immutable import immutable


@immutable()
class Theme:
    """Colours by role, and heat map scales for mean ``tokens`` and utilisation (``use``)."""

    name: str
    colours: Mapping[str, str]
    tokens: tuple[str, str, str]
    use: tuple[str, str, str]

    def colour(self, role: str) -> str:
        """Resolve a role such as ``ink``, or a scale value such as ``tokens:0.25``."""
        scale, _, value = role.partition(":")
        if not value:
            return self.colours[role]
        return _interpolate(self.tokens if scale == "tokens" else self.use, float(value))


LIGHT: Final = Theme(
    "light",
    {
        "paper": "#ffffff",
        "ink": "#000000",
        "note": "#404040",
        "exponential": "#ffffff",
        "general": "#b8b8b8",
        "box": "#e2e2e2",
        "added": "#b84c00",
        "transfer": "#a6d0ee",
        "plate": "#8a8a8a",
        "component": "#f3f3f3",
        "component_edge": "#c4c4c4",
        "link": "#0072b2",
        "link_ground": "#f2f8fc",
        "timer0": "#c2338f",
        "timer1": "#1f8fe0",
        "timer2": "#a67c00",
        "timer3": "#7a4fd6",
    },
    tokens=("#fff9ea", "#f7bd52", "#d55e00"),
    use=("#eef7f4", "#5cc0a0", "#00694b"),
)
DARK: Final = Theme(
    "dark",
    {
        "paper": "#14171c",
        "ink": "#f0f0f0",
        "note": "#c0c4ca",
        "exponential": "#14171c",
        "general": "#777d87",
        "box": "#3d434c",
        "added": "#f5a04a",
        "transfer": "#2f6f9c",
        "plate": "#8a909a",
        "component": "#1e2229",
        "component_edge": "#454b55",
        "link": "#6cbdf0",
        "link_ground": "#172430",
        "timer0": "#f07cc4",
        "timer1": "#56b4e9",
        "timer2": "#d9b526",
        "timer3": "#ab8cf5",
    },
    tokens=("#221f1a", "#74460f", "#c45a00"),
    use=("#172a26", "#00755a", "#5fe0b8"),
)
TIMER_COLOURS: Final = 4  # the roles timer0, timer1, …
NAMES: Final = ("light", "dark", "auto")


def theme_named(name: str) -> Theme:
    """Look up a theme, treating "auto" as light. Raise ModelError (E0925) if unknown."""
    if name in NAMES:
        return DARK if name == "dark" else LIGHT
    raise make_error(ModelError, "E0925", f"there is no theme {name!r}", help=suggest(name, NAMES))


def _interpolate(scale: tuple[str, str, str], value: float) -> str:
    """Interpolate a three-colour scale at a value in [0, 1]."""
    value = min(max(value, 0.0), 1.0) * 2
    a, b, by = (scale[0], scale[1], value) if value < 1 else (scale[1], scale[2], value - 1)
    parts = (
        round(int(a[k : k + 2], 16) * (1 - by) + int(b[k : k + 2], 16) * by) for k in (1, 3, 5)
    )
    return "#" + "".join(f"{p:02x}" for p in parts)
