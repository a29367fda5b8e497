"""Redraw docs/images with ``python -m tests.examples.figures [PAGE.md ...]``.

A picture that a page's commands write is taken from those commands, so that the two agree.
``python -m tests.validation architectures`` draws papers.svg. The screenshots of the live page
need Chromium. editor.png is a screenshot that no script redraws.
"""

import re
import shutil
import signal
import sys
import tempfile
from pathlib import Path

from playwright.sync_api import sync_playwright

import spn
from spn.viz.plot import Plot
from spn.viz.prediction import list_sections
from tests.examples.documents import DOCUMENTS, ROOT, Runner, blocks
from tests.viz.live_page import run_watch

FOLDER = ROOT / "docs/images"


def draw_library():
    for name in ("1f1b", "async_ps", "backup_workers", "fsdp", "local_sgd", "ssp", "sync_ps"):
        spn.draw(f"sgd/{name}.spn", FOLDER / f"{name}.svg")
    spn.draw(spn.load("sgd/all_reduce.spn", layers=2), FOLDER / "all_reduce.svg")
    spn.draw(spn.load("sgd/ssp.spn", slowest=4), FOLDER / "ssp_gantt.svg", gantt=True)
    spn.draw("rl/paced.spn", FOLDER / "paced.svg")
    cookbook = (ROOT / "docs/cookbook.md").read_text(encoding="utf-8")
    for name in re.findall(r"images/(basics/\w+)\.svg", cookbook):
        spn.draw(f"{name}.spn", FOLDER / f"{name}.svg")


def draw_timeline():
    ranks = sorted(ROOT.glob("tests/data/traces/torch_gloo/ddp_small_w2_r*"))
    prediction = spn.predict(ranks, workers=2, seed=1, explain=False)
    (section,) = list_sections(prediction)
    Plot(section.blocks[1:2]).save(FOLDER / "timeline.svg", force=True)


def capture_live_page():
    """Take screenshots of the call centre: one after a change, and one with a node and a plot."""
    # A background job ignores SIGINT, and the server would inherit that and never stop.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    with (
        run_watch(ROOT / "examples", "calls.spn") as (_, address),
        sync_playwright() as playwright,
    ):
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"))
        page = browser.new_page(viewport={"width": 1360, "height": 720}, reduced_motion="reduce")
        page.goto(address)
        wait_for_results(page)
        page.get_by_label("agents", exact=True).fill("13")
        page.keyboard.press("Enter")
        page.get_by_text("the file has 12").wait_for()
        page.evaluate("document.activeElement.blur()")
        wait_for_results(page)
        measures = page.locator("#measures-0").bounding_box()
        top = {"x": 0, "y": 0, "width": 1360, "height": measures["y"] + measures["height"] + 12}
        page.screenshot(path=FOLDER / "watch_calls.png", clip=top)

        page.locator("#diagram-0 g[data-name='waiting'] > .shape").click(force=True)
        page.get_by_role("button", name="Plot").first.click()
        page.get_by_label("agents =").fill("8,9,11..16")
        page.keyboard.press("Enter")
        page.locator("#plot .command", has_text="8,9,11..16").wait_for(state="attached")
        page.evaluate("document.activeElement.blur()")
        wait_for_results(page)
        page.evaluate("window.scrollTo(0, 0)")  # The header would otherwise cover the diagram.
        page.screenshot(path=FOLDER / "watch.png", full_page=True)


def wait_for_results(page):
    page.get_by_text("Up to date").wait_for(timeout=120_000)
    page.wait_for_function("!document.querySelector('[aria-busy=true]')", timeout=120_000)


def run_page(page):
    """Run the blocks of a page until they have written its pictures."""
    text = page.read_text(encoding="utf-8")
    runnable = [block for block in blocks(text) if block.language != "sh"]
    written = re.findall(r"\w+\.svg", "".join(block.text for block in runnable))
    missing = set(re.findall(r"images/(\w+\.svg)", text)).intersection(written)
    if not missing:
        return
    with tempfile.TemporaryDirectory() as folder:
        runner = Runner(Path(folder))
        while not all(Path(folder, name).exists() for name in missing):
            runner.run(runnable.pop(0))
        for name in missing:
            shutil.copy(Path(folder, name), FOLDER)


if __name__ == "__main__":
    for document in map(Path, sys.argv[1:] or DOCUMENTS):
        run_page(document)
    if not sys.argv[1:]:
        draw_library()
        draw_timeline()
        capture_live_page()
