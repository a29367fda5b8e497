"""The ``spn watch`` command, a page that follows model files while the user edits them.

The page consists of *panels*, such as the diagram or the measures of one model. Read the modules
in this order:

- ``tasks`` defines a task, which holds everything that one panel is computed from;
- ``panels``, ``plots`` and ``controls`` compute the contents, with the help of ``calls``;
- ``access`` decides which files a value on the page may name;
- ``session`` decides which tasks are due, and which results are still current;
- ``workers`` runs tasks in processes that can be stopped at any moment.

The page itself is ``templates/watch.html``, ``watch.js`` and ``watch.css`` in :mod:`spn.viz`.
``spn play`` opens the same page, with the token game started.
"""

import signal
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any

from typer import Argument

from spn.cli.codes import Code
from spn.cli.command import Assignments, Command, flag, option
from spn.cli.inputs import model_file, parse_assignments
from spn.cli.terminal import echo, print_note
from spn.cli.watch.tasks import Revision
from spn.core.errors import DataError, ModelError, SpnError, make_error, suggest
from spn.core.formatting import join_names
from spn.io.loading import overridable_names
from spn.io.sources import split_net_name
from spn.viz.server import PageServer
lazy from spn.cli.watch.session import Session
lazy from spn.cli.watch.workers import start_fork_server
lazy from spn.viz.html import render_page

PAGE_SEED = 1  # A fixed seed gives the same page each time.


@dataclass(kw_only=True)
class PageCommand(Command):
    """A command that serves the live page on this machine."""

    port: Annotated[
        int | None, option("Port of the server (default: any free one).", "N", least=1, most=65535)
    ] = None
    no_browser: Annotated[bool, flag("--no-browser", "Only print the address.")] = False

    def serve(
        self,
        files: list[str],
        settings: dict[str, str],
        seed: int,
        lossy: bool = False,
        **view: Any,
    ) -> int:
        """Serve the page until Ctrl-C or a request to terminate, and return the exit code.

        `view` is what the page shows at first, as for ``Session.change_view``.
        """
        paths = {argument: _find_file(argument) for argument in files}
        _check_names(settings, paths.values())
        given = tuple(settings.items())
        revisions = [
            Revision(argument, path, seed, lossy, given, given) for argument, path in paths.items()
        ]
        with _until_stopped():
            start_fork_server()  # It warms up while this process imports the rest.
            assets = ["page", "tokengame/page/game", "watch"]
            page = render_page("watch.html", assets, files=list(paths))
            with (
                Session(revisions) as session,
                PageServer(page, session.actions, self.port or 0) as server,
            ):
                session.change_view(view)
                echo(f"serving {join_names(paths)} at {server.address}")
                sys.stdout.flush()
                print_note("press Ctrl-C to stop")
                with nullcontext() if self.no_browser else server.open_browser():
                    server.serve_forever()
        return Code.OK


@dataclass(kw_only=True)
class Watch(PageCommand):
    """Show models in a browser, and update the page whenever a file is saved.

    The page shows errors, the diagram, the measures and the properties. It also follows imported
    files and fitted traces. Its controls change parameters without writing to any file.

    Examples:
      spn watch net.spn
      spn watch sgd/ssp.spn sgd/async_ps.spn -p workers=8
      spn watch net.spn --no-browser --port 8000
    """

    files: Annotated[list[str], Argument(metavar="FILE", help="Model files.")]
    parameter: Assignments = None
    seed: Annotated[int, option("Random seed.", "N", least=0)] = PAGE_SEED

    def run(self) -> int:
        return self.serve(self.files, parse_assignments(self.parameter), self.seed)


@contextmanager
def _until_stopped() -> Iterator[None]:
    """End a block at SIGTERM or SIGHUP as at Ctrl-C, so that its workers and files are removed."""
    defaults = signal.SIG_DFL, signal.default_int_handler  # `nohup` lets SIGHUP be ignored.
    numbers = (kind for kind in signal.Signals if kind.name in ("SIGINT", "SIGTERM", "SIGHUP"))
    previous = {x: handler for x in numbers if (handler := signal.getsignal(x)) in defaults}

    def stop(*_: object) -> None:
        # `timeout` and shells send a second signal, which must not cut the clean-up short.
        for number in previous:
            signal.signal(number, lambda *_: None)
        raise KeyboardInterrupt

    try:
        with suppress(KeyboardInterrupt):
            for number in previous:
                signal.signal(number, stop)
            yield
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)


def _find_file(argument: str) -> Path:
    path = model_file(argument)
    if argument == "-" or not split_net_name(path)[0].is_file():
        message = f"cannot watch {argument}, because it is not a regular file"
        raise make_error(DataError, "E0902", message, help="save the model in a file first")
    return path


def _check_names(settings: dict[str, str], paths: Iterable[Path]) -> None:
    """Reject a value of -p that none of the files declares."""
    if not settings:
        return
    try:
        declared = [name for path in paths for name in overridable_names(path)]
    except SpnError:
        return  # The page will show this error, and list the unused values once it is repaired.
    for name in settings:
        if name not in declared:
            message = f"there is no parameter or distribution {name}"
            raise make_error(ModelError, "E0212", message, help=suggest(name, declared))
