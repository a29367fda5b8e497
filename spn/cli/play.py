"""The ``spn play`` command."""

from __future__ import annotations

import sys
import webbrowser
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from threading import Thread
from typing import Annotated

from spn.cli.codes import Code
from spn.cli.command import Lossy, ModelCommand, ModelFile, Seed, flag, option
from spn.cli.terminal import echo, print_note
from spn.core.files import write
from spn.simulation.history_reader import read_path
from spn.simulation.streams import fresh_seed
from spn.viz.tokengame.frames import View
from spn.viz.tokengame.games import Games
from spn.viz.tokengame.page import describe_game, page
from spn.viz.tokengame.recordings import MAX_FIRINGS, Recording, counterexample, trajectory
from spn.viz.tokengame.server import GameServer
from spn.viz.tokengame.standalone import standalone


@dataclass(kw_only=True)
class Play(ModelCommand):
    """Play the token game: fire transitions and watch tokens, clocks and estimates.

    Examples:
      spn play net.spn --property deadlock_free
      spn play net.spn --seed 1 -o net.html
    """

    file: ModelFile
    seed: Seed = None
    path: Annotated[
        str | None, option("Replay a run written by `spn simulate --path`.", "FILE")
    ] = None
    property: Annotated[str | None, option("Replay the counterexample to a property.", "NAME")] = (
        None
    )
    port: Annotated[
        int | None, option("Port of the server (default: any free one).", "N", min=1, max=65535)
    ] = None
    no_browser: Annotated[bool, flag("--no-browser", "Only print the address.")] = False
    output: Annotated[
        str | None, option("Write a standalone page with a recorded run.", "FILE", "-o", "--output")
    ] = None
    firings: Annotated[
        int | None, option("Length of the recorded run (default: 500).", "N", min=1)
    ] = None
    lossy: Lossy = False

    def run(self) -> int:
        if self.output:
            self.reject("with -o", "port", "no_browser")
        else:
            self.reject("without -o", "firings")
        view = View(self.load(self.file))
        seed = fresh_seed() if self.seed is None else self.seed
        recording = self._recording(view)
        if self.output:
            write(
                standalone(view, seed, firings=self.firings, recording=recording).encode(),
                self.output,
            )
            echo(f"wrote {self.output}")
            return Code.OK
        html = page({**describe_game(view, seed=seed, recording=recording), "live": True})
        with (
            GameServer(Games(view.model), html, self.port or 0) as server,
            suppress(KeyboardInterrupt),
        ):
            echo(f"serving {view.model.name} at {server.address}")
            sys.stdout.flush()
            print_note("press Ctrl-C to stop")
            if not self.no_browser:  # Some browsers block until they are closed.
                Thread(target=webbrowser.open, args=(server.address,), daemon=True).start()
            server.serve_forever()
        return Code.OK

    def _recording(self, view: View) -> Recording | None:
        if self.property:
            self.reject("with --property", "path")
            return counterexample(view, self.property)
        if self.path:
            history = read_path(view.model, self.path, most=MAX_FIRINGS + 1)
            return trajectory(view, history, f"The trajectory of {Path(self.path).name}.")
        return None
