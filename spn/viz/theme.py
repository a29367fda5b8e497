"""The colours of drawings, by what they are for. Hues are Okabe and Ito's, told apart by every kind
of colour vision; no meaning rests on a colour alone.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from spn.core.errors import ModelError, closest_match, make_error


@dataclass(frozen=True, slots=True)
class Theme:
    """``colours`` of all roles; ``tokens`` and ``use`` are the scales of heat maps, from 0 to 1."""

    name: str
    colours: Mapping[str, str]
    tokens: tuple[str, str, str]
    use: tuple[str, str, str]

    def colour(self, role: str) -> str:
        """The colour of a role such as ``ink``, or of a value on a scale: ``tokens:0.25``."""
        scale, _, value = role.partition(":")
        return (
            _mixed(self.tokens if scale == "tokens" else self.use, float(value))
            if value
            else self.colours[role]
        )


LIGHT: Final = Theme(
    "light",
    {
        "paper": "#ffffff",
        "ink": "#000000",
        "note": "#404040",
        "exponential": "#ffffff",
        "general": "#b8b8b8",
        "transfer": "#a6d0ee",
        "plate": "#8a8a8a",
        "component": "#f3f3f3",
        "component_edge": "#c4c4c4",
        "link": "#0072b2",
        "link_ground": "#f2f8fc",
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
        "transfer": "#2f6f9c",
        "plate": "#8a909a",
        "component": "#1e2229",
        "component_edge": "#454b55",
        "link": "#6cbdf0",
        "link_ground": "#172430",
    },
    tokens=("#221f1a", "#74460f", "#c45a00"),
    use=("#172a26", "#00755a", "#5fe0b8"),
)
NAMES: Final = ("light", "dark", "auto")


def theme_named(name: str) -> Theme:
    """The theme of that name; ``auto`` is the light one, which an SVG then lets the viewer change.
    E0925 for any other name.
    """
    if name in NAMES:
        return DARK if name == "dark" else LIGHT
    near = closest_match(name, NAMES)
    help = (f"did you mean {near}? " if near else "") + f"themes: {', '.join(NAMES)}"
    raise make_error(ModelError, "E0925", f"there is no theme {name!r}", help=help)


def _mixed(scale: tuple[str, str, str], value: float) -> str:
    """The colour at a value from 0 to 1, between the three of a scale."""
    value = min(max(value, 0.0), 1.0) * 2
    a, b, by = (scale[0], scale[1], value) if value < 1 else (scale[1], scale[2], value - 1)
    parts = (
        round(int(a[k : k + 2], 16) * (1 - by) + int(b[k : k + 2], 16) * by) for k in (1, 3, 5)
    )
    return "#" + "".join(f"{p:02x}" for p in parts)
