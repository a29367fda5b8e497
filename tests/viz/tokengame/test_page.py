"""The page in a browser against the engine: the same markings, the same transitions that may fire,
the same clocks for the same seed.
"""

import json
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from threading import Thread

import pytest

from spn.core.model import Model
from spn.core.net import semantics
from spn.io.loading import load
from spn.viz.server import PageServer
from spn.viz.tokengame.frames import View
from spn.viz.tokengame.games import Game, Games
from spn.viz.tokengame.page import asset, describe_game, draw_board
from spn.viz.tokengame.recordings import Recording, counterexample
from spn.viz.tokengame.standalone import standalone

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
    """The address of the player with a live backend, as a notebook has it."""
    view = View(model)
    data = describe_game(view, seed, recording) | {"svg": draw_board(model)}
    send = "r => fetch('play', {method: 'POST', body: JSON.stringify(r)}).then(x => x.json())"
    text = f"""<!doctype html><meta charset=utf-8><link rel=icon href="data:,">
        <style>html, body {{ height: 100% }} {asset("game.css")}</style><main></main><script>
        {asset("game.js")} play(document.querySelector("main"), {json.dumps(data)}, {send})</script>"""
    with PageServer(text, {"play": Games(view).respond}) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        yield server.address
        server.shutdown()


def open_game(tab, address):
    tab.goto(address.as_uri() if isinstance(address, Path) else address)
    at(tab, 0)


def at(tab, firing: int) -> None:
    """Wait until that firing is shown."""
    tab.wait_for_function(
        f"() => document.querySelector('.time').textContent.endsWith('firing {firing}')"
    )


def agrees(tab, game: Game) -> None:
    displayed, s, net = tab.evaluate(SHOWN), game.steps, game.view.net
    assert tuple(displayed["tokens"]) == tuple(displayed["dots"]) == s.marking
    names = [net.transitions[t].name for t in s.may_fire()]
    assert sorted(displayed["able"]) == sorted(names) and displayed["lit"] == len(names)
    assert displayed["fired"] == game.now()["counts"]
    for t, (_, some) in s.clocks().items():
        times = re.findall(
            r"([\d.]+(?:e-?\d+)?) ?(\w*)", displayed["able"][net.transitions[t].name].split("(")[0]
        )
        assert [float(x) * SECONDS[unit or "s"] for x, unit in times] == pytest.approx(
            [left for left, _ in some], rel=6e-3, abs=1e-12
        )


@pytest.mark.slow
@pytest.mark.parametrize("name", ["intro/async_ps.spn", "basics/polling.spn"])
def test_page_matches_the_engine(tab, name: str) -> None:
    model = load(name)
    game = Game(View(model), seed=11)
    with served(model, 11) as address:
        open_game(tab, address)
        agrees(tab, game)
        for k in range(12):
            tab.keyboard.press("ArrowRight")
            at(tab, k + 1)
            game.go_on(k, None, 1)
            agrees(tab, game)
        able = tab.evaluate("[...document.querySelectorAll('ol.able b')].map(b => b.textContent)")
        tab.click(f"ol.able li:nth-child({len(able)}) button")  # the one that would fire last
        at(tab, 13)
        chosen = next(t for t in game.steps.may_fire() if model.net.transitions[t].name == able[-1])
        game.go_on(12, chosen, 1)
        agrees(tab, game)
        assert "chosen by hand" in tab.inner_text(".message")
        for _ in range(3):
            tab.keyboard.press("ArrowLeft")
        at(tab, 10)
        game.go_on(0, None, 10)
        agrees(tab, game)


def test_a_transition_is_fired_in_the_picture_and_by_the_keyboard(tab) -> None:
    with served(load("basics/philosophers_deadlock.spn"), 1) as address:
        open_game(tab, address)
        tab.click('.transition[aria-label="fire take3"]')
        at(tab, 1)
        tab.evaluate("""document.querySelector('.transition[aria-label="fire take1"]').focus()""")
        tab.keyboard.press("Enter")
        at(tab, 2)
        tab.keyboard.press("1")
        at(tab, 3)
        assert tab.evaluate(
            "[...document.querySelectorAll('ol.history b')].map(b => b.textContent)"
        )[1:] == ["take1", "take3"]
        assert tab.inner_text(".spoken").endswith(
            ("left1 1, left2 1, left3 1", "left1 1, left3 1, left4 1")
        ) or "fired." in tab.inner_text(".spoken")
        tab.keyboard.press("Home")
        at(tab, 0)


@pytest.mark.slow
def test_tokens_move_along_the_arcs(tab) -> None:
    with served(load("basics/ring.spn"), 1) as address:
        tab.emulate_media(reduced_motion="no-preference")
        tab.goto(address)
        at(tab, 0)
        tab.keyboard.press("ArrowRight")
        tab.wait_for_function("() => document.querySelectorAll('.traveller').length === 1")
        at(tab, 1)
        assert tab.evaluate("document.querySelectorAll('.traveller').length") == 0


@pytest.mark.slow
def test_autoplay_and_pause(tab) -> None:
    with served(load("intro/async_ps.spn"), 1) as address:
        open_game(tab, address)
        tab.evaluate("document.querySelector('select').value = 1000")
        tab.keyboard.press(" ")
        # beyond 999
        tab.wait_for_function(
            "() => document.querySelector('.time').textContent.match(/firing ([\\d,]+)/)[1].length > 4"
        )
        tab.keyboard.press(" ")
        tab.wait_for_function(
            "() => [...document.querySelectorAll('.controls button')].some(b => b.textContent === 'Play')"
        )


@pytest.mark.slow
def test_a_counterexample_is_followed_and_left(tab) -> None:
    model = load("basics/philosophers_deadlock.spn")
    with served(model, 1, counterexample(View(model), "deadlock_free")) as address:
        open_game(tab, address)
        for k in range(4):
            tab.keyboard.press("ArrowRight")
            at(tab, k + 1)
        assert (
            "no transition is enabled" in tab.inner_text(".message")
            and tab.inner_text("ol.able") == "nothing"
        )
        tab.keyboard.press("ArrowLeft")
        at(tab, 3)
        tab.wait_for_function("() => document.querySelectorAll('ol.able button').length > 1")
        tab.click("ol.able li:last-child button")
        at(tab, 4)
        tab.keyboard.press("ArrowRight")  # from here on by clocks
        at(tab, 5)


def test_standalone_page(tab, tmp_path: Path) -> None:
    """It follows the run of the seed; where the reader chooses otherwise, the table continues, by
    the rules of the net.
    """
    model = load("intro/async_ps.spn")
    view = View(model)
    (tmp_path / "page.html").write_text(standalone(view, 11, firings=30), encoding="utf-8")
    open_game(tab, tmp_path / "page.html")
    game = Game(view, seed=11)
    for k in range(8):
        at(tab, k)
        agrees(tab, game)
        game.go_on(k, None, 1)
        tab.keyboard.press("ArrowRight")
    at(tab, 8)
    marking = game.steps.marking
    for k in range(8, 20):
        able = tab.evaluate("[...document.querySelectorAll('ol.able b')].map(b => b.textContent)")
        expected = {
            model.net.transitions[t].name: t for t in semantics.may_fire(view.rules, marking)
        }
        assert set(able) == set(expected)
        marking = semantics.fire(view.rules, expected[able[-1]], marking)
        tab.click("ol.able li:last-child button")
        at(tab, k + 1)
        assert tuple(tab.evaluate(SHOWN)["tokens"]) == marking


@pytest.mark.slow
def test_a_name_is_found(tab) -> None:
    with served(load("intro/async_ps.spn"), 1) as address:
        open_game(tab, address)
        tab.keyboard.press("/")
        for letter in "fetched":
            tab.keyboard.press(letter)
        assert tab.evaluate("document.querySelectorAll('.picture .found').length") == 1
        # the measures stay
        assert (
            tab.evaluate("[...document.querySelectorAll('aside tbody tr:not([hidden]) th')].length")
            > 4
        )
        before = tab.evaluate("document.querySelector('.picture svg').getAttribute('viewBox')")
        tab.keyboard.press("Enter")
        assert (
            tab.evaluate("document.querySelector('.picture svg').getAttribute('viewBox')") != before
        )
