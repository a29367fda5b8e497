"""The live page in a real browser, served by the real command."""

import math
import re
import shlex
import socket
import socketserver
import threading
import time
from contextlib import chdir, contextmanager, suppress
from urllib.parse import urlsplit

import pytest

from spn.cli.main import main
from tests.datasets import DATA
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
QUEUE = """
param load : number = 0.5
place queue
timed arrive : -> queue ~ exp(rate = load / 1 s)
timed serve  : queue -> ~ exp(mean = 1 s)  servers 1
measure length = E(#queue)
"""
# No exact method applies to this part.
TANDEM = """
place first, second
timed enter : -> first ~ uniform(0 s, 4 s)
timed move  : first -> second ~ uniform(0 s, 2 s)  servers 1
timed leave : second -> ~ uniform(0 s, 2 s)  servers 1
measure last = E(#second)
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
        *({"model": 0, "instance": x, "isOpen": False} for x in state["diagrams"][0]["opened"]),
        *({"model": 0, "labels": name, "isOn": False} for name in ("values", "results")),
        *({"option": name, "value": ""} for name in state["run"]),
        {"plot": dict.fromkeys(state["plot"], "")},
        {"node": None},
        {"game": None},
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
    expect(row).to_contain_text(f"+{growth:.0f} % from {mean_working(4):.4g}")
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


def test_a_question_and_its_answer(page, file):
    expect_measure(page, "working", mean_working(4))
    file.write_text(MACHINES.replace("servers inf", ""))
    expect(page.locator(".warnings:visible")).to_contain_text("add `servers inf` to fail")
    expect(page.locator("#measures-0")).to_contain_text("depend on the questions")
    expect(page.locator("#measures-0 table")).to_have_count(0)
    expect(page.locator("#diagram-0:not(.outdated) svg")).to_contain_text("repair")
    expect(page.locator("#status")).to_have_text("Open question")
    file.write_text(MACHINES)
    expect_measure(page, "working", mean_working(4))


def test_a_question_is_shown_once_and_stops_only_numbers(page, file):
    file.write_text(MACHINES.replace("servers inf", "") + "property few : always #down < 9")
    expect(page.locator("#status")).to_have_text("Open question")
    page.get_by_label("Mean tokens and utilisation").check()
    click_node(page, "up")
    choose_plot(page, "over time", "working")
    for slot in ("diagram-0", "node", "plot"):
        expect(page.locator(f"#{slot} .badge")).to_contain_text("waits for your answer")
    page.get_by_role("button", name="Token game").click()
    expect_tokens(page, 0, up=4)
    click_node(page, "fail")
    expect(page.locator("#game .time")).to_have_text("times left out · firing 1")
    assert not re.search("so far|mean|rate|working", page.inner_text("#game aside"))
    assert page.inner_text("body").count("W0303") == 1
    expect(page.locator(".error:visible")).to_have_count(0)
    run_shown_command(page, "properties-0", file.parent)


def test_a_question_about_one_measure_is_shown_once(page, file):
    file.write_text(MACHINES.replace("servers inf", "") + QUEUE)
    expect_measure(page, "length", 1)
    expect(page.locator("#measures-0")).to_contain_text("and downtime depend on the questions")
    assert page.inner_text("body").count("W0303") == 1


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
    expect(page.locator("#measures-0 .progress")).to_contain_text("M/s")
    expect(page.locator("#measures-0 .badge")).to_contain_text("out of date")
    assert page.locator("#measures-0 .progress").evaluate("x => x.scrollWidth <= x.clientWidth")
    page.get_by_label("Parameter values").check()  # The solver does not hold up the diagram.
    expect(page.locator("#diagram-0 .command")).to_contain_text("--values")
    processes = psutil.Process(server[0].pid).children(recursive=True)
    file.write_text(MACHINES.replace("= 4", "= 7"))
    row = expect_measure(page, "working", mean_working(7))
    expect(row).to_contain_text(f"from {mean_working(4):.4g}")
    assert not all(process.is_running() for process in processes)


def test_a_long_solve_shows_provisional_values(page, file):
    """The queue has a load of 0.9999, so its simulation cannot reach the precision."""
    file.write_text("""place queue capacity 100000
        timed arrive : -> queue ~ uniform(0 s, 2 s)
        timed serve : queue -> ~ uniform(0 s, 1.9998 s) servers 1
        measure served = throughput(serve)  measure length = E(#queue)""")
    panel = page.locator("#measures-0:not(.outdated)")
    expect(panel).to_contain_text(re.compile(r"provisional value.*served.*±", re.DOTALL))
    expect(panel.locator(".progress")).to_contain_text("provisional")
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
    page.locator("[name=over]").fill("10..12")
    page.keyboard.press("Enter")
    expect(plot).to_contain_text(f"{mean_working(12, 0.1):.5g}")
    run_shown_command(page, "plot", file.parent)
    assert download(page, "plot", "SVG") == (file.parent / "plot.svg").read_bytes()


def test_a_plot_with_a_limit_marks_the_answer(page, file):
    expect(page.locator("[name=limit]")).to_be_hidden()
    page.get_by_label("Plot over machines").click()
    page.locator("[name=over]").fill("1..8")
    page.keyboard.press("Enter")
    expect(page.locator("#plot .command")).to_contain_text("1..8")
    page.locator("[name=limit]").fill("3")
    page.keyboard.press("Enter")
    expect(page.locator("#plot .error")).to_contain_text("write <= 3 or >= 3")
    page.locator("[name=limit]").fill(">= 3")
    page.get_by_label("Plot over machines").click()  # This keeps the plot and its values.
    expect(page.locator("#plot .command")).to_contain_text(re.compile(r"1\.\.8.*>= 3"))
    needed = next(n for n in range(1, 9) if mean_working(n) >= 3)
    expect(page.locator("#plot:not(.outdated)")).to_contain_text(f"working >= 3 is {needed},")
    run_shown_command(page, "plot", file.parent)
    svg = download(page, "plot", "SVG")
    assert svg == (file.parent / "plot.svg").read_bytes()
    assert f"answer: machines = {needed}".encode() in svg


def test_rows_follow_the_frame_and_not_the_results(page, file):
    def locate_places():
        page.evaluate("new Promise(done => requestAnimationFrame(() => setTimeout(done, 100)))")
        shapes = page.locator("#diagram-0 .place > .shape")
        return shapes.evaluate_all(
            "all => all.map(x => x.getBoundingClientRect()).map(x => [x.x, x.y])"
        )

    def count_rows(width):
        page.set_viewport_size({"width": width, "height": 900})
        return len({round(y / 10) for _, y in locate_places()})

    file.write_bytes((DATA / "pictures" / "chain.spn").read_bytes())
    expect(page.locator("#diagram-0 .place")).to_have_count(12)
    assert count_rows(1900) < count_rows(720)
    for width in (720, 1440):
        count_rows(width)
        before = locate_places()
        page.get_by_label("Mean tokens and utilisation").check()
        expect(page.locator("#diagram-0 .legend")).to_be_visible()
        assert locate_places() == before
        page.get_by_label("Mean tokens and utilisation").uncheck()
        expect(page.locator("#diagram-0 .legend")).to_have_count(0)

    page.get_by_role("button", name="Token game").click()  # A game continues in other rows.
    expect(page.locator("#diagram-0 .spn-board")).to_be_visible()
    assert count_rows(720) > count_rows(1900)
    expect(page.locator("#diagram-0 .spn-board")).to_be_visible()


def test_a_mechanism_is_opened_zoomed_and_downloaded(page, file):
    file.write_text('import "sgd/async_ps.spn"')
    expect(page.locator("#guarantees")).to_contain_text("unbounded")
    run_shown_command(page, "gantt-0", file.parent)
    assert download(page, "gantt-0", "SVG") == (file.parent / "net_gantt.svg").read_bytes()
    page.locator("#diagram-0 .transition[data-name^=server]").dblclick()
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


def click_node(page, name):
    page.locator(f"#diagram-0:not(.outdated) g[data-name='{name}'] > .shape").click(force=True)


def expect_result(page, name, value):
    row = page.locator(f"#node:not(.outdated) tr:has(th:text-is('{name}'))")
    expect(row.locator("td")).to_have_text(value)


def read_chart(page, slot):
    """Return the table behind a current chart, as {x: y} without the intervals."""
    panel = page.locator(f"#{slot}:not(.outdated)[aria-busy=false] .chart").first
    expect(panel).to_be_visible()
    rows = panel.locator("tbody tr").evaluate_all(
        "x => x.map(r => [...r.cells].map(c => c.textContent))"
    )
    return {x: float(y.split()[0]) for x, y in rows}


def choose_plot(page, kind, measure):
    page.get_by_label("Kind of plot").select_option(kind)
    expect(page.get_by_label("Plotted measure")).not_to_have_value("")
    page.get_by_label("Plotted measure").select_option(measure)


def test_a_place_shows_its_source_and_its_distribution(page, file):
    click_node(page, "up")
    expect(page.locator("#source pre:visible")).to_have_text("place up = machines, down")
    expect(page.locator("#source")).to_contain_text("net.spn, line 4")
    expect_result(page, "mean tokens", f"{mean_working(4):.6g}")
    weights = {str(4 - down): math.perm(4, down) * 0.2**down for down in range(5)}
    shares = {up: weight / sum(weights.values()) for up, weight in weights.items()}
    assert read_chart(page, "node") == pytest.approx(shares, rel=1e-4)
    file.write_text(MACHINES + "place")
    expect(page.locator("#node.outdated .badge")).to_have_text("out of date")
    file.write_text("\n" + MACHINES.replace("= 4", "= 6"))
    expect_result(page, "mean tokens", f"{mean_working(6):.6g}")
    expect(page.locator("#source")).to_contain_text("line 5")
    file.write_text(MACHINES.replace("up", "running"))
    expect(page.locator("#hint")).to_be_visible()
    expect(page.locator("#node")).to_be_hidden()


def test_a_transition_is_selected_with_the_keyboard(page):
    page.locator("#diagram-0 .content").focus()
    while page.evaluate("document.activeElement.dataset.name") != "repair":
        page.keyboard.press("Tab")
    page.keyboard.press("Enter")
    expect(page.locator("#source pre:visible")).to_contain_text("timed repair : down -> up")
    repairs_per_hour = mean_working(4) / 10
    expect_result(page, "throughput", f"{24 * repairs_per_hour:.6g}/d")
    expect_result(page, "utilisation", f"{200 * repairs_per_hour:.6g} %")
    page.keyboard.press("Escape")
    expect(page.locator("#source")).to_be_hidden()


def test_a_copy_of_an_array_is_selected(page, file):
    file.write_text("""place on[i in 1..2] = 1, off[i in 1..2]
        timed stop[i in 1..2] : on[i] -> off[i] ~ exp(mean = i * 1 s)
        timed start[i in 1..2] : off[i] -> on[i] ~ exp(mean = 3 s)""")
    click_node(page, "on[1]")
    expect_result(page, "mean tokens", "0.25")
    page.get_by_label("Copy or part").select_option("on[2]")
    expect_result(page, "mean tokens", "0.4")


def test_a_click_selects_the_copy_for_which_the_colour_stands(page, file):
    file.write_text("""place queue[i in 1..2] capacity 1
        timed arrive[i in 1..2] : -> queue[i] ~ exp(rate = i * 1/s)
        timed serve[i in 1..2] : queue[i] -> ~ exp(rate = 3/s) servers 1""")
    expect(page.locator("#diagram-0:not(.outdated) svg")).to_contain_text("arrive")
    page.locator("#diagram-0 .tools input[name=results]").check()
    expect(page.locator("#diagram-0 .legend")).to_be_visible()
    click_node(page, "serve[1]")
    expect(page.get_by_label("Copy or part")).to_have_value("serve[2]")


def test_measures_over_time_and_a_distribution(page, file):
    """One machine is up with probability 5/6 + exp(-0.6 t) / 6 after t hours."""
    text = MACHINES.replace("= 4", "= 1") + "measure busy = utilisation(repair)"
    file.write_text(text)
    expect_measure(page, "busy", 1 / 6)
    choose_plot(page, "over time", "working")
    assert len(read_chart(page, "plot")) == 41  # The page has chosen a range.
    set_field(page, "until", "4 h")
    expect(page.locator("#plot .command")).to_contain_text("4 h")
    for hours, value in read_chart(page, "plot").items():
        assert value == pytest.approx(5 / 6 + math.exp(-0.6 * float(hours)) / 6, rel=1e-4)
    run_shown_command(page, "plot", file.parent)

    page.get_by_label("Plotted measure").select_option("busy")
    expect(page.locator("#plot .command")).to_contain_text("--for busy")
    # The standard error is 0.016, so this fails for fewer than 1 in 1,000 seeds.
    average = (1 - (1 - math.exp(-2.4)) / 2.4) / 6
    assert read_chart(page, "plot")["4"] == pytest.approx(average, abs=0.055)
    run_shown_command(page, "plot", file.parent)
    assert download(page, "plot", "SVG") == (file.parent / "plot.svg").read_bytes()

    page.get_by_label("Kind of plot").select_option("as a distribution")
    # The page replaces a measure that has no distribution once the server has taken the change.
    expect(page.get_by_label("Plotted measure")).not_to_have_value("busy")
    page.get_by_label("Plotted measure").select_option("downtime")
    expect(page.locator("#plot")).to_contain_text("time from fail to repair")
    file.write_text(text + " +")
    expect(page.locator("#plot.outdated .badge")).to_have_text("out of date")
    file.write_text(text.replace("2 h", "3 h"))
    for hours, value in read_chart(page, "plot").items():
        assert value == pytest.approx(1 - math.exp(-float(hours) / 3), abs=1e-4)
    run_shown_command(page, "plot", file.parent)


def test_a_service_level_and_a_time_until_over_time(page, file):
    """The single machine works for 10 h on average, and is repaired in 2 h."""
    measures = """
measure prompt = P(time from fail to repair <= 100 h)
measure first  = E(time until #up == 0)
"""
    file.write_text(MACHINES.replace("= 4", "= 1") + measures)
    expect_measure(page, "working", 5 / 6)
    choose_plot(page, "over time", "first")
    for hours, value in read_chart(page, "plot").items():
        assert value == pytest.approx(1 - math.exp(-float(hours) / 10), abs=1e-4)
    set_field(page, "until", "5 h")
    expect(page.locator("#plot .command")).to_contain_text("until=5 h")
    assert list(read_chart(page, "plot"))[-1] == "5"
    run_shown_command(page, "plot", file.parent)
    page.get_by_label("Plotted measure").select_option("prompt")
    expect(page.locator("#plot .command")).to_contain_text("--for prompt")
    assert set(read_chart(page, "plot").values()) == {1}


def test_the_distribution_of_staleness(page, file):
    """A gradient misses on average one update by each of the other three workers."""
    file.write_text('import "sgd/async_ps.spn"')
    expect(page.locator("#measures-0:not(.outdated)")).to_contain_text("staleness")
    choose_plot(page, "as a distribution", "staleness")
    shares = read_chart(page, "plot")
    mean = sum(int(updates.split()[-1]) * share for updates, share in shares.items())
    assert mean == pytest.approx(3, abs=0.15)  # Each share has an interval of at most 0.01.


def locate_controls(page):
    controls = ".tools :is(button, select, input), #parameters :is(button, input), #run input"
    return page.locator(controls).evaluate_all(
        """all => all.filter(x => x.checkVisibility()).map(x => x.getBoundingClientRect())
            .map(box => [box.x, box.y + scrollY].map(Math.round))"""
    )


@pytest.mark.parametrize("size", [(1366, 650), (700, 900)])
def test_overload_is_said_once_and_moves_no_control(page, file, size):
    page.set_viewport_size(dict(zip(("width", "height"), size, strict=True)))
    file.write_text(QUEUE)
    expect_measure(page, "length", 1)
    before = locate_controls(page)
    for selector in ("#diagram-0 svg", "#measures-0 table", "#parameters", "#run"):
        expect(page.locator(selector)).to_be_in_viewport(ratio=1)
    set_field(page, "load", "2")
    expect(page.locator("#status")).to_have_text("Overloaded: queue")
    text = page.inner_text("main")
    assert text.count("without bound") == 1 and "infinite" in text
    assert "± inf" not in text and "within error" not in text
    expect(page.locator("#diagram-0 .overloaded")).to_have_attribute("data-name", "queue")
    expect(page.locator(".advised")).to_have_text("Horizon")
    assert locate_controls(page) == before
    file.write_text(QUEUE + "place")
    expect(page.locator("#status")).to_have_text("Error")
    expect(page.locator(".overloaded, .advised")).to_have_count(0)
    assert locate_controls(page) == before
    file.write_text(QUEUE)
    page.get_by_label("Reset load").click()
    expect_measure(page, "length", 1)
    expect(page.locator("#status")).to_have_text("Up to date")


def test_a_horizon_and_a_plot_for_an_overloaded_queue(page, file, capsys):
    file.write_text(QUEUE.replace("0.5", "2"))
    expect(page.locator("#status")).to_have_text("Overloaded: queue")
    page.get_by_label("Plot over load").click()
    page.locator("[name=over]").fill("0.25,0.5,2,3")
    page.keyboard.press("Enter")
    expect(page.locator("#plot .command")).to_contain_text("0.25,0.5,2,3")
    svg = download(page, "plot", "SVG")
    assert b"no steady state found" in svg and b"no finite value" not in svg
    assert page.inner_text("main").count("without bound") == 1
    page.get_by_label("Kind of plot").select_option("no plot")
    set_field(page, "Horizon", "soon")
    expect(page.locator("#measures-0.outdated .error")).to_contain_text(
        "expected a positive duration"
    )
    set_field(page, "Horizon", "1000 s")
    expect(page.locator("#status")).to_have_text("Up to date")
    # The queue grows by one job per second, so its mean is 501. The interval is 1 %.
    value = page.locator("#measures-0 tbody td").first.inner_text().split()[0]
    assert float(value) == pytest.approx(501, rel=0.03)
    run_shown_command(page, "measures-0", file.parent)
    assert value in capsys.readouterr().out


def test_a_time_limit_ends_a_run_and_is_advised(page, file):
    set_field(page, "Time limit", "3 s")
    set_field(page, "Precision", "0.0001%")
    file.write_text(QUEUE.replace("exp(mean = 1 s)", "lognormal(mean = 1 s, cv = 1)") + TANDEM)
    expect(page.locator("#status")).to_have_text("Not converged")
    expect(page.locator(".advised", has_text="Time limit")).to_be_visible()
    set_field(page, "Time limit", "5 min")
    set_field(page, "Precision", "10%")
    expect(page.locator("#status")).to_have_text("Up to date")
    expect(page.locator("#measures-0 .command")).to_contain_text("--max-seconds '5 min'")


def expect_tokens(page, firing, **tokens):
    """Check the game's state in the page's own diagram, which shows up to five tokens as dots."""
    expect(page.locator("#game:not(.outdated) .time")).to_contain_text(f"firing {firing}")
    for name, count in tokens.items():
        dots = page.locator(f"#diagram-0 [data-name='{name}'] .tokens circle")
        expect(dots).to_have_count(count)


def test_an_edit_during_the_token_game(page, file):
    page.get_by_role("button", name="Token game").click()
    expect_tokens(page, 0, up=4, down=0)
    click_node(page, "fail")
    expect_tokens(page, 1, up=3, down=1)
    page.get_by_label("fire fail").press("Enter")
    expect_tokens(page, 2, up=2, down=2)
    expect(page.locator("#source")).to_be_hidden()
    page.get_by_label("Parameter values").check()  # A new drawing keeps the game.
    expect(page.locator("#diagram-0 svg")).to_contain_text("2 h")
    expect_tokens(page, 2, up=2, down=2)
    page.locator("#diagram-0 .content").press("ArrowLeft")
    expect_tokens(page, 1, up=3, down=1)

    page.get_by_role("button", name="Play", exact=True).click()
    file.write_text(MACHINES + "place")
    expect(page.locator("#game.outdated .badge")).to_have_text("out of date")
    expect(page.locator("#game .spn-game")).to_have_attribute("inert", "")
    expect(page.locator("#diagram-0 .able")).to_have_count(0)
    file.write_text(MACHINES.replace("= 4", "= 3").replace("down", "broken"))
    expect_tokens(page, 0, up=3, broken=0)
    page.locator("#diagram-0 .content").press("ArrowRight")
    expect_tokens(page, 1, up=2, broken=1)
    set_field(page, "machines", "5")
    expect_tokens(page, 0, up=5, broken=0)

    page.get_by_role("button", name="Token game").click()
    expect(page.locator("#game")).to_be_hidden()
    expect(page.locator("#diagram-0 .able")).to_have_count(0)


def test_a_counterexample_is_stepped_through(page, file):
    file.write_text(MACHINES + "property spare : always #down < 2  property few : always #down < 9")
    page.get_by_role("button", name="Step through").click()
    for firing in range(2):
        expect_tokens(page, firing, down=firing)
        page.keyboard.press("ArrowRight")
    expect_tokens(page, 2, down=2)
    expect(page.locator("#game .message")).to_contain_text("It fails here")
    set_field(page, "machines", "1")
    expect(page.locator("#game.outdated .error")).to_contain_text("spare holds")


def test_a_counterexample_that_was_left_does_not_return(page, file):
    text = MACHINES + "property spare : always #down < 2"
    file.write_text(text)
    message = page.locator("#game:not(.outdated) .message")
    for _ in range(2):
        page.get_by_role("button", name="Step through").click()
        expect(message).to_contain_text("spare")
        page.get_by_role("button", name="New run").click()
        expect(message).to_be_empty()
    file.write_text(text.replace("= 4", "= 3"))
    expect_tokens(page, 0, up=3)
    expect(message).to_be_empty()


def test_a_box_counts_its_jobs_and_opens_during_the_game(page, file):
    file.write_text("""component Station(inp : place, out : place) {
          place free = 3, busy
          immediate start : inp, free -> busy
          timed finish : busy -> out, free ~ exp(mean = 1 s) servers inf
        }
        place todo = 1, packed, done
        use Station pack(todo, packed)
        use Station label(packed, done)
        timed again : done -> todo ~ exp(mean = 1 s)""")
    expect(page.locator("#diagram-0:not(.outdated) svg")).to_contain_text("pack")
    page.get_by_role("button", name="Token game").click()
    box = page.locator("#diagram-0 .transition[data-name^=pack]")
    expect_tokens(page, 0, todo=1)
    expect(box.locator(".tokens circle")).to_have_count(0)
    box.click()
    expect_tokens(page, 1, todo=0)
    expect(box.locator(".tokens circle")).to_have_count(1)
    box.dblclick()
    expect_tokens(page, 1, **{"pack.free": 2, "pack.busy": 1})


def test_a_deadlock_is_said_first(page, file):
    """The token stops for ever with probability 1 / (1 + 3)."""
    file.write_text("""place start = 1, stopped, running, key
        timed stop : start -> stopped ~ exp(rate = 1/s)
        timed unlock : stopped, key -> running, key ~ exp(rate = 1/s)
        timed go : start -> running ~ exp(rate = 3/s)
        timed work : running -> running ~ exp(rate = 1/s)
        measure busy = E(#running)""")
    expect(page.locator("#status")).to_have_text("Deadlock")
    expect(page.locator("#measures-0 .content > :first-child")).to_contain_text("probability 25 %")
    set_field(page, "Horizon", "1 s")
    expect(page.locator("#status")).to_have_text("Up to date")


def test_a_net_that_is_meant_to_end_has_no_deadlock(page, file):
    file.write_text("""place todo = 1, done
        timed work : todo -> done ~ exp(rate = 1/s)
        measure finished = E(#done)""")
    expect(page.locator("#measures-0")).to_contain_text("final marking with probability 100 %")
    expect(page.locator("#status")).to_have_text("Up to date")
    page.get_by_role("button", name="Token game").click()
    page.get_by_role("button", name="Step", exact=True).click()
    expect(page.locator("#game")).to_contain_text("The net has stopped in a final marking.")


def test_overload_is_shown_while_other_measures_are_computed(page, file):
    set_field(page, "Precision", "0.001%")  # The run cannot reach this.
    file.write_text(QUEUE.replace("0.5", "2") + TANDEM)
    expect(page.locator("#status")).to_have_text("Overloaded: queue")
    expect(page.locator("#measures-0")).to_contain_text("provisional value")


def test_a_distribution_covers_the_horizon(page, file):
    """An overloaded queue has no distribution of its delay in the long run."""
    file.write_text(QUEUE.replace("0.5", "2") + "measure wait = sojourn(queue)")
    set_field(page, "Horizon", "5 s")
    expect(page.locator("#measures-0:not(.outdated)")).to_contain_text("wait")
    choose_plot(page, "as a distribution", "wait")
    expect(page.locator("#plot:not(.outdated)")).to_contain_text("probability")
    expect(page.locator("#plot .command")).to_contain_text("--horizon")
    expect(page.locator("#plot")).to_contain_text("the jobs that start in the first 5 s")
    click_node(page, "queue")
    expect(page.locator("#node")).to_contain_text("Distribution of #queue over the first 5 s.")


def test_a_percentage_changes_by_points(page, file):
    """In an M/M/1 queue, the utilisation is the load."""
    file.write_text(QUEUE + "measure busy in % = P(#queue > 0)")
    expect_measure(page, "length", 1)
    set_field(page, "load", "0.6")
    expect(page.locator("#measures-0")).to_contain_text("+10 points from 50 %")


def test_the_diagram_stays_in_view_beside_an_editor(page):
    page.set_viewport_size({"width": 720, "height": 900})
    click_node(page, "up")
    expect(page.locator("#node .plot svg")).to_be_in_viewport(ratio=1)
    frame = page.locator("#diagram-0 .content")
    expect(frame).to_be_in_viewport(ratio=0.99)
    box = frame.bounding_box()
    assert page.locator("#source").bounding_box()["y"] >= box["y"] + box["height"]


def test_a_tall_diagram_stays_in_view_on_a_laptop(page):
    page.set_viewport_size({"width": 1440, "height": 900})
    frame = page.locator("#diagram-0 .content")
    frame.evaluate("frame => frame.style.height = '70vh'")
    click_node(page, "up")
    expect(page.locator("#node .plot svg")).to_be_visible()
    page.wait_for_timeout(1000)  # The page scrolls only after the time for a double click.
    expect(page.locator("#source pre:visible")).to_be_in_viewport(ratio=0.99)
    assert frame.bounding_box()["y"] >= 0


def test_many_measures_hide_no_numbers_beside_an_editor(page, file):
    page.set_viewport_size({"width": 720, "height": 900})
    file.write_text(MACHINES + "measure above[k in 1..20] = P(#up >= k)")
    expect(page.locator("#measures-0 tbody tr")).to_have_count(23)
    assert page.locator(".answer").evaluate("box => box.scrollHeight <= box.clientHeight")
    click_node(page, "repair")
    expect(page.locator("#node table")).to_be_in_viewport(ratio=0.99)
    expect(page.locator("#diagram-0 .content")).to_be_in_viewport(ratio=0.99)


def test_both_time_frames_are_named_while_a_horizon_is_set(page):
    click_node(page, "repair")
    expect(page.get_by_text("(long run)")).to_be_hidden()
    set_field(page, "Horizon", "8 h")
    expect(page.get_by_text("(long run)")).to_be_visible()
    for panel in ("#measures-0", "#node"):
        expect(page.locator(panel).get_by_text("value over 8 h")).to_be_visible()


def test_a_chosen_plot_is_in_view(page):
    page.set_viewport_size({"width": 1366, "height": 650})
    choose_plot(page, "over time", "working")
    expect(page.locator("#plot .plot svg")).to_be_in_viewport(ratio=1)


def test_the_game_adds_up_the_copies_of_a_folded_diagram(page, file):
    file.write_text('import "sgd/ssp.spn"')
    expect(page.locator("#diagram-0:not(.outdated) svg")).to_contain_text("credit")
    page.get_by_role("button", name="Token game").click()
    count_drawn = (
        """all => all.reduce((sum, x) => sum + (Number(x.textContent) || x.childElementCount), 0)"""
    )
    for firing in range(15):
        expect_tokens(page, firing)
        listed = page.locator(
            "#game table:has(th:text-is('place')) td:nth-child(2)"
        ).all_inner_texts()
        drawn = page.locator("#diagram-0 .tokens").evaluate_all(count_drawn)
        slot = page.inner_text("#game tr[data-name='server.slot'] td:nth-child(2)")
        assert drawn == sum(map(int, listed)) - int(slot)  # A box leaves out its idle server.
        page.keyboard.press("ArrowRight")


def test_play_opens_the_page_with_its_game(tab, tmp_path):
    (tmp_path / "net.spn").write_text(MACHINES)
    with chdir(tmp_path):
        arguments = ["net.spn", "-p", "machines=3", "--seed", "5"]
        assert main(["simulate", *arguments, "--horizon", "100 h", "--path", "run.csv"]) == 0
    with run_watch(tmp_path, *arguments, "--path", "run.csv", command="play") as (_, url):
        tab.goto(url)
        expect_tokens(tab, 0, up=3)
        expect(tab.locator("#game .message")).to_contain_text("The trajectory of run.csv")
        tab.keyboard.press("ArrowRight")
        expect_tokens(tab, 1, up=2)
        expect_measure(tab, "working", mean_working(3))
        tab.goto("about:blank")


def test_the_first_screen_of_a_comparison(tab, tmp_path):
    tab.set_viewport_size({"width": 1366, "height": 650})
    with run_watch(tmp_path, "sgd/async_ps.spn", "sgd/all_reduce.spn") as (_, url):
        tab.goto(url)
        verdict = tab.locator("#comparison .content p").first
        expect(verdict).to_contain_text("With 4 workers")
        for element in (
            verdict,
            tab.get_by_label("workers", exact=True),
            tab.locator("#diagram-1 svg"),
        ):
            expect(element).to_be_in_viewport(ratio=1)
        tab.locator("#diagram-1 .place").first.press("Enter")
        expect(tab.locator("#node:not(.outdated)")).to_contain_text("mean tokens")
        tab.goto("about:blank")


@pytest.mark.parametrize("size", [(1280, 800), (700, 900)])
def test_results_and_the_game_are_in_view_with_three_models(tab, tmp_path, size):
    tab.set_viewport_size({"width": size[0], "height": size[1]})
    files = ["a.spn", "b.spn", "c.spn"]
    for name in files:
        (tmp_path / name).write_text(MACHINES)
    with run_watch(tmp_path, *files) as (_, url):
        tab.goto(url)
        for model in (0, 2):
            tab.locator(f"#diagram-{model} g[data-name=up] > .shape").click(force=True)
            expect(tab.locator(f"#diagram-{model} .selected")).to_be_in_viewport(ratio=1)
            expect(tab.locator("#node:not(.outdated) tbody").first).to_be_in_viewport(ratio=1)
        tab.wait_for_timeout(600)  # The page scrolls to a node only after a possible double click.
        tab.locator("#diagram-0 .start-game").click()
        expect(tab.get_by_role("button", name="Step", exact=True)).to_be_in_viewport(ratio=1)
        expect(tab.locator("#diagram-0 svg")).to_be_in_viewport(ratio=1)
        if size[0] > 1000:
            tab.locator("#diagram-0 g[data-name=down] > .shape").click(force=True)
            expect(tab.locator("#source-title")).to_have_text("down")
            expect(tab.locator("#node:not(.outdated) tbody").first).to_be_in_viewport(ratio=1)
            expect(tab.get_by_role("button", name="Step", exact=True)).to_be_in_viewport(ratio=1)
        tab.goto("about:blank")


def test_each_model_has_its_own_summary_of_staleness(tab, tmp_path):
    files = "sgd/async_ps.spn", "sgd/ssp.spn"
    with run_watch(tmp_path, *files, "-p", "workers=3", "-p", "bound=0") as (_, url):
        tab.goto(url)
        expect(tab.locator("#measures-1:not(.outdated)")).to_contain_text("staleness")
        choose_plot(tab, "as a distribution", "staleness")
        for file in files:
            expect(tab.locator("#plot .chart .key", has_text=f"{file}: ")).to_contain_text("ean")
        tab.goto("about:blank")


def test_a_plot_without_values_chooses_them(page):
    page.get_by_label("Plot over machines").click()
    set_field(page, "machines =", "2..3")
    expect(page.locator("#plot .command")).to_contain_text("2..3")
    set_field(page, "machines =", " ")
    expect(page.locator("#plot .command")).to_contain_text("machines=1,2,3,4,5,6,7,8")
    assert len(read_chart(page, "plot")) == 8


def test_choices_of_what_was_renamed_are_cleared(page, file):
    page.locator("#diagram-0 g[data-name=down]").press("Enter")
    page.get_by_label("Plot over machines").click()
    expect(page.locator("#node:not(.outdated)")).to_contain_text("mean tokens")
    file.write_text(re.sub(r"\b(down|machines)\b", r"\1_now", MACHINES))
    expect(page.locator("#hint")).to_be_visible()
    expect(page.locator("[name=over]")).to_be_hidden()
    expect(page.locator("#status")).to_have_text("Up to date")


def test_names_that_need_backquotes(page, file):
    text = MACHINES.replace("machines", "`2 = my, n`").replace("working", "`at work, now`")
    file.write_text(text + "place `spare part`[k in 1..2] = k")
    set_field(page, "2 = my, n", "3")
    expect_measure(page, "at work, now", mean_working(3))
    run_shown_command(page, "measures-0", file.parent)
    choose_plot(page, "over time", "at work, now")
    run_shown_command(page, "plot", file.parent)
    page.get_by_label("Plot over 2 = my, n").click()
    expect(page.locator("#plot .command")).to_contain_text("--over")
    set_field(page, "limit", ">= 3")
    needed = next(n for n in range(1, 9) if mean_working(n) >= 3)
    expect(page.locator("#plot:not(.outdated)")).to_contain_text(f"is {needed},")
    run_shown_command(page, "plot", file.parent)
    page.locator("#diagram-0 g[data-name^=spare]").press("Enter")
    expect(page.locator("#copies option")).to_have_text(["spare part[1]", "spare part[2]"])


@pytest.mark.parametrize(
    ("delay", "clock", "rate"),
    [("90 min", "1.5 h", "16/d"), ("2 ms", "2 ms", "500/s"), ("20 s", "20 s", "3/min")],
)
def test_the_clock_and_the_rates_of_a_game_have_fitting_units(page, file, delay, clock, rate):
    file.write_text(f"place a = 1  timed t : a -> a ~ det({delay})")
    expect(page.locator("#diagram-0:not(.outdated) g[data-name=t]")).to_be_visible()
    page.locator(".start-game").click()
    page.get_by_role("button", name="Step", exact=True).click()
    expect(page.locator("#game .time")).to_have_text(f"{clock} · firing 1")
    expect(page.locator("#game .history")).to_contain_text(clock)
    expect(page.locator("#game tr[data-name=t] td").last).to_have_text(rate)


def test_a_game_without_units(page, file):
    file.write_text("units none  place a = 1  timed t : a -> a ~ det(0.5)")
    expect(page.locator("#diagram-0:not(.outdated) g[data-name=t]")).to_be_visible()
    page.locator(".start-game").click()
    page.get_by_role("button", name="Step", exact=True).click()
    expect(page.locator("#game .time")).to_have_text("time 0.5 · firing 1")
    expect(page.locator("#game .able")).to_have_text("tin 0.5")
    expect(page.locator("#game aside")).not_to_contain_text(re.compile(r" m?s\b"))


def test_no_field_reads_a_file_outside_the_folder(page, file, tmp_path):
    private = tmp_path / "private.csv"
    private.write_text("password\nhunter2\n")
    value = f'empirical("{private.as_posix()}")'
    page.get_by_label("Plot over machines").click()
    for name, text in (("limit", f"<= mean({value})"), ("machines =", value)):
        set_field(page, name, text)
        expect(page.locator("#plot .error")).to_contain_text("outside the folder")
        set_field(page, name, "")
        expect(page.locator("#plot .error")).to_be_hidden()
    set_field(page, "repair_time", value)
    expect(page.locator("#errors")).to_contain_text("outside the folder")
    expect(page.locator("body")).not_to_contain_text("hunter2")


def test_markup_in_names_is_shown_as_text(page, file):
    markup = "<img src=x onerror=alert(1)>"
    text = f"/// {markup}\n" + MACHINES.replace("= 4", f"= 4  // {markup}")
    for name in ("machines", "down", "working"):
        text = re.sub(rf"\b{name}\b", f"`{markup}{name}`", text)
    file.write_text(text + f"param `{markup}unused` : count = 1")
    page.get_by_label(f"Plot over {markup}machines").click()
    page.locator("#diagram-0 .place").last.press("Enter")
    for selector in (
        "#source h2",
        "#source .content",
        "#diagram-0 svg",
        "#measures-0",
        "#own",
        "#check-0",
        "#plot .content",
    ):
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
    for action in ("state", "change", "download", "play"):
        assert page.request.post(f"{root}guess/{action}", data={"version": 0}).status == 404
    assert page.request.get(address, headers={"Host": "evil.example:80"}).status == 404
    page.close()


@contextmanager
def forward_port(page, address, round_trip=0.0):
    """Show the page through a tunnel, which delays the data in both directions."""
    port = urlsplit(address).port

    def copy(source, target):
        with suppress(OSError):
            while data := source.recv(65536):
                time.sleep(round_trip / 2)
                target.sendall(data)

    def forward(client, *_):
        with socket.create_connection(("127.0.0.1", port)) as remote:
            threading.Thread(target=copy, args=(remote, client), daemon=True).start()
            copy(client, remote)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), forward) as tunnel:
        tunnel.daemon_threads = True
        threading.Thread(target=tunnel.serve_forever, daemon=True).start()
        page.goto(address.replace(f"127.0.0.1:{port}", f"localhost:{tunnel.server_address[1]}"))
        try:
            yield
        finally:
            page.goto("about:blank")
            tunnel.shutdown()


def test_a_forwarded_port(page, address):
    with forward_port(page, address):
        set_field(page, "machines", "9")
        expect_measure(page, "working", mean_working(9))


def test_quick_changes_of_a_plot_survive_a_slow_connection(page, file, address):
    file.write_text("param unused : count = 1  " + MACHINES)
    with forward_port(page, address, round_trip=0.4):
        limit = page.locator("[name=limit]")
        page.get_by_label("Plot over unused").click()
        limit.fill(">= 2")
        limit.press("Enter")
        expect(page.locator("#plot .command")).to_contain_text(">= 2")
        limit.fill(">= 3")
        page.get_by_label("Plot over machines").click()
        expect(page.locator("#plot .command")).to_contain_text("--over machines")
        assert ">= 3" in page.inner_text("#plot .command")
        expect(limit).to_have_value(">= 3")

        limit.fill(">= 4")
        limit.press("Enter")
        limit.fill(">= 5")  # The echo of the last limit must not replace what is being typed.
        expect(page.locator("#plot .command")).to_contain_text(">= 4")
        assert limit.input_value() == ">= 5"

        page.locator("#plot [name=measure]").select_option("outage")
        page.locator("[name=axis]").select_option("over time")
        expect(page.locator("#plot .command")).to_contain_text("--transient")
        assert "--for outage" in page.inner_text("#plot .command")


def test_quick_changes_of_a_diagram_survive_a_slow_connection(page, file, address):
    file.write_text('import "sgd/async_ps.spn"')
    with forward_port(page, address, round_trip=0.4):
        buttons = page.locator(".instances button:visible")
        expect(buttons.nth(1)).to_be_visible()
        names = buttons.all_inner_texts()[:2]
        page.get_by_label("Parameter values").check()
        page.request.post(f"{address}change", data={"model": 0, "labels": "results", "isOn": True})
        for name in names:
            page.locator(".instances").get_by_role("button", name=name, exact=True).click()
        command = page.locator("#diagram-0 .command")
        expect(command).to_contain_text(f"--open {','.join(names)} --values --results")


def test_a_retry_storm_is_named(page, file):
    file.write_text('import "basics/retry_storm.spn"')
    expect(page.get_by_label("load", exact=True)).to_be_attached()
    page.get_by_text("Inherited parameters").click()
    set_field(page, "load", "30")
    expect(page.locator("#status")).to_have_text("Overloaded: orphan")
    expect(page.locator("#measures-0 tr:has(th:text-is('p90')) td").first).to_have_text("unknown")


def test_several_files_and_the_end_of_the_command(browser, tmp_path):
    (tmp_path / "usual.spn").write_text(MACHINES)
    (tmp_path / "fast.spn").write_text(MACHINES.replace("2 h", "1 h"))
    page = browser.new_page()
    with run_watch(tmp_path, "usual.spn", "fast.spn", "-p", "machines=6") as (_, url):
        page.goto(url)
        for model, load in enumerate((0.2, 0.1)):
            expect_measure(page, "working", mean_working(6, load), model)
            expect(page.locator("#comparison")).to_contain_text(f"{mean_working(6, load):.6g}")
        choose_plot(page, "over time", "working")
        expect(page.locator("#plot .command")).to_contain_text("--transient")
        first, second = re.findall("--transient '(.*?)'", page.inner_text("#plot .command"))
        assert first == second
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


def test_play_uses_seed_1_and_passes_on_a_lossy_import(tab, tmp_path):
    """The import replaces the rate of `serve` by 1, so the place is full for 3/4 of the time."""
    (tmp_path / "net.PNPRO").write_text("""<project name="net" version="121"><gspn name="net">
        <nodes><place name="free" marking="1" x="1" y="1"/><place name="full" x="9" y="1"/>
        <constant name="speed" consttype="REAL" value="3" x="1" y="9"/>
        <transition name="arrive" type="EXP" delay="speed" x="5" y="1"/>
        <transition name="serve" type="EXP" delay="FN:f" x="5" y="5"/></nodes><edges>
        <arc kind="INPUT" tail="free" head="arrive"/><arc kind="OUTPUT" tail="arrive" head="full"/>
        <arc kind="INPUT" tail="full" head="serve"/><arc kind="OUTPUT" tail="serve" head="free"/>
        </edges></gspn></project>""")
    with run_watch(tmp_path, "net.PNPRO", "--lossy", command="play") as (_, url):
        tab.goto(url)
        expect_measure(tab, "E(#full)", 3 / 4)
        tab.get_by_label("Plot over speed").click()
        for speed, free in read_chart(tab, "plot").items():
            assert free == pytest.approx(1 / (1 + float(speed)), rel=1e-4)
        expect(tab.locator("#plot .command")).to_contain_text("--seed 1 ")
        for slot in ("diagram-0", "measures-0", "plot"):
            run_shown_command(tab, slot, tmp_path)
        tab.goto("about:blank")
