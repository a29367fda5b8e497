"""The library's errors on published measurements must not exceed those in docs/validation.md."""

from functools import cache

import pytest

from tests.validation import scaling
from tests.validation.published import DATA, DATA_SETS, mean_error

# Data sets that miss their goal, for the reasons given in their remarks.
KNOWN_ERRORS = {
    "llm-foundry, FSDP": 0.066,
    "nanotron, data parallel and ZeRO-1": 0.059,
    "DiLoCo, nominal link rates": 0.105,
    "DiLoCo, less TCP headers": 0.085,
    "CM-DARE, asynchronous server, P100": 0.171,
    "HKBU, all-reduce": 0.077,  # 0.058 without the default variation and contention
    "DL2, up to 4 servers and 4 workers": 0.186,
    "Horovod on CPUs, strong scaling": 0.139,
    "Pollux, all-reduce on 2 to 4 nodes": 0.098,
}


@pytest.mark.parametrize("data", DATA_SETS, ids=lambda data: data.title)
def test_mean_error(data):
    if not (DATA / data.file).exists():
        pytest.skip(f"{data.file} is not in {DATA}; set SPN_PUBLISHED_DATA")
    assert mean_error(data) <= max(data.goal, 1.05 * KNOWN_ERRORS.get(data.title, 0))


@cache
def score(title):
    if not (DATA / "scaling_series.csv").exists():
        pytest.skip(f"the tables are not in {DATA}; set SPN_PUBLISHED_DATA")
    return scaling.score(title)


# The margin by which the mean error may exceed that of the baseline.
MARGINS = {
    "scaling series, from one device": 0.002,  # The goal of 0 is missed by 0.001.
    "scaling series, with small runs": 0.015,
    "llm-foundry, FSDP, from the smallest run": 0.015,
}
KNOWN_MISSES = {
    "scaling series, with small runs": pytest.mark.xfail(
        reason="1.56 points above the baseline, because the scaling loss is fitted",
        raises=AssertionError,
        strict=True,
    )
}


@pytest.mark.parametrize(
    "title", [pytest.param(title, marks=KNOWN_MISSES.get(title, ())) for title in MARGINS]
)
def test_predictions_against_their_baseline(title):
    points = score(title)
    assert abs(points.error).mean() <= abs(points.baseline).mean() + MARGINS[title]


@pytest.mark.parametrize("title", MARGINS)
def test_intervals_cover_the_runs(title):
    assert score(title).covered.mean() >= 0.8


def test_mean_error_of_calibration_on_small_runs():
    assert abs(score("scaling series, with small runs").error).mean() <= 0.145
