"""Verdicts on expectations: pass, fail or undecided."""

import json
import math
import os
from fractions import Fraction
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from spn.core.expr.nodes import Number
from spn.core.measure import Expectation, Throughput
from spn.experiments.expectations import Outcome, decide
from tests.cli.conftest import Run

PASS, FAIL, OPEN = Outcome.PASS, Outcome.FAIL, Outcome.UNDECIDED


def expectation(op: str = "==", tolerance: float = 0.01, absolute: bool = False) -> Expectation:
    return Expectation(
        left=Throughput("t"),
        op=op,
        right=Number(Fraction(10)),
        tolerance=tolerance,
        absolute=absolute,
    )


@pytest.mark.parametrize(
    ("op", "left", "right", "outcome"),
    [
        ("==", 10.099, 10, PASS), ("==", 10.101, 10, FAIL), ("==", -10.05, -10, PASS), ("==", 9.0, 10, FAIL),
        ("==", math.inf, math.inf, PASS), ("==", math.inf, 10, FAIL), ("==", math.nan, 10, FAIL), ("<=", math.nan, 10, FAIL),
        ("<=", 10, 10, PASS), ("<=", 10 + 1e-12, 10, PASS), ("<=", 10.001, 10, FAIL), (">=", 10 - 1e-12, 10, PASS), (">=", 9.999, 10, FAIL),
        (">=", 1 - 4e-10, 1 - 1e-11, OPEN), (">", 1 - 1e-15, 1, OPEN),
        ("<", 9, 10, PASS), ("<", 11, 10, FAIL), (">", 11, 10, PASS), (">", 9, 10, FAIL), (">=", math.inf, 10, PASS), ("<", 0, 0, FAIL),
    ],
)  # fmt: skip
def test_exact_values(op: str, left: float, right: float, outcome: Outcome) -> None:
    assert decide(expectation(op), left, right, None) is outcome


def test_an_absolute_tolerance_is_not_scaled() -> None:
    assert decide(expectation(tolerance=0.5, absolute=True), 1000.4, 1000, None) is PASS
    assert decide(expectation(tolerance=0.5, absolute=True), 1000.6, 1000, None) is FAIL


@pytest.mark.parametrize(
    ("op", "left", "half_width", "outcome"),
    [
        ("==", 10.0, 0.05, PASS), ("==", 10.0, 0.2, OPEN), ("==", 10.04, 0.05, PASS), ("==", 10.08, 0.05, OPEN), ("==", 10.12, 0.05, OPEN), ("==", 10.16, 0.05, FAIL), ("==", 12.0, 0.9, FAIL),
        ("==", 12.0, 1.0, OPEN), ("==", 10.0, math.inf, OPEN), ("<=", 8.9, 0.5, PASS), ("<=", 9.9, 0.5, OPEN), ("<=", 11.1, 0.5, FAIL),
        (">=", 11.1, 0.5, PASS), (">=", 10.1, 0.5, OPEN), (">", 8.9, 0.5, FAIL), ("<", 8.9, 0.5, PASS),
    ],
)  # fmt: skip
def test_estimates(op: str, left: float, half_width: float, outcome: Outcome) -> None:
    assert decide(expectation(op), left, 10.0, half_width) is outcome


@given(st.floats(5, 15), st.floats(0.1001, 1e6))
def test_wide_interval_never_passes(left: float, half_width: float) -> None:
    """An interval as wide as the band (0.1 each side of 10) never passes."""
    assert decide(expectation(), left, 10.0, half_width) is not PASS


@given(st.sampled_from(["<", "<=", ">", ">="]), st.floats(0, 20), st.floats(0, 10))
def test_inequality_needs_an_interval_clear_of_the_bound(
    op: str, left: float, half_width: float
) -> None:
    outcome = decide(expectation(op), left, 10.0, half_width)
    assert (outcome is OPEN) == (abs(left - 10) < 2 * half_width) or abs(
        abs(left - 10) - 2 * half_width
    ) < 1e-9


def test_wide_interval_never_fails() -> None:
    assert decide(expectation(tolerance=0.01), 6.573, 8.089, 1.178) is OPEN


# --- the command ----------------------------------------------------------------------------------


def test_passing_file(spn: Run) -> None:
    done = spn("test", "mm1k.spn")
    assert (done.code, done.err) == (0, "")
    assert done.out.splitlines()[0] == "mm1k.spn: 1 passed"
    assert done.out.splitlines()[-1].split() == [
        "pass",
        "ctmc",
        "0.428571/s",
        "rate",
        "==",
        "3/7/s",
        "within",
        "1e-9",
    ]


def test_an_expectation_that_fails_shows_both_sides(spn: Run) -> None:
    done = spn("test", "mm1k.spn", "-p", "room=1")
    assert done.code == 1
    assert done.out.splitlines()[0] == "mm1k.spn: 1 FAILED"
    assert "0.333333/s == 0.428571/s" in done.out


def test_folder_summary_lists_only_failures(spn: Run) -> None:
    Path("more").mkdir()
    text = Path("mm1k.spn").read_text()
    Path("more/wrong.spn").write_text(text.replace("3/7", "4/7"))
    Path("more/silent.spn").write_text(text.partition("expect")[0])
    Path("more/broken.spn").write_text("place place")
    done = spn("test", ".")
    lines = done.out.replace(os.sep, "/").splitlines()
    assert done.code == 1
    assert "mm1k.spn: 1 passed" in lines
    assert "more/silent.spn: no expectations" in lines
    assert "more/wrong.spn: 1 FAILED" in lines
    assert any(line.startswith("more/broken.spn: ") and "error" in line for line in lines)
    assert lines[-1].startswith("4 files: 1 passed, 1 FAILED, ")
    assert "3/7" not in done.out and "4/7" in done.out
    assert "3/7" in spn("test", ".", "--verbose").out


def test_invalid_file_exits_with_2(spn: Run) -> None:
    Path("broken.spn").write_text("place place")
    assert spn("test", "broken.spn").code == 2


ESTIMATED = """\
place a = 1
place b
timed go   : a -> b ~ det(1 s)
timed back : b -> a ~ uniform(0 s, 2 s)
expect throughput(go) == 0.5/s within 5 %
expect P(#a == 1) >= 0.4
expect P(#a == 1) <= {high}
"""


def test_estimates_are_judged_by_their_intervals(spn: Run) -> None:
    """Half of the time in each place. Seeds are fixed; with a fresh one either of the first two
    would fail once in 1000 runs.
    """
    Path("cycle.spn").write_text(ESTIMATED.format(high=0.45))
    done = spn("test", "cycle.spn", "--method", "simulate", "--json")
    (record,) = json.loads(done.out)
    assert [e["outcome"] for e in record["expectations"]] == ["pass", "pass", "fail"]
    assert done.code == 1
    assert all(e["method"] == "simulate" and e["half_width"] > 0 for e in record["expectations"])


@pytest.mark.heavy
def test_undecided_expectation_exits_with_3(spn: Run) -> None:
    Path("cycle.spn").write_text(ESTIMATED.format(high=0.5))
    done = spn("test", "cycle.spn", "--method", "simulate", "--max-seconds", "2")
    assert done.code == 3
    assert "2 passed, 1 undecided" in done.out


def test_verdicts_as_json(spn: Run) -> None:
    done = spn("test", "mm1k.spn", "--json")
    (record,) = json.loads(done.out)
    assert record["expectations"][0]["outcome"] == "pass"
    assert record["expectations"][0]["left"] == pytest.approx(3 / 7)
    assert record["expectations"][0]["half_width"] is None


def test_correlated_sides_are_compared_by_their_difference(spn: Run) -> None:
    Path("cycle.spn").write_text(
        ESTIMATED.partition("expect")[0] + "expect P(#a == 1) == 1 - P(#b == 1) within 1e-8"
    )
    assert spn("test", "cycle.spn", "--method", "simulate").code == 0


def test_where_without_effect_and_notes_of_the_simulation(spn: Run) -> None:
    Path("m.spn").write_text("""units none  param load : number = 1  place a = 1, q
        timed t : a -> a, q ~ uniform(1, 2 + 0 * load)
        timed serve : q -> ~ uniform(3, 4) servers 1
        expect throughput(serve) < 1 where load = 2""")
    done = spn("test", "m.spn")
    assert "parameter load has no effect" in done.err
    assert "note: the number of tokens in q had not settled" in done.out
