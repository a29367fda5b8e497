"""The errors that docs/validation.md tells, where the tables of measurements are beside the
checkout.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.bench import validation

DATA = Path(__file__).resolve().parents[3] / "shared" / "data"

# The most that the mean absolute error of a series may be: 5 %, but for those whose reason is in
# the document. The first that fits counts.
BEYOND = {
    "one worker alone": 0.42,
    "asynchronous, servers of CM-DARE": 0.06,
    "Sync-Switch, synchronous from asynchronous": 0.62,
    "Horovod on processors, 3 to 60": 0.16,
    "Horovod on processors, 4 to 60": 0.07,
    "HKBU 100GbE": 0.07,
    "HKBU 10GbE, servers with overlap": 0.065,
    "DL2 resnet-50, up to": 0.15,
    "DL2 vgg-16, up to": 0.25,
    "DL2": 0.52,
    "Pollux": 0.12,
    "less than 32 MiB": 0.21,
    "MPI all-reduce of 2.82": 0.52,
    "MPI": 0.17,
    "replicated": 0.13,
}


@pytest.mark.skipif(not DATA.exists(), reason="the measurements are not beside the checkout")
@pytest.mark.parametrize("source", validation.SOURCES)
def test_no_series_is_farther_off_than_the_document_says(source):
    found = [s for s in validation.SOURCES[source](DATA) if s.points]
    assert found
    for series in found:
        most = next((most for part, most in BEYOND.items() if part in series.name), 0.05)
        assert series.mape() < most, series.name


def test_errors_are_positive_where_too_much_is_predicted():
    points = (validation.Point("a", 10.0, 11.0, {"other": 5.0}), validation.Point("b", 10.0, 7.0))
    series = validation.Series("both", "nothing", points)
    assert series.mape() == pytest.approx(0.2)
    assert series.worst() == pytest.approx(-0.3)
    assert series.baselines() == pytest.approx({"other": 0.5})
