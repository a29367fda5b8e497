"""Parameters from the command line: ``-p``, ``--params`` for a file of them, and ``--trace`` for
what a profiling trace tells. The one implementation of all commands that read models.
"""

from __future__ import annotations

import argparse
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

from spn.cli.inputs import existing_file, settings
from spn.cli.terminal import note, prose, say
from spn.core.errors import ModelError, make_error
from spn.core.source import Source
from spn.io.loading import Setting

if TYPE_CHECKING:
    from spn.sgd.calibrate import Calibration
    from spn.viz.document import Document


@dataclass(frozen=True, slots=True, kw_only=True)
class Given:
    """The values of ``-p`` (``typed``), and those that were found in a file of parameters or in a
    trace, which goes before it; ``lines`` say what was found in the trace, and ``file`` is that of
    ``--params``.
    """

    typed: Mapping[str, Setting]
    found: Mapping[str, Setting] = field(default_factory=dict)
    lines: tuple[str, ...] = ()
    file: Path | None = None

    def of(self, *models: Path | Source) -> dict[str, Setting]:
        """The values to load some models with: what is typed, and of what was found the names that
        any of them has a use for.
        """
        if not self.found and self.file is None:
            return dict(self.typed)
        from spn.io.loading import overridable_names

        known = {name for model in models for name in overridable_names(model)}
        if known.isdisjoint(self.found):
            source = "--trace" if self.lines else f"--params {self.file}"
            raise make_error(
                ModelError,
                "E0201",
                f"{source} sets no parameter of the model",
                help=f"it provides {', '.join(self.found) or 'nothing'}",
            )
        return {**{k: v for k, v in self.found.items() if k in known}, **self.typed}


def given(arguments: argparse.Namespace) -> Given:
    """All values from the command line. DataError where the file or the trace is none."""
    typed = settings(arguments.parameter)
    file = existing_file(arguments.params) if arguments.params else None
    traces = [existing_file(name) for name in getattr(arguments, "trace", None) or ()]
    found: dict[str, Setting] = {}
    lines: tuple[str, ...] = ()
    if file is not None:
        from spn.sgd.parameters import settings as values

        found.update(values(file))
    if traces:
        calibration = _calibrated(*traces)
        if replaced := [name for name in calibration.settings() if name in found]:
            note(f"--trace overrides {', '.join(replaced)} of {file}")
        found.update(calibration.settings())
        lines = calibration.lines()
    return Given(typed=typed, found=found, lines=lines, file=file)


@cache  # a report asks again, for the durations
def _calibrated(*traces: Path) -> Calibration:
    from spn.sgd.calibrate import calibrate

    return calibrate(traces)


def with_fits(document: Document, arguments: argparse.Namespace) -> Document:
    """A report with how the distributions found in the trace follow its durations, where there was
    a trace.
    """
    if getattr(arguments, "trace", None) is None:
        return document
    from spn.viz.sections import Sample, fitted

    found = _calibrated(*map(existing_file, arguments.trace))
    samples = (
        Sample(
            name,
            fit.describe(),
            fit.distribution,
            found.observed.distributions[name].values.tolist(),
        )
        for name, fit in found.distributions.items()
    )
    return fitted(document, tuple(samples))


def parameters(
    arguments: argparse.Namespace, *models: Path | Source
) -> tuple[dict[str, Setting], tuple[str, ...]]:
    """The values to load the models with, and what was found in the trace, a line each; what the
    models have no use for is noted.
    """
    chosen = given(arguments)
    values = chosen.of(*models)
    unused = [name for name in chosen.found if name not in values]
    if unused:
        used = [name for name in chosen.found if name in values and name not in chosen.typed]
        models_have = "the model has" if len(models) == 1 else "the models have"
        note(
            f"{chosen.file or 'the trace'} sets {', '.join(used) or 'nothing'}; {models_have} no "
            f"{', '.join(unused)}"
        )
    return values, chosen.lines


def print_calibration(lines: tuple[str, ...]) -> None:
    if lines:
        say("from the trace:")
        for line in lines:
            prose(f"  {line}")
        say()
