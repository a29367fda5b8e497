"""Which options have an effect in which mode of a command, checked before any work is done.

A condition is the destination of an option that was typed (``cdf``), or ``name=a|b`` for the
current value of one. Conditions in one string are alternatives. tests/cli/test_option_audit.py
fails for any option that a mode neither reads nor rejects.
"""

from __future__ import annotations

import argparse
from typing import Final

from spn.core.errors import AnalysisError, make_error

_SIMULATING: Final = "method=auto|simulate"
_PAIRED: Final = "difference crossing best"

# command: {options: conditions, one of which must hold}
REQUIRES: Final = {
    "states": {"theme": "draw"},
    "draw": {"method": "results"},
    "fit": {"criterion": "family=auto|hypoexp|coxian|ph|hyper_erlang|mix_lognormal"},
    "compare": {
        "seed precision": _SIMULATING,
        "confidence": f"{_SIMULATING} uncertainty",
        "warmup": "horizon",
        "indifference": "best",
    },
    "test": {"seed": _SIMULATING},
    "format": {"params": "unroll"},
}

# command: {options: conditions, none of which may hold}
EXCLUDES: Final = {
    "check": {"files parameter params": "explain"},
    "solve": {"solver lump phases order accuracy": "cdf", "verify": "horizon"},
    "simulate": {"timeline step": "uncertainty", "output": "path timeline"},
    "compare": {"precision": _PAIRED, "efficiency": f"{_PAIRED} study"},
    "structure": {"all": "json"},
    "test": {"verbose": "json"},
    "format": {"stdout": "check"},
}


def check_modes(arguments: argparse.Namespace) -> None:
    """Raise AnalysisError E0705 for an option that would have no effect."""
    for rules, required in ((REQUIRES, True), (EXCLUDES, False)):
        for names, conditions in rules.get(arguments.command, {}).items():
            typed = [arguments.typed[name] for name in names.split() if name in arguments.typed]
            active = [c for c in conditions.split() if _holds(c, arguments)]
            if typed and bool(active) != required:
                flags = " or ".join(
                    f"--{c.replace('=', ' ')}" for c in active or conditions.split()
                )
                message = f"{typed[0]} has no effect {'without' if required else 'with'} {flags}"
                raise make_error(AnalysisError, "E0705", message, help=f"leave out {typed[0]}")


def _holds(condition: str, arguments: argparse.Namespace) -> bool:
    name, _, values = condition.partition("=")
    if name == "study":  # other options imply it
        from spn.cli.study import wanted

        return wanted(arguments)
    return getattr(arguments, name) in values.split("|") if values else name in arguments.typed
