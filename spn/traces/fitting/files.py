"""Fitting from files with a cache, for ``fit(...)`` in models and for ``spn fit``."""

from functools import lru_cache
from pathlib import Path
from typing import Any

from spn.core.files import FileVersion, read_version
from spn.traces.fitting.result import Fit
from spn.traces.fitting.select import fit


def fit_file(
    path: str | Path,
    name: str | None = None,
    family: str = "auto",
    criterion: str = "aicc",
    **options: Any,
) -> Fit:
    """Fit a distribution to one operation or phase of a file, as :func:`spn.fit` does.

    Results are cached within the process until the file changes.

    Parameters
    ----------
    path : str or Path
        A trace, log or table.
    name, family, criterion, **options : optional
        See :func:`spn.fit`.

    Returns
    -------
    Fit
        The distribution, in seconds, with diagnostics.

    Raises
    ------
    DataError
        If the trace is empty (E0803), lacks the operation (E0804) or has no detectable steps
        (E0805). See also :func:`spn.traces.read` and :func:`spn.fit`.
    """
    file = Path(path)
    options |= {"name": name, "family": family, "criterion": criterion}
    return _fit_cached(file, read_version(file), tuple(sorted(options.items())))


@lru_cache(maxsize=256)
def _fit_cached(path: Path, version: FileVersion, options: tuple[tuple[str, Any], ...]) -> Fit:
    return fit(path, **dict(options))
