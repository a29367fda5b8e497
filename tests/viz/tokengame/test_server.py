"""The server accepts only requests from its own page, and shuts down cleanly."""

import json
import os
import re
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from http.client import HTTPConnection
from pathlib import Path
from threading import Thread
from urllib.request import urlopen

import pytest

from spn.core.errors import AnalysisError
from spn.io.loading import load
from spn.viz.server import PageServer
from spn.viz.tokengame.frames import View
from spn.viz.tokengame.games import Games
from tests.cli.conftest import Run, spn
from tests.marks import posix_only

__all__ = ["spn"]


@pytest.fixture
def server() -> Iterator[PageServer]:
    with PageServer(
        "the page", {"play": Games(View(load("basics/ring.spn"))).respond}
    ) as game_server:
        Thread(target=game_server.serve_forever, daemon=True).start()
        yield game_server
        game_server.shutdown()


def send_request(
    server: PageServer, method: str, path: str, body: str | None = None, host: str | None = None
) -> tuple[int, str]:
    connection = HTTPConnection("127.0.0.1", server.server_address[1], timeout=10)
    connection.request(method, path, body, {} if host is None else {"Host": host})
    response = connection.getresponse()
    return response.status, response.read().decode()


def test_the_page_and_a_game(server: PageServer) -> None:
    base = f"/{server.secret}/"
    assert send_request(server, "GET", base) == (200, "the page")
    status, text = send_request(server, "POST", f"{base}play", json.dumps({"begin": 1}))
    assert status == 200 and json.loads(text)["seed"] == 1
    status, text = send_request(server, "POST", f"{base}play", "no JSON")
    assert status == 200 and "error" in json.loads(text)


def test_foreign_requests_are_rejected(server: PageServer) -> None:
    base = f"/{server.secret}/"
    assert send_request(server, "GET", "/")[0] == 404
    assert send_request(server, "GET", "/x/")[0] == 404
    assert send_request(server, "POST", "/x/play", '{"begin": 1}')[0] == 404
    # a name that was made to lead here
    assert (
        send_request(server, "GET", base, host=f"evil.example:{server.server_address[1]}")[0] == 404
    )
    assert send_request(server, "POST", f"{base}play", "")[0] == 400


def test_occupied_port_is_reported(server: PageServer) -> None:
    with pytest.raises(AnalysisError, match=f"port {server.server_address[1]}") as error:
        PageServer("", {}, server.server_address[1])
    assert error.value.diagnostics[0].code == "E0933"


@posix_only
def test_the_command_serves_until_it_is_interrupted(tmp_path: Path) -> None:
    command = [
        sys.executable,
        "-m",
        "spn.cli",
        "play",
        "basics/ring.spn",
        "--no-browser",
        "--seed",
        "1",
    ]
    process = subprocess.Popen(
        command, cwd=tmp_path, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    )
    assert process.stdout is not None
    address = re.search(r"http://127\.0\.0\.1:(\d+)(/\S+/)", process.stdout.readline())
    assert address is not None
    connection = HTTPConnection("127.0.0.1", int(address[1]), timeout=10)
    connection.request("GET", address[2])
    assert b"<title>basics/ring.spn" in connection.getresponse().read()
    process.send_signal(signal.SIGINT)
    _, errors = process.communicate(timeout=20)
    assert process.returncode == 0 and "Traceback" not in errors and "rror" not in errors


def test_a_page_is_written(spn: Run) -> None:
    done = spn("play", "mm1k.spn", "--seed", 1, "-o", "game.html", "--firings", 20)
    assert (done.code, done.out) == (0, "wrote game.html\n")
    text = Path("game.html").read_text(encoding="utf-8")
    data = json.loads(
        re.search(r'<script type="application/json" id="data">(.*?)</script>', text, re.DOTALL)[1]
    )  # type: ignore[index]
    assert len(data["recording"]["frames"]) == 21 and len(data["table"]["markings"]) == 3


def test_a_trajectory_is_followed(spn: Run) -> None:
    assert spn("simulate", "mm1k.spn", "--seed", 1, "--horizon", 20, "--path", "run.csv").code == 0
    assert spn("play", "mm1k.spn", "--path", "run.csv", "-o", "game.html").code == 0
    done = spn("play", "basics/ring.spn", "--path", "run.csv", "-o", "game.html")
    assert done.code == 2 and "E0930" in done.err


@pytest.mark.parametrize(
    ("more", "message"),
    [
        (["-o", "x.html", "--port", "8000"], "--port has no effect"),
        (["--firings", "10", "--no-browser"], "--firings has no effect"),
        (["--property", "x", "-o", "x.html"], "no property x"),
        (["--property", "bounded", "-o", "x.html"], "bounded holds"),
        (["--path", "none.csv", "-o", "x.html"], "there is no file none.csv"),
    ],
)
def test_conflicting_options(spn: Run, more: list[str], message: str) -> None:
    done = spn("play", "mm1k.spn", *more)
    assert done.code in (2, 3) and message in done.err


@pytest.fixture
def home():
    """A folder with a shorter path than tmp_path, since that of a socket has at most 107 bytes."""
    with tempfile.TemporaryDirectory() as folder:
        yield Path(folder)


@pytest.mark.heavy
@pytest.mark.skipif(sys.platform != "linux", reason="needs signals, and a file in the home folder")
@pytest.mark.parametrize(
    ("command", "name", "is_group"),
    [("watch", "SIGTERM", False), ("play", "SIGTERM", True), ("watch", "SIGHUP", True)],
)
def test_a_signal_leaves_no_workers_and_no_files(tmp_path, home, command, name, is_group) -> None:
    # This browser never reads the file that leads to the page.
    environment = os.environ | {"HOME": str(home), "TMPDIR": str(home), "BROWSER": "true"}
    with subprocess.Popen(
        [sys.executable, "-m", "spn.cli", command, "basics/retry_storm.spn", "-p", "load=7/s"],
        cwd=tmp_path,
        env=environment,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as process:
        try:
            address = process.stdout.readline().split()[-1]
            state = {"version": 0, "panels": {}}
            while not state["panels"].get("measures-0", {}).get("progress"):
                with urlopen(f"{address}state", json.dumps(state).encode()) as answer:
                    state = json.load(answer)
            assert list(home.glob("spn-open-*"))
            process.send_signal(getattr(signal, name))
            if is_group:  # as `timeout` does
                os.killpg(process.pid, getattr(signal, name))
            _, errors = process.communicate(timeout=60)  # A surviving worker keeps the pipe open.
        finally:
            process.kill()
    assert (process.returncode, errors) == (0, "note: press Ctrl-C to stop\n")
    assert [path.name for path in home.iterdir() if not path.name.startswith(".")] == []


def test_a_page_shows_an_open_question_instead_of_estimates(spn: Run) -> None:
    Path("open.spn").write_text(
        "place up = 4  timed fail : up -> ~ exp(mean = 1 h)  measure working = E(#up)"
    )
    assert "W0303" in spn("play", "open.spn", "-o", "open.html").err
    data = json.loads(re.search('id="data">(.*?)</script>', Path("open.html").read_text())[1])
    assert ["W0303" in text for text in data["questions"]] == [True]
    for frame in data["recording"]["frames"]:
        assert (frame["time"], frame["clocks"]) == (None, [])
        assert (frame["tokens"], frame["measures"]) == ([None], [])
