"""The local HTTP server of the live page.

It listens only on the loopback address. Other web pages and other users of the machine can reach
that address too, so every request must contain a secret path. They can also list the command lines of
all processes, so a browser is sent to that path by a file that only its owner can read.
"""

import json
import os
import secrets
import sys
import tempfile
import webbrowser
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer
from threading import Thread
from typing import Any

from spn.core.errors import AnalysisError, make_error
from spn.core.shell import IS_WINDOWS

HOST = "127.0.0.1"
MAX_REQUEST = 10_000_000  # bytes
REDIRECTION = """<!doctype html>
<meta charset="utf-8">
<meta http-equiv="refresh" content="0; url={address}">
<title>spn</title>
<a href="{address}">Open the live page</a>
"""

# Answers a JSON object that the page has posted. It runs in the thread of that request.
Action = Callable[[dict[str, Any]], object]


class PageServer(ThreadingTCPServer):
    """Serves one page at ``address``, and each of its actions at ``address + name``.

    The base class is not ``HTTPServer``, whose DNS query at the start can take 35 s on macOS.
    """

    daemon_threads = True
    allow_reuse_address = not IS_WINDOWS  # There, a second server would get a port that is in use.

    def __init__(self, page: str, actions: Mapping[str, Action], port: int = 0) -> None:
        """Bind to ``port`` (0 for any free port), or raise AnalysisError (E0933)."""
        self.actions = actions
        self.page = page.encode()
        self.redirection: Path | None = None
        self.secret = secrets.token_urlsafe(16)
        try:
            super().__init__((HOST, port), _Handler)
        except OSError as error:
            help = "leave out --port to get a free one"
            raise make_error(
                AnalysisError, "E0933", f"cannot serve at port {port}: {error.strerror}", help=help
            ) from None

    @property
    def address(self) -> str:
        """The URL of the page, including its secret path."""
        return f"http://{HOST}:{self.server_address[1]}/{self.secret}/"

    @contextmanager
    def open_browser(self) -> Iterator[None]:
        """Show the page through a private file, which lasts until it is used or the block ends."""

        def start_browser() -> None:
            if not webbrowser.open(Path(name).as_uri()):
                self.remove_redirection()

        # Browsers from Snap and Flatpak have a /tmp of their own, and cannot read hidden folders.
        home = os.path.expanduser("~")
        folder = home if sys.platform == "linux" and os.access(home, os.W_OK) else None
        descriptor, name = tempfile.mkstemp(".html", "spn-open-", folder)  # with the mode 0600
        self.redirection = Path(name)
        try:
            with open(descriptor, "w", encoding="utf-8") as file:
                file.write(REDIRECTION.format(address=self.address))
            Thread(target=start_browser, daemon=True).start()  # Some block until they are closed.
            yield
        finally:
            self.remove_redirection()

    def remove_redirection(self) -> None:
        """Remove the file of :meth:`open_browser`, if there is one."""
        if self.redirection:
            with suppress(OSError):  # On Windows, the browser may still have it open.
                self.redirection.unlink()


class _Handler(BaseHTTPRequestHandler):
    server: PageServer
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True  # It would hold back each short answer for 40 ms.

    def handle(self) -> None:
        """Answer requests until the connection ends, as it does when a tab is closed."""
        with suppress(ConnectionError):
            super().handle()

    def do_GET(self) -> None:
        """Serve the page."""
        if self._check_address(""):
            self.server.remove_redirection()
            self._respond(HTTPStatus.OK, "text/html; charset=utf-8", self.server.page)

    def do_POST(self) -> None:
        """Handle an action of the page."""
        name = self.path.rpartition("/")[2]
        if not self._check_address(name):
            return
        length = int(self.headers.get("Content-Length") or 0)
        if name not in self.server.actions or not 0 < length <= MAX_REQUEST:
            self.close_connection = True
            self._respond(HTTPStatus.BAD_REQUEST)
            return
        try:
            request = json.loads(self.rfile.read(length))
        except ValueError:
            request = None
        response = self.server.actions[name](request if isinstance(request, dict) else {})
        self._respond(
            HTTPStatus.OK, "application/json", json.dumps(response, separators=(",", ":")).encode()
        )

    def _check_address(self, name: str) -> bool:
        """Verify the secret path and, to prevent DNS rebinding, the Host header."""
        host = (self.headers.get("Host") or "").rpartition(":")[0]
        valid = secrets.compare_digest(
            self.path.encode(), f"/{self.server.secret}/{name}".encode()
        ) and host in (HOST, "localhost")
        if not valid:
            self.close_connection = True
            self._respond(HTTPStatus.NOT_FOUND)
        return valid

    def _respond(self, status: HTTPStatus, kind: str = "text/plain", body: bytes = b"") -> None:
        self.send_response(status)
        headers = {
            "Content-Type": kind,
            "Content-Length": str(len(body)),
            "Cache-Control": "no-store",
            "Referrer-Policy": "no-referrer",
        }
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002 (as in the base class)
        """Suppress request logging."""
