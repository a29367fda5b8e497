"""The server of a live game: on this machine only, at an address with a secret in it, so that no
other page can play along.
"""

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
    """Serves a page and answers its requests; ``address`` is where. It runs by
    ``serve_forever``.
    """

    daemon_threads = True

    def __init__(self, games: Games, page: str, port: int = 0) -> None:
        """``port`` 0 takes a free one; AnalysisError E0933 where the one wanted cannot be had."""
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
        return f"http://{HOST}:{self.server_port}/{self.secret}/"


class _Handler(BaseHTTPRequestHandler):
    server: GameServer
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        """The page."""
        if self._known(""):
            self._answer(HTTPStatus.OK, "text/html; charset=utf-8", self.server.page)

    def do_POST(self) -> None:
        """A request of the game."""
        if not self._known("play"):
            return
        length = int(self.headers.get("Content-Length") or 0)
        if not 0 < length <= MAX_REQUEST:
            self._answer(HTTPStatus.BAD_REQUEST)
            return
        try:
            request = json.loads(self.rfile.read(length))
        except ValueError:
            request = None
        answer = self.server.games.answer(request if isinstance(request, dict) else {})
        self._answer(
            HTTPStatus.OK, "application/json", json.dumps(answer, separators=(",", ":")).encode()
        )

    def _known(self, name: str) -> bool:
        """Whether the address is right, and that of this server: a foreign name that leads here is
        none.
        """
        host = (self.headers.get("Host") or "").rpartition(":")[0]
        right = secrets.compare_digest(
            self.path.encode(), f"/{self.server.secret}/{name}".encode()
        ) and host in (HOST, "localhost")
        if not right:
            self.close_connection = True
            self._answer(HTTPStatus.NOT_FOUND)
        return right

    def _answer(self, status: HTTPStatus, kind: str = "text/plain", body: bytes = b"") -> None:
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

    def log_message(self, format: str, *args: object) -> None:
        """Nothing is written for requests."""
