"""The ``spn states`` command."""

from __future__ import annotations

from dataclasses import dataclass
from itertools import islice
from typing import Annotated

from spn.cli.codes import Code
from spn.cli.command import Json, Lossy, ModelCommand, ModelFile, option
from spn.cli.draw import Theme
from spn.cli.terminal import print_blocks, print_json, print_note, status
from spn.core.formatting import label_note


@dataclass(kw_only=True)
class CountStates(ModelCommand):
    """Count the reachable markings, and find dead markings, recurrent classes and place bounds.

    Examples:
      spn states net.spn -p workers=3 --list 20
    """

    file: ModelFile
    listed: Annotated[
        int | None, option("Also list the first N markings.", "N", "--list", min=0)
    ] = None
    max_states: Annotated[
        int | None, option("Limit on markings (default: 20 million).", "N", min=1)
    ] = None
    draw: Annotated[str | None, option("Also draw the reachability graph.", "FILE")] = None
    theme: Theme = "light"
    json: Json = False
    lossy: Lossy = False

    def run(self) -> int:
        from spn.statespace.states import states, states_headline, states_notes
        from spn.statespace.summary_format import markings_grid, never_left_grid
        from spn.viz.diagram.draw import choose_format, draw

        if self.draw:
            choose_format(self.draw)
        else:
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
            tables = [never_left_grid(summary), summary.to_table()]
            if self.listed:
                tables.append(markings_grid(summary, self.listed))
            notes = map(label_note, states_notes(summary, self.listed))
            print_blocks([states_headline(summary), *(t for t in tables if t.rows), *notes])
        if self.draw:
            draw(summary, self.draw, theme=self.theme)
            print_note(f"wrote {self.draw}")
        return Code.OK
