"""``spn play``: the token game in the browser, or as a page to pass on."""

from __future__ import annotations

import argparse
import webbrowser
from pathlib import Path
from threading import Thread

from spn.cli.codes import Code
from spn.cli.output import loaded
from spn.cli.sampling import forbid
from spn.cli.terminal import note, say
from spn.core.files import write
from spn.simulation.history_reader import read_path
from spn.simulation.streams import fresh_seed
from spn.viz.tokengame.frames import View
from spn.viz.tokengame.games import Games
from spn.viz.tokengame.page import described, page
from spn.viz.tokengame.recordings import MOST, Recording, counterexample, trajectory
from spn.viz.tokengame.server import GameServer
from spn.viz.tokengame.standalone import standalone


def run(arguments: argparse.Namespace) -> int:
    """Serve the game until Ctrl-C, or write it into a file."""
    if arguments.output:
        forbid(
            arguments,
            ("port", "no_browser"),
            "a page that is written to a file",
            "leave it out, or -o",
        )
    else:
        forbid(
            arguments,
            ("firings",),
            "a live game, which goes on as long as you like",
            "leave it out, or write a page with -o",
        )
    model = loaded(arguments)
    view = View(model)
    seed = fresh_seed() if arguments.seed is None else arguments.seed
    recording = _followed(view, arguments)
    if arguments.output:
        write(
            standalone(view, seed, firings=arguments.firings, recording=recording).encode(),
            arguments.output,
        )
        say(f"wrote {arguments.output}")
        return Code.OK
    server = GameServer(
        Games(model),
        page({**described(view, seed=seed, recording=recording), "live": True}),
        arguments.port or 0,
    )
    with server:
        say(f"{model.name} is played at {server.address}")
        note("Ctrl-C ends it")
        if not arguments.no_browser:
            # some browsers return only when they end
            Thread(target=webbrowser.open, args=(server.address,), daemon=True).start()
        try:
            server.serve_forever()
        except KeyboardInterrupt:
            say()
    return Code.OK


def _followed(view: View, arguments: argparse.Namespace) -> Recording | None:
    """The run to be followed, if one was named."""
    if arguments.property is not None:
        return counterexample(view, arguments.property)
    if arguments.path is None:
        return None
    return trajectory(
        view,
        read_path(view.model, arguments.path, most=MOST + 1),
        f"The trajectory of {Path(arguments.path).name}.",
    )
