"""The ``spn draw`` command."""

import sys
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Annotated, Literal

from spn.cli.codes import Code
from spn.cli.command import (
    Force,
    Lossy,
    Method,
    ModelCommand,
    ModelFile,
    Precision,
    Seed,
    flag,
    option,
)
from spn.cli.inputs import model_file, parse_duration
from spn.cli.terminal import echo, print_note, status
from spn.core.errors import DataError, make_error
from spn.core.output_kinds import OutputKind, is_plot
lazy from spn.io.loading import load_unexpanded
lazy from spn.solvers import solve
lazy from spn.viz.diagram.dot import NAME_SIZE
lazy from spn.viz.diagram.draw import choose_format, draw
lazy from spn.viz.diagram.raster import missing_characters

MAX_EXPANDED = 16  # workers; with more, the overview is drawn without building the net
MIN_LEGIBLE_SIZE = 5  # points; of names in a diagram that is scaled down
Theme = Annotated[Literal["light", "dark", "auto"], option("Colours; auto follows the viewer.")]


@dataclass(kw_only=True)
class Draw(ModelCommand):
    """Draw a net as SVG, PNG, PDF, TikZ, DOT or Mermaid.

    The default is an overview, in which components and steps in series are closed into boxes.

    Examples:
      spn draw sgd/ssp.spn -o ssp.pdf
      spn draw net.spn -o net.pdf --width 8.5cm
      spn draw sgd/ssp.spn --open server --values
      spn draw sgd/ssp.spn --gantt -p slowest=4 -o steps.pdf
      spn draw net.spn -o net.pdf --results
      spn draw sgd/backup_workers.spn --route
      spn draw net.spn -o - --format dot
    """

    file: ModelFile
    output: Annotated[
        str | None,
        option("Output file, or - for stdout (default: MODEL.svg).", "FILE", "-o", "--output"),
    ] = None
    force: Force = False
    format: Annotated[
        Literal["svg", "png", "pdf", "dot", "tikz", "mermaid"] | None,
        option("Overrides the file suffix."),
    ] = None
    theme: Theme = "light"
    open: Annotated[
        list[str] | None,
        option("Show the inside of an instance or component, or of all. Repeatable.", "NAME"),
    ] = None
    with_values: Annotated[bool, flag("--values", "Label with values instead of expressions.")] = (
        False
    )
    unfold: Annotated[bool, flag("--unfold", "Draw every node of every replica or colour.")] = False
    positions: Annotated[
        bool, option("Keep the positions that an imported file stores, or compute a layout.")
    ] = True
    notation: Annotated[
        Literal["bars", "boxes"] | None,
        option("Shape of timed transitions (default: boxes; bars if unfolded or imported)."),
    ] = None
    width: Annotated[
        str | None,
        option("Width to fit, such as 8.5cm, 7in or 900px. Long nets wrap into rows.", "LENGTH"),
    ] = None
    gantt: Annotated[
        bool | None,
        option("Draw only a Gantt chart, or none. A pipeline has both by default."),
    ] = None
    steady: Annotated[bool, flag("--steady", "Start the chart after a warm-up.")] = False
    horizon: Annotated[
        float | None, option("Time that the chart shows, such as 2s.", "T", parser=parse_duration)
    ] = None
    results: Annotated[
        bool, flag("--results", "Show mean tokens, utilisations and throughputs.")
    ] = False
    route: Annotated[bool, flag("--route", "Highlight the way of the gradients.")] = False
    method: Method = "auto"
    seed: Seed = None
    precision: Precision = None
    lossy: Lossy = False

    def output_kind(self, path: Path) -> OutputKind | None:
        model_file(self.file)  # Its name may be that of the output.
        choose_format(path, self.format)
        if not (self.output or self.force) and is_plot(path):
            message = f"cannot write {path}: it exists, and is a plot"
            raise make_error(DataError, "E0914", message, help="name the output with -o")
        return OutputKind.PICTURE

    def list_outputs(self) -> list[Path]:
        stem = Path(self.file).stem + ("_gantt" if self.gantt else "")
        return [] if self.output == "-" else [Path(self.output or f"{stem}.{self.format or 'svg'}")]

    def run(self) -> int:
        solver = None
        if self.results:
            solver = partial(solve, **self.values("method", "seed", "precision"))
        else:
            self.reject("without --results", "method", "precision")
            if not self.gantt:
                self.reject("without --results or --gantt", "seed")
        model = None
        if not (self.with_values or self.unfold or self.results or self.route or self.lossy):
            file = model_file(self.file)
            model = load_unexpanded(file, self.overrides(file), MAX_EXPANDED + 1)
        with status.stage("drawing"):
            drawing = draw(
                model or self.load(self.file),
                theme=self.theme,
                open=[name.strip() for names in self.open or () for name in names.split(",")],
                values=self.with_values,
                unfold=self.unfold,
                positions=self.positions,
                notation=self.notation,
                width=self.width,
                results=solver,
                route=self.route,
                gantt=self.gantt,
                steady=self.steady,
                horizon=self.horizon,
                seed=self.seed if self.gantt else None,
            )
        if self.output == "-":
            sys.stdout.buffer.write(drawing.render(self.format or "svg"))
            return Code.OK
        (path,) = self.list_outputs()
        form = choose_format(path, self.format)
        drawing.save(path, form)
        if form in ("png", "pdf") and (missing := missing_characters(drawing.scene)):
            print_note(f"no installed font has {missing[:20]}; an SVG can use the viewer's fonts")
        if self.width and (size := round(NAME_SIZE * drawing.scene.scale, 1)) < MIN_LEGIBLE_SIZE:
            print_note(
                f"names are only {size} pt high at this width, because no further row can begin. A "
                "row ends only at a single arc of an open net, and not where a pool or a bypass "
                "spans the stages. Use more width, or put such stages into one component, which "
                "the overview closes into a box."
            )
        echo(f"wrote {self.output or path}")
        return Code.OK
