"""``spn states``: the reachable markings of a model, counted."""

from __future__ import annotations

import argparse
from itertools import islice
from typing import TYPE_CHECKING

from spn.cli.codes import Code
from spn.cli.output import loaded, print_json
from spn.cli.terminal import Progress, note, prose, say, show
from spn.core.files import writable, write
from spn.statespace.states import states_headline, states_notes
from spn.statespace.summary_format import (
    bounds_grid,
    markings_grid,
    never_left_grid,
)
from spn.viz.diagram.draw import chosen_format, draw

if TYPE_CHECKING:
    from spn.statespace.states import States


def run(arguments: argparse.Namespace) -> int:
    """Explore the model's markings and print what there is to say of them."""
    from spn.statespace.states import states

    model = loaded(arguments)
    if arguments.draw is not None:
        form = chosen_format(arguments.draw)
        writable(arguments.draw)
    with Progress():
        found = states(model, max_states=arguments.max_states)
    if arguments.json:
        data = found.to_dict()
        if arguments.list is not None:
            data["list"] = list(islice(found.markings(), arguments.list))
        print_json(data)
    else:
        _print(found, arguments.list)
    if arguments.draw is not None:
        write(draw(found, theme=arguments.theme).render(form), arguments.draw)
        note(f"wrote {arguments.draw}")
    return Code.OK


def _print(found: States, listed: int | None) -> None:
    prose(states_headline(found))
    for grid in (never_left_grid(found), bounds_grid(found)):
        if grid.rows:
            say()
            show(grid)
    if listed is not None:
        say()
        show(markings_grid(found, listed))
    say()
    for line in states_notes(found, listed):
        prose(f"note: {line}")
