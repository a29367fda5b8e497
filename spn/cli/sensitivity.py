"""The ``spn sensitivity`` command."""

from dataclasses import dataclass
from typing import Annotated, Any

from spn.cli.command import AnalysisCommand, MaxStates, Method, ModelFile, option
from spn.cli.inputs import parse_names
from spn.cli.terminal import print_note, status
from spn.core.shell import format_command
lazy from spn.experiments.sensitivity import sensitivity


@dataclass(kw_only=True)
class Sensitivity(AnalysisCommand):
    """Rank parameters and transition speeds by their effect on the measures.

    The elasticity is the percentage change of a measure for a 1 % increase. With --horizon,
    simulations use common random numbers, which gives narrower intervals.

    Options for -O:
      resources  n_jobs=N

    Examples:
      spn sensitivity sgd/async_ps.spn --measure steps -o ranking.svg
    """

    file: ModelFile
    measure: Annotated[str | None, option("The measures (default: all).", "A,B")] = None
    method: Method = "auto"
    max_states: MaxStates = None

    def analyse(self, options: dict[str, Any]) -> int:
        if self.method not in ("auto", "simulate"):
            self.reject(f"with --method {self.method}", "seed", "precision")
        model = self.load(self.file)
        measures = parse_names(self.measure) if self.measure else None
        if model.sweeps:
            print_note(
                f"sweeps are evaluated by `{format_command('solve', self.file)}`; set values with -p"
            )
        return self.present(
            sensitivity(model, measures, self.method, progress=status.on_points, **options), [model]
        )
