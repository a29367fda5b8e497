"""Solving models and writing their HTML reports."""

from __future__ import annotations

import math
import os
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

from spn.core import budget
from spn.core.errors import AnalysisError, make_error
from spn.core.files import writable, write
from spn.core.keywords import check_keywords
from spn.core.model import Model, validate_model
from spn.core.result import Result
from spn.core.result_format import Comparison
from spn.experiments.sensitivity import Sensitivities, sensitivity
from spn.experiments.study_result import Study
from spn.experiments.sweep import open_sweeps, sweep
from spn.solvers import simulation, solve
from spn.solvers.methods import AUTO
from spn.viz.diagram.draw import Drawing, draw
from spn.viz.document import Document
from spn.viz.html import page
from spn.viz.sections import Answered, of_comparison, of_models, of_study

MAX_SENSITIVITY_STATES: Final = 5_000
# Default simulation time limit in seconds. Measures near 0 may never reach a relative precision.
SECONDS_PER_POINT: Final = 30.0


def write_report(
    subject: Model | Sequence[Model] | Comparison | Study,
    path: str | os.PathLike[str],
    *,
    models: Mapping[str, Model] | None = None,
    commands: Sequence[str] = (),
    method: str = "auto",
    **options: Any,
) -> None:
    """Write a self-contained HTML report.

    Parameters
    ----------
    subject : Model, sequence of Model, Comparison or Study
        Models are solved first, including their sweeps.
    path : str or path-like
        Output file, ending in ``.html``.
    models : mapping of str to Model, optional
        For a comparison or study, the model of each mechanism.
    commands : sequence of str, optional
        Commands that reproduce the results.
    method : str, optional
        Solution method for models.
    **options : Any
        Passed to :func:`spn.solve`.

    Raises
    ------
    AnalysisError
        If the path has the wrong suffix.
    DataError
        If the file cannot be written.
    """
    check_page(path)
    if not isinstance(subject, Model | Sequence):
        check_keywords(
            [*options, *(["method"] if method != AUTO else [])],
            ("models", "commands"),
            "a report of finished results",
        )
    if isinstance(subject, Model | Sequence):
        if not subject or models is not None:
            raise make_error(
                AnalysisError,
                "E0705",
                "pass at least one model as the subject; models= is for comparisons and studies",
            )
        subjects = [subject] if isinstance(subject, Model) else list(subject)
        write_page(
            of_models([solve_for_report(m, method, **options) for m in subjects], commands), path
        )
    elif isinstance(subject, Study):
        write_page(of_study(subject, models or {}, commands), path)
    else:
        write_page(of_comparison(subject, models or {}, commands), path)


def check_page(path: str | os.PathLike[str]) -> None:
    """Validate the output path before any expensive work."""
    if not os.fspath(path).lower().endswith((".html", ".htm")):
        raise make_error(
            AnalysisError,
            "E0913",
            f"a report is an HTML page, not {os.fspath(path)}",
            help="give it a name that ends in .html",
        )
    writable(path)


def write_page(document: Document, path: str | os.PathLike[str]) -> None:
    """Write a document as HTML."""
    write(page(document).encode(), path)


def solve_for_report(
    model: Model,
    method: str = "auto",
    *,
    watch: Callable[[str, float], None] | None = None,
    **options: Any,
) -> Answered:
    """Solve a model for a report, adding sensitivities if they are cheap to compute.

    ``watch`` receives sweep progress. If simulation may be used, ``max_seconds`` defaults to
    :data:`SECONDS_PER_POINT` per point.
    """
    validate_model(model)
    points = sum(len(s.points) for s in open_sweeps(model))
    with budget.limit(options.pop("max_seconds", None)):
        default = (
            SECONDS_PER_POINT * max(1, points)
            if method in (AUTO, simulation.NAME) and math.isinf(budget.remaining())
            else None
        )
        if points:
            return Answered(
                model=model,
                sweeps=sweep(model, method, watch=watch, max_seconds=default, **options),
            )
        result = solve(model, method, max_seconds=default, **options)
        sensitivities = drawing = None
        # These are optional: running out of time ends this block, not the report.
        with suppress(budget.TimeLimitError), budget.share(1):
            sensitivities = _sensitivities(model, result)
            drawing = _drawing(model, method, options)
        return Answered(model=model, result=result, sensitivities=sensitivities, drawing=drawing)


def _drawing(model: Model, method: str, options: Mapping[str, Any]) -> Drawing | None:
    """Draw the net with low-precision results overlaid; None if they are unavailable."""
    rough = (
        {}
        if method not in (AUTO, simulation.NAME)
        else {"precision": 0.05, "absolute": 0.005, "max_seconds": 10.0}
    )
    base_options = {
        k: v for k, v in options.items() if k not in ("absolute", "precise_for", "checkpoint")
    }
    try:
        return draw(
            model,
            theme="auto",
            results=lambda asked: solve(asked, method, **{**base_options, **rough}),
        )
    except AnalysisError:
        return None


def _sensitivities(model: Model, result: Result) -> Sensitivities | None:
    quick = (
        result.method == "ctmc"
        and result.measures
        and result.details.get("states", MAX_SENSITIVITY_STATES + 1) <= MAX_SENSITIVITY_STATES
    )
    if not quick or not model.parameters:
        return None
    try:
        return sensitivity(model)
    except AnalysisError:
        return None  # several recurrent classes, or no long-run measure
