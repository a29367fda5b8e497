"""The secret of the live page, and the files that its values may name."""

import stat
import sys
import threading
import webbrowser
from pathlib import Path
from queue import Queue
from urllib.parse import urlsplit
from urllib.request import url2pathname

import pytest

from spn.cli.watch.calls import load_revision
from spn.cli.watch.tasks import Revision
from spn.core.errors import DataError
from spn.viz.server import PageServer

MODEL = """dist work = det(1 s)
dist pause = empirical("../known.csv")  // not empirical("../private.csv")
place a = 1, b
timed go : a -> b ~ work
timed back : b -> a ~ pause
"""


@pytest.fixture
def opened(monkeypatch, tmp_path):
    """The addresses with which a browser is started."""
    addresses = Queue()
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr(webbrowser, "open", lambda address: addresses.put(address) or True)
    return addresses


def test_the_browser_gets_a_private_file_that_is_removed_at_the_end(opened):
    with PageServer("", {}) as server, server.open_browser():
        address = opened.get(timeout=60)
        file = Path(url2pathname(urlsplit(address).path))
        assert server.secret not in address and server.address in file.read_text()
        assert sys.platform == "win32" or stat.S_IMODE(file.stat().st_mode) == 0o600
    assert not file.exists()


@pytest.mark.heavy
def test_the_file_leads_to_the_page_only_once(tab, opened):
    with PageServer('<link rel="icon" href="data:,"><h1>here</h1>', {}) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        with server.open_browser():
            tab.goto(opened.get(timeout=60))
            assert tab.inner_text("h1") == "here" and not server.redirection.exists()
        server.shutdown()


@pytest.fixture
def load(tmp_path, monkeypatch):
    """Load a model in a subfolder of the working directory, with a value from the page."""
    monkeypatch.chdir(tmp_path)
    Path("model/data").mkdir(parents=True)
    Path("model/net.spn").write_text(MODEL)
    for name in ("known", "given", "private", "model2", "model/data/own"):
        Path(f"{name}.csv").write_text("duration_s\n2\n4\n")
    given = (("work", 'empirical("given.csv")'),)
    path = tmp_path / "model/net.spn"
    return lambda value: load_revision(Revision("net", path, 1, False, (("work", value),), given))


@pytest.mark.parametrize(
    "value",
    [
        'empirical("data/own.csv")',
        'empirical("model/data/../data/own.csv", column = "duration_s")',
        'empirical("../known.csv")',
        'empirical("given.csv")',
        'scale(empirical("given.csv"), 1)',
    ],
)
def test_own_files_can_be_named(load, value):
    assert load(value).net.transitions[0].distribution.mean() == 3


@pytest.mark.parametrize(
    "value",
    [
        'empirical("private.csv")',  # in the working directory
        'empirical("../private.csv")',
        'empirical("../missing.csv")',
        'empirical("../model2.csv")',
        'fit("data/../../private.csv")',
        'fit("{folder}/private.csv")',
        'fit("..")',
        'fit( // " name =\n"../private.csv")',
        'phases(det(1 s), "../private.csv")',
        'scale(joint("../private.csv", column = "duration_s"), 2)',
    ],
)
def test_other_files_are_refused(load, tmp_path, value):
    with pytest.raises(DataError, match="outside the folder"):
        load(value.format(folder=tmp_path.as_posix()))


@pytest.mark.skipif(sys.platform == "win32", reason="symbolic links need a privilege")
@pytest.mark.parametrize("name", ["data/link.csv", "up/private.csv", "data", "nested"])
def test_symbolic_links_do_not_lead_out(load, tmp_path, name):
    Path("model/data/link.csv").symlink_to(tmp_path / "private.csv")
    Path("model/up").symlink_to(tmp_path)
    Path("model/nested").mkdir()
    Path("model/nested/run").symlink_to(tmp_path / "model/data")
    with pytest.raises(DataError, match="outside the folder"):
        load(f'empirical("{name}")')
