"""Results on the net, against closed forms."""

import xml.etree.ElementTree as ET

import pytest

import spn
from spn.viz.diagram.model import FrameKind

QUEUE = """
units none
place free = 2
place queue
timed arrive : free -> queue ~ exp(rate = 1)  servers 1
timed serve  : queue -> free ~ exp(rate = 2)  servers 1
"""  # M/M/1/2: the probabilities of 0, 1 and 2 jobs are 4/7, 2/7 and 1/7


def test_a_queue_with_its_averages() -> None:
    d = spn.draw(spn.parse(QUEUE), results=spn.solve).diagram
    places = {n.name: n for n in d.nodes}
    assert places["queue"].notes == ("mean 0.571", "0.143 waiting")
    assert places["free"].notes == ("28.6 % in use",)
    assert (places["queue"].heat, places["free"].heat) == pytest.approx((1 / 7, 2 / 7))
    assert places["serve"].notes[-1] == "0.857, 42.9 % busy"
    assert places["serve"].heat == pytest.approx(3 / 7)
    assert (places["arrive"].notes[-1], places["arrive"].heat) == ("0.857", None)
    assert {line.flow for line in d.lines} == {1.0}
    assert d.legend is not None and (d.legend.tokens, d.legend.throughput) == ("1", "0.86")


def parse_open_queue(arrivals: str, service: str) -> spn.Model:
    return spn.parse(f"""place queue, packing
    timed arrive : -> queue ~ exp(rate = {arrivals})
    timed serve : queue -> packing ~ exp(rate = {service}) servers 1
    timed pack : packing -> ~ exp(rate = {service}) servers inf""")


def test_a_place_that_grows_without_bound_is_the_darkest() -> None:
    model = parse_open_queue("40/h", "20/h")
    drawing = spn.draw(model, results=lambda m: spn.simulate(m, seed=1))
    nodes = {n.name: n for n in drawing.diagram.nodes}
    assert nodes["queue"].notes == ("grows", "without bound")
    assert (nodes["queue"].heat, nodes["packing"].heat) == (1, None)


def test_a_place_that_has_not_settled_is_labelled() -> None:
    model = parse_open_queue("40/h", "20/h")
    drawing = spn.draw(model, results=lambda m: spn.simulate(m, seed=1, max_firings=200_000))
    assert drawing.diagram.nodes[0].notes == ("mean unknown",)


@pytest.mark.parametrize("rate", ["5/s", "0.5/s", "3/min", "35/h", "2/h", "4/d"])
def test_an_arrival_shows_only_its_throughput_in_a_convenient_unit(rate: str) -> None:
    model = parse_open_queue(rate, f"10 * {rate}")
    arrive, serve = spn.draw(model, results=spn.solve).diagram.nodes[2:4]
    assert (arrive.notes, arrive.heat) == ((rate,), None)
    assert serve.notes[-1] == f"{rate}, 10 % busy"


def test_slow_training_is_still_shown_per_second() -> None:
    model = spn.load("sgd/all_reduce.spn", workers=1, layers=1, spread=0, apply="det(100 s)")
    legend = spn.draw(model, results=spn.solve).diagram.legend
    assert legend is not None and legend.throughput.endswith("/s")


def test_replicas_show_the_mean_of_one() -> None:
    model = spn.parse(
        "units none place up[i in 1..3] = 1 place down[i in 1..3] "
        "timed fail[i in 1..3] : up[i] -> down[i] ~ exp(rate = 1) timed mend[i in 1..3] : "
        "down[i] -> up[i] ~ exp(rate = 3)"
    )
    notes = {n.full: ", ".join(n.notes) for n in spn.draw(model, results=spn.solve).diagram.nodes}
    assert notes == {
        "up": "mean 0.75",
        "down": "mean 0.25",
        "fail": "0.75",
        "mend": "0.75",
    }


def test_a_box_is_busy_during_all_its_steps() -> None:
    """One worker computes three layers for 180 ms, and then updates for 20 ms."""
    model = spn.load("sgd/all_reduce.spn", workers=1, layers=3, spread=0, apply="det(20 ms)")
    d = spn.draw(model, results=spn.solve).diagram
    assert d.nodes[d.cycle[1]].heat == pytest.approx(0.9, rel=1e-3)


def test_links_show_utilisation() -> None:
    """4 jobs that think for 1 s on average, and a link that takes 0.5 s for each alone: 38/21 jobs
    a second.
    """
    model = spn.parse(
        "link wire(capacity = 2 MB/s) place thinking = 4 place sending "
        "timed think : thinking -> sending ~ exp(mean = 1 s) servers inf timed send : sending "
        "-> thinking ~ 1 MB over wire"
    )
    drawing = spn.draw(model, results=spn.solve)
    frame = next(f for n in drawing.diagram.nodes for f in n.frames if f.kind is FrameKind.LINK)
    assert frame.heat == pytest.approx(19 / 21, rel=1e-6) and "90.5 % used" in frame.note
    assert "mean queue" in {
        t.text for t in ET.fromstring(drawing.svg()).iter("{http://www.w3.org/2000/svg}text")
    }


def test_arrows_are_seen_where_transitions_glow() -> None:
    svg = spn.draw(spn.parse(QUEUE), results=spn.solve).svg()
    assert svg.count('"halo"') == 2 and svg.rindex('"halo"') < svg.index('"arcs"')


@pytest.mark.as_written
def test_estimates_have_few_digits() -> None:
    """A simulation of what hardly varies is sure of more digits than a picture has room for."""
    text = (
        "units none place a = 3 place b, never timed go : a -> b ~ uniform(1, 2)  servers 1 timed back : b "
        "-> a ~ det(3)"
    )
    model = spn.parse(text + " timed none : never -> a ~ exp(rate = 1)")
    drawing = spn.draw(
        model, results=lambda requested: spn.simulate(requested, seed=1, precision=0.001)
    )
    notes = {n.full: n.notes[-1] for n in drawing.diagram.nodes}
    assert (
        notes["back"] == "0.333, 100 % busy"
        and notes["none"] == "0, 0 % busy"
        and notes["never"] == "0 waiting"
    )
