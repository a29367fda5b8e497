"""``spn solve``: a model's measures, by the best method that may answer them."""

from __future__ import annotations

import argparse
import sys
from functools import partial
from typing import TYPE_CHECKING

from spn.cli import sweep, uncertainty
from spn.cli.codes import Code
from spn.cli.output import (
    answer,
    interrupted,
    keep,
    loaded,
    only_data,
    print_json,
    print_measures,
    with_questions,
)
from spn.cli.sampling import forbid, options, seconds_left
from spn.cli.terminal import Progress, note, prose, say, show, status
from spn.core import budget
from spn.core.errors import AnalysisError, make_error
from spn.core.formatting import number
from spn.core.table import Align, Column, Table

if TYPE_CHECKING:
    from spn.core.result import Result
    from spn.solvers.survey import Verification


def run(arguments: argparse.Namespace) -> int:
    """Solve the model and print its measures; where it has sweeps, a table for each."""
    with budget.limit(seconds_left(arguments)):
        return _solve(arguments)


def _solve(arguments: argparse.Namespace) -> int:
    from spn.experiments.sweep import open_sweeps
    from spn.solvers import solve
    from spn.solvers.selection import add_properties, solve_measures
    from spn.solvers.survey import verify

    if arguments.cdf is not None:
        return _cdf(arguments)
    if arguments.until is not None:
        raise make_error(
            AnalysisError, "E0705", "--until goes with --cdf", help="add --cdf 'time from t1 to t2'"
        )
    model = with_questions(loaded(arguments), claims=True)
    exact = {} if arguments.solver == "auto" else {"solver": arguments.solver}
    exact |= {"lump": arguments.lump} if arguments.lump else {}
    exact |= {
        name: v
        for name in ("phases", "order", "accuracy")
        if (v := getattr(arguments, name)) is not None
    }
    if arguments.uncertainty is not None:
        only_data(arguments)
        if any(True for _ in open_sweeps(model)):
            help = (
                "leave out --uncertainty, give the swept parameters with -p, or use `spn "
                "compare --over`"
            )
            raise make_error(
                AnalysisError,
                "E0705",
                "--uncertainty is of one point, not of the sweeps of a model",
                help=help,
            )
        given = options(arguments, Progress(), simulating=False)
        return uncertainty.run(
            arguments, partial(solve, method=arguments.method), {**given, **exact}, arguments.method
        )
    with Progress() as progress:
        if any(True for _ in open_sweeps(model)):
            forbid(
                arguments,
                ("verify",),
                "a sweep",
                "set the swept parameters with -p to verify one point",
            )
            return sweep.run(
                model,
                arguments,
                progress,
                {**options(arguments, progress, simulating=False), **exact},
            )
        only_data(arguments)
        sampling = options(arguments, progress, simulating=arguments.method in ("auto", "simulate"))
        if arguments.verify and arguments.method not in ("auto", "simulate"):
            sampling.pop("seed", None)  # it is for the second method
        sampling.pop("max_seconds", None)  # Already in force.
        status.set("computing measures")
        with budget.share(0.5 if arguments.verify else 1):
            measured = solve_measures(model, arguments.method, sampling | exact)
        printed = measured is not None and not arguments.json
        if measured is not None and printed:
            print_measures(measured, model)
            sys.stdout.flush()
        status.set("checking properties")
        with budget.share(0.5 if arguments.verify else 1):
            result = add_properties(measured, model, exact)
        status.set("verifying" if arguments.verify else "writing the result")
        second = verify(model, result, seed=arguments.seed) if arguments.verify else None
    if second is None:
        return answer(result, model, arguments, measures_printed=printed)
    code = answer(
        result, model, arguments, {"verification": second.to_dict()}, measures_printed=printed
    )
    if not arguments.json:
        _print(second, result)
    return code or (Code.NEGATIVE if second.agrees is False else Code.OK)


def _cdf(arguments: argparse.Namespace) -> int:
    """The distribution function of a time instead of the measures."""
    from spn.experiments.cdf import cdf
    from spn.experiments.tables.cdf import cdf_grid, cdf_lines

    forbid(
        arguments,
        ("uncertainty", "verify", "precise_for"),
        "a distribution function",
        "leave it out, or --cdf",
    )
    model = loaded(arguments)
    with Progress() as progress:
        sampling = options(arguments, progress, simulating=arguments.method in ("auto", "simulate"))
        found = cdf(
            model, arguments.cdf, until=arguments.until, method=arguments.method, **sampling
        )
    if arguments.json:
        print_json(found.to_dict())
    else:
        show(cdf_grid(found))
        say()
        for line in cdf_lines(found):
            prose(line)
    keep(found, found.to_dict(), arguments)
    if interrupted(found.result):
        return Code.INTERRUPTED
    return Code.OK if found.result.converged else Code.FAILED


def _print(second: Verification, result: Result) -> None:
    """What the second method gave beside the first."""
    if not second.checks:
        note(f"not verified: {second.reason}")
        return
    columns = (
        Column("measure"),
        Column("value", Align.POINT),
        Column(second.method, Align.POINT),
        Column("may differ by", Align.POINT),
        Column(""),
    )
    rows = []
    for name, c in second.checks.items():
        factor = result.measures[name].unit_factor
        figures = (
            number(c.first / factor, 9),
            number(c.second / factor, 9),
            number(c.allowed / factor, 2),
        )
        rows.append(
            (
                name,
                *figures,
                "" if c.agrees else "differs" if c.stated else f"{100 * c.apart:.2g} % apart",
            )
        )
    say()
    show(Table(columns, tuple(rows)))
    say()
    if second.passed_over:
        note(second.passed_over)
    say(f"verified by {second.method}: {_verdict(second, result)}")


def _verdict(second: Verification, result: Result) -> str:
    if second.agrees is None:
        return f"{result.method} states no error; how far apart the values are is beside them"
    also = (
        f"; so does {second.also}, which explores the markings in the same way as {result.method}"
        if second.also
        else ""
    )
    return f"{'all' if second.agrees else 'not all'} agree within their errors{also}"
