"""``spn report``: what models ask and answer, as one page."""

from __future__ import annotations

import argparse
import shlex
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from spn.cli.calibration import parameters, with_fits
from spn.cli.codes import Code
from spn.cli.inputs import model_file
from spn.cli.output import with_questions
from spn.cli.sampling import options
from spn.cli.terminal import Progress, note, say
from spn.core import budget
from spn.core.errors import ModelError, closest_match, make_error

if TYPE_CHECKING:
    from spn.viz.document import Document


def run(arguments: argparse.Namespace) -> int:
    """Answer the models and write the page."""
    from spn.io.loading import load
    from spn.simulation.streams import fresh_seed
    from spn.viz.reporting import check_page, solve_for_report, write_page
    from spn.viz.sections import of_models

    paths = [model_file(f) for f in arguments.files]
    out = arguments.output or f"{paths[0].stem if len(paths) == 1 else 'report'}.html"
    check_page(out)
    given, calibration = parameters(arguments, *paths)
    simulating = arguments.method in ("auto", "simulate")
    if arguments.seed is None and simulating:
        arguments.seed = fresh_seed()  # so that the page can say it
    with Progress() as progress, budget.limit(arguments.max_seconds):
        models = [
            with_questions(load(path, params=own), claims=True)
            for path, own in zip(paths, shared(paths, given), strict=True)
        ]
        sampling = options(arguments, progress, simulating=simulating)
        answers = []
        for k, model in enumerate(models):
            with budget.share(1 / (len(models) - k)):
                answers.append(
                    solve_for_report(model, arguments.method, watch=progress.show, **sampling)
                )
    write_page(with_fits(of_models(answers, repeated(arguments), calibration), arguments), out)
    say(f"wrote {out}")
    found = [result for a in answers for result in a.results]
    if any(r.details.get("interrupted") for r in found):
        return Code.INTERRUPTED
    return (
        Code.OK
        if all(r.converged for r in found) and all(t.complete for a in answers for t in a.sweeps)
        else Code.FAILED
    )


def shared(paths: Sequence[Path], given: Mapping[str, Any]) -> list[dict[str, Any]]:
    """For each model those of the values that it has parameters for; a ModelError for one that no
    model has.
    """
    from spn.io.loading import overridable_names

    known = [overridable_names(path) for path in paths]
    every = [name for names in known for name in names]
    for name in given:
        if name not in every:
            near = closest_match(name, every)
            raise make_error(
                ModelError,
                "E0201",
                f"no model has a parameter {name}",
                help=f"did you mean {near}?" if near else "",
            )
    return [{name: value for name, value in given.items() if name in names} for names in known]


def page_of(
    account: Callable[..., Document],
    found: Any,
    paths: Sequence[Path],
    given: Mapping[str, Any],
    calibration: Sequence[str],
    arguments: argparse.Namespace,
) -> None:
    """Write the report of a comparison or study, with the models as their files have them."""
    from spn.experiments.compare import distinct
    from spn.io.loading import load
    from spn.viz.reporting import write_page

    arguments.seed = found.seed
    models = {
        n: load(path, params=own)
        for n, path, own in zip(distinct(list(paths)), paths, shared(paths, given), strict=True)
    }
    write_page(
        with_fits(account(found, models, repeated(arguments), calibration), arguments),
        arguments.html,
    )
    note(f"wrote {arguments.html}")


def repeated(arguments: argparse.Namespace) -> Sequence[str]:
    """The command that makes the same figures again: the one given, with the seed that was
    drawn.
    """
    words = list(arguments.words)
    if arguments.seed is not None and not any(
        w == "--seed" or w.startswith("--seed=") for w in words
    ):
        words += ["--seed", str(arguments.seed)]
    return (shlex.join(["spn", *words]),)
