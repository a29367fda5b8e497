"""Loading a model and printing what was found out about it: shared by the commands that answer
measures.
"""

from __future__ import annotations

import argparse
import json
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from spn.cli.calibration import parameters
from spn.cli.codes import Code
from spn.cli.inputs import model_file
from spn.cli.terminal import note, prose, report, say, show, status
from spn.core.errors import ModelError, make_error
from spn.core.expr.dimensions import NUMBER, RATE, base_unit
from spn.core.expr.nodes import Tokens
from spn.core.expr.text import name
from spn.core.files import writable, write
from spn.core.measure import Average, Measure, Throughput
from spn.core.model import Model
from spn.core.result import Result
from spn.core.result_format import (
    classes_grid,
    counterexamples,
    figures,
    headline,
    measures_grid,
    parameters_text,
    properties_grid,
    warnings_of,
)
from spn.viz.plot import FORMATS, plot


def loaded(arguments: argparse.Namespace) -> Model:
    """The model of the file named, with its parameters set; warnings are printed on stderr."""
    from spn.io.loading import load

    path = model_file(arguments.file)
    if (output := getattr(arguments, "output", None)) and output != "-":
        writable(output)
    given, calibration = parameters(arguments, path)
    status.set(f"loading {path}")
    model = load(path, params=given)
    status.set("")
    for line in calibration:
        note(f"calibrated: {line}")
    report(*model.warnings)
    return model


def with_questions(model: Model, *, claims: bool = False) -> Model:
    """The model, and where it asks nothing the usual questions: the mean tokens of places and the
    throughput of transitions. With ``claims`` its properties count as questions.
    """
    if model.measures or (claims and model.properties):
        return model
    note(
        f"{model.name} has no measures: here are the mean tokens of its places and the "
        "throughput of its transitions"
    )
    return asked(model)


def asked(model: Model) -> Model:
    """The model, and where it has no measures the usual ones: the mean tokens of places and the
    throughput of transitions.
    """
    if model.measures:
        return model
    rate = NUMBER if model.unitless else RATE
    tokens = tuple(
        Measure(name=f"E(#{name(p.name)})", body=Average(Tokens(p.name))) for p in model.net.places
    )
    flows = tuple(
        Measure(
            name=f"throughput({name(t.name)})",
            body=Throughput(t.name),
            dimension=rate,
            unit=base_unit(rate),
        )
        for t in model.net.transitions
    )
    return replace(model, measures=tokens + flows)


def print_json(data: Any) -> None:
    say(json_text(data))


def json_text(data: Any) -> str:
    return json.dumps(data, indent=2, ensure_ascii=False, allow_nan=False)


def pictured(output: str | None) -> bool:
    """Whether a result is to be written as a picture, by the suffix of the file."""
    return output is not None and Path(output).suffix.lower().removeprefix(".") in FORMATS


def only_data(arguments: argparse.Namespace) -> None:
    """Refuse to write the values of one point as a picture, before the work."""
    if pictured(arguments.output):
        help = (
            "name a file that ends in .json; what has a plot are sweeps, histograms "
            "(--histogram), paths (--path) and comparisons"
        )
        raise make_error(
            ModelError, "E0913", "there is no plot of the values of one point", help=help
        )


def keep(found: object, data: Any, arguments: argparse.Namespace, **choice: Any) -> None:
    """Write a result to the file of `-o`, if there is one: its plot where the suffix is that of a
    picture, else JSON.
    """
    if not arguments.output:
        return
    if pictured(arguments.output):
        plot(found, arguments.output, **choice)
        note(f"wrote {arguments.output}")
    else:
        write((json_text(data) + "\n").encode(), arguments.output)


def answer(
    result: Result,
    model: Model,
    arguments: argparse.Namespace,
    more: Mapping[str, Any] | None = None,
    *,
    measures_printed: bool = False,
) -> int:
    """Print a result as asked for and return the exit code that it deserves; ``more`` goes into its
    JSON.
    """
    data = {**result.to_dict(), **(more or {})}
    if arguments.json:
        print_json(data)
    elif measures_printed:
        _print_properties_and_notes(result, model)
    else:
        print_result(result, model)
    keep(result, data, arguments)  # last, so that nothing is lost where it cannot be written
    if interrupted(result):
        return Code.INTERRUPTED
    return Code.OK if result.converged else Code.FAILED


def interrupted(result: Result) -> bool:
    """Whether the run was stopped by Ctrl-C; what it holds is what was estimated until then."""
    return bool(result.details.get("interrupted"))


def print_result(result: Result, model: Model) -> None:
    print_measures(result, model)
    _print_properties_and_notes(result, model)


def print_measures(result: Result, model: Model) -> None:
    prose(headline(result))
    if model.parameters:
        prose(parameters_text(model.parameters, model.unitless))
    say()
    for grid in (measures_grid(result) if result.measures else None, classes_grid(result)):
        if grid is not None:
            show(grid)
            say()


def _print_properties_and_notes(result: Result, model: Model) -> None:
    if (grid := properties_grid(result)) is not None:
        show(grid)
        say()
    for line in (*counterexamples(result.properties), *model.fits, *warnings_of(result)):
        if model.extrapolation is None or line != model.extrapolation.message:  # printed on loading
            prose(f"note: {line}")
    prose(figures(result))
