"""Which file a path means, and how lists, tables and imports set values."""

from pathlib import Path
from typing import Any

import pytest

import spn
from spn.core.net.model import timed_transitions
from spn.io.parameter_files import read_settings
from spn.io.writing import unroll_model
from tests.marks import posix_only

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


@posix_only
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


MATRIX = """param x[i in 1..3, j in 1..2] : time = {}  place a[i in 1..3, j in 1..2] = 1
    timed t[i in 1..3, j in 1..2] : a[i, j] -> a[i, j] ~ det(x[i, j])"""


def test_columns_are_matched_by_index() -> None:
    write({"x.csv": "x[2], x[1]\n2 s, 1 s\n4 s, 3 s\n6 s, 5 s"})
    assert means(spn.parse(MATRIX.format('1 s  import "x.csv"'))) == [1, 2, 3, 4, 5, 6]
    assert means(spn.parse(MATRIX.format("1 s"), x=[[1, 2], [3, 4], [5, 6]])) == [1, 2, 3, 4, 5, 6]


@pytest.mark.parametrize("header", ["x[0],x[1]", "x[1],x[3]", "x,x[2]", "x[1],x [ms]"])
def test_columns_with_other_indices(header: str) -> None:
    write({"x.csv": header + "\n1 s, 2 s" * 3})
    with pytest.raises(spn.ModelError, match=r"must be named x, or x\[1\], x\[2\]"):
        spn.parse(MATRIX.format('1 s  import "x.csv"'))


@pytest.mark.parametrize(
    ("default", "given", "shape"),
    [
        ("[[1 s, 2 s, 3 s], [4 s, 5 s, 6 s]]", {}, "2 × 3"),
        ("[[1 s, 2 s, 3 s], [4 s], [5 s, 6 s]]", {}, "rows of different lengths"),
        ('1 s  import "x.csv"', {}, "2 × 3"),
        ("1 s", {"x": [[1, 2, 3], [4, 5, 6]]}, "2 × 3"),
    ],
)
def test_matrix_of_another_shape(default: str, given: dict[str, Any], shape: str) -> None:
    write({"x.csv": "x[1],x[2],x[3]" + "\n1 s, 2 s, 3 s" * 2})
    with pytest.raises(spn.ModelError, match=f"x must have 3 × 2 values, got {shape}"):
        spn.parse(MATRIX.format(default), **given)


@pytest.mark.parametrize(
    "text",
    [
        "let n : count = if(inter == nvlink, 1, 2)",
        "let n : count = if(pcie != inter, 1, 2)",
        "let n : count = if(inter == intra, 1, 2)",
        "param mode : [fast, slow] = if(inter == tcp, fast, rdma)",
        "sweep inter in [tcp, pcie]",
        "expect 1 > 0 where intra = rdma",
    ],
)
def test_word_of_another_choice(text: str) -> None:
    choices = "param intra : [nvlink, pcie] = pcie  param inter : [tcp, rdma] = tcp"
    with pytest.raises(spn.ModelError, match=r"is one of .*, never"):
        spn.parse(f"{choices}  {JOB}  {text}")


def test_unrolled_model_reads_the_same_data() -> None:
    write({"run/own.spn": f'import "../job.spn"  dist step = {READS[0]}'})
    write({"top.spn": 'import "run/own.spn"'})
    assert means(spn.parse(unroll_model("top.spn")[1])) == [3]


@pytest.mark.parametrize(
    ("table", "warning"),
    [
        ("run,time_s\n#1,9\n" + "a,1\nb,2\n" * 9, "starts with #"),
        ("op,time_s\n" + "forward,1\nbackward,2\nallreduce,4\n" * 9, "is forward + backward"),
    ],
)
def test_rows_that_are_left_out(table: str, warning: str) -> None:
    write({"steps.csv": table})
    assert any(warning in w.message for w in spn.parse(JOB, step=READS[0]).warnings)


@pytest.mark.parametrize("column", ["percent", "percentile"])
def test_shares_are_not_samples(column: str) -> None:
    write({"steps.csv": f"time_s,{column}\n1,90\n9,1\n2,9"})
    with pytest.raises(spn.SpnError, match="suggests a summary"):
        spn.parse(JOB, step=READS[0])
    with pytest.raises((TypeError, spn.SpnError), match="list of numbers"):
        spn.distribution("empirical", {1: 90, 9: 1})


@pytest.mark.parametrize(
    ("table", "warning"),
    [
        ("forward,weight\n10,99\n100,1", "weights"),
        ("rank,forward\n" + "0,10\n1,20\n" * 9, "rank 1 takes 2 times as long"),
        ("batch_size,forward_ms\n" + "8,10\n16,20\n" * 9, "batch_size 16 takes 2 times as long"),
    ],
)
def test_unequal_rows_of_a_joint_table(table: str, warning: str) -> None:
    write({"steps.csv": table})
    text = 'dist row = joint("steps.csv", unit = ms)  timed t : -> ~ row.forward'
    assert any(warning in w.message for w in spn.parse(text).warnings)


def test_sweeps_of_arrays_and_of_the_file() -> None:
    model = spn.parse(f"{ARRAY}  measure x = throughput(t[2])")
    table = spn.sweep(model, {"work": [[1, 2], [2, 4]]}, n_jobs=1)
    assert [row.measures["x"].value for row in table.rows] == pytest.approx([0.5, 0.25])
    text = "param n : count = 1  sweep n in 1..2  timed t : -> ~ det(n * 1 s)  measure x = throughput(t)"
    assert "spn.sweep" in str(spn.solve(spn.parse(text)))
    assert "spn.sweep" not in f"{spn.solve(spn.parse(text, n=2))} {spn.sweep(spn.parse(text))}"
