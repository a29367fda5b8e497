"""``spn lsp``: the language server, for editors."""

from dataclasses import dataclass
from typing import Annotated

from spn.cli.codes import Code
from spn.cli.command import Command, flag
from spn.cli.terminal import print_error
from spn.core.shell import advise_extra
lazy from spn.cli.lsp.server import serve


@dataclass(kw_only=True)
class Serve(Command):
    """Run the language server for editors on stdin and stdout."""

    stdio: Annotated[
        bool, flag("--stdio", "The only transport; accepted because editors pass it.")
    ] = False

    def run(self) -> int:
        try:
            start = serve
        except ModuleNotFoundError as error:
            if (error.name or "").split(".")[0] not in ("pygls", "lsprotocol"):
                raise
            print_error("the language server needs the package pygls", advise_extra("lsp"))
            return Code.USAGE
        start()
        return Code.OK
