"""The ``spn play`` command."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

from spn.cli.codes import Code
from spn.cli.command import Lossy, ModelCommand, ModelFile, Seed, option
from spn.cli.serving import PageCommand
from spn.cli.terminal import echo
from spn.core.files import write
from spn.simulation.history_reader import read_path
from spn.simulation.streams import fresh_seed
from spn.viz.tokengame.frames import View
from spn.viz.tokengame.games import Games
from spn.viz.tokengame.page import describe_game, page
from spn.viz.tokengame.recordings import MAX_FIRINGS, Recording, counterexample, trajectory
from spn.viz.tokengame.standalone import standalone


@dataclass(kw_only=True)
class Play(ModelCommand, PageCommand):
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
        return self.serve(view.model.name, html, {"play": Games(view.model).respond})

    def _recording(self, view: View) -> Recording | None:
        if self.property:
            self.reject("with --property", "path")
            return counterexample(view, self.property)
        if self.path:
            history = read_path(view.model, self.path, most=MAX_FIRINGS + 1)
            return trajectory(view, history, f"The trajectory of {Path(self.path).name}.")
        return None
