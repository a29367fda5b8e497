"""The data from which the script ``page/game.js`` shows a token game."""

from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

from spn.core.errors import render
from spn.core.formatting import with_unit
from spn.core.model import Model
from spn.core.net.model import Timed
from spn.viz.diagram.arms import index_statements, name_firing
from spn.viz.diagram.draw import draw
from spn.viz.diagram.labels import UNITLESS, WITH_UNITS
from spn.viz.diagram.model import label_transition
from spn.viz.tokengame.frames import View
from spn.viz.tokengame.recordings import Recording

_FOLDER = Path(__file__).parent / "page"


def asset(name: str) -> str:
    """Read a bundled script or style sheet."""
    return (_FOLDER / name).read_text(encoding="utf-8")


def describe_game(view: View, seed: int, recording: Recording | None) -> dict[str, Any]:
    """Collect the labels and the optional recording as JSON-compatible data."""
    model = view.model
    net = view.net
    units = UNITLESS if model.unitless else WITH_UNITS
    return {
        "name": model.name,
        "seed": seed,
        "unitless": model.unitless,
        "places": [{"name": p.name, "doc": p.doc, "initial": p.initial} for p in net.places],
        "transitions": [
            {
                "name": name_firing(net, t.name),
                "node": index_statements(net).get(t.name, t.name),
                "timed": isinstance(t, Timed),
                "text": "; ".join((*label_transition(net, t, units), *filter(None, [t.doc]))),
            }
            for t in net.transitions
        ],
        "measures": [
            {"name": m.name, "unit": with_unit("", m.unit).strip(), "doc": m.doc}
            for m in view.measures
        ],
        "questions": [render(replace(question, span=None)) for question in view.questions],
        "recording": recording and asdict(recording),
    }


def draw_board(model: Model) -> str:
    """Draw the unfolded net without tokens, which the script adds."""
    empty = replace(model.net, places=tuple(replace(p, initial=0) for p in model.net.places))
    return draw(replace(model, net=empty), theme="auto", unfold=True).svg("net-")
