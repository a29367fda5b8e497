"""Structure, ids and themes of SVG diagrams."""

import xml.etree.ElementTree as ET
from collections import Counter

import pytest

import spn
from spn.core.errors import ModelError
from tests.viz.cluster import cluster

NS = "{http://www.w3.org/2000/svg}"


def groups(svg: str, css: str) -> list[ET.Element]:
    return [g for g in ET.fromstring(svg).iter(f"{NS}g") if css in g.get("class", "").split()]


def texts(element: ET.Element) -> list[str]:
    return [t.text or "" for t in element.iter(f"{NS}text")]


def test_the_parameter_server() -> None:
    """A golden structure: nodes with their names, shapes and texts, arcs with their ends."""
    svg = spn.draw(spn.load("models/intro/async_ps.spn"), values=True).svg()
    places = {
        g.get("data-name"): (g.get("id"), g.get("data-tokens"), texts(g))
        for g in groups(svg, "place")
    }
    assert places == {
        "idle": ("place-idle", "4", ["idle"]),
        "fetched": ("place-fetched", "0", ["fetched"]),
        "computed": ("place-computed", "0", ["computed"]),
        "received": ("place-received", "0", ["received"]),
    }
    transitions = {
        g.get("data-name"): (g.get("id"), g.get("data-timing"), texts(g))
        for g in groups(svg, "transition")
    }
    assert transitions == {
        "pull": ("transition-pull", "transfer", ["pull", "97.5 MiB"]),
        "train": (
            "transition-train",
            "general",
            ["train", "lognormal 180 ms", "cv 0.08", "servers ∞"],
        ),
        "push": ("transition-push", "transfer", ["push", "97.5 MiB"]),
        "absorb": ("transition-absorb", "exponential", ["absorb", "exp 12 ms"]),
    }
    arcs = {
        (g.get("data-place"), g.get("class"), g.get("data-transition")) for g in groups(svg, "arc")
    }
    assert arcs == {
        *(
            (p, "arc input", t)
            for p, t in (
                ("idle", "pull"),
                ("fetched", "train"),
                ("computed", "push"),
                ("received", "absorb"),
            )
        ),
        *(
            (p, "arc output", t)
            for p, t in (
                ("fetched", "pull"),
                ("computed", "train"),
                ("received", "push"),
                ("idle", "absorb"),
            )
        ),
    }
    assert [texts(g) for g in groups(svg, "link")] == [
        ["link down, 10 Gbit/s"],
        ["link up, 10 Gbit/s"],
    ]
    # four tokens in one of them
    assert Counter(len(list(g.iter(f"{NS}circle"))) for g in groups(svg, "place")) == {5: 1, 1: 3}


def test_curves_follow_token_direction() -> None:
    svg = spn.draw(spn.load("models/intro/async_ps.spn")).svg()
    at = {
        g.get("data-name"): (float(g.get("data-x", "")), float(g.get("data-y", "")))
        for g in groups(svg, "place") + groups(svg, "transition")
    }
    for g in groups(svg, "arc"):
        path = next(p.get("d", "") for p in g.iter(f"{NS}path"))
        x, y = map(float, path[1:].split("C")[0].split(","))
        ends = [at[g.get("data-place")], at[g.get("data-transition")]]
        tail = ends[0] if "input" in g.get("class", "") else ends[1]
        assert min(ends, key=lambda p: (p[0] - x) ** 2 + (p[1] - y) ** 2) == tail


def test_replicas_are_found_by_their_names() -> None:
    model = cluster()
    folded = {
        m
        for g in groups(spn.draw(model).svg(), "place")
        for m in (g.get("data-members") or g.get("data-name", "")).split()
    }
    single = {g.get("data-name") for g in groups(spn.draw(model, unfold=True).svg(), "place")}
    assert folded == single == {p.name for p in model.net.places}


def test_ids_are_unique_and_begin_with_the_prefix() -> None:
    svg = spn.draw(cluster(), unfold=True).svg(prefix="a-")
    ids = [e.get("id", "") for e in ET.fromstring(svg).iter() if e.get("id")]
    assert len(set(ids)) == len(ids) and all(i.startswith("a-") for i in ids)


def test_drawing_has_a_description() -> None:
    root = ET.fromstring(spn.draw(spn.load("models/basics/machine_repairman.spn")).svg())
    named = {e.get("id"): e for e in root}
    title, description = (named[i] for i in root.get("aria-labelledby", "").split())
    assert (
        root.get("role") == "img"
        and title.tag == f"{NS}title"
        and title.text == "machine_repairman"
    )
    assert description.tag == f"{NS}desc" and "2 places and 2 transitions" in (
        description.text or ""
    )


def test_themes_change_colours_and_nothing_else() -> None:
    model = spn.load("models/basics/machine_repairman.spn")
    light, dark, auto = (spn.draw(model, theme=theme).svg() for theme in ("light", "dark", "auto"))
    assert [e.tag for e in ET.fromstring(light).iter()] == [
        e.tag for e in ET.fromstring(dark).iter()
    ]
    assert (
        light != dark
        and "prefers-color-scheme" in auto
        and "prefers-color-scheme" not in light + dark
    )
    with pytest.raises(ModelError, match="did you mean dark"):
        spn.draw(model, theme="drak")
