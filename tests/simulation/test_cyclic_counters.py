"""Counters that are read only modulo a constant."""

import pytest

import spn
from spn.core.provenance import digest
from spn.structural.cyclic_counters import wrap_cyclic_counters

STEPS = """units none  place w = 1, n
timed step : w -> w, n ~ gamma(mean = 1, cv = 0.2) scaled if({}, 11, 1)
measure x = throughput(step)  {}"""


@pytest.mark.parametrize(
    ("slow", "share"),
    [
        ("#n mod 100 == 0", 1 / 100),
        ("(3 * #n - 7) mod 10 == 0", 1 / 10),
        ("(#n div 24) mod 7 >= 5", 2 / 7),
        ("#n mod 4 == 0 or #n mod 6 == 0", 4 / 12),
    ],
)
def test_the_throughput_has_a_steady_state(slow: str, share: float) -> None:
    """False-alarm probability 1e-4 per case."""
    model = spn.parse(STEPS.format(slow, ""))
    result = spn.simulate(model, seed=1)
    assert result.converged
    assert result["x"] == pytest.approx(1 / (1 + 10 * share), abs=2 * result.measures["x"].error)
    assert result.provenance and result.provenance.digest == digest(model)


@pytest.mark.parametrize(
    ("slow", "measure"),
    [
        ("#n mod 100 == 0 and #n < 1000", ""),
        ("(#n * #n) div 7 mod 100 == 0", ""),
        ("(#n div 2) mod 1.5 == 0", ""),
        ("(#n / 2) mod 3 == 0", ""),
        ("#n mod 100 == 0", "measure total = E(#n) at 500"),
        ("#n mod 100 == 0", "measure wait = sojourn(n)"),
    ],
)
def test_a_counter_whose_value_matters_is_kept(slow: str, measure: str) -> None:
    model = spn.parse(STEPS.format(slow, measure))
    assert wrap_cyclic_counters(model) is model
