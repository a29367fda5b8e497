"""The ``spn export`` command."""

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

from spn.cli.codes import Code
from spn.cli.command import Force, ModelCommand, ModelFile, flag, option
from spn.cli.terminal import echo, print_data, print_diagnostics, print_note
from spn.core.output_kinds import OutputKind
lazy from spn.io.loading import warn_needless_lossy
lazy from spn.io.writing import export_kind, serialize_model
lazy from spn.viz.export import find_points


@dataclass(kw_only=True)
class Export(ModelCommand):
    """Convert a model to or from the format of another tool.

    Examples:
      spn export net.spn -o net.pnpro
      spn export project.PNPRO#queue -o queue.spn
    """

    file: ModelFile
    output: Annotated[str, option("Output file, or - for stdout.", "FILE", "-o", "--output")]
    force: Force = False
    to: Annotated[
        str | None, option("Format (default: by the file suffix).", "FORMAT", "--format")
    ] = None
    lossy: Annotated[
        bool, flag("--lossy", "Convert even if features are replaced or left out.")
    ] = False

    def output_kind(self, path: Path) -> OutputKind | None:
        return export_kind(self.to or "", str(path))

    def run(self) -> int:
        model = self.load(self.file, warn=False)
        exported = serialize_model(
            model, self.to or "", self.output, lossy=self.lossy, locate=find_points
        )
        # --lossy is not without effect on a .spn file if the export needs it.
        needless = warn_needless_lossy(model) if exported.losses else None
        own = (warning for warning in model.warnings if warning != needless)
        print_diagnostics(*own, *exported.warnings)
        if self.output == "-":
            if others := ", ".join(filter(None, exported.files)):
                print_note(f"the files {others} are written only if -o names a file")
            print_data(exported.files[""])
            return Code.OK
        for file in exported.save(Path(self.output)):
            echo(f"wrote {file}")
        return Code.OK
