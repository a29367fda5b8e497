"""Open nets are drawn in the direction of flow, and timed transitions in one notation.

The measurements are read from the SVG, as a user would see them. So that they do not repeat the
rule of the layout, the *jobs' arcs* are defined by the marking: they are the input, output and flush
arcs that tokens from an arrival can pass without entering a place that starts with tokens.
"""

import json
import random
import re
import xml.etree.ElementTree as ET
from itertools import pairwise

import pytest

import spn
from spn.viz.diagram import graphviz
from spn.viz.diagram.placement import find_overlaps
from tests.datasets import DATA
from tests.models.shipped import COMPLETE

SVG = "{http://www.w3.org/2000/svg}"
NETS = DATA / "open_nets"
PAGE_WIDTH = 482  # points; 17 cm


def list_arrivals(net):
    """Return the transitions that put back all that they take, and add something."""
    arrivals = []
    for t in net.transitions:
        taken = {arc.place for arc in t.arcs if arc.kind in ("input", "flush")}
        if taken < {arc.place for arc in t.arcs if arc.kind == "output"}:
            arrivals.append(t.name)
    return arrivals


def name_path(path):
    return path.parent.name if path.stem == "model" else path.stem


CANDIDATES = [path for path in COMPLETE if path.parent.name == "basics"]
CANDIDATES += sorted(DATA.glob("ordinary/*/model.spn")) + sorted(NETS.glob("*.spn"))
# Loading a model is slow, so the text tells which have a transition without an input arc.
ARRIVAL = re.compile(r"timed \S+( in \S+)? *: *([?!]\S+ +|street )*->")
OPEN = [path for path in CANDIDATES if ARRIVAL.search(path.read_text("utf-8", "replace"))]


class Picture:
    """The positions of the nodes and frames in a drawing, and the corners of its arcs."""

    def __init__(self, drawing):
        svg = ET.fromstring(drawing.svg())
        self.width = float(svg.get("viewBox").split()[2])
        self.nodes = []
        self.centres = {}
        self.marked = set()
        self.arcs = []
        self.frames = []
        for group in svg.iter(f"{SVG}g"):
            kind, _, detail = group.get("class").partition(" ")
            if kind in ("place", "transition"):
                self.nodes.append(group)
                centre = float(group.get("data-x")), float(group.get("data-y"))
                for name in group.get("data-members", group.get("data-name")).split():
                    self.centres[name] = centre
                if kind == "place" and len(group.find(f"{SVG}g")):
                    self.marked.add(centre)
            elif kind == "arc" and detail in ("input", "output", "flush"):
                ends = [group.get("data-place"), group.get("data-transition")]
                numbers = re.findall(r"[\d.]+", group.find(f"{SVG}path").get("d"))
                self.arcs.append((ends[::-1] if detail == "output" else ends, numbers[::2]))
            elif kind == "frame":
                border = group.findall(f"{SVG}rect")[-1]
                sides = [float(border.get(side)) for side in ("x", "y", "width", "height")]
                self.frames.append((group.get("data-name"), *sides))

    def x(self, name):
        return self.centres[name][0]

    def y(self, name):
        return self.centres[name][1]

    def measure_leftward_share(self, arrivals):
        """Return the share of the jobs' arcs that end further left than they start.

        An arc that returns to the start of the next row counts as pointing left.
        """
        arcs = [tuple(self.centres[name] for name in ends) for ends, _ in self.arcs]
        passed = {self.centres[name] for name in arrivals}
        first_places = {head for tail, head in arcs if tail in passed and (head, tail) not in arcs}
        resources = self.marked - first_places
        for _ in arcs:
            passed |= {head for tail, head in arcs if tail in passed} - resources
        jobs = [(tail, head) for tail, head in arcs if tail in passed and head in passed]
        return sum(head[0] < tail[0] for tail, head in jobs) / len(jobs)


@pytest.mark.parametrize("path", OPEN, ids=name_path)
def test_jobs_enter_on_the_left_and_move_to_the_right(path):
    model = spn.load(path)
    arrivals = list_arrivals(model.net)
    drawing = spn.draw(model)
    picture = Picture(drawing)
    assert picture.measure_leftward_share(arrivals) <= 1 / 5
    assert max(map(picture.x, arrivals)) < picture.width / 3
    assert find_overlaps(drawing.scene) == []


def test_no_open_net_is_left_out():
    closed = [path for path in CANDIDATES if path not in OPEN]
    assert [name_path(path) for path in closed if list_arrivals(spn.load(path).net)] == []


@pytest.mark.parametrize("name", ["routed_array", "job_shop", "stations", "station_array"])
@pytest.mark.parametrize("options", [{"open": "all"}, {"unfold": True}, {"notation": "bars"}])
def test_other_views_follow_the_flow_too(name, options):
    model = spn.load(NETS / f"{name}.spn")
    picture = Picture(spn.draw(model, **options))
    assert picture.measure_leftward_share(list_arrivals(model.net)) <= 1 / 5


def test_the_main_path_is_straight_and_feedback_returns_underneath():
    picture = Picture(spn.draw("basics/rework.spn"))
    main = ["arrive", "testing", "test", "tested", "ship"]
    assert sorted(main, key=picture.x) == main
    assert max(map(picture.y, main)) - min(map(picture.y, main)) < 2
    assert all(picture.y(name) > picture.y("ship") + 20 for name in ("reject", "repair"))


def test_the_main_path_leads_to_the_servers_and_not_to_the_timeout():
    picture = Picture(spn.draw(NETS / "payments.spn"))
    heights = [picture.y(name) for name in ("submit", "queue", "take", "working", "charge")]
    assert max(heights) - min(heights) < 2
    assert picture.y("expire") > max(heights) + 20


@pytest.mark.parametrize(
    ("name", "resource", "busy"),
    [
        ("clinic", "room", "in_exam"),
        ("call_backs", "idle", "talking"),
        ("routed_array", "idle[1]", "busy[1]"),
        ("loss", "space2", "buffer2"),
    ],
)
def test_a_resource_is_above_the_place_where_it_is_busy(name, resource, busy):
    picture = Picture(spn.draw(NETS / f"{name}.spn"))
    assert picture.x(resource) == pytest.approx(picture.x(busy))
    assert 0 < picture.y(busy) - picture.y(resource) < 100


def test_a_server_that_starts_switched_off_is_a_resource():
    model = spn.parse("""place queue, idle, busy, off = 1
    timed arrive : -> queue ~ exp(rate = 1/s)
    timed boot : off -> idle ~ det(2 s)
    immediate start : queue, idle -> busy
    timed serve : busy -> idle ~ exp(rate = 3/s)""")
    picture = Picture(spn.draw(model))
    assert picture.x("idle") == pytest.approx(picture.x("busy"))


@pytest.mark.parametrize("name", ["clinic", "call_backs", "kanban", "breakdowns", "loss"])
def test_columns_do_not_depend_on_the_order_of_declarations(name):
    """DOT has the columns before any wrapping, as the length of each arc."""

    def list_lengths(lines):
        dot = spn.draw(spn.parse("\n".join(lines))).dot
        return sorted(re.findall(r"(\S.* -> .*) \[(dir=back)?.*minlen=(\d+)", dot))

    lines = (NETS / f"{name}.spn").read_text(encoding="utf-8").splitlines()[1:]
    transitions = [line for line in lines if line.startswith(("timed", "immediate"))]
    others = [line for line in lines if line not in transitions]
    expected = list_lengths(lines)
    assert expected
    for seed in range(3):
        random.Random(seed).shuffle(transitions)
        assert list_lengths(others + transitions) == expected


@pytest.mark.parametrize("name", ["tandem", "clinic", "long_array"])
def test_a_long_chain_keeps_names_of_seven_points_on_a_page(name):
    assert 10 * PAGE_WIDTH / spn.draw(NETS / f"{name}.spn").scene.width >= 7


def test_a_resource_stays_in_the_row_of_its_transitions():
    picture = Picture(spn.draw(NETS / "build_farm.spn"))
    assert picture.x("pick") < picture.x("idle_runners") < picture.x("collect")
    assert picture.y("pick") == pytest.approx(picture.y("collect"), abs=2)


def test_a_row_ends_after_a_frame_and_not_within_the_branches_that_follow():
    picture = Picture(spn.draw(NETS / "web_service.spn"))
    returns = [(a, b) for (a, b), _ in picture.arcs if picture.x(b) < picture.x(a) - 200]
    assert returns == [("app[1].serve", "lookup")]


@pytest.mark.parametrize("options", [{}, {"open": "all"}, {"unfold": True}])
def test_a_place_that_is_passed_to_a_component_shows_its_order(options):
    assert ">order fifo<" in spn.draw(NETS / "web_service.spn", **options).svg()


def test_each_row_of_a_chain_reads_from_left_to_right():
    picture = Picture(spn.draw(NETS / "tandem.spn"))
    chain = ["arrive", *(f"{kind}{k}" for k in range(1, 13) for kind in ("queue", "serve"))]
    returns = [(a, b) for a, b in pairwise(chain) if picture.x(b) < picture.x(a)]
    assert len(returns) == 3
    for a, b in pairwise(chain):
        if (a, b) in returns:
            assert b.startswith("queue") and picture.y(b) > picture.y(a) + 50
        else:
            assert picture.y(b) == pytest.approx(picture.y(a), abs=1)
    for _, xs in picture.arcs:  # Even an arc that returns leaves and arrives towards the right.
        assert float(xs[0]) < float(xs[1]) and float(xs[-2]) < float(xs[-1])


@pytest.mark.parametrize("name", ["job_shop", "stations", "long_array"])
@pytest.mark.parametrize("options", [{"open": "all"}, {"unfold": True}])
def test_a_frame_encloses_its_own_nodes_and_no_others(name, options):
    drawing = spn.draw(NETS / f"{name}.spn", **options)
    picture = Picture(drawing)
    for node in drawing.diagram.nodes:
        x, y = picture.centres[node.name]
        around = [
            title
            for title, left, top, width, height in picture.frames
            if left < x < left + width and top < y < top + height
        ]
        assert around == [frame.title for frame in node.frames]


def test_dot_gives_other_programs_the_direction_of_flow():
    layout = json.loads(graphviz.render(spn.draw("basics/rework.spn").dot, "json"))
    x = {node["name"].split()[1]: float(node["pos"].split(",")[0]) for node in layout["objects"]}
    assert x["arrive"] < x["testing"] < x["test"] < x["tested"] < x["ship"] < x["repair"]


def list_notations(drawing):
    """Return "boxes" for each timed transition with its name inside, and "bars" for the others."""
    timed = [g for g in Picture(drawing).nodes if g.get("data-timing") not in (None, "immediate")]
    return {"bars" if g.find(f"{SVG}text[@class='name']") is None else "boxes" for g in timed}


@pytest.mark.parametrize(
    "path", ["basics/mm1k.spn", "basics/polling.spn", NETS / "clinic.spn", "sgd/ssp.spn"], ids=str
)
def test_the_notation_does_not_depend_on_the_layout(path):
    model = spn.load(path)
    assert list_notations(spn.draw(model)) == {"boxes"}
    assert list_notations(spn.draw(model, notation="bars")) == {"bars"}


def test_a_net_without_its_file_has_bars_by_default():
    model = spn.load("basics/rework.spn")
    assert list_notations(spn.draw(model, unfold=True)) == {"bars"}
    assert list_notations(spn.draw(model.net)) == {"bars"}
    assert list_notations(spn.draw(model.net, notation="boxes")) == {"boxes"}


@pytest.mark.parametrize("notation", ["bars", "boxes"])
@pytest.mark.parametrize("form", ["svg", "tikz", "dot", "mermaid"])
def test_both_notations_show_the_delay(form, notation):
    text = spn.draw("basics/rework.spn", notation=notation).render(form).decode()
    assert "15 min" in text


def test_dot_has_the_notation_of_the_picture():
    bar = 'PORT="t" FIXEDSIZE="TRUE" WIDTH="11"'
    assert bar not in spn.draw("basics/rework.spn").dot
    assert spn.draw("basics/rework.spn", notation="bars").dot.count(bar) == 3


def test_an_unknown_notation_is_rejected():
    with pytest.raises(spn.AnalysisError, match="notation must be bars or boxes"):
        spn.draw("basics/rework.spn", notation="box")
    with pytest.raises(spn.AnalysisError, match="notation has no effect in a Gantt chart"):
        spn.draw("sgd/ssp.spn", notation="bars", gantt=True)
