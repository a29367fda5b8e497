"""The ``spn structure`` command."""

from dataclasses import dataclass, replace
from typing import Annotated, Any

from spn.cli.codes import Code
from spn.cli.command import Json, Lossy, MaxSeconds, ModelCommand, ModelFile, Verbose, flag, option
from spn.cli.terminal import print_blocks, print_json, status
from spn.core.display import ResultBlock
lazy from spn.core.model import Model
lazy from spn.core.result import record_to_json
lazy from spn.routes.open_questions import require_answers
lazy from spn.structural.analysis import bounds, structure
lazy from spn.structural.liveness import decide_commoner, inapplicable
lazy from spn.structural.summary_format import heading, sections, throughput_grid

MAX_PLACES = 6  # that are printed by default
SEARCH_SHARE = 0.1  # of the time limit; there are up to seven searches, besides linear programs
SUMMARY_SECONDS = 0.25  # of nominal work on siphons, unless the user asks for them or sets a limit


@dataclass(kw_only=True)
class ShowStructure(ModelCommand):
    """Find invariants, bounds, siphons, conflicts and net classes without exploring any states.

    Examples:
      spn structure net.pnml --json
      spn structure net.spn --throughput
    """

    file: ModelFile
    verbose: Verbose = False
    throughput: Annotated[
        bool, flag("--throughput", "Also bound throughputs by linear programming.")
    ] = False
    transition: Annotated[
        list[str] | None, option("Bound this throughput. Repeatable.", "NAME", "-t", "--transition")
    ] = None
    max_sets: Annotated[int, option("Limit on the sets that each search finds.", "N", least=1)] = (
        2000
    )
    max_seconds: MaxSeconds = None
    json: Json = False
    lossy: Lossy = False

    def time_limit(self) -> float | None:
        return self.max_seconds

    def run(self) -> int:
        if self.json:
            self.reject("with --json", "verbose")
        model = self.load(self.file)
        limit = {} if self.max_seconds is None else {"seconds": SEARCH_SHARE * self.max_seconds}
        with status.stage("working"):
            data, bounds = (
                self._bound_throughputs(model) if self.throughput or self.transition else ({}, [])
            )
            analysis = structure(model, most=self.max_sets, **limit)
            if self.json:
                print_json(analysis.to_dict() | data)
                return Code.OK
            if self.verbose:
                commoner = analysis.commoner
            else:
                limits = replace(analysis.limits, seconds=limit.get("seconds", SUMMARY_SECONDS))
                commoner = decide_commoner(analysis.net, limits)
                if commoner.holds is None and not inapplicable(analysis.net) and not limit:
                    commoner = replace(commoner, why=f"{commoner.why}; --verbose searches longer")
        print_blocks(
            [
                heading(analysis, commoner),
                analysis.to_table().head(None if self.verbose else MAX_PLACES),
                *bounds,
            ]
        )
        for title, lines in sections(analysis, commoner, self.verbose):
            print_blocks(["", title, *(f"  {line}" for line in lines)])
        if not self.verbose:
            print_blocks(
                ["", "--verbose lists all places, invariants, siphons, traps and conflicts."]
            )
        return Code.OK

    def _bound_throughputs(self, model: Model) -> tuple[dict[str, Any], list[ResultBlock]]:
        limits = bounds(require_answers(model), *self.transition or ())
        data = {"throughput": [record_to_json(b) for b in limits]}
        return data, [throughput_grid(limits, "" if model.unitless else "/s")]
