"""HTML reports are self-contained, safe and usable in a browser."""

import re

import pytest

import spn
from spn.viz.html import page
from spn.viz.report import build_report
from tests.experiments.queues import queue

HOSTILE = (
    "</script><script>window.bad = 1</script><img src=x onerror='window.bad = 2'>\" "
    'onload="window.bad = 3'
)
CONTRASTS = """(() => {
  const straight = (x) => (x <= .04045 ? x / 12.92 : ((x + .055) / 1.055) ** 2.4);
  const light = (colour) => {
    const [r, g, b] = colour.match(/[\\d.]+/g).slice(0, 3).map((x) => straight(x / 255));
    return .2126 * r + .7152 * g + .0722 * b;
  };
  const behind = (e) => {
    const colour = e ? getComputedStyle(e).backgroundColor : 'rgb(255, 255, 255)';
    return / 0\\)$/.test(colour) ? behind(e.parentElement) : colour;
  };
  const poor = [];
  for (const e of document.querySelectorAll('h1, h2, h3, p, a, th, td, caption, summary, code, footer, figcaption, output, button')) {
    const [a, b] = [light(getComputedStyle(e).color), light(behind(e))].sort((x, y) => y - x);
    if ((a + .05) / (b + .05) < 4.5) poor.push(`${e.tagName} ${e.className} ${((a + .05) / (b + .05)).toFixed(2)}`);
  }
  return [...new Set(poor)];
})()"""


@pytest.fixture(scope="module")
def document():
    model = queue(extra=f"property short : always #queue < 2 // {HOSTILE}")
    table = spn.sweep(
        {"plain": model, HOSTILE: queue(load=2)}, {"slots": [1, 2, 3]}, properties=True
    )
    return build_report(table, [model], HOSTILE, title=HOSTILE)


@pytest.fixture(scope="module")
def report(document, tmp_path_factory):
    path = tmp_path_factory.mktemp("report") / "report.html"
    path.write_text(page(document), encoding="utf-8")
    return path


def test_report_is_escaped_self_contained_and_reproducible(document, report):
    text = report.read_text(encoding="utf-8")
    assert "<script>window" not in text and "<img" not in text
    ids = re.findall(r' id="(.*?)"', text)
    assert len(set(ids)) == len(ids)
    assert set(re.findall(r'(?:href|src)="(.*?)"', text)) <= {f"#{name}" for name in ids}
    assert all(
        part in text
        for part in ("throughput(serve)", "0.428571", "short does not hold after firing")
    )
    assert text == page(document)


def test_tooltips_and_legend(tab, report):
    tab.goto(report.as_uri())
    assert (
        tab.locator(".targets-0 title").nth(1).text_content()
        == "plain: rate [1/s] = 0.42857 at slots = 2"
    )
    tab.hover(".targets-0 use")
    tab.click(".legend-0")
    assert not tab.is_visible(".series-0") and tab.is_visible(".series-1")
    tab.press(".legend-0", "Enter")
    assert tab.is_visible(".series-0") and tab.evaluate("window.bad") is None


@pytest.mark.slow
def test_fits_and_has_contrast_on_screen_and_paper(tab, report):
    tab.goto(report.as_uri())
    for width, media, scheme in (
        (1280, "screen", "light"),
        (360, "screen", "dark"),
        (680, "print", "light"),
    ):
        tab.set_viewport_size({"width": width, "height": 800})
        tab.emulate_media(media=media, color_scheme=scheme)
        assert tab.evaluate("document.documentElement.scrollWidth <= innerWidth")
        assert tab.evaluate(CONTRASTS) == []
