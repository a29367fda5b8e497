"""CSV tables of durations: units, options and error locations."""

import gzip
import random
from compression import zstd
from pathlib import Path
from types import ModuleType

import numpy as np
import pytest

from spn.core.errors import DataError
from spn.traces import Trace, read
from spn.traces.tables.text import recognises


def table(folder: Path, text: str) -> Path:
    path = folder / "times.csv"
    path.write_text(text, encoding="utf-8")
    return path


def nanoseconds(trace: Trace) -> list[int]:
    values: list[int] = trace.duration_ns.tolist()
    return values


@pytest.mark.parametrize(
    ("header", "scale"),
    [
        ("duration_us", 1_000),
        ("duration[ms]", 1_000_000),
        ("duration [ms]", 1_000_000),
        ("step (s)", 1_000_000_000),
        ("seconds", 1_000_000_000),
        ("Time_NS", 1),
        ("latency.µs", 1_000),
        ("run (min)", 60_000_000_000),
    ],
)
def test_the_unit_is_in_the_header(tmp_path: Path, header: str, scale: int) -> None:
    assert nanoseconds(read(table(tmp_path, f"{header}\n2\n1.5\n"))) == [
        2 * scale,
        max(2, round(1.5 * scale)),
    ]


@pytest.mark.parametrize(
    "text",
    [
        "a;duration_ms\nx;1\n",
        "a\tduration_ms\nx\t1\n",
        "# note\na,duration_ms\n\nx,1\n",
        "\ufeffa,duration_ms\r\nx,1\r\n",
    ],
)
def test_separators_comments_and_line_ends(tmp_path: Path, text: str) -> None:
    assert nanoseconds(read(table(tmp_path, text))) == [1_000_000]


def test_columns_fill_the_table(tmp_path: Path) -> None:
    trace = read(
        table(tmp_path, "worker,step,op,size_bytes,duration_ms\n1,4,push,2000,3\n2,5,compute,,10\n")
    )
    assert trace.operations == ("push", "compute")
    assert trace.rank.tolist() == [1, 2]
    assert trace.mark_number[trace.step].tolist() == [4, 5]
    # no starts, so nobody knows how long a step took
    assert trace.mark_duration_ns.tolist() == [-1, -1]
    assert trace.bytes.tolist() == [2000, -1]
    assert trace.origin.format == "CSV"


def test_start_and_end_columns_give_the_difference(tmp_path: Path) -> None:
    trace = read(table(tmp_path, "worker,start_s,end_s\n0,10.5,12\n0,13,13.25\n"))
    assert nanoseconds(trace) == [1_500_000_000, 250_000_000]
    assert trace.start_ns.tolist() == [10_500_000_000, 13_000_000_000]
    assert trace.operations == ("duration",)


def test_options_resolve_ambiguity(tmp_path: Path) -> None:
    several = table(tmp_path, "op,sampled_s,slept_s\nf,1,2\n")
    assert (
        nanoseconds(read(several, column="slept_s"))
        == nanoseconds(read(several, column="slept"))
        == [2_000_000_000]
    )
    assert nanoseconds(read(table(tmp_path, "3\n4\n"), unit="ms")) == [3_000_000, 4_000_000]
    assert nanoseconds(read(table(tmp_path, "duration\n3\n"), unit="us")) == [3_000]


def test_odd_durations_are_counted(tmp_path: Path) -> None:
    trace = read(table(tmp_path, "ms\n1\n0\n-1\nnan\ninf\n"))
    assert nanoseconds(trace) == [1_000_000]
    assert {p.what: p.count for p in trace.problems} == {
        "duration of 0": 1,
        "negative duration": 1,
        "cell without a duration, left out": 2,
    }


def test_zstd_with_a_long_window(tmp_path: Path) -> None:
    packer = zstd.ZstdCompressor(options={zstd.CompressionParameter.window_log: 31})
    (tmp_path / "x").write_bytes(packer.compress(b"ms\n7\n") + packer.flush())
    assert nanoseconds(read(tmp_path / "x")) == [7_000_000]


@pytest.mark.parametrize("module", [gzip, zstd])
def test_compressed_tables(tmp_path: Path, module: ModuleType) -> None:
    path = tmp_path / "x"
    path.write_bytes(module.compress(b"ms\n7\n") + module.compress(b"5\n"))
    assert nanoseconds(read(path)) == [7_000_000, 5_000_000]
    path.write_bytes(path.read_bytes()[:-2])
    with pytest.raises(DataError, match=r"damaged (gzip|zstd) file: it is truncated"):
        read(path)
    path.write_bytes(module.compress(b"ms\n7\n" + b"7" * 20_000_000))
    with pytest.raises(DataError, match="a line of more than 16 MiB"):
        read(path)


@pytest.mark.parametrize(
    ("text", "options", "expected", "message"),
    [
        ("1\n2\n", {}, "E0806", "in which unit"),
        ("duration\n1\n", {}, "E0806", "names no unit"),
        ("1,2\n3,4\n", {}, "E0806", "2 columns and no header"),
        ("a_ms,b_ms\n1,2\n", {}, "E0806", "one of: a_ms, b_ms"),
        ("a,b\n1,2\n", {}, "E0806", "which column"),
        ("duration_ms\n1\n", {"column": "duration_us"}, "E0806", "did you mean duration_ms"),
        ("duration_ms\n1\n", {"unit": "fortnight"}, "E0806", "not a unit of time"),
        ("duration_ms\n1\nfast\n", {}, "E0807", "line 3: 'fast' in column duration_ms"),
        ("x;duration_ms\na;1,500\n", {}, "E0807", "is ambiguous"),
        ("x,duration_ms\na,1e20\n", {}, "E0807", "line 2: '1e20' .* is too long"),
        ("# only\n# comments\n", {}, "E0803", "nothing but comments"),
    ],
)
def test_unreadable_tables_are_reported(
    tmp_path: Path, text: str, options: dict[str, str], expected: str, message: str
) -> None:
    with pytest.raises(DataError, match=message) as error:
        read(table(tmp_path, text), **options)
    assert error.value.diagnostics[0].code == expected


@pytest.mark.parametrize(
    "text",
    [
        "Dear all, here are the notes of the meeting\nthat took place on Monday, as agreed.\n",
        "It was a dark and stormy night; the rain fell in torrents\n",
        "#!/bin/sh\necho hello\n",
        "one, two\nthree, four\n",
        "lorem\nipsum\n",
        "Traceback (most recent call last):\n  File x, line 3\n",
    ],
)
def test_prose_is_not_a_table(text: str, tmp_path: Path):
    file = tmp_path / "notes.csv"
    file.write_text(text)
    with pytest.raises(DataError, match="of no known format"):
        read(file)


@pytest.mark.parametrize(
    "text",
    [
        "duration_ms\n3\n",
        "op;dur [us]\nfw;3\n",
        "a,b\n1,2\n",
        "seconds\n",
        "ts,dur\n",
        "1.5\n2.5\n",
        '"op","duration_ms"\n"x","4"\n',
        "# made by hand\n\nlatency\n5\n",
    ],
)
def test_tables_are_recognised_by_names_or_numbers(text: str):
    assert recognises(text.encode())


def test_many_rows_are_read_as_exactly_as_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """By blocks where a file holds durations alone, row by row where it has another column: halves
    of a nanosecond, which doubles do not hold, go to the even one, and what is odd is counted.
    """
    draw = random.Random(1)
    texts = [f"{draw.expovariate(1):.{draw.choice((1, 9, 10, 18))}f}" for _ in range(1_000)]
    texts += [
        "0.0000000005",
        "0.0000000015",
        "0.0000000025",
        "1.0000000005",
        "30000.0000000015",
        "1e-300",
        "40000.123456789",
    ]
    if_odd = ["0", "-1", "nan", "1e400"]
    for cells in (texts, texts + if_odd, if_odd + texts):
        alone = read(table(tmp_path, "step_s\n" + "\n".join(cells)))
        expected = read(table(tmp_path, "step_s,rank\n" + ",0\n".join(cells) + ",0\n"))
        assert nanoseconds(alone) == nanoseconds(expected)
        np.testing.assert_equal(
            (alone.entry, alone.problems, alone.zeros),
            (expected.entry, expected.problems, expected.zeros),
        )
        assert (alone.operations, set(alone.rank.tolist()), set(alone.step.tolist())) == (
            ("step",),
            {-1},
            {-1},
        )
    with pytest.raises(DataError, match=r"line 1009: 'x'"):
        read(table(tmp_path, "step_s\n" + "\n".join([*texts, "x"])))
