"""The base class of the commands that open a page in the browser."""

from __future__ import annotations

import sys
import webbrowser
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from threading import Thread
from typing import Annotated

from spn.cli.codes import Code
from spn.cli.command import Command, flag, option
from spn.cli.terminal import echo, print_note
from spn.viz.server import Action, PageServer


@dataclass(kw_only=True)
class PageCommand(Command):
    """A command that serves a page on this machine."""

    port: Annotated[
        int | None, option("Port of the server (default: any free one).", "N", min=1, max=65535)
    ] = None
    no_browser: Annotated[bool, flag("--no-browser", "Only print the address.")] = False

    def serve(self, subject: str, page: str, actions: Mapping[str, Action]) -> int:
        """Serve a page until Ctrl-C is pressed, and return the exit code."""
        with PageServer(page, actions, self.port or 0) as server, suppress(KeyboardInterrupt):
            echo(f"serving {subject} at {server.address}")
            sys.stdout.flush()
            print_note("press Ctrl-C to stop")
            if not self.no_browser:  # Some browsers block until they are closed.
                Thread(target=webbrowser.open, args=(server.address,), daemon=True).start()
            server.serve_forever()
        return Code.OK
