"""The files that a model refers to: its imports, and the data of its distributions.

The compiler opens no files itself, and gets them through :class:`Files`.
"""

import glob
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from fractions import Fraction
from functools import partial, wraps
from itertools import filterfalse
from pathlib import Path
from typing import Any, cast

import numpy as np

from spn.core import resources
from spn.core.arrays import Floats
from spn.core.distributions.base import Distribution
from spn.core.distributions.factory import build_distribution
from spn.core.distributions.families import FAMILIES
from spn.core.distributions.family import assign
from spn.core.errors import DataError, ModelError, make_error
from spn.core.expr.nodes import Exact
from spn.core.files import track
from spn.core.source import Source
from spn.io.sources import (
    find,
    is_file,
    normalise_path,
    read_bundled_import,
    read_source,
    suggest_file,
)
from spn.lang.distributions import Fitted, Resolver
from spn.lang.include import Reader
from spn.lang.syntax.ast import Text
lazy from spn.io.replays import replay_file
lazy from spn.lang.distribution_files import FILE_OPTIONS
lazy from spn.traces import read_rows
lazy from spn.traces.fitting import fit_file
lazy from spn.traces.fitting.clean import outlier_warnings
lazy from spn.traces.fitting.independence import describe_lost_order, is_about_order, judge_order
lazy from spn.traces.fitting.inputs import select_durations
lazy from spn.traces.fitting.recorded import read_recorded
lazy from spn.traces.fitting.resample import refit_resampled, resample_indices


def _check_importable(file: str) -> None:
    """Refuse other kinds of files unread, since a syntax error would quote their contents."""
    if not file.endswith((".spn", ".csv")):
        raise make_error(
            ModelError,
            "E0234",
            f"cannot import {file}: its name must end in .spn for a model or .csv for a table",
            help="add the suffix, or convert a net of another tool with spn export",
        )


def _remembered[T](read: Callable[..., T]) -> Callable[..., T]:
    """Make a method of :class:`Files` read each data file only once."""

    @wraps(read)
    def recall(files: Files, file: Text, *options: Mapping[str, str]) -> T:
        key = read.__name__, file.span.source.name, file.value, repr(options)
        if key not in files.data:
            files.data[key] = read(files, file, *options)
        return cast("T", files.data[key])

    return recall


class Files(Resolver, Reader):
    """File access for ``fit``, ``empirical``, ``replay``, ``joint`` and ``import``.

    With a ``bootstrap_seed``, the data are resampled with replacement. ``overrides`` names the
    values that were given by the caller, whose paths are relative to the working directory.

    Everything that was read is kept, so a pickled model can be rebuilt on a machine without the
    files.
    """

    def __init__(
        self, base: Path, bootstrap_seed: int | None = None, overrides: Iterable[str] = ()
    ) -> None:
        self._folders = {f"<{name}>": Path() for name in overrides}  # by name of the source
        self.bootstrap_seed = bootstrap_seed
        self.base = base
        self.data: dict[tuple[str, ...], object] = {}
        self._imports: dict[tuple[str, str], Source] = {}
        self.sample_sizes: list[int] = []
        self.warnings: list[str] = []

    def library(self, file: str, importer: Source) -> Source:
        """Read an imported model or table, or raise SpnError.

        The search order is the importer's directory, the working directory and the bundled models.
        """
        key = file, importer.name
        if key not in self._imports:
            self._imports[key] = self._read_import(file, importer)
        return self._imports[key]

    @property
    def imported(self) -> list[Source]:
        """The files that have been imported, directly or not."""
        return list(self._imports.values())

    def _read_import(self, file: str, importer: Source) -> Source:
        _check_importable(file)
        beside = self._folders.get(importer.name, self.base)
        root = resources.folder("models")
        if beside.is_relative_to(root) and not is_file(beside / file) and is_file(root / file):
            beside = root  # A folder of that name in the working directory must not change them.
        if beside.is_relative_to(root) and (bundled := read_bundled_import(beside, file)):
            self._folders[bundled.name] = Path(bundled.name).parent
            return bundled
        # The bundled files name each other from their common folder, and so does a copy of them all.
        nearby = [beside / file, *([beside / ".." / file] if is_file(root / file) else [])]
        track(*nearby, Path(file))
        for path in (*nearby, find(file)):
            if is_file(path):
                source = read_source(normalise_path(path))
                self._folders[source.name] = path.parent
                return source
        help = suggest_file(beside / file) if (beside / file).parent.is_dir() else ""
        if similar := sorted(root.glob(f"*/{glob.escape(Path(file).name)}")):
            name = min(similar, key=lambda path: path.parent.name == "intro").relative_to(root)
            help = f'for the bundled file, write `import "{name.as_posix()}"`'
        places = (
            f"looked for beside {importer.name}, in the current folder and among the models of "
            "the package"
        )
        raise make_error(
            DataError,
            "E0801",
            f"there is no file {file}",
            help=help or places,
            notes=[places] if help else [],
        )

    def _find(self, file: Text) -> Path:
        """Look next to the file that names a data file, next to the model, and in the working
        directory.
        """
        folders = self._folders.get(file.span.source.name, self.base), self.base, Path()
        paths = [folder / file.value for folder in folders]
        track(*paths)
        return next(filter(Path.exists, paths), paths[0])

    @_remembered
    def fit(self, file: Text, options: Mapping[str, str]) -> Fitted:
        """Fit a distribution to the durations in a file."""
        keywords: dict[str, Any] = dict(options)
        fitted = fit_file(self._find(file), **keywords)
        self.sample_sizes.append(fitted.distribution.sample_size)
        if self.bootstrap_seed is not None:
            # The other options of fit(…) do not concern the reader.
            reading = {k: v for k, v in options.items() if k in FILE_OPTIONS["replay"]}
            name = reading.pop("name", None)
            mark = reading.pop("mark", None)
            select = partial(select_durations, self._find(file), name, mark, reading)
            seed = [self.bootstrap_seed, *Path(file.value).name.encode()]
            fitted = replace(fitted, distribution=refit_resampled(fitted, select, seed))
        return Fitted(
            distribution=fitted.distribution,
            description=fitted.describe(),
            warnings=tuple(filterfalse(is_about_order, fitted.warnings)),
        )

    @_remembered
    def rows(self, file: Text, options: Mapping[str, str]) -> dict[str, tuple[Exact, ...]]:
        """Read the columns of a table for ``joint``, in seconds."""
        columns = read_rows(self._find(file), warn=self.warnings.append, **options)
        totals: Any = sum(columns.values())
        self.warnings += outlier_warnings(totals / 1e9)
        self.sample_sizes.extend(len(values) for values in columns.values())
        rows = self._select(file, totals)
        return {
            name: tuple(Fraction(v, 10**9) for v in values[rows].tolist())
            for name, values in columns.items()
        }

    @_remembered
    def examples(self, file: Text) -> Floats:
        """Read a table as an array of shape (rows, columns), in seconds."""
        columns = read_rows(self._find(file), warn=self.warnings.append)
        return np.asarray(np.column_stack(list(columns.values())) / 1e9)

    @_remembered
    def empirical(self, file: Text, options: Mapping[str, str]) -> Distribution:
        """Read the durations for ``empirical``."""
        reading = dict(options)
        name = reading.pop("name", None)
        mark = reading.pop("mark", None)
        draws = reading.pop("draws", "")
        recorded = read_recorded(self._find(file), name, mark, reading, is_pooled=True)
        values = recorded.durations
        seconds = values / 1e9
        pooling = filterfalse(is_about_order, recorded.pooling)
        self.warnings += [*recorded.warnings, *pooling, *outlier_warnings(seconds)]
        self.sample_sizes.append(len(values))
        exact = tuple(Fraction(v, 10**9) for v in values[self._select(file, seconds)].tolist())
        distribution = build_distribution(FAMILIES["empirical"], {"values": exact})
        effect = judge_order(seconds, are_gaps=recorded.are_instants)
        assign(distribution, lost_order=describe_lost_order(effect, recorded.pooling, draws))
        return distribution

    @_remembered
    def replay(self, file: Text, options: Mapping[str, str]) -> Distribution:
        """Read the durations for ``replay``. A bootstrap leaves them as they are."""
        reading = dict(options)
        position = reading.pop("position", "")
        distribution, warnings = replay_file(self._find(file), file.value, reading, position)
        self.warnings += warnings
        return distribution

    def _select(self, file: Text, values: Any) -> Any:
        """Return the index of the values to use. Equally long series of a file share one draw."""
        if self.bootstrap_seed is None:
            return slice(None)
        return resample_indices(values, [self.bootstrap_seed, *Path(file.value).name.encode()])
