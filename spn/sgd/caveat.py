"""Warnings about a prediction that can be ranked."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Self

UNKNOWN_EFFECT = 0.1  # the rank of a warning whose effect cannot be estimated


class Caveat(str):
    """A warning's message, with its code and the fraction of the step time that is at stake."""

    code: str
    effect: float | None

    def __new__(cls, message: str, code: str = "W0800", effect: float | None = None) -> Self:
        """Attach a code and an effect, if known, to a message."""
        caveat = super().__new__(cls, message)
        caveat.code = code
        caveat.effect = None if effect is None else float(effect)
        return caveat

    @property
    def weight(self) -> float:
        """The effect by which the warning is ranked."""
        return UNKNOWN_EFFECT if self.effect is None else self.effect

    def headline(self) -> str:
        """Format the code, the message and the effect."""
        text = self if self.startswith("warning[") else f"warning[{self.code}]: {self}"
        return f"{text} (effect: about {100 * self.effect:.0f} %)" if self.effect else text


def rank_caveats(messages: Iterable[str]) -> list[Caveat]:
    """Return each warning once, the one with the largest effect first."""
    caveats = []
    for message in dict.fromkeys(messages):
        if isinstance(message, Caveat):
            caveats.append(message)
        elif labelled := re.match(r"warning\[(\w+)\]", message):
            caveats.append(Caveat(message, labelled[1]))
        else:
            caveats.append(Caveat(message))
    return sorted(caveats, key=lambda caveat: -caveat.weight)
