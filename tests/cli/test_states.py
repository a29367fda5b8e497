"""Text output, JSON output and errors of ``spn states``."""

import json
from pathlib import Path

from tests.cli.conftest import Run

NET = """\
param n : count = 2 in 1..10
place up = n, down, broken
timed fail   : up -> down ~ exp(mean = 10 h) servers inf
timed repair : down -> up ~ exp(mean = 1 h) servers 1
timed lose   : down -> broken ~ exp(mean = 100 h)
immediate scrap : 2*broken -> broken
"""


def test_reachability_summary(spn: Run) -> None:
    Path("net.spn").write_text(NET)
    done = spn("states", "net.spn", "--list", "2")
    assert done.code == 0
    lines = [line.split() for line in done.out.splitlines()]
    assert done.out.startswith("net can reach 7 markings and has 1 deadlock.\n")
    assert "6 tangible (time passes in them) and 1 vanishing" in done.out
    assert "9 timed firings and 1 immediate one" in done.out
    assert "dead 1 1 token in broken fail, fail, lose, lose, scrap" in map(" ".join, lines)
    assert ["up", "0", "2"] in lines and ["broken", "0", "2"] in lines
    assert ["1", "up", "+", "down"] in lines
    assert (
        "note: 1 home marking (reachable from every marking), not including the initial" in done.out
    )
    assert "note: 2 markings of 7 listed" in done.out


def test_json_and_parameters(spn: Run) -> None:
    Path("net.spn").write_text(NET)
    done = spn("states", "net.spn", "-p", "n=1", "--json", "--list", "9")
    data = json.loads(done.out)
    assert (data["markings"], data["tangible"], data["dead"], data["live"], data["never"]) == (
        3,
        3,
        1,
        False,
        ["scrap"],
    )
    assert data["list"] == [{"up": 1}, {"down": 1}, {"broken": 1}]


def test_unbounded_and_oversized_nets(spn: Run) -> None:
    Path("queue.spn").write_text("place q\ntimed arrive : -> q ~ exp(rate = 1/s)\n")
    done = spn("states", "queue.spn")
    assert (
        (done.code, done.out) == (3, "")
        and "E0600" in done.err
        and "arrive can be repeated for ever" in done.err
    )
    Path("net.spn").write_text(NET)
    done = spn("states", "net.spn", "-p", "n=10", "--max-states", "20")
    assert done.code == 3 and "E0602" in done.err and "the limit of 20 states" in done.err
