"""The ``spn format`` command."""

import difflib
import sys
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

from spn.cli.codes import Code
from spn.cli.command import ModelCommand, ModelFiles, flag
from spn.cli.inputs import model_files
from spn.cli.terminal import echo, print_data, print_diagnostics, print_error, print_note
from spn.core.errors import DataError, ModelError, SpnError, make_error
from spn.core.files import decode_text
from spn.core.formatting import count
from spn.core.outputs import create_output
lazy from spn.io.sources import decode_source, read_bytes
lazy from spn.io.writing import format_model, unroll_model


@dataclass(kw_only=True)
class FormatFiles(ModelCommand):
    """Rewrite model files in canonical form. The file - reads stdin and writes stdout.

    Examples:
      spn format models
      spn format --check net.spn
    """

    files: ModelFiles
    check: Annotated[bool, flag("--check", "Only show the changes; exit 1 if there are any.")] = (
        False
    )
    stdout: Annotated[bool, flag("--stdout", "Print the text instead of writing the file.")] = False
    freeze: Annotated[
        bool, flag("--freeze", "Replace each fit(...) by its result; imports are not changed.")
    ] = False
    unroll: Annotated[
        bool, flag("--unroll", "Print the net with components and loops expanded.")
    ] = False

    def writes_files(self) -> bool:
        return not (self.check or self.stdout or self.unroll)

    def run(self) -> int:
        if (self.check or self.freeze) if self.unroll else (self.parameter or self.params):
            message = "-p and --params require --unroll, which excludes --check and --freeze"
            raise make_error(ModelError, "E0905", message)
        if self.check:
            self.reject("with --check", "stdout")
        paths: list[Path | None] = [None] if self.files == ["-"] else [*model_files(self.files)]
        changed = invalid = 0
        for path in paths:
            try:
                changed += self._format(path)
            except (ModelError, DataError) as error:
                print_diagnostics(*error.diagnostics)
                invalid += 1
        if self.check and changed:
            print_error(
                f"{count(changed, 'file')} would change", "run `spn format` without --check"
            )
        elif paths[0] and not (changed or invalid or self.stdout or self.unroll):
            print_note(f"{count(len(paths), 'file')} already formatted")
        if invalid:
            return Code.USAGE
        return Code.NEGATIVE if self.check and changed else Code.OK

    def _format(self, path: Path | None) -> bool:
        """Format a file, or stdin for None, and return whether the text changed."""
        data = read_bytes(path) if path else sys.stdin.buffer.read()
        subject = path or decode_source(data, "<stdin>")
        if self.unroll:
            print_data(unroll_model(subject, params=self.overrides(subject))[1])
            if path:
                self.load(path)  # for its warnings, such as a -p without effect
            return False
        if self.freeze and path:
            with suppress(SpnError):  # A library need not be a model on its own.
                self.load(path)  # for the warnings about its fits, which the literals will lack
        after = format_model(subject, freeze=self.freeze)[1]
        before = decode_text(data)
        name = str(path or "stdin")
        if not self.check and (self.stdout or not path):
            print_data(after)
        elif before != after and self.check:
            diff = difflib.unified_diff(
                before.splitlines(), after.splitlines(), name, f"{name} (formatted)", lineterm=""
            )
            echo("\n".join(diff) or f"{name}: line breaks would become \\n")
        elif before != after and path:
            line_break = "\r\n" if b"\r" in data else "\n"
            with create_output(path) as draft:
                draft.write_bytes(after.replace("\n", line_break).encode())
            echo(f"formatted {path}")
        return before != after
