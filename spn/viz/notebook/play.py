"""The token game in a notebook."""

from dataclasses import field
from html import escape
from typing import Any

lazy import traitlets
lazy from anywidget import AnyWidget

from spn.core.immutable import immutable
from spn.core.keywords import strict_keywords
from spn.io.loading import ModelSource, load_if_path
from spn.simulation.history import History
from spn.simulation.streams import fresh_seed
from spn.viz.tokengame.frames import View
from spn.viz.tokengame.games import Games
from spn.viz.tokengame.page import asset, describe_game, draw_board
from spn.viz.tokengame.recordings import find_recording
from spn.viz.tokengame.standalone import standalone

HEIGHT = 560  # pixels


@immutable()
class RecordedGame:
    """A standalone token game displayed in an iframe."""

    model: str
    page: str = field(repr=False)

    def _repr_html_(self) -> str:
        return (
            f'<iframe srcdoc="{escape(self.page)}" style="width: 100%; height: {HEIGHT}px; '
            'border: 1px solid #ccc"></iframe>'
        )


@strict_keywords
def play(
    model: ModelSource, *, seed: int | None = None, follow: History | str | None = None
) -> Any:
    """Show the token game of a model in a notebook.

    Parameters
    ----------
    model : Model or path
        Model to play.
    seed : int, optional
        Random seed; by default a fresh one.
    follow : History or str, optional
        A trajectory from :func:`spn.path`, or the name of a property whose counterexample is
        replayed.

    Returns
    -------
    object
        A live widget if anywidget is installed, otherwise a page with a recorded run.

    Raises
    ------
    SpnError
        If the trajectory does not match the model (E0930), or the property is unknown (E0931) or
        has no counterexample (E0932).

    Examples
    --------
    >>> game = spn.play(spn.load("basics/mm1k.spn"), seed=1)
    """
    model = load_if_path(model)
    view = View(model)
    game_seed = fresh_seed() if seed is None else seed
    recording = find_recording(view, follow)
    try:
        base = AnyWidget
    except ImportError:
        return RecordedGame(model.name, standalone(view, game_seed, recording=recording))
    content = {
        "__repr__": lambda _: f"the token game of {model.name}: run this cell to play it",
        "_esm": asset("game.js") + asset("widget.mjs"),
        "_css": asset("game.css"),
        "data": traitlets.Dict().tag(sync=True),
    }
    data = describe_game(view, game_seed, recording) | {"svg": draw_board(model), "embedded": True}
    widget = type("TokenGame", (base,), content)(data=data)
    games = Games(view)
    widget.on_msg(
        lambda _widget, message, _buffers: widget.send(
            {"id": message["id"], "response": games.respond(message["request"])}
        )
    )
    return widget
