"""The output of sacct, with its default widths and with --parsable2."""

import pytest

import spn
from tests.traces.tables import test_saved_forms

WIDTHS = {"JobID": 12, "JobName": 10, "Partition": 10, "Elapsed": 10, "State": 10, "ExitCode": 8}
STATES = ["COMPLETED", "CANCELLED by 1000", "OUT_OF_MEMORY", "COMPLETED"]
ELAPSED = ["00:01:00", "00:02:00", "00:03:00", "12-00:00:00"]
SECONDS = [60, 120, 180, 12 * 86400]


def read(tmp_path, text, **options):
    values, warnings = test_saved_forms.read(tmp_path, text, **options)
    return values.tolist(), warnings


def sacct(first, omit="", is_parsable=False, steps=("batch", "extern", "0")):
    rows = [dict(zip(WIDTHS, WIDTHS, strict=True)), {n: "-" * w for n, w in WIDTHS.items()}]
    for k, (elapsed, state) in enumerate(zip(ELAPSED, STATES, strict=True)):
        job = f"41234567_{first + k}"
        rows.append(dict(zip(WIDTHS, (job, "my job", "gpu", elapsed, state, "0:0"), strict=True)))
        for step in steps:
            cells = f"{job}.{step}", step, "", elapsed, "COMPLETED", "0:0"
            rows.append(dict(zip(WIDTHS, cells, strict=True)))

    def pad(name, cell):
        width = WIDTHS[name]
        if len(cell) > width and name != "Elapsed":
            return cell[: width - 1] + "+ "
        return (cell.ljust(width) if name == "JobID" else cell.rjust(width)) + " "

    if is_parsable:
        return "".join("|".join(row.values()) + "\n" for row in [rows[0], *rows[2:]])
    return "".join("".join(pad(*c) for c in row.items() if c[0] != omit) + "\n" for row in rows)


@pytest.mark.parametrize(
    "text",
    [
        *(sacct(first) for first in (1, 8, 98, 998)),
        *(sacct(first, "Partition") for first in (1, 8, 98)),
        sacct(998, "Partition", steps=()),
        sacct(998, is_parsable=True),
        sacct(1).replace("JobID", "\x1b[1mJobID\x1b[0m"),
    ],
    ids=lambda _: "",
)
def test_each_job_counts_once(tmp_path, text):
    assert read(tmp_path, text, column="Elapsed", censored=0) == (SECONDS, [])


def test_jobs_that_cannot_be_told_from_steps(tmp_path):
    with pytest.raises(spn.DataError, match=r"line 11: the ID .* is cut off.*\n.*sacct with -P"):
        read(tmp_path, sacct(998, "Partition"), column="Elapsed", censored=0)


def test_steps_without_ids(tmp_path):
    with pytest.raises(spn.DataError, match=r"without their IDs\n.*sacct with -X"):
        read(tmp_path, sacct(1, "JobID"), column="Elapsed", censored=0)
    assert read(tmp_path, sacct(1, "JobID", steps=()), column="Elapsed", censored=0)[0] == SECONDS
    assert read(tmp_path, sacct(1, "JobID"), column="Elapsed", where="JobName=batch")[0] == SECONDS


@pytest.mark.parametrize("is_parsable", [False, True])
def test_states(tmp_path, is_parsable):
    text = sacct(10, is_parsable=is_parsable)
    where = "State!=CANCELLED|OUT_OF_MEMORY"
    assert read(tmp_path, text, column="Elapsed", where=where) == ([60, SECONDS[3]], [])
    fit = spn.fit(tmp_path / "t.csv", "exp", column="Elapsed", censored="State=CANCELLED")
    assert fit.distribution.mean() == pytest.approx(sum(SECONDS) / 3)


def test_a_condition_that_excludes_no_row(tmp_path):
    text = "grade,wait_s\nA+,1\nB,2\n"
    values, (warning,) = read(tmp_path, text, where="grade!=A")
    assert values == [1, 2]
    assert "grade!=A excludes no row: the column grade has A+" in warning


def test_job_called_batch_in_another_table(tmp_path):
    assert read(tmp_path, "JobName,wait_s\nbatch,3\nweb,1\nbatch,2\n")[0] == [3, 1, 2]
