"""``spn export``: a model in the format of another tool, or a model of another tool as text of the
language.
"""

from __future__ import annotations

import argparse
from pathlib import Path

from spn.cli.codes import Code
from spn.cli.output import loaded
from spn.cli.terminal import note, report, say
from spn.core.files import write


def run(arguments: argparse.Namespace) -> int:
    """Write a model in the format asked for; what the format leaves out is told on stderr. ``-`` is
    stdout, of the first file alone.
    """
    from spn.io.loading import serialize_model

    found = serialize_model(loaded(arguments), arguments.to or "", arguments.output)
    report(*found.warnings)
    if arguments.output == "-":
        if len(found.files) > 1:
            note(
                f"left out: the files {', '.join(f for f in found.files if f)}; name a file (-o) "
                "to have them"
            )
        say(found.files[""].removesuffix("\n"))
        return Code.OK
    for file, text in found.placed(Path(arguments.output)).items():
        write(text.encode(), file)
        say(f"wrote {file}")
    return Code.OK
