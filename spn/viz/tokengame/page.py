"""The page on which the token game is played: one HTML text with the net's picture, its names, the
script and, where it has no server, what it needs to be played without.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

from spn.core.model import Model
from spn.core.net.model import Timed
from spn.core.result_format import unit_text
from spn.viz.diagram.draw import draw
from spn.viz.diagram.labels import UNITLESS, WITH_UNITS, transition_lines
from spn.viz.html import render_template
from spn.viz.tokengame.frames import View
from spn.viz.tokengame.recordings import Recording

_FOLDER = Path(__file__).parent / "page"


def asset(name: str) -> str:
    """The text of the script (``game.js``) or of the style (``game.css``)."""
    return (_FOLDER / name).read_text(encoding="utf-8")


def described(
    view: View, *, seed: int | None = None, recording: Recording | None = None
) -> dict[str, Any]:
    """What the script must know of a model, in JSON's terms: its picture without tokens, names,
    texts, and a run to follow, if any.
    """
    model = view.model
    units = UNITLESS if model.unitless else WITH_UNITS
    return {
        "name": model.name,
        "seed": seed,
        "places": [{"name": p.name, "doc": p.doc} for p in view.net.places],
        "transitions": [
            {
                "name": t.name,
                "timed": isinstance(t, Timed),
                "text": "; ".join((*transition_lines(t, units), *filter(None, [t.doc]))),
            }
            for t in view.net.transitions
        ],
        "measures": [
            {"name": m.name, "unit": unit_text(m.unit), "doc": m.doc} for m in view.measures
        ],
        "svg": _picture(model),
        "recording": None if recording is None else told(recording),
    }


def told(recording: Recording) -> dict[str, Any]:
    """A run to follow, in JSON's terms."""
    return {"title": recording.title, "ending": recording.ending, "frames": recording.frames}


def _picture(model: Model) -> str:
    """The diagram with every replica, its places empty: the script puts the tokens there."""
    empty = replace(model.net, places=tuple(replace(p, initial=0) for p in model.net.places))
    return draw(replace(model, net=empty), theme="auto", unfold=True).svg("net-")


def page(data: dict[str, Any]) -> str:
    """The whole page. ``data`` is what :func:`described` gives, with ``live`` where a server
    answers it, or ``table``.
    """
    return render_template("game.html", data=data, style=asset("game.css"), script=asset("game.js"))
