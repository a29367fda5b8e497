"""The game protocol, and the recordings and marking tables of standalone pages."""

import json
from pathlib import Path

import pytest

import spn
from spn.core.errors import AnalysisError, DataError, ModelError
from spn.core.net import semantics
from spn.io.loading import load, parse
from spn.simulation.history import write_path
from spn.simulation.history_reader import read_path
from spn.viz.tokengame.frames import View
from spn.viz.tokengame.games import MAX_GAMES, Games
from spn.viz.tokengame.recordings import counterexample, trajectory
from spn.viz.tokengame.table import table
from tests.viz.cluster import cluster


def test_game_protocol() -> None:
    games = Games(View(load("basics/polling.spn")))
    begun = games.respond({"begin": 4})
    assert (begun["seed"], len(begun["frames"])) == (4, 1)
    more = games.respond({"game": begun["game"], "at": 0, "fire": None, "count": 20})["frames"]
    assert len(more) == 20 and json.loads(json.dumps(more, allow_nan=False))
    other = games.respond({"begin": None, "marking": more[9]["marking"], "time": more[9]["time"]})
    (first,) = other["frames"]
    assert (first["marking"], first["time"], first["able"]) == (
        more[9]["marking"],
        more[9]["time"],
        more[9]["able"],
    )
    again = games.respond({"game": begun["game"], "at": 10, "fire": None, "count": 10})["frames"]
    assert again == more[10:]


@pytest.mark.parametrize(
    ("request_", "message"),
    [
        ({}, "invalid game request"),
        ({"begin": "x"}, "invalid literal"),
        ({"begin": 1, "marking": [1]}, "invalid marking"),
        ({"begin": 1, "marking": [-1] * 13}, "invalid marking"),
        ({"game": 99, "at": 0}, "expired"),
        ({"game": 1, "at": 0, "fire": 10**6}, "cannot fire now"),
    ],
)
def test_invalid_request_returns_an_error(request_: dict[str, object], message: str) -> None:
    games = Games(View(load("basics/polling.spn")))
    games.respond({"begin": 1})
    assert message in games.respond(request_)["error"]


def test_old_games_are_evicted() -> None:
    games = Games(View(load("basics/ring.spn")))
    for _ in range(MAX_GAMES + 1):
        games.respond({"begin": 1})
    assert "expired" in games.respond({"game": 1, "at": 0})["error"]
    assert "frames" in games.respond({"game": 2, "at": 0})


def test_undefined_marking_is_reported_and_can_be_undone() -> None:
    games = Games(
        View(
            parse(
                "place a = 1\nplace b = 2\ntimed go : b -> ~ exp(rate = (#b - 1) * 1/s)\ntimed "
                "other : a -> b ~ exp(rate = 1/s)\n"
            )
        )
    )
    game = games.respond({"begin": 1})["game"]
    result = games.respond({"game": game, "at": 0, "fire": 0, "count": 1})
    assert result["frames"][0]["marking"] == [1, 1]
    wrong = games.respond({"game": game, "at": 0, "fire": 0, "count": 1})
    assert wrong == result
    net = "place b = 2\ntimed go : b -> ~ exp(rate = (#b - 1.5) * 1/s)\n"
    games = Games(View(parse(net)))
    game = games.respond({"begin": 1})["game"]
    assert "is -0.5 in marking b=1" in games.respond({"game": game, "at": 0, "count": 3})["error"]
    assert "is -0.5 in marking b=1" in games.respond({"game": game, "at": 0, "count": 3})["error"]


# --- recordings -----------------------------------------------------------------------------------


@pytest.mark.parametrize("suffix", [".csv", ".parquet"])
def test_a_written_trajectory_is_followed(tmp_path: Path, suffix: str) -> None:
    model = load("intro/async_ps.spn")
    file = tmp_path / f"run{suffix}"
    if suffix == ".parquet":
        pytest.importorskip("pyarrow")
    write_path(model, file, 3, seed=2)
    history, read = spn.path(model, 3, seed=2), read_path(model, file)
    assert read.initial == history.initial and read.fired.tolist() == history.fired.tolist()
    assert (
        read.times.tolist() == history.times.tolist()
        and read.markings.tolist() == history.markings.tolist()
    )
    frames = trajectory(View(model), read).frames
    assert [f["fired"] for f in frames[1:]] == history.fired.tolist()
    live = Games(View(model))
    played = live.respond(
        {"game": live.respond({"begin": 2})["game"], "at": 0, "count": len(history.fired)}
    )["frames"]
    measures = View(model).measures
    # their use cannot be derived from a recording
    links = {i for i, m in enumerate(measures) if m.name in ("uplink", "downlink")}
    for recorded, frame in zip(frames[1:], played, strict=True):
        assert all(recorded["measures"][i] is None for i in links)
        both = enumerate(zip(recorded["measures"], frame["measures"], strict=True))
        others = [(a or 0.0, b or 0.0) for i, (a, b) in both if i not in links]
        assert [a for a, _ in others] == pytest.approx([b for _, b in others], rel=1e-5)
        assert (recorded["marking"], recorded["able"], recorded["counts"]) == (
            frame["marking"],
            frame["able"],
            frame["counts"],
        )


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "its columns are not"),
        ("time,transition,idle\n", "its columns are not"),
        ("time,transition,idle,fetched,computed,recieved\n", "no place recieved, only received"),
        ("time,transition,idle,fetched,computed,received\n", "it has no rows"),
        (
            "time,transition,idle,fetched,computed,received\n0,,4,0,0,0\n1,pul,3,1,0,0\n",
            "row 3 is not a firing",
        ),
        (
            "time,transition,idle,fetched,computed,received\n0,,4,0,0,0\n1,pull,3,1,0\n",
            "row 3 has 3 places",
        ),
        (
            "time,transition,idle,fetched,computed,received\n0,,4,0,0,0\n1,train,3,1,0,0\n",
            "train cannot fire in marking idle=4",
        ),
        (
            "time,transition,idle,fetched,computed,received\n0,,4,0,0,0\n1,pull,2,2,0,0\n",
            "leads to another marking",
        ),
    ],
)
def test_foreign_trajectory_is_rejected(tmp_path: Path, text: str, message: str) -> None:
    model = load("intro/async_ps.spn")
    (tmp_path / "run.csv").write_text(text)
    with pytest.raises(DataError, match=message) as error:
        trajectory(View(model), read_path(model, tmp_path / "run.csv"))
    assert error.value.diagnostics[0].code == "E0930"


def test_counterexample_is_replayed() -> None:
    view = View(load("basics/philosophers_deadlock.spn"))
    recording = counterexample(view, "deadlock_free")
    assert len(recording.frames) == 5  # all four take their left fork
    assert recording.frames[-1]["end"] == "dead" and not any(
        f["end"] for f in recording.frames[:-1]
    )
    assert "no transition is enabled" in recording.ending


def test_no_counterexample() -> None:
    view = View(cluster())
    with pytest.raises(AnalysisError, match="alive holds, and there is no counterexample"):
        counterexample(view, "alive")
    with pytest.raises(ModelError, match="did you mean alive"):
        counterexample(view, "alivee")


# --- the table ------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "name",
    [
        "intro/async_ps.spn",
        "basics/polling.spn",
        "basics/initial_choice.spn",
        "basics/philosophers_deadlock.spn",
    ],
)
def test_the_table_is_the_semantics(name: str) -> None:
    view = View(load(name))
    actual = table(view)
    assert actual is not None
    for i, (marking, arcs) in enumerate(zip(actual["markings"], actual["arcs"], strict=True)):
        assert [arc[0] for arc in arcs] == semantics.may_fire(view.rules, marking)
        assert all(
            actual["markings"][arc[1]] == semantics.fire(view.rules, arc[0], marking) and arc[2] > 0
            for arc in arcs
        )
        assert (i in actual["ends"]) == (not arcs)


def test_no_table_of_large_nets() -> None:
    assert table(View(load("basics/polling.spn")), most=5) is None
    assert table(View(parse("place a\ntimed go : -> a ~ exp(rate = 1/s)\n"))) is None
