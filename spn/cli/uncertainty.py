"""``--uncertainty``: what the uncertainty of calibrated parameters makes of the measures, beside
the error of sampling.
"""

from __future__ import annotations

import argparse
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from spn.cli.codes import Code
from spn.cli.inputs import existing_file, model_file, settings
from spn.cli.output import answer, asked
from spn.cli.sampling import forbid
from spn.cli.terminal import Progress, prose, say, show
from spn.core.errors import AnalysisError, make_error
from spn.core.files import writable

if TYPE_CHECKING:
    from spn.core.result import Result
    from spn.sgd.uncertainty import UncertainComparison

REPLICATE: Final = "replicate {} of {}"


def run(
    arguments: argparse.Namespace,
    ask: Callable[..., Result],
    options: Mapping[str, Any],
    method: str,
) -> int:
    """Answer the model at the fitted parameters and at all replicates, and print the answer, then
    what the input makes of it.
    """
    from spn.sgd.uncertainty import input_uncertainty
    from spn.sgd.uncertainty_format import uncertainty_grid, uncertainty_lines

    _alone(arguments)
    path = model_file(arguments.file)
    if arguments.output:
        writable(arguments.output)
    with Progress() as progress:
        found = input_uncertainty(
            path,
            arguments.params,
            parameters=settings(arguments.parameter),
            method=method,
            replicates=arguments.uncertainty or None,
            prepare=asked,
            answer=ask,
            watch=_watch(progress),
            **options,
        )
    code = answer(found.result, found.model, arguments, {"uncertainty": found.to_dict()})
    if not arguments.json:
        say()
        show(uncertainty_grid(found))
        say()
        for line in uncertainty_lines(found, found.measures.items()):
            prose(line)
    return code or (Code.OK if found.complete else Code.INTERRUPTED)


def compared(
    arguments: argparse.Namespace,
    paths: list[Path],
    over: tuple[str, list[int | str]],
    options: dict[str, Any],
) -> UncertainComparison:
    """The comparison with what the input makes of each row."""
    from spn.sgd.uncertainty import uncertain_comparison

    _alone(arguments)
    with Progress() as progress:
        return uncertain_comparison(
            paths,
            over,
            arguments.params,
            parameters=settings(arguments.parameter),
            replicates=arguments.uncertainty or None,
            watch=_watch(progress),
            **options,
        )


def print_compared(found: UncertainComparison) -> None:
    """The table of what the input makes of the rows, below that of the comparison."""
    from spn.sgd.uncertainty_format import point_names, uncertain_comparison_grid, uncertainty_lines

    say()
    show(uncertain_comparison_grid(found))
    say()
    for line in uncertainty_lines(found, zip(point_names(found), found.spreads, strict=True)):
        prose(line)


def _alone(arguments: argparse.Namespace) -> None:
    """AnalysisError E0705 where there is no file with replicates, or an option that does not go
    with them.
    """
    if arguments.params is None:
        help = (
            "write one with `spn calibrate TRACE --bootstrap 200 -o params.spn`, and give it "
            "with --params"
        )
        raise make_error(
            AnalysisError,
            "E0705",
            "--uncertainty needs a parameter file with replicates",
            help=help,
        )
    existing_file(arguments.params)
    forbid(
        arguments,
        ("trace", "cluster", "verify", "checkpoint"),
        "--uncertainty",
        "leave it out, or --uncertainty",
    )


def _watch(progress: Progress) -> Callable[[int, int], None]:
    return lambda k, n: progress.show(REPLICATE.format(k, n), k / n)
