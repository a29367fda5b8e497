"""Loopback HTTP server for live games. A secret URL keeps other web pages out."""

from __future__ import annotations

import json
import secrets
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from spn.core.errors import AnalysisError, make_error
from spn.viz.tokengame.games import Games

HOST = "127.0.0.1"
MAX_REQUEST = 10_000_000  # bytes


class GameServer(ThreadingHTTPServer):
    """Serves the game at ``address`` once ``serve_forever`` is called."""

    daemon_threads = True

    def __init__(self, games: Games, page: str, port: int = 0) -> None:
        """Bind to ``port`` (0 for any free port), or raise AnalysisError (E0933)."""
        self.games = games
        self.page = page.encode()
        self.secret = secrets.token_urlsafe(16)
        try:
            super().__init__((HOST, port), _Handler)
        except (OSError, OverflowError) as error:
            what = getattr(error, "strerror", None) or error
            help = "leave out --port to get a free one"
            raise make_error(
                AnalysisError, "E0933", f"cannot serve at port {port}: {what}", help=help
            ) from None

    @property
    def address(self) -> str:
        """The URL of the game, including its secret path."""
        return f"http://{HOST}:{self.server_port}/{self.secret}/"


class _Handler(BaseHTTPRequestHandler):
    server: GameServer
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        """Serve the page."""
        if self._check_address(""):
            self._respond(HTTPStatus.OK, "text/html; charset=utf-8", self.server.page)

    def do_POST(self) -> None:
        """Handle a game request."""
        if not self._check_address("play"):
            return
        length = int(self.headers.get("Content-Length") or 0)
        if not 0 < length <= MAX_REQUEST:
            self._respond(HTTPStatus.BAD_REQUEST)
            return
        try:
            request = json.loads(self.rfile.read(length))
        except ValueError:
            request = None
        response = self.server.games.respond(request if isinstance(request, dict) else {})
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
