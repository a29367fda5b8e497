"""A comparison that runs out of time shows and writes what it has finished, marked as partial."""

import json
import math
from types import SimpleNamespace

import pytest

from spn.cli.main import main
from spn.core import budget
from spn.experiments import compare, runner
from spn.sgd.comparison import run

COMMAND = (
    "compare sgd/async_ps.spn sgd/ssp.spn -p workers=2 --staleness --precision 20% --seed 1 "
    "-O n_jobs=1 --max-seconds 1000 -o a.tex -o a.md -o a.json -o a.csv"
)


@pytest.mark.parametrize(
    ("owner", "stage"),
    [
        (runner._Batch, "_store"),  # after the first point
        (compare, "add_staleness"),
        pytest.param(run, "_add_guarantees", marks=pytest.mark.heavy),
    ],
)
def test_finished_work_is_shown(owner, stage, monkeypatch, tmp_path, capsys):
    clock = SimpleNamespace(monotonic=lambda: 0.0)
    begin = getattr(owner, stage)

    def begin_too_late(*args, **kwargs):
        clock.monotonic = lambda: 1e9
        return begin(*args, **kwargs)

    monkeypatch.setattr(budget, "time", clock)
    monkeypatch.setattr(owner, stage, begin_too_late)
    monkeypatch.chdir(tmp_path)
    assert main(COMMAND.split()) == 3
    tex, markdown, data = ((tmp_path / f"a.{x}").read_text("utf-8") for x in ("tex", "md", "json"))
    for text in (capsys.readouterr().out, tex, markdown):
        assert "partial result" in text.lower()
    table = json.loads(data)
    assert table["complete"] is False and math.isfinite(table["rows"][0]["value"])
    assert "ssp" in (tmp_path / "a.csv").read_text("utf-8")
