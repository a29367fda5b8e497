"""``spn draw``: the diagram of a net."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Final

from spn.cli.codes import Code
from spn.cli.output import loaded
from spn.cli.sampling import forbid, options
from spn.cli.terminal import Progress, note, say
from spn.core.files import write
from spn.viz.diagram.draw import chosen_format, draw
from spn.viz.diagram.raster import unwritten

if TYPE_CHECKING:
    from spn.core.model import Model
    from spn.core.result import Result
    from spn.viz.diagram.overlay import Solver


PRECISION: Final = 0.05  # a colour shows no more
ABSOLUTE: Final = 0.005


def _solver(arguments: argparse.Namespace) -> Solver | None:
    """What finds the results to be shown, where they are asked for."""
    if not arguments.results:
        forbid(arguments, ("seed", "precision"), "a drawing without results", "add --results")
        return None
    from spn.solvers import solve

    def solved(model: Model) -> Result:
        with Progress() as progress:
            sampling = options(
                arguments, progress, simulating=arguments.method in ("auto", "simulate")
            )
            rough = {"precision": PRECISION, "absolute": ABSOLUTE} if "progress" in sampling else {}
            return solve(model, method=arguments.method, **{**rough, **sampling})

    return solved


def run(arguments: argparse.Namespace) -> int:
    """Draw the net of a model into a file, or to stdout for ``-o -``."""
    drawing = draw(
        loaded(arguments),
        theme=arguments.theme,
        unfold=arguments.unfold,
        results=_solver(arguments),
    )
    if arguments.output == "-":
        sys.stdout.buffer.write(drawing.render(arguments.format or "svg"))
        sys.stdout.buffer.flush()
        return Code.OK
    path = Path(arguments.output or f"{Path(arguments.file).stem}.{arguments.format or 'svg'}")
    form = chosen_format(path, arguments.format)
    write(drawing.render(form), path)
    if form in ("png", "pdf") and (missing := unwritten(drawing.scene)):
        note(
            f"no font on this machine has {missing[:20]}: boxes stand there; an SVG shows them "
            "where its viewer has one"
        )
    say(f"wrote {path}")
    return Code.OK
