"""The page in a browser against the engine: the same markings, the same transitions that may fire,
the same clocks for the same seed.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from threading import Thread

import pytest

from spn.core.model import Model
from spn.core.net import semantics
from spn.io.loading import load
from spn.viz.tokengame.frames import View
from spn.viz.tokengame.games import Game, Games
from spn.viz.tokengame.page import described, page
from spn.viz.tokengame.recordings import Recording, counterexample
from spn.viz.tokengame.server import GameServer
from spn.viz.tokengame.standalone import standalone
from tests.browser import Browser, Page

SECONDS = {"ns": 1e-9, "µs": 1e-6, "ms": 1e-3, "s": 1.0, "min": 60.0, "h": 3600.0, "d": 86400.0}
# What the page shows: tokens by place, and by name what may fire with the seconds that its clocks
# have left.
SHOWN = """(() => {
  const rows = n => [...document.querySelectorAll('aside table')].find(t => t.tHead.rows[0].cells[0].textContent === n).tBodies[0].rows;
  return {
    tokens: [...rows('place')].map(r => +r.cells[1].textContent.replaceAll(',', '')),
    fired: [...rows('transition')].map(r => +r.cells[1].textContent.replaceAll(',', '')),
    able: Object.fromEntries([...document.querySelectorAll('ol.able button')].map(b => [b.querySelector('b').textContent, b.querySelector('span').textContent])),
    dots: [...document.querySelectorAll('.place .tokens')].map(g => g.querySelector('text') ? +g.textContent : g.childElementCount),
    lit: document.querySelectorAll('.transition.able').length,
    time: document.querySelector('.time').textContent,
  }
})()"""  # a script


@contextmanager
def served(model: Model, seed: int, recording: Recording | None = None) -> Iterator[str]:
    """The address of a live game."""
    text = page({**described(View(model), seed=seed, recording=recording), "live": True})
    with GameServer(Games(model), text) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        yield server.address
        server.shutdown()


def still(browser: Browser, address: str | Path) -> Page:
    """The page as for a reader who wants no movement: every step is shown at once."""
    opened = browser.open("about:blank")
    opened.send(
        "Emulation.setEmulatedMedia",
        features=[{"name": "prefers-reduced-motion", "value": "reduce"}],
    )
    opened.go(address)
    at(opened, 0)
    return opened


def at(opened: Page, firing: int) -> None:
    """Wait until that firing is shown."""
    opened.wait(f"document.querySelector('.time').textContent.endsWith('firing {firing}')")


def agrees(opened: Page, game: Game) -> None:
    shown, s, net = opened.evaluate(SHOWN), game.steps, game.view.net
    assert tuple(shown["tokens"]) == tuple(shown["dots"]) == s.marking
    names = [net.transitions[t].name for t in s.may_fire()]
    assert sorted(shown["able"]) == sorted(names) and shown["lit"] == len(names)
    assert shown["fired"] == game.now()["counts"]
    for t, (_, some) in s.clocks().items():
        times = re.findall(
            r"([\d.]+(?:e-?\d+)?) (\w+)", shown["able"][net.transitions[t].name].split("(")[0]
        )
        assert [float(x) * SECONDS[unit] for x, unit in times] == pytest.approx(
            [left for left, _ in some], rel=6e-3, abs=1e-12
        )


@pytest.mark.parametrize(
    "name", ["sgd/async_ps.spn", "basics/polling.spn", "sgd/backup_workers.spn"]
)
def test_played_step_by_step_it_is_the_engine(browser: Browser, name: str) -> None:
    model = load(name)
    game = Game(View(model), seed=11)
    with served(model, 11) as address:
        opened = still(browser, address)
        agrees(opened, game)
        for k in range(12):
            opened.press("ArrowRight")
            at(opened, k + 1)
            game.go_on(k, None, 1)
            agrees(opened, game)
        able = opened.evaluate(
            "[...document.querySelectorAll('ol.able b')].map(b => b.textContent)"
        )
        opened.click(f"ol.able li:nth-child({len(able)}) button")  # the one that would fire last
        at(opened, 13)
        chosen = next(t for t in game.steps.may_fire() if model.net.transitions[t].name == able[-1])
        game.go_on(12, chosen, 1)
        agrees(opened, game)
        assert "chosen by hand" in opened.text(".message")
        for _ in range(3):
            opened.press("ArrowLeft")
        at(opened, 10)
        game.go_on(0, None, 10)
        agrees(opened, game)
        assert opened.problems == []
        assert {Path(r).name for r in opened.requests} == {"play"}


def test_a_transition_is_fired_in_the_picture_and_by_the_keyboard(browser: Browser) -> None:
    with served(load("basics/philosophers_deadlock.spn"), 1) as address:
        opened = still(browser, address)
        opened.click('.transition[aria-label="fire take3"]')
        at(opened, 1)
        opened.evaluate(
            """document.querySelector('.transition[aria-label="fire take1"]').focus()"""
        )
        opened.press("Enter")
        at(opened, 2)
        opened.press("1")
        at(opened, 3)
        assert opened.evaluate(
            "[...document.querySelectorAll('ol.history b')].map(b => b.textContent)"
        )[1:] == ["take1", "take3"]
        assert opened.text(".spoken").endswith(
            ("left1 1, left2 1, left3 1", "left1 1, left3 1, left4 1")
        ) or "fired." in opened.text(".spoken")
        opened.press("Home")
        at(opened, 0)


def test_tokens_move_along_the_arcs(browser: Browser) -> None:
    with served(load("basics/ring.spn"), 1) as address:
        opened = browser.open(address)
        at(opened, 0)
        opened.press("ArrowRight")
        opened.wait("document.querySelectorAll('.traveller').length === 1")
        at(opened, 1)
        assert opened.evaluate("document.querySelectorAll('.traveller').length") == 0


def test_it_runs_by_itself_and_pauses(browser: Browser) -> None:
    with served(load("sgd/async_ps.spn"), 1) as address:
        opened = still(browser, address)
        opened.evaluate("document.querySelector('select').value = 1000")
        opened.press(" ")
        # beyond 999
        opened.wait(
            "document.querySelector('.time').textContent.match(/firing ([\\d,]+)/)[1].length > 4"
        )
        opened.press(" ")
        opened.wait(
            "[...document.querySelectorAll('.controls button')].some(b => b.textContent === 'Play')"
        )
        assert opened.problems == []


def test_a_counterexample_is_followed_and_left(browser: Browser) -> None:
    model = load("basics/philosophers_deadlock.spn")
    with served(model, 1, counterexample(View(model), "deadlock_free")) as address:
        opened = still(browser, address)
        for k in range(4):
            opened.press("ArrowRight")
            at(opened, k + 1)
        assert (
            "no transition is enabled" in opened.text(".message")
            and opened.text("ol.able") == "nothing"
        )
        opened.press("ArrowLeft")
        at(opened, 3)
        opened.wait("document.querySelectorAll('ol.able button').length > 1")
        opened.click("ol.able li:last-child button")
        at(opened, 4)
        opened.press("ArrowRight")  # from here on by clocks
        at(opened, 5)
        assert opened.problems == []


def test_a_page_on_its_own(browser: Browser, tmp_path: Path) -> None:
    """It follows the run of the seed; where the reader chooses otherwise, the table goes on, by the
    rules of the net.
    """
    model = load("sgd/async_ps.spn")
    view = View(model)
    (tmp_path / "page.html").write_text(standalone(view, 11, firings=30), encoding="utf-8")
    opened = still(browser, tmp_path / "page.html")
    game = Game(view, seed=11)
    for k in range(8):
        at(opened, k)
        agrees(opened, game)
        game.go_on(k, None, 1)
        opened.press("ArrowRight")
    at(opened, 8)
    marking = game.steps.marking
    for k in range(8, 20):
        able = opened.evaluate(
            "[...document.querySelectorAll('ol.able b')].map(b => b.textContent)"
        )
        expected = {
            model.net.transitions[t].name: t for t in semantics.may_fire(view.rules, marking)
        }
        assert set(able) == set(expected)
        marking = semantics.fire(view.rules, expected[able[-1]], marking)
        opened.click("ol.able li:last-child button")
        at(opened, k + 1)
        assert tuple(opened.evaluate(SHOWN)["tokens"]) == marking
    assert opened.problems == [] and opened.requests == []


def test_a_name_is_found(browser: Browser) -> None:
    with served(load("sgd/async_shards.spn"), 1) as address:
        opened = still(browser, address)
        opened.press("/")
        for letter in "fetched":
            opened.press(letter)
        assert opened.evaluate("document.querySelectorAll('.picture .found').length") == 4
        # the measures stay
        assert (
            opened.evaluate(
                "[...document.querySelectorAll('aside tbody tr:not([hidden]) th')].length"
            )
            > 4
        )
        before = opened.evaluate("document.querySelector('.picture svg').getAttribute('viewBox')")
        opened.press("Enter")
        assert (
            opened.evaluate("document.querySelector('.picture svg').getAttribute('viewBox')")
            != before
        )
