"""The ``spn states`` command."""

from dataclasses import dataclass, replace
from itertools import islice
from pathlib import Path
from typing import Annotated

from spn.cli.codes import Code, exit_code
from spn.cli.command import (
    Force,
    Json,
    Lossy,
    MaxSeconds,
    Method,
    ModelCommand,
    ModelFile,
    Seed,
    Verbose,
    flag,
    option,
)
from spn.cli.draw import Theme
from spn.cli.inputs import parse_fraction
from spn.cli.terminal import print_blocks, print_json, print_note, status
from spn.core.note import Note
from spn.core.output_kinds import OutputKind
lazy from spn.experiments.stationary import stationary
lazy from spn.statespace.states import states, states_headline, states_notes
lazy from spn.statespace.summary_format import markings_grid, never_left_grid
lazy from spn.viz.diagram.draw import choose_format, draw

MAX_PLACES = 10  # that are printed by default
MOST_PROBABLE = 20  # markings that are printed by default


@dataclass(kw_only=True)
class CountStates(ModelCommand):
    """Count the reachable markings, and find dead markings, recurrent classes and place bounds.

    With --probabilities, list the long-run probability of each marking instead, exactly if
    possible. The text shows the 20 most probable markings, or as many as --list says.

    Examples:
      spn states net.spn -p workers=3 --list 20
      spn states net.spn --probabilities
    """

    file: ModelFile
    listed: Annotated[
        int | None, option("Also list the first N markings.", "N", "--list", least=0)
    ] = None
    probabilities: Annotated[
        bool, flag("--probabilities", "List the stationary probability of each marking.")
    ] = False
    method: Method = "auto"
    seed: Seed = None
    precision: Annotated[
        float | None,
        option(
            "Half-width of simulated probabilities (default: 0.005).", "W", parser=parse_fraction
        ),
    ] = None
    max_seconds: MaxSeconds = None
    max_states: Annotated[
        int | None, option("Limit on markings (default: 20 million).", "N", least=1)
    ] = None
    draw: Annotated[str | None, option("Also draw the reachability graph.", "FILE")] = None
    force: Force = False
    theme: Theme = "light"
    json: Json = False
    verbose: Verbose = False
    lossy: Lossy = False

    def output_kind(self, path: Path) -> OutputKind | None:
        choose_format(path)
        return OutputKind.PICTURE

    def time_limit(self) -> float | None:
        return self.max_seconds

    def run(self) -> int:
        if self.json:
            self.reject("with --json", "verbose")
        if self.probabilities:
            self.reject("with --probabilities", "draw", "theme", "verbose")
            return self._list_probabilities()
        self.reject("without --probabilities", "method", "seed", "precision", "max_seconds")
        return self._summarise()

    def _list_probabilities(self) -> int:
        if self.method not in ("auto", "simulate"):
            self.reject(f"with --method {self.method}", "precision")
        top = self.listed
        if top is None and not self.json:
            top = MOST_PROBABLE
        options = self.values("method", "seed", "precision", "max_seconds", "max_states")
        with status.stage("computing probabilities"):
            table = stationary(self.load(self.file), top=top, **options)
        status.finishing = True
        if self.json:
            print_json(table.to_dict())
        else:
            # A marking can be wider than the terminal, so it must follow its probability.
            grid = table.to_table()
            columns = (*grid.columns[1:], grid.columns[0])
            rows = tuple((*cells, marking) for marking, *cells in grid.rows)
            short_forms = {grid: replace(grid, columns=columns, rows=rows)}
            print_blocks(table.abridge(short_forms | dict.fromkeys(self._printed, "")).blocks())
        return exit_code(converged=table.converged, interrupted=table.interrupted)

    def _summarise(self) -> int:
        if not self.draw:
            self.reject("without --draw", "theme")
        with status.stage("exploring markings"):
            summary = states(self.load(self.file), max_states=self.max_states)
        if self.json:
            listing = (
                {}
                if self.listed is None
                else {"list": list(islice(summary.markings(), self.listed))}
            )
            print_json(summary.to_dict() | listing)
        else:
            places = summary.to_table()
            if len(places.rows) > MAX_PLACES and not self.verbose:
                places = replace(
                    places.head(MAX_PLACES), title="tokens per place (--verbose lists all)"
                )
            tables = [places]
            if self.verbose or not summary.live or summary.recurrent > 1:
                tables.insert(0, never_left_grid(summary))
            if self.listed:
                tables.append(markings_grid(summary, self.listed))
            notes = map(Note, states_notes(summary, self.listed))
            print_blocks([states_headline(summary), *(t for t in tables if t.rows), *notes])
        if self.draw:
            draw(summary, self.draw, theme=self.theme)
            print_note(f"wrote {self.draw}")
        return Code.OK
