"""Writing results to files, in the format given by the suffix."""

from collections.abc import Sequence
from pathlib import Path

from spn.core.display import format_json
from spn.core.errors import ModelError, make_error
from spn.core.files import StrPath
from spn.core.output_kinds import OutputKind, seal
from spn.core.outputs import check_output, forcing, write
from spn.core.result import Result
from spn.io.loading import ModelSource, load_if_path
lazy from spn.core.result_table import ResultTable
lazy from spn.sgd.prediction.report.result import Prediction
lazy from spn.simulation.job_table import JobTable
lazy from spn.viz.html import page
lazy from spn.viz.plot import plot
lazy from spn.viz.report import build_prediction_report, build_report

DOCUMENT_FORMATS = ("json", "csv", "html", "txt", "md", "tex")
IMAGE_FORMATS = ("svg", "png", "pdf")
_KINDS = {
    **dict.fromkeys(("json", "csv", "tex"), OutputKind.RESULT),
    **dict.fromkeys(IMAGE_FORMATS, OutputKind.PICTURE),
    **dict.fromkeys(("txt", "md"), OutputKind.TEXT),
    "html": OutputKind.PAGE,
}


def output_format(path: StrPath, *, plottable: bool = True) -> str:
    """Return the format of an output file, or raise ModelError if a result has no such form."""
    formats = DOCUMENT_FORMATS + IMAGE_FORMATS if plottable else DOCUMENT_FORMATS
    suffix = Path(path).suffix.lower().removeprefix(".")
    if suffix not in formats:
        message = f"cannot write this result as {path}"
        raise make_error(ModelError, "E0913", message, help=f"formats: {', '.join(formats)}")
    return suffix


def check_job_format(path: StrPath) -> None:
    """Raise ModelError unless a file can hold a table of jobs."""
    if Path(path).suffix.lower() not in (".csv", ".json"):
        message = f"cannot write a table of jobs as {path}"
        raise make_error(ModelError, "E0913", message, help="formats: csv, json")


def output_kind(path: StrPath) -> OutputKind:
    """Return the kind of file that a result becomes under a name."""
    return _KINDS[output_format(path)]


def save(
    result: Result | ResultTable | JobTable,
    path: StrPath,
    *,
    models: Sequence[ModelSource] = (),
    command: str = "",
    force: bool = False,
) -> None:
    """Write a result as data, a plot or a self-contained HTML report.

    Parameters
    ----------
    result : Result, ResultTable or JobTable
        What to write.
    path : str or path-like
        Ends in ``.json``, ``.csv``, ``.txt``, ``.md``, ``.tex`` or ``.html``; for a table also
        ``.svg``, ``.png`` or ``.pdf``. Jobs are written only as ``.csv`` or ``.json``.
    models : sequence of Model or path, optional
        Models whose diagram, parameters and source a report includes.
    command : str, optional
        The command that reproduces a report or a LaTeX table.
    force : bool, default False
        Replace the file even if it is not an earlier output of this kind. An input is never replaced.

    Raises
    ------
    SpnError
        If the format is unknown or the file cannot be written. That includes an existing file
        that is not an earlier output of the same kind.

    Examples
    --------
    >>> result = spn.solve(spn.load("basics/mm1k.spn"))
    >>> spn.save(result, "queue.json")
    """
    form = output_format(path, plottable=isinstance(result, ResultTable))
    if not isinstance(result, (Result, ResultTable)):
        check_job_format(path)
    with forcing(force):
        check_output(path, _KINDS[form])
    match form:
        case "svg" | "png" | "pdf":
            assert isinstance(result, ResultTable)
            plot(result, path, force=force)
            return
        case "html":
            assert isinstance(result, (Result, ResultTable))
            text = _format_report(result, models, command)
        case "json":
            text = format_json(result.to_dict()) + "\n"
        case "csv":
            text = result.to_csv()
        case "md":
            text = seal(result.to_markdown() + "\n", "<!-- {} -->")
        case "tex":
            text = result.to_latex(command, Path(path).stem) + "\n"
        case _:
            text = seal(f"{result}\n")
    with forcing(force):
        write(text.encode(), path)


def _format_report(
    result: Result | ResultTable, models: Sequence[ModelSource], command: str
) -> str:
    if isinstance(result, Prediction):
        return page(build_prediction_report(result, command))
    return page(build_report(result, [load_if_path(model) for model in models], command))
