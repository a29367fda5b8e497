"""Lines and columns that are converted together, against Python's conversion of each."""

import csv
import random
from datetime import UTC, datetime, timedelta
from decimal import Decimal

import pytest

import spn
from spn.traces import files
from spn.traces.fitting.recorded import read_recorded
from spn.traces.tables import text
from spn.traces.tables.plain_lines import split_plain_lines
from spn.traces.tables.texts import Texts


@pytest.mark.parametrize("separator", ",;\t")
def test_plain_lines_agree_with_the_csv_module(separator):
    rng = random.Random(1)
    cells = ["", "1", "a b", " é ", '"x"', ' "x" ', f'"a{separator}b"', '"a""b"', '""', 'a"', '"']
    accepted = 0
    for _ in range(2000):
        lines = [separator.join(["7", *rng.choices(cells, k=2)]) for _ in range(3)]
        block = split_plain_lines("\r\n".join([*lines, ""]), separator, 5)
        if block is not None:
            rows = csv.reader(lines, delimiter=separator, skipinitialspace=True)
            assert list(block) == list(enumerate(([c.strip() for c in row] for row in rows), 5))
            accepted += 1
    assert accepted > 200  # 8 of the 11 cells are plain with any separator: 2000 * (8 / 11) ** 6.


@pytest.mark.parametrize("size", [20, 200, 5000])
def test_odd_lines_between_plain_ones(tmp_path, monkeypatch, size):
    monkeypatch.setattr(files, "PASSAGE", size)
    odd = ["", "# a note", "id,note,wait_s", "Subtotal,,99", "some words here,,"]
    lines = ["id,note,wait_s"]
    expected = []
    for k in range(1, 900):
        expected.append((len(lines) + 1, k % 97 + 1))
        note = '"two\nlines"' if k % 131 == 0 else "x"
        lines += f"r-{k},{note},{k % 97 + 1}".split("\n")
        if k % 70 == 0:
            lines.append(odd[k // 70 % len(odd)])
    (path := tmp_path / "t.csv").write_text("\n".join(lines))
    recorded = read_recorded(path, None, None, {"column": "wait_s"})
    assert list(zip(recorded.rows, recorded.nanoseconds // 10**9, strict=True)) == expected


@pytest.mark.parametrize("longest", [3, 30, 100])
def test_distinct_cells(longest):
    rng = random.Random(2)
    pool = ["".join(rng.choices("a1é\0", k=rng.randint(0, longest))) for _ in range(9000)]
    cells = rng.choices(pool, k=40_000)
    distinct, codes = Texts.of(cells).distinct
    assert distinct == list(dict.fromkeys(cells))
    assert [distinct[code] for code in codes] == cells


def test_unix_times_keep_every_digit(tmp_path):
    rng = random.Random(3)
    cells = [f"{1767607200 + k}.{rng.randrange(10 ** rng.randint(1, 9))}" for k in range(500)]
    (path := tmp_path / "t.csv").write_text("\n".join(["timestamp", *cells]))
    expected = [int(Decimal(cell) * 10**9) for cell in cells]
    assert read_recorded(path, None, None, {}).nanoseconds.tolist() == expected


def test_offsets_and_fractions(tmp_path):
    rng = random.Random(4)
    ends = ["Z", ".5Z", ",123+01:00", ".1234567-03:30", "+0545"]
    cells = [f"2026-02-{k % 28 + 1:02}T23:{k % 60:02}:07{rng.choice(ends)}" for k in range(300)]
    (path := tmp_path / "t.csv").write_text("\n".join(["timestamp;x", *(f"{c};a" for c in cells)]))
    times = [datetime.fromisoformat(cell) - datetime(1970, 1, 1, tzinfo=UTC) for cell in cells]
    # datetime drops the seventh decimal.
    pairs = zip(times, cells, strict=True)
    expected = sorted(t // timedelta(microseconds=1) * 1000 + 700 * ("567" in c) for t, c in pairs)
    assert read_recorded(path, None, None, {}).nanoseconds.tolist() == expected


def test_a_large_file_is_parsed_once_until_it_changes(tmp_path, monkeypatch):
    parsed = []
    separate = text.separate_header
    monkeypatch.setattr(text, "separate_header", lambda *a: parsed.append(1) or separate(*a))
    path = tmp_path / "t.csv"
    for last, times in ((7, 1), (88, 2)):
        path.write_text(
            "wait_s,talk_s\n" + "1,2\n3,4\n" * 10_000 + f"a stray note,\n{last},{last}\n"
        )
        for column in ("wait_s", "talk_s"):
            trace = spn.read_trace(path, column=column)
            assert trace.duration_ns[-1] == last * 10**9
            assert "line of text" in str(trace.warnings())
        assert len(parsed) == times


def test_records_without_keys_hold_no_durations(tmp_path):
    (path := tmp_path / "t.jsonl").write_text('{}\n{"step": 1, "time": "1:')
    with pytest.raises(spn.DataError, match="holds no durations"):
        spn.read_trace(path)
