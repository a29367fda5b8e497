"""The ``spn play`` command."""

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

from spn.cli.codes import Code
from spn.cli.command import Force, Lossy, ModelCommand, ModelFile, Seed, option
from spn.cli.inputs import model_file
from spn.cli.terminal import echo, print_diagnostics
from spn.cli.watch import PAGE_SEED, PageCommand
from spn.core.output_kinds import OutputKind
from spn.core.outputs import write
from spn.simulation.streams import fresh_seed
lazy from spn.viz.tokengame.frames import View
lazy from spn.viz.tokengame.recordings import find_recording
lazy from spn.viz.tokengame.standalone import standalone


@dataclass(kw_only=True)
class Play(ModelCommand, PageCommand):
    """Play the token game: fire transitions and watch tokens, clocks and estimates.

    Without -o, this opens the page of `spn watch` with the game in its diagram, and the
    default seed is 1.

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
    force: Force = False
    firings: Annotated[
        int | None, option("Length of the recorded run (default: 500).", "N", least=1)
    ] = None
    lossy: Lossy = False

    def output_kind(self, path: Path) -> OutputKind | None:
        return OutputKind.PAGE

    def run(self) -> int:
        if self.property:
            self.reject("with --property", "path")
        follow = Path(self.path) if self.path else self.property
        if not self.output:
            self.reject("without -o", "firings")
            settings = self.overrides(model_file(self.file))
            seed = PAGE_SEED if self.seed is None else self.seed
            return self.serve([self.file], settings, seed, self.lossy, game=(0, follow))

        self.reject("with -o", "port", "no_browser")
        view = View(self.load(self.file))
        seed = fresh_seed() if self.seed is None else self.seed
        page = standalone(view, seed, firings=self.firings, recording=find_recording(view, follow))
        print_diagnostics(*view.questions)
        write(page.encode(), self.output)
        echo(f"wrote {self.output}")
        return Code.OK
