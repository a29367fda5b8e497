"""Units such as ``hours``, which a model may also use as names."""

import json

import pytest

import spn
from spn.cli.main import main

SECONDS = {"second": 1, "minute": 60, "hour": 3600, "day": 86400, "week": 604800, "year": 31536000}
LOOP = "place p = 1  timed t : p -> p ~ exp(rate = pace)  measure rate = throughput(t)\n"


@pytest.mark.parametrize(("word", "seconds"), SECONDS.items())
def test_files_and_command_line_agree(word, seconds, tmp_path, capsys):
    file = tmp_path / "loop.spn"
    file.write_text(f"param pace : 1/s = 2/{word} {LOOP} measure gap in {word}s = 1 / rate")
    gap = spn.solve(file).measures["gap"]
    assert (gap.value, gap.unit_factor) == pytest.approx((seconds / 2, seconds))
    assert main(["solve", str(file), f"-ppace=4/{word}", f"--transient=3{word}s", "--json"]) == 0
    last = json.loads(capsys.readouterr().out)["rows"][-1]
    assert last["parameters"]["time"] == 3 * seconds
    assert last["measures"]["rate"]["value"] == pytest.approx(4 / seconds)


def test_declared_names_keep_their_meaning():
    model = spn.parse(f"""param hours : time = 8 hours  param second : count = 2
        let twice(year : number) : number = 2 * year
        let pace : 1/s = twice(second) / hours  {LOOP}
        measure days = rate * 1 day
        measure more = days + sum(week for week in 1..2)""")
    assert spn.solve(model)["more"] == pytest.approx(15)


def test_ambiguous_words_are_rejected(tmp_path):
    text = f"param day : time = 8 h  param pace : 1/s = 1/day {LOOP}"
    with pytest.raises(spn.ModelError, match="declares day"):
        spn.parse(text, pace="2/day")
    (tmp_path / "loop.spn").write_text(LOOP.replace("pace", "2/day"))
    (tmp_path / "main.spn").write_text('import "loop.spn"  param day : time = 8 h')
    with pytest.raises(spn.ModelError, match="before it is declared"):
        spn.load(tmp_path / "main.spn")
