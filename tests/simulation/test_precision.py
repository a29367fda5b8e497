"""Relative and absolute precision targets, for all or selected measures."""

import pytest

from spn.core.errors import AnalysisError
from spn.io.loading import load, parse
from spn.simulation import simulate

POOL = """
place up = 1, down
timed fail : up -> down ~ exp(rate = 1/s)
timed fix : down -> up ~ exp(rate = 99/s)
measure good = P(#up == 1)
measure bad = P(#down == 1)
measure lost in 1/ms = throughput(fail)
"""


def test_absolute_precision() -> None:
    """0.99 firings a second to ± 0.02 a second, which takes so long that 0.01 is known to 3 %, but no
    better.
    """
    result = simulate(parse(POOL), seed=1, absolute=0.02)
    assert result.converged
    widths = {n: v.half_width for n, v in result.measures.items()}
    assert max(widths.values()) <= 0.02 and result.measures["lost"].unit_factor == 1000
    assert widths["bad"] > 0.01 * result["bad"]
    assert abs(result["bad"] - 0.01) < 2 * widths["bad"]
    assert (
        result.provenance is not None
        and result.provenance.options["absolute"] == 0.02
        and "precision" not in result.provenance.options
    )


def test_either_precision_target_suffices() -> None:
    """With both, each measure has to meet the one that it meets more easily: fewer firings than
    with either alone.
    """
    both = simulate(parse(POOL), seed=1, precision=0.03, absolute=0.003)
    relative, absolute = (
        simulate(parse(POOL), seed=1, precision=0.03),
        simulate(parse(POOL), seed=1, absolute=0.003),
    )
    assert both.converged and both.details["firings"] <= min(
        relative.details["firings"], absolute.details["firings"]
    )
    for v in both.measures.values():
        assert v.half_width is not None and v.half_width <= max(0.03 * v.value, 0.003) * (1 + 1e-12)


def test_precision_for_chosen_measures() -> None:
    all_of_them = simulate(parse(POOL), seed=1, precision=0.02)
    chosen = simulate(parse(POOL), seed=1, precision=0.02, precise_for=["good"])
    assert chosen.converged and chosen.details["firings"] < all_of_them.details["firings"] / 3
    good, bad = chosen.measures["good"], chosen.measures["bad"]
    assert good.half_width is not None and good.half_width <= 0.02 * good.value
    assert bad.half_width is not None and bad.half_width > 0.02 * bad.value


def test_unselected_measures_are_still_estimated() -> None:
    """Measures without a precision target are estimated all the same."""
    text = POOL + "measure first = E(time until #down == 1)"
    result = simulate(parse(text), seed=1, precision=0.05, precise_for=["first"])
    first = result.measures["first"]
    assert (
        result.converged and first.half_width is not None and first.half_width <= 0.05 * first.value
    )
    assert abs(first.value - 1) < 2 * first.half_width
    assert result.measures["good"].half_width is not None


@pytest.mark.parametrize("options", [{"absolute": 0.0}, {"absolute": -1}, {"absolute": "x"}])
def test_absolute_tolerance_must_be_positive(options: dict[str, object]) -> None:
    with pytest.raises(AnalysisError) as e:
        simulate(parse(POOL), **options)  # type: ignore[arg-type]
    assert e.value.diagnostics[0].code == "E0705"


def test_an_unknown_measure_proposes_the_nearest() -> None:
    with pytest.raises(AnalysisError) as e:
        simulate(parse(POOL), precise_for=["godo"])
    assert (e.value.diagnostics[0].code, e.value.diagnostics[0].help) == (
        "E0201",
        "did you mean good?",
    )
    with pytest.raises(TypeError):
        simulate(parse(POOL), precise_for="good")


@pytest.mark.slow
def test_unselected_measures_do_not_prolong_a_run() -> None:
    """Workers that are hardly ever too far ahead: whether their waiting has settled does not matter
    to the steps. It took 11 million firings until it had.
    """
    model = load("models/sgd/ssp.spn", params={"workers": 15, "sharing": "ideal"})
    result = simulate(
        model, seed=4585032308844390387, precision=0.01, precise_for=["steps"], n_jobs=1
    )
    assert result.measures["steps"].half_width <= 0.01 * result["steps"]
    assert result.details["firings"] < 3_000_000
