"""DOT source of diagrams, and rendering to every format."""

import json
import os
import xml.etree.ElementTree as ET
from fractions import Fraction
from pathlib import Path

import pytest

from spn.core.distributions.families import Deterministic, Erlang, Exponential, Gamma, Uniform
from spn.core.errors import AnalysisError, DataError, ModelError
from spn.core.expr.nodes import call, equal, tokens
from spn.core.model import Model
from spn.core.net.builder import NetBuilder
from spn.core.net.model import Net
from spn.core.result import Result
from spn.viz.diagram import graphviz
from spn.viz.diagram.dot import to_dot
from spn.viz.diagram.draw import draw
from spn.viz.diagram.labels import UNITLESS, transition_lines
from spn.viz.diagram.model import describe_net
from spn.viz.diagram.raster import _resolution
from spn.viz.diagram.scene import Scene
from spn.viz.fonts import FONT, _character_set, families, missing_glyphs
from spn.viz.html import page
from spn.viz.report import build_report
from spn.viz.theme import LIGHT
from tests.marks import posix_only

BLUE, GREY, INK, WHITE = (
    LIGHT.colour(role) for role in ("transfer", "general", "ink", "exponential")
)
STRANGE = 'a <b> & "c" \\ größe'
SECOND = Fraction(1)


def server() -> Net:
    """A parameter server, one transition of each look."""
    net = NetBuilder("async <ps>")
    net.place("idle", 4)
    net.place("full", 12, capacity=20)
    net.place(STRANGE, 1)
    net.link("up", Fraction(10**10, 8))
    net.timed("pull", "idle", STRANGE, Fraction(975, 10) * 2**20, over="up")
    net.timed(
        "compute", {STRANGE: 2}, "full", Erlang(k=4, rate=4 / 0.012), servers="inf", tests="idle"
    )
    net.timed("tick", "full", "idle", SECOND, inhibitors={"idle": 3})
    net.timed("leave", "full", "idle", rate=4)
    net.immediate(
        "go",
        {"full": tokens("idle")},
        "idle",
        flushes=[STRANGE],
        weight=tokens("idle") + 1,
        priority=2,
    )
    return net.build()


def _dot(net: Net) -> str:
    return to_dot(describe_net(net)).replace("\t", "")


def _edges(dot: str, place: str, transition: str) -> list[str]:
    ends = (f'"place {place}"', f'"transition {transition}":t')
    return [line for line in dot.splitlines() if "->" in line and all(e in line for e in ends)]


def _node(dot: str, kind: str, name: str) -> str:
    return next(line for line in dot.splitlines() if line.startswith(f'"{kind} {name}" ['))


def test_places_are_circles_with_a_dot_a_token_and_a_number_from_six_on() -> None:
    net = NetBuilder()
    for n in range(8):
        net.place(f"p{n}", n)
    dot = _dot(net.build())
    for n in range(8):
        node = _node(dot, "place", f"p{n}")
        assert "shape=circle" in node
        assert node.count('STYLE="ROUNDED"') == (n if n <= 5 else 0)
        assert (f">{n}</TD>" in node) == (n > 5)


def test_transition_style_shows_timing() -> None:
    dot = _dot(server())
    fills = {"pull": BLUE, "compute": GREY, "tick": INK, "leave": WHITE, "go": INK}
    for name, fill in fills.items():
        node = _node(dot, "transition", name)
        assert f'BGCOLOR="{fill}"></TD>' in node
        assert ('WIDTH="4"' in node) == (name == "go")  # the thin bar


def test_arc_style_shows_kind() -> None:
    dot = _dot(server())
    strange = STRANGE.replace("\\", "\\\\").replace('"', '\\"')
    assert _edges(dot, "idle", "pull") == ['"place idle" -> "transition pull":t']
    assert _edges(dot, strange, "compute") == [
        f'"place {strange}" -> "transition compute":t [label=2]'
    ]
    assert _edges(dot, "idle", "compute") == [
        '"place idle" -> "transition compute":t [style=dashed]'
    ]
    assert '"place idle" -> "transition tick":t [label=3 arrowhead=odot]' in _edges(
        dot, "idle", "tick"
    )
    # leads to the left
    assert '"transition go":t -> "place full" [label="#idle" dir=back]' in _edges(dot, "full", "go")
    assert _edges(dot, strange, "go") == [
        f'"place {strange}" -> "transition go":t [arrowhead=normalnormal]'
    ]


def test_links_are_frames_round_their_transfers_with_their_capacity() -> None:
    frame = _dot(server()).split("subgraph cluster_0 {")[1].split("}")[0]
    assert "link up, 10 Gbit/s" in frame
    assert '"transition pull" [' in frame


def test_capacities_are_noted() -> None:
    assert "at most 20" in _node(_dot(server()), "place", "full")


@pytest.mark.parametrize(
    ("attributes", "lines"),
    [
        ({"rate": 4}, ("exp 4/s",)),
        ({"distribution": Exponential(rate=1 / 0.012)}, ("exp 12 ms",)),
        ({"rate": 2 * tokens("a")}, ("exp (2 * #a)/s",)),
        ({"rate": tokens("a")}, ("exp #a/s",)),
        ({"distribution": SECOND}, ("det 1 s",)),
        ({"distribution": Uniform(low=0, high=2)}, ("uniform 0 s to 2 s",)),
        ({"distribution": Erlang(k=4, rate=4 / 0.012)}, ("erlang(4) 12 ms",)),
        ({"distribution": Gamma(shape=4.0, scale=0.045)}, ("gamma 180 ms cv 0.5",)),
        ({"distribution": Fraction(975, 10) * 2**20, "over": "up"}, ("97.5 MiB over up",)),
        ({"distribution": Exponential(rate=1e-6), "over": ["up", "down"]}, ("exp 1 MB over up, down",)),
        (
            {"distribution": Fraction(8), "over": "up", "share": 2, "cap": Fraction(10**9, 8), "latency": Fraction(1, 1000), "servers": 3},
            ("8 B over up", "share 2", "cap 1 Gbit/s", "latency 1 ms", "servers 3"),
        ),
        ({"rate": 1, "servers": "inf", "memory": "resume", "scale": 1 + tokens("a")}, ("exp 1/s × (1 + #a)", "servers ∞", "resume")),
        (
            {"distribution": SECOND, "speed": tokens("a") / 2, "when": (tokens("a") < 6) & equal(tokens("b"), 0), "priority": 2, "weight": 5},
            ("det 1 s", "speed #a / 2", "[#a < 6 and #b == 0]", "priority 2", "weight 5"),
        ),
        ({"rate": 1, "resets": ["other"]}, ("exp 1/s", "resets other")),
    ],
)  # fmt: skip
def test_labels_omit_defaults(attributes: dict[str, object], lines: tuple[str, ...]) -> None:
    net = NetBuilder()
    net.place("a", 1)
    net.place("b")
    net.link("up", 1)
    net.link("down", 1)
    net.timed("t", "a", "b", **attributes)  # type: ignore[arg-type]
    net.timed("other", "b", "a", rate=1)
    assert transition_lines(net.build().transitions[0]) == lines


def test_a_unitless_model_has_labels_without_units() -> None:
    net = NetBuilder()
    net.place("a", 1)
    net.timed("t", "a", "a", rate=0.9)
    net.timed("d", "a", "a", Deterministic(value=Fraction(2)))
    built = net.build()
    assert [transition_lines(t, UNITLESS) for t in built.transitions] == [
        ("exp rate 0.9",),
        ("det 2",),
    ]
    drawn = draw(Model(name="m", net=built, unitless=True)).dot
    assert ">exp rate 0.9<" in drawn and "0.9/s<" not in drawn


@pytest.mark.heavy
def test_equal_nets_give_equal_files() -> None:
    for form in ("dot", "svg", "png", "pdf"):
        assert draw(server()).render(form) == draw(server()).render(form)  # type: ignore[arg-type]


def test_names_of_any_characters_survive(tmp_path: Path) -> None:
    draw(server(), tmp_path / "net.svg")
    svg = ET.parse(tmp_path / "net.svg")
    texts = {t.text for t in svg.iter("{http://www.w3.org/2000/svg}text")}
    assert STRANGE in texts
    titles = {t.text for t in svg.iter("{http://www.w3.org/2000/svg}title")}
    assert "async <ps>" in titles


@pytest.mark.parametrize(
    ("suffix", "magic"),
    [
        ("svg", b"<svg"),
        ("png", b"\x89PNG"),
        ("pdf", b"%PDF"),
        ("dot", b"digraph"),
        ("gv", b"digraph"),
        ("tex", b"% "),
        ("mmd", b"flowchart LR"),
    ],
)
def test_suffix_selects_the_format(suffix: str, magic: bytes, tmp_path: Path) -> None:
    draw(server(), tmp_path / f"net.{suffix}")
    assert (tmp_path / f"net.{suffix}").read_bytes().startswith(magic)


def test_empty_net_can_be_drawn() -> None:
    assert b"<svg" in draw(Net()).render("svg")
    assert draw(Net()).render("pdf").startswith(b"%PDF")


def test_oversized_diagram_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    """But written as DOT, and left out of pages that say more."""
    monkeypatch.setattr("spn.viz.diagram.layout.MAX_ELEMENTS", 50)
    net = NetBuilder("crowd")
    for n in range(51):
        net.place(f"p{n}", 1)
    model = Model(name="crowd", net=net.build())
    with pytest.raises(AnalysisError, match="51 places, transitions and arcs; up to 50") as caught:
        draw(model).svg()
    assert (
        caught.value.diagnostics[0].code == "E0911"
        and "net.dot" in caught.value.diagnostics[0].help
    )
    assert draw(model).dot.count("shape=circle") == 51
    assert "The net is not drawn" in page(
        build_report(Result(method="", reason="", measures={}), [model])
    )


def test_disconnected_parts_are_side_by_side() -> None:
    """Forty cycles: a strip of 40 rows would be some ten times as high as wide."""
    net = NetBuilder("apart")
    for n in range(40):
        net.place(f"a{n}", 1)
        net.place(f"b{n}")
        net.timed(f"go{n}", f"a{n}", f"b{n}", rate=1)
        net.timed(f"back{n}", f"b{n}", f"a{n}", rate=2)
    scene = draw(net.build()).scene
    assert 1 / 3 < scene.width / scene.height < 3


def test_large_pictures_keep_to_a_size_that_can_be_seen() -> None:
    def side(wide: float, high: float) -> float:
        return _resolution(Scene(wide, high, "", "", ())) * max(wide, high) / 72

    assert side(720, 300) == 1920  # 192 dots an inch
    assert side(2000, 900) == 4000
    assert side(4000, 900) == 4000 * 96 / 72  # no less than can be read


def test_characters_that_the_usual_font_lacks_are_taken_from_another() -> None:
    usual, other = _character_set(FONT), _character_set("STIXGeneral")  # matplotlib brings both
    strange = next(c for c in sorted(other - usual) if c.isprintable())
    assert families(["plain", "größe"]) == (FONT,) and missing_glyphs(["größe"]) == ""
    assert (
        any(strange in _character_set(name) for name in families([strange])[1:])
        and missing_glyphs([strange]) == ""
    )
    # it has a sign for everything, and says nothing
    assert not any("Last Resort" in name for name in families(["\U0001f9ff计算"]))
    chinese = "计算"
    assert set(chinese) - set(missing_glyphs([chinese])) == set(chinese) & set().union(
        *map(_character_set, families([chinese]))
    )


def test_a_pdf_holds_its_texts_as_text() -> None:
    plain = draw(server()).render("pdf")
    assert b"/Font" in plain and b"/Subtype /Image" not in plain


def test_unknown_formats_propose_the_nearest() -> None:
    with pytest.raises(ModelError, match="did you mean png"):
        draw(server(), "net.pngg")
    with pytest.raises(ModelError, match="no suffix"):
        draw(server(), "net")


def test_a_file_that_cannot_be_written_is_named(tmp_path: Path) -> None:
    with pytest.raises(DataError, match=r"no[/\\]such"):
        draw(server(), tmp_path / "no/such/net.dot")


def test_missing_graphviz_is_reported_and_dot_output_still_works(monkeypatch, uninstall) -> None:
    monkeypatch.setenv("PATH", os.devnull)
    uninstall("pygraphviz", graphviz.__name__)
    with pytest.raises(AnalysisError, match="E0910"):
        draw(server()).render("svg")
    assert draw(server()).render("dot").startswith(b"digraph")


@posix_only
def test_the_dot_program_is_used_only_as_a_fallback(monkeypatch, uninstall, tmp_path: Path) -> None:
    program = tmp_path / "dot"
    program.write_text('#!/bin/sh\necho "called with $1"\n')
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    assert json.loads(graphviz.render("digraph {a}", "json"))["directed"]
    uninstall("pygraphviz", graphviz.__name__)
    assert graphviz.render("digraph {a}", "json") == b"called with -Tjson\n"


@pytest.mark.parametrize("limit", [0, 100])
def test_graphviz_failures_are_reported(monkeypatch, limit: int) -> None:
    monkeypatch.setattr(graphviz, "MAX_IN_PROCESS", limit)
    with pytest.raises(AnalysisError, match="E0912"):
        graphviz.render("digraph {a}\n", "no-such-format")


def test_a_child_process_gives_the_same_layout_and_can_time_out(monkeypatch) -> None:
    expected = draw(server()).svg()
    monkeypatch.setattr(graphviz, "MAX_IN_PROCESS", 0)
    assert draw(server()).svg() == expected
    monkeypatch.setattr(graphviz, "TIMEOUT", 0)
    with pytest.raises(AnalysisError, match="E0911"):
        draw(server()).svg()


def test_labels_fit_their_cells(capfd) -> None:
    net = NetBuilder()
    for n in range(7):
        net.place(f"p{n}", n, capacity=n + 1)
    net.timed("t", "p1", "p0", rate=call("min", tokens("p1"), 3))
    graphviz.render(_dot(net.build()), "svg")
    assert "too small" not in capfd.readouterr().err


def test_to_graphviz_keeps_names_with_special_characters_distinct() -> None:
    names = ["a:b", "a%3Ab", "a\\", "<b>", STRANGE]
    net = NetBuilder("<title>")
    for name in names:
        net.place(name)
        net.timed(f"t{name}", {name: 1}, {names[0]: 1}, rate=1)
    layout = json.loads(graphviz.render(draw(net.build()).to_graphviz().source, "json"))
    assert len(layout["objects"]) == len(layout["edges"]) == 2 * len(names)
