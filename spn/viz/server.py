"""The local HTTP server of the live page.

It listens only on the loopback address. Other web pages and other users of the machine can reach
that address too, so every request must contain a secret path.
"""

from __future__ import annotations

import json
import secrets
from collections.abc import Callable, Mapping
from contextlib import suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer
from typing import Any

from spn.core.errors import AnalysisError, make_error
from spn.core.shell import IS_WINDOWS

HOST = "127.0.0.1"
MAX_REQUEST = 10_000_000  # bytes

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
