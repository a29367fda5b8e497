"""Which file a path means, and which of several files sets a value."""

from pathlib import Path

import pytest

import spn
from spn.core.net.model import timed_transitions
from spn.sgd.calibrate import read_settings

JOB = "dist step = det(1 s)  place p = 1  timed t : p -> p ~ step"
ARRAY = """param work[k in 1..2] : time = 1 s  place a[k in 1..2] = 1
    timed t[k in 1..2] : a[k] -> a[k] ~ det(work[k])"""
READS = ['empirical("steps.csv")', 'fit("steps.csv", family = det)', 'shift(fit("steps.csv"), 0 s)']


@pytest.fixture(autouse=True)
def _folders(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("run").mkdir()
    write({"job.spn": JOB, "array.spn": ARRAY})
    write({"steps.csv": "time_s" + "\n2" * 20, "run/steps.csv": "time_s" + "\n3" * 20})
    write({"one.csv": "work\n2 s\n4 s", "two.csv": "work\n6 s\n7 s"})
    write({"tabled.spn": 'import "array.spn"  import "one.csv"'})


def write(files: dict[str, str]) -> None:
    for name, text in files.items():
        Path(name).write_text(text + "\n")


def means(model: spn.Model) -> list[float]:
    return [round(t.distribution.mean(), 9) for t in timed_transitions(model.net)]


@pytest.mark.parametrize("read", READS)
def test_data_files_lie_next_to_the_file_that_names_them(read: str) -> None:
    write({"run/own.spn": f'import "../job.spn"  dist step = {read}'})
    write({"top.spn": 'import "run/own.spn"', "run/params.spn": f"dist step = {read}"})
    assert means(spn.load("run/own.spn")) == means(spn.load("top.spn")) == [3]
    assert means(spn.load("job.spn", params=read_settings("run/params.spn"))) == [3]
    assert means(spn.load("run/own.spn", step=read)) == [2]


def test_base_applies_to_the_imports_of_a_named_text() -> None:
    write({"run/job.spn": JOB.replace("1 s", "5 s")})
    assert means(spn.parse('import "job.spn"', name="text.spn", base="run")) == [5]


def test_parent_of_a_linked_folder() -> None:
    Path("run/inner").mkdir()
    Path("link").symlink_to("run/inner", target_is_directory=True)
    write({"run/job.spn": JOB.replace("1 s", "5 s"), "run/inner/own.spn": 'import "../job.spn"'})
    assert means(spn.load("link/own.spn")) == [5]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ('import "tabled.spn"', [2, 4]),
        ('import "tabled.spn"  param work[k in 1..2] : time = 5 s', [5, 5]),
        ('import "tabled.spn"  import "two.csv"', [6, 7]),
        ('import "two.csv"  import "tabled.spn"', [6, 7]),
        ('import "array.spn"  param work[k in 1..2] : time = 5 s  import "two.csv"', [6, 7]),
        (f'import "two.csv"  {ARRAY}', [6, 7]),
    ],
)
def test_a_file_replaces_the_arrays_that_it_imports(text: str, expected: list[float]) -> None:
    assert means(spn.parse(text)) == expected


@pytest.mark.parametrize("second", ['import "two.csv"', "param work[k in 1..2] : time = 5 s"])
def test_one_file_cannot_set_an_array_twice(second: str) -> None:
    with pytest.raises(spn.ModelError, match="work is set by"):
        spn.parse(f'import "array.spn"  import "one.csv"  {second}')
