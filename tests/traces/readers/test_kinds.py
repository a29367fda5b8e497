"""The decision whether a text is a log or a table."""

import gzip

import pytest

import spn
from spn.core.errors import DataError
from spn.traces.rows import read_rows

WARNING = ["/x/train.py:10: UserWarning: old call, use another one", "  y = f(x, z)"]
# Ten steps take 4 s.
STEPS = [
    f"2026-03-02 09:{4 * i // 60:02}:{4 * i % 60:02},250 - trainer - INFO - Step: {10 * i} | Loss: 8.9"
    for i in range(1, 41)
]
ROWS = [f"T{i},{10 + i}" for i in range(30)]


@pytest.fixture
def write(tmp_path):
    def write(lines):
        (path := tmp_path / "file.txt").write_text("\n".join(lines) + "\n", "utf-8")
        return path

    return write


@pytest.mark.parametrize(
    "start",
    [
        WARNING,
        WARNING[::-1] * 4,
        ["name,params", *(f"layer{i},{i}" for i in range(200))],
        ["| Name | Params |", "| encoder | 25 |", "| head | 3 |"],
        ['{\n  "lr": 0.1,\n  "depth": 8\n}'],
    ],
    ids=["warning", "header first", "long table", "Markdown", "JSON"],
)
def test_log_that_begins_like_something_else(write, start):
    assert spn.read_profile(write([*start, *STEPS])).step_time == pytest.approx(0.4)


def test_steps_far_below_a_table_are_found(write):
    table = ["name,params", *(f"layer{i},{i}" for i in range(100_000))]
    steps = [f"step {i} | loss 2.1 | step_time 0.4 s" for i in range(5000)]
    assert spn.read_profile(write([*table, *steps])).step_time == pytest.approx(0.4)


def test_log_without_steps_is_no_table(write):
    lines = [line.replace("Step:", "sent").replace("Loss:", "size") for line in STEPS]
    with pytest.raises(DataError, match=r"(?s)no known format.*--format table"):
        spn.read_trace(write([*WARNING * 2, *lines]))


@pytest.mark.parametrize(
    ("title", "notes"),
    [
        ([], []),
        (["Report", *["Exported by the help desk on request"] * 12], []),
        ([], ["# step 1 took 2 s", "# step 2 took 3 s"]),
    ],
)
def test_table_with_a_bad_row_gets_the_error_of_a_table(write, title, notes):
    assert len(spn.read_trace(write([*title, "id,wait_s", *ROWS, *notes]))) == 30
    with pytest.raises(DataError, match="E0807"):
        spn.read_trace(write([*title, "id,wait_s", *ROWS, "T99,1,2,3", *ROWS, *notes]))


def test_numbers_between_blanks_are_a_table(write):
    rows = [f"{i} train 0.5 0.1 {100 + i % 3}" for i in range(30)]
    assert len(spn.read_trace(write(["step split loss lr time_ms", *rows]))) == 30


def test_cells_may_quote_a_log(write):
    quote = '"It hangs after\nstep 1 took 2 s\nstep 2 took 3 s"'
    rows = [f"{row},{quote if i == 3 else 'ok'}" for i, row in enumerate(ROWS)]
    assert len(spn.read_trace(write(["id,wait,note", *rows]), column="wait", unit="s")) == 30


def test_comma_after_a_time_of_day_may_separate_cells(write):
    rows = [f"09:00:{i:02},{100 + i} ms" for i in range(30)]
    assert spn.read_trace(write(["at,wait", *rows]), column="wait").duration_ns[0] == 10**8


def test_format_overrules_the_decision(write, tmp_path):
    rows = [f"{i},step {i} took 2 s,7" for i in range(1, 21)]
    path = write(["id,message,wait", *rows])
    assert spn.read_profile(path).step_time == pytest.approx(2)
    options = {"format": "table", "column": "wait", "unit": "s"}
    assert spn.read_profile(path, **options).step_time == pytest.approx(7)
    assert spn.fit(path, "exp", **options).distribution.mean() == pytest.approx(7)
    assert set(read_rows(path, unit="s", format="table")["wait"]) == {7 * 10**9}
    packed = tmp_path / "file.gz"
    packed.write_bytes(gzip.compress("\n".join(["id,message,wait_s", *rows]).encode()))
    assert spn.read_profile(packed, format="log").step_time == pytest.approx(2)
    with pytest.raises(DataError, match=r"table, log, .*got 'csv'"):
        spn.read_trace(path, format="csv")
