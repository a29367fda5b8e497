"""Held-out runs are compared with a prediction, and never change it."""

import csv
import math

import pandas as pd
import pytest

import spn
from spn.core.errors import DataError
from spn.viz.output import save
from spn.viz.prediction import list_charts
from tests.sgd.synthetic import write_job

# A ring all-reduce adds 200 ms * (n - 1) / n, so 2, 4 and 8 workers take 400, 450 and 475 ms.
JOB = {"compute": "300 ms", "spread": 0, "layers": 1, "size": "100 MB", "batch": 10}


def predict(**options):
    defaults = {"workers": [2, 4], "bandwidth": "1 GB/s", "params": JOB, "explain": False}
    return spn.predict(**(defaults | options), seed=1)


@pytest.mark.parametrize("measured", [None, "2=420ms"])
def test_the_prediction_does_not_change(measured):
    options = {"measured": measured, "params": JOB | {"spread": 0.1}, "explain": True}
    plain = predict(**options).to_dict()
    validated = predict(**options, validate=["4=2s", "8=3s", "local-sgd:4=1s"]).to_dict()
    assert len(validated["validation"]) == 3
    for key in ("rows", "assumptions", "breakdowns", "changes", "measured", "warnings"):
        assert validated[key] == plain[key]


def test_errors_and_coverage_reach_every_output(tmp_path):
    prediction = predict(validate={2: 0.44, 4: 0.225})
    errors = pytest.approx([0.1, -0.5], abs=1e-4)
    assert [run["error"] for run in prediction.to_dict()["validation"]] == errors
    assert list(prediction.to_pandas()["validation_error"]) == errors
    save(prediction, tmp_path / "table.csv")
    records = csv.DictReader((tmp_path / "table.csv").read_text().splitlines())
    assert [float(r["error"]) for r in records if r["measure"] == "validation_steps"] == errors
    text = " ".join(str(prediction).split())
    assert "not used for calibration, the mean absolute error is 30.0 %" in text
    assert "contain 1 of the 2 runs" in text and "440 ms 10.0 % too fast" in text


def test_the_plot_tells_the_two_kinds_of_run_apart():
    chart = list_charts(predict(measured="2=420ms", validate="4=500ms"))[0]
    used, held_out = (series for series in chart.series if "measured" in series.name)
    assert "(used for calibration)" in used.name and used.x == (2,)
    assert "(not used for calibration)" in held_out.name and held_out.y == pytest.approx([80])
    assert used.kind != held_out.kind


@pytest.mark.parametrize(
    ("settings", "seconds"),
    [
        ({"workers": 8}, 0.475),
        ({"size": "200 MB"}, 0.5),
        ({"bandwidth": "250 MB/s"}, 0.7),
        ({"batch": 20}, 0.7),
        ({"accumulation": 3}, 1.0),
        ({"mechanism": "local-sgd"}, 0.325),
    ],
)
def test_a_run_without_a_row_is_predicted_with_its_own_settings(settings, seconds):
    prediction = predict(validate=pd.DataFrame([{"workers": 2, "step_time": seconds} | settings]))
    (held_out,) = prediction.validation
    assert abs(held_out.error) < 0.005 and held_out.in_interval
    assert "Held-out runs" in str(prediction) and len(prediction.rows) == 2


def test_a_run_of_an_unknown_mechanism_is_reported():
    assert "typo are not used" in str(predict(validate=["2=1s", "typo:2=1s"]))


def test_a_run_cannot_both_calibrate_and_validate():
    with pytest.raises(DataError, match="cannot also validate"):
        predict(measured="2=420ms", validate="2=420ms")


def test_the_modelled_recording_is_not_held_out(tmp_path):
    small, large = tmp_path / "small", tmp_path / "large"
    for folder, workers in ((small, 2), (large, 4)):
        folder.mkdir()
        write_job(folder, workers)
    (held_out,) = spn.predict(small, workers=4, validate=large, explain=False).validation
    assert math.isclose(held_out.predicted, held_out.run.value, rel_tol=0.02)
    with pytest.raises(DataError, match="cannot validate"):
        spn.predict(small, validate=small)


def test_a_global_batch_does_not_silently_reinterpret_a_step_time():
    """The run had one pass per step, but two workers need eight for this global batch."""
    params = JOB | {"global_batch": 160}
    with pytest.raises(DataError, match="accumulation=8, which follows from global_batch"):
        predict(params=params, measured="2=400ms")
    assert "accumulation=8" in str(predict(params=params | {"compute": "fit"}, measured="2=400ms"))
    run = pd.DataFrame([{"workers": 2, "accumulation": 1, "step_ms": 400}])
    assert predict(params=params, measured=run)["steps"][0] == pytest.approx(2 / 2.5, rel=0.02)
