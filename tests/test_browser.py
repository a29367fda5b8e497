"""The browser that tests of pages look through sees what goes wrong in a page, and what a reader
does reaches it.
"""

from __future__ import annotations

from pathlib import Path

from tests.browser import Browser

PAGE = """<!doctype html><meta charset=utf-8><title>t</title>
<button id=b onclick="this.textContent = 'pressed'">press</button> <input id=i>
<script>document.addEventListener('keydown', e => document.title += e.key)</script>"""


def test_a_reader_acts(browser: Browser, tmp_path: Path) -> None:
    (tmp_path / "page.html").write_text(PAGE)
    page = browser.open(tmp_path / "page.html", dark=True)
    page.click("#b")
    assert page.text("#b") == "pressed"
    page.press("ArrowLeft")
    page.click("#i")
    page.press("x")
    assert page.evaluate("[document.title, document.querySelector('#i').value]") == [
        "tArrowLeftx",
        "x",
    ]
    assert page.evaluate("matchMedia('(prefers-color-scheme: dark)').matches")
    assert page.problems == [] and page.requests == []
    assert page.picture().startswith(b"\x89PNG") and page.printed().startswith(b"%PDF")


def test_problems_and_requests_are_seen(browser: Browser, tmp_path: Path) -> None:
    (tmp_path / "page.html").write_text(
        "<!doctype html><meta charset=utf-8><img src=absent.png><script>console.error('wrong', "
        "1); undefined_name()</script>"
    )
    page = browser.open(tmp_path / "page.html")
    assert any("wrong 1" in p for p in page.problems) and any(
        "undefined_name" in p for p in page.problems
    )
    assert [Path(r).name for r in page.requests] == ["absent.png"]
