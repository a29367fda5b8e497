"""``spn sgd build`` as a command: what it prints and writes, and what it refuses."""

from __future__ import annotations

import json

import pytest

from spn.cli.main import main
from spn.io.loading import load, parse
from tests.bench.resnet_trace import Layer, write_trace

LAYERS = [Layer("a", (400_000, 1000), 3.0), Layer("b", (900_000,), 1.0)]


@pytest.fixture
def files(tmp_path):
    return [str(p) for p in write_trace(tmp_path, LAYERS, 6, seed=1, compute=0.3, rate=1e7, cv=0.1)]


def test_the_model_is_printed(files, capsys):
    assert main(["sgd", "build", *files, "--workers", "3"]) == 0
    out = capsys.readouterr().out
    assert out.startswith("/// Asynchronous SGD with parameter servers, operation by operation")
    assert "param workers        : count   = 3" in out
    assert [w.code for w in parse(out).warnings] == ["W0403"]  # 6 recorded steps


def test_the_model_is_written_with_a_summary(files, tmp_path, capsys):
    path = tmp_path / "model.spn"
    assert (
        main(
            [
                "sgd",
                "build",
                *files,
                "--mechanism",
                "sync-ps",
                "--shards",
                "2",
                "--placement",
                "balanced",
                "-o",
                str(path),
            ]
        )
        == 0
    )
    printed = capsys.readouterr()
    assert "bounds for 8 workers:" in printed.out
    assert "6 steps of" in printed.out
    assert str(path) in printed.err
    assert load(path, workers=2).net.transitions


def test_all_of_it_as_json(files, capsys):
    assert main(["sgd", "build", *files, "--bandwidth", "1 Gbit/s", "--json"]) == 0
    found = json.loads(capsys.readouterr().out)
    assert found["bandwidth"] == 125e6
    assert [d["bytes"] for d in found["downloads"]] == [400_000, 1000, 900_000]
    assert {b["what"] for b in found["bounds"]} >= {"downlink of a server", "uplink of a server"}
    assert found["text"].startswith("///")


def test_a_placement_from_a_file(files, tmp_path, capsys):
    table = tmp_path / "servers.csv"
    table.write_text("tensor,server\na/p0,2\na/p1,1\nb/p0,1\n")
    assert main(["sgd", "build", *files, "--shards", "2", "--placement", str(table)]) == 0
    assert "400000 B over down_2" in capsys.readouterr().out
    table.write_text("a/p0,3\na/p1,1\nb/p0,1\n")
    assert main(["sgd", "build", *files, "--shards", "2", "--placement", str(table)]) == 2
    assert "server 3 of 2" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("options", "words"),
    [
        (["--mechanism", "asyncps"], "did you mean async-ps?"),
        (["--order", "randomly"], "did you mean random?"),
        (["--bandwidth", "10 Gbt/s"], "did you mean Gbit?"),
        (["--threshold", "2"], "between 0 and 1"),
        (["--placement", "even"], "no placement"),
        (["-o", "/no/such/folder/model.spn"], "folder"),
    ],
)
def test_what_is_wrong_is_said(files, options, words, capsys):
    try:
        code = main(["sgd", "build", *files, *options])
    except SystemExit as stop:
        code = int(str(stop.code))
    assert code == 2
    assert words in capsys.readouterr().err
