"""Conversion of results to text, records and data frames."""

import json
import math
from dataclasses import replace

import pytest

import spn
from spn.core.result import Estimate, Result, Verdict
from spn.core.result_table import ResultTable, Row
from tests.experiments.queues import queue


@pytest.mark.parametrize(("fields", "text"), [
    ({}, "1.23457"), ({"error": 1e-12}, "1.23457"), ({"error": 0.012}, "1.235 ± 0.012"),
    ({"error": math.inf}, "1.23457 ± ?"), ({"interval": (1.1, 1.5)}, "1.23 [1.10, 1.50]"),
    ({"error": 0.012, "unit": "ms", "unit_factor": 1e-3}, "1235 ± 12 ms"),
])  # fmt: skip
def test_digits_follow_the_error(fields, text):
    assert str(Estimate(value=1.2345678, **fields)) == text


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
