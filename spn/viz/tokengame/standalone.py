"""The game as a page that needs no server: a recorded run, and the table of markings where the net
is small.
"""

from __future__ import annotations

from spn.viz.tokengame.frames import View
from spn.viz.tokengame.page import described, page, told
from spn.viz.tokengame.recordings import Recording, played
from spn.viz.tokengame.table import table

FIRINGS = 500  # recorded where nobody says how many


def standalone(
    view: View, seed: int, *, firings: int | None = None, recording: Recording | None = None
) -> str:
    """The page. It follows ``recording``, or else a run of so many firings; from any marking of it
    the reader can play on where the net has at most as many markings as
    :data:`spn.viz.tokengame.table.MOST`.
    """
    # first of all, since nets that are too large to draw are refused
    about = described(view, seed=seed)
    followed = recording or played(view, seed, FIRINGS if firings is None else firings)
    return page({**about, "recording": told(followed), "table": table(view)})
