"""Token game pages that work without a server."""

from spn.core.errors import require
from spn.viz.html import render_page
from spn.viz.tokengame.frames import View
from spn.viz.tokengame.page import describe_game, draw_board
from spn.viz.tokengame.recordings import Recording, record_run
from spn.viz.tokengame.table import table

FIRINGS = 500  # default length of a recording
MAX_RECORDED = 100_000  # firings; the page holds the marking after each


def standalone(
    view: View, seed: int, *, firings: int | None = None, recording: Recording | None = None
) -> str:
    """Render a page that replays ``recording``, or a new run of ``firings`` firings.

    Nets with at most :data:`spn.viz.tokengame.table.MAX_MARKINGS` markings can also be played
    interactively.
    """
    require((firings or 0) <= MAX_RECORDED, "firings", f"at most {MAX_RECORDED:,}", firings)
    # Draw first, so that oversized nets fail before they are simulated.
    svg = draw_board(view.model)
    run = recording or record_run(view, seed, firings or FIRINGS)
    data = describe_game(view, seed, run) | {"svg": svg, "table": table(view)}
    return render_page("game.html", ["tokengame/page/game"], data=data)
