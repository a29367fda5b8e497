"""No public function ignores a keyword."""

import inspect
import math

import pytest

import spn

TEXT = """param workers : count = 1
place up = workers, down
timed fail : up -> down ~ exp(rate = 1/s) servers inf
measure alive = E(#up)
"""
FUNCTIONS = [
    name
    for name in sorted({*spn.__all__} - {"save"})
    if inspect.isfunction(f := getattr(spn, name))
    and {"model", "models", "subject", "first"} & {*inspect.signature(f).parameters}
]


@pytest.mark.parametrize("name", FUNCTIONS)
def test_a_model_parameter_as_a_keyword_is_an_error(name, tmp_path):
    more = {
        "cdf": ["time until #up == 0"],
        "histogram": ["#up"],
        "transient": [1],
    }
    with pytest.raises(spn.AnalysisError) as caught:
        getattr(spn, name)(spn.parse(TEXT), *more.get(name, ()), workers=16)
    (diagnostic,) = caught.value.diagnostics
    assert diagnostic.code == "E0616" and "workers" in diagnostic.help


def test_auto_honours_the_horizon():
    """The tolerance is 5 standard errors: false-alarm probability below 1e-6."""
    result = spn.solve(spn.parse(TEXT), horizon=1.0, replications=400, seed=1)
    assert result["alive"] == pytest.approx(1 - math.exp(-1), abs=0.09)


def test_auto_reports_options_of_another_method():
    assert any(
        "replications" in note for note in spn.solve(spn.parse(TEXT), replications=5).warnings()
    )
