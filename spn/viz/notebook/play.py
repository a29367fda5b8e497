"""The token game in a notebook."""

from __future__ import annotations

from dataclasses import dataclass, field
from html import escape
from typing import Any

from spn.core.keywords import strict_keywords
from spn.core.model import Model
from spn.simulation.history import History
from spn.simulation.streams import fresh_seed
from spn.viz.tokengame.frames import View
from spn.viz.tokengame.games import Games
from spn.viz.tokengame.page import asset, described
from spn.viz.tokengame.recordings import Recording, counterexample, trajectory
from spn.viz.tokengame.standalone import standalone

HEIGHT = 560  # pixels


@dataclass(frozen=True, slots=True)
class Played:
    """A game that shows itself as a page in the page: a recorded run, which the reader can leave
    where the net is small.
    """

    model: str
    page: str = field(repr=False)

    def _repr_html_(self) -> str:
        return (
            f'<iframe srcdoc="{escape(self.page)}" style="width: 100%; height: {HEIGHT}px; '
            'border: 1px solid #ccc"></iframe>'
        )


@strict_keywords
def play(model: Model, *, seed: int | None = None, follow: History | str | None = None) -> Any:
    """The token game of a model, to be the last line of a notebook's cell.

    Where anywidget is installed it is live: every state comes from the engine in the notebook's
    kernel. Else it is a page with a recorded run. ``follow`` is a trajectory (:func:`spn.path`), or
    the name of a property whose counterexample is shown. The errors are those of
    :mod:`spn.viz.tokengame.recordings`.
    """
    view, chosen = View(model), fresh_seed() if seed is None else seed
    recording = _followed(view, follow)
    try:
        import anywidget
        import traitlets
    except ImportError:
        return Played(model.name, standalone(view, chosen, recording=recording))
    content = {
        "__repr__": lambda _: f"the token game of {model.name}: run this cell to play it",
        "_esm": asset("game.js") + asset("widget.js"),
        "_css": asset("game.css"),
        "data": traitlets.Dict().tag(sync=True),
    }
    data = {**described(view, seed=chosen, recording=recording), "live": True, "embedded": True}
    widget = type("TokenGame", (anywidget.AnyWidget,), content)(data=data)
    games = Games(model)
    widget.on_msg(
        lambda _widget, message, _buffers: widget.send(
            {"id": message["id"], "answer": games.answer(message["request"])}
        )
    )
    return widget


def _followed(view: View, follow: History | str | None) -> Recording | None:
    if isinstance(follow, str):
        return counterexample(view, follow)
    return None if follow is None else trajectory(view, follow)
