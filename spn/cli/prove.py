"""The ``spn prove`` command."""

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

from spn.cli.codes import Code
from spn.cli.command import Force, Json, Lossy, MaxSeconds, ModelCommand, ModelFile, Verbose, option
from spn.cli.inputs import parse_assignments, parse_names, usage_error
from spn.cli.terminal import print_blocks, print_json, print_note, status
from spn.core.output_kinds import OutputKind
from spn.core.outputs import write
lazy from spn.solvers.verification.prove import prove


@dataclass(kw_only=True)
class Prove(ModelCommand):
    """Prove or refute the properties of a model, without solving it.

    The exit code is 0 if all are proved, 1 if one is refuted, and otherwise 3.

    Examples:
      spn prove sgd/ssp.spn --for-all workers,bound
      spn prove sgd/ad_psgd.spn -p bipartite=false --for-all workers
      spn prove sgd/ssp.spn --for-all workers -o proof.smt2
    """

    file: ModelFile
    for_all: Annotated[str | None, option("Cover all values of these count parameters.", "A,B")] = (
        None
    )
    output: Annotated[
        str | None, option("Write the proof obligations to a .smt2 file.", "FILE", "-o", "--output")
    ] = None
    force: Force = False
    max_seconds: MaxSeconds = None
    json: Json = False
    verbose: Verbose = False
    lossy: Lossy = False

    def output_kind(self, path: Path) -> OutputKind | None:
        if path.suffix != ".smt2":
            raise usage_error(f"proof obligations are written to a .smt2 file, not {self.output!r}")
        return OutputKind.PROOF

    def run(self) -> int:
        if self.json:
            self.reject("with --json", "verbose")
        names = () if self.for_all is None else parse_names(self.for_all)
        for name in parse_assignments(self.parameter).keys() & names:
            raise usage_error(f"{name} is given with both -p and --for-all")
        model = self.load(self.file)
        with status.stage("proving"):
            proofs = prove(model, names, smtlib=bool(self.output), max_seconds=self.max_seconds)
        if self.json:
            print_json(proofs.to_dict())
        else:
            print_blocks(proofs.blocks(self.verbose))
        if self.output:
            write(proofs.smtlib.encode(), self.output)
            print_note(f"wrote {self.output}")
        if any(p.holds is False for p in proofs.properties.values()):
            return Code.NEGATIVE
        return Code.OK if proofs else Code.FAILED
