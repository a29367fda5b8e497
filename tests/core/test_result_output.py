"""Conversion of results to text, records and data frames."""

import json
import math
from dataclasses import replace

import pytest

import spn
from spn.core.result import Estimate, Result, Verdict
from spn.core.result_table import ResultTable, Row
from spn.core.table import Column, Table
from tests.experiments.queues import queue


@pytest.mark.parametrize(("fields", "text"), [
    ({}, "1.23457"), ({"error": 1e-12}, "1.23457"), ({"error": 0.012}, "1.235 ± 0.012"),
    ({"error": math.inf}, "1.23457 ± ?"), ({"interval": (1.1, 1.5)}, "1.23 [1.10, 1.50]"),
    ({"error": 0.012, "unit": "ms", "unit_factor": 1e-3}, "1235 ± 12 ms"),
])  # fmt: skip
def test_digits_follow_the_error(fields, text):
    assert str(Estimate(value=1.2345678, **fields)) == text


@pytest.mark.parametrize(("value", "error", "text"), [
    (4.58490, 0.00039, "4.585"), (49.99999, 0.00074, "50.00"), (4.5845, 0.0003, "4.58"),
    (9.99999, 0.0002, "10.00"), (4.585, 0.004, "4.5850 ± 0.0040"), (123456.7, 30, "123457 ± 30"),
    (0.9999963, 0.000003, "0.9999963 ± 0.0000030"), (0.99962, 0.00001, "0.9996"),
])  # fmt: skip
def test_only_digits_that_a_numerical_error_cannot_change_stand_alone(value, error, text):
    estimate = Estimate(value=value, error=error, kind="approximate")
    assert str(estimate) == text
    assert estimate.to_record()["half_width"] == error
    assert "±" in str(replace(estimate, kind="statistical", confidence=0.95))


def test_one_sentence_covers_exact_and_numerical_values():
    measures = {"a": Estimate(value=1), "b": Estimate(value=2, error=1e-4, kind="approximate")}
    text = repr(Result(method="ctmc", reason="", measures=measures))
    assert text.endswith("\n\nThe values were computed numerically (method: ctmc).")


def test_a_wide_table_gets_second_lines_only_if_it_then_fits():
    columns = tuple(map(Column, ("name", "a rather long heading", "text")))
    words = "some words that explain the row, and several more of them that follow"
    table = Table(columns, (("first", "1", words),))
    assert max(map(len, str(table).splitlines())) <= 80
    assert sorted(str(table).replace("-", "").split()) == sorted(
        f"name a rather long heading text first 1 {words}".split()
    )
    assert len(str(Table(columns, (("x" * 70, "1", words),))).splitlines()) == 3


def test_a_difference_of_percentages_is_in_points():
    """In an M/M/1 queue, the utilisation is the load."""
    model = spn.parse("""param load : number = 0.5  place q
        timed arrive : -> q ~ exp(rate = load / 1 s)  timed serve : q -> ~ exp(mean = 1 s)  servers 1
        measure busy in % = P(#q > 0)""")
    table = spn.compare([model], {"load": [0.5, 0.6]}, difference=True, n_jobs=1)
    assert "10 percentage points higher" in table.summary[0]
    assert (table["difference"][1], table.base_units["difference"]) == (pytest.approx(0.1), "")
    assert "raises busy by 1 % of its value" in repr(spn.sensitivity(model, n_jobs=1))


@pytest.mark.parametrize(
    ("method", "options", "kind"),
    [
        ("mrp", {}, "exact"),
        ("simulate", {"precision": 0.3, "seed": 1}, "statistical"),
    ],
)
def test_estimates_record_their_kind_and_method(method, options, kind):
    result = spn.solve(spn.load("basics/md1k.spn"), method, **options)
    assert {(e.kind, e.method) for e in result.measures.values()} == {(kind, method)}


def test_long_explanations_are_only_verbose():
    long = "place + " * 500
    result = Result(
        method="ctmc",
        reason=long,
        measures={"x": Estimate(value=1)},
        details={"halves": 3.2},
        properties={"safe": Verdict(holds=True, claim=long, reason=long)},
    )
    assert max(map(len, repr(result).splitlines())) < 100 and "halves" not in repr(result)
    assert "halves" in str([*result.blocks(verbose=True)])
    assert "NOT CONVERGED" in repr(replace(result, converged=False))


def test_records_keep_a_coordinate_named_like_a_column():
    table = ResultTable(
        rows=(
            Row(
                {"value": 7}, Result(method="", reason="", measures={"x": Estimate(value=math.inf)})
            ),
        )
    )
    assert table.to_csv().splitlines()[1].startswith("7,x,inf,")
    json.dumps(table.to_dict(), allow_nan=False)


def test_every_result_converts_to_pandas(tmp_path):
    pytest.importorskip("pandas")
    (path := tmp_path / "d.csv").write_text("duration_ms\n1\n2\n")
    model = queue()
    for result in (
        spn.states(model),
        spn.structure(model),
        spn.read_trace(path),
        spn.fit([1, 2, 4, 3], "gamma"),
    ):
        assert (
            len(result.to_pandas()) and str(result.to_table()) and result.to_dict() and repr(result)
        )


def test_missing_pandas_is_named(uninstall):
    uninstall("pandas", "spn.core.display")
    with pytest.raises(ImportError, match="pip install pandas"):
        spn.solve(spn.load("basics/mm1k.spn")).to_pandas()
