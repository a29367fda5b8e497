"""The live page in a real browser, served by the real command."""

import math
import re
import shlex
import socket
import socketserver
import threading
from contextlib import chdir, suppress
from urllib.parse import urlsplit

import pytest

from spn.cli.main import main
from tests.viz.live_page import MACHINES, run_watch

expect = pytest.importorskip("playwright.sync_api").expect
expect.set_options(timeout=60_000)
pytestmark = pytest.mark.heavy

# One replication takes about 10^11 firings, so the simulation runs until its time limit. A queue
# that merely converges slowly would not do, because the simulator gives up on it within seconds.
ENDLESS = """
place queue, served
timed arrive : -> queue ~ uniform(0 s, 2 s)
timed serve  : queue -> served ~ uniform(0 s, 1.9 s)  servers 1
timed leave  : served -> ~ uniform(0 s, 1.9 s)  servers 1
measure length = E(#queue + #served) over 0 s..1000 years
"""


def mean_working(machines, load=0.2):
    """The closed form of the machine repair model; `load` is repair time over time to failure."""
    weights = [math.perm(machines, down) * load**down for down in range(machines + 1)]
    return sum((machines - down) * w for down, w in enumerate(weights)) / sum(weights)


def expect_measure(page, name, value, model=0):
    row = page.locator(f"#measures-{model}:not(.outdated) tr:has(th:text-is('{name}'))")
    expect(row.locator("td").first).to_have_text(f"{value:.6g}")
    return row


def set_field(page, name, text):
    page.get_by_label(name, exact=True).fill(text)
    page.keyboard.press("Enter")


def run_shown_command(page, slot, folder):
    expect(page.locator(f"#{slot}:not(.outdated)")).to_have_attribute("aria-busy", "false")
    with chdir(folder):
        assert main(shlex.split(page.inner_text(f"#{slot} .command code"))[1:]) == 0


def download(page, slot, form):
    with page.expect_download() as started:
        page.locator(f"#{slot}").get_by_label(f"Download as {form}").click()
    return started.value.path().read_bytes()


@pytest.fixture(scope="module")
def file(tmp_path_factory):
    path = tmp_path_factory.mktemp("watched") / "net.spn"
    path.write_text("")
    return path


@pytest.fixture(scope="module")
def server(browser, file):
    with run_watch(file.parent, file.name) as process_and_address:
        yield process_and_address


@pytest.fixture
def address(server):
    return server[1]


@pytest.fixture
def page(tab, file, address):
    """The page of the tutorial's net. The tests share one server, so this resets it."""
    state = tab.request.post(f"{address}state", data={"version": 0}).json()
    for change in (
        *({"name": name, "value": ""} for name, _ in state["settings"]),
        {"model": 0, "opened": [], "values": False, "results": False},
        {"measure": "", "parameter": "", "values": ""},
    ):
        tab.request.post(f"{address}change", data=change)
    file.write_text("")
    tab.goto(address)
    expect(tab.locator("#diagram-0")).to_contain_text("The net is empty")
    file.write_text(MACHINES)
    expect_measure(tab, "working", mean_working(4))
    expect(tab.locator("#status")).to_have_text("Up to date")
    return tab


def test_an_edit_updates_every_stage(page, file):
    edited = MACHINES.replace("= 4", "= 8").replace("fail ", "crash")
    file.write_text(edited + "property available : always #up > 0")
    expect(page.locator("#diagram-0 svg")).to_contain_text("crash")
    row = expect_measure(page, "working", mean_working(8))
    growth = 100 * (mean_working(8) / mean_working(4) - 1)
    expect(row).to_contain_text(f"+{growth:.0f} % from {mean_working(4):.6g}")
    expect(page.locator("#own")).to_contain_text("was 4")
    expect(page.locator("#status")).to_have_text("Fails: available")


def test_an_error_and_its_repair(page, file):
    file.write_text(MACHINES.replace("up -> down", "up -> dwon"))
    expect(page.locator("#errors")).to_contain_text("6 | timed fail")
    expect(page.locator("#errors mark")).to_have_text("dwon")
    expect(page.locator("#diagram-0.outdated svg")).to_contain_text("repair")
    for slot in ("diagram-0", "measures-0"):
        expect(page.locator(f"#{slot} .badge")).to_have_text("out of date")
    file.write_text(MACHINES.replace("= 4", "= 5"))
    expect_measure(page, "working", mean_working(5))
    expect(page.locator("#errors")).to_be_hidden()
    expect(page.locator(".outdated:visible")).to_have_count(0)


def test_a_failed_measure_leaves_the_others(page, file):
    file.write_text(
        MACHINES
        + """
    let spare : bool = #up >= 3
    measure trip = quantile(0.5, time from fail to fail)
    measure repairs = throughput(repair) total until not spare
    measure first = P(#down == 1 before not spare)
    """
    )
    # With one machine down, a repair at 0.5/h races three failures at 0.1/h each.
    expect_measure(page, "repairs", 0.5 / 0.3)
    expect_measure(page, "first", 1)
    expect(page.locator("#measures-0 .error")).to_contain_text("trip failed")
    expect(page.locator("#status")).to_have_text("Some results are missing")


def test_an_import_is_created_and_changed(page, file):
    file.write_text('import "parts/shop.spn"\nparam machines : count = 3')
    expect(page.locator("#errors")).to_contain_text("there is no file parts/shop.spn")
    imported = file.parent / "parts/shop.spn"
    imported.parent.mkdir()
    imported.write_text(MACHINES)
    expect_measure(page, "working", mean_working(3))
    imported.write_text(MACHINES.replace("2 h", "5 h"))
    expect_measure(page, "working", mean_working(3, 0.5))
    expect(page.get_by_label("machines", exact=True)).to_be_visible()
    expect(page.get_by_label("repair_time", exact=True)).to_be_hidden()
    page.get_by_text("Inherited parameters").click()
    expect(page.get_by_label("repair_time", exact=True)).to_have_value("exp(mean = 5 h)")


@pytest.mark.parametrize("source", ["trace/times.csv", "trace"])
def test_a_changed_trace_is_fitted_again(page, file, source):
    trace = file.parent / "trace/times.csv"
    trace.parent.mkdir(exist_ok=True)
    file.write_text(MACHINES.replace("exp(mean = 2 h)", f'fit("{source}", family = "exp")'))
    for hours in (1, 3):  # The maximum-likelihood mean of an exponential is the sample mean.
        trace.write_text("duration_s\n" + f"{1800 * hours}\n{5400 * hours}\n" * 10)
        expect_measure(page, "working", mean_working(4, hours / 10))


def test_saves_by_renaming(page, file):
    for machines in (5, 6):
        draft = file.with_suffix(".tmp")
        draft.write_text(MACHINES.replace("= 4", f"= {machines}"))
        draft.replace(file)
        expect_measure(page, "working", mean_working(machines))


def test_a_deleted_file(page, file):
    file.unlink()
    expect(page.locator("#errors")).to_contain_text("there is no file net.spn")
    expect(page.locator("#diagram-0.outdated svg")).to_be_visible()
    file.write_text(MACHINES.replace("= 4", "= 2"))
    expect_measure(page, "working", mean_working(2))


def test_an_edit_cancels_a_long_solve(page, file, server):
    psutil = pytest.importorskip("psutil")
    file.write_text(ENDLESS)
    expect(page.locator("#diagram-0:not(.outdated) svg")).to_contain_text("served")
    expect(page.locator("#measures-0 .badge")).to_have_text(re.compile("out of date.*M/s"))
    page.get_by_label("Parameter values").check()  # The solver does not hold up the diagram.
    expect(page.locator("#diagram-0 .command")).to_contain_text("--values")
    processes = psutil.Process(server[0].pid).children(recursive=True)
    file.write_text(MACHINES.replace("= 4", "= 7"))
    row = expect_measure(page, "working", mean_working(7))
    expect(row).to_contain_text(f"from {mean_working(4):.6g}")
    assert not all(process.is_running() for process in processes)


def test_a_long_solve_shows_provisional_values(page, file):
    """The queue has a load of 0.9999, so its simulation cannot reach the precision."""
    file.write_text("""place queue capacity 100000
        timed arrive : -> queue ~ uniform(0 s, 2 s)
        timed serve : queue -> ~ uniform(0 s, 1.9998 s) servers 1
        measure served = throughput(serve)  measure length = E(#queue)""")
    panel = page.locator("#measures-0:not(.outdated)")
    expect(panel).to_contain_text(re.compile(r"provisional value.*served.*±", re.DOTALL))
    expect(panel.locator(".badge")).to_contain_text("provisional")
    file.write_text(MACHINES.replace("= 4", "= 7"))
    expect_measure(page, "working", mean_working(7))
    expect(panel).not_to_contain_text("provisional")


def test_controls_respect_types_ranges_and_units(page, file, capsys):
    text = """
    param mttr : time = 120 min in 1 min..10 h
    param hurry : bool = false
    param crew : [usual, novice] = usual
    """ + MACHINES.replace("2 h", "mttr * if(hurry, 0.5, 1) * if(crew == novice, 3, 1)")
    file.write_text(text)
    set_field(page, "mttr", "60")
    expect_measure(page, "working", mean_working(4, 0.1))
    set_field(page, "mttr", "601")
    set_field(page, "machines", "2.5")
    expect(page.get_by_text("was not applied")).to_have_count(2)
    expect(page.get_by_label("mttr", exact=True)).to_have_value("60")
    page.get_by_label("hurry", exact=True).press("Space")
    page.get_by_role("combobox", name="crew").select_option("novice")
    expect_measure(page, "working", mean_working(4, 0.15))
    page.get_by_label("Slider for machines").press("ArrowRight")
    expect_measure(page, "working", mean_working(5, 0.15))
    page.keyboard.press("ArrowRight")  # The update has not taken the focus away.
    expect_measure(page, "working", mean_working(6, 0.15))
    run_shown_command(page, "measures-0", file.parent)
    assert f"{mean_working(6, 0.15):.6g}" in capsys.readouterr().out
    page.get_by_label("Reset machines").click()
    expect_measure(page, "working", mean_working(4, 0.15))
    assert file.read_text() == text


def test_a_value_without_a_default_and_without_a_parameter(page, file):
    file.write_text(MACHINES.replace("machines", "size").replace(" = 4", ""))
    expect(page.locator("#errors")).to_contain_text("has no default")
    set_field(page, "size", "2")
    expect_measure(page, "working", mean_working(2))
    file.write_text(MACHINES)
    expect_measure(page, "working", mean_working(4))
    expect(page.locator("#settings")).to_contain_text("size = 2 (not used)")


def test_a_plot_follows_edits_and_is_reproducible(page, file):
    page.get_by_label("Plot over machines").click()
    plot = page.locator("#plot:not(.outdated)")
    expect(plot).to_contain_text(f"{mean_working(8):.5g}")
    file.write_text(MACHINES.replace("2 h", "1 h"))
    set_field(page, "over machines =", "10..12")
    expect(plot).to_contain_text(f"{mean_working(12, 0.1):.5g}")
    run_shown_command(page, "plot", file.parent)
    assert download(page, "plot", "SVG") == (file.parent / "plot.svg").read_bytes()


def test_a_mechanism_is_opened_zoomed_and_downloaded(page, file):
    file.write_text('import "sgd/async_ps.spn"')
    expect(page.locator("#guarantees")).to_contain_text("unbounded")
    run_shown_command(page, "gantt-0", file.parent)
    assert download(page, "gantt-0", "SVG") == (file.parent / "net_gantt.svg").read_bytes()
    page.locator("#diagram-0 .transition[data-name^=server]").click()
    expect(page.locator("#diagram-0 .place[data-name='server.slot']")).to_be_visible()
    page.get_by_label("Mean tokens").check()
    diagram = page.locator("#diagram-0 svg")
    expect(diagram).to_contain_text("% busy")
    run_shown_command(page, "diagram-0", file.parent)
    assert download(page, "diagram-0", "SVG") == (file.parent / "net.svg").read_bytes()
    assert download(page, "diagram-0", "PDF").startswith(b"%PDF")
    width = diagram.bounding_box()["width"]
    page.locator("#diagram-0 .content").press("+")
    assert diagram.bounding_box()["width"] > 1.2 * width
    page.set_viewport_size({"width": 640, "height": 800})
    assert page.evaluate("document.documentElement.scrollWidth") <= 640


def test_markup_in_names_is_shown_as_text(page, file):
    markup = "<img src=x onerror=alert(1)>"
    text = f"/// {markup}\n" + MACHINES.replace("= 4", f"= 4  // {markup}")
    for name in ("machines", "down", "working"):
        text = re.sub(rf"\b{name}\b", f"`{markup}{name}`", text)
    file.write_text(text + f"param `{markup}unused` : count = 1")
    page.get_by_label(f"Plot over {markup}machines").click()
    for selector in ("#diagram-0 svg", "#measures-0", "#own", "#check-0", "#plot .content"):
        expect(page.locator(selector)).to_contain_text(markup)
    file.write_text(text + markup)
    expect(page.locator("#errors")).to_contain_text(markup)
    expect(page.locator("img")).to_have_count(0)


def test_requests_without_the_secret_are_refused(browser, address):
    page = browser.new_page()
    root = f"http://{urlsplit(address).netloc}/"
    with (
        page.expect_response(root) as refusal,
        suppress(Exception),
    ):  # Chromium shows an error page.
        page.goto(root)
    assert refusal.value.status == 404
    for action in ("state", "change", "download"):
        assert page.request.post(f"{root}guess/{action}", data={"version": 0}).status == 404
    assert page.request.get(address, headers={"Host": "evil.example:80"}).status == 404
    page.close()


def test_a_forwarded_port(page, file, address):
    port = urlsplit(address).port

    def copy(source, target):
        with suppress(OSError):
            while data := source.recv(65536):
                target.sendall(data)

    def forward(client, *_):
        with socket.create_connection(("127.0.0.1", port)) as remote:
            threading.Thread(target=copy, args=(remote, client), daemon=True).start()
            copy(client, remote)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), forward) as tunnel:
        tunnel.daemon_threads = True
        threading.Thread(target=tunnel.serve_forever, daemon=True).start()
        page.goto(address.replace(f"127.0.0.1:{port}", f"localhost:{tunnel.server_address[1]}"))
        set_field(page, "machines", "9")
        expect_measure(page, "working", mean_working(9))
        page.goto("about:blank")
        tunnel.shutdown()


def test_several_files_and_the_end_of_the_command(browser, tmp_path):
    (tmp_path / "usual.spn").write_text(MACHINES)
    (tmp_path / "fast.spn").write_text(MACHINES.replace("2 h", "1 h"))
    page = browser.new_page()
    with run_watch(tmp_path, "usual.spn", "fast.spn", "-p", "machines=6") as (_, url):
        page.goto(url)
        for model, load in enumerate((0.2, 0.1)):
            expect_measure(page, "working", mean_working(6, load), model)
            expect(page.locator("#comparison")).to_contain_text(f"{mean_working(6, load):.6g}")
        left, right = (page.locator(f"#diagram-{k}").bounding_box() for k in (0, 1))
        assert left["y"] == right["y"]
        (tmp_path / "fast.spn").write_text("place")
        expect(page.locator("#comparison .badge")).to_have_text("out of date")
        expect_measure(page, "working", mean_working(6))
    expect(page.locator("#status")).to_contain_text("Not connected")
    expect(page.locator(".panel:not(.outdated)")).to_have_count(0)
    page.close()


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["missing.spn"], "there is no file"),
        (["-"], "not a regular file"),
        (["sgd/ssp.spn", "-p", "wokers=2"], "did you mean workers?"),
    ],
)
def test_invalid_command_lines(arguments, message, capsys):
    assert main(["watch", *arguments]) == 2
    assert message in capsys.readouterr().err
