"""``spn compare``: one measure of several mechanisms over the values of a parameter, where it
crosses, and which is best.
"""

from __future__ import annotations

import argparse
import csv
import io
from pathlib import Path
from typing import Any

from spn.cli import study
from spn.cli.calibration import parameters, print_calibration
from spn.cli.codes import Code
from spn.cli.inputs import interval, model_file, settings, sweep
from spn.cli.output import print_json
from spn.cli.report import page_of
from spn.cli.sampling import executor, forbid, seconds_left
from spn.cli.terminal import Progress, note, prose, say, show, terminal_width
from spn.cli.uncertainty import compared, print_compared
from spn.core import budget
from spn.core.errors import AnalysisError, ModelError, make_error
from spn.core.files import writable
from spn.core.formatting import duration, number
from spn.core.result_format import Comparison, comparison_grid, comparison_list, saturation_lines
from spn.core.table import width
from spn.experiments.tables.crossover import crossing_grid, crossing_lines
from spn.experiments.tables.differences import contrast_grid, differences_lines
from spn.experiments.tables.ranking import selection_grid, selection_lines
from spn.viz.diagram.draw import chosen_format
from spn.viz.plot import FORMATS


def run(arguments: argparse.Namespace) -> int:
    """Compare the models, print the table, write the plot."""
    varied = {
        text.partition("=")[0].strip()
        for text in (*(arguments.over or ()), arguments.crossing or "")
    }
    if both := sorted(varied & settings(arguments.parameter).keys()):
        raise make_error(
            ModelError,
            "E0903",
            f"{both[0]} is both varied and set with -p",
            help="leave out one of the two",
        )
    if study.wanted(arguments):
        return study.run(arguments)
    arguments.over = arguments.over[0] if arguments.over else None
    if arguments.cluster and any(
        getattr(arguments, name, None) for name in ("difference", "crossing", "best")
    ):
        message = "what is compared by common random numbers is computed in this process"
        raise make_error(AnalysisError, "E0705", message, help="leave out --cluster")
    if arguments.uncertainty is not None:
        what = "--uncertainty, which is of the plain comparison"
        forbid(
            arguments,
            ("difference", "crossing", "best", "csv", "html"),
            what,
            "leave it out, or --uncertainty",
        )
    if arguments.crossing:
        return _crossing(arguments)
    if arguments.best:
        return _best(arguments)
    if not arguments.over:
        help = (
            "name one with its values, for instance --over workers=1..8; or ask for a "
            "--crossing or for the --best"
        )
        raise make_error(ModelError, "E0904", "there is no parameter to compare over", help=help)
    if arguments.difference:
        return _difference(arguments)
    help = (
        "add --difference, --crossing or --best, or leave it out: each model is answered for "
        "the long run"
    )
    forbid(arguments, ("horizon", "replications", "indifference"), "a plain comparison", help)
    if arguments.efficiency and not arguments.output:
        raise make_error(
            AnalysisError,
            "E0705",
            "--efficiency says what is plotted",
            help="add -o OUT; the table has the efficiency anyway",
        )
    over = sweep(arguments.over)
    paths = [model_file(f) for f in arguments.files]
    if arguments.html:
        from spn.viz.reporting import check_page

        check_page(arguments.html)
    for output in arguments.output or ():
        chosen_format(output, None, FORMATS)  # before the work, not after it
        writable(output)
    given, calibration = parameters(arguments, *paths)
    from spn.experiments.compare import compare

    sampling = {
        "method": arguments.method,
        "seed": arguments.seed,
        "precision": arguments.precision,
        "confidence": arguments.confidence,
    }
    if arguments.uncertainty is not None:
        with budget.limit(arguments.max_seconds):
            return _uncertain(arguments, paths, over, sampling)
    with Progress() as progress:
        found = compare(
            paths,
            over,
            measure=arguments.measure,
            parameters=given,
            progress=lambda done, total, what: progress.show(what, done / total),
            max_seconds=seconds_left(arguments),
            **sampling,
            **executor(arguments),
        )
    _print(found, calibration, arguments)
    _plot(found, arguments)
    if arguments.html:
        from spn.viz.sections import of_comparison

        page_of(of_comparison, found, paths, given, calibration, arguments)
    if not found.complete:
        return Code.INTERRUPTED
    return Code.OK if all(r.converged for r in found.rows) and not found.failures else Code.FAILED


def _uncertain(
    arguments: argparse.Namespace,
    paths: list[Path],
    over: tuple[str, list[int | str]],
    sampling: dict[str, Any],
) -> int:
    """The comparison at calibrated parameters, and below it what their uncertainty makes of it."""
    found = compared(arguments, paths, over, {"measure": arguments.measure, **sampling})
    if arguments.json:
        print_json({**found.comparison.to_dict(), "uncertainty": found.to_dict()})
    else:
        _print_table(found.comparison)
        print_compared(found)
    _plot(found.comparison, arguments)
    if not found.complete:
        return Code.INTERRUPTED
    return Code.OK if all(r.converged for r in found.comparison.rows) else Code.FAILED


def _plot(found: Any, arguments: argparse.Namespace) -> None:
    for output in arguments.output or ():
        from spn.viz.plot import plot_comparison

        plot_comparison(found, output, of="efficiency" if arguments.efficiency else "measure")
        note(f"wrote {output}")


def _spanned(arguments: argparse.Namespace, what: str, *, horizon: bool = True) -> dict[str, Any]:
    """The options of comparisons by common random numbers; what does not go with them is
    refused.
    """
    if horizon and arguments.method not in ("auto", "simulate"):
        raise make_error(
            AnalysisError,
            "E0705",
            f"{what} is simulated, with common random numbers",
            help="leave out --method",
        )
    if horizon and arguments.horizon is None:
        raise make_error(
            AnalysisError,
            "E0705",
            f"{what} is of averages over a time",
            help="say how long with --horizon, for instance '10 min'",
        )
    if arguments.output or arguments.csv or arguments.html:
        raise make_error(
            AnalysisError,
            "E0705",
            f"{what} is printed as a table or as JSON",
            help="leave out -o, --csv and --html",
        )
    names = ("horizon", "warmup", "seed", "confidence", "max_seconds")
    return {
        "measure": arguments.measure,
        **{
            name: getattr(arguments, name)
            for name in names
            if name != "max_seconds" or arguments.max_seconds is not None
        },
    }


def _counted(arguments: argparse.Namespace, name: str = "replications") -> dict[str, Any]:
    return {} if arguments.replications is None else {name: arguments.replications}


def _difference(arguments: argparse.Namespace) -> int:
    sampling = _spanned(arguments, "a difference")
    over, paths = sweep(arguments.over), [model_file(f) for f in arguments.files]
    given, calibration = parameters(arguments, *paths)
    from spn.experiments.compare import contrast

    with Progress() as progress:
        found = contrast(
            paths,
            over,
            parameters=given,
            progress=lambda done, total, what: progress.show(what, done / total),
            **_counted(arguments),
            **sampling,
        )
    if arguments.json:
        print_json({**found.to_dict(), "calibration": list(calibration)})
    else:
        print_calibration(calibration)
        head = f"{found.over}{f', {found.over_unit}' if found.over_unit else ''}"
        show(contrast_grid(head, [(number(at / found.over_factor), d) for at, d in found.points]))
        say()
        for line in dict.fromkeys(line for _, d in found.points for line in differences_lines(d)):
            prose(line)
        say(duration(found.seconds))
    return _code(
        any(d.interrupted for _, d in found.points), not all(d.complete for _, d in found.points)
    )


def _crossing(arguments: argparse.Namespace) -> int:
    if len(arguments.files) != 2 or arguments.over:
        message = "a crossing is of two models over the range of one parameter"
        raise make_error(
            AnalysisError,
            "E0705",
            message,
            help="name two files and --crossing name=first..last, without --over",
        )
    sampling = _spanned(arguments, "a crossing", horizon=False)
    name, low, high = interval(arguments.crossing)
    paths = [model_file(f) for f in arguments.files]
    given, calibration = parameters(arguments, *paths)
    from spn.experiments.compare import crossing_of

    with Progress() as progress:
        found = crossing_of(
            paths,
            (name, low, high),
            parameters=given,
            method=_how(arguments.method),
            progress=progress.show,
            **_counted(arguments),
            **sampling,
        )
    _answer(found, calibration, arguments, crossing_grid, crossing_lines)
    return _code(found.interrupted, not found.complete)


def _how(method: str) -> str:
    """What `--method` means for a crossing: an exact method is the one that applies to each
    model.
    """
    return method if method in ("auto", "simulate") else "exact"


def _best(arguments: argparse.Namespace) -> int:
    if arguments.indifference is None:
        help = (
            "say with --indifference X which difference in the measure would not matter; the "
            "smaller, the longer it takes"
        )
        raise make_error(
            AnalysisError,
            "E0705",
            "the best is selected with a guarantee for a difference that matters",
            help=help,
        )
    sampling = _spanned(arguments, "a selection")
    over, paths = (
        sweep(arguments.over) if arguments.over else None,
        [model_file(f) for f in arguments.files],
    )
    given, calibration = parameters(arguments, *paths)
    from spn.experiments.compare import best_of

    goal = {"goal": arguments.best, "indifference": arguments.indifference}
    found = best_of(
        paths, over, parameters=given, **goal, **_counted(arguments, "first"), **sampling
    )
    _answer(found, calibration, arguments, selection_grid, selection_lines)
    return _code(found.interrupted, found.best is None)


def _code(interrupted: bool, short: bool) -> int:
    return Code.INTERRUPTED if interrupted else Code.FAILED if short else Code.OK


def _answer(
    found: Any, calibration: tuple[str, ...], arguments: argparse.Namespace, grid: Any, lines: Any
) -> None:
    if arguments.json:
        print_json({**found.to_dict(), "calibration": list(calibration)})
        return
    print_calibration(calibration)
    show(grid(found))
    say()
    for line in lines(found):
        prose(line)
    say(duration(found.seconds))


def _print(found: Any, calibration: tuple[str, ...], arguments: argparse.Namespace) -> None:
    if arguments.json:
        print_json({**found.to_dict(), "calibration": list(calibration)})
    elif arguments.csv:
        say(csv_text(found).rstrip("\n"))
    else:
        print_calibration(calibration)
        _print_table(found)


def _print_table(found: Any) -> None:
    wide = comparison_grid(found)
    show(wide if width(wide) <= terminal_width() else comparison_list(found))
    say()
    for line in saturation_lines(found):
        say(line)
    if not found.complete:
        say("note: interrupted; the rows are those that were done")
    for remark in found.notes:
        prose(f"note: {remark}")
    simulated = any(r.half_width is not None for r in found.rows)
    say(f"{f'seed {found.seed}, ' if simulated else ''}{duration(found.seconds)}")


def csv_text(found: Comparison) -> str:
    """The rows as CSV: values in the measure's unit, the swept parameter in base units; an empty
    half-width means exact.
    """
    buffer = io.StringIO()
    writer = csv.writer(buffer, lineterminator="\n")
    writer.writerow(
        [
            "mechanism",
            found.over,
            found.measure,
            "half_width",
            "unit",
            "efficiency",
            "method",
            "converged",
            "failed",
        ]
    )
    for r in found.rows:
        half = "" if r.half_width is None else repr(r.half_width / float(r.unit_factor))
        efficiency = "" if r.efficiency is None else repr(r.efficiency)
        shown = repr(r.value / float(r.unit_factor))
        writer.writerow(
            [
                r.mechanism,
                f"{r.at:.15g}",
                shown,
                half,
                r.unit,
                efficiency,
                r.method,
                str(r.converged).lower(),
                "",
            ]
        )
    for f in found.failures:
        at = f"{f.parameters[found.over]:.15g}"
        writer.writerow([f.mechanism, at, "", "", "", "", "", "false", f"{f.code}: {f.reason}"])
    return buffer.getvalue()
