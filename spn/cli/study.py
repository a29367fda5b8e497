"""``spn compare`` over several parameters, or with ``--study``: all that mechanisms measure, where
they cross, and what is proved.
"""

from __future__ import annotations

import argparse

from spn.cli.calibration import parameters, print_calibration
from spn.cli.codes import Code
from spn.cli.inputs import model_file, prices, sweep
from spn.cli.output import print_json
from spn.cli.report import page_of
from spn.cli.sampling import executor, forbid, seconds_left
from spn.cli.terminal import Progress, note, prose, say, show
from spn.core.errors import ModelError, make_error
from spn.core.formatting import duration
from spn.experiments.study_result import Study
from spn.experiments.tables.study import curves_grid, points_grids, proofs_grid, study_lines

MOST = 64  # points that are listed; more are in files


def wanted(arguments: argparse.Namespace) -> bool:
    """Whether the options ask for a study."""
    return bool(
        arguments.study
        or arguments.price
        or arguments.staleness
        or arguments.no_proofs
        or len(arguments.over or ()) > 1
    )


def run(arguments: argparse.Namespace) -> int:
    """Answer every model at every combination of the values, print the tables, write the files."""
    options = (
        "difference",
        "crossing",
        "best",
        "uncertainty",
        "horizon",
        "replications",
        "indifference",
    )
    forbid(
        arguments, options, "a study", "leave it out, or compare over one parameter without --study"
    )
    over = dict(sweep(text) for text in arguments.over or ())
    if len(over) < len(arguments.over or ()):
        raise make_error(
            ModelError,
            "E0904",
            "a parameter is varied twice",
            help="give all of its values in one --over",
        )
    paths = [model_file(f) for f in arguments.files]
    from spn.experiments.study import study
    from spn.viz.study_export import check_suffix, csv_of, write_study

    for output in arguments.output or ():
        check_suffix(output)
    if arguments.html:
        from spn.viz.reporting import check_page

        check_page(arguments.html)
    given, calibration = parameters(arguments, *paths)
    with Progress() as progress:
        found = study(
            paths,
            over,
            measure=arguments.measure,
            parameters=given,
            prices=prices(arguments.price or ()),
            staleness=arguments.staleness,
            proofs=not arguments.no_proofs,
            method=arguments.method,
            seed=arguments.seed,
            precision=arguments.precision,
            confidence=arguments.confidence,
            max_seconds=seconds_left(arguments),
            progress=lambda done, total, what: progress.show(what, done / total),
            **executor(arguments),
        )
    if arguments.json:
        print_json({**found.to_dict(), "calibration": list(calibration)})
    elif arguments.csv:
        say(csv_of(found).rstrip("\n"))
    else:
        print_calibration(calibration)
        _print(found)
    for output in arguments.output or ():
        write_study(found, output)
        note(f"wrote {output}")
    if arguments.html:
        from spn.viz.sections import of_study

        page_of(of_study, found, paths, given, calibration, arguments)
    if not found.complete:
        return Code.INTERRUPTED
    return Code.OK if all(p.converged for p in found.points) and not found.failures else Code.FAILED


def _print(found: Study) -> None:
    few = len(found.points) <= MOST
    grids = [*(points_grids(found) if few else ()), curves_grid(found), proofs_grid(found)]
    for grid in grids:
        if grid is not None:
            show(grid)
            say()
    for line in study_lines(found):
        prose(line)
    if not few:
        prose(
            f"note: {len(found.points)} points are not listed; write them to a file, for "
            "instance -o study.csv"
        )
    simulated = any(v.half_width is not None for p in found.points for v in p.measures.values())
    say(f"{f'seed {found.seed}, ' if simulated else ''}{duration(found.seconds)}")
